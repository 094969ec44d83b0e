/* What happens to a paged state as a whole: conversions, removal, pruning and patches. See mergeable_paged.h. */
#include "core/available/object/mergeable_impl.h"

#include "base/err.h"
#include "base/number.h"
#include "core/planted.h"

#define PRUNED_PER_WRITE 8 /* entries, besides one for each edit */
#define PRUNED_MOST      1024
#define DECODED_EDITS    1024

#define PENDING_BYTES 1024
#define INLINE_BYTES  3072

/* Each write logs the pending edits again, and applying them logs a path of pages for each. */
bool mergeable_edits_are_due(const struct page_store *store, size_t edit_bytes)
{
    return edit_bytes > (size_t)4 * store->leaf_bytes || edit_bytes > PENDING_BYTES;
}

/* A write logs an inline state whole. Pages would save nothing for a single member. */
size_t mergeable_inline_bytes(const struct mergeable *s)
{
    return s->cell_count > 1 ? INLINE_BYTES : (size_t)64 * s->store->leaf_bytes;
}

void mergeable_begin_paged(struct mergeable *s)
{
    s->paged = mergeable_alloc(s, sizeof *s->paged);
    if (s->paged != NULL)
        *s->paged = (struct mergeable_paged){0};
}

static void add_part(struct mergeable *s, const struct mergeable_part *part)
{
    struct mergeable_paged *p = s->paged;
    uint32_t count = p->part_count;

    if ((count & (count - 1)) == 0) { /* the array doubles at each power of two */
        struct mergeable_part *parts = mergeable_alloc(s, max_u64(2ull * count, 1) * sizeof *parts);

        if (parts == NULL)
            return;
        if (count > 0)
            memcpy(parts, p->parts, count * sizeof *parts);
        p->parts = parts;
    }
    p->parts[p->part_count++] = *part;
}

static void add_removed(struct mergeable *s, struct mergeable_removed tree)
{
    struct mergeable_paged *p = s->paged;
    struct mergeable_removed *list = mergeable_alloc(s, (p->removed_count + 1) * sizeof *list);
    uint32_t count = 0;

    if (list == NULL)
        return;
    for (uint32_t i = 0; i < p->removed_count; i++) {
        if (page_id_equal(&p->removed[i].root, &tree.root))
            tree.removed_ms = max_u64(tree.removed_ms, p->removed[i].removed_ms);
        else
            list[count++] = p->removed[i];
    }
    p->removed = list;
    p->removed_count = (uint32_t)min_u64(count + 1, MERGEABLE_REMOVED_TREES);
    for (; count > 0 && list[count - 1].removed_ms < tree.removed_ms; count--)
        list[count] = list[count - 1];
    list[count] = tree;
}

/* From the inline form. */

static void move_member(struct mergeable *s, struct mergeable_part *part,
                        const struct mergeable *member)
{
    struct mergeable cells = {0};
    struct page_entry old; /* present if another name has the same hash */

    mergeable_fail(s, mergeable_load_entry(NULL, &part->members,
                                           mergeable_hash(member->cells[0]->name), &cells, &old));
    mergeable_decode_entry(&cells, old.value, &cells);
    mergeable_join_cells(&cells, member);
    mergeable_put_entry(s, part, part->seen, &old, &cells);
    mergeable_free(&cells);
}

/* Leave only the cells of the string in `from`. The vector of a paged state also covers its runs: whoever has an increment
 * has seen the earlier writes of its vnode. */
static void move_to_part(struct mergeable *s, struct mergeable *from)
{
    uint32_t strings = mergeable_find(from, MERGEABLE_STRING, slice_str("")).end;
    struct mergeable_part part = {.seen = mergeable_vector(from)};

    for (uint32_t first = strings, end; s->error == 0 && first < from->cell_count; first = end) {
        for (end = first; end < from->cell_count &&
                          mergeable_compare_members(from->cells[first], from->cells[end]) == 0;
             end++)
            mergeable_vector_see(s, &part.seen, mergeable_last_write(from->cells[end]));
        move_member(s, &part,
                    &(struct mergeable){.cells = from->cells + first, .cell_count = end - first});
    }
    for (uint32_t i = strings; i < from->cell_count; i++)
        s->last_position = max_u64(s->last_position, from->cells[i]->position);
    from->cell_count = strings;
    mergeable_set_vector(from, part.seen);
    add_part(s, &part);
}

void mergeable_join_part(struct mergeable *s, struct mergeable *other)
{
    if (other->paged == NULL) {
        move_to_part(s, other);
        return;
    }
    add_part(s, other->paged->parts);
    for (uint32_t i = 0; i < other->paged->removed_count; i++)
        add_removed(s, other->paged->removed[i]);
    s->last_position = max_u64(s->last_position, other->last_position);
}

