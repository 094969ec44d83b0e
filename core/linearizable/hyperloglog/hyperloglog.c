/* The registers of a HyperLogLog in both encodings, its hash function and its estimator. Pure. */
#include "core/linearizable/hyperloglog/hyperloglog.h"

#include "base/check.h"
#include "base/varint.h"

#include <math.h>

#define MAGIC       "HYLL"
#define ENCODING_AT 4
#define COUNT_AT    8
#define STALE       ((uint64_t)1 << 63)

#define INDEX_BITS    14
#define RANK_BITS     (64 - INDEX_BITS)
#define REGISTER_BITS 6
#define REGISTER_MASK 63u

#define SHORT_ZEROS_MAX 64u
#define RUN_VALUE_MAX   32u
#define RUN_COUNT_MAX   4u

/* After a change, Redis takes this many steps to join neighbouring runs. */
#define JOIN_STEPS 5

enum encoding { DENSE = 0, SPARSE = 1 };

/* The header. */

bool hyperloglog_is_dense(const struct hyperloglog *h)
{
    return h->bytes[ENCODING_AT] == DENSE;
}

bool hyperloglog_has_header(const struct hyperloglog *h)
{
    return h->len >= HYPERLOGLOG_HEADER && memcmp(h->bytes, MAGIC, ENCODING_AT) == 0 &&
           (hyperloglog_is_dense(h) ? h->len == HYPERLOGLOG_DENSE
                                    : h->bytes[ENCODING_AT] == SPARSE);
}

bool hyperloglog_cached_count(const struct hyperloglog *h, uint64_t *count)
{
    *count = load_le64(h->bytes + COUNT_AT);
    return (*count & STALE) == 0;
}

void hyperloglog_cache_count(struct hyperloglog *h, uint64_t count)
{
    store_le64(h->bytes + COUNT_AT, count);
}

void hyperloglog_mark_stale(struct hyperloglog *h)
{
    store_le64(h->bytes + COUNT_AT, load_le64(h->bytes + COUNT_AT) | STALE);
}

/* The dense encoding. Three bytes hold four registers. */

static size_t quad_offset(uint32_t index)
{
    return HYPERLOGLOG_HEADER + (size_t)index / 4 * 3;
}

static uint32_t load_quad(const uint8_t *p)
{
    return p[0] | (uint32_t)p[1] << 8 | (uint32_t)p[2] << 16;
}

static void set_dense(struct hyperloglog *h, uint32_t index, uint8_t value)
{
    uint8_t *p = h->bytes + quad_offset(index);
    uint32_t shift = index % 4 * REGISTER_BITS;
    uint32_t quad = (load_quad(p) & ~(REGISTER_MASK << shift)) | (uint32_t)value << shift;

    for (int i = 0; i < 3; i++)
        p[i] = (uint8_t)(quad >> 8 * i);
}

uint8_t hyperloglog_get(const struct hyperloglog *h, uint32_t index)
{
    if (!hyperloglog_is_dense(h))
        return h->sparse_registers[index];
    return load_quad(h->bytes + quad_offset(index)) >> index % 4 * REGISTER_BITS & REGISTER_MASK;
}

/* These two move eight registers at a time, in halves, quarters and eighths. They also touch two bytes beyond the string. */

static void unpack(const struct hyperloglog *h, uint8_t registers[HYPERLOGLOG_REGISTERS])
{
    for (uint32_t i = 0; i < HYPERLOGLOG_REGISTERS; i += 16) {
        uint64_t x [[gnu::vector_size(16)]] = {load_le64(h->bytes + quad_offset(i)),
                                               load_le64(h->bytes + quad_offset(i) + 6)};

        x = (x & 0xffffff) | (x & 0xffffff000000) << 8;
        x = (x & 0x00000fff00000fff) | (x & 0x00fff00000fff000) << 4;
        x = (x & 0x003f003f003f003f) | (x & 0x0fc00fc00fc00fc0) << 2;
        store_le64(store_le64(registers + i, x[0]), x[1]);
    }
}

