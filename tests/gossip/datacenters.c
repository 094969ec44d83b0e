/* Scenarios with several data centres. The seed decides their number, sizes and distance, and the faults. */
#include "tests/gossip/datacenters.h"

#include "tests/gossip/dcs.h"
#include "tests/gossip/leavers.h"

#define SETTLE_US       (120 * SECOND)
#define RETURN_US       (10 * SECOND) /* from the end of a cut until every node is alive everywhere */
#define DETECT_US       (60 * SECOND) /* from the start of a cut until all beyond it are faulty */
#define KILLS           36
#define KILLED_US       (3 * SECOND) /* the mean until a killed node is faulty in its data centre */
#define BOOTSTRAPPED_US (20 * SECOND)

#define REQUIRE(condition, text)                                                                   \
    do {                                                                                           \
        if (!(condition))                                                                          \
            return (text);                                                                         \
    } while (0)

/* ---- steps ---- */

/* All nodes so far are the seeds of one new cluster. */
static void share_seeds(struct dcs *w)
{
    for (unsigned s = 0; s < w->count; s++)
        w->dc[s].seeds = (1ull << w->nodes) - 1;
}

static void add_seeds(struct dcs *w, unsigned count, unsigned most_nodes)
{
    for (unsigned s = 0; s < count; s++)
        dcs_add(w, NULL, 1 + dcs_draw(w, most_nodes));
    share_seeds(w);
}

static bool bootstrap_calmly(struct dcs *w)
{
    for (unsigned i = 0; i < w->nodes; i++)
        dcs_start(w, i);
    dcs_run(w, BOOTSTRAPPED_US);
    return dcs_are_settled(w);
}

static bool bootstrap_under_faults(struct dcs *w, unsigned count)
{
    w->kit.loss = dcs_draw(w, 2) ? 0 : 50000;
    add_seeds(w, count, 3);
    dcs_disturb(w, dcs_draw(w, 30 * SECOND));
    return dcs_await(w, SETTLE_US, dcs_are_settled);
}

static unsigned node_of(struct dcs *w, unsigned dc)
{
    return w->dc[dc].first + dcs_draw(w, w->dc[dc].count);
}

/* Do all nodes of one data centre hold this node for faulty? */
static bool is_faulty_in(struct dcs *w, unsigned dc, unsigned node)
{
    FOR_NODES (i, w, dc) {
        if (i != node && kit_state(&w->kit, i, node) != MEMBER_FAULTY)
            return false;
    }
    return true;
}

/* An operator tries again until the change is accepted. */
static bool insist(struct dcs *w, unsigned at_dc, enum ring_change_kind kind, unsigned dc)
{
    for (uint64_t end_us = w->kit.now_us + SETTLE_US; w->kit.now_us < end_us; dcs_run(w, SECOND))
        if (dcs_commit(w, node_of(w, at_dc), kind, dc))
            return true;
    return false;
}

static bool settle_under_faults(struct dcs *w)
{
    dcs_disturb(w, dcs_draw(w, 60 * SECOND));
    return dcs_await(w, SETTLE_US, dcs_are_settled);
}

static bool has_exited(const struct dcs *w, unsigned dc)
{
    FOR_NODES (i, w, dc) {
        if (!w->node[i].exited)
            return false;
    }
    return true;
}

static const char *join(struct dcs *w, unsigned at_dc, const char *name)
{
    unsigned dc = dcs_add(w, name, 1 + dcs_draw(w, 3));

    w->dc[dc].seeds |= 1ull << node_of(w, at_dc);
    dcs_disturb(w, dcs_draw(w, 20 * SECOND));
    dcs_run(w, BOOTSTRAPPED_US);
    FOR_NODES (i, w, dc) {
        REQUIRE(member_datacenter_state(&w->kit.node[i].m) == DATACENTER_WAITING,
                "a new data centre does not wait for the commit");
    }
    REQUIRE(insist(w, at_dc, RING_JOIN_DATACENTER, dc), "a join is refused");
    REQUIRE(settle_under_faults(w), "a join does not finish");
    return NULL;
}

/* ---- failure detection ---- */

