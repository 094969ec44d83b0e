/* Split-brain scenarios. The seed decides start order, delays, clocks and packet loss. */
#include "tests/gossip/split.h"

#include "core/member/member_split.h"
#include "tests/unit/kit/member_kit.h"

#define NODES     6
#define SETTLE_US (30 * SECOND)

#define REQUIRE(condition, text)                                                                   \
    do {                                                                                           \
        if (!(condition))                                                                          \
            return (text);                                                                         \
    } while (0)

struct world {
    struct kit kit;
    struct disk {
        struct buf ring;
        bool stopped_before, was_standalone;
    } disk[NODES];
};

/* ---- nodes with disks ---- */

static uint64_t draw(struct world *w, uint64_t below)
{
    return rand_below(&w->kit.rand, below);
}

static void run(struct world *w, uint64_t us)
{
    kit_run(&w->kit, us, NULL, NULL);
}

static bool serves(const struct world *w, unsigned i)
{
    const struct kit_node *n = &w->kit.node[i];

    return n->up && !n->m.split.checking && member_in_ring(&n->m, &n->self.id);
}

/* What gossipd leaves on disk. */
static void stop(struct world *w, unsigned i)
{
    struct kit_node *n = &w->kit.node[i];
    struct disk *d = &w->disk[i];

    if (!n->m.split.checking) {
        buf_clear(&d->ring);
        member_tell_all(&n->m, kit_append, &d->ring);
        d->stopped_before = false;
    }
    d->stopped_before |= n->m.split.stop && member_ring_is_standalone(&n->m.ring);
    n->up = false;
}

/* seeds: one bit for each node. */
static void start(struct world *w, unsigned i, unsigned seeds)
{
    static const struct member_endpoint nowhere = {.address = "saved"};
    static const struct node_id nobody;
    struct kit *k = &w->kit;
    struct kit_node *n = &k->node[i];
    struct slice in = slice_of(buf_head(&w->disk[i].ring), buf_len(&w->disk[i].ring));
    struct gossip g;

    k->conf.seed_count = 0;
    k->conf.was_standalone = w->disk[i].was_standalone;
    for (unsigned s = 0; s < NODES; s++) {
        struct member_endpoint *seed = &k->conf.seeds[k->conf.seed_count];

        memcpy(seed->address, k->node[s].self.address, sizeof seed->address);
        seed->port = k->node[s].self.gossip_port;
        k->conf.seed_count += seeds >> s & 1;
    }
    run(w, 1000); /* a new incarnation */
    kit_boot(k, i);
    while (in.len > 0 && msg_codec_next_gossip(&in, &g) == 0)
        member_receive(&n->m, &nobody, &nowhere, &g, k->now_us);
    member_split_begin_check(&n->m, w->disk[i].stopped_before, k->now_us);
}

static void restart(struct world *w, unsigned i, unsigned seeds)
{
    stop(w, i);
    start(w, i, seeds);
}

static void wipe(struct world *w, unsigned i)
{
    w->kit.node[i].up = false;
    buf_clear(&w->disk[i].ring);
    w->disk[i].stopped_before = false;
    kit_new_id(&w->kit, i);
}

static void copy_disk(struct world *w, unsigned from, unsigned to)
{
    buf_clear(&w->disk[to].ring);
    member_tell_all(&w->kit.node[from].m, kit_append, &w->disk[to].ring);
    w->kit.node[to].self.id = w->kit.node[from].self.id;
}

static void shuffle(struct world *w, unsigned order[3])
{
    for (unsigned i = 0; i < 3; i++) {
        unsigned k = (unsigned)draw(w, i + 1);

        order[i] = k == i ? i : order[k];
        order[k] = i;
    }
}

/* From simultaneous starts to starts that are far apart. */
static void pause_a_while(struct world *w)
{
    static const uint64_t longest_us[] = {1, SECOND / 10, 2 * SECOND, 20 * SECOND};

    run(w, draw(w, longest_us[draw(w, 4)]));
}

