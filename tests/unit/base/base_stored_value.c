/* Editing the start of a compressed value (base/stored_value.h). */
#include "base/stored_value.h"

#include "base/compress.h"
#include "base/err.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { LEN = 1000, GROWTH_MAX = 300 };

static uint8_t text[GROWTH_MAX + LEN], packed[LEN];

/* The last `len` bytes of the text. */
static struct slice ending(size_t len)
{
    return slice_of(text + sizeof text - len, len);
}

static struct stored_value compressed(void)
{
    const size_t prefix = STORED_PLAIN_PREFIX;

    for (size_t i = 0; i < sizeof text; i++)
        text[i] = (uint8_t)('a' + i % 23);
    memcpy(packed, ending(LEN).data, prefix);
    size_t len = compress_encode(ending(LEN - prefix), packed + prefix, LEN - prefix);

    return (struct stored_value){.plain_len = LEN, .bytes = slice_of(packed, prefix + len)};
}

static void expect(const struct stored_value *v, struct slice plain, bool is_compressed)
{
    struct buf scratch = {0};
    struct slice found;

    assert_int_equal(stored_value_is_compressed(v), is_compressed);
    assert_int_equal(stored_value_expand(v, &scratch, &found), 0);
    assert_true(slice_equal(found, plain));
    buf_free(&scratch);
}

static void a_longer_start_keeps_the_frame_and_can_be_taken_back(void **state)
{
    const struct stored_value v = compressed();
    struct buf first = {0}, second = {0};

    (void)state;
    for (size_t more = 0; more < GROWTH_MAX; more++) {
        struct stored_value longer =
            stored_value_edit(&v, ending(LEN + more), 9 + more, 20, &first);
        struct stored_value back = stored_value_edit(&longer, ending(LEN), 9, 20, &second);

        expect(&longer, ending(LEN + more), more <= UINT8_MAX);
        expect(&back, ending(LEN), more <= UINT8_MAX);
    }
    buf_free(&first);
    buf_free(&second);
}

static void an_edit_that_reaches_the_frame_leaves_the_value_plain(void **state)
{
    const struct stored_value v = compressed();
    struct buf scratch = {0};
    struct stored_value shorter = stored_value_edit(&v, ending(LEN - 1), 9, 0, &scratch);
    struct stored_value deep =
        stored_value_edit(&v, ending(LEN), STORED_PLAIN_PREFIX + 1, 0, &scratch);

    (void)state;
    expect(&shorter, ending(LEN - 1), false);
    expect(&deep, ending(LEN), false);
    buf_free(&scratch);
}

static void a_wrong_count_of_plain_bytes_is_damage(void **state)
{
    const struct stored_value v = compressed();
    struct buf bytes = {0}, scratch = {0};
    const struct stored_value longer = stored_value_edit(&v, ending(LEN + 5), 9, 0, &bytes);
    struct slice plain;

    (void)state;
    for (unsigned count = 0; count <= UINT8_MAX; count++) {
        buf_head(&bytes)[STORED_PLAIN_PREFIX + 1] = (uint8_t)count;
        assert_int_equal(stored_value_expand(&longer, &scratch, &plain),
                         count == 5 ? 0 : -ERR_CORRUPT);
    }
    buf_free(&bytes);
    buf_free(&scratch);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_longer_start_keeps_the_frame_and_can_be_taken_back),
        cmocka_unit_test(an_edit_that_reaches_the_frame_leaves_the_value_plain),
        cmocka_unit_test(a_wrong_count_of_plain_bytes_is_damage),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
