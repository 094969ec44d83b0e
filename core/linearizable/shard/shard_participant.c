/* A shard's leader in transactions across shards. A step changes rows as any request does, and may be undone and executed
 * again. So it only takes locks, and shard_participant_end() releases them or changes their owner's state. */
#include "core/linearizable/data/data_key.h"
#include "core/linearizable/data/data_scan.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/data/data_wait.h"
#include "core/linearizable/shard/shard_history.h"
#include "core/linearizable/shard/shard_locks.h"
#include "core/linearizable/shard/shard_merge.h"
#include "core/linearizable/shard/shard_split.h"

#define SILENT_ELECTIONS 3
#define CHUNK_KEYS       240 /* locked keys in one row */

#define NO_BACKUP   "TRYAGAIN a leader has changed, or clients write faster than the backup reads"
#define EARLIER_ERA "TRYAGAIN this shard's replica is of an earlier era"

/* One step. */
struct call {
    struct group_batch *b;
    struct data_txn *txn;
    struct shard_step step;
    struct slice payload;
    struct resp_out *reply;
};

static void answer(const struct call *c, enum shard_answer kind)
{
    resp_raw(c->reply, &(uint8_t){kind}, 1);
}

static void add_number(struct resp_out *reply, uint64_t number)
{
    uint8_t bytes[VARINT_MAX];

    resp_raw(reply, bytes, (size_t)(varint_store(bytes, number) - bytes));
}

static void add_string(struct resp_out *reply, struct slice string)
{
    add_number(reply, string.len);
    resp_raw(reply, string.data, string.len);
}

/* LOCK and FETCH. Both see the keys at the time of the transaction's first lock, so that none expires under it. */

static uint64_t script_epoch(struct data_txn *txn)
{
    struct data_row_key key;
    struct slice prefix = data_script_prefix(txn, &key);

    return load_be64(prefix.data + 1);
}

static void add_head(const struct call *c, struct slice name)
{
    uint8_t fields[DATA_HEAD_MAX];
    struct data_key key;

    if (!data_key_lookup(c->txn, name, &key)) {
        add_number(c->reply,
                   c->step.flags & SHARD_WATCHES ? data_key_absent_since(c->txn, &key) : 0);
        add_number(c->reply, 0);
        return;
    }
    if (c->step.flags & SHARD_NO_VALUES && key.head.generation == 0)
        key.head.size = key.inline_len = 0;
    size_t len = data_row_encode_head(&key.head, name.len, fields);

    add_number(c->reply, 0);
    add_number(c->reply, len + name.len + key.inline_len);
    resp_raw(c->reply, fields, len);
    resp_raw(c->reply, name.data, name.len);
    resp_raw(c->reply, key.inline_value, key.inline_len);
}

/* Returns false if the coordinator's forwarder will not learn of a key's changes. */
static bool add_heads(const struct call *c)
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
    return tracked;
}

static bool has_leased_keys(struct data_txn *txn)
{
    struct data_row_key key;
    struct slice prefix = data_row_table(&key, txn->state.epoch, DATA_TABLE_ATTACHED);

    return txn->state.leases > 0 && data_txn_seek(txn, prefix, prefix, &(struct data_row){0});
}

static void lock(const struct call *c)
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
    if (!(flags & SHARD_CREATES) && state->shard_bits > c->step.bits &&
        !GROUP_BUG(SHARD_OLD_MAP_ACCEPTED)) {
        answer(c, SHARD_MOVED);
        return;
    }
    answer(c, SHARD_DONE);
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
    if (txn->error == 0 && c->b->cold.misses == 0)
        c->b->owner->time_ms = state->time_ms;
}

/* Returns whether the head row's key has expired. It is then deleted, which moves the cursor. */
static bool expires(struct data_txn *txn, const struct data_row *row)
{
    struct data_head head;
    struct hash128 id;
    struct slice name;

    if (!data_txn_row_id(txn, row->key, &id) ||
        !data_key_decode(txn, id, row->value, &head, &name) ||
        !data_key_is_expired(txn, head.expiry_ms))
        return false;
    data_key_remove(txn, id, &head, name, DATA_KEY_EXPIRED);
    return true;
}

