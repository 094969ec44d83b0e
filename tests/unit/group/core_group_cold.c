/* A leader whose keys are not in memory. The test decides when each fetch ends. */
#include "core/linearizable/group/group_set.h"

#include "base/fiber.h"
#include "base/hash.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/data/data_row.h"
#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/linearizable/group/group_pinned.h"
#include "core/linearizable/group/set/group_set_impl.h"
#include "core/linearizable/shard/shard_client.h"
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

enum { KEYS = 20, MOST = 1024, SESSION_ROW = DATA_ROW_HOST + 1, WAITER_ROW = DATA_ROW_HOST + 3 };

#define UNREADABLE "-ERR the storage engine failed; nothing was changed "

struct fetch {
    uint64_t token;
    uint32_t first, end; /* in host.missed */
};

static struct {
    struct group_set *set;
    struct memory_disk *memory;
    struct group_disk disk;
    int (*get)(void *context, struct slice key, struct slice *value);
    uint64_t now_ms, random;
    bool opening, deferring, cold;
    uint8_t cold_space, unreadable_space; /* the first byte of other rows that miss, or fail */

    /* A head row is in memory once a fetch of it has ended. */
    struct {
        uint64_t row;
        bool resident;
    } missed[MOST];
    uint32_t miss_count, unfetched;
    struct fetch fetches[MOST];
    uint32_t fetch_count, blocking_reads;
    bool routes; /* only routed requests can be deferred */
    int refusal;
    uint32_t script_ms; /* a script computes so long before its command */
    bool pool_is_full, disk_hangs;
    uint64_t refused_token;
    char replies[4096];
} host;

static struct group_pipeline connections[2];

static int cold_get(void *context, struct slice key, struct slice *value)
{
    uint64_t row = hash64(key.data, key.len);
    bool resident = !host.cold || key.data[0] != DATA_SPACE_EPOCH ||
                    key.data[DATA_TABLE_PREFIX - 1] != DATA_TABLE_HEAD;

    assert_true(host.deferring || group_pinned_index(key) < GROUP_PINNED_ROWS);
    if (key.data[0] == host.unreadable_space)
        return -ERR_IO;
    resident &= key.data[0] != host.cold_space;
    for (uint32_t i = 0; i < host.miss_count; i++)
        resident |= host.missed[i].row == row && host.missed[i].resident;
    host.blocking_reads += !resident && !host.deferring;
    if (resident || !host.deferring)
        return host.get(context, key, value);
    assert_true(host.miss_count < MOST);
    host.missed[host.miss_count].resident = false;
    host.missed[host.miss_count++].row = row;
    return -ERR_COLD;
}

static void on_defer(void *context, bool first, uint32_t ahead)
{
    (void)context, (void)ahead;
    host.deferring = true;
    if (first)
        host.miss_count = host.unfetched;
}

static void on_block(void *context)
{
    (void)context;
    host.deferring = false;
}

static int on_fetch(void *context, uint64_t token, bool optional)
{
    (void)context, (void)optional;
    if (host.pool_is_full) {
        host.refused_token = token;
        return GROUP_POOL_FULL;
    }
    host.fetches[host.fetch_count++] = (struct fetch){token, host.unfetched, host.miss_count};
    host.unfetched = host.miss_count;
    return 0;
}

static void on_reply(void *context, uint64_t token, int status, struct slice reply)
{
    size_t at = strlen(host.replies);

    (void)context, (void)token;
    if (status == GROUP_WAITS || status == -ERR_UNKNOWN)
        reply = slice_str(status == GROUP_WAITS ? "waits\n" : "unknown\n");
    else if (status == -ERR_UNAVAILABLE)
        reply = slice_str("unavailable\n");
    else
        assert_int_equal(status, 0);
    for (size_t i = 0; i < reply.len; i++)
        if (reply.data[i] != '\r')
            host.replies[at++] = (char)(reply.data[i] == '\n' ? ' ' : reply.data[i]);
    host.replies[at] = 0;
}

