/* Splits a transaction by key, and joins the replies. See transaction_split.h. */
#include "workers/dispatch/transaction_split.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/data/data_request.h"
#include "ipc/resp_split.h"
#include "workers/available/order/call_key.h"
#include "workers/available/order/relaxed.h"
#include "workers/linearizable/database/database.h"

#include <stdlib.h>

/* The event loop sorts the operations, and copies the replies, in one step. */
#define MAX_OPERATIONS  131072u
#define MAX_REPLY_BYTES ((size_t)64 << 20)

#define UPDATE_HEADER 3 /* of data_request_begin() */

/* What one command does with one key. */
struct operation {
    struct slice key;
    uint32_t command;
    uint32_t at, len; /* in `encoded`; after the answer, in `replies` */
    bool writes;
};

/* A range of `by_key`. */
struct update {
    uint32_t first, end;
};

static struct transaction_split *split_of(const struct pending *p)
{
    return (void *)buf_head(&p->index);
}

static struct operation **by_key(const struct transaction_split *split)
{
    return (void *)buf_head(&split->by_key);
}

static struct update update_at(const struct transaction_split *split, uint32_t i)
{
    return ((const struct update *)(void *)buf_head(&split->updates))[i];
}

static uint32_t operation_count(const struct transaction_split *split)
{
    return (uint32_t)(buf_len(&split->operations) / sizeof(struct operation));
}

static void free_split(struct transaction_split *split)
{
    buf_free(&split->index);
    buf_free(&split->operations);
    buf_free(&split->by_key);
    buf_free(&split->updates);
    buf_free(&split->encoded);
    resp_free(&split->replies);
}

static void drop(struct pending *p)
{
    free_split(split_of(p));
}

/* Splitting. */

bool transaction_split_divides(const struct command *c)
{
    return c->last < 0 && (c->flags & CMD_IN_UPDATE || c->key_flags & KEY_RELAXED);
}

static int encode(const struct call *call, uint32_t key, const struct scripts_overlay *scripts,
                  struct buf *out)
{
    const struct command *c = call->command;

    if (c->flags & CMD_SCRIPT) {
        struct buf *script = &call->clients->request;
        int rc = relaxed_encode_script(call, scripts);

        rc = rc != 0 ? rc : buf_append(out, buf_head(script), buf_len(script));
        buf_free(script);
        return rc;
    }
    if (!transaction_split_divides(c))
        return data_request_add_command(out, call->argc, call->argv);
    /* If MSET lacks its last value, every key gets the error for a wrong number of arguments. */
    bool has_value = c->step == 2 && call->argc % 2 == 1;
    const struct slice argv[] = {call->argv[0], call->argv[key], call->argv[key + has_value]};

    return data_request_add_command(out, 2 + has_value, argv);
}

int transaction_split_add(struct transaction_split *split, const struct call *call,
                          const struct scripts_overlay *scripts)
{
    uint32_t key = command_next_key(call->command, call->argc, call->argv, 0);
    int rc;

    ASSERT(key != 0);
    do {
        struct operation o = {call->argv[key], split->commands, (uint32_t)buf_len(&split->encoded),
                              0, command_may_write(call->command)};

        if (operation_count(split) == MAX_OPERATIONS || o.at > 2 * LIMIT_GROUP_REQUEST)
            return -ERR_LIMIT;
        rc = encode(call, key, scripts, &split->encoded);
        o.len = (uint32_t)buf_len(&split->encoded) - o.at;
        rc = rc != 0 ? rc : buf_append(&split->operations, &o, sizeof o);
        key = command_next_key(call->command, call->argc, call->argv, key);
    } while (rc == 0 && key != 0 && transaction_split_divides(call->command));
    split->commands++;
    return rc;
}

