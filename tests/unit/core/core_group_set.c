/* A group set with large requests. Its host's clock runs during a request; the simulator's stands still. */
#include "core/linearizable/group/group_set.h"

#include "core/linearizable/data/data_extent.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/linearizable/group/group_msg.h"
#include "core/protocol.h"

/* NOLINTBEGIN(bugprone-suspicious-include) */
#include "tests/group/memory_disk.c"
#include "tests/group/memory_image.c"
#include "tests/group/memory_items.c"
/* NOLINTEND(bugprone-suspicious-include) */

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#define ELECTION_MS 200
#define KEYS        20000

static struct {
    uint64_t now_ms, ahead_ms, random;
    uint64_t queued_heartbeats, flushed_ms, longest_silence_ms;
    uint64_t slow_until_ms; /* 0: for ever */
    bool opening, replied;
    struct slice expected_reply;
    struct data_settings settings;
    struct group_disk disk;
    size_t appended_bytes, applied_rows; /* in this turn */
    size_t most_bytes, most_rows;        /* in any turn */
} host;

static int count_append(void *context, const struct raft_entry *entry)
{
    host.appended_bytes += entry->data.len;
    return disk_append(context, entry);
}

static int count_apply(void *context, const struct raft_entry *entry)
{
    struct slice rest = group_fragment_effects(entry);
    struct data_effect effect;

    while (entry->kind == RAFT_ENTRY_DATA && data_effects_next_logged(&rest, &effect) == 0)
        host.applied_rows++;
    return disk_apply(context, entry);
}

static void on_send(void *context, uint16_t member, uint16_t worker, struct slice message)
{
    (void)context, (void)member, (void)worker;
    host.queued_heartbeats += message.data[0] == RAFT_MSG_HEARTBEAT;
}

static void note_silence(void)
{
    if (host.now_ms - host.flushed_ms > host.longest_silence_ms)
        host.longest_silence_ms = host.now_ms - host.flushed_ms;
}

static void on_flush(void *context)
{
    (void)context;
    note_silence();
    if (host.queued_heartbeats > 0)
        host.flushed_ms = host.now_ms;
    host.queued_heartbeats = 0;
}

/* The work between two looks at the clock is slow. */
static uint64_t on_clock(void *context)
{
    (void)context;
    if (host.slow_until_ms != 0 && host.now_ms >= host.slow_until_ms)
        return host.now_ms;
    return host.now_ms += ELECTION_MS / 10;
}

static void on_reply(void *context, uint64_t token, int status, struct slice reply)
{
    (void)context, (void)token;
    assert_int_equal(status, 0);
    host.replied = slice_equal(reply, host.expected_reply);
}

static int on_open(void *context, struct group_id group, uint64_t founding, bool create)
{
    (void)context, (void)group, (void)founding, (void)create;
    host.opening = true;
    return 0;
}

static uint64_t on_random(void *context)
{
    (void)context;
    return ++host.random;
}

static void on_event(void *context, struct group_id group, enum group_event event)
{
    (void)context, (void)group, (void)event;
}

static void turn(struct group_set *set, struct memory_disk *disk)
{
    host.now_ms++;
    group_set_clock(set, host.now_ms, host.now_ms + host.ahead_ms);
    host.appended_bytes = host.applied_rows = 0;
    group_dispatch_turn(set);
    if (host.appended_bytes > host.most_bytes)
        host.most_bytes = host.appended_bytes;
    if (host.applied_rows > host.most_rows)
        host.most_rows = host.applied_rows;
    on_flush(NULL);
    if (host.opening) {
        host.disk = *memory_disk_open(disk);
        host.disk.log.append = count_append;
        host.disk.apply = count_apply;
        group_set_opened(set, group_id(1), 0, &host.disk);
    }
    host.opening = false;
    while (memory_disk_work(disk))
        group_dispatch_wake(set, group_id(1));
}

/* The only voter of database 1, in a cluster of two nodes. */
static struct group_set *start_leader(struct memory_disk **disk)
{
    static struct ring_view view = {.epoch = 1,
                                    .q_bits = 3,
                                    .n = 2,
                                    .member_count = 2,
                                    .groups = {.founding = 1, .databases = 2}};
    static struct ring_index index;
    const struct group_set_options options = {
        .election_ms = ELECTION_MS, .timeout_ms = 60000, .settings = &host.settings};
    const struct group_set_host hooks = {.send = on_send,
                                         .reply = on_reply,
                                         .open = on_open,
                                         .random_bits = on_random,
                                         .event = on_event,
                                         .now_ms = on_clock,
                                         .flush = on_flush};
    struct raft_stored stored;
    struct group_set *set;

