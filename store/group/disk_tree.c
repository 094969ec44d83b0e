/* Rows with checksums and links in LMDB. See disk_tree.h. */
#include "store/group/disk_tree.h"

#include "base/check.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "core/linearizable/data/data_change.h"
#include "store/fs/file.h"
#include "store/lmdb/lmdb_copy.h"
#include "store/lmdb/lmdb_cursor.h"
#include "store/lmdb/lmdb_tree.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/stat.h>

enum { ROW_HEAD = 16, PROGRESS_HEAD = 24, YIELD_ROWS = 64, VERIFY_BYTES = 16 << 20 };

/* LMDB stores a value of this size beside its key, and not in pages of its own. */
#define IN_PAGE_BYTES (FILE_PAGE / 4)

static const char progress_key[] = "progress";

/* The cursor of the reader or of the writer. */
struct cursor {
    int (*seek)(struct lmdb_env *, enum lmdb_db, struct slice, struct slice *, struct slice *);
    int (*step)(struct lmdb_env *, enum lmdb_db, struct slice *, struct slice *);
    int (*back)(struct lmdb_env *, enum lmdb_db, struct slice *, struct slice *);
};

static const struct cursor reader = {lmdb_reader_seek, lmdb_reader_step, lmdb_reader_back};
static const struct cursor writer = {lmdb_write_seek, lmdb_write_step, lmdb_write_back};

struct slice disk_tree_end(void)
{
    static const uint8_t key[DATA_ROW_KEY_MAX] = {[0 ... DATA_ROW_KEY_MAX - 1] = 0xff};

    return slice_of(key, sizeof key);
}

static uint64_t hash_pair(const struct disk_tree *t, struct slice key, struct slice other)
{
    return hash64_seed(other.data, other.len, hash64_seed(key.data, key.len, t->id));
}

static uint32_t link_of(const struct disk_tree *t, struct slice before, struct slice key)
{
    return (uint32_t)hash_pair(t, key, before);
}

/* Check the result of a cursor move that must find a row, before the row's lengths are trusted. */
static int check_found(int err, const struct data_row *row)
{
    if (err != 0)
        return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
    if (row->key.len == 0 || row->key.len > DATA_ROW_KEY_MAX || row->value.len < ROW_HEAD ||
        load_le32(row->value.data + 4) != row->value.len - ROW_HEAD)
        return -ERR_CORRUPT;
    return 0;
}

static int find(const struct disk_tree *t, const struct cursor *c, struct slice key,
                struct data_row *row)
{
    return check_found(c->seek(t->env, LMDB_DATA, key, &row->key, &row->value), row);
}

/* Prove that `row`, at the cursor, is the first at or after the key. The cursor moves to *before. */
static int prove_first(const struct disk_tree *t, const struct cursor *c, struct slice key,
                       const struct data_row *row, struct slice *before)
{
    ASSERT(row->value.len >= ROW_HEAD);
    struct slice value;
    int err = c->back(t->env, LMDB_DATA, before, &value);

    if (err == -ERR_NOTFOUND)
        *before = slice_str("");
    else if (err != 0)
        return err;
    else if (before->len > DATA_ROW_KEY_MAX || slice_compare_short(*before, key) >= 0)
        return -ERR_CORRUPT;
    if (slice_compare_short(row->key, key) < 0 ||
        load_le32(row->value.data) != link_of(t, *before, row->key))
        return -ERR_CORRUPT;
    return 0;
}

static int step(const struct disk_tree *t, const struct cursor *c, struct data_row *row)
{
    struct slice before = row->key;
    int err = check_found(c->step(t->env, LMDB_DATA, &row->key, &row->value), row);

    if (err == 0 && load_le32(row->value.data) != link_of(t, before, row->key))
        return -ERR_CORRUPT;
    return err;
}

static int seek(const struct disk_tree *t, const struct cursor *c, struct slice key,
                struct data_row *row, struct slice *before)
{
    int err = find(t, c, key, row);

    if (err == 0)
        err = prove_first(t, c, key, row, before);
    if (err != 0)
        return err;
    row->key = *before;
    return before->len == 0 ? find(t, c, key, row) : step(t, c, row);
}

