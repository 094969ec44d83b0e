/* One run: faults under load, healing, and then drills on the healthy group. This file holds the
 * checkers of liveness. */
#include "tests/raft/sim.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "core/linearizable/raft/raft_impl.h"

#define CHAOS_MS   10000
#define HEALING_MS 20000

struct world world;

void trace(const char *format, ...)
{
    va_list args;

    if (!world.tracing)
        return;
    printf("%7lu  ", world.now_ms);
    va_start(args, format);
    vprintf(format, args);
    va_end(args);
    putchar('\n');
}

void fail(const char *format, ...)
{
    va_list args;

    if (world.failure[0] != 0)
        return;
    va_start(args, format);
    vsnprintf(world.failure, sizeof world.failure, format, args);
    va_end(args);
    trace("FAILED %s", world.failure);
}

bool run_failed(void)
{
    return world.failure[0] != 0;
}

/* Returns false if the event was postponed. */
static bool handle(struct event *e)
{
    struct node *n = &world.nodes[e->node];

    switch (e->kind) {
    case EVENT_CLIENT:
        event_add(EVENT_CLIENT, 0, 1 + below(world.chaos ? 2 * world.profile.client_ms : 100));
        if (world.clients)
            client_arrive();
        return true;
    case EVENT_FAULT:
        if (world.chaos) {
            event_add(EVENT_FAULT, 0, below(2 * (uint64_t)world.profile.fault_ms));
            fault_inject();
        }
        return true;
    case EVENT_AIMED_FAULT:
        if (world.chaos)
            fault_hit(n);
        return true;
    case EVENT_MEND_LINKS:
        if (world.chaos)
            memset(world.cut, 0, sizeof world.cut);
        return true;
    case EVENT_START:
        if (world.chaos)
            node_start(n);
        return true;
    case EVENT_WANT:
        node_take_wanted(n);
        return true;
    default:
        return node_handle(n, e);
    }
}

void run_for(uint64_t ms)
{
    uint64_t deadline_ms = world.now_ms + ms;
    struct event *e;

    while (!run_failed() && (e = timeline_next(deadline_ms, &world.now_ms)) != NULL) {
        uint64_t fields[] = {world.now_ms, e->kind, (uint64_t)e->node, e->msg.kind};

        world.hash = hash64_seed(fields, sizeof fields, world.hash);
        if (handle(e))
            free(e);
    }
}

static bool run_until(bool (*reached)(void), uint64_t limit_ms)
{
    for (uint64_t ms = 0; ms < limit_ms && !run_failed() && !reached(); ms += 10)
        run_for(10);
    return reached();
}

static struct node *preferred(void)
{
    return node_of(&world.wanted[0]);
}

/* The preferred node leads exactly the wanted voters, all have applied its whole log, and all other
 * replicas are deleted. */
static bool converged(void)
{
    const struct node *leader = preferred();

    if (leader->raft == NULL || raft_ready(leader->raft) != 0)
        return false;
    const struct raft_config *config = raft_members(leader->raft);

    if (raft_config_voters(config) != world.wanted_count || config->count != world.wanted_count)
        return false;
    FOR_NODES (n) {
        const struct raft_member *m = raft_config_find(config, &n->id);

        if (!node_is_wanted(n) ? n->raft != NULL
                               : m == NULL || !member_intact(m, leader->disk.cached.era) ||
                                     !raft_state_usable(n->raft) ||
                                     n->state.applied.index != leader->disk.cached.last)
            return false;
    }
    return true;
}

static bool lacks_majority(const struct image *image)
{
    const struct raft_config *config = image_config(image);
    uint32_t intact = 0;

    for (uint32_t i = 0; i < config->count; i++)
        intact += !config->members[i].learner && member_intact(&config->members[i], image->era);
    return intact <= raft_config_voters(config) / 2;
}

/* A leader with a damaged state needs a member with a good one that its log can reach. */
static bool state_is_lost(const struct node *leader)
{
    const struct image *own = &leader->disk.cached;
    const struct raft_config *config = image_config(own);

    for (uint32_t i = 0; i < config->count; i++) {
        const struct node *n = node_of(&config->members[i].node);

        if (member_intact(&config->members[i], own->era) && !n->state.damaged &&
            raft_member_synced(leader->raft, &n->id) >= own->base.point.index)
            return false;
    }
    return true;
}

