/* All links of one worker to other workers: TCP connections to the workers of other members,
 * accepted connections from them, mailboxes to the sibling workers of this node. Knows no request.
 *
 * Each ordered pair of workers has one outgoing link; all messages A -> B, requests and answers
 * alike, go by A's link to B. What was sent in a turn of the loop is written just before the loop
 * sleeps: one write for each link.
 *
 * The permanent links (core/ring/pairing.h) connect when a view names their target. Any other link opens when
 * something is sent, and closes after idle_ms without a message. Callers notice neither. A worker without a
 * link is reachable unless its whole node has failed (link_member.c). A PUT that was still unwritten when its
 * link failed is answered with ERR_UNAVAILABLE.
 *
 * Failure is judged here first. A worker is unreachable when its connection is refused or reset, or
 * when it has left a request or a PING unanswered for peer_timeout_ms plus two measured round trips (an
 * idle link is pinged every second, a waiting one after half the timeout). A connection also ends when
 * TCP cannot deliver its data, whatever arrives on other connections. It is tried again by itself, and
 * reachable again as soon as it answers. gossipd is told of both.
 *
 * Members of other data centres have links too. They get remote_timeout_ms instead of peer_timeout_ms.
 *
 * GROUP and PUBSUB messages have queues of their own (link_queue.h), and take no part in that judgement.
 * They may flow all the time, so they would hide a link that has failed in one direction.
 *
 * One thread; nothing blocks. Callbacks come from the loop and from link_set_set_view() and
 * link_set_sibling_up(), never from link_set_send(), and may call link_set_send(). */
#ifndef CLOCKWISE_WORKERS_LINK_SET_H
#define CLOCKWISE_WORKERS_LINK_SET_H

#include "core/limits.h"
#include "core/proto/msg.h"
#include "core/protocol.h"
#include "core/ring/position.h"
#include "core/ring/ring.h"
#include "ipc/loop.h"
#include "ipc/tls.h"
#include "shm/worker_seg.h"

struct link_set;

struct link_set_events {
    void *arg;
    /* A message from a worker. member is an index into the newest view; member == self: a sibling of
     * this node. The message's slices are valid during the call. */
    void (*on_message)(void *arg, uint16_t member, uint16_t worker, const struct msg *m);
    /* Likewise for the content of a GROUP message. -ERR_FORMAT drops the connection. NULL: it is ignored. */
    int (*on_group)(void *arg, uint16_t member, uint16_t worker, struct slice message);
    /* Messages about these keys, at most LIMIT_PREFETCH, come next. May be NULL. */
    void (*prefetch)(void *arg, const struct slice *keys, uint32_t count);
    /* Likewise for a sibling's messages, which name their keys' positions. */
    void (*prefetch_at)(void *arg, const struct position *positions, uint32_t count);
    /* What was sent to this worker and is not answered yet will not be answered. Called at most once
     * for each thing sent. The worker may be reachable (again) already. */
    void (*on_down)(void *arg, uint16_t member, uint16_t worker);
    /* This worker says nothing, and is not reachable until it does. What it was sent may still be answered; if its
     * connection ends first, on_down follows. */
    void (*on_silent)(void *arg, uint16_t member, uint16_t worker);
    /* Asked before anything queued leaves, wherever in a turn that is: does what it tells of survive
     * this process? false: all but GROUP and PUBSUB messages stay queued until the next turn. NULL: always. */
    bool (*may_leave)(void *arg);
};

struct link_set_conf {
    struct node_id self;
    char cluster[LIMIT_NAME];
    char secret[LIMIT_NAME * 2];    /* empty: peers prove nothing */
    char alternate[LIMIT_NAME * 2]; /* a second secret that is accepted; may be empty */
    uint16_t worker;                /* own index */
    uint16_t workers;               /* of this node */
    struct protocol_range protocol; /* zeros: what this build speaks */
    uint64_t incarnation;           /* of this process */
    uint32_t peer_timeout_ms;       /* 0: 500 */
    uint32_t remote_timeout_ms;     /* 0: four times as much */
    uint32_t idle_ms;               /* 0: idle links stay open */
    int listen_fd;           /* peer port, non-blocking, listening; stays the caller's; or -1 */
    const char *runtime_dir; /* mailboxes and gossip.sock; NULL: neither */
    struct tls_context *tls; /* see link_set_set_tls() */
    const int *wake_fd;      /* eventfd of each worker [workers]; NULL without mailboxes */
    struct worker_seg *seg;  /* own segment, open for writing: mailboxes live on it; borrowed */
};

