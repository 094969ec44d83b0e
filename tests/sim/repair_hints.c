/* Hints expire, and the workers note that for core/available/antientropy/handover.h. */
#define RANDOM_STREAM RANDOM_REPAIR
#include "tests/sim/repair.h"

void repair_hints_expire(struct repairer *r)
{
    struct sim *s = r->sim;
    const struct image *live = &s->node[r->node].disk.live;
    uint64_t lsn;

    for (unsigned k = 0; k < s->rows; k++)
        for (unsigned n = 0; live->hints[k] >> n != 0; n++) {
            struct worker *w = &s->node[r->node].worker[worker_of_key(s, r->node, k)];

            if (!w->up || !image_has_hint(live, n, k) || !repair_hint_expired(s, r->node, n, k))
                continue;
            dc_gaps_expired(w, n, k);
            if (n < SIM_NODES)
                r->unhinted_us[s->key[k].partition] = s->now;
            disk_hint(w, OP_HINT_REMOVE, k, n, &lsn);
            worker_turn(w);
        }
}

void repair_hints_hand_over(struct repairer *r, unsigned partition)
{
    const struct node *node = &r->sim->node[r->node];
    const struct ring_walk *walk = &node->index.walk[partition];
    struct handover *h = &r->handover[partition];
    uint64_t *noted_us = &r->unhinted_us[partition];

    handover_note_vnode(h, &node->view, walk, node->disk.vnode[partition].id, *noted_us);
    if (*noted_us == 0 || *noted_us >= handover_given_us(h, &node->view, walk))
        return;
    check_handed_over(r->sim, r->node, partition, *noted_us);
    *noted_us = 0;
}
