/* Transactions: the state row, the work limits, and the only calls of the keyspace's row callbacks
 * on a leader. Every write goes to the keyspace and to the effects. Pure. */
#include "core/linearizable/data/data_txn.h"

#include "base/check.h"
#include "base/err.h"
#include "base/row_batch.h"
#include "core/limits.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/data/data_shard.h"

#define COUNTER_MAX (((uint64_t)1 << DATA_COUNTER_BITS) - 1)

#define GROW_ONCE_BYTES ((size_t)1 << 20)

/* A changed row is in the effects and in the host's memory, where it takes this much besides its bytes. */
#define ROW_OVERHEAD 128

/* A transaction tries to rewrite rows once its rows take this many times pause_work. */
#define REWRITE_PAUSES 16

#define TOO_MUCH_MEMORY                                                                            \
    "ERR the command or transaction needs more memory than limits.request_memory; nothing was "    \
    "changed. Split it up, or raise the limit"
#define ROW_TOO_LONG                                                                               \
    "ERR an element exceeds maximum allowed size (33554432 bytes); nothing was changed"

/* A job queue that moves a job also writes its lock, some fields and an event. */
#define STORED_PER_MOVE 8

static void fail_with(struct data_txn *txn, int error, const char *text)
{
    ASSERT(error < 0);
    if (txn->error != 0)
        return;
    txn->error = error;
    txn->failure = text;
}

static const char *failure_text(int error)
{
    switch (-error) {
    case ERR_CORRUPT:
        return "ERR this replica's data is damaged; nothing was changed";
    case ERR_VERSION:
        return "ERR this database was written by a newer version; nothing was changed";
    case ERR_LIMIT:
        return DATA_TOO_MUCH;
    case ERR_EXISTS:
        return "ERR another key has the same hash; nothing was changed. Use a different key name";
    case ERR_LOCKED:
        return "TRYAGAIN a transaction across shards has locked a key; nothing was changed";
    case ERR_NOMEM:
        return "OOM the server is out of memory; nothing was changed";
    default:
        return "ERR the storage engine failed; nothing was changed";
    }
}

void data_txn_fail(struct data_txn *txn, int error)
{
    fail_with(txn, error, failure_text(error));
}

const char *data_txn_size_error(uint32_t limit)
{
    static_assert(LIMIT_VALUE == 8388608 && LIMIT_ELEMENT == 134217728 &&
                  LIMIT_STRING == 536870912);
    return limit == LIMIT_VALUE     ? "ERR string exceeds maximum allowed size (8388608 bytes)"
           : limit == LIMIT_ELEMENT ? "ERR string exceeds maximum allowed size (134217728 bytes)"
                                    : "ERR string exceeds maximum allowed size (536870912 bytes)";
}

bool data_txn_needs_leader(struct data_txn *txn)
{
    if (txn->keyspace->leader != NULL && txn->keyspace->leader->follows)
        data_txn_fail(txn, -ERR_UNAVAILABLE);
    return txn->error == 0;
}

bool data_txn_charge(struct data_txn *txn, uint64_t bytes)
{
    txn->work += bytes;
    txn->bytes_read += bytes;
    if (txn->bytes_read > txn->read_limit)
        data_txn_fail(txn, -ERR_LIMIT);
    return txn->error == 0;
}

/* Memory. */

static uint64_t memory_of(const struct data_txn *txn)
{
    uint64_t bytes = txn->request_bytes + txn->row_memory + txn->held + txn->scratch.capacity +
                     buf_len(&txn->element);

    /* The host copies the changes into rows. */
    if (data_change_is_on(txn))
        bytes += 2 * (buf_len(txn->changes.out) - txn->changes.start);
    if (txn->reply != NULL)
        bytes += resp_len(txn->reply);
    if (txn->command_reply != NULL && txn->command_reply != txn->reply)
        bytes += resp_len(txn->command_reply);
    return bytes;
}

