/* Commands in which every worker of the node takes part. Runs in workers. */
#include "workers/client/spread.h"

#include "base/err.h"
#include "base/text.h"
#include "workers/resp/packed.h"

#include <stdio.h>
#include <stdlib.h>

static const char *const names[SPREAD_OP_COUNT] = {
#define X(name) [SPREAD_##name] = #name,
    SPREAD_OPS(X)
#undef X
};

int clients_run(struct clients *c, struct slice words, struct buf *text)
{
    struct resp_out out = {.buf = *text};
    struct slice op, asker;
    uint64_t id;
    int rc = -ERR_INVAL;

    if (!packed_take(&words, &op) || !packed_take(&words, &asker) || !text_parse_u64(asker, &id))
        return rc;
    for (int i = 0; i < SPREAD_OP_COUNT && rc != 0; i++) {
        if (!slice_equal(op, slice_str(names[i])))
            continue;
        c->hooks.spread_ops[i](c, id, words, &out);
        rc = 0;
    }
    *text = out.buf;
    return rc == 0 && out.failed ? -ERR_NOMEM : rc;
}

static void take_text(struct pending *p, uint32_t part, const struct coord_reply *answer,
                      struct resp_out *out)
{
    (void)part;
    if (answer->status != -ERR_UNAVAILABLE && !call_part_failed(p, answer))
        resp_raw(out, answer->object.data, answer->object.len);
}

/* A cluster client asks every worker for these lists, and joins them. */
static bool is_joined_by_client(const struct conn *conn, enum spread_op op)
{
    return conn_is_cluster_client(conn) &&
           (op == SPREAD_client_list || op == SPREAD_slowlog_get || op == SPREAD_slowlog_len);
}

/* Ask the siblings. One that cannot be asked takes no part. */
static void ask_siblings(struct call *call, struct pending *p, struct slice words)
{
    struct engine *e = call->engine;

    for (uint16_t i = 0; i < e->workers; i++) {
        uint32_t part = i;

        if (i == e->worker)
            continue;
        if (!pending_room(&call->clients->pending)) {
            call_part_failed(p, &(struct coord_reply){.status = -ERR_BUSY});
            return;
        }
        uint64_t token = pending_request(&call->clients->pending, p, part);
        int rc = e->run(e->arg, token, i, words);
        if (rc == 0) {
            conn_ask(call->conn, p);
            continue;
        }
        pending_answered(&call->clients->pending, token, &part);
        if (rc != -ERR_UNAVAILABLE)
            call_part_failed(p, &(struct coord_reply){.status = rc});
    }
}

enum call_result spread_begin(struct call *call, enum spread_op op, const struct slice *words,
                              uint32_t count, int64_t arg0, int64_t arg1, pending_finish_fn *finish)
{
    struct pending *p = call_many(call, 1, false, take_text, finish);
    char id[24];
    struct buf list;
    int rc;

    p->issued = p->count;
    p->needs_all = op != SPREAD_commandstats; /* INFO shows what it has */
    p->arg[0] = arg0;
    p->arg[1] = arg1;
    buf_init(&list, LIMIT_CLIENT_INPUT * 2);
    snprintf(id, sizeof id, "%llu", (unsigned long long)call->conn->id);
    rc = packed_add(&list, slice_str(names[op]));
    rc = rc != 0 ? rc : packed_add(&list, slice_str(id));
    for (uint32_t i = 0; i < count && rc == 0; i++)
        rc = packed_add(&list, words[i]);
    struct slice all = buf_slice(&list);
    if (rc == 0)
        rc = clients_run(call->clients, all, &p->parts.buf);
    if (rc != 0)
        call_part_failed(p, &(struct coord_reply){.status = rc});
    else if (!is_joined_by_client(call->conn, op))
        ask_siblings(call, p, all);
    buf_free(&list);
    return call_many_issued(call, p);
}

int64_t spread_sum(const struct pending *p)
{
    uint64_t sum = 0, one;

    for (struct slice rest = buf_slice(&p->parts.buf); rest.len > 0;)
        sum += text_parse_u64(text_take_until(&rest, '\n'), &one) ? one : 0;
    return (int64_t)sum;
}

void spread_finish_ok(struct pending *p, struct resp_out *out)
{
    if (p->failed)
        call_status(p, &p->error, out);
    else
        resp_ok(out);
}

void spread_finish_sum(struct pending *p, struct resp_out *out)
{
    resp_integer(out, spread_sum(p));
}

void spread_finish_text(struct pending *p, struct resp_out *out)
{
    resp_verbatim(out, "txt", buf_slice(&p->parts.buf));
    out->failed |= p->parts.failed;
}
