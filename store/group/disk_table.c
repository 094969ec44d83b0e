/* The memory table. See disk_table.h. */
#include "store/group/disk_table.h"

#include "base/check.h"
#include "base/err.h"

#include <stdlib.h>

enum {
    ARENA_MIN = 2048,
    ARENA_MAX = 1 << 20, /* unless one reservation needs more */
    SLOTS_MIN = 4,
    VALUE_STEP = 16, /* so that a counter that gains a digit mostly stays in place */
    NODE_MAX = sizeof(struct disk_node) + (DISK_TABLE_LEVELS + 1) * sizeof(void *) + VALUE_STEP
};

struct disk_slot {
    uint64_t hash;
    struct disk_node *node;
};

struct disk_arena {
    struct disk_arena *older;
    size_t used, capacity;
    uint8_t bytes[];
};

void disk_table_free(struct disk_table *t)
{
    while (t->arena != NULL) {
        struct disk_arena *arena = t->arena;

        t->arena = arena->older;
        free(arena);
    }
    for (size_t i = 0; i < DISK_TABLE_SHARDS; i++)
        free(t->shards[i].slots);
    *t = (struct disk_table){0};
}

/* The low bits of a hash choose the slot, and the high bits the levels. */
static size_t shard_number(uint64_t hash)
{
    return (hash >> 32) % DISK_TABLE_SHARDS;
}

/* The shards grow when they are between 40 % and 75 % full. */
static bool has_room(size_t number, size_t slot_count, size_t rows)
{
    return rows * 8 * DISK_TABLE_SHARDS <= slot_count * 3 * (DISK_TABLE_SHARDS + number + 1);
}

static int grow_shard(struct disk_table *t, size_t number, size_t rows)
{
    struct disk_shard *shard = &t->shards[number];
    size_t count = SLOTS_MIN;

    ASSERT(number < DISK_TABLE_SHARDS && rows >= shard->count);
    while (!has_room(number, count, rows))
        count *= 2;
    struct disk_slot *slots = calloc(count, sizeof *slots);

    if (slots == NULL)
        return -ERR_NOMEM;
    for (size_t i = 0; i < shard->slot_count; i++) {
        size_t at = shard->slots[i].hash & (count - 1);

        if (shard->slots[i].node == NULL)
            continue;
        while (slots[at].node != NULL)
            at = (at + 1) & (count - 1);
        slots[at] = shard->slots[i];
    }
    free(shard->slots);
    t->bytes += (count - shard->slot_count) * sizeof *slots;
    shard->slots = slots;
    shard->slot_count = count;
    return 0;
}

void disk_table_plan(const struct disk_table *t, const struct data_effect *effect, uint64_t hash,
                     struct disk_room *room)
{
    const struct disk_shard *shard = &t->shards[shard_number(hash)];

    room->count++;
    room->bytes += effect->row.key.len + effect->row.value.len;
    room->in_shard[shard_number(hash)]++;
    if (shard->slots != NULL)
        __builtin_prefetch(&shard->slots[hash & (shard->slot_count - 1)]);
}

int disk_table_reserve(struct disk_table *t, const struct disk_room *room)
{
    size_t needed = room->bytes + room->count * NODE_MAX;

    if (room->count == 0)
        return 0;
    for (size_t i = 0; i < DISK_TABLE_SHARDS; i++) {
        size_t rows = t->shards[i].count + room->in_shard[i];

        if (!has_room(i, t->shards[i].slot_count, rows) && grow_shard(t, i, rows) != 0)
            return -ERR_NOMEM;
    }
    if (t->arena != NULL && t->arena->capacity - t->arena->used >= needed)
        return 0;
    size_t extra = t->bytes / 4 < ARENA_MAX ? t->bytes / 4 : ARENA_MAX;
    size_t capacity = needed + (extra > ARENA_MIN ? extra : ARENA_MIN);
    struct disk_arena *arena = malloc(sizeof *arena + capacity);

    if (arena == NULL)
        return -ERR_NOMEM;
    *arena = (struct disk_arena){.older = t->arena, .capacity = capacity};
    t->arena = arena;
    t->bytes += capacity;
    return 0;
}

static void *take(struct disk_table *t, size_t bytes)
{
    struct disk_arena *arena = t->arena;
    void *start = arena->bytes + arena->used;

    arena->used += (bytes + sizeof(void *) - 1) / sizeof(void *) * sizeof(void *);
    ASSERT(arena->used <= arena->capacity);
    return start;
}

/* The key's slot, or the free one that it would take. */
static struct disk_slot *slot_of(const struct disk_table *t, struct slice key, uint64_t hash)
{
    const struct disk_shard *shard = &t->shards[shard_number(hash)];

    ASSERT(shard->count < shard->slot_count);
    for (size_t at = hash;; at++) {
        struct disk_slot *slot = &shard->slots[at & (shard->slot_count - 1)];

        if (slot->node == NULL ||
            (slot->hash == hash && slice_equal(disk_node_key(slot->node), key)))
            return slot;
    }
}

static struct disk_node *insert(struct disk_table *t, struct slice key, uint64_t hash)
{
    /* Each level has a quarter of the nodes of the level below. */
    int levels = 1 + __builtin_clzll(hash | UINT64_C(1) << (65 - 2 * DISK_TABLE_LEVELS)) / 2;
    struct disk_node *n = take(t, sizeof *n + (size_t)levels * sizeof(void *) + key.len);
    struct disk_node **links = t->first;
    const struct disk_node *greater = NULL;

    ASSERT(levels <= DISK_TABLE_LEVELS);
    *n = (struct disk_node){
        .key_len = (uint16_t)key.len, .levels = (uint8_t)levels, .deleted = true};
    memcpy((void *)(n->next + levels), key.data, key.len);
    for (int level = DISK_TABLE_LEVELS - 1; level >= 0; level--) {
        while (links[level] != NULL && links[level] != greater &&
               disk_key_compare(disk_node_key(links[level]), key) < 0)
            links = links[level]->next;
        greater = links[level];
        if (level < levels) {
            n->next[level] = links[level];
            links[level] = n;
        }
    }
    t->count++;
    t->shards[shard_number(hash)].count++;
    return n;
}

bool disk_table_store(struct disk_table *t, const struct data_effect *effect, uint64_t hash)
{
    struct disk_slot *slot = slot_of(t, effect->row.key, hash);
    struct slice value = effect->row.value;
    struct disk_node *n = slot->node != NULL ? slot->node : insert(t, effect->row.key, hash);
    bool was_absent = n->deleted;

    slot->hash = hash;
    slot->node = n;
    if (value.len > n->value_capacity) {
        n->value_capacity = (uint32_t)((value.len + VALUE_STEP - 1) / VALUE_STEP * VALUE_STEP);
        n->value = take(t, n->value_capacity);
    }
    if (value.len > 0)
        memcpy(n->value, value.data, value.len);
    n->value_len = (uint32_t)value.len;
    n->deleted = effect->kind == DATA_EFFECT_DELETE;
    return was_absent;
}

const struct disk_node *disk_table_find(const struct disk_table *t, struct slice key, uint64_t hash)
{
    return t->shards[shard_number(hash)].count == 0 ? NULL : slot_of(t, key, hash)->node;
}

const struct disk_node *disk_table_seek(const struct disk_table *t, struct slice key)
{
    struct disk_node *const *links = t->first;

    for (int level = DISK_TABLE_LEVELS - 1; level >= 0; level--)
        while (links[level] != NULL && disk_key_compare(disk_node_key(links[level]), key) < 0)
            links = links[level]->next;
    return links[0];
}
