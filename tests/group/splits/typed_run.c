/* The course of the run of typed.h. */
#include "tests/group/splits/typed.h"

#include <stdio.h>

#define MAXMEMORY (1u << 20)
#define SPLIT_MS  6000 /* of writes, at most */

static struct data_state state_of(uint32_t group)
{
    return split_rows_state(wishes[group].nodes[0], group);
}

static bool fits(void)
{
    uint64_t bytes = 0;

    FOR_SHARDS (g)
        bytes += state_of(g).bytes;
    return bytes <= MAXMEMORY;
}

/* Only keys with a TTL may go. */
static void start_eviction(void)
{
    static const char *const policies[] = {"lru", "lfu", "random", "ttl"};
    char words[64];

    snprintf(words, sizeof words, "%u maxmemory-policy volatile-%s", MAXMEMORY, policies[below(4)]);
    direct_request(GROUP_WRITE, "CW.DATABASE SET", "maxmemory", words);
    typed.evicts = typed.writes = true;
    for (uint32_t rounds = 0; state_of(world.group_count).evicted == 0; rounds++) {
        if (rounds == 1000)
            world_fail("maxmemory: no key is evicted");
        typed_run(100);
    }
}

static void aim_at(uint8_t bits)
{
    LOG("values of all types are to be split into %u shards", 1u << bits);
    world.shard_bits = bits;
    progress_take_wishes();
    /* Tiny pages would need a round trip between the data centres for each row. */
    if (world.dc_count == 0)
        split_pace_choose();
}

static void split_beside_backups(bool with_faults)
{
    typed.writes = true;
    sharding_repeat();
    if (with_faults) {
        typed_run(below(1000));
        faults_start();
    }
    for (uint64_t end_ms = world.now_ms + SPLIT_MS; world.now_ms < end_ms;) {
        if (sharding_is_open())
            end_ms = min_u64(end_ms, world.now_ms + 300);
        typed_run(1 + below(200));
        if (!with_faults)
            (void)typed_backup();
    }
    typed_stop_writes();
    progress_heal();
    world.clients_run = false;
    sharding_leave();
    progress_await(fits, "the shards stay above maxmemory");
    split_rows_check();
    typed_check("split");
    for (uint32_t tries = 0; !typed_backup(); tries++)
        if (tries == 5)
            world_fail("progress: no backup succeeds after a split");
}

void typed_split_run(void)
{
    uint32_t timeout_ms = world.timeout_ms, kind = world.seed % 11 == 2 ? 8 : below(8);

    world.bootstrapped = true;
    world.clients_run = false;
    rings_gossip();
    progress_take_wishes();
    worker_set_timeouts(LONG_TIMEOUT_MS);
    world_run(5 * (uint64_t)ELECTION_MS);
    progress_await(split_run_has_preferred_driver, "the preferred node does not lead shard 0");
    typed_fill();
    if (kind < 2 && chance(70))
        start_eviction();
    typed.booking_limit = BOOKINGS / 2;
    if (world.final_bits > 1 && kind != 2 && chance(kind == 8 ? 70 : 30)) {
        aim_at(1);
        split_beside_backups(false);
    }
    aim_at(world.final_bits);
    if (kind < 2)
        split_beside_backups(chance(40));
    else if (kind == 2)
        typed_recovery_without_map();
    else if (kind == 3 && wishes[world.group_count].count >= 3)
        typed_recovery_from_absent_node();
    else if (kind == 8)
        typed_recovery_before_switch();
    else
        typed_recovery_during_split();
    if (!typed.evicts)
        typed_recovery_during_bookings();
    direct_request(GROUP_WRITE, "CW.DATABASE SET", "maxmemory", "0 maxmemory-policy noeviction");
    direct_request(GROUP_WRITE | GROUP_FREES, "FLUSHDB", "", "");
    worker_set_timeouts(timeout_ms);
    txn_clients_start();
    sharding_repeat();
}
