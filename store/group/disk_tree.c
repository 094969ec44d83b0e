/* The file of a replica's rows, and reading it. See disk_tree.h. */
#include "store/group/disk_tree.h"

#include "base/bitflip.h"
#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/row_batch.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/group/group_pinned.h"
#include "store/fs/file.h"
#include "store/group/disk_btree.h"
#include "store/lmdb/lmdb_copy.h"
#include "store/lmdb/lmdb_tree.h"
#include "store/runs/row_cache.h"
#include "store/runs/runs_salvage.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

enum { VERSION_WITH_RUNS = 2, PROGRESS_HEAD = 24, ROW_OVERHEAD = 16, VERIFY_BYTES = 16 << 20 };
enum { VERSION_HAS_STUBS = 0x100, PROGRESS_MAX = PROGRESS_HEAD + DISK_BASE_MAX + 8 };

static_assert(DATA_ROW_KEY_MAX == RUN_KEY_MAX, "runs hold any row");

static const char progress_key[] = "progress";

/* Lookups. */

static int get_row(const struct disk_tree *t, struct runs_view *runs, struct slice key,
                   struct slice *value)
{
    return runs_hold(runs, LMDB_DATA, key) ? runs_get(runs, LMDB_DATA, key, value)
                                           : disk_btree_get(t, key, value);
}

static int get_from_btree(const void *tree, struct slice key, struct slice *value)
{
    return disk_btree_get(tree, key, value);
}

int disk_tree_get(const struct disk_tree *t, struct slice key, struct slice *value)
{
    return t->env != NULL ? row_cache_get(t->env, key, get_from_btree, t, value) : -ERR_NOTFOUND;
}

/* The reader's view of the runs would give this thread a cache of its own (page_cache.h). */
void disk_tree_visit_pinned(const struct disk_tree *t,
                            void (*visit)(void *arg, size_t index, int err, struct slice value),
                            void *arg)
{
    struct runs_view *runs = NULL;
    int begun = lmdb_write_begin(t->env), err = begun != 0 ? begun : runs_writer(t->env, &runs);

    for (size_t i = 0; i < GROUP_PINNED_ROWS; i++) {
        struct slice value = {0};
        int found = err != 0 ? err : get_row(t, runs, group_pinned_key(i), &value);

        visit(arg, i, found, value);
    }
    if (begun == 0)
        lmdb_write_abort(t->env);
}

void disk_tree_prefetch(const struct disk_tree *t, const struct slice *keys, uint32_t count)
{
    struct slice in_btree[LIMIT_PREFETCH];
    struct lmdb_env *envs[LIMIT_PREFETCH];

    if (t->env == NULL)
        return;
    for (uint32_t i = 0; i < count; i++) {
        envs[i] = t->env;
        in_btree[i] = keys[i];
    }
    count = row_cache_prefetch(envs, in_btree, count);
    struct lmdb_cursor *cursor = count > 0 ? lmdb_reader_cursor(t->env) : NULL;

    if (cursor != NULL)
        lmdb_cursor_foresee(cursor, in_btree, count);
}

/* The cursor. */

int disk_tree_seek(const struct disk_tree *t, struct mixed_cursor *c, struct slice key)
{
    c->table.env = t->env;
    c->format = &disk_btree_format;
    c->arg = t;
    return t->env != NULL ? mixed_table_seek(c, key) : -ERR_NOTFOUND;
}

/* data_snapshot_skips() reads the state row. */
static int read_scanned(const struct disk_scan *scan, struct mixed_cursor *c,
                        struct stored_value *value)
{
    struct slice plain = {0};

    if (scan->writes_batch && c->key.data[0] != DATA_SPACE_STATE)
        return mixed_table_stored(c, value);
    int err = mixed_table_value(c, &plain);

    *value = stored_value_plain(plain);
    return err;
}

int disk_tree_scan(const struct disk_tree *t, struct disk_scan *scan, size_t limit, struct buf *out)
{
    ASSERT(t->env != NULL && limit > 0);
    ASSERT(!scan->ended && (out != NULL || !scan->writes_batch));
    struct mixed_cursor c = {.table = {.db = LMDB_DATA, .writer = true}, .scrubs = true};
    struct data_effect added;
    struct data_row_key next;
    struct row_batch_writer batch;
    struct stored_value value;
    /* The writer's side serves as a second reader: no flush runs at the same time. */
    int err = lmdb_write_begin(t->env);

    if (err != 0)
        return err;
    scan->rows = scan->bytes = 0;
    if (scan->writes_batch)
        row_batch_begin(&batch, out);
    residency_read_ahead(LIMIT_COLD_MISSES);
    err = disk_tree_seek(t, &c, run_key_slice(&scan->from));
    while (err == 0 && scan->bytes < limit && (err = read_scanned(scan, &c, &value)) == 0) {
        if (out != NULL &&
            data_snapshot_skips(&scan->snapshot, (struct data_row){c.key, value.bytes}, &next)) {
            err = disk_tree_seek(t, &c, data_row_slice(&next));
            continue;
        }
        if (scan->writes_batch)
            row_batch_add(&batch, c.key, &value);
        else if (out != NULL)
            err = data_effects_add(out, DATA_EFFECT_PUT, c.key, &value.bytes, 1, &added);
        scan->rows++;
        scan->bytes += ROW_OVERHEAD + c.key.len + value.bytes.len;
        if (scan->writes_batch) /* it may have added a dictionary, or expanded the value */
            scan->bytes = max_u64(scan->bytes, row_batch_len(&batch));
        if (err == 0)
            err = mixed_table_next(&c);
    }
    if (err == 0)
        run_key_set(&scan->from, c.key);
    residency_end_read_ahead();
    scan->ended = err == -ERR_NOTFOUND;
    lmdb_write_abort(t->env);
    if (err != 0 && !scan->ended)
        return err;
    return scan->writes_batch ? row_batch_end(&batch) : 0;
}

