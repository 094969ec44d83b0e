/* What happens to siblings: a write at a vnode, the choice of a winner. Expiry is object_expiry.c, merging
 * object_merge.c, the encoded form object_codec.c. Runs in workers and in the simulator. */
#include "core/available/object/object_codec.h"

#include "base/check.h"
#include "base/err.h"
#include "core/available/object/object_mergeable.h"
#include "core/planted.h"

/* Single dots that a writer is given back. All that it had seen is superseded by its new write, so
 * a dot left out can only show a false sibling where the new write has not arrived yet; without a
 * bound a chain of writes beside a sibling that its writer never looks at would carry every dot of
 * the chain along. */
enum { REPLY_CLOUD = 8 };

/* Is x the newer of two siblings: newest time, then highest dot? A plain delete loses ties, because a SET over the same
 * version may have got the same time. */
static bool newer(const struct sibling *x, const struct sibling *y)
{
    if (x->time != y->time)
        return x->time > y->time;
    if (sibling_is_plain_delete(x) != sibling_is_plain_delete(y))
        return sibling_is_plain_delete(y);
    return dot_compare(x->dot, y->dot) > 0;
}

bool object_newest_plain(const struct object *o, uint64_t now_ms, struct sibling *out,
                         uint32_t *live)
{
    struct sibling s;
    uint32_t count = 0;
    bool found = false;

    for (size_t cursor = 0; object_next(o, &cursor, &s);) {
        bool is_live = sibling_is_live(&s, now_ms);

        count += is_live;
        if (s.flags & SIBLING_MERGEABLE)
            continue;
        if (!is_live && ((s.expiry_ms | s.expiry_time) == 0 || COORD_BUG(EXPIRED_HIDES_NOTHING)))
            continue;
        if (!found || newer(&s, out))
            *out = s;
        found = true;
    }
    if (live != NULL)
        *live = count;
    return found;
}

bool object_winner(const struct object *o, uint64_t now_ms, struct sibling *out, uint32_t *live)
{
    bool found = object_newest_plain(o, now_ms, out, live);

    if (object_is_mergeable(o))
        return object_mergeable_winner(o, now_ms, out);
    out->type = MERGEABLE_STRING;
    return found && sibling_is_live(out, now_ms);
}

/* Up to which n may a writer that has seen `seen` and d be told that it has seen every dot of the
 * vnode, if the holder of `old` knows all of them up to known? To just below the first that is
 * alive and that the writer does not know. */
static uint64_t tellable(const struct object *old, const struct causal *seen, struct dot d,
                         uint64_t vnode, uint64_t known)
{
    struct sibling s;

    /* Who is told of an execution that has yielded would supersede the others, and has not seen them. */
    for (uint32_t i = 0; i < old->id_count; i++) {
        struct dot x = old->ids[i].dot;

        if (old->ids[i].yielded && x.vnode == vnode && x.n <= known && !causal_covers(seen, x))
            known = x.n - 1;
    }
    for (size_t cursor = 0; object_next(old, &cursor, &s);) {
        if (s.dot.vnode < vnode)
            continue;
        if (s.dot.vnode > vnode || s.dot.n > known)
            break;
        if (!dot_equal(s.dot, d) && !causal_covers(seen, s.dot))
            return s.dot.n - 1;
    }
    return known;
}

/* The context for a writer that had seen `seen` and then got dot d. `known` is the context of what
 * the coordinator now has; old is what it had. */
static void make_reply(const struct object *old, const struct causal *seen, struct dot d,
                       const struct causal *known, struct causal *reply)
{
    uint64_t own = causal_seen_up_to(known, d.vnode);

    causal_copy(reply, seen);
    if (d.n > tellable(old, seen, d, d.vnode, own) || causal_raise(reply, d.vnode, d.n) != 0)
        causal_see(reply, d);
    for (uint32_t i = 0; i < reply->cloud_count;) {
        uint64_t vnode = reply->cloud[i].vnode;
        uint64_t up_to = causal_seen_up_to(known, vnode);

        if (up_to != 0)
            causal_fold(reply, vnode, tellable(old, seen, d, vnode, up_to));
        /* What was folded stood at i; what is left of this vnode stands there now. */
        while (i < reply->cloud_count && reply->cloud[i].vnode == vnode)
            i++;
    }
}

