/* A worker's shared log: a write-ahead log in front of its replicas' logs, so that one sync serves all of them.
 * docs/internals/group-store.md gives the reasons. Runs in the event loop.
 *
 * Every sync of a replica's log passes through here, and becomes one of three kinds:
 *
 *   direct       writes and syncs the replica's segment.
 *   shared       writes the segment without a sync. A copy goes into a batch, which is synced in the shared log.
 *   checkpoint   is direct, and then syncs the control file too. The replica's copies are no longer needed afterwards.
 *
 * A log joins and leaves with a checkpoint. In between it is a member, and its control file names the shared log.
 *
 *   ABSENT --syncs overlap--> CREATING --> ACTIVE --unused, or an error--> RETIRING --no members--> ABSENT */
#ifndef CLOCKWISE_STORE_GROUP_DISK_SHARED_H
#define CLOCKWISE_STORE_GROUP_DISK_SHARED_H

#include "store/group/disk_log.h"
#include "store/group/disk_shared_file.h"

enum disk_shared_state {
    DISK_SHARED_ABSENT,
    DISK_SHARED_CREATING,
    DISK_SHARED_ACTIVE,
    DISK_SHARED_RETIRING
};

struct disk_shared {
    struct disk_jobs *jobs;
    struct group_store_stats *stats;
    const struct group_store_conf *conf;
    bool allowed;
    enum disk_shared_state state;
    struct disk_shared_file file;
    bool keeps_file;     /* a member was closed without a checkpoint */
    bool cleanup_wanted; /* there may be unused files */
    uint64_t retry_us;   /* no file is created before this */

    uint32_t syncing;    /* logs */
    uint32_t overlaps;   /* syncs that began during another one, without a long pause */
    uint32_t credit;     /* so many more syncs are shared although they overlap none */
    uint64_t overlap_us; /* of the last one */

    uint64_t last_member;
    TAILQ_HEAD(, disk_log) members;
    TAILQ_HEAD(, disk_log) pins; /* the members that need copies, the one with the oldest first */
    struct disk_log *waiting;    /* a list, for the next batch */

    /* Positions. The ring may be overwritten only before the start that is on disk. */
    uint64_t end, written_start, synced_start;
    uint64_t header_due_us; /* when the header needs a sync, if no batch comes */

    struct disk_job cleanup;

    /* The job that uses the file, with its input and output. */
    struct disk_job job;
    int status;
    struct {
        struct disk_log *logs;
        uint8_t *records;
        uint64_t start, bytes, took_us;
    } batch;
};

/* It borrows the arguments. */
void disk_shared_init(struct disk_shared *s, struct disk_jobs *jobs,
                      struct group_store_stats *stats, const struct group_store_conf *conf);

/* Start the next batch and the other jobs that are due, and set the timer. */
void disk_shared_advance(struct disk_shared *s);

/* Does it have a file or a job? That ends once it is not allowed, and its members have left. */
bool disk_shared_busy(const struct disk_shared *s);

/* Start the log's prepared sync job, or queue it for the next batch. Its done() calls disk_shared_end_sync(). */
void disk_shared_start_sync(struct disk_shared *s, struct disk_log *l);
void disk_shared_end_sync(struct disk_shared *s, struct disk_log *l);

/* Before a log is closed. If it is busy afterwards, call this again when its job has ended. */
void disk_shared_leave(struct disk_shared *s, struct disk_log *l);

#endif
