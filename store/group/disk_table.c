/* The memory table. See disk_table.h. */
#include "store/group/disk_table.h"

#include "base/check.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/huge_page.h"
#include "base/number.h"
#include "base/prefetch.h"
#include "base/varint.h"
#include "core/linearizable/data/data_row.h"

#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

enum {
    ARENA_MIN = 2048,
    ARENA_MAX = 1 << 20, /* unless one reservation needs more */
    POPULATED_FROM = 64 << 10,
    HUGE_FROM = 4 * HUGE_PAGE, /* bytes of a table */
    PREFETCH_BYTES = 256,      /* of a node, whose first value follows its key */
    LONG_ROW_BYTES = DATA_CHUNK * 5 / 4,
    SPARE_TABLES = 2, /* bounds the spares that outlast a table, by its size */
    SLOTS_MIN = 4,
    RELEASE_BYTES = 4 << 20,
    BIN_SHIFT = 6, /* of the first two bytes of an id */
    BINS = 1 << (16 - BIN_SHIFT),
    BINS_FROM = 4096, /* rows of a table */
    BIN_ROWS = 1024,  /* at most; this bounds the work of a seek */
    YIELD_COMPARISONS = 16384,
    MISS_COMPARISONS = 16, /* take as long as reading a node */
    WORD_BYTES = 7,
    SORT_AHEAD = 16, /* nodes */
    VALUE_STEP = 16, /* so that a counter that gains a digit mostly stays in place */
    NODE_MAX = sizeof(struct disk_node) + (GROUP_OVERLAY_LEVELS + 1) * sizeof(void *) + VALUE_STEP
};

struct disk_slot {
    uint64_t hash;
    struct disk_node *node;
};

struct disk_arena {
    struct disk_arena *older;
    bool huge;
    size_t used, capacity;
    uint8_t bytes[];
};

struct disk_bin {
    struct buf nodes; /* pointers; some nodes may have been deleted or listed since */
    size_t unlisted;  /* rows that exist */
};

struct disk_bins {
    uint8_t prefix[DATA_TABLE_PREFIX]; /* of the head rows of one epoch */
    int ahead; /* the first bin with rows that the cursor has not reached, or BINS */
    struct disk_bin all[BINS];
};

static struct disk_arena *pop_arena(struct disk_arena **newest)
{
    struct disk_arena *arena = *newest;

    *newest = arena->older;
    return arena;
}

static void free_arenas(struct disk_arena **newest)
{
    while (*newest != NULL)
        free(pop_arena(newest));
}

static void add_unused(struct disk_table *t, struct disk_arena *arena)
{
    arena->older = t->unused;
    t->unused = arena;
    t->unused_bytes += arena->capacity;
}

static void limit_spares(struct disk_table *t, size_t most_bytes)
{
    for (; t->spare_bytes > most_bytes; t->spare_bytes -= HUGE_PAGE)
        add_unused(t, pop_arena(&t->spares));
}

void disk_table_drop_spares(struct disk_table *t)
{
    limit_spares(t, 0);
}

bool disk_table_release(struct disk_table *t)
{
    for (size_t before = t->unused_bytes;
         t->unused != NULL && before - t->unused_bytes < RELEASE_BYTES;) {
        struct disk_arena *arena = pop_arena(&t->unused);

        t->unused_bytes -= arena->capacity;
        if (arena->huge)
            madvise(arena, HUGE_PAGE, MADV_DONTNEED); /* the allocator may keep the addresses */
        free(arena);
    }
    return t->unused != NULL;
}

bool disk_table_has_long_rows(const struct disk_table *t)
{
    return t->long_bytes > t->row_bytes / 8 * 7;
}

