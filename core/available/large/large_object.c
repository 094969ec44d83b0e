/* The own object of a large key. Each new version passes large_admit(), which checks its pages and schedules its jobs. */
#include "core/available/large/large_impl.h"

#include "base/number.h"
#include "core/available/large/large_command.h"

#define JOIN_DELAY_US 200000u /* a write usually joins concurrent siblings sooner */
#define INLINE_STEPS  4       /* of a join that a command takes itself */
#define LONG_EDITS    256     /* leaves' worth; copying more would make every command long */
#define DOT_BYTES     16

int large_list_dots(const struct object *o, struct buf *dots)
{
    uint8_t bytes[DOT_BYTES];
    struct sibling s;
    int rc = 0;

    for (size_t cursor = 0; rc == 0 && object_next(o, &cursor, &s);) {
        store_le64(store_le64(bytes, s.dot.vnode), s.dot.n);
        rc = buf_append(dots, bytes, sizeof bytes);
    }
    return rc;
}

bool large_covers(const struct object *o, struct slice dots)
{
    for (struct slice dot; slice_take(&dots, DOT_BYTES, &dot);)
        if (!causal_covers(&o->causal, (struct dot){load_le64(dot.data), load_le64(dot.data + 8)}))
            return false;
    return true;
}

int large_load_own(struct large *l, const struct position *pos)
{
    struct slice bytes;
    int rc = l->host.load_at(l->host.arg, large_partition(l, pos), pos, &bytes, l->env.last_lsn);

    if (rc != -ERR_NOTFOUND)
        return rc != 0 ? rc : object_open(&l->own, bytes);
    object_empty(&l->own, slice_str(""));
    return 0;
}

int large_covers_own_sibling(struct large_key *k, struct slice object)
{
    struct large *l = k->l;
    struct sibling s;
    int rc = large_load_own(l, &k->store.owner);

    rc = rc != 0 ? rc : object_open(&l->other, object);
    for (size_t cursor = 0; rc == 0 && object_next(&l->own, &cursor, &s);)
        rc = causal_covers(&l->other.causal, s.dot);
    return rc;
}

uint64_t large_covered_dots(struct large *l, struct slice object, struct slice dots)
{
    uint64_t covered = 0;
    struct slice dot;

    ASSERT(object_open(&l->other, object) == 0);
    for (unsigned i = 0; i < 64 && slice_take(&dots, DOT_BYTES, &dot); i++)
        covered |= (uint64_t)large_covers(&l->other, dot) << i;
    return covered;
}

static int store_admitted(const struct large_key *k, struct slice object, bool shrinks)
{
    struct large *l = k->l;
    uint64_t lsn = 0;
    int rc = l->host.store(l->host.arg, k->partition, &k->store.owner, object, shrinks, &lsn);

    *l->env.last_lsn = max_u64(*l->env.last_lsn, lsn);
    return rc;
}

int large_store_own(struct large_key *k, struct slice object)
{
    int rc = large_admit(k->l, &k->store.owner, &k->l->own, object);

    return rc != 0 ? rc : store_admitted(k, object, false);
}

void large_announce(const struct large_key *k, struct slice object)
{
    struct large *l = k->l;
    const struct ring_walk *walk = &l->env.index->walk[k->partition];
    struct msg m = {
        .kind = MSG_MERGE,
        .u.MERGE = {.epoch = l->env.view->epoch, .flags = MERGE_REPAIR, .object = object}};

    for (uint8_t i = 0; i < walk->primaries; i++) {
        uint16_t member = walk->member[i], worker = large_worker_at(l, member, k->partition);

        if (member != l->env.view->self && l->host.reachable(l->host.arg, member, worker))
            l->host.send(l->host.arg, member, worker, &m);
    }
}

