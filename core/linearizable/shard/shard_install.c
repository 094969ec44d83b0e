/* A shard stores an intent, and installs it as a local transaction. See shard_intent.h. */
#include "core/linearizable/shard/shard_intent.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_pin.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_wait.h"
#include "core/linearizable/data/data_watch.h"
#include "core/linearizable/shard/shard_history.h"
#include "core/linearizable/shard/shard_merge.h"
#include "core/planted.h"

#define CHUNK_BYTES ((size_t)64 << 10)
#define ID_END      18 /* of a row's key */

struct install {
    struct data_txn *txn;
    uint64_t first_generation; /* the last one before the intent */
    struct buf *records;       /* the change stream's, which saving and deleting must not add to */
    bool opened;               /* the shard's keys are a copy, and so all its own */
    struct shard_staged staged;
};

static void malformed(struct install *in)
{
    data_txn_fail(in->txn, -ERR_FORMAT);
}

static uint64_t generation_of(struct install *in, uint64_t reference)
{
    struct data_state *state = &in->txn->state;
    uint64_t generation = reference & 1 ? in->first_generation + reference / 2 + 1 : reference / 2;

    if (reference & 1 && reference / 2 < in->staged.count)
        generation = in->staged.generation + reference / 2 + 1;
    if (reference & 1 ? reference > UINT32_MAX : generation > in->first_generation) {
        malformed(in);
        return 0;
    }
    state->generation = max_u64(state->generation, generation);
    return generation;
}

/* A key that was created before the flush still breaks a WATCH. */
static void flush(struct install *in, bool erases_changes, struct slice seed)
{
    struct data_txn *txn = in->txn;

    if (seed.len != 8) {
        malformed(in);
        return;
    }
    if (erases_changes) {
        data_txn_revision(txn);
        data_watch_forget_all(txn);
    }
    txn->changes.out = in->records;
    data_key_flush(txn);
    txn->changes.out = NULL;
    txn->state.seed = load_le64(seed.data); /* an unfinished restore may have changed it */
    data_txn_start_command(txn);
}

static void set_settings(struct install *in, struct slice value)
{
    struct data_state *state = &in->txn->state;
    struct shard_settings s;

    if (!shard_settings_unpack(&value, &s) || !data_row_unpack_config_tail(&value, &s.config) ||
        !state->counts || s.config.policy >= DATA_POLICY_COUNT ||
        s.announced_bits > LIMIT_SHARD_BITS || s.shard_bits > s.announced_bits || s.ordered > 1 ||
        s.attempt >= DATA_ERAS || (s.seed != state->seed && state->keys > 0)) {
        malformed(in);
        return;
    }
    data_split_discard_copy(in->txn);
    if (s.shard_bits > state->shard_bits && state->keys > 0 && !in->opened)
        data_split_begin_trim(in->txn);
    state->config = s.config;
    state->seed = s.seed;
    state->shard_bits = s.shard_bits;
    state->ordered = s.ordered;
    state->announced_bits = max_u64(state->announced_bits, s.announced_bits);
    state->attempt = max_u64(state->attempt, s.attempt);
    data_txn_save_state(in->txn);
}

static void set_goal(struct install *in, struct slice value)
{
    struct data_state *state = &in->txn->state;
    struct data_split split = data_split_load(in->txn);
    struct data_split_goal *goal = &split.goal;

    if (!data_split_goal_unpack(&value, goal) || goal->bits > state->announced_bits ||
        goal->ordered > 1 || goal->failure >= DATA_SPLIT_FAILURES) {
        malformed(in);
        return;
    }
    state->splitting &= ~(uint64_t)DATA_SPLIT_HAS_GOAL;
    state->splitting |= goal->bits != 0 ? DATA_SPLIT_HAS_GOAL : 0;
    data_split_save(in->txn, &split);
}

/* The shard goes on from the old shard's revision, era of revisions and time, and the copy has brought the deletion
 * table. Otherwise a WATCH would miss a change, or fail without one. */
