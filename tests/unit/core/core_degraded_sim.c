/* A simulator of the detection of degraded nodes. All nodes must agree on a fault, keep that result while the fault lasts,
 * and drop it afterwards. Nothing else may change a result. SEEDS sets the number of runs of each scene. */
#define CLOCKWISE_PLANTED_BUGS
// NOLINTBEGIN(bugprone-suspicious-include)
#include "core/degraded/degraded.c"
#include "core/degraded/degraded_heartbeat.c"
#include "core/degraded/degraded_judge.c"
#include "core/degraded/degraded_meter.c"
#include "core/degraded/degraded_state.c"
#include "tests/sim/detectors.c"
// NOLINTEND(bugprone-suspicious-include)

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define RETURN_MS 21000 /* the window of losses, and the first wait */
#define NOBODY    DETECTORS_MAX

int sim_bug;

static struct detectors *cluster;
static unsigned victim, partner;
static const char *violation;

#define FOR_NODES(i) for (unsigned i = 0; (i) < cluster->count; (i)++)
#define FAULTS(i)    cluster->nodes[i].faults

static uint32_t below(uint32_t bound)
{
    return (uint32_t)rand_below(&cluster->rand, bound);
}

static void require(bool holds, const char *otherwise)
{
    if (!holds && violation == NULL)
        violation = otherwise;
}

static bool all_agree(enum degraded_cause cause, unsigned a, unsigned b)
{
    FOR_NODES (at)
        FOR_NODES (of)
            if (detectors_cause(cluster, at, of) != (of == a || of == b ? cause : DEGRADED_NO))
                return false;
    return true;
}

/* Returns how long it took. */
static uint64_t await(enum degraded_cause cause, unsigned a, unsigned b, uint64_t limit_ms)
{
    uint64_t ms = 0;

    for (; ms < limit_ms && !all_agree(cause, a, b); ms += DEGRADED_TICK_MS)
        detectors_run(cluster, DEGRADED_TICK_MS);
    require(ms < limit_ms, cause == DEGRADED_NO ? "a node does not return"
                                                : "the nodes do not agree on the fault");
    return ms;
}

static void stay(uint64_t ms)
{
    require(!detectors_run(cluster, ms), "a result changes without a reason");
}

static uint64_t heal(uint64_t limit_ms)
{
    detectors_heal(cluster);
    return await(DEGRADED_NO, NOBODY, NOBODY, limit_ms);
}

static void expect(enum degraded_cause cause, uint64_t limit_ms)
{
    await(cause, victim, cause == DEGRADED_LINK ? partner : NOBODY, limit_ms);
    stay(8000);
    heal(RETURN_MS);
    stay(2000);
}

/* Faults. */

static void bad_disk(void)
{
    stay(1000);
    detectors_inject(cluster, below(2) ? GRAY_HUNG_DISK : GRAY_SLOW_DISK, victim, 0);
    expect(DEGRADED_DISK, 2500);
}

static void hung_journal(void)
{
    FAULTS(victim).log_sync_ms = DETECTORS_HUNG_MS;
    expect(DEGRADED_DISK, 7000);
}

static void lossy_node(void)
{
    stay(1000);
    detectors_inject(cluster, GRAY_LOSS, victim, 0);
    expect(DEGRADED_NETWORK, 2 * (uint64_t)GRAY_DETECTION_MS);
}

static void delayed_node(void)
{
    uint32_t delay_ms = 50 + below(400);

    stay(2000);
    FOR_NODES (i)
        FAULTS(victim).to[i].delay_ms = delay_ms;
    expect(DEGRADED_NETWORK, GRAY_DETECTION_MS);
}

static void broken_link(void)
{
    stay(1000);
    detectors_inject(cluster, below(2) ? GRAY_BROKEN_LINK : GRAY_ONE_WAY_LINK, victim, partner);
    expect(DEGRADED_LINK, cluster->count <= DEGRADED_NEIGHBOURS + 1 ? 3000 : 7000);
}

