/* Compaction of LMDB files: the copy that follows its source, and the vnodes of a store. */
#include "base/rand.h"
#include "store/engine.h"
#include "store/lmdb/lmdb_copy.h"
#include "tests/unit/kit/store_kit.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/file.h>
#include <sys/statvfs.h>

#include <cmocka.h>

enum { ROWS = 300, VALUE_MAX = 6000, KEYS = 240, KEPT = 40, LARGE = 9000, VNODES = 1 << KIT_Q };

static char dir[256];
static struct store *store;
static const struct compaction_conf on_request = {.min_free_bytes = 64 << 10, .step_bytes = 4096};

/* No test here cuts the power. */
int fdatasync(int fd)
{
    (void)fd;
    return 0;
}

int fsync(int fd)
{
    return fdatasync(fd);
}

/* The free space that the disk reports. */
static _Atomic uint64_t room_bytes;

int statvfs(const char *path, struct statvfs *out)
{
    (void)path;
    *out = (struct statvfs){.f_frsize = 1, .f_blocks = UINT64_C(1) << 40, .f_bavail = room_bytes};
    return 0;
}

static int set_up(void **state)
{
    (void)state;
    room_bytes = UINT64_C(1) << 39;
    kit_dir(dir, sizeof dir);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    if (store != NULL)
        store_close(store);
    store = NULL;
    kit_remove(dir);
    return 0;
}

/* The copy. A row's content is its length, repeated; 0 stands for no row. */

struct model {
    uint16_t len[LMDB_DBS][ROWS];
};

static struct slice row_value(uint16_t len)
{
    static uint8_t bytes[VALUE_MAX];

    memset(bytes, len, len);
    return slice_of(bytes, len);
}

static void change_row(struct lmdb_env *e, struct model *m, struct rand *r)
{
    enum lmdb_db db = (enum lmdb_db)rand_below(r, LMDB_DBS);
    unsigned row = (unsigned)rand_below(r, ROWS), choice = (unsigned)rand_below(r, 1000);
    char text[KIT_KEY];
    struct slice key = kit_key(row, text), found, value;
    uint16_t *len = &m->len[db][row];

    if (choice == 0) {
        assert_int_equal(lmdb_write_clear(e, db), 0);
        memset(m->len[db], 0, sizeof m->len[db]);
    } else if (choice < 700 || *len == 0) {
        *len = (uint16_t)(1 + rand_below(r, choice % 20 == 0 ? VALUE_MAX : 100));
        assert_int_equal(lmdb_write_put(e, db, key, row_value(*len)), 0);
    } else if (choice < 850) {
        assert_int_equal(lmdb_write_del(e, db, key), 0);
        *len = 0;
    } else {
        assert_int_equal(lmdb_write_seek(e, db, key, &found, &value), 0);
        assert_int_equal(lmdb_write_del_here(e, db), 0);
        *len = 0;
    }
}

static void change_rows(struct lmdb_env *e, struct model *m, struct rand *r, int count, bool commit)
{
    struct model changed = *m;

    assert_int_equal(lmdb_write_begin(e), 0);
    for (int i = 0; i < count; i++)
        change_row(e, &changed, r);
    if (!commit) {
        lmdb_write_abort(e);
        return;
    }
    assert_int_equal(lmdb_write_commit(e), 0);
    *m = changed;
}

static void check_rows(struct lmdb_env *e, const struct model *m)
{
    for (enum lmdb_db db = 0; db < LMDB_DBS; db++)
        for (unsigned row = 0; row < ROWS; row++) {
            char text[KIT_KEY];
            struct slice value = {0};
            int err = lmdb_reader_get(e, db, kit_key(row, text), &value);

            assert_int_equal(err, m->len[db][row] == 0 ? -ERR_NOTFOUND : 0);
            assert_true(err != 0 || slice_equal(value, row_value(m->len[db][row])));
        }
    assert_int_equal(lmdb_reader_check_step(e, UINT32_MAX), 0);
    lmdb_reader_reset(e);
}

