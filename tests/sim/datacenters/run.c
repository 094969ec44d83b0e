/* One run with several data centres: a cluster by the seed, chaos, healing and the final checks. See datacenters.h. */
#include "tests/sim/datacenters/datacenters.h"

#include "base/check.h"
#include "core/protocol.h"
#include "core/ring/claim.h"

#include <stdlib.h>

#define CHAOS_US  SEC(30)
#define SETTLE_US SEC(120) /* the longest wait for each condition after healing */

static void draw_settings(struct sim *s)
{
    s->workers = sim_percent(s, 80) ? 1 : 2;
    s->q_bits = SITE_Q_BITS;
    s->protocol = PROTOCOL_NEWEST;
    s->net.latency_us = sim_range(s, 30, 1000);
    s->net.jitter_us = sim_range(s, 10, 1000);
    s->net.wan_jitter_us = sim_range(s, 0, MS(20));
    for (unsigned a = 0; a < s->sites->count; a++)
        for (unsigned b = 0; b < a; b++)
            s->net.wan_us[a][b] = s->net.wan_us[b][a] = sim_range(s, MS(1), MS(100));
    s->sync_us = sim_range(s, 200, 20000);
    s->block = (unsigned)sim_range(s, 8, 32);
    s->handoff_always = s->repair = true;
    s->repair_interval_us = sim_range(s, MS(1500), MS(3000));
    s->hint_age_ms = sim_range(s, 2500, 3500);
    s->surplus_us = sim_range(s, SEC(2), SEC(5));
    s->sites->gossip_us = sim_range(s, MS(100), MS(400));
    s->sites->detect_us = sim_range(s, SEC(1), SEC(4));
    s->rule[0] = (struct quorum_rule){
        .prefix = slice_str(""), .n = SITE_REPLICAS, .r = 2, .w = 2, .sloppy = true};
    s->rule[1] =
        (struct quorum_rule){.prefix = slice_str("strict"), .n = SITE_REPLICAS, .r = 2, .w = 2};
    s->conf = (struct coord_conf){.requests = 64,
                                  .timeout_ms = 1200, /* no client asks for more */
                                  .replica_ms = (uint32_t)sim_range(s, 40, 200),
                                  .patience_ms = 5 * (uint32_t)sim_range(s, 0, 100),
                                  .hedge_min_ms = (uint32_t)sim_range(s, 2, 20),
                                  .sibling_limit = (uint32_t)sim_range(s, 16, LIMIT_SIBLINGS),
                                  .late_after_ms = horizon_late_after(s->hint_age_ms),
                                  .rule_count = 2,
                                  .rules = s->rule};
}

static void add_site(struct sim *s, unsigned index, unsigned founders, unsigned spares)
{
    struct site *site = &s->sites->site[index];

    *site = (struct site){
        .first = s->nodes, .nodes = founders + spares, .founders = founders, .dead = SIM_NODES};
    s->nodes += site->nodes;
    ASSERT(site->nodes <= SITE_NODES && s->nodes <= SIM_NODES);
    FOR_SITE (s, index, n) {
        struct node *node = &s->node[n];

        for (int i = 0; i < NODE_ID_BYTES; i++)
            node->id.b[i] = (uint8_t)rand_next(&s->rand);
        node->id.b[0] = (uint8_t)n;
        node->site = (uint8_t)index;
        node->wall_offset_ms = (int64_t)sim_range(s, 0, 2 * SITE_SKEW_MS) - SITE_SKEW_MS;
        for (unsigned other = 0; other < SIM_NODES; other++)
            node->member_of[other] = RING_NO_OWNER;
        s->removed |= (uint32_t)(n >= site->first + founders) << n;
    }
}

struct sim *sites_create(const struct sim_options *options, const struct layout *layout,
                         uint64_t stream)
{
    struct sim *s = calloc(1, sizeof *s);

    ASSERT(s != NULL);
    s->sites = calloc(1, sizeof *s->sites);
    ASSERT(s->sites != NULL);
    s->options = (struct sim_options){
        .seed = options->seed, .ops = options->ops, .log = options->log, .cold = options->cold};
    rand_seed(&s->rand, options->seed * 0x9e3779b97f4a7c15ull + stream);
    s->current_write = UINT64_MAX;
    s->chaos = true;
    s->sites->count = layout->count;
    s->sites->anchor = layout->anchor;
    s->sites->joiner = layout->joiner;
    s->sites->leaver = layout->leaver;
    s->sites->doomed = layout->doomed;
    for (unsigned i = 0; i < layout->count; i++)
        add_site(s, i, layout->founders[i], layout->spares[i]);
    draw_settings(s);
    return s;
}

