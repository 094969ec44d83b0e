/* Until when an object counts as a key, for DBSIZE. The result depends on no clock, so a store can add it when it writes the object, and
 * subtract it when it replaces the object. Pure. */
#ifndef CLOCKWISE_CORE_OBJECT_OBJECT_LIFETIME_H
#define CLOCKWISE_CORE_OBJECT_OBJECT_LIFETIME_H

#include "base/varint.h"
#include "core/available/object/object.h"

/* Any other lifetime is the key's expiry, which may have passed. */
#define LIFETIME_NONE    UINT64_C(0) /* the key does not exist */
#define LIFETIME_FOREVER UINT64_MAX

static inline uint64_t object_lifetime_of_sibling(uint8_t flags, uint64_t expiry_ms)
{
    if (flags & SIBLING_TOMBSTONE)
        return LIFETIME_NONE;
    return expiry_ms != 0 ? expiry_ms : LIFETIME_FOREVER;
}

/* It joins concurrent mergeable states. */
uint64_t object_lifetime(const struct object *o);

/* The same for a sound encoded object with this key. It uses `scratch` only if the object is unusual. */
uint64_t object_lifetime_peek(struct slice encoded, struct slice key, struct object *scratch);

/* The end of an encoded dot, if its counter has at most eight bytes. Otherwise NULL. It reads 16 bytes. */
static inline const uint8_t *object_lifetime_skip_dot(const uint8_t *dot)
{
    uint64_t last_bytes = ~load_le64(dot + 8) & UINT64_C(0x8080808080808080);

    return last_bytes != 0 ? dot + 9 + (unsigned)__builtin_ctzll(last_bytes) / 8 : NULL;
}

/* Does this sound object have the commonest form of LIFETIME_FOREVER? It has one entry in its vector, no single dot and no request ID,
 * and one sibling without flags or expiry. `context` is the byte after its key. Each SET asks, so it must take few instructions. */
static inline bool object_lifetime_is_plain(const uint8_t *context, const uint8_t *end)
{
    if (end - context < 1 + 16 + 4 || context[0] != 1)
        return false;
    const uint8_t *counts = object_lifetime_skip_dot(context + 1), *time;

    return counts != NULL && load_le32(counts) == 0x00010000 &&
           (time = object_lifetime_skip_dot(counts + 4)) != NULL && time[8] == 0;
}

#endif
