/* Replies that pass uncommitted writes. For the files of this folder only.
 *
 * A session's ANSWER messages leave in order, each after all earlier entries are committed. A request without effects needs less:
 *
 *   - the commit of the entry that it depends on (group_depend.h),
 *   - a majority's confirmation of the term, for which no follower syncs (Ongaro 2014, section 6.4), and
 *   - the reply to its connection's previous request.
 *
 * Its reply then leaves in an EARLY message, and the ANSWER has a placeholder. The read takes effect at its execution. The writes
 * that it has passed commute with it, so the history is the same whether they commit or not.
 *
 * Such a reply has its place in the leader's queue like any other, before its placeholder. A second ticket lets it leave sooner.
 *
 * While nothing is uncommitted, reads use plain ANSWER messages, which cost less. If a write then joins their batch, they get a
 * ticket of their own. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_EARLY_H
#define CLOCKWISE_CORE_GROUP_GROUP_EARLY_H

#include "base/buf.h"

struct group_batch;
struct group_held;
struct group_replica;
struct group_session;

/* The current request is the first of a `clean` batch that may need an entry. This can replace b->answers. */
void group_early_split(struct group_batch *b);

/* The EARLY message that is to get the current request's reply, or NULL if that must wait for its batch. */
struct group_held *group_early_admit(struct group_batch *b);

/* The same for a speculative read (group_cold.h), but NULL only without memory. `previous` has the reply to the request just before
 * this one, or is NULL. */
struct group_held *group_early_admit_speculation(struct group_batch *b,
                                                 struct group_session *session, uint64_t number,
                                                 uint8_t flags, struct group_held *previous);

/* Send the replies whose early tickets are settled. All whose ordinary tickets are settled must have left. */
void group_early_release(struct group_replica *r);

#endif
