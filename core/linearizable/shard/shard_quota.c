/* A shard's leader reports its bytes to the ledgers, and holds back the writes that exceed its quota. See shard_ledger.h. */
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/shard/shard_ledger.h"
#include "core/linearizable/shard/shard_locks.h"

#include <stdlib.h>

/* Small changes are reported at most this often. */
#define REPORT_PAUSE_MS 10

/*   STEADY ──► REQUESTING ──► ANSWERED ──► STEADY, at the end of the batch
 *                │  ▲────────────┘
 *                └──► ALONE ──► STEADY, when a ledger decides again */
enum quota_phase {
    QUOTA_STEADY,     /* writes run within the quota */
    QUOTA_REQUESTING, /* some sessions are throttled */
    QUOTA_ANSWERED,   /* they are woken, and the sum is recent enough to refuse them */
    QUOTA_ALONE /* no ledger has decided in time, so the shard goes by the last sum, and evicts its own keys */
};

static const uint8_t may_follow[] = {
    [QUOTA_STEADY] = 1 << QUOTA_REQUESTING,
    [QUOTA_REQUESTING] = 1 << QUOTA_ANSWERED | 1 << QUOTA_ALONE | 1 << QUOTA_STEADY,
    [QUOTA_ANSWERED] = 1 << QUOTA_STEADY | 1 << QUOTA_REQUESTING,
    [QUOTA_ALONE] = 1 << QUOTA_STEADY,
};

struct shard_quota {
    enum quota_phase phase;
    uint64_t grown_limit;
    uint64_t promised_most; /* the added_bytes of the prepared transactions are no more than this */
    bool was_full;          /* at the last write */
    bool has_tried;         /* a write has come since it entered QUOTA_ANSWERED */

    /* These are taken together, between two transactions. The last three are as in USAGE. */
    struct data_state state;
    uint64_t bytes, grown, evicted;

    /* QUOTA_REQUESTING. */
    uint64_t wanted;
    uint64_t requested_serial; /* the first report that has all of `wanted` */
    uint64_t deadline_ms;
    uint64_t throttles; /* the last throttled_order */

    /* See admit_install(). */
    uint64_t install_limit; /* of `grown` */
    uint64_t sum_serial;    /* steps wait for any answer to this report; 0: none waits */
    bool has_new_sum;       /* that answer has woken them */

    struct group_msg_USAGE sent; /* the last report */
    uint64_t sent_ms;            /* 0: the next is due at once */
    uint64_t valid_serial;       /* messages about earlier reports are void */

    /* The ledger that it follows. */
    struct node_id ledger;
    uint64_t ledger_rank;     /* lower is better */
    uint64_t answered_serial; /* of its last QUOTA */
    uint64_t overdue_ms;      /* of its next; GROUP_NEVER if it owes none; 0 at first */

    uint64_t evict_number, evict_deadline_ms; /* of the last EVICT */
    uint64_t evicted_serial;                  /* the first report that shows the last eviction */
};

/* The session that has waited longest goes first, because it may use up the grant. */
static void wake_sessions(struct group_lead *l)
{
    struct group_session *oldest = NULL;

    GROUP_FOR_SESSIONS (l, session)
        if (session->throttled &&
            (oldest == NULL || session->shard->throttled_order < oldest->shard->throttled_order))
            oldest = session;
    if (oldest == NULL)
        return;
    oldest->throttled = false;
    group_lead_wait(l, oldest);
    GROUP_FOR_SESSIONS (l, session) {
        if (!session->throttled)
            continue;
        session->throttled = false;
        group_lead_wait(l, session);
    }
}

static void enter(struct group_lead *l, enum quota_phase next)
{
    struct shard_quota *q = l->shard->quota;

    ASSERT(may_follow[q->phase] & 1 << next);
    if (q->phase == QUOTA_REQUESTING)
        wake_sessions(l);
    q->phase = next;
    /* The ledger keeps a grant in its sum for as long as the reports ask for it. */
    if (next != QUOTA_ANSWERED)
        q->wanted = 0;
    l->data.quota.has_ledger = next != QUOTA_ALONE;
    l->data.quota.others_evict &= next != QUOTA_ALONE;
}

