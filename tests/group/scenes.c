/* The table of the scenes, and how each reaches its drill. */
#include "tests/group/scenes.h"

#include "tests/group/archives/archives.h"
#include "tests/group/coordination.h"
#include "tests/group/sharded.h"

#define STORM_MS 8000
#define ROUNDS   6 /* of a drill that draws one of several faults */

/* The cluster is healthy afterwards, and the clients are paused. */
static void settle(void)
{
    world.bootstrapped = true;
    rings_gossip();
    if (world.shard_bits > 0) {
        txn_choose_keys();
        sharding_start();
        sharding_repeat();
    }
    worker_set_timeouts(2 * LONG_TIMEOUT_MS);
    progress_heal();
    progress_pause_clients();
}

/* Storms: a few kinds of faults, in quick succession. */

static void play_storm(void)
{
    faults_start();
    world_run(STORM_MS);
    progress_heal();
    progress_pause_clients();
    if (world.profile.queues)
        queues_check();
    FOR_GROUPS (g)
        history_check(g);
    progress_check_replicas();
}

static void use_one_group(void)
{
    world.group_count = 1 + !world.groups.db0_linearizable;
    world.groups.databases = (uint8_t)world.group_count;
}

static void use_queues(void)
{
    world.profile.queues = true;
    world.profile.flushes = false;
    world.profile.clients = 0;
}

/* Syncs are slow beside the network, and replicas apply their entries late. */
static void cut_power_often(void)
{
    struct profile *p = &world.profile;

    use_one_group();
    p->faults = faults_named("power cut") | faults_named("power cut of all nodes");
    p->loss = p->delays = p->aimed = 0;
    p->jitter_ms = 1;
    p->sync_ms = 40;
    p->again = 30;
    p->writes = 85;
    p->client_ms = 12;
    p->fault_ms = 700;
}

static void cut_power_of_queues(void)
{
    cut_power_often();
    use_queues();
}

static void damage_rows(void)
{
    struct profile *p = &world.profile;

    use_one_group();
    p->faults = faults_named("damaged rows") | faults_named("false link-down notice");
    p->destructive = true;
    p->loss = p->delays = p->aimed = 0;
    p->client_ms = 12;
    p->fault_ms = 120;
}

static void damage_queues(void)
{
    damage_rows();
    use_queues();
}

static void fill_disks(void)
{
    struct profile *p = &world.profile;

    p->faults = faults_named("full disk");
    p->destructive = true;
    p->aimed = 0;
    p->fault_ms = 300;
}

/* Without writes, no replica gets ahead of a full one. */
static void play_idle_storm(void)
{
    settle();
    play_storm();
}

/* Leaders change between the fragments of a batch. */
static void abort_batches(void)
{
    struct profile *p = &world.profile;

    p->faults = faults_named("false link-down notice") | faults_named("killed worker");
    p->slice_bytes = 400;
    p->loss = p->delays = 0;
    p->fault_ms = 300;
}

static void play_stream_readers(void)
{
    settle();
    streams_drill_readers();
}

/* Late messages. */

static void calm_network(void)
{
    struct profile *p = &world.profile;

    p->loss = p->duplicates = p->delays = p->aimed = p->again = p->cold = p->revivals = 0;
    p->jitter_ms = p->sync_ms = 1;
}

static void answer_singly(void)
{
    calm_network();
    world.profile.batch_bytes = 1;
}

static void play_late_answer(void)
{
    settle();
    late_messages_answer();
}

static void play_late_request(void)
{
    settle();
    late_messages_request();
}

static void play_unlogged_replies(void)
{
    settle();
    late_messages_unlogged_replies();
}

/* Shards. */

static void use_deep_pipelines(void)
{
    world.profile.clients = 0;
    world.profile.depth = 10;
    world.profile.client_ms = 12;
    world.ordered = false;
}

/* Answers are lost, but no replica is. */
static void split_twice(void)
{
    struct profile *p = &world.profile;

    use_deep_pipelines();
    world.splits = true;
    world.shard_bits = world.final_bits = 2;
    p->faults = faults_named("false link-down notice");
    p->aimed = p->delays = 0;
    p->jitter_ms = p->sync_ms = 3;
}

