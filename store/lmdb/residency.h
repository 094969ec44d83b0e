/* Which pages of a mapped file are in memory, as far as a reading thread knows.
 *
 * mincore(2) knows, but a system call per read costs too much. So each map has a bitmap that caches its
 * answers, 32 pages at a time. A clear bit is never trusted: the loop asks again. A set bit is trusted for
 * a period, because the kernel reports no evictions. That period shrinks whenever the loop has taken a major
 * page fault all the same, and grows while it takes none.
 *
 * All state but the bitmaps is per thread. A thread reads in one of three modes:
 *
 *   residency_block()       It touches pages without a test, and waits for each missing one alone.
 *   residency_defer()       A missing page is noted, and the read returns -ERR_COLD. For event loops.
 *   residency_read_ahead()  It waits for a missing page together with those that follow. For scans in other threads. */
#ifndef CLOCKWISE_STORE_LMDB_RESIDENCY_H
#define CLOCKWISE_STORE_LMDB_RESIDENCY_H

#include "base/check.h"
#include "base/err.h"
#include "base/slice.h"
#include "core/limits.h"
#include "store/lmdb/page_read.h"
#include "store/lmdb/strict_reads.h"

#include <stddef.h>
#include <stdint.h>

#define RESIDENCY_CHUNK 32 /* pages */

/* Background work looks up about so many bytes of rows in advance. */
#define RESIDENCY_BATCH_BYTES ((size_t)4 << 20)

/* A lookup meets at most so many levels of missing pages, unless the kernel evicts them again. */
#define RESIDENCY_LEVELS 16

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
    int fd;
    bool of_group;
};

struct residency_thread {
    bool deferring; /* pages are tested */
    bool strict;    /* see strict_reads.h */
    bool waits;     /* see residency_read_ahead() */
    uint32_t ahead; /* see residency_defer() */
    uint32_t epoch;
    uint32_t lookups;

    uint64_t trust_us;            /* the length of an epoch; 0 before the first check */
    uint64_t expires_us;          /* of this epoch */
    uint64_t check_us, longer_us; /* when to count faults next, and when to trust longer */
    uint64_t major_faults;        /* of this thread, at the last check */

    uint64_t all_misses;
    uint64_t checked_misses; /* at the last check */
    uint64_t cold_until_us;  /* see residency_has_missed_lately() */
    uint32_t miss_count;
    bool bulk;     /* see residency_mark_bulk() */
    bool of_group; /* the file of the first miss */
    struct page_range misses[LIMIT_COLD_MISSES];
};

/* Only executables link this code. With the default model, UBSan of gcc 12 can take this address for NULL. */
extern thread_local struct residency_thread residency_thread
    __attribute__((tls_model("local-exec")));

/* Without memory, or before Linux 5.14, the map has no bitmap. */
void residency_open(struct residency *r, const struct mapped_file *file);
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

/* Call it before a read that does not test its pages. */
static inline void residency_may_wait(void)
{
    if (residency_thread.strict)
        strict_reads_report();
}

/* Must this thread test a page before it touches it? */
static inline bool residency_tests_pages(void)
{
    if (residency_thread.deferring)
        return true;
    residency_may_wait();
    return false;
}

void residency_check_faults(void);

static inline void residency_count_lookup(void)
{
    if (residency_thread.lookups++ % 8 == 0)
        residency_check_faults();
}

/* Until residency_block(), this thread's reads of LMDB_DATA and of sorted runs return -ERR_COLD instead of waiting for the
 * disk, and note the missing pages for read_pool_fetch(). A read that misses also notes what is missing
 * among the next `ahead` pages in key order. */
static inline void residency_defer(uint32_t ahead)
{
    residency_thread.deferring = true;
    residency_thread.ahead = ahead;
    residency_count_lookup();
}

static inline void residency_block(void)
{
    residency_thread.deferring = false;
}

/* Until residency_end_read_ahead(), a read that misses waits for all that is missing among the next `ahead` pages in key order.
 * Another call changes that window. */
void residency_read_ahead(uint32_t ahead);
void residency_end_read_ahead(void);

/* Has this thread met a missing page within the last second or so? If not, looking for more is seldom worth its cost. */
bool residency_has_missed_lately(void);

/* The same as of the last check, without a look at the clock. */
static inline bool residency_was_cold(void)
{
    return residency_thread.check_us < residency_thread.cold_until_us;
}

/* For a thread that may block, before it reads scattered rows. `look_up` reads them all, and ignores the results. It is called
 * with deferred reads, once for each level of missing pages. It is not called unless the thread has missed lately. */
void residency_fetch_together(void (*look_up)(void *arg), void *arg);

/* Fetch this thread's misses, and forget them. Returns as page_read_await() does for the bytes that it needs. */
int residency_await(const struct residency *r, uint64_t offset, uint64_t len);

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

    ASSERT(!t->waits);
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

/* The misses that are noted so far belong to bulk work (page_read_fetch()). A read-ahead of LIMIT_COLD_MISSES implies that. */
static inline void residency_mark_bulk(void)
{
    residency_thread.bulk = true;
}

/* Returns -ERR_COLD. For an unreadable page it notes nothing, and returns -ERR_IO or -ERR_CORRUPT. Misses beyond LIMIT_COLD_MISSES
 * are dropped. */
int residency_note_miss(const struct residency *r, uint64_t offset, uint64_t len);

/* The size of what a deferred read has found or missed. It lets a caller bound its work on large values. */
static inline size_t residency_bytes_of(int rc, struct slice found)
{
    const struct residency_thread *t = &residency_thread;

    return rc == 0 ? found.len : rc == -ERR_COLD ? t->misses[t->miss_count - 1].len : 0;
}

static inline void residency_forget_misses(void)
{
    residency_thread.miss_count = 0;
}

#endif
