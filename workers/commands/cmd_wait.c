/* WAIT and WAITAOF: how many replicas, besides the first, have all the acknowledged writes of a connection. Runs in
 * workers.
 *
 * In a linearizable database, these writes are committed. So the command asks the leader for its commit index and for
 * the replicas that have the log that far (CW.COPIES). For WAITAOF they must have synced it. The command repeats the question with
 * that index until there are enough, or its timeout ends. It does so for each shard that the connection may have written. In the
 * available database nobody follows a write after its reply, so the count is the lowest number of acknowledgements that a write of
 * the connection has had. */
#include "base/check.h"
#include "core/protocol.h"
#include "ipc/resp_split.h"
#include "workers/client/conn_impl.h"
#include "workers/commands/cmd.h"
#include "workers/linearizable/database/database.h"

#include <inttypes.h>
#include <stdio.h>

#define FIRST_PAUSE_US   1000u
#define LONGEST_PAUSE_US 100000u
#define TIMEOUT_MAX_MS   ((int64_t)1 << 42) /* a longer one counts as none */

struct wanted {
    bool synced; /* WAITAOF */
    int64_t local, replicas, timeout_ms;
};

/* Replies the error and returns false. */
static bool parse(struct call *call, struct wanted *w)
{
    const char *error = NULL;

    if ((w->synced && !call_int64(call, 1, &w->local)) ||
        !call_int64(call, call->argc - 2, &w->replicas))
        error = "ERR value is not an integer or out of range";
    else if (w->local < 0 || w->local > 1)
        error = "ERR value is out of range, value must between 0 and 1";
    else if (w->synced && w->replicas < 0)
        error = "ERR value is out of range, must be positive";
    else if (!call_int64(call, call->argc - 1, &w->timeout_ms))
        error = "ERR timeout is not an integer or out of range";
    else if (w->timeout_ms < 0)
        error = "ERR timeout is negative";
    if (error != NULL)
        call_error(call, error);
    return error == NULL;
}

static enum call_result reply(struct call *call, const struct wanted *w, uint8_t copies)
{
    struct resp_out *out = call_out(call);

    call->conn->wait = (struct conn_wait){0};
    if (w->synced) {
        resp_array(out, 2);
        resp_integer(out, copies > 0);
    }
    resp_integer(out, copies > 0 ? copies - 1 : 0);
    return CALL_DONE;
}

/* For a connection that has not written there, any count is true. It gets that of an ordinary write. */
static uint8_t copies_in_available(const struct call *call, const struct wanted *w)
{
    const struct engine *e = call->engine;
    uint8_t copies = call->conn->written.copies;

    if (copies == 0 && e->view != NULL)
        copies = e->view->member_count > 1 ? e->conf.write_quorum : 1;
    if (w->synced && call->conn->written.unsynced)
        return 0;
    return w->synced && copies > e->conf.synced_copies ? e->conf.synced_copies : copies;
}

/* The first shard from `from` on that the connection may have written, or the number of shards. A split may have moved its
 * writes to any. */
static uint32_t next_shard(const struct call *call, uint32_t database, uint32_t from)
{
    uint32_t shards = engine_shards(call->engine, database);
    const struct conn_written *written = &call->conn->written;
    bool has_split = written->databases & 1u << database &&
                     written->shard_bits[database] != engine_shard_bits(call->engine, database);

    while (from < shards && !has_split && !shard_bitmap_has(&written->shards, from))
        from++;
    return from;
}

static void begin_database(struct call *call)
{
    struct conn_wait *wait = &call->conn->wait;

    if (wait->databases == 0)
        return;
    uint32_t database = (uint32_t)__builtin_ctz(wait->databases);

    wait->shard = next_shard(call, database, 0);
    if (wait->shard == engine_shards(call->engine, database))
        wait->shard = 0;
}

static void end_shard(struct call *call)
{
    struct conn_wait *wait = &call->conn->wait;
    uint32_t database = (uint32_t)__builtin_ctz(wait->databases);

    wait->least = wait->copies < wait->least ? wait->copies : wait->least;
    wait->index = wait->copies = 0;
    wait->phase = WAIT_TO_ASK;
    wait->shard = next_shard(call, database, wait->shard + 1);
    /* No answer can lower a count of 0, and each shard without a leader would take a timeout. */
    if (wait->shard < engine_shards(call->engine, database) && wait->least > 0)
        return;
    wait->databases &= wait->databases - 1;
    begin_database(call);
}

static void begin(struct call *call, const struct wanted *w)
{
    struct conn *conn = call->conn;
    bool timed = w->timeout_ms > 0 && w->timeout_ms <= TIMEOUT_MAX_MS;
    bool wrote = conn->written.databases != 0 || conn->written.copies != 0;
    bool available = wrote ? conn->written.copies != 0 : !database_is_linearizable(conn);

    conn->wait = (struct conn_wait){
        .phase = WAIT_TO_ASK,
        .databases = wrote || available ? conn->written.databases : 1u << conn->database,
        .least = available ? copies_in_available(call, w) : UINT8_MAX,
        .pause_us = FIRST_PAUSE_US,
        .deadline_us = timed ? call->engine->now_us + 1000 * (uint64_t)w->timeout_ms : UINT64_MAX};
    begin_database(call);
}

