/* The encoded form of a mergeable state, which mergeable.h and mergeable_paged.h describe. */
#include "core/available/object/mergeable_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "base/varint.h"

enum {
    VERSION = 1,
    HEAD_MAX = 2 + 7 * VARINT_MAX,
    ACTOR_MIN = 10,
    ACTOR_MAX = 8 + 2 * VARINT_MAX,
    CELL_MIN = 14,
    CELL_MAX = 1 + 3 * 8 + 2 * 16 + 8 * VARINT_MAX, /* without its name and bytes */
    REMOVED_MAX = PAGE_ID_BYTES + 8 + VARINT_MAX,
    PART_MAX = 2 * PAGE_ID_BYTES + 1 + 4 * 8 + 6 * VARINT_MAX, /* without its lists */
    EDIT_MIN = 13,
    PAUSE_EDITS = 2048,
    SPARE_CELLS = 4 /* most writes add no more */
};

/* Writing. */

static uint8_t *put_total(uint8_t *p, uint8_t kind, const struct mergeable_total *t)
{
    if (kind == MERGEABLE_INTEGER_RUN)
        return varint_store(p, (uint64_t)t->integer << 1 ^ (t->integer < 0 ? UINT64_MAX : 0));
    mergeable_score_bytes(t->real[0], p);
    mergeable_score_bytes(t->real[1], p + 8);
    return p + 16;
}

static uint8_t *put_dot(uint8_t *p, struct dot dot)
{
    return varint_store(store_le64(p, dot.vnode), dot.n);
}

static uint8_t *put_actors(uint8_t *p, struct mergeable_vector v)
{
    p = varint_store(p, v.count);
    for (uint32_t i = 0; i < v.count; i++)
        p = varint_store(put_dot(p, v.actors[i].seen), v.actors[i].removed_ms);
    return p;
}

/* `s` is NULL in an entry. */
static inline __attribute__((always_inline)) uint8_t *
put_cell(uint8_t *p, const struct mergeable *s, const struct mergeable_cell *c)
{
    *p++ = (uint8_t)(c->type << 4 | c->score_rule << 2 | c->kind);
    p = varint_store(store_le64(varint_store_string(p, c->name), c->time), c->position);
    if (c->kind == MERGEABLE_VALUE && s == NULL)
        return varint_store_string(put_dot(p, c->dot), c->bytes);
    if (c->kind == MERGEABLE_VALUE) {
        uint32_t actor = mergeable_actor_at(s, c->dot.vnode);

        ASSERT(actor < s->actor_count && s->actors[actor].seen.vnode == c->dot.vnode);
        return varint_store_string(varint_store(varint_store(p, actor), c->dot.n), c->bytes);
    }
    p = put_dot(p, c->dot);
    p = put_total(varint_store(p, c->total.n), c->kind, &c->total);
    p = varint_store(p, c->reset.n);
    if (c->reset.n != 0)
        p = varint_store(put_total(p, c->kind, &c->reset), c->reset_ms);
    return c->kind == MERGEABLE_FLOAT_RUN ? varint_store_string(store_le64(p, c->basis), c->bytes)
                                          : p;
}

static size_t bound_of(const struct mergeable *s)
{
    size_t bound = HEAD_MAX + s->base.len + (size_t)s->actor_count * ACTOR_MAX;

    for (uint32_t i = 0; i < s->cell_count; i++)
        bound += CELL_MAX + s->cells[i]->name.len + s->cells[i]->bytes.len;
    return bound;
}

struct slice mergeable_encode_entry(struct mergeable *cells)
{
    uint8_t *start =
        cells->cell_count + cells->actor_count > 0 ? mergeable_alloc(cells, bound_of(cells)) : NULL;

    if (start == NULL)
        return slice_str("");
    uint8_t *p = varint_store(put_actors(start, mergeable_vector(cells)), cells->cell_count);

    for (uint32_t i = 0; i < cells->cell_count; i++)
        p = put_cell(p, NULL, cells->cells[i]);
    return slice_of(start, (size_t)(p - start));
}

