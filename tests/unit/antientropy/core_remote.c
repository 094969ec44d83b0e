/* Anti-entropy between data centres: what counts, when a vnode is done, and who goes first. All trees are equal, so an
 * exchange is one OPEN and its answer. The tests look at partition 0, whose primaries are a data centre's first three nodes. */
#include "core/available/antientropy/remote.h"

#include "base/err.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

enum { A1, A2, A3, A4, B1, B2, B3, B4, C1, C2, C3, C4, NODES };
enum { A, B, C, DCS, PER_DC = 4, Q_BITS = 3, Q = 1 << Q_BITS };
enum { INTERVAL_MS = 60000, HINT_AGE_MS = 1000, BACK_MS = 2 * HINT_AGE_MS, TIMEOUT_MS = 2000 };

/* What gossip spreads. */
static struct dc {
    uint8_t state; /* DATACENTER_LEFT: not listed */
    uint64_t epoch;
    bool moves; /* the fourth node replaces the third */
} dcs[DCS];

static struct node {
    bool faulty;
    struct ring_view view;
    struct ring_index index;
    struct remote remote;
    struct horizon local;
    uint64_t vnode, horizon_ms;
    enum standing standing;
    struct exchange *x;
    struct repair sent;
} nodes[NODES];

static struct remote_time now;

static void pass(uint64_t ms)
{
    now.wall_ms += ms;
    now.mono_us += 1000 * ms;
}

static struct node_id id_of(int node)
{
    return (struct node_id){{(uint8_t)(node + 1)}};
}

static void list_dc(struct ring_view *v, uint8_t index, int dc)
{
    struct ring_datacenter *d = &v->datacenters[index];
    uint16_t first = ring_node_count(v);
    uint16_t *owner = index == 0 ? v->owner : d->owner, *next = index == 0 ? v->next : d->next;

    *d = (struct ring_datacenter){.id = 100u + (unsigned)dc,
                                  .state = dcs[dc].state,
                                  .n = 3,
                                  .first = first,
                                  .epoch = dcs[dc].epoch};
    if (d->epoch == 0)
        return;
    d->count = PER_DC;
    *(index == 0 ? &v->member_count : &v->remote_count) += PER_DC;
    for (int i = 0; i < PER_DC; i++) {
        struct member *m = &v->members[first + i];
        int node = dc * PER_DC + i;

        *m = (struct member){.id = id_of(node),
                             .site = index,
                             .state = nodes[node].faulty ? MEMBER_FAULTY : MEMBER_ALIVE};
    }
    for (int p = 0; p < Q; p++) {
        owner[p] = (uint16_t)(first + p % 3);
        next[p] = (uint16_t)(owner[p] + (dcs[dc].moves && p % 3 == 2));
    }
}

/* The node learns all that gossip has. */
static void learn(int node)
{
    struct node *n = &nodes[node];
    struct ring_view *v = &n->view;
    int own = node / PER_DC;

    memset(v, 0, sizeof *v);
    v->epoch = dcs[own].epoch;
    v->q_bits = Q_BITS;
    v->n = 3;
    v->self = (uint16_t)(node % PER_DC);
    list_dc(v, 0, own);
    for (int dc = 0; dc < DCS && dcs[own].state != DATACENTER_WAITING; dc++)
        if (dc != own && dcs[dc].state >= DATACENTER_JOINING &&
            dcs[dc].state <= DATACENTER_DRAINING)
            list_dc(v, ++v->remote_datacenters, dc);
    memset(v->phase, dcs[own].moves ? RING_MOVING : RING_SETTLED, Q);
    ring_index_build(v, 3, &n->index);
    if (remote_needs_table(&n->remote, v))
        remote_set_table(&n->remote, calloc(1, remote_table_size(&n->remote)));
    remote_set_view(&n->remote, v, &n->index, now);
    remote_heard(&n->remote, 0, n->vnode, n->standing);
}

static void all_learn(void)
{
    for (int node = 0; node < NODES; node++)
        learn(node);
    pass(10000);
}

static void set_standing(int node, enum standing standing)
{
    nodes[node].standing = standing;
    remote_heard(&nodes[node].remote, 0, nodes[node].vnode, standing);
}

static void set_faulty(int dc, bool faulty)
{
    for (int i = 0; i < PER_DC; i++)
        nodes[dc * PER_DC + i].faulty = faulty;
}

