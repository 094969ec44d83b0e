/* The progress of the copy that this node receives. See incoming.h. */
#include "antientropyd/incoming.h"

#include "antientropyd/antientropyd.h"
#include "base/err.h"
#include "base/number.h"
#include "base/row_batch.h"

static bool is_receiving(const struct antientropyd *a, uint32_t p)
{
    const struct vnode_info *v = &a->vnodes.info[p];

    return v->peer_count > 0 && !v->surplus &&
           (v->standing != STANDING_WHOLE ||
            (a->view.phase[p] == RING_MOVING && change_needs_ms(a, p) != 0));
}

/* Sizes count uncompressed bytes. */
static size_t plain_bytes(struct slice batch)
{
    struct row_batch rows;

    return row_batch_open(&rows, batch) == 0 ? rows.plain_bytes : 0;
}

void incoming_note_message(const struct session *s, const struct repair *m)
{
    struct incoming *in = &s->owner->vnodes.info[s->partition].incoming;
    size_t bytes = m->kind == REPAIR_PULLED ? m->u.PULLED.objects.len
                   : m->kind == REPAIR_PUSH ? m->u.PUSH.objects.len
                   : m->kind == REPAIR_ROWS ? plain_bytes(m->u.ROWS.batch)
                                            : 0;

    if (!is_receiving(s->owner, s->partition))
        return;
    /* Sizes include the layout of each file, so only the first difference is a useful estimate. */
    if (m->kind == REPAIR_OPENED && (m->u.OPENED.flags & EXCHANGE_WHOLE) != 0 && !in->has_size) {
        in->has_size = true;
        in->left_bytes = m->u.OPENED.bytes - min_u64(m->u.OPENED.bytes, s->vnode.bytes);
    }
    in->is_flowing |= bytes > 0;
    in->done_bytes += bytes;
    in->left_bytes -= min_u64(in->left_bytes, bytes);
}

void incoming_note_end(const struct session *s, bool agreed)
{
    struct incoming *in = &s->owner->vnodes.info[s->partition].incoming;

    /* -ERR_BUSY: the workers are still transferring the pages of a large collection. */
    in->interruptions += in->is_flowing && !agreed && exchange_error(s->exchange) != -ERR_BUSY;
    in->is_flowing = false;
    if (agreed && (exchange_theirs_flags(s->exchange) & EXCHANGE_WHOLE) != 0) {
        in->done_bytes += in->left_bytes; /* such as those pages */
        in->left_bytes = 0;
    }
}

void incoming_publish(struct antientropyd *a)
{
    uint64_t done = 0, left = 0, interruptions = 0, pending = 0, sized = 0, sized_pending = 0;
    uint64_t sized_bytes = 0, unsized_done = 0;

    for (uint32_t p = 0; p < a->vnodes.partitions; p++) {
        const struct incoming *in = &a->vnodes.info[p].incoming;

        done += in->done_bytes;
        interruptions += in->interruptions;
        sized += in->has_size;
        sized_bytes += in->has_size ? in->done_bytes + in->left_bytes : 0;
        if (!is_receiving(a, p))
            continue;
        pending++;
        sized_pending += in->has_size;
        unsized_done += in->has_size ? 0 : in->done_bytes;
        left += in->left_bytes;
    }
    /* This process learns the state of a replica only in its first session. */
    pending = max_u64(pending, antientropyd_sum_workers(a, CTR_store_not_whole));
    /* A session that the source has opened tells no size. Such a partition counts as an average one. */
    uint64_t unsized_bytes = sized > 0 ? (pending - sized_pending) * (sized_bytes / sized) : 0;

    left += unsized_bytes - min_u64(unsized_bytes, unsized_done);
    for (uint32_t p = 0; pending == 0 && p < a->vnodes.partitions; p++)
        a->vnodes.info[p].incoming = (struct incoming){0};
    counter_set(a->counters, CTR_repair_copy_done_bytes, pending > 0 ? done : 0);
    counter_set(a->counters, CTR_repair_copy_left_bytes, left);
    counter_set(a->counters, CTR_repair_copy_restarts, pending > 0 ? interruptions : 0);
    counter_set(a->counters, CTR_repair_copy_partitions, pending);
}