static void open_copy(struct install *in, struct slice value)
{
    struct data_state *state = &in->txn->state;
    struct data_split split = data_split_load(in->txn);
    struct shard_opening o;

    if (!shard_opening_unpack(&value, &o) || !(state->splitting & DATA_SPLIT_COPIES) ||
        o.revision >> DATA_COUNTER_BITS >= DATA_ERAS || o.revision <= state->epoch ||
        o.flushed_revision > o.revision || o.generation > INT64_MAX || o.time_ms > INT64_MAX) {
        malformed(in);
        return;
    }
    in->opened = true;
    data_split_advance(in->txn, DATA_SPLIT_END_COPY);
    state->epoch++;
    state->keys = split.copy.keys;
    state->expiring = split.copy.expiring;
    state->seed = o.seed;
    state->revision = state->changes_floor = o.revision;
    state->flushed_revision = o.flushed_revision;
    state->restore_eras = o.revision >> DATA_COUNTER_BITS;
    state->generation = max_u64(state->generation, o.generation);
    state->time_ms = max_u64(state->time_ms, o.time_ms);
    data_count_restart(state);
    split.copy = (struct data_split_copy){0};
    split.bootstrap_eras = o.bootstrap_eras;
    data_split_save(in->txn, &split);
}

/* The old shard keeps its deduplication table. So it still answers a repeated write to a key that has moved, which
 * would otherwise run again in the new shard. */
static void note_move(struct install *in, struct slice value)
{
    struct data_txn *txn = in->txn;
    struct data_state *state = &txn->state;
    struct data_split split = data_split_load(txn);
    struct shard_move m;

    if (!shard_move_unpack(&value, &m) || m.shard >= LIMIT_SHARDS || m.revision > INT64_MAX) {
        malformed(in);
        return;
    }
    if (state->splitting & DATA_SPLIT_TRIMS) {
        state->foreign_keys += min_u64(m.keys, data_state_keys(state));
        state->foreign_expiring += min_u64(m.expiring, data_state_expiring(state));
    }
    /* Without this record, a reader of the change stream would miss the later changes of the keys that have
     * moved. */
    txn->changes.out = in->records;
    data_change_begin_named(txn, (struct hash128){0}, slice_str(""), DATA_OP_SPLIT);
    data_change_add_integer(txn, (int64_t)m.shard);
    data_change_add_integer(txn, (int64_t)m.revision);
    txn->changes.out = NULL;
    if (m.shard == 1 && in->records != NULL)
        split.first_revision = state->revision;
    data_split_save(txn, &split);
    /* This shard cannot report the changes of the keys that have moved. */
    data_key_track(txn, DATA_FLUSHED, slice_str(""));
}

static void put_element(struct install *in, struct slice rest, const struct data_effect *change)
{
    struct data_row_key key;
    struct slice reference;

    if (!slice_take(&rest, 8, &reference) || rest.len > DATA_ROW_KEY_MAX - DATA_TABLE_PREFIX - 8) {
        malformed(in);
        return;
    }
    data_row_elements(&key, in->txn->state.epoch, generation_of(in, load_be64(reference.data)));
    if (change->kind == DATA_EFFECT_PUT)
        data_txn_put(in->txn, data_row_add_bytes(&key, rest), &change->row.value, 1);
    else
        data_pin_delete_row(in->txn, data_row_add_bytes(&key, rest));
}

static void put_head(struct install *in, uint8_t flags, struct slice row)
{
    struct slice name, inline_value;
    struct data_head head;
    struct data_key key;

    if (data_row_decode_head(row, &head, &name, &inline_value) != 0 || head.lease != 0) {
        malformed(in);
        return;
    }
    bool keeps_revision = data_key_lookup_summary(in->txn, name, &key) &&
                          !(flags & SHARD_HEAD_REVISED) && head.expiry_ms == key.head.expiry_ms;

    head.revision = key.head.revision;
    head.generation = generation_of(in, head.generation);
    key.head = head;
    key.inline_len = inline_value.len;
    memcpy(key.inline_value, inline_value.data, inline_value.len);
    if (in->txn->error != 0)
        return;
    (keeps_revision ? data_key_rewrite : data_key_save)(in->txn, &key);
    if (flags & SHARD_HEAD_LISTED)
        data_key_list_stream(in->txn, key.id);
}