static uint64_t window_of(const struct shard_quota *q)
{
    return shard_ledger_window(q->state.config.maxmemory, q->state.shard_bits);
}

/* The transaction that has locked the whole shard for writing, or NULL. */
static const struct shard_owner *whole_writer(const struct group_lead *l)
{
    const struct shard_owner *owner = l->shard->locks != NULL ? l->shard->locks->first_whole : NULL;

    while (owner != NULL && !(owner->held & SHARD_WRITES_ALL))
        owner = owner->next_whole;
    return owner;
}

/* Reports. */

static struct group_msg_USAGE usage_of(const struct group_replica *r)
{
    const struct group_lead *l = r->lead;
    const struct shard_quota *q = l->shard->quota;
    const struct shard_owner *writer = whole_writer(l);
    /* The client of a prepared FLUSHDB may have its reply already. Without a bound, no further report follows. */
    bool may_be_empty =
        (writer != NULL && writer->state == OWNER_PREPARED) || q->state.config.maxmemory == 0;

    return (struct group_msg_USAGE){
        .era = l->era,
        .term = l->term,
        .serial = l->shard->usage_serial + 1,
        .flags = may_be_empty || !data_count_is_exact(&q->state) ? SHARD_USAGE_PARTIAL : 0,
        .shard_bits = (uint8_t)q->state.shard_bits,
        .policy = (uint8_t)q->state.config.policy,
        .maxmemory = q->state.config.maxmemory,
        .bytes = may_be_empty ? 0 : q->bytes,
        .keys = data_state_keys(&q->state),
        .coldness = data_evict_coldness(&l->data, &q->state, r->set->now_ms),
        .grown = q->grown,
        .wanted = q->wanted,
        .evicted = q->evicted};
}

/* The nodes that are wanted for this replica have the ledgers. */
static const struct group_replica *first_shard(const struct group_replica *r)
{
    return &r->set->replicas[group_of(r->database).number];
}

static void send_usage(struct group_replica *r, struct group_msg_USAGE usage)
{
    struct group_set *s = r->set;
    struct shard_quota *q = r->lead->shard->quota;
    const struct group_replica *first = first_shard(r);

    r->lead->shard->usage_serial = usage.serial;
    q->sent = usage;
    q->sent_ms = s->now_ms;
    q->overdue_ms =
        group_min(q->overdue_ms, s->now_ms + group_min(s->options.election_ms,
                                                       shard_ledger_overdue_ms(s, r->database)));
    for (uint32_t i = 0; i < first->wanted_count; i++) {
        uint16_t member = ring_find_anywhere(s->view, &first->wanted[i]);
        struct group_msg m = {GROUP_MSG_USAGE, .u.USAGE = usage};

        if (node_id_equal(&first->wanted[i], &q->ledger))
            m.u.USAGE.flags |= SHARD_USAGE_FOLLOWS;
        if (member != RING_NO_OWNER && group_link_present(s, member))
            group_link_send(s, group_link_owner(s, member, first->group), r->group, &m);
    }
}

static bool is_urgent(const struct group_lead *l, const struct group_msg_USAGE *now)
{
    const struct shard_quota *q = l->shard->quota;
    const struct group_msg_USAGE *sent = &q->sent;
    uint64_t step = window_of(q) / 2, freed = sent->bytes - group_min(sent->bytes, now->bytes);
    /* The client of a delete may write to another shard next, and expects room there. */
    bool was_full = data_evict_lacks_room(sent->bytes + l->data.quota.other_bytes, now->maxmemory);

    return q->sent_ms == 0 || sent->serial < group_max(q->requested_serial, q->valid_serial) ||
           sent->serial < q->sum_serial || now->flags != sent->flags ||
           now->evicted != sent->evicted || now->wanted != sent->wanted ||
           (now->coldness == 0) != (sent->coldness == 0) || now->grown - sent->grown > step ||
           freed > (was_full ? 0 : step);
}

