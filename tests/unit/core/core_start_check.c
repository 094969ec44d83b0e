/* A simulator of the detection of old disks. Each scene follows random faults that must raise no alarm. SEEDS sets the number
 * of runs of each scene. */
#define CLOCKWISE_PLANTED_BUGS
#include "core/member/start_check.c" // NOLINT(bugprone-suspicious-include)

#include "base/rand.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

enum { NODES = 3, A = 0, B = 1, C = 2, STEP_US = 50000, SECOND = 20, QUEUE = 256 };

int sim_bug;

static struct node {
    struct start_check check;
    struct start_history disk, snapshot;
    uint8_t flags;
    bool is_up, is_full, is_old;
    bool has_mail;          /* in this run */
    bool remembers_upgrade; /* its saved ring says that the others speak the protocol */
    bool has_heard[NODES];
    uint64_t ahead_ms;
} nodes[NODES];

static struct datagram {
    unsigned from, to;
    struct gossip_STARTS m;
} queue[QUEUE];

static unsigned queued, loss_percent;
static struct rand generator;
static uint64_t now_us;
static const char *violation;

static void require(bool holds, const char *message)
{
    if (!holds && violation == NULL)
        violation = message;
}

static unsigned draw(unsigned bound)
{
    return (unsigned)(rand_next(&generator) % bound);
}

static struct node_id id_of(unsigned i)
{
    return (struct node_id){.b = {(uint8_t)(i + 1)}};
}

static uint64_t wall_ms(const struct node *n)
{
    return 1000000 + now_us / 1000 + n->ahead_ms;
}

/* The envelope of gossip refuses the packets of a sender's earlier run. Those to it may still arrive. */
static void start(unsigned i, bool is_confirmed)
{
    struct node *n = &nodes[i];

    for (unsigned k = 0; k < queued; k++)
        if (queue[k].from == i)
            queue[k--] = queue[--queued];
    n->check = (struct start_check){.history = n->disk};
    start_check_init(&n->check, is_confirmed, rand_next(&generator) | 1, now_us);
    memset(n->has_heard, 0, sizeof n->has_heard);
    n->is_up = true;
    n->has_mail = is_confirmed;
}

static void post(unsigned from, unsigned to, struct gossip_STARTS m)
{
    if (queued < QUEUE && draw(100) >= loss_percent)
        queue[queued++] = (struct datagram){from, to, m};
}

static void deliver_one(void)
{
    unsigned k = draw(queued);
    const struct datagram d = queue[k];
    const struct node_id sender = id_of(d.from);
    struct node *n = &nodes[d.to];
    struct gossip_STARTS reply;

    queue[k] = queue[--queued];
    if (!n->is_up)
        return;
    n->has_mail = n->has_heard[d.from] = true;
    if (start_check_receive(&n->check, &sender, &d.m, &reply))
        post(d.to, d.from, reply);
}

/* What gossipd and the supervisor do after a contradiction. */
static void renew(unsigned i)
{
    struct node *n = &nodes[i];

    require(n->is_old, "a false alarm");
    n->disk = n->check.history;
    start_history_reset(&n->disk, wall_ms(n));
    n->is_old = false;
    start(i, true);
}

static void save(struct node *n)
{
    static struct start_history saving;

    start_check_save(&n->check, &saving);
    if (!n->is_full)
        n->disk = saving;
    start_check_saved(&n->check, &saving, !n->is_full);
}

static void step(unsigned i)
{
    struct node *n = &nodes[i];
    struct start_member members[NODES];
    struct start_facts facts = {members, 0, true, now_us, wall_ms(n)};
    struct gossip_STARTS m;

    for (unsigned k = 0; k < NODES; k++)
        if (k != i)
            members[facts.member_count++] = (struct start_member){
                id_of(k), n->remembers_upgrade || n->has_heard[k], n->has_heard[k]};
    n->flags = start_check_update(&n->check, &facts);
    if (n->check.state == START_LOST) {
        renew(i);
        return;
    }
    require(!n->is_old || (n->flags & RING_DISK_RENEWS), "an old disk issues dots");
    require(n->has_mail || (n->flags & RING_DISK_HOLDS_VOTES), "a node votes without an answer");
    if (n->check.is_dirty)
        save(n);
    for (unsigned k = 0; k < NODES; k++) {
        const struct node_id to = id_of(k);

        if (k != i && start_check_request(&n->check, &to, &m) > 0)
            post(i, k, m);
    }
}

