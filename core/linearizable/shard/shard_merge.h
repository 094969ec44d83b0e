/* A shard's leader in the repair of a split that a forced recovery has undone in some shards. Those are *behind*: they have
 * fewer bits than the map. Keys go one by one to the shard that the map names, from every shard that still has them. These
 * are formats on disk and on the wire.
 *
 *   row     key         value
 *   merge   0x09 0x05   the varints of struct shard_merge; a missing row is all zero
 *
 *   step    request                                     payload of SHARD_DONE
 *   FREEZE  `number` is the database's seed             struct shard_holdings
 *   EXPORT  for each shard its `first_era`(1), a        struct shard_exported, the next cursor as a string, records as
 *           cursor; `number` is 1 for the copy          strings
 *   IMPORT  records as strings
 *
 * `bits` are those of the map. A cursor is empty at the start and at the end. Otherwise it is struct shard_cursor and the
 * suffix of an element. A record is struct shard_piece, a head row, and the suffix and value of each element, all but the
 * first as strings. A large value takes several records. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_MERGE_H
#define CLOCKWISE_CORE_SHARD_SHARD_MERGE_H

#include "core/linearizable/group/set/group_set_impl.h"
#include "core/linearizable/shard/shard_intent.h"

struct shard_merge {
    uint64_t complete_ingest; /* a hash of the last INGEST after which the copy was complete */
    /* FREEZE has set rows aside under this earlier epoch. Only a complete copy has all elements of its keys. */
    uint64_t has_copy, copy_epoch, copy_is_complete;
    uint64_t value, generation, pieces; /* a hash that names a large value, and what has arrived */
    /* An open shard had this revision when the first key of this era came. It keeps the keys that it has written since. */
    uint64_t fence_era, fence;
    uint64_t source_era, ordered; /* of a split's copy, as in its first INGEST */
};

struct shard_holdings {
    uint64_t first_era; /* it takes the keys whose revision is of this era or a later one */
    uint64_t has_copy, has_foreign_keys;
    uint64_t source_era, ordered; /* as in struct shard_merge */
};

struct shard_cursor {
    uint64_t high, low; /* the id of the next key */
    uint64_t revision, piece;
};

/* Of the heads that the page has passed, so many are the shard's own. */
struct shard_exported {
    uint64_t keys, expiring;
};

struct shard_piece {
    uint64_t number, is_last;
};

/* The value of SHARD_CHANGE_MERGED. */
struct shard_merged {
    uint64_t keys, expiring; /* at most so many are the shard's own */
    /* As in struct shard_opening, for a shard that had not opened. Otherwise 0. */
    uint64_t revision, bootstrap_eras;
};

/* clang-format off */
#define SHARD_MERGE_FIELDS(F) \
    F(complete_ingest) F(has_copy) F(copy_epoch) F(copy_is_complete) F(value) F(generation) \
    F(pieces) F(fence_era) F(fence) F(source_era) F(ordered)
#define SHARD_HOLDINGS_FIELDS(F) F(first_era) F(has_copy) F(has_foreign_keys) F(source_era) F(ordered)
#define SHARD_CURSOR_FIELDS(F) F(high) F(low) F(revision) F(piece)
#define SHARD_EXPORTED_FIELDS(F) F(keys) F(expiring)
#define SHARD_PIECE_FIELDS(F) F(number) F(is_last)
#define SHARD_MERGED_FIELDS(F) F(keys) F(expiring) F(revision) F(bootstrap_eras)
/* clang-format on */

VARINT_RECORD(shard_merge, SHARD_MERGE_FIELDS);
VARINT_RECORD(shard_holdings, SHARD_HOLDINGS_FIELDS);
VARINT_RECORD(shard_cursor, SHARD_CURSOR_FIELDS);
VARINT_RECORD(shard_exported, SHARD_EXPORTED_FIELDS);
VARINT_RECORD(shard_piece, SHARD_PIECE_FIELDS);
VARINT_RECORD(shard_merged, SHARD_MERGED_FIELDS);

struct shard_record {
    struct shard_piece piece;
    struct data_head head;
    struct slice name, inline_value, elements;
};

bool shard_merge_decode(struct slice bytes, struct shard_record *out);

/* FREEZE, EXPORT or IMPORT. Each may be executed twice. */
void shard_merge_execute(struct group_batch *b, struct data_txn *txn, const struct shard_step *step,
                         struct slice payload, struct resp_out *reply);

/* A new shard begins a copy with this INGEST. */
void shard_merge_note_source(struct data_txn *txn, const struct shard_step *step);

/* A new shard's copy is complete as it is now. */
void shard_merge_note_complete(struct data_txn *txn, const struct data_split_copy *copy);

/* Install SHARD_CHANGE_MERGED. */
void shard_merge_finish(struct data_txn *txn, struct slice value);

#endif
