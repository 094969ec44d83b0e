/* The client side of a sharded database: limits, errors and order. The fake shards execute nothing. */
#include "tests/unit/kit/database_kit.h"

#include "workers/services/tracking.h"

#define OK     "+OK\r\n"
#define SHARDS 8

/* Their slots are in shards 0, 2, 1 and 3 of four. */
#define KEY_0 "b"
#define KEY_2 "c"
#define KEY_1 "d"
#define KEY_3 "a"

struct request {
    uint64_t token;
    uint32_t shard;
    bool direct, answered;
};

static struct fake_shards {
    struct request requests[2 * PENDING_PER_DATABASE];
    uint32_t count;
    uint32_t busy, leaderless, unconfirmed; /* a bit for each of the first 32 shards */
    enum group_track modes[SHARDS];
    uint8_t bits;
    enum shard_order order;
} shards;

static int take(uint64_t token, uint32_t shard, bool direct)
{
    if (shard < 32 && shards.busy >> shard & 1)
        return -ERR_BUSY;
    assert_true(shards.count < sizeof shards.requests / sizeof *shards.requests);
    shards.requests[shards.count++] = (struct request){token, shard, direct, false};
    return 0;
}

static int route(void *arg, struct group_id group, bool known, struct group_pipeline *pipeline,
                 uint64_t token, uint32_t flags, struct slice request)
{
    (void)arg, (void)group, (void)known, (void)pipeline, (void)flags, (void)request;
    return take(token, group_shard(fake->clients->target.group), false);
}

static int submit(void *arg, struct group_id group, struct group_pipeline *pipeline, uint64_t token,
                  uint32_t flags, struct slice request)
{
    (void)arg, (void)pipeline, (void)flags, (void)request;
    return take(token, group_shard(group), true);
}

static int shard(void *arg, uint32_t database, uint8_t bits, enum shard_order order, uint64_t token)
{
    (void)arg, (void)database;
    shards.bits = bits;
    shards.order = order;
    return take(token, 0, true);
}

static uint16_t leader(void *arg, struct group_id group)
{
    unsigned number = group_shard(group);

    (void)arg;
    return number < 32 && shards.leaderless >> number & 1 ? RING_NO_OWNER : 0;
}

static struct group_leader probe_leader(void *arg, struct group_id group)
{
    return (struct group_leader){.member = leader(arg, group)};
}

static void track(void *arg, struct group_id group, enum group_track mode)
{
    (void)arg;
    if (group_database(group) == 1)
        shards.modes[group_shard(group)] = mode;
}

static bool track_confirmed(void *arg, struct group_id group)
{
    (void)arg;
    return !(shards.unconfirmed >> group_shard(group) & 1);
}

static void answer(uint32_t i, int status, const char *reply)
{
    assert_true(i < shards.count && !shards.requests[i].answered);
    shards.requests[i].answered = true;
    clients_group_reply(fake->clients, shards.requests[i].token, status, slice_str(reply));
}

static void answer_last(int status, const char *reply)
{
    answer(shards.count - 1, status, reply);
    for (int i = 0; i < 4; i++)
        turn();
}

static void answer_all(void)
{
    for (uint32_t i = 0; i < shards.count; i++)
        if (!shards.requests[i].answered)
            answer(i, 0, OK);
}

static int setup_shards(void **state)
{
    setup_database_1(state);
    memset(&shards, 0, sizeof shards);
    view.shards[1] = (struct ring_shards){.bits = 2, .announced_bits = 2};
    fake->calls.route = route;
    fake->calls.submit = submit;
    fake->calls.shard = shard;
    fake->calls.leader = leader;
    fake->calls.probe_leader = probe_leader;
    fake->calls.track = track;
    fake->calls.track_confirmed = track_confirmed;
    fake->engine.conf.timeout_ms = 600000;
    return 0;
}

static int teardown_shards(void **state)
{
    answer_all();
    assert_int_equal(fake->clients->database_requests[1], 0);
    return teardown_databases(state);
}

static int client_of_database_1(void)
{
    int other = client();

    assert_string_equal(ask(other, "SELECT 1"), OK);
    return other;
}

