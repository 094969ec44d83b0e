/* What health says about data centres. There are three of three nodes, and this node is the first of dc1. */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <setjmp.h>

#include <cmocka.h>

#include "core/linearizable/group/group_watermark.h"
#include "core/protocol.h"
#include "gossipd/health/admin_health_datacenters.h"
#include "gossipd/health/admin_health_groups.h"
#include "gossipd/health/loss.h"
#include "gossipd/health/placement_summary.h"
#include "shm/worker_seg.h"

#include <string.h>

enum { DCS = 3, EACH = 3, NODES = DCS * EACH, Q_BITS = 3, DB = 1 };

static struct health h;
static struct report reports[NODES];
static struct worker_body worker;
static char text[STATUS_TEXT];

/* The first voter leads. */
static void place(struct ring_placement placement)
{
    uint16_t members[LIMIT_REPLICAS + LIMIT_DATACENTERS];
    struct group_status s = {.state = GROUP_FOLLOWER, .era = 1, .written = true};

    h.view.placement[DB] = placement;
    uint32_t voters = group_place(&h.view, &h.index, group_of(DB), members);

    s.member_count =
        voters + group_place_learners(&h.view, &h.index, group_of(DB), members + voters);
    s.leader = h.view.members[members[0]].id;
    for (uint32_t i = 0; i < s.member_count; i++)
        s.members[i] = (struct group_member_status){
            .node = h.view.members[members[i]].id, .voter = i + 1, .learner = i >= voters};
    for (unsigned i = 0; i < NODES; i++)
        reports[i].replicas[DB] = (struct group_status){0};
    for (uint32_t i = 0; i < s.member_count; i++) {
        s.voter = i + 1;
        s.state = i == 0 ? GROUP_LEADER : GROUP_FOLLOWER;
        s.serving = i == 0;
        reports[members[i]].replicas[DB] = s;
    }
}

static int three_datacenters(void **state)
{
    struct ring_view *v = &h.view;

    (void)state;
    memset(&h, 0, sizeof h);
    memset(&worker, 0, sizeof worker);
    memset(reports, 0, sizeof reports);
    *v = (struct ring_view){.epoch = 1,
                            .q_bits = Q_BITS,
                            .n = EACH,
                            .member_count = EACH,
                            .remote_count = NODES - EACH,
                            .remote_datacenters = DCS - 1,
                            .groups = {.founding = 1, .databases = DB + 1}};
    for (unsigned dc = 0; dc < DCS; dc++) {
        struct ring_datacenter *d = &v->datacenters[dc];

        *d = (struct ring_datacenter){.id = dc + 1,
                                      .state = DATACENTER_ACTIVE,
                                      .n = EACH,
                                      .first = dc * EACH,
                                      .count = EACH,
                                      .epoch = 1};
        snprintf(d->name, sizeof d->name, "dc%u", dc + 1);
        for (uint32_t p = 0; p < 1u << Q_BITS; p++) {
            d->owner[p] = d->next[p] = (uint16_t)(d->first + p % EACH);
            v->owner[p] = v->next[p] = p % EACH;
        }
    }
    for (unsigned i = 0; i < NODES; i++) {
        v->members[i] = (struct member){.id = {{i + 1}}, .site = i / EACH, .workers = 1};
        snprintf(v->members[i].name, LIMIT_NAME, "node%u", i + 1);
        h.report[i] = h.group_report[i] = &reports[i];
    }
    ring_index_build(v, v->n, &h.index);
    place((struct ring_placement){0});
    return 0;
}

static void stop(unsigned member)
{
    h.view.members[member].state = MEMBER_FAULTY;
    h.report[member] = h.group_report[member] = NULL;
}

/* Only the links have noticed yet. */
static void cut(unsigned dc)
{
    for (unsigned i = dc * EACH; i < (dc + 1) * EACH; i++) {
        worker.peers[i].unreachable = 1;
        h.report[i] = h.group_report[i] = NULL;
    }
}

