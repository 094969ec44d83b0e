/* Changing the ring, seen from this node: what its workers act by and what its replicas have copied is
 * announced; what has been lost is reported; a node that has left goes. The rules are in
 * core/ring/ring_change.h and core/member/member_change.c. Runs in gossipd. */
#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/shell.h"
#include "core/member/member_leaver.h"
#include "gossipd/node/gossipd.h"
#include "store/fs/file.h"
#include "store/fs/ring_file.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Each step that is taken costs a sync of the disk, and every process of the node the reading of a new view. So the
 * steps of many partitions are taken together. */
#define STEP_US     500000u   /* between steps */
#define FOLLOW_US   20000u    /* between looks whether the workers act by what has been published */
#define REST_US     1000000u  /* while no change is under way */
#define DRAINED_US  5000000u  /* a node that has left has had nothing to give for so long */
#define SPREAD_US   3000000u  /* it may be the only node that knows that the change is complete */
#define HELD_SAY_US 60000000u /* between two log lines about groups that keep it from exiting */

/* ---- what workers and antientropyd say ---- */

void gossipd_map_workers(struct gossipd *g)
{
    for (uint32_t i = 0; i < g->conf.node.workers; i++) {
        struct worker_seg *w = &g->watch.workers[i];

        if (!segment_mapped(&w->segment))
            worker_seg_attach(w, g->conf.node.runtime_dir, i);
        else
            worker_seg_refresh(w);
    }
}

bool gossipd_workers_follow(struct gossipd *g)
{
    gossipd_map_workers(g);
    for (uint32_t i = 0; i < g->conf.node.workers; i++) {
        const struct worker_seg *w = &g->watch.workers[i];

        if (!segment_mapped(&w->segment) ||
            atomic_load_explicit(&w->body->ring_version, memory_order_acquire) != g->view.version)
            return false;
    }
    return true;
}

const struct repair_copied *gossipd_copied(struct gossipd *g)
{
    struct change_watch *c = &g->watch;

    if (!segment_mapped(&c->repair.segment))
        repair_seg_attach(&c->repair, g->conf.node.runtime_dir);
    else
        repair_seg_refresh(&c->repair);
    if (!segment_mapped(&c->repair.segment) ||
        repair_seg_read_copied(&c->repair, &c->copied) != 0 ||
        c->copied.epoch != g->members.ring.epoch ||
        !node_id_equal(&c->copied.proposer, &g->members.ring.proposer))
        return NULL;
    return &c->copied;
}

bool gossipd_still_held(struct gossipd *g, struct gossipd_burden *out)
{
    *out = (struct gossipd_burden){0};
    for (uint32_t i = 0; i < g->conf.node.workers; i++) {
        const struct worker_seg *w = &g->watch.workers[i];

        if (!segment_mapped(&w->segment))
            return false;
        for (uint32_t p = 0; p < w->body->partitions; p++) {
            const struct worker_vnode *v = &w->body->vnodes[p];

            out->hints += atomic_load_explicit(&v->hints, memory_order_relaxed);
            out->vnodes +=
                atomic_load_explicit(&v->state, memory_order_acquire) == WORKER_VNODE_OPEN;
        }
    }
    return true;
}

/* ---- going ---- */

_Noreturn void gossipd_refuse_id(struct gossipd *g, const char *how)
{
    groups_warn_of_keys(g);
    log_error(
        "to save the data that this node still holds, run: clockwise backup --data-dir %s TARGET",
        SHELL_QUOTED(g->conf.node.data_dir));
    child_status(&g->child, "this node %s", how);
    child_give_up(&g->child, CHILD_EXIT_REFUSED,
                  "this node %s, and its node ID cannot be reused. To join again, start with an "
                  "empty data directory in place of %s",
                  how, g->conf.node.data_dir);
}

void gossipd_refuse_spent_id(struct gossipd *g)
{
    char path[FILE_PATH];

    file_path(path, "%s/" RING_FILE_LEFT, g->conf.node.data_dir);
    if (file_exists(path))
        gossipd_refuse_id(g, "has left the ring");
}

_Noreturn void gossipd_leave(struct gossipd *g)
{
    int rc = file_replace(g->conf.node.data_dir, RING_FILE_LEFT, slice_str(""));

    if (rc != 0)
        log_warn("cannot write %s/" RING_FILE_LEFT ": %s", g->conf.node.data_dir, err_text(rc));
    groups_warn_of_keys(g);
    log_notice("this node has left the ring and handed off all its data: shutting down");
    child_status(&g->child, "left the ring");
    exit(CHILD_EXIT_LEFT);
}

