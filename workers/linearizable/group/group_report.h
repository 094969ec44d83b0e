/* What a worker tells operators about its groups: the status in shared memory, counters and log lines. It also tells
 * gossipd of new shards. */
#ifndef CLOCKWISE_WORKERS_GROUP_GROUP_REPORT_H
#define CLOCKWISE_WORKERS_GROUP_GROUP_REPORT_H

#include "base/log.h"
#include "core/linearizable/group/group_set.h"
#include "core/linearizable/group/group_table.h"
#include "core/member/shard_map.h"
#include "store/group/group_store.h"
#include "workers/worker.h"

/* Set the first three fields and leave the rest zero. */
struct group_report {
    struct group_set *set;
    struct group_store *store;
    struct worker *worker;

    struct group_table
        rows; /* when to read each group's status, in ms; 0: before the worker sleeps */
    struct shard_map shards; /* what its replicas have shown */
    struct log_limit publish_log;
};

/* These only take notes, so the set's callbacks may call them. Without memory the note is lost. */
void group_report_event(struct group_report *r, struct group_id group, enum group_event event);
void group_report_changed(struct group_report *r, struct group_id group);
void group_report_active(struct group_report *r, struct group_id group); /* it may change soon */
void group_report_view(struct group_report *r); /* the worker has a new ring view */
void group_report_tick(struct group_report *r); /* every 100 ms, unless the worker is idle */

/* Publish and log what was noted. */
void group_report_flush(struct group_report *r);

#endif
