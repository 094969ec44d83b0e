/* The catalog's bounds, and its bytes on the wire and on disk. */
#include "base/err.h"
#include "base/hash.h"
#include "base/rand.h"
#include "base/varint.h"
#include "core/catalog/catalog_library.h"
#include "core/catalog/catalog_sync.h"
#include "core/protocol.h"
#include "store/fs/catalog_file.h"
#include "store/fs/file.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define BYTES(literal) slice_of(literal, sizeof(literal) - 1)

/* Database 1 was flushed at 1. A script was loaded at 2, added again at 3, and used at 4. */
#define CUTOFFS   "\1\0\0\1\0\0\0\0\0\0\0\0\0\0\0\0\0\0"
#define REFERENCE "twenty bytes of SHA1\3\0\0\0\0\0\0\0\2\0\0\0\0\0\0\0\4\0\0\0\0\0\0\0"
#define BATCH     CUTOFFS "\2" REFERENCE "\10return 1"

static struct catalog *catalog;
static struct buf out;

static int set_up(void **state)
{
    (void)state;
    catalog = catalog_new(1, NULL, NULL);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    catalog_free(catalog);
    buf_free(&out);
    return 0;
}

static int add(uint64_t number, enum catalog_origin origin)
{
    struct catalog_name name = {0};

    store_le64(name.b, number);
    return catalog_add(catalog, &name, slice_of(&number, sizeof number), origin, 0);
}

static const struct catalog_script *find(uint64_t number)
{
    return catalog_find_text(catalog, slice_of(&number, sizeof number));
}

static int load(uint64_t number, uint32_t database)
{
    struct catalog_name name = {0};

    store_le64(name.b, number);
    return catalog_load(catalog, &name, slice_of(&number, sizeof number), database, 0);
}

static struct slice encode(void)
{
    buf_clear(&out);
    assert_int_equal(catalog_encode(catalog, &(uint64_t){0}, (struct catalog_texts){.all = true},
                                    SIZE_MAX, &out),
                     0);
    return buf_slice(&out);
}

static void endless_scripts_evict_only_unused_cached_ones_for_good(void **state)
{
    (void)state;
    assert_int_equal(add(0, CATALOG_LOADED) | add(1, CATALOG_CACHED) | add(2, CATALOG_CACHED), 0);
    struct slice old = encode();

    for (uint64_t i = 3; i < 100000; i++) {
        assert_int_equal(add(i, CATALOG_CACHED), 0);
        assert_non_null(find(1));
        catalog_touch(catalog, find(1), 0);
    }
    assert_int_equal(catalog_merge(catalog, old, false), 0);
    assert_true(find(0) != NULL && find(2) == NULL && find(90000) == NULL && find(95000) != NULL);
    assert_true(catalog_head(catalog) < 100200);
}

static void loaded_scripts_are_refused_at_their_limit_until_a_flush(void **state)
{
    uint64_t most = CATALOG_LOADED_BYTES / (CATALOG_LOADED_OVERHEAD + 8);

    (void)state;
    for (uint64_t i = 0; i < most; i++)
        assert_int_equal(add(i, CATALOG_LOADED), 0);
    assert_int_equal(add(most, CATALOG_LOADED), -ERR_LIMIT);
    assert_null(find(most));
    assert_int_equal(add(0, CATALOG_LOADED) | add(most, CATALOG_CACHED), 0);
    catalog_flush(catalog, CATALOG_ALL_DATABASES, 0);
    assert_int_equal(catalog_encoded_bytes(catalog), 0);
    assert_int_equal(add(most, CATALOG_LOADED), 0);
}

#define CHARGE (CATALOG_LOADED_OVERHEAD + 8)

static void evict_all_cached(void)
{
    static uint64_t next = 1000000;

    for (size_t i = 0; i < 2 * CATALOG_CACHED_BYTES / CATALOG_CACHED_OVERHEAD; i++)
        assert_int_equal(add(next++, CATALOG_CACHED), 0);
}

