/* Visits the members of a large collection as a read would see them, along the pages of its largest tree. A visitor that knows
 * a page's range from an earlier walk can skip it. */
#ifndef CLOCKWISE_TOOLS_BACKUP_SAVE_MEMBER_WALK_H
#define CLOCKWISE_TOOLS_BACKUP_SAVE_MEMBER_WALK_H

#include "tools/backup/save/large_keys.h"

/* The members whose mergeable_hash() lies from `first` to `last`. Ranges are nested, and the wider one comes first. */
struct member_range {
    uint64_t first, last;
    unsigned level;
    uint64_t
        fingerprint; /* with the same `first`, equal ones mean the same members, values and positions */
};

struct member_visitor {
    /* Returns true to skip the range. It is not called for one in which concurrent siblings differ. May be NULL. */
    bool (*knows)(void *arg, const struct member_range *range);
    mergeable_visit_fn *visit;
    void *arg;
};

/* 0; -ERR_CORRUPT: a page is lost, and the key may lose none; -ERR_CLOSED: `visit` or the connection has failed; or another error. */
int member_walk(struct pinned_key *key, const struct member_visitor *visitor);

#endif