static void play_splits(void)
{
    txn_choose_keys();
    sharding_start();
    split_run();
    txn_record_check();
}

/* Requests are often deferred for the disk, and their worker then has no memory to take them back. */
static void fail_allocations(void)
{
    struct profile *p = &world.profile;

    calm_network();
    use_deep_pipelines();
    world.shard_bits = world.final_bits = 1;
    p->faults = faults_named("failing allocations");
    p->fault_ms = 60;
    p->cold = 15;
}

static void play_sharded_storm(void)
{
    settle();
    txn_clients_start();
    world.clients_run = true;
    faults_start();
    world_run(STORM_MS / 2);
    sharded_run_heal();
    txn_record_check();
}

static void play_races(void)
{
    settle();
    sharded_scenes_play_races();
}

static void play_fairness(void)
{
    settle();
    for (int round = 0; round < ROUNDS; round++)
        sharded_scenes_play_fairness();
}

static void use_small_slices(void)
{
    world.profile.slice_bytes = 400;
}

static void play_large_moves(void)
{
    settle();
    for (int round = 0; round < ROUNDS; round++)
        sharded_scenes_move_a_large_value();
}

static void play_outlived_attempt(void)
{
    txn_choose_keys();
    sharding_start();
    progress_take_wishes();
    split_scenes_outlive_an_attempt();
    sharding_repeat();
    progress_heal();
    progress_pause_clients();
}

static void allow_disaster(void)
{
    world.profile.disaster = true;
    world.profile.disk.flush_entries = 200;
}

static void play_forgotten_shards(void)
{
    settle();
    txn_clients_start();
    sharded_run_endure_disaster(sharded_run_forget_shards);
}

static void prepare_split(void)
{
    world.bootstrapped = true;
    rings_gossip();
    txn_choose_keys();
    sharding_start();
    progress_take_wishes();
    worker_set_timeouts(2 * LONG_TIMEOUT_MS);
    progress_await(split_run_has_preferred_driver, "the preferred node does not lead shard 0");
    split_pace_choose();
}

static void play_split(void (*split)(void))
{
    prepare_split();
    split();
    sharded_run_heal();
    txn_record_check();
}

static void play_carry_over(void)
{
    play_split(split_scenes_carry_over);
}

static void play_renames(void)
{
    play_split(split_scenes_rename);
}

static void play_new_map(void)
{
    play_split(split_scenes_straddle);
}

static void prepare_old_voters(void)
{
    calm_network();
    allow_disaster();
    use_one_group();
    world.many_groups = false;
    world.profile.replicas = (uint8_t[]){3, 3, 5}[world.seed % 3];
}

static void play_old_voters(void)
{
    settle();
    eras_play_returning_voters();
}

/* A database with durability everysec. */

static void use_everysec(void)
{
    struct profile *p = &world.profile;

    calm_network();
    allow_disaster();
    world.many_groups = false;
    world.groups.databases = world.group_count = 2 + !world.groups.db0_linearizable;
    p->replicas = (uint8_t[]){3, 3, 1, 3, 2, 3, 5, 4}[world.seed % 8];
    p->clients = CLIENTS;
    p->writes = 85;
    p->client_ms = 60;
    p->slice_bytes = world.seed % 3 == 0 ? 400 : 0;
}

static void play_everysec(void)
{
    settle();
    everysec_play_power_cuts();
}

static void storm_everysec(void)
{
    struct profile *p = &world.profile;

    use_everysec();
    p->faults = faults_named("power cut") | faults_named("power cut of all nodes") |
                faults_named("killed worker") | faults_named("false link-down notice");
    p->loss = p->duplicates = p->delays = p->aimed = 5;
    p->sync_ms = 20;
    p->fault_ms = 700;
}

static void play_everysec_storm(void)
{
    settle();
    everysec_play_storm();
}

static void play_everysec_shards(void)
{
    settle();
    txn_clients_start();
    everysec_play_shards();
}

