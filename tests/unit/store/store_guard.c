/* A failed journal write or sync counts as a power cut: every vnode of the worker takes a new ID, once. */
#include "tests/unit/kit/store_kit.h"

#include "store/fs/state_file.h"

#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include <cmocka.h>

enum { VNODES = 1 << KIT_Q, KEYS = 50 };
enum fault { NO_FAULT, WRITE, SYNC, NEW_SEGMENT };

static char dir[256], runtime[256];
static uint64_t ids[VNODES];
static _Atomic enum fault fault;
static _Atomic long journal_bytes_written;

static bool has_suffix(int fd, const char *suffix)
{
    char name[64], path[FILE_PATH];
    ssize_t len = (ssize_t)strlen(suffix);

    snprintf(name, sizeof name, "/proc/self/fd/%d", fd);
    ssize_t n = readlink(name, path, sizeof path);

    return n > len && memcmp(path + n - len, suffix, (size_t)len) == 0;
}

static bool is_segment(int fd)
{
    return has_suffix(fd, ".wal") && !has_suffix(fd, "reserve.wal");
}

ssize_t pwrite(int fd, const void *data, size_t len, off_t offset)
{
    if ((fault == WRITE && is_segment(fd)) || (fault == NEW_SEGMENT && has_suffix(fd, "new.tmp"))) {
        errno = EIO;
        return -1;
    }
    if (is_segment(fd))
        journal_bytes_written += (long)len;
    return syscall(SYS_pwrite64, fd, data, len, offset);
}

int fdatasync(int fd)
{
    if (fault == SYNC && is_segment(fd)) {
        errno = EIO;
        return -1;
    }
    return (int)syscall(SYS_fdatasync, fd);
}

static struct store_conf guarded_conf(void)
{
    struct store_conf conf = kit_conf(dir);

    conf.runtime_dir = runtime;
    return conf;
}

/* Open and close the store. Returns how many vnodes have a new ID. */
static unsigned count_new_ids(void)
{
    struct store_conf conf = guarded_conf();
    struct store *s = kit_open_conf(&conf);
    unsigned count = 0;

    for (uint32_t p = 0; p < VNODES; p++) {
        count += store_vnode_id(s, p) != ids[p];
        ids[p] = store_vnode_id(s, p);
    }
    store_close(s);
    return count;
}

static int setup(void **state)
{
    (void)state;
    kit_dir(dir, sizeof dir);
    kit_dir(runtime, sizeof runtime);
    count_new_ids();
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    kit_remove(dir);
    kit_remove(runtime);
    return 0;
}

enum ending { EXITS, CLOSES };

