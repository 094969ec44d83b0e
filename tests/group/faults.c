/* The faults. Each run uses a random subset of the kinds. Half of the faults hit a leader, and some are
 * aimed at a worker just after an election, a membership change, a snapshot or an execution. */
#define RANDOM_STREAM RANDOM_FAULTS
#include "tests/group/world.h"

#define STOP_WAIT_MS 300

static uint64_t duration_ms(void)
{
    static const uint64_t longest_ms[] = {20, 150, 600, 1500};

    return 1 + below(longest_ms[below(4)]);
}

void faults_kill_node(struct node *n, bool noticed)
{
    n->stopping = false;
    FOR_WORKERS (w, n)
        worker_kill(w, noticed);
}

void faults_start_node(struct node *n)
{
    FOR_WORKERS (w, n)
        worker_launch(w);
}

static void start_node(struct worker *w)
{
    faults_start_node(w->node);
    rings_gossip();
}

static void kill_worker(struct worker *w)
{
    worker_kill(w, chance(80));
    world_later(worker_launch, w, duration_ms());
}

static void kill_node(struct worker *w)
{
    faults_kill_node(w->node, chance(60));
    world_later(start_node, w, duration_ms());
    if (chance(30))
        rings_gossip();
}

static void cut_power(struct worker *w)
{
    kill_node(w);
    FOR_ALL_GROUPS (g)
        if (w->node->replicas[g].disk != NULL)
            memory_disk_crash(w->node->replicas[g].disk, true);
}

static void cut_all_power(struct worker *unused)
{
    (void)unused;
    FOR_NODES (n)
        if (rings_has(n))
            cut_power(n->workers);
}

static void freeze(struct worker *victim)
{
    uint64_t until_ms = world.now_ms + duration_ms();
    bool whole_node = chance(50);

    FOR_WORKERS (w, victim->node)
        if ((w == victim || whole_node) && w->set != NULL && w->frozen_until_ms < until_ms)
            w->frozen_until_ms = until_ms;
}

static void report_link_down(struct worker *about)
{
    FOR_NODES (n)
        FOR_WORKERS (w, n)
            if (chance(80))
                worker_report_down(about, w);
}

static void mend_links(struct worker *unused)
{
    (void)unused;
    LOG("the network is whole");
    memset(world.cut, 0, sizeof world.cut);
}

void faults_isolate(const struct node *n, bool inbound, bool outbound)
{
    for (int i = 0; i < world.node_count; i++) {
        world.cut[i][n->number] |= inbound && i != n->number;
        world.cut[n->number][i] |= outbound && i != n->number;
    }
}

static void isolate(struct worker *w)
{
    uint32_t directions = chance(50) ? 3 : 1 + below(2);

    faults_isolate(w->node, directions & 1, directions & 2);
    if (chance(50))
        report_link_down(w);
    world_later(mend_links, NULL, duration_ms());
}

static void cut_between(uint32_t sides, bool ragged)
{
    for (int a = 0; a < world.node_count; a++)
        for (int b = 0; b < world.node_count; b++)
            world.cut[a][b] =
                a != b && (ragged ? chance(30) : (sides >> a & 1) != (sides >> b & 1));
    world_later(mend_links, NULL, 2 * duration_ms());
}

static void partition(struct worker *unused)
{
    uint32_t sides = below(1u << world.node_count);

    (void)unused;
    cut_between(sides, chance(30));
}

static void mend_disk(struct worker *w)
{
    LOG("the disk of node %d is well", w->node->number);
    w->node->disk_faults = (struct memory_disk_faults){0};
    worker_disks_changed(w->node);
}

static void stall_disk(struct worker *w)
{
    w->node->disk_faults.stalled = true;
    worker_disks_changed(w->node);
    world_later(mend_disk, w, duration_ms());
}

static bool can_lose(const struct node *victim, uint32_t group);