static void add_remote_member(void)
{
    FOR_NODES (i) {
        cluster->nodes[i].view.remote_count = 1;
        cluster->nodes[i].view.members[cluster->count] =
            (struct member){.id = {{0xff}}, .state = MEMBER_ALIVE};
    }
}

static void broken_remote_link(void)
{
    add_remote_member();
    FAULTS(victim).misses_remote = true;
    await(DEGRADED_LINK, victim, NOBODY, 8000);
    stay(4000);
    FOR_NODES (i) {
        const struct degraded *d = &cluster->nodes[i].detector;
        uint16_t remote = (uint16_t)cluster->count;

        require(degraded_remote_link_is_bad(d, (uint16_t)victim, remote) &&
                    (degraded_cause_of(d, remote) == DEGRADED_LINK) == (i == victim),
                "the remote link is not named");
    }
    unsigned a = (victim + 1) % cluster->count, b = (victim + 2) % cluster->count;

    /* A local link goes first. */
    detectors_inject(cluster, GRAY_BROKEN_LINK, a, b);
    await(DEGRADED_LINK, a, b, RETURN_MS);
    heal(RETURN_MS);
}

/* One node notices it first, and reconnects last. */
static void cut_between_datacenters(void)
{
    add_remote_member();
    for (unsigned step = 0; step < 4; step++) {
        FOR_NODES (i)
            FAULTS(i).misses_remote = i == victim ? step < 3 : step == 1;
        stay(step == 1 ? 8000 : 4000);
    }
}

static void refused_connections(void)
{
    FAULTS(victim).to[partner].refused = true;
    expect(DEGRADED_LINK, 7000);
}

static void lossy_link(void)
{
    partner = (victim + 1) % cluster->count;
    FAULTS(victim).to[partner].loss_percent = GRAY_LOSS_PERCENT + below(40);
    expect(DEGRADED_LINK, 2 * (uint64_t)GRAY_DETECTION_MS);
}

static void lossy_connections(void)
{
    uint32_t sent = 12 + below(1000);

    FOR_NODES (i)
        FAULTS(victim).to[i].per_tick = (struct degraded_segments){sent, sent / 12};
    expect(DEGRADED_NETWORK, GRAY_DETECTION_MS);
}

static void relapses(void)
{
    for (uint64_t wait_ms = DEGRADED_FIRST_WAIT_MS; wait_ms <= 20000; wait_ms *= 2) {
        detectors_inject(cluster, GRAY_HUNG_DISK, victim, 0);
        await(DEGRADED_DISK, victim, NOBODY, GRAY_DETECTION_MS);
        require(heal(wait_ms + 3000) >= wait_ms, "a node returns too early");
    }
}

/* One disk after the other hangs, while the earlier ones still wait to return. */
static void wandering_fault(void)
{
    for (unsigned node = 0; node < 3; node++) {
        detectors_heal(cluster);
        detectors_inject(cluster, GRAY_HUNG_DISK, node, 0);
        detectors_run(cluster, 4000);
        FOR_NODES (at) {
            unsigned avoided = 0;

            FOR_NODES (of)
                avoided += detectors_cause(cluster, at, of) != DEGRADED_NO;
            require(2 * avoided < cluster->count, "a majority is avoided");
            require(detectors_cause(cluster, at, node) == DEGRADED_DISK,
                    "an old fault hides a new one");
        }
    }
}

/* Each break is a relapse for its ends, whose waits grow. */
static void wandering_broken_link(void)
{
    stay(1000);
    for (unsigned i = 0; i < 6; i++) {
        detectors_heal(cluster);
        detectors_inject(cluster, GRAY_BROKEN_LINK, i % 3, (i + 1) % 3);
        await(DEGRADED_LINK, i % 3, (i + 1) % 3, 9000);
    }
}

