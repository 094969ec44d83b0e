/* What the checkers have excused. A simulator prints these counts, so that a leniency cannot grow unnoticed. */
#ifndef CLOCKWISE_TESTS_SIM_EXCUSE_H
#define CLOCKWISE_TESTS_SIM_EXCUSE_H

#include <stdbool.h>
#include <stdint.h>

/* The name, what is counted, and why it is excused. */
#define EXCUSES(X)                                                                                 \
    X(LATE_VALUE, "values", "a sibling came from behind the tombstone horizon")                    \
    X(LATE_WRITE, "acknowledged writes", "lost, because no primary had them within hint_age")      \
    X(REMOVED_WRITE, "acknowledged writes", "lost with a force-removed data centre")               \
    X(LATE_REPLY, "replies", "late, because a job of their key made progress")                     \
    X(DISTANCE, "distant writes", "their round trips took more than the default timeout")          \
    X(NO_QUORUM, "failed requests", "no quorum was known to be healthy")                           \
    X(LOST_MESSAGE, "failed requests", "a message was lost meanwhile")                             \
    X(RING_CHANGE, "failed requests", "the key's replicas were changing")                          \
    X(AT_LIMIT, "failed requests", "a queue was full, or the key had too many siblings")           \
    X(FUTURE_HINT, "stalled handoffs", "a stale fallback had stored hints with its clock ahead")   \
    X(EVICTED_REPAIR, "missed read repairs", "the reader had a tiny cache of deltas")              \
    X(NO_PAGES, "blocking reads", "fewer than R replicas could store the pages")                   \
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