/* Move on from a head row to the first that is no foreign key's. Returns false at the end. */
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
static void fetch(const struct call *c)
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
    answer(c, SHARD_DONE);
    bool more = data_txn_seek(txn, prefix, data_row_add_bytes(&at, c->payload), &row);

    for (uint64_t count = 0; (more = more && (!has_heads || skip_foreign(txn, prefix, &row))) &&
                             count < group_min(c->step.rows, SHARD_PAGE_ROWS) &&
                             (count < 2 || resp_len(c->reply) < SHARD_PAGE_BYTES);
         count++) {
        at.len = 0;
        data_row_add_bytes(&at, row.key);
        add_string(c->reply, slice_of(row.key.data + prefix.len, row.key.len - prefix.len));
        bool deleted = has_heads && expires(txn, &row);

        add_string(c->reply, deleted ? slice_str("") : row.value);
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

static void list_key(const struct call *c, const struct data_scan_options *filter, bool counts,
                     const struct data_listed_key *key)
{
    bool passes = data_scan_passes(c->txn, filter, key->type, key->name);

    if (!passes && !counts)
        return;
    add_id(c->reply, key->id, passes ? key->type : DATA_NONE);
    add_string(c->reply, passes ? key->name : slice_str(""));
}

/* A page of KEYS or SCAN. Its work is bounded, so it may have no key. */
static void list(const struct call *c)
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

    answer(c, SHARD_DONE);
    bool more = data_txn_seek(txn, prefix, data_row_head(&at, txn->state.epoch, r.from), &row);

    for (uint64_t count = 0; (more = more && skip_foreign(txn, prefix, &row)) &&
                             data_txn_row_id(txn, row.key, &key.id) &&
                             data_key_decode(txn, key.id, row.value, &head, &key.name);
         count++) {
        if (count > 0 && (count >= group_min(c->step.rows, SHARD_PAGE_ROWS) ||
                          resp_len(c->reply) >= r.bytes || txn->bytes_read >= SHARD_PAGE_BYTES))
            break;
        bool deleted = data_key_is_expired(txn, head.expiry_ms) && expires(txn, &row);

        key.type = deleted ? DATA_NONE : head.type;
        list_key(c, &filter, r.counts, &key);
        more = deleted
                   ? data_txn_seek(txn, prefix, data_row_head(&at, txn->state.epoch, key.id), &row)
                   : data_txn_next(txn, prefix, &row);
    }
    add_id(c->reply, key.id, more);
}

static void read_rows(const struct call *c)
{
    uint64_t now_ms = c->txn->state.time_ms;

    if (c->b->owner->time_ms != 0 && !GROUP_BUG(SHARD_EXPIRES_UNDER_LOCK))
        c->txn->state.time_ms = c->b->owner->time_ms;
    c->txn->guarded = true;
    (c->step.op == SHARD_LOCK ? lock : c->step.flags & SHARD_NO_VALUES ? list : fetch)(c);
    c->txn->state.time_ms = now_ms;
}

/* Committing. */

static void release(const struct call *c)
{
    struct group_batch *b = c->b;

    if (c->step.flags & SHARD_CUTS && b->cold.misses == 0) {
        b->cold.deferring = false;
        b->trial_work = 0;
        if (!group_backup_cut(b, c->txn, c->step.number))
            data_script_fail(c->txn, -ERR_AGAIN, NO_BACKUP);
    }
    answer(c, SHARD_DONE);
}

/* Shared locks are not stored. Once a transaction prepares, it has all its locks, and so may lose those. */
static void store_locks(const struct call *c)
{
    const struct shard_owner *owner = c->b->owner;
    const struct shard_prepared prepared = {owner->age_ms, c->step.number, c->step.era,
                                            owner->held & ~SHARD_READS_ALL};
    uint8_t row[1 + VARINT_RECORD_MAX(shard_prepared) + CHUNK_KEYS * sizeof(struct hash128)];
    uint8_t *ids = row + 1 + shard_prepared_pack(&prepared, row + 1).len;
    const struct shard_lock_request *lock = owner->requests;

    for (uint32_t chunk = 0; chunk == 0 || (lock != NULL && c->txn->error == 0); chunk++) {
        uint8_t *end = ids;

        for (uint32_t i = 0; lock != NULL && i < CHUNK_KEYS; i++, lock = lock->next)
            if (lock->held && lock->exclusive)
                end = store_le64(store_le64(end, lock->id.high), lock->id.low);
        row[0] = lock != NULL;
        shard_intent_put_chunk(c->txn, SHARD_TABLE_LOCKS, owner->id, chunk,
                               &(struct slice){row, (size_t)(end - row)}, 1);
    }
}

