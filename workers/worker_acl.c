/* The users of this worker and how its siblings hear of changes: a counter on the board
 * (shm/board.h). Runs in a worker. */
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "workers/acl/acl_store.h"
#include "workers/worker.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

/* File times are coarse, and the nodes' clocks differ. In doubt, an edit counts as the later change. */
#define EDIT_MARGIN_MS 1000

static uint64_t newest(void *arg)
{
    const struct worker *w = arg;

    return atomic_load(&w->board->acl_generation);
}

static void announce(void *arg, uint64_t generation)
{
    struct worker *w = arg;
    uint64_t known = newest(w);

    while (known < generation &&
           !atomic_compare_exchange_weak(&w->board->acl_generation, &known, generation))
        continue;
    counter_set(&w->seg.body->counters, CTR_acl_generation, generation);
}

static void saved(void *arg, uint64_t token, int rc)
{
    struct worker *w = arg;
    struct coord_reply reply = {.status = rc};

    /* The digests of the file must be as durable as the file. */
    if (rc == 0 && engine_has_catalog(&w->engine))
        w->engine.scripts.sync(w, CATALOG_NODE, token);
    else
        clients_reply(w->clients, token, &reply);
}

static bool has_catalog(void *arg)
{
    return engine_has_catalog(&((const struct worker *)arg)->engine);
}

/* Unlike mtime, ctime also shows when an old file was put back. 0 if the age is unknown. */
static uint64_t file_age_ms(const char *path)
{
    struct stat st[2];
    uint64_t now_ms = clock_machine_ms(), changed_ms = 0;

    if (path[0] == 0)
        return UINT64_MAX;
    if (stat(path, &st[0]) != 0 || lstat(path, &st[1]) != 0)
        return 0;
    for (size_t i = 0; i < 2; i++)
        changed_ms = max_u64(changed_ms, (uint64_t)st[i].st_ctim.tv_sec * 1000 +
                                             (uint64_t)st[i].st_ctim.tv_nsec / 1000000);
    return now_ms - min_u64(now_ms, changed_ms + EDIT_MARGIN_MS);
}

static uint64_t files_age_ms(const struct worker *w)
{
    static struct node_view view;
    const char *password_file = w->conf.security.requirepass_file;

    /* systemd copies a credential at each start. */
    if (node_seg_read(&w->node, &view) != 0 || view.config_file[0] == 0 ||
        (password_file[0] != 0 && password_file[0] != '/'))
        return 0;
    return min_u64(file_age_ms(view.config_file),
                   min_u64(file_age_ms(password_file), file_age_ms(w->conf.security.aclfile)));
}

int worker_acl_open(struct worker *w, char why[ACL_WHY])
{
    struct acl_store_conf conf = {
        .file = w->conf.security.aclfile,
        .runtime_dir = w->conf.node.runtime_dir,
        .requirepass = w->conf.security.requirepass,
        .run = w->child.incarnation >> 20, /* the supervisor numbers its children from its start */
        .exposed = !conf_is_local(&w->conf),
        .files_age_ms = files_age_ms(w),
        .catalog = w->engine.scripts.catalog,
        .node_id = slice_of(&w->node_id, sizeof w->node_id),
        .standalone = w->conf.cluster.seeds.count == 0,
        .has_catalog = has_catalog,
        .newest = newest,
        .announce = announce,
        .saved = saved,
        .arg = w,
    };

    w->acl_store = calloc(1, sizeof *w->acl_store);
    if (w->acl_store == NULL) {
        snprintf(why, ACL_WHY, "users: %s", err_text(-ERR_NOMEM));
        return -ERR_NOMEM;
    }
    int rc = acl_store_open(w->acl_store, &w->clients->acl, &conf, w->loop, why);
    if (rc == 0)
        w->clients->acl_store = w->acl_store;
    return rc;
}

static int read_files(struct worker *w, char why[ACL_WHY])
{
    int rc = acl_store_read_files(w->acl_store, why);

    if (rc == -ERR_BUSY)
        return 0;
    clients_users_changed(w->clients, NULL);
    return rc;
}

void worker_acl_turn(struct worker *w)
{
    char why[ACL_WHY];

    if (w->acl_store == NULL)
        return;
    if (w->acl_store->files_due && has_catalog(w) && read_files(w, why) != 0)
        log_error("%s", why);
    if (acl_store_refresh(w->acl_store))
        clients_users_changed(w->clients, NULL);
}

int worker_acl_reload(struct worker *w, const char *old_password, char why[ACL_WHY])
{
    struct acl_store *s = w->acl_store;
    char cause[ACL_WHY];

    snprintf(s->requirepass, sizeof s->requirepass, "%s", w->conf.security.requirepass);
    s->files_due = true;
    if (!acl_store_tracks_files(s))
        return strcmp(old_password, s->requirepass) != 0 ? worker_acl_require(w, why) : 0;
    int rc = read_files(w, cause);

    if (rc != 0)
        snprintf(why, ACL_WHY, "the old users and passwords stay in force: %.400s", cause);
    return rc;
}

int worker_acl_require(struct worker *w, char why[ACL_WHY])
{
    char cause[ACL_WHY] = "";
    int rc = acl_store_begin(w->acl_store, cause);

    if (rc ==
        -ERR_BUSY) /* whoever holds the lock reloads too, and before or after that does this */
        return 0;
    if (rc == 0) {
        bool changed = acl_require(&w->clients->acl, w->conf.security.requirepass, &rc);
        int ended = acl_store_end(w->acl_store, changed, cause);

        rc = rc != 0 ? rc : ended;
        clients_users_changed(w->clients, NULL);
    }
    if (rc != 0)
        snprintf(why, ACL_WHY,
                 "cannot apply the new requirepass, the old password stays in force: %.400s",
                 cause[0] != 0 ? cause : err_text(rc));
    return rc;
}

void worker_acl_close(struct worker *w)
{
    acl_store_close(w->acl_store);
    free(w->acl_store);
}
