/* Merkle leaves of a vnode: what one object contributes and which leaf covers a position. A leaf is
 * the sum modulo 2^64 of its objects' contributions, so that replacing an object is one subtraction
 * and one addition, in any order. Pure. */
#ifndef CLOCKWISE_STORE_MERKLE_LEAF_H
#define CLOCKWISE_STORE_MERKLE_LEAF_H

#include "core/ring/position.h"

#define MERKLE_LEAF_BITS_MIN   6 /* of vnodes that older builds have made */
#define MERKLE_LEAF_BITS_FIRST 8
#define MERKLE_LEAF_BITS_MAX   20
#define MERKLE_LEAF_KEYS       12 /* keys of a leaf after a split, on average */

/* The contribution of an object with this digest (object_digest) at this position. Never the same
 * for two versions of a key except by chance of 2^-64. */
uint64_t merkle_leaf_mix(const struct position *pos, uint64_t digest);

/* The leaf that covers a position: the leaf_bits bits below the top q_bits. */
uint32_t merkle_leaf_index(const struct position *pos, unsigned q_bits, unsigned leaf_bits);

/* Leaf bits for so many keys, given what they are now: only ever more. Exchanges ask for the nodes of each fourth depth
 * (core/available/antientropy/exchange.h). Leaves that lie between two of them would be of no use below the upper one: all of its rows would
 * be read instead. */
unsigned merkle_leaf_bits(uint64_t keys, unsigned now);

/* A leaf also says where its live rows are, so that a key scan can skip tombstones. `live` is the sum of their
 * merkle_leaf_live_row(). Its low half counts them. Its high half has a 2-bit counter for each of the leaf's 16 equal spans.
 * These may overflow. They then add up to less than the count, until enough rows have been subtracted again. */
struct merkle_leaf {
    uint64_t hash, live;
};

#define MERKLE_LEAF_SPAN_BITS 4

uint64_t merkle_leaf_live_row(const struct position *pos, unsigned q_bits, unsigned leaf_bits);

static inline uint32_t merkle_leaf_live_count(struct merkle_leaf leaf)
{
    return (uint32_t)leaf.live;
}

/* A bit for each span that may have a live row. */
uint16_t merkle_leaf_live_spans(struct merkle_leaf leaf);

/* A stored leaf is hash(8), check(8), and then live(8) unless that is 0. Decoding returns false if it is damaged. */
#define MERKLE_LEAF_WORDS 3
struct slice merkle_leaf_encode(uint32_t index, struct merkle_leaf leaf,
                                uint64_t room[MERKLE_LEAF_WORDS]);
bool merkle_leaf_decode(uint32_t index, struct slice row, struct merkle_leaf *out);

/* First position of a leaf of a partition. */
struct position merkle_leaf_start(uint32_t partition, unsigned q_bits, uint32_t index,
                                  unsigned leaf_bits);

#endif
