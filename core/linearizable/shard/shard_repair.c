/* After a forced recovery, the leader of shard 0 repairs the database.
 *
 *   SURVEYING ──► FREEZING ──► EXPORTING ◄──► IMPORTING
 *       │                          │
 *       │                       OPENING
 *       ▼                          │
 *   AUDITING ◄─────────────────────┘
 *       └──► REPORTING ──► ENDED            any phase ──► ENDED
 *
 *   SURVEYING  It notes the shards' eras and bits under locks. All earlier transactions have then ended.
 *   FREEZING   Each shard that is behind logs that it serves no key, deletes its leased keys, and sets any copy aside.
 *   EXPORTING  It reads a page of a copy, of a shard that is behind, or of another shard's foreign keys.
 *   IMPORTING  Each key of that page goes to the shard that the map names.
 *   OPENING    One transaction gives the frozen shards the bits, settings and scripts. They then trim.
 *   AUDITING   All shards serve. It joins their histories to find the torn transactions (shard_audit.h).
 *   REPORTING  Shard 0 stores those, and the eras that it has audited.
 *
 * SURVEYING and OPENING lock all shards. The phases between them run only if a shard is behind the map (shard_merge.h). One
 * request is in flight at a time. Every step may be repeated, so a repair that meets a surprise just ends: the shards ask for
 * one until they need none (shard_inquiry.c). */
#include "core/linearizable/shard/shard_audit.h"
#include "core/linearizable/shard/shard_merge.h"
#include "core/linearizable/shard/shard_source.h"
#include "core/linearizable/shard/shard_split.h"

#include <stdlib.h>

enum phase { SURVEYING, FREEZING, EXPORTING, IMPORTING, OPENING, AUDITING, REPORTING, ENDED };

static const uint8_t may_follow[ENDED + 1] = {
    [SURVEYING] = 1 << FREEZING | 1 << AUDITING,
    [FREEZING] = 1 << EXPORTING,
    [EXPORTING] = 1 << IMPORTING | 1 << OPENING,
    [IMPORTING] = 1 << EXPORTING,
    [OPENING] = 1 << AUDITING,
    [AUDITING] = 1 << REPORTING,
};

struct shard {
    uint64_t bits; /* as surveyed */
    struct shard_holdings holdings;
    struct shard_exported own;
    struct buf records; /* that it has yet to import */
};

struct shard_repair {
    struct shard_router *all;
    uint32_t database, bits;
    uint64_t era, term; /* of its leader */
    uint64_t serial;
    enum phase phase;
    enum phase next; /* as the last run of its transaction has found */
    bool is_busy;    /* a request or a transaction is in flight */
    uint64_t due_ms;
    uint64_t seed;
    uint32_t shard;    /* that gets the next request */
    uint32_t source;   /* twice a shard for its copy, and one more for its keys */
    struct buf cursor; /* in that source */
    struct shard shards[LIMIT_SHARDS];
    struct shard_audit audit;
};

static void enter(struct shard_repair *r, enum phase next)
{
    ASSERT(!r->is_busy && (next == ENDED || may_follow[r->phase] & 1 << next));
    r->phase = next;
    r->shard = 0;
}

static void wake(struct shard_repair *r)
{
    r->is_busy = false;
    r->due_ms = r->all->set->due_ms = 0;
}

static bool is_behind(const struct shard_repair *r, uint32_t shard)
{
    return r->shards[shard].bits < r->bits;
}

static bool is_unopened(const struct shard_repair *r, uint32_t shard)
{
    return shard != 0 && r->shards[shard].bits == 0;
}

/* Transactions. */

static void run_survey(struct shard_txn *t, struct data_txn *txn)
{
    struct shard_repair *r = t->arg;

    (void)txn;
    ASSERT(r->phase == SURVEYING);
    resp_ok(&t->reply);
    r->seed = t->reference->grant.seed;
    r->next = AUDITING;
    SHARD_FOR_PARTICIPANTS (participant, t) {
        r->shards[participant->shard].bits = participant->grant.shard_bits;
        r->audit.report.eras[participant->shard] = (uint8_t)participant->grant.era;
        if (is_behind(r, participant->shard))
            r->next = FREEZING;
    }
    if (t->reference->grant.shard_bits > r->bits)
        r->next = ENDED;
}

static uint64_t revision_of_ancestors(const struct shard_txn *t, uint32_t shard)
{
    uint64_t revision = 0;

    for (uint32_t bits = 0; bits < t->bits; bits++)
        revision = group_max(revision, t->by_shard[shard % (1u << bits)]->grant.revision);
    return revision;
}

