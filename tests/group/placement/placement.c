/* The checkers and drills of placement across data centres. Each drill begins and ends with a healthy cluster whose groups
 * are where they should be, and with paused clients. */
#include "tests/group/placement/datacenters.h"

#define LIMIT_MS 20000
#define QUIET_MS (15 * (uint64_t)ELECTION_MS) /* outlasts a failover to another data centre */

static uint32_t voters_in(uint32_t group, int dc)
{
    uint32_t voters = 0;

    for (uint32_t i = 0; i < wishes[group].count; i++)
        voters += wishes[group].nodes[i]->side == dc;
    return voters;
}

static bool survives(uint32_t group, int dc)
{
    return 2 * voters_in(group, dc) < wishes[group].count;
}

static bool should_survive_any_dc(uint32_t group)
{
    return world.placement[group % LIMIT_DATABASES].survive == RING_SURVIVE_DATACENTER &&
           __builtin_popcount(datacenters_active()) >= 3;
}

static void check_wish(uint32_t group)
{
    const struct ring_placement *p = &world.placement[group % LIMIT_DATABASES];
    const struct wish *wish = &wishes[group];
    int home = wish->nodes[0]->side;

    if (home != p->home && (datacenters_active() >> p->home & 1))
        world_fail("placement: group %u is to be led from DC %d", group, home);
    FOR_DCS(dc)
    {
        uint32_t voters = voters_in(group, dc), learners = 0;
        bool is_active = datacenters_active() >> dc & 1;

        for (uint32_t i = wish->count; i < wish->count + wish->learners; i++)
            learners += wish->nodes[i]->side == dc;
        if (voters > 0 && (!is_active || (p->survive == RING_SURVIVE_ZONE && dc != home)))
            world_fail("placement: group %u is to have a voter in DC %u", group, dc);
        if (should_survive_any_dc(group) && !survives(group, dc))
            world_fail("placement: group %u would not survive DC %u", group, dc);
        if (learners !=
            ((p->replicas_in >> dc & 1) && voters == 0 && world.dcs[dc].state <= DATACENTER_ACTIVE))
            world_fail("placement: group %u is to have %u non-voting replicas in DC %u", group,
                       learners, dc);
    }
}

void placement_check_wishes(void)
{
    FOR_ALL_GROUPS (g) {
        check_wish(g);
        FOR_NODES (n) {
            struct wish other;

            if (!rings_has(n))
                continue;
            rings_wish(n, g, &other);
            if (other.count != wishes[g].count ||
                memcmp(other.nodes, wishes[g].nodes, other.count * sizeof(struct node *)) != 0)
                world_fail("placement: node %d wants other voters for group %u", n->number, g);
        }
    }
}

/* NULL if no replica serves. */
static struct node *find_leader(uint32_t group, struct group_status *out)
{
    FOR_NODES (n) {
        worker_status(n, group, out);
        if (out->serving)
            return n;
    }
    return NULL;
}

static bool has_diverged(void)
{
    return !progress_converged();
}

static void settle(void)
{
    world.errors_forbidden = false;
    memset(world.excused_dcs, 0, sizeof world.excused_dcs);
    progress_heal();
    progress_pause_clients();
    /* A group whose members keep changing also passes through the wanted ones. */
    if (world_run_until(has_diverged, 5 * (uint64_t)ELECTION_MS))
        world_fail("placement: a group leaves its place without a reason");
}

/* With a tiny deduplication table, a leader forgets sessions and reports unknown outcomes. */
static void run_without_errors(void)
{
    worker_set_timeouts(LONG_TIMEOUT_MS);
    world.errors_forbidden = world.profile.sessions == 0;
    world.clients_run = true;
    world_run(100 + below(200));
}

/* Moves. */

static void check_no_dc_has_majority(uint32_t group)
{
    uint32_t voters[LIMIT_DATACENTERS] = {0}, all = 0;
    struct group_status s;

    if (find_leader(group, &s) == NULL)
        return;
    for (uint32_t i = 0; i < s.member_count; i++) {
        voters[node_of(&s.members[i].node)->side] += !s.members[i].learner;
        all += !s.members[i].learner;
    }
    FOR_DCS(dc)
    if (2 * voters[dc] > all)
        world_fail("placement: DC %u has %u of the %u voters of group %u during a move", dc,
                   voters[dc], all, group);
}

