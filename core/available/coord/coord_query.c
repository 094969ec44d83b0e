/* Reads of large collections. See coord_query.h. Runs in workers and in the simulator. */
#include "core/available/coord/coord_query.h"

#include "base/number.h"
#include "core/available/coord/coord_change.h"
#include "core/available/coord/coord_cold.h"
#include "core/available/coord/coord_large.h"
#include "core/available/large/large_command.h"
#include "core/available/object/object_mergeable.h"

#define PULL_TIMEOUTS 30 /* so long a query waits for the replicas to fetch each other's pages */

/* At the replica. */

/* If a job has the reply, *reply points there afterwards. */
static int serve(struct coord *c, const struct msg_QUERY *m, struct resp_out **reply)
{
    struct place place;
    struct slice own;
    uint64_t horizon_ms;

    if (!coord_place(c, m->key, &place) || !place.mine)
        return -ERR_STALE;
    if (coord_standing(c, place.partition, &horizon_ms) == STANDING_AWAY)
        return -ERR_NOTWHOLE;
    struct large_command *done = large_command_result(c->large, &place.pos, m->commands, NULL, 0);

    if (done != NULL) {
        *reply = &done->reply;
        return done->status;
    }
    int rc = coord_cold_load(c, place.partition, &place.pos, m->key, &own);

    rc = rc != 0 ? rc : object_open(&c->mine, own);
    if (rc == -ERR_NOTFOUND ||
        (rc == 0 && !large_covers(&c->mine, m->dots) && !COORD_BUG(QUERY_BEHIND)))
        return large_is_catching_up(c->large, &place.pos) ? LARGE_LACKS_PAGES : -ERR_BEHIND;
    return rc != 0 ? rc : large_command_query(c->large, &place.pos, &c->mine, m, *reply);
}

void coord_query_answer(struct coord *c, const struct asker *asker, const struct msg_QUERY_DONE *m)
{
    if (asker->remote)
        coord_tell(c, asker, &(struct msg){.kind = MSG_QUERY_DONE, .u.QUERY_DONE = *m});
    else
        coord_query_take(c, m);
}

void coord_query_serve(struct coord *c, const struct asker *asker, const struct msg_QUERY *m)
{
    struct resp_out own = {0}, *reply = &own;
    struct place place;
    int rc = serve(c, m, &reply);
    bool deferred =
        wait_is_needed(rc) &&
        (rc = coord_cold_defer(c, rc, asker, &(struct cold){.kind = COLD_QUERY, .query = *m},
                               coord_deadline(c, 0))) == 0;
    struct msg_QUERY_DONE answer = {
        .request = m->request, .status = (uint32_t)-rc, .reply = buf_slice(&reply->buf)};

    /* A query does not name its ring. No ring is older than the first. */
    if (rc == -ERR_BEHIND && asker->remote && coord_place(c, m->key, &place) && place.epoch > 1)
        coord_send_placement(c, asker, m->request, &place);
    if (!deferred)
        coord_query_answer(c, asker, &answer);
    resp_free(&own);
}

/* At the client's worker. The request holds the commands in `old`, and the dots in `context`. */

/* A replica that is behind may be fetching its pages, so all are asked again after a pause. */
static void note_failure(struct coord *c, struct request *r, int status)
{
    struct query *q = &r->u.query;

    if (status == LARGE_LACKS_PAGES &&
        c->now_us - r->start_us < 1000ull * c->conf.timeout_ms * PULL_TIMEOUTS)
        r->deadline_us = coord_deadline(c, 0);
    q->damaged += status == -ERR_CORRUPT || status == -ERR_IO;
    if (q->damaged >= q->primaries)
        coord_end_get(c, r, &(struct coord_reply){.status = status});
    else
        table_schedule(&c->table, r, c->now_us + (q->asked % q->count == 0 ? AGAIN_US : 0));
}

