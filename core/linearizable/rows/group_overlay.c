/* The order of an overlay's rows, its runs of tombstones, and its cursor. See group_overlay.h. */
#include "core/linearizable/rows/group_overlay.h"

#include "base/check.h"
#include "base/err.h"
#include "base/prefetch.h"
#include "core/linearizable/data/data_keyspace.h"

/* The bytes of a key that decide a comparison mostly end this far into its row. */
#define KEY_REACH 48

/* A cursor fetches so much of the rows that it will reach, starting in their owner's struct. */
#define AHEAD_BYTES 192
#define OWNER_BYTES 16

/* Passing this many rows costs less than a search. */
#define NEAR_ROWS 4

/* One row in 256 reaches this level. */
#define SAMPLE_LEVEL 4
#define MANY_SAMPLES 32

/* The skip list. */

static inline bool is_before(const struct group_overlay_row *row, struct slice key)
{
    return slice_compare_short(group_overlay_key(row), key) < 0;
}

/* The first listed row at or after the key. links[i] is the pointer to it, or past it, on level i. */
static struct group_overlay_row *search(struct group_overlay *o, struct slice key,
                                        struct group_overlay_row **links[GROUP_OVERLAY_LEVELS])
{
    struct group_overlay_row **next = o->heads, *bound = NULL;

    for (unsigned level = o->levels; level-- > 0;) {
        while (next[level] != bound && is_before(next[level], key))
            next = next[level]->next;
        bound = next[level];
        links[level] = &next[level];
    }
    return bound;
}

struct group_overlay_row *group_overlay_first_from(struct group_overlay *o, struct slice key)
{
    struct group_overlay_row **links[GROUP_OVERLAY_LEVELS];

    return search(o, key, links);
}

static void link_row(struct group_overlay_row *row, struct group_overlay_row **const links[])
{
    for (unsigned i = 0; i < row->levels; i++) {
        row->next[i] = *links[i];
        *links[i] = row;
    }
}

static void unlink_row(struct group_overlay_row *row, struct group_overlay_row **const links[])
{
    ASSERT(*links[0] == row);
    for (unsigned i = 0; i < row->levels; i++)
        *links[i] = row->next[i];
    row->next[0] = NULL;
}

static void drop_empty_levels(struct group_overlay *o)
{
    while (o->levels > 0 && o->heads[o->levels - 1] == NULL)
        o->levels--;
}

void group_overlay_init_row(struct group_overlay_row *row, unsigned levels, struct slice key)
{
    ASSERT(levels > 0 && levels <= GROUP_OVERLAY_LEVELS && key.len > 0 && key.len <= UINT16_MAX);
    *row = (struct group_overlay_row){.key_len = (uint16_t)key.len, .levels = (uint8_t)levels};
    row->next[0] = NULL;
    memcpy((void *)(row->next + levels), key.data, key.len);
}

void group_overlay_list(struct group_overlay *o, struct group_overlay_row *row)
{
    struct group_overlay_row **links[GROUP_OVERLAY_LEVELS];

    ASSERT(!row->listed && row->levels <= GROUP_OVERLAY_LEVELS);
    search(o, group_overlay_key(row), links);
    for (; o->levels < row->levels; o->levels++)
        links[o->levels] = &o->heads[o->levels];
    link_row(row, links);
    row->listed = true;
}

/* search(), taken one comparison at a time. */
struct descent {
    struct slice key;
    struct group_overlay_row **next, *bound;
    unsigned levels; /* that are not finished */
    bool follows;    /* the key is near that of the previous descent, so follow() finds it */
    struct group_overlay_row **links[GROUP_OVERLAY_LEVELS];
};

/* Prefetch the row that the descent compares next. Returns false if there is none. */
static inline bool aim(struct descent *d)
{
    for (; d->levels > 0 && d->next[d->levels - 1] == d->bound; d->levels--)
        d->links[d->levels - 1] = &d->next[d->levels - 1];
    if (d->levels == 0)
        return false;
    __builtin_prefetch(d->next[d->levels - 1]);
    __builtin_prefetch((const char *)d->next[d->levels - 1] + KEY_REACH);
    return true;
}

