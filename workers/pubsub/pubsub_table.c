/* The broker's topics and subscriptions. Lookups, additions and removals take O(1) on average. */
#include "base/hash.h"
#include "workers/pubsub/pubsub_impl.h"

#include <stdlib.h>

static uint64_t topic_hash(const struct pubsub *ps, enum pubsub_kind kind, struct slice name)
{
    return hash64_seed(name.data, name.len, ps->seed + kind);
}

static uint64_t subscription_hash(const struct pubsub_topic *topic,
                                  const struct pubsub_subscriber *s)
{
    uintptr_t address = (uintptr_t)s;

    return hash64_seed(&address, sizeof address, topic->node.hash);
}

struct pubsub_topic *pubsub_table_topic(const struct pubsub *ps, enum pubsub_kind kind,
                                        struct slice name)
{
    struct pubsub_topic *topic = hashmap_find(&ps->topic_index, topic_hash(ps, kind, name));

    while (topic != NULL && (topic->kind != kind || !slice_equal(pubsub_name(topic), name)))
        topic = hashmap_find_next(&topic->node);
    return topic;
}

struct pubsub_subscription *pubsub_table_find(const struct pubsub *ps,
                                              const struct pubsub_subscriber *s,
                                              enum pubsub_kind kind, struct slice name)
{
    const struct pubsub_topic *topic = pubsub_table_topic(ps, kind, name);
    struct pubsub_subscription *sub =
        topic != NULL ? hashmap_find(&ps->subscription_index, subscription_hash(topic, s)) : NULL;

    while (sub != NULL && (sub->topic != topic || sub->subscriber != s))
        sub = hashmap_find_next(&sub->node);
    return sub;
}

static struct pubsub_topic *add_topic(struct pubsub *ps, enum pubsub_kind kind, struct slice name)
{
    struct pubsub_topic *topic = calloc(1, sizeof *topic + name.len);

    if (topic == NULL)
        return NULL;
    topic->kind = kind;
    topic->len = name.len;
    slice_copy(topic->name, name);
    hashmap_add(&ps->topic_index, &topic->node, topic_hash(ps, kind, name));
    LIST_INSERT_HEAD(&ps->topics[kind], topic, link);
    ps->topic_count[kind]++;
    return topic;
}

struct pubsub_subscription *pubsub_table_add(struct pubsub *ps, struct pubsub_subscriber *s,
                                             struct pubsub_peer *peer, enum pubsub_kind kind,
                                             struct slice name)
{
    struct pubsub_topic *topic = pubsub_table_topic(ps, kind, name);
    struct pubsub_subscription *sub = calloc(1, sizeof *sub);

    if (sub == NULL || (topic == NULL && (topic = add_topic(ps, kind, name)) == NULL)) {
        free(sub);
        return NULL;
    }
    sub->topic = topic;
    sub->subscriber = s;
    sub->peer = peer;
    hashmap_add(&ps->subscription_index, &sub->node, subscription_hash(topic, s));
    LIST_INSERT_HEAD(&s->subscriptions[kind], sub, by_subscriber);
    s->count[kind]++;
    s->total++;
    if (peer != NULL) {
        LIST_INSERT_HEAD(&topic->remote, sub, by_topic);
        peer->bytes += name.len + PUBSUB_OVERHEAD;
    } else {
        LIST_INSERT_HEAD(&topic->local, sub, by_topic);
        ps->local_patterns += topic->local_count++ == 0 && kind == PUBSUB_PATTERN;
        ps->bytes += name.len + PUBSUB_OVERHEAD;
    }
    return sub;
}

void pubsub_table_remove(struct pubsub *ps, struct pubsub_subscription *sub)
{
    struct pubsub_topic *topic = sub->topic;

    hashmap_remove(&ps->subscription_index, &sub->node);
    LIST_REMOVE(sub, by_subscriber);
    LIST_REMOVE(sub, by_topic);
    sub->subscriber->count[topic->kind]--;
    sub->subscriber->total--;
    if (sub->peer != NULL) {
        sub->peer->bytes -= topic->len + PUBSUB_OVERHEAD;
    } else {
        ps->local_patterns -= --topic->local_count == 0 && topic->kind == PUBSUB_PATTERN;
        ps->bytes -= topic->len + PUBSUB_OVERHEAD;
    }
    free(sub);
    if (!LIST_EMPTY(&topic->local) || !LIST_EMPTY(&topic->remote))
        return;
    hashmap_remove(&ps->topic_index, &topic->node);
    LIST_REMOVE(topic, link);
    ps->topic_count[topic->kind]--;
    free(topic);
}
