/* The pages that every snapshot needs, which must never stop the event loop. See lmdb_impl.h.
 *
 * The meta pages and the table of readers are locked in memory. The main database's page moves with each commit, so the writer
 * copies its rows. A reader finds no copy only for the moment after a commit, and the writer has then just used that page. */
#include "store/lmdb/lmdb_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "store/fs/file.h"
#include "store/lmdb/lmdb_page.h"

#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#define META_MAGIC 0xBEEFC0DEu

enum {
    META_PAGES = 2,
    TREE_BYTES = 48, /* of a row in the main database */
    TREE_ROWS_AT = 32,
    TREE_ROOT_AT = 40,
    MAIN_ROOT_AT = 128, /* in a meta page */
    ENV_SEARCH_BYTES = 128,
};

/* The map. */

static int get_row(MDB_txn *txn, enum lmdb_db db, const uint8_t **out)
{
    MDB_val name = val_of(slice_str(lmdb_db_name(db))), row = {0};
    int rc = mdb_get(txn, MAIN_DB, &name, &row);

    *out = row.mv_data;
    return rc == 0 && row.mv_size != TREE_BYTES ? MDB_CORRUPTED : rc;
}

void lmdb_fixed_follow_map(struct lmdb_env *e)
{
    MDB_envinfo info;

    mdb_env_info(e->env, &info);
    memcpy(&e->file.map, (const uint8_t *)e->env + e->map_field, sizeof e->file.map);
    e->file.bytes = info.me_mapsize;
}

/* Does the file have this page at the place that the page's number names? */
static bool has_right_number(const struct lmdb_env *e, const uint8_t *page)
{
    uint8_t part[512];
    size_t got = 0;

    if (load64(page) >= e->map_bytes / e->page_bytes)
        return false;
    for (size_t at = 0; at + sizeof part <= e->page_bytes; at += sizeof part)
        if (file_read_at(e->file.fd, part, sizeof part, load64(page) * e->page_bytes + at, &got) !=
                0 ||
            got != sizeof part || memcmp(part, page + at, sizeof part) != 0)
            return false;
    return true;
}

/* LMDB does not say where its map is, but each page begins with its number. The main database is one page, whose rows lie at its
 * end. That page may be cold when the map next moves, so we note where in its environment LMDB keeps the address. */
static int find_map(struct lmdb_env *e, MDB_txn *txn)
{
    uintptr_t unit =
        (uint32_t)getpagesize() < e->page_bytes ? (uint32_t)getpagesize() : e->page_bytes;
    const uint8_t *row;

    if (get_row(txn, LMDB_DATA, &row) != 0)
        return MDB_CORRUPTED;
    const uint8_t *page = row - (uintptr_t)row % unit - (e->page_bytes - unit);
    uintptr_t map = (uintptr_t)page - load64(page) * e->page_bytes;

    for (e->map_field = 0; map != 0 && e->map_field < ENV_SEARCH_BYTES;
         e->map_field += sizeof map) {
        if (load64((const uint8_t *)e->env + e->map_field) != map)
            continue;
        lmdb_fixed_follow_map(e);
        return load64(e->file.map) == 0 && load32(e->file.map + HEADER) == META_MAGIC
                   ? 0
                   : MDB_CORRUPTED;
    }
    return has_right_number(e, page) ? LMDB_UNKNOWN_LAYOUT : MDB_CORRUPTED;
}

/* Locked pages. They have maps of their own, which stay when LMDB's map moves. */

static void *map_start(int fd, size_t bytes)
{
    void *map = mmap(NULL, bytes, PROT_READ, MAP_SHARED, fd, 0);

    return map != MAP_FAILED ? map : NULL;
}

static void lock_pages(const void *map, size_t bytes)
{
    static _Atomic bool has_logged;

    /* The sanitizers turn mlock() into a no-op. */
    if (map != NULL && syscall(SYS_mlock, map, bytes) != 0 && !atomic_exchange(&has_logged, true))
        log_notice("cannot lock LMDB's meta pages in memory: %s; if the data exceeds memory, allow "
                   "12 KiB for each replica with ulimit -l",
                   strerror(errno));
}

