/* The drill of a failover: a database's home falls silent, a standby takes over, and the home returns. Two histories are alive
 * meanwhile, which the other checkers cannot bear. So this drill ends a run, and has its own clients and gossip.
 *
 * A write appends its name to one key, or to all keys in one transaction. The final values show which writes the database has. */
#include "tests/group/placement/datacenters.h"

#include "core/linearizable/group/group_failover.h"
#include "core/linearizable/shard/shard_client.h"
#include "tests/group/sharded.h"

#include <stdio.h>

#define NAMES      "UVWXYZ" /* one letter for each key */
#define ALL_KEYS   ((1u << (sizeof NAMES - 1)) - 1)
#define REQUESTS   1024
#define QUIET_MS   (10 * (uint64_t)ELECTION_MS)
#define LIMIT_MS   60000
#define STANDBY_MS QUIET_MS /* standby_timeout */

/* What the old home does during the cut. */
enum conduct { HOME_IS_DEAD, HOME_SERVES, HOME_RECOVERS, HOME_FAILS_OVER, HOME_SPLITS };

enum stage { STAGE_REPLICATED, STAGE_BEFORE_CUT, STAGE_AFTER_CUT };

struct request {
    uint32_t keys; /* that it writes */
    enum stage stage;
    bool ended, succeeded;
    uint8_t sent_in, answered_in; /* the failover IDs in its worker's view */
    uint32_t later;               /* the first request that was sent after its reply */
    struct slice reply;
};

static struct {
    uint8_t home, standby; /* data centres */
    uint8_t winner;        /* the highest failover ID */
    bool home_wins;
    uint32_t writers;        /* a bit for each node */
    uint32_t absent;         /* likewise: the operator does not use them */
    bool home_has_restarted; /* after the failover, so it must not serve the old history */
    uint32_t gossip_speed;
    enum stage stage;
    uint64_t old_commit[GROUPS], kept_index[GROUPS];
    struct request requests[REQUESTS];
    uint32_t count;
} drill;

#define FOR_FAILING(g)                                                                             \
    FOR_ALL_GROUPS (g)                                                                             \
        if ((g) % LIMIT_DATABASES == world.failing_database)

static uint8_t failover_of(const struct worker *w)
{
    return w->ring->view.shards[world.failing_database].failover;
}

static uint32_t nodes_of(uint8_t dc)
{
    uint32_t nodes = 0;

    FOR_NODES (n)
        nodes |= (uint32_t)(rings_has(n) && n->side == dc) << n->number;
    return nodes & ~drill.absent;
}

/* Clients. */

static struct slice name_of(const struct request *r)
{
    static char name[16];

    snprintf(name, sizeof name, "<%d>", (int)(r - drill.requests));
    return slice_str(name);
}

static struct request *submit(struct worker *w, uint32_t keys, bool writes)
{
    ASSERT(drill.count < REQUESTS);
    struct request *r = &drill.requests[drill.count];
    struct buf bytes = {0};

    *r = (struct request){
        .keys = writes ? keys : 0, .stage = drill.stage, .sent_in = failover_of(w)};
    ASSERT(data_request_begin(&bytes, DATA_REQUEST_EXEC, 2, 0) == 0);
    for (uint32_t left = keys; left != 0; left &= left - 1) {
        const struct slice argv[] = {slice_str(writes ? "APPEND" : "GET"),
                                     slice_of(&NAMES[__builtin_ctz(left)], 1), name_of(r)};

        ASSERT(data_request_add_command(&bytes, 2 + writes, argv) == 0);
    }
    if (world.shard_bits == 0)
        ASSERT(buf_append(&bytes, (uint8_t[OP_TAG_BYTES]){0}, OP_TAG_BYTES) == 0);
    LOG("%d.%u submits <%u> for keys 0x%x", w->node->number, w->index, drill.count, keys);
    worker_enter(w);
    r->ended = group_set_route(w->set, world.failing_database, &(struct group_pipeline){0},
                               FAILOVER_TOKEN | drill.count++, writes ? GROUP_WRITE : 0,
                               buf_slice(&bytes)) != 0;
    worker_leave_for_later(w);
    buf_free(&bytes);
    return r;
}

