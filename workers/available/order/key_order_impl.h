/* What key_order.c and update_batch.c share. */
#ifndef CLOCKWISE_WORKERS_KEY_ORDER_IMPL_H
#define CLOCKWISE_WORKERS_KEY_ORDER_IMPL_H

#include "workers/available/order/key_order.h"

/* A request that waits. The bytes that it names are behind it. */
struct key_wait {
    struct key_wait *next;
    struct pending *pending;
    uint64_t token;
    size_t size;
    bool write;
    bool is_query;        /* these come first in their queue */
    bool in_batch;        /* its batch is in flight */
    uint16_t batch_limit; /* the most requests of a batch that begins with it */
    struct slice request; /* its command as a data request; empty if it cannot join a batch */
    union {
        struct msg_GET get;
        struct msg_PUT put;
        struct {
            struct slice object, request; /* borrowed */
        } query;
    };
    uint8_t bytes[];
};

static inline bool key_wait_is_update(const struct key_wait *w)
{
    return w->write && w->put.op == PUT_UPDATE;
}

/* Answer the first request that waits for a key, and free it. */
void key_order_answer_first(struct clients *c, struct key_use *use,
                            const struct coord_reply *answer);

/* The key's batch is no longer in flight. */
void key_order_end_batch(struct clients *c, struct key_use *use);

#endif
