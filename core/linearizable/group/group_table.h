/* Tables by group. Their due times let an event loop visit only the groups that have work. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_TABLE_H
#define CLOCKWISE_CORE_GROUP_GROUP_TABLE_H

#include "base/check.h"
#include "core/linearizable/group/group_place.h"

#include <stdlib.h>
#include <string.h>

#define GROUP_NEVER UINT64_MAX
#define GROUP_NONE  UINT32_MAX

/* A due time for each group, in any unit. It is a tournament tree, so setting a time and finding the next due group
 * take O(log groups). Node i has the earlier time of nodes 2i and 2i + 1. Group g is node `leaves` + g. */
struct group_schedule {
    uint32_t leaves; /* a power of two, or 0 */
    uint64_t *due;   /* 2 * leaves nodes, all GROUP_NEVER at first; node 0 is unused */
};

static inline uint64_t group_schedule_get(const struct group_schedule *s, struct group_id group)
{
    return s->due[s->leaves + group.number];
}

static inline uint64_t group_schedule_earliest(const struct group_schedule *s)
{
    return s->leaves > 0 ? s->due[1] : GROUP_NEVER;
}

static inline void group_schedule_set(struct group_schedule *s, struct group_id group, uint64_t due)
{
    ASSERT(group.number < s->leaves);
    for (uint32_t i = s->leaves + group.number; i > 0 && s->due[i] != due; i /= 2) {
        s->due[i] = due;
        if (s->due[i ^ 1] < due)
            due = s->due[i ^ 1];
    }
}

/* The number of the first group from `from` on that is due at now, or GROUP_NONE. */
static inline uint32_t group_schedule_next(const struct group_schedule *s, uint32_t from,
                                           uint64_t now)
{
    uint32_t i = s->leaves + from;

    if (from >= s->leaves || group_schedule_earliest(s) > now)
        return GROUP_NONE;
    for (; s->due[i] > now; i++)
        if ((i >>= __builtin_ctz(~i)) == 0) /* up to the nearest left child */
            return GROUP_NONE;
    while (i < s->leaves)
        i = 2 * i + (s->due[2 * (uint64_t)i] > now);
    return i - s->leaves;
}

/* Raise the number of leaves. `due` must have room for them. */
static inline void group_schedule_widen(struct group_schedule *s, uint32_t leaves)
{
    ASSERT(leaves >= 2 * s->leaves);
    for (uint32_t i = 0; i < leaves; i++)
        s->due[leaves + i] = i < s->leaves ? s->due[s->leaves + i] : GROUP_NEVER;
    for (size_t i = leaves - 1; i > 0; i--)
        s->due[i] = s->due[2 * i + (s->due[2 * i + 1] < s->due[2 * i])];
    s->leaves = leaves;
}

/* `from` is a group's number. The body may change the schedule. */
#define GROUP_FOR_DUE(g, schedule, from, now)                                                      \
    for (struct group_id g = {(from)};                                                             \
         ((g).number = group_schedule_next(schedule, (g).number, now)) != GROUP_NONE;              \
         (g).number++)

/* What a host keeps for each group: a row and a due time. The table doubles as groups are added, and its rows never
 * move. All zero is empty. */
struct group_table {
    void **rows;                    /* by number; schedule.leaves of them */
    struct group_schedule schedule; /* only a group with a row may be due */
};

/* NULL if the group has no row. */
static inline void *group_table_get(const struct group_table *t, struct group_id group)
{
    return group.number < t->schedule.leaves ? t->rows[group.number] : NULL;
}

#define GROUP_FOR_ROWS(type, row, t)                                                               \
    for (uint32_t row##_at = 0; row##_at < (t)->schedule.leaves; row##_at++)                       \
        for (type *row = (t)->rows[row##_at]; (row) != NULL; (row) = NULL)

/* One allocation holds the schedule and the pointers to the rows. */
static inline bool group_table_grow(struct group_table *t)
{
    uint32_t leaves = t->rows != NULL ? 2 * t->schedule.leaves : 1;
    uint64_t *due = calloc(leaves, 2 * sizeof *due + sizeof *t->rows);

    ASSERT(leaves <= GROUP_NUMBERS);
    if (due == NULL)
        return false;
    struct group_table grown = {(void **)(due + 2 * (size_t)leaves), {leaves, due}};

    memset(due, 0xff, 2 * sizeof *due * leaves);
    for (struct group_id g = {0}; t->rows != NULL && g.number < t->schedule.leaves; g.number++) {
        grown.rows[g.number] = t->rows[g.number];
        group_schedule_set(&grown.schedule, g, group_schedule_get(&t->schedule, g));
    }
    free(t->schedule.due);
    t->rows = grown.rows;
    t->schedule.leaves = leaves;
    t->schedule.due = due;
    return true;
}

/* The group's row. A new one is all zero, and is not due. NULL without memory. */
static inline void *group_table_add(struct group_table *t, struct group_id group, size_t row_bytes)
{
    while (group.number >= t->schedule.leaves)
        if (!group_table_grow(t))
            return NULL;
    if (t->rows[group.number] == NULL)
        t->rows[group.number] = calloc(1, row_bytes);
    return t->rows[group.number];
}

static inline void group_table_free(struct group_table *t)
{
    GROUP_FOR_ROWS (void, row, t)
        free(row);
    free(t->schedule.due);
    *t = (struct group_table){0};
}

#endif
