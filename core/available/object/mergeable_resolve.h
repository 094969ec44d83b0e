/* Completes the join of a paged state (mergeable_paged.h), in short steps. Pure, but it allocates.
 *
 * The result is one of the parts, the *base*, with an edit for each member that the others change. Subtrees that a part
 * shares with the base are skipped. Each remaining member goes through the join of mergeable.h. The members of hidden
 * types are removed. */
#ifndef CLOCKWISE_CORE_OBJECT_MERGEABLE_RESOLVE_H
#define CLOCKWISE_CORE_OBJECT_MERGEABLE_RESOLVE_H

#include "core/available/object/mergeable_paged.h"

enum mergeable_phase {
    MERGEABLE_STARTING,
    MERGEABLE_CHOOSING_TYPE, /* the parts differ in type, and the newest surviving cell decides */
    MERGEABLE_JOINING,
    MERGEABLE_RESOLVED
};

/* Set the first fields, and all others to zero. */
struct mergeable_resolver {
    struct mergeable *state;
    uint64_t now_ms;

    /* If it is set, it gets all members in the order of their hashes, and no result is built. state->type is final by
     * its first call. If it returns false, the step fails with -ERR_CLOSED. */
    mergeable_visit_fn *visit;
    void *arg;

    enum mergeable_phase phase;
    uint64_t compared; /* entries that were read from pages */
    struct mergeable_part result;
    size_t edit_bytes; /* added to `result` */
    uint64_t next_hash;
    uint32_t base; /* the index of that part */

    /* Private. */
    uint64_t newest;
    enum mergeable_type newest_type;
    struct mergeable memory; /* of the result's edits */
};

/* Can members be read and changed without a resolver? */
bool mergeable_is_resolved(const struct mergeable *s);

/* Returns 1 once the state is resolved, 0 or an error. After -ERR_COLD, the step can be repeated. */
int mergeable_resolve_step(struct mergeable_resolver *r);

/* For a visit of some ranges only. Both return as mergeable_resolve_step(). The first takes the steps until the state's type and
 * `base` are final. The second then visits the members from `next_hash`, which the caller sets, to `last`. */
int mergeable_resolve_type(struct mergeable_resolver *r);
int mergeable_resolve_until(struct mergeable_resolver *r, uint64_t last);

/* Can the part have removed a member of the base for which it has no entry? */
bool mergeable_has_seen_any(const struct mergeable_part *part, const struct mergeable_part *base);

/* To bound the memory of a long join: as mergeable_apply_edits() for r->result. */
int mergeable_resolve_apply(struct mergeable_resolver *r);

/* The state stays valid. */
void mergeable_resolve_free(struct mergeable_resolver *r);

#endif