static void assert_health(enum health_verdict verdict, bool safe, const char *words)
{
    static struct report_poll poll;
    const struct datacenter_sources from = {.view = &h.view, .workers = {&worker}};
    struct datacenter_stats stats[LIMIT_DATACENTERS];
    FILE *out = fmemopen(text, sizeof text - 1, "w");

    datacenter_stats_read(&from, stats);
    for (unsigned dc = 1; dc < DCS; dc++) {
        reports[0].datacenters[dc].cut_off = stats[dc].cut_off;
        reports[0].datacenters[dc].suspends_tombstones = stats[dc].suspends_tombstones;
    }
    h.own = reports[0];
    h.members = h.members_up = EACH;
    h.verdict = HEALTH_OK;
    h.count = 0;
    h.safe_to_stop = true;
    h.failing = (struct group_mask){0};
    admin_health_datacenters_sum(&h, stats);
    admin_health_datacenters_check_own(&h);
    admin_health_datacenters_check_others(&h);
    admin_health_groups_prepare(&h);
    if (health_is_joined(&h))
        admin_health_groups_check(NULL, &poll, &h);
    admin_health_print(&h, out);
    fclose(out);
    if (h.verdict != verdict || h.safe_to_stop != safe || strstr(text, words) == NULL)
        fail_msg("wanted '%s' in: %s(safe to stop: %d)", words, text, h.safe_to_stop);
}

static unsigned voter_in(unsigned dc)
{
    unsigned member = dc * EACH;

    while (reports[member].replicas[DB].state == GROUP_ABSENT)
        member++;
    return member;
}

static void a_short_lag_is_healthy_and_a_long_one_is_summed_over_the_local_nodes(void **state)
{
    (void)state;
    reports[0].datacenters[1] = (struct datacenter_report){.lag_ms = 80, .bytes = 1024};
    reports[2 * EACH].datacenters[1] = (struct datacenter_report){.lag_ms = 99000, .bytes = 9999};
    assert_health(HEALTH_OK, true, "OK: 9 of 9 nodes are up in 3 data centres\n");
    reports[1].datacenters[1] = (struct datacenter_report){.lag_ms = 12000, .bytes = 1024};
    assert_health(HEALTH_DEGRADED, true, "dc2 lags by 12s, with a backlog of 2.0 KiB");
    reports[2].datacenters[1].overflowed = true;
    assert_health(HEALTH_DEGRADED, true, "anti-entropy has to carry the backlog");
}

static void a_cut_is_degraded_and_suspends_tombstone_removal(void **state)
{
    (void)state;
    place((struct ring_placement){.replicas_in = 2});
    assert_health(HEALTH_OK, true, "");
    assert_int_equal(placement_summary_state(&h, DB), PLACEMENT_REACHED);
    cut(1);
    h.wall_ms = 70000;
    reports[1].datacenters[1].sync_age_ms = 10000;
    assert_health(HEALTH_DEGRADED, true,
                  "DEGRADED: data centre dc2 is cut off\n"
                  "note: tombstone removal is suspended since 1970-01-01 00:01:00 UTC");
    assert_int_equal(h.groups_failing, 0);
}

static void a_database_whose_home_is_cut_off_is_unavailable_but_the_node_is_not(void **state)
{
    (void)state;
    for (unsigned learner = 0; learner <= 1; learner++) {
        place((struct ring_placement){.home = 1, .replicas_in = learner});
        cut(1);
        assert_health(HEALTH_DEGRADED, true,
                      "database 1 is unavailable from here, because its home dc2 is cut off\n");
        assert_int_equal(h.groups_failing, 1u << DB);
        assert_string_equal(admin_group_state_text(&h.groups[DB]), "cut off");
    }
}