/* Before PROTOCOL_MESSAGE_PIECES, the reply to a client that has waited travels in one message. */
static bool reply_has_pieces(const struct data_txn *txn)
{
    return data_txn_allows_large(txn) &&
           (txn->keyspace->packs || txn->wait == NULL || !txn->wait->woken);
}

uint64_t data_reply_limit(const struct data_txn *txn)
{
    uint64_t bytes = reply_has_pieces(txn) ? data_txn_settings(txn).reply_bytes : 0;

    ASSERT(bytes <= LIMIT_GROUP_LARGE);
    return bytes > LIMIT_GROUP_REPLY ? bytes : LIMIT_GROUP_REPLY;
}

bool data_admit(struct data_txn *txn, uint64_t bytes)
{
    uint64_t most = data_txn_settings(txn).request_memory;

    most = most != 0 ? most : LIMIT_DATA_MEMORY;
    if ((bytes > most || memory_of(txn) > most - bytes) && !txn->installs)
        fail_with(txn, -ERR_LIMIT, txn->keyspace->lender != NULL ? DATA_TOO_MUCH : TOO_MUCH_MEMORY);
    if (txn->reply != NULL && resp_len(txn->reply) > LIMIT_GROUP_REPLY &&
        resp_len(txn->reply) > data_reply_limit(txn))
        fail_with(txn, -ERR_LIMIT, reply_has_pieces(txn) ? DATA_REPLY_TOO_LONG : DATA_TOO_MUCH);
    return txn->error == 0;
}

bool data_txn_hold(struct data_txn *txn, uint64_t bytes)
{
    txn->held += bytes;
    return bytes < DATA_CHUNK ? txn->error == 0 : data_admit(txn, 0);
}

void data_txn_release(struct data_txn *txn, uint64_t bytes)
{
    ASSERT(bytes <= txn->held);
    txn->held -= bytes;
}

/* Pauses. Memory only grows by work, so each pause checks it. */

/* Counts one access. */
static bool pause_is_due(struct data_txn *txn)
{
    txn->work += DATA_ACCESS_WORK;
    return txn->work >= txn->keyspace->pause_work && txn->error == 0;
}

/* Returns whether the host's slices and cursor have become invalid. */
static bool pause_now(struct data_txn *txn)
{
    const struct data_keyspace *keyspace = txn->keyspace;

    data_txn_start_clock(txn);
    if (keyspace->leader != NULL)
        keyspace->leader->memory = memory_of(txn);
    int rc = data_admit(txn, 0) && keyspace->pause != NULL
                 ? keyspace->pause(keyspace->context, txn->work)
                 : 0;

    txn->work = 0;
    if (rc < 0)
        data_txn_fail(txn, rc);
    if (rc == DATA_PAUSED)
        txn->cursor.len = 0;
    return rc == DATA_PAUSED;
}

bool data_txn_pause(struct data_txn *txn)
{
    if (pause_is_due(txn))
        pause_now(txn);
    return txn->error == 0;
}

void data_txn_expect(struct data_txn *txn, uint64_t elements)
{
    struct data_leader *leader = txn->keyspace->leader;

    if (leader == NULL || leader->short_elements == 0 || leader->txn != txn || txn->error != 0)
        return;
    leader->is_long = elements >= leader->short_elements;
    if (leader->is_long)
        data_txn_fail(txn, -ERR_AGAIN);
    else
        leader->short_elements -= (uint16_t)elements;
}

/* The key may point into the previous row, so it moves to *copy first. */
static bool pause_with_key(struct data_txn *txn, struct slice *key, struct data_row_key *copy)
{
    if (!pause_is_due(txn))
        return false;
    copy->len = 0;
    *key = data_row_add_bytes(copy, *key);
    return pause_now(txn);
}

static void fail_read(struct data_txn *txn, int rc)
{
    if (rc == -ERR_COLD && txn->error == 0)
        data_probe_ahead(txn, txn->keyspace);
    data_txn_fail(txn, rc);
}

