/* An intent: what a transaction across shards changes in one shard. This is a format on disk, in the log and on the wire.
 * Pure.
 *
 * It is a sequence of effects (core/linearizable/data/data_effects.h) whose keys begin with an enum shard_change. It has
 * no counts, revisions or expiry rows, because the shard goes on with other writes until it installs the intent.
 *
 *   change     rest of the key           value
 *   FLUSH      1 if keys changed before  the seed(8, little-endian)
 *   SETTINGS                             the varints of struct shard_settings, and data_row_pack_config_tail()
 *   SCRIPT     the row's key             its value
 *   ELEMENT    reference(8) suffix       the row's value; or the effect is a delete
 *   DISCARD    generation(8)             empty
 *   HEAD       enum shard_head_flags(1)  a head row, with a reference as its generation
 *   DELETE                               the key's name
 *   RECORDS                              tokens of the change stream
 *   GOAL                                 the varints of struct data_split_goal
 *   OPEN                                 those of struct shard_opening; SETTINGS follow
 *   MOVED                                those of struct shard_move; after SETTINGS
 *   MERGED                               those of struct shard_merged (shard_merge.h); after any SETTINGS
 *   HISTORY    the entry's place         an entry (shard_history.h)
 *   STAGED     id(16)                    empty; it is the first change (shard_stage.h)
 *   IMPORT                               the position of an import; only in shard 0
 *
 * A reference is twice a generation that the shard has, or 2n - 1 for the nth that the intent creates.
 *
 * A shard keeps these rows. `id` is a struct shard_id as two 8-byte numbers.
 *
 *   row       key                        value
 *   locks     0x09 0x01 id(16) chunk(4)  more(1), the varints of struct shard_prepared, the ids(16) of locked keys
 *   intent    0x09 0x02 id(16) chunk(4)  more(1), the next bytes of the intent
 *   commit    0x09 0x03 id(16)           a bit for each shard that has prepared
 *   staged    0x09 0x0b id(16)           the varints of struct shard_staged
 *
 * `more` is 1 if another chunk follows. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_INTENT_H
#define CLOCKWISE_CORE_SHARD_SHARD_INTENT_H

#include "core/linearizable/data/data_split.h"
#include "core/linearizable/data/data_txn.h"
#include "core/linearizable/shard/shard_request.h"

enum shard_change {
    SHARD_CHANGE_FLUSH = 1,
    SHARD_CHANGE_SETTINGS,
    SHARD_CHANGE_SCRIPT,
    SHARD_CHANGE_ELEMENT,
    SHARD_CHANGE_DISCARD,
    SHARD_CHANGE_HEAD,
    SHARD_CHANGE_DELETE,
    SHARD_CHANGE_RECORDS,
    SHARD_CHANGE_GOAL,
    SHARD_CHANGE_OPEN,
    SHARD_CHANGE_MOVED,
    SHARD_CHANGE_MERGED,
    SHARD_CHANGE_HISTORY,
    SHARD_CHANGE_STAGED,
    SHARD_CHANGE_IMPORT
};

enum shard_head_flags {
    SHARD_HEAD_REVISED = 1, /* the key takes a new revision */
    SHARD_HEAD_LISTED = 2   /* it is a stream with garbage */
};

enum shard_table {
    SHARD_TABLE_LOCKS = 1,
    SHARD_TABLE_INTENT,
    SHARD_TABLE_COMMIT,
    SHARD_TABLE_SPLIT = DATA_SPLIT_TABLE,
    SHARD_TABLE_MERGE,   /* shard_merge.h */
    SHARD_TABLE_HISTORY, /* shard_history.h, as are the next four */
    SHARD_TABLE_HISTORY_COUNT,
    SHARD_TABLE_HORIZON,
    SHARD_TABLE_REPORT,
    SHARD_TABLE_TORN,
    SHARD_TABLE_STAGED
};

