/* Summaries from the first bytes of a bucket. See summary_prefix.h. */
#include "store/row/summary_prefix.h"

#include "core/available/object/mergeable.h"

static_assert(OBJECT_SUMMARY_MAX <= OBJECT_PACK_ROOM, "a reader has room for a summary");

static bool open_prefix(struct slice bucket, struct bucket_reader *r)
{
    int err = object_is_packed(bucket) ? object_unpack_unverified(&r->object, bucket, r->room)
                                       : object_open_unverified(&r->object, bucket);

    return err == 0 && r->object.sibling_count == 1;
}

size_t summary_prefix_len(struct slice key, struct slice bucket)
{
    struct bucket_reader r;

    if (key.len != POSITION_BYTES || bucket.len > SUMMARY_ROW_ABOVE || !open_prefix(bucket, &r))
        return 0;
    struct slice value = r.object.first.value;

    if (!object_is_mergeable(&r.object))
        return bucket.len - value.len;
    size_t head_len = mergeable_head_len(value);

    return head_len > 0 ? bucket.len - value.len + head_len : 0;
}

bool summary_prefix_open(struct slice bucket, struct bucket_reader *r)
{
    uint8_t summary[OBJECT_SUMMARY_MAX];
    size_t len = open_prefix(bucket, r) ? object_summary_encode(&r->object, summary) : 0;

    return len > 0 &&
           object_summary_open(&r->object, slice_of(memcpy(r->room, summary, len), len)) == 0;
}