static bool found(struct data_txn *txn, int rc)
{
    if (rc != 0 && rc != -ERR_NOTFOUND)
        fail_read(txn, rc);
    return rc == 0;
}

bool data_txn_read(struct data_txn *txn, struct slice key, struct slice *value)
{
    const struct data_keyspace *keyspace = txn->keyspace;
    struct data_row_key copy;

    pause_with_key(txn, &key, &copy);
    txn->cursor.len = 0;
    return data_txn_charge(txn, key.len) &&
           found(txn, keyspace->get(keyspace->context, key, value)) &&
           data_txn_charge(txn, value->len);
}

bool data_txn_get(struct data_txn *txn, struct slice key, struct slice *value)
{
    txn->accesses++;
    return txn->error == 0 && data_txn_read(txn, key, value);
}

/* Go on from a deleted row, with pauses. Returns the keyspace's last result. */
static int pass_deleted_rows(struct data_txn *txn, struct slice prefix, struct data_row *row)
{
    const struct data_keyspace *keyspace = txn->keyspace;
    int rc = DATA_DELETED;

    while (rc == DATA_DELETED) {
        struct slice at = row->key;
        struct data_row_key copy;

        txn->work += (uint64_t)DATA_DELETED_ROWS * DATA_ACCESS_WORK;
        if (!slice_has_prefix(at, prefix) || (txn->stops_left > 0 && --txn->stops_left == 0))
            return -ERR_NOTFOUND;
        bool paused = pause_with_key(txn, &at, &copy);

        if (txn->error != 0)
            return txn->error;
        rc = paused ? keyspace->seek(keyspace->context, at, row)
                    : keyspace->next(keyspace->context, row);
    }
    return rc;
}

/* Complete a move of the cursor that has returned `rc`. */
static bool accept_row(struct data_txn *txn, struct slice prefix, int rc, struct data_row *row)
{
    txn->cursor.len = 0;
    if (!found(txn, rc == DATA_DELETED ? pass_deleted_rows(txn, prefix, row) : rc))
        return false;
    txn->cursor = row->key;
    return slice_has_prefix(row->key, prefix) &&
           data_txn_charge(txn, row->key.len + row->value.len);
}

bool data_txn_seek(struct data_txn *txn, struct slice prefix, struct slice from,
                   struct data_row *row)
{
    const struct data_keyspace *keyspace = txn->keyspace;
    struct data_row_key copy, kept;

    pause_with_key(txn, &from, &copy);
    if (keyspace->shared != NULL && data_shared_has_changed_nodes(keyspace->shared) &&
        txn->error == 0) {
        kept.len = 0;
        from = data_row_add_bytes(&kept, from);
        found(txn, keyspace->leader->store_slots(keyspace));
    }
    txn->accesses++;
    return txn->error == 0 &&
           accept_row(txn, prefix, keyspace->seek(keyspace->context, from, row), row);
}

bool data_txn_next(struct data_txn *txn, struct slice prefix, struct data_row *row)
{
    const struct data_keyspace *keyspace = txn->keyspace;
    struct slice at = txn->cursor;
    struct data_row_key copy;

    if (pause_with_key(txn, &at, &copy) && txn->error == 0 &&
        !(found(txn, keyspace->seek(keyspace->context, at, row)) && slice_equal(row->key, at)))
        data_txn_fail(txn, -ERR_CORRUPT);
    return txn->error == 0 && accept_row(txn, prefix, keyspace->next(keyspace->context, row), row);
}

bool data_txn_read_next(struct data_txn *txn, struct slice key, struct slice *value)
{
    struct data_row row;

    if (!(txn->cursor.len > 0 ? data_txn_next(txn, key, &row)
                              : data_txn_seek(txn, key, key, &row)) ||
        row.key.len != key.len)
        return data_txn_read(txn, key, value);
    *value = row.value;
    return true;
}