/* The data centres from which a forced recovery would bring back the entries up to this one. */
static uint32_t dcs_with_copy(uint32_t group, uint64_t index)
{
    struct group_status s;
    uint32_t dcs = 0;

    FOR_NODES (n) {
        worker_status(n, group, &s);
        dcs |= (uint32_t)(s.recoverable && s.last_index >= index) << n->side;
    }
    return dcs;
}

/* Of each group, at the start of the move. */
static struct {
    uint64_t commit;
    uint32_t dcs;
} copies[GROUPS];

/* A data centre loses its copy only if it is to have none, and only after all that are to have one have it. */
static void check_copies_stay(uint32_t group)
{
    uint32_t now = dcs_with_copy(group, copies[group].commit), wanted = 0;

    for (uint32_t i = 0; i < wishes[group].count + wishes[group].learners; i++)
        wanted |= 1u << wishes[group].nodes[i]->side;
    if ((copies[group].dcs & ~now) != 0 && (wanted & ~now) != 0)
        world_fail("placement: group %u moves from DCs 0x%x to 0x%x, and has copies only in 0x%x",
                   group, copies[group].dcs, wanted, now);
}

/* The databases get other homes, or a data centre gets other nodes. */
static void start_move(void)
{
    struct group_status s;

    FOR_ALL_GROUPS (g) {
        copies[g].commit = find_leader(g, &s) != NULL ? s.commit : 1;
        copies[g].dcs = dcs_with_copy(g, copies[g].commit);
    }
    if (chance(50))
        for (uint32_t database = 0; database < world.groups.databases; database++)
            datacenters_place_any(database);
    else
        rings_renew(datacenters_any_of(datacenters_active()));
    progress_take_wishes();
}

/* The nodes that are to get non-voting replicas are cut off, so the old copies have no successors. */
static void drill_stalled_move(void)
{
    start_move();
    FOR_ALL_GROUPS (g)
        for (uint32_t i = 0; i < wishes[g].learners; i++) {
            const struct node *successor = wishes[g].nodes[wishes[g].count + i];

            FOR_NODES (n)
                if (n != successor && successor->replicas[g].disk == NULL)
                    world.cut[n->number][successor->number] =
                        world.cut[successor->number][n->number] = true;
        }
    world_run(2 * QUIET_MS);
    FOR_ALL_GROUPS (g)
        check_copies_stay(g);
    settle();
}

/* No client sees an error. */
static void drill_move(void)
{
    bool stretched[GROUPS];

    FOR_ALL_GROUPS (g)
        stretched[g] = should_survive_any_dc(g);
    run_without_errors();
    start_move();
    /* Until then, leaders may follow the old placement. */
    for (uint64_t end_ms = world.now_ms + LIMIT_MS; world.now_ms < end_ms && !progress_converged();
         world_run(5))
        FOR_ALL_GROUPS (g) {
            check_copies_stay(g);
            if (stretched[g] && should_survive_any_dc(g))
                check_no_dc_has_majority(g);
        }
    progress_pause_clients();
    settle();
}

void placement_drill_moves(void)
{
    drill_move();
    drill_stalled_move();
}

/* Cuts. */

/* A client needs a majority on its side of the cut. */
static void excuse_minorities(uint8_t dc)
{
    FOR_ALL_GROUPS (g) {
        if (2 * voters_in(g, dc) <= wishes[g].count)
            world.excused_dcs[g] |= 1u << dc;
        if (!survives(g, dc))
            world.excused_dcs[g] |= (uint8_t) ~(1u << dc);
    }
}

static void check_voters_stay(uint32_t group)
{
    struct group_status s;

    if (find_leader(group, &s) != NULL &&
        s.member_count != wishes[group].count + wishes[group].learners)
        world_fail("placement: a cut has changed the members of group %u", group);
}

/* A data centre is cut off. Each side serves the databases of which it has a majority, and refuses the others in time. */
static void drill_cut(void)
{
    uint8_t dc = datacenters_any_of(datacenters_active());

    run_without_errors();
    LOG("drill: DC %u is cut off", dc);
    excuse_minorities(dc);
    datacenters_cut(1u << dc, UINT32_MAX);
    rings_gossip();
    world_run(QUIET_MS);
    progress_pause_clients();
    FOR_ALL_GROUPS (g)
        check_voters_stay(g);
    settle();
}

