/* An outage of the whole disk, and bad sectors. tests/integration/node/bad_reads.py restarts a worker during a real one. */
#include "store/fs/outage.h"
#include "store/lmdb/lmdb_env.h"
#include "tests/unit/kit/store_kit.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/syscall.h>

#include <cmocka.h>

static char dir[256];
static unsigned outage_seconds;
static bool outage_fails_open; /* the directories are not in the cache */
static unsigned failing_reads; /* an outage that ends before a probe can see it */
static bool listing_fails;
static const char *bad_files[2];
static _Atomic bool is_bad[1024]; /* by descriptor, whose number the store's threads reuse */

/* Before Linux 6.6, tmpfs refuses O_DIRECT. */
int open(const char *path, int flags, ...)
{
    errno = EIO;
    if (outage_seconds > 0 && outage_fails_open)
        return -1;
    int fd = (int)syscall(SYS_openat, AT_FDCWD, path, flags & ~O_DIRECT, 0600);

    if (fd < 0)
        return -1;
    bool bad = false;

    for (size_t i = 0; i < 2; i++)
        bad |= bad_files[i] != NULL && strcmp(strrchr(path, '/') + 1, bad_files[i]) == 0;
    assert_in_range(fd, 0, sizeof is_bad - 1);
    is_bad[fd] = bad;
    return fd;
}

int access(const char *path, int mode)
{
    errno = EIO;
    return outage_seconds > 0 ? -1 : (int)syscall(SYS_faccessat, AT_FDCWD, path, mode);
}

struct dirent *readdir(DIR *folder)
{
    char link[32], path[FILE_PATH] = "";

    snprintf(link, sizeof link, "/proc/self/fd/%d", dirfd(folder));
    assert_true(readlink(link, path, sizeof path - 1) > 0);
    if (!listing_fails || strcmp(strrchr(path, '/'), "/journal") != 0)
        return (struct dirent *)readdir64(folder);
    errno = EIO;
    return NULL;
}

ssize_t pread(int fd, void *data, size_t len, off_t offset)
{
    errno = EIO;
    if (failing_reads > 0) {
        failing_reads--;
        return -1;
    }
    return outage_seconds > 0 || is_bad[fd] ? -1 : syscall(SYS_pread64, fd, data, len, offset);
}

unsigned sleep(unsigned seconds)
{
    assert_in_range(seconds, 1, outage_seconds);
    outage_seconds -= seconds;
    return 0;
}

static int load_data(void)
{
    char path[FILE_PATH], text[8];
    size_t got = 0;

    file_path(path, "%s/data", dir);
    int err = file_load(path, text, sizeof text, &got);

    assert_true(err != 0 || slice_equal(slice_of(text, got), slice_str("value")));
    return err;
}

static int set_up(void **state)
{
    static const char *const names[] = {"node-id", "starts", "data"};

    (void)state;
    kit_dir(dir, sizeof dir);
    for (size_t i = 0; i < 3; i++)
        assert_int_equal(file_replace(dir, names[i], slice_str("value")), 0);
    outage_watch(dir);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    kit_remove(dir);
    return 0;
}

static void a_read_waits_for_the_end_of_an_outage(void **state)
{
    (void)state;
    outage_seconds = 100;
    assert_true(outage_is_in_progress());
    assert_int_equal(load_data(), 0);
    assert_int_equal(outage_seconds, 0);
}

static void an_open_waits_for_the_end_of_an_outage(void **state)
{
    (void)state;
    outage_fails_open = true;
    outage_seconds = 100;
    assert_int_equal(load_data(), 0);
    assert_int_equal(outage_seconds, 0);
}

static void a_read_is_repeated_after_an_outage_that_the_probe_has_missed(void **state)
{
    (void)state;
    failing_reads = 1;
    assert_int_equal(load_data(), 0);
}

static void an_outage_makes_no_lmdb_file_look_damaged(void **state)
{
    struct lmdb_env *env;

    (void)state;
    assert_int_equal(lmdb_env_create(&env, dir), 0);
    assert_int_equal(lmdb_env_settle(env), 0);
    lmdb_env_close(env);
    for (int fails_open = 0; fails_open < 2; fails_open++) {
        outage_fails_open = fails_open;
        outage_seconds = 100;
        assert_int_equal(lmdb_env_inspect(dir), 0);
        assert_int_equal(outage_seconds, 0);
    }
}

static void an_outage_hides_no_file(void **state)
{
    char path[FILE_PATH];

    (void)state;
    file_path(path, "%s/data", dir);
    outage_seconds = 100;
    assert_true(file_exists(path));
    file_path(path, "%s/missing", dir);
    outage_seconds = 100;
    assert_false(file_exists(path));
}

static void a_recovery_of_all_journals_fails_if_it_cannot_list_them(void **state)
{
    char data_dir[256];
    uint64_t records;

    (void)state;
    kit_dir(data_dir, sizeof data_dir);
    struct store_conf conf = kit_conf(data_dir);
    struct store *s = kit_open(data_dir);

    kit_wait(s, kit_put(s, 1, 1));
    store_close(s);
    listing_fails = true;
    assert_int_equal(store_recover_all(&conf, &records), -ERR_IO);
    listing_fails = false;
    assert_int_equal(store_recover_all(&conf, &records), 0);
    kit_remove(data_dir);
}

static void a_bad_sector_fails_at_once_even_if_a_probe_has_one_too(void **state)
{
    static const char *const others[] = {NULL, "node-id", "starts"};

    (void)state;
    bad_files[0] = "data";
    for (size_t i = 0; i < 3; i++) {
        bad_files[1] = others[i];
        assert_int_equal(load_data(), -ERR_IO);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_read_waits_for_the_end_of_an_outage),
        cmocka_unit_test(an_open_waits_for_the_end_of_an_outage),
        cmocka_unit_test(a_read_is_repeated_after_an_outage_that_the_probe_has_missed),
        cmocka_unit_test(an_outage_makes_no_lmdb_file_look_damaged),
        cmocka_unit_test(an_outage_hides_no_file),
        cmocka_unit_test(a_recovery_of_all_journals_fails_if_it_cannot_list_them),
        cmocka_unit_test(a_bad_sector_fails_at_once_even_if_a_probe_has_one_too),
    };

    return cmocka_run_group_tests(tests, set_up, tear_down);
}
