/* Syncs a worker's Raft logs through the node's commit log (docs/internals/commit-log.md). Runs in the event loop.
 *
 * Every sync of a replica's log passes through here, and becomes one of three kinds:
 *
 *   direct       writes and syncs the replica's segment.
 *   shared       writes the segment without a sync. A copy goes into a batch, which is synced in the commit log.
 *   checkpoint   is direct, and then syncs the control file too. The replica's copies are no longer needed afterwards.
 *
 * A log joins and leaves with a checkpoint. In between it is a member, and its control file names the commit log. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_SHARED_H
#define CLOCKWISE_STORE_GROUP_DISK_SHARED_H

#include "store/commit/commit_client.h"
#include "store/group/disk_log.h"
#include "store/group/disk_shared_file.h"

struct disk_shared {
    struct disk_jobs *jobs;
    struct group_store_stats *stats;
    bool is_closing;             /* the members leave, and none joins */
    struct commit_client client; /* attached while there are members */

    TAILQ_HEAD(, disk_log) members;
    TAILQ_HEAD(, disk_log) pins; /* the members that need copies, the one with the oldest first */
    struct disk_log *waiting;    /* a list, for the next batch */

    /* The job that posts a batch and waits for it, with its input and output. */
    struct disk_job job;
    struct {
        struct disk_log *logs;
        uint64_t bytes, took_us;
        bool synced;
    } batch;
};

/* It borrows the arguments. */
void disk_shared_init(struct disk_shared *s, struct disk_jobs *jobs,
                      struct group_store_stats *stats, const struct group_store_conf *conf);

/* Start the next batch and the checkpoints that are due, and set the timer. */
void disk_shared_advance(struct disk_shared *s);

/* Start the log's prepared sync job, or queue it for the next batch. Its done() calls disk_shared_end_sync(). */
void disk_shared_start_sync(struct disk_shared *s, struct disk_log *l);
void disk_shared_end_sync(struct disk_shared *s, struct disk_log *l);

/* Before a log is closed. If it is busy afterwards, call this again when its job has ended. */
void disk_shared_leave(struct disk_shared *s, struct disk_log *l);

#endif