/* The loss of the rows counts like damage. A group that can lose them has three voters or more. */
static bool drops_rows(const struct memory_disk *disk)
{
    struct memory_disk_facts own, other;

    memory_disk_inspect(disk, false, &own);
    FOR_NODES (n) {
        FOR_ALL_GROUPS (g) {
            uint32_t ahead = 0;

            if (n->replicas[g].disk != disk || !can_lose(n, g) ||
                raft_config_voters(&own.config) < 3)
                continue;
            for (int i = 0; i < world.node_count; i++) {
                if (world.nodes[i].replicas[g].disk == NULL)
                    continue;
                memory_disk_inspect(world.nodes[i].replicas[g].disk, true, &other);
                ahead += other.last_index > own.last_index || other.vote.era > own.vote.era;
            }
            if (ahead < 2)
                world_fail("full disk: node %d deletes rows of group %u that no majority has "
                           "without it",
                           n->number, g);
            LOG("node %d deletes the rows of group %u", n->number, g);
            return true;
        }
    }
    return false;
}

static void fill_disks(struct worker *w)
{
    bool all = chance(30), full = chance(50);

    world.ran_short = true;
    FOR_NODES (n) {
        if (n != w->node && !all)
            continue;
        n->disk_faults.nearly_full = true;
        n->disk_faults.slow_flush = world.seed % 4 == 1;
        n->disk_faults.full = full;
        n->disk_faults.drops_rows = drops_rows;
        worker_disks_changed(n);
        world_later(mend_disk, n->workers, duration_ms());
    }
}

static void feed(struct worker *w)
{
    w->node->starving = false;
}

static void starve(struct worker *w)
{
    world.ran_short = w->node->starving = true;
    world_later(feed, w, duration_ms());
}

static void step_clock(struct worker *w)
{
    uint32_t most_ms = chance(50) ? 200 : 6000;

    w->node->skew_ms = (int64_t)below(2 * (uint64_t)most_ms) - most_ms;
    rings_gossip();
}

static void toggle_slow_disk(struct worker *w)
{
    w->node->slow_disk_ms = w->node->slow_disk_ms > 0 ? 0 : duration_ms();
}

static void toggle_distance(struct worker *unused)
{
    (void)unused;
    world.round_trip_ms = world.round_trip_ms > 0 ? 0 : below(200);
}

static void change_release(struct worker *w)
{
    kill_node(w);
    w->node->old = !w->node->old;
    rings_gossip();
}

void faults_set_stopping(struct node *n)
{
    n->stopping = true;
    FOR_WORKERS (w, n) {
        if (w->set == NULL || w->frozen_until_ms > world.now_ms)
            continue;
        worker_enter(w);
        group_set_stopping(w->set, true);
        worker_leave(w);
    }
}

bool faults_leads_others(const struct node *n)
{
    for (uint16_t i = 0; i < n->worker_count; i++)
        if (n->workers[i].set != NULL && group_set_leads_others(n->workers[i].set))
            return true;
    return false;
}

static void finish_stop(struct worker *w)
{
    if (w->node->stopping && faults_leads_others(w->node) && below(STOP_WAIT_MS / 10) != 0)
        world_later(finish_stop, w, 10);
    else if (w->node->stopping)
        kill_node(w);
}

static void plan_stop(struct worker *w)
{
    faults_set_stopping(w->node);
    world_later(finish_stop, w, 1);
}

static void change_workers(struct worker *w)
{
    kill_node(w);
    w->node->worker_count = (uint16_t)(1 + below(WORKERS));
}

static bool is_good(const struct raft_member *m, uint32_t group, uint64_t era)
{
    struct memory_disk *disk = node_of(&m->node)->replicas[group].disk;
    struct memory_disk_facts live, synced;

    if (disk == NULL || m->learner || memory_disk_faults(disk)->failed)
        return false;
    memory_disk_inspect(disk, false, &live);
    memory_disk_inspect(disk, true, &synced);
    return synced.vote.voter == m->voter && synced.vote.era == era && !live.damaged &&
           !synced.damaged;
}

/* Has the group recovered from the previous loss, in every configuration that a replica may use? And
 * would each keep a majority without the victim? */