void disk_table_freeze(struct disk_table *t, struct disk_table *frozen)
{
    ASSERT(frozen->bytes == 0 && frozen->unused == NULL);
    /* Long rows fill pages quickly during the flush. The flush of short ones needs that memory for its sort. */
    limit_spares(t, disk_table_has_long_rows(t) ? SPARE_TABLES * t->bytes : 0);
    *frozen = *t;
    *t = (struct disk_table){.spares = frozen->spares,
                             .spare_bytes = frozen->spare_bytes,
                             .unused = frozen->unused,
                             .unused_bytes = frozen->unused_bytes};
    frozen->spares = frozen->unused = NULL;
    frozen->spare_bytes = frozen->unused_bytes = 0;
}

void disk_table_free(struct disk_table *t)
{
    ASSERT(t->count == 0 || t->arena != NULL);
    free_arenas(&t->arena);
    free_arenas(&t->spares);
    free_arenas(&t->unused);
    for (size_t i = 0; i < DISK_TABLE_SHARDS; i++)
        free(t->shards[i].slots);
    for (size_t i = 0; i < BINS && t->bins != NULL; i++)
        buf_free(&t->bins->all[i].nodes);
    free(t->bins);
    group_bulk_free_all(&t->overlay.bulks);
    *t = (struct disk_table){0};
}

