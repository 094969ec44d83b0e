/* A file in another LMDB format is refused and left as it is. A damaged meta page is still quarantined. */
#include "base/varint.h"
#include "store/format.h"
#include "store/journal/journal_format.h"
#include "store/lmdb/lmdb_call.h"
#include "store/lmdb/lmdb_env.h"
#include "store/snapshot/snapshot.h"
#include "tests/unit/kit/store_kit.h"

#include <dlfcn.h>
#include <fcntl.h>
#include <lmdb.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { KEYS = 50, MAGIC_AT = 16, VERSION_AT = 20, META_BYTES = 152 };

static char dir[256], why[1024];
static bool hides_map;                   /* it keeps the address of its map in an unknown place */
static int library_major, library_patch; /* what the library claims to be */
static int library_error;                /* what it answers to every file */

char *mdb_version(int *major, int *minor, int *patch)
{
    *major = library_major;
    *minor = library_major == 0 ? 9 : 0;
    *patch = library_patch;
    return NULL;
}

int mdb_env_open(MDB_env *env, const char *path, unsigned int flags, mdb_mode_t mode)
{
    int (*real)(MDB_env *, const char *, unsigned int, mdb_mode_t) =
        dlsym(RTLD_NEXT, "mdb_env_open");

    return library_error != 0 ? library_error : real(env, path, flags, mode);
}

int mdb_get(MDB_txn *txn, MDB_dbi dbi, MDB_val *key, MDB_val *value)
{
    static uint8_t room[2 << 16];
    int (*real)(MDB_txn *, MDB_dbi, MDB_val *, MDB_val *) = dlsym(RTLD_NEXT, "mdb_get");
    int rc = real(txn, dbi, key, value);

    if (rc == 0 && hides_map) {
        size_t page_bytes = FILE_PAGE, at = (uintptr_t)value->mv_data % page_bytes;
        uint8_t *copy = room + -(uintptr_t)room % page_bytes;

        memcpy(copy, (uint8_t *)value->mv_data - at, page_bytes);
        value->mv_data = copy + at;
    }
    return rc;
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

static void assert_store_refuses(void)
{
    struct store_conf conf = kit_conf(dir);
    struct store *s;
    uint64_t records;

    assert_int_equal(store_open(&s, &conf), -ERR_VERSION);
    assert_int_equal(store_recover_all(&conf, &records), -ERR_VERSION);
    assert_false(has_quarantine());
}

static void assert_refused(const char *words)
{
    assert_int_equal(store_format_check(dir, why, sizeof why), -ERR_VERSION);
    assert_non_null(strstr(why, words));
    assert_store_refuses();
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

static void a_library_with_unknown_internals_is_refused(void **state)
{
    (void)state;
    hides_map = true;
    assert_store_refuses();
    assert_int_equal(snapshot_open(&(struct snapshot *){NULL}, dir, 1, KIT_Q), -ERR_VERSION);
    hides_map = false;
    assert_whole();
}

static void only_a_tested_library_is_interrupted(void **state)
{
    (void)state;
    library_patch = 31;
    assert_true(lmdb_call_can_interrupt());
    library_patch = 77;
    assert_false(lmdb_call_can_interrupt());
    assert_whole();
}

/* Flip a bit in the header of the journal's first or last record, and give that record a valid checksum. */
static void change_record(bool last, size_t offset)
{
    static uint8_t bytes[64 << 10];
    struct journal_header header;
    char path[FILE_PATH];
    size_t at = JOURNAL_HEADER;

    file_path(path, "%s/journal/0/000000000001.wal", dir);
    int fd = open(path, O_RDWR);

    memset(bytes, 0, sizeof bytes);
    assert_true(pread(fd, bytes, sizeof bytes, 0) > JOURNAL_HEADER);
    memcpy(&header, bytes, sizeof header);
    for (size_t next = at; last && load_le32(bytes + next) != 0;
         next += journal_padded(load_le32(bytes + next)))
        at = next;
    bytes[at + offset] ^= 0x40;
    store_le64(bytes + at + offsetof(struct journal_record, checksum),
               journal_record_checksum(bytes + at, load_le32(bytes + at), header.nonce));
    assert_int_equal(pwrite(fd, bytes + at, JOURNAL_RECORD, (off_t)at), JOURNAL_RECORD);
    close(fd);
}

static void an_unknown_journal_record_is_neither_damage_nor_a_torn_tail(void **state)
{
    static const size_t fields[] = {offsetof(struct journal_record, type),
                                    offsetof(struct journal_record, zero),
                                    offsetof(struct journal_record, zero2)};

    (void)state;
    for (size_t i = 0; i < 2 * (sizeof fields / sizeof *fields); i++) {
        change_record(i % 2, fields[i / 2]);
        assert_store_refuses();
        change_record(i % 2, fields[i / 2]);
    }
    assert_whole();
}

static void a_longer_meta_row_is_refused(void **state)
{
    uint8_t row[96] = {64};
    char path[FILE_PATH];
    struct lmdb_env *e;

    (void)state;
    store_le64(row + sizeof row - 8, hash64(row, sizeof row - 8));
    file_path(path, "%s/vnodes/1", dir);
    assert_int_equal(lmdb_env_open(&e, path), 0);
    assert_int_equal(lmdb_write_begin(e), 0);
    assert_int_equal(lmdb_write_put(e, LMDB_META, slice_str("vnode"), slice_of(row, sizeof row)),
                     0);
    assert_int_equal(lmdb_write_commit(e), 0);
    lmdb_env_close(e);
    assert_store_refuses();
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_file_of_another_format_is_refused),
        TEST(a_library_of_another_version_is_refused),
        TEST(a_library_that_rejects_sound_files_is_refused),
        TEST(another_version_in_one_meta_page_is_damage),
        TEST(a_library_with_unknown_internals_is_refused),
        TEST(only_a_tested_library_is_interrupted),
        TEST(an_unknown_journal_record_is_neither_damage_nor_a_torn_tail),
        TEST(a_longer_meta_row_is_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
