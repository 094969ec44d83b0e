/* The work on a batch at its coordinator and at its replicas. See coord_batch.h. Runs in workers and in the simulator. */
#include "core/available/coord/coord_batch.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/available/coord/coord_cold.h"
#include "core/available/coord/coord_event.h"
#include "core/available/object/object_backup.h"
#include "core/available/object/object_summary.h"
#include "core/available/object/receipt.h"

enum {
    TURN_BYTES = 512 << 10, /* of work in one event-loop iteration */
    ROW_BYTES = 512,        /* the work on a row without its values */
    ALL_BYTES = 128 << 20,  /* of all batches of a worker */
    PROBED_ROWS = 64,
    RETRY_US = 2000,
};

/* Results besides 0, an error and a wait_reason. */
enum { WAIT_APPEND = 1, WAIT_NEXT_TURN };

enum batch_stage { BATCH_COLLECT, BATCH_APPEND, BATCH_WRITE, BATCH_FINISH };

struct batch {
    enum batch_stage stage;
    bool coordinates;
    uint32_t flags;         /* of the coordinator's PUT */
    struct msg_MERGE merge; /* a replica's request, without its object */
    struct node_id hint;    /* of `merge` */
    struct object_batch_head head;
    size_t work; /* in this event-loop iteration, as bytes */
    struct buf in, plain;
    struct row_batch rows, rest; /* in `in`: all, and those that the stage has yet to visit */
    struct buf out;              /* the rows to append, and later the object of the MERGE_BATCH */
    struct object_batch_writer writer;
    struct buf written; /* a byte for each row: 1 if it is in `out` */
};

static struct batch *batch_of(const struct request *r)
{
    return (struct batch *)(void *)buf_head(&r->u.batch);
}

static size_t charge_of(const struct batch *b)
{
    return sizeof *b + buf_len(&b->in) + b->rows.plain_bytes + (size_t)b->rows.rows * ROW_BYTES;
}

static void enter_stage(struct batch *b, enum batch_stage stage)
{
    b->stage = stage;
    b->rest = b->rows;
    buf_clear(&b->out);
    if (stage == BATCH_WRITE)
        object_batch_begin(&b->writer, &b->out, b->head);
    else
        row_batch_begin(&b->writer.batch, &b->out);
}

/* `batch` has been opened on `bytes`. 0 or -ERR_BUSY. */
static int begin(struct coord *c, const struct asker *asker, struct batch *batch, struct slice key,
                 struct slice bytes, uint32_t timeout_ms)
{
    struct buf state = {0};

    if (c->batch_bytes >= ALL_BYTES || hold_blocks(key.len) > c->holds.free ||
        c->table.first_free == COORD_NOWHERE ||
        buf_append(&batch->in, bytes.data, bytes.len) != 0 ||
        buf_append(&state, batch, sizeof *batch) != 0) {
        buf_free(&batch->in);
        return -ERR_BUSY;
    }
    struct request *r = table_take(&c->table, REQUEST_BATCH);

    r->u.batch = state;
    r->asker = *asker;
    r->key = hold_keep(&c->holds, key);
    r->start_us = c->now_us;
    r->deadline_us = coord_deadline(c, timeout_ms);
    struct batch *b = batch_of(r);

    ASSERT(object_batch_open(buf_slice(&b->in), &b->head, &b->rows) == 0);
    c->batch_bytes += charge_of(b);
    enter_stage(b, b->head.time != 0 ? BATCH_COLLECT : BATCH_WRITE);
    table_schedule(&c->table, r, c->now_us);
    return 0;
}

void coord_batch_release(struct coord *c, struct request *r)
{
    struct batch *b = batch_of(r);

    c->batch_bytes -= charge_of(b);
    buf_free(&b->in);
    buf_free(&b->out);
    buf_free(&b->plain);
    buf_free(&b->written);
    buf_free(&r->u.batch);
    coord_release(c, r);
}

/* Anti-entropy would take an old timestamp for that of a purged version, and one in the future would hide later writes. */
static bool is_recent(struct coord *c, uint64_t time)
{
    return (c->conf.late_after_ms == 0 || hlc_ms(time) + c->conf.late_after_ms / 2 > c->wall_ms) &&
           hlc_observe(&c->hlc, time, c->wall_ms);
}

/* May the acknowledgements of a delete stand in for its read? That read also asks the fallbacks after a failure. */
static bool may_skip_read(const struct coord *c, const struct place *place)
{
    uint64_t horizon_ms;

    return place->other == NULL &&
           coord_standing(c, place->partition, &horizon_ms) == STANDING_WHOLE &&
           (c->now_us >= c->stale_until_us || place->walk->count == place->n);
}

