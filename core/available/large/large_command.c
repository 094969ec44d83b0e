/* The jobs of long commands. See large_command.h. Each key runs its jobs one after the other. */
#include "core/available/large/large_command.h"

#include "base/fiber.h"
#include "base/number.h"
#include "core/available/large/large_impl.h"
#include "core/available/object/object_summary.h"

/* In the units of update_key.work. */
#define DIRECT_WORK (8 * UPDATE_SLICE_WORK)
#define SHARED_WORK (1024 * UPDATE_SLICE_WORK) /* to bound memory, one job at a time exceeds it */

/* A try that fails is wasted, so it has low limits. */
#define TRY_WORK  (UPDATE_SLICE_WORK / 2)
#define TRY_BYTES (8 * (size_t)PAGE_LEAF_BYTES) /* of the object and the request */

/* A request with more bytes than so many leaves becomes a job at once. */
enum { DIRECT_PAGED_LEAVES = 8, DIRECT_INLINE_LEAVES = 256 };

#define RUNNING_JOBS 8
#define INPUT_BYTES  ((size_t)256 << 20) /* of all jobs */
#define KEEP_US      1000000u            /* the result of an update that could not be stored yet */

/* An execution names all cold pages that it can, and is repeated when they have been read. The pages may leave memory as
 * fast as they come, so the last execution waits for each page instead. */
#define EXECUTIONS 10

/* It ends a direct execution as a cold page does, so the commands discard their result. */
#define TOO_LONG (-ERR_COLD)

enum job_state { JOB_QUEUED, JOB_RUNNING, JOB_DONE };

struct large_job {
    struct large_command command; /* first, for update_key.pause_arg */
    struct large_job *next;
    struct large_key *k;
    enum job_state state;
    struct large_waiters waiter; /* its request */
    struct buf input, roots;
    uint64_t digest, seed;

    /* JOB_RUNNING */
    struct fiber *fiber;
    struct page_store store;
    struct large_page *missed;
    unsigned execution;
    uint64_t paused_work; /* at the last pause */
    uint32_t waits_left;  /* see waits_for_page() */
    bool has_missed;      /* in this execution */
    int step_result;

    /* JOB_DONE */
    uint64_t keep_until_us;
};

static uint64_t scaled(const struct page_store *store, size_t work)
{
    return page_scaled(store, page_scaled(store, work));
}

/* Inside the fiber. */

static int end_step(struct large_job *job, int result)
{
    job->step_result = result;
    return fiber_yield(job->fiber, true);
}

/* The next execution reports any other error. */
static int prefetch(void *arg, const struct large_page *page)
{
    const struct page_store *disk = arg;

    return disk->get(disk, &page->id, &(struct slice){0}) == -ERR_COLD ? -ERR_COLD : 0;
}

static int pause_and_prefetch(struct large_job *job)
{
    int rc = end_step(job, 1);

    job->waits_left++;
    while (rc == 0 && job->missed != NULL) {
        rc = large_visit_pages(&job->missed, prefetch, &job->k->store);
        rc = end_step(job, rc != 0 ? rc : 1);
    }
    return rc;
}

static int pause_store(const struct page_store *store)
{
    struct large *l = store->arg;

    large_count(l, LARGE_COMMAND_PAUSE, 1);
    return pause_and_prefetch(l->jobs.entered);
}

/* A miss voids the execution. So that a few cold pages do not waste a long one, each of its slices allows one wait. */
static bool waits_for_page(struct large_job *job)
{
    if (job->execution == EXECUTIONS)
        return true;
    job->has_missed |= job->waits_left == 0;
    job->waits_left -= !job->has_missed;
    return !job->has_missed;
}

/* A scan that has missed a page visits no more members, so it can pause only here. */
static int get_page(const struct page_store *store, const struct page_id *id, struct slice *bytes)
{
    const struct large_jobs *jobs = &((struct large *)store->arg)->jobs;
    struct large_job *job = jobs->entered;
    const struct page_store *disk = &job->k->store;
    bool is_due =
        jobs->loaded_bytes + jobs->misses * store->leaf_bytes > scaled(store, UPDATE_SLICE_WORK);
    int rc = is_due ? pause_store(store) : fiber_yield(job->fiber, false);

    rc = rc != 0 ? rc : disk->get(disk, id, bytes);
    while (rc == -ERR_COLD && waits_for_page(job))
        rc = end_step(job, rc) != 0 ? -ERR_CLOSED : disk->get(disk, id, bytes);
    return rc == -ERR_COLD && !large_push(&job->missed, id, slice_str("")) ? -ERR_NOMEM : rc;
}

