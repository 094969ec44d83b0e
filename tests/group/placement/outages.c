/* Each node's gossipd, as far as it hosts the failover check and the standby watch. Both rest until a drill starts them. */
#define RANDOM_STREAM RANDOM_FAULTS
#include "tests/group/placement/datacenters.h"

#include "core/member/failover_check.h"
#include "core/member/standby_watch.h"

#include <stdlib.h>

#define STEP_MS 100

static struct {
    bool running;
    uint64_t due_ms, standby_timeout_ms;
    struct gossipd {
        struct failover_check check;
        uint64_t timeout_ms;
        struct ring_hold hold;
        struct standby_watch standbys;
    } nodes[NODES];
} outages;

void outages_begin(uint64_t standby_timeout_ms)
{
    memset(&outages, 0, sizeof outages);
    outages.running = true;
    outages.standby_timeout_ms = standby_timeout_ms;
    FOR_NODES (n)
        failover_check_init(&outages.nodes[n->number].check, FAILOVER_CHECK_SETTLED, 0, 0);
}

void outages_end(void)
{
    outages.running = false;
}

void outages_fill_view(struct ring_view *v, const struct node *n)
{
    if (!outages.running)
        return;
    v->hold = outages.nodes[n->number].hold;
    standby_watch_fill_view(&outages.nodes[n->number].standbys, v);
}

static bool is_running(const struct node *n)
{
    return n->workers[0].set != NULL;
}

static bool reaches(const struct node *a, const struct node *b)
{
    return is_running(b) && !world.cut[a->number][b->number] && !world.cut[b->number][a->number];
}

static struct failover_facts facts_of(const struct node *n, const struct ring_view *v)
{
    return (struct failover_facts){.view = v,
                                   .timeout_us = 1000 * outages.nodes[n->number].timeout_ms,
                                   .now_us = 1000 * world.now_ms};
}

static bool update_hold(const struct node *n, const struct ring_view *v)
{
    struct gossipd *g = &outages.nodes[n->number];
    const struct failover_facts facts = facts_of(n, v);
    uint32_t before = g->hold.databases;

    g->hold = failover_check_update(&g->check, &facts);
    return g->hold.databases != before;
}

void outages_restart(uint8_t dc, uint64_t timeout_ms)
{
    FOR_NODES (n) {
        struct gossipd *g = &outages.nodes[n->number];

        if (n->side != dc || !rings_has(n))
            continue;
        struct publication *p = rings_publish(n);

        ASSERT(!is_running(n));
        *g = (struct gossipd){.timeout_ms = timeout_ms};
        failover_check_init(&g->check, FAILOVER_CHECK_ASKING, rand_next(world_rand()),
                            1000 * world.now_ms);
        update_hold(n, &p->view);
        free(p);
        faults_start_node(n);
    }
    rings_gossip();
}

void outages_end_wait(uint8_t dc)
{
    const struct ring *r = &world.rings[dc];
    int at = 0;

    while (r->left[at])
        at++;
    failover_check_end(&outages.nodes[r->members[at]].check);
}

static void ask(const struct node *n, const struct ring_view *v, const struct node *peer)
{
    struct failover_check *c = &outages.nodes[n->number].check;
    struct publication *p = rings_publish(peer);
    const struct failover_facts facts = facts_of(peer, &p->view);
    struct gossip_FAILOVER_ANSWER answer;
    uint8_t failovers[LIMIT_DATABASES];

    if (failover_check_answer(&outages.nodes[peer->number].check, &facts, &n->id,
                              &(struct gossip_FAILOVER_QUERY){c->nonce}, failovers, &answer))
        ASSERT(failover_check_receive(c, v, &peer->id, &answer) == 0);
    free(p);
}

static bool watch_standbys(const struct node *n, const struct ring_view *v)
{
    struct standby_watch *w = &outages.nodes[n->number].standbys;
    uint64_t heard_us[LIMIT_DATACENTERS] = {0};

    for (uint16_t i = 0; i < ring_node_count(v); i++)
        if (reaches(n, node_of(&v->members[i].id)))
            heard_us[v->members[i].site] = 1000 * world.now_ms;
    bool changed = standby_watch_update(w, v, heard_us, 1000 * outages.standby_timeout_ms,
                                        1000 * world.now_ms);

    for (const struct standby_outage *o = w->outages; changed && o < w->outages + w->count; o++)
        if (o->is_lost && is_running(node_of(&o->node)) && !node_of(&o->node)->retired)
            world_fail("standby: node %d gives node %d up, which was only cut off", n->number,
                       node_of(&o->node)->number);
    return changed;
}

void outages_step(void)
{
    bool changed = false;

    if (!outages.running || world.now_ms < outages.due_ms)
        return;
    outages.due_ms = world.now_ms + STEP_MS;
    FOR_NODES (n) {
        if (!is_running(n) || !rings_has(n))
            continue;
        struct publication *p = rings_publish(n);
        const struct ring_view *v = &p->view;

        for (uint16_t i = 0; i < ring_node_count(v); i++)
            if (failover_check_asks(&outages.nodes[n->number].check, v, i) &&
                reaches(n, node_of(&v->members[i].id)) && chance(70))
                ask(n, v, node_of(&v->members[i].id));
        changed |= update_hold(n, v);
        changed |= watch_standbys(n, v);
        free(p);
    }
    if (changed)
        rings_gossip();
}
