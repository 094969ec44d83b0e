/* What readers of strict keys meet while the ring changes: whichever list of a partition a node reads, as many
 * in it have each acknowledged write as a quorum of readers cannot miss. */
#include "tests/sim/sim.h"

/* Has a write been purged, or something that superseded it? Then all replicas had it, which is checked at
 * the purge, and a new member need not. */
static bool is_buried(const struct sim *s, const struct key *key, uint32_t write)
{
    bool buried = false;

    for (unsigned e = 0; e < key->event_count; e++)
        buried |= bits_has(&s->write[write].events, e) && bits_has(&key->buried, e);
    return buried;
}

/* Whoever reads this list of a key's partition must meet a write that has been acknowledged. */
static void check_met(struct sim *s, unsigned n, const struct ring_walk *list, unsigned k,
                      uint32_t write)
{
    const struct key *key = &s->key[k];
    unsigned wanted = key->n < list->primaries ? key->n : list->primaries, copies = 0;
    unsigned r = s->rule[1].r < wanted ? s->rule[1].r : wanted;

    if (is_buried(s, key, write))
        return;
    for (unsigned m = 0; m < wanted; m++)
        copies += oracle_node_has(s, list->member[m], k, write);
    if (copies + r <= wanted)
        sim_fail(s, "%s: node %u reads a list in which only %u of %u have write %u", key->name, n,
                 copies, wanted, write);
}

void ring_check_lists(struct sim *s, unsigned n, const struct ring_walk *before)
{
    const struct ring_walk *now = s->node[n].index.walk;

    for (unsigned k = 0; k < s->keys && !s->rivals; k++) {
        const struct key *key = &s->key[k];
        unsigned p = key->partition;

        if (!key->strict ||
            memcmp(before[p].member, now[p].member, key->n * sizeof now[p].member[0]) == 0)
            continue;
        for (uint32_t i = 0; i < key->acked_count; i++)
            check_met(s, n, &now[p], k, key->acked[i]);
    }
}

void ring_check_acked(struct sim *s, unsigned k, uint32_t write)
{
    uint64_t newest = 0;

    if (!s->key[k].strict || s->rivals)
        return;
    for (unsigned n = 0; n < s->nodes; n++)
        if (s->node[n].view.epoch > newest)
            newest = s->node[n].view.epoch;
    for (unsigned n = 0; n < s->nodes; n++)
        if (s->node[n].up && s->node[n].view.epoch == newest)
            check_met(s, n, &s->node[n].index.walk[s->key[k].partition], k, write);
}
