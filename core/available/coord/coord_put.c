/* Writes coordinated here: a new dot, the own replica, and the start of their quorum. Runs in
 * workers and in the simulator. */
#include "core/available/coord/coord_change.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/available/coord/coord_cold.h"
#include "core/available/coord/coord_degraded.h"
#include "core/available/coord/coord_event.h"
#include "core/available/coord/coord_large.h"
#include "core/available/coord/coord_order.h"
#include "core/available/coord/coord_receipt.h"
#include "core/available/coord/coord_remote.h"
#include "core/available/coord/coord_rmw.h"
#include "core/available/coord/coord_update.h"
#include "core/available/object/mergeable.h"
#include "core/available/object/object_backup.h"
#include "core/available/object/object_batch.h"

/* What make() has decided, unless it has returned an error or a wait_reason. */
enum outcome {
    OUTCOME_STORE,    /* scratch_a has the object to store and replicate */
    OUTCOME_ANSWERED, /* nothing is written, and the client has its answer */
    OUTCOME_FORWARDED /* another worker coordinates the write */
};

/* A write on its way from the message to the store. */
struct job {
    const struct asker *asker; /* NULL for a row of a batch */
    const struct place *place;
    const struct msg_PUT *put;
    struct object_write write;
    struct acks *acks; /* where the own copy waits for the disk */
    uint32_t flags;    /* enum put_result_flags */
    enum outcome outcome;
    bool duplicate;   /* of a request that was carried out before */
    struct slice old; /* the encoded object before, in the host's memory until the store */
    struct slice context;
    uint64_t confirmed;          /* see coord_put_after_read() */
    struct coord_update *update; /* NULL unless the write changes a mergeable state */
    bool was_mergeable, is_paged;
    bool announces; /* it tells the primaries that the key is mergeable (coord_order.h) */
    bool heard_primary;
};

static void answer(struct coord *c, const struct job *job, int status)
{
    struct coord_reply reply = {.status = status, .flags = job->flags};

    if (status == 0 && (job->put->flags & PUT_RETURN_OLD) != 0)
        reply.object = job->old;
    if (status == 0)
        reply.context = job->context;
    if (job->asker != NULL)
        coord_answer_put(c, job->asker, &reply);
}

/* ---- What to write. */

static bool expiry_allowed(uint32_t flags, uint64_t now, uint64_t wanted_ms)
{
    /* A key without expiry lives for ever: nothing is later, everything is earlier. */
    if ((flags & PUT_IF_NO_TTL) != 0 && now != 0)
        return false;
    if ((flags & PUT_IF_TTL) != 0 && now == 0)
        return false;
    if ((flags & PUT_IF_LATER) != 0 && (now == 0 || (wanted_ms != 0 && wanted_ms <= now)))
        return false;
    if ((flags & PUT_IF_EARLIER) != 0 && (wanted_ms == 0 || (now != 0 && wanted_ms >= now)))
        return false;
    return true;
}

/* A delete replies 0 for an expired value but still supersedes it: an unseen change of its expiry could revive it. */
static bool deletes_expired(const struct coord *c, const struct msg_PUT *put)
{
    return put->op == PUT_DELETE && object_has_value(&c->mine) && !COORD_BUG(EXPIRED_NOT_DELETED);
}

/* Would the write return a collection as a string, or put a plain sibling beside it? */
static bool has_wrong_type(const struct coord *c, const struct msg_PUT *put)
{
    struct sibling winner;

    return put->flags & (PUT_RETURN_OLD | PUT_HAS_CONTEXT) &&
           object_winner(&c->mine, c->wall_ms, &winner, NULL) && winner.type != MERGEABLE_STRING;
}

/* Fill job->write from the message and from what this vnode sees (c->mine). false: the conditions do
 * not hold, nothing is to be written. */
