/* The shards of a database share its maxmemory. These scenes run after the other checks, because eviction would break their
 * models. Each begins with a healthy cluster and an empty database. */
#include "tests/group/sharded.h"

#include "core/linearizable/data/data_config.h"

#include <stdio.h>

#define VALUE_BYTES 1000
#define CAPACITY    32 /* values that make the database full */
#define MAXMEMORY   (CAPACITY * VALUE_BYTES)
#define TTL_S       360000
#define SILENCE_MS  (12 * (uint64_t)ELECTION_MS)

static uint32_t next_key;

static uint32_t shard_count(void)
{
    return 1u << world.shard_bits;
}

static const char *tag_of(uint32_t shard)
{
    return direct_key(shard % shard_count(), 0);
}

static void set_policy(uint64_t policy)
{
    char name[DATA_CONFIG_TEXT], settings[80];

    snprintf(settings, sizeof settings, "maxmemory %d maxmemory-policy %s", MAXMEMORY,
             data_config_format(&(struct data_config){.policy = policy}, DATA_CONFIG_POLICY, name));
    direct_request(GROUP_WRITE | GROUP_FREES, "CW.DATABASE", "SET", settings);
    world_run(ELECTION_MS);
}

static struct direct *send_value(struct worker *w, uint32_t shard, uint32_t ttl_s)
{
    if (ttl_s == 0)
        return direct_send(w, GROUP_WRITE, "SET {%s}%u %0*d", tag_of(shard), next_key++,
                           VALUE_BYTES, 0);
    return direct_send(w, GROUP_WRITE, "SET {%s}%u %0*d EX %u", tag_of(shard), next_key++,
                       VALUE_BYTES, 0, ttl_s);
}

static void fill(uint32_t shard, uint32_t count, uint32_t ttl_s)
{
    for (; count > 0; count--)
        direct_expect(send_value(direct_worker(), shard, ttl_s), "+OK",
                      "shared maxmemory: a write finds no room");
}

static struct data_state state_of(uint32_t shard)
{
    uint32_t group = group_of_shard(world.group_count, shard % shard_count()).number;

    return split_rows_state(wishes[group].nodes[0], group);
}

static struct data_state total(void)
{
    struct data_state sum = {0};

    for (uint32_t shard = 0; shard < shard_count(); shard++) {
        sum.bytes += state_of(shard).bytes;
        sum.evicted += state_of(shard).evicted;
    }
    return sum;
}

static void check_bytes(uint64_t least, uint64_t most)
{
    world_run(SILENCE_MS);
    if (total().bytes < least || total().bytes > most)
        world_fail("shared maxmemory: the shards have %lu bytes, instead of %lu to %lu",
                   total().bytes, least, most);
}

/* A multiple of maxmemory arrives at once, when little room is left. */
static void flood(bool across_shards)
{
    struct direct *writes[3 * CAPACITY];
    uint32_t count = across_shards ? CAPACITY : 3 * CAPACITY;

    set_policy(DATA_NOEVICTION);
    fill(below(shard_count()), CAPACITY - 2, 0);
    for (uint32_t i = 0; i < count; i++)
        writes[i] = !across_shards ? send_value(direct_worker(), i, 0)
                                   : direct_send(direct_worker(), GROUP_WRITE,
                                                 "MSET {%s}m%u %0*d {%s}m%u %0*d", tag_of(0), i,
                                                 VALUE_BYTES, 0, tag_of(1), i, VALUE_BYTES, 0);
    for (uint32_t i = 0; i < count; i++)
        direct_await(writes[i]);
    check_bytes(MAXMEMORY - 1,
                across_shards ? 3 * MAXMEMORY / 2 : 11 * MAXMEMORY / 10 + VALUE_BYTES);
}

static void flood_all_shards(void)
{
    flood(false);
}

static void flood_with_transactions(void)
{
    flood(true);
}

/* A shard's replicas apply its entries at different times, so this takes the least that any of them has. */
static uint64_t applied_bytes(uint32_t shard)
{
    uint32_t group = group_of_shard(world.group_count, shard).number;
    uint64_t least = UINT64_MAX;

    for (uint32_t i = 0; i < wishes[group].count; i++)
        least = min_u64(least, split_rows_state(wishes[group].nodes[i], group).bytes);
    return least;
}

