/* The summary (core/available/object/object_summary.h) of a bucket that has pages of its own. Pure.
 *
 *   0xff position(16) -> length of the stored bucket (4, little-endian), summary
 *
 * These rows follow the Merkle leaves in LMDB_LEAVES. Both are derived from the data, and change in its transactions. A summary
 * may be missing, and a reader then uses the bucket. */
#ifndef CLOCKWISE_STORE_ROW_SUMMARY_ROW_H
#define CLOCKWISE_STORE_ROW_SUMMARY_ROW_H

#include "core/available/object/object_summary.h"
#include "store/row/bucket.h"

enum {
    SUMMARY_ROW_KEY = 1 + POSITION_BYTES,
    SUMMARY_ROW_MAX = 4 + OBJECT_SUMMARY_MAX,
    SUMMARY_ROW_ABOVE = 1984, /* a stored bucket of at most so many bytes has none */
};

struct slice summary_row_key(const struct position *pos, uint8_t room[SUMMARY_ROW_KEY]);

static inline bool summary_row_is_key(struct slice key)
{
    return key.len == SUMMARY_ROW_KEY;
}

/* The row for a stored bucket, whose last object is open in `r`. It is empty if the bucket has no summary. */
struct slice summary_row_encode(struct slice bucket, const struct bucket_reader *r,
                                uint8_t room[SUMMARY_ROW_MAX]);

/* Open the summary into `r`. False: the row is damaged. The caller verifies *bucket_len. */
bool summary_row_open(struct slice key, struct slice value, struct bucket_reader *r,
                      size_t *bucket_len);

#endif
