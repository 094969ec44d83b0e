/* Walking a vnode in position order, buffers included. Buffers have only a rough order, so each call picks
 * from them the few smallest positions it needs (a bounded heap) and merges these with LMDB's rows.
 * Loop thread. */
#include "store/engine.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "base/prefetch.h"
#include "base/search.h"
#include "store/changes.h"
#include "store/row/index_row.h"
#include "store/summary.h"

#include <stdlib.h>

enum {
    PICK_MIN = 32,
    PICK_MAX = 4096,
    PICKS_AHEAD = 4, /* distance of the prefetch */
    PREFETCH_BYTES = 256,
    DELETED_MAX = 256, /* deleted rows of sorted runs that one move of the cursor passes */
    SEEK_ROWS = 8,     /* a seek costs more than passing so many rows */
};

/* One buffered entry and its age: live entries hide frozen ones. */
struct pick {
    uint64_t prefix; /* position_high(), so that a comparison seldom reads the entry */
    const struct wbuf_entry *entry;
    bool live;
};

/* The smallest entries at or after a position, as a max-heap. */
struct picks {
    struct pick *items;
    uint32_t count, capacity;
    bool cut;               /* some entries did not fit ... */
    struct position beyond; /* ... the smallest of which is here */
};

static inline bool precedes(const struct pick *x, const struct pick *y)
{
    if (x->prefix != y->prefix)
        return x->prefix < y->prefix;
    int order = position_compare(&x->entry->pos, &y->entry->pos);

    return order != 0 ? order < 0 : x->live && !y->live;
}

/* Replace the largest item of the heap, and return it. */
static struct pick replace_top(struct pick *heap, uint32_t count, struct pick pick)
{
    struct pick top = heap[0];
    uint32_t at = 0;

    for (uint32_t child = 1; child < count; at = child, child = 2 * at + 1) {
        if (child + 1 < count)
            child += precedes(&heap[child], &heap[child + 1]);
        if (!precedes(&pick, &heap[child]))
            break;
        heap[at] = heap[child];
    }
    heap[at] = pick;
    return top;
}

static void push(struct picks *p, struct pick pick)
{
    uint32_t at = p->count++;

    for (; at > 0 && precedes(&p->items[(at - 1) / 2], &pick); at = (at - 1) / 2)
        p->items[at] = p->items[(at - 1) / 2];
    p->items[at] = pick;
}

static void offer(struct picks *p, struct pick pick)
{
    if (p->count < p->capacity) {
        push(p, pick);
        return;
    }
    if (precedes(&pick, &p->items[0]))
        pick = replace_top(p->items, p->count, pick);
    if (!p->cut || position_compare(&pick.entry->pos, &p->beyond) < 0)
        p->beyond = pick.entry->pos;
    p->cut = true;
}

static bool is_removed(const struct wbuf_entry *hint)
{
    return hint->data[24] == 0;
}

/* Offer all entries of a buffer from a position on; target NULL: any. `newer` is the live buffer if b is the frozen one.
 * Removed hints are left out, because a buffer may hold little else. */
static int offer_all(struct picks *p, struct wbuf *b, const struct wbuf *newer,
                     const struct position *from, const uint8_t *target)
{
    const uint64_t least = position_high(from);

    if (b->count == 0)
        return 0;
    const struct wbuf_order *o = wbuf_order(b);

    if (o == NULL)
        return -ERR_NOMEM;
    for (uint32_t i = LOWER_BOUND(at, 0, o->ordered, o->entries[at].prefix < (least & o->mask));
         i < b->count; i++) {
        const struct wbuf_entry *e = o->entries[i].entry;
        const uint64_t prefix = o->entries[i].prefix;

        if (i < o->ordered && p->cut && (prefix & o->mask) > position_high(&p->beyond))
            i = o->ordered - 1;
        if (prefix < least || (p->cut && prefix > position_high(&p->beyond)) ||
            (prefix == least && position_compare(&e->pos, from) < 0))
            continue;
        if (target == NULL ||
            (!is_removed(e) && memcmp(e->data, target, 16) == 0 &&
             (newer == NULL || wbuf_find(newer, &e->pos, slice_of(target, 16)) == NULL)))
            offer(p, (struct pick){prefix, e, newer == NULL});
    }
    return 0;
}

static struct slice pick_key(const struct pick *p)
{
    return slice_of(p->entry->data + p->entry->key_at, p->entry->key_len);
}

