/* See object_append.h. Each rule stands for a step of coord_merge_in(). */
#include "core/available/object/object_append.h"

#include "base/number.h"
#include "core/available/object/hlc.h"
#include "core/available/object/object_mergeable.h"
#include "core/available/object/receipt.h"
#include "core/planted.h"

/* A dot that the vnode has not issued reveals a rollback. */
static bool names_vnode(const struct causal *seen, uint64_t vnode)
{
    for (uint32_t i = 0; i < seen->cloud_count; i++)
        if (seen->cloud[i].vnode == vnode)
            return true;
    for (uint32_t i = 0; i < seen->vector_count; i++)
        if (seen->vector[i].vnode == vnode)
            return true;
    return false;
}

/* A receipt or a patch changes another key, and a receipt may void one of several siblings. */
static bool involves_other_keys(const struct object *o)
{
    return receipt_parse_key(o->key, &(struct position){{0}}, &(uint64_t){0}) ||
           (o->id_count > 0 && o->sibling_count > 1);
}

bool object_append_is_safe(const struct object *o, uint64_t vnode, uint64_t horizon_ms,
                           uint64_t now_ms)
{
    struct sibling s;

    for (size_t cursor = 0; object_next(o, &cursor, &s);) {
        bool may_be_purged = horizon_ms != 0 && hlc_ms(s.time) <= horizon_ms;

        /* The worker's clock must follow a time that is ahead of it. */
        if (may_be_purged || hlc_ms(max_u64(s.time, s.expiry_time)) > now_ms)
            return false;
    }
    return o->sibling_count > 0 && !names_vnode(&o->causal, vnode) && !involves_other_keys(o) &&
           (!object_mergeable_is_paged(o) || COORD_BUG(APPEND_WITHOUT_PAGES));
}
