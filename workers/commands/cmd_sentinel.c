/* The SENTINEL commands, and INFO and ROLE on sentinel_port. Some clients read the fields of a reply by position, so
 * their order is that of Redis Sentinel. Runs in workers. */
#include "base/glob.h"
#include "core/protocol.h"
#include "workers/client/cmd.h"
#include "workers/commands/cluster_map.h"

#include <stdio.h>

typedef unsigned long long ull;

#define NO_SUCH_MASTER "ERR No such master with that name"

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

    if (member == call->engine->view->self || m->state == MEMBER_LEFT ||
        m->protocol < PROTOCOL_SENTINEL)
        return 0;
    return call->conn->port == CLIENTS_SENTINEL ? m->sentinel_port : m->port;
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
    write_text(out, "ip", m->address);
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
    write_common_fields(out, name, m, m->port, "master");
    write_number(out, "info-refresh", 0);
    write_text(out, "role-reported", "master");
    write_number(out, "role-reported-time", 0);
    write_number(out, "config-epoch", master->epoch);
    write_number(out, "num-slaves", 0);
    write_number(out, "num-other-sentinels", q.others);
    write_number(out, "quorum", q.members / 2 + 1);
    write_number(out, "failover-timeout", SENTINEL_PENDING_MS);
    write_number(out, "parallel-syncs", 1);
}

/* During an election no node could serve the client, and any answer might have to be taken back. */
static enum call_result await_choice(struct call *call)
{
    conn_stall(call->conn, CONN_BUSY);
    return CALL_AGAIN;
}

/* Fill `masters` for all names. False if a choice is pending. */
static bool locate_all(struct call *call, struct sentinel_master masters[SENTINEL_NAMES_MAX])
{
    bool settled = true;

    for (uint32_t i = 0; i < names_of(call)->count; i++) {
        masters[i] = *sentinel_locate(call->conn, &names_of(call)->at[i]);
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
        return call_error(call, "CLUSTERDOWN this node reaches no majority of a cluster: ask "
                                "another node for the master");
    write_master(call, name->text, m, call_out(call));
    return CALL_DONE;
}

enum call_result cmd_sentinel_masters(struct call *call)
{
    const struct sentinel_names *names = names_of(call);
    struct sentinel_master masters[SENTINEL_NAMES_MAX] = {0};
    uint32_t count = 0;

    if (!locate_all(call, masters))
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

/* Clients check that a replica has that role, and would refuse every node. Without replicas they read from the master. */
enum call_result cmd_sentinel_replicas(struct call *call)
{
    if (named(call) == NULL)
        return call_error(call, NO_SUCH_MASTER);
    resp_array(call_out(call), 0);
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

        if (m->state != MEMBER_LEFT && m->port == port &&
            slice_equal(slice_str(m->address), call->argv[2]))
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

enum call_result cmd_sentinel_failover(struct call *call)
{
    if (named(call) == NULL)
        return call_error(call, NO_SUCH_MASTER);
    return call_error(call, "ERR SENTINEL FAILOVER is not supported: the master follows the "
                            "database's leader; stop its node to move it");
}

enum call_result cmd_sentinel_managed(struct call *call)
{
    char title[COMMAND_NAME_SIZE];

    return call_errorf(call,
                       "ERR %s is not supported: a node monitors only its own cluster; set "
                       "sentinel_names in the configuration file",
                       command_title(call->command, title));
}

/* On sentinel_port. */

enum call_result cmd_sentinel_role(struct call *call)
{
    struct resp_out *out = call_out(call);

    resp_array(out, 2);
    resp_text(out, "sentinel");
    resp_array(out, names_of(call)->count);
    for (uint32_t i = 0; i < names_of(call)->count; i++)
        resp_text(out, names_of(call)->at[i].text);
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

static void write_sentinel_section(const struct call *call, const struct sentinel_master *masters,
                                   struct resp_out *text)
{
    const struct sentinel_names *names = names_of(call);
    uint32_t sentinels = count_quorum(call).others + 1;

    resp_printf(text, "# Sentinel\r\nsentinel_masters:%u\r\n", names->count);
    resp_printf(text, "sentinel_tilt:0\r\nsentinel_tilt_since_seconds:-1\r\n"
                      "sentinel_running_scripts:0\r\nsentinel_scripts_queue_length:0\r\n"
                      "sentinel_simulate_failure_flags:0\r\n");
    for (uint32_t i = 0; i < names->count; i++)
        resp_printf(text, "master%u:name=%s,status=%s,address=%s:%u,slaves=0,sentinels=%u\r\n", i,
                    names->at[i].text, masters[i].choice.master != RING_NO_OWNER ? "ok" : "sdown",
                    masters[i].address, masters[i].port, sentinels);
}

/* The port may have no password, so it shows nothing of the data, the clients or the machine. */
enum call_result cmd_sentinel_info(struct call *call)
{
    struct sentinel_master masters[SENTINEL_NAMES_MAX] = {0};
    bool server = wants_section(call, "server"), sentinel = wants_section(call, "sentinel");
    struct resp_out text;

    if (sentinel && !locate_all(call, masters))
        return await_choice(call);
    resp_init(&text);
    if (server)
        write_server_section(call, &text);
    if (server && sentinel)
        resp_printf(&text, "\r\n");
    if (sentinel)
        write_sentinel_section(call, masters, &text);
    resp_take_text(call_out(call), &text);
    return CALL_DONE;
}
