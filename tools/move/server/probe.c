/* Finds out what a server is, and which commands the user may run. INFO answers most questions. HELLO
 * needs no permission, so it is the first substitute. */
#include "tools/move/server/server.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/number.h"

#include <stdio.h>
#include <stdlib.h>

#define PREFIX_BYTES 256
#define PORT_PROBES  256 /* keys; a worker of several does not own them all */

/* The reply to HELLO. The texts are empty if the server refuses it. */
struct hello {
    char server[16], version[16], mode[16], role[16];
    int64_t client_id;
};

char *probe_info(struct server *s, const char *section)
{
    const struct reply *reply;

    if (pipeline_call(&s->pipe, &reply, "INFO", section, NULL) != 0)
        return NULL;
    char *text =
        strndup((const char *)reply->text.data, reply->type == REPLY_STRING ? reply->text.len : 0);
    if (text == NULL)
        pipeline_abort(&s->pipe, -ERR_NOMEM, err_text(-ERR_NOMEM));
    return text;
}

const char *probe_key(const struct server *s, uint32_t number, char key[SERVER_PROBE_KEY])
{
    const char *match = s->match != NULL ? s->match : "";
    /* A hash tag would put all probe keys into one slot. */
    size_t len = strcspn(match, "*?[\\{");

    snprintf(key, SERVER_PROBE_KEY, "%.*sclockwise-probe:%u",
             len < PREFIX_BYTES ? (int)len : PREFIX_BYTES, match, number);
    return key;
}

static const char *text_after(const char *text, const char *name)
{
    const char *at = strstr(text, name);

    return at != NULL ? at + strlen(name) : "";
}

static bool mentions(const struct reply *reply, const char *text)
{
    return memmem(reply->text.data, reply->text.len, text, strlen(text)) != NULL;
}

/* Returns 0 for a text that is no version. */
static unsigned parse_version(const char *text)
{
    char *end;
    unsigned major = (unsigned)strtoul(text, &end, 10);

    return *end == '.' ? SERVER_VERSION(major, (unsigned)strtoul(end + 1, NULL, 10)) : 0;
}

static struct hello read_hello(struct server *s)
{
    static const char *const names[] = {"server", "version", "mode", "role"};
    struct hello hello = {0};
    char *const texts[] = {hello.server, hello.version, hello.mode, hello.role};
    const struct reply *reply;

    if (pipeline_call(&s->pipe, &reply, "HELLO", "2", NULL) != 0 || reply->type != REPLY_ARRAY)
        return hello;
    for (size_t i = 0; (int64_t)i < reply->number; i += 2) {
        struct slice name = reply_at(reply, i)->text;
        const struct reply *value = reply_at(reply, i + 1);

        if (slice_equal(name, slice_str("id")))
            hello.client_id = value->number;
        for (size_t k = 0; k < sizeof names / sizeof *names && value->text.len > 0; k++) {
            if (slice_equal(name, slice_str(names[k])))
                snprintf(texts[k], sizeof hello.mode, "%.*s", (int)value->text.len,
                         (const char *)value->text.data);
        }
    }
    return hello;
}

static struct server_run run_of(const char *info, const struct hello *hello)
{
    struct server_run run = {.client_id = hello->client_id};
    const char *id = text_after(info, "\nrun_id:");

    snprintf(run.id, sizeof run.id, "%.*s", (int)strcspn(id, "\r\n"), id);
    return run;
}

struct server_run probe_run(struct server *s)
{
    char *info = probe_info(s, "server");
    struct hello hello = read_hello(s);
    struct server_run run = run_of(info != NULL ? info : "", &hello);

    free(info);
    return run;
}

/* Clockwise. */

/* A server looks a command up before it checks the permission. */
static bool is_clockwise(struct server *s, const char *info)
{
    const struct reply *reply;

    if (info[0] != 0)
        return strstr(info, "clockwise_version:") != NULL;
    return pipeline_call(&s->pipe, &reply, "CW.HELP", NULL) == 0 &&
           (reply->type != REPLY_ERROR || reply_is_error(reply, "NOPERM"));
}

static void probe_mode(struct server *s)
{
    const struct reply *reply;
    char key[SERVER_PROBE_KEY];
    char *groups = probe_info(s, "groups");

    s->available = groups == NULL || strstr(groups, "db0_mode:linearizable") == NULL;
    if (groups != NULL && groups[0] == 0 &&
        pipeline_call(&s->pipe, &reply, "CW.GET", probe_key(s, 0, key), NULL) == 0) {
        s->available = !reply_is_error(reply, "ERR CW.GET is not supported");
        s->mode_assumed = reply_is_error(reply, "NOPERM");
    }
    free(groups);
}

bool probe_is_one_group(struct server *s)
{
    char *info = probe_info(s, "databases"), name[32];

    snprintf(name, sizeof name, "\ndatabase%u:", s->database);
    const char *line = text_after(info != NULL ? info : "", name);
    bool is_one =
        line[0] != 0 && memmem(line, strcspn(line, "\n"), "shards=", strlen("shards=")) == NULL;

    free(info);
    return is_one && !s->available;
}

