/* The transactions of a change to sorted runs. See runs_edit.h. */
#include "store/runs/runs_edit.h"

#include "base/cpu.h"
#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "store/runs/packed_dictionary.h"
#include "store/runs/runs_write.h"

enum { YIELD_PAGES = 8, YIELD_DELETES = 256 };

static int put_state(struct lmdb_env *e, const struct runs_state *state)
{
    uint8_t value[RUNS_STATE_ENCODED_MAX];

    return lmdb_write_put(e, LMDB_RANGES, RUNS_STATE_KEY,
                          slice_of(value, runs_state_encode(state, value)));
}

static int put_range(struct lmdb_env *e, uint64_t seed, unsigned table, const struct runs_range *r)
{
    uint8_t value[RUNS_RANGE_ENCODED_MAX];
    struct run_key key;

    runs_range_row_key(table, r, &key);
    return lmdb_write_put(e, LMDB_RANGES, run_key_slice(&key),
                          slice_of(value, runs_range_encode(r, seed, run_key_slice(&key), value)));
}

int runs_create(struct lmdb_env *e)
{
    const struct runs_state state = {.seed = rand_id()};
    int err = 0;

    ASSERT(!lmdb_write_has(e, LMDB_RANGES));
    for (unsigned table = 0; err == 0 && table < RUNS_MIXED_TABLES; table++)
        err = put_range(e, state.seed, table, &(struct runs_range){0});
    return err != 0 ? err : put_state(e, &state);
}

/* Pages. */

static int begin_txn(struct runs_edit *edit)
{
    int err = lmdb_write_begin(edit->env);

    edit->in_txn = err == 0;
    edit->txn_bytes = 0;
    return err;
}

static int commit_and_go_on(struct runs_edit *edit)
{
    int err = lmdb_write_commit_early(edit->env);

    edit->in_txn = false;
    return err != 0 ? err : begin_txn(edit);
}

/* LMDB holds a transaction's pages in memory, and a sync of the log waits for all of them. */
static int put_page(struct runs_edit *edit, uint64_t id, const uint8_t page[RUN_PAGE])
{
    uint8_t key[8];

    ASSERT(edit->in_txn);
    int err = edit->txn_bytes < edit->txn_limit ? 0 : commit_and_go_on(edit);

    if (err != 0)
        return err;
    if (id % YIELD_PAGES == 0)
        cpu_give_way();
    edit->txn_bytes += RUN_PAGE;
    store_be64(key, id);
    return lmdb_write_put(edit->env, runs_view_page_db(id), slice_of(key, sizeof key),
                          slice_of(page, RUN_PAGE));
}

static int store_page(void *context, uint64_t id, const uint8_t page[RUN_PAGE])
{
    struct runs_edit *edit = context;

    /* A lower id would overwrite a live page, and delete_orphans() stops at the first gap. */
    ASSERT(id == edit->next_page);
    edit->written_bytes += RUN_PAGE;
    return put_page(edit, edit->next_page++, page);
}

int runs_edit_store_value_page(struct runs_edit *edit, const uint8_t page[RUN_PAGE])
{
    return put_page(edit, RUN_VALUE_PAGE + edit->next_value_page++, page);
}

static int delete_page(struct runs_edit *edit, uint64_t id)
{
    uint8_t key[8];

    if (id % YIELD_DELETES == 0)
        cpu_give_way();
    store_be64(key, id);
    return lmdb_write_del(edit->env, runs_view_page_db(id), slice_of(key, sizeof key));
}

static int delete_from(struct runs_edit *edit, uint64_t id, bool *found)
{
    int err;

    while ((err = delete_page(edit, id++)) == 0)
        *found = true;
    return err == -ERR_NOTFOUND ? 0 : err;
}

/* An edit that has failed may have left pages. A full disk needs them back, and LMDB reuses a page only after two commits. */
static int delete_orphans(struct runs_edit *edit)
{
    bool found = false;
    int err = delete_from(edit, edit->state.next_page, &found);

    if (err == 0)
        err = delete_from(edit, RUN_VALUE_PAGE + edit->state.next_value_page, &found);
    if (err != 0 || !found)
        return err;
    err = commit_and_go_on(edit);
    if (err == 0)
        err = put_state(edit->env, &edit->state);
    return err != 0 ? err : commit_and_go_on(edit);
}

