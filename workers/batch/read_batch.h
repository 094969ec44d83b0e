/* Pipelined reads go to the owners of their keys in batches. Used by workers; one thread.
 *
 * If a connection's input begins with a run of reads, the connection stalls, and each owner gets its share of the keys in
 * one message. When all shares are back, the commands run as usual, with all their checks, and find their
 * objects here. So no read needs a forwarded request, an ordering entry or a reply that waits for its turn.
 *
 * In the available database an owner is a worker of this node (read_share.h). In a linearizable one it is a shard's leader,
 * only GET is batched, and an object is its finished reply.
 *
 * A batch begins only while the connection has nothing in flight, so it sees the connection's earlier writes. It handles no
 * failure: the first read without an object ends the batch, and the remaining commands read for themselves. */
#ifndef CLOCKWISE_WORKERS_READ_BATCH_H
#define CLOCKWISE_WORKERS_READ_BATCH_H

#include "workers/client/call.h"

#define READ_BATCH_KEYS      256  /* in one batch */
#define READ_BATCH_IN_FLIGHT 8192 /* keys in all batches of a worker; likewise in all its shares */

/* A shard's share, as an MGET. */
struct read_batch_gets {
    uint64_t batch;
    uint16_t first; /* the index of its first read */
    uint32_t argc;
    struct slice argv[1 + READ_BATCH_KEYS];
};

/* Stalls the connection and returns true if a batch begins. `input` must then become the start of conn->in. */
bool read_batch_begin(struct conn *conn, struct slice input);

/* A share has come back. One that is late is ignored. */
void read_batch_receive(struct clients *c, const struct msg_GET_BATCH_DONE *m);
void read_batch_receive_replies(struct conn *conn, uint64_t batch, uint16_t first,
                                struct slice array);

/* database_gets.c. The outcome comes through read_batch_receive_replies(), perhaps at once. False: none will come, and the
 * connection may have been stalled for another reason. */
bool database_send_gets(struct conn *conn, const struct read_batch_gets *gets);

/* The following need conn->batch. */

bool read_batch_is_ready(const struct conn *conn);
uint64_t read_batch_started_us(const struct conn *conn);

/* The answer to the running command's read, valid until the command ends. False: it must ask the engine. */
bool read_batch_take(struct conn *conn, const struct msg_GET *get, struct coord_reply *answer);

/* As call_get(), but from conn->batch and at once. False: the batch lacks the answer, and nothing was replied. */
bool call_get_batched(struct call *call, const struct msg_GET *get, pending_answer_fn *answer,
                      int64_t arg0, int64_t arg1);

/* After each command. It may end the batch. */
void read_batch_advance(struct conn *conn);

void read_batch_end(struct conn *conn);

#endif
