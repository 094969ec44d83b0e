/* Lets a pull from another data centre take one round trip, instead of one for each level of its trees.
 *
 * Both ends keep the trees of their last transfer for a while, as *bases*. With its first request, the replica lists the
 * roots that it has. The source answers with its object, and for each new tree with the edits from a base that both have.
 * The replica applies them, and then walks the object's trees as in any pull. A root is a hash, so the walk finds nothing
 * to fetch if the edits were right and complete. Otherwise it fetches the rest.
 *
 *   request  roots, after their length; the replica's version vector, as vnode(8) and n(8)
 *   answer   the object, after its length; then for each tree its base(16), and its edits (tree_diff.h) after their length */
#include "core/available/large/large_impl.h"

#include "base/number.h"
#include "core/available/pages/tree_diff.h"
#include "core/ring/datacenter.h"

#define BASE_US     3000000u
#define BASE_KEYS   4096 /* with more active keys, none gets a base */
#define BASE_PINS   16   /* likewise with more pins of the key */
#define BASE_ID     UINT64_C(0xba5eba5e00000000)
#define READ_LEAVES 8192 /* that a source compares for one answer */
#define DOT_BYTES   16

/* Bases. */

bool large_diff_is_used(const struct large *l, uint16_t member)
{
    return member < ring_node_count(l->env.view) && datacenter_is_remote(l->env.view, member);
}

static bool has_room(const struct large_key *k)
{
    unsigned pins = 0;

    for (const struct large_pin *pin = k->pins; pin != NULL; pin = pin->next)
        pins++;
    return pins < BASE_PINS && k->l->keys.count < BASE_KEYS;
}

void large_diff_end_pin(struct large_key *k, uint64_t id, uint16_t member, bool is_source)
{
    struct large_pin *pin = large_renew(k, id, 0);
    uint64_t base_id = BASE_ID + 2ull * member + is_source + 1;

    if (pin == NULL || pin->partial || !large_diff_is_used(k->l, member) || !has_room(k) ||
        COORD_BUG(BASE_NOT_KEPT))
        return;
    struct large_pin *previous = large_renew(k, base_id, 0);

    if (previous != NULL)
        previous->id = id;
    pin->id = base_id;
    pin->until_us += BASE_US;
}

void large_diff_note_replaced(struct large_key *k, const struct object *old)
{
    const struct large_env *env = &k->l->env;

    if (env->view->remote_datacenters == 0 || k->pins != NULL || !has_room(k))
        return;
    large_pin(k, BASE_ID, old, false); /* without it, the pull fetches pages */
    large_renew(k, BASE_ID, BASE_US);
}

/* At the source. */

static bool has_seen(struct slice vector, struct dot dot)
{
    for (struct slice seen; slice_take(&vector, DOT_BYTES, &seen);)
        if (load_le64(seen.data) == dot.vnode)
            return load_le64(seen.data + 8) >= dot.n;
    return false;
}

/* The newest pin comes first. The `current` roots are the last choice, because a removed tree shares nothing with the others. */
static const struct page_id *find_base(const struct large_key *k, struct slice theirs,
                                       struct slice current, unsigned kind)
{
    for (const struct large_pin *pin = k->pins; pin != NULL; pin = pin->next) {
        for (size_t at = 0; !pin->partial && at < buf_len(&pin->roots); at += PAGE_ID_BYTES) {
            const struct page_id *root = (const struct page_id *)(buf_head(&pin->roots) + at);

            if (page_kind(root) == kind && large_has_root(theirs, root) &&
                !large_has_root(current, root))
                return root;
        }
    }
    return NULL;
}

int large_diff_answer(struct large_key *k, struct slice request, size_t max_bytes,
                      struct buf *answer)
{
    const struct object *own = &k->l->own;
    struct tree_diff_budget budget = {page_scaled(&k->store, READ_LEAVES) * k->store.leaf_bytes,
                                      max_bytes};
    struct buf current = {0}, wanted = {0}, edits = {0};
    struct slice theirs;
    struct sibling s;
    size_t edit_bytes;

    if (!varint_take_string(&request, &theirs) || theirs.len % PAGE_ID_BYTES != 0)
        return -ERR_FORMAT;
    int rc = buf_append_string(answer, own->encoded);

