/* Receipts kept, looked up and acted on. See coord_receipt.h. Runs in workers and in the simulator. */
#include "core/available/coord/coord_receipt.h"

#include "base/check.h"
#include "base/err.h"
#include "core/available/coord/coord_event.h"
#include "core/available/large/large.h"
#include "core/available/object/object_patch.h"

/* Where a receipt is stored. */
struct row {
    uint8_t room[RECEIPT_KEY];
    struct slice key;
    struct position pos;
};

/* A receipt, opened into c->receipt. -ERR_NOTFOUND also if it is damaged: the vnode knows. */
static int load(struct coord *c, uint32_t partition, const struct position *pos, uint64_t id,
                struct row *row)
{
    struct slice bytes;

    row->key = receipt_key(pos, id, row->room);
    row->pos = position_of(row->key);
    int rc = c->host.load(c->host.arg, partition, &row->pos, row->key, &bytes, &c->last_lsn);

    if (rc == 0)
        rc = object_open(&c->receipt, bytes);
    return rc == -ERR_CORRUPT ? -ERR_NOTFOUND : rc;
}

static int store(struct coord *c, uint32_t partition, const struct position *pos,
                 struct slice object)
{
    uint64_t lsn;
    int rc = c->host.store(c->host.arg, partition, pos, object, false, &lsn);

    if (rc == 0 && lsn > c->last_lsn)
        c->last_lsn = lsn;
    return rc;
}

int coord_receipt_find(struct coord *c, uint32_t partition, const struct position *pos, uint64_t id,
                       struct receipt *out)
{
    struct row row;
    int rc = load(c, partition, pos, id, &row);

    out->count = 0;
    if (rc == 0)
        receipt_decode(&c->receipt, out);
    return rc == -ERR_NOTFOUND ? 0 : rc;
}

static void send_loaded(struct coord *c, const struct asker *to)
{
    struct msg m = {.kind = MSG_MERGE, .u.MERGE = {.epoch = c->view->epoch, .flags = MERGE_REPAIR}};

    m.u.MERGE.object = c->receipt.encoded;
    coord_tell(c, to, &m);
}

int coord_receipt_send(struct coord *c, const struct asker *to, const struct place *place,
                       uint64_t id)
{
    struct row row;
    int rc = load(c, place->partition, &place->pos, id, &row);

    if (rc != 0)
        return rc == -ERR_NOTFOUND ? 0 : rc;
    send_loaded(c, to);
    return 0;
}

/* ---- New ones. */

/* What is so old that others may have purged its receipt gets none. */
static void inherit(void *arg, const struct request_id *x)
{
    struct coord *c = arg;

    if (c->conf.late_after_ms != 0 && hlc_ms(x->time) + c->conf.late_after_ms <= c->wall_ms)
        return;
    ASSERT(c->forgotten_count < 2 * LIMIT_IDS);
    c->forgotten[c->forgotten_count++] = *x;
}

const struct request_heir *coord_receipt_heir(struct coord *c)
{
    c->forgotten_count = 0;
    c->heir = (struct request_heir){.take = inherit, .arg = c};
    return COORD_BUG(NO_RECEIPT) ? NULL : &c->heir;
}

int coord_receipt_keep(struct coord *c, uint32_t partition, const struct position *pos, bool ships)
{
    bool cold = false; /* the loop goes on, so that one fetch serves all */

    for (uint32_t i = 0; i < c->forgotten_count; i++) {
        uint8_t room[RECEIPT_BYTES];
        struct row row;
        int rc = load(c, partition, pos, c->forgotten[i].id, &row);

        if (rc == -ERR_NOTFOUND) {
            struct slice receipt = receipt_encode(row.key, &c->forgotten[i], room);

            rc = ships ? coord_keep_remote_hints(c, partition, &row.pos, receipt.len, false) : 0;
            if (rc == 0)
                rc = store(c, partition, &row.pos, receipt);
            coord_count(c, COORD_RECEIPT, rc == 0);
        }
        cold |= rc == -ERR_COLD;
        if (rc != 0 && rc != -ERR_COLD)
            return rc == -ERR_DISKFULL ? 0 : rc;
    }
    return cold ? -ERR_COLD : 0;
}

/* ---- Markers of large collections. */

