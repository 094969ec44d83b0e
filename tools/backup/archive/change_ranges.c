/* Turns reports of changes into ranges to read. See change_ranges.h. */
#include "tools/backup/archive/change_ranges.h"

#include "base/err.h"
#include "base/number.h"
#include "store/row/merkle_leaf.h"

enum {
    CURSOR_ENTRY = 8 + CHANGE_REPORT_CURSOR, /* a source, and its cursor */
    RANGES_MAX = 1 << 18,
    SCAN_RANGES_MIN = 64,
    ROWS_PER_LOOKUP = 3, /* a scan reads so many for the cost of one lookup */
    SEEN_SLOTS = 1 << 13,
    EVERYTHING = 1, /* a result: read the whole partition */
};

struct selection {
    const struct key_index *index;
    uint32_t partition;
    unsigned q_bits;
    struct buf *ranges;
    uint64_t *sums; /* of the index, in 2^sum_bits ranges; NULL until a report needs them */
    unsigned sum_bits;
    uint16_t seen[SEEN_SLOTS]; /* by bits of a position: the index of a range that may be it */
};

struct slice change_ranges_cursor(const struct key_index *x, uint32_t partition, uint64_t source)
{
    struct slice rest = buf_slice(&x->partitions[partition].cursors);

    for (struct slice entry; slice_take(&rest, CURSOR_ENTRY, &entry);)
        if (load_le64(entry.data) == source)
            return slice_of(entry.data + 8, CHANGE_REPORT_CURSOR);
    return slice_str("");
}

static int keep_cursor(struct buf *cursors, const struct key_scan_report *report)
{
    uint8_t entry[CURSOR_ENTRY];

    if (report->bytes.len < CHANGE_REPORT_HEADER)
        return -ERR_FORMAT;
    memcpy(store_le64(entry, report->source), report->bytes.data + 1, CHANGE_REPORT_CURSOR);
    return buf_append(cursors, entry, sizeof entry);
}

static int add_range(struct selection *s, struct position_range range)
{
    return buf_len(s->ranges) / sizeof range < RANGES_MAX
               ? buf_append(s->ranges, &range, sizeof range)
               : EVERYTHING;
}

/* One of the partition's 2^bits equal ranges. */
static struct position_range range_of(const struct selection *s, uint32_t index, unsigned bits)
{
    unsigned low_bits = 64 - s->q_bits - bits;
    uint64_t first = ((uint64_t)s->partition << bits | index) << low_bits;

    return (struct position_range){
        position_from_high(first, 0),
        position_from_high(first + (UINT64_C(1) << low_bits) - 1, UINT8_MAX)};
}

/* All replicas report the same writes. Most repetitions end here, which shortens the sort. */
static int add_position(struct selection *s, struct position at)
{
    struct position_range range = {at, at};
    uint16_t *seen = &s->seen[load_be64(at.b + 8) % SEEN_SLOTS];
    size_t count = buf_len(s->ranges) / sizeof range;

    if (*seen < count &&
        memcmp(buf_head(s->ranges) + *seen * sizeof range, &range, sizeof range) == 0)
        return 0;
    *seen = (uint16_t)count;
    return add_range(s, range);
}

static int add_positions(struct selection *s, struct slice body)
{
    struct position at;
    int rc = body.len % POSITION_BYTES == 0 ? 0 : -ERR_FORMAT;

    for (struct slice bytes; rc == 0 && slice_take(&body, POSITION_BYTES, &bytes);) {
        memcpy(at.b, bytes.data, POSITION_BYTES);
        rc = position_partition(&at, s->q_bits) == s->partition ? add_position(s, at) : -ERR_FORMAT;
    }
    return rc;
}

static int add_expired(void *selection, const struct index_entry *entry)
{
    return add_positions(selection, entry->name);
}

static int add_to_sum(void *arg, const struct index_entry *entry)
{
    struct selection *s = arg;
    struct indexed_key key = key_index_decode(entry);

    s->sums[merkle_leaf_index(&key.position, s->q_bits, s->sum_bits)] +=
        merkle_leaf_mix(&key.position, key.digest);
    return 0;
}

static int compute_sums(struct selection *s, unsigned bits)
{
    if (s->sums != NULL && s->sum_bits == bits)
        return 0;
    free(s->sums);
    s->sums = calloc((size_t)1 << bits, sizeof *s->sums);
    s->sum_bits = bits;
    return s->sums != NULL ? key_index_visit(s->index, s->partition, 0, add_to_sum, s) : -ERR_NOMEM;
}

