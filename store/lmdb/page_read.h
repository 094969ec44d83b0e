/* Reads pages of mapped files into the page cache, and knows which of those reads fail or hang. Its state is per process.
 *
 * A thread waits for a page in pread(2), not in a page fault. The kernel repeats a fault's failed read while it holds the process's
 * mmap lock, and the event loop would then stop at its next mmap(2) or mincore(2).
 *
 *   in flight ──3 ticks──► stalled ──the caller's timeout──► hung: -ERR_IO until the read ends
 *       └──► failed: -ERR_IO until the next attempt ──all attempts fail for 30 s──► damaged: -ERR_CORRUPT */
#ifndef CLOCKWISE_STORE_LMDB_PAGE_READ_H
#define CLOCKWISE_STORE_LMDB_PAGE_READ_H

#include <stddef.h>
#include <stdint.h>

enum {
    PAGE_READ_TICK_MS = 100,
    PAGE_READ_STALL_TICKS = 3,
    PAGE_READ_HUNG_MAX = 96, /* with so many hung reads, all pages count as hung */
};

struct mapped_file {
    const uint8_t *map;
    uint64_t bytes; /* of the map */
    int fd;
    bool of_group; /* for statistics: it belongs to a linearizable database */
};

/* It may outlive its map and its descriptor. Fetching it then fails unnoticed, or caches pages of another file. */
struct page_range {
    const uint8_t *start; /* of a page */
    size_t len;
    uint64_t offset; /* of `start` in the file */
    int fd;
    uint32_t unmaps; /* calls of page_read_unmap() before it was made */
};

struct page_range page_read_range(const uint8_t *map, int fd, uint64_t offset, uint64_t len);

/* Call it before a file's map moves, or before the file is closed. */
void page_read_unmap(int fd, bool closes);

/* Returns 0 if a fetch may succeed, -ERR_AGAIN if a read of one of the pages has stalled, -ERR_IO or -ERR_CORRUPT. */
int page_read_state(const struct page_range *r);

/* The page that a thread of the read pool waits for. All zero at first. */
struct page_wait {
    struct page_wait *next;
    uint64_t offset;
    int fd;
    _Atomic uint32_t ticks;
};

/* Read these pages, with many reads in flight, and wait for them. It reorders and overwrites the array. False if some are missing.
 * A `bulk` fetch keeps fewer reads in flight, and marks its pages as the first to evict.
 *
 * With a `wait`, it skips pages that fail or on which another thread has stalled. Without one, it stops at the first failure, and the
 * files must stay open. No other thread then waits for this one, so it may run at idle priority. */
bool page_read_fetch(struct page_range *ranges, uint32_t count, bool bulk, struct page_wait *wait);

/* Wait for pages of an open file. Returns 0, -ERR_IO or -ERR_CORRUPT. In a guarded file it retries in place of -ERR_IO. */
int page_read_await(const struct page_range *r);

/* A thread guards a file while it writes it, because a flush cannot go on without its pages. Calls nest, and the outermost file counts. */
void page_read_guard(const struct mapped_file *file);
void page_read_unguard(const struct mapped_file *file);

/* After a read of these bytes has failed. True if this thread guards the file, and a retry has cached them. */
bool page_read_retry(int fd, uint64_t offset, uint64_t len);

/* LMDB touches pages that nobody has tested. From now on, a SIGBUS in a guarded file retries too, except in the main thread.
 * A damaged page interrupts the call (lmdb_call.h). Any other SIGBUS goes to the handler of check_install_handlers(). */
void page_read_catch_faults(void);

struct page_read_health {
    uint64_t failures; /* ever */
    uint32_t stalled;  /* reads now, including the hung ones */
    uint32_t hung;
    bool failed_lately;
    bool busy; /* a read is in flight */
};

/* The event loop calls it every PAGE_READ_TICK_MS while reads are in flight. Waits are counted in ticks, so that a pause of the
 * whole process makes no read look hung. */
struct page_read_health page_read_tick(uint32_t timeout_ms);

/* Tests replace these. */
extern struct page_read_options {
    long (*read_byte)(int fd, uint64_t offset); /* returns as pread() does */
    uint64_t retry_us;                          /* between two attempts */
    uint64_t damaged_us;                        /* from the first failure */
} page_read_options;

#endif