static inline bool advance(struct descent *d)
{
    struct group_overlay_row *row = d->next[d->levels - 1];

    if (is_before(row, d->key))
        d->next = row->next;
    else
        d->bound = row;
    return aim(d);
}

/* The items of a list, a queue or a stream have consecutive numbers. */
static bool is_near(struct slice earlier, struct slice key)
{
    size_t last = key.len - 1;

    return earlier.len == key.len && (unsigned)(key.data[last] - earlier.data[last]) <= NEAR_ROWS &&
           memcmp(earlier.data, key.data, last) == 0;
}

/* Find a key from the finished descent to an earlier one. */
static void follow(struct group_overlay *o, const struct descent *earlier, struct descent *d)
{
    struct group_overlay_row *row;

    memcpy((void *)d->links, (const void *)earlier->links, sizeof d->links);
    for (unsigned passed = 0; (row = *d->links[0]) != NULL && is_before(row, d->key); passed++) {
        if (passed == NEAR_ROWS) {
            search(o, d->key, d->links);
            return;
        }
        for (unsigned level = 0; level < row->levels; level++)
            d->links[level] = &row->next[level];
    }
}

/* The caller sets the keys. This skips the descents that can follow another. */
static void descend_together(struct group_overlay *o, struct descent *descents, size_t count)
{
    struct descent *going[GROUP_OVERLAY_PREFETCH];
    size_t left = 0;

    for (struct descent *d = descents; d < descents + count; d++) {
        d->next = o->heads;
        d->bound = NULL;
        d->levels = o->levels;
        d->follows = d > descents && is_near(d[-1].key, d->key);
        if (!d->follows && aim(d))
            going[left++] = d;
    }
    while ((count = left) > 0) {
        left = 0;
        for (size_t i = 0; i < count; i++)
            if (advance(going[i]))
                going[left++] = going[i];
    }
}

void group_overlay_prefetch(struct group_overlay *o, const struct slice *keys, size_t count)
{
    struct descent descents[GROUP_OVERLAY_PREFETCH];

    ASSERT(count <= GROUP_OVERLAY_PREFETCH);
    for (size_t i = 0; i < count; i++)
        descents[i].key = keys[i];
    if (count > 1)
        descend_together(o, descents, count);
}

/* In key order. Rows often arrive in that order. */
static void sort_queue(struct group_overlay_queue *q)
{
    for (unsigned i = 1; i < q->count; i++) {
        struct group_overlay_row *row = q->rows[i];
        unsigned at = i;

        for (; at > 0 && is_before(row, group_overlay_key(q->rows[at - 1])); at--)
            q->rows[at] = q->rows[at - 1];
        q->rows[at] = row;
    }
}

void group_overlay_drain(struct group_overlay *o, struct group_overlay_queue *q)
{
    struct descent descents[GROUP_OVERLAY_PREFETCH];

    ASSERT(q->count <= GROUP_OVERLAY_PREFETCH);
    sort_queue(q);
    for (unsigned i = 0; i < q->count; i++) {
        descents[i].key = group_overlay_key(q->rows[i]);
        if (q->rows[i]->levels > o->levels)
            o->levels = q->rows[i]->levels;
    }
    descend_together(o, descents, q->count);
    for (unsigned i = 1; i < q->count; i++)
        if (descents[i].follows)
            follow(o, &descents[i - 1], &descents[i]);
    /* The links of a descent belong to earlier rows. So they stay valid while later rows come and go. */
    for (; q->count > 0; q->count--) {
        struct group_overlay_row *row = q->rows[q->count - 1];

        (row->listed ? link_row : unlink_row)(row, descents[q->count - 1].links);
    }
    drop_empty_levels(o);
}

void group_overlay_enqueue(struct group_overlay *o, struct group_overlay_queue *q,
                           struct group_overlay_row *row)
{
    for (unsigned i = 0; i < q->count; i++)
        if (q->rows[i] == row)
            group_overlay_drain(o, q);
    row->listed = !row->listed;
    q->rows[q->count++] = row;
    if (q->count == GROUP_OVERLAY_PREFETCH)
        group_overlay_drain(o, q);
}

