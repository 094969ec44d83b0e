/* Whom to compare with when. Every partition is compared with every other replica once in
 * limits.repair_interval; of two replicas one begins, the other when it has not been heard of. What is
 * not whole, what moves and what is surplus begins by itself and at once. This file schedules the peers in the local data
 * centre, and datacenters.c the others. Runs in antientropyd. */
#include "antientropyd/antientropyd.h"

#include "base/clock.h"
#include "base/err.h"

enum {
    LOOK_US = 50000,    /* between looks at what is due */
    BUSY_US = 100000,   /* before looking again at what is busy; and as much again by chance */
    BUSY_DOUBLINGS = 3, /* when it is the peer that says so: each time costs a message both ways */
    REFUSALS = 6,       /* until others are asked as well; these take six seconds */
    MOVING_TURNS = 10,  /* that may be left out while replicas move */
    AGAIN_US = 1000000, /* before looking again at what is not to be compared yet */
    RETRY_US = 500000,  /* after a failure; doubles */
    RETRY_DOUBLINGS = 6,
    PAIRS = 16,        /* times within the turn of a partition, */
    PAIR_MS = 100,     /* ... so far apart */
    FIRST_US = 500000, /* over which first looks are spread */
};

/* When a partition that has been compared is compared again. Each has its time within the interval, by the
 * wall clock, the same at all nodes: before a comparison large write buffers of both replicas are written back,
 * and this way once for all of its replicas. Pairs follow each other, or they would find each other busy. peer may be NULL. */
static uint64_t next_turn_us(const struct antientropyd *a, uint32_t partition,
                             const struct node_id *peer, uint64_t now)
{
    uint64_t pair = peer != NULL ? (a->view.self + ring_find(&a->view, peer)) % PAIRS : 0;
    uint64_t interval = a->conf.limits.repair_interval_ms;
    uint64_t turn = (interval * partition / a->vnodes.partitions + pair * PAIR_MS) % interval;
    uint64_t left = interval - (clock_wall_ms() + interval - turn) % interval;

    /* One that ended just before its time has had its turn. */
    return now + (left < interval / 4 ? left + interval : left) * 1000;
}

/* ---- the peers of each partition ---- */

static void add_peer(struct antientropyd *a, struct vnode_info *v, const struct vnode_info *old,
                     uint16_t member)
{
    const struct member *m = &a->view.members[member];

    if (member == a->view.self || m->state == MEMBER_LEFT ||
        v->peer_count == sizeof v->peer / sizeof v->peer[0])
        return;
    for (uint8_t i = 0; i < v->peer_count; i++)
        if (node_id_equal(&v->peer[i].id, &m->id))
            return;
    struct vnode_peer *p = &v->peer[v->peer_count++];

    *p = (struct vnode_peer){.id = m->id,
                             .due_us = clock_mono_us() + rand_below(&a->rand, FIRST_US)};
    for (uint8_t i = 0; i < old->peer_count; i++) {
        if (!node_id_equal(&old->peer[i].id, &m->id))
            continue;
        uint64_t soon_us = p->due_us;

        *p = old->peer[i];
        /* There is news of members: one that failed may be back. */
        if (p->failures > 0 && m->state == MEMBER_ALIVE) {
            p->failures = 0;
            p->due_us = p->due_us < soon_us ? p->due_us : soon_us;
        }
    }
}

static uint32_t state_of(const struct antientropyd *a, uint32_t p)
{
    const struct worker_seg *w = &a->workers[ring_worker_of(p, (uint16_t)a->conf.node.workers)];

    return segment_mapped(&w->segment) && p < w->body->partitions
               ? atomic_load(&w->body->vnodes[p].state)
               : WORKER_VNODE_NONE;
}

/* Does a worker have a vnode of it, whatever for? */
static bool exists(const struct antientropyd *a, uint32_t p)
{
    return state_of(a, p) == WORKER_VNODE_OPEN;
}

bool round_has_vnode(const struct antientropyd *a, uint32_t partition)
{
    return exists(a, partition);
}

static void find_peers(struct antientropyd *a, uint32_t p)
{
    struct vnode_info *v = &a->vnodes.info[p], old = *v;
    bool keeps = a->view.self != RING_NO_OWNER && ring_keeps(&a->index, p, a->view.self);

    handover_note_view(&v->handover, &a->view, &a->index.walk[p]);
    v->peer_count = 0;
    v->surplus = !keeps && a->view.self != RING_NO_OWNER && exists(a, p);
    if (!keeps && !v->surplus)
        return;
    if (old.surplus != v->surplus) { /* it is compared for another reason now, and at once */
        old.peer_count = 0;
        v->agreed.count = v->taken.count = 0;
    }
    for (uint8_t i = 0; i < a->index.walk[p].primaries; i++)
        add_peer(a, v, &old, a->index.walk[p].member[i]);
    for (uint8_t i = 0; keeps && a->index.other[p].count > 0 && i < a->index.other[p].primaries;
         i++)
        add_peer(a, v, &old, a->index.other[p].member[i]);
    /* The data centre that a lost replica waits for may have been removed. The end of an exchange finds that. */
    for (uint8_t i = 0; i < v->peer_count && v->standing != STANDING_WHOLE; i++)
        if (remote_is_lost(&a->remote, p))
            v->peer[i].due_us = 0;
}

