/* The rows that a snapshot leaves out. Pure.
 *
 * A snapshot reads the rows in order while writes go on. Elements, segments and pins are added at the ends of their tables, and
 * the change stream keeps them after an overwrite. A snapshot that followed those ends might never finish. So it skips the rows
 * that are newer than its state row, which the receiver gets from the log. */
#ifndef CLOCKWISE_CORE_DATA_DATA_SNAPSHOT_H
#define CLOCKWISE_CORE_DATA_DATA_SNAPSHOT_H

#include "core/linearizable/data/data_row.h"

/* From the state row. All zero at first. */
struct data_snapshot {
    uint64_t revision, epoch, generation;
};

/* Call this for each row in order. If it returns true, the snapshot lacks the row and goes on at *next. The snapshot must not
 * start between the fragments of a batch. */
bool data_snapshot_skips(struct data_snapshot *s, struct data_row row, struct data_row_key *next);

#endif
