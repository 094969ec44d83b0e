/* Coordination: entry points of a worker's request logic. Decides who coordinates a request, and
 * routes messages, news of the disk and time to those who wait for them. Runs in workers and in the
 * simulator; see coord_impl.h for the other files. */
#include "core/available/coord/coord_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/available/coord/coord_after.h"
#include "core/available/coord/coord_change.h"
#include "core/available/coord/coord_cold.h"
#include "core/available/coord/coord_degraded.h"
#include "core/available/coord/coord_event.h"
#include "core/available/coord/coord_large.h"
#include "core/available/coord/coord_order.h"
#include "core/available/coord/coord_query.h"
#include "core/available/coord/coord_remote.h"
#include "core/available/coord/coord_rmw.h"
#include "core/protocol.h"

/* Where the parts of a coordinator lie in its memory. */
struct layout {
    size_t slots, heap, acks, syncs, holds, large, total;
    uint32_t ack_count, hold_count;
};

/* Bytes for long keys, old values and writes that wait, besides two blocks a request. Half of it must hold an object
 * with the largest value, which GETSET and GETDEL return. */
#define HOLD_POOL (3 * LIMIT_VALUE)

static size_t align(size_t n)
{
    return (n + 15) & ~(size_t)15;
}

static struct layout layout_of(const struct coord_conf *conf)
{
    struct layout l;

    ASSERT(conf->requests > 0 && conf->requests <= LIMIT_REQUESTS);
    for (l.ack_count = 64; l.ack_count < 4 * conf->requests;)
        l.ack_count *= 2;
    l.hold_count =
        2 * conf->requests + (conf->hold_bytes != 0 ? conf->hold_bytes : HOLD_POOL) / HOLD_BLOCK;
    l.slots = align(sizeof(struct coord));
    l.heap = l.slots + align(conf->requests * sizeof(struct request));
    l.acks = l.heap + align(conf->requests * sizeof(uint32_t));
    l.syncs = l.acks + align(l.ack_count * sizeof(struct ack));
    l.holds = l.syncs + align(l.ack_count * sizeof(struct ack));
    l.large = l.holds + align(l.hold_count * sizeof(struct hold_block));
    l.total = l.large + align(large_size());
    return l;
}

size_t coord_size(const struct coord_conf *conf)
{
    return layout_of(conf).total;
}

static void check_conf(const struct coord_conf *conf)
{
    ASSERT(conf->rule_count >= 1 && conf->rules[0].prefix.len == 0);
    ASSERT(conf->sibling_limit >= 1 && conf->sibling_limit <= LIMIT_SIBLINGS);
    ASSERT(conf->timeout_ms > 0 && conf->replica_ms > 0 && conf->hedge_min_ms > 0);
    for (uint32_t i = 0; i < conf->rule_count; i++)
        ASSERT(conf->rules[i].n >= 1 && conf->rules[i].n <= LIMIT_REPLICAS);
}

struct coord *coord_init(void *memory, const struct coord_conf *conf, const struct coord_host *host,
                         struct buf *scratch_a, struct buf *scratch_b, uint16_t worker,
                         uint64_t seed)
{
    struct layout l = layout_of(conf);
    uint8_t *at = memory;
    struct coord *c = memory;
    struct rand rand;

    check_conf(conf);
    memset(c, 0, offsetof(struct coord, after_key));
    c->local_members = LIMIT_MEMBERS;
    c->magic = COORD_MAGIC;
    c->worker = worker;
    c->conf = *conf;
    c->host = *host;
    c->scratch_a = scratch_a;
    c->scratch_b = scratch_b;
    /* Ids of an earlier life of this worker must not be taken for those of this one. */
    rand_seed(&rand, seed);
    table_init(&c->table, (struct request *)(at + l.slots), (uint32_t *)(at + l.heap),
               conf->requests, rand_next(&rand) >> 17);
    coord_large_init(c, at + l.large, rand_next(&rand));
    c->acks = (struct acks){.ring = (struct ack *)(at + l.acks), .mask = l.ack_count - 1};
    c->syncs = (struct acks){.ring = (struct ack *)(at + l.syncs), .mask = l.ack_count - 1};
    hold_init(&c->holds, (struct hold_block *)(at + l.holds), l.hold_count);
    return c;
}

