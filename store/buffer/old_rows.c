/* Notes on replaced rows. See old_rows.h. */
#include "store/buffer/old_rows.h"

#include "base/buf.h"

#include <stdlib.h>

void old_rows_add(struct wbuf *b, const struct old_row *row)
{
    if (b->old_row_count == b->old_row_capacity) {
        if (!ARRAY_GROW(b->old_rows, b->old_row_capacity, 16))
            return;
        size_t added = (b->old_row_capacity - b->old_row_count) * sizeof *row;

        b->bytes += added;
        b->pool->used += added;
    }
    b->old_rows[b->old_row_count++] = *row;
}

/* A note begins with its position. */
static int compare_positions(const void *a, const void *b)
{
    return position_compare(a, b);
}

void old_rows_sort(const struct wbuf *b)
{
    if (b->old_row_count > 0)
        qsort(b->old_rows, b->old_row_count, sizeof *b->old_rows, compare_positions);
}

struct old_row *old_rows_find(const struct wbuf *b, const struct position *pos)
{
    if (b->old_row_count == 0)
        return NULL;
    return bsearch(pos, b->old_rows, b->old_row_count, sizeof *b->old_rows, compare_positions);
}