/* A key that was created and deleted again still breaks a WATCH. */
static void delete_key(struct install *in, struct slice name)
{
    struct data_key key;

    if (name.len > LIMIT_KEY) {
        malformed(in);
        return;
    }
    if (!data_key_lookup_summary(in->txn, name, &key)) {
        key.head.type = DATA_STRING;
        data_key_save(in->txn, &key);
    }
    key.head.generation = 0; /* the intent says whether it is garbage */
    if (key.stored)
        data_key_delete(in->txn, &key);
}

static void decode_staged(struct data_txn *txn, struct slice row, struct shard_staged *out)
{
    if (!shard_staged_unpack(&row, out) || out->count > SHARD_STAGED_MOST)
        data_txn_fail(txn, -ERR_CORRUPT);
}

static void take_staged(struct install *in, struct shard_id id)
{
    struct data_row_key key;
    struct slice row;

    if (data_txn_get(in->txn, shard_intent_row(&key, SHARD_TABLE_STAGED, id), &row))
        decode_staged(in->txn, row, &in->staged);
    if (in->staged.count == 0 || in->staged.epoch != in->txn->state.epoch)
        malformed(in);
    data_txn_delete(in->txn, data_row_slice(&key));
}

static void install_change(struct install *in, const struct data_effect *change)
{
    struct data_txn *txn = in->txn;
    struct slice rest = slice_of(change->row.key.data + 1, change->row.key.len - 1);
    struct slice value = change->row.value;
    uint8_t kind = change->row.key.data[0];
    struct data_row_key key;

    if (kind == SHARD_CHANGE_FLUSH) {
        flush(in, rest.len > 0, value);
    } else if (kind == SHARD_CHANGE_SETTINGS) {
        set_settings(in, value);
    } else if (kind == SHARD_CHANGE_GOAL) {
        set_goal(in, value);
    } else if (kind == SHARD_CHANGE_OPEN) {
        open_copy(in, value);
    } else if (kind == SHARD_CHANGE_MOVED) {
        note_move(in, value);
    } else if (kind == SHARD_CHANGE_MERGED) {
        shard_merge_finish(txn, value);
    } else if (kind == SHARD_CHANGE_HISTORY) {
        shard_history_add(txn, rest, value);
    } else if (kind == SHARD_CHANGE_SCRIPT && rest.len > 0 &&
               (rest.data[0] == DATA_SPACE_SCRIPTS ||
                (rest.data[0] == DATA_SPACE_SCRIPT_EPOCH && value.len == 8))) {
        data_txn_put(txn, rest, &value, 1);
    } else if (kind == SHARD_CHANGE_IMPORT) {
        data_txn_put(txn, data_row_space(&key, DATA_SPACE_IMPORT), &value, 1);
    } else if (kind == SHARD_CHANGE_STAGED && rest.len == 16) {
        take_staged(in, (struct shard_id){load_be64(rest.data), load_be64(rest.data + 8)});
    } else if (kind == SHARD_CHANGE_ELEMENT) {
        put_element(in, rest, change);
    } else if (kind == SHARD_CHANGE_DISCARD && rest.len == 8 &&
               load_be64(rest.data) <= in->first_generation) {
        data_txn_put(txn, data_row_garbage(&key, txn->state.epoch, load_be64(rest.data)), NULL, 0);
    } else if (kind == SHARD_CHANGE_HEAD && rest.len == 1) {
        put_head(in, rest.data[0], value);
    } else if (kind == SHARD_CHANGE_DELETE) {
        delete_key(in, value);
    } else if (kind == SHARD_CHANGE_RECORDS) {
        txn->changes.out = in->records;
        data_change_copy(txn, value);
        txn->changes.out = NULL;
    } else {
        malformed(in);
    }
}

/* Does the change replace or delete a key? *head is its new one. */
static bool changes_key(const struct data_effect *change, struct slice *name,
                        struct data_head *head)
{
    uint8_t kind = change->row.key.data[0];

    *name = change->row.value;
    head->type = DATA_NONE;
    return kind == SHARD_CHANGE_DELETE ||
           (kind == SHARD_CHANGE_HEAD &&
            data_row_decode_head(change->row.value, head, name, &(struct slice){0}) == 0);
}

