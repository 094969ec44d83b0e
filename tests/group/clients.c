/* Clients with pipelined connections through any worker, and the checks of single replies. */
#define RANDOM_STREAM RANDOM_CLIENTS
#include "core/linearizable/dispatch/group_dispatch.h"
#include "tests/group/world.h"

#include "core/linearizable/shard/shard_client.h"

#include <stdio.h>

/* A reply may come this long after the timeout. */
#define LATE_MS     20
#define LARGE_BYTES (DATA_CHUNK + 100)

struct client {
    struct worker *worker; /* NULL: not connected */
    uint32_t connection, database, pending;
    uint32_t writes; /* per cent of its commands */
    uint32_t last_answered;
    struct group_pipeline pipeline;
    bool blocked; /* until it has all its replies */
    const struct op *watch;
};

/* The last client sends only what group_sim.c asks for. */
static struct client clients[CLIENTS + 1];
static uint32_t connections;

static const uint8_t padding[LARGE_BYTES];

static struct slice make_value(const struct op *op, enum command_kind kind)
{
    char text[16];

    snprintf(text, sizeof text,
             kind == COMMAND_APPEND ? ",%u"
             : chance(60)           ? "%u000"
                                    : "v%u",
             op->number);
    /* The change stream refers to such a value. */
    size_t len = below(200) < (world.profile.coordination ? 8 : 1) ? LARGE_BYTES : 0;

    /* A reply with such a value has three pieces. */
    if (world.profile.slice_bytes > 0 && chance(15))
        len = 2 * (size_t)world.profile.slice_bytes;
    return history_save(slice_str(text), slice_of(padding, len));
}

static void add_command(struct op *op, bool writes)
{
    static const enum command_kind writers[] = {
        COMMAND_SET,  COMMAND_SET,    COMMAND_SETNX,  COMMAND_SETNX,  COMMAND_MSET, COMMAND_INCR,
        COMMAND_INCR, COMMAND_APPEND, COMMAND_APPEND, COMMAND_GETDEL, COMMAND_DEL};
    const struct profile *p = &world.profile;
    struct command *c = &op->commands[op->count++];

    c->key = (uint8_t)below(p->keys);
    c->other_key = (uint8_t)below(p->keys);
    if (!writes)
        c->kind = chance(60) ? COMMAND_GET : COMMAND_MGET;
    else if (chance(p->expiries))
        c->kind = chance(60) ? COMMAND_LOCK : COMMAND_SET_PX;
    else
        c->kind = chance(2) ? COMMAND_FLUSHDB : writers[below(sizeof writers / sizeof *writers)];
    if (c->kind == COMMAND_FLUSHDB && !p->flushes)
        c->kind = COMMAND_DEL;
    c->ttl_ms = 1 + below(chance(50) ? 20 : 300);
    if (writes)
        c->value = make_value(op, c->kind);
    op->writes |= writes;
}

static void choose_request(struct client *c, struct op *op)
{
    uint32_t writes = c->writes;

    op->watch = c->watch != NULL && c->watch->outcome == OUTCOME_ANSWERED ? c->watch : NULL;
    if (op->watch != NULL || chance(15)) {
        op->kind = DATA_REQUEST_EXEC;
        op->watched_key = op->watch != NULL ? c->watch->watched_key : 0;
        for (uint32_t left = 1 + below(OP_COMMANDS - 1); left > 0; left--)
            add_command(op, chance(writes));
        if (chance(20))
            op->commands[op->count++].kind = COMMAND_BROKEN;
    } else if ((c->watch == NULL || c->watch->outcome != OUTCOME_PENDING) && chance(8)) {
        op->kind = DATA_REQUEST_WATCH;
        op->watched_key = (uint8_t)below(world.profile.keys);
    } else {
        op->kind = DATA_REQUEST_COMMAND;
        add_command(op, chance(writes));
    }
}

static void encode(const struct op *op, struct buf *out)
{
    struct slice argv[6], watched = model_key_name(op->watched_key);
    uint8_t tag[OP_TAG_BYTES];
    int err = data_request_begin(out, op->kind, 2, op->watch != NULL);

    if (op->watch != NULL)
        err |= data_request_add_watch(out, watched, op->watch->reply.data + 1);
    if (op->kind == DATA_REQUEST_WATCH)
        err |= data_request_add_command(out, 1, &watched);
    for (uint32_t i = 0; i < op->count; i++)
        err |= data_request_add_command(out, model_arguments(&op->commands[i], argv), argv);
    store_le32(tag, op->number);
    err |= buf_append(out, tag, sizeof tag);
    ASSERT(err == 0);
}

