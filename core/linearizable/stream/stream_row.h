/* The rows of a stream. This is a format on disk and in the log, and it extends core/linearizable/data/data_row.h.
 * Numbers in values are varints, and an ID in a value is two of them. A string is its length and bytes.
 *
 * A stream always has a generation. The head's size counts the entries and may be 0. The inline value is
 *
 *   last item, last node, root node, height, trimmed, last ID, highest deleted ID, entries added,
 *   groups, last group number, destroyed groups, and 1 if it has ever had pieces
 *
 *   row        suffix                                      value
 *   piece      n, item(n), 0, index(2)                     as in core/linearizable/collection/collection_row.h
 *   node       0x10 + n, node id(n)                        as in core/linearizable/collection/collection_row.h
 *   entry      0x20 + n, item(n)                           ID, then the body unless it has its own row
 *   body       0x30 + n, item(n)                           number of strings, then fields and values
 *   group      0x40, name hash(16)                         number, last ID, entries read + 1, pending,
 *                                                          consumers, name up to the end
 *   consumer   0x50 + n, number(n), 1, name hash(16)       seen_ms, pending, name up to the end
 *   pending    0x50 + n, number(n), 2, ID(16)              consumer's hash(16), delivered_ms, deliveries
 *   owned      0x50 + n, number(n), 3, hash(16), ID(16)    empty; a consumer's pending entries
 *   inactive   0x50 + n, number(n), 4, name hash(16)       active_ms, or 0 for never
 *   destroyed  0x60 + n, number(n)                         empty; the rows of this group are garbage
 *
 * Each entry has an item number, and the numbers rise with the IDs. The nodes form a counted B+ tree of
 * them. Its first `trimmed` items are garbage. A long body has its own row, so that a search by ID reads
 * only short rows. Names are hashed as the members of a collection are, and every lookup compares them.
 *
 * A body above COLLECTION_ROW_STRING bytes is in pieces, like a member. The numbers that say so follow the ID in the entry's row, so
 * a trim finds them. That needs PROTOCOL_PACKED_ITEMS.
 *
 * A consumer has an inactive row while its last attempt to read or claim has got nothing. Otherwise it was active when
 * it was last seen. */
#ifndef CLOCKWISE_CORE_STREAM_STREAM_ROW_H
#define CLOCKWISE_CORE_STREAM_STREAM_ROW_H

#include "core/linearizable/collection/collection_row.h"
#include "core/linearizable/stream/stream.h"

enum stream_row {
    STREAM_ROW_ENTRY = 0x20,
    STREAM_ROW_BODY = 0x30,
    STREAM_ROW_GROUP = 0x40,
    STREAM_ROW_OF_GROUP = 0x50,
    STREAM_ROW_DESTROYED = 0x60
};

enum stream_group_row {
    STREAM_ROW_CONSUMER = 1,
    STREAM_ROW_PENDING = 2,
    STREAM_ROW_OWNED = 3,
    STREAM_ROW_INACTIVE = 4
};

/* Number 0 adds no bytes after the kind. */
static inline struct slice stream_row_key(struct data_row_key *key, const struct stream *s,
                                          enum stream_row kind, uint64_t number)
{
    return collection_row_key(key, s->txn, s->key.head.generation, (enum collection_row)kind,
                              number);
}

/* Returns the bytes in `out`, which has room for count * VARINT_MAX. */
static inline struct slice stream_row_store(uint8_t *out, const uint64_t *numbers, size_t count)
{
    uint8_t *p = out;

    for (size_t i = 0; i < count; i++)
        p = varint_store(p, numbers[i]);
    return slice_of(out, (size_t)(p - out));
}

/* Remove `count` numbers from *rest. If they are malformed, the transaction fails and they are 0. */
bool stream_row_take(struct data_txn *txn, struct slice *rest, uint64_t *numbers, size_t count);

#endif
