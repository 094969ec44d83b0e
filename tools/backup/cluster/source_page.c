/* See source_page.h. */
#include "tools/backup/cluster/source_page.h"

#include "base/number.h"
#include "base/row_batch.h"
#include "core/available/object/backup_filter.h"
#include "store/row/bucket.h"

struct compressed_row {
    size_t start, len;
    struct stored_value value;
};

static int add_row(struct source_page *page, const struct stored_value *value, struct buf *scratch)
{
    struct compressed_row row = {.start = buf_len(&page->objects), .value = *value};
    struct bucket_reader reader;
    struct slice plain;
    int rc = stored_value_expand(value, scratch, &plain);

    if (rc == 0 && object_is_packed(plain) &&
        (rc = object_unpack(&reader.object, plain, reader.room)) == 0)
        plain = reader.object.encoded;
    rc = rc != 0 ? rc : buf_append(&page->objects, plain.data, plain.len);
    row.len = plain.len;
    return rc != 0 || !stored_value_is_compressed(value)
               ? rc
               : buf_append(&page->compressed, &row, sizeof row);
}

int source_page_set(struct source_page *page, struct slice body, bool is_batch)
{
    struct stored_value value;
    struct buf scratch = {0};
    struct row_batch batch;

    buf_clear(&page->objects);
    buf_clear(&page->batch);
    buf_clear(&page->compressed);
    int rc = buf_append(is_batch ? &page->batch : &page->objects, body.data, body.len);

    /* A member without the vnode sends no batch. */
    if (rc != 0 || !is_batch || body.len == 0)
        return rc;
    rc = row_batch_open(&batch, buf_slice(&page->batch));
    for (struct slice key; rc == 0 && row_batch_next(&batch, &key, &value);)
        rc = add_row(page, &value, &scratch);
    buf_free(&scratch);
    return rc;
}

const struct stored_value *source_page_stored(struct source_page *page, struct slice object)
{
    size_t start = (size_t)(object.data - buf_head(&page->objects));

    for (; buf_len(&page->compressed) > 0;
         buf_consume(&page->compressed, sizeof(struct compressed_row))) {
        const struct compressed_row *row = (const void *)buf_head(&page->compressed);

        if (row->start >= start)
            return row->start == start && row->len == object.len ? &row->value : NULL;
    }
    return NULL;
}

int source_page_make_filter(struct slice objects, const struct position *end, size_t page_bytes,
                            struct buf *filter)
{
    struct slice rest = objects, object, key;
    struct position first_unnamed;
    uint32_t count = 0;

    while (count < BACKUP_FILTER_OBJECTS && object_cut(&rest, &object))
        count++;
    if (object_cut(&rest, &object) && object_peek_key(object, &key) == 0) {
        first_unnamed = position_of(key);
        end = &first_unnamed;
    }
    /* Another replica should reach the same end although it has more. */
    size_t bytes = max_u64(page_bytes, objects.len) + page_bytes / 2;
    int rc = backup_filter_begin(filter, min_u64(bytes, BACKUP_FILTER_PAGE_MOST), end);

    for (; rc == 0 && count > 0 && object_cut(&objects, &object); count--)
        rc = backup_filter_add(filter, object);
    return rc;
}

void source_page_free(struct source_page *page)
{
    buf_free(&page->objects);
    buf_free(&page->batch);
    buf_free(&page->compressed);
}
