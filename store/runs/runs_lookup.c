/* Lookups of single keys, alone or several in step. See runs.h. */
#include "store/runs/runs_view.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/prefetch.h"
#include "store/fs/suspect.h"
#include "store/runs/page_cache.h"

enum { FIRST_RANGES_BYTES = 640, SURE_HITS = 16, RESULTS = 256, RESULT_KEY_MAX = 56 };

struct lookup {
    struct runs_view *view;
    struct run_list range;
    struct slice key;
    uint32_t run;      /* the newer runs lack the key */
    uint32_t filtered; /* the runs whose filters it tests */
    bool searching;    /* the key has passed that run's filter */
    struct run_probe probe;
    struct run_search search;
    const uint8_t *lines[RUN_MERGE_MAX];
};

/* What runs_prefetch() has found. The version of a reader's view is unique in the process. */
static thread_local struct result {
    uint64_t version;
    int32_t index; /* in the block; -1: no run has the key */
    uint32_t key_len;
    uint8_t key[RESULT_KEY_MAX];
    struct run_block block;
} results[RESULTS];

static uint64_t hash_key(const struct runs_view *v, struct slice key)
{
    return hash64_seed(key.data, key.len, v->source.seed);
}

static void begin(struct lookup *l, struct runs_view *v, struct run_list range, struct slice key)
{
    l->view = v;
    l->range = range;
    l->key = key;
    l->run = 0;
    /* A key that exists, and that no newer run has, is in the oldest. */
    l->filtered = range.count - (range.count > 0 && v->hits >= SURE_HITS);
    l->searching = false;
    run_probe_init(&l->probe, hash_key(v, key));
}

static int find_lines(struct lookup *l)
{
    int err = 0;

    /* It goes on after a cold page, so that those of all filters are fetched together. */
    for (uint32_t i = 0; i < l->filtered && (err == 0 || err == -ERR_COLD); i++) {
        int rc = run_filter_line(&l->view->source, &l->range.runs[i], &l->probe, &l->lines[i]);

        err = rc != 0 ? rc : err;
    }
    return err;
}

static void prefetch_lines(const struct lookup *l)
{
    for (uint32_t i = 0; i < l->filtered; i++)
        __builtin_prefetch(l->lines[i]);
}

/* Go to the next run whose filter the key passes. Returns 1 if there is one. */
static int pass_filters(struct lookup *l)
{
    for (; l->run < l->filtered; l->run++) {
        int rc =
            run_filter_test(&l->view->source, &l->range.runs[l->run], &l->probe, l->lines[l->run]);

        if (rc != 0)
            return rc;
    }
    return l->run < l->range.count;
}

/* -ERR_AGAIN: call again. After 0, l->search has the row. */
static int step(struct lookup *l)
{
    int rc;

    if (!l->searching) {
        rc = pass_filters(l);
        if (rc <= 0)
            return rc < 0 ? rc : -ERR_NOTFOUND;
        l->searching = true;
        l->search.reads = RUN_SEARCH_ROOT;
    }
    rc = run_search_step(&l->view->source, &l->range.runs[l->run], l->key, &l->search);
    if (rc != 0)
        return rc < 0 ? rc : 0;
    l->searching = false;
    l->run++;
    return -ERR_AGAIN;
}

static int look_up(struct runs_view *v, struct run_list range, struct slice key,
                   struct run_row *row)
{
    struct lookup l;

    begin(&l, v, range, key);
    int err = find_lines(&l);

    if (err != 0)
        return err;
    prefetch_lines(&l);
    do
        err = step(&l);
    while (err == -ERR_AGAIN);
    if (err == 0)
        *row = l.search.row;
    return err;
}

static struct run_list list_of(const struct runs_range *range)
{
    return (struct run_list){range->runs, range->count};
}

int runs_lookup(struct runs_view *v, const struct runs_range *range, struct slice key,
                struct run_row *row)
{
    return look_up(v, list_of(range), key, row);
}

int runs_lookup_filters(struct runs_view *v, const struct runs_range *range, struct slice key)
{
    struct lookup l;

    begin(&l, v, list_of(range), key);
    l.filtered = range->count;
    int err = find_lines(&l);

    return err != 0 ? err : pass_filters(&l);
}

/* Prefetching. */

static void keep_result(const struct lookup *l, bool found)
{
    struct result *r = &results[l->probe.hash % RESULTS];

    if (l->key.len > sizeof r->key)
        return;
    r->version = l->view->version;
    r->key_len = (uint32_t)l->key.len;
    memmove(r->key, l->key.data, l->key.len);
    r->index = found ? l->search.index : -1;
    if (found)
        r->block = l->search.block;
}

