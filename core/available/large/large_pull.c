/* Fetches the pages of a large key that this replica lacks.
 *
 * A source pins its current object and sends it. The replica walks that object's trees from their roots, skips the
 * subtrees that it has, and asks for the other pages. With all of them stored, it merges the object. It asks the member
 * that has offered a version, and then the primaries, until the own object covers that version.
 * If that member is in another data centre, the primaries come first, so that a page crosses the distance once.
 * Local requests must not wait for that distance, so a pull from a local member suspends such a one.
 *
 * A source in another data centre also sends edits (large_diff.c). BUILDING applies them before PLANNING.
 *
 * A repair skips no subtree. After each source, it checks whether the own trees are complete again.
 *
 *   CHOOSING -> PINNING -> PLANNING -> WALKING -> FETCHING -> STORING
 *      ^                                | ^                      |
 *      +----------- MERGING <-----------+ +----------------------+      Any failure leads to the next source. */
#include "core/available/large/large_impl.h"

#include "base/number.h"
#include "core/available/pages/page_diff.h"
#include "core/ring/datacenter.h"

#define PULLS          128 /* of one worker; half of them are reserved for clients' requests */
#define FALLBACK_PULLS 4096
#define SHIPPED_BYTES  8192         /* of the remote window, for each further pull */
#define URGENT_BYTES   (256u << 10) /* that a pull for a client fetches without throttling */
#define DOUBLINGS      6            /* of the timeout */
#define YIELD_US       500000u
#define SOURCES        (1 + 2 * LIMIT_REPLICAS)
#define BATCH_PAGES    1024
#define BASE_BYTES     8192u /* a longer page serves as no base */
#define STEP_PAGES     256
#define CHECK_US       50000u /* how often the link to the source is looked at */
#define PAUSE_US       100000u
#define REMEMBERED_US  5000000u
#define LONG_US        10000000u
#define LONG_BYTES     (16u << 20)
#define REPAIR_US      10000000u
#define TOO_LARGE_US   60000000u
#define ENTRY_BYTES    32 /* at most, that a member takes in a leaf beyond its inline size */

enum pull_state {
    PULL_CHOOSING,
    PULL_VERIFYING, /* the own trees, in a repair */
    PULL_PINNING,
    PULL_BUILDING,
    PULL_PLANNING,
    PULL_WALKING,
    PULL_FETCHING,
    PULL_STORING,
    PULL_MERGING
};

struct large_pull {
    enum pull_state state;
    struct large_pull *suspended; /* goes on when this one has ended */
    bool repairs, urgent;
    bool bounded;      /* it ends if the collection is too large for a fallback */
    bool remote;       /* the last source is in another data centre */
    bool has_trees;    /* this replica has some version of the pages */
    uint8_t offerer;   /* among the sources, counted from 1; 0: none */
    struct buf wanted; /* dots; in a repair, those of the own siblings, unless they exceed 64 */
    uint64_t began_us, wake_us, fetched_bytes;
    struct node_id sources[SOURCES];
    uint8_t source_count, tried, answered, copied;
    uint8_t damaged; /* sources that have lost a page too; they are not in `answered` */
    /* In a repair, a bit for each dot of `wanted` that a sound source covers, or a damaged one. */
    uint64_t at_sound, at_damaged;

    /* With the current source. */
    uint64_t pin, request, sent_us, deadline_us;
    uint16_t asked_member, asked_worker;
    bool link_broke;          /* since that request was sent */
    uint64_t paused_until_us; /* for its bandwidth limits */
    size_t page_bytes;        /* a moving average */
    uint64_t member_bytes;    /* in the fetched leaves */
    struct buf object;
    struct large_page *unvisited;
    struct buf missing; /* ids */
    struct buf bases;   /* for each of those, an own page that may be similar, after its length */
    struct buf arrived; /* the first of those pages; the last one may be incomplete */
    struct buf own_roots;
    uint64_t diff_pin;      /* 0: it has asked for no edits */
    struct large_diff diff; /* borrows from `arrived` */
};

static uint16_t source_of(const struct large_key *k)
{
    ASSERT(k->pull->tried > 0 && k->pull->tried <= k->pull->source_count);
    return ring_find_anywhere(k->l->env.view, &k->pull->sources[k->pull->tried - 1]);
}

