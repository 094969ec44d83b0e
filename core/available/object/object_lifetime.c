/* See object_lifetime.h. */
#include "core/available/object/object_lifetime.h"

#include "base/number.h"
#include "core/available/object/object_summary.h"

enum { DOT_READ_BYTES = 16, TIME_BYTES = 8 };

uint64_t object_lifetime(const struct object *o)
{
    uint64_t passed_ms = 0;
    struct sibling s;

    if (o->sibling_count == 1)
        return object_lifetime_of_sibling(o->first.flags, o->first.expiry_ms);
    /* A tombstone with an expiry proves that this time has passed. */
    for (size_t cursor = 0; object_next(o, &cursor, &s);)
        if (s.flags & SIBLING_TOMBSTONE)
            passed_ms = max_u64(passed_ms, s.expiry_ms);
    return object_winner(o, passed_ms, &s, NULL) ? object_lifetime_of_sibling(0, s.expiry_ms)
                                                 : LIFETIME_NONE;
}

static __attribute__((noinline)) uint64_t open_lifetime(struct slice encoded,
                                                        struct object *scratch)
{
    return object_open_unverified(scratch, encoded) == 0 ? object_lifetime(scratch) : LIFETIME_NONE;
}

/* Each write calls this, so it decodes only what it must. */
uint64_t object_lifetime_peek(struct slice encoded, struct slice key, struct object *scratch)
{
    const uint8_t *p = key.data + key.len, *end = encoded.data + encoded.len;
    uint64_t expiry_ms;
    unsigned dots = *p++;

    for (; dots > 0 && p != NULL; dots--)
        p = end - p >= DOT_READ_BYTES ? object_lifetime_skip_dot(p) : NULL;
    /* Usually there is no single dot, no request ID, and one sibling. */
    if (p == NULL || end - p < 4 + DOT_READ_BYTES || (load_le32(p) & 0xffffff) != 0x010000)
        return open_lifetime(encoded, scratch);
    const uint8_t *time = object_lifetime_skip_dot(p + 4);

    if (time == NULL || varint_load(time + TIME_BYTES, end, &expiry_ms) == NULL)
        return open_lifetime(encoded, scratch);
    return object_lifetime_of_sibling(p[3], expiry_ms);
}

static_assert(LIMIT_VECTOR < 0x80, "the vector's count is one byte");
