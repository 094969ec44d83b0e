/* See disk_append.h. */
#include "store/group/disk_append.h"

#include "base/err.h"
#include "base/number.h"
#include "base/row_batch.h"
#include "store/group/disk_flush.h"

enum {
    TXN_BYTES = 1 << 20,  /* of one write-back, for which a sync of the log may wait */
    STEP_BYTES = 16 << 20 /* so that one step usually takes the whole queue */
};

_Static_assert(2 * STEP_BYTES <= DISK_FLUSH_GROWTH, "the map has room for a step");

struct disk_batch {
    struct disk_batch *next;
    struct row_batch rows; /* those that are not written yet */
    uint8_t bytes[];
};

int disk_append_add(struct disk_batches *queue, struct slice bytes)
{
    struct disk_batch *b = malloc(sizeof *b + bytes.len);

    if (b == NULL)
        return -ERR_NOMEM;
    b->next = NULL;
    slice_copy(b->bytes, bytes);
    if (row_batch_open(&b->rows, slice_of(b->bytes, bytes.len)) != 0 ||
        slice_equal(b->rows.last, disk_tree_end())) {
        free(b);
        return -ERR_FORMAT;
    }
    *(queue->first != NULL ? &queue->last->next : &queue->first) = b;
    queue->last = b;
    queue->bytes += bytes.len;
    return 0;
}

static void free_before(struct disk_batches *queue, const struct disk_batch *end)
{
    for (struct disk_batch *b; (b = queue->first) != end; free(b))
        queue->first = b->next;
}

void disk_append_free(struct disk_batches *queue)
{
    free_before(queue, NULL);
    *queue = (struct disk_batches){0};
}

/* Put rows until the step is full, and advance *at and its *rest. A full range does not end the step, because the rows then become
 * several ranges. But long values wait in memory for its last transaction. */
static void put_rows(struct runs_batch *out, const struct runs_options *options,
                     struct disk_batch **at, struct row_batch *rest)
{
    const bool is_ample = options->space == RUNS_SPACE_AMPLE;
    struct slice key, last = slice_str("");
    struct stored_value value;
    size_t bytes = 0, long_bytes = 0;

    while (*at != NULL && runs_error(out) == 0) {
        const struct slice before = rest->rest;

        if (!row_batch_next(rest, &key, &value)) {
            if ((*at = (*at)->next) != NULL)
                *rest = (*at)->rows;
            continue;
        }
        if (bytes >= options->batch_bytes || slice_compare_short(key, last) <= 0 ||
            ((!is_ample || long_bytes >= options->txn_bytes) &&
             !runs_has_room(out, LMDB_DATA, key))) {
            rest->rest = before;
            return;
        }
        size_t len = options->encoding == RUNS_COMPRESSED ? value.bytes.len : value.plain_len;

        runs_put_stored(out, LMDB_DATA, key, &value);
        bytes += run_row_bytes(key.len, 0) + len;
        long_bytes += len > RUN_VALUE_MAX ? len : 0;
        last = key;
    }
}

int disk_append_step(const struct disk_tree *t, struct disk_flush *f)
{
    struct runs_options options = disk_flush_runs_options(&f->limits);
    struct disk_batch *at = f->batches.first;
    struct row_batch rest = at->rows;
    struct runs_batch *out;

    if (!runs_measure(t->env).is_complete)
        return disk_flush_convert(t, &f->limits);
    if (options.space == RUNS_SPACE_AMPLE) {
        options.txn_bytes = min_u64(f->limits.step_bytes, TXN_BYTES);
        options.batch_bytes = options.txn_bytes * (STEP_BYTES / TXN_BYTES);
    }
    int err = runs_begin(&out, t->env, &options);

    if (err != 0)
        return err;
    put_rows(out, &options, &at, &rest);
    if ((err = runs_finish(out, 0)) != 0)
        return err;
    if ((err = disk_tree_put_progress(t, &f->during)) != 0) {
        lmdb_write_abort(t->env);
        return err;
    }
    if ((err = lmdb_write_commit_early(t->env)) != 0)
        return err;
    free_before(&f->batches, at);
    if (at != NULL)
        at->rows = rest;
    return 0;
}