static bool plan(struct coord *c, struct job *job)
{
    const struct msg_PUT *put = job->put;

    job->write.expiry_ms = put->expiry;
    job->write.value = put->value;
    if (put->op == PUT_SET && !(put->flags & (PUT_KEEP_TTL | PUT_RETURN_OLD | PUT_IF_EXISTS)))
        return true; /* nobody asks whether the key existed */
    struct sibling winner;
    bool existed = object_winner(&c->mine, c->wall_ms, &winner, NULL);

    job->flags = existed ? PUT_EXISTED : 0;
    if (!existed && (put->op == PUT_EXPIRE || (put->flags & PUT_IF_EXISTS) != 0) &&
        !deletes_expired(c, put))
        return false;
    switch ((enum put_op)put->op) {
    case PUT_UPDATE:
    case PUT_BATCH:
        break;
    case PUT_SET:
        if ((put->flags & PUT_KEEP_TTL) != 0)
            job->write.expiry_ms = existed ? winner.expiry_ms : 0;
        break;
    case PUT_DELETE:
        job->write.tombstone = true;
        break;
    case PUT_RESTORE: /* see make_restored() */
        break;
    case PUT_EXPIRE:
        if (!expiry_allowed(put->flags, winner.expiry_ms, put->expiry) ||
            (put->expiry == 0 && winner.expiry_ms == 0))
            return false;
        job->write.value = winner.value;
        job->write.dot = winner.dot;
        job->write.tombstone = put->expiry != 0 && put->expiry <= c->wall_ms;
        break;
    }
    if (job->write.tombstone) {
        job->write.value = slice_of(NULL, 0);
        job->write.expiry_ms = 0;
        job->write.plain_delete = (put->flags & PUT_IF_EXISTS) != 0 && job->write.seen == NULL &&
                                  !COORD_BUG(DELETE_HIDES_NOTHING);
    }
    return true;
}

/* The object as this vnode has it, into c->mine. */
static int load_own(struct coord *c, struct job *job)
{
    const struct place *p = job->place;
    struct slice key = job->put->key;
    int rc = coord_cold_load(c, p->partition, &p->pos, key, &job->old);

    if (rc == 0)
        rc = object_open(&c->mine, job->old);
    if (rc == 0)
        return 0;
    /* A damaged object has cost the vnode its id, so that a new dot is safe: the write goes on from
     * nothing, and what the others have stays beside it. */
    if (rc == -ERR_CORRUPT)
        coord_count(c, COORD_LOCAL_CORRUPT, 1);
    else if (rc != -ERR_NOTFOUND)
        return rc;
    job->old = slice_of(NULL, 0);
    object_empty(&c->mine, job->put->key);
    return 0;
}

/* Likewise, and what a receipt says of the request. Nobody is to forge one. */
static int load_all(struct coord *c, struct job *job)
{
    const struct place *p = job->place;
    struct receipt receipt;
    struct position pos;
    uint64_t id;

    if (receipt_parse_key(job->put->key, &pos, &id))
        return -ERR_INVAL;
    if (job->put->request_id == 0)
        return load_own(c, job);
    int rc = coord_receipt_find(c, p->partition, &p->pos, job->put->request_id, &receipt);

    if (rc == 0)
        rc = load_own(c, job);
    if (rc == 0)
        job->write.earlier = receipt_earlier(&receipt, &c->mine);
    return rc;
}

/* The new state depends on the dot. A second attempt plans the write again. */
static int apply_update(struct coord *c, struct job *job, int tries)
{
    if (tries > 0) {
        job->write.tombstone = false;
        plan(c, job);
    }
    int rc = coord_update_apply(c, job->place, job->put, job->update, &job->write);

    if (rc >= 0 && job->put->op == PUT_UPDATE)
        job->context = buf_slice(&job->update->reply.buf);
    else if (job->update->was_empty)
        job->flags &= ~(uint32_t)PUT_EXISTED;
    job->is_paged |= rc == 0 && job->write.mergeable && mergeable_is_paged(job->write.value);
    if (rc == 0 && job->was_mergeable && !job->write.mergeable)
        coord_order_note_reversion(c, &job->place->pos);
    job->announces = rc == 0 && job->write.mergeable && !coord_order_is_announced(c);
    return rc;
}

/* Apply the write to c->mine: the result goes to scratch_a, the writer's context to c->reply.
 * Returns 0, COORD_UNCHANGED, a wait_reason or an error. */
static int apply(struct coord *c, struct job *job)
{
    const struct place *p = job->place;
    const struct object *old = &c->mine;

    if (COORD_BUG(DELETE_FORGETS) && job->write.tombstone) {
        object_empty(&c->theirs, job->put->key);
        old = &c->theirs;
    }
    for (int tries = 0;; tries++) {
        int rc = c->host.next_dot(c->host.arg, p->partition, &job->write.dot);

        if (rc == 0 && job->update != NULL)
            rc = apply_update(c, job, tries);
        if (rc != 0)
            return rc;
        buf_clear(c->scratch_a);
        job->write.heir = coord_receipt_heir(c);
        rc = object_put(old, &job->write, c->scratch_a, &c->reply);
        job->duplicate = rc == 1;
        /* The dot under which it was carried out, not a new one. */
        if (job->duplicate && !object_carried_out(old, job->write.request_id, &job->write.dot))
            job->write.dot = job->write.earlier;
        if (rc != -ERR_STALE || tries == 1)
            return job->duplicate ? 0 : rc;
        /* The object knows dots that this vnode does not remember to have issued. It may have issued
         * the highest of them again just now, so it is shown one that it cannot have. */
        struct dot seen = {job->write.dot.vnode, UINT64_MAX - 1};

        coord_count(c, COORD_NEW_VNODE_ID, 1);
        c->host.witness_dot(c->host.arg, p->partition, seen);
    }
}

