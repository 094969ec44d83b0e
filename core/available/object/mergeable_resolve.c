/* Joins the parts of a paged state. See mergeable_resolve.h. */
#include "core/available/object/mergeable_resolve.h"

#include "base/err.h"
#include "base/number.h"
#include "core/available/object/mergeable_impl.h"
#include "core/planted.h"

#define STEP_LEAVES 32 /* that a step reads from one tree */

bool mergeable_is_resolved(const struct mergeable *s)
{
    uint64_t time;

    return s->paged == NULL || (s->paged->part_count == 1 &&
                                (s->paged->parts->size == 0 || !mergeable_string_time(s, &time)));
}

/* Finding the members that the join may change. */

enum filter {
    FILTER_NONE,
    FILTER_NEWER,  /* than the newest surviving cell so far */
    FILTER_UNSEEN, /* by the other part, which may gain it */
    FILTER_SEEN    /* by the other part, which may have removed it */
};

/* The candidates of one step: all from r->next_hash up to `last`, and perhaps more. */
struct search {
    struct mergeable_resolver *r;
    struct buf hashes;
    uint64_t last;

    /* Of the current scan. */
    enum filter filter;
    const struct mergeable_part *other;
    struct page *other_leaf; /* the last one that was looked at */
    size_t bytes;
};

static bool passes(const struct search *search, const struct mergeable_cell *c)
{
    ASSERT(search->other != NULL || search->filter < FILTER_UNSEEN);
    switch (search->filter) {
    case FILTER_NONE:
        break;
    case FILTER_NEWER:
        return c->time >= search->r->newest;
    case FILTER_UNSEEN:
        return !mergeable_vector_covers(search->other->seen, mergeable_last_write(c));
    case FILTER_SEEN:
        return mergeable_vector_covers(search->other->seen, c->dot) ||
               mergeable_vector_covers(search->other->ahead, c->dot);
    }
    return true;
}

static int add_candidate(struct search *search, const struct page_entry *entry, bool wanted)
{
    const struct page_store *store = search->r->state->store;
    uint64_t hash = load_be64(entry->key.data);

    if (hash > search->last)
        return 1;
    if (wanted && buf_append(&search->hashes, &hash, sizeof hash) != 0)
        return -ERR_NOMEM;
    search->bytes += page_entry_size(entry);
    if (hash < search->last && search->bytes < page_scaled(store, STEP_LEAVES) * store->leaf_bytes)
        return 0;
    search->last = hash;
    return 1;
}

/* Most entries of a leaf that differs are equal. Returns 1 for those, 0 or an error. */
static int is_in_other(struct search *search, const struct page_entry *entry)
{
    const struct page *leaf = search->other_leaf;
    uint32_t at = leaf != NULL ? page_search(leaf, entry->key) : 0;
    struct page_entry found;

    if (leaf != NULL && at < leaf->len)
        return slice_equal(leaf->entries[at].key, entry->key) &&
               slice_equal(leaf->entries[at].value, entry->value);
    page_release(search->other_leaf);
    int rc = page_tree_get(search->r->state->store,
                           &(struct page_tree){.root = search->other->members.root}, entry->key,
                           &found, &search->other_leaf);

    return rc != 0 ? rc : slice_equal(found.value, entry->value);
}

static int consider(struct page_scan *scan, const struct page_entry *entry)
{
    struct search *search = scan->arg;
    int rc = search->other != NULL ? is_in_other(search, entry) : 0;

    search->r->compared++;
    if (rc != 0)
        return rc < 0 ? rc : add_candidate(search, entry, false);
    struct mergeable cells = {0};

    mergeable_decode_entry(&cells, entry->value, &cells);
    bool wanted = cells.actor_count > 0;

    for (uint32_t i = 0; i < cells.cell_count && !wanted; i++)
        wanted = passes(search, cells.cells[i]);
    rc = cells.error;
    mergeable_free(&cells);
    return rc != 0 ? rc : add_candidate(search, entry, wanted);
}

static int is_shared(struct page_scan *scan, const struct page_entry *child)
{
    const struct search *search = scan->arg;

    return page_tree_contains(search->r->state->store, &search->other->members.root,
                              page_child(child), child->key);
}

