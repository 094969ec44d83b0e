/* The lanes of a link's output. Runs in a worker. */
#include "workers/link/link_queue.h"

#include "base/check.h"
#include "base/err.h"
#include "base/varint.h"
#include "core/limits.h"
#include "ipc/frame.h"

#define RUN_BYTES (256u << 10) /* a run ends with the frame that reaches this size */

static_assert(LIMIT_GROUP_MESSAGE + 64 <= LIMIT_FRAME, "a group's message fits into a frame");

static size_t limit_of(const struct msg *m)
{
    switch (m->kind) {
    case MSG_GET_DONE:
    case MSG_READ_DONE:
    case MSG_COMPARED:
    case MSG_PUT_DONE:
    case MSG_MERGED:
    case MSG_QUERY_DONE:
    case MSG_PAGES:
        return LIMIT_LINK_ANSWERS;
    case MSG_GROUP: /* small messages must not crowd out the largest */
        return LIMIT_LINK_OUTPUT + m->u.GROUP.message.len;
    default:
        return LIMIT_LINK_OUTPUT;
    }
}

int link_queue_append(struct link_queue *q, enum link_lane lane, const struct msg *m,
                      int (*encode)(struct buf *out, const struct msg *m))
{
    struct buf *out = &q->lane[lane];

    out->limit = limit_of(m);
    int rc = buf_len(out) < out->limit ? encode(out, m) : -ERR_LIMIT;

    return rc == -ERR_LIMIT && buf_len(out) > 0 ? -ERR_BUSY : rc;
}

static size_t run_of(const struct buf *lane)
{
    size_t run = 0;

    if (buf_len(lane) <= RUN_BYTES)
        return buf_len(lane);
    while (run < RUN_BYTES)
        run += FRAME_HEADER + load_le32(buf_head(lane) + run);
    ASSERT(run <= buf_len(lane));
    return run;
}

struct slice link_queue_next(struct link_queue *q, bool main_may_leave)
{
    for (unsigned step = 1; q->run == 0; step++) {
        enum link_lane lane = (q->current + step) % LINK_LANES;

        if (step > LINK_LANES)
            return (struct slice){0};
        if (buf_len(&q->lane[lane]) > 0 && (lane != LINK_LANE_MAIN || main_may_leave)) {
            q->current = lane;
            q->run = run_of(&q->lane[lane]);
        }
    }
    return slice_of(buf_head(&q->lane[q->current]), q->run);
}

void link_queue_consume(struct link_queue *q, size_t bytes)
{
    ASSERT(bytes <= q->run);
    buf_consume(&q->lane[q->current], bytes);
    q->run -= bytes;
}

void link_queue_shrink(struct link_queue *q, size_t keep)
{
    for (int lane = 0; lane < LINK_LANES; lane++)
        buf_shrink(&q->lane[lane], keep);
}

void link_queue_clear(struct link_queue *q)
{
    for (int lane = 0; lane < LINK_LANES; lane++)
        buf_free(&q->lane[lane]);
    *q = (struct link_queue){0};
}
