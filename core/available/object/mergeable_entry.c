/* Moves the cells of one member between a paged state and a small state of their own, on which the ordinary changes and
 * the ordinary join run. */
#include "core/available/object/mergeable_impl.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "core/planted.h"

#define SIGN ((uint64_t)1 << 63)

uint64_t mergeable_hash(struct slice name)
{
    return hash128(name.data, name.len).high;
}

int mergeable_load_entry(const struct page_store *store, const struct page_tree *tree,
                         uint64_t hash, struct mergeable *owner, struct page_entry *entry)
{
    uint8_t key[sizeof hash];
    struct page *page;

    *entry = (struct page_entry){0};
    if (store == NULL && page_id_is_set(&tree->root))
        return -ERR_VERSION;
    store_be64(key, hash);
    int rc = page_tree_get(store, tree, slice_of(key, sizeof key), entry, &page);

    entry->key = mergeable_copy(owner, slice_of(key, sizeof key));
    if (page != NULL || (store != NULL && store->only_reads))
        entry->value = mergeable_copy(owner, entry->value);
    page_release(page);
    return rc != 0 ? rc : owner->error;
}

void mergeable_reserve_edits(struct mergeable *owner, struct page_tree *tree, uint32_t room)
{
    struct page_edit_ref *edits = mergeable_alloc(owner, room * sizeof *edits);

    if (edits == NULL)
        return;
    if (tree->edit_count > 0)
        memcpy(edits, tree->edits, tree->edit_count * sizeof *edits);
    tree->edits = edits;
    tree->edit_room = room;
}

static void add_edit(struct mergeable *owner, struct page_tree *tree, struct page_edit edit)
{
    struct page_edit *copy = mergeable_alloc(owner, sizeof *copy);

    if (tree->edit_count == tree->edit_room)
        mergeable_reserve_edits(owner, tree, 2 * tree->edit_count + 8);
    if (owner->error != 0)
        return;
    *copy = edit;
    page_tree_edit(tree, copy);
}

/* The score tree. */

static struct slice score_key(struct mergeable *owner, const struct mergeable_member *member)
{
    uint64_t bits = mergeable_score(member->bytes) == 0 ? 0 : load_le64(member->bytes.data);
    uint8_t *key = mergeable_alloc(owner, sizeof bits + member->name.len);

    if (key == NULL)
        return slice_str("");
    memcpy(store_be64(key, bits & SIGN ? ~bits : bits | SIGN), member->name.data, member->name.len);
    return slice_of(key, sizeof bits + member->name.len);
}

static struct mergeable_member scored_member(struct slice key, uint8_t score[8])
{
    uint64_t bits = load_be64(key.data);

    store_le64(score, bits & SIGN ? bits ^ SIGN : ~bits);
    slice_skip(&key, sizeof bits);
    return (struct mergeable_member){.name = key, .bytes = slice_of(score, sizeof bits)};
}

static bool is_indexed(struct mergeable *owner, const struct page_tree *scores,
                       const struct mergeable_member *member)
{
    struct slice key = score_key(owner, member);
    struct page_entry entry = {0};
    struct page *page = NULL;

    if (owner->store == NULL && page_id_is_set(&scores->root))
        mergeable_fail(owner, -ERR_VERSION);
    if (owner->error == 0)
        mergeable_fail(owner, page_tree_get(owner->store, scores, key, &entry, &page));
    page_release(page);
    return entry.count > 0;
}

static void edit_score(struct mergeable *owner, struct page_tree *scores,
                       const struct mergeable_member *member, bool removes)
{
    add_edit(owner, scores,
             (struct page_edit){.entry = {.key = score_key(owner, member), .count = !removes},
                                .old_count = removes,
                                .removes = removes});
}

