/* What follows from agreements: that a vnode is whole, that its horizon may rise, that a surplus one may
 * go. And the note of when this node was in touch with others. The rules are in core/available/object/horizon.h. Runs in
 * antientropyd. */
#include "antientropyd/antientropyd.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "store/fs/data_loss.h"
#include "store/fs/touch.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
    LATE_HORIZON_MS = 3600000, /* a horizon without tombstones below it is raised when so old */
    TOUCH_FIRST_US = 10000000, /* after the start: what was noted before still counts until then */
    TOUCH_MS = 60000,
    TELL_US = 5000000,
    TOLD_US = 60000000, /* without a wrong clock, after which one is told of again */
    ALONE_US = 15000000 /* so long after the start everybody else would have been heard of */
};

static void on_done(void *arg, const struct repair *answer)
{
    (void)arg;
    (void)answer; /* what came of it shows in the next STATE */
}

void standing_note(struct antientropyd *a, uint32_t partition, uint64_t vnode, uint8_t standing)
{
    struct vnode_info *v = &a->vnodes.info[partition];

    if (v->agreed.vnode != vnode)
        vnodes_heard(v, vnode);
    v->standing = standing;
    remote_heard(&a->remote, partition, vnode, (enum standing)standing);
}

static void ask_whole(struct antientropyd *a, uint32_t p, uint64_t vnode)
{
    struct repair m = {.kind = REPAIR_SET_WHOLE, .u.SET_WHOLE = {.partition = p, .vnode = vnode}};

    if (local_ask(a->local, p, &m, on_done, NULL) == 0)
        standing_note(a, p, vnode, STANDING_WHOLE);
    a->told.made_whole = true;
    counter_add(a->counters, CTR_repair_made_whole, 1);
}

/* The stale vnode becomes incomplete, so it serves what it has, delivers its hints and takes writes again. */
static void ask_not_stale(struct antientropyd *a, uint32_t p, uint64_t vnode)
{
    struct repair m = {.kind = REPAIR_SET_WHOLE,
                       .u.SET_WHOLE = {.partition = p, .vnode = vnode, .surplus = 1}};

    local_ask(a->local, p, &m, on_done, NULL);
}

/* late: as the worker told it, or 0 (core/proto/repair.def). */
static void ask_horizon(struct antientropyd *a, uint32_t p, uint64_t vnode, uint64_t horizon,
                        uint64_t late, uint64_t synced)
{
    struct repair m = {
        .kind = REPAIR_SET_HORIZON,
        .u.SET_HORIZON = {
            .partition = p, .vnode = vnode, .horizon = horizon, .late = late, .synced = synced}};

    local_ask(a->local, p, &m, on_done, NULL);
}

static void doubt_clocks(struct antientropyd *a)
{
    a->clocks_us = clock_mono_us();
    a->clocks_ms = clock_wall_ms();
}

/* Until everybody has been compared with once more. */
bool standing_doubts_clocks(const struct antientropyd *a)
{
    return a->clocks_us != 0 &&
           clock_mono_us() - a->clocks_us <= 2000ull * a->conf.limits.repair_interval_ms;
}

void standing_clocks(struct antientropyd *a, uint32_t partition, uint64_t vnode,
                     const struct node_id *peer, enum exchange_clocks clocks)
{
    uint64_t now = clock_mono_us();
    uint16_t i = ring_find_anywhere(&a->view, peer);

    if (clocks == EXCHANGE_CLOCKS_RIGHT)
        return;
    ask_horizon(a, partition, vnode, 0, 0, 0);
    if (clocks != EXCHANGE_CLOCKS_DIFFER)
        return;
    if (a->clocks_us == 0 || now - a->clocks_us > TOLD_US)
        log_error(
            "the clocks of this node and %s differ by more than %u s: tombstones are kept until "
            "they agree; check NTP",
            i == RING_NO_OWNER ? "?" : a->view.members[i].name, HORIZON_SLACK_MS / 1000);
    doubt_clocks(a);
}

