/* An external merge sort of head rows by their ids. The newest heads are in memory. The others are compressed, in sorted runs of
 * row batches in a spool file, and can no longer be found or changed.
 *
 * The functions return 0 or a negated enum err. */
#ifndef CLOCKWISE_TOOLS_MOVE_IMPORT_HEAD_SORTER_H
#define CLOCKWISE_TOOLS_MOVE_IMPORT_HEAD_SORTER_H

#include "base/hash.h"
#include "base/hashmap.h"
#include "store/runs/packed_plan.h"

struct sorted_head {
    struct hash128 id;
    uint64_t generation;
    uint32_t slot;
    struct stored_value value;
    bool is_replaced; /* by a later head with the same id */
};

/* Set the first three fields, and leave the others 0. */
struct head_sorter {
    int fd; /* it is closed at the end */
    int (*on_spill)(void *arg,
                    const struct sorted_head *head); /* sees each head that leaves memory */
    void *arg;
    uint64_t file_bytes;

    /* Private. */
    struct hashmap heads;
    struct sorter_entry *newest;
    size_t memory;
    struct buf runs, heap, batch, scratch;
    struct sorter_run *current;
    struct packed_history history;
};

/* A result is valid until the head changes or spills. Without a value, head_sorter_put() deletes. */
int head_sorter_get(const struct head_sorter *s, struct hash128 id, struct slice *value);
int head_sorter_put(struct head_sorter *s, struct hash128 id, const struct slice *value);

/* Write a run if memory is full. The head that was put last stays, because its value may still be growing. -ERR_LIMIT after some
 * terabytes. */
int head_sorter_spill(struct head_sorter *s);

/* Begin to read all heads in order, or begin again. None may be put afterwards. */
int head_sorter_rewind(struct head_sorter *s);

/* -ERR_NOTFOUND at the end. The value is valid until the next call. */
int head_sorter_next(struct head_sorter *s, struct sorted_head *head);

void head_sorter_close(struct head_sorter *s);

#endif
