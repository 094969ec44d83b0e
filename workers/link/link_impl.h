/* Shared between the files of workers/link/link_*.c and nobody else. */
#ifndef CLOCKWISE_WORKERS_LINK_IMPL_H
#define CLOCKWISE_WORKERS_LINK_IMPL_H

#include "base/buf.h"
#include "base/log.h"
#include "ipc/frame.h"
#include "ipc/msg_codec.h"
#include "ipc/wire.h"
#include "shm/mailbox.h"
#include "workers/link/link_queue.h"
#include "workers/link/link_round_trip.h"
#include "workers/link/link_set.h"

#include <sys/queue.h>

#define LINK_NONCE      16
#define LINK_RETRY_MIN  10000u /* microseconds; doubles up to the next */
#define LINK_RETRY_MAX  1000000u
#define LINK_GRACE      2000000u /* a new link may be turned away for so long */
#define LINK_HELLO_TIME 2000000u /* a handshake that takes longer is given up */
#define LINK_SILENT_MAX 1500000u /* so long a silent connection stays open */
#define LINK_DOUBT      10000u   /* one that runs answers a PING in less, plus the round trip */
#define LINK_STRANGERS  128      /* accepted connections that have not proved anything yet */
#define LINK_TICK       25000u   /* deadlines are multiples of this, so that links share wake-ups */
#define LINK_READ_BYTES (256u << 10)

/* ---- an outgoing connection: everything that this worker says to one worker of another node ---- */

enum link_state {
    LINK_WAITING,    /* not connected; tries again at retry_at_us */
    LINK_CONNECTING, /* and the TLS handshake, if there is one */
    LINK_GREETING,   /* HELLO sent, the answer is awaited */
    LINK_UP
};

/* A link that is not permanent exists only while it is in use:
 *
 *   none --send--> parked --end of the iteration--> connecting --> up --idle--> closing --PONG--> parked --> none
 *
 * What is sent to a closing link waits for the next connection, which begins after the PONG. So the order holds. */
struct link {
    struct link_set *set;
    struct link_member *member;
    uint16_t worker;
    uint8_t protocol; /* that both speak; 0: no link to this node has connected yet */
    enum link_state state;
    bool permanent; /* core/ring/pairing.h */
    bool parked;    /* LINK_WAITING, but only for something to send */
    bool closing;   /* LINK_UP, and the last frame of this connection has been sent */
    bool failed;    /* down since it was last up: not worth sending to */
    bool silent;    /* failed, but the connection and the queue are kept */
    bool broken;    /* a connection has failed, and no later one has come up */
    bool ever_up;   /* since made_us */
    bool mute;    /* its last PONG said that it cannot answer, and nothing has come from it since */
    bool refused; /* nobody listens there */
    bool awaits_fin; /* that worker has closed no connection since the last handshake */
    bool leaving;    /* it is about to end: no more writes are given to it to coordinate */
    bool queued;     /* in set->dirty */
    bool asked;      /* something that it answers has been sent since waiting_us was 0 */
    struct loop_timer timer;
    struct wire wire;
    struct loop_watch watch;
    struct link_queue out;
    struct buf hello; /* handshake bytes, before everything in out */
    struct frame_reader in;
    uint8_t nonce[LINK_NONCE];
    uint64_t retry_at_us, retry_us;
    uint64_t made_us;      /* when it ceased to be parked */
    uint64_t used_us;      /* the last message in either direction, other than a PING */
    uint64_t checked_us;   /* when the timer last ran */
    uint64_t begun_us;     /* of the handshake's current step */
    uint64_t heard_us;     /* anything from that worker, on any connection */
    uint64_t raft_us;      /* its last group message, which does not show that it serves requests */
    uint64_t waiting_us;   /* first thing sent since then; 0: nothing */
    uint64_t pinged_us;    /* last PING */
    uint64_t doubted_us;   /* since when it is doubted, 0: it is not */
    uint64_t saturated_us; /* see link_set_saturated_us() */
    struct link_segments taken; /* of this connection, by link_set_take_segments() */
    bool written;               /* since then */
    struct link *next_dirty;
};

/* ---- another node ---- */

