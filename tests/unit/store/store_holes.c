/* Holes in an LMDB file that is being read. */
#include "store/lmdb/lmdb_holes.h"

#include "base/err.h"
#include "store/fs/file.h"
#include "store/lmdb/lmdb_entry.h"
#include "store/lmdb/lmdb_tree.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cmocka.h>

enum { ROWS = 1200, SMALL = 100, LARGE_ROWS = 12, LARGE_VALUE = 3 * FILE_PAGE };

static uint64_t reads;

ssize_t pread(int fd, void *out, size_t len, off_t offset)
{
    reads++;
    return syscall(SYS_pread64, fd, out, len, offset);
}

static void put(struct lmdb_env *e, struct slice value)
{
    assert_int_equal(lmdb_write_begin(e), 0);
    assert_int_equal(lmdb_write_put(e, LMDB_META, slice_str("key"), value), 0);
    assert_int_equal(lmdb_write_commit(e), 0);
}

static void the_pages_of_an_old_snapshot_stay_until_its_reader_ends(void **state)
{
    static uint8_t large[1 << 20];
    char dir[] = "/dev/shm/clockwise-holes-XXXXXX";
    struct lmdb_env *e;
    struct slice value;

    (void)state;
    memset(large, 'x', sizeof large);
    assert_non_null(mkdtemp(dir));
    assert_int_equal(lmdb_env_create(&e, dir), 0);
    file_remove_dir(dir);
    put(e, slice_of(large, sizeof large));
    assert_int_equal(lmdb_reader_get(e, LMDB_META, slice_str("key"), &value), 0);
    put(e, slice_str("second"));
    put(e, slice_str("third"));
    assert_int_equal(lmdb_holes_punch(e, 0), -ERR_BUSY);
    assert_memory_equal(value.data, large, sizeof large);

    lmdb_reader_reset(e);
    assert_int_equal(lmdb_holes_punch(e, 0), 0);
    assert_true(lmdb_holes_bytes(e, lmdb_env_free_bytes(e)) >= sizeof large);
    assert_int_equal(lmdb_reader_get(e, LMDB_META, slice_str("key"), &value), 0);
    assert_true(slice_equal(value, slice_str("third")));
    lmdb_env_close(e);
}

static void put_rows(struct lmdb_env *e, enum lmdb_db db, uint32_t count, size_t len)
{
    static uint8_t value[LARGE_VALUE];

    memset(value, 'x', len);
    assert_int_equal(lmdb_write_begin(e), 0);
    for (uint32_t i = 0; i < count; i++)
        assert_int_equal(lmdb_write_put(e, db, slice_of(&i, sizeof i), slice_of(value, len)), 0);
    assert_int_equal(lmdb_write_commit(e), 0);
}

/* Small rows in one table, large ones in another, and free pages of both. */
static struct lmdb_env *make_file(uint32_t rows, uint32_t large_rows)
{
    char dir[] = "/dev/shm/clockwise-holes-XXXXXX";
    struct lmdb_env *e;

    assert_non_null(mkdtemp(dir));
    assert_int_equal(lmdb_env_create(&e, dir), 0);
    file_remove_dir(dir);
    put_rows(e, LMDB_DATA, rows, SMALL);
    put_rows(e, LMDB_VALUES, large_rows, LARGE_VALUE);
    put_rows(e, LMDB_VALUES, LARGE_ROWS / 2, LARGE_VALUE);
    put_rows(e, LMDB_DATA, ROWS / 100, SMALL);
    put(e, slice_str("last"));
    return e;
}

static void expect_rows(struct lmdb_env *e, enum lmdb_db db, uint32_t count, size_t len)
{
    static uint8_t expected[LARGE_VALUE];
    struct slice value;

    memset(expected, 'x', len);
    assert_int_equal(lmdb_write_begin(e), 0);
    for (uint32_t i = 0; i < count; i++) {
        assert_int_equal(lmdb_write_find(e, db, slice_of(&i, sizeof i), &value), 0);
        assert_true(slice_equal(value, slice_of(expected, len)));
    }
    lmdb_write_abort(e);
}

/* Flip a bit of the file, punch, and undo the flip. Returns whether the damage was reported. */
static bool punch_with_flip(struct lmdb_env *e, struct slice file, size_t at, unsigned bit)
{
    int fd = lmdb_env_fd(e);
    uint8_t flipped = file.data[at] ^ (uint8_t)(1 << bit);

    assert_int_equal(file_write_at(fd, file.data, file.len, 0), 0);
    assert_int_equal(file_write_at(fd, &flipped, 1, at), 0);
    int err = lmdb_tree_punch(fd, LMDB_TREE_NEWEST, 0, true, &(uint64_t){0});

    assert_true(err == 0 || err == -ERR_CORRUPT);
    err = lmdb_holes_punch(e, 0);
    assert_true(err == 0 || err == -ERR_CORRUPT);
    assert_int_equal(file_write_at(fd, file.data + at, 1, at), 0);
    assert_int_equal(lmdb_tree_check(fd, LMDB_TREE_NEWEST), 0);
    expect_rows(e, LMDB_DATA, ROWS, SMALL);
    expect_rows(e, LMDB_VALUES, LARGE_ROWS, LARGE_VALUE);
    return err != 0;
}