/* The disk's cursor may be ahead of a row that the leader has in memory. */
static bool end_stored_move(struct data_txn *txn, bool found, const struct data_row *row,
                            struct slice *key, struct stored_value *value)
{
    const struct slice last = txn->last_copied.bytes;

    txn->copied = NULL;
    *key = row->key;
    *value = row->value.data == last.data && row->value.len == last.len
                 ? txn->last_copied
                 : stored_value_plain(row->value);
    return found;
}

bool data_txn_seek_stored(struct data_txn *txn, struct slice prefix, struct slice from,
                          struct slice *key, struct stored_value *value)
{
    struct data_row row = {0};

    txn->copied = &txn->last_copied;
    return end_stored_move(txn, data_txn_seek(txn, prefix, from, &row), &row, key, value);
}

bool data_txn_next_stored(struct data_txn *txn, struct slice prefix, struct slice *key,
                          struct stored_value *value)
{
    struct data_row row = {0};

    txn->copied = &txn->last_copied;
    return end_stored_move(txn, data_txn_next(txn, prefix, &row), &row, key, value);
}

/* Growing step by step would copy megabytes between two pauses. Unused room takes no memory. */
void data_txn_grow(struct buf *b, size_t len)
{
    if (buf_len(b) + len > GROW_ONCE_BYTES && b->capacity - b->end < len + DATA_CHUNK &&
        b->capacity < LIMIT_DATA_EFFECTS)
        (void)buf_reserve(b, LIMIT_DATA_EFFECTS);
}

/* A large command changes the nodes of a tree again and again. Keeping each version would multiply its memory. */
static bool rewrite_row(struct data_txn *txn, const struct data_effect *effect)
{
    const struct data_keyspace *keyspace = txn->keyspace;

    return keyspace->rewrite != NULL && effect->kind == DATA_EFFECT_PUT &&
           txn->row_memory > REWRITE_PAUSES * (uint64_t)keyspace->pause_work &&
           keyspace->rewrite(keyspace->context, effect->row.key, effect->row.value);
}

static void change_row(struct data_txn *txn, enum data_effect_kind kind, struct slice key,
                       const struct slice *parts, size_t count)
{
    const struct data_keyspace *keyspace = txn->keyspace;
    struct data_effect effect;
    size_t len = 0, before = buf_len(txn->effects);

    if (txn->error != 0)
        return;
    txn->accesses++;
    txn->cursor.len = 0;
    for (size_t i = 0; i < count; i++)
        len += parts[i].len;
    if (len > LIMIT_DATA_ROW) {
        fail_with(txn, -ERR_LIMIT, ROW_TOO_LONG);
        return;
    }
    txn->work += len;
    data_txn_grow(txn->effects, len);
    /* The host gets the copy in the effects, so both always hold the same bytes. */
    int rc = data_effects_add(txn->effects, kind, key, parts, count, &effect);

    if (rc == 0 && !data_txn_pause(txn))
        return;
    if (rc == 0 && rewrite_row(txn, &effect)) {
        buf_truncate(txn->effects, before);
        return;
    }
    txn->row_memory += 2 * (key.len + len) + ROW_OVERHEAD;
    if (rc == 0 && kind == DATA_EFFECT_PUT)
        rc = keyspace->put(keyspace->context, effect.row.key, effect.row.value);
    else if (rc == 0)
        rc = keyspace->del(keyspace->context, effect.row.key);
    if (rc != 0)
        data_txn_fail(txn, rc);
}

void data_txn_put(struct data_txn *txn, struct slice key, const struct slice *parts, size_t count)
{
    change_row(txn, DATA_EFFECT_PUT, key, parts, count);
}

void data_txn_delete(struct data_txn *txn, struct slice key)
{
    change_row(txn, DATA_EFFECT_DELETE, key, NULL, 0);
}

static int put_expanded(void *txn, const struct data_effect *put)
{
    data_txn_put(txn, put->row.key, &put->row.value, 1);
    return ((struct data_txn *)txn)->error;
}

