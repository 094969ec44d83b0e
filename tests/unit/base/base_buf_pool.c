/* The pool of large buffers. */
#include "base/buf_pool.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define MIB ((size_t)1 << 20)

static void put_blocks(size_t count)
{
    for (struct buf b = {0}; count > 0; count--) {
        assert_non_null(buf_reserve(&b, MIB));
        buf_pool_shrink(&b, 0);
        assert_int_equal(b.capacity, 0);
    }
}

static size_t take_all(void)
{
    struct buf b = {0};
    size_t count = 0;

    for (buf_pool_take(&b, MIB); b.capacity > 0; buf_pool_take(&b, MIB), count++)
        buf_free(&b);
    return count;
}

static void a_buffer_keeps_its_bytes_and_limit_in_a_pooled_block(void **state)
{
    struct buf b = {.limit = 3 * MIB};

    (void)state;
    buf_pool_trim(MIB);
    put_blocks(1);
    assert_int_equal(buf_append(&b, "abc", 3), 0);
    buf_consume(&b, 1);
    buf_pool_expect(&b, MIB);
    buf_pool_expect(&b, MIB / 8);
    assert_true(b.capacity < MIB);
    buf_pool_expect(&b, MIB / 2);
    buf_pool_shrink(&b, 0);
    assert_true(b.capacity == MIB && b.limit == 3 * MIB &&
                slice_equal(buf_slice(&b), slice_str("bc")));
    buf_free(&b);
}

static void the_pool_is_bounded_and_frees_idle_blocks(void **state)
{
    (void)state;
    for (size_t limit = 0; limit < 12; limit++) {
        buf_pool_trim(limit * MIB);
        put_blocks(12);
        assert_int_equal(take_all(), limit < 8 ? limit : 8);
    }
    put_blocks(3);
    buf_pool_trim(8 * MIB);
    put_blocks(2);
    buf_pool_trim(8 * MIB);
    assert_int_equal(take_all(), 2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_buffer_keeps_its_bytes_and_limit_in_a_pooled_block),
        cmocka_unit_test(the_pool_is_bounded_and_frees_idle_blocks),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
