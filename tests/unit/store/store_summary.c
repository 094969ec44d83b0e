/* Key scans and lookups that read no values and skip tombstones, in B-trees and in sorted runs. */
#include "base/rand.h"
#include "store/snapshot/snapshot.h"
#include "store/summary.h"
#include "store/vnode/vnode_file.h"
#include "store/vnode/vnode_txn.h"
#include "tests/unit/kit/store_kit.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { P = 1, KEYS = 4000, FEW = 40, SMALL = 16, LARGE = 3000, MARK = 987654321 };

static char dir[256];
static struct store_conf conf;
static struct store *store;
static bool in_runs;
static unsigned names[KEYS]; /* the kit's numbers of the keys in partition P */
static size_t sizes[KEYS];   /* 0: deleted, or never written */
static struct object object;
static uint64_t lsn;

/* No test here cuts the power. */
int fdatasync(int fd)
{
    (void)fd;
    return 0;
}

static int set_up(void **state)
{
    char text[KIT_KEY];

    (void)state;
    for (unsigned n = 0, count = 0; count < KEYS; n++)
        if (kit_partition(kit_key(n, text)) == P)
            names[count++] = n;
    memset(sizes, 0, sizeof sizes);
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    conf.btree_bytes = in_runs ? 1 : 1 << 30;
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
    store_set_protocol(store, PROTOCOL_OLDEST);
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

static void settle(void)
{
    kit_flush(store);
    while (vnode()->busy || vnode()->wants_backfill || vnode()->wants_split)
        kit_back_off(store);
}

static void write_keys(unsigned from, unsigned end, size_t size)
{
    for (unsigned i = from; i < end; i++) {
        int err;

        while ((err = size > 0 ? kit_try_put(store, names[i], MARK, size, 0, &lsn)
                               : kit_delete(store, names[i], &lsn)) == -ERR_BUSY)
            kit_back_off(store);
        assert_int_equal(err, 0);
        sizes[i] = size;
    }
}

struct counts {
    unsigned live, tombstones, summaries;
};

static void count_object(void *arg, const struct position *pos, struct slice encoded)
{
    struct counts *c = arg;

    (void)pos;
    assert_int_equal(object_summary_open_either(&object, encoded), 0);
    ++*(object_winner(&object, 0, &(struct sibling){0}, NULL) ? &c->live : &c->tombstones);
    c->summaries += object_is_summary(encoded);
}

/* It also checks the count of live keys. */
static struct counts scan_keys(void)
{
    struct position cursor = {{0}};
    struct counts counts = {0};
    unsigned live = 0;
    int rc = 0;

    while (rc == 0)
        rc = store_scan_keys(store, P, &cursor, 7, count_object, &counts);
    assert_int_equal(rc, 1);
    for (unsigned i = 0; i < KEYS; i++)
        live += sizes[i] > 0;
    assert_int_equal(counts.live, live);
    return counts;
}

/* Open it into `object`, and return its digest. */
static uint64_t look_up(unsigned i, bool whole)
{
    char text[KIT_KEY];
    struct slice key = kit_key(names[i], text), found;
    struct position pos = position_of(key);

    assert_int_equal((whole ? store_get : store_get_summary)(store, P, &pos, key, &found), 0);
    assert_int_equal(object_summary_open_either(&object, found), 0);
    return object_digest(&object);
}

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

/* Flip a bit in every copy of these bytes in the closed file. */
static void damage(struct slice bytes)
{
    char path[FILE_PATH];
    struct stat st;

    file_path(path, "%s/vnodes/%d/data.mdb", dir, P);
    int fd = open(path, O_RDWR);

    ASSERT(fd >= 0 && fstat(fd, &st) == 0);
    uint8_t *map = mmap(NULL, (size_t)st.st_size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);

    ASSERT(map != MAP_FAILED);
    for (uint8_t *p = map;
         (p = memmem(p, (size_t)(map + st.st_size - p), bytes.data, bytes.len)) != NULL;)
        p[bytes.len - 2] ^= 1;
    munmap(map, (size_t)st.st_size);
    close(fd);
}

static void fill(size_t size)
{
    open_store();
    write_keys(0, FEW, size);
    settle();
    write_keys(FEW, KEYS, 0);
    settle();
}

/* Close the store, and leave the file as release 0.3.0 did: without summaries, and without counts of live rows. */
static void close_in_old_format(void)
{
    const struct runs_options options = {
        .txn_bytes = 1 << 20, .batch_bytes = 1 << 20, .encoding = RUNS_PACKED};
    struct vnode_txn txn = {0};

    close_without_journal();
    open_store();
    struct vnode *v = vnode();

    assert_int_equal(vnode_txn_begin(&txn, v->env, &options), 0);
    assert_int_equal(vnode_txn_clear(&txn, LMDB_LEAVES), 0);
    for (uint32_t i = 0; i < 1u << v->work.meta.leaf_bits; i++) {
        struct merkle_leaf leaf = {.hash = v->work.leaves[i].hash};
        uint64_t room[MERKLE_LEAF_WORDS];
        uint32_t key = htobe32(i);

        assert_int_equal(vnode_txn_put(&txn, LMDB_LEAVES, slice_of(&key, sizeof key),
                                       merkle_leaf_encode(i, leaf, room), true),
                         0);
    }
    assert_int_equal(vnode_txn_apply(&txn), 0);
    assert_int_equal(vnode_txn_commit(&txn, false), 0);
    v->work.meta.format &= ~(uint32_t)VNODE_FORMAT_SUMMARIES;
    assert_int_equal(vnode_commit_meta(v), 0);
    close_without_journal();
}

static void keys_are_read_without_their_values_and_without_most_tombstones(void **state)
{
    (void)state;
    fill(LARGE);
    close_without_journal();
    damage(slice_str("987654321"));
    open_store();
    assert_int_equal(scan_keys().summaries, FEW);
    assert_in_range(scan_keys().tombstones, 0, 3 * FEW);
    for (unsigned i = 0; i < FEW; i++)
        look_up(i, false);
    assert_false(vnode()->renewing);
    assert_int_equal(kit_get(store, names[0]), -ERR_CORRUPT);
}

static void short_compressed_rows_are_summarized_without_decompression(void **state)
{
    (void)state;
    conf.no_compression = false;
    fill(SMALL);
    for (unsigned i = 0; i < FEW; i++)
        write_keys(i, i + 1, 400 + 37 * i);
    settle();
    assert_int_equal(scan_keys().summaries, in_runs ? FEW : 0);
    for (unsigned i = 0; i < FEW; i++) {
        uint64_t digest = look_up(i, false);

        assert_int_equal(object_is_summary(object.encoded), in_runs);
        assert_int_equal(look_up(i, true), digest);
        assert_int_equal(kit_get(store, names[i]), MARK);
    }
    assert_int_equal(scrub(), SNAPSHOT_END);
}

static void an_old_file_is_backfilled(void **state)
{
    (void)state;
    fill(60000);
    close_in_old_format();
    assert_int_equal(scrub(), SNAPSHOT_END);
    open_store();
    assert_int_equal(vnode()->work.meta.format, in_runs ? VNODE_FORMAT_RUNS : VNODE_FORMAT);
    assert_null(vnode()->live_spans);
    write_keys(0, 1, 0);
    write_keys(FEW, FEW + 1, LARGE);
    settle();
    assert_int_equal(scan_keys().tombstones, KEYS - FEW);
    settle();
    close_without_journal();
    assert_int_equal(scrub(), SNAPSHOT_END);
    open_store();
    assert_int_equal(scan_keys().summaries, FEW);
    assert_in_range(scan_keys().tombstones, 0, 3 * FEW);
}

/* Each turn collects one job and starts the next, so flushes and steps alternate. */
static void a_split_takes_steps_between_writes_and_reads_no_large_value(void **state)
{
    enum { ROWS = 90, SHIFT = 10 }; /* the threshold is 48 rows, and a step has 16 */
    unsigned flushes = 0;

    (void)state;
    open_store();
    write_keys(0, FEW, LARGE);
    settle();
    close_without_journal();
    damage(slice_str("987654321"));
    conf.split_shift = SHIFT;
    open_store();
    uint64_t id = vnode()->id;

    do {
        write_keys(FEW, ROWS, (const size_t[]){SMALL, LARGE, 0}[flushes++ % 3]);
        store_flush(store, P, false);
        while (vnode()->live.count + vnode()->frozen.count > 0)
            kit_turn(store);
    } while (vnode()->wants_split);
    assert_true(flushes > ROWS / 16);
    write_keys(FEW, ROWS, 0);
    settle();
    assert_int_equal(vnode()->work.meta.leaf_bits, 12);
    assert_int_equal(vnode()->id, id);
    assert_non_null(vnode()->live_spans);
    assert_int_equal(scan_keys().summaries, FEW);
}

static void a_comparison_reads_no_large_value(void **state)
{
    static struct exchange_entry entries[KEYS];
    const struct position first = {{0}}, last = position_from_high(UINT64_MAX, 0xff);
    struct snapshot *s;

    (void)state;
    fill(LARGE);
    uint64_t root = vnode()->root;

    close_without_journal();
    damage(slice_str("987654321"));
    assert_int_equal(snapshot_open(&s, dir, P, KIT_Q), 0);
    assert_int_equal(snapshot_rows(s, NULL, &first, &last, KEYS, 0, entries), KEYS);
    for (unsigned i = 0; i < KEYS; i++)
        root -= entries[i].sum;
    assert_int_equal(root, 0);
    snapshot_close(s);
}

/* Comparisons run between them, here on rows without summaries. */
static void the_final_check_of_a_large_file_takes_steps(void **state)
{
    const struct position first = {{0}}, last = position_from_high(UINT64_MAX, 0xff);
    struct exchange_entry entries[FEW];
    struct snapshot *s;
    struct position bad;
    uint64_t rows, bytes;
    int rc, steps = 0;

    (void)state;
    open_store();
    write_keys(0, KEYS, 2 * (size_t)LARGE);
    settle();
    close_in_old_format();
    assert_int_equal(snapshot_open(&s, dir, P, KIT_Q), 0);
    for (; (rc = snapshot_verify(s, 1 << MERKLE_LEAF_BITS_FIRST, &rows, &bytes, &bad)) ==
           SNAPSHOT_SOUND;
         steps++)
        assert_int_equal(snapshot_rows(s, NULL, &first, &last, FEW, 0, entries), FEW);
    assert_int_equal(rc, SNAPSHOT_END);
    assert_true(steps >= 3);
    assert_false(snapshot_is_in_final_check(s));
    snapshot_close(s);
}

static void summaries_survive_a_split_of_the_leaves(void **state)
{
    char text[KIT_KEY];

    (void)state;
    fill(LARGE);
    for (unsigned n = names[KEYS - 1] + 1; vnode()->work.meta.leaf_bits == MERKLE_LEAF_BITS_FIRST;
         n++) {
        while (kit_partition(kit_key(n, text)) == P && kit_delete(store, n, &lsn) == -ERR_BUSY)
            kit_back_off(store);
        if (n % 100000 == 0)
            settle();
    }
    close_without_journal();
    assert_int_equal(scrub(), SNAPSHOT_END);
    open_store();
    assert_int_equal(scan_keys().summaries, FEW);
    assert_in_range(scan_keys().tombstones, 0, 3 * FEW);
}

static void scans_and_lookups_follow_random_changes(void **state)
{
    struct rand r;

    (void)state;
    rand_seed(&r, 1);
    fill(LARGE);
    for (unsigned round = 0; round < 20; round++) {
        /* In the middle, the counters of some spans overflow. */
        if (round == 7 || round == 14)
            write_keys(0, KEYS * 2 / 5, round == 7 ? SMALL : 0);
        for (unsigned k = 0; k < FEW; k++) {
            const size_t choices[] = {0, SMALL, LARGE, 1880 + rand_below(&r, 150)};
            unsigned i = (unsigned)rand_below(&r, 100);

            write_keys(i, i + 1, choices[rand_below(&r, 4)]);
        }
        store_flush(store, P, false);
        store_kick(store);
        scan_keys();
        settle();
        assert_non_null(vnode()->live_spans);
        scan_keys();
        for (unsigned i = 0; i < 100; i++)
            assert_int_equal(look_up(i, false), look_up(i, true));
    }
    assert_in_range(scan_keys().tombstones, 0, 300);
    close_without_journal();
    assert_int_equal(scrub(), SNAPSHOT_END);
}

static void a_damaged_summary_is_not_used_and_costs_no_row(void **state)
{
    uint8_t copy[OBJECT_SUMMARY_MAX];

    (void)state;
    fill(LARGE);
    uint64_t digest = look_up(0, false), id = vnode()->id;

    assert_true(object_is_summary(object.encoded));
    memcpy(copy, object.encoded.data, object.encoded.len);
    close_without_journal();
    damage(slice_of(copy, object.encoded.len));
    assert_int_not_equal(scrub(), SNAPSHOT_END);
    open_store();
    int rc =
        store_scan_keys(store, P, &(struct position){{0}}, KEYS, count_object, &(struct counts){0});

    /* Any damage to a run replaces the file. */
    assert_int_equal(rc, in_runs ? -ERR_CORRUPT : 1);
    settle();
    scan_keys();
    settle();
    assert_int_equal(scan_keys().summaries, FEW);
    assert_int_equal(look_up(0, false), digest);
    assert_int_equal(vnode()->id != id, in_runs);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(
            keys_are_read_without_their_values_and_without_most_tombstones, set_up, tear_down),
        cmocka_unit_test_setup_teardown(an_old_file_is_backfilled, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_split_takes_steps_between_writes_and_reads_no_large_value,
                                        set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_comparison_reads_no_large_value, set_up, tear_down),
        cmocka_unit_test_setup_teardown(the_final_check_of_a_large_file_takes_steps, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(short_compressed_rows_are_summarized_without_decompression,
                                        set_up, tear_down),
        cmocka_unit_test_setup_teardown(summaries_survive_a_split_of_the_leaves, set_up, tear_down),
        cmocka_unit_test_setup_teardown(scans_and_lookups_follow_random_changes, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_damaged_summary_is_not_used_and_costs_no_row, set_up,
                                        tear_down),
    };
    int failed = cmocka_run_group_tests(tests, NULL, NULL);

    in_runs = true;
    return failed + cmocka_run_group_tests(tests, NULL, NULL);
}
