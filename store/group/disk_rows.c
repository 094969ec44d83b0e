/* The rows of a replica. See disk_rows.h. */
#include "store/group/disk_rows.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "core/linearizable/group/group_name.h"
#include "store/fs/file.h"
#include "store/fs/reserve.h"
#include "store/fs/suspect.h"
#include "store/group/disk_append.h"
#include "store/group/disk_apply.h"
#include "store/group/disk_span.h"
#include "store/lmdb/lmdb_holes.h"
#include "store/lmdb/residency.h"

#include <stdio.h>
#include <stdlib.h>

enum {
    READ_BYTES = 256 << 10, /* of one step of a scan */
    BUSY_SHARE = 8,
    GARBAGE_ROWS = 1024, /* are worth a flush */
    RETRY_US = 500000,
};

#define QUICK_PUNCH_BYTES (UINT64_C(8) << 30) /* such a file has about 50 MB of leaves */

struct disk_rows *disk_rows_new(struct disk_jobs *jobs, struct group_store_stats *stats,
                                const char *dir, struct group_id group, uint64_t id)
{
    struct disk_rows *r = calloc(1, sizeof *r);

    if (r == NULL)
        return NULL;
    r->jobs = jobs;
    r->stats = stats;
    r->dir = dir;
    r->job.group = group;
    r->tree.id = id;
    r->in_tree.table.db = LMDB_DATA;
    r->in_tree.stop_every = DATA_DELETED_ROWS;
    return r;
}

/* In the thread that uses the file. */
static void measure_file(struct disk_rows *r, const struct disk_tree *tree)
{
    r->work.reusable_bytes = lmdb_env_free_bytes(tree->env);
    r->work.hole_bytes = lmdb_holes_bytes(tree->env, r->work.reusable_bytes);
    r->work.runs = runs_measure(tree->env);
}

static void take_measures(struct disk_rows *r)
{
    /* An old snapshot would lack the flushed rows, and keep LMDB from reusing pages. */
    lmdb_reader_reset(r->tree.env);
    r->file_bytes = lmdb_env_bytes(r->tree.env);
    r->runs = r->work.runs;
    r->compaction.garbage_bytes = r->runs.garbage_bytes;
    if (r->commits != lmdb_env_commits(r->tree.env))
        r->pinned_bytes =
            r->work.reusable_bytes - min_u64(r->work.reusable_bytes, r->reusable_bytes);
    r->commits = lmdb_env_commits(r->tree.env);
    r->reusable_bytes = r->work.reusable_bytes;
    r->hole_bytes = r->work.hole_bytes;
    ASSERT(r->hole_bytes <= r->reusable_bytes);
}

/* Keep the result of a lookup. */
static void pin_row(void *rows, size_t index, int err, struct slice value)
{
    struct disk_pinned *row = &((struct disk_rows *)rows)->pinned[index];

    row->state = err == -ERR_NOTFOUND ? DISK_PINNED_ABSENT : DISK_PINNED_UNKNOWN;
    if (err != 0 || value.len > sizeof row->value)
        return;
    row->state = DISK_PINNED_PRESENT;
    row->len = (uint32_t)value.len;
    slice_copy(row->value, value);
}

int disk_rows_open(struct disk_rows *r, bool verify)
{
    ASSERT(!r->job.busy && r->tree.env == NULL);
    suspect_working(SUSPECT_GROUP + r->job.group.number);
    int err = disk_tree_open(&r->tree, r->dir, verify, &r->flushed);

    if (err == 0) {
        r->stubs.first = r->flushed.first_stub;
        r->stubs.last = r->flushed.applied.point.index;
        disk_tree_visit_pinned(&r->tree, pin_row, r);
        measure_file(r, &r->tree);
        take_measures(r);
    }
    suspect_working(SUSPECT_NONE);
    return err;
}

void disk_rows_free(struct disk_rows *r)
{
    if (r == NULL)
        return;
    ASSERT(!r->job.busy);
    compaction_close(&r->compaction);
    lmdb_env_close(r->tree.env);
    disk_table_free(&r->live);
    disk_table_free(&r->frozen);
    buf_free(&r->stubs.marks);
    buf_free(&r->stubs.segment);
    free(r->work.walk_memory);
    free(r);
}

