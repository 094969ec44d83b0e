/* The loss of a majority, and the forced recovery after it. */
#include "tests/group/world.h"

void disaster_force_recover(uint32_t group, struct node *survivor)
{
    struct worker *w = worker_owning(survivor, group);
    struct group_status s;

    worker_enter(w);
    worker_status(survivor, group, &s);
    LOG("group %u is recovered by force on node %d, which has applied %lu of %lu", group,
        survivor->number, s.applied, s.last_index);
    if (world_is_shard(group))
        world.era[group]++;
    else
        history_recovered(group, s.applied);
    int err = group_set_force_recover(w->set, group_id(group), world.era[group]);

    if (err != 0)
        world_fail("progress: the forced recovery of group %u fails: %s", group, err_text(err));
    worker_leave(w);
}

/* If the group has lost its majority, recover it on its last good member, or else on an empty replica. */
static void recover_if_lost(uint32_t group, const bool lost[NODES], struct node *empty)
{
    struct node *survivor = empty;
    uint32_t good = 0;

    FOR_NODES (n) {
        if (progress_is_wanted(group, n) && !lost[n->number]) {
            survivor = n;
            good++;
        }
    }
    if (good < 2)
        disaster_force_recover(group, survivor);
}

void disaster_lose_majority(uint32_t group)
{
    struct node **members = wishes[group].nodes;
    uint32_t first = below(3), victims = chance(20) ? 3 : 2;
    struct node *third = members[(first + 2) % 3];
    bool lost[NODES] = {0};

    world_run(100);
    if (chance(50))
        faults_isolate(third, true, true);
    world_run(below(300));
    for (uint32_t i = 0; i < victims; i++) {
        struct node *n = members[(first + i) % 3];

        lost[n->number] = true;
        faults_kill_node(n, chance(50));
        if (i > 0 || chance(50))
            faults_wipe(n);
    }
    world_run(5);
    memset(world.cut, 0, sizeof world.cut);
    faults_start_node(third);
    world_run(10 + below(600));
    FOR_ALL_GROUPS (g)
        recover_if_lost(g, lost, third);
    progress_await_service();
    FOR_NODES (n)
        faults_start_node(n);
}

void disaster_lose_group(uint32_t group)
{
    FOR_NODES (n) {
        worker_kill(worker_owning(n, group), true);
        memory_disk_free(n->replicas[group].disk);
        n->replicas[group].disk = NULL;
    }
    FOR_NODES (n)
        faults_start_node(n);
    world_run(100);
    disaster_force_recover(group, wishes[group].nodes[0]);
    world_run(2 * (uint64_t)ELECTION_MS);
}

void disaster_lose_voters(uint32_t group)
{
    struct node *survivor = wishes[group].nodes[below(3)];

    if (chance(70))
        faults_isolate(survivor, true, true);
    world_run(below(chance(50) ? 40 : 300));
    FOR_NODES (n) {
        if (n == survivor || n->replicas[group].disk == NULL)
            continue;
        worker_kill(worker_owning(n, group), true);
        memory_disk_free(n->replicas[group].disk);
        n->replicas[group].disk = NULL;
    }
    world_run(5);
    memset(world.cut, 0, sizeof world.cut);
    world_run(10 + below(300));
    disaster_force_recover(group, survivor);
    world_run(below(600));
    FOR_NODES (n)
        faults_start_node(n);
}
