/* An external merge sort of *heads*: the values that name a key, each under an id. The newest heads are in memory. The others are in sorted
 * runs of row batches in a spool file, and can no longer be found or changed.
 *
 * The functions return 0 or a negated enum err. */
#ifndef CLOCKWISE_TOOLS_MOVE_IMPORT_HEAD_SORTER_H
#define CLOCKWISE_TOOLS_MOVE_IMPORT_HEAD_SORTER_H

#include "base/hash.h"
#include "base/hashmap.h"
#include "base/stored_value.h"

struct sorted_head {
    struct hash128 id;
    uint64_t generation;
    uint32_t slot;
    struct stored_value value;
    bool is_replaced; /* by a later head with the same id */
};

struct head_sorter {
    const char *folder;
    unsigned shares;      /* so many sorters share the memory and the folder */
    uint64_t other_bytes; /* of the caller's files there */

    /* Optional. It gets each head that leaves memory, with its id and plain value, and may set the other fields and compress it. */
    int (*on_spill)(void *arg, struct sorted_head *head);
    void *arg;

    /* Private. */
    int fd;
    uint64_t file_bytes;
    struct hashmap heads;
    struct sorter_entry *newest;
    size_t memory;
    struct buf runs, heap, batch;
    struct sorter_run *current;
};

/* Call head_sorter_close() in either case. */
int head_sorter_open(struct head_sorter *s);

/* -ERR_DISKFULL while the folder still has as much room as the files take, because a node may need that for the same data. */
int head_sorter_check_room(const struct head_sorter *s);

/* A result is valid until the head changes or spills. Without a value, head_sorter_put() deletes. */
int head_sorter_get(const struct head_sorter *s, struct hash128 id, struct slice *value);
int head_sorter_put(struct head_sorter *s, struct hash128 id, const struct slice *value);

/* Write a run if memory is full, and then check the room. The head that was put last stays, because its value may still be growing. -ERR_LIMIT after some
 * terabytes. */
int head_sorter_spill(struct head_sorter *s);

/* Begin to read all heads in order, or begin again. None may be put afterwards. */
int head_sorter_rewind(struct head_sorter *s);

/* -ERR_NOTFOUND at the end. The value is valid until the next call. */
int head_sorter_next(struct head_sorter *s, struct sorted_head *head);

void head_sorter_close(struct head_sorter *s);

#endif
