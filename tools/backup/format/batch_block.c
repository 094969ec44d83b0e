/* See batch_block.h. */
#include "tools/backup/format/batch_block.h"

#include "base/err.h"
#include "core/available/object/object_backup.h"
#include "store/row/bucket.h"
#include "tools/backup/format/backup_files.h"

void batch_block_add(struct row_batch_writer *w, enum batch_block_kind kind,
                     const struct stored_value *value)
{
    uint8_t key[8];

    store_be64(key, (uint64_t)w->rows << 8 | kind);
    row_batch_add(w, slice_of(key + 3, 5), value);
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
