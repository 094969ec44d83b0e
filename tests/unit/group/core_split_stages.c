/* A shard's stored stage in a split. Bad input from a peer or the disk fails the transaction, and not the process. */
#include "core/linearizable/data/data_split.h"

#include "base/row_batch.h"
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
    memory_settle(&db.leader, false);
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

/* Ingest a page whose batch has one row, after flipping the bits of `damage` in it. */
static struct data_split_copy ingest_row(struct data_txn *txn, struct slice key, struct slice value,
                                         uint8_t damage)
{
    const struct stored_value stored = stored_value_plain(value);
    struct data_split_copy copy = {0};
    struct buf batch = {0}, page = {0};
    struct row_batch_writer w;

    row_batch_begin(&w, &batch);
    row_batch_add(&w, key, &stored);
    assert_int_equal(row_batch_end(&w), 0);
    buf_head(&batch)[buf_len(&batch) / 2] ^= damage;
    data_split_join_page(txn, &page, buf_slice(&batch));
    data_split_add_records(txn, &copy, buf_slice(&page));
    buf_free(&batch);
    buf_free(&page);
    return copy;
}

static const uint8_t head_key[17] = {DATA_TABLE_HEAD};

static void a_head_in_a_batch_is_counted_and_keeps_its_elements(void **state)
{
    const struct data_head head = {
        .type = DATA_STRING, .revision = 1, .expiry_ms = 9, .generation = 5, .size = 5000};
    struct data_txn *txn = *state;
    uint8_t bytes[DATA_HEAD_MAX];
    struct data_row_key key;
    struct slice value;

    data_split_begin_copy(txn);
    uint64_t epoch = txn->state.epoch + 1;

    data_txn_put(txn, data_row_garbage(&key, epoch, head.generation), NULL, 0);
    struct data_split_copy copy =
        ingest_row(txn, slice_of(head_key, sizeof head_key),
                   slice_of(bytes, data_row_encode_head(&head, 0, bytes)), 0);

    assert_true(copy.keys == 1 && copy.expiring == 1);
    assert_true(data_txn_get(txn, data_row_head(&key, epoch, (struct hash128){0}), &value));
    assert_true(data_txn_get(txn, data_row_expiry(&key, epoch, 9, (struct hash128){0}), &value));
    assert_false(data_txn_get(txn, data_row_garbage(&key, epoch, head.generation), &value));
    assert_int_equal(txn->error, 0);
}

static void a_malformed_batch_is_refused(void **state)
{
    static const uint8_t element_key[9] = {DATA_TABLE_ELEMENT},
                         deletion_key[3] = {DATA_SPACE_DELETION};
    const struct slice keys[] = {{head_key, sizeof head_key},
                                 {head_key, 5},
                                 {deletion_key, sizeof deletion_key},
                                 {element_key, 8},
                                 {element_key, sizeof element_key}};
    struct data_txn *txn = *state;

    data_split_begin_copy(txn);
    for (size_t i = 0; i < 5; i++) {
        txn->error = 0;
        ingest_row(txn, keys[i], slice_str("no head"), i == 4);
        assert_int_equal(txn->error, -ERR_FORMAT);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_repair_keeps_the_goal_and_the_foreign_keys, begin, end),
        cmocka_unit_test_setup_teardown(a_shard_that_trims_refuses_a_copy, begin, end),
        cmocka_unit_test_setup_teardown(a_key_beside_a_copy_is_an_error, begin, end),
        cmocka_unit_test_setup_teardown(an_unknown_stage_is_damage, begin, end),
        cmocka_unit_test_setup_teardown(a_head_in_a_batch_is_counted_and_keeps_its_elements, begin,
                                        end),
        cmocka_unit_test_setup_teardown(a_malformed_batch_is_refused, begin, end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