/* An edit of the member tree stays even if it has been undone, because a patch needs it. */
static bool is_needed(const struct page_edit *edit, enum page_kind kind)
{
    return kind == PAGE_MEMBERS || edit->entry.count != edit->old_count;
}

static int pause_after(const struct page_store *store, uint32_t edits)
{
    return store != NULL && store->pause != NULL &&
                   edits % page_scaled(store, page_scaled(store, PAUSE_EDITS)) == 0
               ? store->pause(store)
               : 0;
}

static int put_edits(const struct page_store *store, struct buf *out, struct page_tree *tree,
                     enum page_kind kind)
{
    uint32_t count = 0;
    int rc = 0;

    page_tree_sort(tree);
    for (uint32_t i = 0; rc == 0 && i < tree->edit_count; i++) {
        count += is_needed(tree->edits[i].edit, kind);
        rc = pause_after(store, i + 1);
    }
    rc = rc != 0 ? rc : buf_append_varint(out, count);
    for (uint32_t i = 0; rc == 0 && i < tree->edit_count; i++) {
        const struct page_edit *edit = tree->edits[i].edit;

        if (is_needed(edit, kind) &&
            (rc = buf_append_varint(out, 2 * edit->old_count + edit->removes)) == 0)
            rc = page_entry_append(out, &edit->entry);
        rc = rc != 0 ? rc : pause_after(store, i + 1);
    }
    return rc;
}

static uint8_t *put_root(uint8_t *p, const struct page_id *root)
{
    return slice_copy(p, slice_of(root->b, PAGE_ID_BYTES));
}

static int put_paged(const struct mergeable *s, struct buf *out)
{
    const struct mergeable_paged *paged = s->paged;
    struct mergeable_part *part = paged->parts;

    ASSERT(paged->part_count == 1 && !paged->missed);
    uint8_t *start = buf_reserve(out, PART_MAX + (size_t)paged->removed_count * REMOVED_MAX +
                                          (size_t)part->ahead.count * ACTOR_MAX);

    if (start == NULL)
        return -ERR_NOMEM;
    uint8_t *p = put_root(put_root(start, &part->members.root), &part->scores.root);

    p = varint_store(p, paged->removed_count);
    for (uint32_t i = 0; i < paged->removed_count; i++) {
        const struct mergeable_removed *tree = &paged->removed[i];

        p = varint_store(store_le64(put_root(p, &tree->root), tree->run_owner), tree->removed_ms);
    }
    *p++ = (uint8_t)part->type;
    p = varint_store(varint_store(p, part->size), s->last_position);
    p = store_le64(store_le64(p, part->newest), part->run_owner);
    p = put_actors(put_dot(put_dot(p, part->origin), part->first_edit), part->ahead);
    buf_filled(out, (size_t)(p - start));
    int rc = put_edits(s->store, out, &part->members, PAGE_MEMBERS);

    return rc != 0 ? rc : put_edits(s->store, out, &part->scores, PAGE_SCORES);
}

int mergeable_encode(const struct mergeable *s, struct buf *out)
{
    if (s->error != 0)
        return s->error;
    uint8_t *start = buf_reserve(out, bound_of(s)), *p = start;

    if (p == NULL)
        return -ERR_NOMEM;
    *p++ = s->paged != NULL ? MERGEABLE_VERSION_PAGED : VERSION;
    *p++ = (uint8_t)s->type;
    p = varint_store(varint_store(varint_store(p, s->created), s->expiry_time), s->expiry_ms);
    p = varint_store(varint_store(p, s->base_time), s->has_base ? s->base.len + 1 : 0);
    p = put_actors(slice_copy(p, s->base), mergeable_vector(s));
    p = varint_store(p, s->cell_count);
    for (uint32_t i = 0; i < s->cell_count; i++)
        p = put_cell(p, s, s->cells[i]);
    buf_filled(out, (size_t)(p - start));
    return s->paged != NULL ? put_paged(s, out) : 0;
}