static void prepare(const struct call *c)
{
    struct shard_owner *owner = c->b->owner;

    if (c->payload.len == 0 || c->step.number >= LIMIT_SHARDS || c->step.era > UINT32_MAX ||
        c->step.number == c->b->lead->data.shard) {
        data_txn_fail(c->txn, -ERR_FORMAT);
        return;
    }
    owner->primary = (uint32_t)c->step.number;
    owner->primary_era = (uint32_t)c->step.era;
    if (c->txn->state.config.maxmemory != 0)
        owner->freed_bytes = shard_intent_freed_bytes(c->txn, c->payload);
    store_locks(c);
    shard_intent_store(c->txn, owner->id, c->payload);
    answer(c, SHARD_DONE);
}

static bool has_prepared_shards(const struct shard_owner *owner)
{
    return memcmp(owner->prepared, (const uint8_t[SHARD_MAP_BYTES]){0}, SHARD_MAP_BYTES) != 0;
}

static void commit(const struct call *c)
{
    struct shard_owner *owner = c->b->owner;
    struct slice intent = c->payload, prepared;
    struct data_row_key key;

    if (!slice_take(&intent, SHARD_MAP_BYTES, &prepared) || !(c->b->flags & GROUP_WRITE)) {
        data_txn_fail(c->txn, -ERR_FORMAT);
        return;
    }
    memcpy(owner->prepared, prepared.data, prepared.len);
    if (has_prepared_shards(owner))
        data_txn_put(c->txn, shard_intent_row(&key, SHARD_TABLE_COMMIT, owner->id), &prepared, 1);
    shard_install(c->txn, intent);
    answer(c, SHARD_DONE);
}

/* A forced recovery can bring back an intent that was applied, and whose commit record is gone. */
static bool is_in_history(const struct call *c)
{
    return shard_history_has(c->txn, c->step.age_ms, c->step.id) &&
           !GROUP_BUG(SPLIT_RESOLVE_IGNORES_HISTORY);
}

/* An earlier era's replica may lead before it learns that it is superseded. It knows nothing of the transaction. */
static void resolve(const struct call *c)
{
    struct data_row_key key;
    struct slice value;

    if (raft_era_number(c->b->lead->era) < c->step.era)
        data_script_fail(c->txn, -ERR_UNAVAILABLE, EARLIER_ERA);
    bool committed =
        data_txn_get(c->txn, shard_intent_row(&key, SHARD_TABLE_COMMIT, c->step.id), &value) ||
        (!GROUP_BUG(SHARD_FORGETS_EARLY) && is_in_history(c));

    if (committed || GROUP_BUG(SHARD_RESOLVE_LEAVES_LOCKS))
        c->b->owner = NULL;
    answer(c, committed ? SHARD_DONE : SHARD_LOST);
}

/* A watcher's read. It is only a hint, so it needs no lock. One that has waited to pop reserves the key. */
static void await(const struct call *c)
{
    struct data_wait *wait = c->txn->wait;
    struct slice rest = c->payload, item;
    struct data_key key;

    if (wait == NULL || rest.len == 0 || rest.len % SHARD_AWAIT_BYTES != 0 ||
        c->step.number < DATA_STRING || c->step.number > DATA_STREAM) {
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
            answer(c, SHARD_DONE);
            resp_raw(c->reply, item.data, sizeof id);
            return;
        }
        if (buf_append(&wait->keys, item.data, sizeof id) != 0)
            data_txn_fail(c->txn, -ERR_NOMEM);
    }
    wait->type = (enum data_type)c->step.number;
    wait->needs_keys = c->step.flags & SHARD_NEEDS_KEYS || wait->type == DATA_STREAM;
    answer(c, SHARD_LOST);
}

static void report_status(const struct call *c)
{
    const struct shard_status status = {c->txn->state.shard_bits, data_split_load(c->txn).goal};
    uint8_t bytes[VARINT_RECORD_MAX(shard_status)];

    answer(c, SHARD_DONE);
    resp_raw(c->reply, bytes, shard_status_pack(&status, bytes).len);
}

/* Steps. */

static void hear(struct shard_locks *locks, struct shard_owner *owner, struct group_peer from)
{
    owner->peer = from;
    owner->heard_ms = locks->replica->set->now_ms;
}

