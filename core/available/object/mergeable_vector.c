/* The version vectors of mergeable states. */
#include "core/available/object/mergeable_impl.h"

#include "base/number.h"
#include "base/search.h"

static uint32_t search(struct mergeable_vector v, uint64_t vnode)
{
    return LOWER_BOUND(i, 0, v.count, v.actors[i].seen.vnode < vnode);
}

uint32_t mergeable_actor_at(const struct mergeable *s, uint64_t vnode)
{
    return search(mergeable_vector(s), vnode);
}

bool mergeable_vector_covers(struct mergeable_vector v, struct dot dot)
{
    uint32_t at = search(v, dot.vnode);

    return at < v.count && v.actors[at].seen.vnode == dot.vnode && v.actors[at].seen.n >= dot.n;
}

struct mergeable_vector mergeable_vector_join(struct mergeable *owner, struct mergeable_vector a,
                                              struct mergeable_vector b)
{
    struct mergeable_vector v = {
        .actors = mergeable_alloc(owner, ((size_t)a.count + b.count) * sizeof *v.actors)};
    uint32_t i = 0, j = 0;

    while (v.actors != NULL && (i < a.count || j < b.count)) {
        bool in_a =
            j == b.count || (i < a.count && a.actors[i].seen.vnode <= b.actors[j].seen.vnode);
        struct mergeable_actor x = in_a ? a.actors[i++] : b.actors[j++];

        if (in_a && j < b.count && b.actors[j].seen.vnode == x.seen.vnode) {
            x.seen.n = max_u64(x.seen.n, b.actors[j].seen.n);
            x.removed_ms = max_u64(x.removed_ms, b.actors[j++].removed_ms);
        }
        v.actors[v.count++] = x;
    }
    return v;
}

struct mergeable_vector mergeable_vector_beyond(struct mergeable *owner, struct mergeable_vector v,
                                                struct mergeable_vector other)
{
    struct mergeable_vector rest = {.actors = mergeable_alloc(owner, v.count * sizeof *v.actors)};

    for (uint32_t i = 0; rest.actors != NULL && i < v.count; i++)
        if (!mergeable_vector_covers(other, v.actors[i].seen))
            rest.actors[rest.count++] = (struct mergeable_actor){.seen = v.actors[i].seen};
    return rest;
}

void mergeable_vector_see(struct mergeable *owner, struct mergeable_vector *v, struct dot dot)
{
    uint32_t at = search(*v, dot.vnode);
    struct mergeable_actor actor = {.seen = dot};

    if (at < v->count && v->actors[at].seen.vnode == dot.vnode)
        v->actors[at].seen.n = max_u64(v->actors[at].seen.n, dot.n);
    else
        *v = mergeable_vector_join(owner, *v, (struct mergeable_vector){&actor, 1});
}

void mergeable_see(struct mergeable *s, struct dot dot)
{
    struct mergeable_vector v = mergeable_vector(s);

    mergeable_vector_see(s, &v, dot);
    mergeable_set_vector(s, v);
}
