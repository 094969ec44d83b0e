/* Rows with checksums and links in LMDB. See disk_btree.h. */
#include "store/group/disk_btree.h"

#include "base/bitflip.h"
#include "base/check.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/hash.h"
#include "store/fs/file.h"

enum { ROW_HEAD = 16, YIELD_ROWS = 64 };

/* LMDB stores a value of this size beside its key, and not in pages of its own. */
#define IN_PAGE_BYTES (FILE_PAGE / 4)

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

static int unwrap(const struct disk_tree *t, const struct data_row *row, struct slice *value)
{
    ASSERT(row->value.len >= ROW_HEAD);
    *value = slice_of(row->value.data + ROW_HEAD, row->value.len - ROW_HEAD);
    return load_le64(row->value.data + 8) == hash_pair(t, row->key, *value) ? 0 : -ERR_CORRUPT;
}

int disk_btree_get(const struct disk_tree *t, struct slice key, struct slice *value)
{
    struct data_row row;
    struct slice before;

    if (slice_equal(key, disk_tree_end()))
        return -ERR_NOTFOUND;
    struct lmdb_cursor *cursor = lmdb_reader_cursor(t->env);
    int err = cursor != NULL && lmdb_cursor_recall(cursor, key, &row.key, &row.value)
                  ? check_found(0, &row)
                  : find(t, &reader, key, &row);

    if (err == 0 && slice_equal(row.key, key))
        return unwrap(t, &row, value);
    if (err == 0)
        err = prove_first(t, &reader, key, &row, &before);
    return err != 0 ? err : -ERR_NOTFOUND;
}

static int end_move(struct mixed_cursor *c, int err, const struct data_row *row)
{
    c->key = row->key;
    c->value = row->value;
    return err == 0 && slice_equal(c->key, disk_tree_end()) ? -ERR_NOTFOUND : err;
}

static int next_row(struct mixed_cursor *c)
{
    struct data_row row = {.key = c->key};

    return end_move(c, step(c->arg, c->table.writer ? &writer : &reader, &row), &row);
}

static int seek_row(struct mixed_cursor *c, struct slice key)
{
    const struct cursor *side = c->table.writer ? &writer : &reader;
    struct data_row row;
    struct slice before;
    int err = find(c->arg, side, key, &row);

    if (err != 0 || (err = prove_first(c->arg, side, key, &row, &before)) != 0)
        return err;
    row.key = before;
    return end_move(c, before.len == 0 ? find(c->arg, side, key, &row) : step(c->arg, side, &row),
                    &row);
}

static int row_value(const struct mixed_cursor *c, struct slice *value)
{
    return unwrap(c->arg, &(struct data_row){c->key, c->value}, value);
}

const struct btree_format disk_btree_format = {seek_row, next_row, row_value};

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
    slice_copy(p, value);
    return 0;
}

int disk_btree_create(const struct disk_tree *t)
{
    return put_row(t, slice_str(""), disk_tree_end(), slice_str(""), &(const uint8_t *){NULL});
}

/* Merges sorted changes into the tree. The link of the row after a stretch of changes is rewritten once. */
struct merge {
    const struct disk_tree *tree;
    struct run_key before, after; /* neighbours in the tree; `after` is empty at first */
    uint32_t link;                /* what `after` has stored */
    uintptr_t page;               /* in which the last stretch began */
    size_t bytes;                 /* an estimate of the changed pages */
    struct buf copy;
};

static void set_after(struct merge *m, const struct data_row *row)
{
    ASSERT(row->key.len > 0 && row->value.len >= ROW_HEAD);
    run_key_set(&m->after, row->key);
    m->link = load_le32(row->value.data);
}

static int find_after(struct merge *m, struct data_row *row)
{
    ASSERT(m->after.len > 0);
    int err = find(m->tree, &writer, run_key_slice(&m->after), row);

    return err == 0 && !slice_equal(row->key, run_key_slice(&m->after)) ? -ERR_CORRUPT : err;
}

