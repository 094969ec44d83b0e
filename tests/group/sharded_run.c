/* The course of a run with a sharded database: its creation, faults under load, healing, a drill, and the final checks.
 * Up to two unsharded databases run beside it, with the clients of clients.c. */
#include "tests/group/sharded.h"

#include "core/linearizable/shard/shard_intent.h"
#include "tests/group/archives/archives.h"

#define CREATION_MS 2000
#define CHAOS_MS    4000
#define QUIET_MS                                                                                   \
    (5 * ELECTION_MS) /* a silent coordinator is noticed, and its transaction resolved */
#define STARVED_MS 1000

/* The period is coprime to those of the other choices. */
static bool splits_all_types(void)
{
    return world.splits && world.seed % 11 < 4;
}

void sharded_run_choose(void)
{
    struct profile *p = &world.profile;
    uint32_t others = chance(60) ? 0 : 1 + chance(20);

    world.shard_bits = (uint8_t)(1 + below(SHARD_BITS - chance(50)));
    world.splits = (world.splits || chance(50)) && !world.followers;
    world.final_bits = world.shard_bits;
    world.ordered = chance(30);
    world.group_count = others + !world.groups.db0_linearizable;
    world.groups.databases = (uint8_t)(world.group_count + 1);
    p->clients = others;
    p->queues = p->coordination = p->stream_clients = false;
    /* A commit needs many round trips, and a few should succeed. */
    p->timeout_ms = world.timeout_ms = (uint32_t[]){300, 800, 2000}[below(3)];
    p->fault_ms *= 2;
    /* From less than any transaction needs, to room for a few. */
    p->coordinator_bytes = world.seed % 11 < 4 ? 8192u << world.seed % 11 : 0;
    if (chance(60)) {
        p->loss /= 5;
        p->delays /= 10;
        p->jitter_ms = (uint32_t)min_u64(p->jitter_ms, 3);
        p->sync_ms = (uint32_t)min_u64(p->sync_ms, 8);
    }
    if (splits_all_types())
        p->sessions = 0; /* its writes without faults need known outcomes */
    LOG("database %u is to have %u shards%s", world.group_count, 1u << world.shard_bits,
        world.ordered ? ", ordered" : "");
}

void sharded_run_reply(struct worker *w, uint64_t token, int status, struct slice reply)
{
    token &= ~SHARDED_TOKEN;
    if (token & OPERATOR_TOKEN)
        sharding_reply(token & ~OPERATOR_TOKEN, status, reply);
    else if (token & DIRECT_TOKEN && token & ARCHIVE_TOKEN)
        archive_tool_reply(token & (ARCHIVE_TOKEN - 1), status, reply);
    else if (token & DIRECT_TOKEN)
        direct_reply(token & ~DIRECT_TOKEN, status, reply);
    else
        txn_clients_reply(w, token, status, reply);
}

void sharded_run_disconnect(const struct worker *w)
{
    sharding_disconnect(w);
    txn_clients_disconnect(w);
    txn_cache_disconnect(w);
}

static const struct txn *run_command(enum txn_command_kind kind, uint32_t key)
{
    static uint16_t values = UINT16_MAX / 4;

    return txn_clients_run(&(struct txn){
        .count = 1, .commands = {{kind, (uint8_t)key, 0, (uint16_t)(4 * values--), 0}}});
}

/* This decides all unknown outcomes. */
static void read_all(void)
{
    struct txn t = {.kind = TXN_EXEC, .count = TXN_KEYS};

    for (uint8_t k = 0; k < TXN_KEYS; k++)
        t.commands[k] = (struct txn_command){k < TXN_STRINGS ? TXN_DO_LRANGE
                                             : k < TXN_SETS  ? TXN_DO_GET
                                                             : TXN_DO_SMEMBERS,
                                             .key = k};
    txn_clients_run(&t);
}

static void check_no_waiter_is_due(void)
{
    world_run(QUIET_MS);
    for (uint32_t k = TXN_LISTS; k < TXN_STRINGS; k++)
        if (txn_clients_awaited() >> k & 1 &&
            !slice_equal(run_command(TXN_DO_LRANGE, k)->reply, slice_str("*0\r\n")) &&
            txn_clients_awaited() >> k & 1)
            world_fail("no lost wake-up: a client still waits for %c, which has an element",
                       'a' + k);
}

/* The waiters that have outlived the faults must still be served. */
static void check_waiters(void)
{
    if (txn_clients_awaited() != 0)
        check_no_waiter_is_due();
    if (txn_clients_awaited() != 0) {
        run_command(TXN_DO_RPUSH, (uint32_t)__builtin_ctz(txn_clients_awaited()));
        check_no_waiter_is_due();
    }
    txn_clients_cancel_all();
}

