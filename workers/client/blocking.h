/* Clients that wait in a blocking command. The group decides what a waiter gets (core/group/group_set.h).
 * This file keeps the client's timeout, and cancels the wait. Used by workers; one thread.
 *
 * A connection has one blocking command at a time, and runs no other command until that one has ended. */
#ifndef CLOCKWISE_WORKERS_BLOCKING_H
#define CLOCKWISE_WORKERS_BLOCKING_H

#include "ipc/loop.h"
#include "workers/client/pending.h"

struct call;

enum blocking_end {
    BLOCKING_NOT_CANCELLED,
    BLOCKING_TIMEOUT, /* it gets a null reply */
    BLOCKING_ERROR,   /* it gets UNBLOCKED */
    BLOCKING_CLOSE    /* the connection is closed without a reply */
};

struct conn_block {
    bool active;  /* a blocking command has no outcome yet */
    bool waiting; /* the leader has confirmed that it waits */
    enum blocking_end end;
    struct loop_timer timer;
};

/* Might this command line wait? */
bool blocking_applies(const struct call *call);

/* The group has reported GROUP_WAITS for this connection's command. */
void blocking_waits(struct conn *conn, const struct pending *p, struct slice timeout);

/* The command has its outcome, or the connection is gone. */
void blocking_ended(struct conn *conn);

/* Ask the leader to end the wait, if there is one. The client still gets an element that was popped for it
 * before. Returns false if there is no wait, or if it is being cancelled already. */
bool blocking_cancel(struct conn *conn, enum blocking_end end);

/* The reply after GROUP_CANCELLED. */
void blocking_reply(struct pending *p, struct resp_out *out);

#endif
