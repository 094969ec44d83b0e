/* Requests sent on to another coordinator: to the worker of this node that owns the partition, or to
 * another node of the walk. A write goes to the next node only when the one before has said that it has
 * not done any of it; otherwise its outcome is the other's to tell, or unknown. A read goes on to the next node when its first one fails or dawdles. Runs in
 * workers and in the simulator. */
#include "core/available/coord/coord_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/available/coord/coord_after.h"
#include "core/available/coord/coord_degraded.h"
#include "core/available/coord/coord_event.h"
#include "core/available/coord/coord_large.h"
#include "core/available/coord/coord_order.h"

/* A write for the first primary waits at most so long while that owes a sign of life. A silent link is given up sooner. */
#define HOLD_US 750000u

/* Who may coordinate, in order: with `nearest`, this node if it is a primary; the other primaries, then (in a sloppy
 * quorum) the fallbacks as they come in the walk, so that all nodes turn to the same one. */
__attribute__((always_inline)) static inline uint8_t
candidates(const struct coord *c, const struct place *p, bool nearest, struct request *r)
{
    uint8_t count = 0;
    uint16_t self = c->view->self;
    bool here = p->self < p->n;

    if (here && nearest)
        r->member[count++] = self;
    for (uint8_t i = 0; i < p->n; i++)
        if (p->walk->member[i] != self || !nearest)
            r->member[count++] = p->walk->member[i];
    for (uint8_t i = p->n; coord_is_sloppy(p) && i < p->walk->count && count < LIMIT_WALK; i++) {
        r->member[count++] = p->walk->member[i];
        here |= p->walk->member[i] == self;
    }
    /* A node that has left is no fallback: neither the lag nor the other nodes would account for its writes. */
    if (coord_is_sloppy(p) && !here && self != RING_NO_OWNER && count < LIMIT_WALK &&
        c->view->members[self].state != MEMBER_LEFT)
        r->member[count++] = self;
    for (uint8_t i = 0; i < count; i++)
        r->worker[i] = (uint8_t)coord_worker_at(c, r->member[i], p->partition);
    return count;
}

static bool is_here(const struct coord *c, const struct request *r, uint8_t i)
{
    return r->member[i] == c->view->self && r->worker[i] == c->worker;
}

static bool answers(const struct coord *c, const struct request *r, uint8_t i)
{
    return is_here(c, r, i) || c->host.answers == NULL || COORD_BUG(SILENT_COORDINATES) ||
           c->host.answers(c->host.arg, r->member[i], r->worker[i]);
}

/* Primaries that do not answer come last among the primaries. They stay ahead of the fallbacks, because they may only be
 * far, and a fallback does not know the versions that a write has to replace. */
static void put_off_silent(const struct coord *c, struct request *r, uint8_t primaries)
{
    for (uint8_t i = 0, front = 0; primaries > 1 && i < primaries; i++) {
        uint16_t member = r->member[i];
        uint8_t worker = r->worker[i];

        if (!answers(c, r, i))
            continue;
        for (uint8_t at = i; at > front; at--) {
            r->member[at] = r->member[at - 1];
            r->worker[at] = r->worker[at - 1];
        }
        r->member[front] = member;
        r->worker[front++] = worker;
    }
}

/* They go even behind the silent ones, which are usually just busy. */
static void put_off_degraded(const struct coord *c, struct request *r, uint8_t primaries,
                             bool shared)
{
    if (c->has_degraded)
        coord_degraded_sort(c, r, primaries, shared);
}

static uint8_t line_up(const struct coord *c, const struct place *p, struct request *r)
{
    uint8_t count = candidates(c, p, true, r);

    put_off_silent(c, r, p->n);
    put_off_degraded(c, r, p->n, false);
    return count;
}

/* All nodes must choose the same coordinator, even one that is slow for a moment. */
static uint8_t line_up_from_first(const struct coord *c, const struct place *p, struct request *r)
{
    uint8_t count = candidates(c, p, false, r);

    put_off_degraded(c, r, p->n, true);
    return count;
}

static uint32_t coordinator_at(const struct request *r, uint8_t i)
{
    return (uint32_t)r->member[i] * LIMIT_WORKERS + r->worker[i];
}

/* `count` if there is none. */
static uint8_t first_reachable(const struct coord *c, const struct request *r, uint8_t count)
{
    uint8_t i = 0;

    while (i < count && !is_here(c, r, i) &&
           !c->host.reachable(c->host.arg, r->member[i], r->worker[i]))
        i++;
    return i;
}

