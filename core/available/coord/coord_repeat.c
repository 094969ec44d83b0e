/* Repeating a request with a newer ring.
 *
 * A replica refuses a coordinator whose preference lists are outdated (coord_change.h). It first sends its own lists of the partition in
 * a PLACEMENT message, so the coordinator need not wait for gossip. If they are newer than those of the request, the coordinator
 * starts a new quorum with them. It then behaves as if its own view had them, which ring_change.h proves to be safe.
 *
 *   - No answer to the first attempt counts in the second.
 *   - A write is not applied again. Only its object is replicated again.
 *   - Each attempt has a newer ring or phase than the one before, and all have the same deadline.
 *
 * The coordinator cannot use lists that name a node which it does not know, and an older peer sends none. The request then retries until
 * its deadline, and follows the coordinator's own view as soon as that is newer. */
#include "core/available/coord/coord_impl.h"

/* A write that is only delayed has its quorum. */
static bool needs_replicas(const struct request *r)
{
    if (r->kind == REQUEST_PUT)
        return !r->u.put.answered && !r->u.put.delayed;
    return r->kind == REQUEST_GET ? !r->u.get.answered : r->kind == REQUEST_QUERY;
}

/* The order of ring_compare(), and then that of the phases. */
static bool is_newer(const struct place *place, const struct request *r)
{
    if (place->epoch != r->epoch)
        return place->epoch > r->epoch;
    int order = memcmp(place->proposer->b, r->proposer.b, NODE_ID_BYTES);

    return order != 0 ? order > 0 : place->phase > r->phase;
}

/* The key is valid until the next use of scratch_b. */
static bool locate(struct coord *c, const struct request *r, struct slice *key, struct place *place)
{
    buf_clear(c->scratch_b);
    *key = hold_bytes(&c->holds, &r->key, c->scratch_b);
    return key->len == r->key.len && coord_place(c, *key, place) &&
           (place->mine || r->kind == REQUEST_QUERY);
}

/* Members are named by their IDs, because two rings may give a member different indices. */
static bool decode_walk(const struct ring_view *view, struct slice ids, uint8_t primaries,
                        struct ring_walk *out)
{
    size_t count = ids.len / NODE_ID_BYTES;

    if (ids.len % NODE_ID_BYTES != 0 || count > LIMIT_WALK || primaries == 0 || primaries > count ||
        primaries > LIMIT_REPLICAS)
        return false;
    *out = (struct ring_walk){.count = (uint8_t)count, .primaries = primaries};
    for (size_t i = 0; i < count; i++) {
        struct node_id id;

        memcpy(id.b, ids.data + i * NODE_ID_BYTES, NODE_ID_BYTES);
        out->member[i] = ring_find(view, &id);
        if (out->member[i] == RING_NO_OWNER)
            return false;
        for (size_t earlier = 0; earlier < i; earlier++)
            if (out->member[earlier] == out->member[i])
                return false;
    }
    out->print = ring_walk_print(view, out, primaries);
    return true;
}

static bool borrow(struct coord *c, const struct msg_PLACEMENT *m, struct repetition *next)
{
    bool moves = m->phase != RING_SETTLED;

    next->borrowed = (struct borrowed_walk){.epoch = m->epoch, .phase = m->phase};
    if (COORD_BUG(PLACEMENT_IGNORED) || m->proposer.len != NODE_ID_BYTES ||
        m->phase > RING_CLOSED ||
        !decode_walk(c->view, m->walk, m->primaries, &next->borrowed.walk) ||
        (moves && !decode_walk(c->view, m->other, m->other_primaries, &next->other)))
        return false;
    memcpy(next->borrowed.proposer.b, m->proposer.data, NODE_ID_BYTES);
    coord_borrow(c, &next->place, &next->borrowed, moves ? &next->other : NULL);
    return true;
}

bool coord_repeat_plan(struct coord *c, const struct request *r, const struct msg_PLACEMENT *m,
                       struct repetition *next)
{
    return needs_replicas(r) && locate(c, r, &next->key, &next->place) &&
           (m == NULL || borrow(c, m, next)) && is_newer(&next->place, r) &&
           c->now_us < r->deadline_us && !COORD_BUG(OLDER_RING_KEPT);
}
