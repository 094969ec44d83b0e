/* Arrays of reference-counted items. Rows are sorted by their keys. */
#include "tests/group/memory_items.h"

#include "base/err.h"
#include "base/hash.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/group/group_slots.h"

#include <stdlib.h>

struct item *memory_item_new(struct raft_entry entry, struct data_row row)
{
    struct item *item =
        allocated(malloc(sizeof *item + entry.data.len + row.key.len + row.value.len));

    *item = (struct item){.entry = entry};
    item->row.key = copy_to(item->bytes, row.key);
    item->row.value = copy_to(item->bytes + row.key.len, row.value);
    item->entry.data = copy_to(item->bytes + row.key.len + row.value.len, entry.data);
    return item;
}

void memory_items_insert(struct items *items, size_t at, struct item *item)
{
    if (items->count == items->capacity) {
        items->capacity = items->capacity ? 2 * items->capacity : 8;
        items->at = allocated(realloc(items->at, items->capacity * sizeof(struct item *)));
    }
    memmove(items->at + at + 1, items->at + at, (items->count++ - at) * sizeof(struct item *));
    items->at[at] = item;
    item->references++;
}

void memory_items_remove(struct items *items, size_t from, size_t to)
{
    ASSERT(from <= to && to <= items->count);
    if (from == to)
        return;
    for (size_t i = from; i < to; i++)
        if (--items->at[i]->references == 0)
            free(items->at[i]);
    memmove(items->at + from, items->at + to, (items->count - to) * sizeof(struct item *));
    items->count -= to - from;
}

void memory_items_free(struct items *items)
{
    memory_items_remove(items, 0, items->count);
    free(items->at);
    *items = (struct items){0};
}

struct items memory_items_copy(const struct items *from, bool shared)
{
    struct items copy = {0};

    for (size_t i = 0; i < from->count; i++) {
        struct item *item = from->at[i];

        memory_items_insert(&copy, i, shared ? item : memory_item_new(item->entry, item->row));
        copy.at[i]->damaged = item->damaged;
    }
    return copy;
}

size_t memory_rows_seek(const struct items *rows, struct slice key, bool *equal)
{
    size_t low = 0, high = rows->count;

    while (low < high) {
        size_t middle = low + (high - low) / 2;
        struct slice other = rows->at[middle]->row.key;
        size_t common = other.len < key.len ? other.len : key.len;
        int order = common > 0 ? memcmp(other.data, key.data, common) : 0;

        if (order < 0 || (order == 0 && other.len < key.len))
            low = middle + 1;
        else
            high = middle;
    }
    *equal = low < rows->count && slice_equal(rows->at[low]->row.key, key);
    return low;
}

void memory_rows_set(struct items *rows, struct slice key, struct item *item)
{
    bool equal;
    size_t at = memory_rows_seek(rows, key, &equal);

    memory_items_remove(rows, at, at + equal);
    if (item != NULL)
        memory_items_insert(rows, at, item);
}

static int verify_effect(void *rows, const struct data_effect *e)
{
    (void)rows;
    (void)e;
    return 0;
}

static int apply_effect(void *rows, const struct data_effect *e)
{
    bool equal;

    if (e->kind == DATA_EFFECT_DELETE_SPAN)
        memory_items_remove(rows, memory_rows_seek(rows, e->row.key, &equal),
                            memory_rows_seek(rows, e->row.value, &equal));
    else
        memory_rows_set(rows, e->row.key,
                        e->kind == DATA_EFFECT_PUT ? memory_item_new((struct raft_entry){0}, e->row)
                                                   : NULL);
    return 0;
}

int memory_rows_apply(struct items *rows, struct slice effects)
{
    int err = data_effects_expand(effects, verify_effect, NULL);

    /* Effects are absolute, so an attempt may follow one that has run out of memory. */
    while (err == -ERR_NOMEM || err == 0)
        if ((err = data_effects_expand(effects, apply_effect, rows)) == 0)
            break;
    return err;
}

void memory_rows_mix(struct items *rows, const struct items *newer, uint64_t salt)
{
    for (size_t i = rows->count; i-- > 0;)
        if (hash64_seed(rows->at[i]->row.key.data, rows->at[i]->row.key.len, salt) & 1)
            memory_items_remove(rows, i, i + 1);
    for (size_t i = 0; i < newer->count; i++)
        if (hash64_seed(newer->at[i]->row.key.data, newer->at[i]->row.key.len, salt) & 1)
            memory_rows_set(rows, newer->at[i]->row.key, newer->at[i]);
}

bool memory_rows_damaged(const struct items *rows)
{
    for (size_t i = 0; i < rows->count; i++)
        if (rows->at[i]->damaged)
            return true;
    return false;
}

uint64_t memory_rows_log_needed(const struct items *rows, uint64_t base_index)
{
    bool found;
    size_t at = memory_rows_seek(rows, group_slots_key(), &found);

    return found ? group_slots_log_needed(rows->at[at]->row.value, base_index) : UINT64_MAX;
}
