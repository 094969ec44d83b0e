/* What a configuration leaves open is filled here, and what must hold between keys is checked. Runs
 * wherever a configuration is loaded. */
#include "conf/value.h"

#include "base/check.h"
#include "base/cpus.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/paths.h"
#include "conf/cgroup.h"
#include "core/linearizable/data/data_event.h"
#include "core/sentinel/sentinel_names.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define MIB      (UINT64_C(1) << 20)
#define TOO_LONG "the default path from the environment is too long; set this key"

static int blame_key(unsigned *blame, unsigned key, char reason[CONF_ERROR], const char *format,
                     ...) __attribute__((format(printf, 4, 5)));

static int blame_key(unsigned *blame, unsigned key, char reason[CONF_ERROR], const char *format,
                     ...)
{
    *blame = key;
    FORMAT_ARGUMENTS(reason, CONF_ERROR, format);
    return -ERR_INVAL;
}

/* Under a CPU quota the node shares its CPUs with other containers. If each of them pinned its
 * workers, all would crowd onto the first CPUs of the host. */
static void resolve_cpus(struct conf *c)
{
    uint64_t quota = cgroup_cpu_limit(""), usable = cpus_usable();

    if (c->node.workers == 0) {
        c->auto_workers = (uint32_t)clamp_u64(quota < usable ? quota : usable, 1, LIMIT_WORKERS);
        c->node.workers = (uint32_t)clamp_u64(c->auto_workers, 1, LIMIT_WORKERS_OLD);
    }
    if (quota < usable && c->line[CONF_node_cpu_pin] == 0)
        c->node.cpu_pin = false;
}

/* Lower a size that the file does not set to `share`, but not below `least`. */
static void lower_default(struct conf *c, unsigned key, uint64_t share, uint64_t least)
{
    uint64_t *bytes = conf_field(c, key, NULL);

    if (c->line[key] == 0)
        *bytes = clamp_u64(share / MIB * MIB, least, *bytes);
}

/* The page cache needs most of a large host's memory. A small host spends a larger part on write buffers. */
static void resolve_write_buffers(struct conf *c)
{
    uint64_t memory = cgroup_memory_bytes(""), *total = &c->storage.write_buffer_total_bytes;
    uint64_t large = min_u64(memory / 32 / MIB * MIB, c->node.workers * CONF_WORKER_BUFFER);

    lower_default(c, CONF_storage_segment_size, memory / 32, 4 * MIB);
    lower_default(c, CONF_storage_write_buffer_total, memory / 8, 16 * MIB);
    if (c->line[CONF_storage_write_buffer_total] == 0)
        *total = max_u64(max_u64(*total, large), c->storage.segment_size_bytes);
}

/* The three buffer pools together default to at most half of the memory of the host or cgroup. */
static void resolve_memory(struct conf *c)
{
    uint64_t limit = cgroup_memory_bytes("");

    lower_default(c, CONF_limits_client_input, limit / 8, 9 * MIB);
    lower_default(c, CONF_limits_request_memory, limit / 4, 64 * MIB);
    lower_default(c, CONF_limits_script_memory, limit / 8, 64 * MIB);
    lower_default(c, CONF_limits_total_input, limit / 8, 32 * MIB);
    lower_default(c, CONF_limits_total_output, limit / 4, 32 * MIB);
    resolve_write_buffers(c);
}

static void resolve_profile(struct conf *c)
{
    if (c->cluster.profile != CONF_PROFILE_REDIS)
        return;
    if (c->line[CONF_cluster_db0_mode] == 0)
        c->cluster.db0_mode = CONF_DB0_LINEARIZABLE;
    if (c->line[CONF_cluster_announce_standalone] == 0)
        c->cluster.announce_standalone = true;
    if (c->line[CONF_security_allow_flush] == 0)
        c->security.allow_flush = true;
}

/* The host name up to its first dot, what a name may not contain replaced, and the front port. */
static void resolve_name(struct conf *c)
{
    char host[LIMIT_NAME - 8] = "node";

    if (c->node.name[0] != 0)
        return;
    gethostname(host, sizeof host);
    host[sizeof host - 1] = 0;
    host[strcspn(host, ".")] = 0;
    for (char *p = host; *p != 0; p++)
        if (!isalnum((unsigned char)*p) && *p != '-' && *p != '_')
            *p = '-';
    snprintf(c->node.name, sizeof c->node.name, "%s-%u", host, c->node.port);
}

