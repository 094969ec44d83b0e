/* A set of glob patterns that finds those which match a key without trying them all. Each pattern is filed under
 * one of its literal parts. A key costs one lookup per length of such parts, or one per position for parts that
 * are neither a prefix nor a suffix. Only patterns without any literal are tried for every key. */
#ifndef CLOCKWISE_CORE_WAITERS_GROUP_PATTERNS_H
#define CLOCKWISE_CORE_WAITERS_GROUP_PATTERNS_H

#include "base/buf.h"
#include "base/slice.h"

struct group_pattern;

/* All zero is empty. */
struct group_patterns {
    struct group_pattern **buckets;
    struct buf shapes; /* the places and lengths of the literals in use */
    uint32_t count;
};

/* Add a copy of the text. NULL without memory. */
struct group_pattern *group_patterns_add(struct group_patterns *all, struct slice text,
                                         void *owner);

/* Removing the last pattern frees all memory. */
void group_patterns_remove(struct group_patterns *all, struct group_pattern *pattern);

/* Call `found` for the owner of each matching pattern, possibly more than once. It must not change the set.
 * *steps is the work that is left. Returns false, with an incomplete result, if that does not suffice. */
bool group_patterns_match(const struct group_patterns *all, struct slice key, size_t *steps,
                          void (*found)(void *context, void *owner), void *context);

#endif
