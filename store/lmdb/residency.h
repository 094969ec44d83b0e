/* Which pages of a mapped file are in memory, as far as the event loop knows.
 *
 * mincore(2) knows, but a system call per read costs too much. So each map has a bitmap that caches its
 * answers, 32 pages at a time. A clear bit is never trusted: the loop asks again. A set bit is trusted for
 * a period, because the kernel reports no evictions. That period shrinks whenever the loop has taken a major
 * page fault all the same, and grows while it takes none.
 *
 * All state but the bitmaps is per thread, and only the event loop defers reads. */
#ifndef CLOCKWISE_STORE_LMDB_RESIDENCY_H
#define CLOCKWISE_STORE_LMDB_RESIDENCY_H

#include "core/limits.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define RESIDENCY_CHUNK 32 /* pages */

struct residency_chunk {
    uint32_t pages; /* a bit for each that was in memory */
    uint32_t epoch; /* in which mincore() said so */
};

/* Of one map. All zero: it has no bitmap, and every page counts as resident. */
struct residency {
    struct residency_chunk *chunks;
    const uint8_t *map;
    uint64_t bytes;
    unsigned page_shift; /* of the kernel's pages */
};

struct residency_miss {
    const uint8_t *start; /* of a page */
    size_t len;
};

struct residency_thread {
    bool deferring;
    uint32_t ahead; /* see residency_defer() */
    uint32_t epoch;
    uint32_t lookups;

    uint64_t trust_us;            /* the length of an epoch; 0 before the first check */
    uint64_t expires_us;          /* of this epoch */
    uint64_t check_us, longer_us; /* when to count faults next, and when to trust longer */
    uint64_t major_faults;        /* of this thread, at the last check */

    uint64_t all_misses;
    uint32_t miss_count;
    struct residency_miss misses[LIMIT_COLD_MISSES];
};

extern _Thread_local struct residency_thread residency_thread;

/* Without memory the map has no bitmap. */
void residency_open(struct residency *r, const uint8_t *map, uint64_t bytes);
void residency_close(struct residency *r);

/* Are all these bytes of the map in memory? It may ask the kernel, and never blocks for the disk. */
bool residency_has_range(const struct residency *r, uint64_t offset, uint64_t len);

/* The same for the page of one byte. */
static inline bool residency_has(const struct residency *r, uint64_t offset)
{
    if (r->chunks == NULL)
        return true;
    uint64_t page = offset >> r->page_shift;
    struct residency_chunk chunk = r->chunks[page / RESIDENCY_CHUNK];

    return (chunk.epoch == residency_thread.epoch && chunk.pages >> page % RESIDENCY_CHUNK & 1) ||
           residency_has_range(r, offset, 1);
}

void residency_check_faults(void);

/* Until residency_block(), this thread's reads of LMDB_DATA return -ERR_COLD instead of waiting for the
 * disk, and note the missing pages for read_pool_fetch(). A read that misses also notes what is missing
 * among the next `ahead` pages in key order. */
static inline void residency_defer(uint32_t ahead)
{
    residency_thread.deferring = true;
    residency_thread.ahead = ahead;
    if (residency_thread.lookups++ % 8 == 0)
        residency_check_faults();
}

static inline void residency_block(void)
{
    residency_thread.deferring = false;
}

struct residency_mode {
    bool deferring;
    uint32_t ahead, miss_count;
    uint64_t all_misses;
};

/* Until residency_end_peek(), reads return -ERR_COLD too, but nothing is fetched for them. */
static inline struct residency_mode residency_begin_peek(void)
{
    struct residency_thread *t = &residency_thread;
    struct residency_mode before = {t->deferring, t->ahead, t->miss_count, t->all_misses};

    t->deferring = true;
    t->ahead = 0;
    return before;
}

static inline void residency_end_peek(struct residency_mode before)
{
    residency_thread.deferring = before.deferring;
    residency_thread.ahead = before.ahead;
    residency_thread.miss_count = before.miss_count;
    residency_thread.all_misses = before.all_misses;
}

/* Misses beyond LIMIT_COLD_MISSES are dropped. */
void residency_note_miss(const struct residency *r, uint64_t offset, uint64_t len);

static inline void residency_forget_misses(void)
{
    residency_thread.miss_count = 0;
}

#endif
