/* What happens to whole data centres in a run: cuts, power failures, stale views, ring changes, and one each that joins, leaves or is
 * destroyed. See datacenters.h. */
#define RANDOM_STREAM RANDOM_RING
#include "tests/sim/datacenters/datacenters.h"

static unsigned any_dc(struct sim *s)
{
    return (unsigned)rand_below(sim_rand(s), s->dcs->count);
}

static unsigned node_in(struct sim *s, unsigned dc)
{
    return dc_pick_node(s, s->dcs->dc[dc].first);
}

/* --- cuts --- */

void admin_cut(struct sim *s, unsigned from, unsigned to, uint64_t duration)
{
    sim_trace(s, "cut", from, to, duration);
    FOR_DC_NODES (s, from, a)
        FOR_DC_NODES (s, to, b)
            fault_sever(s, a, b, duration);
}

void admin_isolate(struct sim *s, unsigned dc, uint64_t duration)
{
    for (unsigned other = 0; other < s->dcs->count; other++) {
        if (other == dc)
            continue;
        admin_cut(s, dc, other, duration);
        admin_cut(s, other, dc, duration);
    }
}

static uint64_t draw_duration(struct sim *s)
{
    return sim_percent(s, 50) ? sim_range(s, MS(50), MS(s->hint_age_ms))
                              : sim_range(s, MS(s->hint_age_ms), dc_long_us(s) + SEC(3));
}

static void lose_wan(struct sim *s, unsigned n, uint64_t duration)
{
    for (unsigned m = 0; m < s->nodes; m++) {
        if (!node_is_remote(s, n, m))
            continue;
        fault_sever(s, n, m, duration);
        fault_sever(s, m, n, duration);
    }
}

static void deafen(struct sim *s, unsigned n, uint64_t duration)
{
    sim_trace(s, "deaf", n, duration, 0);
    s->dcs->node[n].deaf_until = s->now + duration;
}

static void restart(struct sim *s, const struct event *e)
{
    node_start(s, (unsigned)e->a);
}

static void black_out(struct sim *s, unsigned dc, uint64_t duration)
{
    FOR_DC_NODES (s, dc, n) {
        if (!s->node[n].up)
            continue;
        node_crash(s, n);
        sim_after(s, duration + sim_range(s, 0, SEC(2)), restart, NULL, n, 0);
    }
}

static void disturb(struct sim *s, unsigned dc)
{
    unsigned other = (dc + (unsigned)sim_range(s, 1, s->dcs->count - 1)) % s->dcs->count;
    uint64_t duration = draw_duration(s);

    switch (sim_range(s, 0, s->calm ? 7 : 8)) {
    case 0:
        admin_cut(s, dc, other, duration);
        break;
    case 1:
        admin_cut(s, other, dc, duration);
        break;
    case 2:
        admin_cut(s, dc, other, duration);
        admin_cut(s, other, dc, duration);
        break;
    case 3:
        lose_wan(s, node_in(s, dc), duration);
        break;
    case 4:
        deafen(s, node_in(s, sim_percent(s, 50) ? dc : other), duration);
        break;
    case 5:
        FOR_DC_NODES (s, other, n)
            deafen(s, n, duration);
        break;
    case 8:
        black_out(s, dc, duration);
        break;
    default:
        admin_isolate(s, dc, duration);
    }
}

static void strike(struct sim *s, const struct event *e)
{
    if (s->chaos)
        disturb(s, (unsigned)e->a);
}

void admin_aim(struct sim *s, unsigned dc)
{
    if (s->dcs->aims && sim_percent(s, 50))
        sim_after(s, sim_percent(s, 50) ? 0 : sim_range(s, 0, SEC(2)), strike, NULL, dc, 0);
}

/* --- rings --- */

static void change_ring(struct sim *s, const struct event *e)
{
    unsigned n = node_in(s, any_dc(s));

    (void)e;
    if (s->chaos && !change_commit(s, n, (enum change_kind)rand_below(sim_rand(s), CHANGE_KINDS),
                                   (unsigned)rand_below(sim_rand(s), dc_of(s, n)->nodes)))
        sim_after(s, MS(300), change_ring, NULL, 0, 0);
}

/* --- the list --- */

void admin_switch_off(struct sim *s, unsigned dc)
{
    FOR_DC_NODES (s, dc, n) {
        if (s->node[n].up)
            node_crash(s, n);
        s->removed |= 1u << n;
    }
}

void admin_switch_on(struct sim *s, unsigned dc)
{
    FOR_DC_NODES (s, dc, n) {
        if (dc_own_ring(s, n)->epoch == 0 || n == s->dcs->dc[dc].dead)
            continue;
        s->removed &= ~(1u << n);
        node_start(s, n);
    }
}

/* As member_datacenter_plan(): each data centre that remains must answer. */
static bool may_commit(const struct sim *s, unsigned n, unsigned dc, uint8_t state)
{
    const struct dc_node *node = &s->dcs->node[n];
    const uint8_t *known = node->known.state;

    if (!s->node[n].up || node_frozen(s, n) || !dc_is_serving(known[s->node[n].site]) ||
        dc_of(s, n)->destroyed)
        return false;
    if (state != DATACENTER_JOINING && known[s->dcs->anchor] != DATACENTER_ACTIVE)
        return false;
    if (state == DATACENTER_LEAVING ? known[dc] != DATACENTER_ACTIVE
                                    : state == DATACENTER_REMOVED && !dc_is_listed(known[dc]))
        return false;
    for (unsigned other = 0; other < s->dcs->count; other++) {
        uint32_t members = ((1u << node->known.ring[other].count) - 1) << s->dcs->dc[other].first;

        if (dc_is_listed(known[other]) && (members & ~node->faulty) == 0 &&
            (other != dc || state != DATACENTER_REMOVED))
            return false;
    }
    return true;
}

