/* antientropyd of each node: it has partitions compared, keeps agreements, moves horizons on, purges,
 * refills, and lets surplus vnodes go. The protocol is the real one (core/available/antientropy/exchange.h, core/available/object/horizon.h,
 * core/available/antientropy/coord_repair.h), and so is the policy between data centres (core/available/antientropy/remote.h). */
#define RANDOM_STREAM RANDOM_REPAIR
#include "tests/sim/repair.h"

#include "base/err.h"
#include "core/available/antientropy/purge_guard.h"
#include "core/available/large/large.h"
#include "tests/sim/message_names.h"

#include <stdlib.h>

enum { HELD = 4 * REPAIR_RUNS };
#define TICK    MS(100)
#define STALLED SEC(4) /* an exchange without news for so long is given up */

/* Answers of a worker to its antientropyd, until what they tell is durable. */
struct held_answer {
    bool used;
    uint64_t lsn, serial, made_us;
    struct letter *answer, *asked;
};

struct held {
    int count; /* no later one has been used */
    struct held_answer answer[HELD];
};

/* --- runs --- */

static struct run *run_of_serial(struct repairer *r, uint64_t serial)
{
    for (int i = 0; i < REPAIR_RUNS; i++)
        if (r->run[i].used && r->run[i].serial == serial)
            return &r->run[i];
    return NULL;
}

struct remote_time repair_now(const struct repairer *r)
{
    return (struct remote_time){.mono_us = r->sim->now, .wall_ms = node_wall_ms(r->sim, r->node)};
}

static void report_vnode(struct repairer *r, unsigned partition)
{
    const struct vnode *v = &r->sim->node[r->node].disk.vnode[partition];

    remote_heard(&r->remote, partition, v->id,
                 v->id == 0 ? STANDING_MISSING : (enum standing)v->standing);
}

/* One that only gives has taken nothing: that says nothing of what it has if it has become a primary since. */
static bool has_same_role(const struct run *run)
{
    return ((run->side.flags & EXCHANGE_SURPLUS) != 0) == run->owner->surplus[run->partition];
}

/* The vnode has this id now. */
static void forget_agreements(struct repairer *r, unsigned partition, uint64_t id)
{
    horizon_reset(&r->agreed[partition], id);
    horizon_reset(&r->taken[partition], id);
    r->heard_ms[partition] = node_wall_ms(r->sim, r->node);
}

struct horizon *repair_agreements(struct repairer *r, unsigned partition)
{
    struct horizon *h = &r->agreed[partition];
    uint64_t id = r->sim->node[r->node].disk.vnode[partition].id;

    if (h->vnode != id)
        forget_agreements(r, partition, id);
    return h;
}

static void doubt_clocks(struct sim *s, unsigned node)
{
    s->node[node].doubt_us = s->now;
    s->node[node].doubt_ms = node_wall_ms(s, node);
}

static void forget_watermark(struct sim *s, unsigned node, unsigned partition)
{
    s->node[node].disk.vnode[partition].horizon_ms = 0;
    s->node[node].disk.vnode[partition].doubts_clock = true;
}

static void raise_watermark(struct sim *s, unsigned node, unsigned partition, uint64_t horizon_ms)
{
    struct vnode *v = &s->node[node].disk.vnode[partition];

    if (horizon_ms <= v->horizon_ms)
        return;
    v->horizon_ms = horizon_ms;
    v->doubts_clock = false;
}

void repair_clock_set(struct sim *s, unsigned node)
{
    struct repairer *r = s->node[node].repairer;

    if (!s->node[node].up || COORD_BUG(CLOCK_BELIEVED))
        return;
    doubt_clocks(s, node);
    for (unsigned p = 0; p < 1u << s->q_bits; p++) {
        forget_watermark(s, node, p);
        if (r->up)
            forget_agreements(r, p, r->agreed[p].vnode);
    }
    if (!r->up)
        return;
    remote_clock_set(&r->remote, repair_now(r));
    census_reset(&r->census);
}

