/* A partition that reaches storage.map_size refuses its own writes and harms no other partition. */
#include "store/snapshot/snapshot.h"
#include "tests/unit/kit/store_kit.h"

#include <setjmp.h>
#include <stdarg.h>
#include <sys/wait.h>

#include <cmocka.h>

enum { BIG = 1, MAP_BYTES = 16 << 20, VALUE = 100000, MOST_KEYS = 100000 };

static char dir[256];
static struct store_conf conf;

static int setup(void **state)
{
    (void)state;
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    conf.map_bytes = MAP_BYTES;
    conf.write_buffer_bytes = 4 << 20;
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    kit_remove(dir);
    return 0;
}

/* The first key from n on that is, or is not, in partition BIG. */
static unsigned next_key(unsigned n, bool big)
{
    char text[KIT_KEY];

    while ((kit_partition(kit_key(n, text)) == BIG) != big)
        n++;
    return n;
}

static int put(struct store *s, unsigned n, size_t size)
{
    uint64_t lsn;
    int err = kit_put_full(s, n, n, size, 0, &lsn);

    store_kick(s);
    kit_turn(s);
    return err;
}

/* Write to partition BIG from key `from` on until it refuses. Returns the key that it refused. */
static unsigned fill(struct store *s, unsigned from, size_t size)
{
    unsigned n = next_key(from, true);
    int err;

    while ((err = put(s, n, size)) == 0 && n < MOST_KEYS)
        n = next_key(n + 1, true);
    assert_int_equal(err, -ERR_DISKFULL);
    return n;
}

static void assert_keys(struct store *s, unsigned from, unsigned end)
{
    for (unsigned n = next_key(from, true); n < end; n = next_key(n + 1, true))
        assert_int_equal(kit_get(s, n), n);
}

/* Write ten times the size of the buffers to other partitions. */
static void assert_others_work(struct store *s)
{
    struct store_stats stats;

    assert_true(store_vnode_has_room(s, BIG + 1));
    for (unsigned i = 0; i < 400; i++)
        assert_int_equal(put(s, next_key(i % 100, false), VALUE), 0);
    kit_flush(s);
    store_stats(s, &stats);
    assert_true(stats.journal_bytes < 2 * conf.write_buffer_bytes);
}

static void other_partitions_take_writes_and_the_journal_stays_small(void **state)
{
    struct store *s = kit_open_conf(&conf);
    unsigned end = fill(s, 0, VALUE);

    (void)state;
    assert_false(store_vnode_has_room(s, BIG));
    assert_others_work(s);
    store_close(s);
    s = kit_open_conf(&conf);
    assert_int_equal(put(s, end, VALUE), -ERR_DISKFULL);
    assert_others_work(s);
    assert_keys(s, 0, end);
    store_close(s);
}

static void the_file_stays_near_map_size_however_large_the_buffers_are(void **state)
{
    struct store_stats stats;

    (void)state;
    conf.write_buffer_bytes = 256 << 20;
    struct store *s = kit_open_conf(&conf);

    fill(s, 0, 2100); /* each takes a whole page */
    kit_flush(s);
    store_stats(s, &stats);
    assert_in_range(stats.file_bytes, MAP_BYTES / 4 * 3, MAP_BYTES / 8 * 9);
    store_close(s);
}

static void overwrites_in_a_partition_with_room_are_not_refused(void **state)
{
    (void)state;
    conf.write_buffer_bytes = 256 << 20;
    struct store *s = kit_open_conf(&conf);

    for (int round = 0; round < 3; round++)
        for (unsigned i = 0, n = next_key(0, true); i < 120; i++, n = next_key(n + 1, true))
            assert_int_equal(put(s, n, VALUE), 0);
    store_close(s);
}

static void deletes_or_a_larger_map_size_make_room(void **state)
{
    struct store *s = kit_open_conf(&conf);
    unsigned end = fill(s, 0, VALUE), kept = end / 2;
    uint64_t lsn;
    int err = -1;

    (void)state;
    for (unsigned n = next_key(0, true); n < kept; n = next_key(n + 1, true)) {
        while ((err = kit_delete(s, n, &lsn)) == -ERR_BUSY)
            kit_back_off(s);
        assert_int_equal(err, 0);
    }
    /* A refused write starts the flush of the deletes, long before flush_age. */
    for (int i = 0; i < 30000 && (err = put(s, end, VALUE)) != 0; i++)
        usleep(1000);
    assert_int_equal(err, 0);
    assert_true(store_vnode_has_room(s, BIG));
    end = fill(s, end, VALUE);
    store_close(s);
    conf.map_bytes *= 2;
    s = kit_open_conf(&conf);
    assert_int_equal(put(s, end, VALUE), 0);
    assert_keys(s, kept, end + 1);
    store_close(s);
}

/* Earlier builds accepted such writes, and an operator may lower map_size. */
static void a_journal_with_more_than_map_size_for_one_partition_is_flushed(void **state)
{
    unsigned end = next_key(0, true);

    (void)state;
    conf.map_bytes = conf.write_buffer_bytes = 256 << 20;
    struct store *s = kit_open_conf(&conf);

    for (int i = 0; i < 2 * MAP_BYTES / VALUE; i++, end = next_key(end + 1, true))
        assert_int_equal(put(s, end, VALUE), 0);
    store_close(s);
    conf.map_bytes = MAP_BYTES;
    conf.write_buffer_bytes = 4 << 20;
    s = kit_open_conf(&conf);
    assert_int_equal(put(s, end, 16), -ERR_DISKFULL);
    assert_others_work(s);
    assert_keys(s, 0, end);
    store_close(s);
}

static void grow_in_another_process(void)
{
    int status;
    pid_t child = fork();

    assert_true(child >= 0);
    if (child == 0) {
        struct store *s = kit_open_conf(&conf);

        fill(s, 0, VALUE);
        kit_flush(s);
        _exit(0);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
}

static void a_reader_follows_a_file_that_outgrows_its_map(void **state)
{
    struct position cursor = {{0}}, last;
    struct snapshot *reader;
    struct buf objects = {0};

    (void)state;
    store_close(kit_open_conf(&conf));
    assert_int_equal(snapshot_open(&reader, dir, BIG, KIT_Q), 0);
    grow_in_another_process();
    memset(last.b, 0xff, sizeof last.b);
    assert_int_equal(snapshot_objects(reader, NULL, &cursor, &last, 2 * MAP_BYTES, &objects), 1);
    assert_true(buf_len(&objects) > MAP_BYTES / 4 * 3);
    buf_free(&objects);
    snapshot_close(reader);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(other_partitions_take_writes_and_the_journal_stays_small),
        TEST(the_file_stays_near_map_size_however_large_the_buffers_are),
        TEST(overwrites_in_a_partition_with_room_are_not_refused),
        TEST(deletes_or_a_larger_map_size_make_room),
        TEST(a_journal_with_more_than_map_size_for_one_partition_is_flushed),
        TEST(a_reader_follows_a_file_that_outgrows_its_map),
    };
    int failed = 0;

    kit_random_values = true;
    do
        failed += cmocka_run_group_tests(tests, NULL, NULL);
    while (kit_next_layout());
    return failed;
}
