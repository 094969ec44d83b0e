/* Routes a published message or a keyspace event: finds the matching topics, delivers to the local
 * subscribers, and sends one copy to each worker that has a matching subscriber. */
#include "base/err.h"
#include "base/glob.h"
#include "core/linearizable/data/data_event.h"
#include "core/linearizable/data/data_keyspace.h"
#include "core/linearizable/group/group_set.h"
#include "core/ring/position.h"
#include "workers/pubsub/pubsub_impl.h"

/* An ordinary pattern takes a few steps for each byte of the channel. One that takes more than this is
 * pathological, and its subscribers are disconnected. */
#define STEPS_PER_BYTE 64
#define STEPS_AT_LEAST 1024

struct route {
    struct pubsub_topic *topics; /* linked by next_match */
    size_t steps;
    pubsub_filter *filter; /* or NULL */

    /* Only for a keyspace event of the sharded database 0. */
    enum pubsub_audience audience;    /* in this worker */
    enum pubsub_audience others;      /* in the other workers of this data centre, */
    const struct pubsub_peer *master; /* except this one; may be NULL */
    uint16_t slot;
};

/* Patterns are undecided once the message has used up LIMIT_PUBSUB_STEPS. */
static struct route find_topics(struct pubsub *ps, enum pubsub_kind kind, struct slice channel,
                                bool local_only)
{
    struct route route = {.topics = pubsub_table_topic(ps, kind, channel)};
    struct pubsub_topic **end = route.topics != NULL ? &route.topics->next_match : &route.topics;
    struct pubsub_topic *topic =
        kind == PUBSUB_SHARD ? NULL : LIST_FIRST(&ps->topics[PUBSUB_PATTERN]);

    for (; topic != NULL; topic = LIST_NEXT(topic, link)) {
        size_t most = STEPS_AT_LEAST + 2 * topic->len + STEPS_PER_BYTE * channel.len, steps;

        if (local_only && topic->local_count == 0)
            continue;
        if (route.steps >= LIMIT_PUBSUB_STEPS)
            most = 0;
        most = most < GLOB_STEPS ? most : GLOB_STEPS;
        bool matches = glob_match_within(pubsub_name(topic), channel, false, most, &steps);

        route.steps += steps;
        topic->undecided = !matches && steps >= most;
        if (matches || topic->undecided) {
            *end = topic;
            end = &topic->next_match;
        }
    }
    *end = NULL;
    return route;
}

/* Returns the number of receivers. */
static int64_t deliver(struct pubsub *ps, struct route route, struct slice channel,
                       struct slice body)
{
    const struct pubsub_subscription *sub;
    int64_t count = 0;

    for (const struct pubsub_topic *topic = route.topics; topic; topic = topic->next_match) {
        const struct pubsub_message message = {topic->kind, pubsub_name(topic), channel,
                                               body,        route.audience,     route.slot};

        LIST_FOREACH (sub, &topic->local, by_topic) {
            if (route.filter != NULL && !route.filter(sub->subscriber, &message))
                continue;
            if (topic->undecided)
                ps->clients.disconnect(sub->subscriber);
            else
                ps->clients.deliver(sub->subscriber, &message);
            count += !topic->undecided;
        }
    }
    return count;
}

void pubsub_publish_here(struct pubsub *ps, enum pubsub_kind kind, struct slice channel,
                         struct slice body)
{
    deliver(ps, find_topics(ps, kind, channel, true), channel, body);
}

void pubsub_publish_received(struct pubsub *ps, const struct pubsub_message *m)
{
    struct route route = find_topics(ps, m->kind, m->channel, true);

    route.audience = m->audience;
    route.slot = m->slot;
    deliver(ps, route, m->channel, m->body);
}

void pubsub_publish_to(struct pubsub *ps, pubsub_filter *filter, struct slice channel,
                       struct slice body)
{
    struct route route = find_topics(ps, PUBSUB_CHANNEL, channel, true);

    route.filter = filter;
    deliver(ps, route, channel, body);
}

/* The workers that need the message, linked by next_target. A worker with an undecided pattern is among them,
 * so that it disconnects the subscribers. */
static struct pubsub_peer *find_targets(struct route route)
{
    const struct pubsub_subscription *sub;
    struct pubsub_peer *targets = NULL;