    memset(&host, 0, sizeof host);
    host.settings = DATA_SETTINGS_DEFAULT;
    for (uint8_t i = 0; i < 2; i++)
        view.members[i] =
            (struct member){.id.b = {i + 1}, .workers = 1, .protocol = PROTOCOL_NEWEST};
    view.members[1].state = MEMBER_SUSPECT; /* it answers no query for a later era */
    for (uint16_t p = 0; p < 8; p++)
        view.owner[p] = view.next[p] = p % 2;
    ring_index_build(&view, view.n, &index);
    assert_int_equal(raft_bootstrap(&(struct raft_member){.node = view.members[0].id, .voter = 1},
                                    1, 1, &stored),
                     0);
    *disk = memory_disk_new(&stored, &(struct memory_disk_options){0});
    assert_int_equal(group_dispatch_open(&set, &options, &hooks, 0), 0);
    group_set_view(set, &view, &index);
    while (group_set_leader(set, group_of(1)) != 0 && host.now_ms < 2000)
        turn(set, *disk);
    return set;
}

static void submit(struct group_set *set, uint32_t flags, uint32_t argc, const struct slice *argv,
                   const char *expected_reply)
{
    struct buf request = {0};

    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, argc, argv), 0);
    assert_int_equal(group_set_submit(set, group_of(1), &(struct group_pipeline){0}, 1, flags,
                                      slice_of(buf_head(&request), buf_len(&request))),
                     0);
    buf_free(&request);
    host.expected_reply = slice_str(expected_reply);
    host.replied = false;
}

static void a_leader_pings_during_a_request_that_outlasts_the_election_timeout(void **state)
{
    static struct slice argv[1 + KEYS];
    struct memory_disk *disk;
    struct group_set *set = start_leader(&disk);

    (void)state;
    for (size_t i = 0; i <= KEYS; i++)
        argv[i] = slice_str("exists");
    submit(set, 0, 1 + KEYS, argv, ":0\r\n");
    uint64_t started_ms = host.flushed_ms = host.now_ms;

    host.longest_silence_ms = 0;
    /* The request lasts longer. The forwarder then reads the clock for each PROGRESS, which is no slow work. */
    host.slow_until_ms = started_ms + 20 * (uint64_t)ELECTION_MS;
    turn(set, disk);
    assert_true(host.replied);
    assert_true(host.now_ms - started_ms > ELECTION_MS);
    assert_in_range(host.longest_silence_ms, 1, ELECTION_MS / 2);
    group_dispatch_close(set);
    memory_disk_free(disk);
}

/* Push KEYS elements, and read the list as soon as the push is answered. */
static void push_many(void)
{
    static struct slice argv[2 + KEYS];
    struct memory_disk *disk;
    struct group_set *set = start_leader(&disk);
    struct group_status status;

    argv[0] = slice_str("rpush");
    for (size_t i = 1; i < 2 + KEYS; i++)
        argv[i] = slice_str("an element of the list");
    submit(set, GROUP_WRITE, 2 + KEYS, argv, ":20000\r\n");
    for (int i = 0; i < 1000 && !host.replied; i++)
        turn(set, disk);
    assert_true(host.replied);
    argv[0] = slice_str("llen");
    submit(set, 0, 2, argv, ":20000\r\n");
    for (int i = 0; i < 1000; i++)
        turn(set, disk);
    group_dispatch_status(set, group_id(1), &status);
    assert_true(host.replied && status.applied == status.last_index && status.keys == 1);
    group_dispatch_close(set);
    memory_disk_free(disk);
}

static void a_turn_logs_and_applies_only_a_slice_of_a_large_request(void **state)
{
    (void)state;
    push_many();
    assert_in_range(host.most_bytes, 1, 256 << 10);
    assert_in_range(host.most_rows, 1, 600);
}

static void call(struct group_set *set, struct memory_disk *disk, uint32_t flags, char *command,
                 const char *expected_reply)
{
    struct slice argv[8];
    uint32_t argc = 0;

    for (char *word; (word = strsep(&command, " ")) != NULL;)
        argv[argc++] = slice_str(word);
    submit(set, flags, argc, argv, expected_reply);
    for (int i = 0; i < 100 && !host.replied; i++)
        turn(set, disk);
    assert_true(host.replied);
}

/* KEYS deletes only some of the expired keys that it skips. */
static void keys_that_a_scan_saw_expired_stay_gone_when_the_time_steps_back(void **state)
{
    struct memory_disk *disk;
    struct group_set *set = start_leader(&disk);
    struct group_status status;
    char command[64];

    (void)state;
    for (int i = 0; i < 6000; i++) {
        snprintf(command, sizeof command, "set %d x ex 100000", i);
        call(set, disk, GROUP_WRITE, command, "+OK\r\n");
    }
    host.ahead_ms = 200000000;
    call(set, disk, 0, (char[]){"keys *"}, "*0\r\n");
    group_dispatch_status(set, group_id(1), &status);
    assert_true(status.keys > 2000);
    host.ahead_ms = 0;
    call(set, disk, GROUP_WRITE, (char[]){"set lock x ex 100"}, "+OK\r\n");
    call(set, disk, 0, (char[]){"keys *"}, "*1\r\n$4\r\nlock\r\n");
    host.ahead_ms = 200000;
    call(set, disk, 0, (char[]){"exists lock"}, ":0\r\n");
    group_dispatch_close(set);
    memory_disk_free(disk);
}

