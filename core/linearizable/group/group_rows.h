/* The rows as a leader sees them: the changes of entries that are not applied yet, over the disk's rows.
 * They are the keyspace in which it executes commands. Nothing here reaches the disk. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_ROWS_H
#define CLOCKWISE_CORE_GROUP_GROUP_ROWS_H

#include "base/buf.h"
#include "base/rand.h"
#include "core/linearizable/data/data_row.h"
#include "core/linearizable/group/group_cache.h"
#include "core/linearizable/group/group_disk.h"

#define GROUP_ROWS_LEVELS 10

struct group_row;
struct group_change;
struct group_chunk;

/* All zero, with `disk` and `seed` set and `rand` seeded, is empty. */
struct group_rows {
    const struct group_disk *disk;
    struct rand rand;
    uint64_t seed;  /* of the hashes of keys */
    uint64_t index; /* of the first entry that new changes can belong to; the caller keeps it */
    size_t bytes;   /* of memory */

    /* The work of one slice, in bytes; a row counts as some more. 0: no limit. */
    size_t slice_bytes;

    struct group_change *oldest, *newest;
    struct group_chunk *first_chunk, *last_chunk; /* their memory */

    struct group_row **buckets; /* a hash index of the changed rows */
    size_t bucket_count, row_count, most_rows;

    /* A skip list of them. It may lack the rows of the changes from `unsorted` on. */
    struct group_row *heads[GROUP_ROWS_LEVELS];
    unsigned levels;
    struct group_change *unsorted;
    size_t unsorted_count;

    struct group_cache cache; /* of the disk's rows that have no change here */

    /* What group_rows_work() has left to do. */
    bool undoing;
    const struct group_change *undo_to;
    uint64_t retired;

    /* The cursor: the next changed row and the next row of the disk. */
    struct group_row *at;
    struct data_row below;
    bool has_below;

    /* No row exists from the first key up to the second. This makes repeated seeks over a run of deleted
     * rows cheap. Empty if hole_end.len is 0. */
    struct data_row_key hole_start, hole_end;
};

/* As the callbacks of struct data_keyspace. */
int group_rows_get(struct group_rows *rows, struct slice key, struct slice *value);
int group_rows_put(struct group_rows *rows, struct slice key, struct slice value);
int group_rows_delete(struct group_rows *rows, struct slice key);
int group_rows_seek(struct group_rows *rows, struct slice key, struct data_row *row);
int group_rows_next(struct group_rows *rows, struct data_row *row);

/* A savepoint is the newest change, or NULL. It is valid until group_rows_retire(). */
static inline const struct group_change *group_rows_savepoint(const struct group_rows *rows)
{
    return rows->newest;
}

/* Undo the changes after a savepoint, all at once. */
void group_rows_undo(struct group_rows *rows, const struct group_change *savepoint);

/* The same, but only one slice now. The rows cannot be read or changed until the rest is done. */
void group_rows_start_undo(struct group_rows *rows, const struct group_change *savepoint);

/* The disk is about to get changes from another leader. Start to undo all, and forget its rows. */
void group_rows_step_down(struct group_rows *rows);

/* Give the changes after the savepoint *logged to the entry with this index, append them as effects, and
 * advance *logged. A change is left out if a later one replaces it. With `sliced` it stops after one
 * slice. 0 or -ERR_NOMEM. */
int group_rows_log(struct group_rows *rows, const struct group_change **logged, uint64_t index,
                   bool sliced, struct buf *effects);

/* Forget the changes of entries up to this index, which the disk has applied. It does one slice of that,
 * or of an undo that has been started. */
void group_rows_retire(struct group_rows *rows, uint64_t index);

/* Is a part of an undo or a retirement left? group_rows_work() does the next slice. */
bool group_rows_busy(const struct group_rows *rows);
void group_rows_work(struct group_rows *rows);

/* Drop all changes at once, and free the memory. The rows stay usable. */
void group_rows_free(struct group_rows *rows);

#endif
