/* Gives this worker's two storage engines their shares of the write buffers (shm/buffer_share.h), and returns
 * freed memory to the kernel. */
#include "base/buf_pool.h"
#include "base/number.h"
#include "core/linearizable/group/group_set.h"
#include "store/group/group_store.h"
#include "store/runs/row_cache.h"
#include "workers/linearizable/group/group_host.h"

#include <malloc.h>

enum {
    MAPPED_BYTES = 2 << 20,
    HEAP_TOP_BYTES = 16 << 20, /* are kept, so that a busy heap does not shrink and grow */
    POOL_BYTES = 32 << 20,     /* unless the groups have less for their write buffers */
    TRIM_BUSY_BYTES = 16 << 20,
    TRIM_IDLE_BYTES = 1 << 20,
    LONG_TRIM_BYTES = 128 << 20,
    IDLE_BYTES = 1 << 20, /* an idle worker writes less in IDLE_US */
    IDLE_US = 2000000,
    LONG_IDLE_US = 8000000,       /* short bursts of writes keep their few megabytes until then */
    CACHE_SHARE = 4,              /* of the write buffers' limits, at most */
    CACHE_REGROWTH_US = 10000000, /* a resize empties it */
};

void worker_buffers_open(struct worker *w)
{
    /* LMDB gets 2 MiB from calloc() for each file, and uses little of it. Only a new mapping is zero without taking memory,
     * and by default glibc stops mapping blocks of a size once it has freed one. */
    mallopt(M_MMAP_THRESHOLD, MAPPED_BYTES);
    mallopt(M_TRIM_THRESHOLD, HEAP_TOP_BYTES);
    for (enum buffer_engine engine = 0; engine < BUFFER_ENGINES; engine++) {
        w->buffers.shares[engine] =
            (struct buffer_share){.rows = w->board->buffers,
                                  .worker = w->index,
                                  .workers = w->workers,
                                  .engine = engine,
                                  .total_bytes = w->conf.storage.write_buffer_total_bytes,
                                  .growth_bytes = CONF_WORKER_BUFFER};
        buffer_share_start(&w->buffers.shares[engine]);
    }
}

/* Returns for how long the worker has been idle. */
static uint64_t note_idle(struct worker *w, uint64_t written)
{
    if (written >= w->buffers.written_bytes + IDLE_BYTES) {
        w->buffers.written_bytes = written;
        w->buffers.written_us = w->engine.now_us;
    }
    return w->engine.now_us - w->buffers.written_us;
}

/* By itself the allocator returns only mapped blocks and the end of its heap. A trim holds its lock, so another thread would
 * stop the loop for just as long. Instead, the trims follow the shrinking buffers in small steps. A busy worker keeps
 * what it will need again. */
static void trim_heap(struct worker *w, uint64_t allocated, uint64_t limit, uint64_t written)
{
    struct group_set *set = w->engine.group_set;
    uint64_t peak = w->buffers.peak_bytes = max_u64(w->buffers.peak_bytes, allocated);
    uint64_t busy_ms = group_set_busy_until_ms(set);
    bool after_large_request =
        busy_ms > w->buffers.trimmed_busy_ms && busy_ms < w->engine.now_us / 1000;
    bool after_burst = written >= w->buffers.trimmed_written_bytes + TRIM_BUSY_BYTES;
    uint64_t idle_us = note_idle(w, written);
    uint64_t spare = idle_us >= LONG_IDLE_US ? TRIM_IDLE_BYTES : TRIM_BUSY_BYTES;
    bool is_due = idle_us >= IDLE_US
                      ? after_large_request || after_burst || peak >= allocated + spare
                      : peak >= max_u64(allocated, limit) + TRIM_BUSY_BYTES;

    if (!is_due)
        return;
    /* Returning a gigabyte takes longer than an election timeout. */
    if (after_large_request || peak >= allocated + LONG_TRIM_BYTES) {
        group_set_expect_pause(set);
        w->buffers.trimmed_busy_ms = group_set_busy_until_ms(set);
    }
    w->buffers.peak_bytes = allocated;
    w->buffers.trimmed_written_bytes = written;
    malloc_trim(0);
}

/* The cache of rows borrows memory that the write buffers have reserved, and do not use. */
static void resize_cache(struct worker *w, uint64_t allocated, uint64_t limit)
{
    uint64_t room = min_u64(limit / CACHE_SHARE, (limit - min_u64(limit, allocated)) / 2);
    size_t bytes = ROW_CACHE_LEAST;

    while (2 * bytes <= room)
        bytes *= 2;
    if (bytes <= row_cache_bytes())
        w->buffers.regrowth_us = w->engine.now_us + CACHE_REGROWTH_US;
    if (bytes < row_cache_bytes() || w->engine.now_us >= w->buffers.regrowth_us)
        row_cache_resize(bytes);
}

void worker_buffers_turn(struct worker *w)
{
    struct buffer_share *shares = w->buffers.shares;
    struct group_store_stats groups;
    struct store_stats vnodes;

    if (w->groups == NULL)
        return;
    store_stats(w->store, &vnodes);
    group_store_stats(group_host_store(w), &groups);
    buffer_share_update(&shares[BUFFER_VNODES],
                        &(struct buffer_usage){.written_bytes = vnodes.journal_written_bytes,
                                               .needed_bytes = vnodes.buffer_bytes,
                                               .allocated_bytes = vnodes.allocated_bytes,
                                               .disk_free_bytes = vnodes.disk_free_bytes},
                        w->engine.now_us);
    buffer_share_update(&shares[BUFFER_GROUPS],
                        &(struct buffer_usage){.written_bytes = groups.applied_bytes,
                                               .needed_bytes = groups.needed_bytes,
                                               .allocated_bytes = groups.memory_bytes,
                                               .disk_free_bytes = vnodes.disk_free_bytes},
                        w->engine.now_us);
    store_set_buffer_limit(w->store, shares[BUFFER_VNODES].limit_bytes);
    group_store_set_memory(group_host_store(w), shares[BUFFER_GROUPS].limit_bytes);
    buf_pool_trim(min_u64(POOL_BYTES, shares[BUFFER_GROUPS].limit_bytes));
    uint64_t allocated = vnodes.allocated_bytes + groups.memory_bytes;
    uint64_t limit = shares[BUFFER_VNODES].limit_bytes + shares[BUFFER_GROUPS].limit_bytes;

    resize_cache(w, allocated, limit);
    trim_heap(w, allocated, limit, vnodes.journal_written_bytes + groups.written_bytes);
}