static struct shard_owner *begin(const struct call *c)
{
    const struct group_set_host *host = &c->b->set->host;
    struct shard_owner *owner =
        shard_locks_add(c->b->replica, c->step.id, OWNER_ACTIVE, c->step.age_ms);

    if (owner == NULL)
        data_txn_fail(c->txn, -ERR_NOMEM);
    else
        owner->ticket = host->random_bits(host->context) >> 15 | 1;
    return owner;
}

/* A step that needs the transaction's locks. */
static void run_locked(const struct call *c, struct shard_owner *owner)
{
    enum shard_op op = (enum shard_op)c->step.op;
    bool begins = op == SHARD_LOCK && c->step.ticket == 0;

    if (owner == NULL && (begins || GROUP_BUG(SHARD_LOST_LOCKS_ACCEPTED)))
        owner = begin(c);
    if (owner == NULL || owner->state != OWNER_ACTIVE ||
        (!begins && owner->ticket != c->step.ticket && !GROUP_BUG(SHARD_LOST_LOCKS_ACCEPTED))) {
        answer(c, op == SHARD_PREPARE && owner != NULL && owner->state == OWNER_PREPARED
                      ? SHARD_DONE
                      : SHARD_LOST);
        return;
    }
    c->b->owner = owner;
    owner->waits = false;
    hear(c->b->lead->locks, owner, c->b->answers->session->peer);
    if (c->step.flags & SHARD_ADDS)
        data_txn_count_stored(c->txn, DATA_NEW_BYTES);
    (op == SHARD_RELEASE   ? release
     : op == SHARD_PREPARE ? prepare
     : op == SHARD_COMMIT  ? commit
                           : read_rows)(c);
}

/* APPLY, ABORT or FORGET. Whoever sends these knows the decision. */
static void run_decided(const struct call *c, struct shard_owner *owner)
{
    enum shard_op op = (enum shard_op)c->step.op;
    struct data_row_key key;

    answer(c, SHARD_DONE);
    if (owner == NULL || (op == SHARD_FORGET) != (owner->state == OWNER_COMMITTED))
        return;
    c->b->owner = owner;
    if (op == SHARD_FORGET)
        data_txn_delete(c->txn, shard_intent_row(&key, SHARD_TABLE_COMMIT, owner->id));
    else if (owner->state == OWNER_PREPARED)
        shard_intent_end(c->txn, owner->id, op == SHARD_APPLY);
}

static void run_recovery(const struct call *c)
{
    if (c->step.op <= SHARD_REPAIR)
        shard_inquiry_answer(c->b, c->txn, &c->step, c->reply);
    else if (c->step.op <= SHARD_IMPORT)
        shard_merge_execute(c->b, c->txn, &c->step, c->payload, c->reply);
    else if (c->step.op == SHARD_HISTORY) /* the audit holds a page of each shard */
        shard_history_read(c->txn, c->payload,
                           c->b->set->options.slice_bytes / 2 >> c->txn->state.shard_bits,
                           c->reply);
    else
        shard_report_add(c->txn, c->payload, c->reply);
}

void shard_participant_execute(void *batch, struct data_txn *txn, struct slice body,
                               struct resp_out *reply)
{
    struct call c = {batch, txn, .payload = body, .reply = reply};
    struct group_batch *b = batch;

    /* A speculation is undone, but locks are not. */
    if (!shard_step_unpack(&c.payload, &c.step) || c.step.op == SHARD_NONE ||
        c.step.op >= SHARD_OPS ||
        (c.step.op != SHARD_AWAIT &&
         (!b->in_request || b->flags & GROUP_BLOCKS || c.step.id.serial == 0))) {
        data_txn_fail(txn, -ERR_FORMAT);
        return;
    }
    if (c.step.op == SHARD_AWAIT) {
        await(&c);
        return;
    }
    struct shard_owner *owner = shard_locks_find(b->lead, c.step.id);

