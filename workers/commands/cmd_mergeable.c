/* Commands on counters, hashes, sets and sorted sets in the available database. A write runs at the key's
 * coordinator. A read fetches its keys and runs here. Both run core/update. */
#include "base/check.h"
#include "base/err.h"
#include "base/varint.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_request.h"
#include "core/object/object_mergeable.h"
#include "core/protocol.h"
#include "core/update/update.h"
#include "workers/commands/cmd.h"
#include "workers/database/database.h"

#include <stdio.h>
#include <stdlib.h>

#define REQUEST_HEADER 2 /* kind and protocol */
#define REQUEST_KEEP   ((size_t)64 << 10)
#define READ_CELLS     (16 * LIMIT_MERGEABLE_CELLS) /* decoded for one read of several keys */

/* Refusals. */

/* The index of an option that makes the write depend on one order of writes, or 0. */
static uint32_t condition_of(const struct call *call)
{
    bool zadd = call->command->flags & CMD_ZADD_OPTIONS;

    for (uint32_t i = zadd ? 2 : 3;
         i < call->argc && (zadd || call->command->flags & CMD_SET_OPTIONS); i++) {
        bool compares =
            call_is(call, i, zadd ? "gt" : "ifeq") || call_is(call, i, zadd ? "lt" : "ifne");

        if (call_is(call, i, "nx") || call_is(call, i, "xx") ||
            (compares && (!zadd || call->engine->protocol < PROTOCOL_PAGED_COLLECTIONS)))
            return i;
        if (zadd && !compares && !call_is(call, i, "ch") && !call_is(call, i, "incr"))
            break;
    }
    return 0;
}

const char *cmd_mergeable_unavailable(const struct engine *e, struct slice key)
{
    int rc = e->check_mergeable != NULL ? e->check_mergeable(e->arg, key) : 0;

    return rc == 0              ? NULL
           : rc == -ERR_VERSION ? "database 0 has mergeable types only when all members speak "
                                  "protocol 3"
                                : "mergeable_types is off for this key";
}

const char *cmd_mergeable_refusal(const struct call *call, char text[CALL_ERROR_SIZE])
{
    const struct command *c = call->command;
    uint32_t option = condition_of(call);
    char title[COMMAND_NAME_SIZE];
    const char *why = NULL;

    if (option != 0) {
        snprintf(text, CALL_ERROR_SIZE,
                 "ERR %s with %.*s is not supported: database 0 is not linearizable; %s",
                 command_title(c, title), (int)call->argv[option].len, call->argv[option].data,
                 database_advice(call->engine));
        return text;
    }
    for (uint32_t i = 0; why == NULL && (i = command_next_key(c, call->argc, call->argv, i)) != 0;)
        why = cmd_mergeable_unavailable(call->engine, call->argv[i]);
    if (why == NULL)
        return NULL;
    snprintf(text, CALL_ERROR_SIZE, "ERR %s is not supported: %s; %s", command_title(c, title), why,
             database_advice(call->engine));
    return text;
}

bool cmd_mergeable_runs(const struct call *call)
{
    return call->command->flags & (CMD_MERGEABLE | CMD_IN_UPDATE) && condition_of(call) == 0;
}

/* Writes. */

static int encode(const struct call *call, uint8_t options, struct buf *request)
{
    int rc =
        data_request_begin(request, DATA_REQUEST_COMMAND, call->conn->out.protocol | options, 0);

    return rc != 0 ? rc : data_request_add_command(request, call->argc, call->argv);
}

static void pass_reply(struct pending *p, struct slice reply, struct resp_out *out)
{
    p->counted = database_take_trailers(p->conn->clients, p, &reply);
    database_count_reply(p, command_at(p->command), p->argc, reply);
    resp_raw(out, reply.data, reply.len);
}

void cmd_mergeable_answer(struct pending *p, uint32_t part, const struct coord_reply *answer,
                          struct resp_out *out)
{
    (void)part;
    if (answer->status != 0)
        call_status(p, answer, out);
    else
        pass_reply(p, answer->context, out);
}

enum call_result cmd_mergeable_send(struct call *call, struct slice key, int encoded,
                                    pending_answer_fn *answer, int64_t arg0, struct buf *index)
{
    struct buf *request = &call->clients->request;
    struct msg_PUT put = {.key = key, .value = buf_slice(request), .op = PUT_UPDATE};
    enum call_result result;

    if (encoded == -ERR_NOMEM)
        result = call_error(call, "ERR out of memory");
    else if (encoded != 0 || put.value.len > LIMIT_VALUE)
        result = call_errorf(
            call, "ERR command exceeds maximum allowed size (%u bytes in database 0); %s",
            LIMIT_VALUE, database_advice(call->engine));
    else
        result = call_put_indexed(call, &put, answer, arg0, index);
    buf_clear(request);
    buf_shrink(request, REQUEST_KEEP);
    return result;
}