size_t mergeable_reset_bytes(const struct mergeable *s)
{
    uint8_t scratch[CELL_MAX];
    size_t bytes = 0;

    for (uint32_t i = 0; i < s->cell_count; i++) {
        struct mergeable_cell c = *s->cells[i];

        if (mergeable_is_live(&c))
            continue;
        bytes += c.name.len + c.bytes.len;
        bytes +=
            (size_t)(varint_store(varint_store(scratch, c.name.len), c.bytes.len) - scratch) - 2;
        c.name.len = c.bytes.len = 0;
        bytes += (size_t)(put_cell(scratch, s, &c) - scratch);
    }
    return bytes;
}

/* Reading. After the first error, every field reads as zero or empty. */

struct reader {
    const uint8_t *p, *end;
    bool failed;
};

static void require(struct reader *r, bool holds)
{
    if (!holds) {
        r->failed = true;
        r->p = r->end;
    }
}

static struct slice take_bytes(struct reader *r, uint64_t len)
{
    require(r, len <= (size_t)(r->end - r->p));
    len = r->failed ? 0 : len;
    r->p += len;
    return slice_of(r->p - len, len);
}

static uint8_t take_byte(struct reader *r)
{
    struct slice bytes = take_bytes(r, 1);

    return bytes.len > 0 ? bytes.data[0] : 0;
}

static uint64_t take_fixed(struct reader *r)
{
    struct slice bytes = take_bytes(r, 8);

    return bytes.len > 0 ? load_le64(bytes.data) : 0;
}

static inline uint64_t take_number(struct reader *r)
{
    uint64_t n;
    const uint8_t *next = varint_load(r->p, r->end, &n);

    require(r, next != NULL);
    if (next == NULL)
        return 0;
    r->p = next;
    return n;
}

static struct slice take_string(struct reader *r)
{
    return take_bytes(r, take_number(r));
}

static uint32_t take_count(struct reader *r, size_t least_bytes)
{
    uint64_t count = take_number(r);

    require(r, count <= (size_t)(r->end - r->p) / least_bytes);
    return r->failed ? 0 : (uint32_t)count;
}

static void take_total(struct reader *r, uint8_t kind, struct mergeable_total *t)
{
    if (kind == MERGEABLE_INTEGER_RUN) {
        uint64_t bits = take_number(r);

        t->integer = (int64_t)(bits >> 1 ^ -(bits & 1));
        return;
    }
    for (size_t i = 0; i < 2; i++) {
        uint64_t bits = take_fixed(r);

        memcpy(&t->real[i], &bits, sizeof bits);
        require(r, __builtin_isfinite(t->real[i]));
    }
}

static struct dot take_dot(struct reader *r)
{
    uint64_t vnode = take_fixed(r);

    return (struct dot){vnode, take_number(r)};
}

/* `s` is NULL in an entry. */
static void take_value(struct reader *r, const struct mergeable *s, struct mergeable_cell *c)
{
    if (s == NULL) {
        c->dot = take_dot(r);
        c->bytes = take_string(r);
        return;
    }
    uint64_t actor = take_number(r);

    c->dot.n = take_number(r);
    c->bytes = take_string(r);
    require(r, c->type != MERGEABLE_STRING && actor < s->actor_count &&
                   c->dot.n <= s->actors[actor].seen.n);
    if (!r->failed)
        c->dot.vnode = s->actors[actor].seen.vnode;
}

static void take_run(struct reader *r, struct mergeable_cell *c)
{
    c->dot = take_dot(r);
    c->total.n = take_number(r);
    take_total(r, c->kind, &c->total);
    c->reset.n = take_number(r);
    if (c->reset.n != 0) {
        take_total(r, c->kind, &c->reset);
        c->reset_ms = take_number(r);
    }
    if (c->kind == MERGEABLE_FLOAT_RUN) {
        c->basis = take_fixed(r);
        c->bytes = take_string(r);
    }
    require(r, c->type != MERGEABLE_SET && c->dot.n <= c->total.n && c->reset.n <= c->total.n);
    require(r, c->type == MERGEABLE_ZSET ? c->kind == MERGEABLE_FLOAT_RUN
                                         : c->kind <= MERGEABLE_FLOAT_RUN);
}

