/* Chunks for write buffers. See wbuf_pool.h. */
#include "store/buffer/wbuf_pool.h"

#include "base/check.h"
#include "base/huge_page.h"

#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

enum { SLAB = HUGE_PAGE, PER_SLAB = SLAB / WBUF_CHUNK, WORD = 64, TRIMMED = 4 };

/* In place of the slab's first chunk. */
struct wbuf_slab {
    void *free_chunks; /* linked through their first word */
    uint32_t fresh;    /* chunks from here on have never been taken */
    uint32_t taken;
    uint32_t index; /* in pool->slabs */
};

static int pool_reserve(struct wbuf_pool *pool)
{
    uint32_t capacity = pool->slab_capacity + WORD;
    struct wbuf_slab **slabs;
    uint64_t *room;

    if (pool->slab_count < pool->slab_capacity)
        return 0;
    slabs = realloc(pool->slabs, capacity * sizeof(struct wbuf_slab *));
    if (slabs == NULL)
        return -1;
    pool->slabs = slabs;
    room = realloc(pool->room, capacity / WORD * sizeof *room);
    if (room == NULL)
        return -1;
    pool->room = room;
    room[pool->slab_capacity / WORD] = 0;
    pool->slab_capacity = capacity;
    return 0;
}

static struct wbuf_slab *pool_grow(struct wbuf_pool *pool)
{
    struct wbuf_slab *slab;

    if (pool_reserve(pool) != 0)
        return NULL;
    slab = huge_page_new();
    if (slab == NULL)
        return NULL;
    *slab = (struct wbuf_slab){.fresh = 1, .index = pool->slab_count};
    pool->slabs[pool->slab_count] = slab;
    pool->room[pool->slab_count / WORD] |= 1ull << pool->slab_count % WORD;
    pool->slab_count++;
    return slab;
}

static struct wbuf_slab *first_with_room(const struct wbuf_pool *pool)
{
    for (uint32_t i = 0; i < pool->slab_count; i += WORD)
        if (pool->room[i / WORD] != 0)
            return pool->slabs[i + (uint32_t)__builtin_ctzll(pool->room[i / WORD])];
    return NULL;
}

void *wbuf_pool_take(struct wbuf_pool *pool)
{
    struct wbuf_slab *slab = first_with_room(pool);
    void *chunk;

    if (slab == NULL && (slab = pool_grow(pool)) == NULL)
        return NULL;
    chunk = slab->free_chunks;
    if (chunk != NULL)
        memcpy(&slab->free_chunks, chunk, sizeof chunk);
    else
        chunk = (uint8_t *)slab + (size_t)slab->fresh++ * WBUF_CHUNK;
    pool->taken++;
    if (++slab->taken == PER_SLAB - 1)
        pool->room[slab->index / WORD] &= ~(1ull << slab->index % WORD);
    if (slab->index >= pool->wanted)
        pool->wanted = slab->index + 1;
    return chunk;
}

void wbuf_pool_give(struct wbuf_pool *pool, void *chunk)
{
    struct wbuf_slab *slab = (void *)((uintptr_t)chunk & ~((uintptr_t)SLAB - 1));

    ASSERT(slab->taken > 0 && pool->slabs[slab->index] == slab);
    memcpy(chunk, &slab->free_chunks, sizeof chunk);
    slab->free_chunks = chunk;
    slab->taken--;
    pool->taken--;
    pool->room[slab->index / WORD] |= 1ull << slab->index % WORD;
}

/* Of all slabs but the first `keep`, the last ones that are empty, `most` of them. true: there are more. */
static bool release(struct wbuf_pool *pool, uint32_t keep, uint32_t most)
{
    for (; pool->slab_count > keep && pool->slabs[pool->slab_count - 1]->taken == 0; most--) {
        struct wbuf_slab *slab;

        if (most == 0)
            return true;
        slab = pool->slabs[--pool->slab_count];
        pool->room[pool->slab_count / WORD] &= ~(1ull << pool->slab_count % WORD);
        madvise(slab, SLAB, MADV_DONTNEED); /* the allocator may keep the addresses */
        free(slab);
    }
    return false;
}

bool wbuf_pool_trim(struct wbuf_pool *pool)
{
    if (release(pool, pool->wanted, TRIMMED))
        return true;
    pool->wanted = pool->slab_count;
    while (pool->wanted > 0 && pool->slabs[pool->wanted - 1]->taken == 0)
        pool->wanted--;
    return false;
}

void wbuf_pool_shrink(struct wbuf_pool *pool, uint64_t bytes)
{
    release(pool, (uint32_t)((bytes + SLAB - 1) / SLAB), TRIMMED);
}

uint64_t wbuf_pool_allocated(const struct wbuf_pool *pool)
{
    return pool->used + ((uint64_t)pool->slab_count * PER_SLAB - pool->taken) * WBUF_CHUNK;
}

void wbuf_pool_clear(struct wbuf_pool *pool)
{
    ASSERT(pool->used == 0);
    release(pool, 0, UINT32_MAX);
    ASSERT(pool->slab_count == 0);
    free(pool->slabs);
    free(pool->room);
    memset(pool, 0, sizeof *pool);
}