/* A child process writes some keys, meets the fault and ends. Returns its wait status. */
static int run_child(const struct store_conf *conf, enum fault kind, enum ending ending)
{
    int status;
    pid_t child = fork();

    assert_true(child >= 0);
    if (child == 0) {
        uint64_t lsn = 0;

        setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
        signal(SIGABRT, SIG_DFL);
        close(STDERR_FILENO);
        open("/dev/null", O_WRONLY);
        struct store *s = kit_open_conf(conf);

        for (unsigned n = 0; n < KEYS; n++)
            lsn = kit_put(s, n, n + 1000);
        kit_wait(s, lsn);
        fault = kind;
        if (ending == CLOSES)
            store_close(s);
        /* Enough for several segments. */
        for (unsigned n = KEYS; ending == EXITS && kind != NO_FAULT && n < 2 * KEYS; n++)
            if (kit_put_full(s, n, n, 50000, 0, &lsn) == 0)
                kit_wait(s, lsn);
        _exit(0);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    return status;
}

static void fail_in_child(enum fault kind, enum ending ending)
{
    struct store_conf conf = guarded_conf();
    int status = run_child(&conf, kind, ending);

    assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
}

static void kill_a_child(void)
{
    struct store_conf conf = guarded_conf();

    assert_int_equal(run_child(&conf, NO_FAULT, EXITS), 0);
}

static void remove_marker(void)
{
    char path[FILE_PATH];

    file_path(path, "%s/journal/0/failed", dir);
    assert_int_equal(unlink(path), 0);
}

static void clear_runtime_dir(void)
{
    kit_remove(runtime);
    assert_int_equal(mkdir(runtime, 0700), 0);
}

static void every_kind_of_failure_renews_all_ids_once(void **state)
{
    (void)state;
    for (enum fault kind = WRITE; kind <= NEW_SEGMENT; kind++) {
        fail_in_child(kind, EXITS);
        assert_int_equal(count_new_ids(), VNODES);
        assert_int_equal(count_new_ids(), 0);
    }
}

static void a_failed_sync_of_the_clean_shutdown_record_counts(void **state)
{
    (void)state;
    fail_in_child(SYNC, CLOSES);
    assert_int_equal(count_new_ids(), VNODES);
}

static void the_failure_is_remembered_without_the_marker_or_the_token(void **state)
{
    (void)state;
    for (unsigned lost = 1; lost <= 3; lost++) {
        fail_in_child(SYNC, EXITS);
        if (lost & 1)
            remove_marker();
        if (lost & 2)
            clear_runtime_dir();
        assert_int_equal(count_new_ids(), VNODES);
    }
}

static void a_sync_that_fails_during_recovery_counts(void **state)
{
    struct store_conf conf = guarded_conf();
    struct store *s;

    (void)state;
    kill_a_child();
    fault = SYNC;
    int err = store_open(&s, &conf);

    fault = NO_FAULT;
    assert_int_equal(err, -ERR_IO);
    assert_int_equal(count_new_ids(), VNODES);
}

static void records_that_may_be_in_the_page_cache_only_are_written_again(void **state)
{
    struct store_conf conf = guarded_conf();

    (void)state;
    fail_in_child(SYNC, EXITS);
    journal_bytes_written = 0;
    struct store *s = kit_open_conf(&conf);

    assert_true(journal_bytes_written > 50000);
    for (unsigned n = 0; n < KEYS; n++)
        assert_int_equal(kit_get(s, n), n + 1000);
    store_close(s);
}

/* The journal was last opened under another mount of its file system, as before the restart of a container. */
static void change_the_mount(void)
{
    char path[FILE_PATH], text[STATE_FILE_TEXT];

    file_path(path, "%s/journal/0/boot", dir);
    assert_int_equal(state_file_load_text(path, text), 0);
    char *slash = strchr(text, '/');

    assert_non_null(slash);
    slash[1] = slash[1] == '0' ? '1' : '0';
    file_path(path, "%s/journal/0", dir);
    assert_int_equal(file_replace(path, "boot", state_file_seal_text(text)), 0);
}

static void they_are_also_written_again_under_a_new_mount(void **)
{
    struct store_conf conf = guarded_conf();

    fail_in_child(SYNC, EXITS);
    remove_marker();
    clear_runtime_dir();
    change_the_mount();
    journal_bytes_written = 0;
    struct store *s = kit_open_conf(&conf);

    for (unsigned n = 0; n < KEYS; n++)
        assert_int_equal(kit_get(s, n), n + 1000);
    assert_true(journal_bytes_written > 50000);
    store_close(s);
}

static void a_change_of_the_worker_count_does_not_hide_the_failure(void **state)
{
    struct store_conf conf = guarded_conf();
    uint64_t records;

    (void)state;
    fail_in_child(WRITE, EXITS);
    remove_marker();
    assert_int_equal(store_recover_all(&conf, &records), 0);
    assert_int_equal(count_new_ids(), VNODES);
    assert_int_equal(count_new_ids(), 0);
}

static void a_kill_or_a_clean_shutdown_keeps_the_ids(void **state)
{
    struct store_conf unguarded = kit_conf(dir);

    (void)state;
    kill_a_child();
    assert_int_equal(count_new_ids(), 0);
    clear_runtime_dir();
    assert_int_equal(count_new_ids(), 0);
    /* A build that keeps no token was killed. */
    assert_int_equal(run_child(&unguarded, NO_FAULT, EXITS), 0);
    clear_runtime_dir();
    assert_int_equal(count_new_ids(), 0);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(every_kind_of_failure_renews_all_ids_once),
        TEST(a_failed_sync_of_the_clean_shutdown_record_counts),
        TEST(the_failure_is_remembered_without_the_marker_or_the_token),
        TEST(a_sync_that_fails_during_recovery_counts),
        TEST(records_that_may_be_in_the_page_cache_only_are_written_again),
        TEST(they_are_also_written_again_under_a_new_mount),
        TEST(a_change_of_the_worker_count_does_not_hide_the_failure),
        TEST(a_kill_or_a_clean_shutdown_keeps_the_ids),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