uint32_t coord_forward_target(const struct coord *c, const struct place *place)
{
    struct request r;
    uint8_t count = line_up(c, place, &r);
    uint8_t i = first_reachable(c, &r, count);

    return i == count || is_here(c, &r, i) ? COORD_ITSELF : coordinator_at(&r, i);
}

/* Let the coordinator give up a little before this worker does, so that its answer still counts. */
static uint32_t patience_ms(const struct coord *c, uint64_t deadline_us)
{
    uint64_t left = deadline_us > c->now_us ? (deadline_us - c->now_us) / 1000 : 0;

    left -= left / 8;
    return left > 0 ? (uint32_t)left : 1;
}

static uint64_t hop_time(const struct coord *c, const struct request *r)
{
    /* The coordinator may itself have to wait for one silent replica. */
    return c->now_us + 2 * coord_replica_us(c, r, r->u.forward.primaries);
}

uint64_t coord_forward_due(const struct request *r)
{
    return r->u.forward.hop_us < r->deadline_us ? r->u.forward.hop_us : r->deadline_us;
}

__attribute__((always_inline)) static inline struct request *
begin(struct coord *c, const struct asker *asker, const struct place *p, enum request_kind kind,
      uint32_t timeout_ms)
{
    struct request *r = table_take(&c->table, kind);

    if (r == NULL)
        return NULL;
    r->asker = *asker;
    r->pos = p->pos;
    r->partition = p->partition;
    r->start_us = c->now_us;
    r->deadline_us = coord_deadline(c, timeout_ms);
    r->u.forward = (struct forward){.primaries = p->n, .hop_us = UINT64_MAX};
    return r;
}

/* Redirected SETs wait for a silent coordinator, but only once: they must go on while a node hangs. */
static void hold_set(struct coord *c, struct request *r)
{
    uint8_t i = first_reachable(c, r, r->u.forward.count);

    if (i >= r->u.forward.primaries)
        return;
    struct silence *s = &c->silences[r->member[i]];

    if (answers(c, r, i)) {
        if (s->worker == r->worker[i])
            s->last_us = 0;
        return;
    }
    if (s->last_us == 0 || c->now_us > s->last_us + 2 * (uint64_t)HOLD_US)
        *s = (struct silence){.since_us = c->now_us, .worker = r->worker[i]};
    s->last_us = c->now_us;
    uint64_t until_us = s->since_us + min_u64(HOLD_US, 500ull * c->conf.timeout_ms);

    if (c->now_us < until_us && !COORD_BUG(SET_AVOIDS_SLOW_FIRST)) {
        r->u.forward.hold_us = until_us;
        return;
    }
    put_off_silent(c, r, r->u.forward.primaries);
    put_off_degraded(c, r, r->u.forward.primaries, true);
}

static void line_up_put(struct coord *c, const struct place *p, const struct msg_PUT *put,
                        struct request *r)
{
    uint64_t half_us = (r->deadline_us - c->now_us) / 2;

    if ((put->flags & PUT_REDIRECTED) != 0) {
        r->u.forward.count = line_up_from_first(c, p, r);
        hold_set(c, r);
        return;
    }
    if ((put->flags & PUT_READ_FIRST) == 0 || COORD_BUG(ANY_PRIMARY_COORDINATES)) {
        r->u.forward.count = line_up(c, p, r);
        return;
    }
    r->u.forward.count = line_up_from_first(c, p, r);
    r->u.forward.hold_us = c->now_us + (half_us < HOLD_US ? half_us : HOLD_US);
}

/* The fields position_low and position_high of a message for candidate i. */
static void tell_position(const struct coord *c, const struct request *r, uint8_t i, uint64_t *low,
                          uint64_t *high)
{
    *low = *high = 0;
    if (r->member[i] != c->view->self)
        return;
    memcpy(low, r->pos.b, sizeof *low);
    memcpy(high, r->pos.b + sizeof *low, sizeof *high);
}

/* ---- Writes. */

static void end_put(struct coord *c, struct request *r, const struct coord_reply *reply)
{
    struct asker asker = r->asker;

    if (reply->status == -ERR_UNKNOWN)
        coord_count(c, COORD_UNKNOWN, 1);
    coord_release(c, r);
    coord_answer_put(c, &asker, reply);
}

enum passed { PASSED_ON, PASSED_LATER, PASSED_HERE, PASSED_NOWHERE };