int coord_batch_put(struct coord *c, const struct asker *asker, const struct place *place,
                    const struct msg_PUT *put)
{
    struct batch b = {.coordinates = true, .flags = put->flags};
    bool is_sound = object_batch_open(put->value, &b.head, &b.rows) == 0;

    if (is_sound && place->self < place->n && !c->refuses_clients &&
        put->key.len <= OBJECT_BATCH_KEY_MAX &&
        (b.head.time != 0 ? is_recent(c, b.head.time) : may_skip_read(c, place)))
        return begin(c, asker, &b, put->key, put->value, put->timeout_ms);
    coord_answer_put(c, asker, &(struct coord_reply){.status = is_sound ? 0 : -ERR_INVAL});
    return 0;
}

int coord_batch_merge(struct coord *c, const struct asker *asker, const struct msg_MERGE *m)
{
    struct batch b = {.merge = *m};
    struct object_row first;

    if (object_batch_open(m->object, &b.head, &b.rows) != 0 ||
        !object_batch_next(&b.rows, &first) || (m->hint.len != 0 && m->hint.len != NODE_ID_BYTES))
        return -ERR_FORMAT;
    slice_copy(b.hint.b, m->hint);
    return begin(c, asker, &b, first.key, m->object, COORD_BATCH_TIMEOUT_MS);
}

/* ---- One row. Each function returns 0, an error, or a wait_reason after which it runs again. */

/* Into c->theirs. */
static int expand(struct coord *c, struct batch *b, const struct object_row *row)
{
    b->work += row->value.plain_len;
    return object_batch_expand(row, &b->plain, c->unpacked, &c->theirs);
}

/* The vnode's object or its summary, into c->mine, which is empty if there is none. A damaged row is gone after its first read. */
static int load_own(struct coord *c, const struct place *place, struct slice key)
{
    struct slice own;
    int rc = coord_cold_load_summary(c, place, key, &own);

    if (rc == 0)
        rc = object_summary_open_either(&c->mine, own);
    if (rc != -ERR_NOTFOUND && rc != -ERR_CORRUPT)
        return rc;
    coord_count(c, COORD_LOCAL_CORRUPT, rc == -ERR_CORRUPT);
    object_empty(&c->mine, key);
    return 0;
}

/* Is the row still as the restore has sent it? A coordinator never compresses the objects that it makes. */
static bool is_original(struct coord *c, struct batch *b, const struct object_row *row)
{
    return b->head.time != 0 && (b->coordinates || stored_value_is_compressed(&row->value) ||
                                 (expand(c, b, row) == 0 && c->theirs.id_count == 0 &&
                                  object_backup_last_time(&c->theirs) == b->head.time));
}

/* May the row share the quorum of this place? */
static bool belongs(const struct coord *c, const struct place *place, const struct object_row *row)
{
    struct place own = {.pos = row->pos};

    if (!coord_locate(c, row->key, &own))
        return false;
    const struct quorum_rule *x = own.rule, *y = place->rule;

    return own.partition == place->partition && x->n == y->n && x->r == y->r && x->w == y->w &&
           x->pr == y->pr && x->pw == y->pw && x->dw == y->dw && x->sloppy == y->sloppy;
}

static int verify_row(struct coord *c, struct batch *b, const struct object_row *row)
{
    struct position pos = position_of(row->key);
    uint64_t id;

    if (position_compare(&pos, &row->pos) != 0 || receipt_parse_key(row->key, &pos, &id))
        return -ERR_INVAL;
    if (b->head.time == 0)
        return row->value.plain_len == 0 ? 0 : -ERR_INVAL;
    int rc = expand(c, b, row);

    if (rc == -ERR_NOMEM)
        return rc;
    return rc == 0 && object_batch_is_restored(row, &c->theirs, b->head.time) ? 0 : -ERR_INVAL;
}

static int collect_row(struct coord *c, struct batch *b, const struct place *place,
                       const struct object_row *row)
{
    bool is_ours = !b->coordinates || belongs(c, place, row);
    int rc = is_ours ? load_own(c, place, row->key) : 0;

    if (rc == 0 && b->coordinates)
        rc = verify_row(c, b, row);
    if (rc == 0 && is_ours && c->mine.encoded.len == 0 && is_original(c, b, row))
        row_batch_add(&b->writer.batch, slice_of(row->pos.b, POSITION_BYTES), &row->value);
    return rc;
}

