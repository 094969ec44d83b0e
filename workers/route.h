/* Which worker of which node a key belongs to, as cluster clients are told. Used by workers. */
#ifndef CLOCKWISE_WORKERS_ROUTE_H
#define CLOCKWISE_WORKERS_ROUTE_H

#include "workers/engine.h"

/* A client that does not learn is served after so many MOVED since the last news. */
#define ROUTE_MOVED 10

struct call;

/* What a connection has been told. All zero: nothing. */
struct route_told {
    uint64_t epoch, losses; /* the last news */
    uint32_t unjudged;      /* commands that have arrived, and are served whatever their keys */
    uint8_t moved;          /* answers since that news, and those that are due */
    uint8_t due; /* commands that have arrived behind one of their slot that was answered so, */
    uint16_t due_slots[ROUTE_MOVED]; /* and their slots */
};

/* The member and worker that cluster clients should send a slot to: the first owner believed to be
 * up, and this node if none is. false before there is a ring. */
bool route_slot(const struct engine *e, uint16_t slot, uint16_t *member, uint16_t *worker);

/* Are they to send the slots of a partition to this worker? */
bool route_is_here(const struct engine *e, uint32_t partition);

/* Bring e->routed_us up to date; some times a second. */
void route_note(struct engine *e);

/* On a worker port: reply MOVED if the first key belongs to another worker that answers and this connection has
 * not been told too often since the ring changed or a node was lost; and once after such a loss whatever the key, so
 * that the client asks for a new map. Returns true if it replied.
 *
 * The client sends again later what is answered so. Of the commands of one slot that have arrived together, none is
 * served behind one that is not: it would take effect first. Where they are too many for that, all are served. */
bool route_moved(struct call *call);

#endif
