/* The keyspace in which a coordinator runs the unchanged commands. It looks like one database in epoch 0.
 *
 *   heads, elements and stored scripts   are fetched from their shards
 *   the state row                        is made up from the grants
 *   all other rows                       exist only here; each shard derives its own
 *
 * A missing row suspends the request. Without a runner it fails the run instead, which is repeated when the row is there. */
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/shard/shard_txn.h"
#include "core/protocol.h"

/* Until all shards are locked, the counts only have to be high enough. */
#define SOME_EXPIRING ((uint64_t)1 << 49)
#define SOME_KEYS     (2 * SOME_EXPIRING)

/* A page has as many rows as the transaction has read of that generation. So a long range takes few pages, and a few
 * lookups take small ones. */
#define FIRST_PAGE_ROWS 16u

#define PAUSE_WORK   (8u << 10)
#define TRIAL_SLICES 4

/* A blocking command gets this much more work for each of its bytes, which is more than it needs to find its keys empty. */
#define BLOCKING_WORK 2048

enum region_kind { REGION_LOCAL, REGION_HEADS, REGION_ELEMENTS, REGION_SCRIPTS };

struct region {
    enum region_kind kind;
    struct slice prefix;
    uint64_t generation;
};

static struct region region_of(struct slice key)
{
    if (key.data[0] == DATA_SPACE_SCRIPTS)
        return (struct region){REGION_SCRIPTS, slice_of(key.data, 1), 0};
    if (key.data[0] != DATA_SPACE_EPOCH || key.len < DATA_TABLE_PREFIX ||
        load_be64(key.data + 1) != 0)
        return (struct region){0};
    uint8_t table = key.data[DATA_TABLE_PREFIX - 1];
    uint64_t generation = table == DATA_TABLE_ELEMENT && key.len >= DATA_TABLE_PREFIX + 8
                              ? load_be64(key.data + DATA_TABLE_PREFIX)
                              : 0;

    if (table == DATA_TABLE_HEAD)
        return (struct region){REGION_HEADS, slice_of(key.data, DATA_TABLE_PREFIX), 0};
    if (generation < LIMIT_SHARDS || generation >= SHARD_NEW_GENERATIONS)
        return (struct region){0};
    return (struct region){REGION_ELEMENTS, slice_of(key.data, DATA_TABLE_PREFIX + 8), generation};
}

struct shard_generation *shard_view_generation(struct shard_txn *t, uint64_t generation, bool adds)
{
    uint64_t hash = generation * UINT64_C(0x9e3779b97f4a7c15); /* one to one */
    struct shard_generation *g = hashmap_find(&t->generations, __builtin_bswap64(hash));

    if (g != NULL || !adds || (g = shard_rows_allocate(&t->rows, sizeof *g)) == NULL)
        return g;
    *g = (struct shard_generation){0};
    hashmap_add(&t->generations, &g->node, __builtin_bswap64(hash));
    return g;
}

/* Waiting. */

static struct group_id runner_of(const struct shard_txn *t)
{
    return group_id(GROUP_NUMBERS + t->runner);
}

/* The coordinator resumes a request only when all answers have come, and all were good. */
int shard_view_await(struct shard_txn *t)
{
    const struct group_set_host *host = &t->all->set->host;

    if (t->failure != 0)
        return t->failure;
    if (t->runner == GROUP_RUNNERS) {
        t->miss = SHARD_MISSED_ROWS;
        return -ERR_COLD;
    }
    while (t->busy_participants > 0) {
        int rc = host->suspend(host->context, runner_of(t));

        if (rc < 0)
            return rc;
    }
    return 0;
}

static int pause_request(void *txn, uint64_t work)
{
    struct shard_txn *t = txn;
    struct group_set *s = t->all->set;

    if (t->leader.memory > LIMIT_GROUP_REQUEST)
        group_set_expect_pause(s);
    if (!shard_memory_reserve(t, 0))
        return -ERR_AGAIN;
    if (t->runner != GROUP_RUNNERS)
        return s->host.pause != NULL ? s->host.pause(s->host.context, runner_of(t)) : 0;
    t->work += work;
    if (t->run != NULL || s->host.suspend == NULL ||
        t->work < TRIAL_SLICES * (uint64_t)s->options.slice_bytes +
                      (t->wait != NULL ? BLOCKING_WORK * buf_len(&t->request) : 0))
        return 0;
    t->miss = SHARD_TOO_LONG;
    return -ERR_AGAIN;
}

