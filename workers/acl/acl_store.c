/* Users in files: the one that the workers of a node share, and the aclfile. Runs in workers. */
#include "workers/acl/acl_store.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "store/fs/file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <unistd.h>

#define SHARED_NAME "users"
#define HEAD        "clockwise-users"
#define NEEDS_PASSWORD                                                                             \
    "the default user needs a password because the node listens on a non-loopback address"

/* The users of several nodes can exceed LIMIT_ACL_TEXT together. That must not stop a start. */
#define RUNTIME_BYTES ((size_t)8 * LIMIT_ACL_TEXT)

#define RECENT    ".recent"
#define RECENT_MS 600000

/* ---- the shared file ---- */

static void path_of(const struct acl_store *s, const char *suffix, char out[CONF_PATH])
{
    snprintf(out, CONF_PATH, "%s/" SHARED_NAME "%s", s->dir, suffix);
}

/* The whole of a file; free *text. -ERR_NOTFOUND, -ERR_LIMIT, -ERR_IO, -ERR_NOMEM. */
static int load_text(const char *path, size_t most, char **text, size_t *len)
{
    *text = malloc(most);
    if (*text == NULL)
        return -ERR_NOMEM;
    return file_load(path, *text, most, len);
}

static int apply_catalog(struct acl_store *s, char why[ACL_WHY])
{
    int rc = acl_catalog_apply(s->acl, s->conf.catalog, s->conf.exposed, &s->position);

    if (rc != 0)
        snprintf(why, ACL_WHY, "cannot apply the cluster's users: %s", err_text(rc));
    return rc;
}

/* After a failure, the catalog's replication still delivers the registers. */
static void read_recent(struct acl_store *s)
{
    char path[CONF_PATH], *batch = NULL;
    size_t len = 0;

    path_of(s, RECENT, path);
    if (load_text(path, RUNTIME_BYTES, &batch, &len) == 0)
        (void)catalog_merge(s->conf.catalog, slice_of(batch, len), true);
    free(batch);
}

/* Users of this run from the shared file. -ERR_NOTFOUND if there are none. */
static int read_shared(struct acl_store *s, char why[ACL_WHY])
{
    char path[CONF_PATH], *text = NULL;
    size_t len = 0;
    unsigned long long generation = 0, run = 0;
    int used = 0;

    path_of(s, "", path);
    int rc = load_text(path, RUNTIME_BYTES, &text, &len);
    if (rc != 0) {
        snprintf(why, ACL_WHY, "%s: %s", path, err_text(rc));
        free(text);
        return rc;
    }
    char *line_end = memchr(text, '\n', len);
    if (line_end == NULL)
        rc = -ERR_CORRUPT;
    else
        *line_end = 0;
    if (rc == 0 && (sscanf(text, HEAD " %llu %llu%n", &generation, &run, &used) != 2 ||
                    used != line_end - text))
        rc = -ERR_CORRUPT;
    if (rc == 0 && run != s->conf.run)
        rc = -ERR_NOTFOUND;
    if (rc == 0) {
        size_t head = (size_t)(line_end + 1 - text);
        rc = acl_parse(s->acl, slice_of(text + head, len - head), path, true, why);
    } else {
        snprintf(why, ACL_WHY, "%s: %s", path, err_text(rc));
    }
    free(text);
    if (rc != 0)
        return rc;
    s->generation = generation;
    s->position = 0;
    read_recent(s);
    return apply_catalog(s, why);
}

static int write_whole(const char *path, struct slice content)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);

    if (fd < 0)
        return err_from_errno(errno);
    int rc = file_write_at(fd, content.data, content.len, 0);
    close(fd);
    return rc;
}

/* Not synced: after a power cut there is another run. */
static int replace_file(const struct acl_store *s, const char *suffix, struct slice content)
{
    char path[CONF_PATH], fresh[CONF_PATH];

    path_of(s, suffix, path);
    path_of(s, ".new", fresh);
    int rc = write_whole(fresh, content);

    return rc == 0 && rename(fresh, path) != 0 ? err_from_errno(errno) : rc;
}

static int write_shared(struct acl_store *s, uint64_t generation, size_t most)
{
    struct buf text = {.limit = most};
    int rc = buf_printf(&text, HEAD " %llu %llu\n", (unsigned long long)generation,
                        (unsigned long long)s->conf.run);
    if (rc == 0)
        rc = acl_print(s->acl, true, &text);
    if (rc == 0)
        rc = replace_file(s, "", buf_slice(&text));
    buf_free(&text);
    return rc;
}

