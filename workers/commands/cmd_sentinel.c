/* The SENTINEL commands, and INFO and ROLE on sentinel_port and replica_port. Some clients read the fields of a reply by position, so
 * their order is that of Redis Sentinel. Runs in workers. */
#include "base/err.h"
#include "base/glob.h"
#include "core/ring/endpoint.h"
#include "workers/commands/cluster_map.h"
#include "workers/commands/cmd.h"
#include "workers/services/health_check.h"
#include "workers/services/sentinel.h"

#include <stdio.h>

typedef unsigned long long ull;

#define NO_SUCH_MASTER "ERR No such master with that name"
#define NO_MAJORITY                                                                                \
    "CLUSTERDOWN this node reaches no majority of a cluster: ask another node for the master"

#define COMMON_FIELDS 11

struct quorum {
    uint32_t members, up;
    uint32_t others; /* that SENTINEL SENTINELS lists */
};

static const struct sentinel_names *names_of(const struct call *call)
{
    return &call->engine->conf.sentinel_names;
}

static const struct sentinel_name *named(const struct call *call)
{
    return sentinel_names_find(names_of(call), call->argv[2]);
}

static uint16_t member_count(const struct engine *e)
{
    return e->view != NULL ? e->view->member_count : 0;
}

/* The port at which this client can use another node as a Sentinel, or 0. The two kinds differ in their password. */
static uint16_t sentinel_port_of(const struct call *call, uint16_t member)
{
    const struct member *m = &call->engine->view->members[member];

    if (member == call->engine->view->self || m->state == MEMBER_LEFT || m->protocol == 0)
        return 0;
    return call->conn->port == CLIENTS_SENTINEL ? endpoint_sentinel_port(m)
                                                : endpoint_front_port(m);
}

static struct quorum count_quorum(const struct call *call)
{
    const struct engine *e = call->engine;
    struct quorum q = {0};

    for (uint16_t member = 0; member < member_count(e); member++) {
        if (e->view->members[member].state == MEMBER_LEFT)
            continue;
        q.members++;
        q.up += sentinel_is_up(e, member);
        q.others += sentinel_port_of(call, member) != 0;
    }
    return q;
}

static void write_text(struct resp_out *out, const char *field, const char *value)
{
    resp_text(out, field);
    resp_text(out, value);
}

static void write_number(struct resp_out *out, const char *field, uint64_t value)
{
    char text[24];

    snprintf(text, sizeof text, "%llu", (ull)value);
    write_text(out, field, text);
}

/* A Sentinel's name is its id: pass NULL. */
static void write_common_fields(struct resp_out *out, const char *name, const struct member *m,
                                uint16_t port, const char *flags)
{
    char id[CLUSTER_MAP_ID];

    cluster_map_worker_id(m, 0, id);
    write_text(out, "name", name != NULL ? name : id);
    write_text(out, "ip", endpoint_host(m));
    write_number(out, "port", port);
    write_text(out, "runid", id);
    write_text(out, "flags", flags);
    write_number(out, "link-pending-commands", 0);
    write_number(out, "link-refcount", 1);
    write_number(out, "last-ping-sent", 0);
    write_number(out, "last-ok-ping-reply", 0);
    write_number(out, "last-ping-reply", 0);
    write_number(out, "down-after-milliseconds", SENTINEL_PENDING_MS);
}

static void write_master(const struct call *call, const char *name,
                         const struct sentinel_master *master, struct resp_out *out)
{
    const struct member *m = &call->engine->view->members[master->choice.master];
    struct quorum q = count_quorum(call);

    resp_map(out, COMMON_FIELDS + 9);
    write_common_fields(out, name, m, master->port, "master");
    write_number(out, "info-refresh", 0);
    write_text(out, "role-reported", "master");
    write_number(out, "role-reported-time", 0);
    write_number(out, "config-epoch", master->epoch);
    write_number(out, "num-slaves", master->replicas.count);
    write_number(out, "num-other-sentinels", q.others);
    write_number(out, "quorum", q.members / 2 + 1);
    write_number(out, "failover-timeout", SENTINEL_PENDING_MS);
    write_number(out, "parallel-syncs", 1);
}