/* The first key after all that have the prefix. */
static void end_of(struct slice prefix, struct data_row_key *end)
{
    end->len = 0;
    data_row_add_bytes(end, prefix);
    for (size_t i = end->len; ++end->bytes[i - 1] == 0;)
        i--;
}

static int fetch(struct shard_txn *t, const struct region *r, struct slice from)
{
    struct shard_page *page = &t->page;
    struct shard_generation *g = shard_view_generation(t, r->generation, true);

    if (t->busy_participants > 0 || g == NULL) /* an earlier miss has failed the run */
        return g == NULL ? -ERR_NOMEM : -ERR_COLD;
    *page = (struct shard_page){.prefix_len = r->prefix.len,
                                .generation = r->generation >> LIMIT_SHARD_BITS,
                                .rows = (uint32_t)group_max(g->reads, FIRST_PAGE_ROWS)};
    data_row_add_bytes(&page->from, from);
    end_of(r->prefix, &page->end);
    if (r->kind == REGION_HEADS)
        page->rows = (page->rows >> t->bits) + 2;
    else if (r->kind == REGION_SCRIPTS)
        page->rows = t->run != NULL ? SHARD_PAGE_ROWS : 2;
    SHARD_FOR_PARTICIPANTS (participant, t) {
        if (r->kind == REGION_HEADS ? !participant->has_all
            : r->kind == REGION_SCRIPTS
                ? participant != t->reference
                : participant->shard != r->generation % LIMIT_SHARDS || !participant->is_locked)
            continue;
        shard_step_request(t, participant, SHARD_FETCH);
        page->participants++;
    }
    if (page->participants == 0 || (r->kind == REGION_HEADS && page->participants != 1u << t->bits))
        return -ERR_INTERNAL;
    return shard_view_await(t);
}

/* Rows. */

static uint64_t time_of_owner(const struct shard_txn *t, struct slice name)
{
    const struct shard_participant *owner = t->by_shard[data_shard_of_key(name, t->bits)];

    /* During an import no shard deletes a field, so the coordinator may hide it by its own time. */
    if (GROUP_BUG(SHARD_FIELDS_BY_COORDINATOR) ||
        (t->leader.txn != NULL && t->leader.txn->hides_expired))
        return t->time_ms;
    if (owner == NULL || owner->grant.time_ms < owner->grant.config.import.until_ms)
        return 0;
    return owner->grant.time_ms;
}

/* Only a key's owner says that it has expired. So a head that it has sent lasts at least for the transaction's time.
 * Fields expire by the owner's time too. */
static int translate_head(struct shard_txn *t, struct slice stored, struct slice *value)
{
    struct slice name, inline_value;
    struct data_head head;

    if (data_row_decode_head(stored, &head, &name, &inline_value) != 0 ||
        head.generation >= SHARD_NEW_GENERATIONS >> LIMIT_SHARD_BITS)
        return -ERR_CORRUPT;
    *value = stored;
    bool hides = head.first_field_ms != 0 && data_head_expire_fields(&head, time_of_owner(t, name));

    if (!hides && head.generation == 0 && (head.expiry_ms == 0 || head.expiry_ms >= t->time_ms))
        return 0;
    if (head.generation != 0)
        head.generation = head.generation << LIMIT_SHARD_BITS | data_shard_of_key(name, t->bits);
    if (head.expiry_ms != 0 && t->time_ms >= t->reference->grant.config.import.until_ms)
        head.expiry_ms = group_max(head.expiry_ms, t->time_ms);
    buf_clear(&t->scratch);
    uint8_t *out = buf_reserve(&t->scratch, DATA_HEAD_MAX + name.len + inline_value.len);

    if (out == NULL)
        return -ERR_NOMEM;
    size_t len = data_row_encode_head(&head, name.len, out);

    memcpy(out + len, name.data, name.len + inline_value.len);
    *value = slice_of(out, len + name.len + inline_value.len);
    return 0;
}

static int read_row(struct shard_txn *t, const struct region *r, const struct shard_row *row,
                    struct slice *value)
{
    ASSERT(shard_row_state(row) == SHARD_ROW_PRESENT);
    if (row->written == SHARD_ROW_PRESENT) {
        *value = shard_row_written(row);
        return 0;
    }
    struct shard_generation *g = shard_view_generation(t, r->generation, false);

    if (g != NULL)
        g->reads += g->reads < SHARD_PAGE_ROWS * LIMIT_SHARDS;
    *value = row->stored_value;
    return r->kind == REGION_HEADS ? translate_head(t, row->stored_value, value) : 0;
}

