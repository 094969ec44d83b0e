/* Batches and merges. See runs_write.h. */
#include "store/runs/runs_write.h"

#include "base/err.h"
#include "base/number.h"
#include "store/runs/packed_write.h"

enum {
    GARBAGE_SAMPLES = 32,  /* of a range's changes are looked up, to estimate what all replace */
    JOINED_MAX = 64,       /* ranges in one merge */
    SKIPPED_MAX = 256,     /* ranges in one runs_reclaim() */
    DELETE_COST = 512,     /* bytes of a transaction's limit, for a large value */
    DELETE_PAGE_COST = 64, /* and for each page of a long body */
    APPEND_SHARE = 3,  /* of a new range's size, from which rows are worth a range of their own */
    BODY_TXNS = 8,     /* that long bodies may fill in one batch */
    DROPPED_SHARE = 8, /* times batch_bytes of whole ranges are dropped in one batch */
    DROPPED_VALUE_ROWS = 8192, /* a larger range may have too many bodies to free them at once */
};

/* In the list of changes. The key and the value follow. */
struct change {
    uint16_t key_len, value_len, kind;
};

struct runs_batch {
    struct runs_options options;
    int error;
    unsigned written_tables; /* a bit for each */
    uint64_t large_bytes;
    const struct stored_value
        *compressed; /* the value of the change that is being added, or NULL */
    struct buf expanded;

    /* The open range, and its changes. */
    bool has_range, has_long_values;
    bool is_new; /* the range is not in the file */
    enum lmdb_db table;
    struct runs_range range;
    struct buf changes;
    uint64_t change_count, change_bytes;
    struct run_key last_key; /* of the table's changes */

    /* No key after the last change and before this one has a large value. */
    struct run_key next_large;
    bool has_no_more_large;
    uint8_t large_row[RUNS_LARGE_ROW];

    /* The merge. It ends a range after `part_bytes`. */
    struct runs_range output;
    uint64_t part_bytes, parts_left;
    struct run_merge input;
    uint8_t pages[RUN_MERGE_MAX][RUN_PAGE];

    struct packed_writer packed;
    struct runs_edit edit;
};

static bool take_change(struct slice *rest, struct run_row *out)
{
    struct change change;

    if (rest->len == 0)
        return false;
    memcpy(&change, rest->data, sizeof change);
    slice_skip(rest, sizeof change);
    out->kind = (enum run_kind)change.kind;
    return slice_take(rest, change.key_len, &out->key) &&
           slice_take(rest, change.value_len, &out->value);
}

static uint64_t table_bytes(const struct runs_batch *b)
{
    return b->edit.state.tables[b->table].bytes + b->change_bytes;
}

static uint64_t range_bytes(const struct runs_batch *b)
{
    return runs_policy_range_bytes(table_bytes(b));
}

static uint64_t live_bytes(const struct runs_range *r)
{
    return runs_range_bytes(r) - r->garbage;
}

static int add_row(struct runs_batch *b, const struct run_row *row)
{
    return row->kind == RUN_PACKED ? packed_write_row(&b->packed, &b->range, row)
                                   : run_builder_add(&b->edit.builder, row);
}

/* What a row of a run adds to its bytes. */
static size_t stored_row_bytes(struct slice key, const struct run_row *row)
{
    struct packed_value p;
    bool is_spilled =
        row->kind == RUN_PACKED && packed_value_decode(row->value, &p) == 0 && p.is_spilled;

    return run_row_bytes(key.len, row->value.len) + (is_spilled ? packed_value_rest_len(&p) : 0);
}

/* The output of a merge of all runs: ranges of one run each. */

/* The bytes are an estimate, so the last part takes some more. */
static void plan_part(struct runs_batch *b)
{
    if (b->parts_left > 1)
        b->parts_left--;
    else
        b->part_bytes = range_bytes(b) * 7 / 4;
}

static void begin_output(struct runs_batch *b, uint64_t bytes)
{
    ASSERT(b->edit.builder.run.rows == 0); /* rows of another range would end up in this one */
    b->output.lower = b->range.lower;
    b->parts_left = max_u64(1, (bytes + range_bytes(b) / 2) / range_bytes(b));
    b->part_bytes = bytes / b->parts_left;
    plan_part(b);
}

