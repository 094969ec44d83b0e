/* Commands in linearizable databases: routing, order, errors and statistics. */
#include "tests/unit/kit/database_kit.h"

#include "ipc/resp_split.h"
#include "workers/connection/connection.h"

#define OK "+OK\r\n"

static int worker_port_client(void)
{
    int pair[2];

    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair), 0);
    assert_non_null(clients_adopt(fake->clients, pair[1], CLIENTS_WORKER));
    return pair[0];
}

static void the_flags_of_every_command_fit_together(void **state)
{
    (void)state;
    for (size_t i = 0; i < command_count(); i++) {
        const struct command *c = command_at(i);
        const struct slice name = slice_str(c->name);

        assert_ptr_equal(command_find(name), c);
        assert_ptr_equal(data_command_lookup(1, &name), command_data(c));
        assert_int_equal(command_data(c) != NULL, (c->flags & CMD_DATA) != 0);
        assert_true(!(c->flags & CMD_DATA) || command_uses_keys(c));
        assert_true(!(c->flags & (CMD_MERGEABLE | CMD_IN_UPDATE | CMD_MAY_BLOCK)) ||
                    c->flags & CMD_DATA);
        assert_true(!(c->flags & CMD_FREES) || c->flags & CMD_WRITE);
        assert_true(c->run != cmd_eval || c->flags & CMD_LINEARIZABLE_ONLY);
        assert_true(c->run != command_container || c->flags & CMD_CONTAINER);
    }
}

static void each_database_has_its_own_keys(void **state)
{
    (void)state;
    ASK("SET k one\r\nSELECT 2\r\nGET k\r\nINCR k\r\nSELECT 0\r\nGET k\r\nSELECT 1\r\nGET k",
        OK OK "$-1\r\n:1\r\n" OK "$-1\r\n" OK "$3\r\none\r\n");
    ASK("SELECT 4\r\nGET k", "-ERR DB index is out of range\r\n$3\r\none\r\n");
    assert_has(ask(fd, "CLIENT INFO"), " db=1 ");
    assert_has(ask(fd, "HELLO 3\r\nGET missing"), "*0\r\n_\r\n");
    ASK("RESET\r\nGET k", "+RESET\r\n$-1\r\n");
}

static void no_command_reaches_database_0_from_another_database(void **state)
{
    char line[128], name[COMMAND_NAME_SIZE];

    (void)state;
    fake->engine.conf.allow_flush = true;
    for (size_t i = 0; i < command_count(); i++) {
        const struct command *c = command_at(i);
        uint32_t before = groups.requests;

        if (!command_uses_keys(c) || c->run == cmd_flushall)
            continue;
        int len = snprintf(line, sizeof line, "%s", command_title(c, name));
        for (int argc = 1 + command_is_sub(c); argc < abs(c->arity); argc++)
            len += snprintf(line + len, sizeof line - (size_t)len, " 1");
        const char *reply = ask(fd, line);
        if (groups.requests == before)
            assert_has(reply, "database 1 is linearizable");
    }
    assert_has(ask(fd, "SET k v W 3"), "-ERR SET with W is not supported");
    assert_has(ask(fd, "SET k v CTX x"), "-ERR SET with CTX is not supported");
    assert_int_equal(fake->puts + fake->gets, 0);
}

static void database_0_names_database_1_when_it_refuses(void **state)
{
    static const char *const refused[] = {"SPOP k",    "SETBIT k 1 1", "RENAME a b",   "SET k v NX",
                                          "SETNX k v", "WATCH k",      "RESTORE k 0 x"};

    (void)state;
    ASK("SELECT 0", OK);
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++) {
        const char *reply = ask(fd, refused[i]);

        assert_memory_equal(reply, "-ERR ", 5);
        assert_has(reply, " is not supported: ");
        assert_has(reply, "use database 1");
    }
    assert_int_equal(fake->puts + groups.requests, 0);
}

