/* The write buffers go to the workers and engines that are written, and their sum stays bounded. */
#include "shm/buffer_share.h"

#include "base/rand.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

#define MIB   (UINT64_C(1) << 20)
#define TOTAL (1024 * MIB)

enum { WORKERS = 16, SHARES = WORKERS * BUFFER_ENGINES, TICK_US = 100000, MINUTE = 600 };
enum { VNODES_0, GROUPS_0, VNODES_1, GROUPS_1 };

static struct {
    struct buffer_row rows[WORKERS];
    struct buffer_share shares[SHARES];
    struct buffer_usage usage[SHARES];
    uint64_t rate[SHARES]; /* bytes per tick */
    bool stalled[SHARES];
    uint64_t now_us;
} node;

static void start(uint64_t growth_bytes, uint64_t disk_free_bytes)
{
    memset(&node, 0, sizeof node);
    for (unsigned i = 0; i < SHARES; i++) {
        node.shares[i] = (struct buffer_share){.rows = node.rows,
                                               .worker = i / BUFFER_ENGINES,
                                               .workers = WORKERS,
                                               .engine = i % BUFFER_ENGINES,
                                               .total_bytes = TOTAL,
                                               .growth_bytes = growth_bytes};
        node.usage[i].disk_free_bytes = disk_free_bytes;
        buffer_share_start(&node.shares[i]);
    }
}

static uint64_t limit(unsigned i)
{
    return node.shares[i].limit_bytes;
}

static void check_bounds(void)
{
    uint64_t sums[BUFFER_ENGINES] = {0};

    for (unsigned i = 0; i < SHARES; i++) {
        uint64_t allocated = node.usage[i].allocated_bytes;

        assert_true(limit(i) >= 4 * MIB && limit(i) >= node.usage[i].needed_bytes);
        sums[i % BUFFER_ENGINES] += limit(i) > allocated ? limit(i) : allocated;
    }
    assert_true(sums[BUFFER_VNODES] <= TOTAL && sums[BUFFER_GROUPS] <= TOTAL);
    assert_true(sums[BUFFER_VNODES] + sums[BUFFER_GROUPS] <= TOTAL + TOTAL / 2);
}

static void run(unsigned ticks)
{
    while (ticks-- > 0) {
        node.now_us += TICK_US;
        for (unsigned i = 0; i < SHARES; i++) {
            if (node.stalled[i])
                continue;
            node.usage[i].written_bytes += node.rate[i];
            buffer_share_update(&node.shares[i], &node.usage[i], node.now_us);
            check_bounds();
        }
    }
}

static void one_writer_gets_most_and_returns_it(void **state)
{
    (void)state;
    start(TOTAL, UINT64_MAX);
    node.rate[GROUPS_0] = 5 * MIB;
    run(30);
    assert_in_range(limit(GROUPS_0), TOTAL * 3 / 4, TOTAL);
    node.rate[GROUPS_0] = 0;
    run(5 * MINUTE);
    assert_int_equal(limit(GROUPS_0), TOTAL / 2 / WORKERS);
    assert_int_equal(limit(VNODES_1), TOTAL / WORKERS);
}

static void growth_ends_at_its_limit_and_with_the_disk(void **state)
{
    (void)state;
    start(200 * MIB, UINT64_MAX);
    node.rate[GROUPS_0] = 5 * MIB;
    run(MINUTE);
    assert_int_equal(limit(GROUPS_0), 200 * MIB);
    start(TOTAL, 2048 * MIB);
    node.rate[GROUPS_0] = 5 * MIB;
    run(MINUTE);
    assert_in_range(limit(GROUPS_0), 128 * MIB, 256 * MIB);
}

static void a_busy_share_shrinks_slowly_and_only_as_it_flushes(void **state)
{
    (void)state;
    start(TOTAL, UINT64_MAX);
    node.rate[GROUPS_0] = 5 * MIB;
    run(MINUTE);
    uint64_t needed = node.usage[GROUPS_0].needed_bytes = limit(GROUPS_0) * 3 / 4;

    node.rate[GROUPS_1] = 50 * MIB;
    for (int i = 0; i < MINUTE; i++) {
        uint64_t before = limit(GROUPS_0);

        run(1);
        assert_true(limit(GROUPS_0) > before / 100 * 99 && needed < limit(GROUPS_0) / 10 * 9);
    }
    node.usage[GROUPS_0].needed_bytes = 0;
    run(2);
    assert_true(limit(GROUPS_1) > 8 * limit(GROUPS_0));
}

static void stalls_and_restarts_keep_the_bounds(void **state)
{
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    start(TOTAL, UINT64_MAX);
    for (int step = 0; step < 10000; step++) {
        unsigned i = (unsigned)rand_below(&rand, SHARES);

        node.rate[i] = rand_below(&rand, 16) == 0 ? rand_below(&rand, 50 * MIB) : 0;
        node.stalled[i] = rand_below(&rand, 8) == 0;
        node.usage[i].allocated_bytes = 1 + rand_below(&rand, limit(i));
        node.usage[i].needed_bytes = rand_below(&rand, node.usage[i].allocated_bytes);
        if (rand_below(&rand, 16) == 0) {
            node.usage[i].written_bytes = 0;
            buffer_share_start(&node.shares[i]);
        }
        run(1);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_writer_gets_most_and_returns_it),
        cmocka_unit_test(growth_ends_at_its_limit_and_with_the_disk),
        cmocka_unit_test(a_busy_share_shrinks_slowly_and_only_as_it_flushes),
        cmocka_unit_test(stalls_and_restarts_keep_the_bounds),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
