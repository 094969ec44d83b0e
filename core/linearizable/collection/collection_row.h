/* The rows of lists, sets, sorted sets and hashes. This is a format on disk and in the log, and it
 * extends core/linearizable/data/data_row.h. Numbers in values are varints.
 *
 * A collection is a sequence of items. The head's size counts them and is never 0. Hashes and sets are
 * in insertion order. Sorted sets are ordered by score and then by member. An item is
 *
 *   list, set    length, member
 *   hash         length, field, 2^32 + expiry_ms (only if it has one), length, value
 *   sorted set   length, member, score(8, IEEE 754, little-endian)
 *
 * A small collection has generation 0, and its inline value is its items in order. The inline value of
 * any other is the numbers last item id, last node id, root node id and height. A *packed* collection, which needs
 * PROTOCOL_PACKED_ITEMS, has four more: the next item id at the time when it became packed, the first id in a page or 0, and the
 * numbers of buckets and of index rows. collection_layout.h reads them, and these element rows:
 *
 *   row     suffix                     value
 *   piece   n, item id(n), part(1), index(2)   DATA_EXTENT bytes of a string, or its end; only if it is packed
 *   node    0x10 + n, node id(n)       see below
 *   item    0x20 + n, item id(n)       one item
 *   page    0x20 + n, item id(n), 0x00 slots(1), a length(1) for each slot, their items; only if it is packed
 *   index   0x30, member hash(16)      item id; lists have no index
 *   trimmed 0x40 + n, item id(n)       1 to 256 item ids
 *   bucket  0x50 + n, number(n)        entries: member hash(7), item id; only if it is packed
 *
 * An id is big-endian without leading zero bytes. Ids start at 1 and rise. No row key contains a member,
 * so members can have any length. The hash is XXH3-128 with the database's seed, and every lookup compares
 * the member. The top 53 bits of the hash are the member's position for HSCAN, SSCAN and ZSCAN.
 *
 * PAGE. Page k has a slot for each id from 32k on, and its key has the id 32k + 31. A slot of length 0 is empty. An item is
 * either in its page or in an item row. A page without items has no row.
 *
 * PIECES. A new member (part 0) or value (part 1) above COLLECTION_ROW_STRING bytes is in pieces. Its item has an item row, in
 * which that string is empty. The row starts with two more numbers: 2^32 + the member's bytes in pieces, and the value's.
 * Pieces are as long as the extents of a string. But those are numbered within a generation, which here has many strings.
 *
 * BUCKET. An entry has the top 56 bits of the hash, little-endian. They are unique among the entries, which have no order.
 * A member has either an entry in the bucket for its hash, or an index row. Buckets are numbered from 1, and each has a row.
 * No page or bucket exceeds 512 bytes.
 *
 * INDEX. The item id in a set may be followed by the member, if that has at most
 * DATA_INDEXED_MEMBER bytes. A lookup then needs no item row. Backups have only the id.
 *
 * EXPIRY. A field may have an expiry. Such fields follow the others, the
 * latest first, and equal ones by item id. The nodes of that hash may have the expiries as their scores, with 0 for none.
 *
 * TRIMMED. These rows name the items that have left a list's tree but
 * still have rows. Those count in the head's bytes. The id in the key only makes it unique. An earlier release that
 * restores such rows from a backup ignores them, and frees them with the list.
 *
 * NODE. The nodes form a counted B+ tree of item ids. A node is its number of entries, then the entries:
 *
 *   leaf     item id
 *   branch   child node id, first item id below it (not in lists), items below it (not in the last entry)
 *
 * Each id is stored as the zigzag-encoded difference from the same field of the previous entry. The last
 * count follows from the parent's, so an append usually changes no branch.
 *
 * A node of a sorted set may have scores. Then 0x80 is added to its number of
 * entries, and the entries are followed by
 *
 *   base(8), a difference(width) for each entry, shift(1), width(1)
 *
 * These are little-endian. The score of an entry's first item has the bits base ^ difference << shift. NaN means that
 * only the item row has it. Backups have no scores in nodes, so that earlier releases can restore them.
 *
 * A leaf with scores in a packed sorted set may have copies of members. Then 0x40 is added too, and the row ends with
 *
 *   for each entry: 0, or length + 1 (1) and a member of up to 40 bytes; the length of all that(2, little-endian)
 *
 * A backup has such a leaf whole. Its id may have the top bit, then 31 bits that sort like its first score did, and then its
 * number. So the leaves of a range are neighbours on disk. */
#ifndef CLOCKWISE_CORE_COLLECTION_COLLECTION_ROW_H
#define CLOCKWISE_CORE_COLLECTION_COLLECTION_ROW_H

#include "core/linearizable/data/data_txn.h"

/* No value is this long, so a field without an expiry needs no flag. */
#define COLLECTION_EXPIRY_OFFSET ((uint64_t)1 << 32)

/* Likewise, no item starts with a length this large. */
#define COLLECTION_PIECES_OFFSET ((uint64_t)1 << 32)
#define COLLECTION_ROW_STRING    (1u << 20)

enum collection_part { COLLECTION_MEMBER, COLLECTION_VALUE, COLLECTION_PARTS };

enum collection_row {
    COLLECTION_PIECE = 0x00,
    COLLECTION_NODE = 0x10,
    COLLECTION_ITEM = 0x20,
    COLLECTION_INDEX = 0x30,
    COLLECTION_TRIMMED = 0x40,
    COLLECTION_BUCKET = 0x50
};

/* The key of a node, an item row or a bucket. With COLLECTION_INDEX and id 0, the prefix of the index rows. */
static inline struct slice collection_row_key_in(struct data_row_key *key, uint64_t epoch,
                                                 uint64_t generation, enum collection_row kind,
                                                 uint64_t id)
{
    unsigned bytes = id == 0 ? 0 : 8 - (unsigned)__builtin_clzll(id) / 8;

    data_row_elements(key, epoch, generation);
    key->bytes[key->len++] = (uint8_t)(kind + bytes);
    return data_row_add_number(key, id, bytes);
}

static inline struct slice collection_row_key(struct data_row_key *key, const struct data_txn *txn,
                                              uint64_t generation, enum collection_row kind,
                                              uint64_t id)
{
    return collection_row_key_in(key, txn->state.epoch, generation, kind, id);
}

static inline struct slice collection_row_index_key(struct data_row_key *key, uint64_t epoch,
                                                    uint64_t generation, struct hash128 hash)
{
    collection_row_key_in(key, epoch, generation, COLLECTION_INDEX, 0);
    return data_row_add_id(key, hash);
}

#endif
