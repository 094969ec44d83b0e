/* Splits in a healthy cluster, with races that chance seldom brings about, or outcomes that no history shows. */
#include "core/linearizable/data/data_shard.h"
#include "tests/group/history.h"
#include "tests/group/sharded.h"

#include <stdio.h>

#define BLOCKS (GROUP_WRITE | GROUP_FREES | GROUP_BLOCKS)

/* A driver loses its leadership while its switch waits for locks. The next one logs another attempt, whose requests to bootstrap
 * the shards may still arrive. So the first must not open those. Nor may it open the shards of the later attempt, because
 * it cannot know whether they have their voters. */

static bool switches(void)
{
    enum group_split_phase phase;

    return split_run_driver(&phase) != NULL && phase == GROUP_SPLIT_SWITCHING;
}

/* A driver that leads the new shards itself needs no attempt of its own. */
static bool has_taken_over(void)
{
    struct worker *w = split_run_driver(&(enum group_split_phase){0});

    return sharding_is_open() ||
           (w != NULL && split_rows_state(w->node, world.group_count).attempt > 1);
}

static bool is_bootstrapped_again(void)
{
    FOR_SHARDS (g)
        if (g != world.group_count && world.era[g] < 2)
            return false;
    return true;
}

static void set_stopping(struct worker *w, bool stopping)
{
    worker_enter(w);
    group_set_stopping(w->set, stopping);
    worker_leave(w);
}

static void hold_all_switches(bool holds)
{
    FOR_NODES (n)
        FOR_WORKERS (w, n)
            txn_steps_hold_switch(w, holds);
}

void split_scenes_outlive_an_attempt(void)
{
    world.bootstrapped = true;
    rings_gossip();
    world_run(5 * (uint64_t)ELECTION_MS);
    progress_await(split_run_has_preferred_driver, "the preferred node does not lead shard 0");
    struct worker *first = split_run_driver(&(enum group_split_phase){0});

    if (wishes[world.group_count].count < 3)
        return;
    txn_steps_hold_switch(first, true);
    direct_shard(first, world.shard_bits);
    progress_await(switches, "a split does not reach its switch");
    /* After a forced recovery, a worker can know of a switch that the new shard's node does not. */
    direct_expect(direct_send_to(first, 1, 0, (char[]){"GET key"}), "-TRYAGAIN",
                  "creation: a shard serves before it has opened");
    world.bootstrap_lost = true;
    set_stopping(first, true);
    progress_await(has_taken_over, "a new driver logs no attempt of its own");
    bool is_superseded = !sharding_is_open();

    if (is_superseded && world.seed / 10 % 2 == 1) {
        hold_all_switches(true);
        world.bootstrap_lost = false;
        progress_await(is_bootstrapped_again, "the later attempt does not bootstrap its shards");
        world.bootstrap_lost = true; /* or the copies of the two drivers would restart each other */
        world_run(2 * (uint64_t)ELECTION_MS);
    }
    txn_steps_hold_switch(first, false);
    world_run(5 * (uint64_t)ELECTION_MS);
    FOR_NODES (n)
        if (is_superseded && n->shards.bits > 0)
            world_fail("creation: an attempt has opened its shards after another was announced");
    world.bootstrap_lost = false;
    hold_all_switches(false);
    set_stopping(first, false);
}

/* A WATCH fails if its key has changed, and only then. Blocked clients and readers of changes go on. */

static void run_on(enum txn_command_kind kind, uint32_t key)
{
    static uint16_t values = UINT16_MAX / 8;

    txn_clients_run(&(struct txn){
        .count = 1, .commands = {{kind, (uint8_t)key, (uint8_t)key, (uint16_t)(4 * values--), 0}}});
}

static void write_to(uint32_t key)
{
    run_on(key < TXN_STRINGS ? TXN_DO_RPUSH : TXN_DO_SET, key);
}

/* Create and delete a key that has the shard and the deletion row of a watched one. */
static void delete_neighbour(uint32_t key)
{
    struct data_state state =
        split_rows_state(wishes[world.group_count].nodes[0], world.group_count);
    struct slice watched = txn_key_name(key);
    uint64_t row = data_row_id(&state, watched).low % DATA_SLOTS;
    uint32_t shard = data_shard_of_key(watched, world.shard_bits);
    char name[32];

    for (uint32_t i = 0;; i++) {
        snprintf(name, sizeof name, "y%u", i);
        if (data_row_id(&state, slice_str(name)).low % DATA_SLOTS == row &&
            data_shard_of_key(slice_str(name), world.shard_bits) == shard)
            break;
    }
    direct_request(GROUP_WRITE, "SET", name, "x");
    direct_request(GROUP_WRITE, "DEL", name, "");
}