void mergeable_make_paged(struct mergeable *s)
{
    mergeable_begin_paged(s);
    if (s->error == 0)
        move_to_part(s, s);
    mergeable_summarize(s);
}

/* Removal. */

void mergeable_clear_part(struct mergeable *s, struct mergeable_part *part, uint64_t now_ms)
{
    struct mergeable_part old = *part;

    if (COORD_BUG(DEL_TAKES_PATCH_VECTOR)) {
        old.seen = mergeable_vector_join(s, old.seen, old.ahead);
        mergeable_set_vector(s, mergeable_vector_join(s, mergeable_vector(s), old.ahead));
    }
    /* The actors of an entry must stay with it. They also cover writes of other members, which this removal has not seen. */
    *part = (struct mergeable_part){.seen = old.seen, .ahead = old.ahead};
    part->has_removed_trees = old.has_removed_trees || page_id_is_set(&old.members.root);
    if (old.ahead.count > 0)
        old.run_owner = MERGEABLE_MANY_OWNERS;
    if (old.run_owner == 0)
        return;
    if (page_id_is_set(&old.members.root))
        add_removed(s, (struct mergeable_removed){old.members.root, old.run_owner, now_ms});
    for (uint32_t i = 0; i < old.members.edit_count; i++) {
        const struct page_entry *entry = &old.members.edits[i].edit->entry;
        struct mergeable cells = {.write = s->write};

        mergeable_decode_entry(&cells, entry->value, &cells);
        struct mergeable_vector actors = mergeable_vector(&cells);

        cells.actor_count = 0;
        mergeable_remove_cells(&cells, now_ms);
        mergeable_drop_own_runs(&cells);
        mergeable_set_vector(&cells, actors);
        mergeable_put_entry(s, part, part->seen, &(struct page_entry){.key = entry->key}, &cells);
        mergeable_free(&cells);
    }
}

/* Pruning. */

struct prunable {
    uint64_t horizon_ms;
    uint32_t count, most;
    uint64_t *hashes;
};

static int has_nothing_to_prune(struct page_scan *scan, const struct page_entry *entry)
{
    return entry->removed_ms == 0 ||
           entry->removed_ms > ((const struct prunable *)scan->arg)->horizon_ms;
}

static int note_prunable(struct page_scan *scan, const struct page_entry *entry)
{
    struct prunable *p = scan->arg;

    if (!has_nothing_to_prune(scan, entry))
        p->hashes[p->count++] = load_be64(entry->key.data);
    return p->count == p->most;
}

/* A write prunes more entries than it can leave behind. */
static void prune_entries(struct mergeable *s, uint64_t horizon_ms)
{
    struct page_tree *tree = &s->paged->parts->members;
    uint64_t hashes[PRUNED_MOST];
    struct prunable p = {.horizon_ms = horizon_ms,
                         .most =
                             (uint32_t)min_u64(tree->edit_count + PRUNED_PER_WRITE, PRUNED_MOST),
                         .hashes = hashes};
    struct page_scan scan = {
        .expected = p.most, .omits = has_nothing_to_prune, .visit = note_prunable, .arg = &p};

    mergeable_fail(s, page_tree_scan(s->store, tree, &scan));
    for (uint32_t i = 0; i < p.count && s->error == 0; i++) {
        struct mergeable_opened m;

        mergeable_open_member(s, hashes[i], &m);
        mergeable_prune_runs(&m.cells, horizon_ms);
        mergeable_save_member(s, &m);
    }
    if (s->paged->missed)
        mergeable_fail(s, -ERR_COLD);
}

/* The writer's own runs need no reset totals, as in mergeable_drop_own_runs(). */
void mergeable_prune_removed(struct mergeable *s, uint64_t horizon_ms)
{
    struct mergeable_paged *p = s->paged;
    uint32_t kept = 0;

    for (uint32_t i = 0; i < p->removed_count; i++)
        if (p->removed[i].removed_ms > horizon_ms && p->removed[i].run_owner != s->write.dot.vnode)
            p->removed[kept++] = p->removed[i];
    p->removed_count = kept;
}

/* Back to the inline form. */

static bool fits_inline(const struct mergeable *s)
{
    const struct mergeable_part *part = s->paged->parts;
    size_t bytes = 0;

    if (page_id_is_set(&part->members.root) || s->paged->removed_count > 0 || part->ahead.count > 0)
        return false;
    for (uint32_t i = 0; i < part->members.edit_count; i++)
        bytes += page_entry_size(&part->members.edits[i].edit->entry);
    return !mergeable_edits_are_due(s->store, bytes) &&
           part->members.edit_count < mergeable_inline_cells(s->store);
}

