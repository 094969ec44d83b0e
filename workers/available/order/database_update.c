/* Sends an update to its key's coordinator in the available database. See database_update.h. */
#include "workers/available/order/database_update.h"

#include "base/err.h"
#include "workers/available/order/call_key.h"
#include "workers/linearizable/database/database.h"

#define REQUEST_KEEP ((size_t)64 << 10)

static void pass_reply(struct pending *p, struct slice reply, struct resp_out *out)
{
    p->counted = database_take_trailers(p->conn->clients, p, &reply);
    database_count_reply(p, command_at(p->command), p->argc, reply);
    resp_raw(out, reply.data, reply.len);
}

void database_update_answer(struct pending *p, uint32_t part, const struct coord_reply *answer,
                            struct resp_out *out)
{
    (void)part;
    if (answer->status != 0)
        call_status(p, answer, out);
    else
        pass_reply(p, answer->context, out);
}

enum call_result database_update_send(struct call *call, struct slice key, int encoded,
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
