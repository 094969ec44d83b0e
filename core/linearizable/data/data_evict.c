/* Chooses and evicts keys. Pure. */
#include "core/linearizable/data/data_evict.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/data/data_config.h"
#include "core/linearizable/data/data_key.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_recency.h"
#include "core/linearizable/data/data_split.h"
#include "core/planted.h"

#include <stdlib.h>

/* One in so many keys of a window becomes a candidate, as with Redis's maxmemory-samples. */
#define SAMPLES 5

/* The rows of a window. Neighbours in the expiry table were often written together, so a fair window is longer. */
#define HEAD_WINDOW   100
#define EXPIRY_WINDOW 1020
#define TTL_WINDOW    4
#define WINDOW_BYTES  (256u << 10)

#define CANDIDATES (EXPIRY_WINDOW / SAMPLES)

/* A volatile policy samples the expiry table if less than one in so many keys has a TTL. */
#define SPARSE 4

/* One call ends after so many evictions, bytes of their names, or rows without an eviction. */
#define WRITE_EVICTIONS 16384
#define NAME_BYTES      (1u << 20)
#define IDLE_ROWS       4096

/* Writers wait for the evictions that a ledger asks for, so such a step is this many times as long as others. */
#define LEDGER_STEPS 8

/* The read-ahead stays so many rows before the cursor. It ends once it has found COLD_ROWS in a row in memory. */
#define AHEAD_ROWS      2048
#define AHEAD_STEP_ROWS 1024
#define COLD_ROWS       8192

/* A key that has been used in this term outranks all others, which are ordered by their last write. */
#define RANK_USED ((uint64_t)1 << 63)

struct candidate {
    struct hash128 id;
    uint64_t rank; /* the lowest is evicted first */
};

/* A place in the head table or in the expiry table. */
struct cursor {
    enum data_table table;
    uint64_t expiry_ms;
    struct hash128 id;
};

struct data_evictor {
    uint64_t policy;
    struct rand rand;
    struct data_recency recency;
    uint64_t keys;                  /* of the database, lately */
    uint64_t coldness, coldness_ms; /* see data_evict_coldness(), and when that was estimated */
    struct cursor ahead;            /* of the read-ahead; not valid while rows_ahead is 0 */
    uint64_t rows_ahead, cold_rows_left;
    struct cursor cursor;
    /* How often the cursor has started over since it has met an evictable key, or one was saved. */
    uint32_t barren_laps;
    uint32_t next, count; /* of the candidates, which are sorted by rank */
    struct candidate candidates[CANDIDATES];
};

/* One pass of the cursor over a window. It takes effect only if every row could be read. */
struct window {
    struct cursor cursor;
    uint32_t barren_laps;
    uint32_t rows, evictable, kept, room;
    size_t bytes;
};

/* One call of evict(). */
struct round {
    uint64_t target_bytes;
    uint32_t most;   /* evictions that are left */
    uint64_t cutoff; /* not 0: a warmer key ends the round */

    size_t name_bytes;
    uint64_t coldness; /* with a cutoff: of the coldest evicted key, or of that warmer key */
};

static bool is_volatile(uint64_t policy)
{
    return policy >= DATA_VOLATILE_LRU;
}

static bool tracks_use(uint64_t policy)
{
    return data_evict_uses_recency(policy) || data_evict_uses_frequency(policy);
}

/* The second lap has passed every key. */
static bool is_exhausted(const struct data_evictor *e)
{
    return e->barren_laps >= 2;
}

void data_evict_close(struct data_leader *leader)
{
    if (leader->evictor != NULL)
        data_recency_free(&leader->evictor->recency);
    free(leader->evictor);
    leader->evictor = NULL;
}

static void follow_policy(struct data_evictor *e, uint64_t policy)
{
    e->policy = policy;
    e->coldness = DATA_COLDEST;
    e->cursor = (struct cursor){0};
    e->rows_ahead = e->cold_rows_left = 0;
    e->barren_laps = e->next = e->count = 0;
    e->recency.by_frequency = data_evict_uses_frequency(policy);
    if (!tracks_use(policy))
        data_recency_free(&e->recency);
}

