/* A writer's calls of LMDB, which survive an unreadable page.
 *
 * LMDB touches pages that nobody has tested: those that it frees, their neighbours, and its free list. It cannot return an error from
 * such an access. So once the page counts as damaged (page_read.h), the handler of SIGBUS jumps out of the call. LMDB changes only
 * copies of pages, so the file keeps its last commit. */
#ifndef CLOCKWISE_STORE_LMDB_LMDB_CALL_H
#define CLOCKWISE_STORE_LMDB_LMDB_CALL_H

#include <lmdb.h>

/* After this result, the caller may only close its cursors and abort the transaction, even after a commit. */
#define LMDB_INTERRUPTED (MDB_KEYEXIST - 1)

enum lmdb_function {
    LMDB_CALL_GET,
    LMDB_CALL_DEL,
    LMDB_CALL_DROP,
    LMDB_CALL_CURSOR_GET,
    LMDB_CALL_CURSOR_RESERVE,
    LMDB_CALL_CURSOR_DEL,
    LMDB_CALL_COMMIT
};

/* A function ignores the arguments that it does not take, but `txn` and `dbi` are also those of a cursor. */
struct lmdb_call {
    enum lmdb_function function;
    MDB_val *key, *value;
    MDB_cursor *cursor;
    MDB_cursor_op op;
    MDB_dbi dbi;
    MDB_txn *txn;
};

/* Returns the function's result, or LMDB_INTERRUPTED. */
int lmdb_call_run(const struct lmdb_call *c);

/* Has the jump been tested with the loaded library? Otherwise the signal ends the worker, whose next start finds the damage. */
bool lmdb_call_can_interrupt(void);

/* For the handler of SIGBUS. It returns only if this thread is outside lmdb_call_run(), or the library is untested. */
void lmdb_call_interrupt(void);

#endif
