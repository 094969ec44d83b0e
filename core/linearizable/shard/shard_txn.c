/* The state machine of a transaction across shards. Answers only leave notes in it, and its next step acts on them. */
#include "core/linearizable/shard/shard_txn.h"

#include "core/linearizable/shard/shard_stage.h"
#include "core/protocol.h"

#include <stdlib.h>

/* Declaring or freeing so many keys takes milliseconds, in which the worker's leaders would send no pings. */
#define PAUSING_KEYS 8192

/* A transaction that leaders keep losing fails after both of these. */
#define RESTARTS_MOST    32
#define RESTART_TIMEOUTS 5

static const uint8_t may_follow[] = {
    [SHARD_PROBING] = 1 << SHARD_PROBING | 1 << SHARD_LOCKING,
    [SHARD_LOCKING] = 1 << SHARD_PROBING | 1 << SHARD_EXECUTING,
    [SHARD_EXECUTING] = 1 << SHARD_PROBING | 1 << SHARD_STAGING,
    [SHARD_STAGING] = 1 << SHARD_PROBING | 1 << SHARD_PREPARING,
    [SHARD_PREPARING] = 1 << SHARD_PROBING | 1 << SHARD_COMMITTING,
    [SHARD_COMMITTING] = 1 << SHARD_PROBING | 1 << SHARD_APPLYING,
    [SHARD_APPLYING] = 0,
    [SHARD_RESOLVING] = 0,
};

/* What must be true of each shard when the phase begins. */
static void check_participant(const struct shard_txn *t, const struct shard_participant *p)
{
    bool writes = buf_len(&p->intent) > 0 || p->op == SHARD_PREPARE || p->op == SHARD_COMMIT;

    INVARIANT(p->state == PARTICIPANT_IDLE);
    if (t->phase <= SHARD_LOCKING)
        INVARIANT(!p->is_locked && !p->may_hold && !writes);
    else if (t->phase <= SHARD_PREPARING)
        INVARIANT(p->is_locked && p->may_hold);
    else if (p == t->primary)
        INVARIANT(writes && (p->op == SHARD_COMMIT) == (t->phase == SHARD_APPLYING));
    else
        INVARIANT(p->op == (writes ? SHARD_PREPARE : SHARD_RELEASE) && p->may_hold == writes);
}

static void enter(struct shard_txn *t, enum shard_phase next)
{
    ASSERT(may_follow[t->phase] & 1 << next);
    ASSERT(t->busy_participants == 0 && t->runner == GROUP_RUNNERS && !t->lost && t->failure == 0);
    ASSERT(next == SHARD_STAGING || next == SHARD_PREPARING ||
           (t->primary != NULL) == (next >= SHARD_COMMITTING));
    t->phase = next;
    SHARD_FOR_PARTICIPANTS (participant, t)
        check_participant(t, participant);
}

static void note_event(const struct shard_txn *t, enum group_event event)
{
    const struct group_set_host *host = &t->all->set->host;

    host->event(host->context, group_of(t->database), event);
}

/* Lists. */

static void unlist(struct shard_txn *t)
{
    if (t->list == NULL)
        return;
    *(t->previous != NULL ? &t->previous->next : &t->list->first) = t->next;
    *(t->next != NULL ? &t->next->previous : &t->list->last) = t->previous;
    t->list = NULL;
}

void shard_txn_enlist(struct shard_txn *t, struct shard_txn_list *list)
{
    if (t->list == list)
        return;
    unlist(t);
    t->list = list;
    t->previous = list->last;
    t->next = NULL;
    *(list->last != NULL ? &list->last->next : &list->first) = t;
    list->last = t;
}

void shard_txn_make_ready(struct shard_txn *t)
{
    shard_txn_enlist(t, &t->all->ready);
    t->all->set->due_ms = 0;
}

/* Life. */

static void take_serial(struct shard_txn *t)
{
    t->serial = t->id.serial = ++t->all->serial;
    t->alive_ms = t->all->set->now_ms;
    hashmap_add(&t->all->txns, &t->node, t->serial);
}