/* Nodes first to first + 2. */
static void bootstrap_cluster(struct world *w, unsigned first)
{
    for (unsigned i = first; i < first + 3; i++)
        start(w, i, 7u << first);
    run(w, 10 * SECOND);
}

/* Nodes 0 to 2 have run alone and are stopped: each on its own, or as copies of one disk. */
static void run_alone(struct world *w, bool clones)
{
    for (unsigned i = 0; i < 3; i++) {
        if (clones && i > 0) {
            copy_disk(w, 0, i);
            continue;
        }
        start(w, i, 0);
        run(w, SECOND);
        stop(w, i);
    }
}

/* Do nodes 0 to 2 serve one ring of three? */
static bool is_one_cluster(const struct world *w)
{
    const struct member_ring *first = &w->kit.node[0].m.ring;

    for (unsigned i = 0; i < 3; i++) {
        const struct member_ring *r = &w->kit.node[i].m.ring;

        if (!serves(w, i) || r->count != 3 || r->epoch != first->epoch ||
            !node_id_equal(&r->proposer, &first->proposer))
            return false;
    }
    return true;
}

static bool reports_conflict(const struct world *w, unsigned i)
{
    for (unsigned c = 0; c < MEMBER_CONFLICTS; c++)
        if (member_split_conflict(&w->kit.node[i].m, c, w->kit.now_us) != NULL)
            return true;
    return false;
}

/* ---- scenarios: each returns NULL, or what went wrong ---- */

static const char *restart_without_seeds(struct world *w)
{
    bootstrap_cluster(w, 0);
    const struct node_id bootstrapped = w->kit.node[0].m.ring.proposer;

    start(w, 3, 7); /* waits to be joined */
    run(w, SETTLE_US);
    for (unsigned i = 0; i < 4; i++) {
        restart(w, i, draw(w, 2) ? 0 : 1u << i);
        REQUIRE(node_id_equal(&w->kit.node[i].m.ring.proposer, &bootstrapped),
                "a node dropped its saved ring");
        pause_a_while(w);
    }
    run(w, SETTLE_US);
    REQUIRE(is_one_cluster(w), "the cluster fell apart");
    return NULL;
}

/* Its ring file is lost, so it starts alone under its old ID until the others reach it. */
static const char *member_that_started_alone(struct world *w)
{
    bootstrap_cluster(w, 0);
    start(w, (unsigned)draw(w, 3), 0);
    run(w, SETTLE_US);
    REQUIRE(is_one_cluster(w), "the member did not return");
    return NULL;
}

static const char *standalone_nodes_with_data(struct world *w)
{
    unsigned order[3] = {0}, seeds = draw(w, 3) ? 7 : 1, serving = 0, survivor = 0;

    run_alone(w, draw(w, 2));
    shuffle(w, order);
    for (unsigned i = 0; i < 3; i++) {
        start(w, order[i], seeds);
        pause_a_while(w);
    }
    run(w, SETTLE_US);
    for (unsigned i = 0; i < 3; i++) {
        serving += serves(w, i);
        survivor = serves(w, i) ? i : survivor;
    }
    REQUIRE(serving <= 1, "several nodes serve separate stores");
    REQUIRE(serving == 1, "no node serves");

    /* A service manager keeps restarting the stopped nodes, also while the survivor is down. */
    for (unsigned round = 0; round < 6; round++) {
        unsigned loser = (survivor + 1 + (unsigned)draw(w, 2)) % 3;
        bool survivor_restarts = draw(w, 2);

        if (survivor_restarts)
            stop(w, survivor);
        restart(w, loser, seeds);
        pause_a_while(w);
        REQUIRE(!serves(w, loser), "a stopped node serves after a restart");
        if (survivor_restarts)
            start(w, survivor, seeds);
        run(w, SETTLE_US);
        REQUIRE(w->kit.node[loser].refused && serves(w, survivor), "the survivor has changed");
    }

    /* The operator follows the advice. */
    for (unsigned i = 0; i < 3; i++) {
        if (i == survivor)
            continue;
        wipe(w, i);
        start(w, i, seeds);
    }
    run(w, SETTLE_US);
    for (unsigned i = 0; i < 3; i++) {
        REQUIRE(w->kit.node[i].up &&
                    member_in_ring(&w->kit.node[i].m, &w->kit.node[survivor].self.id),
                "a wiped node does not know the survivor's ring");
        REQUIRE(!reports_conflict(w, i), "a conflict is still reported");
    }
    return NULL;
}