/* NULL without a leader, in a coordinator, or without memory. */
static struct data_evictor *evictor_of(struct data_txn *txn)
{
    const struct data_keyspace *keyspace = txn->keyspace;
    struct data_leader *leader = keyspace->leader;

    if (leader == NULL || leader->follows || keyspace->remote != NULL)
        return NULL;
    if (leader->evictor == NULL) {
        if ((leader->evictor = calloc(1, sizeof *leader->evictor)) == NULL)
            return NULL;
        rand_seed(&leader->evictor->rand, keyspace->random_bits(keyspace->context));
    }
    if (leader->evictor->policy != txn->state.config.policy)
        follow_policy(leader->evictor, txn->state.config.policy);
    leader->evictor->keys = txn->state.keys;
    return leader->evictor;
}

/* Uses of keys. */

static bool is_evictable(uint64_t policy, const struct data_head *head)
{
    return (head->lease == 0 || COORD_BUG(GROUP_EVICTS_LEASED_KEY)) &&
           (head->expiry_ms != 0 || !is_volatile(policy));
}

/* A transaction does not evict what it has written. */
static bool is_new(const struct data_txn *txn, const struct data_head *head)
{
    return head->revision > txn->first_revision;
}

static void touch(struct data_txn *txn, struct data_evictor *e, struct hash128 id, bool created)
{
    if (tracks_use(e->policy))
        data_recency_touch(&e->recency, id, created, txn->state.keys, txn->keyspace->leader->now_ms,
                           &e->rand);
}

void data_evict_note_use(struct data_txn *txn, struct hash128 id)
{
    const struct data_leader *leader = txn->keyspace->leader;
    struct data_evictor *e = evictor_of(txn);

    /* The LOCK of a transaction across shards has counted the use, unless the client has forbidden that. */
    if (e != NULL && !txn->installs)
        touch(txn, e, id, false);
    else if (leader != NULL && leader->uses != NULL && tracks_use(txn->state.config.policy))
        data_uses_add(leader->uses, id);
}

void data_evict_add_uses(struct data_leader *leader, struct slice keys, uint64_t now_ms)
{
    struct data_evictor *e = leader->evictor;
    struct hash128 id;
    uint8_t reads;

    if (e == NULL || !tracks_use(e->policy))
        return;
    while (data_uses_take(&keys, &id, &reads))
        for (unsigned i = e->recency.by_frequency ? reads : 1; i > 0; i--)
            data_recency_touch(&e->recency, id, false, e->keys, now_ms, &e->rand);
}

/* A key without a known use counts as created at the election. If it counted as never used, a failover would make one
 * shard lose its hot keys before any other lost a cold one. */
static uint64_t coldness_of(const struct data_txn *txn, const struct data_evictor *e,
                            struct hash128 id, const struct data_head *head)
{
    const struct data_leader *leader = txn->keyspace->leader;
    struct data_use use = data_recency_get(&e->recency, id, leader->now_ms);

    /* An import keeps a key beyond its expiry. */
    if (data_key_has_ended(txn, head) ||
        (head->expiry_ms != 0 && head->expiry_ms < txn->state.time_ms))
        return DATA_COLDEST;
    if (use.rank != 0 || !tracks_use(e->policy))
        return data_coldness_of(e->policy, use, head->expiry_ms - txn->state.time_ms);
    use = (struct data_use){.frequency = DATA_FREQUENCY_NEW};
    return data_coldness_after(e->policy, data_coldness_of(e->policy, use, 0),
                               leader->now_ms - leader->since_ms);
}

static uint64_t estimate_at(const struct data_evictor *e, uint64_t now_ms)
{
    return data_coldness_after(e->policy, e->coldness, now_ms - min_u64(now_ms, e->coldness_ms));
}