/* The conditions of the write do not hold. That reply may rest on another request's write that is still in flight, and a
 * read that follows it must not miss that write. Returns as make(). */
static int make_nothing(struct coord *c, struct job *job)
{
    if ((job->put->flags & PUT_READ_FIRST) == 0 || job->old.len == 0 ||
        object_digest(&c->mine) == job->confirmed || COORD_BUG(NO_WRITE_BACK)) {
        answer(c, job, 0);
        job->outcome = OUTCOME_ANSWERED;
        return 0;
    }
    job->write = (struct object_write){.tombstone = true}; /* it takes no more room than before */
    buf_clear(c->scratch_a);
    return buf_append(c->scratch_a, job->old.data, job->old.len);
}

/* Fail a write that removes something if no primary has said what there is to remove. */
static bool refuse_removal(struct coord *c, struct job *job, bool removes)
{
    if (job->heard_primary || !removes || COORD_BUG(FALLBACKS_REMOVE_UNSEEN) ||
        COORD_BUG(FALLBACKS_PROVE_ABSENCE))
        return false;
    struct coord_reply refusal = coord_update_refusal(job->put);

    coord_answer_put(c, job->asker, &refusal);
    job->outcome = OUTCOME_ANSWERED;
    return true;
}

/* If a conditional delete or change of the TTL finds none, the primaries may still have the key, or a TTL. */
static bool has_expiry(const struct coord *c)
{
    struct sibling winner;

    return object_winner(&c->mine, c->wall_ms, &winner, NULL) && winner.expiry_ms != 0;
}

static bool changes_expiry_in_place(const struct job *job)
{
    return job->put->op == PUT_EXPIRE && !job->write.tombstone && job->update == NULL &&
           !COORD_BUG(EXPIRE_REWRITES);
}

/* A SET resets the increments that it sees, so it must take its turn among them at the first primary. */
static bool is_redirected(const struct coord *c, const struct job *job)
{
    return job->put->op == PUT_SET && (job->place->self != 0 || c->degraded != DEGRADED_NO) &&
           !(job->put->flags & (PUT_READ_FIRST | PUT_REDIRECTED | PUT_HAS_CONTEXT)) &&
           (job->was_mergeable || coord_order_redirects(c, &job->place->pos, job->put->value)) &&
           !COORD_BUG(SET_STAYS_HERE);
}

static int redirect(struct coord *c, struct job *job)
{
    struct msg_PUT put = *job->put;

    put.flags |= PUT_REDIRECTED;
    job->outcome = OUTCOME_FORWARDED;
    return coord_forward_put(c, job->asker, job->place, &put, 0);
}

/* The value is the number of a part(1), and siblings of a backup. */
static int make_restored(struct coord *c, struct job *job)
{
    struct slice value = job->put->value;

    if (value.len == 0)
        return -ERR_INVAL;
    c->forgotten_count = 0;
    job->flags = PUT_APPLIED;
    buf_clear(c->scratch_a);
    int rc = object_backup_restore(&c->mine, value.data[0], slice_of(value.data + 1, value.len - 1),
                                   hlc_now(&c->hlc, c->wall_ms), c->scratch_a, &job->write.dot);

    if (rc == 0)
        hlc_observe(&c->hlc, job->write.dot.n, c->wall_ms);
    job->announces = rc == 0 && buf_head(c->scratch_a)[0] == OBJECT_FORMAT_MERGEABLE;
    return rc;
}

/* Choose the write's time, by rules 1 and 2 of coord_order.h. A tombstone keeps the present: DEL takes the place of what it
 * deletes anyway, and other tombstones hide nothing. */