/* Redisson ignores a replica whose master-host or master-link-status is wrong. rueidis looks for s-down-time. */
static void write_replica(const struct call *call, const struct sentinel_master *master,
                          struct sentinel_replica replica, struct resp_out *out)
{
    const struct member *m = &call->engine->view->members[replica.member];
    char name[LIMIT_HOST + 8];

    snprintf(name, sizeof name, "%s:%u", endpoint_host(m), endpoint_replica_port(m));
    resp_map(out, COMMON_FIELDS + 10 + !replica.up);
    write_common_fields(out, name, m, endpoint_replica_port(m),
                        replica.up ? "slave" : "s_down,slave,disconnected");
    if (!replica.up)
        write_number(out, "s-down-time", 0);
    write_number(out, "info-refresh", 0);
    write_text(out, "role-reported", "slave");
    write_number(out, "role-reported-time", 0);
    write_number(out, "master-link-down-time", 0);
    write_text(out, "master-link-status", replica.up ? "ok" : "err");
    write_text(out, "master-host", master->address);
    write_number(out, "master-port", master->port);
    write_number(out, "slave-priority", 100);
    write_number(out, "slave-repl-offset", 0);
    write_number(out, "replica-announced", 1);
}

/* During an election no node could serve the client, and any answer might have to be taken back. */
static enum call_result await_choice(struct call *call)
{
    conn_stall(call->conn, CONN_BUSY);
    return CALL_AGAIN;
}

/* The names in lists of masters: the configured ones, and mymaster unless one of those follows its database. Some clients
 * refuse a master that has two names. */
static struct sentinel_names listed_names(const struct call *call)
{
    const struct sentinel_names *all = names_of(call);
    uint32_t database = sentinel_database_of(call->engine, &all->at[0]);
    struct sentinel_names listed = {0};
    bool is_named = false;

    for (const struct sentinel_name *n = all->at; n < all->at + all->count; n++)
        is_named |= n->configured && sentinel_database_of(call->engine, n) == database;
    for (const struct sentinel_name *n = all->at; n < all->at + all->count; n++)
        if (n->configured || (n == all->at && !is_named))
            listed.at[listed.count++] = *n;
    return listed;
}

/* Fill `masters` for the names. False if a choice is pending. */
static bool locate_all(struct call *call, const struct sentinel_names *names,
                       struct sentinel_master masters[SENTINEL_NAMES_MAX])
{
    bool settled = true;

    for (uint32_t i = 0; i < names->count; i++) {
        masters[i] = *sentinel_locate(call->conn, &names->at[i]);
        settled &= masters[i].choice.verdict != SENTINEL_PENDING;
    }
    return settled;
}

/* A null reply makes a client ask the next Sentinel. */
enum call_result cmd_sentinel_address(struct call *call)
{
    const struct sentinel_name *name = named(call);
    const struct sentinel_master *m = name != NULL ? sentinel_locate(call->conn, name) : NULL;
    char port[8];

    if (m != NULL && m->choice.verdict == SENTINEL_PENDING)
        return await_choice(call);
    struct resp_out *out = call_out(call);

    if (m == NULL || m->choice.verdict == SENTINEL_NO_MASTER) {
        resp_null_array(out);
        return CALL_DONE;
    }
    snprintf(port, sizeof port, "%u", m->port);
    resp_array(out, 2);
    resp_text(out, m->address);
    resp_text(out, port);
    return CALL_DONE;
}

/* After the flag s_down, node-redis would ask the same node again. After an error it asks the next one. */
enum call_result cmd_sentinel_master(struct call *call)
{
    const struct sentinel_name *name = named(call);

    if (name == NULL)
        return call_error(call, NO_SUCH_MASTER);
    const struct sentinel_master *m = sentinel_locate(call->conn, name);

