/* See row_sender.h. */
#include "tools/backup/restore/row_sender.h"

#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/collection/collection_layout.h"
#include "core/linearizable/value/data_restore.h"
#include "core/protocol.h"

#define LOAD_BYTES    ((size_t)64 << 10)
#define PIECE_BYTES   (DATA_RESTORE_BATCH_PLAIN / 2) /* a larger row is sent in pieces */
#define BATCHES_BYTES ((size_t)32 << 20)             /* of all shards */

static bool check(struct row_sender *s, int rc)
{
    return rc == 0 || job_fail(s->window.job, "database %u: %s", s->window.database, err_text(rc));
}

/* Only EXTEND has a key. */
static bool send_step(struct row_sender *s, uint32_t shard, const char *verb, struct slice key,
                      struct slice bytes)
{
    char digits[4][NUMBER_INT64_SIZE];
    struct slice words[10] = {slice_str("CW.RESTORE"), slice_str("DATABASE"),
                              number_format_int64(s->window.database, digits[0]),
                              slice_str("SHARD"), number_format_int64(shard, digits[1])};
    size_t count = s->shards > 1 ? 5 : 3;

    words[count++] = slice_str(verb);
    words[count++] = number_format_int64(s->targets[shard].token, digits[2]);
    words[count++] = number_format_int64(s->targets[shard].step++, digits[3]);
    if (key.len > 0)
        words[count++] = key;
    words[count++] = bytes;
    return request_window_send(&s->window, shard, count, words);
}

static bool flush(struct row_sender *s, uint32_t shard)
{
    struct row_target *t = &s->targets[shard];
    bool ok =
        t->plain_bytes == 0 || (check(s, row_batch_end(&t->writer)) &&
                                send_step(s, shard, "BATCH", slice_str(""), buf_slice(&t->batch)));

    ok = ok && (buf_len(&t->records) == 0 ||
                send_step(s, shard, "LOAD", slice_str(""), buf_slice(&t->records)));
    t->plain_bytes = 0;
    buf_clear(&t->batch);
    buf_clear(&t->records);
    buf_shrink(&t->batch, 2 * BATCHES_BYTES / s->shards);
    buf_shrink(&t->records, 2 * LOAD_BYTES);
    return ok;
}

static struct slice piece_at(struct slice value, size_t at)
{
    return slice_of(value.data + at, min_u64(value.len - at, PIECE_BYTES));
}

static bool add_record(struct row_sender *s, uint32_t shard, const struct archive_row *row)
{
    struct buf *records = &s->targets[shard].records;
    struct slice value;

    if (!check(s, stored_value_expand(&row->value, &s->scratch, &value)))
        return false;
    struct slice first = value.len > PIECE_BYTES ? piece_at(value, 0) : value;
    bool ok = check(s, data_effects_add(records, row->kind, row->key, &first,
                                        row->kind == DATA_EFFECT_PUT, &(struct data_effect){0})) &&
              (buf_len(records) < LOAD_BYTES || flush(s, shard));

    for (size_t at = PIECE_BYTES; ok && at < value.len; at += PIECE_BYTES)
        ok = send_step(s, shard, "EXTEND", row->key, piece_at(value, at));
    return ok;
}

/* The leader adds the summaries. */
static bool add_to_batch(struct row_sender *s, uint32_t shard, const struct archive_row *row)
{
    struct row_target *t = &s->targets[shard];
    struct stored_value value = row->value;
    size_t plain_bytes = row->key.len + value.plain_len;

    if (t->plain_bytes + plain_bytes > PIECE_BYTES && !flush(s, shard))
        return false;
    if (t->plain_bytes == 0)
        row_batch_begin(&t->writer, &t->batch);
    if (!stored_value_is_compressed(&value) && !collection_layout_stays_plain(row->key))
        value = packed_plan_store(&s->history, value.bytes, 0, &s->scratch);
    row_batch_add(&t->writer, row->key, &value);
    t->plain_bytes += plain_bytes;
    return (buf_len(&t->batch) < min_u64(ROW_BATCH_BYTES, BATCHES_BYTES / s->shards) &&
            t->writer.rows < DATA_RESTORE_BATCH_ROWS) ||
           flush(s, shard);
}

bool row_sender_add(struct row_sender *s, uint32_t shard, const struct archive_row *row)
{
    struct data_row_key *highest = &s->targets[shard].highest;
    bool rises = s->makes_batches && data_restore_suits_batch(row->key) &&
                 slice_compare(row->key, data_row_slice(highest)) > 0;

    ASSERT(shard < s->shards);
    if (rises) {
        highest->len = 0;
        data_row_add_bytes(highest, row->key);
    }
    return rises && row->kind == DATA_EFFECT_PUT && row->value.plain_len <= PIECE_BYTES
               ? add_to_batch(s, shard, row)
               : add_record(s, shard, row);
}

bool row_sender_start_file(struct row_sender *s, bool is_sorted)
{
    bool ok = true;

    s->makes_batches = is_sorted && s->window.job->protocol >= PROTOCOL_ROW_BATCHES;
    s->history.trainer = s->window.job->protocol >= PROTOCOL_DICTIONARIES ? &s->trainer : NULL;
    for (uint32_t i = 0; ok && is_sorted && i < s->shards; i++) {
        ok = flush(s, i);
        s->targets[i].highest.len = 0;
    }
    return ok;
}

bool row_sender_finish(struct row_sender *s)
{
    return row_sender_start_file(s, true) && request_window_finish(&s->window);
}

void row_sender_free(struct row_sender *s)
{
    for (uint32_t i = 0; i < s->shards; i++) {
        buf_free(&s->targets[i].batch);
        buf_free(&s->targets[i].records);
    }
    buf_free(&s->scratch);
    request_window_free(&s->window);
}