/* As in struct data_state. announced_bits and attempt only rise. */
struct shard_settings {
    struct data_config config;
    uint64_t seed, shard_bits, ordered, announced_bits, attempt;
};

/* A new shard takes its copy as its keys, and goes on from these numbers of the old shard. */
struct shard_opening {
    uint64_t seed, revision, flushed_revision, generation, time_ms;
    uint64_t bootstrap_eras;
};

/* The old shard has lost so many keys to a new one, which begins after `revision`. */
struct shard_move {
    uint64_t shard, revision, keys, expiring;
};

struct shard_prepared {
    uint64_t age_ms, primary, primary_era;
    uint64_t modes; /* enum shard_mode */
};

/* The first `count` generations that an intent creates are those after `generation`. */
struct shard_staged {
    uint64_t epoch, generation, count;
};

#define SHARD_STAGED_MOST 1024 /* of that count */

/* clang-format off */
#define SHARD_STAGED_FIELDS(F) F(epoch) F(generation) F(count)
#define SHARD_SETTINGS_FIELDS(F) \
    F(config.maxmemory) F(config.policy) F(config.events) F(config.max_staleness_ms) F(seed) \
    F(shard_bits) F(ordered) F(announced_bits) F(attempt)
#define SHARD_OPENING_FIELDS(F) \
    F(seed) F(revision) F(flushed_revision) F(generation) F(time_ms) F(bootstrap_eras)
#define SHARD_MOVE_FIELDS(F) F(shard) F(revision) F(keys) F(expiring)
#define SHARD_PREPARED_FIELDS(F) F(age_ms) F(primary) F(primary_era) F(modes)
/* clang-format on */

VARINT_RECORD(shard_settings, SHARD_SETTINGS_FIELDS);
VARINT_RECORD(shard_opening, SHARD_OPENING_FIELDS);
VARINT_RECORD(shard_move, SHARD_MOVE_FIELDS);
VARINT_RECORD(shard_prepared, SHARD_PREPARED_FIELDS);
VARINT_RECORD(shard_staged, SHARD_STAGED_FIELDS);

/* shard_install.c. A malformed intent fails the transaction with -ERR_FORMAT. */
void shard_install(struct data_txn *txn, struct slice intent);

/* Is this the key of an ELEMENT in one of the first `count` new generations? */
bool shard_intent_may_stage(struct slice key, uint64_t count);
/* Install such changes ahead of their intent. It may be repeated. */
void shard_intent_stage(struct data_txn *txn, struct shard_id id, uint64_t count,
                        struct slice changes);
/* Make garbage of the staged elements of all transactions for which `keeps` is NULL or false. Returns whether any had some. */
bool shard_intent_discard_staged(struct data_txn *txn,
                                 bool (*keeps)(const void *arg, struct shard_id id),
                                 const void *arg);

/* By how much the intent will lower the shard's count of bytes, apart from a flush. 0 if the count will grow. */
uint64_t shard_intent_freed_bytes(struct data_txn *txn, struct slice intent);

/* The prefix of a table, or of one transaction's rows in it. */
struct slice shard_intent_table(struct data_row_key *key, enum shard_table table);
struct slice shard_intent_row(struct data_row_key *key, enum shard_table table, struct shard_id id);
/* False if it is no key of these tables. */
bool shard_intent_id(struct slice key, struct shard_id *id);

void shard_intent_put_chunk(struct data_txn *txn, enum shard_table table, struct shard_id id,
                            uint32_t chunk, const struct slice *parts, size_t count);
void shard_intent_store(struct data_txn *txn, struct shard_id id, struct slice intent);

/* Delete a prepared transaction's rows. With `install`, install its intent too. */
void shard_intent_end(struct data_txn *txn, struct shard_id id, bool install);

/* Empty if the row is missing. */
static inline struct slice shard_table_row(struct data_txn *txn, enum shard_table table)
{
    struct data_row_key key;
    struct slice value;

    return data_txn_get(txn, shard_intent_table(&key, table), &value) ? value : slice_str("");
}

#endif
