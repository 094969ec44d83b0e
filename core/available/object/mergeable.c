/* The memory and the order of a mergeable state, and the join. */
#include "core/available/object/mergeable_impl.h"

#include "base/err.h"
#include "base/number.h"
#include "base/search.h"
#include "core/planted.h"

#include <stdlib.h>

#define BLOCK_BYTES 960u /* small enough for the allocator's per-thread cache */

/* After so many blocks they are larger, so that freeing the state of a long command is quick. */
#define SMALL_BLOCKS      64
#define LARGE_BLOCK_BYTES (64u << 10)

struct mergeable_block {
    struct mergeable_block *next;
    size_t used, size;
    uint64_t words[];
};

void *mergeable_alloc(struct mergeable *s, size_t size)
{
    struct mergeable_block *b = s->blocks;

    size = (size + 7) & ~(size_t)7;
    if (b == NULL || b->size - b->used < size) {
        size_t room =
            max_u64(size, s->block_count++ < SMALL_BLOCKS ? BLOCK_BYTES : LARGE_BLOCK_BYTES);

        b = s->error == 0 ? malloc(sizeof *b + room) : NULL;
        if (b == NULL) {
            mergeable_fail(s, -ERR_NOMEM);
            return NULL;
        }
        *b = (struct mergeable_block){.next = s->blocks, .size = room};
        s->blocks = b;
    }
    b->used += size;
    return (uint8_t *)b->words + b->used - size;
}

struct slice mergeable_copy(struct mergeable *s, struct slice bytes)
{
    void *copy = bytes.len > 0 ? mergeable_alloc(s, bytes.len) : NULL;

    return copy != NULL ? slice_of(memcpy(copy, bytes.data, bytes.len), bytes.len) : slice_str("");
}

void mergeable_free(struct mergeable *s)
{
    for (struct mergeable_block *b = s->blocks, *next; b != NULL; b = next) {
        next = b->next;
        free(b);
    }
    *s = (struct mergeable){0};
}

void mergeable_reuse(struct mergeable *s)
{
    struct mergeable_block *first = s->blocks;

    if (first == NULL || first->next != NULL) {
        mergeable_free(s);
        return;
    }
    first->used = 0;
    *s = (struct mergeable){.blocks = first, .block_count = 1};
}

void mergeable_adopt(struct mergeable *s, struct mergeable *from)
{
    struct mergeable_block **last = &s->blocks;

    while (*last != NULL)
        last = &(*last)->next;
    *last = from->blocks;
    from->blocks = NULL;
    mergeable_fail(s, from->error);
}

/* Order. */

int mergeable_compare_members(const struct mergeable_cell *a, const struct mergeable_cell *b)
{
    return a->type != b->type ? a->type - b->type : slice_compare_short(a->name, b->name);
}

int mergeable_compare_cells(const struct mergeable_cell *a, const struct mergeable_cell *b)
{
    int order = mergeable_compare_members(a, b);

    order = order != 0 ? order : dot_order(a->dot, b->dot);
    return order != 0 ? order : a->kind - b->kind;
}

struct mergeable_range mergeable_find(const struct mergeable *s, enum mergeable_type type,
                                      struct slice name)
{
    const struct mergeable_cell wanted = {.type = (uint8_t)type, .name = name};
    uint32_t low =
        LOWER_BOUND(i, 0, s->cell_count, mergeable_compare_members(s->cells[i], &wanted) < 0);
    uint32_t high = low;

    while (high < s->cell_count && mergeable_compare_members(s->cells[high], &wanted) == 0)
        high++;
    return (struct mergeable_range){low, high};
}

/* The visible type is the one that was written last. */
void mergeable_summarize(struct mergeable *s)
{
    uint32_t sizes[MERGEABLE_HASH + 1] = {0};
    const struct mergeable_cell *counted = NULL;
    uint64_t newest = s->has_base ? s->base_time : 0;

    s->type = s->has_base ? MERGEABLE_STRING : MERGEABLE_NONE;
    s->reset_runs = 0;
    for (uint32_t i = 0; i < s->cell_count; i++) {
        const struct mergeable_cell *c = s->cells[i];

        if (c->position > s->last_position)
            s->last_position = c->position;
        if (!mergeable_is_live(c)) {
            s->reset_runs++;
            continue;
        }
        sizes[c->type] +=
            counted == NULL || !slice_equal(counted->name, c->name) || counted->type != c->type;
        counted = c;
        if (c->time >= newest) {
            newest = c->time;
            s->type = c->type;
        }
    }
    s->size = s->type == MERGEABLE_STRING ? 1 : sizes[s->type];
    for (uint32_t i = 0; s->paged != NULL && i < s->paged->part_count; i++) {
        const struct mergeable_part *part = &s->paged->parts[i];

        if (part->size > 0 && part->newest >= newest) {
            newest = part->newest;
            s->type = part->type;
            s->size = (uint32_t)part->size;
        }
    }
}

