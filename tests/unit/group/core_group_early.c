/* A leader whose syncs end only when the test says so. */
#include "core/linearizable/group/set/group_set_impl.h"

#include "core/linearizable/data/data_request.h"
#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/linearizable/shard/shard_client.h"
#include "core/protocol.h"
#include "ipc/resp_split.h"

/* NOLINTBEGIN(bugprone-suspicious-include) */
#include "tests/group/memory_disk.c"
#include "tests/group/memory_image.c"
#include "tests/group/memory_items.c"
/* NOLINTEND(bugprone-suspicious-include) */

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

enum { DATABASE = 1, TIMEOUT_MS = 5000, SHOWN_BYTES = 64 };

static struct {
    struct group_set *set;
    struct memory_disk *disk;
    struct ring_view view;
    struct ring_index index;
    uint64_t now_ms, random;
    bool opening, syncs, awaits_page, backup_ended;
    size_t value_bytes; /* not 0: each write gets a last argument of this size */
    uint32_t scripts, reply_count;
    char replies[1024];
    struct group_pipeline connections[4];
} host;

static void note(struct slice text)
{
    size_t at = strlen(host.replies);

    for (size_t i = 0; i < text.len && at + 1 < sizeof host.replies; i++)
        if (text.data[i] != '\r')
            host.replies[at++] = (char)(text.data[i] == '\n' ? ' ' : text.data[i]);
    host.replies[at] = 0;
}

static void on_reply(void *context, uint64_t token, int status, struct slice reply)
{
    (void)context, (void)token;
    host.reply_count++;
    if (slice_has_prefix(reply, slice_str("*7\r\n$"))) {
        struct slice fields[3];

        assert_true(resp_split_array(&reply, &(uint64_t){0}));
        for (size_t i = 0; i < 3; i++)
            assert_true(resp_split_reply(&reply, &fields[i]));
        host.backup_ended = fields[2].data[1] == '1';
        host.awaits_page = false;
        return;
    }
    note(status != 0 ? slice_str("failed ") : reply.len > SHOWN_BYTES ? slice_str("long ") : reply);
}

static void on_track(void *context, struct group_id group, enum data_access kind, uint64_t token,
                     struct slice key)
{
    (void)context, (void)group, (void)token, (void)key;
    note(slice_str(kind == DATA_READ ? "read " : "changed "));
}

/* A script is an ordinary request. */
static int on_script(void *context, struct group_id group, const struct data_keyspace *keyspace,
                     struct buf *effects, struct slice request, uint32_t flags,
                     struct resp_out *reply)
{
    (void)context, (void)group;
    host.scripts++;
    return data_request_execute(keyspace, effects, request, flags & GROUP_WRITE, reply);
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

static bool end_oldest_sync(void)
{
    group_dispatch_wake(host.set, group_of(DATABASE));
    return memory_disk_work(host.disk);
}

static void run(unsigned ms)
{
    while (ms-- > 0) {
        host.now_ms++;
        group_set_clock(host.set, host.now_ms, host.now_ms);
        group_dispatch_turn(host.set);
        if (host.opening)
            group_set_opened(host.set, group_of(DATABASE), 0, memory_disk_open(host.disk));
        host.opening = false;
        while (host.syncs && end_oldest_sync())
            continue;
    }
}

static int try_submit(unsigned connection, uint32_t flags, const char *command)
{
    static uint8_t value[100000];
    struct slice argv[8];
    struct buf request = {0};
    char text[128], *rest = text;
    uint32_t argc = 0;

    snprintf(text, sizeof text, "%s", command);
    while (rest != NULL)
        argv[argc++] = slice_str(strsep(&rest, " "));
    if (host.value_bytes != 0 && flags & GROUP_WRITE)
        argv[argc++] = slice_of(value, host.value_bytes);
    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, argc, argv), 0);
    int rc = group_set_route(host.set, DATABASE, &host.connections[connection], 1, flags,
                             buf_slice(&request));

    buf_free(&request);
    return rc;
}

static void submit(unsigned connection, uint32_t flags, const char *command)
{
    assert_int_equal(try_submit(connection, flags, command), 0);
}

static void expect(const char *replies)
{
    run(5);
    assert_string_equal(host.replies, replies);
    host.replies[0] = 0;
}

/* In a batch of its own. */
static void call(unsigned connection, uint32_t flags, const char *command, const char *replies)
{
    submit(connection, flags, command);
    expect(replies);
}

static void expect_after_syncs(const char *replies)
{
    host.syncs = true;
    run(500);
    host.syncs = false;
    expect(replies);
}

