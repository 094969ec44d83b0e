/* The census of each node's antientropyd (core/available/antientropy/census.h). Its messages are late, and lost in cuts. */
#define RANDOM_STREAM RANDOM_REPAIR
#include "tests/sim/repair.h"

#include "base/check.h"

#include <stdlib.h>

static void post(struct sim *s, unsigned from, unsigned to, const struct repair *m);

static void arrive(struct sim *s, const struct event *e)
{
    struct letter *l = e->p;
    struct repairer *r = s->node[l->to].repairer;
    uint8_t stored[CENSUS_BYTES];

    if (node_defer(s, l->to, e))
        return;
    if (r == NULL || !r->up || s->net.blocked[l->from][l->to] || !node_knows(s, l->to, l->from)) {
        free(l);
        return;
    }
    if (l->m.kind == REPAIR_CENSUS) {
        struct repair answer = census_answer(&r->census, &l->m.u.CENSUS, s->now, stored);

        post(s, l->to, l->from, &answer);
    } else if (e->a == r->incarnation) {
        ASSERT(census_receive(&r->census, &s->node[l->from].id, &l->m.u.CENSUS_DONE,
                              repair_now(r)) == 0);
    }
    free(l);
}

static void post(struct sim *s, unsigned from, unsigned to, const struct repair *m)
{
    struct letter *l = letter_make(m);
    const struct repairer *receiver = s->node[to].repairer;
    uint64_t delay_us = s->net.latency_us + net_wan_delay(s, from, to) +
                        sim_range(s, 0, MS(200) + s->node[from].slow_us + s->node[to].slow_us);

    l->from = from;
    l->to = to;
    sim_after(s, delay_us, arrive, l, receiver != NULL ? receiver->incarnation : 0, 0);
}

static bool ask(void *arg, uint16_t member, const struct repair *m)
{
    const struct repairer *r = arg;

    post(r->sim, r->node, node_at(r->sim, r->node, member), m);
    return true;
}

static bool stores(void *arg, uint32_t partition)
{
    const struct repairer *r = arg;

    return r->sim->node[r->node].disk.vnode[partition].id != 0;
}

void repair_census_start(struct repairer *r)
{
    struct census_host host = {.arg = r, .ask = ask, .stores = stores};

    census_init(&r->census, &host, &r->remote, r->sim->now);
}
