/* The pipelined client against bytes that the test writes to the other end of a socket pair. */
#include "tools/lib_pipeline.h"

#include "base/err.h"

#include <setjmp.h>
#include <stdarg.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

/* Returns the server's end. */
static int open_pair(struct pipeline *p, size_t commands)
{
    int fds[2];

    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds), 0);
    *p = (struct pipeline){
        .window = 4, .max_reply = PIPELINE_MAX_REPLY, .client = {.timeout_ms = UINT32_MAX}};
    wire_init(&p->client.wire, fds[0]);
    for (size_t i = 0; i < commands; i++)
        pipeline_command(p, 1, (const struct slice[]){slice_str("PING")});
    return fds[1];
}

/* Sends the text byte by byte. Only its last byte may complete the reply. */
static int trickle(struct pipeline *p, int server, const char *text, const struct reply **reply)
{
    for (; *text != 0; text++) {
        assert_int_equal(pipeline_try_read(p, reply), -ERR_AGAIN);
        assert_int_equal(write(server, text, 1), 1);
    }
    return pipeline_try_read(p, reply);
}

static void commands_are_encoded_and_fill_the_window(void **state)
{
    static const char expected[] = "*3\r\n$3\r\na\0b\r\n$0\r\n\r\n$3\r\n-12\r\n";
    struct pipeline p;
    char sent[64];
    int server = open_pair(&p, 0);

    (void)state;
    pipeline_begin(&p, 3);
    pipeline_word(&p, slice_of("a\0b", 3));
    pipeline_word(&p, slice_of(NULL, 0));
    pipeline_number(&p, -12);
    pipeline_push(&p);
    assert_int_equal(read(server, sent, sizeof sent), sizeof expected - 1);
    assert_memory_equal(sent, expected, sizeof expected - 1);
    for (int i = 0; i < 3; i++) {
        assert_false(pipeline_full(&p));
        pipeline_command(&p, 1, (const struct slice[]){slice_str("PING")});
    }
    assert_true(pipeline_full(&p));
    pipeline_close(&p);
    close(server);
}

static void a_nested_reply_may_arrive_byte_by_byte(void **state)
{
    const struct reply *reply;
    struct pipeline p;
    int server = open_pair(&p, 1);

    (void)state;
    assert_int_equal(trickle(&p, server,
                             "*4\r\n*3\r\n$4\r\na\r\nb\r\n*0\r\n$-1\r\n:-7\r\n-BUSY x\r\n*-1\r\n",
                             &reply),
                     0);
    assert_int_equal(reply->span, 8);
    assert_true(slice_equal(reply_at(reply_at(reply, 0), 0)->text, slice_str("a\r\nb")));
    assert_int_equal(reply_at(reply_at(reply, 0), 1)->type, REPLY_ARRAY);
    assert_int_equal(reply_at(reply_at(reply, 0), 2)->type, REPLY_NIL);
    assert_int_equal(reply_at(reply, 1)->number, -7);
    assert_true(reply_is_error(reply_at(reply, 2), "BUSY"));
    assert_int_equal(reply_at(reply, 3)->type, REPLY_NIL);
    assert_int_equal(reply_at(reply, 4)->type, REPLY_NIL);
    pipeline_close(&p);
    close(server);
}

static void an_oversized_reply_is_discarded_and_the_next_is_read(void **state)
{
    static const char *const oversized[] = {"$20\r\n01234567890123456789\r\n",
                                            "*3\r\n$1\r\na\r\n*1\r\n:1\r\n$2\r\nbc\r\n"};
    const struct reply *reply;
    struct pipeline p;
    int server = open_pair(&p, 4);

    (void)state;
    p.max_reply = 16;
    for (size_t i = 0; i < 2; i++) {
        assert_int_equal(trickle(&p, server, oversized[i], &reply), -ERR_LIMIT);
        assert_int_equal(trickle(&p, server, "+OK\r\n", &reply), 0);
        assert_true(slice_equal(reply->text, slice_str("OK")));
    }
    assert_int_equal(p.pending, 0);
    pipeline_close(&p);
    close(server);
}

static void malformed_replies_end_the_connection(void **state)
{
    static const char *const malformed[] = {
        "H", "+OK\n", ":x\r\n", "$-2\r\n", "$1\r\nabc", "*9223372036854775807\r\n", "*1\r\n%"};

    (void)state;
    for (size_t i = 0; i < sizeof malformed / sizeof malformed[0]; i++) {
        const struct reply *reply;
        struct pipeline p;
        int server = open_pair(&p, 1);

        assert_int_equal(trickle(&p, server, malformed[i], &reply), -ERR_FORMAT);
        assert_int_equal(pipeline_read(&p, &reply), -ERR_FORMAT);
        pipeline_close(&p);
        close(server);
    }
}

static void the_last_reply_of_a_closed_connection_is_read(void **state)
{
    const struct reply *reply;
    struct pipeline p;
    int server = open_pair(&p, 2);

    (void)state;
    assert_int_equal(write(server, "-ERR bye\r\n", 10), 10);
    close(server);
    assert_int_equal(pipeline_read(&p, &reply), 0);
    assert_true(reply_is_error(reply, "ERR bye"));
    assert_int_equal(pipeline_read(&p, &reply), -ERR_CLOSED);
    pipeline_close(&p);
}

static void a_silent_server_times_out(void **state)
{
    const struct reply *reply;
    struct pipeline p;
    int server = open_pair(&p, 1);

    (void)state;
    p.client.timeout_ms = 1;
    assert_int_equal(pipeline_read(&p, &reply), -ERR_TIMEOUT);
    pipeline_close(&p);
    close(server);
}

static void a_refused_login_ends_the_connection_with_the_reason(void **state)
{
    static const char expected[] = "*3\r\n$4\r\nAUTH\r\n$3\r\nada\r\n$2\r\npw\r\n";
    const struct resp_client_conf conf = {.user = "ada", .password = "pw"};
    const struct reply *reply;
    struct pipeline p;
    char sent[64];
    int server = open_pair(&p, 0);

    (void)state;
    assert_int_equal(write(server, "-WRONGPASS\r\n", 12), 12);
    assert_int_equal(pipeline_log_in(&p, &conf), -ERR_DENIED);
    assert_string_equal(p.client.why, "WRONGPASS");
    assert_int_equal(pipeline_call(&p, &reply, "PING", NULL), -ERR_DENIED);
    assert_int_equal(read(server, sent, sizeof sent), sizeof expected - 1);
    assert_memory_equal(sent, expected, sizeof expected - 1);
    pipeline_close(&p);
    close(server);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(commands_are_encoded_and_fill_the_window),
        cmocka_unit_test(a_nested_reply_may_arrive_byte_by_byte),
        cmocka_unit_test(an_oversized_reply_is_discarded_and_the_next_is_read),
        cmocka_unit_test(malformed_replies_end_the_connection),
        cmocka_unit_test(the_last_reply_of_a_closed_connection_is_read),
        cmocka_unit_test(a_refused_login_ends_the_connection_with_the_reason),
        cmocka_unit_test(a_silent_server_times_out)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