static void a_copy_has_the_rows_that_were_committed_while_it_grew(void **state)
{
    struct model m = {0};
    struct lmdb_env *e = NULL, *fresh = NULL;
    struct rand r;

    (void)state;
    rand_seed(&r, 1);
    assert_int_equal(lmdb_env_create(&e, dir), 0);
    change_rows(e, &m, &r, 3000, true);
    for (int round = 0; round < 10; round++) {
        struct lmdb_copy *copy = NULL;
        uint64_t bytes = 0, freed = 0;
        int err = lmdb_copy_begin(&copy, e, dir);

        assert_int_equal(err, 0);
        while ((err = lmdb_copy_step(copy, 1 + rand_below(&r, 8000), &bytes)) == -ERR_AGAIN)
            change_rows(e, &m, &r, 30, rand_below(&r, 4) != 0);
        assert_int_equal(err, 0);
        assert_int_equal(lmdb_copy_switch(copy, &fresh, &freed), 0);
        lmdb_copy_end(copy);
        check_rows(e, &m);
        check_rows(fresh, &m);
        assert_true(lmdb_env_commits(fresh) > lmdb_env_commits(e));
        lmdb_env_close(e);
        e = fresh;
    }
    change_rows(e, &m, &r, 30, true);
    lmdb_env_close(e);
    assert_int_equal(lmdb_env_open(&e, dir), 0);
    check_rows(e, &m);
    lmdb_env_close(e);
}

/* The store. */

static struct store_stats stats(void)
{
    struct store_stats out;

    store_stats(store, &out);
    return out;
}

static void turn(void)
{
    kit_ahead_us += 10000;
    kit_back_off(store);
}

static void wait_until_done(void)
{
    while (stats().compaction.pending > 0)
        turn();
}

/* Keys below KEPT keep their large values. All files are then mostly free pages. */
static void make_sparse_files(void)
{
    uint64_t lsn = 0;

    store = kit_open(dir);
    store_set_compaction(store, &on_request);
    for (unsigned n = 0; n < KEYS; n++)
        assert_int_equal(kit_put_full(store, n, n, LARGE, 0, &lsn), 0);
    kit_flush(store);
    for (unsigned n = KEPT; n < KEYS; n++)
        kit_put(store, n, n);
    kit_flush(store);
}

static void check_keys(void)
{
    for (unsigned n = 0; n < KEYS; n++)
        assert_int_equal(kit_get(store, n), n);
}

static unsigned count_copies(void)
{
    char path[FILE_PATH];
    unsigned count = 0;

    for (unsigned p = 0; p < VNODES; p++) {
        file_path(path, "%s/vnodes/%u/" FILE_COPY_FOLDER, dir, p);
        count += file_exists(path);
    }
    return count;
}

/* Returns the partition whose copy has begun. No further job starts before the next turn. */
static unsigned begin_one(void)
{
    char path[FILE_PATH];

    store_compact(store);
    for (unsigned p = 0;; p = (p + 1) % VNODES) {
        file_path(path, "%s/vnodes/%u/" FILE_COPY_FOLDER "/data.mdb", dir, p);
        if (file_exists(path))
            return p;
        if (p == 0)
            turn();
    }
}

static void files_shrink_under_writes_and_vnodes_keep_their_ids(void **state)
{
    uint64_t ids[VNODES];

    (void)state;
    make_sparse_files();
    for (unsigned p = 0; p < VNODES; p++)
        ids[p] = store_vnode_id(store, p);
    uint64_t before = stats().file_bytes;
    unsigned end = KEYS;

    for (store_compact(store); stats().compaction.pending > 0; turn())
        if (end < 4 * KEYS) {
            kit_put(store, end, end);
            store_flush(store, end++ % VNODES, false);
        }
    assert_int_equal(stats().compaction.done, VNODES);
    assert_true(stats().compaction.freed_bytes > 0 && stats().file_bytes < before);
    assert_int_equal(count_copies(), 0);
    store_close(store);
    store = kit_open(dir);
    for (unsigned p = 0; p < VNODES; p++)
        assert_true(store_vnode_id(store, p) == ids[p]);
    for (unsigned n = 0; n < end; n++)
        assert_int_equal(kit_get(store, n), n);
}

static void the_file_from_before_a_compaction_counts_as_rolled_back(void **state)
{
    char file[FILE_PATH], kept[FILE_PATH];

    (void)state;
    make_sparse_files();
    file_path(file, "%s/vnodes/0/data.mdb", dir);
    file_path(kept, "%s/kept", dir);
    assert_int_equal(link(file, kept), 0); /* so it keeps its inode and birth time */
    store_compact(store);
    wait_until_done();
    uint64_t first = store_vnode_id(store, 0), second = store_vnode_id(store, 1);

    store_close(store);
    assert_int_equal(rename(kept, file), 0);
    store = kit_open(dir);
    assert_true(store_vnode_id(store, 0) != first && store_vnode_id(store, 1) == second);
}

