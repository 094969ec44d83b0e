/* The large keys that have background work, and the requests that wait for it. See large.h. */
#include "core/coord/large_impl.h"

#include "base/fiber.h"
#include "base/number.h"
#include "core/coord/coord_cold.h"
#include "core/coord/coord_query.h"
#include "core/coord/coord_remote.h"
#include "core/coord/coord_rmw.h"
#include "core/coord/large_command.h"

#define ACTIVE_KEYS   16384
#define TICK_TURNS    4
#define RETRY_US      2000u
#define JOIN_DELAY_US 200000u /* a write usually joins concurrent siblings sooner */
#define INLINE_STEPS  4       /* of a join that a command takes itself */
#define LONG_EDITS    256     /* leaves' worth; copying more would make every command long */
#define SCRUB_US      5000000u

size_t large_size(void)
{
    return sizeof(struct large);
}

void large_init(struct coord *c, void *memory, uint64_t seed)
{
    c->large = memset(memory, 0, offsetof(struct large, own));
    rand_seed(&c->large->rand, seed);
}

/* Pages. */

uint32_t large_partition(const struct coord *c, const struct position *pos)
{
    return position_partition(pos, c->view->q_bits);
}

bool large_is_mine(const struct coord *c, const struct position *pos)
{
    return c->view != NULL && c->view->epoch != 0 && c->view->self != RING_NO_OWNER &&
           coord_worker_at(c, c->view->self, large_partition(c, pos)) == c->worker;
}

static int get_page(const struct page_store *store, const struct page_id *id, struct slice *bytes)
{
    struct coord *c = store->arg;
    int rc = c->host.page_get(c->host.arg, large_partition(c, &store->owner), &store->owner, id->b,
                              bytes);

    c->large->jobs.misses += rc == -ERR_COLD;
    c->large->jobs.loaded_bytes += rc == 0 ? bytes->len : 0;
    return rc;
}

static int put_page(const struct page_store *store, const struct page_id *id, struct slice bytes)
{
    struct coord *c = store->arg;
    struct large_scrub *scrub = &c->large->scrub;

    scrub->found = true;
    if (scrub->due_us == UINT64_MAX)
        scrub->due_us = c->now_us + SCRUB_US;
    return c->host.page_put(c->host.arg, large_partition(c, &store->owner), &store->owner, id->b,
                            bytes);
}

struct page_store large_store(struct coord *c, const struct position *pos)
{
    return (struct page_store){.get = get_page,
                               .put = put_page,
                               .arg = c,
                               .cache = &c->large->cache,
                               .owner = *pos,
                               .leaf_bytes =
                                   c->conf.leaf_bytes != 0 ? c->conf.leaf_bytes : PAGE_LEAF_BYTES};
}

/* The table of keys. */

static uint64_t hash_of(const struct position *pos)
{
    return load_le64(pos->b + POSITION_BYTES - sizeof(uint64_t));
}

struct large_key *large_find(const struct coord *c, const struct position *pos)
{
    struct large_key *k = hashmap_find(&c->large->keys, hash_of(pos));

    while (k != NULL && position_compare(&k->store.owner, pos) != 0)
        k = hashmap_find_next(&k->node);
    return k;
}

static void make_ready(struct large_key *k)
{
    struct large *l = k->c->large;

    k->c->large_due_us = 0;
    if (k->ready)
        return;
    k->ready = true;
    k->next_ready = NULL;
    *(l->first_ready != NULL ? &l->last_ready->next_ready : &l->first_ready) = k;
    l->last_ready = k;
}

struct large_key *large_activate(struct coord *c, const struct position *pos)
{
    struct large_key *k = large_find(c, pos);

    if (k == NULL && c->host.page_get != NULL && c->large->keys.count < ACTIVE_KEYS &&
        (k = malloc(sizeof *k)) != NULL) {
        *k = (struct large_key){
            .c = c, .store = large_store(c, pos), .partition = large_partition(c, pos)};
        hashmap_add(&c->large->keys, &k->node, hash_of(pos));
    }
    if (k != NULL)
        make_ready(k);
    return k;
}

void large_wake_at(struct large_key *k, uint64_t due_us)
{
    if (due_us <= k->c->now_us)
        return;
    k->due_us = min_u64(k->due_us, due_us);
    k->c->large->timers_us = min_u64(k->c->large->timers_us, due_us);
}

void large_abort_jobs(struct large_key *k)
{
    large_command_abort(k);
    large_rewrite_end(k);
    while (k->pull != NULL)
        large_pull_end(k);
    large_expire_pins(k, UINT64_MAX);
    large_free_pages(&k->garbage);
}