/* A script is an ordinary request that is suspended before it begins. */
static struct {
    struct fiber *stack;
    const struct data_keyspace *keyspace;
    struct buf *effects;
    struct slice request;
    struct resp_out *reply;
    bool cancelled;
    int result;
    uint64_t until_ms;
} runner;

static void run_request(void *arg)
{
    (void)arg;
    runner.result =
        data_request_execute(runner.keyspace, runner.effects, runner.request, true, runner.reply);
}

static int on_resume(void *context, struct group_id group, bool cancel)
{
    (void)context, (void)group;
    if (host.now_ms < runner.until_ms)
        return cancel ? -ERR_CLOSED : GROUP_SUSPENDED;
    runner.cancelled = cancel;
    return fiber_enter(runner.stack) ? runner.result : GROUP_SUSPENDED;
}

static int on_script(void *context, struct group_id group, const struct data_keyspace *keyspace,
                     struct buf *effects, struct slice request, uint32_t flags,
                     struct resp_out *reply)
{
    runner.keyspace = keyspace;
    runner.effects = effects;
    runner.request = request;
    runner.reply = reply;
    runner.until_ms = flags & GROUP_SCRIPT ? host.now_ms + host.script_ms : 0;
    return flags & GROUP_SCRIPT ? GROUP_SUSPENDED : on_resume(context, group, false);
}

static int on_suspend(void *context, struct group_id group)
{
    (void)context, (void)group;
    assert_false(host.deferring);
    fiber_pause(runner.stack);
    return runner.cancelled ? -ERR_CLOSED : DATA_PAUSED;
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
    (void)context, (void)group;
    assert_int_not_equal(event, GROUP_EVENT_RESENT);
}

static void run(unsigned ms)
{
    while (ms-- > 0) {
        host.now_ms++;
        group_set_clock(host.set, host.now_ms, host.now_ms);
        group_dispatch_turn(host.set);
        if (host.opening) {
            host.disk = *memory_disk_open(host.memory);
            host.get = host.disk.get;
            host.disk.get = cold_get;
            group_set_opened(host.set, group_id(1), 0, &host.disk);
        }
        host.opening = false;
        while (!host.disk_hangs && memory_disk_work(host.memory))
            group_dispatch_wake(host.set, group_id(1));
    }
}

static void end_fetch(uint32_t i, bool evicted)
{
    for (uint32_t m = host.fetches[i].first; m < host.fetches[i].end; m++)
        host.missed[m].resident = !evicted;
    group_dispatch_fetched(host.set, host.fetches[i].token);
    run(5);
}

static void submit(unsigned connection, uint32_t flags, const char *format, unsigned n)
{
    struct slice argv[KEYS + 1];
    struct buf request = {0};
    char text[256], *rest = text;
    uint32_t argc = 0;

    snprintf(text, sizeof text, format, n, n);
    while (rest != NULL)
        argv[argc++] = slice_str(strsep(&rest, " "));
    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, argc, argv), 0);
    assert_int_equal((host.routes ? group_set_route_to : group_set_submit)(
                         host.set, group_of(1), &connections[connection], 1, flags,
                         slice_of(buf_head(&request), buf_len(&request))),
                     host.refusal);
    buf_free(&request);
}

static void expect(const char *replies)
{
    run(10);
    assert_string_equal(host.replies, replies);
    host.replies[0] = 0;
}