static uint64_t report_due_ms(const struct group_replica *r, const struct group_msg_USAGE *now)
{
    const struct shard_quota *q = r->lead->shard->quota;
    uint64_t heartbeat_ms = shard_ledger_heartbeat_ms(r->set);

    if (is_urgent(r->lead, now))
        return 0;
    if (now->bytes != q->sent.bytes)
        return q->sent_ms + REPORT_PAUSE_MS;
    if (q->phase == QUOTA_REQUESTING)
        return q->sent_ms + 1 + shard_ledger_overdue_ms(r->set, r->database) / 8;
    /* Idle leaders wake up together. */
    return q->sent_ms - q->sent_ms % heartbeat_ms + heartbeat_ms;
}

uint64_t shard_quota_turn(struct group_replica *r)
{
    struct group_lead *l = r->lead;
    struct shard_quota *q = l->shard->quota;
    uint64_t now_ms = r->set->now_ms;

    if (q->phase == QUOTA_REQUESTING && now_ms >= q->deadline_ms)
        enter(l, QUOTA_ALONE);
    /* By then the ledger has asked other shards. */
    if (now_ms >= q->evict_deadline_ms)
        l->data.quota.evict_bytes = 0;
    if (l->data.quota.evict_bytes != 0)
        l->sweep_due_ms = group_min(l->sweep_due_ms, now_ms + REPORT_PAUSE_MS);
    struct group_msg_USAGE usage = usage_of(r);

    if (report_due_ms(r, &usage) <= now_ms)
        send_usage(r, usage);
    return group_min(report_due_ms(r, &usage),
                     q->phase == QUOTA_REQUESTING ? q->deadline_ms : GROUP_NEVER);
}

/* The shard's state. */

static void stop(struct group_replica *r)
{
    struct group_lead *l = r->lead;

    l->shard->quota->state.config.maxmemory = 0;
    send_usage(r, usage_of(r));
    wake_sessions(l);
    free(l->shard->quota);
    l->shard->quota = NULL;
    l->data.quota = (struct data_quota){0};
}

/* After FLUSHDB, a split or new settings, all that the ledger has said is void. */
static void start_over(struct group_lead *l)
{
    struct shard_quota *q = l->shard->quota;

    if (q->phase != QUOTA_STEADY)
        enter(l, QUOTA_STEADY);
    l->data.quota = (struct data_quota){.has_ledger = true};
    q->valid_serial = l->shard->usage_serial + 1;
    q->grown_limit = q->install_limit = 0;
    q->evict_number++; /* so the ledgers wait for no EVICT that is on its way */
    /* No grant comes while the shards count their keys after a split. */
    if (!data_count_is_exact(&q->state)) {
        q->grown_limit = window_of(q);
        l->sweep_due_ms = 0;
    }
}

/* Between two transactions. Returns false if the shard shares no maxmemory, or memory is short. */
static bool follow_state(struct group_batch *b)
{
    const struct data_state *state = &b->shared.state;
    struct group_lead *l = b->lead;

    if (b->shared.phase == DATA_STATE_UNKNOWN)
        return l->shard->quota != NULL;
    if (state->config.maxmemory == 0 || state->shard_bits == 0) {
        if (l->shard->quota != NULL)
            stop(b->replica);
        return false;
    }
    if (l->shard->quota == NULL && (l->shard->quota = calloc(1, sizeof *l->shard->quota)) == NULL)
        return false;
    struct shard_quota *q = l->shard->quota;
    bool same = state->epoch == q->state.epoch && state->shard_bits == q->state.shard_bits &&
                state->config.maxmemory == q->state.config.maxmemory &&
                state->config.policy == q->state.config.policy;

    q->state = *state;
    /* Another shard may already count what a prepared transaction moves there. */
    q->bytes = state->bytes -
               group_min(state->bytes, l->shard->locks != NULL ? l->shard->locks->freed_bytes : 0);
    if (!same)
        start_over(l);
    q->grown = l->data.quota.grown_bytes;
    if (l->data.quota.evict_bytes == 0 && q->evicted != q->evict_number) {
        q->evicted = q->evict_number;
        q->evicted_serial = l->shard->usage_serial + 1;
    }
    return true;
}