/* A long range takes a replica some time, and should not occupy the others too. */
static void await_answer(struct coord *c, struct request *r)
{
    uint64_t hedge_us = 1000ull * c->conf.timeout_ms * 2 / 5;

    table_schedule(&c->table, r, min_u64(c->now_us + hedge_us, r->deadline_us));
}

void coord_query_take(struct coord *c, const struct msg_QUERY_DONE *m)
{
    struct request *r = table_find(&c->table, m->request);

    if (r == NULL || r->kind != REQUEST_QUERY)
        return;
    if (m->status == 0) {
        coord_end_get(c, r, &(struct coord_reply){.context = m->reply});
    } else if (m->status == -LARGE_STILL_WAITS) {
        r->deadline_us = coord_deadline(c, 0);
        await_answer(c, r);
    } else {
        note_failure(c, r, -(int)(m->status & UINT8_MAX));
    }
}

static void ask_next(struct coord *c, struct request *r, struct msg_QUERY query)
{
    struct query *q = &r->u.query;
    uint32_t at = q->asked++ % q->count;

    at = at < q->primaries ? (at + q->first) % q->primaries : at;
    query.request = r->id;
    await_answer(c, r);
    if (r->member[at] == c->view->self && r->worker[at] == c->worker)
        coord_query_serve(c, &(struct asker){0}, &query);
    else if (coord_send(c, r->member[at], r->worker[at],
                        &(struct msg){.kind = MSG_QUERY, .u.QUERY = query}) != 0)
        note_failure(c, r, -ERR_UNAVAILABLE);
}

void coord_query_continue(struct coord *c, struct request *r)
{
    struct buf copies = {0};

    if (c->now_us >= r->deadline_us)
        coord_end_get(c, r, &(struct coord_reply){.status = -ERR_TIMEOUT});
    else if (buf_reserve(&copies, (size_t)r->key.len + r->context.len + r->old.len) == NULL)
        coord_end_get(c, r, &(struct coord_reply){.status = -ERR_NOMEM});
    else
        ask_next(c, r,
                 (struct msg_QUERY){.key = hold_bytes(&c->holds, &r->key, &copies),
                                    .dots = hold_bytes(&c->holds, &r->context, &copies),
                                    .commands = hold_bytes(&c->holds, &r->old, &copies)});
    buf_free(&copies);
}

static void set_targets(struct coord *c, struct request *r, const struct place *place)
{
    uint8_t self;

    coord_note_ring(r, place);
    r->u.query = (struct query){.count = coord_targets(c, place, r, &self),
                                .primaries = place->n,
                                .first = place->self < place->n ? place->self : 0};
}

void coord_query_set_place(struct coord *c, struct request *r, const struct place *place)
{
    struct query *q = &r->u.query;
    uint8_t earlier_count = q->count;
    uint16_t earlier[LIMIT_WALK];

    memcpy(earlier, r->member, earlier_count * sizeof earlier[0]);
    set_targets(c, r, place);
    /* A former replica may be the only one with the version that the read has found. */
    for (uint8_t i = 0; i < earlier_count && q->count < LIMIT_WALK; i++) {
        if (earlier[i] >= c->view->member_count ||
            coord_target_of(r, q->count, earlier[i]) < q->count)
            continue;
        r->member[q->count] = earlier[i];
        r->worker[q->count++] = (uint8_t)coord_worker_at(c, earlier[i], place->partition);
    }
}

static int begin(struct coord *c, uint64_t token, const struct place *place, struct msg_QUERY query)
{
    uint32_t blocks =
        hold_blocks(query.key.len) + hold_blocks(query.dots.len) + hold_blocks(query.commands.len);
    /* A query that waits at this worker needs a second slot. */
    bool has_room = blocks <= c->holds.free && c->table.used < c->table.count / 2;
    struct request *r = has_room ? table_take(&c->table, REQUEST_QUERY) : NULL;

    if (r == NULL)
        return -ERR_BUSY;
    r->asker = (struct asker){.id = token};
    r->start_us = c->now_us;
    r->deadline_us = coord_deadline(c, 0);
    r->key = hold_keep(&c->holds, query.key);
    r->context = hold_keep(&c->holds, query.dots);
    r->old = hold_keep(&c->holds, query.commands);
    set_targets(c, r, place);
    ask_next(c, r, query);
    return 0;
}