void coord_set_conf(struct coord *c, const struct coord_conf *conf)
{
    CHECK_MAGIC(c, COORD_MAGIC);
    ASSERT(conf->requests == c->conf.requests);
    check_conf(conf);
    c->conf = *conf;
    coord_large_configure(c);
}

void coord_set_view(struct coord *c, const struct ring_view *view, const struct ring_index *index)
{
    CHECK_MAGIC(c, COORD_MAGIC);
    c->view = view;
    c->index = index;
    c->shares.is_spoken = view != NULL && ring_protocol(view) >= PROTOCOL_SHARED_READS;
    coord_large_configure(c);
    coord_remote_set_view(c);
    coord_degraded_set_view(c);
}

void coord_set_stale_until(struct coord *c, uint64_t until_us)
{
    CHECK_MAGIC(c, COORD_MAGIC);
    c->stale_until_us = until_us;
    c->in_touch_ms = 0;
}

uint32_t coord_in_flight(const struct coord *c)
{
    CHECK_MAGIC(c, COORD_MAGIC);
    return c->table.used + (c->acks.tail - c->acks.head) + (c->syncs.tail - c->syncs.head);
}

void coord_enter(struct coord *c, uint64_t now_us, uint64_t wall_ms)
{
    CHECK_MAGIC(c, COORD_MAGIC);
    c->now_us = now_us;
    c->wall_ms = wall_ms;
    c->cold.running = false; /* a key scan starts new requests from within a reply */
    large_set_time(c->large, now_us, wall_ms);
    c->object_of = 0;
}

uint8_t coord_targets(const struct coord *c, const struct place *place, struct request *r,
                      uint8_t *self)
{
    uint8_t count = place->walk->count;

    for (uint8_t i = 0; i < count; i++)
        r->member[i] = place->walk->member[i];
    r->list = coord_is_sloppy(place) ? 0 : place->walk->print;
    r->first = r->list != 0 ? coord_first_print(c, place, place->walk) : 0;
    *self = place->self;
    if (place->self == COORD_NO_SELF) {
        *self = count < LIMIT_WALK ? count++ : LIMIT_WALK - 1;
        r->member[*self] = c->view->self;
    }
    for (uint8_t i = 0; i < count; i++)
        r->worker[i] = (uint8_t)coord_worker_at(c, r->member[i], place->partition);
    return count;
}

/* ---- Sending and answering. */

#define SUSPICION_US 1000000u

/* Which targets are in a table of suspicions? */
static uint32_t targets_in(const struct coord *c, const struct suspicion *table,
                           const struct request *r, uint8_t count)
{
    uint32_t found = 0;

    for (uint8_t i = 0; i < count; i++) {
        const struct suspicion *s = &table[r->member[i]];

        if (s->until_us > c->now_us && worker_set_has(&s->workers, r->worker[i]))
            found |= 1u << i;
    }
    return found;
}

static void suspect(const struct coord *c, struct suspicion *table, const struct request *r,
                    uint8_t target)
{
    struct suspicion *s = &table[r->member[target]];

    if (s->until_us <= c->now_us)
        s->workers = (struct worker_set){0};
    worker_set_add(&s->workers, r->worker[target]);
    s->until_us = c->now_us + SUSPICION_US;
}

uint32_t coord_suspects(const struct coord *c, const struct request *r, uint8_t count)
{
    uint32_t found = targets_in(c, c->suspicions, r, count);

    for (uint8_t i = 0; found >> i != 0; i++)
        if ((found >> i & 1) != 0 && coord_is_responsive(c, r, i))
            found &= ~(1u << i);
    return found;
}

