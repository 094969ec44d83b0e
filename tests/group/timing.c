/* Drills with wrong clocks, slow disks, far nodes and long requests, and the checker of the databases' time. The linker sends every
 * data_begin() through this file (scripts/sim.mk). */
#include "tests/group/world.h"

#include "core/linearizable/data/data.h"
#include "core/linearizable/group/forwarder/group_forwarder.h"

#define HOUR_MS      3600000
#define TOLERANCE_MS 60
#define LIMIT_MS     20000

static struct {
    uint32_t group;
    struct node *const *nodes;
    uint32_t count;
    bool checks_time;
    uint32_t transactions; /* that were checked */
} drill;

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker chooses these names. */
typeof(data_begin) __real_data_begin, __wrap_data_begin;
typeof(group_forwarder_on_progress) __real_group_forwarder_on_progress,
    __wrap_group_forwarder_on_progress;

/* A leader's report to its own worker does not pass the network. */
void __wrap_group_forwarder_on_progress(struct group_set *s, struct group_forwarder *f,
                                        const struct group_msg_PROGRESS *m)
{
    world.running->progress_ms = world.now_ms;
    __real_group_forwarder_on_progress(s, f, m);
}

/* Keys expire by the times of transactions. While those are right, no key expires early or late. */
void __wrap_data_begin(struct data_txn *txn, const struct data_keyspace *keyspace,
                       struct buf *effects)
{
    __real_data_begin(txn, keyspace, effects);
    if (keyspace->leader != NULL && keyspace->leader->follows)
        follower_check_rows(group_of_shard(keyspace->database, keyspace->leader->shard).number);
    if (keyspace->leader == NULL || keyspace->leader->follows)
        return;
    int64_t ahead_ms = (int64_t)(txn->state.time_ms - world.now_ms) - WALL_START_MS;

    world.running->progress_ms = world.now_ms;
    world.time_ms = txn->state.time_ms;
    if (world.time_ms > world.latest_time_ms)
        world.latest_time_ms = world.time_ms;
    if (!drill.checks_time || history_group(keyspace) != drill.group)
        return;
    drill.transactions++;
    if (ahead_ms > TOLERANCE_MS || ahead_ms < -TOLERANCE_MS)
        world_fail("time: a transaction of group %u on node %d is %ld ms ahead", drill.group,
                   world.running->node->number, ahead_ms);
}
/* NOLINTEND(bugprone-reserved-identifier) */

static struct node *leader(void)
{
    struct group_status s;

    FOR_NODES (n) {
        worker_status(n, drill.group, &s);
        if (s.serving)
            return n;
    }
    return NULL;
}

static bool has_leader(void)
{
    return leader() != NULL;
}

static bool preferred_leads(void)
{
    return leader() == drill.nodes[0];
}

static void await(bool (*reached)(void), uint64_t limit_ms, const char *failure)
{
    if (!world_run_until(reached, limit_ms))
        world_fail("progress: group %u %s", drill.group, failure);
}

static void read_through_leader(void)
{
    await(has_leader, LIMIT_MS, "has no leader");
    clients_read_all(worker_owning(leader(), drill.group), drill.group);
    await(clients_idle, LIMIT_MS, "does not answer a read");
}

static void restart(struct node *n)
{
    faults_kill_node(n, true);
    world_run(5);
    faults_start_node(n);
}

static void set_all_clocks(int64_t skew_ms)
{
    FOR_NODES (n)
        n->skew_ms = skew_ms;
}

/* All clocks are ahead for a while, and the database follows them. Afterwards it is right again. */
static void blip_all_clocks(void)
{
    set_all_clocks(8000);
    world.clients_run = true;
    world_run(500);
    world.clients_run = false;
    await(clients_idle, LIMIT_MS, "does not answer its clients");
    set_all_clocks(0);
    world_run(ELECTION_MS);
    read_through_leader();
}

/* One clock is wrong. Meanwhile its node may restart, and another node may fail. */
static void break_one_clock(void)
{
    struct node *wrong = drill.nodes[below(2)];
    struct node *other = drill.nodes[wrong == drill.nodes[0] ? 1 + below(drill.count - 1) : 0];
    bool idle = chance(50), fails = drill.count >= 3 && chance(60);

    /* The log's time then stands still, and comes close to a clock that is behind. */
    if (idle)
        world_run(3000);
    wrong->skew_ms = (chance(50) ? 1 : -1) * (chance(50) ? HOUR_MS : 3000);
    LOG("the clock of node %d is %ld ms ahead", wrong->number, wrong->skew_ms);
    world.clients_run = !idle;
    if (chance(30))
        world.clocks_lost_until_ms = world.now_ms + 3 * (uint64_t)ELECTION_MS;
    if (fails)
        faults_kill_node(other, chance(50));
    if (chance(50))
        restart(wrong);
    world_run(1500);
    read_through_leader();
    if (!fails)
        await(preferred_leads, LIMIT_MS, "is not led by its preferred leader");
    read_through_leader();
    world.clients_run = false;
}

void timing_drill_clocks(uint32_t group, struct node *const *nodes, uint32_t count)
{
    drill = (typeof(drill)){group, nodes, count, .checks_time = false};
    /* A time that the chaos has left ahead steps back, or has passed a second later. */
    read_through_leader();
    world_run(1000);
    if (count == 1 || chance(30))
        blip_all_clocks();
    drill.checks_time = true;
    read_through_leader();
    if (count > 1)
        break_one_clock();
    drill.checks_time = false;
    if (drill.transactions == 0)
        world_fail("time: group %u has executed nothing", group);
}

static uint64_t term_of(struct node *n)
{
    struct group_status s;

    worker_status(n, drill.group, &s);
    return s.term;
}