static int end_part(struct runs_batch *b, struct slice upper)
{
    struct runs_range *out = &b->output;

    run_key_set(&out->upper, upper);
    out->garbage = 0;
    out->count = b->edit.builder.run.rows > 0;
    int err = out->count > 0 ? packed_write_finish(&b->packed, out) : 0;

    if (err == 0)
        err = runs_edit_add_range(&b->edit, b->table, out);
    out->lower = out->upper;
    plan_part(b);
    return err;
}

/* No older run is left, so a tombstone has nothing to hide. */
static int add_to_part(struct runs_batch *b, const struct run_row *row)
{
    struct run_builder *builder = &b->edit.builder;
    int err = 0;

    if (row->kind == RUN_TOMBSTONE)
        return 0;
    if (builder->run.bytes > b->part_bytes) {
        struct slice upper = runs_bound_of(run_builder_last_key(builder));

        if (!slice_equal(upper, runs_bound_of(row->key)))
            err = end_part(b, upper);
    }
    return err != 0 ? err : add_row(b, row);
}

/* Merging. */

struct merge_input {
    struct run_source *source;
    const struct run *runs;
    uint32_t count;
};

static void look_up_first_pages(void *arg)
{
    const struct merge_input *in = arg;
    const uint8_t *page;

    for (const struct run *r = in->runs; r < in->runs + in->count; r++)
        for (uint32_t i = 0; i < r->pages && i < LIMIT_COLD_MISSES / in->count; i++)
            in->source->page(in->source, r->first_page + i, &page);
}

/* Pass the changes and so many of the range's newest runs to the builder. */
static int merge_rows(struct runs_batch *b, uint32_t runs)
{
    struct slice changes = buf_slice(&b->changes);
    struct run_row change;
    bool has_change = take_change(&changes, &change);
    uint64_t merged_changes = 0;

    ASSERT(runs <= b->range.count);
    residency_fetch_together(look_up_first_pages,
                             &(struct merge_input){&b->edit.view->source, b->range.runs, runs});
    int err = run_merge_seek(&b->input, &b->edit.view->source, b->range.runs, runs, slice_str(""),
                             b->pages);

    for (const struct run_row *old;
         err == 0 && ((old = run_merge_row(&b->input)) != NULL || has_change);) {
        int order = old == NULL ? -1 : !has_change ? 1 : slice_compare_short(change.key, old->key);
        const struct run_row *row = order <= 0 ? &change : old;

        err = runs == b->range.count ? add_to_part(b, row) : add_row(b, row);
        merged_changes += order <= 0;
        if (order <= 0)
            has_change = take_change(&changes, &change);
        if (order >= 0 && err == 0)
            err = run_merge_next(&b->input);
    }
    ASSERT(err != 0 || merged_changes == b->change_count);
    return err;
}

/* `garbage` is that of the range with its changes. */
static int merge_newest(struct runs_batch *b, uint32_t runs, uint64_t garbage)
{
    struct runs_range *out = &b->output;
    int err = merge_rows(b, runs);

    *out = b->range;
    out->count = b->range.count - runs + 1;
    ASSERT(runs < b->range.count && out->count <= RUN_MERGE_MAX);
    memcpy(out->runs + 1, b->range.runs + runs, (out->count - 1) * sizeof *out->runs);
    memcpy(out->values + 1, b->range.values + runs, (out->count - 1) * sizeof *out->values);
    if (err == 0)
        err = packed_write_finish(&b->packed, out);
    if (err != 0)
        return err;
    uint64_t dropped = runs_range_bytes(&b->range) + b->change_bytes - runs_range_bytes(out);

    out->garbage = (uint32_t)(garbage - min_u64(garbage, dropped));
    return runs_edit_add_range(&b->edit, b->table, out);
}

/* The bytes of the row that a change replaces, or an error. An estimate is not worth a disk read, so a cold row counts with the
 * mean size. The filters must tell whether it exists, but they mostly stay in memory. */
