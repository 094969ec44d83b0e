/* The leader's table of when and how often keys were used. Pure. */
#include "core/linearizable/data/data_recency.h"

#include <stdlib.h>

/* An entry is tag(12 bits) frequency(8) tick(44), or 0 if it is free. */
#define TICK_BITS 44
#define TAG_SHIFT 52
#define TICK_MASK (((uint64_t)1 << TICK_BITS) - 1)

/* Uses within one millisecond get rising ticks, which may run this far ahead of the clock. */
#define TICKS_PER_MS 256
#define AHEAD_TICKS  ((uint64_t)500 * TICKS_PER_MS)

#define WAYS       8
#define SETS_FIRST ((uint64_t)1 << 9)
#define SETS_MOST  ((uint64_t)1 << 19)
#define GROWTH     4

/* Redis's lfu-log-factor. */
#define LOG_FACTOR  10
#define DECAY_TICKS ((uint64_t)DATA_FREQUENCY_DECAY_MS * TICKS_PER_MS)

static uint64_t tag_of(struct hash128 id)
{
    return id.low >> TAG_SHIFT;
}

/* The sets are in the order of the head rows, so sampling reads the table sequentially. Each is one cache line. */
static uint64_t *set_of(const struct data_recency_table *table, struct hash128 id)
{
    size_t padding = -(uintptr_t)table->entries / sizeof(uint64_t) % WAYS;

    return table->entries + padding + ((id.high >> 32) * table->sets >> 32) * WAYS;
}

static uint64_t *find_in(const struct data_recency_table *table, struct hash128 id)
{
    if (table->entries == NULL)
        return NULL;
    uint64_t *set = set_of(table, id);

    for (unsigned way = 0; way < WAYS; way++)
        if (set[way] >> TAG_SHIFT == tag_of(id) && set[way] != 0)
            return &set[way];
    return NULL;
}

static uint64_t *find(const struct data_recency *r, struct hash128 id)
{
    uint64_t *entry = find_in(&r->current, id);

    return entry != NULL ? entry : find_in(&r->previous, id);
}

static uint64_t tick_at(const struct data_recency *r, uint64_t now_ms)
{
    return (now_ms - r->origin_ms + 1) * TICKS_PER_MS;
}

static uint64_t idle_ticks(uint64_t entry, uint64_t tick)
{
    return tick > (entry & TICK_MASK) ? tick - (entry & TICK_MASK) : 0;
}

static uint8_t frequency_of(uint64_t entry, uint64_t tick)
{
    uint64_t frequency = entry >> TICK_BITS & UINT8_MAX,
             decay = idle_ticks(entry, tick) / DECAY_TICKS;

    return (uint8_t)(frequency > decay ? frequency - decay : 0);
}

static uint64_t rank_of(const struct data_recency *r, uint64_t entry, uint64_t tick)
{
    return (r->by_frequency ? (uint64_t)frequency_of(entry, tick) << TICK_BITS : 0) |
           (entry & TICK_MASK);
}

/* A table that is at most half full seldom has a full set. */
static void make_room(struct data_recency *r, uint64_t keys)
{
    uint64_t sets = r->current.entries != NULL ? r->current.sets : SETS_FIRST;

    while (sets < SETS_MOST && keys > sets * WAYS / 2)
        sets *= GROWTH;
    uint64_t *entries = sets != r->current.sets ? calloc((sets + 1) * WAYS, sizeof *entries) : NULL;

    if (entries == NULL)
        return;
    free(r->previous.entries);
    r->previous = r->current;
    r->current = (struct data_recency_table){entries, sets};
}

static void drop_tables(struct data_recency *r)
{
    free(r->current.entries);
    free(r->previous.entries);
    r->current.entries = r->previous.entries = NULL;
    r->current.sets = r->previous.sets = 0;
}

static uint64_t *least_valued(const struct data_recency *r, struct hash128 id, uint64_t tick)
{
    uint64_t *set = set_of(&r->current, id), *least = set;

    for (unsigned way = 1; way < WAYS && *least != 0; way++)
        if (rank_of(r, set[way], tick) < rank_of(r, *least, tick))
            least = &set[way];
    return least;
}

static uint8_t count_use(uint8_t frequency, struct rand *rand)
{
    bool rises = frequency <= DATA_FREQUENCY_NEW ||
                 rand_below(rand, (uint64_t)(frequency - DATA_FREQUENCY_NEW) * LOG_FACTOR + 1) == 0;

    return (uint8_t)(frequency + (rises && frequency < UINT8_MAX));
}

void data_recency_touch(struct data_recency *r, struct hash128 id, bool created, uint64_t keys,
                        uint64_t now_ms, struct rand *rand)
{
    /* The ticks last two years. */
    if (r->current.entries == NULL || tick_at(r, now_ms) > TICK_MASK - AHEAD_TICKS) {
        drop_tables(r);
        r->origin_ms = now_ms;
        r->last_tick = 0;
    }
    make_room(r, keys);
    if (r->current.entries == NULL)
        return;
    uint64_t tick = tick_at(r, now_ms), *entry = find_in(&r->current, id);
    uint64_t *old = entry != NULL || created ? entry : find_in(&r->previous, id);
    uint8_t frequency = old != NULL && !created ? frequency_of(*old, tick) : DATA_FREQUENCY_NEW;

    if (r->by_frequency && !created)
        frequency = count_use(frequency, rand);
    if (old != NULL)
        *old = 0;
    if (entry == NULL)
        entry = least_valued(r, id, tick);
    r->last_tick = r->last_tick < tick ? tick : r->last_tick + (r->last_tick < tick + AHEAD_TICKS);
    *entry = tag_of(id) << TAG_SHIFT | (uint64_t)frequency << TICK_BITS | r->last_tick;
}

struct data_use data_recency_get(const struct data_recency *r, struct hash128 id, uint64_t now_ms)
{
    const uint64_t *entry = find(r, id);
    uint64_t tick = tick_at(r, now_ms);

    if (entry == NULL)
        return (struct data_use){.idle_ms = r->current.entries != NULL ? now_ms - r->origin_ms : 0};
    return (struct data_use){rank_of(r, *entry, tick), idle_ticks(*entry, tick) / TICKS_PER_MS,
                             frequency_of(*entry, tick)};
}

void data_recency_forget(struct data_recency *r, struct hash128 id)
{
    uint64_t *entry = find(r, id);

    if (entry != NULL)
        *entry = 0;
}

void data_recency_free(struct data_recency *r)
{
    drop_tables(r);
    *r = (struct data_recency){0};
}
