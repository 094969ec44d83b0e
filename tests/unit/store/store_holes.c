/* Holes in an LMDB file that is being read. */
#include "store/lmdb/lmdb_holes.h"

#include "base/err.h"
#include "store/fs/file.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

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

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_pages_of_an_old_snapshot_stay_until_its_reader_ends),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