static int64_t replaced_bytes(struct runs_batch *b, struct slice key, bool may_be_cold)
{
    struct residency_mode mode = {0};
    struct run_row old;

    if (may_be_cold)
        mode = residency_begin_peek();
    int rc = runs_lookup(b->edit.view, &b->range, key, &old);

    if (may_be_cold)
        residency_end_peek(mode);
    if (rc == 0)
        return old.kind != RUN_TOMBSTONE ? (int64_t)stored_row_bytes(key, &old) : 0;
    if ((rc == -ERR_COLD || rc == -ERR_IO) &&
        (rc = runs_lookup_filters(b->edit.view, &b->range, key)) == 1) {
        const struct run *oldest = &b->range.runs[b->range.count - 1];

        return (int64_t)(oldest->bytes / max_u64(oldest->rows, 1));
    }
    return rc == -ERR_NOTFOUND ? 0 : rc;
}

/* The bytes of the changes' tombstones, and about those of the rows that they replace. */
static int estimate_garbage(struct runs_batch *b, uint64_t *garbage)
{
    struct slice changes = buf_slice(&b->changes);
    uint64_t stride = b->change_count / GARBAGE_SAMPLES | 1, samples = 0, replaced = 0;
    uint64_t sampled = b->range.checksum % stride;
    bool may_be_cold = !residency_thread.waits && residency_has_missed_lately();
    struct run_row change;

    *garbage = 0;
    for (uint64_t i = 0; take_change(&changes, &change); i++) {
        if (change.kind == RUN_TOMBSTONE)
            *garbage += run_row_bytes(change.key.len, 0);
        if (i != sampled)
            continue;
        int64_t bytes = replaced_bytes(b, change.key, may_be_cold);

        if (bytes < 0)
            return (int)bytes;
        replaced += (uint64_t)bytes;
        samples++;
        sampled += stride;
    }
    *garbage += replaced * b->change_count / max_u64(samples, 1);
    return 0;
}

static void look_up_filters(void *batch)
{
    struct runs_batch *b = batch;
    struct slice changes = buf_slice(&b->changes);
    struct run_row change;

    for (uint32_t i = 0; i < GARBAGE_SAMPLES && take_change(&changes, &change); i++)
        runs_lookup_filters(b->edit.view, &b->range, change.key);
}

/* If many changes follow all rows of a large range, end that range before them, and leave them a new one. */
static int split_before_changes(struct runs_batch *b)
{
    struct runs_range *old = &b->output;
    struct slice changes = buf_slice(&b->changes);
    struct run_row first;
    struct run_key last;

    if (min_u64(b->change_bytes, runs_range_bytes(&b->range)) < range_bytes(b) / APPEND_SHARE ||
        !take_change(&changes, &first))
        return 0;
    *old = b->range;
    old->upper.len = 0;
    for (uint32_t i = 0; i < old->count; i++) {
        int err = run_last_key(&b->edit.view->source, &old->runs[i], &last);
        struct slice bound = runs_bound_of(run_key_slice(&last));

        if (err != 0 || slice_compare_short(bound, runs_bound_of(first.key)) >= 0)
            return err;
        if (slice_compare_short(bound, run_key_slice(&old->upper)) > 0)
            run_key_set(&old->upper, bound);
    }
    int err = runs_edit_remove_range(&b->edit, b->table, &b->range, 0);

    b->range.lower = old->upper;
    b->range.count = b->range.garbage = 0;
    b->is_new = true;
    return err != 0 ? err : runs_edit_add_range(&b->edit, b->table, old);
}

static int write_range(struct runs_batch *b)
{
    ASSERT(b->has_range && (!b->is_new || b->range.count == 0));
    int err = split_before_changes(b);

    if (err != 0)
        return err;
    residency_fetch_together(look_up_filters, b);
    uint64_t bytes = runs_range_bytes(&b->range) + b->change_bytes, garbage;

    if ((err = estimate_garbage(b, &garbage)) != 0)
        return err;
    garbage = min_u64(garbage + b->range.garbage, bytes);
    uint32_t runs =
        runs_policy_merged(&b->range, b->change_bytes, garbage, table_bytes(b), b->options.space);

    begin_output(b, bytes - garbage);
    if (!b->is_new)
        err = runs_edit_remove_range(&b->edit, b->table, &b->range, runs);
    if (err != 0 || runs < b->range.count)
        return err != 0 ? err : merge_newest(b, runs, garbage);
    err = merge_rows(b, runs);
    return err != 0 ? err : end_part(b, run_key_slice(&b->range.upper));
}