static void write_recent(const struct acl_store *s, uint64_t wall_ms)
{
    struct buf batch = {.limit = RUNTIME_BYTES};
    uint64_t since_ms = wall_ms - min_u64(wall_ms, RECENT_MS);
    int rc = catalog_register_encode_since(s->conf.catalog, CATALOG_USER, since_ms, &batch);

    rc = rc != 0
             ? rc
             : catalog_register_encode_since(s->conf.catalog, CATALOG_FILE_USERS, since_ms, &batch);
    rc = rc != 0 ? rc : replace_file(s, RECENT, buf_slice(&batch));
    if (rc != 0)
        log_warn("cannot write %s/" SHARED_NAME RECENT
                 ": %s; the other workers get the change from worker 0",
                 s->dir, err_text(rc));
    buf_free(&batch);
}

static struct slice known_digests(const struct acl_store *s)
{
    return catalog_register_value(s->conf.catalog, CATALOG_FILE_USERS, s->conf.node_id);
}

bool acl_store_tracks_files(const struct acl_store *s)
{
    return known_digests(s).len > 0;
}

static bool uses_catalog(const struct acl_store *s)
{
    return acl_store_tracks_files(s) || s->conf.has_catalog(s->conf.arg);
}

static bool files_changed(const struct acl_store *s)
{
    return buf_len(&s->digests) > 0 && !slice_equal(buf_slice(&s->digests), known_digests(s));
}

static int record_digests(const struct acl_store *s, uint64_t wall_ms)
{
    return files_changed(s) ? catalog_register_set(s->conf.catalog, CATALOG_FILE_USERS,
                                                   s->conf.node_id, buf_slice(&s->digests), wall_ms)
                            : 0;
}

/* The digests go last, so that a crash repeats an edit instead of losing it. */
static int record_change(struct acl_store *s, uint64_t age_ms, char why[ACL_WHY])
{
    uint64_t wall_ms = clock_wall_ms();
    int rc = acl_catalog_record(s->conf.catalog, &s->before, s->acl, wall_ms, age_ms);

    rc = rc != 0 ? rc : record_digests(s, wall_ms);
    if (rc != 0)
        snprintf(why, ACL_WHY, "the change may not reach all nodes: %s", err_text(rc));
    write_recent(s, wall_ms - min_u64(wall_ms, age_ms));
    return rc;
}

static int publish(struct acl_store *s, bool at_start, char why[ACL_WHY])
{
    int rc;

    if (s->conf.exposed && !acl_closed(s->acl)) {
        snprintf(why, ACL_WHY, NEEDS_PASSWORD);
        return -ERR_DENIED;
    }
    if (!acl_catalog_has_room(s->conf.catalog, &s->before, s->acl)) {
        snprintf(why, ACL_WHY, "the cluster has used its %d user names: reuse a name",
                 CATALOG_REGISTERS_MAX);
        return -ERR_LIMIT;
    }
    if ((rc = write_shared(s, s->generation + 1, at_start ? RUNTIME_BYTES : LIMIT_ACL_TEXT)) != 0) {
        snprintf(why, ACL_WHY, "cannot write the ACL users to the runtime directory: %s",
                 err_text(rc));
        return rc;
    }
    if (uses_catalog(s))
        rc = record_change(s, at_start ? s->conf.files_age_ms : 0, why);
    s->generation++;
    s->conf.announce(s->conf.arg, s->generation);
    return rc;
}

/* ---- changes ---- */

bool acl_store_refresh(struct acl_store *s)
{
    char why[ACL_WHY];
    uint64_t newest = s->conf.newest(s->conf.arg);

    if (newest <= s->generation) {
        if (s->position == catalog_register_usage(s->conf.catalog, CATALOG_USER).position)
            return false;
        (void)apply_catalog(s, why); /* without memory, the next turn continues */
    } else if (read_shared(s, why) == 0) {
        s->conf.announce(s->conf.arg, s->generation);
    } else {
        log_error("users: %s", why);
        s->generation = newest; /* once for each announcement */
    }
    return true;
}

static int explain(int rc, char why[ACL_WHY])
{
    if (rc != 0)
        snprintf(why, ACL_WHY, "cannot change the users: %s", err_text(rc));
    return rc;
}

static void unlock(struct acl_store *s)
{
    acl_close(&s->before);
    buf_free(&s->digests);
    flock(s->lock_fd, LOCK_UN);
}