uint64_t probe_used_memory(struct server *s)
{
    char *info = probe_info(s, "memory");
    uint64_t bytes =
        strtoull(text_after(info != NULL ? info : "", "\nused_memory_dataset:"), NULL, 10);

    free(info);
    return bytes;
}

/* The port on which the node has accepted our connection, or 0. */
static uint64_t local_port(struct server *s)
{
    const struct reply *reply;
    char line[512];

    if (pipeline_call(&s->pipe, &reply, "CLIENT", "INFO", NULL) != 0)
        return 0;
    snprintf(line, sizeof line, "%.*s", (int)reply->text.len, (const char *)reply->text.data);
    char *address = strstr(line, " laddr=");
    if (address == NULL)
        return 0;
    address[1 + strcspn(address + 1, " ")] = 0;
    const char *port = strrchr(address, ':');
    return port != NULL ? strtoull(port + 1, NULL, 10) : 0;
}

/* Only a worker port redirects. */
static enum answer redirects(struct server *s)
{
    enum answer answer = ANSWER_NO;
    const struct reply *reply;
    char key[SERVER_PROBE_KEY];

    for (uint32_t i = 0; i < PORT_PROBES; i++)
        pipeline_command(
            &s->pipe, 2,
            (const struct slice[]){slice_str("TYPE"), slice_str(probe_key(s, i, key))});
    while (s->pipe.pending > 0 && pipeline_read(&s->pipe, &reply) == 0) {
        if (reply_is_error(reply, "MOVED "))
            answer = ANSWER_YES;
        else if (reply_is_error(reply, "NOPERM") && answer == ANSWER_NO)
            answer = ANSWER_UNKNOWN;
    }
    return answer;
}

static int probe_clockwise(struct server *s, const char *info, const struct hello *hello)
{
    uint64_t front_port = strtoull(text_after(info, "tcp_port:"), NULL, 10);

    s->cluster = s->replica = s->stale = ANSWER_NO;
    if (s->database == 0)
        probe_mode(s);
    if (!s->available || s->conf.socket != NULL || strcmp(hello->mode, "standalone") == 0)
        return 0;
    uint64_t port = front_port != 0 ? local_port(s) : 0;
    s->shard_port = port == 0 ? redirects(s) : port == front_port ? ANSWER_NO : ANSWER_YES;
    if (s->shard_port != ANSWER_YES)
        return 0;
    if (front_port == 0)
        return server_fail(s, -ERR_INVAL, "this is a worker port; use the node's front port");
    return server_fail(s, -ERR_INVAL, "this is a worker port; use the node's front port, %u",
                       (unsigned)front_port);
}

/* Redis and Valkey. */

enum access { ACCESS_ABSENT, ACCESS_REFUSED, ACCESS_GRANTED };

/* Runs "COMMAND key", with one field if it is a command of hashes. */
static enum access try_command(struct server *s, const char *command)
{
    const struct reply *reply;
    char key[SERVER_PROBE_KEY];

    if (pipeline_call(&s->pipe, &reply, command, probe_key(s, 0, key),
                      command[0] == 'H' ? "FIELDS" : NULL, "1", "f", NULL) != 0)
        return ACCESS_REFUSED;
    if (reply_is_error(reply, "ERR unknown command") || server_needs_upgrade(reply))
        return ACCESS_ABSENT;
    /* The server checks the key only after it has accepted the command. */
    if (reply_is_error(reply, "NOPERM"))
        return mentions(reply, " to access ") ? ACCESS_GRANTED : ACCESS_REFUSED;
    return reply_is_error(reply, "ERR") ? ACCESS_REFUSED : ACCESS_GRANTED;
}

static enum answer is_cluster(struct server *s, const char *info, const struct hello *hello)
{
    const char *enabled = text_after(info, "cluster_enabled:");
    char keys[2][SERVER_PROBE_KEY];
    const struct reply *reply;

    if (enabled[0] != 0)
        return enabled[0] == '1' ? ANSWER_YES : ANSWER_NO;
    if (hello->mode[0] != 0)
        return strcmp(hello->mode, "cluster") == 0 ? ANSWER_YES : ANSWER_NO;
    /* Keys that differ in their last digit have different slots. */
    if (pipeline_call(&s->pipe, &reply, "EXISTS", probe_key(s, 0, keys[0]),
                      probe_key(s, 1, keys[1]), NULL) != 0)
        return ANSWER_UNKNOWN;
    if (reply->type == REPLY_INTEGER)
        return ANSWER_NO;
    if (reply_is_error(reply, "CROSSSLOT") || reply_is_error(reply, "CLUSTERDOWN"))
        return ANSWER_YES;
    if (pipeline_call(&s->pipe, &reply, "CLUSTER", "SLOTS", NULL) != 0)
        return ANSWER_UNKNOWN;
    return reply->type == REPLY_ARRAY                    ? ANSWER_YES
           : mentions(reply, "cluster support disabled") ? ANSWER_NO
                                                         : ANSWER_UNKNOWN;
}