static void submit_as(struct client *c, struct op *op, bool script)
{
    enum command_kind first = op->commands[0].kind;
    bool frees = op->count == 1 && (first == COMMAND_DEL || first == COMMAND_FLUSHDB);

    struct buf request = {0};

    op->connection = c->connection;
    op->database = c->database;
    world.starving = false;
    encode(op, &request);
    world.starving = c->worker->node->starving;
    int err = group_set_route(c->worker->set, c->database, &c->pipeline, op->number,
                              (op->writes ? GROUP_WRITE : 0) | (frees ? GROUP_FREES : 0) |
                                  (script ? GROUP_SCRIPT : 0),
                              slice_of(buf_head(&request), buf_len(&request)));

    buf_free(&request);
    c->blocked = err == -ERR_AGAIN;
    bool justified = err == -ERR_AGAIN ? c->pending > 0
                     : err == -ERR_BUSY
                         ? group_dispatch_pending(c->worker->set) >= LIMIT_GROUP_PENDING
                         : world.starving;

    if (err != 0 && !justified)
        world_fail("progress: %s is not accepted: %s", history_describe(op), err_text(err));
    if (err != 0)
        return;
    history_keep(op);
    op->timeout_ms = group_place_timeout_ms(&c->worker->ring->view, c->database, world.timeout_ms);
    LOG("%d.%u submits %s", c->worker->node->number, c->worker->index, history_describe(op));
    c->pending++;
    if (op->watch != NULL || op->kind == DATA_REQUEST_WATCH)
        c->watch = op->watch != NULL ? NULL : op;
}

static void submit(struct client *c, struct op *op)
{
    /* Some runs write only with scripts, so that whole batches have no effect and no entry. */
    submit_as(c, op, (world.profile.queues && chance(10)) || (world.seed % 17 == 3 && op->writes));
}

static void send_requests(struct client *c, uint32_t count)
{
    for (; count > 0 && world.clients_run && !c->blocked && c->pending < world.profile.depth;
         count--) {
        struct op *op = history_draft();

        choose_request(c, op);
        submit(c, op);
    }
}

/* For the checker, a connection that selects another database is a new one. */
static void select_database(struct client *c)
{
    uint32_t first = !world.groups.db0_linearizable;

    c->connection = ++connections;
    c->database = first + below(world.group_count - first);
    c->watch = NULL;
    c->writes = chance(world.profile.readers) ? 2 : world.profile.writes;
    if (!world.many_groups || world.chaos)
        return;
    /* By chance alone, the clients would take too long to show that each of many groups serves. */
    c->writes = 50;
    for (uint32_t i = 0;
         i < world.group_count && world.writes[c->database] > 0 && world.reads[c->database] > 0;
         i++)
        c->database = c->database + 1 < world.group_count ? c->database + 1 : first;
}

static void reconnect(struct client *c)
{
    struct node *n = &world.nodes[below((uint64_t)world.node_count)];

    for (int tries = 0; tries < 2 * world.node_count && !rings_has(n); tries++)
        n = &world.nodes[below((uint64_t)world.node_count)];
    struct worker *w = &n->workers[below(n->worker_count)];

    *c = (struct client){.worker = w->set != NULL ? w : NULL};
    if (c->worker != NULL)
        select_database(c);
}

void clients_step(uint32_t client)
{
    struct client *c = &clients[client];
    uint32_t pause_ms = world.chaos ? world.profile.client_ms : 50;

    world_schedule(EVENT_CLIENT, NULL, 1 + below(2 * (uint64_t)pause_ms), 0)->number = client;
    if (!world.clients_run)
        return;
    bool cut_off = c->worker != NULL && c->worker->node == world.excused;

    if (cut_off && c->pending > 0)
        return;
    if (c->worker == NULL || cut_off || (c->pending == 0 && chance(2)))
        reconnect(c);
    else if (c->pending == 0 && chance(world.chaos ? 2 : 20))
        select_database(c);
    if (c->worker == NULL || c->worker->frozen_until_ms > world.now_ms)
        return;
    worker_enter(c->worker);
    send_requests(c, 1 + below(chance(30) ? world.profile.depth : 1));
    worker_leave(c->worker);
}

void clients_start(void)
{
    world.clients_run = true;
    for (uint32_t i = 0; i < world.profile.clients; i++)
        world_schedule(EVENT_CLIENT, NULL, below(50), 0)->number = i;
}

void clients_read_all(struct worker *w, uint32_t group)
{
    struct client *c = &clients[CLIENTS];
    struct op *op = history_draft();

    *c = (struct client){.worker = w, .connection = ++connections, .database = group};
    op->kind = DATA_REQUEST_EXEC;
    for (op->count = 0; op->count < KEYS; op->count++)
        op->commands[op->count] = (struct command){COMMAND_GET, .key = (uint8_t)op->count};
    worker_enter(w);
    submit(c, op);
    worker_leave(w);
}

void clients_run_script(struct worker *w, uint32_t group)
{
    struct client *c = &clients[CLIENTS];
    struct op *op = history_draft();

    *c = (struct client){.worker = w, .connection = ++connections, .database = group};
    op->kind = DATA_REQUEST_COMMAND;
    add_command(op, true);
    worker_enter(w);
    submit_as(c, op, true);
    worker_leave(w);
}

