/* When runs are merged and ranges are split. Pure. */
#ifndef CLOCKWISE_STORE_RUNS_RUNS_POLICY_H
#define CLOCKWISE_STORE_RUNS_RUNS_POLICY_H

#include "store/runs/runs_format.h"

enum runs_space {
    RUNS_SPACE_AMPLE,
    RUNS_SPACE_SHORT, /* the disk is filling up: merge early, so that deletes free their pages */
    RUNS_SPACE_NONE,  /* a batch has found no room: write as little as possible */
};

/* Where values can be packed: should a B-tree of LMDB_DATA become runs? `limit` is the size up to which small rows stay. */
bool runs_policy_converts(uint64_t rows, uint64_t bytes, uint64_t limit);

/* The size of a new range, in a table whose runs have so many bytes. */
uint64_t runs_policy_range_bytes(uint64_t table_bytes);

/* The most pages, in bytes, that the merge of one range writes before it frees any. */
uint64_t runs_policy_merge_bytes(uint64_t table_bytes);

/* How many of a range's newest runs to merge with new rows of so many bytes. `garbage` is that of the range with
 * those rows. */
uint32_t runs_policy_merged(const struct runs_range *range, uint64_t new_bytes, uint64_t garbage,
                            uint64_t table_bytes, enum runs_space space);

/* On a disk that is filling up, is so much garbage worth a merge of so many bytes? */
bool runs_policy_reclaims(uint64_t garbage, uint64_t bytes);

#endif
