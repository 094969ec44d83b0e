/* The format in which every copy moves sorted rows: snapshots, refills, splits, backups and restores. Values stay as they are
 * stored (stored_value.h). Integers are little-endian. Pure.
 *
 *   batch       version(1) rows checksum(8)
 *   row         string key, varint 0, string bytes                                            for a plain value
 *               string key, [dictionary], varint plain length, string summary, string bytes   for a compressed one
 *   dictionary  varint 2 * number, string bytes                                               at its first use
 *               varint 2 * number - 1                                                         later
 *
 * The keys rise. The checksum covers all bytes before it. Dictionaries are numbered from 1 in the order of their first use. The plain
 * length exceeds STORED_PLAIN_PREFIX, so it differs from the varint of a dictionary. */
#ifndef CLOCKWISE_BASE_ROW_BATCH_H
#define CLOCKWISE_BASE_ROW_BATCH_H

#include "base/stored_value.h"

enum {
    ROW_BATCH_BYTES = 1 << 20, /* after which a writer should end its batch */
    ROW_BATCH_KEY_MAX = 511,
    ROW_BATCH_DICTIONARIES = 32,
};

/* Appends a batch to a buffer, which nobody else may change until the end. */
struct row_batch_writer {
    struct buf *out;
    size_t start;
    uint32_t rows;
    int error;
    uint32_t dictionary_count; /* that the batch holds */
    struct row_batch_use {
        uint64_t id;
        uint32_t number;     /* 0: the batch does not hold it yet */
        uint32_t lost_bytes; /* by the rows that were expanded instead */
    } uses[ROW_BATCH_DICTIONARIES];
};

void row_batch_begin(struct row_batch_writer *w, struct buf *out);

/* The key is above those before it. Values that need a dictionary are expanded until that has cost as much as the dictionary. So a
 * row adds at most its plain size and DICTIONARY_MAX bytes, and a small batch holds no dictionary. */
void row_batch_add(struct row_batch_writer *w, struct slice key, const struct stored_value *value);

static inline size_t row_batch_len(const struct row_batch_writer *w)
{
    return buf_len(w->out) - w->start;
}

/* 0, or the first error of the buffer or of stored_value_expand(). After an error the buffer is as before the batch. */
int row_batch_end(struct row_batch_writer *w);

/* Reads a batch, whose bytes it borrows. A copy of the structure reads on by itself. */
struct row_batch {
    struct slice rest;
    struct slice first, last; /* keys; empty without rows */
    uint32_t rows;
    uint64_t plain_bytes; /* of all keys and values */
    uint32_t dictionary_count;
    struct dictionary dictionaries[ROW_BATCH_DICTIONARIES];
};

/* The bytes may hold anything. It verifies the checksum, the order and all lengths, but decompresses nothing: expand each value
 * of a batch that no member has written. -ERR_CORRUPT or -ERR_VERSION. */
int row_batch_open(struct row_batch *b, struct slice bytes);

/* Let an open batch read a copy of its bytes, which began at `from`. */
void row_batch_move(struct row_batch *b, const uint8_t *from, const uint8_t *to);

/* False at the end. */
bool row_batch_next(struct row_batch *b, struct slice *key, struct stored_value *value);

#endif
