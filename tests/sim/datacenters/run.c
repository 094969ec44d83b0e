/* One run with several data centres: a cluster by the seed, chaos, healing and the final checks. See datacenters.h. */
#include "tests/sim/datacenters/datacenters.h"

#include "base/check.h"
#include "core/ring/claim.h"
#include "tests/sim/mergeable/history.h"
#include "tests/sim/pages.h"

#include <stdlib.h>

#define CHAOS_US  SEC(30)
#define SETTLE_US SEC(120) /* the longest wait for each condition after healing */

static void draw_settings(struct sim *s)
{
    s->workers = sim_percent(s, 80) ? 1 : 2;
    s->q_bits = DC_Q_BITS;
    s->net.latency_us = sim_range(s, 30, 1000);
    s->net.jitter_us = sim_range(s, 10, 1000);
    s->net.wan_jitter_us = sim_range(s, 0, MS(20));
    for (unsigned a = 0; a < s->dcs->count; a++)
        for (unsigned b = 0; b < a; b++)
            s->net.wan_us[a][b] = s->net.wan_us[b][a] = sim_range(s, MS(1), MS(100));
    s->sync_us = sim_range(s, 200, 20000);
    s->block = (unsigned)sim_range(s, 8, 32);
    s->handoff_always = s->repair = true;
    s->repair_interval_us = sim_range(s, MS(1500), MS(3000));
    s->hint_age_ms = sim_range(s, 2500, 3500);
    s->surplus_us = sim_range(s, SEC(2), SEC(5));
    s->dcs->gossip_us = sim_range(s, MS(100), MS(400));
    s->dcs->detect_us = sim_range(s, SEC(1), SEC(4));
    s->rule[0] = (struct quorum_rule){
        .prefix = slice_str(""), .n = DC_REPLICAS, .r = 2, .w = 2, .sloppy = true};
    s->rule[1] =
        (struct quorum_rule){.prefix = slice_str("strict"), .n = DC_REPLICAS, .r = 2, .w = 2};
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

static void add_dc(struct sim *s, unsigned index, unsigned initial_nodes, unsigned spares)
{
    struct dc *dc = &s->dcs->dc[index];

    *dc = (struct dc){.first = s->nodes,
                      .nodes = initial_nodes + spares,
                      .initial_nodes = initial_nodes,
                      .dead = SIM_NODES};
    s->nodes += dc->nodes;
    ASSERT(dc->nodes <= DC_NODES && s->nodes <= SIM_NODES);
    FOR_DC_NODES (s, index, n) {
        struct node *node = &s->node[n];

        for (int i = 0; i < NODE_ID_BYTES; i++)
            node->id.b[i] = (uint8_t)rand_next(sim_rand(s));
        node->id.b[0] = (uint8_t)n;
        node->site = (uint8_t)index;
        node->wall_offset_ms = (int64_t)sim_range(s, 0, 2 * DC_SKEW_MS) - DC_SKEW_MS;
        for (unsigned other = 0; other < SIM_NODES; other++)
            node->member_of[other] = RING_NO_OWNER;
        s->removed |= (uint32_t)(n >= dc->first + initial_nodes) << n;
    }
}

struct sim *dcs_create(const struct sim_options *options, const struct layout *layout,
                       uint64_t stream)
{
    struct sim *s = calloc(1, sizeof *s);

    ASSERT(s != NULL);
    s->dcs = calloc(1, sizeof *s->dcs);
    ASSERT(s->dcs != NULL);
    s->options = (struct sim_options){.seed = options->seed,
                                      .ops = options->ops,
                                      .log = options->log,
                                      .cold = options->cold,
                                      .shared = options->shared};
    streams_seed(&s->streams, options->seed * 0x9e3779b97f4a7c15ull + stream);
    s->current_write = UINT64_MAX;
    s->chaos = true;
    s->dcs->count = layout->count;
    s->dcs->anchor = layout->anchor;
    s->dcs->joiner = layout->joiner;
    s->dcs->leaver = layout->leaver;
    s->dcs->doomed = layout->doomed;
    for (unsigned i = 0; i < layout->count; i++)
        add_dc(s, i, layout->initial_nodes[i], layout->spares[i]);
    draw_settings(s);
    return s;
}

static struct dc_ring bootstrap_ring(struct sim *s, const struct dc *dc)
{
    struct ring_view *v = &s->node[dc->first].view;
    struct dc_ring ring = {.epoch = 1, .count = (uint8_t)dc->initial_nodes};

    for (unsigned i = 0; i < ring.count; i++)
        ring.weight[i] = 100;
    view_of_ring(s, dc->first, &ring, v);
    ASSERT(claim_found(v) == 0);
    memcpy(v->next, v->owner, sizeof ring.next);
    return view_to_ring(v);
}

void dcs_boot(struct sim *s)
{
    struct dcs *dcs = s->dcs;
    bool alone = dcs->count == 2 && dcs->joiner != DC_NONE;
    struct knowledge all = {0};

    for (unsigned i = 0; i < dcs->count; i++) {
        all.ring[i] = bootstrap_ring(s, &dcs->dc[i]);
        all.state[i] = dcs->dc[i].state = !dc_bootstraps(s, i) ? DATACENTER_WAITING
                                          : alone              ? DATACENTER_ACTIVE_ALONE
                                                               : DATACENTER_ACTIVE;
    }
    s->conf.leaf_bytes = s->mergeable ? pages_leaf_bytes(s->options.seed) : 0;
    sim_make_keys(s, s->mergeable ? SIM_KEYS / 2 : SIM_KEYS, DC_REPLICAS, !s->amnesia);
    for (unsigned n = 0; n < s->nodes; n++) {
        struct knowledge *known = &dcs->node[n].known;

        node_init(s, n);
        if (dc_node_is_off(s, n))
            continue;
        memcpy(known->state, all.state, sizeof all.state);
        for (unsigned i = 0; i < dcs->count; i++)
            if (i == s->node[n].site || (dc_bootstraps(s, i) && dc_bootstraps(s, s->node[n].site)))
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

    for (unsigned i = 0; i < s->dcs->count; i++) {
        const struct dc *dc = &s->dcs->dc[i];
        bool gone = dc_is_gone(dc->state);

        snprintf(text, sizeof text,
                 "data centre %u is %s, and its nodes or the others disagree or change", i,
                 datacenter_state_name((enum datacenter_state)dc->state));
        if (!gone && (!dc_is_serving(dc->state) || dc->destroyed || !change_is_settled(s, i)))
            return text;
        for (unsigned n = 0; n < s->nodes; n++) {
            const struct knowledge *known = &s->dcs->node[n].known;

            if (dc_node_is_off(s, n) || dc_is_gone(dc_of(s, n)->state))
                continue;
            if (gone ? !dc_is_gone(known->state[i])
                     : known->state[i] != dc->state ||
                           known->ring[i].epoch != dc_own_ring(s, dc->first)->epoch)
                return text;
        }
    }
    return NULL;
}

/* One that was stopping when the chaos ended starts again by itself. */
static const char *find_stopped_node(struct sim *s)
{
    for (unsigned n = 0; n < s->nodes; n++)
        if (!dc_node_is_off(s, n) && (!s->node[n].up || s->node[n].stopping))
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
    for (unsigned i = 0; i < s->dcs->count; i++) {
        for (unsigned k = 0; k < s->keys && !dc_is_gone(s->dcs->dc[i].state); k++) {
            s->checks_failed = 0;
            client_check_one(s, k, dc_pick_node(s, s->dcs->dc[i].first), 0);
            client_check_wait(s);
            if (s->checks_failed != 0)
                sim_fail(s, "%s cannot be read in data centre %u after healing", s->key[k].name, i);
        }
    }
}

uint64_t dcs_finish(struct sim *s)
{
    struct dcs *dcs = s->dcs;

    s->clients_stopped = true;
    s->remote_repair_paused = s->repair_paused = false;
    for (unsigned n = 0; n < s->nodes; n++)
        dcs->node[n].deaf_until = 0;
    fault_stop(s);
    sim_run_until(s, s->now + SEC(3));
    check_wait_until_none(s, find_stopped_node, SETTLE_US);
    check_wait_until_none(s, find_change, SETTLE_US);
    dcs->retired = true;
    for (unsigned i = 0; i < dcs->count; i++)
        if (dc_is_gone(dcs->dc[i].state))
            admin_switch_off(s, i);
    s->reference = dcs->dc[dcs->anchor].first;
    check_wait_until_none(s, find_hint, SETTLE_US);
    check_wait_until_none(s, check_dcs_differ, SETTLE_US);
    /* A tombstone from a clock that was ahead stays until its time. */
    check_wait_until_none(s, s->wrong_clocks ? check_vnodes : check_leftover, SETTLE_US);
    check_wait_until_none(s, check_dcs_differ, SETTLE_US);
    check_wait_until_none(s, loss_find_gap, SETTLE_US);
    client_check_wait(s);
    read_everywhere(s);
    sim_run_until(s, s->now + dc_long_us(s) / 4);
    oracle_final(s);
    if (s->mergeable)
        history_final(s);
    sim_check_quiet(s);
    sim_trace(s, "end", s->writes_ok, s->reads_ok, s->net.messages);
    if (s->options.log)
        printf("%u data centres, %u nodes, writes %llu ok %llu failed, reads %llu ok %llu failed, "
               "%llu exchanges, %.1f s\n",
               dcs->count, s->nodes, (unsigned long long)s->writes_ok,
               (unsigned long long)s->writes_failed, (unsigned long long)s->reads_ok,
               (unsigned long long)s->reads_failed, (unsigned long long)s->exchanges,
               (double)s->now / 1e6);
    return s->trace;
}

/* --- the random run --- */

static unsigned draw_part(struct rand *r, const struct layout *l, unsigned percent)
{
    unsigned other = (l->anchor + 1 + (unsigned)rand_below(r, l->count - 1)) % l->count;

    return rand_below(r, 100) < percent ? other : DC_NONE;
}

static struct layout draw_layout(struct rand *r, bool faultless)
{
    static const unsigned counts[] = {2, 2, 2, 2, 3, 3, 3, 4};
    struct layout l = {.count = counts[rand_below(r, sizeof counts / sizeof counts[0])]};
    unsigned most = l.count < SIM_SITES ? DC_NODES : SIM_NODES / SIM_SITES;

    for (unsigned i = 0; i < l.count; i++) {
        l.initial_nodes[i] =
            (rand_below(r, 100) < 15 ? 1 : DC_REPLICAS) + (unsigned)rand_below(r, 2);
        l.spares[i] = (unsigned)rand_below(r, most - l.initial_nodes[i] + 1);
    }
    l.anchor = (unsigned)rand_below(r, l.count);
    l.joiner = !faultless && rand_below(r, 100) < 40 ? (unsigned)rand_below(r, l.count) : DC_NONE;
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
    struct sim *s = dcs_create(options, &layout, 2);

    s->dcs->faultless = s->remote_repair_paused = faultless;
    /* Only shipping may carry the writes, so a hint must outlast its wait behind a busy queue. */
    if (faultless) {
        s->hint_age_ms = 14000;
        s->conf.late_after_ms = horizon_late_after(s->hint_age_ms);
    }
    s->dcs->aims = sim_percent(s, 60);
    s->calm = faultless || sim_percent(s, 30); /* only the links between data centres fail */
    s->mergeable = sim_percent(s, 25);
    unsigned forgetful = (unsigned)rand_below(sim_rand(s), layout.count);

    s->amnesia = !s->calm && layout.initial_nodes[forgetful] >= DC_REPLICAS && sim_percent(s, 20);
    s->amnesiacs = (uint32_t)s->amnesia << s->dcs->dc[forgetful].first;
    s->backlog = sim_percent(s, 20) ? 2 : 0;
    if (!s->amnesia && sim_percent(s, 20))
        s->rule[0].w = 1;
    s->rule[0].blocking_repair = sim_percent(s, 20);
    s->rule[1].blocking_repair = sim_percent(s, 20);
    s->wrong_clocks = !s->calm && rand_below(&r, 100) < 12;
    dcs_boot(s);
    dc_start_clients(s, CHAOS_US);
    fault_start(s);
    s->fault_gap_us *= 2;
    admin_start(s, CHAOS_US);
    sim_run_until(s, s->now + (faultless ? CHAOS_US / 3 : CHAOS_US));
    s->clients_stopped = true;
    sim_run_until(s, s->now + SEC(2));
    if (faultless && check_dcs_differ(s) != NULL)
        sim_fail(s, "%s although shipping has had no fault", check_dcs_differ(s));
    return dcs_finish(s);
}

uint64_t sim_run_datacenters(const struct sim_options *options)
{
    uint64_t trace = scenes_run(options);

    return options->scene != NULL ? trace : trace ^ run_chaos(options);
}