static void check_watch(const struct txn *watch, uint32_t key, bool changed)
{
    const struct txn *exec = txn_clients_run(
        &(struct txn){.kind = TXN_EXEC,
                      .watch = watch,
                      .count = 1,
                      .commands = {{TXN_DO_EXISTS, (uint8_t)key, (uint8_t)key, 0, 0}}});
    bool failed = slice_equal(exec->reply, slice_str("*-1\r\n"));

    if (failed != changed && (changed || model_names_deletions()))
        world_fail("WATCH across a split: that of %c %s", 'a' + key,
                   changed ? "misses a change" : "fails without a change");
}

static struct direct *await_split_record(void)
{
    struct data_state state =
        split_rows_state(wishes[world.group_count].nodes[0], world.group_count);
    char words[64];

    snprintf(words, sizeof words, "%lu MATCH nothing BLOCK 0%s", state.revision,
             state.shard_bits > 0 ? " SHARD 0" : "");
    return direct_read_changes(0, GROUP_BLOCKS | GROUP_WATCHES, words);
}

void split_scenes_carry_over(void)
{
    uint32_t last = (1u << world.shard_bits) - 1, changed = below(1u << TXN_SETS),
             early = below(TXN_SETS);
    const struct txn *watches[TXN_SETS];

    run_on(TXN_DO_FLUSHDB, 0);
    for (uint32_t k = 0; k < TXN_SETS; k++) {
        if (chance(50))
            write_to(k);
        watches[k] = txn_clients_run(&(struct txn){.kind = TXN_WATCH, .keys = 1u << k});
    }
    struct direct *moved = direct_send(direct_worker(), BLOCKS, "BLPOP %s 0", direct_key(last, 0));
    struct direct *across = direct_send(direct_worker(), BLOCKS, "BLPOP %s %s 0", direct_key(1, 1),
                                        direct_key(last - 1, 1));
    struct direct *reader = await_split_record();

    for (uint32_t k = 0; k < TXN_SETS; k++) {
        if (k == early)
            sharding_repeat();
        if (changed >> k & 1)
            write_to(k);
        if (changed >> k & 1 && chance(70))
            run_on(TXN_DO_DEL, k);
    }
    delete_neighbour(below(TXN_SETS));
    progress_await(sharding_is_open, "the database cannot be split");
    delete_neighbour(below(TXN_SETS));
    direct_request(GROUP_WRITE, "RPUSH", direct_key(last, 0), "x");
    direct_request(GROUP_WRITE, "RPUSH", direct_key(last - 1, 1), "x");
    direct_expect(moved, "*2\r\n", "no lost wake-up: a waiter whose key has moved gets no element");
    direct_expect(across, "*2\r\n",
                  "no lost wake-up: a waiter across shards gets no element after a split");
    direct_await(reader);
    if (world.profile.settings.change_retention > 1u << 20 &&
        memmem(reader->reply.data, reader->reply.len, "split", 5) == NULL)
        world_fail("change stream: a blocked reader gets no record of the split: %s",
                   history_printable(reader->reply));
    for (uint32_t k = 0; k < TXN_SETS; k++)
        check_watch(watches[k], k, changed >> k & 1);
}

/* A list with element rows is copied as a foreign key. Just before the switch, it gets a name in a new shard. */
void split_scenes_rename(void)
{
    uint8_t from = TXN_LISTS, to = TXN_LISTS;

    while (to < TXN_STRINGS - 1 && txn_key_shards(1u << to, world.shard_bits) == 1)
        to++;
    while (from < TXN_STRINGS - 1 && txn_key_shards(1u << from, world.shard_bits) != 1)
        from++;
    txn_clients_run(&(struct txn){.count = 1, .commands = {{TXN_DO_RPUSH, from, from, 3, 0}}});
    hold_all_switches(true);
    sharding_repeat();
    progress_await(switches, "a split does not reach its switch");
    txn_clients_run(&(struct txn){.count = 1, .commands = {{TXN_DO_RENAME, from, to, 0, 0}}});
    hold_all_switches(false);
}

/* The clients rest during a second split. So their workers learn the new map from a view, between two writes of a pipeline. */
void split_scenes_straddle(void)
{
    world.shard_bits = 1;
    txn_clients_start();
    sharding_repeat();
    progress_heal();
    progress_pause_clients();
    txn_clients_cancel_all();
    world.shard_bits = world.final_bits;
    progress_take_wishes();
    sharding_repeat();
    for (uint64_t ms = 0; ms < progress_patience_ms() && !sharding_is_open(); ms++)
        world_run(1);
    world.clients_run = true;
}