/* A node that has left the ring counts as unreachable, but still hands its data over. */
static bool source_is_reachable(const struct large_key *k)
{
    const struct large *l = k->l;
    uint16_t member = source_of(k);

    if (member == RING_NO_OWNER)
        return false;
    return (k->pull->tried == k->pull->offerer &&
            l->env.view->members[member].state >= MEMBER_FAULTY) ||
           l->host.reachable(l->host.arg, member, large_worker_at(l, member, k->partition));
}

static bool is_bulk(const struct large_pull *p)
{
    return !p->urgent || p->fetched_bytes >= URGENT_BYTES;
}

static int send_request(struct large_key *k, uint64_t request, struct slice ids)
{
    struct large_pull *p = k->pull;
    struct large *l = k->l;
    uint16_t member = source_of(k);

    if (!source_is_reachable(k))
        return -ERR_UNAVAILABLE;
    uint32_t urgent_bytes = URGENT_BYTES / 4 / (1 + l->pulls / PULLS);
    uint32_t max_bytes = is_bulk(p) ? large_window_share(l, member) : urgent_bytes;

    ids.len = min_u64(ids.len, (2 * (size_t)max_bytes / p->page_bytes + 1) * PAGE_ID_BYTES);
    struct slice bases = buf_slice(&p->bases), base;
    struct buf signatures = {0};
    int rc = 0;

    if (request != 0 && ids.len == 0 && p->has_trees && !p->repairs &&
        large_diff_is_used(l, member)) {
        p->diff_pin = rand_next(&l->rand) | 1;
        rc = large_diff_request(k, p->diff_pin, &signatures);
    }
    for (size_t at = 0; rc == 0 && at < ids.len && varint_take_string(&bases, &base);
         at += PAGE_ID_BYTES)
        rc = page_diff_sign(base, &signatures);
    /* A repair must hear stale primaries too. They stay stale while they cannot copy this replica's damaged version. */
    bool takes_stale = p->repairs && !COORD_BUG(REPAIR_AWAITS_STALE);
    struct msg m = {.kind = MSG_FETCH_PAGES,
                    .u.FETCH_PAGES = {.request = request,
                                      .position = slice_of(k->store.owner.b, POSITION_BYTES),
                                      .pin = p->pin,
                                      .offered = p->tried == p->offerer || takes_stale,
                                      .ids = ids,
                                      .signatures = buf_slice(&signatures),
                                      .max_bytes = max_bytes,
                                      .bulk = is_bulk(p),
                                      .offset = (uint32_t)buf_len(&p->arrived)}};

    p->request = request;
    p->asked_member = member;
    p->asked_worker = large_worker_at(l, member, k->partition);
    p->link_broke = false;
    p->sent_us = l->now_us;
    p->deadline_us = l->now_us + (1000ull * l->env.timeout_ms << k->timeouts);
    if (rc == 0)
        rc = l->host.send(l->host.arg, member, p->asked_worker, &m);
    buf_free(&signatures);
    return rc;
}

/* The own pin of an unfinished transfer stays for a while, so that the next one finds its pages. */
static void leave_source(struct large_key *k)
{
    struct large_pull *p = k->pull;

    if (p->state > PULL_VERIFYING)
        send_request(k, 0, slice_of(NULL, 0));
    if (p->state == PULL_VERIFYING)
        large_renew(k, p->pin, 0);
    if (p->state == PULL_MERGING)
        large_diff_end_pin(k, p->pin, source_of(k), false);
    if (p->diff_pin != 0)
        large_renew(k, p->diff_pin, 0);
    p->diff_pin = 0;
    large_free_pages(&p->unvisited);
    buf_clear(&p->object);
    buf_clear(&p->missing);
    buf_clear(&p->bases);
    buf_clear(&p->arrived);
    p->paused_until_us = p->member_bytes = 0;
    p->state = PULL_CHOOSING;
}

void large_pull_end(struct large_key *k)
{
    struct large_pull *p = k->pull;

    ASSERT(p != NULL && k->l->pulls > 0);
    if (p->diff_pin != 0)
        large_renew(k, p->diff_pin, 0);
    large_free_pages(&p->unvisited);
    buf_free(&p->wanted);
    buf_free(&p->object);
    buf_free(&p->missing);
    buf_free(&p->bases);
    buf_free(&p->arrived);
    buf_free(&p->own_roots);
    k->pull = p->suspended;
    k->wakes = true;
    free(p);
    k->l->pulls--;
}

/* Starting. */

