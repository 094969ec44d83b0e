/* Batches of pipelined commands on one mergeable key. See update_batch.h. */
#include "workers/available/order/update_batch.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/data/data_timing.h"
#include "workers/available/order/key_order.h"
#include "workers/available/order/key_order_impl.h"
#include "workers/client/call.h"

/* A batch's token is this plus its key's index. It lies between those of the pending table and those of read_share.c. */
#define FIRST_TOKEN (1u << 30)

#define BATCH_OPTIONS (2 | DATA_REQUEST_TIMES_LONG | DATA_REQUEST_TIMES_ALL)

struct slice update_batch_encode(const struct call *call, const struct key_use *use,
                                 const struct pending *p)
{
    struct buf *out = &call->clients->order->batch;
    uint64_t flags = call->command->flags;

    /* SET and its relatives can choose their own quorums, and need no read. */
    if (use->first == NULL || use->last->request.len == 0 || p->count > 1 ||
        !(flags & (CMD_MERGEABLE | CMD_IN_UPDATE)) || flags & CMD_LARGE_VALUES)
        return slice_of(NULL, 0);
    size_t bytes = 0;

    for (uint32_t i = 0; i < call->argc; i++)
        bytes += 1 + call->argv[i].len;
    buf_clear(out);
    if (bytes > UPDATE_BATCH_BYTES ||
        data_request_begin(out, DATA_REQUEST_COMMAND,
                           call->conn->out.protocol | DATA_REQUEST_COUNTS, 0) != 0 ||
        data_request_add_command(out, call->argc, call->argv) != 0)
        return slice_of(NULL, 0);
    return buf_slice(out);
}

/* Sending. */

static bool may_join(const struct key_wait *first, const struct key_wait *w)
{
    const struct pending *p = w->pending;

    /* A queue is found by the hash of its key. */
    if (w->request.len == 0 || !slice_equal(first->put.key, w->write ? w->put.key : w->get.key))
        return false;
    /* In an update, EXPIRE would resolve the siblings of a plain string. A mergeable command either proves that the key is no
     * such string, or ends the batch with its error. A transaction proves nothing, so the next single write begins a new batch. */
    if (w->write && first->request.data[0] == DATA_REQUEST_EXEC &&
        w->request.data[0] != DATA_REQUEST_EXEC)
        return false;
    return !p->read || p->conn == NULL || !conn_output_full(p->conn, p);
}

static uint32_t batch_length(const struct key_wait *first)
{
    uint32_t count = 0, length = 0;
    size_t bytes = 0;

    for (const struct key_wait *w = first; w != NULL && may_join(first, w); w = w->next) {
        bytes += w->request.len;
        if (++count > first->batch_limit || bytes > UPDATE_BATCH_BYTES)
            break;
        if (w->write)
            length = count;
    }
    return length;
}

/* Returns the number of requests that were still in the batch. */
static uint32_t dissolve(struct key_use *use)
{
    uint32_t count = 0;

    for (struct key_wait *w = use->first; w != NULL && w->in_batch; w = w->next, count++)
        w->in_batch = false;
    return count;
}

static int assemble(struct clients *c, struct key_use *use, uint32_t length, struct msg_PUT *put)
{
    struct buf *out = &c->order->batch;
    struct key_wait *w = use->first;
    size_t key_len = w->put.key.len;

    /* The key is copied too, because an immediate answer frees the requests. */
    buf_clear(out);
    int rc = buf_append(out, w->put.key.data, key_len);

    rc = rc != 0 ? rc : data_request_begin(out, DATA_REQUEST_BATCH, BATCH_OPTIONS, 0);
    for (uint32_t i = 0; rc == 0 && i < length; i++, w = w->next) {
        rc = buf_append_string(out, w->request);
        w->in_batch = true;
        w->pending->started_us = c->engine->now_us;
        if (!w->write)
            put->flags |= PUT_WITH_READS;
    }
    if (rc != 0)
        return rc;
    put->key = slice_of(buf_head(out), key_len);
    put->value = slice_of(buf_head(out) + key_len, buf_len(out) - key_len);
    return 0;
}

