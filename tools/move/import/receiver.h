/* A replica's connection to one primary. A thread writes all that arrives to a spool file, so the primary never waits for the target,
 * and has no reason to drop the connection. The thread connects again after a failure.
 *
 * A spool file has no name. It holds a snapshot, if the primary has sent one, and then the stream of commands. Each snapshot
 * starts a new file. */
#ifndef CLOCKWISE_TOOLS_MOVE_IMPORT_RECEIVER_H
#define CLOCKWISE_TOOLS_MOVE_IMPORT_RECEIVER_H

#include "tools/move/format/source_position.h"
#include "tools/move/server/server.h"

struct receiver_options {
    struct resp_client_conf conf;
    const char *directory; /* for the spool files */
    int wake_fd;           /* an eventfd, which is signalled when the status has changed */
    struct source_position from;

    /* Some database has applied the stream up to here. A primary that has been promoted may lack that part. */
    uint64_t furthest_offset;

    /* Confirm the committed offset instead of 0. The primary then counts the tool for WAIT, and FAILOVER may choose it. */
    bool acknowledges;

    bool resyncs;      /* take a snapshot even if it may lack writes that were received */
    bool knows_branch; /* the first connection does not lead to RECEIVER_BRANCHED */
};

struct spool {
    int fd;              /* -1: none yet */
    uint64_t generation; /* counts the files */
    bool has_snapshot;
    uint64_t snapshot_bytes;
    char id[POSITION_ID_BYTES + 1];
    uint64_t start, end; /* the file has the stream between these offsets */
};

enum receiver_state {
    RECEIVER_CONNECTING, /* `why` has the last failure, if any */
    RECEIVER_SNAPSHOT,   /* it awaits or receives a snapshot */
    RECEIVER_STREAMING,
    RECEIVER_BRANCHED, /* for good: the server has left the stream at `branch`, before the spool's end */
    RECEIVER_DIVERGED, /* for good: the primary may lack writes that it has sent. The spool stays. */
    RECEIVER_FAILED    /* for good; see `why` */
};

struct receiver_status {
    enum receiver_state state;
    char why[RESP_WHY];
    uint64_t snapshot_bytes; /* so far */
    uint64_t branch;
    struct spool spool;
};

struct receiver;

/* NULL without memory or threads. */
struct receiver *receiver_start(const struct receiver_options *options);
void receiver_stop(struct receiver *r);

/* Updates *status, which starts as {.spool.fd = -1}. The caller owns the descriptor, and a new generation replaces it. */
void receiver_poll(struct receiver *r, struct receiver_status *status);

/* The target has committed this spool up to `offset`. The primary learns that only with `acknowledges`. */
void receiver_acknowledge(struct receiver *r, const struct spool *spool, uint64_t offset);

/* Makes the thread connect to another address. */
void receiver_redirect(struct receiver *r, const struct layout_address *address);

#endif