static void a_linearizable_database_0_whose_home_is_cut_off_makes_the_node_unavailable(void **state)
{
    (void)state;
    h.view.groups.db0_linearizable = true;
    h.view.placement[0].home = 1;
    cut(1);
    assert_health(HEALTH_UNAVAILABLE, true, "database 0 is unavailable from here");
    assert_null(strstr(text, "tombstone"));
}

static void a_remote_home_without_a_majority_is_degraded(void **state)
{
    (void)state;
    place((struct ring_placement){.home = 1});
    stop(EACH);
    stop(EACH + 1);
    assert_health(HEALTH_DEGRADED, true,
                  "node4 and node5 in dc2 are down; database 1 has no majority\n");
}

static void a_local_voter_may_stop_only_while_the_majority_can_spare_it(void **state)
{
    (void)state;
    place((struct ring_placement){.survive = RING_SURVIVE_DATACENTER});
    stop(voter_in(1));
    assert_health(HEALTH_DEGRADED, true, "in dc2 is down");
    cut(1);
    assert_health(HEALTH_DEGRADED, false, "database 1 needs every voter in this data centre");
    assert_int_equal(h.groups_failing, 0);
    cut(2);
    assert_health(HEALTH_DEGRADED, true, "because too many of its voters are cut off");
}

static void a_database_that_may_still_be_beyond_a_cut_is_not_called_lost(void **state)
{
    (void)state;
    place((struct ring_placement){.home = 1});
    h.view.placement[DB].home = 0;
    assert_health(HEALTH_DEGRADED, false, "still adding a voter");
    assert_int_equal(placement_summary_state(&h, DB), PLACEMENT_MOVING);
    cut(1);
    assert_health(HEALTH_DEGRADED, true, "database 1 is unavailable from here");
    assert_false(h.groups[DB].stuck);
    assert_int_equal(placement_summary_state(&h, DB), PLACEMENT_UNKNOWN);
}

static void two_active_datacenters_cannot_fail_over(void **state)
{
    (void)state;
    h.view.datacenters[2].state = DATACENTER_JOINING;
    place((struct ring_placement){.survive = RING_SURVIVE_DATACENTER});
    reports[NODES - 1].vnodes = reports[NODES - 2].vnodes = 8;
    reports[NODES - 1].vnodes_done = 3;
    assert_health(HEALTH_DEGRADED, false, "dc3 is joining (3 of 16 replicas are in sync)");
    assert_non_null(strstr(text, "note: database 1 cannot fail over"));
}

static void a_datacenter_that_does_not_serve_says_why(void **state)
{
    static const char *const reasons[] = {[DATACENTER_WAITING] =
                                              "clockwise cluster join-datacenter dc1",
                                          [DATACENTER_JOINING] = "dc1 is joining",
                                          [DATACENTER_LEAVING] = "dc1 is leaving",
                                          [DATACENTER_DRAINING] = "dc1 is leaving",
                                          [DATACENTER_LEFT] = "dc1 has left",
                                          [DATACENTER_REMOVED] = "dc1 was removed"};

    (void)state;
    place((struct ring_placement){.home = 1});
    for (unsigned s = DATACENTER_WAITING; s <= DATACENTER_REMOVED; s++) {
        h.view.datacenters[0].state = s;
        if (reasons[s] != NULL)
            assert_health(HEALTH_UNAVAILABLE, s >= DATACENTER_LEFT, reasons[s]);
    }
}

