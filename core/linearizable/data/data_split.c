/* The rows of a split: a new shard ingests its copy, and an old one deletes the keys that have moved. See
 * core/linearizable/data/data_split.h. */
#include "core/linearizable/data/data_split.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/limits.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_key.h"
#include "core/linearizable/data/data_stage.h"
#include "core/planted.h"

#define TRIM_BYTES (1u << 20) /* that one step reads */

#define BATCH_MARK 0 /* is no kind of effect */

#define DELETION_KEY_BYTES   3
#define GENERATION_KEY_BYTES 9
#define HEAD_KEY_BYTES       17

struct slice data_split_row(struct data_row_key *key)
{
    data_row_space(key, DATA_SPACE_INTENTS);
    return data_row_add_number(key, DATA_SPLIT_TABLE, 1);
}

bool data_split_decode(struct slice value, struct data_split *split)
{
    return data_split_unpack(&value, split) && value.len == 0 &&
           split->goal.bits <= LIMIT_SHARD_BITS && split->goal.ordered <= 1 &&
           split->goal.failure < DATA_SPLIT_FAILURES && split->copy.expiring <= split->copy.keys;
}

struct data_split data_split_load(struct data_txn *txn)
{
    struct data_split split;
    struct data_row_key key;
    struct slice value;

    if (!data_txn_get(txn, data_split_row(&key), &value))
        return (struct data_split){0};
    if (data_split_decode(value, &split))
        return split;
    data_txn_fail(txn, -ERR_CORRUPT);
    return (struct data_split){0};
}

void data_split_save(struct data_txn *txn, const struct data_split *split)
{
    struct slice value = VARINT_RECORD_BYTES(data_split, split);
    struct data_row_key key;

    data_txn_put(txn, data_split_row(&key), &value, 1);
}

/* Stages. */

static const struct {
    enum data_split_stage from;
    enum data_split_event event;
    enum data_split_stage to;
} transitions[] = {
    {DATA_STAGE_SETTLED, DATA_SPLIT_BEGIN_COPY, DATA_STAGE_COPYING},
    {DATA_STAGE_SETTLED, DATA_SPLIT_BEGIN_TRIM, DATA_STAGE_TRIMMING},
    {DATA_STAGE_SETTLED, DATA_SPLIT_END_TRIM, DATA_STAGE_SETTLED},
    {DATA_STAGE_SETTLED, DATA_SPLIT_FREEZE, DATA_STAGE_FROZEN},
    {DATA_STAGE_COPYING, DATA_SPLIT_END_COPY, DATA_STAGE_SETTLED},
    {DATA_STAGE_TRIMMING, DATA_SPLIT_BEGIN_TRIM, DATA_STAGE_TRIMMING},
    {DATA_STAGE_TRIMMING, DATA_SPLIT_END_TRIM, DATA_STAGE_SETTLED},
    {DATA_STAGE_TRIMMING, DATA_SPLIT_FREEZE, DATA_STAGE_FROZEN_UNTRIMMED},
    {DATA_STAGE_FROZEN, DATA_SPLIT_BEGIN_TRIM, DATA_STAGE_FROZEN_UNTRIMMED},
    {DATA_STAGE_FROZEN, DATA_SPLIT_END_TRIM, DATA_STAGE_FROZEN},
    {DATA_STAGE_FROZEN, DATA_SPLIT_FREEZE, DATA_STAGE_FROZEN},
    {DATA_STAGE_FROZEN, DATA_SPLIT_THAW, DATA_STAGE_SETTLED},
    {DATA_STAGE_FROZEN_UNTRIMMED, DATA_SPLIT_BEGIN_TRIM, DATA_STAGE_FROZEN_UNTRIMMED},
    {DATA_STAGE_FROZEN_UNTRIMMED, DATA_SPLIT_END_TRIM, DATA_STAGE_FROZEN},
    {DATA_STAGE_FROZEN_UNTRIMMED, DATA_SPLIT_FREEZE, DATA_STAGE_FROZEN_UNTRIMMED},
    {DATA_STAGE_FROZEN_UNTRIMMED, DATA_SPLIT_THAW, DATA_STAGE_TRIMMING},
};

void data_split_advance(struct data_txn *txn, enum data_split_event event)
{
    uint64_t goal = txn->state.splitting & DATA_SPLIT_HAS_GOAL;
    uint64_t stage = txn->state.splitting & ~goal;
    bool is_known = false;

    for (size_t i = 0; i < sizeof transitions / sizeof *transitions; i++) {
        is_known |= transitions[i].from == stage;
        if (transitions[i].from == stage && transitions[i].event == event) {
            txn->state.splitting = goal | transitions[i].to;
            return;
        }
    }
    data_txn_fail(txn, is_known ? -ERR_FORMAT : -ERR_CORRUPT);
}

