/* The faults. Each run uses a random subset of the kinds. Half of the faults hit a leader, and some
 * are aimed at a node just after an election, a vote, a membership change or a snapshot's start. */
#define RANDOM_STREAM RANDOM_FAULTS
#include "tests/raft/sim.h"

static uint64_t duration_ms(void)
{
    static const uint64_t longest_ms[] = {20, 150, 600, 1500};

    return 1 + below(longest_ms[below(4)]);
}

static void notify_link_down(const struct node *about, const struct node *at)
{
    if (about != at)
        event_add(EVENT_LINK_DOWN, at->number, 1 + below(3))->from = about->number;
}

void fault_kill(struct node *n, bool noticed)
{
    node_stop(n);
    FOR_NODES (other)
        if (noticed)
            notify_link_down(n, other);
}

void fault_isolate(const struct node *n, bool inbound, bool outbound)
{
    for (int i = 0; i < NODES; i++) {
        world.cut[i][n->number] |= inbound;
        world.cut[n->number][i] |= outbound;
    }
}

static void kill_process(struct node *n)
{
    fault_kill(n, chance(60));
    event_add(EVENT_START, n->number, duration_ms());
}

static void cut_power(struct node *n)
{
    kill_process(n);
    disk_power_cut(&n->disk);
    if (COORD_BUG(RAFT_POWER_CUT_RENEWS_ID) && n->disk.durable.exists)
        disk_renew_voter(&n->disk);
}

static void cut_all_power(struct node *unused)
{
    (void)unused;
    FOR_NODES (n)
        cut_power(n);
}

static void freeze(struct node *n)
{
    n->frozen_until_ms = world.now_ms + duration_ms();
}

static void isolate(struct node *n)
{
    uint64_t directions = chance(60) ? 3 : 1 + below(2);

    fault_isolate(n, directions & 1, directions & 2);
    if (chance(50))
        FOR_NODES (other)
            notify_link_down(n, other);
    event_add(EVENT_MEND_LINKS, 0, duration_ms());
}

static void partition(struct node *unused)
{
    uint64_t side = below(1 << NODES);
    bool ragged = chance(30);

    (void)unused;
    for (int a = 0; a < NODES; a++)
        for (int b = 0; b < NODES; b++)
            world.cut[a][b] = ragged ? chance(30) : (side >> a & 1) != (side >> b & 1);
    event_add(EVENT_MEND_LINKS, 0, 2 * duration_ms());
}

static void false_link_down(struct node *n)
{
    FOR_NODES (other)
        if (chance(70))
            notify_link_down(n, other);
}

static void stall_disk(struct node *n)
{
    n->disk.stalled_until_ms = world.now_ms + duration_ms();
}

static void fill_disk(struct node *n)
{
    n->disk.full_until_ms = world.now_ms + duration_ms();
}

static void toggle_slow_disk(struct node *n)
{
    n->disk.slow_ms = n->disk.slow_ms > 0 ? 0 : duration_ms();
}

static void toggle_distance(struct node *unused)
{
    (void)unused;
    world.round_trip_ms = world.round_trip_ms > 0 ? 0 : below(500);
}

static void step_clock(struct node *n)
{
    n->skew_ms = (int64_t)below(20000) - 10000;
}

static void toggle_unfit(struct node *n)
{
    n->unfit = !n->unfit;
    if (n->raft != NULL)
        raft_set_unfit(n->raft, n->unfit);
}

static void transfer(struct node *n)
{
    if (n->raft != NULL)
        raft_transfer(n->raft, &world.nodes[below(NODES)].id);
}

/* Would every configuration in use keep a majority of good replicas without this node's? */
static bool expendable(const struct node *victim)
{
    FOR_NODES (n) {
        const struct image *image = &n->disk.cached;
        const struct raft_config *config = image_config(image);
        const struct raft_member *member = raft_config_find(config, &victim->id);
        uint32_t good = 0;

        for (uint32_t i = 0; i < config->count; i++) {
            const struct raft_member *m = &config->members[i];

            good += m != member && !m->learner && member_intact(m, image->era) &&
                    !node_of(&m->node)->disk.cached.state.damaged;
        }
        if (member != NULL && good <= raft_config_voters(config) / 2)
            return world.profile.reckless;
    }
    return true;
}

static void wipe_disk(struct node *n)
{
    struct raft_stored again;

    if (!expendable(n))
        return;
    world.losses++;
    kill_process(n);
    disk_format(&n->disk, NULL);
    for (uint32_t i = 0; i < world.initial_count && COORD_BUG(RAFT_BOOTSTRAPPED_AGAIN); i++)
        if (node_id_equal(&world.initial_voters[i].node, &n->id) &&
            raft_bootstrap(world.initial_voters, world.initial_count, world.initial_voters[i].voter,
                           &again) == 0)
            disk_format(&n->disk, &again);
}

static void restore_disk(struct node *n)
{
    struct disk *d = &n->disk;

    if (!d->backup.exists || !expendable(n)) {
        FOR_NODES (each)
            image_copy(&each->disk.backup, &each->disk.durable);
        return;
    }
    world.losses++;
    kill_process(n);
    d->queued = 0;
    image_copy(&d->durable, &d->backup);
    image_copy(&d->cached, &d->backup);
    if (!COORD_BUG(RAFT_RESTORED_KEEPS_ID))
        disk_renew_voter(d);
}

