/* See batch_block.h. */
#include "tools/backup/format/batch_block.h"

#include "base/err.h"
#include "core/available/object/object_backup.h"
#include "store/row/bucket.h"
#include "store/runs/packed_plan.h"
#include "tools/backup/format/backup_files.h"

#include <stdlib.h>

struct batch_block_recoder {
    struct packed_history history;
    struct packed_trainer trainer;
};

void batch_block_add(struct row_batch_writer *w, enum batch_block_kind kind,
                     const struct stored_value *value)
{
    uint8_t key[8];

    store_be64(key, (uint64_t)w->rows << 8 | kind);
    row_batch_add(w, slice_of(key + 3, 5), value);
}

/* A restore would keep the first values of each file without a dictionary. */
static void preview_rows(struct packed_trainer *trainer, struct row_batch batch,
                         struct buf *scratch)
{
    struct stored_value value;

    for (struct slice key, plain; !trainer->is_due && row_batch_next(&batch, &key, &value);)
        if (value.dictionary.id != 0 && stored_value_expand(&value, scratch, &plain) == 0)
            packed_plan_preview(trainer, plain);
}

static int recode_rows(struct packed_history *history, struct row_batch batch, struct buf *out)
{
    struct buf expanded = {0}, compressed = {0};
    struct row_batch_writer writer;
    struct stored_value value;
    int rc = 0;

    if (!history->trainer->has_chosen)
        preview_rows(history->trainer, batch, &expanded);
    row_batch_begin(&writer, out);
    for (struct slice key, plain; row_batch_next(&batch, &key, &value);) {
        if (value.dictionary.id != 0) {
            if ((rc = stored_value_expand(&value, &expanded, &plain)) != 0)
                break;
            value = packed_plan_store(history, plain, value.summary.len, &compressed);
        }
        row_batch_add(&writer, key, &value);
    }
    buf_free(&expanded);
    buf_free(&compressed);
    return rc != 0 ? rc : row_batch_end(&writer);
}

int batch_block_recode(struct batch_block_recoder **recoder, struct slice batch, struct buf *out)
{
    struct row_batch rows;
    int rc = row_batch_open(&rows, batch);

    if (rc != 0 || rows.dictionary_count == 0)
        return rc != 0 ? rc : buf_append(out, batch.data, batch.len);
    if (*recoder == NULL && (*recoder = calloc(1, sizeof **recoder)) == NULL)
        return -ERR_NOMEM;
    (*recoder)->history.trainer = &(*recoder)->trainer;
    return recode_rows(&(*recoder)->history, rows, out);
}

static int add_object(struct buf *records, struct slice bucket, struct buf *body)
{
    struct bucket_reader reader;
    size_t at = 0;

    if (bucket_next(bucket, &at, &reader) != 1 || at != bucket.len)
        return -ERR_FORMAT;
    buf_clear(body);
    /* The backup has saved no expired sibling. */
    int rc = object_backup_encode(&reader.object, 0, body);
    struct archive_object record = {ARCHIVE_TYPE_SIBLINGS, reader.object.key, buf_slice(body)};

    return rc != 0 ? rc : archive_add_object(records, &record);
}

int batch_block_expand_objects(struct row_batch batch, struct buf *records)
{
    struct buf scratch = {0}, body = {0};
    struct stored_value value;
    int rc = 0;

    for (struct slice key, plain; rc == 0 && row_batch_next(&batch, &key, &value);) {
        uint8_t kind = key.data[key.len - 1];

        rc = stored_value_expand(&value, &scratch, &plain);
        if (rc == 0)
            rc = kind == BATCH_BLOCK_OBJECT    ? add_object(records, plain, &body)
                 : kind == BATCH_BLOCK_RECORDS ? buf_append(records, plain.data, plain.len)
                                               : -ERR_FORMAT;
    }
    buf_free(&scratch);
    buf_free(&body);
    return rc;
}