    if (m->choice.verdict == SENTINEL_PENDING)
        return await_choice(call);
    if (m->choice.verdict == SENTINEL_NO_MASTER)
        return call_error(call, NO_MAJORITY);
    write_master(call, name->text, m, call_out(call));
    return CALL_DONE;
}

enum call_result cmd_sentinel_masters(struct call *call)
{
    const struct sentinel_names listed = listed_names(call), *names = &listed;
    struct sentinel_master masters[SENTINEL_NAMES_MAX] = {0};
    uint32_t count = 0;

    if (!locate_all(call, names, masters))
        return await_choice(call);
    struct resp_out *out = call_out(call);

    for (uint32_t i = 0; i < names->count; i++)
        count += masters[i].choice.verdict != SENTINEL_NO_MASTER;
    resp_array(out, count);
    for (uint32_t i = 0; i < names->count; i++)
        if (masters[i].choice.verdict != SENTINEL_NO_MASTER)
            write_master(call, names->at[i].text, &masters[i], out);
    return CALL_DONE;
}

enum call_result cmd_sentinel_replicas(struct call *call)
{
    const struct sentinel_name *name = named(call);

    if (name == NULL)
        return call_error(call, NO_SUCH_MASTER);
    const struct sentinel_master *m = sentinel_locate(call->conn, name);

    if (m->choice.verdict == SENTINEL_PENDING)
        return await_choice(call);
    uint32_t count = m->choice.verdict != SENTINEL_NO_MASTER ? m->replicas.count : 0;
    struct resp_out *out = call_out(call);

    resp_array(out, count);
    for (uint32_t i = 0; i < count; i++)
        write_replica(call, m, m->replicas.at[i], out);
    return CALL_DONE;
}

enum call_result cmd_sentinel_sentinels(struct call *call)
{
    const struct engine *e = call->engine;

    if (named(call) == NULL)
        return call_error(call, NO_SUCH_MASTER);
    struct resp_out *out = call_out(call);

    resp_array(out, count_quorum(call).others);
    for (uint16_t member = 0; member < member_count(e); member++) {
        uint16_t port = sentinel_port_of(call, member);

        if (port == 0)
            continue;
        resp_map(out, COMMON_FIELDS + 3);
        write_common_fields(out, NULL, &e->view->members[member], port,
                            sentinel_is_up(e, member) ? "sentinel"
                                                      : "s_down,sentinel,disconnected");
        write_number(out, "last-hello-message", 0);
        write_text(out, "voted-leader", "?");
        write_number(out, "voted-leader-epoch", 0);
    }
    return CALL_DONE;
}

enum call_result cmd_sentinel_myid(struct call *call)
{
    const struct engine *e = call->engine;
    char id[CLUSTER_MAP_ID];

    if (e->view == NULL)
        return call_error(call, "CLUSTERDOWN this node has not joined a cluster yet");
    cluster_map_worker_id(&e->view->members[e->view->self], 0, id);
    resp_text(call_out(call), id);
    return CALL_DONE;
}

enum call_result cmd_sentinel_ckquorum(struct call *call)
{
    struct quorum q = count_quorum(call);
    char text[128];

    if (named(call) == NULL)
        return call_error(call, NO_SUCH_MASTER);
    if (2 * q.up <= q.members)
        return call_errorf(call,
                           "NOQUORUM %u usable Sentinels. A failover needs %u of the %u nodes",
                           q.up, q.members / 2 + 1, q.members);
    snprintf(text, sizeof text,
             "OK %u usable Sentinels. Quorum and failover authorization can be reached", q.up);
    resp_simple(call_out(call), text);
    return CALL_DONE;
}

enum call_result cmd_sentinel_is_down(struct call *call)
{
    const struct engine *e = call->engine;
    int64_t port, epoch;
    bool down = false;

    if (!call_int64(call, 3, &port) || !call_int64(call, 4, &epoch))
        return call_not_integer(call);
    for (uint16_t member = 0; member < member_count(e); member++) {
        const struct member *m = &e->view->members[member];

        if (m->state != MEMBER_LEFT && endpoint_front_port(m) == port &&
            slice_equal(slice_str(endpoint_host(m)), call->argv[2]))
            down = !sentinel_is_up(e, member);
    }
    struct resp_out *out = call_out(call);

