/* Counts the keys of each vnode. See tally.h. */
#include "store/tally.h"

#include "base/err.h"
#include "base/number.h"
#include "core/available/object/object_lifetime.h"
#include "core/protocol.h"
#include "store/engine.h"
#include "store/lmdb/residency.h"
#include "store/summary.h"

enum {
    LOOKUP_COST = 8,       /* in visits of an entry */
    BYTES_PER_VISIT = 256, /* of a row that is looked up */
    /* Reviews for expiry pause in proportion to their cost: so many microseconds for each entry. */
    ASKED_PAUSE_US = 125,
    BACKGROUND_PAUSE_US = 2000
};

/* The values of wbuf_entry.adds. Each is the number of keys, plus twice the number of keys with a TTL. */
enum { ADDS_NOTHING = 0, ADDS_KEY = 1, ADDS_TIMED_KEY = 3 };

static inline uint8_t weight_of(uint64_t lifetime)
{
    return lifetime == LIFETIME_FOREVER ? ADDS_KEY
           : lifetime == LIFETIME_NONE  ? ADDS_NOTHING
                                        : ADDS_TIMED_KEY;
}

static inline void change_sums(struct store *s, struct wbuf *b, uint8_t from, uint8_t to)
{
    if (from == to)
        return;
    int keys = (to & 1) - (from & 1), timed = (to >> 1) - (from >> 1);

    b->tally.keys += keys;
    b->tally.timed += timed;
    s->tally.keys += keys;
    s->tally.timed += timed;
}

static inline void note_expiry(uint64_t *first_ms, uint64_t lifetime)
{
    if (weight_of(lifetime) == ADDS_TIMED_KEY && (*first_ms == 0 || lifetime < *first_ms))
        *first_ms = lifetime;
}

static inline struct slice key_of(const struct wbuf_entry *e)
{
    return slice_of(e->data + e->key_at, e->key_len);
}

static inline uint64_t lifetime_of(struct store *s, const struct wbuf_entry *e)
{
    return object_lifetime_peek(slice_of(e->data, e->len), key_of(e), &s->reader.object);
}

/* The entry replaces a key of this lifetime. Until add_own(), it keeps that key counted. */
static inline void begin_entry(struct wbuf *b, struct wbuf_entry *e, uint64_t replaced)
{
    e->is_tallied = true;
    e->replaced = replaced;
    e->adds = weight_of(replaced);
    b->tally.entries++;
    note_expiry(&b->tally.first_replaced_ms, replaced);
}

static inline void add_own(struct store *s, struct wbuf *b, struct wbuf_entry *e)
{
    uint64_t lifetime = lifetime_of(s, e);

    change_sums(s, b, e->adds, weight_of(lifetime));
    e->adds = weight_of(lifetime);
    note_expiry(&b->tally.first_expiry_ms, lifetime);
}

/* A key that has expired in the frozen buffer is not counted now, but the file will count it. So its successor stays untallied. */
static void begin_over_frozen(struct store *s, struct vnode *v, struct wbuf_entry *e,
                              const struct wbuf_entry *frozen)
{
    uint64_t replaced = lifetime_of(s, frozen);

    if (frozen->is_tallied && frozen->adds == weight_of(replaced))
        begin_entry(&v->live, e, replaced);
}

static inline bool follows_lookup(const struct store *s, const struct vnode *v,
                                  const struct wbuf_entry *e)
{
    return s->last_lookup.vnode == v && memcmp(&s->last_lookup.pos, &e->pos, sizeof e->pos) == 0;
}

static __attribute__((noinline)) void note_any_put(struct store *s, struct vnode *v,
                                                   struct wbuf_entry *e)
{
    if (!e->is_tallied) {
        const struct wbuf_entry *frozen;

        if (follows_lookup(s, v, e))
            begin_entry(&v->live, e, s->last_lookup.lifetime);
        else if ((frozen = wbuf_find(&v->frozen, &e->pos, key_of(e))) != NULL)
            begin_over_frozen(s, v, e, frozen);
    }
    if (e->is_tallied)
        add_own(s, &v->live, e);
}