static void a_pipeline_waits_only_where_the_database_changes(void **state)
{
    (void)state;
    groups.hold = true;
    ASK("INCR k\r\nPING\r\nSELECT 1\r\nINCR k\r\nSELECT 0\r\nSET k v", "");
    assert_int_equal(groups.requests, 2);
    assert_int_equal(fake->puts, 0);
    release_replies();
    assert_string_equal(got(fd), ":1\r\n+PONG\r\n" OK ":2\r\n" OK OK);
}

static void a_request_that_the_group_cannot_take_is_sent_once_later(void **state)
{
    (void)state;
    for (int refusal = 0; refusal < 2; refusal++) {
        groups.hold = true;
        ASK("SET k 0", "");
        groups.refusal = refusal == 0 ? -ERR_BUSY : -ERR_AGAIN;
        ASK("INCR k\r\nINCR k", "");
        loop_turn(loop, 5000);
        assert_int_equal(groups.refused, refusal + 1);
        groups.refusal = 0;
        release_replies();
        ASK("GET k", OK ":1\r\n:2\r\n$1\r\n2\r\n");
    }
    assert_int_equal(counts_of("incr")->calls, 4);
}

static void a_database_that_does_not_answer_starves_no_other(void **state)
{
    int stuck[3], other = client();

    (void)state;
    groups.hold = true;
    for (int i = 0; i < 3; i++) {
        stuck[i] = client();
        assert_string_equal(ask(stuck[i], "SELECT 1\r\nSET k 0"), OK);
        release_replies();
        groups.hold = true;
    }
    for (int i = 0; i < 3 * PENDING_PER_GROUP / 2; i++) {
        put_text(stuck[i % 3], "INCR k\r\n");
        turn();
    }
    assert_int_equal(clients_group(fake->clients, group_of(1))->requests, PENDING_PER_GROUP);
    assert_string_equal(ask(other, "SET a b\r\nSELECT 2\r\nSET a b"), OK OK);
    assert_int_equal(clients_group(fake->clients, group_of(2))->requests, 1);
    release_replies();
    ASK("PING", "+PONG\r\n");
    ASK("GET k", "$4\r\n1536\r\n");
    for (int i = 0; i < 3; i++)
        close(stuck[i]);
    close(other);
}

static void commands_that_waited_behind_a_timeout_do_not_wait_again(void **state)
{
    int stuck[3];

    (void)state;
    fake->engine.conf.timeout_ms = 600000;
    for (int i = 0; i < 3; i++) {
        stuck[i] = client();
        assert_string_equal(ask(stuck[i], "SELECT 1\r\nSET k 0"), OK OK);
    }
    groups.hold = true;
    groups.status[1] = -ERR_UNAVAILABLE;
    groups.requests = 0;
    for (int i = 0; i < PENDING_PER_GROUP; i++) {
        put_text(stuck[i % 2], "INCR k\r\n");
        turn();
    }
    assert_string_equal(ask(stuck[2], "INCR k\r\nINCR k"), "");
    release_replies();
    assert_has(ask(stuck[2], "PING"), "-CLUSTERDOWN ");
    assert_int_equal(groups.requests, PENDING_PER_GROUP);
    for (int i = 0; i < 3; i++)
        close(stuck[i]);
}

static void an_error_says_whether_the_write_may_have_taken_effect(void **state)
{
    (void)state;
    groups.status[1] = -ERR_UNKNOWN;
    assert_has(ask(fd, "INCR k"), "-UNKNOWN outcome unknown: the write may have taken effect");
    groups.status[1] = -ERR_UNAVAILABLE;
    ASK("INCR k", "-CLUSTERDOWN database 1 has no leader with a majority, or is overloaded: "
                  "run clockwise cluster status; nothing was written\r\n");
    groups.status[1] = -ERR_DISKFULL;
    assert_has(ask(fd, "INCR k"), "-DISKFULL ");
    groups.refusal = -ERR_NOMEM;
    ASK("INCR k", "-ERR out of memory; nothing was written\r\n");
    assert_int_equal(counts_of("incr")->failed, 4);
}