static int pause_job(struct update_key *key)
{
    struct large_job *job = key->pause_arg;
    struct large_jobs *jobs = &job->k->l->jobs;

    if (key->work - job->paused_work + jobs->loaded_bytes < scaled(&job->store, UPDATE_SLICE_WORK))
        return 0;
    job->paused_work = key->work;
    large_count(job->k->l, LARGE_COMMAND_PAUSE, 1);
    while (key->work > SHARED_WORK && jobs->largest != job) {
        if (jobs->largest == NULL)
            jobs->largest = job;
        else if (end_step(job, WAIT_RETRY) != 0)
            return -ERR_CLOSED;
    }
    return pause_and_prefetch(job);
}

/* A script has a time limit of its own, so its waits count as progress. */
static int yield_job(struct update_key *key, bool waits)
{
    struct large_job *job = key->pause_arg;

    job->k->l->jobs.progress_us = job->k->l->now_us;
    return end_step(job, waits ? WAIT_RETRY : 1);
}

static int load_state(struct large_job *job, struct mergeable *s)
{
    const struct large_command *command = &job->command;
    struct object *o = &job->k->l->other;
    struct mergeable_resolver r = {.state = s, .now_ms = command->write.now_ms};

    object_empty(o, command->key);
    int rc = command->object.len > 0 ? object_open(o, command->object) : 0;

    rc = rc != 0 ? rc : object_mergeable_load(o, r.now_ms, s);
    s->store = &job->store;
    if (rc == 0 && s->paged != NULL && !mergeable_is_resolved(s))
        while ((rc = mergeable_resolve_step(&r)) == 0 && (rc = end_step(job, 1)) == 0)
            continue;
    mergeable_resolve_free(&r);
    s->write = command->write;
    return rc < 0 ? rc : 0;
}

static int execute_query(struct update_key *key, struct slice request, uint64_t seed,
                         struct resp_out *reply)
{
    /* After a failure of the commands, the reply is its error. */
    update_execute(key, 1, request, false, key->state.write.now_ms, seed, reply);
    if (buf_len(&reply->buf) > LIMIT_MERGEABLE_JOINED)
        update_reply_too_large(&key->state, reply, -ERR_LIMIT);
    return key->state.error;
}

static int execute(struct large_job *job)
{
    struct large *l = job->k->l;
    struct large_command *command = &job->command;
    struct resp_out *reply = &command->reply;
    struct update_key key = {.name = command->key,
                             .now_ns = l->host.now_ns,
                             .pause = pause_job,
                             .pause_arg = job,
                             .yield = yield_job};
    uint64_t started_ns = key.now_ns != NULL ? key.now_ns() : 0;
    int rc = load_state(job, &key.state);

    job->paused_work = 0;
    buf_clear(&command->value);
    resp_clear(reply);
    if (rc == 0 && command->is_update)
        rc = l->hooks.update(l->hooks.arg, job->k->partition, &key, command);
    else if (rc == 0)
        rc = execute_query(&key, command->request, job->seed, reply);
    if (rc >= 0 && key.now_ns != NULL)
        update_reply_time(command->request, key.now_ns() - started_ns, reply);
    mergeable_free(&key.state);
    return rc >= 0 && reply->failed ? -ERR_NOMEM : rc;
}

static void run(void *arg)
{
    struct large_job *job = ((struct large_jobs *)arg)->entered;

    do {
        ASSERT(job->execution < EXECUTIONS);
        job->execution++;
        job->waits_left = 0;
        job->has_missed = false;
        job->command.status = execute(job);
    } while (job->command.status == -ERR_COLD && pause_and_prefetch(job) == 0);
}

/* Outside the fiber. */

/* Returns true if the job is done. */
static bool enter(struct large_jobs *jobs, struct large_job *job, bool cancels)
{
    ASSERT(job->state == JOB_RUNNING && jobs->entered == NULL);
    jobs->entered = job;
    jobs->loaded_bytes = jobs->misses = 0;
    if (cancels)
        fiber_cancel(job->fiber);
    bool done = cancels || fiber_enter(job->fiber);

    jobs->entered = NULL;
    if (!done)
        return false;
    fiber_free(jobs->spare);
    jobs->spare = job->fiber;
    jobs->running--;
    if (jobs->largest == job)
        jobs->largest = NULL;
    job->state = JOB_DONE;
    return true;
}

