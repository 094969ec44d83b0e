/* What the checkers have excused. A simulator prints these counts, so that a leniency cannot grow unnoticed. */
#ifndef CLOCKWISE_TESTS_SIM_EXCUSE_H
#define CLOCKWISE_TESTS_SIM_EXCUSE_H

#include <stdint.h>

/* The name, what is counted, and why it is excused. */
#define EXCUSES(X)                                                                                 \
    X(REMOVED_WRITE, "acknowledged writes", "lost with a force-removed data centre")               \
    X(FALLBACK_WRITE, "acknowledged writes", "left at a fallback, in a run without anti-entropy")  \
    X(OTHER_ATTEMPT, "drained writes", "the remaining data centres have another attempt")          \
    X(WRONG_CLOCK, "siblings",                                                                     \
      "purged, and stored again by a replica whose watermark a clock had voided")                  \
    X(EARLY_EXPIRY, "early expiries", "a clock was wrong in a write of their key")                 \
    X(PAST_EXPIRY, "early expiries", "a later SET brought an expiry in the past")                  \
    X(PATCHED_WRITE, "missing copies", "the replica has the write's patch")                        \
    X(WATERMARK_CLOCK, "moves of a watermark",                                                     \
      "unchecked, because their node's clock was wrong in that time")                              \
    X(LATE_REPLY, "replies", "late, because a job of their key made progress")                     \
    X(DISTANCE, "distant writes", "their round trips took more than the default timeout")          \
    X(NO_QUORUM, "failed requests", "no quorum was known to be healthy")                           \
    X(LOST_PAGE, "failed requests", "each reachable primary had lost a page of the key")           \
    X(NO_PRIMARY, "failed requests", "only fallbacks were up for a removal or a large collection") \
    X(STALLED_PULL, "failed requests", "a pull of their key had lost a message")                   \
    X(LOST_MESSAGE, "failed requests", "a message about their key was lost meanwhile")             \
    X(RING_CHANGE, "failed requests", "a ring change needed an owner that could not serve")        \
    X(AT_LIMIT, "failed requests", "a queue was full, or the key had too many siblings")           \
    X(FUTURE_HINT, "stalled handoffs", "the data has arrived, but its hint is from a clock ahead") \
    X(UNSYNCED_HINT, "delivered hints", "acknowledged before a sync, and lost in a power cut")     \
    X(STALLED_REPAIR, "read repairs", "a pull of their key had lost a message")                    \
    X(VOIDED_REPAIR, "rounds of reads", "repeated, because a receipt had removed a duplicate")     \
    X(JOINED_BY_QUERY, "rounds of reads", "repeated, because a query had caused a join")           \
    X(DAMAGED_REPAIR, "repairs", "a disk lost the record or a page meanwhile")                     \
    X(NO_PAGES, "blocking reads", "fewer than R replicas could store the pages")                   \
    X(RESUMING_WAITER, "turns of waiters", "skipped while they resumed after a lost message")      \
    X(LOCK_QUEUE, "waits for READONLY clients", "long, while other requests got replies")          \
    X(GROUP_FAILURE, "requests to groups", "they failed during faults")

enum excuse {
#define X(name, counted, reason) EXCUSE_##name,
    EXCUSES(X)
#undef X
        EXCUSE_KINDS
};

struct excuses {
    struct {
        uint64_t cases, excused, seeds;
    } of[EXCUSE_KINDS];
};

/* Those of this process, which runs one seed. */
extern struct excuses excuses_of_seed;

/* Count one case, and return `excused`. */
bool excuse_if(enum excuse kind, bool excused);

void excuse_add_seed(struct excuses *total, const struct excuses *seed);
void excuse_print(const struct excuses *total);

#endif
