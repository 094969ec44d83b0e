/* The memory table. See disk_table.h. */
#include "store/group/disk_table.h"

#include "base/check.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/prefetch.h"

#include <stdlib.h>
#include <sys/mman.h>

enum {
    ARENA_MIN = 2048,
    ARENA_MAX = 1 << 20, /* unless one reservation needs more */
    HUGE_PAGE = 2 << 20,
    HUGE_FROM = 4 * HUGE_PAGE, /* bytes of a table */
    PREFETCH_BYTES = 192,      /* of a node, whose first value follows its key */
    SLOTS_MIN = 4,
    YIELD_COMPARISONS = 1024,
    VALUE_STEP = 16, /* so that a counter that gains a digit mostly stays in place */
    NODE_MAX = sizeof(struct disk_node) + (GROUP_OVERLAY_LEVELS + 1) * sizeof(void *) + VALUE_STEP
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
    ASSERT(t->count == 0 || t->arena != NULL);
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

    ASSERT(count > shard->slot_count);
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

void disk_table_plan(const struct data_effect *effect, uint64_t hash, struct disk_room *room)
{
    room->count++;
    room->bytes += effect->row.key.len + effect->row.value.len;
    room->in_shard[shard_number(hash)]++;
}

/* Lookups in a large table would otherwise miss the TLB as often as the cache. */
static struct disk_arena *new_huge_arena(void)
{
    struct disk_arena *arena = aligned_alloc(HUGE_PAGE, HUGE_PAGE);

    if (arena != NULL)
        madvise(arena, HUGE_PAGE, MADV_HUGEPAGE); /* small pages do where there are none */
    return arena;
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
    bool huge = t->bytes >= HUGE_FROM && needed <= HUGE_PAGE / 2;
    size_t capacity = huge ? HUGE_PAGE - sizeof(struct disk_arena)
                           : needed + (extra > ARENA_MIN ? extra : ARENA_MIN);
    struct disk_arena *arena = huge ? new_huge_arena() : malloc(sizeof *arena + capacity);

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
    unsigned levels = group_overlay_levels(hash);
    struct disk_node *n = take(t, sizeof *n + group_overlay_tail(levels, key.len));

    *n = (struct disk_node){0};
    group_overlay_init_row(&n->key, levels, key);
    t->tombstones++;
    t->count++;
    t->shards[shard_number(hash)].count++;
    return n;
}

void disk_table_store(struct disk_table *t, const struct data_effect *effect, uint64_t hash,
                      struct group_overlay_queue *queue)
{
    struct disk_slot *slot = slot_of(t, effect->row.key, hash);
    struct slice value = effect->row.value;
    struct disk_node *n = slot->node != NULL ? slot->node : insert(t, effect->row.key, hash);

