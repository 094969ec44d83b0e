/* One replica's disk, which joins its log and its rows. Private to store/group/.
 *
 *   disk_recover.c   opens and closes it, in a background thread
 *   disk_replica.c   the callbacks of struct group_disk, and the choice of background work
 *   disk_retention.c how much of the flushed log it keeps
 *   disk_stubs.c     leaves the change stream in that log, and takes it from there
 *   disk_memory.c    the memory that the replicas share
 *   disk_snapshot.c  sends snapshots
 *   disk_stage.c     receives them */
#ifndef CLOCKWISE_STORE_GROUP_DISK_REPLICA_H
#define CLOCKWISE_STORE_GROUP_DISK_REPLICA_H

#include "base/copy_throttle.h"
#include "base/log.h"
#include "base/token_bucket.h"
#include "core/linearizable/group/group_table.h"
#include "store/group/disk_log.h"
#include "store/group/disk_rows.h"
#include "store/group/disk_scrub.h"
#include "store/group/disk_shared.h"

/* Opening and closing belong to a background thread. The loop uses only the fields up to `job` then. */
enum disk_life { DISK_CLOSED, DISK_OPENING, DISK_OPEN, DISK_DRAINING, DISK_CLOSING };

enum {
    DISK_SHARD_LOG_MIN = 4 << 20
}; /* of a shard's part of the kept log, and of the unflushed log */

struct disk_sender;

enum {
    DISK_PIECE_HEAD = 18,
    DISK_PIECE_EFFECTS = 1,
    DISK_PIECE_BATCH = 2
}; /* see disk_snapshot.c */

struct disk_checkpoint {
    size_t len; /* 0: none */
    uint8_t bytes[RAFT_CHECKPOINT_BYTES];
    uint64_t commits; /* of the rows' file, once the piece is flushed */
};

/* A mark of Raft, and the position of the log that it stands for. */
struct disk_mark {
    struct raft_mark mark;
    uint64_t position;
};

/* Bytes of memory, of one replica or of all that are open. */
struct disk_usage {
    uint64_t tables, caches;
    uint64_t spares;                   /* bytes that tables keep for their growth */
    uint64_t large_bytes, large_count; /* of the live tables that exceed a replica's floor */
    uint64_t files;                    /* LMDB environments */
    uint64_t flushes, batches;         /* in progress; a batch has been applied in part */
    uint64_t pieces;                   /* of snapshots, which have not arrived yet */
    uint64_t unflushed;                /* bytes of log that are applied and in no flush yet */
    uint64_t throttled;                /* replicas */
};

/* disk_erasure.c describes these. */
enum disk_erasure_stage : uint8_t {
    DISK_ERASURE_NONE,
    DISK_ERASURE_CATCHING_UP,
    DISK_ERASURE_ROTATING,
    DISK_ERASURE_APPLYING,
    DISK_ERASURE_FLUSHING,
    DISK_ERASURE_DISCARDING,
    DISK_ERASURE_COMPACTING
};

struct disk_erasure {
    enum disk_erasure_stage stage;
    uint64_t since_us;
    uint64_t index;          /* of the entry that must be applied */
    struct raft_point point; /* the log's next base */
    uint64_t rows_id;
};

struct disk_replica {
    struct group_store *store;
    struct group_id group;
    enum disk_life life;
    uint64_t due_us; /* for disk_replica_advance() */
    bool has_news;   /* it is due at once, for the next event */
    enum group_store_event_kind event;
    bool has_files;    /* it is in the store's replica_count */
    int logged_status; /* of the last attempt to open it */

    /* The job that opens or closes it. */
    struct disk_job job;
    uint64_t founding;
    bool create;
    enum group_close closing;
    int status;
    bool renewed; /* opening gave it a new voter id */

    char dir[FILE_PATH];
    int lock_fd;
    struct group_disk disk;
    struct disk_log log;
    struct disk_rows *rows;
    struct disk_rows *retired; /* a list of rows that wait for their deletion */

    struct raft_mark synced;
    struct disk_mark in_flight, newest;
    uint64_t log_needed;
    struct raft_retention retention;
    uint64_t piece_bytes;      /* that its senders keep */
    struct disk_usage counted; /* its part of the store's sum */
    bool damaged, stalled;
    struct space space;
    uint64_t warned_until_us;    /* not 0: the log says that the disk is nearly full */
    bool dropped;                /* its rows were deleted, to make room for a snapshot */
    uint64_t refused_us;         /* when append() last found no room; 0 after a success */
    uint64_t stuck_us;           /* since when it has had no room to go on; 0: it has room */
    uint64_t punch_us;           /* no pass over the free pages begins before this */
    uint64_t next_span_us;       /* until then, another part of a deleted span may follow */
    uint64_t shrinking_until_us; /* see group_store_shrink() */

