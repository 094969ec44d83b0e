/* The policy of packed values. See packed_plan.h. */
#include "store/runs/packed_plan.h"

#include "base/compress.h"
#include "base/number.h"

enum {
    SAVED_SHARE = 8,
    UNUSED_SHARE = 16, /* a body may leave this part of its size unused in its last page */

    TAIL_IN_ROW = 950,       /* four such rows fit in a block */
    LARGE_TAIL_IN_ROW = 128, /* for a value that key scans skip */

    SAMPLES = 96,
    /* Different bytes among the samples. Random data has about 80, and text under 60. */
    RANDOM_DISTINCT = 68,
    TEXT_FAILURES = 16,
    RANDOM_FAILURES = 2,
    RETRY_EVERY = 64,
};

static_assert(PACKED_ROW_MAX - PACKED_PAGE + TAIL_IN_ROW <= RUN_VALUE_MAX, "a row fits its block");

static struct slice rest_of(struct slice value)
{
    return slice_of(value.data + STORED_PLAIN_PREFIX, value.len - STORED_PLAIN_PREFIX);
}

static bool looks_random(struct slice bytes)
{
    uint8_t seen[256] = {0};
    unsigned distinct = 0;

    for (size_t i = 0; i < SAMPLES; i++) {
        uint8_t byte = bytes.data[i * bytes.len / SAMPLES];

        distinct += !seen[byte];
        seen[byte] = 1;
    }
    return distinct >= RANDOM_DISTINCT;
}

static size_t size_class(size_t len)
{
    return min_u64((uint64_t)(63 - __builtin_clzll(len / PACKED_VALUE_MIN)),
                   PACKED_SIZE_CLASSES - 1);
}

void packed_plan_train(struct packed_history *h, const struct packed_candidates *candidates)
{
    const uint64_t before = h->trainer->id;

    packed_trainer_choose(h->trainer, candidates);
    if (h->trainer->id != before)
        memset(h->failures, 0, sizeof h->failures);
}

void packed_plan_preview(struct packed_trainer *t, struct slice value)
{
    if (!packed_plan_covers(value.len))
        return;
    t->skipped_bytes = 0;
    packed_trainer_sample(t, rest_of(value));
}

/* After some failures it tries only a sample of the similar values. So images do not keep the text among them from shrinking. */
static struct stored_value try_compress(struct packed_history *h, struct slice value,
                                        bool is_random, struct dictionary d, struct buf *scratch)
{
    const struct slice rest = rest_of(value);
    uint32_t *failures = &h->failures[is_random][size_class(value.len)];

    if (++*failures > (is_random ? RANDOM_FAILURES : TEXT_FAILURES) && *failures % RETRY_EVERY != 0)
        return stored_value_plain(value);
    uint8_t *out = buf_reserve(scratch, value.len);
    size_t len =
        out != NULL ? compress_encode_with(d, rest, out + STORED_PLAIN_PREFIX, rest.len) : 0;

    if (len == 0 || rest.len - len < value.len / SAVED_SHARE)
        return stored_value_plain(value);
    *failures = 0;
    memcpy(out, value.data, STORED_PLAIN_PREFIX);
    return (struct stored_value){
        .plain_len = value.len, .bytes = slice_of(out, STORED_PLAIN_PREFIX + len), .dictionary = d};
}

struct stored_value packed_plan_compress(struct packed_history *h, struct slice value,
                                         struct buf *scratch)
{
    ASSERT(packed_plan_covers(value.len));
    const bool is_random = looks_random(rest_of(value));
    struct packed_trainer *t = h->trainer;

    if (t == NULL || is_random || value.len > PACKED_TRAINER_VALUE_MAX)
        return try_compress(h, value, is_random, (struct dictionary){0}, scratch);
    if (t->is_due)
        packed_plan_train(h, &(struct packed_candidates){.allows_new = true});
    struct stored_value out = try_compress(h, value, false, packed_trainer_dictionary(t), scratch);

    packed_trainer_sample(t, rest_of(value));
    packed_trainer_count(t, value.len, out.bytes.len);
    return out;
}

struct stored_value packed_plan_store(struct packed_history *h, struct slice value,
                                      size_t summary_len, struct buf *scratch)
{
    struct stored_value out = stored_value_plain(value);

    if (h != NULL && packed_plan_covers(value.len))
        out = packed_plan_compress(h, value, scratch);
    /* The copy of a long key would take more than the compression saves. */
    if (summary_len > STORED_PLAIN_PREFIX && out.bytes.len + summary_len >= value.len)
        out = stored_value_plain(value);
    if (summary_len <= min_u64(out.bytes.len, STORED_SUMMARY_MAX))
        out.summary = slice_of(value.data, summary_len);
    return out;
}

bool packed_plan_layout(size_t plain_len, struct slice stored, uint64_t seed,
                        struct packed_value *out)
{
    size_t tail_len = stored.len % PACKED_PAGE;

    /* Merges copy a tail, but no body. */
    if (PACKED_PAGE - tail_len <= stored.len / UNUSED_SHARE)
        tail_len = 0;
    *out = (struct packed_value){.is_compressed = stored.len < plain_len,
                                 .plain_len = plain_len,
                                 .body_len = stored.len - tail_len,
                                 .tail_len = tail_len,
                                 .kept = slice_of(stored.data + stored.len - tail_len, tail_len)};
    out->is_spilled = tail_len > (packed_value_fills_blocks(out) ? TAIL_IN_ROW : LARGE_TAIL_IN_ROW);
    if (packed_value_has_hash(out))
        out->hash = packed_value_hash(stored, seed);
    return out->is_compressed || packed_value_has_hash(out);
}
