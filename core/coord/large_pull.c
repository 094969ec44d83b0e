/* Fetches the pages of a large key that this replica lacks.
 *
 * A source pins its current object and sends it. The replica walks that object's trees from their roots, skips the
 * subtrees that it has, and asks for the other pages. With all of them stored, it merges the object. It asks the member
 * that has offered a version, and then the primaries, until the own object covers that version.
 *
 * A repair skips no subtree. After each source, it checks whether the own trees are complete again.
 *
 *   CHOOSING -> PINNING -> WALKING <-> FETCHING -> STORING
 *      ^                      |                       |
 *      +------ MERGING <------+ <---------------------+          Any failure leads to the next source. */
#include "core/coord/large_impl.h"

#include "base/number.h"
#include "core/coord/coord_event.h"
#include "core/coord/coord_query.h"

#define PULLS         64 /* of one worker */
#define SOURCES       (1 + 2 * LIMIT_REPLICAS)
#define BATCH_PAGES   1024
#define STEP_PAGES    256
#define CHECK_US      50000u /* how often the link to the source is looked at */
#define PAUSE_US      100000u
#define REMEMBERED_US 5000000u
#define LONG_US       10000000u
#define LONG_BYTES    (16u << 20)
#define REPAIR_US     10000000u

enum pull_state {
    PULL_CHOOSING,
    PULL_VERIFYING, /* the own trees, in a repair */
    PULL_PINNING,
    PULL_WALKING,
    PULL_FETCHING,
    PULL_STORING,
    PULL_MERGING
};

struct large_pull {
    enum pull_state state;
    bool repairs, offered;
    struct buf wanted; /* dots */
    uint64_t began_us, wake_us, fetched_bytes;
    struct node_id sources[SOURCES];
    uint8_t source_count, tried, answered, copied;

    /* With the current source. */
    uint64_t pin, request, deadline_us;
    struct buf object;
    struct large_page *unvisited;
    struct buf missing; /* ids */
    struct buf arrived; /* the first of those pages */
    struct buf own_roots;
};

static uint16_t source_of(const struct large_key *k)
{
    return ring_find_anywhere(k->c->view, &k->pull->sources[k->pull->tried - 1]);
}

static bool source_is_reachable(const struct large_key *k)
{
    const struct coord *c = k->c;
    uint16_t member = source_of(k);

    return member != RING_NO_OWNER &&
           c->host.reachable(c->host.arg, member, coord_worker_at(c, member, k->partition));
}

static int send_request(struct large_key *k, uint64_t request, struct slice ids)
{
    struct large_pull *p = k->pull;
    struct coord *c = k->c;
    uint16_t member = source_of(k);
    struct msg m = {.kind = MSG_FETCH_PAGES,
                    .u.FETCH_PAGES = {.request = request,
                                      .position = slice_of(k->store.owner.b, POSITION_BYTES),
                                      .pin = p->pin,
                                      .offered = p->offered && p->tried == 1,
                                      .ids = ids}};

    p->request = request;
    p->deadline_us = coord_deadline(c, 0);
    return member == RING_NO_OWNER
               ? -ERR_UNAVAILABLE
               : coord_send(c, member, coord_worker_at(c, member, k->partition), &m);
}

/* The own pin of an unfinished transfer stays for a while, so that the next one finds its pages. */
static void leave_source(struct large_key *k)
{
    struct large_pull *p = k->pull;

    if (p->state > PULL_VERIFYING)
        send_request(k, 0, slice_of(NULL, 0));
    if (p->state == PULL_VERIFYING || p->state == PULL_MERGING)
        large_renew(k, p->pin, 0);
    large_free_pages(&p->unvisited);
    buf_clear(&p->object);
    buf_clear(&p->missing);
    buf_clear(&p->arrived);
    p->state = PULL_CHOOSING;
}