/* What was agreed on by another clock says nothing. Nor does the time at which a ring change began. */
static void watch_clock(struct antientropyd *a)
{
    if (llabs(clock_set_by_ms(&a->clock_seen)) <= HORIZON_SLACK_MS)
        return;
    doubt_clocks(a);
    a->change_since_ms = a->clocks_ms;
    remote_clock_set(&a->remote, datacenters_now());
    census_reset(&a->census);
    for (uint32_t p = 0; p < a->vnodes.partitions; p++) {
        struct vnode_info *v = &a->vnodes.info[p];

        vnodes_heard(v, v->agreed.vnode);
        if (v->fenced_ms != 0)
            v->fenced_ms = a->clocks_ms;
    }
}

static void move_horizon(struct antientropyd *a, uint32_t p, const struct repair_STATE_DONE *vnode)
{
    const struct vnode_info *v = &a->vnodes.info[p];
    uint64_t horizon = 0;
    /* A horizon is a wall time: it takes agreements of when clocks were right. */
    uint64_t since = vnode->late > a->clocks_ms ? vnode->late : a->clocks_ms;

    if (!remote_move_horizon(&a->remote, p, &v->agreed, clock_wall_ms(), since, &horizon))
        return;
    uint64_t synced = horizon + a->remote.conf.hint_age_ms;

    horizon = max_u64(census_advance(&a->census, p, horizon), vnode->horizon);
    /* Each costs a commit: not where there is nothing to purge. */
    if (horizon != 0 && (vnode->tombstones != 0 || horizon >= vnode->horizon + LATE_HORIZON_MS))
        ask_horizon(a, p, vnode->vnode, horizon, vnode->late, synced);
}

static void ask_drop(struct antientropyd *a, uint32_t p, const struct repair_STATE_DONE *vnode)
{
    struct repair m = {
        .kind = REPAIR_DROP_VNODE,
        .u.DROP_VNODE = {.partition = p, .vnode = vnode->vnode, .generation = vnode->generation}};

    if (vnode->hints != 0 || !standing_is_quiet(a, vnode) || !remote_allows_drop(&a->remote, p))
        return;
    vnodes_close(&a->vnodes, p);
    census_note_deletion(&a->census, p, clock_mono_us());
    if (local_ask(a->local, p, &m, on_done, NULL) == 0)
        counter_add(a->counters, CTR_repair_vnodes_dropped, 1);
}

bool standing_has_left(const struct antientropyd *a)
{
    return a->view.self != RING_NO_OWNER && a->view.members[a->view.self].state == MEMBER_LEFT;
}

/* What this node only keeps for others may still be written to, unless it has left the ring. A stale vnode
 * takes no writes, and its hints wait for the comparison. */
bool standing_is_quiet(const struct antientropyd *a, const struct repair_STATE_DONE *vnode)
{
    bool closed = standing_has_left(a) || vnode->standing == STANDING_AWAY;
    uint64_t quiet_ms = closed ? 0 : a->conf.limits.surplus_after_ms;

    return vnode->dirty_since == 0 && clock_wall_ms() >= vnode->last_write + quiet_ms;
}

void standing_report_handover(struct antientropyd *a, uint32_t partition,
                              const struct repair_STATE_DONE *vnode)
{
    uint64_t given_us =
        handover_given_us(&a->vnodes.info[partition].handover, &a->view, &a->index.walk[partition]);
    struct repair m = {.kind = REPAIR_HANDED_OVER,
                       .u.HANDED_OVER = {.partition = partition, .given = given_us}};

    if (vnode->unhinted != 0 && vnode->unhinted < given_us)
        local_ask(a->local, partition, &m, on_done, NULL); /* the next STATE shows a failure */
}

uint64_t standing_needs_ms(const struct antientropyd *a, uint32_t partition)
{
    const struct vnode_info *v = &a->vnodes.info[partition];
    uint64_t change_ms = change_needs_ms(a, partition);

    if (v->surplus || v->standing == STANDING_WHOLE || change_ms > v->heard_ms)
        return change_ms;
    return v->heard_ms;
}

