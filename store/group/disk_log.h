/* The log of a replica: a chain of records (disk_record.h) in segment files.
 *
 * The event loop lays records out in blocks, exactly as they will be on disk. A sync job writes and
 * syncs them. The blocks are also the cache of recent entries, and their descriptors are the index: an
 * evicted block keeps its descriptor, and a load job reads it back.
 *
 * The log may be as large as the rows. So an old segment is collapsed into one descriptor until someone reads it.
 *
 * A position counts the bytes of all records since the log was opened, including those found then. A segment that the start has
 * skipped counts with the size of its file. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_LOG_H
#define CLOCKWISE_STORE_GROUP_DISK_LOG_H

#include "base/buf.h"
#include "base/rand.h"
#include "core/space/space.h"
#include "store/group/disk_dir.h"
#include "store/group/disk_jobs.h"
#include "store/group/group_store.h"
#include "store/journal/journal_guard.h"

#include <sys/queue.h>

enum {
    DISK_BLOCK_BYTES = 256 << 10, /* unless one record is longer */
    DISK_SPARES = 4,
    DISK_SYNC_PARTS = 64,
    DISK_LOAD_BLOCKS = 8, /* in one load job */
    DISK_INDEXED_SEGMENTS =
        16, /* so many of the newest are not collapsed, and so many of those last read */
    DISK_STALL_US = 2000000, /* a sync that takes so long has stalled */
    DISK_NO_SLOT = -1
};

struct disk_block {
    uint64_t first; /* the index of its first entry */
    uint32_t count; /* of its entries that have not been truncated */
    uint32_t bytes;
    uint64_t position, segment, offset;
    uint64_t seed; /* of its first record */

    /* The records, or NULL. The offsets of the entries are at the end, the first entry's last. */
    uint8_t *data;
    uint32_t capacity;
    bool sealed;       /* it takes no more records */
    bool is_collapsed; /* it stands for a whole segment, and never has data */
    bool unread;       /* it was loaded, and has not been used yet */
    TAILQ_ENTRY(disk_block) cached;
};

struct disk_segment {
    uint64_t number, position;
    uint64_t used, capacity; /* records may grow the file beyond its capacity */
    uint64_t files_before;   /* the bytes of all earlier segments since the log was opened */
    /* Its first entry that has not been truncated, or all zero. The time is 0 if the start has skipped the segment. */
    struct raft_point first;
    int slot; /* the spare that it is made from, until its first sync */
};

struct disk_term {
    uint64_t first, term;
};

/* A configuration entry that was found on disk. */
struct disk_config {
    uint64_t index;
    size_t len;
    uint8_t bytes[RAFT_CONFIG_BYTES];
};

/* See disk_shared.h. */
enum disk_sync_kind { DISK_SYNC_DIRECT, DISK_SYNC_SHARED, DISK_SYNC_CHECKPOINT };

/* What the commit log knows of a member. All zero for another log. */
struct disk_member {
    uint64_t number;
    bool needs_checkpoint, leaves;
    bool is_pinned; /* it needs the commit log from the position `oldest` on */
    uint64_t oldest;
    TAILQ_ENTRY(disk_log) link, pin;
    struct disk_log *next; /* in its batch */
};

struct disk_log {
    struct disk_jobs *jobs;
    struct disk_shared *shared;
    struct disk_member member;
    bool has_ample_space; /* enough for a commit log */
    struct group_store_stats *stats;
    const char *dir;
    uint64_t segment_bytes;
    struct journal_guard guard;
    struct rand salts;

    struct disk_state state; /* after all writes so far */
    uint64_t last_time_ms;   /* of the last entry that was appended */
    uint64_t founding, chain;
    bool has_keys;

    /* Arrays, oldest first. */
    struct buf blocks;   /* of struct disk_block * */
    struct buf segments; /* of struct disk_segment */
    struct buf terms;    /* of struct disk_term */
    struct buf configs;  /* of struct disk_config; freed after the start */

    uint64_t skipped;    /* the last entry that the start has not read, or 0 */
    uint64_t unreadable; /* the last entry of a block that could not be loaded, or 0 */
    struct {
        uint64_t next; /* the number of the segment that is collapsed next */
        uint64_t expanded[DISK_INDEXED_SEGMENTS], expansions; /* a ring of segment numbers */
    } collapsed;

    TAILQ_HEAD(disk_cache, disk_block) cache; /* least recently used first */
    size_t cached_bytes;

