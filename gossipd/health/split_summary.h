/* A split of a linearizable database, as operators see it. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_SPLIT_SUMMARY_H
#define CLOCKWISE_GOSSIPD_HEALTH_SPLIT_SUMMARY_H

#include "gossipd/health/admin_health.h"

#define SPLIT_TEXT 320

enum split_state {
    SPLIT_NONE, /* there was none, or it is complete */
    SPLIT_PREPARING,
    SPLIT_COPYING,
    SPLIT_TRIMMING, /* after a doubling, the old shards delete the keys that have moved */
    SPLIT_STOPPED,
    SPLIT_CANCELLED
};

struct split_summary {
    enum split_state state;
    uint32_t shards;
    uint32_t goal; /* 0 unless more shards are to come */
    enum data_split_failure failure;
    uint32_t trimming;     /* shards, in any state */
    uint64_t kept_keys;    /* foreign keys of the other shards, which wait for a replica */
    uint64_t foreign_keys; /* that they still have */

    /* While it copies, of the current doubling. The total is an estimate, and exceeds the bytes that were read. */
    uint32_t copying_to; /* shards */
    uint64_t copied_keys, read_bytes, total_bytes;
    uint32_t percent;
};

void split_summary_make(const struct health *h, uint32_t database, struct split_summary *out);

/* What follows "database 1 ", such as "is being split into 8 shards: copying for 2, 40% done". Not for SPLIT_NONE.
 * Returns `out`. */
const char *split_summary_text(const struct split_summary *s, char out[SPLIT_TEXT]);

/* The member "split" of the JSON object that is open, unless the state is SPLIT_NONE. */
void split_summary_json(const struct split_summary *s, struct json *j);

/* Estimates for one doubling of a shard with this replica. */
struct split_size {
    uint64_t read_bytes;   /* of its rows */
    uint64_t copied_bytes; /* of those that the new shard gets */
    uint64_t file_bytes;   /* that they take there */
};

struct split_size split_summary_size(const struct group_status *replica);

#endif
