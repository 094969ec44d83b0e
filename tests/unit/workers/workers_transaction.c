/* MULTI, EXEC, DISCARD and WATCH, in linearizable databases and in the available database 0. */
#include "tests/unit/kit/database_kit.h"

#define OK      "+OK\r\n"
#define QUEUED  "+QUEUED\r\n"
#define NIL     "$-1\r\n"
#define ABORTED "-EXECABORT Transaction discarded because of previous errors.\r\n"

static void by_another_client(const char *commands)
{
    int other = client();

    assert_string_equal(ask(other, "SELECT 1"), OK);
    assert_null(strchr(ask(other, commands), '-'));
    close(other);
}

/* Send a SET of `len` bytes, and return its reply. */
static const char *set_long_value(int to, size_t len)
{
    char text[64], piece[1025] = "";

    snprintf(text, sizeof text, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%zu\r\n", len);
    put_text(to, text);
    memset(piece, 'v', 1024);
    for (; len > 0; len -= 1024) {
        put_text(to, piece);
        turn();
    }
    return ask(to, "");
}

static void a_transaction_is_one_request_and_does_not_stop_the_pipeline(void **state)
{
    (void)state;
    groups.hold = true;
    ASK("MULTI\r\nSET a x\r\nINCR a\r\nINCR b\r\nEXEC\r\nMULTI\r\nGET b\r\nEXEC",
        OK QUEUED QUEUED QUEUED);
    assert_int_equal(groups.requests, 2);
    release_replies();
    assert_string_equal(got(fd), "*3\r\n" OK "-ERR value is not an integer or out of range\r\n"
                                 ":1\r\n" OK QUEUED "*1\r\n$1\r\n1\r\n");
    assert_int_equal(counts_of("incr")->calls, 2);
    assert_int_equal(counts_of("incr")->failed, 1);
    assert_int_equal(counts_of("exec")->calls, 2);
}

static void misplaced_commands_get_the_errors_of_redis(void **state)
{
    (void)state;
    ASK("EXEC\r\nDISCARD", "-ERR EXEC without MULTI\r\n-ERR DISCARD without MULTI\r\n");
    ASK("MULTI\r\nMULTI\r\nWATCH k\r\nEXEC", OK
        "-ERR MULTI calls can not be nested\r\n-ERR WATCH inside MULTI is not allowed\r\n*0\r\n");
    ASK("MULTI\r\nSET k v\r\nEXEC now\r\nGET k", OK QUEUED
        "-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' "
        "command\r\n" NIL);
    ASK("MULTI\r\nSET k v\r\nDISCARD\r\nGET k", OK QUEUED OK NIL);
    ASK("MULTI\r\nSET k v\r\nRESET\r\nEXEC", OK QUEUED "+RESET\r\n-ERR EXEC without MULTI\r\n");
}

static void a_rejected_command_aborts_the_transaction(void **state)
{
    static const char *const rejected[] = {"NOSUCH",   "GET",     "CLIENT NOSUCH",    "CLIENT ID 1",
                                           "SELECT 2", "LPUSH",   "FLUSHALL",         "CW.GET k",
                                           "HELLO 3",  "MONITOR", "CLIENT REPLY OFF", "MOVE k 1"};

    (void)state;
    for (size_t i = 0; i < sizeof rejected / sizeof *rejected; i++) {
        ASK("MULTI\r\nSET k v", OK QUEUED);
        assert_memory_equal(ask(fd, rejected[i]), "-ERR ", 5);
        ASK("SET k v\r\nEXEC", QUEUED ABORTED);
    }
    assert_int_equal(groups.requests + fake->puts + fake->gets, 0);
}

static void local_commands_reply_between_the_data_commands(void **state)
{
    (void)state;
    ASK("MULTI\r\nPING\r\nMSET a 1 b 2\r\nCLIENT SETNAME n\r\nMGET a c\r\nSELECT "
        "1\r\nUNWATCH\r\nSLOWLOG "
        "LEN\r\nECHO e\r\nEXEC\r\nCLIENT GETNAME",
        OK QUEUED QUEUED QUEUED QUEUED QUEUED QUEUED QUEUED QUEUED
        "*8\r\n+PONG\r\n" OK OK "*2\r\n$1\r\n1\r\n" NIL OK OK ":0\r\n$1\r\ne\r\n$1\r\nn\r\n");
    assert_int_equal(groups.requests, 1);
    assert_int_equal(counts_of("exec")->calls, 1);
    assert_int_equal(counts_of("ping")->calls, 1);
    assert_int_equal(counts_of("mget")->calls, 1);
}

static void local_commands_do_not_run_if_the_transaction_fails(void **state)
{
    (void)state;
    ASK("WATCH k\r\nSET k v\r\nMULTI\r\nCLIENT SETNAME n\r\nEXEC\r\nCLIENT GETNAME",
        OK OK OK QUEUED "*-1\r\n" NIL);
    groups.status[1] = -ERR_UNKNOWN;
    assert_has(ask(fd, "MULTI\r\nCLIENT SETNAME n\r\nINCR n\r\nEXEC"), QUEUED "-UNKNOWN ");
    groups.refusal = -ERR_NOMEM;
    assert_has(ask(fd, "MULTI\r\nCLIENT SETNAME n\r\nINCR n\r\nEXEC"), QUEUED "-ERR out of memory");
    ASK("CLIENT GETNAME", NIL);
}

static void large_local_replies_wait_for_the_client_to_read(void **state)
{
    char bytes[4096];
    size_t total = 0, most_held = 0;
    ssize_t n = 0;

    (void)state;
    fake->engine.conf.output_limit = 256 << 10;
    ASK("MULTI", OK);
    for (int i = 0; i < 50; i++)
        ASK("COMMAND", QUEUED);
    put_text(fd, "EXEC\r\nQUIT\r\n");
    do {
        total += n > 0 ? (size_t)n : 0;
        turn();
        if (fake->clients->output_bytes > most_held)
            most_held = fake->clients->output_bytes;
    } while ((n = read(fd, bytes, sizeof bytes)) != 0);
    assert_int_equal(counts_of("command")->calls, 50);
    assert_int_equal(fake->clients->stats.slow_readers, 0);
    assert_true(most_held < total / 4);
}

static void exec_fails_if_a_watched_key_has_changed(void **state)
{
    (void)state;
    ASK("WATCH a b\r\nWATCH c\r\nMULTI\r\nINCR n\r\nEXEC", OK OK OK QUEUED "*1\r\n:1\r\n");
    ASK("WATCH a\r\nWATCH b c", OK OK);
    by_another_client("SET c v\r\nDEL c");
    ASK("MULTI\r\nINCR n\r\nEXEC", OK QUEUED "*-1\r\n");
    ASK("MULTI\r\nINCR n\r\nEXEC", OK QUEUED "*1\r\n:2\r\n");
    ask(fd, "HELLO 3");
    ASK("WATCH n\r\nINCR n\r\nMULTI\r\nEXEC", OK ":3\r\n" OK "_\r\n");
}

static void a_late_reply_to_a_dropped_watch_changes_no_other_watch(void **state)
{
    (void)state;
    groups.hold = true;
    ASK("WATCH a-long-name\r\nUNWATCH\r\nSET b v\r\nWATCH b\r\nMULTI\r\nINCR n\r\nEXEC", "");
    assert_int_equal(groups.requests, 3);
    release_replies();
    ASK("", OK OK OK OK OK QUEUED "*1\r\n:1\r\n");
}

static void exec_does_not_run_after_a_watch_that_failed(void **state)
{
    (void)state;
    groups.status[1] = -ERR_UNAVAILABLE;
    assert_has(ask(fd, "WATCH k"), "-CLUSTERDOWN ");
    groups.status[1] = 0;
    ASK("MULTI\r\nSET k v\r\nEXEC\r\nGET k", OK QUEUED "*-1\r\n" NIL);
}

static void a_key_that_is_watched_in_another_database_refuses_exec(void **state)
{
    (void)state;
    assert_has(ask(fd, "WATCH k\r\nSELECT 2\r\nMULTI\r\nSET k v\r\nEXEC"), "-EXECABORT ");
    assert_has(ask(fd, "WATCH k\r\nSELECT 1\r\nWATCH k\r\nMULTI\r\nSET k v\r\nEXEC"),
               "-EXECABORT ");
    assert_has(ask(fd, "WATCH k\r\nSELECT 0\r\nMULTI\r\nSET k v\r\nEXEC"), "-EXECABORT ");
    ASK("GET k\r\nSELECT 2\r\nGET k\r\nSELECT 1\r\nGET k", NIL OK NIL OK NIL);
    ASK("WATCH k\r\nSELECT 2\r\nSELECT 1\r\nMULTI\r\nEXEC", OK OK OK OK "*0\r\n");
}

static void the_acl_is_checked_when_queueing_and_at_exec(void **state)
{
    (void)state;
    ASK("ACL SETUSER u on nopass +@all ~a ~b\r\nAUTH u x", OK OK);
    ASK("MULTI\r\nINCR c\r\nEXEC", OK "-NOPERM No permissions to access a key\r\n" ABORTED);
    ASK("MULTI\r\nINCR a\r\nINCR b\r\nDECR a\r\nEXISTS a", OK QUEUED QUEUED QUEUED QUEUED);
    by_another_client("ACL SETUSER u resetkeys ~a -decr");
    const char *reply = ask(fd, "EXEC");
    assert_has(reply, "*4\r\n:1\r\n-NOPERM ACLs rules changed ");
    assert_has(reply, "no permission to touch the specified keys\r\n-NOPERM ");
    assert_has(reply, "no permission to execute the command or subcommand\r\n:1\r\n");
    by_another_client("ACL SETUSER u -exec");
    assert_has(ask(fd, "MULTI\r\nINCR a\r\nEXEC"),
               "-EXECABORT Transaction discarded because of: NOPERM");
    ASK("GET a", "$1\r\n1\r\n");
}

static void a_transaction_beyond_the_input_limit_is_refused_whole(void **state)
{
    (void)state;
    fake->engine.conf.input_limit = 64 << 10;
    ASK("MULTI", OK);
    assert_string_equal(set_long_value(fd, 40 << 10), QUEUED);
    assert_true(fake->clients->input_bytes >= 40 << 10);
    int other = client();
    assert_has(ask(other, "CLIENT LIST"), " flags=x db=1 sub=0 psub=0 ssub=0 multi=1 ");
    close(other);
    assert_has(set_long_value(fd, 40 << 10),
               "-ERR transaction exceeds maximum allowed size (65536 ");
    ASK("EXEC", ABORTED);
    ASK("MULTI\r\nSET k v", OK QUEUED);
    assert_has(set_long_value(fd, 80 << 10), "-ERR command exceeds maximum allowed size");
    ASK("EXEC\r\nGET k", ABORTED NIL);
}

static void queued_commands_count_against_the_input_of_all_clients(void **state)
{
    int other = client();

    (void)state;
    fake->engine.conf.input_total = 64 << 10;
    assert_string_equal(ask(other, "SELECT 1\r\nMULTI"), OK OK);
    assert_string_equal(set_long_value(other, 80 << 10), QUEUED);
    ASK("MULTI\r\nSET a b\r\nEXEC\r\nMULTI", OK QUEUED "*1\r\n" OK OK);

    /* Beyond the limit, transactions take turns. */
    assert_string_equal(set_long_value(fd, 32 << 10), "");
    assert_string_equal(ask(other, "DISCARD\r\nMULTI"), OK OK);
    usleep(3000); /* until stalled connections are tried again */
    ASK("DISCARD\r\nMULTI", QUEUED OK OK);
    ASK("DISCARD", OK);

    /* One that has fallen silent loses its turn, but its memory still counts. */
    assert_string_equal(set_long_value(other, 80 << 10), QUEUED);
    assert_string_equal(set_long_value(other, 80 << 10), QUEUED);
    fake->engine.conf.input_limit = 64 << 10;
    fake->engine.now_us += 2000000;
    ASK("MULTI", OK);
    assert_has(set_long_value(fd, 32 << 10), "-BUSY ");
    ASK("EXEC", ABORTED);
    close(other);
    ASK("MULTI", OK);
    assert_string_equal(set_long_value(fd, 32 << 10), QUEUED);
}

static void a_pause_of_writes_holds_only_a_transaction_that_writes(void **state)
{
    (void)state;
    ASK("MULTI\r\nINCR k", OK QUEUED);
    clients_pause(fake->clients, UINT64_MAX, true);
    ASK("EXEC", "");
    by_another_client("MULTI\r\nEXISTS k\r\nEXEC");
    assert_int_equal(groups.requests, 1);
    clients_unpause(fake->clients);
    ASK("", "*1\r\n:1\r\n");
}

static void a_silent_transaction_runs(void **state)
{
    (void)state;
    ASK("CLIENT REPLY OFF\r\nMULTI\r\nINCR k\r\nPING\r\nEXEC\r\nCLIENT REPLY ON\r\nGET k",
        OK "$1\r\n1\r\n");
}

static void a_client_may_leave_while_exec_waits(void **state)
{
    (void)state;
    groups.hold = true;
    ASK("MULTI\r\nINCR k\r\nPING\r\nEXEC", OK QUEUED QUEUED);
    close(fd);
    fd = client();
    turn();
    release_replies();
    ASK("SELECT 1\r\nGET k", OK "$1\r\n1\r\n");
}

static void database_0_runs_one_command_on_one_key(void **state)
{
    (void)state;
    ASK("SELECT 0\r\nMULTI\r\nEXEC", OK OK "*0\r\n");
    fake->defer = true;
    ASK("MULTI\r\nPING\r\nSET k v\r\nECHO e\r\nEXEC", OK QUEUED QUEUED QUEUED "*3\r\n+PONG\r\n");
    fake->defer = false;
    fake_deliver(fake, 0);
    ASK("MULTI\r\nDEL k\r\nEXEC", OK "$1\r\ne\r\n" OK QUEUED "*1\r\n:1\r\n");
}

static void database_0_refuses_what_it_cannot_run_atomically(void **state)
{
    static const char *const transactions[] = {
        "MULTI\r\nSET a 1\r\nSET b 2\r\nEXEC", "MULTI\r\nSET a 1\r\nGET b\r\nEXEC",
        "MULTI\r\nMSET a 1 b 2\r\nEXEC",       "MULTI\r\nDBSIZE\r\nEXEC",
        "MULTI\r\nSET a 1\r\nINCR b\r\nEXEC",  "WATCH a\r\nMULTI\r\nSET a 1\r\nEXEC"};

    (void)state;
    ASK("SELECT 0", OK);
    for (size_t i = 0; i < sizeof transactions / sizeof *transactions; i++) {
        const char *replies = ask(fd, transactions[i]);

        assert_has(replies, OK QUEUED);
        assert_has(replies, "-EXECABORT ");
        assert_has(replies, "use database 1");
    }
    assert_int_equal(fake->puts + fake->gets, 0);
    ASK("MULTI\r\nSET a 1\r\nEXEC", OK QUEUED "*1\r\n" OK);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup_database_1, teardown_databases)

int main(void)
{
    const struct CMUnitTest tests[] = {
        T(a_transaction_is_one_request_and_does_not_stop_the_pipeline),
        T(misplaced_commands_get_the_errors_of_redis),
        T(a_rejected_command_aborts_the_transaction),
        T(local_commands_reply_between_the_data_commands),
        T(local_commands_do_not_run_if_the_transaction_fails),
        T(large_local_replies_wait_for_the_client_to_read),
        T(exec_fails_if_a_watched_key_has_changed),
        T(a_late_reply_to_a_dropped_watch_changes_no_other_watch),
        T(exec_does_not_run_after_a_watch_that_failed),
        T(a_key_that_is_watched_in_another_database_refuses_exec),
        T(the_acl_is_checked_when_queueing_and_at_exec),
        T(a_transaction_beyond_the_input_limit_is_refused_whole),
        T(queued_commands_count_against_the_input_of_all_clients),
        T(a_pause_of_writes_holds_only_a_transaction_that_writes),
        T(a_silent_transaction_runs),
        T(a_client_may_leave_while_exec_waits),
        T(database_0_runs_one_command_on_one_key),
        T(database_0_refuses_what_it_cannot_run_atomically),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
