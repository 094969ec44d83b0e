/* Reads that fail or hang. The test replaces the system call and counts the ticks itself, and the loop's reads ignore the page
 * cache (strict_reads.h). tests/integration/node/bad_reads.py does the same to a real block device. */
#include "store/lmdb/lmdb_env.h"
#include "store/lmdb/read_pool.h"
#include "tests/unit/kit/store_kit.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { ROWS = 400, BAD = 10, FOREVER = 1 << 30, TIMEOUT_MS = 1000 };

static char dir[256];
static struct lmdb_env *env;
static struct read_pool *pool;
static struct lmdb_root root;
static uint64_t offsets[ROWS]; /* each value has a page of its own */
static unsigned fetching;

static struct {
    long (*read_byte)(int fd, uint64_t offset);
    _Atomic uint64_t first, last; /* the bad offsets */
    _Atomic bool hangs;
    _Atomic int failures_left, hanging;
} disk;

static long read_bad_disk(int fd, uint64_t offset)
{
    if (offset < disk.first || offset > disk.last)
        return disk.read_byte(fd, offset);
    for (disk.hanging++; disk.hangs;)
        usleep(20000);
    disk.hanging--;
    errno = EIO;
    return disk.failures_left-- > 0 ? -1 : disk.read_byte(fd, offset);
}

static struct slice key_of(unsigned n)
{
    static char key[16];

    snprintf(key, sizeof key, "%05u", n);
    return slice_str(key);
}

static void fill(void)
{
    size_t page = (size_t)getpagesize();
    struct slice value;
    uint8_t *room;

    lmdb_env_make_room(env, 64 << 20);
    assert_int_equal(lmdb_write_begin(env), 0);
    for (unsigned n = 0; n < ROWS; n++) {
        assert_int_equal(lmdb_write_reserve(env, LMDB_DATA, key_of(n), page * 3 / 4, &room), 0);
        memset(room, 1, page * 3 / 4);
    }
    assert_int_equal(lmdb_write_commit(env), 0);
    for (unsigned n = 0; n < ROWS; n++) {
        assert_int_equal(lmdb_reader_get(env, LMDB_DATA, key_of(n), &value), 0);
        assert_true(lmdb_reader_root(env, &root));
        offsets[n] = (uint64_t)(value.data - root.residency->map) / page * page;
    }
}

static void on_done(void *arg, uint64_t token)
{
    (void)arg;
    (void)token;
    fetching--;
}

/* It starts a fetch if the row is cold. */
static int try_get(unsigned n, uint32_t ahead)
{
    residency_defer(ahead);
    int rc = lmdb_reader_get(env, LMDB_DATA, key_of(n), &(struct slice){0});

    residency_block();
    if (rc == -ERR_COLD)
        assert_int_equal(read_pool_fetch(pool, on_done, NULL, n), 0);
    fetching += rc == -ERR_COLD;
    return rc;
}

static void await_fetches(unsigned left, uint32_t timeout_ms)
{
    while (fetching > left) {
        poll(&(struct pollfd){read_pool_fd(pool), POLLIN, 0}, 1, 1);
        read_pool_collect(pool);
        if (timeout_ms > 0)
            read_pool_tick(pool, timeout_ms);
    }
}

static int get(unsigned n, uint32_t ahead)
{
    int rc;

    while ((rc = try_get(n, ahead)) == -ERR_COLD)
        await_fetches(fetching - 1, 0);
    return rc;
}

static void stall(int reads)
{
    while (disk.hanging < reads)
        usleep(1000);
    for (int i = 0; i < PAGE_READ_STALL_TICKS; i++)
        read_pool_tick(pool, FOREVER);
}

/* The leaves are cached, and nearly all values are cold. */
static int set_up(void **state)
{
    (void)state;
    kit_dir(dir, sizeof dir);
    assert_int_equal(lmdb_env_create(&env, dir), 0);
    assert_int_equal(read_pool_open(&pool), 0);
    fill();
    disk.first = disk.last = offsets[BAD];
    disk.failures_left = 0;
    page_read_options.retry_us = page_read_options.damaged_us = FOREVER;
    read_pool_tick(pool, FOREVER);
    residency_thread.strict = true;
    for (unsigned n = 0; n < ROWS; n += 100)
        assert_int_equal(get(n, 0), 0);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    disk.hangs = false;
    while (read_pool_tick(pool, FOREVER).busy) {
        usleep(1000);
        read_pool_collect(pool);
    }
    read_pool_close(pool);
    residency_thread.strict = false;
    strict_reads_evict();
    lmdb_env_close(env);
    kit_remove(dir);
    fetching = 0;
    return 0;
}

