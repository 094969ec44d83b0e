/* What antientropyd sees of a node's disk: the tree and the rows as of the newest flush. */
#define RANDOM_STREAM RANDOM_REPAIR
#include "tests/sim/repair.h"

#include "base/check.h"
#include "base/hash.h"
#include "core/available/object/object_append.h"
#include "core/available/object/object_pack.h"

static struct object opened;

static struct disk *disk_of(const struct run *r)
{
    return &r->owner->sim->node[r->owner->node].disk;
}

static uint64_t sum_of(const struct position *pos, uint64_t digest)
{
    return hash64_seed(pos->b, sizeof pos->b, digest);
}

/* The row of a key, if the tree has it. */
static bool entry_of(struct sim *s, unsigned node, unsigned k, const struct blob *b,
                     struct exchange_entry *e)
{
    bool tombstone;

    if (b == NULL)
        return false;
    ASSERT(object_open(&opened, slice_of(b->bytes, b->len)) == 0);
    *e = (struct exchange_entry){.pos = s->key[k].position, .digest = object_digest(&opened)};
    e->sum = sum_of(&e->pos, e->digest);
    e->time_ms = horizon_time(&opened, node_wall_ms(s, node), &tombstone);
    e->flags = tombstone ? ENTRY_TOMBSTONE : 0;
    return true;
}

int repair_leaves(void *arg, uint32_t partition, const uint64_t **leaves, unsigned *leaf_bits)
{
    static uint64_t table[1 << 10];
    struct run *r = arg;
    struct sim *s = r->owner->sim;
    struct exchange_entry e;

    /* Each node has a depth of its own. */
    *leaf_bits = 6 + (unsigned)(hash64(&r->owner->node, sizeof r->owner->node) + s->options.seed +
                                partition) %
                         5;
    *leaves = table;
    memset(table, 0, sizeof table);
    FOR_ROWS (s, partition, k) {
        uint64_t high = 0;

        if (!entry_of(s, r->owner->node, k, disk_of(r)->flushed[k], &e))
            continue;
        for (int i = 0; i < 8; i++)
            high = high << 8 | e.pos.b[i];
        table[high << s->q_bits >> (64 - *leaf_bits)] += e.sum;
    }
    return 0;
}

/* The flushed key with the lowest position from `at` to last; -1: none. */
static int next_key(const struct run *r, uint32_t partition, const struct position *at, bool past,
                    const struct position *last)
{
    const struct sim *s = r->owner->sim;

    FOR_ROWS (s, partition, k) {
        const struct position *pos = &s->key[k].position;

        if (disk_of(r)->flushed[k] != NULL && position_compare(pos, at) >= (past ? 1 : 0))
            return position_compare(pos, last) <= 0 ? (int)k : -1;
    }
    return -1;
}

int repair_rows(void *arg, uint32_t partition, const struct position *first,
                const struct position *last, uint32_t max, struct exchange_entry *out)
{
    struct run *r = arg;
    uint32_t count = 0;
    int k = next_key(r, partition, first, false, last);

    while (k >= 0 && count < max) {
        ASSERT(entry_of(r->owner->sim, r->owner->node, (unsigned)k, disk_of(r)->flushed[k],
                        &out[count]));
        k = next_key(r, partition, &out[count].pos, true, last);
        count++;
    }
    return (int)count;
}

int repair_objects(void *arg, uint32_t partition, struct position *cursor,
                   const struct position *last, uint32_t max_bytes, struct buf *out)
{
    struct run *r = arg;
    int k = next_key(r, partition, cursor, false, last);

    while (k >= 0) {
        const struct blob *b = disk_of(r)->flushed[k];

        *cursor = r->owner->sim->key[k].position;
        if (buf_len(out) >= max_bytes)
            return 0;
        ASSERT(buf_append(out, b->bytes, b->len) == 0);
        k = next_key(r, partition, cursor, true, last);
    }
    return 1;
}

int repair_batch(void *arg, uint32_t partition, const struct position *first,
                 const struct position *last, uint32_t max_bytes, struct buf *out)
{
    struct run *r = arg;
    struct row_batch_writer batch;
    int k = next_key(r, partition, first, false, last);

    row_batch_begin(&batch, out);
    while (k >= 0 && (batch.rows == 0 || row_batch_len(&batch) < max_bytes)) {
        const struct position *pos = &r->owner->sim->key[k].position;
        const struct blob *b = disk_of(r)->flushed[k];
        uint8_t packed[OBJECT_PACK_MAX];

        ASSERT(object_open(&opened, slice_of(b->bytes, b->len)) == 0);
        size_t len = object_pack(&opened, packed);
        const struct stored_value value =
            stored_value_plain(len > 0 ? slice_of(packed, len) : opened.encoded);

        row_batch_add(&batch, slice_of(pos->b, POSITION_BYTES), &value);
        k = next_key(r, partition, pos, true, last);
    }
    ASSERT(row_batch_end(&batch) == 0);
    return k < 0;
}

struct repair repair_append(struct worker *w, const struct repair_APPEND *m, struct buf *out)
{
    struct sim *s = w->sim;
    struct vnode *v = &s->node[w->node].disk.vnode[m->partition];
    const bool is_short_of_space = v->id == 0 || sim_percent(s, 10);
    uint8_t room[OBJECT_PACK_ROOM];
    struct stored_value value;
    struct row_batch rows;
    struct slice key;