struct link_member {
    struct link_set *set;
    struct node_id id;
    uint16_t index; /* in the newest view */
    uint8_t site;   /* likewise; 0: in this data centre */
    char address[LIMIT_ADDR];
    uint16_t port;    /* of its worker 0 */
    uint16_t workers; /* 0 for this node and for members that have left */
    struct round_trip round_trip;
    struct link **links;           /* [workers]; NULL: no link */
    uint16_t partner, scout;       /* the workers that are watched: see link_member.c */
    uint16_t permanent_up, broken; /* numbers of links */
    uint8_t protocol;              /* of the last handshake */
    bool lost;                     /* its workers without a link are unreachable */
    bool down;                     /* if lost: not merely silent; on_down has been called */
};

/* ---- an accepted connection: everything that one worker of another node says to this one ---- */

struct inlink {
    struct link_set *set;
    struct wire wire;
    char address[LIMIT_ADDR]; /* of the caller, for the log */
    struct loop_watch watch;
    struct frame_reader in;
    struct buf out; /* HELLO and PONG */
    bool known;     /* it has proved who it is */
    struct node_id node;
    uint16_t worker;
    uint64_t incarnation;
    uint16_t member; /* its index when it was last looked up */
    bool heard;      /* that this worker is about to end */
    bool closing;    /* the caller has sent its last frame */
    uint8_t nonce[LINK_NONCE], their_nonce[LINK_NONCE];
    bool greeted;
    uint64_t report_us; /* of the next progress report; 0: the last read ended with a whole frame */
    struct loop_timer timer; /* of the handshake */
    LIST_ENTRY(inlink) in_set;
};

/* ---- a sibling of this node ---- */

struct mail_link {
    /* Free space in the ring. Frames of the main lane are built there, up to `next`, and committed at the
     * end of the iteration. While it holds any, that lane of `out` is empty. */
    uint8_t *start, *next, *end;
    struct link_queue out;
    struct buf partial;  /* an incoming frame that is split by the end of the ring, or is larger */
    bool is_due;         /* listed in mail_due */
    bool unmapped;       /* its segments could not be mapped: try again */
    uint64_t doubted_us; /* as of a link */
    bool down; /* dead or not heard of yet, and no successor known: `out` is kept for that one */
};

/* ---- a data centre ---- */

struct link_site {
    uint64_t id;
    uint64_t bytes_out, bytes_in;
};

struct link_set {
    struct link_set_conf conf;
    struct link_set_events events;
    struct loop *loop;
    struct tls_context *tls; /* of new connections; NULL: plain */
    struct link_set_stats stats;
    struct log_limit
        refusal_log[2]; /* failed handshakes: [0] of links that we make, [1] of accepted ones */

    uint8_t in_force;       /* the protocol version of the newest view */
    uint16_t self, members; /* of the newest view; self RING_NO_OWNER: none yet */
    struct link_member member[LIMIT_MEMBERS];
    struct link_site site[LIMIT_DATACENTERS];
    struct link *dirty;
    bool held; /* the last answer of events.may_leave was false */

    struct loop_watch listener;
    LIST_HEAD(, inlink) inlinks;
    uint32_t strangers;
    bool leaving; /* this worker is about to end */

    struct mailbox_out *mail_out;
    struct mailbox_in *mail_in;
    struct mail_link sibling[LIMIT_WORKERS];
    struct loop_watch wake_watch;
    uint16_t mail_due[LIMIT_WORKERS]; /* the siblings that have unsent frames */
    uint32_t mail_due_count;
    size_t mail_ring_bytes;
    struct loop_timer mail_retry;

    struct loop_hook hook;
    int gossip_fd;
};

/* link_set.c */
bool link_set_may_leave(struct link_set *s);
/* Set the socket options of a new connection, in either direction. */
void link_set_tune(const struct link_set *s, int fd, bool remote);
int link_set_deliver(struct link_set *s, uint16_t member, uint16_t worker, const struct msg *m);

