/* Sorted write-back of one vnode. Runs in the flush thread, and in the loop thread while a worker
 * recovers, before the flush thread exists. Touches v->work, v->env's writer and the frozen buffers,
 * nothing else of the vnode. */
#include "store/flush/flush_impl.h"

#include "base/check.h"
#include "base/cpu.h"
#include "base/err.h"
#include "store/buffer/old_rows.h"
#include "store/fs/file.h"
#include "store/fs/reserve.h"
#include "store/fs/suspect.h"
#include "store/lmdb/lmdb_holes.h"
#include "store/row/index_row.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

enum {
    TXN_BYTES = 4 << 20, /* bytes of objects in one transaction */
    SALVAGE_ROOM = 3,    /* times the damaged file, for what is brought from there */
    TIGHT_ROWS = 1,      /* rows in one where the pages that are free in a file must do */
    GIVE_WAY_ROWS = 32,  /* between moments at which the loop may take back its CPU */
    NEW_ID = VNODE_RENEW | VNODE_NEW_ID,
};

static int write_hint(struct flush *f, const struct wbuf_entry *e)
{
    uint8_t key[INDEX_HINT_KEY], value[INDEX_HINT_VALUE];
    uint64_t time_ms;

    index_hint_key(e->data, &e->pos, key);
    if (e->data[24] != 0) {
        memcpy(&time_ms, e->data + 16, sizeof time_ms);
        index_hint_value(key, time_ms, value);
        return vnode_txn_put(&f->txn, LMDB_HINTS, slice_of(key, sizeof key),
                             slice_of(value, sizeof value), false);
    }
    return vnode_txn_delete(&f->txn, LMDB_HINTS, slice_of(key, sizeof key), true);
}

/* How many of `count` entries go into one transaction. They are spread evenly over the whole file, and
 * touch at most every page. */
static uint32_t chunk_of(const struct flush *f, uint32_t count)
{
    uint64_t pages = f->v->work.file_bytes / FILE_PAGE;
    uint64_t per_page = pages == 0 ? 16 : count / pages;

    if (per_page < 1)
        per_page = 1;
    return (uint32_t)(flush_pages_allowed(f) * per_page);
}

static void fetch_entries(struct flush *f, const struct wbuf_sorted *entries, uint32_t left)
{
    struct flush_rows rows = {.flush = f, .has_notes = true};

    for (; rows.count < left && rows.count < FLUSH_FETCH_ROWS; rows.count++)
        rows.positions[rows.count] = &entries[rows.count].entry->pos;
    flush_fetch_rows(&rows);
}

/* Write the first of the entries that are left in one transaction; *done is how many. It takes at most `chunk` for the
 * B-tree, and sorted runs have their own limit. */
static int flush_chunk(struct flush *f, const struct wbuf_sorted *entries, uint32_t left,
                       uint32_t chunk, uint32_t *done)
{
    uint64_t bytes = 0, leaf_bytes = 0, leaf_room = flush_pages_allowed(f) * FILE_PAGE / 2;
    const struct position *previous = NULL;
    int err = flush_begin(f);

    for (*done = 0; err == 0 && *done < left; (*done)++) {
        const struct wbuf_entry *e = entries[*done].entry;

        if (chunk == 0 || bytes >= TXN_BYTES || leaf_bytes >= leaf_room ||
            !flush_has_room(f, previous, &e->pos))
            break;
        if (*done % GIVE_WAY_ROWS == 0)
            cpu_give_way();
        if (!runs_hold(f->txn.runs, LMDB_DATA, flush_position(&e->pos))) {
            chunk--;
            bytes += e->len;
            leaf_bytes +=
                e->len < FILE_PAGE / 2 ? e->len : 0; /* larger ones lie in overflow pages */
        }
        if (*done % FLUSH_FETCH_ROWS == 0)
            fetch_entries(f, entries + *done, left - *done);
        err = flush_write_entry(f, e);
        previous = &e->pos;
    }
    f->early = *done < left;
    err = flush_commit(f, err);
    return err != 0 ? err : flush_convert(f, *done);
}

/* Entries that leave nothing alive come first, in their order; how many. They make room for the others. */
static uint32_t dead_first(struct flush *f, uint32_t count)
{
    struct wbuf_sorted *alive = malloc(count * sizeof *alive);
    uint32_t dead = 0, others = 0;

    if (alive == NULL)
        return 0;
    for (uint32_t i = 0; i < count; i++)
        if (flush_is_dead(f, f->sorted[i].entry))
            f->sorted[dead++] = f->sorted[i];
        else
            alive[others++] = f->sorted[i];
    memcpy(f->sorted + dead, alive, others * sizeof *alive);
    free(alive);
    return dead;
}

/* Write the entries from `at` to `end`. Where only the pages that are free in the file may be left, it begins
 * with few in a transaction. */
