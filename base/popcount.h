/* Counts the bits that are set. Pure. */
#ifndef CLOCKWISE_BASE_POPCOUNT_H
#define CLOCKWISE_BASE_POPCOUNT_H

#include <stddef.h>
#include <stdint.h>

size_t popcount_bytes(const uint8_t *bytes, size_t len);

#endif