static void add_source(struct large_key *k, uint16_t member)
{
    const struct ring_view *view = k->l->env.view;
    struct large_pull *p = k->pull;

    if (member == view->self || member >= ring_node_count(view))
        return;
    for (uint8_t i = 0; i < p->source_count; i++)
        if (memcmp(&p->sources[i], &view->members[member].id, sizeof p->sources[i]) == 0)
            return;
    ASSERT(p->source_count < SOURCES);
    p->sources[p->source_count++] = view->members[member].id;
}

static bool is_remote(const struct large *l, uint16_t member)
{
    return member < ring_node_count(l->env.view) && datacenter_is_remote(l->env.view, member);
}

static void add_offerer(struct large_key *k, uint16_t member)
{
    add_source(k, member);
    k->pull->offerer = k->pull->source_count;
}

/* A fallback gets no second offer of a key that it cannot pull. A backlog of small trees needs many pulls to fill a long link. */
static bool has_slot(const struct large_key *k, uint64_t patience_us)
{
    const struct large *l = k->l;
    uint64_t shipped = l->windows[true].bytes / SHIPPED_BYTES;

    if (patience_us != LARGE_CLIENT_PATIENCE_US)
        return l->pulls < PULLS / 2 + (patience_us != 0 ? shipped : 0);
    return l->pulls < (ring_keeps(l->env.index, k->partition, l->env.view->self) ? PULLS + shipped
                                                                                 : FALLBACK_PULLS);
}

static bool begin(struct large_key *k, uint16_t member, uint64_t patience_us)
{
    struct large *l = k->l;
    const struct ring_walk *walks[] = {&l->env.index->walk[k->partition],
                                       &l->env.index->other[k->partition]};
    struct large_pull *p = has_slot(k, patience_us) ? calloc(1, sizeof *p) : NULL;

    if (p == NULL)
        return false;
    p->suspended = k->pull;
    k->pull = p;
    l->pulls++;
    k->pull->began_us = l->now_us;
    k->pull->wake_us = UINT64_MAX;
    k->pull->page_bytes = PAGE_LEAF_BYTES;
    k->pull->urgent = patience_us == LARGE_CLIENT_PATIENCE_US;
    k->pull->remote = is_remote(l, member);
    if (!k->pull->remote)
        add_offerer(k, member);
    for (size_t w = 0; w < 2; w++)
        for (uint8_t i = 0; i < walks[w]->primaries && i < walks[w]->count; i++)
            add_source(k, walks[w]->member[i]);
    if (k->pull->remote)
        add_offerer(k, member);
    return true;
}

bool large_pull_has_failed(const struct large_key *k)
{
    return k->pull_failed_us != 0 && k->l->now_us < k->pull_failed_us + REMEMBERED_US;
}

/* The catching up of a busy key over a long distance must not count, or no exchange would ever end in agreement. */
static bool is_long(const struct large_key *k)
{
    return k->l->now_us - k->pull->began_us >=
           (k->pull->fetched_bytes >= LONG_BYTES ? LARGE_BACKGROUND_PATIENCE_US : LONG_US);
}

static bool asks_remote_source(const struct large_pull *p)
{
    return p->remote && p->tried == p->offerer;
}

bool large_pull_is_importing(const struct large_key *k)
{
    const struct large_pull *p = k->pull;

    return p != NULL && (p->suspended != NULL || asks_remote_source(p)) &&
           (!p->has_trees || is_long(k));
}

enum large_outlook large_pull_outlook(const struct large *l, const struct position *pos)
{
    const struct large_key *k = large_find(l, pos);

    if (k != NULL && k->pull != NULL)
        return is_long(k) ? LARGE_TAKES_LONG : LARGE_ENDS_SOON;
    if (k != NULL && l->now_us < k->yields_until_us)
        return LARGE_TAKES_LONG;
    return k != NULL && large_pull_has_failed(k) ? LARGE_HAS_FAILED : LARGE_ENDS_SOON;
}

bool large_should_pull(struct large *l, const struct position *pos, const struct object *offered)
{
    const struct large_key *k = large_find(l, pos);
    struct page_store store = large_store(l, pos);
    struct mergeable s;

    if (ring_keeps(l->env.index, large_partition(l, pos), l->env.view->self))
        return true;
    if (COORD_BUG(FALLBACK_NEVER_PULLS) || (k != NULL && l->now_us < k->too_large_until_us))
        return false;
    size_t most =
        page_scaled(&store, page_scaled(&store, page_scaled(&store, LIMIT_MERGEABLE_CELLS)));
    bool fits = object_mergeable_load(offered, l->wall_ms, &s) == 0 && s.size <= most;

    mergeable_free(&s);
    return fits;
}