/* The copy. */

void data_split_discard_copy(struct data_txn *txn)
{
    struct data_state *state = &txn->state;

    if (!(state->splitting & DATA_SPLIT_COPIES))
        return;
    /* Only a malformed intent puts a key beside a copy. */
    if (state->keys > 0)
        data_txn_fail(txn, -ERR_FORMAT);
    data_split_advance(txn, DATA_SPLIT_END_COPY);
    /* Skip the copy's epoch. The next copy would otherwise inherit keys that have been deleted since. */
    if (!COORD_BUG(GROUP_SPLIT_KEEPS_OLD_COPY))
        state->epoch += 2;
    state->revision = max_u64(state->revision, state->epoch);
    data_txn_save_state(txn);
}

void data_split_begin_copy(struct data_txn *txn)
{
    ASSERT(txn->state.shard_bits == 0 && txn->state.keys == 0 && !txn->state.loading);
    data_split_discard_copy(txn);
    data_split_advance(txn, DATA_SPLIT_BEGIN_COPY);
}

/* RENAME can bring a value whose elements an earlier page has marked as garbage. */
static void keep_elements(struct data_txn *txn, const struct data_head *head)
{
    struct data_row_key key;

    if (head->generation != 0 && !COORD_BUG(GROUP_SPLIT_RENAMED_STAYS_GARBAGE) &&
        data_txn_get(txn, data_row_garbage(&key, data_staged_epoch(txn), head->generation),
                     &(struct slice){0}))
        data_txn_delete(txn, data_row_slice(&key));
}

/* A key with a lease fails the split later. */
static bool put_head(struct data_txn *txn, struct data_split_copy *copy, struct hash128 id,
                     struct slice value)
{
    struct slice name, inline_value;
    struct data_row_key key;
    struct data_head head;

    if (data_row_decode_head(value, &head, &name, &inline_value) != 0)
        return false;
    data_txn_put(txn, data_row_head(&key, data_staged_epoch(txn), id), &value, 1);
    data_key_index_staged(txn, data_staged_epoch(txn), id, &head);
    keep_elements(txn, &head);
    copy->keys++;
    copy->expiring += head.expiry_ms != 0;
    return true;
}

/* The row key of a record. False if it belongs to no table of a copy. */
static bool staged_key(const struct data_txn *txn, struct slice from, struct data_row_key *key)
{
    uint8_t table = from.data[0];

    if (table == DATA_SPACE_DELETION && from.len == DELETION_KEY_BYTES)
        data_row_space(key, DATA_SPACE_DELETION);
    else if ((table == DATA_TABLE_HEAD && from.len == HEAD_KEY_BYTES) ||
             (table == DATA_TABLE_GARBAGE && from.len == GENERATION_KEY_BYTES) ||
             (table == DATA_TABLE_ELEMENT && from.len >= GENERATION_KEY_BYTES &&
              from.len - 1 <= DATA_ROW_KEY_MAX - DATA_TABLE_PREFIX))
        data_row_table(key, data_staged_epoch(txn), table);
    else
        return false;
    data_row_add_bytes(key, slice_of(from.data + 1, from.len - 1));
    return true;
}

static bool add_record(struct data_txn *txn, struct data_split_copy *copy,
                       const struct data_effect *record)
{
    bool deletes = record->kind == DATA_EFFECT_DELETE;
    struct slice from = record->row.key;
    struct data_row_key key;

    if (from.len == HEAD_KEY_BYTES && from.data[0] == DATA_TABLE_HEAD) {
        struct hash128 id = {load_be64(from.data + 1), load_be64(from.data + 9)};

        data_key_unstage(txn, id, deletes, &copy->keys, &copy->expiring);
        return deletes || put_head(txn, copy, id, record->row.value);
    }
    if (!staged_key(txn, from, &key))
        return false;
    if (deletes)
        data_txn_delete(txn, data_row_slice(&key));
    else
        data_txn_put(txn, data_row_slice(&key), &record->row.value, 1);
    return true;
}

/* Give the rows their whole keys. Heads and elements keep their order then. */
static int stage_rows(struct data_txn *txn, struct row_batch rows, struct buf *out)
{
    struct row_batch_writer w;
    struct stored_value value;
    struct buf scratch = {0};
    struct data_row_key key;
    struct data_head head;
    struct slice from, name;
    int rc = 0;

    row_batch_begin(&w, out);
    while (rc == 0 && data_txn_pause(txn) && row_batch_next(&rows, &from, &value)) {
        bool is_head = from.data[0] == DATA_TABLE_HEAD;

        if ((!is_head && from.data[0] != DATA_TABLE_ELEMENT) || !staged_key(txn, from, &key))
            rc = -ERR_FORMAT;
        else if (is_head && (rc = data_stage_decode_head(&value, &scratch, &head, &name)) == 0)
            keep_elements(txn, &head);
        if (rc == 0)
            row_batch_add(&w, data_row_slice(&key), &value);
    }
    buf_free(&scratch);
    return rc != 0 ? rc : row_batch_end(&w);
}

