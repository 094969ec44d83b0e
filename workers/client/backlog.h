/* The connections whose next command for a linearizable database waits in this worker. That command may renew a lease, so
 * the database's leader must know how long it has waited (group_set_backlog()). Used by workers. */
#ifndef CLOCKWISE_WORKERS_CLIENT_BACKLOG_H
#define CLOCKWISE_WORKERS_CLIENT_BACKLOG_H

#include "core/limits.h"
#include "ipc/loop.h"

#include <sys/queue.h>

struct conn;

struct clients_backlog {
    TAILQ_HEAD(backlog_list, conn) lists[LIMIT_DATABASES]; /* oldest first */
    bool reported[LIMIT_DATABASES];
    struct loop_timer timer;
};

/* Of one connection. */
struct backlog_entry {
    struct backlog_list *list; /* NULL: it is in none */
    TAILQ_ENTRY(conn) link;
    uint64_t since_us;
};

void backlog_open(struct clients_backlog *b);

/* The connection has stalled. If it is in the backlog already, it keeps its place. */
void backlog_add(struct conn *conn);

/* Its command has run, or it is closed. It need not be in the backlog. */
void backlog_remove(struct conn *conn);

#endif
