/* Deletes the pages of a large key that no tree reaches.
 *
 * A page's last key and level say where it would be in any tree, so a search decides whether it is live. There are no
 * reference counts. The candidates are the roots of replaced trees, and the children of deleted pages. They are kept only
 * in memory, and a scrub finds what a restart or a purge has left behind. */
#include "core/available/large/large_impl.h"

#include "base/number.h"

#define PINS_PER_KEY 64
#define STEP_PAGES   1024
#define STEP_MISSES  32

#define SCRUB_PAGES   256
#define SCRUB_KEYS    16
#define SCRUB_STEP_US 20000u
#define SCRUB_DEAD_US 250000u /* each dead key shortens the rest by this */
#define SCRUB_REST_US 10000000u
#define SCRUB_FULL_US 86400000000ull

/* Stacks of pages. */

static void push(struct large_page **to, struct large_page *page)
{
    page->next = *to;
    *to = page;
}

bool large_push(struct large_page **stack, const struct page_id *id, struct slice last_key)
{
    struct large_page *page = malloc(sizeof *page + last_key.len);

    if (page == NULL)
        return false;
    *page = (struct large_page){.id = *id, .key_len = last_key.len};
    memcpy(page->key, last_key.data, last_key.len);
    push(stack, page);
    return true;
}

static struct large_page *pop(struct large_page **stack)
{
    struct large_page *page = *stack;

    *stack = page->next;
    return page;
}

void large_free_pages(struct large_page **stack)
{
    while (*stack != NULL)
        free(pop(stack));
}

int large_visit_pages(struct large_page **stack, large_visit_fn *visit, void *arg)
{
    struct large_page *kept = NULL;
    unsigned misses = 0;
    int rc = 0;

    for (unsigned i = 0; rc == 0 && *stack != NULL && i < STEP_PAGES && misses < STEP_MISSES; i++) {
        struct large_page *page = pop(stack);

        rc = visit(arg, page);
        if (rc == 0)
            free(page);
        else
            push(&kept, page);
        misses += rc == -ERR_COLD;
        rc = rc == -ERR_COLD ? 0 : rc;
    }
    while (kept != NULL)
        push(stack, pop(&kept));
    return rc == 0 && misses > 0 ? -ERR_COLD : rc;
}

/* Roots. */

static const struct page_id *root_at(struct slice roots, size_t at)
{
    ASSERT(at + PAGE_ID_BYTES <= roots.len);
    return (const struct page_id *)(roots.data + at);
}

bool large_has_root(struct slice roots, const struct page_id *root)
{
    for (size_t at = 0; at < roots.len; at += PAGE_ID_BYTES)
        if (page_id_equal(root_at(roots, at), root))
            return true;
    return false;
}

int large_reaches(const struct large_key *k, struct slice roots, const struct page_id *id,
                  struct slice last_key)
{
    int result = 0;

    for (size_t at = 0; at < roots.len; at += PAGE_ID_BYTES) {
        if (large_has_root(slice_of(roots.data, at), root_at(roots, at)))
            continue; /* several pins often have one tree */
        int rc = page_tree_contains(&k->store, root_at(roots, at), id, last_key);

        if (rc != 0 && rc != -ERR_CORRUPT)
            return rc;
        result = rc != 0 ? rc : result;
    }
    return result;
}

static int add_pinned_roots(const struct large_key *k, bool partial, struct buf *roots)
{
    int rc = 0;

    for (const struct large_pin *pin = k->pins; rc == 0 && pin != NULL; pin = pin->next)
        if (pin->partial == partial && buf_len(&pin->roots) > 0)
            rc = buf_append(roots, buf_head(&pin->roots), buf_len(&pin->roots));
    return rc;
}