/* A sibling that is being replaced cannot be reached, but is back in a moment: what nobody else can take waits
 * for it. */
static bool pass_to_sibling(struct coord *c, struct request *r, const struct msg *m)
{
    for (uint8_t i = 0; i < r->u.forward.count; i++) {
        if (r->member[i] != c->view->self || r->worker[i] == c->worker ||
            c->host.send(c->host.arg, r->member[i], r->worker[i], m) != 0)
            continue;
        r->u.forward.at = i;
        table_schedule(&c->table, r, coord_forward_due(r));
        return true;
    }
    return false;
}

/* Send a write to the first candidate from index `from` on that can be sent to; PASSED_HERE: it is this
 * worker's turn; PASSED_LATER: the request is held, and must keep the write. */
static enum passed pass_put(struct coord *c, struct request *r, uint8_t from,
                            const struct msg_PUT *put)
{
    struct msg m;

    m.kind = MSG_PUT;
    m.u.PUT = *put;
    m.u.PUT.request = r->id;
    m.u.PUT.epoch = c->view->epoch;
    m.u.PUT.timeout_ms = patience_ms(c, r->deadline_us);
    for (uint8_t i = from; i < r->u.forward.count; i++) {
        bool here = is_here(c, r, i);

        if (here && !r->u.forward.not_here)
            return PASSED_HERE;
        if (c->now_us < r->u.forward.hold_us && !answers(c, r, i) &&
            c->host.reachable(c->host.arg, r->member[i], r->worker[i])) {
            r->u.forward.at = i;
            r->u.forward.held = true;
            r->u.forward.hop_us = c->now_us + AGAIN_US;
            table_schedule(&c->table, r, coord_forward_due(r));
            return PASSED_LATER;
        }
        if (c->has_degraded && ring_is_degraded(c->view, r->member[i]))
            m.u.PUT.flags |= PUT_LAST_RESORT;
        tell_position(c, r, i, &m.u.PUT.position_low, &m.u.PUT.position_high);
        if (here || coord_send(c, r->member[i], r->worker[i], &m) != 0)
            continue;
        r->u.forward.at = i;
        r->u.forward.hop_us = hop_time(c, r);
        coord_count(c, from == 0 ? COORD_PUT_FORWARDED : COORD_PUT_REROUTED, 1);
        table_schedule_last(&c->table, r, coord_forward_due(r));
        return PASSED_ON;
    }
    return from == 0 && pass_to_sibling(c, r, &m) ? PASSED_ON : PASSED_NOWHERE;
}

/* Deletes go on where all disks are full: then somebody does it who may not know the newest value. So do the writes of a large
 * collection while each coordinator lacks the pages of another. */
static bool may_be_blind(const struct msg_PUT *put, int status)
{
    return (status == -ERR_DISKFULL || status == LARGE_LACKS_PAGES) && put->op != PUT_SET &&
           (put->flags & PUT_FULL_ANYHOW) == 0;
}

/* Nobody could be sent to, and this worker has failed: nothing has happened. */
static int put_nowhere(struct coord *c, struct request *r, const struct place *place,
                       const struct msg_PUT *put, int failed)
{
    struct asker asker = r->asker;
    struct msg_PUT blind = *put;

    if (place->mine && may_be_blind(put, failed)) {
        blind.flags |= PUT_FULL_ANYHOW;
        coord_release(c, r);
        failed = coord_put_here(c, &asker, place, &blind);
        if (failed == 0 || failed == -ERR_BUSY) /* it is asked for again */
            return failed;
        coord_answer_put(c, &asker, &(struct coord_reply){.status = failed});
        return 0;
    }
    end_put(c, r, &(struct coord_reply){.status = failed});
    return 0;
}

