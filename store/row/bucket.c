/* What is stored under one position. See bucket.h. Pure; allocates only through the given buf. */
#include "store/row/bucket.h"

#include "base/bitflip.h"
#include "base/err.h"
#include "base/varint.h"
#include "core/available/object/object_codec.h"

enum { LENGTH_AT = 4, FIXED = 16 }; /* where an encoded object says how long it is */
enum { CHECKSUM_AT = 8, PACKED_FIXED = 9 };

int bucket_next(struct slice bucket, size_t *at, struct bucket_reader *r)
{
    size_t left = bucket.len - *at;
    uint32_t len;
    int err;

    if (left == 0)
        return 0;
    if (*at == 0 && object_is_packed(bucket)) {
        *at = bucket.len;
        err = object_unpack(&r->object, bucket, r->room);
        return err == 0 ? 1 : err;
    }
    if (left < FIXED)
        return -ERR_CORRUPT;
    memcpy(&len, bucket.data + *at + LENGTH_AT, sizeof len);
    if (len < FIXED || len > left)
        return -ERR_CORRUPT;
    err = object_open(&r->object, slice_of(bucket.data + *at, len));
    if (err != 0)
        return err;
    *at += len;
    return 1;
}

bool bucket_fits(const struct bucket_reader *r, const struct position *pos)
{
    struct position where = position_of(r->object.key);

    return position_compare(&where, pos) == 0;
}

bool bucket_is_sound(struct slice bucket, struct bucket_reader *r)
{
    size_t at = 0;
    int rc;

    do
        rc = bucket_next(bucket, &at, r);
    while (rc == 1);
    return rc == 0 && bucket.len > 0;
}

struct trial {
    struct slice bucket;
    struct bucket_reader *reader;
};

static bool trial_is_sound(void *arg)
{
    const struct trial *t = arg;

    return bucket_is_sound(t->bucket, t->reader);
}

bool bucket_correct(uint8_t *bucket, size_t len, struct bucket_reader *r)
{
    struct trial t = {slice_of(bucket, len), r};

    if (len <= OBJECT_PACK_MAX)
        return bitflip_correct(bucket, len, trial_is_sound, &t);
    return bitflip_correct(bucket, FIXED, trial_is_sound, &t) ||
           (bitflip_correct_hashed(bucket + FIXED, len - FIXED, load_le64(bucket),
                                   bucket + CHECKSUM_AT) &&
            trial_is_sound(&t));
}

bool bucket_peek_key(struct slice bucket, struct slice position, struct slice *key)
{
    if (!slice_take(&bucket, object_is_packed(bucket) ? PACKED_FIXED : FIXED, key) ||
        !varint_take_string(&bucket, key))
        return false;
    const struct position actual = position_of(*key);

    return slice_equal(position, slice_of(actual.b, sizeof actual.b));
}

int bucket_find(struct slice bucket, struct slice key, struct bucket_reader *r)
{
    size_t at = 0;
    int rc;

    while ((rc = bucket_next(bucket, &at, r)) == 1)
        if (slice_equal(r->object.key, key))
            return 0;
    return rc == 0 ? -ERR_NOTFOUND : rc;
}

int bucket_void(struct slice key, struct buf *out)
{
    static const struct causal nothing;
    struct object_front front = {.key = key, .causal = &nothing};
    uint8_t *base, *end;
    int err = object_reserve(out, object_bound(&front, 0), &base);

    if (err != 0)
        return err;
    end = object_encode_front(base, &front);
    object_encode_finish(base, end);
    buf_filled(out, (size_t)(end - base));
    return 0;
}

struct slice bucket_pack(struct slice bucket, struct bucket_reader *r)
{
    size_t len;

    if (object_is_packed(bucket) || r->object.encoded.len != bucket.len)
        return bucket; /* several objects, or none */
    len = object_pack(&r->object, r->room);
    return len == 0 ? bucket : slice_of(r->room, len);
}

int bucket_replace(struct slice bucket, struct slice key, struct slice object,
                   struct bucket_reader *scratch, struct buf *out)
{
    size_t at = 0, before = out->end;
    int rc, err;

    err = buf_append(out, object.data, object.len);
    if (err != 0)
        return err;
    while ((rc = bucket_next(bucket, &at, scratch)) == 1 && err == 0)
        if (!slice_equal(scratch->object.key, key))
            err = buf_append(out, scratch->object.encoded.data, scratch->object.encoded.len);
    if (err == 0 && rc < 0)
        err = rc;
    if (err != 0)
        out->end = before;
    return err;
}
