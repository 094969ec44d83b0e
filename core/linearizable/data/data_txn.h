/* Row access within a transaction. Private to core/linearizable/data.
 *
 * A failure is sticky: afterwards reads find nothing and writes do nothing. A command therefore
 * checks for failure only to end a long loop. data_execute() discards its reply. */
#ifndef CLOCKWISE_CORE_DATA_DATA_TXN_H
#define CLOCKWISE_CORE_DATA_DATA_TXN_H

#include "core/linearizable/data/data.h"
#include "core/linearizable/data/data_keyspace.h"

/* Fail the transaction with a negated enum err. The first failure is kept. */
void data_txn_fail(struct data_txn *txn, int error);

/* Count `bytes` against LIMIT_DATA_READ. False if the transaction has failed. */
bool data_txn_charge(struct data_txn *txn, uint64_t bytes);

/* Call this regularly in a long computation, so that the host can do other work. Like a row access, it invalidates
 * earlier results and the cursor. False if the transaction has failed. */
bool data_txn_pause(struct data_txn *txn);

/* Make room for `len` more bytes in the effects or the changes, without copying much. */
void data_txn_grow(struct buf *b, size_t len);

/* Reads return false if there is no such row. The result is valid until the next row access. A seek
 * or next only finds a row whose key starts with `prefix`. */
bool data_txn_get(struct data_txn *txn, struct slice key, struct slice *value);
bool data_txn_seek(struct data_txn *txn, struct slice prefix, struct slice from,
                   struct data_row *row);
bool data_txn_next(struct data_txn *txn, struct slice prefix, struct data_row *row);

/* Like data_txn_get(), but it counts only against LIMIT_DATA_READ, as data_txn_next() does. For the small
 * rows of a collection, of which one command reads many. */
bool data_txn_read(struct data_txn *txn, struct slice key, struct slice *value);

/* Write a row whose value is the concatenation of `count` parts, or delete a row. The arguments may
 * point into the row that was read last. */
void data_txn_put(struct data_txn *txn, struct slice key, const struct slice *parts, size_t count);
void data_txn_delete(struct data_txn *txn, struct slice key);

static inline struct data_settings data_txn_settings(const struct data_txn *txn)
{
    return txn->keyspace->settings != NULL ? *txn->keyspace->settings : DATA_SETTINGS_DEFAULT;
}

/* Start a command or a step: its first change takes a new revision. */
static inline void data_txn_start_command(struct data_txn *txn)
{
    txn->has_revision = txn->increments = false;
}

/* The revision of the current command's changes. */
uint64_t data_txn_revision(struct data_txn *txn);

/* Uninitialized memory, valid until the next call of this function. NULL after a failure. */
uint8_t *data_txn_scratch(struct data_txn *txn, size_t len);

#endif