int conf_resolve(struct conf *c, unsigned *blame, char reason[CONF_ERROR])
{
    resolve_profile(c);
    resolve_cpus(c);
    resolve_memory(c);
    /* An operator who sets only election_timeout has chosen the whole wait. */
    if (c->line[CONF_cluster_election_timeout] != 0 && c->line[CONF_cluster_election_grace] == 0)
        c->cluster.election_grace_ms = 0;
    if (!c->flags_only || c->cluster.seeds.count > 0) {
        c->node.worker_port = c->node.worker_port ?: c->node.port + 1;
        c->node.peer_port = c->node.peer_port ?: c->node.port + 10001;
        c->node.gossip_port = c->node.gossip_port ?: c->node.port + 10000;
        c->node.repair_port = c->node.repair_port ?: c->node.port + 9999;
    }
    /* A NAT that is set up for client_replica_port forwards to port - 1. For the other case, see conf_use_replica_port(). */
    if (c->line[CONF_node_replica_port] == 0)
        c->node.replica_port = c->node.client_replica_port != 0 ? c->node.port - 1 : 0;
    if (c->cluster.protocol_max == 0)
        c->cluster.protocol_max = PROTOCOL_NEWEST;
    struct conf_hosts announced = {.count = 1};
    memcpy(announced.at[0], c->node.announce, CONF_HOST);
    conf_host_set_listen(c, &c->node.bind, &announced);
    resolve_name(c);
    if (c->node.data_dir[0] == 0 &&
        paths_state_default(c->node.data_dir, sizeof c->node.data_dir) != 0)
        return blame_key(blame, CONF_node_data_dir, reason, TOO_LONG);
    if (c->node.runtime_dir[0] == 0 &&
        paths_runtime_default(c->node.runtime_dir, sizeof c->node.runtime_dir) != 0)
        return blame_key(blame, CONF_node_runtime_dir, reason, TOO_LONG);
    return 0;
}

struct protocol_range conf_protocol(const struct conf *c)
{
    uint64_t oldest = max_u64(c->cluster.protocol_min, PROTOCOL_OLDEST);

    return (struct protocol_range){(uint8_t)oldest, (uint8_t)c->cluster.protocol_max};
}

void conf_use_all_cpus(struct conf *c)
{
    uint32_t before = c->node.workers;
    char reason[CONF_ERROR];
    unsigned blame = 0;

    if (c->auto_workers <= before)
        return;
    c->node.workers = c->auto_workers;
    if (conf_check(c, &blame, reason) != 0)
        c->node.workers = before;
}

void conf_use_replica_port(struct conf *c)
{
    char reason[CONF_ERROR];
    unsigned blame = 0;

    /* Nodes with offsets of their own may share a host, and have any ports near this one. */
    if (c->node.worker_port != c->node.port + 1 || c->node.repair_port != c->node.port + 9999)
        return;
    /* The port below another front port may be a neighbour's, as 6379 is below 6380, and that may start later. The last of the
     * ports for workers is in the node's own range, and is free unless the node has the most workers. */
    c->node.replica_port =
        c->node.port == CONF_DEFAULT_PORT ? CONF_DEFAULT_PORT - 1 : c->node.port + LIMIT_WORKERS;
    if (conf_check(c, &blame, reason) != 0)
        c->node.replica_port = 0;
}

struct port_range {
    unsigned key;
    uint32_t first, count;
};

static int check_ranges(const struct conf *c, const struct port_range *ranges, size_t count,
                        unsigned *blame, char reason[CONF_ERROR])
{
    for (unsigned i = 0; i < count; i++) {
        uint32_t end = ranges[i].first == 0 ? 0 : ranges[i].first + ranges[i].count;

        if (end > 65536)
            return blame_key(blame, ranges[i].key, reason,
                             "ports %u to %u for %u workers exceed 65535; choose a lower port",
                             ranges[i].first, end - 1, c->node.workers);
        for (unsigned j = 0; j < i; j++)
            if (ranges[i].first < ranges[j].first + ranges[j].count && ranges[j].first < end)
                return blame_key(blame, ranges[i].key, reason,
                                 "ports %u to %u overlap those of %s (%u to %u)", ranges[i].first,
                                 end - 1, conf_key_at(ranges[j].key)->key, ranges[j].first,
                                 ranges[j].first + ranges[j].count - 1);
    }
    return 0;
}