static void only_a_datacenter_that_was_never_listed_waits_to_be_joined(void **state)
{
    static const struct {
        const char *datacenter;
        uint64_t id;
        uint8_t state;
    } nodes[] = {{"dc1", 1, MEMBER_ALIVE}, {"new", 7, MEMBER_FAULTY}, {"new", 7, MEMBER_ALIVE},
                 {"new", 0, MEMBER_ALIVE}, {"gone", 2, MEMBER_ALIVE}, {"gone", 0, MEMBER_ALIVE},
                 {"dc1", 0, MEMBER_ALIVE}, {"dead", 8, MEMBER_FAULTY}};
    static struct member_row rows[sizeof nodes / sizeof *nodes];
    static struct membership m = {
        .row = rows,
        .count = sizeof rows / sizeof *rows,
        .datacenters.list = {.count = 1,
                             .entry = {{.id = 2, .state = DATACENTER_REMOVED, .name = "gone"}}}};

    (void)state;
    for (uint16_t i = 0; i < m.count; i++) {
        rows[i].m.state = nodes[i].state;
        rows[i].told = (struct member_told){.datacenter = nodes[i].id, .added = true};
        snprintf(rows[i].m.datacenter, LIMIT_NAME, "%s", nodes[i].datacenter);
    }
    admin_health_datacenters_check_waiting(&m, &h);
    assert_int_equal(h.waiting_count, 1);
    assert_true(h.waiting[0].nodes == 3 && h.waiting[0].nodes_up == 2);
    assert_non_null(strstr(h.finding[0].text, "join-datacenter new"));
}

static void a_report_is_translated_into_the_view_of_its_receiver(void **state)
{
    static struct ring_view theirs;
    struct datacenter_report sent[LIMIT_DATACENTERS] = {
        [1] = {.lag_ms = 5, .overflowed = true}, [2] = {.bytes = 7}};
    struct datacenter_report got[LIMIT_DATACENTERS] = {{0}};
    /* Its second local member, the third of dc3 and the first of dc1. */
    uint8_t bits[MEMBER_BITS] = {1 << 1 | 1 << 5 | 1 << 6}, mine[MEMBER_BITS] = {0};
    uint8_t bytes[DATACENTER_REPORT_BYTES];

    (void)state;
    theirs = h.view;
    for (unsigned dc = 0; dc < DCS; dc++)
        theirs.datacenters[dc].id = (dc + 1) % DCS + 1;
    struct slice entries = slice_of(bytes, datacenter_report_encode(&theirs, sent, bits, bytes));

    datacenter_report_decode(&h.view, entries, got, mine);
    assert_true(datacenter_report_take_bits(&h.view, 1, 1, slice_of(bits, sizeof bits), mine));
    assert_true(got[2].lag_ms == 5 && got[2].overflowed && got[0].bytes == 7);
    assert_int_equal(mine[0] | mine[1] << 8, 1 << 0 | 1 << 4 | 1 << 8);

    memset(mine, 0, sizeof mine);
    h.view.datacenters[2].epoch++;
    entries.len--;
    datacenter_report_decode(&h.view, entries, got, mine);
    assert_int_equal(mine[0] | mine[1], 0);
}

static void assert_loss(uint32_t database, uint8_t to, enum loss_kind kind, uint64_t lag_ms)
{
    struct loss loss = loss_of(&h, database, 0, to);

    assert_int_equal(loss.kind, kind);
    assert_int_equal(loss.lag_ms, lag_ms);
}

static void the_loss_of_database_0_covers_every_node_on_both_sides(void **state)
{
    (void)state;
    assert_loss(0, 1, LOSS_UNKNOWN, 0); /* the members are unknown */
    for (unsigned i = 0; i < NODES; i++) {
        h.view.members[i].protocol = PROTOCOL_OLDEST;
        reports[i].epoch = 1;
        reports[i].datacenters[1].listed = reports[i].datacenters[2].listed = true;
    }
    assert_loss(0, 1, LOSS_NOTHING, 0);
    reports[EACH].datacenters[0].lag_unknown = true;
    assert_health(HEALTH_DEGRADED, true, "dc2 may lack writes of any age");
    assert_int_equal(loss_without(&h, 0, 0).kind, LOSS_NOTHING);
    reports[1].epoch = 2;
    assert_loss(0, 2, LOSS_UNKNOWN, 0);
    stop(1);
    assert_loss(0, 2, LOSS_UNKNOWN, 0);
    h.digest_lag_ms[1] = 9000;
    assert_loss(0, 2, LOSS_SINCE, 9000);
    h.view.datacenters[2].state = DATACENTER_JOINING;
    assert_loss(0, 2, LOSS_EVERYTHING, 0);
}

