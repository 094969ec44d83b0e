/* The publish/subscribe commands on one worker: their replies, and their order among other replies. */
#include "tests/unit/kit/cmd_kit.h"

#define SUBSCRIBED(header, n) header "\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:" #n "\r\n"
#define MESSAGE_C(header)     header "\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n"

static const char *say(int to, const char *command)
{
    put_text(to, command);
    put_text(to, "\r\n");
    return got(to);
}

static void a_resp2_subscriber_may_only_manage_its_subscriptions(void **state)
{
    (void)state;
    int publisher = client();

    EXPECT("SUBSCRIBE c", SUBSCRIBED("*3", 1));
    EXPECT("PING", "*2\r\n$4\r\npong\r\n$0\r\n\r\n");
    assert_non_null(strstr(say(fd, "GET k"), "-ERR Can't execute 'get'"));
    assert_non_null(strstr(say(publisher, "CLIENT LIST TYPE pubsub"), " sub=1 psub=0 ssub=0 "));
    assert_string_equal(say(publisher, "PUBLISH c m"), ":1\r\n");
    assert_string_equal(got(fd), MESSAGE_C("*3"));
    EXPECT("RESET", "+RESET\r\n");
    assert_string_equal(say(publisher, "PUBLISH c m"), ":0\r\n");
    EXPECT("UNSUBSCRIBE", "*3\r\n$11\r\nunsubscribe\r\n$-1\r\n:0\r\n");
    close(publisher);
}

static void a_push_never_splits_the_reply_of_exec(void **state)
{
    (void)state;
    say(fd, "HELLO 3");
    EXPECT("SUBSCRIBE c", SUBSCRIBED(">3", 1));
    EXPECT("MULTI\r\nPUBLISH c m\r\nPING\r\nEXEC",
           "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n+PONG\r\n" MESSAGE_C(">3"));
    EXPECT("CLIENT REPLY OFF\r\nPUBLISH c m", MESSAGE_C(">3"));
}

static void a_subscriber_that_never_reads_is_disconnected(void **state)
{
    (void)state;
    int publisher = client(), rounds = 0;
    char command[32000] = "PUBLISH c ";

    memset(command + strlen(command), 'x', sizeof command - strlen(command) - 1);
    EXPECT("SUBSCRIBE c", SUBSCRIBED("*3", 1));
    while (strcmp(say(publisher, command), ":1\r\n") == 0)
        assert_true(++rounds * sizeof command < 2 * (size_t)LIMIT_PUBSUB_OUTPUT);
    assert_true(rounds * sizeof command > LIMIT_PUBSUB_OUTPUT / 2);
    assert_int_equal(fake->clients->stats.slow_readers, 1);
    close(publisher);
}

static void a_subscription_beyond_a_limit_changes_nothing(void **state)
{
    (void)state;
    char command[LIMIT_PUBSUB_PATTERN + 32] = "PSUBSCRIBE short ";

    memset(command + strlen(command), 'x', LIMIT_PUBSUB_PATTERN + 1);
    assert_non_null(strstr(say(fd, command), "-ERR subscription exceeds a limit"));
    EXPECT("PUBSUB NUMPAT", ":0\r\n");
}

static void channel_rules_refuse_commands_and_end_subscriptions(void **state)
{
    (void)state;
    int user = client();

    EXPECT("ACL SETUSER u on nopass +@all ~* resetchannels &c &p*", "+OK\r\n");
    assert_string_equal(say(user, "AUTH u x"), "+OK\r\n");
    assert_non_null(strstr(say(user, "PUBLISH d m"), "-NOPERM"));
    assert_non_null(strstr(say(user, "SUBSCRIBE c d"), "-NOPERM"));
    assert_non_null(strstr(say(user, "PSUBSCRIBE pp*"), "-NOPERM"));
    assert_string_equal(say(user, "SPUBLISH pp m"), ":0\r\n");
    assert_string_equal(say(user, "SUBSCRIBE c"), SUBSCRIBED("*3", 1));
    EXPECT("ACL SETUSER u resetchannels &c", "+OK\r\n");
    assert_string_equal(got(user), "");
    EXPECT("ACL SETUSER u resetchannels", "+OK\r\n");
    assert_string_equal(got(user), "closed");
    close(user);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_resp2_subscriber_may_only_manage_its_subscriptions),
        TEST(a_push_never_splits_the_reply_of_exec),
        TEST(a_subscriber_that_never_reads_is_disconnected),
        TEST(a_subscription_beyond_a_limit_changes_nothing),
        TEST(channel_rules_refuse_commands_and_end_subscriptions),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