int large_complete_roots(const struct large_key *k, const struct object *own, struct buf *roots)
{
    size_t edit_bytes;
    int rc = object_mergeable_trees(own, roots, &edit_bytes);

    rc = rc != 0 ? rc : large_rewrite_roots(k, roots);
    rc = rc != 0 ? rc : large_command_roots(k, roots);
    return rc != 0 ? rc : add_pinned_roots(k, false, roots);
}

void large_retire(struct large_key *k, struct slice roots)
{
    for (size_t at = 0; at < roots.len; at += PAGE_ID_BYTES)
        if (page_id_is_set(root_at(roots, at)))
            large_push(&k->garbage, root_at(roots, at), slice_str(""));
}

/* Pins. */

struct large_pin *large_renew(struct large_key *k, uint64_t id, uint64_t for_us)
{
    struct large_pin *pin = k->pins;

    while (pin != NULL && pin->id != id)
        pin = pin->next;
    if (pin != NULL)
        pin->until_us = k->l->now_us + for_us;
    return pin;
}

int large_pin(struct large_key *k, uint64_t id, const struct object *o, bool partial)
{
    struct large_pin *pin = large_renew(k, id, COORD_PIN_US);
    size_t edit_bytes, count = 0;

    for (const struct large_pin *other = k->pins; other != NULL; other = other->next)
        count += 1 + buf_len(&other->roots) / PAGE_ID_BYTES / LIMIT_SIBLINGS;
    if (count >= PINS_PER_KEY)
        return -ERR_LIMIT;
    if (pin == NULL) {
        pin = malloc(sizeof *pin);
        if (pin == NULL)
            return -ERR_NOMEM;
        *pin = (struct large_pin){
            .next = k->pins, .id = id, .until_us = k->l->now_us + COORD_PIN_US, .partial = partial};
        k->pins = pin;
    }
    return object_mergeable_trees(o, &pin->roots, &edit_bytes);
}

int large_pin_object(struct large *l, const struct position *pos, uint64_t id, struct slice object,
                     uint64_t now_us)
{
    l->now_us = now_us;
    int rc = object_open(&l->own, object);

    if (rc != 0 || !object_mergeable_is_paged(&l->own))
        return rc;
    struct large_key *k = large_activate(l, pos);

    return k != NULL ? large_pin(k, id, &l->own, false) : -ERR_BUSY;
}

void large_pin_renew(struct large *l, const struct position *pos, uint64_t id, uint64_t for_us,
                     uint64_t now_us)
{
    l->now_us = now_us;
    struct large_key *k = large_find(l, pos);

    if (k != NULL && large_renew(k, id, for_us) != NULL)
        large_activate(l, pos);
}

void large_expire_pins(struct large_key *k, uint64_t now_us)
{
    for (struct large_pin **link = &k->pins, *pin; (pin = *link) != NULL;) {
        if (pin->until_us > now_us) {
            large_wake_at(k, pin->until_us);
            link = &pin->next;
            continue;
        }
        *link = pin->next;
        large_retire(k, buf_slice(&pin->roots));
        buf_free(&pin->roots);
        free(pin);
    }
}

/* Collection. */

struct collector {
    struct large_key *k;
    struct buf complete, partial; /* roots */
};

/* A pull stores a parent before its children, so it has not counted on any page below a missing one. In a damaged tree,
 * such a page stays for the repair. */
static int is_live(const struct collector *g, const struct page_id *id, struct slice last_key)
{
    /* A search without the key would miss a live page. */
    ASSERT(last_key.len > 0 || buf_len(&g->complete) + buf_len(&g->partial) == 0);
    int rc = large_reaches(g->k, buf_slice(&g->complete), id, last_key);

    if (rc == -ERR_CORRUPT) {
        large_note_damage(g->k->l, &g->k->store.owner);
        return 1;
    }
    if (rc == 0)
        rc = large_reaches(g->k, buf_slice(&g->partial), id, last_key);
    return rc == -ERR_CORRUPT ? 0 : rc;
}

