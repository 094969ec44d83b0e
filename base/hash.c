/* Hashes. xxhash.h is included only here and in hash_wide.c, so that one build of it serves everyone. */
#define XXH_INLINE_ALL
#include <xxhash.h>

#include "base/hash.h"
#include "base/hash_secret.h"
#include "base/hash_wide.h"

uint64_t hash64(const void *data, size_t len)
{
    return len > XXH3_MIDSIZE_MAX ? hash64_seed(data, len, 0) : XXH3_64bits(data, len);
}

uint64_t hash64_seed(const void *data, size_t len, uint64_t seed)
{
#if HASH_HAS_WIDE
    if (len > XXH3_MIDSIZE_MAX && __builtin_cpu_supports("avx2"))
        return hash_wide_seed(data, len, seed);
#endif
    return XXH3_64bits_withSeed(data, len, seed);
}

void hash_secret(uint64_t seed, uint8_t out[HASH_SECRET_BYTES])
{
    XXH3_generateSecret_fromSeed(out, seed);
}

struct hash128 hash128(const void *data, size_t len)
{
    XXH128_hash_t h = XXH3_128bits(data, len);

    return (struct hash128){.high = h.high64, .low = h.low64};
}

struct hash128 hash128_seed(const void *data, size_t len, uint64_t seed)
{
    XXH128_hash_t h = XXH3_128bits_withSeed(data, len, seed);

    return (struct hash128){.high = h.high64, .low = h.low64};
}

/* [k][b]: the remainder, by polynomial 0x1021, of byte b with k zeros behind it. So eight bytes are looked up side by
 * side, where each would wait for the one before it (slicing-by-8: Kounavis and Berry, 2005). */
static uint16_t crc16_of[8][256];

__attribute__((constructor)) static void fill_crc16(void)
{
    for (unsigned byte = 0; byte < 256; byte++) {
        uint16_t crc = (uint16_t)(byte << 8);

        for (int zeros = 0; zeros < 8; zeros++) {
            for (int bit = 0; bit < 8; bit++)
                crc = (uint16_t)(crc << 1 ^ (crc & 0x8000 ? 0x1021 : 0));
            crc16_of[zeros][byte] = crc;
        }
    }
}

uint16_t hash_crc16(const void *data, size_t len)
{
    const uint8_t *p = data;
    uint16_t crc = 0;

    for (; len >= 8; p += 8, len -= 8)
        crc = crc16_of[7][p[0] ^ crc >> 8] ^ crc16_of[6][p[1] ^ (crc & 0xff)] ^ crc16_of[5][p[2]] ^
              crc16_of[4][p[3]] ^ crc16_of[3][p[4]] ^ crc16_of[2][p[5]] ^ crc16_of[1][p[6]] ^
              crc16_of[0][p[7]];
    for (size_t i = 0; i < len; i++)
        crc = (uint16_t)(crc << 8) ^ crc16_of[0][crc >> 8 ^ p[i]];
    return crc;
}

void hash_crc16_invert(uint16_t crc, uint8_t bytes[2])
{
    /* The division, backwards: the lowest bit tells whether the polynomial was subtracted. */
    for (int i = 0; i < 16; i++)
        crc = (crc & 1) != 0 ? (uint16_t)((crc ^ 0x11021u) >> 1) : crc >> 1;
    bytes[0] = (uint8_t)(crc >> 8);
    bytes[1] = (uint8_t)crc;
}
