/* What a worker tells operators about its groups: the status in shared memory, counters and log lines. */
#ifndef CLOCKWISE_WORKERS_GROUP_GROUP_REPORT_H
#define CLOCKWISE_WORKERS_GROUP_GROUP_REPORT_H

#include "base/log.h"
#include "core/linearizable/group/group_set.h"
#include "core/linearizable/group/group_table.h"
#include "shm/worker_seg.h"
#include "store/group/group_store.h"

/* Set the first four fields and leave the rest zero. */
struct group_report {
    struct group_set *set;
    const struct group_store *store;
    struct worker_seg *seg;
    const struct ring_view *view;

    struct group_table rows; /* a group is due if its status is to be published */
};

/* These two only take notes, so the set's callbacks may call them. Without memory the note is lost. */
void group_report_event(struct group_report *r, struct group_id group, enum group_event event);
void group_report_changed(struct group_report *r, struct group_id group);

/* Publish and log what was noted. */
void group_report_flush(struct group_report *r);

#endif