void round_view(struct antientropyd *a)
{
    for (uint32_t p = 0; p < a->vnodes.partitions; p++)
        find_peers(a, p);
}

/* Vnodes that this node keeps for others come and go without a new view. */
static void find_surplus(struct antientropyd *a)
{
    for (uint32_t p = 0; p < a->vnodes.partitions; p++)
        if (a->view.self != RING_NO_OWNER && !ring_keeps(&a->index, p, a->view.self) &&
            a->vnodes.info[p].surplus != exists(a, p))
            find_peers(a, p);
}

/* A replica whose vnode could not be opened lacks everything, and no worker answers for it. */
static void find_failed(struct antientropyd *a)
{
    for (uint32_t p = 0; p < a->vnodes.partitions; p++)
        if (state_of(a, p) == WORKER_VNODE_FAILED)
            a->vnodes.info[p].standing = STANDING_MISSING;
}

/* ---- what is due ---- */

/* Has the vnode caught up with another data centre since it was last compared with this peer? Or does it wait for that? */
static bool passes_on(const struct antientropyd *a, uint32_t p, const struct node_id *peer)
{
    uint64_t agreed_ms = horizon_agreement(&a->vnodes.info[p].agreed, peer);

    return a->view.remote_count > 0 &&
           (agreed_ms < remote_caught_up_ms(&a->remote, p) ||
            agreed_ms < remote_poll_ms(&a->remote, p, datacenters_now()));
}

/* Is it this node's turn to begin with this peer? */
static bool begins_here(const struct antientropyd *a, uint32_t p, const struct vnode_info *v,
                        const struct vnode_peer *peer)
{
    bool lower = memcmp(a->self.b, peer->id.b, NODE_ID_BYTES) < 0;
    uint64_t agreed = horizon_agreement(&v->agreed, &peer->id), now = clock_wall_ms();
    uint64_t up_ms = (clock_mono_us() - a->started_us) / 1000;
    uint64_t patience = 2ull * a->conf.limits.repair_interval_ms + a->conf.storage.flush_age_ms;

    if (v->surplus || v->standing != STANDING_WHOLE || a->index.other[p].count > 0)
        return true;
    /* Only a session shows which replicas a restart has left incomplete, and the peer's may be an interval away. */
    if (v->agreed.vnode == 0 && antientropyd_sum_workers(a, CTR_store_not_whole) > 0)
        return true;
    if (lower == ((p & 1) == 0) || passes_on(a, p, &peer->id))
        return true;
    return up_ms > patience && agreed + patience < now;
}

static void look_alone(struct antientropyd *a, uint32_t p, struct vnode_info *v, uint64_t now);

/* Filled by one peer, and not compared with the others yet? Where one of them fails it waits its turn, or partitions like
 * it would leave no slot to those that have nothing. */
static bool is_half_filled(const struct vnode_info *v)
{
    for (uint8_t i = 0; i < v->peer_count; i++)
        if (v->peer[i].failures > 0)
            return false;
    return !v->surplus && v->standing != STANDING_WHOLE && v->taken.count > 0;
}

/* Is it being filled, or made sure in a ring change, with some of that done? */
static bool has_begun(const struct antientropyd *a, uint32_t p)
{
    const struct vnode_info *v = &a->vnodes.info[p];

    if (is_half_filled(v))
        return true;
    if (!a->moving || change_needs_ms(a, p) == 0)
        return false;
    if (a->view.phase[p] >= RING_FENCED)
        return true;
    for (uint8_t i = 0; i < v->peer_count; i++)
        if (horizon_agreement(&v->agreed, &v->peer[i].id) >= a->change_since_ms)
            return true;
    return false;
}

/* Who lacks everything is filled by one peer before it asks the others. They then have few differences to the
 * copy. Is there one before `peer` to be filled by? */
static bool waits_to_be_filled(const struct antientropyd *a, const struct vnode_info *v,
                               const struct vnode_peer *peer)
{
    if (v->surplus || v->standing != STANDING_MISSING || v->taken.count > 0)
        return false;
    for (const struct vnode_peer *p = v->peer; p < peer; p++) {
        uint16_t member = ring_find(&a->view, &p->id);

        if (member != RING_NO_OWNER && a->view.members[member].state == MEMBER_ALIVE &&
            p->failures == 0 && p->refusals < REFUSALS && !p->busy)
            return true;
    }
    return false;
}