void data_txn_put_batch(struct data_txn *txn, struct slice batch)
{
    const struct data_keyspace *keyspace = txn->keyspace;
    struct data_effect effect = {.kind = DATA_EFFECT_BATCH};
    struct buf encoded = {0};
    struct row_batch rows;

    if (batch.len > LIMIT_DATA_ROW + ROW_BATCH_BYTES / 2 || row_batch_open(&rows, batch) != 0 ||
        (rows.rows > 0 &&
         (rows.first.data[0] <= DATA_SPACE_STATE || rows.last.data[0] >= DATA_ROW_HOST)))
        data_txn_fail(txn, -ERR_FORMAT);
    else if (rows.rows > 0)
        effect.row = (struct data_row){rows.first, batch};
    if (txn->error != 0 || effect.row.key.len == 0)
        return;
    int rc = keyspace->put_batch != NULL ? keyspace->put_batch(keyspace->context, &effect)
                                         : DATA_DECLINED;

    if (rc == 0) {
        txn->accesses++;
        txn->row_memory += 2 * batch.len;
        rc = data_effects_append(txn->effects, &effect);
    } else if (rc == DATA_DECLINED && (rc = data_effects_append(&encoded, &effect)) == 0) {
        rc = data_effects_expand(buf_slice(&encoded), put_expanded, txn);
    }
    buf_free(&encoded);
    if (rc != 0)
        data_txn_fail(txn, rc);
}

int data_txn_delete_span(struct data_txn *txn, struct slice from, struct data_row_key *end,
                         bool is_large)
{
    const struct data_keyspace *keyspace = txn->keyspace;

    ASSERT(slice_compare(from, data_row_slice(end)) < 0);
    if (txn->error != 0 || keyspace->delete_span == NULL)
        return DATA_DECLINED;
    int rc = keyspace->delete_span(keyspace->context, from, end, is_large);

    if (rc == 0)
        rc = data_effects_append(txn->effects, &(struct data_effect){DATA_EFFECT_DELETE_SPAN,
                                                                     {from, data_row_slice(end)}});
    if (rc < 0)
        data_txn_fail(txn, rc);
    return rc < 0 ? DATA_DECLINED : rc;
}

uint64_t data_txn_revision(struct data_txn *txn)
{
    if (txn->has_revision)
        return txn->state.revision;
    txn->has_revision = true;
    if ((txn->state.revision & COUNTER_MAX) == COUNTER_MAX)
        fail_with(txn, -ERR_LIMIT, "ERR this database has used all revisions of its era");
    else
        txn->state.revision++;
    return txn->state.revision;
}

uint8_t *data_txn_scratch(struct data_txn *txn, size_t len)
{
    bool fits = len <= txn->scratch.capacity ? txn->error == 0 : data_admit(txn, len);
    uint8_t *memory = fits ? buf_reserve(&txn->scratch, len > 0 ? len : 1) : NULL;

    if (memory == NULL)
        data_txn_fail(txn, -ERR_NOMEM);
    return memory;
}

static void load_state(struct data_txn *txn)
{
    struct data_shared_state *shared = txn->keyspace->shared;
    struct data_row_key key;
    struct data_row row;
    struct slice value;

    if (shared != NULL && shared->phase != DATA_STATE_UNKNOWN) {
        txn->state = shared->state;
        data_txn_charge(txn, shared->row_bytes);
        return;
    }
    txn->state = (struct data_state){0};
    if (data_txn_get(txn, data_row_space(&key, DATA_SPACE_STATE), &value)) {
        int rc = data_row_decode_state(value, &txn->state);

        if (rc != 0) {
            txn->state = (struct data_state){0};
            data_txn_fail(txn, rc);
        } else if (shared != NULL) {
            shared->phase = DATA_STATE_READ;
            shared->row_bytes = (uint32_t)(key.len + value.len);
            shared->state = txn->state;
        }
        return;
    }
    /* Without this check, a lost state row would make every key look absent. */
    if (data_txn_seek(txn, slice_of(NULL, 0), data_row_slice(&key), &row) &&
        row.key.data[0] < DATA_ROW_HOST)
        data_txn_fail(txn, -ERR_CORRUPT);
    txn->state.seed = txn->keyspace->random_bits(txn->keyspace->context);
}