static int check_ports(const struct conf *c, unsigned *blame, char reason[CONF_ERROR])
{
    const struct port_range bound[] = {
        {CONF_node_port, c->node.port, 1},
        {CONF_node_worker_port, c->node.worker_port, c->node.workers},
        {CONF_node_peer_port, c->node.peer_port, c->node.workers},
        {CONF_node_gossip_port, c->node.gossip_port, 1},
        {CONF_node_repair_port, c->node.repair_port, 1},
        {CONF_node_sentinel_port, c->node.sentinel_port, c->node.sentinel_port != 0},
        {CONF_node_replica_port, c->node.replica_port, c->node.replica_port != 0},
        {CONF_node_http_port, c->node.http_port, c->node.http_port != 0}};
    const struct port_range translated[] = {
        {CONF_node_client_port, c->node.client_port, c->node.client_port != 0},
        {CONF_node_client_worker_port, c->node.client_worker_port,
         c->node.client_worker_port != 0 ? c->node.workers : 0},
        {CONF_node_client_sentinel_port, c->node.client_sentinel_port,
         c->node.client_sentinel_port != 0},
        {CONF_node_client_replica_port, c->node.client_replica_port,
         c->node.client_replica_port != 0}};

    if (c->node.client_sentinel_port != 0 && c->node.sentinel_port == 0)
        return blame_key(blame, CONF_node_client_sentinel_port, reason,
                         "this node has no such port: set sentinel_port too");
    if (c->node.client_replica_port != 0 && c->node.replica_port == 0)
        return blame_key(blame, CONF_node_client_replica_port, reason,
                         "this node has no such port: set replica_port too");
    int rc = check_ranges(c, bound, sizeof bound / sizeof *bound, blame, reason);

    return rc != 0
               ? rc
               : check_ranges(c, translated, sizeof translated / sizeof *translated, blame, reason);
}

static int check_quorums(const struct conf *c, unsigned *blame, char reason[CONF_ERROR])
{
    const struct {
        unsigned key;
        uint32_t value, most;
        const char *than;
    } rules[] = {{CONF_cluster_r, c->cluster.r, c->cluster.n, "n"},
                 {CONF_cluster_w, c->cluster.w, c->cluster.n, "n"},
                 {CONF_cluster_pr, c->cluster.pr, c->cluster.r, "r"},
                 {CONF_cluster_pw, c->cluster.pw, c->cluster.w, "w"},
                 {CONF_cluster_dw, c->cluster.dw, c->cluster.w, "w"}};

    for (unsigned i = 0; i < sizeof rules / sizeof rules[0]; i++)
        if (rules[i].value > rules[i].most)
            return blame_key(blame, rules[i].key, reason, "%u is more than %s (%u)", rules[i].value,
                             rules[i].than, rules[i].most);
    return 0;
}

static int check_addresses(const struct conf *c, unsigned *blame, char reason[CONF_ERROR])
{
    const struct conf_hosts *l = &c->listen;

    for (uint32_t i = 0; i < l->count; i++)
        for (uint32_t j = 0; j < l->count; j++)
            if (i != j && conf_address_covers(l->at[i], l->at[j]))
                return blame_key(blame, CONF_node_bind, reason,
                                 "%s already includes %s; remove one", l->at[i], l->at[j]);
    /* The ports beside it take this word, and no lookup would reveal the mistake. */
    if (strcmp(c->node.client_host, "auto") == 0)
        return blame_key(blame, CONF_node_client_host, reason,
                         "auto is not a host: leave the value empty to use announce");
    if (conf_address_wildcard(c->node.client_host))
        return blame_key(blame, CONF_node_client_host, reason,
                         "%s is a wildcard: set it to the address at which clients reach this node",
                         c->node.client_host);
    if (conf_address_wildcard(conf_announced(c)))
        return blame_key(blame, c->node.announce[0] == 0 ? CONF_node_bind : CONF_node_announce,
                         reason, "%s is a wildcard: set announce to an address of this node",
                         conf_announced(c));
    return 0;
}

/* On any address but the loopback, clients need a password and nodes a secret. A name cannot be
 * listened on: conf_listen_on() replaces it by its addresses, and checks again. */
static int check_exposure(const struct conf *c, unsigned *blame, char reason[CONF_ERROR])
{
    const char *missing = c->security.requirepass[0] == 0 && c->security.protected_mode
                              ? "[security] requirepass"
                          : c->cluster.secret[0] == 0 ? "[cluster] secret"
                                                      : NULL;

    for (uint32_t i = 0; missing != NULL && i < c->listen.count; i++)
        if (!conf_host_is_name(c->listen.at[i]) && !conf_address_loopback(c->listen.at[i]))
            return blame_key(blame, CONF_node_bind, reason,
                             "%s is not a loopback address: set %s first", c->listen.at[i],
                             missing);
    return 0;
}