static void run(unsigned steps)
{
    while (steps-- > 0) {
        now_us += STEP_US;
        for (unsigned i = 0; i < NODES; i++)
            if (nodes[i].is_up)
                step(i);
        for (unsigned k = 0; queued > 0 && (loss_percent == 0 || draw(8) != 0); k++) {
            require(k < 10 * QUEUE, "an exchange does not end");
            deliver_one();
        }
    }
}

static void heal(void)
{
    loss_percent = 0;
    for (unsigned i = 0; i < NODES; i++) {
        nodes[i].is_full = false;
        if (!nodes[i].is_up)
            start(i, false);
    }
    run(2 * SECOND);
    for (unsigned i = 0; i < NODES; i++) {
        require(!nodes[i].is_old, "an old disk goes unnoticed");
        require(nodes[i].flags == 0, "a healthy node stays in doubt");
    }
}

/* Crashes, power cuts, full disks, writes and lost datagrams. */
static void disturb(void)
{
    loss_percent = 20;
    for (unsigned event = 0; event < 60; event++) {
        unsigned i = draw(NODES), kind = draw(5);

        if (kind == 0)
            nodes[i].is_up = false;
        else if (kind == 1)
            start(i, false);
        else if (kind == 2)
            nodes[i].is_full = draw(2) == 0;
        else if (nodes[i].is_up)
            start_check_count(&nodes[i].check);
        run(draw(10));
    }
    heal();
}

static void restart(unsigned i)
{
    start(i, false);
    run(2 * SECOND);
}

static void revert(unsigned i)
{
    nodes[i].disk = nodes[i].snapshot;
    nodes[i].is_old = true;
    start(i, false);
}

static void take_snapshot_and_restart(unsigned i)
{
    nodes[i].snapshot = nodes[i].disk;
    restart(i);
}

static void restart_beside_a_dead_member(void)
{
    nodes[C].is_up = false;
    for (unsigned k = 0; k < 2 * START_MARKS; k++) {
        start(A, false);
        run(2);
        require(nodes[A].flags == 0, "a routine start waits");
    }
}

static void revert_a_running_node(void)
{
    nodes[A].snapshot = nodes[A].disk;
    start_check_count(&nodes[A].check);
    run(2);
    nodes[A].is_up = nodes[C].is_up = false;
    revert(A);
    run(2);
    require(!nodes[A].is_old, "an old disk goes unnoticed");
}

static void revert_while_all_others_are_down(void)
{
    take_snapshot_and_restart(A);
    nodes[B].is_up = nodes[C].is_up = false;
    revert(A);
    run(3 * SECOND);
}

static void revert_while_cut_off(void)
{
    take_snapshot_and_restart(A);
    loss_percent = 100;
    revert(A);
    run(3 * SECOND);
}

static void revert_two_nodes_and_restart_one(void)
{
    nodes[B].snapshot = nodes[B].disk;
    take_snapshot_and_restart(A);
    restart(B);
    nodes[C].is_up = false;
    revert(A);
    revert(B);
    run(3 * SECOND);
    require(nodes[A].flags == RING_DISK_RENEWS, "a majority cannot restart");
    restart(A);
}

static void revert_beside_a_member_that_was_down(void)
{
    nodes[B].is_up = false;
    take_snapshot_and_restart(A);
    nodes[A].is_up = nodes[C].is_up = false;
    restart(B);
    revert(A);
    run(3 * SECOND);
}

/* B reads a request of the lost run only after that has ended. */
static void revert_beside_a_member_that_was_frozen(void)
{
    nodes[B].is_up = false;
    take_snapshot_and_restart(A);
    nodes[A].is_up = nodes[C].is_up = false;
    nodes[B].is_up = true;
    post(A, B, (struct gossip_STARTS){.nonce = nodes[A].check.nonce});
    run(1);
    revert(A);
    run(3 * SECOND);
}