void disk_table_recycle(struct disk_table *t, struct disk_table *next)
{
    t->count = 0;
    while (t->arena != NULL) {
        struct disk_arena *arena = pop_arena(&t->arena);

        if (!arena->huge) {
            add_unused(next, arena);
            continue;
        }
        arena->older = next->spares;
        next->spares = arena;
        next->spare_bytes += HUGE_PAGE;
    }
    disk_table_free(t);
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

static struct disk_arena *new_huge_arena(struct disk_table *t)
{
    struct disk_arena *arena = t->spares;

    if (arena == NULL)
        return huge_page_new();
    t->spares = arena->older;
    t->spare_bytes -= HUGE_PAGE;
    return arena;
}

/* One call costs less than a fault for each page. */
static void populate(void *memory, size_t bytes)
{
    const size_t page = (size_t)getpagesize(), skipped = -(uintptr_t)memory % page;

    madvise((char *)memory + skipped, (bytes - skipped) / page * page, MADV_POPULATE_WRITE);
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
    bool huge = (t->bytes >= HUGE_FROM || (t->spares != NULL && t->arena != NULL)) &&
                needed <= HUGE_PAGE / 2;
    size_t capacity = huge ? HUGE_PAGE - sizeof(struct disk_arena)
                           : needed + (extra > ARENA_MIN ? extra : ARENA_MIN);
    struct disk_arena *arena = huge ? new_huge_arena(t) : malloc(sizeof *arena + capacity);

    if (arena == NULL)
        return -ERR_NOMEM;
    if (!huge && capacity >= POPULATED_FROM)
        populate(arena, capacity);
    *arena = (struct disk_arena){.older = t->arena, .huge = huge, .capacity = capacity};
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
    prefetch_bytes(arena->bytes + arena->used + PREFETCH_BYTES, PREFETCH_BYTES);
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
    t->row_bytes += key.len;
    t->tombstones++;
    t->count++;
    t->shards[shard_number(hash)].count++;
    return n;
}

/* Bins. */

static int bin_of_id(struct slice key)
{
    const uint8_t *id = key.data + DATA_TABLE_PREFIX;

    return (id[0] << 8 | (key.len > DATA_TABLE_PREFIX + 1 ? id[1] : 0)) >> BIN_SHIFT;
}

/* NULL if the key has none. */
static struct disk_bin *bin_of(struct disk_table *t, struct slice key)
{
    if (key.len <= DATA_TABLE_PREFIX || key.data[0] != DATA_SPACE_EPOCH ||
        key.data[DATA_TABLE_PREFIX - 1] != DATA_TABLE_HEAD)
        return NULL;
    if (t->bins == NULL && t->count >= BINS_FROM &&
        (t->bins = calloc(1, sizeof *t->bins)) != NULL) {
        memcpy(t->bins->prefix, key.data, DATA_TABLE_PREFIX);
        t->bytes += sizeof *t->bins;
    }
    return t->bins != NULL && memcmp(t->bins->prefix, key.data, DATA_TABLE_PREFIX) == 0
               ? &t->bins->all[bin_of_id(key)]
               : NULL;
}

static bool add_to_bin(struct disk_table *t, struct disk_node *n)
{
    struct disk_bin *bin = bin_of(t, disk_node_key(n));

    if (bin == NULL || buf_len(&bin->nodes) == BIN_ROWS * sizeof(void *))
        return false;
    size_t capacity = bin->nodes.capacity;

    if (buf_append(&bin->nodes, (const void *)&n, sizeof(void *)) != 0)
        return false;
    t->bytes += bin->nodes.capacity - capacity;
    bin->unlisted++;
    return true;
}

static void remove_from_bin(struct disk_table *t, const struct disk_node *n)
{
    struct disk_bin *bin = bin_of(t, disk_node_key(n));

    ASSERT(bin != NULL && bin->unlisted > 0);
    if (--bin->unlisted == 0)
        buf_clear(&bin->nodes);
}

static void list_bin(struct disk_table *t, struct disk_bin *bin)
{
    struct disk_node *const *nodes = (void *)buf_head(&bin->nodes);
    struct group_overlay_queue queue = {0};

    for (size_t i = 0; i < buf_len(&bin->nodes) / sizeof(void *); i++) {
        if (nodes[i]->exists && !nodes[i]->key.listed) {
            group_overlay_enqueue(&t->overlay, &queue, &nodes[i]->key);
            bin->unlisted--;
        }
    }
    group_overlay_drain(&t->overlay, &queue);
    buf_clear(&bin->nodes);
    ASSERT(bin->unlisted == 0);
}

/* The bin in whose range a key lies. -1 before the first, and BINS after the last. */
static int bin_number(const struct disk_bins *bins, struct slice key)
{
    struct slice start = slice_of(key.data, min_u64(key.len, DATA_TABLE_PREFIX));
    int order = slice_compare_short(start, slice_of(bins->prefix, DATA_TABLE_PREFIX));

    if (order != 0 || key.len == DATA_TABLE_PREFIX)
        return order > 0 ? BINS : -1;
    return bin_of_id(key);
}

/* The least key of a bin. One that ends after the first byte is in the same bin as one that goes on with 0. */
static struct slice bin_start(const struct disk_bins *bins, int number,
                              uint8_t start[DATA_TABLE_PREFIX + 2])
{
    memcpy(start, bins->prefix, DATA_TABLE_PREFIX);
    start[DATA_TABLE_PREFIX] = (uint8_t)(number << BIN_SHIFT >> 8);
    start[DATA_TABLE_PREFIX + 1] = (uint8_t)(number << BIN_SHIFT);
    return slice_of(start, DATA_TABLE_PREFIX + 1 + (start[DATA_TABLE_PREFIX + 1] != 0));
}

static bool is_hidden_bin(const struct disk_table *t, int number)
{
    uint8_t start[DATA_TABLE_PREFIX + 2];
    const struct group_bulk *span =
        t->overlay.bulks.spans > 0
            ? group_bulk_hider_at(&t->overlay.bulks, bin_start(t->bins, number, start))
            : NULL;

    return span != NULL && bin_number(t->bins, span->effect.row.value) > number;
}

static void look_ahead(struct disk_table *t, int from)
{
    struct disk_bins *bins = t->bins;

    bins->ahead = from < 0 ? 0 : from;
    while (bins->ahead < BINS &&
           (bins->all[bins->ahead].unlisted == 0 || is_hidden_bin(t, bins->ahead)))
        bins->ahead++;
}

/* Complete a move that has returned `rc`. If it has reached a bin with rows, it may have passed them. The cursor was
 * before that bin, so it starts again there. It then finds a row or a stop in that bin, unless a span hides its rows. */
static int reach_bins(struct disk_table *t, struct group_overlay_cursor *c, int rc,
                      struct slice *found)
{
    struct disk_bins *bins = t->bins;
    uint8_t start[DATA_TABLE_PREFIX + 2];

    while (bins != NULL && bins->ahead < BINS &&
           (rc < 0 ? rc == -ERR_NOTFOUND : bin_number(bins, *found) >= bins->ahead)) {
        struct slice from = bin_start(bins, bins->ahead, start);

        list_bin(t, &bins->all[bins->ahead]);
        look_ahead(t, bins->ahead);
        rc = group_overlay_seek(c, from, found);
    }
    return rc;
}

int disk_table_seek(struct disk_table *t, struct group_overlay_cursor *c, struct slice key,
                    struct slice *found)
{
    if (t->bins != NULL) {
        int number = bin_number(t->bins, key);

        if (number >= 0 && number < BINS)
            list_bin(t, &t->bins->all[number]);
        look_ahead(t, number);
    }
    return reach_bins(t, c, group_overlay_seek(c, key, found), found);
}

int disk_table_next(struct disk_table *t, struct group_overlay_cursor *c, struct slice *found)
{
    return reach_bins(t, c, group_overlay_next(c, found), found);
}

static bool is_hidden(const struct disk_table *t, struct slice key)
{
    return t->overlay.bulks.spans > 0 && group_bulk_hider_at(&t->overlay.bulks, key) != NULL;
}

/* Turn the hidden nodes into tombstones. Spans hold garbage, so this is hardly ever needed. */
static void delete_hidden(struct disk_table *t, struct group_overlay_queue *queue)
{
    for (const struct disk_shard *s = t->shards; s < t->shards + DISK_TABLE_SHARDS; s++) {
        for (size_t i = 0; i < s->slot_count; i++) {
            const struct disk_slot *slot = &s->slots[i];
            struct data_effect effect = {.kind = DATA_EFFECT_DELETE};

            if (slot->node != NULL && is_hidden(t, effect.row.key = disk_node_key(slot->node)))
                disk_table_store(t, &effect, slot->hash, queue);
        }
    }
    group_overlay_drain(&t->overlay, queue);
    for (struct group_bulk *bulk = t->overlay.bulks.oldest; bulk != NULL; bulk = bulk->newer)
        bulk->hides_overlay = false;
}

void disk_table_add_bulk(struct disk_table *t, struct group_bulk *bulk)
{
    for (struct group_bulk_row row = {bulk, 0};
         t->overlay.bulks.spans > 0 && row.place < bulk->rows.rows; row.place++)
        if (is_hidden(t, group_bulk_key(row)))
            delete_hidden(t, &(struct group_overlay_queue){0});
    bulk->hides_overlay = group_bulk_is_span(bulk);
    group_bulk_add(&t->overlay.bulks, bulk);
    group_overlay_dissolve_runs(&t->overlay);
    t->bytes += bulk->bytes;
}

void disk_table_store(struct disk_table *t, const struct data_effect *effect, uint64_t hash,
                      struct group_overlay_queue *queue)
{
    if (effect->kind == DATA_EFFECT_PUT && is_hidden(t, effect->row.key))
        delete_hidden(t, queue);
    struct disk_slot *slot = slot_of(t, effect->row.key, hash);
    struct slice value = effect->row.value;
    struct disk_node *n = slot->node != NULL ? slot->node : insert(t, effect->row.key, hash);

    slot->hash = hash;
    slot->node = n;
    if (value.len > n->value_capacity) {
        n->value_capacity = (uint32_t)((value.len + VALUE_STEP - 1) / VALUE_STEP * VALUE_STEP);
        n->value = take(t, n->value_capacity);
        if (value.len > LONG_ROW_BYTES)
            t->long_bytes += value.len;
    }
    slice_copy(n->value, value);
    t->row_bytes = t->row_bytes - n->value_len + value.len;
    n->value_len = (uint32_t)value.len;
    if (n->exists == (effect->kind == DATA_EFFECT_PUT))
        return;
    n->exists = !n->exists;
    t->tombstones = n->exists ? t->tombstones - 1 : t->tombstones + 1;
    if (!n->exists && !n->key.listed)
        remove_from_bin(t, n);
    else if (!n->exists || !add_to_bin(t, n))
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
            struct data_effect effect = {.kind = n->exists ? DATA_EFFECT_PUT : DATA_EFFECT_DELETE,
                                         .row = {disk_node_key(n), disk_node_value(n)}};

            if (room != NULL)
                disk_table_plan(&effect, s->slots[i].hash, room);
            else
                disk_table_store(t, &effect, s->slots[i].hash, &queue);
        }
    }
    group_overlay_drain(&t->overlay, &queue);
}

