/* Looks up, saves and deletes user keys. Pure. */
#include "core/linearizable/data/data_key.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/limits.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/data/data_extent.h"
#include "core/linearizable/data/data_lease.h"
#include "core/linearizable/data/data_lender.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/data/data_split.h"
#include "core/linearizable/data/data_watch.h"
#include "core/planted.h"

#define TOO_LARGE DATA_OOM " This key alone would exceed it; nothing was changed"

static struct hash128 id_of(const struct data_txn *txn, struct slice name)
{
    return data_row_id(&txn->state, name);
}

/* A valid head can still contradict the state row. */
static bool decode(struct data_txn *txn, struct slice value, struct data_head *head,
                   struct slice *name, struct slice *inline_value)
{
    const struct data_state *state = &txn->state;

    if (data_row_decode_head(value, head, name, inline_value) == 0 &&
        head->revision <= state->revision && head->generation <= state->generation &&
        state->keys > 0 && (head->expiry_ms == 0 || state->expiring > 0))
        return true;
    data_txn_fail(txn, -ERR_CORRUPT);
    return false;
}

static bool name_has_id(const struct data_txn *txn, struct slice name, struct hash128 id)
{
    struct hash128 actual = id_of(txn, name);

    return actual.high == id.high && actual.low == id.low;
}

bool data_key_decode(struct data_txn *txn, struct hash128 id, struct slice value,
                     struct data_head *head, struct slice *name)
{
    struct slice inline_value;

    if (decode(txn, value, head, name, &inline_value) && name_has_id(txn, *name, id))
        return true;
    data_txn_fail(txn, -ERR_CORRUPT);
    return false;
}

bool data_key_read_head(struct data_txn *txn, struct hash128 id, struct data_head *head,
                        struct slice *name)
{
    struct data_row_key key;
    struct slice value;

    data_txn_omit_values(txn, true);
    bool found = data_txn_get(txn, data_row_head(&key, txn->state.epoch, id), &value);

    data_txn_omit_values(txn, false);
    return found && data_key_decode(txn, id, value, head, name);
}

static void set_absent(struct data_key *key)
{
    key->head = (struct data_head){.type = DATA_NONE};
    key->stored = false;
    key->indexed_ms = key->indexed_lease = key->recorded_ms = key->stored_bytes = 0;
    key->indexed_fields_ms = 0;
    key->recorded = key->inline_changed = false;
    key->inline_len = 0;
}

void data_key_notify(struct data_txn *txn, char event_class, const char *event, struct slice name)
{
    const struct data_keyspace *keyspace = txn->keyspace;

    if (keyspace->emit != NULL && txn->error == 0)
        keyspace->emit(keyspace->context, (uint8_t)event_class, slice_str(event), name);
}

void data_key_track(struct data_txn *txn, enum data_access kind, struct slice name)
{
    if (txn->keyspace->track != NULL && txn->error == 0 && name.len <= LIMIT_KEY)
        txn->keyspace->track(txn->keyspace->context, kind, name);
}

static bool borrow(struct data_txn *txn, struct data_key *key)
{
    key->lent_string = slice_str("");
    if (txn->error == 0)
        key->lent = txn->keyspace->lender->open_key(txn, key->name, &key->head, &key->lent_string);
    if (key->lent == NULL)
        data_txn_fail(txn, -ERR_INVAL);
    key->stored = key->head.type != DATA_NONE;
    return key->stored;
}

/* Hiding a field stands for its deletion. So it needs the same lock, and it logs the time: a later leader's clock may be
 * behind. */
void data_key_expire_fields(struct data_txn *txn, struct hash128 id, struct data_head *head)
{
    if (!data_key_is_expired(txn, head->first_field_ms) || txn->keeps_expired ||
        txn->keyspace->remote != NULL || (txn->guarded && !data_shard_change_key(txn, id)))
        return;
    data_head_expire_fields(head, txn->state.time_ms);
    txn->logs_time = !COORD_BUG(GROUP_SHARD_FIELDS_HIDDEN_UNLOGGED);
}