int coord_forward_put(struct coord *c, const struct asker *asker, const struct place *place,
                      const struct msg_PUT *put, int failed)
{
    struct request *r = begin(c, asker, place, REQUEST_PUT_AWAY, put->timeout_ms);

    if (r == NULL)
        return -ERR_BUSY;
    r->u.forward.not_here = failed != 0;
    line_up_put(c, place, put, r);
    switch (pass_put(c, r, 0, put)) {
    case PASSED_LATER:
        /* The next SET could overtake a held one. So that of another worker is parked, and a client's next one waits. */
        if (asker->remote || coord_kept_blocks(put) > c->holds.free / 2) {
            coord_release(c, r);
            return -ERR_BUSY;
        }
        c->last_coordinator = COORD_UNORDERED;
        r->u.forward.again = true;
        coord_keep_put(c, r, &r->u.forward.kept, put);
        return 0;
    case PASSED_HERE:
        coord_release(c, r);
        return coord_put_here(c, asker, place, put);
    case PASSED_ON:
        c->last_coordinator = coordinator_at(r, r->u.forward.at);
        /* Only a redirect has a remote requester, which does not know that the coordinator has changed. */
        if (asker->remote)
            coord_order_track(c, r);
        /* It is kept in case it is refused, unless nobody else could take it or that would leave others without room. */
        r->u.forward.again = (r->u.forward.count > 1 || may_be_blind(put, -ERR_DISKFULL)) &&
                             coord_kept_blocks(put) <= c->holds.free / 2;
        if (r->u.forward.again)
            coord_keep_put(c, r, &r->u.forward.kept, put);
        if (COORD_BUG(FORWARD_RESENT))
            end_put(c, r, &(struct coord_reply){.flags = PUT_APPLIED});
        return 0;
    case PASSED_NOWHERE:
        break;
    }
    /* Nobody could be sent to: nothing has happened, and nothing will. */
    if (failed != 0)
        return put_nowhere(c, r, place, put, failed);
    coord_count(c, COORD_NOQUORUM, 1);
    end_put(c, r,
            &(struct coord_reply){.status = -ERR_NOQUORUM,
                                  .need = coord_wanted(put->w, place->rule->w, place->n)});
    return 0;
}

/* Does this answer say that the coordinator can not take the write, and has not done any of it? (One that
 * is busy has let it wait for nearly all the time that there is.) */
static bool is_refused(uint32_t status)
{
    return status == ERR_NOTWHOLE || status == ERR_STALE || status == ERR_UNAVAILABLE ||
           status == ERR_DISKFULL || status == ERR_CORRUPT || status == ERR_IO ||
           status == -LARGE_LACKS_PAGES;
}

/* A write that nobody has carried out goes to the candidates from index `from` on; if there is none, `status` is its
 * answer. */
static void put_again(struct coord *c, struct request *r, uint8_t from, int status)
{
    struct asker asker = r->asker;
    struct place place;
    struct msg_PUT put;

    while (r->u.forward.again && c->now_us < r->deadline_us &&
           coord_kept_put(c, r, &r->u.forward.kept, &put)) {
        /* A candidate may get the write a second time. A duplicate of its first refusal must not count for that. */
        if (from == 0)
            table_renew_id(r);
        enum passed passed = pass_put(c, r, from, &put);

        if (passed == PASSED_ON || passed == PASSED_LATER)
            return;
        if (passed == PASSED_NOWHERE) {
            uint32_t added = r->u.forward.flags & ~put.flags;

            if (added == 0 && !may_be_blind(&put, status))
                break;
            r->u.forward.kept.flags |= added != 0 ? added : PUT_FULL_ANYHOW;
            r->u.forward.not_here = false;
            from = 0;
            continue;
        }
        put.timeout_ms = patience_ms(c, r->deadline_us);
        status = coord_place(c, put.key, &place) && place.mine
                     ? coord_put_here(c, &asker, &place, &put)
                     : -ERR_STALE;
        if (status == 0) {
            coord_release(c, r);
            return;
        }
        r->u.forward.not_here = true;
    }
    end_put(c, r, &(struct coord_reply){.status = status});
}

/* Try a held write again. When its wait is over, silent candidates come last, as for other writes. */
static void put_held(struct coord *c, struct request *r)
{
    ASSERT(r->u.forward.again);
    r->u.forward.held = false;
    if (c->now_us >= r->u.forward.hold_us) {
        put_off_silent(c, r, r->u.forward.primaries);
        put_off_degraded(c, r, r->u.forward.primaries, false);
    }
    put_again(c, r, 0, -ERR_UNAVAILABLE);
}

/* ---- Reads. */

void coord_end_get(struct coord *c, struct request *r, const struct coord_reply *reply)
{
    struct asker asker = r->asker;

    coord_release(c, r);
    coord_answer_get(c, &asker, reply);
}

static void get_message(struct coord *c, const struct request *r, struct slice key,
                        struct msg_GET *out)
{
    *out = (struct msg_GET){.request = r->id,
                            .epoch = c->view->epoch,
                            .key = key,
                            .flags = r->u.forward.flags,
                            .r = r->u.forward.r,
                            .pr = r->u.forward.pr,
                            .request_id = r->request_id,
                            .timeout_ms = patience_ms(c, r->deadline_us)};
}

