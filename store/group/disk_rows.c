/* The rows of a replica. See disk_rows.h. */
#include "store/group/disk_rows.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "store/fs/file.h"
#include "store/fs/suspect.h"

#include <stdlib.h>

enum {
    GAP_MIN = 16,           /* deleted rows in a run that is worth remembering */
    READ_BYTES = 256 << 10, /* of one step of a scan */
    RETRY_US = 500000
};

struct disk_rows *disk_rows_new(struct disk_jobs *jobs, struct group_store_stats *stats,
                                const char *dir, uint32_t group, uint64_t id)
{
    struct disk_rows *r = calloc(1, sizeof *r);

    if (r == NULL)
        return NULL;
    r->jobs = jobs;
    r->stats = stats;
    r->dir = dir;
    r->job.group = group;
    r->tree.id = id;
    return r;
}

int disk_rows_open(struct disk_rows *r, bool verify)
{
    ASSERT(!r->job.busy && r->tree.env == NULL);
    suspect_working(SUSPECT_GROUP + r->job.group);
    int err = disk_tree_open(&r->tree, r->dir, verify, &r->flushed);

    if (err == 0) {
        r->file_bytes = lmdb_env_bytes(r->tree.env);
        r->reusable_bytes = lmdb_env_free_bytes(r->tree.env);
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
    free(r->gaps);
    free(r);
}

/* Gaps. A background step deletes a range from the front, and seeks to its start each time. Without
 * them, each seek would pass all the tombstones of the steps before it. */

static bool gap_holds(const struct disk_gap *gap, struct slice key)
{
    return disk_key_compare(key, disk_key_slice(&gap->to)) < 0 &&
           disk_key_compare(key, disk_key_slice(&gap->from)) >= 0;
}

static struct disk_gap *find_gap(struct disk_rows *r, struct slice key)
{
    for (uint32_t i = 0; i < r->gap_count; i++)
        if (gap_holds(&r->gaps[i], key))
            return &r->gaps[i];
    return NULL;
}

/* The new gap replaces those that it overlaps, so a key is in at most one. */
static void add_gap(struct disk_rows *r, struct slice from, struct slice to)
{
    struct disk_gap gap = {.used = ++r->gap_clock};
    uint32_t oldest = 0;

    ASSERT(r->gap_count <= DISK_ROWS_GAPS);
    if (r->gaps == NULL)
        r->gaps = calloc(DISK_ROWS_GAPS, sizeof *r->gaps);
    if (r->gaps == NULL || disk_key_compare(from, to) >= 0)
        return;
    disk_key_set(&gap.from, from);
    disk_key_set(&gap.to, to);
    for (uint32_t i = r->gap_count; i-- > 0;) {
        const struct disk_gap *old = &r->gaps[i];

        if (gap_holds(old, disk_key_slice(&gap.from)))
            gap.from = old->from;
        if (gap_holds(&gap, disk_key_slice(&old->from)))
            r->gaps[i] = r->gaps[--r->gap_count];
    }
    for (uint32_t i = 1; i < r->gap_count; i++)
        if (r->gaps[i].used < r->gaps[oldest].used)
            oldest = i;
    r->gaps[r->gap_count < DISK_ROWS_GAPS ? r->gap_count++ : oldest] = gap;
}

/* A row with this key now exists. */
static void split_gap(struct disk_rows *r, struct slice key)
{
    struct disk_gap *gap = find_gap(r, key);
    struct disk_key from, to;

    if (gap == NULL)
        return;
    to = gap->to;
    disk_key_set(&gap->to, key);
    if (gap->from.len == key.len && slice_equal(disk_key_slice(&gap->from), key))
        *gap = r->gaps[--r->gap_count];
    if (key.len == DATA_ROW_KEY_MAX || r->gap_count == DISK_ROWS_GAPS)
        return;
    disk_key_set(&from, key);
    from.bytes[from.len++] = 0;
    add_gap(r, disk_key_slice(&from), disk_key_slice(&to));
}

static uint64_t hash_key(const struct disk_rows *r, struct slice key)
{
    return hash64_seed(key.data, key.len, r->tree.id);
}

int disk_rows_apply(struct disk_rows *r, struct slice effects)
{
    struct slice rest = effects;
    struct data_effect effect;
    struct disk_room room = {0};
    int err;

    while ((err = data_effects_next(&rest, &effect)) == 0) {
        if (slice_equal(effect.row.key, disk_tree_end()))
            return -ERR_FORMAT;
        disk_table_plan(&r->live, &effect, hash_key(r, effect.row.key), &room);
    }
    if (err == -ERR_NOTFOUND)
        err = disk_table_reserve(&r->live, &room);
    while (err == 0 && data_effects_next(&effects, &effect) == 0) {
        if (disk_table_store(&r->live, &effect, hash_key(r, effect.row.key)) &&
            effect.kind == DATA_EFFECT_PUT)
            split_gap(r, effect.row.key);
        if (effect.row.value.len > r->largest)
            r->largest = effect.row.value.len;
    }
    return err;
}

static int note_read(struct disk_rows *r, int err)
{
    if (err == -ERR_CORRUPT)
        r->error = err;
    return err;
}

int disk_rows_get(struct disk_rows *r, struct slice key, struct slice *value)
{
    uint64_t hash = hash_key(r, key);
    const struct disk_node *n = disk_table_find(&r->live, key, hash);

    ASSERT(key.len > 0 && key.len <= DATA_ROW_KEY_MAX);
    if (r->error == -ERR_CORRUPT)
        return r->error;
    if (n == NULL)
        n = disk_table_find(&r->frozen, key, hash);
    if (n == NULL)
        return note_read(r, disk_tree_get(&r->tree, key, value));
    *value = disk_node_value(n);
    return n->deleted ? -ERR_NOTFOUND : 0;
}

/* Place the cursor at the key, or at the end of the gap that the key is in. */
static int place(struct disk_rows *r, struct slice key)
{
    struct disk_gap *gap = find_gap(r, key);

    if (gap != NULL) {
        gap->used = ++r->gap_clock;
        key = disk_key_slice(&gap->to);
    }
    r->in_live = disk_table_seek(&r->live, key);
    r->in_frozen = disk_table_seek(&r->frozen, key);
    return disk_tree_seek(&r->tree, key, &r->in_tree);
}

/* Take the least key from all layers. The newest layer that has it supplies the row. */
static int pop(struct disk_rows *r, struct data_row *row, bool *deleted)
{
    const struct disk_node **layers[] = {&r->in_frozen, &r->in_live}, *newest = NULL;
    int err = 0;

    row->key = r->in_tree.key;
    for (size_t i = 0; i < 2; i++)
        if (*layers[i] != NULL && disk_key_compare(disk_node_key(*layers[i]), row->key) <= 0) {
            newest = *layers[i];
            row->key = disk_node_key(newest);
        }
    *deleted = newest != NULL && newest->deleted;
    if (newest != NULL)
        row->value = disk_node_value(newest);
    else if (slice_equal(row->key, disk_tree_end()))
        return -ERR_NOTFOUND;
    else
        err = disk_tree_value(&r->tree, &r->in_tree, &row->value);
    for (size_t i = 0; i < 2; i++)
        if (*layers[i] != NULL && slice_equal(disk_node_key(*layers[i]), row->key))
            *layers[i] = (*layers[i])->next[0];
    if (err == 0 && slice_equal(r->in_tree.key, row->key))
        err = disk_tree_next(&r->tree, &r->in_tree);
    return err;
}

/* Pop until a row exists. `from` is the key that was sought, or NULL. */
static int pop_existing(struct disk_rows *r, const struct slice *from, struct data_row *row)
{
    struct slice first = {0};
    size_t skipped = 0;
    bool deleted;
    int err;

    while ((err = pop(r, row, &deleted)) == 0 && deleted) {
        if (skipped++ == 0)
            first = row->key;
        if (skipped % GAP_MIN == 0 && find_gap(r, row->key) != NULL)
            err = place(r, row->key);
        if (err != 0)
            return note_read(r, err);
    }
    if (skipped >= GAP_MIN && (err == 0 || err == -ERR_NOTFOUND))
        add_gap(r, from != NULL ? *from : first, row->key);
    return note_read(r, err);
}

int disk_rows_seek(struct disk_rows *r, struct slice key, struct data_row *row)
{
    ASSERT(key.len <= DATA_ROW_KEY_MAX);
    int err = r->error == -ERR_CORRUPT ? r->error : place(r, key);

    return err != 0 ? note_read(r, err) : pop_existing(r, &key, row);
}

int disk_rows_next(struct disk_rows *r, struct data_row *row)
{
    return pop_existing(r, NULL, row);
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
    if (r->error == 0 || err_is_shortage(r->error) || err == -ERR_CORRUPT)
        r->error = err;
    if (err != 0)
        r->retry_us = clock_mono_us() + RETRY_US;
}

void disk_rows_freeze(struct disk_rows *r)
{
    ASSERT(!r->flushing);
    r->frozen_written = 0;
    r->flushing = true;
    r->frozen = r->live;
    r->live = (struct disk_table){0};
    r->work.next = r->frozen.first[0];
    r->work.largest = r->largest;
    r->largest = 0;
    if (r->applied.point.index > r->flushed.complete)
        r->flushed.complete = r->applied.point.index;
    r->work.during = r->flushed;
    r->work.after = (struct disk_progress){r->applied, r->flushed.complete};
}

static void run_flush(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);
    struct disk_tree *tree = &r->work.tree;

    suspect_working(SUSPECT_GROUP + job->group);
    r->work.written = 0;
    r->work.status = tree->env == NULL
                         ? disk_tree_create(tree, r->dir)
                         : disk_tree_write(tree, r->work.limit, &r->work.next, &r->work.written,
                                           &r->work.during, &r->work.after);
    /* A damaged list of free pages makes LMDB ask for too much memory. */
    if (r->work.status == -ERR_NOMEM && tree->env != NULL &&
        lmdb_write_check(tree->env) == -ERR_CORRUPT)
        r->work.status = -ERR_CORRUPT;
    if (r->work.status == 0)
        r->work.reusable_bytes = lmdb_env_free_bytes(tree->env);
    suspect_working(SUSPECT_NONE);
}