static int keep_sent(void *arg, const struct repair *m)
{
    ((struct node *)arg)->sent = *m;
    return 0;
}

static struct exchange_side side_of(int node, int peer)
{
    struct node *n = &nodes[node];
    struct node_id id = id_of(peer);
    struct exchange_side side = {.q_bits = Q_BITS,
                                 .vnode = n->vnode,
                                 .horizon_ms = n->horizon_ms,
                                 .now_ms = now.wall_ms,
                                 .as_of_ms = now.wall_ms};

    if (!ring_keeps(&n->index, 0, n->view.self))
        side.flags = EXCHANGE_SURPLUS;
    else if (n->standing == STANDING_WHOLE)
        side.flags = EXCHANGE_WHOLE;
    remote_describe(&n->remote, &id, now, &side);
    return side;
}

static bool end(int node, int peer)
{
    struct node *n = &nodes[node];
    struct node_id id = id_of(peer);
    bool counts = remote_ended(&n->remote, &id, n->x, now);

    if (counts && node / PER_DC == peer / PER_DC)
        horizon_agreed(&n->local, n->vnode, &id, exchange_as_of(n->x));
    return counts;
}

/* OPEN is on its way for so long. Returns whether the exchange counts at the initiator. */
static bool compare_delayed(int from, int to, uint64_t delay_ms)
{
    struct exchange_side mine = side_of(from, to), theirs;

    exchange_begin(nodes[from].x, 1, &mine);
    pass(delay_ms);
    theirs = side_of(to, from);
    exchange_serve(nodes[to].x, &theirs, &nodes[from].sent.u.OPEN);
    assert_int_equal(exchange_receive(nodes[from].x, &nodes[to].sent), 0);
    end(to, from);
    return end(from, to);
}

static bool compare(int from, int to)
{
    return compare_delayed(from, to, 0);
}

static void compare_with_dc(int node, int dc)
{
    for (int peer = dc * PER_DC; peer < dc * PER_DC + 3; peer++)
        if (peer != node)
            compare(node, peer);
}

static void fail_exchange(int from, int to, int error)
{
    struct exchange_side mine = side_of(from, to);

    exchange_begin(nodes[from].x, 1, &mine);
    exchange_abort(nodes[from].x, error);
    end(from, to);
}

/* 0: it stands still. */
static uint64_t watermark(int node)
{
    uint64_t ms = 0;

    remote_move_horizon(&nodes[node].remote, 0, &nodes[node].local, now.wall_ms, 0, &ms);
    return ms;
}

/* The node that it would compare with now, or -1. */
static int next_of(int node)
{
    uint16_t member = remote_next(&nodes[node].remote, 0, now);

    return member == RING_NO_OWNER ? -1 : nodes[node].view.members[member].id.b[0] - 1;
}

static int admit(int node, int peer)
{
    struct node_id id = id_of(peer);
    struct repair_OPEN open = {.flags = side_of(peer, node).flags};

    return remote_admit(&nodes[node].remote, &id, &open, now);
}

static bool is_done(int node)
{
    return remote_is_done(&nodes[node].remote, 0, nodes[node].vnode, nodes[node].standing);
}

static int begin(void **state)
{
    const struct remote_conf conf = {INTERVAL_MS, HINT_AGE_MS, TIMEOUT_MS};

    (void)state;
    now = (struct remote_time){.mono_us = 1000000, .wall_ms = 1700000000000};
    memset(nodes, 0, sizeof nodes);
    dcs[A] = dcs[B] = (struct dc){.state = DATACENTER_ACTIVE, .epoch = 1};
    dcs[C] = (struct dc){.state = DATACENTER_WAITING, .epoch = 1};
    for (int node = 0; node < NODES; node++) {
        struct node *n = &nodes[node];
        struct exchange_host host = {.arg = n, .send = keep_sent};

        n->vnode = 1000u + (unsigned)node;
        n->standing = node >= C1 ? STANDING_MISSING : STANDING_WHOLE;
        n->x = exchange_init(aligned_alloc(16, (exchange_size() + 15) & ~(size_t)15), &host);
        horizon_reset(&n->local, n->vnode);
        remote_init(&n->remote, &conf, Q, 1);
    }
    all_learn();
    return 0;
}

