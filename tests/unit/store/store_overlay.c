/* Writes that are still buffered: a file with its overlay reads as it will when they have been written back; and when
 * that is. */
#include "store/snapshot/snapshot.h"
#include "tests/unit/kit/store_kit.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { P = 1, KEYS = 2000 };

static char dir[256];
static struct store *store;

/* It is told the time before anything is written, or that would seem old at the next turn. */
static void open_store(void)
{
    store = kit_open(dir);
    kit_turn(store);
}

static int setup(void **state)
{
    (void)state;
    kit_dir(dir, sizeof dir);
    open_store();
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    store_close(store);
    kit_remove(dir);
    return 0;
}

/* All that an exchange could be told, range by range and in small batches. */
static void read_all(struct snapshot *s, const struct overlay *over, struct buf *told)
{
    static struct exchange_entry rows[2 * KEYS];
    struct buf batch = {0};

    for (unsigned range = 0; range <= UINT8_MAX; range++) {
        struct position first = {{(uint8_t)range}}, last = first;

        memset(last.b + 1, 0xff, POSITION_BYTES - 1);
        int count = snapshot_rows(s, over, &first, &last, 2 * KEYS, 0, rows), end = 0;

        assert_true(count >= 0);
        for (int i = 0; i < count; i++)
            assert_int_equal(buf_append(told, &rows[i], offsetof(struct exchange_entry, flags) + 1),
                             0);
        while (end == 0) {
            buf_clear(&batch);
            end = snapshot_objects(s, over, &first, &last, 200, &batch);
            assert_int_equal(buf_append(told, buf_head(&batch), buf_len(&batch)), 0);
        }
        assert_int_equal(end, 1);
    }
    buf_free(&batch);
}

/* One process must not have a vnode open twice: store and snapshot take turns. */
static void compare_with_flushed(void)
{
    struct buf buffered = {0}, before = {0}, after = {0};
    struct store_vnode_state now;
    struct overlay o = {0};
    struct snapshot *s;
    const uint64_t *leaves;
    unsigned bits;
    uint64_t lsn;

    assert_int_equal(store_buffered(store, P, &buffered, &lsn), 0);
    assert_int_equal(overlay_fill(&o, slice_of(buf_head(&buffered), buf_len(&buffered))), 0);
    kit_wait(store, lsn);
    store_close(store);
    assert_int_equal(snapshot_open(&s, dir, P, KIT_Q), 0);
    assert_int_equal(snapshot_lay_over(s, &o), 0);
    read_all(s, &o, &before);
    assert_int_equal(snapshot_leaves(s, &leaves, &bits), 0);
    assert_memory_not_equal(leaves, o.leaves, sizeof *leaves << bits);
    snapshot_close(s);

    open_store();
    kit_flush(store);
    assert_int_equal(store_vnode_state(store, P, &now), 0);
    store_close(store);
    assert_int_equal(snapshot_open(&s, dir, P, KIT_Q), 0);
    read_all(s, NULL, &after);
    assert_int_equal(snapshot_leaves(s, &leaves, &bits), 0);
    assert_true(o.root == now.root && o.leaf_bits == bits && buf_len(&before) == buf_len(&after));
    assert_memory_equal(leaves, o.leaves, sizeof *leaves << bits);
    assert_memory_equal(buf_head(&before), buf_head(&after), buf_len(&after));
    snapshot_close(s);
    open_store();
    kit_flush(store); /* replayed records may be frozen now, and frozen buffers cannot be copied */
    overlay_clear(&o);
    buf_free(&buffered);
    buf_free(&before);
    buf_free(&after);
}

static void new_overwritten_and_deleted_keys_read_as_if_written_back(void **state)
{
    uint64_t lsn;

    (void)state;
    for (unsigned n = 0; n < KEYS; n++)
        kit_put(store, n, n);
    compare_with_flushed(); /* over an empty file */
    for (unsigned n = 0; n < 2 * KEYS; n += 3)
        kit_put(store, n, n + 1);
    for (unsigned n = 0; n < KEYS; n += 7)
        assert_int_equal(kit_delete(store, n, &lsn), 0);
    compare_with_flushed();
}

static void a_buffer_that_is_large_or_removes_a_row_is_not_copied(void **state)
{
    char text[KIT_KEY];
    struct slice key = kit_key(0, text);
    struct position pos = position_of(key);
    uint32_t partition = kit_partition(key);
    struct buf out = {0};
    uint64_t lsn;

    (void)state;
    uint64_t written = kit_put(store, 0, 1);

    assert_int_equal(store_buffered(store, partition, &out, &lsn), 0);
    assert_true(lsn >= written);
    assert_int_equal(store_remove(store, partition, &pos, key, &lsn), 0);
    assert_int_equal(store_buffered(store, partition, &out, &lsn), -ERR_AGAIN);
    assert_int_equal(kit_put_full(store, 0, 0, LIMIT_OVERLAY, 0, &lsn), 0);
    assert_int_equal(store_buffered(store, partition, &out, &lsn), -ERR_AGAIN);
    buf_free(&out);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(new_overwritten_and_deleted_keys_read_as_if_written_back,
                                        setup, teardown),
        cmocka_unit_test_setup_teardown(a_buffer_that_is_large_or_removes_a_row_is_not_copied,
                                        setup, teardown),
    };
    int failed = 0;

    do
        failed += cmocka_run_group_tests(tests, NULL, NULL);
    while (kit_next_layout());
    return failed;
}