void failover_reply(const struct worker *w, uint64_t token, int status, struct slice reply)
{
    struct request *r = &drill.requests[token & ~FAILOVER_TOKEN];

    LOG("%s gets %d %s", name_of(r).data, status, history_printable(reply));
    r->ended = true;
    r->succeeded = status == 0 && reply.data[0] == '*';
    r->answered_in = failover_of(w);
    r->later = drill.count;
    r->reply = history_save(reply, slice_of(NULL, 0));
}

/* Time. */

static void learn(struct node *n, struct ring_shards shards)
{
    if (!ring_shards_merge(&n->shards, shards))
        return;
    LOG("node %d knows failover %u with %u shards", n->number, n->shards.failover,
        1u << n->shards.bits);
    FOR_WORKERS (w, n)
        if (w->set != NULL)
            world_schedule(EVENT_VIEW, w, below(50), 0);
}

static void inspect(struct node *n, uint32_t group)
{
    struct group_status s;

    worker_status(n, group, &s);
    if (s.state < GROUP_FOLLOWER)
        return;
    if (s.serving && s.shards.failover != failover_of(worker_owning(n, group)))
        world_fail("fencing: node %d leads group %u in a superseded history", n->number, group);
    if (s.serving && drill.home_has_restarted && s.shards.failover < drill.winner)
        world_fail("fencing: node %d has restarted, and leads the superseded group %u", n->number,
                   group);
    if (s.serving && s.shards.failover == 0)
        drill.old_commit[group] = max_u64(drill.old_commit[group], s.commit);
    learn(n, s.shards);
}

static void run(uint64_t ms)
{
    for (uint64_t end_ms = world.now_ms + ms; world.now_ms < end_ms; world_run(20)) {
        struct worker *w = direct_worker();

        outages_step();
        if ((drill.writers >> w->node->number & 1) && drill.count < REQUESTS / 2 && chance(40))
            submit(w, chance(15) ? ALL_KEYS : 1u << below(sizeof NAMES - 1), true);
        FOR_NODES (n) {
            const struct node *peer = direct_worker()->node;

            FOR_FAILING (g)
                inspect(n, g);
            if (n->workers[0].set != NULL && !world.cut[peer->number][n->number] &&
                chance(drill.gossip_speed))
                learn(n, peer->shards);
        }
    }
}

static void await(bool (*reached)(void), const char *failure)
{
    for (uint64_t end_ms = world.now_ms + LIMIT_MS; !reached(); run(1))
        if (world.now_ms > end_ms)
            world_fail("failover: %s", failure);
}

static bool last_has_ended(void)
{
    return drill.requests[drill.count - 1].ended;
}

static struct worker *worker_among(uint32_t nodes)
{
    struct node *n = &world.nodes[datacenters_any_of(nodes)];

    return &n->workers[below(n->worker_count)];
}

static const struct request *insist(struct worker *w, uint32_t keys, bool writes)
{
    drill.writers = 0;
    for (int tries = 0; tries < 10; tries++, run(ELECTION_MS)) {
        const struct request *r = submit(w, keys, writes);

        await(last_has_ended, "a request gets no reply");
        if (r->succeeded)
            return r;
    }
    world_fail("failover: node %d does not serve the database", w->node->number);
}

/* The operator. */

static void place(uint8_t home, uint8_t standbys)
{
    world.placement[world.failing_database] =
        (struct ring_placement){.home = home, .replicas_in = standbys};
    rings_gossip();
    progress_take_wishes();
}

static struct node *most_advanced(uint8_t dc, uint32_t group)
{
    struct group_status s, best = {0};
    struct node *survivor = NULL;

    FOR_NODES (n) {
        worker_status(n, group, &s);
        if (n->side == dc && s.recoverable &&
            (s.last_term != best.last_term ? s.last_term > best.last_term
                                           : s.last_index > best.last_index)) {
            best = s;
            survivor = n;
        }
    }
    if (survivor == NULL)
        world_fail("failover: DC %u has no copy of group %u", dc, group);
    return survivor;
}

