/* If the name has a hash tag, that is the key's. Otherwise its slot is the CRC of all its bytes, which is linear: replacing
 * the last digits flips the same bits of the slot, whatever precedes them. */
#include "tools/move/copy/same_shard.h"

#include "base/check.h"
#include "core/limits.h"
#include "core/ring/position.h"

#define ZEROS "0000"

/* The bits of the slot that decide the shard. */
static unsigned top_bits(struct slice name)
{
    return position_slot_of_key(name) / (LIMIT_SLOTS / LIMIT_SHARDS);
}

/* The digits that flip these bits when they replace ZEROS. */
static const char *digits_for(unsigned flipped)
{
    static char table[LIMIT_SHARDS][SAME_SHARD_BYTES];
    static bool filled;

    for (unsigned n = 0; !filled && n < 1u << 3 * SAME_SHARD_BYTES; n++) {
        char octal[SAME_SHARD_BYTES];

        for (unsigned i = 0; i < sizeof octal; i++)
            octal[i] = (char)('0' + (n >> 3 * i & 7));
        memcpy(table[top_bits(slice_of(octal, sizeof octal)) ^ top_bits(slice_str(ZEROS))], octal,
               sizeof octal);
    }
    filled = true;
    return table[flipped];
}

struct slice same_shard_name(char *name, size_t len, struct slice key)
{
    struct slice whole = slice_of(name, len + SAME_SHARD_BYTES);

    memset(name + len, '0', SAME_SHARD_BYTES);
    memcpy(name + len, digits_for(top_bits(whole) ^ top_bits(key)), SAME_SHARD_BYTES);
    ASSERT(top_bits(whole) == top_bits(key));
    return whole;
}
