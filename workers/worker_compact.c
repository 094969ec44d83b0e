/* Compaction of a worker's vnodes and group replicas: its settings, requests and counters. */
#include "store/group/group_store.h"
#include "workers/linearizable/group/group_host.h"
#include "workers/worker.h"

void worker_compact_configure(struct worker *w)
{
    const struct compaction_conf conf = {.threshold = w->conf.storage.compact_threshold,
                                         .rate = w->conf.storage.compact_rate_bytes};

    store_set_compaction(w->store, &conf);
    group_store_set_compaction(group_host_store(w), &conf);
    group_store_set_snapshot_rate(group_host_store(w), w->conf.storage.snapshot_rate_bytes);
}

void worker_compact(void *arg, bool start, uint64_t fields[ENGINE_COMPACT_FIELDS])
{
    struct worker *w = arg;
    struct group_store_stats groups = {0};
    struct store_stats vnodes;

    if (start) {
        store_compact(w->store);
        group_store_compact(group_host_store(w));
    }
    store_stats(w->store, &vnodes);
    if (w->groups != NULL)
        group_store_stats(group_host_store(w), &groups);
    const struct compaction_stats *a = &vnodes.compaction, *b = &groups.compaction;

    fields[ENGINE_COMPACT_PENDING] = a->pending + b->pending;
    fields[ENGINE_COMPACT_DONE] = a->done + b->done;
    fields[ENGINE_COMPACT_FAILED] = a->failed + b->failed;
    fields[ENGINE_COMPACT_FREED_BYTES] = a->freed_bytes + b->freed_bytes;
    fields[ENGINE_COMPACT_FILE_BYTES] = vnodes.file_bytes + groups.rows_bytes;
    fields[ENGINE_COMPACT_RECLAIMABLE_BYTES] = a->reclaimable_bytes + b->reclaimable_bytes;
    fields[ENGINE_COMPACT_RUN] = w->child.incarnation;
}

void worker_compact_publish(struct worker *w)
{
    struct counter_block *c = &w->seg.body->counters;
    uint64_t fields[ENGINE_COMPACT_FIELDS];

    worker_compact(w, false, fields);
    counter_set(c, CTR_store_compactions, fields[ENGINE_COMPACT_DONE]);
    counter_set(c, CTR_store_compactions_failed, fields[ENGINE_COMPACT_FAILED]);
    counter_set(c, CTR_store_compactions_pending, fields[ENGINE_COMPACT_PENDING]);
    counter_set(c, CTR_store_compaction_freed, fields[ENGINE_COMPACT_FREED_BYTES]);
    counter_set(c, CTR_store_reclaimable_bytes, fields[ENGINE_COMPACT_RECLAIMABLE_BYTES]);
}
