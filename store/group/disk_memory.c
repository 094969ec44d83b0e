/* The memory that a worker's replicas share: their tables, log caches and flushes. Runs in the event loop. */
#include "store/group/disk_replica.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "core/linearizable/group/group_fragment.h"

enum {
    CACHE_SHARE = 4,    /* of the memory is for the log caches; the rest is for the tables */
    FLOOR_SHARE = 32,   /* of a budget is open to each replica, whatever the others use */
    TXN_SHARE = 8,      /* of the memory bounds a transaction of a flush */
    ALL_TXNS_SHARE = 8, /* likewise for one transaction of each replica together */
    TXN_MIN = 1 << 20,  /* unless that is more than TXN_SHARE */
    SHARD_TXN_MIN = 256 << 10,
    ROW_COST = 256, /* a flush takes as long for a row as for so many of its bytes */
    FULL_DISK_EXTRA = 16 << 20,
    LONG_ROWS_TABLE = 16 << 20,
    BULK_BYTES = 8 << 20, /* of row batches make whole ranges, so more would save nothing */
    GENTLE_GAP_US = 10000,
    GENTLE_SHARE = 8,
    BULKS_MOST = 64, /* batches and spans in a table; each read passes them */
};

static uint64_t table_bytes(const struct disk_replica *r)
{
    return disk_rows_memory(r->rows) + disk_rows_memory(r->stage.rows);
}

uint64_t disk_replica_memory(const struct disk_replica *r)
{
    ASSERT(r->life == DISK_OPEN);
    return table_bytes(r) + r->rows->live.spare_bytes + r->rows->live.unused_bytes +
           r->log.cached_bytes;
}

static uint64_t cache_budget(const struct group_store *s)
{
    return s->conf.memory_bytes / CACHE_SHARE;
}

uint64_t disk_memory_table_budget(const struct group_store *s)
{
    return s->conf.memory_bytes - cache_budget(s);
}

/* The floors of all replicas together take at most half of a budget. */
static uint64_t floor_of(const struct disk_replica *r, uint64_t budget)
{
    return budget / disk_max(FLOOR_SHARE, 2 * (uint64_t)r->store->replica_count);
}

/* Can the others count on it to end its flush or its batch? */
static bool is_sound(const struct disk_replica *r)
{
    return r->rows->error == 0 && r->log.error == 0 && r->log.retry_us == 0 && !r->stalled;
}

/* The memory of all replicas: this one's as it is now, and the others' as they have last counted it. */
static struct disk_usage usage_with(const struct disk_replica *r, struct disk_usage *own)
{
    const struct disk_usage *all = &r->store->usage, *old = &r->counted;
    bool large = r->life == DISK_OPEN &&
                 r->rows->live.bytes > floor_of(r, disk_memory_table_budget(r->store));

    ASSERT(old->tables <= all->tables && old->caches <= all->caches &&
           old->large_count <= all->large_count);
    *own = (struct disk_usage){0};
    if (r->life == DISK_OPEN)
        *own = (struct disk_usage){table_bytes(r),
                                   r->log.cached_bytes,
                                   r->rows->live.spare_bytes,
                                   large ? r->rows->live.bytes : 0,
                                   large,
                                   r->rows->tree.env != NULL,
                                   is_sound(r) && r->rows->flushing,
                                   is_sound(r) && r->between_fragments,
                                   r->piece_bytes,
                                   r->unflushed_bytes,
                                   r->throttled};
    return (struct disk_usage){all->tables - old->tables + own->tables,
                               all->caches - old->caches + own->caches,
                               all->spares - old->spares + own->spares,
                               all->large_bytes - old->large_bytes + own->large_bytes,
                               all->large_count - old->large_count + own->large_count,
                               all->files - old->files + own->files,
                               all->flushes - old->flushes + own->flushes,
                               all->batches - old->batches + own->batches,
                               all->pieces - old->pieces + own->pieces,
                               all->unflushed - old->unflushed + own->unflushed,
                               all->throttled - old->throttled + own->throttled};
}

struct disk_usage disk_memory_usage(const struct disk_replica *r)
{
    return usage_with(r, &(struct disk_usage){0});
}

static void wake_starved(struct group_store *s)
{
    s->has_starved = false;
    GROUP_FOR_ROWS (struct disk_replica, r, &s->replicas) {
        if (r->life != DISK_OPEN || !r->starved)
            continue;
        r->starved = false;
        r->has_news = true;
        group_schedule_set(&s->replicas.schedule, r->group, 0);
    }
    disk_jobs_wake(s->jobs);
}

static uint64_t throttled_us(const struct group_store *s)
{
    return s->stats.throttled_us +
           (s->throttled_since_us != 0 ? clock_mono_us() - s->throttled_since_us : 0);
}

static void time_throttling(struct group_store *s)
{
    bool throttled = s->usage.throttled > 0 && s->usage.flushes + s->usage.batches > 0;

    if (throttled == (s->throttled_since_us != 0))
        return;
    s->stats.throttled_us = throttled_us(s);
    s->throttled_since_us = throttled ? clock_mono_us() : 0;
    cpu_set_urgent(throttled || s->hurried_until_us != 0);
}

void disk_replica_account(struct disk_replica *r)
{
    struct disk_usage own;

    r->store->usage = usage_with(r, &own);
    time_throttling(r->store);
    if (r->store->has_starved &&
        (own.flushes < r->counted.flushes || own.batches < r->counted.batches))
        wake_starved(r->store);
    r->counted = own;
    group_schedule_set(&r->store->replicas.schedule, r->group,
                       r->has_news            ? 0
                       : r->life == DISK_OPEN ? r->due_us
                                              : DISK_NEVER);
}