static int add_differences(struct selection *s, struct slice body, bool has_all_keys)
{
    unsigned bits = 1;

    while (bits < CHANGE_REPORT_SUM_BITS && sizeof(uint64_t) << bits != body.len)
        bits++;
    int rc = sizeof(uint64_t) << bits == body.len ? 0 : -ERR_FORMAT;

    for (uint32_t i = 0; rc == 0 && i < 1u << bits; i++) {
        uint64_t sum = load_le64(body.data + sizeof sum * i);

        /* Only at an in-sync primary does an empty range mean that its keys were deleted and purged. */
        if (sum == 0 && !has_all_keys)
            continue;
        if (sum == CHANGE_REPORT_DIRTY || ((rc = compute_sums(s, bits)) == 0 && sum != s->sums[i]))
            rc = add_range(s, range_of(s, i, bits));
    }
    return rc;
}

static int add_report(struct selection *s, const struct key_scan_report *report)
{
    struct slice body = report->bytes;

    slice_skip(&body, CHANGE_REPORT_HEADER);
    if (report->bytes.data[0] == CHANGE_REPORT_POSITIONS)
        return add_positions(s, body);
    if (report->bytes.data[0] == CHANGE_REPORT_SUMS)
        return add_differences(s, body, report->has_all_keys);
    return EVERYTHING;
}

static int compare_ranges(const void *a, const void *b)
{
    return slice_compare_short(slice_of(a, POSITION_BYTES), slice_of(b, POSITION_BYTES));
}

/* Sort the ranges, and join those that overlap or touch. */
static void coalesce(struct buf *ranges)
{
    struct position_range *all = (struct position_range *)buf_head(ranges), *kept = all;
    size_t count = buf_len(ranges) / sizeof *all;

    if (count == 0)
        return;
    qsort(all, count, sizeof *all, compare_ranges);
    for (const struct position_range *range = all + 1; range < all + count; range++) {
        struct position after = kept->last;

        if (position_next(&after) && position_compare(&range->first, &after) > 0)
            *++kept = *range;
        else if (position_compare(&range->last, &kept->last) > 0)
            kept->last = range->last;
    }
    buf_truncate(ranges, (size_t)(kept + 1 - all) * sizeof *all);
}

/* `revisit` has a bit for each of 2^this ranges, none of which splits a slot. */
static unsigned revisit_bits(const struct key_index *x)
{
    return (unsigned)__builtin_ctzll(min_u64(LIMIT_SLOTS / x->count, 64));
}

void change_ranges_revisit(struct key_index *x, const struct position *position)
{
    unsigned q_bits = (unsigned)__builtin_ctz(x->count);

    x->partitions[position_partition(position, q_bits)].revisit |=
        UINT64_C(1) << merkle_leaf_index(position, q_bits, revisit_bits(x));
}

int change_ranges_select(struct key_index *x, uint32_t partition, uint64_t now_ms,
                         const struct key_scan_report *reports, uint32_t count, struct buf *ranges)
{
    struct key_index_partition *p = &x->partitions[partition];
    struct selection s = {.index = x,
                          .partition = partition,
                          .q_bits = (unsigned)__builtin_ctz(x->count),
                          .ranges = ranges};
    int rc = 0;

    buf_clear(ranges);
    buf_clear(&p->cursors);
    for (uint32_t i = 0; rc == 0 && i < count; i++)
        rc = keep_cursor(&p->cursors, &reports[i]);
    if (rc == 0 && (count == 0 || x->time_ms == 0))
        rc = EVERYTHING;
    for (uint32_t i = 0; rc == 0 && i < count; i++)
        rc = add_report(&s, &reports[i]);
    rc = rc != 0 ? rc : key_index_visit(x, partition, now_ms, add_expired, &s);
    for (; p->revisit != 0; p->revisit &= p->revisit - 1)
        rc = rc != 0 ? rc
                     : add_range(&s, range_of(&s, (uint32_t)__builtin_ctzll(p->revisit),
                                              revisit_bits(x)));
    free(s.sums);
    if (rc == 0)
        coalesce(ranges);
    if (rc == 0 && buf_len(ranges) / sizeof(struct position_range) >
                       max_u64(p->files[KEY_INDEX_KEYS].keys / ROWS_PER_LOOKUP, SCAN_RANGES_MIN))
        rc = EVERYTHING;
    if (rc != EVERYTHING)
        return rc;
    buf_clear(ranges);
    return add_range(&s, range_of(&s, 0, 0));
}
