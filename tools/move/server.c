/* Connects to one side of a copy and finds out what it can do. A managed Redis or a restricted user
 * may refuse any of these questions, so each has a safe default. */
#include "tools/move/server.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/number.h"
#include "core/limits.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define PROBE_KEY       "clockwise-probe"
#define EMPTY_SCANS     4096
#define LOADING_POLL_US 200000

__attribute__((format(printf, 3, 4))) static int fail(struct server *s, int rc, const char *format,
                                                      ...)
{
    va_list arguments;

    va_start(arguments, format);
    vsnprintf(s->pipe.client.why, sizeof s->pipe.client.why, format, arguments);
    va_end(arguments);
    return rc;
}

/* Returns a copy of a section of INFO, empty if the server refuses it, or NULL. */
static char *read_info(struct server *s, const char *section)
{
    const struct reply *reply;

    if (pipeline_call(&s->pipe, &reply, "INFO", section, NULL) != 0)
        return NULL;
    return strndup((const char *)reply->text.data,
                   reply->type == REPLY_STRING ? reply->text.len : 0);
}

static uint64_t number_after(const char *text, const char *name, uint64_t otherwise)
{
    const char *at = strstr(text, name);

    return at != NULL ? strtoull(at + strlen(name), NULL, 10) : otherwise;
}

static int connect_and_select(struct server *s, struct pipeline *p)
{
    const struct reply *reply;
    char number[16];
    int rc = pipeline_open(p, &s->conf);

    /* A server without AUTH repeats the arguments, and so the password, in its error. */
    if (rc == -ERR_DENIED && strstr(p->client.why, "unknown command") != NULL)
        return fail(s, rc, "the server has no AUTH command");
    if (rc != 0 || s->database == 0)
        return rc;
    snprintf(number, sizeof number, "%u", s->database);
    rc = pipeline_call(p, &reply, "SELECT", number, NULL);
    if (rc != 0 || reply->type != REPLY_ERROR || reply_is_error(reply, "NOAUTH"))
        return rc;
    return fail(s, -ERR_INVAL, "cannot select database %u: %.*s", s->database, (int)reply->text.len,
                (const char *)reply->text.data);
}

static int wait_until_loaded(struct server *s)
{
    const struct reply *reply;

    for (bool first = true;; first = false) {
        int rc = pipeline_call(&s->pipe, &reply, "PING", NULL);

        if (rc != 0)
            return rc;
        if (reply_is_error(reply, "NOAUTH"))
            return fail(s, -ERR_DENIED, "the server requires a password");
        if (reply->type == REPLY_ERROR && !reply_is_error(reply, "LOADING") &&
            !reply_is_error(reply, "NOPERM") && !reply_is_error(reply, "MISCONF") &&
            !reply_is_error(reply, "ERR unknown command"))
            return fail(s, -ERR_UNAVAILABLE, "%.*s", (int)reply->text.len,
                        (const char *)reply->text.data);
        if (!reply_is_error(reply, "LOADING"))
            return 0;
        if (first)
            fprintf(stderr, "waiting: %s is loading its data\n", s->pipe.address);
        usleep(LOADING_POLL_US);
    }
}

/* On a worker port, SCAN covers only a part of an available database. */
static int require_front_port(struct server *s, uint64_t front_port)
{
    const struct reply *reply;
    char line[512];

    if (s->conf.socket != NULL || front_port == 0 ||
        pipeline_call(&s->pipe, &reply, "CLIENT", "INFO", NULL) != 0)
        return 0;
    snprintf(line, sizeof line, "%.*s", (int)reply->text.len, (const char *)reply->text.data);
    char *address = strstr(line, " laddr=");
    if (address == NULL)
        return 0;
    address[1 + strcspn(address + 1, " ")] = 0;
    const char *port = strrchr(address, ':');
    if (port == NULL || strtoull(port + 1, NULL, 10) == front_port)
        return 0;
    return fail(s, -ERR_INVAL, "this is a worker port; use the node's front port, %u",
                (unsigned)front_port);
}

static int inspect_clockwise(struct server *s, uint64_t front_port)
{
    char *groups = read_info(s, "groups");

    s->available =
        s->database == 0 && (groups == NULL || strstr(groups, "db0_mode:linearizable") == NULL);
    s->expiretime = true;
    free(groups);
    return s->available ? require_front_port(s, front_port) : 0;
}

static bool has_command(struct server *s, size_t count, const char *const *words)
{
    const struct reply *reply;

    pipeline_begin(&s->pipe, count);
    for (size_t i = 0; i < count; i++)
        pipeline_text(&s->pipe, words[i]);
    return pipeline_read(&s->pipe, &reply) == 0 && !reply_is_error(reply, "ERR") &&
           !reply_is_error(reply, "NOPERM");
}

static void inspect_redis(struct server *s, char *info)
{
    bool maybe_field_ttls = true;
    char *rest;

    s->stale = strstr(info, "master_link_status:down") != NULL;
    s->cluster = strstr(info, "cluster_enabled:1") != NULL ||
                 (info[0] == 0 && has_command(s, 2, (const char *[]){"CLUSTER", "SLOTS"}));
    for (char *line = strtok_r(info, "\n", &rest); line; line = strtok_r(NULL, "\n", &rest)) {
        if (strncmp(line, "db", 2) != 0 || strstr(line, ":keys=") == NULL)
            continue;
        if (number_after(line, "db", 0) != s->database)
            s->other_keys += number_after(line, ":keys=", 0);
        else
            maybe_field_ttls =
                number_after(line, "subexpiry=", number_after(line, "volatile_items=", 1)) > 0;
    }
    s->expiretime = has_command(s, 2, (const char *[]){"PEXPIRETIME", PROBE_KEY});
    s->field_ttls = maybe_field_ttls &&
                    has_command(s, 5, (const char *[]){"HPTTL", PROBE_KEY, "FIELDS", "1", "f"});
}

