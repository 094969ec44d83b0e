/* CONFIG GET and SET: the node's own keys, those of Redis's that mean the same, and the settings that linearizable
 * databases keep in their logs. Runs in workers. */
#include "workers/commands/cmd.h"

#include "base/err.h"
#include "base/glob.h"
#include "base/mac.h"
#include "base/number.h"
#include "workers/client/catalog_wait.h"
#include "workers/client/spread.h"
#include "workers/linearizable/database/database.h"
#include "workers/linearizable/database/database_info.h"
#include "workers/resp/packed.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#define MOST_PAIRS 32
#define MOST_VALUE 512
#define MOST_NAME  64

/* --- GET --- */

/* Keys of Redis's configuration that clients ask for and that cannot be anything else here. */
static const struct fixed {
    const char *name, *value;
} fixed_keys[] = {
    {"appendonly", "yes"},
    {"cluster-enabled", "yes"},
    {"cluster-require-full-coverage", "yes"},
    {"daemonize", "no"},
    {"hz", "10"},
    {"latency-tracking", "yes"},
    {"latency-tracking-info-percentiles", "50 99 99.9"},
    {"proto-max-bulk-len", "536870912"},
    {"replica-read-only", "no"},
    {"replicaof", ""},
    {"save", ""},
    {"slave-read-only", "no"},
    {"slaveof", ""},
};

/* How Redis keeps other types than strings, and how it samples keys: numbers that may be set, and change nothing. */
static const struct fixed idle_keys[] = {
    {"hash-max-listpack-entries", "128"},
    {"hash-max-listpack-value", "64"},
    {"hash-max-ziplist-entries", "128"},
    {"hash-max-ziplist-value", "64"},
    {"list-compress-depth", "0"},
    {"list-max-listpack-size", "-2"},
    {"list-max-ziplist-size", "-2"},
    {"set-max-intset-entries", "512"},
    {"set-max-listpack-entries", "128"},
    {"set-max-listpack-value", "64"},
    {"zset-max-listpack-entries", "128"},
    {"zset-max-listpack-value", "64"},
    {"zset-max-ziplist-entries", "128"},
    {"zset-max-ziplist-value", "64"},
    {"stream-node-max-bytes", "0"},
    {"maxmemory-samples", "5"},
    {"lfu-log-factor", "10"},
    {"lfu-decay-time", "1"},
};

struct config_reply {
    struct call *call;
    struct resp_out list; /* the pairs that match */
    size_t pairs;
};

static bool is_wanted(const struct call *call, const char *name)
{
    for (uint32_t i = 2; i < call->argc; i++) {
        const int first = call->argv[i].len > 0 ? call->argv[i].data[0] | ' ' : 0;

        /* A first letter rules most names out. */
        if ((first < 'a' || first > 'z' || first == name[0]) &&
            glob_match(call->argv[i], slice_str(name), true))
            return true;
    }
    return false;
}

static void offer(struct config_reply *r, const char *name, const char *value)
{
    if (!is_wanted(r->call, name))
        return;
    resp_text(&r->list, name);
    resp_text(&r->list, value);
    r->pairs++;
}

static void offer_number(struct config_reply *r, const char *name, long long n)
{
    char value[24];

    if (!is_wanted(r->call, name))
        return;
    snprintf(value, sizeof value, "%lld", n);
    offer(r, name, value);
}

/* Keys of ours, and the names that Redis has for them. */
static const struct fixed aliases[] = {
    {"durability", "appendfsync"},        {"data_dir", "dir"},
    {"max_clients", "maxclients"},        {"tracking_table_max_keys", "tracking-table-max-keys"},
    {"acllog_max_len", "acllog-max-len"}, {"log_level", "loglevel"},
};

static const char *alias_value(const char *name, const char *value)
{
    if (strcmp(name, "durability") == 0 && strcmp(value, "never") == 0)
        return "no";
    if (strcmp(name, "log_level") != 0)
        return value;
    return strcmp(value, "info") == 0                                  ? "verbose"
           : strcmp(value, "warn") == 0 || strcmp(value, "error") == 0 ? "warning"
                                                                       : value;
}

