/* The broker's life, its local subscribers, and the PUBSUB command. */
#include "base/check.h"
#include "base/err.h"
#include "base/glob.h"
#include "workers/pubsub/pubsub_impl.h"

#include <stdlib.h>

struct pubsub *pubsub_new(const struct pubsub_clients *clients, uint64_t seed)
{
    struct pubsub *ps = calloc(1, sizeof *ps);

    if (ps == NULL)
        return NULL;
    ps->clients = *clients;
    ps->seed = seed;
    ps->version = ps->flushed = 1;
    buf_init(&ps->changes, LIMIT_PUBSUB_BYTES);
    return ps;
}

void pubsub_free(struct pubsub *ps)
{
    pubsub_peer_close_all(ps);
    ASSERT(ps->topic_index.count == 0 && ps->bytes == 0);
    hashmap_free(&ps->topic_index);
    hashmap_free(&ps->subscription_index);
    buf_free(&ps->changes);
    buf_free(&ps->waiters);
    buf_free(&ps->channel);
    free(ps);
}

bool pubsub_has_room(const struct pubsub *ps, const struct pubsub_subscriber *s,
                     enum pubsub_kind kind, const struct slice *names, uint32_t count)
{
    size_t bytes = ps->bytes, patterns = ps->local_patterns;

    for (uint32_t i = 0; i < count; i++) {
        if (pubsub_table_find(ps, s, kind, names[i]) != NULL)
            continue;
        bytes += names[i].len + PUBSUB_OVERHEAD;
        patterns += kind == PUBSUB_PATTERN;
        if (names[i].len > pubsub_name_limit(kind) || bytes > LIMIT_PUBSUB_BYTES ||
            patterns > LIMIT_PUBSUB_PATTERNS)
            return false;
    }
    return true;
}

int pubsub_subscribe(struct pubsub *ps, struct pubsub_subscriber *s, enum pubsub_kind kind,
                     struct slice name)
{
    if (pubsub_table_find(ps, s, kind, name) != NULL)
        return 0;
    if (!pubsub_has_room(ps, s, kind, &name, 1))
        return -ERR_LIMIT;
    const struct pubsub_subscription *sub = pubsub_table_add(ps, s, NULL, kind, name);

    if (sub == NULL)
        return -ERR_NOMEM;
    ps->local_topic_count[kind] += sub->topic->local_count == 1;
    pubsub_peer_note(ps, sub->topic, sub->topic->local_count);
    s->last_version = ps->version;
    if (s->total == 1) {
        s->first_version = ps->version;
        LIST_INSERT_HEAD(&ps->subscribers, s, link);
        ps->subscriber_count++;
    }
    return 0;
}

static void remove_local(struct pubsub *ps, struct pubsub_subscription *sub)
{
    struct pubsub_subscriber *s = sub->subscriber;

    ps->local_topic_count[sub->topic->kind] -= sub->topic->local_count == 1;
    pubsub_peer_note(ps, sub->topic, sub->topic->local_count - 1);
    pubsub_table_remove(ps, sub);
    if (s->total == 0) {
        LIST_REMOVE(s, link);
        ps->subscriber_count--;
    }
}

void pubsub_unsubscribe(struct pubsub *ps, struct pubsub_subscriber *s, enum pubsub_kind kind,
                        struct slice name)
{
    struct pubsub_subscription *sub = pubsub_table_find(ps, s, kind, name);

    if (sub != NULL)
        remove_local(ps, sub);
}

void pubsub_leave(struct pubsub *ps, struct pubsub_subscriber *s)
{
    for (int kind = 0; kind < PUBSUB_KINDS; kind++)
        while (!LIST_EMPTY(&s->subscriptions[kind]))
            remove_local(ps, LIST_FIRST(&s->subscriptions[kind]));
}

const struct pubsub_subscription *pubsub_next(const struct pubsub_subscriber *s,
                                              enum pubsub_kind kind,
                                              const struct pubsub_subscription *at,
                                              struct slice *name)
{
    at = at != NULL ? LIST_NEXT(at, by_subscriber) : LIST_FIRST(&s->subscriptions[kind]);
    if (at != NULL)
        *name = pubsub_name(at->topic);
    return at;
}

uint32_t pubsub_topics(const struct pubsub *ps, enum pubsub_scope scope, enum pubsub_kind kind)
{
    return scope == PUBSUB_THIS_WORKER ? ps->local_topic_count[kind] : ps->topic_count[kind];
}

uint32_t pubsub_subscribers(const struct pubsub *ps)
{
    return ps->subscriber_count;
}

/* PUBSUB. */

static int64_t subscribers_of(const struct pubsub *ps, enum pubsub_scope scope,
                              const struct pubsub_topic *topic)
{
    const struct pubsub_subscription *sub;

    if (topic == NULL)
        return 0;
    int64_t count = topic->local_count;

    if (scope == PUBSUB_THIS_WORKER)
        return count;
    LIST_FOREACH (sub, &topic->remote, by_topic)
        count += pubsub_is_responsive(ps, sub->peer) ? sub->count : 0;
    return count;
}

static const char *reply_channels(const struct pubsub *ps, enum pubsub_scope scope,
                                  enum pubsub_kind kind, struct slice pattern, struct resp_out *out)
{
    const struct pubsub_topic *topic;
    size_t count = 0, work = 0, steps;
    struct resp_out names;

    resp_init(&names);
    LIST_FOREACH (topic, &ps->topics[kind], link) {
        if (glob_match_counted(pattern, pubsub_name(topic), false, &steps) &&
            subscribers_of(ps, scope, topic) > 0) {
            resp_bulk(&names, pubsub_name(topic));
            count++;
        }
        work += steps;
        if (steps >= GLOB_STEPS || work > LIMIT_PUBSUB_STEPS ||
            resp_len(&names) > LIMIT_PUBSUB_BYTES) {
            resp_free(&names);
            return "ERR listing these channels takes too much work: use a simpler or narrower "
                   "pattern";
        }
    }
    resp_array(out, count);
    resp_take(out, &names);
    return NULL;
}

const char *pubsub_inspect(const struct pubsub *ps, enum pubsub_scope scope, const char *name,
                           uint32_t argc, const struct slice *argv, struct resp_out *out)
{
    enum pubsub_kind kind = strncmp(name, "shard", 5) == 0 ? PUBSUB_SHARD : PUBSUB_CHANNEL;
    const struct pubsub_topic *topic;
    int64_t patterns = 0;

    if (strstr(name, "channels") != NULL)
        return reply_channels(ps, scope, kind, argc > 2 ? argv[2] : slice_str("*"), out);
    if (strstr(name, "numsub") != NULL) {
        resp_array(out, (size_t)(argc - 2) * 2);
        for (uint32_t i = 2; i < argc; i++) {
            resp_bulk(out, argv[i]);
            resp_integer(out, subscribers_of(ps, scope, pubsub_table_topic(ps, kind, argv[i])));
        }
        return NULL;
    }
    LIST_FOREACH (topic, &ps->topics[PUBSUB_PATTERN], link)
        patterns += subscribers_of(ps, scope, topic) > 0;
    resp_integer(out, patterns);
    return NULL;
}