/* TLS needs the files that it works with. */
static int check_tls(const struct conf *c, unsigned *blame, char reason[CONF_ERROR])
{
    bool judges = c->security.tls_cluster ||
                  (c->security.tls && c->security.tls_auth_clients != CONF_AUTH_NO);

    if (!c->security.tls && !c->security.tls_cluster)
        return 0;
    unsigned asked = c->security.tls ? CONF_security_tls : CONF_security_tls_cluster;
    if (c->security.tls_cert[0] == 0)
        return blame_key(blame, asked, reason, "needs tls_cert");
    if (c->security.tls_key[0] == 0)
        return blame_key(blame, asked, reason, "needs tls_key");
    if (judges && c->security.tls_ca[0] == 0)
        return blame_key(blame,
                         c->security.tls_cluster ? CONF_security_tls_cluster
                                                 : CONF_security_tls_auth_clients,
                         reason, "needs tls_ca");
    return 0;
}

static int check_sentinel_names(const struct conf *c, unsigned *blame, char reason[CONF_ERROR])
{
    struct sentinel_names names;
    const char *error = sentinel_names_parse(c->cluster.name, c->cluster.sentinel_names,
                                             c->cluster.databases, &names);

    return error != NULL ? blame_key(blame, CONF_cluster_sentinel_names, reason, "%s", error) : 0;
}

int conf_check(const struct conf *c, unsigned *blame, char reason[CONF_ERROR])
{
    uint32_t events;
    int rc;

    if (!data_event_parse(c->cluster.notify_keyspace_events, &events))
        return blame_key(blame, CONF_cluster_notify_keyspace_events, reason,
                         "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.");
    if ((c->cluster.partitions & (c->cluster.partitions - 1)) != 0)
        return blame_key(blame, CONF_cluster_partitions, reason, "%u is not a power of two",
                         c->cluster.partitions);
    if (c->storage.segment_size_bytes > c->storage.write_buffer_total_bytes)
        return blame_key(blame, CONF_storage_segment_size, reason,
                         "must not be larger than write_buffer_total");
    if (strcmp(c->node.data_dir, c->node.runtime_dir) == 0)
        return blame_key(blame, CONF_node_runtime_dir, reason, "must differ from data_dir");
    if (c->cluster.protocol_max < PROTOCOL_OLDEST)
        return blame_key(blame, CONF_cluster_protocol_max, reason,
                         "this release speaks no protocol below %u: raise or remove it",
                         PROTOCOL_OLDEST);
    if (c->cluster.protocol_min > c->cluster.protocol_max)
        return blame_key(blame, CONF_cluster_protocol_min, reason,
                         "%u is more than protocol_max (%u)", c->cluster.protocol_min,
                         c->cluster.protocol_max);
    if ((rc = check_ports(c, blame, reason)) != 0)
        return rc;
    if ((rc = check_quorums(c, blame, reason)) != 0)
        return rc;
    if ((rc = check_sentinel_names(c, blame, reason)) != 0)
        return rc;
    if ((rc = check_tls(c, blame, reason)) != 0)
        return rc;
    if ((rc = check_addresses(c, blame, reason)) != 0)
        return rc;
    return check_exposure(c, blame, reason);
}

int conf_listen_on(struct conf *c, const struct conf_hosts *listen,
                   const struct conf_hosts *announced, char error[CONF_ERROR])
{
    char reason[CONF_ERROR];
    unsigned blame = 0;

    for (uint32_t i = 0; i < listen->count; i++)
        ASSERT(!conf_host_is_name(listen->at[i]));
    conf_host_set_listen(c, listen, announced);
    if (conf_check(c, &blame, reason) != 0)
        return conf_refuse(error, "%s: %s", conf_key_at(blame)->key, reason);
    return 0;
}

const char *conf_database_fault(const struct conf *c, uint32_t database)
{
    if (database >= c->cluster.databases)
        return "there is no such database; see [cluster] databases";
    return database == 0 && c->cluster.db0_mode != CONF_DB0_LINEARIZABLE
               ? "only a linearizable database has settings, and database 0 is not; choose another "
                 "database, or start a new cluster with profile = redis"
               : NULL;
}
