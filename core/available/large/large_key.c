/* The large keys that have background work, and the requests that wait for it. See large.h. */
#include "core/available/large/large_impl.h"

#include "base/fiber.h"
#include "base/number.h"

#define ACTIVE_KEYS 16384
#define TICK_TURNS  4
#define RETRY_US    2000u
#define SCRUB_US    5000000u

size_t large_size(void)
{
    return sizeof(struct large);
}

struct large *large_init(void *memory, const struct coord_host *host,
                         const struct large_hooks *hooks, uint64_t seed)
{
    struct large *l = memset(memory, 0, offsetof(struct large, own));

    l->host = *host;
    l->hooks = *hooks;
    rand_seed(&l->rand, seed);
    return l;
}

void large_set_env(struct large *l, const struct large_env *env)
{
    l->env = *env;
}

void large_set_time(struct large *l, uint64_t now_us, uint64_t wall_ms)
{
    l->now_us = now_us;
    l->wall_ms = wall_ms;
}

uint64_t large_due_us(const struct large *l)
{
    return l->due_us;
}

/* Pages. */

uint32_t large_partition(const struct large *l, const struct position *pos)
{
    return position_partition(pos, l->env.view->q_bits);
}

bool large_is_mine(const struct large *l, const struct position *pos)
{
    return l->env.view != NULL && l->env.view->epoch != 0 && l->env.view->self != RING_NO_OWNER &&
           large_worker_at(l, l->env.view->self, large_partition(l, pos)) == l->env.worker;
}

static int get_page(const struct page_store *store, const struct page_id *id, struct slice *bytes)
{
    struct large *l = store->arg;
    int rc = l->host.page_get(l->host.arg, large_partition(l, &store->owner), &store->owner, id->b,
                              bytes);

    l->jobs.misses += rc == -ERR_COLD;
    l->jobs.loaded_bytes += rc == 0 ? bytes->len : 0;
    return rc;
}

static int put_page(const struct page_store *store, const struct page_id *id, struct slice bytes)
{
    struct large *l = store->arg;
    struct large_scrub *scrub = &l->scrub;

    scrub->found = true;
    if (scrub->due_us == UINT64_MAX)
        scrub->due_us = l->now_us + SCRUB_US;
    return l->host.page_put(l->host.arg, large_partition(l, &store->owner), &store->owner, id->b,
                            bytes);
}

struct page_store large_store(struct large *l, const struct position *pos)
{
    return (struct page_store){.get = get_page,
                               .put = put_page,
                               .arg = l,
                               .cache = &l->cache,
                               .owner = *pos,
                               .leaf_bytes =
                                   l->env.leaf_bytes != 0 ? l->env.leaf_bytes : PAGE_LEAF_BYTES};
}

/* The table of keys. */

static uint64_t hash_of(const struct position *pos)
{
    return load_le64(pos->b + POSITION_BYTES - sizeof(uint64_t));
}

struct large_key *large_find(const struct large *l, const struct position *pos)
{
    struct large_key *k = hashmap_find(&l->keys, hash_of(pos));

    while (k != NULL && position_compare(&k->store.owner, pos) != 0)
        k = hashmap_find_next(&k->node);
    return k;
}

static void make_ready(struct large_key *k)
{
    struct large *l = k->l;

    l->due_us = 0;
    if (k->ready)
        return;
    k->ready = true;
    k->next_ready = NULL;
    *(l->first_ready != NULL ? &l->last_ready->next_ready : &l->first_ready) = k;
    l->last_ready = k;
}

struct large_key *large_activate(struct large *l, const struct position *pos)
{
    struct large_key *k = large_find(l, pos);

    if (k == NULL && l->host.page_get != NULL && l->keys.count < ACTIVE_KEYS &&
        (k = malloc(sizeof *k)) != NULL) {
        *k = (struct large_key){
            .l = l, .store = large_store(l, pos), .partition = large_partition(l, pos)};
        hashmap_add(&l->keys, &k->node, hash_of(pos));
    }
    if (k != NULL)
        make_ready(k);
    return k;
}

void large_wake_at(struct large_key *k, uint64_t due_us)
{
    if (due_us <= k->l->now_us)
        return;
    k->due_us = min_u64(k->due_us, due_us);
    k->l->timers_us = min_u64(k->l->timers_us, due_us);
}