static bool can_lose(const struct node *victim, uint32_t group)
{
    struct memory_disk_facts facts;

    for (int i = 0; i < 2 * world.node_count && world.profile.destructive; i++) {
        const struct memory_disk *disk = world.nodes[i / 2].replicas[group].disk;

        if (disk == NULL)
            continue;
        memory_disk_inspect(disk, i % 2, &facts);
        uint32_t good = 0, voters = raft_config_voters(&facts.config);

        for (uint32_t k = 0; k < facts.config.count; k++)
            good += is_good(&facts.config.members[k], group, facts.vote.era);
        if (good < voters || (voters < 3 && raft_config_find(&facts.config, &victim->id) != NULL))
            return false;
    }
    return world.profile.destructive;
}

static bool can_lose_node(const struct node *victim)
{
    FOR_ALL_GROUPS (g)
        if (!can_lose(victim, g))
            return false;
    return true;
}

void faults_wipe(struct node *n)
{
    LOG("node %d loses its disk", n->number);
    FOR_ALL_GROUPS (g) {
        ASSERT(n->replicas[g].use == REPLICA_CLOSED);
        memory_disk_free(n->replicas[g].disk);
        n->replicas[g].disk = NULL;
    }
}

void faults_set_broken(uint32_t group, bool broken)
{
    for (uint32_t i = 0; i <= wishes[group].count / 2; i++) {
        struct node *n = wishes[group].nodes[i];

        n->replicas[group].broken = broken;
        worker_kill(worker_owning(n, group), true);
        faults_start_node(n);
    }
}

static void wipe_disk(struct worker *w)
{
    if (!can_lose_node(w->node))
        return;
    kill_node(w);
    faults_wipe(w->node);
    w->node->shards = (struct ring_shards){0};
}

static void replace_node(struct worker *w)
{
    if (!can_lose_node(w->node) || !rings_replace(w->node))
        return;
    faults_kill_node(w->node, chance(50));
    faults_wipe(w->node);
}

static void restore_disk(struct worker *w)
{
    if (!can_lose_node(w->node))
        return;
    kill_node(w);
    faults_wipe(w->node);
    FOR_ALL_GROUPS (g) {
        struct replica *r = &w->node->replicas[g];

        /* It never starts again, so nothing would delete the replica. */
        if (w->node->retired)
            break;
        r->disk = r->backup;
        r->backup = NULL;
        if (r->disk != NULL)
            memory_disk_renew_voter(r->disk);
    }
}

static void back_up(struct worker *w)
{
    FOR_ALL_GROUPS (g) {
        struct replica *r = &w->node->replicas[g];

        memory_disk_free(r->backup);
        r->backup = r->disk != NULL ? memory_disk_backup(r->disk) : NULL;
    }
    world_later(restore_disk, w, duration_ms());
}

static void scrub(struct worker *w)
{
    FOR_ALL_GROUPS (g)
        if (w->node->replicas[g].use == REPLICA_OPEN)
            memory_disk_scrub(w->node->replicas[g].disk);
    worker_disks_changed(w->node);
}

static void damage_rows(struct worker *w)
{
    FOR_ALL_GROUPS (g)
        if (w->node->replicas[g].disk != NULL && can_lose(w->node, g))
            for (uint32_t rows = 1 + below(3); rows > 0; rows--)
                memory_disk_damage(w->node->replicas[g].disk);
    world_later(scrub, w, duration_ms());
}

static void fail_sync(struct worker *w)
{
    FOR_ALL_GROUPS (g)
        if (w->node->replicas[g].use == REPLICA_OPEN && can_lose(w->node, g))
            memory_disk_faults(w->node->replicas[g].disk)->failed = true;
    worker_disks_changed(w->node);
}

static void change_ring(struct worker *w)
{
    if (world.bootstrapped && !w->node->retired)
        rings_change(w->node->side);
}

static void merge_rings(struct worker *unused)
{
    (void)unused;
    rings_merge();
}

static void split_ring(struct worker *unused)
{
    uint32_t sides = below(1u << world.node_count);

    (void)unused;
    if (world.split || !world.bootstrapped || world.dc_count > 0)
        return;
    if (chance(70))
        cut_between(sides, false);
    rings_split(sides);
    world_later(merge_rings, NULL, 2 * duration_ms());
}

