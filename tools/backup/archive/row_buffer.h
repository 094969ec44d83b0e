/* Collects the records of a shard's log, and keeps only those that a recovery point needs: the last one of each row, and no element
 * of a value that has become garbage. They stay in the order of the log, because row_router.h gives a generation to its last head. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_ROW_BUFFER_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_ROW_BUFFER_H

#include "base/buf.h"

/* All zero is empty. It holds less than 4 GiB. */
struct row_buffer {
    struct buf records; /* before each is a byte that says whether it is its row's last */
    size_t superseded_bytes, taken_bytes;
    struct row_buffer_slot *slots; /* a hash index with linear probing */
    size_t slot_count, rows;
    uint64_t seed;
    bool has_garbage;
};

/* Add records of core/linearizable/value/data_restore.h. 0, -ERR_NOMEM or -ERR_FORMAT. */
int row_buffer_add(struct row_buffer *b, struct slice records);

size_t row_buffer_memory(const struct row_buffer *b);

/* The next record, or false at the end. Nothing may be added from the first call until row_buffer_free(). */
bool row_buffer_take(struct row_buffer *b, struct slice *record);

/* It is empty afterwards. */
void row_buffer_free(struct row_buffer *b);

#endif
