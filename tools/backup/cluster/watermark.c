/* Polls the status for the watermarks of database 0. See watermark.h. */
#include "tools/backup/cluster/watermark.h"

#include "base/clock.h"
#include "base/number.h"

#include <ctype.h>
#include <stdio.h>
#include <unistd.h>

#define POLL_US 200000

/* A watermark that stands still varies a little from one status to the next. */
#define JITTER_MS 100

/* The value of the first member with this name and all that follows it, in the output of base/json.h. Empty if there is none. */
static struct slice member_of(struct slice json, const char *name)
{
    char label[32];
    size_t len = (size_t)snprintf(label, sizeof label, "\"%s\": ", name);
    const uint8_t *at = json.len > 0 ? memmem(json.data, json.len, label, len) : NULL;

    return at != NULL ? slice_of(at + len, json.len - (size_t)(at + len - json.data))
                      : slice_str("");
}

static struct slice up_to(struct slice text, char end)
{
    const uint8_t *at = memchr(text.data, end, text.len);

    return slice_of(text.data, at != NULL ? (size_t)(at - text.data) : 0);
}

static uint64_t number_of(struct slice json, const char *name)
{
    struct slice value = member_of(json, name);
    uint64_t number = 0;

    for (size_t i = 0; i < value.len && isdigit(value.data[i]); i++)
        number = 10 * number + (uint64_t)(value.data[i] - '0');
    return number;
}

static bool has_text(struct slice json, const char *name, const char *text)
{
    char quoted[LIMIT_NAME + 2];

    snprintf(quoted, sizeof quoted, "\"%s\"", text);
    return slice_has_prefix(member_of(json, name), slice_str(quoted));
}

/* 0 if it is unknown. */
static uint64_t watermark_of(struct slice status, const char *from, const char *to)
{
    struct slice rest = up_to(member_of(status, "losses"), ']');

    for (struct slice loss; (loss = up_to(rest, '}')).len > 0; slice_skip(&rest, loss.len + 1))
        if (number_of(loss, "db") == 0 && has_text(loss, "from", from) && has_text(loss, "to", to))
            return number_of(loss, "complete_before_ms");
    return 0;
}

bool watermark_await(struct job *job, enum watermark_direction direction, uint64_t timeout_us,
                     uint32_t *confirmed)
{
    uint64_t goal_ms = 0, risen_us = clock_mono_us(), reached_ms[LIMIT_DATACENTERS] = {0};
    uint32_t wanted = ((1u << job->dcs) - 2) & ~job->skipped_dcs;
    const struct reply *status;

    *confirmed = 0;
    while (*confirmed != wanted) {
        if (goal_ms != 0)
            usleep(POLL_US);
        pipeline_command(
            &job->node, 3,
            (struct slice[]){slice_str("CW.CLUSTER"), slice_str("STATUS"), slice_str("JSON")});
        if (!job_receive(job, &job->node, &status))
            return false;
        uint64_t now_ms = number_of(status->text, "losses_at_ms");

        if (now_ms == 0)
            break;
        goal_ms = goal_ms != 0 ? goal_ms : max_u64(now_ms, job->started_ms);
        for (uint32_t dc = 1; dc < job->dcs; dc++) {
            const char *local = job->dc_names[0], *remote = job->dc_names[dc];

            if (!(wanted & ~*confirmed & 1u << dc))
                continue;
            uint64_t ms = direction == WATERMARK_INBOUND
                              ? watermark_of(status->text, remote, local)
                              : watermark_of(status->text, local, remote);

            *confirmed |= (uint32_t)(ms >= goal_ms) << dc;
            if (ms > reached_ms[dc] + JITTER_MS) {
                reached_ms[dc] = ms;
                risen_us = clock_mono_us();
            }
        }
        if (clock_mono_us() - risen_us >= timeout_us)
            break;
    }
    return true;
}