/* An entry may have been written in either precision. In the rare case that they differ, the tree decides. */
static void edit_scores(struct mergeable *owner, struct page_tree *scores, struct mergeable *cells,
                        bool removes)
{
    struct mergeable_member member, other;

    cells->type = MERGEABLE_ZSET;
    for (uint32_t cursor = 0; mergeable_next(cells, &cursor, &member);) {
        bool ambiguous = removes && mergeable_other_score(cells, &member, &other);

        if (ambiguous && is_indexed(owner, scores, &other))
            edit_score(owner, scores, &other, true);
        if (!ambiguous || is_indexed(owner, scores, &member))
            edit_score(owner, scores, &member, removes);
    }
    mergeable_fail(owner, cells->error);
}

/* The member tree. */

/* Returns the time of the oldest reset. */
static uint64_t note_cells(struct mergeable_part *part, const struct mergeable *cells)
{
    uint64_t removed_ms = 0;

    for (uint32_t i = 0; i < cells->cell_count; i++) {
        const struct mergeable_cell *c = cells->cells[i];

        if (c->kind != MERGEABLE_VALUE && part->run_owner != c->dot.vnode)
            part->run_owner = part->run_owner == 0 ? c->dot.vnode : MERGEABLE_MANY_OWNERS;
        if (mergeable_is_live(c))
            part->newest = max_u64(part->newest, c->time);
        else
            removed_ms = page_earlier(removed_ms, max_u64(c->reset_ms, 1));
    }
    return removed_ms;
}

size_t mergeable_put_entry(struct mergeable *owner, struct mergeable_part *part,
                           struct mergeable_vector seen, const struct page_entry *old,
                           struct mergeable *cells)
{
    struct page_entry entry = {0};
    struct mergeable before = {0};

    mergeable_set_vector(cells, mergeable_vector_beyond(cells, mergeable_vector(cells), seen));
    entry.value = mergeable_encode_entry(cells);
    mergeable_fail(owner, cells->error);
    if (owner->error != 0 || slice_equal(entry.value, old->value))
        return 0;
    mergeable_summarize(cells);
    entry.key = mergeable_copy(owner, old->key);
    entry.value = mergeable_copy(owner, entry.value);
    entry.count = cells->size;
    entry.removed_ms = note_cells(part, cells);
    if (entry.count > 0)
        part->type = cells->type;
    if (part->type == MERGEABLE_ZSET) {
        mergeable_decode_entry(&before, old->value, &before);
        if (!COORD_BUG(OLD_SCORE_STAYS))
            edit_scores(owner, &part->scores, &before, true);
        edit_scores(owner, &part->scores, cells, false);
        mergeable_free(&before);
    }
    if (owner->error != 0)
        return 0;
    part->size += entry.count - old->count;
    add_edit(owner, &part->members, (struct page_edit){entry, old->count, entry.value.len == 0});
    return sizeof(struct page_edit) + entry.value.len + old->value.len;
}

/* Single members of a resolved state. */

void mergeable_open_member(struct mergeable *s, uint64_t hash, struct mergeable_opened *m)
{
    ASSERT(s->error != 0 || s->paged->part_count == 1);
    m->cells = (struct mergeable){.type = s->type,
                                  .size = s->size,
                                  .last_position = s->last_position,
                                  .write = s->write,
                                  .score_rule = s->score_rule,
                                  .changed = true};
    m->entry = (struct page_entry){0};
    if (s->error != 0)
        return;
    int rc = mergeable_load_entry(s->store, &s->paged->parts->members, hash, &m->cells, &m->entry);

    s->paged->missed |= rc == -ERR_COLD;
    mergeable_decode_entry(&m->cells, m->entry.value, &m->cells);
    mergeable_fail(s, rc != 0 && rc != -ERR_COLD ? rc : m->cells.error);
}

void mergeable_save_member(struct mergeable *s, struct mergeable_opened *m)
{
    s->type = m->cells.type;
    s->size = m->cells.size;
    s->last_position = m->cells.last_position;
    mergeable_see(s, s->write.dot);
    mergeable_drop_own_runs(&m->cells);
    mergeable_put_entry(s, s->paged->parts, mergeable_vector(s), &m->entry, &m->cells);
    mergeable_free(&m->cells);
}

