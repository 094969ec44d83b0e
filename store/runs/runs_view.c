/* Views of the runs in an LMDB environment. See runs.h and runs_view.h. */
#include "store/runs/runs_view.h"

#include "base/check.h"
#include "base/err.h"
#include "store/fs/file.h"
#include "store/runs/page_cache.h"

#include <stdlib.h>

static_assert((int)RUNS_TABLES == (int)LMDB_META, "the databases before LMDB_META are tables");
static_assert((int)RUNS_MIXED_TABLES == (int)LMDB_COLLECTIONS, "the last table has no B-tree");

/* The first row at or after a key. There must be one. */
static int seek_row(struct runs_view *v, enum lmdb_db db, struct slice from, struct slice *key,
                    struct slice *value)
{
    int err = v->trees != NULL ? lmdb_cursor_seek(lmdb_run_cursor(v->trees, db), from, key, value)
                               : lmdb_write_seek(v->env, db, from, key, value);

    return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
}

/* A row that must exist. */
static int get_row(struct runs_view *v, enum lmdb_db db, struct slice key, struct slice *value)
{
    int err = v->trees != NULL ? lmdb_cursor_get(lmdb_run_cursor(v->trees, db), key, value)
                               : lmdb_write_get_large(v->env, db, key, v->source.ahead, value);

    return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
}

/* Pages. */

static int search_page(struct runs_view *v, uint64_t id, const uint8_t **out)
{
    struct slice value = {0};
    uint8_t key[8];

    store_be64(key, id);
    int err = get_row(v, runs_view_page_db(id), slice_of(key, sizeof key), &value);

    *out = value.data;
    return err == 0 && value.len != RUN_PAGE ? -ERR_CORRUPT : err;
}

static int reader_page(struct run_source *s, uint64_t id, const uint8_t **out)
{
    struct runs_view *v = (struct runs_view *)s;
    const struct residency *map = &v->trees->cursor.residency;
    /* In a file with larger pages, those of runs lie in LMDB's leaves, and move. */
    uint32_t *entry =
        v->trees->cursor.page_bytes == FILE_PAGE ? page_cache_entry(v->trees->file, id) : NULL;
    uint64_t offset = entry != NULL ? (uint64_t)*entry * FILE_PAGE : 0;

    if (offset != 0 && (!residency_tests_pages() || residency_has(map, offset))) {
        *out = map->map + offset + (FILE_PAGE - RUN_PAGE);
        return 0;
    }
    /* The search might wait for a page of its own. Only a read-ahead needs it. */
    if (offset != 0 && residency_thread.ahead == 0 && !residency_thread.waits)
        return residency_note_miss(map, offset, FILE_PAGE);
    int err = search_page(v, id, out);

    if (err == 0 && entry != NULL && (*out - map->map) / FILE_PAGE <= UINT32_MAX)
        *entry = (uint32_t)((*out - map->map) / FILE_PAGE);
    return err;
}

static int writer_page(struct run_source *s, uint64_t id, const uint8_t **out)
{
    struct runs_view *v = (struct runs_view *)s;
    struct runs_page *page = &v->pages[id % RUNS_WRITER_PAGES];
    uint64_t version = runs_view_version(v);

    if (page->id == id && page->version == version) {
        *out = page->bytes;
        return 0;
    }
    int err = search_page(v, id, out);

    if (err == 0)
        *page = (struct runs_page){id, version, *out};
    return err;
}

/* Opening. */

static int load_state(struct runs_view *v)
{
    struct slice value;
    int err = get_row(v, LMDB_RANGES, RUNS_STATE_KEY, &value);

    if (err == 0)
        err = runs_state_decode(value, &v->state);
    if (err != 0)
        return err;
    v->source = (struct run_source){.page = v->trees != NULL ? reader_page : writer_page,
                                    .seed = v->state.seed};
    v->version = runs_view_version(v);
    if (v->trees != NULL)
        range_cache_clear(&v->ranges);
    return 0;
}

/* Most of the cache of ranges is never touched, and a trainer's samples are only in a file with documents. */
static struct runs_view *allocate_view(bool is_writer)
{
    struct runs_view *v = malloc(sizeof *v + (is_writer ? sizeof *v->trainer : 0));

    if (v == NULL)
        return NULL;
    memset(v, 0, offsetof(struct runs_view, pages) + sizeof v->pages);
    if (is_writer)
        packed_trainer_reset(v->trainer);
    return v;
}

static int open_view(struct lmdb_env *e, struct lmdb_run_trees *trees, void **memory,
                     struct runs_view **out)
{
    struct runs_view *v = *memory;

    if (v == NULL)
        v = *memory = allocate_view(trees == NULL);
    if (v == NULL)
        return -ERR_NOMEM;
    v->env = e;
    v->trees = trees;
    int err = v->version == runs_view_version(v) ? 0 : load_state(v);

    *out = err == 0 ? v : NULL;
    return err;
}

int runs_reader(struct lmdb_env *e, struct runs_view **out)
{
    struct lmdb_run_trees *trees;
    int err = lmdb_reader_run_trees(e, &trees);

    *out = NULL;
    return err != 0 || trees == NULL ? err : open_view(e, trees, lmdb_reader_memory(e), out);
}

int runs_writer(struct lmdb_env *e, struct runs_view **out)
{
    *out = NULL;
    return lmdb_write_has(e, LMDB_RANGES) ? open_view(e, NULL, lmdb_write_memory(e), out) : 0;
}

const struct runs_table *runs_table(const struct runs_view *v, enum lmdb_db table)
{
    static const struct runs_table none;

    ASSERT((int)table < RUNS_TABLES);
    return v != NULL ? &v->state.tables[table] : &none;
}

/* Rows. */

int runs_view_range(struct runs_view *v, enum lmdb_db table, struct slice key,
                    struct runs_range *out)
{
    struct slice row_key, value;
    struct run_key from;

    if (table == LMDB_COLLECTIONS && !v->state.tables[table].complete) {
        *out = (struct runs_range){0};
        return 0;
    }
    runs_range_search_key(table, key, &from);
    int err = seek_row(v, LMDB_RANGES, run_key_slice(&from), &row_key, &value);

    if (err == 0)
        err = runs_range_decode(row_key, value, v->state.seed, out);
    if (err == 0 && (row_key.data[0] / 2u != table || !runs_range_contains(out, key)))
        return -ERR_CORRUPT;
    return err;
}

int runs_view_large(struct runs_view *v, struct slice key, struct slice *value)
{
    return get_row(v, LMDB_VALUES, key, value);
}

int runs_view_value(struct runs_view *v, struct slice key, const struct run_row *row,
                    struct slice *value)
{
    *value = row->value;
    if (row->kind == RUN_VALUE)
        return 0;
    if (row->kind == RUN_PACKED)
        return packed_read_value(v, key, row->value, value);
    ASSERT(row->kind != RUN_TOMBSTONE);
    if (v->trees != NULL && row->value.len == RUNS_LARGE_ROW &&
        lmdb_reader_skips_value(v->env, load_le32(row->value.data))) {
        *value = (struct slice){.len = load_le32(row->value.data)};
        return 0;
    }
    int err = runs_view_large(v, key, value);

    if (err != 0)
        return err;
    return runs_large_matches(row->value, *value, v->state.seed) ? 0 : -ERR_CORRUPT;
}
