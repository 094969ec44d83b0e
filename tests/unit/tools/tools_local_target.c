/* Sorting the rows of an import inside the tool (tools/move/import/local_target.h). */
#include "tools/move/import/local_target.h"

#include "base/err.h"
#include "core/ring/position.h"
#include "tools/move/copy/copy.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

enum { KEYS = 30000 }; /* of 4 KB, which makes four runs */

static struct server server;
static struct local_target target;
static uint8_t filler[2 * DATA_CHUNK];

static void run(size_t count, const struct slice *words)
{
    struct resp_out reply;

    resp_init(&reply);
    assert_int_equal(local_target_execute(&target, count, words, &reply), 0);
    assert_int_not_equal(buf_head(&reply.buf)[0], '-');
    resp_free(&reply);
}

static void expect_rows(void)
{
    struct data_row_key last = {0};
    struct archive_row row;
    struct buf scratch = {0};
    size_t heads = 0, chunks = 0;
    uint32_t slot;
    int rc = local_target_rewind(&target);

    while (rc == 0 && (rc = local_target_next(&target, &row, &slot)) == 0) {
        struct slice plain, name = slice_str("twice"), value;
        struct data_head head;

        assert_true(slice_compare(data_row_slice(&last), row.key) < 0);
        last.len = 0;
        data_row_add_bytes(&last, row.key);
        assert_int_equal(stored_value_expand(&row.value, &scratch, &plain), 0);
        if (row.key.data[0] == DATA_TABLE_HEAD) {
            assert_int_equal(data_row_decode_head(plain, &head, &name, &value), 0);
            assert_int_equal(head.size, DATA_CHUNK + slice_equal(name, slice_str("twice")));
            heads++;
        } else {
            chunks++;
        }
        assert_int_equal(slot, position_slot_of_key(name));
    }
    assert_int_equal(rc, -ERR_NOTFOUND);
    assert_int_equal(heads, KEYS + 1);
    assert_int_equal(chunks, 2);
    buf_free(&scratch);
}

static void runs_merge_in_order_and_only_the_last_value_of_a_key_stays(void **state)
{
    (void)state;
    target = (struct local_target){.folder = getenv("TMPDIR") != NULL ? getenv("TMPDIR") : "/tmp",
                                   .clock = &server};
    assert_int_equal(local_target_open(&target, 7), 0);
    run(WORDS("SET", slice_str("twice"), slice_of(filler, sizeof filler)));
    run(WORDS("SET", slice_str("deleted"), slice_of(filler, sizeof filler)));
    run(WORDS("UNLINK", slice_str("deleted")));
    /* A run may end after the first half of a key. */
    for (int i = 0; i < KEYS; i++)
        for (int half = 0; half < 2; half++)
            run(WORDS("APPEND", NUMBER_WORD(i), slice_of(filler, DATA_CHUNK / 2)));
    run(WORDS("SET", slice_str("twice"), slice_of(filler, DATA_CHUNK + 1)));
    assert_in_range(target.heads.memory, 1, KEYS * DATA_CHUNK / 3);
    expect_rows();
    expect_rows();
    local_target_close(&target);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(runs_merge_in_order_and_only_the_last_value_of_a_key_stays),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
