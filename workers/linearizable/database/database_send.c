/* The way of a request to the group set and back: its limits, its order, and its accounting. Runs in workers. */
#include "workers/linearizable/database/database.h"

#include "base/buf_pool.h"
#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/follower/group_reader.h"
#include "workers/client/conn_impl.h"

/* The request buffer is freed after a request larger than this. */
#define REQUEST_KEEP ((size_t)64 << 10)

/* A connection has one request across shards at a time. Up to this size, its copy is of no weight beside the connection. */
#define SHORT_REQUEST 1024

/* A connection's requests in flight while may_exceed_share() admits them. */
#define DEPTH_BEYOND_SHARE 16

void database_clear_request(struct clients *c)
{
    buf_clear(&c->request);
    buf_pool_shrink(&c->request, REQUEST_KEEP);
}

/* Admission. */

static bool has_used_its_share(const struct clients *c, struct group_id group)
{
    uint32_t database = group_database(group), requests = clients_group(c, group)->requests;

    return requests >= PENDING_PER_GROUP ||
           (c->database_requests[database] >= PENDING_PER_DATABASE / 2 &&
            requests >= PENDING_PER_DATABASE / 2 / engine_shards(c->engine, database));
}

/* One deep pipeline that waits for a lock or the disk can hold a shard's whole share. The other connections must still get through. */
static bool may_exceed_share(const struct clients *c, uint32_t database)
{
    const struct engine *e = c->engine;

    return c->database_requests[database] < PENDING_PER_DATABASE / 4 * 3 &&
           group_set_has_deferred(e->group_set);
}

bool clients_group_is_full(const struct clients *c, struct group_id group)
{
    uint32_t database = group_database(group);

    return clients_group(c, group)->busy ||
           c->database_requests[database] >= PENDING_PER_DATABASE ||
           (has_used_its_share(c, group) && !may_exceed_share(c, database));
}

static void wait_for_room(struct conn *conn, struct group_id group)
{
    struct clients *c = conn->clients;

    conn_stall(conn, CONN_GROUP);
    clients_stall(c, conn, &clients_group(c, group)->line);
    group_schedule_set(&c->groups.schedule, group, 0);
}

/* Stalls the connection and returns false if its encoded request must stay in its input, which total_input bounds. */
static bool admit_crossing(struct conn *conn, uint32_t database)
{
    struct clients *c = conn->clients;
    const struct engine *e = c->engine;
    struct conn_list *line = &c->crossing[database];

    if (buf_len(&c->request) <= SHORT_REQUEST ||
        ((line->first == NULL || c->called == conn) && group_set_may_cross(e->group_set, database)))
        return true;
    conn_stall(conn, CONN_GROUP);
    clients_stall(c, conn, line);
    c->crossing_lines |= 1u << database;
    return false;
}

/* The group set orders only a connection's routed requests, or only its direct ones to one group. */
static uint32_t path_of(const struct database_target *t)
{
    if (!t->direct)
        return t->to_replica ? CONN_PATH_REPLICA : CONN_PATH_ROUTED;
    return CONN_PATH_DIRECT + t->group.number;
}

/* Stalls the connection and returns false if earlier requests have taken another path. */
static bool take_path(struct conn *conn, uint32_t path)
{
    if ((path != conn->path || path == CONN_PATH_ALONE) && conn->in_flight > 0) {
        conn_stall(conn, CONN_ORDER);
        return false;
    }
    conn->path = path;
    return true;
}

static struct pending *admit(struct call *call, const struct database_target *target,
                             pending_answer_fn *answer)
{
    struct clients *c = call->clients;

    if (group_table_add(&c->groups, target->group, sizeof(struct clients_group)) == NULL) {
        conn_stall(call->conn, CONN_BUSY);
        return NULL;
    }
    if (clients_group_is_full(c, target->group)) {
        wait_for_room(call->conn, target->group);
        return NULL;
    }
    if (call->conn->in_flight >= DEPTH_BEYOND_SHARE && has_used_its_share(c, target->group)) {
        conn_stall(call->conn, CONN_ORDER);
        return NULL;
    }
    struct pending *p = pending_take(&c->pending);

    ASSERT(buf_len(&c->request) == 0);
    c->target = *target;
    p->conn = call->conn;
    p->answer = answer;
    p->group = target->group;
    p->several = target->several;
    p->shard_bits = engine_shard_bits(call->engine, group_database(target->group));
    return p;
}

struct pending *database_request_for(struct call *call, const struct database_target *target,
                                     pending_answer_fn *answer)
{
    return take_path(call->conn, path_of(target)) ? admit(call, target, answer) : NULL;
}

struct pending *database_request(struct call *call, uint32_t database, pending_answer_fn *answer)
{
    struct database_target target = database_target_of(database);

