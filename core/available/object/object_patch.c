/* Encodes and opens the objects of patches. See object_patch.h. */
#include "core/available/object/object_patch.h"

#include "base/err.h"
#include "base/hash.h"
#include "core/available/object/horizon.h"
#include "core/available/object/mergeable_paged.h"
#include "core/available/object/object_codec.h"

/* An object whose only sibling has this state. */
static int wrap(struct slice key, const struct sibling *write, const struct mergeable *state,
                struct buf *out)
{
    struct sibling s = {.dot = write->dot, .time = write->time, .flags = SIBLING_MERGEABLE};
    struct causal seen;
    struct object_front front = {.key = key, .causal = &seen, .sibling_count = 1};
    struct buf value = {0};
    uint8_t *base;
    int rc = mergeable_encode(state, &value);

    if (state->type == MERGEABLE_NONE)
        s.flags |= SIBLING_TOMBSTONE;
    else
        s.expiry_ms = state->expiry_ms;
    s.value = buf_slice(&value);
    causal_clear(&seen);
    ASSERT(causal_raise(&seen, s.dot.vnode, s.dot.n) == 0);
    if (rc == 0 && s.value.len > LIMIT_MERGEABLE_JOINED)
        rc = -ERR_LIMIT;
    if (rc == 0)
        rc = object_reserve(out, object_bound(&front, OBJECT_SIBLING_MAX + s.value.len), &base);
    if (rc == 0) {
        uint8_t *siblings = object_encode_front(base, &front);
        uint8_t *end = object_encode_sibling(siblings, &s);

        object_encode_format(base, siblings, end);
        object_encode_finish(base, end);
        buf_filled(out, (size_t)(end - base));
    }
    buf_free(&value);
    return rc;
}

int object_patch_encode(struct slice key, const struct sibling *sibling, struct buf *out)
{
    struct position pos = position_of(key);
    struct mergeable s = {0};
    struct buf content = {0};
    struct dot first = {0};
    uint8_t name[RECEIPT_KEY], dots[3 * sizeof(uint64_t)];

    mergeable_begin_paged(&s);
    mergeable_join(&s, sibling->value);
    if (s.error == 0)
        first = s.paged->parts->first_edit;
    store_le64(store_le64(store_le64(dots, first.vnode), first.n), sibling->dot.vnode);
    mergeable_make_patch(&s);
    int rc = wrap(key, sibling, &s, &content);

    if (rc == 0)
        rc = wrap(receipt_key(&pos, hash64(dots, sizeof dots), name), sibling,
                  &(struct mergeable){.has_base = true, .base = buf_slice(&content)}, out);
    mergeable_free(&s);
    buf_free(&content);
    return rc;
}

int object_patch_open(const struct object *patch, struct object *content)
{
    struct mergeable s = {0};

    mergeable_join(&s, patch->first.value);
    int rc = s.error != 0 ? s.error : object_open(content, s.base);

    mergeable_free(&s);
    if (rc == 0 && (content->sibling_count != 1 || !object_is_mergeable(content) ||
                    position_slot_of_key(content->key) != position_slot_of_key(patch->key)))
        return -ERR_CORRUPT;
    return rc;
}

bool object_patch_is_dead(const struct object *own, const struct object *content,
                          uint64_t horizon_ms)
{
    struct buf rest = {0};
    int rc = horizon_bury(own, content, horizon_ms, &rest);

    buf_free(&rest);
    return rc != 0;
}
