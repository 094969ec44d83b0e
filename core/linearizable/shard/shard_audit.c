/* See shard_audit.h. */
#include "core/linearizable/shard/shard_audit.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/planted.h"

struct entry {
    struct slice place, shards, keys;
};

static bool take_entry(struct slice *rest, struct entry *e)
{
    return varint_take_string(rest, &e->place) && e->place.len == SHARD_PLACE_BYTES &&
           varint_take_string(rest, &e->keys) && varint_take_string(&e->keys, &e->shards) &&
           e->shards.len <= 2 * (size_t)LIMIT_SHARDS;
}

/* The length of a place takes one byte. NULL at the end. */
static const uint8_t *next_place(const struct shard_audit_input *in)
{
    return buf_len(&in->entries) > 0 ? buf_head(&in->entries) + 1 : NULL;
}

static bool is_next(const struct shard_audit_input *in, const uint8_t *place)
{
    return next_place(in) != NULL && memcmp(next_place(in), place, SHARD_PLACE_BYTES) == 0;
}

/* Has this era of the shard ended since the last audit? */
static bool has_ended(const struct shard_audit *a, uint32_t shard, uint8_t era)
{
    return shard < a->count && era > 0 && era >= a->before.eras[shard] &&
           era < a->report.eras[shard];
}

static bool is_recovered(const struct shard_audit *a, uint32_t shard)
{
    return a->report.eras[shard] > max_u64(a->before.eras[shard], 1);
}

static void note_horizon(struct shard_audit *a, uint32_t from, struct slice rest)
{
    struct slice bytes;

    if (slice_take(&rest, SHARD_PLACE_BYTES, &bytes))
        memcpy(a->shards[from].horizon, bytes.data, bytes.len);
    for (uint32_t shard = 0; shard < a->count && slice_take(&rest, SHARD_HORIZON_BYTES, &bytes);
         shard++) {
        struct shard_audit_input *in = &a->shards[shard];
        uint64_t *latest_ms = shard == from ? &in->kept_ms : &in->deleted_ms;

        if (has_ended(a, shard, bytes.data[8]))
            *latest_ms = max_u64(*latest_ms, load_be64(bytes.data));
        /* Later transactions have displaced all entries from before the recovery. */
        else if (is_recovered(a, shard) && bytes.data[8] >= a->report.eras[shard])
            in->deleted_ms = UINT64_MAX;
    }
}

int shard_audit_add_page(struct shard_audit *a, uint32_t shard, struct slice page)
{
    struct shard_audit_input *in = &a->shards[shard];
    struct slice report, horizon;
    struct entry e;

    ASSERT(shard < a->count && buf_len(&in->entries) == 0 && (a->has_begun || shard == 0));
    if (!varint_take_string(&page, &report) || !varint_take_string(&page, &horizon) ||
        (!a->has_begun && !shard_report_decode(report, &a->before)))
        return -ERR_FORMAT;
    a->has_begun = true;
    a->report.audits = a->before.audits;
    note_horizon(a, shard, horizon);
    for (struct slice rest = page; rest.len > 0;) {
        if (rest.data[0] != SHARD_PLACE_BYTES || !take_entry(&rest, &e) ||
            memcmp(e.place.data, in->after, SHARD_PLACE_BYTES) <= 0)
            return -ERR_FORMAT;
        memcpy(in->after, e.place.data, SHARD_PLACE_BYTES);
    }
    in->has_ended = page.len == 0;
    return in->has_ended || buf_append(&in->entries, page.data, page.len) == 0 ? 0 : -ERR_NOMEM;
}

static int add_torn(struct shard_audit *a, const struct entry *e, struct slice losers)
{
    uint8_t head[2 * VARINT_MAX + LIMIT_SHARDS];
    uint8_t *end = varint_store(varint_store(head, load_be64(e->place.data)), losers.len);
    size_t len = (size_t)(end - head) + losers.len;

    memcpy(end, losers.data, losers.len);
    a->report.torn++;
    if (buf_len(&a->torn) >= SHARD_TORN_BYTES)
        return 0;
    return buf_append_varint(&a->torn, len + e->keys.len) != 0 ||
                   buf_append(&a->torn, head, len) != 0 ||
                   buf_append(&a->torn, e->keys.data, e->keys.len) != 0
               ? -ERR_NOMEM
               : 0;
}

/* Every shard that has this entry has it next. One that was not recovered lacks it if the primary shard has lost the commit. */
static int judge(struct shard_audit *a, const struct entry *e)
{
    struct slice rest = e->shards, shard;
    uint8_t losers[LIMIT_SHARDS];
    size_t count = 0;
    bool is_torn = false;

    while (slice_take(&rest, 2, &shard)) {
        struct shard_audit_input *in = &a->shards[shard.data[0]];
        bool recovered = has_ended(a, shard.data[0], shard.data[1]);

        if (is_next(in, e->place.data)) {
            if (recovered)
                in->kept_ms = max_u64(in->kept_ms, load_be64(e->place.data));
        } else if (memcmp(e->place.data, in->horizon, SHARD_PLACE_BYTES) > 0) {
            losers[count++] = shard.data[0];
            is_torn |= recovered;
        }
    }
    return is_torn && !COORD_BUG(GROUP_SPLIT_AUDIT_MISSES_TORN)
               ? add_torn(a, e, slice_of(losers, count))
               : 0;
}

static int join(struct shard_audit *a, const struct shard_audit_input *oldest)
{
    struct slice rest = buf_slice(&oldest->entries);
    uint8_t place[SHARD_PLACE_BYTES];
    struct entry e;

    ASSERT(take_entry(&rest, &e));
    memcpy(place, e.place.data, sizeof place);
    int rc = judge(a, &e);

    for (struct shard_audit_input *in = a->shards; in < a->shards + a->count; in++) {
        if (!is_next(in, place))
            continue;
        rest = buf_slice(&in->entries);
        ASSERT(take_entry(&rest, &e));
        buf_consume(&in->entries, buf_len(&in->entries) - rest.len);
    }
    return rc;
}

/* Shards install transactions only roughly in the order of their ages, so a deleted entry may be torn although it is older
 * than one that the survivor has. */
static void find_gaps(struct shard_audit *a)
{
    for (const struct shard_audit_input *in = a->shards; in < a->shards + a->count; in++)
        a->report.has_gap |= in->deleted_ms > in->kept_ms - min_u64(in->kept_ms, a->disorder_ms) &&
                             !COORD_BUG(GROUP_SPLIT_AUDIT_HIDES_GAP);
}

int shard_audit_advance(struct shard_audit *a, uint32_t *shard)
{
    for (;;) {
        const struct shard_audit_input *oldest = NULL;

        for (*shard = 0; *shard < a->count; ++*shard) {
            const struct shard_audit_input *in = &a->shards[*shard];

            if (in->has_ended)
                continue;
            if (next_place(in) == NULL)
                return 0;
            if (oldest == NULL || memcmp(next_place(in), next_place(oldest), SHARD_PLACE_BYTES) < 0)
                oldest = in;
        }
        if (oldest == NULL) {
            find_gaps(a);
            return 0;
        }
        if (join(a, oldest) != 0)
            return -ERR_NOMEM;
    }
}

void shard_audit_free(struct shard_audit *a)
{
    for (uint32_t shard = 0; shard < a->count; shard++)
        buf_free(&a->shards[shard].entries);
    buf_free(&a->torn);
}
