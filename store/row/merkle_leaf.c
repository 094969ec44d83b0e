/* Merkle leaves of a vnode. See merkle_leaf.h. Pure. */
#include "store/row/merkle_leaf.h"

#include "base/check.h"
#include "base/hash.h"
#include "core/available/antientropy/exchange.h"

uint64_t merkle_leaf_mix(const struct position *pos, uint64_t digest)
{
    return hash64_seed(pos->b, sizeof pos->b, digest);
}

uint32_t merkle_leaf_index(const struct position *pos, unsigned q_bits, unsigned leaf_bits)
{
    ASSERT(leaf_bits > 0 && q_bits + leaf_bits <= 64);
    return (uint32_t)(position_high(pos) << q_bits >> (64 - leaf_bits));
}

unsigned merkle_leaf_bits(uint64_t keys, unsigned now)
{
    unsigned next = now - now % EXCHANGE_FAN + EXCHANGE_FAN;

    for (; next <= MERKLE_LEAF_BITS_MAX && keys > (uint64_t)MERKLE_LEAF_KEYS << next;
         next += EXCHANGE_FAN)
        now = next;
    return now;
}

enum { SPANS = 1 << MERKLE_LEAF_SPAN_BITS, SPAN_COUNTERS_AT = 32 };

uint64_t merkle_leaf_live_row(const struct position *pos, unsigned q_bits, unsigned leaf_bits)
{
    uint32_t span = merkle_leaf_index(pos, q_bits, leaf_bits + MERKLE_LEAF_SPAN_BITS) % SPANS;

    return 1 + (UINT64_C(1) << (SPAN_COUNTERS_AT + 2 * span));
}

uint16_t merkle_leaf_live_spans(struct merkle_leaf leaf)
{
    uint32_t counters = (uint32_t)(leaf.live >> SPAN_COUNTERS_AT), sum = 0, spans = 0;

    for (unsigned span = 0; counters != 0; span++, counters >>= 2) {
        sum += counters & 3;
        spans |= (uint32_t)((counters & 3) != 0) << span;
    }
    return sum == merkle_leaf_live_count(leaf) ? (uint16_t)spans : UINT16_MAX;
}

struct slice merkle_leaf_encode(uint32_t index, struct merkle_leaf leaf,
                                uint64_t room[MERKLE_LEAF_WORDS])
{
    size_t len = leaf.live != 0 ? sizeof leaf : sizeof leaf.hash;

    room[0] = leaf.hash;
    room[1] = hash64_seed(&leaf, len, index + 1);
    room[2] = leaf.live;
    return slice_of(room, len + sizeof *room);
}

bool merkle_leaf_decode(uint32_t index, struct slice row, struct merkle_leaf *out)
{
    uint64_t words[MERKLE_LEAF_WORDS] = {0};

    if (row.len == 0 || row.len > sizeof words)
        return false;
    memcpy(words, row.data, row.len);
    *out = (struct merkle_leaf){words[0], words[2]};
    return slice_equal(row, merkle_leaf_encode(index, *out, words));
}

struct position merkle_leaf_start(uint32_t partition, unsigned q_bits, uint32_t index,
                                  unsigned leaf_bits)
{
    uint64_t high = (uint64_t)index << (64 - leaf_bits) >> q_bits;

    if (q_bits > 0)
        high |= (uint64_t)partition << (64 - q_bits);
    return position_from_high(high, 0);
}
