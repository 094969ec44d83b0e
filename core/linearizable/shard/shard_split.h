/* A split at its driver, the worker that leads shard 0. For the files of this folder only. shard_split.c alone changes its
 * phase. shard_bootstrap.c starts the new groups, and shard_copy.c fills them. docs/internals/shards.md gives the reasons. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_SPLIT_H
#define CLOCKWISE_CORE_SHARD_SHARD_SPLIT_H

#include "core/linearizable/shard/shard_txn.h"

/* A split fails if it makes no progress for this many times request_timeout. */
#define SHARD_PATIENCE_TIMEOUTS 15

/* Forced recoveries need the remaining eras. */
#define SHARD_ATTEMPTS_MOST 64

struct shard_bootstrap {
    uint32_t attempt;
    bool owns_attempt;  /* only the driver that has logged an attempt may bootstrap shards in it */
    bool needs_attempt; /* a shard is not bootstrapped, or is of another attempt */
    uint32_t first, unready; /* shards */
    uint64_t since_ms, due_ms;
    struct {
        uint64_t first_voter; /* a voter ID, or 0 */
        bool ready;
    } shards[LIMIT_SHARDS];
};

/*   IDLE ──► READING ──► READ ──► INGESTING ──► IDLE
 *
 * Any failure but an INGEST without an answer starts a new run. A pair is SKIPPED if a forced recovery has left one of its shards
 * behind the other. */
enum shard_pair_state { PAIR_IDLE, PAIR_READING, PAIR_READ, PAIR_INGESTING, PAIR_SKIPPED };

/* An old shard, and the new one that gets the upper half of its slots. */
struct shard_pair {
    enum shard_pair_state state;
    uint64_t run;        /* its serial, or 0 */
    uint64_t page, step; /* the next PAGE and INGEST */
    uint64_t due_ms;     /* while it is IDLE or READ */
    struct buf records;  /* from READ to the end of INGESTING */
    struct shard_page_info old_shard;
    struct shard_ingest_info new_shard;
    uint64_t read_bytes;
    bool has_passed_end; /* some page was complete */
    bool caught_up;      /* the last one that was ingested is complete */
    uint64_t lock;       /* the split's `lock` when the last page was requested */
};

struct shard_split {
    struct shard_router *all;
    uint32_t database;
    uint64_t era, term; /* of its leader */
    struct data_split_goal goal;
    bool outdated; /* the goal has changed */
    enum group_split_phase phase;
    uint64_t due_ms, progress_ms;
    uint32_t setbacks; /* of the current doubling */
    enum data_split_failure failure;
    bool awaits_repair; /* its last plan has found a shard behind the map */

    struct shard_txn *txn;       /* NULL if it has none */
    enum group_split_phase next; /* as the last run of that transaction has found */

    uint8_t open_bits; /* the shards that were open before, even if they have lost their settings */
    uint8_t bits;      /* after the current doubling */

    /* While the transaction that switches has all its locks: its serial, and since when. Otherwise 0. */
    uint64_t lock, locked_ms;

    uint64_t throttled_us; /* no page of rows is requested before this time */
    struct shard_bootstrap bootstrap;
    struct shard_pair pairs[LIMIT_SHARDS / 2];
};

static inline uint32_t shard_split_pairs(const struct shard_split *split)
{
    return 1u << (split->bits - 1);
}

static inline void shard_split_wake(struct shard_split *split)
{
    split->due_ms = split->all->set->due_ms = 0;
}

/* shard_split.c. The leader of shard 0 has read this goal. */
void shard_split_follow(struct group_replica *r, struct data_split_goal goal);
/* Why a database whose shards the transaction has locked cannot be split, or DATA_SPLIT_SUCCEEDED. */
enum data_split_failure shard_split_obstacle(const struct shard_txn *t);

/* Give a shard the stored scripts of the transaction's reference shard. */
void shard_split_copy_scripts(struct data_txn *txn, struct shard_participant *participant);

/* shard_inquiry.c: the steps REPLICATED and REPAIR. */
void shard_inquiry_answer(struct group_batch *b, struct data_txn *txn,
                          const struct shard_step *step, struct resp_out *reply);

/* shard_bootstrap.c. The second returns when to call it again. */
void shard_bootstrap_begin(struct shard_split *split);
uint64_t shard_bootstrap_turn(struct shard_split *split);

/* shard_copy.c. Forget all copies. */
void shard_copy_reset(struct shard_split *split);
/* Returns when to call it again. */
uint64_t shard_copy_turn(struct shard_split *split);
/* Have all new shards ingested a complete page that was requested under this lock? Any page will do for 0. */
bool shard_copy_is_complete(const struct shard_split *split, uint64_t lock);

/* shard_source.c: the steps PAGE and INGEST. */
void shard_source_page(struct group_batch *b, struct data_txn *txn, const struct shard_step *step,
                       struct resp_out *reply);
void shard_source_ingest(struct group_batch *b, struct data_txn *txn, const struct shard_step *step,
                         struct slice records, struct resp_out *reply);
/* Is a driver reading this shard? It would have to follow each row that a trim deletes. */
bool shard_source_is_copying(const struct group_batch *b);

#endif