static void only_files_beyond_the_threshold_are_compacted_unasked(void **state)
{
    const struct compaction_conf left_alone[] = {{.threshold = 0, .min_free_bytes = 4096},
                                                 {.threshold = 99, .min_free_bytes = 4096},
                                                 {.threshold = 10}};

    (void)state;
    make_sparse_files();
    for (size_t i = 0; i < sizeof left_alone / sizeof left_alone[0]; i++) {
        store_set_compaction(store, &left_alone[i]);
        for (int second = 0; second < 10; second++) {
            kit_ahead_us += 1000000;
            turn();
        }
        assert_int_equal(stats().compaction.pending + stats().compaction.done, 0);
    }
    store_set_compaction(store,
                         &(struct compaction_conf){.threshold = 30, .min_free_bytes = 64 << 10});
    while (stats().compaction.done < VNODES)
        turn();
    check_keys();
}

static void a_compaction_waits_for_that_of_another_worker(void **state)
{
    char vnodes[FILE_PATH];

    (void)state;
    make_sparse_files();
    file_path(vnodes, "%s/vnodes", dir);
    int other = open(vnodes, O_RDONLY | O_DIRECTORY);

    assert_int_equal(flock(other, LOCK_EX), 0);
    store_compact(store);
    for (int i = 0; i < 200; i++)
        turn();
    assert_int_equal(stats().compaction.pending, VNODES);
    assert_int_equal(count_copies(), 0);
    close(other);
    wait_until_done();
    assert_int_equal(stats().compaction.done, VNODES);
}

static void a_disk_that_fills_ends_the_copy_and_loses_nothing(void **state)
{
    (void)state;
    make_sparse_files();
    uint64_t before = stats().file_bytes;

    begin_one();
    room_bytes = 4096;
    wait_until_done();
    assert_int_equal(stats().compaction.failed, VNODES);
    assert_int_equal(stats().file_bytes, before);
    assert_int_equal(count_copies(), 0);
    check_keys();
    room_bytes = 2 << 20;
    store_compact(store);
    wait_until_done();
    assert_int_equal(stats().compaction.done, VNODES);
    check_keys();
}

static void older_values_are_compressed_only_while_the_disk_has_room(void **state)
{
    struct store_vnode_state vnode;
    uint64_t lsn = 0;

    (void)state;
    store = kit_open(dir);
    for (unsigned n = 0; n < KEYS; n++)
        assert_int_equal(kit_put_full(store, n, n, LARGE, 0, &lsn), 0);
    kit_flush(store);
    /* A restart may replay the journal, whose flush would compress the values already. */
    store->conf.no_compression = store->flush_conf.no_compression = false;
    if (kit_layout == KIT_BTREES)
        store->flush_conf.btree_bytes = FLUSH_BTREE_BYTES;
    for (int has_room = 0; has_room <= 1; has_room++) {
        room_bytes = has_room ? UINT64_C(1) << 39 : 4096;
        store_compact(store);
        wait_until_done();
        assert_int_equal(store_vnode_state(store, 0, &vnode), 0);
        assert_int_equal(vnode.saved_bytes > 0, has_room);
        check_keys();
    }
    assert_in_range(stats().file_bytes, 0, KEYS * LARGE / 2);
}

static void a_vnode_that_is_dropped_meanwhile_does_not_return(void **state)
{
    uint64_t id = 0;

    (void)state;
    make_sparse_files();
    unsigned p = begin_one();

    assert_int_equal(store_vnode_drop(store, p), 0);
    assert_int_equal(store_vnode_open(store, p, true, &id), 0);
    wait_until_done();
    store_close(store);
    store = kit_open(dir);
    assert_true(store_vnode_id(store, p) == id);
    assert_int_equal(store_vnode_keys(store, p), 0);
    assert_int_equal(count_copies(), 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_copy_has_the_rows_that_were_committed_while_it_grew),
        TEST(files_shrink_under_writes_and_vnodes_keep_their_ids),
        TEST(the_file_from_before_a_compaction_counts_as_rolled_back),
        TEST(only_files_beyond_the_threshold_are_compacted_unasked),
        TEST(a_compaction_waits_for_that_of_another_worker),
        TEST(a_disk_that_fills_ends_the_copy_and_loses_nothing),
        TEST(older_values_are_compressed_only_while_the_disk_has_room),
        TEST(a_vnode_that_is_dropped_meanwhile_does_not_return),
    };
    int failed = 0;

    do
        failed += cmocka_run_group_tests(tests, NULL, NULL);
    while (kit_next_layout());
    return failed;
}