/* Only the values that are wanted are formatted. */
static void offer_own_keys(struct config_reply *r)
{
    const struct engine *e = r->call->engine;
    const struct fixed *wanted[sizeof aliases / sizeof *aliases];
    size_t count = 0;
    const char *name;
    char value[4096];

    for (size_t i = 0; i < sizeof aliases / sizeof *aliases; i++)
        if (is_wanted(r->call, aliases[i].value) && !(database_is_linearizable(r->call->conn) &&
                                                      strcmp(aliases[i].name, "durability") == 0))
            wanted[count++] = &aliases[i];
    for (unsigned i = 0; e->config(e->arg, i, &name, value, 0); i++) {
        if (is_wanted(r->call, name) && strcmp(name, "secret") != 0 &&
            strcmp(name, "databases") != 0 && e->config(e->arg, i, &name, value, sizeof value))
            offer(r, name, value);
        for (size_t k = 0; k < count; k++)
            if (strcmp(name, wanted[k]->name) == 0 &&
                e->config(e->arg, i, &name, value, sizeof value))
                offer(r, wanted[k]->value, alias_value(name, value));
    }
}

/* An available database 0 emits no events, and shows the setting of database 1. */
static uint32_t shown_database(const struct call *call)
{
    return database_is_linearizable(call->conn) ? call->conn->database : 1;
}

/* A pattern does not make a client of an available database 0 wait for a group. */
static bool asks_leader(const struct call *call)
{
    bool asks = database_is_linearizable(call->conn) && is_wanted(call, "appendfsync");

    for (uint32_t i = 2; i < call->argc; i++)
        asks |= data_config_find(call->argv[i]) == DATA_CONFIG_EVENTS;
    for (enum data_config_key key = 0; key < DATA_CONFIG_COMMON_KEYS; key++)
        asks |= database_is_linearizable(call->conn) && is_wanted(call, data_config_name(key));
    return asks;
}

static void offer_database(struct config_reply *r)
{
    char text[DATA_CONFIG_TEXT];
    struct data_config config =
        database_info_get(r->call->engine, r->call->conn, NULL, shown_database(r->call)).config;

    if (!database_is_linearizable(r->call->conn))
        config = (struct data_config){.events = config.events};
    else
        offer(r, "appendfsync", data_config_format(&config, DATA_CONFIG_DURABILITY, text));
    config.events |= r->call->engine->conf.keyspace_events;
    for (enum data_config_key key = 0; key < DATA_CONFIG_COMMON_KEYS; key++)
        offer(r, data_config_name(key), data_config_format(&config, key, text));
}

enum call_result cmd_config_get(struct call *call)
{
    struct config_reply r = {.call = call};
    const struct engine *e = call->engine;
    const struct activity *a = &call->clients->activity;

    if (database_info_fetch(call, shown_database(call), asks_leader(call)) == CALL_AGAIN)
        return CALL_AGAIN;
    resp_init(&r.list);
    for (size_t i = 0; i < sizeof fixed_keys / sizeof *fixed_keys; i++) {
        bool off = strcmp(fixed_keys[i].name, "cluster-enabled") == 0 &&
                   conn_announces_standalone(call->conn);

        offer(&r, fixed_keys[i].name, off ? "no" : fixed_keys[i].value);
    }
    for (size_t i = 0; i < sizeof idle_keys / sizeof *idle_keys; i++)
        offer(&r, idle_keys[i].name, idle_keys[i].value);
    offer_database(&r);
    offer_number(&r, "databases", engine_groups(e).databases);
    offer_number(&r, "stream-node-max-entries", e->conf.data.stream_block_entries);
    offer_number(&r, "hll-sparse-max-bytes", e->conf.data.sparse_bytes);
    offer_number(&r, "timeout", e->conf.timeout_s);
    offer_number(&r, "tcp-keepalive", e->conf.keepalive_s);
    offer_number(&r, "slowlog-log-slower-than", a->slow_us);
    offer_number(&r, "slowlog-max-len", a->slow_max);
    offer_number(&r, "latency-monitor-threshold", a->spike_ms);
    offer_own_keys(&r);
    struct resp_out *out = call_out(call);
    resp_map(out, r.pairs);
    resp_take(out, &r.list);
    return CALL_DONE;
}