/* If no shard has the switch, the map may lack the operator's choice. */
static bool is_ordered(const struct shard_txn *t)
{
    const struct shard_repair *r = t->arg;
    bool requested = t->participants->grant.goal.ordered != 0;

    for (uint32_t shard = 0; shard >> r->bits == 0; shard++)
        requested |= r->shards[shard].holdings.has_copy && r->shards[shard].holdings.ordered;
    return r->all->set->ordered[r->database] ||
           (requested && t->reference->grant.shard_bits < r->bits);
}

static void open_shard(struct shard_txn *t, struct data_txn *txn,
                       struct shard_participant *participant)
{
    const struct shard_repair *r = t->arg;
    const struct shard_exported *own = &r->shards[participant->shard].own;
    const struct shard_settings settings = {.config = t->reference->grant.config,
                                            .seed = r->seed,
                                            .shard_bits = r->bits,
                                            .ordered = is_ordered(t),
                                            .announced_bits = r->bits};
    struct shard_merged merged = {.keys = own->keys, .expiring = own->expiring};

    if (is_unopened(r, participant->shard))
        merged = (struct shard_merged){participant->grant.keys, participant->grant.expiring,
                                       revision_of_ancestors(t, participant->shard) + 1,
                                       participant->grant.era - 1};
    if (is_behind(r, participant->shard)) {
        shard_writes_add_settings(txn, participant, &settings);
        shard_split_copy_scripts(txn, participant);
    }
    shard_writes_add_record(txn, participant, SHARD_CHANGE_MERGED,
                            VARINT_RECORD_BYTES(shard_merged, &merged));
}

/* Another forced recovery may have undone some of the imports. */
static void run_open(struct shard_txn *t, struct data_txn *txn)
{
    struct shard_repair *r = t->arg;

    /* The shards will trim their foreign keys, so every source must have been read to its end. */
    ASSERT(r->phase == OPENING && r->source == 2u << r->bits && buf_len(&r->cursor) == 0);
    resp_ok(&t->reply);
    r->next = ENDED;
    SHARD_FOR_PARTICIPANTS (participant, t)
        if (participant->grant.era != r->audit.report.eras[participant->shard] ||
            participant->grant.shard_bits != r->shards[participant->shard].bits ||
            (is_behind(r, participant->shard) && participant->grant.seed != r->seed))
            return;
    SHARD_FOR_PARTICIPANTS (participant, t)
        open_shard(t, txn, participant);
    r->next = AUDITING;
}

static void on_ended(struct shard_txn *t, int status, struct slice reply)
{
    struct shard_repair *r = t->arg;

    wake(r);
    if (status == 0 && reply.data[0] == '+')
        enter(r, r->next);
    else /* Its locks hold up the clients of the shards that do serve. */
        r->due_ms = r->all->set->now_ms + r->all->set->options.election_ms;
}

static bool begin_txn(struct shard_repair *r, void (*run)(struct shard_txn *, struct data_txn *))
{
    struct shard_txn *t = shard_txn_new(r->all, r->database, r->bits, on_ended, r);

    return t != NULL &&
           shard_txn_start_run(t, SHARD_EXCLUSIVE | SHARD_CREATES | SHARD_SCRIPTS, run) == 0;
}

/* Sources. An ancestor has a lower number than its descendants, so a shard has all its own keys when its export counts them. */

static bool has_unopened_descendant(const struct shard_repair *r, uint32_t ancestor)
{
    uint32_t step = ancestor == 0 ? 1 : 2u << (31 - __builtin_clz(ancestor));

    for (uint32_t shard = ancestor + step; shard >> r->bits == 0; shard += step)
        if (is_unopened(r, shard))
            return true;
    return false;
}

/* The nearest open ancestor of an unopened shard, if that has not given the shard's slots away. Otherwise the shard. */
static uint32_t holder_of(const struct shard_repair *r, uint32_t shard)
{
    uint32_t open = shard;

    while (is_unopened(r, open))
        open = shard_source_of(open);
    return shard % (1u << r->shards[open].bits) == open ? open : shard;
}

/* If the old shard has lost nothing, the copy could only bring back deleted keys. */
static bool has_stale_copy(const struct shard_repair *r, uint32_t shard)
{
    return is_unopened(r, shard) && holder_of(r, shard) == shard_source_of(shard) &&
           r->shards[shard].holdings.source_era == r->audit.report.eras[shard_source_of(shard)] &&
           !GROUP_BUG(SPLIT_REPAIR_USES_STALE_COPY);
}

