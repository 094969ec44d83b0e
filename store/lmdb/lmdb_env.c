/* One LMDB environment. lmdb_reader.c has its reader. Runs in the worker's loop thread
 * (reading) and flush thread (writing); it starts no thread and takes no lock of its own. */
#include "store/lmdb/lmdb_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "store/fs/file.h"
#include "store/fs/outage.h"
#include "store/fs/suspect.h"
#include "store/lmdb/lmdb_call.h"
#include "store/lmdb/lmdb_cursor.h"
#include "store/lmdb/lmdb_file.h"
#include "store/lmdb/lmdb_map.h"
#include "store/lmdb/lmdb_tree.h"
#include "store/lmdb/lmdb_written.h"

#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

static_assert(sizeof(void *) == 8,
              "Clockwise needs a 64-bit system, because it maps its databases into memory");

/* lmdb_page.h describes the pages of the 0.9 line. Development versions of 1.0 were numbered from 0.9.90. */
#define IS_SUPPORTED(major, minor, patch) ((major) == 0 && (minor) == 9 && (patch) < 90)

#if !IS_SUPPORTED(MDB_VERSION_MAJOR, MDB_VERSION_MINOR, MDB_VERSION_PATCH)
#error "Clockwise needs LMDB 0.9: other versions use another file format"
#endif

enum {
    MAX_READERS = 126,
    MAP_FIRST = 8 << 20,
    COPY_AHEAD = 20 << 20, /* more than one step of a copy writes */
};

static const char *const db_names[LMDB_DBS] = {
    LMDB_DATA_NAME, "expiry", "tombs", "leaves", "hints",      "collections",
    "meta",         "ranges", "pages", "values", "value_pages"};

const char *lmdb_db_name(enum lmdb_db db)
{
    return db_names[db];
}

int lmdb_library_check(char *why, size_t size)
{
    int major = 0, minor = 0, patch = 0;

    mdb_version(&major, &minor, &patch);
    if (IS_SUPPORTED(major, minor, patch))
        return 0;
    snprintf(why, size,
             "the loaded library is LMDB %d.%d.%d, which uses another file format: install LMDB "
             "0.9; nothing was changed",
             major, minor, patch);
    return -ERR_VERSION;
}

bool lmdb_library_rejects(const char *folder)
{
    MDB_env *env;

    if (mdb_env_create(&env) != 0)
        return false;
    int rc = mdb_env_set_mapsize(env, MAP_FIRST);

    /* lmdb_file_check() keeps a damaged page size from LMDB, which would divide by it. */
    if (rc == 0 && lmdb_file_check(folder, true) == 0)
        rc = mdb_env_open(env, folder, MDB_RDONLY | MDB_NOLOCK, 0600);
    mdb_env_close(env);
    return rc == MDB_INVALID || rc == MDB_VERSION_MISMATCH;
}

int err_from_lmdb(int rc)
{
    switch (rc) {
    case MDB_SUCCESS:
        return 0;
    case MDB_NOTFOUND:
        return -ERR_NOTFOUND;
    case MDB_MAP_FULL:
    case ENOSPC:
    case EDQUOT:
        return -ERR_DISKFULL; /* said once, by whoever tries again */
    case MDB_PAGE_NOTFOUND:
    case MDB_CORRUPTED:
    case MDB_INVALID:
    case MDB_BAD_TXN:
    case MDB_CURSOR_FULL:
    case MDB_PAGE_FULL:
    case MDB_BAD_VALSIZE:
    case MDB_BAD_DBI:
    case MDB_INCOMPATIBLE: /* damaged flags of a database */
    case LMDB_INTERRUPTED:
        return -ERR_CORRUPT;
    case MDB_BAD_RSLOT: /* its lock file is void */
        return -ERR_AGAIN;
    case MDB_PANIC: /* writing a meta page has failed: the file is sound as it was before */
        return -ERR_IO;
    case MDB_VERSION_MISMATCH:
    case LMDB_UNKNOWN_LAYOUT:
        return -ERR_VERSION;
    case EFBIG:
        return lmdb_file_has_size_limit() ? -ERR_DISKFULL : -ERR_CORRUPT;
    case EINVAL:
        return -ERR_CORRUPT;
    default:
        log_error("LMDB: %s (%d)", mdb_strerror(rc), rc);
        return rc > 0 ? err_from_errno(rc) : -ERR_IO;
    }
}