/* Collecting changes. */

static void close_range(struct runs_batch *b)
{
    if (b->error == 0 && (b->change_count > 0 || b->is_new))
        b->error = write_range(b);
    b->has_range = b->is_new = false;
    b->change_count = b->change_bytes = 0;
    buf_clear(&b->changes);
}

static bool is_in_range(const struct runs_batch *b, enum lmdb_db table, struct slice key)
{
    return b->has_range && table == b->table && runs_range_contains(&b->range, key);
}

/* A range that is written twice in one batch would lose its first changes. */
static void open_range(struct runs_batch *b, enum lmdb_db table, struct slice key)
{
    close_range(b);
    if (b->error != 0)
        return;
    if (b->written_tables & 1u << table)
        ASSERT(table == b->table && !runs_range_contains(&b->range, key));
    else
        b->last_key.len = 0;
    b->written_tables |= 1u << table;
    b->table = table;
    b->error = runs_view_range(b->edit.view, table, key, &b->range);
    b->has_range = b->error == 0;
    b->has_long_values = b->has_range && runs_range_values(&b->range).long_values > 0;
}

/* 1 if the key has a large value. LMDB reads the first page of a value that it frees, and would wait for one after the other. */
static int prefetch_large(struct runs_batch *b, struct slice key)
{
    struct slice found, value;

    if (b->has_no_more_large || slice_compare_short(key, run_key_slice(&b->next_large)) < 0)
        return 0;
    int err = lmdb_write_seek(b->edit.env, LMDB_VALUES, key, &found, &value);

    b->has_no_more_large = err == -ERR_NOTFOUND;
    if (err != 0)
        return b->has_no_more_large ? 0 : err;
    if (found.len > RUN_KEY_MAX)
        return -ERR_CORRUPT;
    run_key_set(&b->next_large, found);
    if (!slice_equal(found, key))
        return 0;
    lmdb_write_prepare_free(b->edit.env, value);
    return 1;
}

static int append_change(struct runs_batch *b, const struct run_row *row)
{
    const struct change change = {(uint16_t)row->key.len, (uint16_t)row->value.len,
                                  (uint16_t)row->kind};
    size_t len = sizeof change + row->key.len + row->value.len;
    uint8_t *p = buf_reserve(&b->changes, len);

    if (p == NULL)
        return -ERR_NOMEM;
    p = mempcpy(mempcpy(p, &change, sizeof change), row->key.data, row->key.len);
    slice_copy(p, row->value);
    buf_filled(&b->changes, len);
    b->change_count++;
    b->change_bytes += run_row_bytes(row->key.len, row->value.len);
    return 0;
}

/* Replace the value of a row by what its run will hold. *large becomes its row of LMDB_VALUES, if it needs one. */
static int encode_value(struct runs_batch *b, struct run_row *row, struct slice *large)
{
    struct runs_state *state = &b->edit.state;

    if (b->compressed != NULL)
        return packed_write_value(&b->packed, b->compressed, row, large);
    if (state->is_packed && packed_plan_covers(row->value.len)) {
        /* Each lookup of a member would decompress its page. */
        const bool compresses =
            b->options.encoding == RUNS_COMPRESSED && b->table != LMDB_COLLECTIONS &&
            (b->options.stays_plain == NULL || !b->options.stays_plain(row->key));
        struct stored_value value = packed_write_plan(&b->packed, compresses, row->key, row->value);

        state->least_encoding = min_u64(state->least_encoding, b->options.encoding);
        return packed_write_value(&b->packed, &value, row, large);
    }
    if (row->value.len > RUN_VALUE_MAX) {
        *large = row->value;
        runs_large_describe(*large, state->seed, b->large_row);
        *row = (struct run_row){row->key, slice_of(b->large_row, RUNS_LARGE_ROW), RUN_LARGE};
    }
    return 0;
}