/* The operations of one key keep their order. */
static int compare_operations(const void *a, const void *b)
{
    const struct operation *x = *(struct operation *const *)a, *y = *(struct operation *const *)b;
    int order = slice_compare(x->key, y->key);

    return order != 0 ? order : (x > y) - (x < y);
}

static int group_by_key(struct transaction_split *split)
{
    struct operation *all = (void *)buf_head(&split->operations);
    uint32_t count = operation_count(split);
    int rc = 0;

    for (struct operation *o = all; o < all + count; o++)
        if (buf_append(&split->by_key, &o, sizeof(void *)) != 0)
            return -ERR_NOMEM;
    struct operation **sorted = by_key(split);

    qsort(sorted, count, sizeof(void *), compare_operations);
    for (struct update u = {0}; rc == 0 && u.end < count; u.first = u.end) {
        size_t bytes = UPDATE_HEADER;

        while (u.end < count && slice_equal(sorted[u.first]->key, sorted[u.end]->key))
            bytes += sorted[u.end++]->len;
        rc = bytes > LIMIT_VALUE ? -ERR_LIMIT : buf_append(&split->updates, &u, sizeof u);
    }
    return rc;
}

/* Joining. */

static bool writes(const struct transaction_split *split, struct update u)
{
    for (uint32_t i = u.first; i < u.end; i++)
        if (by_key(split)[i]->writes)
            return true;
    return false;
}

static void take_answer(struct pending *p, uint32_t part, const struct coord_reply *answer,
                        struct resp_out *out)
{
    struct transaction_split *split = split_of(p);
    struct resp_out *replies = &split->replies;
    struct update u = update_at(split, part);
    struct slice reply = answer->context;
    size_t start = resp_len(replies);
    int rc = answer->status;
    bool executed = rc == 0 && !slice_has_prefix(reply, slice_str("-"));

    (void)out;
    if (rc == 0)
        p->counted |= database_take_trailers(p->conn->clients, p, &reply);
    if (rc != 0)
        call_status(p, answer, replies);
    else if (start + reply.len > MAX_REPLY_BYTES)
        resp_error(
            replies,
            executed && writes(split, u)
                ? "UNKNOWN the command was executed, but its reply exceeds maximum allowed size"
                : "ERR reply exceeds maximum allowed size; nothing was changed");
    else
        resp_raw(replies, reply.data, reply.len);
    if (replies->failed)
        return;
    p->early_bytes = resp_len(replies);
    reply = slice_of(buf_head(&replies->buf) + start, resp_len(replies) - start);
    struct slice rest = reply;
    bool succeeded = resp_split_array(&rest, &(uint64_t){0});
    bool may_take_effect =
        !(answer->flags & PUT_UNHEARD) &&
        (rc == -ERR_NOQUORUM || rc == -ERR_NOPRIMARIES || rc == -ERR_TIMEOUT || rc == -ERR_UNKNOWN);

    if (!executed && (split->failure == NULL || may_take_effect))
        split->failure = by_key(split)[u.first];
    for (uint32_t i = u.first; i < u.end; i++) {
        split->has_written |= executed && by_key(split)[i]->writes;
        replies->failed |= succeeded && !resp_split_reply(&rest, &reply);
        by_key(split)[i]->at = (uint32_t)(reply.data - buf_head(&replies->buf));
        by_key(split)[i]->len = (uint32_t)reply.len;
    }
}

static struct slice reply_of(const struct transaction_split *split, const struct operation *o)
{
    return slice_of(buf_head(&split->replies.buf) + o->at, o->len);
}