    b->step = (uint8_t)c.step.op;
    b->cold.assumes_absent = false;
    if (c.step.op == SHARD_PING) {
        answer(&c, SHARD_DONE);
        add_number(reply, b->lead->era);
        add_number(reply, raft_committed(b->replica->raft));
        add_number(reply, txn->state.time_ms);
    } else if (c.step.op == SHARD_STATUS) {
        report_status(&c);
    } else if (c.step.op == SHARD_PAGE) {
        shard_source_page(b, txn, &c.step, reply);
    } else if (c.step.op == SHARD_INGEST) {
        shard_source_ingest(b, txn, &c.step, c.payload, reply);
    } else if (c.step.op >= SHARD_REPLICATED && c.step.op <= SHARD_REPORT) {
        run_recovery(&c);
    } else if (c.step.op == SHARD_RESOLVE) {
        b->owner = owner != NULL && owner->state == OWNER_ACTIVE ? owner : NULL;
        resolve(&c);
    } else if (c.step.op <= SHARD_COMMIT) {
        run_locked(&c, owner);
    } else {
        run_decided(&c, owner);
    }
}

bool shard_participant_settle(struct group_batch *b, int rc)
{
    if (b->step != SHARD_NONE && rc == -ERR_LOCKED) {
        ASSERT(b->owner != NULL); /* it may have been woken while the step was paused */
        resp_clear(&b->lead->reply);
        resp_raw(&b->lead->reply, &(uint8_t){SHARD_WAIT}, 1);
        add_number(&b->lead->reply, b->owner->ticket);
    }
    if (rc != 0)
        b->owner = NULL;
    return b->step != SHARD_NONE;
}

void shard_participant_end(struct group_batch *b, bool stays)
{
    struct shard_locks *locks = b->lead->locks;
    struct shard_owner *owner = b->owner;

    b->owner = NULL;
    if (!stays || b->step == SHARD_LOCK || b->step == SHARD_FETCH)
        return;
    if (b->step == SHARD_PREPARE) {
        owner->state = OWNER_PREPARED;
        locks->freed_bytes += owner->freed_bytes;
    } else if (b->step == SHARD_COMMIT && has_prepared_shards(owner)) {
        shard_locks_release(locks, owner);
        owner->state = OWNER_COMMITTED;
    } else {
        shard_locks_drop(locks, owner);
    }
}

/* A new leader. */

static bool recover_locks(struct group_batch *b, struct shard_id id, struct slice row)
{
    struct shard_owner *owner = shard_locks_find(b->lead, id);
    struct shard_prepared p;
    struct slice bytes;

    if (!slice_take(&row, 1, &bytes) || !shard_prepared_unpack(&row, &p) ||
        p.primary >= LIMIT_SHARDS || p.modes > SHARD_MODES) {
        group_note_error(b, -ERR_CORRUPT);
        return false;
    }
    if (owner == NULL &&
        (owner = shard_locks_add(b->replica, id, OWNER_PREPARED, p.age_ms)) == NULL)
        return false;
    owner->primary = (uint32_t)p.primary;
    owner->primary_era = (uint32_t)p.primary_era;
    if (GROUP_BUG(SHARD_LOCKS_NOT_REBUILT))
        return true;
    shard_locks_restore_modes(b->lead->locks, owner, (uint8_t)p.modes);
    while (slice_take(&row, sizeof(struct hash128), &bytes))
        if (!shard_locks_restore_key(
                b->lead->locks, owner,
                (struct hash128){load_le64(bytes.data), load_le64(bytes.data + 8)}))
            return false;
    return true;
}

static bool recover_commit(struct group_batch *b, struct shard_id id, struct slice row)
{
    struct shard_owner *owner = shard_locks_add(b->replica, id, OWNER_COMMITTED, 0);

    if (row.len != SHARD_MAP_BYTES)
        group_note_error(b, -ERR_CORRUPT);
    else if (owner != NULL)
        memcpy(owner->prepared, row.data, row.len);
    return owner != NULL && b->error == 0;
}

static void recover_table(struct group_batch *b, enum shard_table table)
{
    struct data_row_key key;
    struct slice prefix = shard_intent_table(&key, table);
    struct data_row row;
    struct shard_id id;
    int rc = group_rows_seek(b->rows, prefix, &row);

    for (; rc == 0 && slice_has_prefix(row.key, prefix); rc = group_rows_next(b->rows, &row)) {
        if (!shard_intent_id(row.key, &id) || id.serial == 0)
            rc = -ERR_CORRUPT;
        else if (!(table == SHARD_TABLE_LOCKS ? recover_locks : recover_commit)(b, id, row.value))
            rc = -ERR_NOMEM;
        if (rc != 0)
            break;
    }
    group_note_error(b, rc == -ERR_NOTFOUND ? 0 : rc);
}

