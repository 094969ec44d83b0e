/* Reads of hashes, sets and sorted sets in the available database. A read fetches the objects of its keys with a quorum. Then:
 *
 *   no key is paged         it runs here
 *   its only key is paged   it runs at the read's coordinator if it is short and the pages are at hand, or else as a query
 *                           (core/available/coord/coord_query.h)
 *   otherwise               it copies members from the replicas, and runs here (combine.h)
 *
 * p->index is a struct read and then the request. p->parts has the objects that were found. */
#include "base/err.h"
#include "core/available/coord/coord_query.h"
#include "core/available/object/object_mergeable.h"
#include "core/available/update/update.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_request.h"
#include "workers/available/handlers/cmd_mergeable.h"
#include "workers/available/handlers/combine.h"
#include "workers/available/order/call_key.h"
#include "workers/available/order/database_update.h"
#include "workers/available/order/key_order.h"
#include "workers/linearizable/database/database.h"

#include <stdlib.h>

#define REQUEST_HEADER 2 /* kind and protocol */
#define PART_PAUSE     1 /* a query is part 0 */

struct combining {
    struct combine *combine;
    struct clients *clients; /* the connection may go first */
    int outcome;             /* of the last step */

    /* A paused step counts as a request, which this timer answers at the step's end. */
    struct loop_timer timer;
    uint64_t token;
};

struct read {
    uint32_t answers; /* of the quorum reads */
    bool paged;
    struct combining *combining;
};

static struct read *read_of(const struct pending *p)
{
    return (struct read *)(void *)buf_head(&p->index);
}

static struct slice request_of(const struct pending *p)
{
    return slice_of(read_of(p) + 1, buf_len(&p->index) - sizeof(struct read));
}

static void note_status(struct pending *p, int status)
{
    call_part_failed(p, &(struct coord_reply){.status = status});
}

/* The last step of every read. */
static void send_reply(struct pending *p, struct slice reply, struct resp_out *out)
{
    if (p->count > 1)
        key_order_allow_writes(p->conn);
    if (p->too_large)
        conn_refuse_reply(p->conn, out);
    else if (p->failed && p->error.status == -ERR_LIMIT)
        call_fail(p, out, DATA_TOO_MUCH);
    else if (p->failed)
        call_status(p, &p->error, out);
    else
        database_update_answer(p, 0, &(struct coord_reply){.context = reply}, out);
    resp_clear(&p->parts);
}

/* Name the first keys, in their order for update_execute(). */
static int name_keys(const struct pending *p, struct update_key *keys, uint32_t count)
{
    struct slice request = request_of(p);
    struct slice rest = slice_of(request.data + REQUEST_HEADER, request.len - REQUEST_HEADER);
    struct buf words = {0};
    uint32_t argc, i = 0;
    int rc = data_request_take_command(&rest, &words, &argc);
    const struct slice *argv = (const struct slice *)(const void *)buf_head(&words);

    for (uint32_t k = 0; rc == 0 && k < count; k++) {
        i = command_next_key(command_at(p->command), argc, argv, i);
        keys[k].name = argv[i];
    }
    buf_free(&words);
    qsort(keys, count, sizeof *keys, update_compare_keys);
    return rc;
}

/* No paged key. */

static int load_keys(const struct pending *p, struct update_key *keys)
{
    struct clients *c = p->conn->clients;
    struct slice rest = buf_slice(&p->parts.buf), encoded;
    uint64_t cells = 0;
    int rc = 0;

    while (rc == 0 && object_cut(&rest, &encoded) && (rc = object_open(&c->object, encoded)) == 0) {
        struct update_key *key = bsearch(&(struct update_key){.name = c->object.key}, keys,
                                         p->count, sizeof *keys, update_compare_keys);

        if (key == NULL)
            return -ERR_CORRUPT;
        mergeable_free(&key->state); /* a key may be named twice */
        rc = object_mergeable_load(&c->object, c->engine->wall_ms, &key->state);
        cells += key->state.cell_count;
        if (p->count > 1 && cells > COMBINE_MEMBERS)
            return -ERR_LIMIT;
    }
    return rc == 0 && rest.len > 0 ? -ERR_CORRUPT : rc;
}