static void recover(uint8_t dc, uint8_t failover, uint32_t eras)
{
    FOR_FAILING (g) {
        struct worker *w = worker_owning(most_advanced(dc, g), g);

        while (failover_of(w) != failover)
            run(1);
        LOG("group %u is recovered on node %d, in failover %u", g, w->node->number, failover);
        worker_enter(w);
        ASSERT(group_set_force_recover(w->set, group_id(g), world.era[g] + eras) == 0);
        worker_leave(w);
        run(below(60));
    }
}

static void fail_over(uint8_t dc)
{
    const struct worker *w = worker_among(nodes_of(dc));
    struct ring_shards map = w->node->shards;

    map.failover = group_failover_next(&w->ring->view, world.failing_database, 0);
    drill.home_wins = dc == drill.home && map.failover > drill.winner;
    drill.winner = (uint8_t)max_u64(drill.winner, map.failover);
    learn(w->node, map);
    recover(dc, map.failover, 1);
}

static void split(uint8_t dc)
{
    drill.writers = 0;
    for (int tries = 0; tries < 10; tries++) {
        const struct direct *d = direct_shard(worker_among(nodes_of(dc)), world.shard_bits);

        while (!d->ended)
            run(1);
        if (d->status == 0 && d->reply.data[0] == '+')
            return;
    }
    world_fail("failover: DC %u cannot split the database", dc);
}

/* The checkers. */

void failover_keep(uint32_t group, const struct memory_disk *disk)
{
    struct memory_disk_facts facts;

    memory_disk_inspect(disk, false, &facts);
    if (raft_era_failover(facts.vote.era) >= drill.winner)
        world_fail("failover: a replica of group %u is set aside without a reason", group);
    drill.kept_index[group] = max_u64(drill.kept_index[group], facts.last_index);
}

static bool one_history_is_left(void)
{
    struct group_status s;

    FOR_NODES (n) {
        FOR_WORKERS (w, n)
            if (w->set != NULL && failover_of(w) != drill.winner)
                return false;
        FOR_FAILING (g) {
            worker_status(n, g, &s);
            if (s.state == GROUP_OPENING || (s.era != 0 && s.shards.failover != drill.winner))
                return false;
        }
    }
    return true;
}

static void check_copies(void)
{
    FOR_FAILING (g)
        if (drill.kept_index[g] < drill.old_commit[g])
            world_fail("failover: no superseded copy has the last writes of group %u", g);
}

static uint32_t occurrences(struct slice text, struct slice word)
{
    uint32_t count = 0;

    for (const uint8_t *at; (at = memmem(text.data, text.len, word.data, word.len)) != NULL;
         count++)
        slice_skip(&text, (size_t)(at - text.data) + 1);
    return count;
}

static void check_writes(uint8_t dc)
{
    const struct request *read = insist(worker_among(nodes_of(dc)), ALL_KEYS, false);

    for (const struct request *r = drill.requests; r < drill.requests + drill.count; r++) {
        uint32_t found = occurrences(read->reply, name_of(r)),
                 all = (uint32_t)__builtin_popcount(r->keys);
        bool is_late = r->stage == STAGE_AFTER_CUT;

        if (found > all || (is_late && found != 0 && found != all))
            world_fail("failover: write %s is in %u of its %u keys", name_of(r).data, found, all);
        if (!r->succeeded || drill.requests + r->later > read)
            continue;
        if (found < all && (r->stage == STAGE_REPLICATED || r->sent_in == drill.winner))
            world_fail("failover: the acknowledged write %s is lost", name_of(r).data);
        if (found > 0 && is_late && r->answered_in != drill.winner && !drill.home_wins)
            world_fail("fencing: write %s has crossed into the new history", name_of(r).data);
    }
}

/* The drill. */

static bool copies_are_usable(void)
{
    struct group_status s;

    FOR_FAILING (g)
        for (uint32_t i = 0; i < wishes[g].count + wishes[g].learners; i++) {
            worker_status(wishes[g].nodes[i], g, &s);
            if (!s.recoverable || s.member_count == 0)
                return false;
        }
    return true;
}

