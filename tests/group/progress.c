/* The checkers of progress: after healing, each group reaches its wanted members, serves, and comes to rest. */
#include "tests/group/world.h"

#define HEALING_MS   20000
#define DELAY_MAX_MS 1600 /* no message is on its way for longer, and no worker is frozen */

struct wish wishes[GROUPS];

void progress_take_wishes(void)
{
    int side = 0;

    while (world.dcs[side].state >= DATACENTER_LEFT)
        side++;
    FOR_ALL_GROUPS (g)
        rings_wish(&world.nodes[world.rings[side].members[0]], g, &wishes[g]);
    if (world.dc_count > 0)
        placement_check_wishes();
}

static uint32_t replicas_of(uint32_t group)
{
    return wishes[group].count + wishes[group].learners;
}

/* Its place among the wanted nodes, or their number. */
static uint32_t place_of(uint32_t group, const struct node *n)
{
    uint32_t i = 0;

    while (i < replicas_of(group) && wishes[group].nodes[i] != n)
        i++;
    return i;
}

bool progress_is_wanted(uint32_t group, const struct node *n)
{
    return place_of(group, n) < replicas_of(group);
}

static void log_replicas(void)
{
    struct group_status s;

    FOR_ALL_GROUPS (g) {
        FOR_NODES (n) {
            worker_status(n, g, &s);
            if (s.state != GROUP_ABSENT || progress_is_wanted(g, n))
                LOG("group %u on node %d: %s, state %u, condition %u, voter %lx, era %u, term %lu, "
                    "last %lu, commit %lu, applied %lu, expiring %lu",
                    g, n->number,
                    n == wishes[g].nodes[0]    ? "preferred"
                    : progress_is_wanted(g, n) ? "wanted"
                                               : "unwanted",
                    s.state, s.condition, s.voter, s.era, s.term, s.last_index, s.commit, s.applied,
                    s.expiring);
            for (uint32_t i = 0; i < s.member_count; i++)
                LOG("    %s %lx on node %d", s.members[i].learner ? "learner" : "voter",
                    s.members[i].voter, node_of(&s.members[i].node)->number);
        }
    }
}

/* Transactions that queue for one key take several round trips between the data centres each. */
uint64_t progress_patience_ms(void)
{
    return HEALING_MS + 250 * world.distance_ms;
}

void progress_await(bool (*reached)(void), const char *failure)
{
    if (world_run_until(reached, progress_patience_ms()))
        return;
    log_replicas();
    txn_steps_count_owners(true);
    world_fail("progress: %s", failure);
}

/* The preferred node leads exactly the wanted members, and all other replicas are deleted. */
static bool group_converged(uint32_t group)
{
    struct group_status leader, s;

    worker_status(wishes[group].nodes[0], group, &leader);
    if (!leader.serving || leader.member_count != replicas_of(group))
        return false;
    for (uint32_t i = 0; i < leader.member_count; i++) {
        struct node *n = node_of(&leader.members[i].node);

        worker_status(n, group, &s);
        if (!progress_is_wanted(group, n) ||
            leader.members[i].learner != (place_of(group, n) >= wishes[group].count) ||
            s.state < GROUP_FOLLOWER || s.voter != leader.members[i].voter ||
            s.term != leader.term || s.condition != 0)
            return false;
    }
    FOR_NODES (n)
        if (!progress_is_wanted(group, n) && n->replicas[group].disk != NULL)
            return false;
    return true;
}

bool progress_converged(void)
{
    FOR_ALL_GROUPS (g)
        if (!group_converged(g))
            return false;
    return true;
}

static bool all_serve(void)
{
    FOR_GROUPS (g)
        if (world.writes[g] == 0 || world.reads[g] == 0)
            return false;
    return true;
}

void progress_await_service(void)
{
    memset(world.writes, 0, sizeof world.writes);
    memset(world.reads, 0, sizeof world.reads);
    progress_await(all_serve, "a database does not answer both reads and writes");
}

static uint32_t unanswered;

static bool has_answered_one(void)
{
    return txn_clients_unanswered() < unanswered;
}

/* A connection's transactions run one after the other, so each gets the whole patience. */
void progress_pause_clients(void)
{
    world.clients_run = false;
    progress_await(clients_idle, "a request gets no reply");
    while ((unanswered = txn_clients_unanswered()) > 0)
        progress_await(has_answered_one, "a request to the sharded database gets no reply");
}

/* With tiny batches, a replica needs a sync for each entry, so it may catch up only after the writes. */
void progress_converge_under_load(const char *failure)
{
    if (world.profile.batch_bytes == 1 && !world_run_until(progress_converged, HEALING_MS))
        world.clients_run = world.coordinating = false;
    progress_await(progress_converged, failure);
    progress_pause_clients();
}

/* Afterwards nothing of the chaos is left: no message, no frozen worker and no request. */
void progress_heal(void)
{
    faults_heal();
    progress_take_wishes();
    world_run(300);
    if (world.shard_bits > 0)
        sharding_finish();
    progress_converge_under_load("the groups have not reached the wanted members after healing");
    world_run(DELAY_MAX_MS);
    progress_await(progress_converged, "the groups have left the wanted members again");
    world.clients_run = true;
}

/* All keys with a TTL have expired, and all replicas have applied the whole log. */
static bool at_rest(void)
{
    struct group_status leader, s;

    FOR_ALL_GROUPS (g) {
        worker_status(wishes[g].nodes[0], g, &leader);
        for (uint32_t i = 0; i < replicas_of(g); i++) {
            worker_status(wishes[g].nodes[i], g, &s);
            if (s.applied != leader.last_index || s.expiring > 0)
                return false;
        }
    }
    return progress_converged();
}

void progress_check_replicas(void)
{
    progress_await(at_rest, "keys do not expire, or a replica does not catch up");
    FOR_ALL_GROUPS (g) {
        uint64_t applied,
            digest = memory_disk_digest(wishes[g].nodes[0]->replicas[g].disk, &applied);

        for (uint32_t i = 1; i < replicas_of(g); i++)
            if (memory_disk_digest(wishes[g].nodes[i]->replicas[g].disk, &applied) != digest)
                world_fail("equal replicas: node %d has other rows of group %u than its leader",
                           wishes[g].nodes[i]->number, g);
    }
    world.errors_forbidden = true;
    world.excused = NULL;
    FOR_GROUPS (g) {
        clients_read_all(wishes[world_any_group()].nodes[0]->workers, g);
        progress_pause_clients();
    }
}
