/* Transactions: the state row, the work limits, and the only calls of the keyspace's row callbacks
 * on a leader. Every write goes to the keyspace and to the effects. Pure. */
#include "core/linearizable/data/data_txn.h"

#include "base/check.h"
#include "base/err.h"
#include "core/limits.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_effects.h"

#define COUNTER_MAX (((uint64_t)1 << DATA_COUNTER_BITS) - 1)

#define GROW_ONCE_BYTES ((size_t)1 << 20)

static void fail_with(struct data_txn *txn, int error, const char *text)
{
    ASSERT(error < 0);
    if (txn->error != 0)
        return;
    txn->error = error;
    txn->failure = text;
}

static const char *failure_text(int error)
{
    switch (-error) {
    case ERR_CORRUPT:
        return "ERR this replica's data is damaged; nothing was changed";
    case ERR_VERSION:
        return "ERR this database was written by a newer version; nothing was changed";
    case ERR_LIMIT:
        return DATA_TOO_MUCH;
    case ERR_EXISTS:
        return "ERR another key has the same hash; nothing was changed. Use a different key name";
    case ERR_NOMEM:
        return "OOM the server is out of memory; nothing was changed";
    default:
        return "ERR the storage engine failed; nothing was changed";
    }
}

void data_txn_fail(struct data_txn *txn, int error)
{
    fail_with(txn, error, failure_text(error));
}

static bool spend(struct data_txn *txn, uint64_t *left, uint64_t amount)
{
    if (amount > *left)
        data_txn_fail(txn, -ERR_LIMIT);
    else
        *left -= amount;
    return txn->error == 0;
}

bool data_txn_charge(struct data_txn *txn, uint64_t bytes)
{
    txn->work += bytes;
    return spend(txn, &txn->bytes_left, bytes);
}

/* Counts one access. */
static bool pause_is_due(struct data_txn *txn)
{
    txn->work += DATA_ACCESS_WORK;
    return txn->work >= txn->keyspace->pause_work && txn->keyspace->pause != NULL &&
           txn->error == 0;
}

/* Returns whether the host's slices and cursor have become invalid. */
static bool pause_now(struct data_txn *txn)
{
    int rc = txn->keyspace->pause(txn->keyspace->context, txn->work);

    txn->work = 0;
    if (rc < 0)
        data_txn_fail(txn, rc);
    return rc == DATA_PAUSED;
}

bool data_txn_pause(struct data_txn *txn)
{
    if (pause_is_due(txn))
        pause_now(txn);
    return txn->error == 0;
}

/* The key may point into the previous row, so it moves to *copy first. */
static bool pause_with_key(struct data_txn *txn, struct slice *key, struct data_row_key *copy)
{
    if (!pause_is_due(txn))
        return false;
    copy->len = 0;
    *key = data_row_add_bytes(copy, *key);
    return pause_now(txn);
}

static bool found(struct data_txn *txn, int rc)
{
    if (rc != 0 && rc != -ERR_NOTFOUND)
        data_txn_fail(txn, rc);
    return rc == 0;
}

bool data_txn_read(struct data_txn *txn, struct slice key, struct slice *value)
{
    const struct data_keyspace *keyspace = txn->keyspace;
    struct data_row_key copy;

    pause_with_key(txn, &key, &copy);
    return data_txn_charge(txn, key.len) &&
           found(txn, keyspace->get(keyspace->context, key, value)) &&
           data_txn_charge(txn, value->len);
}

bool data_txn_get(struct data_txn *txn, struct slice key, struct slice *value)
{
    return spend(txn, &txn->rows_left, 1) && data_txn_read(txn, key, value);
}

static bool accept_row(struct data_txn *txn, struct slice prefix, const struct data_row *row)
{
    txn->cursor = row->key;
    return row->key.len >= prefix.len && slice_equal(slice_of(row->key.data, prefix.len), prefix) &&
           data_txn_charge(txn, row->key.len + row->value.len);
}

bool data_txn_seek(struct data_txn *txn, struct slice prefix, struct slice from,
                   struct data_row *row)
{
    const struct data_keyspace *keyspace = txn->keyspace;
    struct data_row_key copy;

    pause_with_key(txn, &from, &copy);
    return spend(txn, &txn->rows_left, 1) &&
           found(txn, keyspace->seek(keyspace->context, from, row)) && accept_row(txn, prefix, row);
}

bool data_txn_next(struct data_txn *txn, struct slice prefix, struct data_row *row)
{
    const struct data_keyspace *keyspace = txn->keyspace;
    struct slice at = txn->cursor;
    struct data_row_key copy;

    if (pause_with_key(txn, &at, &copy) && txn->error == 0 &&
        !(found(txn, keyspace->seek(keyspace->context, at, row)) && slice_equal(row->key, at)))
        data_txn_fail(txn, -ERR_CORRUPT);
    return txn->error == 0 && found(txn, keyspace->next(keyspace->context, row)) &&
           accept_row(txn, prefix, row);
}

/* Growing step by step would copy megabytes between two pauses. Unused room takes no memory. */
void data_txn_grow(struct buf *b, size_t len)
{
    if (buf_len(b) + len > GROW_ONCE_BYTES && b->capacity < LIMIT_DATA_EFFECTS)
        (void)buf_reserve(b, LIMIT_DATA_EFFECTS);
}

