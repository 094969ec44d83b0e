/* The rows of a replica that may be damaged: the sound rows of its file, under the entries of its log. It changes no file. All
 * functions block. Memory holds the unflushed rows, and what is left of damaged head rows. */
#ifndef CLOCKWISE_STORE_OFFLINE_OFFLINE_ROWS_H
#define CLOCKWISE_STORE_OFFLINE_OFFLINE_ROWS_H

#include "core/linearizable/data/data_row.h"
#include "store/group/disk_rows.h"
#include "store/offline/offline_damage.h"
#include "store/offline/offline_log.h"

struct offline_rows {
    bool file_damaged;
    uint64_t applied, complete; /* as in struct disk_progress */
    bool lost_entries;          /* after `applied` */
    struct buf gaps;     /* pairs of strings: the first and last key of rows that may be missing */
    struct buf remains;  /* likewise: the unverified key and value of such head rows */
    struct hashmap torn; /* by generation: the values that lost entries may have changed */

    struct lmdb_ruin ruin;
    struct lmdb_salvage *file; /* NULL: the log has all rows */
    struct disk_rows *logged;
    struct group_store_stats stats;
    uint64_t torn_up_to; /* the last generation that a lost entry can have known */
    int error;
};

/* Verify the file. -ERR_CORRUPT: nothing can be salvaged. Close it in either case. */
int offline_rows_open(struct offline_rows *r, const char *dir, const struct offline_log *log);
void offline_rows_close(struct offline_rows *r);

/* Once, before the functions below. */
int offline_rows_apply(struct offline_rows *r, struct offline_log *log);

/* Pass all rows in key order. */
int offline_rows_scan(struct offline_rows *r, lmdb_salvage_fn *each, void *arg);

/* May the file have lost rows with this prefix? */
bool offline_rows_has_gap(const struct offline_rows *r, struct slice prefix);

/* Put a row into the memory table, or delete it for NULL. */
int offline_rows_change(struct disk_rows *rows, struct slice key, const struct slice *value);

/* Is this a row of that table, in any epoch? */
static inline bool offline_rows_is_in(struct slice key, enum data_table table)
{
    return key.len >= DATA_TABLE_PREFIX + 8 && key.data[0] == DATA_SPACE_EPOCH &&
           key.data[DATA_TABLE_PREFIX - 1] == table;
}

#endif