/* LMDB holds what it reads for impossible. */
static void on_assert(MDB_env *env, const char *what)
{
    suspect_note((uint32_t)(uintptr_t)mdb_env_get_userctx(env));
    check_panic("LMDB: %s", what);
}

/* LMDB answers EIO to a write that the disk took only the beginning of, too: then no call has failed, and the
 * disk is full. Nothing of the transaction counts, as with any other error. */
static int commit_txn(MDB_txn *txn)
{
    errno = 0;
    int rc = lmdb_call_run(&(struct lmdb_call){LMDB_CALL_COMMIT, .txn = txn});

    if (rc == LMDB_INTERRUPTED)
        mdb_txn_abort(txn);
    return rc == EIO && errno != EIO ? ENOSPC : rc;
}

/* Returns an error of LMDB. */
static int call_writer(struct lmdb_env *e, enum lmdb_db db, struct lmdb_call call)
{
    if (e->dbi[db] == 0)
        return MDB_NOTFOUND;
    call.txn = e->writer.txn;
    call.dbi = e->dbi[db];
    call.cursor = e->writer.cursors[db];
    int rc = e->interrupted ? LMDB_INTERRUPTED : lmdb_call_run(&call);

    e->interrupted = rc == LMDB_INTERRUPTED;
    return rc;
}

/* Nearly every function of LMDB may touch the main database's page, so a transaction begins with this. */
static bool can_read_main(struct lmdb_env *e, MDB_txn *txn)
{
    MDB_val name = val_of(slice_str(LMDB_DATA_NAME)), row;

    page_read_guard(&e->file);
    int rc =
        lmdb_call_run(&(struct lmdb_call){LMDB_CALL_GET, &name, &row, .dbi = MAIN_DB, .txn = txn});

    page_read_unguard(&e->file);
    return rc != LMDB_INTERRUPTED;
}

/* The order that LMDB has by itself, with fewer instructions. */
static int compare_positions(const MDB_val *a, const MDB_val *b)
{
    size_t common = a->mv_size < b->mv_size ? a->mv_size : b->mv_size;
    uint64_t first[2];

    if (common >= sizeof *first) {
        memcpy(&first[0], a->mv_data, sizeof *first);
        memcpy(&first[1], b->mv_data, sizeof *first);
        if (first[0] != first[1])
            return be64toh(first[0]) < be64toh(first[1]) ? -1 : 1;
    }
    int order = common > 0 ? memcmp(a->mv_data, b->mv_data, common) : 0;

    return order != 0 ? order : (a->mv_size > common) - (b->mv_size > common);
}

static int open_databases(struct lmdb_env *e, bool create)
{
    MDB_txn *txn;
    int rc = mdb_txn_begin(e->env, NULL, create ? 0 : MDB_RDONLY, &txn);

    if (rc != 0)
        return rc;
    if (e->foreign && lmdb_fixed_read_main(e, txn) != 0)
        rc = EAGAIN; /* EIO would count as damage */
    for (int i = 0; i < LMDB_RANGES && rc == 0; i++)
        if (i != LMDB_COLLECTIONS)
            rc = mdb_dbi_open(txn, db_names[i], create ? MDB_CREATE : 0, &e->dbi[i]);
    for (int i = LMDB_COLLECTIONS; i < LMDB_DBS && rc == 0; i++)
        if (i != LMDB_META && (rc = mdb_dbi_open(txn, db_names[i], 0, &e->dbi[i])) == MDB_NOTFOUND)
            rc = 0;
    if (rc == 0)
        rc = mdb_set_compare(txn, e->dbi[LMDB_DATA], compare_positions);
    if (rc != 0) {
        mdb_txn_abort(txn);
        return rc == MDB_NOTFOUND ? MDB_CORRUPTED : rc;
    }
    rc = commit_txn(txn);
    return rc != 0 ? rc : lmdb_fixed_open(e);
}

