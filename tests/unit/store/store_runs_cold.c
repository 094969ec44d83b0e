/* Reads of sorted runs that are not in memory return -ERR_COLD, and end after a few fetches. */
#include "store/runs/runs_fetch.h"
#include "tests/unit/kit/runs_kit.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/resource.h>

enum { KEYS = 8000, ROUNDS = 10, FETCHES_MAX = 12 };

static struct table *write_layers(void)
{
    struct table *t = add_table(LMDB_DATA, KEYS_HASHED, KEYS, 0);

    for (uint32_t stride = 1; stride < 30; stride += 9)
        flush(t, (struct changes){0, KEYS, stride, 10});
    assert_int_equal(fsync(lmdb_env_fd(kit.env)), 0);
    return t;
}

/* The kernel takes all pages. The snapshot stays open. */
static void evict(const struct runs_view *v)
{
    const struct residency *map = &v->trees->cursor.residency;

    assert_int_equal(madvise((void *)map->map, map->bytes, MADV_DONTNEED), 0);
    assert_int_equal(posix_fadvise(lmdb_env_fd(kit.env), 0, 0, POSIX_FADV_DONTNEED), 0);
    residency_thread.epoch++;
}

static long major_faults(void)
{
    struct rusage usage;

    getrusage(RUSAGE_THREAD, &usage);
    return usage.ru_majflt;
}

static void fetch_misses(void)
{
    assert_true(residency_thread.miss_count > 0);
    for (uint32_t i = 0; i < residency_thread.miss_count; i++)
        for (size_t at = 0; at < residency_thread.misses[i].len; at += FILE_PAGE)
            (void)*(const volatile uint8_t *)&residency_thread.misses[i].start[at];
    residency_forget_misses();
}

static int try_read(struct runs_view *v, const struct table *t, uint32_t k, bool seeks)
{
    long faults = major_faults();

    runs_prefetch(&v, &t->keys[k], 1);
    assert_int_equal(residency_thread.miss_count, 0);
    residency_defer(0);
    int err = seeks ? check_scan(&(struct runs_cursor){.view = v}, t, k, 2) : check_get(v, t, k);

    residency_block();
    assert_int_equal(major_faults(), faults);
    return err;
}

/* The second and third reads of a key find its pages and its prefetched row remembered. */
static void a_cold_read_takes_no_page_fault(void **state)
{
    const struct table *t = write_layers();
    struct runs_view *v = newest_view();

    (void)state;
    for (uint32_t round = 0, k = 0; round < 3 * ROUNDS; round++) {
        int fetches = 0, err;

        k = round % 3 == 0 ? draw(KEYS) : k;
        evict(v);
        for (; (err = try_read(v, t, k, round % 3 == 2)) == -ERR_COLD; fetch_misses())
            assert_in_range(++fetches, 1, FETCHES_MAX);
        assert_true(err == 0 && (fetches > 0 || t->versions[k] == 0));
    }
}

static int filter_without_waiting(struct runs_view *v, struct slice key)
{
    struct runs_range range;
    struct residency_mode mode = residency_begin_peek();
    int rc = runs_view_range(v, LMDB_DATA, key, &range);

    if (rc == 0)
        rc = runs_lookup_filters(v, &range, key);
    residency_end_peek(mode);
    return rc;
}

static void a_flush_fetches_the_filters_of_its_next_ranges(void **state)
{
    const struct table *t = write_layers();
    struct runs_fetch fetch = {.count = 4};

    (void)state;
    for (size_t i = 0; i < fetch.count; i++)
        fetch.keys[i] = t->keys[i * KEYS / fetch.count];
    evict(newest_view());
    assert_int_equal(lmdb_write_begin(kit.env), 0);
    assert_int_equal(runs_writer(kit.env, &fetch.view), 0);
    assert_int_equal(filter_without_waiting(fetch.view, fetch.keys[1]), -ERR_COLD);
    residency_thread.check_us = UINT64_MAX - 1;
    residency_thread.cold_until_us = UINT64_MAX;
    runs_fetch_ranges(&fetch);
    for (size_t i = 0; i < fetch.count; i++)
        assert_in_range(filter_without_waiting(fetch.view, fetch.keys[i]), 0, 1);
    residency_thread.check_us = 0;
    lmdb_write_abort(kit.env);
}

static void the_pages_of_a_packed_value_are_fetched_together(void **state)
{
    struct table *t = add_table(LMDB_DATA, KEYS_HASHED, 6, 0);

    (void)state;
    use_compression();
    for (t->value_len = 1000; t->value_len <= VALUE_MAX; t->value_len *= 3) {
        flush(t, (struct changes){0, t->count, 1, 0});
        assert_int_equal(fsync(lmdb_env_fd(kit.env)), 0);
        struct runs_view *v = newest_view();

        for (uint32_t k = 0; k < t->count; k++) {
            int fetches = 0;

            assert_int_equal(scrub(v, t), 0);
            evict(v);
            /* The range, the block, a leaf of LMDB and the value. */
            for (; try_read(v, t, k, false) != 0; fetch_misses())
                assert_in_range(++fetches, 1, 4);
        }
    }
}

static void a_cold_dictionary_is_fetched_once_and_takes_no_page_fault(void **state)
{
    struct table *t = add_table(LMDB_DATA, KEYS_HASHED, 3, 1000);
    int fetches[2] = {0}, err;

    (void)state;
    use_dictionaries(UINT32_MAX, 1);
    kit.copies_text = true;
    flush(t, (struct changes){0, t->count, 1, 0});
    assert_int_equal(fsync(lmdb_env_fd(kit.env)), 0);
    struct runs_view *v = newest_view();

    assert_int_equal(scrub(v, t), 0);
    forget_dictionaries();
    for (uint32_t k = 0; k < 2; k++) {
        for (evict(v); (err = try_read(v, t, k, false)) == -ERR_COLD; fetch_misses())
            assert_in_range(++fetches[k], 1, 4);
        assert_int_equal(err, 0);
    }
    assert_true(fetches[0] > fetches[1]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_cold_read_takes_no_page_fault),
        TEST(the_pages_of_a_packed_value_are_fetched_together),
        TEST(a_cold_dictionary_is_fetched_once_and_takes_no_page_fault),
        TEST(a_flush_fetches_the_filters_of_its_next_ranges)};

    setenv("TMPDIR", "/var/tmp", 1); /* on a disk */
    return cmocka_run_group_tests(tests, NULL, NULL);
}