/* --- SET --- */

/* One pair: what it means for the log of slow commands, or for a key of ours. */
struct setting {
    char name[MOST_NAME], value[MOST_VALUE];
};

static bool is_name(const struct setting *s, const char *name)
{
    return strcasecmp(s->name, name) == 0;
}

static void rename_to(struct setting *s, const char *name, const char *suffix)
{
    size_t len = strlen(s->value);

    snprintf(s->name, sizeof s->name, "%s", name);
    /* Redis's value is a bare number. Appending to a unit would turn "5m" into "5ms". */
    if (len > 0 && isdigit((unsigned char)s->value[len - 1]))
        snprintf(s->value + len, sizeof s->value - len, "%s", suffix);
}

/* A name of Redis's becomes ours, and its value too. */
static void translate(struct setting *s)
{
    if (is_name(s, "maxclients")) {
        rename_to(s, "max_clients", "");
    } else if (is_name(s, "tracking-table-max-keys")) {
        rename_to(s, "tracking_table_max_keys", "");
    } else if (is_name(s, "acllog-max-len")) {
        rename_to(s, "acllog_max_len", "");
    } else if (is_name(s, "notify-keyspace-events")) {
        rename_to(s, "notify_keyspace_events", "");
    } else if (is_name(s, "stream-node-max-entries")) {
        rename_to(s, "stream_node_max_entries", "");
    } else if (is_name(s, "hll-sparse-max-bytes")) {
        rename_to(s, "hll_sparse_max", "");
    } else if (is_name(s, "timeout")) {
        rename_to(s, "client_idle", "s");
    } else if (is_name(s, "tcp-keepalive")) {
        rename_to(s, "tcp_keepalive", "s");
    } else if (is_name(s, "loglevel")) {
        snprintf(s->name, sizeof s->name, "log_level");
        if (strcasecmp(s->value, "verbose") == 0)
            snprintf(s->value, sizeof s->value, "info");
        else if (strcasecmp(s->value, "warning") == 0)
            snprintf(s->value, sizeof s->value, "warn");
    }
}

static bool number(const char *text, int64_t low, int64_t high, int64_t *out)
{
    char *end;

    *out = strtoll(text, &end, 10);
    return *text != '\0' && *end == '\0' && *out >= low && *out <= high;
}

/* Settings of what a worker remembers, and of nothing. Returns false if it is none of these; *good: the value is. */
static bool set_activity(struct activity *a, const struct setting *s, bool dry, bool *good)
{
    int64_t n = 0;

    if (is_name(s, "slowlog-log-slower-than")) {
        *good = number(s->value, -1, INT64_MAX, &n);
        if (*good && !dry)
            activity_slow_from(a, n);
    } else if (is_name(s, "slowlog-max-len")) {
        *good = number(s->value, 0, INT64_MAX, &n);
        if (*good && !dry)
            activity_slow_keep(a, n);
    } else if (is_name(s, "latency-monitor-threshold")) {
        *good = number(s->value, 0, UINT32_MAX, &n);
        if (*good && !dry)
            a->spike_ms = (uint32_t)n;
    } else {
        for (size_t i = 0; i < sizeof idle_keys / sizeof *idle_keys; i++)
            if (is_name(s, idle_keys[i].name)) {
                *good = number(s->value, INT32_MIN, INT64_MAX, &n);
                return true;
            }
        return false;
    }
    return true;
}