    resp_array(out, 3);
    resp_integer(out, down);
    resp_text(out, "*");
    resp_integer(out, 0);
    return CALL_DONE;
}

enum call_result cmd_sentinel_reset(struct call *call)
{
    enum { MATCH_STEPS = 4096 };
    int64_t count = 0;
    size_t steps;

    for (uint32_t i = 0; i < names_of(call)->count; i++)
        count += glob_match_within(call->argv[2], slice_str(names_of(call)->at[i].text), false,
                                   MATCH_STEPS, &steps);
    resp_integer(call_out(call), count);
    return CALL_DONE;
}

/* Applications have +sentinel and sentinel_password, so neither may suffice. The default user of sentinel_port counts as a
 * client of the front port that has not logged in. */
static bool is_administrator(const struct call *call, uint32_t database)
{
    const struct slice words[] = {slice_str("cw.cluster"), slice_str("rotate-leader")};
    const struct acl *users = &call->clients->acl;
    const struct acl_user *user = call->conn->user;

    if (conn_users(call->conn, slice_str(user->name)) != users) {
        if (acl_closed(users))
            return false;
        user = users->standard;
    }
    return acl_check_databases(user, 1ull << database, command_find(words[0]), 2, words);
}

static void answer_failover(struct pending *p, uint32_t part, const struct coord_reply *answer,
                            struct resp_out *out)
{
    (void)part;
    if (!cmd_admin_failed(p, answer, out))
        resp_ok(out);
}

/* As in Redis, OK means that the failover has begun. */
enum call_result cmd_sentinel_failover(struct call *call)
{
    const struct sentinel_name *name = named(call);
    char words[64];

    if (name == NULL)
        return call_error(call, NO_SUCH_MASTER);
    uint32_t database = sentinel_database_of(call->engine, name);

    if (!is_administrator(call, database)) {
        call->clients->stats.denied_commands++;
        call_note_refusal(call, ACL_REFUSED_COMMAND, slice_str(call->command->name),
                          slice_str(call->conn->user->name));
        return call_errorf(
            call, "NOPERM SENTINEL FAILOVER needs a user who may run 'cw.cluster' for database %u",
            database);
    }
    enum sentinel_verdict verdict = sentinel_locate(call->conn, name)->choice.verdict;

    if (verdict == SENTINEL_PENDING)
        return await_choice(call);
    if (verdict == SENTINEL_NO_MASTER)
        return call_error(call, NO_MAJORITY);
    int places = sentinel_promote(call->clients, database);

    if (places < 0)
        return call_error(call, places == -ERR_BUSY ? "INPROG Failover already in progress"
                                                    : "NOGOODSLAVE No suitable replica to promote");
    int len = snprintf(words, sizeof words, "rotate-leader%c%u%c%llu", 0, database, 0,
                       (ull)call->engine->view->rotation[database] + (ull)places);

    return cmd_admin_send(call, slice_of(words, (size_t)len + 1), answer_failover);
}

enum call_result cmd_sentinel_managed(struct call *call)
{
    char title[COMMAND_NAME_SIZE];

    return call_errorf(call,
                       "ERR %s is not supported: a node monitors only its own cluster; set "
                       "sentinel_names in the configuration file",
                       command_title(call->command, title));
}

/* On replica_port, and on the front port of a node that is not ready. */

enum call_result cmd_sentinel_replica_role(struct call *call)
{
    const struct member *master = call->conn->as_replica && !health_check_fails(call->conn)
                                      ? sentinel_reported_master(call->clients)
                                      : NULL;
    struct resp_out *out = call_out(call);

    resp_array(out, 5);
    resp_text(out, "slave");
    resp_text(out, master != NULL ? endpoint_host(master) : "?");
    resp_integer(out, master != NULL ? endpoint_front_port(master) : 0);
    resp_text(out, master != NULL ? "connected" : "connect");
    resp_integer(out, 0);
    return CALL_DONE;
}

