/* MGET. Values arrive in any order and are appended to the reply in the order of the keys. Each value
 * is copied once, when it arrives, so no step costs time in proportion to the whole reply. Runs in
 * workers.
 *
 *   p->parts   the values of keys 0 to p->sum - 1, ready to be sent
 *   p->index   one struct early for each key */
#include "base/err.h"
#include "workers/available/order/call_key.h"
#include "workers/client/call.h"

#include <stdlib.h>

/* A value that has arrived before that of an earlier key. */
struct early {
    struct resp_out *value; /* owned; NULL: none, or a miss */
    bool arrived;
};

static struct early *early_of(const struct pending *p)
{
    return (struct early *)(void *)buf_head(&p->index);
}

static void forget_early(struct pending *p, struct early *e)
{
    if (e->value == NULL)
        return;
    p->early_bytes -= resp_len(e->value);
    resp_free(e->value);
    free(e->value);
    e->value = NULL;
}

static void drop(struct pending *p)
{
    for (uint32_t i = (uint32_t)p->sum; i < p->count && p->early_bytes > 0; i++)
        forget_early(p, &early_of(p)[i]);
}

static void keep_early(struct pending *p, struct early *e, const struct sibling *winner)
{
    e->arrived = true;
    if (winner == NULL)
        return;
    e->value = calloc(1, sizeof *e->value);
    if (e->value == NULL) {
        p->parts.failed = true;
        return;
    }
    resp_bulk(e->value, winner->value);
    p->early_bytes += resp_len(e->value);
    if (e->value->failed) {
        p->parts.failed = true;
        forget_early(p, e);
    }
}

/* Append the early values whose turn has come. */
static void append_early(struct pending *p, struct resp_out *out)
{
    for (; p->sum < p->count && early_of(p)[p->sum].arrived; p->sum++) {
        struct early *e = &early_of(p)[p->sum];

        if (e->value == NULL) {
            resp_null(out);
            continue;
        }
        p->early_bytes -= resp_len(e->value);
        resp_move(out, e->value);
        forget_early(p, e);
    }
}

static void take_value(struct pending *p, uint32_t part, const struct coord_reply *answer,
                       struct resp_out *out)
{
    struct coord_reply error = *answer;
    struct sibling winner;

    if (p->failed)
        return;
    bool found = call_string(p, answer, &winner, &error.status);
    if (error.status == -ERR_WRONGTYPE)
        error.status = 0;
    if (call_part_failed(p, &error))
        return;
    if (part != p->sum) {
        keep_early(p, &early_of(p)[part], found ? &winner : NULL);
    } else {
        if (found)
            resp_bulk(out, winner.value);
        else
            resp_null(out);
        resp_seal_if_large(out);
        p->sum++;
        append_early(p, out);
    }
    if (p->count > 1) /* like GET, one value is delivered under any limit */
        conn_check_parts(p);
}

static void finish(struct pending *p, struct resp_out *out)
{
    if (p->too_large) {
        conn_refuse_reply(p->conn, out);
    } else if (p->failed) {
        call_status(p, &p->error, out);
    } else {
        resp_array(out, p->count);
        resp_move(out, &p->parts);
    }
}

static void make_index(struct pending *p)
{
    size_t size = p->count * sizeof(struct early);
    uint8_t *index = buf_reserve(&p->index, size);

    if (index == NULL) {
        conn_doom(p->conn);
        call_part_failed(p, &(struct coord_reply){.status = -ERR_NOMEM});
        return;
    }
    memset(index, 0, size);
    buf_filled(&p->index, size);
    p->drop = drop;
}

enum call_result cmd_mget(struct call *call)
{
    uint32_t count = call->argc - 1;
    bool first = call->conn->gather == NULL;

    for (uint32_t i = 1; first && i < call->argc; i++)
        if (!call_key_ok(call, call->argv[i]))
            return CALL_DONE;
    struct pending *p = call_many(call, count, false, take_value, finish);
    if (first)
        make_index(p);
    while (p->issued < count && !p->failed) {
        struct msg_GET get = {.key = call->argv[1 + p->issued]};

        if (call_part_get(call, p, &get) == CALL_AGAIN)
            return CALL_AGAIN;
    }
    p->issued = count; /* after a failure the remaining keys are not read */
    return call_many_issued(call, p);
}