static void a_failed_read_costs_only_its_own_row_until_a_retry_succeeds(void **state)
{
    uint64_t before = read_pool_tick(pool, FOREVER).failures;

    (void)state;
    disk.failures_left = 1;
    assert_int_equal(get(BAD - 1, 8), 0);
    assert_int_equal(try_get(BAD, 0), -ERR_IO);
    assert_int_equal(get(BAD + 1, 0), 0);
    assert_int_equal(read_pool_tick(pool, FOREVER).failures, before + 1);
    page_read_options.retry_us = 0;
    assert_int_equal(get(BAD, 0), 0);
}

static void a_page_is_damaged_only_after_many_attempts_over_a_long_time(void **state)
{
    (void)state;
    disk.failures_left = FOREVER;
    for (int attempt = 1; attempt <= 8; attempt++) {
        page_read_options.damaged_us = attempt < 5 || attempt == 8 ? 0 : FOREVER;
        page_read_options.retry_us = 0;
        assert_int_equal(try_get(BAD, 0), -ERR_COLD);
        await_fetches(0, 0);
        page_read_options.retry_us = FOREVER;
        assert_int_equal(try_get(BAD, 0), attempt < 8 ? -ERR_IO : -ERR_CORRUPT);
    }
}

static void all_requests_for_a_hung_page_take_one_thread_and_fail(void **state)
{
    (void)state;
    disk.hangs = true;
    for (int i = 0; i < 10 * LIMIT_COLD_THREADS; i++)
        assert_int_equal(try_get(BAD, 0), -ERR_COLD);
    stall(1);
    assert_int_equal(get(BAD + 1, 0), 0);
    assert_int_equal(fetching, 10 * LIMIT_COLD_THREADS);
    await_fetches(0, TIMEOUT_MS);
    assert_int_equal(try_get(BAD, 0), -ERR_IO);
    assert_int_equal(read_pool_tick(pool, TIMEOUT_MS).hung, 1);
    assert_int_equal(disk.hanging, 1);
    for (disk.hangs = false; read_pool_tick(pool, TIMEOUT_MS).busy; usleep(1000))
        read_pool_collect(pool);
    assert_int_equal(get(BAD, 0), 0);
}

static void a_request_does_not_wait_for_a_stalled_read_ahead(void **state)
{
    (void)state;
    disk.hangs = true;
    assert_int_equal(try_get(BAD - 1, 8), -ERR_COLD);
    stall(1);
    assert_int_equal(fetching, 0);
    assert_int_equal(get(BAD - 1, 0), 0);
}

static void stalled_threads_are_replaced_until_the_whole_disk_counts_as_hung(void **state)
{
    (void)state;
    disk.first = offsets[101];
    disk.last = offsets[100 + PAGE_READ_HUNG_MAX];
    disk.hangs = true;
    for (unsigned n = 1; n <= PAGE_READ_HUNG_MAX; n++)
        assert_int_equal(try_get(100 + n, 0), -ERR_COLD);
    for (int reads = LIMIT_COLD_THREADS; reads <= PAGE_READ_HUNG_MAX; reads += LIMIT_COLD_THREADS)
        stall(reads);
    assert_int_equal(get(1, 0), 0);
    await_fetches(0, TIMEOUT_MS);
    assert_int_equal(try_get(2, 0), -ERR_IO);
    assert_int_equal(try_get(1, 0), 0);
}

static void bulk_work_leaves_the_threads_and_the_statistics_to_requests(void **state)
{
    struct read_pool_stats stats;

    (void)state;
    disk.hangs = true;
    for (int i = 0; i < LIMIT_COLD_THREADS; i++)
        assert_int_equal(try_get(BAD, LIMIT_COLD_MISSES), -ERR_COLD);
    assert_int_equal(get(1, 0), 0);
    disk.hangs = false;
    await_fetches(0, 0);
    read_pool_stats(pool, &stats);
    assert_int_equal(stats.available.requests, ROWS / 100 + 1);
    assert_int_equal(stats.available.fetches, stats.fetches - LIMIT_COLD_THREADS);
    assert_true(stats.available.fetches > stats.available.requests);
    assert_int_equal(stats.linearizable.fetches, 0);
}