bool data_key_lookup(struct data_txn *txn, struct slice name, struct data_key *key)
{
    struct slice value, stored_name, inline_value;
    struct data_row_key row_key;
    struct data_head head;

    key->name = name;
    key->id = id_of(txn, name);
    key->lent = NULL;
    set_absent(key);
    if (txn->keyspace->lender != NULL)
        return borrow(txn, key);
    if (txn->guarded && !data_shard_use_key(txn, name, key->id))
        return false;
    if (txn->reads)
        data_key_track(txn, DATA_READ, name);
    if (!data_txn_get(txn, data_row_head(&row_key, txn->state.epoch, key->id), &value) ||
        !decode(txn, value, &head, &stored_name, &inline_value))
        return false;
    if (!slice_equal(stored_name, name)) {
        data_txn_fail(txn, name_has_id(txn, stored_name, key->id) ? -ERR_EXISTS : -ERR_CORRUPT);
        return false;
    }
    if (data_key_has_ended(txn, &head) && !txn->keeps_expired) {
        if (!txn->hides_expired)
            data_key_remove(txn, key->id, &head, name, DATA_KEY_EXPIRED);
        return false;
    }
    key->head = head;
    key->stored = true;
    key->indexed_ms = key->recorded_ms = head.expiry_ms;
    key->indexed_lease = head.lease;
    key->stored_bytes = head.bytes;
    if (head.first_field_ms != 0) {
        key->indexed_fields_ms = data_head_fields_due_ms(&head);
        data_key_expire_fields(txn, key->id, &key->head);
    }
    key->inline_len = inline_value.len;
    memcpy(key->inline_value, inline_value.data, inline_value.len);
    if (txn->state.config.policy != DATA_NOEVICTION && !txn->inspects)
        data_evict_note_use(txn, key->id);
    return true;
}

void data_key_note_read(struct data_txn *txn, const struct data_key *key)
{
    if (key->stored) {
        txn->lookups.hits++;
    } else {
        txn->lookups.misses++;
        data_key_notify(txn, 'm', "keymiss", key->name);
    }
}

bool data_key_read(struct data_txn *txn, struct slice name, struct data_key *key)
{
    data_key_lookup(txn, name, key);
    data_key_note_read(txn, key);
    return key->stored;
}

bool data_key_lookup_summary(struct data_txn *txn, struct slice name, struct data_key *key)
{
    data_txn_omit_values(txn, true);
    data_key_lookup(txn, name, key);
    data_txn_omit_values(txn, false);
    return key->stored;
}

bool data_key_read_summary(struct data_txn *txn, struct slice name, struct data_key *key)
{
    data_key_lookup_summary(txn, name, key);
    data_key_note_read(txn, key);
    return key->stored;
}

static void move_expiry(struct data_txn *txn, struct hash128 id, uint64_t old_ms, uint64_t new_ms)
{
    struct data_row_key row_key;

    if (old_ms == new_ms)
        return;
    if (old_ms != 0) {
        data_txn_delete(txn, data_row_expiry(&row_key, txn->state.epoch, old_ms, id));
        txn->state.expiring--;
    }
    if (new_ms != 0) {
        data_txn_put(txn, data_row_expiry(&row_key, txn->state.epoch, new_ms, id), NULL, 0);
        txn->state.expiring++;
    }
}

static void move_field_expiry(struct data_txn *txn, uint64_t epoch, struct hash128 id,
                              uint64_t old_ms, uint64_t new_ms)
{
    struct data_row_key row_key;

    if (old_ms == new_ms)
        return;
    if (old_ms != 0)
        data_txn_delete(txn, data_row_field_expiry(&row_key, epoch, old_ms, id));
    if (new_ms != 0)
        data_txn_put(txn, data_row_field_expiry(&row_key, epoch, new_ms, id), NULL, 0);
}

void data_key_index_staged(struct data_txn *txn, uint64_t epoch, struct hash128 id,
                           const struct data_head *head)
{
    struct data_row_key row_key;

    if (head->expiry_ms != 0)
        data_txn_put(txn, data_row_expiry(&row_key, epoch, head->expiry_ms, id), NULL, 0);
    move_field_expiry(txn, epoch, id, 0, data_head_fields_due_ms(head));
}

