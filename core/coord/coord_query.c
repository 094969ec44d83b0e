/* Reads of large collections. See coord_query.h. Runs in workers and in the simulator. */
#include "core/coord/coord_query.h"

#include "base/number.h"
#include "core/coord/coord_cold.h"
#include "core/coord/large_command.h"
#include "core/coord/large_impl.h"
#include "core/update/update.h"

#define DOT_BYTES     16
#define PULL_TIMEOUTS 30 /* so long a query waits for the replicas to fetch each other's pages */

int coord_query_list_dots(const struct object *o, struct buf *dots)
{
    uint8_t bytes[DOT_BYTES];
    struct sibling s;
    int rc = 0;

    for (size_t cursor = 0; rc == 0 && object_next(o, &cursor, &s);) {
        store_le64(store_le64(bytes, s.dot.vnode), s.dot.n);
        rc = buf_append(dots, bytes, sizeof bytes);
    }
    return rc;
}

bool coord_query_covers(const struct object *o, struct slice dots)
{
    for (struct slice dot; slice_take(&dots, DOT_BYTES, &dot);)
        if (!causal_covers(&o->causal, (struct dot){load_le64(dot.data), load_le64(dot.data + 8)}))
            return false;
    return true;
}

/* At the replica. */

int coord_query_execute(struct update_key *key, struct slice request, uint64_t seed,
                        struct resp_out *reply)
{
    /* After a failure of the commands, the reply is its error. */
    update_execute(key, 1, request, false, key->state.write.now_ms, seed, reply);
    if (buf_len(&reply->buf) > LIMIT_MERGEABLE_JOINED)
        update_reply_too_large(&key->state, reply, -ERR_LIMIT);
    return key->state.error;
}

static int execute(struct coord *c, const struct place *place, const struct msg_QUERY *m,
                   struct resp_out *reply)
{
    struct page_store store = large_store(c, &place->pos);
    struct update_key key = {.name = m->key};
    struct buf copy = {0};
    bool timed = c->host.now_ns != NULL && update_wants_time(m->commands, LIMIT_VALUE);
    uint64_t started_ns = timed ? c->host.now_ns() : 0;
    int rc = large_detach(c, &place->pos, &copy);

    rc = rc != 0 ? rc : large_load_state(c, &store, false, &key.state);
    key.state.write.now_ms = c->wall_ms;
    rc = rc != 0 ? rc : large_command_begin(&key, m->commands);
    rc = rc != 0 ? rc : coord_query_execute(&key, m->commands, rand_next(&c->large->rand), reply);
    if (rc != 0)
        rc = large_command_fail(c, &place->pos, &key, m->commands, rc);
    if (rc == 0 && timed)
        update_reply_time(m->commands, c->host.now_ns() - started_ns, reply);
    mergeable_free(&key.state);
    buf_free(&copy);
    return rc == 0 && reply->failed ? -ERR_NOMEM : rc;
}

static bool is_catching_up(const struct coord *c, const struct position *pos)
{
    const struct large_key *k = large_find(c, pos);

    return k != NULL && (k->pull != NULL || k->rewrite != NULL);
}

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
    struct large_command *done = large_command_result(c, &place.pos, m->commands, 0);

    if (done != NULL) {
        *reply = &done->update.reply;
        return done->status;
    }
    int rc = coord_cold_load(c, place.partition, &place.pos, m->key, &own);

    rc = rc != 0 ? rc : object_open(&c->mine, own);
    if (rc == -ERR_NOTFOUND ||
        (rc == 0 && !coord_query_covers(&c->mine, m->dots) && !COORD_BUG(QUERY_BEHIND)))
        return is_catching_up(c, &place.pos) ? LARGE_LACKS_PAGES : -ERR_BEHIND;
    return rc != 0 ? rc : execute(c, &place, m, *reply);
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
    int rc = serve(c, m, &reply);
    bool deferred =
        rc == -ERR_COLD &&
        (rc = coord_cold_defer(c, asker, &(struct cold){.kind = COLD_QUERY, .query = *m},
                               coord_deadline(c, 0))) == 0;
    struct msg_QUERY_DONE answer = {
        .request = m->request, .status = (uint32_t)-rc, .reply = buf_slice(&reply->buf)};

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

static int begin(struct coord *c, uint64_t token, const struct place *place, struct msg_QUERY query)
{
    uint32_t blocks =
        hold_blocks(query.key.len) + hold_blocks(query.dots.len) + hold_blocks(query.commands.len);
    /* A query that waits at this worker needs a second slot. */
    bool has_room = blocks <= c->holds.free && c->table.used < c->table.count / 2;
    struct request *r = has_room ? table_take(&c->table, REQUEST_QUERY) : NULL;
    uint8_t self;

    if (r == NULL)
        return -ERR_BUSY;
    r->asker = (struct asker){.id = token};
    r->start_us = c->now_us;
    r->deadline_us = coord_deadline(c, 0);
    r->key = hold_keep(&c->holds, query.key);
    r->context = hold_keep(&c->holds, query.dots);
    r->old = hold_keep(&c->holds, query.commands);
    r->u.query = (struct query){.count = coord_targets(c, place, r, &self),
                                .primaries = place->n,
                                .first = place->self < place->n ? place->self : 0};
    ask_next(c, r, query);
    return 0;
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
    int rc = coord_query_list_dots(object, &dots) != 0 ? -ERR_BUSY : 0;
    struct msg_QUERY query = {.key = object->key, .dots = buf_slice(&dots), .commands = request};

    rc = rc != 0 ? rc : begin(c, token, &place, query);
    buf_free(&dots);
    return rc;
}
