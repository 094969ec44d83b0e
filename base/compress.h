/* Zstandard (RFC 8878), one frame at a time. Each thread allocates its contexts at their first use, and frees them when it
 * exits. They take about 100 KiB to decompress, and up to 600 KiB to compress. */
#ifndef CLOCKWISE_BASE_COMPRESS_H
#define CLOCKWISE_BASE_COMPRESS_H

#include "base/slice.h"

/* Write one frame, and return its length. Returns 0 if it does not fit in `room` bytes, or without memory. */
size_t compress_encode(struct slice plain, uint8_t *out, size_t room);

/* Decompress one frame of exactly `len` plain bytes. The frame may hold anything: it never decides an allocation. It has no
 * checksum. 0, -ERR_CORRUPT or -ERR_NOMEM. */
int compress_decode(struct slice frame, uint8_t *out, size_t len);

#endif
