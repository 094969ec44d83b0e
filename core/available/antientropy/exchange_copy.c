/* The initiator's pull of a range as row batches, while its vnode is being rebuilt. See exchange.h.
 *
 *   asked ──ROWS──► arrived ──APPEND──► at the worker ──APPENDED──► rows that were left out ──MERGE──► done
 *
 * The next batch is asked for when one goes to the worker. So the peer reads, and the network carries, while the worker writes. */
#include "core/available/antientropy/exchange_impl.h"

#include "base/number.h"
#include "core/available/object/object_pack.h"

/* A range grows to the partition's end if this side has at most one row there for so many that it lacks. */
enum { LACKED_PER_ROW = 3 };

/* A vnode that has or had a watermark must judge each row, and so gains nothing from an append. */
bool exchange_copies(const struct exchange *x)
{
    return x->copy.max_bytes > 0 && exchange_is_being_filled(x->mine.flags) && !x->mine.stale &&
           x->mine.horizon_ms == 0 &&
           (x->theirs_flags & (EXCHANGE_WHOLE | EXCHANGE_SURPLUS)) == EXCHANGE_WHOLE;
}

void exchange_copy_free(struct exchange *x)
{
    buf_free(&x->copy.arrived);
    buf_free(&x->copy.taken);
    buf_free(&x->copy.left_out);
}

/* Extrapolated from the first of them. */
static double estimate_rows(struct exchange *x, const struct position *first,
                            const struct position *last)
{
    int got = x->host.rows(x->host.arg, x->mine.partition, first, last, EXCHANGE_CHUNK, x->chunk);

    if (got < 0)
        exchange_fail(x, got);
    if (got < EXCHANGE_CHUNK)
        return got;
    const uint64_t from = position_high(first);

    return got * (double)(position_high(last) - from) /
           (double)max_u64(position_high(&x->chunk[got - 1].pos) - from, 1);
}

/* A copy ascends. After an interruption, the writes of clients would break its remainder up into many small ranges. */
void exchange_copy_widen(struct exchange *x)
{
    struct position first, end, last;
    uint32_t kept = 0;

    if (!x->range.pull || !exchange_copies(x) || x->theirs_rows <= x->mine.rows)
        return;
    exchange_node_range(x, &(struct node){0}, &first, &end);
    if (estimate_rows(x, &x->range.pull_at, &end) * LACKED_PER_ROW >
        (double)(x->theirs_rows - x->mine.rows))
        return;
    x->range.last = end;
    for (uint32_t i = 0; i < x->stack_count; i++) {
        exchange_node_range(x, &x->stack[i], &first, &last);
        if (position_compare(&first, &x->range.pull_at) < 0)
            x->stack[kept++] = x->stack[i];
    }
    x->stack_count = kept;
}

static void ask_batch(struct exchange *x)
{
    ASSERT(x->range.pull && !x->copy.is_asked);
    x->copy.is_asked = true;
    exchange_send(x,
                  &(struct repair){.kind = REPAIR_PULL,
                                   .u.PULL = {.exchange = x->number,
                                              .first = slice_of(&x->range.pull_at, POSITION_BYTES),
                                              .last = slice_of(&x->range.last, POSITION_BYTES),
                                              .max_bytes = x->copy.max_bytes,
                                              .as_batch = 1}});
}

int exchange_copy_receive(struct exchange *x, const struct repair_ROWS *m)
{
    struct range *r = &x->range;
    const struct slice last = slice_of(&r->last, POSITION_BYTES);
    struct row_batch rows;

    if (!x->copy.is_asked || row_batch_open(&rows, m->batch) != 0 ||
        rows.plain_bytes > (rows.rows > 1 ? EXCHANGE_WIDE_BATCH : LIMIT_OBJECT + POSITION_BYTES))
        return -ERR_FORMAT;
    if (rows.rows > 0 && (rows.last.len != POSITION_BYTES || slice_compare(rows.last, last) > 0 ||
                          slice_compare(rows.first, slice_of(&r->pull_at, POSITION_BYTES)) < 0))
        return -ERR_FORMAT;
    if (m->more && (rows.rows == 0 || slice_equal(rows.last, last)))
        return -ERR_FORMAT;
    x->copy.is_asked = false;
    x->stats.pulled += rows.rows;
    r->pull &= m->more != 0;
    if (r->pull) {
        memcpy(r->pull_at.b, rows.last.data, POSITION_BYTES);
        position_next(&r->pull_at);
    }
    return rows.rows > 0 ? buf_append(&x->copy.arrived, m->batch.data, m->batch.len) : 0;
}

