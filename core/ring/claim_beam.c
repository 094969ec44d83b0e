/* The beam search of claim. See claim_beam.h. */
#include "core/ring/claim_beam.h"

#include <string.h>

static_assert(LIMIT_MEMBERS <= 256 && LIMIT_REPLICAS <= 8, "recent owners fit 64 bits");
static_assert(CLAIM_WAYS <= 256, "a way's number fits a byte");

static bool same(const struct claim_way *a, const struct claim_way *b)
{
    return a->recent == b->recent && a->state == b->state && a->count == b->count;
}

void claim_beam_offer(struct claim_beam *b, uint32_t from, uint16_t m, struct claim_way way)
{
    way.from = (uint8_t)from;
    way.recent = (way.recent << 8 | m) & (((uint64_t)1 << 8 * (b->t->n - 1)) - 1);
    b->work++;

    uint64_t mixed = (way.recent ^ way.state * 0xff51afd7ed558ccdu) * 0x9e3779b97f4a7c15u;
    uint32_t mask = 2 * b->width * CLAIM_BRANCHES - 1, at = (uint32_t)(mixed >> 40) & mask;

    while (b->slots[at] != UINT16_MAX && !same(&b->next[b->slots[at]], &way))
        at = (at + 1) & mask;
    if (b->slots[at] == UINT16_MAX)
        b->slots[at] = (uint16_t)b->next_count++;
    else if (b->next[b->slots[at]].cost <= way.cost)
        return;
    b->next[b->slots[at]] = way;
}

/* Go on with the cheapest ways. */
static void select_ways(struct claim_beam *b)
{
    uint16_t bucket[CLAIM_BUCKETS];
    int32_t least = INT32_MAX;
    uint32_t below = 0, limit = 0;

    memset(bucket, 0, b->buckets * sizeof bucket[0]);
    for (uint32_t i = 0; i < b->next_count; i++)
        least = b->next[i].cost < least ? b->next[i].cost : least;
    for (uint32_t i = 0; i < b->next_count; i++) {
        uint32_t rank = (uint32_t)(b->next[i].cost - least) >> b->bucket_bits;

        bucket[rank < b->buckets ? rank : b->buckets - 1]++;
    }
    while (limit < b->buckets && below + bucket[limit] <= b->width)
        below += bucket[limit++];
    b->way_count = 0;
    for (int rest = 0; rest < 2; rest++) {
        for (uint32_t i = 0; i < b->next_count && b->way_count < b->width; i++) {
            struct claim_way way = b->next[i];

            way.cost -= least;
            if (((uint32_t)way.cost >> b->bucket_bits >= limit) == rest)
                b->ways[b->way_count++] = way;
        }
    }
}

void claim_beam_lap(struct claim_beam *b, uint32_t start, bool whole, uint16_t *table)
{
    uint32_t q = b->t->q, n = b->t->n, steps = whole ? q : q - (n - 1), best = 0;

    b->ways[0] = (struct claim_way){0};
    b->way_count = 1;
    for (uint32_t d = n - 1; d > 0; d--)
        b->ways[0].recent = b->ways[0].recent << 8 | (table[(start - d) & (q - 1)] & 0xff);
    for (uint32_t i = 0; i < steps; i++) {
        bool ahead[LIMIT_MEMBERS] = {false};

        for (uint32_t k = steps; k < i + n && k < q; k++)
            ahead[table[(start + k) & (q - 1)]] = true;
        b->next_count = 0;
        memset(b->slots, 0xff, sizeof b->slots[0] * 2 * b->width * CLAIM_BRANCHES);
        b->advance(b->arg, (start + i) & (q - 1), ahead);
        select_ways(b);
        if (b->way_count == 0)
            return; /* the ends do not meet; another start may do */
        for (uint32_t k = 0; k < b->way_count; k++) {
            b->from[i][k] = b->ways[k].from;
            b->owner[i][k] = b->ways[k].recent & 0xff;
        }
    }
    for (uint32_t k = 1; k < b->way_count; k++)
        best = b->ways[k].cost < b->ways[best].cost ? k : best;
    for (uint32_t i = steps; i-- > 0; best = b->from[i][best])
        table[(start + i) & (q - 1)] = b->owner[i][best];
}
