/* The entries of a shard's history. See shard_history.h. */
#include "core/linearizable/shard/shard_history.h"

#include "base/err.h"
#include "base/number.h"

/* The shards share the first number of entries equally, but each keeps at least the second. */
#define DATABASE_ENTRIES 131072u
#define SHARD_ENTRIES    2048u

#define PRUNED_AT_ONCE 32u
#define TABLE_BYTES    2

struct horizon {
    size_t len;
    uint8_t bytes[SHARD_PLACE_BYTES + LIMIT_SHARDS * SHARD_HORIZON_BYTES];
};

struct slice shard_history_place(uint64_t age_ms, struct shard_id id,
                                 uint8_t out[SHARD_PLACE_BYTES])
{
    store_be64(out, age_ms);
    store_be64(out + 8, id.coordinator);
    store_be64(out + 16, id.serial);
    return slice_of(out, SHARD_PLACE_BYTES);
}

static struct slice entry_key(struct data_row_key *key, const uint8_t place[SHARD_PLACE_BYTES])
{
    shard_intent_table(key, SHARD_TABLE_HISTORY);
    return data_row_add_bytes(key, slice_of(place, SHARD_PLACE_BYTES));
}

bool shard_history_has(struct data_txn *txn, uint64_t age_ms, struct shard_id id)
{
    uint8_t place[SHARD_PLACE_BYTES];
    struct data_row_key key;

    shard_history_place(age_ms, id, place);
    return data_txn_get(txn, entry_key(&key, place), &(struct slice){0});
}

static void put_row(struct data_txn *txn, enum shard_table table, struct slice value)
{
    struct data_row_key key;

    data_txn_put(txn, shard_intent_table(&key, table), &value, 1);
}

static void load_horizon(struct data_txn *txn, struct horizon *h)
{
    struct slice row = shard_table_row(txn, SHARD_TABLE_HORIZON);

    *h = (struct horizon){.len = SHARD_PLACE_BYTES};
    if (row.len > sizeof h->bytes) {
        data_txn_fail(txn, -ERR_CORRUPT);
        return;
    }
    memcpy(h->bytes, row.data, row.len);
    h->len = max_u64(h->len, row.len);
}

static void raise_horizon(struct horizon *h, const uint8_t place[SHARD_PLACE_BYTES],
                          struct slice entry)
{
    struct slice shards = {0}, shard;

    if (memcmp(place, h->bytes, SHARD_PLACE_BYTES) > 0)
        memcpy(h->bytes, place, SHARD_PLACE_BYTES);
    (void)varint_take_string(&entry, &shards);
    while (slice_take(&shards, 2, &shard)) {
        size_t at = SHARD_PLACE_BYTES + (size_t)shard.data[0] * SHARD_HORIZON_BYTES;

        store_be64(h->bytes + at, max_u64(load_be64(h->bytes + at), load_be64(place)));
        h->bytes[at + 8] = (uint8_t)max_u64(h->bytes[at + 8], shard.data[1]);
        h->len = max_u64(h->len, at + SHARD_HORIZON_BYTES);
    }
}

/* Delete the oldest entries. A seek starts at the horizon, so that it passes no deleted rows. */
static void prune(struct data_txn *txn, struct horizon *h, uint64_t count)
{
    struct data_row_key table, key;
    struct slice prefix = shard_intent_table(&table, SHARD_TABLE_HISTORY);
    struct data_row row;

    for (; count > 0 && data_txn_seek(txn, prefix, entry_key(&key, h->bytes), &row); count--) {
        if (row.key.len != TABLE_BYTES + SHARD_PLACE_BYTES) {
            data_txn_fail(txn, -ERR_CORRUPT);
            return;
        }
        raise_horizon(h, row.key.data + TABLE_BYTES, row.value);
        data_txn_delete(txn, entry_key(&key, h->bytes));
    }
}

static uint64_t capacity(const struct data_txn *txn)
{
    uint64_t entries = data_txn_settings(txn).history_entries;

    return entries != 0 ? entries
                        : max_u64(DATABASE_ENTRIES >> txn->state.shard_bits, SHARD_ENTRIES);
}

void shard_history_add(struct data_txn *txn, struct slice place, struct slice entry)
{
    struct slice row = shard_table_row(txn, SHARD_TABLE_HISTORY_COUNT);
    uint8_t bytes[VARINT_MAX];
    struct data_row_key key;
    struct horizon h;
    uint64_t count = 0;

    if (place.len != SHARD_PLACE_BYTES)
        data_txn_fail(txn, -ERR_FORMAT);
    if (row.len > 0 && !varint_take(&row, &count))
        data_txn_fail(txn, -ERR_CORRUPT);
    load_horizon(txn, &h);
    if (txn->error != 0)
        return;
    /* No later seek would find an entry below the horizon. */
    if (memcmp(place.data, h.bytes, SHARD_PLACE_BYTES) <= 0) {
        raise_horizon(&h, place.data, entry);
        put_row(txn, SHARD_TABLE_HORIZON, slice_of(h.bytes, h.len));
        return;
    }
    data_txn_put(txn, entry_key(&key, place.data), &entry, 1);
    uint64_t surplus = min_u64(PRUNED_AT_ONCE, capacity(txn));

    if (++count >= capacity(txn) + surplus) {
        prune(txn, &h, surplus);
        put_row(txn, SHARD_TABLE_HORIZON, slice_of(h.bytes, h.len));
        count -= surplus;
    }
    put_row(txn, SHARD_TABLE_HISTORY_COUNT,
            slice_of(bytes, (size_t)(varint_store(bytes, count) - bytes)));
}

void shard_history_read(struct data_txn *txn, struct slice after, size_t bytes,
                        struct resp_out *reply)
{
    struct data_row_key table, from;
    struct slice prefix = shard_intent_table(&table, SHARD_TABLE_HISTORY);
    struct data_row row;

    if (after.len != SHARD_PLACE_BYTES) {
        data_txn_fail(txn, -ERR_FORMAT);
        return;
    }
    shard_answer(reply, SHARD_DONE, slice_str(""));
    shard_answer_string(reply, shard_table_row(txn, SHARD_TABLE_REPORT));
    shard_answer_string(reply, shard_table_row(txn, SHARD_TABLE_HORIZON));
    bytes += resp_len(reply);
    entry_key(&from, after.data);
    for (bool found = data_txn_seek(txn, prefix, data_row_add_number(&from, 0, 1), &row);
         found && resp_len(reply) <= bytes; found = data_txn_next(txn, prefix, &row)) {
        shard_answer_string(reply, slice_of(row.key.data + prefix.len, row.key.len - prefix.len));
        shard_answer_string(reply, row.value);
    }
}
