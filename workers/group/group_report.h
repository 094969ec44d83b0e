/* What a worker tells operators about its groups: the status in shared memory, counters and log lines. */
#ifndef CLOCKWISE_WORKERS_GROUP_GROUP_REPORT_H
#define CLOCKWISE_WORKERS_GROUP_GROUP_REPORT_H

#include "base/log.h"
#include "core/linearizable/group/group_set.h"
#include "shm/worker_seg.h"
#include "store/group/group_store.h"

/* Set the first four fields and leave the rest zero. */
struct group_report {
    struct group_set *set;
    const struct group_store *store;
    struct worker_seg *seg;
    const struct ring_view *view;

    uint32_t due; /* a bit for each group whose status is to be published */
    struct group_report_row {
        uint32_t events; /* a bit for each enum group_event that is to be logged */
        bool published;
        bool written;               /* a client has written to the database */
        struct group_status status; /* as last published */
        struct log_limit leader_log, replica_log;
    } rows[LIMIT_DATABASES];
};

/* These two only take notes, so the set's callbacks may call them. */
void group_report_event(struct group_report *r, uint32_t group, enum group_event event);

static inline void group_report_changed(struct group_report *r, uint32_t group)
{
    r->due |= 1u << group;
}

/* Publish and log what was noted. With `all`, also publish every other status that has changed. */
void group_report_flush(struct group_report *r, bool all);

#endif