/* The old value's own pages are deleted with its row, so that they need not wait for a merge. */
static int replace_value(struct runs_batch *b, struct run_row *row)
{
    struct slice large = slice_str("");
    int had_large = prefetch_large(b, row->key);

    if (had_large < 0)
        return had_large;
    int pages =
        !had_large && b->has_long_values ? packed_write_retire(&b->packed, &b->range, row->key) : 0;
    int err = pages < 0 ? pages : encode_value(b, row, &large);

    if (pages > 0)
        b->large_bytes += DELETE_COST + (uint64_t)pages * DELETE_PAGE_COST;
    if (err != 0 || (large.len == 0 && !had_large))
        return err;
    b->large_bytes += large.len > 0 ? max_u64(large.len, RUN_PAGE) : DELETE_COST;
    return runs_edit_set_large(&b->edit, row->key, large);
}

static bool has_long_rows(enum lmdb_db table)
{
    return table == LMDB_DATA || table == LMDB_COLLECTIONS;
}

static int collect(struct runs_batch *b, struct run_row row)
{
    int rc = 0;

    /* A row that came and went between two flushes needs no tombstone. */
    if (row.kind == RUN_TOMBSTONE &&
        (rc = runs_lookup_filters(b->edit.view, &b->range, row.key)) <= 0)
        return rc;
    if (has_long_rows(b->table))
        rc = replace_value(b, &row);
    else
        ASSERT(row.value.len <= RUN_VALUE_MAX);
    return rc < 0 ? rc : append_change(b, &row);
}

static void add_change(struct runs_batch *b, enum lmdb_db table, const struct run_row *row)
{
    if (!is_in_range(b, table, row->key))
        open_range(b, table, row->key);
    if (b->error != 0)
        return;
    ASSERT(row->key.len <= RUN_KEY_MAX &&
           slice_compare_short(run_key_slice(&b->last_key), row->key) < 0);
    run_key_set(&b->last_key, row->key);
    b->error = collect(b, *row);
}

/* The interface. */

int runs_begin(struct runs_batch **out, struct lmdb_env *e, const struct runs_options *options)
{
    struct runs_batch *b = calloc(1, sizeof *b);

    if (b == NULL)
        return -ERR_NOMEM;
    b->options = *options;
    int err = runs_edit_begin(&b->edit, e, options->txn_bytes);

    if (err != 0) {
        runs_finish(b, err);
        return err;
    }
    b->packed.edit = &b->edit;
    b->packed.summary_len = options->summary_len;
    b->packed.shares_dictionaries = options->shares_dictionaries;
    b->packed.may_add_dictionary = options->space == RUNS_SPACE_AMPLE;
    if (options->encoding != RUNS_UNPACKED && !b->edit.state.is_packed) {
        b->edit.state.is_packed = true;
        if (b->edit.state.tables[LMDB_DATA].runs == 0)
            runs_mark_recoded(b);
    }
    *out = b;
    return 0;
}

void runs_create_collections(struct runs_batch *b)
{
    struct runs_table *t = &b->edit.state.tables[LMDB_COLLECTIONS];

    ASSERT(b->error == 0 && b->edit.state.is_packed && !t->complete);
    t->complete = true;
    b->error = runs_edit_add_range(&b->edit, LMDB_COLLECTIONS, &(struct runs_range){0});
}

int runs_error(const struct runs_batch *b)
{
    return b->error;
}

void runs_mark_recoded(struct runs_batch *b)
{
    b->edit.state.least_encoding = b->options.encoding;
}

static bool has_room_for_bodies(const struct runs_batch *b)
{
    bool is_ample = b->options.space == RUNS_SPACE_AMPLE;

    return b->large_bytes + b->packed.body_bytes / (is_ample ? BODY_TXNS : 1) <
           b->options.txn_bytes;
}

bool runs_has_room(struct runs_batch *b, enum lmdb_db table, struct slice key)
{
    if (b->error != 0 || !has_room_for_bodies(b))
        return false;
    if (is_in_range(b, table, key))
        return b->change_bytes < range_bytes(b);
    close_range(b);
    return b->error == 0 &&
           max_u64(b->edit.written_bytes, b->edit.retired_bytes) <= b->options.batch_bytes;
}

