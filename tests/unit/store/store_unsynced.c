/* A killed worker may leave its last commit only in the page cache. The next one must not rely on it before a sync. */
#include "tests/unit/kit/store_kit.h"

#include "store/lmdb/lmdb_entry.h"
#include "store/lmdb/lmdb_env.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <sys/syscall.h>

#include <cmocka.h>

enum { KEYS = 50, PARTITION = 0 };

static char dir[256], folder[FILE_PATH], file[FILE_PATH];
static uint64_t vnode_id;
static _Atomic ino_t watched;
static _Atomic unsigned syncs; /* of the watched file */

int fdatasync(int fd)
{
    struct stat st;

    if (fstat(fd, &st) == 0 && st.st_ino == watched)
        syncs++;
    return (int)syscall(SYS_fdatasync, fd);
}

static int setup(void **state)
{
    struct stat st;

    (void)state;
    kit_dir(dir, sizeof dir);
    file_path(folder, "%s/vnodes/%d", dir, PARTITION);
    file_path(file, "%s/data.mdb", folder);
    struct store *s = kit_open(dir);

    for (unsigned n = 0; n < KEYS; n++)
        kit_put(s, n, n);
    kit_flush(s);
    vnode_id = store_vnode_id(s, PARTITION);
    store_close(s);
    assert_int_equal(stat(file, &st), 0);
    watched = st.st_ino;
    syncs = 0;
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    kit_remove(dir);
    return 0;
}

/* What a worker leaves that is killed in the middle of a flush. */
static void commit_without_sync(void)
{
    struct lmdb_env *e;

    assert_int_equal(lmdb_env_open(&e, folder), 0);
    assert_int_equal(lmdb_write_begin(e), 0);
    assert_int_equal(lmdb_write_put(e, LMDB_META, slice_str("test"), slice_str("row")), 0);
    assert_int_equal(lmdb_write_commit_early(e), 0);
    lmdb_env_close(e);
    syncs = 0;
}

static void expect_same_vnode(void)
{
    struct store *s = kit_open(dir);

    assert_int_equal(store_vnode_id(s, PARTITION), vnode_id);
    for (unsigned n = 0; n < KEYS; n++)
        assert_int_equal(kit_get(s, n), n);
    store_close(s);
}

static void a_kill_a_restart_and_a_power_cut_are_no_rollback(void **state)
{
    size_t len = METAS * (size_t)FILE_PAGE;
    uint8_t *on_disk = malloc(len);
    int fd = open(file, O_RDWR | O_CLOEXEC);

    (void)state;
    assert_int_equal(file_read_at(fd, on_disk, len, 0, &len), 0);
    commit_without_sync();
    expect_same_vnode();
    if (syncs == 0) /* the power cut takes the meta page back */
        assert_int_equal(file_write_at(fd, on_disk, len, 0), 0);
    expect_same_vnode();
    close(fd);
    free(on_disk);
}

static void a_start_after_a_clean_shutdown_syncs_no_data_file(void **state)
{
    (void)state;
    expect_same_vnode();
    assert_int_equal(syncs, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_kill_a_restart_and_a_power_cut_are_no_rollback, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(a_start_after_a_clean_shutdown_syncs_no_data_file, setup,
                                        teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