struct shard_txn *shard_txn_new(struct shard_router *all, uint32_t database, uint32_t bits,
                                shard_ended_fn *ended, void *arg)
{
    struct shard_txn *t = calloc(1, sizeof *t + (sizeof(struct shard_participant *) << bits));

    ASSERT(bits <= all->set->known_bits[database]);
    if (t == NULL)
        return NULL;
    t->all = all;
    t->id.coordinator = all->coordinator;
    t->database = database;
    t->bits = bits;
    t->age_ms = all->set->wall_ms;
    t->started_ms = all->set->now_ms;
    t->ended = ended;
    t->arg = arg;
    t->by_shard = (struct shard_participant **)(t + 1);
    t->runner = GROUP_RUNNERS;
    resp_init(&t->reply);
    take_serial(t);
    rand_seed(&t->rows.rand, all->coordinator + t->serial);
    all->unanswered += ended != NULL;
    return t;
}

static void forget_rows(struct shard_txn *t)
{
    if (t->rows.bytes > LIMIT_GROUP_REQUEST || t->keys.count >= PAUSING_KEYS)
        group_set_expect_pause(t->all->set);
    hashmap_free(&t->generations);
    shard_rows_free(&t->rows);
    shard_listing_free(t);
    buf_free(&t->effects);
    buf_free(&t->records);
    buf_free(&t->scratch);
}

static void forget_run(struct shard_txn *t)
{
    forget_rows(t);
    t->reference = NULL;
    SHARD_FOR_PARTICIPANTS (participant, t) {
        buf_free(&participant->intent);
        buf_free(&participant->staging.rest);
        buf_free(&participant->records);
    }
    buf_free(&t->messages);
    resp_free(&t->reply);
}

static void forget_keys(struct shard_txn *t)
{
    for (struct shard_key *key = hashmap_next(&t->keys, NULL), *next; key != NULL; key = next) {
        next = hashmap_next(&t->keys, &key->node);
        free(key);
    }
    hashmap_free(&t->keys);
    t->key_bytes = 0;
    for (struct shard_participant *participant; (participant = t->participants) != NULL;
         free(participant)) {
        t->participants = participant->next;
        t->by_shard[participant->shard] = NULL;
    }
}

static void leave_client(struct shard_txn *t)
{
    if (t->ended == NULL)
        return;
    ASSERT(t->all->request_bytes[t->database] >= buf_len(&t->request));
    t->ended = NULL;
    t->all->unanswered--;
    t->all->request_bytes[t->database] -= buf_len(&t->request);
}

static void destroy(struct shard_txn *t)
{
    shard_runner_release(t);
    unlist(t);
    hashmap_remove(&t->all->txns, &t->node);
    leave_client(t);
    forget_run(t);
    forget_keys(t);
    shard_budget_release(&t->all->budget, &t->reservation);
    buf_free(&t->request);
    buf_free(&t->error);
    free(t);
}

static void count_wait(const struct shard_txn *t, struct waits *waits)
{
    if (t->queued_participants > 0) {
        waits->on[WAIT_ON_LOCK]++;
        return;
    }
    waits->on[WAIT_ON_QUEUE] += t->busy_participants == 0 && !t->suspended;
    SHARD_FOR_PARTICIPANTS (participant, t)
        if (participant->state == PARTICIPANT_SENT &&
            group_waits_count_sent(t->all->set, shard_txn_forwarder(t, participant->shard), waits))
            return;
}

void shard_txn_count_waits(const struct group_set *s, struct waits *waits)
{
    const struct hashmap *txns = &s->shards->txns;

    for (struct shard_txn *t = hashmap_next(txns, NULL); t != NULL;
         t = hashmap_next(txns, &t->node))
        if (t->ended != NULL)
            count_wait(t, &waits[t->database]);
}

void shard_txn_close(struct shard_router *all)
{
    all->set->view = NULL; /* nothing is sent any more */
    for (struct shard_txn *t = hashmap_next(&all->txns, NULL), *next; t != NULL; t = next) {
        next = hashmap_next(&all->txns, &t->node);
        destroy(t);
    }
    hashmap_free(&all->txns);
}