/* Nodes 1 and 2 would give way to node 0, so whatever they acknowledged now would be lost. */
static const char *only_seed_is_down(struct world *w)
{
    run_alone(w, draw(w, 2));
    for (unsigned i = 1; i < 3; i++)
        start(w, i, 1);
    for (unsigned t = 0; t < 100; t++) {
        run(w, SETTLE_US / 100);
        REQUIRE(!serves(w, 1) && !serves(w, 2), "a node serves before its seed has answered");
    }
    REQUIRE(w->kit.node[1].refused && w->kit.node[2].refused, "a node waits without end");

    /* A seed that is a new node is no reason to stop. */
    wipe(w, 0);
    start(w, 0, 2);
    restart(w, 1, 1);
    run(w, SETTLE_US);
    REQUIRE(serves(w, 1), "a node does not start although its seed has no other ring");
    return NULL;
}

/* The supervisor resets the empty ones. The others may still run alone while one is reconfigured. */
static const char *standalone_nodes_without_data(struct world *w)
{
    unsigned order[3] = {0}, with_data = (unsigned)draw(w, 6); /* 3 and above: none */
    bool rolling = draw(w, 2);

    run_alone(w, draw(w, 2));
    for (unsigned i = 0; rolling && with_data >= 3 && i < 3; i++)
        start(w, i, 0);
    const struct node_id kept = w->kit.node[with_data % 3].self.id;

    shuffle(w, order);
    for (unsigned k = 0; k < 3; k++) {
        unsigned i = order[k];

        /* A node that the seed nodes have joined in the meantime is no longer standalone. */
        if (w->kit.node[i].up && w->kit.node[i].m.ring.count > 1) {
            stop(w, i);
        } else if (i != with_data) {
            wipe(w, i);
            w->disk[i].was_standalone = true;
        }
        start(w, i, 7);
        pause_a_while(w);
    }
    run(w, SETTLE_US);
    REQUIRE(is_one_cluster(w), "the nodes did not form one cluster");
    REQUIRE(with_data >= 3 || member_in_ring(&w->kit.node[0].m, &kept),
            "the node with data is not in the ring");
    return NULL;
}

/* Node 3 has run alone. The cluster may have it as a stale seed, and it may have the cluster's seeds. */
static const char *stray_node(struct world *w)
{
    bool stray_has_seeds = draw(w, 2);

    bootstrap_cluster(w, 0);
    start(w, 3, 0);
    run(w, SECOND);
    start(w, 4, 7); /* waits to be joined */
    if (stray_has_seeds)
        restart(w, 3, draw(w, 2) ? 7 : 15);
    for (unsigned i = 0; i < 3; i++) {
        restart(w, i, draw(w, 2) ? 7 : 15);
        pause_a_while(w);
    }
    kit_sync(&w->kit.node[0], w->kit.node[3].self.address, w->kit.node[3].self.gossip_port);
    run(w, SETTLE_US);
    REQUIRE(is_one_cluster(w), "a stray node harmed the cluster");
    REQUIRE(w->kit.node[4].up && w->kit.node[4].m.ring.count == 3,
            "a new node follows the stray node");
    REQUIRE(serves(w, 3) == !stray_has_seeds,
            "the stray node must stop if and only if it has the cluster's seeds");
    REQUIRE(stray_has_seeds || (reports_conflict(w, 0) && reports_conflict(w, 3)),
            "the split is silent");
    return NULL;
}