/* The value that a key always has, or NULL. */
static const char *fixed_value(const struct setting *s)
{
    for (size_t f = 0; f < sizeof fixed_keys / sizeof *fixed_keys; f++)
        if (is_name(s, fixed_keys[f].name))
            return fixed_keys[f].value;
    return NULL;
}

/* Apply to this worker. Returns 0 or an error, with the pair at fault and a reason. */
static int apply(struct clients *c, struct setting *pairs, uint32_t count, bool dry, uint32_t *bad,
                 char why[ENGINE_WHY])
{
    struct engine_setting ours[MOST_PAIRS];
    uint32_t origin[MOST_PAIRS], used = 0, at = 0;
    bool good = true;

    why[0] = '\0';
    for (*bad = 0; *bad < count; ++*bad) {
        const char *fixed = fixed_value(&pairs[*bad]);

        if (fixed != NULL && strcasecmp(fixed, pairs[*bad].value) != 0)
            return -ERR_DENIED;
        if (fixed != NULL)
            continue; /* it is so already, which is all that a client that asks for it wants */
        if (set_activity(&c->activity, &pairs[*bad], dry, &good)) {
            if (!good) {
                snprintf(why, ENGINE_WHY, "argument couldn't be parsed into an integer");
                return -ERR_INVAL;
            }
            continue;
        }
        origin[used] = *bad;
        ours[used++] = (struct engine_setting){pairs[*bad].name, pairs[*bad].value};
    }
    if (used == 0)
        return 0;
    *bad = origin[0];
    int rc = c->engine->config_set(c->engine->arg, ours, used, dry, &at, why);
    *bad = origin[at < used ? at : used - 1];
    return rc;
}

static bool is_password(struct slice name)
{
    size_t section = strlen("security.");

    if (name.len > section && slice_is_word(slice_of(name.data, section), "security."))
        slice_skip(&name, section);
    return slice_is_word(name, "requirepass");
}

/* Passwords may have any bytes and any length: from here on there is only the hash. */
static void hash_password(struct setting *s, struct slice password)
{
    uint8_t hash[MAC_BYTES];

    mac_sha256(password, hash);
    s->value[0] = '#';
    number_format_hex(slice_of(hash, sizeof hash), s->value + 1);
}

/* A zero byte would end the value early. translate() may add a unit. */
static const char *value_fault(struct slice value)
{
    if (memchr(value.data, '\0', value.len) != NULL)
        return "the value has a zero byte in it";
    return value.len >= MOST_VALUE - 2 ? "the value is too long" : NULL;
}

/* Names are ours in small letters. */
static bool read_pair(struct setting *s, struct slice name, struct slice value)
{
    if (name.len >= sizeof s->name || memchr(name.data, '\0', name.len) != NULL)
        return false;
    for (size_t i = 0; i < name.len; i++)
        s->name[i] = (char)tolower(name.data[i]);
    s->name[name.len] = '\0';
    if (is_password(name) && value.len > 0) {
        hash_password(s, value);
        return true;
    }
    if (value_fault(value) != NULL)
        return false;
    snprintf(s->value, sizeof s->value, "%.*s", (int)value.len, value.data);
    translate(s);
    return true;
}

void spread_config_set(struct clients *c, uint64_t asker, struct slice words, struct resp_out *text)
{
    static struct setting pairs[MOST_PAIRS];
    char why[ENGINE_WHY];
    struct slice name, value;
    uint32_t count = 0, bad;

    (void)asker;
    while (count < MOST_PAIRS && packed_take(&words, &name) && packed_take(&words, &value))
        if (read_pair(&pairs[count], name, value))
            count++;
    int rc = apply(c, pairs, count, false, &bad, why);
    if (rc != 0) /* the asker has tried it before: only a worker that is of another build refuses */
        resp_printf(text, "%s: %s\n", pairs[bad].name, why);
}

/* The arguments of one CONFIG SET, by where they are kept. */
struct request {
    struct setting pairs[MOST_PAIRS];   /* for this node's workers */
    struct slice words[2 * MOST_PAIRS]; /* their names and values, as given */
    uint32_t count;
    const struct slice
        *logged[DATA_CONFIG_COMMON_KEYS]; /* the name and the value, for the databases; or NULL */
};

