/* Chooses the dictionary with which a stream of values is compressed. It does no I/O.
 *
 * It takes samples at equal distances. A trial then compresses some of them with each candidate, and with a dictionary that it builds
 * from the others. The trials become rarer, until the values shrink less than they used to. */
#ifndef CLOCKWISE_STORE_RUNS_PACKED_TRAINER_H
#define CLOCKWISE_STORE_RUNS_PACKED_TRAINER_H

#include "base/compress.h"

enum {
    PACKED_TRAINER_VALUE_MAX =
        8 << 10, /* a longer value gains little, and compresses more slowly */
    PACKED_SAMPLE_MIN = 128,
    PACKED_SAMPLE_SETS = 3,
    PACKED_SAMPLE_SET_BYTES = 20 << 10,
};

/* About 80 KiB. The members before `lens` are zero at first. */
struct packed_trainer {
    uint64_t id; /* of the chosen dictionary; 0: none */
    size_t len;
    bool has_chosen, is_due;
    unsigned trials;        /* since the values last changed */
    uint64_t skipped_bytes; /* that pass before the next sample */
    uint64_t plain_bytes, stored_bytes, usual_stored_bytes;
    unsigned counts[PACKED_SAMPLE_SETS];
    size_t used[PACKED_SAMPLE_SETS];

    size_t lens[PACKED_SAMPLE_SETS][PACKED_SAMPLE_SET_BYTES / PACKED_SAMPLE_MIN];
    uint8_t samples[PACKED_SAMPLE_SETS][PACKED_SAMPLE_SET_BYTES];
    uint8_t chosen[DICTIONARY_MAX];
};

void packed_trainer_reset(struct packed_trainer *t);

/* Valid until the next choice. */
static inline struct dictionary packed_trainer_dictionary(const struct packed_trainer *t)
{
    return (struct dictionary){t->id, slice_of(t->chosen, t->len)};
}

/* Choose a copy of this dictionary, or none. */
void packed_trainer_use(struct packed_trainer *t, struct dictionary d);

/* Offer the bytes of a value that are to be compressed, and report what has become of them. */
void packed_trainer_sample(struct packed_trainer *t, struct slice bytes);
void packed_trainer_count(struct packed_trainer *t, size_t plain_len, size_t stored_len);

struct packed_candidates {
    const struct dictionary *stored; /* these take no more space */
    size_t stored_count;
    bool allows_new;
    struct dictionary preferred; /* among the new ones */
};

/* Run the trial that `is_due`. It takes about a millisecond, and a fifth of one for each candidate. */
void packed_trainer_choose(struct packed_trainer *t, const struct packed_candidates *candidates);

#endif
