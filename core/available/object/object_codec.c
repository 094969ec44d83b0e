/* The encoded form of an object: written, verified, walked. Runs in workers, antientropyd, tools
 * and the simulator. Nothing else knows the layout in object.h. */
#include "core/available/object/object_codec.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "core/available/object/object_summary.h"

/* In the time of a request id; no time is as late as that. */
#define YIELDED  ((uint64_t)1 << 63)
#define INFORMED ((uint64_t)1 << 62)

size_t object_bound(const struct object_front *front, size_t sibling_bytes)
{
    return OBJECT_HEAD + 3 * OBJECT_COUNT_MAX + front->key.len + causal_bound(front->causal) +
           (size_t)front->id_count * OBJECT_ID_MAX + sibling_bytes;
}

static uint64_t checksum(const uint8_t *base, size_t len)
{
    return hash64_seed(base + OBJECT_HEAD, len - OBJECT_HEAD, load_le64(base));
}

int object_reserve(struct buf *out, size_t bound, uint8_t **base)
{
    if (bound > LIMIT_OBJECT)
        return -ERR_LIMIT;
    *base = buf_reserve(out, bound);
    if (*base != NULL)
        return 0;
    return out->limit != 0 && bound > out->limit - buf_len(out) ? -ERR_LIMIT : -ERR_NOMEM;
}

uint8_t *object_encode_front(uint8_t *base, const struct object_front *front)
{
    uint8_t *p = base;

    *p++ = OBJECT_FORMAT;
    *p++ = OBJECT_TYPE_SIBLINGS;
    *p++ = 0;
    *p++ = 0;
    p = base + OBJECT_HEAD;
    p = varint_store(p, front->key.len);
    slice_copy(p, front->key);
    p = causal_encode(front->causal, p + front->key.len);
    p = varint_store(p, front->id_count);
    for (uint32_t i = 0; i < front->id_count; i++) {
        p = store_le64(p, front->ids[i].id);
        p = store_le64(p, front->ids[i].dot.vnode);
        p = varint_store(p, front->ids[i].dot.n);
        p = store_le64(p, front->ids[i].time | (front->ids[i].yielded ? YIELDED : 0) |
                              (front->ids[i].informed ? INFORMED : 0));
    }
    return varint_store(p, front->sibling_count);
}

uint8_t *object_encode_sibling(uint8_t *p, const struct sibling *s)
{
    *p++ = s->flags;
    p = store_le64(p, s->dot.vnode);
    p = varint_store(p, s->dot.n);
    p = store_le64(p, s->time);
    p = varint_store(p, s->expiry_ms);
    if ((s->flags & SIBLING_EXPIRY_CHANGED) != 0)
        p = store_le64(p, s->expiry_time);
    p = varint_store(p, s->value.len);
    return slice_copy(p, s->value);
}

void object_encode_length(uint8_t *base, const uint8_t *end)
{
    size_t len = (size_t)(end - base);

    ASSERT(len > OBJECT_HEAD && len <= LIMIT_OBJECT);
    store_le32(base + 4, (uint32_t)len);
}

void object_encode_finish(uint8_t *base, const uint8_t *end)
{
    object_encode_length(base, end);
    store_le64(base + OBJECT_CHECKSUM_AT, checksum(base, (size_t)(end - base)));
}

/* Read one sibling from [p, end); returns one past it, or NULL if a bound is broken. */
static const uint8_t *decode_sibling(struct sibling *s, const uint8_t *p, const uint8_t *end)
{
    uint64_t len;

    if (end - p < 1 + 8)
        return NULL;
    s->flags = p[0];
    s->type = 0;
    s->dot.vnode = load_le64(p + 1);
    p = varint_load(p + 9, end, &s->dot.n);
    if (p == NULL || end - p < 8)
        return NULL;
    s->time = load_le64(p);
    p = varint_load(p + 8, end, &s->expiry_ms);
    if (p == NULL)
        return NULL;
    s->expiry_time = 0;
    if ((s->flags & SIBLING_EXPIRY_CHANGED) != 0) {
        if (end - p < 8)
            return NULL;
        s->expiry_time = load_le64(p);
        p += 8;
    }
    p = varint_load(p, end, &len);
    if (p == NULL || len > (s->flags & SIBLING_MERGEABLE ? LIMIT_MERGEABLE_JOINED : LIMIT_VALUE) ||
        len > (size_t)(end - p))
        return NULL;
    s->value = slice_of(p, len);
    return p + len;
}

/* `flags` are those of all siblings together. */
static uint8_t format_for(uint8_t flags)
{
    return flags & SIBLING_MERGEABLE        ? OBJECT_FORMAT_MERGEABLE
           : flags & SIBLING_EXPIRY_CHANGED ? OBJECT_FORMAT_EXPIRY_CHANGED
                                            : OBJECT_FORMAT;
}

