/* See object_batch.h. Runs in workers, in the simulator and in the admin tool. */
#include "core/available/object/object_batch.h"

#include "base/err.h"
#include "core/available/object/object_backup.h"
#include "core/available/object/object_mergeable.h"

void object_batch_begin(struct object_batch_writer *w, struct buf *out,
                        struct object_batch_head head)
{
    int rc = buf_append_le64(out, head.time);

    rc = rc != 0 ? rc : buf_append_le64(out, head.expected_rows);
    row_batch_begin(&w->batch, out);
    w->batch.error = rc != 0 ? rc : w->batch.error;
    w->plain_bytes = 0;
}

bool object_batch_add(struct object_batch_writer *w, const struct object_row *row)
{
    uint8_t key[ROW_BATCH_KEY_MAX];
    size_t key_len = POSITION_BYTES + row->key.len, bytes = key_len + row->value.plain_len;

    if (key_len > sizeof key || w->batch.rows == OBJECT_BATCH_ROWS ||
        w->plain_bytes + bytes > OBJECT_BATCH_BYTES ||
        (w->batch.rows > 0 && position_compare(&row->pos, &w->last) <= 0))
        return false;
    memcpy(key, row->pos.b, POSITION_BYTES);
    slice_copy(key + POSITION_BYTES, row->key);
    row_batch_add(&w->batch, slice_of(key, key_len), &row->value);
    w->last = row->pos;
    w->plain_bytes += bytes;
    return w->batch.error == 0;
}

bool object_batch_next(struct row_batch *b, struct object_row *row)
{
    struct slice position;

    if (!row_batch_next(b, &row->key, &row->value) ||
        !slice_take(&row->key, POSITION_BYTES, &position))
        return false;
    memcpy(row->pos.b, position.data, POSITION_BYTES);
    return true;
}

int object_batch_open(struct slice bytes, struct object_batch_head *head, struct row_batch *rows)
{
    struct object_row row, last;
    struct slice front;
    int rc = slice_take(&bytes, 2 * sizeof(uint64_t), &front) ? row_batch_open(rows, bytes)
                                                              : -ERR_CORRUPT;

    if (rc != 0)
        return rc;
    if (rows->rows == 0 || rows->rows > OBJECT_BATCH_ROWS || rows->plain_bytes > OBJECT_BATCH_BYTES)
        return -ERR_CORRUPT;
    struct row_batch rest = *rows;

    *head =
        (struct object_batch_head){load_le64(front.data), load_le64(front.data + sizeof(uint64_t))};
    for (uint32_t i = 0; i < rows->rows; i++, last = row)
        if (!object_batch_next(&rest, &row) ||
            (i > 0 && position_compare(&row.pos, &last.pos) <= 0))
            return -ERR_CORRUPT;
    return 0;
}

int object_batch_expand(const struct object_row *row, struct buf *scratch,
                        uint8_t room[OBJECT_PACK_ROOM], struct object *out)
{
    struct slice plain;
    int rc = stored_value_expand(&row->value, scratch, &plain);

    if (rc == 0)
        rc = object_is_packed(plain) ? object_unpack(out, plain, room) : object_open(out, plain);
    return rc == 0 && !slice_equal(out->key, row->key) ? -ERR_CORRUPT : rc;
}

static bool is_restored_collection(const struct object *o)
{
    struct mergeable state = {0};

    mergeable_join(&state, o->first.value);
    bool ok = o->sibling_count == 1 && state.error == 0 && state.type > MERGEABLE_STRING &&
              state.paged == NULL && state.actor_count == 1 &&
              state.actors[0].seen.vnode == OBJECT_BACKUP_ID;

    mergeable_free(&state);
    return ok;
}

bool object_batch_is_restored(const struct object_row *row, const struct object *o, uint64_t time)
{
    size_t summary_len = row->value.plain_len - o->first.value.len;
    struct sibling s;

    if (o->id_count > 0 || o->sibling_count == 0 || object_backup_last_time(o) != time)
        return false;
    for (size_t cursor = 0; object_next(o, &cursor, &s);)
        if (s.dot.vnode != OBJECT_BACKUP_ID || s.time != s.dot.n || s.time > time ||
            s.time + LIMIT_SIBLINGS_MERGED <= time || s.expiry_time > time ||
            s.expiry_ms > INT64_MAX || s.value.len > LIMIT_VALUE)
            return false;
    if (object_is_mergeable(o)) {
        if (!is_restored_collection(o))
            return false;
        summary_len += mergeable_head_len(o->first.value);
    }
    /* Readers of keys believe the summary, and never see the rest. */
    return row->value.summary.len == 0 ||
           (o->sibling_count == 1 && row->value.summary.len == summary_len);
}
