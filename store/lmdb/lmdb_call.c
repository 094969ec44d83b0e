/* Calls of LMDB that a damaged page interrupts. See lmdb_call.h. */
#include "store/lmdb/lmdb_call.h"

#include "base/check.h"
#include "store/fs/suspect.h"

#include <setjmp.h>
#include <signal.h>
#include <string.h>

enum {
    FREE_DB = 0,
    BRANCH_CHILDREN = 200 /* a branch of the free list has room for more */
};

static thread_local sigjmp_buf *volatile current_call;

static int call_function(const struct lmdb_call *c)
{
    switch (c->function) {
    case LMDB_CALL_GET:
        return mdb_get(c->txn, c->dbi, c->key, c->value);
    case LMDB_CALL_DEL:
        return mdb_del(c->txn, c->dbi, c->key, NULL);
    case LMDB_CALL_DROP:
        return mdb_drop(c->txn, c->dbi, 0);
    case LMDB_CALL_CURSOR_GET:
        return mdb_cursor_get(c->cursor, c->key, c->value, c->op);
    case LMDB_CALL_CURSOR_RESERVE:
        return mdb_cursor_put(c->cursor, c->key, c->value, MDB_RESERVE);
    case LMDB_CALL_CURSOR_DEL:
        return mdb_cursor_del(c->cursor, 0);
    case LMDB_CALL_COMMIT:
        return mdb_txn_commit(c->txn);
    }
    UNREACHABLE();
}

/* Empty the transaction's list of this database's cursors. A cursor begins with its link, which the second one proves. */
static bool unlink_cursors(MDB_txn *txn, MDB_dbi dbi)
{
    MDB_cursor *first, *second;
    void *link;

    if (mdb_cursor_open(txn, dbi, &first) != 0 || mdb_cursor_open(txn, dbi, &second) != 0)
        return false;
    memcpy(&link, second, sizeof link);
    if (link != first)
        return false;
    memset(first, 0, sizeof link);
    mdb_cursor_close(second);
    mdb_cursor_close(first);
    return true;
}

/* While LMDB changes a tree, it lists cursors that lie on its stack. An abort would pass those to free(). */
static bool prepare_abort(const struct lmdb_call *c)
{
    MDB_stat free_list;

    if (c->function == LMDB_CALL_GET || c->function == LMDB_CALL_CURSOR_GET)
        return true;
    if (c->function != LMDB_CALL_COMMIT)
        return unlink_cursors(c->txn, c->dbi);
    /* The free list's cursors are out of our reach. LMDB reads a page with one of them listed only while it splits a branch. */
    return mdb_stat(c->txn, FREE_DB, &free_list) == 0 && free_list.ms_leaf_pages < BRANCH_CHILDREN;
}

static int end_interrupted(const struct lmdb_call *c)
{
    if (prepare_abort(c))
        return LMDB_INTERRUPTED;
    suspect_note((uint32_t)(uintptr_t)mdb_env_get_userctx(mdb_txn_env(c->txn)));
    check_panic("a page of a database file is unreadable, and LMDB cannot abort its transaction; "
                "check the disk");
}

int lmdb_call_run(const struct lmdb_call *c)
{
    sigjmp_buf here;

    if (sigsetjmp(here, 0) != 0)
        return end_interrupted(c);
    current_call = &here;
    int rc = call_function(c);

    current_call = NULL;
    return rc;
}

/* The jump relies on LMDB's internals: it holds no lock but the writer's, and it links its cursors as unlink_cursors() expects.
 * Add a version only after build/tests/store_bad_reads has passed with it. */
bool lmdb_call_can_interrupt(void)
{
    int major = 0, minor = 0, patch = 0;

    mdb_version(&major, &minor,
                &patch); /* it only stores constants, so a signal handler may call it */
    return major == 0 && minor == 9 && (patch == 24 || patch == 31);
}

/* It unblocks the signal itself, because saving the mask would cost each call a system call. */
void lmdb_call_interrupt(void)
{
    sigjmp_buf *call = current_call;
    sigset_t signals;

    if (call == NULL || !lmdb_call_can_interrupt())
        return;
    current_call = NULL;
    sigemptyset(&signals);
    sigaddset(&signals, SIGBUS);
    pthread_sigmask(SIG_UNBLOCK, &signals, NULL);
    siglongjmp(*call, 1);
}
