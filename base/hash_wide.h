/* For hash.c. */
#ifndef CLOCKWISE_BASE_HASH_WIDE_H
#define CLOCKWISE_BASE_HASH_WIDE_H

#include <stddef.h>
#include <stdint.h>

/* Clang cannot change the target of a header's intrinsics. */
#if defined(__x86_64__) && !defined(__clang__)
#define HASH_HAS_WIDE 1
#else
#define HASH_HAS_WIDE 0
#endif

/* As hash64_seed(). The CPU must have AVX2. */
uint64_t hash_wide_seed(const void *data, size_t len, uint64_t seed);

#endif
