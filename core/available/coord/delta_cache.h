/* Sends a large mergeable object as a delta against a version that the receiver probably has, its *base*. Pure, but it
 * allocates. Each worker has one cache. It is only advice: the receiver verifies the rebuilt object, and one that lacks the
 * base gets the whole object (coord_delta.h).
 *
 * For each key that has changed lately, the cache keeps:
 *
 *   - the last version sent to each peer, and the last one received from it. Links keep order, so the sender's last
 *     version is at the receiver, whatever concurrent writes have done to its replica.
 *   - the *origin*: the stored version before the present series of changes. The replicas had time to agree on it, so it
 *     is the base of the first delta to a peer.
 *
 * A delta takes the place of an object in a message. Its key is where object_peek_key() expects it.
 *
 *   offset  size  field
 *   0       4     DELTA_FORMAT, which no object has as its format
 *   4       4     length of the object
 *   8       8     checksum of the base
 *   16      ...   varint key length, key bytes, steps (delta.h) */
#ifndef CLOCKWISE_CORE_DELTA_CACHE_H
#define CLOCKWISE_CORE_DELTA_CACHE_H

#include "base/hashmap.h"
#include "core/available/object/object.h"

#define DELTA_LACKS_BASE   (-ERR_BEHIND)
#define DELTA_FORMAT       0x80
#define DELTA_LEAST_BYTES  1024                   /* a smaller object fits into a packet anyway */
#define DELTA_MEMORY_BYTES (16 * LIMIT_MERGEABLE) /* holds the largest state for several peers */

struct delta_conf {
    size_t memory_bytes; /* beyond it, the keys that were used longest ago are evicted */
    size_t
        least_bytes; /* of an object that is worth a delta; 0: even a delta that saves nothing is sent */
    uint64_t seed; /* random */
};

/* All zero is a cache that sends no deltas, but applies them to stored objects. */
struct delta_cache {
    struct delta_conf conf;
    bool enabled; /* it has memory, and all members speak PROTOCOL_DELTAS */
    struct hashmap entries;
    struct delta_entry *oldest, *newest;
    size_t bytes;
    struct buf packed, unpacked;
    uint64_t packed_checksum; /* of the object that `packed` gives */
};

static inline bool delta_cache_is_delta(struct slice bytes)
{
    return bytes.len > 0 && bytes.data[0] == DELTA_FORMAT;
}

/* Does the cache deal with this encoded object? The functions below take no other. A huge one would evict all others. */
static inline bool delta_cache_takes(const struct delta_cache *d, struct slice object)
{
    return object.len > d->conf.least_bytes && object.data[0] == OBJECT_FORMAT_MERGEABLE &&
           d->enabled && object.len <= DELTA_MEMORY_BYTES / 2;
}

/* The vnode is about to replace this object. */
void delta_cache_note_replaced(struct delta_cache *d, struct slice object, uint64_t now_us);
/* An object has been queued for a member, or has come from it, whole or as a delta. */
void delta_cache_note_sent(struct delta_cache *d, uint16_t member, struct slice object,
                           uint64_t now_us);
void delta_cache_note_received(struct delta_cache *d, uint16_t member, struct slice object,
                               uint64_t now_us);

/* What to send to a member: a delta, valid until the next such call or delta_cache_expire(), or the object itself. */
struct slice delta_cache_pack(struct delta_cache *d, uint16_t member, struct slice object);

/* Rebuild an object from a cached base or from `stored`, which may be empty. The result is valid like that of
 * delta_cache_pack(), and the caller must verify its checksum. DELTA_LACKS_BASE: there is no such base. -ERR_FORMAT, -ERR_NOMEM. */
int delta_cache_unpack(struct delta_cache *d, struct slice delta, struct slice stored,
                       struct slice *object);

/* A number from 1 to 2^63 - 1 that stands for the object's key. */
uint64_t delta_cache_key_id(const struct delta_cache *d, struct slice object);
/* The version of that key that was last sent to a member, valid until the cache changes. Empty if it is unknown. */
struct slice delta_cache_last_sent(const struct delta_cache *d, uint64_t key_id, uint16_t member);

/* Free what has not been used for a minute. Returns when to call again, or UINT64_MAX. */
uint64_t delta_cache_expire(struct delta_cache *d, uint64_t now_us);
void delta_cache_free(struct delta_cache *d);

#endif