enum call_result cmd_mergeable_write(struct call *call)
{
    char text[CALL_ERROR_SIZE];
    const char *refusal = cmd_mergeable_refusal(call, text);

    if (refusal != NULL)
        return call_refuse(call, refusal);
    if (!call_key_ok(call, call->argv[1]))
        return CALL_DONE;
    return cmd_mergeable_send(call, call->argv[1],
                              encode(call, database_trailer_options(call), &call->clients->request),
                              cmd_mergeable_answer, 0, &(struct buf){0});
}

/* Reads. p->index is the request, and p->parts has the objects that were found. */

static void take_object(struct pending *p, uint32_t part, const struct coord_reply *answer,
                        struct resp_out *out)
{
    (void)part;
    if (p->failed || call_part_failed(p, answer) || answer->object.len == 0)
        return;
    if (buf_append(&out->buf, answer->object.data, answer->object.len) != 0)
        call_part_failed(p, &(struct coord_reply){.status = -ERR_NOMEM});
    if (p->count == 1)
        return;
    if (buf_len(&out->buf) > LIMIT_DATA_READ)
        call_part_failed(p, &(struct coord_reply){.status = -ERR_LIMIT});
    else
        conn_check_parts(p);
}

/* Name the keys, in their order for update_execute(). */
static int name_keys(const struct pending *p, struct slice request, struct update_key *keys)
{
    struct slice rest = slice_of(request.data + REQUEST_HEADER, request.len - REQUEST_HEADER);
    struct buf words = {0};
    uint32_t argc, i = 0;
    int rc = data_request_take_command(&rest, &words, &argc);
    const struct slice *argv = (const struct slice *)(const void *)buf_head(&words);

    for (uint32_t k = 0; rc == 0 && k < p->count; k++) {
        i = command_next_key(command_at(p->command), argc, argv, i);
        keys[k].name = argv[i];
    }
    buf_free(&words);
    qsort(keys, p->count, sizeof *keys, update_compare_keys);
    return rc;
}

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
        if (p->count > 1 && cells > READ_CELLS)
            return -ERR_LIMIT;
    }
    return rc == 0 && rest.len > 0 ? -ERR_CORRUPT : rc;
}

static int evaluate(struct pending *p, struct resp_out *reply)
{
    const struct engine *e = p->conn->clients->engine;
    struct slice request = buf_slice(&p->index);
    struct update_key *keys = calloc(p->count + 1, sizeof *keys);

    if (keys == NULL)
        return -ERR_NOMEM;
    int rc = name_keys(p, request, keys);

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

static void finish_read(struct pending *p, struct resp_out *out)
{
    struct resp_out reply;

    resp_init(&reply);
    if (!p->failed)
        call_part_failed(p, &(struct coord_reply){.status = evaluate(p, &reply)});
    if (p->too_large)
        conn_refuse_reply(p->conn, out);
    else if (p->failed && p->count > 1 && p->error.status == -ERR_LIMIT)
        call_fail(p, out, DATA_TOO_MUCH);
    else if (p->failed)
        call_status(p, &p->error, out);
    else
        pass_reply(p, buf_slice(&reply.buf), out);
    resp_free(&reply);
    resp_clear(&p->parts);
}

enum call_result cmd_mergeable_read(struct call *call)
{
    const struct command *c = call->command;
    bool first = call->conn->gather == NULL;
    uint32_t count = 0, k = 0;

    for (uint32_t i = 0; first && (i = command_next_key(c, call->argc, call->argv, i)) != 0;
         count++)
        if (!call_key_ok(call, call->argv[i]))
            return CALL_DONE;
    struct pending *p = call_many(call, count, false, take_object, finish_read);

    if (first)
        call_part_failed(
            p, &(struct coord_reply){.status = encode(call, DATA_REQUEST_COUNTS, &p->index)});
    for (uint32_t i = 0; !p->failed && (i = command_next_key(c, call->argc, call->argv, i)) != 0;)
        if (k++ == p->issued &&
            call_part_get(call, p, &(struct msg_GET){.key = call->argv[i]}) == CALL_AGAIN)
            return CALL_AGAIN;
    p->issued = p->count; /* after a failure the remaining keys are not read */
    return call_many_issued(call, p);
}

enum call_result cmd_data(struct call *call)
{
    if (!(call->command->flags & CMD_MERGEABLE))
        return cmd_linearizable_only(call);
    char text[CALL_ERROR_SIZE];

    if (call->command->flags & CMD_WRITE)
        return cmd_mergeable_write(call);
    const char *refusal = call->conn->gather == NULL ? cmd_mergeable_refusal(call, text) : NULL;

    return refusal != NULL ? call_refuse(call, refusal) : cmd_mergeable_read(call);
}