int large_pull(struct large *l, const struct position *pos, const struct object *offered,
               uint16_t member, uint64_t patience_us)
{
    struct large_key *k = large_activate(l, pos);

    if (k == NULL)
        return LARGE_LACKS_PAGES;
    if (l->host.has_room != NULL && !l->host.has_room(l->host.arg, k->partition))
        return -ERR_DISKFULL;
    if (k->pull == NULL ||
        (asks_remote_source(k->pull) && member != RING_NO_OWNER && !is_remote(l, member))) {
        if ((k->pull_failed_us != 0 && l->now_us < k->pull_failed_us + PAUSE_US) ||
            (l->now_us < k->yields_until_us && is_remote(l, member)) ||
            !begin(k, member, patience_us))
            return LARGE_LACKS_PAGES;
        large_list_dots(offered, &k->pull->wanted);
        k->pull->bounded = patience_us != 0 &&
                           !ring_keeps(l->env.index, k->partition, l->env.view->self) &&
                           large_should_pull(l, pos, offered);
    }
    if (l->now_us >= k->pull->began_us + patience_us)
        return LARGE_LACKS_PAGES;
    k->pull->wake_us = min_u64(k->pull->wake_us, k->pull->began_us + patience_us);
    return large_wait(k, WAIT_PULL);
}

int large_pull_for_merge(struct large *l, const struct position *pos, const struct object *offered,
                         uint16_t member, uint32_t flags)
{
    uint64_t patience_us = LARGE_CLIENT_PATIENCE_US;

    if (flags & MERGE_SHIPPED)
        patience_us = LARGE_SHIPPING_PATIENCE_US;
    else if (flags & (MERGE_REPAIR | MERGE_HANDOFF | MERGE_RELAYED))
        patience_us = LARGE_BACKGROUND_PATIENCE_US;
    int rc = large_pull(l, pos, offered, member, patience_us);
    const struct large_key *k = large_find(l, pos);

    if (rc == LARGE_LACKS_PAGES && flags & (MERGE_SHIPPED | MERGE_HANDOFF) &&
        (k == NULL || k->pull == NULL))
        return -ERR_BUSY;
    return rc;
}

/* Walking. */

static int begin_walk(struct large_key *k, const struct object *o)
{
    struct large_pull *p = k->pull;
    int rc = large_pin(k, p->pin, o, true);

    if (rc != 0)
        return rc;
    struct slice roots = buf_slice(&large_renew(k, p->pin, COORD_PIN_US)->roots), root;

    while (slice_take(&roots, PAGE_ID_BYTES, &root))
        if (!large_push(&p->unvisited, (const struct page_id *)root.data, slice_str("")))
            return -ERR_NOMEM;
    return 0;
}

/* Only the trees that survive the merge are needed. The source may have siblings that are superseded here. */
static int plan(struct large_key *k)
{
    struct large_pull *p = k->pull;
    struct large *l = k->l;
    struct buf merged = {0};
    int rc = large_load_own(k->l, &k->store.owner);

    rc = rc != 0 ? rc : object_open(&l->other, buf_slice(&p->object));
    if (rc == 0 && !p->repairs && l->own.encoded.len > 0) {
        rc = object_merge(&l->own, &l->other, NULL, &merged);
        rc = rc != 0 ? rc : object_open(&l->other, buf_slice(&merged));
    }
    rc = rc != 0 ? rc : begin_walk(k, &l->other);
    if (rc == 0)
        p->state = PULL_WALKING;
    buf_free(&merged);
    return rc;
}

static int add_children(struct large_pull *p, const struct page *page)
{
    for (uint32_t i = page->len; page_level(&page->id) > 0 && i-- > 0;)
        if (!large_push(&p->unvisited, page_child(&page->entries[i]), page->entries[i].key))
            return -ERR_NOMEM;
    return 0;
}

static int add_missing(struct large_pull *p, struct page_id id, struct slice base)
{
    int rc = buf_append(&p->missing, &id, sizeof id);

    return rc != 0 ? rc : buf_append_string(&p->bases, base);
}

