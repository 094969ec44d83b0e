/* One worker leads fifteen databases. The test decides when their disks apply entries. */
#include "core/linearizable/group/group_set.h"

#include "core/linearizable/data/data_request.h"
#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/protocol.h"

/* NOLINTBEGIN(bugprone-suspicious-include) */
#include "tests/group/memory_disk.c"
#include "tests/group/memory_image.c"
#include "tests/group/memory_items.c"
/* NOLINTEND(bugprone-suspicious-include) */

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum {
    BUDGET = 1 << 20,
    FLOOR = BUDGET / 32,
    BATCH = 16 << 10,
    LONGEST = 2 * BUDGET,
    TIMEOUT_MS = 30000
};

struct database {
    struct memory_disk *memory;
    struct group_disk disk;
    struct group_pipeline pipeline;
    bool opening, stuck;
    unsigned replies;
};

static struct {
    struct group_set *set;
    struct database databases[LIMIT_DATABASES];
    int (*apply)(void *context, const struct raft_entry *entry);
    void (*turn)(void *context, uint64_t log_needed, bool receiving, struct group_disk_news *news);
    uint64_t now_ms, random, flushed_rows;
} host;

#define FIRST (host.databases + 1)
#define END   (host.databases + LIMIT_DATABASES)

static uint32_t number_of(const struct database *d)
{
    return (uint32_t)(d - host.databases);
}

static int apply_unless_stuck(void *context, const struct raft_entry *entry)
{
    for (struct database *d = FIRST; d < END; d++) {
        if (d->disk.log.context == context && d->stuck)
            return -ERR_AGAIN;
    }
    return host.apply(context, entry);
}

static void turn_disk(void *context, uint64_t log_needed, bool receiving,
                      struct group_disk_news *news)
{
    host.turn(context, log_needed, receiving, news);
    news->flushed_rows = host.flushed_rows;
}

static void on_reply(void *context, uint64_t token, int status, struct slice reply)
{
    (void)context;
    assert_true(status == 0 && reply.data[0] == '+');
    host.databases[token].replies++;
}

static int on_open(void *context, struct group_id group, uint64_t founding, bool create)
{
    (void)context, (void)founding, (void)create;
    host.databases[group_database(group)].opening = true;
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

static void run(unsigned turns)
{
    while (turns-- > 0) {
        host.now_ms++;
        group_set_clock(host.set, host.now_ms, host.now_ms);
        group_dispatch_turn(host.set);
        for (struct database *d = FIRST; d < END; d++) {
            if (d->opening) {
                d->disk = *memory_disk_open(d->memory);
                host.apply = d->disk.apply;
                host.turn = d->disk.turn;
                d->disk.apply = apply_unless_stuck;
                d->disk.turn = turn_disk;
                group_set_opened(host.set, group_of(number_of(d)), 0, &d->disk);
            }
            d->opening = false;
            while (memory_disk_work(d->memory))
                group_dispatch_wake(host.set, group_of(number_of(d)));
        }
    }
}

static int submit_set(struct database *d, size_t bytes)
{
    static const uint8_t value[LONGEST];
    const struct slice argv[] = {slice_str("set"), slice_str("k"), slice_of(value, bytes)};
    struct buf request = {0};

    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, 3, argv), 0);
    int rc = group_set_submit(host.set, group_of(number_of(d)), &d->pipeline, number_of(d),
                              GROUP_WRITE, slice_of(buf_head(&request), buf_len(&request)));

    buf_free(&request);
    return rc;
}

static void resume_disk(struct database *d)
{
    d->stuck = false;
    group_dispatch_wake(host.set, group_of(number_of(d)));
}

static unsigned all_replies(void)
{
    unsigned replies = 0;

    for (struct database *d = FIRST; d < END; d++) {
        replies += d->replies;
    }
    return replies;
}