void large_note_damage(struct large *l, const struct position *pos)
{
    struct large_key *k = large_activate(l, pos);

    if (k != NULL && k->repair_us == 0)
        k->repair_us = l->now_us + 1;
}

void large_set_lost(struct large_key *k, bool lost)
{
    k->l->lost_keys -= k->lost;
    buf_free(&k->lost_name);
    k->lost = lost && buf_append(&k->lost_name, k->l->own.key.data, k->l->own.key.len) == 0;
    k->l->lost_keys += k->lost;
}

uint32_t large_lost_keys(const struct large *l, struct slice *names, uint32_t most)
{
    const struct large_key *k = NULL;

    for (uint32_t count = 0; count < most && count < l->lost_keys; count += k->lost) {
        k = hashmap_next(&l->keys, k != NULL ? &k->node : NULL);
        ASSERT(k != NULL);
        names[count] = buf_slice(&k->lost_name);
    }
    return l->lost_keys;
}

bool large_repair_pages(struct large *l, const struct position *pos)
{
    if (l->keys.count >= ACTIVE_KEYS / 2)
        return false;
    large_note_damage(l, pos);
    return true;
}

bool large_is_catching_up(const struct large *l, const struct position *pos)
{
    const struct large_key *k = large_find(l, pos);

    return k != NULL && (k->pull != NULL || k->rewrite != NULL);
}

/* End the commands, the rewrite, the pulls and the pins, and forget the garbage. */
static void abort_jobs(struct large_key *k)
{
    large_command_abort(k);
    large_rewrite_end(k);
    while (k->pull != NULL)
        large_pull_end(k);
    large_expire_pins(k, UINT64_MAX);
    large_free_pages(&k->garbage);
}

void large_drop_vnode(struct large *l, uint32_t partition)
{
    struct hashmap *keys = &l->keys;

    for (struct large_key *k = hashmap_next(keys, NULL); k != NULL;
         k = hashmap_next(keys, &k->node)) {
        if (k->partition != partition)
            continue;
        abort_jobs(k);
        large_activate(l, &k->store.owner); /* for its waiting requests */
    }
}

bool large_notify(struct large *l, const struct large_waiters *waiters, enum large_notice notice)
{
    bool waits = false;
    uint64_t id;

    for (size_t at = 0; at < buf_len(&waiters->ids); at += sizeof id) {
        memcpy(&id, buf_head(&waiters->ids) + at, sizeof id);
        waits |= l->hooks.notify(l->hooks.arg, id, notice);
    }
    return waits;
}

static void free_key(struct large_key *k)
{
    abort_jobs(k);
    large_set_lost(k, false);
    k->l->behind_keys -= k->behind_until_us != 0;
    large_notify(k->l, &k->waiters, LARGE_ABORTED);
    buf_free(&k->waiters.ids);
    hashmap_remove(&k->l->keys, &k->node);
    free(k);
}

void large_close(struct large *l)
{
    for (struct large_key *k = hashmap_next(&l->keys, NULL), *next; k != NULL; k = next) {
        next = hashmap_next(&l->keys, &k->node);
        free_key(k);
    }
    ASSERT(l->pulls == 0 && l->jobs.running == 0 && l->jobs.updates == 0 && l->behind_keys == 0);
    hashmap_free(&l->keys);
    fiber_free(l->jobs.spare);
    l->jobs.spare = NULL;
    page_cache_clear(&l->cache);
    buf_free(&l->tried.object);
    mergeable_free(&l->tried.state);
}

/* Waiting requests. */

static bool is_rewriting(const struct large_key *k)
{
    return k->edits_due || k->join_wanted || k->rewrite != NULL || k->update != NULL;
}

int large_wait(struct large_key *k, enum wait_reason reason)
{
    ASSERT((reason == WAIT_PULL && k->pull != NULL) ||
           (reason == WAIT_REWRITE && is_rewriting(k)) ||
           (reason == WAIT_LONG_UPDATE && k->update != NULL));
    k->l->awaited = &k->waiters;
    return k->l->reason = reason;
}

int large_await_rewrite(struct large_key *k, bool *wanted)
{
    if (k->l->now_us < k->error_until_us)
        return k->error;
    *wanted = true;
    return large_wait(k, WAIT_REWRITE);
}

