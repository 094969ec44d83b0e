/* Translates the directives of a redis.conf. See conf_redis.h. */
#include "conf/conf_redis.h"

#include "base/err.h"
#include "conf/text.h"
#include "conf/value.h"

#include <fcntl.h>
#include <fnmatch.h>
#include <regex.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#define FILE_BYTES  (1 << 20)
#define VALUE_BYTES 1024
#define NAME_BYTES  64
#define COLUMNS     100
#define BLANKS      " \t"
#define WORD_CHARS  "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"

enum form {
    AS_IS,
    SECONDS,
    ADDRESSES,
    LOG_LEVEL,
    FSYNC,
    TLS_PORT,
    PASSWORD,
    NO_KEY,
    DATABASE, /* a setting of each database */
    REFUSED   /* it would be unsafe to ignore, unless its syntax below matches */
};

static const struct rule {
    const char *names; /* with wildcards; the first rule that matches counts */
    enum form form;
    unsigned key;
    const char *remark;
} rules[] = {
    {"bind", ADDRESSES, CONF_node_bind,
     "any address but the loopback needs a password and [cluster] secret_file; 0.0.0.0 also needs "
     "announce"},
    {"port", AS_IS, CONF_node_port, "choose another one while Redis runs on this host"},
    {"unixsocket", AS_IS, CONF_node_unixsocket, "the node's user must be able to create it"},
    {"unixsocketperm", AS_IS, CONF_node_unixsocketperm, NULL},
    {"maxclients", AS_IS, CONF_node_max_clients, NULL},
    {"loglevel", LOG_LEVEL, CONF_node_log_level, NULL},
    {"cluster-announce-ip|replica-announce-ip", AS_IS, CONF_node_announce, NULL},
    {"cluster-announce-hostname", AS_IS, CONF_node_client_host, NULL},
    {"shutdown-timeout", SECONDS, CONF_node_drain_timeout, NULL},
    {"databases", AS_IS, CONF_cluster_databases, NULL},
    {"notify-keyspace-events", AS_IS, CONF_cluster_notify_keyspace_events, NULL},
    {"appendfsync", FSYNC, CONF_storage_durability, NULL},
    {"requirepass", PASSWORD, CONF_security_requirepass_file,
     "put the password into the file that requirepass_file names"},
    {"aclfile", AS_IS, CONF_security_aclfile, NULL},
    {"acllog-max-len", AS_IS, CONF_security_acllog_max_len, NULL},
    {"tls-port", TLS_PORT, CONF_node_port, "with tls = yes, every client port requires TLS"},
    {"tls-cert-file", AS_IS, CONF_security_tls_cert, NULL},
    {"tls-key-file", AS_IS, CONF_security_tls_key, NULL},
    {"tls-ca-cert-file", AS_IS, CONF_security_tls_ca, NULL},
    {"tls-auth-clients", AS_IS, CONF_security_tls_auth_clients, NULL},
    {"tls-cluster|tls-replication", AS_IS, CONF_security_tls_cluster, NULL},
    {"timeout", SECONDS, CONF_limits_client_idle, NULL},
    {"tcp-keepalive", SECONDS, CONF_limits_tcp_keepalive, NULL},
    {"client-query-buffer-limit", AS_IS, CONF_limits_client_input, NULL},
    {"tracking-table-max-keys", AS_IS, CONF_limits_tracking_table_max_keys, NULL},
    {"stream-node-max-entries", AS_IS, CONF_limits_stream_node_max_entries, NULL},
    {"hll-sparse-max-bytes", AS_IS, CONF_limits_hll_sparse_max, NULL},
    {"maxmemory|maxmemory-policy", DATABASE, 0,
     "repeat it in a [database N] section for each other database that is a cache"},
    {"slowlog-log-slower-than|slowlog-max-len|latency-monitor-threshold", NO_KEY, 0,
     "use CONFIG SET after each start"},
    {"dir", NO_KEY, 0,
     "[node] data_dir needs a directory of its own, and the systemd unit provides one"},
    {"appendonly", NO_KEY, 0,
     "every write is logged; [storage] durability says when the log is synced"},
    {"save|dbfilename", NO_KEY, 0, "use clockwise backup, and clockwise import for Redis's data"},
    {"replicaof|slaveof|cluster-enabled", REFUSED, 0, "list the nodes in [cluster] seeds"},
    {"masterauth|primaryauth", NO_KEY, 0, "nodes share [cluster] secret_file"},
    {"sentinel", REFUSED, 0, "see [node] sentinel_port and [cluster] sentinel_names"},
    {"user", REFUSED, 0, "move these lines into the file that [security] aclfile names"},
    {"rename-command", REFUSED, 0,
     "deny the command with an ACL rule, or set [security] allow_flush = no"},
    {"client-output-buffer-limit", NO_KEY, 0,
     "[limits] client_output is one limit for all clients"},
    {"lua-time-limit|busy-reply-threshold", NO_KEY, 0,
     "[limits] script_timeout stops a script and undoes it"},
    {"io-threads", NO_KEY, 0, "[node] workers uses every CPU by default"},
    {"logfile", NO_KEY, 0, "the node logs to standard error"},
    {"include", NO_KEY, 0, "that file was not read; check it in the same way"},
    {"loadmodule", REFUSED, 0, "Clockwise has no modules"},
    {"acl-pubsub-default", REFUSED, 0, "give the users allchannels in their ACL rules"},
    {"min-replicas-to-write|min-slaves-to-write", REFUSED, 0,
     "a write needs a majority of its replicas; see [cluster] n"},
    {"unixsocketgroup", REFUSED, 0, "put the socket into a folder with the set-group-ID bit"},
    {"bind-source-addr", REFUSED, 0, "see [node] bind and announce"},
    {"tls-session-cach*|tls-auto-reload-interval", NO_KEY, 0, NULL},
    {"tls-*", REFUSED, 0, "see the tls keys of [security]"},
    {"activedefrag|activerehashing|appenddirname|appendfilename|daemonize|hz|masteruser|pidfile|"
     "primaryuser|protected-mode|rdbchecksum|rdbcompression|supervised|tcp-backlog|"
     "always-show-logo|aof-use-rdb-preamble|enable-debug-command|enable-module-command|"
     "enable-protected-configs|ignore-warnings|maxmemory-samples|set-proc-title|"
     "repl-diskless-sync|repl-diskless-sync-delay|lazyfree-lazy-eviction|lazyfree-lazy-expire|"
     "stop-writes-on-bgsave-error|syslog-enabled|syslog-facility|syslog-ident",
     NO_KEY, 0, NULL},
    {"*-max-listpack-*|*-max-ziplist-*|*[-_]cpulist|active-defrag-*|active-expire-effort|aof-*|"
     "auto-aof-rewrite-*|availability-zone|cluster-allow-*|cluster-announce-*port|"
     "cluster-announce-client-*|cluster-announce-human-nodename|cluster-*-timeout|"
     "cluster-blacklist-ttl|cluster-compatibility-*|cluster-config-*|cluster-"
     "link-*|"
     "cluster-migration-barrier|cluster-port|cluster-preferred-*|cluster-replica-*|"
     "cluster-require-full-coverage|cluster-slave-*|cluster-slot-*|commandlog-*|crash-*-enabled|"
     "disable-thp|dual-channel-*|dynamic-hz|events-per-io-thread|extended-redis-compatibility|hash-"
     "seed|"
     "hide-user-data-from-log|import-mode|io-threads-*|jemalloc-bg-thread|latency-tracking*|"
     "lazyfree-*|lfu-*|list-compress-depth|locale-collate|log-*format|max-new-*-per-cycle|"
     "maxmemory-clients|maxmemory-eviction-tenacity|min-*-max-lag|mptcp|no-appendfsync-on-rewrite|"
     "oom-score-adj*|prefetch-batch-max-size|proc-title-template|propagation-error-behavior|"
     "proto-max-bulk-len|rdb-*|rdma-*|repl-*|replica-announce*|replica-full-sync-*|replica-ignore-*"
     "|"
     "replica-lazy-flush|replica-priority|replica-read-only|replica-serve-stale-data|"
     "sanitize-dump-payload|set-max-intset-entries|shutdown-on-sig*|slave-*|slot-migration-*|"
     "gopher-enabled|key-memory-histograms|lookahead|lua-enable-*-api|socket-mark-id|stream-idmp-*|"
     "stream-node-max-bytes",
     NO_KEY, 0, NULL},
};