uint32_t coord_lacking(const struct coord *c, const struct request *r, uint8_t count)
{
    return targets_in(c, c->lacking, r, count);
}

void coord_blame(struct coord *c, const struct request *r, uint8_t target)
{
    suspect(c, c->suspicions, r, target);
    if (c->host.silent != NULL)
        c->host.silent(c->host.arg, r->member[target], r->worker[target]);
}

void coord_release(struct coord *c, struct request *r)
{
    hold_drop(&c->holds, &r->key);
    hold_drop(&c->holds, &r->context);
    hold_drop(&c->holds, &r->old);
    if (r->is_tracked)
        coord_order_forget(c, r);
    if (r->is_batch) {
        c->batch_bytes -= buf_len(&r->u.rows);
        buf_free(&r->u.rows);
    }
    table_give(&c->table, r);
}

void coord_answer_put(struct coord *c, const struct asker *asker, const struct coord_reply *reply)
{
    if (!asker->remote) {
        c->host.reply(c->host.arg, asker->id, reply);
        return;
    }
    if (asker->relay) {
        coord_remote_relayed(c, asker, reply->status);
        return;
    }
    struct msg m = {.kind = MSG_PUT_DONE,
                    .u.PUT_DONE = {.request = asker->id,
                                   .status = (uint32_t)-reply->status,
                                   .need = reply->need,
                                   .got = reply->got,
                                   .flags = reply->flags,
                                   .context = reply->context,
                                   .old = reply->object}};
    coord_tell(c, asker, &m);
}

void coord_answer_get(struct coord *c, const struct asker *asker, const struct coord_reply *reply)
{
    if (asker->before_write || asker->for_after) {
        (asker->for_after ? coord_after_read_done : coord_rmw_read_done)(c, asker->id, reply);
        return;
    }
    if (!asker->remote) {
        c->host.reply(c->host.arg, asker->id, reply);
        return;
    }
    struct msg m = {.kind = MSG_GET_DONE,
                    .u.GET_DONE = {.request = asker->id,
                                   .status = (uint32_t)-reply->status,
                                   .need = reply->need,
                                   .got = reply->got,
                                   .object = reply->object}};

    coord_query_tell_read(c, asker, &m);
}

void coord_answer_held(struct coord *c, const struct asker *asker, struct coord_reply *reply,
                       struct hold *context, struct hold *old)
{
    if (context->len + old->len > 0) {
        /* Room for both at once: the second must not move the first. */
        buf_clear(c->scratch_b);
        if (reply->status == 0 && buf_reserve(c->scratch_b, context->len + old->len) != NULL) {
            reply->context = hold_bytes(&c->holds, context, c->scratch_b);
            reply->object = hold_bytes(&c->holds, old, c->scratch_b);
        }
    }
    coord_answer_put(c, asker, reply);
    hold_drop(&c->holds, context);
    hold_drop(&c->holds, old);
}

/* ---- Requests of clients. */

static bool coordinates_here(const struct coord *c, const struct place *place)
{
    return place->mine && place->self < place->n && c->degraded <= DEGRADED_LINK;
}

/* Coordinate a client's write here or forward it. 0 or -ERR_BUSY. */
static int route_put(struct coord *c, const struct asker *asker, const struct place *place,
                     const struct msg_PUT *put)
{
    int rc = coordinates_here(c, place) ? coord_put_here(c, asker, place, put)
                                        : coord_forward_put(c, asker, place, put, 0);

    /* Nothing has happened yet, and others may have a disk that works. */
    return rc == 0 || rc == -ERR_BUSY ? rc : coord_forward_put(c, asker, place, put, rc);
}

static int why_refused(const struct coord *c)
{
    return c->refuses_clients ? -ERR_NOTSERVING : -ERR_UNAVAILABLE;
}

