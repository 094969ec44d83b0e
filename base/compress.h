/* Zstandard (RFC 8878), one frame at a time. Each thread allocates its contexts at their first use, and frees them when it
 * exits. They take about 100 KiB to decompress, and up to 600 KiB to compress. A thread also caches the dictionaries that it has
 * used last, in up to 60 KiB each. */
#ifndef CLOCKWISE_BASE_COMPRESS_H
#define CLOCKWISE_BASE_COMPRESS_H

#include "base/slice.h"

enum { DICTIONARY_MAX = 16256, DICTIONARIES_CACHED = 256 };

/* It borrows its bytes. All zero stands for no dictionary. */
struct dictionary {
    uint64_t id; /* the hash of the bytes, so it is the same in all files, batches and processes */
    struct slice bytes;
};

/* The bytes may hold anything, and number 1 to DICTIONARY_MAX. */
struct dictionary dictionary_of(struct slice bytes);

/* Build a dictionary in `out`, from the start of `content` and from the statistics of samples that lie back to back. It takes under
 * a millisecond for 32 KiB of them. It returns no dictionary if they are unfit. */
struct dictionary dictionary_build(struct slice content, const uint8_t *samples, const size_t *lens,
                                   unsigned count, uint8_t out[DICTIONARY_MAX]);

/* Copy a dictionary into the thread's cache, or find it there. Both give the copy, or no dictionary after a failure. A copy is valid
 * until the thread has used DICTIONARIES_CACHED others. */
struct dictionary dictionary_keep(struct dictionary d);
struct dictionary dictionary_find(uint64_t id);

/* Write one frame, and return its length. Returns 0 if it does not fit in `room` bytes, or without memory. A change of the
 * dictionary costs about as much as 20 KiB of input. */
size_t compress_encode_with(struct dictionary d, struct slice plain, uint8_t *out, size_t room);

/* Decompress one frame of exactly `len` plain bytes. The frame and the dictionary may hold anything: they never decide an
 * allocation. The frame has no checksum, and does not name its dictionary. 0, -ERR_CORRUPT or -ERR_NOMEM. */
int compress_decode_with(struct dictionary d, struct slice frame, uint8_t *out, size_t len);

static inline size_t compress_encode(struct slice plain, uint8_t *out, size_t room)
{
    return compress_encode_with((struct dictionary){0}, plain, out, room);
}

static inline int compress_decode(struct slice frame, uint8_t *out, size_t len)
{
    return compress_decode_with((struct dictionary){0}, frame, out, len);
}

#endif
