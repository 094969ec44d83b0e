/* A memory table against a model: its cursor over a lower layer, the walk of a flush, and its spare memory. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/err.h"
#include "base/rand.h"
#include "core/linearizable/data/data_row.h"
#include "store/group/disk_table.h"

/* The keys, in order: for each of two epochs, head rows and then element rows. */
enum { EPOCH_ROWS = 20000, HEADS = 16000, ROWS = 2 * EPOCH_ROWS };

static struct model {
    struct data_row_key keys[ROWS];
    bool in_lower[ROWS], exists[ROWS], stored[ROWS];
    struct disk_table table;
    size_t lower_at;
} m;

/* The heads are spread over `spread` bins. */
static void start(unsigned spread, struct rand *rand)
{
    disk_table_free(&m.table);
    for (size_t i = 0; i < ROWS; i++) {
        uint64_t n = i % EPOCH_ROWS;

        if (n < HEADS)
            data_row_head(&m.keys[i], i / EPOCH_ROWS,
                          (struct hash128){.high = n * spread / HEADS << 54 | n});
        else
            data_row_elements(&m.keys[i], i / EPOCH_ROWS, n / 4);
        /* Some keys are prefixes of others. */
        data_row_add_number(&m.keys[i], 0, n < HEADS ? 0 : (unsigned)(n % 4 * 2));
        m.in_lower[i] = m.exists[i] = rand_below(rand, 2) == 0;
        m.stored[i] = false;
    }
}

static struct slice key_of(size_t i)
{
    return data_row_slice(&m.keys[i]);
}

static void store(struct disk_table *t, size_t i, bool exists, struct slice value)
{
    struct data_effect effect = {exists ? DATA_EFFECT_PUT : DATA_EFFECT_DELETE, {key_of(i), value}};
    uint64_t hash = hash64(effect.row.key.data, effect.row.key.len);
    struct group_overlay_queue queue = {0};
    struct disk_room room = {0};

    disk_table_plan(&effect, hash, &room);
    assert_int_equal(disk_table_reserve(t, &room), 0);
    disk_table_store(t, &effect, hash, &queue);
    group_overlay_drain(&t->overlay, &queue);
    m.exists[i] = exists;
    m.stored[i] = true;
}

static struct group_overlay_row *find(void *context, struct slice key)
{
    struct disk_node *n = disk_table_find(context, key, hash64(key.data, key.len));

    return n != NULL ? &n->key : NULL;
}

static int next_lower(void *context, struct slice *found)
{
    (void)context;
    do
        m.lower_at++;
    while (m.lower_at < ROWS && !m.in_lower[m.lower_at]);
    if (m.lower_at == ROWS)
        return -ERR_NOTFOUND;
    *found = key_of(m.lower_at);
    return 0;
}

static int seek_lower(void *context, struct slice key, struct slice *found)
{
    size_t low = 0, high = ROWS;

    while (low < high) {
        if (slice_compare(key_of((low + high) / 2), key) < 0)
            low = (low + high) / 2 + 1;
        else
            high = (low + high) / 2;
    }
    m.lower_at = low - 1;
    return next_lower(context, found);
}

/* `key` is the key of row `i`, or lies just before it. */
static void check_cursor(struct slice key, size_t i, size_t moves)
{
    static const struct group_overlay_owner owner = {find, seek_lower, next_lower};
    struct group_overlay_cursor c = {
        .overlay = &m.table.overlay, .owner = &owner, .context = &m.table};
    struct slice found;
    int rc = disk_table_seek(&m.table, &c, key, &found);

    for (; moves > 0; moves--, i++) {
        while (rc == DATA_DELETED)
            rc = disk_table_next(&m.table, &c, &found);
        while (i < ROWS && !m.exists[i])
            i++;
        assert_int_equal(rc, i < ROWS ? 0 : -ERR_NOTFOUND);
        if (i == ROWS)
            return;
        assert_true(slice_equal(found, key_of(i)));
        assert_int_equal(c.row != NULL, m.stored[i]);
        rc = disk_table_next(&m.table, &c, &found);
    }
}

static void check_walk(void)
{
    _Atomic uint64_t steps = 0;
    struct disk_walk walk;
    void *memory;

    assert_int_equal(disk_table_begin_walk(&m.table, &walk, &memory, &steps), 0);
    for (size_t i = 0; i < ROWS; i++) {
        if (!m.stored[i])
            continue;
        const struct disk_node *n = disk_table_walk(&walk);

        assert_true(slice_equal(disk_node_key(n), key_of(i)));
        assert_int_equal(n->exists, m.exists[i]);
    }
    assert_true(disk_table_walk_ended(&walk));
    free(memory);
}