#define SIZE_PATTERN "[0-9]+([kmg]?b?)"

/* What Redis takes for the flags that have no effect here. Any other such flag takes one word. Without this check, a
 * mistyped flag would pass for a value of the flag before it. */
static const struct syntax {
    const char *names, *pattern, *description;
} syntaxes[] = {
    {"activedefrag|activerehashing|always-show-logo|aof-use-rdb-preamble|appendonly|"
     "lazyfree-lazy-eviction|lazyfree-lazy-expire|rdbchecksum|rdbcompression|repl-diskless-sync|"
     "set-proc-title|stop-writes-on-bgsave-error|syslog-enabled",
     "^(yes|no)$", "yes or no"},
    {"busy-reply-threshold|hz|io-threads|latency-monitor-threshold|lua-time-limit|"
     "maxmemory-samples|repl-diskless-sync-delay|slowlog-log-slower-than|slowlog-max-len|"
     "tcp-backlog",
     "^-?[0-9]+$", "a number"},
    {"appendfsync", "^(everysec|no)$", "always, everysec or no"},
    {"enable-debug-command|enable-module-command|enable-protected-configs", "^(yes|no|local)$",
     "yes, no or local"},
    {"supervised", "^(no|auto|systemd|upstart)$", "no, auto, systemd or upstart"},
    {"latency-tracking-info-percentiles|oom-score-adj-values", "^[-0-9. ]*$", "numbers"},
    {"shutdown-on-sigint|shutdown-on-sigterm", "^( *(default|(no)?save|now|force|safe|failover))+$",
     "options of SHUTDOWN"},
    {"ignore-warnings", "^( *[a-z0-9]+(-[a-z0-9]+)+)*$", "names of warnings"},
    {"save", "^( *[0-9]+ +[0-9]+)* *$", "pairs of numbers"},
    {"client-output-buffer-limit",
     "^( *(normal|replica|slave|pubsub)( +" SIZE_PATTERN "){2} +[0-9]+)+$",
     "a class of clients and three limits"},
    {"replicaof|slaveof", "^no one$", NULL},
    {"cluster-enabled", "^no$", NULL},
    {"tls-port|min-replicas-to-write|min-slaves-to-write", "^0$", NULL},
    {"acl-pubsub-default", "^resetchannels$", NULL},
    {"bind-source-addr|unixsocketgroup", "^$", NULL},
    /* CONFIG REWRITE adds this line, which restricts nothing. */
    {"user", "^default on( nopass| sanitize-payload| alldbs| [~&][*])+ [+]@all$", NULL},
};