static const char *clone_of_a_member(struct world *w)
{
    bootstrap_cluster(w, 0);
    copy_disk(w, (unsigned)draw(w, 3), 3);
    for (unsigned round = 0; round < 2; round++) {
        start(w, 3, draw(w, 2) ? 7 : 0);
        for (unsigned t = 0; t < 100; t++) {
            run(w, SETTLE_US / 100);
            REQUIRE(!serves(w, 3), "the clone serves");
        }
        REQUIRE(w->kit.node[3].refused && is_one_cluster(w),
                "the clone must stop, and no other node");
        stop(w, 3);
    }
    return NULL;
}

static const char *two_clusters(struct world *w)
{
    unsigned changed = 3 + (unsigned)draw(w, 3);

    bootstrap_cluster(w, 0);
    bootstrap_cluster(w, 3);
    restart(w, changed, 63);
    run(w, SETTLE_US);
    for (unsigned i = 0; i < NODES; i++)
        REQUIRE(serves(w, i) == (i != changed),
                "only the node with the other cluster's seeds must stop");
    restart(w, changed, 7u << 3);
    run(w, SETTLE_US);
    REQUIRE(serves(w, changed) && is_one_cluster(w), "the corrected node does not start");
    return NULL;
}

/* As in a container platform: all restart, and some get an address that another one had. */
static const char *all_members_move(struct world *w)
{
    unsigned order[3] = {0}, shift = 1 + (unsigned)draw(w, 3);

    bootstrap_cluster(w, 0);
    for (unsigned i = 0; i < 3; i++) {
        struct member *self = &w->kit.node[i].self;

        stop(w, i);
        snprintf(self->address, sizeof self->address, "10.0.0.%u", (uint8_t)(i + shift));
        self->gossip_port = (uint16_t)(1000 + i + shift);
    }
    shuffle(w, order);
    for (unsigned i = 0; i < 3; i++) {
        start(w, order[i], 7);
        pause_a_while(w);
    }
    run(w, SETTLE_US);
    REQUIRE(is_one_cluster(w), "a member that moved was stopped");
    for (unsigned a = 0; a < 3; a++)
        for (unsigned b = 0; b < 3; b++)
            REQUIRE(kit_state(&w->kit, a, b) <= MEMBER_SUSPECT,
                    "a member that moved was not found");
    return NULL;
}

/* Starts a node at a free address of a small pool. The names of the seeds then resolve to it. */
static void start_pod(struct world *w, unsigned i)
{
    struct member *self = &w->kit.node[i].self;

    snprintf(self->client.host, LIMIT_HOST, "%c.pods", self->name[strlen("node-")]);
    for (unsigned k = 0; k < 3; k++)
        snprintf(w->kit.conf.seed_names[k], LIMIT_HOST, "%c.pods", '0' + k);
    self->gossip_port = 1000;
    do
        snprintf(self->address, sizeof self->address, "10.0.1.%u", (uint8_t)draw(w, NODES));
    while (kit_find(&w->kit, self->address, self->gossip_port) >= 0);
    start(w, i, 7);
    pause_a_while(w);
    for (unsigned k = 0; k < NODES; k++)
        memcpy(w->kit.node[k].m.conf.seeds, w->kit.conf.seeds, sizeof w->kit.conf.seeds);
}

static bool knows_all_members(const struct membership *m)
{
    for (uint16_t i = 0; i < m->ring.count; i++)
        if (member_find(m, &m->ring.id[i]) == NULL)
            return false;
    return true;
}

