/* The two jobs that build pages, and then replace the own object.
 *
 *   applying  moves one sibling's edits into its trees. The sibling keeps its dot, and the object its digest.
 *   joining   joins all siblings, and stores the result as a write that supersedes them. Reads then need not repeat it.
 *
 * A *release* is a join that drops the trees of an expired key, or removed trees that no write has pruned.
 *
 * Replicas that join the same siblings get the same pages. Joining their results compares no page and is not stored, so
 * they do not keep each other busy. */
#include "core/available/large/large_impl.h"

#define ERROR_US     200000u
#define JOIN_LEAVES  8192 /* a join applies its edits when they take as much memory as these */
#define FEW_SIBLINGS 4

enum rewrite_state {
    REWRITE_APPLYING,      /* the edits of `state` */
    REWRITE_JOINING,       /* the parts of `state` */
    REWRITE_JOIN_APPLYING, /* the edits of the resolver's result, and then joining again */
};

struct large_rewrite {
    enum rewrite_state step;
    bool is_join, is_release;
    struct buf object; /* as it was at the start */
    struct buf roots;  /* of that object */
    uint64_t digest;
    uint64_t horizon_ms; /* of a release */
    struct dot dot;      /* of the sibling whose edits are applied */
    bool must_store;
    enum mergeable_type estimated_type;
    struct mergeable state;
    struct mergeable_edit_reader edits; /* unless it is a join */
    struct mergeable_resolver resolver;
    struct page_id built[2]; /* the roots that the last step has made */
};

bool large_is_joining(const struct large_key *k)
{
    return k->rewrite != NULL && k->rewrite->is_join;
}

int large_rewrite_roots(const struct large_key *k, struct buf *roots)
{
    const struct large_rewrite *w = k->rewrite;

    if (w == NULL)
        return 0;
    int rc = buf_append(roots, w->built, sizeof w->built);

    return rc != 0 || buf_len(&w->roots) == 0
               ? rc
               : buf_append(roots, buf_head(&w->roots), buf_len(&w->roots));
}

void large_rewrite_end(struct large_key *k)
{
    struct large_rewrite *w = k->rewrite;

    if (w == NULL)
        return;
    large_retire(k, buf_slice(&w->roots));
    large_retire(k, slice_of(w->built, sizeof w->built));
    mergeable_resolve_free(&w->resolver);
    mergeable_free(&w->state);
    mergeable_free(&w->edits.memory);
    buf_free(&w->object);
    buf_free(&w->roots);
    free(w);
    k->rewrite = NULL;
}

/* Releasing. */

void large_note_synced(struct large *l, uint32_t partition, uint64_t synced_ms)
{
    ASSERT(partition < LIMIT_PARTITIONS);
    l->synced_ms[partition] = synced_ms;
}

static bool has_members(const struct object *o)
{
    struct mergeable_head head;
    struct sibling s;

    for (size_t cursor = 0; object_next(o, &cursor, &s);)
        if (s.flags & SIBLING_MERGEABLE && mergeable_peek(s.value, &head) &&
            head.type > MERGEABLE_STRING)
            return true;
    return false;
}

/* Until all replicas have been compared since the expiry, one of them may have extended it. */
static bool is_releasable(const struct large *l, uint32_t partition, const struct object *own,
                          const struct mergeable *s, uint64_t *horizon_ms)
{
    const struct mergeable_paged *p = s->paged;

    if (s->error != 0 || p == NULL ||
        l->hooks.standing(l->hooks.arg, partition, horizon_ms) != STANDING_WHOLE ||
        *horizon_ms == 0)
        return false;
    if (s->type != MERGEABLE_NONE)
        return p->removed_count > 0 && p->removed[p->removed_count - 1].removed_ms <= *horizon_ms;
    if (horizon_purges(own, l->wall_ms, l->wall_ms - l->env.late_after_ms * 7 / 8))
        return false; /* a replica may have purged it already, if its clock is a little ahead */
    return has_members(own) && s->expiry_ms != 0 && s->expiry_ms <= l->wall_ms &&
           (s->expiry_ms <= l->synced_ms[partition] || COORD_BUG(EXPIRY_RELEASED_EARLY));
}

void large_release_if_due(struct large *l, const struct position *pos)
{
    uint32_t partition = large_partition(l, pos);
    struct large_key *k = large_find(l, pos);
    struct mergeable s;
    uint64_t horizon_ms;

    if (k != NULL || l->env.index->walk[partition].member[0] != l->env.view->self)
        return;
    object_mergeable_load(&l->own, l->wall_ms, &s);
    if ((s.type == MERGEABLE_NONE || l->scrub.full) &&
        is_releasable(l, partition, &l->own, &s, &horizon_ms) &&
        (k = large_activate(l, pos)) != NULL)
        k->release = LARGE_RELEASE_DUE;
    mergeable_free(&s);
}

