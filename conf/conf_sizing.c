/* The warning about too few partitions. See conf_sizing.h. */
#include "conf/conf_sizing.h"

#include "core/ring/claim.h"

#include <stdio.h>
#include <string.h>

static void describe(const struct ring_view *v, const struct ring_balance *b, const char *remedy,
                     char out[CONF_SIZING_TEXT])
{
    char effect[LIMIT_NAME + 64], advice[256] = "No larger partition count is possible";

    if (b->idle_workers > 0)
        snprintf(effect, sizeof effect, "%u of them %s no vnode", b->idle_workers,
                 b->idle_workers == 1 ? "has" : "have");
    else
        snprintf(effect, sizeof effect, "the workers of %s have %u to %u vnodes each",
                 v->members[b->member].name, b->fewest, b->most);
    if (b->recommended > 1u << v->q_bits)
        snprintf(advice, sizeof advice, "Use partitions = %u. %s", b->recommended, remedy);
    snprintf(out, CONF_SIZING_TEXT, "%u partitions are too few for %u workers: %s. %s",
             1u << v->q_bits, b->workers, effect, advice);
}

void conf_sizing_describe(const struct ring_view *v, const struct ring_balance *b,
                          char out[CONF_SIZING_TEXT])
{
    describe(v, b, "The count is fixed at bootstrap, so that takes a new cluster", out);
}

bool conf_sizing_predict(const struct conf *c, char out[CONF_SIZING_TEXT])
{
    static struct ring_view v; /* too large for the stack */
    struct ring_balance b;

    memset(&v, 0, sizeof v);
    v.q_bits = c->q_bits;
    v.n = (uint8_t)conf_replicas(c);
    v.member_count = (uint16_t)(c->cluster.seeds.count > 0 ? c->cluster.seeds.count : 1);
    v.groups.db0_linearizable = c->cluster.db0_mode == CONF_DB0_LINEARIZABLE;
    for (uint16_t i = 0; i < v.member_count; i++)
        v.members[i] =
            (struct member){.name = "a node", .workers = (uint16_t)c->node.workers, .weight = 1};
    if (claim_found(&v) != 0)
        return false;
    memcpy(v.next, v.owner, sizeof v.next);
    ring_balance_judge(&v, &b);
    if (b.uneven)
        describe(&v, &b, "The count cannot change after the cluster is bootstrapped", out);
    return b.uneven;
}
