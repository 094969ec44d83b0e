/* A shard's stored stage in a split. Bad input from a peer or the disk fails the transaction, and not the process. */
#include "core/linearizable/data/data_split.h"

#include "tests/unit/kit/data_kit.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static struct database db;

static int begin(void **state)
{
    database_init(&db, 1);
    *state = database_begin(&db);
    db.txn.state.coordinates = db.txn.state.counts = true;
    db.txn.state.announced_bits = 1;
    return 0;
}

static int end(void **state)
{
    data_abort(*state);
    database_free(&db);
    return 0;
}

static void a_repair_keeps_the_goal_and_the_foreign_keys(void **state)
{
    struct data_txn *txn = *state;

    txn->state.splitting = DATA_SPLIT_HAS_GOAL;
    data_split_advance(txn, DATA_SPLIT_BEGIN_TRIM);
    data_split_advance(txn, DATA_SPLIT_FREEZE);
    data_split_advance(txn, DATA_SPLIT_FREEZE);
    data_split_advance(txn, DATA_SPLIT_BEGIN_TRIM);
    data_split_advance(txn, DATA_SPLIT_THAW);
    assert_int_equal(txn->error, 0);
    assert_int_equal(txn->state.splitting, DATA_SPLIT_HAS_GOAL | DATA_SPLIT_TRIMS);
}

static void a_shard_that_trims_refuses_a_copy(void **state)
{
    struct data_txn *txn = *state;

    data_split_advance(txn, DATA_SPLIT_BEGIN_TRIM);
    data_split_begin_copy(txn);
    data_split_add_records(txn, &(struct data_split_copy){0}, slice_str(""));
    assert_int_equal(txn->error, -ERR_FORMAT);
    assert_int_equal(txn->state.splitting, DATA_STAGE_TRIMMING);
}

static void a_key_beside_a_copy_is_an_error(void **state)
{
    struct data_txn *txn = *state;

    data_split_begin_copy(txn);
    txn->state.keys = 1;
    data_split_discard_copy(txn);
    assert_int_equal(txn->error, -ERR_FORMAT);
}

static void an_unknown_stage_is_damage(void **state)
{
    struct data_txn *txn = *state;

    txn->state.splitting = DATA_SPLIT_COPIES | DATA_SPLIT_TRIMS;
    data_split_discard_copy(txn);
    assert_int_equal(txn->error, -ERR_CORRUPT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_repair_keeps_the_goal_and_the_foreign_keys, begin, end),
        cmocka_unit_test_setup_teardown(a_shard_that_trims_refuses_a_copy, begin, end),
        cmocka_unit_test_setup_teardown(a_key_beside_a_copy_is_an_error, begin, end),
        cmocka_unit_test_setup_teardown(an_unknown_stage_is_damage, begin, end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
