/* Fixed-width integers, LEB128 numbers and strings in byte strings. Pure, inline: these are on the path of
 * every record.
 *
 * A varint is unsigned LEB128 of minimal length, at most VARINT_MAX bytes: one number has exactly
 * one encoding, so that equal values have equal bytes. */
#ifndef CLOCKWISE_BASE_VARINT_H
#define CLOCKWISE_BASE_VARINT_H

#include "base/slice.h"

#include <endian.h>

#define VARINT_MAX 10

static inline uint32_t load_le32(const uint8_t *p)
{
    uint32_t x;

    memcpy(&x, p, sizeof x);
    return le32toh(x);
}

static inline uint64_t load_le64(const uint8_t *p)
{
    uint64_t x;

    memcpy(&x, p, sizeof x);
    return le64toh(x);
}

static inline void store_le16(uint8_t *p, uint32_t x)
{
    p[0] = (uint8_t)x;
    p[1] = (uint8_t)(x >> 8);
}

static inline uint8_t *store_le32(uint8_t *p, uint32_t x)
{
    x = htole32(x);
    memcpy(p, &x, sizeof x);
    return p + sizeof x;
}

static inline uint8_t *store_le64(uint8_t *p, uint64_t x)
{
    x = htole64(x);
    memcpy(p, &x, sizeof x);
    return p + sizeof x;
}

static inline bool take_le64(struct slice *rest, uint64_t *out)
{
    struct slice word;

    if (!slice_take(rest, sizeof *out, &word))
        return false;
    *out = load_le64(word.data);
    return true;
}

/* Big-endian numbers sort as their bytes do. */
static inline uint64_t load_be64(const uint8_t *p)
{
    return __builtin_bswap64(load_le64(p));
}

static inline uint8_t *store_be64(uint8_t *p, uint64_t x)
{
    return store_le64(p, __builtin_bswap64(x));
}

/* Numbers of 0 to 8 bytes. */
static inline uint64_t load_le(const uint8_t *p, size_t len)
{
    uint64_t x = 0;

    while (len > 0)
        x = x << 8 | p[--len];
    return x;
}

static inline uint64_t load_be(const uint8_t *p, size_t len)
{
    return len > 0 ? __builtin_bswap64(load_le(p, len)) >> (64 - 8 * len) : 0;
}

/* Bytes that varint_store() will write. */
static inline size_t varint_size(uint64_t x)
{
    return (size_t)(70 - __builtin_clzll(x | 1)) / 7;
}

/* Write x at p, where VARINT_MAX bytes are free; returns one past the last byte written. */
static inline uint8_t *varint_store(uint8_t *p, uint64_t x)
{
    while (x >= 0x80) {
        *p++ = (uint8_t)(x | 0x80);
        x >>= 7;
    }
    *p++ = (uint8_t)x;
    return p;
}

/* Read a number from [p, end); returns one past it, or NULL if it is cut off, longer than it need
 * be or does not fit 64 bits. *x is then undefined. */
static inline const uint8_t *varint_load(const uint8_t *p, const uint8_t *end, uint64_t *x)
{
    uint64_t value = 0;

    if (p < end && *p < 0x80) {
        *x = *p;
        return p + 1;
    }
    for (unsigned shift = 0; p < end && shift < 7 * VARINT_MAX; shift += 7) {
        uint8_t byte = *p++;

        value |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) {
            if ((byte == 0 && shift > 0) || (shift == 63 && byte > 1))
                return NULL;
            *x = value;
            return p;
        }
    }
    return NULL;
}

/* Remove a number from the front of *rest. False if varint_load() would fail. */
static inline bool varint_take(struct slice *rest, uint64_t *x)
{
    const uint8_t *after =
        rest->len > 0 ? varint_load(rest->data, rest->data + rest->len, x) : NULL;

    if (after != NULL)
        slice_skip(rest, (size_t)(after - rest->data));
    return after != NULL;
}

/* A string is its length as a varint, and then its bytes. These work like the functions for numbers. */
static inline uint8_t *varint_store_string(uint8_t *p, struct slice string)
{
    p = varint_store(p, string.len);
    return slice_copy(p, string);
}

static inline const uint8_t *varint_load_string(const uint8_t *p, const uint8_t *end,
                                                struct slice *string)
{
    uint64_t len;

    p = varint_load(p, end, &len);
    if (p == NULL || len > (size_t)(end - p))
        return NULL;
    *string = slice_of(p, len);
    return p + len;
}

/* After a failure, *rest may have lost the length. */
static inline bool varint_take_string(struct slice *rest, struct slice *string)
{
    uint64_t len;

    return varint_take(rest, &len) && slice_take(rest, len, string);
}

#endif
