/* Sorted items are in the order of their comparison, and equal ones keep theirs. SEED=N chooses other items. */
#include "base/number.h"
#include "base/rand.h"
#include "core/linearizable/collection/item.h"
#include "tests/unit/kit/data_test_kit.h"

#include <math.h>

enum { MOST = 3000, NAME_BYTES = 96 };

static struct rand random_bits;
static struct item items[MOST];
static char names[MOST][NAME_BYTES]; /* so a member's address tells its first place */
static const struct data_keyspace keyspace;

static uint64_t pick(uint64_t below)
{
    return rand_next(&random_bits) % below;
}

static double pick_score(unsigned kind)
{
    static const double special[] = {0.0, -0.0, INFINITY, -INFINITY, 1e-310, -1e-310, 1e300};

    return kind == 0   ? special[pick(sizeof special / sizeof *special)]
           : kind == 1 ? (double)pick(50)
                       : ((double)pick(1ull << 50) - 5e14) / 7;
}

static struct item_batch fill(size_t len, bool integers)
{
    const unsigned kind = (unsigned)pick(4);
    const int prefix = (int)pick(70);

    for (size_t i = 0; i < len; i++) {
        size_t name_len = (size_t)prefix + pick(12);

        memset(names[i], 'p', NAME_BYTES);
        for (size_t at = (size_t)prefix; at < name_len; at++)
            names[i][at] = "\0a\xff"[pick(3)];
        if (integers)
            name_len = (size_t)snprintf(names[i], NAME_BYTES, "%lld",
                                        (long long)rand_next(&random_bits) / (1ll << pick(63)));
        items[i] = (struct item){.member = slice_of(names[i], name_len),
                                 .score = pick_score(kind < 3 ? kind : (unsigned)pick(3))};
    }
    return (struct item_batch){.items = items, .len = len};
}

static void check_order(size_t len, int (*compare)(const struct item *a, const struct item *b))
{
    static bool seen[MOST];

    memset(seen, 0, sizeof seen);
    for (size_t i = 0; i < len; i++) {
        const size_t place = (size_t)((const char *)items[i].member.data - names[0]) / NAME_BYTES;
        const int order = i > 0 ? compare(&items[i - 1], &items[i]) : -1;

        assert_true(order < 0 || (order == 0 && items[i - 1].member.data < items[i].member.data));
        assert_false(seen[place]);
        seen[place] = true;
    }
}

static int compare_values(const struct item *a, const struct item *b)
{
    int64_t x = 0, y = 0;

    assert_true(number_parse_int64(a->member, &x) && number_parse_int64(b->member, &y));
    return (x > y) - (x < y);
}

static void every_order_is_right_and_stable(void **state)
{
    const char *seed = getenv("SEED");

    (void)state;
    rand_seed(&random_bits, seed != NULL ? strtoull(seed, NULL, 10) : 1);
    for (int round = 0; round < 300; round++) {
        struct data_txn txn = {.keyspace = &keyspace, .read_limit = UINT64_MAX};
        struct item_batch batch = fill(pick(round % 2 == 0 ? MOST : 150), false);

        item_batch_sort(&txn, &batch, item_compare);
        check_order(batch.len, item_compare);
        batch = fill(batch.len, false);
        item_batch_sort(&txn, &batch, item_compare_members);
        check_order(batch.len, item_compare_members);
        batch = fill(pick(ITEM_SORTED_INTEGERS), true);
        assert_true(item_batch_sort_integers(&txn, &batch));
        check_order(batch.len, compare_values);
        assert_int_equal(txn.error, 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(every_order_is_right_and_stable)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