int disk_tree_value(const struct disk_tree *t, const struct data_row *row, struct slice *value)
{
    ASSERT(row->value.len >= ROW_HEAD);
    *value = slice_of(row->value.data + ROW_HEAD, row->value.len - ROW_HEAD);
    return load_le64(row->value.data + 8) == hash_pair(t, row->key, *value) ? 0 : -ERR_CORRUPT;
}

int disk_tree_get(const struct disk_tree *t, struct slice key, struct slice *value)
{
    struct data_row row;
    struct slice before;

    if (t->env == NULL || slice_equal(key, disk_tree_end()))
        return -ERR_NOTFOUND;
    struct lmdb_cursor *cursor = lmdb_reader_cursor(t->env);
    int err = cursor != NULL && lmdb_cursor_recall(cursor, key, &row.key, &row.value)
                  ? check_found(0, &row)
                  : find(t, &reader, key, &row);

    if (err == 0 && slice_equal(row.key, key))
        return disk_tree_value(t, &row, value);
    if (err == 0)
        err = prove_first(t, &reader, key, &row, &before);
    return err != 0 ? err : -ERR_NOTFOUND;
}

void disk_tree_prefetch(const struct disk_tree *t, const struct slice *keys, uint32_t count)
{
    struct lmdb_cursor *cursor = t->env != NULL ? lmdb_reader_cursor(t->env) : NULL;

    if (cursor != NULL)
        lmdb_cursor_foresee(cursor, keys, count);
}

int disk_tree_seek(const struct disk_tree *t, struct slice key, struct data_row *row)
{
    struct slice before;

    if (t->env != NULL)
        return seek(t, &reader, key, row, &before);
    *row = (struct data_row){.key = disk_tree_end()};
    return 0;
}

int disk_tree_next(const struct disk_tree *t, struct data_row *row)
{
    ASSERT(t->env != NULL);
    return step(t, &reader, row);
}

static int put_row(const struct disk_tree *t, struct slice before, struct slice key,
                   struct slice value, const uint8_t **stored)
{
    ASSERT(key.len > 0 && key.len <= DATA_ROW_KEY_MAX);
    uint8_t *p;
    int err = lmdb_write_reserve(t->env, LMDB_DATA, key, ROW_HEAD + value.len, &p);

    if (err != 0)
        return err;
    *stored = p;
    p = store_le32(store_le32(p, link_of(t, before, key)), (uint32_t)value.len);
    p = store_le64(p, hash_pair(t, key, value));
    if (value.len > 0)
        memcpy(p, value.data, value.len);
    return 0;
}

static int put_progress(const struct disk_tree *t, const struct disk_progress *progress)
{
    ASSERT(progress->applied.point.index <= progress->complete);
    uint8_t bytes[PROGRESS_HEAD + DISK_BASE_MAX];
    uint8_t *p = store_le64(store_le64(bytes + 8, DISK_VERSION), progress->complete);
    size_t len = PROGRESS_HEAD + disk_record_encode_base(&progress->applied, p);

    store_le64(bytes, hash64_seed(bytes + 8, len - 8, t->id));
    return lmdb_write_put(t->env, LMDB_META, slice_str(progress_key), slice_of(bytes, len));
}

static int get_progress(const struct disk_tree *t, struct disk_progress *out)
{
    struct slice v;
    int err = lmdb_reader_get(t->env, LMDB_META, slice_str(progress_key), &v);

    if (err != 0)
        return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
    if (v.len < PROGRESS_HEAD || v.len > PROGRESS_HEAD + DISK_BASE_MAX ||
        load_le64(v.data) != hash64_seed(v.data + 8, v.len - 8, t->id))
        return -ERR_CORRUPT;
    if (load_le64(v.data + 8) != DISK_VERSION)
        return -ERR_VERSION;
    out->complete = load_le64(v.data + 16);
    return disk_record_decode_base(slice_of(v.data + PROGRESS_HEAD, v.len - PROGRESS_HEAD),
                                   &out->applied);
}

/* Merges sorted changes into the tree. The link of the row after a run of changes is rewritten once. */
struct merge {
    const struct disk_tree *tree;
    struct disk_key before, after; /* neighbours in the tree; `after` is empty at first */
    uint32_t link;                 /* what `after` has stored */
    uintptr_t page;                /* in which the last run began */
    size_t bytes;                  /* an estimate of the changed pages */
    struct buf copy;
};