static void answer(struct shard_txn *t, int status, struct slice reply)
{
    shard_ended_fn *ended = t->ended;

    if (ended == NULL)
        return;
    leave_client(t);
    ended(t, status == -ERR_UNKNOWN && !(t->flags & GROUP_WRITE) ? -ERR_UNAVAILABLE : status,
          reply);
}

/* Messages that no COMMIT has taken follow the decision, so they are published at most once, and only if the transaction takes effect. */
static void answer_with_reply(struct shard_txn *t)
{
    size_t len = resp_len(&t->reply);

    if (t->ended == NULL)
        return;
    while (buf_len(&t->messages) > 0)
        group_lead_emit(t->all->set, t->database, &t->messages, &(size_t){0});
    if (len == buf_len(&t->reply.buf)) {
        answer(t, 0, buf_slice(&t->reply.buf));
        return;
    }
    buf_clear(&t->scratch);
    uint8_t *whole = buf_reserve(&t->scratch, len);

    if (whole != NULL)
        resp_read(&t->reply, whole, len);
    answer(t, whole != NULL ? 0 : -ERR_UNKNOWN, slice_of(whole, whole != NULL ? len : 0));
}

/* No COMMIT of this ID can succeed any more, or none was sent. */
static void abort_participants(struct shard_txn *t)
{
    ASSERT(t->phase <= SHARD_COMMITTING);
    shard_runner_release(t);
    SHARD_FOR_PARTICIPANTS (participant, t)
        if (participant->may_hold)
            shard_step_notify(t, participant->shard, SHARD_ABORT);
}

static void fail(struct shard_txn *t)
{
    bool is_unknown = t->failure == -ERR_UNKNOWN;

    ASSERT(!is_unknown || t->phase == SHARD_COMMITTING);
    /* A COMMIT without an answer may have taken effect, and an ABORT would then tear the transaction. The prepared
     * shards resolve it instead. */
    if (!is_unknown || GROUP_BUG(SHARD_ABORTS_UNKNOWN_COMMIT))
        abort_participants(t);
    if (is_unknown && buf_len(&t->messages) > 0)
        t->all->set->host.emit(t->all->set->host.context, t->database, GROUP_MESSAGES_LOST, 0,
                               (struct slice){}, (struct slice){});
    answer(t, t->failure, t->failure == 0 ? buf_slice(&t->error) : slice_of(NULL, 0));
    destroy(t);
}

/* Starting. */

static bool is_stalled(const struct shard_txn *t, const struct shard_participant *participant)
{
    return group_forwarder_is_stalled(t->all->set, shard_txn_forwarder(t, participant->shard));
}

/* Wait for a stalled shard without locks and without a reservation. Otherwise one shard without a majority would
 * hold up the other shards' keys, and the memory of all databases. */
static void probe(struct shard_txn *t)
{
    ASSERT(t->phase == SHARD_PROBING && t->participants != NULL);
    SHARD_FOR_PARTICIPANTS (participant, t)
        if (!t->has_probed && t->participants->next != NULL && is_stalled(t, participant))
            shard_step_request(t, participant, SHARD_PING);
    t->has_probed |= t->busy_participants > 0;
    if (t->busy_participants > 0)
        shard_budget_release(&t->all->budget, &t->reservation);
    shard_txn_make_ready(t);
}

static int start(struct shard_txn *t)
{
    if (t->participants == NULL)
        shard_step_participant(t, 0);
    if (t->failure != 0) {
        destroy(t);
        return -ERR_NOMEM;
    }
    probe(t);
    return 0;
}

static void declare_key(void *txn, struct slice name)
{
    struct shard_txn *t = txn;

    if (shard_step_find_key(t, name) == NULL && shard_step_add_key(t, name) != NULL &&
        t->keys.count % PAUSING_KEYS == 0)
        group_set_expect_pause(t->all->set);
}

int shard_txn_start_request(struct shard_txn *t, uint64_t token, uint32_t flags,
                            struct slice request)
{
    struct group_key_use reach = {0};

