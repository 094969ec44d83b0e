/* Reads coordinated here: the own replica, and the actions of get.h carried out. What other replicas
 * hold is merged into the own vnode as it comes, which repairs it and spares a place to keep it.
 * Runs in workers and in the simulator. */
#include "core/available/coord/coord_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/available/coord/coord_cold.h"
#include "core/available/coord/coord_degraded.h"
#include "core/available/coord/coord_event.h"
#include "core/available/coord/coord_order.h"
#include "core/available/coord/coord_receipt.h"
#include "core/available/coord/coord_rmw.h"
#include "core/available/large/large.h"
#include "core/available/object/object_summary.h"

#define IN_TOUCH_MS 1000u /* from the return of a link until the other end uses it */

static void answer(struct coord *c, const struct asker *asker, int status, struct slice object)
{
    coord_answer_get(c, asker,
                     &(struct coord_reply){.status = status, .is_own = true, .object = object});
}

/* A read that repairs first must show what it has repaired, while the own vnode may go on to writes that nobody
 * else has yet. (Of an object so large that others would be left without room it shows the newest.) */
static void keep_shown(struct coord *c, struct request *r, struct slice object)
{
    hold_drop(&c->holds, &r->context);
    if (r->u.get.setup.blocking && !r->u.get.answered &&
        hold_blocks(object.len) <= c->holds.free / 2)
        r->context = hold_keep(&c->holds, object);
}

static void start(struct coord *c, struct request *r, const struct get_setup *setup,
                  const struct place *p, int local, uint64_t refused_time)
{
    uint64_t digest = 0;
    bool durable = c->last_lsn <= c->acks.done, readable = local == 0 || local == -ERR_NOTFOUND;

    if (local == 0)
        digest = object_digest(&c->mine);
    r->confirmed = digest;
    r->merge_error = 0;
    r->cold_actions = 0;
    r->pos = p->pos;
    r->partition = p->partition;
    coord_note_ring(r, p);
    r->start_us = c->now_us;
    r->deadline_us = setup->deadline_us;
    get_init(&r->u.get, setup, readable, digest, durable);
    r->u.get.live.responsive = ~setup->suspects;
    r->u.get.marked = refused_time > (local == 0 ? c->mine.causal.time : 0);
    r->u.get.behind = large_is_behind(c->large, &p->pos);
    /* The summary is the reply, unless another replica's object is merged in. */
    if (local == 0 && r->wants_summary && object_is_summary(c->mine.encoded))
        r->context = hold_keep(&c->holds, c->mine.encoded);
    else if (local == 0)
        keep_shown(c, r, c->mine.encoded);
    /* What the own replica holds may be on its way to the disk: with blocking repair a read must not
     * show what a crash could take back. */
    r->u.get.local_lags = setup->blocking && acks_full(&c->acks);
    if (setup->blocking && readable && !durable && !r->u.get.local_lags) {
        struct ack ack = {.kind = ACK_REQUEST, .request = r->id, .lsn = c->last_lsn};

        ack.context = ack.old = hold_nothing();
        r->local_lsn = ack.lsn;
        ack_push(c, &c->acks, &ack);
    }
    coord_get_event(c, r, (struct get_event){.kind = GET_ON_START});
}

/* What the own replica has to say: -ERR_NOTWHOLE if that is no answer. */
static int load_own(struct coord *c, const struct place *place, const struct msg_GET *get,
                    struct slice *object)
{
    uint64_t horizon_ms;
    enum standing standing = coord_standing(c, place->partition, &horizon_ms);
    int rc = -ERR_NOTWHOLE;

    if (standing != STANDING_AWAY)
        rc = get->flags & GET_SUMMARY
                 ? coord_cold_load_summary(c, place, get->key, object)
                 : coord_cold_load(c, place->partition, &place->pos, get->key, object);
    if (rc == -ERR_NOTFOUND && standing == STANDING_MISSING && place->self < place->n)
        rc = -ERR_NOTWHOLE;
    coord_count(c, COORD_NOTWHOLE, rc == -ERR_NOTWHOLE);
    return rc;
}

/* Does c->mine hold every acknowledged write, so that an update needs no read? The first primary coordinates the writes
 * of a mergeable key, and any other coordinator waits for it while it is reachable. After it was out of touch, only a key
 * that has been written since is known to be current. A write from another data centre may reach any primary first. */