void group_overlay_unlist(struct group_overlay *o, struct group_overlay_row *row)
{
    struct group_overlay_row **links[GROUP_OVERLAY_LEVELS];
    const struct group_overlay_row *found = search(o, group_overlay_key(row), links);

    ASSERT(found == row && row->listed && row->levels <= o->levels);
    unlink_row(row, links);
    drop_empty_levels(o);
    row->listed = false;
}

void group_overlay_remove(struct group_overlay *o, struct group_overlay_row *row)
{
    if (row->listed)
        group_overlay_unlist(o, row);
    group_overlay_dissolve_runs(o);
}

void group_overlay_dissolve_runs(struct group_overlay *o)
{
    o->epoch++;
    o->joins = o->passed = 0;
}

bool group_overlay_has_many(struct group_overlay *o, struct slice from, struct slice end)
{
    struct group_overlay_row **links[GROUP_OVERLAY_LEVELS];
    unsigned count = 0;

    if (o->levels <= SAMPLE_LEVEL)
        return false;
    search(o, from, links);
    for (const struct group_overlay_row *row = *links[SAMPLE_LEVEL];
         count < MANY_SAMPLES && row != NULL && is_before(row, end); row = row->next[SAMPLE_LEVEL])
        count++;
    return count == MANY_SAMPLES;
}

/* Runs. A link from one row to another says that the overlay hides all rows of the lower layer from the first key to
 * the second. A put therefore breaks no link: its row hides the lower one too, and the skip list finds it. */

static struct group_overlay_row *later_in_run(const struct group_overlay *o,
                                              const struct group_overlay_row *row)
{
    return !row->listed && row->epoch == o->epoch ? row->next[0] : NULL;
}

/* The last row of a run. It compresses the path. */
static struct group_overlay_row *end_of_run(const struct group_overlay *o,
                                            struct group_overlay_row *row)
{
    struct group_overlay_row *end = row;

    for (struct group_overlay_row *later; (later = later_in_run(o, end)) != NULL;)
        end = later;
    while (row != end) {
        struct group_overlay_row *later = row->next[0];

        row->next[0] = end;
        row = later;
    }
    return end;
}

static void join_runs(struct group_overlay *o, struct group_overlay_row *end,
                      struct group_overlay_row *next_end)
{
    ASSERT(!end->listed && later_in_run(o, end) == NULL && end != next_end);
    end->next[0] = next_end;
    end->epoch = o->epoch;
    o->joins++;
}

/* The rows below the overlay: those of the lower layer, with the bulk changes. */

/* Complete a move of the lower layer that has returned `rc`. */
static int merge_bulks(struct group_overlay_cursor *c, int rc)
{
    const struct group_bulks *bulks = &c->overlay->bulks;
    const struct group_bulk *span;

    while (rc >= 0 && bulks->spans > 0 &&
           (span = group_bulk_span_at(bulks->oldest, c->below)) != NULL)
        rc = c->owner->seek(c->context, span->effect.row.value, &c->below);
    int order = c->batch_row.batch == NULL || (rc < 0 && rc != -ERR_NOTFOUND) ? -1
                : rc < 0                                                      ? 1
                         : slice_compare_short(c->below, group_bulk_key(c->batch_row));

    c->below_rc = rc;
    c->below_taken = order <= 0;
    c->in_batch = order >= 0;
    c->lower = c->in_batch ? group_bulk_key(c->batch_row) : c->below;
    return c->in_batch ? 0 : rc;
}

static int seek_lower(struct group_overlay_cursor *c, struct slice key)
{
    c->in_batch = false;
    if (c->overlay->bulks.count == 0)
        return c->owner->seek(c->context, key, &c->lower);
    c->batch_row = group_bulk_seek(&c->overlay->bulks, key, false);
    return merge_bulks(c, c->owner->seek(c->context, key, &c->below));
}

