/* See pages.h. Pages are immutable, so the simulator keeps each once, with a bit for each node that has it. */
#define RANDOM_STREAM RANDOM_PAGES
#include "tests/sim/pages.h"

#include "base/err.h"
#include "base/hash.h"
#include "core/available/large/large.h"
#include "core/available/object/object_mergeable.h"

#define CACHED_US MS(50) /* after a miss */

struct disk_page {
    struct page *page;
    uint32_t nodes[PAGES_IMAGES];
    uint64_t missed_us[SIM_NODES];
    struct disk_page *children[]; /* NULL until they are looked up */
};

struct disk_pages {
    struct disk_page **sorted; /* by id */
    uint32_t count;
    uint32_t damaged, purged; /* bit per node */
    uint32_t awaits_scrub;    /* likewise: it may have garbage until the daily scrub */
    uint64_t put_us;          /* when a node has last stored one */
    uint64_t released_us;     /* when a node has last released expired members */
};

uint32_t pages_leaf_bytes(uint64_t seed)
{
    static const uint32_t sizes[] = {32, 48, 64, 96, 128};

    return sizes[hash64_seed(&seed, sizeof seed, 3) % (sizeof sizes / sizeof sizes[0])];
}

static struct disk_pages *pages_of(struct sim *s, unsigned key)
{
    ASSERT(key < s->keys);
    if (s->key[key].pages == NULL)
        s->key[key].pages = calloc(1, sizeof(struct disk_pages));
    ASSERT(s->key[key].pages != NULL);
    return s->key[key].pages;
}

