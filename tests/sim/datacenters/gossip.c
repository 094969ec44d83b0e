/* A model of core/member/member_datacenter.h. Rings and the list of data centres spread from node to node, so every node
 * has them at another time. A data centre raises its own state when all its members are done. See datacenters.h. */
#define RANDOM_STREAM RANDOM_RING
#include "tests/sim/datacenters/datacenters.h"

#include "base/check.h"

#include <stdlib.h>

struct update {
    unsigned from, to;
    bool is_reply;
    struct knowledge known;
};

bool dc_bootstraps(const struct sim *s, unsigned dc)
{
    return dc != s->dcs->joiner;
}

static bool set_faulty(struct sim *s, unsigned n, unsigned about, bool faulty)
{
    uint32_t *bits = &s->dcs->node[n].faulty, before = *bits;

    *bits = (before & ~(1u << about)) | (uint32_t)faulty << about;
    return *bits != before && node_knows(s, n, about);
}

void dc_gossip(struct sim *s, unsigned about, enum member_state state)
{
    FOR_DC_NODES (s, s->node[about].site, n)
        if (n != about && set_faulty(s, n, about, state == MEMBER_FAULTY))
            view_publish(s, n);
}

/* Returns whether the view has changed. */
static bool probe_remote_nodes(struct sim *s, unsigned n)
{
    uint64_t *heard_us = s->dcs->node[n].heard_us;
    bool changed = false;

    for (unsigned m = 0; m < s->nodes; m++) {
        if (!node_is_remote(s, n, m))
            continue;
        if (s->node[m].up && !s->net.blocked[n][m] && !s->net.blocked[m][n])
            heard_us[m] = s->now;
        if (sim_percent(s, 50))
            changed |= set_faulty(s, n, m, s->now > heard_us[m] + s->dcs->detect_us);
    }
    return changed;
}

void dc_node_gone(struct sim *s, unsigned n)
{
    struct dc_node *node = &s->dcs->node[n];
    struct dc_ring ring = *dc_own_ring(s, n);
    unsigned self = n - dc_of(s, n)->first;
    uint8_t own[DC_PARTITIONS];

    memcpy(own, node->known.step[self], sizeof own);
    change_adopt(s, n, &ring);
    memcpy(node->known.step[self], own, sizeof own);
    node->confirmed_us = 0;
}

/* --- the list --- */

void gossip_raise(struct sim *s, unsigned n, unsigned dc, enum datacenter_state state)
{
    uint8_t *known = s->dcs->node[n].known.state;
    struct dc *own = dc_of(s, n);

    sim_trace(s, "datacenter", n, dc, state);
    ASSERT(state > known[dc]);
    if (known[s->node[n].site] == DATACENTER_ACTIVE_ALONE)
        known[s->node[n].site] = own->state = DATACENTER_ACTIVE;
    known[dc] = (uint8_t)state;
    if (state > s->dcs->dc[dc].state) {
        s->dcs->dc[dc].state = (uint8_t)state;
        check_dc_state(s, dc);
        admin_aim(s, dc);
    }
    view_publish(s, n);
}

/* As antientropyd/progress.c and gossipd judge it. */
static bool is_done(struct sim *s, unsigned n, uint8_t state)
{
    struct node *node = &s->node[n];
    const struct remote *remote = &node->repairer->remote;

    if (state == DATACENTER_LEAVING)
        return true;
    if ((state != DATACENTER_JOINING && state != DATACENTER_DRAINING) ||
        node_wall_ms(s, n) <= remote_work_since_ms(remote) ||
        (state == DATACENTER_DRAINING && disk_hints(s, n) > 0))
        return false;
    for (unsigned p = 0; p < DC_PARTITIONS; p++) {
        const struct vnode *v = &node->disk.vnode[p];

        if (!repair_is_primary(s, n, p) && (state == DATACENTER_JOINING || v->id == 0))
            continue;
        if (v->id == 0 || !remote_is_done(remote, p, v->id, (enum standing)v->standing))
            return false;
    }
    return true;
}

static void step(struct sim *s, unsigned n)
{
    struct dc_node *node = &s->dcs->node[n];
    const struct ring_view *v = &s->node[n].view;
    uint8_t state = v->datacenters[0].state;
    uint8_t done = is_done(s, n, state) ? state : 0;

    if (done != node->known.done[v->self])
        sim_trace(s, "done", n, done, 0);
    node->known.done[v->self] = done;
    if (done == 0 || ring_is_changing(v))
        return;
    for (uint16_t i = 0; i < v->member_count; i++) {
        bool faulty = (node->faulty >> node_at(s, n, i) & 1) != 0;

        if (node->known.done[i] != state && (v->members[i].state != MEMBER_LEFT || !faulty))
            return;
    }
    if (state != DATACENTER_DRAINING || s->now < node->confirmed_us + s->dcs->detect_us)
        gossip_raise(s, n, s->node[n].site, (enum datacenter_state)(state + 1));
}

