/* Keeps a request that waits long for the disk from holding up the other connections of its session. For this folder only.
 *
 * A deferral (group_defer.h) costs a round trip, and for a write a log entry. Most cold requests need one or two reads, so they
 * wait in their session. But if one connection has stalled a session from one check to the next, and a request of another is
 * ready, the leader defers the stalled one. It sends WAKE when that fetch ends.
 *
 *   waits in its session ──a check──► watched ──a check finds another request ready──► deferred
 *                                        ▲                                                │
 *                                        └────────────── it misses again ◄───── WAKE ◄────┘ */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_STALL_H
#define CLOCKWISE_CORE_GROUP_GROUP_STALL_H

#include "core/linearizable/group/leader/group_cold.h"

struct group_replica;

/* A session's part. All zero at first. */
struct group_stall {
    uint64_t watched;  /* the last request of the pipeline that was waiting at the last check */
    uint64_t overdue;  /* requests up to this one are deferred if they wait */
    struct buf absent; /* what is known of the deferred requests */
};

/* The session's oldest request waits for a fetch. */
void group_stall_watch(struct group_batch *b, struct group_session *session);
bool group_stall_must_defer(const struct group_session *session);

/* It is about to be deferred. Its cost so far and its read-ahead are kept for its return. */
void group_stall_leave(struct group_batch *b, struct group_session *session, uint16_t cost);

/* If the oldest request was deferred before, this restores its read-ahead and returns its cost then. */
uint16_t group_stall_return(struct group_session *session);

/* A fetch has ended for the request whose number has these bits under the mask. */
void group_stall_on_fetched(struct group_replica *r, struct group_session *session, uint64_t number,
                            uint64_t mask);

/* How many deferred requests still wait for their fetches. */
uint32_t group_stall_fetches(const struct group_session *session);

/* Call it at lead->stall_check_ms, unless that is 0. */
void group_stall_check(struct group_replica *r);

#endif
