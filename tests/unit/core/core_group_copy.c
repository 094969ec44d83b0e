/* The records that an incremental backup makes of a log's effects. */
#include "core/linearizable/copy/group_copy.h"
#include "core/linearizable/data/data_effects.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static void a_generation_that_one_transaction_discards_and_reclaims_becomes_garbage(void **state)
{
    static struct group_copy copy = {.purpose = GROUP_COPY_BACKUP};
    const uint8_t expected[] = {DATA_TABLE_GARBAGE, 0, 0, 0, 0, 0, 0, 0, 11};
    struct data_effect logged = {.kind = DATA_EFFECT_DELETE}, record;
    struct data_row_key key;
    struct buf records = {0};

    (void)state;
    data_row_space(&copy.scripts, DATA_SPACE_SCRIPTS);
    logged.row.key = data_row_garbage(&key, copy.epoch, 11);
    assert_int_equal(group_copy_add_effect(&copy, &logged, &records), 0);
    struct slice rest = buf_slice(&records);

    assert_int_equal(data_effects_next(&rest, &record), 0);
    assert_int_equal(record.kind, DATA_EFFECT_PUT);
    assert_true(slice_equal(record.row.key, slice_of(expected, sizeof expected)));
    assert_int_equal(rest.len, 0);
    buf_free(&records);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_generation_that_one_transaction_discards_and_reclaims_becomes_garbage),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
