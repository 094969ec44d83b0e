/* Records whether a member that leaves the ring has handed off all its data. Pure.
 *
 * A member hands off its hints and fallback vnodes after it has left the ring. If it then falls silent, the failure detector cannot
 * tell whether it has finished or died. So a ring document has an `enum member_leaver` for each member. These marks are no part
 * of the document's version. They only rise, and merge by node ID from any document, also an older one. */
#ifndef CLOCKWISE_CORE_MEMBER_MEMBER_LEAVER_H
#define CLOCKWISE_CORE_MEMBER_MEMBER_LEAVER_H

#include "core/member/member.h"

enum member_leaver {
    LEAVER_UNTRACKED = 0, /* it stays, or has left before PROTOCOL_LEAVERS was in force */
    LEAVER_UNFINISHED,
    LEAVER_FINISHED /* or it has lost its disk */
};

/* Has this member of the ring left, and may it still hold data? A forced removal ends that. */
static inline bool member_leaver_is_unfinished(const struct member_ring *r, uint16_t i)
{
    return r->left[i] && r->going[i] == MEMBER_LEAVES && r->leaver[i] == LEAVER_UNFINISHED;
}

/* Raise a member's mark, in whichever ring names it. */
void member_leaver_mark(struct membership *m, const struct node_id *id, enum member_leaver mark);

/* Merge the marks of a well-formed document. */
void member_leaver_merge(struct membership *m, const struct gossip_RING *g);

/* A node has lost its disk. If it is an unfinished former member of this data centre, nothing is left to wait for. */
void member_leaver_note_wipe(struct membership *m, const struct node_id *id);

/* 0 if the ring has no marks. */
uint64_t member_leaver_hash(const struct member_ring *r);

/* Take the part of a SYNC that is about marks. */
void member_leaver_compare(struct membership *m, const struct node_id *sender,
                           const struct gossip_SYNC *g);

/* Call this regularly. `drained`: this node has left the ring, and holds nothing. Returns whether it may exit, which needs a
 * remaining member that has saved its mark. */
bool member_leaver_step(struct membership *m, bool drained);

#endif
