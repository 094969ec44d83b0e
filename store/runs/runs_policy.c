/* When runs are merged and ranges are split. See runs_policy.h. */
#include "store/runs/runs_policy.h"

#include "base/hash.h"
#include "base/number.h"

#include <math.h>

enum {
    RANGE_MIN = 128 << 10,
    RANGE_MAX = 8 << 20,
    RANGE_FACTOR = 128, /* times the square root of the table's bytes */
    MERGE_RANGES = 6,   /* the largest range, one range of changes, and the unused ends of pages */

    /* In percent, from least to most. */
    SPLIT_LEAST = 200, /* of a new range's size, at which a range is split */
    SPLIT_MOST = 350,
    GARBAGE_LEAST = 20, /* of a range, at which all its runs are merged */
    GARBAGE_MOST = 36,
    GARBAGE_SHORT = 6,
    TIER_LEAST = 200, /* of a run, which the newer runs must reach before they are merged with it */
    TIER_MOST = 400,

    SMALL_RUN = 512 << 10,
    FLUSHES_FEW = 8, /* that would fill a range */
    FLUSHES_MANY = 64,

    LONG_ROW = 512,
    LONG_ROWS_SHARE = 16,
};

/* Only runs pack their values, and a node has hundreds of files. So long rows move as soon as they outweigh the fixed pages of runs. */
bool runs_policy_converts(uint64_t rows, uint64_t bytes, uint64_t limit)
{
    return bytes > (bytes >= rows * LONG_ROW ? limit / LONG_ROWS_SHARE : limit);
}

/* Each range costs a flush at least a page, so there must be few. Each is merged at once, so they must be small. */
uint64_t runs_policy_range_bytes(uint64_t table_bytes)
{
    return clamp_u64((uint64_t)sqrt((double)table_bytes) * RANGE_FACTOR, RANGE_MIN, RANGE_MAX);
}

uint64_t runs_policy_merge_bytes(uint64_t table_bytes)
{
    return MERGE_RANGES * runs_policy_range_bytes(table_bytes);
}

/* Hashed keys fill all ranges at the same pace. With equal thresholds, one flush would have to merge them all. */
static uint64_t draw_percent(const struct run *r, uint64_t least, uint64_t most)
{
    return least +
           hash64_seed(&r->first_page, sizeof r->first_page, r->bytes + least) % (most - least + 1);
}

bool runs_policy_reclaims(uint64_t garbage, uint64_t bytes)
{
    return garbage > 0 && 100 * garbage >= bytes * GARBAGE_SHORT;
}

static bool needs_full_merge(const struct runs_range *range, uint64_t new_bytes, uint64_t garbage,
                             uint64_t table_bytes, enum runs_space space)
{
    const struct run *oldest = &range->runs[range->count - 1];
    uint64_t bytes = runs_range_bytes(range) + new_bytes;
    uint64_t range_bytes = runs_policy_range_bytes(table_bytes);

    if (space == RUNS_SPACE_NONE)
        return bytes <= garbage + new_bytes;
    return new_bytes >= range_bytes ||
           100 * bytes >= range_bytes * draw_percent(oldest, SPLIT_LEAST, SPLIT_MOST) ||
           100 * garbage >= bytes * draw_percent(oldest, GARBAGE_LEAST, GARBAGE_MOST) ||
           (space == RUNS_SPACE_SHORT && runs_policy_reclaims(garbage, bytes));
}

/* Lookups need a page of each run's filter in memory, however small the run is. So small runs are merged up to eight times
 * sooner, while the flushes are so large that each row is written only a few times in any case. */
static uint64_t tier_percent(const struct run *r, uint64_t flushes)
{
    uint64_t percent = draw_percent(r, TIER_LEAST, TIER_MOST);

    return r->bytes < SMALL_RUN
               ? percent * clamp_u64(flushes, FLUSHES_FEW, FLUSHES_MANY) / FLUSHES_MANY
               : percent;
}

uint32_t runs_policy_merged(const struct runs_range *range, uint64_t new_bytes, uint64_t garbage,
                            uint64_t table_bytes, enum runs_space space)
{
    uint32_t merged = range->count == RUN_MERGE_MAX;
    uint64_t newer = new_bytes, flushes = runs_range_bytes(range) / max_u64(new_bytes, 1);

    if (range->count == 0 || needs_full_merge(range, new_bytes, garbage, table_bytes, space))
        return range->count;
    /* Size-tiered merging: each time that a row is written again, its run grows by a factor. */
    for (uint32_t i = 0; i < range->count; i++) {
        const struct run *r = &range->runs[i];

        if (newer + r->bytes <= RUN_PAGE ||
            (space != RUNS_SPACE_NONE && 100 * newer >= r->bytes * tier_percent(r, flushes)))
            merged = i + 1;
        newer += r->bytes;
    }
    return merged;
}
