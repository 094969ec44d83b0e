/* The execution time of commands. See command_clock.h. */
#include "workers/client/command_clock.h"

#include "base/clock.h"
#include "base/number.h"
#include "workers/client/call.h"

/* A sample stands for at most this share of its command's calls so far, and for at most so many. */
#define SAMPLE_SHARE 16
#define UNTIMED_MOST 250

/* With a lower slowlog-log-slower-than, any call may be slow, so all are timed. */
#define SAMPLING_FROM_US 1000

/* Would a long call be noticed without the clock? */
static bool may_be_sampled(const struct command *c)
{
    return (c->first > 0 || c->flags & (CMD_DATA | CMD_SCRIPT | CMD_ENDS_MULTI | CMD_FAST)) &&
           !(c->flags & (CMD_KEYSPACE | CMD_PUBLISHES));
}

static int32_t calls_until_sample(const struct call *call, uint64_t calls)
{
    int64_t slow_us = call->clients->activity.slow_us;

    if (!may_be_sampled(call->command) || (slow_us >= 0 && slow_us < SAMPLING_FROM_US))
        return 0;
    return (int32_t)min_u64(calls / SAMPLE_SHARE, UNTIMED_MOST);
}

static bool is_in_handler(const struct clients *c, const struct pending *p)
{
    return c->run.started_ns != 0 && p->run.started_ns == c->run.started_ns;
}

/* The handler of a command of many keys runs several times. Any other may have been its own coordinator, whose time it then has already. */
static uint64_t time_with_handler(const struct pending *p)
{
    uint64_t ns = clock_mono_ns() - p->run.started_ns;

    return p->finish != NULL ? p->executed_ns + ns : max_u64(p->executed_ns, ns);
}

enum call_result command_clock_run(struct call *call, command_fn *execute)
{
    struct clients *c = call->clients;
    struct activity_command *counts = &c->activity.commands[command_line(call->command)];
    struct handler_run outer = c->run;

    c->run = (struct handler_run){clock_mono_ns(), counts->untimed < 0};
    if (c->run.is_sample)
        counts->untimed = calls_until_sample(call, counts->calls);
    if (call->conn->gather != NULL)
        call->conn->gather->run.started_ns = c->run.started_ns;
    enum call_result result = execute(call);
    struct pending *p = call->conn->tail;

    if (p != NULL && !p->ready && is_in_handler(c, p))
        p->executed_ns = time_with_handler(p);
    c->run = outer;
    return result;
}

void command_clock_answer_long(struct pending *p, uint32_t part, const struct coord_reply *answer,
                               struct resp_out *out)
{
    bool timed = !is_in_handler(p->conn->clients, p);
    uint64_t started_ns = clock_mono_ns();

    p->answer(p, part, answer, out);
    if (timed)
        p->executed_ns += clock_mono_ns() - started_ns;
}

/* The read of a small collection can be long too, such as HRANDFIELD with a large negative count. */
static bool may_finish_slowly(const struct pending *p)
{
    return resp_len(&p->parts) >= DATA_TIMING_LONG_BYTES ||
           (command_at(p->command)->flags & (CMD_MERGEABLE | CMD_FAST)) == CMD_MERGEABLE;
}

void command_clock_finish(struct pending *p, struct resp_out *out)
{
    bool measured = command_clock_has_measured(p);
    bool timed = (measured || may_finish_slowly(p)) && !is_in_handler(p->conn->clients, p);
    uint64_t started_ns = timed ? clock_mono_ns() : 0;

    (p->failed && p->needs_all ? call_finish_error : p->finish)(p, out);
    uint64_t ns = timed ? clock_mono_ns() - started_ns : 0;

    if (measured || ns >= DATA_TIMING_LONG_NS)
        p->executed_ns += ns;
}

/* A key scan of the available database runs in slices on all workers. Its latency keeps it in the slow log. */
static bool has_only_latency(const struct pending *p)
{
    return p->finish != NULL && command_at(p->command)->flags & CMD_KEYSPACE;
}

uint64_t command_clock_stop(struct clients *c, const struct pending *p)
{
    uint64_t ns = is_in_handler(c, p) ? time_with_handler(p) : p->executed_ns;

    if (has_only_latency(p))
        ns = max_u64(ns, (c->engine->now_us - p->started_us) * 1000);
    /* Long calls are all measured, so they must not stand for others. */
    if (p->run.is_sample && ns < DATA_TIMING_LONG_NS)
        c->activity.commands[p->command].sample_ns = (uint32_t)ns;
    return ns;
}