static void end_flush(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);
    bool created = r->tree.env == NULL;

    ASSERT(r->flushing);
    note_job(r, r->work.status);
    if (r->work.status != 0)
        return;
    r->tree = r->work.tree;
    /* An old snapshot would lack the flushed rows, and keep LMDB from reusing pages. */
    lmdb_reader_reset(r->tree.env);
    r->file_bytes = lmdb_env_bytes(r->tree.env);
    r->reusable_bytes = r->work.reusable_bytes;
    r->stats->flushed_rows += r->work.written;
    r->frozen_written += r->work.written;
    if (created || r->work.next != NULL)
        return;
    disk_table_free(&r->frozen);
    r->flushed = r->work.after;
    r->flushing = false;
    r->stats->flushes++;
}

void disk_rows_flush(struct disk_rows *r, size_t limit)
{
    ASSERT(r->flushing);
    r->work.limit = limit < DISK_TREE_TXN ? limit : DISK_TREE_TXN;
    /* The map can move only now, while neither thread uses it. A relinked row may be of any size. */
    if (r->tree.env != NULL)
        lmdb_env_make_room(r->tree.env,
                           r->file_bytes + DISK_TREE_GROWTH + r->work.largest + LIMIT_RAFT_ENTRY);
    r->compacted_last = false;
    start(r, run_flush, end_flush);
}