static struct site_ring found_ring(struct sim *s, const struct site *site)
{
    struct ring_view *v = &s->node[site->first].view;
    struct site_ring ring = {.epoch = 1, .count = (uint8_t)site->founders};

    for (unsigned i = 0; i < ring.count; i++)
        ring.weight[i] = 100;
    view_of_ring(s, site->first, &ring, v);
    ASSERT(claim_found(v) == 0);
    memcpy(v->next, v->owner, sizeof ring.next);
    return view_to_ring(v);
}

void sites_boot(struct sim *s)
{
    struct sites *sites = s->sites;
    bool alone = sites->count == 2 && sites->joiner != SITE_NONE;
    struct knowledge all = {0};

    for (unsigned i = 0; i < sites->count; i++) {
        all.ring[i] = found_ring(s, &sites->site[i]);
        all.state[i] = sites->site[i].state = !site_founds(s, i) ? DATACENTER_WAITING
                                              : alone            ? DATACENTER_ACTIVE_ALONE
                                                                 : DATACENTER_ACTIVE;
    }
    sim_make_keys(s, s->mergeable ? SIM_KEYS / 2 : SIM_KEYS, SITE_REPLICAS, !s->amnesia);
    for (unsigned n = 0; n < s->nodes; n++) {
        struct knowledge *known = &sites->node[n].known;

        node_init(s, n);
        if (site_node_is_off(s, n))
            continue;
        memcpy(known->state, all.state, sizeof all.state);
        for (unsigned i = 0; i < sites->count; i++)
            if (i == s->node[n].site || (site_founds(s, i) && site_founds(s, s->node[n].site)))
                known->ring[i] = all.ring[i];
        view_publish(s, n);
    }
    for (unsigned n = 0; n < s->nodes; n++)
        node_start(s, n);
    gossip_start(s);
    sim_run_until(s, SEC(2)); /* links come up */
}

/* --- the end --- */

/* A change of a ring or of the list that is not complete everywhere. */
static const char *find_change(struct sim *s)
{
    static char text[128];

    for (unsigned i = 0; i < s->sites->count; i++) {
        const struct site *site = &s->sites->site[i];
        bool gone = site_is_gone(site->state);

        snprintf(text, sizeof text,
                 "data centre %u is %s, and its nodes or the others disagree or change", i,
                 datacenter_state_name((enum datacenter_state)site->state));
        if (!gone && (!site_is_serving(site->state) || site->destroyed || !change_is_settled(s, i)))
            return text;
        for (unsigned n = 0; n < s->nodes; n++) {
            const struct knowledge *known = &s->sites->node[n].known;

            if (site_node_is_off(s, n) || site_is_gone(site_of(s, n)->state))
                continue;
            if (gone ? !site_is_gone(known->state[i])
                     : known->state[i] != site->state ||
                           known->ring[i].epoch != site_own_ring(s, site->first)->epoch)
                return text;
        }
    }
    return NULL;
}

/* One that was stopping when the chaos ended starts again by itself. */
static const char *find_stopped_node(struct sim *s)
{
    for (unsigned n = 0; n < s->nodes; n++)
        if (!site_node_is_off(s, n) && (!s->node[n].up || s->node[n].stopping))
            return "a node is down";
    return NULL;
}

static const char *find_hint(struct sim *s)
{
    for (unsigned n = 0; n < s->nodes; n++)
        if (s->node[n].up && disk_hints(s, n) > 0)
            return "a hint is left";
    return NULL;
}

static void read_everywhere(struct sim *s)
{
    for (unsigned i = 0; i < s->sites->count; i++) {
        for (unsigned k = 0; k < s->keys && !site_is_gone(s->sites->site[i].state); k++) {
            s->checks_failed = 0;
            client_check_one(s, k, site_pick_node(s, s->sites->site[i].first), 0);
            client_check_wait(s);
            if (s->checks_failed != 0)
                sim_fail(s, "%s cannot be read in data centre %u after healing", s->key[k].name, i);
        }
    }
}