/* Transactions wait for no eviction, so the check covers the whole flood. */
static void flood_a_cache_with_transactions(void)
{
    struct direct *writes[2 * CAPACITY];

    set_policy(DATA_ALLKEYS_LRU);
    fill(0, CAPACITY / 2 - 1, 0);
    fill(1, CAPACITY / 2 - 1, 0);
    for (uint32_t i = 0; i < 2 * CAPACITY; i++)
        writes[i] = direct_send(direct_worker(), GROUP_WRITE, "MSET {%s}m%u %0*d {%s}m%u %0*d",
                                tag_of(0), i, VALUE_BYTES / 2, 0, tag_of(1), i, VALUE_BYTES / 2, 0);
    for (uint32_t i = 0; i < 2 * CAPACITY; i++) {
        direct_expect(writes[i], "+OK", "shared maxmemory: a cache refuses a transaction");
        uint64_t bytes = applied_bytes(0) + applied_bytes(1);

        if (bytes > 12 * MAXMEMORY / 10)
            world_fail("shared maxmemory: transactions have taken a cache to %lu bytes", bytes);
    }
    check_bytes(3 * MAXMEMORY / 4, MAXMEMORY);
}

static void flood_with_short_requests(void)
{
    struct worker *w = direct_worker();

    set_policy(DATA_NOEVICTION);
    fill(0, CAPACITY - 2, 0);
    for (uint32_t shard = 0; shard < shard_count(); shard++)
        direct_send(w, GROUP_WRITE, "SETRANGE %s %d x", tag_of(shard), 4 * VALUE_BYTES);
    /* A request that pauses cannot be taken back, and with tiny slices each one does. */
    check_bytes(MAXMEMORY - 1,
                MAXMEMORY + 4 * VALUE_BYTES * (world.profile.slice_bytes > 0 ? shard_count() : 1));
}

static void use_the_room_that_another_shard_has_freed(void)
{
    uint32_t shard = below(shard_count()), first = next_key;

    set_policy(DATA_NOEVICTION);
    fill(shard, CAPACITY, 0);
    direct_expect(send_value(direct_worker(), shard + 1, 0), "-OOM",
                  "shared maxmemory: an empty shard of a full database has room");
    direct_await(direct_send(direct_worker(), GROUP_WRITE | GROUP_FREES, "DEL {%s}%u",
                             tag_of(shard), first));
    fill(shard + 1, 1, 0);
    direct_request(GROUP_WRITE | GROUP_FREES, "FLUSHDB", "", "");
    fill(shard + 1, CAPACITY, 0);
}

static void count_a_shard_that_is_down(void)
{
    uint32_t shard = below(2), group = group_of_shard(world.group_count, shard).number;

    set_policy(DATA_NOEVICTION);
    fill(shard, CAPACITY / 2, 0);
    faults_set_broken(group, true);
    world_run(SILENCE_MS);
    fill(shard + 1, CAPACITY / 2, 0);
    /* With fewer replicas, the fault may have restarted every ledger. */
    if (wishes[group].count >= 3)
        direct_expect(send_value(direct_worker(), shard + 1, 0), "-OOM",
                      "shared maxmemory: a shard that is down does not count");
    faults_set_broken(group, false);
    progress_await(progress_converged,
                   "the groups have not reached the wanted members after a drill");
}

static void set_disks_full(uint32_t group, bool full)
{
    for (uint32_t i = 0; i < wishes[group].count; i++) {
        struct memory_disk_faults *f =
            memory_disk_faults(wishes[group].nodes[i]->replicas[group].disk);

        f->nearly_full = f->full = full;
    }
}

