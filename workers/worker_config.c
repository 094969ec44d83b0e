/* What follows from the configuration of a worker, and CONFIG SET. Runs in a worker; touches no
 * file, so the configuration file is in force again after a restart or a reload. */
#include "base/err.h"
#include "base/log.h"
#include "core/linearizable/data/data_event.h"
#include "workers/available/replica/handoff_host.h"
#include "workers/linearizable/group/group_host.h"
#include "workers/services/sentinel.h"
#include "workers/worker.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

static void fill_rules(struct worker *w)
{
    const struct conf *c = &w->conf;

    w->rules[0] = (struct quorum_rule){
        .prefix = slice_str(""),
        .n = (uint8_t)c->cluster.n,
        .r = (uint8_t)c->cluster.r,
        .w = (uint8_t)c->cluster.w,
        .pr = (uint8_t)c->cluster.pr,
        .pw = (uint8_t)c->cluster.pw,
        .dw = (uint8_t)c->cluster.dw,
        .sloppy = c->cluster.sloppy,
        .blocking_repair = c->cluster.read_repair == CONF_REPAIR_BLOCKING,
        .no_mergeable_types = !c->cluster.mergeable_types,
    };
    for (uint32_t i = 0; i < c->prefix_count; i++) {
        const struct conf_prefix *p = &c->prefix[i];

        w->rules[i + 1] = w->rules[0];
        w->rules[i + 1].prefix = slice_str(p->prefix);
        w->rules[i + 1].n = (uint8_t)p->n;
        w->rules[i + 1].r = (uint8_t)p->r;
        w->rules[i + 1].w = (uint8_t)p->w;
        w->rules[i + 1].pr = (uint8_t)p->pr;
        w->rules[i + 1].pw = (uint8_t)p->pw;
        w->rules[i + 1].dw = (uint8_t)p->dw;
        w->rules[i + 1].no_mergeable_types = !p->mergeable_types;
    }
}

void worker_fill_coord_conf(struct worker *w, struct coord_conf *conf)
{
    fill_rules(w);
    *conf = (struct coord_conf){
        .requests = LIMIT_REQUESTS,
        .timeout_ms = w->conf.cluster.request_timeout_ms,
        .replica_ms = w->conf.cluster.fallback_after_ms,
        .acks_early = w->conf.storage.durability != CONF_DURABILITY_ALWAYS,
        .patience_ms = w->conf.cluster.quorum_patience_ms,
        .hedge_min_ms = w->conf.cluster.hedge_min_ms,
        .sibling_limit = w->conf.limits.siblings,
        .late_after_ms = horizon_late_after(w->conf.limits.hint_age_ms),
        .rule_count = (uint16_t)(w->conf.prefix_count + 1),
        .rules = w->rules,
    };
}

static uint8_t fewest_replicas(const struct conf *c)
{
    uint32_t fewest = c->cluster.n;

    for (uint32_t i = 0; i < c->prefix_count; i++)
        fewest = c->prefix[i].n < fewest ? c->prefix[i].n : fewest;
    return (uint8_t)fewest;
}

/* Of all rules: who looks at all keys meets those of each. */
static uint8_t read_quorum(const struct conf *c)
{
    uint32_t most = c->cluster.r < c->cluster.n ? c->cluster.r : c->cluster.n;

    for (uint32_t i = 0; i < c->prefix_count; i++) {
        const struct conf_prefix *p = &c->prefix[i];
        uint32_t r = p->r < p->n ? p->r : p->n;

        most = r > most ? r : most;
    }
    return (uint8_t)most;
}

static uint8_t synced_copies(const struct conf *c)
{
    uint32_t least = c->cluster.dw;

    for (uint32_t i = 0; i < c->prefix_count; i++)
        least = c->prefix[i].dw < least ? c->prefix[i].dw : least;
    return c->storage.durability == CONF_DURABILITY_ALWAYS ? UINT8_MAX : (uint8_t)least;
}

