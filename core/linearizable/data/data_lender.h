/* Keys that the host keeps in a form of its own instead of rows. The available database lends its mergeable
 * values in this way, so both kinds of database run the same commands.
 *
 * If a keyspace has a lender, every key comes from it. A lent key is a string, hash, set or sorted set. A
 * command that needs anything else fails its transaction. Changes take effect at once, and the host discards
 * them if the transaction fails. A string that the host returns is valid for the whole transaction, and an item until
 * the next call for its key. */
#ifndef CLOCKWISE_CORE_DATA_DATA_LENDER_H
#define CLOCKWISE_CORE_DATA_DATA_LENDER_H

#include "core/linearizable/data/data_row.h"

struct data_txn;
struct item; /* core/linearizable/collection/item.h */
struct item_batch;
struct rank_range;

/* `value` is what `open_key` has returned. A callback reports a failure with data_txn_fail(). */
struct data_lender {
    /* Set the type, size and expiry in *head, and *string for a string. NULL if the host does not have
     * the key. */
    void *(*open_key)(struct data_txn *txn, struct slice name, struct data_head *head,
                      struct slice *string);
    void (*set_expiry)(void *value, uint64_t expiry_ms);
    void (*clear)(void *value);
    void (*note_removal)(void *value); /* see data_key_note_removal() */

    /* Replace the value by a string. If txn->increments is set, the string is the result of an increment. */
    void (*set_string)(struct data_txn *txn, void *value, struct slice string);

    /* Collections. They behave as the functions of core/linearizable/collection/collection.h. `put` and `remove`
     * return the new size. */
    bool (*find)(struct data_txn *txn, void *value, struct slice member, struct item *item);
    struct item (*at)(struct data_txn *txn, void *value, uint64_t rank,
                      const struct rank_range *expected);
    /* `direction` is 1 for ZADD GT, -1 for ZADD LT, and otherwise 0. */
    uint64_t (*put)(struct data_txn *txn, void *value, enum data_type type, const struct item *item,
                    int direction);
    uint64_t (*remove)(struct data_txn *txn, void *value, struct slice member);

    /* These return false if the collection has no index. The caller then uses `at`. */
    bool (*search)(struct data_txn *txn, void *value,
                   bool (*before)(const void *context, const struct item *item),
                   const void *context, uint64_t *rank);
    bool (*scan)(struct data_txn *txn, void *value, uint64_t *cursor, uint64_t count,
                 struct item_batch *batch);
};

#endif
