/* Split-brain detection: nodes that share a cluster name and secret but not a ring. Pure.
 *
 * Two kinds of node conflict with this one:
 *   - a member of an unrelated ring (no member and no version in common with this node's ring);
 *   - a clone: a node at another address with this node's ID.
 * Both sides record the conflict, for the log and the status. A node stops only because of its own
 * configuration or its own disk, so a stray node cannot stop a cluster that it merely talks to.
 *
 *   this node's ring | the other node                             | this node stops
 *   one member       | a seed in a ring of several members        | always
 *   one member       | a seed with a ring of its own, or a clone  | if it started later, is not in its
 *                    |                                            | own seeds, or was stopped before
 *   several members  | a seed in another ring of several members  | during its start check
 *   several members  | a clone at this node's saved address       | during its start check
 *
 * The start check runs before the node serves clients. It asks every seed outside the ring, and the
 * saved address if the node has moved, which ring it runs. It ends when all have answered, or after a
 * timeout: a saved ring wins over seeds that are down. There are two exceptions, which stop instead:
 *   - A node that was stopped before needs an answer from every seed, because its data has fallen behind
 *     that of the survivor.
 *   - A standalone node that is not in its own seeds needs an answer from one seed. It would give way to
 *     any ring there, and the writes that it had acknowledged would be lost to the cluster.
 *
 * A node without a ring and without other seeds bootstraps a cluster of its own. It may be a member that has lost its disk,
 * and would then answer that its cluster's keys do not exist. The other members probe a missing one in every interval. So the
 * start check of such a node listens for them first. */
#ifndef CLOCKWISE_CORE_MEMBER_SPLIT_H
#define CLOCKWISE_CORE_MEMBER_SPLIT_H

#include "core/member/member.h"

/* Begin the start check, after the saved ring has been loaded. stopped_before: an earlier run stopped
 * because of a conflict. Does nothing on a node outside a ring. m->split.checking is true until the check
 * has passed. If the node must stop, m->split.stop says why, and the host's refused() is called. */
void member_split_begin_check(struct membership *m, bool stopped_before, uint64_t now_us);

/* Do the seeds name a node other than this one? A seed whose name does not resolve counts as one. */
bool member_split_has_other_seed(const struct membership *m);

/* Begin the start check of a node that may have lost its disk. Does nothing if the node has a ring, or another seed. */
void member_split_await_members(struct membership *m, uint64_t now_us);

/* Conflict number `index` (below MEMBER_CONFLICTS), or NULL if there is none or it has ended. */
const struct member_conflict *member_split_conflict(const struct membership *m, unsigned index,
                                                    uint64_t now_us);

/* Has this ring never had a second member? */
static inline bool member_ring_is_standalone(const struct member_ring *r)
{
    return r->epoch != 0 && r->count == 1;
}

#endif