static void stamp(struct coord *c, struct job *job)
{
    const struct msg_PUT *put = job->put;

    job->write.time = hlc_now(&c->hlc, c->wall_ms);
    if (job->place->n == 1)
        return;
    if ((put->flags & (PUT_READ_FIRST | PUT_HAS_CONTEXT)) != PUT_READ_FIRST) {
        if (put->op == PUT_SET)
            job->write.time = coord_order_stamp_set(c, job->place, job->write.time);
        return;
    }
    /* Fallbacks do not know which version the write follows. The execution of an ID must be the newest. */
    if (!job->heard_primary || put->request_id != 0)
        return;
    if (job->update != NULL) {
        if (!coord_order_is_announced(c) && !COORD_BUG(FIRST_UPDATE_NOT_BACKDATED))
            job->update->backdated = coord_order_backdate(c);
    } else if (!job->write.tombstone && !(put->op == PUT_SET ? COORD_BUG(GETSET_NOT_BACKDATED)
                                                             : COORD_BUG(EXPIRE_NOT_BACKDATED))) {
        job->write.time = hlc_later_than(coord_order_backdate(c), c->mine.causal.time);
    }
}

/* From the message to the encoded object. Returns 0 with job->outcome, a wait_reason or an error. */
static int make(struct coord *c, struct job *job, struct coord_update *update)
{
    const struct msg_PUT *put = job->put;
    int rc = load_all(c, job);

    if (rc != 0)
        return rc;
    if (c->mine.causal.time <
        put->known) /* others have been heard for this write, but not by this vnode */
        return -ERR_STALE;
    job->was_mergeable = object_is_mergeable(&c->mine);
    job->is_paged = object_mergeable_is_paged(&c->mine);
    if (job->is_paged && job->asker == NULL)
        return -ERR_LIMIT;
    if (put->op == PUT_RESTORE)
        return make_restored(c, job);
    if (put->op > PUT_UPDATE || (put->op == PUT_UPDATE && put->flags & PUT_HAS_CONTEXT))
        return -ERR_INVAL;
    if ((job->was_mergeable || c->order.redirects > 0 || c->now_us < c->order.warned_until_us) &&
        is_redirected(c, job))
        return redirect(c, job);
    if (job->was_mergeable && has_wrong_type(c, put))
        return -ERR_WRONGTYPE;
    if (coord_update_applies(&c->mine, put)) {
        *update = (struct coord_update){0};
        job->update = update;
        if (job->is_paged &&
            (rc = large_detach(c->large, &job->place->pos, &c->mine, &update->old)) != 0)
            return rc;
        job->old = c->mine.encoded;
    }
    job->write.seen = NULL;
    c->forgotten_count = 0; /* only apply() makes receipts */
    if ((put->flags & PUT_HAS_CONTEXT) != 0) {
        rc = causal_from_text(&c->seen, put->key, put->context);
        if (rc != 0)
            return rc;
        job->write.seen = &c->seen;
    }
    if (!plan(c, job))
        return refuse_removal(c, job, put->op != PUT_SET && !has_expiry(c)) ? 0
                                                                            : make_nothing(c, job);
    if (job->write.tombstone && refuse_removal(c, job, true))
        return 0;
    stamp(c, job);
    if (changes_expiry_in_place(job)) {
        job->flags |= PUT_APPLIED;
        buf_clear(c->scratch_a);
        return object_set_expiry(&c->mine, put->expiry, job->write.time, c->wall_ms, c->scratch_a);
    }
    job->write.now_ms = c->wall_ms;
    job->write.request_id = COORD_BUG(RETRY_TWICE) ? 0 : put->request_id;
    job->write.sibling_limit = c->conf.sibling_limit;
    job->write.sibling_bytes = LIMIT_SIBLING_BYTES;
    rc = apply(c, job);
    if (job->update != NULL && (rc == 0 || rc == COORD_UNCHANGED) &&
        refuse_removal(c, job, job->update->needs_primary))
        return 0;
    if (rc == COORD_UNCHANGED)
        return make_nothing(c, job);
    if (rc < 0)
        return rc;
    job->flags |= PUT_APPLIED;
    if ((put->flags & PUT_WANT_CONTEXT) == 0)
        return 0;
    const struct causal *context = &c->reply;

    if (COORD_BUG(JOINED_CONTEXT)) {
        ASSERT(object_open(&c->theirs, buf_slice(c->scratch_a)) == 0);
        context = &c->theirs.causal;
    }
    rc = causal_to_text(context, put->key, c->text, sizeof c->text);
    if (rc < 0)
        return rc;
    job->context = slice_of(c->text, (size_t)rc);
    return 0;
}

