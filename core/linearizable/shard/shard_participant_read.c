/* What a shard's leader reads for a coordinator: heads, elements, listings, and the keys of a watcher. See
 * shard_participant.h. */
#include "core/linearizable/data/data_key.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_scan.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/data/data_wait.h"
#include "core/linearizable/data/data_watch.h"
#include "core/linearizable/shard/shard_participant.h"
#include "core/linearizable/shard/shard_stage.h"

/* LOCK. */

static uint64_t script_epoch(struct data_txn *txn)
{
    struct data_row_key key;
    struct slice prefix = data_script_prefix(txn, &key);

    return load_be64(prefix.data + 1);
}

static void add_head(const struct shard_call *c, struct slice name)
{
    uint8_t fields[DATA_HEAD_MAX];
    struct data_key key;

    if (!data_key_lookup(c->txn, name, &key)) {
        shard_answer_number(
            c->reply, c->step.flags & SHARD_WATCHES ? data_watch_absent_since(c->txn, &key) : 0);
        shard_answer_number(c->reply, 0);
        return;
    }
    if (c->step.flags & SHARD_NO_VALUES && key.head.generation == 0)
        key.head.size = key.inline_len = 0;
    size_t len = data_row_encode_head(&key.head, name.len, fields);

    shard_answer_number(c->reply, 0);
    shard_answer_number(c->reply, len + name.len + key.inline_len);
    resp_raw(c->reply, fields, len);
    resp_raw(c->reply, name.data, name.len);
    resp_raw(c->reply, key.inline_value, key.inline_len);
}

static void probe_heads(struct data_txn *txn, struct slice names)
{
    struct data_row_key key;
    struct slice name, value;

    while (data_probe_is_allowed(txn) && varint_take_string(&names, &name))
        data_probe_get(txn, data_row_head(&key, txn->state.epoch, data_row_id(&txn->state, name)),
                       &value);
}

/* Returns false if the coordinator's forwarder will not learn of a key's changes. */
static bool add_heads(const struct shard_call *c)
{
    struct slice rest = c->payload, name;
    bool tracked = true;

    for (uint32_t count = 0; rest.len > 0 && c->txn->error == 0; count++) {
        if (!varint_take_string(&rest, &name) || name.len > LIMIT_KEY || count == SHARD_LOCK_KEYS) {
            data_txn_fail(c->txn, -ERR_FORMAT);
            break;
        }
        add_head(c, name);
        if (c->step.flags & SHARD_TRACKS)
            tracked &= group_track_add_key(c->b->lead, c->step.number, name);
    }
    probe_heads(c->txn, rest);
    return tracked;
}

static bool has_leased_keys(struct data_txn *txn)
{
    struct data_row_key key;
    struct slice prefix = data_row_table(&key, txn->state.epoch, DATA_TABLE_ATTACHED);

    return txn->state.leases > 0 && data_txn_seek(txn, prefix, prefix, &(struct data_row){0});
}

static void lock(const struct shard_call *c)
{
    struct data_txn *txn = c->txn;
    const struct data_state *state = &txn->state;
    uint64_t flags = c->step.flags;
    uint8_t bytes[VARINT_RECORD_MAX(shard_grant)];
    enum data_lock_request what = !(flags & SHARD_ALL)      ? DATA_LOCK_SCRIPTS
                                  : flags & SHARD_EXCLUSIVE ? DATA_LOCK_WRITE_ALL
                                                            : DATA_LOCK_READ_ALL;
    int rc = shard_locks_request(c->b, what, (struct hash128){0});

    if (rc == -ERR_UNAVAILABLE)
        data_script_fail(txn, rc, DATA_IN_DOUBT);
    else if (rc != 0)
        data_txn_fail(txn, rc);
    else if (!(flags & SHARD_CREATES) &&
             (state->shard_bits < c->step.bits || state->splitting & DATA_SPLIT_MERGES))
        data_script_fail(txn, -ERR_UNAVAILABLE, DATA_NOT_OPEN);
    /* A coordinator with an older map would miss the keys of the shards that it does not know. */
    if (!(flags & SHARD_CREATES) && state->shard_bits > c->step.bits &&
        !GROUP_BUG(SHARD_OLD_MAP_ACCEPTED)) {
        shard_call_answer(c, SHARD_MOVED);
        return;
    }
    /* The copy for a backup or a split ends under this lock, and must have no elements that belong to nobody. */
    if (flags & SHARD_ALL)
        shard_stage_discard_aborted(c->b, txn);
    shard_call_answer(c, SHARD_DONE);
    txn->reads = !(flags & SHARD_EXCLUSIVE);
    txn->inspects = txn->no_touch = flags & SHARD_NO_TOUCH;
    bool tracked = add_heads(c);
    struct shard_grant grant = {.ticket = c->b->owner->ticket,
                                .time_ms = state->time_ms,
                                .era = raft_era_number(c->b->lead->era),
                                .seed = state->seed,
                                .revision = state->revision,
                                .keys = data_state_keys(state),
                                .expiring = data_state_expiring(state),
                                .bytes = state->bytes,
                                .evicted = state->evicted,
                                .loading = state->loading,
                                .config = state->config,
                                .shard_bits = state->shard_bits,
                                .ordered = state->ordered,
                                .attempt = state->attempt,
                                .script_epoch = flags & SHARD_SCRIPTS ? script_epoch(txn) : 0,
                                .full = txn->full,
                                .untracked = !tracked};

    if (flags & SHARD_CREATES) {
        grant.has_leased_keys = has_leased_keys(txn);
        grant.goal = data_split_load(txn).goal;
    }
    resp_raw(c->reply, bytes, shard_grant_pack(&grant, bytes).len);
    size_t tail_len = data_row_pack_config_tail(&grant.config, bytes).len;

    if ((state->expiring_hashes | tail_len) != 0)
        shard_answer_number(c->reply, state->expiring_hashes);
    if (tail_len > 0)
        resp_raw(c->reply, bytes, tail_len);
    /* An execution that is undone has shown the coordinator nothing, so it does not fix the time. */
    if (txn->error == 0 && c->b->cold.misses == 0)
        c->b->owner->time_ms = state->time_ms;
}

