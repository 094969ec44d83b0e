/* See collection_pieces.h. */
#include "core/linearizable/collection/collection_pieces.h"

#include "core/linearizable/data/data_extent.h"
#include "core/linearizable/data/data_probe.h"

static struct slice piece_key(struct data_row_key *key, const struct collection_pieces *string,
                              uint64_t index)
{
    collection_row_key(key, string->txn, string->generation, COLLECTION_PIECE, string->id);
    data_row_add_number(key, string->part, 1);
    return data_row_add_number(key, index, 2);
}

static void put_last(const struct collection_pieces_writer *w)
{
    uint64_t index = data_extent_count(w->string.bytes) - 1;
    struct data_row_key key;

    data_txn_put(w->string.txn, piece_key(&key, &w->string, index),
                 &(struct slice){w->last, data_extent_length(w->string.bytes, index)}, 1);
}

void collection_pieces_add(struct collection_pieces_writer *w, struct slice bytes)
{
    while (bytes.len > 0 && w->string.txn->error == 0) {
        size_t at = w->string.bytes % DATA_EXTENT, len = min_u64(bytes.len, DATA_EXTENT - at);

        memcpy(w->last + at, bytes.data, len);
        slice_skip(&bytes, len);
        w->string.bytes += len;
        if (at + len == DATA_EXTENT)
            put_last(w);
    }
}

void collection_pieces_end(struct collection_pieces_writer *w)
{
    if (w->string.bytes % DATA_EXTENT != 0)
        put_last(w);
}

uint8_t *collection_pieces_memory(struct data_txn *txn, size_t len)
{
    buf_clear(&txn->element);
    uint8_t *memory = data_admit(txn, len) ? buf_reserve(&txn->element, len + 1) : NULL;

    if (memory != NULL)
        buf_filled(&txn->element, len);
    else
        data_txn_fail(txn, -ERR_NOMEM);
    return memory;
}

static void probe_piece(struct data_txn *dry, const void *string, uint64_t index)
{
    struct data_row_key key;

    data_txn_get(dry, piece_key(&key, string, index), &(struct slice){0});
}

void collection_pieces_read(const struct collection_pieces *string, uint8_t *out)
{
    struct data_loop loop = {
        .end = data_extent_count(string->bytes), .dry_run = probe_piece, .context = string};
    struct data_txn *txn = string->txn;
    struct data_row_key key;
    struct slice piece;

    data_loop_begin(txn, &loop);
    for (; loop.at < loop.end && txn->error == 0; loop.at++) {
        if (data_txn_get(txn, piece_key(&key, string, loop.at), &piece) &&
            piece.len == data_extent_length(string->bytes, loop.at))
            slice_copy(out + loop.at * DATA_EXTENT, piece);
        else
            data_txn_fail(txn, -ERR_CORRUPT);
    }
    data_lookahead_end(txn, &loop.lookahead);
}

void collection_pieces_delete(const struct collection_pieces *string)
{
    struct data_row_key key;

    for (uint64_t index = 0; index < data_extent_count(string->bytes); index++)
        data_txn_delete(string->txn, piece_key(&key, string, index));
}

bool collection_pieces_exist(struct data_txn *txn, uint64_t generation)
{
    struct data_row_key key;
    struct slice prefix = data_row_elements(&key, txn->state.epoch, generation);
    struct data_row row;

    return data_txn_seek(txn, prefix, prefix, &row) && row.key.len > prefix.len &&
           row.key.data[prefix.len] < COLLECTION_NODE;
}
