/* After a failed write of a meta page, LMDB writes the page again with its old transaction number and the new roots.
 * The file is sound. It must not be mistaken for one with a flipped bit in that number, nor the other way round. */
#include "tests/unit/kit/store_kit.h"

#include "store/lmdb/lmdb_entry.h"
#include "store/lmdb/lmdb_salvage.h"

#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/syscall.h>

#include <cmocka.h>

enum { ROWS = 300, ROW = 100, SETTLED = 8, PHASES = 4 };

static char dir[256], folder[FILE_PATH];
static uint32_t rows;

/* What happens to the next writes of a meta page: 'f' fails with `failure`, and '.' succeeds. */
static const char *outcomes = "";
static int failure;

ssize_t pwrite(int fd, const void *data, size_t len, off_t offset)
{
    if (offset < (off_t)METAS * FILE_PAGE && *outcomes != 0 && *outcomes++ == 'f') {
        errno = failure;
        return -1;
    }
    return syscall(SYS_pwrite64, fd, data, len, offset);
}

static int commit_rows(struct lmdb_env *e, uint32_t first, uint32_t count, uint8_t version)
{
    uint8_t value[ROW] = {version};

    assert_int_equal(lmdb_write_begin(e), 0);
    for (uint32_t i = first; i < first + count; i++)
        assert_int_equal(lmdb_write_put(e, LMDB_DATA, slice_of(&i, sizeof i), slice_of(value, ROW)),
                         0);
    return lmdb_write_commit(e);
}

/* Row 0 has the number of updates as its version. With `grows`, the last commit extends the file. */
static struct lmdb_env *make_file(uint8_t updates, bool grows)
{
    struct lmdb_env *e;

    kit_remove(folder);
    assert_int_equal(mkdir(folder, 0700), 0);
    assert_int_equal(lmdb_env_create(&e, folder), 0);
    assert_int_equal(commit_rows(e, 0, ROWS, 0), 0);
    for (uint8_t version = 1; version <= updates; version++)
        assert_int_equal(commit_rows(e, 0, 1, version), 0);
    rows = grows ? 2 * ROWS : ROWS;
    if (grows)
        assert_int_equal(commit_rows(e, ROWS, ROWS, 0), 0);
    return e;
}

static void fail_commit(struct lmdb_env *e, uint32_t count, const char *writes, int error)
{
    outcomes = writes;
    failure = error;
    assert_int_equal(commit_rows(e, 0, count, UINT8_MAX), error == EIO ? -ERR_IO : -ERR_DISKFULL);
    lmdb_env_close(e);
    outcomes = "";
}

struct salvaged {
    uint32_t rows;
    uint8_t version;
};

static int note_row(void *arg, struct slice key, struct slice value)
{
    struct salvaged *s = arg;

    assert_int_equal(key.len, sizeof(uint32_t));
    if (s->rows++ == 0)
        s->version = value.data[0];
    return 0;
}

static void expect_salvage(uint8_t version, bool damaged)
{
    struct lmdb_ruin ruin = {0};
    struct lmdb_salvage *file;
    struct salvaged found = {0};

    assert_int_equal(lmdb_ruin_open(&ruin, folder), 0);
    assert_int_equal(lmdb_salvage_open(&ruin, &file), 0);
    assert_int_equal(lmdb_salvage_scan(file, LMDB_DATA, note_row, &found), 0);
    assert_int_equal(lmdb_salvage_is_damaged(file), damaged);
    assert_int_equal(found.rows, rows);
    assert_int_equal(found.version, version);
    lmdb_salvage_close(file);
    lmdb_ruin_close(&ruin);
}

static struct lmdb_env *expect_sound(uint8_t version)
{
    struct lmdb_env *e;
    struct slice value;