static void look_at_clocks(const struct run *run)
{
    struct sim *s = run->owner->sim;
    unsigned node = run->owner->node;

    if (exchange_clocks(run->x) != EXCHANGE_CLOCKS_RIGHT)
        forget_watermark(s, node, run->partition);
    if (exchange_clocks(run->x) == EXCHANGE_CLOCKS_DIFFER)
        doubt_clocks(s, node);
}

static void record_agreement(struct run *run, bool counts)
{
    struct repairer *r = run->owner;
    struct sim *s = r->sim;
    struct vnode *v = &s->node[r->node].disk.vnode[run->partition];
    struct horizon *h = repair_agreements(r, run->partition);
    const struct node_id *peer = &s->node[run->peer].id;
    bool local = !node_is_remote(s, r->node, run->peer);

    s->agreements++;
    check_agreed(run);
    if (local && (counts || r->surplus[run->partition]))
        horizon_agreed(h, v->id, peer, exchange_as_of(run->x));
    if (local)
        horizon_agreed(&r->taken[run->partition], v->id, peer, exchange_taken_until(run->x));
    if (v->standing == STANDING_WHOLE)
        raise_watermark(s, r->node, run->partition, exchange_learned(run->x));
}

static void settle(struct run *run)
{
    struct repairer *r = run->owner;
    struct sim *s = r->sim;
    enum exchange_outcome outcome = exchange_outcome(run->x);
    struct exchange_stats stats;

    if (outcome == EXCHANGE_RUNNING)
        return;
    exchange_stats(run->x, &stats);
    s->exchanges++;
    if (run->began_us >= s->moved_since_us)
        s->moved += stats.pushed + stats.news_here;
    sim_trace(s, "exchange", r->node * 10u + run->peer, run->partition, outcome);
    report_vnode(r, run->partition);
    uint64_t caught_up_ms = remote_caught_up_ms(&r->remote, run->partition);
    bool counts = remote_ended(&r->remote, &s->node[run->peer].id, run->x, repair_now(r));

    if (remote_caught_up_ms(&r->remote, run->partition) != caught_up_ms)
        memset(r->next_us[run->partition], 0, sizeof r->next_us[0]);
    purge_guard_ended(&r->taken[run->partition], &s->node[run->peer].id, run->x);
    handover_note_exchange(&r->handover[run->partition], &s->node[run->peer].id, run->x,
                           run->began_us);
    if (run->leads && exchange_error(run->x) == -ERR_BUSY) /* as in round_ended() */
        r->next_us[run->partition][run->peer] = s->now + MS(400);
    if (outcome == EXCHANGE_AGREEMENT)
        r->agreed_us[run->partition][run->peer] = s->now;
    if (outcome == EXCHANGE_AGREEMENT && has_same_role(run) &&
        exchange_as_of(run->x) <= node_wall_ms(s, r->node) && /* the clock may have been set back */
        s->node[r->node].disk.vnode[run->partition].id == run->side.vnode)
        record_agreement(run, counts);
    check_forget(run);
    run->used = false;
}

static int host_send(void *arg, const struct repair *m)
{
    return repair_send(arg, m);
}

struct asking {
    struct repairer *owner;
    uint64_t serial, incarnation;
    struct letter *letter;
};

static void resume(struct sim *s, const struct event *e)
{
    struct repairer *r = e->p;
    struct run *run = !node_defer(s, r->node, e) && r->up ? run_of_serial(r, e->a) : NULL;

    if (run == NULL)
        return;
    exchange_resume(run->x, s->now);
    settle(run);
}

static void tell_answer(struct sim *s, const struct event *e)
{
    struct asking *a = e->p;
    struct run *run;

    if (node_defer(s, a->owner->node, e))
        return;
    run = a->owner->up ? run_of_serial(a->owner, a->serial) : NULL;
    if (run != NULL) {
        run->active_at = s->now;
        if (a->letter == NULL)
            exchange_abort(run->x, -ERR_UNAVAILABLE);
        else
            exchange_answer(run->x, &a->letter->m);
        if (exchange_pause_us(run->x) != 0)
            sim_after(s, exchange_pause_us(run->x), resume, a->owner, a->serial, 0);
        settle(run);
    }
    free(a->letter);
    free(a);
}

