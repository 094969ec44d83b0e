/* The pins of backups. See coord_pin.h. */
#include "core/coord/coord_pin.h"

#include "core/coord/large_impl.h"

int coord_pin_object(struct coord *c, const struct position *pos, uint64_t id, struct slice object,
                     uint64_t now_us, uint64_t wall_ms)
{
    coord_enter(c, now_us, wall_ms);
    int rc = object_open(&c->large->own, object);

    if (rc != 0 || !object_mergeable_is_paged(&c->large->own))
        return rc;
    struct large_key *k = large_activate(c, pos);

    return k != NULL ? large_pin(k, id, &c->large->own, false) : -ERR_BUSY;
}

void coord_pin_renew(struct coord *c, const struct position *pos, uint64_t id, uint64_t for_us,
                     uint64_t now_us, uint64_t wall_ms)
{
    coord_enter(c, now_us, wall_ms);
    struct large_key *k = large_find(c, pos);

    if (k != NULL && large_renew(k, id, for_us) != NULL)
        large_activate(c, pos);
}

void coord_pin_drop_vnode(struct coord *c, uint32_t partition)
{
    struct hashmap *keys = &c->large->keys;

    for (struct large_key *k = hashmap_next(keys, NULL); k != NULL;
         k = hashmap_next(keys, &k->node)) {
        if (k->partition != partition)
            continue;
        large_abort_jobs(k);
        large_activate(c, &k->store.owner); /* for its waiting requests */
    }
}