/* Does a writer build on the newest snapshot? It learns from the lock file which one that is, and would destroy the
 * newest if something else has been written there. */
static bool follows_newest(struct lmdb_env *e, MDB_txn *txn)
{
    return mdb_txn_id(txn) == lmdb_env_commits(e) + 1;
}

/* Something has been written over the lock file. The next start makes another, which antientropyd then goes to. */
int lmdb_lose_lock(const struct lmdb_env *e)
{
    if (!e->foreign)
        check_panic("vnode %u: lock.mdb was overwritten and no longer matches data.mdb; the worker "
                    "recreates it when it restarts",
                    e->partition);
    return -ERR_AGAIN;
}

/* A writer that was killed after its last write and before its commit returned has left a newer snapshot than the
 * lock file tells of, which lives on with a process that reads. Readers would be given the older one, and the next
 * writer build on the newer: it is a writer's mutex that tells LMDB of the death. Writes nothing. */
static int hear_of_dead_writer(struct lmdb_env *e)
{
    MDB_txn *txn;
    int rc = mdb_txn_begin(e->env, NULL, 0, &txn);

    if (rc != 0)
        return rc;
    rc = follows_newest(e, txn) ? 0 : MDB_BAD_RSLOT;
    mdb_txn_abort(txn);
    return rc;
}

/* The next size of a map that holds so many bytes. */
static uint64_t map_for(uint64_t bytes)
{
    uint64_t map = MAP_FIRST;

    while (map < bytes)
        map *= 2;
    return map;
}

/* What an error of LMDB means while an environment is opened. LMDB uses the same codes for a damaged data file, a
 * damaged lock file and a format that it does not know. */
static int open_error(int rc, const char *path, bool create)
{
    if (rc == MDB_INVALID || rc == MDB_VERSION_MISMATCH)
        return lmdb_file_format(path) != LMDB_FORMAT_OURS ? -ERR_CORRUPT
               : lmdb_library_rejects(path)               ? -ERR_VERSION
                                                          : -ERR_AGAIN;
    if (rc == EIO && !create) /* the disk cannot read the file */
        return outage_is_in_progress() ? -ERR_IO : -ERR_CORRUPT;
    if (rc == MDB_MAP_RESIZED)
        return -ERR_AGAIN; /* the writer has just let the file grow */
    return rc == EINVAL || rc == EAGAIN ? -ERR_IO : err_from_lmdb(rc);
}

/* -ERR_AGAIN: the lock file is void, and others who have it open keep LMDB from making it anew. */
static int try_env(struct lmdb_env **out, const char *path, bool create, unsigned flags)
{
    struct lmdb_env *e = calloc(1, sizeof *e);
    int rc, err, dead;

    if (e == NULL)
        return -ERR_NOMEM;
    e->magic = MAGIC;
    e->partition = suspect_of_folder(path);
    e->file.of_group = e->partition >= SUSPECT_GROUP;
    e->foreign = (flags & MDB_RDONLY) != 0;
    e->map_bytes = map_for(MAP_TIMES * lmdb_file_bytes(path));
    err = lmdb_file_check(path, (flags & MDB_RDONLY) != 0);
    if (err == 0 && !(flags & MDB_NOLOCK))
        err = lmdb_file_place_lock(path);
    if (err == -ERR_DISKFULL && !create && !e->foreign) {
        /* Nobody else writes the file, so reads need no lock as long as this process does not write it either. */
        e->unlocked = strdup(path);
        flags |= MDB_NOLOCK;
        err = e->unlocked == NULL ? -ERR_NOMEM : 0;
    }
    if (err != 0) {
        if (err != -ERR_DISKFULL || !e->foreign) /* the worker reports a full disk */
            log_warn("cannot open %s: %s", path, err_text(err));
        free(e);
        return err;
    }
    if (!(flags & (MDB_RDONLY | MDB_NOLOCK)))
        lmdb_fixed_map_readers(e, path);
    uint32_t before = suspect_working(e->partition);
    rc = mdb_env_create(&e->env);
    if (rc == 0)
        rc = mdb_env_set_assert(e->env, on_assert);
    if (rc == 0)
        rc = mdb_env_set_userctx(e->env, (void *)(uintptr_t)e->partition);
    if (rc == 0)
        rc = mdb_env_set_maxdbs(e->env, LMDB_DBS);
    if (rc == 0)
        rc = mdb_env_set_maxreaders(e->env, MAX_READERS);
    if (rc == 0)
        rc = mdb_env_set_mapsize(e->env, e->map_bytes);
    if (rc == 0)
        rc = mdb_env_open(e->env, path, MDB_NOTLS | MDB_NORDAHEAD | flags, 0600);
    if (rc == 0 && create)
        rc = mdb_env_set_flags(e->env, MDB_NOSYNC, 1);
    if (rc == 0) {
        mdb_reader_check(e->env, &dead);
        rc = flags & MDB_RDONLY ? 0 : hear_of_dead_writer(e);
    }
    if (rc == 0)
        rc = open_databases(e, create);
    suspect_working(before);
    suspect_reading(e->partition);
    if (rc != 0) {
        lmdb_env_close(e);
        err = open_error(rc, path, create);
        if (rc == LMDB_UNKNOWN_LAYOUT)
            log_error("cannot open %s: this build does not know the internals of the loaded LMDB "
                      "library: install LMDB 0.9.24 or 0.9.31; the file is not damaged",
                      path);
        else if (err != -ERR_AGAIN)
            log_warn("cannot open %s: %s", path, mdb_strerror(rc));
        return err;
    }
    *out = e;
    return 0;
}