void shard_quota_end_batch(struct group_batch *b)
{
    struct group_lead *l = b->lead;

    if (!follow_state(b))
        return;
    struct shard_quota *q = l->shard->quota;

    q->has_new_sum &= l->first_waiting != NULL;
    if (q->phase == QUOTA_ANSWERED && (q->has_tried || l->first_waiting == NULL))
        enter(l, QUOTA_STEADY);
}

/* Admission. */

static void throttle(struct group_batch *b, struct group_session *session, uint64_t number,
                     uint64_t bytes)
{
    struct shard_quota *q = b->lead->shard->quota;
    /* One grant should cover a pipeline. */
    uint64_t wanted = group_max(
        bytes, group_min(buf_len(&session->items), shard_ledger_slack(q->state.config.maxmemory)));

    if (q->phase != QUOTA_REQUESTING) {
        enter(b->lead, QUOTA_REQUESTING);
        q->deadline_ms =
            group_clock_ms(b->set) + shard_ledger_wait_ms(b->set, b->replica->database);
    }
    if (bytes > q->wanted) {
        q->wanted = wanted;
        q->requested_serial = b->lead->shard->usage_serial + 1;
    }
    if (session->shard->throttled_number != number)
        session->shard->throttled_order = ++q->throttles;
    session->shard->throttled_number = number;
    session->throttled = true;
}

/* A transaction across shards learns at its LOCK that there is room, and adds its bytes much later. So many could take the
 * same room. One whose room is gone starts again, and is then refused like any other write. The oldest always goes on. */
static void admit_intent(struct group_lead *l, struct shard_id id, uint64_t bytes)
{
    struct shard_quota *q = l->shard->quota;
    struct shard_owner *owner = shard_locks_find(l, id);
    uint64_t maxmemory = q->state.config.maxmemory, promised = 0;
    uint64_t free_bytes =
        maxmemory - group_min(maxmemory, q->state.bytes + l->data.quota.other_bytes);
    uint64_t room = (free_bytes >> q->state.shard_bits) + window_of(q);

    if (owner == NULL || owner->state != OWNER_ACTIVE || GROUP_BUG(SHARD_QUOTA_IGNORES_INTENTS))
        return;
    if (q->promised_most > room) {
        q->promised_most = 0;
        SHARD_FOR_OWNERS (other, l->shard->locks) {
            uint64_t added = other->state == OWNER_PREPARED ? other->added_bytes : 0;

            q->promised_most += added;
            promised += shard_locks_is_older(other, owner) ? added : 0;
        }
    }
    owner->added_bytes = bytes;
    q->promised_most += bytes;
    if (q->was_full ? owner->had_room : promised > room)
        shard_locks_wound(l->shard->locks, owner);
}

/* Eviction waits for locks, so the steps of their owners must not wait for a grant. They evict for themselves instead, which
 * needs a recent sum. So they wait for one after each window, and before they evict. A ledger answers at once. */
static bool admit_install(struct group_batch *b, struct group_session *session)
{
    struct group_lead *l = b->lead;
    struct shard_quota *q = l->shard->quota;
    bool evicts = q->state.bytes + l->data.quota.other_bytes >= data_evict_install_limit(&q->state);

    if (q->phase == QUOTA_ALONE || GROUP_BUG(SHARD_QUOTA_NOT_AWAITED) ||
        (q->grown <= group_max(q->grown_limit, q->install_limit) && (!evicts || q->has_new_sum)))
        return true;
    throttle(b, session, session->first, 0);
    if (q->sum_serial == 0)
        q->sum_serial = l->shard->usage_serial + 1;
    return false;
}

