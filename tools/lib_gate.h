/* Closes and opens the databases that a tool fills (docs/internals/import.md#gates). */
#ifndef CLOCKWISE_TOOLS_LIB_GATE_H
#define CLOCKWISE_TOOLS_LIB_GATE_H

#include "tools/lib_pipeline.h"

struct gate_request {
    const char *command; /* CW.IMPORT or CW.RESTORE */
    uint64_t token;
    uint32_t databases; /* a bit for each */
};

/* Sends an action, and repeats it until all members that are up have the result, or for 30 s. p->client.why explains an error:
 *
 *   -ERR_NOTFOUND   the gate is open, after ENTER or RENEW
 *   -ERR_VERSION    the cluster has no gates yet, because its upgrade is unfinished
 *   -ERR_DENIED     the user lacks the permission
 *   -ERR_AGAIN      a member has not confirmed it
 *
 * *number may be NULL. It gets the answer to LAST-ABORT, or 1 if OPEN has found a closed gate. */
int gate_call(struct pipeline *p, const struct gate_request *gate, const char *action,
              uint64_t *number);

#endif