int large_write_own(struct large_key *k, struct object_write *w, bool announces)
{
    struct large *l = k->l;
    struct buf object = {0};
    bool shrinks = w->tombstone || (w->expiry_ms != 0 && w->expiry_ms <= l->wall_ms);
    uint64_t horizon_ms;

    if (!dot_valid(w->dot) &&
        l->hooks.standing(l->hooks.arg, k->partition, &horizon_ms) == STANDING_AWAY)
        return -ERR_NOTWHOLE;
    w->mergeable = true;
    w->sibling_limit = LIMIT_SIBLINGS;
    int rc = dot_valid(w->dot) ? 0 : l->host.next_dot(l->host.arg, k->partition, &w->dot);

    rc = rc != 0 ? rc : object_put(&l->own, w, &object, NULL);
    rc = rc != 0 ? rc : large_admit(l, &k->store.owner, &l->own, buf_slice(&object));
    rc = rc != 0 ? rc
                 : l->hooks.keep_hints(l->hooks.arg, k->partition, &k->store.owner,
                                       buf_len(&object), shrinks);
    rc = rc != 0 ? rc : store_admitted(k, buf_slice(&object), shrinks);
    if (rc == 0 && announces)
        large_announce(k, buf_slice(&object));
    buf_free(&object);
    return rc;
}

/* Lost pages. */

void large_report_loss(const struct large_key *k, bool dropped)
{
    const struct large *l = k->l;

    if (l->host.pages_lost != NULL)
        l->host.pages_lost(l->host.arg, l->own.key, dropped);
}

/* No other replica has the lost page, so its sibling is lost as a damaged record is. The vnode has then forgotten a write,
 * and a dot that it cannot have issued makes it take a new ID. Anti-entropy brings the others' version. */
int large_give_up_own(struct large_key *k)
{
    struct large *l = k->l;
    struct dot dot;
    uint64_t lsn;
    int rc = l->host.next_dot(l->host.arg, k->partition, &dot);

    if (rc != 0 || (rc = large_load_own(l, &k->store.owner)) != 0)
        return rc;
    large_report_loss(k, true);
    rc = l->host.drop(l->host.arg, k->partition, &k->store.owner, l->own.key, &lsn);
    if (rc == 0) {
        l->host.witness_dot(l->host.arg, k->partition, (struct dot){dot.vnode, UINT64_MAX - 1});
        large_count(l, LARGE_LOCAL_CORRUPT, 1);
    }
    return rc;
}

/* Admission. */

/* The first primary goes first, so that the others usually get its result. */
static void schedule_join(struct large_key *k)
{
    const struct large *l = k->l;
    const struct ring_walk *walk = &l->env.index->walk[k->partition];

    for (uint8_t i = 0; k->join_us == 0 && i < walk->primaries; i++)
        if (walk->member[i] == l->env.view->self)
            k->join_us = l->now_us + JOIN_DELAY_US * (1 + 4ull * i);
}

struct trees {
    struct buf roots;
    size_t edit_bytes;
};

static int check_pages(const struct large_key *k, const struct object *old, struct slice needed)
{
    struct buf have = {0};
    int rc = large_complete_roots(k, old, &have);

    for (size_t at = 0; rc == 0 && at < needed.len; at += PAGE_ID_BYTES)
        if (!large_has_root(buf_slice(&have), (const struct page_id *)(needed.data + at)))
            rc = LARGE_LACKS_PAGES;
    buf_free(&have);
    return rc;
}

static int admit(struct large *l, const struct position *pos, const struct object *old,
                 const struct trees *before, const struct trees *after)
{
    const struct object *next = &l->other;
    struct page_store store = large_store(l, pos);
    bool concurrent = next->sibling_count > 1 && object_mergeable_is_paged(next),
         due = mergeable_edits_are_due(&store, after->edit_bytes),
         same_trees = slice_equal(buf_slice(&before->roots), buf_slice(&after->roots));

    if (same_trees && !due && !concurrent)
        return 0;
    struct large_key *k = large_activate(l, pos);

    if (k == NULL)
        return -ERR_BUSY;
    /* A long join would never end if its siblings kept changing. */
    if (concurrent && large_is_joining(k))
        return large_wait(k, WAIT_REWRITE);
    int rc = COORD_BUG(ADMITTED_WITHOUT_PAGES) ? 0 : check_pages(k, old, buf_slice(&after->roots));

    /* The own edits give the same pages as they have given elsewhere. */
    if (rc == LARGE_LACKS_PAGES && mergeable_edits_are_due(&store, before->edit_bytes) &&
        l->now_us >= k->error_until_us) {
        k->edits_due = true;
        return large_wait(k, WAIT_REWRITE);
    }
    if (rc != 0)
        return rc;
    if (!same_trees && buf_len(&before->roots) > 0 && buf_len(&after->roots) > 0)
        large_diff_note_replaced(k, old);
    if (!same_trees)
        large_retire(k, buf_slice(&before->roots));
    k->roots_changed |= !same_trees;
    k->edits_due |= due;
    if (k->lost && buf_len(&after->roots) < buf_len(&before->roots))
        k->repair_us = l->now_us + 1; /* the damaged tree may be gone */
    if (concurrent)
        schedule_join(k);
    else
        k->join_us = 0;
    return 0;
}

