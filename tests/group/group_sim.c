/* One run: faults under load, healing, perhaps a lost majority, a plain failover, and the final checks.
 * sharded_run.c has the course of a run with a sharded database. */
#include "tests/group/group_sim.h"

#include "tests/group/archives/archives.h"
#include "tests/group/scenes.h"
#include "tests/group/world.h"
#include "tests/raft/timeline.h"

#define CHAOS_MS 5000
/* These seeds have more groups than a cluster can have databases. */
#define MANY_GROUPS_EVERY 127

/* About a quarter of the other seeds have a sharded database. The period is coprime to those of all other choices. */
#define SHARDS_PERIOD 17
#define SHARDS_SEEDS  4

static const struct scene *scene; /* NULL: the run is a full one */

static bool has_tracking(void)
{
    return world.seed % 9 == 3 && world.shard_bits == 0 && scene == NULL;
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
    uint32_t group = failing_group = world_any_group();

    leaving = wishes[group].nodes[0];
    world.excused = kind == CUT_OFF ? leaving : NULL;
    worker_set_timeouts(LONG_TIMEOUT_MS);
    /* With a tiny deduplication table, a leader forgets sessions and reports unknown outcomes. */
    world.errors_forbidden = world.profile.sessions == 0;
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
        progress_await(has_handed_over, "a stopping node does not hand over its groups");
    }
    if (kind == CUT_OFF)
        cut_off(group);
    else
        faults_kill_node(leaving, kind != SILENT_KILL);
    /* No follower stands this early without the notice. */
    if (kind == KILL && !world_run_until(has_new_leader, ELECTION_MS * 7 / 10))
        world_fail("failover: a killed leader is not replaced before the election timeout");
    progress_await_service();
    memset(world.cut, 0, sizeof world.cut);
    faults_start_node(leaving);
    progress_converge_under_load("the groups have not reached the wanted members after a failover");
}

static void check_queues(void)
{
    uint32_t group = world_any_group();

    progress_pause_clients();
    queues_check();
    /* With a tiny deduplication table, a leader forgets waiters. */
    for (int round = 0; round < 3 && world.profile.sessions == 0; round++) {
        queues_drill(group, wishes[group].nodes[0], wishes[group].count >= 3);
        progress_await(progress_converged,
                       "the groups have not reached the wanted members after a drill");
    }
    queues_check();
    world.clients_run = true;
}

static void check_coordination(void)
{
    uint32_t group = !world.groups.db0_linearizable;

    progress_pause_clients();
    coordination_check(wishes[group].nodes[0], wishes[group].count >= 3);
    progress_await(progress_converged,
                   "the groups have not reached the wanted members after a drill");
    world.clients_run = true;
}

static void check_timing(void (*drill)(uint32_t group, struct node *const *nodes, uint32_t count))
{
    uint32_t group = world_any_group();

    world.errors_forbidden = false;
    world.excused = NULL;
    drill(group, wishes[group].nodes, wishes[group].count);
    faults_heal();
    progress_await(progress_converged,
                   "the groups have not reached the wanted members after a drill");
    progress_pause_clients();
}

static void check_cache(void)
{
    world.errors_forbidden = false;
    cache_start();
    faults_start();
    for (uint64_t end_ms = world.now_ms + CHAOS_MS / 3; world.now_ms < end_ms;
         world_run(1 + below(20)))
        cache_step();
    progress_heal();
    progress_pause_clients();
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
    p->sessions = chance(25) ? 1 + below(4) : 0;
    p->batch_bytes = one_of(0, 1, 200);
    /* Small slices split most batches into fragments. Tiny batches would need a round trip for each fragment. */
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
    world.bootstrapped = true;
    rings_gossip();
}

static void bootstrap_groups(void)
{
    struct raft_member members[LIMIT_REPLICAS];
    struct raft_stored stored;

    progress_take_wishes();
    FOR_ALL_GROUPS (g) {
        if (world_is_shard(g) && g != world.group_count)
            continue;
        world.era[g] = 1;
        for (uint32_t i = 0; i < wishes[g].count; i++)
            members[i] = (struct raft_member){.node = wishes[g].nodes[i]->id,
                                              .voter = rand_next(world_rand()) | 1};
        for (uint32_t i = 0; i < wishes[g].count; i++) {
            ASSERT(raft_bootstrap(members, wishes[g].count, members[i].voter, &stored) == 0);
            wishes[g].nodes[i]->replicas[g].disk = worker_new_disk(&stored);
        }
    }
    world.bootstrapped = chance(80);
    world_later(announce_founding, NULL, below(200));
}

