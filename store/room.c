/* Room on the disk for what is buffered. See room.h. */
#include "store/room.h"

#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "core/space/space.h"

#include <inttypes.h>

enum {
    WORST_GROWTH = 10, /* bounds space_vnode_flush_bytes() for buffers at twice their limit */
    FEW = 64 << 10,    /* for the pages that a single row rewrites */
    ENTRY = 64,        /* bytes that a row takes besides its object, at most */
    ASK_US = 100000,   /* between two measurements */
    PUNCH_US = 1000000,
    PUNCH_AGAIN_US = 10000000, /* after an attempt that has changed nothing */
    PUNCH_HURRY = 10,          /* times as often while a flush has no room */
    FUTILE_RETRIES = 15, /* ASK_US apart; they outlast the journal's wait for its next attempt */
    SAY_US = 60000000,   /* between two lines in the log */
    HEADROOM_SHARE = 8, /* this part of storage.map_size is left for the pages that flushes copy, */
    HEADROOM_MAX = 64 << 20, /* ... but no more than this */
};

static uint64_t rows_bytes(const struct wbuf *b)
{
    return b->data_bytes + (uint64_t)b->count * ENTRY;
}

static uint64_t buffered_bytes(const struct vnode *v)
{
    uint64_t pages = v->pages_live.page_bytes + v->pages_live.entries.data_bytes +
                     v->pages_frozen.page_bytes + v->pages_frozen.entries.data_bytes;

    return pages + rows_bytes(&v->live) + rows_bytes(&v->frozen) + rows_bytes(&v->hints_live) +
           rows_bytes(&v->hints_frozen);
}

/* Bytes of pages that a vnode's file must have free, or grow by, when what is buffered and so much more is written
 * back. */
static uint64_t needs(const struct vnode *v, size_t more)
{
    return space_vnode_flush_bytes(buffered_bytes(v) + more);
}

/* A flush can do without a merge, but then its deletes free nothing. */
static uint64_t merge_bytes(const struct vnode *v)
{
    return min_u64(v->runs.bytes - v->runs.garbage_bytes, runs_policy_merge_bytes(v->runs.bytes));
}

/* The free pages that take disk space. */
static uint64_t slack_bytes(const struct vnode *v)
{
    return v->free_bytes - v->hole_bytes;
}

/* The disk space that so many bytes of new pages may take. LMDB reuses its oldest free pages first, and those are the holes. */
static uint64_t growth_bytes(const struct vnode *v, uint64_t bytes)
{
    return max_u64(min_u64(bytes, v->hole_bytes), bytes - min_u64(bytes, slack_bytes(v)));
}

/* What the buffers of all vnodes and the journal will take. */
static struct space_vnodes count_needs(const struct store *s)
{
    struct space_vnodes sum = {.journal_bytes = journal_wants(s->journal),
                               .retained_bytes = journal_retained(s->journal),
                               .stuck = engine_flush_is_stuck(s)};

    for (uint32_t p = 0; p < s->partitions; p++) {
        const struct vnode *v = s->vnodes[p];

        if (v == NULL || buffered_bytes(v) == 0)
            continue;
        sum.row_bytes += buffered_bytes(v);
        sum.flush_bytes += growth_bytes(v, needs(v, 0) + merge_bytes(v));
    }
    return sum;
}

/* Is there room for all, and so many bytes more? The other workers of the node take about as much as this one. */
static enum space_admission ask(struct store *s, size_t bytes)
{
    struct file_space disk = file_disk_space(s->data_dir);
    uint64_t workers = max_u64(s->conf.workers, 1);
    uint64_t most = (s->conf.write_buffer_bytes + bytes) * WORST_GROWTH +
                    s->open_count * (FEW + runs_policy_merge_bytes(s->conf.map_bytes)) +
                    s->conf.segment_bytes * 2;

    s->stats.disk_free_bytes = disk.bytes == FILE_SPACE_UNKNOWN ? UINT64_MAX : disk.free_bytes;
    s->margin_bytes = space_margin_bytes(disk.bytes);
    if (disk.free_bytes / workers > most)
        return SPACE_OPEN;
    struct space_vnodes account = count_needs(s);

    account.free_bytes = disk.free_bytes / workers;
    account.margin_bytes = s->margin_bytes / workers;
    return space_admit_vnodes(&account, bytes);
}

