/* Keeps the memory of a thread's large buffers for the next request. The allocator would return it to the kernel, and
 * touching fresh pages costs several times as much as copying them. A buffer may get far more capacity than it needs. */
#ifndef CLOCKWISE_BASE_BUF_POOL_H
#define CLOCKWISE_BASE_BUF_POOL_H

#include "base/buf.h"

/* The capacities that the pool keeps. */
#define BUF_POOL_BLOCK_MIN ((size_t)512 << 10)
#define BUF_POOL_BLOCK_MAX ((size_t)16 << 20)

#define BUF_POOL_APPEND_MIN 4096

/* Free the blocks that were idle since the previous call, or exceed the new limit. A thread's first limit is 0. */
void buf_pool_trim(size_t limit_bytes);

/* Like buf_free(). */
void buf_pool_put(struct buf *b);

/* Move the buffer to a pooled block, if it lacks room for `len` more bytes and one fits. */
void buf_pool_take(struct buf *b, size_t len);

/* Call this before an append that may be large. */
static inline void buf_pool_expect(struct buf *b, size_t len)
{
    if (len >= BUF_POOL_APPEND_MIN)
        buf_pool_take(b, len);
}

/* Like buf_shrink(). */
static inline void buf_pool_shrink(struct buf *b, size_t keep)
{
    if (b->capacity > keep && buf_len(b) == 0)
        buf_pool_put(b);
}

#endif