static void note_fullness(struct group_lead *l)
{
    bool full = data_evict_is_full(&l->data, &l->shard->quota->state);

    if (full && !l->shard->quota->was_full && l->shard->locks != NULL)
        SHARD_FOR_OWNERS (owner, l->shard->locks)
            owner->had_room = true;
    l->shard->quota->was_full = full;
}

/* Fills in *step if the request is a step of a transaction across shards. */
static bool may_add(struct group_item request, struct shard_step *step)
{
    struct slice rest = request.bytes, head;

    if (request.tag & (GROUP_BLOCKS | GROUP_SCRIPT) || !slice_take(&rest, 2, &head) ||
        head.data[0] != DATA_REQUEST_SHARD)
        return (request.tag & (GROUP_WRITE | GROUP_FREES)) == GROUP_WRITE;
    if (!shard_step_unpack(&rest, step))
        return false;
    if (step->op == SHARD_APPLY)
        return true;
    return step->op == SHARD_LOCK ? step->flags & SHARD_EXCLUSIVE
                                  : (step->op == SHARD_PREPARE || step->op == SHARD_COMMIT) &&
                                        step->flags & SHARD_ADDS;
}

/* A request's length stands in for its growth, until it has run. */
bool shard_quota_admit(struct group_batch *b, struct group_session *session,
                       struct group_item request)
{
    struct group_lead *l = b->lead;
    struct shard_step step = {0};

    /* The ledger waits for a transaction that has locked all shards, so no step may wait ahead of its steps. */
    if (!may_add(request, &step) || !follow_state(b) || whole_writer(l) != NULL)
        return true;
    struct shard_quota *q = l->shard->quota;

    q->has_tried |= step.op != SHARD_APPLY;
    /* Restored rows count only from their COMMIT on, and other writes get LOADING. A grant would also wait for
     * the shards that the restore has not yet told of maxmemory. */
    if (q->state.loading)
        return true;
    note_fullness(l);
    if (step.op != SHARD_NONE && (l->data.quota.others_evict ||
                                  data_evict_coldness(&l->data, &q->state, b->set->now_ms) != 0))
        return step.op == SHARD_LOCK || step.op == SHARD_PREPARE || admit_install(b, session);
    if (step.op == SHARD_APPLY)
        return true;
    bool has_intent = step.op == SHARD_PREPARE || step.op == SHARD_COMMIT;
    uint64_t bytes = request.bytes.len + (has_intent ? step.rows : 0); /* with the staged ones */
    bool may_run = q->was_full
                       ? q->phase == QUOTA_ANSWERED || GROUP_BUG(SHARD_QUOTA_REFUSES_UNASKED)
                       : q->grown + bytes <= q->grown_limit || GROUP_BUG(SHARD_QUOTA_NOT_AWAITED);

    if (!may_run && q->phase != QUOTA_ALONE) {
        throttle(b, session, session->first, bytes);
        return false;
    }
    if (has_intent)
        admit_intent(l, step.id, bytes);
    return true;
}

/* A request that has paused has left its session, and steps change the leader's memory. Those make the next write wait. */
bool shard_quota_confirm(struct group_batch *b)
{
    const struct shard_quota *q = b->lead->shard->quota;
    uint64_t *grown = &b->lead->data.quota.grown_bytes;

    if (*grown <= group_max(q->grown, q->grown_limit) || q->phase == QUOTA_ALONE || q->was_full ||
        b->consumed || b->step != SHARD_NONE ||
        (b->flags & (GROUP_WRITE | GROUP_FREES | GROUP_BLOCKS)) != GROUP_WRITE ||
        GROUP_BUG(SHARD_QUOTA_NOT_AWAITED))
        return true;
    if (GROUP_BUG(SHARD_QUOTA_TRUSTS_LENGTH))
        return true;
    throttle(b, b->answers->session, b->number, *grown - q->grown);
    *grown = q->grown;
    return false;
}

/* Messages. */

static bool is_current(const struct group_lead *l, uint64_t era, uint64_t term, uint64_t serial)
{
    return l != NULL && l->shard->quota != NULL && era == l->era && term == l->term &&
           serial >= l->shard->quota->valid_serial && serial <= l->shard->usage_serial;
}