static int check_children(const struct collector *g, const struct page *branch)
{
    const struct large_key *k = g->k;
    struct slice bytes;
    int result = large_reaches(k, buf_slice(&g->complete), &branch->id, page_last_key(branch));

    if (result != 1) /* an unfinished pull may lack them */
        return result == -ERR_CORRUPT ? 0 : result;
    result = 0;
    for (uint32_t i = 0; i < branch->len; i++) {
        int rc = k->store.get(&k->store, page_child(&branch->entries[i]), &bytes);

        if (rc == -ERR_NOTFOUND || rc == -ERR_CORRUPT)
            large_note_damage(k->l, &k->store.owner);
        else if (rc != 0)
            result = rc;
    }
    return result;
}

static void retire_children(const struct collector *g, const struct page *branch)
{
    struct slice roots = buf_slice(&g->complete);
    bool shared[PAGE_ENTRIES] = {false};

    for (size_t at = 0; at < roots.len; at += PAGE_ID_BYTES)
        page_tree_mark_shared(&g->k->store, root_at(roots, at), branch, shared);
    for (uint32_t i = 0; i < branch->len; i++)
        if (!shared[i])
            large_push(&g->k->garbage, page_child(&branch->entries[i]), branch->entries[i].key);
}

/* `page` is NULL for a leaf that has not been read. */
static int delete_page(const struct collector *g, const struct page_id *id, const struct page *page)
{
    struct large_key *k = g->k;
    struct large *l = k->l;

    INVARIANT(!large_has_root(buf_slice(&g->complete), id));
    INVARIANT(!large_has_root(buf_slice(&g->partial), id));
    /* The children of an unread branch would leak. */
    ASSERT(page != NULL ? page_id_equal(&page->id, id) : page_level(id) == 0);
    int rc = l->host.page_remove(l->host.arg, k->partition, &k->store.owner, id->b);

    if (rc != 0)
        return rc;
    page_cache_evict(k->store.cache, id);
    large_count(l, LARGE_PAGE_DELETED, 1);
    if (page != NULL && page_level(id) > 0 && !COORD_BUG(GC_FORGETS_CHILDREN))
        retire_children(g, page);
    return 0;
}

static int collect(void *arg, const struct large_page *candidate)
{
    const struct collector *g = arg;
    const struct page_id *id = &candidate->id;
    struct slice last_key = slice_of(candidate->key, candidate->key_len);
    bool has_trees = buf_len(&g->complete) + buf_len(&g->partial) > 0;
    struct page *page = NULL;
    int rc;

    if (page_level(id) > 0 || (last_key.len == 0 && has_trees)) {
        rc = page_load(&g->k->store, id, &page);
        if (rc != 0)
            return rc == -ERR_CORRUPT ? 0 : rc; /* deleted with another tree, or never fetched */
        last_key = page_last_key(page);
    }
    rc = is_live(g, id, last_key);
    if (rc == 0)
        rc = delete_page(g, id, page);
    else if (rc == 1)
        rc = page != NULL && candidate->scrubs && page_level(id) > 0 ? check_children(g, page) : 0;
    page_release(page);
    return rc;
}

static int list_live_roots(struct collector *g, const struct object *own)
{
    size_t edit_bytes;
    int rc = COORD_BUG(GC_IGNORES_SIBLING) && own->sibling_count > 1
                 ? mergeable_peek_trees(own->first.value, &g->complete, &edit_bytes)
                 : object_mergeable_trees(own, &g->complete, &edit_bytes);

    rc = rc != 0 ? rc : large_rewrite_roots(g->k, &g->complete);
    if (rc == 0 && !COORD_BUG(GC_IGNORES_COMMAND))
        rc = large_command_roots(g->k, &g->complete);
    if (rc != 0 || COORD_BUG(GC_IGNORES_PIN))
        return rc;
    rc = add_pinned_roots(g->k, false, &g->complete);
    return rc != 0 ? rc : add_pinned_roots(g->k, true, &g->partial);
}