/* Plain counts since the start. */
struct link_set_stats {
    uint64_t sent, received;           /* messages, mailboxes included */
    uint64_t mail_sent, mail_received; /* of these, through mailboxes */
    uint64_t bytes_out, bytes_in;      /* TCP */
    uint64_t writes;                   /* write calls that carried bytes_out */
    uint64_t connects, accepts;        /* handshakes finished */
    uint64_t downs;                    /* verdicts "down" */
    uint64_t dropped_format;           /* connections dropped for malformed bytes */
    uint64_t dropped_handshake;        /* wrong cluster, version, proof, receiver, or too slow */
    uint64_t backed_up;                /* sends refused with -ERR_BUSY */
    uint64_t reconnects;               /* local `connects` of a permanent or failed link */
    uint64_t closed_idle, pings;
    uint32_t links_up, links_known; /* outgoing, now; known: also those that are not up */
    uint32_t links_ready;           /* permanent, up, and to a local member with no broken link */
    uint32_t remote_links_ready;    /* the same for the members of other data centres */
    uint64_t remote_bytes_out, remote_bytes_in; /* their part of bytes_out and bytes_in */
    uint32_t
        links_older; /* of those that are up: they speak an older protocol version than we could */
};

/* The links to one data centre. */
struct link_site_stats {
    uint64_t bytes_out, bytes_in; /* since it has been in the view */
    uint32_t round_trip_us;       /* to its nearest node; 0: none is reachable */
};

/* Watches, a timer and a hook go into the loop. conf is copied, except runtime_dir and wake_fd, which are
 * borrowed for the life of the set.
 * -ERR_NOMEM, -ERR_IO; mailbox errors as in shm/mailbox.h. */
int link_set_open(struct link_set **out, const struct link_set_conf *conf,
                  const struct link_set_events *events, struct loop *loop);

/* Close everything; no callbacks. The loop must not turn again: its hooks live as long as it. */
void link_set_close(struct link_set *s);

/* From now on connections to and from other nodes begin with a TLS handshake; NULL: they are plain.
 * Borrowed until the next call; those that are open keep what they have. */
void link_set_set_tls(struct link_set *s, struct tls_context *tls);

/* Handshakes from now on prove `secret`, and accept a proof of either. `alternate` may be empty. Both are copied. */
void link_set_set_secrets(struct link_set *s, const char *secret, const char *alternate);

/* Close the links to the remote members whose index this view changes. Call it while the old view is still in force: on_down
 * has the old indices, and nothing that is sent with a new index can reach the member that had it before. */
void link_set_prepare_view(struct link_set *s, const struct ring_view *view);

/* A new ring view, borrowed during the call. Permanent links to new members connect; links to slots
 * whose member, address or port changed are closed (on_down) and made anew. */
void link_set_set_view(struct link_set *s, const struct ring_view *view);

/* Encode a message for a worker of a member; written before the loop sleeps. -ERR_UNAVAILABLE: it is down,
 * not in the view, speaks a version that does not know this message, or is about to end and this is a PUT; nothing is sent; -ERR_BUSY: its output is backed up; -ERR_LIMIT: longer than
 * a frame may be. A worker cannot send to itself (assertion). */
int link_set_send(struct link_set *s, uint16_t member, uint16_t worker, const struct msg *m);

/* Can a message go to this worker without opening a link? */
bool link_set_connected(const struct link_set *s, uint16_t member, uint16_t worker);

/* Write the queued GROUP messages for other nodes now. No callback is called. */
void link_set_write_groups(struct link_set *s);

/* Let the local workers see what has been sent to them, before this iteration ends. It calls no event but may_leave. */
void link_set_push_mail(struct link_set *s);

