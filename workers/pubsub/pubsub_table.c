/* The broker's topics and subscriptions. Lookups, additions and removals take O(1) on average. */
#include "base/hash.h"
#include "workers/pubsub/pubsub_impl.h"

#include <stdlib.h>

#define FIRST_BUCKETS 64

static struct pubsub_node **bucket(const struct pubsub_index *index, uint64_t hash)
{
    return &index->buckets[hash & (index->size - 1)];
}

static struct pubsub_node *chain(const struct pubsub_index *index, uint64_t hash)
{
    return index->count > 0 ? *bucket(index, hash) : NULL;
}

static void insert(struct pubsub_index *index, struct pubsub_node *node)
{
    node->next = *bucket(index, node->hash);
    *bucket(index, node->hash) = node;
    index->count++;
}

/* Make room for one more node. False without memory. */
static bool reserve(struct pubsub_index *index)
{
    if (index->count < index->size)
        return true;
    struct pubsub_index larger = {.size = index->size > 0 ? 2 * index->size : FIRST_BUCKETS};

    larger.buckets = calloc(larger.size, sizeof(struct pubsub_node *));
    if (larger.buckets == NULL)
        return false;
    for (size_t i = 0; i < index->size; i++) {
        for (struct pubsub_node *node = index->buckets[i], *next; node != NULL; node = next) {
            next = node->next;
            insert(&larger, node);
        }
    }
    free(index->buckets);
    *index = larger;
    return true;
}

static void erase(struct pubsub_index *index, struct pubsub_node *node)
{
    struct pubsub_node **at = bucket(index, node->hash);

    while (*at != node)
        at = &(*at)->next;
    *at = node->next;
    index->count--;
}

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
    uint64_t hash = topic_hash(ps, kind, name);

    for (struct pubsub_node *node = chain(&ps->topic_index, hash); node; node = node->next) {
        struct pubsub_topic *topic = (struct pubsub_topic *)node;

        if (node->hash == hash && topic->kind == kind && slice_equal(pubsub_name(topic), name))
            return topic;
    }
    return NULL;
}

struct pubsub_subscription *pubsub_table_find(const struct pubsub *ps,
                                              const struct pubsub_subscriber *s,
                                              enum pubsub_kind kind, struct slice name)
{
    const struct pubsub_topic *topic = pubsub_table_topic(ps, kind, name);
    struct pubsub_node *node =
        topic != NULL ? chain(&ps->subscription_index, subscription_hash(topic, s)) : NULL;

    for (; node != NULL; node = node->next) {
        struct pubsub_subscription *sub = (struct pubsub_subscription *)node;

        if (sub->topic == topic && sub->subscriber == s)
            return sub;
    }
    return NULL;
}

static struct pubsub_topic *add_topic(struct pubsub *ps, enum pubsub_kind kind, struct slice name)
{
    struct pubsub_topic *topic =
        reserve(&ps->topic_index) ? calloc(1, sizeof *topic + name.len) : NULL;

    if (topic == NULL)
        return NULL;
    topic->node.hash = topic_hash(ps, kind, name);
    topic->kind = kind;
    topic->len = name.len;
    if (name.len > 0)
        memcpy(topic->name, name.data, name.len);
    insert(&ps->topic_index, &topic->node);
    LIST_INSERT_HEAD(&ps->topics[kind], topic, link);
    ps->topic_count[kind]++;
    return topic;
}

struct pubsub_subscription *pubsub_table_add(struct pubsub *ps, struct pubsub_subscriber *s,
                                             struct pubsub_peer *peer, enum pubsub_kind kind,
                                             struct slice name)
{
    struct pubsub_topic *topic = pubsub_table_topic(ps, kind, name);
    struct pubsub_subscription *sub =
        reserve(&ps->subscription_index) ? calloc(1, sizeof *sub) : NULL;

    if (sub == NULL || (topic == NULL && (topic = add_topic(ps, kind, name)) == NULL)) {
        free(sub);
        return NULL;
    }
    sub->node.hash = subscription_hash(topic, s);
    sub->topic = topic;
    sub->subscriber = s;
    sub->peer = peer;
    insert(&ps->subscription_index, &sub->node);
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

    erase(&ps->subscription_index, &sub->node);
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
    erase(&ps->topic_index, &topic->node);
    LIST_REMOVE(topic, link);
    ps->topic_count[topic->kind]--;
    free(topic);
}
