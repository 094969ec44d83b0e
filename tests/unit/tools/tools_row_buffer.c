/* Merging the records of a log for a recovery point (tools/backup/archive/row_buffer.h). */
#include "tools/backup/archive/row_buffer.h"

#include "base/err.h"
#include "base/rand.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_row.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { ROWS = 3000, WRITES = 100000, VALUE_BYTES = 100 };

static struct row_buffer buffer;

static void put(uint8_t table, uint64_t row, uint64_t version)
{
    uint8_t key[9] = {table}, value[VALUE_BYTES] = {0};
    struct buf record = {0};

    store_be64(key + 1, row);
    store_be64(value, version);
    assert_int_equal(data_effects_add(&record, DATA_EFFECT_PUT, slice_of(key, sizeof key),
                                      &(struct slice){value, 8 + version % (VALUE_BYTES - 8)}, 1,
                                      &(struct data_effect){0}),
                     0);
    assert_int_equal(row_buffer_add(&buffer, buf_slice(&record)), 0);
    buf_free(&record);
}

/* 0 at the end. */
static uint64_t take_version(void)
{
    struct data_effect effect;
    struct slice record;

    if (!row_buffer_take(&buffer, &record))
        return 0;
    assert_int_equal(data_effects_next(&record, &effect), 0);
    assert_int_equal(record.len, 0);
    return load_be64(effect.row.value.data);
}

static void the_last_records_stay_in_their_order_and_the_others_take_no_memory(void **state)
{
    static uint64_t rows[WRITES], last[ROWS];
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    for (uint64_t version = 1; version < WRITES; version++) {
        rows[version] = rand_below(&rand, 1 + rand_below(&rand, ROWS));
        last[rows[version]] = version;
        put(DATA_TABLE_HEAD, rows[version], version);
        assert_true(row_buffer_memory(&buffer) < 2 << 20);
    }
    for (uint64_t version = 1; version < WRITES; version++)
        if (last[rows[version]] == version)
            assert_int_equal(take_version(), version);
    assert_int_equal(take_version(), 0);
    row_buffer_free(&buffer);
}

static void a_garbage_row_replaces_the_elements_of_its_generation(void **state)
{
    (void)state;
    put(DATA_TABLE_ELEMENT, 7, 1);
    put(DATA_TABLE_ELEMENT, 8, 2);
    put(DATA_TABLE_HEAD, 7, 3);
    put(DATA_TABLE_GARBAGE, 7, 4);
    for (uint64_t version = 2; version <= 4; version++)
        assert_int_equal(take_version(), version);
    row_buffer_free(&buffer);
}

static void a_malformed_record_is_an_error(void **state)
{
    (void)state;
    assert_int_equal(row_buffer_add(&buffer, slice_str("\1\7key")), -ERR_FORMAT);
    assert_int_equal(take_version(), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_last_records_stay_in_their_order_and_the_others_take_no_memory),
        cmocka_unit_test(a_garbage_row_replaces_the_elements_of_its_generation),
        cmocka_unit_test(a_malformed_record_is_an_error),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
