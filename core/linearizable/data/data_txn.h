/* Row access within a transaction. Private to core/linearizable/data.
 *
 * A failure is sticky: afterwards reads find nothing and writes do nothing. A command therefore
 * checks for failure only to end a long loop. data_execute() discards its reply. */
#ifndef CLOCKWISE_CORE_DATA_DATA_TXN_H
#define CLOCKWISE_CORE_DATA_DATA_TXN_H

#include "core/limits.h"
#include "core/linearizable/data/data.h"
#include "core/linearizable/data/data_keyspace.h"

/* Fail the transaction with a negated enum err. The first failure is kept. */
void data_txn_fail(struct data_txn *txn, int error);

/* Count work that is like reading so many bytes. False if the transaction has failed. */
bool data_txn_charge(struct data_txn *txn, uint64_t bytes);

/* Count memory toward request_memory, until the command ends or releases it. Changed rows, scratch memory and the reply
 * count by themselves. False if the transaction has failed. */
bool data_txn_hold(struct data_txn *txn, uint64_t bytes);
void data_txn_release(struct data_txn *txn, uint64_t bytes);

/* May a string exceed LIMIT_VALUE, and a reply one message? Never in the available database. */
static inline bool data_txn_allows_large(const struct data_txn *txn)
{
    return txn->keyspace->lender == NULL;
}

static inline uint32_t data_txn_string_limit(const struct data_txn *txn)
{
    return data_txn_allows_large(txn) ? LIMIT_STRING : LIMIT_VALUE;
}

static inline uint32_t data_txn_element_limit(const struct data_txn *txn)
{
    return txn->keyspace->packs ? LIMIT_ELEMENT : LIMIT_VALUE;
}

/* The error for a string above LIMIT_VALUE, LIMIT_ELEMENT or LIMIT_STRING. */
const char *data_txn_size_error(uint32_t limit);

static inline void data_txn_depend(struct data_txn *txn, enum data_dependency dependency)
{
    struct data_leader *leader = txn->keyspace->leader;

    if (leader != NULL && leader->dependency < dependency)
        leader->dependency = dependency;
}

/* The command needs what only a leader knows. False, with the transaction failed, in a replica that serves a read. */
bool data_txn_needs_leader(struct data_txn *txn);

/* Call this regularly in a long computation, so that the host can do other work. Like a row access, it invalidates
 * earlier results and the cursor. False if the transaction has failed. */
bool data_txn_pause(struct data_txn *txn);

/* The same after work on so many bytes of the command's own. */
static inline bool data_txn_pause_after(struct data_txn *txn, size_t bytes)
{
    txn->work += bytes;
    return data_txn_pause(txn);
}

/* Announce the work on so many elements. A host that cannot pause here then starts the request again before that work, and not after it. */
void data_txn_expect(struct data_txn *txn, uint64_t elements);

/* So many bytes of a string count as an element. */
#define DATA_ELEMENT_BYTES 1024

/* Set txn->started_ns, if the host has a clock and it is still 0. The first pause does that, so short requests read no clock. */
static inline void data_txn_start_clock(struct data_txn *txn)
{
    if (txn->started_ns == 0 && txn->keyspace->execution_ns != NULL)
        txn->started_ns = txn->keyspace->execution_ns();
}

/* Make room for `len` more bytes in the effects or the changes, without copying much. */
void data_txn_grow(struct buf *b, size_t len);

/* Reads return false if there is no such row. The result is valid until the next row access. A seek
 * or next only finds a row whose key starts with `prefix`.
 *
 * A command can set txn->stops_left to bound the deleted rows that its cursor passes, in units of DATA_DELETED_ROWS. The move that
 * counts it down to 0 returns false, with the key of a deleted row in *row. The command clears it before it ends. */
bool data_txn_get(struct data_txn *txn, struct slice key, struct slice *value);
bool data_txn_seek(struct data_txn *txn, struct slice prefix, struct slice from,
                   struct data_row *row);
bool data_txn_next(struct data_txn *txn, struct slice prefix, struct data_row *row);

/* The same for a copy, which gets a flushed value as it is stored. Other values are plain. The moves of one pass must all be these. */
bool data_txn_seek_stored(struct data_txn *txn, struct slice prefix, struct slice from,
                          struct slice *key, struct stored_value *value);
