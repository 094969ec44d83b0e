/* The last recovery point of each backup archive, for monitoring. Pure.
 *
 * Each archive is a last-writer-wins register, and a forgotten one leaves a tombstone. The list keeps the entries with the highest
 * versions. So merges commute, and a tombstone that is dropped cannot be replaced by the older entry that it has deleted. */
#ifndef CLOCKWISE_CORE_MEMBER_ARCHIVE_LIST_H
#define CLOCKWISE_CORE_MEMBER_ARCHIVE_LIST_H

#include "base/slice.h"
#include "core/limits.h"

#define ARCHIVE_LIST_ENTRIES 16
#define ARCHIVE_LIST_NAME    128 /* bytes, with the final 0 */

/* What the writer has reported last. The numbers are on the wire and on disk. */
enum archive_list_state {
    ARCHIVE_LIST_RUNNING,
    ARCHIVE_LIST_PARTIAL, /* database 0 may lack the writes of absent nodes */
    ARCHIVE_LIST_FAILED,
    ARCHIVE_LIST_FOREIGN, /* the archive belongs to another cluster */
    ARCHIVE_LIST_STATES
};

struct archive_list_entry {
    char name[ARCHIVE_LIST_NAME];
    uint64_t version;
    uint64_t point_ms;    /* wall time; 0: there is no point */
    uint64_t interval_ms; /* between points; 0: unknown */
    uint64_t missing_ms;  /* since when the archive lacks a database or any point, or 0 */
    uint64_t times_ms[LIMIT_DATABASES]; /* of each database in the last point; 0: it is missing */
    uint8_t databases;                  /* 0: their times are unknown */
    uint8_t state;
};

/* All zero is empty. */
struct archive_list {
    uint32_t count;
    struct archive_list_entry entries[ARCHIVE_LIST_ENTRIES]; /* sorted by name */
};

static inline bool archive_list_is_tombstone(const struct archive_list_entry *entry)
{
    return entry->point_ms == 0 && entry->missing_ms == 0;
}

/* False if the name is empty, too long, or not printable ASCII. */
bool archive_list_set_name(struct archive_list_entry *entry, struct slice name);

/* NULL if the archive is unknown or forgotten. */
const struct archive_list_entry *archive_list_find(const struct archive_list *list,
                                                   const char *name);

/* The version for a local change. */
uint64_t archive_list_next_version(const struct archive_list *list, uint64_t wall_ms);

/* Returns whether the list has changed. */
bool archive_list_merge(struct archive_list *list, const struct archive_list_entry *entry);

/* For how long a database has had no point. */
uint64_t archive_list_database_age_ms(const struct archive_list_entry *entry, uint32_t database,
                                      uint64_t wall_ms);

/* The greatest of those. */
uint64_t archive_list_age_ms(const struct archive_list_entry *entry, uint64_t wall_ms);

/* Is a database without the point that it should have by now? */
bool archive_list_is_overdue(const struct archive_list_entry *entry, uint64_t wall_ms);

#endif