static int open_env(struct lmdb_env **out, const char *path, bool create, unsigned flags)
{
    residency_may_wait();
    int err = try_env(out, path, create, flags);

    if (err != -ERR_AGAIN || flags & MDB_RDONLY)
        return err;
    lmdb_file_remove_lock(path);
    return try_env(out, path, create, flags);
}

int lmdb_env_open(struct lmdb_env **out, const char *path)
{
    return open_env(out, path, false, 0);
}

bool lmdb_env_is_unlocked(const struct lmdb_env *e)
{
    return e->unlocked != NULL;
}

int lmdb_env_relock(const struct lmdb_env *e, struct lmdb_env **out)
{
    int err = lmdb_file_place_lock(e->unlocked);

    return err != 0 ? err : lmdb_env_open(out, e->unlocked);
}

int lmdb_env_create(struct lmdb_env **out, const char *path)
{
    int err = lmdb_file_create(path);

    return err != 0 ? err : open_env(out, path, true, 0);
}

int lmdb_env_settle(struct lmdb_env *e)
{
    int rc = mdb_env_set_flags(e->env, MDB_NOSYNC, 0);

    return err_from_lmdb(rc == 0 ? mdb_env_sync(e->env, 1) : rc);
}

int lmdb_env_open_reader(struct lmdb_env **out, const char *path, bool has_writer)
{
    return open_env(out, path, false, MDB_RDONLY | (has_writer ? 0 : MDB_NOLOCK));
}

uint64_t lmdb_env_commits(struct lmdb_env *e)
{
    MDB_envinfo info;

    return mdb_env_info(e->env, &info) == 0 ? info.me_last_txnid : 0;
}

static void side_close_cursors(struct side *side)
{
    for (int i = 0; i < LMDB_DBS; i++) {
        if (side->cursors[i] != NULL)
            mdb_cursor_close(side->cursors[i]);
        side->cursors[i] = NULL;
        side->live[i] = false;
    }
}

void lmdb_env_close(struct lmdb_env *e)
{
    if (e == NULL)
        return;
    CHECK_MAGIC(e, MAGIC);
    ASSERT(e->writer.txn == NULL && e->watcher == NULL);
    lmdb_reader_cancel_check(e);
    side_close_cursors(&e->reader);
    if (e->reader.txn != NULL)
        mdb_txn_abort(e->reader.txn);
    lmdb_fixed_close(e);
    struct detached_map *pages = lmdb_map_detach(&e->file);

    if (e->env != NULL)
        mdb_env_close(e->env);
    lmdb_map_release(pages);
    residency_close(&e->data.residency);
    residency_close(&e->hints.residency);
    residency_close(&e->leaves.residency);
    residency_close(&e->lookahead.residency);
    residency_close(&e->runs.cursor.residency);
    free(e->reader.memory);
    free(e->writer.memory);
    e->magic = 0;
    free(e->unlocked);
    free(e);
}