bool coord_query_try(struct coord *c, const struct object *object, struct slice request,
                     uint64_t wall_ms, struct resp_out *reply)
{
    struct place place;

    if (!coord_place(c, object->key, &place) || !place.mine || place.self >= place.n)
        return false;
    c->object_of = 0; /* the read may still repair others, and must load its object again */
    return large_command_try(c->large, &place.pos, object, request, wall_ms, reply);
}

/* At the coordinator of a forwarded read. */

static struct kept_try *try_of(struct coord *c, const struct asker *asker)
{
    return &c->tries[(asker->id + 61 * (asker->member * 67ull + asker->worker)) % COORD_TRIES];
}

void coord_query_keep(struct coord *c, const struct asker *asker, struct slice commands)
{
    struct kept_try *kept = try_of(c, asker);

    if (!c->has_tries)
        memset(c->tries, 0, sizeof c->tries);
    c->has_tries = true;
    kept->id = asker->id;
    kept->member = asker->member;
    kept->worker = asker->worker;
    kept->len = commands.len <= COORD_TRY_BYTES ? (uint16_t)commands.len : 0;
    slice_copy(kept->commands, slice_of(commands.data, kept->len));
}

/* The try may invalidate the object's bytes, so *object moves to `copy`. */
static bool try_kept(struct coord *c, struct slice commands, struct slice *object, struct buf *copy,
                     struct resp_out *reply)
{
    if (object->len == 0 || object_open(&c->tried, *object) != 0 ||
        !object_mergeable_is_paged(&c->tried) || buf_append(copy, object->data, object->len) != 0)
        return false;
    *object = buf_slice(copy);
    return object_open(&c->tried, *object) == 0 &&
           coord_query_try(c, &c->tried, commands, c->wall_ms, reply) &&
           resp_len(reply) <= LIMIT_VALUE;
}

void coord_query_tell_read(struct coord *c, const struct asker *asker, struct msg *done)
{
    struct kept_try *kept = try_of(c, asker);
    struct resp_out reply = {0};
    struct buf copy = {0};

    if (!c->has_tries || kept->len == 0 || kept->id != asker->id || kept->member != asker->member ||
        kept->worker != asker->worker) {
        coord_tell(c, asker, done);
        return;
    }
    if (try_kept(c, slice_of(kept->commands, kept->len), &done->u.GET_DONE.object, &copy, &reply))
        done->u.GET_DONE.reply = buf_slice(&reply.buf);
    kept->len = 0;
    coord_tell(c, asker, done);
    resp_free(&reply);
    buf_free(&copy);
}

int coord_query(struct coord *c, uint64_t token, const struct object *object, struct slice request,
                uint64_t now_us, uint64_t wall_ms)
{
    struct buf dots = {0};
    struct place place;

    coord_enter(c, now_us, wall_ms);
    if (request.len > LIMIT_VALUE || !coord_place(c, object->key, &place)) {
        struct coord_reply reply = {.status =
                                        request.len > LIMIT_VALUE ? -ERR_LIMIT : -ERR_UNAVAILABLE};

        coord_answer_get(c, &(struct asker){.id = token}, &reply);
        return 0;
    }
    /* The replica may have a later write that no quorum has yet. An update replicates what it has seen before it replies. */
    if (place.rule->blocking_repair)
        return coord_put(
            c, token,
            &(struct msg_PUT){
                .key = object->key, .value = request, .op = PUT_UPDATE, .flags = PUT_WITH_READS},
            now_us, wall_ms);
    int rc = large_list_dots(object, &dots) != 0 ? -ERR_BUSY : 0;
    struct msg_QUERY query = {.key = object->key, .dots = buf_slice(&dots), .commands = request};

    rc = rc != 0 ? rc : begin(c, token, &place, query);
    buf_free(&dots);
    return rc;
}
