/* The pool of large buffers. See buf_pool.h. */
#include "base/buf_pool.h"

enum { BLOCKS = 8, EXCESS = 16 /* a buffer gets at most so many times what it needs */ };

static thread_local struct {
    struct buf blocks[BLOCKS]; /* the newest is last */
    size_t count, idle_count;
    size_t bytes, limit_bytes;
} pool;

static struct buf remove_block(size_t i)
{
    ASSERT(i < pool.count);
    struct buf block = pool.blocks[i];

    pool.count--;
    pool.idle_count -= i < pool.idle_count;
    pool.bytes -= block.capacity;
    memmove(pool.blocks + i, pool.blocks + i + 1, (pool.count - i) * sizeof block);
    return block;
}

void buf_pool_trim(size_t limit_bytes)
{
    pool.limit_bytes = limit_bytes;
    while (pool.idle_count > 0 || pool.bytes > limit_bytes)
        free(remove_block(0).data);
    pool.idle_count = pool.count;
}

void buf_pool_put(struct buf *b)
{
    if (b->capacity < BUF_POOL_BLOCK_MIN || b->capacity > BUF_POOL_BLOCK_MAX ||
        b->capacity > pool.limit_bytes) {
        buf_free(b);
        return;
    }
    while (pool.count == BLOCKS || pool.bytes + b->capacity > pool.limit_bytes)
        free(remove_block(0).data);
    pool.blocks[pool.count++] = (struct buf){.data = b->data, .capacity = b->capacity};
    pool.bytes += b->capacity;
    buf_init(b, b->limit);
}

/* The newest block is the likeliest to be in the CPU's cache. */
void buf_pool_take(struct buf *b, size_t len)
{
    size_t needed = buf_len(b) + len;

    if (b->capacity - b->end >= len || needed <= BUF_POOL_BLOCK_MIN / 2)
        return;
    for (size_t i = pool.count; i-- > 0;) {
        /* A queue that is nearly full would move again with its next append. */
        if (pool.blocks[i].capacity < needed + buf_len(b) / 2 ||
            pool.blocks[i].capacity / EXCESS > needed)
            continue;
        struct buf block = remove_block(i);
        int rc = buf_append(&block, buf_head(b), buf_len(b));

        ASSERT(rc == 0);
        block.limit = b->limit;
        buf_pool_put(b);
        *b = block;
        return;
    }
}
