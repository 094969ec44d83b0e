/* Reads a vnode's Merkle leaves, which belong to the flush thread while it has a job. */
#ifndef CLOCKWISE_TESTS_UNIT_KIT_LEAVES_KIT_H
#define CLOCKWISE_TESTS_UNIT_KIT_LEAVES_KIT_H

#include "base/check.h"
#include "base/err.h"
#include "store/engine.h"
#include "store/row/merkle_leaf.h"

#include <unistd.h>

/* *leaves points to 1 << *bits hashes, until the next call. */
static inline int kit_leaves(struct store *s, uint32_t partition, const uint64_t **leaves,
                             uint32_t *bits)
{
    static uint64_t hashes[1u << MERKLE_LEAF_BITS_MAX];
    const struct vnode *v = engine_vnode(s, partition);
    uint64_t root = 0;

    if (v == NULL)
        return -ERR_NOTFOUND;
    while (v->busy || v->wants_split) {
        usleep(100);
        store_turn(s, s->now_us, s->now_ms);
    }
    *leaves = hashes;
    *bits = v->work.meta.leaf_bits;
    for (uint32_t i = 0; i < 1u << *bits; i++) {
        hashes[i] = v->work.leaves[i].hash;
        root += hashes[i];
    }
    ASSERT(root == v->root);
    return 0;
}

#endif
