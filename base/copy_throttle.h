/* The one throttle of a node's copies: snapshots, anti-entropy, splits, compactions, backups, restores and imports.
 *
 * They share a token bucket in shared memory, whose rate follows the clients' latency (shm/pace.h). Both ends of a copy
 * charge each step when it is done, and start the next one no earlier than its `due_us`. So the copies take turns.
 * An operator's limit is a second bucket, which belongs to the copy.
 *
 * Any thread may call these functions. They do not block, and read no clock. */
#ifndef CLOCKWISE_BASE_COPY_THROTTLE_H
#define CLOCKWISE_BASE_COPY_THROTTLE_H

#include <stdatomic.h>
#include <stdint.h>

/* No step waits for longer, so no copy starves or runs into a timeout. */
#define COPY_THROTTLE_MAX_WAIT_US 250000u

/* Smaller steps are added up first. So a copy's control messages do not wait behind the rows of others. */
#define COPY_THROTTLE_STEP_BYTES 65536u

#define COPY_THROTTLE_YIELDING_RATE (16u << 20) /* bytes per second */

/* With this LIB-NAME of CLIENT SETINFO, a tool says that its ordinary commands are a copy. */
#define COPY_THROTTLE_LIBRARY "clockwise-copy"

/* The node's part. All zero: no limit. */
struct copy_budget {
    _Atomic uint64_t rate;             /* bytes per second; 0: no limit */
    _Atomic uint64_t bytes;            /* charged so far */
    _Atomic uint64_t empty_ns;         /* as in struct token_bucket */
    _Atomic uint64_t awaited_until_us; /* a copy that somebody waits for is running */
};

/* One copy's part, zeroed at first. */
struct copy_throttle {
    uint64_t due_us; /* by clock_mono_us() */
    uint64_t unpaid_bytes;
};

/* Name the budget of this process's copies. Without one, as in tools and simulators, they never wait. */
void copy_throttle_attach(struct copy_budget *budget);

/* A step has read, written, sent or received so many bytes. Returns t->due_us. */
uint64_t copy_throttle_charge(struct copy_throttle *t, uint64_t bytes, uint64_t now_us);

/* The same for a compaction. Nobody waits for it, so it keeps only COPY_THROTTLE_YIELDING_RATE beside other copies. */
uint64_t copy_throttle_charge_yielding(struct copy_throttle *t, uint64_t bytes, uint64_t now_us);

#endif