static bool is_current(struct coord *c, const struct place *place, bool stale)
{
    uint64_t horizon_ms;

    if (c->has_remote_sites && !COORD_BUG(FIRST_PRIMARY_IGNORES_REMOTE))
        return false;
    if (c->degraded != DEGRADED_NO) /* other coordinators do not wait for it */
        return false;
    if (coord_is_borrowed(c, place)) /* it has not followed that ring */
        return false;
    if (c->in_touch_ms == 0)
        c->in_touch_ms = c->wall_ms + IN_TOUCH_MS;
    return place->self == 0 && place->other == NULL && coord_order_is_announced(c) &&
           !large_is_behind(c->large, &place->pos) &&
           (!stale || hlc_ms(c->mine.causal.time) > c->in_touch_ms) &&
           coord_standing(c, place->partition, &horizon_ms) == STANDING_WHOLE;
}

/* Is the own object the answer as soon as one more primary has its digest? If it was on the disk, that primary's probably is too. */
static bool can_share(struct coord *c, const struct asker *asker, const struct place *place,
                      const struct get_setup *setup)
{
    return setup->r == 2 && setup->pr <= 2 && !setup->blocking && !setup->thorough &&
           !asker->before_write && !asker->is_alone && !c->cold.running && place->self < place->n &&
           place->other == NULL && !coord_is_borrowed(c, place) &&
           !large_is_behind(c->large, &place->pos);
}

int coord_get_here(struct coord *c, const struct asker *asker, const struct place *place,
                   const struct msg_GET *get, uint64_t deadline_us)
{
    struct get_setup setup = {.primaries = place->n,
                              .r = coord_wanted(get->r, place->rule->r, place->n),
                              .pr = coord_wanted(get->pr, place->rule->pr, place->n),
                              .sloppy = coord_is_sloppy(place),
                              .blocking = place->rule->blocking_repair,
                              .thorough = get->request_id != 0,
                              .before_write = asker->before_write,
                              .for_update = asker->for_update,
                              .again_us = AGAIN_US,
                              .patience_us = 1000ull * c->conf.patience_ms,
                              .deadline_us = deadline_us};
    struct slice object = slice_of(NULL, 0);
    struct request *r;
    bool primary = place->self < place->n;
    uint64_t refused_time = 0;
    int rc = primary ? 0 : coord_receipt_load_marker(c, place, &refused_time);

    rc = rc != 0 ? rc : load_own(c, place, get, &object);
    if (rc == -ERR_COLD)
        return coord_cold_get(c, asker, place, get, deadline_us);
    /* After failures, R primaries can all have missed a write that a sloppy quorum acknowledged. */
    bool stale = setup.before_write && c->now_us < c->stale_until_us;

    setup.thorough |= setup.before_write && place->n > 1 && !COORD_BUG(FIRST_QUORUM_SUFFICES);
    setup.primaries_only = get->request_id == 0 && !stale;
    if ((rc == 0 || rc == -ERR_NOTFOUND) && !setup.thorough && primary) {
        if (setup.r <= 1 && setup.pr <= 1 && (!setup.blocking || c->last_lsn <= c->acks.done) &&
            !large_is_behind(c->large, &place->pos)) {
            coord_count(c, COORD_GET, 1);
            answer(c, asker, 0, rc == 0 ? object : slice_of(NULL, 0));
            return 0;
        }
    }
    if (COORD_BUG(FIRST_ANSWER_WINS) && rc == 0) {
        answer(c, asker, 0, object);
        return 0;
    }
    if (rc == 0)
        rc = object_summary_open_either(&c->mine, object);
    if (rc == 0 && asker->for_update && is_current(c, place, stale)) {
        answer(c, asker, 0, object);
        return 0;
    }
    bool warns = asker->warns && !(rc == 0 && coord_order_is_announced(c));

    if (rc != 0 && rc != -ERR_NOTFOUND && place->n == 1) {
        /* Nobody else could know. */
        answer(c, asker, rc, slice_of(NULL, 0));
        return 0;
    }
    if ((rc == 0 || rc == -ERR_NOTFOUND) && can_share(c, asker, place, &setup) &&
        coord_share_read(c, asker, place, get, rc == 0 ? object : slice_of(NULL, 0), deadline_us))
        return 0;
    bool wants_summary = (get->flags & GET_SUMMARY) != 0;
    uint32_t summary_blocks = wants_summary ? hold_blocks(OBJECT_SUMMARY_MAX) : 0;

    if (c->table.first_free == COORD_NOWHERE ||
        hold_blocks(get->key.len) + summary_blocks > c->holds.free)
        return -ERR_BUSY;
    coord_count(c, COORD_GET, 1);
    if (rc == -ERR_CORRUPT)
        coord_count(c, COORD_LOCAL_CORRUPT, 1);
    if (!primary)
        coord_count(c, COORD_FALLBACK_COORDINATOR, 1);
    r = table_take(&c->table, REQUEST_GET);
    r->asker = *asker;
    r->asker.warns = warns;
    r->request_id = get->request_id;
    r->wants_summary = wants_summary;
    r->asked.replicas = get->r;
    r->asked.primaries = get->pr;
    r->key = hold_keep(&c->holds, get->key);
    setup.r = setup.r > 0 ? setup.r : 1;
    setup.count = coord_targets(c, place, r, &setup.self);
    setup.overlap = liveness_overlap(place->n, setup.r, place->rule->w);
    setup.replica_us = coord_replica_us(c, r, setup.primaries);
    setup.linger_us = coord_linger(c, setup.replica_us);
    setup.suspects = stale || warns ? 0 : coord_suspects(c, r, setup.count);
    setup.lacking = coord_lacking(c, r, setup.count);
    /* Any replica may have the only idempotency record. */
    if (c->has_degraded && get->request_id == 0)
        setup.avoided = coord_degraded_targets(c, r, setup.count, DEGRADED_LINK);
    setup.hedge_us = asker->is_late ? 0 : coord_hedge_us(c);
    start(c, r, &setup, place, rc, refused_time);
    return 0;
}