/* All leaders should follow the same ledger: the first of those that hear the most shards. */
static bool choose_ledger(struct group_replica *r, const struct node_id *node, uint32_t unheard)
{
    const struct group_replica *first = first_shard(r);
    struct shard_quota *q = r->lead->shard->quota;
    uint32_t place = 0;

    while (place < first->wanted_count && !node_id_equal(&first->wanted[place], node))
        place++;
    uint64_t rank = (uint64_t)unheard << 32 | place;

    if (!node_id_equal(node, &q->ledger) && rank >= q->ledger_rank &&
        r->set->now_ms < q->overdue_ms)
        return false;
    /* Only a ledger that knows it is followed evicts, and sends a changed verdict. */
    if (!node_id_equal(node, &q->ledger)) {
        q->sent_ms = 0;
        group_replica_touch(r);
    }
    q->ledger = *node;
    q->ledger_rank = rank;
    q->overdue_ms = GROUP_NEVER;
    return true;
}

static void resume_installs(struct group_replica *r)
{
    struct shard_quota *q = r->lead->shard->quota;

    q->sum_serial = 0;
    q->install_limit = q->grown + window_of(q);
    if (q->phase == QUOTA_REQUESTING && q->wanted == 0)
        enter(r->lead, QUOTA_STEADY);
    else
        wake_sessions(r->lead);
    q->has_new_sum = r->lead->first_waiting != NULL;
    group_replica_touch(r);
}

int shard_quota_on_quota(struct group_replica *r, struct group_peer from,
                         const struct group_msg_QUOTA *m)
{
    struct group_lead *l = r->lead;

    if (m->verdict >= SHARD_VERDICTS)
        return -ERR_FORMAT;
    if (!is_current(l, m->era, m->term, m->serial) ||
        !choose_ledger(r, &r->set->view->members[from.member].id, m->unheard) ||
        m->serial < l->shard->quota->answered_serial)
        return 0;
    struct shard_quota *q = l->shard->quota;

    q->answered_serial = m->serial;
    l->data.quota.other_bytes = m->other_bytes;
    if (q->sum_serial != 0 && m->serial >= q->sum_serial)
        resume_installs(r);
    if (m->verdict == SHARD_DEFERRED) {
        /* The steps of transactions may go on now. */
        if (m->others_evict && !l->data.quota.others_evict && q->phase != QUOTA_ALONE) {
            l->data.quota.others_evict = true;
            wake_sessions(l);
            group_replica_touch(r);
        }
        return 0;
    }
    l->data.quota.others_evict = m->others_evict != 0;
    q->grown_limit = m->verdict == SHARD_GRANTED ? m->grown_limit : 0;
    if (q->phase == QUOTA_ALONE) {
        enter(l, QUOTA_STEADY);
    } else if (q->phase == QUOTA_REQUESTING && m->serial >= q->requested_serial) {
        enter(l, QUOTA_ANSWERED);
        q->has_tried = false;
        /* If the clients have given up, no batch follows. */
        if (l->first_waiting == NULL)
            enter(l, QUOTA_STEADY);
        group_replica_touch(r);
    }
    return 0;
}

void shard_quota_on_evict(struct group_replica *r, const struct group_msg_EVICT *m)
{
    struct group_lead *l = r->lead;

    /* While leaders change their ledger, two ledgers can ask for the same excess. */
    if (!is_current(l, m->era, m->term, m->serial) || m->serial < l->shard->quota->evicted_serial)
        return;
    struct shard_quota *q = l->shard->quota;

    /* Only a batch confirms it, even if it is empty or a duplicate. That shows the ledger that the shard works. */
    l->sweep_due_ms = 0;
    group_replica_touch(r);
    if (m->number == q->evict_number)
        return;
    q->evict_number = m->number;
    q->evict_deadline_ms = r->set->now_ms + shard_ledger_overdue_ms(r->set, r->database);
    l->data.quota.evict_bytes = m->bytes;
    l->data.quota.evict_coldness = m->coldness;
}