static uint64_t hash_key(const struct disk_rows *r, struct slice key)
{
    return disk_tree_hash(&r->tree, key);
}

static int note_read(struct disk_rows *r, int err)
{
    if (err == -ERR_CORRUPT)
        r->error = err;
    return err;
}

static int get_flushed(struct disk_rows *r, struct slice key, struct slice *value)
{
    size_t i = group_pinned_index(key);

    if (i == GROUP_PINNED_ROWS || r->pinned[i].state == DISK_PINNED_UNKNOWN)
        return note_read(r, disk_tree_get(&r->tree, key, value));
    *value = slice_of(r->pinned[i].value, r->pinned[i].len);
    return r->pinned[i].state == DISK_PINNED_PRESENT ? 0 : -ERR_NOTFOUND;
}

int disk_rows_get(struct disk_rows *r, struct slice key, struct slice *value)
{
    uint64_t hash = hash_key(r, key);

    disk_table_prefetch_slot(&r->frozen, hash);
    disk_table_prefetch_node(&r->live, hash);
    ASSERT(key.len > 0 && key.len <= DATA_ROW_KEY_MAX);
    if (r->error == -ERR_CORRUPT)
        return r->error;
    int rc = disk_table_get(&r->live, key, hash, value);

    if (rc == DISK_TABLE_UNCHANGED)
        rc = disk_table_get(&r->frozen, key, hash, value);
    return rc == DISK_TABLE_UNCHANGED ? get_flushed(r, key, value) : note_read(r, rc);
}

/* Only the deletion of garbage reads elements without their values. They get no summary, so it still fetches their pages. LMDB needs
 * those to free them, and the flush would otherwise wait for each. */
static size_t needed_len(struct slice key, struct slice value)
{
    return disk_apply_is_element(key) ? 1 : data_row_summary_len(key, value);
}

static thread_local bool omits_values;

void disk_rows_omit_values(bool on)
{
    omits_values = on;
    runs_omit_values(on ? needed_len : NULL);
}

void disk_rows_prefetch(struct disk_rows *r, const struct slice *keys, uint32_t count)
{
    uint64_t hashes[LIMIT_PREFETCH];
    const struct disk_node *nodes[LIMIT_PREFETCH];
    struct slice flushed[LIMIT_PREFETCH];
    uint32_t flushed_count = 0;

    ASSERT(count <= LIMIT_PREFETCH);
    for (uint32_t i = 0; i < count; i++) {
        hashes[i] = hash_key(r, keys[i]);
        disk_table_prefetch_slot(&r->live, hashes[i]);
        disk_table_prefetch_slot(&r->frozen, hashes[i]);
    }
    for (uint32_t i = 0; i < count; i++)
        if ((nodes[i] = disk_table_prefetch_node(&r->live, hashes[i])) == NULL &&
            (nodes[i] = disk_table_prefetch_node(&r->frozen, hashes[i])) == NULL)
            flushed[flushed_count++] = keys[i];
    if (flushed_count > 0 && r->error != -ERR_CORRUPT) {
        struct residency_mode mode = residency_begin_peek();

        disk_tree_prefetch(&r->tree, flushed, flushed_count);
        residency_end_peek(mode);
    }
    for (uint32_t i = 0; i < count; i++)
        if (nodes[i] != NULL)
            disk_table_prefetch_value(nodes[i]);
}

/* The cursor. The live table is an overlay of the frozen one, and that of the tree. A flush changes the tree only at
 * keys of the frozen table. So the runs of tombstones stay valid during a flush, and when the live table is frozen. */

static struct group_overlay_row *find_in(const struct disk_rows *r, const struct disk_table *table,
                                         struct slice key)
{
    struct disk_node *n =
        table->tombstones > 0 ? disk_table_find(table, key, hash_key(r, key)) : NULL;

    return n != NULL ? &n->key : NULL;
}

static struct group_overlay_row *find_frozen(void *context, struct slice key)
{
    struct disk_rows *r = context;