/* Siblings pile up unseen unless somebody says so before the cap is reached. */
static void count_siblings(struct coord *c, const struct job *job)
{
    uint32_t half = c->conf.sibling_limit / 2,
             worth = half < c->most_siblings ? half : c->most_siblings;
    bool large = buf_len(c->scratch_a) > LIMIT_SIBLING_BYTES / 2;

    /* A write adds one at most, so that most writes need not be looked into. */
    if (job->write.seen == NULL || (c->mine.sibling_count < worth && !large))
        return;
    ASSERT(object_open(&c->theirs, buf_slice(c->scratch_a)) == 0);
    uint32_t left = c->theirs.sibling_count;

    if (left > c->most_siblings) {
        coord_count(c, COORD_SIBLINGS_MOST, left - c->most_siblings);
        c->most_siblings = left;
    }
    if (left <= (large ? 1 : half))
        return;
    coord_count(c, COORD_SIBLINGS_NEAR, 1);
    if (c->host.piling != NULL)
        c->host.piling(c->host.arg, job->put->key, left);
}

/* Is it the request that is wrong, so that no other coordinator would do better? */
static bool is_clients_fault(struct coord *c, int rc)
{
    if (rc == -ERR_BADCTX)
        coord_count(c, COORD_BADCTX, 1);
    else if (rc == -ERR_SIBLINGS)
        coord_count(c, COORD_SIBLINGS_OVER, 1);
    return rc == -ERR_BADCTX || rc == -ERR_SIBLINGS || rc == -ERR_LIMIT || rc == -ERR_INVAL ||
           rc == -ERR_WRONGTYPE;
}

/* ---- Into the store, and out to the others. */

/* Queue the answer of a write that is complete with the own copy. */
static void finish_alone(struct coord *c, const struct job *job, struct ack *ack)
{
    ack->kind = ACK_WRITE;
    ack->asker = *job->asker;
    ack->deadline_us = coord_deadline(c, job->put->timeout_ms);
    if (COORD_BUG(ACK_BEFORE_DURABLE))
        ack->lsn = 0;
    ack_push(c, job->acks, ack);
}

/* Each primary must know that a key is mergeable, to redirect the next SET. And the first one must have all its writes,
 * because it does not read before an update. */
static bool awaits_all(const struct job *job)
{
    return (job->announces && !COORD_BUG(FIRST_UPDATE_HURRIES)) ||
           (job->was_mergeable && job->place->self != 0);
}

/* Fill in the replicas of a write. Returns its quorum. */
__attribute__((always_inline)) static inline struct put_setup
plan_quorum(struct coord *c, const struct place *p, const struct msg_PUT *put, struct request *r)
{
    uint8_t w = coord_wanted(put->w, p->rule->w, p->n),
            dw = coord_wanted(put->dw, p->rule->dw, p->n);
    struct put_setup setup = {.w = w > dw ? w : dw,
                              .pw = coord_wanted(put->pw, p->rule->pw, p->n),
                              .sloppy = coord_is_sloppy(p),
                              .again_us = AGAIN_US,
                              .patience_us = 1000ull * c->conf.patience_ms};

    if (COORD_BUG(REMOTE_COPY_COUNTS) && c->has_remote_sites && setup.w > 0)
        setup.w--;
    setup.w = setup.w > 0 ? setup.w : 1;
    coord_put_targets(c, p, put, r, &setup);
    setup.overlap = liveness_overlap(p->n, setup.w, p->rule->r);
    setup.replica_us = coord_replica_us(c, r, setup.primaries);
    setup.linger_us = coord_linger(c, setup.replica_us);
    setup.suspects = coord_suspects(c, r, setup.count);
    if (c->has_degraded) {
        setup.avoided = coord_degraded_targets(c, r, setup.count, DEGRADED_LINK);
        /* Such a replica answers pings, so it would never be replaced by a fallback in time. */
        setup.suspects |= coord_degraded_targets(c, r, setup.count, DEGRADED_DISK);
    }
    coord_note_ring(r, p);
    r->pos = p->pos;
    r->partition = p->partition;
    r->asked.replicas = put->w;
    r->asked.primaries = put->pw;
    r->asked.synced = put->dw;
    return setup;
}

/* The object is in c->object. */
__attribute__((always_inline)) static inline void replicate(struct coord *c, const struct job *job,
                                                            struct request *r, struct ack *ack)
{
    const struct msg_PUT *put = job->put;
    struct put_setup setup = plan_quorum(c, job->place, put, r);

