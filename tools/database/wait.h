/* Waiting for a long operation of the cluster, with lines of progress. The functions return an exit status or WAIT_AGAIN.
 * They have printed the reason for a failure. */
#ifndef CLOCKWISE_TOOLS_DATABASE_WAIT_H
#define CLOCKWISE_TOOLS_DATABASE_WAIT_H

#include "tools/database/node.h"

#define WAIT_POLL_MS    200
#define WAIT_STATE_TEXT 512
#define WAIT_STATES     8 /* a state is new if it is none of so many recent ones */

enum { WAIT_AGAIN = -1 };

struct wait {
    const struct resp_client_conf *node;
    const char *lacks;                         /* as for node_check() */
    char states[WAIT_STATES][WAIT_STATE_TEXT]; /* a ring of what it has waited for */
    uint32_t state_count, printed_count;
    uint64_t progress_us, next_line_us;
};

void wait_begin(struct wait *w, const struct resp_client_conf *node, const char *lacks);

/* Like node_check(), but an error that may pass is noted as the state. */
int wait_judge(struct wait *w, const struct pipeline *p, int rc, const struct reply *reply);

/* Count this moment as progress. */
void wait_renew(struct wait *w);

/* The caller shows the progress itself for now, so the last state is not printed any more. */
void wait_hush(struct wait *w);

/* Has there been no progress for a minute? */
bool wait_is_stalled(const struct wait *w);

/* Show the progress, and pause until `work` has news, if that is not NULL. It fails if the wait is stalled. */
int wait_pause(struct wait *w, struct pipeline *work);

#endif
