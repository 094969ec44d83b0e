/* The requests that a restore has in flight for one linearizable database. Large ones go straight to their shard's leader. If that
 * fails in any way, all that have no reply are sent again through job->node, which follows a failover. So each must be safe to repeat.
 *
 * A function that returns false has printed the reason. */
#ifndef CLOCKWISE_TOOLS_BACKUP_RESTORE_REQUEST_WINDOW_H
#define CLOCKWISE_TOOLS_BACKUP_RESTORE_REQUEST_WINDOW_H

#include "tools/backup/cluster/job.h"

enum { REQUEST_WINDOW_MOST = 128 };

/* Set the first three fields, and leave the others 0. */
struct request_window {
    struct job *job;
    uint32_t database;
    uint64_t round_trip_us;
    bool refused; /* a request got an error reply, which is in job->error. Nothing more is sent. */

    /* Private. */
    struct pipeline *leaders[LIMIT_SHARDS + 1]; /* NULL: job->node takes the requests */
    bool has_tried[LIMIT_SHARDS], has_leaders, avoids_leaders;
    uint64_t first, end, bytes;
    struct window_request {
        struct pipeline *pipeline;
        struct buf command;
    } requests[REQUEST_WINDOW_MOST]; /* a ring */
};

/* Send a command, and wait until the window has room for another. Those of a shard keep their order. LIMIT_SHARDS is no shard. */
bool request_window_send(struct request_window *w, uint32_t shard, size_t count,
                         const struct slice *words);

/* Wait for all replies. job->node is then ready for other commands. */
bool request_window_finish(struct request_window *w);

/* Keep the first error reply, because the later ones follow from it. */
void request_window_note(struct request_window *w, const struct reply *reply);

void request_window_free(struct request_window *w);

#endif