bool mergeable_get_paged(struct mergeable *s, struct slice name, struct slice *bytes)
{
    struct mergeable_opened m;
    struct mergeable_member other;

    mergeable_open_member(s, mergeable_hash(name), &m);
    bool found = mergeable_value(&m.cells, s->type, mergeable_find(&m.cells, s->type, name), bytes);

    /* ZSCORE and ZRANK must agree with the ranges. */
    if (found && s->type == MERGEABLE_ZSET &&
        mergeable_other_score(&m.cells, &(struct mergeable_member){.name = name, .bytes = *bytes},
                              &other) &&
        is_indexed(s, &s->paged->parts->scores, &other))
        *bytes = other.bytes;
    if (found)
        *bytes = mergeable_copy(s, *bytes);
    mergeable_fail(s, m.cells.error);
    mergeable_free(&m.cells);
    return found && s->error == 0;
}

/* Ranges. */

struct visitor {
    mergeable_visit_fn *visit;
    void *arg;
    enum mergeable_type type;
    struct mergeable *cells; /* of the current entry */
};

static bool visit_key(void *arg, struct slice key)
{
    const struct visitor *v = arg;
    uint8_t score[8];
    struct mergeable_member member = scored_member(key, score);

    return v->visit(v->arg, &member);
}

static int visit_score(struct page_scan *scan, const struct page_entry *entry)
{
    return !visit_key(scan->arg, entry->key);
}

static int visit_members(struct page_scan *scan, const struct page_entry *entry)
{
    const struct visitor *v = scan->arg;
    struct mergeable *cells = v->cells;
    struct mergeable_member member;
    int rc = 0;

    mergeable_reuse(cells);
    cells->type = v->type;
    mergeable_decode_entry(cells, entry->value, cells);
    for (uint32_t cursor = 0, rank = 0; rc == 0 && mergeable_next(cells, &cursor, &member);)
        rc = rank++ >= scan->skip && !v->visit(v->arg, &member);
    return cells->error != 0 ? cells->error : rc;
}

/* After a miss the counts are wrong. */
static bool may_read_ranks(struct mergeable *s)
{
    mergeable_fail(s, s->store == NULL ? -ERR_VERSION : s->paged->missed ? -ERR_COLD : 0);
    ASSERT(s->error != 0 || s->paged->part_count == 1);
    return s->error == 0;
}

static void scan_tree(struct mergeable *s, struct page_scan scan, mergeable_visit_fn *visit,
                      void *arg)
{
    struct mergeable_part *part = s->paged->parts;
    struct mergeable cells = {0};
    struct visitor visitor = {visit, arg, s->type, &cells};

    scan.counted = true;
    scan.arg = &visitor;
    if (may_read_ranks(s))
        mergeable_fail(s, page_tree_scan(s->store,
                                         scan.visit == visit_score ? &part->scores : &part->members,
                                         &scan));
    mergeable_free(&cells);
}

void mergeable_visit_ranks(struct mergeable *s, uint64_t rank, uint64_t expected,
                           mergeable_visit_fn *visit, void *arg)
{
    struct page_scan scan = {.skip = rank,
                             .expected = expected,
                             .visit = s->type == MERGEABLE_ZSET ? visit_score : visit_members};

    scan_tree(s, scan, visit, arg);
}

void mergeable_visit_hashes(struct mergeable *s, uint64_t hash, uint64_t expected,
                            mergeable_visit_fn *visit, void *arg)
{
    uint8_t key[sizeof hash];

    store_be64(key, hash);
    struct page_scan scan = {
        .from = slice_of(key, sizeof key), .expected = expected, .visit = visit_members};

    scan_tree(s, scan, visit, arg);
}

uint64_t mergeable_count_before(struct mergeable *s, mergeable_visit_fn *before, void *arg)
{
    uint64_t rank = 0;

    if (may_read_ranks(s))
        s->error = page_tree_rank(s->store, &s->paged->parts->scores, visit_key,
                                  &(struct visitor){before, arg, s->type, NULL}, &rank);
    return min_u64(rank, s->size); /* ZRANGEBYLEX on different scores breaks the precondition */
}
