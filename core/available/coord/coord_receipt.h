/* Receipts (core/available/object/receipt.h) in the own vnodes, for core/available/coord/coord*.c alone.
 *
 * A coordinator that has the receipt for a retried write does not carry it out. One that was away may lack it, and
 * does: then the new sibling goes wherever it meets the receipt, whichever of the two comes first. A replica that finds
 * such a sibling in a write gives the coordinator its receipt before it acknowledges.
 *
 * All of these load or store: what the host has lent is gone afterwards. Errors are the host's. `pos` is the position
 * of the object, not of its receipt. */
#ifndef CLOCKWISE_CORE_COORD_RECEIPT_H
#define CLOCKWISE_CORE_COORD_RECEIPT_H

#include "core/available/coord/coord_impl.h"
#include "core/available/object/receipt.h"

/* An heir for the next object_put() or object_merge(): it notes what receipts are to be kept for. */
const struct request_heir *coord_receipt_heir(struct coord *c);

/* Store what the heir has noted. To be called before the object is stored, so that no crash leaves a request in
 * neither. Where the disk is full there are no new receipts: deletes have to go on. `ships`: they are
 * owed to the other data centres, which may never see the object that had the request. */
int coord_receipt_keep(struct coord *c, uint32_t partition, const struct position *pos, bool ships);

/* The receipt for a request; out->count is 0 if there is none. */
int coord_receipt_find(struct coord *c, uint32_t partition, const struct position *pos, uint64_t id,
                       struct receipt *out);

/* Take out of m->object, which is news and not stored yet, the siblings that receipts here make void. It may move to
 * scratch_a; takes c->mine. The sender, unless NULL, gets those receipts. */
int coord_receipt_apply(struct coord *c, uint32_t partition, const struct position *pos,
                        const struct asker *sender, struct merged *m);

/* If c->theirs is a receipt, take what it makes void out of the stored object. Takes scratch_a and c->mine. */
int coord_receipt_arrives(struct coord *c, uint32_t partition);

/* Send the receipt for a request to a coordinator, if there is one. 0, or the error of its load. */
int coord_receipt_send(struct coord *c, const struct asker *to, const struct place *place,
                       uint64_t id);

/* If this vnode is a fallback, keep a marker (object_patch.h) for c->theirs. Errors as of coord_receipt_keep(). */
int coord_receipt_mark(struct coord *c, const struct place *place);

/* The time of the newest write that this fallback has refused for lack of pages, or 0. Returns an error of the store. */
int coord_receipt_load_marker(struct coord *c, const struct place *place, uint64_t *time);

#endif