void clients_flood(struct worker *w, uint32_t group)
{
    struct client *c = &clients[CLIENTS];

    *c = (struct client){.worker = w, .connection = ++connections, .database = group};
    worker_enter(w);
    for (uint32_t i = 0; i < LIMIT_GROUP_PENDING + 10; i++) {
        struct op *op = history_draft();

        op->kind = DATA_REQUEST_COMMAND;
        op->writes = i % 512 == 0;
        op->commands[op->count++] =
            (struct command){op->writes ? COMMAND_SET : COMMAND_GET, .key = KEYS - 1,
                             .value = slice_of(padding, 1500 + i / 512)};
        submit(c, op);
    }
    worker_leave(w);
}

void clients_connect(uint32_t client, struct worker *w, uint32_t group)
{
    ASSERT(!world.clients_run && clients[client].pending == 0);
    clients[client] = (struct client){.worker = w, .connection = ++connections, .database = group};
}

void clients_send(uint32_t client, enum command_kind kind, bool script)
{
    struct client *c = &clients[client];
    struct op *op = history_draft();

    op->kind = DATA_REQUEST_COMMAND;
    op->writes = kind != COMMAND_GET;
    op->commands[op->count++] = (struct command){kind, .value = make_value(op, kind)};
    worker_enter(c->worker);
    submit_as(c, op, script);
    worker_leave(c->worker);
}

uint32_t clients_pending(uint32_t client)
{
    return clients[client].pending;
}

static enum outcome outcome_of(const struct op *op, int status, struct slice reply)
{
    if (world.ran_short && (status == -ERR_NOMEM || status == -ERR_DISKFULL ||
                            (status == 0 && reply.len > 4 && memcmp(reply.data, "-OOM", 4) == 0)))
        return OUTCOME_REFUSED;
    if (status == 0)
        return OUTCOME_ANSWERED;
    if (status == -ERR_UNKNOWN && op->writes)
        return OUTCOME_UNKNOWN;
    if (status != -ERR_UNAVAILABLE)
        world_fail("replies: %s ends with the error %s", history_describe(op), err_name(status));
    return OUTCOME_REFUSED;
}

/* A leader that has forgotten a session, or had no room or memory to log a reply, reports an unknown outcome at
 * once. Nothing else may end a request before its timeout, and only a leader's progress may extend that. */
static void check_timing(const struct worker *w, const struct op *op, int status)
{
    uint64_t waited_ms = world.now_ms - op->submitted_ms;
    /* The database may have been distant for an earlier request of the session. */
    uint64_t timeout_ms = world.dc_count > 0 ? world.timeout_ms * 5 / 2 : world.timeout_ms;

    if (waited_ms > op->timeout_ms + LATE_MS && world.now_ms > w->frozen_until_ms + LATE_MS &&
        (world.dc_count == 0 || waited_ms > timeout_ms + LATE_MS) &&
        world.now_ms > w->progress_ms + timeout_ms + LATE_MS)
        world_fail("timeout: %s waited %lu ms", history_describe(op), waited_ms);
    if (status != 0 && waited_ms < op->timeout_ms && world.profile.sessions == 0 &&
        !world.ran_short)
        world_fail("timeout: %s fails with %s after only %lu ms", history_describe(op),
                   err_name(status), waited_ms);
}

void clients_reply(struct worker *w, uint64_t token, int status, struct slice reply)
{
    struct op *op = history_op(token);
    struct client *c = clients;

    if (op == NULL || op->outcome != OUTCOME_PENDING)
        world_fail("replies: #%lu gets a reply that it does not wait for", token);
    while (c < clients + CLIENTS && c->connection != op->connection)
        c++;
    if (c->connection != op->connection || c->worker != w || op->number < c->last_answered ||
        (op->number < w->last_answered[op->database]))
        world_fail("replies: %s is answered out of order", history_describe(op));
    if (status != -ERR_NOMEM)
        c->last_answered = op->number;
    /* A transaction whose watch has failed has only read. */
    if (world.profile.cold == 0 && op->writes && !slice_equal(reply, slice_str("*-1\r\n")))
        w->last_answered[op->database] = op->number;
    history_end(op, outcome_of(op, status, reply), status == 0 ? reply : slice_of(NULL, 0));
    LOG("%d.%u answers #%u: %s", w->node->number, w->index, op->number,
        status == 0 ? history_printable(reply) : err_name(status));
    check_timing(w, op, status);
    if (!excuse_if(EXCUSE_GROUP_FAILURE, op->outcome != OUTCOME_ANSWERED))
        (op->writes ? world.writes : world.reads)[op->database]++;
    else if (world.errors_forbidden && !world_is_excused(w->node, op->database))
        world_fail("failover: %s fails with %s, although a majority is healthy",
                   history_describe(op), err_name(status));
    if (--c->pending == 0)
        c->blocked = false;
    if (c < clients + CLIENTS && chance(20))
        send_requests(c, 1);
}

void clients_disconnect(const struct worker *w)
{
    for (struct client *c = clients; c <= clients + CLIENTS; c++)
        if (c->worker == w)
            *c = (struct client){0};
}

bool clients_idle(void)
{
    for (const struct client *c = clients; c <= clients + CLIENTS; c++)
        if (c->pending > 0)
            return false;
    return true;
}
