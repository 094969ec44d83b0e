/* CW.BACKUP and CW.RESTORE: the server's side of `clockwise backup` and `clockwise restore`. Runs in workers.
 * docs/internals/backup-format.md lists the subcommands and their replies. */
#include "base/err.h"
#include "core/available/coord/coord_batch.h"
#include "core/available/object/backup_filter.h"
#include "core/available/object/change_report.h"
#include "core/available/object/object_backup.h"
#include "core/available/pages/page.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/group/group_place.h"
#include "core/protocol.h"
#include "core/ring/endpoint.h"
#include "workers/available/handlers/cmd_mergeable.h"
#include "workers/available/order/call_key.h"
#include "workers/catalog/scripts.h"
#include "workers/client/route.h"
#include "workers/commands/cmd.h"
#include "workers/linearizable/database/database.h"

/* Of the subcommands and their replies. */
#define BACKUP_INTERFACE 1

/* Replies an error and returns false unless all members can take part. */
static bool cluster_is_ready(struct call *call)
{
    const struct ring_view *v = call->engine->view;

    if (v == NULL || v->epoch == 0 || call->engine->index == NULL || v->self >= v->member_count)
        call_error(call, "CLUSTERDOWN this node has not joined a cluster yet");
    else if (ring_protocol(v) == 0)
        call_error(call, "CLUSTERDOWN this node does not know the version of every member yet");
    else
        return true;
    return false;
}

/* Argument i as a number below `limit`. Replies an error and returns false if it is none. */
static bool index_argument(struct call *call, uint32_t i, uint32_t limit, uint32_t *out)
{
    int64_t n;

    if (!call_int64(call, i, &n) || n < 0 || n >= limit) {
        call_not_integer(call);
        return false;
    }
    *out = (uint32_t)n;
    return true;
}

/* Linearizable databases. */

/* Argument 2. Replies an error and returns false if it names no linearizable database. */
static bool database_argument(struct call *call, uint32_t *database)
{
    struct ring_groups groups = engine_groups(call->engine);

    if (!index_argument(call, 2, LIMIT_DATABASES, database))
        return false;
    if (!group_exists(&groups, *database))
        call_errorf(call, "ERR the cluster has no linearizable database %u", *database);
    return group_exists(&groups, *database);
}

/* The argument that follows "NAME DATABASE n [SHARD s]". */
static uint32_t first_for_leader(const struct call *call)
{
    return call->argc > 4 && call_is(call, 3, "shard") ? 5 : 3;
}

/* "NAME DATABASE n [SHARD s] arguments" goes to that shard's leader as "NAME arguments". An older tool names no shard, and
 * would take one for the whole database. */
static enum call_result send_to_leader(struct call *call, uint32_t flags)
{
    struct buf *request = &call->clients->request;
    struct slice argv[10] = {call->argv[0]};
    uint32_t first = first_for_leader(call), argc = 1 + call->argc - first, database, shard = 0;

    if (argc < 2 || argc > sizeof argv / sizeof *argv)
        return call_syntax_error(call);
    if (!database_argument(call, &database))
        return CALL_DONE;
    uint32_t shards = engine_shards(call->engine, database);

    if (first == 3 && shards > 1)
        return call_errorf(call,
                           "ERR database %u has %u shards: use the clockwise tool of this node's "
                           "version",
                           database, shards);
    if (first > 3 && !index_argument(call, 4, shards, &shard))
        return CALL_DONE;
    struct pending *p =
        database_request_shard(call, group_of_shard(database, shard), database_answer_command);

    if (p == NULL)
        return CALL_AGAIN;
    p->read = flags == 0;
    memcpy(argv + 1, call->argv + first, (argc - 1) * sizeof *argv);
    int rc = data_request_begin(request, DATA_REQUEST_COMMAND, call->conn->out.protocol, 0);

    return database_send(call, p, database, flags,
                         rc != 0 ? rc : data_request_add_command(request, argc, argv));
}

enum call_result cmd_send_to_leader(struct call *call)
{
    return cluster_is_ready(call) ? send_to_leader(call, 0) : CALL_DONE;
}

/* A page of a backup has two arguments, or four for a shard, and the first is a number. */
static enum call_result back_up_database(struct call *call)
{
    uint32_t first = first_for_leader(call);