struct directive {
    const char *name, *value;
    const struct rule *rule; /* NULL: unknown */
    bool unfit;              /* our key does not take this value */
};

struct translation {
    struct directive directives[512]; /* each name once; Redis has about 250 */
    unsigned count;
    unsigned skipped; /* lines that may be a password in the wrong place */
    char values[CONF_KEYS][VALUE_BYTES];
    struct conf scratch;
};

static const struct rule *find_rule(const char *name)
{
    for (size_t i = 0; i < sizeof rules / sizeof *rules; i++) {
        const char *at = rules[i].names;

        for (size_t len; (len = strcspn(at, "|")) > 0; at += len + (at[len] != 0)) {
            char pattern[NAME_BYTES];

            snprintf(pattern, sizeof pattern, "%.*s", (int)len, at);
            if (fnmatch(pattern, name, FNM_CASEFOLD) == 0)
                return &rules[i];
        }
    }
    return NULL;
}

static unsigned index_of(const struct translation *t, const char *name)
{
    unsigned i = 0;

    while (i < t->count && strcasecmp(t->directives[i].name, name) != 0)
        i++;
    return i;
}

static const char *value_of(const struct translation *t, const char *name, const char *otherwise)
{
    unsigned i = index_of(t, name);

    return i < t->count ? t->directives[i].value : otherwise;
}

static bool is_word(const char *text)
{
    return text[strspn(text, WORD_CHARS)] == 0 && strlen(text) < NAME_BYTES;
}

/* As in Redis, the last line with a name counts. Returns whether the line is a known directive. */
static bool read_line(struct translation *t, char *line)
{
    char *end = line + strcspn(line, BLANKS), *value = conf_text_skip_blanks(end);

    *end = 0;
    const struct rule *rule = find_rule(line);
    unsigned i = index_of(t, line);

    if (*value == 0 || (rule == NULL && !(is_word(line) && strpbrk(line, "-_") != NULL)) ||
        i == sizeof t->directives / sizeof *t->directives) {
        t->skipped++;
        return false;
    }
    /* A password that starts with '#' is no comment. */
    if (rule != NULL && rule->form != PASSWORD)
        value = conf_text_bare(value, rule->form == ADDRESSES);
    t->directives[i] = (struct directive){line, value, rule, false};
    t->count += i == t->count;
    return rule != NULL && *value != '=';
}

/* Returns whether the file has Redis's format. */
static bool read_lines(struct translation *t, const char *path, char *text)
{
    const char *slash = strrchr(path, '/'), *name = slash != nullptr ? slash + 1 : path;
    bool known = false;

    for (char *line; (line = strsep(&text, "\r\n")) != NULL;) {
        line = conf_text_plain(line);
        if (*line == '[')
            return false;
        if (*line != 0 && *line != '#')
            known |= read_line(t, line);
    }
    return known || (t->count + t->skipped == 0 &&
                     amount_find_word("redis.conf|valkey.conf", name, strlen(name)) >= 0);
}

