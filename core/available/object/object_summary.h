/* A summary is an object (object.h) without its values and request IDs. A mergeable state keeps its head. So object_digest()
 * and object_winner() give the same digest, existence, type and expiry as for the object, at any time. Pure.
 *
 * Its type byte is 2, which object_open() rejects. So no replica can store or merge a summary in place of its object. */
#ifndef CLOCKWISE_CORE_OBJECT_OBJECT_SUMMARY_H
#define CLOCKWISE_CORE_OBJECT_OBJECT_SUMMARY_H

#include "core/available/object/object.h"

enum { OBJECT_TYPE_SUMMARY = 2, OBJECT_SUMMARY_MAX = 1280 };

/* Returns the length, or 0 if the object has no summary: it would be too long, or only a join of concurrent mergeable states
 * gives the type. */
size_t object_summary_encode(const struct object *o, uint8_t out[OBJECT_SUMMARY_MAX]);

/* As object_open(). */
int object_summary_open(struct object *o, struct slice encoded);

/* As object_open() and object_unpack(), but they ignore the checksum. They serve to summarize an object whose value is omitted. */
int object_open_unverified(struct object *o, struct slice encoded);
int object_unpack_unverified(struct object *o, struct slice packed, uint8_t *room);

/* It verifies nothing. */
static inline bool object_is_summary(struct slice encoded)
{
    return encoded.len > 1 && encoded.data[1] == OBJECT_TYPE_SUMMARY;
}

/* Open a summary or a whole object. */
static inline int object_summary_open_either(struct object *o, struct slice encoded)
{
    int err = object_open(o, encoded);

    return err != 0 && object_is_summary(encoded) ? object_summary_open(o, encoded) : err;
}

#endif