int coord_get_repeat(struct coord *c, struct request *r, const struct place *place,
                     struct slice key)
{
    struct msg_GET get = {.key = key,
                          .flags = r->wants_summary ? GET_SUMMARY : 0,
                          .r = r->asked.replicas,
                          .pr = r->asked.primaries,
                          .request_id = r->request_id};

    r->asker.is_alone = true;
    int rc = coord_get_here(c, &r->asker, place, &get, r->deadline_us);

    if (rc == 0)
        coord_get_event(c, r, (struct get_event){.kind = GET_ON_REPLACED});
    return rc;
}

/* ---- Actions. */

static struct slice key_of(struct coord *c, const struct request *r)
{
    buf_clear(c->scratch_b);
    return hold_bytes(&c->holds, &r->key, c->scratch_b);
}

static int ask(struct coord *c, struct request *r, const struct get_action *a)
{
    uint16_t member = r->member[a->target];
    /* A copy that a power cut may still take is none that the next reader meets. */
    bool shows = r->u.get.setup.blocking && !r->u.get.answered;
    struct msg m = {.kind = MSG_READ,
                    .u.READ = {.request = r->id,
                               .epoch = r->epoch,
                               .flags = (a->full ? 0 : READ_DIGEST) | (shows ? READ_DURABLE : 0),
                               .list = r->list,
                               .first = r->first,
                               .request_id = r->request_id}};
    uint64_t since = c->now_us - r->start_us;

    if (!c->host.reachable(c->host.arg, member, r->worker[a->target]))
        return -ERR_UNAVAILABLE;
    if (a->hedge)
        coord_count(c, COORD_HEDGE, 1);
    if (a->target >= r->u.get.setup.primaries)
        coord_count(c, COORD_FALLBACK_READ, 1);
    if (r->u.get.state[a->target] == GET_TARGET_FETCHING)
        coord_count(c, COORD_MISMATCH, 1);
    if (r->wants_summary && !a->full)
        m.u.READ.flags |= READ_SUMMARY;
    if (r->asker.warns)
        m.u.READ.flags |= READ_WARNS;
    m.u.READ.key = key_of(c, r);
    r->sent_us[a->target] = since < UINT32_MAX ? (uint32_t)since : UINT32_MAX;
    return c->host.send(c->host.arg, member, r->worker[a->target], &m);
}