void sharded_run_heal(void)
{
    progress_heal();
    world.clients_run = false;
    check_waiters();
    read_all();
    split_rows_check();
}

static void endure_faults(uint64_t ms)
{
    if (!world.chaos)
        faults_start();
    world_run(ms);
    sharded_run_heal();
}

/* Drills. The clients are paused before and after each, and the cluster is healthy. */

static void run_without_errors(enum txn_mix mix, uint64_t ms)
{
    txn_clients_set_mix(mix);
    /* With a tiny deduplication table, a leader forgets sessions and reports unknown outcomes. */
    world.errors_forbidden = world.profile.sessions == 0;
    world.clients_run = true;
    world_run(ms);
}

static void drill_hot_keys(void)
{
    /* Tiny batches and slices need a round trip for each row. */
    txn_clients_demand(
        0, world.profile.batch_bytes == 1 || world.profile.slice_bytes > 0 ? 0 : STARVED_MS);
    run_without_errors(TXN_MIX_HOT, STARVED_MS + 100);
}

/* A node dies with its leaders and coordinators. The clients of the others see no error. */
static void drill_failover(void)
{
    struct node *victim = wishes[world_any_shard()].nodes[0];

    run_without_errors(TXN_MIX_ALL, 200 + below(100));
    LOG("drill: node %d fails", victim->number);
    faults_kill_node(victim, chance(50));
    world_run(QUIET_MS);
    progress_pause_clients();
    world.errors_forbidden = false;
    faults_start_node(victim);
}

/* One shard has no majority. Only the requests that need it may fail. */
static void drill_lost_shard(void)
{
    uint32_t group = world_any_shard();

    LOG("drill: group %u loses its majority", group);
    world_run(ELECTION_MS);
    faults_set_broken(group, true);
    world_run(QUIET_MS);
    txn_clients_demand(1u << group_shard(group_id(group)), 0);
    run_without_errors(TXN_MIX_NO_WAITS, world.timeout_ms + QUIET_MS);
    progress_pause_clients();
    world.errors_forbidden = false;
    faults_set_broken(group, false);
}

static void drill(void)
{
    uint32_t kind = below(3);

    /* A request may wait for a lock until a dead coordinator is noticed, but only for half of this. */
    worker_set_timeouts(2 * LONG_TIMEOUT_MS);
    if (kind == 0 && wishes[world.group_count].count >= 3)
        drill_failover();
    else if (kind == 1)
        drill_lost_shard();
    else
        drill_hot_keys();
    progress_pause_clients();
    txn_clients_demand(0, 0);
    world.errors_forbidden = false;
    progress_await(progress_converged,
                   "the groups have not reached the wanted members after a drill");
    check_waiters();
    read_all();
}

static void drill_placement(void)
{
    txn_clients_set_mix(TXN_MIX_NO_WAITS);
    placement_drill();
    check_waiters();
    read_all();
}

static const char *anchor_of(uint32_t group)
{
    return direct_key(group_shard(group_id(group)), 0);
}

/* Shard 0 loses all its replicas, and with them the count of attempts. Its leader has no map either. Splits that reach no
 * other shard then raise the attempt above the eras of those. */
static void forget_the_shards(void)
{
    struct node *stale = wishes[world.group_count].nodes[0];
    uint32_t attempts = 0;

    FOR_SHARDS (g)
        attempts = (uint32_t)max_u64(attempts, world.era[g] + 1);
    txn_steps_hold_all(true); /* a leader with the map would repair the shard */
    disaster_lose_group(world.group_count);
    faults_kill_node(stale, true);
    stale->shards = (struct ring_shards){0};
    sharding_deafen(stale);
    faults_start_node(stale);
    progress_await(split_run_has_preferred_driver, "the preferred node does not lead shard 0");
    txn_steps_hold_all(false);
    stale->shards.announced_bits = world.shard_bits;
    rings_gossip();
    world.bootstrap_lost = true;
    for (; attempts > 0; attempts--) {
        direct_await(direct_shard(stale->workers, 0));
        world_run(ELECTION_MS);
        direct_shard(stale->workers, world.shard_bits);
        world_run(12 * (uint64_t)ELECTION_MS);
    }
    world.bootstrap_lost = false;
    world_run(QUIET_MS);
    sharding_deafen(NULL);
    world_run(QUIET_MS);
}

static uint32_t lose_shards_with(bool clients_run)
{
    uint32_t eras[GROUPS], spared = 0;

    memcpy(eras, world.era, sizeof eras);
    world.clients_run = clients_run;
    if (world.clients_run)
        disaster_lose_majority(chance(50) ? world.group_count : world_any_shard());
    else
        forget_the_shards();
    FOR_SHARDS (g)
        spared |= (uint32_t)(eras[g] == world.era[g]) << group_shard(group_id(g));
    return spared;
}

