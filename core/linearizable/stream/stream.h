/* The entries of a stream (stream_row.h). Pure.
 *
 * A command opens a stream, changes it, and saves it. Ranks start at 0. An operation on one entry accesses
 * O(log n) rows. After a failure of the transaction, changes do nothing and reads return zeros, so loops
 * must check stream_ok(). */
#ifndef CLOCKWISE_CORE_STREAM_STREAM_H
#define CLOCKWISE_CORE_STREAM_STREAM_H

#include "core/linearizable/collection/rank_tree.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/stream/stream_id.h"

/* Approximate trimming removes whole blocks of appended entries. A block has this many item numbers, and
 * the settings may end it earlier. */
#define STREAM_BLOCK 100u

/* Trimming and XGROUP DESTROY delete up to STREAM_RECLAIM_AT_ONCE entries or rows themselves. The rest is
 * invisible garbage, of which each later stream_save() deletes STREAM_RECLAIM_LATER, and background steps the rest. */
#define STREAM_RECLAIM_AT_ONCE 10000u
#define STREAM_RECLAIM_LATER   32u

/* Like its key, it is stale once another struct for the same name is saved. It owns no memory. */
struct stream {
    struct data_txn *txn;
    struct data_key key;
    struct stream_id last_id, max_deleted_id;
    uint64_t entries_added;
    uint64_t groups, last_group, destroyed_groups;
    uint64_t last_item, trimmed;
    bool has_pieces;  /* or has had them */
    uint64_t reclaim; /* how much garbage stream_save() will delete */
    struct rank_tree tree;
};

/* Open the key in argument i. If it has another type, reply WRONGTYPE and return false. An absent key is
 * an empty stream with key.stored false. Call stream_create() before changing that. */
bool stream_open(struct data_call *call, uint32_t i, struct stream *s);
void stream_create(struct stream *s);

/* Open the stream whose head the caller has put in s->key. */
bool stream_open_head(struct data_txn *txn, struct stream *s);

/* Announce that the command will read these ranks, so that a miss fetches them together. */
static inline void stream_expect(struct stream *s, uint64_t rank, uint64_t count, bool reverse)
{
    data_txn_expect(s->txn, count);
    s->tree.expected = (struct rank_range){
        .first = s->trimmed + rank, .end = s->trimmed + rank + count, .reverse = reverse};
}

/* Write the head, which breaks a WATCH. An empty stream continues to exist. */
void stream_save(struct stream *s);

/* Delete garbage of the key with this name, and subtract the entries or rows from *most. Clients see no change.
 * Returns true if the key is a stream that has garbage left. */
bool stream_reclaim(struct data_txn *txn, struct slice name, uint64_t *most);

/* For the change stream: begin a change whose first argument is an ID; record the stream's counters. */
void stream_record(struct stream *s, enum data_op op, struct stream_id id);
void stream_record_ids(struct stream *s);

static inline uint64_t stream_length(const struct stream *s)
{
    return s->key.head.size;
}

static inline bool stream_ok(const struct stream *s)
{
    return s->txn->error == 0;
}

struct stream_id stream_id_at(struct stream *s, uint64_t rank);

/* 0-0 if the stream is empty. */
struct stream_id stream_first_id(struct stream *s);

/* Count the entries whose ID is below `id`, or at most `id`. */
uint64_t stream_count_below(struct stream *s, struct stream_id id);
uint64_t stream_count_through(struct stream *s, struct stream_id id);

bool stream_find(struct stream *s, struct stream_id id, uint64_t *rank);

/* *body is as in stream_row.h, and valid until the next row access. */
struct stream_id stream_read_entry(struct stream *s, uint64_t rank, struct slice *body);

/* Reply one entry as its ID and an array of fields and values. Returns the ID. */
struct stream_id stream_reply_entry(struct stream *s, uint64_t rank, struct resp_out *reply);

/* Reply `count` entries from `rank` on as an array, last first if `reverse`. */
void stream_reply_range(struct stream *s, uint64_t rank, uint64_t count, bool reverse,
                        struct resp_out *reply);

/* The ID must be above s->last_id. `strings` are fields and values in turn. */
void stream_append(struct stream *s, struct stream_id id, const struct slice *strings,
                   uint32_t count);

void stream_remove(struct stream *s, uint64_t rank);

/* Remove the first `count` entries. */
void stream_trim(struct stream *s, uint64_t count);

/* The rank of the first entry in the block of this one, and the rank after the last. */
uint64_t stream_block_start(struct stream *s, uint64_t rank);
uint64_t stream_block_end(struct stream *s, uint64_t rank);

/* How many entries a new block takes. */
uint32_t stream_block_entries(const struct data_txn *txn);

/* Let the next entry start a new block. */
void stream_close_block(struct stream *s);

/* The number of blocks from the first entry to the last, including any that XDEL has emptied. */
uint64_t stream_blocks(struct stream *s);

/* Add up to `most` uncounted entries to the bytes in the head (core/linearizable/data/data_count.h). */
void stream_count_entries(struct stream *s, uint64_t most);

/* The bytes in the rows of one entry. */
uint64_t stream_entry_bytes(struct stream *s, uint64_t rank);

#endif