    if (request.len > LIMIT_GROUP_REQUEST)
        group_set_expect_pause(t->all->set);
    if (buf_append(&t->request, request.data, request.len) != 0 ||
        group_keys_visit(request, flags, declare_key, t, &reach) != 0)
        t->failure = -ERR_NOMEM;
    t->all->request_bytes[t->database] += buf_len(&t->request);
    t->token = token;
    t->flags = flags;
    t->lock_flags = (flags & GROUP_WRITE ? SHARD_EXCLUSIVE : 0) |
                    (flags & GROUP_SCRIPT ? SHARD_SCRIPTS : 0) |
                    (group_is_tracked(flags) ? SHARD_TRACKS : 0) |
                    (reach.watches ? SHARD_WATCHES : 0) | (reach.no_touch ? SHARD_NO_TOUCH : 0);
    if (!reach.values)
        t->lock_flags |= SHARD_NO_VALUES;
    /* A watch keeps a shard's revision, which must be committed. */
    if ((flags & (GROUP_WRITE | GROUP_SCRIPT)) != GROUP_WRITE &&
        (!reach.watches || GROUP_BUG(SHARD_WATCH_PASSES_WRITES)))
        t->lock_flags |= SHARD_EARLY;
    if (reach.all)
        shard_step_want_all(t);
    note_event(t, GROUP_EVENT_CROSSES);
    return start(t);
}

int shard_txn_start_run(struct shard_txn *t, uint64_t lock_flags,
                        void (*run)(struct shard_txn *t, struct data_txn *txn))
{
    t->run = run;
    t->flags = lock_flags & SHARD_EXCLUSIVE ? GROUP_WRITE : 0;
    t->lock_flags = lock_flags;
    shard_step_want_all(t);
    return start(t);
}

void shard_txn_resume(struct shard_txn *t)
{
    ASSERT(t->run != NULL);
    if (t->phase == SHARD_EXECUTING)
        shard_txn_make_ready(t);
}

bool shard_txn_crosses_shards(const struct shard_txn *t)
{
    const struct shard_key *first = hashmap_next(&t->keys, NULL), *key = first;

    while (key != NULL && key->shard == first->shard)
        key = hashmap_next(&t->keys, &key->node);
    return key != NULL || t->page.prefix_len == DATA_TABLE_PREFIX || t->counts_all ||
           (first != NULL && t->participants->next != NULL && !(t->lock_flags & SHARD_ALL));
}

/* Abort, and go back to the first phase. The new ID keeps late answers and late ABORTs away from the next try. */
static void roll_back(struct shard_txn *t)
{
    abort_participants(t);
    forget_run(t);
    hashmap_remove(&t->all->txns, &t->node);
    take_serial(t);
    SHARD_FOR_PARTICIPANTS (participant, t) {
        shard_step_enter(t, participant, PARTICIPANT_IDLE);
        *participant =
            (struct shard_participant){.next = participant->next, .shard = participant->shard};
    }
    t->lost = t->lacks_room = false;
    t->lock_flags &= ~(uint64_t)SHARD_MESSAGES;
    t->primary = NULL;
    t->misses = 0;
    enter(t, SHARD_PROBING);
}

/* Thousands may wait, so it keeps only its request. */
static void await_room(struct shard_txn *t)
{
    if (t->reservation.state != RESERVATION_NONE)
        note_event(t, GROUP_EVENT_RESTARTS);
    roll_back(t);
    forget_keys(t);
    shard_budget_enqueue(&t->all->budget, &t->reservation, t->least_bytes);
}

/* With its old age, each transaction from the queue could wound a long one that runs. A blocked client keeps its age, which
 * is its place among the waiters. */
static void start_admitted(struct shard_txn *t)
{
    t->started_ms = t->all->set->now_ms;
    if (t->wait == NULL)
        t->age_ms = t->all->set->wall_ms;
    if (group_keys_visit(buf_slice(&t->request), t->flags, declare_key, t,
                         &(struct group_key_use){0}) != 0)
        t->failure = -ERR_NOMEM;
    if (t->lock_flags & SHARD_ALL)
        shard_step_want_all(t);
    if (t->participants == NULL)
        shard_step_participant(t, 0);
    (t->failure != 0 ? fail : probe)(t);
}

