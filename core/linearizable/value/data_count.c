/* The background step that counts the bytes of keys and items (core/linearizable/data/data_count.h). Pure. */
#include "core/linearizable/data/data_count.h"

#include "base/err.h"
#include "core/linearizable/collection/collection_layout.h"
#include "core/linearizable/data/data_split.h"
#include "core/linearizable/stream/stream.h"
#include "core/linearizable/value/data_value.h"

/* A step that may delete one row may read this many. */
#define READS_PER_DELETE 4

/* What one step may still do. */
struct budget {
    uint64_t rows, bytes;
};

static bool take_row(struct budget *b, const struct data_row *row)
{
    if (b->rows == 0 || b->bytes == 0)
        return false;
    b->rows--;
    data_count_adjust(&b->bytes, row->value.len, 0);
    return true;
}

static void count_heads(struct data_txn *txn, struct budget *budget)
{
    struct data_state *state = &txn->state;
    struct data_row_key table, from;
    struct slice prefix = data_row_table(&table, state->epoch, DATA_TABLE_HEAD), name;
    struct hash128 id = {.high = state->count_position};
    struct data_head head;
    struct data_row row;
    bool found = data_txn_seek(txn, prefix, data_row_head(&from, state->epoch, id), &row);

    while (found && data_txn_row_id(txn, row.key, &id) &&
           data_key_decode(txn, id, row.value, &head, &name)) {
        /* The position cannot lie between two keys with the same high half. */
        if (!take_row(budget, &row) && id.high > state->count_position) {
            state->count_position = id.high;
            return;
        }
        state->count_position = id.high;
        bool is_own = !data_split_is_foreign(txn, name);

        state->bytes += is_own ? name.len + head.bytes : 0;
        state->expiring_hashes += is_own && head.first_field_ms != 0;
        if (head.uncounted_item == 0 || !is_own) {
            found = data_txn_next(txn, prefix, &row);
            continue;
        }
        data_key_note_uncounted(txn, id);
        data_row_head(&from, state->epoch, id);
        found = data_txn_seek(txn, prefix, data_row_add_number(&from, 0, 1), &row);
    }
    state->count_phase = DATA_COUNT_ITEMS;
    state->count_position = 0;
}

/* Add the items of a row from the head's first uncounted one up to `end`. */
static void count_row(struct data_head *head, struct collection_items items, uint64_t end)
{
    uint64_t in_pieces = items.in_pieces[COLLECTION_MEMBER] + items.in_pieces[COLLECTION_VALUE];
    struct slice item;

    for (uint64_t id; collection_layout_next_item(&items, &id, &item) && id < end;)
        head->bytes += id >= head->uncounted_item ? item.len + in_pieces : 0;
}

static void count_collection(struct data_txn *txn, struct data_head *head, struct budget *budget)
{
    struct data_row_key elements, from;
    struct slice prefix = data_row_elements(&elements, txn->state.epoch, head->generation);
    struct collection_items items = {0};
    struct data_row row;
    uint64_t next = 0; /* the id after the rows that are counted */
    bool found;

    collection_row_key(&from, txn, head->generation, COLLECTION_ITEM, head->uncounted_item);
    for (found = data_txn_seek(txn, prefix, data_row_slice(&from), &row);
         (found =
              found && row.key.len > prefix.len && row.key.data[prefix.len] < COLLECTION_INDEX) &&
         (take_row(budget, &row) || next == 0);
         found = data_txn_next(txn, prefix, &row)) {
        slice_skip(&row.key, prefix.len);
        if (!collection_layout_open_row(row.key, row.value, &items))
            data_txn_fail(txn, -ERR_CORRUPT);
        count_row(head, items, UINT64_MAX);
        next = items.id + (items.is_page ? COLLECTION_PAGE_IDS : 1);
    }
    /* A page follows the item rows among its ids. */
    if (found && !items.is_page &&
        data_txn_get(
            txn, collection_layout_page_key(&from, txn->state.epoch, head->generation, next - 1),
            &row.value)) {
        if (!collection_layout_open_page(next - 1, row.value, &items))
            data_txn_fail(txn, -ERR_CORRUPT);
        count_row(head, items, next);
    }
    head->uncounted_item = found ? next : 0;
}

/* Returns false if the key has no uncounted item left. */
static bool count_items(struct data_txn *txn, struct hash128 id, struct budget *budget)
{
    struct data_head head;
    struct slice name;
    struct stream s;

    if (!data_key_read_head(txn, id, &head, &name) || head.uncounted_item == 0 ||
        data_split_is_foreign(txn, name))
        return false;
    uint8_t *copy = data_txn_scratch(txn, name.len);

    if (copy == NULL ||
        !data_key_lookup(txn, slice_of(memcpy(copy, name.data, name.len), name.len), &s.key))
        return false;
    uint64_t most = budget->rows + 1;

    switch (head.type) {
    case DATA_COLLECTIONS:
        count_collection(txn, &s.key.head, budget);
        break;
    case DATA_STREAM:
        if (!stream_open_head(txn, &s))
            break;
        stream_count_entries(&s, most);
        budget->rows -= stream_length(&s) < most ? stream_length(&s) : budget->rows;
        break;
    case DATA_NONE:
    case DATA_STRING:
        UNREACHABLE(); /* data_row_decode_head() gives them no uncounted item */
    }
    if (txn->error == 0)
        data_key_rewrite(txn, &s.key);
    return s.key.head.uncounted_item != 0;
}

static void count_values(struct data_txn *txn, struct budget *budget)
{
    struct data_row_key table, key;
    struct slice prefix = data_row_table(&table, txn->state.epoch, DATA_TABLE_UNCOUNTED);
    uint64_t end_bytes = txn->state.bytes + DATA_COUNT_STEP_BYTES;
    struct data_row row;
    struct hash128 id;

    while (data_txn_seek(txn, prefix, prefix, &row)) {
        if (!take_row(budget, &row) || txn->state.bytes > end_bytes ||
            !data_txn_row_id(txn, row.key, &id) || count_items(txn, id, budget))
            return;
        key = table;
        data_txn_delete(txn, data_row_add_id(&key, id));
    }
    txn->state.count_phase = DATA_COUNT_DONE;
}

bool data_count_step(struct data_txn *txn, uint32_t most)
{
    struct budget budget = {(uint64_t)most * READS_PER_DELETE, DATA_COUNT_STEP_BYTES};

    if (txn->state.count_phase == DATA_COUNT_DONE)
        return false;
    data_txn_start_command(txn);
    txn->inspects = true;
    data_txn_omit_values(txn, true);
    if (txn->state.count_phase == DATA_COUNT_HEADS)
        count_heads(txn, &budget);
    data_txn_omit_values(txn, false);
    if (txn->state.count_phase == DATA_COUNT_ITEMS)
        count_values(txn, &budget);
    /* These bytes are not new, so data_evict_step() evicts for them, in slices. */
    txn->first_bytes = txn->state.bytes;
    data_txn_save_state(txn);
    return txn->state.count_phase != DATA_COUNT_DONE;
}