int update_batch_send(struct clients *c, struct key_use *use)
{
    const struct engine *e = c->engine;
    struct msg_PUT put = {.op = PUT_UPDATE};
    uint64_t token = FIRST_TOKEN + (uint64_t)(use - c->order->use);

    ASSERT(use->in_turn && key_wait_is_update(use->first) && !use->first->in_batch);
    if (use->running > 0)
        return -ERR_NOTFOUND;
    uint32_t length = batch_length(use->first);

    if (length < 2 || assemble(c, use, length, &put) != 0) {
        dissolve(use);
        return -ERR_NOTFOUND;
    }
    /* Nothing may overtake a batch, because a part of it may have to be sent again. */
    use->running = 1;
    use->writing = true;
    use->coordinator = COORD_UNORDERED;
    int rc = coord_put(e->coord, token, &put, e->now_us, e->wall_ms);

    if (rc == -ERR_BUSY) {
        dissolve(use);
        key_order_end_batch(c, use);
        return rc;
    }
    if (rc != 0)
        update_batch_answer(c, token, &(struct coord_reply){.status = rc});
    return 0;
}

/* The answer. */

/* Has the batch had no effect, for a reason that need not apply to all of its requests? */
static bool was_refused(const struct coord_reply *answer)
{
    if (answer->status == 0)
        return answer->context.len > 0 && answer->context.data[0] == '-';
    return answer->status == -ERR_LIMIT || answer->status == -ERR_DISKFULL ||
           answer->status == -ERR_CORRUPT;
}

static void halve(struct key_use *use)
{
    uint32_t count = dissolve(use);
    struct key_wait *w = use->first;

    for (uint32_t i = 0; i < count; i++, w = w->next)
        w->batch_limit = (uint16_t)(count / 2);
}

static bool awaits_reply(const struct key_use *use)
{
    return use->first != NULL && use->first->in_batch;
}

static void fail_all(struct clients *c, struct key_use *use, const struct coord_reply *error)
{
    while (awaits_reply(use))
        key_order_answer_first(c, use, error);
}

/* Remove the trailers: the coordinator's has the total time, and the one before it lists the long requests.
 * Returns the time that those leave unexplained. */
static uint64_t take_timing(struct slice *replies, struct data_timing *timing)
{
    uint64_t rest_ns = 0;

    while (data_timing_ends(*replies)) {
        size_t len = replies->len;

        data_timing_take(replies, timing);
        if (timing->total_ns > rest_ns)
            rest_ns = timing->total_ns;
        if (replies->len == len)
            break;
    }
    for (uint32_t i = 0; i < timing->count; i++)
        rest_ns -= timing->commands[i].ns;
    return rest_ns;
}

static void pass_replies(struct clients *c, struct key_use *use, const struct coord_reply *answer)
{
    struct slice replies = answer->context;
    struct coord_reply part = *answer;
    struct data_timing timing = {0};
    uint64_t shared_ns = take_timing(&replies, &timing);
    uint32_t count = 0, timed = 0;

    for (struct slice rest = replies; data_request_take_batch_reply(&rest, &part.context);)
        count++;
    if (count == 0)
        fail_all(c, use, &(struct coord_reply){.status = -ERR_UNKNOWN});
    for (uint32_t i = 0; i < count && awaits_reply(use); i++) {
        struct pending *p = use->first->pending;

        p->executed_ns = shared_ns / count;
        if (timed < timing.count && timing.commands[timed].index == i)
            p->executed_ns += timing.commands[timed++].ns;
        if (!key_wait_is_update(use->first)) {
            p->answer = c->hooks.answer_update;
            p->finish = NULL;
        }
        data_request_take_batch_reply(&replies, &part.context);
        key_order_answer_first(c, use, &part);
    }
    /* If batches keep ending early, their tails must not cross the link again and again. */
    if (dissolve(use) > 0 && use->first->batch_limit > 2 * count)
        use->first->batch_limit = (uint16_t)(2 * count);
}

bool update_batch_answer(struct clients *c, uint64_t token, const struct coord_reply *answer)
{
    if (token - FIRST_TOKEN > c->order->taken)
        return false;
    struct key_use *use = &c->order->use[token - FIRST_TOKEN];

    ASSERT(use->running == 1 && awaits_reply(use));
    if (was_refused(answer))
        halve(use);
    else if (answer->status != 0)
        fail_all(c, use, answer);
    else
        pass_replies(c, use, answer);
    key_order_end_batch(c, use);
    return true;
}
