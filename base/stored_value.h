/* A value as the store keeps it, and as a copy moves it. Pure.
 *
 * Its bytes are the value itself, or its first STORED_PLAIN_PREFIX bytes and a Zstandard frame of the rest. Outside of this module,
 * row_batch.h and store/runs/, pass the structure on whole, and read only its lengths.
 *
 * If the value's start has grown since the compression, 0xff, a count(1) and so many more plain bytes precede the frame. */
#ifndef CLOCKWISE_BASE_STORED_VALUE_H
#define CLOCKWISE_BASE_STORED_VALUE_H

#include "base/buf.h"
#include "base/compress.h"

enum {
    /* Both engines begin a value with the user's key. A salvage can thus name the key of a value that it has lost. */
    STORED_PLAIN_PREFIX = 64,
    STORED_SUMMARY_MAX = 900,
    STORED_COMPRESSED_MAX = 64 << 20, /* plain bytes */
};

struct stored_value {
    size_t plain_len;
    struct slice bytes;
    struct slice summary; /* a copy of the first plain bytes for readers of keys, or empty */
    struct dictionary dictionary; /* that the frame needs, if any; valid as long as the bytes */
};

static inline struct stored_value stored_value_plain(struct slice value)
{
    return (struct stored_value){.plain_len = value.len, .bytes = value};
}

static inline bool stored_value_is_compressed(const struct stored_value *v)
{
    return v->bytes.len < v->plain_len;
}

/* The first plain bytes that need no decompression. */
static inline struct slice stored_value_start(const struct stored_value *v)
{
    return stored_value_is_compressed(v) ? slice_of(v->bytes.data, STORED_PLAIN_PREFIX) : v->bytes;
}

/* Write the plain_len bytes of a compressed value. Errors as of compress_decode_with(). */
int stored_value_decompress(const struct stored_value *v, uint8_t *out);

/* The plain bytes: the value's own, or else the content of `scratch`. -ERR_CORRUPT, also if the summary differs, or -ERR_NOMEM. */
int stored_value_expand(const struct stored_value *v, struct buf *scratch, struct slice *plain);

/* How to store `edited`, which differs from the verified value *v only in its first `start` bytes. It keeps the compressed bytes
 * if it can, and is plain otherwise. The result borrows `edited` and `scratch`. It needs PROTOCOL_ROW_BATCHES. */
struct stored_value stored_value_edit(const struct stored_value *v, struct slice edited,
                                      size_t start, size_t summary_len, struct buf *scratch);

#endif