static bool is_type(unsigned type)
{
    return type == MERGEABLE_STRING || (type >= MERGEABLE_SET && type <= MERGEABLE_HASH);
}

static void take_cell(struct reader *r, const struct mergeable *s, struct mergeable_cell *c)
{
    uint8_t first = take_byte(r);

    c->type = first >> 4;
    c->kind = first & 3;
    if (first & 12) {
        c->score_rule = first >> 2 & 3;
        require(r, c->type == MERGEABLE_ZSET && c->kind == MERGEABLE_VALUE &&
                       c->score_rule <= MERGEABLE_LOWERS);
    }
    c->name = take_string(r);
    c->time = take_fixed(r);
    c->position = take_number(r);
    if (c->kind == MERGEABLE_VALUE)
        take_value(r, s, c);
    else
        take_run(r, c);
    require(r, is_type(c->type) && dot_valid(c->dot) &&
                   (c->type != MERGEABLE_STRING || c->name.len == 0));
    require(r, c->type != MERGEABLE_ZSET ||
                   (c->bytes.len == 8 && !__builtin_isnan(mergeable_score(c->bytes))));
}

static void take_head(struct reader *r, struct mergeable_head *head)
{
    uint8_t version = take_byte(r), type = take_byte(r);

    require(r, version == VERSION || version == MERGEABLE_VERSION_PAGED);
    require(r, type == MERGEABLE_NONE || is_type(type));
    head->type = r->failed ? MERGEABLE_NONE : type;
    head->created = take_number(r);
    head->expiry_time = take_number(r);
    head->expiry_ms = take_number(r);
}

bool mergeable_peek(struct slice encoded, struct mergeable_head *head)
{
    struct reader r = {encoded.data, encoded.data + encoded.len, false};

    take_head(&r, head);
    return !r.failed;
}

size_t mergeable_head_len(struct slice encoded)
{
    struct reader r = {encoded.data, encoded.data + encoded.len, false};

    take_head(&r, &(struct mergeable_head){0});
    return r.failed ? 0 : (size_t)(r.p - encoded.data);
}

static void take_actors(struct reader *r, struct mergeable *owner, struct mergeable *out)
{
    uint32_t count = take_count(r, ACTOR_MIN);

    out->actors = mergeable_alloc(owner, count * sizeof *out->actors);
    for (; owner->error == 0 && out->actor_count < count; out->actor_count++) {
        struct mergeable_actor *a = &out->actors[out->actor_count];

        a->seen = take_dot(r);
        a->removed_ms = take_number(r);
        require(r, dot_valid(a->seen) && (a == out->actors || a[-1].seen.vnode < a->seen.vnode));
    }
}

static void take_cells(struct reader *r, struct mergeable *owner, struct mergeable *out,
                       const struct mergeable *actors)
{
    uint32_t count = take_count(r, CELL_MIN);
    struct mergeable_cell *cells = mergeable_alloc(owner, count * sizeof *cells);

    out->cell_room = count + SPARE_CELLS;
    out->cells = mergeable_alloc(owner, out->cell_room * sizeof(void *));
    for (uint32_t i = 0; owner->error == 0 && !r->failed && i < count; i++) {
        cells[i] = (struct mergeable_cell){0};
        take_cell(r, actors, &cells[i]);
        require(r, i == 0 || mergeable_compare_cells(&cells[i - 1], &cells[i]) < 0);
        out->cells[out->cell_count++] = &cells[i];
    }
}

void mergeable_decode_entry(struct mergeable *owner, struct slice value, struct mergeable *out)
{
    if (value.len == 0)
        return;
    struct reader r = {value.data, value.data + value.len, false};

    take_actors(&r, owner, out);
    take_cells(&r, owner, out, NULL);
    for (uint32_t i = 0; i < out->cell_count; i++) {
        require(&r, out->cells[i]->type != MERGEABLE_STRING);
        out->reset_runs += !mergeable_is_live(out->cells[i]);
    }
    if (r.failed || r.p != r.end)
        mergeable_fail(owner, -ERR_CORRUPT);
    if (owner->error != 0)
        out->cell_count = out->actor_count = out->reset_runs = 0;
}

