/* Corrects one flipped bit by trying each. Pure.
 *
 * For n bits and a checksum of c bits, the chance of taking other damage for one flipped bit is n / 2^c. */
#ifndef CLOCKWISE_BASE_BITFLIP_H
#define CLOCKWISE_BASE_BITFLIP_H

#include "base/slice.h"

/* Flip each bit in turn, and keep the first flip after which `is_sound` holds. After false the bytes are unchanged. */
bool bitflip_correct(uint8_t *bytes, size_t len, bool (*is_sound)(void *arg), void *arg);

/* The search is quadratic, and takes a few seconds at this length. */
#define BITFLIP_HASHED_MAX ((size_t)5 << 18)

/* Is `checksum` the little-endian hash64_seed() of the bytes, if need be after correcting a bit in either? */
bool bitflip_correct_hashed(uint8_t *bytes, size_t len, uint64_t seed, uint8_t checksum[8]);

/* Do they differ in at most one bit? */
bool bitflip_is_near(struct slice a, struct slice b);

#endif