/* A group may need this node's vote to hand its replica over, so even a force-removed node waits for that. */
static bool waits_for_groups(struct gossipd *g)
{
    struct change_watch *c = &g->watch;
    uint32_t replicas = groups_replicas_held(g);
    uint64_t now = loop_now_us(g->loop);

    if (replicas == 0)
        return false;
    child_status(&g->child, "has left the ring; %u linearizable databases to hand off", replicas);
    if (c->held_said_us == 0)
        c->held_said_us = now + DRAINED_US;
    if (now >= c->held_said_us) {
        log_notice("this node has left the ring, but still has replicas of %u linearizable "
                   "databases. It exits when their leaders have moved them to other nodes, which "
                   "needs a majority of each",
                   replicas);
        c->held_said_us = now + HELD_SAY_US;
    }
    return true;
}

/* A member that has left stays until nothing is owed by it any more; one that was removed goes. A node that was
 * replaced while it ran stays too, because its hints may be the only copies of some writes. */
static void look_at_self(struct gossipd *g)
{
    struct change_watch *c = &g->watch;
    const struct member_ring *r = &g->members.ring;
    uint16_t self = g->view.self;
    uint64_t now = loop_now_us(g->loop);
    struct gossipd_burden held = {0};

    member_leaver_step(&g->members, false);
    if (self < r->count && !r->left[self]) {
        c->awaited_us = r->written_off[self] ? 0 : now;
        c->replaced_alive =
            r->going[self] == MEMBER_GONE && !r->written_off[self] &&
            (c->replaced_alive || ring_change_replaces(r->change, r->change_count, &r->id[self]));
    }
    if (self == RING_NO_OWNER || self >= r->count || !r->left[self] || waits_for_groups(g)) {
        c->drained_us = 0;
        return;
    }
    /* Each suspicion makes a new view. If that restarted the wait, one flapping member would keep this node running. */
    bool follow = gossipd_workers_follow(g);
    bool drained = follow && c->drained_us != 0 && now > c->drained_us + DRAINED_US;

    if (c->awaited_us != 0 && now < c->awaited_us + SPREAD_US)
        return;
    if (r->going[self] == MEMBER_GONE && (!c->replaced_alive || drained))
        gossipd_refuse_id(g, "was removed from the ring by an administrator");
    if (!gossipd_still_held(g, &held) || held.hints + held.vnodes > 0)
        c->drained_us = 0;
    else if (follow && c->drained_us == 0)
        c->drained_us = now;
    else if (drained && member_leaver_step(&g->members, true))
        gossipd_leave(g);
    if (drained && c->drained_us != 0)
        child_status(&g->child, "has left the ring; waiting for a member to record its handoff");
    else
        child_status(&g->child, "has left the ring; %llu hints and %u vnodes to hand off",
                     (unsigned long long)held.hints, held.vnodes);
}

/* ---- going on ---- */

static void say_lost(struct gossipd *g)
{
    struct change_watch *c = &g->watch;

    for (; c->lost_said < g->change->lost; c->lost_said++) {
        const struct member_lost *l = &g->change->last_lost[c->lost_said % MEMBER_LOST];

        log_warn("the ring change committed as epoch %llu (%u changes) was overridden by epoch "
                 "%llu, which an unreachable node had committed. Stage and commit the change again "
                 "if you still want it",
                 (unsigned long long)l->version.epoch, l->count,
                 (unsigned long long)l->winner.epoch);
    }
}

/* How much of the change everybody has done, and since when. */
static void measure(struct gossipd *g)
{
    struct change_watch *c = &g->watch;
    const struct member_ring *r = &g->members.ring;
    uint64_t now = loop_now_us(g->loop);
    uint32_t done = 0;

    if (c->version.epoch != r->epoch || !node_id_equal(&c->version.proposer, &r->proposer)) {
        c->version = (struct member_version){r->epoch, r->proposer};
        c->started_us = c->done_us = now;
        c->done = 0;
    }
    for (uint16_t i = 0; i < r->count; i++)
        for (uint32_t p = 0; p < 1u << r->q_bits; p++)
            done += g->change->progress[i].step[p];
    if (done != c->done)
        c->done_us = now;
    c->done = done;
}

static const char *why_not_removed(int rc)
{
    return rc == -ERR_DENIED ? "too few nodes would remain to hold n replicas"
           : rc == -ERR_NOTWHOLE
               ? "all replicas of some keys are on nodes that are down. Bring one of them back, or "
                 "force-remove them: the plan shows what would be lost"
               : err_text(rc);
}