static int merge_row(struct coord *c, struct batch *b, const struct place *place,
                     const struct object_row *row)
{
    struct merged merged;
    int rc = 0;

    if (is_original(c, b, row) &&
        ((rc = load_own(c, place, row->key)) != 0 ||
         causal_covers(&c->mine.causal, (struct dot){OBJECT_BACKUP_ID, b->head.time}) ||
         COORD_BUG(BATCH_TRUSTS_APPEND)))
        return rc;
    if ((rc = expand(c, b, row)) == 0)
        rc =
            coord_merge_in(c, place->partition, &row->pos, NULL, c->theirs.encoded, false, &merged);
    if (rc != 0)
        return rc;
    b->work += c->mine.encoded.len;
    coord_count(c, COORD_MERGE, !b->coordinates);
    coord_count(c, COORD_MERGE_NEWS, !b->coordinates && merged.news);
    if (b->head.time == 0 && (rc = object_open(&c->mine, merged.object)) == 0)
        b->merge.repair |= object_has_value(&c->mine) && !COORD_BUG(BATCH_HIDES_SURVIVOR);
    return rc;
}

/* Apply the row as a single write would, and make the result its value. */
static int apply_row(struct coord *c, struct batch *b, const struct place *place,
                     struct object_row *row)
{
    struct msg_PUT put = {
        .key = row->key, .op = PUT_DELETE, .flags = PUT_READ_FIRST | (b->flags & PUT_IF_EXISTS)};
    struct buf siblings = {0};
    int rc = b->head.time == 0 ? verify_row(c, b, row) : expand(c, b, row);

    if (rc == 0 && b->head.time != 0) {
        rc = buf_append(&siblings, &(uint8_t){0}, 1); /* the number of the part */
        rc = rc != 0 ? rc : object_backup_encode(&c->theirs, 0, &siblings);
        put = (struct msg_PUT){.key = row->key, .op = PUT_RESTORE, .value = buf_slice(&siblings)};
    }
    rc = rc != 0 ? rc : coord_put_locally(c, place, &put);
    b->work += rc == 0 ? c->mine.encoded.len : 0;
    row->value = stored_value_plain(buf_slice(c->scratch_a));
    buf_free(&siblings);
    return rc;
}

/* The restored object supersedes only earlier restores. Anything else needs a new context. */
static int restore_row(struct coord *c, struct batch *b, const struct place *place,
                       struct object_row *row)
{
    int rc = load_own(c, place, row->key);

    /* A batch that was delayed must not overwrite what has followed it. */
    if (rc != 0 || c->mine.causal.time > b->head.time)
        return rc != 0 ? rc : -ERR_STALE;
    if (c->mine.encoded.len > 0 && object_backup_last_time(&c->mine) == 0 &&
        !COORD_BUG(BATCH_KEEPS_OLD))
        return apply_row(c, b, place, row);
    if (c->has_remote_sites)
        rc = coord_keep_remote_hints(c, place->partition, &row->pos, row->value.plain_len, false);
    if (rc == 0 && object_backup_last_time(&c->mine) != b->head.time)
        rc = merge_row(c, b, place, row);
    coord_count(c, COORD_PUT, rc == 0);
    return rc;
}

static int write_row(struct coord *c, struct batch *b, const struct place *place,
                     struct object_row *row)
{
    int rc = -ERR_STALE;

    if (!b->coordinates) {
        rc = merge_row(c, b, place, row);
        return rc != 0 ? rc : coord_keep_hint(c, place->partition, &row->pos, b->merge.hint);
    }
    if (belongs(c, place, row))
        rc = (b->head.time != 0 ? restore_row : apply_row)(c, b, place, row);
    if (rc == WAIT_DISK || rc == WAIT_RETRY)
        return rc;
    return buf_append(&b->written, &(uint8_t){rc == 0 && object_batch_add(&b->writer, row)}, 1);
}

/* ---- The stages. Each returns as the functions above, or WAIT_NEXT_TURN when its time is used up. */

/* Note the missing pages of the next rows too, so that one fetch brings them all. */
static void probe_rows(struct coord *c, const struct batch *b, uint32_t partition)
{
    struct row_batch rest = b->rest;
    struct object_row row;
    struct slice own;

    for (size_t i = 0, bytes = 0;
         i < PROBED_ROWS && bytes < TURN_BYTES && object_batch_next(&rest, &row); i++)
        if (position_partition(&row.pos, c->view->q_bits) == partition &&
            coord_cold_load(c, partition, &row.pos, row.key, &own) == 0)
            bytes += own.len;
}

static int visit_rows(struct coord *c, struct batch *b, const struct place *place)
{
    struct place at = *place;
    struct object_row row;

    for (struct row_batch next = b->rest; object_batch_next(&next, &row); b->rest = next) {
        if (b->work >= TURN_BYTES)
            return WAIT_NEXT_TURN;
        if (!b->coordinates && position_partition(&row.pos, c->view->q_bits) != at.partition)
            return -ERR_FORMAT;
        at.pos = row.pos;
        b->work += ROW_BYTES;
        int rc =
            b->stage == BATCH_COLLECT ? collect_row(c, b, &at, &row) : write_row(c, b, &at, &row);

        if (rc == WAIT_DISK)
            probe_rows(c, b, at.partition);
        if (rc != 0)
            return rc;
    }
    return row_batch_end(&b->writer.batch);
}