/* The entries in the pages of `part`, except for the pages that `other` has too. */
static int search_pages(struct search *search, const struct mergeable_part *part,
                        enum filter filter, const struct mergeable_part *other)
{
    uint8_t from[sizeof(uint64_t)];

    if (other != NULL && page_id_equal(&part->members.root, &other->members.root))
        return 0;
    store_be64(from, search->r->next_hash);
    struct page_scan scan = {.from = slice_of(from, sizeof from),
                             .expected = (uint64_t)STEP_LEAVES * 64,
                             .omits = other != NULL ? is_shared : NULL,
                             .visit = consider,
                             .arg = search};

    search->filter = filter;
    search->other = other;
    search->bytes = 0;
    search->other_leaf = NULL;
    int rc = page_tree_scan(search->r->state->store,
                            &(struct page_tree){.root = part->members.root}, &scan);

    page_release(search->other_leaf);
    return rc;
}

static int search_edits(struct search *search, struct page_tree *tree)
{
    uint8_t from[sizeof(uint64_t)];
    int rc = 0;

    store_be64(from, search->r->next_hash);
    search->bytes = 0;
    for (uint32_t i = page_tree_first_edit(tree, slice_of(from, sizeof from));
         rc == 0 && i < tree->edit_count; i++)
        rc = add_candidate(search, &tree->edits[i].edit->entry, true);
    return rc < 0 ? rc : 0;
}

/* A patch, or the state of a fallback that began without the key, has not. */
bool mergeable_has_seen_any(const struct mergeable_part *part, const struct mergeable_part *base)
{
    if (part->has_removed_trees && part->ahead.count > 0)
        return true;
    for (uint32_t i = 0; i < part->seen.count; i++) {
        struct dot first = {part->seen.actors[i].seen.vnode, 1};

        if (mergeable_vector_covers(base->seen, first) ||
            mergeable_vector_covers(base->ahead, first))
            return true;
    }
    return false;
}

static int search_part(struct search *search, struct mergeable_part *part)
{
    const struct mergeable_resolver *r = search->r;
    const struct mergeable_part *base = &r->state->paged->parts[r->base];

    ASSERT(base != NULL);
    if (r->phase == MERGEABLE_CHOOSING_TYPE && (part->size == 0 || part->newest < r->newest))
        return 0;
    int rc = search_edits(search, &part->members);

    if (rc != 0)
        return rc;
    if (r->phase == MERGEABLE_CHOOSING_TYPE)
        return search_pages(search, part, FILTER_NEWER, NULL);
    if (part == base)
        return r->visit != NULL ? search_pages(search, base, FILTER_NONE, NULL) : 0;
    rc = search_pages(search, part, FILTER_UNSEEN, base);
    return rc == 0 && mergeable_has_seen_any(part, base) && !COORD_BUG(JOIN_SKIPS_BASE)
               ? search_pages(search, base, FILTER_SEEN, part)
               : rc;
}

/* Joining one entry. */

/* A run that has grown since its tree was removed counts from its total in that tree. */
static int reset_by(const struct mergeable *s, const struct mergeable_removed *tree, uint64_t hash,
                    struct mergeable *cells)
{
    struct mergeable removed = {0};
    struct page_entry entry;
    int rc = mergeable_load_entry(s->store, &(struct page_tree){.root = tree->root}, hash, cells,
                                  &entry);

    mergeable_decode_entry(cells, entry.value, &removed);
    for (uint32_t i = 0; i < cells->cell_count; i++) {
        for (uint32_t j = 0; j < removed.cell_count; j++) {
            struct mergeable_cell *c = cells->cells[i], *old = removed.cells[j];

            if (mergeable_compare_cells(c, old) == 0 && old->total.n > c->reset.n &&
                old->total.n <= c->total.n && !COORD_BUG(REMOVED_TREE_IGNORED)) {
                c->reset = old->total;
                c->reset_ms = tree->removed_ms;
            }
        }
    }
    if (removed.actor_count > 0) { /* the entry had a patch */
        mergeable_remove_cells(&removed, tree->removed_ms);
        mergeable_join_cells(cells, &removed);
    }
    return rc;
}

static bool has_run(const struct mergeable *cells)
{
    for (uint32_t i = 0; i < cells->cell_count; i++)
        if (cells->cells[i]->kind != MERGEABLE_VALUE)
            return true;
    return false;
}