/* Sort, drop frozen entries that a live one of the same key hides, and what may be incomplete. */
static void settle(struct picks *p)
{
    uint32_t kept = 0;

    for (uint32_t left = p->count; left > 1; left--)
        p->items[left - 1] = replace_top(p->items, left - 1, p->items[left - 1]);
    for (uint32_t i = 0; i < p->count; i++) {
        bool hidden = false;

        if (p->cut && position_compare(&p->items[i].entry->pos, &p->beyond) >= 0)
            break;
        for (uint32_t j = kept; j > 0 && !hidden; j--) {
            if (position_compare(&p->items[j - 1].entry->pos, &p->items[i].entry->pos) != 0)
                break;
            hidden = slice_equal(pick_key(&p->items[j - 1]), pick_key(&p->items[i]));
        }
        if (!hidden)
            p->items[kept++] = p->items[i];
    }
    p->count = kept;
}

static int pick(struct picks *p, struct wbuf *live, struct wbuf *frozen,
                const struct position *from, uint32_t max, const uint8_t *target)
{
    memset(p, 0, sizeof *p);
    p->capacity = max < PICK_MIN ? PICK_MIN : max > PICK_MAX ? PICK_MAX : max;
    p->items = malloc(p->capacity * sizeof *p->items);
    if (p->items == NULL || offer_all(p, live, NULL, from, target) != 0 ||
        offer_all(p, frozen, live, from, target) != 0) {
        free(p->items);
        return -ERR_NOMEM;
    }
    settle(p);
    return 0;
}

/* The state of one call: rows of LMDB and picks, both in order, merged. */
struct merge {
    struct store *s;
    struct vnode *v;
    const uint8_t *target; /* whose hints are scanned; NULL: objects are */
    void (*each_object)(void *arg, const struct position *pos, struct slice object);
    void (*each_stored)(void *arg, const struct position *pos, const struct stored_value *value);
    void (*each_hint)(void *arg, const struct position *pos, uint64_t time_ms);
    void *arg;
    struct picks picks;
    uint32_t at; /* next pick */
    uint32_t emitted;
    bool row; /* a row is at hand */
    struct position row_pos;
    bool row_is_deleted;
    struct mixed_cursor rows;
    struct stored_value stored; /* of that row, with each_stored */
    struct buf expanded;
    bool damaged;
    bool keys_only; /* see store_scan_keys() */
    bool row_is_summary, summary_is_damaged;
    uint8_t summary[OBJECT_SUMMARY_MAX]; /* of an omitted row */
    int err;
};

static void take_row(struct merge *m, int rc)
{
    size_t prefix = m->target != NULL ? 16 : 0;
    struct slice key = m->rows.key;

    m->stored = (struct stored_value){0};
    if (rc == 0 && m->rows.copies && (rc = mixed_table_stored(&m->rows, &m->stored)) == 0)
        m->rows.value = m->stored.bytes;
    m->row = rc >= 0 && key.len == prefix + POSITION_BYTES &&
             (m->target == NULL || memcmp(key.data, m->target, prefix) == 0);
    m->row_is_deleted = rc == RUNS_DELETED;
    if (rc < 0 && rc != -ERR_NOTFOUND && m->err == 0)
        m->err = rc;
    if (m->row)
        memcpy(m->row_pos.b, key.data + prefix, POSITION_BYTES);
}

/* The cursor of a key scan has skipped this row's value. Replace it by its summary, or else read it after all. */
static int load_large_row(struct merge *m)
{
    uint8_t room[SUMMARY_ROW_MAX];
    int err = summary_find(m->s, m->v, &m->row_pos, m->rows.value.len);

    m->row_is_summary = err == 0;
    m->summary_is_damaged |= err == -ERR_FORMAT;
    if (err == 0)
        m->rows.value = m->s->reader.object.encoded;
    if (err != -ERR_NOTFOUND && err != -ERR_FORMAT)
        return err;
    err = m->rows.in_runs ? runs_value(&m->rows.runs, &m->rows.value)
                          : lmdb_cursor_value(lmdb_reader_cursor(m->v->env), &m->rows.value);
    if (err == 0 && !m->v->wants_backfill && bucket_is_sound(m->rows.value, &m->s->reader) &&
        summary_row_encode(m->rows.value, &m->s->reader, room).len > 0)
        summary_request_backfill(m->s, m->v);
    return err;
}

