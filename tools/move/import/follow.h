/* `clockwise import --follow`: the tool is a replica of each primary of the source. docs/internals/import.md has the protocol.
 *
 *   receiver.c        a thread for each primary, which spools its snapshot and stream
 *   follow_source.c   the primaries: their addresses, slots and offsets
 *   follow_apply.c    turns a spool into the commands of each database
 *   follow_target.c   the databases: their positions, and what is deleted before a snapshot
 *   writer.c          commits each batch of a database once
 *   follow.c          the main loop, the progress and the end */
#ifndef CLOCKWISE_TOOLS_MOVE_IMPORT_FOLLOW_H
#define CLOCKWISE_TOOLS_MOVE_IMPORT_FOLLOW_H

#include "core/limits.h"
#include "tools/move/format/aof.h"
#include "tools/move/import/receiver.h"
#include "tools/move/import/writer.h"
#include "tools/move/server/sentinel.h"
#include "tools/move/server/upstream.h"

/* An offset that a primary had. The lag is the time until the target has committed it. */
struct follow_probe {
    char id[POSITION_ID_BYTES + 1]; /* empty: none is pending */
    uint64_t offset, taken_us;
    bool is_last; /* it was taken after the signal */
};

struct follow_source {
    uint16_t index;
    struct layout_address address;
    struct pipeline control; /* for INFO */
    struct receiver *receiver;
    struct receiver_status status;
    char id[POSITION_ID_BYTES + 1], previous_id[POSITION_ID_BYTES + 1]; /* in its last INFO */
    uint64_t generation; /* of the spool that is being applied */

    /* Up to here, the stream is in the writers. */
    struct source_position applied;

    /* The writers also have a part of a snapshot or of a flush, so no position may be stored. */
    bool inconsistent;
    bool has_written; /* the current transaction changes the target */
    bool has_keys;    /* the target may have keys of its slots */
    struct buf input; /* the spool after `applied` */
    uint64_t freed;   /* bytes at the start of the spool file */

    struct follow_probe probe;
    uint64_t next_probe_us, lag_us, lost_us;
    struct upstream upstream; /* of the last probe */
    bool is_orphan;           /* a replica whose link is down */
    bool has_reached_probe;
    bool holds_writes; /* in a FAILOVER that the tool cannot abort, and the user has been warned */
    bool counts_replicas; /* it has min-replicas-to-write, and the user has been warned */
    bool drained;         /* the target has all that the primary had at the signal */
};

struct follow_target {
    uint32_t source_database;
    struct writer writer;
    bool may_flush;
    bool is_used; /* the source has had keys in it; nothing is deleted from any other */
    struct position_eras eras;      /* in which the database has all its batches */
    struct source_position *stored; /* by source: what it had applied when this run began */
};

struct follow_options {
    const char *spool_directory;
    bool acknowledges, resyncs; /* see struct receiver_options */
    struct sentinel *sentinel;  /* that has named the source, or NULL */
};

struct follow {
    struct copy *copy;
    const struct follow_options *options;
    const char *name;             /* of this kind of import, for messages */
    uint64_t identity, selection; /* see struct position_header */
    int wake_fd;

    struct follow_source *sources;
    size_t source_count;
    bool is_cluster;
    uint16_t owners[LIMIT_SLOTS]; /* the index of each slot's source */

    struct follow_target targets[LIMIT_DATABASES];
    size_t target_count;
    bool resumes;          /* a database had an active import of this source */
    bool lost_source;      /* the run ends because of that, so another one may continue */
    uint64_t sentinel_us;  /* when a Sentinel was last asked */
    bool had_libraries;    /* the target had function libraries before this run */
    uint64_t renewed_us;   /* when every database last got a batch */
    struct buf unfollowed; /* uint32_t[]: the databases that have been reported */
    struct buf lacked;     /* const char *[]: likewise the translated commands */

    struct buf words, positions, position; /* scratch */
};

/* Follows c->source until a signal or a failure. Both servers are open. Returns whether another run can continue. */
bool follow_run(struct copy *c, const struct follow_options *options);

/* Applies an append-only file that has been checked, like the spool of a primary. `path` identifies it. The target is open. */
void follow_replay(struct copy *c, const struct follow_options *options, const char *path,
                   struct rdb_file *base, const struct aof *aof);

/* ---- follow_source.c ---- */

bool follow_source_find_all(struct follow *f);
void follow_source_start(struct follow *f, struct follow_source *s);
void follow_source_close(struct follow_source *s);

bool follow_source_owns(const struct follow *f, const struct follow_source *s, struct slice key);

/* Updates s->status, and reports its changes. */
void follow_source_poll(struct follow *f, struct follow_source *s);

/* Call this when all that was applied is committed. It updates the lag and `drained`. */
void follow_source_note_commit(struct follow *f, struct follow_source *s);

/* Follows a failover by Sentinel or in a Redis Cluster, and stops the copy if slots have moved. False if no node answers. */
bool follow_source_check_primaries(struct follow *f);

/* Asks the primary for the keys of a command. False only if none of them matches --match. */
bool follow_source_may_match(struct follow *f, struct follow_source *s, size_t count,
                             const struct slice *words);

/* Stops the copy if a Redis Cluster has open slots, or if its nodes disagree. */
void follow_source_require_stable(struct follow *f);

/* Stops the copy, because the primary's new snapshot may be older than the target. */
void follow_source_refuse_snapshot(struct follow *f, const struct follow_source *s);

/* ---- follow_apply.c ---- */

/* Replaces the source's keys with those of a snapshot that has been checked. */
void follow_apply_snapshot(struct follow *f, struct follow_source *s, struct rdb_file *file);

/* Applies a new snapshot, or the next part of the stream. Returns false if the spool has nothing new. */
bool follow_apply(struct follow *f, struct follow_source *s);

/* ---- follow_target.c ---- */

/* Takes the databases over, and sets the position from which each source goes on. */
bool follow_target_claim_all(struct follow *f);

/* Ends their imports, unless another run is to continue them. */
void follow_target_close_all(struct follow *f, bool keeps_positions);

/* NULL if that database of the source is not followed. */
struct follow_target *follow_target_of(struct follow *f, uint32_t source_database);

/* These three send batches. No source may be inside a transaction, unless it is `inconsistent`. */
void follow_target_send_full(struct follow *f);
void follow_target_renew_all(struct follow *f); /* if that is due */
void follow_target_commit_all(struct follow *f);

/* Stops the copy if a database may have lost batches that it had committed. It sends batches too. */
void follow_target_require_intact(struct follow *f);

/* Does the database have a key of this source, or with NULL of any? */
bool follow_target_has_keys(struct follow *f, struct follow_target *t,
                            const struct follow_source *s);

/* Deletes the keys that belong to this source. It may make the source `inconsistent`. */
void follow_target_flush(struct follow *f, struct follow_target *t, struct follow_source *s);

#endif