static void lose_home(enum conduct conduct)
{
    drill.stage = STAGE_BEFORE_CUT;
    drill.writers = UINT32_MAX;
    run(QUIET_MS / 2);
    await(copies_are_usable, "a replica never becomes usable");
    LOG("drill: DC %u falls silent, with conduct %d", drill.home, conduct);
    datacenters_cut(1u << drill.home, UINT32_MAX);
    if (conduct == HOME_IS_DEAD)
        datacenters_kill(drill.home, false);
    rings_gossip();
    /* The idle workers keep the leaders that they know. */
    drill.writers = (uint32_t)rand_next(world_rand());
    drill.stage = STAGE_AFTER_CUT;
    run(QUIET_MS);
    fail_over(drill.standby);
    if (conduct == HOME_RECOVERS)
        recover(drill.home, 0, 1 + below(3));
    else if (conduct == HOME_FAILS_OVER)
        fail_over(drill.home);
    if (conduct == HOME_SPLITS) {
        world.shard_bits++;
        split(drill.home);
    }
    place(drill.standby, (uint8_t)(1u << drill.home));
    run(QUIET_MS / 2);
    insist(worker_among(nodes_of(drill.standby)), ALL_KEYS, true);
}

/* Messages between the workers flow before gossip does. */
static void regain_home(void)
{
    LOG("drill: DC %u returns", drill.home);
    memset(world.cut, 0, sizeof world.cut);
    if (chance(30))
        faults_kill_node(direct_worker()->node, true);
    FOR_NODES (n)
        faults_start_node(n);
    rings_gossip();
    drill.writers = UINT32_MAX;
    drill.gossip_speed = 0;
    run(below(QUIET_MS));
    drill.gossip_speed = 3 + below(30);
    await(one_history_is_left, "a replica of the superseded history remains");
}

/* The outages. They begin with the database at home, and a standby in each of its groups. */

static struct node *standby_of(uint32_t group)
{
    for (uint32_t i = 0; i < wishes[group].count + wishes[group].learners; i++)
        if (wishes[group].nodes[i]->side == drill.standby)
            return wishes[group].nodes[i];
    world_fail("standby: group %u has none", group);
}

static void heal(void)
{
    memset(world.cut, 0, sizeof world.cut);
    rings_gossip();
}

static void cut_home(void)
{
    datacenters_cut(1u << drill.home, UINT32_MAX);
    rings_gossip();
}

static bool standbys_know_their_age(void)
{
    struct group_status s;

    FOR_FAILING (g) {
        worker_status(standby_of(g), g, &s);
        if (s.complete_ms == 0)
            return false;
    }
    return true;
}

/* The home acknowledges a write during the cut, so no standby is complete as of a later time. */
static void cut_standbys_off(void)
{
    struct node *late = standby_of(world.failing_database);
    uint64_t cut_ms[GROUPS];
    struct group_status s;

    await(standbys_know_their_age, "a standby does not know how old it is");
    run(below(1000));
    cut_home();
    FOR_FAILING (g)
        cut_ms[g] = worker_now_ms(worker_owning(standby_of(g), g));
    insist(worker_among(nodes_of(drill.home)), ALL_KEYS, true);
    run(2 * STANDBY_MS);
    FOR_FAILING (g) {
        worker_status(standby_of(g), g, &s);
        if (s.complete_ms == 0 || s.complete_ms > cut_ms[g])
            world_fail("loss: the standby of group %u says %lu for a cut at %lu", g, s.complete_ms,
                       cut_ms[g]);
    }
    /* Gossip revives one node later than its neighbours. */
    heal();
    FOR_NODES (n)
        world.cut[late->number][n->number] = n->side == drill.home;
    run(STANDBY_MS / 4);
    heal();
}

static bool standby_is_replaced(void)
{
    struct group_status s;

    FOR_FAILING (g) {
        bool has_copy = false;

        FOR_NODES (n) {
            worker_status(n, g, &s);
            has_copy |= n->side == drill.standby && s.recoverable && s.complete_ms != 0;
        }
        if (!has_copy)
            return false;
    }
    return true;
}

