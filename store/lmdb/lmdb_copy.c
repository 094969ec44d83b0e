/* A compact copy of an environment that is still being written. See lmdb_copy.h. */
#include "store/lmdb/lmdb_copy.h"

#include "base/buf.h"
#include "base/check.h"
#include "base/cpu.h"
#include "base/err.h"
#include "store/fs/file.h"
#include "store/lmdb/lmdb_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    KEY_MAX = 511, /* LMDB's */
    ROW_OVERHEAD = 10,
    YIELD_ROWS = 64,
    BLOCK = 512 /* the unit of st_blocks */
};

/* A changed row in the list of changes. Its key follows. An empty key stands for the whole database. */
struct change {
    uint16_t db, key_len;
};

struct lmdb_copy {
    struct lmdb_watcher watcher; /* first, so that a callback finds the rest */
    struct lmdb_env *source, *env;
    char path[FILE_PATH];
    int folder_fd; /* the loop may rename the folder at any time, and give its name to another */

    /* The rows before this place are copied. */
    enum lmdb_db db;
    size_t next_len;
    uint8_t next[KEY_MAX];

    /* So are the rows of that database after this key, its last one when its copy began. Otherwise the copy might never
     * catch up with the pages that merges append. */
    size_t last_len; /* 0: its copy has not begun */
    uint8_t last[KEY_MAX];

    struct buf changes; /* of the source's open transaction, to rows that are copied */
    int error;
};

/* Run `fill` with a transaction on each side, and commit the copy's. The source's only reads. */
static int transact(struct lmdb_copy *c, int (*fill)(struct lmdb_copy *, void *), void *arg)
{
    lmdb_env_make_room(c->env, lmdb_env_bytes(c->env) + lmdb_env_room(c->source));
    int err = lmdb_write_begin(c->source);

    if (err != 0)
        return err;
    err = lmdb_write_begin(c->env);
    if (err == 0) {
        err = fill(c, arg);
        err = lmdb_write_end(c->env, err);
    }
    lmdb_write_abort(c->source);
    return err;
}

/* Following the source's commits. */

static bool is_after_last(const struct lmdb_copy *c, struct slice key)
{
    return c->last_len > 0 && slice_compare(key, slice_of(c->last, c->last_len)) > 0;
}

static void on_change(struct lmdb_watcher *watcher, enum lmdb_db db, struct slice key)
{
    struct lmdb_copy *c = (struct lmdb_copy *)watcher;
    const struct change change = {(uint16_t)db, (uint16_t)key.len};

    if (c->error != 0 || db > c->db ||
        (db == c->db && slice_compare(key, slice_of(c->next, c->next_len)) >= 0 &&
         !is_after_last(c, key)))
        return;
    c->error = key.len > KEY_MAX ? -ERR_CORRUPT : buf_append(&c->changes, &change, sizeof change);
    if (c->error == 0 && key.len > 0)
        c->error = buf_append(&c->changes, key.data, key.len);
}

static int repeat_change(struct lmdb_copy *c, enum lmdb_db db, struct slice key)
{
    struct slice value;

    if (key.len == 0)
        return lmdb_write_clear(c->env, db);
    int err = lmdb_write_find(c->source, db, key, &value);

    if (err == 0)
        return lmdb_write_put(c->env, db, key, value);
    if (err == -ERR_NOTFOUND)
        err = lmdb_write_del(c->env, db, key);
    return err == -ERR_NOTFOUND ? 0 : err;
}

static int repeat_changes(struct lmdb_copy *c, void *arg)
{
    const struct buf *changes = arg;
    struct change change;
    size_t count = 0;
    int err = 0;

    for (size_t at = 0; err == 0 && at < buf_len(changes); at += sizeof change + change.key_len) {
        const uint8_t *p = buf_head(changes) + at;

        memcpy(&change, p, sizeof change);
        err = repeat_change(c, change.db, slice_of(p + sizeof change, change.key_len));
        if (++count % YIELD_ROWS == 0)
            cpu_give_way();
    }
    return err;
}

