/* The encoded form of an object, for the files object_*.c alone: everyone else uses object.h. */
#ifndef CLOCKWISE_CORE_OBJECT_CODEC_H
#define CLOCKWISE_CORE_OBJECT_CODEC_H

#include "core/available/object/object.h"

enum {
    OBJECT_FORMAT = 1,
    OBJECT_FORMAT_EXPIRY_CHANGED = 2,
    OBJECT_TYPE_SIBLINGS = 1,
    OBJECT_HEAD = 16, /* bytes before the checksummed part */
    OBJECT_CHECKSUM_AT = 8,
    OBJECT_COUNT_MAX = 4,                             /* bytes of a count or of a key's length */
    OBJECT_ID_MAX = 8 + 8 + 10 + 8,                   /* bytes of one remembered request */
    OBJECT_SIBLING_MAX = 1 + 8 + 10 + 8 + 10 + 8 + 10 /* bytes of one sibling before its value */
};

/* All that precedes the siblings. */
struct object_front {
    struct slice key;
    const struct causal *causal;
    const struct request_id *ids; /* sorted by id */
    uint32_t id_count;
    uint32_t sibling_count;
};

/* Upper bound of an encoded object whose encoded siblings together have sibling_bytes. */
size_t object_bound(const struct object_front *front, size_t sibling_bytes);

/* Room for an object of at most `bound` bytes at the end of out. 0, -ERR_LIMIT (LIMIT_OBJECT or
 * out's limit) or -ERR_NOMEM. */
int object_reserve(struct buf *out, size_t bound, uint8_t **base);

/* Write everything before the siblings at `base`, where object_bound() bytes are free; returns
 * where the first sibling goes. */
uint8_t *object_encode_front(uint8_t *base, const struct object_front *front);

uint8_t *object_encode_sibling(uint8_t *p, const struct sibling *s);

/* Set the format version at `base` to what the encoded siblings in [siblings, end) need. Call it before
 * object_encode_finish() whenever a sibling may have SIBLING_EXPIRY_CHANGED or SIBLING_MERGEABLE. */
void object_encode_format(uint8_t *base, const uint8_t *siblings, const uint8_t *end);

static inline bool object_has_later_format(const struct object *o)
{
    return o->encoded.len > 0 && o->encoded.data[0] != OBJECT_FORMAT;
}

/* The newest plain sibling that object_winner() considers, live or not. `live` as there. */
bool object_newest_plain(const struct object *o, uint64_t now_ms, struct sibling *out,
                         uint32_t *live);

/* Note the length of an object that lies in [base, end). */
void object_encode_length(uint8_t *base, const uint8_t *end);
/* Complete an object that lies in [base, end): length and checksum. */
void object_encode_finish(uint8_t *base, const uint8_t *end);

/* The encoded bytes of the sibling that object_next() found between two values of its cursor. */
struct slice object_sibling_bytes(const struct object *o, size_t before, size_t after);

/* See to it that a context which has been joined from those of a and b covers their siblings: where the vector
 * was full it may have let go of them, and nobody could supersede a sibling that no context covers. What it
 * forgets for that is not `but`. a and b may be one. */
void object_cover(struct causal *context, const struct object *a, const struct object *b,
                  struct dot but);

/* Dots of siblings, in dot_order(). */
struct object_dots {
    uint32_t count;
    struct dot dot[LIMIT_SIBLINGS_MERGED];
};

/* Those of an object, but for what a context (or NULL) covers. */
void object_dots(const struct object *o, const struct causal *but, struct object_dots *out);

/* Shorten a list sorted by id to what an object with these siblings remembers (struct request_id); returns how many are
 * left. The heir (or NULL) hears of those that go. */
uint32_t object_ids_forget(struct request_id *ids, uint32_t count, const struct object_dots *alive,
                           const struct request_heir *heir);

#endif