static int flush_entries(struct flush *f, uint32_t at, uint32_t end)
{
    uint32_t most = chunk_of(f, f->v->frozen.count), done;
    uint32_t chunk = f->v->work.tight ? TIGHT_ROWS : most;
    int err = 0;

    while (err == 0 && at < end) {
        err = flush_chunk(f, f->sorted + at, end - at, chunk, &done);
        at += done;
        chunk = chunk < most / 2 ? chunk * 2 : most;
    }
    return err;
}

static int flush_objects(struct flush *f)
{
    const struct wbuf *b = &f->v->frozen;
    uint32_t dead;
    int err = 0;

    if (b->count == 0 ||
        (err = flush_convert_ahead(f, b->count, b->data_bytes, b->data_bytes)) != 0)
        return err;
    f->fills = b->count > 2 * f->v->work.keys;
    f->sorted = malloc(b->count * sizeof *f->sorted);
    if (f->sorted == NULL)
        return -ERR_NOMEM;
    cpu_give_way();
    wbuf_sort(b, f->sorted);
    old_rows_sort(b);
    dead = f->v->work.tight ? dead_first(f, b->count) : 0;
    if (dead > 0) {
        reserve_begin_use();
        err = flush_entries(f, 0, dead);
        reserve_end_use();
    }
    if (err == 0)
        err = flush_entries(f, dead, b->count);
    free(f->sorted);
    return err != 0 ? err : flush_split_after_flush(f);
}

static int flush_hints(struct flush *f)
{
    uint32_t cursor = 0;
    struct wbuf_entry *e;
    int err;

    if (f->v->hints_frozen.count == 0)
        return 0;
    err = flush_begin(f);
    while (err == 0 && (e = wbuf_next(&f->v->hints_frozen, &cursor)) != NULL)
        err = write_hint(f, e);
    err = flush_commit(f, err);
    return err != 0 ? err : flush_convert(f, f->v->hints_frozen.count);
}

/* With this order, each commit leaves every object in the file with its pages. */
static int flush_in_order(struct flush *f)
{
    int err = flush_pages_put(f);

    err = err != 0 ? err : flush_objects(f);
    return err != 0 ? err : flush_pages_remove(f);
}

/* On a full disk, what frees space goes first. Until the flush ends, only the journal keeps objects and pages consistent. */
static int flush_deletes_first(struct flush *f)
{
    if (f->v->pages_frozen.entries.count == 0)
        return flush_objects(f);
    reserve_begin_use();
    int removed = flush_pages_remove(f);

    reserve_end_use();
    int err = removed == 0 || removed == -ERR_DISKFULL ? flush_objects(f) : removed;

    err = err != 0 ? err : removed;
    return err != 0 ? err : flush_pages_put(f);
}

/* Pages must not get ahead of the journal. Its replay would bring back an older object, whose pages the flush has removed. */
static int flush_buffers(struct flush *f)
{
    const struct vnode_work *w = &f->v->work;
    int err = w->sync_lsn != 0 ? f->conf->await_sync(f->conf->arg, w->sync_lsn) : 0;

    if (err == 0)
        err = w->tight ? flush_deletes_first(f) : flush_in_order(f);
    return err != 0 ? err : flush_hints(f);
}

/* Reserve numbers, or take a new id. */
static int change_meta(struct flush *f)
{
    struct vnode_work *w = &f->v->work;
    int err = flush_begin(f);

    f->renew = (w->todo & NEW_ID) != 0;
    f->amnesia = (w->todo & VNODE_RENEW) != 0;
    if (!f->renew)
        w->meta.reserved += VNODE_DOT_BLOCK;
    return flush_commit(f, err);
}

/* Take over the standing and the horizon that were asked for, if they are meant for this id still. */
static int mark(struct flush *f)
{
    struct vnode_work *w = &f->v->work;

    if (w->mark_id != w->meta.id)
        return 0;
    int err = flush_begin(f);

    w->meta.standing = w->mark_standing;
    w->meta.horizon_ms = w->mark_horizon_ms;
    return flush_commit(f, err);
}

/* A salvage, or a job that met a full disk, may end with a commit that is not synced. */
static void note_commits(struct vnode *v, const struct flush_conf *conf)
{
    if (v->env != NULL && !atomic_load(&v->unlinked))
        commits_note(conf->vnode->commits, v->partition, v->work.meta.id, v->work.synced_commits);
}

static void replace(struct flush *f)
{
    struct vnode *v = f->v;
    /* Nothing has checked whether a file that was never open is an old copy. */
    bool may_be_stale = v->work.ruin.fd != 0 || v->work.meta.standing == STANDING_AWAY;
    /* A file that could not be opened has its empty successor already. */
    int err = v->env != NULL && v->work.ruin.fd != 0 ? 0 : vnode_replace(v, f->conf->vnode);

    if (err != 0 && err != -ERR_DISKFULL)
        check_panic("vnode %" PRIu32 " is damaged and cannot be replaced: %s", v->partition,
                    err_text(err));
    if (err == 0 && v->env != NULL) {
        lmdb_env_make_room(v->env, SALVAGE_ROOM * v->work.ruin.bytes); /* nobody reads it yet */
        flush_salvage(f, may_be_stale);
        flush_note_next_times(f);
        vnode_measure(v, v->env);
    }
    v->work.err = err;
    note_commits(v, f->conf);
    buf_free(&f->bucket);
    free(f->changes);
    f->changes = NULL;
    suspect_working(SUSPECT_NONE);
}