void fault_damage_state(struct node *n)
{
    if (n->raft == NULL || n->disk.cached.last == 0 || !expendable(n))
        return;
    world.losses++;
    n->state.damaged = true;
    memset(n->state.rows, 0xdd, sizeof n->state.rows);
    disk_write(&n->disk, &(struct write){WRITE_STATE, .state = n->state});
    raft_state_damaged(n->raft);
}

void fault_choose_wanted(void)
{
    static const uint32_t sizes[] = {1, 2, 3, 3, 3, 3, 4, 5};
    struct node_id all[NODES];

    for (int i = 0; i < NODES; i++)
        all[i] = world.nodes[i].id;
    world.wanted_count = sizes[below(sizeof sizes / sizeof *sizes)];
    for (uint32_t i = 0; i < world.wanted_count; i++) {
        uint64_t pick = i + below(NODES - i);

        world.wanted[i] = all[pick];
        all[pick] = all[i];
    }
}

/* Some nodes learn of the new ring late or not at all, as in a split ring. */
static void change_ring(struct node *unused)
{
    (void)unused;
    fault_choose_wanted();
    FOR_NODES (n)
        if (chance(90))
            event_add(EVENT_WANT, n->number, below(100));
}

static bool more_advanced(const struct raft_status *a, const struct raft_status *b)
{
    if (a->vote.era != b->vote.era)
        return a->vote.era > b->vote.era;
    return a->last_term != b->last_term ? a->last_term > b->last_term
                                        : a->last_index > b->last_index;
}

bool fault_force_recover(void)
{
    struct node *survivor = NULL;
    struct raft_status best = {0}, s;

    FOR_NODES (n) {
        if (n->raft == NULL || n->frozen_until_ms > world.now_ms)
            continue;
        raft_status(n->raft, &s);
        if (s.recoverable && s.last_index > 0 && more_advanced(&s, &best)) {
            survivor = n;
            best = s;
        }
    }
    if (survivor == NULL)
        return false;
    node_set_clock(survivor);
    survivor->recovering = true;
    int err = raft_force_recover(survivor->raft, ++world.era_number);

    survivor->recovering = false;
    trace("node %d is forced into era %u: %s", survivor->number, world.era_number, err_name(err));
    if (err != 0)
        return false;
    world.losses++;
    world.totals.recoveries++;
    check_new_era(survivor, &best);
    node_step(survivor);
    return true;
}

/* Harsher than the contract: the members of the old era keep running. */
static void force_recover(struct node *unused)
{
    (void)unused;
    if (world.era_number < ERAS_MAX / 2 && chance(25))
        fault_force_recover();
}

static const struct {
    const char *name;
    void (*inject)(struct node *n);
} kinds[] = {
    /* The first AIMED_KINDS are also aimed. */
    {"kill", kill_process},
    {"power cut", cut_power},
    {"isolation", isolate},
    {"freeze", freeze},
    {"stalled disk", stall_disk},
    {"false link-down notice", false_link_down},
    {"power cut of all nodes", cut_all_power},
    {"partition", partition},
    {"full disk", fill_disk},
    {"clock step", step_clock},
    {"unfit or fit again", toggle_unfit},
    {"leadership transfer", transfer},
    {"wiped disk", wipe_disk},
    {"backup or restore", restore_disk},
    {"damaged state", fault_damage_state},
    {"ring change", change_ring},
    {"ring change", change_ring},
    {"forced recovery", force_recover},
    {"slow or fast disk", toggle_slow_disk},
    {"far or near nodes", toggle_distance},
};

#define KINDS       (sizeof kinds / sizeof *kinds)
#define AIMED_KINDS 6

static void inject(size_t kind, struct node *n)
{
    trace("fault at node %d: %s", n->number, kinds[kind].name);
    world.totals.faults++;
    kinds[kind].inject(n);
    check_durable();
}

void fault_inject(void)
{
    struct node *victim = &world.nodes[below(NODES)];
    size_t kind;

    if (chance(50))
        FOR_NODES (n)
            if (n->raft != NULL && raft_leading_term(n->raft) != 0)
                victim = n;
    do
        kind = below(KINDS);
    while (!(world.profile.faults >> kind & 1));
    inject(kind, victim);
}

void fault_aim(const struct node *n)
{
    if (world.chaos && chance(world.profile.aimed))
        event_add(EVENT_AIMED_FAULT, n->number, below(chance(50) ? 3 : 20));
}

void fault_hit(struct node *n)
{
    inject(below(AIMED_KINDS), n);
}

void fault_end_slowness(void)
{
    world.round_trip_ms = 0;
    FOR_NODES (n)
        n->disk.slow_ms = 0;
}

void fault_heal(void)
{
    fault_end_slowness();
    world.chaos = false;
    memset(world.cut, 0, sizeof world.cut);
    FOR_NODES (n) {
        n->disk.full_until_ms = 0;
        if (n->unfit)
            toggle_unfit(n);
        node_take_wanted(n);
        node_start(n);
    }
}