/* The same for a row of which the cursor has only the first bytes. */
static int load_omitted_row(struct merge *m)
{
    m->row_is_summary = summary_prefix_open(m->rows.value, &m->s->reader);
    if (!m->row_is_summary)
        return runs_value(&m->rows.runs, &m->rows.value);
    struct slice summary = m->s->reader.object.encoded;

    m->rows.value = slice_of(memcpy(m->summary, summary.data, summary.len), summary.len);
    return 0;
}

/* Move a key scan to its first row from this position on. `follows`: the cursor is at that position, and must move on. */
static void move_to_key(struct merge *m, struct position from, bool follows)
{
    struct slice wanted = slice_of(from.b, sizeof from.b);
    /* The position of a damaged row may be anywhere. */
    bool skips = m->v->live_spans != NULL && !m->damaged, arrived = false;
    int rc = 0;

    m->row = m->row_is_summary = false;
    if (skips && !summary_skip_tombstones(m->v, &from))
        return;
    summary_omit_values(m->v, true);
    for (int i = 0; follows && !arrived && rc == 0 && i < SEEK_ROWS; i++) {
        rc = mixed_table_next(&m->rows);
        arrived = rc < 0 || !skips || slice_compare_short(m->rows.key, wanted) >= 0;
    }
    take_row(m, arrived ? rc : mixed_table_seek(&m->rows, wanted));
    summary_omit_values(m->v, false);
    if (m->row && m->rows.value.len > SUMMARY_ROW_ABOVE)
        m->err = load_large_row(m);
    else if (m->row && runs_is_omitted(m->rows.value))
        m->err = load_omitted_row(m);
}

/* The position to emit next, or false at the end of what is known. */
static bool merge_next(const struct merge *m, struct position *pos)
{
    bool buffered = m->at < m->picks.count;

    if (m->err != 0 || (!buffered && !m->row))
        return false;
    if (!buffered)
        *pos = m->row_pos;
    else if (!m->row)
        *pos = m->picks.items[m->at].entry->pos;
    else
        *pos = position_compare(&m->row_pos, &m->picks.items[m->at].entry->pos) < 0
                   ? m->row_pos
                   : m->picks.items[m->at].entry->pos;
    return !m->picks.cut || position_compare(pos, &m->picks.beyond) < 0;
}

/* Does a pick at this position have the key? Picks of one position lie together from m->at on. */
static bool is_buffered(const struct merge *m, const struct position *pos, struct slice key)
{
    for (uint32_t i = m->at; i < m->picks.count; i++) {
        if (position_compare(&m->picks.items[i].entry->pos, pos) != 0)
            return false;
        if (slice_equal(pick_key(&m->picks.items[i]), key))
            return true;
    }
    return false;
}

/* As bucket_next(), in the row at hand. */
static int next_object(const struct merge *m, size_t *at, struct bucket_reader *r)
{
    if (m->row_is_summary)
        return (*at)++ == 0 && object_summary_open(&r->object, m->rows.value) == 0;
    int rc = bucket_next(m->rows.value, at, r);

    /* A key scan skips rows by this one's position, which has no checksum in a B-tree. */
    if (rc == 1 && m->keys_only && m->v->live_spans != NULL && !m->rows.in_runs &&
        !bucket_fits(r, &m->row_pos))
        return -ERR_CORRUPT;
    return rc;
}

static void prefetch_pick(const struct picks *p, uint32_t index)
{
    if (index >= p->count)
        return;
    const struct wbuf_entry *e = p->items[index].entry;

    prefetch_bytes(e->data, min_u64(e->len, PREFETCH_BYTES));
}

static void emit_object(struct merge *m, const struct position *pos, struct slice object)
{
    struct stored_value value = stored_value_plain(object);

    if (m->each_stored != NULL)
        m->each_stored(m->arg, pos, &value);
    else
        m->each_object(m->arg, pos, object);
    m->emitted++;
}

/* Pass a compressed row on whole, unless a buffered write may hide one of its objects. It leaves in m->rows what remains to emit. */
static void emit_compressed(struct merge *m, const struct position *pos)
{
    if (m->at < m->picks.count && position_compare(&m->picks.items[m->at].entry->pos, pos) == 0) {
        m->err = stored_value_expand(&m->stored, &m->expanded, &m->rows.value);
    } else {
        m->each_stored(m->arg, pos, &m->stored);
        m->emitted++;
        m->rows.value = slice_str("");
    }
    if (m->err != 0)
        m->rows.value = slice_str("");
}

