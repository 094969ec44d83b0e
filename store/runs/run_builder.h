/* Turns rows in key order into the pages of a run (run.h). */
#ifndef CLOCKWISE_STORE_RUNS_RUN_BUILDER_H
#define CLOCKWISE_STORE_RUNS_RUN_BUILDER_H

#include "base/buf.h"
#include "store/runs/run.h"

/* The owner zeroes it, and sets the first three members and run.first_page. */
struct run_builder {
    int (*store)(void *context, uint64_t id, const uint8_t page[RUN_PAGE]);
    void *context;
    uint64_t seed;

    struct run run;           /* so far */
    struct run_key separator; /* of the open block */
    struct buf index;         /* the separator and the page of each block of the open level */
    struct buf hashes;        /* of all keys */
    size_t used;              /* of `page` */
    uint8_t page[RUN_PAGE];
    struct run_block_builder block;
};

/* These two return 0, -ERR_NOMEM, or an error of `store`. After an error the builder can only be freed. */
int run_builder_add(struct run_builder *b, const struct run_row *row);

/* Complete a run that has rows, and begin the next one at the page after it. */
int run_builder_finish(struct run_builder *b, struct run *out);

/* Of a run that has rows. */
static inline struct slice run_builder_last_key(const struct run_builder *b)
{
    return run_block_added_key(&b->block, b->block.count - 1);
}

void run_builder_free(struct run_builder *b);

#endif