static void set_estimate(const struct data_txn *txn, struct data_evictor *e, uint64_t coldness)
{
    ASSERT(e != NULL && coldness != 0);
    e->coldness = coldness;
    e->coldness_ms = txn->keyspace->leader->now_ms;
}

void data_evict_note_save(struct data_txn *txn, struct hash128 id, const struct data_head *head,
                          bool created)
{
    struct data_evictor *e = evictor_of(txn);

    if (e != NULL && created)
        touch(txn, e, id, true);
    if (e == NULL || !is_evictable(e->policy, head))
        return;
    e->barren_laps = 0;
    /* Under LFU and volatile-ttl, a new key can be the shard's coldest. */
    uint64_t coldness = e->coldness != DATA_COLDEST ? coldness_of(txn, e, id, head) : 0;

    if (coldness != 0 && coldness > estimate_at(e, txn->keyspace->leader->now_ms))
        set_estimate(txn, e, coldness);
}

void data_evict_note_delete(struct data_txn *txn, struct hash128 id)
{
    struct data_evictor *e = evictor_of(txn);

    if (e != NULL)
        data_recency_forget(&e->recency, id);
}

struct data_use data_evict_use_of(struct data_txn *txn, struct hash128 id)
{
    const struct data_evictor *e = data_txn_needs_leader(txn) ? evictor_of(txn) : NULL;

    return e != NULL ? data_recency_get(&e->recency, id, txn->keyspace->leader->now_ms)
                     : (struct data_use){0};
}

/* Sampling. */

/* The rows of the table that the policy samples. */
static uint64_t population(const struct data_state *state, enum data_table *table)
{
    bool by_expiry = state->config.policy == DATA_VOLATILE_TTL ||
                     (is_volatile(state->config.policy) && state->expiring < state->keys / SPARSE);

    *table = by_expiry ? DATA_TABLE_EXPIRY : DATA_TABLE_HEAD;
    return by_expiry ? state->expiring : state->keys;
}

static uint64_t rank_by_use(struct data_txn *txn, const struct data_evictor *e, struct hash128 id)
{
    uint64_t rank = data_recency_get(&e->recency, id, txn->keyspace->leader->now_ms).rank;

    return rank != 0 ? RANK_USED | rank : 0;
}

static uint64_t rank_of(struct data_txn *txn, struct data_evictor *e, struct hash128 id,
                        const struct data_head *head)
{
    /* Evicting other keys for such a value would not help. */
    if (head->bytes > txn->state.config.maxmemory || data_key_has_ended(txn, head))
        return 0;
    if (e->policy == DATA_VOLATILE_TTL)
        return head->expiry_ms;
    if (!tracks_use(e->policy))
        return rand_next(&e->rand);
    uint64_t rank = rank_by_use(txn, e, id);

    /* In the expiry table, the expiry stands in for the last write. */
    return rank != 0                              ? rank
           : e->cursor.table == DATA_TABLE_EXPIRY ? head->expiry_ms
                                                  : head->revision;
}

static void keep_candidate(struct data_evictor *e, struct window *w, struct candidate c)
{
    if (w->kept == w->room && c.rank >= e->candidates[w->kept - 1].rank)
        return;
    w->kept += w->kept < w->room;
    uint32_t at = w->kept - 1;

    for (; at > 0 && e->candidates[at - 1].rank > c.rank; at--)
        e->candidates[at] = e->candidates[at - 1];
    e->candidates[at] = c;
}

static struct cursor cursor_at(struct data_txn *txn, enum data_table table, struct slice row_key)
{
    bool by_expiry = table == DATA_TABLE_EXPIRY;
    uint64_t numbers[3] = {0};

    if (!data_row_numbers(row_key, by_expiry ? 3 : 2, by_expiry ? numbers : numbers + 1))
        data_txn_fail(txn, -ERR_CORRUPT);
    return (struct cursor){table, numbers[0], {numbers[1], numbers[2]}};
}