/* `entries` has one for each part. */
static int join_entries(const struct mergeable *s, uint64_t hash, const struct page_entry *entries,
                        struct mergeable *cells)
{
    const struct mergeable_paged *p = s->paged;
    bool patched = false;
    int rc = 0;

    for (uint32_t i = 0; i < p->part_count; i++) {
        struct mergeable one = {0};

        patched |= p->parts[i].ahead.count > 0;
        mergeable_decode_entry(cells, entries[i].value, &one);
        mergeable_set_vector(
            &one, mergeable_vector_join(cells, mergeable_vector(&one), p->parts[i].seen));
        mergeable_join_cells(cells, &one);
    }
    for (uint32_t i = 0; rc == 0 && i < p->removed_count && (patched || has_run(cells)); i++)
        rc = reset_by(s, &p->removed[i], hash, cells);
    return rc != 0 ? rc : cells->error;
}

static void note_newest(struct mergeable_resolver *r, const struct mergeable *cells)
{
    for (uint32_t i = 0; i < cells->cell_count; i++) {
        const struct mergeable_cell *c = cells->cells[i];

        if (mergeable_is_live(c) &&
            (c->time > r->newest || (c->time == r->newest && c->type > r->newest_type))) {
            r->newest = c->time;
            r->newest_type = c->type;
        }
    }
}

static int visit_members(const struct mergeable_resolver *r, struct mergeable *cells)
{
    struct mergeable_member member;

    mergeable_summarize(cells);
    for (uint32_t cursor = 0; mergeable_next(cells, &cursor, &member);)
        if (!r->visit(r->arg, &member))
            return -ERR_CLOSED;
    return cells->error;
}

/* With `probe`, it only asks for the pages. */
static int resolve_entry(struct mergeable_resolver *r, uint64_t hash, bool probe,
                         struct mergeable *cells)
{
    const struct mergeable *s = r->state;
    struct page_entry *entries = mergeable_alloc(cells, s->paged->part_count * sizeof *entries);
    bool builds = r->phase == MERGEABLE_JOINING && r->visit == NULL, equal = true;
    int rc = cells->error;

    for (uint32_t i = 0; rc == 0 && i < s->paged->part_count; i++) {
        rc = mergeable_load_entry(s->store, &s->paged->parts[i].members, hash, cells, &entries[i]);
        equal = equal && slice_equal(entries[i].value, entries[0].value);
    }
    if (rc != 0 || (builds && equal) || (rc = join_entries(s, hash, entries, cells)) != 0 || probe)
        return rc;
    r->memory.store = s->store;
    if (builds)
        r->edit_bytes += mergeable_put_entry(&r->memory, &r->result, mergeable_vector(s),
                                             &entries[r->base], cells);
    else if (r->phase == MERGEABLE_CHOOSING_TYPE)
        note_newest(r, cells);
    else
        return visit_members(r, cells);
    rc = r->memory.error;
    r->memory.error = rc == -ERR_COLD ? 0 : rc;
    return rc;
}

static int resolve_candidates(struct search *search)
{
    uint64_t *hashes = (void *)buf_head(&search->hashes);
    size_t count = buf_len(&search->hashes) / sizeof *hashes;
    bool missed = false;

    if (count > 0)
        qsort(hashes, count, sizeof *hashes, compare_u64);
    for (size_t i = 0; i < count && hashes[i] <= search->last; i++) {
        struct mergeable cells = {0};

        if (i > 0 && hashes[i] == hashes[i - 1])
            continue;
        if (!missed)
            search->r->next_hash = hashes[i];
        int rc = resolve_entry(search->r, hashes[i], missed, &cells);

        mergeable_free(&cells);
        if (rc != 0 && rc != -ERR_COLD)
            return rc;
        missed |= rc == -ERR_COLD;
    }
    return missed ? -ERR_COLD : 0;
}

/* Phases. */

/* Has another part seen this tree and begun anew? Then few of its members will survive. */
static bool was_replaced(const struct mergeable_paged *p, const struct mergeable_part *part)
{
    for (const struct mergeable_part *other = p->parts; other < p->parts + p->part_count; other++)
        if (other->size < part->size / 2 && !dot_equal(other->origin, part->origin) &&
            mergeable_vector_covers(other->seen, part->origin))
            return true;
    return false;
}

