/* The splits of a database that is in use: to two shards and then to all, or to all at once. Each split meets faults, a
 * forced recovery, or only the clients. */
#include "tests/group/sharded.h"

#define FILL_MS   1000
#define FAULTS_MS 5000 /* at most */

struct worker *split_run_driver(enum group_split_phase *phase)
{
    struct group_status s;

    FOR_NODES (n) {
        worker_status(n, world.group_count, &s);
        *phase = (enum group_split_phase)s.split.phase;
        if (s.serving)
            return worker_owning(n, world.group_count);
    }
    return NULL;
}

bool split_run_has_preferred_driver(void)
{
    const struct worker *w = split_run_driver(&(enum group_split_phase){0});

    return w != NULL && w->node == wishes[world.group_count].nodes[0];
}

/* Order the split, and return when it copies or switches. */
static void begin_split(void)
{
    enum group_split_phase awaited = chance(70) ? GROUP_SPLIT_SWITCHING : GROUP_SPLIT_COPYING;
    enum group_split_phase phase = GROUP_SPLIT_IDLE;

    sharding_repeat();
    for (uint32_t ms = 0; ms < FAULTS_MS && phase != awaited && !sharding_is_open(); ms++) {
        world_run(1);
        split_run_driver(&phase);
    }
}

/* Few splits get far under faults, so half of them have a head start. Sometimes the operators are gone after the faults.
 * The split must then end by itself, done or undone. */
static void split_under_faults(void)
{
    world.clients_run = true;
    if (chance(50)) {
        begin_split();
        faults_start();
    } else {
        faults_start();
        world_run(below(300));
        sharding_repeat();
    }
    world_run_until(sharding_is_open, chance(70) ? FAULTS_MS : below(FAULTS_MS / 2));
    world_run(below(600));
    if (chance(30)) {
        sharding_leave();
        faults_heal();
        progress_take_wishes();
        progress_pause_clients();
        split_rows_check();
        sharding_repeat();
    }
    sharded_run_heal();
}

static void split_without_faults(void)
{
    uint32_t timeout_ms = world.timeout_ms;

    worker_set_timeouts(2 * LONG_TIMEOUT_MS);
    /* With a tiny deduplication table, a leader forgets sessions and reports unknown outcomes. */
    world.errors_forbidden = world.profile.sessions == 0;
    if (world.errors_forbidden && chance(35)) {
        progress_pause_clients();
        txn_clients_cancel_all();
        split_scenes_carry_over();
    } else {
        world.clients_run = true;
        sharding_repeat();
    }
    sharded_run_heal();
    world.errors_forbidden = false;
    worker_set_timeouts(timeout_ms);
}

static bool has_three_voters(uint32_t group)
{
    struct group_status s;

    worker_status(wishes[group].nodes[0], group, &s);
    return s.serving && s.member_count == 3 && !s.members[0].learner && !s.members[1].learner &&
           !s.members[2].learner;
}

/* A shard loses its majority during a copy or a switch. Its survivor has the keys from before the split. */
static uint32_t lose_a_shard(void)
{
    uint32_t group = chance(40) ? world.group_count : world_any_shard();

    world.clients_run = true;
    world_run(ELECTION_MS);
    begin_split();
    if (has_three_voters(group))
        disaster_lose_voters(group);
    return all_shards();
}

static void split_to(uint8_t bits, bool with_disaster)
{
    LOG("the database is to be split into %u shards", 1u << bits);
    world.shard_bits = bits;
    progress_take_wishes();
    split_pace_choose();
    if (with_disaster)
        sharded_run_endure_disaster(lose_a_shard);
    else if (world.dc_count == 0 && chance(30))
        split_without_faults();
    else
        split_under_faults();
    sharding_leave();
}

void split_run(void)
{
    bool with_disaster = world.profile.disaster && world.dc_count == 0;

    world.bootstrapped = true;
    rings_gossip();
    txn_clients_start();
    world_run(FILL_MS);
    progress_pause_clients();
    txn_clients_cancel_all();
    if (world.final_bits > 1 && chance(70))
        split_to(1, false);
    split_to(world.final_bits, with_disaster);
    if (!with_disaster && world.profile.settings.change_retention > 1u << 20)
        split_changes_check();
    sharding_repeat();
}
