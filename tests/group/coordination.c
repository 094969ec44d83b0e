/* Sends the commands of locks.c, changes.c and streams.c, and runs those clients. */
#define RANDOM_STREAM RANDOM_CLIENTS
#include "tests/group/coordination.h"

#include "base/number.h"
#include "core/linearizable/data/data_wait.h"
#include "core/linearizable/dispatch/group_dispatch.h"

#include <stdarg.h>
#include <stdio.h>

#define REQUESTS    (1u << 15)
#define PROGRESS_MS 20000
#define QUIET_MS    (4 * ELECTION_MS)

static struct request requests[REQUESTS];
static uint32_t request_count;

#define FOR_REQUESTS(r) for (struct request *r = requests; r < requests + request_count; r++)

int64_t reply_number(struct slice *rest)
{
    const uint8_t *end = rest->len > 0 ? memchr(rest->data, '\r', rest->len) : NULL;
    int64_t number;

    if (end == NULL ||
        !number_parse_int64(slice_of(rest->data + 1, (size_t)(end - rest->data) - 1), &number))
        world_fail("protocol: a malformed reply: %s", history_printable(*rest));
    *rest = slice_of(end + 2, rest->len - (size_t)(end + 2 - rest->data));
    return number;
}

struct slice reply_string(struct slice *rest)
{
    int64_t len = reply_number(rest);

    if (len < 0)
        return slice_of(NULL, 0);
    struct slice string = slice_of(rest->data, (size_t)len);

    *rest = slice_of(rest->data + len + 2, rest->len - (size_t)len - 2);
    return string;
}

static void encode(struct buf *out, const char *line, bool tagged)
{
    struct buf readable = {0};
    struct slice argv[12];
    uint32_t argc = 0;

    for (const char *at = line; *at != '\0'; at += *at == ' ') {
        argv[argc] = slice_of(at, strcspn(at, " "));
        at += argv[argc++].len;
        /* What a worker inserts for a user who may read all keys. */
        if (argc == 1 && slice_equal(argv[0], slice_str("CW.CHANGES"))) {
            ASSERT(buf_append_string(&readable, slice_str("*")) == 0);
            argv[argc++] = slice_of(buf_head(&readable), buf_len(&readable));
        }
    }
    ASSERT(data_request_begin(out, DATA_REQUEST_COMMAND, 2, 0) == 0 &&
           data_request_add_command(out, argc, argv) == 0);
    if (tagged)
        ASSERT(buf_append(out, (uint8_t[OP_TAG_BYTES]){0}, OP_TAG_BYTES) == 0);
    buf_free(&readable);
}

static struct request *submit(const struct request *fields, uint32_t flags, const char *line)
{
    struct worker *w = fields->worker != NULL ? fields->worker : world_any_worker();
    struct group_pipeline pipeline = {0};
    struct buf bytes = {0};

    if (w->set == NULL || w->frozen_until_ms > world.now_ms || w->node == world.excused ||
        !rings_has(w->node))
        return NULL;
    ASSERT(request_count < REQUESTS);
    world.starving = false;
    encode(&bytes, line, !(flags & GROUP_BLOCKS));
    worker_enter(w);
    struct request *r = NULL;

    if (group_set_submit(w->set, group_of(COORDINATION_GROUP), &pipeline,
                         COORDINATION_TOKEN | request_count, flags,
                         slice_of(buf_head(&bytes), buf_len(&bytes))) == 0) {
        LOG("%d.%u submits &%u: %s", w->node->number, w->index, request_count, line);
        r = &requests[request_count++];
        *r = *fields;
        r->worker = w;
        r->sent_ms = world.now_ms;
        r->waiter = pipeline.waiter;
        r->era = world.era[COORDINATION_GROUP];
        r->pending = true;
        r->blocks = flags & GROUP_BLOCKS;
    }
    buf_free(&bytes);
    /* The caller completes *r before the worker's turn can answer it. */
    worker_leave_for_later(w);
    return r;
}