    if (call->argc == (first == 3 ? 5 : 9) && call_int64(call, first, &(int64_t){0}))
        return send_to_leader(call, 0);
    if (call->argc < first + 3)
        return call_syntax_error(call);
    return send_to_leader(call, call_is(call, first, "save") ? GROUP_WRITE | GROUP_FREES : 0);
}

static enum call_result cut(struct call *call)
{
    uint32_t database;
    int64_t id;

    if (!database_argument(call, &database))
        return CALL_DONE;
    if (!call_int64(call, 3, &id))
        return call_not_integer(call);
    if (engine_shards(call->engine, database) == 1)
        return call_errorf(call, "ERR database %u has no shards", database);
    return database_cut(call, database, (uint64_t)id);
}

/* CW.BACKUP. */

/* LEADER n shard */
static enum call_result reply_leader(struct call *call)
{
    const struct engine *e = call->engine;
    uint32_t database, shard;

    if (!database_argument(call, &database) ||
        !index_argument(call, 3, engine_shards(e, database), &shard))
        return CALL_DONE;
    struct group_id group = group_of_shard(database, shard);
    uint16_t member = route_master_of(e, group);
    const struct member *m = &e->view->members[member];
    uint16_t worker = group_worker_of(group, m->workers);
    struct resp_out *out = call_out(call);

    if (member == e->view->self && worker == e->worker) {
        resp_array(out, 0);
        return CALL_DONE;
    }
    resp_array(out, 3);
    resp_text(out, endpoint_host(m));
    resp_integer(out, endpoint_worker_port(m, worker));
    resp_text(out, call->conn->peer);
    return CALL_DONE;
}

static enum call_result reply_info(struct call *call)
{
    const struct engine *e = call->engine;
    struct ring_groups groups = engine_groups(e);
    struct resp_out *out = call_out(call);

    resp_array(out, 13);
    resp_integer(out, BACKUP_INTERFACE);
    resp_text(out, e->view->cluster);
    resp_integer(out, e->index->partitions);
    resp_integer(out, groups.databases);
    resp_integer(out, groups.db0_linearizable);
    resp_integer(out, (int64_t)e->wall_ms);
    resp_array(out, groups.databases);
    for (uint32_t database = 0; database < groups.databases; database++)
        resp_integer(out, engine_shards(e, database));
    resp_integer(out, engine_has_ring(e));
    resp_array(out, datacenter_count(e->view));
    for (uint8_t dc = 0; dc < datacenter_count(e->view); dc++)
        resp_text(out, e->view->datacenters[dc].name);
    resp_integer(out, ring_protocol(e->view));
    resp_integer(out, (int64_t)groups.founding);
    resp_text(out, e->view->members[e->view->self].name);
    resp_integer(out, !e->conf.restricts_mergeable);
    return CALL_DONE;
}

static bool may_hold_data(const struct member *m)
{
    return m->state != MEMBER_LEFT || m->lingers;
}

/* The members of one data centre. The tool counts them from `first`, which changes when another ring grows. */
struct dc {
    uint8_t index;
    uint16_t first, count;
    uint64_t epoch;
};

/* The remote data centre in argument i, or the local one if there is no such argument. One that has gone has no members.
 * Returns false after an error reply. */
static bool dc_argument(struct call *call, uint32_t i, struct dc *out)
{
    const struct ring_view *v = call->engine->view;

    if (i == call->argc) {
        *out = (struct dc){0, 0, v->member_count, v->epoch};
        return !call_refused_by_datacenter(call);
    }
    *out = (struct dc){0};
    for (uint8_t dc = 1; dc < datacenter_count(v); dc++) {
        const struct ring_datacenter *d = &v->datacenters[dc];

        if (!slice_equal(call->argv[i], slice_str(d->name)))
            continue;
        if (d->epoch == 0) {
            call_errorf(call, "TRYAGAIN this node does not know the ring of data centre %s yet",
                        d->name);
            return false;
        }
        *out = (struct dc){dc, d->first, d->count, d->epoch};
    }
    return true;
}

/* The partition's walks in the table in force, and in the other one. */
static void walks_of(const struct engine *e, uint8_t dc, uint32_t partition,
                     struct ring_walk walks[2])
{
    struct ring_walker walker;