static int begin(void **state)
{
    const struct group_set_options options = {.election_ms = 200, .timeout_ms = TIMEOUT_MS};
    const struct group_set_host calls = {.reply = on_reply,
                                         .track = on_track,
                                         .script = on_script,
                                         .open = on_open,
                                         .random_bits = on_random,
                                         .event = on_event};
    struct raft_stored stored;

    (void)state;
    memset(&host, 0, sizeof host);
    host.view =
        (struct ring_view){.epoch = 1,
                           .q_bits = 3,
                           .n = 1,
                           .member_count = 1,
                           .members = {{.id.b = {1}, .workers = 1, .protocol = PROTOCOL_NEWEST}},
                           .groups = {.founding = 1, .databases = 2}};
    ring_index_build(&host.view, 1, &host.index);
    assert_int_equal(
        raft_bootstrap(&(struct raft_member){.node.b = {1}, .voter = 1}, 1, 1, &stored), 0);
    host.disk = memory_disk_new(&stored, &(struct memory_disk_options){0});
    assert_int_equal(group_dispatch_open(&host.set, &options, &calls, 0), 0);
    group_set_view(host.set, &host.view, &host.index);
    submit(0, GROUP_WRITE, "mset a 1 b 2 c 3");
    expect_after_syncs("+OK ");
    return 0;
}

static int end(void **state)
{
    (void)state;
    group_dispatch_close(host.set);
    memory_disk_free(host.disk);
    return 0;
}

static void a_read_waits_for_the_entry_that_it_sees_and_for_no_later_one(void **state)
{
    (void)state;
    call(0, GROUP_WRITE, "incr a", "");
    call(1, GROUP_WRITE, "del b", "");
    call(2, 0, "get a", "");
    call(2, 0, "get c", "");
    call(3, 0, "mget c absent", "*2 $1 3 $-1 ");
    call(3, 0, "exists b", "");
    end_oldest_sync();
    expect(":2 $1 2 $1 3 ");
    expect_after_syncs(":1 :0 ");
}

static void expect_sync_waits(uint64_t count)
{
    struct waits waits[LIMIT_DATABASES] = {0};

    group_dispatch_count_waits(host.set, waits);
    for (int cause = 0; cause < WAIT_CAUSES; cause++)
        assert_int_equal(waits[DATABASE].on[cause], cause == WAIT_ON_SYNC ? count : 0);
}

static void a_read_counts_once_as_waiting_and_not_after_its_early_reply(void **state)
{
    (void)state;
    call(0, GROUP_WRITE, "incr a", "");
    call(1, GROUP_WRITE, "incr b", "");
    call(2, 0, "get a", "");
    call(3, 0, "get c", "$1 3 ");
    expect_sync_waits(3);
    end_oldest_sync();
    expect(":2 $1 2 ");
    expect_sync_waits(1);
}

static void a_read_follows_the_write_of_its_own_connection_only(void **state)
{
    (void)state;
    call(0, GROUP_WRITE, "incr a", "");
    call(1, GROUP_WRITE, "incr b", "");
    call(0, 0, "get c", "");
    end_oldest_sync();
    expect(":2 $1 3 ");
    expect_after_syncs(":3 ");
}

static void reads_pass_the_writes_of_their_own_batch(void **state)
{
    (void)state;
    submit(0, 0, "get a");
    submit(1, GROUP_WRITE, "set a 5");
    submit(0, 0, "get b");
    submit(2, 0, "get a");
    submit(2, 0, "get c");
    expect("$1 1 $1 2 ");
    expect_after_syncs("+OK $1 5 $1 3 ");
}

static void a_read_waits_for_the_parts_of_the_state_that_it_uses(void **state)
{
    (void)state;
    call(0, GROUP_WRITE, "incr a", "");
    call(1, 0, "dbsize", ":3 ");
    call(1, 0, "cw.revision b", ":1 ");
    call(1, 0, "cw.revision", "");
    call(0, GROUP_WRITE, "incr d", "");
    call(2, 0, "dbsize", "");
    submit(0, GROUP_WRITE, "flushdb");
    call(3, 0, "get b", "");
    expect_after_syncs(":2 :2 :1 :4 +OK $-1 ");
}

static void a_scan_waits_for_a_delete_in_its_own_value_only(void **state)
{
    (void)state;
    submit(0, GROUP_WRITE, "xgroup create s g 0 mkstream");
    submit(0, GROUP_WRITE, "xgroup create t g 0 mkstream");
    submit(0, GROUP_WRITE, "xgroup createconsumer t g c");
    expect_after_syncs("+OK +OK :1 ");
    call(0, GROUP_WRITE, "xgroup delconsumer t g c", "");
    call(1, 0, "xinfo consumers s g", "*0 ");
    call(1, 0, "xinfo consumers t g", "");
    expect_after_syncs(":0 *0 ");
}