/* The progress row. */

static uint64_t version_of(const struct disk_tree *t)
{
    return lmdb_write_has(t->env, LMDB_RANGES) ? VERSION_WITH_RUNS : DISK_VERSION;
}

/* Add the version and the checksum, and write the row. */
static int seal_progress(const struct disk_tree *t, uint8_t *bytes, size_t len)
{
    store_le64(bytes + 8, version_of(t) | (load_le64(bytes + 8) & VERSION_HAS_STUBS));
    store_le64(bytes, hash64_seed(bytes + 8, len - 8, t->id));
    return lmdb_write_put(t->env, LMDB_META, slice_str(progress_key), slice_of(bytes, len));
}

static bool is_sound_progress(const struct disk_tree *t, struct slice v)
{
    return v.len >= PROGRESS_HEAD && v.len <= PROGRESS_MAX &&
           load_le64(v.data) == hash64_seed(v.data + 8, v.len - 8, t->id);
}

int disk_tree_put_progress(const struct disk_tree *t, const struct disk_progress *progress)
{
    ASSERT(progress->applied.point.index <= progress->complete);
    uint8_t bytes[PROGRESS_MAX];
    uint8_t *p = store_le64(bytes + 16, progress->complete);

    p += disk_record_encode_base(&progress->applied, p);
    store_le64(bytes + 8, progress->first_stub != 0 ? VERSION_HAS_STUBS : 0);
    if (progress->first_stub != 0)
        p = store_le64(p, progress->first_stub);
    return seal_progress(t, bytes, (size_t)(p - bytes));
}

static uint64_t stored_version(const uint8_t *progress)
{
    return load_le64(progress + 8) & ~(uint64_t)VERSION_HAS_STUBS;
}

static int decode_progress(struct slice v, struct disk_progress *out)
{
    size_t tail = load_le64(v.data + 8) & VERSION_HAS_STUBS ? 8 : 0;

    if (v.len < PROGRESS_HEAD + tail)
        return -ERR_CORRUPT;
    out->complete = load_le64(v.data + 16);
    out->first_stub = load_le(v.data + v.len - tail, tail);
    return disk_record_decode_base(slice_of(v.data + PROGRESS_HEAD, v.len - PROGRESS_HEAD - tail),
                                   &out->applied);
}

static int get_progress(const struct disk_tree *t, struct disk_progress *out)
{
    struct slice v;
    int err = lmdb_reader_get(t->env, LMDB_META, slice_str(progress_key), &v);

    if (err != 0)
        return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
    if (!is_sound_progress(t, v))
        return -ERR_CORRUPT;
    if (stored_version(v.data) > VERSION_WITH_RUNS)
        return -ERR_VERSION;
    if (stored_version(v.data) != version_of(t))
        return -ERR_CORRUPT;
    if ((err = runs_reader(t->env, &(struct runs_view *){NULL})) != 0)
        return err;
    return decode_progress(v, out);
}

int disk_tree_rewrite_progress(const struct disk_tree *t)
{
    uint8_t copy[PROGRESS_MAX];
    struct slice value;
    int err = lmdb_write_find(t->env, LMDB_META, slice_str(progress_key), &value);

    if (err != 0)
        return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
    if (!is_sound_progress(t, value))
        return -ERR_CORRUPT;
    memcpy(copy, value.data, value.len);
    return seal_progress(t, copy, value.len);
}

/* The file. */

/* LMDB frees the pages of a transaction only with the next one. */
static int commit_nothing(const struct disk_tree *t)
{
    int err = lmdb_write_begin(t->env);

    if (err != 0)
        return err;
    return lmdb_write_end(t->env, disk_tree_rewrite_progress(t));
}