static uint32_t search(const struct disk_pages *all, const uint8_t *id)
{
    uint32_t low = 0, high = all->count;

    while (low < high) {
        uint32_t middle = (low + high) / 2;

        if (memcmp(all->sorted[middle]->page->id.b, id, PAGE_ID_BYTES) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static struct disk_page *find(const struct disk_pages *all, const uint8_t *id)
{
    uint32_t at = search(all, id);

    return at < all->count && memcmp(all->sorted[at]->page->id.b, id, PAGE_ID_BYTES) == 0
               ? all->sorted[at]
               : NULL;
}

static struct disk_page *find_or_add(struct disk_pages *all, const uint8_t *id, struct slice bytes)
{
    struct disk_page *p = find(all, id);
    struct page *page;

    if (p != NULL) {
        ASSERT(slice_equal(p->page->bytes, bytes));
        return p;
    }
    uint32_t at = search(all, id);

    ASSERT(page_decode((const struct page_id *)id, bytes, &page) == 0);
    p = calloc(1, sizeof *p + page->len * sizeof(void *));
    struct disk_page **sorted = realloc(all->sorted, (all->count + 1) * sizeof(void *));

    ASSERT(p != NULL && sorted != NULL);
    memmove(sorted + at + 1, sorted + at, (all->count++ - at) * sizeof(void *));
    all->sorted = sorted;
    p->page = page;
    return sorted[at] = p;
}

static bool is_at(const struct disk_page *p, unsigned node)
{
    return p != NULL && p->nodes[PAGES_LIVE] >> node & 1;
}

static int get_from_any_node(const struct page_store *store, const struct page_id *id,
                             struct slice *bytes)
{
    const struct disk_page *p = find(store->arg, id->b);

    if (p != NULL)
        *bytes = p->page->bytes;
    return p != NULL ? 0 : -ERR_NOTFOUND;
}

struct page_store pages_of_all_nodes(struct sim *s, unsigned key)
{
    static struct page_cache cache;

    return (struct page_store){.get = get_from_any_node,
                               .arg = pages_of(s, key),
                               .cache = &cache,
                               .leaf_bytes = PAGE_LEAF_BYTES};
}

/* Reachability. It visits every page, unlike the search that it checks. */

struct traversal {
    const struct disk_pages *all;
    unsigned node;
    const struct disk_page *wanted;
    bool has_trees, found, incomplete, lacks_root;
};

/* NOLINTNEXTLINE(misc-no-recursion): the level falls with each call */
static void traverse_page(struct traversal *t, struct disk_page *p)
{
    t->found |= p == t->wanted;
    t->incomplete |= !is_at(p, t->node);
    for (uint32_t i = 0; p != NULL && page_level(&p->page->id) > 0 && i < p->page->len; i++) {
        if (p->children[i] == NULL)
            p->children[i] = find(t->all, page_child(&p->page->entries[i])->b);
        traverse_page(t, p->children[i]);
    }
}

static struct traversal traverse(struct sim *s, unsigned node, unsigned key,
                                 const struct disk_page *wanted)
{
    static struct object o;
    static struct buf roots;
    const struct image *live = &s->node[node].disk.live;
    const struct blob *b = live->object[key];
    struct traversal t = {.all = pages_of(s, key), .node = node, .wanted = wanted};
    size_t edit_bytes;

    if (b == NULL || live->damaged[key] != SOUND)
        return t;
    buf_clear(&roots);
    ASSERT(object_open(&o, slice_of(b->bytes, b->len)) == 0);
    ASSERT(object_mergeable_trees(&o, &roots, &edit_bytes) == 0);
    t.has_trees = buf_len(&roots) > 0;
    for (size_t at = 0; at < buf_len(&roots); at += PAGE_ID_BYTES) {
        struct disk_page *root = find(t.all, buf_head(&roots) + at);

        t.lacks_root |= !is_at(root, node);
        traverse_page(&t, root);
    }
    return t;
}

/* The host. */

static int host_get(void *arg, uint32_t partition, const struct position *pos, const uint8_t *id,
                    struct slice *page)
{
    struct worker *w = arg;
    struct sim *s = w->sim;
    unsigned key = disk_row_at(s, pos);
    struct disk_pages *all = pages_of(s, key);
    struct disk_page *p = find(all, id);

    ASSERT(partition == s->key[key].partition);
    *page = disk_lend(w, is_at(p, w->node) ? p->page->bytes : slice_str(""));
    if (p != NULL && s->now > p->missed_us[w->node] + CACHED_US && cold_misses(w))
        p->missed_us[w->node] = s->now;
    if (p != NULL && p->missed_us[w->node] == s->now)
        return -ERR_COLD;
    if (is_at(p, w->node))
        return 0;
    if (s->serving_pages && all->damaged == 0)
        sim_fail(s, "%s: node %u lacks a page that it has pinned", s->key[key].name, w->node);
    return -ERR_NOTFOUND;
}

static void journal(struct worker *w, enum op_kind kind, unsigned key, struct disk_page *p)
{
    struct op op = {.kind = (uint8_t)kind, .key = (uint16_t)key, .page = p};

    sim_trace(w->sim, kind == OP_PAGE_PUT ? "put page" : "remove page", w->node, key,
              load_be64(p->page->id.b));
    pages_apply(&op, w->node, PAGES_LIVE);
    disk_append(w, op);
}

static int host_put(void *arg, uint32_t partition, const struct position *pos, const uint8_t *id,
                    struct slice page)
{
    struct worker *w = arg;
    struct sim *s = w->sim;
    unsigned key = disk_row_at(s, pos);

    if (sim_percent(s, 1) || s->pages_stalled >> w->node & 1)
        return -ERR_BUSY;
    if (s->chaos && !s->calm && s->options.seed % 3 == 0 && rand_below(sim_rand(s), 300) == 0) {
        sim_trace(s, "disk full", w->node, key, 0);
        s->node[w->node].trouble_at = s->now + MS(100); /* it then pauses the key's pulls */
        pages_of(s, key)->awaits_scrub |= 1u << w->node;
        return -ERR_DISKFULL;
    }
    if (s->node[w->node].disk.vnode[partition].id == 0)
        disk_vnode_create(s, w->node, partition);
    pages_of(s, key)->put_us = s->now;
    journal(w, OP_PAGE_PUT, key, find_or_add(pages_of(s, key), id, page));
    return 0;
}

static int host_remove(void *arg, uint32_t partition, const struct position *pos, const uint8_t *id)
{
    struct worker *w = arg;
    struct sim *s = w->sim;
    unsigned key = disk_row_at(s, pos);
    struct disk_page *p = find(pages_of(s, key), id);

    ASSERT(partition == s->key[key].partition);
    if (sim_percent(s, 1))
        return -ERR_BUSY;
    if (!is_at(p, w->node))
        return 0;
    if (traverse(s, w->node, key, p).found)
        sim_fail(s, "%s: node %u deletes a page that its object reaches", s->key[key].name,
                 w->node);
    journal(w, OP_PAGE_REMOVE, key, p);
    return 0;
}

static int host_scan(void *arg, uint32_t partition, const uint8_t *from, uint32_t max,
                     uint8_t (*keys)[COORD_PAGE_KEY], uint32_t *count, uint8_t *next)
{
    struct worker *w = arg;
    struct sim *s = w->sim;

    *count = 0;
    if (sim_percent(s, 20) && cold_misses(w))
        return -ERR_COLD;
    FOR_ROWS (s, partition, k) {
        const struct disk_pages *all = s->key[k].pages;
        int order = memcmp(s->key[k].position.b, from, POSITION_BYTES);

        if (all == NULL || order < 0)
            continue;
        for (uint32_t i = order == 0 ? search(all, from + POSITION_BYTES) : 0; i < all->count;
             i++) {
            if (!is_at(all->sorted[i], w->node))
                continue;
            uint8_t *out = *count < max ? keys[*count] : next;

            memcpy(out, s->key[k].position.b, POSITION_BYTES);
            memcpy(out + POSITION_BYTES, all->sorted[i]->page->id.b, PAGE_ID_BYTES);
            if (*count == max)
                return 0;
            ++*count;
        }
    }
    return 1;
}

void pages_fill_host(struct coord_host *host)
{
    host->page_get = host_get;
    host->page_put = host_put;
    host->page_remove = host_remove;
    host->page_scan = host_scan;
}

/* Events of the disk. */

static void set_bit(uint32_t *nodes, unsigned node, bool value)
{
    *nodes = (*nodes & ~(1u << node)) | (uint32_t)value << node;
}

void pages_apply(const struct op *op, unsigned node, enum pages_image image)
{
    set_bit(&op->page->nodes[image], node, op->kind == OP_PAGE_PUT);
}

void pages_copy(struct sim *s, unsigned node, unsigned key, enum pages_image to,
                enum pages_image from)
{
    const struct disk_pages *all = s->key[key].pages;

    for (uint32_t i = 0; all != NULL && i < all->count; i++)
        set_bit(&all->sorted[i]->nodes[to], node, all->sorted[i]->nodes[from] >> node & 1);
}

void pages_erase(struct sim *s, unsigned node, unsigned key)
{
    const struct worker *w = &s->node[node].worker[worker_of_key(s, node, key)];

    pages_copy(s, node, key, PAGES_LIVE, PAGES_NONE);
    pages_copy(s, node, key, PAGES_DURABLE, PAGES_NONE);
    if (w->up)
        large_drop_vnode(coord_large(w->coord), s->key[key].partition);
}

void pages_note_purge(struct sim *s, unsigned node, unsigned key)
{
    if (s->key[key].pages != NULL)
        s->key[key].pages->purged |= 1u << node;
}

bool pages_damage(struct sim *s, unsigned node, unsigned key)
{
    struct disk_pages *all = s->key[key].pages;
    struct disk_page *victim = NULL;

    for (uint32_t i = 0, seen = 0; all != NULL && i < all->count; i++)
        if (is_at(all->sorted[i], node) && rand_below(sim_rand(s), ++seen) == 0)
            victim = all->sorted[i];
    if (victim == NULL)
        return false;
    sim_trace(s, "damage page", node, key, load_be64(victim->page->id.b));
    set_bit(&victim->nodes[PAGES_LIVE], node, false);
    set_bit(&victim->nodes[PAGES_DURABLE], node, false);
    all->damaged |= 1u << node;
    all->awaits_scrub |= 1u << node;
    return true;
}

bool pages_were_damaged(const struct sim *s, unsigned node, unsigned key)
{
    return s->key[key].pages != NULL && s->key[key].pages->damaged >> node & 1;
}

bool pages_has_trees(struct sim *s, unsigned node, unsigned key)
{
    return s->key[key].pages != NULL && traverse(s, node, key, NULL).has_trees;
}

bool pages_are_missing(struct sim *s, unsigned node, unsigned key)
{
    return pages_were_damaged(s, node, key) && traverse(s, node, key, NULL).incomplete;
}

void pages_repair_roots(struct worker *w)
{
    struct sim *s = w->sim;

    for (unsigned k = 0; k < s->keys; k++)
        if (w == &s->node[w->node].worker[worker_of_key(s, w->node, k)] &&
            pages_were_damaged(s, w->node, k) && traverse(s, w->node, k, NULL).lacks_root)
            large_repair_pages(coord_large(w->coord), &s->key[k].position);
}

bool pages_pull_stalled_since(const struct sim *s, unsigned key, uint64_t since)
{
    uint64_t lost_at = s->net.pages_lost_at[key];

    return lost_at != 0 && lost_at + 4 * MS(s->conf.timeout_ms) >= since;
}

uint64_t pages_last_put_us(const struct sim *s, unsigned key)
{
    return s->key[key].pages != NULL ? s->key[key].pages->put_us : 0;
}

/* Checks. */

void pages_check_complete(struct sim *s, unsigned node, unsigned key, const char *when)
{
    if (s->key[key].pages != NULL && !pages_were_damaged(s, node, key) &&
        traverse(s, node, key, NULL).incomplete)
        sim_fail(s, "%s: node %u lacks a page of its object %s", s->key[key].name, node, when);
}

static const char *find_flaw_at(struct sim *s, unsigned node, unsigned key)
{
    const struct disk_pages *all = pages_of(s, key);

    if (s->node[node].disk.live.damaged[key] != SOUND)
        return NULL;
    if (traverse(s, node, key, NULL).incomplete)
        return "has not repaired a damaged page";
    for (uint32_t i = 0; i < all->count; i++)
        if (is_at(all->sorted[i], node) && !traverse(s, node, key, all->sorted[i]).found)
            return "keeps an unreachable page";
    return NULL;
}

/* The frequent scrub passes over a purged key that has trees again. */
static void run_daily_scrub_if_needed(struct sim *s, unsigned node, unsigned key)
{
    const struct disk_pages *all = pages_of(s, key);
    struct worker *w = &s->node[node].worker[worker_of_key(s, node, key)];

    w->must_scrub = all->awaits_scrub >> node & 1 ||
                    (all->purged >> node & 1 && traverse(s, node, key, NULL).has_trees);
    worker_turn(w);
}

static void await_exact_pages(struct sim *s, unsigned node, unsigned key)
{
    const char *flaw;
    bool complete = false;

    for (unsigned second = 0; (flaw = find_flaw_at(s, node, key)) != NULL; second++) {
        if (SEC(second) > (uint64_t)2 * COORD_PIN_US)
            sim_fail(s, "%s: node %u %s after healing", s->key[key].name, node, flaw);
        if (!complete && !traverse(s, node, key, NULL).incomplete) {
            complete = true;
            run_daily_scrub_if_needed(s, node, key);
        }
        sim_run_until(s, s->now + SEC(1));
    }
}

void pages_note_release(struct sim *s, unsigned key)
{
    pages_of(s, key)->released_us = s->now;
}

void pages_await_releases(struct sim *s)
{
    bool was_paused = s->purges_paused;

    s->purges_paused = true;
    for (unsigned k = 0; k < s->keys; k++)
        if (pages_of(s, k)->released_us + SEC(2) > s->now)
            sim_run_until(s, pages_of(s, k)->released_us + SEC(2));
    s->purges_paused = was_paused;
}

/* Runs for a while, and returns the start of the period in which nothing may be written. */
static uint64_t run_quiet_period(struct sim *s)
{
    sim_run_until(s, s->now + SEC(7)); /* scrubs may release removed trees */
    uint64_t since_us = s->now;

    sim_run_until(s, s->now + SEC(3));
    return since_us;
}

static void check_quiet(struct sim *s, unsigned k, uint64_t since_us)
{
    for (unsigned n = 0; n < s->nodes; n++)
        if (s->node[n].disk.stored_us[k] > since_us && traverse(s, n, k, NULL).has_trees)
            sim_fail(s, "%s: node %u still writes after healing", s->key[k].name, n);
}

void pages_check_final(struct sim *s)
{
    for (unsigned n = 0; n < s->nodes; n++)
        for (unsigned k = 0; s->node[n].up && k < s->keys; k++)
            await_exact_pages(s, n, k);
    uint64_t since_us = run_quiet_period(s);

    for (unsigned k = 0; k < s->keys; k++) {
        /* The periodic scrub releases an expired key once, at any time. That write must be the last. */
        if (pages_of(s, k)->released_us + SEC(7) > since_us)
            since_us = run_quiet_period(s);
        check_quiet(s, k, since_us);
    }
}
