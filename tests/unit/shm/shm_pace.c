/* The rule of the throttle, against models of a node whose clients wait longer while it copies. SEED chooses other noise. */
#include "base/number.h"
#include "base/rand.h"
#include "shm/pace.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

enum { LEAST = 4, REST_US = 2000, SAMPLES_A_SECOND = 10, SETTLED = 100, LONG = 5000 };

/* Speeds are in MB/s. */
static struct model {
    uint64_t full_speed;
    uint64_t base_us;       /* the clients' delay without a copy */
    uint64_t harmless;      /* a copy up to this speed adds nothing to it */
    uint64_t us_per_speed;  /* what each MB/s beyond that adds */
    uint64_t any_copy_us;   /* what a copy of any speed adds */
    bool queues;            /* the excess piles up, as in a volume's queue, and syncs wait for it */
    uint64_t queued;        /* in MB/s for one sample */
    uint64_t noise_percent; /* of the samples are up to ten times as slow, by chance */
    struct pace pace;
} m;

struct result {
    uint64_t speed, delay_us; /* on average */
    uint64_t lowest_speed, cuts;
};

static struct rand source;

static uint64_t delay_at(uint64_t speed)
{
    uint64_t offered = m.queued + speed, excess = offered - min_u64(offered, m.harmless);
    uint64_t us = m.base_us + excess * m.us_per_speed + (speed > 0 ? m.any_copy_us : 0);

    m.queued = m.queues ? excess : 0;
    return rand_below(&source, 100) < m.noise_percent ? us * (1 + rand_below(&source, 10)) : us;
}

static struct result run(uint64_t samples, bool copies)
{
    struct result r = {.lowest_speed = UINT64_MAX};

    for (uint64_t i = 0; i < samples; i++) {
        uint64_t limit = m.pace.rate != 0 ? m.pace.rate >> 20 : UINT64_MAX;
        uint64_t speed = copies ? min_u64(m.full_speed, limit) : 0, delay_us = delay_at(speed);

        r.cuts += pace_step(&m.pace, delay_us, speed << 20, LEAST << 20);
        r.speed += speed;
        r.delay_us += delay_us;
        r.lowest_speed = min_u64(r.lowest_speed, speed);
    }
    r.speed /= samples;
    r.delay_us /= samples;
    return r;
}

static struct result copy_after_rest(struct model model)
{
    m = model;
    run(SETTLED, false);
    assert_int_equal(m.pace.rate, 0);
    return run(LONG, true);
}

static void a_copy_that_nobody_feels_has_no_limit(void **state)
{
    (void)state;
    assert_int_equal(copy_after_rest((struct model){.full_speed = 3000}).lowest_speed, 3000);
    assert_int_equal(
        copy_after_rest(
            (struct model){.full_speed = 3000, .base_us = REST_US, .any_copy_us = REST_US})
            .cuts,
        0);
    assert_int_equal(
        copy_after_rest((struct model){.full_speed = 3000, .base_us = 100, .any_copy_us = 800})
            .cuts,
        0);
}

static void it_finds_the_speed_that_clients_bear_on_any_hardware(void **state)
{
    (void)state;
    for (uint64_t full = 40; full <= 4000; full *= 10) {
        struct result r = copy_after_rest((struct model){.full_speed = full,
                                                         .base_us = REST_US,
                                                         .harmless = full / 2,
                                                         .us_per_speed = 40000 / full});

        assert_in_range(r.speed, full / 3, full * 2 / 3);
        assert_in_range(r.delay_us, REST_US, 2 * REST_US);
    }
}

/* The page cache takes 300 MB/s, and the volume 100 MB/s. A sample's worth of its work delays a sync by a sample's time. */
static void it_keeps_the_queue_of_a_slow_volume_short(void **state)
{
    (void)state;
    copy_after_rest((struct model){.full_speed = 300,
                                   .base_us = REST_US,
                                   .harmless = 100,
                                   .us_per_speed = 1000000 / SAMPLES_A_SECOND / 100,
                                   .queues = true});
    struct result r = run(LONG, true);

    assert_in_range(r.speed, 75, 100);
    assert_in_range(r.delay_us, REST_US, 25000);
}