    if (engine_shards(call->engine, database) > 1)
        database_target_add(&target, call);
    return database_request_for(call, &target, answer);
}

struct pending *database_request_shard(struct call *call, struct group_id group,
                                       pending_answer_fn *answer)
{
    struct database_target target = database_target_direct(group);

    /* With a path for each shard, a backup would wait for a round trip at each change of shard. */
    return take_path(call->conn, CONN_PATH_DIRECT + GROUP_NUMBERS) ? admit(call, &target, answer)
                                                                   : NULL;
}

/* A pipeline is admitted in batches. It waits for a missing leader once, not once for each batch. */

static void note_timeout(struct conn *conn, uint32_t database, uint64_t at_us)
{
    if (conn->timed_out == 0 || at_us < conn->timed_out_us)
        conn->timed_out_us = at_us;
    conn->timed_out |= (uint16_t)(1u << database);
}

/* A timeout says nothing about the other shards, and that of a request across shards does not say which one has failed. So
 * each shard gets some more time, from when it was first seen without a leader. */
static bool stays_leaderless(const struct call *call, struct group_id group)
{
    const struct engine *e = call->engine;
    struct clients_group *g = group_table_add(&call->clients->groups, group, sizeof *g);

    if (g == NULL)
        return false;
    if (group_set_probe_leader(e->group_set, group).member != RING_NO_OWNER) {
        g->leaderless_us = 0;
        return false;
    }
    if (g->leaderless_us < call->conn->timed_out_us)
        g->leaderless_us = e->now_us;
    return e->now_us - g->leaderless_us >= e->conf.timeout_ms * UINT64_C(1000) / 2;
}

static bool has_waited_enough(const struct call *call, const struct database_target *t)
{
    const struct engine *e = call->engine;
    struct conn *conn = call->conn;
    uint32_t database = group_database(t->group);
    uint64_t timed_out_us = clients_group(call->clients, t->group)->timed_out_us;
    bool leaderless = false;

    /* A command that has waited for room behind requests that timed out has had its wait. */
    if (conn->redo && timed_out_us != 0 &&
        e->now_us - timed_out_us < e->conf.timeout_ms * UINT64_C(1000))
        note_timeout(conn, database, timed_out_us);
    if (!(conn->timed_out & 1u << database))
        return false;
    if (!t->several && timed_out_us >= conn->timed_out_us &&
        group_set_leader(e->group_set, t->group) == RING_NO_OWNER)
        return true;
    if (engine_shards(e, database) == 1)
        return false;
    /* Looking at all shards at once lets their times run side by side. */
    uint64_t *probed_us = &call->clients->probed_us[database];
    bool probes_all = *probed_us < conn->timed_out_us &&
                      e->now_us - *probed_us >= e->conf.timeout_ms * UINT64_C(1000);

    if (probes_all)
        *probed_us = e->now_us;
    for (uint32_t shard = 0; shard < engine_shards(e, database); shard++) {
        bool needed = shard_bitmap_has(&t->shards, shard);

        if (needed || probes_all)
            leaderless |= stays_leaderless(call, group_of_shard(database, shard)) && needed;
    }
    return leaderless;
}

/* Sending. */

static bool is_cut_off(const struct engine *e, struct group_id group)
{
    return e->view->remote_datacenters > 0 && group_set_is_cut_off(e->group_set, group);
}

static int submit(struct call *call, const struct pending *p, uint64_t token, uint32_t flags)
{
    const struct engine *e = call->engine;
    const struct database_target *t = &call->clients->target;
    struct slice request = buf_slice(&call->clients->request);
    uint32_t database = group_database(t->group);
    struct group_pipeline unordered = {0};
    struct group_pipeline *pipeline = database == call->conn->database && !(t->direct && p->step)
                                          ? &call->conn->order
                                          : &unordered;
    int rc = database_check(e, database);

    if (rc != 0)
        return rc;
    if (t->to_replica)
        return group_reader_read(call->conn->session.reader, t->group, token, request);
    if (t->direct && !group_is_announced(e->view, t->group))
        return -ERR_UNAVAILABLE;
    if (is_cut_off(e, t->group) || has_waited_enough(call, t))
        return -ERR_UNAVAILABLE;
    if (t->direct)
        rc = group_set_submit(e->group_set, t->group, pipeline, token, flags, request);
    else if (t->count == 1 && !t->several && !t->writes_any)
        rc = group_set_route_to(e->group_set, t->group, pipeline, token, flags, request);
    else
        rc = group_set_route(e->group_set, database, pipeline, token, flags, request);
    if (rc == 0)
        counter_add(e->counters, CTR_group_requests, 1);
    return rc;
}

