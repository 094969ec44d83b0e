/* One run: faults under load, healing, perhaps a lost majority, a plain failover, and the final checks.
 * This file holds the checkers of progress. */
#include "tests/group/group_sim.h"

#include "tests/group/world.h"
#include "tests/raft/timeline.h"

#define CHAOS_MS        5000
#define HEALING_MS      20000
#define LONG_TIMEOUT_MS 2000
#define DELAY_MAX_MS    1600 /* no message is on its way for longer, and no worker is frozen */

/* These seeds have more groups than a cluster can have databases. */
#define MANY_GROUPS_EVERY 127

/* Where the ring wants each group, since the last healing. */
static struct {
    uint32_t count;
    struct node *nodes[LIMIT_REPLICAS];
} wishes[GROUPS];

static bool has_tracking(void)
{
    return world.seed % 9 == 3;
}

static void take_wishes(void)
{
    FOR_GROUPS (g)
        wishes[g].count = rings_wish(g, wishes[g].nodes);
}

static bool is_wanted(uint32_t group, const struct node *n)
{
    for (uint32_t i = 0; i < wishes[group].count; i++)
        if (wishes[group].nodes[i] == n)
            return true;
    return false;
}

static void log_replicas(void)
{
    struct group_status s;

    FOR_GROUPS (g) {
        FOR_NODES (n) {
            worker_status(n, g, &s);
            if (s.state != GROUP_ABSENT || is_wanted(g, n))
                LOG("group %u on node %d: %s, state %u, condition %u, voter %lx, era %u, term %lu, "
                    "last %lu, commit %lu, applied %lu, expiring %lu",
                    g, n->number,
                    n == wishes[g].nodes[0] ? "preferred"
                    : is_wanted(g, n)       ? "wanted"
                                            : "unwanted",
                    s.state, s.condition, s.voter, s.era, s.term, s.last_index, s.commit, s.applied,
                    s.expiring);
            for (uint32_t i = 0; i < s.member_count; i++)
                LOG("    %s %lx on node %d", s.members[i].learner ? "learner" : "voter",
                    s.members[i].voter, node_of(&s.members[i].node)->number);
        }
    }
}

static void await(bool (*reached)(void), const char *failure)
{
    if (world_run_until(reached, HEALING_MS))
        return;
    log_replicas();
    world_fail("progress: %s", failure);
}

/* The preferred node leads exactly the wanted voters, and all other replicas are deleted. */
static bool group_converged(uint32_t group)
{
    struct group_status leader, s;

    worker_status(wishes[group].nodes[0], group, &leader);
    if (!leader.serving || leader.member_count != wishes[group].count)
        return false;
    for (uint32_t i = 0; i < leader.member_count; i++) {
        struct node *n = node_of(&leader.members[i].node);

        worker_status(n, group, &s);
        if (!is_wanted(group, n) || leader.members[i].learner || s.state < GROUP_FOLLOWER ||
            s.voter != leader.members[i].voter || s.term != leader.term || s.condition != 0)
            return false;
    }
    FOR_NODES (n)
        if (!is_wanted(group, n) && n->replicas[group].disk != NULL)
            return false;
    return true;
}

static bool converged(void)
{
    FOR_GROUPS (g)
        if (!group_converged(g))
            return false;
    return true;
}

static bool all_serve(void)
{
    FOR_GROUPS (g)
        if (world.writes[g] == 0 || world.reads[g] == 0)
            return false;
    return true;
}

static void await_service(void)
{
    memset(world.writes, 0, sizeof world.writes);
    memset(world.reads, 0, sizeof world.reads);
    await(all_serve, "a database does not answer both reads and writes");
}

static void pause_clients(void)
{
    world.clients_run = false;
    await(clients_idle, "a request gets no reply");
}

/* With tiny batches, a replica needs a sync for each entry, so it may catch up only after the writes. */
static void converge_under_load(const char *failure)
{
    if (world.profile.batch_bytes == 1 && !world_run_until(converged, HEALING_MS))
        world.clients_run = world.coordinating = false;
    await(converged, failure);
    pause_clients();
}

/* Afterwards nothing of the chaos is left: no message, no frozen worker and no request. */
static void heal(void)
{
    faults_heal();
    take_wishes();
    world_run(300);
    converge_under_load("the groups have not reached the wanted members after healing");
    world_run(DELAY_MAX_MS);
    await(converged, "the groups have left the wanted members again");
    world.clients_run = true;
}

static uint32_t any_group(void)
{
    uint32_t first = !world.groups.db0_linearizable;

    return first + below(world.group_count - first);
}