#define FORMAT(line, format)                                                                       \
    char line[128];                                                                                \
    va_list arguments;                                                                             \
    va_start(arguments, format);                                                                   \
    vsnprintf(line, sizeof(line), format, arguments);                                              \
    va_end(arguments)

struct request *coordination_send(void (*done)(struct request *r), void *owner, uint32_t flags,
                                  const char *format, ...)
{
    FORMAT(line, format);
    return submit(&(struct request){.done = done, .owner = owner}, flags, line);
}

struct request *coordination_send_through(struct worker *w, void (*done)(struct request *r),
                                          uint32_t flags, const char *format, ...)
{
    FORMAT(line, format);
    return submit(&(struct request){.worker = w, .done = done}, flags, line);
}

static bool only_waiters_left(void)
{
    FOR_REQUESTS (r)
        if (r->pending && (!r->waits || r->cancelled))
            return false;
    return true;
}

static void await_replies(void)
{
    if (!world_run_until(only_waiters_left, PROGRESS_MS))
        world_fail("progress: a command of a lease, a lock or the change stream gets no answer");
}

struct request *coordination_request(uint32_t flags, const char *format, ...)
{
    FORMAT(line, format);
    for (int tries = 0; tries < 1000; tries++) {
        struct request *r = submit(&(struct request){0}, flags, line);

        await_replies();
        if (r != NULL && (r->pending || r->reply.len > 0))
            return r;
    }
    world_fail("progress: %s fails again and again", line);
}

void coordination_cancel(struct request *r)
{
    if (!is_pending(r) || !r->blocks || r->worker->frozen_until_ms > world.now_ms)
        return;
    LOG("%d.%u cancels &%ld", r->worker->node->number, r->worker->index, r - requests);
    r->cancelled = true;
    worker_enter(r->worker);
    group_dispatch_cancel(r->worker->set, group_of(COORDINATION_GROUP), r->waiter);
    worker_leave(r->worker);
}

static void end(struct request *r, struct slice reply)
{
    r->pending = false;
    r->ended_ms = world.now_ms;
    r->reply = history_save(reply, slice_of(NULL, 0));
    if (r->done != NULL)
        r->done(r);
}

void coordination_reply(struct worker *w, uint64_t token, int status, struct slice reply)
{
    struct request *r = &requests[token & ~COORDINATION_TOKEN];

    LOG("%d.%u answers &%ld: %d %s", w->node->number, w->index, r - requests, status,
        history_printable(reply));
    if (!r->pending || r->worker != w || (status == GROUP_WAITS && r->waits))
        world_fail("protocol: &%ld gets a reply that it does not wait for", r - requests);
    if (status != GROUP_WAITS) {
        end(r, status == 0 ? reply : slice_of(NULL, 0));
        return;
    }
    r->waits = true;
    r->waits_ms = world.now_ms;
}

void coordination_disconnect(const struct worker *w)
{
    FOR_REQUESTS (r)
        if (r->pending && r->worker == w)
            end(r, slice_of(NULL, 0));
}

void coordination_step(void)
{
    if (!world.coordinating)
        return;
    world_schedule(EVENT_COORDINATION, NULL, 1 + below(world.profile.client_ms / 2), 0);
    (chance(70) ? locks_step : changes_step)();
    if (world.profile.stream_clients && world.chaos)
        streams_step();
}

void coordination_check(struct node *leader, bool may_kill)
{
    world.coordinating = false;
    await_replies();
    world_run(QUIET_MS);
    locks_check();
    changes_check();
    if (world.profile.stream_clients)
        streams_check();
    FOR_REQUESTS (r)
        coordination_cancel(r);
    await_replies();
    if (world.dc_count > 0)
        return; /* the drills take a local network for granted */
    if (world.profile.sessions == 0 && world.profile.stream_clients)
        streams_drill(leader);
    if (world.profile.sessions == 0)
        locks_drill(leader, may_kill);
    progress_await(progress_converged,
                   "the groups have not reached the wanted members after a drill");
    renewals_drill();
}