void data_txn_save_state(struct data_txn *txn)
{
    uint8_t bytes[DATA_STATE_MAX];
    struct slice value = slice_of(bytes, data_row_encode_state(&txn->state, bytes));
    struct data_shared_state *shared = txn->keyspace->shared;
    struct data_row_key key;

    data_txn_put(txn, data_row_space(&key, DATA_SPACE_STATE), &value, 1);
    if (shared == NULL)
        return;
    /* An older format drops some fields, so the next transaction must decode it. */
    shared->phase = txn->state.counts ? DATA_STATE_WRITTEN : DATA_STATE_UNKNOWN;
    shared->row_bytes = (uint32_t)(key.len + value.len);
    shared->state = txn->state;
}

/* The host learns from the effects that a transaction has changed something, and from their state row that it has
 * changed the epoch. */
static void save_or_share_state(struct data_txn *txn)
{
    struct data_shared_state *shared = txn->keyspace->shared;

    if (shared == NULL || shared->phase < DATA_STATE_WRITTEN ||
        shared->state.epoch != txn->state.epoch || buf_len(txn->effects) == txn->effects_start) {
        data_txn_save_state(txn);
    } else if (txn->error == 0) {
        ASSERT(txn->state.counts);
        shared->phase = DATA_STATE_CHANGED;
        shared->state = txn->state;
    }
}

int data_store_shared_state(const struct data_keyspace *keyspace)
{
    struct data_shared_state *shared = keyspace->shared;
    uint8_t bytes[DATA_STATE_MAX];
    struct data_row_key key;
    int rc = data_shared_has_changed_nodes(shared) ? keyspace->leader->store_slots(keyspace) : 0;

    for (size_t way = 0; way < DATA_NODE_WAYS; way++)
        shared->nodes[way].used = shared->nodes[way].changed = 0;
    if (rc != 0 || shared->phase != DATA_STATE_CHANGED)
        return rc;
    shared->phase = DATA_STATE_WRITTEN;
    return keyspace->put(keyspace->context, data_row_space(&key, DATA_SPACE_STATE),
                         slice_of(bytes, data_row_encode_state(&shared->state, bytes)));
}

void data_begin(struct data_txn *txn, const struct data_keyspace *keyspace, struct buf *effects)
{
    uint64_t now_ms = keyspace->now_ms(keyspace->context);

    ASSERT(now_ms <= INT64_MAX);
    static_assert(offsetof(struct data_txn, state) == 0, "load_state() sets the first member");
    memset((char *)txn + sizeof txn->state, 0, sizeof *txn - sizeof txn->state);
    txn->read_limit = keyspace->lender != NULL ? LIMIT_DATA_READ : UINT64_MAX;
    txn->keyspace = keyspace;
    txn->effects = effects;
    txn->effects_start = buf_len(effects);
    load_state(txn);
    txn->first_revision = txn->state.revision;
    data_change_open(txn);
    if (!txn->state.counts && keyspace->leader != NULL) {
        txn->state.counts = true;
        data_count_restart(&txn->state);
    }
    if (now_ms > txn->state.time_ms)
        txn->state.time_ms = now_ms;
    if (keyspace->leader != NULL) {
        keyspace->leader->events = (uint32_t)txn->state.config.events;
        keyspace->leader->txn = txn;
    }
    txn->first_bytes = txn->state.bytes;
    txn->full =
        txn->state.config.maxmemory != 0 && data_evict_is_full(keyspace->leader, &txn->state);
    txn->guarded = txn->state.shard_bits != 0 || keyspace->remote != NULL ||
                   txn->state.splitting & DATA_SPLIT_MERGES ||
                   (keyspace->leader != NULL && keyspace->leader->guarded);
    if (keyspace->remote != NULL)
        keyspace->remote->begin(txn);
}