    return find_in(r, &r->frozen, key);
}

static struct group_overlay_row *find_live(void *context, struct slice key)
{
    struct disk_rows *r = context;

    return find_in(r, &r->live, key);
}

static int note_tree_move(struct disk_rows *r, int err, struct slice *found)
{
    *found = r->in_tree.key;
    if (r->in_tree.in_runs && (err >= 0 || err == -ERR_NOTFOUND))
        r->has_costly |= runs_take_costly_range(r->in_tree.runs.view, &r->costly);
    return err == RUNS_DELETED ? DATA_DELETED : err;
}

static int seek_tree(void *context, struct slice key, struct slice *found)
{
    struct disk_rows *r = context;

    r->stats->cursor_moves++;
    return note_tree_move(r, disk_tree_seek(&r->tree, &r->in_tree, key), found);
}

static int next_tree(void *context, struct slice *found)
{
    struct disk_rows *r = context;

    r->stats->cursor_moves++;
    return note_tree_move(r, mixed_table_next(&r->in_tree), found);
}

static int seek_frozen(void *context, struct slice key, struct slice *found)
{
    static const struct group_overlay_owner owner = {find_frozen, seek_tree, next_tree};
    struct disk_rows *r = context;

    r->stats->cursor_moves++;
    r->in_frozen =
        (struct group_overlay_cursor){.overlay = &r->frozen.overlay, .owner = &owner, .context = r};
    return disk_table_seek(&r->frozen, &r->in_frozen, key, found);
}

static int next_frozen(void *context, struct slice *found)
{
    struct disk_rows *r = context;

    r->stats->cursor_moves++;
    return disk_table_next(&r->frozen, &r->in_frozen, found);
}

/* Complete a move of the cursor that has returned `err`. */
static int read_value(struct disk_rows *r, int err, struct slice *value)
{
    const struct group_overlay_cursor *c =
        r->in_live.row != NULL || r->in_live.in_batch ? &r->in_live : &r->in_frozen;

    if (r->copied != NULL)
        *r->copied = (struct stored_value){0};
    if (err == 0 && c->row != NULL)
        *value = disk_node_value(disk_node_of(c->row));
    else if (err == 0 && c->in_batch)
        err = (omits_values ? group_bulk_summary : group_bulk_value)(&c->overlay->bulks,
                                                                     c->batch_row, value);
    else if (err == 0 && r->copied == NULL)
        err = mixed_table_value(&r->in_tree, value);
    else if (err == 0 && (err = mixed_table_stored(&r->in_tree, r->copied)) == 0)
        *value = r->copied->bytes;
    return note_read(r, err);
}

int disk_rows_seek(struct disk_rows *r, struct slice key, struct data_row *row)
{
    static const struct group_overlay_owner owner = {find_live, seek_frozen, next_frozen};

    ASSERT(key.len <= DATA_ROW_KEY_MAX && (r->flushing || r->frozen.count == 0));
    if (r->error == -ERR_CORRUPT)
        return r->error;
    r->in_live =
        (struct group_overlay_cursor){.overlay = &r->live.overlay, .owner = &owner, .context = r};
    return read_value(r, disk_table_seek(&r->live, &r->in_live, key, &row->key), &row->value);
}

int disk_rows_next(struct disk_rows *r, struct data_row *row)
{
    return read_value(r, disk_table_next(&r->live, &r->in_live, &row->key), &row->value);
}

/* Background jobs. */

static struct disk_rows *rows_of(struct disk_job *job)
{
    return DISK_OWNER(job, struct disk_rows, job);
}

static void start(struct disk_rows *r, void (*run)(struct disk_job *),
                  void (*done)(struct disk_job *))
{
    ASSERT(!r->job.busy);
    r->work.tree = r->tree;
    r->job.run = run;
    r->job.done = done;
    disk_jobs_start(r->jobs, DISK_LANE_BULK, &r->job);
}

