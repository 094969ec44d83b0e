/* Hosts the shipping watermark, and checks it: a data centre has every write that another one has acknowledged before the
 * watermark of all its nodes. See datacenters.h. */
#include "tests/sim/datacenters/datacenters.h"

#include "base/number.h"
#include "core/available/antientropy/remote_gaps.h"
#include "core/available/handoff/handoff.h"

static struct ship_gaps *gaps_of(const struct worker *w, unsigned dc)
{
    return &w->sim->dcs->node[w->node].gaps[w->index][dc];
}

/* The data centre's number in the node's view; DATACENTER_NONE unless it is a remote one there. */
static uint8_t find_remote(const struct sim *s, unsigned node, unsigned dc)
{
    return s->node[node].site == dc ? DATACENTER_NONE
                                    : datacenter_find(&s->node[node].view, site_id(dc));
}

static uint64_t oldest_pending_ms(const struct worker *w, unsigned dc)
{
    struct handoff_remote_stats stats;

    handoff_remote_stats(w->handoff, site_id(dc), &stats);
    return stats.oldest_ms;
}

/* --- the host --- */

void dc_gaps_follow(const struct worker *w, bool starts)
{
    struct sim *s = w->sim;

    for (unsigned dc = 0; s->dcs != NULL && dc < s->dcs->count; dc++) {
        uint8_t remote = find_remote(s, w->node, dc);

        if (starts || remote == DATACENTER_NONE)
            *gaps_of(w, dc) = (struct ship_gaps){0};
        if (remote != DATACENTER_NONE)
            ship_gaps_follow(gaps_of(w, dc), &s->node[w->node].view, remote, s->now);
    }
}

void dc_gaps_reset(const struct worker *w)
{
    for (unsigned dc = 0; w->sim->dcs != NULL && dc < SIM_SITES; dc++)
        ship_gaps_reset(gaps_of(w, dc), w->sim->now);
}

void dc_gaps_expired(const struct worker *w, unsigned target, unsigned key)
{
    if (target < SIM_NODES)
        return;
    uint64_t hint_ms = w->sim->node[w->node].disk.hint_ms[key][target];
    unsigned dc = target - SIM_NODES;
    uint64_t wall_ms = node_wall_ms(w->sim, w->node);
    uint64_t write_ms = ship_gaps_time_ms(w->sim->now) - (wall_ms - min_u64(wall_ms, hint_ms));

    ship_gaps_drop(gaps_of(w, dc), ship_gaps_earlier(write_ms, oldest_pending_ms(w, dc)),
                   w->sim->now);
}

static bool holds_vnode(void *arg, uint32_t partition)
{
    const struct node *node = arg;

    return node->disk.vnode[partition].id != 0;
}

static void close_gaps(struct sim *s, unsigned n, unsigned dc)
{
    struct node *node = &s->node[n];
    struct remote *remote = &node->repairer->remote;
    uint64_t gap_us = 0;

    for (const struct worker *w = node->worker; w < node->worker + s->workers; w++) {
        struct ship_gaps *g = gaps_of(w, dc);

        ship_gaps_close(g, remote_gaps_closed(remote, find_remote(s, n, dc)).mono_us);
        gap_us = max_u64(gap_us, max_u64(g->reset_us, g->dropped_us));
    }
    remote_gaps_tick(remote, find_remote(s, n, dc), gap_us, holds_vnode, node,
                     repair_now(node->repairer));
}

/* --- the checker --- */

/* By the true clock, whatever the node's wall clock says. */
static uint64_t node_watermark_ms(const struct sim *s, unsigned n, unsigned dc)
{
    const struct node *node = &s->node[n];
    uint64_t oldest_ms = 0, reset_us = 0;

    if (!node->up || !node->repairer->up || find_remote(s, n, dc) == DATACENTER_NONE)
        return SHIP_WATERMARK_UNKNOWN;
    for (const struct worker *w = node->worker; w < node->worker + s->workers; w++) {
        if (!w->up)
            return SHIP_WATERMARK_UNKNOWN;
        oldest_ms = ship_gaps_earlier(oldest_ms, oldest_pending_ms(w, dc));
        oldest_ms = ship_gaps_earlier(oldest_ms, gaps_of(w, dc)->dropped_ms);
        reset_us = max_u64(reset_us, gaps_of(w, dc)->reset_us);
    }
    struct remote_time closed = remote_gaps_closed(&node->repairer->remote, find_remote(s, n, dc));
    uint64_t ms = ship_gaps_watermark(oldest_ms, reset_us, closed.mono_us);

    if (ms == SHIP_WATERMARK_UNKNOWN || ms == SHIP_WATERMARK_NOW)
        return ms;
    return WALL_START_MS + ms - ship_gaps_time_ms(0);
}

/* As a status request to this node combines the reports of its ring. */
static uint64_t dc_watermark_ms(const struct sim *s, unsigned n, unsigned dc)
{
    const struct ring_view *v = &s->node[n].view;
    uint64_t ms = SHIP_WATERMARK_NOW;

    for (uint16_t i = 0; i < v->member_count; i++) {
        unsigned member = node_at(s, n, i);

        if (v->members[i].state == MEMBER_LEFT)
            continue;
        if (s->node[member].view.epoch != v->epoch)
            return SHIP_WATERMARK_UNKNOWN;
        ms = min_u64(ms, node_watermark_ms(s, member, dc));
    }
    return ms;
}

void dc_gaps_tick(struct sim *s, unsigned node)
{
    for (unsigned dc = 0; s->dcs != NULL && dc < s->dcs->count; dc++) {
        if (find_remote(s, node, dc) == DATACENTER_NONE)
            continue;
        close_gaps(s, node, dc);
        if (dc_is_serving(s->dcs->dc[dc].state))
            check_arrived(s, node, dc, dc_watermark_ms(s, node, dc));
    }
}

const char *loss_find_gap(struct sim *s)
{
    for (unsigned n = 0; n < s->nodes; n++)
        for (unsigned dc = 0; !dc_node_is_off(s, n) && dc < s->dcs->count; dc++)
            if (find_remote(s, n, dc) != DATACENTER_NONE &&
                dc_watermark_ms(s, n, dc) != SHIP_WATERMARK_NOW)
                return "a shipping watermark has not caught up";
    return NULL;
}
