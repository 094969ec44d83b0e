/* The cache of verified ranges never names a wrong range, and finds those of a collection's elements. */
#include "core/linearizable/collection/collection_row.h"
#include "store/runs/range_cache.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { RANGES = 100, RANGE_ITEMS = 1000 };

static struct range_cache cache;

static struct slice item_key(struct data_row_key *key, uint64_t id)
{
    return collection_row_key_in(key, 1, 7, COLLECTION_ITEM, id);
}

/* Each range has one run, whose first page is the number of the range. */
static void add_range(uint64_t first_id, uint64_t number)
{
    struct runs_range range = {.count = 1, .runs[0].first_page = number};
    struct data_row_key key;

    run_key_set(&range.lower, item_key(&key, first_id + number * RANGE_ITEMS));
    run_key_set(&range.upper, item_key(&key, first_id + (number + 1) * RANGE_ITEMS));
    range_cache_add(&cache, item_key(&key, first_id + number * RANGE_ITEMS + RANGE_ITEMS / 2),
                    &range);
}

static uint64_t count_hits(uint64_t first_id)
{
    struct data_row_key key;
    struct run_list found;
    uint64_t hits = 0;

    range_cache_clear(&cache);
    for (uint64_t i = 0; i < RANGES; i++)
        add_range(first_id, i * 37 % RANGES);
    for (uint64_t i = 0; i < (uint64_t)(RANGES + 1) * RANGE_ITEMS; i++) {
        if (!range_cache_find(&cache, item_key(&key, first_id + i), &found))
            continue;
        assert_int_equal(found.runs[0].first_page, i / RANGE_ITEMS);
        hits++;
    }
    return hits;
}

static void all_elements_but_the_first_of_a_range_are_found(void **state)
{
    (void)state;
    assert_int_equal(count_hits(1), RANGES * (RANGE_ITEMS - 1));
}

static void keys_that_differ_from_a_bound_only_after_the_prefix_miss(void **state)
{
    (void)state;
    assert_in_range(count_hits((uint64_t)1 << 40), 1, RANGES * (RANGE_ITEMS - 200));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(all_elements_but_the_first_of_a_range_are_found),
        cmocka_unit_test(keys_that_differ_from_a_bound_only_after_the_prefix_miss),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