/* The newest execution of a request. */
static const struct request_id *find_id(const struct object *o, uint64_t id)
{
    const struct request_id *found = NULL;

    for (uint32_t i = 0; i < o->id_count; i++)
        if (o->ids[i].id == id && (found == NULL || o->ids[i].time > found->time))
            found = &o->ids[i];
    return found;
}

/* Who has seen one execution of a request supersedes the others with it: see merge_ids(). */
static void see_repeated(const struct object *old, struct object_write *w, struct causal *seen)
{
    uint32_t first = 0; /* of those with the same id, which stand together */

    for (uint32_t i = 0; w->seen != NULL && i < old->id_count; i++) {
        const struct request_id *x = &old->ids[i];

        if (x->id != old->ids[first].id)
            first = i;
        for (uint32_t j = first; j < old->id_count && old->ids[j].id == x->id; j++) {
            const struct request_id *y = &old->ids[j];

            if (!y->informed || !causal_covers(w->seen, x->dot) || causal_covers(w->seen, y->dot))
                continue;
            if (w->seen != seen)
                causal_copy(seen, w->seen);
            causal_see(seen, y->dot);
            if (seen->time < y->time)
                seen->time = y->time;
            w->seen = seen;
        }
    }
}

bool object_carried_out(const struct object *o, uint64_t request_id, struct dot *dot)
{
    const struct request_id *known = find_id(o, request_id);

    if (known != NULL)
        *dot = known->dot;
    return known != NULL;
}

/* Add the write's request to a list sorted by id that has room for one more; returns how many are remembered then. It
 * stays because it is the newest: see write_time(). */
static uint32_t remember(const struct object *old, const struct object_write *w,
                         struct request_id *ids)
{
    struct object_dots alive;
    uint32_t at = 0;

    while (at < old->id_count && ids[at].id < w->request_id)
        at++;
    memmove(&ids[at + 1], &ids[at], (old->id_count - at) * sizeof ids[0]);
    ids[at] = (struct request_id){
        .id = w->request_id, .dot = w->dot, .time = w->time, .informed = w->seen != NULL};
    object_dots(old, w->seen != NULL ? w->seen : &old->causal, &alive);
    return object_ids_forget(ids, old->id_count + 1, &alive, w->heir);
}

/* What a write has seen has been superseded, not only its place taken. */
static void note_superseded(const struct object_write *w, struct request_id *ids, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        ids[i].yielded &= w->seen != NULL && !causal_covers(w->seen, ids[i].dot);
}

/* What a writer with this context leaves of the siblings. */
struct kept {
    uint32_t count;
    size_t bytes; /* encoded */
};

static struct kept count_kept(const struct object *old, const struct causal *seen)
{
    struct kept kept = {0, 0};
    struct sibling s;

    if (seen == NULL)
        return kept;
    for (size_t before = 0, after = 0; object_next(old, &after, &s); before = after) {
        if (causal_covers(seen, s.dot))
            continue;
        kept.count++;
        kept.bytes += object_sibling_bytes(old, before, after).len;
    }
    return kept;
}

