/* From the siblings of an object to one mergeable state, and back. */
#include "core/available/object/object_mergeable.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/available/object/hlc.h"
#include "core/available/object/mergeable_paged.h"
#include "core/available/object/object_codec.h"
#include "core/planted.h"

static bool has_expired(uint64_t expiry_ms, uint64_t now_ms)
{
    return expiry_ms != 0 && expiry_ms <= now_ms;
}

/* An empty state keeps its expiry, even if a DEL or a join stores it later. It must join before the writes that have followed that
 * expiry, or they would expire too. */
static uint64_t join_time(const struct sibling *s)
{
    struct mergeable_head head;

    if (s->flags & SIBLING_MERGEABLE && mergeable_peek(s->value, &head) &&
        head.type == MERGEABLE_NONE && has_expired(head.expiry_ms, hlc_ms(s->time)) &&
        !COORD_BUG(LAPSED_EXPIRY_JOINS_LATE))
        return (head.expiry_ms << 16) - 1;
    return s->time;
}

/* Step to the next sibling in the order of time. Of the plain ones only `plain` counts, if there is one.
 * Start with a sibling that is all zero. */
static bool next_by_time(const struct object *o, const struct sibling *plain, struct sibling *at)
{
    struct sibling s, next = {0};

    for (size_t cursor = 0; object_next(o, &cursor, &s);) {
        bool counts =
            s.flags & SIBLING_MERGEABLE || (plain != NULL && dot_equal(s.dot, plain->dot));

        if (o->sibling_count > 1)
            s.time = join_time(&s);
        if (counts && DOT_IS_NEWER(&s, at) && (next.dot.vnode == 0 || DOT_IS_NEWER(&next, &s)))
            next = s;
    }
    *at = next;
    return next.dot.vnode != 0;
}

/* A plain sibling's value is not used once it has expired, because a replica may have dropped it. */
static struct mergeable_head head_of(const struct sibling *sibling, uint64_t now_ms)
{
    struct mergeable_head head = {0};

    if (sibling->flags & SIBLING_MERGEABLE) {
        mergeable_peek(sibling->value, &head); /* the join reports damage */
    } else if (!(sibling->flags & SIBLING_TOMBSTONE) || sibling->expiry_ms != 0) {
        head.type = sibling_is_live(sibling, now_ms) ? MERGEABLE_STRING : MERGEABLE_NONE;
        head.created = sibling->time;
        head.expiry_time =
            sibling->expiry_time > sibling->time ? sibling->expiry_time : sibling->time;
        head.expiry_ms = sibling->expiry_ms;
    }
    return head;
}

/* Did the key expire before this sibling was written, without its writer having prevented that? The writer
 * then created the key anew, or did not know of the expiry. Its write must not expire with the old ones. */
static bool expired_before(const struct mergeable *s, const struct sibling *sibling,
                           const struct mergeable_head *head)
{
    return has_expired(s->expiry_ms, hlc_ms(head->created)) ||
           (has_expired(s->expiry_ms, hlc_ms(sibling->time)) && head->expiry_time < s->expiry_time);
}

static int load(const struct object *o, const struct sibling *plain, uint64_t now_ms,
                struct mergeable *s)
{
    struct sibling at = {0};
    bool live = false;

    *s = (struct mergeable){0};
    if (object_mergeable_is_paged(o))
        mergeable_begin_paged(s);
    while (s->error == 0 && next_by_time(o, plain, &at)) {
        struct mergeable_head head = head_of(&at, now_ms);

        live |= head.type != MERGEABLE_NONE && !has_expired(head.expiry_ms, now_ms);
        if (head.type != MERGEABLE_NONE && expired_before(s, &at, &head) &&
            !COORD_BUG(EXPIRY_TAKES_LATER_WRITES)) {
            mergeable_expire(s, now_ms);
            s->expiry_time = s->expiry_ms = 0;
        }
        if (at.flags & SIBLING_MERGEABLE) {
            mergeable_join(s, at.value);
        } else {
            mergeable_join_string(s, at.time, head.type != MERGEABLE_NONE ? &at.value : NULL);
            mergeable_join_expiry(s, head.expiry_time, head.expiry_ms);
            s->created = head.created > s->created ? head.created : s->created;
        }
    }
    /* Without a live sibling the store will purge the object, so it must not read as present. */
    if (s->error == 0 && (!live || has_expired(s->expiry_ms, now_ms)))
        mergeable_expire(s, now_ms);
    return s->error;
}

