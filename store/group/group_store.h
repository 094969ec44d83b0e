/* The disks of linearizable databases: core/linearizable/group/group_disk.h on files and LMDB.
 * docs/internals/group-store.md gives the formats and the reasons.
 *
 * A replica lives in DATA_DIR/groups/<group>/, whichever worker owns it. A file lock keeps two processes
 * from having it open at once. */
#ifndef CLOCKWISE_STORE_GROUP_GROUP_STORE_H
#define CLOCKWISE_STORE_GROUP_GROUP_STORE_H

#include "core/linearizable/group/group_disk.h"
#include "core/linearizable/group/group_place.h"
#include "store/compact/compaction_conf.h"

/* For a worker. One thread calls these functions and the disks' callbacks. */

struct group_store;

struct group_store_conf {
    const char *data_dir;    /* must exist */
    const char *runtime_dir; /* records failed syncs (store/journal/journal_guard.h); may be NULL */
    uint64_t memory_bytes;   /* for the memory tables and log caches of all its replicas */
    bool no_compression;
    struct commit_area *commit_area; /* NULL: each replica syncs its own log */
    uint32_t worker, workers;        /* its place in that area */
    uint64_t boot; /* differs after each start of the machine; 0 if that is unknown */

    /* 0 selects the default. Other values let a test reach the bounds. */
    uint32_t flush_age_ms;   /* rows that were applied this long ago are flushed */
    uint64_t segment_bytes;  /* the size to which log segments grow */
    uint64_t keep_log_bytes; /* the most flushed log that is kept for a follower that lags */
    uint64_t snapshot_rate;  /* bytes per second, for all snapshots that it sends */
    uint64_t scrub_rate;     /* bytes per second, at least */
    uint32_t scrub_pause_ms; /* between two passes over a replica's rows */
    uint64_t btree_bytes;    /* a replica with more rows converts them to sorted runs */
    uint64_t replay_bytes;   /* so much unflushed log of all replicas starts flushes */
};

/* The arguments are copied. It touches no file and starts no thread. -ERR_NOMEM, -ERR_NOFILES;
 * -ERR_INVAL if a path is too long. */
int group_store_open(struct group_store **out, const struct group_store_conf *conf);

/* Sync and close all replicas, stop the threads and free the store. It blocks. NULL is fine. */
void group_store_close(struct group_store *s);

/* When this descriptor is readable, call group_store_next() until it returns false. The store needs no
 * timer. */
int group_store_event_fd(const struct group_store *s);

/* Call it at the end of each iteration of the event loop. The syncs that the replicas have asked for begin together. */
void group_store_submit(struct group_store *s);

/* The `open` and `close` of struct group_set_host. They do not block. Unless it returns -ERR_NOMEM,
 * each leads to one event, and the group takes no other of these calls before that event. Only an open replica can be closed. */
int group_store_open_replica(struct group_store *s, struct group_id group, uint64_t founding,
                             bool create);
void group_store_close_replica(struct group_store *s, struct group_id group, enum group_close how);

enum group_store_event_kind {
    GROUP_STORE_OPENED, /* call group_set_opened() */
    GROUP_STORE_CLOSED, /* call group_set_closed() */
    GROUP_STORE_NEWS    /* call group_set_wake() */
};

struct group_store_event {
    enum group_store_event_kind kind;
    struct group_id group;

    /* Of GROUP_STORE_OPENED. The store has logged any error but -ERR_NOTFOUND. -ERR_BUSY: another process
     * has the replica open. -ERR_VERSION: a later release wrote it. */
    int status;
    const struct group_disk *disk; /* if status is 0; valid until group_store_close_replica() */
};

/* Like a callback of each disk, this ends the validity of the slices that the disks have returned. */
bool group_store_next(struct group_store *s, struct group_store_event *out);

/* Compact the files of the rows in the background by these settings, which are copied. At first all are zero. */
void group_store_set_compaction(struct group_store *s, const struct compaction_conf *conf);

/* Change conf->snapshot_rate, from the next piece on. By default there is no limit. */
void group_store_set_snapshot_rate(struct group_store *s, uint64_t rate);

/* Change conf->memory_bytes. Each replica adapts when it next has work. */
void group_store_set_memory(struct group_store *s, uint64_t memory_bytes);

/* Say how many shards each database has. They divide its kept log, its segments and its rate of scrubbing among them. */
void group_store_set_shards(struct group_store *s,
                            const struct ring_shards shards[LIMIT_DATABASES]);