int disk_tree_punch(const struct disk_tree *t, uint64_t keep_bytes, bool quick, uint64_t *page)
{
    ASSERT(t->env != NULL);
    int err = *page == 0 ? commit_nothing(t) : 0;

    if (err != 0 && !err_is_shortage(err))
        return err;
    err = lmdb_tree_punch(lmdb_env_fd(t->env), LMDB_TREE_NEWEST, keep_bytes, quick, page);
    if (err != -ERR_AGAIN)
        *page = 0;
    return err == -ERR_CORRUPT ? err : 0;
}

void disk_tree_path(char *out, const char *dir, uint64_t id)
{
    file_path(out, "%s/rows-%016" PRIx64, dir, id);
}

static int write_empty(const struct disk_tree *t)
{
    int err = lmdb_write_begin(t->env);

    if (err != 0)
        return err;
    err = disk_btree_create(t);
    if (err == 0)
        err = disk_tree_put_progress(t, &(struct disk_progress){0});
    return lmdb_write_end(t->env, err);
}

int disk_tree_create(struct disk_tree *t, const char *dir)
{
    char path[FILE_PATH], fresh[FILE_PATH];

    ASSERT(t->env == NULL);
    disk_tree_path(path, dir, t->id);
    file_path(fresh, "%s.new", path);
    file_remove_dir(path); /* an earlier attempt may have failed in its last step */
    int err = file_make_dir(fresh);

    if (err == 0)
        err = lmdb_env_create(&t->env, fresh);
    if (err == 0)
        err = write_empty(t);
    if (err == 0)
        err = lmdb_env_settle(t->env);
    if (err == 0)
        err = file_sync_dir(fresh);
    if (err == 0 && rename(fresh, path) != 0)
        err = err_from_errno(errno);
    if (err == 0)
        err = file_sync_dir(dir);
    if (err != 0) {
        lmdb_env_close(t->env);
        t->env = NULL;
        file_remove_dir(fresh);
    }
    ASSERT((err == 0) == (t->env != NULL));
    return err;
}

int disk_tree_open(struct disk_tree *t, const char *dir, bool verify, struct disk_progress *out)
{
    ASSERT(t->env == NULL);
    char path[FILE_PATH], file[FILE_PATH];
    struct disk_scan scan = {0};

    disk_tree_path(path, dir, t->id);
    file_path(file, "%s/data.mdb", path);
    int err = file_find(file);

    if (err == 0)
        err = lmdb_copy_sweep(path);
    if (err == 0 && verify)
        err = lmdb_env_inspect(path);
    if (err == 0)
        err = lmdb_env_open(&t->env, path);
    if (err == 0 && lmdb_env_is_unlocked(t->env))
        err = -ERR_DISKFULL;
    if (err == 0) {
        err = get_progress(t, out);
        lmdb_reader_reset(t->env);
    }
    while (err == 0 && verify && !scan.ended)
        err = disk_tree_scan(t, &scan, VERIFY_BYTES, NULL);
    /* A killed process may have left its last commit in the page cache. */
    if (err == 0)
        err = lmdb_write_sync(t->env);
    if (err != 0) {
        lmdb_env_close(t->env);
        t->env = NULL;
    }
    ASSERT((err == 0) == (t->env != NULL));
    return err;
}

int disk_tree_open_offline(struct disk_tree *t, const char *dir, struct disk_progress *out)
{
    char path[FILE_PATH];

    ASSERT(t->env == NULL);
    disk_tree_path(path, dir, t->id);
    int err = lmdb_env_open_offline(&t->env, path);

    if (err == 0 && (err = get_progress(t, out)) != 0) {
        lmdb_env_close(t->env);
        t->env = NULL;
    }
    return err;
}

struct progress_search {
    const struct disk_tree *tree;
    struct disk_progress *out;
    bool intact;
};

static int salvage_progress(void *arg, struct slice key, struct slice value)
{
    struct progress_search *s = arg;
    uint8_t copy[PROGRESS_MAX];

    if (value.len < PROGRESS_HEAD || value.len > sizeof copy)
        return 0;
    memcpy(copy, value.data, value.len);
    if (!bitflip_correct_hashed(copy + 8, value.len - 8, s->tree->id, copy))
        return 0;
    if (stored_version(copy) > VERSION_WITH_RUNS)
        return -ERR_VERSION;
    s->intact =
        slice_equal(key, slice_str(progress_key)) && memcmp(copy, value.data, value.len) == 0;
    return decode_progress(slice_of(copy, value.len), s->out);
}

int disk_tree_salvage(const struct disk_tree *t, struct lmdb_salvage *file,
                      struct salvage_sink *sink, struct disk_progress *out)
{
    struct progress_search search = {.tree = t, .out = out};
    struct run_key boundary;
    int err = lmdb_salvage_scan(file, LMDB_META, salvage_progress, &search);

    err = err != 0 ? err : runs_salvage(file, LMDB_DATA, sink, &boundary);
    err = err != 0 ? err : disk_btree_salvage(t, file, run_key_slice(&boundary), sink);
    sink->damaged |= !search.intact || lmdb_salvage_is_damaged(file);
    return err;
}
