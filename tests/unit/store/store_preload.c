/* Files that have left the page cache come back without the loop waiting for each page. */
#include "store/engine.h"
#include "tests/unit/kit/store_kit.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/resource.h>

#include <cmocka.h>

enum { KEYS = 40000, SIZE = 1000, FEW = 100 }; /* each file takes several steps */

static char dir[256];
static struct store *store;

static int fill(void **state)
{
    uint64_t lsn;

    (void)state;
    setenv("TMPDIR", "/var/tmp", 1); /* on a disk */
    kit_dir(dir, sizeof dir);
    store = kit_open(dir);
    for (unsigned n = 0; n < KEYS; n++)
        assert_int_equal(kit_put_full(store, n, n, SIZE, 0, &lsn), 0);
    kit_flush(store);
    store_close(store);
    return 0;
}

static int remove_files(void **state)
{
    (void)state;
    kit_remove(dir);
    return 0;
}

static int close_store(void **state)
{
    (void)state;
    store_close(store);
    return 0;
}

/* How often reading the first keys has to wait for the disk. */
static long waits(unsigned keys)
{
    struct rusage before, after;

    getrusage(RUSAGE_THREAD, &before);
    for (unsigned n = 0; n < keys; n++)
        assert_int_equal(kit_get(store, n), n);
    getrusage(RUSAGE_THREAD, &after);
    return after.ru_majflt - before.ru_majflt;
}

/* As after a reboot, and a few requests. */
static void open_cold(uint64_t preload_bytes)
{
    char path[sizeof dir + 32];

    store = kit_open(dir);
    kit_flush(store);
    for (unsigned p = 0; p < 1u << KIT_Q; p++) {
        snprintf(path, sizeof path, "%s/vnodes/%u/data.mdb", dir, p);
        int fd = open(path, O_RDONLY);

        assert_int_equal(posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED), 0);
        close(fd);
    }
    store->conf.preload_bytes = preload_bytes;
    if (waits(FEW) == 0) {
        print_message("files in /var/tmp do not leave the memory\n");
        skip();
    }
    kit_ahead_us += 1000000;
    while (kit_turn(store), store->preload.left > 0)
        usleep(1000);
}

static void a_few_faults_bring_all_files_in(void **state)
{
    (void)state;
    open_cold(1 << 30);
    assert_in_range(waits(KEYS), 0, KEYS / 20);
}

static void files_beyond_their_share_are_left_to_the_kernel(void **state)
{
    (void)state;
    open_cold(KEYS * SIZE / 2);
    assert_in_range(waits(KEYS), KEYS / 20, KEYS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(a_few_faults_bring_all_files_in, close_store),
        cmocka_unit_test_teardown(files_beyond_their_share_are_left_to_the_kernel, close_store),
    };

    return cmocka_run_group_tests(tests, fill, remove_files);
}