static struct page_id take_root(struct reader *r, enum page_kind kind)
{
    struct page_id root = {{0}};

    slice_copy(root.b, take_bytes(r, PAGE_ID_BYTES));
    require(r, page_kind(&root) == kind || page_id_equal(&root, &(struct page_id){{0}}));
    return root;
}

static void take_removed(struct reader *r, struct mergeable *owner, struct mergeable_paged *paged)
{
    uint32_t count = take_count(r, PAGE_ID_BYTES);

    require(r, count <= MERGEABLE_REMOVED_TREES);
    paged->removed = mergeable_alloc(owner, count * sizeof *paged->removed);
    while (owner->error == 0 && paged->removed_count < count) {
        struct mergeable_removed *tree = &paged->removed[paged->removed_count++];

        tree->root = take_root(r, PAGE_MEMBERS);
        tree->run_owner = take_fixed(r);
        tree->removed_ms = take_number(r);
    }
}

static void take_paged(struct reader *r, struct mergeable *owner, struct mergeable *out)
{
    struct mergeable_paged *paged = mergeable_alloc(owner, sizeof *paged);
    struct mergeable_part *part = mergeable_alloc(owner, sizeof *part);
    struct mergeable ahead = {0};

    if (owner->error != 0)
        return;
    require(r, out->cell_count == 0 || out->cells[out->cell_count - 1]->type == MERGEABLE_STRING);
    *paged = (struct mergeable_paged){.parts = part, .part_count = 1};
    *part = (struct mergeable_part){.seen = mergeable_vector(out)};
    part->members.root = take_root(r, PAGE_MEMBERS);
    part->scores.root = take_root(r, PAGE_SCORES);
    take_removed(r, owner, paged);
    part->has_removed_trees = paged->removed_count > 0;
    uint8_t type = take_byte(r);

    part->size = take_number(r);
    require(r,
            type == MERGEABLE_NONE ? part->size == 0 : is_type(type) && type != MERGEABLE_STRING);
    part->type = r->failed ? MERGEABLE_NONE : type;
    out->last_position = take_number(r);
    part->newest = take_fixed(r);
    part->run_owner = take_fixed(r);
    part->origin = take_dot(r);
    part->first_edit = take_dot(r);
    take_actors(r, owner, &ahead);
    part->ahead = mergeable_vector(&ahead);
    out->paged = paged;
}

static void take_edits(struct reader *r, struct mergeable *owner, struct page_tree *tree,
                       uint32_t count)
{
    struct page_edit *edits = mergeable_alloc(owner, count * sizeof *edits);

    mergeable_reserve_edits(owner, tree, count + SPARE_CELLS);
    for (uint32_t i = 0; owner->error == 0 && !r->failed && i < count; i++) {
        uint64_t bits = take_number(r);
        struct slice rest = slice_of(r->p, (size_t)(r->end - r->p));

        edits[i] = (struct page_edit){.old_count = bits / 2, .removes = bits % 2};
        bool taken = page_entry_take(&rest, &edits[i].entry);

        r->p = rest.data;
        require(r, taken && (i == 0 ||
                             slice_compare_short(edits[i - 1].entry.key, edits[i].entry.key) < 0));
        if (taken)
            tree->edits[tree->edit_count++] = page_edit_ref(&edits[i]);
    }
}

static struct reader take_all_but_edits(struct mergeable *owner, struct slice encoded,
                                        struct mergeable *out)
{
    struct reader r = {encoded.data, encoded.data + encoded.len, false};
    struct mergeable_head head;