/* A leader with a damaged state sends no snapshot. Without a majority that its log can reach, it cannot promote a learner either. */
static bool cannot_hand_over(const struct node *leader)
{
    const struct image *own = &leader->disk.cached;
    const struct raft_config *config = image_config(own);
    uint32_t reached = 0;

    for (uint32_t i = 0; i < config->count; i++) {
        const struct node *n = node_of(&config->members[i].node);

        if (config->members[i].learner || !member_intact(&config->members[i], own->era) ||
            n->disk.cached.last < own->base.point.index)
            continue;
        if (!n->state.damaged)
            return false;
        reached++;
    }
    return reached <= raft_config_voters(config) / 2;
}

/* Have destroyed disks or states left the newest era unable to continue? */
static bool needs_administrator(void)
{
    uint64_t era = 0;
    bool majority_lost = false, electable = false;

    FOR_NODES (n)
        if (n->disk.durable.era > era)
            era = n->disk.durable.era;
    FOR_NODES (n) {
        if (n->raft == NULL || n->disk.durable.era != era)
            continue;
        bool leads_damaged = raft_leading_term(n->raft) != 0 && n->state.damaged;

        if (leads_damaged && state_is_lost(n))
            return true;
        if (leads_damaged && cannot_hand_over(n)) {
            world.totals.stranded_leaders++;
            return true;
        }
        majority_lost |= lacks_majority(&n->disk.durable);
        electable |= could_win(n) && !lacks_majority(&n->disk.durable);
    }
    return world.losses > 0 && !electable && (majority_lost || era == 0);
}

static void trace_nodes(void)
{
    struct raft_status s;

    FOR_NODES (n) {
        if (n->raft == NULL)
            continue;
        raft_status(n->raft, &s);
        trace(
            "node %d: voter %lx, wanted %d, role %d, era %u, term %lu, log %lu to %lu of term %lu, "
            "commit %lu, condition %u",
            n->number, s.vote.voter, node_is_wanted(n), s.role, raft_era_number(s.vote.era),
            s.vote.term, s.base_index, s.last_index, s.last_term, s.commit, s.condition);
        for (uint32_t i = 0; i < raft_members(n->raft)->count; i++) {
            const struct raft_member *m = &raft_members(n->raft)->members[i];

            trace("    %s %lx on node %d", m->learner ? "learner" : "voter", m->voter,
                  node_of(&m->node)->number);
        }
    }
}

/* Returns false if the group does not serve again: a failure, unless no copy of the state is left. */
static bool heal(void)
{
    trace("healing");
    fault_heal();
    for (int attempt = 0; attempt < 2 && !run_failed(); attempt++) {
        if (run_until(converged, HEALING_MS))
            return true;
        trace_nodes();
        if (!needs_administrator())
            break;
        if (!fault_force_recover()) {
            trace("no replica is recoverable");
            world.totals.unrecoverable++;
            return false;
        }
    }
    fail("progress: the group has not reached the wanted members after healing");
    return false;
}

static void drill_serving(void)
{
    struct totals before = world.totals;

    for (int i = 0; i < 100 && !run_failed(); i++) {
        if (world.totals.writes > before.writes && world.totals.reads > before.reads)
            return;
        run_for(100);
    }
    fail("progress: the healed group does not answer both reads and writes");
}

static bool has_recovered(void)
{
    FOR_NODES (n)
        if (n->raft != NULL && raft_timing_disk_is_slow(n->raft))
            return false;
    return converged();
}

static void drill_idle(void)
{
    world.clients = false;
    run_for(2000);
    /* A stall or a freeze can outlast the healing. Seconds later, its replica reports a fast disk, or takes the lead back. */
    if (!has_recovered() && run_until(has_recovered, HEALING_MS))
        run_for(2000);
    uint64_t messages = world.messages;

    run_for(4 * (uint64_t)ELECTION_MS);
    if (world.messages != messages || !converged())
        fail("silence: an idle group sent %lu messages", world.messages - messages);
}

static void drill_returning_follower(void)
{
    uint64_t term = raft_leading_term(preferred()->raft);

    fault_isolate(node_of(&world.wanted[1]), true, true);
    run_for(3 * (uint64_t)ELECTION_MS);
    memset(world.cut, 0, sizeof world.cut);
    run_for(ELECTION_MS);
    if (raft_leading_term(preferred()->raft) != term)
        fail("stability: a returning follower deposed the leader");
}

static bool another_serves(void)
{
    FOR_NODES (n)
        if (n != preferred() && n->raft != NULL && raft_ready(n->raft) == 0)
            return true;
    return false;
}