static bool begin_running(struct large_jobs *jobs, struct large_job *job)
{
    if (jobs->running == RUNNING_JOBS)
        return false;
    job->fiber = jobs->spare != NULL ? jobs->spare : fiber_new(run, jobs);
    if (job->fiber == NULL)
        return false;
    jobs->spare = NULL;
    jobs->running++;
    job->state = JOB_RUNNING;
    return true;
}

static void admit_writes(const struct large_job *job)
{
    if (job->k->update != job)
        return;
    job->k->update = NULL;
    job->k->wakes = true;
}

static void remove_job(struct large_job **link)
{
    struct large_job *job = *link;
    struct large_key *k = job->k;
    struct large_jobs *jobs = &k->l->jobs;

    if (job->state == JOB_RUNNING)
        enter(jobs, job, true);
    *link = job->next;
    admit_writes(job);
    k->l->jobs.updates -= job->command.is_update;
    ASSERT(jobs->largest != job && jobs->input_bytes >= buf_len(&job->input));
    jobs->input_bytes -= buf_len(&job->input);
    large_retire(k, buf_slice(&job->roots));
    large_free_pages(&job->missed);
    resp_free(&job->command.reply);
    buf_free(&job->command.value);
    buf_free(&job->waiter.ids);
    buf_free(&job->input);
    buf_free(&job->roots);
    free(job);
}

void large_command_abort(struct large_key *k)
{
    for (; k->jobs != NULL; remove_job(&k->jobs))
        if (k->jobs->state != JOB_DONE)
            large_notify(k->l, &k->jobs->waiter, LARGE_ABORTED);
}

int large_command_roots(const struct large_key *k, struct buf *roots)
{
    int rc = 0;

    for (const struct large_job *job = k->jobs; job != NULL; job = job->next)
        for (struct slice rest = buf_slice(&job->roots), id;
             rc == 0 && slice_take(&rest, PAGE_ID_BYTES, &id);)
            if (!large_has_root(buf_slice(roots), (const struct page_id *)id.data))
                rc = buf_append(roots, id.data, id.len);
    return rc;
}

/* The request of an update may have to wait for the disk or for room, and then comes again. */
static bool is_still_wanted(struct large_job *job)
{
    struct large *l = job->k->l;

    if (l->now_us >= job->keep_until_us)
        return false;
    int rc = large_load_own(l, &job->store.owner);

    return rc == -ERR_COLD || (rc == 0 && object_digest(&l->own) == job->digest);
}

static void deliver(struct large_job *job)
{
    struct large_key *k = job->k;

    admit_writes(job);
    job->keep_until_us = k->l->now_us + KEEP_US;
    if (job->command.status == -ERR_CORRUPT)
        large_note_damage(k->l, &k->store.owner);
    large_notify(k->l, &job->waiter, LARGE_RESUME);
    if (!job->command.is_update) /* another query may need a newer object */
        job->keep_until_us = 0;
}

/* A job that waits for others shares their progress. */
static void extend_requests(struct large_key *k)
{
    if (k->l->now_us > k->l->jobs.progress_us + 250ull * k->l->env.timeout_ms)
        return;
    for (struct large_job *job = k->jobs; job != NULL; job = job->next)
        large_extend(k, &job->waiter);
    if (k->update != NULL)
        large_extend(k, &k->waiters);
}

static int advance(struct large_job *job)
{
    struct large_key *k = job->k;
    struct large_jobs *jobs = &k->l->jobs;

    if (job->step_result == WAIT_DISK && k->fetching)
        return 0;
    bool done = (job->state == JOB_RUNNING || begin_running(jobs, job)) && enter(jobs, job, false);

    if (done || job->step_result != WAIT_RETRY)
        jobs->progress_us = k->l->now_us;
    extend_requests(k);
    if (done)
        deliver(job);
    return done ? 1 : job->step_result;
}

int large_command_step(struct large_key *k)
{
    for (struct large_job **link = &k->jobs, *job; (job = *link) != NULL; link = &job->next) {
        if (job->state == JOB_DONE ? !is_still_wanted(job)
                                   : !large_notify(k->l, &job->waiter, LARGE_PROBE)) {
            remove_job(link);
            return 1;
        }
        if (job->state != JOB_DONE)
            return advance(job);
        large_wake_at(k, job->keep_until_us);
    }
    return 0;
}