static void admit_queued(struct shard_router *all)
{
    for (struct shard_reservation *r; (r = shard_budget_admit(&all->budget)) != NULL;)
        shard_txn_make_ready((void *)((char *)r - offsetof(struct shard_txn, reservation)));
}

/* It keeps its age, so it eventually is the oldest and nobody wounds it. It locks at once all that it has found to
 * need. */
static void restart(struct shard_txn *t)
{
    const struct group_set *s = t->all->set;

    if (++t->restarts > RESTARTS_MOST &&
        s->now_ms > t->started_ms + RESTART_TIMEOUTS * group_timeout_ms(s, t->database)) {
        t->failure = -ERR_UNAVAILABLE;
        fail(t);
        return;
    }
    roll_back(t);
    for (struct shard_key *key = hashmap_next(&t->keys, NULL); key != NULL;
         key = hashmap_next(&t->keys, &key->node))
        shard_step_want(t, key);
    if (GROUP_BUG(SHARD_RESTART_LOSES_AGE))
        t->age_ms = s->wall_ms;
    note_event(t, GROUP_EVENT_RESTARTS);
    probe(t);
    /* A leader in this worker refuses it at once, for as long as an older transaction has the room that it needs. */
    if (t->restarts > RESTARTS_MOST) {
        shard_txn_enlist(t, &t->all->pausing);
        t->all->paused_ms = s->now_ms;
    }
}

/* Executing. */

static void stage_or_prepare(struct shard_txn *t)
{
    shard_txn_make_ready(t);
    if (shard_stage_next(t))
        return;
    enter(t, SHARD_PREPARING);
    SHARD_FOR_PARTICIPANTS (participant, t)
        if (participant != t->primary)
            shard_step_request(t, participant,
                               buf_len(&participant->intent) > 0 ? SHARD_PREPARE : SHARD_RELEASE);
}

/* Even an error depends on what the request has read, so no reply leaves before every shard has confirmed its locks. */
static void end_execution(struct shard_txn *t, int rc)
{
    SHARD_FOR_PARTICIPANTS (participant, t) {
        if (rc != 0)
            buf_clear(&participant->intent);
        if (t->primary == NULL && buf_len(&participant->intent) > 0)
            t->primary = participant;
    }
    if (rc != 0)
        buf_clear(&t->messages);
    if (rc != 0 && t->wait != NULL)
        shard_runner_clear_wait(t->wait);
    /* A read that has to write, as PFCOUNT does. */
    if (t->primary != NULL && !(t->lock_flags & SHARD_EXCLUSIVE)) {
        t->lock_flags |= SHARD_EXCLUSIVE;
        restart(t);
        return;
    }
    enter(t, SHARD_STAGING);
    /* Only the callbacks of blocked clients and of built-in runs look at the rows again. */
    if (t->wait == NULL && t->run == NULL)
        forget_rows(t);
    shard_memory_settle(t);
    if (t->primary == NULL && GROUP_BUG(SHARD_REPLY_UNCONFIRMED))
        answer_with_reply(t);
    stage_or_prepare(t);
}

static void execute(struct shard_txn *t)
{
    const struct group_set *s = t->all->set;

    if (!shard_runner_acquire(t))
        return;
    int rc = shard_runner_run(t);

    t->suspended = rc == GROUP_SUSPENDED;
    if (t->suspended) {
        if (!shard_memory_reserve(t, 0) || t->busy_participants > 0 || t->failure != 0 ||
            s->host.resume_ms == NULL ||
            s->host.resume_ms(s->host.context, group_id(GROUP_NUMBERS + t->runner)) <= s->now_ms)
            shard_txn_make_ready(t);
        return;
    }
    shard_runner_release(t);
    t->leader.memory = 0;
    if (t->reply.failed && t->failure == 0)
        t->failure = -ERR_NOMEM;
    if (rc == -ERR_INTERNAL && t->failure == 0)
        t->failure = -ERR_UNAVAILABLE;
    t->misses += t->miss == SHARD_MISSED_ROWS;
    if (t->miss == SHARD_NOT_YET && t->failure == 0)
        return;
    if (!shard_memory_reserve(t, 0) || t->miss != SHARD_NO_MISS || t->failure != 0)
        shard_txn_make_ready(t);
    else
        end_execution(t, rc);
}