static void drill_deaf_leader(void)
{
    fault_isolate(preferred(), true, false);
    if (!run_until(another_serves, 10 * (uint64_t)ELECTION_MS))
        fail("progress: a leader that hears nothing is not replaced");
    heal();
}

/* The limit is below the shortest election timeout, so only the notice can have caused the election. */
static void drill_killed_leader(void)
{
    fault_kill(preferred(), true);
    if (!run_until(another_serves, ELECTION_MS - 2 * PING_MS))
        fail("failover: a killed leader is not replaced before the election timeout");
}

static uint32_t one_of(uint32_t a, uint32_t b, uint32_t c)
{
    return (uint32_t[]){a, b, c}[below(3)];
}

static struct node *serving_node(void)
{
    FOR_NODES (n)
        if (n->raft != NULL && (raft_ready(n->raft) == 0 || raft_ready(n->raft) == -ERR_BUSY))
            return n;
    return NULL;
}

static bool any_serves(void)
{
    return serving_node() != NULL;
}

static bool wanted_members_serve(void)
{
    const struct node *leader = serving_node();

    if (leader == NULL || raft_members(leader->raft)->count != world.wanted_count)
        return false;
    for (uint32_t i = 0; i < world.wanted_count; i++) {
        const struct raft_member *m =
            raft_config_find(raft_members(leader->raft), &world.wanted[i]);

        if (m == NULL || m->learner)
            return false;
    }
    return true;
}

/* All or some disks become slow, or the nodes far apart, or both. Returns the time for a sync and a round trip. */
static uint64_t become_slow(void)
{
    uint64_t sync_ms = one_of(0, 900, 4000);
    bool all = chance(50);

    world.round_trip_ms = one_of(sync_ms > 0 ? 0 : 300, 150, 500);
    trace("syncs take %lu ms, and round trips %lu ms", sync_ms, world.round_trip_ms);
    FOR_NODES (n)
        n->disk.slow_ms = all || chance(50) ? sync_ms : 0;
    return sync_ms + world.round_trip_ms;
}

/* Only a preferred leader with a fast disk may take over. */
static void expect_stable_leader(uint64_t step_ms)
{
    struct node *leader = serving_node();
    uint64_t term = raft_leading_term(leader->raft);

    run_for(2 * step_ms + 10 * (uint64_t)ELECTION_MS);
    if (raft_leading_term(leader->raft) != term &&
        (leader == preferred() || preferred()->disk.slow_ms > 0 || preferred()->raft == NULL))
        fail("stability: slow disks or far nodes depose a leader");
}

/* The first resumed piece is then in flight. */
static void restart_after_offer(const struct node *leader, struct node *receiver)
{
    const struct outgoing_snapshot *s = &leader->snapshots[receiver->number];

    memset(world.cut, 0, sizeof world.cut);
    for (int ms = 0; ms < ELECTION_MS && !(s->open && s->first_row > 0); ms++)
        run_for(1);
    node_stop(receiver);
    node_start(receiver);
}

/* A snapshot is interrupted halfway by a lost link, a restart of its receiver or an election. */
static void drill_interrupted_snapshot(void)
{
    struct node *leader = preferred(), *receiver = node_of(&world.wanted[1]);
    uint64_t interruption = below(3);
    uint32_t flush_entries = world.profile.flush_entries;

    world.profile.flush_entries = LOG_MAX; /* no replica discards log meanwhile */
    fault_damage_state(receiver);
    for (int ms = 0; ms < HEALING_MS && receiver->stage.count < 2; ms++)
        run_for(1);
    uint64_t starts = receiver->stage.starts;
    struct raft_checkpoint staged;
    bool can_resume =
        receiver->stage.count >= 2 &&
        raft_checkpoint_decode(slice_of(receiver->stage.checkpoints[0], RAFT_CHECKPOINT_HEAD + 1),
                               &staged) == 0;

    fault_isolate(receiver, true, true);
    if (interruption == 0)
        event_add(EVENT_LINK_DOWN, leader->number, 0)->from = receiver->number;
    else
        fault_kill(interruption == 1 ? receiver : leader, true);
    run_for(PING_MS);
    FOR_NODES (n)
        can_resume = can_resume && receiver->state.damaged &&
                     n->disk.cached.base.point.index <= staged.start.index;
    if (interruption == 0 && chance(50))
        restart_after_offer(leader, receiver);
    if (interruption == 1 && chance(30)) {
        disk_power_cut(&receiver->disk);
        disk_renew_voter(&receiver->disk);
        can_resume = false;
    }
    if (heal() && can_resume && receiver->stage.starts != starts)
        fail("resuming: an interrupted snapshot has started over");
    world.profile.flush_entries = flush_entries;
}

