/* Hosts the shipping watermark, and checks it: a data centre has every write that another one has acknowledged before the
 * watermark of all its nodes. See datacenters.h. */
#include "tests/sim/datacenters/datacenters.h"

#include "base/number.h"
#include "core/antientropy/remote_gaps.h"
#include "core/coord/handoff.h"

static struct ship_gaps *gaps_of(const struct worker *w, unsigned site)
{
    return &w->sim->sites->node[w->node].gaps[w->index][site];
}

/* The data centre's number in the node's view; DATACENTER_NONE unless it is a remote one there. */
static uint8_t find_remote(const struct sim *s, unsigned node, unsigned site)
{
    return s->node[node].site == site ? DATACENTER_NONE
                                      : datacenter_find(&s->node[node].view, site_id(site));
}

static uint64_t oldest_pending_ms(const struct worker *w, unsigned site)
{
    struct handoff_remote_stats stats;

    handoff_remote_stats(w->handoff, site_id(site), &stats);
    return stats.oldest_ms;
}

/* --- the host --- */

void site_gaps_follow(const struct worker *w, bool starts)
{
    struct sim *s = w->sim;

    for (unsigned site = 0; s->sites != NULL && site < s->sites->count; site++) {
        uint8_t remote = find_remote(s, w->node, site);

        if (starts || remote == DATACENTER_NONE)
            *gaps_of(w, site) = (struct ship_gaps){0};
        if (remote != DATACENTER_NONE)
            ship_gaps_follow(gaps_of(w, site), &s->node[w->node].view, remote, s->now);
    }
}

void site_gaps_reset(const struct worker *w)
{
    for (unsigned site = 0; w->sim->sites != NULL && site < SIM_SITES; site++)
        ship_gaps_reset(gaps_of(w, site), w->sim->now);
}

void site_gaps_expired(const struct worker *w, unsigned target, unsigned key)
{
    if (target < SIM_NODES)
        return;
    uint64_t hint_ms = w->sim->node[w->node].disk.hint_ms[key][target];
    unsigned site = target - SIM_NODES;

    ship_gaps_drop(gaps_of(w, site), ship_gaps_earlier(hint_ms, oldest_pending_ms(w, site)),
                   w->sim->now);
}

static bool holds_vnode(void *arg, uint32_t partition)
{
    const struct node *node = arg;

    return node->disk.vnode[partition].id != 0;
}

static void close_gaps(struct sim *s, unsigned n, unsigned site)
{
    struct node *node = &s->node[n];
    struct remote *remote = &node->repairer->remote;
    uint64_t gap_us = 0;

    for (const struct worker *w = node->worker; w < node->worker + s->workers; w++) {
        struct ship_gaps *g = gaps_of(w, site);

        ship_gaps_close(g, remote_gaps_closed(remote, find_remote(s, n, site)).mono_us);
        gap_us = max_u64(gap_us, max_u64(g->reset_us, g->dropped_us));
    }
    remote_gaps_tick(remote, find_remote(s, n, site), gap_us, holds_vnode, node,
                     repair_now(node->repairer));
}

/* --- the checker --- */

/* No later than by the true clock. */
static uint64_t node_watermark_ms(const struct sim *s, unsigned n, unsigned site)
{
    const struct node *node = &s->node[n];
    uint64_t oldest_ms = 0, reset_us = 0;

    if (!node->up || !node->repairer->up || find_remote(s, n, site) == DATACENTER_NONE)
        return SHIP_WATERMARK_UNKNOWN;
    for (const struct worker *w = node->worker; w < node->worker + s->workers; w++) {
        if (!w->up)
            return SHIP_WATERMARK_UNKNOWN;
        oldest_ms = ship_gaps_earlier(oldest_ms, oldest_pending_ms(w, site));
        oldest_ms = ship_gaps_earlier(oldest_ms, gaps_of(w, site)->dropped_ms);
        reset_us = max_u64(reset_us, gaps_of(w, site)->reset_us);
    }
    struct remote_time closed =
        remote_gaps_closed(&node->repairer->remote, find_remote(s, n, site));
    uint64_t ms = ship_gaps_watermark(oldest_ms, reset_us, closed.mono_us, closed.wall_ms);

    if (ms == SHIP_WATERMARK_UNKNOWN || ms == SHIP_WATERMARK_NOW)
        return ms;
    /* After a clock has been set, only the claim that nothing is missing can be judged. */
    return s->wrong_clocks ? SHIP_WATERMARK_UNKNOWN : ms - SITE_SKEW_MS;
}

/* As a status request to this node combines the reports of its ring. */
static uint64_t site_watermark_ms(const struct sim *s, unsigned n, unsigned site)
{
    const struct ring_view *v = &s->node[n].view;
    uint64_t ms = SHIP_WATERMARK_NOW;

    for (uint16_t i = 0; i < v->member_count; i++) {
        unsigned member = node_at(s, n, i);

        if (v->members[i].state == MEMBER_LEFT)
            continue;
        if (s->node[member].view.epoch != v->epoch)
            return SHIP_WATERMARK_UNKNOWN;
        ms = min_u64(ms, node_watermark_ms(s, member, site));
    }
    return ms;
}

void site_gaps_tick(struct sim *s, unsigned node)
{
    for (unsigned site = 0; s->sites != NULL && site < s->sites->count; site++) {
        if (find_remote(s, node, site) == DATACENTER_NONE)
            continue;
        close_gaps(s, node, site);
        if (site_is_serving(s->sites->site[site].state))
            check_arrived(s, node, site, site_watermark_ms(s, node, site));
    }
}

const char *loss_find_gap(struct sim *s)
{
    for (unsigned n = 0; n < s->nodes; n++)
        for (unsigned site = 0; !site_node_is_off(s, n) && site < s->sites->count; site++)
            if (find_remote(s, n, site) != DATACENTER_NONE &&
                site_watermark_ms(s, n, site) != SHIP_WATERMARK_NOW)
                return "a shipping watermark has not caught up";
    return NULL;
}
