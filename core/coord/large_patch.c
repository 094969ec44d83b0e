/* Writes of large keys for replicas that lack the pages.
 *
 * Such a replica cannot store the object. If the quorum needs it, it stores the write's patch with a hint instead. The
 * primary that gets the patch first tries to pull the real object. If no primary has it, the patch becomes a sibling. */
#include "core/coord/large_impl.h"

#include "core/coord/coord_event.h"
#include "core/object/object_patch.h"

#define MANY_SIBLINGS   16
#define BEHIND_CHECK_US 100000u
#define BEHIND_US       600000000u /* without a pull for so long, the write is lost or cut off */

/* Sending. */

/* The primaries that may yet acknowledge are better copies. */
static bool is_needed(const struct request *r, uint8_t target)
{
    struct put p = r->u.put;

    p.setup.awaits_all = false;
    return !p.answered && !put_can_spare(&p, target, 0);
}

/* A primary that lags hands its patch to the next one. Reads cannot see a patch, so only a sloppy quorum may count it. */
static uint8_t recipient_of(const struct put *p, uint8_t target)
{
    const struct put_setup *s = &p->setup;
    uint8_t next = (uint8_t)((target + 1) % s->primaries);

    if (target >= s->primaries)
        return p->holds_for[target];
    if (!s->sloppy || s->pw > (s->self < s->primaries) || s->also_pw > 0 || next == target)
        return PUT_NOBODY;
    return next == s->self && s->primaries > 2 ? (uint8_t)((next + 1) % s->primaries) : next;
}

static int send_patch(struct coord *c, struct request *r, uint8_t target, uint8_t recipient)
{
    struct object *written = &c->large->other;
    struct buf patch = {0};
    struct sibling s = {0};
    size_t cursor = 0;

    buf_clear(c->scratch_b);
    int rc = object_open(written, hold_bytes(&c->holds, &r->written, c->scratch_b));

    while (rc == 0 && !(s.flags & SIBLING_MERGEABLE && mergeable_is_paged(s.value)))
        rc = object_next(written, &cursor, &s) ? 0 : -ERR_NOTFOUND;
    rc = rc != 0 ? rc : object_patch_encode(written->key, &s, &patch);
    struct msg m = {
        .kind = MSG_MERGE,
        .u.MERGE = {.request = r->id,
                    .epoch = r->epoch,
                    .flags = r->synced ? MERGE_SYNCED : 0,
                    .object = buf_slice(&patch),
                    .hint = slice_of(c->view->members[r->member[recipient]].id.b, NODE_ID_BYTES)}};

    rc = rc != 0 ? rc : coord_send(c, r->member[target], r->worker[target], &m);
    coord_count(c, COORD_PATCH_SENT, rc == 0);
    buf_free(&patch);
    return rc;
}

void large_patch_offer(struct coord *c, struct request *r, uint8_t target)
{
    const struct put *p = &r->u.put;
    uint8_t recipient = recipient_of(p, target);

    if (p->state[target] != PUT_TARGET_SENT && p->state[target] != PUT_TARGET_LATE)
        return;
    if (r->written.len == 0 || recipient == PUT_NOBODY || !is_needed(r, target) ||
        COORD_BUG(PATCH_NOT_SENT) || send_patch(c, r, target, recipient) != 0)
        coord_put_event(c, r, (struct put_event){.kind = PUT_ON_FAIL, .target = target});
    else /* the primary still needs the real object if the patch becomes a sibling there */
        coord_put_keep_hint(c, r, target < p->setup.primaries ? target : recipient);
}

/* At a primary that lags. */

int large_note_refusal(struct coord *c, const struct position *pos)
{
    struct large_key *k = large_activate(c, pos);
    struct sibling s;

    if (k == NULL)
        return -ERR_BUSY;
    for (size_t cursor = 0; object_next(&c->theirs, &cursor, &s);)
        if (!causal_covers(&c->mine.causal, s.dot) &&
            (k->refused.vnode != s.dot.vnode || k->refused.n < s.dot.n))
            k->refused = s.dot;
    if (k->refused.vnode != 0) {
        c->large_behind += k->behind_until_us == 0;
        k->behind_until_us = c->now_us + BEHIND_US;
    }
    return LARGE_LACKS_PAGES;
}

