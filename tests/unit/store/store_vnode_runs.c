/* Vnodes in sorted runs: when they convert, that all tables stay in agreement, what a write costs, and damage. */
#include "base/rand.h"
#include "core/proto/repair.h"
#include "store/engine.h"
#include "store/offline/offline_vnodes.h"
#include "store/snapshot/snapshot.h"
#include "store/unused.h"
#include "store/vnode/vnode_file.h"
#include "tests/unit/kit/store_kit.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/mman.h>

#include <cmocka.h>

enum { P = 1, KEYS = 4000, MANY = 64000, SIZE = 100, HOUR_MS = 3600000 };

static const uint8_t target[16] = {7};
static char dir[256];
static struct store_conf conf;
static struct store *store;
static unsigned names[MANY]; /* the kit's numbers of the keys in partition P */
static uint64_t start_ms, lsn;

/* No test here cuts the power. */
int fdatasync(int fd)
{
    (void)fd;
    return 0;
}

static int choose_keys(void **state)
{
    char text[KIT_KEY];

    (void)state;
    for (unsigned n = 0, count = 0; count < MANY; n++)
        if (kit_partition(kit_key(n, text)) == P)
            names[count++] = n;
    start_ms = clock_wall_ms();
    return 0;
}

static int set_up(void **state)
{
    (void)state;
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    conf.btree_bytes = 1;
    kit_ahead_us = 0; /* or the first busy journal would cause a flush */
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

static void open_store(void)
{
    store = kit_open_conf(&conf);
    store_set_protocol(store, PROTOCOL_NEWEST);
}

/* A replay would hide what the file holds. */
static void close_without_journal(void)
{
    store_close(store);
    store = NULL;
    assert_int_equal(store_recover_all(&conf, &(uint64_t){0}), 0);
}

static struct vnode *vnode(void)
{
    return engine_vnode(store, P);
}

/* Finish all work that is due at this time. */
static void settle(uint64_t now_ms)
{
    kit_flush(store);
    do {
        usleep(100);
        store_turn(store, clock_mono_us() + kit_ahead_us, now_ms);
    } while (vnode()->busy);
}

static struct runs_table runs_of(enum lmdb_db db)
{
    struct runs_view *runs;

    engine_note_reader(store, vnode());
    assert_int_equal(runs_reader(vnode()->env, &runs), 0);
    return *runs_table(runs, db);
}

static struct position position(unsigned i)
{
    char text[KIT_KEY];

    return position_of(kit_key(names[i], text));
}

static void put_keys(unsigned from, unsigned end, unsigned base)
{
    for (unsigned i = from; i < end; i++)
        assert_int_equal(kit_put_full(store, names[i], base + i, SIZE, 0, &lsn), 0);
    settle(start_ms);
}

#define PATIENTLY(call)                                                                            \
    for (int err_; (err_ = (call)) != 0; kit_back_off(store))                                      \
    assert_int_equal(err_, -ERR_BUSY)

static void remove_key(unsigned i)
{
    struct position pos = position(i);
    char text[KIT_KEY];

    PATIENTLY(store_remove(store, P, &pos, kit_key(names[i], text), &lsn));
}

static void set_hint(unsigned i, bool exists)
{
    struct position pos = position(i);

    PATIENTLY(exists ? store_hint_add(store, P, target, &pos, 1, &lsn)
                     : store_hint_remove(store, P, target, &pos));
}

static void count_object(void *count, const struct position *pos, struct slice object)
{
    (void)pos;
    (void)object;
    ++*(unsigned *)count;
}

static void count_hint(void *count, const struct position *pos, uint64_t time_ms)
{
    (void)pos;
    *(unsigned *)count += time_ms == 1;
}

static unsigned scan(bool hints)
{
    struct position cursor = {{0}};
    unsigned count = 0;
    int rc = 0;

    while (rc == 0)
        rc = hints ? store_hint_scan(store, P, target, &cursor, 100, count_hint, &count)
                   : store_scan(store, P, &cursor, 100, count_object, &count);
    assert_int_equal(rc, 1);
    return count;
}

/* The first finding of antientropyd in a closed store. */
static int scrub(void)
{
    struct snapshot *s;
    struct position bad;
    uint64_t rows, bytes;
    int rc = SNAPSHOT_SOUND;

    assert_int_equal(snapshot_open(&s, dir, P, KIT_Q), 0);
    for (uint32_t leaf = 0; rc == SNAPSHOT_SOUND; leaf++)
        rc = snapshot_verify(s, leaf, &rows, &bytes, &bad);
    snapshot_close(s);
    return rc;
}

static bool count_offline(void *count, const struct object *o)
{
    (void)o;
    return ++*(unsigned *)count > 0;
}

static unsigned scan_offline(int status)
{
    struct offline_vnodes *v;
    unsigned count = 0;

    assert_int_equal(offline_vnodes_open(dir, &v), 0);
    assert_int_equal(offline_vnodes_scan(v, P, count_offline, &count), status);
    offline_vnodes_close(v);
    return count;
}

/* Formats. */

static void a_file_converts_once_it_is_large(void **state)
{
    (void)state;
    conf.btree_bytes = 64 << 10;
    open_store();
    put_keys(0, 100, 0);
    assert_false(lmdb_write_has(vnode()->env, LMDB_RANGES));
    close_without_journal();
    conf.btree_bytes = UINT64_MAX;
    open_store();
    put_keys(100, KEYS, 0);
    assert_int_equal(vnode()->work.meta.format, 1 + 4);
    close_without_journal();

    conf.btree_bytes = 64 << 10;
    open_store();
    put_keys(0, 10, 0);
    assert_int_equal(vnode()->work.meta.format, 2 + 4);
    assert_in_range(runs_of(LMDB_DATA).rows, 10, KEYS / 4);
    put_keys(0, KEYS / 4, 0);
    assert_true(runs_of(LMDB_DATA).complete);
    close_without_journal();
    assert_int_equal(scan_offline(-ERR_NOTWHOLE), KEYS);
    assert_false(unused_data_dir(dir));
}

static void a_marked_file_without_runs_is_damaged(void **state)
{
    (void)state;
    open_store();
    vnode()->work.meta.format = VNODE_FORMAT_RUNS;
    assert_int_equal(vnode_commit_meta(vnode()), 0);
    store_close(store);
    open_store();
    assert_int_equal(store->stats.quarantined_vnodes, 1);
}

/* A model of all tables. */

enum { ABSENT = -ERR_NOTFOUND, DELETED = -ERR_INTERNAL }; /* as kit_get() gives them */

static struct row {
    int64_t value;
    uint64_t expiry_ms;
    bool hinted;
} model[KEYS];

static void change_row(struct rand *r, uint64_t now_ms)
{
    unsigned i = (unsigned)rand_below(r, KEYS), choice = (unsigned)rand_below(r, 100);
    struct row *row = &model[i];

    row->hinted = rand_below(r, 2);
    set_hint(i, row->hinted);
    row->expiry_ms = choice < 60 ? 0 : now_ms + 1 + rand_below(r, 4 * HOUR_MS);
    row->value = choice < 10 ? ABSENT : choice < 30 ? DELETED : (int64_t)rand_below(r, 1000000);
    if (row->value == ABSENT)
        remove_key(i);
    else
        PATIENTLY(row->value == DELETED
                      ? kit_delete(store, names[i], &lsn)
                      : kit_try_put(store, names[i], (unsigned)row->value,
                                    choice % 30 == 0 ? 5000 : SIZE, row->expiry_ms, &lsn));
}

static void purge(uint64_t now_ms)
{
    assert_int_equal(store_set_standing(store, P, vnode()->id, STANDING_WHOLE), 0);
    settle(now_ms);
    assert_int_equal(store_set_horizon(store, P, vnode()->id, now_ms + 1, vnode()->late_ms), 0);
    settle(now_ms);
}

static void check_model(uint64_t now_ms, bool purged)
{
    unsigned keys = 0, tombs = 0, timed = 0, hints = 0;

    for (unsigned i = 0; i < KEYS; i++) {
        struct row *row = &model[i];

        if (row->expiry_ms != 0 && row->expiry_ms <= now_ms)
            *row = (struct row){DELETED, 0, row->hinted};
        if (purged && row->value == DELETED)
            row->value = ABSENT;
        assert_int_equal(kit_get(store, names[i]), row->value);
        keys += row->value >= 0;
        tombs += row->value == DELETED;
        timed += row->expiry_ms != 0;
        hints += row->hinted;
    }
    assert_int_equal(vnode()->keys, keys);
    assert_int_equal(vnode()->tombs, tombs);
    assert_int_equal(vnode()->timed, timed);
    assert_int_equal(scan(false), keys + tombs);
    assert_int_equal(scan(true), hints);
    assert_int_equal(store->stats.corrupt_records, 0);
}

static void all_tables_follow_a_model_before_during_and_after_the_conversion(void **state)
{
    enum { ROUNDS = 18, ALL_TABLES = (1 << RUNS_MIXED_TABLES) - 1 };
    unsigned converting = 0, complete = 0;
    struct rand r;

    (void)state;
    rand_seed(&r, 1);
    for (unsigned i = 0; i < KEYS; i++)
        model[i].value = ABSENT;
    for (unsigned round = 1; round <= ROUNDS; round++) {
        uint64_t now_ms = start_ms + (uint64_t)(round + 1) * HOUR_MS;

        /* The count of flushes varies. At one row each, they cannot finish a table in the first round. */
        conf.convert_bytes = round <= 3 ? 1 : round < 10 ? 1u << (round + 4) : 0;
        conf.btree_bytes = round < 3 ? UINT64_MAX : 1;
        open_store();
        for (unsigned i = 0; i < KEYS / 3; i++)
            change_row(&r, now_ms - HOUR_MS);
        if (round % 4 == 0)
            store_verify(store, P, &(struct position){0},
                         round % 8 == 0 ? REPAIR_BAD_LEAF : REPAIR_BAD_INDEX);
        settle(now_ms);
        if (round % 5 == 0) {
            close_without_journal(); /* a later replay would bring tombstones back */
            open_store();
            purge(now_ms);
        }
        check_model(now_ms, round % 5 == 0);
        for (enum lmdb_db db = 0; (int)db < RUNS_MIXED_TABLES; db++) {
            converting |= (unsigned)(runs_of(db).boundary.len > 0) << db;
            complete |= (unsigned)runs_of(db).complete << db;
        }
        close_without_journal();
        assert_int_equal(scrub(), SNAPSHOT_END);
    }
    assert_int_equal(converting, ALL_TABLES);
    assert_int_equal(complete, ALL_TABLES);
}

/* Costs. */

static uint64_t bytes_written(void)
{
    char text[512] = "";
    size_t len;

    assert_int_equal(file_load("/proc/self/io", text, sizeof text - 1, &len), 0);
    return strtoull(strstr(text, "wchar:") + strlen("wchar:"), NULL, 10);
}

/* In B-trees of this size, the row, its hint and its index rows would cost about a page each. */
static void a_write_that_changes_every_table_costs_less_than_a_page(void **state)
{
    enum { FLUSHED = 500, WRITES = 40 * FLUSHED };
    uint64_t before = 0;
    struct rand r;

    (void)state;
    conf.btree_bytes = 0;
    open_store();
    rand_seed(&r, 1);
    for (unsigned n = 0; n < MANY + WRITES; n++) {
        unsigned i = n < MANY ? n : (unsigned)rand_below(&r, MANY);

        if (n >= MANY && n % FLUSHED == 0)
            settle(start_ms);
        if (n == MANY)
            before = bytes_written();
        PATIENTLY(n % 5 == 0 ? kit_delete(store, names[i], &lsn)
                             : kit_try_put(store, names[i], n, SIZE,
                                           start_ms + HOUR_MS + rand_below(&r, HOUR_MS), &lsn));
        set_hint(i, true);
    }
    settle(start_ms);
    assert_in_range((bytes_written() - before) / WRITES, SIZE, FILE_PAGE);
    assert_int_equal(vnode()->work.meta.leaf_bits, 12);
    before = bytes_written();
    settle(start_ms + 2 * HOUR_MS);
    purge(start_ms + 2 * HOUR_MS);
    assert_in_range((bytes_written() - before) / MANY, 1, FILE_PAGE / 2);
    assert_int_equal(vnode()->keys + vnode()->tombs, 0);
    assert_in_range(runs_of(LMDB_DATA).bytes, 0, MANY * SIZE / 100);
    close_without_journal();
    assert_int_equal(scrub(), SNAPSHOT_END);
}

static void a_scan_pauses_among_deleted_rows_and_a_batch_of_hints_is_full(void **state)
{
    struct position cursor = {{0}};
    unsigned count = 0, left = KEYS, hints_left = KEYS;

    (void)state;
    open_store();
    for (unsigned i = 0; i < KEYS; i++) {
        PATIENTLY(kit_delete(store, names[i], &lsn));
        set_hint(i, true);
    }
    settle(start_ms);
    for (unsigned i = 0; i < KEYS; i++) {
        unsigned part = position(i).b[0] - (P << (8 - KIT_Q)); /* of 32 */

        if (part < 3) {
            remove_key(i);
            left--;
        }
        if (part < 2) { /* more could cause a merge */
            set_hint(i, false);
            hints_left--;
        }
    }
    settle(start_ms);
    assert_true(runs_of(LMDB_DATA).garbage > 0); /* no merge has dropped the deleted rows */
    assert_true(runs_of(LMDB_HINTS).garbage > 0);
    assert_int_equal(
        store_hint_scan(store, P, target, &(struct position){0}, 10, count_hint, &count), 0);
    assert_int_equal(count, 10);
    assert_int_equal(store_scan(store, P, &cursor, 10, count_object, &count), 0);
    assert_int_equal(count, 10);
    assert_int_equal(scan(false), left);
    assert_int_equal(scan(true), hints_left);
}

/* Damage. */

enum { MARKED = 7000000, VICTIM = 77 };

static void damage_victim(void)
{
    char path[FILE_PATH], value[16];
    size_t len = (size_t)snprintf(value, sizeof value, "%u", MARKED + VICTIM);

    file_path(path, "%s/vnodes/%d/data.mdb", dir, P);
    size_t size = file_size(path);
    int fd = open(path, O_RDWR);
    uint8_t *file = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);

    assert_true(file != MAP_FAILED);
    for (uint8_t *found; (found = memmem(file, size, value, len)) != NULL;)
        *found ^= 3;
    munmap(file, size);
    close(fd);
}