/* All or some disks are slow, or the nodes are far apart, or both. Then the leader dies, or all nodes restart. */
static void elect_slowly(void)
{
    uint64_t sync_ms = (uint64_t[]){0, 900, 3000}[below(3)];
    bool all = chance(50);

    world.round_trip_ms = sync_ms > 0 && chance(50) ? 0 : 150 + below(350);
    LOG("syncs take %lu ms, and round trips %lu ms", sync_ms, world.round_trip_ms);
    FOR_NODES (n)
        n->slow_disk_ms = all || chance(50) ? sync_ms : 0;
    uint64_t step_ms = sync_ms + world.round_trip_ms;

    if (chance(50)) {
        world_run(below(2000));
        faults_kill_node(drill.nodes[0], chance(50));
    } else {
        FOR_NODES (n)
            faults_kill_node(n, false);
        FOR_NODES (n)
            faults_start_node(n);
    }
    await(has_leader, 12 * step_ms + 10 * (uint64_t)ELECTION_MS,
          "elects no leader with slow disks or far nodes");
    struct node *first = leader();
    uint64_t term = term_of(first);

    world_run(step_ms + 10 * (uint64_t)ELECTION_MS);
    if (term_of(first) != term && (first == drill.nodes[0] || drill.nodes[0]->slow_disk_ms > 0))
        world_fail("stability: slow disks or far nodes depose the leader of group %u", drill.group);
}

void timing_drill_slow(uint32_t group, struct node *const *nodes, uint32_t count)
{
    /* With tiny batches, a follower that lags needs a sync for each entry. */
    if (count < 3 || world.profile.batch_bytes == 1)
        return;
    drill = (typeof(drill)){group, nodes, count, .checks_time = false};
    elect_slowly();
    faults_heal();
    await(preferred_leads, 2 * (uint64_t)LIMIT_MS, "keeps another leader after a slow spell");
    world_run(4000);
    faults_kill_node(nodes[0], false);
    await(has_leader, 3 * (uint64_t)ELECTION_MS + world_grace_ms(),
          "replaces a silent leader late after a slow spell");
}

/* Long requests. */

#define TIMEOUT_MS 700
#define PAUSE_MS                                                                                   \
    330 /* longer than most election timeouts, and shorter than the leader's check of its quorum */
#define SLACK_MS 150

static void start_long_script(struct node *client)
{
    world.script_ms = 3 * (uint64_t)TIMEOUT_MS;
    clients_run_script(worker_owning(client, drill.group), drill.group);
}

/* The script and the requests behind it get their replies, although the leader also pauses once. */
static void outlast_timeout(void)
{
    struct worker *w = worker_owning(drill.nodes[0], drill.group);
    uint64_t term = term_of(drill.nodes[0]);

    /* With a tiny deduplication table, a leader forgets sessions and reports unknown outcomes. */
    world.errors_forbidden = world.profile.sessions == 0;
    start_long_script(drill.nodes[below(drill.count)]);
    world.clients_run = true;
    world_run(TIMEOUT_MS);
    worker_enter(w);
    group_set_expect_pause(w->set);
    worker_leave_for_later(w);
    world_run(5);
    w->frozen_until_ms = world.now_ms + PAUSE_MS;
    world_run(TIMEOUT_MS);
    world.clients_run = false;
    await(clients_idle, LIMIT_MS, "does not answer after a long request");
    world.errors_forbidden = false;
    if (term_of(drill.nodes[0]) != term)
        world_fail("stability: a long request deposes the leader of group %u", drill.group);
}

/* Without disks, a leader still executes requests and appends entries. A lost message can delay that. */
static void outlast_last_entry(struct node *n)
{
    struct group_status s;
    uint64_t last_index = 0, end_ms = world.now_ms + TIMEOUT_MS + SLACK_MS;

    for (; world.now_ms < end_ms; world_run(1)) {
        worker_status(n, drill.group, &s);
        if (s.last_index > last_index)
            end_ms = world.now_ms + TIMEOUT_MS + SLACK_MS;
        last_index = s.last_index;
    }
}

/* The leader freezes and has no successor, or it loses its majority, or nothing can be committed. */
static void stop_working(void)
{
    enum { FREEZE, LOSE_MAJORITY, STALL_DISKS } kind = below(3);
    struct node *client = drill.nodes[kind == FREEZE ? 1 : 0];

    LOG("the leader stops working, in way %u", kind);
    if (kind != STALL_DISKS) {
        start_long_script(client);
        world_run(TIMEOUT_MS + below(TIMEOUT_MS));
    }
    for (uint32_t i = 0; i < drill.count; i++) {
        if (kind == STALL_DISKS) {
            drill.nodes[i]->disk_faults.stalled = true;
            worker_disks_changed(drill.nodes[i]);
        } else if (drill.nodes[i] != client && i > 0) {
            faults_kill_node(drill.nodes[i], false);
        }
    }
    if (kind == FREEZE)
        worker_owning(drill.nodes[0], drill.group)->frozen_until_ms =
            world.now_ms + TIMEOUT_MS + SLACK_MS;
    if (kind == STALL_DISKS) {
        clients_run_script(worker_owning(client, drill.group), drill.group);
        outlast_last_entry(client);
    } else {
        world_run(TIMEOUT_MS + SLACK_MS);
    }
    if (!clients_idle())
        world_fail("timeout: a request outlasts the work of the leader of group %u", drill.group);
}

void timing_drill_long(uint32_t group, struct node *const *nodes, uint32_t count)
{
    drill = (typeof(drill)){group, nodes, count, .checks_time = false};
    worker_set_timeouts(TIMEOUT_MS);
    world_run(ELECTION_MS);
    outlast_timeout();
    if (count >= 3)
        stop_working();
    world.script_ms = 0;
}