/* As runs_lookup(), or -ERR_AGAIN if that is needed. The page may have left memory since, so the row is verified again. */
static int recall_result(const struct runs_view *v, struct slice key, struct run_row *row)
{
    const struct result *r = &results[hash_key(v, key) % RESULTS];
    const struct residency *map = &v->trees->cursor.residency;

    if (r->version != v->version || !slice_equal(key, slice_of(r->key, r->key_len)))
        return -ERR_AGAIN;
    if (r->index < 0)
        return -ERR_NOTFOUND;
    return residency_has(map, (uint64_t)(r->block.slots - map->map))
               ? run_block_row(&r->block, r->index, row)
               : -ERR_AGAIN;
}

static void prefetch_place(const struct lookup *l, const struct run *r, uint32_t offset)
{
    page_cache_prefetch(l->view->trees->file, r->first_page + offset / RUN_PAGE);
}

/* The walks of the page table overlap only if nothing lies between the prefetches. */
static void prefetch_steps(struct lookup *const *going, uint32_t count)
{
    struct slice wanted[LIMIT_PREFETCH];
    uint32_t blocks = 0;

    for (uint32_t i = 0; i < count; i++) {
        const struct lookup *l = going[i];

        if (l->search.reads == RUN_SEARCH_PAGE)
            prefetch_place(l, &l->range.runs[l->run], l->search.offset);
        else if (l->search.reads != RUN_SEARCH_ROWS)
            wanted[blocks++] = l->search.wanted;
    }
    for (uint32_t i = 0; i < blocks; i++)
        __builtin_prefetch(wanted[i].data);
    for (uint32_t i = 0; i < blocks; i++)
        prefetch_bytes(wanted[i].data, wanted[i].len);
}

static void run_together(struct lookup **going, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        prefetch_lines(going[i]);
    while (count > 0) {
        uint32_t left = 0;

        for (uint32_t i = 0; i < count; i++) {
            suspect_reading(going[i]->view->trees->partition);
            int rc = step(going[i]);

            if (rc == -ERR_AGAIN)
                going[left++] = going[i];
            else if (rc == 0 || rc == -ERR_NOTFOUND)
                keep_result(going[i], rc == 0);
        }
        count = left;
        prefetch_steps(going, count);
    }
}

void runs_prefetch(struct runs_view *const *views, const struct slice *keys, uint32_t count)
{
    struct runs_range ranges[LIMIT_PREFETCH];
    struct lookup lookups[LIMIT_PREFETCH], *going[LIMIT_PREFETCH];
    struct residency_mode mode = residency_begin_peek();
    uint32_t begun = 0, started = 0;

    ASSERT(count <= LIMIT_PREFETCH);
    for (uint32_t i = 0; i < count; i++)
        prefetch_bytes(&views[i]->ranges, FIRST_RANGES_BYTES);
    for (uint32_t i = 0; i < count; i++) {
        struct run_list range;

        if (!range_cache_find(&views[i]->ranges, keys[i], &range)) {
            suspect_reading(views[i]->trees->partition);
            if (runs_view_range(views[i], LMDB_DATA, keys[i], &ranges[i]) != 0)
                continue;
            range_cache_add(&views[i]->ranges, keys[i], &ranges[i]);
            range = list_of(&ranges[i]);
        }
        prefetch_bytes(range.runs, (range.count + 1) * sizeof *range.runs);
        begin(&lookups[begun++], views[i], range, keys[i]);
    }
    for (const struct lookup *l = lookups; l < lookups + begun; l++) {
        for (const struct run *r = l->range.runs; r < l->range.runs + l->filtered; r++)
            prefetch_place(l, r, run_line_offset(r, run_line_of(r, l->probe.hash)));
    }
    for (struct lookup *l = lookups; l < lookups + begun; l++) {
        suspect_reading(l->view->trees->partition);
        if (find_lines(l) == 0)
            going[started++] = l;
    }
    run_together(going, started);
    residency_end_peek(mode);
}

static int search(struct runs_view *v, enum lmdb_db table, struct slice key, struct run_row *row)
{
    uint64_t version = runs_view_version(v);
    bool caches = v->trees != NULL && table == LMDB_DATA;
    struct run_list cached;
    int err = 0;

    if (caches && range_cache_find(&v->ranges, key, &cached))
        return look_up(v, cached, key, row);
    if (v->range_version != version || v->range_table != table ||
        !runs_range_contains(&v->range, key))
        err = runs_view_range(v, table, key, &v->range);
    v->range_version = err == 0 ? version : 0;
    v->range_table = table;
    if (err == 0 && caches)
        range_cache_add(&v->ranges, key, &v->range);
    return err != 0 ? err : runs_lookup(v, &v->range, key, row);
}

int runs_get(struct runs_view *v, enum lmdb_db table, struct slice key, struct slice *value)
{
    struct run_row row;
    int err = v->trees != NULL && table == LMDB_DATA ? recall_result(v, key, &row) : -ERR_AGAIN;

    if (err == -ERR_AGAIN)
        err = search(v, table, key, &row);
    v->hits = err == -ERR_NOTFOUND ? 0 : v->hits + (err == 0);
    if (err != 0)
        return err;
    return row.kind == RUN_TOMBSTONE ? -ERR_NOTFOUND : runs_view_value(v, key, &row, value);
}