static int add_missing_with_base(struct large_key *k, const struct large_page *at)
{
    struct slice roots = buf_slice(&k->pull->own_roots), root;
    struct page *base = NULL;

    while (base == NULL && slice_take(&roots, PAGE_ID_BYTES, &root))
        if (page_tree_load_peer(&k->store, (const struct page_id *)root.data, &at->id,
                                slice_of(at->key, at->key_len), &base) == -ERR_COLD)
            return -ERR_COLD;
    bool usable = base != NULL && base->bytes.len <= BASE_BYTES;
    int rc = add_missing(k->pull, at->id, usable ? base->bytes : slice_str(""));

    page_release(base);
    return rc;
}

/* A page that is merely present may lack descendants. */
static int visit(void *arg, const struct large_page *at)
{
    struct large_key *k = arg;
    struct large_pull *p = k->pull;
    struct slice roots = buf_slice(&p->own_roots), bytes;
    struct page *page = NULL;
    int rc = at->key_len == 0 ? large_has_root(roots, &at->id)
                              : large_reaches(k, roots, &at->id, slice_of(at->key, at->key_len));

    if (rc != 0 && rc != -ERR_CORRUPT)
        return rc == 1 ? 0 : rc;
    rc = k->store.get(&k->store, &at->id, &bytes);
    rc = rc != 0 ? rc : page_decode(&at->id, bytes, &page);
    if (rc == -ERR_NOTFOUND || rc == -ERR_CORRUPT)
        return add_missing_with_base(k, at);
    rc = rc != 0 || COORD_BUG(PULL_TRUSTS_PAGE) ? rc : add_children(p, page);
    page_release(page);
    return rc;
}

static int walk(struct large_key *k)
{
    struct large_pull *p = k->pull;
    int rc = 0;

    buf_clear(&p->own_roots);
    if (!p->repairs && (rc = large_load_own(k->l, &k->store.owner)) == 0)
        rc = large_complete_roots(k, &k->l->own, &p->own_roots);
    return rc != 0 ? rc : large_visit_pages(&p->unvisited, visit, k);
}

/* A state does not record its bytes, so only the pull can find that they are too many. */
static int end_as_too_large(struct large_key *k)
{
    k->too_large_until_us = k->l->now_us + TOO_LARGE_US;
    large_renew(k, k->pull->pin, 0);
    leave_source(k);
    large_pull_end(k);
    return 0;
}

static int walk_or_fetch(struct large_key *k)
{
    struct large_pull *p = k->pull;
    size_t batch_bytes = (size_t)BATCH_PAGES * PAGE_ID_BYTES;

    if (p->bounded && p->member_bytes > LIMIT_MERGEABLE &&
        (p->unvisited != NULL || buf_len(&p->missing) > 0))
        return end_as_too_large(k);
    if (p->unvisited != NULL && buf_len(&p->missing) < batch_bytes)
        return walk(k);
    /* Also after the last page, or many small keys would escape the limits. */
    if (k->l->now_us < p->paused_until_us) {
        large_wake_at(k, p->paused_until_us);
        return 1;
    }
    if (buf_len(&p->missing) == 0) {
        p->state = PULL_MERGING;
        return 0;
    }
    int rc = send_request(k, rand_next(&k->l->rand) | 1, buf_slice(&p->missing));

    if (rc == 0)
        p->state = PULL_FETCHING;
    return rc;
}

static int store_diff(struct large_key *k, struct page_id id, struct slice base, struct slice diff)
{
    struct buf bytes = {0};
    struct page *page = NULL;
    int rc = page_diff_apply(base, diff, &bytes);

    rc = rc != 0 ? rc : page_decode(&id, buf_slice(&bytes), &page);
    buf_free(&bytes);
    if (rc == -ERR_CORRUPT && base.len > 0)
        return add_missing(k->pull, id, slice_str(""));
    rc = rc != 0 ? rc : k->store.put(&k->store, &id, page->bytes);
    rc = rc != 0 ? rc : add_children(k->pull, page);
    if (rc == 0 && page_kind(&id) == PAGE_MEMBERS && page_level(&id) == 0)
        k->pull->member_bytes +=
            page->bytes.len - min_u64(page->bytes.len, (uint64_t)page->len * ENTRY_BYTES);
    page_release(page);
    large_count(k->l, LARGE_PAGE_FETCHED, rc == 0);
    return rc;
}

