/* MULTI, EXEC and WATCH of one connection. Used by workers; one thread; nothing blocks.
 *
 * The connection's worker queues the commands. In a linearizable database, EXEC sends the data commands and
 * the watches to the leader as one request. If the queue also holds local commands, such as PING or CLIENT
 * SETNAME, EXEC waits for the leader, and then runs them between the leader's replies:
 *
 *   NONE ─MULTI─► QUEUEING ─EXEC─► CHECKED ─────────────────────────► NONE     only data commands
 *                                     ├──► SUBMITTED ─► REPLYING ───► NONE     both kinds
 *                                     └───────────────► REPLYING ───► NONE     nothing for a leader
 *
 * EXEC returns CALL_AGAIN whenever it must wait, and continues from its state. In the available database 0
 * a transaction uses at most one key, unless its keys are relaxed. Several commands on a key go to its coordinator, which
 * takes the leader's place. A single one is local. */
#ifndef CLOCKWISE_WORKERS_TRANSACTION_H
#define CLOCKWISE_WORKERS_TRANSACTION_H

#include "base/buf.h"

enum transaction_state {
    TRANSACTION_NONE,
    TRANSACTION_QUEUEING,
    TRANSACTION_CHECKED,
    TRANSACTION_SUBMITTED,
    TRANSACTION_REPLYING
};

/* In ascending order of precedence. */
enum transaction_watch {
    WATCH_INTACT,
    WATCH_FAILED,  /* a WATCH got an error, so EXEC replies as if the key had changed */
    WATCH_MIXED,   /* keys of several databases are watched */
    WATCH_REFUSED, /* database 0 refused a WATCH */
};

/* All zero at first. */
struct transaction {
    uint8_t state;      /* enum transaction_state */
    bool aborted;       /* a command could not be queued */
    bool writes;        /* a queued command writes */
    bool scripts;       /* at EXEC: database_needs_rules() for a queued command */
    bool adds_scripts;  /* a queued command stores a new script after the commit */
    bool libraries;     /* while queueing: a queued command changes libraries after the commit */
    bool submitted;     /* the leader got a request, whose reply ends EXEC in the statistics */
    bool relaxed;       /* from CHECKED on: it runs as in transaction_split.h */
    uint32_t count;     /* commands in the queue */
    uint32_t local;     /* from CHECKED on: those that the leader does not get */
    size_t published;   /* bytes of the messages in the queue */
    struct buf queue;   /* per command: a byte that says where it runs, then as in data_request.h */
    struct buf replies; /* from the leader, while local commands remain */

    struct buf watches; /* as in data_request.h */
    uint32_t watch_count;
    uint32_t watches_pending;  /* WATCH commands without a reply */
    uint32_t watch_generation; /* rises when the watches are dropped */
    uint8_t watch_database;
    uint8_t watch; /* enum transaction_watch */
};

/* A command was rejected. If a transaction is open, its EXEC fails. */
void transaction_abort(struct transaction *t);

/* The user's rules have changed. If EXEC still waits to send its commands, it checks them again. */
void transaction_check_again(struct transaction *t);

/* Drop the queue and the watches, and free their memory. */
void transaction_discard(struct transaction *t);

/* Both keep the worker's statistics of watches. */
void transaction_set_watch_count(struct transaction *t, uint32_t count);
void transaction_drop_watches(struct transaction *t);

/* The memory that counts as input. */
static inline size_t transaction_memory(const struct transaction *t)
{
    return t->queue.capacity + t->watches.capacity;
}

#endif