void shard_participant_recover(struct group_batch *b)
{
    struct data_txn txn;

    ASSERT(b->lead->locks == NULL && !b->cold.deferring);
    data_begin(&txn, &b->keyspace, &b->lead->effects);
    bool is_sharded = txn.state.announced_bits != 0 || b->lead->data.shard != 0;

    group_note_error(b, txn.error == -ERR_VERSION ? 0 : txn.error);
    data_abort(&txn);
    if (b->error == 0 && is_sharded)
        recover_table(b, SHARD_TABLE_LOCKS);
    if (b->error == 0 && is_sharded)
        recover_table(b, SHARD_TABLE_COMMIT);
    b->lead->locks_recovered = b->error == 0;
}

/* Silent coordinators. */

void shard_participant_on_alive(struct group_replica *r, struct group_peer from,
                                const struct group_msg_ALIVE *m)
{
    struct shard_owner *owner =
        r->lead != NULL && m->serial != 0
            ? shard_locks_find(r->lead, (struct shard_id){m->coordinator, m->serial})
            : NULL;

    if (owner != NULL)
        hear(r->lead->locks, owner, from);
}

void shard_participant_link_down(struct group_replica *r, struct group_peer peer)
{
    if (r->lead->locks == NULL)
        return;
    SHARD_FOR_OWNERS (owner, r->lead->locks)
        if (group_peer_equal(owner->peer, peer))
            owner->heard_ms = 0;
    r->lead->locks->due_ms = 0;
}

static bool is_silent(const struct group_set *s, const struct shard_owner *owner)
{
    uint16_t member = owner->peer.member;
    uint64_t patience_ms = owner->state == OWNER_KEY_RESERVATION
                               ? group_retry_ms(s)
                               : SILENT_ELECTIONS * (uint64_t)s->options.election_ms;

    if (member < ring_node_count(s->view))
        patience_ms +=
            2 * (uint64_t)group_path_round_trip_ms(s, member) + group_path_pause_ms(s, member);
    return owner->heard_ms == 0 || s->now_ms > owner->heard_ms + patience_ms;
}

static void recover(struct group_replica *r, struct shard_owner *owner)
{
    struct group_set *s = r->set;

    if (owner->recovering_since_ms == 0)
        owner->recovering_since_ms = s->now_ms;
    if (owner->state == OWNER_PREPARED && !owner->in_doubt &&
        s->now_ms > owner->recovering_since_ms + group_timeout_ms(s, r->database) / 2) {
        owner->in_doubt = true;
        r->lead->locks->in_doubt++;
        shard_locks_wake_parked(r->lead->locks);
    }
    if (s->now_ms < owner->recover_again_ms)
        return;
    bool started = owner->state == OWNER_PREPARED
                       ? shard_txn_resolve(s, r->group, owner->id, owner->age_ms, owner->primary,
                                           owner->primary_era)
                       : shard_txn_finish(s, r->group, owner->id, owner->prepared);

    owner->recover_again_ms = s->now_ms + (started ? group_timeout_ms(s, r->database) / 2 : 0);
}

void shard_participant_turn(struct group_replica *r)
{
    struct shard_locks *locks = r->lead->locks;

    ASSERT(r->lead->locks_recovered);
    if (r->set->now_ms < locks->due_ms || !group_lead_serves(r))
        return;
    locks->due_ms = r->set->now_ms + group_retry_ms(r->set);
    SHARD_FOR_OWNERS (owner, locks) {
        /* A request that was woken may have been answered without running, or its session may be stuck. */
        if (owner->state == OWNER_SESSION && !owner->waits && !owner->session->waiting)
            shard_locks_end_wait(r->lead, owner->session);
        else if (owner->state == OWNER_SESSION)
            shard_locks_wake(locks, owner);
        else if (owner->recovering_since_ms == 0 && !is_silent(r->set, owner))
            continue;
        else if (owner->state == OWNER_ACTIVE || owner->state == OWNER_KEY_RESERVATION)
            shard_locks_wound(locks, owner);
        else if (!GROUP_BUG(SHARD_NEVER_RESOLVES))
            recover(r, owner);
    }
}

uint64_t shard_participant_due_ms(const struct group_replica *r)
{
    const struct shard_locks *locks = r->lead->locks;

    return locks->owners.count > 0 && group_lead_serves(r) ? locks->due_ms : GROUP_NEVER;
}