/* While replicas move at leisure, those that lack nothing leave the disk to them: what is buffered of both may be written
 * back to be compared. Who takes a partition over begins by itself. But a large change takes days, and purging waits for
 * agreements. */
static bool can_wait(const struct antientropyd *a, uint32_t p, const struct vnode_info *v,
                     const struct vnode_peer *peer)
{
    uint64_t patience = (uint64_t)MOVING_TURNS * a->conf.limits.repair_interval_ms;
    uint64_t since = horizon_agreement(&v->agreed, &peer->id);

    if (since < a->change_since_ms)
        since = a->change_since_ms;
    return a->moving && !v->surplus && v->standing == STANDING_WHOLE &&
           change_needs_ms(a, p) == 0 && !passes_on(a, p, &peer->id) &&
           since + patience > clock_wall_ms();
}

/* Begin what is due of one partition. false: no more can be begun now. The peers take turns: if the other partitions take
 * longer than a backoff, a peer that refuses is always due again. */
static bool begin_due(struct antientropyd *a, uint32_t p, uint64_t now)
{
    struct vnode_info *v = &a->vnodes.info[p];
    bool alone = true;

    for (uint8_t n = 0, first = v->next_peer; n < v->peer_count; n++) {
        uint8_t i = (first + n) % v->peer_count;
        struct vnode_peer *peer = &v->peer[i];
        uint16_t member = ring_find(&a->view, &peer->id);

        if (member == RING_NO_OWNER || a->view.members[member].state >= MEMBER_FAULTY)
            continue;
        alone = false;
        if (peer->busy || peer->due_us > now || peer->slow_us > now ||
            a->view.members[member].repair_port == 0 || waits_to_be_filled(a, v, peer))
            continue;
        if (!begins_here(a, p, v, peer)) {
            peer->due_us = now + AGAIN_US;
            continue;
        }
        if (can_wait(a, p, v, peer)) {
            peer->due_us = next_turn_us(a, p, &peer->id, now);
            continue;
        }
        int rc = session_begin(a, p, member);

        if (rc == -ERR_BUSY)
            return false;
        if (rc == -ERR_AGAIN)
            continue; /* the partition is at work with another */
        peer->busy = rc == 0;
        if (rc == 0)
            v->next_peer = i + 1;
        else
            peer->due_us = now + AGAIN_US;
    }
    if (alone && (a->view.self != RING_NO_OWNER && ring_keeps(&a->index, p, a->view.self)))
        look_alone(a, p, v, now);
    return true;
}

/* ---- partitions without another replica that could be asked ---- */

static void on_alone(void *arg, const struct repair *answer)
{
    struct antientropyd *a = arg;

    if (answer == NULL || answer->kind != REPAIR_STATE_DONE || answer->u.STATE_DONE.status != 0)
        return;
    /* The request's number tells the partition: see look_alone(). */
    for (uint32_t p = 0; p < a->vnodes.partitions; p++)
        if (a->vnodes.info[p].alone_request == answer->u.STATE_DONE.request)
            standing_heard(a, p, &answer->u.STATE_DONE);
}

static void look_alone(struct antientropyd *a, uint32_t p, struct vnode_info *v, uint64_t now)
{
    struct repair m = {.kind = REPAIR_STATE, .u.STATE = {.partition = p}};

    if (v->alone_us > now)
        return;
    int rc = local_ask(a->local, p, &m, on_alone, a);

    v->alone_us = rc != -ERR_BUSY && v->standing == STANDING_WHOLE && v->alone_request != 0
                      ? next_turn_us(a, p, NULL, now)
                      : now + AGAIN_US;
    if (rc == 0)
        v->alone_request = m.u.STATE.request;
}

/* ---- the clockwork ---- */

static void look(struct antientropyd *a)
{
    uint64_t now = clock_mono_us();

    if (a->view.epoch == 0)
        return;
    datacenters_begin_due(a);
    /* What has been begun with goes on first: its partitions are done one after the other, and what follows for each
     * of them does not come for all at once. */
    for (uint32_t p = 0; p < a->vnodes.partitions; p++)
        if (has_begun(a, p) && !begin_due(a, p, now))
            return;
    for (uint32_t i = 0; i < a->vnodes.partitions; i++) {
        uint32_t p = (a->round_at + i) & (a->vnodes.partitions - 1);

        if (!begin_due(a, p, now)) {
            a->round_at = p;
            return;
        }
    }
}