static void change_some(struct rand *rand)
{
    size_t from = rand_below(rand, ROWS), count = rand_below(rand, 3000);

    for (size_t i = 0; i < count; i++)
        store(&m.table, rand_below(rand, ROWS), rand_below(rand, 4) > 0, slice_of(NULL, 0));
    for (size_t i = from; i < from + count && i < ROWS; i++)
        store(&m.table, i, from % 2 == 0, slice_of(NULL, 0));
}

static void cursors_and_walks_find_what_the_model_has(void **state)
{
    struct rand rand;

    (void)state;
    for (unsigned seed = 0; seed < 12; seed++) {
        rand_seed(&rand, seed);
        start(seed % 3 == 0 ? 4 : 256, &rand);
        for (int round = 0; round < 40; round++) {
            size_t i = rand_below(&rand, ROWS), epoch = rand_below(&rand, 2);

            change_some(&rand);
            check_cursor(key_of(i), i, rand_below(&rand, 500));
            check_cursor(slice_of(m.keys[epoch * EPOCH_ROWS].bytes, DATA_TABLE_PREFIX),
                         epoch * EPOCH_ROWS, 1 + rand_below(&rand, 100));
        }
        check_walk();
        check_cursor(slice_str(""), 0, ROWS + 1);
    }
    disk_table_free(&m.table);
}

static size_t listed_rows(void)
{
    size_t count = 0;

    for (const struct group_overlay_row *row = m.table.overlay.heads[0]; row != NULL;
         row = row->next[0])
        count++;
    return count;
}

static void a_seek_orders_only_the_heads_near_it(void **state)
{
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    start(256, &rand);
    for (size_t i = 0; i < HEADS; i++)
        store(&m.table, i, true, slice_of(NULL, 0));
    size_t before = listed_rows();

    assert_true(before < HEADS / 2);
    check_cursor(key_of(HEADS), HEADS, 10);
    assert_int_equal(listed_rows(), before);
    check_cursor(key_of(HEADS - 1000), HEADS - 1000, 1);
    assert_in_range(listed_rows(), before + 1, before + HEADS / 100);
    disk_table_free(&m.table);
}

static void a_table_grows_into_the_memory_of_the_last(void **state)
{
    static const uint8_t value[1000];
    struct disk_table old = {0};
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    start(256, &rand);
    for (size_t i = 0; i < HEADS; i++)
        store(&old, i, true, slice_of(value, sizeof value));
    size_t bytes = old.bytes;

    disk_table_recycle(&old, &m.table);
    assert_int_equal(old.bytes + m.table.bytes, 0);
    assert_in_range(m.table.spare_bytes, bytes / 4, bytes);
    for (size_t i = 0; i < HEADS; i++)
        store(&m.table, i, true, slice_of(value, sizeof value));
    assert_int_equal(m.table.spare_bytes, 0);
    check_walk();
    disk_table_free(&m.table);
}

static void only_long_rows_keep_their_spares_during_a_flush(void **state)
{
    static const uint8_t value[DATA_EXTENT];
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    for (size_t len = DATA_CHUNK; len <= DATA_EXTENT; len *= DATA_EXTENT_CHUNKS) {
        struct disk_table frozen = {0};

        start(256, &rand);
        for (size_t i = 0; i < 1000; i++)
            store(&frozen, i, true, slice_of(value, sizeof value));
        disk_table_recycle(&frozen, &m.table);
        for (size_t i = 0; i < 100; i++)
            store(&m.table, i, true, slice_of(value, len));
        disk_table_freeze(&m.table, &frozen);
        assert_int_equal(m.table.spare_bytes > 0, len == DATA_EXTENT);
        assert_in_range(m.table.spare_bytes, 0, 2 * frozen.bytes);
        disk_table_free(&frozen);
        disk_table_free(&m.table);
    }
}

static void a_flushed_table_is_freed_in_steps(void **state)
{
    static const uint8_t value[2000];
    struct disk_table frozen = {0};
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    start(256, &rand);
    for (size_t i = 0; i < HEADS; i++)
        store(&m.table, i, true, slice_of(value, sizeof value));
    disk_table_freeze(&m.table, &frozen);
    disk_table_recycle(&frozen, &m.table);
    disk_table_drop_spares(&m.table);
    assert_true(m.table.unused_bytes > HEADS * sizeof value);
    for (bool more = true; more;) {
        size_t before = m.table.unused_bytes;

        more = disk_table_release(&m.table);
        assert_in_range(before - m.table.unused_bytes, 1, 6 << 20);
    }
    assert_int_equal(m.table.unused_bytes, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(cursors_and_walks_find_what_the_model_has),
        cmocka_unit_test(a_seek_orders_only_the_heads_near_it),
        cmocka_unit_test(a_table_grows_into_the_memory_of_the_last),
        cmocka_unit_test(only_long_rows_keep_their_spares_during_a_flush),
        cmocka_unit_test(a_flushed_table_is_freed_in_steps),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