static void a_tracked_read_is_reported_before_its_reply_and_a_later_change(void **state)
{
    (void)state;
    group_set_track(host.set, group_of(DATABASE), GROUP_TRACK_READS);
    submit(0, GROUP_TRACKED, "get a");
    submit(1, GROUP_WRITE, "incr a");
    expect("read $1 1 ");
    expect_after_syncs("changed :2 ");
}

static void a_script_that_has_only_read_passes_and_never_runs_again(void **state)
{
    (void)state;
    call(0, GROUP_WRITE, "incr a", "");
    call(1, GROUP_SCRIPT | GROUP_WRITE, "get b", "$1 2 ");
    group_forwarder_lose_leader(host.set, &host.set->forwarders[DATABASE]);
    expect_after_syncs(":2 ");
    assert_int_equal(host.scripts, 1);
    call(1, GROUP_SCRIPT | GROUP_WRITE, "incr b", "");
    expect_after_syncs(":3 ");
}

static void scripts_that_only_read_long_values_need_no_entry(void **state)
{
    const struct raft *raft = host.set->replicas[DATABASE].raft;
    struct raft_status before, after;

    (void)state;
    submit(0, GROUP_WRITE, "setrange b 99999 x");
    expect_after_syncs(":100000 ");
    raft_status(raft, &before);
    for (int round = 0; round < 20; round++) {
        for (unsigned i = 0; i < 6; i++)
            submit(i % 4, GROUP_SCRIPT | GROUP_WRITE, "get b");
        expect("long long long long long long ");
    }
    raft_status(raft, &after);
    assert_int_equal(after.last_index, before.last_index);
    assert_in_range(host.set->unlogged_bytes, 100000, 1 << 20);
    submit(1, GROUP_WRITE, "incr a");
    expect_after_syncs(":2 ");
    assert_int_equal(host.set->unlogged_bytes, 0);
}

static void large_replies_pass_beyond_the_window(void **state)
{
    (void)state;
    submit(0, GROUP_WRITE, "setrange b 999999 x");
    expect_after_syncs(":1000000 ");
    call(0, GROUP_WRITE, "incr a", "");
    for (unsigned i = 0; i < 10; i++)
        call(1, 0, "get b", "long ");
    expect_after_syncs(":2 ");
}

static void answered_reads_leave_room_for_others_up_to_a_bound(void **state)
{
    uint32_t reads = 0;

    (void)state;
    call(0, GROUP_WRITE, "incr a", "");
    host.reply_count = 0;
    while (try_submit(1, 0, "get b") == 0) {
        run(++reads % 1000 == 0);
        if (reads == LIMIT_GROUP_PENDING)
            assert_int_equal(try_submit(0, 0, "get b"), -ERR_AGAIN);
    }
    run(5);
    assert_int_equal(reads, GROUP_SPAN_REQUESTS - 1);
    assert_int_equal(host.reply_count, reads);
    assert_null(host.set->replicas[DATABASE].lead->first_held->next);
    host.replies[0] = 0;
    expect_after_syncs(":2 ");
    assert_int_equal(group_dispatch_pending(host.set), 0);
}

static void reads_do_not_keep_a_write_from_timing_out(void **state)
{
    (void)state;
    call(0, GROUP_WRITE, "incr a", "");
    for (unsigned ms = 0; ms < TIMEOUT_MS - 100; ms += 5)
        call(1, 0, "get b", "$1 2 ");
    run(200);
    expect("failed ");
    call(0, 0, "get b", "$1 2 ");
}

/* The write before it has already stored the state row, which has the time. */
static void a_read_that_hides_an_expired_field_waits_until_the_time_is_committed(void **state)
{
    (void)state;
    submit(0, GROUP_WRITE, "hset h f 1 g 2");
    submit(0, GROUP_WRITE, "hpexpire h 1000 fields 1 f");
    submit(0, GROUP_WRITE, "pexpire c 700"); /* its uncommitted sweep delays the next one */
    expect_after_syncs(":2 *1 :1 :1 ");
    run(600);
    submit(0, GROUP_WRITE, "incr a");
    call(1, 0, "hget h f", "");
    expect_after_syncs(":2 $-1 ");
}

