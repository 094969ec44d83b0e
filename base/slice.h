/* A borrowed run of bytes. Whoever returns one says how long it stays valid. */
#ifndef CLOCKWISE_BASE_SLICE_H
#define CLOCKWISE_BASE_SLICE_H

#include <endian.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

struct slice {
    const uint8_t *data;
    size_t len;
};

static inline struct slice slice_of(const void *data, size_t len)
{
    return (struct slice){data, len};
}

static inline struct slice slice_str(const char *text)
{
    return (struct slice){(const uint8_t *)text, strlen(text)};
}

static inline bool slice_equal(struct slice a, struct slice b)
{
    return a.len == b.len && (a.len == 0 || memcmp(a.data, b.data, a.len) == 0);
}

static inline bool slice_has_prefix(struct slice s, struct slice prefix)
{
    return s.len >= prefix.len && slice_equal(slice_of(s.data, prefix.len), prefix);
}

/* Is this the word, ignoring the case of ASCII letters? */
static inline bool slice_is_word(struct slice s, const char *word)
{
    return s.len == strlen(word) && strncasecmp((const char *)s.data, word, s.len) == 0;
}

/* Returns the end of the copy. An empty slice may have a null pointer, which memcpy() does not allow. */
static inline uint8_t *slice_copy(void *to, struct slice s)
{
    return s.len > 0 ? (uint8_t *)memcpy(to, s.data, s.len) + s.len : to;
}

/* Remove `len` bytes from the front of *rest, which has at least that many. */
static inline void slice_skip(struct slice *rest, size_t len)
{
    *rest = slice_of(rest->data + len, rest->len - len);
}

/* Move `len` bytes from the front of *rest to *bytes. False if it has fewer. */
static inline bool slice_take(struct slice *rest, uint64_t len, struct slice *bytes)
{
    if (len > rest->len)
        return false;
    *bytes = slice_of(rest->data, len);
    slice_skip(rest, len);
    return true;
}

/* The order of memcmp(), in which a prefix comes first. Returns -1, 0 or 1. */
static inline int slice_compare(struct slice a, struct slice b)
{
    size_t len = a.len < b.len ? a.len : b.len;
    int order = len > 0 ? memcmp(a.data, b.data, len) : 0;

    return order != 0 ? (order > 0) - (order < 0) : (a.len > b.len) - (a.len < b.len);
}

/* The same order without a call, for searches among keys of a few words. Only the sign of the result counts. */
static inline int slice_compare_short(struct slice a, struct slice b)
{
    size_t common = a.len < b.len ? a.len : b.len;
    uint64_t x = 0, y = 0;

    if (common < sizeof x) {
        for (size_t at = 0; at < common; at++)
            if (a.data[at] != b.data[at])
                return a.data[at] - b.data[at];
        return (a.len > common) - (b.len > common);
    }
    for (size_t at = 0; at < common - sizeof x; at += sizeof x) {
        memcpy(&x, a.data + at, sizeof x);
        memcpy(&y, b.data + at, sizeof y);
        if (x != y)
            return be64toh(x) < be64toh(y) ? -1 : 1;
    }
    /* The last word may overlap the one before it. */
    memcpy(&x, a.data + common - sizeof x, sizeof x);
    memcpy(&y, b.data + common - sizeof y, sizeof y);
    if (x != y)
        return be64toh(x) < be64toh(y) ? -1 : 1;
    return (a.len > common) - (b.len > common);
}

#endif
