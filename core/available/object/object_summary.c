/* Encodes summaries. See object_summary.h. object_codec.c opens them. */
#include "core/available/object/object_summary.h"

#include "core/available/object/mergeable.h"
#include "core/available/object/object_codec.h"

size_t object_summary_encode(const struct object *o, uint8_t out[OBJECT_SUMMARY_MAX])
{
    const struct object_front front = {
        .key = o->key, .causal = &o->causal, .sibling_count = o->sibling_count};
    size_t head_len = 0;
    struct sibling s;

    if (object_is_mergeable(o)) {
        head_len = o->sibling_count == 1 ? mergeable_head_len(o->first.value) : 0;
        if (head_len == 0)
            return 0;
    }
    if (object_bound(&front, (size_t)o->sibling_count * OBJECT_SIBLING_MAX + head_len) >
        OBJECT_SUMMARY_MAX)
        return 0;
    uint8_t *end = object_encode_front(out, &front);

    for (size_t cursor = 0; object_next(o, &cursor, &s);) {
        s.value.len = head_len;
        end = object_encode_sibling(end, &s);
    }
    out[0] = o->encoded.data[0];
    out[1] = OBJECT_TYPE_SUMMARY;
    object_encode_finish(out, end);
    return (size_t)(end - out);
}