bool large_enqueue(struct large *l, enum wait_reason reason, uint64_t request)
{
    struct large_waiters *waiters = l->awaited;

    ASSERT(waiters != NULL && reason == l->reason);
    l->awaited = NULL;
    if (buf_len(&waiters->ids) == 0)
        waiters->extended_us = 0;
    return buf_len(&waiters->ids) / sizeof request < l->env.requests &&
           buf_append(&waiters->ids, &request, sizeof request) == 0;
}

/* They run in their order, because each write of a coordinator builds on the pages of the one before. */
static void run_waiters(struct large_key *k)
{
    struct large *l = k->l;
    uint64_t id;

    if (is_rewriting(k) || (k->pull != NULL && !k->wakes))
        return;
    k->wakes = false;
    for (size_t left = buf_len(&k->waiters.ids) / sizeof id; left > 0 && !is_rewriting(k); left--) {
        memcpy(&id, buf_head(&k->waiters.ids), sizeof id);
        buf_consume(&k->waiters.ids, sizeof id);
        l->hooks.notify(l->hooks.arg, id, LARGE_RESUME);
    }
}

void large_extend(struct large_key *k, struct large_waiters *waiters)
{
    struct large *l = k->l;
    uint64_t timeout_us = 1000ull * l->env.timeout_ms;

    if (waiters->extended_us == 0) /* a short job extends no deadline */
        waiters->extended_us = l->now_us;
    if (l->now_us < waiters->extended_us + timeout_us / 16)
        return;
    waiters->extended_us = l->now_us;
    large_notify(l, waiters, LARGE_PROGRESS);
}

/* Turns. */

static void follow_up(struct large_key *k, int rc)
{
    struct large *l = k->l;

    ASSERT(rc == 0 || rc == 1 || large_must_wait(rc));
    if (rc == WAIT_DISK && !k->fetching)
        k->fetching = l->host.fetch(l->host.arg, k->node.hash) == 0;
    if (rc == 1)
        make_ready(k);
    else if (rc != 0 && (rc != WAIT_DISK || !k->fetching))
        large_wake_at(k, l->now_us + RETRY_US);
}

void large_fetched(struct large *l, uint64_t token)
{
    for (struct large_key *k = hashmap_find(&l->keys, token); k != NULL;
         k = hashmap_find_next(&k->node)) {
        k->fetching = false;
        make_ready(k);
    }
}

void large_wake(struct large *l, const struct position *pos)
{
    struct large_key *k = large_find(l, pos);

    if (k != NULL)
        make_ready(k);
}

/* A step of garbage collection deletes more pages than a step of a rewrite creates. */
static void take_turn(struct large_key *k)
{
    k->due_us = UINT64_MAX;
    if (!large_is_mine(k->l, &k->store.owner)) {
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
    large_expire_pins(k, k->l->now_us);
    follow_up(k, large_garbage_step(k));
    run_waiters(k);
    /* Each waiting request has a job, and each job will get another turn. */
    ASSERT(buf_len(&k->waiters.ids) == 0 || is_rewriting(k) || k->pull != NULL);
    if (!k->ready && !k->fetching && k->due_us == UINT64_MAX) {
        ASSERT(!is_rewriting(k) && k->pull == NULL && k->pins == NULL && k->jobs == NULL);
        free_key(k);
    }
}

static void run_timers(struct large *l)
{

    l->timers_us = UINT64_MAX;
    for (struct large_key *k = hashmap_next(&l->keys, NULL); k != NULL;
         k = hashmap_next(&l->keys, &k->node)) {
        if (k->due_us <= l->now_us)
            make_ready(k);
        else
            l->timers_us = min_u64(l->timers_us, k->due_us);
    }
    l->timers_us = max_u64(l->timers_us, l->now_us + l->keys.count); /* this scan stays cheap */
}

void large_tick(struct large *l)
{

    if (l->scrub.due_us == 0)
        l->scrub.due_us = l->host.page_get != NULL ? l->now_us + SCRUB_US : UINT64_MAX;
    if (l->scrub.due_us <= l->now_us)
        large_scrub_step(l);
    if (l->timers_us <= l->now_us)
        run_timers(l);
    for (unsigned turn = 0; turn < TICK_TURNS && l->first_ready != NULL; turn++) {
        struct large_key *k = l->first_ready;

        l->first_ready = k->next_ready;
        k->ready = false;
        take_turn(k);
    }
    l->due_us = l->first_ready != NULL ? l->now_us + 1 : min_u64(l->timers_us, l->scrub.due_us);
}