int runs_edit_begin(struct runs_edit *edit, struct lmdb_env *e, size_t txn_limit)
{
    edit->env = e;
    edit->txn_limit = txn_limit;
    int err = begin_txn(edit);

    if (err == 0)
        err = runs_writer(e, &edit->view);
    if (err != 0)
        return err;
    ASSERT(edit->view != NULL && txn_limit > 0);
    edit->state = edit->view->state;
    edit->builder.store = store_page;
    edit->builder.context = edit;
    edit->builder.seed = edit->state.seed;
    edit->builder.run.first_page = edit->next_page = edit->state.next_page;
    edit->next_value_page = edit->state.next_value_page;
    /* A gap may be from a transaction that was aborted, whose page ids this one uses again. */
    for (int i = 0; i < RUNS_GAPS; i++)
        edit->view->gaps[i].last.len = 0;
    return delete_orphans(edit);
}

/* Changes that wait. */

static int append_key(struct buf *list, enum lmdb_db db, struct slice key)
{
    int err = buf_append_varint(list, db);

    return err != 0 ? err : buf_append_string(list, key);
}

static int defer_row(struct runs_edit *edit, enum lmdb_db db, struct slice key, struct slice value)
{
    int err = append_key(&edit->rows, db, key);

    return err != 0 ? err : buf_append_string(&edit->rows, value);
}

int runs_edit_retire(struct runs_edit *edit, uint64_t first_id, uint64_t count)
{
    int err = buf_append_varint(&edit->retired, first_id);

    return err != 0 ? err : buf_append_varint(&edit->retired, count);
}

/* A count that is too low would delete a dictionary that rows need. */
static void count_range(struct runs_edit *edit, const struct runs_range *r, int change)
{
    const struct runs_values values = runs_range_values(r);

    edit->state.saved_in_runs += (uint64_t)change * values.saved_bytes;
    for (unsigned slot = 0; values.dictionaries >> slot != 0; slot++) {
        struct runs_dictionary *d = &edit->state.dictionaries[slot];

        if (!(values.dictionaries >> slot & 1))
            continue;
        ASSERT(d->id != 0 && (change > 0 || d->ranges > 0));
        d->ranges += (uint64_t)change;
    }
}

int runs_edit_remove_range(struct runs_edit *edit, enum lmdb_db table, const struct runs_range *r,
                           uint32_t retired)
{
    struct runs_table *t = &edit->state.tables[table];
    struct run_key key;

    ASSERT(retired <= r->count);
    t->runs -= r->count;
    t->bytes -= runs_range_bytes(r);
    t->garbage -= r->garbage;
    count_range(edit, r, -1);
    runs_range_row_key(table, r, &key);
    int err = defer_row(edit, LMDB_RANGES, run_key_slice(&key), slice_str(""));

    for (uint32_t i = 0; err == 0 && i < retired; i++) {
        edit->retired_bytes += ((uint64_t)r->runs[i].pages + r->values[i].pages) * RUN_PAGE;
        err = runs_edit_retire(edit, r->runs[i].first_page, r->runs[i].pages);
        if (err == 0 && r->values[i].pages > 0)
            err = runs_edit_retire(edit, RUN_VALUE_PAGE + r->values[i].first_page,
                                   r->values[i].pages);
    }
    return err;
}

int runs_edit_add_range(struct runs_edit *edit, enum lmdb_db table, const struct runs_range *r)
{
    struct runs_table *t = &edit->state.tables[table];
    uint8_t value[RUNS_RANGE_ENCODED_MAX];
    struct run_key key;

    ASSERT(r->garbage <= runs_range_bytes(r));
    t->runs += r->count;
    t->bytes += runs_range_bytes(r);
    t->garbage += r->garbage;
    count_range(edit, r, 1);
    runs_range_row_key(table, r, &key);
    size_t len = runs_range_encode(r, edit->state.seed, run_key_slice(&key), value);
    int err = defer_row(edit, LMDB_RANGES, run_key_slice(&key), slice_of(value, len));

    if (err == 0 && r->count == 0 && r->upper.len > 0)
        err = append_key(&edit->emptied, table, run_key_slice(&r->upper));
    return err;
}

int runs_edit_set_large(struct runs_edit *edit, struct slice key, struct slice value)
{
    return defer_row(edit, LMDB_VALUES, key, value);
}

int runs_edit_clear_values(struct runs_edit *edit)
{
    edit->clears_values = true;
    edit->lost_copies[0] = UINT16_MAX; /* they lie in value pages */
    edit->state.saved_in_long_values = 0;
    return defer_row(edit, LMDB_VALUES, slice_str(""), slice_str(""));
}

/* Applying them. */

static int apply_rows(struct runs_edit *edit)
{
    struct slice rest = buf_slice(&edit->rows), key, value;
    uint64_t db;
    int err = 0;

    while (err == 0 && varint_take(&rest, &db) && varint_take_string(&rest, &key) &&
           varint_take_string(&rest, &value))
        err = key.len == 0     ? lmdb_write_clear(edit->env, (enum lmdb_db)db)
              : value.len == 0 ? lmdb_write_del(edit->env, (enum lmdb_db)db, key)
                               : lmdb_write_put(edit->env, (enum lmdb_db)db, key, value);
    return err;
}