    uint64_t end, synced; /* positions */
    uint64_t state_end;   /* the position after the last state record */
    uint64_t stored; /* up to here the segments are synced, and beyond it only the commit log */
    uint64_t sync_wanted, store_wanted;
    uint64_t
        strict_end; /* the position after the last record that must not be acknowledged early */
    uint64_t written, sync_due_us; /* of the records that were */
    int error;                     /* the log cannot be used any more */
    uint64_t retry_us;             /* of the last write, which found the disk full; otherwise 0 */
    uint64_t upkeep_us;            /* no upkeep job starts before this, after an error */

    struct disk_spare {
        uint64_t bytes; /* 0: there is no file, or a job is making it */
        bool taken;
    } spares[DISK_SPARES];
    struct disk_log_erasure {
        bool is_running;        /* no segment is recycled */
        uint8_t old_spares;     /* a bit for each slot whose file must be deleted */
        uint64_t first_segment; /* without old records; 0 until the log has moved to it */
    } erasure;
    uint64_t spare_made_us;
    uint64_t small_sync_bytes, large_sync_bytes; /* since then */
    uint64_t rested_at;                          /* `end` when the log was opened, or last rested */

    /* The jobs, each with its input and output. */
    struct {
        struct disk_job job;
        enum disk_sync_kind kind;
        struct commit_membership shared; /* for the control file */
        int fd, control_fd;
        bool dirty;                  /* `fd` has writes without a sync */
        struct disk_control control; /* as last written */
        uint64_t segment, offset, end;
        int slot;
        bool has_keys, uses_reserve;
        struct slice parts[DISK_SYNC_PARTS];
        uint32_t part_count;
        uint64_t started_us, took_us;
        int status;
        bool failed; /* the state of the file is unknown */
    } sync;
    bool synced_has_keys;
    struct {
        struct disk_job job;
        size_t at, count; /* in `blocks`, which only grows meanwhile */
        struct disk_block copies[DISK_LOAD_BLOCKS];
        struct buf index; /* of a collapsed segment: its struct disk_block * */
        int status;
    } load;
    struct {
        struct disk_job job;
        uint64_t segment; /* to recycle or delete; 0: make a new spare, or delete it for 0 bytes */
        uint64_t bytes;
        bool fills; /* a new spare with zeros */
        int slot;
        int status;
    } upkeep;
};

#define DISK_ARRAY(b, type)       ((type *)(void *)buf_head(b))
#define DISK_ARRAY_COUNT(b, type) (buf_len(b) / sizeof(type))

static inline size_t disk_log_block_count(const struct disk_log *l)
{
    return DISK_ARRAY_COUNT(&l->blocks, void *);
}

static inline struct disk_block *disk_log_block(const struct disk_log *l, size_t i)
{
    return DISK_ARRAY(&l->blocks, struct disk_block *)[i];
}

static inline size_t disk_log_segment_count(const struct disk_log *l)
{
    return DISK_ARRAY_COUNT(&l->segments, struct disk_segment);
}

static inline struct disk_segment *disk_log_segment(const struct disk_log *l, size_t i)
{
    return &DISK_ARRAY(&l->segments, struct disk_segment)[i];
}

static inline struct disk_segment *disk_log_tail(const struct disk_log *l)
{
    return disk_log_segment(l, disk_log_segment_count(l) - 1);
}

static inline uint64_t disk_segment_file_bytes(const struct disk_segment *segment)
{
    return segment->used > segment->capacity ? segment->used : segment->capacity;
}

/* The `files_before` of the next segment. */
static inline uint64_t disk_log_files_end(const struct disk_log *l)
{
    return buf_len(&l->segments) == 0
               ? 0
               : disk_log_tail(l)->files_before + disk_segment_file_bytes(disk_log_tail(l));
}

/* In memory (disk_log.c). */

void disk_log_init(struct disk_log *l, struct disk_shared *shared, const char *dir,
                   struct group_id group, uint64_t segment_bytes);
void disk_log_free(struct disk_log *l);

/* 0, or -ERR_NOMEM with the log unchanged. It allocates nothing after disk_log_reserve() for its size. */
int disk_log_append(struct disk_log *l, const struct raft_entry *entry);
int disk_log_reserve(struct disk_log *l, size_t data_bytes);

/* Without memory it sets l->error. */
void disk_log_save(struct disk_log *l, const struct disk_state *state);

/* Remove all present records from the disk. After the first call, repeat the second until it has begun a newly made segment and returns
 * true. Then raise the base to the last entry before that segment. The third returns true when the older segments are deleted. */
void disk_log_begin_erasure(struct disk_log *l);
bool disk_log_rotate(struct disk_log *l);
bool disk_log_end_erasure(struct disk_log *l);

/* The callbacks of these names in raft_host.h and group_disk.h. */
uint64_t disk_log_term_at(const struct disk_log *l, uint64_t index);
int disk_log_entry_at(struct disk_log *l, uint64_t index, struct raft_entry *out);
void disk_log_describe(const struct disk_log *l, uint64_t index, struct raft_entry *out);