/* For requests. */

static int copy_input(struct large_job *job)
{
    struct slice *parts[] = {&job->command.object, &job->command.key, &job->command.request};
    size_t bytes = parts[0]->len + parts[1]->len + parts[2]->len;
    uint8_t *to = buf_reserve(&job->input, bytes);

    if (to == NULL)
        return -ERR_NOMEM;
    for (size_t i = 0; i < 3; to += parts[i++]->len)
        if (parts[i]->len > 0)
            parts[i]->data = memcpy(to, parts[i]->data, parts[i]->len);
    buf_filled(&job->input, bytes);
    return 0;
}

/* All writes of the key wait for an update, so it lets only one query go first. */
static void enqueue(struct large_job *job)
{
    struct large_job **link = &job->k->jobs;

    for (bool overtakes = false; *link != NULL && !overtakes; link = &(*link)->next)
        overtakes = job->command.is_update && (*link)->state != JOB_DONE;
    job->next = *link;
    *link = job;
}

static int add_job(struct large_key *k, const struct object *own, const struct update_key *key,
                   struct slice request)
{
    struct large *l = k->l;
    struct large_job *job = malloc(sizeof *job);

    if (job == NULL)
        return -ERR_NOMEM;
    *job = (struct large_job){.command = {.object = own->encoded,
                                          .key = key->name,
                                          .request = request,
                                          .is_update = dot_valid(key->state.write.dot),
                                          .write = key->state.write},
                              .k = k,
                              .digest = object_digest(own),
                              .seed = rand_next(&l->rand),
                              .store = k->store,
                              .step_result = WAIT_RETRY};
    job->store.get = get_page;
    job->store.pause = pause_store;
    enqueue(job);
    l->jobs.updates += job->command.is_update;
    int rc = copy_input(job);

    l->jobs.input_bytes += buf_len(&job->input);
    if (rc != 0 || (rc = object_mergeable_trees(own, &job->roots, &(size_t){0})) != 0)
        return rc; /* a job without a request ends at its first step */
    ASSERT(k->update == NULL || !job->command.is_update);
    if (job->command.is_update)
        k->update = job;
    l->awaited = &job->waiter;
    return l->reason = WAIT_OWN_COMMAND;
}

static struct large_jobs *jobs_of(const struct update_key *key)
{
    return &((struct large *)key->state.store->arg)->jobs;
}

static bool has_done(const struct update_key *key, size_t work)
{
    return key->work + jobs_of(key)->loaded_bytes > scaled(key->state.store, work);
}

static int limit_direct(struct update_key *key)
{
    return key->state.paged != NULL && has_done(key, DIRECT_WORK) ? TOO_LONG : 0;
}

static int end_direct(struct update_key *key, bool waits)
{
    (void)waits;
    key->work = DIRECT_WORK + 1;
    return TOO_LONG;
}

int large_command_begin(struct update_key *key, struct slice request)
{
    size_t leaves = key->state.paged != NULL ? DIRECT_PAGED_LEAVES : DIRECT_INLINE_LEAVES;

    key->pause = limit_direct;
    key->yield = end_direct;
    jobs_of(key)->loaded_bytes = jobs_of(key)->misses = 0;
    return request.len <= leaves * key->state.store->leaf_bytes ? 0 : end_direct(key, false);
}

int large_command_fail(struct large *l, const struct position *pos, const struct object *own,
                       const struct update_key *key, struct slice request, int rc)
{
    if (rc == -ERR_CORRUPT && key->state.paged != NULL)
        large_note_damage(l, pos);
    if (rc != -ERR_COLD || key->pause == NULL)
        return rc;
    /* Another direct execution would draw other members, or repeat much work for each cold page. */
    if (!key->is_random && !has_done(key, UPDATE_SLICE_WORK / 2) &&
        l->jobs.misses <= LIMIT_COLD_MISSES)
        return rc;
    struct large_key *k = l->jobs.input_bytes < INPUT_BYTES ? large_activate(l, pos) : NULL;

    return k != NULL ? add_job(k, own, key, request) : -ERR_BUSY;
}

/* Random members would favour the pages that are in memory. */
static int limit_try(struct update_key *key)
{
    return key->is_random || key->work + jobs_of(key)->loaded_bytes > TRY_WORK ? TOO_LONG : 0;
}