/* Have the merged object at hand: as it was just merged, or from the own vnode. */
static int have_whole(struct coord *c, struct request *r)
{
    int rc;

    if (c->object_of == r->id)
        return 0;
    if (r->old.len > 0) {
        /* Good until the next use of scratch_b: not kept at hand. */
        buf_clear(c->scratch_b);
        c->object = hold_bytes(&c->holds, &r->old, c->scratch_b);
        return c->object.len > 0 ? 0 : -ERR_NOMEM;
    }
    /* The others may have purged the key that a stale replica still has. */
    if (r->u.get.whole == 0 && coord_standing(c, r->partition, &(uint64_t){0}) == STANDING_AWAY)
        rc = -ERR_NOTFOUND;
    else
        rc = c->host.load(c->host.arg, r->partition, &r->pos, key_of(c, r), &c->object,
                          &c->last_lsn);
    if (rc == -ERR_NOTFOUND || rc == -ERR_CORRUPT || (rc == -ERR_IO && r->u.get.whole == 0)) {
        /* Unreadable, and nobody else had anything: that is nothing, as far as R replicas know. */
        c->object = slice_of(NULL, 0);
        rc = 0;
    }
    if (rc != 0)
        return rc;
    c->object_of = r->id;
    return 0;
}

/* The object has left memory since the read began. 0 or -ERR_BUSY. */
static __attribute__((noinline)) int defer_action(struct coord *c, struct request *r,
                                                  const struct get_action *a)
{
    int rc = coord_cold_action(c, r, &(struct cold){.kind = COLD_GET_ACTION, .action = *a},
                               a->kind == GET_DO_REPLY ? r->deadline_us : coord_deadline(c, 0));

    r->cold_actions += rc == 0;
    return rc;
}

static int repair(struct coord *c, struct request *r, const struct get_action *a)
{
    struct msg m = {.kind = MSG_MERGE,
                    .u.MERGE = {.request = a->full ? r->id : 0,
                                .epoch = max_u64(c->view->epoch, r->epoch),
                                .flags = MERGE_REPAIR}};
    int rc = have_whole(c, r);

    if (rc == -ERR_COLD && a->full)
        r->repair[a->target] = ++c->repairs; /* the answer to an earlier repair must not count */
    if (rc != 0)
        return rc == -ERR_COLD ? defer_action(c, r, a) : rc;
    /* The own replica may have purged the object since the read began. A blocking read still holds what it will show. */
    if (c->object.len == 0 && a->full && r->context.len > 0) {
        buf_clear(c->scratch_b);
        c->object = hold_bytes(&c->holds, &r->context, c->scratch_b);
        c->object_of = 0;
    }
    if (c->object.len == 0 || object_is_summary(c->object))
        return -ERR_NOTFOUND;
    coord_count(c, COORD_READ_REPAIR, 1);
    m.u.MERGE.object = c->object;
    if (a->full)
        m.u.MERGE.repair = r->repair[a->target] = ++c->repairs;
    return coord_send(c, r->member[a->target], r->worker[a->target], &m);
}

static bool is_live(struct coord *c, struct slice object)
{
    return object.len > 0 && object_summary_open_either(&c->found, object) == 0 &&
           object_winner(&c->found, c->wall_ms, &(struct sibling){0}, NULL);
}

static void tell(struct coord *c, struct request *r, const struct get_action *a)
{
    struct coord_reply reply = {.need = a->need, .got = a->got};

    if (a->ok && r->context.len > 0 && r->old.len == 0) {
        buf_clear(c->scratch_b);
        reply.object = hold_bytes(&c->holds, &r->context, c->scratch_b);
        reply.status = reply.object.len > 0 ? 0 : -ERR_NOMEM;
    } else if (a->ok && (r->u.get.whole != 0 || !r->u.get.setup.blocking)) {
        reply.status = have_whole(c, r);
        if (reply.status == -ERR_COLD && (reply.status = defer_action(c, r, a)) == 0)
            return;
        if (reply.status == 0)
            reply.object = c->object;
    } else if (!a->ok) {
        reply.status = a->primaries ? -ERR_NOPRIMARIES : -ERR_NOQUORUM;
        coord_count(c, COORD_NOQUORUM, 1);
        if (c->now_us >= r->deadline_us)
            coord_count(c, COORD_TIMEOUT, 1);
    }
    if (r->u.get.marked && reply.status == 0 && !get_heard_primary(&r->u.get) &&
        !is_live(c, reply.object)) {
        reply = (struct coord_reply){.status = -ERR_NOPRIMARIES, .need = 1};
        coord_count(c, COORD_NOQUORUM, 1);
    }
    if (r->asker.before_write)
        coord_rmw_note_read(c, r);
    coord_answer_get(c, &r->asker, &reply);
}

