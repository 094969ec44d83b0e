/* A due time for each group, in a tournament tree. Setting a time and finding the next due group take O(log groups),
 * so a turn visits only the groups that have work. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_SCHEDULE_H
#define CLOCKWISE_CORE_GROUP_GROUP_SCHEDULE_H

#include "base/check.h"

#define GROUP_NEVER UINT64_MAX
#define GROUP_NONE  UINT32_MAX

/* Node i has the earlier time of nodes 2i and 2i + 1. Group g is node `leaves` + g. */
struct group_schedule {
    uint32_t leaves;  /* a power of two */
    uint64_t *due_ms; /* 2 * leaves nodes, all GROUP_NEVER at first; node 0 is unused */
};

static inline uint64_t group_schedule_get(const struct group_schedule *s, uint32_t group)
{
    return s->due_ms[s->leaves + group];
}

static inline uint64_t group_schedule_earliest(const struct group_schedule *s)
{
    return s->due_ms[1];
}

static inline void group_schedule_set(struct group_schedule *s, uint32_t group, uint64_t due_ms)
{
    ASSERT(group < s->leaves);
    for (uint32_t i = s->leaves + group; i > 0 && s->due_ms[i] != due_ms; i /= 2) {
        s->due_ms[i] = due_ms;
        if (s->due_ms[i ^ 1] < due_ms)
            due_ms = s->due_ms[i ^ 1];
    }
}

/* The first group from `from` on that is due at now_ms, or GROUP_NONE. */
static inline uint32_t group_schedule_next(const struct group_schedule *s, uint32_t from,
                                           uint64_t now_ms)
{
    uint32_t i = s->leaves + from;

    if (from >= s->leaves || group_schedule_earliest(s) > now_ms)
        return GROUP_NONE;
    for (; s->due_ms[i] > now_ms; i++)
        if ((i >>= __builtin_ctz(~i)) == 0) /* up to the nearest left child */
            return GROUP_NONE;
    while (i < s->leaves)
        i = 2 * i + (s->due_ms[2 * (uint64_t)i] > now_ms);
    return i - s->leaves;
}

/* The body may change the schedule. */
#define GROUP_FOR_DUE(g, schedule, from, now_ms)                                                   \
    for (uint32_t g = (from); ((g) = group_schedule_next(schedule, g, now_ms)) != GROUP_NONE; (g)++)

#endif