static void closing_the_pool_does_not_wait_for_a_hung_read(void **state)
{
    (void)state;
    disk.hangs = true;
    assert_int_equal(try_get(BAD, 0), -ERR_COLD);
    stall(1);
    read_pool_close(pool); /* it stays allocated, so tear_down() can close it again */
    assert_int_equal(disk.hanging, 1);
}

static void a_scan_in_a_thread_fails_at_the_bad_page_and_not_before(void **state)
{
    struct slice key, value;
    unsigned rows = 0;

    (void)state;
    disk.failures_left = FOREVER;
    residency_read_ahead(LIMIT_COLD_MISSES);
    int rc = lmdb_reader_seek(env, LMDB_DATA, key_of(0), &key, &value);

    for (; rc == 0; rows++)
        rc = lmdb_reader_step(env, LMDB_DATA, &key, &value);
    residency_end_read_ahead();
    assert_int_equal(rc, -ERR_IO);
    assert_int_equal(rows, BAD);
}

static bool is_cached(uint64_t offset)
{
    uint8_t resident = 0;

    assert_int_equal(mincore((void *)(root.residency->map + offset), 1, &resident), 0);
    return resident & 1;
}

/* From here on the real page cache counts. */
static void evict(void)
{
    residency_thread.strict = false;
    residency_thread.epoch++;
    assert_int_equal(lmdb_env_settle(env), 0);
    madvise((void *)root.residency->map, root.residency->bytes, MADV_DONTNEED);
    do
        posix_fadvise(lmdb_env_fd(env), 0, 0, POSIX_FADV_DONTNEED);
    while (is_cached(offsets[ROWS / 2]) && usleep(1000) == 0);
}

static void a_writer_retries_until_the_page_is_read_or_damaged(void **state)
{
    (void)state;
    disk.first = disk.last = offsets[ROWS / 2];
    page_read_options.retry_us = page_read_options.damaged_us = 0;
    for (int failures = 4; failures <= 6; failures += 2) {
        evict();
        disk.failures_left = failures;
        assert_int_equal(lmdb_write_begin(env), 0);
        int rc = lmdb_write_get_large(env, LMDB_DATA, key_of(ROWS / 2), 8, &(struct slice){0});

        lmdb_write_abort(env);
        assert_int_equal(rc, failures == 4 ? 0 : -ERR_CORRUPT);
        assert_true(disk.failures_left < failures);
    }
}

static void a_new_snapshot_touches_only_the_meta_pages_even_in_a_new_map(void **state)
{
    size_t metas = 2 * (size_t)getpagesize();

    (void)state;
    lmdb_env_make_room(env, 2 * lmdb_env_room(env));
    assert_int_equal(get(0, 0), 0);
    lmdb_reader_reset(env);
    strict_reads_evict();
    residency_thread.epoch++;
    assert_int_equal(
        mprotect((void *)(root.residency->map + metas), root.residency->bytes - metas, PROT_NONE),
        0);
    assert_int_equal(lmdb_reader_count(env, LMDB_DATA), ROWS);
    assert_int_equal(lmdb_reader_run_trees(env, &(struct lmdb_run_trees *){NULL}), 0);
    assert_int_equal(try_get(0, 0), -ERR_COLD);
}

/* A page beyond the end of a file raises the same signal as an unreadable one. */
static long fail_then_extend(int fd, uint64_t offset)
{
    errno = EIO;
    return disk.failures_left-- > 0 ? -1 : pwrite(fd, "x", 1, (off_t)offset);
}

static void *touch_guarded(void *arg)
{
    const struct mapped_file *file = arg;

    page_read_guard(file);
    ASSERT(*(const volatile uint8_t *)file->map == 'x');
    page_read_unguard(file);
    return NULL;
}

