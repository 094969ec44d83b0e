/* The history of this worker's place in the slot map. Runs in workers; only reads the ring view. */
#include "workers/client/listing.h"

#include "base/check.h"
#include "core/linearizable/group/group_place.h"
#include "workers/client/conn.h"

/* A client fetches its map before it connects, and from a node that may learn of a change later than this one. */
#define MAP_AGE_US 10000000u

#define STILL UINT64_MAX

/* A member takes a new incarnation when it restarts or refutes a suspicion. So this finds an outage that was too short for
 * this worker to see, but that another node's map may have shown. */
static bool stays_up(const struct engine *e, uint16_t member, const struct ring_view *next)
{
    if (member >= e->view->member_count || !route_is_up(e, member))
        return false;
    const struct member *m = &e->view->members[member];
    uint16_t at = next != NULL ? ring_find(next, &m->id) : RING_NO_OWNER;

    return at == RING_NO_OWNER || next->members[at].incarnation == m->incarnation;
}

/* Is this node the first of the range's preference list that stays up? A node that knows no leader names that one. */
static bool is_preferred(const struct engine *e, uint32_t range, const struct ring_view *next)
{
    uint16_t replicas[LIMIT_REPLICAS];
    bool is_shard = engine_groups(e).db0_linearizable;
    uint32_t count =
        is_shard ? route_shard_candidates(e, range, replicas) : e->index->walk[range].count;

    for (uint32_t i = 0; i < count; i++) {
        uint16_t member = is_shard ? replicas[i] : e->index->walk[range].member[i];

        if (member == e->view->self)
            return is_shard || !ring_is_degraded(e->view, member);
        if (stays_up(e, member, next))
            break;
    }
    return false;
}

/* Of the workers of this node, would a map name this one? */
static bool is_of_this_worker(const struct engine *e, uint32_t range)
{
    uint16_t workers = e->view->members[e->view->self].workers;

    if (engine_groups(e).db0_linearizable)
        return group_worker_of(group_of_shard(0, range), workers) == e->worker;
    return ring_worker_of(range, workers) == e->worker;
}

static bool is_master(const struct engine *e, uint32_t range)
{
    return engine_groups(e).db0_linearizable ? route_shard_is_here(e, range)
                                             : route_is_here(e, range);
}

/* A map from before a split gives both halves to the master of the old shard. */
static void follow_splits(struct listing *l, uint32_t ranges)
{
    ASSERT(ranges <= LIMIT_PARTITIONS);
    for (uint32_t range = l->ranges; l->ranges != 0 && range < ranges; range++) {
        l->is_master[range] = l->is_master[range % l->ranges];
        l->until_us[range] = l->until_us[range % l->ranges];
    }
    l->ranges = ranges;
}

static bool has_map(const struct engine *e)
{
    return engine_has_ring(e) && e->index != NULL && e->view->self < e->view->member_count;
}

void listing_update(struct clients *c)
{
    const struct engine *e = c->engine;
    struct listing *l = &c->listing;

    l->following |= e->losses > 0; /* some libraries connect to a master only when they need it */
    if (!l->following || !has_map(e))
        return;
    follow_splits(l,
                  engine_groups(e).db0_linearizable ? engine_shards(e, 0) : e->index->partitions);
    for (uint32_t range = 0; range < l->ranges; range++) {
        bool eligible = is_of_this_worker(e, range);
        bool master = eligible && is_master(e, range);

        l->losses += l->is_master[range] && !master;
        l->is_master[range] = master;
        if (master || (eligible && is_preferred(e, range, NULL)))
            l->until_us[range] = STILL;
        else if (l->until_us[range] == STILL)
            l->until_us[range] = e->now_us;
    }
}

void listing_prepare_view(struct clients *c, const struct ring_view *next)
{
    const struct engine *e = c->engine;
    struct listing *l = &c->listing;

    listing_update(c);
    for (uint32_t range = 0; has_map(e) && range < l->ranges; range++) {
        if (l->until_us[range] != STILL && is_of_this_worker(e, range) &&
            is_preferred(e, range, next)) {
            l->until_us[range] = e->now_us;
            l->losses++;
        }
    }
}

void listing_note_map(struct conn *conn)
{
    struct clients *c = conn->clients;

    if (!c->listing.following) {
        c->listing.following = true;
        listing_update(c);
    }
    conn->listing = (struct listing_client){.losses = c->listing.losses};
}

/* No MOVED corrects such a client, and it may list on any connection of its pool. */
void listing_note_shard(struct conn *conn, uint32_t shard)
{
    struct listing *l = &conn->clients->listing;

    if (shard >= l->ranges || l->is_master[shard])
        return;
    conn->listing.misrouted = true;
    if (l->until_us[shard] != STILL)
        l->until_us[shard] = conn->clients->engine->now_us;
}

bool listing_covers(const struct conn *conn, uint32_t range)
{
    uint64_t until_us = conn->clients->listing.until_us[range];

    if (conn->port != CLIENTS_WORKER || until_us == 0)
        return false;
    return until_us == STILL || until_us + MAP_AGE_US > conn->created_us;
}

bool listing_is_master(const struct conn *conn, uint32_t range)
{
    return conn->clients->listing.is_master[range];
}

bool listing_was_master(const struct conn *conn, uint32_t range)
{
    return conn->clients->listing.until_us[range] > conn->created_us;
}

bool listing_confirm_count(struct conn *conn)
{
    if (conn->port != CLIENTS_WORKER)
        return true;
    listing_update(conn->clients);
    bool current =
        conn->listing.losses == conn->clients->listing.losses && !conn->listing.misrouted;

    listing_note_map(conn);
    return current;
}