void hyperloglog_assign_dense(struct hyperloglog *h, const uint8_t registers[HYPERLOGLOG_REGISTERS])
{
    h->bytes[ENCODING_AT] = DENSE;
    h->len = HYPERLOGLOG_DENSE;
    for (uint32_t i = 0; i < HYPERLOGLOG_REGISTERS; i += 8) {
        uint64_t x = load_le64(registers + i);

        x = (x & 0x003f003f003f003f) | (x >> 2 & 0x0fc00fc00fc00fc0);
        x = (x & 0x00000fff00000fff) | (x >> 4 & 0x00fff00000fff000);
        store_le64(h->bytes + quad_offset(i), (x & 0xffffff) | (x >> 8 & 0xffffff000000));
    }
}

void hyperloglog_make_dense(struct hyperloglog *h)
{
    if (!hyperloglog_is_dense(h))
        hyperloglog_assign_dense(h, h->sparse_registers);
}

/* The sparse encoding. */

struct hyperloglog_run hyperloglog_run_at(const struct hyperloglog *h, size_t offset)
{
    uint32_t code = h->bytes[offset];

    if (code >= 0x80)
        return (struct hyperloglog_run){(code & 3) + 1, (uint8_t)((code >> 2 & 31) + 1), 1};
    if (code < 0x40)
        return (struct hyperloglog_run){code + 1, 0, 1};
    uint32_t low = offset + 1 < h->len ? h->bytes[offset + 1] : 0;
    return (struct hyperloglog_run){((code & 0x3f) << 8 | low) + 1, 0, 2};
}

/* A run of no registers takes no bytes. */
static uint8_t *store_run(uint8_t *p, uint8_t value, uint32_t count)
{
    if (count == 0)
        return p;
    if (value == 0 && count > SHORT_ZEROS_MAX)
        *p++ = (uint8_t)(0x40 | (count - 1) >> 8);
    *p++ = (uint8_t)(value == 0 ? count - 1 : 0x80 | (value - 1u) << 2 | (count - 1));
    return p;
}

void hyperloglog_init(struct hyperloglog *h)
{
    memset(h->bytes, 0, HYPERLOGLOG_HEADER);
    memcpy(h->bytes, MAGIC, ENCODING_AT);
    h->bytes[ENCODING_AT] = SPARSE;
    h->len =
        (size_t)(store_run(h->bytes + HYPERLOGLOG_HEADER, 0, HYPERLOGLOG_REGISTERS) - h->bytes);
    memset(h->sparse_registers, 0, sizeof h->sparse_registers);
}

bool hyperloglog_decode(struct hyperloglog *h)
{
    size_t offset = HYPERLOGLOG_HEADER;
    uint32_t index = 0;

    if (hyperloglog_is_dense(h))
        return true;
    if (h->len > HYPERLOGLOG_MAX)
        return false;
    memset(h->sparse_registers, 0, sizeof h->sparse_registers);
    while (offset < h->len) {
        struct hyperloglog_run run = hyperloglog_run_at(h, offset);

        if (run.count > HYPERLOGLOG_REGISTERS - index)
            return false;
        for (uint32_t i = 0; run.value != 0 && i < run.count && i < RUN_COUNT_MAX; i++)
            h->sparse_registers[index + i] = run.value;
        index += run.count;
        offset += run.size;
    }
    return offset == h->len && index == HYPERLOGLOG_REGISTERS;
}

/* Replace `old_len` bytes by `with`. */
static void splice(struct hyperloglog *h, size_t offset, size_t old_len, struct slice with)
{
    ASSERT(offset + old_len <= h->len && h->len - old_len + with.len <= HYPERLOGLOG_MAX);
    memmove(h->bytes + offset + with.len, h->bytes + offset + old_len, h->len - offset - old_len);
    memcpy(h->bytes + offset, with.data, with.len);
    h->len = h->len - old_len + with.len;
}

