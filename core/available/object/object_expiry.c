/* The expiry of siblings: changing it, and dropping values that have expired. Neither makes a new version. Runs in
 * workers and in the simulator. */
#include "core/available/object/object_codec.h"

#include "base/check.h"
#include "base/varint.h"
#include "core/planted.h"

/* A copy of an object in which only the siblings' contents change. */
struct rewrite {
    uint8_t *base, *siblings, *end;
};

static int rewrite_begin(const struct object *o, size_t growth, struct buf *out, struct rewrite *r)
{
    int rc = object_reserve(out, o->encoded.len + growth, &r->base);

    if (rc != 0)
        return rc;
    memcpy(r->base, o->encoded.data, o->siblings_at);
    r->siblings = r->end = r->base + o->siblings_at;
    return 0;
}

static void rewrite_finish(const struct rewrite *r, struct buf *out)
{
    object_encode_format(r->base, r->siblings, r->end);
    object_encode_finish(r->base, r->end);
    buf_filled(out, (size_t)(r->end - r->base));
}

int object_replace_value(const struct object *o, struct dot dot, struct slice value,
                         struct buf *out)
{
    struct rewrite r;
    struct sibling s;
    int rc = rewrite_begin(o, VARINT_MAX + value.len, out, &r);

    if (rc != 0)
        return rc;
    for (size_t cursor = 0; object_next(o, &cursor, &s);) {
        if (dot_equal(s.dot, dot))
            s.value = value;
        r.end = object_encode_sibling(r.end, &s);
    }
    rewrite_finish(&r, out);
    return 0;
}

bool object_has_value(const struct object *o)
{
    struct sibling s;

    for (size_t cursor = 0; object_next(o, &cursor, &s);)
        if ((s.flags & SIBLING_TOMBSTONE) == 0 || s.expiry_ms != 0)
            return true;
    return false;
}

uint64_t object_next_expiry(const struct object *o)
{
    struct sibling s;
    uint64_t earliest = 0;

    for (size_t cursor = 0; object_next(o, &cursor, &s);)
        if ((s.flags & SIBLING_TOMBSTONE) == 0 && s.expiry_ms != 0 &&
            (earliest == 0 || s.expiry_ms < earliest))
            earliest = s.expiry_ms;
    return earliest;
}

int object_drop_expired(const struct object *o, uint64_t now_ms, struct buf *out)
{
    uint64_t next = object_next_expiry(o);
    struct rewrite r;
    struct sibling s;

    if (next == 0 || next > now_ms)
        return 0;
    int rc = rewrite_begin(o, 0, out, &r);

    if (rc != 0)
        return rc;
    for (size_t cursor = 0; object_next(o, &cursor, &s);) {
        if ((s.flags & SIBLING_TOMBSTONE) == 0 && !sibling_is_live(&s, now_ms)) {
            /* A changed expiry is part of the digest. */
            if (COORD_BUG(DROP_FORGETS_EXPIRY) && (s.flags & SIBLING_EXPIRY_CHANGED) == 0)
                s.expiry_ms = 0;
            s.flags |= SIBLING_TOMBSTONE;
            /* A concurrent sibling needs to know what a mergeable state has seen. */
            if ((s.flags & SIBLING_MERGEABLE) == 0)
                s.value = slice_of(NULL, 0);
        }
        r.end = object_encode_sibling(r.end, &s);
    }
    rewrite_finish(&r, out);
    return 1;
}

int object_set_expiry(const struct object *o, uint64_t expiry_ms, uint64_t time, uint64_t now_ms,
                      struct buf *out)
{
    struct rewrite r;
    struct sibling s;

    ASSERT(o->sibling_count > 0 && time != 0);
    int rc = rewrite_begin(o, (size_t)o->sibling_count * OBJECT_SIBLING_MAX, out, &r);

    if (rc != 0)
        return rc;
    for (size_t cursor = 0; object_next(o, &cursor, &s);) {
        if (sibling_is_live(&s, now_ms)) {
            s.flags |= SIBLING_EXPIRY_CHANGED;
            s.expiry_ms = expiry_ms;
            if (s.expiry_time < UINT64_MAX)
                s.expiry_time = time > s.expiry_time ? time : s.expiry_time + 1;
        }
        r.end = object_encode_sibling(r.end, &s);
    }
    rewrite_finish(&r, out);
    return 0;
}
