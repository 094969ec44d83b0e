/* Requests that wait for the disk. If the record that a request reads first is not in memory, the request
 * has had no effect yet. It is kept while the host fetches the pages, and then runs from its beginning.
 *
 *   - Writes of one key run in the order in which they came, so a write also waits behind one that waits.
 *   - A request runs with a blocking read if there is no room to keep it, if the fetch has failed, or if
 *     its pages have been evicted too often. So it always makes progress.
 *   - Later reads of a request block. They find the pages that its first read has just used.
 *
 * For the files of this folder only. */
#ifndef CLOCKWISE_CORE_COORD_COORD_COLD_H
#define CLOCKWISE_CORE_COORD_COORD_COLD_H

#include "base/err.h"
#include "core/coord/coord_impl.h"

/* The first read of a request: as host.load, but it may return -ERR_COLD. */
static inline int coord_cold_load(struct coord *c, uint32_t partition, const struct position *pos,
                                  struct slice key, struct slice *object)
{
    int rc = (c->cold.running || c->host.try_load == NULL ? c->host.load : c->host.try_load)(
        c->host.arg, partition, pos, key, object, &c->last_lsn);

    return rc == -ERR_COLD && COORD_BUG(COLD_IS_MISSING) ? -ERR_NOTFOUND : rc;
}

/* Is the key's record, or the idempotency record of this write, not in memory? */
bool coord_cold_misses(struct coord *c, const struct place *place, struct slice key,
                       uint64_t request_id);

/* Does an earlier write of this key wait? */
bool coord_cold_has_write(const struct coord *c, const struct position *pos);

/* Each of these takes over a request that has met -ERR_COLD, and returns what its handler would. */
int coord_cold_get(struct coord *c, const struct asker *asker, const struct place *place,
                   const struct msg_GET *get, uint64_t deadline_us);
int coord_cold_put(struct coord *c, const struct asker *asker, const struct place *place,
                   const struct msg_PUT *put);
void coord_cold_read(struct coord *c, const struct asker *asker, const struct msg_READ *m);
void coord_cold_merge(struct coord *c, const struct asker *asker, const struct msg_MERGE *m);

/* A REQUEST_COLD is due. */
void coord_cold_continue(struct coord *c, struct request *r);

/* The link to its requester has broken. */
void coord_cold_forget(struct coord *c, struct request *r);

#endif
