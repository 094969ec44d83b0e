/* One vnode of the engine: its folder, its environment, who it is, its buffers and its counters.
 *
 * Folders below the data directory:
 *   vnodes/<partition>/    the LMDB environment
 *   vnodes/<partition>/compact/  its copy during a compaction
 *   vnodes/<partition>.id  one line of text: which vnode is expected there, its worker, and how many
 *                          commits it had when this was written; so that a folder that has vanished
 *                          is noticed and not taken for a new one
 *   vnodes/<partition>.new being made
 *   vnodes/<partition>-<id>.old being removed
 *   quarantine/            folders that could not be read, kept for people to look at
 *
 * Row "vnode" of the meta database, 72 bytes, little-endian:
 *   0   4  format             4   4  q_bits        8   4  partition     12  4  leaf_bits
 *   16  8  vnode id           24  8  reserved: dot numbers up to this may be in use
 *   32  8  inode of data.mdb  40  8  its birth time, ns
 *   48  8  horizon, ms        56  4  standing (core/available/object/horizon.h)
 *   60  4  rows that the indexes by time should have, and one, modulo 2^32; 0: not counted yet. Builds that do not
 *          count leave it as it is: then the indexes are made anew once
 *   64  8  hash64 of bytes 0..63
 * The format is 1, or 2 once the file has sorted runs.
 * 4 is added by the first flush, after which the file may have summaries and counts of live rows.
 *
 * Row "hidden", 16 bytes: the number of struct vnode_hidden, and its hash64. It is written from PROTOCOL_KEY_COUNTS on, because older
 * releases would not update it.
 *
 * A new id is taken when: the folder is made; the folder is missing though it was expected (by the .id file
 * or by commits.h); the
 * environment cannot be read (then it goes to quarantine); data.mdb is not the file that was made
 * here (a copy that came back from a backup), or it is, but has fewer commits than it once had
 * (commits.h; a copy that was written over it); the .id file is missing or names another id; a
 * record is damaged; the journal of its worker is damaged or gone, or has no end and the power was
 * cut (boot.h); a write or sync of that journal has failed (journal_guard.h); it is to issue a dot, and
 * the disk may be an old copy (core/member/start_check.h). Each start of a store has dot
 * numbers of its own (starts.h); more are reserved on disk in blocks before use, and a start never goes
 * on inside a block.
 *
 * Threads: fields are the loop's, except while `busy`, when `work` belongs to the flush thread. */
#ifndef CLOCKWISE_STORE_VNODE_H
#define CLOCKWISE_STORE_VNODE_H

#include "base/row_batch.h"
#include "core/available/object/horizon.h"
#include "store/buffer/page_buffer.h"
#include "store/compact/compaction.h"
#include "store/fs/commits.h"
#include "store/lmdb/lmdb_env.h"
#include "store/row/merkle_leaf.h"
#include "store/runs/mixed_table.h"
#include "store/runs/runs_write.h"

#include <stdatomic.h>

#define VNODE_NO_WORKER  UINT32_MAX   /* in an .id file: no journal has writes for it */
#define VNODE_DOT_BLOCK  (1ull << 20) /* dot numbers reserved at a time */
#define VNODE_TIMED_NONE 1u           /* vnode_meta.timed without any row */

#define VNODE_CLEANUP_ROWS 8192 /* that one VNODE_EXPIRE or VNODE_PURGE drops at most */

struct vnode_meta {
    uint32_t format, q_bits, partition, leaf_bits;
    uint64_t id, reserved, inode, birth_ns;
    uint64_t horizon_ms;
    uint32_t standing, timed;
    uint64_t check;
};
static_assert(sizeof(struct vnode_meta) == 72, "meta layout");