static void a_writer_survives_a_failed_page_fault(void **state)
{
    struct mapped_file file = {.bytes = 1, .fd = memfd_create("empty", 0)};
    pthread_t thread;

    (void)state;
    file.map = mmap(NULL, file.bytes, PROT_READ, MAP_SHARED, file.fd, 0);
    page_read_options = (struct page_read_options){fail_then_extend, 0, FOREVER};
    disk.failures_left = 3;
    check_install_handlers();
    page_read_catch_faults();
    assert_int_equal(pthread_create(&thread, NULL, touch_guarded, &file), 0);
    pthread_join(thread, NULL);
    assert_int_equal(disk.failures_left, -1);
    munmap((void *)file.map, file.bytes);
    close(file.fd);
}

/* Enough deletes to merge leaves. The errors are left to the commit. */
static void *change_rows(void *result)
{
    int *err = result;

    lmdb_env_measure(env, &(uint64_t){0});
    if ((*err = lmdb_write_begin(env)) != 0)
        return NULL;
    for (unsigned n = 0; n < ROWS; n++)
        if (n % 16 == 15)
            (void)lmdb_write_put(env, LMDB_DATA, key_of(n), slice_str("new"));
        else if (n % 2 == 0)
            (void)lmdb_write_del(env, LMDB_DATA, key_of(n));
        else if (lmdb_write_get(env, LMDB_DATA, key_of(n), &(struct slice){0}) == 0)
            (void)lmdb_write_del_here(env, LMDB_DATA);
    *err = lmdb_write_commit(env);
    return NULL;
}

static int change_rows_without_page(uint64_t offset)
{
    void *page = (void *)(root.residency->map + offset);
    int err, empty = memfd_create("empty", 0);
    pthread_t thread;

    disk.first = disk.last = offset;
    assert_ptr_equal(mmap(page, 1, PROT_READ, MAP_SHARED | MAP_FIXED, empty, 0), page);
    assert_int_equal(pthread_create(&thread, NULL, change_rows, &err), 0);
    pthread_join(thread, NULL);
    assert_ptr_equal(
        mmap(page, 1, PROT_READ, MAP_SHARED | MAP_FIXED, lmdb_env_fd(env), (off_t)offset), page);
    close(empty);
    return err;
}

/* The last commit has appended all pages that are in use: values, leaves, a branch, the main database and the free list. */
static void a_write_fails_without_effect_whichever_page_is_unreadable(void **state)
{
    uint64_t end = lmdb_env_bytes(env), commits = lmdb_env_commits(env);

    (void)state;
    page_read_options.retry_us = page_read_options.damaged_us = 0;
    disk.failures_left = FOREVER;
    lmdb_reader_reset(env);
    check_install_handlers();
    page_read_catch_faults();
    for (uint64_t offset = offsets[0]; offset < end; offset += (uint64_t)getpagesize())
        assert_int_equal(change_rows_without_page(offset), -ERR_CORRUPT);
    assert_int_equal(lmdb_env_commits(env), commits);
    assert_int_equal(change_rows_without_page(2 * end), 0);
    assert_int_equal(lmdb_write_check(env), 0);
    assert_int_equal(lmdb_reader_count(env, LMDB_DATA), ROWS / 16);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_failed_read_costs_only_its_own_row_until_a_retry_succeeds),
        TEST(a_page_is_damaged_only_after_many_attempts_over_a_long_time),
        TEST(all_requests_for_a_hung_page_take_one_thread_and_fail),
        TEST(a_request_does_not_wait_for_a_stalled_read_ahead),
        TEST(stalled_threads_are_replaced_until_the_whole_disk_counts_as_hung),
        TEST(bulk_work_leaves_the_threads_and_the_statistics_to_requests),
        TEST(closing_the_pool_does_not_wait_for_a_hung_read),
        TEST(a_scan_in_a_thread_fails_at_the_bad_page_and_not_before),
        TEST(a_writer_retries_until_the_page_is_read_or_damaged),
        TEST(a_new_snapshot_touches_only_the_meta_pages_even_in_a_new_map),
        TEST(a_write_fails_without_effect_whichever_page_is_unreadable),
        cmocka_unit_test(a_writer_survives_a_failed_page_fault),
    };

    setenv("TMPDIR", "/var/tmp", 1); /* on a disk */
    disk.read_byte = page_read_options.read_byte;
    page_read_options.read_byte = read_bad_disk;
    return cmocka_run_group_tests(tests, NULL, NULL);
}