int disk_table_merge(struct disk_table *t, struct disk_table *newer)
{
    struct disk_room room = {0};

    merge_pass(t, newer, &room);
    int err = disk_table_reserve(t, &room);

    if (err != 0)
        return err;
    delete_hidden(newer, &(struct group_overlay_queue){0});
    for (struct group_bulk *bulk; (bulk = newer->overlay.bulks.oldest) != NULL;) {
        group_bulk_remove(&newer->overlay.bulks, bulk);
        disk_table_add_bulk(t, bulk);
    }
    merge_pass(t, newer, NULL);
    return 0;
}

int disk_table_get(struct disk_table *t, struct slice key, uint64_t hash, struct slice *value)
{
    const struct disk_node *n = disk_table_find(t, key, hash);

    if (n != NULL) {
        *value = disk_node_value(n);
        return n->exists && !is_hidden(t, key) ? 0 : -ERR_NOTFOUND;
    }
    if (t->overlay.bulks.count == 0)
        return DISK_TABLE_UNCHANGED;
    struct group_bulk_row row = group_bulk_find(&t->overlay.bulks, key);

    return row.batch != NULL ? group_bulk_value(&t->overlay.bulks, row, value)
                             : DISK_TABLE_UNCHANGED;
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

const struct disk_node *disk_table_prefetch_node(const struct disk_table *t, uint64_t hash)
{
    const struct disk_shard *shard = &t->shards[shard_number(hash)];

    for (size_t at = hash; shard->count > 0; at++) {
        const struct disk_slot *slot = &shard->slots[at & (shard->slot_count - 1)];

        if (slot->node == NULL)
            break;
        if (slot->hash == hash) {
            prefetch_bytes(slot->node, PREFETCH_BYTES);
            return slot->node;
        }
    }
    return NULL;
}

/* A value that has grown no longer follows its key. The nodes of trees mostly have. */
void disk_table_prefetch_value(const struct disk_node *n)
{
    if ((uintptr_t)n->value - (uintptr_t)n + n->value_len > PREFETCH_BYTES)
        prefetch_bytes(n->value,
                       min_u64(n->value_len + PREFETCH_LINE, 2 * (uint64_t)PREFETCH_BYTES));
}

/* The sort compares a few bytes of the keys at a time, and keeps those beside the pointers. So it reads a node once for
 * those, and not once for each comparison (multikey quicksort: Bentley and Sedgewick, 1997). */
struct disk_sorted {
    uint64_t word;
    const struct disk_node *node;
};

struct sorting {
    size_t work;
    _Atomic uint64_t *steps;
};

static void count_work(struct sorting *sorting, size_t work)
{
    if ((sorting->work += work) >= YIELD_COMPARISONS) {
        sorting->work = 0;
        ++*sorting->steps;
        cpu_give_way();
    }
}

/* Seven bytes of the key, and how many of them it has. Keys differ, so those with equal words have all seven. */
static uint64_t word_of(struct slice key, size_t at)
{
    size_t len = key.len - at < WORD_BYTES ? key.len - at : WORD_BYTES;

    if (key.len - at > WORD_BYTES)
        return (load_be64(key.data + at) & ~(uint64_t)UINT8_MAX) | len;
    return (len > 0 ? load_be(key.data + at, len) << (64 - 8 * len) : 0) | len;
}

static void swap_nodes(struct disk_sorted *a, struct disk_sorted *b)
{
    struct disk_sorted was = *a;

    *a = *b;
    *b = was;
}

/* Move the nodes whose words are below `bound` to the front, and count them. A branch would be mispredicted. */
static size_t partition(struct sorting *sorting, struct disk_sorted *nodes, size_t count,
                        uint64_t bound)
{
    size_t below = 0;

    for (size_t i = 0; i < count; i++) {
        bool is_below = nodes[i].word < bound;

        swap_nodes(&nodes[i], &nodes[below]);
        below += is_below;
    }
    count_work(sorting, count);
    return below;
}

/* The keys are equal before `at`. The nodes are in the random order of the hash index, so any is a good pivot. */
static void sort_nodes(struct sorting *sorting, struct disk_sorted *nodes, size_t count, size_t at,
                       bool has_words)
{
    for (size_t i = 0; i < count && count > 1 && !has_words; i++) {
        if (i + SORT_AHEAD < count)
            prefetch_bytes(nodes[i + SORT_AHEAD].node, (size_t)2 * PREFETCH_LINE);
        nodes[i].word = word_of(disk_node_key(nodes[i].node), at);
        count_work(sorting, MISS_COMPARISONS);
    }
    while (count > 1) {
        uint64_t pivot = nodes[count / 2].word;
        size_t below = partition(sorting, nodes, count, pivot);

        if (below > 0) {
            sort_nodes(sorting, nodes, below, at, true);
        } else {
            below = partition(sorting, nodes, count, pivot + 1);
            sort_nodes(sorting, nodes, below, at + WORD_BYTES, false);
        }
        nodes += below;
        count -= below;
    }
}

int disk_table_begin_walk(const struct disk_table *t, struct disk_walk *walk, void **memory,
                          _Atomic uint64_t *steps)
{
    struct disk_sorted *sorted = calloc(t->count + 1, sizeof *sorted);
    size_t count = 0, hidden_bytes = 0;

    if (sorted == NULL)
        return -ERR_NOMEM;
    for (const struct disk_shard *s = t->shards; s < t->shards + DISK_TABLE_SHARDS; s++) {
        for (size_t i = 0; i < s->slot_count; i++) {
            const struct disk_node *n = s->slots[i].node;

            if (n != NULL && t->overlay.bulks.spans > 0 && is_hidden(t, disk_node_key(n)))
                hidden_bytes += disk_node_key(n).len + n->value_len;
            else if (n != NULL)
                sorted[count++].node = n;
        }
    }
    ASSERT(count == t->count || hidden_bytes > 0);
    sort_nodes(&(struct sorting){.steps = steps}, sorted, count, 0, false);
    *walk = (struct disk_walk){sorted, count, hidden_bytes};
    *memory = sorted;
    return 0;
}

size_t disk_table_tombstones_first(struct disk_walk *walk, _Atomic uint64_t *steps)
{
    struct sorting sorting = {.steps = steps};

    for (size_t i = 0; i < walk->left; i++)
        walk->next[i].word = walk->next[i].node->exists;
    size_t count = partition(&sorting, walk->next, walk->left, 1);

    /* That has kept only the order of the front part. */
    sort_nodes(&sorting, walk->next + count, walk->left - count, 0, false);
    return count;
}

const struct disk_node *disk_table_walk(struct disk_walk *walk)
{
    ASSERT(!disk_table_walk_ended(walk));
    if (--walk->left > 1)
        prefetch_bytes(walk->next[2].node, PREFETCH_BYTES);
    const struct disk_node *n = walk->next++->node;

    walk->passed_bytes += disk_node_key(n).len + n->value_len;
    return n;
}
