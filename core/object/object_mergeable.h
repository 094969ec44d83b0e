/* Objects whose siblings hold mergeable states: the one state that they stand for, and the sibling that a
 * changed state becomes. Pure, but it allocates. */
#ifndef CLOCKWISE_CORE_OBJECT_OBJECT_MERGEABLE_H
#define CLOCKWISE_CORE_OBJECT_OBJECT_MERGEABLE_H

#include "core/object/mergeable.h"
#include "core/object/object.h"

/* Join the siblings of any object into *s, which the caller frees. The winner of the plain siblings counts
 * as a SET or a DEL. What has expired at now_ms is removed. Returns s->error. */
int object_mergeable_load(const struct object *o, uint64_t now_ms, struct mergeable *s);

/* The same without the plain siblings. */
int object_mergeable_load_states(const struct object *o, uint64_t now_ms, struct mergeable *s);

/* Prune a changed state, and make it the value of a write that supersedes all siblings. The value lies in
 * `out`, which must be empty. A SET that leaves nothing else to remember becomes a plain sibling.
 * A write that has added a cell fails with -ERR_LIMIT if the state without its reset runs exceeds
 * LIMIT_MERGEABLE, and with -ERR_AGAIN if those exceed LIMIT_MERGEABLE_RESET. */
int object_mergeable_store(struct mergeable *s, uint64_t horizon_ms, struct buf *out,
                           struct object_write *w);

/* For object_winner(). */
bool object_mergeable_winner(const struct object *o, uint64_t now_ms, struct sibling *out);

#endif