    if (encoded.len > 0 && encoded.data[0] > MERGEABLE_VERSION_PAGED)
        mergeable_fail(owner, -ERR_VERSION);
    take_head(&r, &head);
    out->created = head.created;
    out->expiry_time = head.expiry_time;
    out->expiry_ms = head.expiry_ms;
    out->base_time = take_number(&r);
    uint64_t base = take_number(&r);

    out->has_base = base > 0;
    if (out->has_base)
        out->base = take_bytes(&r, base - 1);
    take_actors(&r, owner, out);
    take_cells(&r, owner, out, out);
    if (mergeable_is_paged(encoded))
        take_paged(&r, owner, out);
    return r;
}

void mergeable_decode(struct mergeable *owner, struct slice encoded, struct mergeable *out)
{
    struct reader r = take_all_but_edits(owner, encoded, out);

    if (out->paged != NULL) {
        take_edits(&r, owner, &out->paged->parts->members, take_count(&r, EDIT_MIN));
        take_edits(&r, owner, &out->paged->parts->scores, take_count(&r, EDIT_MIN));
    }
    if (r.failed || r.p != r.end)
        mergeable_fail(owner, -ERR_CORRUPT);
}

void mergeable_defer_edits(struct mergeable *s, struct slice encoded,
                           struct mergeable_edit_reader *edits)
{
    struct reader r = take_all_but_edits(s, encoded, s);

    *edits = (struct mergeable_edit_reader){.kind = PAGE_MEMBERS, .left = take_count(&r, EDIT_MIN)};
    edits->rest = slice_of(r.p, (size_t)(r.end - r.p));
    mergeable_fail(s, r.failed || s->paged == NULL ? -ERR_CORRUPT : 0);
    if (s->error == 0)
        mergeable_summarize(s);
}

static void take_next_edits(struct reader *r, struct mergeable_edit_reader *edits,
                            struct page_tree *tree, uint32_t most)
{
    uint32_t count = edits->left < most ? edits->left : most;

    edits->left -= count;
    take_edits(r, &edits->memory, tree, count);
}

int mergeable_read_edits(struct mergeable_edit_reader *edits, struct mergeable_part *part,
                         uint32_t most)
{
    struct reader r = {edits->rest.data, edits->rest.data + edits->rest.len, false};

    mergeable_free(&edits->memory);
    part->members = (struct page_tree){.root = part->members.root};
    part->scores = (struct page_tree){.root = part->scores.root};
    if (edits->kind == PAGE_MEMBERS)
        take_next_edits(&r, edits, &part->members, most);
    if (edits->kind == PAGE_MEMBERS && edits->left == 0) {
        edits->kind = PAGE_SCORES;
        edits->left = take_count(&r, EDIT_MIN);
    }
    if (edits->kind == PAGE_SCORES)
        take_next_edits(&r, edits, &part->scores, most);
    require(&r, (edits->left == 0) == (r.p == r.end));
    edits->rest = slice_of(r.p, (size_t)(r.end - r.p));
    mergeable_fail(&edits->memory, r.failed ? -ERR_CORRUPT : 0);
    return edits->memory.error;
}

static void list_root(struct mergeable *s, struct buf *roots, const struct page_id *root)
{
    if (page_id_is_set(root))
        mergeable_fail(s, buf_append(roots, root, sizeof *root));
}

int mergeable_peek_trees(struct slice encoded, struct buf *roots, size_t *edit_bytes)
{
    struct mergeable s = {0};

    *edit_bytes = 0;
    if (!mergeable_is_paged(encoded))
        return 0;
    struct reader r = take_all_but_edits(&s, encoded, &s);

    mergeable_fail(&s, r.failed ? -ERR_CORRUPT : 0);
    *edit_bytes = (size_t)(r.end - r.p);
    if (s.error == 0 && s.paged != NULL && roots != NULL) {
        list_root(&s, roots, &s.paged->parts->members.root);
        list_root(&s, roots, &s.paged->parts->scores.root);
        for (uint32_t i = 0; i < s.paged->removed_count; i++)
            list_root(&s, roots, &s.paged->removed[i].root);
    }
    int rc = s.error;

    mergeable_free(&s);
    return rc;
}
