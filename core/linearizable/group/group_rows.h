/* The rows as a leader sees them: the changes of entries that are not applied yet, over the disk's rows.
 * They are the keyspace in which it executes commands. Nothing here reaches the disk. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_ROWS_H
#define CLOCKWISE_CORE_GROUP_GROUP_ROWS_H

#include "base/buf.h"
#include "base/rand.h"
#include "core/linearizable/data/data_row.h"
#include "core/linearizable/group/group_disk.h"
#include "core/linearizable/rows/group_overlay.h"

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

    uint32_t transaction;
    /* The newest entry whose change a get has found in this transaction, but for the state row. UINT64_MAX: one that is not logged. */
    uint64_t seen_index;

    /* The work of one slice, in bytes; a row counts as some more. 0: no limit. */
    size_t slice_bytes;

    struct group_change *oldest, *newest;
    struct group_chunk *first_chunk, *last_chunk; /* their memory */

    struct group_row **buckets; /* a hash index of the changed rows */
    size_t bucket_count, row_count;
    size_t most_rows, removed; /* since the size of the index was last checked */
    struct group_row *spare_rows;
    size_t spare_count;

    /* Their order. Its skip list may lack the rows of the changes from `unsorted` on. */
    struct group_overlay overlay;
    struct group_change *unsorted;
    size_t unsorted_count;
    uint64_t last_epoch; /* no unsorted row has a later one */

    /* What group_rows_work() has left to do. */
    bool undoing;
    const struct group_change *undo_to;
    uint64_t retired;
    uint64_t held_index; /* not 0: nothing is retired before this entry is applied */

    struct group_overlay_cursor cursor;
    struct data_row below; /* at the disk's cursor */
};

/* As the callbacks of struct data_keyspace. */
int group_rows_get(struct group_rows *rows, struct slice key, struct slice *value);
int group_rows_put(struct group_rows *rows, struct slice key, struct slice value);
int group_rows_delete(struct group_rows *rows, struct slice key);
int group_rows_seek_bounded(struct group_rows *rows, struct slice key, struct data_row *row);
int group_rows_next_bounded(struct group_rows *rows, struct data_row *row);

/* Make a bulk effect. DATA_DECLINED if one of its rows has a change of its own, or -ERR_FORMAT, -ERR_NOMEM. */
int group_rows_add_bulk(struct group_rows *rows, const struct data_effect *effect);

/* Moves that never return DATA_DELETED. For the host's own rows, which are few and follow all others. */
int group_rows_seek(struct group_rows *rows, struct slice key, struct data_row *row);
int group_rows_next(struct group_rows *rows, struct data_row *row);

/* As `seen_index`, for the row that the cursor has just found. 0 for a row of the disk. */
uint64_t group_rows_cursor_index(const struct group_rows *rows);

/* The two steps of group_rows_get(). The first reads only the leader's memory, and may return GROUP_ROWS_NOT_CACHED. */
#define GROUP_ROWS_NOT_CACHED 1
int group_rows_get_in_memory(struct group_rows *rows, struct slice key, struct slice *value);
int group_rows_get_stored(struct group_rows *rows, struct slice key, struct slice *value);

/* For probes: the row as it was at group_rows_begin(), or earlier. */
int group_rows_get_original(struct group_rows *rows, struct slice key, struct slice *value);

/* As `prefetch` of struct group_disk, which the disk must have. */
void group_rows_prefetch(const struct group_rows *rows, const struct slice *keys, uint32_t count);

/* As `rewrite` of struct data_keyspace, for a row that was put since group_rows_begin().  */
bool group_rows_rewrite(struct group_rows *rows, struct slice key, struct slice value);

/* Start a transaction. No savepoint lies within it. */
static inline void group_rows_begin(struct group_rows *rows)
{
    rows->transaction++;
    rows->seen_index = 0;
}

/* A savepoint is the newest change, or NULL. It is valid until group_rows_retire(). */
static inline const struct group_change *group_rows_savepoint(const struct group_rows *rows)
{
    return rows->newest;
}

/* Undo the changes after a savepoint, all at once. */
void group_rows_undo(struct group_rows *rows, const struct group_change *savepoint);

/* The same, but only one slice now. The rows cannot be read or changed until the rest is done. */
void group_rows_start_undo(struct group_rows *rows, const struct group_change *savepoint);

/* Give the changes after the savepoint *logged to the entry with this index, append them as effects, and
 * advance *logged. A change is left out if a later one replaces it. With `sliced` it stops after one
 * slice. 0 or -ERR_NOMEM. */
int group_rows_log(struct group_rows *rows, const struct group_change **logged, uint64_t index,
                   bool sliced, struct buf *effects);

/* Forget the changes of entries up to this index, which the disk has applied. It does one slice of that,
 * or of an undo that has been started. After long seeks it waits until all present changes are applied.
 * A row stays until it is applied, so that no command or backup sees only some fragments of a batch. */
void group_rows_retire(struct group_rows *rows, uint64_t index);

/* Is a part of an undo or a retirement left? group_rows_work() does the next slice. */
bool group_rows_busy(const struct group_rows *rows);
void group_rows_work(struct group_rows *rows);

/* Drop all changes at once, and free the memory. The rows stay usable. */
void group_rows_free(struct group_rows *rows);

#endif