void object_encode_format(uint8_t *base, const uint8_t *siblings, const uint8_t *end)
{
    struct sibling s;
    uint8_t flags = 0;

    while (siblings != end) {
        siblings = decode_sibling(&s, siblings, end);
        ASSERT(siblings != NULL);
        flags |= s.flags;
    }
    base[0] = format_for(flags);
}

bool object_has_sibling(const struct object *o, struct dot dot)
{
    struct sibling s;

    for (size_t cursor = 0; object_next(o, &cursor, &s);)
        if (dot_equal(s.dot, dot))
            return true;
    return false;
}

static bool sibling_valid(const struct sibling *s)
{
    if (s->flags & SIBLING_MERGEABLE)
        return dot_valid(s->dot) && (s->flags & ~(SIBLING_TOMBSTONE | SIBLING_MERGEABLE)) == 0;
    return dot_valid(s->dot) && (s->flags & ~(SIBLING_TOMBSTONE | SIBLING_EXPIRY_CHANGED)) == 0 &&
           ((s->flags & SIBLING_TOMBSTONE) == 0 || s->value.len == 0);
}

static const uint8_t *decode_key(struct slice *key, const uint8_t *p, const uint8_t *end)
{
    p = varint_load_string(p, end, key);
    return p != NULL && key->len <= LIMIT_KEY ? p : NULL;
}

static const uint8_t *decode_ids(struct object *o, const uint8_t *p, const uint8_t *end)
{
    uint64_t count;

    p = varint_load(p, end, &count);
    if (p == NULL || count > LIMIT_IDS)
        return NULL;
    o->id_count = (uint32_t)count;
    for (uint32_t i = 0; i < o->id_count; i++) {
        struct request_id *r = &o->ids[i];

        if (end - p < 16)
            return NULL;
        r->id = load_le64(p);
        r->dot.vnode = load_le64(p + 8);
        p = varint_load(p + 16, end, &r->dot.n);
        if (p == NULL || end - p < 8)
            return NULL;
        r->time = load_le64(p) & ~(YIELDED | INFORMED);
        r->yielded = (load_le64(p) & YIELDED) != 0;
        r->informed = (load_le64(p) & INFORMED) != 0;
        p += 8;
        if (r->time > o->causal.time)
            o->causal.time = r->time;
        if (r->id == 0 || !dot_valid(r->dot) ||
            (i > 0 &&
             (r[-1].id > r->id || (r[-1].id == r->id && dot_order(r[-1].dot, r->dot) >= 0))))
            return NULL;
    }
    return p;
}

/* Verify that siblings fill the rest, in order, and note the newest one's time: what the object covers
 * besides them was superseded by them, and is older. Or it was one execution of a request of which they have seen
 * another; that has been noted with the ids. */
static bool check_siblings(struct object *o, const uint8_t *p, const uint8_t *end)
{
    struct dot last = {0, 0};
    uint8_t flags = 0;

    for (uint32_t i = 0; i < o->sibling_count; i++) {
        struct sibling other, *s = i == 0 ? &o->first : &other;

        p = decode_sibling(s, p, end);
        if (p == NULL || !sibling_valid(s) || dot_order(last, s->dot) >= 0)
            return false;
        if (i == 0)
            o->first_end = (size_t)(p - o->encoded.data);
        last = s->dot;
        flags |= s->flags;
        if (s->time > o->causal.time)
            o->causal.time = s->time;
    }
    return p == end && o->encoded.data[0] == format_for(flags);
}

static bool decode(struct object *o)
{
    const uint8_t *base = o->encoded.data;
    const uint8_t *end = base + o->encoded.len;
    const uint8_t *p = decode_key(&o->key, base + OBJECT_HEAD, end);
    uint64_t count;

    if (p == NULL)
        return false;
    o->causal_at = (size_t)(p - base);
    p = causal_decode(&o->causal, p, end);
    if (p == NULL)
        return false;
    o->ids_at = (size_t)(p - base);
    p = decode_ids(o, p, end);
    if (p == NULL)
        return false;
    p = varint_load(p, end, &count);
    if (p == NULL || count > LIMIT_SIBLINGS_MERGED)
        return false;
    o->siblings_at = (size_t)(p - base);
    o->sibling_count = (uint32_t)count;
    return check_siblings(o, p, end);
}