/* Move the cursor to a row, and rank its key. Returns false if the keyspace's cursor has become invalid. */
static bool sample_row(struct data_txn *txn, struct data_evictor *e, struct window *w,
                       const struct data_row *row)
{
    bool by_expiry = w->cursor.table == DATA_TABLE_EXPIRY, has_leases = txn->state.leases > 0;
    struct slice name;

    w->cursor = cursor_at(txn, w->cursor.table, row->key);
    struct hash128 id = w->cursor.id;
    struct data_head head = {.expiry_ms = w->cursor.expiry_ms};

    w->rows++;
    w->bytes += row->value.len;
    bool known = by_expiry
                     ? !has_leases || data_key_read_head(txn, id, &head, &name)
                     : data_row_decode_head(row->value, &head, &name, &(struct slice){0}) == 0;

    if (known && is_evictable(e->policy, &head)) {
        w->barren_laps = 0;
        if (!is_new(txn, &head)) {
            w->evictable++;
            keep_candidate(e, w, (struct candidate){id, rank_of(txn, e, id, &head)});
        }
    }
    return !(by_expiry && has_leases);
}

static struct slice key_after(const struct data_txn *txn, const struct cursor *at,
                              struct data_row_key *key)
{
    if (at->table == DATA_TABLE_EXPIRY)
        data_row_expiry(key, txn->state.epoch, at->expiry_ms, at->id);
    else
        data_row_head(key, txn->state.epoch, at->id);
    return data_row_add_number(key, 0, 1);
}

/* The first row after the cursor, without a key's value. `follows`: the transaction's last read was the cursor's row. */
static bool read_after(struct data_txn *txn, const struct cursor *at, bool follows,
                       struct slice prefix, struct data_row *row)
{
    struct data_row_key key;

    data_txn_omit_values(txn, true);
    bool found = follows ? data_txn_next(txn, prefix, row)
                         : data_txn_seek(txn, prefix, key_after(txn, at, &key), row);

    data_txn_omit_values(txn, false);
    return found;
}

/* Replace the candidates by those of the next window. Returns its rows, at least 1. */
static uint32_t sample_window(struct data_txn *txn, struct data_evictor *e)
{
    enum data_table table;
    uint64_t rows = population(&txn->state, &table);
    bool by_ttl = e->policy == DATA_VOLATILE_TTL, follows = false;
    uint32_t most = by_ttl ? TTL_WINDOW : table == DATA_TABLE_EXPIRY ? EXPIRY_WINDOW : HEAD_WINDOW;
    struct data_row_key table_key;
    struct slice prefix = data_row_table(&table_key, txn->state.epoch, table);
    struct data_row row;

    if (e->cursor.table != table) {
        e->cursor = (struct cursor){.table = table};
        e->barren_laps = 0;
    }
    struct window w = {e->cursor, e->barren_laps, .room = by_ttl ? most : most / SAMPLES};

    e->next = e->count = 0;
    for (uint32_t laps = 0; laps < 2 && w.rows < most && w.rows < rows && w.bytes < WINDOW_BYTES;) {
        if (read_after(txn, &w.cursor, follows, prefix, &row)) {
            follows = sample_row(txn, e, &w, &row);
            continue;
        }
        w.cursor = (struct cursor){.table = table};
        w.barren_laps += w.barren_laps < 2;
        follows = false;
        laps++;
    }
    /* A transaction that has met a page that is not in memory is executed again, and must then read the same rows. */
    if (txn->error == 0) {
        uint32_t share = by_ttl ? w.kept : (w.evictable + SAMPLES - 1) / SAMPLES;

        ASSERT(share <= w.kept);
        e->count = share;
        e->rows_ahead -= by_ttl ? 0 : min_u64(e->rows_ahead, w.rows);
        e->cursor = w.cursor;
        e->barren_laps = w.barren_laps;
    }
    return w.rows > 0 ? w.rows : 1;
}