static enum answer is_replica(struct server *s, const char *info, const struct hello *hello)
{
    const char *role = text_after(info, "\nrole:");
    const struct reply *reply;

    if (role[0] == 0)
        role = hello->role;
    if (role[0] != 0)
        return strncmp(role, "master", strlen("master")) == 0 ? ANSWER_NO : ANSWER_YES;
    if (pipeline_call(&s->pipe, &reply, "ROLE", NULL) != 0 || reply->type != REPLY_ARRAY)
        return ANSWER_UNKNOWN;
    return slice_is_word(reply_at(reply, 0)->text, "master") ? ANSWER_NO : ANSWER_YES;
}

/* Redis 7.4 and Valkey 9 count the hashes that have field TTLs, for each database. */
static enum answer counts_field_ttls(const struct server *s, const char *info)
{
    char name[32], line[256];

    snprintf(name, sizeof name, "\ndb%u:", s->database);
    const char *rest = text_after(info, name);
    snprintf(line, sizeof line, "%.*s", (int)strcspn(rest, "\n"), rest);
    const char *count =
        text_after(line, strstr(line, "subexpiry=") != NULL ? "subexpiry=" : "volatile_items=");
    if (count[0] == 0 || strstr(info, "\nloading:1") != NULL)
        return ANSWER_UNKNOWN;
    return count[0] == '0' ? ANSWER_NO : ANSWER_YES;
}

/* An unknown command may have been renamed, so the server's version counts too. */
static void probe_field_ttls(struct server *s, const char *info, bool version_has_them)
{
    static const char *const commands[] = {"HPEXPIRETIME", "HPTTL", "HEXPIRETIME", "HTTL"};
    enum answer counted = counts_field_ttls(s, info);

    s->knows_field_ttls = counted == ANSWER_YES || version_has_them;
    for (size_t i = 0; i < sizeof commands / sizeof *commands && !s->field_ttl_command; i++) {
        enum access access = try_command(s, commands[i]);

        s->knows_field_ttls = s->knows_field_ttls || access != ACCESS_ABSENT;
        if (access == ACCESS_GRANTED)
            s->field_ttl_command = commands[i];
    }
    s->field_ttls = s->knows_field_ttls && counted != ANSWER_NO;
}

static void probe_redis(struct server *s, const char *info, const struct hello *hello)
{
    bool valkey = strcmp(hello->server, "valkey") == 0;
    unsigned valkey_version =
        parse_version(valkey ? hello->version : text_after(info, "valkey_version:"));
    unsigned version = valkey_version != 0 ? SERVER_VERSION(7, 2)
                       : info[0] != 0      ? parse_version(text_after(info, "redis_version:"))
                                           : parse_version(hello->version);
    bool valkey_9 = valkey_version >= SERVER_VERSION(9, 0);

    if (version != 0)
        s->version = version;
    s->replica = is_replica(s, info, hello);
    if (info[0] != 0 || s->replica == ANSWER_NO)
        s->stale = strstr(info, "master_link_status:down") != NULL ? ANSWER_YES : ANSWER_NO;
    s->cluster = is_cluster(s, info, hello);
    s->one_database = s->cluster == ANSWER_YES && version != 0 && !valkey_9;
    probe_field_ttls(s, info, valkey_9 || version >= SERVER_VERSION(7, 4));
}

static void probe_clock(struct server *s)
{
    const struct reply *reply;
    int64_t before_ms = (int64_t)clock_wall_ms(), seconds = 0, us = 0;

    s->clock_known = pipeline_call(&s->pipe, &reply, "TIME", NULL) == 0 &&
                     number_parse_int64(reply_at(reply, 0)->text, &seconds) && seconds >= 0 &&
                     seconds <= UINT32_MAX && number_parse_int64(reply_at(reply, 1)->text, &us);
    if (s->clock_known)
        s->ahead_ms = server_clock_ahead(seconds * 1000 + us / 1000, before_ms);
}

int probe_server(struct server *s)
{
    char *info = probe_info(s, "default");
    int rc = 0;

    if (info == NULL)
        return s->pipe.error;
    struct hello hello = read_hello(s);
    s->run = run_of(info, &hello);
    s->version = SERVER_VERSION(7, 0);
    s->shard_port = ANSWER_NO;
    s->clockwise = is_clockwise(s, info);
    if (strstr(info, "_mode:sentinel") != NULL || strcmp(hello.mode, "sentinel") == 0) {
        rc = server_fail(s, -ERR_INVAL, "this is a Sentinel; give the address of the primary");
    } else if (s->clockwise) {
        rc = probe_clockwise(s, info, &hello);
        if (!s->available)
            probe_field_ttls(s, "", false);
    } else {
        probe_redis(s, info, &hello);
    }
    free(info);
    if (rc != 0)
        return rc;
    s->expiretime = try_command(s, "PEXPIRETIME") == ACCESS_GRANTED;
    probe_clock(s);
    return s->pipe.error;
}
