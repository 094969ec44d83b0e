/* The rows of an overlay, in their order. See overlay.h. Runs in antientropyd. */
#include "store/snapshot/overlay.h"

#include "base/err.h"
#include "base/search.h"
#include "core/available/object/object.h"

#include <stdlib.h>

static int compare_rows(const void *a, const void *b)
{
    const struct overlay_row *x = a, *y = b;

    return position_compare(&x->pos, &y->pos);
}

int overlay_fill(struct overlay *o, struct slice objects)
{
    struct slice rest = objects, object, key;
    size_t count = 0;

    while (object_cut(&rest, &object))
        count++;
    if (rest.len > 0 || count == 0)
        return -ERR_FORMAT;
    o->rows = malloc(count * sizeof *o->rows);
    if (o->rows == NULL || buf_append(&o->objects, objects.data, objects.len) != 0)
        return -ERR_NOMEM;
    for (rest = slice_of(buf_head(&o->objects), objects.len); object_cut(&rest, &object);) {
        if (object_peek_key(object, &key) != 0)
            return -ERR_FORMAT;
        o->rows[o->count++] = (struct overlay_row){position_of(key), object};
    }
    qsort(o->rows, count, sizeof *o->rows, compare_rows);
    for (size_t i = 1; i < count; i++)
        if (compare_rows(&o->rows[i - 1], &o->rows[i]) == 0)
            return -ERR_AGAIN;
    return 0;
}

void overlay_clear(struct overlay *o)
{
    buf_free(&o->objects);
    free(o->rows);
    free(o->leaves);
    *o = (struct overlay){0};
}

uint32_t overlay_seek(const struct overlay *o, const struct position *pos)
{
    return LOWER_BOUND(i, 0, o->count, position_compare(&o->rows[i].pos, pos) < 0);
}