static void replies_leave_in_the_order_of_the_commands(void **state)
{
    (void)state;
    ASK("INCR " KEY_0 "\r\nINCR " KEY_1 "\r\nPING\r\nINCR " KEY_2 "\r\nINCR " KEY_3, "");
    for (uint32_t i = 4; i-- > 0;) {
        assert_int_equal(shards.requests[i].shard, i);
        assert_string_equal(got(fd), "");
        answer(i, 0, (char[]){':', (char)('0' + i), '\r', '\n', 0});
    }
    assert_string_equal(got(fd), ":0\r\n:1\r\n+PONG\r\n:2\r\n:3\r\n");
}

static void an_error_names_the_shard_if_the_request_had_only_one(void **state)
{
    (void)state;
    ASK("INCR " KEY_2, "");
    answer_last(-ERR_UNKNOWN, "");
    assert_has(got(fd), "may have taken effect, because the leader of shard 2 of database 1 ");
    ASK("MULTI\r\nINCR " KEY_2 "\r\nINCR " KEY_3 "\r\nEXEC", OK "+QUEUED\r\n+QUEUED\r\n");
    answer_last(-ERR_UNAVAILABLE, "");
    assert_string_equal(got(fd),
                        "-CLUSTERDOWN a shard of database 1 has no leader with a majority, or is "
                        "overloaded: run clockwise cluster status; nothing was written\r\n");
    ASK("INCR " KEY_2, "");
    answer_last(-ERR_REROUTE, "");
    assert_has(got(fd), "-TRYAGAIN ");
}

static void a_busy_shard_holds_up_no_other(void **state)
{
    int other = client_of_database_1();

    (void)state;
    ASK("INCR " KEY_0, "");
    shards.busy = 1;
    ASK("INCR " KEY_0, "");
    ask(other, "INCR " KEY_1);
    assert_int_equal(shards.count, 2);
    shards.busy = 0;
    answer(0, 0, ":1\r\n");
    assert_string_equal(got(fd), ":1\r\n");
    assert_int_equal(shards.count, 3);
    close(other);
}

static bool has_deferred(void *arg)
{
    (void)arg;
    return true;
}

static void deep_pipelines_behind_a_lock_leave_room_in_their_shard(void **state)
{
    char pipeline[8 * PENDING_PER_GROUP * 3 / 4 + 1];
    int stuck[6];

    (void)state;
    fake->calls.has_deferred = has_deferred;
    for (char *end = pipeline; end < pipeline + sizeof pipeline - 1;)
        end = stpcpy(end, "INCR " KEY_0 "\r\n");
    for (int i = 0; i < 6; i++) {
        stuck[i] = client_of_database_1();
        ask(stuck[i], "INCR " KEY_3);
        answer_last(0, ":1\r\n");
        ask(stuck[i], pipeline);
    }
    assert_int_equal(fake->clients->database_requests[1], PENDING_PER_GROUP + 4 * 16);
    ASK("INCR " KEY_0, "");
    answer_last(0, ":1\r\n");
    assert_string_equal(got(fd), ":1\r\n");
    while (fake->clients->database_requests[1] > 0) {
        answer_all();
        turn();
    }
    for (int i = 0; i < 6; i++)
        close(stuck[i]);
}

static void shards_that_do_not_answer_leave_room_for_the_others(void **state)
{
    static const char *const commands[] = {"INCR " KEY_0 "\r\n", "INCR " KEY_1 "\r\n",
                                           "INCR " KEY_2 "\r\n"};
    char pipeline[8 * PENDING_PER_GROUP * 3 / 4 + 1];
    int stuck[6];

    (void)state;
    for (int i = 0; i < 6; i++) {
        stuck[i] = client_of_database_1();
        ask(stuck[i], "INCR " KEY_3); /* the first reply lets the connection pipeline more */
        answer_last(0, ":1\r\n");
        for (char *end = pipeline; end < pipeline + sizeof pipeline - 1;)
            end = stpcpy(end, commands[i / 2]);
        ask(stuck[i], pipeline);
    }
    assert_int_equal(fake->clients->database_requests[1],
                     2 * PENDING_PER_GROUP + PENDING_PER_DATABASE / 8);
    ASK("INCR " KEY_3, "");
    answer_last(0, ":1\r\n");
    assert_string_equal(got(fd), ":1\r\n");
    while (fake->clients->database_requests[1] > 0) {
        answer_all();
        turn();
    }
    for (int i = 0; i < 6; i++)
        close(stuck[i]);
}

