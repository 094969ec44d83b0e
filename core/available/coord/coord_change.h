/* Coordination while the ring changes. Shared between the files of core/available/coord/coord*.c and nobody else. */
#ifndef CLOCKWISE_CORE_COORD_CHANGE_H
#define CLOCKWISE_CORE_COORD_CHANGE_H

#include "core/available/coord/coord_impl.h"

/* Whom a write coordinated here goes to: the primaries of the list in force, those of the other list
 * while the partition moves, then fallbacks; this node last if it is none of them. Fills r's members,
 * workers and lists, and the indices and counts of setup but for those of the list in force. */
void coord_put_targets(struct coord *c, const struct place *p, const struct msg_PUT *put,
                       struct request *r, struct put_setup *setup);

/* The print of a key's own primaries, where they are the first of the list only; else 0. */
uint32_t coord_first_print(const struct coord *c, const struct place *p,
                           const struct ring_walk *walk);

/* May a write of a coordinator in this ring epoch be counted in the lists with these prints alone? -ERR_STALE:
 * not any more, as far as this node knows. What is stored is stored all the same. Strict quorums only: list
 * is 0 in others. */
int coord_fence_write(struct coord *c, const struct place *p, const struct msg_MERGE *m);

/* Likewise for a read of the list with this print. */
int coord_fence_read(struct coord *c, const struct place *p, const struct msg_READ *m);

/* Is this node, as it knows and the asker does not know yet, no replica of the partition any more? Then
 * "nothing" is no answer, and there is no place to keep anything. */
bool coord_is_outsider(const struct coord *c, const struct place *p, uint64_t epoch);

/* Before a refusal: tell the coordinator of this request where this node's ring places the key (coord_repeat.c). */
void coord_send_placement(struct coord *c, const struct asker *asker, uint64_t request,
                          const struct place *p);

#endif