/* Coordinate here after all. The request's slot is free again when this is called for. */
__attribute__((noinline)) static void get_at_home(struct coord *c, struct request *r,
                                                  const struct msg_GET *get)
{
    struct asker asker = r->asker;
    uint64_t deadline_us = r->deadline_us;
    struct place place;

    /* get->key may lie in what the request holds, whose blocks nobody takes before it is copied:
     * they are given back after the read has begun. */
    struct hold key = r->key;
    struct slice after = hold_copy(&c->holds, &r->context, c->text, sizeof c->text);

    r->key = hold_nothing();
    coord_release(c, r);
    if (!coord_place(c, get->key, &place) || !place.mine ||
        (after.len > 0 ? coord_after_begin(c, &asker, &place, get, after, deadline_us)
                       : coord_get_here(c, &asker, &place, get, deadline_us)) != 0)
        coord_answer_get(c, &asker, &(struct coord_reply){.status = -ERR_BUSY});
    hold_drop(&c->holds, &key);
}

/* The message for a read whose request holds a context. */
__attribute__((noinline)) static const struct msg *
after_message(struct coord *c, const struct request *r, const struct msg_GET *get, struct msg *out)
{
    *out = (struct msg){
        .kind = MSG_GET_AFTER,
        .u.GET_AFTER = {.request = get->request,
                        .key = get->key,
                        .context = hold_copy(&c->holds, &r->context, c->text, sizeof c->text),
                        .r = get->r,
                        .pr = get->pr,
                        .timeout_ms = get->timeout_ms}};
    return out;
}

/* Send a read to the first candidate from index `from` on that can be sent to. If there is none, it
 * goes on waiting for those who have it, or has failed if `waiting` is false: nobody has. */
__attribute__((always_inline)) static inline void send_get_of(struct coord *c, struct request *r,
                                                              struct slice key,
                                                              struct slice commands, uint8_t from,
                                                              bool waiting)
{
    struct msg m, after;

    m.kind = MSG_GET;
    get_message(c, r, key, &m.u.GET);
    m.u.GET.commands = commands.len <= COORD_TRY_BYTES ? commands : slice_of(NULL, 0);
    const struct msg *sent = r->context.len == 0 ? &m : after_message(c, r, &m.u.GET, &after);

    for (uint8_t i = from; i < r->u.forward.count; i++) {
        if (is_here(c, r, i)) {
            get_at_home(c, r, &m.u.GET);
            return;
        }
        tell_position(c, r, i, &m.u.GET.position_low, &m.u.GET.position_high);
        if (coord_send(c, r->member[i], r->worker[i], sent) != 0)
            continue;
        r->u.forward.at = i;
        r->u.forward.hop_us = hop_time(c, r);
        coord_count(c, from == 0 ? COORD_GET_FORWARDED : COORD_GET_REROUTED, 1);
        table_schedule_last(&c->table, r, coord_forward_due(r));
        return;
    }
    if (!waiting)
        waiting = from == 0 && pass_to_sibling(c, r, sent);
    if (waiting) {
        r->u.forward.hop_us = UINT64_MAX;
        table_schedule(&c->table, r, coord_forward_due(r));
        return;
    }
    coord_count(c, COORD_NOQUORUM, 1);
    coord_end_get(c, r, &(struct coord_reply){.status = -ERR_NOQUORUM, .need = r->u.forward.need});
}

static void send_get(struct coord *c, struct request *r, uint8_t from, bool waiting)
{
    buf_clear(c->scratch_b);
    send_get_of(c, r, hold_bytes(&c->holds, &r->key, c->scratch_b), slice_of(NULL, 0), from,
                waiting);
}

__attribute__((always_inline)) static inline int
forward_get(struct coord *c, const struct asker *asker, const struct place *place,
            const struct msg_GET *get, struct slice after)
{
    struct request *r;

    if (hold_blocks(get->key.len) + hold_blocks(after.len) > c->holds.free)
        return -ERR_BUSY;
    r = begin(c, asker, place, REQUEST_GET_AWAY, get->timeout_ms);
    if (r == NULL)
        return -ERR_BUSY;
    r->u.forward.count = line_up(c, place, r);
    r->key = hold_keep(&c->holds, get->key);
    if (after.len > 0)
        r->context = hold_keep(&c->holds, after);
    r->u.forward.need = coord_wanted(get->r, place->rule->r, place->n);
    r->request_id = get->request_id;
    r->u.forward.r = get->r;
    r->u.forward.pr = get->pr;
    r->u.forward.flags = get->flags;
    send_get_of(c, r, get->key, get->commands, 0, false);
    return 0;
}