/* LMDB reads each page that it frees. */
static void fetch_retired(struct runs_edit *edit, uint64_t id, uint64_t following)
{
    uint8_t key[8];

    store_be64(key, id);
    (void)lmdb_write_get_large(edit->env, runs_view_page_db(id), slice_of(key, sizeof key),
                               (uint32_t)min_u64(following, LIMIT_COLD_MISSES), &(struct slice){0});
}

struct retired_cursor {
    struct runs_edit *edit;
    struct slice rest;
    uint64_t id, left; /* the current page, and those of its stretch from it on */
};

static bool next_retired(struct retired_cursor *c)
{
    c->id++;
    c->left -= c->left > 0;
    while (c->left == 0)
        if (!varint_take(&c->rest, &c->id) || !varint_take(&c->rest, &c->left))
            return false;
    return true;
}

/* Each long value is a short stretch of its own, so the pages of many are fetched together. */
static void probe_retired(void *arg)
{
    struct retired_cursor c = *(const struct retired_cursor *)arg;
    uint32_t pages = 0;

    do
        fetch_retired(c.edit, c.id, 0);
    while (++pages < LIMIT_COLD_MISSES && next_retired(&c));
}

static int delete_retired(struct runs_edit *edit)
{
    struct retired_cursor c = {edit, .rest = buf_slice(&edit->retired)};
    int err = 0;

    for (uint64_t done = 0, fetched = 0; err == 0 && next_retired(&c); done++) {
        if (done >= fetched && residency_has_missed_lately()) {
            residency_fetch_together(probe_retired, &c);
            fetched = done + LIMIT_COLD_MISSES;
        }
        err = delete_page(edit, c.id);
    }
    return err;
}

static int delete_older_value_pages(struct runs_edit *edit)
{
    struct slice key, page;
    int err;

    while ((err = lmdb_write_seek(edit->env, LMDB_VALUE_PAGES, slice_str(""), &key, &page)) == 0) {
        uint64_t id = key.len == sizeof id ? load_be64(key.data) : 0;

        if (id >= RUN_VALUE_PAGE + edit->state.next_value_page)
            return 0;
        if (id >= RUN_VALUE_PAGE && residency_has_missed_lately())
            fetch_retired(edit, id, LIMIT_COLD_MISSES);
        if ((err = lmdb_write_del_here(edit->env, LMDB_VALUE_PAGES)) != 0)
            return err;
    }
    return err == -ERR_NOTFOUND ? 0 : err;
}

/* The following range takes over the keys of an empty one. A queue would otherwise leave a trail of them. */
static int drop_empty_range(struct runs_edit *edit, enum lmdb_db table, struct slice upper)
{
    struct runs_range empty, next;
    struct run_key key;
    int err = runs_view_range(edit->view, table, upper, &empty);

    if (err != 0 || !runs_range_following(&empty, &key))
        return err;
    ASSERT(empty.count == 0);
    err = runs_view_range(edit->view, table, run_key_slice(&key), &next);
    if (err != 0)
        return err;
    next.lower = empty.lower;
    runs_range_row_key(table, &empty, &key);
    err = lmdb_write_del(edit->env, LMDB_RANGES, run_key_slice(&key));
    return err != 0 ? err : put_range(edit->env, edit->state.seed, table, &next);
}

int runs_edit_apply(struct runs_edit *edit)
{
    struct slice rest = buf_slice(&edit->emptied), upper;
    uint64_t table;

    ASSERT(edit->in_txn && edit->builder.run.rows == 0);
    ASSERT(edit->builder.run.first_page == edit->next_page);
    int err = packed_dictionary_settle(edit);

    if (err == 0)
        err = apply_rows(edit);
    if (err == 0)
        err = delete_retired(edit);
    if (err == 0 && edit->clears_values)
        err = delete_older_value_pages(edit);
    while (err == 0 && varint_take(&rest, &table) && varint_take_string(&rest, &upper))
        err = drop_empty_range(edit, (enum lmdb_db)table, upper);
    edit->state.next_page = edit->next_page;
    edit->state.next_value_page = edit->next_value_page;
    if (err == 0)
        err = put_state(edit->env, &edit->state);
    return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
}

int runs_edit_end(struct runs_edit *edit, int err)
{
    if (err != 0 && edit->in_txn)
        lmdb_write_abort(edit->env);
    buf_free(&edit->rows);
    buf_free(&edit->retired);
    buf_free(&edit->emptied);
    for (int slot = 0; slot < RUNS_DICTIONARIES; slot++)
        buf_free(&edit->new_dictionaries[slot]);
    run_builder_free(&edit->builder);
    return err;
}
