/* A cursor over the rows of a table. See runs.h.
 *
 * The head of a queue is a long stretch of tombstones, which each pop would pass again. So a view remembers a few such gaps,
 * and a cursor jumps over them. If there are more gaps than that, the view asks for a merge. */
#include "store/runs/runs_view.h"

#include "base/check.h"
#include "base/err.h"

/* Passing so many tombstones costs about as much as a seek. */
enum { GAP_ROWS = 16 };

static int seek_in_range(struct runs_cursor *c, struct slice from)
{
    return run_merge_seek(&c->merge, &c->view->source, c->range.runs, c->range.count, from, NULL);
}

static int enter_range(struct runs_cursor *c, struct slice from, bool at_start)
{
    int err = runs_view_range(c->view, c->table, from, &c->range);

    for (uint32_t i = 0; err == 0 && c->scrubs && at_start && i < c->range.count; i++)
        err = run_scrub(&c->view->source, &c->range.runs[i]);
    return err != 0 ? err : seek_in_range(c, at_start ? slice_str("") : from);
}

static struct runs_gap *find_gap(const struct runs_cursor *c, struct slice key)
{
    for (struct runs_gap *gap = c->view->gaps; gap < c->view->gaps + RUNS_GAPS; gap++)
        if (gap->range_checksum == c->range.checksum &&
            slice_compare_short(key, run_key_slice(&gap->first)) >= 0 &&
            slice_compare_short(key, run_key_slice(&gap->last)) <= 0)
            return gap;
    return NULL;
}

static struct runs_gap *open_gap(const struct runs_cursor *c, const struct run_key *first)
{
    struct runs_gap *gap = &c->view->gaps[c->view->next_gap++ % RUNS_GAPS];

    gap->range_checksum = c->range.checksum;
    run_key_set(&gap->first, run_key_slice(first));
    return gap;
}

/* Each range has a chance to be merged in proportion to the work that it causes. */
static void charge_range(const struct runs_cursor *c, struct slice key)
{
    struct runs_view *v = c->view;

    v->passed += GAP_ROWS;
    if (v->passed < c->range.runs[c->range.count - 1].rows)
        return;
    v->passed = 0;
    v->has_costly = true;
    v->costly.table = c->table;
    run_key_set(&v->costly.key, key);
}

/* From a tombstone, move to the next row of the range that is none. *passed counts them. */
static int pass_tombstones(struct runs_cursor *c, uint32_t *passed)
{
    const struct run_row *row = run_merge_row(&c->merge);
    struct runs_gap *gap = c->scrubs ? NULL : find_gap(c, row->key);
    struct run_key first;

    run_key_set(&first, row->key);
    int err = gap != NULL ? seek_in_range(c, run_key_slice(&gap->last)) : 0;

    while (err == 0 && (err = run_merge_next(&c->merge)) == 0 &&
           (row = run_merge_row(&c->merge)) != NULL && row->kind == RUN_TOMBSTONE) {
        if (++*passed % GAP_ROWS == 0) {
            gap = gap != NULL ? gap : open_gap(c, &first);
            run_key_set(&gap->last, row->key);
            charge_range(c, row->key);
        }
        if (*passed == c->stop_every)
            return RUNS_DELETED;
    }
    return err;
}

/* Complete a move that has returned `rc`. */
static int settle(struct runs_cursor *c, int rc, struct slice *key)
{
    struct run_key following;
    uint32_t passed = 0;

    while (rc == 0) {
        const struct run_row *row = run_merge_row(&c->merge);

        if (row != NULL && row->kind != RUN_TOMBSTONE)
            break;
        if (row != NULL)
            rc = pass_tombstones(c, &passed);
        else if (runs_range_following(&c->range, &following))
            rc = enter_range(c, run_key_slice(&following), true);
        else
            rc = -ERR_NOTFOUND;
    }
    if (rc >= 0)
        *key = run_merge_row(&c->merge)->key;
    return rc;
}

int runs_seek(struct runs_cursor *c, struct slice from, struct slice *key)
{
    struct run_key copy; /* `from` may be the cursor's own key */

    ASSERT(from.len <= RUN_KEY_MAX);
    run_key_set(&copy, from);
    return settle(c, enter_range(c, run_key_slice(&copy), from.len == 0), key);
}

int runs_next(struct runs_cursor *c, struct slice *key)
{
    const struct run_row *row = run_merge_row(&c->merge);

    ASSERT(row != NULL);
    return settle(c, row->kind == RUN_TOMBSTONE ? 0 : run_merge_next(&c->merge), key);
}

int runs_value(struct runs_cursor *c, struct slice *value)
{
    const struct run_row *row = run_merge_row(&c->merge);

    ASSERT(row != NULL);
    return runs_view_value(c->view, row->key, row, value);
}

int runs_stored_value(struct runs_cursor *c, struct stored_value *value)
{
    const struct run_row *row = run_merge_row(&c->merge);
    struct slice plain = {0};

    ASSERT(row != NULL);
    if (row->kind == RUN_PACKED)
        return packed_read_stored(c->view, row->key, row->value, value);
    int err = runs_value(c, &plain);

    *value = stored_value_plain(plain);
    return err;
}

int runs_measure_span(struct runs_view *v, enum lmdb_db table, struct slice from,
                      struct run_key *end, uint64_t most, uint64_t *bytes)
{
    struct runs_range range;
    struct run_key next;
    int err = runs_view_range(v, table, from, &range);

    for (bool is_whole = false; err == 0 && runs_range_following(&range, &next) &&
                                slice_compare_short(run_key_slice(&next), run_key_slice(end)) < 0;
         is_whole = true) {
        *bytes += is_whole ? runs_range_bytes(&range) : 0;
        if (*bytes > most) {
            *end = next;
            break;
        }
        err = runs_view_range(v, table, run_key_slice(&next), &range);
    }
    return err;
}

bool runs_take_costly_range(struct runs_view *v, struct runs_place *out)
{
    if (v == NULL || !v->has_costly)
        return false;
    v->has_costly = false;
    *out = v->costly;
    return true;
}