void coord_get_event(struct coord *c, struct request *r, struct get_event event)
{
    /* A send that fails is an event too; each target can fail once when asked, once when its object
     * is fetched or it is repaired. */
    struct get_event queue[1 + 2 * LIMIT_WALK] = {event};
    struct get_actions actions;

    for (uint32_t at = 0, end = 1; at < end; at++) {
        get_step(&r->u.get, queue[at], c->now_us, &actions);
        for (uint32_t i = 0; i < actions.count; i++) {
            const struct get_action *a = &actions.list[i];
            int rc = 0;

            switch ((enum get_action_kind)a->kind) {
            case GET_DO_ASK:
                rc = ask(c, r, a);
                break;
            case GET_DO_REPAIR:
                rc = repair(c, r, a);
                break;
            case GET_DO_BLAME:
                coord_blame(c, r, a->target);
                break;
            case GET_DO_REPLY:
                tell(c, r, a);
                break;
            case GET_DO_CLOSE:
                if (r->cold_actions == 0)
                    coord_release(c, r);
                else
                    table_schedule(&c->table, r, UINT64_MAX);
                return;
            }
            if (rc != 0) {
                ASSERT(end <= 2 * LIMIT_WALK);
                queue[end++] = (struct get_event){.kind = GET_ON_FAIL, .target = a->target};
            }
        }
    }
    uint64_t due = get_due(&r->u.get);

    table_schedule(&c->table, r, due > c->now_us ? due : c->now_us + 1);
}

int coord_get_resume(struct coord *c, struct request *r, const struct get_action *a, int status)
{
    ASSERT(r != NULL && r->kind == REQUEST_GET && r->cold_actions > 0);
    if (status == 0 && (status = have_whole(c, r)) == -ERR_COLD)
        return status;
    if (a->kind == GET_DO_REPLY && status == 0)
        tell(c, r, a);
    else if (a->kind == GET_DO_REPLY)
        answer(c, &r->asker, status, slice_of(NULL, 0));
    else if (status != 0 || repair(c, r, a) != 0)
        coord_get_event(c, r, (struct get_event){.kind = GET_ON_FAIL, .target = a->target});
    if (--r->cold_actions == 0 && r->u.get.closed)
        coord_release(c, r);
    return 0;
}

/* ---- Objects of other replicas. */

/* The own replica cannot take in what was found (the disk may be full): the request keeps it. */
static int keep_whole(struct coord *c, struct request *r, struct slice whole)
{
    hold_drop(&c->holds, &r->old);
    if (whole.len == 0 || hold_blocks(whole.len) > c->holds.free)
        return -ERR_LIMIT;
    r->old = hold_keep(&c->holds, whole);
    return 0;
}

/* The own replica takes nothing in before anti-entropy has gone over it. */
static int take_aside(struct coord *c, struct request *r, struct slice key, struct slice object,
                      struct merged *out)
{
    int rc = object_open(&c->theirs, object);

    *out = (struct merged){.object = object, .news = true, .lsn = c->last_lsn};
    if (rc != 0 || !slice_equal(c->theirs.key, key))
        return rc != 0 ? rc : -ERR_INVAL;
    out->digest = object_digest(&c->theirs);
    r->merge_error = -ERR_NOTWHOLE;
    return keep_whole(c, r, object);
}

/* The own replica has counted toward R by its summary. If its object is damaged, a merge lacks its versions, so another replica
 * must answer in its place. Returns 0, -ERR_COLD, or 1 if the read has ended. */