static void restart_all(void)
{
    FOR_NODES (n) {
        node_stop(n);
        node_start(n);
    }
}

/* An election takes three syncs and three round trips. The limit allows for a split vote. */
static void elect_slowly(uint64_t step_ms)
{
    if (chance(50)) {
        world.clients = true;
        run_for(below(2 * step_ms));
        fault_kill(preferred(), chance(50));
    } else {
        restart_all();
    }
    if (!run_until(any_serves, 12 * step_ms + 4 * (uint64_t)ELECTION_MS))
        fail("progress: slow disks or far nodes prevent an election");
    else
        expect_stable_leader(step_ms);
}

static void drill_slow_election(void)
{
    elect_slowly(become_slow());
}

static void move_slowly(uint64_t step_ms)
{
    world.clients = true;
    FOR_NODES (n)
        node_take_wanted(n);
    if (!run_until(wanted_members_serve, 60 * step_ms + HEALING_MS))
        fail("progress: slow disks or far nodes prevent a change of members");
}

static void drill_slow_move(void)
{
    uint64_t step_ms = become_slow();

    fault_choose_wanted();
    move_slowly(step_ms);
}

static bool no_sync_in_flight(void)
{
    FOR_NODES (n)
        if (n->syncs > 0)
            return false;
    return true;
}

/* What was measured during a slow spell delays neither a failover nor the return of the preferred leader. */
static void drill_slow_spell(void)
{
    /* With a tiny window, a slow member falls ever further behind. */
    world.profile.batch_bytes = 2048;
    world.profile.window_bytes = 100000;
    restart_all();
    if (!heal())
        return;
    bool elects = chance(70);

    (elects ? drill_slow_election : drill_slow_move)();
    world.clients = false;
    fault_heal();
    run_until(no_sync_in_flight, HEALING_MS);
    run_for(2 * (uint64_t)ELECTION_MS);
    if (elects && any_serves() && no_sync_in_flight() && chance(50)) {
        struct node *leader = serving_node();

        fault_kill(leader, true);
        if (!run_until(any_serves, ELECTION_MS - 2 * PING_MS))
            fail("failover: a killed leader is replaced late after a slow spell");
        node_start(leader);
    }
    if (!run_until(converged, 2 * (uint64_t)HEALING_MS))
        fail("progress: the preferred leader does not return after a slow spell");
    run_for(ELECTION_MS);
    if (!run_failed() && world.wanted_count >= 3)
        drill_killed_leader();
}

static struct node *any_member(void)
{
    return node_of(&world.wanted[below(world.wanted_count)]);
}

/* The hosts discard log that the member needs, as on a filling disk. The rest is then of no use to it. */
static void expect_release(void)
{
    const struct node *leader = serving_node();

    if (leader == NULL)
        return;
    uint64_t term = raft_leading_term(leader->raft), needed = raft_log_retention(leader->raft).any;

    world.retains_log = false;
    run_for(4 * (uint64_t)ELECTION_MS);
    uint64_t base = leader->disk.cached.base.point.index, commit = raft_committed(leader->raft);

    world.retains_log = true;
    run_for(ELECTION_MS);
    /* Another leader would not know what the member lacks. */
    if (raft_leading_term(leader->raft) == term && needed < base &&
        raft_log_retention(leader->raft).any < commit)
        fail("retention: the log is kept for a member that needs a snapshot");
}

/* A member is down while the others write, restart and elect leaders. It then catches up from the log. */
static void drill_absent_member(void)
{
    struct node *absent = any_member();

    world.retains_log = world.clients = true;
    world.profile.flush_entries = 4;
    run_for(ELECTION_MS);
    uint64_t snapshots = world.totals.snapshots;

    fault_kill(absent, true);
    for (int round = 0; round < 3; round++) {
        struct node *n = any_member();

        run_for(3 * (uint64_t)ELECTION_MS);
        if (n != absent && round < 2) {
            fault_kill(n, true);
            node_start(n);
        }
    }
    bool is_late = chance(30);

    if (is_late)
        expect_release();
    if (heal() && !is_late && world.totals.snapshots != snapshots)
        fail("retention: a returning member has needed a snapshot");
    world.clients = false;
    run_for(3 * (uint64_t)ELECTION_MS);
    FOR_NODES (n)
        if (!run_failed() && n->raft != NULL &&
            raft_log_retention(n->raft).any < n->state.applied.index)
            fail("retention: node %d keeps log that no member needs", n->number);
}