    setup.awaits_all = awaits_all(job);
    setup.deadline_us = coord_deadline(c, put->timeout_ms);
    if (r->is_batch) { /* a replica that fell behind would get a hint for each row */
        setup.awaits_all = true;
        setup.linger_us = max_u64(setup.linger_us, (setup.deadline_us - c->now_us) / 2);
    }
    if (job->is_paged)
        setup.deadline_us = coord_large_extend_quorum(c, job->asker, setup.deadline_us);
    r->asker = *job->asker;
    r->dot = job->write.dot;
    r->was_mergeable = job->was_mergeable;
    r->flags = job->flags;
    r->synced = job->acks == &c->syncs;
    r->start_us = c->now_us;
    r->deadline_us = setup.deadline_us;
    r->key = hold_keep(&c->holds, put->key);
    r->written = job->is_paged && hold_blocks(c->object.len) <= c->holds.free / 2
                     ? hold_keep(&c->holds, c->object)
                     : hold_nothing();
    r->context = ack->context;
    r->old = ack->old;
    ack->context = ack->old = hold_nothing();
    if (setup.self >= setup.primaries)
        coord_count(c, COORD_FALLBACK_COORDINATOR, 1);
    put_init(&r->u.put, &setup);
    if (job->announces)
        coord_order_track(c, r);
    c->object_of = ack->request = r->id;
    coord_put_event(c, r, (struct put_event){.kind = PUT_ON_START});
    c->object_of = 0;
    /* A fallback's own copy counts only together with its hint. */
    ack->kind = ACK_REQUEST;
    ack->lsn = c->last_lsn;
    ack_push(c, job->acks, ack);
}

/* Is the own copy all that the write needs? */
static bool is_alone(const struct job *job)
{
    const struct place *p = job->place;

    return p->n == 1 && p->self == 0 && p->other == NULL && job->put->w <= 1 && job->put->pw <= 1 &&
           job->put->dw <= 1;
}

/* Does the write count copies that have been synced? Then all of its acknowledgements are of that kind. */
static bool is_synced(const struct place *p, const struct msg_PUT *put)
{
    return put->dw != 0 || p->rule->dw != 0;
}

/* Is there room for everything that this write will need until it is answered? */
static bool has_room(const struct coord *c, const struct job *job, bool alone)
{
    uint32_t blocks = hold_blocks(job->context.len);

    if ((job->put->flags & PUT_RETURN_OLD) != 0)
        blocks += hold_blocks(job->old.len);
    if (!alone)
        blocks += hold_blocks(job->put->key.len);
    return blocks <= c->holds.free;
}

/* Does what is written follow from what this vnode has, which may be old? Its disk is full, so that it has refused
 * what it was sent, and could not take in what a read has found. */
static bool is_blind(const struct coord *c, const struct place *place, const struct msg_PUT *put)
{
    return (put->op != PUT_SET || (put->flags & (PUT_KEEP_TTL | PUT_RETURN_OLD)) != 0) &&
           (put->flags & PUT_FULL_ANYHOW) == 0 && place->n > 1 && c->host.has_room != NULL &&
           !c->host.has_room(c->host.arg, place->partition);
}

/* Why this vnode cannot coordinate the write, or 0. */
static int check_vnode(struct coord *c, const struct place *place, const struct msg_PUT *put)
{
    uint64_t horizon_ms;

    if (coord_standing(c, place->partition, &horizon_ms) == STANDING_AWAY) {
        coord_count(c, COORD_NOTWHOLE, 1);
        return -ERR_NOTWHOLE;
    }
    return is_blind(c, place, put) ? -ERR_DISKFULL : 0;
}

int coord_put_here(struct coord *c, const struct asker *asker, const struct place *place,
                   const struct msg_PUT *put)
{
    if (put->op == PUT_BATCH)
        return coord_batch_put(c, asker, place, put);
    if ((put->flags & PUT_READ_FIRST) == 0) {
        bool waits = c->cold.ordered > 0 && coord_cold_has_write(c, &place->pos);
        int rc = waits ? WAIT_EARLIER_WRITE : coord_put_after_read(c, asker, place, put, 0, true);

        return wait_is_needed(rc) ? coord_cold_put(c, rc, asker, place, put) : rc;
    }
    int rc = check_vnode(c, place, put);

    return rc != 0 ? rc : coord_rmw_begin(c, asker, place, put);
}