void runs_put(struct runs_batch *b, enum lmdb_db table, struct slice key, struct slice value)
{
    add_change(b, table, &(struct run_row){key, value, RUN_VALUE});
}

void runs_put_stored(struct runs_batch *b, enum lmdb_db table, struct slice key,
                     const struct stored_value *value)
{
    struct slice bytes = value->bytes;

    if (b->written_tables == 0)
        lmdb_write_expect_copy(b->edit.env);
    if (stored_value_is_compressed(value) && b->options.encoding == RUNS_COMPRESSED &&
        has_long_rows(table) && packed_write_accepts(&b->packed, value))
        b->compressed = value;
    else if (b->error == 0)
        b->error = stored_value_expand(value, &b->expanded, &bytes);
    runs_put(b, table, key, bytes);
    b->compressed = NULL;
}

void runs_delete(struct runs_batch *b, enum lmdb_db table, struct slice key)
{
    add_change(b, table, &(struct run_row){key, slice_str(""), RUN_TOMBSTONE});
}

/* 1 if a row of the open range from this key on may have pages of its own. */
static int has_bodies(struct runs_batch *b, struct slice key)
{
    int rc = b->has_long_values || !has_long_rows(b->table) ? 0 : prefetch_large(b, key);

    if (rc < 0 || !has_long_rows(b->table))
        return rc;
    return b->has_long_values ||
           (!b->has_no_more_large && runs_range_contains(&b->range, run_key_slice(&b->next_large)));
}

/* Can the open range, which ends within the span, be dropped whole? The cursor is at its first row. */
static bool is_droppable(struct runs_batch *b, struct slice from, int bodies)
{
    const struct run_row *first = run_merge_row(&b->input);
    uint64_t rows = 0;

    for (uint32_t i = 0; i < b->range.count; i++)
        rows += b->range.runs[i].rows;
    return first != NULL && slice_compare_short(first->key, from) >= 0 &&
           (bodies == 0 || rows <= DROPPED_VALUE_ROWS);
}

/* Delete the rows of the open range up to `end`. Returns 1 if the batch has no room for all of them. */
static int delete_in_range(struct runs_batch *b, struct run_key *from, struct slice end,
                           bool reaches_end_of_range)
{
    struct run_source *source = &b->edit.view->source;
    const struct runs_range *r = &b->range;
    int bodies = has_bodies(b, run_key_slice(from));
    int err = bodies < 0
                  ? bodies
                  : run_merge_seek(&b->input, source, r->runs, r->count, slice_str(""), b->pages);
    bool drops = err == 0 && reaches_end_of_range && is_droppable(b, run_key_slice(from), bodies);

    if (err == 0 && !drops)
        err = run_merge_seek(&b->input, source, r->runs, r->count, run_key_slice(from), b->pages);
    for (const struct run_row *row; err == 0 && (!drops || bodies) &&
                                    (row = run_merge_row(&b->input)) != NULL &&
                                    slice_compare_short(row->key, end) < 0;) {
        struct run_row tombstone = {row->key, slice_str(""), RUN_TOMBSTONE};

        if (!drops && b->change_count > 0 && !runs_has_room(b, b->table, row->key)) {
            run_key_set(from, row->key);
            return 1;
        }
        if (row->kind != RUN_TOMBSTONE)
            err = drops ? replace_value(b, &tombstone) : collect(b, tombstone);
        err = err < 0 ? err : run_merge_next(&b->input);
    }
    if (err != 0 || !drops)
        return err;
    err = runs_edit_remove_range(&b->edit, b->table, r, r->count);
    b->range.count = b->range.garbage = 0;
    b->is_new = true;
    return err;
}

void runs_delete_span(struct runs_batch *b, enum lmdb_db table, struct run_key *from,
                      struct slice end)
{
    ASSERT(b->written_tables == 0 && slice_compare_short(run_key_slice(from), end) < 0);
    for (bool goes_on = true; goes_on;) {
        struct run_key next;

        open_range(b, table, run_key_slice(from));
        if (b->error != 0)
            return;
        goes_on = runs_range_following(&b->range, &next) &&
                  slice_compare_short(run_key_slice(&next), end) <= 0;
        int rc = delete_in_range(b, from, end, goes_on);

        b->error = rc < 0 ? rc : 0;
        if (rc != 0)
            return;
        run_key_set(from, goes_on ? run_key_slice(&next) : end);
        goes_on = goes_on && !slice_equal(run_key_slice(from), end) && b->change_count == 0 &&
                  has_room_for_bodies(b) &&
                  b->edit.retired_bytes < DROPPED_SHARE * (uint64_t)b->options.batch_bytes;
    }
}

