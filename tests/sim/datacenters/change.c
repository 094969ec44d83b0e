/* Ring changes within a data centre, by the real core/ring/ring_change.h. New replicas are filled by the real exchange, as
 * antientropyd/change.c judges it. See datacenters.h. */
#define RANDOM_STREAM RANDOM_RING
#include "tests/sim/datacenters/datacenters.h"

#include "base/check.h"
#include "core/protocol.h"

static struct ring_progress progress[DC_NODES];
static struct ring_view before, after;

void change_adopt(struct sim *s, unsigned n, const struct dc_ring *ring)
{
    struct dc_node *node = &s->dcs->node[n];

    *dc_own_ring(s, n) = *ring;
    memset(node->known.step, 0, sizeof node->known.step);
    memset(node->known.done, 0, sizeof node->known.done);
    memset(node->fenced_ms, 0, sizeof node->fenced_ms);
    node->change_ms = 0;
}

bool change_set_phases(struct sim *s, unsigned n)
{
    for (unsigned i = 0; i < DC_NODES; i++)
        memcpy(progress[i].step, s->dcs->node[n].known.step[i], DC_PARTITIONS);
    return ring_change_phases(&s->node[n].view, progress, ring_strict_quorum(s));
}

/* *since_ms is 0 when a phase is seen for the first time. */
static bool is_filled(struct sim *s, unsigned n, unsigned p, uint64_t *since_ms)
{
    struct node *node = &s->node[n];
    struct ring_quorum quorum = ring_strict_quorum(s);

    if (*since_ms == 0) {
        *since_ms = node_wall_ms(s, n);
        memset(node->repairer->next_us, 0, sizeof node->repairer->next_us);
    }
    repair_agreements(node->repairer, p);
    return horizon_filled(&node->repairer->taken[p], &node->view, &node->index.walk[p],
                          &node->index.other[p], &quorum, *since_ms);
}

static uint8_t copied(struct sim *s, unsigned n, unsigned p)
{
    struct dc_node *node = &s->dcs->node[n];
    const struct ring_view *v = &s->node[n].view;

    if (v->phase[p] != RING_MOVING && v->phase[p] != RING_FENCED)
        return STEP_NONE;
    if (ring_walk_primary(&s->node[n].index.other[p], v->self) < 0)
        return STEP_NONE;
    if (v->phase[p] == RING_MOVING)
        return is_filled(s, n, p, &node->change_ms) ? STEP_WHOLE : STEP_NONE;
    return is_filled(s, n, p, &node->fenced_ms[p]) ? STEP_SURE : STEP_NONE;
}

void change_advance(struct sim *s, unsigned n)
{
    const struct ring_view *v = &s->node[n].view;
    uint8_t done[DC_PARTITIONS];
    bool rose = true;

    if (!ring_change_is_open(v))
        return;
    while (rose) {
        if (change_set_phases(s, n))
            view_publish(s, n);
        for (unsigned p = 0; p < DC_PARTITIONS; p++)
            done[p] = copied(s, n, p);
        rose = ring_change_announce(v, done, &progress[v->self]);
        memcpy(s->dcs->node[n].known.step[v->self], progress[v->self].step, DC_PARTITIONS);
    }
    if (!ring_change_is_complete(v, progress, ring_strict_quorum(s)))
        return;
    view_of_ring(s, n, dc_own_ring(s, n), &before);
    ring_change_complete(&before, &after);
    struct dc_ring complete = view_to_ring(&after);

    change_adopt(s, n, &complete);
    view_publish(s, n);
}

bool change_is_settled(const struct sim *s, unsigned dc)
{
    uint64_t epoch = dc_own_ring(s, s->dcs->dc[dc].first)->epoch;

    FOR_DC_NODES (s, dc, n)
        if (!dc_node_is_off(s, n) &&
            (dc_own_ring(s, n)->epoch != epoch || ring_change_is_open(&s->node[n].view)))
            return false;
    return true;
}

static unsigned count_owners(const struct dc_ring *ring)
{
    unsigned count = 0;

    for (unsigned i = 0; i < ring->count; i++)
        count += !ring->left[i];
    return count;
}

