/* Lists, sets, sorted sets and hashes as sequences of items, inline or in rows (collection_row.h). Pure.
 *
 * A command opens a collection, changes it, and saves it. An absent key is an empty collection. Ranks
 * start at 0. An operation on one item accesses O(log n) rows, and O(1) if it only reads by member.
 *
 * An item that a function returns is valid until the next row access or change. An item or member that it
 * receives must outlive those: use an argument of the command or a copy (item.h). After a failure of the
 * transaction, changes do nothing and reads return empty items, so loops must check collection_ok(). */
#ifndef CLOCKWISE_CORE_COLLECTION_COLLECTION_H
#define CLOCKWISE_CORE_COLLECTION_COLLECTION_H

#include "core/linearizable/collection/collection_layout.h"
#include "core/linearizable/collection/item.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_change.h"

/* Bounds of an inline collection. Each change logs all of it. With a name of 150 bytes, its row fits one page. */
#define COLLECTION_INLINE_BYTES 3840u
#define COLLECTION_INLINE_ITEMS 256u

/* The bounds while the state row counts no bytes. A scan returns so small a collection in one page. */
#define COLLECTION_TINY_BYTES 512u
#define COLLECTION_TINY_ITEMS 64u

#define COLLECTION_DELETE_AT_ONCE 256u

/* Like its key, it is stale once another struct for the same name is saved. It owns no memory. */
struct collection {
    struct data_txn *txn;
    struct data_key key;
    bool changed;     /* collection_save() will write the key, which breaks a WATCH */
    bool unrecorded;  /* the caller records its changes in the change stream itself */
    bool stale_times; /* collection_save() must find the first and the last expiry of the fields */
    bool
        omits_values; /* the caller sets it if it needs only the length of a value in pieces: see item_lacks_value() */
    int8_t direction; /* for the lender's `put` */
    uint64_t expired; /* fields that are stored after the last rank (hash_expiry.h) */
    struct collection_layout layout;
    uint64_t found;               /* the id of the item that collection_find() has found last */
    uint64_t read_id, read_bytes; /* of the item row that was read last, or 0 */
    uint64_t streak;              /* of the consecutive item rows or pages that were read last */
    struct rank_tree tree;
    uint16_t offsets[COLLECTION_INLINE_ITEMS + 1]; /* of the inline items, and of their end */
};

/* Open the key in argument i. If it has another type, reply WRONGTYPE and return false. */
bool collection_open(struct data_call *call, uint32_t i, enum data_type type, struct collection *c);

/* Open a key of any type, and return the type. Only a collection or an absent key may then be read. */
enum data_type collection_open_any(struct data_txn *txn, struct slice name, struct collection *c);

/* The same for a key that a command reads: it emits "keymiss" if the key is absent. */
enum data_type collection_read_any(struct data_txn *txn, struct slice name, struct collection *c);

/* Open a key as an empty collection without expiry that replaces whatever the key holds. */
void collection_create(struct data_txn *txn, struct slice name, enum data_type type,
                       struct collection *c);

/* Write the changes, if any, and emit the keyspace event unless it is NULL. An empty collection is deleted,
 * and "del" follows the event. One that has become small moves into its head row. */
void collection_save(struct collection *c, const char *event);

/* Replace a key by a batch whose items are in the order of `type`. Only a list may repeat members. An
 * empty batch deletes the key, and its only event is "del". */
void collection_store(struct data_txn *txn, struct slice name, enum data_type type,
                      const struct item_batch *batch, const char *event);

static inline uint64_t collection_size(const struct collection *c)
{
    return c->key.head.size - c->expired;
}

static inline bool collection_has_expiries(const struct collection *c)
{
    return c->key.head.first_field_ms != 0;
}

static inline bool collection_is_type(enum data_type type)
{
    return type == DATA_LIST || type == DATA_SET || type == DATA_ZSET || type == DATA_HASH;
}

static inline bool collection_ok(const struct collection *c)
{
    return c->txn->error == 0;
}

/* Record in the change stream that an item was put, or appended to a list. */
void collection_record(struct collection *c, struct item item);

/* By rank, for all types. A command that changes the middle of a list must set `unrecorded`. */

struct item collection_at(struct collection *c, uint64_t rank);

/* Announce that the command will read these ranks, so that a miss fetches them together. */
static inline void collection_expect(struct collection *c, uint64_t rank, uint64_t count,
                                     bool reverse)
{
    data_txn_expect(c->txn, count);
    c->tree.expected = (struct rank_range){.first = rank, .end = rank + count, .reverse = reverse};
}

/* Append `count` items from `rank` on to a batch. */
void collection_copy(struct collection *c, uint64_t rank, uint64_t count, struct item_batch *batch);

/* Reply `count` items from `rank` on as an array, last first if `reverse`. */
void collection_reply(struct collection *c, uint64_t rank, uint64_t count, bool reverse,
                      enum item_form form, struct resp_out *reply);

/* Append a whole batch. The rules of collection_insert() apply. */
void collection_append(struct collection *c, const struct item_batch *batch);

/* The item must belong at this rank, and its member must be new unless this is a list. Not for fields that expire. */
void collection_insert(struct collection *c, uint64_t rank, struct item item);

/* Keep only the items from `rank` on that number `count`, or remove just those. The work is proportional
 * to the removed items or to the remaining ones, whichever are fewer. A list leaves the rows of more than
 * COLLECTION_DELETE_AT_ONCE items to collection_reclaim(). */
void collection_trim(struct collection *c, uint64_t rank, uint64_t count);
void collection_remove(struct collection *c, uint64_t rank, uint64_t count);

/* Delete up to *most trimmed items of the list with this name, and subtract them from *most. The key keeps its
 * revision. Returns false if it had none. */
bool collection_reclaim(struct data_txn *txn, struct slice name, uint64_t *most);

/* Overwrite an element of a list. */
void collection_replace(struct collection *c, uint64_t rank, struct slice member);

/* Count the items of a sorted set for which before() is true. They must precede all others. */
typedef bool collection_before_fn(const void *context, const struct item *item);
uint64_t collection_search(struct collection *c, collection_before_fn *before, const void *context);

/* Count the items of a sorted set with a lower score, and perhaps those with this one. It reads no item rows. */
uint64_t collection_count_below(struct collection *c, double score, bool or_equal);

/* By member, for all types but lists. Each returns whether the member existed. */

bool collection_find(struct collection *c, struct slice member, struct item *item);
bool collection_rank(struct collection *c, struct slice member, uint64_t *rank);
bool collection_delete(struct collection *c, struct slice member);

/* Add a member, or change its value and expiry, or its score. hash_expiry_has_passed() must be false for an expiry. */
bool collection_put(struct collection *c, struct item item);

/* Add a member that collection_find() has not found. It saves the second lookup. */
void collection_add(struct collection *c, struct item item);

/* Change the score of the member that collection_find() has just found. It saves the second lookup too. */
void collection_rescore(struct collection *c, double old_score, struct item item);

/* Append about `count` items to a batch, in an order in which no member ever moves. Start with cursor 0.
 * Returns the next cursor, or 0 at the end. Not for lists. */
uint64_t collection_scan(struct collection *c, uint64_t cursor, uint64_t count,
                         struct item_batch *batch);

static inline void collection_count_stored(const struct collection *c, struct item item)
{
    data_txn_count_stored(c->txn, item.member.len + item.value.len);
}

/* For prefetching in a sorted set. Malformed bytes give any score. */
double collection_guess_score(struct slice item);

#endif
