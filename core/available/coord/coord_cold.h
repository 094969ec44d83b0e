/* Work that waits: for the disk, or for another reason of core/wait_reason.h. It is kept meanwhile, and then runs again.
 *
 *   - A request or an answer runs from its beginning, as if it had arrived later.
 *   - A reply, repair or send whose object has left memory runs alone, as if the network had delayed it.
 *   - Writes of one key run in the order in which they came, so a write also waits behind one that waits.
 *   - A replica sends an idempotency record before the answer that relies on it. So that answer waits behind the record.
 *   - Nothing blocks. Work that finds no room fails with -ERR_BUSY, and work that keeps missing times out.
 *
 * For the files of this folder only. */
#ifndef CLOCKWISE_CORE_COORD_COORD_COLD_H
#define CLOCKWISE_CORE_COORD_COORD_COLD_H

#include "base/err.h"
#include "core/available/coord/coord_impl.h"

/* As host.load. */
static inline int coord_cold_load(struct coord *c, uint32_t partition, const struct position *pos,
                                  struct slice key, struct slice *object)
{
    int rc = c->host.load(c->host.arg, partition, pos, key, object, &c->last_lsn);

    return rc == -ERR_COLD && COORD_BUG(COLD_IS_MISSING) ? -ERR_NOTFOUND : rc;
}

/* As host.load_summary. */
static inline int coord_cold_load_summary(struct coord *c, const struct place *place,
                                          struct slice key, struct slice *object)
{
    if (c->host.load_summary == NULL)
        return coord_cold_load(c, place->partition, &place->pos, key, object);
    return c->host.load_summary(c->host.arg, place->partition, &place->pos, key, object);
}

/* Does an earlier write of this key wait? */
bool coord_cold_has_write(const struct coord *c, const struct position *pos);

/* The write that waits behind this request, or NULL. */
struct request *coord_cold_next_write(const struct request *r);

/* Each of these takes over work that has met this reason. 0 or -ERR_BUSY. */
int coord_cold_defer(struct coord *c, enum wait_reason reason, const struct asker *asker,
                     struct cold *cold, uint64_t deadline_us);
int coord_cold_get(struct coord *c, const struct asker *asker, const struct place *place,
                   const struct msg_GET *get, uint64_t deadline_us); /* WAIT_DISK */
int coord_cold_put(struct coord *c, enum wait_reason reason, const struct asker *asker,
                   const struct place *place, const struct msg_PUT *put);
int coord_cold_merge(struct coord *c, enum wait_reason reason, const struct asker *asker,
                     const struct msg_MERGE *m);

/* An action of `r` waits for the disk. It is never the work that is running, so it always takes a slot. */
int coord_cold_action(struct coord *c, const struct request *r, struct cold *cold,
                      uint64_t deadline_us);

/* Keep an answer behind the work that waits at this position. false: there is none, or no room. */
bool coord_cold_follow(struct coord *c, const struct asker *from, const struct position *pos,
                       struct cold *answer);

/* Is `rc` a wait_reason, with time left for a retry if it needs one? */
bool coord_cold_may_wait(const struct coord *c, int rc, uint64_t deadline_us);

/* Every wait begins here. It arranges the event that wakes the request. The request is also due at its deadline. */
void coord_cold_wait(struct coord *c, struct request *r, enum wait_reason reason);

/* The same as the last or the first of the writes at this position. Only the first one waits for `reason`. */
void coord_cold_wait_in_order(struct coord *c, struct request *r, enum wait_reason reason,
                              const struct position *pos, bool in_front);
/* Release a REQUEST_COLD, and wake the write behind it. */
void coord_cold_forget(struct coord *c, struct request *r);

/* A REQUEST_COLD is due. */
void coord_cold_continue(struct coord *c, struct request *r);

/* The link to its requester has broken. */
void coord_cold_link_down(struct coord *c, struct request *r);

#endif
