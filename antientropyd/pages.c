/* Follows the pages of large collections that the workers move in bulk, because they are repair traffic too. Runs in
 * antientropyd; reads the workers' segments. */
#include "antientropyd/antientropyd.h"

#include "base/number.h"

#define LEAST_SHARE 8 /* pages leave the exchanges this fraction of repair_bandwidth */

/* A worker that restarts counts from 0. */
static void follow(const struct antientropyd *a, enum counter counter, struct page_traffic *t)
{
    uint64_t sum = antientropyd_sum_workers(a, counter);

    t->rate = t->known && sum > t->seen ? sum - t->seen : 0;
    t->total += t->rate;
    t->seen = sum;
    t->known = true;
}

void pages_tick(struct antientropyd *a)
{
    follow(a, CTR_collection_bytes_out, &a->pages_out);
    follow(a, CTR_collection_bytes_in, &a->pages_in);
    for (uint32_t p = 0; a->pages_in.rate > 0 && p < a->vnodes.partitions; p++) {
        if (change_needs_ms(a, p) == 0)
            continue;
        a->copied.bytes += a->pages_in.rate;
        repair_seg_publish_copied(&a->repair, &a->copied);
        return;
    }
}

uint64_t pages_spare_bandwidth(const struct antientropyd *a)
{
    uint64_t limit = a->conf.limits.repair_bandwidth_bytes;

    return limit - min_u64(a->pages_out.rate, limit - limit / LEAST_SHARE);
}