void runs_clear(struct runs_batch *b, enum lmdb_db table)
{
    struct run_key next;

    ASSERT(!(b->written_tables & 1u << table));
    for (open_range(b, table, slice_str("")); b->error == 0;
         open_range(b, table, run_key_slice(&next))) {
        b->error = runs_edit_remove_range(&b->edit, table, &b->range, b->range.count);
        if (!runs_range_following(&b->range, &next))
            break;
    }
    if (b->error == 0 && table == LMDB_DATA) {
        b->error = runs_edit_clear_values(&b->edit);
        b->has_no_more_large = true;
    }
    b->edit.state.tables[table].rows = 0;
    b->range = (struct runs_range){0};
    b->is_new = true;
}

void runs_count(struct runs_batch *b, enum lmdb_db table, int64_t rows)
{
    ASSERT((int)table < RUNS_TABLES);
    b->edit.state.tables[table].rows += (uint64_t)rows;
}

void runs_raise_boundary(struct runs_batch *b, enum lmdb_db table, struct slice key)
{
    ASSERT((int)table < RUNS_TABLES && key.len <= RUN_KEY_MAX);
    struct runs_table *t = &b->edit.state.tables[table];

    ASSERT(key.len == 0 ||
           (!t->complete && slice_compare_short(key, run_key_slice(&t->boundary)) >= 0));
    t->complete = key.len == 0;
    run_key_set(&t->boundary, key);
}

int runs_finish(struct runs_batch *b, int err)
{
    b->error = b->error != 0 ? b->error : err;
    close_range(b);
    err = runs_edit_end(&b->edit, b->error != 0 ? b->error : runs_edit_apply(&b->edit));
    buf_free(&b->changes);
    buf_free(&b->expanded);
    buf_free(&b->packed.compressed);
    free(b);
    return err;
}

/* Load the range after the open one, and return 1 if its live bytes fit in `room`. */
static int find_small_neighbour(struct runs_batch *b, uint64_t room, struct runs_range *next)
{
    struct run_key key;

    if (!runs_range_following(&b->range, &key))
        return 0;
    int err = runs_view_range(b->edit.view, b->table, run_key_slice(&key), next);

    return err != 0 ? err : live_bytes(next) < room;
}

/* It joins ranges up to `room` bytes. The last one that it has merged stays open. -ERR_NOTFOUND: there is nothing to gain. */
static int merge_and_join(struct runs_batch *b, uint64_t room)
{
    struct runs_range next;

    ASSERT(b->has_range && b->change_count == 0); /* each joined range would repeat the changes */
    begin_output(b, live_bytes(&b->range));
    for (int joined = 0;; joined++) {
        room -= min_u64(room, live_bytes(&b->range));
        int joins = joined < JOINED_MAX ? find_small_neighbour(b, room, &next) : 0;

        if (joins < 0 || (joins == 0 && joined == 0 && b->range.count <= 1))
            return joins < 0 ? joins : -ERR_NOTFOUND;
        int err = runs_edit_remove_range(&b->edit, b->table, &b->range, b->range.count);

        if (err == 0)
            err = merge_rows(b, b->range.count);
        if (err != 0 || joins == 0)
            return err != 0 ? err : end_part(b, run_key_slice(&b->range.upper));
        b->range = next;
    }
}

static int finish_and_commit(struct runs_batch *b, int err)
{
    struct lmdb_env *e = b->edit.env;

    err = runs_finish(b, err);
    return err != 0 ? err : lmdb_write_commit(e);
}

