/* A leader's node is up, but has a bad disk or bad links. The real detectors judge it (tests/sim/detectors.h). Afterwards
 * the clients of all healthy nodes must succeed, all must name one healthy master, and no leader may change again. */
#include "tests/group/world.h"

#include "core/sentinel/sentinel_choice.h"
#include "tests/sim/detectors.h"

#define SETTLING_MS 15000
#define STEADY_MS   3000

static struct {
    struct detectors *detectors;
    struct node *nodes[NODES];   /* by their number there */
    struct node *victim, *other; /* `other` is the far end of a broken link, or NULL */
} drill;

static void run(uint64_t ms)
{
    for (uint64_t end_ms = world.now_ms + ms; world.now_ms < end_ms; world_run(DEGRADED_TICK_MS)) {
        if (!detectors_run(drill.detectors, DEGRADED_TICK_MS))
            continue;
        for (unsigned at = 0; at < drill.detectors->count; at++)
            for (unsigned of = 0; of < drill.detectors->count; of++)
                drill.nodes[at]->degraded[drill.nodes[of]->number] =
                    (uint8_t)detectors_cause(drill.detectors, at, of);
        rings_gossip();
    }
}

static void await(bool (*reached)(void), const char *failure)
{
    for (uint64_t end_ms = world.now_ms + SETTLING_MS; !reached(); run(DEGRADED_TICK_MS))
        if (world.now_ms >= end_ms)
            world_fail("progress: %s", failure);
}

static bool is_affected(const struct node *n)
{
    return n == drill.victim || n == drill.other;
}

/* 0 unless a healthy node leads, and that is the preferred leader if it is healthy. */
static uint64_t settled_term(uint32_t group)
{
    const struct wish *wish = &wishes[group];
    struct group_status s;

    for (uint32_t i = 0; i < (is_affected(wish->nodes[0]) ? wish->count : 1); i++) {
        worker_status(wish->nodes[i], group, &s);
        if (s.serving && !is_affected(wish->nodes[i]))
            return s.term;
    }
    return 0;
}

static bool is_settled(void)
{
    for (unsigned at = 0; at < drill.detectors->count; at++)
        FOR_NODES (n)
            if ((drill.nodes[at]->degraded[n->number] != DEGRADED_NO) != is_affected(n))
                return false;
    FOR_ALL_GROUPS (g)
        if (settled_term(g) == 0)
            return false;
    return true;
}

static bool are_clients_idle(void)
{
    return clients_idle() && txn_clients_idle();
}

/* With a group, the master is its leader. This is the choice without one. */
static struct node *master_at(const struct node *n, uint32_t group)
{
    const struct publication *ring = n->workers[0].ring;
    struct sentinel_facts f = {.view = &ring->view};

    f.replica_count = group_place_leader_first(f.view, &ring->index, group_id(group), f.replicas);
    for (uint16_t i = 0; i < f.view->member_count; i++)
        f.reach[i] = world.cut[n->number][node_of(&f.view->members[i].id)->number]
                         ? SENTINEL_DOWN
                         : SENTINEL_ACTIVE;
    struct sentinel_choice choice = sentinel_choice_make(&f);

    return choice.verdict == SENTINEL_CONFIRMED ? node_of(&f.view->members[choice.master].id)
                                                : NULL;
}

static void check_steady_service(uint32_t group)
{
    uint64_t terms[GROUPS] = {0};

    FOR_ALL_GROUPS (g)
        terms[g] = settled_term(g);
    /* With a tiny deduplication table, a leader forgets sessions and reports unknown outcomes. */
    world.errors_forbidden = world.profile.sessions == 0;
    world.clients_run = true;
    run(STEADY_MS);
    world.clients_run = false;
    await(are_clients_idle, "a request gets no reply beside a degraded node");
    world.errors_forbidden = false;
    FOR_ALL_GROUPS (g)
        if (settled_term(g) != terms[g])
            world_fail("stability: group %u changes its leader while a fault stays the same", g);
    struct node *master = master_at(drill.victim, group);

    for (unsigned i = 0; i < drill.detectors->count; i++)
        if (master == NULL || is_affected(master) || master_at(drill.nodes[i], group) != master)
            world_fail("sentinel: the nodes do not name one healthy master");
}

static void inject(enum gray_fault fault, unsigned victim, unsigned other)
{
    struct node *n = drill.victim = drill.nodes[victim];

    LOG("gray fault %u at node %d, toward node %d", fault, n->number, drill.nodes[other]->number);
    detectors_inject(drill.detectors, fault, victim, other);
    n->disk_faults.stalled = fault == GRAY_HUNG_DISK;
    n->slow_disk_ms = fault == GRAY_SLOW_DISK ? GRAY_SYNC_MS : 0;
    n->loss = fault == GRAY_LOSS ? GRAY_LOSS_PERCENT : 0;
    worker_disks_changed(n);
    world.excused = fault == GRAY_LOSS ? n : NULL;
    if (fault < GRAY_BROKEN_LINK)
        return;
    drill.other = drill.nodes[other];
    world.cut[n->number][drill.other->number] = true;
    world.cut[drill.other->number][n->number] = fault == GRAY_BROKEN_LINK;
}

void degraded_drill(uint32_t group)
{
    const struct ring *ring = &world.rings[wishes[group].nodes[0]->side];
    unsigned count = 0, leader = 0;

    /* With tiny batches, a follower that lags needs a sync for each entry. */
    if (wishes[group].count < 3 || world.profile.batch_bytes == 1 || world.many_groups)
        return;
    for (unsigned i = 0; i < ring->count; i++) {
        if (&world.nodes[ring->members[i]] == wishes[group].nodes[0])
            leader = count;
        if (!ring->left[i])
            drill.nodes[count++] = &world.nodes[ring->members[i]];
    }
    ASSERT(count >= 3);
    drill.detectors = detectors_new(count, world.seed);
    detectors_run(drill.detectors, 1000);
    enum gray_fault fault = below(GRAY_FAULTS);
    unsigned other = (leader + 1 + below(count - 1)) % count;
    bool inbound = fault == GRAY_ONE_WAY_LINK && chance(50);

    /* A request across shards may also wait for locks. */
    worker_set_timeouts(world.shard_bits > 0 ? 2 * LONG_TIMEOUT_MS : LONG_TIMEOUT_MS);
    world.errors_forbidden = false;
    world.clients_run = true;
    inject(fault, inbound ? other : leader, inbound ? leader : other);
    await(is_settled, "a degraded node keeps leading");
    world.clients_run = false;
    await(are_clients_idle, "a request gets no reply after its leader was degraded");
    check_steady_service(group);

    drill.victim = drill.other = world.excused = NULL;
    detectors_heal(drill.detectors);
    faults_heal();
    await(is_settled, "a node does not lead again after its fault has ended");
    detectors_free(drill.detectors);
    progress_await(progress_converged, "a replica does not catch up after its fault has ended");
}