static void free_key(struct large_key *k)
{
    large_abort_jobs(k);
    k->c->large_behind -= k->behind_until_us != 0;
    buf_free(&k->waiters.ids);
    hashmap_remove(&k->c->large->keys, &k->node);
    free(k);
}

void large_close(struct coord *c)
{
    for (struct large_key *k = hashmap_next(&c->large->keys, NULL), *next; k != NULL; k = next) {
        next = hashmap_next(&c->large->keys, &k->node);
        free_key(k);
    }
    hashmap_free(&c->large->keys);
    if (c->large->jobs.spare != NULL)
        fiber_free(c->large->jobs.spare);
    c->large->jobs.spare = NULL;
    page_cache_clear(&c->large->cache);
}

/* Waiting requests. */

int large_wait_in(struct coord *c, struct large_waiters *waiters)
{
    c->large_awaited = waiters;
    return -ERR_COLD;
}

int large_wait(struct large_key *k)
{
    return large_wait_in(k->c, &k->waiters);
}

uint64_t large_patience_ends_us(const struct coord *c, const struct request *r)
{
    uint64_t timeout_us = 1000ull * c->conf.timeout_ms;

    if (r->kind != REQUEST_COLD ||
        (r->u.cold.kind != COLD_MERGE && r->u.cold.kind != COLD_READ_DONE))
        return r->deadline_us;
    return min_u64(r->deadline_us,
                   r->start_us + timeout_us / (r->u.cold.kind == COLD_MERGE ? 4 : 8));
}

int large_wait_or_refuse(struct coord *c)
{
    if (c->large_awaited == NULL || !c->large_impatient)
        return -ERR_COLD;
    c->large_awaited = NULL;
    return LARGE_LACKS_PAGES;
}

void large_enqueue(struct coord *c, struct request *r)
{
    struct buf *ids = &c->large_awaited->ids;
    uint64_t patience_us = large_patience_ends_us(c, r);
    uint64_t due_us = patience_us > c->now_us ? patience_us : r->deadline_us;

    if (buf_len(ids) == 0)
        c->large_awaited->extended_us = 0;
    bool queued =
        buf_len(ids) / sizeof r->id < c->table.count && buf_append(ids, &r->id, sizeof r->id) == 0;

    c->large_awaited = NULL;
    table_schedule(&c->table, r, queued ? due_us : c->now_us + AGAIN_US);
}

static bool is_rewriting(const struct large_key *k)
{
    return k->edits_due || k->join_wanted || k->rewrite != NULL || k->update != NULL;
}

void large_resume(struct coord *c, struct request *r)
{
    (r->kind == REQUEST_RMW ? coord_rmw_continue : coord_cold_continue)(c, r);
    c->object_of = 0;
    c->large_awaited = NULL;
}

/* They run in their order, because each write of a coordinator builds on the pages of the one before. */
static void run_waiters(struct large_key *k)
{
    struct coord *c = k->c;
    uint64_t id;

    if (is_rewriting(k) || (k->pull != NULL && !k->wakes))
        return;
    k->wakes = false;
    for (size_t left = buf_len(&k->waiters.ids) / sizeof id; left > 0 && !is_rewriting(k); left--) {
        memcpy(&id, buf_head(&k->waiters.ids), sizeof id);
        buf_consume(&k->waiters.ids, sizeof id);
        struct request *r = table_find(&c->table, id);

        if (r != NULL)
            large_resume(c, r);
    }
}

/* As in coord_forward.c, the request ends a little before its sender gives up. */
static void extend(struct coord *c, struct request *r, uint64_t timeout_us)
{
    bool is_cold = r->kind == REQUEST_COLD;

    if (is_cold && r->u.cold.kind == COLD_QUERY)
        coord_query_answer(c, &r->asker,
                           &(struct msg_QUERY_DONE){.request = r->u.cold.query.request,
                                                    .status = -LARGE_STILL_WAITS});
    else if (is_cold && (r->u.cold.kind != COLD_PUT || r->u.cold.put.flags & PUT_HAS_CONTEXT))
        return;
    else if (r->asker.remote)
        coord_answer_put(c, &r->asker, &(struct coord_reply){.status = LARGE_STILL_WAITS});
    r->deadline_us = c->now_us + timeout_us - timeout_us / 8;
    table_schedule(&c->table, r, r->deadline_us);
}