void large_pull_end(struct large_key *k)
{
    struct large_pull *p = k->pull;

    if (p == NULL)
        return;
    large_free_pages(&p->unvisited);
    buf_free(&p->wanted);
    buf_free(&p->object);
    buf_free(&p->missing);
    buf_free(&p->arrived);
    buf_free(&p->own_roots);
    free(p);
    k->pull = NULL;
    k->c->large->pulls--;
}

/* Starting. */

static void add_source(struct large_key *k, uint16_t member)
{
    const struct ring_view *view = k->c->view;
    struct large_pull *p = k->pull;

    if (member == view->self || member >= ring_node_count(view))
        return;
    for (uint8_t i = 0; i < p->source_count; i++)
        if (memcmp(&p->sources[i], &view->members[member].id, sizeof p->sources[i]) == 0)
            return;
    p->sources[p->source_count++] = view->members[member].id;
}

static bool begin(struct large_key *k, uint16_t member)
{
    struct coord *c = k->c;
    const struct ring_walk *walks[] = {&c->index->walk[k->partition],
                                       &c->index->other[k->partition]};

    if (c->large->pulls == PULLS || (k->pull = calloc(1, sizeof *k->pull)) == NULL)
        return false;
    c->large->pulls++;
    k->pull->began_us = c->now_us;
    k->pull->wake_us = UINT64_MAX;
    add_source(k, member);
    k->pull->offered = k->pull->source_count > 0;
    for (size_t w = 0; w < 2; w++)
        for (uint8_t i = 0; i < walks[w]->primaries && i < walks[w]->count; i++)
            add_source(k, walks[w]->member[i]);
    return true;
}

bool large_pull_has_failed(const struct large_key *k)
{
    return k->pull_failed_us != 0 && k->c->now_us < k->pull_failed_us + REMEMBERED_US;
}

/* The catching up of a busy key over a long distance must not count, or no exchange would ever end in agreement. */
static bool is_long(const struct large_key *k)
{
    return k->c->now_us - k->pull->began_us >=
           (k->pull->fetched_bytes >= LONG_BYTES ? LARGE_BACKGROUND_PATIENCE_US : LONG_US);
}

enum large_outlook large_pull_outlook(const struct coord *c, const struct position *pos)
{
    const struct large_key *k = large_find(c, pos);

    if (k != NULL && k->pull != NULL)
        return is_long(k) ? LARGE_TAKES_LONG : LARGE_ENDS_SOON;
    return k != NULL && large_pull_has_failed(k) ? LARGE_HAS_FAILED : LARGE_ENDS_SOON;
}