static void note_job(struct disk_rows *r, int err)
{
    ASSERT(err <= 0 && !r->job.busy);
    if (r->error == 0 || err_is_shortage(r->error) || err == -ERR_CORRUPT)
        r->error = err;
    if (err != 0)
        r->retry_us = clock_mono_us() + RETRY_US;
}

/* The map can move only between jobs, while neither thread uses it. A relinked or converted row may be of any size. */
static void make_room(struct disk_rows *r)
{
    lmdb_env_make_room(r->tree.env, r->file_bytes + DISK_FLUSH_GROWTH +
                                        runs_policy_merge_bytes(r->file_bytes) + r->work.largest +
                                        3 * (uint64_t)LIMIT_RAFT_ENTRY);
}

static void run_write(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);

    suspect_working(SUSPECT_GROUP + job->group.number);
    r->work.status = r->work.write(r);
    if (r->work.tree.env != NULL && (r->work.status >= 0 || err_is_shortage(r->work.status)))
        measure_file(r, &r->work.tree);
    suspect_working(SUSPECT_NONE);
}

static void start_write(struct disk_rows *r, int (*write)(struct disk_rows *),
                        void (*done)(struct disk_job *))
{
    ASSERT(!r->job.busy);
    if (r->tree.env != NULL)
        make_room(r);
    r->work.write = write;
    start(r, run_write, done);
}

void disk_rows_repeat_pass(enum disk_pass *pass)
{
    if (*pass == DISK_PASS_RUNNING)
        *pass = DISK_PASS_OUTDATED;
    else if (*pass == DISK_PASS_DONE)
        *pass = DISK_PASS_DUE;
}

static void end_pass(enum disk_pass *pass)
{
    ASSERT(*pass == DISK_PASS_RUNNING || *pass == DISK_PASS_OUTDATED);
    *pass = *pass == DISK_PASS_RUNNING ? DISK_PASS_DONE : DISK_PASS_DUE;
}

bool disk_rows_deletes_garbage(struct disk_rows *r)
{
    const uint8_t state_key = DATA_SPACE_STATE;
    struct data_state state;
    struct slice value;

    if (r->live.overlay.bulks.spans > 0)
        return true;
    if (r->deletes.count < GARBAGE_ROWS)
        return false;
    return r->deletes.elements >= r->live.count / 8 * 7 ||
           (disk_rows_get(r, slice_of(&state_key, 1), &value) == 0 &&
            data_row_decode_state(value, &state) == 0 && r->deletes.least_epoch < state.epoch);
}

void disk_rows_freeze(struct disk_rows *r)
{
    ASSERT(!r->flushing);
    ASSERT(r->frozen.bytes == 0 && r->flushed.applied.point.index <= r->applied.point.index);
    r->frozen_written = r->frozen_written_bytes = 0;
    r->flushes_garbage = disk_rows_deletes_garbage(r);
    r->deletes = (struct disk_deletes){0};
    r->flushing = true;
    disk_table_freeze(&r->live, &r->frozen);
    r->work.flush.table = &r->frozen;
    r->work.flush.append = disk_append_from(r->frozen.overlay.bulks.oldest);
    r->work.largest = r->largest;
    r->largest = 0;
    if (r->applied.point.index > r->flushed.complete)
        r->flushed.complete = r->applied.point.index;
    r->work.flush.row_bytes = r->frozen.row_bytes;
    r->work.flush.span = disk_span_from(r->frozen.overlay.bulks.oldest);
    r->work.flush.span_at.len = 0;
    r->work.flush.retried = r->work.flush.ended = false;
    r->work.flush.tombstones = 0;
    r->work.flush.during = r->flushed;
    r->work.flush.after = (struct disk_progress){r->applied, r->flushed.complete, r->stubs.first};
}

bool disk_rows_thaw(struct disk_rows *r)
{
    ASSERT(r->flushing && !r->job.busy);
    if (disk_apply_has_node_for(r, &r->frozen, &r->live.overlay.bulks) ||
        disk_table_merge(&r->frozen, &r->live) != 0)
        return false;
    disk_table_free(&r->live);
    r->live = r->frozen;
    r->frozen = (struct disk_table){0};
    r->flushing = false;
    free(r->work.walk_memory);
    r->work.walk_memory = NULL;
    if (r->work.largest > r->largest)
        r->largest = r->work.largest;
    return true;
}