int coord_put(struct coord *c, uint64_t token, const struct msg_PUT *put, uint64_t now_us,
              uint64_t wall_ms)
{
    struct asker asker = {.id = token};
    struct place place;
    int rc;

    coord_enter(c, now_us, wall_ms);
    c->last_coordinator = COORD_ITSELF;
    if (c->refuses_clients || !coord_place(c, put->key, &place)) {
        coord_answer_put(c, &asker, &(struct coord_reply){.status = why_refused(c)});
        return 0;
    }
    rc = put->op == PUT_UPDATE ? coord_check_mergeable(c, put->key) : 0;
    if (rc != 0) {
        coord_answer_put(c, &asker, &(struct coord_reply){.status = rc});
        return 0;
    }
    if (coord_rmw_applies(&place, put)) {
        rc = coord_rmw_submit(c, &asker, &place, put);
        c->last_coordinator = COORD_UNORDERED;
    } else {
        rc = route_put(c, &asker, &place, put);
    }
    if (rc != 0)
        coord_count(c, COORD_REFUSED, 1);
    return rc;
}

uint32_t coord_next_coordinator(const struct coord *c, const struct msg_PUT *put)
{
    struct place place;

    if (!coord_place(c, put->key, &place))
        return COORD_ITSELF;
    if (coord_rmw_applies(&place, put))
        return COORD_UNORDERED;
    return coordinates_here(c, &place) ? COORD_ITSELF : coord_forward_target(c, &place);
}

uint32_t coord_last_coordinator(const struct coord *c)
{
    return c->last_coordinator;
}

int coord_get(struct coord *c, uint64_t token, const struct msg_GET *get, uint64_t now_us,
              uint64_t wall_ms)
{
    struct asker asker = {.id = token};
    struct place place;
    int rc;

    coord_enter(c, now_us, wall_ms);
    place.pos = (get->position_low | get->position_high) != 0
                    ? position_from_words(get->position_low, get->position_high)
                    : position_of(get->key);
    if ((c->refuses_clients && !COORD_BUG(JOINING_SERVES)) || !coord_locate(c, get->key, &place)) {
        coord_answer_get(c, &asker, &(struct coord_reply){.status = why_refused(c)});
        return 0;
    }
    if (coordinates_here(c, &place))
        rc = coord_get_here(c, &asker, &place, get, coord_deadline(c, get->timeout_ms));
    else
        rc = coord_forward_get(c, &asker, &place, get);
    if (rc != 0)
        coord_count(c, COORD_REFUSED, 1);
    return rc;
}

int coord_get_after(struct coord *c, uint64_t token, const struct msg_GET *get,
                    struct slice context, uint64_t now_us, uint64_t wall_ms)
{
    struct asker asker = {.id = token};
    struct place place;
    int rc = 0;

    coord_enter(c, now_us, wall_ms);
    if (context.len == 0 || c->refuses_clients || !coord_place(c, get->key, &place))
        return coord_get(c, token, get, now_us, wall_ms);
    if (context.len > LIMIT_CONTEXT_TEXT || coordinates_here(c, &place))
        rc = coord_after_begin(c, &asker, &place, get, context, coord_deadline(c, get->timeout_ms));
    else
        rc = coord_forward_get_after(c, &asker, &place, get, context);
    if (rc != 0)
        coord_count(c, COORD_REFUSED, 1);
    return rc;
}

/* ---- Messages. */

/* May this worker coordinate or keep the key? An error for the asker, or 0. */
static int check_place(struct coord *c, const struct asker *asker, struct slice key,
                       uint64_t position_low, uint64_t position_high, struct place *place)
{
    bool is_known =
        (position_low | position_high) != 0 && c->view != NULL && asker->member == c->view->self;

    place->pos = is_known ? position_from_words(position_low, position_high) : position_of(key);
    if (!coord_locate(c, key, place))
        return -ERR_UNAVAILABLE;
    if (place->mine)
        return 0;
    coord_count(c, COORD_WRONG_WORKER, 1);
    return -ERR_STALE;
}