static bool is_needed(const struct shard_repair *r, uint32_t source)
{
    uint32_t shard = source / 2;

    if (source % 2 == 0)
        return r->shards[shard].holdings.has_copy && !has_stale_copy(r, shard);
    if (is_behind(r, shard))
        return !is_unopened(r, shard);
    return r->shards[shard].holdings.has_foreign_keys && has_unopened_descendant(r, shard) &&
           !GROUP_BUG(SPLIT_REPAIR_IGNORES_FOREIGN_KEYS);
}

static void export_next(struct shard_repair *r)
{
    for (uint32_t shard = 0; shard >> r->bits == 0; shard++)
        ASSERT(buf_len(&r->shards[shard].records) == 0); /* the last page is fully imported */
    enter(r, EXPORTING);
    while (r->source / 2 >> r->bits == 0 && !is_needed(r, r->source))
        r->source++;
    r->shard = r->source / 2;
    if (r->shard >> r->bits != 0)
        enter(r, OPENING);
}

static void import_next(struct shard_repair *r)
{
    while (r->shard >> r->bits == 0 && buf_len(&r->shards[r->shard].records) == 0)
        r->shard++;
    if (r->shard >> r->bits == 0)
        return;
    r->source += buf_len(&r->cursor) == 0;
    export_next(r);
}

/* Requests. These return false without memory, or without room in the session. */

static bool send_request(struct shard_repair *r, enum shard_op op, uint64_t number,
                         struct slice payload)
{
    struct group_set *s = r->all->set;
    const struct shard_step step = {
        .op = op, .id = {r->all->coordinator, r->serial}, .bits = r->bits, .number = number};
    uint8_t bytes[SHARD_STEP_MAX];

    ASSERT(r->shard >> r->bits == 0);
    if (payload.len > LIMIT_GROUP_REQUEST)
        group_set_expect_pause(s);
    return group_forwarder_submit(s, &s->controls[group_of_shard(r->database, r->shard).number],
                                  &(struct group_pipeline){0},
                                  SHARD_REPAIR_TOKEN | shard_token(r->database, r->shard), 0,
                                  shard_encode_step(&step, bytes), payload) == 0;
}

/* A shard that is not behind has given its foreign keys to all open shards before. From the ancestors of its holder, a
 * shard takes only what the holder would, because the holder may have deleted the rest. */
static bool request_page(struct shard_repair *r, struct buf *payload)
{
    uint8_t first_eras[LIMIT_SHARDS];

    ASSERT(r->shard == r->source / 2 && is_needed(r, r->source));
    for (uint32_t shard = 0; shard >> r->bits == 0; shard++) {
        uint32_t taker = r->shard < holder_of(r, shard) ? holder_of(r, shard) : shard;

        first_eras[shard] = is_behind(r, r->shard) || is_unopened(r, taker)
                                ? (uint8_t)r->shards[taker].holdings.first_era
                                : DATA_ERAS;
    }
    return buf_append(payload, first_eras, (size_t)1 << r->bits) == 0 &&
           buf_append(payload, buf_head(&r->cursor), buf_len(&r->cursor)) == 0 &&
           send_request(r, SHARD_EXPORT, r->source % 2 == 0, buf_slice(payload));
}

static bool send_report(struct shard_repair *r, struct buf *payload)
{
    uint8_t row[SHARD_REPORT_MAX];

    return buf_append_string(payload, shard_report_encode(&r->audit.report, row)) == 0 &&
           buf_append(payload, buf_head(&r->audit.torn), buf_len(&r->audit.torn)) == 0 &&
           send_request(r, SHARD_REPORT, 0, buf_slice(payload));
}

static bool act(struct shard_repair *r)
{
    buf_clear(&r->all->payload);
    switch (r->phase) {
    case SURVEYING:
        return begin_txn(r, run_survey);
    case FREEZING:
        return send_request(r, SHARD_FREEZE, r->seed, slice_of(NULL, 0));
    case EXPORTING:
        return request_page(r, &r->all->payload);
    case IMPORTING:
        return send_request(r, SHARD_IMPORT, 0, buf_slice(&r->shards[r->shard].records));
    case OPENING:
        return begin_txn(r, run_open);
    case AUDITING:
        return send_request(r, SHARD_HISTORY, 0,
                            slice_of(r->audit.shards[r->shard].after, SHARD_PLACE_BYTES));
    case REPORTING:
        return send_report(r, &r->all->payload);
    case ENDED:
        break;
    }
    UNREACHABLE();
}

/* Answers. These return false if the repair ends. */

