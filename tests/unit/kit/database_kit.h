/* Linearizable databases for the client side's unit tests: each group is an in-memory keyspace that executes
 * a request when it is submitted. The replies come in the next turn, unless a test holds them back. */
#ifndef CLOCKWISE_TESTS_DATABASE_KIT_H
#define CLOCKWISE_TESTS_DATABASE_KIT_H

#include "cmd_kit.h"
#include "data_kit.h"

#include "core/linearizable/data/data_request.h"
#include "core/protocol.h"
#include "workers/linearizable/database/database.h"
#include "workers/table/command.h"

#define DATABASES 4

struct held_reply {
    uint64_t token;
    int status;
    struct resp_out reply;
};

static struct fake_groups {
    struct memory keyspace[DATABASES];
    struct buf held; /* struct held_reply */
    bool hold;
    int refusal;           /* submit returns it */
    int status[DATABASES]; /* the requests of a database fail with it */
    uint32_t requests, refused, last_flags;
    uint16_t leader;
    struct loop_task task;
} groups;

static struct ring_view view;
static struct ring_index ring_index;

static inline void deliver(void *arg)
{
    struct held_reply held;

    (void)arg;
    while (!groups.hold && buf_len(&groups.held) > 0) {
        memcpy(&held, buf_head(&groups.held), sizeof held);
        buf_consume(&groups.held, sizeof held);
        clients_group_reply(fake->clients, held.token, held.status, resp_head(&held.reply));
        resp_free(&held.reply);
    }
}

static inline void release_replies(void)
{
    groups.hold = false;
    deliver(NULL);
}

static inline int fake_submit(void *arg, struct group_id group, struct group_pipeline *pipeline,
                              uint64_t token, uint32_t flags, struct slice request)
{
    uint32_t database = group_database(group);
    struct held_reply held = {.token = token, .status = groups.status[database]};
    struct memory *m = &groups.keyspace[database];
    struct buf effects = {0};

    (void)arg;
    (void)pipeline;
    groups.refused += groups.refusal != 0;
    if (groups.refusal != 0)
        return groups.refusal;
    groups.requests++;
    groups.last_flags = flags;
    resp_init(&held.reply);
    if (flags & GROUP_SCRIPT) {
        resp_error(&held.reply, "ERR this fake group has no script runner");
    } else if (held.status == 0) {
        m->undoable = true;
        int rc = data_request_execute(&m->keyspace, &effects, request, (flags & GROUP_WRITE) != 0,
                                      &held.reply);
        assert_int_not_equal(rc, -ERR_FORMAT);
        memory_settle(m, rc == 0);
    }
    buf_free(&effects);
    assert_int_equal(buf_append(&groups.held, &held, sizeof held), 0);
    loop_defer(loop, &groups.task, deliver, NULL);
    return 0;
}

static inline int fake_route(void *arg, struct group_id group, bool known,
                             struct group_pipeline *pipeline, uint64_t token, uint32_t flags,
                             struct slice request)
{
    (void)known;
    return fake_submit(arg, group_of(group_database(group)), pipeline, token, flags, request);
}

static inline uint16_t fake_leader(void *arg, struct group_id group)
{
    (void)arg;
    (void)group;
    return groups.leader;
}

/* Two nodes with one worker each. This one is "one". The client starts in database 0. */
static inline int setup_databases(void **state)
{
    setup(state);
    groups = (struct fake_groups){.leader = RING_NO_OWNER};
    for (int i = 0; i < DATABASES; i++)
        memory_init(&groups.keyspace[i], fake->engine.wall_ms);
    view = (struct ring_view){.epoch = 1, .q_bits = 7, .n = 2, .member_count = 2};
    view.groups = (struct ring_groups){.founding = 1, .databases = DATABASES};
    view.members[0] = (struct member){.name = "one", .address = "10.0.0.1", .id.b = {1}};
    view.members[1] = (struct member){.name = "two", .address = "10.0.0.2", .id.b = {2}};
    for (int i = 0; i < 2; i++) {
        view.members[i].workers = 1;
        view.members[i].worker_port = 7380;
        view.members[i].protocol = PROTOCOL_NEWEST;
    }
    for (uint32_t p = 0; p < 128; p++)
        view.owner[p] = view.next[p] = p >= 64;
    ring_index_build(&view, 2, &ring_index);
    fake->engine.view = &view;
    fake->engine.index = &ring_index;
    fake->calls.submit = fake_submit;
    fake->calls.route = fake_route;
    fake->calls.leader = fake_leader;
    return 0;
}

/* The client starts in database 1. */
static inline int setup_database_1(void **state)
{
    setup_databases(state);
    EXPECT("SELECT 1", "+OK\r\n");
    return 0;
}

static inline int teardown_databases(void **state)
{
    release_replies();
    turn();
    assert_int_equal(fake->clients->pending.taken_requests, 0);
    assert_int_equal(fake->clients->pending.group_requests, 0);
    loop_cancel(loop, &groups.task);
    buf_free(&groups.held);
    for (int i = 0; i < DATABASES; i++)
        memory_free(&groups.keyspace[i]);
    return teardown(state);
}

/* Send commands on a connection, and return the replies. */
static inline const char *ask(int to, const char *commands)
{
    put_text(to, commands);
    put_text(to, "\r\n");
    for (int i = 0; i < 8; i++)
        turn();
    return got(to);
}

#define ASK(commands, replies) assert_string_equal(ask(fd, commands), replies)

static inline void assert_has(const char *text, const char *part)
{
    if (strstr(text, part) == NULL)
        fail_msg("\"%s\" is not in \"%s\"", part, text);
}

static inline const struct activity_command *counts_of(const char *name)
{
    return &fake->clients->activity.commands[command_find(slice_str(name)) - command_at(0)];
}

#endif
