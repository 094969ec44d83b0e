/* Power cuts of a database with durability everysec, beside durable ones: the scenes, and the checker of the eras that the
 * replicas start by themselves. history.c checks that no era loses a write that it has acknowledged. */
#include "tests/group/coordination.h"
#include "tests/group/scenes.h"
#include "tests/group/sharded.h"

#define CACHE        COORDINATION_GROUP
#define ROUNDS       8
#define SLOW_DISK_MS 40
#define OUTAGE_MS    45000 /* longer than the wait for absent voters */

static struct {
    bool is_everysec;
    bool forbids_era;
    bool cuts_off_starter;
    bool all_return; /* and all have lost power, so `logs` is what they find */
    struct memory_disk_facts logs[NODES];
    struct node *starter[GROUPS]; /* of world.era */
} now;

static bool has_better_log(const struct node *a, const struct node *b)
{
    const struct memory_disk_facts *x = &now.logs[a->number], *y = &now.logs[b->number];

    return x->last_term != y->last_term ? x->last_term > y->last_term
                                        : x->last_index > y->last_index;
}

void everysec_on_new_era(struct worker *w, uint32_t group)
{
    struct group_status s;

    worker_status(w->node, group, &s);
    if (now.forbids_era || (world.shard_bits > 0 ? !world_is_shard(group) : group != CACHE))
        world_fail("needless era: node %d starts era %u of group %u", w->node->number, s.era,
                   group);
    /* A crash can undo the start of an era. */
    if (now.starter[group] != NULL && s.era <= world.era[group] && now.starter[group] != w->node)
        world_fail("one era: nodes %d and %d both start era %u of group %u",
                   now.starter[group]->number, w->node->number, s.era, group);
    for (uint32_t i = 0; now.all_return && i < wishes[group].count; i++)
        if (has_better_log(wishes[group].nodes[i], w->node))
            world_fail("best survivor: node %d starts an era, although node %d has more of the log",
                       w->node->number, wishes[group].nodes[i]->number);
    now.starter[group] = w->node;
    if (world_is_shard(group))
        world.era[group] = s.era;
    else if (s.era > world.era[group])
        history_recovered(group, s.applied);
    if (now.cuts_off_starter)
        faults_isolate(w->node, true, true);
}

static void cut_power(struct node *n)
{
    faults_kill_node(n, chance(50));
    FOR_ALL_GROUPS (g)
        if (n->replicas[g].disk != NULL)
            memory_disk_crash(n->replicas[g].disk, true);
    if (n->replicas[CACHE].disk != NULL)
        memory_disk_inspect(n->replicas[CACHE].disk, true, &now.logs[n->number]);
}

/* Each voter acknowledges early, and has flushed the snapshot that it may have got. */
static bool all_skip_syncs(void)
{
    struct memory_disk_facts facts;

    for (uint32_t i = 0; i < wishes[CACHE].count; i++) {
        memory_disk_inspect(wishes[CACHE].nodes[i]->replicas[CACHE].disk, true, &facts);
        if (facts.marker == 0 || facts.applied < facts.complete)
            return false;
    }
    return true;
}

static void set_durability(bool is_everysec)
{
    const struct request *r = coordination_request(GROUP_WRITE, "CW.DATABASE SET durability %s",
                                                   is_everysec ? "everysec" : "always");

    if (!replied(r, "+OK"))
        world_fail("protocol: the durability is refused: %s", history_printable(r->reply));
    now.is_everysec = is_everysec;
    if (is_everysec)
        progress_await(all_skip_syncs, "a voter of an everysec database waits for its syncs");
    else
        world_run(20 * (uint64_t)SLOW_DISK_MS);
}

/* What WAITAOF does. Each copy that the leader counts must survive a power cut. */
static void await_synced_copies(void)
{
    uint64_t deadline_ms = world.now_ms + OUTAGE_MS;
    int64_t index = 0, copies = 0;

    while (copies < wishes[CACHE].count) {
        struct slice reply = coordination_request(0, "CW.COPIES %ld", index)->reply;
        struct memory_disk_facts facts;
        int64_t synced = 0;

        reply_number(&reply);
        index = reply_number(&reply);
        copies = reply_number(&reply);
        FOR_NODES (n) {
            if (n->replicas[CACHE].disk == NULL)
                continue;
            memory_disk_inspect(n->replicas[CACHE].disk, true, &facts);
            synced += facts.last_index >= (uint64_t)index;
        }
        if (copies > synced)
            world_fail("synced copies: the leader counts %ld of entry %ld, but %ld disks have it",
                       copies, index, synced);
        if (world.now_ms > deadline_ms)
            world_fail("progress: the leader counts only %ld synced copies", copies);
        world_run(below(SLOW_DISK_MS));
    }
}

static void endure_outage(void)
{
    world.clients_run = false;
    world_run(OUTAGE_MS);
    world.clients_run = true;
}