/* Messages between the data centres stop for a moment, as they do after a lost packet. That deposes no leader. */
void placement_drill_hiccup(void)
{
    uint64_t terms[GROUPS];
    struct group_status s;

    FOR_ALL_GROUPS (g)
        terms[g] = find_leader(g, &s) != NULL ? s.term : 0;
    datacenters_cut(UINT32_MAX, UINT32_MAX);
    world_run(2 * (uint64_t)ELECTION_MS);
    memset(world.cut, 0, sizeof world.cut);
    world_run(5 * (uint64_t)ELECTION_MS);
    FOR_ALL_GROUPS (g)
        if (find_leader(g, &s) == NULL || s.term != terms[g])
            world_fail("stability: a pause between the DCs deposes the leader of group %u", g);
}

/* The preferred leader stays down. */

static uint32_t failing_group;

static bool is_led_from_home(void)
{
    struct group_status s;
    const struct node *leader = find_leader(failing_group, &s);

    return leader != NULL && leader->side == wishes[failing_group].nodes[0]->side;
}

static void drill_preferred_leader(void)
{
    uint32_t g = failing_group = world.shard_bits > 0 ? world_any_shard() : world_any_group();

    if (wishes[g].count < 3 || voters_in(g, wishes[g].nodes[0]->side) < 2)
        return;
    LOG("drill: the home of group %u fails, and returns without its leader", g);
    datacenters_kill((uint8_t)wishes[g].nodes[0]->side, chance(50));
    world_run(QUIET_MS);
    FOR_NODES (n)
        if (n != wishes[g].nodes[0])
            faults_start_node(n);
    progress_await(is_led_from_home, "leadership does not return home");
    settle();
}

/* The loss of a data centre. */

/* From the most advanced replica, which may be a non-voting or an empty one. */
static void recover(uint32_t group)
{
    struct group_status s, best = {0};
    struct node *survivor = NULL;

    FOR_NODES (n) {
        worker_status(n, group, &s);
        if (s.recoverable && (survivor == NULL || s.last_term > best.last_term ||
                              (s.last_term == best.last_term && s.last_index > best.last_index))) {
            best = s;
            survivor = n;
        }
    }
    if (survivor == NULL)
        world_fail("progress: no replica can recover group %u", group);
    disaster_force_recover(group, survivor);
}

static bool all_survive(uint8_t dc)
{
    FOR_ALL_GROUPS (g)
        if (!survives(g, dc))
            return false;
    return true;
}

/* A home is destroyed, and then removed by force. The groups that survive it lose nothing, and show no error. */
static void drill_destruction(void)
{
    bool lost[GROUPS];

    /* Only some checkers can bear a forced recovery. */
    if (!world.profile.disaster) {
        for (uint32_t database = 0; database < world.groups.databases; database++)
            datacenters_place(database, RING_SURVIVE_DATACENTER);
        settle();
    }
    uint8_t dc = (uint8_t)wishes[world.shard_bits > 0 ? world_any_shard() : world_any_group()]
                     .nodes[0]
                     ->side;

    if (!world.profile.disaster && !all_survive(dc))
        return;
    run_without_errors();
    LOG("drill: DC %u is destroyed", dc);
    excuse_minorities(dc);
    datacenters_kill(dc, chance(30));
    world_run(QUIET_MS);
    FOR_ALL_GROUPS (g)
        lost[g] = !survives(g, dc);
    datacenters_end(dc, DATACENTER_REMOVED);
    world_run(2 * (uint64_t)ELECTION_MS);
    FOR_ALL_GROUPS (g)
        if (lost[g])
            recover(g);
    progress_pause_clients();
    settle();
}

/* A client of each data centre writes to each database. */
static void check_service(void)
{
    worker_set_timeouts(LONG_TIMEOUT_MS);
    world.errors_forbidden = world.profile.sessions == 0;
    FOR_DCS(dc)
    {
        if (world.dcs[dc].state >= DATACENTER_LEFT)
            continue;
        FOR_GROUPS (g) {
            clients_run_script(world.nodes[world.rings[dc].members[0]].workers, g);
            progress_pause_clients();
        }
    }
    world.errors_forbidden = false;
}

void placement_drill(void)
{
    static void (*const drills[])(void) = {drill_move, drill_stalled_move, drill_cut,
                                           placement_drill_hiccup, drill_preferred_leader};

    progress_pause_clients();
    datacenters_finish_leaving();
    settle();
    for (size_t i = 0; i < sizeof drills / sizeof *drills; i++)
        if (chance(50))
            drills[i]();
    if (chance(60))
        drill_destruction();
    check_service();
}