/* A long flush releases the free part of the budget step by step. Otherwise writers would fill it at
 * once, and then wait for the rest of the flush. Rows alone do not measure its progress: those of the change stream
 * are few and large, and come last. */
static uint64_t held_back(const struct disk_rows *rows, uint64_t budget)
{
    const struct disk_table *frozen = &rows->frozen;

    ASSERT(rows->flushing || frozen->bytes == 0);
    if (frozen->bytes < budget / 4 || frozen->bytes >= budget ||
        rows->frozen_written >= frozen->count)
        return 0;
    uint64_t all = frozen->count * ROW_COST + frozen->row_bytes;
    uint64_t done = rows->frozen_written * ROW_COST + rows->frozen_written_bytes;

    return (uint64_t)(0.75 * (double)(budget - frozen->bytes) * (double)(all - done) / (double)all);
}

void disk_memory_stats(const struct group_store *s, struct group_store_stats *out)
{
    uint64_t budget = disk_memory_table_budget(s), held = 0;

    /* A smaller limit would take what a flush releases, and the writers would wait for its end. */
    GROUP_FOR_ROWS (const struct disk_replica, r, &s->replicas)
        if (r->life == DISK_OPEN)
            held = disk_max(held, held_back(r->rows, budget));
    out->memory_limit = s->conf.memory_bytes;
    out->needed_bytes = (s->usage.tables + held) * CACHE_SHARE / (CACHE_SHARE - 1);
    out->replay_bytes = s->usage.unflushed;
    out->throttled_us = throttled_us(s);
}

bool disk_replica_tables_full(const struct disk_replica *r, const struct disk_rows *rows)
{
    uint64_t budget = disk_memory_table_budget(r->store);

    ASSERT(rows == r->rows || rows == r->stage.rows);
    if (rows->live.overlay.bulks.count >= BULKS_MOST && rows->error != -ERR_DISKFULL)
        return true;
    if (disk_rows_memory(rows) <= floor_of(r, budget))
        return false;
    /* This flush may end only after deletes that are not applied yet. */
    if (rows == r->rows && rows->error == -ERR_DISKFULL)
        return disk_memory_usage(r).tables >= budget + FULL_DISK_EXTRA;
    return disk_memory_usage(r).tables + held_back(rows, budget) >= budget;
}

/* Must an entry wait for other replicas? The floors of all replicas are a bound only for entries that fit into them. And
 * the size of a batch in fragments is not known, so the replicas apply such batches one at a time. */
bool disk_memory_must_yield(const struct disk_replica *r, const struct raft_entry *entry)
{
    uint64_t budget = disk_memory_table_budget(r->store);
    bool in_fragments = group_fragment_continues(entry);

    ASSERT(!r->between_fragments);
    if (!in_fragments && entry->data.len <= floor_of(r, budget))
        return false;
    struct disk_usage u = disk_memory_usage(r);

    return (in_fragments && u.batches > 0) || (u.tables >= budget && u.flushes + u.batches > 0);
}

/* LMDB keeps the page buffers of an environment's largest transaction until the environment is closed. */
size_t disk_memory_txn_bytes(const struct disk_replica *r)
{
    uint64_t memory = r->store->conf.memory_bytes;
    uint64_t share = memory / ALL_TXNS_SHARE / disk_max(disk_memory_usage(r).files, 1);

    return disk_min(memory / TXN_SHARE, disk_max(share, disk_share(r, TXN_MIN, SHARD_TXN_MIN))) + 1;
}

/* Writes are arriving, but much more slowly than the flush takes them. */
bool disk_memory_flushes_gently(const struct disk_replica *r)
{
    return r->last_applied_us + GENTLE_GAP_US > clock_mono_us() &&
           r->rows->live.bytes < r->rows->frozen.bytes / GENTLE_SHARE &&
           disk_memory_usage(r).tables < disk_memory_table_budget(r->store) / 8 * 5;
}

void disk_memory_trim_cache(struct disk_replica *r)
{
    uint64_t budget = cache_budget(r->store);

    if (r->log.cached_bytes <= DISK_BLOCK_BYTES)
        return;
    uint64_t others = disk_memory_usage(r).caches - r->log.cached_bytes;

    disk_log_evict(&r->log, disk_min(r->log_needed, r->rows->applied.point.index),
                   disk_max(budget - disk_min(budget, others), floor_of(r, budget) + 1));
}

bool disk_memory_trim_spares(struct disk_replica *r)
{
    if (r->rows->live.spare_bytes > 0) {
        struct disk_usage u = disk_memory_usage(r);

        /* An idle replica has counted its keys. Other workers may wait for its memory. */
        if (r->keys_counted || u.tables + u.spares > disk_memory_table_budget(r->store))
            disk_table_drop_spares(&r->rows->live);
    }
    return disk_table_release(&r->rows->live) ||
           (r->stage.rows != NULL && disk_table_release(&r->stage.rows->live));
}

/* The larger tables go first. Of two, that is one with half the other's size or more. */
bool disk_memory_needs_flush(const struct disk_replica *r)
{
    uint64_t live = r->rows->live.bytes, budget = disk_memory_table_budget(r->store);

    if (r->rows->live.overlay.bulks.bytes >= BULK_BYTES ||
        r->rows->live.overlay.bulks.count >= BULKS_MOST / 2)
        return true;
    /* A large table saves the merges of scattered rows. Long rows mostly go to the end of the file's elements, so for them it
     * would only take fresh memory and log segments. */
    if (live >= LONG_ROWS_TABLE && disk_table_has_long_rows(&r->rows->live))
        return true;
    if (live <= floor_of(r, budget))
        return false;
    struct disk_usage u = disk_memory_usage(r);

    return u.tables >= budget / 2 && 3 * live * u.large_count >= 2 * u.large_bytes;
}