static void serve_put(struct coord *c, const struct asker *asker, const struct msg_PUT *put)
{
    struct place place;
    int rc = check_place(c, asker, put->key, put->position_low, put->position_high, &place);

    if (rc == 0 && c->has_degraded && !(put->flags & PUT_LAST_RESORT) &&
        coord_degraded_refuses(c, &place))
        rc = -ERR_UNAVAILABLE;
    if (rc == 0)
        rc = coord_park_waits(c, &place.pos) ? -ERR_BUSY : coord_put_here(c, asker, &place, put);
    if (rc == -ERR_BUSY)
        rc = coord_park_put(c, asker, &place.pos, put, coord_deadline(c, put->timeout_ms));
    if (rc != 0)
        coord_answer_put(c, asker, &(struct coord_reply){.status = rc});
}

void coord_serve_get(struct coord *c, const struct asker *asker, const struct msg_GET *get)
{
    struct place place;
    int rc = check_place(c, asker, get->key, get->position_low, get->position_high, &place);

    if (get->commands.len > 0)
        coord_query_keep(c, asker, get->commands);
    if (rc == 0)
        rc = coord_get_here(c, asker, &place, get, coord_deadline(c, get->timeout_ms));
    if (rc != 0)
        coord_answer_get(c, asker, &(struct coord_reply){.status = rc});
}

static void serve_get_after(struct coord *c, const struct asker *asker,
                            const struct msg_GET_AFTER *m)
{
    struct msg_GET get = {.key = m->key, .r = m->r, .pr = m->pr};
    struct place place;
    int rc = check_place(c, asker, m->key, 0, 0, &place);

    if (rc == 0)
        rc =
            coord_after_begin(c, asker, &place, &get, m->context, coord_deadline(c, m->timeout_ms));
    if (rc != 0)
        coord_answer_get(c, asker, &(struct coord_reply){.status = rc});
}

void coord_take_merged(struct coord *c, const struct asker *from, const struct msg_MERGED *m)
{
    struct request *r = table_find(&c->table, m->request);
    uint16_t member = from->member;

    if (c->cold.receipts > 0 && r != NULL && r->kind == REQUEST_PUT &&
        coord_cold_follow(c, from, &r->pos, &(struct cold){.kind = COLD_MERGED, .merged = *m}))
        return;
    if (r != NULL && r->kind == REQUEST_PUT) {
        uint8_t target = coord_target_of(r, r->u.put.setup.count, member);

        if (target == r->u.put.setup.count)
            return;
        if (m->status == ERR_STALE)
            put_await_ring(&r->u.put);
        if (r->is_batch && m->repair != 0)
            r->flags |= PUT_UNCOVERED;
        r->flags |= m->unsynced ? PUT_UNSYNCED : 0;
        if (m->status == -LARGE_LACKS_PAGES)
            coord_large_offer_patch(c, r, target);
        else
            coord_put_event(c, r,
                            (struct put_event){.kind = m->status == 0 ? PUT_ON_ACK : PUT_ON_FAIL,
                                               .target = target});
    } else if (r != NULL && r->kind == REQUEST_GET) {
        uint8_t target = coord_target_of(r, r->u.get.setup.count, member);

        /* What was found since an earlier repair is not in what that one brought. */
        if (target == r->u.get.setup.count || (m->repair != 0 && m->repair != r->repair[target]))
            return;
        if (m->status == ERR_STALE)
            get_await_ring(&r->u.get);
        coord_get_event(c, r,
                        (struct get_event){.kind = m->status == 0 ? GET_ON_REPAIRED : GET_ON_FAIL,
                                           .target = target});
    } else {
        coord_count(c, COORD_LATE_ANSWER, 1);
    }
}

