/* Reads the sorted runs of a damaged file, without LMDB. */
#ifndef CLOCKWISE_STORE_RUNS_RUNS_SALVAGE_H
#define CLOCKWISE_STORE_RUNS_RUNS_SALVAGE_H

#include "store/lmdb/lmdb_env.h"

/* Pass the sound rows of LMDB_DATA that are in runs to `each`, in key order. They precede those of lmdb_ruin_rows(). It leaves out
 * a row if damage may hide a newer one with its key. The slices are valid during the call. It blocks, and holds a page of each
 * run of one range and one value in memory.
 *
 * It ends when `each` returns anything but 0, and returns that. Otherwise: 0, also if the file has no runs; -ERR_CORRUPT if
 * nothing can be read; -ERR_NOMEM, -ERR_IO. */
int runs_salvage(const struct lmdb_ruin *r,
                 int (*each)(void *arg, struct slice key, struct slice value), void *arg);

#endif