static void convert_addresses(const char *list, char out[VALUE_BYTES])
{
    char copy[VALUE_BYTES], *rest = copy;

    snprintf(copy, sizeof copy, "%s", list);
    for (const char *word; (word = strsep(&rest, BLANKS)) != NULL;) {
        size_t used = strlen(out);
        bool optional = *word == CONF_OPTIONAL;

        if (*word != 0)
            snprintf(out + used, VALUE_BYTES - used, "%s%s%s", used > 0 ? ", " : "",
                     optional ? "-" : "",
                     strcmp(word + optional, "*") == 0     ? "0.0.0.0"
                     : strcmp(word + optional, "::*") == 0 ? "::"
                                                           : word + optional);
    }
}

static const char *replace(const char *value, const char *theirs, const char *ours)
{
    return strcasecmp(value, theirs) == 0 ? ours : value;
}

static bool has_tls(const struct translation *t)
{
    return strcmp(value_of(t, "tls-port", "0"), "0") != 0;
}

static void convert_value(enum form form, const char *value, char out[VALUE_BYTES])
{
    if (form == LOG_LEVEL)
        value = replace(replace(value, "verbose", "info"), "nothing", "error");
    else if (form == FSYNC)
        value = replace(value, "no", "never");
    if (form == ADDRESSES)
        convert_addresses(value, out);
    else
        snprintf(out, VALUE_BYTES, "%s%s", value,
                 form == SECONDS && value[strspn(value, "0123456789")] == 0 ? "s" : "");
}

/* Leaves `out` empty if the directive has no effect in Redis, or another one takes its key. */
static void convert(const struct translation *t, const struct directive *d, char out[VALUE_BYTES])
{
    enum form form = d->rule->form;
    const char *value = d->value;

    if ((d->rule->key == CONF_node_port && has_tls(t) != (form == TLS_PORT)) ||
        (form == FSYNC && strcasecmp(value_of(t, "appendonly", "no"), "yes") != 0) ||
        strcmp(value, "\"\"") == 0)
        return;
    convert_value(form, form == PASSWORD ? "/etc/clockwise/password" : value, out);
}

static void set(struct translation *t, unsigned key, const char *value)
{
    snprintf(t->values[key], VALUE_BYTES, "%s", value);
}

static void translate(struct translation *t)
{
    set(t, CONF_cluster_profile, "redis");
    if (strcasecmp(value_of(t, "cluster-enabled", "no"), "yes") == 0)
        set(t, CONF_cluster_announce_standalone, "no");
    if (has_tls(t)) {
        set(t, CONF_security_tls, "yes");
        set(t, CONF_security_tls_auth_clients, "yes"); /* Redis's default */
    }
    for (struct directive *d = t->directives; d < t->directives + t->count; d++) {
        char value[VALUE_BYTES] = "", reason[CONF_ERROR];

        if (d->rule != NULL && d->rule->form < NO_KEY)
            convert(t, d, value);
        if (d->rule == NULL || value[0] == 0)
            continue;
        d->unfit = conf_value_set(&t->scratch, d->rule->key, value, reason) != 0;
        if (!d->unfit)
            set(t, d->rule->key, value);
    }
}

static void print_keys(const struct translation *t, FILE *out)
{
    const char *section = "";

    for (unsigned i = 0; i < CONF_KEYS; i++) {
        const struct conf_key *key = conf_key_at(i);

        if (t->values[i][0] == 0)
            continue;
        if (strcmp(section, key->section) != 0)
            fprintf(out, "\n[%s]\n", key->section);
        section = key->section;
        fprintf(out, "%s = %s\n", key->key, t->values[i]);
    }
    for (const struct directive *d = t->directives; d < t->directives + t->count; d++) {
        if (d->rule == NULL || d->rule->form != DATABASE)
            continue;
        fprintf(out, "%s%s = %s\n", *section != 0 ? "\n[database 0]\n" : "", d->name,
                is_word(d->value) ? d->value : "VALUE");
        section = "";
    }
    fputc('\n', out);
}

static void print_remark(const struct directive *d, FILE *out)
{
    const struct conf_key *key = conf_key_at(d->rule->key);

    if (d->unfit)
        fprintf(out, "# %s: [%s] %s does not take this value; see configuration.md\n", d->name,
                key->section, key->key);
    else if (d->rule->remark != NULL)
        fprintf(out, "# %s: %s\n", d->name, d->rule->remark);
}