/* `letter` NULL: there will be no answer. */
static void answer_later(struct repairer *r, uint64_t serial, struct letter *letter)
{
    struct asking *a = malloc(sizeof *a);

    ASSERT(a != NULL);
    *a = (struct asking){.owner = r, .serial = serial, .letter = letter};
    sim_after(r->sim, sim_range(r->sim, 10, 300), tell_answer, a, 0, 0);
}

static void set_vnode(struct repair *answer, uint64_t vnode)
{
    switch (answer->kind) {
    case REPAIR_LOOKED:
        answer->u.LOOKED.vnode = vnode;
        break;
    case REPAIR_FETCHED:
        answer->u.FETCHED.vnode = vnode;
        break;
    case REPAIR_APPENDED:
        answer->u.APPENDED.vnode = vnode;
        break;
    case REPAIR_MERGED:
        answer->u.MERGED.vnode = vnode;
        break;
    default:
        answer->u.DROPPED.vnode = vnode;
    }
}

static void hold(struct worker *w, uint64_t serial, uint64_t lsn, const struct repair *answer,
                 struct letter *asked)
{
    if (w->held == NULL)
        w->held = calloc(1, sizeof *w->held);
    ASSERT(w->held != NULL);
    for (int i = 0; i < HELD; i++) {
        struct held_answer *h = &w->held->answer[i];

        if (h->used)
            continue;
        *h = (struct held_answer){true, lsn, serial, w->sim->now, letter_make(answer), asked};
        if (i == w->held->count)
            w->held->count++;
        return;
    }
    sim_fail(w->sim, "more answers to anti-entropy are waited for than there can be");
}

/* A request reaches the worker. */
static void ask_arrives(struct sim *s, const struct event *e)
{
    static struct buf out;
    struct asking *a = e->p;
    struct repairer *r = a->owner;
    struct run *run;
    struct repair answer;
    uint64_t lsn = 0;

    if (node_defer(s, r->node, e))
        return;
    run = r->up && r->incarnation == a->incarnation ? run_of_serial(r, a->serial) : NULL;
    uint16_t worker = run != NULL ? ring_worker_of(run->partition, (uint16_t)s->workers) : 0;
    struct worker *w = &s->node[r->node].worker[worker];

    if (run == NULL || !w->up) {
        if (run != NULL)
            answer_later(r, a->serial, NULL);
        free(a->letter);
        free(a);
        return;
    }
    const bool appends = a->letter->m.kind == REPAIR_APPEND;
    uint32_t done = 0;

    s->merging = appends || a->letter->m.kind == REPAIR_MERGE;
    if (appends)
        answer = repair_append(w, &a->letter->m.u.APPEND, &out);
    while (!appends && coord_repair(w->coord, &a->letter->m, &done, &out, &answer, &lsn, s->now,
                                    node_wall_ms(s, r->node)) == -ERR_COLD)
        w->warm_until = s->now + sim_percent(s, 20);
    s->merging = false;
    if (COORD_BUG(NO_SECOND_LOOK) && answer.kind == REPAIR_LOOKED)
        repair_look_at_tree(s, r->node, &a->letter->m.u.LOOK, &answer.u.LOOKED, &out);
    set_vnode(&answer, s->node[r->node].disk.vnode[run->partition].id);
    hold(w, a->serial, lsn, &answer, a->letter);
    free(a);
    worker_turn(w);
}

static int host_ask(void *arg, const struct repair *m)
{
    struct run *run = arg;
    struct repairer *r = run->owner;
    struct asking *a = malloc(sizeof *a);
    struct repair copy = *m;

    ASSERT(a != NULL);
    if (m->kind == REPAIR_MERGE)
        copy.u.MERGE.source = slice_of(r->sim->node[run->peer].id.b, NODE_ID_BYTES);
    *a = (struct asking){r, run->serial, r->incarnation, letter_make(&copy)};
    /* Clients write during an append, and the next batch may arrive before its end. */
    sim_after(r->sim, sim_range(r->sim, 10, m->kind == REPAIR_APPEND ? MS(20) : 300), ask_arrives,
              a, 0, 0);
    return 0;
}