/* What the flush thread is asked to do with a vnode. */
enum {
    VNODE_FLUSH = 1,     /* write the frozen buffers */
    VNODE_RESERVE = 2,   /* another block of dot numbers */
    VNODE_RENEW = 4,     /* something was forgotten: take a new id */
    VNODE_EXPIRE = 8,    /* drop values that have expired */
    VNODE_DROP = 16,     /* close and remove */
    VNODE_WIPE = 32,     /* remove all rows: what recovery flushed was dropped later */
    VNODE_MARK = 64,     /* set standing and horizon */
    VNODE_PURGE = 128,   /* remove tombstones that the horizon has passed */
    VNODE_REBUILD = 256, /* drop rows that are damaged, make all leaf hashes anew */
    VNODE_REPLACE =
        1024, /* its file is damaged: set it aside, bring what is sound into a new one; alone */
    VNODE_NEW_ID = 512,    /* take a new id, though nothing is lost that others were promised */
    VNODE_INDEX = 2048,    /* make the indexes by time anew, drop hints that are damaged */
    VNODE_PRELOAD = 4096,  /* nothing but what follows all other work: lmdb_env_preload() */
    VNODE_COMPACT = 8192,  /* one job of its compaction, after all other work */
    VNODE_MERGE = 16384,   /* merge the sorted runs of the range `costly` */
    VNODE_RECLAIM = 32768, /* free some garbage of its sorted runs, because the disk is full */
    VNODE_RELOCK = 65536,  /* open it again with its lock file; alone */
    /* One job of the pass that adds missing summaries and counts of live rows. */
    VNODE_BACKFILL = 131072,
    VNODE_SPLIT = 262144,  /* one step of the split of its Merkle leaves */
    VNODE_APPEND = 524288, /* write the batches `appends`; alone */
};

/* One batch of store/append.h. */
struct vnode_append {
    struct vnode_append *next;
    struct row_batch rows;
    uint64_t expected_rows;
    uint8_t *left_out; /* for each row */
    int error;
};

/* What the flush thread works on and gives back. */
struct vnode_work {
    unsigned todo;
    int err;      /* of the flush: 0 or -ERR_DISKFULL */
    bool renewed; /* the id changed */
    uint64_t now_ms;
    uint8_t protocol;    /* see store_set_protocol() */
    uint32_t vnodes;     /* open in this store */
    bool hurry;          /* the buffers of the store are filling up */
    bool tight;          /* the last flush found no room */
    uint64_t keep_bytes; /* unless 0, the other free pages become holes */
    enum runs_space space;
    struct runs_place costly;
    uint64_t spare_bytes; /* by which the file may grow in order to free garbage */
    bool reclaimed;       /* no more garbage can be freed before the rows change */
    struct runs_stats runs;
    uint64_t synced_commits; /* lmdb_env_commits() at the last sync */
    /* The file's commits at the opening, if a full disk refused to sync the last of them. Otherwise 0. */
    uint64_t inherited_commits;
    uint64_t sync_lsn; /* the journal must be synced up to here before the buffers are written */
    uint64_t flushed_records, flushed_bytes, dropped, corrupt;
    uint64_t next_expiry; /* earliest in the environment, 0: none */
    uint64_t next_tomb;   /* oldest tombstone in the environment, 0: none */
    uint64_t keys, tombs, timed, file_bytes, free_bytes; /* timed: keys that expire */
    uint64_t hole_bytes;
    uint64_t object_bytes;
    uint64_t purged;
    uint64_t preload_bytes; /* a larger file is not preloaded */
    bool preloaded;         /* nothing is left of that */
    uint64_t mark_id;       /* VNODE_MARK: for the vnode with this id alone */
    uint64_t mark_horizon_ms;
    uint32_t mark_standing;
    struct lmdb_ruin ruin;     /* VNODE_REPLACE: what was there before */
    int salvage_err;           /* why not all of its sound rows were copied */
    struct lmdb_env *relocked; /* VNODE_RELOCK: the successor of `env`, or NULL */
    struct vnode_append *appends;
    struct vnode_meta meta;
    struct merkle_leaf *leaves; /* 1 << meta.leaf_bits, as of the newest commit; owned */
    struct vnode_backfill {
        struct position next;
        bool done;
    } backfill;
    /* The rows that have a live sibling, although their key does not exist: a newer sibling was deleted or has expired, or concurrent
     * removals have emptied a collection. `keys` includes them. */
    struct vnode_hidden {
        uint64_t rows; /* until it is known, only those before backfill.next */
        bool is_known;
        bool is_saved; /* the file has the number */
    } hidden;
    /* See flush_split.c. */
    struct vnode_split {
        bool is_due;                /* another VNODE_SPLIT should follow */
        struct merkle_leaf *leaves; /* 1 << bits, or NULL before the first step; owned */
        unsigned bits;
        struct position next; /* `leaves` cover the rows before it */
    } split;
};