static void damage_in_a_run_uncovers_no_older_value_and_the_rest_is_salvaged(void **state)
{
    unsigned kept = 0;

    (void)state;
    open_store();
    put_keys(0, KEYS, 0);
    put_keys(0, KEYS / 10, MARKED);
    close_without_journal();
    damage_victim();
    assert_int_equal(scrub(), -ERR_CORRUPT);
    assert_in_range(scan_offline(-ERR_CORRUPT), KEYS * 9 / 10, KEYS - 1);
    open_store();
    assert_int_equal(kit_get(store, names[VICTIM]), -ERR_CORRUPT);
    settle(start_ms);
    assert_int_equal(store->stats.quarantined_vnodes, 1);
    for (unsigned i = 0; i < KEYS; i++) {
        int64_t got = kit_get(store, names[i]);

        assert_true(got == ABSENT || got == (i < KEYS / 10 ? MARKED + i : i));
        kept += got != ABSENT;
    }
    assert_in_range(kept, KEYS * 9 / 10, KEYS - 1);
}

static void the_conversion_drops_a_damaged_row_and_no_other(void **state)
{
    (void)state;
    conf.btree_bytes = UINT64_MAX;
    open_store();
    put_keys(0, KEYS, MARKED);
    close_without_journal();
    damage_victim();
    conf.btree_bytes = 1;
    open_store();
    put_keys(KEYS / 2, KEYS, MARKED);
    assert_true(runs_of(LMDB_DATA).complete);
    assert_int_equal(store->stats.new_vnode_ids, 1);
    assert_int_equal(store->stats.quarantined_vnodes, 0);
    for (unsigned i = 0; i < KEYS; i++)
        assert_int_equal(kit_get(store, names[i]), i == VICTIM ? ABSENT : (int64_t)(MARKED + i));
    close_without_journal();
    assert_int_equal(scrub(), SNAPSHOT_END);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_file_converts_once_it_is_large),
        TEST(a_marked_file_without_runs_is_damaged),
        TEST(all_tables_follow_a_model_before_during_and_after_the_conversion),
        TEST(a_write_that_changes_every_table_costs_less_than_a_page),
        TEST(a_scan_pauses_among_deleted_rows_and_a_batch_of_hints_is_full),
        TEST(damage_in_a_run_uncovers_no_older_value_and_the_rest_is_salvaged),
        TEST(the_conversion_drops_a_damaged_row_and_no_other),
    };

    return cmocka_run_group_tests(tests, choose_keys, NULL);
}
