/* Finds the newest log entry that a transaction's result depends on. For the files of this folder only.
 *
 * A leader executes on its uncommitted rows. A read that has seen no change of the entries after index i has the same result
 * whether or not those commit. It depends on:
 *
 *   a row, or its absence         the entry of the row's newest change (struct group_rows)
 *   a range of rows               the rows that the cursor returns, and the last delete in that range
 *   the state row                 only the last change of what all commands use: the epoch, the era, the settings and the shard map
 *   the number of keys            its last change, if the command says so (enum data_dependency)
 *   anything else                 all entries, if the command says so
 *
 * The database's time is no dependency. A key that is alive at an uncommitted time was alive before. A read that finds a key or a
 * field expired has effects, and so waits for its own entry. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_DEPEND_H
#define CLOCKWISE_CORE_GROUP_GROUP_DEPEND_H

#include "core/linearizable/data/data_row.h"

struct group_batch;

/* The ranges of large values share slots, so a read may wait for a delete in another value. */
#define GROUP_DEPEND_RANGES 256

/* What a leader knows of its entries. All zero at first. */
struct group_dependencies {
    bool has_state;
    struct data_state state; /* as of `state_index` */
    uint64_t state_index;
    uint64_t keys, keys_index;
    uint64_t first_fragment, last_fragment; /* all uncommitted fragments lie between these */
    uint64_t deleted_index[GROUP_DEPEND_RANGES];

    /* The range of the last seek: a table, or the elements of one value. */
    uint8_t prefix[DATA_TABLE_PREFIX + 8];
    uint8_t prefix_len;
};

void group_depend_on_delete(struct group_batch *b, struct slice key);
/* Before a seek, and after a seek or next that has found a row. */
void group_depend_on_seek(struct group_batch *b, struct slice key);
void group_depend_on_found(struct group_batch *b, struct slice key);

/* The batch is in the log, which ends at this index. */
void group_depend_end_batch(struct group_batch *b, uint64_t last_index);

/* For the transaction that has just ended. GROUP_NEVER if it depends on its own batch. */
uint64_t group_depend_index(const struct group_batch *b);

#endif
