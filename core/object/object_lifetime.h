/* Until when an object counts as a key, for DBSIZE. The result depends on no clock, so a store can add it when it writes the object, and
 * subtract it when it replaces the object. Pure. */
#ifndef CLOCKWISE_CORE_OBJECT_OBJECT_LIFETIME_H
#define CLOCKWISE_CORE_OBJECT_OBJECT_LIFETIME_H

#include "core/object/object.h"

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

#endif