void large_extend(struct large_key *k, struct large_waiters *waiters)
{
    struct coord *c = k->c;
    uint64_t timeout_us = 1000ull * c->conf.timeout_ms, id;

    if (waiters->extended_us == 0) /* a short job extends no deadline */
        waiters->extended_us = c->now_us;
    if (c->now_us < waiters->extended_us + timeout_us / 16)
        return;
    waiters->extended_us = c->now_us;
    for (size_t at = 0; at < buf_len(&waiters->ids); at += sizeof id) {
        memcpy(&id, buf_head(&waiters->ids) + at, sizeof id);
        for (struct request *r = table_find(&c->table, id); r != NULL; r = coord_cold_next_write(r))
            if (r->deadline_us > c->now_us && r->deadline_us < c->now_us + timeout_us * 3 / 4)
                extend(c, r, timeout_us);
    }
}

uint64_t large_extend_quorum(struct coord *c, const struct asker *asker, uint64_t deadline_us)
{
    uint8_t timeouts = (uint8_t)(c->object.len / LIMIT_VALUE);

    if (timeouts > 0 && asker->remote)
        coord_answer_put(c, asker,
                         &(struct coord_reply){.status = LARGE_STILL_WAITS, .need = timeouts});
    return deadline_us + 1000ull * c->conf.timeout_ms * timeouts;
}

/* Turns. */

static void follow_up(struct large_key *k, int rc)
{
    struct coord *c = k->c;

    c->large_awaited = NULL;
    if (rc == -ERR_COLD && !k->fetching)
        k->fetching = c->host.fetch(c->host.arg, k->node.hash) == 0;
    if (rc == 1)
        make_ready(k);
    else if (rc == -ERR_BUSY || (rc == -ERR_COLD && !k->fetching))
        large_wake_at(k, c->now_us + RETRY_US);
}

void large_fetched(struct coord *c, uint64_t token)
{
    for (struct large_key *k = hashmap_find(&c->large->keys, token); k != NULL;
         k = hashmap_find_next(&k->node)) {
        k->fetching = false;
        make_ready(k);
    }
}

/* A step of garbage collection deletes more pages than a step of a rewrite creates. */
static void take_turn(struct large_key *k)
{
    k->due_us = UINT64_MAX;
    if (!large_is_mine(k->c, &k->store.owner)) {
        free_key(k);
        return;
    }
    int rc = k->update == NULL ? large_rewrite_step(k) : 0;

    follow_up(k, rc);
    if (rc == 1 && k->rewrite != NULL)
        large_extend(k, &k->waiters);
    follow_up(k, large_command_step(k));
    follow_up(k, large_pull_step(k));
    follow_up(k, large_patch_step(k));
    large_expire_pins(k, k->c->now_us);
    follow_up(k, large_garbage_step(k));
    run_waiters(k);
    if (!k->ready && !k->fetching && k->due_us == UINT64_MAX) {
        ASSERT(k->rewrite == NULL && k->pull == NULL && k->pins == NULL && k->jobs == NULL);
        free_key(k);
    }
}

static void run_timers(struct coord *c)
{
    struct large *l = c->large;

    l->timers_us = UINT64_MAX;
    for (struct large_key *k = hashmap_next(&l->keys, NULL); k != NULL;
         k = hashmap_next(&l->keys, &k->node)) {
        if (k->due_us <= c->now_us)
            make_ready(k);
        else
            l->timers_us = min_u64(l->timers_us, k->due_us);
    }
    l->timers_us = max_u64(l->timers_us, c->now_us + l->keys.count); /* this scan stays cheap */
}

void large_tick(struct coord *c)
{
    struct large *l = c->large;

    if (l->scrub.due_us == 0)
        l->scrub.due_us = c->host.page_get != NULL ? c->now_us + SCRUB_US : UINT64_MAX;
    if (l->scrub.due_us <= c->now_us)
        large_scrub_step(c);
    if (l->timers_us <= c->now_us)
        run_timers(c);
    for (unsigned turn = 0; turn < TICK_TURNS && l->first_ready != NULL; turn++) {
        struct large_key *k = l->first_ready;

        l->first_ready = k->next_ready;
        k->ready = false;
        take_turn(k);
    }
    c->large_due_us =
        l->first_ready != NULL ? c->now_us + 1 : min_u64(l->timers_us, l->scrub.due_us);
}

/* The own object. */

int large_load_own(struct coord *c, const struct position *pos)
{
    struct slice bytes;
    int rc = c->host.load_at(c->host.arg, large_partition(c, pos), pos, &bytes, &c->last_lsn);

    if (rc != -ERR_NOTFOUND)
        return rc != 0 ? rc : object_open(&c->large->own, bytes);
    object_empty(&c->large->own, slice_str(""));
    return 0;
}