/* No leader is known for a shard that this worker has not used. */
static void a_timeout_fails_only_the_later_commands_for_that_shard(void **state)
{
    (void)state;
    shards.leaderless = 0xf;
    ASK("GET " KEY_0 "\r\nSELECT 2\r\nSELECT 1\r\nGET " KEY_0 "\r\nGET " KEY_1, "");
    answer_last(-ERR_UNAVAILABLE, "");
    assert_int_equal(shards.count, 2);
    assert_int_equal(shards.requests[1].shard, 1);
    assert_int_equal(counts_of("get")->failed, 2);
}

static void wait_replies_the_minimum_of_the_written_shards(void **state)
{
    (void)state;
    ASK("MSET " KEY_1 " 1 " KEY_3 " 1\r\nWAIT 1 0", "");
    answer_last(0, OK);
    for (uint32_t i = 1; i <= 2; i++) {
        assert_true(shards.requests[i].direct && shards.requests[i].shard == 2 * i - 1);
        answer_last(0, i == 1 ? "*2\r\n:7\r\n:2\r\n" : "*2\r\n:9\r\n:3\r\n");
    }
    assert_string_equal(got(fd), OK ":1\r\n");
}

static void double_shards(void)
{
    view.shards[1] = (struct ring_shards){.bits = 3, .announced_bits = 3};
}

static void wait_asks_all_shards_after_a_split(void **state)
{
    (void)state;
    ASK("SET " KEY_1 " 1", "");
    double_shards();
    answer_last(0, OK);
    ASK("WAIT 1 0", OK);
    for (uint32_t i = 0; i < 8; i++) {
        assert_int_equal(shards.requests[1 + i].shard, i);
        answer_last(0, i == 5 ? "*2\r\n:7\r\n:2\r\n" : "*2\r\n:9\r\n:3\r\n");
    }
    assert_string_equal(got(fd), ":1\r\n");
}

static void an_unknown_shard_is_refused_only_after_shard_0_has_confirmed_the_map(void **state)
{
    static const char copies[] = "*2\r\n:9\r\n:3\r\n";

    (void)state;
    ASK("CW.REVISION SHARD 5", "");
    answer_last(0, copies);
    assert_has(got(fd), "no shard");
    ASK("CW.REVISION SHARD 5", "");
    answer_last(-ERR_UNAVAILABLE, "");
    assert_has(got(fd), "-CLUSTERDOWN ");
    ASK("CW.REVISION SHARD 5", "");
    double_shards();
    answer_last(0, copies);
    assert_true(shards.count == 4 && shards.requests[2].shard == 0 &&
                shards.requests[3].shard == 5);
    answer_last(0, ":42\r\n");
    assert_string_equal(got(fd), ":42\r\n");
}

static void cw_shard_checks_its_arguments_and_runs_alone(void **state)
{
    (void)state;
    ASK("CW.SHARD", "*2\r\n:4\r\n:0\r\n");
    assert_has(ask(fd, "CW.SHARD 6"), "power of two");
    assert_has(ask(fd, "SELECT 0\r\nCW.SHARD 2\r\nSELECT 1"),
               "-ERR database 0 is not linearizable");
    ASK("GET k\r\nCW.SHARD 8 ORDERED\r\nGET k", "");
    for (uint32_t i = 1; i <= 3; i++) {
        assert_int_equal(shards.count, i);
        answer_last(0, OK);
    }
    assert_true(shards.bits == 3 && shards.order == SHARD_ORDER_ON);
}