/* Deciding. */

/* Nobody would notice their loss in a crash of this worker. The primary shard's leader holds them like its own (group_emit.h). */
static void pass_messages_to_primary(struct shard_txn *t)
{
    struct buf *intent = &t->primary->intent;
    size_t len = buf_len(&t->messages), total = len + sizeof(uint32_t);

    if (len == 0 || ring_protocol(t->all->set->view) < PROTOCOL_EMITTED_MESSAGES ||
        buf_len(intent) + total > LIMIT_GROUP_LARGE - SHARD_STEP_MAX - SHARD_MAP_BYTES)
        return;
    uint8_t *to = buf_reserve(intent, total);

    if (to == nullptr)
        return;
    slice_copy(to, buf_slice(&t->messages));
    store_le32(to + len, (uint32_t)len);
    buf_filled(intent, total);
    buf_free(&t->messages);
    t->lock_flags |= SHARD_MESSAGES;
}

/* A client that caches must get the invalidations of its write before the reply. */
static bool awaits_invalidations(const struct shard_txn *t)
{
    SHARD_FOR_PARTICIPANTS (participant, t)
        if (t->all->set->forwarders[group_of_shard(t->database, participant->shard).number]
                .tracking.mode != GROUP_TRACK_OFF)
            return true;
    return false;
}

static void apply(struct shard_txn *t)
{
    const bool replies_now = t->run == NULL && !awaits_invalidations(t);

    if (replies_now && ring_protocol(t->all->set->view) >= PROTOCOL_LATE_SYNCS)
        t->lock_flags |= SHARD_UNHURRIED;
    enter(t, SHARD_APPLYING);
    SHARD_FOR_PARTICIPANTS (participant, t)
        if (participant->op == SHARD_PREPARE)
            shard_step_request(t, participant, SHARD_APPLY);
    if (t->busy_participants > 0 && GROUP_BUG(SHARD_FORGETS_EARLY))
        shard_step_notify(t, t->primary->shard, SHARD_FORGET);
    shard_step_send_due(t);
    /* The reply need not wait for APPLY: the prepared shards keep their locks, so nobody can read the old
     * values. */
    if (t->busy_participants == 0 || replies_now)
        answer_with_reply(t);
    if (t->busy_participants == 0)
        destroy(t);
}

/* A shard that has not applied would take a missing commit record for an abort. So the record then stays, and the
 * primary shard's leader sends APPLY again later. */
static void end_applying(struct shard_txn *t)
{
    if (t->failure == 0 && buf_len(&t->error) == 0 && !t->lost)
        shard_step_notify(t, t->primary->shard, SHARD_FORGET);
    answer_with_reply(t);
    destroy(t);
}

/* A primary shard that does not answer may have committed. The intent then stays, and its leader tries again. */
static void end_resolving(struct shard_txn *t)
{
    if ((t->failure == 0 && buf_len(&t->error) == 0) || GROUP_BUG(SHARD_SILENCE_AS_ABORT))
        shard_step_notify(t, t->resolver, t->lost || t->failure != 0 ? SHARD_ABORT : SHARD_APPLY);
    destroy(t);
}

/* All answers of the phase have come, and are good. */
static void advance(struct shard_txn *t)
{
    switch (t->phase) {
    case SHARD_PROBING:
        enter(t, SHARD_LOCKING);
        SHARD_FOR_PARTICIPANTS (participant, t)
            shard_step_request(t, participant, SHARD_LOCK);
        (shard_memory_reserve(t, 0) ? shard_step_send_due : await_room)(t);
        return;
    case SHARD_LOCKING:
        enter(t, SHARD_EXECUTING);
        execute(t);
        return;
    case SHARD_EXECUTING:
        execute(t);
        return;
    case SHARD_STAGING:
        stage_or_prepare(t);
        return;
    case SHARD_PREPARING:
        if (t->primary == NULL) {
            answer_with_reply(t);
            destroy(t);
            return;
        }
        enter(t, SHARD_COMMITTING);
        pass_messages_to_primary(t);
        shard_step_request(t, t->primary, SHARD_COMMIT);
        shard_step_send_due(t);
        return;
    case SHARD_COMMITTING:
        apply(t);
        return;
    case SHARD_APPLYING:
    case SHARD_RESOLVING:
        break;
    }
    UNREACHABLE();
}