void lmdb_env_make_room(struct lmdb_env *e, uint64_t bytes)
{
    uint64_t map = map_for(bytes);

    CHECK_MAGIC(e, MAGIC);
    if (map <= e->map_bytes)
        return;
    ASSERT(e->writer.txn == NULL);
    lmdb_reader_reset(e);
    page_read_unmap(e->file.fd, false);
    struct detached_map *pages = lmdb_map_detach(&e->file);
    int rc = mdb_env_set_mapsize(e->env, map);

    if (rc != 0)
        check_panic("cannot map %llu bytes: %s", (unsigned long long)map, mdb_strerror(rc));
    e->map_bytes = map;
    lmdb_fixed_follow_map(e);
    lmdb_map_attach(pages, &e->file);
    e->runs_txn = 0;
    e->preloaded = 0;
}

uint64_t lmdb_env_room(const struct lmdb_env *e)
{
    return e->map_bytes;
}

int lmdb_env_identity(const struct lmdb_env *e, uint64_t *inode, uint64_t *birth_ns)
{
    mdb_filehandle_t fd;

    return mdb_env_get_fd(e->env, &fd) != 0 ? -ERR_IO : file_identity(fd, "", inode, birth_ns);
}

uint64_t lmdb_env_bytes(struct lmdb_env *e)
{
    MDB_envinfo info;
    MDB_stat stat_;

    if (mdb_env_info(e->env, &info) != 0 || mdb_env_stat(e->env, &stat_) != 0)
        return 0;
    return (uint64_t)(info.me_last_pgno + 1) * stat_.ms_psize;
}

uint64_t lmdb_env_measure(struct lmdb_env *e, uint64_t *data_bytes)
{
    enum { FREE_PAGES, MAIN, FIXED, METAS = 2 }; /* LMDB's own databases */
    uint64_t all = lmdb_env_bytes(e), used = 0, data = 0;
    MDB_stat stat_ = {0};
    MDB_txn *txn;
    int rc = mdb_txn_begin(e->env, NULL, MDB_RDONLY, &txn);

    if (rc != 0)
        return 0;
    rc = can_read_main(e, txn) ? 0 : MDB_CORRUPTED;
    for (int i = 0; i < FIXED + LMDB_DBS && rc == 0; i++) {
        if (i >= FIXED && e->dbi[i - FIXED] == 0)
            continue;
        rc = mdb_stat(txn, i < FIXED ? (MDB_dbi)i : e->dbi[i - FIXED], &stat_);
        used += stat_.ms_branch_pages + stat_.ms_leaf_pages + stat_.ms_overflow_pages;
        if (i == FIXED + LMDB_DATA || i >= FIXED + LMDB_PAGES)
            data += stat_.ms_leaf_pages + stat_.ms_overflow_pages;
    }
    if (rc == 0)
        *data_bytes = data * stat_.ms_psize;
    mdb_txn_abort(txn);
    used = (used + METAS) * stat_.ms_psize;
    return rc == 0 && used < all ? all - used : 0;
}

void lmdb_env_check_readers(struct lmdb_env *e)
{
    int dead = 0;

    mdb_reader_check(e->env, &dead);
    if (dead > 0)
        log_notice("freed %d reader slots of dead processes", dead);
}

static int side_cursor(struct lmdb_env *e, struct side *side, enum lmdb_db db, MDB_cursor **out)
{
    int rc = 0;

    if (e->dbi[db] == 0)
        return -ERR_NOTFOUND;
    if (side->cursors[db] == NULL)
        rc = mdb_cursor_open(side->txn, e->dbi[db], &side->cursors[db]);
    else if (!side->live[db])
        rc = mdb_cursor_renew(side->txn, side->cursors[db]);
    if (rc != 0)
        return err_from_lmdb(rc);
    side->live[db] = true;
    *out = side->cursors[db];
    return 0;
}

