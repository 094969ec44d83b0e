/* The last recovery point of each backup archive, for monitoring. Pure.
 *
 * Each archive is a last-writer-wins register, and a forgotten one leaves a tombstone. The list keeps the entries with the highest
 * versions. So merges commute, and a tombstone that is dropped cannot be replaced by the older entry that it has deleted. */
#ifndef CLOCKWISE_CORE_MEMBER_ARCHIVE_LIST_H
#define CLOCKWISE_CORE_MEMBER_ARCHIVE_LIST_H

#include "base/slice.h"

#define ARCHIVE_LIST_ENTRIES 16
#define ARCHIVE_LIST_NAME    128 /* bytes, with the final 0 */

struct archive_list_entry {
    char name[ARCHIVE_LIST_NAME];
    uint64_t version;
    uint64_t point_ms;    /* wall time; 0: a tombstone */
    uint64_t interval_ms; /* between points; 0: unknown */
};

/* All zero is empty. */
struct archive_list {
    uint32_t count;
    struct archive_list_entry entries[ARCHIVE_LIST_ENTRIES]; /* sorted by name */
};

/* False if the name is empty, too long, or not printable ASCII. */
bool archive_list_set_name(struct archive_list_entry *entry, struct slice name);

/* NULL if the archive is unknown or forgotten. */
const struct archive_list_entry *archive_list_find(const struct archive_list *list,
                                                   const char *name);

/* The version for a local change. */
uint64_t archive_list_next_version(const struct archive_list *list, uint64_t wall_ms);

/* Returns whether the list has changed. */
bool archive_list_merge(struct archive_list *list, const struct archive_list_entry *entry);

uint64_t archive_list_age_ms(const struct archive_list_entry *entry, uint64_t wall_ms);
bool archive_list_is_overdue(const struct archive_list_entry *entry, uint64_t wall_ms);

#endif