/* link_out.c */
struct link *link_out_new(struct link_member *m, uint16_t worker); /* parked; NULL without memory */
void link_out_free(struct link *l);                                /* no callback */
void link_out_connect(struct link *l);
int link_out_send(struct link *l, const struct msg *m);
void link_out_queue(struct link *l); /* have it flushed at the end of the turn */
void link_out_flush(struct link *l);
void link_out_expect(struct link *l); /* that worker has just called: it is there */
void link_out_fail(struct link *l);   /* close, tell of it, try again later */
void link_out_heard(struct link *l);  /* it has said something, on whatever connection */
void link_out_doubt(struct link *l);
void link_out_probe(struct link *l); /* send a PING if it is up */
void link_out_retry(struct link *l); /* end its backoff */
/* An upgrade has ended without a restart, so all links speak this version, whatever their handshakes said. */
void link_out_raise_protocol(struct link_set *s, uint8_t version);

/* link_member.c */
void link_member_open(struct link_member *m, const struct member *from);
void link_member_close(struct link_member *m); /* no callback */
/* The link to a worker, which is created if there is none. NULL without memory. */
struct link *link_member_link(struct link_member *m, uint16_t worker);
/* Must this link stay although it is idle? */
bool link_member_needs(const struct link_member *m, const struct link *l);
/* How long a worker of this node may leave something unanswered. */
uint64_t link_member_timeout_us(const struct link_member *m);
void link_member_count_bytes(const struct link_member *m, uint64_t out, uint64_t in);
void link_member_scout(struct link_member *m); /* the partner is in trouble */
void link_member_judge(struct link_member *m); /* is the node lost? */
void link_member_failed(struct link_member *m, const struct link *l);
void link_member_retry(struct link_member *m); /* the node is back: reconnect its broken links */
bool link_member_ended(const struct link_member *m);

/* link_in.c */
int link_in_listen(struct link_set *s);
void link_in_close_all(struct link_set *s);
/* A worker is gone: take in what it has still said. */
void link_in_last_words(struct link_set *s, const struct node_id *node, uint16_t worker);

/* link_mail.c */
int link_mail_open(struct link_set *s);
void link_mail_close(struct link_set *s);
int link_mail_send(struct link_set *s, uint16_t worker, const struct msg *m);
void link_mail_doubt(struct link_set *s, uint16_t worker);
bool link_mail_flushed(const struct link_set *s);
bool link_mail_before_sleep(struct link_set *s, bool may_leave);
void link_mail_after_sleep(struct link_set *s);
void link_mail_refresh(struct link_set *s, uint16_t worker);

/* link_batch.c */
struct link_batch {
    uint32_t count;
    struct msg messages[LIMIT_PREFETCH];
};
/* Decode the next frames, `most` of them. Valid as long as the frames' payloads. 1: there
 * may be more; 0: there are none; -ERR_FORMAT: what follows those in the batch is no message. */
int link_batch_read(struct link_batch *b, struct frame_reader *in, uint32_t most);
void link_batch_prefetch(const struct link_batch *b, const struct link_set *s);

/* link_hello.c: the handshake's messages and proofs. */
enum link_role { LINK_CALLER = 'C', LINK_CALLED = 'D' };
/* proof: of `role` over both nonces; the caller's nonce first. */
int link_hello_append(const struct link_set *s, struct buf *out, enum link_role role,
                      const uint8_t *caller_nonce, const uint8_t *called_nonce, uint32_t to_worker,
                      bool with_proof);
/* Is this HELLO of a worker that speaks to us rightly? -ERR_DENIED, -ERR_VERSION, -ERR_FORMAT, with a reason. */
int link_hello_check(const struct link_set *s, const struct msg_HELLO *h, const char **why);
/* Does it prove to know the secret, and is the wire bound to that proof where both nodes can do so?
 * -ERR_DENIED, with a reason. */
int link_hello_verify(const struct link_set *s, const struct msg_HELLO *h, enum link_role role,
                      const uint8_t *caller_nonce, const uint8_t *called_nonce, const char **why);

/* link_set.c */
uint16_t link_set_member(const struct link_set *s, const struct node_id *id);
void link_set_verdict(struct link_set *s, const struct node_id *node, uint16_t worker, bool up);
struct link *link_set_find(const struct link_set *s, uint16_t member, uint16_t worker);

#endif