static void choose_profile(struct profile *p)
{
    p->loss = one_of(0, 2, 15);
    p->duplicates = one_of(0, 2, 15);
    p->delays = one_of(0, 2, 15);
    p->aimed = one_of(0, 25, 60);
    p->cold_reads = one_of(0, 5, 30);
    p->writes = one_of(10, 50, 90);
    p->jitter_ms = one_of(2, 2, 25);
    p->sync_ms = one_of(2, 10, 50);
    p->fault_ms = one_of(100, 300, 800);
    p->client_ms = one_of(5, 20, 100);
    p->flush_entries = one_of(4, 30, 300);
    p->faults = (uint32_t)rand_next(world_rand()) | 1u << below(8);
    p->reckless = chance(15);
    p->batch_bytes = one_of(1, 150, 2048);
    p->window_bytes = one_of(100, 1000, 100000);
    p->backlog_bytes = one_of(300, 3000, 100000);
    /* A storm of elections, with logs that diverge and catch up one entry at a time. */
    if (chance(25)) {
        p->faults = ELECTION_FAULTS;
        p->fault_ms = 100;
        p->aimed = 60;
        p->batch_bytes = 1;
        p->flush_entries = 300;
    }
}

/* Only the parts before the logs are cleared: the logs are large, and are written before use. */
static void reset(uint64_t seed, bool tracing)
{
    timeline_clear();
    streams_seed(&world.streams, seed);
    world.now_ms = world.hash = world.messages = world.next_value = 0;
    world.losses = 0;
    world.config_count = 0;
    world.era_number = 1;
    world.failure[0] = 0;
    world.tracing = tracing;
    world.chaos = world.clients = true;
    world.retains_log = false;
    memset(world.cut, 0, sizeof world.cut);
    fault_end_slowness();
    choose_profile(&world.profile);
    FOR_NODES (n) {
        n->stage.count = 0;
        node_stop(n);
        n->number = (int)(n - world.nodes);
        n->id = (struct node_id){{(uint8_t)(n->number + 1)}};
        n->unfit = false;
        n->skew_ms = 0;
        n->link_busy_ms = 0;
        memset(n->pong_ms, 0, sizeof n->pong_ms);
        n->disk.stalled_until_ms = n->disk.full_until_ms = 0;
        n->disk.backup.exists = false;
        disk_format(&n->disk, NULL);
    }
}

static void bootstrap_group(void)
{
    struct raft_stored stored;

    world.initial_count = world.wanted_count;
    for (uint32_t i = 0; i < world.initial_count; i++)
        world.initial_voters[i] =
            (struct raft_member){.node = world.wanted[i], .voter = rand_next(world_rand()) | 1};
    for (uint32_t i = 0; i < world.initial_count; i++) {
        const struct raft_member *m = &world.initial_voters[i];

        ASSERT(raft_bootstrap(world.initial_voters, world.initial_count, m->voter, &stored) == 0);
        disk_format(&node_of(&m->node)->disk, &stored);
    }
    check_reset();
    FOR_NODES (n) {
        node_take_wanted(n);
        node_start(n);
    }
}

/* The old members never hear of the new era. They go on to higher terms, and then the survivor hears them. */
static void drill_old_era(void)
{
    struct node *survivor = world.nodes;

    memset(world.cut, true, sizeof world.cut);
    if (world.era_number + 1 >= ERAS_MAX || !fault_force_recover())
        return;
    FOR_NODES (n)
        if (n->disk.cached.era > survivor->disk.cached.era)
            survivor = n;
    run_for(3 * (uint64_t)ELECTION_MS);
    uint64_t term = survivor->disk.cached.vote.term;

    for (int election = 0; election < 3; election++) {
        memset(world.cut, false, sizeof world.cut);
        fault_isolate(survivor, election < 2, true);
        run_for(3 * (uint64_t)ELECTION_MS);
        if (survivor->disk.cached.vote.term != term)
            fail("stability: a member of an earlier era deposed the leader");
        memset(world.cut, true, sizeof world.cut);
        run_for(3 * (uint64_t)ELECTION_MS);
    }
}

/* Scenes. Each plays one drill on a new group of at least three voters. */