void worker_fill_engine_conf(struct worker *w)
{
    const struct conf *c = &w->conf;

    w->engine.conf = (struct engine_conf){
        .max_clients = c->node.max_clients,
        .timeout_s = c->limits.client_idle_ms / 1000u,
        .keepalive_s = (c->limits.tcp_keepalive_ms + 999u) / 1000u,
        .input_limit = c->limits.client_input_bytes,
        .output_limit = c->limits.client_output_bytes,
        .input_total = c->limits.total_input_bytes / w->workers,
        .output_total = c->limits.total_output_bytes / w->workers,
        .acl_log = c->security.acllog_max_len,
        .tracked_keys = c->limits.tracking_table_max_keys,
        .tls = w->client_tls,
        .handshake_ms = c->limits.handshake_timeout_ms,
        .queue_limit = c->limits.client_queue,
        .batch_timeout_ms = CLIENTS_BATCH_WAITS * c->cluster.fallback_after_ms,
        .coalesce_us = CLIENTS_COALESCE_US,
        .timeout_ms = c->cluster.request_timeout_ms,
        .read_quorum = read_quorum(c),
        .fewest_replicas = fewest_replicas(c),
        .write_quorum = (uint8_t)c->cluster.w,
        .synced_copies = synced_copies(c),
        .advertise_replicas = c->cluster.advertise_replicas,
        .allow_flush = c->security.allow_flush,
        .login_secrets = {c->security.secret_login ? c->cluster.secret : NULL,
                          c->security.secret_login ? c->cluster.secret_alternate : NULL},
        .script_timeout_ms = c->limits.script_timeout_ms,
        .script_memory = c->limits.script_memory_bytes,
        .data = {.stream_block_entries = c->limits.stream_node_max_entries,
                 .sparse_bytes = (uint32_t)c->limits.hll_sparse_max_bytes,
                 .change_retention = c->limits.change_retention_bytes,
                 .request_memory = c->limits.request_memory_bytes,
                 .split_bandwidth = c->limits.split_bandwidth_bytes,
                 .reply_bytes = c->limits.client_output_bytes,
                 .paused = w->engine.conf.data.paused},
        .announce_standalone = c->cluster.announce_standalone,
        .pauses_cluster = c->cluster.client_pause == CONF_PAUSE_AUTO
                              ? c->cluster.announce_standalone
                              : c->cluster.client_pause == CONF_PAUSE_CLUSTER,
        .sentinel_port = (uint16_t)c->node.sentinel_port,
        .groups = {.databases = (uint8_t)c->cluster.databases,
                   .db0_linearizable = c->cluster.db0_mode == CONF_DB0_LINEARIZABLE},
    };
    for (uint32_t i = 0; i <= c->prefix_count; i++) {
        uint32_t n = i < c->prefix_count ? c->prefix[i].n : c->cluster.n;
        uint32_t r = i < c->prefix_count ? c->prefix[i].r : c->cluster.r;
        uint8_t *most = &w->engine.conf.read_quorum_of_n[n];

        *most = (uint8_t)max_u64(*most, min_u64(r, n));
        w->engine.conf.restricts_mergeable |=
            !(i < c->prefix_count ? c->prefix[i].mergeable_types : c->cluster.mergeable_types);
    }
    /* conf_check() has accepted the names and the letters. */
    sentinel_names_parse(c->cluster.name, c->cluster.sentinel_names, c->cluster.databases,
                         &w->engine.conf.sentinel_names);
    data_event_parse(c->cluster.notify_keyspace_events, &w->engine.conf.keyspace_events);
}

void worker_apply_conf(struct worker *w)
{
    struct coord_conf coord_conf;

    log_setup(w->child.process_name, (enum log_level)conf_log_level(&w->conf));
    worker_fill_engine_conf(w);
    worker_fill_coord_conf(w, &coord_conf);
    coord_set_conf(w->coord, &coord_conf);
    handoff_host_reload(w);
    group_host_reload(w);
    store_set_map_size(w->store, w->conf.storage.map_size_bytes);
    worker_compact_configure(w);
    if (sentinel_set_password(w->clients, w->conf.security.sentinel_password) != 0)
        log_error("cannot apply sentinel_password, the old one stays in force: out of memory");
    pubsub_set_events(w->engine.pubsub, w->engine.conf.keyspace_events);
}

/* Keys that may change while running, but that other processes, or files, would have to hear of. */
static bool belongs_elsewhere(const char *name)
{
    static const char *const names[] = {
        "ready_timeout",
        "watchdog_timeout",
        "map_size",
        "seeds",
        "probe_interval",
        "probe_timeout",
        "suspicion_timeout",
        "tls_cert",
        "tls_ca",
        "tls_key",
        "tls_auth_clients",
        "tls_min_version",
        "requirepass_file",
        "sentinel_password_file",
        "datacenter_bandwidth",
    };
    const char *dot = strchr(name, '.');
    const char *key = dot != NULL ? dot + 1 : name;

    for (size_t i = 0; i < sizeof names / sizeof *names; i++)
        if (strcmp(key, names[i]) == 0)
            return true;
    return strncmp(key, "repair_", 7) == 0 || strncasecmp(key, "secret", 6) == 0;
}

static bool same_value(const struct conf *a, const struct conf *b, unsigned key)
{
    static char one[CONF_VALUE], other[CONF_VALUE];

    conf_format(a, key, one);
    conf_format(b, key, other);
    return strcmp(one, other) == 0;
}

void worker_config_reloaded(struct worker *w, const struct conf *before)
{
    char names[512] = "";
    size_t len = 0;

    for (unsigned i = 0; i < CONF_KEYS; i++) {
        if (w->conf_set[i] && !same_value(before, &w->conf, i) && len < sizeof names)
            len += (size_t)snprintf(names + len, sizeof names - len, "%s%s", len > 0 ? ", " : "",
                                    conf_key_at(i)->key);
        w->conf_set[i] = false;
    }
    log_info("configuration reloaded");
    if (len > 0)
        log_warn("the reload replaced values from CONFIG SET with those in the file: %s", names);
}

int worker_config_set(void *arg, const struct engine_setting *pairs, uint32_t count, bool dry,
                      uint32_t *bad, char why[ENGINE_WHY])
{
    static struct conf fresh, current;
    struct worker *w = arg;

    static_assert(ENGINE_WHY >= CONF_ERROR, "reasons fit");
    fresh = w->conf;
    current = w->conf;
    for (*bad = 0; *bad < count; ++*bad) {
        int rc = conf_change(&fresh, pairs[*bad].name, pairs[*bad].value, why);

        if (rc != 0)
            return rc;
        if (belongs_elsewhere(pairs[*bad].name))
            return -ERR_DENIED;
    }
    *bad = count > 0 ? count - 1 : 0;
    if (conf_take_reloadable(&current, &fresh, NULL, NULL, why) < 0)
        return -ERR_INVAL;
    if (dry)
        return 0;
    for (unsigned i = 0; i < CONF_KEYS; i++)
        w->conf_set[i] |= !same_value(&current, &w->conf, i);
    w->conf = current;
    worker_apply_conf(w);
    return 0;
}
