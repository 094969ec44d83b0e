/* A split at its *driver*, the worker that leads shard 0. For the files of this folder only. The driver doubles the
 * shards until the database has as many as its goal asks for. Each copy has all elements of its old shard, so a direct
 * split into eight would copy them seven times.
 *
 *   IDLE ──► PLANNING ──► BOOTSTRAPPING ──► COPYING ◄──► SWITCHING
 *
 *   Any phase but IDLE ──► PLANNING   the shards are not as planned, or the outcome of a switch is unknown
 *                      ──► FAILING    there is an obstacle, or no progress
 *                      ──► IDLE       the goal is reached, withdrawn or changed, or the worker no longer leads
 *
 *   phase          file               what is true
 *   PLANNING       shard_split_txn.c  The driver has no copy. It finds the next doubling, and may log a new attempt.
 *   BOOTSTRAPPING  shard_bootstrap.c  `bits` and the attempt are chosen. The new groups are gaining their voters.
 *   COPYING        shard_copy.c       Every new group has had its voters. The old shards serve all keys.
 *   SWITCHING      shard_split_txn.c  Every copy has caught up once. Clients wait while the last pages move.
 *   FAILING        shard_split_txn.c  `failure` is set, and is to replace the goal.
 *
 * SWITCHING returns to COPYING for the next doubling, or to try the same one again. shard_split.c alone changes the
 * phase, and only between transactions. The phase is not stored: a new leader of shard 0 plans again.
 *
 * PLANNING, SWITCHING and FAILING are one transaction each. Only they change the goal or the map, and they check the goal
 * under their locks. So an outdated driver does no harm. shard_source.h has the side of the shards' leaders, and
 * core/linearizable/data/data_split.h what they store. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_SPLIT_H
#define CLOCKWISE_CORE_SHARD_SHARD_SPLIT_H

#include "base/copy_throttle.h"
#include "base/token_bucket.h"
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

/*   IDLE ──► SCANNING ──► FOLLOWING
 *               └──► SKIPPED ◄──┘
 *
 *   IDLE       The pair has no run.
 *   SCANNING   No page has been complete. Several may be in flight.
 *   FOLLOWING  The pages have only changes. The next is requested when all are ingested.
 *   SKIPPED    A forced recovery has left one of the two shards behind the other. Nothing is copied.
 *
 * An INGEST without an answer is sent again. Any other failure, or shard_copy_reset(), leads to IDLE. */
enum shard_pair_state { PAIR_IDLE, PAIR_SCANNING, PAIR_FOLLOWING, PAIR_SKIPPED };

/* An old shard, and the new one that gets the upper half of its slots. */
struct shard_pair {
    enum shard_pair_state state;
    uint64_t run; /* its serial, or 0 */
    /* Counts of pages. None exceeds the one before it. */
    uint64_t requested, read, sent, ingested;
    uint64_t ignored;                      /* INGESTs in flight behind one that has failed */
    uint64_t step;                         /* of the INGEST of the next page to be read */
    uint64_t due_ms;                       /* of the next PAGE */
    struct buf pages;                      /* a queue of those that are read and not ingested */
    uint64_t queued_bytes, ingested_bytes; /* of records */
    struct shard_page_info old_shard;
    struct shard_ingest_info new_shard;
    uint64_t read_bytes;
    uint32_t source_era; /* the number of the old shard's era */
    bool caught_up;      /* the last page that was ingested is complete */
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

    struct token_bucket bandwidth; /* for the pages of rows */
    struct copy_throttle throttle;
    struct shard_bootstrap bootstrap;
    struct shard_pair pairs[LIMIT_SHARDS / 2];
};

static inline uint32_t shard_split_pairs(const struct shard_split *split)
{
    return 1u << (split->bits - 1);
}

static inline bool shard_split_has_goal(const struct shard_split *split,
                                        struct data_split_goal goal)
{
    return goal.bits == split->goal.bits && goal.ordered == split->goal.ordered;
}

static inline void shard_split_wake(struct shard_split *split)
{
    split->due_ms = split->all->set->due_ms = 0;
}

/* shard_split.c. The leader of shard 0 has read this goal. */
void shard_split_follow(struct group_replica *r, struct data_split_goal goal);

/* shard_split_txn.c: the `run` of each phase's transaction. It may be repeated, and leaves its result in split->next. */
void shard_split_run_plan(struct shard_txn *t, struct data_txn *txn);
void shard_split_run_switch(struct shard_txn *t, struct data_txn *txn);
void shard_split_run_fail(struct shard_txn *t, struct data_txn *txn);
/* When a switch that has its locks gives up waiting for the last pages. */
uint64_t shard_split_lock_deadline_ms(const struct shard_split *split);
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

#endif