    assert_int_equal(lmdb_env_open_offline(&e, folder), 0);
    lmdb_env_close(e);
    assert_int_equal(lmdb_env_open(&e, folder), 0);
    assert_int_equal(lmdb_reader_count(e, LMDB_DATA), rows);
    assert_int_equal(lmdb_reader_get(e, LMDB_DATA, slice_of(&(uint32_t){0}, 4), &value), 0);
    assert_int_equal(value.data[0], version);
    lmdb_reader_reset(e);
    expect_salvage(version, false);
    return e;
}

static void a_file_stays_sound_however_often_its_meta_page_cannot_be_written(void **state)
{
    (void)state;
    for (uint8_t updates = 1; updates < (uint8_t)(SETTLED + PHASES); updates++) {
        fail_commit(make_file(updates, false), 1, "f", EIO);
        fail_commit(expect_sound(updates), 1, "f", ENOSPC);
        fail_commit(expect_sound(updates), 3 * ROWS, "f", EIO);
        struct lmdb_env *e = expect_sound(updates);

        assert_int_equal(commit_rows(e, 0, 1, 0), 0);
        lmdb_env_close(e);
        lmdb_env_close(expect_sound(0));
    }
}

/* With "f.f", the page stays as LMDB has left it, as after a kill or in a file of an earlier release. */
static void the_page_that_lmdb_leaves_is_recognised_unless_a_flipped_bit_explains_it(void **state)
{
    (void)state;
    for (unsigned updates = SETTLED; updates < SETTLED + PHASES; updates++) {
        uint8_t version = (uint8_t)updates;

        fail_commit(make_file(version, true), 1, "f.f", EIO);
        lmdb_env_close(expect_sound(version));
        fail_commit(make_file(version, false), 3 * ROWS, "f.f", EIO);
        lmdb_env_close(expect_sound(version));

        struct lmdb_env *e = make_file(version, false);
        uint64_t last = lmdb_env_commits(e);

        fail_commit(e, 1, "f.f", EIO);
        if (((last + 1) ^ (last - 1)) == 2)
            expect_salvage(UINT8_MAX, true);
        else
            lmdb_env_close(expect_sound(version));
    }
}

static void flip_transaction_bit(uint64_t page, unsigned bit)
{
    uint64_t txn = 0, at = page * (uint64_t)FILE_PAGE + META_END - sizeof txn;
    char path[FILE_PATH];

    file_path(path, "%s/data.mdb", folder);
    int fd = open(path, O_RDWR | O_CLOEXEC);

    assert_int_equal(file_read_at(fd, &txn, sizeof txn, at, &(size_t){0}), 0);
    txn ^= UINT64_C(1) << bit;
    assert_int_equal(file_write_at(fd, &txn, sizeof txn, at), 0);
    close(fd);
}

static void a_flipped_bit_in_a_transaction_number_never_undoes_a_commit(void **state)
{
    (void)state;
    for (unsigned updates = SETTLED; updates < SETTLED + PHASES; updates++)
        for (unsigned flip = 0; flip < METAS * 5; flip++) {
            struct lmdb_env *e = make_file((uint8_t)updates, false);
            struct slice value;

            lmdb_env_close(e);
            flip_transaction_bit(flip % METAS, flip / METAS);
            expect_salvage((uint8_t)updates, true);
            int err = lmdb_env_open(&e, folder);

            if (err == -ERR_CORRUPT)
                continue;
            assert_int_equal(err, 0);
            assert_int_equal(lmdb_reader_get(e, LMDB_DATA, slice_of(&(uint32_t){0}, 4), &value), 0);
            assert_int_equal(value.data[0], updates);
            lmdb_env_close(e);
        }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_file_stays_sound_however_often_its_meta_page_cannot_be_written),
        cmocka_unit_test(the_page_that_lmdb_leaves_is_recognised_unless_a_flipped_bit_explains_it),
        cmocka_unit_test(a_flipped_bit_in_a_transaction_number_never_undoes_a_commit),
    };

    kit_dir(dir, sizeof dir);
    file_path(folder, "%s/1", dir);
    int failed = cmocka_run_group_tests(tests, NULL, NULL);

    kit_remove(dir);
    return failed;
}