void data_key_unstage(struct data_txn *txn, struct hash128 id, bool deletes, uint64_t *keys,
                      uint64_t *expiring)
{
    struct slice value, name, inline_value;
    struct data_row_key key;
    struct data_head head;

    if (!data_txn_get(txn, data_row_head(&key, data_staged_epoch(txn), id), &value))
        return;
    if (data_row_decode_head(value, &head, &name, &inline_value) != 0 || *keys == 0) {
        data_txn_fail(txn, -ERR_CORRUPT);
        return;
    }
    if (deletes)
        data_txn_delete(txn, data_row_slice(&key));
    if (head.expiry_ms != 0)
        data_txn_delete(txn, data_row_expiry(&key, data_staged_epoch(txn), head.expiry_ms, id));
    move_field_expiry(txn, data_staged_epoch(txn), id, data_head_fields_due_ms(&head), 0);
    (*keys)--;
    *expiring -= head.expiry_ms != 0;
}

static void unindex(struct data_txn *txn, struct hash128 id, const struct data_head *head)
{
    move_expiry(txn, id, head->expiry_ms, 0);
    move_field_expiry(txn, txn->state.epoch, id, data_head_fields_due_ms(head), 0);
}

void data_key_list_stream(struct data_txn *txn, struct hash128 id)
{
    struct data_row_key row_key;

    if (txn->keyspace->leader == NULL)
        return;
    data_row_table(&row_key, txn->state.epoch, DATA_TABLE_LISTED);
    data_txn_put(txn, data_row_add_id(&row_key, id), NULL, 0);
}

void data_key_note_uncounted(struct data_txn *txn, struct hash128 id)
{
    struct data_row_key row_key;

    data_row_table(&row_key, txn->state.epoch, DATA_TABLE_UNCOUNTED);
    data_txn_put(txn, data_row_add_id(&row_key, id), NULL, 0);
    if (txn->state.count_phase == DATA_COUNT_DONE)
        txn->state.count_phase = DATA_COUNT_ITEMS;
}

void data_key_rewrite(struct data_txn *txn, struct data_key *key)
{
    uint8_t fields[DATA_HEAD_MAX];
    struct data_head *head = &key->head;
    struct data_row_key row_key;

    ASSERT(key->inline_len <= DATA_CHUNK);
    if (txn->guarded && txn->reads)
        data_shard_change_key(txn, key->id);
    if (!data_head_has_items(head))
        head->bytes = head->type == DATA_STRING ? head->size : key->inline_len;
    struct slice parts[] = {slice_of(fields, data_row_encode_head(head, key->name.len, fields)),
                            key->name, slice_of(key->inline_value, key->inline_len)};

    data_txn_put(txn, data_row_head(&row_key, txn->state.epoch, key->id), parts, 3);
    if (data_count_has_key(&txn->state, key->id)) {
        data_count_adjust(&txn->state.bytes, key->stored_bytes,
                          head->bytes + (key->stored ? 0 : key->name.len));
        if (head->uncounted_item != 0)
            data_key_note_uncounted(txn, key->id);
    }
    key->stored_bytes = head->bytes;
    if ((key->indexed_fields_ms | head->first_field_ms) != 0) {
        uint64_t due_ms = data_head_fields_due_ms(head);

        move_field_expiry(txn, txn->state.epoch, key->id, key->indexed_fields_ms, due_ms);
        if (data_count_has_key(&txn->state, key->id))
            data_count_adjust(&txn->state.expiring_hashes, key->indexed_fields_ms != 0,
                              due_ms != 0);
        key->indexed_fields_ms = due_ms;
    }
}

/* A cache would evict all other keys for a value that cannot fit, and then that one too. Without eviction, Redis refuses
 * only a command whose arguments do not fit. */
static bool fits_maxmemory(const struct data_txn *txn, const struct data_key *key,
                           uint64_t bytes_before)
{
    uint64_t limit = txn->state.config.maxmemory;

    if ((key->stored && key->head.bytes <= bytes_before) || txn->installs)
        return true;
    if (txn->state.config.policy != DATA_NOEVICTION)
        return key->name.len + key->head.bytes <= limit;
    return txn->full || txn->in_script || key->head.bytes - bytes_before <= limit;
}