int acl_store_begin(struct acl_store *s, char why[ACL_WHY])
{
    if (flock(s->lock_fd, LOCK_EX | LOCK_NB) != 0)
        return -ERR_BUSY;
    int rc = read_shared(s, why);
    if (rc == 0)
        rc = explain(acl_copy(s->acl, &s->before), why);
    if (rc != 0)
        unlock(s);
    return rc;
}

int acl_store_end(struct acl_store *s, bool keep, char why[ACL_WHY])
{
    char ignored[ACL_WHY];
    int rc = keep ? publish(s, false, why) : 0;

    if ((rc != 0 || !keep) && read_shared(s, ignored) != 0)
        log_error("users: %s", ignored);
    unlock(s);
    return rc;
}

static int read_file(struct acl *a, const char *file, char why[ACL_WHY])
{
    char *text = NULL;
    size_t len = 0;
    int rc = load_text(file, LIMIT_ACL_TEXT, &text, &len);

    if (rc != 0)
        snprintf(why, ACL_WHY, "%s: %s", file, err_text(rc));
    else
        rc = acl_parse(a, slice_of(text, len), file, false, why);
    free(text);
    return rc;
}

/* The aclfile now has these users. An edit of requirepass may still be waiting, so its digest stays. */
static int digest_aclfile(struct acl_store *s, const struct acl *users, bool names_default)
{
    const struct acl_files files = {NULL, users, names_default};

    return acl_store_tracks_files(s)
               ? acl_catalog_digest_files(&files, known_digests(s), &s->digests)
               : 0;
}

int acl_store_load(struct acl_store *s, char why[ACL_WHY])
{
    int rc = read_file(s->acl, s->file, why);

    return rc != 0
               ? rc
               : explain(digest_aclfile(s, s->acl, s->acl->standard != s->before.standard), why);
}

/* The first reading finds no edits. So a new node with an old file changes nothing. */
static int apply_edits(struct acl_store *s, bool at_start, char why[ACL_WHY])
{
    struct slice known = known_digests(s);
    struct acl users;
    int rc = acl_copy(s->acl, &users);
    bool valid = rc == 0 &&
                 (s->file[0] != 0 ? read_file(&users, s->file, why)
                                  : acl_parse(&users, slice_str(""), "", false, why)) == 0 &&
                 (!s->conf.exposed || acl_closed(&users));
    const struct acl_files files = {s->requirepass, valid ? &users : NULL,
                                    users.standard != s->acl->standard};

    if (rc == 0 && (valid || known.len > 0))
        rc = acl_catalog_digest_files(&files, known, &s->digests);
    if (rc == 0 && known.len > 0 && files_changed(s)) {
        log_info(
            "requirepass or the ACL file has changed; applying the changed users to the cluster%s",
            at_start ? ", unless it has changed them since" : "");
        rc = acl_catalog_apply_edits(s->acl, &files, known, buf_slice(&s->digests), at_start);
    }
    acl_close(&users);
    return explain(rc, why);
}

/* A standalone node can take a new ID and keep its catalog (supervisor/standalone.h). An edit must still count. */
static int inherit_digests(const struct acl_store *s)
{
    const struct catalog_register *r, *last = NULL;

    for (uint64_t at = 0;
         (r = catalog_register_next(s->conf.catalog, CATALOG_FILE_USERS, &at)) != NULL;)
        last = r;
    if (last == NULL)
        return 0;
    return catalog_register_set(s->conf.catalog, CATALOG_FILE_USERS, s->conf.node_id, last->value,
                                clock_wall_ms());
}

int acl_store_read_files(struct acl_store *s, char why[ACL_WHY])
{
    int rc = acl_store_begin(s, why);

    s->files_due = rc == -ERR_BUSY;
    if (rc != 0)
        return rc;
    rc = apply_edits(s, false, why);
    int ended = acl_store_end(s, rc == 0 && files_changed(s), why);

    return rc != 0 ? rc : ended;
}

int acl_store_check(const char *file, bool exposed, char why[ACL_WHY])
{
    struct buf shared = {.limit = LIMIT_ACL_TEXT};
    struct acl a;
    /* An exposed node has a requirepass, and its value does not matter here. */
    int rc = acl_open(&a, "requirepass");

    if (rc != 0) {
        snprintf(why, ACL_WHY, "%s: %s", file, err_text(rc));
        return rc;
    }
    rc = read_file(&a, file, why);
    if (rc == 0 && exposed && !acl_closed(&a)) {
        snprintf(why, ACL_WHY, "%s: " NEEDS_PASSWORD, file);
        rc = -ERR_DENIED;
    }
    if (rc == 0 && (rc = acl_print(&a, true, &shared)) != 0)
        snprintf(why, ACL_WHY, "%s: cannot store these users: %s", file, err_text(rc));
    buf_free(&shared);
    acl_close(&a);
    return rc;
}