uint64_t room_needed(const struct store *s)
{
    struct space_vnodes sum = count_needs(s);

    return (sum.flush_bytes + sum.journal_bytes) * max_u64(s->conf.workers, 1);
}

bool room_for_any(struct store *s, size_t bytes)
{
    s->unasked_bytes += bytes;
    if (s->unasked_bytes >= SPACE_VNODE_PROBE_BYTES || s->now_us - s->asked_us >= ASK_US) {
        s->unasked_bytes = 0;
        s->asked_us = s->now_us;
        s->admission = ask(s, bytes);
    }
    return s->admission != SPACE_FULL;
}

int room_for(struct store *s, const struct vnode *v, size_t bytes)
{
    room_for_any(s, bytes);
    /* The last free pages are for deletes. Their merges add no rows, so half the room suffices. */
    if (s->admission == SPACE_OPEN || growth_bytes(v, needs(v, bytes) + merge_bytes(v) / 2) == 0)
        return 0;
    if (s->admission == SPACE_THROTTLED) {
        s->unasked_bytes = SPACE_VNODE_PROBE_BYTES; /* the next attempt may follow the flush */
        return -ERR_BUSY;
    }
    if (s->said_us == 0 || s->now_us - s->said_us > SAY_US) {
        log_error("the disk is nearly full: refusing writes that could not be flushed; free some "
                  "space or delete keys");
        s->said_us = s->now_us;
    }
    return -ERR_DISKFULL;
}

static void count_retry(struct store *s)
{
    if (s->now_us - s->retried_us < ASK_US || s->futile_retries == FUTILE_RETRIES)
        return;
    s->retried_us = s->now_us;
    s->futile_retries++;
}

int room_await(struct store *s)
{
    bool is_flushing = false;

    if (s->futile_retries == FUTILE_RETRIES)
        return -ERR_DISKFULL;
    s->in_the_way_lsn = journal_next_lsn(s->journal);
    for (uint32_t i = 0; i < s->flushing_count; i++) {
        struct vnode *v = s->flushing[i];

        is_flushing |= v->busy;
        v->retry_us = min_u64(v->retry_us, s->now_us + ASK_US);
    }
    /* A slow flush counts only when it has failed. */
    if (!is_flushing)
        count_retry(s);
    return -ERR_BUSY;
}

void room_note_job(struct store *s, const struct vnode *v)
{
    const struct vnode_work *w = &v->work;
    bool has_freed = w->runs.bytes < v->runs.bytes || w->hole_bytes > v->hole_bytes;

    if (w->keys < v->keys || (w->err == 0 && (w->todo & VNODE_FLUSH || has_freed)))
        s->futile_retries = 0;
    else if (w->err != 0)
        count_retry(s);
}

/* A delete makes room as soon as it is flushed, although its pages are freed only by a merge. */
static uint64_t used_bytes(const struct vnode *v)
{
    return v->file_bytes - min_u64(v->file_bytes, v->free_bytes + v->runs.garbage_bytes);
}

/* After a failure, a merge may free the pages that are missing, or may be what does not fit. So both ways take turns.
 * The merge goes first, because a flush without one would use up the reserve and free nothing. */
static enum runs_space space_for_runs(const struct store *s, const struct vnode *v)
{
    if (v->retry_us != 0 && v->frozen_lsn != 0 && !(v->work.todo & VNODE_FLUSH))
        return v->work.space; /* other work takes no turn from the flush */
    if (v->retry_us != 0)
        return !v->work.tight || v->work.space == RUNS_SPACE_NONE ? RUNS_SPACE_SHORT
                                                                  : RUNS_SPACE_NONE;
    bool near_map_size = v->file_bytes - v->free_bytes > s->conf.map_bytes / 4 * 3;

    return s->admission != SPACE_OPEN || near_map_size ? RUNS_SPACE_SHORT : RUNS_SPACE_AMPLE;
}

static uint64_t spare_bytes(const struct store *s)
{
    return s->stats.disk_free_bytes / max_u64(s->conf.workers, 1) / 2;
}

static bool is_filling(const struct store *s)
{
    return space_is_filling(s->admission, s->stats.disk_free_bytes, s->margin_bytes);
}

