/* Names a set of groups: see group_mask.h. Runs in gossipd. */
#include "gossipd/health/group_mask.h"

#include "gossipd/health/admin_group.h"

#include <stdio.h>

#define DATABASES_NAMED 3  /* sharded ones whose shards are listed */
#define NUMBERS_SHOWN   28 /* characters of such a list, after which no further range begins */
#define NUMBERS_TEXT    (NUMBERS_SHOWN + 16)
#define PART_TEXT       88

static bool has_shard(const struct group_mask *m, uint32_t database, uint32_t shard)
{
    return shard < LIMIT_SHARDS && group_mask_has(m, group_of_shard(database, shard));
}

static uint32_t count_shards(const struct group_mask *m, uint32_t database)
{
    uint32_t count = 0;

    for (uint32_t shard = 0; shard < LIMIT_SHARDS; shard++)
        count += has_shard(m, database, shard);
    return count;
}

/* "1-3,7". False if the list is cut. */
static bool list_shards(const struct group_mask *m, uint32_t database, char out[NUMBERS_TEXT])
{
    size_t len = 0;

    out[0] = 0;
    for (uint32_t last = 0; last < LIMIT_SHARDS; last++) {
        uint32_t first = last;

        if (!has_shard(m, database, first))
            continue;
        if (len >= NUMBERS_SHOWN)
            return false;
        while (has_shard(m, database, last + 1))
            last++;
        len += (size_t)snprintf(out + len, NUMBERS_TEXT - len, "%s%u", len > 0 ? "," : "", first);
        if (last > first)
            len += (size_t)snprintf(out + len, NUMBERS_TEXT - len, "-%u", last);
    }
    return true;
}

static void name_shards(const struct group_mask *m, const struct ring_view *view, uint32_t database,
                        char out[PART_TEXT])
{
    uint32_t count = count_shards(m, database);
    char numbers[NUMBERS_TEXT];

    if (count == group_shards(view, database))
        snprintf(out, PART_TEXT, "all %u shards of database %u", count, database);
    else if (list_shards(m, database, numbers))
        snprintf(out, PART_TEXT, "shard%s %s of database %u", count > 1 ? "s" : "", numbers,
                 database);
    else
        snprintf(out, PART_TEXT, "%u shards of database %u (%s,...)", count, database, numbers);
}

const char *group_mask_text(const struct group_mask *m, const struct ring_view *view,
                            char out[GROUP_MASK_TEXT])
{
    char parts[DATABASES_NAMED + 2][PART_TEXT], list[GROUP_LIST_TEXT];
    uint32_t count = 0, unsharded = 0, others = 0, other_shards = 0;
    size_t len = 0;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        if (!(m->databases >> db & 1))
            continue;
        if (group_shards(view, db) == 1) {
            unsharded |= 1u << db;
        } else if (count < DATABASES_NAMED) {
            name_shards(m, view, db, parts[count++]);
        } else {
            others |= 1u << db;
            other_shards += count_shards(m, db);
        }
    }
    if (others != 0)
        snprintf(parts[count++], PART_TEXT, "%u shard%s of %s", other_shards,
                 other_shards > 1 ? "s" : "", admin_group_list(others, list));
    if (unsharded != 0)
        admin_group_list(unsharded, parts[count++]);
    out[0] = 0;
    for (uint32_t i = 0; i < count && len < GROUP_MASK_TEXT; i++) {
        const char *separator = i + 1 == count ? " and " : ", ";

        len += (size_t)snprintf(out + len, GROUP_MASK_TEXT - len, "%s%s", i == 0 ? "" : separator,
                                parts[i]);
    }
    return out;
}