int large_admit(struct large *l, const struct position *pos, const struct object *old,
                struct slice next)
{
    struct trees before = {0}, after = {0};
    int rc = COORD_BUG(LONG_UPDATE_OVERWRITES) ? 0 : large_command_await_update(l, pos);

    rc = rc != 0 ? rc : object_open(&l->other, next);
    rc = rc != 0 ? rc : object_mergeable_trees(old, &before.roots, &before.edit_bytes);
    rc = rc != 0 ? rc : object_mergeable_trees(&l->other, &after.roots, &after.edit_bytes);
    rc = rc != 0 ? rc : admit(l, pos, old, &before, &after);
    buf_free(&before.roots);
    buf_free(&after.roots);
    return rc;
}

/* Commands. */

static int resolve(struct large_key *k, struct mergeable *s)
{
    struct mergeable_resolver r = {.state = s, .now_ms = k->l->wall_ms};
    int rc = 0;

    if (k->join_wanted || large_is_joining(k))
        return large_wait(k, WAIT_REWRITE);
    for (unsigned step = 0; rc == 0 && step < INLINE_STEPS; step++)
        rc = mergeable_resolve_step(&r);
    mergeable_resolve_free(&r);
    schedule_join(k);
    return rc == 0 ? large_await_rewrite(k, &k->join_wanted) : rc == 1 ? 0 : rc;
}

int large_load_state(struct large *l, const struct page_store *store, const struct object *own,
                     bool extends, struct mergeable *s)
{
    struct large_key *k = NULL;
    size_t edit_bytes;
    int rc = object_mergeable_trees(own, NULL, &edit_bytes);
    bool due = mergeable_edits_are_due(store, edit_bytes);

    if (rc != 0)
        return rc;
    if ((due || own->sibling_count > 1) && (k = large_activate(l, &store->owner)) == NULL)
        return -ERR_BUSY;
    if (due && extends)
        return large_await_rewrite(k, &k->edits_due);
    if (due)
        k->edits_due |= l->now_us >= k->error_until_us;
    rc = object_mergeable_load(own, l->wall_ms, s);
    s->store = store;
    return rc == 0 && k != NULL && !mergeable_is_resolved(s) ? resolve(k, s) : rc;
}

static int await_long_edits(struct large *l, const struct position *pos, const struct object *own)
{
    size_t most = (size_t)LONG_EDITS * large_store(l, pos).leaf_bytes, edit_bytes = 0;
    int rc = own->encoded.len > most ? object_mergeable_trees(own, NULL, &edit_bytes) : 0;

    if (rc != 0 || edit_bytes <= most)
        return rc;
    struct large_key *k = large_activate(l, pos);

    if (k == NULL)
        return -ERR_BUSY;
    return l->now_us >= k->error_until_us ? large_await_rewrite(k, &k->edits_due) : 0;
}

int large_detach(struct large *l, const struct position *pos, struct object *own, struct buf *copy)
{
    struct slice object = own->encoded;
    int rc = await_long_edits(l, pos, own);

    rc = rc != 0 ? rc : buf_append(copy, object.data, object.len);
    return rc != 0 ? rc : object_open(own, buf_slice(copy));
}