    ASSERT(row_batch_open(&rows, m->batch) == 0);
    buf_clear(out);
    for (struct row_batch rest = rows; row_batch_next(&rest, &key, &value);) {
        ASSERT((object_is_packed(value.bytes) ? object_unpack(&opened, value.bytes, room)
                                              : object_open(&opened, value.bytes)) == 0);
        const uint8_t left_out =
            is_short_of_space ||
            !object_append_is_safe(&opened, v->id, v->horizon_ms, node_wall_ms(s, w->node)) ||
            !disk_store_in_file(w, disk_row_at(s, (const struct position *)key.data),
                                opened.encoded);

        ASSERT(buf_append(out, &left_out, 1) == 0);
    }
    v->late_ms = node_wall_ms(s, w->node);
    v->purges = false;
    coord_repair_review_append(w->coord, rows, buf_head(out));
    return (struct repair){.kind = REPAIR_APPENDED, .u.APPENDED.left_out = buf_slice(out)};
}

bool repair_is_primary(const struct sim *s, unsigned node, unsigned partition)
{
    return ring_keeps(&s->node[node].index, partition, s->node[node].view.self);
}

struct exchange_side repair_side(struct sim *s, unsigned node, unsigned partition)
{
    const struct disk *d = &s->node[node].disk;
    const struct vnode *v = &d->vnode[partition];
    bool primary = repair_is_primary(s, node, partition);
    struct exchange_side side = {.partition = partition,
                                 .q_bits = (uint8_t)s->q_bits,
                                 .epoch = 1,
                                 .vnode = v->id,
                                 .stale = v->standing == STANDING_AWAY,
                                 .now_ms = node_wall_ms(s, node),
                                 .as_of_ms = node_wall_ms(s, node)};
    struct exchange_entry e;

    if (!primary)
        side.flags = EXCHANGE_SURPLUS;
    else if (v->standing == STANDING_WHOLE)
        side.flags = EXCHANGE_WHOLE;
    if (s->node[node].doubt_us != 0 && s->now < s->node[node].doubt_us + 2 * s->repair_interval_us)
        side.flags |= EXCHANGE_CLOCKS;
    if (primary)
        side.horizon_ms = COORD_BUG(CLOCK_BELIEVED)
                              ? v->horizon_ms
                              : horizon_believed(v->horizon_ms, s->conf.late_after_ms, side.now_ms);
    FOR_ROWS (s, partition, k) {
        if (d->dirty_ms[k] != 0 && d->dirty_ms[k] < side.as_of_ms)
            side.as_of_ms = d->dirty_ms[k];
        if (entry_of(s, node, k, d->flushed[k], &e))
            side.root += e.sum;
        side.rows += d->flushed[k] != NULL;
    }
    return side;
}

void repair_look_at_tree(struct sim *s, unsigned node, const struct repair_LOOK *m,
                         struct repair_LOOKED *answer, struct buf *out)
{
    buf_clear(out);
    for (size_t at = 0; at < m->positions.len; at += POSITION_BYTES) {
        uint8_t bytes[REPAIR_ENTRY_BYTES];
        struct exchange_entry e = {.time_ms = 0};

        memcpy(e.pos.b, m->positions.data + at, POSITION_BYTES);
        unsigned k = disk_row_at(s, &e.pos);

        if (k != NO_ROW)
            entry_of(s, node, k, s->node[node].disk.flushed[k], &e);
        exchange_entry_encode(&e, bytes);
        ASSERT(buf_append(out, bytes, sizeof bytes) == 0);
    }
    answer->entries = slice_of(buf_head(out), buf_len(out));
}

int repair_standing(const struct worker *w, uint32_t partition, uint64_t *horizon_ms)
{
    const struct vnode *v = &w->sim->node[w->node].disk.vnode[partition];

    *horizon_ms = 0;
    if (!w->sim->repair || v->id == 0)
        return w->sim->repair && !disk_is_fresh(w->sim, w->node, partition) ? STANDING_MISSING
                                                                            : STANDING_WHOLE;
    *horizon_ms = v->horizon_ms;
    return v->standing;
}

bool repair_serves(const struct sim *s, unsigned node, unsigned key, bool write, uint64_t since)
{
    unsigned p = s->key[key].partition;
    const struct vnode *v = &s->node[node].disk.vnode[p];
    uint64_t horizon_ms;
    int standing =
        repair_standing(&s->node[node].worker[worker_of_key(s, node, key)], p, &horizon_ms);

    if (!s->repair || (standing == STANDING_WHOLE && v->whole_us < since))
        return true;
    /* One that was away may have refused, and have been let go and made anew since. */
    return standing == STANDING_MISSING && s->node[node].disk.back_us[p] < since &&
           (write || !repair_is_primary(s, node, p));
}

bool repair_hint_expired(const struct sim *s, unsigned node, unsigned target, unsigned key)
{
    if (target >= SIM_NODES &&
        datacenter_find(&s->node[node].view, site_id(target - SIM_NODES)) == DATACENTER_NONE)
        return true;
    return s->repair &&
           node_wall_ms(s, node) > s->node[node].disk.hint_ms[key][target] + s->hint_age_ms;
}