static int get_row(void *txn, struct slice key, struct slice *value)
{
    struct shard_txn *t = txn;
    struct region r = region_of(key);

    for (;;) {
        const struct shard_row *row = shard_rows_seek(&t->rows, key);
        enum shard_row_state state = row == NULL                            ? SHARD_ROW_UNKNOWN
                                     : slice_equal(shard_row_key(row), key) ? shard_row_state(row)
                                     : row->follows                         ? SHARD_ROW_ABSENT
                                                                            : SHARD_ROW_UNKNOWN;

        if (state == SHARD_ROW_PRESENT)
            return read_row(t, &r, row, value);
        if (state == SHARD_ROW_UNKNOWN && r.kind == REGION_SCRIPTS &&
            shard_step_recall_script(t, key))
            continue;
        int rc =
            state == SHARD_ROW_ABSENT || r.kind == REGION_LOCAL ? -ERR_NOTFOUND : fetch(t, &r, key);

        if (rc != 0)
            return rc;
    }
}

/* The first row after `passed`, or at `from` if that is NULL. */
static int find_row(struct shard_txn *t, struct slice from, const struct shard_row *passed,
                    struct data_row *found)
{
    struct region r = region_of(from);
    bool is_local = r.kind == REGION_LOCAL;

    for (int rc = 0; rc == 0;) {
        struct shard_row *row =
            passed != NULL ? shard_rows_next(passed) : shard_rows_seek(&t->rows, from);
        struct slice at = passed != NULL ? shard_row_key(passed) : from;

        if (!is_local && (row == NULL || (!row->follows && !slice_equal(shard_row_key(row), at)))) {
            rc = fetch(t, &r, at);
        } else if (row == NULL || (is_local ? region_of(shard_row_key(row)).kind != REGION_LOCAL
                                            : !slice_has_prefix(shard_row_key(row), r.prefix))) {
            rc = -ERR_NOTFOUND;
        } else if (shard_row_state(row) == SHARD_ROW_PRESENT) {
            t->cursor = row;
            found->key = shard_row_key(row);
            return read_row(t, &r, row, &found->value);
        } else if (shard_row_state(row) == SHARD_ROW_UNKNOWN && !is_local) {
            rc = fetch(t, &r, shard_row_key(row));
        } else {
            passed = row;
        }
        if (rc != 0)
            return rc;
    }
    UNREACHABLE();
}

static int seek_row(void *txn, struct slice key, struct data_row *row)
{
    struct data_row_key copy;

    copy.len = 0;
    return find_row(txn, data_row_add_bytes(&copy, key), NULL, row);
}

static int next_row(void *txn, struct data_row *row)
{
    struct shard_txn *t = txn;

    return find_row(t, shard_row_key(t->cursor), t->cursor, row);
}

static int write_row(struct shard_txn *t, struct slice key, const struct slice *value)
{
    struct shard_row *row = shard_rows_add(&t->rows, key);

    return row != NULL && shard_rows_write(&t->rows, row, value) ? 0 : -ERR_NOMEM;
}

/* No command reads the rows that a shard derives. */
static bool is_derived(struct slice key)
{
    return key.data[0] == DATA_SPACE_DELETION ||
           (key.data[0] == DATA_SPACE_EPOCH &&
            (key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_EXPIRY ||
             key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_FIELD_EXPIRY ||
             key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_GARBAGE));
}

static int put_row(void *txn, struct slice key, struct slice value)
{
    return is_derived(key) ? 0 : write_row(txn, key, &value);
}

static int delete_row(void *txn, struct slice key)
{
    return is_derived(key) ? 0 : write_row(txn, key, NULL);
}

static bool rewrite_row(void *txn, struct slice key, struct slice value)
{
    struct shard_txn *t = txn;
    struct shard_row *row = shard_rows_find(&t->rows, key);

    return row != NULL && row->written == SHARD_ROW_PRESENT &&
           shard_rows_write(&t->rows, row, &value);
}

/* Locks. */

/* A revision that the transaction takes differs from that of every head. */
static void follow_grant(struct data_txn *txn, const struct shard_participant *participant)
{
    const struct shard_txn *t = txn->keyspace->context;

    txn->state.revision = group_max(txn->state.revision, participant->grant.revision + 1);
    /* A restore gives one shard after another its seed. */
    if ((participant->grant.loading || participant->grant.seed != t->reference->grant.seed) &&
        t->run == NULL)
        txn->state.loading = 1;
}