    /* What was applied since the last flush began. */
    uint64_t unflushed_bytes, first_applied_us;
    bool flush_wanted, flush_soon;
    bool starved;                 /* apply() waits for the flushes of other replicas */
    bool throttled;               /* the last apply() found no memory */
    struct copy_throttle batches; /* of the applied row batches */
    bool
        between_fragments; /* the rows hold only some fragments of a batch, so no flush may begin */
    uint64_t last_applied_us;
    bool keys_counted; /* since then */

    uint64_t stubbed_us;     /* when it last made a stub */
    uint64_t plain_until_us; /* until then it makes none, and replaces those that it has */
    struct {
        uint64_t last_index, era;
    } lost_log; /* as it was opened; the index is 0 unless its log was damaged then */

    /* The file system, as the probe job last saw it. That job also syncs the control file. */
    struct disk_measurement {
        struct file_space disk;
        uint64_t position, file_bytes; /* of the log, and of the rows on disk, at that time */
    } measured;
    struct {
        struct disk_job job;
        struct disk_measurement result;
        uint64_t data_bytes; /* of the rows and the log */
        uint64_t started_us;
        uint64_t stored; /* of the log, at that time */
        bool syncs_control;
    } probe;

    struct disk_scrub scrub;
    struct disk_erasure erasure;

    struct disk_sender *senders[LIMIT_RAFT_MEMBERS];
    size_t next_sender;    /* is the first to read */
    uint32_t sender_steps; /* of scans, since another job could use the file */

    struct disk_stage {
        uint64_t stream, pieces; /* 0: none has come since the start */
        bool ended;
        struct disk_rows *rows; /* NULL while no piece had a row */
        uint64_t due_us;        /* of the flush of their queued batches */
        uint32_t waiting;       /* pieces in their live table */
        struct copy_throttle throttle;
        enum { DISK_STAGE_SOUND, DISK_STAGE_UNVERIFIED, DISK_STAGE_VERIFYING } check;
        /* Of the last piece: of all, of the frozen table, and of the file until that one is saved. */
        struct disk_checkpoint newest, frozen, flushed;
    } stage;

    /* These may outlast the stage. */
    struct {
        struct disk_read verify;
        struct disk_job save;
        struct disk_checkpoint checkpoint;
        uint64_t rows_id;
    } stage_jobs;
};

struct group_store {
    struct group_store_conf conf; /* with the defaults filled in */
    char data_dir[FILE_PATH], runtime_dir[FILE_PATH];
    struct disk_jobs *jobs;
    struct disk_shared shared;
    struct group_store_stats stats;
    struct compaction_conf compaction;
    uint8_t protocol; /* see group_store_set_protocol() */
    bool vnodes_full; /* see group_store_set_vnodes_full() */
    uint8_t shard_bits[LIMIT_DATABASES];
    uint32_t replica_count; /* see group_store_replicas() */
    uint64_t most_replicas;
    struct log_limit shortage_log, files_log;
    struct group_table replicas; /* of struct disk_replica; its times are in microseconds */
    struct disk_usage usage;
    uint64_t throttled_since_us; /* 0: no replica waits for memory */
    uint64_t hurried_until_us;   /* see disk_snapshot_hurry(); 0 afterwards */
    bool has_starved;            /* a replica may be */
    struct token_bucket snapshot_bandwidth;

    /* group_store_next() passes once over the due replicas. */
    uint64_t pass_us; /* when that began; 0 between two passes */
    uint32_t pass_from;
};

/* disk_recover.c. Both block. */

/* 0, or an error with everything closed again. */
int disk_recover_open(struct disk_replica *r);
void disk_recover_close(struct disk_replica *r);

/* disk_replica.c */

/* Fill in r->disk after opening. */
void disk_replica_start(struct disk_replica *r);

/* Take in the results of jobs, start those that are due, and set the timer. */
void disk_replica_advance(struct disk_replica *r);

/* Have disk_replica_advance() called soon. */
void disk_replica_wake(struct disk_replica *r);

/* Flush the rows, then compact their file if it has enough free pages. */
void disk_replica_compact(struct disk_replica *r);
void disk_replica_shrink(struct disk_replica *r, bool trimmed);

bool disk_replica_busy(const struct disk_replica *r);

/* Start the next job of a flush, if it can start. Returns when to try again. */
uint64_t disk_replica_flush(const struct disk_replica *r, struct disk_rows *rows, uint64_t now_us);

/* Delete these rows once the log is synced up to its present end. NULL is fine. */
void disk_replica_retire(struct disk_replica *r, struct disk_rows *rows);

/* Write the marker of core/linearizable/group/group_everysec.h to the log, unless it has that one. */
void disk_replica_set_marker(struct disk_replica *r, uint64_t marker);

