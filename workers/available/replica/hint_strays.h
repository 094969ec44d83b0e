/* Hints for nodes that the ring does not name any more: a disk was replaced, and with it went the id that they
 * are kept under. Likewise for data centres that have left. Nobody can be given them.
 * Looks for them in the store, a bounded piece in each call. One thread. */
#ifndef CLOCKWISE_WORKERS_HINT_STRAYS_H
#define CLOCKWISE_WORKERS_HINT_STRAYS_H

#include "core/ring/ring.h"
#include "store/store.h"

/* So old is a stray when it goes, if hints are kept for longer: somebody may owe something to a node that this
 * one has not heard of yet. */
#define HINT_STRAY_MS 60000u

struct hint_strays {
    uint64_t due_ms; /* when the next round begins; UINT64_MAX: there is nothing to look for */
    bool left;       /* in this round some had to stay */
    /* Where the round is. */
    uint32_t partition;
    struct node_id target;
    struct position cursor;
};

/* Begin a round now; all zero does so as well. */
void hint_strays_look(struct hint_strays *s);

/* There may be some that are to be looked for when they are old enough. */
void hint_strays_expect(struct hint_strays *s, uint64_t due_ms);

/* Go on, and remove those that were made more than age_ms ago. Returns how many have gone. It stops at a deferred read
 * that misses. */
uint32_t hint_strays_turn(struct hint_strays *s, struct store *store, const struct ring_view *view,
                          uint64_t now_ms, uint64_t age_ms);

#endif