static void join_runs(struct hyperloglog *h, size_t offset)
{
    for (int step = 0; step < JOIN_STEPS && offset < h->len; step++) {
        struct hyperloglog_run run = hyperloglog_run_at(h, offset), next = {0};
        uint8_t joined[2];

        if (run.value != 0 && offset + run.size < h->len)
            next = hyperloglog_run_at(h, offset + run.size);
        if (run.value != 0 && next.value == run.value && run.count + next.count <= RUN_COUNT_MAX) {
            store_run(joined, run.value, run.count + next.count);
            splice(h, offset, 2, slice_of(joined, 1));
        } else {
            offset += run.size;
        }
    }
}

/* Split the run that holds the register. False if the string must become dense instead. */
static bool set_sparse(struct hyperloglog *h, uint32_t index, uint8_t value)
{
    size_t offset = HYPERLOGLOG_HEADER, previous = offset;
    struct hyperloglog_run run = hyperloglog_run_at(h, offset);
    uint32_t before = index;
    uint8_t parts[6];

    if (value > RUN_VALUE_MAX)
        return false;
    for (; before >= run.count; run = hyperloglog_run_at(h, offset)) {
        before -= run.count;
        previous = offset;
        offset += run.size;
    }
    uint8_t *end = store_run(store_run(parts, run.value, before), value, 1);
    size_t len = (size_t)(store_run(end, run.value, run.count - before - 1) - parts);

    if (len > run.size && h->len + len - run.size > h->sparse_max)
        return false;
    splice(h, offset, run.size, slice_of(parts, len));
    join_runs(h, previous);
    h->sparse_registers[index] = value;
    return true;
}

bool hyperloglog_raise(struct hyperloglog *h, uint32_t index, uint8_t value)
{
    if (hyperloglog_get(h, index) >= value)
        return false;
    if (hyperloglog_is_dense(h) || !set_sparse(h, index, value)) {
        hyperloglog_make_dense(h);
        set_dense(h, index, value);
    }
    return true;
}

void hyperloglog_merge_into(const struct hyperloglog *h, uint8_t registers[HYPERLOGLOG_REGISTERS])
{
    uint8_t own[HYPERLOGLOG_REGISTERS];

    if (hyperloglog_is_dense(h))
        unpack(h, own);
    else
        memcpy(own, h->sparse_registers, sizeof own);
    for (uint32_t i = 0; i < HYPERLOGLOG_REGISTERS; i++)
        registers[i] = own[i] > registers[i] ? own[i] : registers[i];
}

/* Austin Appleby's MurmurHash64A, with the seed that Redis uses. */

#define MURMUR_SEED   0xadc83b19ull
#define MURMUR_FACTOR 0xc6a4a7935bd1e995ull

static uint64_t fold(uint64_t x)
{
    return x ^ x >> 47;
}

static uint64_t murmur(struct slice text)
{
    uint64_t hash = MURMUR_SEED ^ text.len * MURMUR_FACTOR;
    size_t whole = text.len / 8 * 8;

    for (size_t i = 0; i < whole; i += 8)
        hash =
            (hash ^ fold(load_le64(text.data + i) * MURMUR_FACTOR) * MURMUR_FACTOR) * MURMUR_FACTOR;
    if (whole < text.len) {
        uint8_t tail[8] = {0};

        memcpy(tail, text.data + whole, text.len - whole);
        hash = (hash ^ load_le64(tail)) * MURMUR_FACTOR;
    }
    return fold(fold(hash) * MURMUR_FACTOR);
}

size_t hyperloglog_quad_of(struct slice element)
{
    return quad_offset(murmur(element) % HYPERLOGLOG_REGISTERS);
}

bool hyperloglog_add(struct hyperloglog *h, struct slice element)
{
    uint64_t hash = murmur(element);
    int zeros = __builtin_ctzll(hash >> INDEX_BITS | (uint64_t)1 << RANK_BITS);

    return hyperloglog_raise(h, hash % HYPERLOGLOG_REGISTERS, (uint8_t)(zeros + 1));
}

/* Ertl's series, which correct for empty and for saturated registers. Each is summed until it no longer
 * changes. */

