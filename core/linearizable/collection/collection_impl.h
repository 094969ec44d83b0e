/* What the files behind collection.h share. Private to them. */
#ifndef CLOCKWISE_CORE_COLLECTION_COLLECTION_IMPL_H
#define CLOCKWISE_CORE_COLLECTION_COLLECTION_IMPL_H

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/collection/collection.h"
#include "core/linearizable/collection/collection_pieces.h"

static inline bool is_inline(const struct collection *c)
{
    return c->key.head.generation == 0;
}

static inline bool has_type(const struct collection *c, enum data_type type)
{
    return c->key.head.type == type;
}

static inline void fail_corrupt(struct collection *c)
{
    data_txn_fail(c->txn, -ERR_CORRUPT);
}

static inline bool is_lent(const struct collection *c)
{
    return c->key.lent != NULL;
}

/* With the expired fields. */
static inline uint64_t stored_size(const struct collection *c)
{
    return c->key.head.size;
}

static inline bool is_expired(const struct collection *c, const struct item *item)
{
    return c->expired > 0 && item->expiry_ms != 0 && item->expiry_ms < c->key.head.first_field_ms;
}

static inline double tree_score(const struct collection *c, const struct item *item)
{
    return has_type(c, DATA_HASH) ? (double)(int64_t)item->expiry_ms : item->score;
}

/* Items as bytes. */

struct encoded {
    uint8_t member_len[VARINT_MAX], tail[2 * VARINT_MAX];
    struct slice parts[4];
    size_t len;
};

static inline void encode(const struct collection *c, struct item item, struct encoded *out)
{
    uint8_t *tail_end = out->tail;
    uint64_t bits;

    if (has_type(c, DATA_HASH)) {
        if (item.expiry_ms != 0)
            tail_end = varint_store(tail_end, COLLECTION_EXPIRY_OFFSET + item.expiry_ms);
        tail_end = varint_store(tail_end, item.value.len);
    } else if (has_type(c, DATA_ZSET)) {
        ASSERT(!__builtin_isnan(item.score));
        memcpy(&bits, &item.score, sizeof bits);
        tail_end = store_le64(out->tail, bits);
    }
    varint_store(out->member_len, item.member.len);
    out->parts[0] = slice_of(out->member_len, varint_size(item.member.len));
    out->parts[1] = item.member;
    out->parts[2] = slice_of(out->tail, (size_t)(tail_end - out->tail));
    out->parts[3] = slice_of(item.value.data, has_type(c, DATA_HASH) ? item.value.len : 0);
    out->len = out->parts[0].len + out->parts[1].len + out->parts[2].len + out->parts[3].len;
}

static inline bool take_value(const struct collection *c, struct slice *rest, struct item *item)
{
    uint64_t number;

    if (!varint_take(rest, &number))
        return false;
    if (__builtin_expect(number <= rest->len, true))
        return slice_take(rest, number, &item->value);
    item->expiry_ms = number - COLLECTION_EXPIRY_OFFSET;
    return number > COLLECTION_EXPIRY_OFFSET && item->expiry_ms <= INT64_MAX &&
           collection_has_expiries(c) && varint_take_string(rest, &item->value);
}

/* Decode the first item of *rest and advance *rest. False if there is none or it is malformed. */
static inline bool take_item(const struct collection *c, struct slice *rest, struct item *item)
{
    *item = (struct item){0};
    if (!varint_take_string(rest, &item->member))
        return false;
    if (has_type(c, DATA_HASH))
        return take_value(c, rest, item);
    if (!has_type(c, DATA_ZSET))
        return true;
    if (rest->len < sizeof item->score)
        return false;
    uint64_t bits = load_le64(rest->data);
    memcpy(&item->score, &bits, sizeof bits);
    *rest = slice_of(rest->data + sizeof bits, rest->len - sizeof bits);
    return !__builtin_isnan(item->score);
}

/* Scattered writes to so large a collection seldom share a page or a bucket, so each logs and flushes its own. Those are smaller. */
static inline bool is_large(const struct collection *c)
{
    return stored_size(c) > 4096 && !has_type(c, DATA_LIST);
}

/* collection_items.c: the items in element rows. A change counts their bytes. */

/* It reads no pieces of the part `omitted` and those after it. Such a string gets its length, and NULL for its bytes. */
void collection_items_read(struct collection *c, uint64_t id, enum collection_part omitted,
                           struct item *item);

/* For the items that the command gets. */
static inline enum collection_part omitted_part(const struct collection *c)
{
    return c->omits_values ? COLLECTION_VALUE : COLLECTION_PARTS;
}