static void reads_pass_writes_that_wait_for_room_in_the_log(void **state)
{
    char command[32];

    (void)state;
    call(0, GROUP_WRITE, "incr a", "");
    call(0, GROUP_WRITE, "setrange d 99999 x", "");
    call(0, GROUP_WRITE, "bitop not d d", "");
    for (unsigned i = 0; raft_ready(host.set->replicas[DATABASE].raft) == 0; i++) {
        snprintf(command, sizeof command, "copy d d%u", i);
        call(0, GROUP_WRITE, command, "");
    }
    call(1, 0, "get b", "$1 2 ");
    call(2, GROUP_WRITE, "incr b", "");
    call(2, 0, "get c", "");
    call(3, 0, "get a", "");
    submit(1, 0, "get b");
    call(1, 0, "get c", "$1 2 $1 3 ");
    end_oldest_sync();
    expect(":2 $1 2 ");
}

static void reads_pass_writes_that_wait_for_disk_space(void **state)
{
    (void)state;
    memory_disk_faults(host.disk)->throttled = host.syncs = true;
    call(0, GROUP_WRITE, "incr a", "");
    call(0, 0, "get a", "");
    uint64_t progress_ms = host.set->replicas[DATABASE].lead->progress_ms;

    call(1, 0, "get a", "$1 1 ");
    assert_int_equal(host.set->replicas[DATABASE].lead->progress_ms, progress_ms);
    memory_disk_faults(host.disk)->throttled = false;
    expect_after_syncs(":2 $1 2 ");
    assert_int_equal(group_dispatch_pending(host.set), 0);
}

/* Overwrite 10 MB of keys in turn, at 100 MB/s or more. Returns the bytes that were submitted. */
static size_t write_for(unsigned ms)
{
    static size_t key;
    size_t first = key;
    char command[32];

    for (; ms > 0; ms--, run(1)) {
        assert_null(strpbrk(host.replies, "-f"));
        host.replies[0] = 0;
        while (host.set->pending < 100000 / host.value_bytes + 2) {
            snprintf(command, sizeof command, "set %zu", key++ % (10000000 / host.value_bytes));
            submit(0, GROUP_WRITE, command);
        }
    }
    return (key - first) * host.value_bytes;
}

static void request_page(unsigned page)
{
    char command[64];

    snprintf(command, sizeof command, "cw.backup %zu %u keep %u", host.value_bytes, page, page);
    submit(1, 0, command);
    for (host.awaits_page = true; host.awaits_page;)
        write_for(1);
}

/* Short values change behind the cursor, and long ones ahead of it. */
static void writes_pause_until_a_slower_backup_has_overtaken_them(void **state)
{
    (void)state;
    host.syncs = true;
    for (host.value_bytes = 1000; host.value_bytes <= 100000; host.value_bytes *= 100) {
        host.backup_ended = false;
        for (unsigned page = 0; !host.backup_ended; page++) {
            assert_in_range(page, 0, 40);
            write_for(200);
            request_page(page);
        }
    }
}

static void a_backup_that_hangs_stops_neither_reads_nor_writes(void **state)
{
    const struct group_replica *r = &host.set->replicas[DATABASE];

    (void)state;
    host.syncs = true;
    host.value_bytes = 100000;
    write_for(20);
    request_page(0);
    while (raft_copy_reader_due_ms(r->raft) <= host.now_ms)
        write_for(1);
    write_for(10);
    call(2, 0, "get a", "$1 1 ");
    /* A pause lasts 250 ms, and starts again with the sweep that follows a write. */
    assert_true(write_for(250 + GROUP_SWEEP_SOON_MS) > 0);
    run(2 * TIMEOUT_MS);
    write_for(10);
    assert_true(raft_copy_reader_due_ms(r->raft) < host.now_ms);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, begin, end)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_read_waits_for_the_entry_that_it_sees_and_for_no_later_one),
        TEST(a_read_counts_once_as_waiting_and_not_after_its_early_reply),
        TEST(a_read_follows_the_write_of_its_own_connection_only),
        TEST(reads_pass_the_writes_of_their_own_batch),
        TEST(a_read_waits_for_the_parts_of_the_state_that_it_uses),
        TEST(a_scan_waits_for_a_delete_in_its_own_value_only),
        TEST(a_tracked_read_is_reported_before_its_reply_and_a_later_change),
        TEST(a_script_that_has_only_read_passes_and_never_runs_again),
        TEST(scripts_that_only_read_long_values_need_no_entry),
        TEST(large_replies_pass_beyond_the_window),
        TEST(answered_reads_leave_room_for_others_up_to_a_bound),
        TEST(reads_do_not_keep_a_write_from_timing_out),
        TEST(a_read_that_hides_an_expired_field_waits_until_the_time_is_committed),
        TEST(reads_pass_writes_that_wait_for_room_in_the_log),
        TEST(reads_pass_writes_that_wait_for_disk_space),
        TEST(writes_pause_until_a_slower_backup_has_overtaken_them),
        TEST(a_backup_that_hangs_stops_neither_reads_nor_writes),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