static int verify_own(struct coord *c, struct request *r)
{
    uint64_t id = r->id;
    struct slice own;

    if (!r->u.get.local || r->u.get.whole == 0 || r->old.len > 0)
        return 0;
    int rc = c->host.load(c->host.arg, r->partition, &r->pos, key_of(c, r), &own, &c->last_lsn);

    if (rc != -ERR_CORRUPT && rc != -ERR_NOTFOUND)
        return rc == -ERR_COLD ? rc : 0;
    coord_get_event(c, r, (struct get_event){.kind = GET_ON_OWN_LOST});
    return table_find(&c->table, id) == NULL;
}

/* Merge an object into all that has been found so far. */
static int take_in(struct coord *c, struct request *r, uint8_t target, struct slice object,
                   struct merged *out)
{
    struct slice key, whole;
    uint64_t horizon_ms;
    int rc;

    buf_clear(c->scratch_b);
    /* Room for both at once: the second must not move the first. */
    if (buf_reserve(c->scratch_b, r->key.len + r->old.len + 1) == NULL)
        return -ERR_NOMEM;
    key = hold_bytes(&c->holds, &r->key, c->scratch_b);
    if (r->old.len > 0) {
        whole = hold_bytes(&c->holds, &r->old, c->scratch_b);
        rc = coord_merge_with(c, whole, &key, object, out);
        return rc == 0 && out->news ? keep_whole(c, r, out->object) : rc;
    }
    if (coord_standing(c, r->partition, &horizon_ms) == STANDING_AWAY)
        return take_aside(c, r, key, object, out);
    rc = coord_merge_in(c, r->partition, &r->pos, &key, object, true, out);
    if (rc == LARGE_LACKS_PAGES &&
        (r->u.get.setup.blocking || large_should_pull(c->large, &r->pos, &c->theirs)))
        rc = large_pull(c->large, &r->pos, &c->theirs, r->member[target], LARGE_CLIENT_PATIENCE_US);
    if (wait_is_for_job(rc) && c->cold.impatient && r->u.get.setup.sloppy &&
        !r->u.get.setup.blocking)
        rc = LARGE_LACKS_PAGES;
    if (rc == 0 || wait_is_needed(rc) || out->object.len == 0)
        return rc;
    /* The own copy counts toward R, so the result must include it. */
    if (rc == -ERR_IO && r->u.get.whole != 0 && out->object.data == object.data)
        return rc;
    r->merge_error = rc;
    return keep_whole(c, r, out->object);
}

int coord_get_object(struct coord *c, struct request *r, uint8_t target, struct slice object)
{
    struct get_event event = {.kind = GET_ON_OBJECT, .target = target};
    struct merged merged;

    if (!get_expects(&r->u.get, target))
        return 0;
    int rc = r->wants_summary ? verify_own(c, r) : 0;

    if (rc != 0)
        return rc < 0 ? rc : 0;
    rc = take_in(c, r, target, object, &merged);
    if (wait_is_needed(rc))
        return rc;
    if (rc != 0) {
        event.kind = GET_ON_FAIL;
        coord_get_event(c, r, event);
        return 0;
    }
    event.digest = merged.digest;
    if (merged.digest != r->confirmed)
        r->confirmed = 0;
    if (merged.object.len == 0) {
        event.whole = 0; /* what came is dead, and nothing else is known */
    } else if (slice_equal(merged.object, c->theirs.encoded)) {
        event.whole = object_digest(&c->theirs);
    } else {
        ASSERT(object_open(&c->mine, merged.object) == 0);
        event.whole = object_digest(&c->mine);
    }
    if (r->old.len == 0) {
        c->object = merged.object;
        c->object_of = r->id;
        keep_shown(c, r, merged.object);
    }
    coord_count(c, COORD_LOCAL_REPAIR, merged.news && r->old.len == 0);
    struct ack ack = {.kind = ACK_REQUEST, .request = r->id, .lsn = merged.lsn};
    bool wait = r->u.get.setup.blocking && r->old.len == 0 && !acks_full(&c->acks);

    r->u.get.local_lags = r->u.get.setup.blocking && !wait && !COORD_BUG(READ_AWAITS_ITSELF);
    ack.context = ack.old = hold_nothing();
    r->local_lsn = merged.lsn;
    coord_get_event(c, r, event);
    if (wait && table_find(&c->table, ack.request) != NULL && !acks_full(&c->acks))
        ack_push(c, &c->acks, &ack);
    return 0;
}