/* An object that is only written back has its hints at the coordinators of its writes. */
static int keep_remote_hints(struct coord *c, const struct job *job)
{
    const struct place *p = job->place;

    if (!(job->flags & PUT_APPLIED) || (COORD_BUG(SHIP_HINT_FORGOTTEN) && p->self >= p->n))
        return 0;
    return coord_keep_remote_hints(c, p->partition, &p->pos, buf_len(c->scratch_a),
                                   job->write.tombstone);
}

static inline int store_write(struct coord *c, const struct job *job, uint64_t *lsn)
{
    const struct place *p = job->place;
    int rc = coord_receipt_keep(c, p->partition, &p->pos, c->has_remote_sites);

    if (rc == 0 && c->has_remote_sites)
        rc = keep_remote_hints(c, job);
    return rc != 0 ? rc
                   : c->host.store(c->host.arg, p->partition, &p->pos, buf_slice(c->scratch_a),
                                   job->write.tombstone, lsn);
}

static int carry_out(struct coord *c, struct job *job, struct coord_update *update)
{
    const struct place *place = job->place;
    const struct msg_PUT *put = job->put;
    bool alone = is_alone(job);
    struct request *r = NULL;
    struct ack ack = {.context = hold_nothing(), .old = hold_nothing()};
    int rc;

    if (c->refuses_clients && !COORD_BUG(LEAVING_WRITES)) {
        answer(c, job, -ERR_NOTSERVING);
        return 0;
    }
    if (acks_full(job->acks) || (!alone && c->table.first_free == COORD_NOWHERE))
        return -ERR_BUSY;
    rc = check_vnode(c, place, put);
    if (rc != 0)
        return rc;
    rc = make(c, job, update);
    if (rc == 0 && job->outcome != OUTCOME_STORE)
        return 0;
    if (rc == 0 && !has_room(c, job, alone))
        rc = hold_blocks(job->old.len > job->context.len ? job->old.len : job->context.len) >
                     c->holds.count / 2
                 ? -ERR_LIMIT
                 : -ERR_BUSY;
    if (rc == 0 && (job->is_paged || large_has_updates(c->large)))
        rc = large_admit(c->large, &place->pos, &c->mine, buf_slice(c->scratch_a));
    if (rc == -ERR_BUSY)
        return rc;
    if (rc == 0) {
        /* The store takes the old object out of the host's hands. */
        ack.context = hold_keep(&c->holds, job->context);
        if ((put->flags & PUT_RETURN_OLD) != 0)
            ack.old = hold_keep(&c->holds, job->old);
        rc = store_write(c, job, &ack.lsn);
    }
    if (rc != 0) {
        hold_drop(&c->holds, &ack.context);
        hold_drop(&c->holds, &ack.old);
        if (!is_clients_fault(c, rc))
            return rc;
        job->flags = 0;
        answer(c, job, rc);
        return 0;
    }
    coord_count(c, COORD_PUT, 1);
    count_siblings(c, job);
    if (job->duplicate)
        coord_count(c, COORD_DUPLICATE, 1);
    c->last_lsn = ack.lsn;
    ack.flags = job->flags;
    if (alone) {
        finish_alone(c, job, &ack);
        return 0;
    }
    r = table_take(&c->table, REQUEST_PUT);
    c->object = buf_slice(c->scratch_a);
    c->object_loaded = false;
    replicate(c, job, r, &ack);
    return 0;
}

int coord_put_after_read(struct coord *c, const struct asker *asker, const struct place *place,
                         const struct msg_PUT *put, uint64_t confirmed, bool heard_primary)
{
    struct job job = {.asker = asker,
                      .place = place,
                      .put = put,
                      .acks = is_synced(place, put) ? &c->syncs : &c->acks,
                      .confirmed = confirmed,
                      .heard_primary = heard_primary};
    struct coord_update update;
    int rc = carry_out(c, &job, &update);

    if (job.update != NULL)
        coord_update_free(job.update);
    return rc;
}

int coord_put_locally(struct coord *c, const struct place *place, const struct msg_PUT *put)
{
    struct job job = {.place = place, .put = put, .heard_primary = true};
    struct coord_update update;
    uint64_t lsn = 0;
    int rc = check_vnode(c, place, put);

    rc = rc != 0 ? rc : make(c, &job, &update);
    if (rc == 0 && job.outcome != OUTCOME_STORE)
        rc = -ERR_NOTFOUND;
    if (rc == 0 && large_has_updates(c->large))
        rc = large_admit(c->large, &place->pos, &c->mine, buf_slice(c->scratch_a));
    if (rc == 0 && (rc = store_write(c, &job, &lsn)) == 0) {
        c->last_lsn = max_u64(c->last_lsn, lsn);
        coord_count(c, COORD_PUT, 1);
    }
    if (job.update != NULL)
        coord_update_free(job.update);
    return rc;
}

