/* Vnodes per worker. See ring_balance.h. Runs in gossipd and in the supervisor. */
#include "core/ring/ring_balance.h"

#include "core/ring/claim_impl.h"

#include <string.h>

/* A member that has not been heard of shows 0 workers. */
static bool counts(const struct member *m)
{
    return claim_may_own(m) && m->workers >= 1 && m->workers <= LIMIT_WORKERS;
}

/* Would every member have RING_BALANCE_VNODES per worker, going by its weight? */
static bool is_enough(const struct ring_view *v, uint64_t partitions)
{
    uint64_t weights = 0;

    for (uint16_t i = 0; i < v->member_count; i++)
        weights += claim_may_own(&v->members[i]) ? v->members[i].weight : 0;
    for (const struct member *m = v->members; m < v->members + v->member_count; m++) {
        uint64_t wanted = (uint64_t)RING_BALANCE_VNODES * m->workers;

        if (counts(m) && (partitions < wanted || partitions * v->n * m->weight < wanted * weights))
            return false;
    }
    return true;
}

static void count_vnodes(const struct ring_view *v, uint16_t vnodes[][LIMIT_WORKERS])
{
    struct ring_walker walker;
    struct ring_walk walk;

    memset(vnodes, 0, v->member_count * sizeof vnodes[0]);
    ring_walker_init(&walker, v, v->next);
    for (uint32_t p = 0; p < 1u << v->q_bits; p++) {
        ring_walker_walk(&walker, p, v->n, &walk);
        for (const uint16_t *m = walk.member; m < walk.member + walk.primaries; m++)
            if (counts(&v->members[*m]))
                vnodes[*m][ring_worker_of(p, v->members[*m].workers)]++;
    }
}

void ring_balance_judge(const struct ring_view *v, struct ring_balance *out)
{
    uint16_t vnodes[LIMIT_MEMBERS][LIMIT_WORKERS];
    uint64_t worst = 0; /* the busiest worker, in thousandths of its node's mean */

    *out = (struct ring_balance){.member = RING_NO_OWNER, .recommended = 1u << v->q_bits};
    count_vnodes(v, vnodes);
    for (uint16_t i = 0; i < v->member_count; i++) {
        uint32_t workers = v->members[i].workers, sum = 0, fewest = UINT32_MAX, most = 0;

        if (!counts(&v->members[i]))
            continue;
        for (const uint16_t *count = vnodes[i]; count < vnodes[i] + workers; count++) {
            sum += *count;
            fewest = *count < fewest ? *count : fewest;
            most = *count > most ? *count : most;
            out->idle_workers += *count == 0;
        }
        out->workers += workers;
        uint64_t share = sum > 0 ? UINT64_C(1000) * most * workers / sum : 1;

        if (share <= worst)
            continue;
        worst = share;
        out->member = i;
        out->fewest = fewest;
        out->most = most;
    }
    out->uneven = !v->groups.db0_linearizable && (out->idle_workers > 0 || worst > 4000 / 3);
    while (out->uneven && out->recommended < LIMIT_PARTITIONS) {
        out->recommended *= 2;
        if (is_enough(v, out->recommended))
            break;
    }
}