static void on_end(struct lmdb_watcher *watcher, bool committed)
{
    struct lmdb_copy *c = (struct lmdb_copy *)watcher;
    struct buf changes = c->changes;

    c->changes = (struct buf){0};
    if (committed && c->error == 0 && buf_len(&changes) > 0)
        c->error = transact(c, repeat_changes, &changes);
    buf_free(&changes);
}

/* Copying. */

static bool is_source(const struct lmdb_copy *c)
{
    uint64_t inode[2], birth_ns[2];

    return lmdb_env_identity(c->source, &inode[0], &birth_ns[0]) == 0 &&
           file_identity(c->folder_fd, "data.mdb", &inode[1], &birth_ns[1]) == 0 &&
           inode[0] == inode[1] && birth_ns[0] == birth_ns[1];
}

static int create(struct lmdb_copy *c, const char *folder)
{
    char path[FILE_PATH];

    c->folder_fd = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (c->folder_fd < 0)
        return err_from_errno(errno);
    if (!is_source(c))
        return -ERR_NOTFOUND;
    file_path(path, "%s/" FILE_COPY_FOLDER, folder);
    int err = file_remove_dir(path);

    if (err != 0)
        return err;
    file_path(c->path, "%s", path);
    err = file_make_dir(path);
    return err != 0 ? err : lmdb_env_create(&c->env, path);
}

int lmdb_copy_begin(struct lmdb_copy **out, struct lmdb_env *source, const char *folder)
{
    struct lmdb_copy *c = calloc(1, sizeof *c);

    if (c == NULL)
        return -ERR_NOMEM;
    c->watcher = (struct lmdb_watcher){.changed = on_change, .ended = on_end};
    c->source = source;
    int err = create(c, folder);

    if (err != 0) {
        lmdb_copy_end(c);
        return err;
    }
    lmdb_env_watch(source, &c->watcher);
    *out = c;
    return 0;
}

struct step {
    size_t limit, bytes;
};

static int find_last(struct lmdb_copy *c)
{
    struct slice key, value;
    int err = lmdb_write_last(c->source, c->db, &key, &value);

    if (err != 0 || key.len > KEY_MAX)
        return err != 0 ? err : -ERR_CORRUPT;
    memcpy(c->last, key.data, key.len);
    c->last_len = key.len;
    return 0;
}

/* Damage that disorders or hides rows must stay where the scrub finds it, so it ends the copy. */
static int copy_database(struct lmdb_copy *c, struct step *step)
{
    struct slice key, value, before = slice_of(c->next, c->next_len);
    int err = c->last_len == 0 ? find_last(c) : 0;

    if (err == 0)
        err = lmdb_write_seek(c->source, c->db, before, &key, &value);
    for (uint32_t rows = 0; err == 0 && !is_after_last(c, key); rows++) {
        if (key.len > KEY_MAX || slice_compare(key, before) < (rows > 0 ? 1 : 0))
            return -ERR_CORRUPT;
        if (step->bytes >= step->limit) {
            memcpy(c->next, key.data, key.len);
            c->next_len = key.len;
            return 0;
        }
        err = lmdb_write_put(c->env, c->db, key, value);
        if (err != 0)
            return err;
        step->bytes += ROW_OVERHEAD + key.len + value.len;
        before = key;
        if (rows % YIELD_ROWS == 0)
            cpu_give_way();
        err = lmdb_write_step(c->source, c->db, &key, &value);
    }
    if (err != 0 && err != -ERR_NOTFOUND)
        return err;
    c->db++;
    c->next_len = c->last_len = 0;
    return 0;
}