    walks[0] = e->index->walk[partition];
    walks[1] = e->index->other[partition];
    for (int next = 0; dc > 0 && next < 2; next++) {
        datacenter_walker_init(&walker, e->view, dc, next);
        ring_walker_walk(&walker, partition, datacenter_replicas(e->view, dc), &walks[next]);
    }
}

/* The replicas of a data centre that joins or leaves need not be in sync, so none counts as a primary. */
static const char *role_of(const struct ring_datacenter *d, const struct ring_walk walks[2],
                           uint16_t member)
{
    if (ring_walk_primary(&walks[0], member) >= 0)
        return datacenter_serves(d) ? "primary" : "moving";
    return walks[1].count > 0 && ring_walk_primary(&walks[1], member) >= 0 ? "moving" : "fallback";
}

/* Every member is a source, because any of them can have been a fallback. */
static enum call_result reply_sources(struct call *call)
{
    const struct ring_view *v = call->engine->view;
    struct ring_walk walks[2];
    struct dc dc;
    uint32_t partition;
    size_t count = 0;

    if (!dc_argument(call, 3, &dc) ||
        !index_argument(call, 2, call->engine->index->partitions, &partition))
        return CALL_DONE;
    const struct member *members = v->members + dc.first;
    struct resp_out *out = call_out(call);

    walks_of(call->engine, dc.index, partition, walks);
    for (uint16_t i = 0; i < dc.count; i++)
        count += may_hold_data(&members[i]);
    resp_array(out, 1 + 3 * count);
    resp_integer(out, (int64_t)dc.epoch);
    for (uint16_t i = 0; i < dc.count; i++) {
        if (!may_hold_data(&members[i]))
            continue;
        resp_integer(out, i);
        resp_text(out, members[i].name);
        resp_text(out, role_of(&v->datacenters[dc.index], walks, (uint16_t)(dc.first + i)));
    }
    return CALL_DONE;
}

static void answer_page(struct pending *p, uint32_t part, const struct coord_reply *answer,
                        struct resp_out *out)
{
    (void)part;
    if (answer->status == 0)
        resp_bulk(out, answer->object);
    else
        call_fail(p, out, "CLUSTERDOWN cannot read from this member: %s", err_text(answer->status));
}

static bool ranges_are_valid(struct slice bytes)
{
    const struct position_range *ranges = (const struct position_range *)bytes.data;
    size_t count = bytes.len / sizeof *ranges;

    if (bytes.len % sizeof *ranges != 0 || count > BACKUP_RANGES_MAX)
        return false;
    for (size_t i = 0; i < count; i++)
        if (position_compare(&ranges[i].first, &ranges[i].last) > 0 ||
            (i > 0 && position_compare(&ranges[i - 1].last, &ranges[i].first) >= 0))
            return false;
    return true;
}

static bool argument_is_valid(enum backup_request request, struct slice argument)
{
    switch (request) {
    case BACKUP_PAGE:
        return true;
    case BACKUP_CHANGES:
        return argument.len <= CHANGE_REPORT_CURSOR;
    case BACKUP_RANGES:
        return ranges_are_valid(argument);
    case BACKUP_PIN:
    case BACKUP_UNPIN:
        return argument.len == BACKUP_PIN_BYTES;
    case BACKUP_FETCH:
        return argument.len % PAGE_ID_BYTES == BACKUP_PIN_BYTES &&
               argument.len / PAGE_ID_BYTES <= BACKUP_FETCH_MAX;
    case BACKUP_TREE:
        return argument.len == PAGE_ID_BYTES;
    case BACKUP_BATCH:
        return backup_filter_is_valid(argument);
    }
    return false;
}

/* NAME member position [argument] [datacenter]. Only PAGE has no argument. */
static enum call_result request_page(struct call *call, enum backup_request request)
{
    const struct engine *e = call->engine;
    struct engine_scan scan = {.objects = true, .type = (uint8_t)request};
    struct dc dc;
    uint32_t member, words = request == BACKUP_PAGE ? 4 : 5;

