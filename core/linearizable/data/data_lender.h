/* Keys that the host keeps in a form of its own instead of rows. The available database lends its mergeable
 * values in this way, so both kinds of database run the same commands.
 *
 * If a keyspace has a lender, every key comes from it. A lent key is a string, hash, set or sorted set. A
 * command that needs anything else fails its transaction. Changes take effect at once, and the host discards
 * them if the transaction fails. Slices that the host returns are valid for the whole transaction. */
#ifndef CLOCKWISE_CORE_DATA_DATA_LENDER_H
#define CLOCKWISE_CORE_DATA_DATA_LENDER_H

#include "core/linearizable/data/data_row.h"

struct data_txn;
struct item; /* core/linearizable/collection/item.h */

/* `value` is what `open_key` has returned. A callback reports a failure with data_txn_fail(). */
struct data_lender {
    /* Set the type, size and expiry in *head, and *string for a string. NULL if the host does not have
     * the key. */
    void *(*open_key)(struct data_txn *txn, struct slice name, struct data_head *head,
                      struct slice *string);
    void (*set_expiry)(void *value, uint64_t expiry_ms);
    void (*clear)(void *value);

    /* Replace the value by a string. If txn->increments is set, the string is the result of an increment. */
    void (*set_string)(struct data_txn *txn, void *value, struct slice string);

    /* Collections. They behave as the functions of core/linearizable/collection/collection.h. `put` and `remove`
     * return the new size. */
    bool (*find)(void *value, struct slice member, struct item *item);
    const struct item *(*items)(struct data_txn *txn,
                                void *value); /* by rank; NULL after a failure */
    uint64_t (*put)(struct data_txn *txn, void *value, enum data_type type,
                    const struct item *item);
    uint64_t (*remove)(void *value, struct slice member);
};

#endif