bool data_txn_next_stored(struct data_txn *txn, struct slice prefix, struct slice *key,
                          struct stored_value *value);

/* Like data_txn_get(), but only its bytes count, as with data_txn_next(). For the small
 * rows of a collection, of which one command reads many. */
bool data_txn_read(struct data_txn *txn, struct slice key, struct slice *value);

/* The same for a row that probably follows the one that was read last. Consecutive calls share the cursor. */
bool data_txn_read_next(struct data_txn *txn, struct slice key, struct slice *value);

/* While this is on, the inline values of keys may read as zeros, which spares the host a disk read. So no key may be saved. */
static inline void data_txn_omit_values(struct data_txn *txn, bool on)
{
    if (txn->keyspace->leader != NULL)
        txn->keyspace->leader->omits_values = on;
}

/* Write a row whose value is the concatenation of `count` parts, or delete a row. The arguments may
 * point into the row that was read last. */
void data_txn_put(struct data_txn *txn, struct slice key, const struct slice *parts, size_t count);
void data_txn_delete(struct data_txn *txn, struct slice key);

/* Put all rows of a row batch (base/row_batch.h) as one effect, whose values stay compressed from here to each replica's runs.
 *
 *   - It means its puts. Later reads see the rows at once, and they may replace, or be replaced by, any others. A read of one
 *     decompresses it, so avoid a lookup for each row. Batches are cheapest if each follows the last one's keys.
 *   - The keys are whole row keys below DATA_ROW_HOST. They are not the state row, and no client can read them yet: waiters,
 *     the change stream and client tracking learn nothing of them.
 *   - The batch should have about ROW_BATCH_BYTES, and may have LIMIT_DATA_ROW. It is copied. Put a few rows singly instead.
 *   - A malformed batch fails the transaction with -ERR_FORMAT. No value is decompressed, and a bad one would later count as
 *     damage on all replicas. So the caller must have expanded each value that no member has written.
 *   - The caller needs no protocol gate. Until all members speak PROTOCOL_ROW_BATCHES, the rows are logged as single puts. */
void data_txn_put_batch(struct data_txn *txn, struct slice batch);

/* Delete the rows from a key up to *end as one effect. The host may lower *end, or return DATA_DECLINED or DATA_SPAN_BUSY, with
 * nothing done. `is_large`: the span is worth that, whatever the host estimates. A failure counts as DATA_DECLINED. */
int data_txn_delete_span(struct data_txn *txn, struct slice from, struct data_row_key *end,
                         bool is_large);

/* Call this after a change of txn->state alone. data_end() saves the state only after other changes. */
void data_txn_save_state(struct data_txn *txn);

static inline struct data_settings data_txn_settings(const struct data_txn *txn)
{
    return txn->keyspace->settings != NULL ? *txn->keyspace->settings : DATA_SETTINGS_DEFAULT;
}

static inline void data_txn_drop_packed_rows(struct data_txn *txn)
{
    if (txn->packed.map.count == 0)
        return;
    hashmap_free_entries(&txn->packed.map);
    txn->packed = (struct data_packed_rows){0};
}

/* Start a command or a step: its first change takes a new revision. */
static inline void data_txn_start_command(struct data_txn *txn)
{
    txn->has_revision = txn->increments = false;
    txn->inspects = txn->no_touch;
    txn->held = 0;
    data_txn_drop_packed_rows(txn);
}

/* Count values for data_adds(). A write that is never part of a move stores DATA_NEW_BYTES. */
#define DATA_NEW_BYTES ((uint64_t)1 << 40)

static inline void data_txn_count_stored(struct data_txn *txn, uint64_t bytes)
{
    txn->growth.stored++;
    txn->growth.stored_bytes += bytes;
}

static inline void data_txn_count_removed(struct data_txn *txn, uint64_t values)
{
    txn->growth.removed += values;
}

/* The hash that a row's key ends in. Fails the transaction if there is none. False if it has failed. */
bool data_txn_row_id(struct data_txn *txn, struct slice row_key, struct hash128 *id);

/* The revision of the current command's changes. */
uint64_t data_txn_revision(struct data_txn *txn);

/* Uninitialized memory, valid until the next call of this function. NULL after a failure. */
uint8_t *data_txn_scratch(struct data_txn *txn, size_t len);

#endif