static void force_recover(uint32_t group, struct node *survivor)
{
    struct worker *w = worker_owning(survivor, group);
    struct group_status s;

    worker_enter(w);
    worker_status(survivor, group, &s);
    LOG("group %u is recovered by force on node %d, which has applied %lu of %lu", group,
        survivor->number, s.applied, s.last_index);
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
        if (is_wanted(group, n) && !lost[n->number]) {
            survivor = n;
            good++;
        }
    }
    if (good < 2)
        force_recover(group, survivor);
}

/* Two or all of a group's three nodes lose their disks, except that one may return with the old era. */
static void lose_majority(void)
{
    struct node **members = wishes[any_group()].nodes;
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
    FOR_GROUPS (g)
        recover_if_lost(g, lost, third);
    await_service();
    FOR_NODES (n)
        faults_start_node(n);
}

static struct node *leaving;

static bool has_handed_over(void)
{
    return !faults_leads_others(leaving);
}

static uint32_t failing_group;

static bool has_new_leader(void)
{
    struct group_status s;

    FOR_NODES (n) {
        worker_status(n, failing_group, &s);
        if (s.serving)
            return true;
    }
    return false;
}

/* The others elect a leader at once, while the old one still gets reads. */
static void cut_off(uint32_t group)
{
    struct worker *old = worker_owning(leaving, group);

    faults_isolate(leaving, true, true);
    FOR_NODES (n)
        FOR_WORKERS (w, n)
            worker_report_down(old, w);
    world_run(ELECTION_MS);
    clients_read_all(old, group);
}

/* A leader is stopped, killed with or without notice, or cut off. The clients of the other nodes see no
 * error. */
static void fail_over(void)
{
    enum { STOP, KILL, SILENT_KILL, CUT_OFF } kind = below(4);
    uint32_t group = failing_group = any_group();

    leaving = wishes[group].nodes[0];
    world.excused = kind == CUT_OFF ? leaving : NULL;
    worker_set_timeouts(LONG_TIMEOUT_MS);
    /* With a tiny tag table, a leader forgets streams and reports unknown outcomes. */
    world.errors_forbidden = world.profile.streams == 0;
    world_run(100);
    /* Tiny batches would need longer than the timeout for a flood. */
    if (kind != CUT_OFF && world.profile.batch_bytes + world.profile.slice_bytes == 0 &&
        chance(10)) {

        clients_flood(wishes[group].nodes[1]->workers, group);
        world_run(below(30));
    }
    LOG("failover of kind %u from node %d", kind, leaving->number);
    if (kind == STOP) {
        faults_set_stopping(leaving);
        await(has_handed_over, "a stopping node does not hand over its groups");
    }
    if (kind == CUT_OFF)
        cut_off(group);
    else
        faults_kill_node(leaving, kind != SILENT_KILL);
    /* No follower stands this early without the notice. */
    if (kind == KILL && !world_run_until(has_new_leader, ELECTION_MS * 7 / 10))
        world_fail("failover: a killed leader is not replaced before the election timeout");
    await_service();
    memset(world.cut, 0, sizeof world.cut);
    faults_start_node(leaving);
    converge_under_load("the groups have not reached the wanted members after a failover");
}

static void check_queues(void)
{
    uint32_t group = any_group();

    pause_clients();
    queues_check();
    /* With a tiny tag table, a leader forgets waiters. */
    for (int round = 0; round < 3 && world.profile.streams == 0; round++) {
        queues_drill(group, wishes[group].nodes[0], wishes[group].count >= 3);
        await(converged, "the groups have not reached the wanted members after a drill");
    }
    queues_check();
    world.clients_run = true;
}

static void check_coordination(void)
{
    uint32_t group = !world.groups.db0_linearizable;

    pause_clients();
    coordination_check(wishes[group].nodes[0], wishes[group].count >= 3);
    await(converged, "the groups have not reached the wanted members after a drill");
    world.clients_run = true;
}

static void check_timing(void (*drill)(uint32_t group, struct node *const *nodes, uint32_t count))
{
    uint32_t group = any_group();

    world.errors_forbidden = false;
    world.excused = NULL;
    drill(group, wishes[group].nodes, wishes[group].count);
    faults_heal();
    await(converged, "the groups have not reached the wanted members after a drill");
    pause_clients();
}

