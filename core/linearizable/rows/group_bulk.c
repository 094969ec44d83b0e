/* See group_bulk.h. */
#include "core/linearizable/rows/group_bulk.h"

#include "base/err.h"

#include <stdlib.h>

int group_bulk_new(const struct data_effect *effect, struct group_bulk **out)
{
    const struct data_row row = effect->row;
    struct row_batch rows = {0};

    if (effect->kind == DATA_EFFECT_BATCH && data_effects_open_batch(effect, &rows) != 0)
        return -ERR_FORMAT;
    size_t head = sizeof **out + rows.rows * sizeof(struct group_bulk_place);
    struct group_bulk *bulk = malloc(head + row.key.len + row.value.len);

    if ((*out = bulk) == NULL)
        return -ERR_NOMEM;
    uint8_t *key = (uint8_t *)bulk + head, *value = key + row.key.len;

    slice_copy(key, row.key);
    slice_copy(value, row.value);
    *bulk = (struct group_bulk){
        .effect = {effect->kind, {slice_of(key, row.key.len), slice_of(value, row.value.len)}},
        .bytes = head + row.key.len + row.value.len};
    bulk->rows = rows;
    if (rows.rows > 0)
        row_batch_move(&bulk->rows, row.value.data, value);
    for (struct group_bulk_place *p = bulk->places; p < bulk->places + rows.rows; p++) {
        struct stored_value stored;
        struct slice found;

        p->row = (uint32_t)(rows.rest.data - row.value.data);
        ASSERT(row_batch_next(&rows, &found, &stored));
        p->key = (uint32_t)(found.data - row.value.data);
        p->key_len = (uint32_t)found.len;
    }
    return 0;
}

void group_bulk_add(struct group_bulks *list, struct group_bulk *bulk)
{
    bulk->older = list->newest;
    bulk->newer = NULL;
    *(list->newest != NULL ? &list->newest->newer : &list->oldest) = bulk;
    list->newest = bulk;
    list->count++;
    list->spans += group_bulk_is_span(bulk);
    list->bytes += bulk->bytes;
}

void group_bulk_remove(struct group_bulks *list, struct group_bulk *bulk)
{
    ASSERT(list->count > 0 && list->bytes >= bulk->bytes);
    *(bulk == list->oldest ? &list->oldest : &bulk->older->newer) = bulk->newer;
    *(bulk == list->newest ? &list->newest : &bulk->newer->older) = bulk->older;
    list->spans -= group_bulk_is_span(bulk);
    list->bytes -= bulk->bytes;
    if (--list->count == 0)
        buf_free(&list->plain);
}

void group_bulk_free_all(struct group_bulks *list)
{
    for (struct group_bulk *bulk; (bulk = list->oldest) != NULL; free(bulk))
        group_bulk_remove(list, bulk);
}

static bool deletes(const struct group_bulk *bulk, struct slice key)
{
    return group_bulk_is_span(bulk) && slice_compare_short(key, bulk->effect.row.key) >= 0 &&
           slice_compare_short(key, bulk->effect.row.value) < 0;
}

const struct group_bulk *group_bulk_span_at(const struct group_bulk *first, struct slice key)
{
    while (first != NULL && !deletes(first, key))
        first = first->newer;
    return first;
}

const struct group_bulk *group_bulk_hider_at(const struct group_bulks *list, struct slice key)
{
    const struct group_bulk *span = list->spans > 0 ? group_bulk_span_at(list->oldest, key) : NULL;

    while (span != NULL && !span->hides_overlay)
        span = group_bulk_span_at(span->newer, key);
    return span;
}

/* The first row of one item at or beyond a key. */
static struct group_bulk_row search(const struct group_bulk *batch, struct slice key, bool after)
{
    uint32_t low = 0, high = batch->rows.rows;

    if (high == 0 || slice_compare_short(batch->rows.last, key) < after)
        return (struct group_bulk_row){0};
    if (slice_compare_short(batch->rows.first, key) >= after)
        high = 0;
    while (low < high) {
        struct group_bulk_row middle = {batch, low + (high - low) / 2};

        if (slice_compare_short(group_bulk_key(middle), key) < after)
            low = middle.place + 1;
        else
            high = middle.place;
    }
    return (struct group_bulk_row){batch, low};
}

struct group_bulk_row group_bulk_find(const struct group_bulks *list, struct slice key)
{
    for (const struct group_bulk *bulk = list->newest; bulk != NULL; bulk = bulk->older) {
        struct group_bulk_row row = search(bulk, key, false);

        if (row.batch != NULL ? slice_equal(group_bulk_key(row), key) : deletes(bulk, key))
            return (struct group_bulk_row){bulk, row.place};
    }
    return (struct group_bulk_row){0};
}

struct group_bulk_row group_bulk_seek(const struct group_bulks *list, struct slice key, bool after)
{
    struct group_bulk_row first = {0};

    for (const struct group_bulk *bulk = list->newest, *span; bulk != NULL; bulk = bulk->older) {
        struct group_bulk_row row = search(bulk, key, after);

        while (row.batch != NULL && list->spans > 0 &&
               (span = group_bulk_span_at(bulk, group_bulk_key(row))) != NULL)
            row = search(bulk, span->effect.row.value, false);
        if (row.batch != NULL &&
            (first.batch == NULL ||
             slice_compare_short(group_bulk_key(row), group_bulk_key(first)) < 0))
            first = row;
    }
    return first;
}

struct stored_value group_bulk_stored(struct group_bulk_row row)
{
    struct row_batch rows = row.batch->rows;
    struct stored_value stored;
    struct slice key;

    slice_skip(&rows.rest, row.batch->places[row.place].row - row.batch->places[0].row);
    ASSERT(row_batch_next(&rows, &key, &stored));
    return stored;
}

int group_bulk_value(struct group_bulks *list, struct group_bulk_row row, struct slice *value)
{
    if (group_bulk_is_span(row.batch))
        return -ERR_NOTFOUND;
    const struct stored_value stored = group_bulk_stored(row);

    return stored_value_expand(&stored, &list->plain, value);
}

int group_bulk_summary(struct group_bulks *list, struct group_bulk_row row, struct slice *value)
{
    const struct stored_value stored = group_bulk_stored(row);

    buf_clear(&list->plain);
    uint8_t *out = stored.summary.len > 0 ? buf_reserve(&list->plain, stored.plain_len) : NULL;

    if (out == NULL)
        return stored_value_expand(&stored, &list->plain, value);
    memset(mempcpy(out, stored.summary.data, stored.summary.len), 0,
           stored.plain_len - stored.summary.len);
    *value = slice_of(out, stored.plain_len);
    return 0;
}