void data_key_save(struct data_txn *txn, struct data_key *key)
{
    uint64_t bytes_before = key->stored_bytes;

    if (txn->error != 0)
        return;
    if (key->lent != NULL) {
        txn->keyspace->lender->set_expiry(key->lent, key->head.expiry_ms);
        key->stored = true;
        return;
    }
    key->head.revision = data_txn_revision(txn);
    data_key_rewrite(txn, key);
    if (txn->state.config.maxmemory != 0 && !fits_maxmemory(txn, key, bytes_before))
        data_script_fail(txn, -ERR_DENIED, TOO_LARGE);
    else if (txn->state.config.policy != DATA_NOEVICTION)
        data_evict_note_save(txn, key->id, &key->head, !key->stored);
    move_expiry(txn, key->id, key->indexed_ms, key->head.expiry_ms);
    data_lease_move_key(txn, key->id, key->name.len, key->indexed_lease, key->head.lease);
    data_change_saved(txn, key);
    data_key_track(txn, DATA_CHANGED, key->name);
    if (!key->stored || txn->keeps_expired)
        data_watch_note_creation(txn, key->name);
    if (!key->stored && !txn->installs)
        data_key_notify(txn, 'n', "new", key->name);
    txn->state.keys += !key->stored;
    key->stored = true;
    key->indexed_ms = key->head.expiry_ms;
    key->indexed_lease = key->head.lease;
}

static void put_garbage(struct data_txn *txn, const struct data_head *head)
{
    uint8_t bytes[VARINT_MAX];
    struct slice size = slice_of(bytes, (size_t)(varint_store(bytes, head->size) - bytes));
    struct data_row_key row_key;

    data_txn_put(txn, data_row_garbage(&row_key, txn->state.epoch, head->generation), &size,
                 data_head_has_only_extents(head));
}

void data_key_discard_generation(struct data_txn *txn, const struct data_head *head)
{
    if (head->generation != 0)
        put_garbage(txn, head);
}

static void delete_head(struct data_txn *txn, struct hash128 id, const struct data_head *head,
                        struct slice name, enum data_op op)
{
    struct data_row_key row_key;

    if (txn->error != 0 || (txn->guarded && !data_shard_change_key(txn, id)))
        return;
    /* The name may point into a row, so this comes before any row access. */
    data_key_track(txn, op == DATA_OP_DEL ? DATA_CHANGED : DATA_EXPIRED, name);
    if ((op != DATA_OP_EXPIRED || !COORD_BUG(GROUP_EXPIRY_NOT_RECORDED)) &&
        (op != DATA_OP_EVICTED || !COORD_BUG(GROUP_EVICTION_NOT_RECORDED)))
        data_change_begin_named(txn, id, name, op);
    data_txn_delete(txn, data_row_head(&row_key, txn->state.epoch, id));
    data_watch_note_deletion(txn, id, head, op == DATA_OP_EVICTED);
    unindex(txn, id, head);
    data_lease_move_key(txn, id, name.len, head->lease, 0);
    data_key_discard_generation(txn, head);
    txn->state.keys--;
    if (data_count_has_key(&txn->state, id)) {
        data_count_adjust(&txn->state.bytes, name.len + head->bytes, 0);
        data_count_adjust(&txn->state.expiring_hashes, head->first_field_ms != 0, 0);
    }
    if (txn->state.config.policy != DATA_NOEVICTION && txn->error == 0)
        data_evict_note_delete(txn, id);
}

/* After a forced recovery, the counts of foreign keys can be too low. */
void data_key_drop_foreign(struct data_txn *txn, struct hash128 id, const struct data_head *head)
{
    struct data_state *state = &txn->state;
    struct data_row_key row_key;

    if (txn->error != 0)
        return;
    ASSERT(state->splitting & DATA_SPLIT_TRIMS && state->keys > 0);
    data_txn_delete(txn, data_row_head(&row_key, state->epoch, id));
    unindex(txn, id, head);
    data_key_discard_generation(txn, head);
    state->keys--;
    data_count_adjust(&state->foreign_keys, 1, 0);
    data_count_adjust(&state->foreign_expiring, head->expiry_ms != 0, 0);
    if (state->config.policy != DATA_NOEVICTION && txn->error == 0)
        data_evict_note_delete(txn, id);
}