static void select_succeeds_before_the_groups_exist(void **state)
{
    (void)state;
    view.groups.founding = 0;
    ASK("SELECT 2", OK);
    fake->engine.view = NULL;
    fake->engine.conf.groups.databases = 16;
    ASK("SELECT 15\r\nGET k", OK "-CLUSTERDOWN this node has not joined a cluster yet\r\n");
    fake->engine.view = &view;
    view.groups.founding = 1;
    ASK("GET k", "-ERR DB index is out of range\r\n");
    assert_int_equal(groups.requests + fake->gets, 0);
}

static void only_deletes_pass_a_full_disk(void **state)
{
    (void)state;
    ask(fd, "DEL a b");
    assert_int_equal(groups.last_flags, GROUP_WRITE | GROUP_FREES);
    ask(fd, "RENAME a b");
    assert_int_equal(groups.last_flags, GROUP_WRITE);
    ask(fd, "GET a");
    assert_int_equal(groups.last_flags, 0);
    ask(fd, "MULTI\r\nGET a\r\nUNLINK a\r\nEXEC");
    assert_int_equal(groups.last_flags, GROUP_WRITE | GROUP_FREES);
    ask(fd, "MULTI\r\nSET a b\r\nUNLINK a\r\nEXEC");
    assert_int_equal(groups.last_flags, GROUP_WRITE);
}

static void hits_misses_and_errors_are_counted(void **state)
{
    (void)state;
    ask(fd, "SET a x\r\nGET a\r\nGET b\r\nMGET a b c\r\nEXISTS a a b\r\nINCR a");
    assert_int_equal(fake->clients->stats.hits, 4);
    assert_int_equal(fake->clients->stats.misses, 4);
    assert_has(ask(fd, "INFO errorstats"), "errorstat_ERR:count=1\r\n");
    assert_int_equal(counts_of("get")->calls, 2);
    assert_int_equal(counts_of("incr")->failed, 1);
}

static void each_key_is_checked_for_what_the_command_does_with_it(void **state)
{
    (void)state;
    ASK("ACL SETUSER u on nopass +@all %R~r* %W~w* ~both\r\nAUTH u x", OK OK);
    ASK("COPY r w\r\nBITOP OR w r both\r\nBITFIELD r GET u8 0\r\nAPPEND w x",
        ":0\r\n:0\r\n*1\r\n:0\r\n:1\r\n");
    uint32_t requests = groups.requests;
    ask(fd,
        "COPY w r\r\nBITOP OR w r w\r\nBITFIELD r SET u8 0 1\r\nRENAME r w\r\nINCR w\r\nWATCH x");
    assert_int_equal(fake->clients->stats.denied_keys, 6);
    assert_int_equal(groups.requests, requests);
}

static void the_acl_covers_counted_keys_and_the_options_of_sort(void **state)
{
    static const char *const denied[] = {"ZUNION 2 r1 w1",
                                         "ZUNIONSTORE r1 1 r2",
                                         "ZUNIONSTORE w1 2 r1 w2",
                                         "LMPOP 2 both r1 LEFT",
                                         "SORT r1 STORE r2",
                                         "SORT r1 STORE w1 STORE r2",
                                         "SORT r1 GET store STORE r2",
                                         "SORT r1 BY r*",
                                         "SORT_RO r1 GET r*"};

    (void)state;
    ASK("ACL SETUSER u on nopass +@all -@hash %R~r* %W~w* ~both\r\nAUTH u x", OK OK);
    for (size_t i = 0; i < sizeof denied / sizeof *denied; i++)
        assert_has(ask(fd, denied[i]), "-NOPERM No permissions to access a key");
    assert_has(ask(fd, "HLEN both"), "-NOPERM User u has no permissions");
    ASK("ZUNIONSTORE w1 2 r1 r2 WEIGHTS 1 2\r\nSORT r1 BY nosort GET # STORE w1", ":0\r\n:0\r\n");
    ASK("ZUNION 9 w1\r\nACL SETUSER u %R~*\r\nSORT r1 BY w*", "-ERR syntax error\r\n" OK "*0\r\n");
    ASK("COMMAND GETKEYS BLMPOP 0 2 a b LEFT", "*2\r\n$1\r\na\r\n$1\r\nb\r\n");
}