bool mergeable_string_time(const struct mergeable *s, uint64_t *time)
{
    *time = s->has_base ? s->base_time : 0;
    for (uint32_t i = 0; i < s->cell_count; i++)
        if (mergeable_is_live(s->cells[i]))
            *time = max_u64(*time, s->cells[i]->time);
    return s->has_base || s->cell_count > s->reset_runs;
}

/* The join. */

/* A delete loses a tie, as among plain siblings. */
static void join_base(struct mergeable *s, uint64_t time, const struct slice *value)
{
    if (time < s->base_time ||
        (time == s->base_time &&
         (value == NULL || (s->has_base && slice_compare(*value, s->base) <= 0))))
        return;
    s->base_time = time;
    s->has_base = value != NULL;
    s->base = value != NULL ? *value : slice_of(NULL, 0);
}

void mergeable_join_string(struct mergeable *s, uint64_t time, const struct slice *value)
{
    join_base(s, time, value);
    mergeable_summarize(s);
}

void mergeable_join_expiry(struct mergeable *s, uint64_t time, uint64_t expiry_ms)
{
    if (time > s->expiry_time || (time == s->expiry_time && expiry_ms > s->expiry_ms)) {
        s->expiry_time = time;
        s->expiry_ms = expiry_ms;
    }
}

/* For a cell that `s` lacks. */
static bool has_removed(const struct mergeable *s, const struct mergeable_cell *c)
{
    bool covered = mergeable_vector_covers(mergeable_vector(s), mergeable_last_write(c));

    if (c->kind == MERGEABLE_VALUE)
        return covered && !COORD_BUG(JOIN_KEEPS_REMOVED);
    return covered && !COORD_BUG(JOIN_KEEPS_DROPPED_RUN);
}

static void join_runs(struct mergeable_cell *a, const struct mergeable_cell *b)
{
    if (b->total.n > a->total.n && !COORD_BUG(JOIN_KEEPS_OLD_TOTAL)) {
        a->total = b->total;
        a->time = b->time;
        a->bytes = b->bytes;
        a->basis = b->basis;
    }
    if (b->reset.n > a->reset.n || (b->reset.n == a->reset.n && b->reset_ms > a->reset_ms)) {
        a->reset = b->reset;
        a->reset_ms = b->reset_ms;
    }
}

static void join_cells(struct mergeable *a, const struct mergeable *b)
{
    uint32_t room = a->cell_count + b->cell_count, count = 0, i = 0, j = 0;
    struct mergeable_cell **cells = mergeable_alloc(a, room * sizeof(void *));

    while (cells != NULL && (i < a->cell_count || j < b->cell_count)) {
        int order = i == a->cell_count   ? 1
                    : j == b->cell_count ? -1
                                         : mergeable_compare_cells(a->cells[i], b->cells[j]);
        struct mergeable_cell *c = order <= 0 ? a->cells[i] : b->cells[j];

        if (order == 0)
            join_runs(c, b->cells[j]);
        if (order == 0 || !has_removed(order < 0 ? b : a, c))
            cells[count++] = c;
        i += order <= 0;
        j += order >= 0;
    }
    a->cells = cells;
    a->cell_count = count;
    a->cell_room = cells != NULL ? room : 0;
}

void mergeable_join_cells(struct mergeable *s, const struct mergeable *other)
{
    if (s->cell_count == 0 && s->actor_count == 0) {
        s->cells = other->cells;
        s->cell_count = other->cell_count;
        s->cell_room = other->cell_room;
        mergeable_set_vector(s, mergeable_vector(other));
        return;
    }
    join_cells(s, other);
    mergeable_set_vector(s, mergeable_vector_join(s, mergeable_vector(s), mergeable_vector(other)));
}

void mergeable_join(struct mergeable *s, struct slice encoded)
{
    struct mergeable other = {0};

    mergeable_decode(s, encoded, &other);
    if (s->error != 0)
        return;
    s->created = max_u64(s->created, other.created);
    mergeable_join_expiry(s, other.expiry_time, other.expiry_ms);
    join_base(s, other.base_time, other.has_base ? &other.base : NULL);
    if (s->paged != NULL)
        mergeable_join_part(s, &other);
    else if (other.paged != NULL)
        mergeable_fail(s, -ERR_VERSION);
    mergeable_join_cells(s, &other);
    mergeable_summarize(s);
}