uint64_t sites_finish(struct sim *s)
{
    struct sites *sites = s->sites;

    s->clients_stopped = true;
    s->remote_repair_paused = s->repair_paused = false;
    for (unsigned n = 0; n < s->nodes; n++)
        sites->node[n].deaf_until = 0;
    fault_stop(s);
    sim_run_until(s, s->now + SEC(3));
    check_wait_until_none(s, find_stopped_node, SETTLE_US);
    check_wait_until_none(s, find_change, SETTLE_US);
    sites->retired = true;
    for (unsigned i = 0; i < sites->count; i++)
        if (site_is_gone(sites->site[i].state))
            admin_switch_off(s, i);
    s->reference = sites->site[sites->anchor].first;
    check_wait_until_none(s, find_hint, SETTLE_US);
    check_wait_until_none(s, check_sites_differ, SETTLE_US);
    /* A tombstone from a clock that was ahead stays until its time. */
    check_wait_until_none(s, s->wrong_clocks ? check_vnodes : check_leftover, SETTLE_US);
    check_wait_until_none(s, check_sites_differ, SETTLE_US);
    check_wait_until_none(s, loss_find_gap, SETTLE_US);
    client_check_wait(s);
    read_everywhere(s);
    sim_run_until(s, s->now + site_long_us(s) / 4);
    oracle_final(s);
    if (s->mergeable)
        history_final(s);
    sim_check_quiet(s);
    sim_trace(s, "end", s->writes_ok, s->reads_ok, s->net.messages);
    if (s->options.log)
        printf("%u data centres, %u nodes, writes %llu ok %llu failed, reads %llu ok %llu failed, "
               "%llu exchanges, %.1f s\n",
               sites->count, s->nodes, (unsigned long long)s->writes_ok,
               (unsigned long long)s->writes_failed, (unsigned long long)s->reads_ok,
               (unsigned long long)s->reads_failed, (unsigned long long)s->exchanges,
               (double)s->now / 1e6);
    return s->trace;
}

/* --- the random run --- */

static unsigned draw_part(struct rand *r, const struct layout *l, unsigned percent)
{
    unsigned other = (l->anchor + 1 + (unsigned)rand_below(r, l->count - 1)) % l->count;

    return rand_below(r, 100) < percent ? other : SITE_NONE;
}

static struct layout draw_layout(struct rand *r, bool faultless)
{
    static const unsigned counts[] = {2, 2, 2, 2, 3, 3, 3, 4};
    struct layout l = {.count = counts[rand_below(r, sizeof counts / sizeof counts[0])]};
    unsigned most = l.count < SIM_SITES ? SITE_NODES : SIM_NODES / SIM_SITES;

    for (unsigned i = 0; i < l.count; i++) {
        l.founders[i] = (rand_below(r, 100) < 15 ? 1 : SITE_REPLICAS) + (unsigned)rand_below(r, 2);
        l.spares[i] = (unsigned)rand_below(r, most - l.founders[i] + 1);
    }
    l.anchor = (unsigned)rand_below(r, l.count);
    l.joiner = !faultless && rand_below(r, 100) < 40 ? (unsigned)rand_below(r, l.count) : SITE_NONE;
    l.leaver = draw_part(r, &l, faultless ? 0 : 30);
    l.doomed = draw_part(r, &l, faultless ? 0 : 30);
    return l;
}

static uint64_t run_chaos(const struct sim_options *options)
{
    struct rand r;

    rand_seed(&r, ~options->seed * 0x9e3779b97f4a7c15ull);
    bool faultless = rand_below(&r, 100) < 6;
    struct layout layout = draw_layout(&r, faultless);
    struct sim *s = sites_create(options, &layout, 2);

    s->sites->faultless = s->remote_repair_paused = faultless;
    s->sites->aims = sim_percent(s, 60);
    s->calm = faultless || sim_percent(s, 30); /* only the links between data centres fail */
    s->mergeable = sim_percent(s, 25);
    unsigned forgetful = (unsigned)rand_below(&s->rand, layout.count);

    s->amnesia = !s->calm && layout.founders[forgetful] >= SITE_REPLICAS && sim_percent(s, 20);
    s->amnesiacs = (uint32_t)s->amnesia << s->sites->site[forgetful].first;
    s->backlog = sim_percent(s, 20) ? 2 : 0;
    if (!s->amnesia && sim_percent(s, 20))
        s->rule[0].w = 1;
    s->rule[0].blocking_repair = sim_percent(s, 20);
    s->rule[1].blocking_repair = sim_percent(s, 20);
    s->wrong_clocks = !s->calm && rand_below(&r, 100) < 12;
    sites_boot(s);
    site_start_clients(s, CHAOS_US);
    fault_start(s);
    s->fault_gap_us *= 2;
    admin_start(s, CHAOS_US);
    sim_run_until(s, s->now + (faultless ? CHAOS_US / 3 : CHAOS_US));
    s->clients_stopped = true;
    sim_run_until(s, s->now + SEC(2));
    if (faultless && check_sites_differ(s) != NULL)
        sim_fail(s, "%s although shipping has had no fault", check_sites_differ(s));
    return sites_finish(s);
}

uint64_t sim_run_datacenters(const struct sim_options *options)
{
    uint64_t trace = scenes_run(options);

    return options->scene != NULL ? trace : trace ^ run_chaos(options);
}
