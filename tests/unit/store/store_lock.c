/* LMDB's lock file, which outlives a worker as long as antientropyd reads. */
#include "tests/unit/kit/store_kit.h"

#include "store/lmdb/lmdb_env.h"

#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include <cmocka.h>

static char dir[256], folder[FILE_PATH];
static bool dies; /* as soon as a meta page has been written */
static bool full; /* the disk */

ssize_t pwrite(int fd, const void *data, size_t len, off_t offset)
{
    ssize_t n = syscall(SYS_pwrite64, fd, data, len, offset);

    if (dies && offset < 2 * (off_t)FILE_PAGE)
        raise(SIGKILL);
    return n;
}

int fallocate(int fd, int mode, off_t offset, off_t len)
{
    if (full) {
        errno = ENOSPC;
        return -1;
    }
    return (int)syscall(SYS_fallocate, fd, mode, offset, len);
}

static int setup(void **state)
{
    struct lmdb_env *e;

    (void)state;
    kit_dir(dir, sizeof dir);
    file_path(folder, "%s/1", dir);
    ASSERT(mkdir(folder, 0700) == 0);
    ASSERT(lmdb_env_create(&e, folder) == 0 && lmdb_env_settle(e) == 0);
    lmdb_env_close(e);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    kit_remove(dir);
    return 0;
}

/* In a process of its own, as a worker is. How it ended. */
static int in_worker(void (*work)(struct lmdb_env *e))
{
    int status;
    pid_t child = fork();

    if (child == 0) {
        struct lmdb_env *e;

        if (lmdb_env_open(&e, folder) != 0)
            _exit(2);
        work(e);
        lmdb_env_close(e);
        _exit(0);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    return status;
}

static const struct slice row = {(const uint8_t *)"row", 3};

static void write_and_die(struct lmdb_env *e)
{
    if (lmdb_write_begin(e) != 0 || lmdb_write_put(e, LMDB_DATA, row, row) != 0)
        _exit(1);
    dies = true;
    lmdb_write_commit(e);
}

static void find(struct lmdb_env *e)
{
    struct slice value;

    if (lmdb_reader_get(e, LMDB_DATA, row, &value) != 0)
        _exit(1);
}

static void a_commit_is_seen_although_its_writer_was_killed_before_it_returned(void **state)
{
    struct lmdb_env *reader;

    (void)state;
    assert_int_equal(lmdb_env_open_reader(&reader, folder, true), 0);
    int status = in_worker(write_and_die);
    assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGKILL);
    assert_int_equal(in_worker(find), 0);
    lmdb_env_close(reader);
}

static void overwrite_lock(void)
{
    static const uint8_t zeros[2 * FILE_PAGE];
    char path[FILE_PATH];

    file_path(path, "%s/lock.mdb", folder);
    int fd = open(path, O_WRONLY);
    assert_true(fd >= 0 && write(fd, zeros, sizeof zeros) == sizeof zeros);
    close(fd);
}

static void write_row(struct lmdb_env *e)
{
    if (lmdb_write_begin(e) != 0 || lmdb_write_put(e, LMDB_DATA, row, row) != 0 ||
        lmdb_write_commit(e) != 0)
        _exit(1);
}

static void read_over_a_void_lock(struct lmdb_env *e)
{
    find(e);
    lmdb_reader_reset(e);
    overwrite_lock();
    find(e);
}

static void write_over_a_void_lock(struct lmdb_env *e)
{
    overwrite_lock();
    write_row(e);
}

static void a_lock_file_that_is_overwritten_ends_the_writer_and_is_made_anew(void **state)
{
    static void (*const over[])(struct lmdb_env *) = {read_over_a_void_lock,
                                                      write_over_a_void_lock};
    struct lmdb_env *reader, *late;
    struct slice value;

    (void)state;
    assert_int_equal(in_worker(write_row), 0);
    for (int i = 0; i < 2; i++) {
        assert_int_equal(lmdb_env_open_reader(&reader, folder, true), 0);
        assert_int_equal(lmdb_reader_get(reader, LMDB_DATA, row, &value), 0);
        lmdb_reader_reset(reader);
        int status = in_worker(over[i]);
        assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
        assert_int_equal(lmdb_reader_get(reader, LMDB_DATA, row, &value), -ERR_AGAIN);
        assert_int_equal(in_worker(find), 0);
        assert_int_equal(in_worker(write_row), 0);
        assert_int_equal(lmdb_reader_get(reader, LMDB_DATA, row, &value), -ERR_AGAIN);
        lmdb_env_close(reader);
        assert_int_equal(lmdb_env_open_reader(&late, folder, true), 0);
        assert_int_equal(lmdb_reader_get(late, LMDB_DATA, row, &value), 0);
        lmdb_env_close(late);
    }
}

/* A process that writes to a map of a file for which there is no room dies of SIGBUS. */
static void the_lock_file_has_its_place_on_the_disk_before_it_is_mapped(void **state)
{
    struct lmdb_env *e;
    char fresh[FILE_PATH], path[FILE_PATH];
    struct stat st;

    (void)state;
    file_path(fresh, "%s/2", dir);
    file_path(path, "%s/lock.mdb", fresh);
    assert_int_equal(mkdir(fresh, 0700), 0);
    full = true;
    int err = lmdb_env_create(&e, fresh);
    full = false;
    assert_int_equal(err, -ERR_DISKFULL);
    assert_int_equal(lmdb_env_create(&e, fresh), 0);
    lmdb_env_close(e);
    assert_int_equal(stat(path, &st), 0);
    assert_true(st.st_blocks > 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(
            a_commit_is_seen_although_its_writer_was_killed_before_it_returned, setup, teardown),
        cmocka_unit_test_setup_teardown(
            a_lock_file_that_is_overwritten_ends_the_writer_and_is_made_anew, setup, teardown),
        cmocka_unit_test_setup_teardown(the_lock_file_has_its_place_on_the_disk_before_it_is_mapped,
                                        setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