int large_pull(struct coord *c, const struct position *pos, const struct object *offered,
               uint16_t member, uint64_t patience_us)
{
    struct large_key *k = large_activate(c, pos);

    if (k == NULL)
        return LARGE_LACKS_PAGES;
    if (c->host.has_room != NULL && !c->host.has_room(c->host.arg, k->partition))
        return -ERR_DISKFULL;
    if (k->pull == NULL) {
        if ((k->pull_failed_us != 0 && c->now_us < k->pull_failed_us + PAUSE_US) ||
            !begin(k, member))
            return LARGE_LACKS_PAGES;
        coord_query_list_dots(offered, &k->pull->wanted);
    }
    if (c->now_us >= k->pull->began_us + patience_us)
        return LARGE_LACKS_PAGES;
    k->pull->wake_us = min_u64(k->pull->wake_us, k->pull->began_us + patience_us);
    return large_wait(k);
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

static int add_children(struct large_pull *p, const struct page *page)
{
    for (uint32_t i = page->len; page_level(&page->id) > 0 && i-- > 0;)
        if (!large_push(&p->unvisited, page_child(&page->entries[i]), page->entries[i].key))
            return -ERR_NOMEM;
    return 0;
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
        return buf_append(&p->missing, &at->id, sizeof at->id);
    rc = rc != 0 || COORD_BUG(PULL_TRUSTS_PAGE) ? rc : add_children(p, page);
    page_release(page);
    return rc;
}

static int walk(struct large_key *k)
{
    struct large_pull *p = k->pull;
    int rc = 0;

    buf_clear(&p->own_roots);
    if (!p->repairs && (rc = large_load_own(k->c, &k->store.owner)) == 0)
        rc = large_complete_roots(k, &k->c->large->own, &p->own_roots);
    return rc != 0 ? rc : large_visit_pages(&p->unvisited, visit, k);
}

static int walk_or_fetch(struct large_key *k)
{
    struct large_pull *p = k->pull;
    size_t batch_bytes = (size_t)BATCH_PAGES * PAGE_ID_BYTES;

    if (p->unvisited != NULL && buf_len(&p->missing) < batch_bytes)
        return walk(k);
    if (buf_len(&p->missing) == 0) {
        p->state = PULL_MERGING;
        return 0;
    }
    int rc = send_request(k, rand_next(&k->c->large->rand) | 1, buf_slice(&p->missing));

    if (rc == 0)
        p->state = PULL_FETCHING;
    return rc;
}

static int store_page(struct large_key *k)
{
    struct large_pull *p = k->pull;
    const struct page_id *id = (const struct page_id *)buf_head(&p->missing);
    struct slice rest = buf_slice(&p->arrived), bytes;
    struct page *page;

    if (buf_len(&p->missing) == 0 || !varint_take_string(&rest, &bytes))
        return -ERR_FORMAT;
    int rc = page_decode(id, bytes, &page);

    rc = rc != 0 ? rc : k->store.put(&k->store, id, bytes);
    rc = rc != 0 ? rc : add_children(p, page);
    page_release(page);
    if (rc != 0)
        return rc;
    coord_count(k->c, COORD_PAGE_FETCHED, 1);
    buf_consume(&p->missing, PAGE_ID_BYTES);
    buf_consume(&p->arrived, buf_len(&p->arrived) - rest.len);
    return 0;
}

static int store_pages(struct large_key *k)
{
    int rc = 0;

    for (unsigned i = 0; rc == 0 && i < STEP_PAGES && buf_len(&k->pull->arrived) > 0; i++)
        rc = store_page(k);
    if (buf_len(&k->pull->arrived) == 0)
        k->pull->state = PULL_WALKING;
    return rc;
}

/* Answers. */

static int take_object(struct large_key *k, struct slice object)
{
    struct object *o = &k->c->large->other;

    k->pull->answered += object.len == 0;
    int rc = object.len > 0 ? object_open(o, object) : -ERR_NOTFOUND;

    if (rc != 0)
        return rc;
    struct position pos = position_of(o->key);

    if (position_compare(&pos, &k->store.owner) != 0)
        return -ERR_FORMAT;
    k->pull->state = PULL_WALKING;
    rc = buf_append(&k->pull->object, object.data, object.len);
    return rc != 0 ? rc : begin_walk(k, o);
}

void large_pull_take(struct coord *c, const struct msg_PAGES *m)
{
    const struct position *pos = (const struct position *)m->position.data;
    struct large_key *k = m->position.len == POSITION_BYTES ? large_find(c, pos) : NULL;
    struct large_pull *p = k != NULL ? k->pull : NULL;
    int rc = -ERR_UNAVAILABLE;

    if (p == NULL || m->request != p->request ||
        (p->state != PULL_PINNING && p->state != PULL_FETCHING))
        return;
    if (m->status == 0 && p->state == PULL_PINNING) {
        rc = take_object(k, m->result);
    } else if (m->status == 0 && m->result.len > 0) {
        p->state = PULL_STORING;
        p->fetched_bytes += m->result.len;
        rc = buf_append(&p->arrived, m->result.data, m->result.len);
    }
    if (rc != 0)
        leave_source(k);
    large_activate(c, pos);
}

/* From one source to the next. */

static int merge(struct large_key *k)
{
    struct large_pull *p = k->pull;
    struct coord *c = k->c;
    struct merged merged;

    large_renew(k, p->pin, COORD_PIN_US)->partial = false;
    int rc = coord_merge_in(c, k->partition, &k->store.owner, NULL, buf_slice(&p->object), true,
                            &merged);

    if (rc != 0)
        return c->large_awaited != NULL ? -ERR_BUSY : rc;
    p->answered++;
    p->copied++;
    leave_source(k);
    return 0;
}

/* No other replica has the lost page, so its sibling is lost as a damaged record is. The vnode has then forgotten a write,
 * and a dot that it cannot have issued makes it take a new ID. Anti-entropy brings the others' version. */
static int give_up_own(struct large_key *k)
{
    struct coord *c = k->c;
    struct dot dot;
    uint64_t lsn;
    int rc = c->host.next_dot(c->host.arg, k->partition, &dot);

    if (rc != 0 || (rc = large_load_own(c, &k->store.owner)) != 0)
        return rc;
    rc = c->host.drop(c->host.arg, k->partition, &k->store.owner, c->large->own.key, &lsn);
    if (rc == 0) {
        c->host.witness_dot(c->host.arg, k->partition, (struct dot){dot.vnode, UINT64_MAX - 1});
        coord_count(c, COORD_LOCAL_CORRUPT, 1);
    }
    return rc;
}

static void ask_next_source(struct large_key *k)
{
    struct large_pull *p = k->pull;

    while (p->tried < p->source_count) {
        p->tried++;
        p->pin = rand_next(&k->c->large->rand) | 1;
        p->state = PULL_PINNING;
        if (send_request(k, p->pin, slice_of(NULL, 0)) == 0)
            return;
    }
    if (!p->repairs)
        k->pull_failed_us = k->c->now_us;
    else if (p->answered == p->source_count && p->copied > 0 && give_up_own(k) == 0)
        k->repair_us = 0;
    large_pull_end(k);
}

static int choose(struct large_key *k)
{
    struct large_pull *p = k->pull;
    const struct object *own = &k->c->large->own;
    int rc = large_load_own(k->c, &k->store.owner);

    if (large_must_wait(rc))
        return rc;
    if (rc == 0 && p->repairs) {
        p->pin = rand_next(&k->c->large->rand);
        p->state = PULL_VERIFYING;
        return begin_walk(k, own);
    }
    if (p->repairs || (rc == 0 && p->copied > 0 && coord_query_covers(own, buf_slice(&p->wanted))))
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
    k->repair_us = complete ? 0 : k->c->now_us + REPAIR_US;
    if (complete)
        large_pull_end(k);
    else
        ask_next_source(k);
    return 0;
}

/* Returns 0 after progress, 1 while it waits for an answer, or an error. */
static int advance(struct large_key *k)
{
    switch (k->pull->state) {
    case PULL_CHOOSING:
        return choose(k);
    case PULL_VERIFYING:
        return verify(k);
    case PULL_PINNING:
    case PULL_FETCHING:
        return k->c->now_us < k->pull->deadline_us && source_is_reachable(k) ? 1 : -ERR_TIMEOUT;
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
    uint64_t now_us = k->c->now_us;

    if (k->pull == NULL && k->repair_us != 0 && k->repair_us <= now_us) {
        k->repair_us = now_us + REPAIR_US;
        if (begin(k, RING_NO_OWNER))
            k->pull->repairs = true;
    }
    large_wake_at(k, k->repair_us);
    if (large_pull_has_failed(k))
        large_wake_at(k, k->pull_failed_us + REMEMBERED_US);
    if (k->pull == NULL)
        return 0;
    if (k->pull->wake_us <= now_us) {
        k->pull->wake_us = UINT64_MAX;
        k->wakes = true;
    }
    large_wake_at(k, min_u64(k->pull->wake_us, now_us + CHECK_US));
    if (k->pull->state != PULL_CHOOSING)
        large_renew(k, k->pull->pin, COORD_PIN_US);
    int rc = advance(k);

    if (rc >= 0 || large_must_wait(rc))
        return rc < 0 ? rc : rc == 0;
    if (k->pull->state == PULL_VERIFYING)
        large_pull_end(k);
    else
        leave_source(k);
    return 1;
}