static void clients_that_become_slow_for_another_reason_do_not_starve_it(void **state)
{
    (void)state;
    copy_after_rest((struct model){.full_speed = 400, .base_us = REST_US});
    for (int i = 0; i < 3; i++) {
        m.base_us *= 10;
        assert_true(run(SETTLED, true).lowest_speed >= 100);
        assert_int_equal(run(SETTLED, true).lowest_speed, 400);
    }
    /* It still notices its own harm when they are fast again. */
    m.base_us = REST_US;
    run(SETTLED, true);
    m.harmless = 200;
    m.us_per_speed = 100;
    assert_in_range(run(LONG, true).delay_us, REST_US, 2 * REST_US);
}

static void it_does_not_stay_slow_if_that_helps_nobody(void **state)
{
    (void)state;
    assert_true(
        copy_after_rest((struct model){.full_speed = 400, .base_us = REST_US, .any_copy_us = 50000})
            .speed > 390);
}

static void it_keeps_a_quarter_of_its_speed_whatever_clients_suffer(void **state)
{
    (void)state;
    assert_int_equal(copy_after_rest((struct model){.full_speed = 400,
                                                    .base_us = REST_US,
                                                    .harmless = 0,
                                                    .us_per_speed = 1000})
                         .lowest_speed,
                     100);
    assert_int_equal(copy_after_rest((struct model){.full_speed = 6,
                                                    .base_us = REST_US,
                                                    .harmless = 0,
                                                    .us_per_speed = 100000})
                         .lowest_speed,
                     LEAST);
}

static void a_node_that_starts_with_a_copy_learns_the_usual_delay(void **state)
{
    (void)state;
    m = (struct model){.full_speed = 400, .base_us = REST_US, .harmless = 200, .us_per_speed = 100};
    run(SETTLED, true);
    struct result r = run(LONG, true);

    assert_in_range(r.speed, 133, 266);
    assert_in_range(r.delay_us, REST_US, 2 * REST_US);
}

static void chance_leaves_it_most_of_its_speed(void **state)
{
    (void)state;
    for (uint64_t percent = 10; percent <= 100; percent += 30)
        assert_true(
            copy_after_rest(
                (struct model){.full_speed = 400, .base_us = REST_US, .noise_percent = percent})
                .speed > 240);
}

static void a_pause_keeps_the_rate_and_a_rest_lifts_it(void **state)
{
    (void)state;
    copy_after_rest((struct model){
        .full_speed = 400, .base_us = REST_US, .harmless = 200, .us_per_speed = 100});
    uint64_t rate = m.pace.rate;

    run(3, false);
    assert_true(rate != 0 && m.pace.rate == rate);
    run(1, false);
    assert_int_equal(m.pace.rate, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_copy_that_nobody_feels_has_no_limit),
        cmocka_unit_test(it_finds_the_speed_that_clients_bear_on_any_hardware),
        cmocka_unit_test(it_keeps_the_queue_of_a_slow_volume_short),
        cmocka_unit_test(clients_that_become_slow_for_another_reason_do_not_starve_it),
        cmocka_unit_test(it_does_not_stay_slow_if_that_helps_nobody),
        cmocka_unit_test(it_keeps_a_quarter_of_its_speed_whatever_clients_suffer),
        cmocka_unit_test(a_node_that_starts_with_a_copy_learns_the_usual_delay),
        cmocka_unit_test(chance_leaves_it_most_of_its_speed),
        cmocka_unit_test(a_pause_keeps_the_rate_and_a_rest_lifts_it),
    };
    const char *seed = getenv("SEED");

    rand_seed(&source, seed != NULL ? strtoull(seed, NULL, 10) : 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
