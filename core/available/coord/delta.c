/* Finds and applies deltas. See delta.h. The encoder indexes the aligned blocks of the base, looks up the target's bytes
 * around each difference, and extends a hit both ways (Bentley and McIlroy, 1999). */
#include "core/available/coord/delta.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"

enum {
    BLOCK = 32,
    LEAST_COPY = 8, /* a shorter one saves nothing */
    STRIDE = 256    /* bytes that are compared at once */
};

struct encoder {
    struct slice base, target;
    uint32_t *blocks; /* offsets in the base, by hash; a lookup yields only a guess */
    size_t mask;
};

struct copy {
    size_t from, to, len; /* offsets in the base and in the target */
};

static uint32_t *slot_of(const struct encoder *e, const uint8_t *block)
{
    return &e->blocks[hash64(block, BLOCK) & e->mask];
}

static int index_base(struct encoder *e)
{
    while (e->mask < 2 * (e->base.len / BLOCK))
        e->mask = 2 * e->mask + 1;
    e->blocks = calloc(e->mask + 1, sizeof *e->blocks);
    if (e->blocks == NULL)
        return -ERR_NOMEM;
    /* Of equal blocks the first one stays, because it begins the longest copy. */
    for (size_t block = e->base.len / BLOCK; block-- > 0;)
        *slot_of(e, e->base.data + block * BLOCK) = (uint32_t)(block * BLOCK);
    return 0;
}

static size_t common_prefix(const uint8_t *a, const uint8_t *b, size_t most)
{
    size_t len = 0;

    while (len < most && len < BLOCK && a[len] == b[len])
        len++;
    while (len >= BLOCK && most - len >= STRIDE && memcmp(a + len, b + len, STRIDE) == 0)
        len += STRIDE;
    while (len < most && a[len] == b[len])
        len++;
    return len;
}

/* Replace *best if the copy that begins at these offsets is longer. */
static void consider(const struct encoder *e, size_t from, size_t to, struct copy *best)
{
    bool within_best = to < best->to + best->len && from + best->to == best->from + to;

    if (from >= e->base.len || within_best)
        return;
    size_t len = common_prefix(e->base.data + from, e->target.data + to,
                               min_u64(e->base.len - from, e->target.len - to));

    if (len >= LEAST_COPY && len > best->len)
        *best = (struct copy){from, to, len};
}

/* The longest copy that begins within a block from `at` on. Members of a collection look alike, so the first hit would
 * often be a short one in the wrong member. */
static struct copy find_copy(const struct encoder *e, size_t at, const struct copy *last)
{
    struct copy best = {0};

    for (size_t to = at; to < at + BLOCK && to < e->target.len; to++) {
        /* The bytes since the last copy may have been replaced by as many. */
        consider(e, last->from + (to - last->to), to, &best);
        if (to + BLOCK <= e->target.len)
            consider(e, *slot_of(e, e->target.data + to), to, &best);
        /* The only distinctive block of a member may be the one that holds the difference. */
        if (to >= BLOCK)
            consider(e, *slot_of(e, e->target.data + to - BLOCK) + (at + BLOCK - to), at, &best);
    }
    return best;
}

static int put_step(const struct encoder *e, size_t done, const struct copy *copy, struct buf *out)
{
    int rc = buf_append_string(out, slice_of(e->target.data + done, copy->to - done));

    if (rc == 0)
        rc = buf_append_varint(out, copy->len);
    return rc == 0 && copy->len > 0 ? buf_append_varint(out, copy->from) : rc;
}

int delta_encode(struct slice base, struct slice target, struct buf *out)
{
    struct encoder e = {.base = base, .target = target};
    struct copy last = {0};
    size_t done = 0;
    int rc = index_base(&e);

    for (size_t at = 0; rc == 0 && at < target.len;) {
        struct copy c = find_copy(&e, at, &last);

        if (c.len == 0) {
            /* New bytes are passed ever faster. The next copy grows back over what was skipped. */
            at += BLOCK + (at - done) / BLOCK;
            continue;
        }
        while (c.to > done && c.from > 0 && base.data[c.from - 1] == target.data[c.to - 1])
            c = (struct copy){c.from - 1, c.to - 1, c.len + 1};
        rc = put_step(&e, done, &c, out);
        at = done = c.to + c.len;
        last = c;
    }
    if (rc == 0 && done < target.len)
        rc = put_step(&e, done, &(struct copy){.to = target.len}, out);
    free(e.blocks);
    return rc;
}

int delta_apply(struct slice base, struct slice steps, size_t len, struct buf *out)
{
    while (steps.len > 0) {
        struct slice literal;
        uint64_t copied, from = 0;

        if (!varint_take_string(&steps, &literal) || !varint_take(&steps, &copied) ||
            (copied > 0 && !varint_take(&steps, &from)))
            return -ERR_FORMAT;
        if (from > base.len || copied > base.len - from || literal.len + copied > len)
            return -ERR_FORMAT;
        int rc = buf_append(out, literal.data, literal.len);

        if (rc == 0 && copied > 0)
            rc = buf_append(out, base.data + from, copied);
        if (rc != 0)
            return rc;
        len -= literal.len + copied;
    }
    return len == 0 ? 0 : -ERR_FORMAT;
}