static double sigma(double x)
{
    double sum = x, previous = -1, weight = 1;

    if (x == 1)
        return INFINITY;
    while (sum != previous) {
        x *= x;
        previous = sum;
        sum += x * weight;
        weight *= 2;
    }
    return sum;
}

static double tau(double x)
{
    double sum = 1 - x, previous = -1, weight = 1;

    if (x == 0 || x == 1)
        return 0;
    while (sum != previous) {
        x = sqrt(x);
        previous = sum;
        weight /= 2;
        sum -= (1 - x) * (1 - x) * weight;
    }
    return sum / 3;
}

uint64_t hyperloglog_estimate(const uint8_t registers[HYPERLOGLOG_REGISTERS])
{
    const double m = HYPERLOGLOG_REGISTERS, alpha = 0.5 / M_LN2;
    uint32_t lanes[4][REGISTER_MASK + 1] = {0}, *histogram = lanes[0];

    /* Neighbours are often equal, and in one histogram each would wait for the last. */
#pragma GCC unroll 4
    for (uint32_t i = 0; i < HYPERLOGLOG_REGISTERS; i++)
        lanes[i % 4][registers[i]]++;
    for (uint32_t value = 0; value <= REGISTER_MASK; value++)
        histogram[value] += lanes[1][value] + lanes[2][value] + lanes[3][value];
    double z = m * tau((m - histogram[RANK_BITS + 1]) / m);
    for (int value = RANK_BITS; value > 0; value--)
        z = (z + histogram[value]) / 2;
    z += m * sigma(histogram[0] / m);
    /* Only a forged string has so many saturated registers that the estimate is out of range. */
    double estimate = z > 0 ? round(alpha * m * m / z) : INFINITY;
    return estimate < (double)INT64_MAX ? (uint64_t)estimate : INT64_MAX;
}

/* The self-test. */

#define TEST_ELEMENTS   100000u
#define TEST_SPARSE_MAX 1000u

/* Six standard errors of 1.04 / sqrt(HYPERLOGLOG_REGISTERS). */
#define TEST_TOLERANCE 0.05

static bool dense_registers_hold_their_values(struct hyperloglog *h)
{
    bool hold = true;

    hyperloglog_init(h);
    hyperloglog_make_dense(h);
    for (uint32_t round = 0; round < 2; round++) {
        for (uint32_t i = 0; i < HYPERLOGLOG_REGISTERS; i++)
            set_dense(h, i, (uint8_t)((i / 4 + i + 21 * round) & REGISTER_MASK));
        for (uint32_t i = 0; i < HYPERLOGLOG_REGISTERS; i++)
            hold &= hyperloglog_get(h, i) == ((i / 4 + i + 21 * round) & REGISTER_MASK);
    }
    return hold;
}

static uint64_t count_of(struct hyperloglog *h)
{
    uint8_t registers[HYPERLOGLOG_REGISTERS] = {0};

    if (hyperloglog_decode(h))
        hyperloglog_merge_into(h, registers);
    return hyperloglog_estimate(registers);
}

const char *hyperloglog_self_test(void)
{
    struct hyperloglog dense, sparse = {.sparse_max = TEST_SPARSE_MAX};
    uint8_t element[8];

    if (!dense_registers_hold_their_values(&dense))
        return "a dense register has lost its value";
    hyperloglog_init(&sparse);
    hyperloglog_init(&dense);
    hyperloglog_make_dense(&dense);
    for (uint64_t added = 1, checkpoint = 1; added <= TEST_ELEMENTS; added++) {
        store_le64(element, added);
        hyperloglog_add(&dense, slice_of(element, sizeof element));
        hyperloglog_add(&sparse, slice_of(element, sizeof element));
        if (added < checkpoint)
            continue;
        checkpoint *= 10;
        uint64_t count = count_of(&dense);
        if (count != count_of(&sparse))
            return "the dense and the sparse encoding disagree";
        if (fabs((double)count - (double)added) > TEST_TOLERANCE * (double)added)
            return "the estimate is too far from the count";
    }
    return NULL;
}