static void begin(struct data_txn *txn)
{
    const struct shard_txn *t = txn->keyspace->context;

    txn->full = false;
    SHARD_FOR_PARTICIPANTS (participant, t) {
        follow_grant(txn, participant);
        txn->full |= participant->grant.full != 0;
    }
    txn->first_revision = txn->state.revision;
}

static void await_locks(struct data_txn *txn)
{
    struct shard_txn *t = txn->keyspace->context;
    uint64_t loading = txn->state.loading;
    int rc = shard_view_await(t);

    if (rc != 0) {
        data_txn_fail(txn, rc);
        return;
    }
    SHARD_FOR_PARTICIPANTS (participant, t)
        follow_grant(txn, participant);
    if (txn->state.loading > loading)
        data_script_fail(txn, -ERR_BUSY, DATA_LOADING);
}

/* Returns whether the key still needs a LOCK. */
static bool want_key(struct data_txn *txn, struct slice name)
{
    struct shard_txn *t = txn->keyspace->context;
    struct data_row_key key;

    if (txn->state.epoch != 0 || shard_step_find_key(t, name) != NULL)
        return false;
    /* No shard has a key with such a name. */
    if (name.len > LIMIT_KEY) {
        if (!shard_rows_learn(&t->rows, data_row_head(&key, 0, data_row_id(&txn->state, name)),
                              NULL))
            data_txn_fail(txn, -ERR_NOMEM);
        return false;
    }
    if (t->lock_flags & SHARD_ALL && !(t->lock_flags & SHARD_TRACKS)) {
        const struct shard_row *row =
            shard_rows_find(&t->rows, data_row_head(&key, 0, data_row_id(&txn->state, name)));

        if (row != NULL && row->stored != SHARD_ROW_UNKNOWN)
            return false;
    }
    shard_step_add_key(t, name);
    return true;
}

static void lock_wanted_keys(struct data_txn *txn)
{
    struct shard_txn *t = txn->keyspace->context;

    shard_listing_prefetch(t);
    SHARD_FOR_PARTICIPANTS (participant, t)
        if (participant->first_wanted != NULL)
            shard_step_request(t, participant, SHARD_LOCK);
    await_locks(txn);
}

static void open_key(struct data_txn *txn, struct slice name)
{
    if (want_key(txn, name))
        lock_wanted_keys(txn);
}

static void open_keys(struct data_txn *txn, struct slice names)
{
    bool wants_any = false;

    for (struct slice name; varint_take_string(&names, &name);)
        wants_any |= want_key(txn, name);
    if (wants_any)
        lock_wanted_keys(txn);
}

static struct data_version version_of(struct data_txn *txn, struct slice name)
{
    const struct shard_key *key = shard_step_find_key(txn->keyspace->context, name);

    return key != NULL ? key->version : (struct data_version){0};
}

/* A shard deletes the expired keys that the transaction reads, which may be after the transaction has counted them. */
static void recount_keys(struct data_txn *txn)
{
    struct shard_txn *t = txn->keyspace->context;

    SHARD_FOR_PARTICIPANTS (participant, t) {
        txn->state.keys += participant->grant.keys - participant->counted_keys;
        participant->counted_keys = participant->grant.keys;
    }
}

static void open_all(struct data_txn *txn)
{
    struct shard_txn *t = txn->keyspace->context;
    struct data_state *state = &txn->state;

    if (!(t->lock_flags & SHARD_ALL)) {
        shard_step_want_all(t);
        SHARD_FOR_PARTICIPANTS (participant, t)
            shard_step_request(t, participant, SHARD_LOCK);
        await_locks(txn);
    }
    if (t->counts_all && state->epoch == 0)
        recount_keys(txn);
    if (t->counts_all || txn->error != 0)
        return;
    t->counts_all = true;
    state->keys -= SOME_KEYS;
    state->expiring -= SOME_EXPIRING;
    SHARD_FOR_PARTICIPANTS (participant, t) {
        ASSERT(participant->has_all);
        participant->counted_keys = participant->grant.keys;
        state->keys += participant->counted_keys;
        state->expiring += participant->grant.expiring;
        state->expiring_hashes += participant->grant.expiring_hashes;
        state->bytes += participant->grant.bytes;
        state->evicted += participant->grant.evicted;
    }
}

/* The host. */

static uint64_t now_ms(void *txn)
{
    return ((const struct shard_txn *)txn)->time_ms;
}