static int store_admitted(const struct large_key *k, struct slice object, bool shrinks)
{
    struct coord *c = k->c;
    uint64_t lsn = 0;
    int rc = c->host.store(c->host.arg, k->partition, &k->store.owner, object, shrinks, &lsn);

    c->last_lsn = max_u64(c->last_lsn, lsn);
    return rc;
}

int large_store_own(struct large_key *k, struct slice object)
{
    int rc = large_admit(k->c, &k->store.owner, &k->c->large->own, object);

    return rc != 0 ? rc : store_admitted(k, object, false);
}

void large_announce(const struct large_key *k, struct slice object)
{
    struct coord *c = k->c;
    const struct ring_walk *walk = &c->index->walk[k->partition];
    struct msg m = {.kind = MSG_MERGE,
                    .u.MERGE = {.epoch = c->view->epoch, .flags = MERGE_REPAIR, .object = object}};

    for (uint8_t i = 0; i < walk->primaries; i++)
        if (walk->member[i] != c->view->self)
            coord_send(c, walk->member[i], coord_worker_at(c, walk->member[i], k->partition), &m);
}

/* No request waits for the other replicas, so hints make sure that they get the write. */
static int keep_hints(const struct large_key *k, size_t bytes, bool shrinks)
{
    struct coord *c = k->c;
    const struct ring_walk *walk = &c->index->walk[k->partition];
    uint64_t lsn;

    for (uint8_t i = 0; i < walk->primaries; i++) {
        if (walk->member[i] == c->view->self)
            continue;
        int rc = c->host.hint_add(c->host.arg, k->partition, &c->view->members[walk->member[i]].id,
                                  &k->store.owner, &lsn);

        if (rc != 0 && rc != -ERR_LIMIT && (rc != -ERR_DISKFULL || !shrinks))
            return rc;
    }
    return c->has_remote_sites
               ? coord_remote_keep_hints(c, k->partition, &k->store.owner, bytes, shrinks)
               : 0;
}

int large_write_own(struct large_key *k, struct object_write *w, bool announces)
{
    struct coord *c = k->c;
    struct buf object = {0};
    bool shrinks = w->tombstone || (w->expiry_ms != 0 && w->expiry_ms <= c->wall_ms);
    uint64_t horizon_ms;

    if (!dot_valid(w->dot) && coord_standing(c, k->partition, &horizon_ms) == STANDING_AWAY)
        return -ERR_NOTWHOLE;
    w->mergeable = true;
    w->sibling_limit = LIMIT_SIBLINGS;
    int rc = dot_valid(w->dot) ? 0 : c->host.next_dot(c->host.arg, k->partition, &w->dot);

    rc = rc != 0 ? rc : object_put(&c->large->own, w, &object, NULL);
    rc = rc != 0 ? rc : large_admit(c, &k->store.owner, &c->large->own, buf_slice(&object));
    rc = rc != 0 ? rc : keep_hints(k, buf_len(&object), shrinks);
    rc = rc != 0 ? rc : store_admitted(k, buf_slice(&object), shrinks);
    if (rc == 0 && announces)
        large_announce(k, buf_slice(&object));
    buf_free(&object);
    return rc;
}

/* Admission. */

/* The first primary goes first, so that the others usually get its result. */
static void schedule_join(struct large_key *k)
{
    const struct coord *c = k->c;
    const struct ring_walk *walk = &c->index->walk[k->partition];

    for (uint8_t i = 0; k->join_us == 0 && i < walk->primaries; i++)
        if (walk->member[i] == c->view->self)
            k->join_us = c->now_us + JOIN_DELAY_US * (1 + 4ull * i);
}

struct trees {
    struct buf roots;
    size_t edit_bytes;
};

static int check_pages(const struct large_key *k, const struct object *old, struct slice needed)
{
    struct buf have = {0};
    int rc = large_complete_roots(k, old, &have);

    for (size_t at = 0; rc == 0 && at < needed.len; at += PAGE_ID_BYTES)
        if (!large_has_root(buf_slice(&have), (const struct page_id *)(needed.data + at)))
            rc = LARGE_LACKS_PAGES;
    buf_free(&have);
    return rc;
}

