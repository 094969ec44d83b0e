/* Shows that the tree, the items and the index of a collection agree, in one pass over its rows and without a lookup. Pure.
 *
 * Each item is named twice by its id, and twice by its id and its member's hash. So is each copy in a leaf, and each bucket. One mention adds a keyed hash to a sum, and the
 * other subtracts it (a multiset hash). Whoever has made the rows must not know the key. */
#ifndef CLOCKWISE_CORE_COLLECTION_COLLECTION_AUDIT_H
#define CLOCKWISE_CORE_COLLECTION_COLLECTION_AUDIT_H

#include "core/linearizable/collection/collection.h"

/* All zero at first. Later transactions can go on with it, if the rows stay as they are. */
struct collection_audit {
    uint64_t sum;
    uint64_t rank; /* the next of the tree */
    uint64_t
        suffix_start; /* of the next row's key: 256 times the length of its rest, and its first byte */
    struct hash128 cursor; /* that rest, padded with zeros */
};

enum collection_verdict {
    COLLECTION_UNFINISHED,
    COLLECTION_SOUND,
    COLLECTION_UNPROVEN /* also for trimmed items or pieces, and if new members have index rows or old ones have copies */
};

/* Go on until the transaction has read `most_bytes`. The collection has element rows. */
enum collection_verdict collection_audit_step(struct collection *c, uint64_t key,
                                              uint64_t most_bytes, struct collection_audit *audit);

#endif
