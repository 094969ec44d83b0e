/* When a leader may end leases. For the files of this folder only.
 *
 * A renewal can wait behind other requests for longer than its lease lasts. So a sweep ends only the leases whose time
 * was up at the *cutoff*: a time before which every request that any worker had received has ended. When a deadline
 * passes, a barrier moves the cutoff to that moment:
 *
 *   IDLE ──► COLLECTING ──► DRAINING ──► IDLE, and a sweep is due
 *
 * A barrier waits for a fixed set of requests, so it completes under any load. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_LEASES_H
#define CLOCKWISE_CORE_GROUP_GROUP_LEASES_H

#include "core/linearizable/data/data_renewals.h"
#include "core/linearizable/group/group_impl.h"

struct group_session;

enum group_barrier {
    GROUP_BARRIER_IDLE,
    GROUP_BARRIER_COLLECTING, /* earlier requests may be on their way, or in a worker's backlog */
    GROUP_BARRIER_DRAINING    /* they are in the sessions, below each one's `barrier` */
};

struct group_leases {
    /* The lease clock is the monotonic clock without the pauses of the process. */
    uint64_t paused_ms;
    uint64_t read_ms, next_turn_ms; /* monotonic: its last reading, and when the next is due */

    /* These times are on the lease clock. */
    enum group_barrier barrier;
    uint64_t started_ms, check_ms; /* of the barrier, and when to check it again */
    uint64_t cutoff_ms;
    uint64_t deadline_ms; /* the first after the cutoff, as of the last sweep; or GROUP_NEVER */

    struct data_renewals renewals;
};

/* A session's part. The times are on the lease clock. */
struct group_leases_session {
    uint64_t heard_ms;
    uint64_t backlog_ms; /* its worker had an unsent request of this age then; 0: none */
    uint64_t barrier;
};

/* All need r->lead. */
void group_leases_open(struct group_replica *r);
/* Set the lease clock in lead->data, whose now_ms is that of a new batch. */
void group_leases_start_batch(struct group_replica *r);
void group_leases_on_forward(struct group_replica *r, struct group_session *session,
                             uint64_t backlog_ms);
/* The leader drops these items without executing them. Their renewals have come in time, and so count. */
void group_leases_on_dropped(struct group_replica *r, struct slice items);
/* Likewise for a request whose execution has failed. */
void group_leases_on_failed(struct group_replica *r, struct slice request);
/* After the replies of a turn have left. It may make a sweep due. */
void group_leases_turn(struct group_replica *r);
/* `due_ms` is the replica's next turn for any other reason. Returns the time of its next turn. */
uint64_t group_leases_schedule(struct group_replica *r, uint64_t due_ms);

#endif
