/* A leader's messages for subscribers wait only in its memory, but its successor may commit their writes. So the successor must know
 * whether any are lost. Not for the host.
 *
 *   1. The first entry of a term that has messages also puts the mark, the empty row 0x84.
 *   2. Before it hands over, the leader stops executing, publishes what it holds, and deletes the mark with one more entry.
 *   3. If a new leader finds the mark, its first message is GROUP_MESSAGES_LOST. The mark stays, so that message cannot be lost
 *      unnoticed either. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_EMIT_H
#define CLOCKWISE_CORE_GROUP_GROUP_EMIT_H

#include "core/linearizable/group/leader/group_batch.h"

/* Put the mark in a batch that has messages. Returns false if the protocol in force has no marks. */
bool group_emit_mark(struct group_batch *b);
void group_emit_unmark(struct group_batch *b);

/* Before the first transaction of a term: report a loss if an earlier leader has left its mark. */
void group_emit_take_over(struct group_batch *b);

/* Keep a GROUP_MESSAGES_LOST for group_lead_emit(). */
void group_emit_hold_loss(const struct group_set *s, struct buf *messages);

/* Do messages of logged batches wait for their commit, or for their turn? */
bool group_emit_is_due(const struct group_lead *l);

#endif
