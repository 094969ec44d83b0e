/* See memory_image.h. */
#include "tests/group/memory_image.h"

void memory_image_free(struct image *image)
{
    memory_items_free(&image->log);
    memory_items_free(&image->rows);
}

struct image memory_image_copy(const struct image *from, bool shared)
{
    struct image copy = *from;

    copy.log = memory_items_copy(&from->log, shared);
    copy.rows = memory_items_copy(&from->rows, shared);
    return copy;
}

static void set_base(struct image *image, const struct raft_base *base, bool keep_log)
{
    memory_items_remove(&image->log, 0,
                        keep_log ? base->point.index - image->base.point.index : image->log.count);
    image->base = *base;
}

static void set_rows(struct image *image, const struct write *w)
{
    memory_items_free(&image->rows);
    image->rows = memory_items_copy(&w->items, true);
    image->applied = w->applied;
    image->complete = w->complete;
}

void memory_image_write(struct image *image, const struct write *w)
{
    switch (w->kind) {
    case VOTE:
        image->vote = w->vote;
        break;
    case APPEND:
        ASSERT(w->items.at[0]->entry.index == last_index(image) + 1);
        memory_items_insert(&image->log, image->log.count, w->items.at[0]);
        break;
    case TRUNCATE:
        ASSERT(w->index > image->base.point.index && w->index > image->applied.index);
        memory_items_remove(&image->log, w->index - image->base.point.index - 1, image->log.count);
        break;
    case COMPACT:
        ASSERT(w->base.point.index <= image->applied.index);
        set_base(image, &w->base, true);
        break;
    case MARK:
        image->marker = w->index;
        break;
    case HALF_FLUSH:
        image->complete_flushed |= w->complete > image->complete;
        image->complete = w->complete;
        memory_rows_mix(&image->rows, &w->items, w->salt);
        break;
    case FLUSH:
        set_rows(image, w);
        break;
    case DAMAGE:
        image->damaged = true;
        image->applied = image->base.point;
        break;
    case INSTALL:
        set_base(image, &w->base, w->keep_log);
        set_rows(image, w);
        image->damaged = image->complete_flushed = false;
        break;
    }
}
