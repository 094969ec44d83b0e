/* The rows of a transaction at its coordinator. See shard_rows.h. */
#include "core/linearizable/shard/shard_rows.h"

#include "base/check.h"
#include "base/number.h"

#include <stdlib.h>

/* Chunks double between these sizes, because most transactions have a few rows. */
#define FIRST_CHUNK   ((size_t)960)
#define LARGEST_CHUNK ((size_t)256 << 10)

struct shard_chunk {
    struct shard_chunk *older;
    size_t used, capacity;
    uint8_t bytes[];
};

void *shard_rows_allocate(struct shard_rows *rows, size_t bytes)
{
    struct shard_chunk *chunk = rows->chunks;

    bytes = (bytes + sizeof(void *) - 1) & ~(sizeof(void *) - 1);
    if (chunk == NULL || chunk->capacity - chunk->used < bytes) {
        size_t capacity = max_u64(
            bytes, chunk == NULL ? FIRST_CHUNK : min_u64(2 * chunk->capacity, LARGEST_CHUNK));

        if ((chunk = malloc(sizeof *chunk + capacity)) == NULL)
            return NULL;
        *chunk = (struct shard_chunk){.older = rows->chunks, .capacity = capacity};
        rows->chunks = chunk;
        rows->bytes += capacity;
    }
    chunk->used += bytes;
    return chunk->bytes + chunk->used - bytes;
}

static struct shard_row *row_of(const struct group_overlay_row *key)
{
    return key != NULL ? (void *)((uintptr_t)key - offsetof(struct shard_row, key)) : NULL;
}

struct shard_row *shard_rows_seek(struct shard_rows *rows, struct slice key)
{
    return row_of(group_overlay_first_from(&rows->overlay, key));
}

struct shard_row *shard_rows_find(struct shard_rows *rows, struct slice key)
{
    struct shard_row *row = shard_rows_seek(rows, key);

    return row != NULL && slice_equal(shard_row_key(row), key) ? row : NULL;
}

struct shard_row *shard_rows_next(const struct shard_row *row)
{
    return row_of(row->key.next[0]);
}

struct shard_row *shard_rows_add(struct shard_rows *rows, struct slice key)
{
    struct shard_row *next = shard_rows_seek(rows, key);

    if (next != NULL && slice_equal(shard_row_key(next), key))
        return next;
    unsigned levels = group_overlay_levels(rand_next(&rows->rand));
    struct shard_row *row =
        shard_rows_allocate(rows, sizeof *row + group_overlay_tail(levels, key.len));
    bool in_gap = next != NULL && next->follows;

    if (row == NULL)
        return NULL;
    *row = (struct shard_row){.stored = in_gap ? SHARD_ROW_ABSENT : SHARD_ROW_UNKNOWN,
                              .follows = in_gap};
    group_overlay_init_row(&row->key, levels, key);
    group_overlay_list(&rows->overlay, &row->key);
    return row;
}

bool shard_rows_learn(struct shard_rows *rows, struct slice key, const struct slice *value)
{
    struct shard_row *row = shard_rows_add(rows, key);

    if (row == NULL || row->stored != SHARD_ROW_UNKNOWN)
        return row != NULL;
    uint8_t *copy = value != NULL ? shard_rows_allocate(rows, value->len) : NULL;

    if (copy != NULL && value->len > 0)
        memcpy(copy, value->data, value->len);
    if (copy != NULL)
        row->stored_value = slice_of(copy, value->len);
    row->stored = value == NULL  ? SHARD_ROW_ABSENT
                  : copy != NULL ? SHARD_ROW_PRESENT
                                 : SHARD_ROW_UNKNOWN;
    return row->stored != SHARD_ROW_UNKNOWN;
}

bool shard_rows_cover(struct shard_rows *rows, struct slice from, struct slice end)
{
    struct shard_row *last = shard_rows_add(rows, end), *row = shard_rows_add(rows, from);

    ASSERT(slice_compare(from, end) <= 0);
    if (last == NULL || row == NULL)
        return false;
    while (row != last) {
        if (row->stored == SHARD_ROW_UNKNOWN)
            row->stored = SHARD_ROW_ABSENT;
        row = shard_rows_next(row);
        row->follows = true;
    }
    return true;
}

bool shard_rows_write(struct shard_rows *rows, struct shard_row *row, const struct slice *value)
{
    if (value != NULL && value->len > row->written_capacity) {
        uint8_t *bytes = malloc(value->len);

        if (bytes == NULL)
            return false;
        free(row->written_value);
        rows->bytes += value->len - row->written_capacity;
        row->written_value = bytes;
        row->written_capacity = (uint32_t)value->len;
    }
    if (row->written == SHARD_ROW_UNKNOWN) {
        row->next_written = rows->first_written;
        rows->first_written = row;
    }
    row->written = value != NULL ? SHARD_ROW_PRESENT : SHARD_ROW_ABSENT;
    row->written_len = value != NULL ? (uint32_t)value->len : 0;
    if (row->written_len > 0)
        memcpy(row->written_value, value->data, value->len);
    return true;
}

void shard_rows_undo(struct shard_rows *rows)
{
    for (struct shard_row *row; (row = rows->first_written) != NULL;) {
        ASSERT(row->written != SHARD_ROW_UNKNOWN && rows->bytes >= row->written_capacity);
        rows->first_written = row->next_written;
        rows->bytes -= row->written_capacity;
        free(row->written_value);
        row->written_value = NULL;
        row->written_len = row->written_capacity = 0;
        row->written = SHARD_ROW_UNKNOWN;
    }
}

void shard_rows_free(struct shard_rows *rows)
{
    shard_rows_undo(rows);
    for (struct shard_chunk *chunk; (chunk = rows->chunks) != NULL; free(chunk))
        rows->chunks = chunk->older;
    *rows = (struct shard_rows){.rand = rows->rand};
}