int large_garbage_step(struct large_key *k)
{
    struct collector g = {.k = k};

    if (k->garbage == NULL)
        return 0;
    int rc = 0;

    ASSERT(large_is_mine(k->l, &k->store.owner) && k->l->jobs.entered == NULL);
    /* A rewrite has the object's roots. With its edits, the object may be too large to load for each step. */
    if (k->rewrite != NULL && !k->roots_changed)
        object_empty(&k->l->own, slice_str(""));
    else
        rc = large_load_own(k->l, &k->store.owner);
    rc = rc != 0 ? rc : list_live_roots(&g, &k->l->own);
    rc = rc != 0 ? rc : large_visit_pages(&k->garbage, collect, &g);
    buf_free(&g.complete);
    buf_free(&g.partial);
    if (large_must_wait(rc))
        return rc;
    if (rc != 0)
        large_free_pages(&k->garbage); /* the scrub finds them */
    return k->garbage != NULL;
}

/* The scrub. A quick pass looks only for expired trees, and for the pages of keys without trees. A full pass judges every page. */

void large_scrub_pages(struct large *l)
{
    l->scrub = (struct large_scrub){0};
    l->due_us = 0;
    page_cache_clear(&l->cache);
}

void large_begin_erasure(struct large *l, uint64_t now_us)
{
    large_scrub_pages(l);
    l->scrub.due_us = now_us;
    l->erasure = (struct large_erasure){.is_running = l->host.page_get != NULL, .began_us = now_us};
}

bool large_is_erasing(const struct large *l)
{
    return l->erasure.is_running;
}

/* Once for each key. l->own is its object. */
static void force_edits(struct large_key *k)
{
    struct large_erasure *e = &k->l->erasure;

    if (e->has_forced && position_compare(&e->forced, &k->store.owner) == 0)
        return;
    e->has_forced = k->edits_due = true;
    e->forced = k->store.owner;
    k->forced_siblings = k->l->own.sibling_count;
}

/* The pins from before the erasure keep old trees. */
static bool delays_erasure(const struct large_key *k)
{
    const struct large *l = k->l;

    return l->erasure.is_running &&
           (k->edits_due || k->rewrite != NULL ||
            (k->pins != NULL && l->now_us <= l->erasure.began_us + COORD_PIN_US));
}

/* These return 1 at the end of the ring, 0 or an error. */

static int go_past(struct large_scrub *scrub, struct position pos)
{
    bool more = position_next(&pos);

    memset(scrub->next, 0, sizeof scrub->next);
    memcpy(scrub->next, pos.b, POSITION_BYTES);
    return !more;
}

static int go_past_partition(struct large *l, const struct position *pos)
{
    return go_past(&l->scrub, position_from_high(
                                  position_high(pos) | UINT64_MAX >> l->env.view->q_bits, 0xff));
}

/* `keys` begin with those of scrub->current. */
static int scrub_key(struct large *l, uint8_t (*keys)[COORD_PAGE_KEY], uint32_t count)
{
    struct large_scrub *scrub = &l->scrub;
    struct buf roots = {0};
    size_t edit_bytes = 0;
    int rc = large_load_own(l, &scrub->current);

    rc = rc != 0 ? rc : object_mergeable_trees(&l->own, &roots, &edit_bytes);
    const struct large_key *active = large_find(l, &scrub->current);
    bool in_use = buf_len(&roots) > 0 ||
                  (active != NULL &&
                   (active->pins != NULL || active->rewrite != NULL || active->jobs != NULL));

    if (rc == 0 && buf_len(&roots) > 0)
        large_release_if_due(l, &scrub->current);
    scrub->dead_keys += rc == 0 && (!in_use || large_find(l, &scrub->current) != active);
    buf_free(&roots);
    if (rc != 0 || (in_use && !scrub->full))
        return large_must_wait(rc) ? rc : go_past(scrub, scrub->current);
    struct large_key *k = large_activate(l, &scrub->current);

    if (k != NULL && l->erasure.is_running && edit_bytes > 0)
        force_edits(k);
    for (uint32_t i = 0; i < count && memcmp(keys[i], keys[0], POSITION_BYTES) == 0; i++) {
        if (k == NULL ||
            !large_push(&k->garbage, (const void *)(keys[i] + POSITION_BYTES), slice_str("")))
            return -ERR_BUSY;
        k->garbage->scrubs = true;
        scrub->step_pages++;
        memcpy(scrub->next, keys[i], COORD_PAGE_KEY);
        for (size_t at = COORD_PAGE_KEY; at > 0 && ++scrub->next[at - 1] == 0;)
            at--;
    }
    return -ERR_BUSY; /* until they are judged */
}

