/* The beam search that claim_walk.c and claim_tally.c share. It goes round the ring and keeps the cheapest ways to have
 * reached each partition. Two ways are the same if their last n - 1 owners and their states are. Pure. */
#ifndef CLOCKWISE_CORE_CLAIM_BEAM_H
#define CLOCKWISE_CORE_CLAIM_BEAM_H

#include "core/ring/claim_impl.h"

enum {
    CLAIM_WAYS = 256,   /* the widest beam */
    CLAIM_BRANCHES = 8, /* owners tried after each way */
    CLAIM_BUCKETS = 4096,
    CLAIM_DIFFER =
        4 /* partitions that a way of claim_tally.c may have given to others than the table */
};

struct claim_way {
    uint64_t recent; /* the last n - 1 owners, a byte for each, the last one lowest */
    union {
        uint64_t state; /* starts at 0, like `count` */
        struct {
            uint8_t more[CLAIM_DIFFER], fewer[CLAIM_DIFFER]; /* members, sorted; 0 beyond `count` */
        };
    };
    uint8_t count;
    uint8_t from; /* the way at the partition before */
    int32_t cost;
};

struct claim_beam {
    const struct claim_table *t;
    uint32_t width;                /* ways kept at a partition: a power of two */
    uint32_t buckets, bucket_bits; /* ways are ranked by cost >> bucket_bits, up to `buckets` */
    /* Offer the continuations of `ways` to partition p. `ahead` are owners that stay and are less than n ahead. */
    void (*advance)(void *arg, uint32_t p, const bool *ahead);
    void *arg;

    uint32_t work; /* ways offered in all laps */
    uint32_t way_count, next_count;
    struct claim_way ways[CLAIM_WAYS], next[CLAIM_WAYS * CLAIM_BRANCHES];
    uint16_t slots[2 * CLAIM_WAYS * CLAIM_BRANCHES]; /* hash table of indexes in `next` */
    uint8_t from[LIMIT_PARTITIONS][CLAIM_WAYS], owner[LIMIT_PARTITIONS][CLAIM_WAYS];
};

/* Continue ways[from] with member m, unless a cheaper way led to the same. `way` is a copy with the new state and cost. */
void claim_beam_offer(struct claim_beam *b, uint32_t from, uint16_t m, struct claim_way way);

/* Walk once round the ring from partition `start`, and let the table be the cheapest way. Unless `whole`, the n - 1
 * owners before the start stay, so that the ends meet. */
void claim_beam_lap(struct claim_beam *b, uint32_t start, bool whole, uint16_t *table);

#endif
