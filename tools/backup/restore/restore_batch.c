/* See restore_batch.h. */
#include "tools/backup/restore/restore_batch.h"

#include "base/clock.h"
#include "core/available/object/object_backup.h"
#include "core/available/object/object_summary.h"
#include "core/protocol.h"
#include "store/row/summary_prefix.h"
#include "tools/backup/format/member_record.h"

/* The rest is for the contexts that a coordinator adds to the keys that it has already. */
#define FILLED_BYTES (OBJECT_BATCH_BYTES - OBJECT_BATCH_ROWS * 192)

bool restore_batch_suits(const struct archive_object *object)
{
    return object->type == ARCHIVE_TYPE_SIBLINGS && object->key.len <= OBJECT_BATCH_KEY_MAX &&
           (object->body.data[0] != OBJECT_BACKUP_COLLECTION ||
            object->body.len < MEMBER_RECORD_BYTES);
}

void restore_batch_begin(struct restore_batch *b, const struct job *job, bool deletes)
{
    uint64_t now_ms = job->started_ms + (clock_mono_us() - job->connected_us) / 1000;

    /* A key's siblings take the timestamps up to this one. The next batch may have another value of the key, which needs other dots. */
    b->time = deletes ? 0 : max_u64(now_ms << 16, b->sent_time) + LIMIT_SIBLINGS_MERGED;
    b->q_bits = (uint8_t)__builtin_ctz(job->partitions);
    b->history.trainer = job->protocol >= PROTOCOL_DICTIONARIES ? &b->trainer : NULL;
    buf_clear(&b->bytes);
    object_batch_begin(&b->writer, &b->bytes,
                       (struct object_batch_head){b->time, b->keys >> b->q_bits});
}

/* The value that a vnode would store. It borrows from the batch and from `r`. */
static bool make_value(struct restore_batch *b, struct object_row *row, struct slice siblings,
                       struct bucket_reader *r)
{
    struct object_backup_sibling sibling;
    uint64_t first = b->time + 1;
    struct dot last;

    for (struct slice rest = siblings; object_backup_take(&rest, &sibling);)
        first--;
    object_empty(&r->object, row->key);
    buf_clear(&b->object);
    buf_clear(&b->compressed);
    if (object_backup_restore(&r->object, 0, siblings, first, &b->object, &last) != 0 ||
        object_open_unverified(&r->object, buf_slice(&b->object)) != 0)
        return false;
    struct slice bucket = bucket_pack(buf_slice(&b->object), r);
    size_t summary_len = summary_prefix_len(slice_of(row->pos.b, POSITION_BYTES), bucket);

    row->value = packed_plan_store(&b->history, bucket, summary_len, &b->compressed);
    return true;
}

bool restore_batch_add(struct restore_batch *b, struct slice key, struct slice siblings)
{
    struct object_row row = {.pos = position_of(key), .key = key};
    struct bucket_reader r;

    if (key.len > OBJECT_BATCH_KEY_MAX || b->writer.plain_bytes + siblings.len > FILLED_BYTES ||
        (restore_batch_rows(b) > 0 &&
         position_partition(&row.pos, b->q_bits) != position_partition(&b->writer.last, b->q_bits)))
        return false;
    return (b->time == 0 || make_value(b, &row, siblings, &r)) &&
           object_batch_add(&b->writer, &row);
}

bool restore_batch_send(struct restore_batch *b, struct pipeline *node, struct row_batch *rows)
{
    struct object_row first;

    if (row_batch_end(&b->writer.batch) != 0)
        return false;
    ASSERT(object_batch_open(buf_slice(&b->bytes), &(struct object_batch_head){0}, rows) == 0);
    struct row_batch rest = *rows;

    ASSERT(object_batch_next(&rest, &first));
    b->sent_time = b->time;
    pipeline_begin(node, 4);
    pipeline_text(node, "CW.RESTORE");
    pipeline_text(node, "BATCH");
    pipeline_word(node, first.key);
    pipeline_word(node, buf_slice(&b->bytes));
    return true;
}

void restore_batch_free(struct restore_batch *b)
{
    buf_free(&b->bytes);
    buf_free(&b->object);
    buf_free(&b->compressed);
}
