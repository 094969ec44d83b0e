/* The cache of rows returns what the file has, through flushes, wraps of its ring and resizes. SEED=N chooses other reads. */
#include "store/runs/row_cache.h"
#include "tests/unit/kit/runs_kit.h"

enum { KEYS = 6000, HOT_KEYS = 50 };

static unsigned btree_reads;

/* A B-tree whose rows have their keys as values. */
static int get_from_btree(const void *arg, struct slice key, struct slice *value)
{
    static uint8_t bytes[1000];

    (void)arg;
    btree_reads++;
    slice_copy(bytes, key);
    *value = slice_of(bytes, sizeof bytes);
    return 0;
}

static void read_btree(uint32_t number)
{
    const struct slice key = slice_of(&number, sizeof number);
    struct slice value;

    assert_int_equal(row_cache_get(kit.env, key, get_from_btree, NULL, &value), 0);
    assert_true(value.len == 1000 && slice_has_prefix(value, key));
}

static void a_hot_row_is_read_once_and_outlasts_scans(void **state)
{
    (void)state;
    row_cache_resize(ROW_CACHE_LEAST);
    btree_reads = 0;
    for (uint32_t other = 1; other <= 50000; other++) {
        read_btree(0);
        read_btree(other); /* these rows fill the ring many times */
    }
    assert_in_range(btree_reads, 1 + 50000,
                    50 + 50000); /* a full set of the index may drop the hot row */
    row_cache_resize(0);
    btree_reads = 0;
    for (int i = 0; i < 3; i++)
        read_btree(0);
    assert_int_equal(btree_reads, 3);
}

static unsigned count_misses(uint32_t first, uint32_t end)
{
    btree_reads = 0;
    for (uint32_t number = first; number < end; number++)
        read_btree(number);
    return btree_reads;
}

static void rows_that_are_read_once_are_mostly_not_kept_but_hot_ones_are(void **state)
{
    (void)state;
    row_cache_resize(32 * ROW_CACHE_LEAST);
    assert_int_equal(count_misses(0, 20000), 20000);
    assert_in_range(count_misses(19000, 20000), 500, 1000);
    for (int pass = 0; pass < 10; pass++)
        count_misses(0, 20000);                      /* the index grows meanwhile */
    assert_in_range(count_misses(0, 20000), 0, 400); /* those of full sets */
    row_cache_resize(0);
}

static void only_the_row_that_was_marked_counts_as_verified(void **state)
{
    (void)state;
    row_cache_resize(ROW_CACHE_LEAST);
    read_btree(1);
    assert_false(row_cache_is_verified());
    row_cache_set_verified();
    read_btree(2);
    assert_false(row_cache_is_verified());
    read_btree(1);
    assert_true(row_cache_is_verified());
    row_cache_resize(0);
    read_btree(1);
    row_cache_set_verified();
    assert_false(row_cache_is_verified());
}

static void check_row(const struct table *t, uint32_t k)
{
    struct lmdb_env *env = kit.env;
    struct slice key = t->keys[k], value;

    if (draw(2) == 0)
        row_cache_prefetch(&env, &key, 1);
    int err = row_cache_get(kit.env, t->keys[k], get_from_btree, NULL, &value);

    assert_int_equal(err, t->versions[k] != 0 ? 0 : -ERR_NOTFOUND);
    assert_true(err != 0 || slice_equal(value, value_of(t, t->versions[k])));
}

static void no_read_returns_an_older_or_an_omitted_value(void **state)
{
    (void)state;
    use_compression();
    struct table *t = add_table(LMDB_DATA, KEYS_HASHED, KEYS, 600);

    flush(t, (struct changes){.to = t->count, .stride = 1});
    for (int round = 0; round < 30; round++) {
        if (round % 10 == 0)
            row_cache_resize(ROW_CACHE_LEAST << draw(2));
        for (int i = 0; i < 10000; i++) {
            uint32_t k = draw(draw(2) == 0 ? HOT_KEYS : t->count);

            if (draw(4) == 0) {
                runs_omit_values(summary_len_of);
                row_cache_get(kit.env, t->keys[k], get_from_btree, NULL, &(struct slice){0});
                runs_omit_values(NULL);
            }
            check_row(t, k);
        }
        flush(t, (struct changes){.to = t->count, .stride = 1 + draw(20), .delete_percent = 20});
    }
    row_cache_resize(0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_hot_row_is_read_once_and_outlasts_scans),
        TEST(rows_that_are_read_once_are_mostly_not_kept_but_hot_ones_are),
        TEST(only_the_row_that_was_marked_counts_as_verified),
        TEST(no_read_returns_an_older_or_an_omitted_value),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