static int scrub_next(struct large *l)
{
    struct large_scrub *scrub = &l->scrub;
    uint8_t keys[SCRUB_PAGES][COORD_PAGE_KEY], next[COORD_PAGE_KEY];
    struct position pos;
    uint32_t count = 0;

    for (;;) {
        memcpy(pos.b, scrub->next, POSITION_BYTES);
        if (large_is_mine(l, &pos))
            break;
        if (go_past_partition(l, &pos) == 1)
            return 1;
    }
    bool continues = scrub->full || position_compare(&pos, &scrub->current) == 0;
    int rc = l->host.page_scan(l->host.arg, large_partition(l, &pos), scrub->next,
                               continues ? SCRUB_PAGES : 1, keys, &count, next);

    if (large_must_wait(rc))
        return rc;
    if (count > 0) {
        scrub->found = true;
        memcpy(scrub->current.b, keys[0], POSITION_BYTES);
        return scrub_key(l, keys, count);
    }
    if (rc != 0)
        return go_past_partition(l, &pos);
    memcpy(scrub->next, next, sizeof next);
    return 0;
}

void large_scrub_step(struct large *l)
{
    struct large_scrub *scrub = &l->scrub;
    const struct large_key *k = large_find(l, &scrub->current);
    int rc = k != NULL && (k->garbage != NULL || delays_erasure(k)) ? -ERR_BUSY : 0;
    uint64_t keys = 0;

    if (l->env.view == NULL || l->env.view->epoch == 0 || l->env.view->self == RING_NO_OWNER) {
        scrub->due_us = l->now_us + SCRUB_REST_US;
        l->erasure.is_running = false;
        return;
    }
    if (!scrub->running)
        *scrub = (struct large_scrub){.running = true,
                                      .full = scrub->full_due_us <= l->now_us,
                                      .began_us = l->now_us,
                                      .full_due_us = scrub->full_due_us};
    scrub->step_pages = 0;
    for (; rc == 0 && keys < SCRUB_KEYS; keys++)
        rc = scrub_next(l);
    if (rc == -ERR_COLD)
        l->host.fetch(l->host.arg, 0);
    scrub->due_us = l->now_us + SCRUB_STEP_US;
    /* A long pass has many keys. A step that ends early for a small one pauses only for its share. */
    if (scrub->step_pages > 0 && l->now_us - scrub->began_us > SCRUB_REST_US)
        scrub->due_us = l->now_us + max_u64(SCRUB_STEP_US * keys / SCRUB_KEYS,
                                            SCRUB_STEP_US * scrub->step_pages / SCRUB_PAGES);
    if (rc != 1)
        return;
    uint64_t rest_us = scrub->full ? 0 : 10 * (l->now_us - scrub->began_us);

    rest_us -= min_u64(rest_us, scrub->dead_keys * SCRUB_DEAD_US);
    scrub->running = l->erasure.is_running = false;
    scrub->due_us = scrub->found ? l->now_us + max_u64(rest_us, SCRUB_REST_US) : UINT64_MAX;
    if (scrub->full)
        scrub->full_due_us = l->now_us + SCRUB_FULL_US;
}