static void a_script_is_evicted_only_after_all_its_loaders_have_flushed(void **state)
{
    (void)state;
    assert_int_equal(load(0, 1) | load(1, 1) | load(1, 2) | add(2, CATALOG_LOADED) | load(2, 1), 0);
    catalog_flush(catalog, 1u << 1, 0);
    assert_int_equal(catalog_loaded_bytes(catalog), 2 * CHARGE);
    assert_true(catalog_is_live(catalog, &find(0)->reference, 2));
    evict_all_cached();
    assert_true(find(0) == NULL && find(1) != NULL && find(2) != NULL);
    /* Database 1 has flushed since its load, so a later load in database 2 does not involve it. */
    assert_int_equal(load(1, 2), 0);
    catalog_flush(catalog, 1u << 2, 0);
    evict_all_cached();
    assert_true(find(1) == NULL && find(2) != NULL);
}

static void a_database_keeps_its_share_when_another_has_used_up_the_limit(void **state)
{
    uint64_t most = CATALOG_LOADED_BYTES / CHARGE, share = CATALOG_LOADED_SHARE / CHARGE;

    (void)state;
    for (uint64_t i = 0; i < most; i++)
        assert_int_equal(load(i, 1), 0);
    assert_int_equal(load(most, 1), -ERR_LIMIT);
    for (uint64_t i = most; i < most + share; i++)
        assert_int_equal(load(i, 2), 0);
    assert_int_equal(load(most + share, 2), -ERR_LIMIT);
    assert_int_equal(load(most, 1), -ERR_LIMIT);
    assert_int_equal(load(0, 1) | load(most, 2) | load(0, 3), 0);
    assert_int_equal(add(most + share, CATALOG_LOADED), -ERR_LIMIT);
    assert_int_equal(add(most + share, CATALOG_RESTORED), 0);
    catalog_flush(catalog, 1u << 1, 0);
    assert_int_equal(catalog_loaded_bytes(catalog), (share + 2) * CHARGE);
    assert_int_equal(load(most + share + 1, 2), 0);
}

static void loads_and_flushes_of_one_database_evict_no_script_that_is_in_use(void **state)
{
    (void)state;
    assert_int_equal(add(0, CATALOG_CACHED), 0);
    for (uint64_t i = 1; i < 30000; i++) {
        assert_int_equal(load(i, 1), 0);
        if (i % 1000 == 0)
            catalog_flush(catalog, 1u << 1, 0);
        assert_non_null(find(0));
        catalog_touch(catalog, find(0), 0);
    }
}

static void a_backup_counts_a_flushed_script_as_cached(void **state)
{
    struct catalog_code code;

    (void)state;
    assert_int_equal(load(0, 1), 0);
    assert_true(catalog_next_code(catalog, &(uint64_t){0}, &code));
    assert_int_equal(code.kind, CATALOG_CODE_LOADED);
    catalog_flush(catalog, 1u << 1, 0);
    assert_true(catalog_next_code(catalog, &(uint64_t){0}, &code));
    assert_int_equal(code.kind, CATALOG_CODE_CACHED);
}

/* It was loaded in database 2 at 2, and in an unknown one at 1. */
#define LOADERS_RECORD "\6\204\200\4\2\1\2" REFERENCE "\10return 1"

static void loaders_keep_their_bytes(void **state)
{
    (void)state;
    for (size_t len = 1; len < sizeof LOADERS_RECORD - 1; len++)
        assert_int_equal(catalog_merge(catalog, slice_of(LOADERS_RECORD, len), false), -ERR_FORMAT);
    assert_int_equal(catalog_merge(catalog, BYTES("\6\4\3\3" REFERENCE), false), -ERR_FORMAT);
    assert_int_equal(catalog_merge(catalog, BYTES("\6\4\2\1" REFERENCE), false), -ERR_FORMAT);
    assert_int_equal(catalog_merge(catalog, BYTES("\6\4\2\3" REFERENCE), false), -ERR_NOTFOUND);
    assert_int_equal(catalog_merge(catalog, BYTES(CUTOFFS LOADERS_RECORD), false), 0);
    assert_true(slice_equal(encode(), BYTES(CUTOFFS LOADERS_RECORD)));
}

static void neither_a_use_nor_a_row_undoes_a_flush(void **state)
{
    (void)state;
    assert_int_equal(add(0, CATALOG_CACHED), 0);
    catalog_flush(catalog, 1u << 3, 0);
    for (uint64_t i = 1; i < 3000; i++)
        assert_int_equal(add(i, CATALOG_CACHED), 0);
    catalog_touch(catalog, find(0), 0);
    assert_int_equal(add(0, CATALOG_FROM_ROW), 0);
    assert_false(catalog_is_live(catalog, &find(0)->reference, 3));
    assert_true(catalog_is_live(catalog, &find(0)->reference, 2));
}