    for (const struct pubsub_topic *topic = route.topics; topic; topic = topic->next_match) {
        LIST_FOREACH (sub, &topic->remote, by_topic) {
            struct pubsub_peer *peer = sub->peer;

            if (!peer->is_target) {
                peer->is_target = true;
                peer->receivers = 0;
                peer->next_target = targets;
                targets = peer;
            }
            peer->receivers += topic->undecided ? 0 : sub->count;
        }
    }
    for (struct pubsub_peer *peer = targets; peer != NULL; peer = peer->next_target)
        peer->is_target = false;
    return targets;
}

static bool is_backed_up(const struct pubsub *ps, const struct pubsub_peer *targets)
{
    for (const struct pubsub_peer *peer = targets; peer != NULL; peer = peer->next_target)
        if (!peer->remote && pubsub_is_responsive(ps, peer) &&
            (peer->queued_bytes > 0 || ps->links.backlog(ps->links.context, peer->member,
                                                         peer->worker) > LIMIT_PUBSUB_BACKLOG))
            return true;
    return false;
}

static enum pubsub_audience audience_at(const struct route *route, const struct pubsub_peer *peer)
{
    if (route->others == PUBSUB_EVERYONE || peer == route->master)
        return PUBSUB_EVERYONE;
    return peer->remote ? PUBSUB_IF_MASTER : route->others;
}

/* Returns the number of receivers. */
static int64_t forward(struct pubsub *ps, const struct route *route, struct pubsub_peer *targets,
                       enum pubsub_kind kind, struct slice channel, struct slice body)
{
    struct pubsub_message m = {.kind = kind, .channel = channel, .body = body, .slot = route->slot};
    struct pubsub_copy *copy = NULL;
    uint64_t count = 0;

    ps->published++;
    for (struct pubsub_peer *peer = targets; peer != NULL; peer = peer->next_target) {
        m.audience = audience_at(route, peer);
        if (pubsub_link_forward(ps, peer, &m, &copy) && pubsub_is_responsive(ps, peer))
            count += peer->receivers;
    }
    pubsub_link_release(copy);
    return (int64_t)count;
}

const char *pubsub_refusal(const struct pubsub *ps, const struct slice *argv)
{
    static_assert(LIMIT_PUBSUB_CHANNEL == 65568 && LIMIT_VALUE == 8388608 &&
                  LIMIT_ELEMENT == 134217728);
    if (argv[1].len > LIMIT_PUBSUB_CHANNEL)
        return "ERR channel or message exceeds maximum allowed size (65568 bytes in a channel)";
    if (ps->lacks_pieces && argv[2].len > LIMIT_VALUE)
        return "ERR channel or message exceeds maximum allowed size (8388608 bytes in a message, "
               "until all nodes are upgraded)";
    return argv[2].len > LIMIT_ELEMENT ? "ERR channel or message exceeds maximum allowed size "
                                         "(134217728 bytes in a message)"
                                       : NULL;
}

int64_t pubsub_publish(struct pubsub *ps, enum pubsub_kind kind, struct slice channel,
                       struct slice body, enum pubsub_scope scope, size_t *work)
{
    if (ps->learning)
        return -ERR_BUSY;
    struct route route = find_topics(ps, kind, channel, false);
    struct pubsub_peer *targets = find_targets(route);

    *work += route.steps;
    if (route.steps >= LIMIT_PUBSUB_STEPS)
        return -ERR_LIMIT;
    if (is_backed_up(ps, targets))
        return -ERR_BUSY;
    int64_t elsewhere = forward(ps, &route, targets, kind, channel, body);
    int64_t here = deliver(ps, route, channel, body);

    *work += (size_t)(here + elsewhere) * (channel.len + body.len);
    return scope == PUBSUB_THIS_WORKER ? here : here + elsewhere;
}

int64_t pubsub_count(struct pubsub *ps, enum pubsub_kind kind, struct slice channel)
{
    struct route route = find_topics(ps, kind, channel, false);
    uint64_t count = 0;

    if (route.steps >= LIMIT_PUBSUB_STEPS)
        return -ERR_LIMIT;
    for (const struct pubsub_topic *topic = route.topics; topic; topic = topic->next_match)
        count += topic->undecided ? 0 : topic->local_count;
    for (const struct pubsub_peer *peer = find_targets(route); peer; peer = peer->next_target)
        count += pubsub_is_responsive(ps, peer) ? peer->receivers : 0;
    return (int64_t)count;
}

/* Messages of committed transactions. */