static int finish(void **state)
{
    (void)state;
    for (int node = 0; node < NODES; node++) {
        exchange_fini(nodes[node].x);
        free(nodes[node].x);
        free(nodes[node].remote.vnodes);
    }
    return 0;
}

/* ---- the watermark ---- */

static void the_watermark_waits_for_every_remote_replica_also_in_a_cut(void **state)
{
    (void)state;
    compare_with_dc(A1, A);
    compare(A1, B1);
    compare(A1, B2);
    assert_int_equal(watermark(A1), 0);
    compare(B3, A1);
    uint64_t before_ms = now.wall_ms - BACK_MS;

    assert_int_equal(watermark(A1), before_ms);
    set_faulty(B, true);
    all_learn();
    compare_with_dc(A1, A);
    assert_int_equal(watermark(A1), before_ms);
    assert_int_equal(remote_oldest_sync_ms(&nodes[A1].remote, 1, now.wall_ms), now.wall_ms - 20000);
}

static void a_joining_data_centre_holds_the_watermark_even_before_its_ring_is_known(void **state)
{
    (void)state;
    dcs[C] = (struct dc){.state = DATACENTER_JOINING};
    for (int node = A1; node <= B4; node++)
        learn(node);
    pass(10000);
    compare_with_dc(A1, A);
    compare_with_dc(A1, B);
    assert_int_equal(watermark(A1), 0);
    dcs[C].epoch = 1;
    all_learn();
    for (int node = C1; node <= C3; node++)
        compare(node, A1);
    assert_int_equal(watermark(A1), 0);
    for (int node = C1; node <= C3; node++)
        set_standing(node, STANDING_WHOLE);
    compare_with_dc(A1, C);
    assert_int_not_equal(watermark(A1), 0);
}

static void a_data_centre_outside_the_cluster_has_no_watermark(void **state)
{
    (void)state;
    compare_with_dc(C1, C);
    assert_int_equal(watermark(C1), 0);
    assert_false(remote_bootstraps_in_sync(&nodes[C1].view));
    assert_false(remote_allows_in_sync(&nodes[C1].remote, 0));
    assert_true(remote_bootstraps_in_sync(&nodes[A1].view));
}

static void an_exchange_between_different_views_does_not_count(void **state)
{
    (void)state;
    dcs[B].epoch = 3;
    learn(B1);
    pass(10);
    assert_false(compare(A1, B1));
    assert_false(compare(B1, A1));
    learn(A1);
    assert_true(compare(A1, B1));
    assert_true(compare(A1, A2)); /* remote rings do not concern a local pair */
    dcs[C].state = DATACENTER_JOINING;
    learn(A1);
    assert_false(compare(A1, A2));
    assert_false(compare(A2, A1));
    assert_false(compare(B1, A1));
}

static void a_remote_ring_change_adds_replicas_and_voids_sync_times(void **state)
{
    (void)state;
    compare_with_dc(A1, B);
    dcs[B] = (struct dc){.state = DATACENTER_ACTIVE, .epoch = 3, .moves = true};
    all_learn();
    compare_with_dc(A1, A);
    compare_with_dc(A1, B);
    assert_int_equal(watermark(A1), 0);
    compare(A1, B4);
    assert_int_not_equal(watermark(A1), 0);
    dcs[B] = (struct dc){.state = DATACENTER_ACTIVE, .epoch = 4};
    all_learn();
    assert_int_equal(watermark(A1), 0);
}

static void local_sync_times_from_before_a_removal_do_not_count(void **state)
{
    (void)state;
    compare_with_dc(A1, A);
    pass(10);
    dcs[B].state = DATACENTER_REMOVED;
    all_learn();
    assert_int_equal(watermark(A1), 0);
    assert_int_equal(admit(A1, B1), -ERR_DENIED);
    compare_with_dc(A1, A);
    assert_int_equal(watermark(A1), now.wall_ms - BACK_MS);
}

static void a_delayed_open_counts_as_of_when_it_was_sent(void **state)
{
    (void)state;
    uint64_t sent_ms = now.wall_ms;

    compare_delayed(B1, A1, 30000);
    compare(B2, A1);
    compare(B3, A1);
    compare_with_dc(A1, A);
    assert_int_equal(watermark(A1), sent_ms - BACK_MS);
}