/* All keys with a TTL have expired, and all replicas have applied the whole log. */
static bool at_rest(void)
{
    struct group_status leader, s;

    FOR_GROUPS (g) {
        worker_status(wishes[g].nodes[0], g, &leader);
        for (uint32_t i = 0; i < wishes[g].count; i++) {
            worker_status(wishes[g].nodes[i], g, &s);
            if (s.applied != leader.last_index || s.expiring > 0)
                return false;
        }
    }
    return converged();
}

static void check_replicas(void)
{
    await(at_rest, "keys do not expire, or a replica does not catch up");
    FOR_GROUPS (g) {
        uint64_t applied,
            digest = memory_disk_digest(wishes[g].nodes[0]->replicas[g].disk, &applied);

        for (uint32_t i = 1; i < wishes[g].count; i++)
            if (memory_disk_digest(wishes[g].nodes[i]->replicas[g].disk, &applied) != digest)
                world_fail("equal replicas: node %d has other rows of group %u than its leader",
                           wishes[g].nodes[i]->number, g);
    }
    world.errors_forbidden = true;
    world.excused = NULL;
    FOR_GROUPS (g) {
        clients_read_all(wishes[any_group()].nodes[0]->workers, g);
        pause_clients();
    }
}

static void check_cache(void)
{
    world.errors_forbidden = false;
    cache_start();
    faults_start();
    for (uint64_t end_ms = world.now_ms + CHAOS_MS / 3; world.now_ms < end_ms;
         world_run(1 + below(20)))
        cache_step();
    heal();
    pause_clients();
    cache_check();
}

static uint32_t one_of(uint32_t a, uint32_t b, uint32_t c)
{
    return (uint32_t[]){a, b, c}[below(3)];
}

static void choose_profile(struct profile *p, uint32_t nodes)
{
    p->loss = one_of(0, 2, 10);
    p->revivals = one_of(0, 30, 80);
    p->duplicates = one_of(0, 2, 15);
    p->delays = one_of(0, 3, 20);
    p->aimed = one_of(0, 20, 50);
    p->again = one_of(0, 5, 30);
    p->writes = one_of(10, 50, 85);
    p->readers = 25;
    p->expiries = one_of(2, 15, 50);
    p->jitter_ms = one_of(1, 3, 20);
    p->sync_ms = one_of(2, 8, 40);
    p->fault_ms = one_of(120, 300, 700);
    p->client_ms = one_of(12, 30, 90);
    p->timeout_ms = one_of(150, 500, 1500);
    p->clients = 2 + below(CLIENTS - 1);
    p->depth = one_of(2, 4, 10);
    p->keys = one_of(1, 2, KEYS);
    p->streams = chance(25) ? 1 + below(4) : 0;
    p->batch_bytes = one_of(0, 1, 200);
    /* Small slices split most batches into parts. Tiny batches would need a round trip for each part. */
    p->slice_bytes = world.seed % 4 == 3 && p->batch_bytes != 1 ? 100 + world.seed % 5 * 150 : 0;
    /* A worker's leaders then wait for each other after a few requests. */
    p->budget_bytes = world.seed % 7 == 5 ? 2048 << world.seed % 3 : 0;
    p->faults = faults_choose();
    p->replicas = (uint8_t)(chance(80) ? 3 : one_of(1, 2, 5));
    p->destructive = nodes >= 3 && p->replicas >= 3 && chance(60);
    p->disaster = nodes >= 3 && p->replicas == 3 && chance(20);
    /* A forced recovery may lose elements. */
    p->queues = world.seed % 3 == 2;
    p->disaster &= !p->queues;
    p->coordination = world.seed % 3 == 1;
    p->stream_clients = p->coordination && world.seed % 2 == 0;
    p->flushes = !p->queues && !(p->stream_clients && world.seed % 8 != 0);
    p->flushes &= world.seed % 18 != 12; /* half of the runs with tracking.c */
    p->settings = DATA_SETTINGS_DEFAULT;
    if (world.seed % 5 < 2)
        p->settings.change_retention = world.seed % 5 == 0 ? 200 : 5000;
    p->cold = world.seed % 4 == 1 ? one_of(3, 15, 40) : 0;
    p->disk.flush_entries = one_of(3, 20, 200);
    p->disk.kept_entries = one_of(0, 5, 50);
    p->disk.piece_rows = one_of(2, 5, 100);
    /* Deep pipelines on one hot key, whose messages are small, lost and reordered. */
    if (chance(15)) {
        p->loss = 10;
        p->duplicates = 70;
        p->writes = 85;
        p->readers = 60;
        p->jitter_ms = p->depth = 10;
        p->client_ms = 30;
        p->clients = CLIENTS;
        p->keys = p->batch_bytes = 1;
        p->slice_bytes = 0;
        p->fault_ms = 700;
    }
    /* The history knows an entry as committed once it is applied. So a leader that is about to be lost for
     * good must not wait for a flush. */
    if (p->disaster)
        p->disk.flush_entries = 200;
}

