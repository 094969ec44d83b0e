/* Items of collections, and batches of them in memory. Pure. */
#ifndef CLOCKWISE_CORE_COLLECTION_ITEM_H
#define CLOCKWISE_CORE_COLLECTION_ITEM_H

#include "core/linearizable/data/data_txn.h"

/* Redis keeps a set of up to this many integers in numeric order. */
#define ITEM_SORTED_INTEGERS 512

struct item {
    struct slice member; /* a list's element, a hash's field */
    struct slice value;  /* hashes only */
    union {
        double score;       /* sorted sets only */
        uint64_t expiry_ms; /* hashes only: the last millisecond of the field; 0: no expiry */
    };
};

/* The value is in pieces, which were not read. A change of the same field to such an item keeps them. */
static inline bool item_lacks_value(const struct item *item)
{
    return item->value.len > 0 && item->value.data == NULL;
}

/* Like data_txn_pause(), after a step on an item in memory. That is far less work than a row access. */
static inline bool item_pause(struct data_txn *txn)
{
    txn->work += DATA_ACCESS_WORK / 8;
    return txn->work < txn->keyspace->pause_work ? txn->error == 0 : data_txn_pause(txn);
}

/* The order of a sorted set: by score, then by member. Only the sign of a result counts. */
int item_compare(const struct item *a, const struct item *b);
int item_compare_members(const struct item *a, const struct item *b);

/* Copies of items that outlive row accesses. Their memory counts toward request_memory. A batch that is
 * all zero is empty. The owner may reorder the items and lower `len`. */
struct item_batch {
    struct item *items;
    size_t len, capacity;
    struct item_block *blocks;
    struct data_txn *txn; /* that counts its memory, */
    size_t held;          /* and how much that is */
};

/* Append a copy. Does nothing after a failure of the transaction. */
void item_batch_add(struct data_txn *txn, struct item_batch *batch, struct item item);
void item_batch_free(struct item_batch *batch);

/* A stable sort. It counts as a row access. */
void item_batch_sort(struct data_txn *txn, struct item_batch *batch,
                     int (*compare)(const struct item *a, const struct item *b));

/* If the members are at most ITEM_SORTED_INTEGERS integers, sort them by value and return true. */
bool item_batch_sort_integers(struct data_txn *txn, struct item_batch *batch);

/* How an item appears in a reply. In RESP3 an item with its value or score is an array of two. */
enum item_form { ITEM_MEMBER, ITEM_WITH_VALUE, ITEM_WITH_SCORE };

/* Start an array of `count` items, and write one of them. */
void item_reply_array(struct resp_out *reply, enum item_form form, uint64_t count);
void item_reply(struct resp_out *reply, enum item_form form, struct item item);

#endif