int lmdb_side_fetch(struct lmdb_env *e, struct side *side, enum lmdb_db db, MDB_cursor_op op,
                    struct slice from, struct slice *key, struct slice *value)
{
    MDB_val k = val_of(from), v;
    MDB_cursor *cursor = NULL;
    int rc = side_cursor(e, side, db, &cursor);

    if (rc == 0 && residency_thread.deferring && (side == &e->writer || e->foreign))
        rc = lmdb_lookahead_move(e, db, op, from);
    if (rc != 0)
        return rc;
    if (op == MDB_SET_RANGE && from.len == 0)
        op = MDB_FIRST;
    residency_may_wait();
    rc = side == &e->writer
             ? call_writer(e, db, (struct lmdb_call){LMDB_CALL_CURSOR_GET, &k, &v, .op = op})
             : mdb_cursor_get(cursor, &k, &v, op);
    if (rc != 0)
        return err_from_lmdb(rc);
    if (key != NULL)
        *key = slice_of_val(&k);
    *value = slice_of_val(&v);
    return 0;
}

void **lmdb_write_memory(struct lmdb_env *e)
{
    return &e->writer.memory;
}

int lmdb_write_check(struct lmdb_env *e)
{
    CHECK_MAGIC(e, MAGIC);
    ASSERT(e->writer.txn == NULL);
    page_read_guard(&e->file);
    int err = lmdb_tree_check(lmdb_env_fd(e), lmdb_env_commits(e));

    page_read_unguard(&e->file);
    return err;
}

int lmdb_env_fd(const struct lmdb_env *e)
{
    mdb_filehandle_t fd;

    return mdb_env_get_fd(e->env, &fd) == 0 ? fd : -1;
}

void lmdb_write_expect_copy(struct lmdb_env *e)
{
    e->copy_until = lmdb_env_bytes(e) + COPY_AHEAD;
}

static void prepare_growth(struct lmdb_env *e)
{
    uint64_t used = lmdb_env_bytes(e);
    mdb_filehandle_t fd;

    if (used >= e->copy_until && used <= e->map_bytes &&
        mdb_env_get_fd(e->env, &fd) == 0) /* else: a damaged meta page */
        lmdb_file_prepare_growth(fd, used, &e->prepared);
}

bool lmdb_env_preload(struct lmdb_env *e)
{
    uint64_t end = lmdb_env_bytes(e);

    lmdb_file_preload(e->file.fd, (uint8_t *)e->file.map, &e->preloaded, end);
    return e->preloaded >= end;
}

void lmdb_env_preload_anew(struct lmdb_env *e)
{
    e->preloaded = 0;
}

void lmdb_env_watch(struct lmdb_env *e, struct lmdb_watcher *w)
{
    e->watcher = w;
}

static void note_change(struct lmdb_env *e, enum lmdb_db db, struct slice key)
{
    ASSERT(e->writer.txn != NULL);
    e->write_version++;
    if (e->watcher != NULL)
        e->watcher->changed(e->watcher, db, key);
}

int lmdb_write_begin(struct lmdb_env *e)
{
    CHECK_MAGIC(e, MAGIC);
    ASSERT(e->writer.txn == NULL);
    if (e->unlocked != NULL)
        return -ERR_DISKFULL;
    residency_may_wait();
    prepare_growth(e);
    e->write_version++;
    int err = err_from_lmdb(mdb_txn_begin(e->env, NULL, 0, &e->writer.txn));

    if (err != 0 || !follows_newest(e, e->writer.txn))
        return err != 0 ? err : lmdb_lose_lock(e);
    page_read_guard(&e->file);
    e->interrupted = !can_read_main(e, e->writer.txn);
    if (e->interrupted) {
        lmdb_write_abort(e);
        return -ERR_CORRUPT;
    }
    lmdb_lookahead_begin(e);
    return 0;
}

bool lmdb_write_has(const struct lmdb_env *e, enum lmdb_db db)
{
    return e->dbi[db] != 0;
}

uint64_t lmdb_write_version(const struct lmdb_env *e)
{
    return e->write_version;
}

int lmdb_write_last(struct lmdb_env *e, enum lmdb_db db, struct slice *key, struct slice *value)
{
    ASSERT(e->writer.txn != NULL);
    return lmdb_side_fetch(e, &e->writer, db, MDB_LAST, (struct slice){0}, key, value);
}