static int end_stretch(struct merge *m)
{
    struct slice key = run_key_slice(&m->after);
    uint32_t link = link_of(m->tree, run_key_slice(&m->before), key);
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

static int begin_stretch(struct merge *m, struct slice key)
{
    struct data_row row;
    struct slice before;
    int err = find(m->tree, &writer, key, &row);

    if (err == 0)
        err = prove_first(m->tree, &writer, key, &row, &before);
    if (err != 0)
        return err;
    run_key_set(&m->before, before);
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

/* Put a row, or delete it unless it `stays`. */
static int merge_row(struct merge *m, struct slice key, struct slice value, bool stays)
{
    const uint8_t *stored = NULL;
    struct data_row row;
    int err = 0;

    ASSERT(key.len > 0 && slice_compare_short(key, disk_tree_end()) < 0);
    if (slice_compare_short(key, run_key_slice(&m->after)) > 0) {
        err = end_stretch(m);
        if (err == 0)
            err = begin_stretch(m, key);
    }
    if (err != 0)
        return err;
    bool exists = slice_equal(key, run_key_slice(&m->after));

    if (exists) {
        err = find_after(m, &row);
        if (err == 0)
            err = step(m->tree, &writer, &row);
        if (err != 0)
            return err;
        set_after(m, &row);
    }
    m->bytes += ROW_HEAD + key.len + value.len;
    if (stays) {
        err = put_row(m->tree, run_key_slice(&m->before), key, value, &stored);
        run_key_set(&m->before, key);
    } else if (exists) {
        err = lmdb_write_del(m->tree->env, LMDB_DATA, key);
    }
    if (err == 0)
        err = count_page(m, key, value.len <= IN_PAGE_BYTES ? stored : NULL);
    return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
}

int disk_btree_write(const struct disk_tree *t, size_t limit, struct disk_walk *walk)
{
    struct merge m = {.tree = t};
    int err = 0;

    while (err == 0 && !disk_table_walk_ended(walk) && m.bytes < limit) {
        const struct disk_node *n = disk_table_walk(walk);

        err = merge_row(&m, disk_node_key(n), disk_node_value(n), n->exists);
        if (walk->left % YIELD_ROWS == 0)
            cpu_give_way();
    }
    if (err == 0)
        err = end_stretch(&m);
    buf_free(&m.copy);
    return err;
}

int disk_btree_delete_span(const struct disk_tree *t, size_t limit, struct run_key *from,
                           struct slice end)
{
    struct merge m = {.tree = t};
    int err = begin_stretch(&m, run_key_slice(from));

    for (size_t rows = 1; err == 0; rows++) {
        *from = m.after;
        if (m.bytes >= limit || slice_compare(run_key_slice(from), end) >= 0)
            break;
        err = merge_row(&m, run_key_slice(from), slice_str(""), false);
        if (rows % YIELD_ROWS == 0)
            cpu_give_way();
    }
    if (err == 0)
        err = end_stretch(&m);
    buf_free(&m.copy);
    return err;
}

int disk_btree_link_first(const struct disk_tree *t, struct slice key)
{
    struct merge m = {.tree = t};
    struct data_row row;
    int err = find(t, &writer, slice_str(""), &row);

    if (err != 0 || !slice_equal(row.key, key.len > 0 ? key : disk_tree_end()))
        return err != 0 ? err : -ERR_CORRUPT;
    set_after(&m, &row);
    err = end_stretch(&m);
    buf_free(&m.copy);
    return err;
}

/* Reading a damaged file. */

struct salvage {
    const struct disk_tree *tree;
    struct salvage_sink *sink;
    struct slice boundary;
    struct run_key before, key; /* `before` is the last key that is certain */
    struct buf value;
};

static bool copy_is_sound(void *arg)
{
    const struct salvage *s = arg;

    return unwrap(s->tree, &(struct data_row){run_key_slice(&s->key), buf_slice(&s->value)},
                  &(struct slice){0}) == 0;
}

static bool correct_copy(struct salvage *s)
{
    uint8_t *row = buf_head(&s->value);

    s->sink->damaged = true;
    return bitflip_correct(s->key.bytes, s->key.len, copy_is_sound, s) ||
           bitflip_correct_hashed(row + ROW_HEAD, buf_len(&s->value) - ROW_HEAD,
                                  hash64_seed(s->key.bytes, s->key.len, s->tree->id), row + 8);
}

static void note_gap_before(struct salvage *s, struct slice key)
{
    salvage_note_gap(s->sink, s->before.len > 0 ? run_key_slice(&s->before) : s->boundary, key);
}

static int salvage_row(void *arg, struct slice key, struct slice value)
{
    struct salvage *s = arg;

    if (key.len == 0 || key.len > DATA_ROW_KEY_MAX || value.len < ROW_HEAD)
        return 0; /* the next link shows the gap */
    run_key_set(&s->key, key);
    buf_clear(&s->value);
    if (buf_append(&s->value, value.data, value.len) != 0)
        return -ERR_NOMEM;
    bool sound = copy_is_sound(s) || correct_copy(s);

    key = run_key_slice(&s->key);
    int wrong_link_bits = __builtin_popcount(load_le32(value.data) ^
                                             link_of(s->tree, run_key_slice(&s->before), key));

    s->sink->damaged |= wrong_link_bits > 0 || load_le32(value.data + 4) != value.len - ROW_HEAD;
    value = slice_of(buf_head(&s->value) + ROW_HEAD, value.len - ROW_HEAD);
    if (!sound)
        salvage_note_remains(s->sink, key, value);
    if ((!sound && wrong_link_bits > 0) || slice_compare(key, run_key_slice(&s->before)) <= 0)
        return 0;
    if (!sound)
        salvage_note_gap(s->sink, key, key);
    else if (wrong_link_bits > 1)
        note_gap_before(s, key);
    run_key_set(&s->before, key);
    return sound && !slice_equal(key, disk_tree_end()) ? s->sink->row(s->sink->arg, key, value) : 0;
}

int disk_btree_salvage(const struct disk_tree *t, struct lmdb_salvage *file, struct slice boundary,
                       struct salvage_sink *sink)
{
    struct salvage s = {.tree = t, .sink = sink, .boundary = boundary};
    int err = lmdb_salvage_scan(file, LMDB_DATA, salvage_row, &s);

    if (err == 0 && !slice_equal(run_key_slice(&s.before), disk_tree_end()))
        note_gap_before(&s, disk_tree_end());
    buf_free(&s.value);
    return err;
}