/* Not even the vnode's own flushes can use the free pages behind its holes. Would they add much to the free space? */
static bool has_stranded_slack(const struct store *s, const struct vnode *v)
{
    return v->hole_bytes > 0 && slack_bytes(v) > s->stats.disk_free_bytes / 4;
}

/* Other vnodes, the journal and the groups cannot use this vnode's free pages, and a compaction would need room for a copy.
 * Returns the free pages that it keeps, or 0 if it gives none away. */
static uint64_t kept_bytes(const struct store *s, const struct vnode *v)
{
    bool is_urgent = has_stranded_slack(s, v),
         has_changed = slack_bytes(v) != v->punched_slack_bytes;

    if (v->compaction.running || (!is_urgent && (!is_filling(s) || v->retry_us != 0)))
        return 0;
    uint64_t keep = merge_bytes(v) / 2 + FEW;
    uint64_t pause_us = !has_changed ? PUNCH_AGAIN_US : is_urgent ? 0 : PUNCH_US;

    if (engine_flush_is_stuck(s))
        pause_us /= PUNCH_HURRY;
    return slack_bytes(v) > keep + keep / 4 && s->now_us >= v->punched_us + pause_us ? keep : 0;
}

void room_plan_job(const struct store *s, struct vnode *v)
{
    /* A range that was too large for a merge may fit now. */
    v->work.reclaimed &= spare_bytes(s) <= v->work.spare_bytes;
    v->work.spare_bytes = spare_bytes(s);
    v->work.space = space_for_runs(s, v);
    v->work.keep_bytes = kept_bytes(s, v);
    if (v->work.keep_bytes > 0) {
        v->punched_us = s->now_us;
        v->punched_slack_bytes = slack_bytes(v);
    }
}

bool room_needs_reclaim(const struct store *s, const struct vnode *v)
{
    if (v->frozen_lsn != 0 || (!is_filling(s) && !has_stranded_slack(s, v)))
        return false;
    bool may_merge = !v->work.reclaimed || spare_bytes(s) > v->work.spare_bytes;

    return (v->runs.garbage_bytes > 0 && may_merge) || kept_bytes(s, v) > 0;
}

/* Would the vnode be too large with so many bytes more than its file holds now? */
static bool exceeds_map_size(const struct store *s, const struct vnode *v, size_t bytes)
{
    uint64_t share = s->conf.map_bytes / HEADROOM_SHARE;
    uint64_t headroom = share < HEADROOM_MAX ? share : HEADROOM_MAX;

    return used_bytes(v) + bytes + headroom > s->conf.map_bytes;
}

bool room_is_ample(struct store *s, const struct vnode *v, uint64_t bytes)
{
    const uint64_t most = needs(v, bytes) + merge_bytes(v);

    return ask(s, most) == SPACE_OPEN && !is_filling(s) && !exceeds_map_size(s, v, most);
}

bool room_partition_is_full(const struct store *s, const struct vnode *v)
{
    return v->at_map_size || exceeds_map_size(s, v, 0);
}

uint64_t room_map_size_percent(const struct store *s, const struct vnode *v)
{
    return (used_bytes(v) + buffered_bytes(v)) * 100 / s->conf.map_bytes;
}

void store_set_map_size(struct store *s, uint64_t bytes)
{
    for (uint32_t i = 0; bytes > s->conf.map_bytes && i < s->open_count; i++)
        s->open[i]->at_map_size = false;
    s->conf.map_bytes = bytes;
}

int room_in_partition(struct store *s, struct vnode *v, size_t bytes)
{
    uint64_t used = used_bytes(v), buffered = buffered_bytes(v);

    v->at_map_size = exceeds_map_size(s, v, bytes);
    if (!v->at_map_size &&
        (buffered == 0 || used + SPACE_VNODE_GROWTH * buffered + bytes <= s->conf.map_bytes))
        return 0;
    /* Only a flush shows how much room the buffered writes take, or how much the buffered deletes free. */
    store_flush(s, v->partition, true);
    if (!v->at_map_size)
        return v->retry_us != 0 ? -ERR_DISKFULL : -ERR_BUSY;
    log_limited(&s->map_size_log, LOG_ERROR,
                "partition %" PRIu32 " has reached storage.map_size (%" PRIu64 " of %" PRIu64
                " bytes in use): refusing writes to it; delete keys, or raise map_size and reload",
                v->partition, used, s->conf.map_bytes);
    return -ERR_DISKFULL;
}
