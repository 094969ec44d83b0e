/* The pauses of `backup --follow` (tools/backup/archive/scan_throttle.h). */
#include "tools/backup/archive/scan_throttle.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum {
    PARTITIONS = 128,
    INTERVAL_US = 10000000,
    SHARE_US = INTERVAL_US / PARTITIONS,
    KEYS = 80000
};

static void only_a_late_point_with_many_changes_pauses(void **state)
{
    static const struct {
        uint64_t interval_us;
        struct scan_work partition;
        uint64_t paused_us;
    } cases[] = {
        {INTERVAL_US, {SHARE_US, KEYS, KEYS}, 0},
        {INTERVAL_US, {SHARE_US + 1, KEYS, KEYS}, PARTITIONS},
        {INTERVAL_US, {INTERVAL_US, KEYS, KEYS / 4}, SCAN_THROTTLE_MAX_US},
        {INTERVAL_US, {INTERVAL_US, KEYS, KEYS / 5}, 0},
        {INTERVAL_US, {INTERVAL_US, 10, 10}, 0},
        {0, {INTERVAL_US, KEYS, KEYS}, 0},
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct scan_throttle t = {.partitions = PARTITIONS};
        uint64_t paused_us = 0;

        while (t.done < PARTITIONS)
            paused_us += scan_throttle_pause_us(&t, cases[i].interval_us, cases[i].partition);
        assert_int_equal(paused_us, cases[i].paused_us);
    }
}

static uint64_t pause_after(struct scan_throttle *t, uint64_t us)
{
    return scan_throttle_pause_us(t, INTERVAL_US, (struct scan_work){us, KEYS, KEYS});
}

static void both_the_point_and_the_partition_must_be_late(void **state)
{
    struct scan_throttle t = {.partitions = PARTITIONS};

    (void)state;
    assert_int_equal(pause_after(&t, SHARE_US - 100), 0);
    assert_int_equal(pause_after(&t, SHARE_US + 100), 0);
    assert_int_equal(pause_after(&t, SHARE_US + 100), 100);
    assert_int_equal(pause_after(&t, SHARE_US - 1), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_a_late_point_with_many_changes_pauses),
        cmocka_unit_test(both_the_point_and_the_partition_must_be_late),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
