/* One replica's disk, which joins its log and its rows. Private to store/group/.
 *
 *   disk_recover.c   opens and closes it, in a background thread
 *   disk_replica.c   the callbacks of struct group_disk, and the choice of background work
 *   disk_snapshot.c  sends and receives snapshots */
#ifndef CLOCKWISE_STORE_GROUP_DISK_REPLICA_H
#define CLOCKWISE_STORE_GROUP_DISK_REPLICA_H

#include "store/group/disk_log.h"
#include "store/group/disk_rows.h"

/* Opening and closing belong to a background thread. The loop reads only `life`, `group` and `job` then. */
enum disk_life { DISK_OPENING, DISK_OPEN, DISK_DRAINING, DISK_CLOSING };

struct disk_sender;

/* A mark of Raft, and the position of the log that it stands for. */
struct disk_mark {
    struct raft_mark mark;
    uint64_t position;
};

struct disk_replica {
    struct group_store *store;
    uint32_t group;
    enum disk_life life;
    char dir[FILE_PATH];
    int lock_fd;

    /* The job that opens or closes it. */
    struct disk_job job;
    uint64_t founding;
    bool create, remove;
    int status;
    bool renewed; /* opening gave it a new voter id */

    struct group_disk disk;
    struct disk_log log;
    struct disk_rows *rows;
    struct disk_rows *retired; /* a list of rows that wait for their deletion */

    struct raft_mark synced;
    struct disk_mark in_flight, newest;
    uint64_t log_needed;
    uint64_t due_us; /* for disk_replica_advance() */
    bool damaged, stalled;
    bool low_on_space, warned;

    /* What was applied since the last flush began. */
    uint64_t unflushed_bytes, first_applied_us;
    bool flush_wanted;
    bool between_parts; /* the rows hold only some parts of a batch, so no flush may begin */
    uint64_t last_applied_us;
    bool keys_counted; /* since then */

    /* The file system, as the probe job last saw it. That job also syncs the control file. */
    struct disk_space {
        uint64_t free_bytes, total_bytes;
        uint64_t position, file_bytes; /* of the log and the rows at that time */
    } space;
    struct {
        struct disk_job job;
        struct disk_space space;
        uint64_t at_us;
    } probe;

    struct {
        struct disk_read read;
        bool started;
        uint64_t at_us;
    } scrub;

    struct disk_sender *senders[LIMIT_RAFT_MEMBERS];
    struct disk_stage {
        uint64_t stream, pieces; /* 0: nothing is staged */
        bool ended;
        struct disk_rows *rows; /* NULL while no piece had a row */
    } stage;
};

struct group_store {
    struct group_store_conf conf; /* with the defaults filled in */
    char data_dir[FILE_PATH], runtime_dir[FILE_PATH];
    struct disk_jobs *jobs;
    struct group_store_stats stats;
    struct compaction_conf compaction;
    struct disk_replica *replicas[LIMIT_DATABASES];
    uint64_t snapshot_us; /* no piece is read before this */

    /* Events that wait, one bit for each group. */
    uint32_t opened, closed, news;
    int open_status[LIMIT_DATABASES];
    bool collected; /* group_store_next() has looked for new ones */
};

/* disk_recover.c. Both block. */

/* 0, or an error with everything closed again. */
int disk_recover_open(struct disk_replica *r);
void disk_recover_close(struct disk_replica *r);
void disk_recover_measure(const struct disk_replica *r, struct disk_space *space);

/* disk_replica.c */

/* Fill in r->disk after opening. */
void disk_replica_start(struct disk_replica *r);

/* Take in the results of jobs, start those that are due, and set the timer. */
void disk_replica_advance(struct disk_replica *r);

/* Have disk_replica_advance() called soon. */
void disk_replica_wake(struct disk_replica *r);

/* Flush the rows, then compact their file if it has enough free pages. */
void disk_replica_compact(struct disk_replica *r);

bool disk_replica_busy(const struct disk_replica *r);
uint64_t disk_replica_memory(const struct disk_replica *r);

/* Is there no room for more rows in memory? */
bool disk_replica_tables_full(const struct disk_replica *r, const struct disk_rows *rows);

/* Start the next job of a flush, if it can start. Returns when to try again. */
uint64_t disk_replica_flush(const struct disk_replica *r, struct disk_rows *rows, uint64_t now_us);

/* Delete these rows once the log is synced up to its present end. NULL is fine. */
void disk_replica_retire(struct disk_replica *r, struct disk_rows *rows);

/* Close the replica and open it again, for this reason. */
void disk_replica_fail(struct disk_replica *r, const char *what, int err);

/* disk_snapshot.c */

void disk_snapshot_callbacks(struct raft_host *host);
uint64_t disk_snapshot_advance(struct disk_replica *r, uint64_t now_us);
void disk_snapshot_unstage(struct disk_replica *r);
void disk_snapshot_free(struct disk_replica *r);

static inline uint64_t disk_min(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static inline uint64_t disk_max(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static inline bool disk_config_newer(const struct raft_config *a, const struct raft_config *b)
{
    return a->era != b->era ? a->era > b->era : a->index > b->index;
}

#endif
