/* The rows of shipping in worker-I.seg. See shipping.h. */
#include "shm/shipping.h"

#include "base/check.h"
#include "base/number.h"
#include "shm/worker_seg.h"

#define STORE(field, value) atomic_store_explicit(&(field), (value), memory_order_relaxed)

void shipping_publish(struct worker_body *worker, uint8_t dc, uint64_t datacenter,
                      const struct shipping *s)
{
    ASSERT(dc >= 1 && dc < LIMIT_DATACENTERS);
    struct shipping_row *row = &worker->shipping[dc - 1];

    /* A reader that sees the new topology, or a backlog that was lost, must see the reset too. */
    STORE(row->reset_us, s->reset_us);
    STORE(row->gap_us, s->gap_us);
    atomic_thread_fence(memory_order_release);
    STORE(row->topology, s->topology);
    STORE(row->objects, s->objects);
    STORE(row->bytes, s->bytes);
    STORE(row->oldest_ms, s->oldest_ms);
    STORE(row->shipped, s->shipped);
    STORE(row->shipped_bytes, s->shipped_bytes);
    STORE(row->dropped, s->dropped);
    STORE(row->overflowed, s->overflowed);
    STORE(row->counting, s->counting);
    atomic_store_explicit(&row->datacenter, datacenter, memory_order_release);
}

void shipping_publish_oldest(struct worker_body *worker, uint8_t dc, uint64_t oldest_ms)
{
    ASSERT(dc >= 1 && dc < LIMIT_DATACENTERS);
    STORE(worker->shipping[dc - 1].oldest_ms, oldest_ms);
}

void shipping_add(struct shipping *sum, const struct worker_body *worker, uint64_t datacenter)
{
    for (int i = 0; worker != NULL && datacenter != 0 && i < LIMIT_DATACENTERS - 1; i++) {
        const struct shipping_row *row = &worker->shipping[i];

        if (row->datacenter != datacenter)
            continue;
        uint64_t oldest_ms = row->oldest_ms;

        if (oldest_ms != 0 && (sum->oldest_ms == 0 || oldest_ms < sum->oldest_ms))
            sum->oldest_ms = oldest_ms;
        sum->topology += row->topology;
        sum->reset_us = max_u64(sum->reset_us, row->reset_us);
        sum->gap_us = max_u64(sum->gap_us, row->gap_us);
        sum->objects += row->objects;
        sum->bytes += row->bytes;
        sum->shipped += row->shipped;
        sum->shipped_bytes += row->shipped_bytes;
        sum->dropped += row->dropped;
        sum->overflowed |= row->overflowed != 0;
        sum->counting |= row->counting != 0;
        return;
    }
}
