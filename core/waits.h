/* What requests wait for. A worker counts its waiting requests at a timer, so the requests themselves pay nothing. Within a node,
 * only the worker at which a request waits counts it. Pure. */
#ifndef CLOCKWISE_CORE_WAITS_H
#define CLOCKWISE_CORE_WAITS_H

#include <stdint.h>

/* The names are released, as JSON fields and as labels of a metric. */
#define WAIT_CAUSE_LIST(X)                                                                         \
    X(QUEUE, "queue") /* its turn at a worker or a leader, or room in a buffer */                  \
    X(LOCK, "lock")   /* of a transaction across shards */                                         \
    X(DISK_READ, "disk_read")                                                                      \
    X(SYNC, "sync")           /* of this node's log */                                             \
    X(REPLICAS, "replicas")   /* their answers, or an election */                                  \
    X(FORWARDED, "forwarded") /* another node, which knows the cause */

enum wait_cause {
#define X(cause, name) WAIT_ON_##cause,
    WAIT_CAUSE_LIST(X)
#undef X
        WAIT_CAUSES
};

/* The requests of one database that wait at one moment. */
struct waits {
    uint64_t on[WAIT_CAUSES];
};

static inline const char *wait_cause_name(enum wait_cause cause)
{
#define X(cause, name) name,
    static const char *const names[WAIT_CAUSES] = { WAIT_CAUSE_LIST(X) };
#undef X

    return names[cause];
}

#endif
