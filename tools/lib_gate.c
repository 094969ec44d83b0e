/* The tools' side of CW.IMPORT GATE and CW.RESTORE GATE. */
#include "tools/lib_gate.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/text.h"

#include <stdio.h>
#include <unistd.h>

#define PATIENCE_US 30000000
#define POLL_US     10000

static int judge(const struct reply *reply, uint64_t *number)
{
    /* The last three are the replies of earlier releases. */
    if (slice_is_word(reply->text, "unsupported") || reply_is_error(reply, "ERR unknown") ||
        reply_is_error(reply, "ERR syntax error") || reply_is_error(reply, "ERR database 0 is"))
        return -ERR_VERSION;
    if (reply_is_error(reply, "NOPERM"))
        return -ERR_DENIED;
    if (slice_is_word(reply->text, "opening"))
        *number = 1;
    if (slice_is_word(reply->text, "wait") || slice_is_word(reply->text, "opening") ||
        reply_is_error(reply, "ERR gossipd did not answer") || reply_is_error(reply, "LOADING") ||
        reply_is_error(reply, "CLUSTERDOWN"))
        return -ERR_AGAIN;
    if (slice_is_word(reply->text, "open"))
        return -ERR_NOTFOUND;
    return slice_is_word(reply->text, "ok") || text_parse_u64(reply->text, number) ? 0 : -ERR_INVAL;
}

int gate_call(struct pipeline *p, const struct gate_request *gate, const char *action,
              uint64_t *number)
{
    const struct reply *reply;
    uint64_t since_us = clock_mono_us(), answer = 0;
    int rc;

    for (;; usleep(POLL_US)) {
        pipeline_begin(p, 5);
        pipeline_text(p, gate->command);
        pipeline_text(p, "GATE");
        pipeline_text(p, action);
        pipeline_number(p, (int64_t)gate->token);
        pipeline_number(p, gate->databases);
        if ((rc = pipeline_read(p, &reply)) != 0)
            return rc;
        if ((rc = judge(reply, &answer)) != -ERR_AGAIN || clock_mono_us() - since_us > PATIENCE_US)
            break;
    }
    if (number != NULL)
        *number = answer;
    if (reply->type == REPLY_ERROR)
        snprintf(p->client.why, sizeof p->client.why, "%.*s", (int)reply->text.len,
                 (const char *)reply->text.data);
    else if (rc == -ERR_AGAIN)
        snprintf(p->client.why, sizeof p->client.why,
                 "a member does not answer: run clockwise health");
    return rc;
}