/* FETCH. */

/* Returns whether the head row's key has expired. It is then deleted, which moves the cursor. */
static bool expires(struct data_txn *txn, const struct data_row *row)
{
    struct data_head head;
    struct hash128 id;
    struct slice name;

    if (!data_txn_row_id(txn, row->key, &id) || !data_key_decode(txn, id, row->value, &head, &name))
        return false;
    if (!data_key_has_ended(txn, &head)) {
        /* The coordinator gets the stored row, and hides the same fields. */
        data_key_expire_fields(txn, id, &head);
        return false;
    }
    data_key_remove(txn, id, &head, name, DATA_KEY_EXPIRED);
    return true;
}

/* Move on to the first head row that is no foreign key, which would otherwise be listed by two shards. Returns
 * false at the end. */
static bool skip_foreign(struct data_txn *txn, struct slice prefix, struct data_row *row)
{
    struct slice name, inline_value;
    struct data_head head;
    bool more = true;

    while (more && txn->state.splitting & DATA_SPLIT_TRIMS &&
           !GROUP_BUG(SPLIT_LISTS_FOREIGN_KEYS) &&
           data_row_decode_head(row->value, &head, &name, &inline_value) == 0 &&
           data_split_is_foreign(txn, name))
        more = data_txn_next(txn, prefix, row);
    return more;
}

/* A key that has expired is sent with an empty value, so that a page of such keys still moves the coordinator on. */
static void fetch(const struct shard_call *c)
{
    struct data_txn *txn = c->txn;
    bool has_heads = !(c->step.flags & SHARD_SCRIPTS) && c->step.number == 0;
    struct data_row_key table, at;
    struct slice prefix = c->step.flags & SHARD_SCRIPTS ? data_row_space(&table, DATA_SPACE_SCRIPTS)
                          : has_heads ? data_row_table(&table, txn->state.epoch, DATA_TABLE_HEAD)
                                      : data_row_elements(&table, txn->state.epoch, c->step.number);
    struct data_row row;

    if (c->payload.len > DATA_ROW_KEY_MAX - prefix.len) {
        data_txn_fail(txn, -ERR_FORMAT);
        return;
    }
    at = table;
    shard_call_answer(c, SHARD_DONE);
    bool more = data_txn_seek(txn, prefix, data_row_add_bytes(&at, c->payload), &row);

    for (uint64_t count = 0; (more = more && (!has_heads || skip_foreign(txn, prefix, &row))) &&
                             count < group_min(c->step.rows, SHARD_PAGE_ROWS) &&
                             (count < 2 || resp_len(c->reply) < SHARD_PAGE_BYTES);
         count++) {
        at.len = 0;
        data_row_add_bytes(&at, row.key);
        shard_answer_string(c->reply,
                            slice_of(row.key.data + prefix.len, row.key.len - prefix.len));
        bool deleted = has_heads && expires(txn, &row);

        shard_answer_string(c->reply, deleted ? slice_str("") : row.value);
        more = deleted ? data_txn_seek(txn, prefix, data_row_slice(&at), &row)
                       : data_txn_next(txn, prefix, &row);
    }
    resp_raw(c->reply, &(uint8_t){more}, 1);
}

static void add_id(struct resp_out *reply, struct hash128 id, uint8_t last)
{
    uint8_t bytes[SHARD_ENTRY_BYTES];

    *store_le64(store_le64(bytes, id.high), id.low) = last;
    resp_raw(reply, bytes, sizeof bytes);
}

static void list_key(const struct shard_call *c, const struct data_scan_options *filter,
                     bool counts, const struct data_listed_key *key)
{
    bool passes = data_scan_passes(c->txn, filter, key->type, key->name);

    if (!passes && !counts)
        return;
    add_id(c->reply, key->id, passes ? key->type : DATA_NONE);
    shard_answer_string(c->reply, passes ? key->name : slice_str(""));
}

