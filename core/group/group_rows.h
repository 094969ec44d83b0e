/* The rows as a leader sees them: the changes of entries that are not applied yet, over the disk's rows.
 * They are the keyspace in which it executes commands. Nothing here reaches the disk. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_ROWS_H
#define CLOCKWISE_CORE_GROUP_GROUP_ROWS_H

#include "base/buf.h"
#include "base/rand.h"
#include "core/data/data_row.h"
#include "core/group/group_disk.h"

#define GROUP_ROWS_LEVELS 10

struct group_row;
struct group_change;

/* All zero, with `disk` set and `rand` seeded, is empty. */
struct group_rows {
    const struct group_disk *disk;
    struct rand rand;
    uint64_t index; /* of the entry that new changes belong to; the caller sets it */
    size_t bytes;   /* of memory */

    /* Optional. Called now and then while many changes are undone, logged or retired. */
    void (*keep_alive)(void *context);
    void *context;

    struct group_row *heads[GROUP_ROWS_LEVELS]; /* a skip list of the changed rows */
    unsigned levels;
    struct group_change *oldest, *newest;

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

/* Undo the changes after a savepoint. */
void group_rows_undo(struct group_rows *rows, const struct group_change *savepoint);

/* Append the changes after a savepoint as effects, each row once. 0 or -ERR_NOMEM. */
int group_rows_effects(const struct group_rows *rows, const struct group_change *savepoint,
                       struct buf *effects);

/* The changes after a savepoint belong to the entry with this index instead, which is no earlier. */
void group_rows_assign(struct group_rows *rows, const struct group_change *savepoint,
                       uint64_t index);

/* Forget the changes of entries up to this index, which the disk has applied. UINT64_MAX frees all. */
void group_rows_retire(struct group_rows *rows, uint64_t index);

#endif