static int evaluate(struct pending *p, struct resp_out *reply)
{
    const struct engine *e = p->conn->clients->engine;
    struct slice request = request_of(p);
    struct update_key *keys = calloc(p->count + 1, sizeof *keys);

    if (keys == NULL)
        return -ERR_NOMEM;
    int rc = name_keys(p, keys, p->count);

    rc = rc != 0 ? rc : load_keys(p, keys);
    if (rc == 0) /* after a failure, the reply is its error */
        (void)update_execute(keys, p->count, request, false, e->wall_ms,
                             e->now_us ^ p->conn->clients->stats.commands << 32 ^ (uintptr_t)p,
                             reply);
    for (uint32_t i = 0; i < p->count; i++)
        mergeable_free(&keys[i].state);
    free(keys);
    return rc;
}

static void finish_inline(struct pending *p, struct resp_out *out)
{
    struct resp_out reply;

    resp_init(&reply);
    if (!p->failed)
        note_status(p, evaluate(p, &reply));
    send_reply(p, buf_slice(&reply.buf), out);
    resp_free(&reply);
}

/* One paged key. The replica's reply replaces the object. */

static void take_reply(struct pending *p, uint32_t part, const struct coord_reply *answer,
                       struct resp_out *out)
{
    (void)part;
    if (call_part_failed(p, answer))
        return;
    buf_clear(&out->buf);
    note_status(p, buf_append(&out->buf, answer->context.data, answer->context.len));
}

static void finish_paged(struct pending *p, struct resp_out *out)
{
    send_reply(p, buf_slice(&p->parts.buf), out);
}

static void begin_paged(struct pending *p, const struct object *o)
{
    const struct engine *e = p->conn->clients->engine;
    struct resp_out reply;

    resp_init(&reply);
    p->answer = take_reply;
    p->finish = finish_paged;
    if (coord_query_try(e->coord, o, request_of(p), e->wall_ms, &reply))
        take_reply(p, 0, &(struct coord_reply){.context = buf_slice(&reply.buf)}, &p->parts);
    else
        note_status(p, key_order_query(p, o->key, o->encoded, request_of(p)));
    resp_free(&reply);
}

/* Several keys, of which some are paged. */

static void drop_combine(struct pending *p)
{
    struct combining *s = read_of(p)->combining;

    loop_disarm(s->clients->loop, &s->timer);
    combine_close(s->combine);
    free(s);
    p->drop = NULL;
    p->early_bytes = 0;
}

static void resume_combine(void *arg)
{
    struct pending *p = arg;
    struct combining *s = read_of(p)->combining;
    struct loop *loop = s->clients->loop;

    if (p->conn != NULL && (s->outcome = combine_resume(s->combine)) == COMBINE_PAUSED)
        loop_arm(loop, &s->timer, loop_now_us(loop) + 1, resume_combine, p);
    else
        clients_reply(s->clients, s->token, &(struct coord_reply){0});
}

/* As in key_order_query(), the request that has just been answered has left room. */
static void pause_combine(struct pending *p, struct combining *s)
{
    s->token = pending_request(&s->clients->pending, p, PART_PAUSE);
    p->conn->in_flight++;
    p->conn->reads += p->read;
    loop_arm(s->clients->loop, &s->timer, loop_now_us(s->clients->loop) + 1, resume_combine, p);
}

static void continue_combine(struct pending *p, uint32_t part, const struct coord_reply *answer,
                             struct resp_out *out)
{
    struct combining *s = read_of(p)->combining;

    (void)out;
    if (call_part_failed(p, answer))
        return;
    if (part != PART_PAUSE)
        s->outcome = combine_step(s->combine, answer->context);
    p->early_bytes = combine_bytes(s->combine);
    conn_check_parts(p);
    if (s->outcome < 0) {
        note_status(p, s->outcome);
    } else if (!p->failed && s->outcome == COMBINE_PAUSED) {
        pause_combine(p, s);
    } else if (!p->failed && s->outcome == COMBINE_ASKS) {
        struct combine_query query = combine_query(s->combine);

        note_status(p, key_order_query(p, query.key, query.object, query.request));
    }
}

