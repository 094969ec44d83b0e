/* Deleted spans in the file of a replica's rows. A span costs its ranges of the runs. Only the rows at its two ends, and those of a
 * B-tree, are deleted one by one. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_SPAN_H
#define CLOCKWISE_STORE_GROUP_DISK_SPAN_H

#include "store/group/disk_rows.h"

/* The `limit_span` of struct group_disk. */
int disk_span_limit(struct disk_rows *r, struct slice from, struct data_row_key *end,
                    bool is_large);

/* A step of a flush: delete the next rows of f->span, store f->during, and advance. It blocks. */
int disk_span_step(const struct disk_tree *t, struct disk_flush *f);

/* The first span among this item and the newer ones, or NULL. */
static inline const struct group_bulk *disk_span_from(const struct group_bulk *bulk)
{
    while (bulk != NULL && !group_bulk_is_span(bulk))
        bulk = bulk->newer;
    return bulk;
}

#endif