/* With one copy, the compiler still inlines all the decoding into it. */
static __attribute__((noinline)) int open_as(struct object *o, struct slice encoded, uint8_t type,
                                             bool verifies)
{
    const uint8_t *base = encoded.data;

    if (encoded.len <= OBJECT_HEAD || encoded.len > LIMIT_OBJECT ||
        load_le32(base + 4) != encoded.len ||
        (verifies && load_le64(base + OBJECT_CHECKSUM_AT) != checksum(base, encoded.len)))
        return -ERR_CORRUPT;
    if (base[0] < OBJECT_FORMAT || base[0] > OBJECT_FORMAT_MERGEABLE || base[1] != type ||
        base[2] != 0 || base[3] != 0)
        return -ERR_VERSION;
    o->encoded = encoded;
    return decode(o) ? 0 : -ERR_CORRUPT;
}

int object_open(struct object *o, struct slice encoded)
{
    return open_as(o, encoded, OBJECT_TYPE_SIBLINGS, true);
}

int object_open_unverified(struct object *o, struct slice encoded)
{
    return open_as(o, encoded, OBJECT_TYPE_SIBLINGS, false);
}

int object_summary_open(struct object *o, struct slice encoded)
{
    return open_as(o, encoded, OBJECT_TYPE_SUMMARY, true);
}

void object_empty(struct object *o, struct slice key)
{
    o->encoded = slice_of(NULL, 0);
    o->key = key;
    causal_clear(&o->causal);
    o->id_count = 0;
    o->sibling_count = 0;
    o->causal_at = o->ids_at = o->siblings_at = 0;
}

bool object_cut(struct slice *bytes, struct slice *object)
{
    uint32_t len = bytes->len <= OBJECT_HEAD ? 0 : load_le32(bytes->data + 4);

    if (len <= OBJECT_HEAD || len > bytes->len || len > LIMIT_OBJECT)
        return false;
    *object = slice_of(bytes->data, len);
    *bytes = slice_of(bytes->data + len, bytes->len - len);
    return true;
}

int object_peek_key(struct slice encoded, struct slice *key)
{
    if (encoded.len <= OBJECT_HEAD)
        return -ERR_CORRUPT;
    if (decode_key(key, encoded.data + OBJECT_HEAD, encoded.data + encoded.len) == NULL)
        return -ERR_CORRUPT;
    return 0;
}

bool object_next(const struct object *o, size_t *cursor, struct sibling *out)
{
    size_t at = *cursor == 0 ? o->siblings_at : *cursor;

    if (at == o->encoded.len)
        return false;
    if (at == o->siblings_at) {
        *out = o->first;
        *cursor = o->first_end;
        return true;
    }
    ASSERT(at > o->siblings_at && at < o->encoded.len);
    const uint8_t *base = o->encoded.data;
    const uint8_t *p = decode_sibling(out, base + at, base + o->encoded.len);

    INVARIANT(p != NULL); /* object_open() has seen every sibling */
    *cursor = (size_t)(p - base);
    return true;
}

struct slice object_sibling_bytes(const struct object *o, size_t before, size_t after)
{
    size_t at = before == 0 ? o->siblings_at : before;

    ASSERT(at < after && after <= o->encoded.len);
    return slice_of(o->encoded.data + at, after - at);
}

struct slice object_remove(const struct object *o, struct dot dot, uint8_t *bytes)
{
    uint8_t count[10];
    size_t from, to = o->siblings_at;
    struct sibling s;

    do {
        from = to;
        ASSERT(object_next(o, &to, &s));
    } while (!dot_equal(s.dot, dot));
    size_t count_at = o->siblings_at - (size_t)(varint_store(count, o->sibling_count) - count);
    uint8_t *p = varint_store(bytes + count_at, o->sibling_count - 1);
    const uint8_t *siblings = p;

    memmove(p, bytes + o->siblings_at, from - o->siblings_at);
    p += from - o->siblings_at;
    memmove(p, bytes + to, o->encoded.len - to);
    p += o->encoded.len - to;
    object_encode_format(bytes, siblings, p);
    object_encode_finish(bytes, p);
    return slice_of(bytes, (size_t)(p - bytes));
}

uint64_t object_digest(const struct object *o)
{
    if (o->encoded.len == 0)
        return 0;
    uint64_t digest = hash64(o->encoded.data + o->causal_at, o->ids_at - o->causal_at);
    struct sibling s;

    for (size_t cursor = 0; object_next(o, &cursor, &s);) {
        uint8_t dot[16];

        store_le64(store_le64(dot, s.dot.vnode), s.dot.n);
        digest = hash64_seed(dot, sizeof dot, digest);
        if ((s.flags & SIBLING_EXPIRY_CHANGED) != 0) {
            uint8_t change[16];

            store_le64(store_le64(change, s.expiry_time), s.expiry_ms);
            digest = hash64_seed(change, sizeof change, digest);
        }
    }
    return digest;
}
