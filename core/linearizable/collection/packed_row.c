/* See packed_row.h. */
#include "core/linearizable/collection/packed_row.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/collection/item.h"

#include <stdlib.h>

/* So many rows stay in memory although they are unchanged. */
#define RECENT_ROWS 512

static struct slice key_of(struct data_row_key *key, const struct data_txn *txn,
                           const struct packed_row *row)
{
    return row->kind == COLLECTION_BUCKET
               ? collection_row_key(key, txn, row->generation, row->kind, row->number)
               : collection_layout_page_key(key, txn->state.epoch, row->generation,
                                            row->number * COLLECTION_PAGE_IDS);
}

static bool decode(struct packed_row *row, struct slice value)
{
    struct collection_items page = {.bytes = value};

    if (row->kind == COLLECTION_BUCKET ? value.len > sizeof row->bytes
                                       : !collection_layout_open_page(0, value, &page))
        return false;
    row->slots = (uint16_t)page.lengths.len;
    for (size_t i = 0, end = 0; i < page.lengths.len; i++)
        row->starts[i + 1] = (uint16_t)(end += page.lengths.data[i]);
    row->len = (uint16_t)page.bytes.len;
    if (row->len > 0) /* a compiler would expand memcpy() into an instruction that starts slowly */
        memmove(row->bytes, page.bytes.data, page.bytes.len);
    return true;
}

/* The oldest of the recent rows gives its memory, unless it has changed. */
static struct packed_row *allocate(struct data_packed_rows *rows)
{
    struct packed_row *row = rows->oldest;

    if (rows->recent < RECENT_ROWS)
        return malloc(sizeof *row);
    rows->oldest = row->newer;
    rows->recent--;
    if (row->is_changed)
        return malloc(sizeof *row);
    hashmap_remove(&rows->map, &row->node);
    if (rows->page == row)
        rows->page = NULL;
    return row;
}

struct packed_row *packed_row_load(struct data_txn *txn, uint64_t generation,
                                   enum collection_row kind, uint64_t number, enum packed_hint hint)
{
    struct data_packed_rows *rows = &txn->packed;
    uint64_t hash = number + (generation + kind) * UINT64_C(0x9e3779b97f4a7c15);
    struct packed_row *row = hashmap_find(&rows->map, hash);
    struct data_row_key key;
    struct slice value;

    while (row != NULL && (row->number != number || row->generation != generation))
        row = hashmap_find_next(&row->node);
    if (row != NULL || txn->error != 0)
        return item_pause(txn) ? row : NULL;
    if ((row = allocate(rows)) == NULL) {
        data_txn_fail(txn, -ERR_NOMEM);
        return NULL;
    }
    memset(row, 0, offsetof(struct packed_row, starts) + sizeof *row->starts);
    row->generation = generation;
    row->number = number;
    row->kind = kind;
    row->exists = row->is_stored =
        hint != PACKED_ABSENT && (hint == PACKED_NEXT ? data_txn_read_next : data_txn_read)(
                                     txn, key_of(&key, txn, row), &value);
    if (row->exists && !decode(row, value))
        data_txn_fail(txn, -ERR_CORRUPT);
    if (txn->error != 0) {
        free(row);
        return NULL;
    }
    hashmap_add(&rows->map, &row->node, hash);
    *(rows->recent++ == 0 ? &rows->oldest : &rows->newest->newer) = row;
    return rows->newest = row;
}

void packed_row_splice(struct data_txn *txn, struct packed_row *row, size_t at, size_t old_len,
                       const struct slice *parts, size_t count)
{
    size_t len = 0;

    for (size_t i = 0; i < count; i++)
        len += parts[i].len;
    ASSERT(at + old_len <= row->len && row->len - old_len + len <= sizeof row->bytes);
    if (len != old_len && at + old_len < row->len)
        memmove(row->bytes + at + len, row->bytes + at + old_len, row->len - at - old_len);
    for (size_t i = 0; i < count; at += parts[i++].len)
        slice_copy(row->bytes + at, parts[i]);
    row->len = (uint16_t)(row->len - old_len + len);
    if (!row->is_changed)
        data_txn_hold(txn, sizeof *row);
    txn->packed.has_changes = row->is_changed = row->exists = true;
}

static void write_row(struct data_txn *txn, const struct packed_row *row)
{
    uint8_t lengths[1 + COLLECTION_PAGE_IDS] = {(uint8_t)row->slots};
    const struct slice parts[] = {{lengths, row->kind == COLLECTION_BUCKET ? 0 : 1u + row->slots},
                                  {row->bytes, row->len}};
    struct data_row_key key;

    for (size_t i = 0; i < row->slots; i++)
        lengths[i + 1] = (uint8_t)(row->starts[i + 1] - row->starts[i]);
    if (row->exists)
        data_txn_put(txn, key_of(&key, txn, row), parts, 2);
    else if (row->is_stored)
        data_txn_delete(txn, key_of(&key, txn, row));
}

void packed_row_flush(struct data_txn *txn)
{
    struct hashmap *map = &txn->packed.map;

    if (!txn->packed.has_changes)
        return;
    for (struct packed_row *row = hashmap_next(map, NULL), *next; row != NULL; row = next) {
        next = hashmap_next(map, &row->node);
        if (row->is_changed) {
            data_txn_release(txn, sizeof *row);
            write_row(txn, row);
        }
        free(row);
    }
    hashmap_free(map);
    txn->packed = (struct data_packed_rows){0};
}
