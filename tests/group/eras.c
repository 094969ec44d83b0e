/* The old voters of a group return together after its forced recovery. They reach each other sooner than the survivor.
 * None of them may lead the old era. */
#include "tests/group/scenes.h"
#include "tests/group/world.h"

static constexpr uint64_t SILENCE_MS = 15 * (uint64_t)ELECTION_MS;

static uint32_t group;
static struct node *survivor;

static bool survivor_serves(void)
{
    struct group_status s;

    worker_status(survivor, group, &s);
    return s.serving;
}

static void watch_for_old_leader(uint64_t ms)
{
    struct group_status s;

    for (uint64_t end_ms = world.now_ms + ms; world.now_ms < end_ms; world_run(1)) {
        FOR_NODES (n) {
            worker_status(n, group, &s);
            if (s.state == GROUP_LEADER && s.era < world.era[group])
                world_fail("old era: node %d leads era %u after its forced recovery", n->number,
                           s.era);
        }
    }
}

void eras_play_returning_voters(void)
{
    group = world_any_group();
    const struct wish *wish = &wishes[group];

    if (wish->count < 3)
        return;
    survivor = wish->nodes[below(wish->count)];
    for (uint32_t i = 0; i < wish->count; i++)
        if (wish->nodes[i] != survivor)
            faults_kill_node(wish->nodes[i], true);
    world_run(5 * (uint64_t)ELECTION_MS);
    disaster_force_recover(group, survivor);
    progress_await(survivor_serves, "the survivor does not serve");
    /* The survivor's node stays up in all views. */
    FOR_WORKERS (w, survivor)
        w->frozen_until_ms = world.now_ms + SILENCE_MS;
    FOR_NODES (n)
        faults_start_node(n);
    rings_gossip();
    watch_for_old_leader(2 * SILENCE_MS);
    progress_heal();
    progress_pause_clients();
    history_check(group);
    progress_check_replicas();
}
