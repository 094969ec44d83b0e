/* A cursor over several runs. Of the rows with one key it gives that of the newest run, also a tombstone. Pure. */
#ifndef CLOCKWISE_STORE_RUNS_RUN_MERGE_H
#define CLOCKWISE_STORE_RUNS_RUN_MERGE_H

#include "store/runs/run.h"

#define RUN_MERGE_MAX 16

struct run_cursor {
    const struct run *run;
    uint8_t *copy;
    uint32_t page, read_ahead_page;
    struct run_block block;
    int32_t index;
    struct run_row row;
    uint8_t key[RUN_KEY_MAX];
};

struct run_merge {
    struct run_source *source;
    uint32_t left;                           /* cursors that have not ended, */
    struct run_cursor *order[RUN_MERGE_MAX]; /* with different keys, in falling order */
    struct run_cursor cursors[RUN_MERGE_MAX];
};

/* Move to the first row at or after `from`, which must not lie in the cursor. The runs are borrowed, and the newest is first.
 * If `copies` is not NULL, it has a page for each run, and the cursor keeps no pointer to the source's pages. */
int run_merge_seek(struct run_merge *m, struct run_source *source, const struct run *runs,
                   uint32_t count, struct slice from, uint8_t (*copies)[RUN_PAGE]);
int run_merge_next(struct run_merge *m);

/* NULL at the end. */
static inline const struct run_row *run_merge_row(const struct run_merge *m)
{
    return m->left > 0 ? &m->order[m->left - 1]->row : NULL;
}

#endif
