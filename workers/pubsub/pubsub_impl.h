/* What the files of the broker share: pubsub_table.c (topics and subscriptions), pubsub_peer.c (the protocol
 * between workers), pubsub_link.c (their published messages), pubsub_publish.c (routing) and pubsub.c (local subscribers). */
#ifndef CLOCKWISE_WORKERS_PUBSUB_PUBSUB_IMPL_H
#define CLOCKWISE_WORKERS_PUBSUB_PUBSUB_IMPL_H

#include "base/hashmap.h"
#include "core/limits.h"
#include "workers/pubsub/pubsub.h"

/* msg_PUBSUB.type */
enum pubsub_type {
    PUBSUB_CHANGES = 1, /* without entries it is a probe */
    PUBSUB_ACK = 2,
    PUBSUB_RESEND = 3, /* changes did not follow the known version: send a snapshot */
    PUBSUB_PUBLISH = 4,
    PUBSUB_SPUBLISH = 5
};

/* What a subscription counts against LIMIT_PUBSUB_BYTES, besides its name. */
#define PUBSUB_OVERHEAD 192

/* Another data centre delays a SUBSCRIBE, or the first PUBLISH of a worker, for at most this long. */
#define PUBSUB_REMOTE_WAIT_US 1000000u

/* Unsent bytes of a link to another data centre, beyond which published messages are dropped. */
#define PUBSUB_REMOTE_BACKLOG (16u << 20)

/* A longer message travels in pieces. */
#define PUBSUB_WHOLE_BYTES LIMIT_PUBSUB_BACKLOG

/* A message that waits for its peers, which share it. */
struct pubsub_copy {
    uint32_t references;
    uint8_t bytes[]; /* the channel and the body */
};

/* A channel or pattern that has a subscription. */
struct pubsub_topic {
    struct hashmap_node node;
    LIST_ENTRY(pubsub_topic) link; /* among those of its kind */
    LIST_HEAD(, pubsub_subscription) local, remote;
    uint32_t local_count;
    enum pubsub_kind kind;
    struct pubsub_topic *next_match; /* for the message that is being routed */
    bool undecided;                  /* likewise: matching was cut short */
    size_t len;
    uint8_t name[];
};

/* One local client's subscription, or all that another worker has for the topic. */
struct pubsub_subscription {
    struct hashmap_node node;
    LIST_ENTRY(pubsub_subscription) by_topic, by_subscriber;
    struct pubsub_topic *topic;
    struct pubsub_subscriber *subscriber;
    struct pubsub_peer *peer; /* NULL: local */
    uint32_t count;           /* of the peer's clients */
};

/* Another worker with which this one exchanges subscriptions. */
struct pubsub_peer {
    LIST_ENTRY(pubsub_peer) link;
    uint16_t member, worker;
    bool paired;           /* of another node, over a permanent link */
    bool remote;           /* in another data centre */
    uint64_t session;      /* names this struct; the peer starts anew when it changes */
    uint64_t peer_session; /* 0: not heard from yet */

    /* Its subscriptions. */
    struct pubsub_subscriber subscriber;
    size_t bytes;
    uint32_t events;
    uint64_t known; /* their version; 0: none */

    /* Our subscriptions. */
    uint64_t acked; /* the version that it knows */
    bool needs_snapshot;
    uint64_t snapshot_us, probe_us; /* the earliest times of the next ones */

    /* Messages. */
    uint64_t sent, received;
    uint64_t checked;   /* how many of `sent` it has received, or knows to be lost */
    uint64_t published; /* its count, when last heard */
    bool is_sending;    /* no CHANGES has followed its last published message */
    bool owes_probe;    /* none has followed ours */
    struct pubsub_peer *next_target;
    bool is_target;
    uint64_t receivers; /* of the message that is being routed */

    /* pubsub_link.c */
    struct buf queue;    /* a message in pieces, and those behind it */
    size_t queued_bytes; /* of their copies */
    size_t offset;       /* the bytes of the first that are sent */
    uint64_t unpieced;   /* `sent` after the last message that was no piece, and so gets no ACK */
    struct buf pieces;   /* the start of the message that it is sending */

    bool down;         /* its link has failed since the last ACK */
    uint64_t asked_us; /* when the oldest unanswered changes were sent; 0: there are none */
};

struct pubsub_member {
    struct node_id id;
    uint16_t workers;
    bool remote;
    bool has_roster;            /* one of its workers has sent its roster */
    struct pubsub_peer **peers; /* [workers]; NULL: neither side has had a subscription */
};

struct pubsub {
    struct pubsub_clients clients;
    uint64_t seed, sessions;

    struct hashmap topic_index, subscription_index;
    LIST_HEAD(, pubsub_topic) topics[PUBSUB_KINDS];
    uint32_t topic_count[PUBSUB_KINDS], local_topic_count[PUBSUB_KINDS];

