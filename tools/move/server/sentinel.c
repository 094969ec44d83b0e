/* A client of Redis Sentinel (redis.io, "Sentinel client spec"). */
#include "tools/move/server/sentinel.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/number.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define TIMEOUT_MS 2000
#define SWITCH_US  30000000
#define POLL_US    100000

static bool is_same(const struct layout_address *a, const struct layout_address *b)
{
    return memcmp(a, b, sizeof *a) == 0;
}

/* Returns whether the server is a Sentinel. Close the pipeline in either case. */
static bool connect_to(const struct sentinel *s, size_t index, struct pipeline *p)
{
    const char *password = getenv("CLOCKWISE_SENTINEL_PASSWORD");
    struct resp_client_conf conf = s->conf;
    const struct reply *reply;

    conf.host = s->nodes[index].host;
    conf.port = s->nodes[index].port;
    if (password != NULL) {
        conf.user = NULL;
        conf.password = password;
    }
    if (pipeline_connect(p, &conf) != 0 || pipeline_call(p, &reply, "HELLO", "2", NULL) != 0)
        return false;
    if (reply_is_error(reply, "NOAUTH") &&
        (pipeline_log_in(p, &conf) != 0 || pipeline_call(p, &reply, "HELLO", "2", NULL) != 0))
        return false;
    return slice_is_word(reply_field(reply, "mode")->text, "sentinel");
}

static void learn_others(struct sentinel *s, struct pipeline *p)
{
    const struct reply *reply;

    if (pipeline_call(p, &reply, "SENTINEL", "SENTINELS", s->name, NULL) != 0)
        return;
    for (const struct reply *at = reply + 1; at < reply_next(reply); at = reply_next(at)) {
        const struct layout_address address =
            layout_address_of(reply_field(at, "ip")->text, reply_field(at, "port")->text);
        size_t i = 0;

        while (i < s->count && !is_same(&s->nodes[i], &address))
            i++;
        if (i == s->count && i < SENTINEL_NODES)
            s->nodes[s->count++] = address;
    }
}

/* *replaced is the address of the primary if a failover is replacing it. */
static bool read_master(const struct reply *reply, int64_t *epoch, struct layout_address *replaced)
{
    static const char flag[] = "failover_in_progress";
    struct slice flags = reply_field(reply, "flags")->text;

    if (flags.len > 0 && memmem(flags.data, flags.len, flag, strlen(flag)) != NULL)
        *replaced =
            layout_address_of(reply_field(reply, "ip")->text, reply_field(reply, "port")->text);
    return number_parse_int64(reply_field(reply, "config-epoch")->text, epoch);
}

/* During a failover, SENTINEL MASTER still has the old address. */
static bool ask(struct sentinel *s, size_t index, struct layout_address *primary, int64_t *epoch)
{
    const struct reply *reply;
    struct layout_address replaced = {0};
    struct pipeline p;
    bool answered =
        connect_to(s, index, &p) &&
        pipeline_call(&p, &reply, "SENTINEL", "MASTER", s->name, NULL) == 0 &&
        read_master(reply, epoch, &replaced) &&
        pipeline_call(&p, &reply, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", s->name, NULL) == 0 &&
        reply->type == REPLY_ARRAY && reply->number == 2;

    if (answered) {
        *primary = layout_address_of(reply_at(reply, 0)->text, reply_at(reply, 1)->text);
        s->is_switching |= is_same(primary, &replaced);
        learn_others(s, &p);
    }
    pipeline_close(&p);
    return answered;
}

static bool ask_once(struct sentinel *s, bool asks_all)
{
    bool is_confirmed = false;

    s->is_switching = false;
    for (size_t i = 0, first = s->last, count = s->count; i < count && (asks_all || !is_confirmed);
         i++) {
        struct layout_address primary;
        int64_t epoch;

        if (!ask(s, (first + i) % count, &primary, &epoch))
            continue;
        /* A Sentinel that has missed a failover has a lower epoch. */
        if (epoch > s->epoch) {
            s->primary = primary;
            s->epoch = epoch;
        }
        if (is_same(&primary, &s->primary)) {
            is_confirmed = true;
            s->last = (first + i) % count;
        }
    }
    return is_confirmed;
}

/* A replica is promoted, and may take writes, before its Sentinel names it. */
bool sentinel_refresh(struct sentinel *s, bool asks_all)
{
    for (uint64_t since_us = clock_mono_us();; usleep(POLL_US)) {
        bool is_confirmed = ask_once(s, asks_all);

        if (!asks_all || !s->is_switching)
            return is_confirmed;
        if (clock_mono_us() - since_us > SWITCH_US)
            return false;
    }
}

static bool take_only_name(struct sentinel *s, struct pipeline *p)
{
    const struct reply *reply;

    if (pipeline_call(p, &reply, "SENTINEL", "MASTERS", NULL) != 0 || reply->type != REPLY_ARRAY ||
        reply->number != 1)
        return false;
    struct slice name = reply_field(reply + 1, "name")->text;

    snprintf(s->name, sizeof s->name, "%.*s", (int)name.len, (const char *)name.data);
    return true;
}

int sentinel_open(struct sentinel *s, const struct resp_client_conf *conf, const char *name)
{
    struct pipeline p;

    *s = (struct sentinel){.conf = *conf, .epoch = -1};
    s->conf.timeout_ms = TIMEOUT_MS;
    s->nodes[0] = layout_address_of(slice_str(conf->host), slice_str(conf->port));
    snprintf(s->name, sizeof s->name, "%s", name != NULL ? name : "");
    bool is_sentinel = connect_to(s, 0, &p);
    bool has_name = is_sentinel && (name != NULL || take_only_name(s, &p));

    pipeline_close(&p);
    if (!is_sentinel)
        return -ERR_NOTFOUND;
    s->count = 1;
    if (has_name && sentinel_refresh(s, true)) {
        sentinel_refresh(s, true); /* now also those that the first one has named */
        return 0;
    }
    if (has_name)
        snprintf(s->why, sizeof s->why,
                 "this Sentinel names no primary for %.100s; see --sentinel-master", s->name);
    else
        snprintf(
            s->why, sizeof s->why,
            "this Sentinel does not list exactly one primary; choose one with --sentinel-master");
    return -ERR_INVAL;
}