static bool uses_markers(const struct coord *c, const struct place *place)
{
    return place->self >= place->n && c->host.page_get != NULL;
}

int coord_receipt_mark(struct coord *c, const struct place *place)
{
    uint8_t room[RECEIPT_BYTES];
    struct sibling s;
    struct row row;

    if (!uses_markers(c, place) || !object_winner(&c->theirs, c->wall_ms, &s, NULL) ||
        COORD_BUG(FALLBACK_SAYS_EMPTY))
        return 0;
    const struct request_id refused = {
        .id = RECEIPT_MARKER_ID, .dot = c->theirs.first.dot, .time = c->theirs.first.time};
    int rc = load(c, place->partition, &place->pos, RECEIPT_MARKER_ID, &row);

    if (rc == -ERR_NOTFOUND || (rc == 0 && c->receipt.causal.time < refused.time))
        rc = store(c, place->partition, &row.pos, receipt_encode(row.key, &refused, room));
    return rc == -ERR_DISKFULL ? 0 : rc;
}

int coord_receipt_load_marker(struct coord *c, const struct place *place, uint64_t *time)
{
    struct row row;
    int rc = uses_markers(c, place)
                 ? load(c, place->partition, &place->pos, RECEIPT_MARKER_ID, &row)
                 : -ERR_NOTFOUND;

    *time = rc == 0 ? c->receipt.causal.time : 0;
    return rc == -ERR_NOTFOUND ? 0 : rc;
}

/* ---- Siblings that are void. */

/* Take a sibling out of c->mine, which lies in scratch_a afterwards. Its ids stay as they are. */
static int take_out(struct coord *c, struct dot dot)
{
    struct slice object = c->mine.encoded;

    if (object.data != buf_head(c->scratch_a)) {
        buf_clear(c->scratch_a);
        int rc = buf_append(c->scratch_a, object.data, object.len);

        if (rc != 0)
            return rc;
    }
    ASSERT(object_open(&c->mine, object_remove(&c->mine, dot, buf_head(c->scratch_a))) == 0);
    coord_count(c, COORD_DUPLICATE_VOID, 1);
    return 0;
}

int coord_receipt_apply(struct coord *c, uint32_t partition, const struct position *pos,
                        const struct asker *sender, struct merged *m)
{
    const struct object *o = &c->mine;
    bool alive[LIMIT_IDS], cold = false;

    ASSERT(object_open(&c->mine, m->object) == 0);
    if (o->sibling_count < 2 || COORD_BUG(RECEIPT_NOT_APPLIED))
        return 0;
    object_ids_alive(o, alive);
    for (uint32_t i = 0; i < o->id_count; i++) {
        struct receipt r;

        if (!alive[i])
            continue;
        int rc = coord_receipt_find(c, partition, pos, o->ids[i].id, &r);

        if (rc == 0 && receipt_voids(&r, o, &o->ids[i])) {
            if (sender != NULL)
                send_loaded(c, sender);
            rc = take_out(c, o->ids[i].dot);
        }
        cold |= rc == -ERR_COLD;
        if (rc != 0 && rc != -ERR_COLD)
            return rc;
        m->object = o->encoded;
    }
    return cold ? -ERR_COLD : 0;
}

int coord_receipt_arrives(struct coord *c, uint32_t partition)
{
    const struct object *o = &c->mine;
    struct position pos;
    struct receipt r;
    struct slice bytes;
    uint64_t id;

    if (!receipt_parse_key(c->theirs.key, &pos, &id) || COORD_BUG(RECEIPT_COMES_IN_VAIN))
        return 0;
    int rc = c->host.load_at(c->host.arg, partition, &pos, &bytes, &c->last_lsn);

    if (rc == 0)
        rc = object_open(&c->mine, bytes);
    if (rc != 0)
        return rc == -ERR_NOTFOUND || rc == -ERR_CORRUPT ? 0 : rc;
    receipt_decode(&c->theirs, &r);
    for (uint32_t i = 0; i < o->id_count; i++) {
        const struct request_id *x = &o->ids[i];

        if (x->id == id && object_has_sibling(o, x->dot) && receipt_voids(&r, o, x)) {
            rc = take_out(c, x->dot);
            return rc != 0 ? rc : store(c, partition, &pos, o->encoded);
        }
    }
    return 0;
}
