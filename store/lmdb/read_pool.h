/* Threads that bring pages of mapped files into memory, so that the event loop need not wait for them.
 *
 * A thread holds no snapshot, and returns no data. So a map may move or close while its pages are being fetched (page_read.h).
 * The loop learns only that it should read again.
 *
 * A fetch takes one thread, however many pages it has. Bulk work has a few threads and a queue of its own.
 * Threads start when there is work for them, and exit after ten idle seconds. */
#ifndef CLOCKWISE_STORE_LMDB_READ_POOL_H
#define CLOCKWISE_STORE_LMDB_READ_POOL_H

#include "store/lmdb/page_read.h"

#include <stdint.h>

#define READ_POOL_BULK_THREADS 4 /* besides LIMIT_COLD_THREADS */

struct read_pool;

/* Read again. A page that is unreadable then gives an error. */
typedef void read_pool_done_fn(void *arg, uint64_t token);

/* It starts no thread. -ERR_NOMEM, -ERR_NOFILES. */
int read_pool_open(struct read_pool **out);

/* Waits for the reads in flight, but abandons hung ones and their memory. No `done` is called any more. */
void read_pool_close(struct read_pool *p);

/* When this descriptor is readable, call read_pool_collect(). */
int read_pool_fd(const struct read_pool *p);

/* Fetch the pages that this thread's deferred reads have missed (residency.h), and forget those misses.
 * After 0, read_pool_collect() or read_pool_tick() calls `done` once. -ERR_BUSY: LIMIT_COLD_QUEUE reads wait already, or there
 * is no memory or no thread. */
int read_pool_fetch(struct read_pool *p, read_pool_done_fn *done, void *arg, uint64_t token);

/* `done` may fetch again. */
void read_pool_collect(struct read_pool *p);

/* As page_read_tick(). It replaces stalled threads, and calls `done` early for their fetches. Only the first miss of a fetch is
 * surely needed, so the caller waits only for that one, until it counts as hung. */
struct page_read_health read_pool_tick(struct read_pool *p, uint32_t timeout_ms);

/* A read is a page, or the pages of one large value. */
struct read_pool_stats {
    uint64_t reads;          /* that have ended */
    uint64_t fetches;        /* likewise */
    uint64_t wait_us;        /* the sum of their times until `done` */
    uint32_t pending;        /* queued or in flight */
    uint32_t most_in_flight; /* ever */
    uint32_t threads;

    /* Without bulk work. Fetches with the same `done` and token are one request. */
    struct read_pool_waits {
        uint64_t requests, fetches, wait_us;
    } available, linearizable;
};

void read_pool_stats(struct read_pool *p, struct read_pool_stats *out);

#endif