/* The first three cases are shortcuts for a plain SET. */
void tally_note_put(struct store *s, struct vnode *v)
{
    struct wbuf_entry *e = v->live.written;

    if (object_lifetime_is_plain(e->data + e->key_at + e->key_len, e->data + e->len)) {
        if (e->adds == ADDS_KEY)
            return;
        bool is_new = !e->is_tallied && follows_lookup(s, v, e);

        if (is_new && s->last_lookup.lifetime == LIFETIME_FOREVER) {
            begin_entry(&v->live, e, LIFETIME_FOREVER);
            return;
        }
        if (is_new && s->last_lookup.lifetime == LIFETIME_NONE) {
            begin_entry(&v->live, e, LIFETIME_NONE);
            change_sums(s, &v->live, ADDS_NOTHING, e->adds = ADDS_KEY);
            return;
        }
    }
    note_any_put(s, v, e);
}

static void forget_buffer(struct wbuf *b)
{
    struct wbuf_entry *e;

    for (uint32_t cursor = 0; (e = wbuf_next(b, &cursor)) != NULL;) {
        e->is_tallied = false;
        e->adds = ADDS_NOTHING;
    }
    b->tally = (struct wbuf_tally){0};
}

void tally_forget(struct vnode *v)
{
    forget_buffer(&v->live);
    forget_buffer(&v->frozen);
}

/* Reviews. */

/* The entry stays untallied if the row is damaged or not in memory. A flush handles both. */
static void begin_over_file(struct store *s, struct vnode *v, struct wbuf_entry *e, int64_t *budget)
{
    struct slice bucket = {0};
    int err = -ERR_NOTFOUND;

    if (v->keys > 0) {
        struct residency_mode mode = residency_begin_peek();

        engine_note_reader(s, v);
        err = mixed_table_get(mixed_table_of(v->env, LMDB_DATA),
                              slice_of(e->pos.b, sizeof e->pos.b), &bucket);
        residency_end_peek(mode);
        *budget -= LOOKUP_COST + (int64_t)(bucket.len / BYTES_PER_VISIT);
    }
    err = err != 0 ? err : bucket_find(bucket, key_of(e), &s->reader);
    if (err == 0 || err == -ERR_NOTFOUND)
        begin_entry(&v->live, e, err == 0 ? object_lifetime(&s->reader.object) : LIFETIME_NONE);
}

/* The file drops expired values in the order of their expiry. */
static bool has_left_file(const struct vnode *v, uint64_t lifetime)
{
    return weight_of(lifetime) == ADDS_TIMED_KEY &&
           (v->next_expiry == 0 || lifetime < v->next_expiry);
}

/* Only the entries of that buffer replace nothing but rows of the file. */
static bool is_oldest(const struct vnode *v, const struct wbuf *b)
{
    return b == &v->frozen || v->frozen.count == 0;
}

static void review_entry(struct store *s, struct vnode *v, struct wbuf *b, struct wbuf_entry *e,
                         uint64_t now_ms, int64_t *budget)
{
    if (!e->is_tallied && b == &v->live) {
        const struct wbuf_entry *frozen = wbuf_find(&v->frozen, &e->pos, key_of(e));

        if (frozen != NULL)
            begin_over_frozen(s, v, e, frozen);
        else
            begin_over_file(s, v, e, budget);
        if (e->is_tallied)
            add_own(s, b, e);
    }
    if (!e->is_tallied)
        return;
    if (is_oldest(v, b) && has_left_file(v, e->replaced)) {
        change_sums(s, b, ADDS_NOTHING, ADDS_TIMED_KEY);
        e->replaced = LIFETIME_NONE;
    }
    note_expiry(&b->tally.first_replaced_ms, e->replaced);
    if (e->adds != ADDS_TIMED_KEY)
        return;
    uint64_t expiry_ms = lifetime_of(s, e);

    /* Entries of the live buffer may have subtracted a key of the frozen one. */
    if (expiry_ms > now_ms || b == &v->frozen) {
        note_expiry(&b->tally.first_expiry_ms, expiry_ms);
        return;
    }
    change_sums(s, b, ADDS_TIMED_KEY, ADDS_NOTHING);
    e->adds = ADDS_NOTHING;
    b->tally.has_expired = true;
}

/* Start or continue a review. Returns whether it has ended. */
static bool review(struct store *s, struct vnode *v, struct wbuf *b, uint64_t now_ms,
                   int64_t *budget)
{
    struct wbuf_tally *t = &b->tally;

    if (t->review_slots != b->slot_count) { /* a larger table has another order */
        t->review_slots = b->slot_count;
        t->review_cursor = 0;
        t->reviewed_ms = now_ms;
        t->first_expiry_ms = t->first_replaced_ms = 0;
    }
    for (; *budget > 0; --*budget) {
        struct wbuf_entry *e = wbuf_next(b, &t->review_cursor);

        if (e == NULL) {
            t->review_slots = 0;
            return true;
        }
        review_entry(s, v, b, e, now_ms, budget);
    }
    return false;
}

