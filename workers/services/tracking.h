/* Client tracking in a worker: its state, and what connections call. workers/services/cmd_tracking.c has the commands,
 * tracking_leaders.c subscribes to the leaders, tracking_keys.c follows reads and changes, and tracking_send.c delivers
 * the invalidations. docs/internals/tracking.md gives the reasons.
 *
 * An invalidation leaves after all replies that its connection was owed when it arose. So it also covers those. */
#ifndef CLOCKWISE_WORKERS_TRACKING_H
#define CLOCKWISE_WORKERS_TRACKING_H

#include "core/linearizable/group/group_set.h"
#include "core/linearizable/waiters/group_patterns.h"
#include "ipc/loop.h"
#include "workers/client/conn.h"
#include "workers/services/tracking_table.h"

struct call;

struct tracking_prefix {
    struct tracking_prefix *next;
    struct conn *conn;
    struct group_pattern *pattern;
    uint32_t number; /* from 1, within its connection */
    uint32_t len;
    uint8_t bytes[];
};

/* Of one worker. */
struct tracking {
    LIST_HEAD(, conn) clients;
    uint32_t client_count;
    uint32_t readers[LIMIT_DATABASES]; /* connections with that bit in `databases` */
    uint32_t listeners;                /* connections with BCAST */
    uint64_t subscribed_us; /* when the first of its clients, or of its listeners, came */
    enum group_track modes[LIMIT_DATABASES]; /* of all shards: the group set gives it to new ones */
    struct tracking_table table;
    struct group_patterns prefixes;
    size_t prefix_bytes;
    uint64_t other_output_bytes; /* of the node's other workers, at the last tick */
    struct loop_timer trim;
};

void tracking_open(struct clients *c);
void tracking_close(struct clients *c);

/* Once a second, while the worker has connections. */
void tracking_tick(struct clients *c);

/* Invalidate the oldest keys, if the table exceeds what the replies leave of total_output. */
void tracking_trim(struct clients *c);

/* The callback `track` of struct group_set_host. */
void tracking_on_access(struct clients *c, uint32_t database, enum data_access kind, uint64_t token,
                        struct slice key);

/* Turn a connection's tracking off, if it is on. */
void tracking_stop(struct conn *conn);

/* The rest is for connections whose mode is not TRACKING_OFF. */

/* Before a request that may read goes to the leader. Returns the flags to add to it. */
uint32_t tracking_request_flags(struct conn *conn);

/* A command has run or has been sent. If nobody follows the keys that it reads, they are invalidated at once. */
void tracking_note_command(const struct call *call);

/* The connection has finished a command line. */
void tracking_end_command(struct conn *conn);

/* Pass on the invalidations that need not wait. `sent`: the connection's replies have been written to its socket. */
void tracking_flush(struct conn *conn, bool sent);

#endif
