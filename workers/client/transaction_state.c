/* Resets the state of a transaction. workers/dispatch/transaction.c has its commands. See transaction.h. */
#include "workers/client/transaction.h"

#include "workers/client/conn.h"

void transaction_set_watch_count(struct transaction *t, uint32_t count)
{
    const struct conn *conn = (void *)((char *)t - offsetof(struct conn, transaction));
    struct client_stats *stats = &conn->clients->stats;

    stats->watching += (uint64_t)(count > 0) - (t->watch_count > 0);
    stats->watched_keys += (uint64_t)count - t->watch_count;
    t->watch_count = count;
}

void transaction_drop_watches(struct transaction *t)
{
    buf_free(&t->watches);
    transaction_set_watch_count(t, 0);
    t->watches_pending = 0;
    t->watch_generation++;
    t->watch = WATCH_INTACT;
}

void transaction_discard(struct transaction *t)
{
    buf_free(&t->queue);
    buf_free(&t->replies);
    t->state = TRANSACTION_NONE;
    t->aborted = t->scripts = t->adds_scripts = t->libraries = t->writes = t->submitted = false;
    t->relaxed = false;
    t->published = t->count = t->local = 0;
    transaction_drop_watches(t);
}

void transaction_abort(struct transaction *t)
{
    if (t->state != TRANSACTION_QUEUEING)
        return;
    t->aborted = true;
    buf_free(&t->queue);
}

void transaction_check_again(struct transaction *t)
{
    if (t->state != TRANSACTION_CHECKED)
        return;
    t->state = TRANSACTION_QUEUEING;
    t->local = 0;
}