static void a_flipped_bit_in_the_free_list_costs_no_row(void **state)
{
    struct lmdb_env *e = make_file(ROWS, LARGE_ROWS);
    size_t len = lmdb_env_bytes(e), page_bytes = FILE_PAGE;
    uint8_t *file = calloc(1, len);
    struct tree free_list;
    unsigned reported = 0;

    (void)state;
    assert_int_equal(file_read_at(lmdb_env_fd(e), file, len, 0, &len), 0);
    memcpy(&free_list, file + lmdb_env_commits(e) % METAS * page_bytes + META_TREES, TREE);
    assert_int_equal(free_list.depth, 1);
    const uint8_t *leaf = file + free_list.root * page_bytes;
    struct entry oldest = {0};

    assert_int_equal(entry_at(leaf, (uint32_t)page_bytes, load16(leaf + HEADER), true, &oldest), 0);
    for (size_t i = 1; i < oldest.bytes / 8; i++)
        for (unsigned bit = 0; bit < 7; bit++)
            reported +=
                punch_with_flip(e, slice_of(file, len), (size_t)(oldest.value - file) + 8 * i, bit);
    assert_true(reported > 0);
    free(file);
    lmdb_env_close(e);
}

static void punching_reads_neither_small_rows_nor_large_values(void **state)
{
    struct lmdb_env *e = make_file(10 * ROWS, 20 * LARGE_ROWS);

    (void)state;
    reads = 0;
    assert_int_equal(lmdb_holes_punch(e, 0), 0);
    assert_in_range(reads, 1, lmdb_env_bytes(e) / FILE_PAGE / 30);
    assert_true(lmdb_holes_bytes(e, lmdb_env_free_bytes(e)) > 0);
    lmdb_env_close(e);
}

static void a_quick_pass_reads_no_table_and_frees_most_pages(void **state)
{
    enum { PAGE_ROWS = 6000, PAGE_VALUE = 4000 };
    struct lmdb_env *e = make_file(ROWS, LARGE_ROWS);

    (void)state;
    lmdb_env_make_room(e, 128 << 20);
    put_rows(e, LMDB_PAGES, PAGE_ROWS, PAGE_VALUE);
    put_rows(e, LMDB_PAGES, PAGE_ROWS / 2, PAGE_VALUE);
    put(e, slice_str("later"));
    reads = 0;
    assert_int_equal(lmdb_tree_punch(lmdb_env_fd(e), LMDB_TREE_NEWEST, 0, true, &(uint64_t){0}), 0);
    assert_in_range(reads, 1, 16);
    assert_true(lmdb_holes_bytes(e, UINT64_MAX) > lmdb_env_free_bytes(e) / 4 * 3);
    expect_rows(e, LMDB_PAGES, PAGE_ROWS, PAGE_VALUE);
    lmdb_env_close(e);
}

static void a_reader_keeps_no_pages_that_were_freed_before_its_snapshot(void **state)
{
    static uint8_t large[1 << 20];
    char dir[] = "/dev/shm/clockwise-holes-XXXXXX";
    struct lmdb_env *e;
    struct slice value;

    (void)state;
    assert_non_null(mkdtemp(dir));
    assert_int_equal(lmdb_env_create(&e, dir), 0);
    file_remove_dir(dir);
    put(e, slice_of(large, sizeof large));
    put(e, slice_str("second"));
    put(e, slice_str("third"));
    assert_int_equal(lmdb_reader_get(e, LMDB_META, slice_str("key"), &value), 0);
    put(e, slice_str("fourth"));
    put(e, slice_str("fifth"));
    assert_int_equal(lmdb_holes_punch(e, 0), -ERR_BUSY);
    assert_true(slice_equal(value, slice_str("third")));
    assert_true(lmdb_holes_bytes(e, sizeof large) >= sizeof large / 2);
    lmdb_env_close(e);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_pages_of_an_old_snapshot_stay_until_its_reader_ends),
        cmocka_unit_test(a_reader_keeps_no_pages_that_were_freed_before_its_snapshot),
        cmocka_unit_test(a_flipped_bit_in_the_free_list_costs_no_row),
        cmocka_unit_test(a_quick_pass_reads_no_table_and_frees_most_pages),
        cmocka_unit_test(punching_reads_neither_small_rows_nor_large_values),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