void repair_turn(struct worker *w)
{
    struct repairer *r = w->sim->node[w->node].repairer;

    for (int i = 0; w->held != NULL && i < w->held->count; i++) {
        struct held_answer *h = &w->held->answer[i];

        if (!h->used || h->lsn > w->durable)
            continue;
        h->used = false;
        if (h->answer->m.kind == REPAIR_MERGED && h->answer->m.u.MERGED.status == 0)
            check_merged(w->sim, w->node, r->up ? run_of_serial(r, h->serial) : NULL,
                         &h->asked->m.u.MERGE, h->answer->m.u.MERGED.took, h->made_us);
        free(h->asked);
        answer_later(r, h->serial, h->answer);
    }
}

void repair_worker_gone(struct worker *w)
{
    struct repairer *r = w->sim->node[w->node].repairer;

    for (int i = 0; w->held != NULL && i < w->held->count; i++) {
        struct held_answer *h = &w->held->answer[i];

        if (!h->used)
            continue;
        h->used = false;
        free(h->answer);
        free(h->asked);
        answer_later(r, h->serial, NULL);
    }
    for (unsigned p = 0; r != NULL && p < 1u << w->sim->q_bits; p++)
        if (ring_worker_of(p, (uint16_t)w->sim->workers) == w->index)
            r->unhinted_us[p] = w->sim->now;
}

static struct run *take_run(struct repairer *r, unsigned peer, bool leads)
{
    static uint64_t serials;
    struct exchange_host host = {.send = host_send,
                                 .ask = host_ask,
                                 .leaves = repair_leaves,
                                 .rows = repair_rows,
                                 .objects = repair_objects,
                                 .batch = repair_batch};
    struct run *pool = r->run + (node_is_remote(r->sim, r->node, peer) ? REPAIR_POOL : 0);
    unsigned led = 0;

    for (int i = 0; i < REPAIR_POOL; i++)
        led += pool[i].used && pool[i].leads;
    for (int i = 0; i < REPAIR_POOL && (!leads || led < REPAIR_LED); i++) {
        struct run *run = &pool[i];

        if (run->used)
            continue;
        if (run->x == NULL) {
            host.arg = run;
            run->x = exchange_init(aligned_alloc(16, (exchange_size() + 15) & ~(size_t)15), &host);
        }
        run->used = true;
        run->leads = leads;
        run->peer = peer;
        run->partition = SIM_PARTITIONS;
        run->owner = r;
        run->serial = ++serials;
        run->active_at = r->sim->now;
        return run;
    }
    return NULL;
}

/* --- messages --- */

static void describe(struct run *run)
{
    struct repairer *r = run->owner;
    const struct node *node = &r->sim->node[r->node];

    run->side = repair_side(r->sim, r->node, run->partition);
    report_vnode(r, run->partition);
    remote_describe(&r->remote, &r->sim->node[run->peer].id, repair_now(r), &run->side);
    repair_agreements(r, run->partition); /* resets the tables after a change of the ID */
    purge_guard_describe(&r->taken[run->partition], &node->view, &node->index.walk[run->partition],
                         &r->sim->node[run->peer].id, &run->side);
    check_begin(run);
}

/* A partition has one remote exchange at a time. */
static bool compares_remotely(const struct repairer *r, unsigned partition)
{
    for (int i = REPAIR_POOL; i < REPAIR_RUNS; i++)
        if (r->run[i].used && r->run[i].partition == partition)
            return true;
    return false;
}

static int admit(struct repairer *r, unsigned peer, const struct repair_OPEN *open)
{
    struct sim *s = r->sim;

    if (s->node[r->node].disk.vnode[open->partition].id == 0) {
        if (!repair_is_primary(s, r->node, open->partition))
            return -ERR_NOTFOUND;
        disk_vnode_create(s, r->node, open->partition);
    }
    if (!node_is_remote(s, r->node, peer))
        return node_knows(s, r->node, peer) ? 0 : -ERR_DENIED;
    report_vnode(r, open->partition);
    return compares_remotely(r, open->partition)
               ? -ERR_BUSY
               : remote_admit(&r->remote, &s->node[peer].id, open, repair_now(r));
}

