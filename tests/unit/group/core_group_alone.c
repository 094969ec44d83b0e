/* An unsharded group without hooks. The Makefile links this test with no object of copy/, shard/, follower/ or dispatch/. */
#include "core/linearizable/group/set/group_set_impl.h"

#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_request.h"
#include "core/protocol.h"

/* NOLINTBEGIN(bugprone-suspicious-include) */
#include "tests/group/memory_disk.c"
#include "tests/group/memory_image.c"
#include "tests/group/memory_items.c"
/* NOLINTEND(bugprone-suspicious-include) */

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define DATABASE 1

static struct {
    struct group_set *set;
    struct memory_disk *disk;
    uint64_t now_ms, random;
    bool opening;
    struct buf reply;
} host;

/* The command table names two handlers of shard/. */
void data_cmd_database_torn(struct data_call *call)
{
    (void)call;
    fail();
}

void data_cmd_database_clear_torn(struct data_call *call)
{
    (void)call;
    fail();
}

static void on_reply(void *context, uint64_t token, int status, struct slice reply)
{
    (void)context, (void)token;
    assert_int_equal(status, 0);
    assert_int_equal(buf_append(&host.reply, reply.data, reply.len), 0);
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

static void deliver_messages(struct group_set *s)
{
    struct buf messages = s->to_self;
    struct group_msg m;

    s->to_self = (struct buf){0};
    for (struct slice rest = group_bytes(&messages); rest.len > 0;) {
        assert_int_equal(group_msg_decode(&rest, &m), 0);
        assert_int_equal(group_receive_message(s, (struct group_peer){0}, &m), 0);
    }
    buf_free(&messages);
}

static void run_turn(struct group_set *s)
{
    struct group_replica *r = &s->replicas[DATABASE];
    struct group_turn turn;

    host.now_ms++;
    group_set_clock(s, host.now_ms, host.now_ms);
    group_forwarder_turn(s, &s->forwarders[DATABASE]);
    deliver_messages(s);
    if (group_replica_apply(r, &turn) && group_replica_execute(r, &turn))
        group_replica_schedule(r, &turn);
    if (host.opening)
        group_set_opened(s, r->group, 0, memory_disk_open(host.disk));
    host.opening = false;
    while (memory_disk_work(host.disk))
        group_set_wake(s, r->group);
}

static int start_node(void **state)
{
    static const struct ring_view view = {
        .epoch = 1,
        .q_bits = 3,
        .n = 1,
        .member_count = 1,
        .members = {{.id.b = {1}, .workers = 1, .protocol = PROTOCOL_NEWEST}},
        .groups = {.founding = 1, .databases = 2}};
    static struct ring_index index;
    const struct group_set_options options = {.election_ms = 200, .timeout_ms = 5000};
    const struct group_set_host calls = {
        .reply = on_reply, .open = on_open, .random_bits = on_random, .event = on_event};
    const struct raft_member voter = {.node = view.members[0].id, .voter = 1};
    struct raft_stored stored;

    (void)state;
    ring_index_build(&view, view.n, &index);
    assert_int_equal(raft_bootstrap(&voter, 1, 1, &stored), 0);
    host.disk = memory_disk_new(&stored, &(struct memory_disk_options){0});
    assert_int_equal(group_set_open(&host.set, &options, &calls, &(struct group_hooks){0}, 0), 0);
    group_set_view(host.set, &view, &index);
    return 0;
}

static int stop_node(void **state)
{
    (void)state;
    group_set_close(host.set);
    memory_disk_free(host.disk);
    return 0;
}

/* The words end with NULL. */
static void submit(uint32_t flags, const char *const *words)
{
    struct buf request = {0};
    struct slice argv[5];
    uint32_t argc = 0;

    for (; words[argc] != NULL; argc++)
        argv[argc] = slice_str(words[argc]);
    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, argc, argv), 0);
    assert_int_equal(group_set_submit(host.set, group_of(DATABASE), &(struct group_pipeline){0}, 1,
                                      flags, group_bytes(&request)),
                     0);
    buf_free(&request);
}

static void expect(const char *reply, uint32_t flags, const char *const *words)
{
    submit(flags, words);
    while (host.set->pending > 0)
        run_turn(host.set);
    assert_true(slice_equal(group_bytes(&host.reply), slice_str(reply)));
    buf_free(&host.reply);
}

static void a_group_writes_reads_and_expires_keys_without_the_upper_folders(void **state)
{
    struct group_status status;

    (void)state;
    expect("+OK\r\n", GROUP_WRITE, (const char *[]){"set", "kept", "value", NULL});
    expect("$5\r\nvalue\r\n", 0, (const char *[]){"get", "kept", NULL});
    expect("+OK\r\n", GROUP_WRITE, (const char *[]){"set", "brief", "value", "px", "100", NULL});
    expect(":2\r\n", 0, (const char *[]){"dbsize", NULL});
    for (int ms = 0; ms < 1000; ms++)
        run_turn(host.set);
    group_set_status(host.set, group_of(DATABASE), &status);
    assert_int_equal(status.keys, 1);
    assert_int_equal(status.applied, status.last_index);
}

static void the_untimed_ping_of_protocol_9_is_answered(void **state)
{
    struct group_msg m = {.kind = GROUP_MSG_PING};

    (void)state;
    expect("+OK\r\n", GROUP_WRITE, (const char *[]){"set", "kept", "value", NULL});
    buf_clear(&host.set->to_self);
    assert_int_equal(group_receive_message(host.set, (struct group_peer){0}, &m), 0);
    struct slice sent = group_bytes(&host.set->to_self);

    assert_int_equal(group_msg_decode(&sent, &m), 0);
    assert_int_equal(m.kind, GROUP_MSG_PONG);
    assert_true(m.u.PONG.running >> DATABASE & 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_group_writes_reads_and_expires_keys_without_the_upper_folders),
        cmocka_unit_test(the_untimed_ping_of_protocol_9_is_answered),
    };

    return cmocka_run_group_tests(tests, start_node, stop_node);
}