static uint64_t random_bits(void *txn)
{
    const struct group_set_host *host = &((const struct shard_txn *)txn)->all->set->host;

    return host->random_bits(host->context);
}

static void emit(void *txn, uint8_t kind, struct slice subject, struct slice body)
{
    struct shard_txn *t = txn;

    group_txn_hold_message(t->all->set, &t->messages, t->leader.events, kind, subject, body);
}

/* The transaction still has its lock, so the host learns of the read before it can learn of a change. */
static void track(void *txn, enum data_access kind, struct slice name)
{
    const struct shard_txn *t = txn;
    const struct group_set *s = t->all->set;
    const struct shard_key *key = kind == DATA_READ ? shard_step_find_key(t, name) : NULL;
    struct group_id group = group_of_shard(t->database, data_shard_of_key(name, t->bits));

    if (kind != DATA_READ || s->forwarders[group.number].tracking.mode == GROUP_TRACK_OFF)
        return;
    s->host.track(s->host.context, group, DATA_READ, t->token, name);
    if (key == NULL || t->by_shard[key->shard]->grant.untracked)
        s->host.track(s->host.context, group, DATA_EXPIRED, GROUP_NO_TOKEN, name);
}

static void write_state(struct shard_txn *t)
{
    const struct shard_grant *g = &t->reference->grant;
    const struct data_state state = {.seed = g->seed,
                                     .generation = SHARD_NEW_GENERATIONS,
                                     .keys = SOME_KEYS,
                                     .expiring = SOME_EXPIRING,
                                     .coordinates = true,
                                     .counts = true,
                                     .config = g->config,
                                     .shard_bits = t->bits,
                                     .announced_bits = t->bits};
    uint8_t bytes[DATA_STATE_MAX], epoch[8];
    struct data_row_key key;

    store_le64(epoch, g->script_epoch);
    if (!shard_rows_learn(&t->rows, data_row_space(&key, DATA_SPACE_STATE),
                          &(struct slice){bytes, data_row_encode_state(&state, bytes)}) ||
        !shard_rows_learn(&t->rows, data_row_space(&key, DATA_SPACE_SCRIPT_EPOCH),
                          &(struct slice){epoch, sizeof epoch}))
        t->failure = -ERR_NOMEM;
}

void shard_view_begin(struct shard_txn *t)
{
    static const struct data_remote remote = {
        begin,    shard_writes_collect, open_key,           version_of,
        open_all, shard_listing_start,  shard_listing_next, open_keys};
    const struct group_set *s = t->all->set;

    ASSERT(t->busy_participants == 0 && !t->suspended);
    shard_rows_undo(&t->rows);
    t->time_ms = t->work = 0;
    SHARD_FOR_PARTICIPANTS (participant, t) {
        ASSERT(participant->is_locked && participant->first_wanted == NULL);
        /* The latest time, so that the transaction does not run before a write that it reads. */
        t->time_ms = group_max(t->time_ms, participant->grant.time_ms);
        if (t->reference == NULL || participant->grant.shard_bits > t->reference->grant.shard_bits)
            t->reference = participant;
        buf_clear(&participant->intent);
        buf_clear(&participant->records);
        participant->new_generations = participant->staging.generations = 0;
    }
    write_state(t);
    t->counts_all = false;
    t->miss = SHARD_NO_MISS;
    buf_clear(&t->effects);
    buf_clear(&t->records);
    buf_clear(&t->messages);
    resp_clear(&t->reply);
    t->reply.failed = false;
    t->settings = s->options.settings != NULL ? *s->options.settings : DATA_SETTINGS_DEFAULT;
    t->settings.change_retention = 1; /* each shard decides whether it keeps the records */
    t->leader = (struct data_leader){.changes = &t->records};
    t->keyspace = (struct data_keyspace){
        t,
        t->database,
        s->view->groups.databases,
        get_row,
        put_row,
        delete_row,
        seek_row,
        next_row,
        now_ms,
        random_bits,
        emit,
        &t->settings,
        .leader = &t->leader,
        .pause = pause_request,
        .pause_work = (uint32_t)group_min(PAUSE_WORK, s->options.slice_bytes),
        .rewrite = rewrite_row,
        .execution_ns = s->host.execution_ns,
        .track = t->lock_flags & SHARD_TRACKS ? track : NULL,
        .packs = ring_protocol(s->view) >= PROTOCOL_PACKED_ITEMS,
        .allows_everysec = ring_protocol(s->view) >= PROTOCOL_EVERYSEC,
        .remote = &remote};
}
