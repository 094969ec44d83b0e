/* Memory for write buffers, in chunks of one size. They are cut from slabs as large as a huge page: lookups meet
 * entries all over the buffers, and with small pages each would cost a walk through the page tables as well. A chunk
 * comes from the first slab that has one: after a burst, what little is written then is in few pages, and the others
 * are given back to the system when nobody has wanted them for a while. Used by one thread. */
#ifndef CLOCKWISE_STORE_WBUF_POOL_H
#define CLOCKWISE_STORE_WBUF_POOL_H

#include <stdint.h>

#define WBUF_CHUNK 16384u

struct wbuf_slab;

struct wbuf_pool {
    struct wbuf_slab **slabs;
    uint64_t *room; /* a bit for each slab that has a chunk */
    uint32_t slab_count, slab_capacity;
    uint32_t taken; /* chunks */
    uint32_t
        wanted;    /* slabs that chunks have been taken from since the last trim: up to this one */
    uint64_t used; /* bytes held by buffers: chunks, tables, big data; theirs to keep */
};

/* A chunk of WBUF_CHUNK bytes, aligned to as many, of any content; NULL: no memory. */
void *wbuf_pool_take(struct wbuf_pool *pool);
void wbuf_pool_give(struct wbuf_pool *pool, void *chunk);

/* Give slabs back to the system that have not been wanted since this was last done: a few in each call, so that nobody
 * waits for long. true: there are more. */
bool wbuf_pool_trim(struct wbuf_pool *pool);

/* Likewise for a few empty slabs beyond this size, however recently they were used. */
void wbuf_pool_shrink(struct wbuf_pool *pool, uint64_t bytes);

/* The bytes in use, and those of the free chunks. */
uint64_t wbuf_pool_allocated(const struct wbuf_pool *pool);

/* Give everything back. No chunk may be in use; the pool is then empty and usable. */
void wbuf_pool_clear(struct wbuf_pool *pool);

#endif