static void an_invalidation_during_a_read_across_shards_follows_its_reply(void **state)
{
    (void)state;
    ask(fd, "HELLO 3\r\nCLIENT TRACKING ON\r\nMGET " KEY_0 " " KEY_1);
    assert_int_equal(shards.modes[3], GROUP_TRACK_READS);
    tracking_on_access(fake->clients, 1, DATA_READ, shards.requests[0].token, slice_str(KEY_1));
    tracking_on_access(fake->clients, 1, DATA_EXPIRED, GROUP_NO_TOKEN, slice_str(KEY_1));
    assert_string_equal(got(fd), "");
    answer_last(0, "*2\r\n_\r\n_\r\n");
    assert_string_equal(got(fd),
                        "*2\r\n_\r\n_\r\n>2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\n" KEY_1 "\r\n");
}

static void a_broadcast_client_waits_for_all_shards_and_leaves_new_ones_too(void **state)
{
    (void)state;
    ask(fd, "HELLO 3");
    shards.unconfirmed = 1 << 3;
    ASK("CLIENT TRACKING ON BCAST", "");
    assert_int_equal(shards.modes[3], GROUP_TRACK_ALL);
    shards.unconfirmed = 0;
    while (fake->clients->stats.paused > 0)
        turn();
    ASK("PING", OK "+PONG\r\n");
    double_shards();
    shards.modes[7] = GROUP_TRACK_ALL; /* as the group set does */
    ASK("CLIENT TRACKING OFF", OK);
    assert_int_equal(shards.modes[7], GROUP_TRACK_OFF);
}

static void the_slot_map_has_a_master_for_each_of_256_shards(void **state)
{
    (void)state;
    view.groups.db0_linearizable = fake->engine.conf.advertise_replicas = true;
    view.shards[0] = (struct ring_shards){.bits = 8, .announced_bits = 8};
    assert_has(ask(fd, "CLUSTER INFO"), "cluster_size:2\r\n");
    assert_null(strstr(ask(fd, "CLUSTER NODES"), "slave"));
    view.members[1].state = MEMBER_FAULTY;
    assert_has(ask(fd, "CLUSTER SLOTS"), "*1\r\n*3\r\n:0\r\n:16383\r\n*3\r\n$8\r\n10.0.0.1\r\n");
}

static void the_keys_of_any_command_line_are_among_its_arguments(void **state)
{
    static const char *const words[] = {"1",     "9",  "-1",    "streams", "group",
                                        "store", "by", "limit", "*"};

    (void)state;
    for (int line = 0; line < (int)command_count(); line++) {
        for (uint32_t argc = 1; argc <= 8; argc++) {
            for (size_t w = 0; w < sizeof words / sizeof *words; w++) {
                struct slice *argv = calloc(argc, sizeof *argv);
                uint32_t count = 0;

                for (uint32_t i = 0; i < argc; i++)
                    argv[i] = slice_str(words[w]);
                for (uint32_t key = 0; (key = command_keys_next(line, argc, argv, key)) != 0;)
                    assert_true(key < argc && ++count < argc);
                assert_true(command_keys_pattern(line, argc, argv) < argc);
                free(argv);
            }
        }
    }
    assert_int_equal(command_keys_line(1, (struct slice[]){slice_str("config|get")}), -1);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup_shards, teardown_shards)

int main(void)
{
    const struct CMUnitTest tests[] = {
        T(replies_leave_in_the_order_of_the_commands),
        T(an_error_names_the_shard_if_the_request_had_only_one),
        T(a_busy_shard_holds_up_no_other),
        T(deep_pipelines_behind_a_lock_leave_room_in_their_shard),
        T(shards_that_do_not_answer_leave_room_for_the_others),
        T(a_timeout_fails_only_the_later_commands_for_that_shard),
        T(wait_replies_the_minimum_of_the_written_shards),
        T(wait_asks_all_shards_after_a_split),
        T(an_unknown_shard_is_refused_only_after_shard_0_has_confirmed_the_map),
        T(cw_shard_checks_its_arguments_and_runs_alone),
        T(an_invalidation_during_a_read_across_shards_follows_its_reply),
        T(a_broadcast_client_waits_for_all_shards_and_leaves_new_ones_too),
        T(the_slot_map_has_a_master_for_each_of_256_shards),
        T(the_keys_of_any_command_line_are_among_its_arguments),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