void cmd_sentinel_write_link(struct resp_out *text, const struct engine *e,
                             const struct worker_info *info)
{
    const struct member *master = info->master;

    (void)e;
    if (!info->as_replica)
        return;
    resp_printf(text, "master_host:%s\r\nmaster_port:%u\r\nmaster_link_status:%s\r\n",
                master != NULL ? endpoint_host(master) : "?",
                master != NULL ? endpoint_front_port(master) : 0, master != NULL ? "up" : "down");
    resp_printf(text, "master_last_io_seconds_ago:0\r\nmaster_sync_in_progress:0\r\n"
                      "slave_repl_offset:0\r\nslave_priority:100\r\nslave_read_only:0\r\n");
}

/* On sentinel_port. */

enum call_result cmd_sentinel_role(struct call *call)
{
    const struct sentinel_names names = listed_names(call);
    struct resp_out *out = call_out(call);

    resp_array(out, 2);
    resp_text(out, "sentinel");
    resp_array(out, names.count);
    for (uint32_t i = 0; i < names.count; i++)
        resp_text(out, names.at[i].text);
    return CALL_DONE;
}

static bool wants_section(const struct call *call, const char *section)
{
    for (uint32_t i = 1; i < call->argc; i++)
        if (call_is(call, i, section) || call_is(call, i, "default") || call_is(call, i, "all") ||
            call_is(call, i, "everything"))
            return true;
    return call->argc == 1;
}

static void write_server_section(struct call *call, struct resp_out *text)
{
    const struct engine *e = call->engine;
    struct worker_info info;
    char id[CLUSTER_MAP_ID] = "";

    cmd_get_info(call, &info);
    if (e->view != NULL)
        cluster_map_worker_id(&e->view->members[e->view->self], 0, id);
    resp_printf(text, "# Server\r\nredis_version:%s\r\nclockwise_version:%s\r\n", CMD_REDIS_VERSION,
                CLOCKWISE_VERSION);
    resp_printf(text, "redis_mode:sentinel\r\nrun_id:%s\r\ntcp_port:%u\r\n", id,
                e->conf.sentinel_port);
    resp_printf(text, "uptime_in_seconds:%llu\r\n", (ull)info.uptime_s);
}

static void write_sentinel_section(const struct call *call, const struct sentinel_names *names,
                                   const struct sentinel_master *masters, struct resp_out *text)
{
    uint32_t sentinels = count_quorum(call).others + 1;

    resp_printf(text, "# Sentinel\r\nsentinel_masters:%u\r\n", names->count);
    resp_printf(text, "sentinel_tilt:0\r\nsentinel_tilt_since_seconds:-1\r\n"
                      "sentinel_running_scripts:0\r\nsentinel_scripts_queue_length:0\r\n"
                      "sentinel_simulate_failure_flags:0\r\n");
    for (uint32_t i = 0; i < names->count; i++)
        resp_printf(text, "master%u:name=%s,status=%s,address=%s:%u,slaves=%u,sentinels=%u\r\n", i,
                    names->at[i].text, masters[i].choice.master != RING_NO_OWNER ? "ok" : "sdown",
                    masters[i].address, masters[i].port, masters[i].replicas.count, sentinels);
}

/* The port may have no password, so it shows nothing of the data, the clients or the machine. */
enum call_result cmd_sentinel_info(struct call *call)
{
    struct sentinel_master masters[SENTINEL_NAMES_MAX] = {0};
    const struct sentinel_names names = listed_names(call);
    bool server = wants_section(call, "server"), sentinel = wants_section(call, "sentinel");
    struct resp_out text;

    if (sentinel && !locate_all(call, &names, masters))
        return await_choice(call);
    resp_init(&text);
    if (server)
        write_server_section(call, &text);
    if (server && sentinel)
        resp_printf(&text, "\r\n");
    if (sentinel)
        write_sentinel_section(call, &names, masters, &text);
    resp_take_text(call_out(call), &text);
    return CALL_DONE;
}
