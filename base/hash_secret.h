/* For bitflip.c, which computes parts of a hash itself. */
#ifndef CLOCKWISE_BASE_HASH_SECRET_H
#define CLOCKWISE_BASE_HASH_SECRET_H

#include <stdint.h>

#define HASH_SECRET_BYTES 192

/* The secret that XXH3 derives from a seed. */
void hash_secret(uint64_t seed, uint8_t out[HASH_SECRET_BYTES]);

#endif
