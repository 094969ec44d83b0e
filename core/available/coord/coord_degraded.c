/* How requests avoid degraded nodes (coord_degraded.h), and how long they wait for silent ones (liveness.h). Runs in workers and in
 * the simulator. */
#include "core/available/coord/coord_degraded.h"

#include "base/number.h"

void coord_degraded_set_view(struct coord *c)
{
    const struct ring_view *v = c->view;

    c->has_degraded = false;
    c->degraded = DEGRADED_NO;
    for (uint16_t i = 0; v != NULL && i < v->member_count; i++) {
        c->has_degraded |= v->members[i].degraded != DEGRADED_NO;
        if (i == v->self)
            c->degraded = v->members[i].degraded;
    }
}

static uint8_t penalty(const struct ring_view *v, uint16_t member, bool shared)
{
    return (shared && !COORD_BUG(LINK_END_COORDINATES)) || ring_avoids(v, member)
               ? v->members[member].degraded
               : DEGRADED_NO;
}

void coord_degraded_sort(const struct coord *c, struct request *r, uint8_t primaries, bool shared)
{
    for (uint8_t i = 1; i < primaries && !COORD_BUG(DEGRADED_COORDINATES); i++) {
        uint16_t member = r->member[i];
        uint8_t worker = r->worker[i], own = penalty(c->view, member, shared), at = i;

        for (; at > 0 && penalty(c->view, r->member[at - 1], shared) > own; at--) {
            r->member[at] = r->member[at - 1];
            r->worker[at] = r->worker[at - 1];
        }
        r->member[at] = member;
        r->worker[at] = worker;
    }
}

uint32_t coord_degraded_targets(const struct coord *c, const struct request *r, uint8_t count,
                                enum degraded_cause least)
{
    uint32_t found = 0;

    for (uint8_t i = 0; i < count && !COORD_BUG(DEGRADED_AWAITED); i++)
        if (r->member[i] != c->view->self && penalty(c->view, r->member[i], false) >= least)
            found |= 1u << i;
    return found;
}

bool coord_degraded_refuses(const struct coord *c, const struct place *place)
{
    if (c->degraded != DEGRADED_DISK || COORD_BUG(STALLED_JOURNAL_ACCEPTS))
        return false;
    for (uint8_t i = 0; i < place->n; i++) {
        uint16_t member = place->walk->member[i];

        if (!ring_is_degraded(c->view, member) &&
            c->host.reachable(c->host.arg, member, coord_worker_at(c, member, place->partition)))
            return true;
    }
    return false;
}

/* Silent replicas. */

#define LINGER_US 400000u /* how long late answers are waited for while slots are plenty */

/* A replica can answer PINGs and still fail: its disk may hang, or its answers may be blocked. It gets at least this long,
 * plus the round trips that open a TLS link in each direction and fetch an object. */
#define GIVE_UP_US          750000u
#define GIVE_UP_ROUND_TRIPS 8

#define PING_US 11000u /* just above the time in which a near worker has to answer a PING */

/* The longest measured round trip to one of the first `count` targets. */
static uint64_t round_trip_us(const struct coord *c, const struct request *r, uint8_t count)
{
    uint64_t longest = 0;

    if (c->host.round_trip_us == NULL || COORD_BUG(DISTANCE_IGNORED))
        return 0;
    for (uint8_t i = 0; i < count; i++)
        if (r->member[i] != c->view->self)
            longest = max_u64(longest, c->host.round_trip_us(c->host.arg, r->member[i]));
    return longest;
}

uint64_t coord_replica_us(const struct coord *c, const struct request *r, uint8_t primaries)
{
    return max_u64(1000ull * c->conf.replica_ms, round_trip_us(c, r, primaries) * 3 / 2);
}

static bool is_crowded(const struct coord *c)
{
    return c->table.used > c->table.count / 2;
}

uint64_t coord_linger(const struct coord *c, uint64_t replica_us)
{
    /* A hint costs more than a slot, as long as there are slots. */
    return max_u64(2 * replica_us, is_crowded(c) ? 0 : LINGER_US);
}

bool coord_is_responsive(const struct coord *c, const struct request *r, uint8_t target)
{
    return c->host.answers != NULL &&
           c->host.answers(c->host.arg, r->member[target], r->worker[target]);
}

/* A request that has no reply yet keeps a quarter of its time for the fallbacks. */
static uint64_t give_up_us(const struct request *r, bool answered, uint64_t trip_us)
{
    uint64_t allowed_us = r->deadline_us > r->start_us ? r->deadline_us - r->start_us : 0;

    return max_u64(answered ? allowed_us : allowed_us / 4 * 3,
                   GIVE_UP_US + GIVE_UP_ROUND_TRIPS * trip_us);
}

struct liveness coord_liveness(const struct coord *c, const struct request *r, uint8_t primaries,
                               bool answered)
{
    uint64_t trip_us = round_trip_us(c, r, primaries), waited_us = c->now_us - r->start_us;
    bool given_up = waited_us >= give_up_us(r, answered, trip_us) || (answered && is_crowded(c));
    struct liveness live = {.poll_us = max_u64(PING_US + trip_us * 3 / 2, waited_us / 16)};

    for (uint8_t i = 0; i < primaries; i++) {
        if (r->member[i] == c->view->self)
            continue;
        if (given_up || !c->host.reachable(c->host.arg, r->member[i], r->worker[i]))
            live.gone |= 1u << i;
        else if (coord_is_responsive(c, r, i))
            live.responsive |= 1u << i;
    }
    return live;
}
