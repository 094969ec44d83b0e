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
/* Add the records of a page (core/linearizable/copy/group_copy.h). Malformed ones fail with -ERR_FORMAT. */
void data_split_add_records(struct data_txn *txn, struct data_split_copy *copy,
                            struct slice records);
/* Make the copy garbage, if there is one. */
void data_split_discard_copy(struct data_txn *txn);

/* The shard has just lost a half of its slots. */
void data_split_begin_trim(struct data_txn *txn);
/* A background step, like data_reclaim_step(): delete the foreign keys among the next heads. */
bool data_split_trim_step(struct data_txn *txn, uint32_t most);

#endif