/* Returns the item's id. */
uint64_t collection_items_add(struct collection *c, struct item item);

/* Without an item it deletes. Returns the old length, or perhaps 0 if that is not counted. */
size_t collection_items_replace(struct collection *c, uint64_t id, const struct item *item);

/* collection_index.c: the item ids of members. The head's size must have changed before the index does. */

/* Returns 0 if the member is absent. It reads no value from pieces. */
uint64_t collection_index_find(struct collection *c, struct slice member, struct item *item);
void collection_index_add(struct collection *c, struct slice member, uint64_t id);
void collection_index_remove(struct collection *c, struct slice member, uint64_t id);

/* Set *hash to the first one in the index from *hash on, and return its item id, or 0. A bucket gives 56 bits of it, then zeros. */
uint64_t collection_index_seek(struct collection *c, struct hash128 *hash);

/* collection.c: the stored items. These see expired fields, and record nothing. In an inline collection, an item's id is
 * its rank + 1. */

/* Returns 0 if the member is absent. */
uint64_t collection_find_id(struct collection *c, struct slice member, struct item *item);
void collection_insert_item(struct collection *c, uint64_t rank, struct item item);
void collection_remove_items(struct collection *c, uint64_t rank, uint64_t count);
void collection_overwrite(struct collection *c, uint64_t id, struct item item);

/* hash_expiry.c: the parts of opening, saving, putting and deleting for a hash with expiries. */

void hash_expiry_open(struct collection *c);
void hash_expiry_save(struct collection *c);
bool hash_expiry_put(struct collection *c, struct item item);
bool hash_expiry_delete(struct collection *c, struct slice field);

/* collection_inline.c: the items in the head row. */

/* Verify the items, and note where each starts. False if they are malformed. */
bool collection_inline_load(struct collection *c);

struct item collection_inline_at(const struct collection *c, uint64_t rank);

/* Returns the rank + 1, or 0 if the member is absent. */
uint64_t collection_inline_find(const struct collection *c, struct slice member, struct item *item);

/* Replace `count` items by one item, or by none. False if the result would be too large. */
bool collection_inline_splice(struct collection *c, uint64_t rank, uint64_t count,
                              const struct item *item);

/* Should a collection in element rows move into its head row? */
bool collection_inline_has_room(const struct collection *c);

/* collection_trimmed.c: items that a background step deletes. */

/* Is the deletion of so many items left to that step? */
bool collection_trimmed_applies(const struct collection *c, uint64_t count);

/* Call this before the items leave the tree. */
void collection_trimmed_add(struct collection *c, uint64_t rank, uint64_t count);

/* About what the deletion of an item logs, and what it counts toward request_memory. */
#define COLLECTION_DELETE_BYTES  32
#define COLLECTION_DELETE_MEMORY 512

/* Is it cheaper to copy the `kept` items from `rank` on than to delete the others? A disk that is filling up may have
 * no room for a copy, so then their bytes count too. */
static inline bool collection_prefers_copy(struct collection *c, uint64_t rank, uint64_t kept)
{
    const struct data_leader *leader = c->txn->keyspace->leader;
    uint64_t removed = stored_size(c) - kept;

    /* A few items in pieces can cost more than many deletions. */
    if (kept > 0 && !is_inline(c) && c->key.head.bytes > COLLECTION_ROW_STRING &&
        c->key.head.bytes / COLLECTION_DELETE_MEMORY > removed && kept < removed &&
        collection_pieces_exist(c->txn, c->key.head.generation))
        return false;
    /* Such a trim costs about one item for each leaf. A few items are still copied, because they may fit the head. */
    if (kept > COLLECTION_INLINE_ITEMS && collection_trimmed_applies(c, removed))
        removed /= RANK_TREE_LEAF;
    if (kept >= removed || kept == 0 || leader == NULL || leader->space < SPACE_SHORT)
        return kept < removed;
    struct item sample = collection_at(c, rank);

    return kept * (1 + (sample.member.len + sample.value.len) / COLLECTION_DELETE_BYTES) < removed;
}

/* collection_record.c: the change stream. Call each before the change. */

void collection_record_insertion(struct collection *c, uint64_t rank, struct item item);
void collection_record_deletion(struct collection *c, struct slice member);
void collection_record_expiry(struct collection *c, struct slice field, uint64_t expiry_ms);
void collection_record_removal(struct collection *c, uint64_t rank, uint64_t count);
void collection_record_ranks(struct collection *c, enum data_op op, uint64_t rank, uint64_t count);

/* The cursor at which a scan meets this member. It has at most 53 bits. */
uint64_t collection_scan_position(const struct collection *c, struct slice member);

#endif