/* A paged state does not record when an actor's last value was removed. */
void mergeable_leave_pages(struct mergeable *s)
{
    for (uint32_t i = 0; i < s->paged->part_count; i++)
        mergeable_set_vector(
            s, mergeable_vector_join(s, mergeable_vector(s), s->paged->parts[i].ahead));
    for (uint32_t i = 0; i < s->actor_count; i++)
        s->actors[i].removed_ms = max_u64(s->actors[i].removed_ms, s->write.now_ms);
    s->paged = NULL;
    mergeable_summarize(s);
}

static void make_inline(struct mergeable *s)
{
    const struct page_tree *tree = &s->paged->parts->members;
    struct mergeable_vector seen = mergeable_vector(s);

    s->actor_count = 0; /* so that the join takes no cell for removed */
    for (uint32_t i = 0; i < tree->edit_count; i++) {
        struct mergeable cells = {0};

        mergeable_decode_entry(s, tree->edits[i].edit->entry.value, &cells);
        cells.actor_count = 0;
        mergeable_join_cells(s, &cells);
    }
    mergeable_set_vector(s, seen);
    mergeable_leave_pages(s);
}

void mergeable_finish_paged(struct mergeable *s, uint64_t horizon_ms)
{
    if (s->error != 0)
        return;
    struct mergeable_part *part = s->paged->parts;

    if (part->size == 0 && part->ahead.count == 0)
        mergeable_clear_part(s, part, s->write.now_ms);
    if (part->run_owner != 0 && horizon_ms != 0)
        prune_entries(s, horizon_ms);
    mergeable_prune_removed(s, horizon_ms);
    if (s->error == 0 && fits_inline(s)) {
        make_inline(s);
        return;
    }
    mergeable_see(s, s->write.dot);
    if (part->origin.vnode == 0)
        part->origin = s->write.dot;
    if (part->first_edit.vnode != s->write.dot.vnode)
        part->first_edit = s->write.dot;
}

int mergeable_apply_edits(const struct page_store *store, struct mergeable_part *part)
{
    int rc = page_tree_apply(store, &part->members, PAGE_MEMBERS);

    if (rc == 0)
        rc = page_tree_apply(store, &part->scores, PAGE_SCORES);
    part->first_edit = (struct dot){0};
    return rc != 0 ? rc : part->members.edit_count + part->scores.edit_count == 0;
}

int mergeable_apply_deferred(struct mergeable *s, struct mergeable_edit_reader *edits)
{
    mergeable_fail(s, edits->memory.error);
    if (s->error != 0)
        return s->error;
    struct mergeable_part *part = s->paged->parts;
    uint32_t most = (uint32_t)page_scaled(s->store, page_scaled(s->store, DECODED_EDITS));
    int rc = part->members.edit_count + part->scores.edit_count == 0
                 ? mergeable_read_edits(edits, part, most)
                 : 0;

    rc = rc != 0 ? rc : mergeable_apply_edits(s->store, part);
    return rc == 1 ? edits->left == 0 : rc;
}

void mergeable_make_patch(struct mergeable *s)
{
    if (s->error != 0)
        return;
    struct mergeable_part *part = s->paged->parts, old = *part;

    /* Without the reset totals in a removed tree, a concurrent increment would bring back its whole run. */
    if (s->paged->removed_count > 0 && !COORD_BUG(PATCH_OMITS_REMOVED_TREE))
        mergeable_fail(s, MERGEABLE_HAS_NO_PATCH);
    s->paged->removed_count = 0;
    if (!page_id_is_set(&old.members.root))
        return; /* the edits are all its members */
    /* The string needs the state's own version vector, so the patch leaves it out. Beside an empty tree, it may be what was written. */
    if (old.size == 0)
        mergeable_fail(s, MERGEABLE_HAS_NO_PATCH);
    if (s->error != 0)
        return;
    s->base_time = s->cell_count = 0;
    *part = (struct mergeable_part){.ahead = mergeable_vector_join(s, old.seen, old.ahead)};
    if (!COORD_BUG(PATCH_RAISES_VECTOR))
        s->actor_count = 0;
    for (uint32_t i = 0; i < old.members.edit_count; i++) {
        const struct page_entry *entry = &old.members.edits[i].edit->entry;
        struct mergeable cells = {0};

        mergeable_decode_entry(&cells, entry->value, &cells);
        mergeable_set_vector(&cells,
                             mergeable_vector_join(&cells, mergeable_vector(&cells), old.seen));
        mergeable_put_entry(s, part, part->seen, &(struct page_entry){.key = entry->key}, &cells);
        mergeable_free(&cells);
    }
    mergeable_summarize(s);
}