/* Of a removal that cannot be, people hear once, until it is about somebody else. */
static void say_removed(struct gossipd *g, const struct ring_change *list, uint32_t count, int rc)
{
    uint64_t whom = 1;
    char name[LIMIT_NAME];

    for (uint32_t i = 0; i < count; i++)
        whom = hash64_seed(list[i].node.b, NODE_ID_BYTES, whom);
    if (rc != 0 && g->watch.not_removed == whom)
        return;
    g->watch.not_removed = rc != 0 ? whom : 0;
    for (uint32_t i = 0; i < count; i++) {
        admin_name(g, &list[i].node, name, sizeof name);
        if (rc == 0)
            log_notice(
                "%s has been down for longer than auto_remove_after: removing it from the ring",
                name);
        else
            log_warn("auto_remove_after cannot remove %s: %s", name, why_not_removed(rc));
    }
}

/* Is there a partition whose replicas are all on faulty members? */
static bool lacks_replicas(const struct ring_view *v)
{
    struct ring_walker now;
    struct ring_walk walk;

    ring_walker_init(&now, v, v->owner);
    for (uint32_t p = 0; p < 1u << v->q_bits; p++) {
        uint8_t faulty = 0;

        ring_walker_walk(&now, p, v->n, &walk);
        for (uint8_t i = 0; i < walk.primaries; i++)
            faulty += v->members[walk.member[i]].state == MEMBER_FAULTY;
        if (faulty == walk.primaries)
            return true;
    }
    return false;
}

/* The members that have been faulty for too long are removed by the living member with the lowest id,
 * if it sees most of the ring alive: never by a minority of a network that has been cut in two. */
static void remove_dead(struct gossipd *g)
{
    const struct ring_view *v = &g->view;
    uint64_t limit_us = g->conf.cluster.auto_remove_after_ms * 1000ull;
    uint64_t now = clock_mono_us();
    uint32_t alive = 0, all = 0, count = 0;
    struct ring_change list[LIMIT_STAGED];
    struct member_plan plan;

    if (limit_us == 0 || v->self == RING_NO_OWNER || ring_change_is_open(v))
        return;
    for (uint16_t i = 0; i < v->member_count; i++) {
        const struct member *m = &v->members[i];
        const struct member_row *row = member_find(&g->members, &m->id);

        all += m->state != MEMBER_LEFT;
        alive += m->state < MEMBER_FAULTY;
        if (m->state < MEMBER_FAULTY &&
            memcmp(m->id.b, v->members[v->self].id.b, NODE_ID_BYTES) < 0)
            return; /* that one will do it */
        if ((m->state == MEMBER_FAULTY || (m->unfinished && !m->lingers)) && row != NULL &&
            count < LIMIT_STAGED && now > row->since_us + limit_us)
            list[count++] = (struct ring_change){.kind = RING_REMOVE, .node = m->id};
    }
    if (count == 0 || 2 * alive <= all)
        return;
    /* What is on their disks may still be saved: whether it is given up is for people to say. */
    say_removed(g, list, count,
                lacks_replicas(v) ? -ERR_NOTWHOLE
                                  : member_commit_list(&g->members, list, count, &plan));
}

/* What others have done shows in the phases, which workers and antientropyd act by. */
static void publish_phases(struct gossipd *g)
{
    struct ring_view *v = &g->change->now;

    member_view(&g->members, v);
    if (memcmp(v->phase, g->view.phase, sizeof v->phase) != 0)
        gossipd_publish_ring(g);
}

/* Returns when to look again. */
static uint64_t go_on(struct gossipd *g)
{
    struct change_watch *c = &g->watch;
    uint64_t now = loop_now_us(g->loop);

    if (now >= c->look_us) {
        c->look_us = now + STEP_US;
        c->waits = true;
        publish_phases(g);
    }
    bool follow = gossipd_workers_follow(g);
    if (c->waits && !follow && now + FOLLOW_US < c->look_us)
        return now + FOLLOW_US;
    const struct repair_copied *copied = c->waits ? gossipd_copied(g) : NULL;
    if (c->waits && member_change_step(&g->members, follow ? &g->view : NULL,
                                       copied != NULL ? copied->step : NULL))
        gossipd_changed(g, true);
    c->waits = false;
    return c->look_us;
}

static void on_timer(void *arg)
{
    remove_dead(arg);
    gossipd_change_step(arg);
}

void gossipd_change_step(struct gossipd *g)
{
    uint64_t next = loop_now_us(g->loop) + REST_US;

    say_lost(g);
    measure(g);
    look_at_self(g);
    datacenters_step(g);
    if (ring_change_is_open(&g->view) && !gossipd_is_unsaved(g))
        next = go_on(g);
    loop_arm(g->loop, &g->watch.timer, next, on_timer, g);
}