/* A member has read the values from its runs, so nobody expands them here. */
static void add_batch(struct data_txn *txn, struct data_split_copy *copy, struct slice bytes)
{
    struct buf staged = {0};
    struct row_batch rows;
    int rc = row_batch_open(&rows, bytes);

    /* Growing step by step would copy it several times. */
    if (rc == 0)
        (void)buf_reserve(&staged,
                          bytes.len + (size_t)rows.rows * DATA_TABLE_PREFIX + DICTIONARY_MAX);
    if (rc == 0 && (rc = stage_rows(txn, rows, &staged)) == 0 &&
        (rc = row_batch_open(&rows, buf_slice(&staged))) == 0) {
        data_stage_index_batch(txn, rows, &copy->keys, &copy->expiring);
        data_txn_put_batch(txn, buf_slice(&staged));
    }
    if (rc != 0)
        data_txn_fail(txn, rc == -ERR_NOMEM ? rc : -ERR_FORMAT);
    buf_free(&staged);
}

void data_split_join_page(struct data_txn *txn, struct buf *records, struct slice batch)
{
    if (batch.len > 0 && (buf_append(records, &(uint8_t){BATCH_MARK}, 1) != 0 ||
                          buf_append(records, batch.data, batch.len) != 0))
        data_txn_fail(txn, -ERR_NOMEM);
}

void data_split_add_records(struct data_txn *txn, struct data_split_copy *copy,
                            struct slice records)
{
    struct data_effect record;

    ASSERT(txn->state.splitting & DATA_SPLIT_COPIES || txn->error != 0);
    while (records.len > 0 && records.data[0] != BATCH_MARK && txn->error == 0)
        if (data_effects_next(&records, &record) != 0 || !add_record(txn, copy, &record))
            data_txn_fail(txn, -ERR_FORMAT);
    if (records.len > 0 && txn->error == 0)
        add_batch(txn, copy, slice_of(records.data + 1, records.len - 1));
}

/* Trimming. */

void data_split_begin_trim(struct data_txn *txn)
{
    struct data_split split = data_split_load(txn);

    split.trim_position = 0;
    data_split_save(txn, &split);
    data_split_advance(txn, DATA_SPLIT_BEGIN_TRIM);
    data_count_restart(&txn->state);
}

struct foreign_key {
    struct hash128 id;
    struct data_head head;
};

bool data_split_trim_step(struct data_txn *txn, uint32_t most)
{
    struct data_state *state = &txn->state;

    if (!(state->splitting & DATA_SPLIT_TRIMS))
        return false;
    struct data_split split = data_split_load(txn);
    struct foreign_key foreign[LIMIT_DATA_STEP];
    struct data_row_key table, from;
    struct slice prefix = data_row_table(&table, state->epoch, DATA_TABLE_HEAD), name;
    struct hash128 id = {.high = split.trim_position};
    struct data_head head;
    struct data_row row;
    size_t count = 0, bytes = 0;

    ASSERT(most > 0 && most <= LIMIT_DATA_STEP);
    data_txn_omit_values(txn, true);
    bool more = data_txn_seek(txn, prefix, data_row_head(&from, state->epoch, id), &row);

    /* A delete would move the cursor, so the keys are listed first. */
    for (uint32_t seen = 0; more && data_txn_row_id(txn, row.key, &id) &&
                            data_key_decode(txn, id, row.value, &head, &name);
         seen++, more = data_txn_next(txn, prefix, &row)) {
        if (count == most ||
            ((seen >= 2 * most || bytes >= TRIM_BYTES) && id.high > split.trim_position))
            break;
        bytes += row.value.len;
        if (!data_split_is_foreign(txn, name))
            continue;
        foreign[count++] = (struct foreign_key){id, head};
        txn->reclaimed_bytes += row.value.len;
    }
    data_txn_omit_values(txn, false);
    for (size_t i = 0; i < count; i++)
        data_key_drop_foreign(txn, foreign[i].id, &foreign[i].head);
    split.trim_position = id.high;
    data_split_save(txn, &split);
    if (!more) {
        data_split_advance(txn, DATA_SPLIT_END_TRIM);
        state->foreign_keys = state->foreign_expiring = 0;
    }
    return more && txn->error == 0;
}