/* The replicas that have files open, or are being created. */
uint32_t group_store_replicas(const struct group_store *s);

/* With so many, it refuses to create the replica of a shard above 0, as if it had no memory, and logs an error. */
void group_store_set_most_replicas(struct group_store *s, uint64_t most);

/* Does database 0 refuse writes for lack of disk space? The replicas then free what they can. */
void group_store_set_vnodes_full(struct group_store *s, bool full);

/* The version that all members speak (core/protocol.h). It is 0 at first. */
void group_store_set_protocol(struct group_store *s, uint8_t protocol);

/* Flush all open replicas, then compact each file that has enough free pages. */
void group_store_compact(struct group_store *s);

/* When the replica has applied the entry with this index, remove all rows that are deleted by then from its files, and its log up
 * to there. It does nothing unless the replica is open. The statistics of the compaction show the progress and any failure. */
void group_store_erase(struct group_store *s, struct group_id group, uint64_t index);

/* A split has left garbage in this replica, which its leader may still be deleting. Compact the file now, and for a while at a
 * lower threshold. `trimmed`: it has lost half of its keys, which empties its pages by half and frees hardly any.
 * It does nothing if compaction runs only on request, or if the replica is not open. */
void group_store_shrink(struct group_store *s, struct group_id group, bool trimmed);

struct group_store_stats {
    /* Now, over the open replicas. */
    uint64_t replicas;
    uint64_t memory_bytes, memory_limit;
    uint64_t needed_bytes;          /* the memory_limit that the tables would fill */
    uint64_t flushing_bytes;        /* of the frozen tables */
    uint64_t replay_bytes;          /* of the log that is applied and in no flush yet */
    uint64_t log_bytes, rows_bytes; /* of files */
    uint64_t runs, garbage_bytes;   /* see struct runs_stats */

    /* Since the store was opened. */
    uint64_t syncs, entries, written_bytes; /* of the logs, including their copies */
    uint64_t shared_syncs;
    uint64_t flushes, flushed_rows;
    uint64_t applied_bytes, flushed_bytes; /* of keys and values */
    uint64_t throttled_us;                 /* during which an entry waited for memory */
    uint64_t scrubbed_rows;
    uint64_t cursor_moves;  /* seeks and steps of reads in the frozen tables and the files */
    uint64_t damaged;       /* times that a replica's rows were found damaged */
    uint64_t new_voter_ids; /* replicas that may have lost a synced write */
    uint64_t disk_full;     /* entries that admits() refused */
    uint64_t last_sync_us, max_sync_us;
    uint64_t sync_started_us; /* of the oldest unfinished sync, or 0 */

    struct compaction_stats compaction;
};

void group_store_stats(const struct group_store *s, struct group_store_stats *out);

/* An estimate of the bytes that a snapshot of this replica would have. 0 unless it is open. */
uint64_t group_store_bytes(const struct group_store *s, struct group_id group);

/* About how much larger that would be without compression. */
uint64_t group_store_saved_bytes(const struct group_store *s, struct group_id group);

/* For any process. These functions block. */

struct group_store_initial {
    struct group_id group;
    struct raft_stored stored; /* from raft_bootstrap() */
};

/* Create the replicas of a founding member, at most one for each database. After a crash each exists whole or not at all, and after 0
 * all are on disk. A replica with this founding id stays as it is, so the call can be repeated. Never
 * repeat it once a worker may have used the replicas: a lost one would return with its old voter id.
 *
 * A replica with another founding id moves to DATA_DIR/quarantine/, or is deleted if it has no keys.
 * Opening a replica does the same. -ERR_BUSY: a worker still has such a replica open. */
int group_store_bootstrap(const char *data_dir, uint64_t founding,
                          const struct group_store_initial *replicas, uint32_t count);

/* May any replica on this node hold a key or a lease? Workers may have them open. The answer is true from before
 * the first key is acknowledged until shortly after the last one is deleted, and if it is unknown. */
bool group_store_has_keys(const char *data_dir);

/* The founding id of a replica that may hold keys. -ERR_NOTFOUND if there is none. */
int group_store_founding(const char *data_dir, uint64_t *founding);

/* Make every replica take a new voter id when it is next opened. It is on disk after 0. */
int group_store_renew_voters(const char *data_dir);

#endif
