/* The order of requests of one key in one pipeline. Requests of a connection are under way side by
 * side, and may be coordinated by different nodes; a client that sends SET and then GET of one key in
 * one go still wants its own value, and one that sends GET and then SET not yet the new one. So a read
 * waits for the writes of its key that the same connection has sent before, and a write for the reads.
 * Writes are stamped in the order in which they come to their coordinator, so one waits for those before it only if it
 * would go to another. Reads of the same key disturb nobody.
 *
 * A request that waits is copied, and what is behind it goes on, unless it is of the same key: so the
 * writes of a long pipeline are made durable together, however many reads are between them. Its turn
 * comes at the end of the turn of the loop in which the last request before it has been answered.
 *
 * A write that depends on the old value waits for a read at its coordinator (core/available/coord/coord_rmw.h), where others could
 * overtake it. So it runs alone, or in a batch with the requests behind it (update_batch.h).
 *
 * Connections that update the same key also share batches. Such an update counts as running for its connection, and waits for
 * the end of the turn in a *shared* queue, which belongs to no connection.
 *
 * Bounds: whatever waits has its place among the requests of the worker's clients, and all copies
 * together take LIMIT_CLIENT_WAITING. Where there is no room, the connection stops until it has its
 * answers. Used by workers; one thread. */
#ifndef CLOCKWISE_WORKERS_KEY_ORDER_H
#define CLOCKWISE_WORKERS_KEY_ORDER_H

#include "core/limits.h"
#include "core/proto/msg.h"
#include "ipc/loop.h"
#include "workers/client/conn.h"

#define KEY_ORDER_BUCKETS (2 * LIMIT_CLIENT_REQUESTS)
#define KEY_ORDER_SHARED  LIMIT_CLIENT_REQUESTS
#define KEY_ORDER_RECENT  64

struct call;
struct key_wait;

/* A key of which requests of one connection are under way, or wait. Those under way are either reads or
 * writes. */
struct key_use {
    uint64_t conn_id, hash;
    uint32_t running;
    uint32_t coordinator; /* of the writes among them */
    uint16_t next;        /* in its bucket, or free */
    bool writing;
    bool in_turn;                  /* in the connection's list */
    struct key_wait *first, *last; /* what waits, oldest first */
    struct key_use *next_turn;
};

/* Of all connections of a worker. All zero: nothing is under way. Keys are named by their place in `use`;
 * 0 is none. */
struct key_order {
    uint16_t bucket[KEY_ORDER_BUCKETS];
    /* the key of a request, by its place in the pending table */
    uint16_t of[LIMIT_CLIENT_REQUESTS + PENDING_FOR_GROUPS];
    uint16_t free, taken;
    size_t bytes;                   /* that copies take */
    struct key_waits orphans;       /* writes of closed connections, and shared queues */
    struct loop_timer orphan_timer; /* armed while one of them may start */
    struct buf batch;               /* scratch space of update_batch.c */
    uint64_t round;                 /* of the shared queues that still take updates */
    struct key_update {
        uint64_t hash, conn_id;
    } recent[KEY_ORDER_RECENT]; /* the last updates, by the hash of their key */
    struct key_use use[LIMIT_CLIENT_REQUESTS + KEY_ORDER_SHARED + 1];
};

/* Give a request of p's to the engine, or keep it until its turn comes; its answer comes through
 * key_order_reply() in any case. What the engine says if it does not take it, or -ERR_AGAIN: it must wait
 * and cannot be kept. */
int key_order_get(const struct call *call, struct pending *p, uint64_t token,
                  const struct msg_GET *get);
/* A read that must cover a context is never kept. */
int key_order_get_after(struct conn *conn, uint64_t token, const struct msg_GET *get,
                        struct slice context);
int key_order_put(const struct call *call, struct pending *p, uint64_t token,
                  const struct msg_PUT *put);
/* For a PUT_UPDATE. */
int key_order_update(const struct call *call, struct pending *p, uint64_t token,
                     const struct msg_PUT *put);

/* Continue a read with a query (core/available/coord/coord_query.h), at the end of the turn. Call it in p->answer, which later gets that
 * answer too. `object` and `request` must last until then. 0 or -ERR_NOMEM.
 *
 * The replica uses its newest state, so the query precedes all that waits for its key. If the last answer was that of another key,
 * a write may have left already. So a read of several keys must delay all later writes of its connection. */
int key_order_query(struct pending *p, struct slice key, struct slice object, struct slice request);
void key_order_delay_writes(struct conn *conn);
void key_order_allow_writes(struct conn *conn);

/* The coordinator's answer to a token: that of a client's request, of a batch of updates, or of a share of reads. Unknown
 * tokens are ignored. */
void key_order_reply(struct clients *c, uint64_t token, const struct coord_reply *answer);

/* The request of this token is not under way any more: answered, or not taken. */
void key_order_ended(struct clients *c, uint64_t token);

/* Give the engine those requests whose turn has come. Returns false if it takes no more now: try again.
 * What could be answered with more than the client may leave unread stays for the next call. */
bool key_order_go_on(struct conn *conn);

/* The connection has gone, and its replies are nobody's. Writes that wait are still carried out, in their
 * order; reads are forgotten. */
void key_order_leave(struct conn *conn);

/* The worker exits: drop the writes of closed connections that still wait. */
void key_order_close(struct clients *c);

#endif