static int create_file(struct disk_rows *r)
{
    return disk_tree_create(&r->work.tree, r->dir);
}

static bool appends(const struct disk_flush *f)
{
    return f->append.batch != NULL && f->span == NULL && f->tombstones == 0;
}

static int write_nodes(struct disk_rows *r)
{
    struct disk_flush *f = &r->work.flush;
    int err = (f->span != NULL ? disk_span_step
               : appends(f)    ? disk_append_step
                               : disk_flush_step)(&r->work.tree, f);
    /* During the next job, the reader's snapshot would keep the pages of this one from being reused. */
    int released = err == -ERR_DISKFULL ? runs_release_pages(r->work.tree.env) : 0;

    return released != 0 ? released : err;
}

static int with_reserve(struct disk_rows *r, int (*write)(struct disk_rows *))
{
    reserve_begin_use();
    int err = write(r);

    reserve_end_use();
    return err;
}

static int write_step(struct disk_rows *r)
{
    struct disk_flush *f = &r->work.flush;
    uint64_t bytes_left = r->frozen.row_bytes - f->next.passed_bytes;

    if (r->work.disk_full && !f->retried) {
        f->retried = true;
        f->tombstones = disk_table_tombstones_first(&f->next, disk_jobs_steps(r->jobs));
    }
    /* The end of a flush frees the log for more deletes. But many new rows would only use the reserve up. */
    if (f->retried && !appends(f) &&
        (f->span != NULL || f->tombstones > 0 || bytes_left <= reserve_size() / 2))
        return with_reserve(r, write_nodes);
    return write_nodes(r);
}

static int write_frozen(struct disk_rows *r)
{
    struct disk_tree *tree = &r->work.tree;
    int err = 0;

    if (tree->env == NULL)
        return r->work.disk_full ? with_reserve(r, create_file) : create_file(r);
    if (r->work.walk_memory == NULL)
        err = disk_table_begin_walk(&r->frozen, &r->work.flush.next, &r->work.walk_memory,
                                    disk_jobs_steps(r->jobs));
    if (err == 0)
        err = write_step(r);
    if (err == 0 && r->frozen.overlay.bulks.count > 0)
        ++*disk_jobs_steps(r->jobs);
    /* A damaged list of free pages makes LMDB ask for too much memory. */
    return err == -ERR_NOMEM && lmdb_write_check(tree->env) == -ERR_CORRUPT ? -ERR_CORRUPT : err;
}

/* Until its flush ends, the frozen table hides the copies that are out of date. */
static void pin_flushed_rows(struct disk_rows *r)
{
    for (size_t i = 0; i < GROUP_PINNED_ROWS; i++) {
        struct slice key = group_pinned_key(i);
        struct slice value = {0};
        int rc = disk_table_get(&r->frozen, key, hash_key(r, key), &value);

        if (rc != DISK_TABLE_UNCHANGED)
            pin_row(r, i, rc, value);
    }
}

static void end_flush(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);
    bool created = r->tree.env == NULL;

    ASSERT(r->flushing);
    note_job(r, r->work.status);
    /* A step that fails may have committed some pages. */
    if (r->work.status == -ERR_DISKFULL && !created) {
        take_measures(r);
        if (r->runs.runs > 0)
            disk_rows_repeat_pass(&r->punch);
    }
    if (r->work.status != 0)
        return;
    r->tree = r->work.tree;
    for (size_t i = 0; created && i < GROUP_PINNED_ROWS; i++)
        r->pinned[i].state = DISK_PINNED_ABSENT;
    take_measures(r);
    disk_rows_repeat_pass(&r->punch);
    disk_rows_repeat_pass(&r->reclaim);
    uint64_t written = created ? 0 : r->frozen.count - r->work.flush.next.left;

    ASSERT(r->frozen_written <= written && written <= r->frozen.count);
    r->stats->flushed_rows += written - r->frozen_written;
    r->frozen_written = written;
    r->frozen_written_bytes = created ? 0 : r->work.flush.next.passed_bytes;
    if (created || !r->work.flush.ended)
        return;
    ASSERT(r->frozen_written == r->frozen.count && r->frozen_written_bytes == r->frozen.row_bytes);
    free(r->work.walk_memory);
    r->work.walk_memory = NULL;
    /* Only writes that have gone on at a good rate will need as much memory again. Long rows are flushed too
     * quickly to tell. */
    bool busy = r->live.bytes >= r->frozen.bytes / BUSY_SHARE || disk_table_has_long_rows(&r->live);

    r->stats->flushed_bytes += r->frozen.row_bytes;
    pin_flushed_rows(r);
    disk_table_recycle(&r->frozen, &r->live);
    if (!busy)
        disk_table_drop_spares(&r->live);
    r->flushed = r->work.flush.after;
    r->flushing = false;
    r->stats->flushes++;
}