bool large_has_refused(const struct coord *c, const struct position *pos)
{
    const struct large_key *k = large_find(c, pos);

    return k != NULL && k->behind_until_us != 0 && !COORD_BUG(LAG_NOT_TOLD);
}

int large_patch_step(struct large_key *k)
{
    struct coord *c = k->c;

    large_wake_at(k, k->behind_check_us);
    if (k->behind_until_us == 0 || c->now_us < k->behind_check_us)
        return 0;
    int rc = large_load_own(c, &k->store.owner);

    if (large_must_wait(rc))
        return rc;
    if (k->pull != NULL)
        k->behind_until_us = c->now_us + BEHIND_US;
    if (c->now_us >= k->behind_until_us ||
        (rc == 0 && causal_covers(&c->large->own.causal, k->refused))) {
        k->behind_until_us = 0;
        c->large_behind--;
    }
    k->behind_check_us = c->now_us + BEHIND_CHECK_US;
    return 1;
}

/* Receiving. */

/* It takes a new dot, because the real sibling may still arrive, and has more. A stale vnode may be an old copy
 * that would issue a dot twice, so it uses a vnode ID once. It stores no join, and must not refuse the patch for ever. */
static int add_sibling(struct large_key *k, struct slice key, struct sibling patch, bool stale)
{
    struct object *own = &k->c->large->own;
    struct causal nothing;
    struct object_write w = {.seen = &nothing,
                             .time = patch.time,
                             .expiry_ms = patch.expiry_ms,
                             .tombstone = patch.flags & SIBLING_TOMBSTONE,
                             .value = patch.value};

    if (stale && own->sibling_count >= MANY_SIBLINGS)
        return 0;
    if (stale)
        w.dot = (struct dot){rand_next(&k->c->large->rand) | 1, 1};
    if (own->sibling_count >= MANY_SIBLINGS)
        return object_mergeable_is_paged(own) ? large_await_rewrite(k, &k->join_wanted)
                                              : -ERR_SIBLINGS;
    if (own->encoded.len == 0)
        object_empty(own, key);
    causal_clear(&nothing);
    int rc = large_write_own(k, &w, false);

    coord_count(k->c, COORD_PATCH_APPLIED, rc == 0);
    if (rc == 0 && k->c->host.late != NULL &&
        hlc_ms(patch.time) + k->c->conf.late_after_ms <= k->c->wall_ms)
        k->c->host.late(k->c->host.arg, k->partition);
    return rc;
}

int large_patch_arrives(struct coord *c, const struct object *patch)
{
    struct object *content = &c->large->other;
    uint64_t horizon_ms;
    int rc = object_patch_open(patch, content);

    if (rc != 0)
        return rc;
    struct position pos = position_of(content->key);
    uint32_t partition = large_partition(c, &pos);
    bool stale = coord_standing(c, partition, &horizon_ms) == STANDING_AWAY;

    if (!ring_keeps(c->index, partition, c->view->self) ||
        (stale && COORD_BUG(STALE_IGNORES_PATCH)) ||
        (hlc_ms(content->first.time) <= horizon_ms && COORD_BUG(LATE_PATCH_IS_DEAD)))
        return 0;
    rc = large_load_own(c, &pos);
    if (rc != 0 || causal_covers(&c->large->own.causal, content->first.dot) ||
        object_patch_is_dead(&c->large->own, content, horizon_ms))
        return rc;
    struct large_key *k = large_activate(c, &pos);

    if (k != NULL && large_pull_has_failed(k))
        return COORD_BUG(PATCH_DROPPED) ? 0 : add_sibling(k, content->key, content->first, stale);
    rc = large_pull(c, &pos, content, RING_NO_OWNER, LARGE_BACKGROUND_PATIENCE_US);
    return rc == LARGE_LACKS_PAGES ? -ERR_BUSY : rc;
}
