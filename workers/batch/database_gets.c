/* A shard's share of a batch of GETs (workers/batch/read_batch.h) goes to its leader as one MGET. So it is routed, ordered
 * and confirmed like any other read. Runs in workers. */
#include "workers/linearizable/database/database.h"

#include "base/check.h"
#include "core/linearizable/data/data_request.h"
#include "workers/batch/read_batch.h"

static void take_replies(struct pending *p, uint32_t database, const struct coord_reply *answer,
                         struct resp_out *out)
{
    (void)database;
    (void)out;
    read_batch_receive_replies(p->conn, (uint64_t)p->arg[0], (uint16_t)p->arg[1],
                               answer->status == 0 ? answer->object : slice_of(NULL, 0));
}

bool database_send_gets(struct conn *conn, const struct read_batch_gets *gets)
{
    struct clients *c = conn->clients;
    struct call call = {.conn = conn,
                        .clients = c,
                        .engine = c->engine,
                        .command = command_find(gets->argv[0]),
                        .argc = 2, /* the first key names the shard of all */
                        .argv = gets->argv};

    ASSERT(gets->argc >= 2);
    struct pending *p =
        pending_room(&c->pending) ? database_request(&call, conn->database, take_replies) : NULL;

    if (p == NULL)
        return false;
    p->step = true;
    p->arg[0] = (int64_t)gets->batch;
    p->arg[1] = gets->first;
    int rc = data_request_begin(&c->request, DATA_REQUEST_COMMAND,
                                database_request_protocol(&call) | DATA_REQUEST_AS_GETS, 0);

    rc = rc != 0 ? rc : data_request_add_command(&c->request, gets->argc, gets->argv);
    if (database_send(&call, p, conn->database, 0, rc) != CALL_DONE)
        return false;
    /* The counter is of commands, and database_send() has counted the batch as one. */
    counter_add(c->engine->counters, CTR_group_requests, gets->argc - 2);
    return true;
}