static void defer_object(struct coord *c, enum wait_reason reason, const struct asker *from,
                         struct request *r, uint8_t target, struct slice object)
{
    struct cold cold = {.kind = COLD_READ_DONE, .read_done = {.request = r->id, .object = object}};

    r->u.get.deferred |= 1u << target;
    if (coord_cold_defer(c, reason, from, &cold, coord_deadline(c, 0)) != 0)
        coord_get_event(c, r, (struct get_event){.kind = GET_ON_FAIL, .target = target});
}

void coord_take_read(struct coord *c, const struct asker *from, const struct msg_READ_DONE *m)
{
    uint16_t member = from->member;
    struct request *r = table_find(&c->table, m->request);
    struct slice object = m->object;
    uint8_t target;

    if (r == NULL || r->kind != REQUEST_GET) {
        coord_count(c, COORD_LATE_ANSWER, 1);
        return;
    }
    target = coord_target_of(r, r->u.get.setup.count, member);
    if (target == r->u.get.setup.count)
        return;
    if (c->cold.receipts > 0 && r->request_id != 0 &&
        coord_cold_follow(c, from, &r->pos,
                          &(struct cold){.kind = COLD_READ_DONE, .read_done = *m}))
        return;
    struct get_event event = {.kind = GET_ON_DIGEST, .target = target, .digest = m->digest};

    r->u.get.behind |= m->status == -LARGE_LACKS_WRITE;
    r->u.get.marked |= m->status == -LARGE_LACKS_PAGES;
    if (m->status != 0 && m->status != -LARGE_LACKS_WRITE && m->status != -LARGE_LACKS_PAGES) {
        /* A replica that knows that it lacks something is repaired like one that is damaged. */
        bool lacks = m->status == ERR_CORRUPT || m->status == ERR_NOTWHOLE;

        event.kind = lacks ? GET_ON_DAMAGED : GET_ON_FAIL;
        if (m->status == ERR_NOTWHOLE)
            suspect(c, c->lacking, r, target);
        if (m->status == ERR_STALE)
            get_await_ring(&r->u.get);
    } else {
        uint64_t since = c->now_us - r->start_us;

        if (!c->cold.running)
            latency_add(&c->latency,
                        since - (since < r->sent_us[target] ? since : r->sent_us[target]));
        if (object.len > 0) {
            int rc = coord_get_object(c, r, target, object);

            if (rc != 0)
                defer_object(c, rc, from, r, target, object);
            return;
        }
    }
    coord_get_event(c, r, event);
}

static void take_outcome(struct coord *c, const struct asker *from, uint64_t id,
                         const struct msg *m)
{
    struct request *r = table_find(&c->table, id);
    bool write = m->kind == MSG_PUT_DONE;

    /* Of a write only the one who has it now can tell: a refusal that comes twice is none of the next. */
    if (r == NULL || r->kind != (write ? REQUEST_PUT_AWAY : REQUEST_GET_AWAY) ||
        (write && (r->u.forward.held || r->member[r->u.forward.at] != from->member ||
                   r->worker[r->u.forward.at] != from->worker)))
        coord_count(c, COORD_LATE_ANSWER, 1);
    else
        coord_forward_done(c, r, m);
}

/* True if a new request has replaced `r`. Without room for one, the first attempt goes on, and meets the next refusal. */
static bool repeat(struct coord *c, struct request *r, const struct msg_PLACEMENT *placement)
{
    struct repetition next;
    bool replaced = false;

    if (r == NULL || !coord_repeat_plan(c, r, placement, &next))
        return false;
    if (r->kind == REQUEST_QUERY)
        coord_query_set_place(c, r, &next.place);
    else if (r->kind == REQUEST_PUT)
        replaced = coord_put_repeat(c, r, &next.place, next.key) == 0;
    else
        replaced = coord_get_repeat(c, r, &next.place, next.key) == 0;
    coord_count(c, COORD_REPEATED, replaced);
    return replaced;
}