/* Kill all nodes, or cut the power of so many voters. One voter may lag, and one may return late. */
static void strike(uint32_t victims)
{
    struct node **voters = wishes[CACHE].nodes;
    uint32_t count = wishes[CACHE].count, first = below(count), era = world.era[CACHE];
    bool ends_era = now.is_everysec && 2 * victims >= count, is_late = ends_era && chance(30);

    LOG("%u of %u voters lose power", victims, count);
    if (chance(50))
        faults_isolate(voters[(first + count - 1) % count], true, true);
    world_run(50 + below(300));
    for (uint32_t i = 0; i < victims; i++)
        cut_power(voters[(first + i) % count]);
    FOR_NODES (n)
        if (victims == 0)
            faults_kill_node(n, false);
    now.forbids_era = !ends_era;
    now.all_return = victims == count && !is_late;
    now.cuts_off_starter = ends_era && !is_late && chance(30);
    memset(world.cut, 0, sizeof world.cut);
    /* The voter that lags must not get a majority from one that has lost entries. */
    if (!ends_era)
        faults_isolate(voters[(first + 1) % count], true, true);
    FOR_NODES (n) {
        if (!is_late || n != voters[first])
            faults_start_node(n);
        world_run(below(200));
    }
    world_run(5 * (uint64_t)ELECTION_MS);
    if (is_late || now.cuts_off_starter)
        endure_outage();
    if (is_late && 2 * (victims - 1) > count && world.era[CACHE] == era)
        world_fail("progress: a majority that has lost power waits for an absent voter for good");
    now.cuts_off_starter = false;
    progress_heal();
    /* A leader that has kept its voter ID may instead remove the lost half. */
    if (world.era[CACHE] != era + ends_era && (2 * victims != count || world.era[CACHE] != era))
        world_fail("one era: the power cut of %u of %u voters has started %u", victims, count,
                   world.era[CACHE] - era);
}

static void check_histories(void)
{
    progress_pause_clients();
    FOR_GROUPS (g)
        history_check(g);
    progress_check_replicas();
}

void everysec_play_power_cuts(void)
{
    world.clients_run = true;
    for (int round = 0; round < ROUNDS; round++) {
        FOR_NODES (n)
            n->slow_disk_ms = below(SLOW_DISK_MS);
        set_durability(round == 0 || chance(70));
        await_synced_copies();
        if (now.is_everysec)
            progress_await(all_skip_syncs, "a voter goes on waiting for its syncs after a count");
        strike(chance(40) ? wishes[CACHE].count : below(wishes[CACHE].count));
    }
    check_histories();
}

void everysec_play_storm(void)
{
    world.clients_run = true;
    set_durability(true);
    faults_start();
    world_run(OUTAGE_MS / 3);
    faults_heal();
    endure_outage();
    progress_heal();
    check_histories();
}

static void cut_all_power_after(uint64_t ms)
{
    world.clients_run = true;
    FOR_NODES (n)
        n->slow_disk_ms = below(SLOW_DISK_MS);
    world_run(ms);
    FOR_NODES (n)
        cut_power(n);
    FOR_NODES (n)
        faults_start_node(n);
    world_run(25 * (uint64_t)ELECTION_MS);
}

static void set_sharded_durability(const char *value)
{
    direct_request(GROUP_WRITE, "CW.DATABASE SET", "durability", value);
}

/* The faults that follow a strike would otherwise lose writes from a history. */
static uint32_t strike_shards(void)
{
    cut_all_power_after(1000 + below(1000));
    world.clients_run = false;
    set_sharded_durability("always");
    return now.forbids_era ? all_shards() : 0;
}

void everysec_play_shards(void)
{
    set_sharded_durability("everysec");
    sharded_run_endure_disaster(strike_shards);
    now.forbids_era = true;
    sharded_run_endure_disaster(strike_shards);
}

void everysec_play_split(void)
{
    const uint32_t shards = 1u << world.final_bits;

    set_sharded_durability("everysec");
    for (uint32_t shard = 0; shard < shards; shard++)
        direct_request(GROUP_WRITE, "SET", direct_key(shard, 0), "kept");
    world_run(ELECTION_MS);
    txn_clients_start();
    txn_clients_set_mix(TXN_MIX_NO_FLUSH);
    sharding_repeat();
    cut_all_power_after(below(2500));
    progress_heal();
    world.clients_run = false;
    txn_clients_cancel_all();
    split_rows_check();
    for (uint32_t shard = 0; shard < shards; shard++)
        if (!slice_equal(direct_request(0, "GET", direct_key(shard, 0), ""),
                         slice_str("$4\r\nkept\r\n")))
            world_fail("a power cut loses only unsynced writes: shard %u lacks an old key", shard);
    FOR_SHARDS (g)
        if (!split_rows_state(wishes[g].nodes[0], g).config.everysec)
            world_fail("settings survive: group %u has lost its durability", g);
}