static bool has_dead_trees(const struct object *own, const struct mergeable *s)
{
    return s->error == 0 && s->paged != NULL &&
           (s->paged->removed_count > 0 || (s->type == MERGEABLE_NONE && has_members(own)));
}

/* The object may have changed since the release was asked for. */
static bool begin_release(struct large_key *k, const struct object *own, struct mergeable *s)
{
    const struct large *l = k->l;
    uint64_t horizon_ms = UINT64_MAX;
    bool releases = k->release == LARGE_RELEASE_ALL
                        ? has_dead_trees(own, s)
                        : is_releasable(l, k->partition, own, s, &horizon_ms);

    if (!releases || l->host.next_dot(l->host.arg, k->partition, &s->write.dot) != 0)
        return false;
    k->rewrite->horizon_ms = horizon_ms;
    return true;
}

/* Starting. */

static bool find_due_sibling(const struct large_key *k, const struct object *o, struct sibling *s)
{
    for (size_t cursor = 0, bytes; object_next(o, &cursor, s);)
        if (s->flags & SIBLING_MERGEABLE && mergeable_peek_trees(s->value, NULL, &bytes) == 0 &&
            (mergeable_edits_are_due(&k->store, bytes) || (bytes > 0 && k->forced_siblings > 0)))
            return true;
    return false;
}

static int begin(struct large_key *k, struct object *own)
{
    struct large_rewrite *w = k->rewrite = calloc(1, sizeof *w);
    struct sibling s;
    size_t edit_bytes;

    if (w == NULL)
        return -ERR_NOMEM;
    int rc = buf_append(&w->object, own->encoded.data, own->encoded.len);

    rc = rc != 0 ? rc : object_open(own, buf_slice(&w->object));
    if (rc != 0 || (rc = object_mergeable_trees(own, &w->roots, &edit_bytes)) != 0)
        return rc;
    k->roots_changed = false;
    w->is_join = !find_due_sibling(k, own, &s);
    if (w->is_join) {
        object_mergeable_load(own, k->l->wall_ms, &w->state);
        w->step = REWRITE_JOINING;
        w->digest = object_digest(own);
        w->is_release = k->release != LARGE_RELEASE_NONE && begin_release(k, own, &w->state);
        w->must_store = w->is_release || k->join_wanted || own->sibling_count > FEW_SIBLINGS ||
                        COORD_BUG(JOIN_ALWAYS_STORED);
        w->estimated_type = w->state.type;
        w->resolver = (struct mergeable_resolver){.state = &w->state, .now_ms = k->l->wall_ms};
    } else {
        mergeable_defer_edits(&w->state, s.value, &w->edits);
        w->dot = s.dot;
        k->forced_siblings -= k->forced_siblings > 0;
    }
    w->state.store = &k->store;
    return w->state.error;
}

static bool join_is_due(const struct large_key *k)
{
    return k->join_wanted || k->release != LARGE_RELEASE_NONE ||
           (k->join_us != 0 && k->join_us <= k->l->now_us);
}

static int begin_if_needed(struct large_key *k)
{
    struct object *own = &k->l->own;
    int rc = large_load_own(k->l, &k->store.owner);

    if (rc != 0)
        return rc;
    k->edits_due = false;
    if (find_due_sibling(k, own, &(struct sibling){0}))
        return begin(k, own);
    k->forced_siblings = 0;
    if (!join_is_due(k))
        return 0;
    if ((own->sibling_count > 1 || k->release != LARGE_RELEASE_NONE ||
         COORD_BUG(JOIN_ALWAYS_STORED)) &&
        object_mergeable_is_paged(own))
        rc = begin(k, own);
    k->join_wanted = false;
    k->release = LARGE_RELEASE_NONE;
    k->join_us = 0;
    return rc;
}

/* Ending. */

/* Load the own object. Returns 1 if the job has become useless, 0 or an error. */
static int check_own(const struct large_key *k)
{
    const struct large_rewrite *w = k->rewrite;
    const struct object *own = &k->l->own;
    int rc = large_load_own(k->l, &k->store.owner);

    if (rc != 0)
        return rc;
    return w->is_join ? object_digest(own) != w->digest : !object_has_sibling(own, w->dot);
}

/* The join is no new write of a client, so its time directly follows theirs. Only a tombstone counts from now. A
 * released key is a value that expires now instead, because with a later time its expiry could take later writes with it. */