    rc = rc != 0 ? rc : object_mergeable_trees(own, &current, &edit_bytes);
    for (size_t cursor = 0; rc == 0 && object_next(own, &cursor, &s);)
        if (s.flags & SIBLING_MERGEABLE && !has_seen(request, s.dot))
            rc = mergeable_peek_trees(s.value, &wanted, &edit_bytes);
    for (size_t at = 0; rc == 0 && at < buf_len(&wanted); at += PAGE_ID_BYTES) {
        const struct page_id *root = (const struct page_id *)(buf_head(&wanted) + at),
                             *base = find_base(k, theirs, buf_slice(&current), page_kind(root));

        if (base == NULL)
            base = find_base(k, theirs, slice_str(""), page_kind(root));
        if (base == NULL || large_has_root(theirs, root) ||
            large_has_root(slice_of(buf_head(&wanted), at), root))
            continue;
        buf_clear(&edits);
        rc = tree_diff_encode(&k->store, base, root, &budget, &edits);
        rc = rc != 0 ? rc : buf_append(answer, base, sizeof *base);
        rc = rc != 0 ? rc : buf_append_string(answer, buf_slice(&edits));
    }
    buf_free(&current);
    buf_free(&wanted);
    buf_free(&edits);
    return rc;
}

/* At the replica. */

/* The source may choose any of the listed trees, so all must stay until its answer. */
static int pin_all_trees(struct large_key *k, uint64_t pin_id, struct buf *request)
{
    struct buf roots = {0};
    int rc = large_pin(k, pin_id, &k->l->own, false);

    if (rc != 0)
        return rc;
    struct buf *pinned = &large_renew(k, pin_id, COORD_PIN_US)->roots;

    rc = large_complete_roots(k, &k->l->own, &roots);
    for (size_t at = 0; rc == 0 && at < buf_len(&roots); at += PAGE_ID_BYTES) {
        const struct page_id *root = (const struct page_id *)(buf_head(&roots) + at);

        if (page_id_is_set(root) && !large_has_root(buf_slice(pinned), root))
            rc = buf_append(pinned, root, sizeof *root);
    }
    buf_free(&roots);
    return rc != 0 ? rc : buf_append_string(request, buf_slice(pinned));
}

int large_diff_request(struct large_key *k, uint64_t pin_id, struct buf *request)
{
    const struct causal *seen = &k->l->own.causal;
    uint8_t dot[DOT_BYTES];
    int rc = pin_all_trees(k, pin_id, request);

    for (uint32_t i = 0; rc == 0 && i < seen->vector_count; i++) {
        store_le64(store_le64(dot, seen->vector[i].vnode), seen->vector[i].n);
        rc = buf_append(request, dot, sizeof dot);
    }
    return rc;
}

/* The tree that is being built is the last root of the pin. */
static int begin_tree(struct large_pin *pin, struct large_diff *d)
{
    struct slice id;

    if (!slice_take(&d->rest, PAGE_ID_BYTES, &id) || !varint_take_string(&d->rest, &d->edits))
        return -ERR_FORMAT;
    const struct page_id *base = (const struct page_id *)id.data;

    if (!page_id_is_set(base) || !large_has_root(buf_slice(&pin->roots), base))
        return -ERR_FORMAT;
    d->kind = (enum page_kind)page_kind(base);
    return buf_append(&pin->roots, base, sizeof *base);
}

int large_diff_step(struct large_key *k, uint64_t pin_id, struct large_diff *d)
{
    struct large_pin *pin = large_renew(k, pin_id, COORD_PIN_US);

    ASSERT(pin != NULL && !pin->partial);
    if (d->edits.len == 0)
        return d->rest.len == 0 ? 1 : begin_tree(pin, d);
    struct page_id *root = (struct page_id *)(buf_head(&pin->roots) + buf_len(&pin->roots)) - 1,
                   old = *root;
    int rc = tree_diff_apply(&k->store, d->kind, root, &d->edits);

    if (rc == 0 && !COORD_BUG(DIFF_LEAKS_PAGES))
        large_retire(k, slice_of(&old, sizeof old));
    return rc;
}