/* See log_bytes in raft_host.h. */
uint64_t disk_log_bytes_from(const struct disk_log *l, uint64_t index);

/* Evict the synced blocks that end at or before entry `unneeded`, and others beyond `limit` bytes. */
void disk_log_evict(struct disk_log *l, uint64_t unneeded, size_t limit);

/* Forget the blocks before the base. Their segments can then go. */
void disk_log_prune(struct disk_log *l);

/* How many of the oldest segments have no blocks, and wait for their deletion. */
size_t disk_log_unused_segments(const struct disk_log *l);

/* Evict a synced block. */
void disk_log_drop_data(struct disk_log *l, struct disk_block *b);

/* For replay: index a record at the end of the log without keeping its bytes. One of `entry` and
 * `state` is NULL. A state with `restart` set drops all entries before it. 0 or -ERR_NOMEM. */
int disk_log_index(struct disk_log *l, const struct raft_entry *entry,
                   const struct disk_state *state, bool restart, size_t len, uint64_t seed);

/* On disk (disk_log_files.c). */

/* Start a sync of all writes so far, or let it follow the one in flight. */
void disk_log_sync(struct disk_log *l);

/* The same, but the writes reach the log's own segments: wait for l->stored. */
void disk_log_store(struct disk_log *l);

/* For the commit log: start a sync if one is needed and none is in flight; fill in the input of the sync job; do a shared sync's
 * write to the segment, in the thread of its batch; count a sync. */
void disk_log_start_sync(struct disk_log *l);
void disk_log_prepare_sync(struct disk_log *l);
void disk_log_write_unsynced(struct disk_log *l);
void disk_log_count_sync(struct group_store_stats *stats, uint64_t took_us);

/* Start the jobs that are due. Returns when to call it again. A log that is `resting` expects no writes. */
uint64_t disk_log_advance(struct disk_log *l, uint64_t now_us, const struct space *space,
                          bool resting);

/* Write and sync all records, and then the control file, which no longer names a commit log. It blocks, and no job may be busy. */
int disk_log_sync_now(struct disk_log *l);

bool disk_log_busy(const struct disk_log *l);

/* Do the existing files have room for a record of `len` bytes, and for `reserve` more? */
bool disk_log_fits(const struct disk_log *l, uint64_t len, uint64_t reserve);
uint64_t disk_log_file_bytes(const struct disk_log *l);

/* Before the sync (disk_log_early.c). */

/* Raft may take the records up to this position for synced. */
static inline uint64_t disk_log_acknowledged(const struct disk_log *l)
{
    return l->written > l->synced ? l->written : l->synced;
}

/* Raise that position to the end of the log without a sync, if that is allowed. Returns whether it has. */
bool disk_log_write_early(struct disk_log *l);

/* Start the sync of such records if it is due. Returns when to call it again. */
uint64_t disk_log_sync_early_writes(struct disk_log *l, uint64_t now_us);

/* Old entries (disk_log_load.c). */

/* Load the block at this place in l->blocks and those that follow, as far as they are not in memory. It does nothing during a load. */
void disk_log_load(struct disk_log *l, size_t at);

/* Collapse one old segment, if that is due. */
void disk_log_shrink_index(struct disk_log *l);

/* At the start (disk_log_replay.c). These block. */

struct disk_replay {
    uint64_t missing;    /* entries up to this index could not be read */
    uint64_t newest;     /* the number of the newest segment file, readable or not */
    struct buf unusable; /* uint64_t numbers of the segments whose first record is unreadable */
};

/* Index all segments. In a long log, it reads only the first record of most that end before the entry `flushed`.
 * -ERR_CORRUPT: none is readable. -ERR_VERSION, and errors of the system. The caller frees out->unusable in any case. */
int disk_log_replay(struct disk_log *l, uint64_t flushed, struct disk_replay *out);

/* Read a collapsed segment. After 0, the caller owns its descriptors in `blocks`, whose positions start at 0. */
int disk_log_replay_collapsed(const char *dir, const struct disk_block *whole, struct buf *blocks);

/* Does the replayed log end before records that were synced? */
bool disk_log_is_truncated(const struct disk_log *l, const struct disk_replay *replay,
                           const struct disk_control *control);

/* Do its entries follow this one without a gap? The entry is not before the base. */
bool disk_log_continues(const struct disk_log *l, const struct disk_replay *replay,
                        const struct raft_point *at);

/* Open the last segment for writing. Records that `control` does not show as synced are written again,
 * because a failed sync may have left them in the page cache only. */
int disk_log_resume(struct disk_log *l, const struct disk_control *control);

#endif