int lmdb_write_get(struct lmdb_env *e, enum lmdb_db db, struct slice key, struct slice *value)
{
    ASSERT(e->writer.txn != NULL);
    return lmdb_side_fetch(e, &e->writer, db, MDB_SET, key, NULL, value);
}

int lmdb_write_find(struct lmdb_env *e, enum lmdb_db db, struct slice key, struct slice *value)
{
    MDB_val k = val_of(key), v;
    int err;

    ASSERT(e->writer.txn != NULL);
    err = err_from_lmdb(
        call_writer(e, db, (struct lmdb_call){LMDB_CALL_GET, .key = &k, .value = &v}));
    if (err == 0)
        *value = slice_of_val(&v);
    return err;
}

int lmdb_write_seek(struct lmdb_env *e, enum lmdb_db db, struct slice from, struct slice *key,
                    struct slice *value)
{
    ASSERT(e->writer.txn != NULL);
    return lmdb_side_fetch(e, &e->writer, db, MDB_SET_RANGE, from, key, value);
}

int lmdb_write_step(struct lmdb_env *e, enum lmdb_db db, struct slice *key, struct slice *value)
{
    ASSERT(e->writer.txn != NULL);
    return lmdb_side_fetch(e, &e->writer, db, MDB_NEXT, (struct slice){0}, key, value);
}

int lmdb_write_back(struct lmdb_env *e, enum lmdb_db db, struct slice *key, struct slice *value)
{
    ASSERT(e->writer.txn != NULL);
    return lmdb_side_fetch(e, &e->writer, db, MDB_PREV, (struct slice){0}, key, value);
}

static int create_database(struct lmdb_env *e, enum lmdb_db db)
{
    if (e->interrupted)
        return -ERR_CORRUPT;
    e->created |= 1u << db;
    return err_from_lmdb(mdb_dbi_open(e->writer.txn, db_names[db], MDB_CREATE, &e->dbi[db]));
}

int lmdb_write_reserve(struct lmdb_env *e, enum lmdb_db db, struct slice key, size_t len,
                       uint8_t **room)
{
    MDB_val k = val_of(key), v = {len, NULL};
    MDB_cursor *cursor = NULL;
    int err;

    note_change(e, db, key);
    err = e->dbi[db] == 0 ? create_database(e, db) : 0;
    if (err == 0)
        err = side_cursor(e, &e->writer, db, &cursor);
    if (err == 0)
        err = err_from_lmdb(call_writer(
            e, db, (struct lmdb_call){LMDB_CALL_CURSOR_RESERVE, .key = &k, .value = &v}));
    /* A damaged page can pass for one that holds only keys. LMDB then succeeds and reserves nothing. */
    if (err == 0 && v.mv_data == NULL)
        err = -ERR_CORRUPT;
    if (err == 0)
        *room = v.mv_data;
    return err;
}

int lmdb_write_put(struct lmdb_env *e, enum lmdb_db db, struct slice key, struct slice value)
{
    uint8_t *room;
    int err = lmdb_write_reserve(e, db, key, value.len, &room);

    if (err == 0 && value.len > 0)
        memcpy(room, value.data, value.len);
    return err;
}

int lmdb_write_del(struct lmdb_env *e, enum lmdb_db db, struct slice key)
{
    MDB_val k = val_of(key);

    note_change(e, db, key);
    return err_from_lmdb(call_writer(e, db, (struct lmdb_call){LMDB_CALL_DEL, .key = &k}));
}

int lmdb_write_del_here(struct lmdb_env *e, enum lmdb_db db)
{
    struct slice key, value;

    ASSERT(e->writer.txn != NULL && e->writer.live[db]);
    if (lmdb_side_fetch(e, &e->writer, db, MDB_GET_CURRENT, (struct slice){0}, &key, &value) == 0)
        note_change(e, db, key);
    return err_from_lmdb(call_writer(e, db, (struct lmdb_call){.function = LMDB_CALL_CURSOR_DEL}));
}