static void emit_position(struct merge *m, const struct position *pos)
{
    if (m->row && position_compare(&m->row_pos, pos) == 0) {
        struct bucket_reader *r = &m->s->reader;
        size_t at = 0;
        int rc;

        if (stored_value_is_compressed(&m->stored))
            emit_compressed(m, pos);
        while ((rc = next_object(m, &at, r)) == 1)
            if (!is_buffered(m, pos, r->object.key))
                emit_object(m, pos, r->object.encoded);
        m->damaged |= rc == -ERR_CORRUPT; /* reported at the end: the walk still reads */
        if (m->row_is_deleted)
            m->emitted += DELETED_MAX; /* they count against the bound of the call */
        if (m->keys_only)
            move_to_key(m, *pos, true);
        else
            take_row(m, mixed_table_next(&m->rows));
    }
    for (; m->at < m->picks.count; m->at++) {
        const struct wbuf_entry *e = m->picks.items[m->at].entry;

        if (position_compare(&e->pos, pos) != 0)
            break;
        prefetch_pick(&m->picks, m->at + PICKS_AHEAD);
        if (bucket_is_void(slice_of(e->data, e->len), pick_key(&m->picks.items[m->at])))
            continue;
        emit_object(m, pos, slice_of(e->data, e->len));
    }
}

static void emit_hint(struct merge *m, const struct position *pos)
{
    bool row = m->row && position_compare(&m->row_pos, pos) == 0;
    bool buffered =
        m->at < m->picks.count && position_compare(&m->picks.items[m->at].entry->pos, pos) == 0;
    uint64_t time_ms = 0;

    if (buffered) {
        const struct wbuf_entry *e = m->picks.items[m->at++].entry;

        memcpy(&time_ms, e->data + 16, sizeof time_ms);
        m->each_hint(m->arg, pos, time_ms);
        m->emitted++;
    } else if (row && !m->row_is_deleted &&
               wbuf_find(&m->v->hints_live, pos, slice_of(m->target, 16)) == NULL &&
               wbuf_find(&m->v->hints_frozen, pos, slice_of(m->target, 16)) == NULL) {
        uint8_t key[INDEX_HINT_KEY];

        index_hint_key(m->target, pos, key);
        if (index_hint_time(slice_of(key, sizeof key), m->rows.value, &time_ms) == 0) {
            m->each_hint(m->arg, pos, time_ms);
            m->emitted++;
        } else {
            m->damaged = true;
        }
    }
    if (row)
        take_row(m, mixed_table_next(&m->rows));
}

/* Hints are a queue, so each scan would pass the same deleted rows again. */
static void merge_if_costly(struct store *s, struct vnode *v, const struct mixed_cursor *c)
{
    if (!v->busy && v->retry_us == 0 && runs_take_costly_range(c->runs.view, &v->work.costly))
        engine_submit(s, v, VNODE_MERGE);
}

static int scan(struct merge *m, uint32_t partition, struct position *cursor, uint32_t max)
{
    struct vnode *v = m->v = engine_vnode(m->s, partition);
    struct position pos = *cursor;
    struct slice from = slice_of(cursor->b, sizeof cursor->b);
    uint8_t hint_key[INDEX_HINT_KEY];
    bool hints = m->target != NULL, more;

    if (v == NULL)
        return -ERR_NOTFOUND;
    if (v->ruined)
        return -ERR_CORRUPT;
    m->err = pick(&m->picks, hints ? &v->hints_live : &v->live,
                  hints ? &v->hints_frozen : &v->frozen, cursor, max, m->target);
    if (m->err != 0)
        return m->err;
    engine_note_reader(m->s, v);
    if (hints) {
        index_hint_key(m->target, cursor, hint_key);
        from = slice_of(hint_key, sizeof hint_key);
    }
    m->rows.table = mixed_table_of(v->env, hints ? LMDB_HINTS : LMDB_DATA);
    m->rows.stop_every = DELETED_MAX;
    if (m->keys_only)
        move_to_key(m, *cursor, false);
    else
        take_row(m, mixed_table_seek(&m->rows, from));
    while ((more = merge_next(m, &pos)) && m->emitted < max) {
        if (hints)
            emit_hint(m, &pos);
        else
            emit_position(m, &pos);
        *cursor = pos;
        if (!position_next(cursor)) {
            more = false;
            break;
        }
    }
    free(m->picks.items);
    buf_free(&m->expanded);
    if (m->damaged && hints)
        engine_mend_indexes(m->s, v);
    else if (m->damaged)
        engine_damaged(m->s, v, ENGINE_BAD_RECORD);
    else if (m->summary_is_damaged)
        engine_mend_indexes(m->s, v);
    if (m->err != 0)
        return engine_read_failed(m->s, v, m->err);
    merge_if_costly(m->s, v, &m->rows);
    return !more && !m->picks.cut;
}