/* No faults of one node. */

static void equally_bad(void)
{
    uint32_t sync_ms = below(2) ? DETECTORS_HUNG_MS : below(3000), loss = below(15),
             delay_ms = below(200);

    stay(2000);
    FOR_NODES (i) {
        FAULTS(i).sync_ms = sync_ms - below(sync_ms / 2 + 1);
        FOR_NODES (to) {
            FAULTS(i).to[to].loss_percent = loss;
            FAULTS(i).to[to].delay_ms = delay_ms;
        }
    }
    stay(12000);
    detectors_heal(cluster);
    stay(8000);
}

static void hiccups(void)
{
    for (int i = 0; i < 4; i++) {
        FAULTS(victim).sync_ms = DETECTORS_HUNG_MS;
        stay(below(800));
        detectors_heal(cluster);
        stay(1000);
        FAULTS(victim).log_sync_ms = DETECTORS_HUNG_MS;
        stay(below(3000));
        detectors_heal(cluster);
        stay(1000);
    }
}

static void busy_host(void)
{
    stay(2000);
    FAULTS(victim).lag_ms = DEGRADED_TICK_MS * below(4);
    stay(8000);
    FAULTS(victim).frozen = true;
    stay(below(8000));
    detectors_heal(cluster);
    detectors_restart(cluster, partner);
    stay(5000);
}

static void congestion(void)
{
    FOR_NODES (i)
        FAULTS(victim).to[i].per_tick =
            below(2) ? (struct degraded_segments){8000, 400} : (struct degraded_segments){500, 5};
    stay(6000);
}

static void far_node(void)
{
    FOR_NODES (i)
        FAULTS(victim).to[i].delay_ms = FAULTS(i).to[victim].delay_ms = 100;
    stay(6000);
}

/* Only neighbours see the end of an outage, so in a large cluster a slow reconnection is a broken link. */
static void outage(void)
{
    stay(1000);
    FOR_NODES (i)
        detectors_inject(cluster, GRAY_BROKEN_LINK, victim, i);
    stay(1500 + below(6000));
    detectors_heal(cluster);
    if (cluster->count <= DEGRADED_NEIGHBOURS + 1)
        stay(8000);
}

static void blocked_datagrams(void)
{
    stay(1000);
    FAULTS(victim).to[partner].loss_percent = FAULTS(partner).to[victim].loss_percent = 100;
    stay(8000);
}

#define SCENE(name)                                                                                \
    {                                                                                              \
#name, name                                                                                \
    }

static const struct scene {
    const char *name;
    void (*play)(void);
} scenes[] = {SCENE(bad_disk),
              SCENE(hung_journal),
              SCENE(lossy_node),
              SCENE(delayed_node),
              SCENE(broken_link),
              SCENE(refused_connections),
              SCENE(broken_remote_link),
              SCENE(cut_between_datacenters),
              SCENE(lossy_link),
              SCENE(relapses),
              SCENE(wandering_fault),
              SCENE(equally_bad),
              SCENE(hiccups),
              SCENE(busy_host),
              SCENE(far_node),
              SCENE(outage),
              SCENE(blocked_datagrams),
              SCENE(lossy_connections),
              SCENE(congestion),
              SCENE(wandering_broken_link)};

static bool play(const struct scene *scene, unsigned nodes, uint64_t seed)
{
    cluster = detectors_new(nodes, seed);
    victim = below(nodes);
    partner = (victim + 1 + below(nodes - 1)) % nodes;
    violation = NULL;
    scene->play();
    detectors_free(cluster);
    if (violation != NULL)
        print_message("seed %u, %u nodes, %s: %s\n", (unsigned)seed, nodes, scene->name, violation);
    return violation == NULL;
}

static const unsigned sizes[] = {9, 3, 3, 5, 3, 4, 3, 5};