void disk_rows_flush(struct disk_rows *r, struct disk_flush_limits limits)
{
    ASSERT(r->flushing && !r->job.busy);
    ASSERT(limits.step_bytes > 0 && limits.step_bytes <= DISK_FLUSH_STEP);
    r->work.disk_full = r->error == -ERR_DISKFULL;
    /* Either may be the way out of a full disk: a merge frees pages, but needs more at first. */
    if (r->work.disk_full)
        limits.space =
            r->work.flush.limits.space == RUNS_SPACE_NONE ? RUNS_SPACE_SHORT : RUNS_SPACE_NONE;
    r->work.flush.limits = limits;
    r->compacted_last = false;
    start_write(r, write_frozen, end_flush);
}

static int merge_costly(struct disk_rows *r)
{
    return runs_merge(r->work.tree.env, &r->work.merge, &r->work.costly, &(uint64_t){0});
}

static void end_merge(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);

    if (r->work.status < 0 && !err_is_shortage(r->work.status))
        note_job(r, r->work.status);
    else
        take_measures(r);
    disk_rows_repeat_pass(&r->punch);
}

void disk_rows_merge(struct disk_rows *r, struct disk_flush_limits limits)
{
    ASSERT(!r->job.busy && r->has_costly);
    r->has_costly = false;
    r->work.costly = r->costly;
    r->work.merge = disk_flush_runs_options(&limits);
    start_write(r, merge_costly, end_merge);
}

static int merge_garbage(struct disk_rows *r)
{
    reserve_begin_use();
    int rc = runs_reclaim(r->work.tree.env, &r->work.merge, r->work.room + reserve_size(),
                          &r->work.unreclaimed);

    reserve_end_use();
    return rc;
}

static void end_reclaim(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);

    /* The freed pages may suffice for a range that this pass has skipped. */
    if (r->work.status > 0)
        disk_rows_repeat_pass(&r->reclaim);
    if ((int)r->work.unreclaimed.table == RUNS_TABLES)
        end_pass(&r->reclaim);
    end_merge(job);
}

void disk_rows_reclaim(struct disk_rows *r, struct disk_flush_limits limits, uint64_t room)
{
    ASSERT(!r->job.busy && r->tree.env != NULL);
    if (r->reclaim == DISK_PASS_DUE) {
        r->reclaim = DISK_PASS_RUNNING;
        r->work.unreclaimed = (struct runs_place){0};
    }
    r->work.merge = disk_flush_runs_options(&limits);
    r->work.room = room;
    start_write(r, merge_garbage, end_reclaim);
}

static void run_read(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);

    suspect_working(SUSPECT_GROUP + job->group.number);
    r->work.status =
        disk_tree_scan(&r->work.tree, &r->work.read->scan,
                       (size_t)READ_BYTES * (1 + r->work.read->extra_steps), r->work.read->out);
    if (r->work.status == 0 && r->work.read->scan.ended && r->work.read->out == NULL)
        r->work.status = runs_repair_dictionaries(r->work.tree.env);
    suspect_working(SUSPECT_NONE);
}

static void end_read(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);

    ASSERT(r->work.read->pending);
    r->work.read->pending = false;
    r->work.read->status = r->work.status;
    if (r->work.status != 0 && !err_is_shortage(r->work.status))
        note_job(r, r->work.status);
}

