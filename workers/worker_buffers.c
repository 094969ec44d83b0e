/* Gives this worker's two storage engines their shares of the write buffers (shm/buffer_share.h). */
#include "base/number.h"
#include "store/group/group_store.h"
#include "workers/group/group_host.h"

#include <malloc.h>

enum { TRIM_SHARE = 8, TRIM_MIN = 8 << 20 };

void worker_buffers_open(struct worker *w)
{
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

/* Large values come from the allocator, which keeps freed memory. Other workers are about to use as much. */
static void return_memory(struct worker *w, uint64_t allocated, uint64_t limit)
{
    uint64_t reserved = max_u64(allocated, limit);

    w->buffers.peak_bytes = max_u64(w->buffers.peak_bytes, allocated);
    if (w->buffers.peak_bytes < reserved + max_u64(reserved / TRIM_SHARE, TRIM_MIN))
        return;
    w->buffers.peak_bytes = allocated;
    malloc_trim(0);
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
    return_memory(w, vnodes.allocated_bytes + groups.memory_bytes,
                  shares[BUFFER_VNODES].limit_bytes + shares[BUFFER_GROUPS].limit_bytes);
}
