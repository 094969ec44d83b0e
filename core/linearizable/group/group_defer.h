/* Requests that a leader returns to their worker, because they wait for a lock or for the disk (group_stall.h). Not for the host.
 *
 * A session's requests run in order, so one that waited there would stop all connections of its worker. Instead the leader
 * *defers* it: it answers ERR_LOCKED, and goes on. It also defers the later requests of that connection. The worker takes them
 * all back at the first such answer, and submits them again under new numbers when the leader sends WAKE.
 *
 *   worker                              leader
 *   1: a1   2: b1   3: a2   ──────►     defers 1, executes 2, defers 3
 *   takes back a1 and a2    ◄──────     LOCKED, the reply to b1, LOCKED
 *                           ◄──────     WAKE
 *   4: a1   5: a2           ──────►     executes both
 *
 * A write that is taken back has not run, and never runs under its old number:
 *   - If an earlier attempt had executed it, the deduplication table would have answered its predecessors too.
 *   - In this attempt, the leader defers each request whose predecessor it has deferred.
 *   - Later attempts send garbage in its place.
 *
 * A FORWARD has a *label* for each request of a client. The numbers are little-endian.
 *
 *   label     client(4) behind(2) age_ms(6)
 *   outcome   an item with the tag ERR_LOCKED: the leader's time(8), which becomes the age of a request that has none */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_DEFER_H
#define CLOCKWISE_CORE_GROUP_GROUP_DEFER_H

#include "base/buf.h"
#include "base/slice.h"
#include "core/limits.h"

#define GROUP_LABEL_BYTES    12
#define GROUP_DEFERRAL_BYTES 8

/* With this bit, a client is the slot of a blocked client. Otherwise it is a pipeline_id. */
#define GROUP_BLOCKED_CLIENT ((uint32_t)1 << 31)

/* A connection to an unsharded database gets a pipeline_id only with its first deferral, after which it awaits no WAKE. */
#define GROUP_UNNAMED_CLIENT (GROUP_BLOCKED_CLIENT - 1)

struct group_label {
    uint32_t client; /* for WAKE; 0: the request cannot be deferred */
    uint16_t behind; /* how far back its connection's previous unanswered request is, or 0 */
    uint64_t age_ms; /* when it was first deferred, or 0 */
};

/* What a leader keeps of one attempt. All zero at first. */
struct group_deferrals {
    struct buf labels;
    uint64_t first;                            /* the request of the first label */
    uint8_t deferred[LIMIT_GROUP_PENDING / 8]; /* a bit for each of the latest requests */
};

void group_defer_store_label(struct group_label label, uint8_t out[GROUP_LABEL_BYTES]);

/* Add the labels of the requests from `first` on. Those before `oldest` have had their turns. 0, -ERR_FORMAT or -ERR_NOMEM. */
int group_defer_add_labels(struct group_deferrals *all, uint64_t oldest, uint64_t first,
                           struct slice labels);

/* Zeros if the request has none, or if a later one has had its turn. */
struct group_label group_defer_label(const struct group_deferrals *all, uint64_t number);

/* It is this request's turn, even if it will not be executed. Returns its label, or zeros. The request counts as deferred if its
 * predecessor does. */
struct group_label group_defer_begin(struct group_deferrals *all, uint64_t number);

void group_defer_mark(struct group_deferrals *all, uint64_t number);
bool group_defer_is_marked(const struct group_deferrals *all, uint64_t number);

/* The attempt has ended. */
void group_defer_reset(struct group_deferrals *all);

#endif
