/* When may a tombstone go, and when may a replica be believed? Pure bookkeeping for one vnode; kept by
 * antientropyd (agreements) and by the worker (standing and horizon, durable with the vnode).
 *
 * Agreement with a peer as of T: all that this vnode had accepted before T (wall clock of this node) the
 * peer has, durably, and the other way round (core/available/antientropy/exchange.h).
 *
 * Horizon H of a vnode (ms): everything deleted up to H is known to all N replicas, and no hint from
 * before it can arrive any more. H = min over the other primaries of the newest agreement
 * - hint_age - slack, slack = min(60 s, hint_age) for clocks that differ; it moves while the vnode is whole, and never
 * decreases, except to 0 when the vnode has forgotten anything that may be as old. (A power cut takes only what is
 * newer.) A row in which nothing is alive is purged when horizon_time() <= H.
 * What arrives late, that is older than hint_age + slack when it comes, may be unknown to peers with whom
 * this vnode agreed before it came: from the moment of its coming (`late_ms`) the horizon stands still and
 * nothing is purged until all N have agreed again as of later than that plus the slack.
 * What one replica knows to be dead, those that agree with it know too: they have all that it has, and take
 * its horizon for theirs when something was dropped for its sake. Otherwise the next replica that has not
 * purged yet would bring it back, and a delete could go round for ever.
 * Replicas purge at different times. So what a replica does not have although it is older than the
 * replica's horizon has been deleted and purged there: it is dead, wherever it turns up. Unless the replica
 * has something of the key that is older still: a key that was purged begins anew with what is newer than
 * all that went, so this one has never been purged, and what comes has merely been away for long.
 *
 * With several data centres, "all N replicas" are those of all of them: core/available/antientropy/remote.h.
 *
 * Standing. Whole: can be believed. Missing: it has lost something, or is new: what it has is good,
 * "nothing" is no answer; it takes part in everything else. Away: it was out of touch for longer than
 * hints are kept, or is a copy that came back from a backup: what it has may have been deleted and purged
 * meanwhile; it neither answers nor takes writes (ERR_NOTWHOLE), and delivers no hints, until
 * anti-entropy has gone over it. What it has purged itself it still knows to be dead: the others may all be copies from
 * backups. Out of touch is a vnode while it is down (while a primary is up but cut off
 * it holds back the horizons of all others). Whole again after an agreement with every
 * other primary that is not faulty, at least one (with N = 1: at once). */
#ifndef CLOCKWISE_CORE_HORIZON_H
#define CLOCKWISE_CORE_HORIZON_H

#include "core/available/object/object.h"
#include "core/ring/ring_change.h"

#define HORIZON_SLACK_MS 60000u

enum standing { STANDING_WHOLE = 0, STANDING_MISSING = 1, STANDING_AWAY = 2 };

/* Agreements of one vnode with the other primaries of its partition (and with those it is owed to). */
struct horizon {
    uint64_t vnode; /* the id that all of it is about */
    uint8_t count;
    struct horizon_peer {
        struct node_id id;
        uint64_t agreed_ms; /* as_of of the newest agreement; 0: none */
    } peer[2 * LIMIT_REPLICAS];
};

/* Forget all agreements: the vnode has this id now. */
void horizon_reset(struct horizon *h, uint64_t vnode);

/* An exchange of the vnode with this id has ended in agreement. Ignored if the id is not the one that
 * agreements are kept of. Of more peers than there is room for the one agreed with longest ago goes. */
void horizon_agreed(struct horizon *h, uint64_t vnode, const struct node_id *peer,
                    uint64_t as_of_ms);

/* The newest agreement with a peer; 0: none. */
uint64_t horizon_agreement(const struct horizon *h, const struct node_id *peer);

/* hint_age + slack: what is older than this when it comes is late. */
static inline uint64_t horizon_late_after(uint64_t hint_age_ms)
{
    return hint_age_ms + (hint_age_ms < HORIZON_SLACK_MS ? hint_age_ms : HORIZON_SLACK_MS);
}

/* The slack that horizon_late_after() has added. */
static inline uint64_t horizon_slack(uint64_t late_after_ms)
{
    return late_after_ms / 2 < HORIZON_SLACK_MS ? late_after_ms / 2 : HORIZON_SLACK_MS;
}

/* A horizon is never so late by the clock that it was set by, nor by one that differs by the slack: has the clock been
 * wrong, it says nothing. late_after_ms: horizon_late_after(). Returns what may be believed. */
static inline uint64_t horizon_believed(uint64_t horizon_ms, uint64_t late_after_ms,
                                        uint64_t now_ms)
{
    return horizon_ms + late_after_ms > now_ms + horizon_slack(late_after_ms) ? 0 : horizon_ms;
}

/* Have all other primaries agreed as of later than late_ms + slack (a member that is not in touch has not), so
 * that the horizon may move on and things may be purged? *horizon_ms is then the new horizon, never less
 * than what it was before. Without other primaries it follows now_ms. */
bool horizon_move(const struct horizon *h, const struct ring_view *view,
                  const struct ring_walk *walk, uint64_t hint_age_ms, uint64_t now_ms,
                  uint64_t late_ms, uint64_t *horizon_ms);

/* Has the vnode agreed, later than since_ms, with every other primary that is not faulty, and with at
 * least one (or are there none)? Then it is whole. For a surplus vnode: do all primaries, faulty ones
 * included, have what it has? (`all` set.) */
bool horizon_complete(const struct horizon *h, const struct ring_view *view,
                      const struct ring_walk *walk, uint64_t since_ms, bool all);

/* In a change of the ring: has the vnode of a member of the next list agreed, later than since_ms, with
 * every other primary of the old list that is not faulty, and of each list that changes with all but so many
 * as may be unheard of (core/ring/ring_change.h)? Those that ring_change_awaits() excludes are not waited for, but count as long as
 * any other is: a write may be left with that one alone. At least one agreement, or being an old primary itself,
 * is needed, unless all of them were written off. */
bool horizon_filled(const struct horizon *h, const struct ring_view *view,
                    const struct ring_walk *old, const struct ring_walk *next,
                    const struct ring_quorum *quorum, uint64_t since_ms);

/* How old an object is in the eyes of a horizon: the newest of its siblings, in ms; of an expired value
 * its expiry, so that the tombstone stays until any change of that expiry has arrived; of a changed expiry the time of the
 * change. *tombstone: nothing in it is alive at now_ms. Without siblings: 0 and a tombstone. */
uint64_t horizon_time(const struct object *o, uint64_t now_ms, bool *tombstone);

/* May a whole vnode with this horizon purge the object? */
static inline bool horizon_purges(const struct object *o, uint64_t now_ms, uint64_t horizon_ms)
{
    bool tombstone;
    uint64_t time_ms = horizon_time(o, now_ms, &tombstone);

    return tombstone && horizon_ms != 0 && time_ms <= horizon_ms;
}

/* `theirs` comes by way of repair to a vnode with this horizon that holds `mine` (perhaps empty).
 * What of it is dead? A sibling that is not newer than the horizon, that mine neither has nor covers,
 * unless mine has an older one or a mergeable state that was created before it, or theirs supersedes something that lives in mine (then it cannot have been
 * purged here). Returns
 *   0   nothing: merge it as it is
 *   1   some: out gets theirs without the dead siblings but with all of its context; merge that
 *   2   mine has nothing, and everything in theirs is dead: do not store it, tell the sender
 * or -ERR_LIMIT, -ERR_NOMEM. */
int horizon_bury(const struct object *mine, const struct object *theirs, uint64_t horizon_ms,
                 struct buf *out);

#endif
