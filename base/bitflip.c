/* Finds a flipped bit. See bitflip.h. */
#include "base/bitflip.h"

#include "base/hash.h"
#include "base/hash_secret.h"
#include "base/varint.h"

#include <stdlib.h>

bool bitflip_correct(uint8_t *bytes, size_t len, bool (*is_sound)(void *arg), void *arg)
{
    for (size_t bit = 0; bit < 8 * len; bit++) {
        bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
        if (is_sound(arg))
            return true;
        bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
    }
    return false;
}

bool bitflip_is_near(struct slice a, struct slice b)
{
    int bits = a.len == b.len ? 0 : 2;

    for (size_t i = 0; i < a.len && bits < 2; i++)
        bits += __builtin_popcount(a.data[i] ^ b.data[i]);
    return bits < 2;
}

/* Hashing a megabyte once for each of its bits would take minutes. But by its specification, XXH3 adds each block of a long
 * input to eight lanes, and then scrambles each lane alone. A word reaches only two lanes. So with the sums of all blocks at
 * hand, a trial costs two scrambles for each later block. The library confirms the result. */

#define LANES  ((size_t)8)
#define STRIPE (8 * LANES)
#define BLOCK  (16 * STRIPE)

/* Offsets in the secret. */
enum { SCRAMBLE_KEYS = 128, LAST_STRIPE_KEYS = 121, MERGE_KEYS = 11 };

static const uint64_t first_lanes[LANES] = {
    0xc2b2ae3d,         0x9e3779b185ebca87, 0xc2b2ae3d27d4eb4f, 0x165667b19e3779f9,
    0x85ebca77c2b2ae63, 0x85ebca77,         0x27d4eb2f165667c5, 0x9e3779b1};

struct block {
    uint64_t sum[LANES];
    uint64_t lanes[LANES]; /* with the sum, before the scramble */
};

struct search {
    uint8_t *bytes;
    size_t len;
    uint64_t seed;
    const uint8_t *checksum;
    uint8_t secret[HASH_SECRET_BYTES];
    struct block *blocks, *last;
    uint64_t merged;
};

static bool matches(void *arg)
{
    const struct search *s = arg;

    return hash64_seed(s->bytes, s->len, s->seed) == load_le64(s->checksum);
}

static inline uint64_t multiply_halves(uint64_t x)
{
    return (x & UINT32_MAX) * (x >> 32);
}

static inline uint64_t scramble(uint64_t lane, uint64_t key)
{
    return (lane ^ lane >> 47 ^ key) * 0x9e3779b1;
}

static uint64_t key_of(const struct search *s, size_t keys, size_t lane)
{
    return load_le64(s->secret + keys + 8 * lane);
}

static uint64_t merge_pair(const struct search *s, size_t lane, uint64_t own, uint64_t other)
{
    __uint128_t product = (__uint128_t)(own ^ key_of(s, MERGE_KEYS, lane)) *
                          (other ^ key_of(s, MERGE_KEYS, lane ^ 1));

    return (uint64_t)product ^ (uint64_t)(product >> 64);
}

static uint64_t avalanche(uint64_t x)
{
    x = (x ^ x >> 37) * 0x165667919e3779f9;
    return x ^ x >> 32;
}

static void add_stripe(const struct search *s, size_t at, size_t keys, struct block *to)
{
    for (size_t lane = 0; lane < LANES; lane++) {
        uint64_t word = load_le64(s->bytes + at + 8 * lane);

        to->sum[lane] += multiply_halves(word ^ key_of(s, keys, lane));
        to->sum[lane ^ 1] += word;
    }
}

static void sum_blocks(struct search *s)
{
    for (size_t at = 0; at + STRIPE < s->len; at += STRIPE)
        add_stripe(s, at, at % BLOCK / STRIPE * 8, &s->blocks[at / BLOCK]);
    add_stripe(s, s->len - STRIPE, LAST_STRIPE_KEYS, s->last);
    for (struct block *b = s->blocks; b <= s->last; b++)
        for (size_t i = 0; i < LANES; i++)
            b->lanes[i] = b->sum[i] + (b == s->blocks
                                           ? first_lanes[i]
                                           : scramble(b[-1].lanes[i], key_of(s, SCRAMBLE_KEYS, i)));
    s->merged = s->len * first_lanes[1];
    for (size_t i = 0; i < LANES; i += 2)
        s->merged += merge_pair(s, i, s->last->lanes[i], s->last->lanes[i + 1]);
}

/* Carry 64 versions of a lane from this block to the end. They are independent, so the CPU overlaps them. */
static void finish_lane(const struct search *s, const struct block *b, size_t lane,
                        uint64_t trials[64])
{
    uint64_t key = key_of(s, SCRAMBLE_KEYS, lane);

    while (b++ < s->last)
        for (uint64_t bit = 0, sum = b->sum[lane]; bit < 64; bit++)
            trials[bit] = scramble(trials[bit], key) + sum;
}

static bool word_has_flip(const struct search *s, size_t at)
{
    const struct block *b = &s->blocks[at / BLOCK];
    size_t lane = at % STRIPE / 8;
    uint64_t word = load_le64(s->bytes + at), key = key_of(s, at % BLOCK / STRIPE * 8, lane),
             own[64], other[64];
    uint64_t rest = s->merged - merge_pair(s, lane, s->last->lanes[lane], s->last->lanes[lane ^ 1]);

    for (size_t bit = 0; bit < 64; bit++) {
        uint64_t flipped = word ^ UINT64_C(1) << bit;

        own[bit] = b->lanes[lane] - multiply_halves(word ^ key) + multiply_halves(flipped ^ key);
        other[bit] = b->lanes[lane ^ 1] - word + flipped;
    }
    finish_lane(s, b, lane, own);
    finish_lane(s, b, lane ^ 1, other);
    for (size_t bit = 0; bit < 64; bit++)
        if (avalanche(rest + merge_pair(s, lane, own[bit], other[bit])) == load_le64(s->checksum))
            return true;
    return false;
}

bool bitflip_correct_hashed(uint8_t *bytes, size_t len, uint64_t seed, uint8_t checksum[8])
{
    struct search s = {.bytes = bytes, .len = len, .seed = seed, .checksum = checksum};
    /* A short input has another algorithm, and the last stripe of a long one overlaps the stripe before it. */
    size_t tail = len <= BLOCK ? 0 : (len - STRIPE) / 8 * 8;
    bool found = matches(&s) || bitflip_correct(checksum, 8, matches, &s);

    if (found || len > BITFLIP_HASHED_MAX)
        return found;
    found = bitflip_correct(bytes + tail, len - tail, matches, &s);
    if (found || tail == 0 || (s.blocks = calloc(len / BLOCK + 1, sizeof *s.blocks)) == NULL)
        return found;
    s.last = &s.blocks[(len - 1) / BLOCK];
    hash_secret(seed, s.secret);
    sum_blocks(&s);
    for (size_t end = tail; !found && end > 0; end -= 8)
        found = word_has_flip(&s, end - 8) && bitflip_correct(bytes + end - 8, 8, matches, &s);
    free(s.blocks);
    return found;
}