static void a_blocking_pop_does_not_wait_inside_multi(void **state)
{
    (void)state;
    ASK("MULTI\r\nRPUSH l a\r\nBLPOP l 0\r\nBLPOP l 0\r\nEXEC",
        OK "+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n*3\r\n:1\r\n*2\r\n$1\r\nl\r\n$1\r\na\r\n*-1\r\n");
}

static void the_acl_covers_the_keys_of_xread_and_georadius(void **state)
{
    static const char *const denied[] = {"XREAD STREAMS r1 w1 0 0",
                                         "XREADGROUP NOACK GROUP streams r1 STREAMS w1 >",
                                         "XINFO STREAM w1", "GEORADIUS r1 0 0 1 m STORE r2",
                                         "GEORADIUSBYMEMBER r1 store 1 m STORE w1 STOREDIST r2"};

    (void)state;
    ASK("ACL SETUSER u on nopass +@all -@hyperloglog %R~r* %W~w*\r\nAUTH u x", OK OK);
    for (size_t i = 0; i < sizeof denied / sizeof *denied; i++)
        assert_has(ask(fd, denied[i]), "-NOPERM No permissions to access a key");
    assert_has(ask(fd, "PFADD w1"), "-NOPERM User u has no permissions");
    ASK("XREAD COUNT 1 STREAMS r1 r2 0 0\r\nGEORADIUS r1 0 0 1 m STORE w1", "*-1\r\n:0\r\n");
    ASK("COMMAND GETKEYS XREAD BLOCK 0 STREAMS a b 0 0", "*2\r\n$1\r\na\r\n$1\r\nb\r\n");
}

static void a_pause_does_not_let_a_subcommand_bypass_the_acl(void **state)
{
    (void)state;
    ASK("ACL SETUSER u on nopass +ping\r\nAUTH u x", OK OK);
    clients_pause(fake->clients, UINT64_MAX, false);
    put_text(fd, "ACL USERS\r\n");
    turn();
    clients_unpause(fake->clients);
    assert_has(got(fd), "-NOPERM ");
}

static uint32_t cancels;

static void count_cancel(void *arg, struct group_id group, uint64_t waiter)
{
    (void)arg;
    (void)group;
    (void)waiter;
    cancels++;
}

/* A new connection of the user "u" in database 1. The group keeps the replies to its commands back. */
static int send_as_user(const char *commands)
{
    int client = worker_port_client();

    ASK("ACL SETUSER u reset on nopass +@all ~* &*", OK);
    assert_string_equal(ask(client, "AUTH u x\r\nSELECT 1"), OK OK);
    fake->calls.cancel = count_cancel;
    cancels = 0;
    groups.hold = true;
    assert_string_equal(ask(client, commands), "");
    return client;
}

static void a_revocation_is_pending_until_the_leader_has_answered(void **state)
{
    static const char *const changes[] = {"ACL SETUSER u resetkeys", "ACL DELUSER u"};

    (void)state;
    for (size_t i = 0; i < 2; i++) {
        groups.status[1] = GROUP_CANCELLED;
        int client = send_as_user("BLPOP l 0");

        ASK("ACL SETUSER u resetkeys ~l", OK);
        assert_true(cancels == 0 && !clients_revocations_pending(fake->clients));
        ask(fd, changes[i]);
        ask(fd, changes[i]);
        if (i == 1) /* the count must outlast the connection */
            ASK("CLIENT KILL TYPE normal", ":1\r\n");
        assert_int_equal(cancels, 1);
        assert_true(clients_revocations_pending(fake->clients));
        release_replies();
        assert_false(clients_revocations_pending(fake->clients));
        assert_string_equal(got(client),
                            i == 0 ? "-NOPERM No permissions to access a key\r\n" : "closed");
        close(client);
    }
}