/* Reading ahead. */

bool data_evict_needs_read_ahead(const struct data_leader *leader)
{
    const struct data_evictor *e = leader->evictor;

    return e != NULL && e->cold_rows_left > 0 && e->rows_ahead < min_u64(AHEAD_ROWS, e->keys);
}

static bool read_expiring_key(struct data_txn *txn, const void *context, struct data_row row)
{
    (void)context;
    data_key_read_head(txn, cursor_at(txn, DATA_TABLE_EXPIRY, row.key).id, &(struct data_head){0},
                       &row.value);
    return true;
}

void data_evict_read_ahead(struct data_txn *txn)
{
    const struct data_leader *leader = txn->keyspace->leader;
    struct data_evictor *e = leader->evictor;
    struct data_row_key from;
    struct data_row_loop loop = {
        .from = &from, .prefix_len = DATA_TABLE_PREFIX, .dry_run = read_expiring_key};
    enum data_table table;
    struct data_row row;
    bool follows = false;

    ASSERT(e != NULL);
    population(&txn->state, &table);
    if (e->rows_ahead == 0 || e->ahead.table != table)
        e->ahead = e->cursor.table == table ? e->cursor : (struct cursor){.table = table};
    loop.left = table == DATA_TABLE_EXPIRY ? LIMIT_COLD_MISSES : 0;
    data_row_loop_begin(txn, &loop);
    for (uint32_t i = 0; i < AHEAD_STEP_ROWS && data_evict_needs_read_ahead(leader); i++) {
        struct slice prefix = slice_of(key_after(txn, &e->ahead, &from).data, DATA_TABLE_PREFIX);
        bool found = read_after(txn, &e->ahead, follows, prefix, &row);
        struct cursor next =
            found ? cursor_at(txn, table, row.key) : (struct cursor){.table = table};

        if (found && table == DATA_TABLE_EXPIRY)
            read_expiring_key(txn, NULL, row);
        if (txn->error != 0) {
            e->cold_rows_left = txn->error == -ERR_COLD ? COLD_ROWS : 0;
            break;
        }
        follows = found && table == DATA_TABLE_HEAD;
        e->ahead = next;
        e->rows_ahead++;
        e->cold_rows_left--;
    }
    data_lookahead_end(txn, &loop.lookahead);
}

/* Evicting. */

/* An import evicts nothing, because a later write of its source would create a part of the key again. */
static bool has_population(const struct data_state *state)
{
    return data_config_evicts(&state->config) && !data_state_is_importing(state) &&
           (is_volatile(state->config.policy) ? state->expiring : state->keys) > 0;
}

/* May the shard have a key that its policy can evict? */
static bool can_evict(const struct data_leader *leader, const struct data_state *state)
{
    if (leader == NULL || leader->follows || !has_population(state) || state->bytes == 0)
        return false;
    const struct data_evictor *e = leader->evictor;

    return e == NULL || e->policy != state->config.policy || !is_exhausted(e);
}

uint64_t data_evict_coldness(const struct data_leader *leader, const struct data_state *state,
                             uint64_t now_ms)
{
    const struct data_evictor *e = leader->evictor;

    if (!can_evict(leader, state))
        return 0;
    return e != NULL && e->policy == state->config.policy ? estimate_at(e, now_ms) : DATA_COLDEST;
}

/* What the other shards leave of maxmemory. */
static uint64_t room_of(const struct data_leader *leader, const struct data_state *state)
{
    uint64_t limit = state->config.maxmemory;

    return limit - min_u64(limit, leader != NULL ? leader->quota.other_bytes : 0);
}

bool data_evict_is_full(const struct data_leader *leader, const struct data_state *state)
{
    ASSERT(state->config.maxmemory != 0);
    return data_evict_lacks_room(state->bytes, room_of(leader, state)) &&
           !can_evict(leader, state) && (leader == NULL || !leader->quota.others_evict);
}