static void lose_standby(void)
{
    struct node *dead = standby_of(world.failing_database);

    LOG("drill: the standby on node %d dies", dead->number);
    faults_kill_node(dead, chance(50));
    dead->is_faulty = true;
    rings_gossip();
    await(standby_is_replaced, "a dead standby is not replaced");
    dead->is_faulty = false;
    faults_start_node(dead);
    rings_gossip();
    await(progress_converged, "the standby does not return to its node");
}

/* A node of the standby's data centre that the failover does not need, or NULL. */
static struct node *find_bystander(void)
{
    uint32_t nodes = nodes_of(drill.standby);

    FOR_FAILING (g)
        nodes &= ~(1u << standby_of(g)->number);
    return nodes != 0 ? &world.nodes[datacenters_any_of(nodes)] : NULL;
}

/* The home restarts twice during a cut: before a failover, and after it. It first reaches a node that has missed the failover. */
static void restart_home(void)
{
    struct node *bystander = find_bystander();

    await(copies_are_usable, "a replica never becomes usable");
    cut_home();
    datacenters_kill(drill.home, false);
    outages_restart(drill.home, QUIET_MS);
    run(QUIET_MS);
    outages_end_wait(drill.home);
    run(QUIET_MS / 4);
    insist(worker_among(nodes_of(drill.home)), ALL_KEYS, true);

    datacenters_kill(drill.home, false);
    FOR_NODES (n)
        if (bystander != NULL && n != bystander)
            world.cut[n->number][bystander->number] = world.cut[bystander->number][n->number] =
                n->side != drill.home;
    drill.absent = bystander != NULL ? 1u << bystander->number : 0;
    fail_over(drill.standby);
    LOG("drill: DC %u restarts after the failover", drill.home);
    drill.home_has_restarted = true;
    outages_restart(drill.home, QUIET_MS / 4);
    run(QUIET_MS);
    drill.gossip_speed = 0;
    heal();
    run(QUIET_MS);
    drill.gossip_speed = 30;
    place(drill.standby, (uint8_t)(1u << drill.home));
    await(one_history_is_left, "a replica of the superseded history remains");
    insist(worker_among(nodes_of(drill.home)), ALL_KEYS, true);
}

static void outage_drill(void)
{
    outages_begin(STANDBY_MS);
    world.tracks_loss = true;
    drill.gossip_speed = 50;
    datacenters_kill(drill.standby, true);
    outages_restart(drill.standby, LIMIT_MS);
    cut_standbys_off();
    if (rings_owners(drill.standby) > 1)
        lose_standby();
    /* The bystander is cut off from its neighbours, which rightly give it up. */
    outages_begin(0);
    restart_home();
    outages_end();
}

static void place_standby(void)
{
    world.errors_forbidden = false;
    world.failing_database = world.shard_bits > 0 ? world.group_count : world_any_group();
    world.fails_over = true;
    drill.gossip_speed = 50;
    drill.home = datacenters_any_of(datacenters_active());
    drill.standby = datacenters_any_of(datacenters_active() & ~(1u << drill.home));
    place(drill.home, (uint8_t)(1u << drill.standby | below(1u << world.dc_count)));
    await(progress_converged, "the standby is not placed");
    insist(direct_worker(), ALL_KEYS, true);
    run(QUIET_MS);
}

void failover_drill_outage(void)
{
    place_standby();
    outage_drill();
}

void failover_drill(void)
{
    if (__builtin_popcount(datacenters_active()) < 2)
        return;
    bool can_split = world.shard_bits > 0 && world.shard_bits < SHARD_BITS;
    enum conduct conduct = can_split && chance(50) ? HOME_SPLITS : below(HOME_SPLITS);

    place_standby();
    lose_home(conduct);
    regain_home();
    /* A forced recovery at home gives up entries by itself. */
    if (conduct != HOME_RECOVERS && conduct != HOME_FAILS_OVER)
        check_copies();
    check_writes(drill.home);
    if (conduct == HOME_SPLITS)
        split(drill.standby);

    place(drill.home, (uint8_t)(1u << drill.standby));
    drill.writers = UINT32_MAX;
    run(QUIET_MS / 2);
    drill.writers = 0;
    await(progress_converged, "the database does not move home");
    check_writes(drill.standby);
    if (chance(50))
        outage_drill();
}
