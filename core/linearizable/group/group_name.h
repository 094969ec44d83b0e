/* What logs and errors call a group. Pure. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_NAME_H
#define CLOCKWISE_CORE_GROUP_GROUP_NAME_H

#include "core/linearizable/group/group_place.h"

struct group_name {
    char text[32];
};

/* Append a word and a number below 1000. */
static inline char *group_name_add(char *at, const char *word, uint32_t number)
{
    while (*word != 0)
        *at++ = *word++;
    for (uint32_t unit = 100; unit > 0; unit /= 10)
        if (number >= unit || unit == 1)
            *at++ = (char)('0' + number / unit % 10);
    return at;
}

/* "database 1 shard 3". Shard 0 may be the whole database, and is "database 1". */
static inline struct group_name group_name(struct group_id group)
{
    struct group_name name = {{0}};
    char *end = group_name_add(name.text, "database ", group_database(group));

    if (group_shard(group) > 0)
        group_name_add(end, " shard ", group_shard(group));
    return name;
}

#endif
