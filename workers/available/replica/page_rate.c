/* The bandwidth limits for pages. See page_rate.h. Runs in a worker; reads the other workers' segments. */
#include "workers/available/replica/page_rate.h"

#include "base/number.h"
#include "core/ring/datacenter.h"
#include "workers/worker.h"

#define SECOND_US   1000000u
#define BURST_US    100000u
#define LEAST_SHARE 8u /* shipping leaves pages this fraction of the limit */

static const struct worker_body *body_of(const struct worker *w, uint16_t index)
{
    const struct worker_seg *seg = index == w->index ? &w->seg : &w->sibling[index];

    return segment_mapped(&seg->segment) ? seg->body : NULL;
}

static uint64_t page_bytes_of_node(const struct worker *w)
{
    uint64_t bytes = 0;

    for (uint16_t i = 0; i < w->workers; i++) {
        const struct worker_body *body = body_of(w, i);

        bytes += body != NULL ? counter_get(&body->counters, CTR_collection_bytes_out) : 0;
    }
    return bytes;
}

static uint64_t remote_bytes_of_node(const struct worker *w)
{
    struct shipping sum = {0};

    for (uint8_t dc = 1; dc < datacenter_count(&w->view); dc++) {
        sum.shipped_bytes += w->page_rate.unpublished[dc];
        for (uint16_t i = 0; i < w->workers; i++)
            shipping_add(&sum, body_of(w, i), w->view.datacenters[dc].id);
    }
    return sum.shipped_bytes;
}

/* `node_bytes` does not include `bytes` yet. It falls when a worker restarts. */
static uint64_t charge(const struct worker *w, struct page_budget *b, uint64_t rate,
                       uint64_t node_bytes, size_t bytes)
{
    uint64_t now_us = w->engine.now_us;

    if (rate != b->rate || node_bytes < b->node_bytes ||
        now_us > token_bucket_due_us(&b->bucket) + SECOND_US)
        *b = (struct page_budget){.rate = rate, .used_us = now_us, .node_bytes = node_bytes};
    if (rate == 0)
        return 0;
    uint64_t elapsed_us = now_us - b->used_us;
    uint64_t share_us = elapsed_us - elapsed_us / LEAST_SHARE / w->workers;
    uint64_t owed = b->owed_bytes + node_bytes - b->node_bytes;
    uint64_t paid = min_u64(owed, (uint64_t)((double)share_us * (double)rate / SECOND_US));

    b->owed_bytes = min_u64(owed - paid, rate);
    b->node_bytes = node_bytes + bytes;
    b->used_us = now_us;
    /* The others sent their bytes over time, so the burst does not limit them. */
    token_bucket_take(&b->bucket, paid, rate, UINT64_MAX, now_us);
    return max_u64(token_bucket_take(&b->bucket, bytes, rate, BURST_US, now_us), now_us) - now_us;
}

uint64_t page_rate_charge(struct worker *w, uint16_t member, size_t bytes)
{
    struct page_rate *r = &w->page_rate;
    uint64_t pause_us =
        charge(w, &r->repair, w->conf.limits.repair_bandwidth_bytes, page_bytes_of_node(w), bytes);
    uint64_t due_us = copy_throttle_charge(&r->throttle, bytes, w->engine.now_us);

    pause_us = max_u64(pause_us, due_us - min_u64(due_us, w->engine.now_us));
    worker_seg_count(&w->seg, CTR_collection_bytes_out, bytes);
    if (!datacenter_is_remote(&w->view, member))
        return pause_us;
    uint64_t remote_us = charge(w, &r->remote, w->conf.limits.datacenter_bandwidth_bytes,
                                remote_bytes_of_node(w), bytes);

    r->unpublished[w->view.members[member].site] += bytes;
    return max_u64(pause_us, remote_us);
}