static void set_after(struct merge *m, const struct data_row *row)
{
    ASSERT(row->key.len > 0 && row->value.len >= ROW_HEAD);
    disk_key_set(&m->after, row->key);
    m->link = load_le32(row->value.data);
}

static int find_after(struct merge *m, struct data_row *row)
{
    ASSERT(m->after.len > 0);
    int err = find(m->tree, &writer, disk_key_slice(&m->after), row);

    return err == 0 && !slice_equal(row->key, disk_key_slice(&m->after)) ? -ERR_CORRUPT : err;
}

static int end_run(struct merge *m)
{
    struct slice key = disk_key_slice(&m->after);
    uint32_t link = link_of(m->tree, disk_key_slice(&m->before), key);
    struct data_row row;

    if (key.len == 0 || link == m->link)
        return 0;
    int err = find_after(m, &row);

    buf_clear(&m->copy);
    if (err == 0)
        err = buf_append(&m->copy, row.value.data, row.value.len);
    if (err != 0)
        return err;
    store_le32(buf_head(&m->copy), link);
    m->bytes += row.value.len;
    return lmdb_write_put(m->tree->env, LMDB_DATA, key, buf_slice(&m->copy));
}

static int begin_run(struct merge *m, struct slice key)
{
    struct data_row row;
    struct slice before;
    int err = find(m->tree, &writer, key, &row);

    if (err == 0)
        err = prove_first(m->tree, &writer, key, &row, &before);
    if (err != 0)
        return err;
    disk_key_set(&m->before, before);
    set_after(m, &row);
    return 0;
}

/* Count the page that the last write went to. Its copy in memory keeps its address in a transaction. */
static int count_page(struct merge *m, struct slice key, const uint8_t *in_page)
{
    struct data_row row = {.key.data = in_page};
    int err = in_page != NULL ? 0 : find(m->tree, &writer, key, &row);

    if (err != 0)
        return err;
    uintptr_t at = (uintptr_t)row.key.data;

    if ((at > m->page ? at - m->page : m->page - at) >= FILE_PAGE) {
        m->page = at;
        m->bytes += FILE_PAGE;
    }
    return 0;
}

static int merge_node(struct merge *m, const struct disk_node *n)
{
    struct slice key = disk_node_key(n);
    const uint8_t *stored = NULL;
    struct data_row row;
    int err = 0;

    ASSERT(key.len > 0 && slice_compare_short(key, disk_tree_end()) < 0);
    if (slice_compare_short(key, disk_key_slice(&m->after)) > 0) {
        err = end_run(m);
        if (err == 0)
            err = begin_run(m, key);
    }
    if (err != 0)
        return err;
    bool exists = slice_equal(key, disk_key_slice(&m->after));

    if (exists) {
        err = find_after(m, &row);
        if (err == 0)
            err = step(m->tree, &writer, &row);
        if (err != 0)
            return err;
        set_after(m, &row);
    }
    m->bytes += ROW_HEAD + key.len + n->value_len;
    if (n->exists) {
        err = put_row(m->tree, disk_key_slice(&m->before), key, disk_node_value(n), &stored);
        disk_key_set(&m->before, key);
    } else if (exists) {
        err = lmdb_write_del(m->tree->env, LMDB_DATA, key);
    }
    if (err == 0)
        err = count_page(m, key, n->value_len <= IN_PAGE_BYTES ? stored : NULL);
    return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
}

int disk_tree_write(const struct disk_tree *t, size_t limit, struct disk_walk *next,
                    uint64_t *count, const struct disk_progress *during,
                    const struct disk_progress *after)
{
    ASSERT(t->env != NULL && limit > 0);
    ASSERT(during->complete == after->complete &&
           during->applied.point.index <= after->applied.point.index);
    struct merge m = {.tree = t};
    struct disk_walk walk = *next;
    uint64_t merged = 0;
    int err = lmdb_write_begin(t->env);

    if (err != 0)
        return err;
    while (err == 0 && !disk_table_walk_ended(&walk) && m.bytes < limit) {
        err = merge_node(&m, disk_table_walk(&walk));
        if (++merged % YIELD_ROWS == 0)
            cpu_give_way();
    }
    if (err == 0)
        err = end_run(&m);
    buf_free(&m.copy);
    bool last = disk_table_walk_ended(&walk);

    if (err == 0)
        err = put_progress(t, last ? after : during);
    if (err != 0) {
        lmdb_write_abort(t->env);
        return err;
    }
    err = last ? lmdb_write_commit(t->env) : lmdb_write_commit_early(t->env);
    if (err == 0) {
        *next = walk;
        *count += merged;
    }
    return err;
}

