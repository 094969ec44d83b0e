/* One exchange under way: core/available/antientropy/exchange.h bound to a peer's connection, the own worker and a snapshot
 * of the vnode. A fixed number of them, for exchanges that this node has begun and for those that it
 * was asked for. */
#ifndef CLOCKWISE_ANTIENTROPYD_SESSION_H
#define CLOCKWISE_ANTIENTROPYD_SESSION_H

#include "antientropyd/local.h"
#include "antientropyd/peers.h"
#include "antientropyd/turn.h"
#include "antientropyd/vnodes.h"
#include "core/available/antientropy/exchange.h"

struct antientropyd;

/* Remote exchanges have sessions of their own, so that a cut holds up no local one. */
#define LOCAL_SESSIONS 128 /* begun here or by others */
#define REMOTE_CONCURRENCY                                                                         \
    32 /* begun here: each has one request in flight, and waits a round trip for it */
#define SESSIONS (LOCAL_SESSIONS + 3 * REMOTE_CONCURRENCY)

enum session_state {
    SESSION_FREE,
    SESSION_ASKING, /* the worker is asked for the state of the vnode */
    SESSION_RUNNING
};

struct session {
    struct antientropyd *owner;
    enum session_state state;
    bool ours;   /* begun here */
    bool remote; /* the peer is in another data centre */
    bool copies; /* the worker is asked for its write buffer as well */
    uint32_t partition;
    uint16_t member; /* of the view when it began */
    struct node_id peer_id;
    struct peer *peer;
    struct exchange *exchange; /* kept from one use to the next */
    void *memory;
    struct exchange_side mine;
    struct repair_STATE_DONE vnode;         /* as told at the beginning; borrowed slices none */
    struct repair_OPEN open;                /* of the other side, which has begun */
    struct exchange_progress open_progress; /* what open.progress points to */
    struct loop_timer again;                /* to ask the worker once more */
    uint64_t began_us, asked_ms, heard_us, bytes_before;
    uint64_t bytes; /* of its own messages */
    struct turn turn;
    struct overlay overlay;
};

/* Set the host's functions that read the vnode. Their argument is a session. */
void session_rows_bind(struct exchange_host *host);

/* Begin to compare a partition with a member. -ERR_AGAIN: it is being compared already; -ERR_BUSY: as many as may be are under way;
 * -ERR_UNAVAILABLE: the peer cannot be called, or the worker is away. */
int session_begin(struct antientropyd *a, uint32_t partition, uint16_t member);

/* A message of another antientropyd; as struct peers_events' on_message. */
int session_message(void *arg, struct peer *p, const struct repair *m);
/* Its connection is gone. */
void session_peer_lost(void *arg, struct peer *p);

/* Give up the exchanges with remote nodes that a new view lacks or calls faulty. */
void session_view(struct antientropyd *a);

/* Give up what has been silent for too long, and what is slow while others wait. Once a second. */
void session_tick(struct antientropyd *a);

#endif