/* The reads of a large key come in series, so they share the decoded state. That of one sibling changes only with its expiry. */
static bool load_tried(struct large *l, const struct object *o, uint64_t now_ms)
{
    struct mergeable *s = &l->tried.state;

    if (!slice_equal(buf_slice(&l->tried.object), o->encoded)) {
        struct object *copy = &l->tried_view;

        mergeable_free(s);
        buf_clear(&l->tried.object);
        if (buf_append(&l->tried.object, o->encoded.data, o->encoded.len) != 0 ||
            object_open_unverified(copy, buf_slice(&l->tried.object)) != 0 ||
            object_mergeable_load(copy, now_ms, s) != 0 || s->type == MERGEABLE_NONE)
            buf_clear(&l->tried.object);
    }
    return buf_len(&l->tried.object) > 0 && s->paged != NULL && mergeable_is_resolved(s) &&
           (s->expiry_ms == 0 || s->expiry_ms > now_ms);
}

bool large_command_try(struct large *l, const struct position *pos, const struct object *o,
                       struct slice request, uint64_t now_ms, struct resp_out *reply)
{
    if (o->sibling_count > 1 || o->encoded.len + request.len > TRY_BYTES ||
        !load_tried(l, o, now_ms))
        return false;
    struct page_store store = large_store(l, pos);
    struct update_key key = {
        .name = o->key, .state = mergeable_borrow(&l->tried.state), .pause = limit_try};

    store.only_reads = true;
    key.state.store = &store;
    key.state.write.now_ms = now_ms;
    key.state.paged->missed = false;
    l->jobs.loaded_bytes = l->jobs.misses = 0;
    int rc = execute_query(&key, request, 0, reply);

    mergeable_free(&key.state);
    return rc == 0 && !key.is_random && !reply->failed;
}

int large_command_query(struct large *l, const struct position *pos, struct object *own,
                        const struct msg_QUERY *m, struct resp_out *reply)
{
    struct page_store store = large_store(l, pos);
    struct update_key key = {.name = m->key};
    struct buf copy = {0};
    bool timed = l->host.now_ns != NULL && update_wants_time(m->commands, LIMIT_VALUE);
    uint64_t started_ns = timed ? l->host.now_ns() : 0;
    int rc = large_detach(l, pos, own, &copy);

    store.only_reads = true;
    rc = rc != 0 ? rc : large_load_state(l, &store, own, false, &key.state);
    key.state.write.now_ms = l->wall_ms;
    rc = rc != 0 ? rc : large_command_begin(&key, m->commands);
    rc = rc != 0 ? rc : execute_query(&key, m->commands, rand_next(&l->rand), reply);
    if (rc != 0)
        rc = large_command_fail(l, pos, own, &key, m->commands, rc);
    if (rc == 0 && timed)
        update_reply_time(m->commands, l->host.now_ns() - started_ns, reply);
    mergeable_free(&key.state);
    buf_free(&copy);
    return rc == 0 && reply->failed ? -ERR_NOMEM : rc;
}

bool large_has_updates(const struct large *l)
{
    return l->jobs.updates > 0;
}

bool large_has_update_at(struct large *l, const struct position *pos)
{
    const struct large_key *k = large_find(l, pos);

    return k != NULL && k->update != NULL;
}

int large_command_await_update(struct large *l, const struct position *pos)
{
    struct large_key *k = large_find(l, pos);

    return k != NULL && k->update != NULL ? large_wait(k, WAIT_LONG_UPDATE) : 0;
}

static bool has_result(const struct large_job *job, struct slice request, const struct object *own,
                       uint64_t vnode)
{
    const struct large *l = job->k->l;

    if (l->now_us >= job->keep_until_us || job->command.write.dot.vnode != vnode ||
        !slice_equal(job->command.request, request))
        return false;
    return vnode == 0 || object_digest(own) == job->digest || COORD_BUG(LONG_UPDATE_OVERWRITES);
}

struct large_command *large_command_result(struct large *l, const struct position *pos,
                                           struct slice request, const struct object *own,
                                           uint64_t vnode)
{
    const struct large_key *k = large_find(l, pos);

    for (struct large_job *job = k != NULL ? k->jobs : NULL; job != NULL && job->state == JOB_DONE;
         job = job->next) {
        if (!has_result(job, request, own, vnode))
            continue;
        if (vnode == 0 || job->command.status != 0)
            job->keep_until_us = 0;
        return &job->command;
    }
    return NULL;
}