static void a_batch_keeps_its_bytes(void **state)
{
    (void)state;
    assert_int_equal(catalog_merge(catalog, BYTES("\3" REFERENCE), false), -ERR_NOTFOUND);
    assert_int_equal(catalog_merge(catalog, BYTES(BATCH "\3" REFERENCE), false), 0);
    struct catalog_reference r = catalog_find_text(catalog, slice_str("return 1"))->reference;

    assert_true(r.loaded == 2 && r.added == 3 && r.used == 4);
    assert_int_equal(catalog_flushed_databases(catalog), 2);
    assert_true(slice_equal(encode(), BYTES(BATCH)));
}

#define LIBRARY_VERSION "\0\7\0\0\0\0\0\0\0a digest\3lib"
#define LIBRARY_RECORD  "\4" LIBRARY_VERSION "\15\4code\1f\101\4text"

static void a_library_keeps_its_bytes(void **state)
{
    struct catalog_function f;

    (void)state;
    for (size_t len = 1; len < sizeof LIBRARY_RECORD - 1; len++)
        assert_int_equal(catalog_merge(catalog, slice_of(LIBRARY_RECORD, len), false), -ERR_FORMAT);
    assert_int_equal(catalog_merge(catalog, BYTES("\5" LIBRARY_VERSION), false), -ERR_NOTFOUND);
    assert_int_equal(
        catalog_merge(catalog, BYTES(BATCH LIBRARY_RECORD "\5" LIBRARY_VERSION), false), 0);
    assert_int_equal(catalog_library_find(catalog, slice_str("F"), &f)->timestamp, 7);
    assert_int_equal(f.flags, CATALOG_FUNCTION_NO_WRITES | CATALOG_FUNCTION_DESCRIBED);
    assert_true(slice_equal(f.description, slice_str("text")));
    assert_true(slice_equal(encode(), BYTES(BATCH LIBRARY_RECORD)));
}

static int keep_message(void *context, uint32_t peer, struct slice message)
{
    (void)context;
    (void)peer;
    buf_clear(&out);
    return buf_append(&out, message.data, message.len);
}

static void a_message_keeps_its_bytes_and_may_be_garbage(void **state)
{
    struct catalog_sync *s =
        catalog_sync_new(catalog, &(struct catalog_sync_conf){.send = keep_message,
                                                              .peers = 1,
                                                              .local_peers = 1,
                                                              .batch_bytes = 100,
                                                              .probe_ms = 1,
                                                              .timeout_ms = 9});
    uint8_t message[256] = {42}, garbage[sizeof message];
    struct slice rest = BYTES("\11\2\0\7\7\0\5\0\0\6\0\0" BATCH), sent;
    uint64_t session = 0;
    struct rand rand;

    (void)state;
    catalog_sync_set_peer(s, 0, true);
    catalog_sync_turn(s, 0);
    sent = buf_slice(&out);
    assert_true(varint_take(&sent, &session));
    size_t len = 1 + varint_size(session) + rest.len;

    memcpy(varint_store(message + 1, session), rest.data, rest.len);
    assert_int_equal(catalog_sync_receive(s, 0, slice_of(message, len), 0), 0);
    catalog_sync_start(s, CATALOG_CLUSTER);
    catalog_sync_turn(s, 0);
    buf_consume(&out, varint_size(session));
    assert_true(
        slice_equal(buf_slice(&out), BYTES("\52\2\11\0\2\2\7\0\5\0\1\6\0" CUTOFFS "\3" REFERENCE)));
    rand_seed(&rand, 1);
    for (uint64_t ms = 0; ms < 50000; ms++) {
        memcpy(garbage, message, len);
        for (int i = 0; i < 3; i++)
            garbage[rand_below(&rand, len)] = (uint8_t)rand_next(&rand);
        int rc = catalog_sync_receive(s, 0,
                                      slice_of(garbage, ms % 2 ? len : rand_below(&rand, len)), ms);

        assert_true(rc == 0 || rc == -ERR_FORMAT);
        catalog_sync_turn(s, ms);
    }
    catalog_sync_free(s);
}

static int reload(const char *dir)
{
    catalog_free(catalog);
    catalog = catalog_new(1, NULL, NULL);
    return catalog_file_load(dir, catalog, &(uint64_t){0});
}