static int store_join(struct large_key *k, struct slice value)
{
    const struct mergeable *s = &k->rewrite->state;
    bool has_expired = k->rewrite->is_release && k->rewrite->estimated_type == MERGEABLE_NONE;
    struct object_write w = {.value = value,
                             .tombstone = s->type == MERGEABLE_NONE && !has_expired};

    if (w.tombstone)
        w.time = hlc_now(k->l->env.hlc, k->l->wall_ms);
    else
        w.expiry_ms = has_expired ? k->l->wall_ms : s->expiry_ms;
    int rc = large_write_own(k, &w, true);

    large_count(k->l, LARGE_JOIN_STORED, rc == 0);
    if (COORD_BUG(JOIN_ALWAYS_STORED))
        k->join_us = k->l->now_us + ERROR_US;
    return rc;
}

static int store_result(struct large_key *k)
{
    struct large_rewrite *w = k->rewrite;
    struct buf value = {0}, object = {0};
    int rc = check_own(k);

    rc = rc != 0 ? rc : mergeable_encode(&w->state, &value);
    if (rc == 0 && w->is_join) {
        rc = store_join(k, buf_slice(&value));
    } else if (rc == 0) {
        rc = object_replace_value(&k->l->own, w->dot, buf_slice(&value), &object);
        rc = rc != 0 ? rc : large_store_own(k, buf_slice(&object));
    }
    buf_free(&value);
    buf_free(&object);
    return rc != 0 ? rc : 1;
}

/* Steps. They return 1 at the end of the job, 0 or an error. */

static void note_built(struct large_key *k, const struct mergeable_part *part)
{
    const struct page_id roots[] = {part->members.root, part->scores.root};

    if (memcmp(k->rewrite->built, roots, sizeof roots) != 0)
        large_retire(k, slice_of(k->rewrite->built, sizeof roots));
    memcpy(k->rewrite->built, roots, sizeof roots);
}

static int join_more(struct large_key *k)
{
    struct large_rewrite *w = k->rewrite;
    int rc = check_own(k);

    if (rc != 0)
        return rc;
    rc = w->resolver.phase == MERGEABLE_STARTING && mergeable_is_resolved(&w->state)
             ? 1
             : mergeable_resolve_step(&w->resolver);
    if (rc < 0)
        return rc;
    if (rc == 1) {
        w->step = REWRITE_APPLYING;
        if (w->is_release)
            mergeable_prune_removed(&w->state, w->horizon_ms);
        return !w->must_store && w->resolver.compared == 0 && w->state.type == w->estimated_type;
    }
    if (w->resolver.edit_bytes / page_scaled(&k->store, page_scaled(&k->store, JOIN_LEAVES)) >=
        k->store.leaf_bytes)
        w->step = REWRITE_JOIN_APPLYING;
    return 0;
}

static int advance(struct large_key *k)
{
    struct large_rewrite *w = k->rewrite;
    int rc = 0;

    ASSERT(k->update == NULL && (w->is_join || w->step == REWRITE_APPLYING));
    switch (w->step) {
    case REWRITE_JOINING:
        return join_more(k);
    case REWRITE_JOIN_APPLYING:
        rc = mergeable_resolve_apply(&w->resolver);
        note_built(k, &w->resolver.result);
        if (rc == 1)
            w->step = REWRITE_JOINING;
        return rc < 0 ? rc : 0;
    case REWRITE_APPLYING:
        rc = w->is_join ? mergeable_apply_edits(&k->store, w->state.paged->parts)
                        : mergeable_apply_deferred(&w->state, &w->edits);
        note_built(k, w->state.paged->parts);
        break;
    }
    return rc == 1 ? store_result(k) : rc;
}

int large_rewrite_step(struct large_key *k)
{
    int rc = 0;

    large_wake_at(k, k->join_us);
    large_wake_at(k, k->error_until_us);
    if (k->rewrite == NULL && !k->edits_due && !join_is_due(k))
        return 0;
    if (k->rewrite == NULL)
        rc = begin_if_needed(k);
    if (rc == 0 && k->rewrite != NULL && (rc = advance(k)) == 0)
        return 1;
    if (large_must_wait(rc))
        return rc;
    large_rewrite_end(k);
    k->wakes = true;
    k->forced_siblings = rc < 0 ? 0 : k->forced_siblings;
    k->edits_due |= k->forced_siblings > 0;
    if (rc == -ERR_CORRUPT)
        large_note_damage(k->l, &k->store.owner);
    if (rc < 0) {
        k->error = rc;
        k->error_until_us = k->l->now_us + ERROR_US;
        k->edits_due = k->join_wanted = false;
        k->release = LARGE_RELEASE_NONE;
        k->join_us = 0;
    }
    return 1;
}