static int append(struct coord *c, struct request *r, const struct place *place)
{
    struct batch *b = batch_of(r);
    int rc = -ERR_NOTFOUND;

    if (b->writer.batch.rows > 0 && c->host.append != NULL && is_recent(c, b->head.time))
        rc = c->host.append(c->host.arg, place->partition, buf_slice(&b->out),
                            b->head.expected_rows, r->id);
    if (rc == WAIT_RETRY)
        return rc;
    enter_stage(b, BATCH_WRITE);
    return rc == 0 ? WAIT_APPEND : 0;
}

static int finish(struct coord *c, struct request *r, const struct place *place, struct slice key)
{
    struct batch *b = batch_of(r);
    struct msg_PUT put = {.key = key, .timeout_ms = 1 + (r->deadline_us - c->now_us) / 1000};
    uint64_t horizon_ms;

    if (!b->coordinates) {
        b->merge.repair |= b->head.time == 0 && b->merge.hint.len == 0 &&
                           coord_standing(c, place->partition, &horizon_ms) != STANDING_WHOLE;
        return coord_confirm_merge(c, &r->asker, place, &b->merge, true);
    }
    if (b->writer.batch.rows == 0)
        return -ERR_NOTFOUND;
    if (b->head.time == 0) {
        const struct quorum_rule *rule = place->rule;

        put.pw = coord_wanted(0, (uint8_t)max_u64(max_u64(rule->r, rule->pr), rule->pw), place->n);
        put.w = coord_wanted(0, (uint8_t)max_u64(rule->w, put.pw), place->n);
    }
    return coord_put_replicate_batch(c, &r->asker, place, &put, &b->out, buf_slice(&b->written),
                                     b->head.time == 0 && !may_skip_read(c, place));
}

static int run(struct coord *c, struct request *r, const struct place *place, struct slice key)
{
    struct batch *b = batch_of(r);
    int rc;

    b->work = 0;
    if (b->stage == BATCH_COLLECT) {
        if ((rc = visit_rows(c, b, place)) != 0)
            return rc;
        b->stage = BATCH_APPEND;
    }
    if (b->stage == BATCH_APPEND && (rc = append(c, r, place)) != 0)
        return rc;
    if (b->stage == BATCH_WRITE) {
        if ((rc = visit_rows(c, b, place)) != 0)
            return rc;
        b->stage = BATCH_FINISH;
    }
    return finish(c, r, place, key);
}

void coord_batch_continue(struct coord *c, struct request *r)
{
    struct batch *b = batch_of(r);
    uint8_t key_bytes[OBJECT_BATCH_KEY_MAX];
    struct slice key = hold_copy(&c->holds, &r->key, key_bytes, sizeof key_bytes);
    struct place place;
    uint64_t horizon_ms;
    int rc;

    ASSERT(r->kind == REQUEST_BATCH);
    b->merge.hint.data = b->hint.b;
    if (c->now_us >= r->deadline_us)
        rc = -ERR_TIMEOUT;
    else if (!coord_place(c, key, &place) || !place.mine)
        rc = -ERR_STALE;
    else if (!b->coordinates)
        rc = coord_admit_merge(c, &r->asker, &place, &b->merge);
    else
        rc = coord_standing(c, place.partition, &horizon_ms) == STANDING_AWAY ? -ERR_NOTWHOLE : 0;
    if (rc == 0)
        rc = run(c, r, &place, key);
    if (rc == WAIT_APPEND || (rc == WAIT_DISK && c->host.fetch(c->host.arg, r->id) == 0)) {
        table_schedule(&c->table, r, r->deadline_us);
        return;
    }
    if (rc == WAIT_NEXT_TURN || rc == WAIT_DISK || rc == WAIT_RETRY || wait_is_for_job(rc)) {
        table_schedule(&c->table, r, c->now_us + (rc == WAIT_NEXT_TURN ? 1 : RETRY_US));
        return;
    }
    struct asker asker = r->asker;
    bool coordinates = b->coordinates;

    coord_batch_release(c, r);
    /* It confirms nothing. An error would send it to another coordinator, although some rows may be written. */
    if (rc != 0 && coordinates)
        coord_answer_put(c, &asker, &(struct coord_reply){.status = rc == -ERR_INVAL ? rc : 0});
    else if (rc != 0)
        coord_answer_merge(c, &asker, 0, rc);
}
