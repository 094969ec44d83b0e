/* Decides whether a value is compressed, and where its bytes go (packed_value.h). */
#ifndef CLOCKWISE_STORE_RUNS_PACKED_PLAN_H
#define CLOCKWISE_STORE_RUNS_PACKED_PLAN_H

#include "base/buf.h"
#include "store/runs/packed_value.h"

enum {
    PACKED_VALUE_MIN = 256, /* a shorter value seldom shrinks without a dictionary */
    PACKED_SIZE_CLASSES = 8,
};

/* How many values in a row have not shrunk, by whether they look random and by their size. All zero at first. */
struct packed_history {
    uint32_t failures[2][PACKED_SIZE_CLASSES];
};

static inline bool packed_plan_covers(size_t value_len)
{
    return value_len >= PACKED_VALUE_MIN && value_len <= PACKED_VALUE_MAX;
}

/* The stored bytes of a value: in `scratch` if compression saves an eighth, and otherwise the value itself. */
struct slice packed_plan_compress(struct packed_history *h, struct slice value,
                                  struct buf *scratch);

/* A value of any length as it is best stored, with a summary of so many bytes if that is allowed. `h` is NULL to leave it plain.
 * The result borrows the value and `scratch`. */
struct stored_value packed_plan_store(struct packed_history *h, struct slice value,
                                      size_t summary_len, struct buf *scratch);

/* Divide the stored bytes into body and tail. False: the value is better off as an ordinary row. */
bool packed_plan_layout(size_t plain_len, struct slice stored, uint64_t seed,
                        struct packed_value *out);

#endif
