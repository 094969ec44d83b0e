/* See object_lifetime.h. */
#include "core/object/object_lifetime.h"

#include "base/number.h"
#include "base/varint.h"
#include "core/object/object_summary.h"

enum { ID_BYTES = 8, TIME_BYTES = 8 };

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

/* Eight bytes must follow the ID. A counter of more bytes ends the fast path: the result is then `end`. */
static inline const uint8_t *skip_dot(const uint8_t *p, const uint8_t *end)
{
    uint64_t last_bytes = ~load_le64(p + ID_BYTES) & UINT64_C(0x8080808080808080);

    return last_bytes != 0 ? p + ID_BYTES + 1 + __builtin_ctzll(last_bytes) / 8 : end;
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

    for (; dots > 0 && end - p > ID_BYTES + 8; dots--)
        p = skip_dot(p, end);
    /* Usually there is no single dot, no request ID, and one sibling. */
    if (end - p < 4 + ID_BYTES + 8 || (load_le32(p) & 0xffffff) != 0x010000)
        return open_lifetime(encoded, scratch);
    const uint8_t *time = skip_dot(p + 4, end);

    if (time == end || varint_load(time + TIME_BYTES, end, &expiry_ms) == NULL)
        return open_lifetime(encoded, scratch);
    return object_lifetime_of_sibling(p[3], expiry_ms);
}

_Static_assert(LIMIT_VECTOR < 0x80, "the vector's count is one byte");