/* Any of the pods restart, and up to two members lose their volumes. Pod 3 waits to be joined. */
static const char *pods_lose_volumes(struct world *w)
{
    for (unsigned i = 0; i < 4; i++)
        start_pod(w, i);
    run(w, SETTLE_US);
    for (unsigned round = 0; round < 4; round++) {
        unsigned restarts = 1 + (unsigned)draw(w, 15), first = (unsigned)draw(w, 4);
        unsigned wiped = restarts & (unsigned)draw(w, 16) & ~(1u << draw(w, 3));

        for (unsigned i = 0; i < 4; i++) {
            if (restarts >> i & 1)
                stop(w, i);
            if (wiped >> i & 1)
                wipe(w, i);
        }
        for (unsigned k = 0; k < 4; k++) {
            unsigned i = (first + k) % 4;

            if (restarts >> i & 1)
                start_pod(w, i);
            REQUIRE(wiped != 0 || knows_all_members(&w->kit.node[i].m),
                    "a node has dropped a member");
        }
        run(w, 2 * SETTLE_US);
        REQUIRE(is_one_cluster(w) && w->kit.node[3].up, "a pod has not taken its place");
        for (unsigned a = 0; a < 4; a++)
            REQUIRE(w->kit.node[a].m.count == 4 &&
                        w->kit.node[a].m.who_hash == w->kit.node[0].m.who_hash,
                    "the nodes know different members");
    }
    return NULL;
}

static const char *pod_moved_meanwhile(struct world *w)
{
    for (unsigned i = 0; i < 3; i++)
        start_pod(w, i);
    run(w, SETTLE_US);
    stop(w, 1);
    stop(w, 2);
    start_pod(w, 1);
    run(w, SETTLE_US);
    w->kit.loss = 0;
    start_pod(w, 2);
    run(w, 2 * w->kit.conf.probe_interval_us);
    const struct member *moved = &w->kit.node[1].self;
    const struct member_row *row = member_find(&w->kit.node[2].m, &moved->id);

    REQUIRE(row != NULL && strcmp(row->m.address, moved->address) == 0,
            "a node still uses a saved address");
    return NULL;
}

/* Seed 2 is down, and its name leads to pod 3. */
static const char *stale_seed_name(struct world *w)
{
    start_pod(w, 3);
    memcpy(w->kit.node[2].self.address, w->kit.node[3].self.address, LIMIT_ADDR);
    w->kit.node[2].self.gossip_port = w->kit.node[3].self.gossip_port;
    start_pod(w, 0);
    start_pod(w, 1);
    run(w, 2 * SECOND);
    REQUIRE(!serves(w, 0) && !serves(w, 3), "a ring was bootstrapped without a seed");
    start_pod(w, 2);
    run(w, SETTLE_US);
    REQUIRE(is_one_cluster(w), "the seeds did not bootstrap a ring");
    return NULL;
}

/* Node 3 has the names of node 2. It replaces node 2 only if that is cut off, and one of the two must then stop. */
static const char *pod_runs_twice(struct world *w)
{
    bool cut_off = draw(w, 2);

    for (unsigned i = 0; i < 3; i++)
        start_pod(w, i);
    run(w, SETTLE_US);
    w->kit.node[2].side = cut_off;
    memcpy(w->kit.node[3].self.name, w->kit.node[2].self.name, LIMIT_NAME);
    start_pod(w, 3);
    start_pod(w, 4); /* may hear of either first */
    run(w, SETTLE_US);
    w->kit.node[2].side = 0;
    run(w, 2 * SETTLE_US);
    REQUIRE(serves(w, 0) && serves(w, 1) && serves(w, cut_off ? 3 : 2),
            "the wrong node has the place");
    REQUIRE(w->kit.node[cut_off ? 2 : 3].refused, "both nodes keep running");
    REQUIRE(knows_all_members(&w->kit.node[4].m), "a new node does not know the member");
    return NULL;
}

/* Some clocks are days off, from a start or by a jump. Nodes restart meanwhile, and as the clocks are corrected. The
 * seeds may lead nowhere, so that a node has only its saved members. */