static void a_reply_that_crosses_a_revocation_is_delivered_only_if_it_took_an_element(void **state)
{
    (void)state;
    ASK("RPUSH l a\r\nXADD s 1-1 f v", ":1\r\n$3\r\n1-1\r\n");
    int client = send_as_user("XREAD BLOCK 0 STREAMS s 0");

    ASK("ACL SETUSER u -xread", OK);
    assert_false(clients_revocations_pending(fake->clients));
    release_replies();
    assert_string_equal(got(client),
                        "-NOPERM User u has no permissions to run the 'xread' command\r\n");
    close(client);
    client = send_as_user("BLPOP l 0");
    ASK("ACL DELUSER u", ":1\r\n");
    release_replies();
    assert_string_equal(got(client), "*2\r\n$1\r\nl\r\n$1\r\na\r\nclosed");
    close(client);
}

static void a_command_that_waits_for_room_is_checked_again(void **state)
{
    (void)state;
    for (int in_multi = 0; in_multi < 2; in_multi++) {
        int client = send_as_user("SET k old");

        groups.refusal = -ERR_AGAIN;
        ask(client, in_multi ? "MULTI\r\nSET k new\r\nEXEC" : "SET k new");
        ASK("ACL SETUSER u resetkeys", OK);
        groups.refusal = 0;
        release_replies();
        assert_has(got(client), "-NOPERM ");
        ASK("GET k", "$3\r\nold\r\n");
        close(client);
    }
}

static void flushall_empties_every_database(void **state)
{
    (void)state;
    view.groups.db0_linearizable = true;
    ASK("SET k v\r\nSELECT 0\r\nSET k v\r\nSELECT 3\r\nSET k v", OK OK OK OK OK);
    assert_has(ask(fd, "FLUSHDB"), "allow_flush");
    assert_has(ask(fd, "FLUSHALL"), "allow_flush");
    fake->engine.conf.allow_flush = true;
    ASK("FLUSHDB\r\nDBSIZE\r\nSELECT 1\r\nDBSIZE", OK ":0\r\n" OK ":1\r\n");
    ASK("FLUSHALL\r\nDBSIZE\r\nSELECT 0\r\nDBSIZE", OK ":0\r\n" OK ":0\r\n");
    assert_int_equal(counts_of("flushall")->calls, 2);
    groups.status[2] = -ERR_UNAVAILABLE;
    ASK("FLUSHALL", "-CLUSTERDOWN database 2 has no leader with a majority, or is overloaded: "
                    "run clockwise cluster status; other databases may have been flushed\r\n");
    groups.status[2] = 0;
    ASK("FLUSHALL", OK);
}

static void a_worker_port_redirects_only_in_an_available_database(void **state)
{
    int port = worker_port_client();

    (void)state;
    assert_has(ask(port, "GET foo"), "-MOVED ");
    assert_string_equal(ask(port, "SELECT 1\r\nMSET foo 1 bar 2"), OK OK);
    view.groups.db0_linearizable = true;
    assert_string_equal(ask(port, "SELECT 0\r\nINCR foo"), OK ":1\r\n");
    close(port);
}

