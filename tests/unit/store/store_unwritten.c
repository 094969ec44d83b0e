/* LMDB does not write the pages that a transaction takes and frees again: where they are the last ones, a sound file
 * ends before them. One that has been cut off must not pass for such a file. */
#include "tests/unit/kit/store_kit.h"

#include "store/lmdb/lmdb_env.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { KEPT = 200, ROW = 100, LARGE = 5 * FILE_PAGE };

static char dir[256], folder[FILE_PATH], file[FILE_PATH];

static struct slice name(char *text, size_t size, int i)
{
    return slice_of(text, (size_t)snprintf(text, size, "%06d", i));
}

static void put(struct lmdb_env *e, int first, int count, size_t len)
{
    static const uint8_t value[LARGE];
    char text[16];

    for (int i = first; i < first + count; i++)
        assert_int_equal(
            lmdb_write_put(e, LMDB_DATA, name(text, sizeof text, i), slice_of(value, len)), 0);
}

static int setup(void **state)
{
    struct lmdb_env *e;

    (void)state;
    kit_dir(dir, sizeof dir);
    file_path(folder, "%s/1", dir);
    file_path(file, "%s/1/data.mdb", dir);
    ASSERT(mkdir(folder, 0700) == 0);
    ASSERT(lmdb_env_create(&e, folder) == 0 && lmdb_env_settle(e) == 0);
    ASSERT(lmdb_write_begin(e) == 0);
    put(e, 0, KEPT, ROW);
    ASSERT(lmdb_write_commit(e) == 0);
    lmdb_env_close(e);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    kit_remove(dir);
    return 0;
}

/* How many pages the newest snapshot has beyond the end of the file. */
static int64_t unwritten(void)
{
    uint64_t meta[2][2]; /* last page, transaction */
    size_t got;
    int fd = open(file, O_RDONLY);

    for (unsigned i = 0; i < 2; i++)
        assert_int_equal(
            file_read_at(fd, meta[i], sizeof meta[i], (uint64_t)i * FILE_PAGE + 136, &got), 0);
    close(fd);
    return (int64_t)meta[meta[1][1] > meta[0][1]][0] + 1 - (int64_t)(file_size(file) / FILE_PAGE);
}

static void cut_off(uint64_t pages)
{
    assert_int_equal(truncate(file, (off_t)(file_size(file) - pages * FILE_PAGE)), 0);
}

/* The file as it would be if nothing prepared what it is to grow into. */
static void cut_off_hole(void)
{
    int fd = open(file, O_RDONLY);
    off_t data = 0, end = 0;

    while ((data = lseek(fd, end, SEEK_DATA)) >= 0)
        end = lseek(fd, data, SEEK_HOLE);
    close(fd);
    assert_int_equal(truncate(file, end), 0);
}

static int opens(bool to_read)
{
    struct lmdb_env *e;
    int err = to_read ? lmdb_env_open_reader(&e, folder, true) : lmdb_env_open(&e, folder);

    if (err == 0) {
        assert_int_equal(lmdb_reader_count(e, LMDB_DATA), KEPT);
        lmdb_env_close(e);
    }
    return err;
}

static void a_file_may_end_before_pages_that_were_free_at_once(void **state)
{
    struct lmdb_env *e;
    char text[16];

    (void)state;
    assert_int_equal(lmdb_env_open(&e, folder), 0);
    for (int i = 0; i < 4; i++) { /* there are free pages already, but not so many side by side */
        assert_int_equal(lmdb_write_begin(e), 0);
        put(e, 0, 1, ROW);
        if (i == 3) {
            put(e, KEPT, 1, LARGE);
            assert_int_equal(lmdb_write_del(e, LMDB_DATA, name(text, sizeof text, KEPT)), 0);
        }
        assert_int_equal(lmdb_write_commit(e), 0);
    }
    lmdb_env_close(e);
    cut_off_hole();
    assert_true(unwritten() > 0);
    assert_int_equal(opens(true), 0);
    assert_int_equal(opens(false), 0);
    assert_int_equal(lmdb_env_inspect(folder), 0);
    cut_off(file_size(file) / FILE_PAGE - 4);
    assert_int_equal(opens(false), -ERR_CORRUPT);
    assert_int_equal(lmdb_env_inspect(folder), -ERR_CORRUPT);
}

static void a_large_value_without_its_end_is_noticed(void **state)
{
    struct lmdb_env *e;

    (void)state;
    assert_int_equal(lmdb_env_open(&e, folder), 0);
    assert_int_equal(lmdb_write_begin(e), 0);
    put(e, KEPT - 1, 1, LARGE);
    assert_int_equal(lmdb_write_commit(e), 0);
    lmdb_env_close(e);
    assert_int_equal(opens(false), 0);
    while (unwritten() < 1)
        cut_off(1);
    assert_int_equal(opens(false), -ERR_CORRUPT);
    assert_int_equal(lmdb_env_inspect(folder), -ERR_CORRUPT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_file_may_end_before_pages_that_were_free_at_once, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(a_large_value_without_its_end_is_noticed, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
