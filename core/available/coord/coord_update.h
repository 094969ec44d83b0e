/* Writes that change a mergeable state: PUT_UPDATE, and SET, DEL and EXPIRE of a key that has such a state.
 * For coord_put.c. */
#ifndef CLOCKWISE_CORE_COORD_COORD_UPDATE_H
#define CLOCKWISE_CORE_COORD_COORD_UPDATE_H

#include "base/resp_reply.h"
#include "core/available/coord/coord_impl.h"
#include "core/available/large/large.h"

/* All zero at first. */
struct coord_update {
    struct buf old;        /* the object, if it is paged */
    struct buf value;      /* of the new sibling */
    struct resp_out reply; /* to PUT_UPDATE */
    /* Unless it is 0, the changes are backdated to this time, or to just above the state (coord_order.h). A mergeable sibling keeps
     * the present as its own time, because an expiry and the tombstone watermark ask when it was written. */
    uint64_t backdated;
    bool was_empty;     /* the joined state; object_winner() may have estimated otherwise */
    bool needs_primary; /* as in struct update_key */
};

/* A write with a context replaces siblings, whatever they hold. */
static inline bool coord_update_applies(const struct object *o, const struct msg_PUT *put)
{
    return put->op == PUT_UPDATE || (object_is_mergeable(o) && !(put->flags & PUT_HAS_CONTEXT));
}

/* Apply the request to the state of c->mine. *w has a dot and a time, and is the write that a plain key would
 * get. It becomes the write of the new state.
 * Returns 0, COORD_UNCHANGED if there is nothing to write, a wait_reason or an error. */
#define COORD_UNCHANGED 2
int coord_update_apply(struct coord *c, const struct place *place, const struct msg_PUT *put,
                       struct coord_update *update, struct object_write *w);

/* The answer to a request with `needs_primary` whose read has heard no primary. */
struct coord_reply coord_update_refusal(const struct msg_PUT *put);

/* For large_hooks.update. `arg` is the coordinator. */
int coord_update_execute(void *arg, uint32_t partition, struct update_key *key,
                         struct large_command *command);

void coord_update_free(struct coord_update *update);

#endif