/* Key k<n> has the value n. Only k0 is in memory. */
static int begin(void **state)
{
    static struct ring_view view = {.epoch = 1,
                                    .q_bits = 3,
                                    .n = 1,
                                    .member_count = 1,
                                    .groups = {.founding = 1, .databases = 2}};
    static struct ring_index index;
    const struct group_set_options options = {.election_ms = 200, .timeout_ms = 60000};
    const struct group_set_host hooks = {.reply = on_reply,
                                         .open = on_open,
                                         .random_bits = on_random,
                                         .event = on_event,
                                         .script = on_script,
                                         .resume = on_resume,
                                         .suspend = on_suspend,
                                         .defer = on_defer,
                                         .block = on_block,
                                         .fetch = on_fetch};
    struct raft_stored stored;

    (void)state;
    memset(&host, 0, sizeof host);
    memset(connections, 0, sizeof connections);
    runner.stack = fiber_new(run_request, NULL);
    view.members[0] = (struct member){.id.b = {1}, .workers = 1, .protocol = PROTOCOL_NEWEST};
    ring_index_build(&view, view.n, &index);
    assert_int_equal(raft_bootstrap(&(struct raft_member){.node = view.members[0].id, .voter = 1},
                                    1, 1, &stored),
                     0);
    host.memory = memory_disk_new(&stored, &(struct memory_disk_options){0});
    assert_int_equal(group_dispatch_open(&host.set, &options, &hooks, 0), 0);
    group_set_view(host.set, &view, &index);
    for (unsigned n = 0; n < KEYS; n++)
        submit(0, GROUP_WRITE, "set k%u %u", n);
    run(1000);
    host.cold = true;
    submit(0, 0, "get k%u", 0);
    run(5);
    end_fetch(0, false);
    host.replies[0] = 0;
    host.fetch_count = 0;
    return 0;
}

static int end(void **state)
{
    (void)state;
    group_dispatch_close(host.set);
    fiber_free(runner.stack);
    memory_disk_free(host.memory);
    return 0;
}

/* A disk whose cursor stops at a deleted row so many times. */
static struct {
    struct group_disk disk;
    struct data_row_key at, deleted;
    uint32_t stops;
    uint32_t stops_of_a_seek; /* not 0: each seek starts over, until one has passed all */
} littered;

static int littered_next(void *context, struct data_row *row)
{
    if (littered.at.len == 0)
        return littered.disk.next(context, row);
    struct data_row_key from = littered.at;

    littered.deleted = from;
    row->key = data_row_add_number(&littered.deleted, UINT32_MAX - littered.stops, 4);
    if (littered.stops > 0 && littered.stops-- > 1)
        return DATA_DELETED;
    littered.at.len = 0;
    return littered.disk.seek(context, data_row_slice(&from), row);
}

static int littered_seek(void *context, struct slice key, struct data_row *row)
{
    littered.at.len = 0;
    data_row_add_bytes(&littered.at, key);
    if (littered.stops > 0 && littered.stops_of_a_seek != 0)
        littered.stops = littered.stops_of_a_seek;
    return littered_next(context, row);
}

static void start_expiry_among_deleted_rows(uint32_t stops, bool remembered)
{
    host.cold = false;
    submit(0, GROUP_WRITE, "pexpire k%u 50", 1);
    expect(":1 ");
    littered.disk = host.disk;
    littered.stops = stops;
    littered.stops_of_a_seek = remembered ? 0 : stops;
    host.disk.seek = littered_seek;
    host.disk.next = littered_next;
    for (unsigned ms = 0; littered.stops == stops; ms++, run(1))
        assert_true(ms < 2000);
    assert_in_range(littered.stops, stops - 16, stops);
}

static void a_background_step_gives_up_among_deleted_rows_and_goes_on_soon(void **state)
{
    (void)state;
    start_expiry_among_deleted_rows(1000, true);
    submit(0, 0, "get k%u", 2);
    expect("$1 2 ");
    assert_true(littered.stops > 0);
    for (unsigned ms = 0; ms < 200; ms++) {
        uint32_t before = littered.stops;

        run(1);
        assert_in_range(before - littered.stops, 0, 16);
    }
    submit(0, 0, "dbsize", 0);
    expect(":19 ");
}