void coord_receive(struct coord *c, uint16_t member, uint16_t worker, const struct msg *m,
                   uint64_t now_us, uint64_t wall_ms)
{
    struct asker asker = {.member = member, .worker = worker, .remote = true};

    coord_enter(c, now_us, wall_ms);
    ASSERT(worker < LIMIT_WORKERS);
    if (member >= c->local_members) {
        coord_remote_receive(c, member, worker, m);
        return;
    }
    if (c->suspicions[member].until_us > now_us)
        worker_set_remove(&c->suspicions[member].workers, worker);
    switch (m->kind) {
    case MSG_PUT:
        asker.id = m->u.PUT.request;
        serve_put(c, &asker, &m->u.PUT);
        break;
    case MSG_GET:
        asker.id = m->u.GET.request;
        coord_serve_get(c, &asker, &m->u.GET);
        break;
    case MSG_GET_AFTER:
        asker.id = m->u.GET_AFTER.request;
        serve_get_after(c, &asker, &m->u.GET_AFTER);
        break;
    case MSG_MERGE:
        asker.id = m->u.MERGE.request;
        coord_serve_merge(c, &asker, &m->u.MERGE);
        break;
    case MSG_READ:
        asker.id = m->u.READ.request;
        coord_serve_read(c, &asker, &m->u.READ);
        break;
    case MSG_MERGED:
        coord_take_merged(c, &asker, &m->u.MERGED);
        break;
    case MSG_READ_DONE:
        coord_take_read(c, &asker, &m->u.READ_DONE);
        break;
    case MSG_COMPARE:
        coord_share_serve(c, &asker, &m->u.COMPARE);
        break;
    case MSG_COMPARED:
        coord_share_take_answer(c, &asker, &m->u.COMPARED);
        break;
    case MSG_PUT_DONE:
        take_outcome(c, &asker, m->u.PUT_DONE.request, m);
        break;
    case MSG_GET_DONE:
        take_outcome(c, &asker, m->u.GET_DONE.request, m);
        break;
    case MSG_QUERY:
        coord_query_serve(c, &asker, &m->u.QUERY);
        break;
    case MSG_QUERY_DONE:
        coord_query_take(c, &m->u.QUERY_DONE);
        break;
    case MSG_PLACEMENT:
        repeat(c, table_find(&c->table, m->u.PLACEMENT.request), &m->u.PLACEMENT);
        break;
    case MSG_FETCH_PAGES:
    case MSG_PAGES:
        coord_large_receive(c, &asker, m);
        break;
    default: /* HELLO, PING and PONG are the host's business */
        break;
    }
}

/* ---- The disk, links, time. */

void coord_durable(struct coord *c, uint64_t lsn, uint64_t now_us)
{
    coord_enter(c, now_us, c->wall_ms);
    ack_run(c, &c->acks, lsn);
}

void coord_synced(struct coord *c, uint64_t lsn, uint64_t now_us)
{
    coord_enter(c, now_us, c->wall_ms);
    ack_run(c, &c->syncs, lsn);
}

uint64_t coord_awaits_sync(const struct coord *c)
{
    const struct acks *a = &c->syncs;

    return a->head != a->tail ? a->ring[(a->tail - 1) & a->mask].lsn : 0;
}