int object_mergeable_load(const struct object *o, uint64_t now_ms, struct mergeable *s)
{
    struct sibling plain;

    return load(o, object_newest_plain(o, now_ms, &plain, NULL) ? &plain : NULL, now_ms, s);
}

int object_mergeable_load_states(const struct object *o, uint64_t now_ms, struct mergeable *s)
{
    return load(o, NULL, now_ms, s);
}

bool object_mergeable_winner(const struct object *o, uint64_t now_ms, struct sibling *out)
{
    struct mergeable_head head;
    struct mergeable s;
    size_t cursor = 0;

    ASSERT(object_next(o, &cursor, out));
    if (o->sibling_count > 1 || !mergeable_peek(out->value, &head)) {
        /* After a failure the key counts as a string, and reading that reports the error. */
        bool failed = object_mergeable_load(o, now_ms, &s) != 0;

        head.type = failed ? MERGEABLE_STRING : s.type;
        head.expiry_ms = failed ? 0 : s.expiry_ms;
        mergeable_free(&s);
    }
    *out = (struct sibling){.dot = out->dot,
                            .time = o->causal.time,
                            .expiry_ms = head.expiry_ms,
                            .flags = SIBLING_MERGEABLE,
                            .type = (uint8_t)head.type};
    return head.type != MERGEABLE_NONE && !has_expired(head.expiry_ms, now_ms);
}

int object_mergeable_trees(const struct object *o, struct buf *roots, size_t *edit_bytes)
{
    struct sibling s;
    int rc = 0;

    *edit_bytes = 0;
    for (size_t cursor = 0, bytes = 0; rc == 0 && object_next(o, &cursor, &s);) {
        if (s.flags & SIBLING_MERGEABLE)
            rc = mergeable_peek_trees(s.value, roots, &bytes);
        *edit_bytes = max_u64(*edit_bytes, bytes);
    }
    return rc;
}

static bool outgrows_inline(const struct mergeable *s, size_t bytes)
{
    return s->paged == NULL && s->type != MERGEABLE_STRING && bytes > mergeable_inline_bytes(s);
}

static int check_size(const struct mergeable *s, size_t bytes)
{
    if (bytes <= LIMIT_MERGEABLE)
        return 0;
    size_t reset_bytes = mergeable_reset_bytes(s);

    if (bytes - reset_bytes > LIMIT_MERGEABLE)
        return -ERR_LIMIT;
    return reset_bytes > LIMIT_MERGEABLE_RESET ? -ERR_AGAIN : 0;
}

int object_mergeable_store(struct mergeable *s, uint64_t horizon_ms, struct buf *out,
                           struct object_write *w)
{
    ASSERT(buf_len(out) == 0 && w->seen == NULL);
    if (s->paged != NULL) {
        mergeable_finish_paged(s, horizon_ms);
        mergeable_drop_own_runs(s);
    }
    mergeable_prune(s, horizon_ms);
    if (s->error != 0)
        return s->error;
    w->mergeable = !s->base_assigned || s->cell_count > 0 || s->actor_count > 0 || s->paged != NULL;
    w->tombstone = s->type == MERGEABLE_NONE;
    w->plain_delete = false;
    w->expiry_ms = w->tombstone ? 0 : s->expiry_ms;
    int rc = w->mergeable ? mergeable_encode(s, out) : buf_append(out, s->base.data, s->base.len);

    if (rc == 0 && s->store != NULL && outgrows_inline(s, buf_len(out))) {
        mergeable_make_paged(s);
        mergeable_finish_paged(s, horizon_ms);
        buf_clear(out);
        rc = mergeable_encode(s, out);
    }
    w->value = buf_slice(out);
    if (rc == 0 && s->store != NULL)
        return w->value.len > LIMIT_MERGEABLE_JOINED ? -ERR_LIMIT : 0;
    return rc == 0 && s->grown ? check_size(s, buf_len(out) - s->base.len) : rc;
}