static void start_spare(struct sim *s, unsigned spare, unsigned committer)
{
    s->dcs->node[spare].known = s->dcs->node[committer].known;
    s->dcs->node[spare].faulty = s->dcs->node[committer].faulty & ~(1u << spare);
    s->removed &= ~(1u << spare);
    view_publish(s, spare);
    node_start(s, spare);
}

/* Every acknowledged write must have a second copy. The first node stays, for the checks. */
static bool may_die(const struct sim *s, unsigned committer, unsigned victim)
{
    const struct dc *dc = dc_of(s, victim);

    return !s->calm && !s->amnesia && s->rule[0].w > 1 && dc->initial_nodes >= DC_REPLICAS &&
           dc->dead == SIM_NODES && victim != committer && victim != dc->first;
}

static bool is_possible(const struct sim *s, unsigned n, enum change_kind kind, unsigned member)
{
    const struct dc *dc = dc_of(s, n);
    const struct dc_ring *ring = dc_own_ring(s, n);

    if (s->wrong_clocks) /* the model does not restart a change's times when a clock is set */
        return false;
    if (!s->node[n].up || node_frozen(s, n) || dc->destroyed || dc_is_gone(dc->state) ||
        !change_is_settled(s, s->node[n].site) || ring->left[n - dc->first] ||
        member >= ring->count || ring->left[member])
        return false;
    if (kind == CHANGE_JOIN || kind == CHANGE_SWAP)
        return ring->count < dc->nodes;
    return kind == CHANGE_WEIGHT || (count_owners(ring) > DC_REPLICAS &&
                                     (kind == CHANGE_LEAVE || may_die(s, n, dc->first + member)));
}

static void kill_node(struct sim *s, unsigned n)
{
    dc_of(s, n)->dead = n;
    if (s->node[n].up)
        node_crash(s, n);
    s->removed |= 1u << n;
    for (unsigned k = 0; k < s->keys; k++)
        oracle_copy_lost(s, n, k);
    node_gossip(s, n, MEMBER_FAULTY);
    admin_repeat_lost_commits(s);
}

bool change_commit(struct sim *s, unsigned n, enum change_kind kind, unsigned member)
{
    static const uint8_t of_member[CHANGE_KINDS] = {[CHANGE_LEAVE] = RING_LEAVE,
                                                    [CHANGE_SWAP] = RING_LEAVE,
                                                    [CHANGE_WEIGHT] = RING_WEIGHT,
                                                    [CHANGE_REMOVE] = RING_REMOVE};
    unsigned first = dc_of(s, n)->first, spare = first + dc_own_ring(s, n)->count;
    bool joins = kind == CHANGE_JOIN || kind == CHANGE_SWAP;
    struct member known = {
        .workers = (uint16_t)s->workers, .weight = 100, .protocol = PROTOCOL_NEWEST};
    struct ring_change list[2];
    uint32_t count = 0, at;

    if (!is_possible(s, n, kind, member))
        return false;
    if (kind == CHANGE_REMOVE)
        kill_node(s, first + member);
    if (joins) {
        known.id = s->node[spare].id;
        list[count++] = (struct ring_change){.kind = RING_JOIN, .node = known.id};
    }
    if (kind != CHANGE_JOIN)
        list[count++] =
            (struct ring_change){.kind = of_member[kind], .node = s->node[first + member].id};
    if (kind == CHANGE_WEIGHT)
        list[0].weight = (uint16_t)sim_range(s, 50, 200);
    view_of_ring(s, n, dc_own_ring(s, n), &before);
    ASSERT(ring_change_plan(&before, list, count, &known, joins, &s->node[n].id, &after, &at) == 0);
    struct dc_ring planned = view_to_ring(&after);

    sim_trace(s, "change", n, kind, first + member);
    change_adopt(s, n, &planned);
    view_publish(s, n);
    if (joins)
        start_spare(s, spare, n);
    admin_aim(s, s->node[n].site);
    return true;
}
