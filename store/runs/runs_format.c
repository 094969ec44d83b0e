/* The rows that describe sorted runs. See runs_format.h. */
#include "store/runs/runs_format.h"

#include "base/check.h"
#include "base/compress.h"
#include "base/err.h"
#include "base/hash.h"

enum {
    VERSION = 1,
    VERSION_PACKED = 2,
    VERSION_COLLECTIONS = 3,
    HAS_VALUES = 0x80,
    CHECKSUM = 8,
    STATE_HEAD = 25,
    SAVED_BITS = 48,
};

#define RUN_FIELDS(X)                                                                              \
    X(pages)                                                                                       \
    X(data_pages)                                                                                  \
    X(root)                                                                                        \
    X(depth)                                                                                       \
    X(first_line)                                                                                  \
    X(lines)                                                                                       \
    X(prefix_len)                                                                                  \
    X(low)                                                                                         \
    X(high)                                                                                        \
    X(rows)                                                                                        \
    X(bytes)
#define TABLE_FIELDS(X)                                                                            \
    X(complete)                                                                                    \
    X(runs)                                                                                        \
    X(bytes)                                                                                       \
    X(garbage)                                                                                     \
    X(rows)
#define PACKED_FIELDS(X)                                                                           \
    X(next_value_page)                                                                             \
    X(saved_in_runs)                                                                               \
    X(saved_in_long_values)                                                                        \
    X(least_encoding)

bool runs_range_contains(const struct runs_range *r, struct slice key)
{
    key = runs_bound_of(key);
    return (r->lower.len == 0 || slice_compare_short(key, run_key_slice(&r->lower)) > 0) &&
           (r->upper.len == 0 || slice_compare_short(key, run_key_slice(&r->upper)) <= 0);
}

bool runs_range_following(const struct runs_range *r, struct run_key *out)
{
    run_key_set(out, run_key_slice(&r->upper));
    if (out->len > 0 && out->len < RUNS_BOUND_MAX) {
        out->bytes[out->len++] = 0;
        return true;
    }
    while (out->len > 0 && ++out->bytes[out->len - 1] == 0)
        out->len--;
    return out->len > 0;
}

uint64_t runs_range_bytes(const struct runs_range *r)
{
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < r->count; i++)
        bytes += r->runs[i].bytes;
    return bytes;
}

struct runs_values runs_range_values(const struct runs_range *r)
{
    struct runs_values sum = {0};

    for (uint32_t i = 0; i < r->count; i++) {
        sum.saved_bytes += r->values[i].saved_bytes;
        sum.pages += r->values[i].pages;
        sum.long_values += r->values[i].long_values;
        sum.dictionaries |= r->values[i].dictionaries;
    }
    return sum;
}

void runs_range_search_key(unsigned table, struct slice key, struct run_key *out)
{
    ASSERT(table < RUNS_TABLES);
    key = runs_bound_of(key);
    out->bytes[0] = (uint8_t)(2 * table);
    out->len = 1 + key.len;
    if (key.len > 0)
        memmove(out->bytes + 1, key.data, key.len);
}

void runs_range_row_key(unsigned table, const struct runs_range *r, struct run_key *out)
{
    runs_range_search_key(table, run_key_slice(&r->upper), out);
    out->bytes[0] += r->upper.len == 0;
}

static uint64_t checksum_of(struct slice key, struct slice value, uint64_t seed)
{
    return hash64_seed(key.data, key.len,
                       seed + hash64(value.data + CHECKSUM, value.len - CHECKSUM));
}

static size_t seal(struct slice key, uint8_t *value, const uint8_t *end, uint64_t seed)
{
    size_t len = (size_t)(end - value);

    store_le64(value, checksum_of(key, slice_of(value, len), seed));
    return len;
}

static uint8_t *store_values(uint8_t *p, const struct runs_values *v)
{
    ASSERT(v->saved_bytes >> SAVED_BITS == 0);
    p = store_le64(store_le64(p, v->first_page),
                   v->saved_bytes | (uint64_t)v->dictionaries << SAVED_BITS);
    return store_le32(store_le32(p, v->pages), v->long_values);
}