static void serve_open(struct repairer *r, const struct letter *l)
{
    const struct repair_OPEN *open = &l->m.u.OPEN;
    struct run *run = take_run(r, l->from, false);

    if (run == NULL)
        return; /* the other end gives up after a while */
    int rc = admit(r, l->from, open);

    run->partition = open->partition;
    run->number = open->exchange;
    run->generation = l->generation;
    if (rc != 0) {
        repair_send(run, &(struct repair){
                             .kind = REPAIR_OPENED,
                             .u.OPENED = {.exchange = open->exchange, .status = (uint32_t)-rc}});
        run->used = false;
        return;
    }
    describe(run);
    exchange_serve(run->x, &run->side, open);
    look_at_clocks(run);
    settle(run);
}

void repair_deliver(struct sim *s, const struct letter *l)
{
    struct repairer *r = s->node[l->to].repairer;

    if (!r->up)
        return;
    if (l->m.kind == REPAIR_OPEN) {
        serve_open(r, l);
        return;
    }
    for (int i = 0; i < REPAIR_RUNS; i++) {
        struct run *run = &r->run[i];

        if (!run->used || run->leads == l->by_leader || run->peer != l->from ||
            run->number != exchange_of(&l->m) || run->generation != l->generation)
            continue;
        run->active_at = s->now;
        exchange_set_window(run->x, run->number % 2 == 0 ? EXCHANGE_WIDE_BATCH : 0);
        /* A peer of the last release, one row in a batch, a few, or all. */
        exchange_set_copy_bytes(run->x,
                                (const uint32_t[]){0, 1, 1, 200, ROW_BATCH_BYTES}[run->number % 5]);
        if (exchange_receive(run->x, &l->m) != 0)
            sim_fail(s, "node %u finds fault with %s of node %u", l->to,
                     repair_name((int)l->m.kind), l->from);
        look_at_clocks(run);
        settle(run);
        return;
    }
}

void repair_broken(struct sim *s, unsigned node, unsigned leader, unsigned follower)
{
    struct repairer *r = s->node[node].repairer;

    for (int i = 0; r != NULL && r->up && i < REPAIR_RUNS; i++) {
        struct run *run = &r->run[i];

        if (!run->used || run->leads != (leader == node) ||
            run->peer != (leader == node ? follower : leader) ||
            run->generation == repair_generation(s, leader, follower))
            continue;
        exchange_abort(run->x, -ERR_CLOSED);
        settle(run);
    }
}

/* --- the rounds --- */

static void begin(struct repairer *r, unsigned partition, unsigned peer)
{
    struct sim *s = r->sim;
    struct run *run = take_run(r, peer, true);

    if (run == NULL)
        return;
    r->next_us[partition][peer] =
        s->now + sim_range(s, s->repair_interval_us / 2, s->repair_interval_us);
    run->partition = partition;
    run->number = ++r->numbers;
    run->generation = repair_generation(s, r->node, peer);
    describe(run);
    exchange_begin(run->x, run->number, &run->side);
    settle(run);
}

/* A surplus vnode is given away when it is not written to any more, once to each. */
static bool has_nothing_to_give(struct repairer *r, unsigned partition, unsigned peer)
{
    const struct sim *s = r->sim;
    const struct node *node = &s->node[r->node];
    const struct vnode *v = &node->disk.vnode[partition];
    const struct horizon *h = &r->agreed[partition];
    /* A stale vnode that has to be drained cannot just be deleted. */
    bool awaits_local_repair =
        v->standing == STANDING_AWAY && !remote_allows_drop(&r->remote, partition);

    return !repair_is_primary(s, r->node, partition) &&
           !handover_is_due(&r->handover[partition], &s->node[peer].id) &&
           (s->now < v->written_us + s->surplus_us ||
            (!awaits_local_repair && h->vnode == v->id &&
             horizon_agreement(h, &s->node[peer].id) > v->written_ms));
}