    /* Local subscribers. */
    LIST_HEAD(, pubsub_subscriber) subscribers;
    uint32_t subscriber_count, local_patterns;
    size_t bytes;
    uint32_t events;
    bool sentinel_used;
    uint64_t version;   /* rises with every change of the subscriptions or `events`; starts at 1 */
    uint64_t flushed;   /* the version that was last sent */
    uint64_t confirmed; /* the last version that a client was told of */
    struct buf changes; /* the entries since `flushed` */
    bool changes_lost;  /* they did not fit: send snapshots */
    struct buf waiters; /* struct pubsub_waiter, oldest first; one per owed reply */

    uint64_t published;                          /* messages since the start */
    uint32_t keyspace_classes, keyevent_classes; /* that any worker selects */
    struct buf channel;                          /* scratch for the channel of an event */

    struct pubsub_links links;
    uint16_t self, worker, workers;
    uint8_t roster[(LIMIT_WORKERS + 7) / 8]; /* the local workers whose version is above 1 */
    bool has_roster;                         /* a bit of it has been set */
    bool knows_all;                          /* every worker of the view is a peer */
    bool has_view;
    bool stopping;
    bool probes_at_stop; /* all members have pubsub_stop() */
    bool lacks_pieces;   /* the view has a member without PROTOCOL_MESSAGE_PIECES */
    bool learning; /* since the first view, some responsive worker has not sent its snapshot */
    uint64_t learning_us; /* the first turn with a view */
    struct pubsub_member members[LIMIT_MEMBERS];
    LIST_HEAD(, pubsub_peer) peers;
    const struct pubsub_peer *awaited; /* the peer that held up the waits last, or NULL */
    uint64_t now_us, timeout_us, tick_us;
};

struct pubsub_waiter {
    uint64_t version, token;
    uint64_t since_us; /* 0 until the next turn, which knows the time */
};

static inline struct slice pubsub_name(const struct pubsub_topic *topic)
{
    return slice_of(topic->name, topic->len);
}

static inline size_t pubsub_name_limit(enum pubsub_kind kind)
{
    return kind == PUBSUB_PATTERN ? LIMIT_PUBSUB_PATTERN : LIMIT_PUBSUB_CHANNEL;
}

static inline bool pubsub_is_responsive(const struct pubsub *ps, const struct pubsub_peer *peer)
{
    return !peer->down && (peer->asked_us == 0 || ps->now_us - peer->asked_us <= ps->timeout_us);
}

/* pubsub_table.c. The lookups return NULL if there is none. */

struct pubsub_topic *pubsub_table_topic(const struct pubsub *ps, enum pubsub_kind kind,
                                        struct slice name);
struct pubsub_subscription *pubsub_table_find(const struct pubsub *ps,
                                              const struct pubsub_subscriber *s,
                                              enum pubsub_kind kind, struct slice name);

/* Add a subscription that does not exist. `peer` is NULL for a local one. NULL without memory. */
struct pubsub_subscription *pubsub_table_add(struct pubsub *ps, struct pubsub_subscriber *s,
                                             struct pubsub_peer *peer, enum pubsub_kind kind,
                                             struct slice name);

/* Free a subscription, and its topic if it was the last. */
void pubsub_table_remove(struct pubsub *ps, struct pubsub_subscription *sub);

/* pubsub_peer.c */

/* The topic now has `count` local subscribers. */
void pubsub_peer_note(struct pubsub *ps, const struct pubsub_topic *topic, uint32_t count);

void pubsub_peer_close_all(struct pubsub *ps);

/* Disconnect all local subscribers. */
void pubsub_peer_disconnect(struct pubsub *ps);

/* pubsub_link.c. The functions that send return false if the link or the queue did not take the message. */

/* Send any message, with the sessions and the counts. */
bool pubsub_link_send(struct pubsub *ps, struct pubsub_peer *peer, struct msg_PUBSUB m);

/* Send or queue a published message. *copy is NULL for its first peer. Release it after the last. */
bool pubsub_link_forward(struct pubsub *ps, struct pubsub_peer *peer,
                         const struct pubsub_message *m, struct pubsub_copy **copy);
void pubsub_link_release(struct pubsub_copy *copy);

/* Send from the queue, as far as the peer's ACKs allow. */
void pubsub_link_flush(struct pubsub *ps, struct pubsub_peer *peer);

/* Add a piece to peer->pieces. Returns true if it completes the message. */
bool pubsub_link_add_piece(struct pubsub *ps, struct pubsub_peer *peer, const struct msg_PUBSUB *m);

/* Drop the queue and the pieces. Both sides disconnect the subscribers that lose a message. */
void pubsub_link_drop(struct pubsub *ps, struct pubsub_peer *peer);

/* pubsub_publish.c */

/* Deliver another worker's message. */
void pubsub_publish_received(struct pubsub *ps, const struct pubsub_message *m);

/* Some worker's `events` have changed. */
void pubsub_publish_merge_events(struct pubsub *ps);

#endif
