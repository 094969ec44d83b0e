/* A set of groups, and its name in a sentence. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_GROUP_MASK_H
#define CLOCKWISE_GOSSIPD_HEALTH_GROUP_MASK_H

#include "core/linearizable/group/group_place.h"

#define GROUP_MASK_TEXT 448

/* All zero: empty. */
struct group_mask {
    uint32_t count;
    uint32_t databases; /* a bit for each that has a group in the set */
    uint8_t bits[GROUP_NUMBERS / 8];
};

static inline bool group_mask_has(const struct group_mask *m, struct group_id group)
{
    return (m->bits[group.number / 8] >> group.number % 8 & 1) != 0;
}

static inline void group_mask_add(struct group_mask *m, struct group_id group)
{
    m->count += !group_mask_has(m, group);
    m->databases |= 1u << group_database(group);
    m->bits[group.number / 8] |= (uint8_t)(1u << group.number % 8);
}

/* "database 1", "shard 3 of database 1", "all 4 shards of database 1 and databases 2-15". The subject is plural if
 * m->count > 1. Long lists are summarised. Returns `out`. */
const char *group_mask_text(const struct group_mask *m, const struct ring_view *view,
                            char out[GROUP_MASK_TEXT]);

#endif
