/* Appends the catalog's changes to its file, and rewrites the file when most of it is obsolete. See catalog_saver.h. */
#include "workers/catalog/catalog_saver.h"

#include "base/err.h"
#include "base/log.h"
#include "store/fs/identity.h"

#include <fcntl.h>

#define SLACK_BYTES ((uint64_t)1 << 20)
#define RETRY_US    1000000u

static void start_successor(struct catalog_saver *s)
{
    s->step = CATALOG_FILE_STAGE;
    s->position = s->offset = 0;
}

/* A damaged file or a copy may lack a vote that this node has sent. */
static void check_vote(const struct catalog_saver *s, bool is_intact)
{
    struct catalog_vote *vote = catalog_order_vote(s->catalog);
    struct identity found = {0};
    char path[FILE_PATH];

    file_path(path, "%s/node-id", s->dir);
    if (file_identity(AT_FDCWD, path, &found.inode, &found.birth_ns) != 0 || !is_intact ||
        identity_is_copy(s->dir, (struct identity){vote->inode, vote->birth_ns}, found))
        vote->voter = 0;
    vote->inode = found.inode;
    vote->birth_ns = found.birth_ns;
}

int catalog_saver_open(struct catalog_saver *s)
{
    int rc = catalog_file_load(s->dir, s->catalog, &s->offset);

    if (rc == -ERR_VERSION || (err_is_shortage(rc) && rc != -ERR_DISKFULL))
        return rc;
    if (rc != 0 && rc != -ERR_NOTFOUND)
        log_warn("cannot read all of %s/" CATALOG_FILE
                 ": %s; this node fetches the missing scripts and users from the other members",
                 s->dir, err_text(rc == -ERR_NOTWHOLE ? -ERR_CORRUPT : rc));
    s->step = CATALOG_FILE_APPEND;
    s->position = catalog_head(s->catalog);
    if (rc != 0)
        start_successor(s);
    s->has_file = rc != -ERR_NOTFOUND;
    check_vote(s, rc == 0);
    s->saved_stamp = catalog_order_of(s->catalog)->stamp;
    catalog_sync_saved(s->sync, s->position);
    return aside_open(&s->thread, s->loop);
}

void catalog_saver_close(struct catalog_saver *s)
{
    aside_close(&s->thread);
    loop_disarm(s->loop, &s->retry);
    buf_free(&s->batch);
}

static int write_batch(void *arg)
{
    struct catalog_saver *s = arg;

    return catalog_file_write(s->dir, s->step, buf_slice(&s->batch), &s->offset);
}

static void end_write(void *arg, int rc)
{
    static struct log_limit failure_log;
    struct catalog_saver *s = arg;

    buf_free(&s->batch);
    if (rc != 0) {
        log_limited(&failure_log, LOG_WARN,
                    "cannot save the stored scripts and users in %s/" CATALOG_FILE
                    ": %s; trying again",
                    s->dir, err_text(rc));
        catalog_sync_save_failed(s->sync);
        start_successor(s);
        loop_arm(s->loop, &s->retry, loop_now_us(s->loop) + RETRY_US, s->wake, s->arg);
    } else if (s->reaches_head) {
        /* An earlier position proves nothing: a script from before it may have moved behind it. */
        catalog_sync_saved(s->sync, s->position);
        s->step = CATALOG_FILE_APPEND;
        s->saved_vote = s->vote;
        s->saved_stamp = s->stamp;
    }
    s->wake(s->arg);
}

void catalog_saver_rewrite(struct catalog_saver *s)
{
    s->must_rewrite = true;
}

void catalog_saver_turn(struct catalog_saver *s)
{
    const struct catalog_vote *vote = catalog_order_vote(s->catalog);
    uint64_t head = catalog_head(s->catalog);

    if (s->thread.busy || s->retry.armed)
        return;
    if (s->must_rewrite)
        start_successor(s);
    s->must_rewrite = false;
    if (s->position == head && s->saved_vote == vote->serial)
        return;
    /* This also restarts a successor that has not caught up with a flood of new scripts. */
    if (s->offset > 2 * catalog_encoded_bytes(s->catalog) + SLACK_BYTES)
        start_successor(s);
    s->has_file = true;
    int rc = catalog_encode(s->catalog, &s->position, (struct catalog_texts){.all = true},
                            CATALOG_FILE_BATCH, &s->batch);

    s->reaches_head = s->position == head;
    s->vote = vote->serial;
    s->stamp = catalog_order_of(s->catalog)->stamp;
    if (rc == 0 && s->reaches_head && vote->voter != 0 &&
        (s->vote != s->saved_vote || s->step != CATALOG_FILE_APPEND))
        rc = catalog_order_encode_vote(s->catalog, &s->batch);
    if (s->reaches_head && s->step == CATALOG_FILE_STAGE)
        s->step = CATALOG_FILE_REPLACE;
    rc = rc != 0 ? rc : aside_run(&s->thread, write_batch, end_write, s);
    if (rc != 0)
        end_write(s, rc);
}