static bool refuse_pair(struct call *call, struct slice name, const char *why)
{
    if (why == NULL)
        call_errorf(call, "ERR Unknown option or number of arguments for CONFIG SET - '%.*s'",
                    call_shown(name), name.data);
    else
        call_errorf(call, "ERR CONFIG SET failed (possibly related to argument '%.*s') - %s",
                    call_shown(name), name.data, why);
    return false;
}

static bool add_node_pair(struct call *call, struct request *r, struct slice name,
                          struct slice value)
{
    const char *fault = is_password(name) ? NULL : value_fault(value);

    if (fault != NULL || !read_pair(&r->pairs[r->count], name, value))
        return refuse_pair(call, name, fault);
    r->words[2 * r->count] = name;
    r->words[2 * r->count++ + 1] = value;
    return true;
}

static bool add_database_pair(struct call *call, struct request *r, enum data_config_key key,
                              const struct slice *pair)
{
    struct ring_groups groups = engine_groups(call->engine);
    bool logs = engine_has_ring(call->engine) && (groups.databases > 1 || groups.db0_linearizable);
    struct data_config config = {0};
    const char *why = data_config_parse(&config, key, pair[1]);
    char text[CALL_ERROR_SIZE];

    if (why != NULL)
        return refuse_pair(call, pair[0], why);
    if (key == DATA_CONFIG_EVENTS) {
        r->logged[key] = logs ? pair : NULL;
        if (logs && !call_may_change(call, ACL_ALL_DATABASES))
            return true; /* set_step() skips the other databases */
        /* This node's own setting would add to that of the databases. */
        return add_node_pair(call, r, pair[0], logs ? slice_str("") : pair[1]);
    }
    if (!call_require_databases(call, 1ull << call->conn->database))
        return false;
    if (logs && database_is_linearizable(call->conn))
        r->logged[key] = pair;
    if (r->logged[key] != NULL || memcmp(&config, &(struct data_config){0}, sizeof config) == 0)
        return true;
    const char *what = key == DATA_CONFIG_STALENESS ? "have a max-staleness" : "be a cache";

    if (database_is_linearizable(call->conn))
        snprintf(
            text, sizeof text,
            "a database can %s once this node has joined a cluster: run clockwise cluster status",
            what);
    else
        snprintf(text, sizeof text,
                 "only a linearizable database can %s, and database 0 is not: %s", what,
                 database_advice(call->engine));
    return refuse_pair(call, pair[0], text);
}

/* Check all pairs, and change nothing. False after an error reply. */
static bool read_request(struct call *call, struct request *r)
{
    char why[ENGINE_WHY];
    uint32_t bad;

    r->count = 0;
    memset(r->logged, 0, sizeof r->logged);
    for (const struct slice *pair = call->argv + 2; pair < call->argv + call->argc; pair += 2) {
        enum data_config_key key = data_config_find(*pair);

        for (const struct slice *other = call->argv + 2; other < pair; other += 2)
            if (pair->len == other->len &&
                strncasecmp((const char *)pair->data, (const char *)other->data, pair->len) == 0)
                return refuse_pair(call, *pair, "duplicate parameter");
        if (!(key < DATA_CONFIG_COMMON_KEYS ? add_database_pair(call, r, key, pair)
                                            : add_node_pair(call, r, pair[0], pair[1])))
            return false;
    }
    if (r->count > 0 && !call_require_databases(call, ACL_ALL_DATABASES))
        return false;
    int rc = apply(call->clients, r->pairs, r->count, true, &bad, why);

    return rc == 0 || refuse_pair(call, r->words[2 * bad],
                                  rc == -ERR_NOTFOUND ? NULL
                                  : rc == -ERR_DENIED ? "can't set immutable config"
                                                      : why);
}