/* The low half of a seed chooses the configuration. The high half varies only the events. */
static void create(uint64_t whole_seed, bool sharded, bool placed, bool log)
{
    uint32_t seed = (uint32_t)whole_seed;

    world.seed = seed;
    world.logging = log;
    world.now_ms = 1000;
    world.node_count = placed ? NODES : PLAIN_NODES;
    streams_seed(&world.streams, seed);
    uint32_t nodes = chance(50) ? 3 : 1 + below(5);
    const struct profile *p = &world.profile;

    choose_profile(&world.profile, nodes);
    world.timeout_ms = p->timeout_ms;
    world.groups.founding = rand_next(world_rand()) | 1;
    world.group_count = (uint32_t)one_of(2, 2, 4);
    world.many_groups = seed % MANY_GROUPS_EVERY == 0 && !sharded && !placed && !world.followers;
    if (world.many_groups) {
        world.group_count = LIMIT_DATABASES;
        world.profile.clients = CLIENTS;
    }
    world.groups.databases = (uint8_t)world.group_count;
    world.groups.db0_linearizable = chance(25) || world.many_groups;
    if (sharded)
        sharded_run_choose();
    if (world.followers)
        follower_run_choose();
    if (scene != NULL) {
        nodes = (uint32_t)max_u64(nodes, 3);
        scenes_choose(scene);
    }
    LOG("groups: %u nodes, N %u, %u groups, timeout %u ms, sessions %u, batch %u bytes", nodes,
        p->replicas, world.group_count, p->timeout_ms, p->sessions, p->batch_bytes);
    FOR_NODES (n) {
        n->number = (int)(n - world.nodes);
        n->id.b[0] = (uint8_t)(n->number + 1);
        n->worker_count = (uint16_t)(1 + below(WORKERS));
        for (uint16_t i = 0; i < WORKERS; i++)
            n->workers[i] = (struct worker){.node = n, .index = i};
    }
    if (placed)
        datacenters_bootstrap();
    else
        rings_bootstrap(0, nodes);
    bootstrap_groups();
    for (uint32_t database = 0; placed && database < world.groups.databases; database++)
        datacenters_place_any(database);
    if (whole_seed != seed)
        streams_seed(&world.streams, whole_seed);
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

void group_sim_use_followers(void)
{
    world.followers = true;
}

void group_sim_use_splits(void)
{
    world.splits = true;
}

void group_sim_use_protocol(uint8_t protocol)
{
    world.protocol = protocol;
}

void group_sim_use_archives(void)
{
    world.archives = world.splits = true;
}

bool group_sim_use_scene(const char *name)
{
    scene = scenes_find(name);
    return scene != NULL;
}

static void destroy(void)
{
    FOR_NODES (n) {
        faults_kill_node(n, false);
        FOR_ALL_GROUPS (g) {
            memory_disk_free(n->replicas[g].disk);
            memory_disk_free(n->replicas[g].backup);
        }
    }
    runners_free();
    timeline_clear();
}

static void run_unsharded(uint64_t seed)
{
    faults_start();
    world_run(CHAOS_MS);
    progress_heal();
    if (world.profile.disaster) {
        disaster_lose_majority(world_any_group());
        faults_start();
        world_run(CHAOS_MS / 3);
        progress_heal();
    }
    if (world.profile.queues)
        check_queues();
    if (world.profile.coordination)
        check_coordination();
    if (wishes[world_any_group()].count >= 3)
        fail_over();
    else
        progress_await_service();
    progress_pause_clients();
    if (has_tracking()) {
        tracking_drill();
        progress_await(progress_converged,
                       "the groups have not reached the wanted members after a drill");
    }
    if (seed % 2 == 0)
        check_timing(timing_drill_clocks);
    else if (seed % 4 == 1)
        check_timing(timing_drill_slow);
    else
        check_timing(timing_drill_long);
    if (seed % DEGRADED_DRILL_EVERY == 2)
        degraded_drill(world_any_group());
    progress_check_replicas();
    FOR_GROUPS (g)
        history_check(g);
    if (seed % 6 == 3 && !world.profile.disaster)
        check_cache();
    else
        early_reads_play(world_any_group());
}

/* The drills of the other runs take a local network for granted. */
static void run_placed(void)
{
    faults_start();
    world_run(CHAOS_MS);
    progress_heal();
    placement_drill();
    if (world.profile.queues)
        queues_check();
    if (world.profile.coordination)
        coordination_check(wishes[!world.groups.db0_linearizable].nodes[0], false);
    progress_check_replicas();
    FOR_GROUPS (g)
        history_check(g);
}

uint64_t group_sim_run(uint64_t whole_seed, bool sharded, bool placed, bool log)
{
    uint32_t seed = (uint32_t)whole_seed;
    int64_t allocations = world_allocations();

    sharded |=
        world.splits || (seed % SHARDS_PERIOD < SHARDS_SEEDS && seed % MANY_GROUPS_EVERY != 0);
    if (scene != NULL) {
        sharded = scene->needs & SCENE_SHARDS;
        placed = scene->needs & SCENE_DATACENTERS;
        world.followers = scene->needs & SCENE_FOLLOWERS;
        world.archives = world.splits = scene->needs & SCENE_ARCHIVES;
    }
    create(whole_seed, sharded, placed, log);
    if (scene != NULL)
        scene->play();
    else if (world.followers)
        follower_run();
    else if (world.archives)
        archive_run();
    else if (sharded)
        sharded_run();
    else if (placed)
        run_placed();
    else
        run_unsharded(seed);
    if (placed && !world.followers && !world.archives && scene == NULL)
        failover_drill();
    destroy();
    if (world_allocations() != allocations)
        world_fail("memory: %ld blocks are not freed", world_allocations() - allocations);
    return world.hash;
}
