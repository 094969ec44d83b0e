/* A file in another LMDB format is refused and left as it is. A damaged meta page is still quarantined. */
#include "store/format.h"
#include "tests/unit/kit/store_kit.h"

#include <dlfcn.h>
#include <fcntl.h>
#include <lmdb.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { KEYS = 50, MAGIC_AT = 16, VERSION_AT = 20, META_BYTES = 152 };

static char dir[256], why[1024];
static int library_major; /* what the library claims to be */
static int library_error; /* what it answers to every file */

char *mdb_version(int *major, int *minor, int *patch)
{
    *major = library_major;
    *minor = library_major == 0 ? 9 : 0;
    *patch = 0;
    return NULL;
}

int mdb_env_open(MDB_env *env, const char *path, unsigned int flags, mdb_mode_t mode)
{
    int (*real)(MDB_env *, const char *, unsigned int, mdb_mode_t) =
        dlsym(RTLD_NEXT, "mdb_env_open");

    return library_error != 0 ? library_error : real(env, path, flags, mode);
}

static int setup(void **state)
{
    (void)state;
    library_major = library_error = 0;
    kit_dir(dir, sizeof dir);
    struct store *s = kit_open(dir);

    for (unsigned n = 0; n < KEYS; n++)
        kit_put(s, n, n);
    kit_flush(s);
    store_close(s);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    kit_remove(dir);
    return 0;
}

/* Move the contents of a meta page of vnode 1 by `shift` bytes, as a larger page header does, and set its version. */
static void change_meta(unsigned page, int shift, uint32_t version)
{
    uint8_t bytes[FILE_PAGE];
    char path[FILE_PATH];
    off_t offset = (off_t)page * FILE_PAGE;

    file_path(path, "%s/vnodes/1/data.mdb", dir);
    int fd = open(path, O_RDWR);

    assert_int_equal(pread(fd, bytes, sizeof bytes, offset), sizeof bytes);
    int from = shift < 0 ? MAGIC_AT - shift : MAGIC_AT;

    memmove(bytes + from + shift, bytes + from, META_BYTES);
    if (shift > 0)
        memset(bytes + MAGIC_AT, 0, (size_t)shift);
    memcpy(bytes + VERSION_AT + (shift > 0 ? shift : 0), &version, sizeof version);
    assert_int_equal(pwrite(fd, bytes, sizeof bytes, offset), sizeof bytes);
    close(fd);
}

static bool has_quarantine(void)
{
    char path[FILE_PATH];

    file_path(path, "%s/quarantine", dir);
    return file_exists(path);
}

static void assert_refused(const char *words)
{
    struct store_conf conf = kit_conf(dir);
    struct store *s;
    uint64_t records;

    assert_int_equal(store_format_check(dir, why, sizeof why), -ERR_VERSION);
    assert_non_null(strstr(why, words));
    assert_int_equal(store_open(&s, &conf), -ERR_VERSION);
    assert_int_equal(store_recover_all(&conf, &records), -ERR_VERSION);
    assert_false(has_quarantine());
}

static void assert_whole(void)
{
    assert_int_equal(store_format_check(dir, why, sizeof why), 0);
    struct store *s = kit_open(dir);

    for (unsigned n = 0; n < KEYS; n++)
        assert_int_equal(kit_get(s, n), n);
    store_close(s);
    assert_false(has_quarantine());
}

static void a_file_of_another_format_is_refused(void **state)
{
    (void)state;
    for (int shift = 0; shift <= 8; shift += 8) {
        change_meta(0, shift, 3);
        change_meta(1, shift, 3);
        assert_refused("vnodes/1/data.mdb");
        change_meta(0, -shift, 1);
        change_meta(1, -shift, 1);
        assert_whole();
    }
}

static void a_library_of_another_version_is_refused(void **state)
{
    (void)state;
    library_major = 1;
    assert_refused("LMDB 1.0.0");
    library_major = 0;
    assert_whole();
}

static void a_library_that_rejects_sound_files_is_refused(void **state)
{
    (void)state;
    library_error = MDB_INVALID;
    assert_refused("rejects");
    library_error = MDB_VERSION_MISMATCH;
    assert_refused("rejects");
    library_error = 0;
    assert_whole();
}

static void another_version_in_one_meta_page_is_damage(void **state)
{
    (void)state;
    for (unsigned page = 0; page < 2; page++) {
        struct store_stats stats;

        change_meta(page, 0, 3);
        assert_int_equal(store_format_check(dir, why, sizeof why), 0);
        struct store *s = kit_open(dir);

        store_stats(s, &stats);
        assert_int_equal(stats.quarantined_vnodes, 1);
        store_close(s);
    }
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_file_of_another_format_is_refused),
        TEST(a_library_of_another_version_is_refused),
        TEST(a_library_that_rejects_sound_files_is_refused),
        TEST(another_version_in_one_meta_page_is_damage),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
