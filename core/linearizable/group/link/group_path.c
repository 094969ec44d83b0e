/* What pings measure: the round trip to each node, and its wall clock. All groups of a worker share the results. */
#include "core/linearizable/group/link/group_link.h"

/* A measurement counts for this many times election_ms. That spans two pings to a node outside a group. */
#define FRESH_ELECTIONS 5

/* No network is this slow. It bounds the timeouts. */
#define ROUND_TRIP_MAX_MS 5000

/* Each of the clocks that a reading involves is rounded to a millisecond. */
#define ROUNDING_MS 2

static bool is_fresh(const struct group_set *s, uint64_t at_ms)
{
    return at_ms != 0 && s->now_ms <= at_ms + FRESH_ELECTIONS * (uint64_t)s->options.election_ms;
}

/* A new ring may number the members differently. */
static bool is_current(const struct group_set *s, uint16_t member)
{
    return member < ring_node_count(s->view) &&
           node_id_equal(&s->paths[member].node, &s->view->members[member].id);
}

static struct group_path *path_to(struct group_set *s, uint16_t member)
{
    ASSERT(member < ring_node_count(s->view));
    if (!is_current(s, member))
        s->paths[member] = (struct group_path){.node = s->view->members[member].id,
                                               .shortest_ms = ROUND_TRIP_MAX_MS,
                                               .earlier_shortest_ms = ROUND_TRIP_MAX_MS};
    return &s->paths[member];
}

/* The round trip is the shortest of two periods. So it falls with the first quick answer, and rises only if the answers
 * are slow for a whole period. The old answers that arrive together after a freeze or a partition do not raise it. */
void group_path_add_round_trip(struct group_set *s, uint16_t member, uint64_t round_trip_ms)
{
    struct group_path *p = path_to(s, member);

    ASSERT(p->shortest_ms <= ROUND_TRIP_MAX_MS);
    if (s->now_ms >= p->period_started_ms + s->options.election_ms) {
        p->period_started_ms = s->now_ms;
        p->earlier_shortest_ms = p->shortest_ms;
        p->shortest_ms = ROUND_TRIP_MAX_MS;
    }
    p->shortest_ms = (uint32_t)group_min(p->shortest_ms, round_trip_ms);
    p->sampled_ms = s->now_ms;
}

static uint32_t measured_ms(const struct group_set *s, uint16_t member)
{
    if (!is_current(s, member) || !is_fresh(s, s->paths[member].sampled_ms) ||
        GROUP_BUG(ROUND_TRIP_NOT_MEASURED))
        return 0;
    return (uint32_t)group_min(s->paths[member].shortest_ms, s->paths[member].earlier_shortest_ms);
}

/* Between data centres a packet is often lost, and TCP then pauses for 200 ms. That hits all followers behind one link
 * together, so a pre-vote does not save their leader. And only the members of a group measure each other. */
uint32_t group_path_round_trip_ms(const struct group_set *s, uint16_t member)
{
    bool remote = member < ring_node_count(s->view) && datacenter_is_remote(s->view, member) &&
                  !GROUP_BUG(DC_DISTANCE_IGNORED);

    return (uint32_t)group_max(measured_ms(s, member), remote ? s->options.election_ms : 0);
}

void group_path_on_busy(struct group_set *s, uint16_t member, uint32_t pause_ms)
{
    struct group_path *p = path_to(s, member);

    p->pause_ms = (uint32_t)group_min(pause_ms, group_pause_ms(s));
    p->busy_until_ms = s->now_ms + p->pause_ms;
}

uint32_t group_path_pause_ms(const struct group_set *s, uint16_t member)
{
    return is_current(s, member) && s->now_ms < s->paths[member].busy_until_ms &&
                   !GROUP_BUG(BUSY_IGNORED)
               ? s->paths[member].pause_ms
               : 0;
}

uint32_t group_path_farthest_ms(const struct group_set *s)
{
    uint64_t farthest_ms = 0;

    for (uint16_t member = 0; member < ring_node_count(s->view); member++)
        farthest_ms = group_max(farthest_ms, group_path_round_trip_ms(s, member));
    ASSERT(farthest_ms <= group_max(ROUND_TRIP_MAX_MS, s->options.election_ms));
    return (uint32_t)farthest_ms;
}

/* The node has read its clock at some moment between the ping and the answer, which bounds its offset (Cristian,
 * "Probabilistic clock synchronization", 1989). An estimate within these bounds stays, so a slow answer cannot spoil it.
 * The first estimate is this node's own clock. */
static void read_clock(const struct group_set *s, struct group_path *p, uint64_t wall_ms)
{
    int64_t lowest_ms = (int64_t)wall_ms - (int64_t)p->answered_ms - ROUNDING_MS;
    int64_t highest_ms = (int64_t)wall_ms - (int64_t)p->requested_ms + ROUNDING_MS;

    ASSERT(lowest_ms < highest_ms);
    if (!p->has_clock)
        p->offset_ms = (int64_t)s->wall_ms - (int64_t)s->now_ms;
    if (p->offset_ms < lowest_ms || p->offset_ms > highest_ms)
        p->offset_ms = lowest_ms + (highest_ms - lowest_ms) / 2;
    p->has_clock = true;
}

void group_path_on_pong(struct group_set *s, uint16_t member, const struct group_msg_TIMED_PONG *m)
{
    struct group_path *p = path_to(s, member);
    uint64_t now_ms = group_max(group_clock_ms(s), s->now_ms);

    ASSERT(p->requested_ms <= p->answered_ms);
    if (m->sent_ms < p->requested_ms || m->sent_ms > now_ms || m->wall_ms >= GROUP_TIME_LIMIT_MS)
        return;
    p->requested_ms = m->sent_ms;
    p->answered_ms = now_ms;
    group_path_add_round_trip(s, member, now_ms - m->sent_ms);
    read_clock(s, p, m->wall_ms);
}

const struct group_path *group_path_answered(const struct group_set *s, uint16_t member)
{
    return is_current(s, member) && is_fresh(s, s->paths[member].answered_ms) ? &s->paths[member]
                                                                              : NULL;
}