enum verdict { CANDIDATE_EVICTED, CANDIDATE_SKIPPED, CANDIDATE_TOO_WARM };

static void probe_candidate(struct data_txn *dry, const void *candidates, uint64_t i)
{
    data_key_read_head(dry, ((const struct candidate *)candidates)[i].id, &(struct data_head){0},
                       &(struct slice){0});
}

/* Evict the next candidate, unless it has been used since. One that is too warm stays the next. */
static enum verdict evict_candidate(struct data_txn *txn, struct data_evictor *e,
                                    struct round *round)
{
    const struct candidate *c = &e->candidates[e->next++];
    struct data_head head;
    struct slice name;

    if (tracks_use(e->policy) && c->rank != 0 && rank_by_use(txn, e, c->id) > c->rank)
        return CANDIDATE_SKIPPED;
    if (data_shard_is_locked(txn, c->id) || !data_key_read_head(txn, c->id, &head, &name) ||
        !is_evictable(e->policy, &head) || is_new(txn, &head))
        return CANDIDATE_SKIPPED;
    uint64_t coldness = round->cutoff != 0 ? coldness_of(txn, e, c->id, &head) : 0;

    if (coldness < round->cutoff) {
        round->coldness = coldness;
        e->next--;
        return CANDIDATE_TOO_WARM;
    }
    bool expired = data_key_has_ended(txn, &head);

    round->coldness = max_u64(round->coldness, coldness);
    round->name_bytes += name.len;
    round->most--;
    e->rows_ahead -= e->policy == DATA_VOLATILE_TTL && e->rows_ahead > 0;
    txn->state.evicted += !expired && !data_split_is_foreign(txn, name);
    data_key_remove(txn, c->id, &head, name, expired ? DATA_KEY_EXPIRED : DATA_KEY_EVICTED);
    return CANDIDATE_EVICTED;
}

static void copy_sample(struct data_evictor *to, const struct data_evictor *from)
{
    to->rand = from->rand;
    to->cursor = from->cursor;
    to->barren_laps = from->barren_laps;
    to->count = from->count;
    memcpy(to->candidates, from->candidates, from->count * sizeof *from->candidates);
}

/* Returns true if it has replaced the candidates. *before then has the earlier ones. */
static bool run_round(struct data_txn *txn, struct data_evictor *e, struct round *round,
                      struct data_evictor *before)
{
    uint64_t idle_rows = 0;
    bool has_sampled = false;

    while (txn->state.bytes > round->target_bytes && round->most > 0 &&
           round->name_bytes < NAME_BYTES && has_population(&txn->state) && txn->error == 0) {
        if (e->next < e->count) {
            struct data_loop loop = {.at = e->next,
                                     .end = e->count,
                                     .dry_run = probe_candidate,
                                     .context = e->candidates};

            data_loop_begin(txn, &loop);
            enum verdict verdict = evict_candidate(txn, e, round);

            data_lookahead_end(txn, &loop.lookahead);
            if (verdict == CANDIDATE_EVICTED)
                idle_rows = 0;
            if (verdict != CANDIDATE_TOO_WARM)
                continue;
            /* Only the best key of a new window, or the key that expires first, stands for the whole shard. */
            if (idle_rows > 0 || e->policy == DATA_VOLATILE_TTL)
                break;
            e->next = e->count;
            continue;
        }
        /* Even if no evictable key is known, one window is read: an undone transaction may have brought one back. */
        if (idle_rows >= IDLE_ROWS || idle_rows > 2 * txn->state.keys ||
            (idle_rows > 0 && is_exhausted(e)))
            break;
        if (!has_sampled)
            copy_sample(before, e);
        has_sampled = true;
        idle_rows += sample_window(txn, e);
    }
    return has_sampled;
}

static bool will_run_again(const struct data_txn *txn)
{
    const struct data_keyspace *keyspace = txn->keyspace;

    return txn->error == -ERR_COLD ||
           (keyspace->will_undo != NULL && keyspace->will_undo(keyspace->context));
}