static void finish_combine(struct pending *p, struct resp_out *out)
{
    struct resp_out reply = {0};

    if (!p->failed)
        reply = combine_take_reply(read_of(p)->combining->combine);
    drop_combine(p);
    send_reply(p, buf_slice(&reply.buf), out);
    resp_free(&reply);
}

static void begin_combine(struct pending *p)
{
    struct clients *c = p->conn->clients;
    struct update_key first = {0};
    int rc = name_keys(p, &first, 1);
    struct combine_setup setup = {.request = request_of(p),
                                  .first_key = first.name,
                                  .key_flags = command_at(p->command)->key_flags,
                                  .keys = p->count,
                                  .objects = buf_slice(&p->parts.buf),
                                  .scratch = &c->object,
                                  .now_ms = c->engine->wall_ms};
    struct combining *s = read_of(p)->combining = calloc(1, sizeof *s);

    if (s == NULL) {
        note_status(p, -ERR_NOMEM);
        return;
    }
    s->clients = c;
    p->answer = continue_combine;
    p->finish = finish_combine;
    p->drop = drop_combine;
    rc = rc != 0 ? rc : combine_open(&setup, &s->combine);
    continue_combine(p, 0, &(struct coord_reply){.status = rc}, NULL);
}

/* The quorum reads. */

static int keep_object(struct pending *p, struct slice encoded)
{
    struct object *o = &p->conn->clients->object;
    struct buf *kept = &p->parts.buf;
    int rc = buf_append(kept, encoded.data, encoded.len);

    if (rc == 0)
        rc = object_open(o, slice_of(buf_head(kept) + buf_len(kept) - encoded.len, encoded.len));
    if (rc != 0)
        return rc;
    read_of(p)->paged |= object_mergeable_is_paged(o);
    if (p->count == 1)
        return 0;
    if (buf_len(&p->parts.buf) > LIMIT_DATA_READ)
        return -ERR_LIMIT;
    conn_check_parts(p);
    return 0;
}

static void take_object(struct pending *p, uint32_t part, const struct coord_reply *answer,
                        struct resp_out *out)
{
    (void)part, (void)out;
    if (p->failed || call_part_failed(p, answer))
        return;
    if (answer->context.len > 0) {
        p->finish = finish_paged;
        take_reply(p, 0, answer, &p->parts);
        return;
    }
    if (answer->object.len > 0)
        note_status(p, keep_object(p, answer->object));
    if (p->failed || ++read_of(p)->answers < p->count || !read_of(p)->paged)
        return;
    if (p->count == 1)
        begin_paged(p, &p->conn->clients->object);
    else
        begin_combine(p);
}

static void begin_read(const struct call *call, struct pending *p)
{
    uint8_t options = DATA_REQUEST_COUNTS | database_trailer_options(call);
    int rc = buf_append(&p->index, &(struct read){0}, sizeof(struct read));

    note_status(p, rc != 0 ? rc : cmd_mergeable_encode(call, options, &p->index));
    if (p->count > 1)
        key_order_delay_writes(call->conn);
}

enum call_result cmd_mergeable_read_with(struct call *call, pending_finish_fn *finish)
{
    const struct command *c = call->command;
    bool first = call->conn->gather == NULL;
    uint32_t count = 0, k = 0;

    for (uint32_t i = 0; first && (i = command_next_key(c, call->argc, call->argv, i)) != 0;
         count++)
        if (!call_key_ok(call, call->argv[i]))
            return CALL_DONE;
    struct pending *p = call_many(call, count, false, take_object, finish);

    if (first)
        begin_read(call, p);
    struct slice commands = p->count == 1 && !p->failed ? request_of(p) : slice_of(NULL, 0);

    for (uint32_t i = 0; !p->failed && (i = command_next_key(c, call->argc, call->argv, i)) != 0;)
        if (k++ == p->issued &&
            call_part_get(call, p, &(struct msg_GET){.key = call->argv[i], .commands = commands}) ==
                CALL_AGAIN)
            return CALL_AGAIN;
    p->issued = p->count; /* after a failure the remaining keys are not read */
    return call_many_issued(call, p);
}

enum call_result cmd_mergeable_read(struct call *call)
{
    return cmd_mergeable_read_with(call, finish_inline);
}