uint64_t lmdb_write_count(struct lmdb_env *e, enum lmdb_db db)
{
    MDB_stat stat_;

    ASSERT(e->writer.txn != NULL);
    return e->dbi[db] != 0 && mdb_stat(e->writer.txn, e->dbi[db], &stat_) == 0 ? stat_.ms_entries
                                                                               : 0;
}

uint64_t lmdb_write_leaf_bytes(struct lmdb_env *e, enum lmdb_db db)
{
    MDB_stat stat_;

    ASSERT(e->writer.txn != NULL && e->dbi[db] != 0);
    return mdb_stat(e->writer.txn, e->dbi[db], &stat_) == 0 ? stat_.ms_leaf_pages * stat_.ms_psize
                                                            : 0;
}

struct lmdb_size lmdb_write_size(struct lmdb_env *e, enum lmdb_db db)
{
    MDB_txn *txn = e->writer.txn;
    MDB_stat stat_ = {0};

    if (txn != NULL) {
        mdb_stat(txn, e->dbi[db], &stat_);
    } else if (mdb_txn_begin(e->env, NULL, MDB_RDONLY, &txn) == 0) {
        if (can_read_main(e, txn))
            mdb_stat(txn, e->dbi[db], &stat_);
        mdb_txn_abort(txn);
    }
    return (struct lmdb_size){stat_.ms_entries,
                              (stat_.ms_leaf_pages + stat_.ms_overflow_pages) * stat_.ms_psize};
}

int lmdb_write_clear(struct lmdb_env *e, enum lmdb_db db)
{
    note_change(e, db, (struct slice){0});
    return e->dbi[db] == 0
               ? 0
               : err_from_lmdb(call_writer(e, db, (struct lmdb_call){.function = LMDB_CALL_DROP}));
}

int lmdb_write_commit_early(struct lmdb_env *e)
{
    int err, rc = mdb_env_set_flags(e->env, MDB_NOMETASYNC, 1);

    ASSERT(rc == 0);
    err = lmdb_write_commit(e);
    rc = mdb_env_set_flags(e->env, MDB_NOMETASYNC, 0);
    ASSERT(rc == 0);
    return err;
}

int lmdb_write_sync(struct lmdb_env *e)
{
    return err_from_lmdb(mdb_env_sync(e->env, 1));
}

/* LMDB closes the databases that a failed transaction has created. */
static void note_end(struct lmdb_env *e, bool committed)
{
    for (int db = 0; db < LMDB_DBS && !committed; db++)
        if (e->created & 1u << db)
            e->dbi[db] = 0;
    e->created = 0;
    if (committed)
        lmdb_fixed_copy_trees(e);
    page_read_unguard(&e->file);
    if (e->watcher != NULL)
        e->watcher->ended(e->watcher, committed);
}

/* LMDB refuses all transactions after a failed write of a meta page, and after no other failed commit. */
static void erase_failed_commit(struct lmdb_env *e, uint64_t id)
{
    MDB_txn *txn;
    int rc = mdb_txn_begin(e->env, NULL, 0, &txn);

    if (rc == 0)
        mdb_txn_abort(txn);
    else if (rc == MDB_PANIC) /* if this fails too, the next start usually recognises the page */
        lmdb_file_erase_failed_commit(lmdb_env_fd(e), id);
}

int lmdb_write_commit(struct lmdb_env *e)
{
    MDB_txn *txn = e->writer.txn;

    ASSERT(txn != NULL);
    if (e->interrupted) {
        lmdb_write_abort(e);
        return -ERR_CORRUPT;
    }
    side_close_cursors(&e->writer);
    e->writer.txn = NULL;
    uint64_t id = mdb_txn_id(txn), before = lmdb_written_begin();
    int err = err_from_lmdb(commit_txn(txn));

    lmdb_written_end(e->partition < SUSPECT_GROUP ? LMDB_OF_VNODE : LMDB_OF_GROUP, before);
    if (err != 0)
        erase_failed_commit(e, id);
    note_end(e, err == 0);
    return err;
}

void lmdb_write_abort(struct lmdb_env *e)
{
    ASSERT(e->writer.txn != NULL);
    side_close_cursors(&e->writer);
    mdb_txn_abort(e->writer.txn);
    e->writer.txn = NULL;
    note_end(e, false);
}
