/* Compaction of a worker's vnodes and group replicas: its settings, requests and counters. */
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/varint.h"
#include "core/available/large/large.h"
#include "ipc/aside.h"
#include "store/commit/commit_area.h"
#include "store/commit/commit_file.h"
#include "store/fs/file.h"
#include "store/group/group_store.h"
#include "workers/catalog/catalog_host.h"
#include "workers/linearizable/group/group_host.h"
#include "workers/worker.h"

#include <stdlib.h>

/* Until a sealed commit log must be gone, and the catalog's file must be replaced. */
constexpr uint64_t NODE_FILES_US = 120'000'000;

/* The parts of an erasure that neither store does. */
static struct {
    bool
        awaits_pages; /* the store starts when the large collections have deleted their old pages */
    bool is_running, is_open; /* the look at the files of the whole node; its thread */
    uint64_t started_us, looked_us, failed, set_aside;
    struct aside aside;
    uint64_t found_aside; /* by the last look */
} erasure;

void worker_compact_close(void)
{
    if (erasure.is_open)
        aside_close(&erasure.aside);
}

static uint64_t count_entries(const char *data_dir, const char *folder)
{
    struct file_list list = {0};
    uint64_t count = 0;

    file_path(list.folder, "%s/%s", data_dir, folder);
    while (file_list_next(&list))
        count++;
    return count;
}

/* It blocks. -ERR_AGAIN: the committer has not deleted a sealed commit log yet. */
static int look_at_files(void *arg)
{
    const struct worker *w = arg;
    const struct commit_area *area = store_commit_area(w->store);
    const size_t prefix = strlen(COMMIT_FILE_PREFIX);
    struct file_list list = {0};
    bool remains = false;

    erasure.found_aside = count_entries(w->conf.node.data_dir, "quarantine") +
                          count_entries(w->conf.node.data_dir, "superseded");
    file_path(list.folder, "%s/groups", w->conf.node.data_dir);
    while (file_list_next(&list))
        remains |= strncmp(list.name, COMMIT_FILE_PREFIX, prefix) == 0 &&
                   (area == NULL || strtoull(list.name + prefix, NULL, 16) != area->open_file);
    return remains ? -ERR_AGAIN : list.err == -ERR_NOTFOUND ? 0 : list.err;
}

static void end_look(void *arg, int rc)
{
    const struct worker *w = arg;
    bool has_old_catalog = catalog_host_is_erasing(w);

    if (erasure.looked_us < erasure.started_us ||
        ((rc != 0 || has_old_catalog) && erasure.looked_us < erasure.started_us + NODE_FILES_US))
        return;
    if (has_old_catalog)
        log_warn("cannot erase the deleted scripts and users in %s/catalog, because the node "
                 "cannot write that file",
                 w->conf.node.data_dir);
    if (rc != 0)
        log_warn("cannot erase the deleted values in the commit log in %s/groups: %s",
                 w->conf.node.data_dir,
                 rc == -ERR_AGAIN ? "a worker or a log still needs it" : err_text(rc));
    erasure.failed += rc != 0 || has_old_catalog;
    erasure.set_aside = erasure.found_aside;
    erasure.is_running = false;
}

static void advance_erasure(struct worker *w)
{
    if (erasure.awaits_pages && !large_is_erasing(coord_large(w->coord))) {
        erasure.awaits_pages = false;
        store_erase(w->store);
    }
    if (!erasure.is_running || erasure.aside.busy)
        return;
    erasure.looked_us = clock_mono_us();
    erasure.is_open = erasure.is_open || aside_open(&erasure.aside, w->loop) == 0;
    if (!erasure.is_open || aside_run(&erasure.aside, look_at_files, end_look, w) != 0)
        end_look(w, -ERR_NOMEM);
}

static void start_erasure(struct worker *w, struct slice indexes)
{
    struct commit_area *area = store_commit_area(w->store);
    uint64_t group, index;

    erasure.awaits_pages = true;
    large_begin_erasure(coord_large(w->coord), clock_mono_us());
    for (uint32_t number = 0; w->groups != NULL && number < GROUP_NUMBERS; number++)
        group_store_erase(group_host_store(w), group_id(number), 0);
    while (w->groups != NULL && varint_take(&indexes, &group) && varint_take(&indexes, &index))
        if (group < GROUP_NUMBERS)
            group_store_erase(group_host_store(w), group_id((uint32_t)group), index);
    /* One worker is enough, because the catalog's file and the commit log belong to the node. */
    if (w->engine.worker != 0)
        return;
    catalog_host_erase(w);
    if (area != NULL && commit_area_seal(area, area->open_file))
        commit_area_ring(area);
    erasure.is_running = true;
    erasure.started_us = clock_mono_us();
}

void worker_compact_configure(struct worker *w)
{
    const struct compaction_conf conf = {.threshold = w->conf.storage.compact_threshold,
                                         .rate = w->conf.storage.compact_rate_bytes};

    store_set_compaction(w->store, &conf);
    group_store_set_compaction(group_host_store(w), &conf);
    group_store_set_snapshot_rate(group_host_store(w), w->conf.storage.snapshot_rate_bytes);
}

void worker_compact(void *arg, enum engine_compact_verb verb, struct slice indexes,
                    uint64_t fields[ENGINE_COMPACT_FIELDS])
{
    struct worker *w = arg;
    struct group_store_stats groups = {0};
    struct store_stats vnodes;

    if (verb == ENGINE_COMPACT_ERASE)
        start_erasure(w, indexes);
    advance_erasure(w);
    if (verb == ENGINE_COMPACT_START) {
        store_compact(w->store);
        group_store_compact(group_host_store(w));
    }
    store_stats(w->store, &vnodes);
    if (w->groups != NULL)
        group_store_stats(group_host_store(w), &groups);
    const struct compaction_stats *a = &vnodes.compaction, *b = &groups.compaction;

    fields[ENGINE_COMPACT_PENDING] =
        a->pending + b->pending + erasure.is_running + erasure.awaits_pages;
    fields[ENGINE_COMPACT_DONE] = a->done + b->done;
    fields[ENGINE_COMPACT_FAILED] = a->failed + b->failed + erasure.failed;
    fields[ENGINE_COMPACT_FREED_BYTES] = a->freed_bytes + b->freed_bytes;
    fields[ENGINE_COMPACT_FILE_BYTES] = vnodes.file_bytes + groups.rows_bytes;
    fields[ENGINE_COMPACT_RECLAIMABLE_BYTES] = a->reclaimable_bytes + b->reclaimable_bytes;
    fields[ENGINE_COMPACT_RUN] = w->child.incarnation;
    fields[ENGINE_COMPACT_SET_ASIDE] = erasure.set_aside;
}

void worker_compact_publish(struct worker *w)
{
    struct counter_block *c = &w->seg.body->counters;
    uint64_t fields[ENGINE_COMPACT_FIELDS];

    worker_compact(w, ENGINE_COMPACT_STATUS, slice_str(""), fields);
    counter_set(c, CTR_store_compactions, fields[ENGINE_COMPACT_DONE]);
    counter_set(c, CTR_store_compactions_failed, fields[ENGINE_COMPACT_FAILED]);
    counter_set(c, CTR_store_compactions_pending, fields[ENGINE_COMPACT_PENDING]);
    counter_set(c, CTR_store_compaction_freed, fields[ENGINE_COMPACT_FREED_BYTES]);
    counter_set(c, CTR_store_reclaimable_bytes, fields[ENGINE_COMPACT_RECLAIMABLE_BYTES]);
}