static void a_background_step_passes_deleted_rows_that_no_seek_remembers(void **state)
{
    (void)state;
    start_expiry_among_deleted_rows(100, false);
    run(200);
    assert_int_equal(littered.stops, 0);
    submit(0, 0, "dbsize", 0);
    expect(":19 ");
}

static void the_reads_of_a_pipeline_are_in_flight_together_and_answered_in_order(void **state)
{
    (void)state;
    for (unsigned n = 1; n <= 9; n++)
        submit(0, 0, "get k%u", n);
    expect("");
    assert_int_equal(host.fetch_count, 9);
    for (uint32_t i = 8; i > 0; i--)
        end_fetch(i, false);
    expect("");
    end_fetch(0, false);
    expect("$1 1 $1 2 $1 3 $1 4 $1 5 $1 6 $1 7 $1 8 $1 9 ");
    assert_int_equal(host.fetch_count, 9);
    assert_int_equal(host.blocking_reads, 0);
}

static void an_mget_needs_one_fetch(void **state)
{
    (void)state;
    submit(0, 0, "mget k1 k2 k%u k3 absent", 0);
    expect("");
    assert_int_equal(host.fetches[0].end - host.fetches[0].first, 4);
    end_fetch(0, false);
    expect("*5 $1 1 $1 2 $1 0 $1 3 $-1 ");
    assert_int_equal(host.fetch_count, 1);
}

static void cached_reads_pass_a_cold_request_of_another_connection_only(void **state)
{
    (void)state;
    submit(0, GROUP_WRITE, "mset k0 x k%u y", 1);
    submit(0, 0, "get k%u", 0);
    for (unsigned round = 0; round < 3; round++) {
        submit(1, 0, "get k%u", 0);
        submit(1, 0, "exists k%u", 0);
        expect("$1 0 :1 ");
    }
    submit(1, GROUP_WRITE, "append k%u z", 0);
    submit(1, 0, "get k%u", 0);
    expect("");
    end_fetch(0, false);
    expect("+OK $1 x :2 $2 xz ");
    assert_int_equal(group_dispatch_pending(host.set), 0);
}

static void end_fetches(void)
{
    for (uint32_t i = 0; i < host.fetch_count; i++)
        end_fetch(i, false);
}

static void expect_disk_waits(uint64_t count)
{
    struct waits waits[LIMIT_DATABASES] = {0};

    group_dispatch_count_waits(host.set, waits);
    for (int cause = 0; cause < WAIT_CAUSES; cause++)
        assert_int_equal(waits[1].on[cause], cause == WAIT_ON_DISK_READ ? count : 0);
}

static void writes_pass_a_request_that_waits_long_but_not_on_its_connection(void **state)
{
    (void)state;
    host.routes = true;
    submit(0, GROUP_WRITE, "incr k%u", 5);
    submit(0, GROUP_WRITE, "incrby k0 %u", 100);
    submit(0, 0, "get k%u", 0);
    host.refusal = -ERR_AGAIN;
    submit(0, GROUP_WRITE | GROUP_BLOCKS, "blpop list %u", 0);
    host.refusal = 0;
    for (unsigned n = 1; n <= 9; n++) {
        submit(1, GROUP_WRITE, "incr k%u", 0);
        run(5);
        expect((char[]){':', (char)('0' + n), ' ', 0});
    }
    host.refusal = -ERR_AGAIN;
    submit(0, 0, "get k%u", 0);
    host.refusal = 0;
    expect_disk_waits(1); /* a deferred connection counts once */
    end_fetches();
    expect(":6 :109 $3 109 ");
    expect_disk_waits(0);
    submit(0, 0, "get k%u", 5);
    expect("$1 6 ");
    assert_int_equal(group_dispatch_pending(host.set), 0);
}

