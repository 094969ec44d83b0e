/* Hashes: XXH3 for data and checksums, CRC16 for Redis Cluster slots. Pure. */
#ifndef CLOCKWISE_BASE_HASH_H
#define CLOCKWISE_BASE_HASH_H

#include <stddef.h>
#include <stdint.h>

struct hash128 {
    uint64_t high, low;
};

static inline bool hash128_equal(struct hash128 a, struct hash128 b)
{
    return a.high == b.high && a.low == b.low;
}

static inline bool hash128_is_below(struct hash128 a, struct hash128 b)
{
    return a.high != b.high ? a.high < b.high : a.low < b.low;
}

uint64_t hash64(const void *data, size_t len);
uint64_t hash64_seed(const void *data, size_t len, uint64_t seed);
struct hash128 hash128(const void *data, size_t len);
struct hash128 hash128_seed(const void *data, size_t len, uint64_t seed);

/* CRC16-CCITT (XMODEM), as the Redis Cluster specification demands for key slots. */
uint16_t hash_crc16(const void *data, size_t len);

/* The two bytes of which that is the sum. */
void hash_crc16_invert(uint16_t crc, uint8_t bytes[2]);

#endif