int store_scan(struct store *s, uint32_t partition, struct position *cursor, uint32_t max,
               void (*each)(void *arg, const struct position *pos, struct slice object), void *arg)
{
    return scan(&(struct merge){.s = s, .each_object = each, .arg = arg}, partition, cursor, max);
}

int store_scan_stored(struct store *s, uint32_t partition, struct position *cursor, uint32_t max,
                      void (*each)(void *arg, const struct position *pos,
                                   const struct stored_value *value),
                      void *arg)
{
    struct merge m = {.s = s, .each_stored = each, .arg = arg, .rows.copies = true};

    return scan(&m, partition, cursor, max);
}

int store_scan_keys(struct store *s, uint32_t partition, struct position *cursor, uint32_t max,
                    void (*each)(void *arg, const struct position *pos, struct slice object),
                    void *arg)
{
    struct merge m = {.s = s, .each_object = each, .arg = arg, .keys_only = true};
    struct vnode *v = engine_vnode(s, partition);

    if (v != NULL && v->tombs > v->keys && v->live_spans == NULL)
        summary_request_backfill(s, v);
    return scan(&m, partition, cursor, max);
}

int store_hint_scan(struct store *s, uint32_t partition, const uint8_t target[16],
                    struct position *cursor, uint32_t max,
                    void (*each)(void *arg, const struct position *pos, uint64_t time_ms),
                    void *arg)
{
    struct merge m = {.s = s, .target = target, .each_hint = each, .arg = arg};

    return scan(&m, partition, cursor, max);
}

/* The first target of a buffer that is not before `from`, if it is before the one found so far. */
static void find_target(const struct wbuf *b, const uint8_t from[16], uint8_t best[16], bool *found)
{
    uint32_t cursor = 0;
    const struct wbuf_entry *e;

    while ((e = wbuf_next(b, &cursor)) != NULL)
        if (memcmp(e->data, from, 16) >= 0 && (!*found || memcmp(e->data, best, 16) < 0)) {
            memcpy(best, e->data, 16);
            *found = true;
        }
}

int store_hint_target(struct store *s, uint32_t partition, uint8_t target[16])
{
    struct vnode *v = engine_vnode(s, partition);
    uint8_t from[INDEX_HINT_KEY] = {0}, best[16];
    bool found = false;

    if (v == NULL)
        return -ERR_NOTFOUND;
    if (v->ruined)
        return -ERR_CORRUPT;
    find_target(&v->hints_live, target, best, &found);
    find_target(&v->hints_frozen, target, best, &found);
    engine_note_reader(s, v);
    memcpy(from, target, 16);
    struct mixed_cursor c = {.table = mixed_table_of(v->env, LMDB_HINTS),
                             .stop_every = DELETED_MAX};
    int rc = mixed_table_seek(&c, slice_of(from, sizeof from));

    if (rc < 0 && rc != -ERR_NOTFOUND)
        return engine_read_failed(s, v, rc);
    if (rc >= 0 && c.key.len == INDEX_HINT_KEY && (!found || memcmp(c.key.data, best, 16) < 0)) {
        memcpy(best, c.key.data, 16);
        found = true;
    }
    if (found)
        memcpy(target, best, 16);
    return found ? 0 : -ERR_NOTFOUND;
}

/* ---- single rows, found by position ---- */

