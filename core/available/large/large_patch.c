/* Writes of large keys for replicas that lack the pages.
 *
 * Such a replica cannot store the object. If the quorum needs it, it stores the write's patch with a hint instead. The
 * primary that gets the patch first tries to pull the real object. If no primary has it, the patch becomes a sibling. */
#include "core/available/large/large_impl.h"

#include "core/available/object/object_patch.h"

#define MANY_SIBLINGS   16
#define BEHIND_CHECK_US 100000u
#define BEHIND_US       600000000u /* without a pull for so long, the write is lost or cut off */

/* At a primary that lags. */

int large_note_refusal(struct large *l, const struct position *pos, const struct object *own,
                       const struct object *refused)
{
    struct large_key *k = large_activate(l, pos);
    struct sibling s;

    if (k == NULL)
        return -ERR_BUSY;
    for (size_t cursor = 0; object_next(refused, &cursor, &s);)
        if (!causal_covers(&own->causal, s.dot) &&
            (k->refused.vnode != s.dot.vnode || k->refused.n < s.dot.n))
            k->refused = s.dot;
    if (k->refused.vnode != 0) {
        l->behind_keys += k->behind_until_us == 0;
        k->behind_until_us = l->now_us + BEHIND_US;
    }
    return LARGE_LACKS_PAGES;
}

bool large_is_behind(const struct large *l, const struct position *pos)
{
    const struct large_key *k = l->behind_keys > 0 ? large_find(l, pos) : NULL;

    return k != NULL && k->behind_until_us != 0 && !COORD_BUG(LAG_NOT_TOLD);
}

int large_patch_step(struct large_key *k)
{
    struct large *l = k->l;

    large_wake_at(k, k->behind_check_us);
    if (k->behind_until_us == 0 || l->now_us < k->behind_check_us)
        return 0;
    int rc = large_load_own(l, &k->store.owner);

    if (large_must_wait(rc))
        return rc;
    if (k->pull != NULL)
        k->behind_until_us = l->now_us + BEHIND_US;
    if (l->now_us >= k->behind_until_us || (rc == 0 && causal_covers(&l->own.causal, k->refused))) {
        k->behind_until_us = 0;
        l->behind_keys--;
    }
    k->behind_check_us = l->now_us + BEHIND_CHECK_US;
    return 1;
}

/* Receiving. */

/* It takes a new dot, because the real sibling may still arrive, and has more. A stale vnode may be an old copy
 * that would issue a dot twice, so it uses a vnode ID once. It stores no join, and must not refuse the patch for ever. */
static int add_sibling(struct large_key *k, struct slice key, struct sibling patch, bool stale)
{
    struct object *own = &k->l->own;
    struct causal nothing;
    struct object_write w = {.seen = &nothing,
                             .time = patch.time,
                             .expiry_ms = patch.expiry_ms,
                             .tombstone = patch.flags & SIBLING_TOMBSTONE,
                             .value = patch.value};

    if (stale && own->sibling_count >= MANY_SIBLINGS)
        return 0;
    if (stale)
        w.dot = (struct dot){rand_next(&k->l->rand) | 1, 1};
    if (own->sibling_count >= MANY_SIBLINGS)
        return object_mergeable_is_paged(own) ? large_await_rewrite(k, &k->join_wanted)
                                              : -ERR_SIBLINGS;
    if (own->encoded.len == 0)
        object_empty(own, key);
    causal_clear(&nothing);
    int rc = large_write_own(k, &w, false);

    large_count(k->l, LARGE_PATCH_APPLIED, rc == 0);
    if (rc == 0 && k->l->host.late != NULL &&
        hlc_ms(patch.time) + k->l->env.late_after_ms <= k->l->wall_ms)
        k->l->host.late(k->l->host.arg, k->partition);
    return rc;
}

int large_patch_arrives(struct large *l, const struct object *patch)
{
    struct object *content = &l->other;
    uint64_t horizon_ms;
    int rc = object_patch_open(patch, content);

    if (rc != 0)
        return rc;
    struct position pos = position_of(content->key);
    uint32_t partition = large_partition(l, &pos);
    bool stale = l->hooks.standing(l->hooks.arg, partition, &horizon_ms) == STANDING_AWAY;

    if (!ring_keeps(l->env.index, partition, l->env.view->self) ||
        (stale && COORD_BUG(STALE_IGNORES_PATCH)) ||
        (hlc_ms(content->first.time) <= horizon_ms && COORD_BUG(LATE_PATCH_IS_DEAD)))
        return 0;
    rc = large_load_own(l, &pos);
    if (rc != 0 || causal_covers(&l->own.causal, content->first.dot) ||
        object_patch_is_dead(&l->own, content, horizon_ms))
        return rc;
    struct large_key *k = large_activate(l, &pos);

    if (k != NULL && large_pull_has_failed(k))
        return COORD_BUG(PATCH_DROPPED) ? 0 : add_sibling(k, content->key, content->first, stale);
    rc = large_pull(l, &pos, content, RING_NO_OWNER, LARGE_BACKGROUND_PATIENCE_US);
    return rc == LARGE_LACKS_PAGES ? -ERR_BUSY : rc;
}
