/* LMDB files on hosts whose pages are larger than 4 KiB. */
#include "tests/unit/kit/store_kit.h"

#include "store/lmdb/lmdb_env.h"
#include "store/lmdb/lmdb_file.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { ROWS = 300 };

static long host_page;

/* LMDB asks this function too. A sanitizer calls it before it is ready for instrumented code. */
__attribute__((no_sanitize("address", "thread"))) long sysconf(int name)
{
    return name == _SC_PAGESIZE && host_page != 0 ? host_page : __sysconf(name);
}

static uint64_t file_bytes_with(long page)
{
    static const uint8_t value[3000];
    char dir[256], key[KIT_KEY];
    struct lmdb_env *e = NULL;

    kit_dir(dir, sizeof dir);
    host_page = page;
    assert_int_equal(lmdb_env_create(&e, dir), 0);
    host_page = 0;
    assert_int_equal(lmdb_write_begin(e), 0);
    for (unsigned n = 0; n < ROWS; n++)
        assert_int_equal(
            lmdb_write_put(e, LMDB_META, kit_key(n, key), slice_of(value, sizeof value)), 0);
    assert_int_equal(lmdb_write_commit(e), 0);
    lmdb_env_close(e);
    assert_int_equal(lmdb_file_format(dir), LMDB_FORMAT_OURS);
    assert_int_equal(lmdb_env_open(&e, dir), 0);
    uint64_t bytes = lmdb_env_bytes(e);

    lmdb_env_close(e);
    kit_remove(dir);
    return bytes;
}

static void a_new_file_has_the_same_size_on_any_host(void **state)
{
    uint64_t usual = file_bytes_with(FILE_PAGE);

    (void)state;
    assert_true(usual >= (uint64_t)ROWS * FILE_PAGE);
    assert_int_equal(file_bytes_with(16 << 10), usual);
    assert_int_equal(file_bytes_with(64 << 10), usual);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_new_file_has_the_same_size_on_any_host)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