void coord_link_down(struct coord *c, uint16_t member, uint16_t worker, uint64_t now_us,
                     uint64_t wall_ms)
{
    coord_enter(c, now_us, wall_ms);
    large_pull_link_down(c->large, member, worker);
    for (uint32_t slot = 0; slot < c->table.ready && c->table.used > 0; slot++) {
        struct request *r = &c->table.slots[slot];
        uint8_t i;

        switch ((enum request_kind)r->kind) {
        case REQUEST_FREE:
        case REQUEST_BATCH:
        case REQUEST_QUERY: /* it asks the next replica soon */
            break;
        case REQUEST_PUT:
            i = coord_target_of(r, r->u.put.setup.count, member);
            if (i < r->u.put.setup.count && r->worker[i] == worker)
                coord_put_event(c, r, (struct put_event){.kind = PUT_ON_FAIL, .target = i});
            break;
        case REQUEST_GET:
            i = coord_target_of(r, r->u.get.setup.count, member);
            if (i < r->u.get.setup.count && r->worker[i] == worker)
                coord_get_event(c, r, (struct get_event){.kind = GET_ON_FAIL, .target = i});
            break;
        case REQUEST_PUT_AWAY:
        case REQUEST_GET_AWAY:
            i = r->u.forward.at;
            if (r->member[i] == member && r->worker[i] == worker)
                coord_forward_lost(c, r, false);
            break;
        case REQUEST_RMW:
            if (r->asker.remote && r->asker.member == member && r->asker.worker == worker)
                coord_release(c, r);
            break;
        case REQUEST_SHARE:
            coord_share_link_down(c, r, member, worker);
            break;
        case REQUEST_AFTER:
            coord_after_link_down(c, r, member, worker);
            break;
        case REQUEST_COLD:
            if (r->asker.remote && r->asker.member == member && r->asker.worker == worker)
                coord_cold_link_down(c, r);
            break;
        }
        c->object_of = 0;
    }
}

static void tick_put(struct coord *c, struct request *r)
{
    struct put *p = &r->u.put;

    if (c->now_us >= p->again_us && repeat(c, r, NULL))
        return;
    p->live = coord_liveness(c, r, p->setup.primaries, p->answered);
    coord_put_event(c, r, (struct put_event){.kind = PUT_ON_TIME});
}

static void tick_get(struct coord *c, struct request *r)
{
    struct get *g = &r->u.get;

    /* Only a queued acknowledgement can wake a read that waits for its own replica. */
    if (g->setup.blocking && !g->answered && g->local && !g->local_durable && !g->local_lags)
        ASSERT(c->acks.head != c->acks.tail);
    if (c->now_us >= g->again_us && repeat(c, r, NULL))
        return;
    g->live = coord_liveness(c, r, g->setup.primaries, g->answered);
    coord_get_event(c, r, (struct get_event){.kind = GET_ON_TIME});
}

static void tick_query(struct coord *c, struct request *r)
{
    if (!repeat(c, r, NULL))
        coord_query_continue(c, r);
}

uint64_t coord_tick(struct coord *c, uint64_t now_us, uint64_t wall_ms)
{
    struct request *r;
    uint64_t next;

    coord_enter(c, now_us, wall_ms);
    if (large_due_us(c->large) <= now_us)
        large_tick(c->large);
    next = ack_expire(c);
    if (c->shares.this_turn > 0)
        c->shares.is_busy = c->shares.this_turn > 1;
    c->shares.this_turn = 0;
    while ((r = table_first(&c->table)) != NULL && r->due_us <= now_us) {
        if (r->kind == REQUEST_PUT)
            tick_put(c, r);
        else if (r->kind == REQUEST_GET)
            tick_get(c, r);
        else if (r->kind == REQUEST_COLD && r->u.cold.kind == COLD_PARKED)
            coord_park_retry(c, r);
        else if (r->kind == REQUEST_COLD)
            coord_cold_continue(c, r);
        else if (r->kind == REQUEST_RMW)
            coord_rmw_continue(c, r);
        else if (r->kind == REQUEST_BATCH)
            coord_batch_continue(c, r);
        else if (r->kind == REQUEST_SHARE)
            coord_share_continue(c, r);
        else if (r->kind == REQUEST_QUERY)
            tick_query(c, r);
        else if (r->kind == REQUEST_AFTER)
            coord_after_continue(c, r);
        else
            coord_forward_lost(c, r, true);
        c->object_of = 0;
    }
    next = min_u64(next, max_u64(large_due_us(c->large), now_us + 1));
    return r != NULL && r->due_us < next ? r->due_us : next;
}