    slot->hash = hash;
    slot->node = n;
    if (value.len > n->value_capacity) {
        n->value_capacity = (uint32_t)((value.len + VALUE_STEP - 1) / VALUE_STEP * VALUE_STEP);
        n->value = take(t, n->value_capacity);
    }
    if (value.len > 0)
        memcpy(n->value, value.data, value.len);
    n->value_len = (uint32_t)value.len;
    if (n->key.listed != (effect->kind == DATA_EFFECT_DELETE))
        return;
    t->tombstones = n->key.listed ? t->tombstones + 1 : t->tombstones - 1;
    group_overlay_enqueue(&t->overlay, queue, &n->key);
}

/* Plan the nodes of `newer`, or without `room` store them. */
static void merge_pass(struct disk_table *t, const struct disk_table *newer, struct disk_room *room)
{
    struct group_overlay_queue queue = {0};

    for (const struct disk_shard *s = newer->shards; s < newer->shards + DISK_TABLE_SHARDS; s++) {
        for (size_t i = 0; i < s->slot_count; i++) {
            const struct disk_node *n = s->slots[i].node;

            if (n == NULL)
                continue;
            struct data_effect effect = {.kind =
                                             n->key.listed ? DATA_EFFECT_PUT : DATA_EFFECT_DELETE,
                                         .row = {disk_node_key(n), disk_node_value(n)}};

            if (room != NULL)
                disk_table_plan(&effect, s->slots[i].hash, room);
            else
                disk_table_store(t, &effect, s->slots[i].hash, &queue);
        }
    }
    group_overlay_drain(&t->overlay, &queue);
}

int disk_table_merge(struct disk_table *t, const struct disk_table *newer)
{
    struct disk_room room = {0};

    merge_pass(t, newer, &room);
    int err = disk_table_reserve(t, &room);

    if (err == 0)
        merge_pass(t, newer, NULL);
    return err;
}

struct disk_node *disk_table_find(const struct disk_table *t, struct slice key, uint64_t hash)
{
    return t->shards[shard_number(hash)].count == 0 ? NULL : slot_of(t, key, hash)->node;
}

void disk_table_prefetch_slot(const struct disk_table *t, uint64_t hash)
{
    const struct disk_shard *shard = &t->shards[shard_number(hash)];

    if (shard->slots != NULL)
        __builtin_prefetch(&shard->slots[hash & (shard->slot_count - 1)]);
}

bool disk_table_prefetch_node(const struct disk_table *t, uint64_t hash)
{
    const struct disk_shard *shard = &t->shards[shard_number(hash)];

    for (size_t at = hash; shard->count > 0; at++) {
        const struct disk_slot *slot = &shard->slots[at & (shard->slot_count - 1)];

        if (slot->node == NULL)
            break;
        if (slot->hash == hash) {
            prefetch_bytes(slot->node, PREFETCH_BYTES);
            return true;
        }
    }
    return false;
}

struct sorting {
    size_t comparisons;
    _Atomic uint64_t *steps;
};

static int compare_nodes(const void *a, const void *b, void *context)
{
    struct sorting *sorting = context;

    if (++sorting->comparisons % YIELD_COMPARISONS == 0) {
        ++*sorting->steps;
        cpu_give_way();
    }
    return slice_compare_short(disk_node_key(*(const struct disk_node *const *)a),
                               disk_node_key(*(const struct disk_node *const *)b));
}

int disk_table_begin_walk(const struct disk_table *t, struct disk_walk *walk, void **memory,
                          _Atomic uint64_t *steps)
{
    const struct disk_node **sorted = (void *)calloc(t->tombstones + 1, sizeof(void *));
    size_t count = 0;

    if (sorted == NULL)
        return -ERR_NOMEM;
    for (const struct disk_shard *shard = t->shards; shard < t->shards + DISK_TABLE_SHARDS; shard++)
        for (size_t i = 0; i < shard->slot_count && count < t->tombstones; i++)
            if (shard->slots[i].node != NULL && !shard->slots[i].node->key.listed)
                sorted[count++] = shard->slots[i].node;
    ASSERT(count == t->tombstones);
    qsort_r((void *)sorted, count, sizeof(void *), compare_nodes,
            &(struct sorting){.steps = steps});
    *walk = (struct disk_walk){t->overlay.heads[0], sorted, count};
    *memory = (void *)sorted;
    return 0;
}

const struct disk_node *disk_table_walk(struct disk_walk *walk)
{
    const struct group_overlay_row *listed = walk->listed;

    ASSERT(!disk_table_walk_ended(walk));
    if (listed != NULL &&
        (walk->tombstones_left == 0 ||
         slice_compare_short(group_overlay_key(listed), disk_node_key(*walk->tombstones)) < 0)) {
        walk->listed = listed->next[0];
        if (walk->listed != NULL)
            prefetch_bytes(disk_node_of(walk->listed), PREFETCH_BYTES);
        return disk_node_of(listed);
    }
    if (--walk->tombstones_left > 0)
        __builtin_prefetch(walk->tombstones[1]);
    return *walk->tombstones++;
}
