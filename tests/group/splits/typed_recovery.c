/* Forced recoveries of any shards from replicas that lag by any amount. The checks read the survivors' rows before the shards
 * can talk to each other, and then demand those keys from the database. */
#include "tests/group/splits/typed.h"

#include "core/linearizable/group/group_recovery.h"
#include "core/linearizable/shard/shard_intent.h"

#include <stdio.h>

#define KEEPS_KEYS "a forced recovery keeps the survivors' keys"

static struct survivor {
    struct node *node;        /* NULL: the shard keeps its majority */
    struct memory_disk *disk; /* NULL: it is empty */
    uint64_t index, weights;  /* of the states that it has had */
} survivors[GROUPS];

static uint32_t group_of_key(const char *name, uint32_t bits)
{
    return group_of_shard(world.group_count, data_shard_of_key(slice_str(name), bits)).number;
}

static bool has_prepared(const struct memory_disk *disk)
{
    return memory_disk_count_rows(
               disk, shard_intent_table(&(struct data_row_key){0}, SHARD_TABLE_LOCKS)) > 0;
}

/* Survivors. */

/* A replica that has loaded a snapshot is usable only after its next flush. */
static void keep_disk(uint32_t group)
{
    struct survivor *s = &survivors[group];
    const struct memory_disk *disk = s->node->replicas[group].disk;
    struct memory_disk_facts synced;

    if (disk == NULL)
        return;
    memory_disk_inspect(disk, true, &synced);
    if (synced.applied < synced.complete)
        return;
    memory_disk_free(s->disk);
    s->disk = memory_disk_backup(disk);
}

/* Reservoir sampling, which prefers the states within a transaction. */
static void sample_survivors(void)
{
    struct group_status status;

    FOR_SHARDS (g) {
        struct survivor *s = &survivors[g];

        if (s->node == NULL)
            continue;
        worker_status(s->node, g, &status);
        if (!status.recoverable || status.synced != status.last_index || status.applied == s->index)
            continue;
        uint64_t weight = has_prepared(s->node->replicas[g].disk) ? 10 : 1;

        s->index = status.applied;
        s->weights += weight;
        if (below(s->weights) < weight)
            keep_disk(g);
    }
}

/* Voters and standbys. All have the first values by now. */
static void choose_survivors(void)
{
    uint32_t certain = world_any_shard(), per_cent = (uint32_t[]){20, 60, 100}[below(3)];

    world_run(5 * (ELECTION_MS + 2 * world.distance_ms));
    FOR_SHARDS (g) {
        if (g != certain && !chance(per_cent))
            continue;
        survivors[g] =
            (struct survivor){.node = wishes[g].nodes[below(wishes[g].count + wishes[g].learners)]};
        keep_disk(g);
    }
    typed.each_ms = sample_survivors;
    typed.writes = true;
}

static uint8_t known_bits(void)
{
    uint8_t bits = 0;

    FOR_NODES (n)
        bits = (uint8_t)max_u64(bits, n->shards.bits);
    return bits;
}

/* The disaster. */

static void leave_survivors(void)
{
    typed.each_ms = NULL;
    typed_stop_writes();
    sharding_leave();
    FOR_NODES (n)
        faults_kill_node(n, true);
    world_run(ELECTION_MS + world.distance_ms);
    FOR_SHARDS (g) {
        struct survivor *s = &survivors[g];

        if (s->node == NULL)
            continue;
        FOR_NODES (n) {
            memory_disk_free(n->replicas[g].disk);
            n->replicas[g].disk = NULL;
        }
        if (s->disk != NULL)
            memory_disk_renew_voter(s->disk);
        s->node->replicas[g].disk = s->disk;
        s->disk = NULL;
    }
}

static struct node *leader_of(uint32_t group)
{
    struct group_status s;

    FOR_NODES (n) {
        worker_status(n, group, &s);
        if (s.serving && s.applied == s.last_index)
            return n;
    }
    return NULL;
}