int runs_merge(struct lmdb_env *e, const struct runs_options *options, struct runs_place *place,
               uint64_t *bytes)
{
    struct runs_place next = {.table = place->table};
    struct runs_batch *b;

    if (!lmdb_write_has(e, LMDB_RANGES)) {
        *place = (struct runs_place){.table = (enum lmdb_db)RUNS_TABLES};
        return 0;
    }
    int err = runs_begin(&b, e, options);

    if (err != 0)
        return err;
    open_range(b, place->table, run_key_slice(&place->key));
    err = b->error != 0 ? b->error : merge_and_join(b, range_bytes(b));
    next.table += !runs_range_following(&b->range, &next.key);
    *bytes += b->edit.written_bytes;
    err = finish_and_commit(b, err);
    if (err != 0 && err != -ERR_NOTFOUND)
        return err;
    *place = next;
    return 0;
}

/* LMDB reuses the pages that a transaction frees only after one more. */
int runs_release_pages(struct lmdb_env *e)
{
    struct runs_batch *b;

    if (!lmdb_write_has(e, LMDB_RANGES))
        return 0;
    int err = runs_begin(&b, e, &(struct runs_options){.txn_bytes = RUN_PAGE});

    if (err == 0)
        err = finish_and_commit(b, 0);
    return err == -ERR_DISKFULL ? 0 : err;
}

/* Open a range for runs_reclaim(), or return -ERR_NOTFOUND. */
static int find_garbage(struct runs_batch *b, uint64_t room, struct runs_place *place)
{
    for (int skipped = 0; skipped < SKIPPED_MAX && (int)place->table < RUNS_TABLES; skipped++) {
        open_range(b, place->table, run_key_slice(&place->key));
        if (b->error != 0)
            return b->error;
        place->table += !runs_range_following(&b->range, &place->key);
        if (runs_policy_reclaims(b->range.garbage, runs_range_bytes(&b->range)) &&
            live_bytes(&b->range) <= room)
            return 0;
    }
    return -ERR_NOTFOUND;
}

int runs_reclaim(struct lmdb_env *e, const struct runs_options *options, uint64_t room,
                 struct runs_place *place)
{
    struct runs_batch *b;
    int err = lmdb_write_has(e, LMDB_RANGES) ? runs_begin(&b, e, options) : -ERR_NOTFOUND;

    if (err == 0) {
        err = find_garbage(b, room, place);
        err = finish_and_commit(b, err != 0 ? err : merge_and_join(b, 0));
    } else {
        *place = (struct runs_place){.table = (enum lmdb_db)RUNS_TABLES};
    }
    if (err != 0 && err != -ERR_DISKFULL)
        return err == -ERR_NOTFOUND ? 0 : err;
    bool merged = err == 0;

    err = runs_release_pages(e);
    return err != 0 ? err : merged;
}

static void measure_values(const struct runs_state *s, struct runs_stats *out)
{
    const struct runs_table *t = &s->tables[LMDB_DATA], *pages = &s->tables[LMDB_COLLECTIONS];
    uint64_t bytes = t->bytes + pages->bytes, garbage = t->garbage + pages->garbage;
    double live = garbage < bytes ? 1 - (double)garbage / (double)bytes : 0;

    out->has_collections = pages->runs > 0;
    out->saved_bytes = s->saved_in_long_values + (uint64_t)((double)s->saved_in_runs * live);
    if (t->runs > 0)
        out->least_encoding = (enum runs_encoding)s->least_encoding;
    out->is_converting = t->boundary.len > 0;
    out->is_complete = t->complete;
}

struct runs_stats runs_measure(struct lmdb_env *e)
{
    struct runs_stats sum = {.least_encoding = RUNS_COMPRESSED,
                             .btree = lmdb_write_size(e, LMDB_DATA)};
    struct runs_view *v;

    if (!lmdb_write_has(e, LMDB_RANGES) || lmdb_write_begin(e) != 0)
        return sum;
    for (enum lmdb_db table = 0; (int)table < RUNS_TABLES && runs_writer(e, &v) == 0; table++) {
        sum.runs += runs_table(v, table)->runs;
        sum.bytes += runs_table(v, table)->bytes;
        sum.garbage_bytes += runs_table(v, table)->garbage;
        if (table == LMDB_DATA)
            measure_values(&v->state, &sum);
    }
    lmdb_write_abort(e);
    return sum;
}