static const char *cuts(struct dcs *w)
{
    static const uint64_t longest_us[] = {2 * SECOND, 12 * SECOND, 120 * SECOND};

    add_seeds(w, 2 + dcs_draw(w, 3), DC_NODES);
    REQUIRE(bootstrap_calmly(w), "the cluster does not start");
    w->strict = true;
    dcs_run(w, 30 * SECOND);
    for (unsigned round = 0; round < 4; round++) {
        do {
            dcs_cut_at_random(w);
            dcs_run(w, dcs_draw(w, longest_us[dcs_draw(w, 3)]));
        } while (dcs_draw(w, 3) == 0);
        dcs_heal(w);
        REQUIRE(dcs_await(w, RETURN_US, dcs_are_connected), "a data centre returns slowly");
        dcs_run(w, dcs_draw(w, 10 * SECOND));
    }
    return NULL;
}

static const char *cut_beside_a_third(struct dcs *w)
{
    add_seeds(w, 3, 4);
    REQUIRE(bootstrap_calmly(w), "the cluster does not start");
    w->strict = true;
    dcs_cut(w, 0, 1);
    dcs_run(w, DETECT_US);
    FOR_NODES (i, w, 1) {
        REQUIRE(is_faulty_in(w, 0, i), "a cut goes unnoticed");
    }
    return NULL;
}

/* The other data centre reaches this node only through its neighbours. */
static const char *report_passed_on(struct dcs *w)
{
    dcs_add(w, NULL, 3);
    dcs_add(w, NULL, 3);
    share_seeds(w);
    REQUIRE(bootstrap_calmly(w), "the cluster does not start");
    uint64_t incarnation = w->kit.node[0].m.row[0].m.incarnation;

    w->strict = true;
    dcs_cut(w, 0, 1);
    dcs_run(w, DETECT_US);
    dcs_heal(w);
    w->kit.distance_us = 0;
    w->kit.node[0].site = NO_DC;
    w->kit.cut[NO_DC] = 1u << 1;
    w->kit.cut[1] = 1u << NO_DC;
    dcs_run(w, SETTLE_US);
    REQUIRE(w->kit.node[0].m.row[0].m.incarnation > incarnation,
            "a node cannot refute what its neighbours have heard from another data centre");
    return NULL;
}

/* A small data centre beside large ones, which may be cut off. */
static const char *local_kills(struct dcs *w)
{
    uint64_t total_us = 0;

    dcs_add(w, NULL, 3);
    dcs_add(w, NULL, DC_NODES);
    dcs_add(w, NULL, DC_NODES);
    share_seeds(w);
    REQUIRE(bootstrap_calmly(w), "the cluster does not start");
    for (unsigned kill = 0; kill < KILLS; kill++) {
        unsigned victim = node_of(w, 0);
        bool cut = dcs_draw(w, 2);

        if (cut)
            dcs_isolate(w, 0);
        dcs_run(w, dcs_draw(w, 8 * SECOND));
        uint64_t killed_us = w->kit.now_us;

        dcs_stop(w, victim);
        while (!is_faulty_in(w, 0, victim) && w->kit.now_us < killed_us + DETECT_US)
            dcs_run(w, SECOND / 10);
        total_us += w->kit.now_us - killed_us;
        dcs_run(w, RETURN_US);
        REQUIRE(cut || is_faulty_in(w, 1, victim), "another data centre misses a failure");
        dcs_heal(w);
        dcs_start(w, victim);
        REQUIRE(dcs_await(w, SETTLE_US, dcs_are_connected), "a node does not return");
        dcs_run(w, 10 * SECOND);
    }
    REQUIRE(total_us <= KILLS * KILLED_US, "remote nodes slow the local failure detection");
    return NULL;
}

/* ---- data centres that come and go ---- */

static const char *bootstrap(struct dcs *w)
{
    REQUIRE(bootstrap_under_faults(w, 2 + dcs_draw(w, 3)), "the cluster does not start");
    return NULL;
}