/* An operator recovers only the shards of the map. That grows if a survivor's log has a switch. */
static bool recover_open_shards(void)
{
    struct group_status status;
    bool serve = true;

    sharding_spread();
    FOR_SHARDS (g) {
        struct survivor *s = &survivors[g];

        if (group_shard(group_id(g)) >> known_bits() != 0)
            continue;
        serve &= s->node == NULL && leader_of(g) != NULL;
        if (s->node != NULL)
            worker_status(s->node, g, &status);
        if (s->node != NULL && status.recoverable) {
            disaster_force_recover(g, s->node);
            s->node = NULL;
        }
    }
    return serve;
}

static void start_nodes(void)
{
    txn_steps_hold_all(true);
    FOR_NODES (n)
        faults_start_node(n);
}

static void recover(void)
{
    progress_await(recover_open_shards, "a shard has no leader after a forced recovery");
    memset(survivors, 0, sizeof survivors);
}

static void strike(void)
{
    sharding_spread();
    leave_survivors();
    start_nodes();
    recover();
}

/* It needs no operator. */
static bool is_repaired(void)
{
    uint32_t eras = 0, audited = 0;
    struct group_status s;

    FOR_SHARDS (g) {
        if (group_shard(group_id(g)) >> known_bits() != 0)
            continue;
        if (leader_of(g) == NULL)
            return false;
        worker_status(leader_of(g), g, &s);
        if (s.shards.bits != known_bits())
            return false;
        eras += s.era - 1;
        audited += s.recovery.audited_eras;
    }
    return known_bits() == 0 || eras == audited;
}

static void repair(void)
{
    bool destructive = world.profile.destructive;

    txn_steps_hold_all(false);
    if (chance(30)) {
        world.profile.destructive = false; /* a survivor is the only copy */
        faults_start();
        world_run(below(3000));
        faults_heal();
        world.profile.destructive = destructive;
    }
    bool is_automatic = world_run_until(is_repaired, 60000 + 2000 * world.distance_ms);

    if (is_automatic && chance(50))
        typed_check(KEEPS_KEYS);
    sharding_repeat();
    progress_heal();
    world.clients_run = false;
    sharding_leave();
    split_rows_check();
    typed_check(KEEPS_KEYS);
    if (!is_automatic)
        world_fail("progress: the shards are not repaired after a forced recovery");
    progress_await(is_repaired, "the shards are not audited after a split");
}

/* What the survivors have. A copy has all elements at the latest when its shard has prepared the switch. */

static struct data_head find_head(const struct node *n, uint32_t group, const char *wanted)
{
    const struct memory_disk *disk = n->replicas[group].disk;
    const struct data_state state = split_rows_state(n, group);
    bool is_copy = state.splitting & DATA_SPLIT_COPIES;
    struct data_row_key table;
    struct slice prefix = data_row_table(&table, state.epoch + is_copy, DATA_TABLE_HEAD), name,
                 value;
    const struct data_row *row;
    struct data_head head;

    for (size_t i = 0; (row = memory_disk_row(disk, i)) != NULL; i++)
        if (slice_has_prefix(row->key, prefix) &&
            data_row_decode_head(row->value, &head, &name, &value) == 0 &&
            slice_equal(name, slice_str(wanted)) &&
            (!is_copy || head.generation == 0 || has_prepared(disk)))
            return head;
    return (struct data_head){0};
}

static void expect_survivors_keys(void)
{
    FOR_TYPED_KEYS (k) {
        uint32_t owner = group_of_key(k->name, known_bits());
        bool is_open = split_rows_state(leader_of(owner), owner).shard_bits != 0;

        k->least = 0;
        for (uint32_t bits = is_open ? known_bits() : 0; bits <= known_bits(); bits++) {
            uint32_t group = group_of_key(k->name, bits);
            const struct data_head head = find_head(leader_of(group), group, k->name);

            k->least = (uint32_t)max_u64(k->least, typed_version(k, &head));
        }
        if (is_open)
            k->most = k->least;
    }
}