static bool on_page(struct shard_repair *r, struct slice rest)
{
    struct shard_exported own;
    struct shard_record record;
    struct slice bytes;

    buf_clear(&r->cursor);
    if (!shard_exported_unpack(&rest, &own) || !varint_take_string(&rest, &bytes) ||
        buf_append(&r->cursor, bytes.data, bytes.len) != 0)
        return false;
    r->shards[r->shard].own.keys += own.keys;
    r->shards[r->shard].own.expiring += own.expiring;
    while (rest.len > 0)
        if (!varint_take_string(&rest, &bytes) || !shard_merge_decode(bytes, &record) ||
            buf_append_string(&r->shards[data_shard_of_key(record.name, r->bits)].records, bytes) !=
                0)
            return false;
    enter(r, IMPORTING);
    import_next(r);
    return true;
}

static bool on_done(struct shard_repair *r, struct slice payload)
{
    switch (r->phase) {
    case FREEZING:
        if (!shard_holdings_unpack(&payload, &r->shards[r->shard].holdings))
            return false;
        if (++r->shard >> r->bits != 0)
            export_next(r);
        return true;
    case EXPORTING:
        return on_page(r, payload);
    case IMPORTING:
        buf_free(&r->shards[r->shard].records);
        import_next(r);
        return true;
    case AUDITING:
        if (shard_audit_add_page(&r->audit, r->shard, payload) != 0 ||
            shard_audit_advance(&r->audit, &r->shard) != 0)
            return false;
        if (r->shard >> r->bits != 0)
            enter(r, REPORTING);
        return true;
    case REPORTING:
        return false;
    case SURVEYING:
    case OPENING:
    case ENDED:
        break;
    }
    UNREACHABLE();
}

void shard_repair_on_reply(struct shard_router *all, uint32_t database, int status,
                           struct slice reply)
{
    struct shard_repair *r = all->repairs[database];
    uint8_t kind = status == 0 ? reply.data[0] : SHARD_WAIT;

    ASSERT(r != NULL && r->is_busy);
    wake(r);
    if (kind != SHARD_DONE && kind != SHARD_LOST)
        r->due_ms = all->set->now_ms + group_retry_ms(all->set);
    else if (kind == SHARD_LOST || !on_done(r, slice_of(reply.data + 1, reply.len - 1)))
        enter(r, ENDED);
}

/* Life. */

void shard_repair_start(struct group_replica *leader)
{
    struct group_set *s = leader->set;
    struct shard_router *all = shard_router_of(s);
    struct shard_repair *r;

    ASSERT(leader->lead != NULL && group_shard(leader->group) == 0);
    if (all == NULL || all->repairs[leader->database] != NULL ||
        s->open_bits[leader->database] == 0 || (r = calloc(1, sizeof *r)) == NULL)
        return;
    r->all = all;
    r->database = leader->database;
    r->bits = s->open_bits[r->database];
    r->era = leader->lead->era;
    r->term = leader->lead->term;
    r->serial = ++all->serial;
    r->audit.count = 1u << r->bits;
    r->audit.disorder_ms = group_timeout_ms(s, r->database);
    all->repairs[r->database] = r;
    all->repair_count++;
    wake(r);
}

static void destroy(struct shard_repair *r)
{
    for (uint32_t shard = 0; shard >> r->bits == 0; shard++)
        buf_free(&r->shards[shard].records);
    buf_free(&r->cursor);
    shard_audit_free(&r->audit);
    r->all->repairs[r->database] = NULL;
    r->all->repair_count--;
    free(r);
}

static bool is_outdated(const struct shard_repair *r)
{
    const struct group_set *s = r->all->set;
    const struct group_lead *l = s->replicas[group_of(r->database).number].lead;

    return l == NULL || l->era != r->era || l->term != r->term || s->stopping ||
           s->open_bits[r->database] != r->bits;
}

uint64_t shard_repair_turn(struct shard_router *all)
{
    const struct group_set *s = all->set;
    uint64_t due_ms = GROUP_NEVER;

    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        struct shard_repair *r = all->repairs[database];

        if (r == NULL || r->is_busy)
            continue;
        if (r->phase == ENDED || is_outdated(r)) {
            destroy(r);
            continue;
        }
        if (s->now_ms >= r->due_ms) {
            r->is_busy = act(r);
            r->due_ms = s->now_ms + group_retry_ms(s);
        }
        due_ms = group_min(due_ms, r->due_ms);
    }
    return due_ms;
}

void shard_repair_close(struct shard_router *all)
{
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        if (all->repairs[database] != NULL)
            destroy(all->repairs[database]);
}
