/* The rows of a replica: two memory tables over a tree.
 *
 *   apply ──► live table ──freeze──► frozen table ──flush, in several transactions──► LMDB
 *
 * At most one background job uses the tree at a time. The replica decides when to start one. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_ROWS_H
#define CLOCKWISE_STORE_GROUP_DISK_ROWS_H

#include "core/linearizable/group/group_pinned.h"
#include "store/compact/compaction.h"
#include "store/group/disk_flush.h"
#include "store/group/disk_jobs.h"
#include "store/group/group_store.h"

/* A step of a scan for a background job. `pending` is true until the result is there. */
struct disk_read {
    struct disk_scan scan;
    struct buf *out;
    uint32_t extra_steps; /* it reads the usual amount so many more times */
    bool pending;
    int status;
};

/* A pass over the file that frees space, in several jobs. */
enum disk_pass {
    DISK_PASS_DUE,
    DISK_PASS_RUNNING,
    DISK_PASS_OUTDATED, /* it runs, and another must follow because the file has changed */
    DISK_PASS_DONE
};

/* A copy of one of the file's rows (group_pinned.h). */
struct disk_pinned {
    enum {
        DISK_PINNED_UNKNOWN, /* a read goes to the file: it is damaged, or an offline tool has opened it */
        DISK_PINNED_ABSENT,
        DISK_PINNED_PRESENT
    } state;
    uint32_t len;
    uint8_t value[GROUP_PINNED_BYTES];
};

/* The stubs among the rows whose segments are still retained. disk_stubs.c explains them. */
struct disk_stubs {
    uint64_t first, last; /* they name only entries in this range; `first` is 0 if there is none */
    struct buf marks;     /* of struct disk_stub_mark, oldest first */
    struct buf segment;   /* the one that a reader has just got from the log */
};

/* The stubs of all entries up to this one end at this revision or before. */
struct disk_stub_mark {
    uint64_t index, revision;
};

struct disk_rows {
    struct disk_jobs *jobs;
    struct group_store_stats *stats;
    const char *dir;
    struct disk_tree tree;
    struct disk_table live, frozen;
    struct disk_stubs stubs;

    struct raft_base applied;     /* the caller keeps it up to date */
    struct disk_progress flushed; /* what the file says */
    bool flushing;                /* `frozen` waits for its flush, even if it is empty */
    uint64_t frozen_written;      /* its rows that are in the file */
    uint64_t frozen_written_bytes;
    uint64_t pinned_bytes; /* of the free pages: those that the last job with a commit has added */
    uint64_t commits;      /* of the file, after that job */
    uint64_t file_bytes, reusable_bytes;
    uint64_t hole_bytes; /* the part of the reusable ones that takes no disk space */
    struct runs_stats runs;
    enum disk_pass punch, reclaim;

    /* The first error of a read or a job. A shortage is cleared by the next job that succeeds. */
    int error;
    uint64_t retry_us; /* after a shortage */

    struct compaction compaction;
    bool compacted_last; /* no job of a flush has started since the last job of the compaction */

    /* For the replica. */
    uint64_t compact_after;  /* a requested compaction waits until this entry is flushed */
    uint64_t after_position; /* the log must be synced this far before the next flush or deletion */
    struct disk_rows *next_retired;

    /* The cursor of each layer. */
    struct group_overlay_cursor in_live, in_frozen;
    struct mixed_cursor in_tree;
    struct stored_value *copied; /* see `copy_values` in struct group_disk */
    bool has_costly; /* the cursor keeps passing the deleted rows of this range of the runs */
    struct runs_place costly;

    /* The job, with its input and output. */
    struct disk_job job;
    struct {
        struct disk_tree tree;
        int (*write)(struct disk_rows *r); /* of a job that changes the file */
        bool disk_full;                    /* the last step of a flush has found no room */
        struct disk_flush flush;
        void *walk_memory; /* NULL until a job of this flush has begun the walk */
        size_t largest;    /* the longest value of `frozen` */
        struct runs_options merge;
        struct runs_place costly, unreclaimed;
        uint64_t room;
        struct runs_stats runs;
        struct disk_read *read;
        const struct compaction_conf *compaction;
        const char *data_dir;
        uint64_t reusable_bytes, hole_bytes;
        uint64_t keep_bytes, punch_page;
        bool punches_quickly; /* see lmdb_tree_punch() */
        int status;
    } work;
    size_t largest; /* the longest value of `live` */