static bool play_all(uint64_t seeds)
{
    for (uint64_t seed = 1; seed <= seeds; seed++)
        for (size_t i = 0; i < sizeof scenes / sizeof *scenes; i++)
            if (!play(&scenes[i], sizes[seed % 8], seed))
                return false;
    return true;
}

static void only_real_faults_are_avoided_and_nothing_flaps(void **state)
{
    const char *wanted = getenv("SEEDS");

    (void)state;
    assert_true(play_all(wanted != NULL ? strtoul(wanted, NULL, 10) : 16));
}

static void reports_reach_all_nodes_of_a_large_cluster(void **state)
{
    (void)state;
    assert_true(play(&(struct scene)SCENE(lossy_node), 40, 1));
    assert_true(play(&(struct scene)SCENE(broken_link), DETECTORS_MAX, 1));
}

static void find_bug(int bug, const char *name, struct scene scene, const char *checker)
{
    bool found = false;

    sim_bug = bug;
    print_message("%s: ", name);
    for (uint64_t seed = 1; seed <= 40 && !found; seed++)
        found = !play(&scene, sizes[seed % 8], seed) && violation != NULL &&
                strcmp(violation, checker) == 0;
    sim_bug = BUG_NONE;
    if (!found)
        fail_msg("%s: no seed of %s fails with '%s'", name, scene.name, checker);
}

static void each_injected_bug_is_found(void **state)
{
    (void)state;
#define X(name, text, where, checker)                                                              \
    find_bug(BUG_##name, #name, (struct scene)SCENE(where), checker);
#include "core/planted_degraded.def"
#undef X
}

static void a_report_keeps_its_bytes_and_a_malformed_one_changes_nothing(void **state)
{
    uint8_t bytes[43] = {1, 3, 1, 0x34, 0x12, 0, 0, 0, 0, 0, 0, 4}, again[sizeof bytes];
    struct gossip_HEARTBEAT m = {
        .from = 1, .sequence = 1, .sent_ms = 1, .reports = {bytes, sizeof bytes - 1}};

    (void)state;
    cluster = detectors_new(3, 1);
    detectors_run(cluster, 500);
    struct degraded *d = &cluster->nodes[0].detector;
    const struct node_id *sender = &d->view->members[1].id;

    assert_int_equal(degraded_receive(d, sender, &m, 500), -ERR_FORMAT);
    m.reports.len++;
    bytes[1]++;
    assert_int_equal(degraded_receive(d, sender, &m, 500), -ERR_FORMAT);
    bytes[1]--;
    assert_int_equal(degraded_receive(d, &d->view->members[2].id, &m, 500), 0);
    assert_int_equal(degraded_cause_of(d, 1), DEGRADED_NO);

    assert_int_equal(degraded_receive(d, sender, &m, 500), 0);
    assert_int_equal(degraded_cause_of(d, 1), DEGRADED_DISK);
    assert_true(degraded_is_recovering(d, 1) && degraded_link_is_reported(d, 1, 2));
    assert_int_equal(d->peers[1].report.version, 0x1234);
    encode_report(d, 1, again);
    assert_memory_equal(again, bytes, sizeof bytes);
    detectors_free(cluster);
}

static void detection_needs_three_members(void **state)
{
    (void)state;
    cluster = detectors_new(4, 1);
    struct ring_view *view = &cluster->nodes[0].view;

    view->members[3].state = MEMBER_LEFT;
    assert_true(degraded_applies(view));
    view->members[2].state = MEMBER_LEFT;
    assert_false(degraded_applies(view));
    detectors_free(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_real_faults_are_avoided_and_nothing_flaps),
        cmocka_unit_test(reports_reach_all_nodes_of_a_large_cluster),
        cmocka_unit_test(a_report_keeps_its_bytes_and_a_malformed_one_changes_nothing),
        cmocka_unit_test(detection_needs_three_members),
        cmocka_unit_test(each_injected_bug_is_found),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