/* Another data centre lacks the writes that were not shipped, so a refill from there is a possible loss too. */
static void end_rebuild(struct antientropyd *a, uint32_t p, const struct repair_STATE_DONE *vnode)
{
    const struct vnode_info *v = &a->vnodes.info[p];
    enum standing next = remote_judge_rebuilt(
        &a->remote, p, vnode->horizon != 0 || vnode->was_in_sync, datacenters_now());

    if (next == STANDING_MISSING && vnode->standing == STANDING_AWAY)
        ask_not_stale(a, p, vnode->vnode);
    if (next == STANDING_MISSING)
        standing_note(a, p, vnode->vnode, next);
    if (next != STANDING_WHOLE)
        return;
    if (v->peer_count > 0 && (!v->has_intact_peer || remote_is_lost(&a->remote, p)) &&
        vnode->horizon == 0)
        data_loss_signal(a->conf.node.runtime_dir, DATA_LOSS_UNREPAIRED);
    ask_whole(a, p, vnode->vnode);
}

static void review(struct antientropyd *a, uint32_t p, const struct repair_STATE_DONE *vnode)
{
    struct vnode_info *v = &a->vnodes.info[p];
    const struct ring_walk *walk = &a->index.walk[p];

    if (v->surplus && vnode->standing == STANDING_AWAY) {
        if (horizon_complete(&v->agreed, &a->view, walk, 0, false))
            ask_not_stale(a, p, vnode->vnode);
        return;
    }
    if (v->surplus) {
        /* One that has left does not wait for the dead: those who live have it by now. */
        if (horizon_complete(&v->agreed, &a->view, walk, 0, !standing_has_left(a)))
            ask_drop(a, p, vnode);
        return;
    }
    if (a->view.self == RING_NO_OWNER || !ring_keeps(&a->index, p, a->view.self))
        return;
    if (vnode->standing != STANDING_WHOLE) {
        /* What the others had only in their write buffers was not compared. */
        if (horizon_complete(&v->taken, &a->view, walk, v->heard_ms, false))
            end_rebuild(a, p, vnode);
    } else if (a->index.other[p].count == 0) {
        move_horizon(a, p, vnode);
    }
}

void standing_given(struct antientropyd *a, uint32_t partition,
                    const struct repair_STATE_DONE *vnode)
{
    review(a, partition, vnode);
}

void standing_agreed(struct antientropyd *a, uint32_t partition,
                     const struct repair_STATE_DONE *vnode, const struct agreement *with)
{
    struct vnode_info *v = &a->vnodes.info[partition];

    if (v->agreed.vnode != vnode->vnode || with->as_of_ms > clock_wall_ms())
        return; /* of another vnode, or by a clock that has been set back meanwhile */
    v->has_intact_peer |= with->is_intact;
    /* The agreement of a surplus vnode stands for its whole generation, so it must not omit buffered writes. */
    if (!with->remote && (v->surplus ? vnode->dirty_since == 0 : with->counts))
        horizon_agreed(&v->agreed, vnode->vnode, &with->peer, with->as_of_ms);
    if (!with->remote)
        horizon_agreed(&v->taken, vnode->vnode, &with->peer, with->taken_until_ms);
    if (with->learned_ms > vnode->horizon)
        ask_horizon(a, partition, vnode->vnode, with->learned_ms, 0, 0);
    change_agreed(a, partition);
    /* Whether a surplus vnode may go is decided when its generation has just been compared with the local peers'. */
    if (!with->remote || !v->surplus)
        review(a, partition, vnode);
}

/* Nobody to compare with. Without other replicas there is nothing that it could lack; and one that was
 * out of touch is believed when nobody else is there, as long as the ring is the same: nothing can have
 * been purged without it. */
void standing_heard(struct antientropyd *a, uint32_t partition,
                    const struct repair_STATE_DONE *vnode)
{
    struct vnode_info *v = &a->vnodes.info[partition];

    if (v->suspect)
        verify_suspects(a, partition, vnode->vnode);
    standing_note(a, partition, vnode->vnode, vnode->standing);
    if (v->peer_count == 0 || vnode->standing == STANDING_WHOLE) {
        review(a, partition, vnode);
    } else if (vnode->standing == STANDING_AWAY && a->touch_known &&
               a->seen_epoch == a->view.epoch && clock_mono_us() - a->started_us > ALONE_US &&
               remote_allows_in_sync(&a->remote, partition)) {
        log_notice("partition %u: no other replica is reachable; serving from this one, which may "
                   "be stale",
                   partition);
        /* Only a watermark shows that the vnode was in sync before its absence. */
        if (vnode->horizon != 0)
            ask_whole(a, partition, vnode->vnode);
        else
            ask_not_stale(a, partition, vnode->vnode);
    }
}