static uint32_t lose_shards(void)
{
    return lose_shards_with(chance(70));
}

uint32_t sharded_run_forget_shards(void)
{
    return lose_shards_with(false);
}

/* A forced recovery may lose writes and leave transactions half applied, so no history spans it. But the shards that
 * have kept their majority keep their keys, and the database works afterwards. */
void sharded_run_endure_disaster(uint32_t (*strike)(void))
{
    txn_record_check();
    FOR_SHARDS (g)
        direct_request(GROUP_WRITE, "SET", anchor_of(g), "kept");
    txn_clients_set_mix(TXN_MIX_NO_FLUSH);
    uint32_t spared = strike();

    sharding_repeat();
    progress_heal();
    world.clients_run = false;
    txn_clients_cancel_all();
    FOR_SHARDS (g)
        if (spared >> group_shard(group_id(g)) & 1 &&
            !slice_equal(direct_request(0, "GET", anchor_of(g), ""), slice_str("$4\r\nkept\r\n")))
            world_fail("forced recovery: group %u has lost a key, although it was not recovered",
                       g);
    run_command(TXN_DO_SCRIPT_FLUSH, 0);
    direct_request(GROUP_WRITE | GROUP_FREES, "FLUSHDB", "", "");
    txn_record_forget();
    txn_clients_set_mix(TXN_MIX_ALL);
    world.clients_run = true;
    endure_faults(CHAOS_MS / 3);
}

/* No lock, intent or commit record is left, nor anything of the deleted keys. */
static bool is_clean(void)
{
    struct group_status s;

    FOR_SHARDS (g) {
        const struct memory_disk *disk = wishes[g].nodes[0]->replicas[g].disk;

        worker_status(wishes[g].nodes[0], g, &s);
        if (s.in_doubt > 0 || s.keys > 0 || s.data_bytes > 0)
            return false;
        for (enum shard_table table = SHARD_TABLE_LOCKS; table <= SHARD_TABLE_COMMIT; table++)
            if (memory_disk_count_rows(disk, shard_intent_table(&(struct data_row_key){0}, table)) >
                0)
                return false;
        if (memory_disk_count_rows(
                disk, shard_intent_table(&(struct data_row_key){0}, SHARD_TABLE_STAGED)) > 0)
            return false;
        /* Each epoch may have the row of the search for streams. */
        for (size_t i = 0, count = 0; memory_disk_row(disk, i) != NULL; i++)
            if (memory_disk_row(disk, i)->key.data[0] == DATA_SPACE_EPOCH &&
                !memory_disk_is_pinned(disk, i) && ++count > 1)
                return false;
    }
    return txn_steps_count_owners(false) == 0;
}

/* The database gets its shards at once, while it has few keys. */
static void create_shards(void)
{
    if (world.seed % 10 == 9 && world.dc_count == 0)
        split_scenes_outlive_an_attempt();
    txn_clients_start();
    sharding_repeat();
    if (chance(40)) {
        faults_start();
    } else {
        world.bootstrapped = true;
        rings_gossip();
    }
    world_run_until(sharding_is_open, CREATION_MS);
    /* Otherwise the faults go on while the map spreads. */
    if (!sharding_is_open())
        progress_heal();
}

void sharded_run(void)
{
    txn_choose_keys();
    sharding_start();
    (!world.splits ? create_shards : splits_all_types() ? typed_split_run : split_run)();
    world.clients_run = true;
    endure_faults(world.splits ? CHAOS_MS / 8 : CHAOS_MS);
    if (world.profile.disaster && !world.splits)
        sharded_run_endure_disaster(lose_shards);
    if (world.dc_count > 0)
        drill_placement();
    else
        drill();
    if (world.dc_count == 0 && world.seed % DEGRADED_DRILL_EVERY == 2)
        degraded_drill(world_any_shard());
    txn_record_check();
    for (uint32_t k = 0; k < TXN_KEYS; k++)
        direct_request(GROUP_WRITE | GROUP_FREES, "DEL", (const char *)txn_key_name(k).data, "");
    if (world.dc_count == 0 && world.profile.slice_bytes > 0 && world.profile.sessions == 0)
        sharded_scenes_move_a_large_value();
    progress_await(is_clean,
                   "a shard keeps a lock, an intent, a commit record, or rows of deleted keys");
    if (world.dc_count == 0) {
        sharded_scenes_play();
        sharded_cache_play();
        if (world.seed % 3 != 2)
            sharded_fields_play();
        else
            sharded_room_play();
    }
    progress_check_replicas();
    FOR_GROUPS (g)
        history_check(g);
    if (world.dc_count == 0)
        early_reads_play(world.group_count);
}