static int next_lower(struct group_overlay_cursor *c)
{
    if (c->overlay->bulks.count == 0)
        return c->owner->next(c->context, &c->lower);
    if (c->in_batch)
        c->batch_row = group_bulk_seek(&c->overlay->bulks, c->lower, true);
    return merge_bulks(c, c->below_taken ? c->owner->next(c->context, &c->below) : c->below_rc);
}

/* The cursor. */

static void set_upper(struct group_overlay_cursor *c, const struct group_overlay_row *row)
{
    const struct group_bulk *span;

    while (row != NULL && c->overlay->bulks.spans > 0 &&
           (span = group_bulk_hider_at(&c->overlay->bulks, group_overlay_key(row))) != NULL)
        row = group_overlay_first_from(c->overlay, span->effect.row.value);
    c->upper = row;
}

static int note_lower(struct group_overlay_cursor *c, int rc)
{
    c->has_lower = rc >= 0;
    c->lower_deleted = rc == DATA_DELETED;
    return c->has_lower || rc == -ERR_NOTFOUND ? 0 : rc;
}

/* Negative if the lower layer's candidate comes first, 0 if the overlay's hides it. */
static int candidate_order(const struct group_overlay_cursor *c)
{
    if (!c->has_lower || c->upper == NULL)
        return c->has_lower ? -1 : 1;
    return slice_compare_short(c->lower, group_overlay_key(c->upper));
}

/* Move the lower cursor to the first row after this one. If no longer key exists, it may stop at the row itself. */
static int seek_past(struct group_overlay_cursor *c, const struct group_overlay_row *row)
{
    struct slice key = group_overlay_key(row);
    uint8_t bytes[DATA_ROW_KEY_MAX];

    if (key.len < sizeof bytes) {
        memcpy(bytes, key.data, key.len);
        bytes[key.len] = 0;
        key = slice_of(bytes, key.len + 1);
    }
    return seek_lower(c, key);
}

/* Move the lower cursor past deleted rows, and choose between the candidates. */
static int settle(struct group_overlay_cursor *c, struct slice *found)
{
    struct group_overlay_row *first = NULL, *last = NULL, *tombstone;
    int rc = 0, order;

    while ((order = candidate_order(c)) < 0 && !c->lower_deleted &&
           (tombstone = c->owner->find(c->context, c->lower)) != NULL) {
        struct group_overlay_row *end = end_of_run(c->overlay, tombstone);

        ASSERT(!tombstone->listed);
        if (last == NULL)
            first = tombstone;
        else if (last != tombstone)
            join_runs(c->overlay, last, end);
        last = end;
        if (++c->overlay->passed == DATA_DELETED_ROWS) {
            c->overlay->passed = 0;
            c->lower_deleted = true;
            break;
        }
        rc = note_lower(c, end == tombstone ? next_lower(c) : seek_past(c, end));
    }
    if (first != NULL)
        end_of_run(c->overlay, first);
    if (rc != 0 || (!c->has_lower && c->upper == NULL))
        return rc != 0 ? rc : -ERR_NOTFOUND;
    c->row = order >= 0 ? c->upper : NULL;
    c->lower_taken = order <= 0;
    *found = c->row != NULL ? group_overlay_key(c->row) : c->lower;
    return c->row == NULL && c->lower_deleted ? DATA_DELETED : 0;
}

int group_overlay_seek(struct group_overlay_cursor *c, struct slice key, struct slice *found)
{
    set_upper(c, group_overlay_first_from(c->overlay, key));
    int rc = note_lower(c, seek_lower(c, key));

    return rc != 0 ? rc : settle(c, found);
}

int group_overlay_next(struct group_overlay_cursor *c, struct slice *found)
{
    ASSERT(c->row != NULL || c->lower_taken);
    if (c->row != NULL) {
        set_upper(c, c->row->next[0]);
        for (unsigned level = 0; c->upper != NULL && level < c->upper->levels; level++)
            prefetch_bytes((const void *)((uintptr_t)c->upper->next[level] - OWNER_BYTES),
                           AHEAD_BYTES);
    }
    int rc = c->lower_taken ? note_lower(c, next_lower(c)) : 0;

    return rc != 0 ? rc : settle(c, found);
}