/* A page of KEYS or SCAN. Its work is bounded, so it may have no key. */
static void list(const struct shard_call *c)
{
    struct data_txn *txn = c->txn;
    struct data_row_key table, at;
    struct slice prefix = data_row_table(&table, txn->state.epoch, DATA_TABLE_HEAD);
    struct slice rest = c->payload, pattern, type;
    struct shard_list_request r;
    struct data_listed_key key = {0};
    struct data_head head;
    struct data_row row;

    if (!shard_list_request_unpack(&rest, &r) ||
        (r.has_pattern && !varint_take_string(&rest, &pattern)) ||
        (r.has_type && !varint_take_string(&rest, &type))) {
        data_txn_fail(txn, -ERR_FORMAT);
        return;
    }
    const struct data_scan_options filter = {.pattern = r.has_pattern ? &pattern : NULL,
                                             .type = r.has_type ? &type : NULL};

    txn->hides_expired = data_state_is_importing(&txn->state);
    shard_call_answer(c, SHARD_DONE);
    bool more = data_txn_seek(txn, prefix, data_row_head(&at, txn->state.epoch, r.from), &row);

    for (uint64_t count = 0; (more = more && skip_foreign(txn, prefix, &row)) &&
                             data_txn_row_id(txn, row.key, &key.id) &&
                             data_key_decode(txn, key.id, row.value, &head, &key.name);
         count++) {
        if (count > 0 && (count >= group_min(c->step.rows, SHARD_PAGE_ROWS) ||
                          resp_len(c->reply) >= r.bytes || txn->bytes_read >= SHARD_PAGE_BYTES))
            break;
        bool has_ended = data_key_has_ended(txn, &head);
        bool deleted = has_ended && !txn->hides_expired && expires(txn, &row);

        key.type = has_ended ? DATA_NONE : head.type;
        list_key(c, &filter, r.counts, &key);
        more = deleted
                   ? data_txn_seek(txn, prefix, data_row_head(&at, txn->state.epoch, key.id), &row)
                   : data_txn_next(txn, prefix, &row);
    }
    add_id(c->reply, key.id, more);
}

void shard_participant_read(const struct shard_call *c)
{
    uint64_t now_ms = c->txn->state.time_ms;

    ASSERT(c->b->owner->state == OWNER_ACTIVE);
    /* The transaction sees the shard at the time of its first lock here. Otherwise a key whose head it has read
     * could expire and lose its elements. */
    if (c->b->owner->time_ms != 0 && !GROUP_BUG(SHARD_EXPIRES_UNDER_LOCK))
        c->txn->state.time_ms = c->b->owner->time_ms;
    c->txn->guarded = true;
    data_txn_omit_values(c->txn, c->step.flags & SHARD_NO_VALUES);
    (c->step.op == SHARD_LOCK ? lock : c->step.flags & SHARD_NO_VALUES ? list : fetch)(c);
    data_txn_omit_values(c->txn, false);
    c->txn->state.time_ms = now_ms;
}

/* AWAIT. */

/* A watcher's read. It is only a hint, so it needs no lock. One that has waited to pop reserves the key. */
void shard_participant_await(const struct shard_call *c)
{
    struct data_wait *wait = c->txn->wait;
    struct slice rest = c->payload, item;
    struct data_key key;

    if (wait == NULL || rest.len == 0 || rest.len % SHARD_AWAIT_BYTES != 0 ||
        c->step.number == DATA_NONE || c->step.number >= DATA_TYPES) {
        data_txn_fail(c->txn, -ERR_FORMAT);
        return;
    }
    while (slice_take(&rest, SHARD_AWAIT_BYTES, &item)) {
        struct hash128 id = {load_le64(item.data), load_le64(item.data + 8)};
        bool has_type = data_wait_peek_key(c->txn, id, &key) && key.head.type == c->step.number;
        bool is_new = has_type && (key.head.type != DATA_STREAM ||
                                   key.head.revision != load_le64(item.data + sizeof id));
        bool is_outdated = c->txn->state.loading || c->txn->state.shard_bits != c->step.bits;
        bool reserves = is_new && !is_outdated && !c->b->in_request &&
                        key.head.type != DATA_STREAM && !GROUP_BUG(SHARD_WATCHER_RESERVES_NOTHING);
        int rc = reserves ? shard_locks_reserve_key(c->b->replica, id) : 0;

        if (rc != 0) {
            data_txn_fail(c->txn, rc);
            return;
        }
        if (is_new || is_outdated || (!has_type && c->step.flags & SHARD_NEEDS_KEYS)) {
            shard_call_answer(c, SHARD_DONE);
            resp_raw(c->reply, item.data, sizeof id);
            return;
        }
        if (buf_append(&wait->keys, item.data, sizeof id) != 0)
            data_txn_fail(c->txn, -ERR_NOMEM);
    }
    wait->type = (enum data_type)c->step.number;
    wait->needs_keys = c->step.flags & SHARD_NEEDS_KEYS || wait->type == DATA_STREAM;
    shard_call_answer(c, SHARD_LOST);
}