static void a_standby_lacks_the_writes_since_the_last_sample_that_it_has_reached(void **state)
{
    struct group_watermark marks[LIMIT_RAFT_MEMBERS] = {{0}};
    struct report *leader = reports;

    (void)state;
    place((struct ring_placement){.replicas_in = 2});
    while (!leader->replicas[DB].serving)
        leader++;
    struct group_status *s = &leader->replicas[DB];

    assert_health(HEALTH_OK, true, "");
    assert_loss(DB, 1, LOSS_EVERYTHING, 0); /* its copy is incomplete */
    reports[voter_in(1)].replicas[DB].recoverable = true;
    assert_loss(DB, 1, LOSS_NOTHING, 0);
    assert_loss(DB, 2, LOSS_EVERYTHING, 0);
    leader->mono_ms = 8999;
    s->monotonic = true;
    for (uint64_t second = 1; second <= 5; second++) {
        s->commit = 10 * second;
        s->members[EACH].synced = second < 3 ? s->commit : 29;
        group_watermark_sample(marks, 1000 * second, s);
    }
    assert_loss(DB, 1, LOSS_SINCE, 7000);
    s->monotonic = false; /* an older node reports wall times */
    assert_loss(DB, 1, LOSS_UNKNOWN, 0);
    s->monotonic = true;
    s->members[EACH].voter++;
    group_watermark_sample(marks, 6000, s);
    assert_loss(DB, 1, LOSS_UNKNOWN, 0);
}

static void without_a_leader_a_standby_goes_by_its_own_monotonic_clock(void **state)
{
    (void)state;
    place((struct ring_placement){.home = 1, .replicas_in = 1});
    struct report *r = &reports[voter_in(0)];
    struct group_status *s = &r->replicas[DB];

    s->recoverable = s->monotonic = true;
    s->time_ms = h.polled_ms = 9000;
    r->mono_ms = 500;
    cut(1);
    assert_health(HEALTH_DEGRADED, true, "dc2 is cut off");
    assert_int_equal(loss_of(&h, DB, 1, 0).kind, LOSS_UNKNOWN);
    s->complete_ms = 101;
    assert_int_equal(loss_of(&h, DB, 1, 0).kind, LOSS_SINCE);
    assert_int_equal(loss_of(&h, DB, 1, 0).lag_ms, 400);
}

static void a_silent_standby_is_never_complete_and_only_a_cut_leaves_its_lag(void **state)
{
    (void)state;
    place((struct ring_placement){.replicas_in = 2});
    unsigned standby = voter_in(1);

    stop(standby);
    assert_health(HEALTH_DEGRADED, true, "in dc2 is down");
    assert_loss(DB, 1, LOSS_UNKNOWN, 0);
    cut(1);
    assert_health(HEALTH_DEGRADED, true, "dc2 is cut off");
    assert_loss(DB, 1, LOSS_UNKNOWN, 0);
    struct report *leader = &reports[h.groups[DB].leader];

    leader->mono_ms = 500;
    leader->replicas[DB].monotonic = true;
    leader->replicas[DB].commit = 1;
    leader->replicas[DB].members[EACH].watermark_ms = 101;
    assert_loss(DB, 1, LOSS_SINCE, 400);
    h.contact[standby] = WORKER_PEER_EXITED;
    assert_loss(DB, 1, LOSS_UNKNOWN, 0);
}

