/* Which rows hold the items and the index of a collection, and what is in them (collection_row.h). Every reader of those rows uses
 * these functions. They access no row, and stay within the bytes that they get. Pure. */
#ifndef CLOCKWISE_CORE_COLLECTION_COLLECTION_LAYOUT_H
#define CLOCKWISE_CORE_COLLECTION_COLLECTION_LAYOUT_H

#include "core/linearizable/collection/collection_row.h"
#include "core/linearizable/collection/rank_tree.h"

#define COLLECTION_PAGE_IDS     32u
#define COLLECTION_PACKED_BYTES 512u /* the longest page or bucket */
#define COLLECTION_HASH_BYTES   7u   /* of an entry in a bucket */

/* The inline value of a collection with element rows. */
struct collection_layout {
    uint64_t last_item;
    uint64_t first_packed; /* 0: the collection has only the rows that release 0.5.0 knows */
    uint64_t first_paged;  /* no page has a lower id; 0: there is no page */
    uint64_t buckets;
    uint64_t index_rows; /* the other members are in buckets */
};

#define COLLECTION_LAYOUT_BYTES (8 * VARINT_MAX)

/* False if the value is malformed. */
bool collection_layout_decode(const struct data_head *head, struct slice inline_value,
                              struct collection_layout *layout, struct rank_root *root);
size_t collection_layout_encode(const struct collection_layout *layout,
                                const struct rank_root *root, uint8_t out[COLLECTION_LAYOUT_BYTES]);

/* The numbers in the inline value of a stream that has never had pieces (core/linearizable/stream/stream_row.h). */
#define COLLECTION_STREAM_NUMBERS 13

/* Does a collection or stream with this head row need PROTOCOL_PACKED_ITEMS? False for any other value. */
bool collection_layout_is_packed(struct slice head_row);

/* Is this the key of a node, a page or a bucket? A command needs a few bytes of those, so compression would double its cost. */
bool collection_layout_stays_plain(struct slice key);

/* Items. An item is in its page, or else in its item row. */

static inline bool collection_layout_may_page(const struct collection_layout *layout, uint64_t id)
{
    return id > layout->first_paged - 1;
}

/* The key of the page for an id. */
struct slice collection_layout_page_key(struct data_row_key *key, uint64_t epoch,
                                        uint64_t generation, uint64_t id);

/* Remove the numbers from the start of a row that say how many bytes are in pieces. False, with zeros, if it has none. */
bool collection_layout_take_pieces(struct slice *row, uint64_t bytes[COLLECTION_PARTS]);
struct slice collection_layout_store_pieces(const uint64_t bytes[COLLECTION_PARTS],
                                            uint8_t out[COLLECTION_PARTS * VARINT_MAX]);

/* The items of a page or an item row. */
struct collection_items {
    uint64_t id; /* of the next slot */
    bool is_page;
    struct slice lengths, bytes;
    uint64_t in_pieces[COLLECTION_PARTS]; /* the bytes that the item of an item row lacks */
};

/* `suffix` follows the generation in the row's key. False if the key or the page is malformed. */
bool collection_layout_open_row(struct slice suffix, struct slice value,
                                struct collection_items *items);
bool collection_layout_open_page(uint64_t id, struct slice value, struct collection_items *items);
bool collection_layout_next_item(struct collection_items *items, uint64_t *id, struct slice *item);

/* The bytes of an item in the value of its page. Empty if it is not there. */
struct slice collection_layout_find_item(struct slice page, uint64_t id);

/* Append a row's value to *out, with each item replaced by what `append` adds to *out. 0 or a negated enum err. */
int collection_layout_rewrite(struct slice suffix, struct slice value, struct buf *out,
                              int (*append)(void *context, struct slice item), void *context);

/* The index. A member is in its bucket, or else has an index row. */

/* The part of a member's hash that a bucket holds, in the high bits. */
static inline uint64_t collection_layout_short_hash(struct hash128 hash)
{
    return hash.high >> 8 << 8;
}

/* The *path* of the bucket for a hash is a 1, and then the bits that all its hashes start with. Of n buckets, the paths are n to 2n - 1. */
static inline uint64_t collection_layout_path(uint64_t buckets, uint64_t hash)
{
    uint64_t longer = (hash >> 1 | (uint64_t)1 << 63) >> (__builtin_clzll(buckets) - 1);

    return longer / 2 >= buckets ? longer / 2 : longer;
}

/* Its number, from 1 to n. The lower half of a bucket that splits keeps the number. */
static inline uint64_t collection_layout_bucket(uint64_t path)
{
    return (path >> __builtin_ctzll(path)) / 2 + 1;
}

/* The first hash after a bucket, or 0 after the last. */
static inline uint64_t collection_layout_path_end(uint64_t path)
{
    return path == 1 ? 0 : (path + 1) << (__builtin_clzll(path) + 1);
}

/* Remove the first entry of a bucket. False at the end, or if it is malformed: then *rest is not empty. */
static inline bool collection_layout_next_entry(struct slice *rest, uint64_t *hash, uint64_t *id)
{
    const uint8_t *after =
        rest->len > COLLECTION_HASH_BYTES
            ? varint_load(rest->data + COLLECTION_HASH_BYTES, rest->data + rest->len, id)
            : NULL;

    if (after == NULL || *id == 0)
        return false;
    *hash = load_le64(rest->data) << 8;
    slice_skip(rest, (size_t)(after - rest->data));
    return true;
}

/* Remove the entries before the one for a hash, or all. It stops at a malformed one too, and decodes no id. */
static inline void collection_layout_skip_to(struct slice *rest, struct hash128 hash)
{
    while (rest->len > COLLECTION_HASH_BYTES &&
           load_le64(rest->data) << 8 != collection_layout_short_hash(hash)) {
        size_t last = COLLECTION_HASH_BYTES;

        while (rest->data[last] >= 0x80)
            if (++last == rest->len)
                return;
        *rest = slice_of(rest->data + last + 1, rest->len - last - 1);
    }
}

/* Guesses, for probes and prefetching. */

/* The row that most likely has a member's item id, and that id in the row's value, or 0. */
struct slice collection_layout_index_key(struct data_row_key *key, uint64_t epoch,
                                         const struct data_head *head,
                                         const struct collection_layout *layout,
                                         struct hash128 hash);
uint64_t collection_layout_guess_id(const struct data_head *head,
                                    const struct collection_layout *layout, struct slice value,
                                    struct hash128 hash);

/* The row that most likely has an item, and the item in that row's value. */
struct slice collection_layout_item_key(struct data_row_key *key, uint64_t epoch,
                                        uint64_t generation, const struct collection_layout *layout,
                                        uint64_t id);

static inline struct slice collection_layout_guess_item(const struct collection_layout *layout,
                                                        struct slice value, uint64_t id)
{
    return collection_layout_may_page(layout, id) ? collection_layout_find_item(value, id) : value;
}

#endif