    if (call->argc != words && call->argc != words + 1)
        return call_syntax_error(call);
    if (request != BACKUP_PAGE)
        scan.pattern = call->argv[4];
    if (call->argv[3].len != POSITION_BYTES || !argument_is_valid(request, scan.pattern))
        return call_syntax_error(call);
    if (request == BACKUP_BATCH && ring_protocol(e->view) < PROTOCOL_ROW_BATCHES)
        return call_error(call, "ERR a batch needs all nodes to be upgraded");
    if (!dc_argument(call, words, &dc))
        return CALL_DONE;
    if (dc.count == 0)
        return call_error(call, "CLUSTERDOWN the cluster has no such remote data centre");
    if (!index_argument(call, 2, dc.count, &member))
        return CALL_DONE;
    scan.member = (uint16_t)(dc.first + member);
    memcpy(scan.from.b, call->argv[3].data, POSITION_BYTES);
    scan.partition = position_partition(&scan.from, e->view->q_bits);
    uint64_t token = call_wait(call, answer_page);
    int rc = e->scan(e->arg, token, &scan);

    if (rc != 0)
        clients_reply(call->clients, token, &(struct coord_reply){.status = rc});
    return CALL_DONE;
}

enum call_result cmd_cw_backup(struct call *call)
{
    call->conn->copies = true;
    call->conn->reads_log = call_is(call, first_for_leader(call), "read");
    if (!cluster_is_ready(call))
        return CALL_DONE;
    if (call->argc == 2 && call_is(call, 1, "info"))
        return reply_info(call);
    if ((call->argc == 3 || call->argc == 4) && call_is(call, 1, "sources"))
        return reply_sources(call);
    if ((call->argc == 5 || call->argc == 7) && call_is(call, 1, "report"))
        return cmd_cw_cluster(call);
    if (call->argc == 3 && call_is(call, 1, "scripts"))
        return scripts_backup(call);
    for (enum backup_request request = BACKUP_PAGE; request <= BACKUP_BATCH; request++)
        if (call_is(call, 1, backup_request_name(request)))
            return request_page(call, request);
    if (call->argc == 4 && call_is(call, 1, "leader"))
        return reply_leader(call);
    if (call->argc == 4 && call_is(call, 1, "cut"))
        return cut(call);
    if (call_is(call, 1, "database"))
        return back_up_database(call);
    return call_syntax_error(call);
}

/* CW.RESTORE. */

static void answer_written(struct pending *p, uint32_t part, const struct coord_reply *answer,
                           struct resp_out *out)
{
    (void)part;
    if (answer->status == 0)
        resp_ok(out);
    else
        call_status(p, answer, out);
}

/* PUT key part expiry value [expiry value ...], where the expiry -1 stands for a deleted sibling, and -2 for a
 * collection. */
static enum call_result put_siblings(struct call *call)
{
    struct buf siblings = {0};
    uint32_t part;
    int rc = 0;

    if (!index_argument(call, 3, OBJECT_BACKUP_PARTS, &part))
        return CALL_DONE;
    /* The first byte of a PUT_RESTORE's value is the part. */
    buf_init(&siblings, LIMIT_CLIENT_INPUT);
    rc = buf_append(&siblings, &(uint8_t){(uint8_t)part}, 1);
    for (uint32_t i = 4; i < call->argc && rc == 0; i += 2) {
        int64_t expiry_ms;

        if (!call_int64(call, i, &expiry_ms) || expiry_ms < -2)
            rc = -ERR_INVAL;
        else
            rc = object_backup_add(&siblings,
                                   &(struct object_backup_sibling){
                                       expiry_ms == -1   ? OBJECT_BACKUP_DELETED
                                       : expiry_ms == -2 ? OBJECT_BACKUP_COLLECTION
                                                         : OBJECT_BACKUP_VALUE,
                                       expiry_ms < 0 ? 0 : (uint64_t)expiry_ms, call->argv[i + 1]});
    }
    struct msg_PUT put = {.key = call->argv[2], .value = buf_slice(&siblings), .op = PUT_RESTORE};
    enum call_result result = rc == 0 ? call_put(call, &put, answer_written, 0, 0)
                                      : call_errorf(call, "ERR %s", err_text(rc));

    buf_free(&siblings);
    return result;
}