int store_get_at(struct store *s, uint32_t partition, const struct position *pos, struct slice *out)
{
    struct vnode *v = engine_vnode(s, partition);
    const struct wbuf_entry *e;
    struct slice bucket;
    size_t at = 0;
    int rc;

    if (v == NULL)
        return -ERR_NOTFOUND;
    e = wbuf_find_at(&v->live, pos);
    if (e == NULL)
        e = wbuf_find_at(&v->frozen, pos);
    if (e != NULL)
        return engine_show(e, out);
    if (v->ruined)
        return -ERR_CORRUPT;
    engine_note_reader(s, v);
    rc = mixed_table_get(mixed_table_of(v->env, LMDB_DATA), slice_of(pos->b, sizeof pos->b),
                         &bucket);
    if (rc != 0)
        return engine_read_failed(s, v, rc);
    rc = bucket_next(bucket, &at, &s->reader);
    if (rc == 1 && !bucket_fits(&s->reader, pos))
        rc = -ERR_CORRUPT;
    if (rc == -ERR_CORRUPT)
        engine_damaged(s, v, ENGINE_BAD_RECORD);
    if (rc == 1)
        *out = s->reader.object.encoded;
    return rc == 1 ? 0 : rc == 0 ? -ERR_NOTFOUND : rc;
}

/* `newer` is the live buffer if b is the frozen one. */
static void emit_buffered(const struct wbuf *b, const struct wbuf *newer,
                          const struct position *pos,
                          void (*each)(void *arg, const struct position *pos, struct slice object),
                          void *arg)
{
    uint32_t cursor = 0;
    struct slice object;

    for (const struct wbuf_entry *e; (e = wbuf_next_at(b, pos, &cursor)) != NULL;)
        if (engine_show(e, &object) == 0 &&
            (newer == NULL ||
             wbuf_find(newer, pos, slice_of(e->data + e->key_at, e->key_len)) == NULL))
            each(arg, pos, object);
}

int store_scan_at(struct store *s, uint32_t partition, const struct position *pos,
                  void (*each)(void *arg, const struct position *pos, struct slice object),
                  void *arg)
{
    struct vnode *v = engine_vnode(s, partition);
    const struct object *stored = &s->reader.object;
    struct slice bucket;
    size_t at = 0;

    if (v == NULL)
        return -ERR_NOTFOUND;
    if (v->ruined)
        return -ERR_CORRUPT;
    engine_note_reader(s, v);
    int rc = mixed_table_get(mixed_table_of(v->env, LMDB_DATA), slice_of(pos->b, sizeof pos->b),
                             &bucket);

    if (rc != 0 && rc != -ERR_NOTFOUND)
        return engine_read_failed(s, v, rc);
    while (rc >= 0 && (rc = bucket_next(bucket, &at, &s->reader)) == 1) {
        if (!bucket_fits(&s->reader, pos))
            rc = -ERR_CORRUPT;
        else if (wbuf_find(&v->live, pos, stored->key) == NULL &&
                 wbuf_find(&v->frozen, pos, stored->key) == NULL)
            each(arg, pos, stored->encoded);
    }
    if (rc == -ERR_CORRUPT)
        engine_damaged(s, v, ENGINE_BAD_RECORD);
    emit_buffered(&v->frozen, &v->live, pos, each, arg);
    emit_buffered(&v->live, NULL, pos, each, arg);
    return 0;
}

int store_hint_get(struct store *s, uint32_t partition, const uint8_t target[16],
                   const struct position *pos, uint64_t *time_ms)
{
    struct vnode *v = engine_vnode(s, partition);
    struct slice key = slice_of(target, 16), value;
    const struct wbuf_entry *e;
    uint8_t row[INDEX_HINT_KEY];
    int rc;

    if (v == NULL)
        return -ERR_NOTFOUND;
    e = wbuf_find(&v->hints_live, pos, key);
    if (e == NULL)
        e = wbuf_find(&v->hints_frozen, pos, key);
    if (e != NULL) {
        memcpy(time_ms, e->data + 16, sizeof *time_ms);
        return is_removed(e) ? -ERR_NOTFOUND : 0;
    }
    if (v->ruined)
        return -ERR_CORRUPT;
    engine_note_reader(s, v);
    index_hint_key(target, pos, row);
    rc = mixed_table_get(mixed_table_of(v->env, LMDB_HINTS), slice_of(row, sizeof row), &value);
    if (rc != 0)
        return engine_read_failed(s, v, rc);
    if (index_hint_time(slice_of(row, sizeof row), value, time_ms) == 0)
        return 0;
    engine_mend_indexes(s, v);
    return -ERR_NOTFOUND;
}