static int store_page(struct large_key *k)
{
    struct large_pull *p = k->pull;
    struct slice arrived = buf_slice(&p->arrived), bases = buf_slice(&p->bases), diff, base;

    if (!varint_take_string(&bases, &base) || !varint_take_string(&arrived, &diff))
        return -ERR_FORMAT;
    ASSERT(buf_len(&p->missing) >= PAGE_ID_BYTES);
    p->damaged += diff.len == 0;
    if (diff.len == 0 && p->repairs)
        p->at_damaged |= large_covered_dots(k->l, buf_slice(&p->object), buf_slice(&p->wanted));
    int rc = store_diff(k, *(const struct page_id *)buf_head(&p->missing), base, diff);

    if (rc != 0)
        return rc;
    p->page_bytes += (diff.len + base.len / 8) / 8 - p->page_bytes / 8; /* with its signature */
    buf_consume(&p->missing, PAGE_ID_BYTES);
    buf_consume(&p->bases, varint_size(base.len) + base.len);
    buf_consume(&p->arrived, buf_len(&p->arrived) - arrived.len);
    return 0;
}

static bool has_whole_page(const struct large_pull *p)
{
    struct slice rest = buf_slice(&p->arrived), bytes;

    return varint_take_string(&rest, &bytes);
}

/* Clients go first, but a replica must not stay incomplete because they keep the buffers full. */
static int store_pages(struct large_key *k)
{
    const struct coord_host *host = &k->l->host;
    int rc = 0;

    if (is_bulk(k->pull) && host->admits_bulk != NULL && !host->admits_bulk(host->arg) &&
        k->l->now_us < k->pull->sent_us + YIELD_US)
        return -ERR_BUSY;
    for (unsigned i = 0; rc == 0 && i < STEP_PAGES && has_whole_page(k->pull); i++)
        rc = store_page(k);
    if (!has_whole_page(k->pull))
        k->pull->state = PULL_WALKING;
    return rc;
}

/* Answers. */

static int take_object(struct large_key *k, struct slice object)
{
    struct object *o = &k->l->other;

    k->pull->answered += object.len == 0;
    int rc = object.len > 0 ? object_open(o, object) : -ERR_NOTFOUND;

    if (rc != 0)
        return rc;
    struct position pos = position_of(o->key);

    if (position_compare(&pos, &k->store.owner) != 0)
        return -ERR_FORMAT;
    k->pull->state = PULL_PLANNING;
    return buf_append(&k->pull->object, object.data, object.len);
}

static int take_pages(struct large_key *k, const struct msg_PAGES *m)
{
    struct large_pull *p = k->pull;
    struct large *l = k->l;
    uint16_t member = source_of(k);

    p->paused_until_us = l->now_us + m->pause_us;
    if (is_bulk(p) && member != RING_NO_OWNER) {
        large_window_adapt(l, member, m->result.len, p->paused_until_us - p->sent_us);
        large_count(l, LARGE_PAGE_BYTES_IN, m->result.len);
    }
    p->state = PULL_STORING;
    p->fetched_bytes += m->result.len;
    return buf_append(&p->arrived, m->result.data, m->result.len);
}

static int take_edits(struct large_key *k, struct msg_PAGES m)
{
    struct large_pull *p = k->pull;
    struct slice object;
    int rc = varint_take_string(&m.result, &object) ? take_object(k, object) : -ERR_FORMAT;

    if (rc != 0 || m.result.len == 0 || (rc = take_pages(k, &m)) != 0)
        return rc;
    p->diff = (struct large_diff){.rest = buf_slice(&p->arrived)};
    p->state = PULL_BUILDING;
    return 0;
}

/* After a failure, the walk fetches the pages. */
static int build(struct large_key *k)
{
    int rc = large_diff_step(k, k->pull->diff_pin, &k->pull->diff);

    if (rc == 0 || large_must_wait(rc))
        return rc;
    buf_clear(&k->pull->arrived);
    k->pull->state = PULL_PLANNING;
    return 0;
}

static void take_answer(struct large_key *k, const struct msg_PAGES *m)
{
    struct large_pull *p = k->pull;
    struct large *l = k->l;
    int rc = -ERR_UNAVAILABLE;

    if (m->request != p->request || (p->state != PULL_PINNING && p->state != PULL_FETCHING))
        return;
    if (m->importing && p->remote && p->tried != p->offerer)
        k->yields_until_us = l->now_us + YIELD_US;
    if (m->status == 0 && p->state == PULL_PINNING)
        rc = p->diff_pin != 0 ? take_edits(k, *m) : take_object(k, m->result);
    else if (m->status == 0 && m->result.len > 0)
        rc = take_pages(k, m);
    if (rc != 0)
        leave_source(k);
    large_activate(l, &k->store.owner);
}

