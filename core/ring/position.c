/* Where a key lies on the ring. */
#include "core/ring/position.h"

#include "base/hash.h"
#include "base/varint.h"
#include "core/limits.h"

struct slice position_tag_of_key(struct slice key)
{
    const uint8_t *open = key.len == 0 ? NULL : memchr(key.data, '{', key.len);

    if (open != NULL) {
        const uint8_t *tag = open + 1;
        const uint8_t *close = memchr(tag, '}', (size_t)(key.data + key.len - tag));

        if (close != NULL && close > tag)
            return slice_of(tag, (size_t)(close - tag));
    }
    return key;
}

uint16_t position_slot_of_key(struct slice key)
{
    struct slice tag = position_tag_of_key(key);

    return hash_crc16(tag.data, tag.len) % LIMIT_SLOTS;
}

struct position position_of(struct slice key)
{
    struct hash128 h = hash128(key.data, key.len);
    uint64_t high = ((uint64_t)position_slot_of_key(key) << 50) | (h.high & ((1ull << 50) - 1));
    struct position p;

    store_le64(p.b, __builtin_bswap64(high)); /* big-endian, so that bytes sort as numbers do */
    store_le64(p.b + 8, __builtin_bswap64(h.low));
    return p;
}