/* After a miss, so that the keys of the remaining changes are fetched together. */
static void probe_keys(struct data_txn *txn, struct slice changes)
{
    struct data_effect change;
    struct data_row_key key;
    struct data_head head;
    struct slice name;

    data_txn_omit_values(txn, true);
    while (data_probe_is_allowed(txn) && data_effects_next(&changes, &change) == 0) {
        if (!changes_key(&change, &name, &head))
            continue;
        struct hash128 id = data_row_id(&txn->state, name);

        data_probe_get(txn, data_row_head(&key, txn->state.epoch, id), &(struct slice){0});
        if (head.type == DATA_NONE)
            data_probe_get(txn, data_row_deletion(&key, id), &(struct slice){0});
    }
    data_txn_omit_values(txn, false);
}

void shard_install(struct data_txn *txn, struct slice intent)
{
    struct install in = {txn, txn->state.generation, .records = txn->changes.out};
    struct data_effect change;

    /* The transaction holds the locks, and has seen its keys before they expired. */
    txn->guarded = false;
    txn->keeps_expired = !COORD_BUG(GROUP_SHARD_INSTALL_EXPIRES);
    /* Other shards may have installed their intents already, so no limit may refuse this one. */
    txn->installs = !COORD_BUG(GROUP_SHARD_INSTALL_LIMITED);
    txn->changes.out = NULL;
    data_txn_start_command(txn);
    while (intent.len > 0 && txn->error == 0) {
        if (data_effects_next(&intent, &change) == 0)
            install_change(&in, &change);
        else
            malformed(&in);
    }
    probe_keys(txn, intent);
    txn->changes.out = in.records;
    txn->keeps_expired = false;
}

uint64_t shard_intent_freed_bytes(struct data_txn *txn, struct slice intent)
{
    uint64_t before = 0, after = 0;
    struct data_effect change;

    while (intent.len > 0 && txn->error == 0 && data_effects_next(&intent, &change) == 0) {
        struct data_head head;
        struct data_key old;
        struct slice name;

        if (!changes_key(&change, &name, &head))
            continue;
        after += head.type != DATA_NONE ? name.len + head.bytes : 0;
        data_txn_omit_values(txn, true);
        if (data_wait_peek_key(txn, data_row_id(&txn->state, name), &old))
            before += name.len + old.head.bytes;
        data_txn_omit_values(txn, false);
    }
    probe_keys(txn, intent);
    return before - min_u64(before, after);
}

/* Staging. */

bool shard_intent_may_stage(struct slice key, uint64_t count)
{
    uint64_t reference =
        key.len > 8 && key.data[0] == SHARD_CHANGE_ELEMENT ? load_be64(key.data + 1) : 0;

    return reference & 1 && reference / 2 < count;
}

void shard_intent_stage(struct data_txn *txn, struct shard_id id, uint64_t count,
                        struct slice changes)
{
    struct install in = {txn, .staged = {txn->state.epoch, txn->state.generation, count}};
    struct data_effect change;
    struct data_row_key key;
    struct slice row;

    txn->installs = true;
    if (count == 0 || count > SHARD_STAGED_MOST) {
        malformed(&in);
    } else if (data_txn_get(txn, shard_intent_row(&key, SHARD_TABLE_STAGED, id), &row)) {
        decode_staged(txn, row, &in.staged);
    } else {
        row = VARINT_RECORD_BYTES(shard_staged, &in.staged);
        data_txn_put(txn, data_row_slice(&key), &row, 1);
        txn->state.generation += count;
        data_txn_save_state(txn);
    }
    while (changes.len > 0 && txn->error == 0) {
        if (data_effects_next(&changes, &change) == 0 &&
            shard_intent_may_stage(change.row.key, in.staged.count))
            install_change(&in, &change);
        else
            malformed(&in);
    }
    if (COORD_BUG(GROUP_SHARD_STAGES_UNRESERVED))
        txn->state.generation = in.staged.generation;
}