static const char *join_and_leave(struct dcs *w)
{
    REQUIRE(bootstrap_under_faults(w, 1 + dcs_draw(w, 3)), "the cluster does not start");
    const char *failure = join(w, dcs_draw(w, w->count), NULL);
    unsigned leaver = dcs_draw(w, w->count);

    if (failure != NULL)
        return failure;
    REQUIRE(insist(w, dcs_draw(w, w->count), RING_LEAVE_DATACENTER, leaver), "a leave is refused");
    REQUIRE(settle_under_faults(w), "a leave does not finish");
    for (unsigned s = 0; s < w->count; s++)
        REQUIRE(has_exited(w, s) == (s == leaver), "the wrong nodes have exited");
    return NULL;
}

/* Each leaves before it hears that the other does. */
static const char *both_leave(struct dcs *w)
{
    REQUIRE(bootstrap_under_faults(w, 2), "the cluster does not start");
    dcs_cut(w, 0, 1);
    for (unsigned s = 0; s < 2; s++)
        (void)dcs_commit(w, node_of(w, s), RING_LEAVE_DATACENTER, dcs_draw(w, 4) ? s : 1 - s);
    REQUIRE(settle_under_faults(w), "the leaves do not finish");
    REQUIRE(!has_exited(w, 0) || !has_exited(w, 1), "no data centre remains");
    return NULL;
}

/* A data centre is lost and removed, perhaps rebuilt under its name, and then its old nodes return. */
static const char *removed_dc_returns(struct dcs *w)
{
    REQUIRE(bootstrap_under_faults(w, 2 + dcs_draw(w, 3)), "the cluster does not start");
    unsigned lost = dcs_draw(w, w->count), survivor = (lost + 1) % w->count;

    w->dc[lost].removed = w->dc[lost].stopped = true;
    FOR_NODES (i, w, lost) {
        dcs_stop(w, i);
    }
    dcs_run(w, dcs_draw(w, DETECT_US));
    REQUIRE(insist(w, survivor, RING_REMOVE_DATACENTER, lost), "a removal is refused");
    REQUIRE(settle_under_faults(w), "a removal does not finish");
    const char *failure = dcs_draw(w, 2) ? join(w, survivor, w->dc[lost].name) : NULL;

    if (failure != NULL)
        return failure;
    w->dc[lost].stopped = false;
    REQUIRE(settle_under_faults(w) && has_exited(w, lost), "a removed data centre keeps running");
    return NULL;
}

/* Data centre 0 is cut off, and removes data centre 1 while the others remove it. */
static const char *removed_dc_removes(struct dcs *w)
{
    REQUIRE(bootstrap_under_faults(w, 2 + dcs_draw(w, 2)), "the cluster does not start");
    w->dc[0].removed = w->count > 2; /* the third data centre tells it */
    dcs_isolate(w, 0);
    dcs_run(w, DETECT_US);
    REQUIRE(insist(w, 1, RING_REMOVE_DATACENTER, 0) && insist(w, 0, RING_REMOVE_DATACENTER, 1),
            "a removal is refused");
    dcs_run(w, BOOTSTRAPPED_US);
    dcs_disturb(w, dcs_draw(w, 30 * SECOND));
    dcs_run(w, SETTLE_US);
    REQUIRE(has_exited(w, 0) == w->dc[0].removed, "a removed data centre keeps running");
    return NULL;
}

static const char *run_scenario(const char *(*scenario)(struct dcs *w), uint64_t seed)
{
    static struct dcs w;

    dcs_open(&w, seed);
    const char *failure = scenario(&w);

    dcs_close(&w);
    return w.failure != NULL ? w.failure : failure;
}

bool datacenters_check(uint64_t seed, unsigned runs)
{
    static const struct {
        const char *name;
        const char *(*run)(struct dcs *w);
    } scenarios[] = {
        {"cuts", cuts},
        {"cut beside a third data centre", cut_beside_a_third},
        {"report passed on", report_passed_on},
        {"local kills", local_kills},
        {"bootstrap", bootstrap},
        {"join and leave", join_and_leave},
        {"both leave", both_leave},
        {"removed DC returns", removed_dc_returns},
        {"removed DC removes another", removed_dc_removes},
        {"members leave", leavers_scenario},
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