/* ---- saving ---- */

static int save(void *arg)
{
    const struct acl_store *s = arg;
    char dir[CONF_PATH];
    char *slash;

    snprintf(dir, sizeof dir, "%s", s->file);
    slash = strrchr(dir, '/'); /* the path is absolute: there is one */
    *slash = 0;
    return file_replace(dir[0] != 0 ? dir : "/", slash + 1, buf_slice(&s->text));
}

static void on_saved(void *arg, int rc)
{
    struct acl_store *s = arg;

    /* Otherwise the next start would take the saved users for edits, and undo later changes. */
    rc = rc != 0 ? rc : digest_aclfile(s, &s->saving, true);
    rc = rc != 0 ? rc : record_digests(s, clock_wall_ms());
    buf_free(&s->digests);
    acl_close(&s->saving);
    buf_free(&s->text);
    if (rc != 0)
        log_error("%s: %s", s->file, err_text(rc));
    s->conf.saved(s->conf.arg, s->token, rc);
}

int acl_store_save(struct acl_store *s, uint64_t token)
{
    if (s->saver.busy)
        return -ERR_BUSY;
    buf_init(&s->text, LIMIT_ACL_TEXT);
    int rc = acl_print(s->acl, false, &s->text);
    s->token = token;
    if (rc == 0)
        rc = acl_copy(s->acl, &s->saving);
    if (rc == 0)
        rc = aside_run(&s->saver, save, on_saved, s);
    if (rc != 0) {
        acl_close(&s->saving);
        buf_free(&s->text);
    }
    return rc;
}

/* ---- the beginning and the end ---- */

/* The first worker of a run makes the shared file; the others read it. */
static int begin_run(struct acl_store *s, char why[ACL_WHY])
{
    int rc = read_shared(s, why);

    if (rc == 0) {
        s->conf.announce(s->conf.arg, s->generation);
        return 0;
    }
    if (rc != -ERR_NOTFOUND && rc != -ERR_CORRUPT && rc != -ERR_INVAL)
        return rc;
    s->generation = s->conf.newest(s->conf.arg);
    if (s->file[0] != 0 && (rc = read_file(s->acl, s->file, why)) != 0)
        return rc;
    char path[CONF_PATH];

    /* The last run may have belonged to another cluster. */
    path_of(s, RECENT, path);
    unlink(path);
    rc = apply_catalog(s, why);
    rc = rc != 0 ? rc : explain(acl_copy(s->acl, &s->before), why);
    if (rc == 0 && s->conf.standalone && !acl_store_tracks_files(s))
        rc = explain(inherit_digests(s), why);
    if (rc == 0 && acl_store_tracks_files(s))
        rc = apply_edits(s, true, why);
    rc = rc != 0 ? rc : publish(s, true, why);
    /* An edit may have lost against a later change. */
    s->position = 0;
    return rc != 0 ? rc : apply_catalog(s, why);
}

int acl_store_open(struct acl_store *s, struct acl *a, const struct acl_store_conf *conf,
                   struct loop *loop, char why[ACL_WHY])
{
    char path[CONF_PATH];

    memset(s, 0, sizeof *s);
    s->conf = *conf;
    s->acl = a;
    snprintf(s->file, sizeof s->file, "%s", conf->file);
    snprintf(s->dir, sizeof s->dir, "%s", conf->runtime_dir);
    snprintf(s->requirepass, sizeof s->requirepass, "%s", conf->requirepass);
    s->conf.file = s->file;
    s->conf.runtime_dir = s->dir;
    path_of(s, ".lock", path);
    s->lock_fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    int rc = 0;
    acl_require(a, conf->requirepass, &rc);
    if (rc == 0 && (s->lock_fd < 0 || flock(s->lock_fd, LOCK_EX) != 0))
        rc = err_from_errno(errno);
    if (rc == 0)
        rc = aside_open(&s->saver, loop);
    if (rc != 0) {
        snprintf(why, ACL_WHY, "%s: %s", path, err_text(rc));
        return rc;
    }
    rc = begin_run(s, why);
    s->files_due = !acl_store_tracks_files(s);
    unlock(s);
    return rc;
}

void acl_store_close(struct acl_store *s)
{
    aside_close(&s->saver);
    acl_close(&s->saving);
    buf_free(&s->text);
    close(s->lock_fd);
}
