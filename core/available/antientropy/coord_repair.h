/* The worker's side of anti-entropy: its antientropyd asks it to look at, fetch, merge and drop objects
 * of its vnodes (REPAIR_LOOK, FETCH, MERGE, DROP of core/proto/repair.def). Runs in workers and in the
 * simulator. The other messages of that group are the host's business. */
#ifndef CLOCKWISE_CORE_COORD_REPAIR_H
#define CLOCKWISE_CORE_COORD_REPAIR_H

#include "base/row_batch.h"
#include "core/available/coord/coord.h"
#include "core/proto/repair.h"

/* Objects and positions that one request may have; more is -ERR_LIMIT. */
#define COORD_REPAIR_MAX 16384

/* Carry out m and make its answer. *answer borrows from m and from out, which is cleared first: encode
 * it before anything else is done with the coord or the store. It may be sent when everything up to
 * *lsn is durable. answer->u.*.vnode is left for the host to set.
 *
 * Damaged objects are told as absent (the vnode is taking a new id); objects that this worker cannot
 * store are told one by one (REPAIR_TOOK_FAILED), and so are those whose pages it has begun to pull.
 * Never fails as a whole but by answer status:
 * ERR_FORMAT (positions not ascending or not in the partition, objects that cannot be opened),
 * ERR_STALE (the partition is not this worker's), ERR_LIMIT, ERR_NOMEM; ERR_DISKFULL when all objects have
 * been tried and there was no room for some. m->kind must be one of the
 * four.
 *
 * Returns 0, or -ERR_COLD without an answer: the first *done positions or objects are finished, and the next one waits for the
 * disk. Call it again after a fetch, with the same m, done and out. *done is 0 at first, and after an answer. */
int coord_repair(struct coord *c, const struct repair *m, uint32_t *done, struct buf *out,
                 struct repair *answer, uint64_t *lsn, uint64_t now_us, uint64_t wall_ms);

/* The store has appended these rows (store/append.h). Also mark those as left out that a long command may have found absent, and
 * would overwrite. */
void coord_repair_review_append(struct coord *c, struct row_batch rows, uint8_t *left_out);

#endif