void large_pull_take(struct large *l, const struct msg_PAGES *m)
{
    const struct position *pos = (const struct position *)m->position.data;
    struct large_key *k = m->position.len == POSITION_BYTES ? large_find(l, pos) : NULL;

    if (k == NULL)
        return;
    struct large_pull *running = k->pull;

    for (; k->pull != NULL; k->pull = k->pull->suspended)
        take_answer(k, m);
    k->pull = running;
}

/* The link may be back before the next step looks at it. */
void large_pull_link_down(struct large *l, uint16_t member, uint16_t worker)
{
    if (l->pulls == 0 || COORD_BUG(PULL_IGNORES_RESET))
        return;
    for (struct large_key *k = hashmap_next(&l->keys, NULL); k != NULL;
         k = hashmap_next(&l->keys, &k->node))
        for (struct large_pull *p = k->pull; p != NULL; p = p->suspended)
            p->link_broke |= p->asked_member == member && p->asked_worker == worker;
}

/* From one source to the next. */

static int merge(struct large_key *k)
{
    struct large_pull *p = k->pull;
    struct large *l = k->l;
    struct slice changed = {0};

    /* From here on, admission trusts the pin to have all pages. */
    INVARIANT(p->unvisited == NULL && buf_len(&p->missing) == 0);
    large_renew(k, p->pin, COORD_PIN_US)->partial = false;
    /* A concurrent version repairs nothing. A stale source's may be purged, and the damage has cost this vnode its watermark. */
    int rc = p->repairs ? large_covers_own_sibling(k, buf_slice(&p->object)) : 1;

    if (rc == 1)
        rc = l->hooks.merge(l->hooks.arg, k->partition, &k->store.owner, buf_slice(&p->object),
                            &changed);
    if (rc < 0)
        return rc;
    /* The shipped object has not waited for so long, and nobody relays it. */
    if (p->remote && changed.len > 0 && l->now_us - p->began_us >= LARGE_SHIPPING_PATIENCE_US)
        large_announce(k, changed);
    if (p->repairs)
        p->at_sound |= large_covered_dots(l, buf_slice(&p->object), buf_slice(&p->wanted));
    p->answered++;
    p->copied++;
    leave_source(k);
    /* A waiting write is stored even if its siblings have been purged here, so their pages must stay for it. */
    if (rc == 1 && !COORD_BUG(PULL_DROPS_PURGED)) {
        large_renew(k, p->pin, 1000ull * l->env.timeout_ms);
        k->wakes = true;
    }
    return 0;
}

/* The only copy of a key stays for the sake of its other members. But it must not keep a damaged tree that is removed or has
 * expired: no other replica could copy it, so the tombstone horizon would never pass it. */
static void keep_damaged(struct large_key *k)
{
    const struct large_pull *p = k->pull;
    bool heard_all = p->answered + p->damaged == p->source_count;

    /* Damaged replicas get a second round, in which they may complete each other. */
    if (heard_all && p->copied == 0 && (p->damaged == 0 || k->lost))
        k->release = LARGE_RELEASE_ALL;
    if (large_load_own(k->l, &k->store.owner) != 0)
        return;
    large_report_loss(k, false);
    if (heard_all)
        large_set_lost(k, object_mergeable_is_paged(&k->l->own));
}

/* Damaged replicas would wait for each other for good. One matters only if it shares a sibling that no sound replica has. */
static bool may_give_up(const struct large_key *k)
{
    const struct large_pull *p = k->pull;
    bool shares = buf_len(&p->wanted) == 0 || (p->at_damaged & ~p->at_sound) != 0 ||
                  COORD_BUG(DAMAGED_AWAIT_EACH_OTHER);

    return p->answered + p->damaged == p->source_count && p->copied > 0 &&
           (p->damaged == 0 || (k->lost && !shares));
}

static void ask_next_source(struct large_key *k)
{
    struct large_pull *p = k->pull;

    while (p->tried < p->source_count) {
        if (++p->tried == p->offerer && p->remote && k->l->now_us < k->yields_until_us) {
            large_pull_end(k);
            return;
        }
        p->pin = rand_next(&k->l->rand) | 1;
        p->state = PULL_PINNING;
        k->wakes |= asks_remote_source(p);
        if (send_request(k, p->pin, slice_of(NULL, 0)) == 0)
            return;
    }
    if (!p->repairs)
        k->pull_failed_us = k->l->now_us;
    else if (may_give_up(k) && large_give_up_own(k) == 0)
        k->repair_us = 0;
    else
        keep_damaged(k);
    large_pull_end(k);
}

