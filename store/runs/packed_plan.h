/* Decides whether a value is compressed, and where its bytes go (packed_value.h). */
#ifndef CLOCKWISE_STORE_RUNS_PACKED_PLAN_H
#define CLOCKWISE_STORE_RUNS_PACKED_PLAN_H

#include "base/buf.h"
#include "store/runs/packed_trainer.h"
#include "store/runs/packed_value.h"

enum {
    PACKED_VALUE_MIN = 256, /* a shorter value seldom shrinks without a dictionary */
    PACKED_SIZE_CLASSES = 8,
};

/* All zero at first. */
struct packed_history {
    /* How many values in a row have not shrunk, by whether they look random and by their size. */
    uint32_t failures[2][PACKED_SIZE_CLASSES];
    struct packed_trainer
        *trainer; /* NULL: no dictionary. Any other needs PROTOCOL_DICTIONARIES. */
};

static inline bool packed_plan_covers(size_t value_len)
{
    return value_len >= PACKED_VALUE_MIN && value_len <= PACKED_VALUE_MAX;
}

/* Run the trainer's trial. packed_plan_compress() does so itself if its caller has no candidates. */
void packed_plan_train(struct packed_history *h, const struct packed_candidates *candidates);

/* Sample a value that will be compressed later. After some 60 KiB of them a trial is due, so that even the first gets a dictionary. */
void packed_plan_preview(struct packed_trainer *t, struct slice value);

/* The stored bytes are in `scratch` if compression saves an eighth, and otherwise the value itself. */
struct stored_value packed_plan_compress(struct packed_history *h, struct slice value,
                                         struct buf *scratch);

/* A value of any length as it is best stored, with a summary of so many bytes if that is allowed. `h` is NULL to leave it plain.
 * The result borrows the value, `scratch` and the trainer. */
struct stored_value packed_plan_store(struct packed_history *h, struct slice value,
                                      size_t summary_len, struct buf *scratch);

/* Divide the stored bytes into body and tail. False: the value is better off as an ordinary row. */
bool packed_plan_layout(size_t plain_len, struct slice stored, uint64_t seed,
                        struct packed_value *out);

#endif