static void revert_to_before_the_upgrade(void)
{
    nodes[A].snapshot = (struct start_history){0};
    nodes[A].remembers_upgrade = false;
    revert(A);
    run(SECOND);
    nodes[A].remembers_upgrade = true;
}

static void revert_after_a_run_with_a_wrong_clock(void)
{
    nodes[A].ahead_ms = 3600000;
    take_snapshot_and_restart(A);
    nodes[A].ahead_ms = 0;
    revert(A);
    run(SECOND);
    revert(A);
}

static void (*const scenes[])(void) = {restart_beside_a_dead_member,
                                       revert_a_running_node,
                                       revert_while_all_others_are_down,
                                       revert_two_nodes_and_restart_one,
                                       revert_beside_a_member_that_was_down,
                                       revert_to_before_the_upgrade,
                                       revert_while_cut_off,
                                       revert_beside_a_member_that_was_frozen,
                                       revert_after_a_run_with_a_wrong_clock};

static const char *play(size_t scene, uint64_t seed)
{
    memset(nodes, 0, sizeof nodes);
    rand_seed(&generator, seed);
    queued = 0;
    violation = NULL;
    for (unsigned i = 0; i < NODES; i++) {
        nodes[i].remembers_upgrade = true;
        start(i, true);
    }
    disturb();
    scenes[scene]();
    heal();
    disturb();
    return violation;
}

static uint64_t seed_count(void)
{
    return strtoull(getenv("SEEDS") ?: "30", NULL, 10);
}

static void old_disks_are_noticed_and_no_others(void **state)
{
    (void)state;
    for (size_t scene = 0; scene < sizeof scenes / sizeof scenes[0]; scene++)
        for (uint64_t seed = 1; seed <= seed_count(); seed++)
            if (play(scene, seed) != NULL)
                fail_msg("scene %zu, seed %llu: %s", scene, (unsigned long long)seed, violation);
}

static void assert_found(int bug, const char *name, const char *message)
{
    bool is_found = false;

    sim_bug = bug;
    for (uint64_t seed = 1; seed <= 30 && !is_found; seed++)
        for (size_t scene = 0; scene < sizeof scenes / sizeof scenes[0]; scene++)
            is_found |= play(scene, seed) != NULL && strcmp(violation, message) == 0;
    sim_bug = BUG_NONE;
    if (!is_found)
        fail_msg("%s is not found", name);
}

static void each_injected_bug_is_found(void **state)
{
    (void)state;
#define X(name, description, message) assert_found(BUG_##name, #name, message);
#include "core/planted_starts.def"
#undef X
}

/* The first node of a rolling upgrade starts beside a dead member. */
static void one_older_member_is_enough_to_hear_from(void **state)
{
    struct start_member members[] = {{.id = id_of(B)}, {.id = id_of(C)}};
    const struct start_facts facts = {members, 2, true, 1, 1};
    struct start_check *c = &nodes[A].check;

    (void)state;
    *c = (struct start_check){0};
    start_check_init(c, false, 1, 0);
    assert_true(start_check_update(c, &facts) & RING_DISK_HOLDS_DOTS);
    members[0].is_heard = true;
    assert_int_equal(start_check_update(c, &facts), 0);
    assert_false(c->is_dirty);
}

static void former_members_make_room_for_new_ones(void **state)
{
    const struct start_member member = {.id = {.b = {0, 0, 1}}, .speaks = true};
    struct start_check *c = &nodes[A].check;
    struct gossip_STARTS m;

    (void)state;
    *c = (struct start_check){0};
    start_check_init(c, true, 1, 0);
    for (unsigned i = 0; i < LIMIT_MEMBERS; i++)
        assert_int_equal(start_check_request(c, &(struct node_id){.b = {(uint8_t)i, 1}}, &m), 1);
    assert_int_equal(start_check_request(c, &member.id, &m), 0);
    (void)start_check_update(c, &(struct start_facts){&member, 1, true, 1, 1});
    assert_int_equal(start_check_request(c, &member.id, &m), 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(old_disks_are_noticed_and_no_others),
        cmocka_unit_test(each_injected_bug_is_found),
        cmocka_unit_test(one_older_member_is_enough_to_hear_from),
        cmocka_unit_test(former_members_make_room_for_new_ones),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
