/* Blocking commands: what they wait for, and which keys have changed. Pure. */
#include "core/linearizable/data/data_wait.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/data/data_lease.h"
#include "core/linearizable/data/data_request.h"

static struct hash128 id_of_argument(const struct data_call *call, uint32_t i)
{
    return hash128_seed(call->argv[i].data, call->argv[i].len, call->txn->state.seed);
}

static void add_id(struct data_txn *txn, struct buf *ids, struct hash128 id)
{
    uint8_t bytes[sizeof id];

    store_le64(store_le64(bytes, id.high), id.low);
    if (buf_append(ids, bytes, sizeof bytes) != 0)
        data_txn_fail(txn, -ERR_NOMEM);
}

void data_call_wait(struct data_call *call, enum data_type type, uint32_t first_key, uint32_t keys,
                    int64_t timeout_ms)
{
    struct data_txn *txn = call->txn;
    struct data_wait *wait = txn->wait;

    ASSERT(type != DATA_NONE && keys > 0 && first_key + keys <= call->argc && timeout_ms >= 0);
    if (wait == NULL)
        return;
    wait->type = type;
    wait->timeout_ms = (uint64_t)timeout_ms;
    /* The ids depend on the seed, which only the first write of a database fixes. */
    if (txn->state.revision == 0)
        data_txn_revision(txn);
    for (uint32_t i = first_key; i < first_key + keys; i++)
        add_id(txn, &wait->keys, id_of_argument(call, i));
}

void data_call_wait_for(struct data_call *call, const struct hash128 *ids, size_t count,
                        int64_t timeout_ms)
{
    struct data_wait *wait = call->txn->wait;

    ASSERT(wait != NULL && timeout_ms >= 0);
    wait->needs_keys = true;
    wait->type = DATA_STRING; /* with needs_keys, any type will do */
    wait->timeout_ms = (uint64_t)timeout_ms;
    for (size_t i = 0; i < count; i++)
        add_id(call->txn, &wait->keys, ids[i]);
}

void data_call_wait_condition(struct data_call *call, struct hash128 condition)
{
    add_id(call->txn, &call->txn->wait->conditions, condition);
}

bool data_wait_take_pattern(struct slice *rest, struct slice *pattern)
{
    return varint_take_string(rest, pattern);
}

void data_call_wait_pattern(struct data_call *call, struct slice pattern)
{
    if (buf_append_string(&call->txn->wait->patterns, pattern) != 0)
        data_txn_fail(call->txn, -ERR_NOMEM);
}

void data_call_wait_as(struct data_call *call, const struct slice *argv)
{
    struct data_wait *wait = call->txn->wait;
    uint8_t protocol =
        call->reply->protocol | (call->txn->reports_lookups ? DATA_REQUEST_COUNTS : 0);

    if (wait != NULL &&
        (data_request_begin(&wait->request, DATA_REQUEST_COMMAND, protocol, 0) != 0 ||
         data_request_add_command(&wait->request, call->argc, argv) != 0))
        data_txn_fail(call->txn, -ERR_NOMEM);
}

void data_call_wait_needs_keys(struct data_call *call)
{
    if (call->txn->wait != NULL)
        call->txn->wait->needs_keys = true;
}

bool data_call_skips_key(const struct data_call *call, uint32_t i)
{
    return data_call_is_woken(call) &&
           !hash128_equal(id_of_argument(call, i), call->txn->wait->ready);
}

bool data_wait_row_is_key(const struct data_row *row, struct hash128 *id)
{
    uint64_t halves[2];

    if (row->key.data[0] != DATA_SPACE_EPOCH || !data_row_numbers(row->key, 2, halves) ||
        row->key.data[DATA_TABLE_PREFIX - 1] != DATA_TABLE_HEAD)
        return false;
    *id = (struct hash128){.high = halves[0], .low = halves[1]};
    return true;
}

bool data_wait_row_is_awaited(const struct data_effect *effect)
{
    struct slice key = effect->row.key;

    return key.data[0] == DATA_SPACE_LEASES && key.len > 1 &&
           (key.data[1] == DATA_LEASE_LOCK ||
            key.data[1] == (effect->kind == DATA_EFFECT_DELETE ? DATA_LEASE : DATA_LEASE_HELD));
}

bool data_wait_row_is_state(const struct data_row *row, uint64_t *epoch)
{
    struct data_state state;

    if (row->key.data[0] != DATA_SPACE_STATE || data_row_decode_state(row->value, &state) != 0)
        return false;
    *epoch = state.epoch;
    return true;
}

bool data_wait_peek_key(struct data_txn *txn, struct hash128 id, struct data_key *key)
{
    struct slice value, name, inline_value;
    struct data_row_key row;

    if (!data_txn_get(txn, data_row_head(&row, txn->state.epoch, id), &value))
        return false;
    if (data_row_decode_head(value, &key->head, &name, &inline_value) != 0) {
        data_txn_fail(txn, -ERR_CORRUPT);
        return false;
    }
    key->stored = true;
    key->inline_len = inline_value.len;
    memcpy(key->inline_value, inline_value.data, inline_value.len);
    return true;
}