static void deferred_requests_time_out_together(void **state)
{
    (void)state;
    host.routes = true;
    host.set->options.timeout_ms = 500;
    submit(0, GROUP_WRITE, "incr k%u", 5);
    submit(0, GROUP_WRITE, "incrby k0 %u", 100);
    submit(0, 0, "get k%u", 0);
    for (unsigned n = 0; n < 2; n++) {
        submit(1, GROUP_WRITE, "incr k%u", 0);
        run(15);
    }
    expect(":1 :2 ");
    host.disk_hangs = true;
    while (host.replies[0] == 0 && host.now_ms < 60000)
        run(1);
    expect("unknown unavailable unavailable ");
    assert_int_equal(group_dispatch_pending(host.set), 0);
    host.disk_hangs = false;
    end_fetches();
    submit(0, 0, "get k%u", 0);
    expect("$1 2 ");
}

static void a_request_that_holds_up_no_other_stays_in_its_session(void **state)
{
    (void)state;
    host.routes = true;
    submit(0, GROUP_WRITE, "incr k%u", 5);
    submit(0, GROUP_WRITE, "incr k%u", 0);
    submit(1, 0, "get k%u", 0);
    run(100);
    assert_int_equal(host.fetch_count, 1);
    expect_disk_waits(2);
    end_fetches();
    expect("$1 0 :6 :1 ");
}

static void a_write_takes_effect_once_however_often_it_is_executed(void **state)
{
    (void)state;
    submit(0, GROUP_WRITE, "incr k%u", 5);
    submit(1, GROUP_WRITE, "incr k%u", 0);
    submit(1, GROUP_WRITE, "incr k%u", 6);
    run(5);
    end_fetch(0, true);
    end_fetch(2, false);
    expect(":6 :1 ");
    end_fetch(1, false);
    expect(":7 ");
}

static void a_request_fails_at_last_if_its_page_is_always_evicted(void **state)
{
    (void)state;
    submit(0, 0, "get k%u", 7);
    run(5);
    for (uint32_t i = 0; i < host.fetch_count; i++)
        end_fetch(i, true);
    expect(UNREADABLE);
    assert_int_equal(host.blocking_reads, 0);
}

static void a_request_ends_although_its_pages_are_never_in_memory_together(void **state)
{
    (void)state;
    submit(0, 0, "mget k1 k%u", 2);
    run(5);
    for (uint32_t i = 0; i < host.fetch_count; i++) {
        for (uint32_t m = 0; m < host.miss_count; m++)
            host.missed[m].resident = false;
        host.fetches[i].end = host.fetches[i].first + 1;
        end_fetch(i, false);
    }
    expect("*2 $1 1 $1 2 ");
}

static void a_suspended_request_that_misses_delays_only_its_own_connection(void **state)
{
    (void)state;
    host.routes = true;
    host.script_ms = 3;
    submit(0, GROUP_WRITE | GROUP_SCRIPT, "del k0 k1 k2 k3 k%u", 4);
    submit(0, 0, "exists k%u", 0);
    submit(1, 0, "exists k%u", 0);
    submit(1, GROUP_WRITE, "incrby k0 %u", 7);
    run(20);
    expect(":1 :7 ");
    end_fetches();
    expect(":5 :0 ");
}

static void a_request_that_is_deferred_again_and_again_holds_its_database_at_last(void **state)
{
    unsigned writes = 0;

    (void)state;
    host.routes = true;
    host.script_ms = 20;
    submit(0, GROUP_WRITE | GROUP_SCRIPT, "del k%u", 1);
    for (uint32_t ended = 0; writes < 100; writes++) {
        host.replies[0] = 0;
        submit(1, GROUP_WRITE, "set k0 %u", writes);
        run(60);
        if (host.replies[0] == 0)
            break;
        for (uint32_t count = host.fetch_count; ended < count; ended++)
            end_fetch(ended, true);
    }
    assert_in_range(writes, 3, 30);
    end_fetch(host.fetch_count - 1, false);
    expect(":1 +OK ");
}

static void start_costly_script(uint32_t flags, const char *format, unsigned n)
{
    host.script_ms = 300;
    submit(0, flags | GROUP_SCRIPT, format, n);
    run(host.script_ms);
}

