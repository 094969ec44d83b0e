/* How far the replicas that this node takes over or keeps in a ring change have come: whole, and sure. Said in
 * repair.seg, announced by gossipd. The steps are explained in core/ring/ring_change.h. Runs in
 * antientropyd. */
#include "antientropyd/antientropyd.h"

#include "base/clock.h"
#include "base/log.h"
#include "core/ring/ring_change.h"

/* The list that is being left, and the one that takes its place, whoever of the two reads go to by now. */
static const struct ring_walk *old_list(const struct antientropyd *a, uint32_t p)
{
    return a->view.phase[p] >= RING_SWITCHED ? &a->index.other[p] : &a->index.walk[p];
}

static const struct ring_walk *next_list(const struct antientropyd *a, uint32_t p)
{
    return a->view.phase[p] >= RING_SWITCHED ? &a->index.walk[p] : &a->index.other[p];
}

/* Does the partition move, with this node in its next list? */
static bool is_kept(const struct antientropyd *a, uint32_t p)
{
    return a->view.self != RING_NO_OWNER && a->index.other[p].count > 0 &&
           ring_walk_primary(next_list(a, p), a->view.self) >= 0;
}

/* Does the change wait for this replica? It does for all that are new; for the others where a new one is
 * faulty, for whom they have to make up. */
static bool is_waited_for(const struct antientropyd *a, uint32_t p)
{
    const struct ring_walk *old = old_list(a, p), *next = next_list(a, p);
    struct ring_quorum quorum;

    if (!is_kept(a, p))
        return false;
    conf_ring_quorum(&a->conf, &quorum);
    if (ring_change_is_new(old, next, &quorum, a->view.self))
        return true;
    for (uint8_t i = 0; i < next->primaries; i++)
        if (a->view.members[next->member[i]].state == MEMBER_FAULTY &&
            ring_change_is_new(old, next, &quorum, next->member[i]))
            return true;
    return false;
}

static bool is_filled(const struct antientropyd *a, uint32_t p, uint64_t since_ms)
{
    struct ring_quorum quorum;

    conf_ring_quorum(&a->conf, &quorum);
    return horizon_filled(&a->vnodes.info[p].taken, &a->view, old_list(a, p), next_list(a, p),
                          &quorum, since_ms);
}

uint64_t change_needs_ms(const struct antientropyd *a, uint32_t partition)
{
    uint8_t step = a->copied.step[partition], phase = a->view.phase[partition];

    if (!is_waited_for(a, partition))
        return 0;
    if (phase == RING_MOVING && step < STEP_WHOLE)
        return a->change_since_ms;
    return phase == RING_FENCED && step < STEP_SURE ? a->vnodes.info[partition].fenced_ms : 0;
}

void change_view(struct antientropyd *a)
{
    const struct ring_view *v = &a->view;
    uint64_t after_all_exchanges_ms = remote_note_time(&a->remote, clock_wall_ms());

    if (a->copied.epoch != v->epoch || !node_id_equal(&a->copied.proposer, &v->proposer)) {
        memset(&a->copied, 0, sizeof a->copied);
        a->copied.epoch = v->epoch;
        a->copied.proposer = v->proposer;
        a->change_since_ms = after_all_exchanges_ms;
        for (uint32_t p = 0; p < a->vnodes.partitions; p++) {
            struct vnode_info *i = &a->vnodes.info[p];

            i->fenced_ms = 0;
            i->hurried = false;
        }
        repair_seg_publish_copied(&a->repair, &a->copied);
    }
    for (uint32_t p = 0; p < a->vnodes.partitions; p++) {
        struct vnode_info *i = &a->vnodes.info[p];

        if (v->phase[p] < RING_FENCED) {
            i->fenced_ms = 0;
            i->hurried = false;
        }
        if (v->phase[p] < RING_FENCED)
            continue;
        if (i->fenced_ms == 0)
            i->fenced_ms = after_all_exchanges_ms;
        if (i->hurried || !is_waited_for(a, p))
            continue;
        i->hurried = true;
        for (uint8_t k = 0; k < i->peer_count; k++) /* look once more, now */
            i->peer[k].due_us = 0;
    }
    /* Where there is nobody to agree with, nothing else would bring it about. */
    for (uint32_t p = 0; p < a->vnodes.partitions; p++)
        if (ring_change_is_lost(v, old_list(a, p)))
            change_agreed(a, p);
}

void change_agreed(struct antientropyd *a, uint32_t partition)
{
    const struct vnode_info *i = &a->vnodes.info[partition];
    uint8_t step = a->copied.step[partition];

    if (!is_waited_for(a, partition))
        return;
    if (step < STEP_WHOLE && is_filled(a, partition, a->change_since_ms))
        step = STEP_WHOLE;
    if (step < STEP_SURE && i->fenced_ms != 0 && is_filled(a, partition, i->fenced_ms))
        step = STEP_SURE;
    if (step == a->copied.step[partition])
        return;
    a->copied.step[partition] = step;
    repair_seg_publish_copied(&a->repair, &a->copied);
    if (ring_change_is_lost(&a->view, old_list(a, partition)))
        log_info(
            "partition %u: all its previous replicas were removed, so there is no data to stream",
            partition);
    else
        log_info("partition %u: %s", partition,
                 step == STEP_WHOLE ? "streaming is complete"
                                    : "caught up on the writes made during streaming");
}

void change_received(struct antientropyd *a, uint32_t partition, uint64_t keys, uint64_t bytes)
{
    if (a->index.other[partition].count == 0 || keys == 0)
        return;
    a->copied.keys += keys;
    a->copied.bytes += bytes;
    repair_seg_publish_copied(&a->repair, &a->copied);
}