bool data_adds(const struct data_txn *txn)
{
    const struct data_growth *g = &txn->growth;

    return g->stored > STORED_PER_MOVE * g->removed ||
           g->stored_bytes > txn->bytes_read + g->deleted_bytes;
}

static void release(struct data_txn *txn)
{
    ASSERT(txn->keyspace != NULL);
    if (txn->keyspace->leader != NULL) {
        txn->keyspace->leader->txn = NULL;
        txn->keyspace->leader->bytes_read += txn->bytes_read;
        txn->keyspace->leader->added = txn->error == 0 && data_adds(txn);
    }
    buf_free(&txn->scratch);
    if (txn->element.capacity > 0)
        buf_free(&txn->element);
    data_txn_drop_packed_rows(txn);
    txn->keyspace = NULL;
}

void data_abort(struct data_txn *txn)
{
    buf_truncate(txn->effects, txn->effects_start);
    if (data_change_is_on(txn))
        buf_truncate(txn->changes.out, txn->changes.start);
    release(txn);
}

int data_end(struct data_txn *txn)
{
    if (txn->keyspace->remote != NULL && txn->error == 0)
        txn->keyspace->remote->end(txn);
    if (txn->state.config.maxmemory != 0 && txn->state.bytes > txn->first_bytes)
        data_evict_growth(txn);
    if (buf_len(txn->effects) > txn->effects_start || txn->state.revision != txn->first_revision ||
        txn->logs_time) {
        data_change_close(txn);
        save_or_share_state(txn);
    }
    if (txn->error != 0)
        data_abort(txn);
    else
        release(txn);
    return txn->error;
}

void data_start_era(struct data_txn *txn, uint32_t era)
{
    if (era >= DATA_ERAS || era <= txn->state.revision >> DATA_COUNTER_BITS)
        fail_with(txn, -ERR_INVAL, "ERR the new era is out of range; nothing was changed");
    if (txn->error == 0)
        txn->state.changes_floor = txn->state.revision = (uint64_t)era << DATA_COUNTER_BITS;
}

void data_step_era(struct data_txn *txn, uint64_t name)
{
    struct data_state *state = &txn->state;
    uint64_t era = state->revision >> DATA_COUNTER_BITS;
    uint64_t next = ((state->revision >> DATA_STEP_BITS) + 2) << DATA_STEP_BITS;

    ASSERT(name != 0);
    if (txn->error != 0)
        return;
    /* Half of the era must remain for writes. */
    if (next - (era << DATA_COUNTER_BITS) > COUNTER_MAX / 2 && era + 1 < DATA_ERAS) {
        next = (era + 1) << DATA_COUNTER_BITS;
        state->restore_eras++;
    }
    /* The last era may have no room left. Its revisions then go on without a gap. */
    if (next >> DATA_COUNTER_BITS >= DATA_ERAS)
        next = state->revision;
    state->changes_floor = state->step_revision = state->revision = next;
    state->step = name;
    data_txn_save_state(txn);
}

void data_rewind_time(struct data_txn *txn)
{
    uint64_t now_ms = txn->keyspace->now_ms(txn->keyspace->context);

    ASSERT(now_ms <= txn->state.time_ms);
    /* An import that has lapsed must not become active again, because keys may have expired. */
    if (!data_state_is_importing(&txn->state))
        txn->state.config.import.until_ms = 0;
    txn->state.time_ms = now_ms;
    data_txn_save_state(txn);
}

bool data_txn_row_id(struct data_txn *txn, struct slice row_key, struct hash128 *id)
{
    uint64_t halves[2] = {0};

    if (!data_row_numbers(row_key, 2, halves))
        data_txn_fail(txn, -ERR_CORRUPT);
    *id = (struct hash128){halves[0], halves[1]};
    return txn->error == 0;
}