static bool has_paused(const struct wbuf *b, uint64_t now_ms, uint64_t pause_us)
{
    return now_ms - b->tally.reviewed_ms >= b->count * pause_us / 1000;
}

static bool has_passed(uint64_t expiry_ms, uint64_t slack_ms, uint64_t now_ms)
{
    return expiry_ms != 0 && expiry_ms <= now_ms && now_ms - expiry_ms >= slack_ms;
}

static bool is_incomplete(const struct wbuf *b)
{
    return b->tally.review_slots != 0 || b->tally.entries < b->count;
}

static bool is_outdated(const struct vnode *v, const struct wbuf *b, uint64_t now_ms)
{
    return (is_oldest(v, b) && has_left_file(v, b->tally.first_replaced_ms)) ||
           (b == &v->live && has_passed(b->tally.first_expiry_ms, 0, now_ms) &&
            has_paused(b, now_ms, ASKED_PAUSE_US));
}

/* Returns false if the budget is spent. A review that began earlier may have passed keys that have expired since. */
static bool catch_up(struct store *s, struct vnode *v, struct wbuf *b, uint64_t now_ms,
                     int64_t *budget)
{
    if (is_incomplete(b) && !review(s, v, b, now_ms, budget))
        return false;
    return !is_outdated(v, b, now_ms) || review(s, v, b, now_ms, budget);
}

/* Counts. */

/* After a failed flush, the file may have a part of the frozen buffer. */
static bool is_partly_flushed(const struct vnode *v)
{
    return v->frozen.count > 0 && v->retry_us != 0;
}

static struct store_tally sum_of(const struct vnode *v)
{
    const struct wbuf_tally *live = &v->live.tally, *frozen = &v->frozen.tally;

    return (struct store_tally){(int64_t)(v->keys - v->hidden_rows) + live->keys + frozen->keys,
                                (int64_t)v->timed + live->timed + frozen->timed};
}

int store_count_keys(struct store *s, uint32_t partition, uint64_t now_ms, int64_t *budget,
                     uint64_t *keys, bool *is_late)
{
    struct vnode *v = engine_vnode(s, partition);

    if (v == NULL || v->ruined || is_partly_flushed(v))
        return -ERR_NOTFOUND;
    if (!v->knows_hidden_rows) {
        summary_request_backfill(s, v);
        return -ERR_NOTFOUND;
    }
    if (v->frozen.tally.entries < v->frozen.count)
        return -ERR_BUSY;
    if (!catch_up(s, v, &v->frozen, now_ms, budget) || !catch_up(s, v, &v->live, now_ms, budget))
        return -ERR_AGAIN;
    if (v->live.tally.entries < v->live.count) {
        if (v->frozen.count == 0)
            store_flush(s, partition, true);
        return -ERR_BUSY;
    }
    int64_t sum = sum_of(v).keys;

    *keys = (uint64_t)sum;
    /* A scan would be exact. So the more a scan costs, the longer an expired key may count: a millisecond for each key. */
    *is_late = has_passed(v->next_expiry, *keys, now_ms) ||
               has_passed(v->frozen.tally.first_expiry_ms, *keys, now_ms);
    return sum >= 0 ? 0 : -ERR_NOTFOUND; /* an index may be damaged */
}

void store_review_tally(struct store *s, uint64_t now_ms)
{
    struct store_tally total = {0};
    int64_t budget = TALLY_STEP;

    for (uint32_t i = 0; i < s->open_count; i++) {
        struct vnode *v = s->open[i];

        /* Before that protocol the result could not be saved, so each start would read the whole file. */
        if (!v->knows_hidden_rows && !v->seeks_hidden_rows && s->protocol >= PROTOCOL_KEY_COUNTS) {
            v->seeks_hidden_rows = true;
            summary_request_backfill(s, v);
        }
        if (budget > 0 && !v->ruined &&
            (v->live.tally.review_slots != 0 || has_paused(&v->live, now_ms, BACKGROUND_PAUSE_US)))
            catch_up(s, v, &v->live, now_ms, &budget);
        total.keys += sum_of(v).keys;
        total.timed += sum_of(v).timed;
    }
    s->tally = total;
}

struct store_tally store_tally(const struct store *s)
{
    return s->tally;
}