/* Encode the siblings that stay and the new one, in order. */
static uint8_t *encode_siblings(const struct object *old, const struct object_write *w,
                                uint32_t kept, uint8_t *p)
{
    struct sibling s, new = {.dot = w->dot,
                             .time = w->time,
                             .expiry_ms = w->expiry_ms,
                             .flags = w->tombstone ? SIBLING_TOMBSTONE : 0,
                             .value = w->value};
    bool written = false;

    if (w->mergeable)
        new.flags |= SIBLING_MERGEABLE;
    if (w->plain_delete) {
        new.flags |= SIBLING_EXPIRY_CHANGED;
        new.expiry_time = w->time;
        new.time = old->causal.time < UINT64_MAX ? old->causal.time + 1 : UINT64_MAX;
    }
    for (size_t before = 0, after = 0; kept > 0 && object_next(old, &after, &s); before = after) {
        if (causal_covers(w->seen, s.dot))
            continue;
        if (!written && dot_order(w->dot, s.dot) < 0) {
            p = object_encode_sibling(p, &new);
            written = true;
        }
        struct slice bytes = object_sibling_bytes(old, before, after);

        memcpy(p, bytes.data, bytes.len);
        p += bytes.len;
        kept--;
    }
    return written ? p : object_encode_sibling(p, &new);
}

static bool covers_siblings(const struct causal *context, const struct object *o)
{
    struct sibling s;

    for (size_t cursor = 0; object_next(o, &cursor, &s);)
        if (!causal_covers(context, s.dot))
            return false;
    return true;
}

static void see_siblings(struct causal *context, const struct object *o)
{
    struct sibling s;

    for (size_t cursor = 0; object_next(o, &cursor, &s);)
        causal_see(context, s.dot);
}

void object_cover(struct causal *context, const struct object *a, const struct object *b,
                  struct dot but)
{
    uint32_t siblings = a->sibling_count + (b != a ? b->sibling_count : 0);

    if (context->vector_count < LIMIT_VECTOR ||
        (covers_siblings(context, a) && covers_siblings(context, b)))
        return;
    causal_shed(context, siblings < LIMIT_CLOUD ? LIMIT_CLOUD - siblings : 1, but);
    see_siblings(context, a);
    see_siblings(context, b);
}

/* The context of the coordinator's object after the write. */
static void join_write(const struct object *old, const struct object_write *w,
                       struct causal *result)
{
    causal_copy(result, &old->causal);
    if (w->seen != NULL)
        causal_join(result, w->seen);
    if (causal_raise(result, w->dot.vnode, w->dot.n) != 0) {
        struct causal own;

        causal_clear(&own);
        ASSERT(causal_raise(&own, w->dot.vnode, w->dot.n) == 0);
        causal_join(result, &own);
    }
    causal_see(result, w->dot); /* it may have been the one to go */
    object_cover(result, old, old, w->dot);
}

static bool too_large(struct kept kept, const struct object_write *w)
{
    return w->sibling_bytes != 0 && kept.bytes > w->sibling_bytes;
}

/* Where siblings pile up, a writer counts as having seen those that it could not read. */
static struct kept make_room(const struct object *old, struct object_write *w, struct causal *seen)
{
    struct kept kept = count_kept(old, w->seen);
    struct sibling s;

    if (w->seen == NULL || (kept.count < w->sibling_limit / 2 && !too_large(kept, w)))
        return kept;
    if (w->seen != seen)
        causal_copy(seen, w->seen);
    for (size_t cursor = 0; object_next(old, &cursor, &s);) {
        if (sibling_is_live(&s, w->now_ms))
            continue;
        causal_see(seen, s.dot);
        if (seen->time < s.time)
            seen->time = s.time;
    }
    w->seen = seen;
    return count_kept(old, seen);
}

static int check_write(const struct object *old, const struct object_write *w, struct kept kept)
{
    if (causal_covers(&old->causal, w->dot))
        return -ERR_STALE;
    bool informed = w->seen != NULL && !causal_is_empty(w->seen);
    uint32_t most = informed ? LIMIT_SIBLINGS_SEEN : w->sibling_limit;

    if (kept.count == old->sibling_count && (kept.count >= most || too_large(kept, w)))
        return -ERR_SIBLINGS;
    return kept.count < LIMIT_SIBLINGS_MERGED ? 0 : -ERR_SIBLINGS;
}

static size_t write_sibling_bound(const struct object_write *w)
{
    return OBJECT_SIBLING_MAX + w->value.len;
}

static int put_again(const struct object *old, const struct object_write *w, struct dot first,
                     struct buf *out, struct causal *reply)
{
    int rc = buf_append(out, old->encoded.data, old->encoded.len);
    struct causal nothing;