bool shard_intent_discard_staged(struct data_txn *txn,
                                 bool (*keeps)(const void *arg, struct shard_id id),
                                 const void *arg)
{
    struct data_row_key table, at, garbage;
    struct slice prefix = shard_intent_table(&table, SHARD_TABLE_STAGED), from = prefix;
    struct shard_staged staged = {0};
    struct shard_id id = {0};

    for (struct data_row row; data_txn_seek(txn, prefix, from, &row);
         from = data_row_add_number(&at, 0, 1)) {
        if (row.key.len != ID_END || !shard_intent_id(row.key, &id))
            data_txn_fail(txn, -ERR_CORRUPT);
        decode_staged(txn, row.value, &staged);
        shard_intent_row(&at, SHARD_TABLE_STAGED, id);
        if (txn->error != 0 || (keeps != NULL && keeps(arg, id)))
            continue;
        for (uint64_t n = 1; n <= staged.count && staged.epoch == txn->state.epoch; n++)
            data_txn_put(txn, data_row_garbage(&garbage, staged.epoch, staged.generation + n), NULL,
                         0);
        data_txn_delete(txn, data_row_slice(&at));
    }
    return from.len > prefix.len;
}

/* Rows. */

struct slice shard_intent_table(struct data_row_key *key, enum shard_table table)
{
    data_row_space(key, DATA_SPACE_INTENTS);
    return data_row_add_number(key, table, 1);
}

struct slice shard_intent_row(struct data_row_key *key, enum shard_table table, struct shard_id id)
{
    shard_intent_table(key, table);
    data_row_add_number(key, id.coordinator, 8);
    return data_row_add_number(key, id.serial, 8);
}

bool shard_intent_id(struct slice key, struct shard_id *id)
{
    if (key.len >= ID_END)
        *id = (struct shard_id){load_be64(key.data + 2), load_be64(key.data + 10)};
    return key.len >= ID_END;
}

static struct slice chunk_key(struct data_row_key *key, enum shard_table table, struct shard_id id,
                              uint32_t chunk)
{
    ASSERT(table != SHARD_TABLE_COMMIT);
    shard_intent_row(key, table, id);
    return data_row_add_number(key, chunk, 4);
}

void shard_intent_put_chunk(struct data_txn *txn, enum shard_table table, struct shard_id id,
                            uint32_t chunk, const struct slice *parts, size_t count)
{
    struct data_row_key key;

    data_txn_put(txn, chunk_key(&key, table, id, chunk), parts, count);
}

void shard_intent_store(struct data_txn *txn, struct shard_id id, struct slice intent)
{
    ASSERT(intent.len > 0);
    for (uint32_t chunk = 0; intent.len > 0 && txn->error == 0; chunk++) {
        struct slice piece = slice_of(intent.data, min_u64(intent.len, CHUNK_BYTES));

        slice_skip(&intent, piece.len);
        shard_intent_put_chunk(txn, SHARD_TABLE_INTENT, id, chunk,
                               (struct slice[]){slice_of(&(uint8_t){intent.len > 0}, 1), piece}, 2);
    }
}

/* Delete a table's chunks. `out` gets their bytes unless it is NULL. */
static void take_chunks(struct data_txn *txn, enum shard_table table, struct shard_id id,
                        struct buf *out)
{
    struct data_row_key key;
    struct slice value;

    for (uint32_t chunk = 0, more = 1; more && txn->error == 0; chunk++) {
        if (!data_txn_get(txn, chunk_key(&key, table, id, chunk), &value) || value.len == 0) {
            data_txn_fail(txn, -ERR_CORRUPT);
            return;
        }
        more = value.data[0];
        if (out != NULL && buf_append(out, value.data + 1, value.len - 1) != 0)
            data_txn_fail(txn, -ERR_NOMEM);
        data_txn_delete(txn, data_row_slice(&key));
    }
}

void shard_intent_end(struct data_txn *txn, struct shard_id id, bool install)
{
    struct buf intent = {0};

    txn->installs = !COORD_BUG(GROUP_SHARD_INSTALL_LIMITED);
    take_chunks(txn, SHARD_TABLE_LOCKS, id, NULL);
    take_chunks(txn, SHARD_TABLE_INTENT, id, install ? &intent : NULL);
    if (install && txn->error == 0)
        shard_install(txn, buf_slice(&intent));
    buf_free(&intent);
}