/* The reply of one command: the first error, the sum of its counts, the list of its values, or OK. */
static void join_replies(const struct transaction_split *split, const struct operation *o,
                         uint32_t count, struct resp_out *out)
{
    struct slice reply;
    int64_t sum = 0, n;

    for (uint32_t i = 0; i < count; i++) {
        reply = reply_of(split, &o[i]);
        if (count == 1 || slice_has_prefix(reply, slice_str("-"))) {
            resp_raw(out, reply.data, reply.len);
            return;
        }
        sum += resp_split_integer(reply, &n) ? n : 0;
    }
    reply = reply_of(split, o);
    if (resp_split_integer(reply, &n)) {
        resp_integer(out, sum);
    } else if (resp_split_array(&reply, &(uint64_t){0})) {
        resp_array(out, count);
        for (uint32_t i = 0; i < count; i++) {
            reply = reply_of(split, &o[i]);
            out->failed |= !resp_split_array(&reply, &(uint64_t){0});
            resp_raw(out, reply.data, reply.len);
        }
    } else {
        resp_ok(out);
    }
}

static void finish(struct pending *p, struct resp_out *out)
{
    struct transaction_split split = *split_of(p);
    const struct operation *all = (void *)buf_head(&split.operations);
    struct resp_out joined = {.failed = split.replies.failed};
    uint32_t count = operation_count(&split);

    resp_array(&joined, split.commands);
    for (uint32_t first = 0, end = 0; !joined.failed && end < count; first = end) {
        while (end < count && all[end].command == all[first].command)
            end++;
        join_replies(&split, all + first, end - first, &joined);
    }
    buf_free(&p->index);
    p->index = split.index;
    split.index = (struct buf){0};
    p->drop = NULL;
    p->early_bytes = 0;
    bool fails = !joined.failed && split.failure != NULL && !split.has_written;
    struct slice reply = fails ? reply_of(&split, split.failure) : buf_slice(&joined.buf);

    if (joined.failed)
        call_status(p, &(struct coord_reply){.status = -ERR_UNKNOWN}, out);
    else
        split.answer(p, 0, &(struct coord_reply){.object = reply}, out);
    resp_free(&joined);
    free_split(&split);
}

/* Sending. */

struct pending *transaction_split_begin(struct call *exec, struct transaction_split *split,
                                        int added)
{
    struct buf state = {0};
    int rc = added != 0 ? added : group_by_key(split);

    rc = rc != 0 ? rc : buf_append(&state, split, sizeof *split);
    if (rc != 0) {
        free_split(split);
        if (rc == -ERR_NOMEM)
            call_error(exec, "ERR out of memory");
        else
            call_errorf(exec,
                        "ERR transaction exceeds maximum allowed size (in database 0, %u key "
                        "arguments, and %u bytes for each key): split it up",
                        MAX_OPERATIONS, LIMIT_VALUE);
        return NULL;
    }
    uint32_t count = (uint32_t)(buf_len(&split->updates) / sizeof(struct update));
    struct pending *p = call_many(exec, count, true, take_answer, finish);

    buf_free(&p->index);
    p->index = state;
    p->drop = drop;
    return p;
}

enum call_result transaction_split_send(struct call *exec)
{
    struct pending *p = exec->conn->gather;
    const struct transaction_split *split = split_of(p);
    uint8_t options = exec->conn->out.protocol | database_trailer_options(exec);
    enum call_result result = CALL_DONE;
    struct buf request = {0};

    while (result == CALL_DONE && p->issued < p->count) {
        struct update u = update_at(split, p->issued);
        struct operation **o = by_key(split);

        buf_clear(&request);
        int rc = data_request_begin(&request, DATA_REQUEST_EXEC, options, 0);

        for (uint32_t i = u.first; rc == 0 && i < u.end; i++)
            rc = buf_append(&request, buf_head(&split->encoded) + o[i]->at, o[i]->len);
        struct msg_PUT put = {
            .key = o[u.first]->key, .value = buf_slice(&request), .op = PUT_UPDATE};

        if (rc == 0)
            result = call_part_put(exec, p, &put);
        else
            take_answer(p, p->issued++, &(struct coord_reply){.status = rc}, NULL);
    }
    buf_free(&request);
    return result == CALL_DONE ? call_many_issued(exec, p) : CALL_AGAIN;
}