/* The shard with the oldest keys has no room to log their eviction. It and the ledger must not ask each other in a loop. */
static void evict_from_a_full_disk(uint32_t shard)
{
    uint32_t group = group_of_shard(world.group_count, shard).number;

    progress_await(progress_converged,
                   "the groups have not reached the wanted members before a drill");
    set_disks_full(group, true);
    for (uint32_t i = 0; i < 4; i++)
        direct_await(send_value(direct_worker(), shard + 1, 2 * TTL_S));
    world_run(ELECTION_MS);
    set_disks_full(group, false);
    world_run(SILENCE_MS);
    progress_await(progress_converged,
                   "the groups have not reached the wanted members after a drill");
    check_bytes(MAXMEMORY / 2, MAXMEMORY);
}

static void evict_from_an_idle_shard(void)
{
    static const uint64_t policies[] = {DATA_ALLKEYS_LRU, DATA_ALLKEYS_LFU, DATA_VOLATILE_LRU,
                                        DATA_VOLATILE_TTL, DATA_VOLATILE_RANDOM};
    uint64_t policy = policies[below(sizeof policies / sizeof *policies)];
    uint32_t idle = below(shard_count());

    set_policy(policy);
    fill(idle, CAPACITY - 2, TTL_S);
    world_run(SILENCE_MS);
    fill(idle + 1, 3 * CAPACITY / 4, policy == DATA_VOLATILE_RANDOM ? 0 : 2 * TTL_S);
    check_bytes(MAXMEMORY - 2 * VALUE_BYTES, MAXMEMORY);
    if (state_of(idle + 1).keys != 3 * CAPACITY / 4)
        world_fail("shared maxmemory: a new key is evicted before the old keys of another shard");
    evict_from_a_full_disk(idle);
}

/* Returns whether a write was refused. */
static bool write_under_faults(uint32_t count, uint32_t shards)
{
    struct direct *writes[2 * CAPACITY];
    uint32_t sent = 0;
    bool refused = false;

    ASSERT(count <= sizeof writes / sizeof(struct direct *));
    faults_start();
    for (uint32_t i = 0; i < count; i++) {
        struct worker *w = world_any_worker();

        if (worker_runs(w))
            writes[sent++] = send_value(w, 1 + below(shards), TTL_S);
        world_run(below(ELECTION_MS / 2));
    }
    faults_heal();
    progress_take_wishes();
    world_run(SILENCE_MS + world.timeout_ms);
    progress_await(progress_converged,
                   "the groups have not reached the wanted members after healing");
    for (uint32_t i = 0; i < sent; i++)
        refused |= slice_has_prefix(writes[i]->reply, slice_str("-OOM command"));
    return refused;
}

static void keep_all_keys_under_faults(void)
{
    uint64_t evicted = total().evicted;

    set_policy(below(DATA_POLICY_COUNT));
    if (write_under_faults(CAPACITY - 2, 1 + below(2)) || total().evicted != evicted)
        world_fail("shared maxmemory: a database below it evicts a key or refuses a write");
}

static void return_to_the_bound_after_faults(void)
{
    set_policy(1 + below(DATA_POLICY_COUNT - 1));
    fill(0, CAPACITY, TTL_S);
    write_under_faults(2 * CAPACITY, shard_count());
    check_bytes(MAXMEMORY / 2, MAXMEMORY);
}

void sharded_cache_play(void)
{
    static void (*const scenes[])(void) = {flood_all_shards,
                                           flood_with_short_requests,
                                           flood_with_transactions,
                                           use_the_room_that_another_shard_has_freed,
                                           count_a_shard_that_is_down,
                                           evict_from_an_idle_shard,
                                           keep_all_keys_under_faults,
                                           return_to_the_bound_after_faults,
                                           flood_a_cache_with_transactions};

    /* With a tiny deduplication table, a leader forgets sessions and reports unknown outcomes. */
    if (world.profile.sessions > 0)
        return;
    direct_request(GROUP_WRITE | GROUP_FREES, "FLUSHDB", "", "");
    scenes[world.seed % (sizeof scenes / sizeof *scenes)]();
    direct_request(GROUP_WRITE | GROUP_FREES, "FLUSHDB", "", "");
    direct_request(GROUP_WRITE | GROUP_FREES, "CW.DATABASE", "SET",
                   "maxmemory 0 maxmemory-policy noeviction");
}