static uint32_t set_step(const struct call *call, const void *request, struct group_id group,
                         struct slice *argv)
{
    const struct request *r = request;
    uint32_t argc = 2;

    static_assert(2 + 2 * DATA_CONFIG_COMMON_KEYS <= DATABASE_STEP_ARGS, "all settings fit");
    argv[0] = slice_str("cw.database");
    argv[1] = slice_str("set");
    for (enum data_config_key key = 0; key < DATA_CONFIG_COMMON_KEYS; key++) {
        if (r->logged[key] != NULL &&
            (key == DATA_CONFIG_EVENTS || group_database(group) == call->conn->database)) {
            argv[argc++] = r->logged[key][0];
            argv[argc++] = r->logged[key][1];
        }
    }
    return argc > 2 && call_may_change(call, 1ull << group_database(group)) ? argc : 0;
}

/* The password belongs to the cluster's default user, and is no setting of this node. It goes first, because its change may be
 * refused. */
static enum call_result set_password(struct call *call, const struct request *r)
{
    enum conn_change change = call->conn->scripts.change;

    for (uint32_t i = 0; change == CHANGE_NONE && i < r->count; i++)
        if (is_password(r->words[2 * i]))
            return cmd_acl_set_password(call, r->pairs[i].value);
    return change == CHANGE_IN_FLIGHT ? catalog_wait_for_steps(call) : CALL_DONE;
}

static enum call_result set_in_node(struct call *call, const struct request *r)
{
    struct slice words[2 * MOST_PAIRS];
    uint32_t count = 0;

    for (uint32_t i = 0; i < r->count; i++) {
        if (!is_password(r->words[2 * i])) {
            words[count++] = r->words[2 * i];
            words[count++] = r->words[2 * i + 1];
        }
    }
    if (count == 0)
        return cmd_ok(call);
    return spread_begin(call, SPREAD_config_set, words, count, 0, 0, spread_finish_ok);
}

static enum call_result set_in_databases(struct call *call, const struct request *r)
{
    const struct conn_steps *steps = &call->conn->steps;
    char text[CALL_ERROR_SIZE];

    if (database_run_steps(call, &(struct database_steps){set_step, r, GROUP_WRITE | GROUP_FREES,
                                                          database_answer_step, false}) ==
        CALL_AGAIN)
        return CALL_AGAIN;
    if (steps->status == 0)
        return set_in_node(call, r);
    database_error(call->engine, steps->failed, steps->status == -ERR_UNKNOWN, steps->status, text);
    return call_errorf(
        call, "%s%s", text,
        r->logged[DATA_CONFIG_EVENTS] != NULL ? "; other databases may have the new setting" : "");
}

enum call_result cmd_config_set(struct call *call)
{
    static struct request r;
    enum call_result result = CALL_DONE;
    bool logs = false;

    if (call->argc % 2 != 0)
        return call_syntax_error(call);
    if ((call->argc - 2) / 2 > MOST_PAIRS)
        return call_errorf(call, "ERR at most %d parameters in one CONFIG SET", MOST_PAIRS);
    /* A failed step has replied its error. */
    if (call->conn->scripts.change != CHANGE_FAILED && read_request(call, &r) &&
        (result = set_password(call, &r)) == CALL_DONE) {
        for (enum data_config_key key = 0; key < DATA_CONFIG_COMMON_KEYS; key++)
            logs |= r.logged[key] != NULL;
        result = logs ? set_in_databases(call, &r) : set_in_node(call, &r);
    }
    call->conn->steps.running &= result == CALL_AGAIN;
    if (result == CALL_DONE)
        call->conn->scripts.change = CHANGE_NONE;
    return result;
}

enum call_result cmd_config_rewrite(struct call *call)
{
    return call_error(call,
                      "ERR CONFIG REWRITE is not supported: edit the configuration file "
                      "instead. CONFIG SET lasts until the next reload or restart, except for "
                      "requirepass and the settings of databases. The cluster stores those and the "
                      "ACL users by itself");
}