static void note_write(struct conn_written *written, const struct database_target *t,
                       uint8_t shard_bits)
{
    uint32_t database = group_database(t->group);

    if (!(written->databases & 1u << database))
        written->shard_bits[database] = shard_bits;
    written->databases |= 1u << database;
    for (size_t i = 0; i < LIMIT_SHARDS / 64 && (t->count > 0 || t->writes_any); i++)
        written->shards.words[i] |= t->writes_any ? UINT64_MAX : t->shards.words[i];
}

/* `rc` is what the engine has returned for the token. */
static enum call_result await_reply(struct call *call, struct pending *p, uint64_t token,
                                    uint32_t flags, int rc)
{
    struct clients *c = call->clients;
    struct conn *conn = call->conn;
    struct group_id group = p->group;
    struct clients_group *g = clients_group(c, group);

    if (rc == -ERR_AGAIN || rc == -ERR_BUSY) {
        /* A request across shards may have been refused for another shard. */
        g->busy = rc == -ERR_BUSY && g->requests > g->crossing && !p->several;
        pending_answered(&c->pending, token, &(uint32_t){0});
        pending_release(&c->pending, p);
        if (rc == -ERR_AGAIN && conn->in_flight > 0)
            conn_stall(conn, CONN_ORDER);
        else
            wait_for_room(conn, group);
        return CALL_AGAIN;
    }
    p->blocks = (flags & GROUP_BLOCKS) != 0;
    if (p->blocks) {
        c->pending.blocking++;
        conn->block = (struct conn_block){.active = true,
                                          .pending = p,
                                          .watches = flags & GROUP_WATCHES &&
                                                     call->command->flags & CMD_COORDINATION};
    } else {
        g->requests++;
        g->crossing += p->several;
        c->database_requests[group_database(group)]++;
    }
    c->pending.group_requests++;
    p->write = (flags & GROUP_WRITE) != 0;
    command_begun(call, p);
    conn_owe(conn, p);
    if (p->write) {
        note_write(&conn->written, &c->target, p->shard_bits);
        conn->session.last_write = conn->replied + conn->owed;
    }
    conn_ask(conn, p);
    if (rc != 0)
        clients_group_reply(c, token, rc, slice_of(NULL, 0));
    return CALL_DONE;
}

enum call_result database_send(struct call *call, struct pending *p, uint32_t database,
                               uint32_t flags, int encoded)
{
    ASSERT(database == group_database(p->group));
    if (p->several && encoded == 0 && !admit_crossing(call->conn, database)) {
        pending_release(&call->clients->pending, p);
        database_clear_request(call->clients);
        return CALL_AGAIN;
    }
    uint64_t token = pending_request(&call->clients->pending, p, database);
    int rc = encoded != 0 ? encoded : submit(call, p, token, flags);

    database_clear_request(call->clients);
    return await_reply(call, p, token, flags, rc);
}

enum call_result database_send_step(const struct call *call, const struct database_target *target,
                                    uint32_t flags, pending_answer_fn *answer, uint32_t argc,
                                    const struct slice *argv)
{
    struct call step = *call;

    if (!pending_room(&call->clients->pending)) {
        conn_stall(call->conn, CONN_BUSY);
        return CALL_AGAIN;
    }
    struct pending *p = admit(&step, target, answer);
    if (p == NULL)
        return CALL_AGAIN;
    p->step = true;
    struct buf *request = &call->clients->request;
    int rc = data_request_begin(request, DATA_REQUEST_COMMAND, 2, 0);

    return database_send(&step, p, group_database(target->group), flags,
                         rc != 0 ? rc : data_request_add_command(request, argc, argv));
}

int database_send_own(struct clients *c, uint32_t database, bool routed, uint32_t flags,
                      pending_answer_fn *answer, uint32_t argc, const struct slice *argv)
{
    struct group_set *set = c->engine->group_set;
    struct group_id group = group_of(database);
    struct clients_group *g = group_table_add(&c->groups, group, sizeof *g);
    struct group_pipeline order = {0};

    if (g == NULL || !pending_room(&c->pending))
        return -ERR_BUSY;
    struct pending *p = pending_take(&c->pending);
    uint64_t token = pending_request(&c->pending, p, database);
    int rc = database_check(c->engine, database)
                 ?: data_request_begin(&c->request, DATA_REQUEST_COMMAND, 2, 0)
                 ?: data_request_add_command(&c->request, argc, argv);

    if (rc == 0)
        rc = routed ? group_set_route(set, database, &order, token, flags, buf_slice(&c->request))
                    : group_set_submit(set, group, &order, token, flags, buf_slice(&c->request));
    database_clear_request(c);
    if (rc != 0) {
        pending_answered(&c->pending, token, &(uint32_t){0});
        pending_release(&c->pending, p);
        return rc;
    }
    p->owner = c;
    p->answer = answer;
    p->group = group;
    g->requests++;
    c->database_requests[database]++;
    c->pending.group_requests++;
    return 0;
}

