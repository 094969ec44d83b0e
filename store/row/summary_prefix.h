/* Summaries of the buckets that are too short for a summary row (summary_row.h). Pure.
 *
 * An object with one sibling ends with its value, so its first bytes hold the whole summary. The sorted runs keep those bytes
 * readable without decompression (runs_omit_values()), and verify them with checksums of their own. */
#ifndef CLOCKWISE_STORE_ROW_SUMMARY_PREFIX_H
#define CLOCKWISE_STORE_ROW_SUMMARY_PREFIX_H

#include "store/row/summary_row.h"

/* The runs_summary_fn of a vnode. It is 0 for concurrent siblings. */
size_t summary_prefix_len(struct slice key, struct slice bucket);

/* Open the summary of a bucket that is valid only in those first bytes, into `r`. False: read the whole bucket. */
bool summary_prefix_open(struct slice bucket, struct bucket_reader *r);

#endif