static void on_round(void *arg)
{
    struct antientropyd *a = arg;

    look(a);
    if (!antientropyd_is_resting(a)) /* otherwise round_start() looks once a second */
        loop_arm(a->loop, &a->round, loop_now_us(a->loop) + LOOK_US, on_round, a);
}

static void on_soon(void *arg)
{
    struct antientropyd *a = arg;

    if (a->round.armed)
        look(a);
    else
        on_round(a);
}

void round_soon(struct antientropyd *a)
{
    loop_defer(a->loop, &a->round_task, on_soon, a);
}

void round_start(struct antientropyd *a)
{
    find_surplus(a);
    find_failed(a);
    if (!a->round.armed)
        on_round(a);
}

static struct vnode_peer *find_peer(const struct antientropyd *a, uint32_t partition,
                                    const struct node_id *peer)
{
    struct vnode_info *v = &a->vnodes.info[partition];

    for (uint8_t i = 0; i < v->peer_count; i++)
        if (node_id_equal(&v->peer[i].id, peer))
            return &v->peer[i];
    return NULL;
}

bool round_reaches(const struct antientropyd *a, uint32_t partition, const struct node_id *peer)
{
    const struct vnode_peer *p = find_peer(a, partition, peer);

    return p != NULL && p->failures == 0;
}

void round_give_way(struct antientropyd *a, uint32_t partition, const struct node_id *peer,
                    uint64_t us)
{
    struct vnode_peer *p = find_peer(a, partition, peer);

    if (p != NULL)
        p->slow_us = clock_mono_us() + us;
}

bool round_gives_way(const struct antientropyd *a, uint32_t partition, const struct node_id *peer)
{
    const struct vnode_peer *p = find_peer(a, partition, peer);

    return p != NULL && clock_mono_us() < p->slow_us;
}

void round_pass_on(struct antientropyd *a, uint32_t partition)
{
    struct vnode_info *v = &a->vnodes.info[partition];

    for (uint8_t i = 0; i < v->peer_count; i++)
        if (v->peer[i].failures == 0 && passes_on(a, partition, &v->peer[i].id))
            v->peer[i].due_us = 0;
}

bool round_lacks(const struct antientropyd *a, uint32_t partition, const struct node_id *peer)
{
    uint64_t needs_ms = standing_needs_ms(a, partition);

    return needs_ms != 0 && horizon_agreement(&a->vnodes.info[partition].taken, peer) <= needs_ms;
}

/* Is there something that it is compared for again at once? */
static bool is_in_need(const struct antientropyd *a, uint32_t partition, const struct node_id *peer)
{
    /* A surplus vnode may have to give hints away before it can go. */
    return a->vnodes.info[partition].surplus || round_lacks(a, partition, peer) ||
           passes_on(a, partition, peer);
}

void round_agreed(struct antientropyd *a, uint32_t partition, const struct node_id *peer)
{
    struct vnode_peer *p = find_peer(a, partition, peer);

    if (p != NULL && !is_in_need(a, partition, peer))
        p->due_us = next_turn_us(a, partition, peer, clock_mono_us());
}

void round_ended(struct antientropyd *a, uint32_t partition, const struct node_id *peer, bool asked,
                 bool agreed, int error)
{
    struct vnode_peer *p = find_peer(a, partition, peer);
    uint64_t now = clock_mono_us();

    if (p == NULL)
        return;
    uint32_t doublings = p->failures < RETRY_DOUBLINGS ? p->failures : RETRY_DOUBLINGS;

    p->busy = false;
    if (agreed) {
        p->failures = p->refusals = 0;
        p->due_us = round_lacks(a, partition, peer)  ? now + BUSY_US
                    : is_in_need(a, partition, peer) ? now + AGAIN_US
                                                     : next_turn_us(a, partition, peer, now);
    } else if (error == -ERR_BUSY) {
        p->refusals += asked && p->refusals < REFUSALS;
        uint32_t times = p->refusals < BUSY_DOUBLINGS ? p->refusals : BUSY_DOUBLINGS;
        uint64_t wait_us = (uint64_t)BUSY_US << (asked ? times : 0);

        p->due_us = now + wait_us + rand_below(&a->rand, wait_us);
    } else if (error == -ERR_NOTWHOLE && !is_in_need(a, partition, peer)) {
        p->due_us = next_turn_us(a, partition, peer, now); /* the peer begins */
    } else if (error == -ERR_AGAIN || error == -ERR_NOTWHOLE) {
        p->due_us = now + AGAIN_US;
    } else {
        p->failures++;
        p->due_us = now + ((uint64_t)RETRY_US << doublings) / 2 +
                    rand_below(&a->rand, (uint64_t)RETRY_US << doublings);
    }
}