struct vnode {
    /* What every request looks at lies together. */
    uint32_t partition;
    uint8_t q_bits;
    bool ruined;       /* its file is damaged and must not be read until it is replaced */
    bool renewing;     /* asked for a new id that is not there yet */
    bool was_in_sync;  /* at some time since it was opened, and with its present file */
    bool reading;      /* a snapshot is held; while busy, it is in the store's list of readers */
    uint32_t standing; /* enum standing */
    uint64_t horizon_ms;
    uint64_t id, next_n, reserved; /* next_n: the next dot number to give */
    struct lmdb_env *env;

    struct wbuf live, frozen;             /* objects */
    struct wbuf hints_live, hints_frozen; /* hints: data is target (16), time (8), add (1) */
    uint64_t live_lsn, frozen_lsn;        /* oldest journal record they stand for; 0: none */
    uint64_t again_lsn, again_end;        /* where the journal has the frozen ones again; 0: not */
    uint64_t live_since_us;               /* when the first live write came */
    uint64_t frozen_since_us;             /* and the first frozen one; 0: none */
    uint64_t writes;                      /* in this run, buffered ones included */
    uint64_t last_write_ms;               /* wall time of the newest; at first, of the opening */
    struct vnode *older, *newer;          /* list of vnodes with live writes, by live_lsn */
    bool listed;
    bool has_new_id; /* taken in this run, so no state that the disk has lost can have used it */
    struct change_log *change_log; /* NULL until a backup asks (store/changes.h) */

    struct page_buffer pages_live, pages_frozen;
    uint64_t last_page_lsn; /* of the newest put or removal of a page in this run */

    unsigned want; /* asked for while busy */
    bool busy;
    _Atomic bool unlinked; /* dropped: its names belong to another vnode now */
    bool asked;            /* store_flush() waits for what is frozen */
    bool awaited;          /* ... and somebody for that */
    bool replayed;         /* its buffers hold what was written in an earlier run */
    bool recovered;        /* recovery has flushed something into it */
    bool at_map_size;      /* its last write was refused because of storage.map_size */
    uint64_t retry_us;     /* after a full disk: not before this */
    struct vnode_work work;
    struct vnode *queue_next;

    /* merkle_leaf_live_spans() of each of 1 << live_bits leaves. NULL unless most rows are tombstones and all live ones are
     * counted. A row that has become live since is still in a buffer. */
    uint16_t *live_spans;
    uint32_t live_bits;
    bool wants_backfill, wants_split;
    uint64_t root; /* sum of leaves */
    uint64_t keys, tombs, timed, file_bytes, next_expiry, next_tomb;
    uint64_t hidden_rows; /* see struct vnode_hidden */
    bool knows_hidden_rows, seeks_hidden_rows;
    uint64_t free_bytes;                      /* of file_bytes, in pages that hold nothing */
    uint64_t hole_bytes;                      /* of free_bytes, which take no disk space */
    uint64_t punched_us, punched_slack_bytes; /* as of the last job that was to punch holes */
    uint64_t object_bytes;                    /* of file_bytes, in pages that hold objects */
    uint64_t late_ms; /* wall time when something last came late; at first, of the opening */
    bool purge;       /* the horizon has been confirmed since */
    uint64_t mark_id, mark_horizon_ms; /* asked for by VNODE_MARK */
    uint32_t mark_standing;
    struct vnode *reading_next;
    struct compaction compaction;
    struct runs_stats runs;
};

static inline uint64_t vnode_frozen_bytes(const struct vnode *v)
{
    return v->frozen.bytes + v->hints_frozen.bytes + v->pages_frozen.entries.bytes;
}

/* Or buffered removals of them. */
static inline bool vnode_has_pages(const struct vnode *v)
{
    return v->runs.has_collections ||
           v->pages_live.entries.count + v->pages_frozen.entries.count > 0;
}