static void append_arrived(struct exchange *x)
{
    struct exchange_copy *c = &x->copy;
    const struct buf spare = c->taken;

    c->taken = c->arrived;
    c->arrived = spare;
    buf_clear(&c->arrived);
    ASSERT(row_batch_open(&c->rows, buf_slice(&c->taken)) == 0);
    if (x->range.pull)
        ask_batch(x);
    exchange_ask(x, XSTATE_APPENDING,
                 &(struct repair){.kind = REPAIR_APPEND,
                                  .u.APPEND = {.partition = x->mine.partition,
                                               .batch = buf_slice(&c->taken),
                                               .expected_rows = x->theirs_rows}});
}

void exchange_copy_appended(struct exchange *x, const struct repair_APPENDED *m)
{
    size_t needed = 0;

    ASSERT(m->left_out.len == x->copy.rows.rows && buf_len(&x->copy.left_out) == 0);
    for (size_t i = 0; i < m->left_out.len; i++) {
        x->stats.news_here += !m->left_out.data[i];
        needed = m->left_out.data[i] && !COORD_BUG(LEFT_OUT_FORGOTTEN) ? i + 1 : needed;
    }
    if (buf_append(&x->copy.left_out, m->left_out.data, needed) != 0)
        exchange_fail(x, -ERR_NOMEM);
}

/* Append the objects of a row to x->batch. */
static int add_objects(struct exchange *x, const struct stored_value *value)
{
    uint8_t room[OBJECT_PACK_ROOM];
    struct slice objects;
    struct object o;
    int err = stored_value_expand(value, &x->wire, &objects);

    if (err == 0 && object_is_packed(objects) && (err = object_unpack(&o, objects, room)) == 0)
        objects = o.encoded;
    return err != 0 ? err : buf_append(&x->batch, objects.data, objects.len);
}

static void merge_left_out(struct exchange *x)
{
    struct exchange_copy *c = &x->copy;
    struct position first, last;
    struct stored_value value;
    struct slice key;
    int err = 0;

    buf_clear(&x->batch);
    while (err == 0 && buf_len(&c->left_out) > 0 && buf_len(&x->batch) < EXCHANGE_BATCH) {
        ASSERT(row_batch_next(&c->rows, &key, &value));
        err = buf_head(&c->left_out)[0] ? add_objects(x, &value) : 0;
        buf_consume(&c->left_out, 1);
    }
    exchange_node_range(x, &(struct node){0}, &first, &last);
    if (err == 0 && !exchange_objects_valid(buf_slice(&x->batch), &first, &last, &(uint32_t){0}))
        err = -ERR_CORRUPT;
    if (err != 0)
        exchange_fail(x, err);
    else
        exchange_merge(x, XSTATE_MERGING, REPAIR_FILL);
}

bool exchange_copy_step(struct exchange *x, bool may_begin)
{
    struct exchange_copy *c = &x->copy;

    if (x->mine.flags & EXCHANGE_FULL) {
        buf_clear(&c->left_out);
        buf_clear(&c->arrived);
    }
    if (buf_len(&c->left_out) > 0) {
        merge_left_out(x);
    } else if (buf_len(&c->arrived) > 0) {
        append_arrived(x);
    } else if (c->is_asked || (may_begin && exchange_copies(x))) {
        x->state = XSTATE_COPYING;
        if (!c->is_asked)
            ask_batch(x);
    }
    return x->state != XSTATE_IDLE;
}