static void evict(struct data_txn *txn, struct round *round)
{
    if (!has_population(&txn->state) || txn->keyspace->remote != NULL || will_run_again(txn))
        return;
    struct data_evictor *e = evictor_of(txn);

    if (e == NULL) {
        data_txn_fail(txn, -ERR_NOMEM);
        return;
    }
    /* Any write may have added the key that expires first. */
    if (e->policy == DATA_VOLATILE_TTL && e->barren_laps == 0 && e->count > 0) {
        e->cursor = (struct cursor){.table = DATA_TABLE_EXPIRY};
        e->next = e->count = 0;
    }
    data_txn_start_command(txn);
    struct data_evictor before;
    uint32_t next = e->next;
    bool has_sampled = run_round(txn, e, round, &before);

    if (!will_run_again(txn))
        return;
    /* The next execution must choose the keys that are being fetched, or it would miss again. */
    if (has_sampled)
        copy_sample(e, &before);
    e->next = next;
    e->rows_ahead = 0;
    e->cold_rows_left = COLD_ROWS;
}

void data_evict_growth(struct data_txn *txn)
{
    struct data_leader *leader = txn->keyspace->leader;
    uint64_t room = room_of(leader, &txn->state);

    ASSERT(txn->state.config.maxmemory != 0 && txn->state.bytes > txn->first_bytes);
    if (leader == NULL)
        return;
    leader->quota.grown_bytes += txn->state.bytes - txn->first_bytes;
    if (leader->quota.has_ledger) {
        /* A transaction across shards does not wait for the ledger's evictions, and so could outrun them. */
        uint64_t most = data_evict_install_limit(&txn->state);

        room = txn->installs ? most - min_u64(most, leader->quota.other_bytes) : UINT64_MAX;
        /* Its own growth proves no excess, because other_bytes may still include a value that it has moved here. */
        if (txn->first_bytes < room)
            return;
    }
    if (txn->state.bytes > room && !COORD_BUG(GROUP_WRITE_EVICTS_NOTHING))
        evict(txn, &(struct round){.target_bytes = max_u64(txn->first_bytes, room),
                                   .most = WRITE_EVICTIONS});
}

/* The request stays open while the keys are locked, or their pages are not in memory. */
static void evict_for_ledger(struct data_txn *txn, uint32_t most)
{
    struct data_leader *leader = txn->keyspace->leader;
    struct round round = {.target_bytes = txn->state.bytes -
                                          min_u64(txn->state.bytes, leader->quota.evict_bytes),
                          .most = LEDGER_STEPS * most,
                          .cutoff = max_u64(leader->quota.evict_coldness, 1)};

    evict(txn, &round);
    if (txn->error != 0)
        return;
    if (round.coldness != 0)
        set_estimate(txn, leader->evictor, round.coldness);
    if (round.coldness != 0 || !can_evict(leader, &txn->state))
        leader->quota.evict_bytes = 0;
}

bool data_evict_step(struct data_txn *txn, uint32_t most)
{
    struct data_leader *leader = txn->keyspace->leader;
    const struct data_state *state = &txn->state;
    uint64_t limit = state->config.maxmemory;

    if (leader == NULL)
        return false;
    if (state->config.policy == DATA_NOEVICTION)
        data_evict_close(leader);
    else
        (void)evictor_of(txn); /* followers may serve all reads, and their uses need it */
    if (txn->keyspace->settings != NULL && txn->keyspace->settings->paused)
        return false;
    if (leader->quota.evict_bytes != 0)
        evict_for_ledger(txn, most);
    if (state->config.maxmemory == 0 || state->bytes <= limit || leader->quota.has_ledger)
        return false;
    evict(txn, &(struct round){.target_bytes = limit, .most = most});
    return state->bytes > limit && can_evict(leader, state);
}
