/* Runs of --slow: one member's link stays slow under a steady load. This file holds the checkers of the writers' progress,
 * of the outage after a second failure, and of the end of a move. */
#include "tests/raft/sim.h"

#define WRITES_PER_S 100
#define LOAD_BYTES   ((uint64_t)WRITES_PER_S * MEAN_ENTRY_BYTES) /* per second */
#define SETTLE_S     50 /* in which the leader may try its throttle */
#define MOVE_S       900

static struct node *const leader = &world.nodes[0], *const other = &world.nodes[1],
                          *const follower = &world.nodes[2], *const newcomer = &world.nodes[3];

/* Returns the writes that were acknowledged meanwhile. */
static uint64_t write_for(uint64_t seconds, uint64_t per_second)
{
    uint64_t before = world.totals.writes;

    for (uint64_t i = 0; i < seconds * per_second && !run_failed(); i++) {
        run_for(1000 / per_second);
        node_set_clock(leader);
        if (raft_copy_writes_due_ms(leader->raft) == 0) {
            leader->requests = 1;
            node_step(leader);
        }
    }
    return world.totals.writes - before;
}

static void set_link(struct node *n, uint64_t least_percent, uint64_t most_percent)
{
    n->link_rate = LOAD_BYTES * (least_percent + below(most_percent - least_percent + 1)) / 100;
    trace("node %d receives %lu bytes a second", n->number, n->link_rate);
}

/* The throttle cannot slow the writers to this link's rate, because its pauses are capped. */
static void set_hopeless_link(struct node *n)
{
    set_link(n, 2, 3);
}

/* For the messages in flight, and then one snapshot. */
static uint64_t snapshot_s(const struct node *n)
{
    return (world.profile.window_bytes + 2 * ROWS * (uint64_t)world.piece_bytes) / n->link_rate + 1;
}

static void expect_writes(uint64_t percent)
{
    for (int i = 0; i < 6; i++) {
        uint64_t writes = write_for(10, WRITES_PER_S);

        if (writes * 100 < percent * 10 * WRITES_PER_S)
            fail("writers' progress: a slow member leaves them %lu of %d writes", writes,
                 10 * WRITES_PER_S);
    }
}

static bool is_released(const struct node *n)
{
    struct raft_copy_status status;

    return raft_copy_status(leader->raft, &n->id, &status) && status.released;
}

static void expect_release(const struct node *n)
{
    write_for(SETTLE_S, WRITES_PER_S);
    expect_writes(95);
    if (!is_released(n))
        fail("report: the leader does not name the member that it has released");
}

static void want(uint32_t voters, const struct node *standby)
{
    world.wanted_count = voters;
    for (uint32_t i = 0; i < voters; i++)
        world.wanted[i] = world.nodes[i].id;
    world.standby = standby;
    FOR_NODES (n)
        node_take_wanted(n);
}

/* The follower will need a snapshot. */
static void interrupt_follower(void)
{
    fault_kill(follower, true);
    world.retains_log = false;
    write_for(3, WRITES_PER_S);
    world.retains_log = true;
    node_start(follower);
}

static void slow_voter(void)
{
    if (chance(50))
        interrupt_follower();
    set_link(follower, 2, chance(50) ? 3 : 20);
    expect_release(follower);
    fault_kill(other, true);
    run_for(1000);
    uint64_t limit_s = 2 * snapshot_s(follower) + 15, last = leader->disk.cached.last;

    write_for(limit_s, 1);
    if (raft_committed(leader->raft) <= last)
        fail("outage: a majority with a slow voter commits nothing for %lu s", limit_s);
    node_start(other);
}

/* The writers keep their floor, whether or not the member is released. */
static void moderately_slow_voter(void)
{
    uint32_t floor_percent = (uint32_t[]){0, 70, 100}[below(3)];

    world.throttle_floor = floor_percent;
    set_link(follower, 50, 110);
    interrupt_follower();
    expect_writes(floor_percent > 0 ? floor_percent * 9 / 10 : 30);
}

static void slow_standby(void)
{
    set_link(newcomer, 2, chance(50) ? 3 : 20);
    want(3, newcomer);
    expect_release(newcomer);
    uint64_t applied = newcomer->state.applied.index;

    write_for(2 * snapshot_s(newcomer) + 15, WRITES_PER_S);
    if (newcomer->state.applied.index < applied + WRITES_PER_S)
        fail("progress: a slow standby gets no newer rows");
}

static void expect_move(uint64_t writes_per_second, bool may_be_released)
{
    for (int s = 0; s < MOVE_S && leader->disk.cached.last < LOG_MAX - 1000; s++) {
        if (raft_config_voters(raft_members(leader->raft)) == 4)
            return;
        if (!may_be_released && is_released(newcomer))
            fail("progress: a learner is released although the throttle can help it");
        write_for(1, writes_per_second);
    }
    fail("progress: the move to a slow learner does not end");
}

static void slow_learner(void)
{
    set_link(newcomer, 15, 80);
    want(4, NULL);
    expect_move(WRITES_PER_S, false);
}

/* The move ends once the link is faster or the load lower. */
static void released_learner(void)
{
    bool load_drops = chance(50);

    set_hopeless_link(newcomer);
    want(4, NULL);
    expect_release(newcomer);
    if (!load_drops)
        set_link(newcomer, 25, 60);
    expect_move(load_drops ? 1 : WRITES_PER_S, true);
}

/* Snapshots are much larger than the leader thinks, so a new one never saves time. */
static void misjudged_learner(void)
{
    world.piece_bytes = PIECE_MAX;
    world.estimated_bytes = 1;
    set_link(newcomer, 4, 6);
    want(4, NULL);
    expect_move(2, true);
}

void slow_run(uint64_t seed)
{
    static void (*const scenes[])(void) = {slow_voter,   moderately_slow_voter, slow_standby,
                                           slow_learner, released_learner,      misjudged_learner};

    world.piece_bytes = (uint32_t[]){100, 200, 1000}[below(3)];
    world.estimated_bytes = ROWS * (uint64_t)world.piece_bytes;
    world.retains_log = false;
    write_for(3, WRITES_PER_S);
    world.retains_log = true;
    scenes[seed % (sizeof scenes / sizeof *scenes)]();
    FOR_NODES (n)
        n->link_rate = 0;
    want(world.wanted_count, NULL);
}
