/* The scripts that a database has stored before the catalog existed, by the SHA-1 of their text. FLUSHDB keeps them. Pure. */
#ifndef CLOCKWISE_CORE_DATA_DATA_SCRIPT_H
#define CLOCKWISE_CORE_DATA_DATA_SCRIPT_H

#include "core/linearizable/data/data.h"

/* `name` is the SHA-1 in lower-case hex. *text is valid until the next row access. */
bool data_script_get(struct data_txn *txn, struct slice name, struct slice *text);

/* The beginning of the row keys of all current scripts. A name follows it. */
struct slice data_script_prefix(struct data_txn *txn, struct data_row_key *key);

/* A background step, like data_reclaim_step(). It deletes the rows of flushed scripts. */
bool data_script_reclaim(struct data_txn *txn, uint32_t most);

#define DATA_REPLY_TOO_LONG                                                                        \
    "ERR reply exceeds maximum allowed size (limits.client_output); nothing was changed. Ask for " \
    "less at a time, or raise the limit"

/* Fail the transaction with this error reply, which must be static. The first failure is kept. */
void data_script_fail(struct data_txn *txn, int error, const char *text);

#endif