static void print_others(const struct translation *t, FILE *out)
{
    int column = 0;

    for (const struct directive *d = t->directives; d < t->directives + t->count; d++) {
        if (d->rule != NULL && (d->rule->form != NO_KEY || d->rule->remark != NULL))
            continue;
        if (column == 0)
            column = fprintf(out, "# These have no equivalent:");
        if (column + (int)strlen(d->name) >= COLUMNS)
            column = fprintf(out, "\n#  ");
        column += fprintf(out, " %s", d->name);
    }
    if (column != 0)
        fputc('\n', out);
    if (t->skipped > 0)
        fprintf(out, "# Lines that were not understood, and may hold a secret: %u\n", t->skipped);
}

bool conf_redis_has_format(const char *path, const char *text)
{
    struct translation *t = calloc(1, sizeof *t);
    char *copy = strdup(text);
    bool is_redis = t != NULL && copy != NULL && read_lines(t, path, copy);

    free(copy);
    free(t);
    return is_redis;
}

bool conf_redis_advise(const char *path, const char *error, FILE *out)
{
    /* The caller has read the file once, so a named pipe has no writer any more. */
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);

    if (fd < 0)
        return false;
    struct translation *t = calloc(1, sizeof *t);
    struct buf text = {0};
    bool is_redis = t != NULL && conf_text_read(fd, FILE_BYTES, &text) == NULL &&
                    read_lines(t, path, (char *)buf_head(&text));

    if (is_redis) {
        translate(t);
        fprintf(out,
                "%s%sThe file has the format of Redis or Valkey. In Clockwise's own, it has these "
                "lines:\n",
                error ?: "", error != NULL ? ". " : "");
        print_keys(t, out);
        for (unsigned i = 0; i < t->count; i++)
            if (t->directives[i].rule != NULL)
                print_remark(&t->directives[i], out);
        print_others(t, out);
    }
    buf_free(&text);
    free(t);
    close(fd);
    return is_redis;
}

bool conf_redis_knows(const char *name)
{
    return find_rule(name) != NULL;
}

void conf_redis_offer_names(struct conf_nearest *nearest)
{
    for (size_t i = 0; i < sizeof rules / sizeof *rules; i++)
        if (strchr(rules[i].names, '*') == NULL)
            conf_nearest_offer(nearest, rules[i].names);
}

static const struct syntax *find_syntax(const char *name)
{
    for (size_t i = 0; i < sizeof syntaxes / sizeof *syntaxes; i++)
        if (amount_find_word(syntaxes[i].names, name, strlen(name)) >= 0)
            return &syntaxes[i];
    return NULL;
}

static bool matches(const struct syntax *syntax, const char *value)
{
    regex_t regex;

    if (regcomp(&regex, syntax->pattern, REG_EXTENDED | REG_ICASE | REG_NOSUB) != 0)
        return false;
    bool matched = regexec(&regex, value, 0, NULL, 0) == 0;

    regfree(&regex);
    return matched;
}

int conf_redis_flag(const char *name, int key, char value[CONF_VALUE], unsigned words,
                    char error[CONF_ERROR])
{
    /* These get other advice in a redis.conf, which comes from a server in production. */
    static const int keys[] = {CONF_node_data_dir, CONF_security_requirepass,
                               CONF_security_protected_mode};
    int found = amount_find_word("dir|requirepass|protected-mode", name, strlen(name));
    const struct rule *rule = find_rule(name);
    const struct syntax *syntax = find_syntax(name);
    const char *otherwise = rule->form == FSYNC ? "see --durability" : "it is not needed";
    char converted[VALUE_BYTES] = "";

    if (found >= 0)
        return keys[found];
    if (key >= 0 && rule->form >= NO_KEY) /* a wildcard has matched a name of ours */
        return key;
    if ((rule->form == REFUSED || rule->form == TLS_PORT) &&
        (syntax == NULL || !matches(syntax, value)))
        return conf_refuse(error, "--%s is not supported: %s", name, rule->remark);
    if (rule->form < FSYNC || (rule->form == FSYNC && strcasecmp(value, "always") == 0)) {
        if (strlen(value) >= VALUE_BYTES / 2) /* the conversion adds separators */
            return conf_refuse(error, "--%s: the value is too long", name);
        convert_value(rule->form, value, converted);
        memcpy(value, converted, sizeof converted);
        return (int)rule->key;
    }
    if (syntax != NULL ? !matches(syntax, value) : words > 1)
        return conf_refuse(error, "--%s takes %s", name,
                           syntax != NULL ? syntax->description : "one value");
    snprintf(error, CONF_ERROR, "%s", rule->remark ?: otherwise);
    return -ERR_NOTFOUND;
}
