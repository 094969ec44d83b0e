/* A growable byte buffer with a hard limit. Consumed from the front, filled at the back. A buffer
 * set to all zero bytes is empty and valid, without limit. */
#ifndef CLOCKWISE_BASE_BUF_H
#define CLOCKWISE_BASE_BUF_H

#include "base/check.h"
#include "base/slice.h"

#include <stdlib.h>

struct buf {
    uint8_t *data;   /* owned */
    size_t start;    /* first byte not yet consumed */
    size_t end;      /* one past the last byte filled */
    size_t capacity; /* bytes allocated */
    size_t limit;    /* end - start may not exceed it; 0: no limit */
};

void buf_init(struct buf *b, size_t limit);
void buf_free(struct buf *b);

static inline size_t buf_len(const struct buf *b)
{
    return b->end - b->start;
}

/* NULL for a buffer without memory. Adding 0 to a null pointer is undefined, so this adds integers. */
static inline uint8_t *buf_head(const struct buf *b)
{
    return (uint8_t *)((uintptr_t)b->data + b->start);
}

/* The bytes, until the buffer changes. */
static inline struct slice buf_slice(const struct buf *b)
{
    return slice_of(buf_head(b), buf_len(b));
}

/* For buf_reserve(): move the bytes or grow the buffer. */
uint8_t *buf_make_room(struct buf *b, size_t len);

/* Make room for len more bytes and return where they go, or NULL beyond the limit or without
 * memory. Follow with buf_filled(). Invalidates earlier pointers into the buffer. */
static inline uint8_t *buf_reserve(struct buf *b, size_t len)
{
    if (b->capacity - b->end >= len && (b->limit == 0 || buf_len(b) + len <= b->limit))
        return (uint8_t *)((uintptr_t)b->data + b->end);
    return buf_make_room(b, len);
}

static inline void buf_filled(struct buf *b, size_t len)
{
    ASSERT(b->capacity - b->end >= len);
    b->end += len;
}

/* 0, -ERR_LIMIT or -ERR_NOMEM; on error nothing was added. */
int buf_append(struct buf *b, const void *data, size_t len);
int buf_printf(struct buf *b, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* Append a number or a string as base/varint.h encodes it. On error a string's length may have been added. */
int buf_append_le64(struct buf *b, uint64_t number);
int buf_append_varint(struct buf *b, uint64_t number);
int buf_append_string(struct buf *b, struct slice string);

/* Drop len bytes from the front. */
void buf_consume(struct buf *b, size_t len);
void buf_clear(struct buf *b);

/* Drop all but the first len bytes. */
void buf_truncate(struct buf *b, size_t len);

/* Give memory back when an empty buffer holds more than keep bytes of it. */
void buf_shrink(struct buf *b, size_t keep);

/* For arrays of other things than bytes: double `capacity`, or make it `first` if it is 0, and reallocate `items`.
 * False without memory; both are unchanged then. */
#define ARRAY_GROW(items, capacity, first)                                                         \
    __extension__({                                                                                \
        typeof(capacity) wanted_ = (capacity) == 0 ? (first) : 2 * (capacity);                     \
        void *grown_ = realloc(items, wanted_ * sizeof *(items));                                  \
        if (grown_ != NULL) {                                                                      \
            (items) = grown_;                                                                      \
            (capacity) = wanted_;                                                                  \
        }                                                                                          \
        grown_ != NULL;                                                                            \
    })

#endif
