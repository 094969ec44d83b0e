/* The rows that describe the sorted runs of a file. Integers are little-endian. Pure.
 *
 *   LMDB_RANGES   2*table(1) upper   -> checksum(8) garbage(4) count(1) runs(RUN_ENCODED each, newest first) lower
 *                 2*table+1(1)       -> the same, for the last range of the table
 *                 0xff               -> checksum(8) version(1) seed(8) next_page(8), and for each table the varints
 *                                       complete, runs, bytes, garbage and rows, and the string boundary
 *   LMDB_PAGES    page id (8, big-endian) -> a page of a run (run.h)
 *   LMDB_VALUES   key                -> a value above RUN_VALUE_MAX bytes, or a body (packed_value.h)
 *   LMDB_VALUE_PAGES   page id      -> a value page (packed_value.h)
 *
 *   run   first_page(8), then 4 bytes each of pages, data_pages, root, depth, first_line, lines, prefix_len, low, high, rows
 *         and bytes
 *
 * Version 2 has packed values. Its state ends with the varints next_value_page, saved_in_runs, saved_in_long_values and
 * least_encoding. A range with packed values has 0x80 added to its count, and each run is followed by first_page(8),
 * saved_bytes(6), dictionaries(2), pages(4) and long_values(4).
 *
 * Version 3 is version 2 with a sixth table, LMDB_COLLECTIONS, which is always complete.
 *
 * From version 2 on, the state may end with dictionaries (packed_dictionary.h). Each is id(8), and the varints slot, len, ranges and
 * first_pages. A release without dictionaries refuses such a state.
 *
 * A range holds the keys whose first RUNS_BOUND_MAX bytes are above `lower` and at most `upper`. Its checksum covers both,
 * so a missing range shows. */
#ifndef CLOCKWISE_STORE_RUNS_RUNS_FORMAT_H
#define CLOCKWISE_STORE_RUNS_RUNS_FORMAT_H

#include "store/runs/run_merge.h"

enum {
    RUNS_TABLES = 6,
    RUNS_MIXED_TABLES = 5, /* the first ones, which every file has, and which begin as B-trees */
    RUNS_BOUND_MAX = RUN_KEY_MAX - 1, /* LMDB's keys have no more room beside the table */
    RUN_ENCODED = 52,
    RUNS_VALUES_ENCODED = 24,
    RUNS_DICTIONARIES = 16,
    RUNS_COPIES = 2, /* of a dictionary */
    RUNS_LARGE_ROW = 12,
    RUNS_RANGE_HEAD = 13,
    RUNS_RANGE_ENCODED_MAX =
        RUNS_RANGE_HEAD + RUN_MERGE_MAX * (RUN_ENCODED + RUNS_VALUES_ENCODED) + RUNS_BOUND_MAX,
    RUNS_STATE_ENCODED_MAX = 25 + 4 * VARINT_MAX + RUNS_TABLES * (6 * VARINT_MAX + RUN_KEY_MAX) +
                             RUNS_DICTIONARIES * (11 + 3 * VARINT_MAX),
};

#define RUNS_STATE_KEY slice_of("\xff", 1)

struct runs_table {
    bool complete; /* all keys are in runs, and the boundary is empty */
    uint64_t runs, bytes, garbage;
    uint64_t rows; /* see runs_count() */
    struct run_key boundary;
};

/* How values are written. The numbers are on disk. */
enum runs_encoding {
    RUNS_UNPACKED, /* as in version 1 */
    RUNS_PACKED,
    RUNS_COMPRESSED, /* and packed */
};

struct runs_dictionary {
    uint64_t id; /* as in struct dictionary; 0: the slot is free */
    uint64_t len;
    uint64_t ranges; /* that have a row which needs it */
    uint64_t first_pages[RUNS_COPIES];
};

struct runs_state {
    uint64_t seed;      /* of all hashes */
    uint64_t next_page; /* an id that a range has used is never used again */
    struct runs_table tables[RUNS_TABLES];

    bool is_packed; /* the version is 2 or 3; otherwise the rest is 0 */
    uint64_t next_value_page;
    /* The bytes that compression saves. The first counts replaced rows too. The second is for the values with a long body. */
    uint64_t saved_in_runs, saved_in_long_values;
    uint64_t least_encoding; /* with which a value may have been written */
    struct runs_dictionary dictionaries[RUNS_DICTIONARIES];
};

/* The packed values of one run. Lookups do not need this. */
struct runs_values {
    uint64_t first_page;  /* of its spilled tails */
    uint64_t saved_bytes; /* its part of saved_in_runs */
    uint32_t pages;
    uint32_t long_values;  /* its rows with a long body */
    uint16_t dictionaries; /* a bit for each slot that its rows name */
};

struct runs_range {
    uint64_t checksum; /* it differs in each version of the range */
    uint32_t garbage;  /* an estimate of the bytes of tombstones and of replaced rows */
    uint32_t count;
    struct run runs[RUN_MERGE_MAX];           /* the newest first */
    struct run_key lower, upper;              /* empty in the first and in the last range */
    struct runs_values values[RUN_MERGE_MAX]; /* of each run */
};

/* The part of a key that decides its range. */
static inline struct slice runs_bound_of(struct slice key)
{
    return slice_of(key.data, key.len < RUNS_BOUND_MAX ? key.len : RUNS_BOUND_MAX);
}

/* The first range also contains the empty key. */
bool runs_range_contains(const struct runs_range *r, struct slice key);

/* The least key of the following range. False if there is no such key. */
bool runs_range_following(const struct runs_range *r, struct run_key *out);

uint64_t runs_range_bytes(const struct runs_range *r);

/* The sums over its runs. */
struct runs_values runs_range_values(const struct runs_range *r);

/* The row of a key's range is the first at or after this one. */
void runs_range_search_key(unsigned table, struct slice key, struct run_key *out);
void runs_range_row_key(unsigned table, const struct runs_range *r, struct run_key *out);

/* Encoders return the length. Decoders return 0, -ERR_CORRUPT or -ERR_VERSION. */
size_t runs_range_encode(const struct runs_range *r, uint64_t seed, struct slice row_key,
                         uint8_t out[RUNS_RANGE_ENCODED_MAX]);
int runs_range_decode(struct slice row_key, struct slice value, uint64_t seed,
                      struct runs_range *out);
size_t runs_state_encode(const struct runs_state *s, uint8_t out[RUNS_STATE_ENCODED_MAX]);
int runs_state_decode(struct slice value, struct runs_state *out);

/* The value of a RUN_LARGE row describes the one in LMDB_VALUES. */
void runs_large_describe(struct slice value, uint64_t seed, uint8_t out[RUNS_LARGE_ROW]);
bool runs_large_matches(struct slice description, struct slice value, uint64_t seed);

#endif
