/* The format in which every copy moves sorted rows: snapshots, refills, splits, backups and restores. Values stay as they are
 * stored (stored_value.h). Integers are little-endian. Pure.
 *
 *   batch   version(1) rows checksum(8)
 *   row     string key, varint plain length, string summary, string bytes     for a compressed value
 *           string key, varint 0, string bytes                                for a plain one
 *
 * The keys rise. The checksum covers all bytes before it. */
#ifndef CLOCKWISE_BASE_ROW_BATCH_H
#define CLOCKWISE_BASE_ROW_BATCH_H

#include "base/stored_value.h"

enum {
    ROW_BATCH_BYTES = 1 << 20, /* after which a writer should end its batch */
    ROW_BATCH_KEY_MAX = 511,
};

/* Appends a batch to a buffer, which nobody else may change until the end. */
struct row_batch_writer {
    struct buf *out;
    size_t start;
    uint32_t rows;
    int error;
};

void row_batch_begin(struct row_batch_writer *w, struct buf *out);

/* The key is above those before it. */
void row_batch_add(struct row_batch_writer *w, struct slice key, const struct stored_value *value);

static inline size_t row_batch_len(const struct row_batch_writer *w)
{
    return buf_len(w->out) - w->start;
}

/* 0, or the buffer's first error. After an error the buffer is as before the batch. */
int row_batch_end(struct row_batch_writer *w);

/* Reads a batch, whose bytes it borrows. A copy of the structure reads on by itself. */
struct row_batch {
    struct slice rest;
    struct slice first, last; /* keys; empty without rows */
    uint32_t rows;
    uint64_t plain_bytes; /* of all keys and values */
};

/* The bytes may hold anything. It verifies the checksum, the order and all lengths, but decompresses nothing: expand each value
 * of a batch that no member has written. -ERR_CORRUPT or -ERR_VERSION. */
int row_batch_open(struct row_batch *b, struct slice bytes);

/* False at the end. */
bool row_batch_next(struct row_batch *b, struct slice *key, struct stored_value *value);

#endif
