/* Reads the sorted runs of a damaged file, without LMDB. */
#ifndef CLOCKWISE_STORE_RUNS_RUNS_SALVAGE_H
#define CLOCKWISE_STORE_RUNS_RUNS_SALVAGE_H

#include "store/lmdb/lmdb_salvage.h"
#include "store/runs/run_block.h"

/* Pass the rows of a table that are in runs to the sink, and set *boundary to the key from which on rows are in the B-tree. It
 * corrects one flipped bit in a block or value. It leaves out a row if other damage may hide a newer one with its key. It blocks,
 * and holds a page of each run of one range and one value in memory.
 *
 * 0, also if the file has no runs; -ERR_CORRUPT if nothing can be read; -ERR_NOMEM; or the sink's error. */
int runs_salvage(struct lmdb_salvage *file, enum lmdb_db table, struct salvage_sink *sink,
                 struct run_key *boundary);

#endif