static void a_new_vnode_id_or_a_set_clock_voids_sync_times(void **state)
{
    (void)state;
    compare_with_dc(A1, B);
    horizon_reset(&nodes[A1].local, ++nodes[A1].vnode);
    set_standing(A1, STANDING_WHOLE);
    compare_with_dc(A1, A);
    assert_int_equal(watermark(A1), 0);
    compare_with_dc(A1, B);
    assert_int_not_equal(watermark(A1), 0);
    remote_clock_set(&nodes[A1].remote, now);
    pass(10);
    compare_with_dc(A1, A);
    assert_int_equal(watermark(A1), 0);
}

static void a_replica_without_a_watermark_inherits_one(void **state)
{
    (void)state;
    nodes[A2].horizon_ms = 777;
    compare(A1, A2);
    assert_int_equal(exchange_learned(nodes[A1].x), 777);
    nodes[A1].horizon_ms = 5;
    compare(A1, A2);
    assert_int_equal(exchange_learned(nodes[A1].x), 0);
}

/* ---- joining and draining ---- */

static void a_joining_replica_needs_every_serving_data_centre(void **state)
{
    (void)state;
    dcs[C].state = DATACENTER_JOINING;
    for (int node = 0; node < NODES; node++)
        learn(node);
    pass(TIMEOUT_MS / 2);
    assert_int_equal(next_of(C1), -1);
    compare_with_dc(C1, B); /* writes may be in flight */
    pass(TIMEOUT_MS);
    assert_int_equal(next_of(C1), A1);
    compare_with_dc(C1, A);
    assert_false(remote_allows_in_sync(&nodes[C1].remote, 0));
    set_standing(B3, STANDING_MISSING);
    assert_int_equal(admit(B3, C1), -ERR_NOTWHOLE);
    compare_with_dc(C1, B);
    assert_false(remote_allows_in_sync(&nodes[C1].remote, 0));
    nodes[B3].faulty = true;
    all_learn();
    assert_true(remote_allows_in_sync(&nodes[C1].remote, 0));
    assert_int_equal(next_of(C1), -1);
    assert_false(is_done(C1));
    set_standing(C1, STANDING_WHOLE);
    assert_true(is_done(C1));
}

static void one_of_three_primaries_does_not_fill_a_joining_replica(void **state)
{
    (void)state;
    dcs[C].state = DATACENTER_JOINING;
    nodes[A2].faulty = nodes[A3].faulty = true;
    all_learn();
    compare(C1, A1);
    compare_with_dc(C1, B);
    assert_false(remote_allows_in_sync(&nodes[C1].remote, 0));
}

static void draining_needs_later_exchanges_of_every_vnode(void **state)
{
    (void)state;
    assert_true(remote_allows_drop(&nodes[B4].remote, 0));
    dcs[B].state = DATACENTER_LEAVING;
    all_learn();
    compare_with_dc(B1, A);
    assert_false(remote_allows_drop(&nodes[B4].remote, 0));
    assert_int_equal(next_of(B4), -1);
    dcs[B].state = DATACENTER_DRAINING;
    all_learn();
    for (int node = B1; node <= B4; node += 3) {
        assert_false(is_done(node));
        assert_int_equal(next_of(node), A1);
        compare(node, A1);
        assert_false(is_done(node));
        compare(node, A2);
        assert_true(is_done(node));
    }
    assert_true(remote_allows_drop(&nodes[B4].remote, 0));
    assert_false(remote_is_done(&nodes[B1].remote, 0, nodes[B1].vnode + 1, STANDING_WHOLE));
}

static void draining_into_a_ring_change_needs_all_replicas(void **state)
{
    (void)state;
    dcs[B].state = DATACENTER_DRAINING;
    dcs[A] = (struct dc){.state = DATACENTER_ACTIVE, .epoch = 3, .moves = true};
    all_learn();
    compare_with_dc(B1, A);
    assert_false(is_done(B1));
    compare(B1, A4);
    assert_true(is_done(B1));
}

static void the_last_data_centres_cannot_drain_into_each_other(void **state)
{
    (void)state;
    dcs[A].state = dcs[B].state = DATACENTER_DRAINING;
    all_learn();
    compare_with_dc(B1, A);
    assert_false(is_done(B1));
}

/* ---- the schedule ---- */