void lmdb_fixed_map_readers(struct lmdb_env *e, const char *folder)
{
    char path[FILE_PATH];

    file_path(path, "%s/lock.mdb", folder);
    int fd = open(path, O_RDONLY | O_CLOEXEC);

    if (fd < 0)
        return;
    e->locked_readers = map_start(fd, FILE_PAGE);
    close(fd);
}

int lmdb_fixed_open(struct lmdb_env *e)
{
    MDB_stat stat_;
    MDB_txn *txn;
    int rc = mdb_txn_begin(e->env, NULL, MDB_RDONLY, &txn);

    if (rc != 0)
        return rc;
    mdb_env_stat(e->env, &stat_);
    mdb_env_get_fd(e->env, &e->file.fd);
    e->page_bytes = stat_.ms_psize;
    rc = find_map(e, txn);
    mdb_txn_abort(txn);
    if (rc != 0 || e->foreign)
        return rc;
    e->locked_metas = map_start(e->file.fd, (size_t)META_PAGES * e->page_bytes);
    lock_pages(e->locked_metas, (size_t)META_PAGES * e->page_bytes);
    lock_pages(e->locked_readers, FILE_PAGE);
    lmdb_fixed_copy_trees(e);
    return 0;
}

void lmdb_fixed_close(struct lmdb_env *e)
{
    if (e->file.map != NULL)
        page_read_unmap(e->file.fd, true);
    if (e->locked_metas != NULL)
        munmap(e->locked_metas, (size_t)META_PAGES * e->page_bytes);
    if (e->locked_readers != NULL)
        munmap(e->locked_readers, FILE_PAGE);
}

/* The main database. */

int lmdb_fixed_read_main(struct lmdb_env *e, MDB_txn *txn)
{
    uint64_t root = LMDB_NO_ROOT;
    MDB_stat stat_;
    int fd = -1;

    mdb_env_stat(e->env, &stat_);
    mdb_env_get_fd(e->env, &fd);
    file_read_at(fd, &root, sizeof root,
                 mdb_txn_id(txn) % META_PAGES * stat_.ms_psize + MAIN_ROOT_AT, &(size_t){0});
    if (root >= e->map_bytes / stat_.ms_psize)
        return 0; /* LMDB reports the damage */
    if (e->file.map == NULL)
        return file_read_at(fd, &(char){0}, 1, root * stat_.ms_psize, &(size_t){0});
    struct page_range page = page_read_range(e->file.map, fd, root * stat_.ms_psize, 1);

    return page_read_await(&page);
}

static int read_tree(MDB_txn *txn, enum lmdb_db db, struct tree_summary *out)
{
    const uint8_t *row;
    int rc = get_row(txn, db, &row);

    if (rc == 0)
        *out = (struct tree_summary){load64(row + TREE_ROOT_AT), load64(row + TREE_ROWS_AT)};
    return rc;
}

void lmdb_fixed_copy_trees(struct lmdb_env *e)
{
    MDB_txn *txn;

    if (mdb_txn_begin(e->env, NULL, MDB_RDONLY, &txn) != 0)
        return;
    uint64_t snapshot = mdb_txn_id(txn);

    if (snapshot != e->copied_snapshot) {
        e->copied_snapshot = 0;
        for (enum lmdb_db db = 0; db < LMDB_DBS; db++) {
            struct tree_summary tree = {0};

            e->copied_trees[db].status = read_tree(txn, db, &tree);
            e->copied_trees[db].root = tree.root;
            e->copied_trees[db].rows = tree.rows;
        }
        e->copied_snapshot = snapshot;
    }
    mdb_txn_abort(txn);
}

int lmdb_fixed_tree(struct lmdb_env *e, MDB_txn *txn, enum lmdb_db db, struct tree_summary *out)
{
    uint64_t snapshot = mdb_txn_id(txn);

    if (e->copied_snapshot == snapshot) {
        int rc = e->copied_trees[db].status;

        *out = (struct tree_summary){e->copied_trees[db].root, e->copied_trees[db].rows};
        if (e->copied_snapshot == snapshot)
            return rc;
    }
    return read_tree(txn, db, out);
}
