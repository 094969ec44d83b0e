/* Writes a frozen memory table to the file of a replica's rows, in steps. It blocks.
 *
 * A B-tree that has outgrown its limit becomes sorted runs, from its first row on. The steps that write to the B-tree pay for
 * that, so a file is not rewritten unless it is written, and a flush takes only a few times as long meanwhile. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_FLUSH_H
#define CLOCKWISE_STORE_GROUP_DISK_FLUSH_H

#include "store/group/disk_tree.h"
#include "store/runs/runs_write.h"

/* The greatest `step_bytes`, and the most that a step then grows the file besides large rows and one merge. */
#define DISK_FLUSH_STEP   (4u << 20)
#define DISK_FLUSH_GROWTH (48u << 20)

struct disk_flush_limits {
    size_t step_bytes;    /* of the pages that a step changes, which LMDB keeps in memory */
    uint64_t btree_bytes; /* a larger B-tree is converted */
    enum runs_space space;
    enum runs_encoding encoding;
    bool is_gentle; /* clients wait for syncs of the log, and the flush is in no hurry */
};

struct disk_flush {
    const struct disk_table *table; /* the frozen one */
    const struct group_bulk *span;  /* is deleted next, before anything is written; or NULL */
    struct run_key span_at;         /* empty at its start */
    struct group_bulk_row append;   /* the next row of the batches, which go before the nodes */
    struct disk_walk next;
    uint64_t row_bytes; /* of the whole table; may be 0 */
    struct disk_progress during, after;
    struct disk_flush_limits limits;
    bool retried;      /* it has met a full disk, so its deletes go first */
    size_t tombstones; /* that are left at the front of `next` for that reason */
    bool ended;        /* `after` is stored */
    bool wrote_btree;  /* the last step, also of the flush before */
};

struct runs_options disk_flush_runs_options(const struct disk_flush_limits *limits);

/* End a step's transaction, whose writes have returned `err`. */
int disk_flush_commit(const struct disk_tree *t, const struct disk_flush *f, int err, bool last);

/* Convert about `step_bytes` of the B-tree, whatever its size, and sync. The progress stays as it is. */
int disk_flush_convert(const struct disk_tree *t, const struct disk_flush_limits *limits);

/* Write nodes, and advance f->next. The step that writes the last node stores `after` and is synced. Others store `during`. */
int disk_flush_step(const struct disk_tree *t, struct disk_flush *f);

#endif