static void play_far_election(void)
{
    world.round_trip_ms = 500 + below(1000);
    elect_slowly(world.round_trip_ms);
}

/* The leader has a fast disk and is to leave. The wanted members have slow disks. */
static void play_slow_successors(void)
{
    const struct node *leader = preferred();
    uint64_t sync_ms = 4000;

    do {
        fault_choose_wanted();
        FOR_NODES (n)
            node_take_wanted(n);
    } while (node_is_wanted(leader));
    FOR_NODES (n)
        n->disk.slow_ms = n != leader && (node_is_wanted(n) || chance(50)) ? sync_ms : 0;
    move_slowly(sync_ms);
}

static void send_request(struct node *n)
{
    n->requests = 1;
    node_step(n);
}

/* The others elect a leader and write, while the old one still gets reads. */
static void play_deposed_leader(void)
{
    struct node *old = preferred();

    fault_isolate(old, true, true);
    FOR_NODES (n)
        if (n != old)
            event_add(EVENT_LINK_DOWN, n->number, 1)->from = old->number;
    if (!run_until(another_serves, 10 * (uint64_t)ELECTION_MS))
        fail("progress: a leader that is cut off is not replaced");
    for (int i = 0; i < 4 * ROWS; i++)
        FOR_NODES (n)
            if (n != old && n->raft != NULL && raft_ready(n->raft) == 0)
                send_request(n);
    run_for(RETRY_MS);
    for (int i = 0; i < ROWS; i++)
        send_request(old);
    heal();
}

bool run_use_scene(const char *name)
{
    static const struct {
        const char *name;
        void (*play)(void);
    } scenes[] = {{"slow-election", drill_slow_election},
                  {"far-election", play_far_election},
                  {"slow-move", drill_slow_move},
                  {"slow-successors", play_slow_successors},
                  {"deposed-leader", play_deposed_leader}};

    for (size_t i = 0; i < sizeof scenes / sizeof *scenes; i++)
        if (strcmp(scenes[i].name, name) == 0)
            world.scene = scenes[i].play;
    return world.scene != NULL;
}

static bool run_scene(void)
{
    world.chaos = world.clients = false;
    /* With a tiny window, a slow member falls ever further behind. */
    world.profile.batch_bytes = 2048;
    world.profile.window_bytes = 100000;
    do
        fault_choose_wanted();
    while (world.wanted_count < 3);
    bootstrap_group();
    event_add(EVENT_CLIENT, 0, 0);
    if (heal())
        world.scene();
    return !run_failed();
}

static bool run_slow(uint64_t seed)
{
    world.chaos = false;
    world.throttle_floor = 0;
    world.profile = (struct profile){
        .flush_entries = 30, .batch_bytes = 150, .window_bytes = 1000, .backlog_bytes = 100000};
    for (world.wanted_count = 0; world.wanted_count < 3; world.wanted_count++)
        world.wanted[world.wanted_count] = world.nodes[world.wanted_count].id;
    bootstrap_group();
    if (heal())
        slow_run(seed);
    if (!run_failed() && !run_until(converged, 10 * (uint64_t)HEALING_MS))
        fail("progress: a slow member does not catch up without load");
    return !run_failed();
}

bool run_seed(uint64_t seed, bool tracing)
{
    static void (*const drills[])(void) = {drill_returning_follower, drill_deaf_leader,
                                           drill_killed_leader};

    reset(seed, tracing);
    if (world.slow)
        return run_slow(seed);
    if (world.scene != NULL)
        return run_scene();
    fault_choose_wanted();
    bootstrap_group();
    event_add(EVENT_CLIENT, 0, 0);
    event_add(EVENT_FAULT, 0, below(1000));
    run_for(CHAOS_MS);
    if (!heal())
        return !run_failed();
    drill_serving();
    if (!run_failed() && world.wanted_count >= 3)
        drill_interrupted_snapshot();
    drill_idle();
    for (size_t i = 0; i < sizeof drills / sizeof *drills; i++)
        if (!run_failed() && world.wanted_count >= 3)
            drills[i]();
    if (!run_failed() && world.wanted_count >= 3 && seed % 2 == 0)
        drill_slow_spell();
    if (!run_failed() && world.wanted_count >= 3 && seed % 4 == 1 && heal())
        drill_old_era();
    if (!run_failed() && world.wanted_count >= 3 && seed % 4 == 3 && heal())
        drill_absent_member();
    return !run_failed();
}