static int admit(struct coord *c, const struct position *pos, const struct object *old,
                 const struct trees *before, const struct trees *after)
{
    const struct object *next = &c->large->other;
    struct page_store store = large_store(c, pos);
    bool concurrent = next->sibling_count > 1 && object_mergeable_is_paged(next),
         due = mergeable_edits_are_due(&store, after->edit_bytes),
         same_trees = slice_equal(buf_slice(&before->roots), buf_slice(&after->roots));

    if (same_trees && !due && !concurrent)
        return 0;
    struct large_key *k = large_activate(c, pos);

    if (k == NULL)
        return -ERR_BUSY;
    /* A long join would never end if its siblings kept changing. */
    if (concurrent && large_is_joining(k))
        return large_wait(k);
    int rc = COORD_BUG(ADMITTED_WITHOUT_PAGES) ? 0 : check_pages(k, old, buf_slice(&after->roots));

    /* The own edits give the same pages as they have given elsewhere. */
    if (rc == LARGE_LACKS_PAGES && mergeable_edits_are_due(&store, before->edit_bytes) &&
        c->now_us >= k->error_until_us) {
        k->edits_due = true;
        return large_wait(k);
    }
    if (rc != 0)
        return rc;
    if (!same_trees)
        large_retire(k, buf_slice(&before->roots));
    k->roots_changed |= !same_trees;
    k->edits_due |= due;
    if (concurrent)
        schedule_join(k);
    else
        k->join_us = 0;
    return 0;
}

int large_admit(struct coord *c, const struct position *pos, const struct object *old,
                struct slice next)
{
    struct trees before = {0}, after = {0};
    int rc = COORD_BUG(LONG_UPDATE_OVERWRITES) ? 0 : large_command_await_update(c, pos);

    rc = rc != 0 ? rc : object_open(&c->large->other, next);
    rc = rc != 0 ? rc : object_mergeable_trees(old, &before.roots, &before.edit_bytes);
    rc = rc != 0 ? rc : object_mergeable_trees(&c->large->other, &after.roots, &after.edit_bytes);
    rc = rc != 0 ? rc : admit(c, pos, old, &before, &after);
    buf_free(&before.roots);
    buf_free(&after.roots);
    return rc;
}

/* Commands. */

void large_note_damage(struct coord *c, const struct position *pos)
{
    struct large_key *k = large_activate(c, pos);

    if (k != NULL && k->repair_us == 0)
        k->repair_us = c->now_us + 1;
}

bool coord_repair_pages(struct coord *c, const struct position *pos)
{
    if (c->large->keys.count >= ACTIVE_KEYS / 2)
        return false;
    large_note_damage(c, pos);
    return true;
}

int large_await_rewrite(struct large_key *k, bool *wanted)
{
    if (k->c->now_us < k->error_until_us)
        return k->error;
    *wanted = true;
    return large_wait(k);
}

static int resolve(struct large_key *k, struct mergeable *s)
{
    struct mergeable_resolver r = {.state = s, .now_ms = k->c->wall_ms};
    int rc = 0;

    if (k->join_wanted || large_is_joining(k))
        return large_wait(k);
    for (unsigned step = 0; rc == 0 && step < INLINE_STEPS; step++)
        rc = mergeable_resolve_step(&r);
    mergeable_resolve_free(&r);
    schedule_join(k);
    return rc == 0 ? large_await_rewrite(k, &k->join_wanted) : rc == 1 ? 0 : rc;
}

int large_load_state(struct coord *c, const struct page_store *store, bool extends,
                     struct mergeable *s)
{
    struct large_key *k = NULL;
    size_t edit_bytes;
    int rc = object_mergeable_trees(&c->mine, NULL, &edit_bytes);
    bool due = mergeable_edits_are_due(store, edit_bytes);

    if (rc != 0)
        return rc;
    if ((due || c->mine.sibling_count > 1) && (k = large_activate(c, &store->owner)) == NULL)
        return -ERR_BUSY;
    if (due && extends)
        return large_await_rewrite(k, &k->edits_due);
    if (due)
        k->edits_due |= c->now_us >= k->error_until_us;
    rc = object_mergeable_load(&c->mine, c->wall_ms, s);
    s->store = store;
    return rc == 0 && k != NULL && !mergeable_is_resolved(s) ? resolve(k, s) : rc;
}

static int await_long_edits(struct coord *c, const struct position *pos)
{
    size_t most = (size_t)LONG_EDITS * large_store(c, pos).leaf_bytes, edit_bytes = 0;
    int rc = c->mine.encoded.len > most ? object_mergeable_trees(&c->mine, NULL, &edit_bytes) : 0;

    if (rc != 0 || edit_bytes <= most)
        return rc;
    struct large_key *k = large_activate(c, pos);

    if (k == NULL)
        return -ERR_BUSY;
    return c->now_us >= k->error_until_us ? large_await_rewrite(k, &k->edits_due) : 0;
}

int large_detach(struct coord *c, const struct position *pos, struct buf *copy)
{
    struct slice object = c->mine.encoded;
    int rc = await_long_edits(c, pos);

    rc = rc != 0 ? rc : buf_append(copy, object.data, object.len);
    return rc != 0 ? rc : object_open(&c->mine, buf_slice(copy));
}