static void run_read(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);

    suspect_working(SUSPECT_GROUP + job->group);
    r->work.status =
        disk_tree_scan(&r->work.tree, &r->work.read->scan, READ_BYTES, r->work.read->out);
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

static void run_compact(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);
    char path[FILE_PATH];

    disk_tree_path(path, r->dir, r->work.tree.id);
    suspect_working(SUSPECT_GROUP + job->group);
    struct lmdb_env *fresh = compaction_run(
        &r->compaction, &(struct compaction_file){
                            .env = r->work.tree.env, .folder = path, .data_dir = r->work.data_dir});

    if (fresh != NULL)
        r->work.reusable_bytes = lmdb_env_free_bytes(fresh);
    suspect_working(SUSPECT_NONE);
}

static void end_compact(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);

    if (!compaction_collect(&r->compaction, r->work.compaction, clock_mono_us(), &r->tree.env,
                            &r->stats->compaction, "database", job->group))
        return;
    r->file_bytes = lmdb_env_bytes(r->tree.env);
    r->reusable_bytes = r->work.reusable_bytes;
}

void disk_rows_compact(struct disk_rows *r, const struct compaction_conf *conf,
                       const char *data_dir)
{
    ASSERT(r->tree.env != NULL);
    r->work.compaction = conf;
    r->work.data_dir = data_dir;
    r->compacted_last = true;
    start(r, run_compact, end_compact);
}

static void run_delete(struct disk_job *job)
{
    struct disk_rows *r = rows_of(job);
    char path[FILE_PATH];

    compaction_close(&r->compaction);
    lmdb_env_close(r->work.tree.env);
    disk_tree_path(path, r->dir, r->work.tree.id);
    file_remove_dir(path); /* what remains is deleted when the replica is next opened */
}

static void end_delete(struct disk_job *job)
{
    rows_of(job)->tree = (struct disk_tree){0};
}

void disk_rows_delete(struct disk_rows *r)
{
    start(r, run_delete, end_delete);
}
