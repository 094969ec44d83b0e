/* Asks all primaries of a Redis Cluster for their slots, and for those that are open. */
#include "tools/move/copy/slots.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/text.h"
#include "core/limits.h"

#include <stdio.h>

#define TIMEOUT_MS 5000
#define NO_PRIMARY SIZE_MAX

struct survey {
    struct copy *copy;
    const struct buf *primaries;
    const uint16_t *owners;
    struct buf slotless; /* struct layout_address[]: the other primaries that the first one knows */
    uint64_t first_view; /* a hash of the node ID that it names for each slot; 0: unknown */
};

/* One node's reply to CLUSTER NODES. */
struct view {
    uint64_t hash;
    bool claims[LIMIT_SLOTS];
    bool is_open;
};

static bool has_flag(struct slice flags, const char *flag)
{
    return text_list_contains(flags, ',', slice_str(flag));
}

/* The text is "host:port@bus-port,...". */
static void add_slotless(struct survey *s, struct slice text)
{
    struct layout_address address = {0};

    text = text_take_until(&text, '@');
    snprintf(address.host, sizeof address.host, "%.*s", (int)text.len, (const char *)text.data);
    char *colon = strrchr(address.host, ':');

    if (colon == NULL || colon == address.host)
        return;
    *colon = 0;
    snprintf(address.port, sizeof address.port, "%.5s", colon + 1);
    copy_append(s->copy, &s->slotless, &address, sizeof address);
}

/* A line has the ID, the address, the flags, five other words, and then the slots: "7", "7-9", or in brackets an open one. */
static void read_line(struct survey *s, struct slice line, bool lists_others, struct view *view)
{
    struct slice id = text_take_until(&line, ' '), address = text_take_until(&line, ' ');
    struct slice flags = text_take_until(&line, ' ');
    bool is_own = has_flag(flags, "myself");

    for (int i = 0; i < 5; i++)
        text_take_until(&line, ' ');
    if (lists_others && line.len == 0 && has_flag(flags, "master") && !has_flag(flags, "fail"))
        add_slotless(s, address);
    while (line.len > 0) {
        struct slice range = text_take_until(&line, ' ');
        int64_t first = 0, last;

        view->is_open |= slice_has_prefix(range, slice_str("["));
        if (!number_parse_int64(text_take_until(&range, '-'), &first) || first < 0)
            continue;
        if (!number_parse_int64(range, &last))
            last = first;
        for (int64_t slot = first; slot <= last && slot < (int64_t)LIMIT_SLOTS; slot++) {
            view->hash += hash64_seed(id.data, id.len, (uint64_t)slot);
            view->claims[slot] |= is_own;
        }
    }
}

/* For a user who may not run CLUSTER NODES. A node replies ASK for an absent key of a slot that it gives away. */
static int probe_view(struct survey *s, struct server *node, size_t index, struct view *view)
{
    uint16_t owners[LIMIT_SLOTS];
    struct buf primaries = {0};

    copy_append(s->copy, &primaries, buf_head(s->primaries), buf_len(s->primaries));
    int rc = layout_probe_slots(node, "+cluster|nodes", &primaries, owners);

    for (size_t slot = 0; rc == 0 && slot < LIMIT_SLOTS; slot++)
        view->claims[slot] = owners[slot] == index;
    view->is_open = rc == -ERR_AGAIN;
    buf_free(&primaries);
    return view->is_open ? 0 : rc;
}

static int read_view(struct survey *s, struct server *node, size_t index, struct view *view)
{
    const struct reply *reply;
    int rc = pipeline_open(&node->pipe, &node->conf);

    if (rc != 0 || (rc = pipeline_call(&node->pipe, &reply, "CLUSTER", "NODES", NULL)) != 0)
        return rc;
    if (reply->type != REPLY_STRING)
        return probe_view(s, node, index, view);
    for (struct slice rest = reply->text; rest.len > 0;)
        read_line(s, text_take_until(&rest, '\n'), index == 0, view);
    return 0;
}

static enum copy_result judge_view(struct survey *s, const char *address, size_t index,
                                   const struct view *view)
{
    if (view->is_open)
        return copy_fail(s->copy, COPY_STOP,
                         "slots of the Redis Cluster are moving from or to %s; wait until that has "
                         "ended, or run redis-cli --cluster fix",
                         address);
    for (size_t slot = 0; slot < LIMIT_SLOTS; slot++) {
        if (view->claims[slot] != (s->owners[slot] == index))
            return copy_fail(s->copy, COPY_STOP,
                             "slots of the Redis Cluster changed their owner during the copy, or "
                             "its nodes disagree: see slot %zu at %s",
                             slot, address);
    }
    if (index == 0)
        s->first_view = view->hash;
    /* The news of a failover takes a moment to spread. */
    if (index != NO_PRIMARY && view->hash != 0 && s->first_view != 0 && view->hash != s->first_view)
        return copy_fail(s->copy, COPY_RETRY,
                         "%s and another node of the Redis Cluster disagree on its primaries",
                         address);
    return COPY_OK;
}

static enum copy_result check_node(struct survey *s, const struct layout_address *address,
                                   size_t index)
{
    struct server node = {.conf = s->copy->source.conf, .match = s->copy->match};
    enum copy_result result = COPY_OK;
    struct view view = {0};

    node.conf.host = address->host;
    node.conf.port = address->port;
    node.conf.timeout_ms = TIMEOUT_MS;
    int rc = read_view(s, &node, index, &view);

    /* If a silent node without slots has taken keys, their former owner shows the open slot. */
    if (rc == 0)
        result = judge_view(s, node.pipe.address, index, &view);
    else if (index != NO_PRIMARY)
        result = copy_fail(s->copy, node.pipe.error != 0 ? COPY_RETRY : COPY_STOP,
                           "cannot tell whether %s (source) has open slots: %s", node.pipe.address,
                           node.pipe.client.why);
    pipeline_close(&node.pipe);
    return result;
}

static enum copy_result check_nodes(struct survey *s, const struct buf *addresses, bool have_slots)
{
    const struct layout_address *all = (const struct layout_address *)buf_head(addresses);
    enum copy_result result = COPY_OK;

    for (size_t i = 0; i < buf_len(addresses) / sizeof *all && result == COPY_OK; i++)
        result = check_node(s, &all[i], have_slots ? i : NO_PRIMARY);
    return result;
}

bool slots_require_stable(struct copy *c, const struct buf *primaries, const uint16_t *owners)
{
    uint64_t failing_since_us = 0;
    enum copy_result result;

    do {
        struct survey s = {.copy = c, .primaries = primaries, .owners = owners};

        result = check_nodes(&s, primaries, true);
        if (result == COPY_OK)
            result = check_nodes(&s, &s.slotless, false);
        buf_free(&s.slotless);
    } while (result == COPY_RETRY && copy_back_off(c, &failing_since_us));
    return c->stop[0] == 0;
}