    /* About the tombstones of `live` that hide older rows. */
    struct disk_deletes {
        uint64_t count, elements;
        uint64_t least_epoch;
    } deletes;
    bool flushes_garbage; /* disk_rows_deletes_garbage() was true for `frozen` */

    struct disk_pinned pinned[GROUP_PINNED_ROWS];
};

/* Empty rows without a file. `dir` and the others are borrowed. NULL without memory. */
struct disk_rows *disk_rows_new(struct disk_jobs *jobs, struct group_store_stats *stats,
                                const char *dir, struct group_id group, uint64_t id);

/* Open the file, as disk_tree_open() does. It blocks. */
int disk_rows_open(struct disk_rows *r, bool verify);

/* No job may be busy. It blocks if a file is open. NULL is fine. */
void disk_rows_free(struct disk_rows *r);

static inline size_t disk_rows_memory(const struct disk_rows *r)
{
    return r == NULL ? 0 : r->live.bytes + r->frozen.bytes;
}

static inline uint64_t disk_rows_disk_bytes(const struct disk_rows *r)
{
    return r == NULL ? 0 : r->file_bytes - r->hole_bytes;
}

/* All effects or none. -ERR_FORMAT, -ERR_NOMEM. */
int disk_rows_apply(struct disk_rows *r, struct slice effects);

/* The same for the effects from the offset `from` on. Unless `index` is 0, a long segment becomes a stub that names that entry. */
int disk_rows_apply_entry(struct disk_rows *r, struct slice effects, size_t from, uint64_t index);

/* Like disk_rows_apply(), but each row of a batch becomes a node. */
int disk_rows_apply_expanded(struct disk_rows *r, struct slice effects);

/* Add the rows of a snapshot's batch, whose bytes may hold anything. The live table has no node. -ERR_FORMAT, -ERR_NOMEM. */
int disk_rows_add_batch(struct disk_rows *r, struct slice batch);

/* As in struct group_disk. */
int disk_rows_get(struct disk_rows *r, struct slice key, struct slice *value);
int disk_rows_seek(struct disk_rows *r, struct slice key, struct data_row *row);
int disk_rows_next(struct disk_rows *r, struct data_row *row);
void disk_rows_omit_values(bool on);
void disk_rows_prefetch(struct disk_rows *r, const struct slice *keys, uint32_t count);

/* Does the live table delete many adjacent rows, as after FLUSHDB or the deletion of a large value? Their tombstones take little memory,
 * but only a flush frees their pages. */
bool disk_rows_deletes_garbage(struct disk_rows *r);

/* Begin a flush of all that is applied. disk_rows_flush() then starts its jobs, one per call, until
 * `flushing` is false. */
void disk_rows_freeze(struct disk_rows *r);
void disk_rows_flush(struct disk_rows *r, struct disk_flush_limits limits);

/* Start a job that merges the costly range. */
void disk_rows_merge(struct disk_rows *r, struct disk_flush_limits limits);

/* Start a job for runs_reclaim(). Call it until the pass is done. */
void disk_rows_reclaim(struct disk_rows *r, struct disk_flush_limits limits, uint64_t room);

/* There may be more to free than the pass has seen. */
void disk_rows_repeat_pass(enum disk_pass *pass);

/* Give up a flush between its jobs. Its rows and the newer ones become the live table. False without memory. */
bool disk_rows_thaw(struct disk_rows *r);

/* Start a job for one step of a scan. The file must exist. */
void disk_rows_read(struct disk_rows *r, struct disk_read *read);

/* Start the job that compaction_start() has prepared. The file must exist. The arguments are borrowed. */
void disk_rows_compact(struct disk_rows *r, const struct compaction_conf *conf,
                       const char *data_dir);

/* Start a job that turns free pages into holes, but for `keep_bytes` of them. Call it until the pass is done. */
void disk_rows_punch(struct disk_rows *r, uint64_t keep_bytes, bool is_full);

/* Start a job that deletes the file. When it is no longer busy, the caller frees the rows. */
void disk_rows_delete(struct disk_rows *r);

#endif