static void change_row(struct data_txn *txn, enum data_effect_kind kind, struct slice key,
                       const struct slice *parts, size_t count)
{
    const struct data_keyspace *keyspace = txn->keyspace;
    struct data_effect effect;
    size_t len = 0;

    if (!spend(txn, &txn->rows_left, 1))
        return;
    for (size_t i = 0; i < count; i++)
        len += parts[i].len;
    txn->work += len;
    data_txn_grow(txn->effects, len);
    /* The host gets the copy in the effects, so both always hold the same bytes. */
    int rc = data_effects_add(txn->effects, kind, key, parts, count, &effect);
    if (rc == 0 && buf_len(txn->effects) - txn->effects_start > LIMIT_DATA_EFFECTS)
        rc = -ERR_LIMIT;
    if (rc == 0 && !data_txn_pause(txn))
        return;
    if (rc == 0 && kind == DATA_EFFECT_PUT)
        rc = keyspace->put(keyspace->context, effect.row.key, effect.row.value);
    else if (rc == 0)
        rc = keyspace->del(keyspace->context, effect.row.key);
    if (rc != 0)
        data_txn_fail(txn, rc);
}

void data_txn_put(struct data_txn *txn, struct slice key, const struct slice *parts, size_t count)
{
    change_row(txn, DATA_EFFECT_PUT, key, parts, count);
}

void data_txn_delete(struct data_txn *txn, struct slice key)
{
    change_row(txn, DATA_EFFECT_DELETE, key, NULL, 0);
}

uint64_t data_txn_revision(struct data_txn *txn)
{
    if (txn->has_revision)
        return txn->state.revision;
    txn->has_revision = true;
    if ((txn->state.revision & COUNTER_MAX) == COUNTER_MAX)
        fail_with(txn, -ERR_LIMIT, "ERR this database has used all revisions of its era");
    else
        txn->state.revision++;
    return txn->state.revision;
}

uint8_t *data_txn_scratch(struct data_txn *txn, size_t len)
{
    uint8_t *memory = txn->error == 0 ? buf_reserve(&txn->scratch, len > 0 ? len : 1) : NULL;

    if (memory == NULL)
        data_txn_fail(txn, -ERR_NOMEM);
    return memory;
}

static void load_state(struct data_txn *txn)
{
    struct data_row_key key;
    struct data_row row;
    struct slice value;

    if (data_txn_get(txn, data_row_space(&key, DATA_SPACE_STATE), &value)) {
        int rc = data_row_decode_state(value, &txn->state);

        if (rc != 0) {
            txn->state = (struct data_state){0};
            data_txn_fail(txn, rc);
        }
        return;
    }
    /* Without this check, a lost state row would make every key look absent. */
    if (data_txn_seek(txn, slice_of(NULL, 0), data_row_slice(&key), &row) &&
        row.key.data[0] < DATA_ROW_HOST)
        data_txn_fail(txn, -ERR_CORRUPT);
    txn->state.seed = txn->keyspace->random_bits(txn->keyspace->context);
}

static void save_state(struct data_txn *txn)
{
    uint8_t bytes[DATA_STATE_MAX];
    struct slice value = slice_of(bytes, data_row_encode_state(&txn->state, bytes));
    struct data_row_key key;

    data_txn_put(txn, data_row_space(&key, DATA_SPACE_STATE), &value, 1);
}

void data_begin(struct data_txn *txn, const struct data_keyspace *keyspace, struct buf *effects)
{
    uint64_t now_ms = keyspace->now_ms(keyspace->context);

    ASSERT(now_ms <= INT64_MAX);
    *txn = (struct data_txn){.rows_left = LIMIT_DATA_ROWS,
                             .bytes_left = LIMIT_DATA_READ,
                             .keyspace = keyspace,
                             .effects = effects,
                             .effects_start = buf_len(effects)};
    load_state(txn);
    txn->first_revision = txn->state.revision;
    data_change_open(txn);
    if (now_ms > txn->state.time_ms)
        txn->state.time_ms = now_ms;
}

static void release(struct data_txn *txn)
{
    ASSERT(txn->keyspace != NULL);
    if (txn->keyspace->leader != NULL && txn->bytes_left < LIMIT_DATA_READ)
        txn->keyspace->leader->bytes_read += LIMIT_DATA_READ - txn->bytes_left;
    buf_free(&txn->scratch);
    txn->keyspace = NULL;
}

void data_abort(struct data_txn *txn)
{
    buf_truncate(txn->effects, txn->effects_start);
    if (data_change_is_on(txn))
        buf_truncate(txn->changes.out, txn->changes.start);
    release(txn);
}

int data_end(struct data_txn *txn)
{
    if (buf_len(txn->effects) > txn->effects_start || txn->state.revision != txn->first_revision) {
        data_change_close(txn);
        save_state(txn);
    }
    if (txn->error != 0)
        data_abort(txn);
    else
        release(txn);
    return txn->error;
}

void data_start_era(struct data_txn *txn, uint32_t era)
{
    if (era >= DATA_ERAS || era <= txn->state.revision >> DATA_COUNTER_BITS)
        fail_with(txn, -ERR_INVAL, "ERR the new era is out of range; nothing was changed");
    if (txn->error == 0)
        txn->state.changes_floor = txn->state.revision = (uint64_t)era << DATA_COUNTER_BITS;
}

void data_rewind_time(struct data_txn *txn)
{
    uint64_t now_ms = txn->keyspace->now_ms(txn->keyspace->context);

    ASSERT(now_ms <= txn->state.time_ms);
    txn->state.time_ms = now_ms;
    save_state(txn);
}
