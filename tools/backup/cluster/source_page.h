/* The objects of one member's page of database 0, which key_scan.c merges with those of the others. No I/O. */
#ifndef CLOCKWISE_TOOLS_BACKUP_CLUSTER_SOURCE_PAGE_H
#define CLOCKWISE_TOOLS_BACKUP_CLUSTER_SOURCE_PAGE_H

#include "base/stored_value.h"
#include "core/ring/position.h"

/* All zero at first. */
struct source_page {
    struct buf objects; /* encoded, one after the other */
    struct buf batch;
    struct buf compressed; /* where each compressed row of the batch is in `objects` */
};

/* Replace the content by what follows the header of a reply. 0, -ERR_NOMEM, or another error if a batch is malformed. */
int source_page_set(struct source_page *page, struct slice body, bool is_batch);

/* The compressed row that holds only this one of `objects`, or NULL. Ask for them in their order. */
const struct stored_value *source_page_stored(struct source_page *page, struct slice object);

/* Write the filter (core/available/object/backup_filter.h) that names these objects of a page. That page was to have `page_bytes`, and
 * stops before `end` unless that is NULL. 0 or -ERR_NOMEM. */
int source_page_make_filter(struct slice objects, const struct position *end, size_t page_bytes,
                            struct buf *filter);

void source_page_free(struct source_page *page);

#endif