static void receivers_that_are_down_may_have_had_the_only_copies(void **state)
{
    (void)state;
    for (unsigned i = 0; i < NODES; i++) {
        h.view.members[i].protocol = PROTOCOL_OLDEST;
        reports[i].epoch = 1;
        reports[i].datacenters[1].listed = true;
    }
    stop(EACH);
    assert_loss(0, 1, LOSS_NOTHING, 0);
    reports[EACH + 1].least_w = 1;
    assert_loss(0, 1, LOSS_UNKNOWN, 0);
    stop(EACH + 1);
    assert_loss(0, 1, LOSS_UNKNOWN, 0);
    cut(1);
    assert_loss(0, 1, LOSS_UNKNOWN, 0);
    assert_int_equal(loss_by_lag(&h, 0, 0, 1).kind, LOSS_NOTHING);
}

static void a_move_that_a_cut_interrupts_still_lists_the_loss_of_the_old_home(void **state)
{
    struct status_loss list[STATUS_LOSSES];
    bool listed = false;

    (void)state;
    place((struct ring_placement){.home = 1, .replicas_in = 1});
    h.view.placement[DB] = (struct ring_placement){.replicas_in = 2};
    cut(1);
    assert_health(HEALTH_DEGRADED, true, "dc2 is cut off");
    for (uint32_t i = loss_list(&h, list); i-- > 0;)
        listed |= list[i].database == DB && list[i].from == h.view.datacenters[1].id;
    assert_true(listed);
}

static void the_bytes_of_watermarks_never_change(void **state)
{
    const struct datacenter_report sent[LIMIT_DATACENTERS] = {[1].lag_unknown = true};
    struct report_replica r = {.status = {.member_count = 3, .members[1].watermark_ms = 0x0102}},
                          got;
    uint8_t members[REPLICA_MEMBERS_BYTES], bytes[DATACENTER_REPORT_BYTES], bits[MEMBER_BITS] = {0};
    struct gossip m = admin_replica_encode(&r, group_of(DB), 1, members);

    (void)state;
    assert_int_equal(m.u.REPLICA.watermarks.len, 16);
    assert_memory_equal(m.u.REPLICA.watermarks.data, "\0\0\0\0\0\0\0\0\2\1\0\0\0\0\0\0", 16);
    assert_true(admin_replica_decode(&m.u.REPLICA, &got));
    assert_memory_equal(got.status.members, r.status.members, sizeof r.status.members);
    datacenter_report_encode(&h.view, sent, bits, bytes);
    assert_int_equal(bytes[48], 16);
}

#define TEST(name) cmocka_unit_test_setup(name, three_datacenters)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_short_lag_is_healthy_and_a_long_one_is_summed_over_the_local_nodes),
        TEST(a_cut_is_degraded_and_suspends_tombstone_removal),
        TEST(a_database_whose_home_is_cut_off_is_unavailable_but_the_node_is_not),
        TEST(a_linearizable_database_0_whose_home_is_cut_off_makes_the_node_unavailable),
        TEST(a_remote_home_without_a_majority_is_degraded),
        TEST(a_local_voter_may_stop_only_while_the_majority_can_spare_it),
        TEST(a_database_that_may_still_be_beyond_a_cut_is_not_called_lost),
        TEST(two_active_datacenters_cannot_fail_over),
        TEST(a_datacenter_that_does_not_serve_says_why),
        TEST(only_a_datacenter_that_was_never_listed_waits_to_be_joined),
        TEST(a_report_is_translated_into_the_view_of_its_receiver),
        TEST(the_loss_of_database_0_covers_every_node_on_both_sides),
        TEST(a_standby_lacks_the_writes_since_the_last_sample_that_it_has_reached),
        TEST(without_a_leader_a_standby_goes_by_its_own_monotonic_clock),
        TEST(a_silent_standby_is_never_complete_and_only_a_cut_leaves_its_lag),
        TEST(receivers_that_are_down_may_have_had_the_only_copies),
        TEST(a_move_that_a_cut_interrupts_still_lists_the_loss_of_the_old_home),
        TEST(the_bytes_of_watermarks_never_change),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