static void refuse_many_fetches(void)
{
    host.pool_is_full = true;
    run(5);
    for (unsigned i = 0; i < 1000; i++, run(2))
        group_dispatch_fetched(host.set, host.refused_token);
    host.pool_is_full = false;
    group_dispatch_fetched(host.set, host.refused_token);
    expect("");
}

static void a_full_read_pool_neither_fails_a_request_nor_makes_it_hold_its_database(void **state)
{
    (void)state;
    submit(0, 0, "get k%u", 1);
    refuse_many_fetches();
    submit(1, 0, "get k%u", 0);
    expect("$1 0 ");
    end_fetch(0, false);
    expect("$1 1 ");
    start_costly_script(0, "get k%u", 2);
    refuse_many_fetches();
    end_fetch(1, false);
    expect("$1 2 ");
}

static void a_costly_request_fetches_its_pages_together_and_holds_its_database(void **state)
{
    (void)state;
    start_costly_script(GROUP_WRITE, "del k0 k1 k2 k3 k%u", 4);
    submit(1, 0, "exists k%u", 0);
    expect("");
    expect_disk_waits(2);
    end_fetch(0, false);
    expect(":5 :0 ");
    expect_disk_waits(0);
    /* The end of the set cancels one that waits. */
    start_costly_script(0, "get k%u", 5);
    expect("");
}

static void an_unreadable_page_fails_a_suspended_request_without_effect(void **state)
{
    (void)state;
    start_costly_script(GROUP_WRITE, "del k0 k%u", 1);
    expect("");
    host.unreadable_space = DATA_SPACE_EPOCH;
    end_fetch(0, true);
    expect(UNREADABLE);
    host.unreadable_space = 0;
    submit(0, 0, "get k%u", 0);
    expect("$1 0 ");
}

static void a_write_waits_for_the_deduplication_table(void **state)
{
    (void)state;
    host.cold_space = SESSION_ROW;
    submit(0, GROUP_WRITE, "incr k%u", 0);
    expect("");
    end_fetch(0, false);
    expect(":1 ");
    assert_int_equal(host.fetch_count, 1);
}

static void an_unreadable_deduplication_table_fails_only_writes(void **state)
{
    (void)state;
    host.unreadable_space = SESSION_ROW;
    submit(0, GROUP_WRITE, "incr k%u", 0);
    submit(1, 0, "get k%u", 0);
    expect("unknown $1 0 ");
}

static void push_to_a_waiter_and_pop(void)
{
    host.cold = false;
    submit(0, GROUP_WRITE | GROUP_BLOCKS, "blpop q %u", 0);
    expect("waits ");
    submit(1, GROUP_WRITE, "rpush q %u", 7);
    submit(1, GROUP_WRITE, "lpop q", 0);
}

static void a_waiter_keeps_its_element_while_its_row_is_fetched(void **state)
{
    (void)state;
    host.cold_space = WAITER_ROW;
    push_to_a_waiter_and_pop();
    expect(":1 ");
    end_fetch(0, false);
    expect("*2 $1 q $1 7 $-1 ");
}

static void a_waiter_with_an_unreadable_row_takes_nothing(void **state)
{
    (void)state;
    host.unreadable_space = WAITER_ROW;
    push_to_a_waiter_and_pop();
    expect(":1 $1 7 unknown ");
}

static void active_expiry_waits_for_its_pages_too(void **state)
{
    (void)state;
    host.cold = false;
    for (unsigned n = 1; n < KEYS; n++)
        submit(0, GROUP_WRITE, "pexpire k%u 50", n);
    run(20);
    host.cold = true;
    host.replies[0] = 0;
    run(200);
    assert_int_equal(host.fetch_count, 1);
    for (uint32_t i = 0; i < host.fetch_count; i++)
        end_fetch(i, false);
    submit(0, 0, "dbsize", 0);
    expect(":1 ");
    assert_int_equal(host.blocking_reads, 0);
}