static void step(struct shard_txn *t)
{
    ASSERT(t->reservation.state != RESERVATION_QUEUED);
    /* The outcome is out of its hands, so no failure may abort it or start it again. */
    if (t->phase >= SHARD_APPLYING) {
        shard_step_send_due(t);
        if (t->busy_participants == 0)
            (t->phase == SHARD_APPLYING ? end_applying : end_resolving)(t);
    } else if (t->failure != 0 || buf_len(&t->error) > 0) {
        fail(t);
    } else if (t->lost) {
        (t->lacks_room ? await_room : restart)(t);
    } else if (t->participants == NULL) {
        start_admitted(t);
    } else if (t->busy_participants == 0) {
        advance(t);
    } else if ((t->phase == SHARD_LOCKING || t->phase == SHARD_EXECUTING) &&
               !shard_memory_reserve(t, 0)) {
        await_room(t);
    } else {
        shard_step_send_due(t);
        /* The holder of the lock may be waiting for this runner. */
        if (t->queued_participants > 0 && t->all->awaiting_runner.first != NULL)
            shard_runner_release(t);
    }
}

void shard_txn_turn(struct shard_router *all)
{
    uint64_t until_ms = group_clock_ms(all->set) + GROUP_TURN_MS;

    /* A request that has used up its time slice is ready again at once. */
    for (size_t steps = 4 * all->txns.count; all->ready.first != NULL && steps > 0; steps--) {
        struct shard_txn *t = all->ready.first;
        bool is_long = t->phase == SHARD_EXECUTING || t->phase == SHARD_LOCKING;

        unlist(t);
        step(t);
        admit_queued(all);
        if (is_long && group_clock_ms(all->set) >= until_ms)
            return;
    }
}

/* Answers, messages and time. */

void shard_txn_on_reply(struct shard_router *all, uint64_t serial, uint32_t shard, int status,
                        struct slice reply)
{
    struct shard_txn *t = hashmap_find(&all->txns, serial);

    if (t == NULL)
        return;
    shard_step_on_answer(t, t->by_shard[shard], status, reply);
    if (t->busy_participants == 0 || t->by_shard[shard]->state != PARTICIPANT_IDLE || t->lost ||
        t->failure != 0 || buf_len(&t->error) > 0)
        shard_txn_make_ready(t);
}

void shard_txn_on_wake(struct group_set *s, const struct group_msg_WAKE *m)
{
    struct shard_txn *t = s->shards != NULL && m->coordinator == s->shards->coordinator
                              ? hashmap_find(&s->shards->txns, m->serial)
                              : NULL;
    struct group_id group = group_id(m->group);

    /* From STAGING on, the answers tell. */
    if (t == NULL || t->phase > SHARD_EXECUTING || group_database(group) != t->database ||
        group_shard(group) >> t->bits != 0 || t->by_shard[group_shard(group)] == NULL)
        return;
    struct shard_participant *participant = t->by_shard[group_shard(group)];

    t->lost |= m->lost != 0;
    if (participant->state == PARTICIPANT_QUEUED)
        shard_step_enter(t, participant, PARTICIPANT_DUE);
    else
        participant->woken = true;
    shard_txn_make_ready(t);
}

