/* How many hints this worker holds. See hint_table.h. Knows no store and no network. */
#include "workers/available/replica/hint_table.h"

#include "base/check.h"
#include "base/err.h"

#include <stdlib.h>
#include <string.h>

void hint_table_init(struct hint_table *t, uint32_t partitions)
{
    ASSERT(partitions <= LIMIT_PARTITIONS);
    memset(t, 0, sizeof *t);
    t->partitions = partitions;
}

void hint_table_free(struct hint_table *t)
{
    for (uint32_t i = 0; i < HINT_TARGETS; i++)
        free(t->targets[i].pairs);
    hint_table_init(t, t->partitions);
}

int hint_table_add(struct hint_table *t, uint16_t target, uint32_t partition, uint32_t count,
                   uint64_t bytes, uint64_t time_ms)
{
    ASSERT(target < HINT_TARGETS && partition < t->partitions);
    struct hint_target *sum = &t->targets[target];

    if (sum->pairs == NULL)
        sum->pairs = calloc(t->partitions, sizeof *sum->pairs);
    if (sum->pairs == NULL)
        return -ERR_NOMEM;
    struct hint_pair *pair = &sum->pairs[partition];

    if (pair->count == 0 || time_ms < pair->oldest_ms)
        pair->oldest_ms = time_ms;
    pair->count += count;
    pair->bytes += bytes;
    sum->count += count;
    sum->bytes += bytes;
    t->held[partition] += count;
    t->count += count;
    t->bytes += bytes;
    return 0;
}

void hint_table_remove(struct hint_table *t, uint16_t target, uint32_t partition)
{
    struct hint_pair *pair = hint_table_pair(t, target, partition);

    ASSERT(pair != NULL && t->held[partition] > 0);
    struct hint_target *sum = &t->targets[target];
    uint64_t bytes = pair->bytes / pair->count;

    pair->bytes -= bytes;
    pair->count--;
    if (pair->unverified > pair->count)
        pair->unverified = pair->count;
    sum->bytes -= bytes;
    sum->count--;
    t->held[partition]--;
    t->bytes -= bytes;
    t->count--;
}

struct hint_pair *hint_table_pair(struct hint_table *t, uint16_t target, uint32_t partition)
{
    ASSERT(target < HINT_TARGETS && partition < t->partitions);
    struct hint_pair *pairs = t->targets[target].pairs;

    return pairs == NULL || pairs[partition].count == 0 ? NULL : &pairs[partition];
}

void hint_table_note_unverified(struct hint_table *t, uint16_t target, uint32_t partition)
{
    struct hint_pair *pair = hint_table_pair(t, target, partition);

    if (pair != NULL && pair->unverified < pair->count)
        pair->unverified++;
}