static void cut_and_heal(void)
{
    for (int node = A1; node <= A3; node++)
        compare_with_dc(node, B);
    for (int heal = 0; heal < 2; heal++) {
        for (int dc = A; dc <= B; dc++) {
            set_faulty(1 - dc, !heal);
            for (int i = 0; i < PER_DC; i++)
                learn(dc * PER_DC + i);
            set_faulty(1 - dc, false);
        }
        pass(1000);
    }
}

static void a_backlog_crosses_between_the_first_primaries_and_then_locally(void **state)
{
    (void)state;
    cut_and_heal();
    assert_int_equal(next_of(A1), B1);
    assert_int_equal(next_of(A2), -1);
    assert_int_equal(admit(B1, A1), 0);
    assert_int_equal(admit(B2, A1), -ERR_BUSY);
    fail_exchange(A1, B1, -ERR_BUSY);
    assert_int_equal(next_of(A1), -1);
    compare(A1, B1);
    assert_int_equal(remote_caught_up_ms(&nodes[A1].remote, 0), now.wall_ms);
    assert_int_equal(remote_caught_up_ms(&nodes[B1].remote, 0), now.wall_ms);
    compare(A1, A2);
    compare(B2, B1);
    assert_int_equal(next_of(A2), B1);
    assert_int_equal(admit(B2, A2), 0);
    assert_int_equal(next_of(A3), -1);
    assert_int_equal(remote_poll_ms(&nodes[A2].remote, 0, now), 0);
    assert_int_not_equal(remote_poll_ms(&nodes[A3].remote, 0, now), 0);
}

static void the_others_wait_only_while_the_first_primary_is_at_work(void **state)
{
    (void)state;
    cut_and_heal();
    for (int turn = 0; turn < 10; turn++) {
        pass(INTERVAL_MS);
        compare(A1, A2);
        assert_int_equal(next_of(A2), -1);
    }
    fail_exchange(A1, B1, -ERR_CLOSED);
    assert_int_equal(next_of(A1), B2);
    for (int turn = 0; turn < 4; turn++) {
        pass(INTERVAL_MS);
        compare(A1, A2);
    }
    assert_int_equal(next_of(A2), B1);
}

static void the_hints_of_a_local_peer_go_first_for_a_limited_time(void **state)
{
    (void)state;
    cut_and_heal();
    for (int second = 0; second < 890; second++) {
        remote_note_hints(&nodes[A2].remote, 1, now);
        compare(A1, A2);
        assert_int_equal(next_of(A1), -1);
        assert_int_equal(admit(A1, B1), -ERR_BUSY);
        pass(1000);
    }
    for (int second = 0; second < 20; second++) {
        remote_note_hints(&nodes[A2].remote, 1, now);
        compare(A1, A2);
        pass(1000);
    }
    assert_int_equal(next_of(A1), B1);
}

static void a_replica_that_is_not_in_sync_is_repaired_locally(void **state)
{
    (void)state;
    for (enum standing standing = STANDING_MISSING; standing <= STANDING_AWAY; standing++) {
        set_standing(A1, standing);
        assert_int_equal(next_of(A1), -1);
        assert_int_equal(admit(A1, B1), -ERR_NOTWHOLE);
        assert_true(remote_allows_in_sync(&nodes[A1].remote, 0));
    }
}

static void one_end_of_a_pair_begins_once_in_an_interval(void **state)
{
    int begun[NODES] = {0};

    (void)state;
    for (int node = A1; node <= A3; node++)
        compare_with_dc(node, B);
    for (int second = 0; second < 10 * INTERVAL_MS / 1000; second++) {
        pass(1000);
        for (int node = A1; node <= B4; node++)
            for (int peer; (peer = next_of(node)) >= 0; begun[node]++)
                compare(node, peer);
    }
    for (int node = A1; node <= A3; node++) {
        assert_in_range(begun[node], 3 * 9, 3 * 10);
        assert_int_equal(begun[node + PER_DC], 0);
    }
}

/* ---- lost replicas ---- */

/* The primaries of a data centre lose their disks, and are compared with each other. */
static void lose(int dc)
{
    for (int node = dc * PER_DC; node < dc * PER_DC + 3; node++) {
        nodes[node].vnode += 100;
        set_standing(node, STANDING_MISSING);
    }
    for (int node = dc * PER_DC; node < dc * PER_DC + 3; node++) {
        compare_with_dc(node, dc);
        assert_int_equal(remote_judge_rebuilt(&nodes[node].remote, 0, false, now),
                         STANDING_MISSING);
    }
    pass(1000);
}

