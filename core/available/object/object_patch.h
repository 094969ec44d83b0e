/* A patch (mergeable_paged.h) as an object of its own, for a replica that lacks the pages of a large collection. Pure, but it
 * allocates.
 *
 * It is a tombstone under a key like that of an idempotency record (receipt.h), so it is hidden, handed off, repaired and
 * purged like one. The key names the first write of the pending edits, so a later patch replaces those that it includes.
 * Its mergeable state has no type. The base of that state is the *content*: an object with the collection's key, whose
 * only sibling has the patch, and the dot and the time of the write. */
#ifndef CLOCKWISE_CORE_OBJECT_OBJECT_PATCH_H
#define CLOCKWISE_CORE_OBJECT_OBJECT_PATCH_H

#include "core/available/object/receipt.h"

/* A fallback that lacks the pages of a collection keeps a *marker*, so that it never reports the key as absent. The
 * marker is a receipt with this ID. */
#define RECEIPT_MARKER_ID UINT64_C(0xfe72656b72616dfe)

/* Append the patch for a sibling whose state is paged. It may fail with MERGEABLE_HAS_NO_PATCH. */
int object_patch_encode(struct slice key, const struct sibling *sibling, struct buf *out);

static inline bool object_is_patch(const struct object *o)
{
    struct position pos;
    uint64_t id;

    return o->key.len == RECEIPT_KEY && object_is_mergeable(o) &&
           receipt_parse_key(o->key, &pos, &id);
}

/* *content borrows from the patch. */
int object_patch_open(const struct object *patch, struct object *content);

/* Does the content count as deleted and purged at a replica that has `own`? The rule is that of any late write (horizon.h). */
bool object_patch_is_dead(const struct object *own, const struct object *content,
                          uint64_t horizon_ms);

#endif