static void compare_with(struct repairer *r, unsigned partition, const struct ring_walk *walk)
{
    struct sim *s = r->sim;

    for (unsigned i = 0; i < walk->primaries && !s->repair_paused; i++) {
        unsigned peer = node_at(s, r->node, walk->member[i]);

        if (has_nothing_to_give(r, partition, peer) || (s->repair_skips_down && !s->node[peer].up))
            continue;
        if (peer != r->node && s->now >= r->next_us[partition][peer] &&
            s->node[r->node].view.members[walk->member[i]].state != MEMBER_FAULTY)
            begin(r, partition, peer);
    }
}

static void compare_with_others(struct repairer *r, unsigned partition)
{
    const struct ring_index *index = &r->sim->node[r->node].index;

    compare_with(r, partition, &index->walk[partition]);
    if (index->other[partition].count > 0 && repair_is_primary(r->sim, r->node, partition))
        compare_with(r, partition, &index->other[partition]);
}

static void compare_remotely(struct repairer *r, unsigned partition)
{
    const struct sim *s = r->sim;

    if (s->dcs == NULL || s->remote_repair_paused || compares_remotely(r, partition))
        return;
    uint16_t member = remote_next(&r->remote, partition, repair_now(r));

    if (member != RING_NO_OWNER)
        begin(r, partition, node_at(s, r->node, member));
}

static void note_backlogs(struct repairer *r)
{
    const struct sim *s = r->sim;
    const struct node *node = &s->node[r->node];

    for (uint8_t site = 1; s->backlog != 0 && site < datacenter_count(&node->view); site++) {
        unsigned target = SIM_NODES + (unsigned)(node->view.datacenters[site].id - site_id(0));
        uint32_t count = 0;

        for (unsigned k = 0; k < s->keys; k++)
            count += image_has_hint(&node->disk.live, target, k);
        if (count >= s->backlog)
            remote_note_hints(&r->remote, site, repair_now(r));
    }
}

static void care_for_primary(struct repairer *r, unsigned partition)
{
    struct sim *s = r->sim;
    struct node *node = &s->node[r->node];
    struct vnode *v = &node->disk.vnode[partition];
    const struct ring_walk *walk = &node->index.walk[partition];
    struct horizon *h = repair_agreements(r, partition);
    v->stamp_ms = node_wall_ms(s, r->node);
    if (v->standing != STANDING_WHOLE &&
        horizon_complete(&r->taken[partition], &node->view, walk, r->heard_ms[partition], false)) {
        v->standing =
            (uint8_t)remote_judge_rebuilt(&r->remote, partition, v->horizon_ms != 0, repair_now(r));
        if (v->standing == STANDING_WHOLE) {
            v->whole_us = s->now;
            sim_trace(s, "whole", r->node, partition, v->id);
        }
    }
    if (v->standing != STANDING_WHOLE || node->index.other[partition].count > 0)
        return;
    struct worker *w = &node->worker[ring_worker_of(partition, (uint16_t)s->workers)];
    uint64_t before_ms = v->horizon_ms, horizon_ms = 0;

    if (remote_move_horizon(&r->remote, partition, h, node_wall_ms(s, r->node),
                            v->late_ms > node->doubt_ms ? v->late_ms : node->doubt_ms,
                            &horizon_ms)) {
        v->purges = true;
        if (s->dcs != NULL && horizon_ms != r->proposed_ms[partition])
            dc_check_proposal(s, r->node, partition, horizon_ms);
        r->proposed_ms[partition] = horizon_ms;
        raise_watermark(s, r->node, partition,
                        s->skips_census ? horizon_ms
                                        : census_advance(&r->census, partition, horizon_ms));
        if (w->up)
            large_note_synced(coord_large(w->coord), partition, horizon_ms + s->hint_age_ms);
    }
    if (s->dcs != NULL && v->horizon_ms > before_ms)
        dc_check_watermark(s, r->node, partition, before_ms);
    if (!s->skips_census && v->horizon_ms > before_ms)
        forfeit_check_watermark(s, r->node, partition);
    if (v->purges || COORD_BUG(LATE_IS_PURGED))
        disk_purge(w, partition);
}

static bool has_hints(const struct sim *s, unsigned node, unsigned partition)
{
    FOR_ROWS (s, partition, k)
        if (s->node[node].disk.live.hints[k] != 0)
            return true;
    return false;
}

