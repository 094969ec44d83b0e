/* What a shard stores of a split (docs/internals/shards.md). Pure. core/linearizable/shard/ implements this.
 *
 *   row     key         value
 *   split   0x09 0x04   the varints of struct data_split; a missing row is all zero
 *
 * state.splitting says which parts of that row matter now, so that other work need not read it. */
#ifndef CLOCKWISE_CORE_DATA_DATA_SPLIT_H
#define CLOCKWISE_CORE_DATA_DATA_SPLIT_H

#include "base/varint_record.h"
#include "core/linearizable/data/data_shard.h"

#define DATA_SPLIT_TABLE 4 /* in DATA_SPACE_INTENTS */

/* A shard's stage is state.splitting without DATA_SPLIT_HAS_GOAL.
 *
 *             ◄──BEGIN_COPY──          ──BEGIN_TRIM──►
 *   COPYING                   SETTLED                   TRIMMING
 *             ───END_COPY───►   │ ▲    ◄───END_TRIM───    │ ▲
 *                        FREEZE │ │ THAW           FREEZE │ │ THAW
 *                               ▼ │    ──BEGIN_TRIM──►    ▼ │
 *                             FROZEN                    FROZEN_UNTRIMMED
 *                                      ◄───END_TRIM───
 *
 *   SETTLED           All its keys are its own, by the bits that it has.
 *   COPYING           It is new, and has no key. A copy is under the next epoch, until that is opened or discarded.
 *   TRIMMING          It serves, and may have *foreign keys*, which have moved to another shard. The state row counts
 *                     them. Scans and backups skip them, and they expire and are evicted silently. Otherwise a key
 *                     would appear twice, or have two events.
 *   FROZEN            A forced recovery has left it behind the map. It serves no key. It reclaims no row, because the
 *                     repair reads those of an earlier epoch.
 *   FROZEN_UNTRIMMED  The same, with foreign keys.
 *
 * FREEZE, BEGIN_TRIM and END_TRIM may be repeated. */
enum data_split_stage {
    DATA_STAGE_SETTLED = 0,
    DATA_STAGE_COPYING = DATA_SPLIT_COPIES,
    DATA_STAGE_TRIMMING = DATA_SPLIT_TRIMS,
    DATA_STAGE_FROZEN = DATA_SPLIT_MERGES,
    DATA_STAGE_FROZEN_UNTRIMMED = DATA_SPLIT_MERGES | DATA_SPLIT_TRIMS
};

enum data_split_event {
    DATA_SPLIT_BEGIN_COPY,
    DATA_SPLIT_END_COPY,
    DATA_SPLIT_BEGIN_TRIM,
    DATA_SPLIT_END_TRIM,
    DATA_SPLIT_FREEZE,
    DATA_SPLIT_THAW
};

/* The only way to change the stage. The stage comes from the disk and most events from a peer. So a transition that the
 * diagram lacks is no assertion: it fails the transaction with -ERR_FORMAT, or with -ERR_CORRUPT for an unknown stage. */
void data_split_advance(struct data_txn *txn, enum data_split_event event);

/* What an operator has asked for. Shard 0 keeps it. */
struct data_split_goal {
    uint64_t bits; /* 0: no split is in progress */
    uint64_t ordered;
    uint64_t failure; /* enum data_split_failure, of the last split */
};

/* A new shard's copy of its keys. The rows are under the next epoch, where no command looks. */
struct data_split_copy {
    uint64_t coordinator, serial; /* name the run that ingests it */
    uint64_t step;                /* the next of that run */
    uint64_t keys, expiring;
};

struct data_split {
    struct data_split_goal goal;
    struct data_split_copy copy;
    uint64_t first_revision; /* of shard 0's first split record, or 0 */
    uint64_t bootstrap_eras; /* eras of the group before it opened; revisions do not count them */
    uint64_t trim_position;  /* no foreign key has an id with a lower high half */
};

/* clang-format off */
#define DATA_SPLIT_GOAL_FIELDS(F) F(bits) F(ordered) F(failure)
#define DATA_SPLIT_FIELDS(F) \
    F(goal.bits) F(goal.ordered) F(goal.failure) F(copy.coordinator) F(copy.serial) F(copy.step) \
    F(copy.keys) F(copy.expiring) F(first_revision) F(bootstrap_eras) F(trim_position)
/* clang-format on */

VARINT_RECORD(data_split_goal, DATA_SPLIT_GOAL_FIELDS);
VARINT_RECORD(data_split, DATA_SPLIT_FIELDS);

struct slice data_split_row(struct data_row_key *key);
bool data_split_decode(struct slice value, struct data_split *split);
struct data_split data_split_load(struct data_txn *txn);
void data_split_save(struct data_txn *txn, const struct data_split *split);

/* Is it a key that a split has moved to another shard? Such a key only waits for its deletion. */
static inline bool data_split_is_foreign(const struct data_txn *txn, struct slice name)
{
    return txn->state.splitting & DATA_SPLIT_TRIMS && txn->keyspace->leader != NULL &&
           data_shard_of_key(name, (uint32_t)txn->state.shard_bits) != txn->keyspace->leader->shard;
}

/* Shard 0 opens first, so a request can reach a new shard before the transaction that opens it has ended there. A command without
 * keys calls this to wait for that. False if the transaction has failed. */
static inline bool data_split_await_opening(struct data_txn *txn)
{
    return !(txn->state.splitting & (DATA_SPLIT_COPIES | DATA_SPLIT_MERGES)) ||
           data_shard_use_all_here(txn);
}

/* A new shard. Start an empty copy in place of any other. */
void data_split_begin_copy(struct data_txn *txn);
/* A page (core/linearizable/copy/group_copy.h) travels as its records, and then a zero byte and its batch, unless that is empty. */
void data_split_join_page(struct data_txn *txn, struct buf *records, struct slice batch);
/* Add such a page. A malformed one fails with -ERR_FORMAT. */
void data_split_add_records(struct data_txn *txn, struct data_split_copy *copy,
                            struct slice records);
/* Make the copy garbage, if there is one. */
void data_split_discard_copy(struct data_txn *txn);

/* The shard has just lost a half of its slots. */
void data_split_begin_trim(struct data_txn *txn);
/* A background step, like data_reclaim_step(): delete the foreign keys among the next heads. */
bool data_split_trim_step(struct data_txn *txn, uint32_t most);

#endif
