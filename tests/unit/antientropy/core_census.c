/* The census of four nodes. The tests look at partition 0, whose only fallback is node 3, as node 0 sees it. */
#include "core/available/antientropy/census.h"

#include "base/err.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

enum { NODES = 4, FALLBACK = 3, Q_BITS = 3, Q = 1 << Q_BITS };
enum { HINT_AGE_MS = 3600000, WINDOW_MS = 60000, BACK_MS = HINT_AGE_MS + WINDOW_MS };

static struct node {
    struct ring_view view;
    struct ring_index index;
    struct remote remote;
    struct census census;
    bool stores, is_deaf, is_asked;
    struct repair request;
} * nodes;

static struct remote_time now;
static bool speaks_census;

static bool ask(void *arg, uint16_t member, const struct repair *m)
{
    (void)arg;
    nodes[member].request = *m;
    nodes[member].is_asked = speaks_census;
    return speaks_census;
}

static bool stores(void *arg, uint32_t partition)
{
    return partition == 0 && ((const struct node *)arg)->stores;
}

static void publish(struct node *n)
{
    ring_index_build(&n->view, n->view.n, &n->index);
    remote_set_view(&n->remote, &n->view, &n->index, now);
    census_note_view(&n->census);
}

static int answer(int i)
{
    uint8_t stored[CENSUS_BYTES];
    struct repair m =
        census_answer(&nodes[i].census, &nodes[i].request.u.CENSUS, now.mono_us, stored);

    nodes[i].is_asked = false;
    return census_receive(&nodes[0].census, &nodes[i].view.members[i].id, &m.u.CENSUS_DONE, now);
}

static void pass(uint64_t ms)
{
    for (uint64_t end_ms = now.wall_ms + ms; now.wall_ms < end_ms;) {
        now.wall_ms += 500;
        now.mono_us += 500000;
        census_tick(&nodes[0].census, now);
        for (int i = 1; i < NODES; i++)
            if (nodes[i].is_asked && !nodes[i].is_deaf)
                assert_int_equal(answer(i), 0);
    }
}

/* The replicas have just been compared. */
static uint64_t compare(void)
{
    return census_advance(&nodes[0].census, 0, now.wall_ms - BACK_MS);
}

/* Is a watermark that is proposed now adopted after a round? */
static bool watermark_moves(void)
{
    uint64_t proposed_ms = now.wall_ms - BACK_MS;

    census_reset(&nodes[0].census);
    assert_int_equal(compare(), 0);
    pass(WINDOW_MS * 3 / 4);
    uint64_t adopted_ms = compare();

    assert_true(adopted_ms == 0 || adopted_ms == proposed_ms);
    return adopted_ms != 0;
}

static int set_up(void **state)
{
    struct remote_conf conf = {.interval_ms = 10000, .hint_age_ms = HINT_AGE_MS};

    (void)state;
    now = (struct remote_time){.mono_us = 1, .wall_ms = 10ull * BACK_MS};
    speaks_census = true;
    nodes = calloc(NODES, sizeof *nodes);
    assert_non_null(nodes);
    for (struct node *n = nodes; n < nodes + NODES; n++) {
        n->view = (struct ring_view){.epoch = 1,
                                     .q_bits = Q_BITS,
                                     .n = 3,
                                     .member_count = NODES,
                                     .self = (uint16_t)(n - nodes)};
        for (int i = 0; i < NODES; i++)
            n->view.members[i] = (struct member){.id = {{(uint8_t)(i + 1)}}, .workers = 1};
        for (int p = 0; p < Q; p++)
            n->view.owner[p] = n->view.next[p] = (uint16_t)(p % NODES);
        n->stores = n != &nodes[FALLBACK];
        remote_init(&n->remote, &conf, Q, 1);
        census_init(&n->census, &(struct census_host){.arg = n, .ask = ask, .stores = stores},
                    &n->remote, now.mono_us);
        publish(n);
    }
    return 0;
}

static int set_up_running(void **state)
{
    set_up(state);
    pass(2ull * WINDOW_MS);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    free(nodes);
    return 0;
}

static void a_node_that_has_just_started_names_every_partition(void **state)
{
    (void)state;
    assert_false(watermark_moves());
    assert_true(watermark_moves());
}