static const char *clocks_days_off(struct world *w)
{
    const int64_t day_ms = MEMBER_AHEAD_MS;
    int64_t off_ms = (day_ms / 2 + (int64_t)draw(w, 5 * day_ms)) * (draw(w, 2) ? 1 : -1);
    unsigned order[3] = {0}, wrong = 1 + (unsigned)draw(w, 7), seeds = draw(w, 2) ? 7 : 0;

    bootstrap_cluster(w, 0);
    for (int corrected = 0; corrected <= 1; corrected++) {
        shuffle(w, order);
        for (unsigned k = 0; k < 3; k++) {
            unsigned i = order[k];
            bool restarts = draw(w, 2);

            if (restarts) {
                stop(w, i);
                pause_a_while(w);
            }
            w->kit.node[i].clock_ms = !corrected && wrong >> i & 1 ? off_ms : 0;
            if (restarts)
                start(w, i, seeds);
            pause_a_while(w);
        }
    }
    run(w, SETTLE_US);
    REQUIRE(is_one_cluster(w), "the cluster fell apart");
    for (unsigned a = 0; a < 3; a++)
        for (unsigned b = 0; b < 3; b++) {
            const struct member_row *row = member_find(&w->kit.node[a].m, &w->kit.node[b].self.id);

            REQUIRE(row != NULL && row->m.state <= MEMBER_SUSPECT, "a member has not rejoined");
            REQUIRE(row->m.incarnation <= kit_wall_ms(&w->kit) + MEMBER_AHEAD_MS,
                    "an incarnation is still out of its owner's reach");
        }
    return NULL;
}

static const char *run_scenario(const char *(*scenario)(struct world *w), uint64_t seed)
{
    static struct world w;

    memset(&w, 0, sizeof w);
    kit_init_sized(&w.kit, 2 * NODES, 0, seed);
    w.kit.conf.q_bits = 3;
    w.kit.changes = true;
    w.kit.streams_lose_nothing = true;
    w.kit.loss = draw(&w, 2) ? 0 : 50000;
    for (unsigned i = 0; i < NODES; i++) {
        kit_start(&w.kit, i);
        w.kit.node[i].up = false;
    }
    const char *failure = scenario(&w);

    for (unsigned i = 0; i < NODES; i++)
        buf_free(&w.disk[i].ring);
    kit_free(&w.kit);
    return failure;
}

bool split_check(uint64_t seed, unsigned runs)
{
    static const struct {
        const char *name;
        const char *(*run)(struct world *w);
    } scenarios[] = {
        {"restart without seeds", restart_without_seeds},
        {"member that started alone", member_that_started_alone},
        {"standalone nodes with data", standalone_nodes_with_data},
        {"standalone nodes without data", standalone_nodes_without_data},
        {"only seed is down", only_seed_is_down},
        {"stray node", stray_node},
        {"clone of a member", clone_of_a_member},
        {"two clusters", two_clusters},
        {"all members move", all_members_move},
        {"pods lose volumes", pods_lose_volumes},
        {"pod moved meanwhile", pod_moved_meanwhile},
        {"stale seed name", stale_seed_name},
        {"pod runs twice", pod_runs_twice},
        {"clocks days off", clocks_days_off},
    };
    bool ok = true;

    for (size_t i = 0; i < sizeof scenarios / sizeof scenarios[0]; i++) {
        const char *failure = NULL;
        uint64_t s = seed;

        while (s < seed + runs && (failure = run_scenario(scenarios[i].run, s)) == NULL)
            s++;
        if (failure != NULL)
            fprintf(stderr, "FAILED: %s, seed %llu: %s\n", scenarios[i].name, (unsigned long long)s,
                    failure);
        else
            printf("%s: %u runs passed\n", scenarios[i].name, runs);
        ok &= failure == NULL;
    }
    return ok;
}