static bool comes_in_sync(int node)
{
    return remote_judge_rebuilt(&nodes[node].remote, 0, false, now) == STANDING_WHOLE;
}

static void a_lost_replica_waits_for_the_reachable_replicas_of_one_other_data_centre(void **)
{
    dcs[C].state = DATACENTER_ACTIVE;
    set_faulty(C, true);
    all_learn();
    lose(A);
    assert_int_equal(next_of(A1), B1);
    compare(A1, B1);
    compare(A1, B2);
    assert_false(comes_in_sync(A1));
    fail_exchange(A1, B3, -ERR_NOTWHOLE);
    assert_true(comes_in_sync(A1));
    set_standing(A1, STANDING_WHOLE);
    assert_false(remote_is_lost(&nodes[A1].remote, 0));
    compare(A2, A1);
    assert_false(comes_in_sync(A2));
}

static void a_lost_replica_waits_through_a_cut_but_not_for_a_removed_data_centre(void **)
{
    set_faulty(B, true);
    all_learn();
    lose(A);
    assert_false(comes_in_sync(A1));
    dcs[B].state = DATACENTER_LEFT;
    learn(A1);
    assert_true(comes_in_sync(A1));
}

static void replicas_that_are_lost_everywhere_come_in_sync_with_each_other(void **)
{
    lose(A);
    set_standing(B1, STANDING_AWAY);
    assert_int_equal(admit(B1, A1), -ERR_NOTWHOLE);
    lose(B);
    assert_int_equal(admit(B1, A1), 0);
    compare(A1, B1);
    compare(A1, B2);
    assert_false(comes_in_sync(A1));
    compare(A1, B3);
    assert_true(comes_in_sync(A1));
}

static void an_intact_local_peer_or_a_watermark_spares_the_remote_comparison(void **)
{
    set_standing(A1, STANDING_MISSING);
    compare(A1, A2);
    assert_true(comes_in_sync(A1));
    set_standing(A3, STANDING_AWAY);
    assert_int_equal(remote_judge_rebuilt(&nodes[A3].remote, 0, true, now), STANDING_WHOLE);
    assert_int_equal(remote_judge_rebuilt(&nodes[A3].remote, 0, false, now), STANDING_MISSING);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, begin, finish)
    const struct CMUnitTest tests[] = {
        TEST(the_watermark_waits_for_every_remote_replica_also_in_a_cut),
        TEST(a_joining_data_centre_holds_the_watermark_even_before_its_ring_is_known),
        TEST(a_data_centre_outside_the_cluster_has_no_watermark),
        TEST(an_exchange_between_different_views_does_not_count),
        TEST(a_remote_ring_change_adds_replicas_and_voids_sync_times),
        TEST(local_sync_times_from_before_a_removal_do_not_count),
        TEST(a_delayed_open_counts_as_of_when_it_was_sent),
        TEST(a_new_vnode_id_or_a_set_clock_voids_sync_times),
        TEST(a_replica_without_a_watermark_inherits_one),
        TEST(a_joining_replica_needs_every_serving_data_centre),
        TEST(one_of_three_primaries_does_not_fill_a_joining_replica),
        TEST(draining_needs_later_exchanges_of_every_vnode),
        TEST(draining_into_a_ring_change_needs_all_replicas),
        TEST(the_last_data_centres_cannot_drain_into_each_other),
        TEST(a_backlog_crosses_between_the_first_primaries_and_then_locally),
        TEST(the_others_wait_only_while_the_first_primary_is_at_work),
        TEST(the_hints_of_a_local_peer_go_first_for_a_limited_time),
        TEST(a_replica_that_is_not_in_sync_is_repaired_locally),
        TEST(one_end_of_a_pair_begins_once_in_an_interval),
        TEST(a_lost_replica_waits_for_the_reachable_replicas_of_one_other_data_centre),
        TEST(a_lost_replica_waits_through_a_cut_but_not_for_a_removed_data_centre),
        TEST(replicas_that_are_lost_everywhere_come_in_sync_with_each_other),
        TEST(an_intact_local_peer_or_a_watermark_spares_the_remote_comparison),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