static void preload(struct vnode *v)
{
    v->work.preloaded = v->work.file_bytes > v->work.preload_bytes || lmdb_env_preload(v->env);
}

/* The work that may meet a damaged row. Doing it twice does no harm. */
static int write_rows(struct flush *f)
{
    const struct vnode_work *w = &f->v->work;
    int err = 0;

    f->records = f->bytes = 0;
    if (w->todo & VNODE_FLUSH)
        err = flush_buffers(f);
    if (w->todo == VNODE_APPEND && !f->repaired)
        err = flush_append(f);
    if (err == 0 && w->todo & VNODE_EXPIRE)
        err = flush_expire(f);
    if (err == 0 && w->todo & VNODE_MARK)
        err = mark(f);
    if (err == 0 && w->todo & VNODE_PURGE && w->meta.standing == STANDING_WHOLE)
        err = flush_purge(f);
    if (err == 0 && w->todo & VNODE_BACKFILL)
        err = flush_backfill(f);
    if (err == 0 && w->todo & VNODE_SPLIT)
        err = flush_split_step(f);
    return err;
}

static int write_all(struct flush *f)
{
    struct vnode_work *w = &f->v->work;
    int err = w->todo & VNODE_WIPE ? flush_wipe(f) : 0;

    if (err == 0 && w->todo & (NEW_ID | VNODE_RESERVE))
        err = w->todo & VNODE_REBUILD ? flush_repair(f, true) : change_meta(f);
    if (err == 0 && w->todo & VNODE_INDEX)
        err = flush_repair(f, false);
    if (err == 0 && (w->todo & VNODE_RECLAIM || (w->tight && !w->reclaimed)))
        err = flush_reclaim(f);
    if (err == 0)
        err = write_rows(f);
    if (err == -ERR_FORMAT && (err = flush_repair(f, true)) == 0)
        err = write_rows(f);
    if (err == 0 && w->todo & VNODE_MERGE)
        err = flush_merge(f, &w->costly);
    return err;
}

/* On a full disk too, the job ends with what it has committed. */
static int end_job(struct flush *f, int status)
{
    int err = status == -ERR_DISKFULL ? runs_release_pages(f->v->env) : 0;

    if (err == 0)
        err = flush_note_next_times(f);
    if (err == 0)
        err = flush_sync(f);
    if (err == 0 && f->v->work.keep_bytes > 0 &&
        lmdb_holes_punch(f->v->env, f->v->work.keep_bytes) == -ERR_CORRUPT)
        err = -ERR_CORRUPT;
    return err != 0 ? err : status;
}

void flush_work(struct vnode *v, const struct flush_conf *conf)
{
    struct flush f = {.v = v, .conf = conf};
    int err = 0;

    suspect_working(v->partition);
    if (v->work.todo & VNODE_REPLACE) {
        replace(&f);
        return;
    }
    if (v->work.todo == VNODE_PRELOAD) {
        preload(v);
        suspect_working(SUSPECT_NONE);
        return;
    }
    lmdb_env_check_readers(
        v->env); /* one forgotten snapshot would make the file grow without end */
    err = write_all(&f);
    if (err == 0 || err == -ERR_DISKFULL)
        err = end_job(&f, err);
    if (err == -ERR_VERSION)
        check_panic("vnode %" PRIu32 ": a later release has written to its file; run that release",
                    v->partition);
    if (err == -ERR_INVAL || err == -ERR_FORMAT)
        err = -ERR_CORRUPT; /* LMDB met what it never wrote */
    if (err != 0 && err != -ERR_DISKFULL && err != -ERR_CORRUPT)
        check_panic("vnode %" PRIu32 ": flush failed: %s; check the disk", v->partition,
                    err_text(err));
    v->work.err = err;
    v->work.flushed_records = f.records;
    v->work.flushed_bytes = f.bytes;
    v->work.file_bytes = lmdb_env_bytes(v->env);
    reserve_fill(
        v->work.keys > 0 || v->work.runs.has_collections ? v->work.file_bytes * v->work.vnodes : 0);
    if (err != -ERR_CORRUPT) {
        vnode_measure(v, v->env);
        note_commits(v, conf);
        preload(v);
    }
    if (v->work.todo & VNODE_COMPACT)
        flush_compact(&f);
    buf_free(&f.bucket);
    free(f.changes);
    suspect_working(SUSPECT_NONE);
}