void data_key_remove(struct data_txn *txn, struct hash128 id, const struct data_head *head,
                     struct slice name, enum data_key_end end)
{
    static const struct {
        char event_class;
        enum data_op op; /* its name is the event's too */
    } ends[] = {[DATA_KEY_DELETED] = {'g', DATA_OP_DEL},
                [DATA_KEY_EXPIRED] = {'x', DATA_OP_EXPIRED},
                [DATA_KEY_EVICTED] = {'e', DATA_OP_EVICTED}};

    if (data_split_is_foreign(txn, name) && !COORD_BUG(GROUP_SPLIT_EXPIRES_FOREIGN_KEY)) {
        data_key_drop_foreign(txn, id, head);
        return;
    }
    if (end == DATA_KEY_EXPIRED && data_key_is_expired(txn, head->last_field_ms) &&
        !data_key_is_expired(txn, head->expiry_ms)) {
        data_key_count_expired_fields(txn, head->size);
        data_key_notify(txn, 'h', "hexpired", name);
        data_key_notify(txn, 'g', "del", name);
    } else {
        data_key_notify(txn, ends[end].event_class, data_change_name(ends[end].op), name);
    }
    delete_head(txn, id, head, name, ends[end].op);
}

void data_key_delete(struct data_txn *txn, struct data_key *key)
{
    ASSERT(key->stored);
    data_txn_count_removed(txn, 1);
    txn->growth.deleted_bytes += key->head.size;
    key->head.expiry_ms = key->indexed_ms;
    key->head.first_field_ms = key->indexed_fields_ms;
    key->head.has_expired_fields = false;
    key->head.lease = key->indexed_lease;
    key->head.bytes = key->stored_bytes;
    if (key->lent != NULL)
        txn->keyspace->lender->clear(key->lent);
    else
        delete_head(txn, key->id, &key->head, key->name, DATA_OP_DEL);
    set_absent(key);
}

void data_key_note_removal(struct data_txn *txn, const struct data_key *key)
{
    if (key->lent != NULL)
        txn->keyspace->lender->note_removal(key->lent);
}

void data_key_flush(struct data_txn *txn)
{
    struct data_state *state = &txn->state;

    data_split_discard_copy(txn);
    state->flushed_revision = state->revision;
    /* Each epoch takes a revision. A restore or an import has used the next epoch. */
    for (uint64_t i = 0;
         i <= (state->loading || (state->filling && !COORD_BUG(FILL_FLUSH_OPENS_ROWS))); i++) {
        data_txn_start_command(txn);
        data_txn_revision(txn);
        state->epoch++;
    }
    state->keys = state->expiring = state->loading = state->filling = 0;
    state->foreign_keys = state->foreign_expiring = 0;
    data_split_advance(txn, DATA_SPLIT_END_TRIM);
    data_count_restart(state);
    txn->first_bytes = 0;
    data_change_begin_named(txn, (struct hash128){0}, slice_str(""), DATA_OP_FLUSHDB);
    data_key_track(txn, DATA_FLUSHED, slice_str(""));
}

void data_key_reset(struct data_txn *txn, struct data_key *key, enum data_type type)
{
    if (key->lent != NULL)
        txn->keyspace->lender->clear(key->lent);
    data_key_discard_generation(txn, &key->head);
    key->head = (struct data_head){
        .type = type, .expiry_ms = key->head.expiry_ms, .lease = key->head.lease};
    key->inline_len = 0;
}

void data_key_new_generation(struct data_txn *txn, struct data_key *key)
{
    ASSERT(key->head.generation == 0);
    key->head.generation = ++txn->state.generation;
    if (txn->state.counts || key->head.type == DATA_STRING)
        key->head.bytes = key->head.uncounted_item = 0;
    else
        data_head_forget_bytes(&key->head);
}

const char *data_key_type_name(enum data_type type)
{
    static const char *const names[] = {DATA_TYPE_LIST(DATA_TYPE_NAME)};

    ASSERT((unsigned)type < DATA_TYPES);
    return names[type];
}
