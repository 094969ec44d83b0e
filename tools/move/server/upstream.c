/* Finds out whether a source that is a replica has every write of its primary. */
#include "tools/move/server/upstream.h"

#include "base/clock.h"
#include "base/number.h"

#include <stdio.h>

#define TIMEOUT_MS   2000
#define ASK_EVERY_US 5000000
#define STILL_US     250000
#define MOST_LINKS   16
#define PING_BYTES   (sizeof "*1\r\n$4\r\nping\r\n" - 1)

static bool is_primary(struct slice info)
{
    return slice_is_word(psync_info_field(info, "\nrole:"), "master");
}

static bool read_offset(struct slice info, uint64_t *offset)
{
    int64_t number = -1;
    bool valid = number_parse_int64(psync_info_field(info, "\nmaster_repl_offset:"), &number);

    *offset = (uint64_t)number;
    return valid && number >= 0;
}

static bool has_partial_command(struct slice info, uint64_t offset)
{
    int64_t received;

    return number_parse_int64(psync_info_field(info, "\nslave_read_repl_offset:"), &received) &&
           (uint64_t)received > offset;
}

static bool is_loopback(struct slice host)
{
    return slice_has_prefix(host, slice_str("127.")) || slice_is_word(host, "localhost") ||
           slice_is_word(host, "::1");
}

/* *address is that of the replica, and becomes that of its primary. False if the link is down. */
static bool follow_link(struct upstream *u, struct slice info, struct layout_address *address)
{
    struct slice host = psync_info_field(info, "\nmaster_host:");
    struct slice port = psync_info_field(info, "\nmaster_port:");

    u->is_broken = !slice_is_word(psync_info_field(info, "\nmaster_link_status:"), "up");
    if (u->is_broken) {
        snprintf(u->why, sizeof u->why, "the replica %s:%s has lost its primary", address->host,
                 address->port);
        return false;
    }
    /* A loopback address means the replica's host, which may not be ours. */
    if (!is_loopback(host) || is_loopback(slice_str(address->host)))
        snprintf(address->host, sizeof address->host, "%.*s", (int)host.len,
                 (const char *)host.data);
    snprintf(address->port, sizeof address->port, "%.*s", (int)port.len, (const char *)port.data);
    return true;
}

/* Returns true if the server is a replica whose link is up. */
static bool ask(struct upstream *u, struct resp_client_conf conf, struct layout_address *address)
{
    const struct reply *reply = NULL;
    struct pipeline p;
    bool goes_on = false;

    conf.host = address->host;
    conf.port = address->port;
    conf.timeout_ms = TIMEOUT_MS;
    if (pipeline_open(&p, &conf) != 0 ||
        pipeline_call(&p, &reply, "INFO", "replication", NULL) != 0)
        snprintf(u->unasked, sizeof u->unasked, "%.100s: %.150s", p.address, p.client.why);
    else if (!slice_equal(psync_info_field(reply->text, "\nmaster_replid:"), slice_str(u->id)))
        snprintf(u->unasked, sizeof u->unasked, "%.100s %s", p.address,
                 reply->type == REPLY_ERROR ? "refuses INFO" : "has another replication ID");
    else if (is_primary(reply->text))
        u->has_goal = read_offset(reply->text, &u->goal);
    else
        goes_on = follow_link(u, reply->text, address);
    if (reply != NULL && u->has_goal)
        u->history = psync_parse_history(reply->text);
    pipeline_close(&p);
    return goes_on;
}

static void ask_up_to_primary(struct upstream *u, const struct resp_client_conf *conf,
                              struct layout_address *address)
{
    for (int links = 1; links < MOST_LINKS && ask(u, *conf, address);)
        links++;
}

bool upstream_read_history(const struct resp_client_conf *conf, struct slice info,
                           struct psync_history *history)
{
    struct slice id = psync_info_field(info, "\nmaster_replid:");
    struct layout_address address = layout_address_of(slice_str(conf->host), slice_str(conf->port));
    struct upstream u = {0};

    memcpy(u.id, id.data, min_u64(id.len, POSITION_ID_BYTES));
    if (follow_link(&u, info, &address))
        ask_up_to_primary(&u, conf, &address);
    *history = u.history;
    return u.has_goal;
}

bool upstream_is_current(struct upstream *u, const struct resp_client_conf *conf, struct slice info)
{
    struct slice id = psync_info_field(info, "\nmaster_replid:");
    struct layout_address address = layout_address_of(slice_str(conf->host), slice_str(conf->port));
    uint64_t offset;

    if (is_primary(info))
        return true;
    if (id.len != POSITION_ID_BYTES || !read_offset(info, &offset)) {
        snprintf(u->why, sizeof u->why, "the source does not show its replication offset");
        return false;
    }
    if (!slice_equal(id, slice_str(u->id))) {
        *u = (struct upstream){.offset = offset};
        memcpy(u->id, id.data, id.len);
    }
    if (offset != u->offset)
        u->pinged_us = offset - u->offset == PING_BYTES ? clock_mono_us() : 0;
    if (has_partial_command(info, offset))
        u->pinged_us = 0;
    u->offset = offset;
    bool is_still = u->pinged_us != 0 && clock_mono_us() - u->pinged_us >= STILL_US;

    bool is_linked = follow_link(u, info, &address);

    if (is_linked && !u->has_goal && clock_mono_us() >= u->next_question_us) {
        ask_up_to_primary(u, conf, &address);
        u->next_question_us = u->is_broken ? 0 : clock_mono_us() + ASK_EVERY_US;
    }
    if (u->has_goal && offset >= u->goal)
        return true;
    if (u->is_broken) {
        u->pinged_us = 0;
        return false;
    }
    if (u->has_goal)
        snprintf(u->why, sizeof u->why, "the source is a replica that lags behind its primary");
    else
        snprintf(u->why, sizeof u->why,
                 "the source is a replica, and the tool cannot ask its primary (%s)", u->unasked);
    return !u->has_goal && is_still;
}
