/* The background threads of a group store, and the descriptor that wakes the event loop.
 *
 * The loop owns all state. It fills in a job's input and starts the job. A thread calls run(), which
 * touches only the job's input and output. The loop then calls done(). So only the queues need a lock. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_JOBS_H
#define CLOCKWISE_STORE_GROUP_DISK_JOBS_H

#include "base/thread_pool.h"
#include "core/linearizable/group/group_place.h"

#define DISK_NEVER    UINT64_MAX
#define DISK_NO_GROUP UINT32_MAX

/* The struct of this type whose `member` is at `pointer`. */
#define DISK_OWNER(pointer, type, member)                                                          \
    ((type *)(void *)((char *)(pointer)-offsetof(type, member)))

/* Each lane has its own threads, so a job never waits for a job of another lane. */
enum disk_lane {
    DISK_LANE_SYNC,   /* log syncs */
    DISK_LANE_SHARED, /* the commit log */
    DISK_LANE_LOAD,   /* reading old entries */
    DISK_LANE_OPEN,   /* opening and closing */
    DISK_LANE_BULK,   /* flushes, snapshots, scrubbing, preparing and deleting files */
    DISK_LANES
};

struct disk_job {
    struct thread_task task;
    void (*run)(struct disk_job *job);
    void (*done)(struct disk_job *job); /* may free the job */
    struct group_id group;
    bool busy; /* from the start until just before done() */
};

struct disk_jobs;

int disk_jobs_open(struct disk_jobs **out);

/* No job may be busy. */
void disk_jobs_close(struct disk_jobs *j);

/* It is readable when a job has finished, when the timer is due, and after disk_jobs_wake(). */
int disk_jobs_fd(const struct disk_jobs *j);

void disk_jobs_start(struct disk_jobs *j, enum disk_lane lane, struct disk_job *job);
void disk_jobs_wake(struct disk_jobs *j);

/* A job that computes for long raises this counter now and then, so that the loop can tell it from one that hangs. */
_Atomic uint64_t *disk_jobs_steps(struct disk_jobs *j);

/* Set the timer to this monotonic time, unless it is set to an earlier one. */
void disk_jobs_timer(struct disk_jobs *j, uint64_t at_us);

/* For done(): its job has also done the work of this one, which is busy but was never started. It is collected next. */
void disk_jobs_finish(struct disk_jobs *j, struct disk_job *job);

/* For each finished job, call done(), and then `finished` with its group, if it has one. A timer that was due is now unset. */
void disk_jobs_collect(struct disk_jobs *j, void (*finished)(void *context, struct group_id group),
                       void *context);

#endif
