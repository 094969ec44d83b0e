/* One worker's publish/subscribe broker. It knows its own subscribers, and how many subscribers every other
 * worker of the cluster has for each channel and pattern. See docs/internals/pubsub.md.
 *
 * It makes no system call and reads no clock. No callback may call a pubsub_*() function. */
#ifndef CLOCKWISE_WORKERS_PUBSUB_PUBSUB_H
#define CLOCKWISE_WORKERS_PUBSUB_PUBSUB_H

#include "base/resp_reply.h"
#include "core/proto/msg.h"
#include "core/ring/ring.h"

#include <sys/queue.h>

/* Three separate namespaces. Patterns match channels, but not shard channels. */
enum pubsub_kind { PUBSUB_CHANNEL, PUBSUB_PATTERN, PUBSUB_SHARD, PUBSUB_KINDS };

struct pubsub;
struct pubsub_subscription;

/* The subscriptions of a client. All zero at first. The owner may read `count` and `total`. */
struct pubsub_subscriber {
    uint32_t count[PUBSUB_KINDS], total;
    LIST_HEAD(, pubsub_subscription) subscriptions[PUBSUB_KINDS];
    LIST_ENTRY(pubsub_subscriber) link;
    uint64_t first_version, last_version; /* of the broker, when it subscribed */
};

/* A cluster client subscribes to keyspace events at every master of the slot map, and must get each once. So the worker that
 * emits an event tells each receiver which cluster clients get it. All other subscribers always do. On the wire. */
enum pubsub_audience {
    PUBSUB_EVERYONE = 0,
    PUBSUB_NO_CLUSTER_CLIENTS = 1, /* the key's master delivers it */
    PUBSUB_IF_FORMER_MASTER = 2, /* nobody listens at the master, so the clients' maps may be old */
    PUBSUB_IF_MASTER = 3         /* the receiver's data centre has a slot map of its own */
};

/* Whose subscribers a reply counts. */
enum pubsub_scope { PUBSUB_ALL_WORKERS, PUBSUB_THIS_WORKER };

struct pubsub_message {
    enum pubsub_kind kind;
    struct slice pattern; /* only for PUBSUB_PATTERN */
    struct slice channel, body;
    enum pubsub_audience audience;
    uint16_t slot; /* of the key, unless the message is for everyone */
};

/* The worker's client side. */
struct pubsub_clients {
    void *context;
    void (*deliver)(struct pubsub_subscriber *s, const struct pubsub_message *message);
    /* It may have missed a message. Close its connection, and call pubsub_leave() later. */
    void (*disconnect)(struct pubsub_subscriber *s);
    /* The wait that pubsub_await() started is over. */
    void (*confirm)(void *context, uint64_t token);
    /* The master of a slot of database 0. False unless that database has shards. May be NULL. */
    bool (*find_master)(void *context, uint16_t slot, uint16_t *member, uint16_t *worker);
};

/* The links to other workers. They keep the order of messages, but may lose some. */
struct pubsub_links {
    void *context;
    /* As link_set_send(). */
    int (*send)(void *context, uint16_t member, uint16_t worker, const struct msg *m);
    /* The bytes that `send` has taken and not yet written. */
    size_t (*backlog)(void *context, uint16_t member, uint16_t worker);
};

/* The seed must differ in every process. NULL without memory. */
struct pubsub *pubsub_new(const struct pubsub_clients *clients, uint64_t seed);

/* Every subscriber must have left. */
void pubsub_free(struct pubsub *ps);

/* Subscribers. */

/* Subscribing twice is no error. -ERR_LIMIT: a LIMIT_PUBSUB_* bound; -ERR_NOMEM. */
int pubsub_subscribe(struct pubsub *ps, struct pubsub_subscriber *s, enum pubsub_kind kind,
                     struct slice name);
void pubsub_unsubscribe(struct pubsub *ps, struct pubsub_subscriber *s, enum pubsub_kind kind,
                        struct slice name);
void pubsub_leave(struct pubsub *ps, struct pubsub_subscriber *s);

/* Is there room for these subscriptions, if all that `s` lacks are new to this worker? */
bool pubsub_has_room(const struct pubsub *ps, const struct pubsub_subscriber *s,
                     enum pubsub_kind kind, const struct slice *names, uint32_t count);

/* The subscription after `at`, or the first one if `at` is NULL. NULL at the end. *name is valid until the
 * subscription ends. */
const struct pubsub_subscription *pubsub_next(const struct pubsub_subscriber *s,
                                              enum pubsub_kind kind,
                                              const struct pubsub_subscription *at,
                                              struct slice *name);

/* Call `confirm` once every responsive worker knows all changes so far, perhaps before this returns. Other data
 * centres are awaited for at most a second. */
