/* Merges the entries of backup archives. See archive_list.h. */
#include "core/member/archive_list.h"

#include "base/number.h"

/* A failover, or a restart of the tool, delays a point by less than this. */
#define GRACE_MS        60000
#define GRACE_INTERVALS 2

bool archive_list_set_name(struct archive_list_entry *entry, struct slice name)
{
    if (name.len == 0 || name.len >= sizeof entry->name)
        return false;
    for (size_t i = 0; i < name.len; i++)
        if (name.data[i] < ' ' || name.data[i] > '~')
            return false;
    memset(entry->name, 0, sizeof entry->name);
    memcpy(entry->name, name.data, name.len);
    return true;
}

/* list->count if there is no such entry. */
static uint32_t index_of(const struct archive_list *list, const char *name)
{
    uint32_t i = 0;

    while (i < list->count && strcmp(list->entries[i].name, name) != 0)
        i++;
    return i;
}

const struct archive_list_entry *archive_list_find(const struct archive_list *list,
                                                   const char *name)
{
    uint32_t i = index_of(list, name);

    return i < list->count && !archive_list_is_tombstone(&list->entries[i]) ? &list->entries[i]
                                                                            : NULL;
}

uint64_t archive_list_next_version(const struct archive_list *list, uint64_t wall_ms)
{
    uint64_t version = wall_ms;

    for (uint32_t i = 0; i < list->count; i++)
        version = max_u64(version, list->entries[i].version + 1);
    return version;
}

static bool is_newer(const struct archive_list_entry *a, const struct archive_list_entry *b)
{
    if (a->version != b->version)
        return a->version > b->version;
    if (a->point_ms != b->point_ms)
        return a->point_ms > b->point_ms;
    if (a->interval_ms != b->interval_ms)
        return a->interval_ms > b->interval_ms;
    if (a->missing_ms != b->missing_ms)
        return a->missing_ms > b->missing_ms;
    if (a->state != b->state)
        return a->state > b->state;
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        if (a->times_ms[database] != b->times_ms[database])
            return a->times_ms[database] > b->times_ms[database];
    return strcmp(a->name, b->name) > 0;
}

static uint32_t index_of_oldest(const struct archive_list *list)
{
    uint32_t oldest = 0;

    for (uint32_t i = 1; i < list->count; i++)
        if (is_newer(&list->entries[oldest], &list->entries[i]))
            oldest = i;
    return oldest;
}

bool archive_list_merge(struct archive_list *list, const struct archive_list_entry *entry)
{
    struct archive_list_entry *all = list->entries;
    uint32_t i = index_of(list, entry->name);

    if (i == ARCHIVE_LIST_ENTRIES)
        i = index_of_oldest(list);
    if (i < list->count) {
        if (!is_newer(entry, &all[i]))
            return false;
        list->count--;
        memmove(all + i, all + i + 1, (list->count - i) * sizeof *all);
    }
    for (i = list->count++; i > 0 && strcmp(all[i - 1].name, entry->name) > 0; i--)
        all[i] = all[i - 1];
    all[i] = *entry;
    return true;
}

uint64_t archive_list_database_age_ms(const struct archive_list_entry *entry, uint32_t database,
                                      uint64_t wall_ms)
{
    uint64_t time_ms = database < entry->databases ? entry->times_ms[database] : entry->point_ms;

    return wall_ms - min_u64(wall_ms, time_ms != 0 ? time_ms : entry->missing_ms);
}

uint64_t archive_list_age_ms(const struct archive_list_entry *entry, uint64_t wall_ms)
{
    uint64_t age_ms = entry->missing_ms != 0 ? wall_ms - min_u64(wall_ms, entry->missing_ms) : 0;

    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        age_ms = max_u64(age_ms, archive_list_database_age_ms(entry, database, wall_ms));
    return age_ms;
}

bool archive_list_is_overdue(const struct archive_list_entry *entry, uint64_t wall_ms)
{
    uint64_t age_ms = archive_list_age_ms(entry, wall_ms);

    /* Without an interval, only the writer can say that a point was due. */
    if (entry->state == ARCHIVE_LIST_FOREIGN ||
        (entry->state == ARCHIVE_LIST_FAILED && entry->interval_ms == 0))
        return true;
    return entry->interval_ms != 0 && age_ms > GRACE_MS &&
           (age_ms - GRACE_MS) / GRACE_INTERVALS >= entry->interval_ms;
}
