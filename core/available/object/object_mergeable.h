/* Objects whose siblings hold mergeable states: the one state that they stand for, and the sibling that a
 * changed state becomes. Pure, but it allocates. */
#ifndef CLOCKWISE_CORE_OBJECT_OBJECT_MERGEABLE_H
#define CLOCKWISE_CORE_OBJECT_OBJECT_MERGEABLE_H

#include "core/available/object/mergeable.h"
#include "core/available/object/object.h"

/* Is the state of any sibling paged (mergeable_paged.h)? Its members can then be read only where the pages are. */
static inline bool object_mergeable_is_paged(const struct object *o)
{
    struct sibling s;

    if (!object_is_mergeable(o))
        return false;
    if (o->sibling_count == 1)
        return mergeable_is_paged(o->first.value);
    for (size_t cursor = 0; object_next(o, &cursor, &s);)
        if (s.flags & SIBLING_MERGEABLE && mergeable_is_paged(s.value))
            return true;
    return false;
}

/* As mergeable_peek_trees() for all siblings. *edit_bytes is the most that one of them has. */
int object_mergeable_trees(const struct object *o, struct buf *roots, size_t *edit_bytes);

/* Join the siblings of any object into *s, which the caller frees. The winner of the plain siblings counts
 * as a SET or a DEL. What has expired at now_ms is removed. Returns s->error. */
int object_mergeable_load(const struct object *o, uint64_t now_ms, struct mergeable *s);

/* The same without the plain siblings. */
int object_mergeable_load_states(const struct object *o, uint64_t now_ms, struct mergeable *s);

/* Prune a changed state, and make it the value of a write that supersedes all siblings. The value lies in
 * `out`, which must be empty. A SET that leaves nothing else to remember becomes a plain sibling.
 * A large state with a `store` becomes paged. Without one, a write that has added a cell fails with -ERR_LIMIT if the state without its reset runs exceeds
 * LIMIT_MERGEABLE, and with -ERR_AGAIN if those exceed LIMIT_MERGEABLE_RESET. */
int object_mergeable_store(struct mergeable *s, uint64_t horizon_ms, struct buf *out,
                           struct object_write *w);

/* For object_winner(). Among concurrent siblings with pages, the type is an estimate. */
bool object_mergeable_winner(const struct object *o, uint64_t now_ms, struct sibling *out);

#endif