void pubsub_await(struct pubsub *ps, uint64_t token);

/* Publishers. `kind` is PUBSUB_CHANNEL or PUBSUB_SHARD. */

/* Returns the number of receivers in `scope`, and adds the steps of pattern matching and the bytes copied to *work.
 * Nothing is sent after an error:
 *
 *   -ERR_BUSY    a local link is backed up, or this worker is still learning the subscriptions; try again
 *   -ERR_LIMIT   matching the channel against all patterns takes more than LIMIT_PUBSUB_STEPS */
int64_t pubsub_publish(struct pubsub *ps, enum pubsub_kind kind, struct slice channel,
                       struct slice body, enum pubsub_scope scope, size_t *work);

/* Deliver a message to this worker's subscribers only. */
void pubsub_publish_here(struct pubsub *ps, enum pubsub_kind kind, struct slice channel,
                         struct slice body);

/* The same on an ordinary channel, for those subscriptions that `filter` accepts. */
typedef bool pubsub_filter(struct pubsub_subscriber *s, const struct pubsub_message *message);
void pubsub_publish_to(struct pubsub *ps, pubsub_filter *filter, struct slice channel,
                       struct slice body);

/* What pubsub_publish() would return for all workers, apart from -ERR_BUSY. */
int64_t pubsub_count(struct pubsub *ps, enum pubsub_kind kind, struct slice channel);

/* The callbacks `wants` and `emit` of struct group_set_host. A committed message cannot wait or fail, so
 * subscribers that cannot get it are disconnected. An event also goes to the data_event_channels() in `channels`. */
bool pubsub_wants(const struct pubsub *ps, uint8_t kind);
void pubsub_emit(struct pubsub *ps, uint32_t database, uint8_t kind, uint8_t channels,
                 struct slice subject, struct slice body);

/* Committed messages may be lost, and nobody knows their channels. Every worker disconnects its subscribers. */
void pubsub_report_loss(struct pubsub *ps);

/* This worker's notify-keyspace-events (core/linearizable/data/data_event.h). An event is published if the setting of any
 * worker selects it. */
void pubsub_set_events(struct pubsub *ps, uint32_t events);

/* A client has asked for a master. All workers learn that with the subscriptions, and pass it on to those that restart. */
void pubsub_note_sentinel(struct pubsub *ps);
bool pubsub_is_sentinel_used(const struct pubsub *ps);

/* Introspection. */

/* Reply to PUBSUB CHANNELS, NUMPAT, NUMSUB, SHARDCHANNELS or SHARDNUMSUB. `name` is the subcommand in lower
 * case. Returns NULL, or the error to reply. */
const char *pubsub_inspect(const struct pubsub *ps, enum pubsub_scope scope, const char *name,
                           uint32_t argc, const struct slice *argv, struct resp_out *out);

/* The channels or patterns with a subscriber, including those of unresponsive workers. */
uint32_t pubsub_topics(const struct pubsub *ps, enum pubsub_scope scope, enum pubsub_kind kind);

/* This worker's clients that have a subscription. */
uint32_t pubsub_subscribers(const struct pubsub *ps);

/* The cluster. Without these calls the broker serves one worker. */

/* `worker` is this worker's index, and `workers` is their number on this node. */
void pubsub_attach(struct pubsub *ps, const struct pubsub_links *links, uint16_t worker,
                   uint16_t workers);

/* Is it attached, but without a view? It then reaches no other worker, not even of this node. */
bool pubsub_is_isolated(const struct pubsub *ps);

/* The view is borrowed during the call. */
void pubsub_view(struct pubsub *ps, const struct ring_view *view);

/* A message has arrived. -ERR_FORMAT: it is garbage. */
int pubsub_receive(struct pubsub *ps, uint16_t member, uint16_t worker, const struct msg_PUBSUB *m);

void pubsub_link_down(struct pubsub *ps, uint16_t member, uint16_t worker);

/* This worker is about to exit. From now on a probe follows its messages at once, so that its exit does not look like a crash. */
void pubsub_stop(struct pubsub *ps);

/* Send the changes of subscriptions and end waits. Call it in every iteration of the event loop, before the
 * links write, and at least every 100 ms. A worker that has not answered for `timeout_us` is unresponsive. */
void pubsub_turn(struct pubsub *ps, uint64_t now_us, uint64_t timeout_us);

/* Why the arguments of PUBLISH or SPUBLISH are refused, or NULL. */
const char *pubsub_refusal(const struct pubsub *ps, const struct slice *argv);

#define CMD_PUBLISH_TOO_SLOW                                                                       \
    "ERR matching this channel against the subscribed patterns takes too long"

#endif