static void answer_batch(struct pending *p, uint32_t part, const struct coord_reply *answer,
                         struct resp_out *out)
{
    (void)part;
    if (answer->status == -ERR_INVAL)
        call_fail(p, out, "ERR the batch is damaged, and nothing of it was stored");
    else
        resp_bulk(out, coord_batch_confirmed(answer));
}

/* BATCH key batch (core/available/coord/coord_batch.h) */
static enum call_result put_batch(struct call *call)
{
    struct msg_PUT put = {.key = call->argv[2], .value = call->argv[3], .op = PUT_BATCH};

    if (call->engine->protocol < PROTOCOL_ROW_BATCHES)
        return call_error(call, "ERR a batch needs all nodes to be upgraded");
    if (!object_batch_deletes(put.value) && call->engine->conf.timeout_ms < COORD_BATCH_TIMEOUT_MS)
        put.timeout_ms = COORD_BATCH_TIMEOUT_MS;
    return call_put(call, &put, answer_batch, 0, 0);
}

/* Run the arguments from `first` on as a write of one mergeable key, with the properties of `command`. */
static enum call_result write_as(struct call *call, uint32_t first, const struct command *command)
{
    struct call update = *call;

    update.command = command;
    update.argc -= first;
    update.argv += first;
    if (!command_arity_ok(command, update.argc))
        return call_syntax_error(call);
    enum call_result result = cmd_mergeable_write(&update);

    call->begun = update.begun;
    return result;
}

/* UPDATE command key arguments: the writes that build a large collection, for a user who may only restore. */
static enum call_result update_collection(struct call *call)
{
    static const char *const names[] = {"hdel", "srem", "zadd", "zrem", "pexpireat"};
    bool allowed = call->argc == 4 && call_is(call, 2, "del");

    for (size_t i = 0; i < sizeof names / sizeof *names; i++)
        allowed |= call_is(call, 2, names[i]);
    return allowed ? write_as(call, 2, command_find(call->argv[2])) : call_syntax_error(call);
}

/* The key's coordinator parses INSERT (core/available/update/update.c). */
static enum call_result insert_members(struct call *call)
{
    bool is_set = call->argc > 3 && call_is(call, 3, "set");

    return write_as(call, 1, command_find(slice_str(is_set ? "sadd" : "hset")));
}

enum call_result cmd_cw_restore(struct call *call)
{
    call->conn->copies = true;
    if (!cluster_is_ready(call))
        return CALL_DONE;
    uint32_t verb = first_for_leader(call);

    if (call->argc == 5 && call_is(call, 1, "gate"))
        return cmd_admin_gate(call, "restore");
    if (call_is(call, 1, "scripts"))
        return scripts_restore(call);
    if (call_is(call, 1, "database") &&
        (call_is(call, verb, "batch") || call_is(call, verb, "seed") ||
         call_is(call, verb, "fill")) &&
        ring_protocol(call->engine->view) < PROTOCOL_ROW_BATCHES)
        return call_error(call, "TRYAGAIN row batches wait until all members are upgraded");
    if (call_is(call, 1, "database"))
        return send_to_leader(call, call_is(call, verb, "status")  ? 0
                                    : call_is(call, verb, "begin") ? GROUP_WRITE | GROUP_FREES
                                                                   : GROUP_WRITE);
    struct slice key = call->argv[2];

    if (engine_groups(call->engine).db0_linearizable)
        return call_error(call, "ERR database 0 is linearizable: use CW.RESTORE DATABASE 0");
    if (call_is(call, 1, "update"))
        return update_collection(call);
    if (call_is(call, 1, "insert"))
        return insert_members(call);
    if (!call_key_ok(call, key))
        return CALL_DONE;
    if (call->argc >= 6 && call->argc % 2 == 0 && call_is(call, 1, "put"))
        return put_siblings(call);
    if (call->argc == 4 && call_is(call, 1, "batch"))
        return put_batch(call);
    if (call->argc == 3 && call_is(call, 1, "get"))
        return call_get(call, &(struct msg_GET){.key = key}, call_value, 0, 0);
    /* Without PUT_IF_EXISTS it also deletes siblings that GET does not show. */
    if (call->argc == 3 && call_is(call, 1, "del"))
        return call_put(call, &(struct msg_PUT){.key = key, .op = PUT_DELETE}, answer_written, 0,
                        0);
    return call_syntax_error(call);
}