int coord_forward_get(struct coord *c, const struct asker *asker, const struct place *place,
                      const struct msg_GET *get)
{
    return forward_get(c, asker, place, get, slice_of(NULL, 0));
}

int coord_forward_get_after(struct coord *c, const struct asker *asker, const struct place *place,
                            const struct msg_GET *get, struct slice context)
{
    ASSERT(context.len > 0 && context.len <= LIMIT_CONTEXT_TEXT);
    return forward_get(c, asker, place, get, context);
}

/* ---- Outcomes. */

void coord_forward_done(struct coord *c, struct request *r, const struct msg *m)
{
    if (m->kind == MSG_PUT_DONE) {
        const struct msg_PUT_DONE *done = &m->u.PUT_DONE;

        if (done->status == -LARGE_STILL_WAITS) {
            r->deadline_us = coord_deadline(c, 0) + 1000ull * c->conf.timeout_ms * done->need;
            table_schedule(&c->table, r, coord_forward_due(r));
            return;
        }
        /* A degraded primary leaves the write to a healthier one, which may refuse it too. */
        if (done->status == ERR_UNAVAILABLE && !COORD_BUG(NO_LAST_RESORT))
            r->u.forward.flags |= PUT_LAST_RESORT;
        if (is_refused(done->status) && !COORD_BUG(REFUSAL_IS_FINAL)) {
            put_again(c, r, r->u.forward.at + 1, -(int)done->status);
            return;
        }
        end_put(c, r,
                &(struct coord_reply){.status = -(int)done->status,
                                      .need = done->need,
                                      .got = done->got,
                                      .flags = done->flags,
                                      .context = done->context,
                                      .object = done->old});
        return;
    }
    const struct msg_GET_DONE *done = &m->u.GET_DONE;
    bool refused = done->status == ERR_BUSY || done->status == ERR_STALE ||
                   done->status == ERR_UNAVAILABLE || done->status == ERR_NOTWHOLE;

    if (refused && r->u.forward.at + 1 < r->u.forward.count) {
        send_get(c, r, r->u.forward.at + 1, false);
        return;
    }
    coord_end_get(c, r,
                  &(struct coord_reply){.status = -(int)done->status,
                                        .need = done->need,
                                        .got = done->got,
                                        .context = done->reply,
                                        .object = done->object});
}

void coord_forward_lost(struct coord *c, struct request *r, bool timeout)
{
    bool over = c->now_us >= r->deadline_us;

    if (r->u.forward.held) {
        put_held(c, r);
        return;
    }
    if (timeout && over)
        coord_count(c, COORD_TIMEOUT, 1);
    if (timeout && c->host.silent != NULL)
        c->host.silent(c->host.arg, r->member[r->u.forward.at], r->worker[r->u.forward.at]);
    if (r->kind == REQUEST_PUT_AWAY && timeout && !over) { /* nobody else may have it */
        r->u.forward.hop_us = UINT64_MAX;
        table_schedule(&c->table, r, coord_forward_due(r));
        return;
    }
    if (r->kind == REQUEST_PUT_AWAY) {
        if (COORD_BUG(FORWARD_LOST_IS_OK))
            end_put(c, r, &(struct coord_reply){.flags = PUT_APPLIED});
        else if (COORD_BUG(LOST_IS_RESENT))
            put_again(c, r, r->u.forward.at + 1, -ERR_UNKNOWN);
        else
            end_put(c, r, &(struct coord_reply){.status = -ERR_UNKNOWN});
        return;
    }
    if (over) {
        coord_end_get(c, r, &(struct coord_reply){.status = -ERR_TIMEOUT});
        return;
    }
    /* A coordinator that answers pings may be waiting for another data centre. So would the next one. */
    if (timeout && r->context.len > 0 && c->host.answers != NULL &&
        answers(c, r, r->u.forward.at)) {
        r->u.forward.hop_us = hop_time(c, r);
        table_schedule(&c->table, r, coord_forward_due(r));
        return;
    }
    if (timeout && r->u.forward.at + 1 == r->u.forward.count) {
        send_get(c, r, r->u.forward.count, true);
        return;
    }
    /* After the last one the first is asked again: links come back, and the time limit ends it. */
    send_get(c, r, (uint8_t)((r->u.forward.at + 1) % r->u.forward.count), timeout);
}