static bool has_intent(uint32_t group, const char *name)
{
    const struct memory_disk *disk = leader_of(group)->replicas[group].disk;
    struct data_row_key table;
    const struct data_row *row;

    for (size_t i = 0; (row = memory_disk_row(disk, i)) != NULL; i++)
        if (slice_has_prefix(row->key, shard_intent_table(&table, SHARD_TABLE_INTENT)) &&
            typed_contains(row->value, name))
            return true;
    return false;
}

/* The home has no intent, so it has then committed. */
static bool can_be_completed(uint32_t booking)
{
    for (uint32_t i = 0; i < BOOKING_KEYS; i++) {
        const char *name = typed_booking_key(booking, i);
        uint32_t group = group_of_key(name, world.shard_bits);

        if (find_head(leader_of(group), group, name).type == DATA_NONE && !has_intent(group, name))
            return false;
    }
    return true;
}

static void check_report(uint32_t first, uint64_t complete, bool must_be_exact)
{
    struct slice report = direct_request(0, "CW.DATABASE", "TORN", "");
    bool is_exact = typed_contains(report, "exact\r\n:1");
    uint32_t torn = 0;
    char count[32];

    for (uint32_t booking = first; booking < typed.bookings; booking++) {
        uint32_t keys = typed_count_booked(booking);
        bool is_torn = keys % BOOKING_KEYS != 0;

        torn += is_torn;
        if (is_exact && complete >> booking & 1 && keys != BOOKING_KEYS)
            world_fail("torn transactions: the survivors had all of booking %u", booking);
        for (uint32_t i = 0; is_exact && i < BOOKING_KEYS; i++)
            if (typed_contains(report, typed_booking_key(booking, i)) != is_torn)
                world_fail("torn transactions: booking %u has %u keys, and is %sreported", booking,
                           keys, is_torn ? "not " : "");
    }
    snprintf(count, sizeof count, "$5\r\ncount\r\n:%u\r\n", torn);
    if (is_exact ? !typed_contains(report, count) : must_be_exact)
        world_fail("torn transactions: they are %u, but the report is %s", torn,
                   history_printable(report));
    direct_request(GROUP_WRITE, "CW.DATABASE", "CLEAR-TORN", "");
}

/* Scenes. */

static void delete_some_keys(void)
{
    typed_stop_writes();
    typed_run(5 * (ELECTION_MS + 4 * world.distance_ms));
    FOR_TYPED_KEYS (k)
        if (chance(15))
            direct_request(GROUP_WRITE, "DEL", k->name, "");
}

void typed_recovery_during_split(void)
{
    uint32_t bits = chance(70) ? world.shard_bits : 1 + below(world.shard_bits);
    uint32_t limit_ms = chance(15) ? below(2000) : 20000;

    choose_survivors();
    sharding_repeat();
    for (uint32_t ms = 0; ms < limit_ms && known_bits() < bits; ms++)
        typed_run(1);
    typed_run(below(chance(60) ? 20 : 1000));
    if (sharding_is_open() && chance(30))
        delete_some_keys();
    strike();
    expect_survivors_keys();
    repair();
    check_report(0, 0, false);
}

/* The replica that a shard will go on from, if its rows are up to date. */
static const struct node *best_replica(uint32_t group)
{
    struct group_status s;

    if (survivors[group].node == NULL)
        return leader_of(group);
    worker_status(survivors[group].node, group, &s);
    return s.recoverable && s.applied == s.last_index ? survivors[group].node : NULL;
}