static void a_copy_holds_the_watermark_for_a_window_after_its_deletion(void **state)
{
    (void)state;
    nodes[FALLBACK].stores = true;
    assert_false(watermark_moves());
    assert_int_equal(census_hold_of(&nodes[0].census, FALLBACK), CENSUS_HOLD_COPY);
    assert_int_equal(census_hold_of(&nodes[0].census, 1), CENSUS_HOLD_NONE);
    census_note_deletion(&nodes[FALLBACK].census, 0, now.mono_us);
    nodes[FALLBACK].stores = false;
    assert_false(watermark_moves());
    assert_true(watermark_moves());
    assert_int_equal(census_held_us(&nodes[0].census), 0);
}

static void sync_times_from_before_the_round_confirm_nothing(void **state)
{
    uint64_t proposed_ms = now.wall_ms - BACK_MS;

    (void)state;
    assert_int_equal(compare(), 0);
    pass(WINDOW_MS);
    assert_int_equal(census_advance(&nodes[0].census, 0, proposed_ms), 0);
    assert_int_equal(compare(), proposed_ms);
}

static void a_silent_member_holds_the_watermark_until_it_is_written_off(void **state)
{
    struct member *dead = &nodes[0].view.members[FALLBACK];

    (void)state;
    nodes[FALLBACK].is_deaf = true;
    dead->state = MEMBER_FAULTY;
    pass(HINT_AGE_MS);
    assert_false(watermark_moves());
    assert_true(census_held_us(&nodes[0].census) > HINT_AGE_MS * 1000ull);
    assert_int_equal(census_hold_of(&nodes[0].census, FALLBACK), CENSUS_HOLD_SILENT);
    dead->going = MEMBER_GONE;
    assert_false(watermark_moves());
    dead->written_off = 1;
    assert_true(watermark_moves());
}

static void a_former_member_counts_until_it_has_finished(void **state)
{
    struct member *left = &nodes[0].view.members[FALLBACK];

    (void)state;
    nodes[FALLBACK].is_deaf = true;
    left->state = MEMBER_LEFT;
    left->unfinished = 1;
    assert_false(watermark_moves());
    left->unfinished = 0;
    assert_true(watermark_moves());
}

static void an_answer_counts_only_in_time_and_under_the_same_ring(void **state)
{
    (void)state;
    nodes[FALLBACK].is_deaf = true;
    assert_false(watermark_moves());
    now.mono_us += WINDOW_MS * 1000ull;
    now.wall_ms += WINDOW_MS;
    assert_int_equal(answer(FALLBACK), 0);
    now.wall_ms++;
    assert_int_equal(compare(), 0);

    nodes[FALLBACK].is_deaf = false;
    assert_true(watermark_moves());
    nodes[FALLBACK].view.epoch++;
    publish(&nodes[FALLBACK]);
    assert_false(watermark_moves());
}

static void a_new_ring_discards_a_cleared_watermark(void **state)
{
    (void)state;
    assert_int_equal(compare(), 0);
    pass(WINDOW_MS);
    nodes[0].view.epoch++;
    publish(&nodes[0]);
    assert_int_equal(compare(), 0);
}

static void before_the_upgrade_only_a_ring_without_fallbacks_purges(void **state)
{
    (void)state;
    speaks_census = false;
    assert_false(watermark_moves());
    nodes[0].view.n = NODES;
    publish(&nodes[0]);
    assert_true(watermark_moves());
}

static void an_answer_of_the_wrong_length_is_refused(void **state)
{
    uint8_t stored[CENSUS_BYTES];
    struct node *fallback = &nodes[FALLBACK];

    (void)state;
    fallback->is_deaf = true;
    pass(WINDOW_MS / 4);
    struct repair m =
        census_answer(&fallback->census, &fallback->request.u.CENSUS, now.mono_us, stored);

    m.u.CENSUS_DONE.stored.len = 0;
    assert_int_equal(census_receive(&nodes[0].census, &fallback->view.members[FALLBACK].id,
                                    &m.u.CENSUS_DONE, now),
                     -ERR_FORMAT);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up_running, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_node_that_has_just_started_names_every_partition, set_up,
                                        tear_down),
        TEST(a_copy_holds_the_watermark_for_a_window_after_its_deletion),
        TEST(sync_times_from_before_the_round_confirm_nothing),
        TEST(a_silent_member_holds_the_watermark_until_it_is_written_off),
        TEST(a_former_member_counts_until_it_has_finished),
        TEST(an_answer_counts_only_in_time_and_under_the_same_ring),
        TEST(a_new_ring_discards_a_cleared_watermark),
        TEST(before_the_upgrade_only_a_ring_without_fallbacks_purges),
        TEST(an_answer_of_the_wrong_length_is_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
