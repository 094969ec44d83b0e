/* HyperLogLog in the string format of Redis, with its hash function and its estimator. Pure.
 *
 *   header   "HYLL", encoding(1), 3 unused bytes, cached count(8, little-endian; the top bit means stale)
 *   dense    encoding 0: 16,384 registers of 6 bits, least significant bit first
 *   sparse   encoding 1: runs of equal registers
 *              00nnnnnn            n + 1 zeros
 *              01nnnnnn nnnnnnnn   n + 1 zeros
 *              1vvvvvnn            n + 1 registers of the value v + 1
 *
 * The same additions in the same order give the same bytes as in Redis 7.0 with the same settings. The
 * estimator is from Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches". */
#ifndef CLOCKWISE_CORE_HYPERLOGLOG_HYPERLOGLOG_H
#define CLOCKWISE_CORE_HYPERLOGLOG_HYPERLOGLOG_H

#include "base/slice.h"

#define HYPERLOGLOG_REGISTERS 16384u
#define HYPERLOGLOG_HEADER    16u
#define HYPERLOGLOG_QUAD      3u /* bytes of four dense registers */
#define HYPERLOGLOG_DENSE     (HYPERLOGLOG_HEADER + HYPERLOGLOG_REGISTERS * 6 / 8)

/* No valid string is longer. */
#define HYPERLOGLOG_MAX (HYPERLOGLOG_HEADER + 2 * HYPERLOGLOG_REGISTERS)

struct hyperloglog {
    size_t len;
    size_t sparse_max; /* set by the owner: it becomes dense instead of growing beyond this */
    uint8_t bytes[HYPERLOGLOG_MAX];
    uint8_t sparse_registers[HYPERLOGLOG_REGISTERS]; /* the runs, decoded */
};

struct hyperloglog_run {
    uint32_t count;
    uint8_t value;
    uint8_t size; /* bytes */
};

/* Make an empty, sparse one. */
void hyperloglog_init(struct hyperloglog *h);

/* These three need only `len` and the header in `bytes`. */
bool hyperloglog_has_header(const struct hyperloglog *h);
bool hyperloglog_is_dense(const struct hyperloglog *h);
bool hyperloglog_cached_count(const struct hyperloglog *h, uint64_t *count);

/* Check all of `bytes`, which may be garbage after the header. The functions below need this to succeed. */
bool hyperloglog_decode(struct hyperloglog *h);

/* The run at this offset of a sparse string. */
struct hyperloglog_run hyperloglog_run_at(const struct hyperloglog *h, size_t offset);

uint8_t hyperloglog_get(const struct hyperloglog *h, uint32_t index);

/* Each returns whether a register has changed. The caller then marks the cached count as stale. */
bool hyperloglog_add(struct hyperloglog *h, struct slice element);
bool hyperloglog_raise(struct hyperloglog *h, uint32_t index, uint8_t value);

/* In a dense string, hyperloglog_add() needs only the header, and HYPERLOGLOG_QUAD bytes at this offset. */
size_t hyperloglog_quad_of(struct slice element);

void hyperloglog_make_dense(struct hyperloglog *h);
void hyperloglog_assign_dense(struct hyperloglog *h,
                              const uint8_t registers[HYPERLOGLOG_REGISTERS]);
void hyperloglog_mark_stale(struct hyperloglog *h);
void hyperloglog_cache_count(struct hyperloglog *h, uint64_t count);

/* Raise each of `registers` to at least the value in h. */
void hyperloglog_merge_into(const struct hyperloglog *h, uint8_t registers[HYPERLOGLOG_REGISTERS]);

uint64_t hyperloglog_estimate(const uint8_t registers[HYPERLOGLOG_REGISTERS]);

/* Check the encodings against each other, and the estimate against known counts. It takes some
 * milliseconds. Returns NULL, or what is wrong. */
const char *hyperloglog_self_test(void);

#endif