/* After a failure, the count of the previous answer still holds. */
static void answer_copies(struct pending *p, uint32_t database, const struct coord_reply *answer,
                          struct resp_out *out)
{
    struct conn_wait *wait = &p->conn->wait;
    struct slice rest = answer->object, index, copies;
    int64_t numbers[2];
    uint64_t count;

    (void)database;
    (void)out;
    if (answer->status == 0 && resp_split_array(&rest, &count) && resp_split_reply(&rest, &index) &&
        resp_split_reply(&rest, &copies) && resp_split_integer(index, &numbers[0]) &&
        resp_split_integer(copies, &numbers[1])) {
        wait->index = (uint64_t)numbers[0];
        wait->copies = (uint8_t)numbers[1];
    }
}

static enum call_result query_leader(struct call *call, const struct wanted *w, uint32_t database)
{
    struct conn_wait *wait = &call->conn->wait;
    char index[24];

    snprintf(index, sizeof index, "%" PRIu64, wait->index);
    const struct slice argv[] = {slice_str("cw.copies"), slice_str(index), slice_str("unsynced")};
    const struct ring_view *view = call->engine->view;
    bool counts_unsynced =
        !w->synced && view != NULL && ring_protocol(view) >= PROTOCOL_UNSYNCED_COPIES;
    struct database_target target = database_target_direct(group_of_shard(database, wait->shard));

    if (database_send_step(call, &target, 0, answer_copies, 2 + counts_unsynced, argv) ==
        CALL_AGAIN)
        return CALL_AGAIN;
    wait->phase = WAIT_ASKED;
    conn_stall(call->conn, CONN_ORDER);
    clients_dirty(call->clients, call->conn); /* the answer may have come at once */
    return CALL_AGAIN;
}

static enum call_result pause_before_query(struct call *call)
{
    struct conn *conn = call->conn;
    struct conn_wait *wait = &conn->wait;
    uint64_t until_us = call->engine->now_us + wait->pause_us;

    wait->phase = WAIT_TO_ASK;
    wait->pause_us = 2 * wait->pause_us < LONGEST_PAUSE_US ? 2 * wait->pause_us : LONGEST_PAUSE_US;
    loop_arm(call->clients->loop, &conn->block.timer,
             until_us < wait->deadline_us ? until_us : wait->deadline_us, conn_on_timer, conn);
    conn_stall(conn, CONN_TIMER);
    if (conn_reads_ahead(conn))
        conn_watch_input(conn, true);
    return CALL_AGAIN;
}

static bool is_satisfied(const struct call *call, const struct wanted *w)
{
    const struct conn_wait *wait = &call->conn->wait;

    return (wait->copies >= w->local && (w->replicas <= 0 || wait->copies > w->replicas)) ||
           call->engine->now_us >= wait->deadline_us || call->conn->ended || call->engine->leaving;
}

/* A new era may lack acknowledged writes, so its copies prove nothing about them. Redis would have closed the connection. Like
 * that, the error comes once. */
static bool report_ended_era(struct call *call)
{
    struct conn_written *written = &call->conn->written;
    uint32_t ended = 0;

    for (uint32_t rest = written->acknowledged; rest != 0; rest &= rest - 1) {
        uint32_t database = (uint32_t)__builtin_ctz(rest);

        if (written->ended_eras[database] !=
            group_set_ended_eras(call->engine->group_set, database))
            ended |= 1u << database;
    }
    if (ended == 0)
        return false;
    char text[CALL_ERROR_SIZE];

    snprintf(
        text, sizeof text,
        "UNKNOWN database %d has started a new era, and may have lost writes of this connection",
        __builtin_ctz(ended));
    call_error(call, text);
    written->acknowledged &= (uint16_t)~ended;
    call->conn->wait = (struct conn_wait){0};
    return true;
}

static enum call_result wait_for_replicas(struct call *call, bool synced)
{
    struct conn *conn = call->conn;
    struct conn_wait *wait = &conn->wait;
    struct wanted w = {.synced = synced};

    if (!parse(call, &w))
        return CALL_DONE;
    /* As in Redis, a transaction does not wait. */
    if (conn->transaction.state != TRANSACTION_NONE)
        return reply(call, &w, 0);
    if (conn->in_flight > 0) {
        conn_stall(conn, CONN_ORDER);
        return CALL_AGAIN;
    }
    if (report_ended_era(call))
        return CALL_DONE;
    if (wait->phase == WAIT_NONE)
        begin(call, &w);
    if (wait->phase == WAIT_ASKED) {
        ASSERT(wait->databases != 0);
        if (!is_satisfied(call, &w))
            return pause_before_query(call);
        end_shard(call);
    }
    if (wait->databases == 0)
        return reply(call, &w, wait->least);
    return query_leader(call, &w, (uint32_t)__builtin_ctz(wait->databases));
}

enum call_result cmd_wait(struct call *call)
{
    return wait_for_replicas(call, false);
}

enum call_result cmd_waitaof(struct call *call)
{
    return wait_for_replicas(call, true);
}