static void the_file_keeps_its_bytes_and_its_undamaged_blocks(void **state)
{
    const char *tmp = getenv("TMPDIR");
    char dir[FILE_PATH], path[FILE_PATH];
    uint8_t bytes[512];
    uint64_t offset = 0;
    size_t len, first = 20 + BYTES(BATCH).len;

    (void)state;
    file_path(dir, "%s/catalog-XXXXXX", tmp != NULL ? tmp : "/tmp");
    file_path(path, "%s/catalog", mkdtemp(dir));
    assert_int_equal(catalog_file_write(dir, CATALOG_FILE_STAGE, BYTES(BATCH), &offset), 0);
    assert_int_equal(reload(dir), -ERR_NOTFOUND);
    assert_int_equal(add(7, CATALOG_LOADED), 0);
    assert_int_equal(catalog_file_write(dir, CATALOG_FILE_REPLACE, encode(), &offset), 0);
    assert_int_equal(file_load(path, bytes, sizeof bytes, &len), 0);
    assert_memory_equal(bytes, "CWCATLG1\x48\0\0\0", 12);
    assert_int_equal(load_le64(bytes + 12), hash64(BATCH, sizeof BATCH - 1));
    assert_memory_equal(bytes + 20, BATCH, sizeof BATCH - 1);
    for (size_t kept = first; kept <= len; kept++) {
        assert_int_equal(file_replace(dir, "catalog", slice_of(bytes, kept)), 0);
        assert_int_equal(reload(dir), kept == first || kept == len ? 0 : -ERR_CORRUPT);
        assert_non_null(catalog_find_text(catalog, slice_str("return 1")));
        assert_int_equal(find(7) != NULL, kept == len);
    }
    bytes[first - 1] ^= 1;
    assert_int_equal(file_replace(dir, "catalog", slice_of(bytes, len)), 0);
    assert_int_equal(reload(dir), -ERR_CORRUPT);
    assert_true(find(7) != NULL && catalog_find_text(catalog, slice_str("return 1")) != NULL);
    bytes[first - 1] ^= 2; /* a second bit cannot be corrected */
    assert_int_equal(file_replace(dir, "catalog", slice_of(bytes, len)), 0);
    assert_int_equal(reload(dir), -ERR_NOTWHOLE);
    assert_true(find(7) != NULL && catalog_head(catalog) == 1);
    bytes[first - 1] ^= 3;
    bytes[len - 1] ^= 3; /* no power cut does this to the last block */
    assert_int_equal(file_replace(dir, "catalog", slice_of(bytes, len)), 0);
    assert_int_equal(reload(dir), -ERR_NOTWHOLE);
    memset(bytes + first, 0, len - first);
    assert_int_equal(file_replace(dir, "catalog", slice_of(bytes, len)), 0);
    assert_int_equal(reload(dir), -ERR_CORRUPT);
    offset = first;
    assert_int_equal(catalog_file_write(dir, CATALOG_FILE_APPEND, BYTES(CUTOFFS "\77"), &offset),
                     0);
    assert_int_equal(reload(dir), -ERR_VERSION);
    assert_int_equal(catalog_file_verify(dir, catalog), -ERR_VERSION);
    bytes[7] = '2';
    assert_int_equal(file_replace(dir, "catalog", slice_of(bytes, first)), 0);
    assert_int_equal(reload(dir), -ERR_VERSION);
    assert_int_equal(file_remove_dir(dir), 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(endless_scripts_evict_only_unused_cached_ones_for_good),
        TEST(loaded_scripts_are_refused_at_their_limit_until_a_flush),
        TEST(a_script_is_evicted_only_after_all_its_loaders_have_flushed),
        TEST(a_database_keeps_its_share_when_another_has_used_up_the_limit),
        TEST(loads_and_flushes_of_one_database_evict_no_script_that_is_in_use),
        TEST(a_backup_counts_a_flushed_script_as_cached),
        TEST(loaders_keep_their_bytes),
        TEST(neither_a_use_nor_a_row_undoes_a_flush),
        TEST(a_batch_keeps_its_bytes),
        TEST(a_library_keeps_its_bytes),
        TEST(a_message_keeps_its_bytes_and_may_be_garbage),
        TEST(the_file_keeps_its_bytes_and_its_undamaged_blocks),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