/* Operations of the group set on all shards of a database. */

static struct pending *request_alone(struct call *call, uint32_t database,
                                     pending_answer_fn *answer)
{
    struct database_target target = database_target_of(database);

    target.several = true;
    return take_path(call->conn, CONN_PATH_ALONE) ? admit(call, &target, answer) : NULL;
}

enum call_result database_shard(struct call *call, uint8_t bits, enum shard_order order)
{
    const struct engine *e = call->engine;
    uint32_t database = call->conn->database;
    struct pending *p = request_alone(call, database, database_answer_command);

    if (p == NULL)
        return CALL_AGAIN;
    uint64_t token = pending_request(&call->clients->pending, p, database);
    int rc = database_check(e, database);

    if (rc == 0 && is_cut_off(e, p->group))
        rc = -ERR_UNAVAILABLE;
    return await_reply(call, p, token, GROUP_WRITE,
                       rc != 0 ? rc : group_set_shard(e->group_set, database, bits, order, token));
}

enum call_result database_cut(struct call *call, uint32_t database, uint64_t backup)
{
    const struct engine *e = call->engine;
    struct pending *p = request_alone(call, database, database_answer_command);

    if (p == NULL)
        return CALL_AGAIN;
    uint64_t token = pending_request(&call->clients->pending, p, database);
    int rc = database_check(e, database);

    return await_reply(call, p, token, 0,
                       rc != 0 ? rc : group_set_cut(e->group_set, database, backup, token));
}

enum call_result database_after(struct call *call, const struct group_token *seen)
{
    uint32_t database = call->conn->database;
    struct pending *p = request_alone(call, database, database_answer_command);

    if (p == NULL)
        return CALL_AGAIN;
    uint64_t token = pending_request(&call->clients->pending, p, database);

    return await_reply(call, p, token, 0,
                       group_reader_after(call->conn->session.reader, seen, token));
}

/* Replies. */

/* After a split, another shard than p->group may have answered. */
static void note_leader_reply(const struct pending *p, uint32_t database)
{
    struct conn_session *session = &p->conn->session;
    struct conn_written *written = &p->conn->written;
    bool has_split = p->shard_bits != engine_shard_bits(p->conn->clients->engine, database);

    if (session->reader != NULL)
        group_reader_observe(session->reader, p->group, p->several || has_split);
    else
        session->databases |= (uint16_t)(1u << database);
    if (p->write && !(written->acknowledged & 1u << database)) {
        written->acknowledged |= (uint16_t)(1u << database);
        written->ended_eras[database] =
            group_set_ended_eras(p->conn->clients->engine->group_set, database);
    }
}

void clients_group_reply(struct clients *c, uint64_t token, int status, struct slice reply)
{
    uint32_t database;

    if (!pending_part(&c->pending, token, &database))
        return;
    struct pending *p = pending_of(&c->pending, token);
    struct clients_group *g = clients_group(c, p->group);

    ASSERT(p->blocks ? c->pending.blocking > 0 : g->requests > 0);
    g->busy = false;
    if (status == GROUP_MOVED) {
        database_follow_waiter(c, p->conn, reply);
        return;
    }
    if (status == GROUP_WAITS) {
        if (p->conn != NULL)
            database_begin_wait(p->conn, p, reply);
        return;
    }
    if (p->blocks && p->conn != NULL) {
        /* As in Redis, the time of the wait does not make a command slow. */
        if (p->conn->block.waiting)
            p->started_us = c->engine->now_us;
        database_end_wait(p->conn);
    }
    if (p->blocks) {
        c->pending.blocking--;
        c->revocations -= p->revoked;
    } else {
        g->requests--;
        g->crossing -= p->several;
        c->database_requests[database]--;
    }
    c->pending.group_requests--;
    if (status == GROUP_FROM_REPLICA) {
        status = 0;
    } else if (status >= 0 && p->conn != NULL) {
        note_leader_reply(p, database);
        if (conn_output_needs_throttle(p->conn))
            group_set_throttle(c->engine->group_set, p->group);
    } else if (status == -ERR_UNAVAILABLE || status == -ERR_UNKNOWN) {
        if (!p->several)
            g->timed_out_us = c->engine->now_us;
        if (p->conn != NULL && p->conn->stall != CONN_RUNS)
            note_timeout(p->conn, database, c->engine->now_us);
    }
    if (status == 0 && p->counted)
        database_take_trailers(c, p, &reply);
    clients_reply(c, token, &(struct coord_reply){.status = status, .object = reply});
}