/* A shard that has kept its majority serves during the outage, and its copy falls behind. */
static void delete_from_intact_shards(void)
{
    FOR_TYPED_KEYS (k) {
        uint32_t group = group_of_key(k->name, known_bits());
        const struct node *n = survivors[group].node == NULL ? leader_of(group) : NULL;

        if (n == NULL || has_prepared(n->replicas[group].disk) || chance(70))
            continue;
        direct_request(GROUP_WRITE, "DEL", k->name, "");
        k->most = 0;
    }
}

/* The copies count as abandoned meanwhile. */
static void await_operator(void)
{
    worker_set_timeouts(ELECTION_MS / 2);
    world_run(20 * (uint64_t)ELECTION_MS);
    worker_set_timeouts(LONG_TIMEOUT_MS);
}

/* As gossipd's plan does. */
static void include_copies(void)
{
    struct ring_shards map = {
        .bits = known_bits(), .ordered = world.ordered, .announced_bits = world.shard_bits};
    uint32_t open = 1u << map.bits;
    struct group_status s;

    for (uint32_t shard = open; shard >> world.shard_bits == 0; shard++) {
        if (survivors[group_of_shard(world.group_count, shard % open).number].node == NULL)
            continue;
        FOR_NODES (n) {
            worker_status(n, group_of_shard(world.group_count, shard).number, &s);
            group_recovery_include_copy(&map, shard, &s, NULL);
        }
    }
    if (map.bits > known_bits())
        ring_shards_merge(&world.nodes[world.rings[0].members[0]].shards, map);
    sharding_spread();
    world_run(ELECTION_MS);
}

/* No replica has the switch. The old shards' survivors are often older than the copies. */
void typed_recovery_before_switch(void)
{
    uint8_t bits = known_bits();
    enum group_split_phase phase = GROUP_SPLIT_IDLE;
    uint32_t copied[TYPED_KEYS] = {0};

    choose_survivors();
    /* The old shards' survivors miss all writes, and the new shards keep their majorities. */
    if (chance(50)) {
        typed.each_ms = NULL;
        FOR_SHARDS (g) {
            if (group_shard(group_id(g)) >> bits == 0)
                continue;
            memory_disk_free(survivors[g].disk);
            survivors[g] = (struct survivor){0};
        }
    }
    typed_run(below(500));
    sharding_repeat();
    for (uint32_t ms = 0; ms < 20000 && phase != GROUP_SPLIT_SWITCHING; ms++) {
        typed_run(1);
        split_run_driver(&phase);
    }
    sharding_spread();
    leave_survivors();
    start_nodes();
    world_run(5 * (ELECTION_MS + 2 * world.distance_ms));
    sharding_spread();
    FOR_TYPED_KEYS (k) {
        uint32_t group = group_of_key(k->name, bits + 1u);

        if (best_replica(group) == NULL)
            continue;
        const struct data_head head = find_head(best_replica(group), group, k->name);

        copied[k - typed.keys] = typed_version(k, &head);
    }
    if (known_bits() == bits)
        delete_from_intact_shards();
    await_operator();
    include_copies();
    recover();
    expect_survivors_keys();
    FOR_TYPED_KEYS (k)
        k->least = k->most == 0 ? 0 : (uint32_t)max_u64(k->least, copied[k - typed.keys]);
    repair();
    check_report(0, 0, false);
}

/* A node misses the whole split. Its replicas then replace new shards, long after the old ones could have trimmed. */
void typed_recovery_from_absent_node(void)
{
    uint32_t last = group_of_shard(world.group_count, (1u << world.shard_bits) - 1).number;
    struct node *absent = wishes[last].nodes[wishes[last].count + wishes[last].learners - 1];
    uint32_t old_shards = 1u << known_bits();

    faults_kill_node(absent, true);
    absent->is_faulty = true;
    rings_gossip();
    sharding_repeat();
    if (!world_run_until(sharding_is_open, 60000 + 2000 * world.distance_ms))
        world_fail("progress: a split waits for a node that is down");
    world_run(LONG_TIMEOUT_MS);
    typed_check("split");
    FOR_SHARDS (g)
        if (g == last ||
            (group_shard(group_id(g)) >= old_shards && progress_is_wanted(g, absent) && chance(50)))
            survivors[g].node = absent;
    absent->is_faulty = false;
    strike();
    repair();
    check_report(0, 0, false);
}