/* Close the replica and open it again, for this reason. */
void disk_replica_fail(struct disk_replica *r, const char *what, int err);

/* disk_retention.c */

/* The `retain` of struct group_disk. */
void disk_retention_set(void *context, struct raft_retention retention);

/* The newest flushed entry that begins a segment, and after which enough log remains. All zero if there is none. */
struct raft_point disk_retention_discard_point(const struct disk_replica *r);

/* Does a stub, or a member that is catching up, need this entry? With `by_anyone`, an archive or a member that is down counts too. */
bool disk_retention_is_read(const struct disk_replica *r, uint64_t index, bool by_anyone);

/* disk_erasure.c */

/* See group_store_erase(). A running erasure starts again. */
void disk_erasure_start(struct disk_replica *r, uint64_t index);

/* Returns when to call it again. */
uint64_t disk_erasure_advance(struct disk_replica *r, uint64_t now_us);

/* The flushed entry up to which the log must go now, or all zero. */
struct raft_point disk_erasure_discard_point(const struct disk_replica *r);

/* disk_stubs.c */

/* Apply the effects of a RAFT_ENTRY_DATA, as disk_rows_apply() does. */
int disk_stubs_apply(struct disk_replica *r, const struct raft_entry *entry, uint64_t now_us);

/* The `get` of struct group_disk, for a row of the change stream. */
int disk_stubs_get(struct disk_replica *r, struct slice key, struct slice *value);

/* Must the log stay from before this entry? */
bool disk_stubs_need(const struct disk_replica *r, uint64_t index);

/* A snapshot is wanted. Returns true while it must wait, because the receiver would get stubs without their log. */
bool disk_stubs_delay_snapshot(struct disk_replica *r);

uint64_t disk_stubs_advance(struct disk_replica *r, uint64_t now_us);

/* disk_memory.c */

/* Bring the store's schedule and its sum of memory up to date with the replica. */
void disk_replica_account(struct disk_replica *r);

uint64_t disk_replica_memory(const struct disk_replica *r);

/* Is there no room for more rows in memory? */
bool disk_replica_tables_full(const struct disk_replica *r, const struct disk_rows *rows);

/* The memory of all replicas, with this one's as it is now. */
struct disk_usage disk_memory_usage(const struct disk_replica *r);
uint64_t disk_memory_table_budget(const struct group_store *s);

/* Must this entry, which continues no batch, wait for other replicas? */
bool disk_memory_must_yield(const struct disk_replica *r, const struct raft_entry *entry);
bool disk_memory_needs_flush(const struct disk_replica *r);

/* The limit of a flush's transaction. */
size_t disk_memory_txn_bytes(const struct disk_replica *r);
bool disk_memory_flushes_gently(const struct disk_replica *r);
void disk_memory_trim_cache(struct disk_replica *r);

/* Free some of the memory of flushed tables. Returns true if there is more. */
bool disk_memory_trim_spares(struct disk_replica *r);

/* Fill in the limit, the need, the log to replay and the time throttled. */
void disk_memory_stats(const struct group_store *s, struct group_store_stats *out);

/* How much more log it would keep for a member that makes progress. */
uint64_t disk_retention_room(const struct disk_replica *r);

/* disk_snapshot.c */

/* A snapshot waits for background work. For a while no thread yields its CPU, which would starve it on a busy host. */
void disk_snapshot_hurry(struct disk_replica *r);
void disk_snapshot_callbacks(struct raft_host *host);
uint64_t disk_snapshot_advance(struct disk_replica *r, uint64_t now_us);
uint64_t disk_snapshot_bytes(const struct disk_replica *r);
/* About how many bytes its pieces would have. */
uint64_t disk_snapshot_sent_bytes(const struct disk_replica *r);
/* The `snapshot_bytes` of struct group_disk. */
uint64_t disk_snapshot_watch_bytes(void *context);
void disk_snapshot_free(struct disk_replica *r);

/* disk_stage.c */

/* Open the rows of an interrupted snapshot, unless they are unusable or `suspect`. It blocks. 0 or -ERR_VERSION. */
int disk_stage_open(struct disk_replica *r, bool suspect);
void disk_stage_callbacks(struct raft_host *host);
uint64_t disk_stage_advance(struct disk_replica *r, uint64_t now_us);
void disk_stage_discard(struct disk_replica *r);
/* The `drop_rows` of struct group_disk. */
bool disk_stage_make_room(void *context, uint64_t snapshot_bytes);

static inline uint64_t disk_min(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static inline uint64_t disk_max(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

/* A replica's part of a budget of its database. It is at least `least`, unless the whole is less. */
static inline uint64_t disk_share(const struct disk_replica *r, uint64_t whole, uint64_t least)
{
    return disk_max(whole >> r->store->shard_bits[group_database(r->group)],
                    disk_min(whole, least));
}

#endif
