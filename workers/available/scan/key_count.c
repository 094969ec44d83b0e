/* See key_count.h. */
#include "workers/available/scan/key_count.h"

#include "base/number.h"
#include "base/varint.h"

#include <stdlib.h>

#define SCANNED_KEYS 1000 /* a partition with fewer keys is scanned in case of doubt */

enum count_state { COUNT_NONE, COUNT_WANTED, COUNT_KNOWN };

struct partition_count {
    uint64_t of_replica[LIMIT_REPLICAS];
    uint64_t keys; /* COUNT_KNOWN: the result. COUNT_WANTED: the sum of the first round's counts. */
    uint8_t heard; /* a bit for each replica */
    uint8_t state; /* enum count_state */
    bool is_late;  /* a replica may count expired keys */
};

struct key_count {
    uint32_t partitions, next;
    bool is_second_round;
    /* A bit for each target. */
    uint8_t asked[LIMIT_MEMBERS * LIMIT_WORKERS / 8], answered[LIMIT_MEMBERS * LIMIT_WORKERS / 8];
    struct partition_count partition[];
};

static uint32_t first_replicas(uint32_t count)
{
    return (1u << count) - 1;
}

bool key_count_is_quorum(const struct engine *e, uint32_t partition, uint32_t replicas)
{
    uint32_t primaries = e->index != NULL ? e->index->walk[partition].primaries : LIMIT_REPLICAS;

    for (uint32_t n = 1; n < primaries; n++)
        if (__builtin_popcount(replicas & first_replicas(n)) < e->conf.read_quorum_of_n[n])
            return false;
    return replicas != 0 &&
           (uint64_t)__builtin_popcount(replicas) >= min_u64(e->conf.read_quorum, primaries);
}

struct key_count *key_count_new(uint32_t partitions)
{
    struct key_count *k = calloc(1, sizeof *k + partitions * sizeof k->partition[0]);

    if (k != NULL)
        k->partitions = partitions;
    return k;
}

void key_count_want(struct key_count *k, uint32_t partition)
{
    k->partition[partition].state = COUNT_WANTED;
}

/* A degraded primary would answer late, and lag behind the others. */
static uint32_t replicas_to_ask(const struct engine *e, uint32_t partition)
{
    const struct ring_walk *list = &e->index->walk[partition];
    uint32_t healthy = 0;

    for (uint32_t i = 0; i < list->primaries; i++)
        healthy |= ring_avoids(e->view, list->member[i]) ? 0 : 1u << i;
    return key_count_is_quorum(e, partition, healthy) ? healthy : first_replicas(list->primaries);
}

bool key_count_next(struct key_count *k, const struct engine *e, uint32_t *target)
{
    for (; k->next < k->partitions; k->next++) {
        if (k->partition[k->next].state != COUNT_WANTED)
            continue;
        for (uint32_t left = replicas_to_ask(e, k->next); left != 0; left &= left - 1) {
            uint16_t member = e->index->walk[k->next].member[__builtin_ctz(left)];

            *target = (uint32_t)member * LIMIT_WORKERS +
                      ring_worker_of(k->next, e->view->members[member].workers);
            if ((k->asked[*target / 8] >> *target % 8 & 1) == 0)
                return true;
        }
    }
    return false;
}

void key_count_note_asked(struct key_count *k, uint32_t target)
{
    k->asked[target / 8] |= (uint8_t)(1u << target % 8);
}

void key_count_add(struct key_count *k, const struct engine *e, uint32_t target,
                   const struct coord_reply *answer)
{
    struct slice rest = answer->object;
    uint64_t partition, count;

    if (answer->status != 0)
        return;
    k->answered[target / 8] |= (uint8_t)(1u << target % 8);
    while (varint_take(&rest, &partition) && varint_take(&rest, &count) &&
           partition < k->partitions) {
        struct partition_count *p = &k->partition[partition];
        int replica =
            ring_walk_primary(&e->index->walk[partition], (uint16_t)(target / LIMIT_WORKERS));

        if (replica < 0)
            continue;
        p->heard |= (uint8_t)(1u << replica);
        p->of_replica[replica] = count / 2;
        p->is_late |= count % 2 != 0;
    }
}

/* Sort the counts of the replicas that have the keys of all prefixes, and return their number. */
static uint32_t sort_counts(const struct engine *e, const struct partition_count *p,
                            uint64_t sorted[LIMIT_REPLICAS])
{
    uint32_t count = 0;

    for (uint32_t i = 0; i < e->conf.fewest_replicas; i++) {
        if ((p->heard >> i & 1) == 0)
            continue;
        uint32_t at = count++;

        for (; at > 0 && sorted[at - 1] > p->of_replica[i]; at--)
            sorted[at] = sorted[at - 1];
        sorted[at] = p->of_replica[i];
    }
    return count;
}

static enum count_state decide(const struct key_count *k, const struct engine *e,
                               struct partition_count *p)
{
    uint64_t sorted[LIMIT_REPLICAS], sum = 0;
    uint32_t count = sort_counts(e, p, sorted), equal = 0, close = 0;

    if (count == 0)
        return COUNT_NONE;
    uint64_t median = sorted[count / 2];

    for (uint32_t i = 0; i < count; i++) {
        sum += sorted[i];
        equal += sorted[i] == median;
        close += max_u64(sorted[i], median) - min_u64(sorted[i], median) <= median / 100;
    }
    if (equal < count && !k->is_second_round) {
        p->keys = sum;
        return COUNT_WANTED;
    }
    uint64_t quorum = clamp_u64(e->conf.read_quorum, count / 2 + 1, count);
    bool is_written = k->is_second_round && sum != p->keys;

    p->keys = median;
    if (median < SCANNED_KEYS)
        return equal == count && !p->is_late ? COUNT_KNOWN : COUNT_NONE;
    return (is_written ? close : equal) >= quorum ? COUNT_KNOWN : COUNT_NONE;
}

bool key_count_end_round(struct key_count *k, const struct engine *e)
{
    bool repeats = false;

    for (uint32_t i = 0; i < k->partitions; i++) {
        struct partition_count *p = &k->partition[i];

        if (p->state == COUNT_WANTED)
            p->state =
                (uint8_t)(key_count_is_quorum(e, i, p->heard) ? decide(k, e, p) : COUNT_NONE);
        repeats |= p->state == COUNT_WANTED;
        p->heard = 0;
        p->is_late = false;
    }
    /* A worker that has not answered would only time out again. */
    for (size_t i = 0; repeats && i < sizeof k->asked; i++)
        k->asked[i] &= (uint8_t)~k->answered[i];
    k->next = 0;
    k->is_second_round = true;
    return repeats;
}

bool key_count_get(const struct key_count *k, uint32_t partition, uint64_t *keys)
{
    *keys = k->partition[partition].keys;
    return k->partition[partition].state == COUNT_KNOWN;
}