static void announce_founding(struct worker *unused)
{
    (void)unused;
    world.founded = true;
    rings_gossip();
}

static void found_groups(void)
{
    struct raft_member members[LIMIT_REPLICAS];
    struct raft_stored stored;

    take_wishes();
    FOR_GROUPS (g) {
        world.era[g] = 1;
        for (uint32_t i = 0; i < wishes[g].count; i++)
            members[i] = (struct raft_member){.node = wishes[g].nodes[i]->id,
                                              .voter = rand_next(&world.rand) | 1};
        for (uint32_t i = 0; i < wishes[g].count; i++) {
            ASSERT(raft_found(members, wishes[g].count, members[i].voter, &stored) == 0);
            wishes[g].nodes[i]->replicas[g].disk = worker_new_disk(&stored);
        }
    }
    world.founded = chance(80);
    world_later(announce_founding, NULL, below(200));
}

static void create(uint64_t seed, bool log)
{
    world.seed = seed;
    world.logging = log;
    world.now_ms = 1000;
    rand_seed(&world.rand, seed);
    uint32_t nodes = chance(50) ? 3 : 1 + below(5);
    const struct profile *p = &world.profile;

    choose_profile(&world.profile, nodes);
    world.timeout_ms = p->timeout_ms;
    world.groups.founding = rand_next(&world.rand) | 1;
    world.group_count = (uint32_t)one_of(2, 2, 4);
    if (seed % MANY_GROUPS_EVERY == 0) {
        world.group_count = GROUPS;
        world.profile.clients = CLIENTS;
    }
    world.groups.databases =
        (uint8_t)(world.group_count == GROUPS ? LIMIT_DATABASES : world.group_count);
    world.groups.db0_linearizable = chance(25) || world.group_count == GROUPS;
    LOG("groups: %u nodes, N %u, %u groups, timeout %u ms, streams %u, batch %u bytes", nodes,
        p->replicas, world.group_count, p->timeout_ms, p->streams, p->batch_bytes);
    FOR_NODES (n) {
        n->number = (int)(n - world.nodes);
        n->id.b[0] = (uint8_t)(n->number + 1);
        n->worker_count = (uint16_t)(1 + below(WORKERS));
        for (uint16_t i = 0; i < WORKERS; i++)
            n->workers[i] = (struct worker){.node = n, .index = i};
    }
    rings_found(nodes);
    found_groups();
    FOR_NODES (n)
        faults_start_node(n);
    clients_start();
    if (p->queues)
        world_schedule(EVENT_QUEUES, NULL, 1, 0);
    if (p->coordination)
        world_schedule(EVENT_COORDINATION, NULL, 1, 0);
    if (has_tracking())
        world_schedule(EVENT_TRACKING, NULL, 1, 0);
    world.coordinating = true;
}

static void destroy(void)
{
    FOR_NODES (n) {
        faults_kill_node(n, false);
        FOR_GROUPS (g) {
            memory_disk_free(n->replicas[g].disk);
            memory_disk_free(n->replicas[g].backup);
        }
    }
    timeline_clear();
}

uint64_t group_sim_run(uint64_t seed, bool log)
{
    int64_t allocations = world_allocations();

    create(seed, log);
    faults_start();
    world_run(CHAOS_MS);
    heal();
    if (world.profile.disaster) {
        lose_majority();
        faults_start();
        world_run(CHAOS_MS / 3);
        heal();
    }
    if (world.profile.queues)
        check_queues();
    if (world.profile.coordination)
        check_coordination();
    if (wishes[any_group()].count >= 3)
        fail_over();
    else
        await_service();
    pause_clients();
    if (has_tracking()) {
        tracking_drill();
        await(converged, "the groups have not reached the wanted members after a drill");
    }
    if (seed % 2 == 0)
        check_timing(timing_drill_clocks);
    else if (seed % 4 == 1)
        check_timing(timing_drill_slow);
    else
        check_timing(timing_drill_long);
    check_replicas();
    FOR_GROUPS (g)
        history_check(g);
    if (seed % 6 == 3 && !world.profile.disaster)
        check_cache();
    destroy();
    if (world_allocations() != allocations)
        world_fail("memory: %ld blocks are not freed", world_allocations() - allocations);
    return world.hash;
}
