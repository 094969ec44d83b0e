/* Inside of struct journal, shared by journal.c (the loop's side), journal_thread.c (the journal thread)
 * and journal_segments.c (whoever makes and removes segments) alone. */
#ifndef CLOCKWISE_STORE_JOURNAL_IMPL_H
#define CLOCKWISE_STORE_JOURNAL_IMPL_H

#include "base/buf.h"
#include "store/fs/file.h"
#include "store/journal/journal.h"
#include "store/journal/journal_file.h"
#include "store/journal/journal_guard.h"

#include <pthread.h>
#include <stdatomic.h>

enum {
    JOURNAL_RETRY_US = 1000000, /* between tries to make a segment on a full disk */
    /* Bytes of segments that somebody waits for: */
    JOURNAL_FIRST = 16 << 20, /* the first two of a run, after which they double; */
    JOURNAL_HASTY = 4 << 20,  /* one made because none was prepared */
    /* An idle worker has three files: two first segments and the reserve. Each is at most the worker's share of
     * JOURNAL_NODE, so that an empty node's disk use does not grow with its workers. */
    JOURNAL_NODE = 128 << 20,
    JOURNAL_SHARE_MIN = 1 << 20,
    JOURNAL_DORMANT = 1 << 20,      /* takes the first writes while the next segment is made */
    JOURNAL_DORMANT_FREE = 1 << 30, /* with less free space, the groups could take it all first */
    /* Of the reserve: */
    JOURNAL_RESERVE_MIN = 64 << 10,
    JOURNAL_RESERVE_MAX = 8 << 20,
    JOURNAL_RESERVE_LEAST = 8 << 10, /* what is made of the rest of another's */
};

/* A segment that is no longer written. */
struct retired {
    uint64_t sequence, last_lsn, bytes;
};

struct retired_list {
    struct retired *items;
    uint32_t count, capacity;
};

/* Records that the kernel does not have yet. */
struct batch {
    uint8_t *data;
    size_t len, capacity;
    size_t longest; /* record since it was empty */
};

/* The journal's use of the commit log. Every direct sync is a checkpoint: the copies before it are no longer needed. */
struct journal_share {
    /* Guarded by the lock. */
    size_t written_bytes; /* since the last sync began */
    struct buf written; /* those bytes, while the node has a commit log and unless `needs_direct` */
    bool needs_direct;

    /* The journal thread alone. */
    struct commit_client client;
    uint64_t member;   /* 0 while the client is attached: leaving has failed */
    uint64_t retry_us; /* after an error in joining or leaving */
    size_t bytes;      /* that the current sync posts; 0: it is direct */
    bool joins, leaves;
};

struct journal {
    struct journal_share share;
    struct {
        _Atomic bool enabled, is_unsynced;
        pthread_mutex_t lock; /* guards `stored`; it is taken before the journal's lock */
        struct journal_manifest stored;
    } manifest;
    struct journal_conf conf;
    char dir[FILE_PATH];
    struct journal_guard guard;
    char reserve_path[FILE_PATH];
    uint64_t reserve_bytes; /* of the one that there is, or is to be made */
    pthread_t thread;
    _Atomic uint64_t durable, erased;
    _Atomic uint64_t backlog;        /* bytes of the batch */
    _Atomic uint64_t retained_bytes; /* of the segments in `retained` */

    uint64_t last_sync_us; /* the journal thread alone */
    uint64_t rest_us;      /* likewise: before the next sync */
    uint64_t gathered;     /* likewise: the average of records in a sync, times AVERAGED */
    uint64_t left_from; /* likewise: with never, the oldest segment that may not have been synced */
    bool gathers;       /* likewise: the thread is a batch task */
    bool patient;       /* the loop alone */