/* Any base gives the same result. The one that is nearest to it needs the fewest edits. */
static void begin_joining(struct mergeable_resolver *r)
{
    const struct mergeable_paged *p = r->state->paged;
    uint64_t best = 0;

    for (uint32_t i = 0; i < p->part_count; i++) {
        if (p->parts[i].size >= best && !was_replaced(p, &p->parts[i])) {
            best = p->parts[i].size + 1;
            r->base = i;
        }
    }
    r->phase = MERGEABLE_JOINING;
    r->result = p->parts[r->base];
    mergeable_reserve_edits(&r->memory, &r->result.members, r->result.members.edit_count);
    mergeable_reserve_edits(&r->memory, &r->result.scores, r->result.scores.edit_count);
}

static void start(struct mergeable_resolver *r)
{
    const struct mergeable_paged *p = r->state->paged;
    unsigned types = 0;

    if (mergeable_string_time(r->state, &r->newest)) {
        r->newest_type = MERGEABLE_STRING;
        types = 1u << MERGEABLE_STRING;
    }
    for (uint32_t i = 0; i < p->part_count; i++)
        types |= p->parts[i].size > 0 ? 1u << p->parts[i].type : 0;
    if (__builtin_popcount(types) > 1)
        r->phase = MERGEABLE_CHOOSING_TYPE;
    else
        begin_joining(r);
}

static void install_result(struct mergeable_resolver *r)
{
    struct mergeable *s = r->state;
    struct mergeable_vector ahead = {0};

    for (uint32_t i = 0; i < s->paged->part_count; i++)
        ahead = mergeable_vector_join(s, ahead, s->paged->parts[i].ahead);
    r->result.ahead = mergeable_vector_beyond(s, ahead, mergeable_vector(s));
    r->result.first_edit = (struct dot){0};
    s->paged->parts[0] = r->result;
    s->paged->part_count = 1;
    mergeable_adopt(s, &r->memory);
    mergeable_summarize(s);
}

static void end_phase(struct mergeable_resolver *r)
{
    if (r->phase == MERGEABLE_CHOOSING_TYPE) {
        mergeable_keep_only(r->state, r->newest_type, r->now_ms);
        mergeable_summarize(r->state);
        begin_joining(r);
        return;
    }
    if (r->visit == NULL)
        install_result(r);
    r->phase = MERGEABLE_RESOLVED;
}

int mergeable_resolve_until(struct mergeable_resolver *r, uint64_t last)
{
    struct mergeable *s = r->state;
    struct search search = {.r = r, .last = last};
    int rc = s->error;

    for (uint32_t i = 0; rc == 0 && i < s->paged->part_count; i++)
        rc = search_part(&search, &s->paged->parts[i]);
    if (rc == 0)
        rc = resolve_candidates(&search);
    buf_free(&search.hashes);
    if (rc != 0)
        return rc;
    r->next_hash = search.last + 1;
    return search.last == last;
}

int mergeable_resolve_step(struct mergeable_resolver *r)
{
    struct mergeable *s = r->state;
    int rc = s->error;

    if (rc != 0 || r->phase == MERGEABLE_RESOLVED)
        return rc != 0 ? rc : 1;
    if (r->phase == MERGEABLE_STARTING)
        start(r);
    if ((rc = mergeable_resolve_until(r, UINT64_MAX)) < 0)
        return rc;
    if (rc == 1)
        end_phase(r);
    return s->error != 0 ? s->error : r->phase == MERGEABLE_RESOLVED;
}

int mergeable_resolve_type(struct mergeable_resolver *r)
{
    if (r->phase == MERGEABLE_STARTING)
        start(r);
    int rc = r->phase == MERGEABLE_CHOOSING_TYPE ? mergeable_resolve_step(r) : 0;

    return rc < 0 ? rc : r->phase != MERGEABLE_CHOOSING_TYPE;
}

int mergeable_resolve_apply(struct mergeable_resolver *r)
{
    int rc = mergeable_apply_edits(r->state->store, &r->result);

    if (rc == 1) {
        r->result.members = (struct page_tree){.root = r->result.members.root};
        r->result.scores = (struct page_tree){.root = r->result.scores.root};
        r->edit_bytes = 0;
        mergeable_free(&r->memory);
    }
    return rc;
}

void mergeable_resolve_free(struct mergeable_resolver *r)
{
    mergeable_free(&r->memory);
}