/* The bytes of PUBSUB messages, or of GROUP messages, that wait for this worker. */
size_t link_set_pubsub_backlog(const struct link_set *s, uint16_t member, uint16_t worker);
size_t link_set_group_backlog(const struct link_set *s, uint16_t member, uint16_t worker);

/* Is it worth sending to? True for a link that is up, or that has yet to open. */
bool link_set_reachable(const struct link_set *s, uint16_t member, uint16_t worker);

/* Is it unreachable only because its own link to this worker, which carries its answers, has failed? */
bool link_set_mute(const struct link_set *s, uint16_t member, uint16_t worker);

/* When a backlog of bytes to or from this worker was last seen to move, or 0. A request or its answer may be in it. */
uint64_t link_set_saturated_us(const struct link_set *s, uint16_t member, uint16_t worker);

struct link_segments {
    uint32_t sent, lost;
};

/* The TCP segments on the link to the member's partner worker since the last call. One system call, if it was used. */
struct link_segments link_set_take_segments(struct link_set *s, uint16_t member);

/* Does it answer? Not if it is unreachable, has ended, or was asked for a sign of life (link_set_doubt()) and
 * has let more than a round trip pass. */
bool link_set_answers(const struct link_set *s, uint16_t member, uint16_t worker);

/* The longest recent round trip to a node, from PINGs and handshakes. 0 if none has been measured, or if the node is lost. */
uint32_t link_set_round_trip_us(const struct link_set *s, uint16_t member);

/* Has this node ended, or told that it is about to, and not come back? Its supervisor listens for all of its workers as
 * long as it runs. So all who can reach its machine know at once; of a machine that has gone nobody does. */
bool link_set_ended(const struct link_set *s, uint16_t member);

/* The same, unless a firewall may be what refuses the connections. A firewall resets the open ones or lets them time out, but
 * the host of a process that exits closes them with a FIN. */
bool link_set_exited(const struct link_set *s, uint16_t member);

/* Are all workers of another node unreachable? */
bool link_set_lost(const struct link_set *s, uint16_t member);

/* Send a PING to another node, unless one went out a moment ago. Its failure then shows without the wait for a
 * heartbeat. While a caller does that often, link_set_just_heard() is true of a node that runs. */
void link_set_probe(struct link_set *s, uint16_t member);
bool link_set_just_heard(const struct link_set *s, uint16_t member);

/* Has this sibling ended, or not begun yet? What is sent to it waits for its successor. */
bool link_set_awaits(const struct link_set *s, uint16_t worker);

/* It has not answered a request in time: ask at once whether it is there, so that its link is given up
 * the sooner if it is not. A sibling is asked as well, but never given up: that is for the supervisor. */
void link_set_doubt(struct link_set *s, uint16_t member, uint16_t worker);

/* The supervisor says that a sibling runs (again): its mailboxes start anew; what was in flight to
 * an earlier incarnation is reported by on_down. */
void link_set_sibling_up(struct link_set *s, uint16_t worker, uint64_t incarnation);

/* The supervisor says that a sibling died: what was in flight to it is reported by on_down; what is
 * sent from now on waits for its successor. */
void link_set_sibling_down(struct link_set *s, uint16_t worker);

/* This worker is about to end: workers of other nodes hear of it and give it no more writes to coordinate,
 * because the outcome of one that it does not come to would be unknown. What they have sent before they
 * heard comes still, and everything else goes on. */
void link_set_leave(struct link_set *s);

/* Have all of them said that they have heard of it, after the last write that they gave?
 * Other data centres give it no writes to coordinate, and are not waited for. */
bool link_set_left(const struct link_set *s);

/* Is everything that was sent in the hands of the system, or lost? What is not ends with this process. */
bool link_set_flushed(const struct link_set *s);

void link_set_stats(const struct link_set *s, struct link_set_stats *out);

/* `site` is an index of the newest view. */
struct link_site_stats link_set_site_stats(const struct link_set *s, uint8_t site);

/* Send a message to this node's gossipd. It is lost if gossipd is far behind. */
struct control;
void link_set_tell_gossipd(struct link_set *s, const struct control *c);

#endif
