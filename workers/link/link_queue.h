/* The frames that wait for one stream to another worker, in three lanes. Database 0, the linearizable
 * databases and publish/subscribe have a lane each, with a limit of its own, so none fills or stops another's.
 * The lanes take turns, in runs of whole frames. Order is kept within a lane. All zero is an empty queue. */
#ifndef CLOCKWISE_WORKERS_LINK_QUEUE_H
#define CLOCKWISE_WORKERS_LINK_QUEUE_H

#include "base/buf.h"
#include "core/proto/msg.h"

enum link_lane {
    LINK_LANE_MAIN,   /* its frames wait until database 0's journal is written */
    LINK_LANE_GROUP,  /* its frames wait for nothing */
    LINK_LANE_PUBSUB, /* likewise */
    LINK_LANES
};

struct link_queue {
    struct buf lane[LINK_LANES];
    enum link_lane current; /* the lane of the last run */
    size_t run;             /* the bytes of that run that are still to be written */
};

static inline size_t link_queue_bytes(const struct link_queue *q)
{
    return buf_len(&q->lane[LINK_LANE_MAIN]) + buf_len(&q->lane[LINK_LANE_GROUP]) +
           buf_len(&q->lane[LINK_LANE_PUBSUB]);
}

static inline enum link_lane link_queue_lane(const struct msg *m)
{
    return m->kind == MSG_GROUP    ? LINK_LANE_GROUP
           : m->kind == MSG_PUBSUB ? LINK_LANE_PUBSUB
                                   : LINK_LANE_MAIN;
}

/* Append a message with `encode`, which is frame_append_msg() or frame_append_mail(). -ERR_BUSY: the lane
 * is backed up. Or the error of `encode`. */
int link_queue_append(struct link_queue *q, enum link_lane lane, const struct msg *m,
                      int (*encode)(struct buf *out, const struct msg *m));

/* The bytes to write next; empty if there are none. Without `main_may_leave`, no new run of the main lane
 * begins. Report the bytes that were written with link_queue_consume(). */
struct slice link_queue_next(struct link_queue *q, bool main_may_leave);
void link_queue_consume(struct link_queue *q, size_t bytes);

/* Free the memory of an empty lane if it is more than `keep` bytes. */
void link_queue_shrink(struct link_queue *q, size_t keep);

/* Drop all frames and free the memory. The queue stays usable. */
void link_queue_clear(struct link_queue *q);

#endif