void disk_rows_read(struct disk_rows *r, struct disk_read *read)
{
    ASSERT(r->tree.env != NULL && !read->pending);
    read->pending = true;
    r->work.read = read;
    start(r, run_read, end_read);
}

static int convert_for_compaction(void *rows, uint64_t bytes)
{
    struct disk_rows *r = rows;
    const struct disk_flush_limits limits = {.step_bytes = bytes,
                                             .encoding = r->compaction.job.format.encoding};

    return disk_flush_convert(&r->work.tree, &limits);
}

static void run_compact(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);
    char path[FILE_PATH];

    disk_tree_path(path, r->dir, r->work.tree.id);
    suspect_working(SUSPECT_GROUP + job->group.number);
    struct lmdb_env *fresh = compaction_run(
        &r->compaction, &(struct compaction_file){.env = r->work.tree.env,
                                                  .folder = path,
                                                  .data_dir = r->work.data_dir,
                                                  .arg = r,
                                                  .convert = convert_for_compaction,
                                                  .summary_len = data_row_summary_len});

    if (!r->compaction.job.cancel)
        measure_file(r, fresh != NULL ? &(struct disk_tree){.env = fresh} : &r->work.tree);
    suspect_working(SUSPECT_NONE);
}

static void end_compact(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);

    ASSERT(r->compacted_last && r->tree.env == r->work.tree.env);
    uint32_t database = group_database(job->group), shard = group_shard(job->group);
    struct group_name kind = {"database"};

    if (shard > 0)
        snprintf(kind.text, sizeof kind.text, "database %u shard", database);
    compaction_collect(&r->compaction, r->work.compaction, clock_mono_us(), &r->tree.env,
                       &r->stats->compaction, kind.text, shard > 0 ? shard : database);
    take_measures(r);
}

void disk_rows_compact(struct disk_rows *r, const struct compaction_conf *conf,
                       const char *data_dir)
{
    ASSERT(r->tree.env != NULL);
    r->work.compaction = conf;
    r->work.data_dir = data_dir;
    r->compacted_last = true;
    make_room(r);
    start(r, run_compact, end_compact);
}

static int punch_holes(struct disk_rows *r)
{
    reserve_begin_use();
    int err = disk_tree_punch(&r->work.tree, r->work.keep_bytes, r->work.punches_quickly,
                              &r->work.punch_page);

    reserve_end_use();
    return err;
}

static void end_punch(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);

    if (r->work.status != 0) {
        note_job(r, r->work.status);
        return;
    }
    take_measures(r);
    if (r->work.punch_page == 0)
        end_pass(&r->punch);
}

/* A flush must not wait for the leaves of a large file. A pass reads them only while a quick one has left the disk full. */
void disk_rows_punch(struct disk_rows *r, uint64_t keep_bytes, bool is_full)
{
    ASSERT(r->tree.env != NULL && !r->compaction.running);
    bool follows_quick =
        r->punch == DISK_PASS_DUE ? r->work.punches_quickly : !r->work.punches_quickly;

    r->work.punches_quickly = r->file_bytes > QUICK_PUNCH_BYTES && !(is_full && follows_quick);
    if (r->punch == DISK_PASS_DUE)
        r->punch = DISK_PASS_RUNNING;
    r->work.keep_bytes = keep_bytes;
    start_write(r, punch_holes, end_punch);
}

static void run_delete(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);
    char path[FILE_PATH];

    compaction_close(&r->compaction);
    lmdb_env_close(r->work.tree.env);
    disk_table_free(&r->live);
    disk_table_free(&r->frozen);
    disk_tree_path(path, r->dir, r->work.tree.id);
    file_remove_dir(path); /* what remains is deleted when the replica is next opened */
}

static void end_delete(struct disk_job *job)
{
    rows_of(job)->tree = (struct disk_tree){0};
}

void disk_rows_delete(struct disk_rows *r)
{
    ASSERT(r->tree.id != 0);
    start(r, run_delete, end_delete);
}