static void the_slot_map_of_a_linearizable_database_0_follows_the_leader(void **state)
{
    (void)state;
    view.groups.db0_linearizable = true;
    groups.leader = 1;
    assert_has(ask(fd, "CLUSTER SLOTS"), "*1\r\n*4\r\n:0\r\n:16383\r\n*3\r\n$8\r\n10.0.0.2\r\n");
    assert_has(ask(fd, "CLUSTER NODES"), "10.0.0.2:7380@0 master - 0 0 1 connected 0-16383\n");
    assert_has(ask(fd, "CLUSTER NODES"), "10.0.0.1:7380@0 myself,slave 02");
    groups.leader = 0;
    assert_has(ask(fd, "CLUSTER SHARDS"), "10.0.0.1\r\n$4\r\nrole\r\n$6\r\nmaster\r\n");
    groups.leader = 1;
    view.members[1].state = MEMBER_FAULTY;
    assert_has(ask(fd, "CLUSTER SLOTS"), "*1\r\n*3\r\n:0\r\n:16383\r\n*3\r\n$8\r\n10.0.0.1\r\n");
}

static void only_front_ports_announce_a_standalone_server(void **state)
{
    int port = worker_port_client();

    (void)state;
    fake->engine.conf.announce_standalone = true;
    assert_has(ask(fd, "HELLO"), "standalone");
    ASK("CLUSTER NODES", "-ERR This instance has cluster support disabled\r\n");
    ASK("CONFIG GET cluster-enabled databases",
        "*4\r\n$15\r\ncluster-enabled\r\n$2\r\nno\r\n$9\r\ndatabases\r\n$1\r\n4\r\n");
    assert_has(ask(port, "HELLO"), "$7\r\ncluster\r\n");
    assert_has(ask(port, "CLUSTER NODES"), "myself,master");
    close(port);
}

static void replies_are_split_only_if_they_are_complete(void **state)
{
    struct slice whole = slice_str("*5\r\n$2\r\n\r\n\r\n%1\r\n+a\r\n_\r\n$-1\r\n$0\r\n\r\n*0\r\n");
    struct slice rest, reply;

    (void)state;
    for (size_t len = 0; len <= whole.len; len++) {
        rest = slice_of(whole.data, len);
        assert_int_equal(resp_split_reply(&rest, &reply), len == whole.len);
    }
    assert_int_equal(rest.len, 0);
    rest = slice_str("%9223372036854775807\r\n+a\r\n");
    assert_false(resp_split_reply(&rest, &reply));
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup_database_1, teardown_databases)

int main(void)
{
    const struct CMUnitTest tests[] = {
        T(the_flags_of_every_command_fit_together),
        T(each_database_has_its_own_keys),
        T(no_command_reaches_database_0_from_another_database),
        T(database_0_names_database_1_when_it_refuses),
        T(a_pipeline_waits_only_where_the_database_changes),
        T(a_request_that_the_group_cannot_take_is_sent_once_later),
        T(a_database_that_does_not_answer_starves_no_other),
        T(commands_that_waited_behind_a_timeout_do_not_wait_again),
        T(an_error_says_whether_the_write_may_have_taken_effect),
        T(select_succeeds_before_the_groups_exist),
        T(only_deletes_pass_a_full_disk),
        T(hits_misses_and_errors_are_counted),
        T(each_key_is_checked_for_what_the_command_does_with_it),
        T(the_acl_covers_counted_keys_and_the_options_of_sort),
        T(the_acl_covers_the_keys_of_xread_and_georadius),
        T(a_blocking_pop_does_not_wait_inside_multi),
        T(a_pause_does_not_let_a_subcommand_bypass_the_acl),
        T(a_revocation_is_pending_until_the_leader_has_answered),
        T(a_reply_that_crosses_a_revocation_is_delivered_only_if_it_took_an_element),
        T(a_command_that_waits_for_room_is_checked_again),
        T(flushall_empties_every_database),
        T(a_worker_port_redirects_only_in_an_available_database),
        T(the_slot_map_of_a_linearizable_database_0_follows_the_leader),
        T(only_front_ports_announce_a_standalone_server),
        T(replies_are_split_only_if_they_are_complete),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