static void play_everysec_split(void)
{
    prepare_split();
    everysec_play_split();
}

/* Data centres. */

static void play_moves(void)
{
    settle();
    for (int round = 0; round < ROUNDS; round++)
        placement_drill_moves();
}

static void play_hiccup(void)
{
    settle();
    placement_drill_hiccup();
}

static void play_failover(void)
{
    settle();
    failover_drill();
}

static void play_outage(void)
{
    settle();
    failover_drill_outage();
}

/* A batch has several entries, which are committed one by one. A snapshot has many pieces. */
static void commit_fragments_singly(void)
{
    struct profile *p = &world.profile;

    calm_network();
    use_one_group();
    p->slice_bytes = 400;
    p->batch_bytes = 1;
    p->clients = CLIENTS;
    p->writes = 85;
    p->client_ms = 12;
    p->flushes = false;
    p->disk.flush_entries = 3;
    p->disk.kept_entries = 0;
    p->disk.piece_rows = 1;
}

static void play_awaited_refill(void)
{
    settle();
    refill_play_awaited_voter();
}

static const struct scene scenes[] = {
    {"power-cuts", 0, play_storm, cut_power_often},
    {"queue-power-cuts", 0, play_storm, cut_power_of_queues},
    {"late-answer", 0, play_late_answer, answer_singly},
    {"late-request", 0, play_late_request, calm_network},
    {"unlogged-replies", 0, play_unlogged_replies, calm_network},
    {"splits", SCENE_SHARDS, play_splits, split_twice},
    {"short-memory", SCENE_SHARDS, play_sharded_storm, fail_allocations},
    {"damage", 0, play_storm, damage_rows},
    {"queue-damage", 0, play_storm, damage_queues},
    {"full-disks", 0, play_idle_storm, fill_disks},
    {"aborted-batches", SCENE_SHARDS | SCENE_ARCHIVES, archive_run, abort_batches},
    {"stream-readers", 0, play_stream_readers, NULL},
    {"shard-races", SCENE_SHARDS, play_races, NULL},
    {"fairness", SCENE_SHARDS, play_fairness, NULL},
    {"large-moves", SCENE_SHARDS, play_large_moves, use_small_slices},
    {"outlived-attempt", SCENE_SHARDS, play_outlived_attempt, NULL},
    {"forgotten-shards", SCENE_SHARDS, play_forgotten_shards, allow_disaster},
    {"old-voters", 0, play_old_voters, prepare_old_voters},
    {"carry-over", SCENE_SHARDS, play_carry_over, NULL},
    {"renames", SCENE_SHARDS, play_renames, NULL},
    {"new-map", SCENE_SHARDS, play_new_map, split_twice},
    {"everysec", 0, play_everysec, use_everysec},
    {"everysec-storm", 0, play_everysec_storm, storm_everysec},
    {"everysec-shards", SCENE_SHARDS, play_everysec_shards, allow_disaster},
    {"everysec-split", SCENE_SHARDS, play_everysec_split, allow_disaster},
    {"placement-moves", SCENE_DATACENTERS, play_moves, NULL},
    {"hiccup", SCENE_DATACENTERS, play_hiccup, NULL},
    {"sharded-failover", SCENE_DATACENTERS | SCENE_SHARDS, play_failover, NULL},
    {"outage", SCENE_DATACENTERS, play_outage, NULL},
    {"awaited-refill", SCENE_DATACENTERS, play_awaited_refill, commit_fragments_singly},
};

const struct scene *scenes_find(const char *name)
{
    for (size_t i = 0; i < sizeof scenes / sizeof *scenes; i++)
        if (strcmp(scenes[i].name, name) == 0)
            return &scenes[i];
    return NULL;
}

void scenes_choose(const struct scene *scene)
{
    struct profile *p = &world.profile;

    p->replicas = 3;
    p->sessions = p->batch_bytes = p->slice_bytes = p->budget_bytes = p->coordinator_bytes = 0;
    p->destructive = p->disaster = p->queues = p->coordination = p->stream_clients = false;
    if (scene->adapt != NULL)
        scene->adapt();
}
