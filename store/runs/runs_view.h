/* Inside of a view (runs.h): how the reader and the writer get at ranges, pages and large values. */
#ifndef CLOCKWISE_STORE_RUNS_RUNS_VIEW_H
#define CLOCKWISE_STORE_RUNS_RUNS_VIEW_H

#include "store/runs/packed_plan.h"
#include "store/runs/range_cache.h"
#include "store/runs/runs.h"

enum { RUNS_GAPS = 4, RUNS_WRITER_PAGES = 256 };

/* In one version of a range, all keys from `first` to `last` are deleted. */
struct runs_gap {
    uint64_t range_checksum;
    struct run_key first, last;
};

struct runs_view {
    struct run_source source; /* first, so that its callbacks find the rest */
    struct lmdb_env *env;
    struct lmdb_run_trees *trees; /* NULL for the writer */
    uint64_t version;             /* of the snapshot or transaction from which `state` is */
    uint64_t hits;                /* lookups since the last one that found no row */
    struct runs_state state;

    /* The range of the last runs_get(). */
    uint64_t range_version;
    enum lmdb_db range_table;
    struct runs_range range;

    /* What cursors have learned about deleted keys. */
    uint32_t next_gap;
    struct runs_gap gaps[RUNS_GAPS];
    uint64_t passed; /* since a range was last found costly */
    bool has_costly;
    struct runs_place costly;

    struct packed_history history; /* the writer's */
    struct runs_distrust {
        uint64_t ids[RUNS_DICTIONARIES]; /* see runs_distrust_dictionaries(); 0: none */
        uint64_t erasure;                /* during which that was called */
        bool has_sampled;
    } distrust; /* the writer's */

    union {
        struct range_cache ranges; /* the reader's */
        struct runs_page {
            uint64_t id, version;
            const uint8_t *bytes;
        } pages[RUNS_WRITER_PAGES]; /* the writer's last ones */
    };
    struct packed_trainer trainer[]; /* the writer has one */
};

/* It changes whenever the rows or their addresses may have. */
static inline uint64_t runs_view_version(const struct runs_view *v)
{
    return v->trees != NULL ? v->trees->version : lmdb_write_version(v->env);
}

static inline enum lmdb_db runs_view_page_db(uint64_t id)
{
    return id >= RUN_VALUE_PAGE ? LMDB_VALUE_PAGES : LMDB_PAGES;
}

/* Load the range of a key, which must not lie in *out. */
int runs_view_range(struct runs_view *v, enum lmdb_db table, struct slice key,
                    struct runs_range *out);

/* The value of a row that is no tombstone. */
int runs_view_value(struct runs_view *v, struct slice key, const struct run_row *row,
                    struct slice *value);

/* A key's row of LMDB_VALUES, which must exist. It is not verified. */
int runs_view_large(struct runs_view *v, struct slice key, struct slice *value);

/* packed_read.c. runs_view_value() for the bytes of a RUN_PACKED row. */
int packed_read_value(struct runs_view *v, struct slice key, struct slice row, struct slice *value);

/* The same without decompressing it. */
int packed_read_stored(struct runs_view *v, struct slice key, struct slice row,
                       struct stored_value *value);

/* runs_lookup.c. The newest row of a key in a range, also a tombstone, or -ERR_NOTFOUND. */
int runs_lookup(struct runs_view *v, const struct runs_range *range, struct slice key,
                struct run_row *row);

/* 1: by its filters, the range may have the key. 0: it does not. */
int runs_lookup_filters(struct runs_view *v, const struct runs_range *range, struct slice key);

#endif