/* LMDB frees the pages of a transaction only with the next one. */
static int commit_nothing(const struct disk_tree *t)
{
    uint8_t copy[PROGRESS_HEAD + DISK_BASE_MAX];
    struct slice value;
    int err = lmdb_write_begin(t->env);

    if (err != 0)
        return err;
    err = lmdb_write_find(t->env, LMDB_META, slice_str(progress_key), &value);
    if (err == -ERR_NOTFOUND || (err == 0 && value.len > sizeof copy))
        err = -ERR_CORRUPT;
    if (err == 0) {
        memcpy(copy, value.data, value.len);
        err = lmdb_write_put(t->env, LMDB_META, slice_str(progress_key), slice_of(copy, value.len));
    }
    if (err == 0)
        return lmdb_write_commit(t->env);
    lmdb_write_abort(t->env);
    return err;
}

int disk_tree_punch(const struct disk_tree *t, uint64_t keep_bytes, uint64_t *page)
{
    ASSERT(t->env != NULL);
    int err = *page == 0 ? commit_nothing(t) : 0;

    if (err != 0 && !err_is_shortage(err))
        return err;
    err = lmdb_tree_punch(lmdb_env_fd(t->env), keep_bytes, page);
    if (err != -ERR_AGAIN)
        *page = 0;
    return err == -ERR_CORRUPT ? err : 0;
}

uint64_t disk_tree_holes(const struct disk_tree *t, uint64_t free_bytes)
{
    uint64_t all = lmdb_env_bytes(t->env);
    struct stat st;

    if (fstat(lmdb_env_fd(t->env), &st) != 0 || (uint64_t)st.st_blocks * 512 >= all)
        return 0;
    uint64_t holes = all - (uint64_t)st.st_blocks * 512;

    return holes < free_bytes ? holes : free_bytes; /* the file system may also compress */
}

int disk_tree_scan(const struct disk_tree *t, struct disk_scan *scan, size_t limit, struct buf *out)
{
    ASSERT(t->env != NULL && limit > 0);
    ASSERT(!scan->ended);
    struct data_effect added;
    struct slice before, value;
    struct data_row row;
    /* The writer's side serves as a second reader: no flush runs at the same time. */
    int err = lmdb_write_begin(t->env);

    if (err != 0)
        return err;
    scan->rows = scan->bytes = 0;
    err = seek(t, &writer, disk_key_slice(&scan->from), &row, &before);
    while (err == 0 && scan->bytes < limit && !slice_equal(row.key, disk_tree_end())) {
        err = disk_tree_value(t, &row, &value);
        if (err == 0 && out != NULL &&
            data_change_is_newer(&(struct data_row){row.key, value}, &scan->revision)) {
            err = seek(t, &writer, data_change_end(), &row, &before);
            continue;
        }
        if (err == 0 && out != NULL)
            err = data_effects_add(out, DATA_EFFECT_PUT, row.key, &value, 1, &added);
        scan->rows++;
        scan->bytes += row.key.len + row.value.len;
        if (err == 0)
            err = step(t, &writer, &row);
    }
    if (err == 0) {
        disk_key_set(&scan->from, row.key);
        scan->ended = slice_equal(row.key, disk_tree_end());
    }
    lmdb_write_abort(t->env);
    return err;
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
    err = put_row(t, slice_str(""), disk_tree_end(), slice_str(""), &(const uint8_t *){NULL});
    if (err == 0)
        err = put_progress(t, &(struct disk_progress){0});
    if (err == 0)
        return lmdb_write_commit(t->env);
    lmdb_write_abort(t->env);
    return err;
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