static struct runs_values take_values(struct slice *rest)
{
    const uint8_t *p = rest->data;
    const uint64_t both = load_le64(p + 8);

    slice_skip(rest, RUNS_VALUES_ENCODED);
    return (struct runs_values){load_le64(p), both % (UINT64_C(1) << SAVED_BITS), load_le32(p + 16),
                                load_le32(p + 20), (uint16_t)(both >> SAVED_BITS)};
}

size_t runs_range_encode(const struct runs_range *r, uint64_t seed, struct slice row_key,
                         uint8_t out[RUNS_RANGE_ENCODED_MAX])
{
    ASSERT(r->count <= RUN_MERGE_MAX && r->lower.len <= RUNS_BOUND_MAX);
    uint8_t *p = store_le32(out + CHECKSUM, r->garbage);
    struct runs_values sum = runs_range_values(r);
    bool has_values =
        sum.saved_bytes > 0 || sum.pages > 0 || sum.long_values > 0 || sum.dictionaries != 0;

    *p++ = (uint8_t)(r->count + (has_values ? HAS_VALUES : 0));
    for (const struct run *run = r->runs; run < r->runs + r->count; run++) {
        p = store_le64(p, run->first_page);
#define X(field) p = store_le32(p, run->field);
        RUN_FIELDS(X)
#undef X
        if (has_values)
            p = store_values(p, &r->values[run - r->runs]);
    }
    return seal(row_key, out, mempcpy(p, r->lower.bytes, r->lower.len), seed);
}

int runs_range_decode(struct slice row_key, struct slice value, uint64_t seed,
                      struct runs_range *out)
{
    struct slice runs;

    if (row_key.len == 0 || row_key.len > RUN_KEY_MAX || value.len < RUNS_RANGE_HEAD ||
        value.len > RUNS_RANGE_ENCODED_MAX ||
        load_le64(value.data) != checksum_of(row_key, value, seed))
        return -ERR_CORRUPT;
    bool has_values = value.data[RUNS_RANGE_HEAD - 1] & HAS_VALUES;
    size_t run_len = RUN_ENCODED + (has_values ? RUNS_VALUES_ENCODED : 0);

    out->checksum = load_le64(value.data);
    out->garbage = load_le32(value.data + CHECKSUM);
    out->count = value.data[RUNS_RANGE_HEAD - 1] % HAS_VALUES;
    slice_skip(&value, RUNS_RANGE_HEAD);
    if (out->count > RUN_MERGE_MAX || !slice_take(&value, out->count * run_len, &runs) ||
        value.len > RUNS_BOUND_MAX)
        return -ERR_CORRUPT;
    for (struct run *run = out->runs; runs.len > 0; run++) {
        run->first_page = load_le64(runs.data);
        slice_skip(&runs, 8);
#define X(field) run->field = load_le32(runs.data), slice_skip(&runs, 4);
        RUN_FIELDS(X)
#undef X
        out->values[run - out->runs] = has_values ? take_values(&runs) : (struct runs_values){0};
    }
    run_key_set(&out->lower, value);
    run_key_set(&out->upper, slice_of(row_key.data + 1, row_key.len - 1));
    return 0;
}

static uint8_t *store_dictionaries(uint8_t *p, const struct runs_state *s)
{
    for (unsigned slot = 0; slot < RUNS_DICTIONARIES; slot++) {
        const struct runs_dictionary *d = &s->dictionaries[slot];

        if (d->id == 0)
            continue;
        ASSERT(s->is_packed && d->len <= DICTIONARY_MAX && d->ranges > 0);
        p = varint_store(varint_store(store_le64(p, d->id), slot), d->len);
        p = varint_store(varint_store(varint_store(p, d->ranges), d->first_pages[0]),
                         d->first_pages[1]);
    }
    return p;
}