static void take_rows(struct coord *c, struct request *r, struct buf *rows)
{
    r->is_batch = true;
    r->u.rows = *rows;
    c->batch_bytes += buf_len(rows);
    *rows = (struct buf){0};
}

int coord_put_replicate_batch(struct coord *c, const struct asker *asker, const struct place *place,
                              const struct msg_PUT *put, struct buf *rows, struct slice written,
                              bool is_uncovered)
{
    struct job job = {.asker = asker,
                      .place = place,
                      .put = put,
                      .context = written,
                      .flags = PUT_APPLIED | (is_uncovered ? PUT_UNCOVERED : 0),
                      .acks = is_synced(place, put) ? &c->syncs : &c->acks};

    if (acks_full(job.acks) || c->table.first_free == COORD_NOWHERE || !has_room(c, &job, false))
        return -ERR_BUSY;
    struct ack ack = {.context = hold_keep(&c->holds, written), .old = hold_nothing()};
    struct request *r = table_take(&c->table, REQUEST_PUT);

    take_rows(c, r, rows);
    replicate(c, &job, r, &ack);
    return 0;
}

void coord_put_replicate(struct coord *c, const struct asker *asker, const struct place *place,
                         struct slice key, struct slice object, struct dot dot)
{
    struct msg_PUT put = {.key = key};
    struct job job = {.asker = asker,
                      .place = place,
                      .put = &put,
                      .write.dot = dot,
                      .acks = is_synced(place, &put) ? &c->syncs : &c->acks};
    struct ack ack = {.context = hold_nothing(), .old = hold_nothing()};
    struct request *r = table_take(&c->table, REQUEST_PUT);

    ASSERT(r != NULL);
    c->object = object;
    c->object_loaded = true;
    replicate(c, &job, r, &ack);
}

int coord_put_repeat(struct coord *c, struct request *r, const struct place *place,
                     struct slice key)
{
    struct acks *acks = r->synced ? &c->syncs : &c->acks;
    struct msg_PUT put = {.w = r->asked.replicas, .pw = r->asked.primaries, .dw = r->asked.synced};

    struct buf rows = {0};

    if (acks_full(acks) || c->table.first_free == COORD_NOWHERE ||
        hold_blocks(key.len) > c->holds.free ||
        (r->is_batch && buf_append(&rows, buf_head(&r->u.rows), buf_len(&r->u.rows)) != 0))
        return -ERR_BUSY;
    struct request *next = table_take(&c->table, REQUEST_PUT);
    struct put_setup setup = plan_quorum(c, place, &put, next);
    struct ack ack = {
        .kind = ACK_REQUEST, .request = next->id, .context = hold_nothing(), .old = hold_nothing()};

    setup.awaits_all = r->u.put.setup.awaits_all || (r->was_mergeable && place->self != 0);
    setup.deadline_us = next->deadline_us = r->deadline_us;
    next->start_us = r->start_us;
    next->asker = r->asker;
    next->dot = r->dot;
    next->flags = r->flags;
    next->synced = r->synced;
    next->was_mergeable = r->was_mergeable;
    next->key = hold_keep(&c->holds, key);
    next->written = r->written;
    next->context = r->context;
    next->old = r->old;
    r->written = r->context = r->old = hold_nothing();
    if (r->is_batch) { /* the acknowledgements in a moving partition are no read quorum */
        next->flags |= object_batch_deletes(buf_slice(&rows)) ? PUT_UNCOVERED : 0;
        take_rows(c, next, &rows);
    }
    put_init(&next->u.put, &setup);
    coord_put_event(c, next, (struct put_event){.kind = PUT_ON_START});
    for (uint8_t i = 0; COORD_BUG(REPEAT_COUNTS_REFUSALS) && i < r->u.put.setup.primaries; i++)
        next->u.put.state[i] = PUT_TARGET_ACKED;
    /* The coordinator may be a fallback now, whose copy counts only together with its hint. */
    ack.lsn = c->last_lsn;
    ack_push(c, acks, &ack);
    coord_put_event(c, r, (struct put_event){.kind = PUT_ON_REPLACED});
    return 0;
}