static bool is_clean(const struct sim *s, unsigned node, unsigned partition)
{
    const struct journal *j =
        &s->node[node].worker[ring_worker_of(partition, (uint16_t)s->workers)].journal;

    for (uint32_t i = 0; i < j->count; i++)
        if (s->key[j->ops[i].key].partition == partition)
            return false;
    FOR_ROWS (s, partition, k)
        if (s->node[node].disk.dirty_ms[k] != 0)
            return false;
    return true;
}

static void care_for_surplus(struct repairer *r, unsigned partition)
{
    struct sim *s = r->sim;
    struct node *node = &s->node[r->node];
    struct vnode *v = &node->disk.vnode[partition];
    const struct ring_walk *walk = &node->index.walk[partition];
    struct horizon *h = repair_agreements(r, partition);
    uint64_t wall_ms = node_wall_ms(s, r->node);

    /* The store resets this time after a jump of the clock, and when it opens the vnode. */
    if (v->written_ms > wall_ms + HORIZON_SLACK_MS) {
        v->written_ms = wall_ms;
        horizon_reset(h, v->id);
    }
    v->stamp_ms = wall_ms;
    if (v->standing == STANDING_AWAY &&
        horizon_complete(h, &node->view, walk, r->heard_ms[partition], false)) {
        v->standing = STANDING_WHOLE;
        v->whole_us = node->disk.back_us[partition] = s->now;
    }
    if (s->now < v->written_us + s->surplus_us || has_hints(s, r->node, partition) ||
        !is_clean(s, r->node, partition) || !remote_allows_drop(&r->remote, partition) ||
        !horizon_complete(h, &node->view, walk, v->written_ms, true))
        return;
    check_surplus(s, r->node, partition);
    if (v->standing == STANDING_AWAY)
        node->disk.back_us[partition] = s->now;
    census_note_deletion(&r->census, partition, s->now);
    disk_vnode_drop(s, r->node, partition);
}

/* A record is read for no other reason than to see whether it can be. */
static void verify(struct repairer *r)
{
    struct sim *s = r->sim;
    unsigned k = (unsigned)rand_below(sim_rand(s), s->keys);
    struct worker *w = &s->node[r->node].worker[worker_of_key(s, r->node, k)];
    struct slice object;

    if (w->up && s->node[r->node].disk.live.object[k] != NULL)
        disk_load(w, k, &object);
}

static void give_up_stalled(struct repairer *r)
{
    for (int i = 0; i < REPAIR_RUNS; i++) {
        struct run *run = &r->run[i];

        if (!run->used || r->sim->now - run->active_at < STALLED)
            continue;
        exchange_abort(run->x, -ERR_TIMEOUT);
        settle(run);
    }
}

static void tick(struct sim *s, const struct event *e)
{
    struct repairer *r = e->p;
    unsigned first;

    if (node_defer(s, r->node, e) || !r->up || r->incarnation != e->a)
        return;
    give_up_stalled(r);
    verify(r);
    repair_hints_expire(r);
    note_backlogs(r);
    census_tick(&r->census, repair_now(r));
    first = (unsigned)rand_below(sim_rand(s), 1u << s->q_bits);
    for (unsigned i = 0; i < 1u << s->q_bits; i++) {
        unsigned p = (first + i) % (1u << s->q_bits);
        struct vnode *v = &s->node[r->node].disk.vnode[p];
        bool primary = repair_is_primary(s, r->node, p);

        if (sim_percent(s, 20))
            disk_flush(s, r->node, p);
        if (!s->node[r->node].worker[ring_worker_of(p, (uint16_t)s->workers)].up)
            continue;
        if (v->id == 0 && primary)
            disk_vnode_create(s, r->node, p);
        report_vnode(r, p);
        if (v->id == 0 || primary)
            r->unhinted_us[p] = 0;
        if (v->id == 0)
            continue;
        repair_hints_hand_over(r, p);
        compare_with_others(r, p);
        compare_remotely(r, p);
        if (primary)
            care_for_primary(r, p);
        else
            care_for_surplus(r, p);
    }
    dc_gaps_tick(s, r->node);
    sim_after(s, TICK, tick, r, e->a, 0);
}

