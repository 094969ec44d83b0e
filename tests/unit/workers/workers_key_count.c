/* Which counts of its primaries DBSIZE believes. */
#include "base/varint.h"
#include "workers/available/scan/key_count.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

enum { N = 3, SILENT = -1, SCAN = -1 };

static struct ring_view view = {.member_count = N,
                                .members = {{.workers = 1}, {.workers = 1}, {.workers = 1}}};
static struct ring_index ring = {.partitions = 1,
                                 .walk = {{.count = N, .primaries = N, .member = {0, 1, 2}}}};
static struct engine engine;
static unsigned requests;
static bool is_late;

static int set_up(void **state)
{
    (void)state;
    engine = (struct engine){
        .view = &view, .index = &ring, .conf = {.read_quorum = 2, .fewest_replicas = N}};
    is_late = false;
    return 0;
}

/* Each member answers with its entry of `first`, and then of `second`. Returns the count, or SCAN. */
static int64_t count(const int64_t first[N], const int64_t second[N])
{
    struct key_count *k = key_count_new(1);
    const int64_t *answers = first;
    uint32_t target;
    uint64_t keys;

    requests = 0;
    key_count_want(k, 0);
    do {
        for (; key_count_next(k, &engine, &target); requests++) {
            int64_t answer = answers[target / LIMIT_WORKERS];
            uint8_t bytes[2 * VARINT_MAX],
                *end = varint_store(varint_store(bytes, 0), 2 * (uint64_t)answer + is_late);

            key_count_note_asked(k, target);
            key_count_add(k, &engine, target,
                          &(struct coord_reply){.status = answer == SILENT,
                                                .object = slice_of(bytes, (size_t)(end - bytes))});
        }
        answers = second;
    } while (key_count_end_round(k, &engine));
    bool is_known = key_count_get(k, 0, &keys);

    free(k);
    return is_known ? (int64_t)keys : SCAN;
}

#define COUNTS(...) ((const int64_t[N]){__VA_ARGS__})
#define STEADY(...) count(COUNTS(__VA_ARGS__), COUNTS(__VA_ARGS__))

static void equal_counts_need_one_round_and_a_quorum(void **state)
{
    (void)state;
    assert_int_equal(STEADY(7, 7, 7), 7);
    assert_int_equal(requests, N);
    assert_int_equal(STEADY(7, SILENT, 7), 7);
    assert_int_equal(STEADY(SILENT, SILENT, 7), SCAN);
}

static void a_second_round_sees_the_writes_that_were_in_flight(void **state)
{
    (void)state;
    assert_int_equal(count(COUNTS(8, 7, SILENT), COUNTS(8, 8, SILENT)), 8);
    assert_int_equal(requests, 2 * N - 1);
}

static void a_small_partition_is_scanned_in_any_doubt(void **state)
{
    (void)state;
    assert_int_equal(STEADY(7, 7, 6), SCAN);
    is_late = true;
    assert_int_equal(STEADY(7, 7, 7), SCAN);
}

static void a_large_one_is_scanned_unless_a_quorum_agrees(void **state)
{
    (void)state;
    assert_int_equal(STEADY(4000, 5000, 5000), 5000);
    assert_int_equal(STEADY(5001, 5000, SILENT), SCAN);
    assert_int_equal(STEADY(5001, 5000, 4999), SCAN);
    assert_int_equal(count(COUNTS(5001, 5000, 3000), COUNTS(5011, 5010, 3010)), 5010);
    assert_int_equal(count(COUNTS(5001, SILENT, 3000), COUNTS(5011, SILENT, 3010)), SCAN);
}

static void only_the_replicas_of_all_prefixes_have_the_count(void **state)
{
    (void)state;
    engine.conf.fewest_replicas = engine.conf.read_quorum_of_n[1] = 1;
    assert_int_equal(STEADY(9000, 5000, 5000), 9000);
    assert_int_equal(STEADY(SILENT, 5000, 5000), SCAN);
}

#define T(name) cmocka_unit_test_setup(name, set_up)

int main(void)
{
    const struct CMUnitTest tests[] = {
        T(equal_counts_need_one_round_and_a_quorum),
        T(a_second_round_sees_the_writes_that_were_in_flight),
        T(a_small_partition_is_scanned_in_any_doubt),
        T(a_large_one_is_scanned_unless_a_quorum_agrees),
        T(only_the_replicas_of_all_prefixes_have_the_count),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
