/* The trailer with a request's execution time. */
#include "core/linearizable/data/data_timing.h"

#include "core/linearizable/data/data_request.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static void only_a_request_that_asks_gets_the_trailer(void **state)
{
    struct data_timing timing = {.total_ns = 5};
    struct resp_out reply;

    (void)state;
    resp_init(&reply);
    resp_ok(&reply);
    data_timing_append(&(struct data_timing){.total_ns = DATA_TIMING_LONG_NS}, DATA_REQUEST_COUNTS,
                       &reply);
    data_timing_append(&timing, DATA_REQUEST_TIMES_LONG, &reply);
    data_timing_append(&timing, DATA_REQUEST_TIMES_LONG | DATA_REQUEST_TIMES_ALL, &reply);
    assert_int_equal(resp_len(&reply), 9);
    assert_memory_equal(buf_head(&reply.buf), "+OK\r\n\x05\x01\x00\xbf", 9);
    resp_free(&reply);
}

static void a_full_trailer_survives_and_a_damaged_one_stays_within_bounds(void **state)
{
    struct data_timing timing = {.total_ns = UINT64_MAX}, taken;
    struct resp_out reply;

    (void)state;
    resp_init(&reply);
    for (uint64_t i = 0; i <= DATA_TIMING_COMMANDS; i++)
        data_timing_add_command(&timing, i, UINT64_MAX / 64);
    data_timing_append(&timing, DATA_REQUEST_TIMES_LONG, &reply);
    struct slice whole = buf_slice(&reply.buf), rest = whole;

    data_timing_take(&rest, &taken);
    assert_int_equal(rest.len, 0);
    assert_memory_equal(taken.commands, timing.commands, sizeof timing.commands);
    for (size_t at = 0; at + 1 < whole.len; at++) {
        buf_head(&reply.buf)[at] ^= 0x80;
        rest = whole;
        data_timing_take(&rest, &taken);
        assert_true(rest.len <= whole.len && taken.count <= DATA_TIMING_COMMANDS);
        for (uint32_t i = 0; i < taken.count; taken.total_ns -= taken.commands[i++].ns)
            assert_true(taken.commands[i].ns <= taken.total_ns);
        buf_head(&reply.buf)[at] ^= 0x80;
    }
    resp_free(&reply);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_a_request_that_asks_gets_the_trailer),
        cmocka_unit_test(a_full_trailer_survives_and_a_damaged_one_stays_within_bounds),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