/* --- updates --- */

static bool merge_foreign(struct sim *s, unsigned n, const struct knowledge *theirs)
{
    struct knowledge *mine = &s->dcs->node[n].known;
    bool changed = false;

    for (unsigned dc = 0; dc < s->dcs->count; dc++) {
        if (theirs->state[dc] > mine->state[dc]) {
            mine->state[dc] = theirs->state[dc];
            changed = true;
        }
        if (dc != s->node[n].site && dc_is_listed(mine->state[dc]) &&
            theirs->ring[dc].epoch > mine->ring[dc].epoch) {
            mine->ring[dc] = theirs->ring[dc];
            changed = true;
        }
    }
    return changed;
}

/* A data centre commits one ring change at a time, so the epoch identifies a ring. */
static bool merge_own_ring(struct sim *s, const struct update *u)
{
    struct knowledge *mine = &s->dcs->node[u->to].known;
    const struct dc_ring *theirs = &u->known.ring[s->node[u->to].site];
    bool newer = theirs->epoch > dc_own_ring(s, u->to)->epoch;
    unsigned first = dc_of(s, u->to)->first;

    if (newer)
        change_adopt(s, u->to, theirs);
    if (node_is_remote(s, u->from, u->to) || theirs->epoch != dc_own_ring(s, u->to)->epoch)
        return newer;
    mine->done[u->from - first] = u->known.done[u->from - first];
    for (unsigned i = 0; i < theirs->count; i++)
        for (unsigned p = 0; p < DC_PARTITIONS && i != u->to - first; p++)
            if (u->known.step[i][p] > mine->step[i][p])
                mine->step[i][p] = u->known.step[i][p];
    return newer;
}

static void readmit(struct sim *s, unsigned dc)
{
    s->dcs->dc[dc].state = DATACENTER_ACTIVE;
    for (unsigned n = 0; n < s->nodes; n++) {
        s->dcs->node[n].known.state[dc] = DATACENTER_ACTIVE;
        if (dc_own_ring(s, n)->epoch != 0)
            view_publish(s, n);
    }
}

static void send_update(struct sim *s, unsigned from, unsigned to, bool is_reply);

static void receive(struct sim *s, const struct update *u)
{
    struct dc_node *node = &s->dcs->node[u->to];
    unsigned sender = s->node[u->from].site;
    bool remote = node_is_remote(s, u->from, u->to), changed = false;

    if (!u->is_reply)
        send_update(s, u->to, u->from, true);
    if (remote && node->known.state[sender] == DATACENTER_REMOVED && COORD_BUG(REMOVED_RETURNS))
        readmit(s, sender);
    if (remote && dc_is_gone(node->known.state[sender]))
        return;
    if (s->now >= node->deaf_until)
        changed = merge_foreign(s, u->to, &u->known);
    if (!remote)
        changed |= merge_own_ring(s, u);
    if (remote && u->known.state[sender] == DATACENTER_ACTIVE &&
        memcmp(u->known.state, node->known.state, sizeof u->known.state) == 0)
        node->confirmed_us = s->now;
    if (changed)
        view_publish(s, u->to);
    change_advance(s, u->to);
}

static void arrive(struct sim *s, const struct event *e)
{
    struct update *u = e->p;

    if (node_defer(s, u->to, e))
        return;
    if (s->node[u->to].up && !s->net.blocked[u->from][u->to])
        receive(s, u);
    free(u);
}

static void send_update(struct sim *s, unsigned from, unsigned to, bool is_reply)
{
    struct update *u = malloc(sizeof *u);

    ASSERT(u != NULL);
    *u = (struct update){from, to, is_reply, s->dcs->node[from].known};
    sim_after(s, s->net.latency_us + net_wan_delay(s, from, to), arrive, u, 0, 0);
}

static void tick(struct sim *s, const struct event *e)
{
    unsigned n = (unsigned)e->a;
    unsigned to =
        sim_percent(s, 70) ? dc_pick_node(s, n) : (unsigned)rand_below(sim_rand(s), s->nodes);

    sim_after(s, sim_range(s, s->dcs->gossip_us / 2, s->dcs->gossip_us * 3 / 2), tick, NULL, n, 0);
    if (!s->node[n].up || node_frozen(s, n))
        return;
    if (probe_remote_nodes(s, n))
        view_publish(s, n);
    change_advance(s, n);
    step(s, n);
    if (to != n)
        send_update(s, n, to, false);
}

void gossip_start(struct sim *s)
{
    for (unsigned n = 0; n < s->nodes; n++)
        sim_after(s, sim_range(s, 0, s->dcs->gossip_us), tick, NULL, n, 0);
}