    if (rc != 0)
        return rc;
    /* A write without a context has seen what was there when it was carried out, which nobody
     * remembers; what has come since then it has not. */
    causal_clear(&nothing);
    if (reply != NULL) {
        make_reply(old, w->seen != NULL ? w->seen : &nothing, first, &old->causal, reply);
        if (reply->time < old->causal.time)
            reply->time = old->causal.time;
    }
    return 1;
}

/* A write is newer than what it supersedes, whatever the clocks say, and also where this vnode does not
 * have that: the context tells. If it were not, one that was carried out twice could supersede what
 * has superseded its first execution, and then count as the older one: see merge_ids(). And one with an id is
 * newer than all whose ids are remembered here: only the newest stay, and where clocks of others are ahead,
 * its own would be forgotten at once and a repetition carried out again. */
static uint64_t write_time(const struct object *old, const struct object_write *w)
{
    uint64_t seen = w->seen != NULL ? w->seen->time : old->causal.time;

    for (uint32_t i = 0; w->request_id != 0 && i < old->id_count; i++)
        if (old->ids[i].time > seen)
            seen = old->ids[i].time;
    return COORD_BUG(STAMPED_BY_CLOCK) || w->time > seen || seen == UINT64_MAX ? w->time : seen + 1;
}

int object_put(const struct object *old, const struct object_write *asked, struct buf *out,
               struct causal *reply)
{
    struct object_write timed = *asked;
    const struct object_write *w = &timed;
    struct causal result, seen;
    struct request_id ids[LIMIT_IDS + 1];
    struct object_front front = {
        .key = old->key, .causal = &result, .ids = ids, .id_count = old->id_count};
    uint8_t *base;

    ASSERT(dot_valid(w->dot) && old->key.len <= LIMIT_KEY && (reply == NULL || reply != w->seen));
    ASSERT(!w->tombstone || w->mergeable || w->value.len == 0);
    ASSERT(!w->plain_delete || (w->tombstone && w->seen == NULL && w->expiry_ms == 0));
    if (w->value.len > (w->mergeable ? LIMIT_MERGEABLE_JOINED : LIMIT_VALUE))
        return -ERR_LIMIT;
    if (w->seen != NULL && causal_highest(w->seen, w->dot.vnode) >= w->dot.n)
        return -ERR_BADCTX;
    struct dot first = w->earlier;

    if (w->request_id != 0 && (object_carried_out(old, w->request_id, &first) ||
                               (dot_valid(first) && causal_covers(&old->causal, first))))
        return put_again(old, w, first, out, reply);
    see_repeated(old, &timed, &seen);
    struct kept kept = make_room(old, &timed, &seen);

    timed.time = write_time(old, w);
    memcpy(ids, old->ids, old->id_count * sizeof ids[0]);
    note_superseded(w, ids, old->id_count);
    if (w->request_id != 0)
        front.id_count = remember(old, w, ids);
    int rc = check_write(old, w, kept);

    if (rc != 0)
        return rc;
    join_write(old, w, &result);
    rc = object_reserve(out, object_bound(&front, kept.bytes + write_sibling_bound(w)), &base);
    if (rc != 0)
        return rc;
    front.sibling_count = kept.count + 1;
    uint8_t *siblings = object_encode_front(base, &front);
    uint8_t *end = encode_siblings(old, w, kept.count, siblings);

    if (kept.count > 0 || w->plain_delete || w->mergeable)
        object_encode_format(base, siblings, end);
    object_encode_finish(base, end);
    buf_filled(out, (size_t)(end - base));
    if (result.time < w->time)
        result.time = w->time;
    if (reply != NULL && w->seen == NULL) {
        causal_copy(reply, &result);
    } else if (reply != NULL) {
        make_reply(old, w->seen, w->dot, &result, reply);
        causal_shed(reply, REPLY_CLOUD, w->dot);
        reply->time = result.time; /* what was folded into it may be as new */
    }
    return 0;
}
