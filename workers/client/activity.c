/* What a worker remembers of its commands. Runs in workers; pure. */
#include "workers/client/activity.h"

#include "base/check.h"
#include "base/number.h"

#include <ctype.h>
#include <string.h>

void activity_init(struct activity *a)
{
    memset(a, 0, sizeof *a);
    a->slow_us = 10000;
    a->slow_max = 128;
}

void activity_note(struct activity *a, unsigned command, uint64_t latency_us, uint64_t executed_ns)
{
    struct activity_command *c = &a->commands[command];
    unsigned bucket = latency_us <= 1 ? 0 : 64u - (unsigned)__builtin_clzll(latency_us - 1);

    ASSERT(command < ACTIVITY_COMMANDS);
    c->calls++;
    c->executed_ns += executed_ns;
    c->bucket[bucket < ACTIVITY_BUCKETS ? bucket : ACTIVITY_BUCKETS - 1]++;
}

uint32_t activity_slow_count(const struct activity *a)
{
    return (uint32_t)(buf_len(&a->slow) / sizeof(struct activity_slow));
}

struct activity_slow *activity_slow_add(struct activity *a)
{
    const struct activity_slow s = {0};

    ASSERT(a->slow_max > 0);
    if (buf_append(&a->slow, &s, sizeof s) != 0)
        return NULL;
    activity_slow_keep(a, a->slow_max);
    return (struct activity_slow *)(void *)buf_head(&a->slow) + activity_slow_count(a) - 1;
}

void activity_slow_keep(struct activity *a, int64_t most)
{
    size_t bytes = min_u64((uint64_t)most, ACTIVITY_SLOW) * sizeof(struct activity_slow);

    a->slow_max = most;
    if (buf_len(&a->slow) > bytes)
        buf_consume(&a->slow, buf_len(&a->slow) - bytes);
}

void activity_slow_from(struct activity *a, int64_t usec)
{
    a->slow_us = usec;
    for (unsigned i = 0; i < ACTIVITY_COMMANDS; i++)
        a->commands[i].untimed = 0;
}

const struct activity_slow *activity_slow_at(const struct activity *a, uint32_t i)
{
    ASSERT(i < activity_slow_count(a));
    return (const struct activity_slow *)(const void *)buf_head(&a->slow) + activity_slow_count(a) -
           1 - i;
}

void activity_spike(struct activity *a, enum activity_event event, uint64_t wall_ms, uint64_t usec)
{
    struct activity_spikes *s = &a->spikes[event];
    uint64_t ms = usec / 1000, wall_s = wall_ms / 1000;
    uint32_t last = (s->at + ACTIVITY_SPIKES - 1) % ACTIVITY_SPIKES;

    if (a->spike_ms == 0 || ms < a->spike_ms)
        return;
    if (ms > UINT32_MAX)
        ms = UINT32_MAX;
    if (ms > s->max_ms)
        s->max_ms = (uint32_t)ms;
    if (s->count > 0 && s->sample[last].wall_s == wall_s) { /* one sample a second, the worst */
        if (ms > s->sample[last].ms)
            s->sample[last].ms = (uint32_t)ms;
        return;
    }
    s->sample[s->at].wall_s = wall_s;
    s->sample[s->at].ms = (uint32_t)ms;
    s->at = (s->at + 1) % ACTIVITY_SPIKES;
    if (s->count < ACTIVITY_SPIKES)
        s->count++;
}

/* Where errors of a kind are counted, or NULL: there is no more room. */
static struct activity_error *error_of(struct activity_error *list, const char *kind, size_t len)
{
    for (int i = 0; i < ACTIVITY_ERRORS; i++) {
        struct activity_error *e = &list[i];

        if (e->count == 0) {
            memcpy(e->kind, kind, len);
            e->kind[len] = '\0';
        }
        if (strncmp(e->kind, kind, len) == 0 && e->kind[len] == '\0')
            return e;
    }
    return NULL;
}

void activity_errors(struct activity_error list[ACTIVITY_ERRORS], const char *text, uint64_t count)
{
    char kind[ACTIVITY_KIND];
    size_t len = 0;

    /* A script chooses the text, and the kind becomes the name of a field in INFO. */
    for (; len < sizeof kind - 1 && strchr(" \r\n", text[len]) == NULL; len++)
        kind[len] = isgraph((uint8_t)text[len]) && strchr("#:,=", text[len]) == NULL ? text[len]
                                                                                     : (char)'_';
    struct activity_error *e = error_of(list, kind, len);

    if (e == NULL)
        e = error_of(list, "ERR", 3);
    if (e != NULL)
        e->count += count;
}

void activity_reset_commands(struct activity *a)
{
    memset(a->commands, 0, sizeof a->commands);
    memset(a->errors, 0, sizeof a->errors);
}

void activity_reset_slow(struct activity *a)
{
    buf_free(&a->slow);
}

const char *activity_event_name(enum activity_event event)
{
    return event == ACTIVITY_EVENT_COMMAND ? "command" : "event-loop";
}
