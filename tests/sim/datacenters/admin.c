/* What happens to whole data centres in a run: cuts, power failures, stale views, ring changes, and one each that joins, leaves or is
 * destroyed. See datacenters.h. */
#include "tests/sim/datacenters/datacenters.h"

static unsigned any_site(struct sim *s)
{
    return (unsigned)rand_below(&s->rand, s->sites->count);
}

static unsigned node_in(struct sim *s, unsigned site)
{
    return site_pick_node(s, s->sites->site[site].first);
}

/* --- cuts --- */

void admin_cut(struct sim *s, unsigned from, unsigned to, uint64_t duration)
{
    sim_trace(s, "cut", from, to, duration);
    FOR_SITE (s, from, a)
        FOR_SITE (s, to, b)
            fault_sever(s, a, b, duration);
}

void admin_isolate(struct sim *s, unsigned site, uint64_t duration)
{
    for (unsigned other = 0; other < s->sites->count; other++) {
        if (other == site)
            continue;
        admin_cut(s, site, other, duration);
        admin_cut(s, other, site, duration);
    }
}

static uint64_t draw_duration(struct sim *s)
{
    return sim_percent(s, 50) ? sim_range(s, MS(50), MS(s->hint_age_ms))
                              : sim_range(s, MS(s->hint_age_ms), site_long_us(s) + SEC(3));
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
    s->sites->node[n].deaf_until = s->now + duration;
}

static void restart(struct sim *s, const struct event *e)
{
    node_start(s, (unsigned)e->a);
}

static void black_out(struct sim *s, unsigned site, uint64_t duration)
{
    FOR_SITE (s, site, n) {
        if (!s->node[n].up)
            continue;
        node_crash(s, n);
        sim_after(s, duration + sim_range(s, 0, SEC(2)), restart, NULL, n, 0);
    }
}

static void disturb(struct sim *s, unsigned site)
{
    unsigned other = (site + (unsigned)sim_range(s, 1, s->sites->count - 1)) % s->sites->count;
    uint64_t duration = draw_duration(s);

    switch (sim_range(s, 0, s->calm ? 7 : 8)) {
    case 0:
        admin_cut(s, site, other, duration);
        break;
    case 1:
        admin_cut(s, other, site, duration);
        break;
    case 2:
        admin_cut(s, site, other, duration);
        admin_cut(s, other, site, duration);
        break;
    case 3:
        lose_wan(s, node_in(s, site), duration);
        break;
    case 4:
        deafen(s, node_in(s, sim_percent(s, 50) ? site : other), duration);
        break;
    case 5:
        FOR_SITE (s, other, n)
            deafen(s, n, duration);
        break;
    case 8:
        black_out(s, site, duration);
        break;
    default:
        admin_isolate(s, site, duration);
    }
}

static void strike(struct sim *s, const struct event *e)
{
    if (s->chaos)
        disturb(s, (unsigned)e->a);
}

void admin_aim(struct sim *s, unsigned site)
{
    if (s->sites->aims && sim_percent(s, 50))
        sim_after(s, sim_percent(s, 50) ? 0 : sim_range(s, 0, SEC(2)), strike, NULL, site, 0);
}

/* --- rings --- */

static void change_ring(struct sim *s, const struct event *e)
{
    unsigned n = node_in(s, any_site(s));

    (void)e;
    if (s->chaos && !change_commit(s, n, (enum change_kind)rand_below(&s->rand, CHANGE_KINDS),
                                   (unsigned)rand_below(&s->rand, site_of(s, n)->nodes)))
        sim_after(s, MS(300), change_ring, NULL, 0, 0);
}

/* --- the list --- */

void admin_switch_off(struct sim *s, unsigned site)
{
    FOR_SITE (s, site, n) {
        if (s->node[n].up)
            node_crash(s, n);
        s->removed |= 1u << n;
    }
}

void admin_switch_on(struct sim *s, unsigned site)
{
    FOR_SITE (s, site, n) {
        if (site_own_ring(s, n)->epoch == 0 || n == s->sites->site[site].dead)
            continue;
        s->removed &= ~(1u << n);
        node_start(s, n);
    }
}