/* One worker decides for all, because their slot maps differ while a leader moves. */
static void choose_audiences(const struct pubsub *ps, const struct pubsub_peer *targets,
                             struct slice key, struct route *route)
{
    uint16_t member, worker;

    route->slot = position_slot_of_key(key);
    if (!ps->clients.find_master(ps->clients.context, route->slot, &member, &worker))
        return;
    bool is_here = member == ps->self && worker == ps->worker;

    for (const struct pubsub_peer *peer = targets; peer != NULL; peer = peer->next_target)
        if (peer->member == member && peer->worker == worker)
            route->master = peer;
    bool has_subscriber = route->master != NULL;

    for (const struct pubsub_topic *topic = route->topics; topic; topic = topic->next_match)
        has_subscriber |= is_here && topic->local_count > 0;
    route->others = has_subscriber ? PUBSUB_NO_CLUSTER_CLIENTS : PUBSUB_IF_FORMER_MASTER;
    route->audience = is_here ? PUBSUB_EVERYONE : route->others;
}

/* `key` is NULL unless the message is a keyspace event of database 0. */
static void publish_committed(struct pubsub *ps, enum pubsub_kind kind, struct slice channel,
                              struct slice body, const struct slice *key)
{
    struct route route = find_topics(ps, kind, channel, false);
    struct pubsub_peer *targets = find_targets(route);

    if (key != NULL && route.topics != NULL && ps->clients.find_master != NULL)
        choose_audiences(ps, targets, *key, &route);
    forward(ps, &route, targets, kind, channel, body);
    deliver(ps, route, channel, body);
}

static void publish_event(struct pubsub *ps, const char *prefix, uint32_t database,
                          struct slice suffix, struct slice body, struct slice key)
{
    struct buf *channel = &ps->channel;

    buf_clear(channel);
    if (buf_printf(channel, "__%s@%u__:", prefix, database) == 0 &&
        buf_append(channel, suffix.data, suffix.len) == 0)
        publish_committed(ps, PUBSUB_CHANNEL, buf_slice(channel), body,
                          database == 0 ? &key : NULL);
}

bool pubsub_wants(const struct pubsub *ps, uint8_t kind)
{
    uint32_t classes = ps->keyspace_classes | ps->keyevent_classes;

    return kind == DATA_PUBLISH || kind == DATA_SPUBLISH ||
           (classes != 0 && (classes & data_event_bit((char)kind)) != 0);
}

void pubsub_emit(struct pubsub *ps, uint32_t database, uint8_t kind, uint8_t channels,
                 struct slice subject, struct slice body)
{
    if (kind == GROUP_MESSAGES_LOST) {
        pubsub_report_loss(ps);
        return;
    }
    if (kind == DATA_PUBLISH || kind == DATA_SPUBLISH) {
        publish_committed(ps, kind == DATA_PUBLISH ? PUBSUB_CHANNEL : PUBSUB_SHARD, subject, body,
                          NULL);
        return;
    }
    if (channels & DATA_EVENT_KEYSPACE || ps->keyspace_classes & data_event_bit((char)kind))
        publish_event(ps, "keyspace", database, body, subject, body);
    if (channels & DATA_EVENT_KEYEVENT || ps->keyevent_classes & data_event_bit((char)kind))
        publish_event(ps, "keyevent", database, subject, body, body);
}

static void merge_events(struct pubsub *ps, uint32_t events)
{
    ps->keyspace_classes |= events & data_event_bit('K') ? events : 0;
    ps->keyevent_classes |= events & data_event_bit('E') ? events : 0;
}

void pubsub_publish_merge_events(struct pubsub *ps)
{
    const struct pubsub_peer *peer;

    ps->keyspace_classes = ps->keyevent_classes = 0;
    merge_events(ps, ps->events);
    LIST_FOREACH (peer, &ps->peers, link)
        merge_events(ps, peer->events);
}

void pubsub_set_events(struct pubsub *ps, uint32_t events)
{
    if (events == ps->events)
        return;
    ps->events = events;
    ps->version++;
    pubsub_publish_merge_events(ps);
}

void pubsub_note_sentinel(struct pubsub *ps)
{
    if (ps->sentinel_used)
        return;
    ps->sentinel_used = true;
    ps->version++;
}

bool pubsub_is_sentinel_used(const struct pubsub *ps)
{
    return ps->sentinel_used;
}