static int begin(void **state)
{
    static struct ring_view view = {.epoch = 1,
                                    .q_bits = 4,
                                    .n = 1,
                                    .member_count = 1,
                                    .groups = {.founding = 1, .databases = LIMIT_DATABASES}};
    static struct ring_index index;
    static const struct data_settings no_change_stream = {0};
    /* No timer gives a leader a turn that the budget has failed to give it. */
    const struct group_set_options options = {.election_ms = 10000,
                                              .timeout_ms = TIMEOUT_MS,
                                              .batch_bytes = BATCH,
                                              .budget_bytes = BUDGET,
                                              .settings = &no_change_stream};
    const struct group_set_host hooks = {
        .reply = on_reply, .open = on_open, .random_bits = on_random, .event = on_event};
    struct raft_stored stored;

    (void)state;
    memset(&host, 0, sizeof host);
    view.members[0] = (struct member){.id.b = {1}, .workers = 1, .protocol = PROTOCOL_NEWEST};
    ring_index_build(&view, view.n, &index);
    assert_int_equal(raft_bootstrap(&(struct raft_member){.node = view.members[0].id, .voter = 1},
                                    1, 1, &stored),
                     0);
    assert_int_equal(group_dispatch_open(&host.set, &options, &hooks, 0), 0);
    group_set_view(host.set, &view, &index);
    for (struct database *d = FIRST; d < END; d++) {
        d->memory = memory_disk_new(&stored, &(struct memory_disk_options){0});
        assert_int_equal(submit_set(d, 1), 0);
    }
    while (all_replies() < LIMIT_DATABASES - 1 && host.now_ms < TIMEOUT_MS)
        run(100);
    for (struct database *d = FIRST; d < END; d++) {
        assert_int_equal(d->replies--, 1);
        d->stuck = true;
    }
    return 0;
}

static int end(void **state)
{
    (void)state;
    group_dispatch_close(host.set);
    for (struct database *d = FIRST; d < END; d++) {
        memory_disk_free(d->memory);
    }
    return 0;
}

static void busy_databases_share_the_window_and_the_budget(void **state)
{
    enum { VALUE = 4000, BUSY = LIMIT_DATABASES - 1 };
    unsigned submitted = 0;

    (void)state;
    for (struct database *d = FIRST; d < END; d++) {
        unsigned before = submitted;

        while (submit_set(d, VALUE) == 0)
            submitted++;
        assert_true((submitted - before) * VALUE > LIMIT_GROUP_WINDOW / 32);
    }
    assert_in_range(submitted * VALUE, LIMIT_GROUP_WINDOW, 2 * LIMIT_GROUP_WINDOW);
    run(200);
    assert_in_range(all_replies() * VALUE, BUDGET / 2, BUDGET + BUSY * (FLOOR + BATCH));
    for (struct database *d = FIRST; d < END; d++) {
        resume_disk(d);
    }
    run(600);
    assert_int_equal(all_replies(), submitted);
}

static void requests_above_the_budget_take_turns_and_small_ones_pass(void **state)
{
    struct database *d = host.databases;

    (void)state;
    /* The second request is the long one, so the first must not admit it. */
    for (unsigned i = 5; i >= 3; i--) {
        assert_true(submit_set(&d[i], 1) == 0 && submit_set(&d[i], LONGEST) == 0);
        run(100);
        assert_int_equal(d[i].replies, i >= 4 ? 2 : 1);
    }
    for (unsigned i = 2; i > 0; i--) {
        assert_int_equal(submit_set(&d[i], LONGEST), 0);
        run(10);
    }
    assert_int_equal(submit_set(&d[6], 1), 0);
    run(10);
    assert_true(d[6].replies == 1 && d[2].replies + d[1].replies == 0);
    /* A database whose disk has caught up goes to the end of the queue. */
    assert_int_equal(submit_set(&d[5], LONGEST), 0);
    for (unsigned i = 5; i > 2; i--) {
        unsigned before = all_replies(), own = d[i - 2].replies;

        resume_disk(&d[i]);
        run(100);
        assert_true(d[i - 2].replies == own + 1 && all_replies() == before + 1);
    }
    resume_disk(&d[2]);
    run(100);
    assert_int_equal(d[5].replies, 3);
}

static void waiting_for_the_flush_of_other_databases_is_no_timeout(void **state)
{
    struct database *d = host.databases;

    (void)state;
    for (unsigned i = 1; i <= 3; i++) {
        assert_int_equal(submit_set(&d[i], LONGEST), 0);
        run(100);
    }
    for (unsigned ms = 0; ms < 2 * TIMEOUT_MS; ms += 100, host.flushed_rows++)
        run(100);
    assert_int_equal(d[3].replies, 0);
    resume_disk(&d[1]);
    run(100);
    assert_int_equal(d[3].replies, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(busy_databases_share_the_window_and_the_budget, begin, end),
        cmocka_unit_test_setup_teardown(requests_above_the_budget_take_turns_and_small_ones_pass,
                                        begin, end),
        cmocka_unit_test_setup_teardown(waiting_for_the_flush_of_other_databases_is_no_timeout,
                                        begin, end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
