/* Counts and times each command, for INFO and the slow log. See call.h. */
#include "workers/client/call.h"

#include "base/number.h"
#include "workers/client/command_clock.h"
#include "workers/table/command_refused.h"

#include <stdio.h>

static_assert(COMMAND_MOST <= 64 * ACL_COMMAND_WORDS, "users have too few bits for commands");
static_assert(COMMAND_MOST <= ACTIVITY_COMMANDS, "too many commands");
static_assert(ACTIVITY_COMMANDS + COMMAND_REFUSED_MOST <= LIMIT_REFUSAL_KINDS, "too few bits");
static_assert(PENDING_TEXT == ACTIVITY_TEXT, "both hold the beginning of an argument");

static void remember(const struct call *call, struct pending *p)
{
    p->command = (uint16_t)command_line(call->command);
    p->started_us = call->engine->now_us;
    p->run = call->clients->run;
    p->executed_ns = 0;
    p->database = (uint8_t)call->conn->database;
    p->argc = call->argc;
}

static void remember_argument(const struct call *call, struct pending *p)
{
    if (call->argc == 1 || call->command->flags & CMD_SECRET) {
        p->text_len = 0;
        return;
    }
    p->text_len = (uint32_t)call->argv[1].len;
    memcpy(p->text, call->argv[1].data, min_u64(call->argv[1].len, PENDING_TEXT));
}

static void note_slow(struct clients *c, const struct conn *conn, const struct pending *p,
                      uint64_t usec)
{
    struct activity_slow *s = activity_slow_add(&c->activity);

    if (s == NULL)
        return;
    s->id = atomic_fetch_add(c->engine->slow_serial, 1);
    s->wall_s = c->engine->wall_ms / 1000;
    s->usec = usec;
    s->command = p->command;
    s->argc = p->argc;
    s->text_size = (uint16_t)min_u64(p->text_len, PENDING_TEXT);
    s->cut = p->text_len - s->text_size;
    memcpy(s->text, p->text, s->text_size);
    if (conn == NULL)
        return;
    snprintf(s->address, sizeof s->address, "%s", conn->peer);
    snprintf(s->name, sizeof s->name, "%.63s", conn->name);
}

/* The wait of a blocking command says nothing about the database's speed. */
static void note_traffic(struct traffic *t, const struct pending *p, uint64_t usec, bool failed)
{
    bool uses_data = (command_at(p->command)->flags & COMMAND_USES_DATA) != 0;

    if (uses_data || failed)
        traffic_count(t, failed);
    if (uses_data && !p->blocks)
        traffic_time(t, usec);
}

/* Returns the latency, which the loop's clock makes too short for a command that ends in its first turn. `conn` may be NULL. */
__attribute__((noinline)) static uint64_t note_measured(struct clients *c, const struct conn *conn,
                                                        const struct pending *p)
{
    uint64_t executed_ns = command_clock_stop(c, p);
    uint64_t usec = max_u64(c->engine->now_us - p->started_us, executed_ns / 1000);

    activity_note(&c->activity, p->command, usec, executed_ns);
    if (activity_is_slow(&c->activity, executed_ns / 1000))
        note_slow(c, conn, p, executed_ns / 1000);
    return usec;
}

static void note_end(struct conn *conn, const struct pending *p, bool failed)
{
    struct clients *c = conn->clients;
    struct activity *a = &c->activity;
    uint64_t usec = c->engine->now_us - p->started_us;

    if (command_clock_has_measured(p))
        usec = note_measured(c, conn, p);
    else
        activity_note(a, p->command, usec, a->commands[p->command].sample_ns);
    if (failed)
        a->commands[p->command].failed++;
    note_traffic(&c->engine->traffic[p->database], p, usec, failed);
    if (a->spike_ms > 0)
        activity_spike(a, ACTIVITY_EVENT_COMMAND, c->engine->wall_ms, usec);
}

void command_begun(struct call *call, struct pending *p)
{
    call->begun = true;
    remember(call, p);
    remember_argument(call, p);
}

void command_begun_in_place(const struct call *call, struct pending *p)
{
    remember(call, p);
    p->text_len = 0;
    if (command_clock_has_measured(p))
        remember_argument(call, p);
}

void command_ended(struct conn *conn, const struct pending *p, bool failed)
{
    if (!p->step)
        note_end(conn, p, failed);
}

void command_abandoned(struct clients *c, const struct pending *p)
{
    if (!p->step && p->executed_ns >= DATA_TIMING_LONG_NS)
        note_measured(c, NULL, p);
}

void command_ended_at_once(const struct call *call, bool failed)
{
    struct pending now;

    now.blocks = false;
    now.finish = NULL;
    command_begun_in_place(call, &now);
    note_end(call->conn, &now, failed);
}