struct vnode_conf {
    const char *data_dir;
    const char *runtime_dir; /* may be NULL */
    uint32_t worker;
    uint8_t q_bits;
    uint64_t start;     /* of this run, from starts_take() */
    bool start_unsaved; /* the disk was too full to record it, so the next run may get it again */
    uint32_t fresh_standing; /* enum standing of vnodes made where nothing was before */
    struct wbuf_pool *pool;
    struct commits *commits;
    /* By partition: files that were set aside before their vnode was open. */
    struct lmdb_ruin *ruins;
};

struct vnode_opened {
    bool created, lost, quarantined, renewed; /* what was found */
    bool adopted; /* its file has a new identity, but is no copy (identity.h) */
};

/* Open, or with create on make, the vnode of a partition. -ERR_NOTFOUND (it never existed),
 * -ERR_INVAL (it was made for another Q), -ERR_VERSION, -ERR_DISKFULL, -ERR_NOMEM, -ERR_IO. Blocks
 * for a few syncs. */
int vnode_open(struct vnode **out, const struct vnode_conf *conf, uint32_t partition, bool create,
               struct vnode_opened *found);

/* Make the vnodes of these partitions, which must have none, in a few syncs for all of them. After an error some
 * may be there. -ERR_DISKFULL, -ERR_IO, -ERR_NOFILES, -ERR_NOMEM. Blocks. */
int vnode_make_all(const struct vnode_conf *conf, const uint32_t *partitions, uint32_t count);
/* The same with a few syncs for each. */
int vnode_make_each(const struct vnode_conf *conf, const uint32_t *partitions, uint32_t count);

/* Note the sizes of this file in v->work. Outside of a transaction. */
void vnode_measure(struct vnode *v, struct lmdb_env *env);
/* Copy the counts and sizes of v->work to where the loop reads them. */
void vnode_publish_numbers(struct vnode *v);
void vnode_publish_root(struct vnode *v);

/* Discard an unfinished split of the leaves. The next flush starts it again. */
void vnode_cancel_split(struct vnode *v);

/* Close the environment, give buffers back, free. */
void vnode_close(struct vnode *v);

/* Which worker last had the vnode, from its .id file. -ERR_NOTFOUND. */
int vnode_peek_worker(const char *data_dir, uint32_t partition, uint32_t *worker);

/* Does the partition have a vnode here, as far as files say? 0, -ERR_NOTFOUND, or an error: nobody can
 * say. */
int vnode_find(const char *data_dir, uint32_t partition);

/* Remove the name of the vnode at once, so that a new one can be made; its files go to a folder
 * that vnode_remove_files() removes later. */
int vnode_unlink(struct vnode *v, const char *data_dir);
void vnode_remove_files(struct vnode *v, const struct vnode_conf *conf);

/* Remove the files of vnodes that had been unlinked when a process was killed. */
void vnode_sweep(const char *data_dir);

/* Set the damaged folder aside in quarantine and make an empty vnode with a new id in its place, in
 * v->work; v->work.ruin is what can be read of the old one. Nobody else may use v->env. -ERR_DISKFULL (try again), -ERR_IO, -ERR_NOMEM. Blocks. */
int vnode_replace(struct vnode *v, const struct vnode_conf *conf);

/* Move a vnode's folder to quarantine; the vnode is then missing. It must not be open. *ruin becomes its file. */
int vnode_set_aside(const char *data_dir, uint32_t partition, struct lmdb_ruin *ruin);

/* Seal and write the meta row inside the present write transaction. */
int vnode_put_meta(struct vnode *v, struct vnode_meta *meta);
int vnode_put_meta_in(struct lmdb_env *env, struct vnode_meta *meta);

/* Write the row "hidden" inside the present write transaction. */
int vnode_put_hidden(struct vnode *v, uint64_t rows);

/* Write the .id file for the present v->work.meta. Called after the commit that changed the id. */
int vnode_write_id(const char *data_dir, const struct vnode *v, uint32_t worker);

/* The time with which an index begins. 0 if it is empty or cannot be read. */
uint64_t vnode_first_time(struct mixed_table t);

#endif