/* The server read its clock between our two readings. A difference that the delay explains is none. */
static void compare_clocks(struct server *s)
{
    const struct reply *reply;
    int64_t before = (int64_t)clock_wall_ms(), seconds, us;

    if (pipeline_call(&s->pipe, &reply, "TIME", NULL) != 0 ||
        !number_parse_int64(reply_at(reply, 0)->text, &seconds) || seconds < 0 ||
        seconds > UINT32_MAX || !number_parse_int64(reply_at(reply, 1)->text, &us))
        return;
    int64_t theirs = seconds * 1000 + us / 1000, after = (int64_t)clock_wall_ms();
    s->ahead_ms = theirs < before ? theirs - before : theirs > after ? theirs - after : 0;
}

int server_open(struct server *s)
{
    *s = (struct server){
        .conf = s->conf, .database = s->database, .clockwise = s->clockwise, .opened = true};
    int rc = connect_and_select(s, &s->pipe);
    if (rc == 0)
        rc = wait_until_loaded(s);
    if (rc != 0)
        return rc;
    char *info = read_info(s, "default");
    if (info == NULL)
        return s->pipe.error != 0 ? s->pipe.error : fail(s, -ERR_NOMEM, "cannot read INFO");
    const char *version = strstr(info, "redis_version:");
    s->version = SERVER_VERSION(7, 0);
    if (version != NULL)
        s->version =
            (unsigned)SERVER_VERSION(number_after(version, ":", 0), number_after(version, ".", 0));
    if (info[0] != 0)
        s->clockwise = strstr(info, "clockwise_version:") != NULL;
    if (strstr(info, "_mode:sentinel") != NULL)
        rc = fail(s, -ERR_INVAL, "this is a Sentinel; give the address of the primary");
    else if (s->clockwise)
        rc = inspect_clockwise(s, number_after(info, "tcp_port:", 0));
    else
        inspect_redis(s, info);
    free(info);
    if (rc == 0)
        compare_clocks(s);
    return rc != 0 ? rc : s->pipe.error;
}

int server_open_lookup(struct server *s)
{
    s->lookup_opened = true;
    int rc = connect_and_select(s, &s->lookup);
    return s->lookup.error != 0 && rc != -ERR_DENIED ? fail(s, rc, "%s", s->lookup.client.why) : rc;
}

void server_close(struct server *s)
{
    if (s->opened)
        pipeline_close(&s->pipe);
    if (s->lookup_opened)
        pipeline_close(&s->lookup);
    s->opened = s->lookup_opened = false;
}

static int add_primary(const struct server *s, const struct reply *node, struct buf *out)
{
    struct slice host = reply_at(node, 0)->text;
    struct server_address address = {0};

    /* A node that does not know its own address leaves it empty. */
    if (host.len == 0)
        host = slice_str(s->conf.host);
    snprintf(address.host, sizeof address.host, "%.*s", (int)host.len, (const char *)host.data);
    snprintf(address.port, sizeof address.port, "%u", (uint16_t)reply_at(node, 1)->number);
    for (size_t at = 0; at < buf_len(out); at += sizeof address) {
        if (memcmp(buf_head(out) + at, &address, sizeof address) == 0)
            return 0;
    }
    return buf_append(out, &address, sizeof address);
}

int server_list_primaries(struct server *s, struct buf *out)
{
    const struct reply *reply;
    unsigned slots = 0;
    int rc = pipeline_call(&s->pipe, &reply, "CLUSTER", "SLOTS", NULL);

    if (rc != 0)
        return rc;
    if (reply->type != REPLY_ARRAY)
        return fail(s, -ERR_INVAL, "cannot list the primaries of this Redis Cluster: %.*s",
                    (int)reply->text.len, (const char *)reply->text.data);
    const struct reply *range = reply + 1;
    for (int64_t i = 0; i < reply->number; i++, range = reply_next(range)) {
        slots += (unsigned)reply_at(range, 1)->number - (unsigned)reply_at(range, 0)->number + 1;
        if (add_primary(s, reply_at(range, 2), out) != 0)
            return fail(s, -ERR_NOMEM, "%s", err_text(-ERR_NOMEM));
    }
    if (slots != LIMIT_SLOTS)
        return fail(s, -ERR_INVAL, "only %u of the %u slots of this Redis Cluster have a primary",
                    slots, LIMIT_SLOTS);
    return 0;
}

uint64_t server_count_keys(struct server *s)
{
    const struct reply *reply;

    if (pipeline_call(&s->pipe, &reply, "DBSIZE", NULL) != 0 || reply->type != REPLY_INTEGER)
        return 0;
    return (uint64_t)reply->number;
}

bool server_is_empty(struct server *s)
{
    const struct reply *reply;
    char cursor[64] = "0";

    for (int i = 0; i < EMPTY_SCANS; i++) {
        if (pipeline_call(&s->pipe, &reply, "SCAN", cursor, "COUNT", "100", NULL) != 0 ||
            reply_at(reply, 1)->type != REPLY_ARRAY || reply_at(reply, 1)->number > 0)
            return false;
        struct slice next = reply_at(reply, 0)->text;
        snprintf(cursor, sizeof cursor, "%.*s", (int)next.len, (const char *)next.data);
        if (strcmp(cursor, "0") == 0)
            return true;
    }
    return false;
}

int64_t server_now_ms(const struct server *s)
{
    return (int64_t)clock_wall_ms() + s->ahead_ms;
}