/* --- the outside --- */

static void note_roles(struct repairer *r)
{
    for (unsigned p = 0; p < 1u << r->sim->q_bits; p++) {
        bool surplus = !repair_is_primary(r->sim, r->node, p);

        if (r->surplus[p] != surplus)
            r->agreed[p].count = r->taken[p].count = 0;
        r->surplus[p] = surplus;
    }
}

static void set_view(struct repairer *r)
{
    const struct node *node = &r->sim->node[r->node];

    if (remote_needs_table(&r->remote, &node->view)) {
        void *table = calloc(1, remote_table_size(&r->remote));

        ASSERT(table != NULL);
        remote_set_table(&r->remote, table);
    }
    remote_set_view(&r->remote, &node->view, &node->index, repair_now(r));
    census_note_view(&r->census);
    for (unsigned p = 0; p < 1u << r->sim->q_bits; p++)
        handover_note_view(&r->handover[p], &node->view, &node->index.walk[p]);
    for (int i = REPAIR_POOL; i < REPAIR_RUNS; i++) {
        struct run *run = &r->run[i];

        if (!run->used || node_knows(r->sim, r->node, run->peer))
            continue;
        repair_reset(r->sim, r->node, run->peer);
        exchange_abort(run->x, -ERR_CLOSED);
        settle(run);
    }
}

static void start_remote(struct repairer *r)
{
    const struct sim *s = r->sim;
    struct remote_conf conf = {.interval_ms = s->repair_interval_us / 1000,
                               .hint_age_ms = s->hint_age_ms,
                               .request_timeout_ms = s->conf.timeout_ms};

    free(r->remote.vnodes);
    remote_init(&r->remote, &conf, 1u << s->q_bits, s->trace);
    repair_census_start(r);
    set_view(r);
}

void repair_start(struct sim *s, unsigned node)
{
    struct repairer *r = s->node[node].repairer;
    uint64_t wall_ms = node_wall_ms(s, node);

    if (!s->repair)
        return;
    if (s->repair_net == NULL)
        repair_net_init(s);
    if (r == NULL) {
        r = calloc(1, sizeof *r);
        ASSERT(r != NULL);
        r->sim = s;
        r->node = node;
        s->node[node].repairer = r;
    }
    r->up = true;
    r->incarnation++;
    memset(r->agreed, 0, sizeof r->agreed);
    memset(r->taken, 0, sizeof r->taken);
    memset(r->next_us, 0, sizeof r->next_us);
    memset(r->handover, 0, sizeof r->handover);
    note_roles(r);
    start_remote(r);
    for (unsigned p = 0; p < SIM_PARTITIONS; p++) {
        struct vnode *v = &s->node[node].disk.vnode[p];

        if (v->id != 0 && wall_ms > v->stamp_ms + s->hint_age_ms &&
            (v->standing == STANDING_WHOLE || !COORD_BUG(INCOMPLETE_NEVER_STALE)))
            v->standing = STANDING_AWAY;
    }
    sim_after(s, sim_range(s, 1, TICK), tick, r, r->incarnation, 0);
}

void repair_stop(struct sim *s, unsigned node)
{
    struct repairer *r = s->node[node].repairer;

    if (r == NULL || !r->up)
        return;
    r->up = false;
    for (int i = 0; i < REPAIR_RUNS; i++) {
        if (!r->run[i].used)
            continue;
        exchange_abort(r->run[i].x, -ERR_CLOSED);
        check_forget(&r->run[i]);
        r->run[i].used = false;
    }
    repair_node_gone(s, node);
}

/* What this node is no replica of is not written to with the others any more. */
void repair_view(struct sim *s, unsigned node)
{
    struct repairer *r = s->node[node].repairer;

    if (r != NULL)
        note_roles(r);
    if (r != NULL && r->up)
        set_view(r);
    for (unsigned p = 0; s->repair && p < 1u << s->q_bits; p++) {
        struct vnode *v = &s->node[node].disk.vnode[p];

        if (v->id != 0 && v->standing == STANDING_WHOLE && !repair_is_primary(s, node, p))
            v->standing = STANDING_MISSING;
    }
}