static const struct {
    const char *name;
    void (*inject)(struct worker *w);
} kinds[] = {
    /* The first AIMED_KINDS are also aimed. */
    {"killed worker", kill_worker},
    {"power cut", cut_power},
    {"isolation", isolate},
    {"freeze", freeze},
    {"stalled disk", stall_disk},
    {"false link-down notice", report_link_down},
    {"killed node", kill_node},
    {"partition", partition},
    {"power cut of all nodes", cut_all_power},
    {"full disk", fill_disks},
    {"failing allocations", starve},
    {"clock step", step_clock},
    {"planned stop", plan_stop},
    {"another number of workers", change_workers},
    {"wiped disk", wipe_disk},
    {"replaced node", replace_node},
    {"backup, to be restored", back_up},
    {"damaged rows", damage_rows},
    {"damaged rows", damage_rows},
    {"failed sync", fail_sync},
    {"ring change", change_ring},
    {"ring change", change_ring},
    {"split ring", split_ring},
    {"slow or fast disk", toggle_slow_disk},
    {"far or near nodes", toggle_distance},
    {"rollback or upgrade", change_release},
};

#define KINDS       (sizeof kinds / sizeof *kinds)
#define AIMED_KINDS 6

uint32_t faults_choose(void)
{
    uint32_t chosen = (uint32_t)rand_next(world_rand());

    if (chance(30))
        chosen &= (uint32_t)rand_next(world_rand());
    return chosen | 1u << below(AIMED_KINDS);
}

uint32_t faults_named(const char *name)
{
    uint32_t bits = 0;

    for (uint32_t kind = 0; kind < KINDS; kind++)
        bits |= (uint32_t)(strcmp(kinds[kind].name, name) == 0) << kind;
    ASSERT(bits != 0);
    return bits;
}

static void inject(uint32_t among, struct worker *w)
{
    uint32_t kind = below(among);

    while (!(world.profile.faults >> kind & 1))
        kind = below(among);
    LOG("fault at %d.%u: %s", w->node->number, w->index, kinds[kind].name);
    kinds[kind].inject(w);
}

static struct worker *choose_victim(void)
{
    struct node *victim = &world.nodes[below((uint64_t)world.node_count)];
    uint32_t group = world.shard_bits > 0 ? world_any_shard() : below(world_groups_end());
    struct group_status status;

    if (chance(50)) {
        FOR_NODES (n) {
            worker_status(n, group, &status);
            if (status.state == GROUP_LEADER)
                return worker_owning(n, group);
        }
    }
    while (!rings_has(victim))
        victim = &world.nodes[below((uint64_t)world.node_count)];
    return &victim->workers[below(victim->worker_count)];
}

static void inject_next(struct worker *unused)
{
    (void)unused;
    world_later(inject_next, NULL, below(2 * (uint64_t)world.profile.fault_ms));
    inject(KINDS, choose_victim());
}

void faults_start(void)
{
    world.chaos = true;
    world_later(inject_next, NULL, below(500));
    if (world.dc_count > 0)
        datacenters_start_faults();
    FOR_NODES (n)
        worker_disks_changed(n);
}

static void hit(struct worker *w)
{
    inject(AIMED_KINDS, w);
}

void faults_aim(struct worker *w)
{
    if (world.chaos && chance(world.profile.aimed))
        world_later(hit, w, below(chance(50) ? 3 : 20));
}

void faults_heal(void)
{
    LOG("healing");
    world.chaos = false;
    world.round_trip_ms = 0;
    FOR_NODES (n)
        n->old = false;
    memset(world.cut, 0, sizeof world.cut);
    rings_settle();
    FOR_NODES (n) {
        if (n->stopping)
            faults_kill_node(n, true);
        worker_revive_lost(n, false);
        n->starving = false;
        n->skew_ms = 0;
        n->slow_disk_ms = 0;
        n->loss = 0;
        n->disk_faults = (struct memory_disk_faults){0};
        FOR_ALL_GROUPS (g)
            if (n->replicas[g].disk != NULL)
                memory_disk_scrub(n->replicas[g].disk);
        worker_disks_changed(n);
        faults_start_node(n);
    }
}