static void set_new_shards_broken(bool broken)
{
    FOR_SHARDS (g)
        FOR_NODES (n)
            n->replicas[g].broken = broken && g != world.group_count;
}

static void write_unsharded(void)
{
    struct slice lease = direct_request(GROUP_WRITE, "CW.LEASE", "GRANT", "600000");
    char words[64];

    snprintf(words, sizeof words, "x LEASE %.*s", (int)lease.len - 3, (const char *)lease.data + 1);
    for (uint32_t shard = 0; shard >> world.shard_bits == 0; shard++) {
        direct_request(GROUP_WRITE, "SETRANGE", direct_key(shard, 0), "5000 late");
        direct_request(GROUP_WRITE, "SET", direct_key(shard, 1), words);
    }
}

/* The survivor of shard 0 is empty, and so gets another seed, or is from before the split. It takes writes for all keys. Then the other shards return. */
void typed_recovery_without_map(void)
{
    survivors[world.group_count].node = wishes[world.group_count].nodes[0];
    world_run(ELECTION_MS);
    if (chance(70))
        keep_disk(world.group_count);
    bool is_empty = survivors[world.group_count].disk == NULL;

    sharding_repeat();
    progress_heal();
    world.clients_run = false;
    FOR_TYPED_KEYS (k) {
        if (data_shard_of_key(slice_str(k->name), world.shard_bits) == 0 || chance(80))
            continue;
        direct_request(GROUP_WRITE, "DEL", k->name, "");
        k->deleted = true;
        k->least = k->most = 0;
    }
    leave_survivors();
    set_new_shards_broken(true);
    FOR_NODES (n)
        n->shards = (struct ring_shards){0};
    start_nodes();
    recover();
    world_run(5 * (ELECTION_MS + 4 * world.distance_ms));
    FOR_TYPED_KEYS (k) {
        if (is_empty && data_shard_of_key(slice_str(k->name), world.shard_bits) == 0)
            k->least = 0;
        if (!is_empty && chance(50))
            typed_grow(k);
    }
    write_unsharded();
    set_new_shards_broken(false);
    world.nodes[world.rings[0].members[0]].shards = (struct ring_shards){
        .bits = world.shard_bits, .ordered = world.ordered, .announced_bits = world.shard_bits};
    sharding_spread();
    repair();
    for (uint32_t shard = 0; shard >> world.shard_bits == 0; shard++)
        if (!typed_contains(direct_request(0, "GET", direct_key(shard, 0), ""), "late") ||
            !typed_contains(direct_request(0, "EXISTS", direct_key(shard, 1), ""), ":0"))
            world_fail(KEEPS_KEYS ": shard %u lacks a later write, or has a key with a lease",
                       shard);
    check_report(0, 0, false);
}

void typed_recovery_during_bookings(void)
{
    uint32_t first = typed.bookings;
    uint64_t complete = 0;

    world.profile.settings.history_entries = chance(30) ? 1 + below(4) : 0;
    typed.booking_limit = first + BOOKINGS / 2;
    choose_survivors();
    while (typed.bookings < typed.booking_limit)
        typed_run(1);
    typed_run(below(20));
    strike();
    expect_survivors_keys();
    for (uint32_t booking = first; booking < typed.bookings; booking++)
        complete |= (uint64_t)can_be_completed(booking) << booking;
    bool must_be_exact = world.profile.settings.history_entries == 0;

    FOR_SHARDS (g)
        must_be_exact &= split_rows_state(leader_of(g), g).shard_bits == world.shard_bits;
    repair();
    check_report(first, complete, must_be_exact);
}