/* A sweep that is not urgent frees 1 MiB. */
static void overwritten_values_are_freed_as_fast_as_they_are_written(void **state)
{
    static const char value[6 << 20];
    const struct slice set_key[] = {slice_str("set"), slice_str("key"),
                                    slice_of(value, sizeof value)};
    struct memory_disk *disk;
    struct group_set *set = start_leader(&disk);

    (void)state;
    host.settings.change_retention = 0; /* the stream would keep the old values */
    for (unsigned i = 0; i < 16; i++) {
        submit(set, GROUP_WRITE, 3, set_key, "+OK\r\n");
        for (unsigned turns = 0; !host.replied; turns++) {
            assert_true(turns < 10000);
            turn(set, disk);
        }
        assert_true(disk->live.rows.count * DATA_EXTENT < 7 * sizeof value);
    }
    for (unsigned turns = 0; turns < 1000; turns++)
        turn(set, disk);
    assert_true(disk->live.rows.count < sizeof value / DATA_EXTENT + 10);
    group_dispatch_close(set);
    memory_disk_free(disk);
}

static void the_timeout_of_a_large_request_starts_when_it_has_been_copied(void **state)
{
    static const char value[LIMIT_GROUP_REQUEST];
    const struct slice set_key[] = {slice_str("set"), slice_str("key"),
                                    slice_of(value, sizeof value)};
    struct memory_disk *disk;
    struct group_set *set = start_leader(&disk);

    (void)state;
    host.now_ms += 100000;
    submit(set, GROUP_WRITE, 3, set_key, "+OK\r\n");
    for (unsigned turns = 0; !host.replied; turns++) {
        assert_true(turns < 10000);
        turn(set, disk);
    }
    group_dispatch_close(set);
    memory_disk_free(disk);
}

static void an_empty_request_is_garbage_at_the_end_of_a_message_too(void **state)
{
    struct memory_disk *disk;
    struct group_set *set = start_leader(&disk);
    struct buf requests = {0}, message = {0};

    (void)state;
    *group_msg_add_item(&requests, 0, 1) = 'x';
    for (int expected = 0, round = 0; round < 2; round++, expected = -ERR_FORMAT) {
        const struct group_msg m = {
            GROUP_MSG_FORWARD,
            .u.FORWARD = {.founding = 1,
                          .group = 1,
                          .attempt = 1,
                          .floor = 1,
                          .first = 1,
                          .requests = slice_of(buf_head(&requests), buf_len(&requests))}};

        buf_clear(&message);
        assert_int_equal(group_msg_encode(&message, &m), 0);
        assert_int_equal(
            group_dispatch_receive(set, 0, 0, slice_of(buf_head(&message), buf_len(&message))),
            expected);
        assert_non_null(group_msg_add_item(&requests, 0, 0));
    }
    buf_free(&requests);
    buf_free(&message);
    group_dispatch_close(set);
    memory_disk_free(disk);
}

static void a_forward_has_its_last_fields_only_if_they_are_set(void **state)
{
    struct group_msg m = {GROUP_MSG_FORWARD,
                          .u.FORWARD = {1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, slice_str("x"), 0, {0}}};
    static const uint8_t released[] = {36, 12, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 1, 'x'};
    static const uint8_t backlog[] = {36, 13, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 1, 'x', 12};
    static const uint8_t labels[] = {36, 14, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 1, 'x', 0, 1, 'y'};
    struct buf out = {0};

    (void)state;
    assert_int_equal(group_msg_encode(&out, &m), 0);
    m.u.FORWARD.backlog_ms = 12;
    assert_int_equal(group_msg_encode(&out, &m), 0);
    assert_int_equal(buf_len(&out), sizeof released + sizeof backlog);
    assert_memory_equal(buf_head(&out), released, sizeof released);
    assert_memory_equal(buf_head(&out) + sizeof released, backlog, sizeof backlog);

    buf_clear(&out);
    m.u.FORWARD.backlog_ms = 0;
    m.u.FORWARD.labels = slice_str("y");
    assert_int_equal(group_msg_encode(&out, &m), 0);
    assert_true(slice_equal(buf_slice(&out), slice_of(labels, sizeof labels)));
    buf_free(&out);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_leader_pings_during_a_request_that_outlasts_the_election_timeout),
        cmocka_unit_test(a_turn_logs_and_applies_only_a_slice_of_a_large_request),
        cmocka_unit_test(keys_that_a_scan_saw_expired_stay_gone_when_the_time_steps_back),
        cmocka_unit_test(overwritten_values_are_freed_as_fast_as_they_are_written),
        cmocka_unit_test(the_timeout_of_a_large_request_starts_when_it_has_been_copied),
        cmocka_unit_test(an_empty_request_is_garbage_at_the_end_of_a_message_too),
        cmocka_unit_test(a_forward_has_its_last_fields_only_if_they_are_set),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