static int copy_rows(struct lmdb_copy *c, void *arg)
{
    struct step *step = arg;
    int err = 0;

    residency_read_ahead(LIMIT_COLD_MISSES);
    while (err == 0 && c->db < LMDB_DBS && step->bytes < step->limit)
        err = copy_database(c, step);
    residency_end_read_ahead();
    for (enum lmdb_db db = 0; err == 0 && db < c->db; db++)
        if (lmdb_write_count(c->env, db) != lmdb_write_count(c->source, db))
            err = -ERR_CORRUPT;
    return err;
}

int lmdb_copy_step(struct lmdb_copy *c, size_t limit, uint64_t *bytes)
{
    struct step step = {.limit = limit};

    ASSERT(limit > 0);
    if (c->error == 0)
        c->error = transact(c, copy_rows, &step);
    /* Small syncs keep the disk's queue short for the journal. */
    if (c->error == 0)
        c->error = lmdb_write_sync(c->env);
    *bytes += step.bytes;
    if (c->error != 0)
        return c->error == -ERR_AGAIN ? -ERR_IO : c->error;
    return c->db < LMDB_DBS ? -ERR_AGAIN : 0;
}

struct lmdb_env *lmdb_copy_env(const struct lmdb_copy *c)
{
    return c->env;
}

/* The switch. */

static uint64_t disk_bytes(const struct lmdb_copy *c, const char *name)
{
    struct stat st;

    return fstatat(c->folder_fd, name, &st, 0) == 0 ? (uint64_t)st.st_blocks * BLOCK : 0;
}

/* A file with fewer commits than before would count as rolled back. */
static int reopen(struct lmdb_copy *c)
{
    int err = lmdb_env_settle(c->env);

    lmdb_env_close(c->env);
    c->env = NULL;
    if (err == 0)
        err = lmdb_file_raise_commits(c->path, lmdb_env_commits(c->source) + 1);
    if (err == 0)
        err = lmdb_env_open(&c->env, c->path);
    return err == 0 && lmdb_env_is_unlocked(c->env) ? -ERR_DISKFULL : err;
}

int lmdb_copy_switch(struct lmdb_copy *c, struct lmdb_env **fresh, uint64_t *freed)
{
    const int fd = c->folder_fd;

    ASSERT(c->error == 0 && c->db == LMDB_DBS);
    int err = reopen(c);

    if (err != 0)
        return err;
    uint64_t before = disk_bytes(c, "data.mdb");

    /* Between the renames, a reader may pair the new data with the old lock file. That is harmless as long
     * as nothing is written, so the process must not go on without the second rename. */
    if (renameat(fd, FILE_COPY_FOLDER "/data.mdb", fd, "data.mdb") != 0)
        return err_from_errno(errno);
    if (renameat(fd, FILE_COPY_FOLDER "/lock.mdb", fd, "lock.mdb") != 0 || fsync(fd) != 0)
        check_panic("cannot move the compacted file out of %s: %s; check the disk", c->path,
                    strerror(errno));
    uint64_t after = disk_bytes(c, "data.mdb");

    *freed = before > after ? before - after : 0;
    *fresh = c->env;
    c->env = NULL;
    return 0;
}

void lmdb_copy_end(struct lmdb_copy *c)
{
    if (c == NULL)
        return;
    lmdb_env_watch(c->source, NULL);
    lmdb_env_close(c->env);
    if (c->path[0] != 0)
        file_remove_dir(c->path); /* the next start deletes what remains */
    if (c->folder_fd >= 0)
        close(c->folder_fd);
    buf_free(&c->changes);
    free(c);
}

int lmdb_copy_sweep(const char *folder)
{
    char path[FILE_PATH];

    file_path(path, "%s/" FILE_COPY_FOLDER, folder);
    if (!file_exists(path))
        return 0;
    /* The process may have been killed between the renames, or before it synced them. */
    lmdb_file_remove_lock(folder);
    int err = file_sync_dir(folder);

    if (err == 0)
        file_remove_dir(path);
    return err;
}
