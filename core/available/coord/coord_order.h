/* The order between the plain SETs of a key and its read-modify-write requests (coord_rmw.h), in a healthy data centre.
 *
 * Any primary coordinates a plain SET, without a read. The first primary coordinates the other writes, and may not have that SET
 * yet. These rules give every write a place in one order, without a further round trip:
 *
 *   1. A write that has read first is backdated: it ranks directly above the version that it has read. A SET that it has missed
 *      therefore wins, as if that SET had come later. The carstamps of Gryff (Burke et al., NSDI 2020) work likewise.
 *   2. A plain SET leaves a gap above the versions that its coordinator has, and between itself and the SETs of the other primaries.
 *      The chain of backdated writes that follows a version fits into that gap.
 *   3. A number would merge with an increment that it has missed. So the read before a key's first update *warns* the primaries.
 *      For request_timeout, they then redirect each SET of a number to the first primary. The read finds their earlier SETs.
 *      Without a warning, a SET of a number is as cheap and as available as any other.
 *   4. A key is *announced* once all primaries know that it is mergeable. They then redirect each SET to the first primary, so its
 *      updates need neither a read nor backdating. The write that announces a key waits for all primaries. Each primary sends its
 *      earlier SETs before its acknowledgement, so the next read-modify-write request waits until that write has its answer.
 *   5. A SET does not overtake one that its coordinator has redirected, even if the key is no longer mergeable.
 *
 * Two plain SETs are ordered by the clocks of their coordinators, unless the later coordinator has the earlier SET.
 *
 * Only coord_order_set_clock() is for the host. */
#ifndef CLOCKWISE_CORE_COORD_COORD_ORDER_H
#define CLOCKWISE_CORE_COORD_COORD_ORDER_H

#include "core/available/coord/coord.h"

struct place;
struct request;

/* The wall clock showed `wall_us` at the monotonic time `now_us`. It orders the SETs of one millisecond. Without this call, the
 * milliseconds of both clocks are taken to begin together. */
void coord_order_set_clock(struct coord *c, uint64_t now_us, uint64_t wall_us);

/* Rule 1: the lowest rank of a write that has read first. Never 0. */
uint64_t coord_order_backdate(const struct coord *c);

/* Rule 2: the timestamp of a plain SET over c->mine. `now` is from the hybrid logical clock. */
uint64_t coord_order_stamp_set(const struct coord *c, const struct place *place, uint64_t now);

/* Rule 3: a READ with READ_WARNS has arrived. */
void coord_order_warn(struct coord *c, const struct position *pos);

/* A write here has turned a mergeable key into a plain one. That changes the number of reversions, which other keys share. */
void coord_order_note_reversion(struct coord *c, const struct position *pos);
uint8_t coord_order_reversions(const struct coord *c, const struct position *pos);

/* Rule 4: is c->mine mergeable, and too recent for any primary to have purged it? */
bool coord_order_is_announced(const struct coord *c);

/* Remember a request by its position, until coord_release(): a REQUEST_PUT that announces its key, a REQUEST_COLD that holds a
 * MERGE, or a REQUEST_PUT_AWAY that is a redirected SET. */
void coord_order_track(struct coord *c, struct request *r);
void coord_order_forget(struct coord *c, struct request *r);

/* Rule 4: may a SET that the key's announcement has missed still be on its way here, or wait for the disk? */
bool coord_order_expects_set(const struct coord *c, const struct position *pos);

/* Rules 3 and 5: must a SET of this value go to the first primary, although the key is not mergeable here? */
bool coord_order_redirects(const struct coord *c, const struct position *pos, struct slice value);

#endif