/* The row has a valid checksum, so anything else at its end is from a later release. */
static bool take_dictionaries(struct slice rest, struct runs_state *s)
{
    memset(s->dictionaries, 0, sizeof s->dictionaries);
    while (rest.len > 0) {
        struct runs_dictionary d;
        uint64_t slot;

        if (!s->is_packed || !take_le64(&rest, &d.id) || !varint_take(&rest, &slot) ||
            !varint_take(&rest, &d.len) || !varint_take(&rest, &d.ranges) ||
            !varint_take(&rest, &d.first_pages[0]) || !varint_take(&rest, &d.first_pages[1]) ||
            slot >= RUNS_DICTIONARIES || d.len == 0 || d.len > DICTIONARY_MAX || d.ranges == 0)
            return false;
        s->dictionaries[slot] = d;
    }
    return true;
}

size_t runs_state_encode(const struct runs_state *s, uint8_t out[RUNS_STATE_ENCODED_MAX])
{
    uint8_t *p = store_le64(store_le64(out + CHECKSUM + 1, s->seed), s->next_page);
    bool has_collections = s->tables[RUNS_MIXED_TABLES].complete;

    ASSERT(s->is_packed || !has_collections);
    out[CHECKSUM] = has_collections ? VERSION_COLLECTIONS : s->is_packed ? VERSION_PACKED : VERSION;
    for (const struct runs_table *t = s->tables;
         t < s->tables + RUNS_MIXED_TABLES + has_collections; t++) {
#define X(field) p = varint_store(p, t->field);
        TABLE_FIELDS(X)
#undef X
        p = varint_store_string(p, run_key_slice(&t->boundary));
    }
    if (s->is_packed) {
#define X(field) p = varint_store(p, s->field);
        PACKED_FIELDS(X)
#undef X
    }
    return seal(RUNS_STATE_KEY, out, store_dictionaries(p, s), 0);
}

int runs_state_decode(struct slice value, struct runs_state *out)
{
    struct slice boundary;
    uint64_t number = 0;
    bool whole = true;

    if (value.len < STATE_HEAD || value.len > RUNS_STATE_ENCODED_MAX ||
        load_le64(value.data) != checksum_of(RUNS_STATE_KEY, value, 0))
        return -ERR_CORRUPT;
    bool has_collections = value.data[CHECKSUM] == VERSION_COLLECTIONS;

    out->tables[RUNS_MIXED_TABLES] = (struct runs_table){0};
    out->is_packed = has_collections || value.data[CHECKSUM] == VERSION_PACKED;
    if (value.data[CHECKSUM] != VERSION && !out->is_packed)
        return -ERR_VERSION;
    out->seed = load_le64(value.data + CHECKSUM + 1);
    out->next_page = load_le64(value.data + CHECKSUM + 9);
    slice_skip(&value, STATE_HEAD);
    for (struct runs_table *t = out->tables; t < out->tables + RUNS_MIXED_TABLES + has_collections;
         t++) {
#define X(field) whole &= varint_take(&value, &number), t->field = number;
        TABLE_FIELDS(X)
#undef X
        if (!whole || !varint_take_string(&value, &boundary) || boundary.len > RUN_KEY_MAX)
            return -ERR_CORRUPT;
        run_key_set(&t->boundary, boundary);
    }
#define X(field) out->field = 0, whole &= !out->is_packed || varint_take(&value, &out->field);
    PACKED_FIELDS(X)
#undef X
    if (!whole)
        return -ERR_CORRUPT;
    return take_dictionaries(value, out) && out->least_encoding <= RUNS_COMPRESSED ? 0
                                                                                   : -ERR_VERSION;
}

void runs_large_describe(struct slice value, uint64_t seed, uint8_t out[RUNS_LARGE_ROW])
{
    store_le64(store_le32(out, (uint32_t)value.len), hash64(value.data, value.len) ^ seed);
}

bool runs_large_matches(struct slice description, struct slice value, uint64_t seed)
{
    uint8_t found[RUNS_LARGE_ROW];

    /* A damaged length could lead the hash beyond the file. */
    if (description.len != sizeof found || value.len != load_le32(description.data))
        return false;
    runs_large_describe(value, seed, found);
    return memcmp(found, description.data, sizeof found) == 0;
}