/* Without heartbeats, the shards could not tell a long script from a crashed coordinator. */
static void send_alive(struct shard_txn *t)
{
    struct group_set *s = t->all->set;

    t->alive_ms = s->now_ms;
    SHARD_FOR_PARTICIPANTS (participant, t) {
        const struct group_forwarder *f = shard_txn_forwarder(t, participant->shard);

        if ((participant->may_hold || participant == t->primary) && f->peer.member != RING_NO_OWNER)
            group_link_send(
                s, f->peer, f->group,
                &(struct group_msg){GROUP_MSG_ALIVE, .u.ALIVE = {.coordinator = t->id.coordinator,
                                                                 .serial = t->id.serial}});
    }
}

static void tick(struct shard_txn *t)
{
    const struct group_set *s = t->all->set;
    bool has_work = t->suspended && t->busy_participants == 0;

    if (s->now_ms >= t->alive_ms + s->options.election_ms / 2 && t->serial == t->id.serial &&
        t->id.coordinator == t->all->coordinator)
        send_alive(t);
    SHARD_FOR_PARTICIPANTS (participant, t) {
        /* The wake-up may have been lost. */
        if (participant->state == PARTICIPANT_QUEUED)
            shard_step_enter(t, participant, PARTICIPANT_DUE);
        has_work |= participant->state == PARTICIPANT_DUE;
        /* Give up the locks in the other shards, once, and wait for this one in probe(). */
        t->lost |= participant->state == PARTICIPANT_SENT && !t->has_probed &&
                   t->participants->next != NULL &&
                   (t->phase == SHARD_LOCKING || t->phase == SHARD_EXECUTING) &&
                   s->now_ms >= t->started_ms + s->options.election_ms &&
                   is_stalled(t, participant);
    }
    if (has_work || t->lost)
        shard_txn_make_ready(t);
}

void shard_txn_tick(struct shard_router *all)
{
    for (struct shard_txn *t = hashmap_next(&all->txns, NULL); t != NULL;
         t = hashmap_next(&all->txns, &t->node))
        tick(t);
    /* The transaction that was woken for a free runner may have ended instead. */
    if (all->awaiting_runner.first != NULL)
        shard_txn_make_ready(all->awaiting_runner.first);
}

/* Recovery. */

/* NULL also if this worker does not know the other shards yet. */
static struct shard_txn *recover(struct group_set *s, struct group_id group, struct shard_id id,
                                 uint32_t primary, enum shard_phase phase)
{
    struct shard_router *all = shard_router_of(s);
    uint32_t database = group_database(group);
    struct shard_txn *t = all != NULL && primary >> s->known_bits[database] == 0
                              ? shard_txn_new(all, database, s->known_bits[database], NULL, NULL)
                              : NULL;

    if (t == NULL)
        return NULL;
    ASSERT(phase == SHARD_RESOLVING || phase == SHARD_APPLYING);
    t->id = id;
    t->phase = phase;
    t->resolver = group_shard(group);
    if ((t->primary = shard_step_participant(t, primary)) == NULL) {
        destroy(t);
        return NULL;
    }
    shard_txn_make_ready(t);
    return t;
}

bool shard_txn_resolve(struct group_set *s, struct group_id group, struct shard_id id,
                       uint64_t age_ms, uint32_t primary, uint32_t primary_era)
{
    struct shard_txn *t = recover(s, group, id, primary, SHARD_RESOLVING);

    if (t == NULL)
        return false;
    t->age_ms = age_ms;
    t->primary->grant.era = primary_era;
    shard_step_request(t, t->primary, SHARD_RESOLVE);
    return true;
}

bool shard_txn_finish(struct group_set *s, struct group_id primary, struct shard_id id,
                      const uint8_t prepared[SHARD_MAP_BYTES])
{
    struct shard_txn *t = recover(s, primary, id, group_shard(primary), SHARD_APPLYING);

    for (uint32_t shard = 0; t != NULL && shard < LIMIT_SHARDS; shard++) {
        if (!(prepared[shard / 8] & 1u << shard % 8))
            continue;
        struct shard_participant *participant =
            shard >> t->bits == 0 ? shard_step_participant(t, shard) : NULL;

        if (participant != NULL)
            shard_step_request(t, participant, SHARD_APPLY);
        else
            t->failure = -ERR_UNAVAILABLE;
    }
    return t != NULL;
}
