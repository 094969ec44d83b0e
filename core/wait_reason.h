/* Why work on database 0 cannot go on yet. A function returns the reason in place of an error, and can be repeated. Its caller keeps
 * the request (core/available/coord/coord_cold.h), which runs again after the event that is named here. */
#ifndef CLOCKWISE_CORE_WAIT_REASON_H
#define CLOCKWISE_CORE_WAIT_REASON_H

#include "base/err.h"

enum wait_reason {
    WAIT_PULL = -1000,     /* the key's pages arrive from another replica */
    WAIT_REWRITE,          /* the key's edits are applied, or its siblings are joined */
    WAIT_LONG_UPDATE,      /* another request's long update of the key ends */
    WAIT_OWN_COMMAND,      /* this request's long command ends */
    WAIT_EARLIER_WRITE,    /* the write before it stops waiting */
    WAIT_DISK = -ERR_COLD, /* the host has fetched what a load has missed */
    WAIT_RETRY = -ERR_BUSY /* a short timer; a caller may also refuse the request instead */
};

/* Does a job of core/available/large end this wait? */
static inline bool wait_is_for_job(int rc)
{
    return rc <= WAIT_OWN_COMMAND;
}

static inline bool wait_is_needed(int rc)
{
    return rc == WAIT_DISK || rc <= WAIT_EARLIER_WRITE;
}

#endif