static int choose(struct large_key *k)
{
    struct large_pull *p = k->pull;
    const struct object *own = &k->l->own;
    int rc = large_load_own(k->l, &k->store.owner);

    if (large_must_wait(rc))
        return rc;
    p->has_trees = rc == 0 && object_mergeable_is_paged(own);
    if (rc == 0 && p->repairs) {
        p->pin = rand_next(&k->l->rand);
        p->state = PULL_VERIFYING;
        if (p->tried == 0 && own->sibling_count <= 64)
            rc = large_list_dots(own, &p->wanted);
        return rc != 0 ? rc : begin_walk(k, own);
    }
    if (p->repairs || (rc == 0 && p->copied > 0 && large_covers(own, buf_slice(&p->wanted))))
        large_pull_end(k);
    else
        ask_next_source(k);
    return 0;
}

static int verify(struct large_key *k)
{
    bool complete = buf_len(&k->pull->missing) == 0;

    if (complete && k->pull->unvisited != NULL)
        return walk(k);
    leave_source(k);
    k->repair_us = complete ? 0 : k->l->now_us + REPAIR_US;
    if (complete)
        large_pull_end(k);
    else
        ask_next_source(k);
    return 0;
}

/* An answer may take longer than request_timeout on a slow link. */
static int await_answer(struct large_key *k)
{
    if (k->pull->link_broke || !source_is_reachable(k))
        return -ERR_UNAVAILABLE;
    if (k->l->now_us < k->pull->deadline_us)
        return 1;
    if (k->pull->state == PULL_FETCHING) {
        k->timeouts += k->timeouts < DOUBLINGS;
        large_window_adapt(k->l, source_of(k), LARGE_ANSWER_BYTES, UINT64_MAX);
    }
    return -ERR_TIMEOUT;
}

/* Returns 0 after progress, 1 while it waits for its source, or an error. */
static int advance(struct large_key *k)
{
    ASSERT(k->pull != NULL);
    switch (k->pull->state) {
    case PULL_CHOOSING:
        return choose(k);
    case PULL_VERIFYING:
        return verify(k);
    case PULL_PINNING:
    case PULL_FETCHING:
        return await_answer(k);
    case PULL_BUILDING:
        return build(k);
    case PULL_PLANNING:
        return plan(k);
    case PULL_WALKING:
        return walk_or_fetch(k);
    case PULL_STORING:
        return store_pages(k);
    case PULL_MERGING:
        return merge(k);
    }
    UNREACHABLE();
}

int large_pull_step(struct large_key *k)
{
    uint64_t now_us = k->l->now_us;

    if (k->lost && k->repair_us == 0)
        large_set_lost(k, false);
    if (k->pull == NULL && k->repair_us != 0 && k->repair_us <= now_us) {
        if (begin(k, RING_NO_OWNER, 0))
            k->pull->repairs = true;
        k->repair_us = now_us + (k->pull != NULL ? REPAIR_US : PAUSE_US);
    }
    large_wake_at(k, k->repair_us);
    large_wake_at(k, k->yields_until_us);
    large_wake_at(k, k->too_large_until_us);
    if (large_pull_has_failed(k))
        large_wake_at(k, k->pull_failed_us + REMEMBERED_US);
    if (k->pull == NULL)
        return 0;
    if (k->pull->wake_us <= now_us) {
        k->pull->wake_us = UINT64_MAX;
        k->wakes = true;
    }
    large_wake_at(k, min_u64(k->pull->wake_us, now_us + CHECK_US));
    for (const struct large_pull *p = k->pull; p != NULL; p = p->suspended) {
        if (p->state != PULL_CHOOSING)
            large_renew(k, p->pin, COORD_PIN_US);
        if (p->diff_pin != 0)
            large_renew(k, p->diff_pin, COORD_PIN_US);
    }
    int rc = advance(k);

    if (rc >= 0 || large_must_wait(rc))
        return rc < 0 ? rc : rc == 0;
    if (k->pull->state == PULL_VERIFYING)
        large_pull_end(k);
    else
        leave_source(k);
    return 1;
}