    /* Everything below is guarded by the lock. Records are written with the lock held, so that they
     * reach the file in order; syncs, and making files, are done without it. */
    pthread_mutex_t lock;
    pthread_cond_t wake;   /* the journal thread waits for work or for a segment */
    pthread_cond_t synced; /* for journal_await_sync() */
    struct batch batch;
    uint64_t next_lsn;
    uint64_t written_lsn;  /* the kernel has it: it survives this process */
    uint64_t synced_lsn;   /* surely on disk */
    size_t promised;       /* bytes that journal_check() has promised to the next append */
    uint64_t awaited_lsn;  /* the newest record that is not patient */
    uint64_t asked_lsn;    /* the newest that journal_sync() was called for */
    uint64_t expected_lsn; /* no more than up to this is worth a rest */
    bool idle;    /* the journal thread waits to be told that something has been written, */
    bool dozing;  /* ... or until patient records are due: only others are to wake it */
    bool resting; /* ... or until there is as much as is expected */
    bool told;    /* what has been synced last, somebody has asked for */
    bool stuck;   /* the batch needs the next segment, which the journal thread goes to */
    bool stopping;
    bool starved;   /* the disk has no room for the segment that the batch needs */
    bool has_pages; /* see journal_allow_pages(); only the loop writes it */
    bool marked;    /* the newest record is a MARK */
    struct journal_file current, next; /* next.fd < 0: not prepared */
    uint64_t sequence;                 /* of the newest segment made */
    uint64_t next_bytes;               /* of the one to be made after `current` */
    bool preparing;                    /* somebody makes the next segment */
    bool claimed;                      /* it has its blocks already */
    bool dormant;                      /* see journal_activate(); only the loop writes it */
    uint64_t dormant_sequence;         /* of its small first segment, or 0 */
    bool have_reserve, full;
    struct {
        bool is_running;
        bool has_old_reserve; /* it may once have been a segment */
        uint64_t through;     /* the segments up to this one may hold old records */
    } erasure;
    enum journal_spares spares;
    struct retired_list retained, released;
    struct journal_stats stats;
};

/* Must an erasure leave the current segment? With the lock held. */
static inline bool journal_is_moving(const struct journal *j)
{
    return j->erasure.is_running && j->current.sequence <= j->erasure.through;
}

/* journal.c. All with the lock held. */

/* Make room for so many more bytes in the batch. -ERR_NOMEM. */
int journal_batch_room(struct journal *j, size_t need);
/* Append to the batch, which has room. */
uint64_t journal_append_locked(struct journal *j, enum journal_type type, uint32_t partition,
                               const struct slice *parts, int count);
/* Write as much of the batch as the current segment takes, in one call. True if that is all of it. */
bool journal_write_batch(struct journal *j);
/* Move the durable LSN on as the configuration understands it. True if it has moved. */
bool journal_advance(struct journal *j);
/* Bytes that the first record of the batch takes in a segment. */
size_t journal_first_record(const struct journal *j);
/* Bytes that the current segment takes beyond the batch. May be negative. */
int64_t journal_room(const struct journal *j);
/* Is a segment prepared that takes the record which waits for one, if any? With the lock held. */
bool journal_has_next(const struct journal *j);

/* journal_segments.c. */

/* Note a segment that is no longer written but still needed. With the lock held. */
int journal_retain(struct journal *j, uint64_t sequence, uint64_t last_lsn, uint64_t bytes);
/* Make the manifest name the retained segments and the current one, without a sync. Without the lock. */
void journal_update_manifest(struct journal *j);
/* There is no room for another segment. With the lock held. */
void journal_note_full(struct journal *j);
/* The size of the first two segments of a run. */
uint64_t journal_first_size(const struct journal_conf *conf);
/* The size of the segment that follows one of `bytes`. */
uint64_t journal_grown_size(const struct journal_conf *conf, uint64_t bytes);
/* How large the reserve is to be. Never more than a first segment, which may have to replace it. */
uint64_t journal_reserve_size(const struct journal_conf *conf);

/* journal_share.c. With the lock held: */
void journal_share_note_write(struct journal *j, struct slice records);
bool journal_share_needs_checkpoint(const struct journal *j);
void journal_share_begin(struct journal *j);
/* Then, without it: sync through the commit log. After false the caller syncs the segment. It ends the sync in both cases. */
bool journal_share_sync(struct journal *j);
void journal_share_end(struct journal *j, bool shared);

/* journal_thread.c. */
void *journal_main(void *journal);
/* Wait on `wake` for at most so long. With the lock held. */
void journal_wait_us(struct journal *j, uint64_t us);

#endif