/* As member_datacenter_plan(): each data centre that remains must answer. */
static bool may_commit(const struct sim *s, unsigned n, unsigned site, uint8_t state)
{
    const struct site_node *node = &s->sites->node[n];
    const uint8_t *known = node->known.state;

    if (!s->node[n].up || node_frozen(s, n) || !site_is_serving(known[s->node[n].site]) ||
        site_of(s, n)->destroyed)
        return false;
    if (state != DATACENTER_JOINING && known[s->sites->anchor] != DATACENTER_ACTIVE)
        return false;
    if (state == DATACENTER_LEAVING ? known[site] != DATACENTER_ACTIVE
                                    : state == DATACENTER_REMOVED && !site_is_listed(known[site]))
        return false;
    for (unsigned other = 0; other < s->sites->count; other++) {
        uint32_t members = ((1u << node->known.ring[other].count) - 1)
                           << s->sites->site[other].first;

        if (site_is_listed(known[other]) && (members & ~node->faulty) == 0 &&
            (other != site || state != DATACENTER_REMOVED))
            return false;
    }
    return true;
}

static void come_back(struct sim *s, const struct event *e)
{
    if (!s->sites->retired)
        admin_switch_on(s, (unsigned)e->a);
}

/* Tries until it succeeds. A data centre may be destroyed before any other has heard that it has left. */
static void commit(struct sim *s, const struct event *e)
{
    unsigned site = (unsigned)e->a, n = node_in(s, any_site(s));
    uint8_t state = (uint8_t)e->b;

    if (s->sites->retired || s->sites->site[site].state >= state ||
        (state == DATACENTER_LEAVING && !s->chaos))
        return;
    if (!may_commit(s, n, site, state)) {
        sim_after(s, MS(200), commit, NULL, site, state);
        return;
    }
    gossip_raise(s, n, site, (enum datacenter_state)state);
    if (state == DATACENTER_REMOVED && sim_percent(s, 80))
        sim_after(s, sim_range(s, 0, site_long_us(s) + SEC(3)), come_back, NULL, site, 0);
}

/* A commit that only the destroyed data centre knows would have to be repeated. */
static bool anchor_is_ready(const struct sim *s)
{
    const struct sites *sites = s->sites;
    const uint8_t *known = sites->node[sites->site[sites->anchor].first].known.state;

    for (unsigned i = 0; i < sites->count; i++)
        if (i != sites->doomed && known[i] != sites->site[i].state)
            return false;
    return known[sites->anchor] == DATACENTER_ACTIVE;
}

/* Some data centres only seem to be destroyed, and go on taking writes. */
static void destroy(struct sim *s, const struct event *e)
{
    unsigned site = s->sites->doomed;
    struct site *doomed = &s->sites->site[site];

    (void)e;
    if (!s->chaos || site_is_gone(doomed->state))
        return;
    if (!site_is_listed(doomed->state) || !anchor_is_ready(s)) {
        sim_after(s, MS(500), destroy, NULL, 0, 0);
        return;
    }
    sim_trace(s, "destroy", site, 0, 0);
    doomed->destroyed = true;
    if (sim_percent(s, 60))
        admin_switch_off(s, site);
    else
        admin_isolate(s, site, sim_range(s, SEC(2), 2 * site_long_us(s)));
    sim_after(s, sim_range(s, MS(500), SEC(8)), commit, NULL, site, DATACENTER_REMOVED);
}

void admin_start(struct sim *s, uint64_t duration)
{
    const struct sites *sites = s->sites;

    if (sites->faultless)
        return;
    for (uint64_t left = sim_range(s, 1, 5); left > 0; left--)
        sim_after(s, sim_range(s, 0, duration), strike, NULL, any_site(s), 0);
    for (uint64_t left = sim_percent(s, 60) ? sim_range(s, 1, 4) : 0; left > 0; left--)
        sim_after(s, sim_range(s, 0, duration), change_ring, NULL, 0, 0);
    if (sites->joiner != SITE_NONE)
        sim_after(s, sim_range(s, 0, duration / 2), commit, NULL, sites->joiner,
                  DATACENTER_JOINING);
    if (sites->leaver != SITE_NONE)
        sim_after(s, sim_range(s, 0, duration * 3 / 4), commit, NULL, sites->leaver,
                  DATACENTER_LEAVING);
    if (sites->doomed != SITE_NONE)
        sim_after(s, sim_range(s, 0, duration / 2), destroy, NULL, 0, 0);
}
