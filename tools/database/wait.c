/* Waits for the cluster: see wait.h. */
#include "tools/database/wait.h"

#include "base/clock.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define FIRST_LINE_US 1000000u
#define LINE_US       5000000u  /* between two lines of progress */
#define STALLED_US    60000000u /* it gives up after this long without a new state */

void wait_renew(struct wait *w)
{
    w->progress_us = clock_mono_us();
}

void wait_begin(struct wait *w, const struct resp_client_conf *node, const char *lacks)
{
    *w = (struct wait){
        .node = node, .lacks = lacks, .next_line_us = clock_mono_us() + FIRST_LINE_US};
    wait_renew(w);
}

static const char *state_of(const struct wait *w)
{
    return w->state_count > 0 ? w->states[(w->state_count - 1) % WAIT_STATES] : "no answer yet";
}

static void note_state(struct wait *w, struct slice text)
{
    static const char prefix[] = "ERR TRYAGAIN ";
    size_t skip = text.len >= sizeof prefix && memcmp(text.data, prefix, sizeof prefix - 1) == 0
                      ? sizeof prefix - 1
                      : 0;
    char state[WAIT_STATE_TEXT];

    snprintf(state, sizeof state, "%.*s", (int)(text.len - skip), (const char *)text.data + skip);
    for (uint32_t i = 0; i < WAIT_STATES; i++)
        if (strcmp(w->states[i], state) == 0)
            return;
    memcpy(w->states[w->state_count++ % WAIT_STATES], state, sizeof state);
    wait_renew(w);
}

static bool may_pass(const struct reply *reply)
{
    static const char *const prefixes[] = {"TRYAGAIN", "ERR TRYAGAIN", "CLUSTERDOWN",
                                           "UNKNOWN",  "TIMEOUT",      "ERR gossipd "};

    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++)
        if (reply_is_error(reply, prefixes[i]))
            return true;
    return false;
}

int wait_judge(struct wait *w, const struct pipeline *p, int rc, const struct reply *reply)
{
    if (rc != 0 || !may_pass(reply))
        return node_check(p, w->node, rc, reply, w->lacks);
    note_state(w, reply->text);
    return WAIT_AGAIN;
}

void wait_hush(struct wait *w)
{
    w->printed_count = w->state_count;
}

bool wait_is_stalled(const struct wait *w)
{
    return clock_mono_us() >= w->progress_us + STALLED_US;
}

int wait_pause(struct wait *w, struct pipeline *work)
{
    uint64_t now_us = clock_mono_us();

    if (wait_is_stalled(w)) {
        fprintf(stderr, "clockwise: no progress for %u s: %s; see clockwise health\n",
                STALLED_US / 1000000, state_of(w));
        return STATUS_FAILED;
    }
    if (now_us >= w->next_line_us && w->printed_count != w->state_count) {
        fprintf(stderr, "waiting: %s\n", state_of(w));
        w->printed_count = w->state_count;
        w->next_line_us = now_us + LINE_US;
    }
    if (work != NULL && work->pending > 0)
        pipeline_wait(&work, 1, WAIT_POLL_MS);
    else
        usleep(WAIT_POLL_MS * 1000);
    return WAIT_AGAIN;
}