/* The test never ends that fetch. */
static void start_expiry_of_a_cold_key(void)
{
    host.cold = false;
    submit(0, GROUP_WRITE, "pexpire k%u 50", 1);
    expect(":1 ");
    host.cold = true;
    run(200);
    assert_int_equal(host.fetch_count, 1);
}

static void a_lease_ends_while_expiry_waits_for_the_disk(void **state)
{
    (void)state;
    start_expiry_of_a_cold_key();
    submit(0, GROUP_WRITE, "cw.lease grant %u", 50);
    expect(":22 ");
    submit(0, GROUP_WRITE, "cw.lease attach %u k0", 22);
    run(500);
    submit(0, 0, "exists k%u", 0);
    expect(":1 :0 ");
}

static void writes_pass_an_expiry_that_waits_for_the_disk_up_to_a_bound(void **state)
{
    unsigned writes = 0;

    (void)state;
    start_expiry_of_a_cold_key();
    host.set->options.batch_bytes = 256; /* so the usual debt allows about 100 writes */
    do {
        host.replies[0] = 0;
        submit(0, GROUP_WRITE, "set k0 %u", writes);
        run(5);
    } while (host.replies[0] != 0 && ++writes < 3000);
    assert_in_range(writes, 500, 2500);
    end_fetch(0, false);
    expect("+OK ");
}

static void a_request_repeats_its_random_choice_after_a_miss(void **state)
{
    (void)state;
    host.cold = false;
    for (unsigned n = 0; n < 200; n++)
        submit(0, GROUP_WRITE, "sadd s a%u b%u", n);
    run(200);
    host.cold_space = DATA_SPACE_EPOCH;
    submit(0, 0, "srandmember s %u", 10);
    run(5);
    for (uint32_t i = 0; i < host.fetch_count; i++)
        end_fetch(i, false);
    assert_in_range(host.fetch_count, 1, 5);
    assert_non_null(strstr(host.replies, "*10 "));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, begin, end)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(the_reads_of_a_pipeline_are_in_flight_together_and_answered_in_order),
        TEST(an_mget_needs_one_fetch),
        TEST(a_background_step_gives_up_among_deleted_rows_and_goes_on_soon),
        TEST(a_background_step_passes_deleted_rows_that_no_seek_remembers),
        TEST(cached_reads_pass_a_cold_request_of_another_connection_only),
        TEST(writes_pass_a_request_that_waits_long_but_not_on_its_connection),
        TEST(deferred_requests_time_out_together),
        TEST(a_request_that_holds_up_no_other_stays_in_its_session),
        TEST(a_write_takes_effect_once_however_often_it_is_executed),
        TEST(a_request_fails_at_last_if_its_page_is_always_evicted),
        TEST(a_request_ends_although_its_pages_are_never_in_memory_together),
        TEST(a_suspended_request_that_misses_delays_only_its_own_connection),
        TEST(a_request_that_is_deferred_again_and_again_holds_its_database_at_last),
        TEST(a_full_read_pool_neither_fails_a_request_nor_makes_it_hold_its_database),
        TEST(a_costly_request_fetches_its_pages_together_and_holds_its_database),
        TEST(an_unreadable_page_fails_a_suspended_request_without_effect),
        TEST(a_write_waits_for_the_deduplication_table),
        TEST(an_unreadable_deduplication_table_fails_only_writes),
        TEST(a_waiter_keeps_its_element_while_its_row_is_fetched),
        TEST(a_waiter_with_an_unreadable_row_takes_nothing),
        TEST(active_expiry_waits_for_its_pages_too),
        TEST(a_lease_ends_while_expiry_waits_for_the_disk),
        TEST(writes_pass_an_expiry_that_waits_for_the_disk_up_to_a_bound),
        TEST(a_request_repeats_its_random_choice_after_a_miss),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