/* ---- every second ---- */

static bool is_in_touch(const struct antientropyd *a)
{
    for (uint16_t i = 0; i < a->view.member_count; i++)
        if (i != a->view.self && a->view.members[i].state < MEMBER_FAULTY)
            return true;
    return false;
}

static bool has_reverted_replica(const struct antientropyd *a)
{
    for (uint32_t p = 0;
         a->touch_known && a->seen_epoch == TOUCH_REVERTED && p < a->vnodes.partitions; p++)
        if (a->vnodes.info[p].standing == STANDING_AWAY && !a->vnodes.info[p].surplus)
            return true;
    return false;
}

static int save_touch(void *arg)
{
    const struct antientropyd *a = arg;

    return store_touch_save(a->conf.node.data_dir, a->touch_epoch, a->touch_ms);
}

static void on_touched(void *arg, int rc)
{
    const struct antientropyd *a = arg;

    if (rc != 0)
        log_warn("%s/in-touch: %s", a->conf.node.data_dir, err_text(rc));
}

static void touch(struct antientropyd *a)
{
    uint64_t now = clock_mono_us(), every = a->conf.limits.hint_age_ms / 4;

    if (every > TOUCH_MS)
        every = TOUCH_MS;
    if (now - a->started_us < TOUCH_FIRST_US || now - a->touched_us < every * 1000 ||
        a->view.self == RING_NO_OWNER || !is_in_touch(a) || a->toucher.busy)
        return;
    a->touched_us = now;
    a->touch_epoch = has_reverted_replica(a) ? TOUCH_REVERTED : a->view.epoch;
    a->touch_ms = clock_wall_ms();
    int rc = aside_run(&a->toucher, save_touch, on_touched, a);

    if (rc != 0)
        on_touched(a, rc);
}

/* People hear of what was mended when there is something, but not of every partition. */
static void tell(struct antientropyd *a, uint64_t not_whole)
{
    uint64_t now = clock_mono_us();

    if (now - a->told.since_us >= TELL_US && a->told.here + a->told.there + a->told.dead > 0) {
        log_info("repaired: %" PRIu64 " keys received, %" PRIu64 " sent, %" PRIu64 " dropped",
                 a->told.here, a->told.there, a->told.dead);
        a->told.here = a->told.there = a->told.dead = 0;
        a->told.since_us = now;
    }
    if (not_whole == 0 && (a->told.not_whole > 0 || a->told.made_whole)) {
        log_notice("all replicas on this node are in sync");
        data_loss_signal(a->conf.node.runtime_dir, DATA_LOSS_IN_SYNC);
    } else if (not_whole > a->told.not_whole) {
        log_notice("%" PRIu64 " replicas on this node are incomplete; rebuilding them", not_whole);
    }
    a->told.not_whole = not_whole;
    a->told.made_whole = false;
}

/* How much is not whole, how long ago the two that have not agreed for longest did, and how old a read
 * of one replica may be by that. */
static void publish(struct antientropyd *a)
{
    uint64_t now = clock_wall_ms(), oldest = 0, not_whole = 0, surplus = 0;
    uint64_t start = now - (clock_mono_us() - a->started_us) / 1000;

    for (uint32_t p = 0; p < a->vnodes.partitions; p++) {
        const struct vnode_info *v = &a->vnodes.info[p];

        surplus += v->surplus;
        not_whole += v->peer_count > 0 && !v->surplus && v->standing != STANDING_WHOLE;
        for (uint8_t i = 0; i < v->peer_count && !v->surplus; i++) {
            uint64_t agreed = horizon_agreement(&v->agreed, &v->peer[i].id);

            if (agreed == 0)
                agreed = start;
            if (now > agreed && now - agreed > oldest)
                oldest = now - agreed;
        }
    }
    tell(a, not_whole);
    counter_set(a->counters, CTR_repair_not_whole, not_whole);
    counter_set(a->counters, CTR_repair_surplus, surplus);
    counter_set(a->counters, CTR_repair_staleness, oldest / 1000);
}

void standing_tick(struct antientropyd *a)
{
    watch_clock(a);
    touch(a);
    publish(a);
}