static void come_back(struct sim *s, const struct event *e)
{
    if (!s->dcs->retired)
        admin_switch_on(s, (unsigned)e->a);
}

/* Tries until it succeeds. A data centre may be destroyed before any other has heard that it has left. */
static void commit(struct sim *s, const struct event *e)
{
    unsigned dc = (unsigned)e->a, n = node_in(s, any_dc(s));
    uint8_t state = (uint8_t)e->b;

    if (s->dcs->retired || s->dcs->dc[dc].state >= state ||
        (state == DATACENTER_LEAVING && !s->chaos))
        return;
    if (!may_commit(s, n, dc, state)) {
        sim_after(s, MS(200), commit, NULL, dc, state);
        return;
    }
    gossip_raise(s, n, dc, (enum datacenter_state)state);
    if (state == DATACENTER_REMOVED && sim_percent(s, 80))
        sim_after(s, sim_range(s, 0, dc_long_us(s) + SEC(3)), come_back, NULL, dc, 0);
}

/* Is the data centre's state an operator's commit that no surviving node has heard of? */
static bool is_commit_lost(const struct sim *s, unsigned dc)
{
    uint8_t state = s->dcs->dc[dc].state;

    for (unsigned n = 0; n < s->nodes; n++) {
        const struct dc *own = dc_of(s, n);

        if (n != own->dead && !own->destroyed && !dc_is_gone(own->state) &&
            s->dcs->node[n].known.state[dc] == state)
            return false;
    }
    return state == DATACENTER_JOINING || state == DATACENTER_LEAVING ||
           state == DATACENTER_REMOVED;
}

static void repeat_commit(struct sim *s, const struct event *e)
{
    unsigned dc = (unsigned)e->a, n = node_in(s, any_dc(s));
    uint8_t state = s->dcs->dc[dc].state;

    if (!is_commit_lost(s, dc))
        return;
    if (may_commit(s, n, dc, state))
        gossip_raise(s, n, dc, (enum datacenter_state)state);
    else
        sim_after(s, MS(200), repeat_commit, NULL, dc, 0);
}

void admin_repeat_lost_commits(struct sim *s)
{
    for (unsigned dc = 0; dc < s->dcs->count; dc++)
        if (is_commit_lost(s, dc))
            sim_after(s, SEC(1), repeat_commit, NULL, dc, 0);
}

/* A commit that only the destroyed data centre knows would have to be repeated. */
static bool anchor_is_ready(const struct sim *s)
{
    const struct dcs *dcs = s->dcs;
    const uint8_t *known = dcs->node[dcs->dc[dcs->anchor].first].known.state;

    for (unsigned i = 0; i < dcs->count; i++)
        if (i != dcs->doomed && known[i] != dcs->dc[i].state)
            return false;
    return known[dcs->anchor] == DATACENTER_ACTIVE;
}

/* Some data centres only seem to be destroyed, and go on taking writes. */
static void destroy(struct sim *s, const struct event *e)
{
    unsigned dc = s->dcs->doomed;
    struct dc *doomed = &s->dcs->dc[dc];

    (void)e;
    if (!s->chaos || dc_is_gone(doomed->state))
        return;
    if (!dc_is_listed(doomed->state) || !anchor_is_ready(s)) {
        sim_after(s, MS(500), destroy, NULL, 0, 0);
        return;
    }
    sim_trace(s, "destroy", dc, 0, 0);
    doomed->destroyed = true;
    if (sim_percent(s, 60))
        admin_switch_off(s, dc);
    else
        admin_isolate(s, dc, sim_range(s, SEC(2), 2 * dc_long_us(s)));
    sim_after(s, sim_range(s, MS(500), SEC(8)), commit, NULL, dc, DATACENTER_REMOVED);
}

void admin_start(struct sim *s, uint64_t duration)
{
    const struct dcs *dcs = s->dcs;

    if (dcs->faultless)
        return;
    for (uint64_t left = sim_range(s, 1, 5); left > 0; left--)
        sim_after(s, sim_range(s, 0, duration), strike, NULL, any_dc(s), 0);
    for (uint64_t left = sim_percent(s, 60) ? sim_range(s, 1, 4) : 0; left > 0; left--)
        sim_after(s, sim_range(s, 0, duration), change_ring, NULL, 0, 0);
    if (dcs->joiner != DC_NONE)
        sim_after(s, sim_range(s, 0, duration / 2), commit, NULL, dcs->joiner, DATACENTER_JOINING);
    if (dcs->leaver != DC_NONE)
        sim_after(s, sim_range(s, 0, duration * 3 / 4), commit, NULL, dcs->leaver,
                  DATACENTER_LEAVING);
    if (dcs->doomed != DC_NONE)
        sim_after(s, sim_range(s, 0, duration / 2), destroy, NULL, 0, 0);
}
