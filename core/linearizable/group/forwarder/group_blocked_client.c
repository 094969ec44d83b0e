/* Blocking commands on the client's side. A waiter has at most one request in its session at a time:
 *
 *   BLOCK    execute the command, and wait if it has nothing to return
 *   RESUME   wait again, after the leader has dropped the session's waiters
 *   CANCEL   stop waiting
 *   RELEASE  delete the waiter's row; its client has the outcome
 *
 * RESUME and CANCEL return the outcome instead if the waiter has been served.
 *
 * A cancel turns an unanswered BLOCK into a CANCEL under the same request number. A leader that has logged the BLOCK
 * repeats its answer. Any other leader finds no row, so the command takes nothing.
 *
 * A step that the leader has deferred (group_defer.h) has had no effect, and is submitted again.
 *
 * A watcher (GROUP_WATCHES) has no row. Each of its steps executes the read again, and it needs no RELEASE. */
#include "core/linearizable/group/forwarder/group_forwarder.h"

#include <stdlib.h>

struct group_blocked_client {
    uint64_t number; /* modulo LIMIT_GROUP_WAITERS it is the slot; never used twice */
    struct group_forwarder *forwarder;
    uint64_t token;
    uint64_t block;                    /* the number of its BLOCK in the session */
    struct group_blocked_client *next; /* among those that are due or free */
    enum group_step step;              /* of its last request */
    bool used;
    bool busy;      /* it is due or deferred, or its request has no answer yet */
    bool cancelled; /* by the host, */
    bool rerouted;  /* or because the database has more shards */
    bool ended;     /* the host has the outcome */

    uint64_t age_ms; /* not 0: its last step was deferred */
    bool deferred;   /* it waits for WAKE */
    bool unlocked;   /* a WAKE may have passed the answer to its last step */

    bool watches;
    uint8_t flags;
    uint64_t pipeline_id; /* for router.move_waiter */
    struct buf request;
    uint64_t since, mark; /* of struct data_wait */

    struct buf pieces; /* the start of its reply, in this attempt */
    bool has_all_pieces;
};

static size_t slot_count(const struct group_blocked_clients *all)
{
    return buf_len(&all->slots) / sizeof(struct group_blocked_client *);
}

static struct group_blocked_client *slot_at(const struct group_blocked_clients *all, size_t slot)
{
    ASSERT(slot < slot_count(all));
    return ((struct group_blocked_client **)(void *)all->slots.data)[slot];
}

static struct group_blocked_client *find(const struct group_blocked_clients *all, uint64_t number)
{
    size_t slot = number % LIMIT_GROUP_WAITERS;
    struct group_blocked_client *w = slot < slot_count(all) ? slot_at(all, slot) : NULL;

    ASSERT(w == NULL || w->number % LIMIT_GROUP_WAITERS == slot);
    return w != NULL && w->used && w->number == number ? w : NULL;
}

void group_blocked_client_free(struct group_blocked_clients *all)
{
    ASSERT(all->count <= slot_count(all));
    for (size_t slot = 0; slot < slot_count(all); slot++) {
        buf_free(&slot_at(all, slot)->request);
        buf_free(&slot_at(all, slot)->pieces);
        free(slot_at(all, slot));
    }
    buf_free(&all->slots);
}

static int take_slot(struct group_blocked_clients *all, struct group_blocked_client **out)
{
    struct group_blocked_client *w = all->free;

    ASSERT(all->count <= slot_count(all) && (w == NULL || !w->used));
    if (w != NULL) {
        all->free = w->next;
    } else if (slot_count(all) == LIMIT_GROUP_WAITERS) {
        return -ERR_BUSY;
    } else if ((w = malloc(sizeof *w)) != NULL &&
               buf_append(&all->slots, &w, sizeof(struct group_blocked_client *)) == 0) {
        w->number = slot_count(all) - 1;
    } else {
        free(w);
        return -ERR_NOMEM;
    }
    *w = (struct group_blocked_client){
        .number = w->number + LIMIT_GROUP_WAITERS, .used = true, .busy = true};
    all->count++;
    *out = w;
    return 0;
}

static void free_slot(struct group_blocked_clients *all, struct group_blocked_client *w)
{
    ASSERT(w->used && all->count > 0);
    w->used = false;
    buf_free(&w->request);
    buf_free(&w->pieces);
    w->next = all->free;
    all->free = w;
    all->count--;
}

static int submit(struct group_set *s, struct group_pipeline *pipeline,
                  struct group_blocked_client *w, uint32_t flags, struct slice request)
{
    uint8_t head[GROUP_WATCH_STEP_BYTES] = {(uint8_t)w->step};

    ASSERT(w->used && w->busy && !(w->watches && w->step == GROUP_STEP_RELEASE));
    store_le64(store_le64(store_le64(head + 1, w->number), w->since), w->mark);
    if (w->watches)
        return group_forwarder_submit(s, w->forwarder, pipeline, w->number,
                                      GROUP_BLOCKS | GROUP_WATCHES, slice_of(head, sizeof head),
                                      group_bytes(&w->request));
    return group_forwarder_submit(s, w->forwarder, pipeline, w->number, flags | GROUP_BLOCKS,
                                  slice_of(head, GROUP_STEP_BYTES), request);
}

int group_blocked_client_start(struct group_set *s, struct group_forwarder *f,
                               struct group_pipeline *pipeline, uint64_t token, uint32_t flags,
                               struct slice request)
{
    struct group_blocked_clients *all = &f->blocked;
    struct group_blocked_client *w;

    ASSERT(!(flags & GROUP_WRITE) != !(flags & GROUP_WATCHES) && !(flags & GROUP_SCRIPT) &&
           request.len <= LIMIT_GROUP_BLOCKING);
    int rc = take_slot(all, &w);

    if (rc != 0)
        return rc;
    w->forwarder = f;
    w->token = token;
    w->watches = flags & GROUP_WATCHES;
    w->flags = (uint8_t)flags;
    if ((rc = buf_append(&w->request, request.data, request.len)) != 0 ||
        (rc = submit(s, pipeline, w, flags, request)) != 0) {
        free_slot(all, w);
        return rc;
    }
    ASSERT(pipeline->last + 1 == f->end);
    pipeline->waiter = w->number;
    w->block = pipeline->last;
    return 0;
}

/* Its next request goes out after `delay_ms`, or earlier with other requests. */
static void schedule(struct group_set *s, struct group_blocked_clients *all,
                     struct group_blocked_client *w, uint32_t delay_ms)
{
    ASSERT(w->used && (all->first_due == NULL || all->last_due != w));
    ASSERT(w->busy || !w->ended);
    all->due_ms =
        group_min(all->first_due != NULL ? all->due_ms : GROUP_NEVER, s->now_ms + delay_ms);
    if (!w->busy) /* so the leader has had it until now */
        w->since = group_max(w->since, all->progress);
    w->busy = true;
    w->next = NULL;
    *(all->first_due != NULL ? &all->last_due->next : &all->first_due) = w;
    all->last_due = w;
    group_forwarder_wake(s, w->forwarder);
}

static void end_deferral(struct group_set *s, struct group_blocked_client *w)
{
    if (w->deferred)
        schedule(s, &w->forwarder->blocked, w, 0);
    w->deferred = false;
}

void group_blocked_client_on_unlocked(struct group_set *s, struct group_forwarder *f, size_t slot)
{
    if (slot >= slot_count(&f->blocked))
        return;
    slot_at(&f->blocked, slot)->unlocked = true;
    end_deferral(s, slot_at(&f->blocked, slot));
}

static void on_deferred(struct group_set *s, struct group_blocked_clients *all,
                        struct group_blocked_client *w, uint64_t time_ms)
{
    if (w->age_ms == 0)
        w->age_ms = group_max(time_ms, 1);
    if (all->retry_ms == 0)
        all->retry_ms = s->now_ms + group_retry_ms(s);
    w->deferred = true;
    /* Only a watcher's CANCEL needs the lock. */
    if (w->unlocked || (w->cancelled && !w->watches))
        end_deferral(s, w);
}

/* Otherwise a client that has closed during a failover would take an element at the next leader. */
static void cancel_block(const struct group_blocked_client *w)
{
    uint8_t *block = group_forwarder_request(w->forwarder, w->block);

    ASSERT(block == NULL || w->busy);
    if (block != NULL && !w->watches && !GROUP_BUG(CANCELLED_BLOCK_RESENT))
        block[0] = GROUP_STEP_CANCEL;
}

void group_blocked_client_cancel(struct group_set *s, struct group_forwarder *f, uint64_t waiter)
{
    struct group_blocked_clients *all = &f->blocked;
    struct group_blocked_client *w = find(all, waiter);

    if (w == NULL || w->ended)
        return;
    cancel_block(w);
    end_deferral(s, w);
    w->cancelled = true;
    w->rerouted = false;
    if (!w->busy)
        schedule(s, all, w, 0);
    all->due_ms = 0;
    group_forwarder_wake(s, f);
}

void group_blocked_client_set_pipeline(struct group_forwarder *f, uint64_t waiter,
                                       uint64_t pipeline_id)
{
    find(&f->blocked, waiter)->pipeline_id = pipeline_id;
}

/* A BLOCK without an answer must not pass its connection's earlier requests, which may be routed again. */
void group_blocked_client_move_all(struct group_set *s, struct group_forwarder *f,
                                   bool (*has_moved)(struct group_set *s, struct group_id group,
                                                     uint32_t flags, struct slice request))
{
    for (size_t slot = 0; slot < slot_count(&f->blocked) && !GROUP_BUG(SPLIT_WAITER_STAYS);
         slot++) {
        struct group_blocked_client *w = slot_at(&f->blocked, slot);

        if (!w->used || w->cancelled || w->ended ||
            (group_forwarder_is_answered(f, w->block) &&
             !has_moved(s, f->group, w->flags, group_bytes(&w->request))))
            continue;
        group_blocked_client_cancel(s, f, w->number);
        w->rerouted = true;
    }
}

void group_blocked_client_resume_all(struct group_set *s, struct group_blocked_clients *all)
{
    ASSERT(all->count > 0 || all->first_due == NULL);
    for (size_t slot = 0; slot < slot_count(all); slot++) {
        struct group_blocked_client *w = slot_at(all, slot);

        buf_free(&w->pieces);
        w->has_all_pieces = false;
        if (w->used && !w->busy)
            schedule(s, all, w, 0);
    }
    all->due_ms = all->progress = 0;
}

static void end(struct group_set *s, struct group_blocked_client *w, int status, struct slice reply)
{
    ASSERT(w->used && w->busy);
    if (w->ended)
        return;
    w->ended = true;
    /* A watcher's answer to CANCEL may only say that it has found nothing. */
    if (w->rerouted && (status == GROUP_CANCELLED || status == -ERR_UNAVAILABLE || w->watches)) {
        if (s->hooks.router.move_waiter(s, w->forwarder->group, w->pipeline_id, w->token,
                                        (struct group_item){w->flags, group_bytes(&w->request)}))
            return;
        status = -ERR_NOMEM;
    }
    group_forwarder_reply(s, w->forwarder, w->token, status,
                          status == 0 ? reply : slice_of(NULL, 0));
}

static void end_with_outcome(struct group_set *s, struct group_blocked_client *w,
                             struct slice outcome)
{
    ASSERT(outcome.len > 0);
    end(s, w, outcome.data[0] > GROUP_OUTCOME_LAST ? 0 : -ERR_UNKNOWN, outcome);
}

/* A release that shares an entry with the client's next command costs no sync of its own. */
static void release(struct group_set *s, struct group_blocked_clients *all,
                    struct group_blocked_client *w)
{
    ASSERT(w->ended && w->busy);
    if (w->watches)
        free_slot(all, w);
    else
        schedule(s, all, w, s->stopping ? 0 : group_retry_ms(s));
}

bool group_blocked_client_on_piece(struct group_forwarder *f, const struct group_msg_PIECE *m)
{
    struct group_blocked_client *w = find(&f->blocked, m->number - GROUP_WAITER_PIECE);

    if (w == NULL || w->ended || m->offset < buf_len(&w->pieces))
        return true;
    if (m->offset > buf_len(&w->pieces) || buf_reserve(&w->pieces, m->total - m->offset) == NULL) {
        f->restart = true;
        return false;
    }
    (void)buf_append(&w->pieces, m->bytes.data, m->bytes.len);
    w->has_all_pieces = buf_len(&w->pieces) == m->total;
    return true;
}

void group_blocked_client_on_woken(struct group_set *s, struct group_forwarder *f, uint64_t number,
                                   struct slice outcome)
{
    struct group_blocked_clients *all = &f->blocked;
    struct group_blocked_client *w = find(all, number);

    if (w == NULL)
        return;
    if (outcome.data[0] == GROUP_OUTCOME_PIECES) {
        f->restart |= !w->has_all_pieces && !w->ended;
        if (!w->has_all_pieces)
            return;
        outcome = group_bytes(&w->pieces);
    }
    bool idle = !w->busy;

    ASSERT(!idle || (!w->ended && !w->cancelled));
    w->busy = true;
    end_with_outcome(s, w, outcome);
    buf_free(&w->pieces);
    w->has_all_pieces = false;
    if (idle)
        release(s, all, w);
}

static void on_failure(struct group_set *s, struct group_forwarder *f,
                       struct group_blocked_client *w, int status)
{
    struct slice none = slice_of(NULL, 0);

    ASSERT(status < 0 && !w->watches);
    if (w->step == GROUP_STEP_BLOCK || w->step == GROUP_STEP_CANCEL) {
        /* The leader may still have the waiter, and must not serve it after the client's next command. */
        f->restart |= w->step == GROUP_STEP_CANCEL || status != -ERR_UNAVAILABLE;
        end(s, w, w->step == GROUP_STEP_BLOCK ? status : -ERR_UNKNOWN, none);
    }
    if ((w->step == GROUP_STEP_BLOCK && status == -ERR_UNAVAILABLE) || (w->ended && s->stopping))
        free_slot(&f->blocked, w);
    else
        schedule(s, &f->blocked, w, w->cancelled && !w->ended ? 0 : group_retry_ms(s));
}

static void on_waits(struct group_set *s, struct group_blocked_clients *all,
                     struct group_blocked_client *w, struct slice outcome, bool repeated)
{
    ASSERT(!w->watches && outcome.data[0] == GROUP_OUTCOME_WAITS);
    /* A repeated BLOCK may have been answered from the deduplication table, which enrolls no waiter. */
    bool enrolled = w->step != GROUP_STEP_BLOCK || !repeated || GROUP_BUG(LOGGED_BLOCK_TRUSTED);

    if (w->step == GROUP_STEP_BLOCK && !w->ended)
        group_forwarder_reply(s, w->forwarder, w->token, GROUP_WAITS,
                              slice_of(outcome.data + 1, outcome.len - 1));
    if (w->ended)
        release(s, all, w);
    else if (w->cancelled || !enrolled)
        schedule(s, all, w, 0);
    else
        w->busy = false;
}

static void on_watch_answer(struct group_set *s, struct group_blocked_clients *all,
                            struct group_blocked_client *w, int status, struct slice outcome)
{
    bool waits =
        status == 0 && outcome.data[0] == GROUP_OUTCOME_WAITS && outcome.len >= GROUP_WATCHES_BYTES;

    ASSERT(w->watches && w->busy);
    if (waits) {
        w->since = load_le64(outcome.data + 9);
        w->mark = load_le64(outcome.data + 17);
    }
    if (waits && outcome.len > GROUP_WATCHES_BYTES && !GROUP_BUG(FIXED_REQUEST_IGNORED)) {
        buf_clear(&w->request);
        if (buf_append(&w->request, outcome.data + GROUP_WATCHES_BYTES,
                       outcome.len - GROUP_WATCHES_BYTES) != 0)
            end(s, w, -ERR_NOMEM, outcome);
    }
    if (waits && w->step == GROUP_STEP_BLOCK && !w->ended)
        group_forwarder_reply(s, w->forwarder, w->token, GROUP_WAITS,
                              slice_of(outcome.data + 1, 8));
    else if (!waits && status == 0)
        end_with_outcome(s, w, outcome);
    else if (!waits && w->step != GROUP_STEP_RESUME)
        end(s, w, status, outcome);
    if (w->ended)
        free_slot(all, w);
    else if (w->cancelled || !waits)
        schedule(s, all, w, w->cancelled ? 0 : group_retry_ms(s));
    else
        w->busy = false;
}

void group_blocked_client_on_answer(struct group_set *s, struct group_forwarder *f, uint64_t number,
                                    int status, struct slice outcome, bool repeated)
{
    struct group_blocked_client *w = find(&f->blocked, number);

    ASSERT(w != NULL && w->busy);
    ASSERT(status < 0 || outcome.len > 0);
    if (status == -ERR_LOCKED) {
        on_deferred(s, &f->blocked, w, load_le64(outcome.data));
        return;
    }
    w->age_ms = 0;
    bool is_gone = status == 0 && outcome.data[0] == GROUP_OUTCOME_GONE;

    /* A leader says so unasked if the command's keys have moved. */
    w->rerouted |= is_gone && !w->cancelled && !w->ended && !f->is_control;
    if (w->watches && !is_gone) {
        on_watch_answer(s, &f->blocked, w, status, outcome);
    } else if (status != 0 || outcome.data[0] == GROUP_OUTCOME_NO_ROOM) {
        on_failure(s, f, w, status != 0 ? status : -ERR_NOMEM);
    } else if (outcome.data[0] == GROUP_OUTCOME_WAITS &&
               outcome.len == (w->step == GROUP_STEP_BLOCK ? 9 : 1)) {
        on_waits(s, &f->blocked, w, outcome, repeated);
    } else if (is_gone || (outcome.data[0] == GROUP_OUTCOME_UNKNOWN &&
                           w->step == GROUP_STEP_BLOCK && w->cancelled)) {
        end(s, w, GROUP_CANCELLED, outcome);
        free_slot(&f->blocked, w);
    } else {
        end_with_outcome(s, w, outcome);
        if (w->step == GROUP_STEP_BLOCK || w->step == GROUP_STEP_RELEASE)
            free_slot(&f->blocked, w);
        else
            release(s, &f->blocked, w);
    }
}

static int submit_next(struct group_set *s, struct group_blocked_client *w)
{
    struct group_pipeline pipeline = {0};
    bool blocks = w->step == GROUP_STEP_BLOCK && w->age_ms != 0 && !w->ended;

    w->step = blocks         ? GROUP_STEP_BLOCK
              : w->ended     ? GROUP_STEP_RELEASE
              : w->cancelled ? GROUP_STEP_CANCEL
                             : GROUP_STEP_RESUME;
    int rc = blocks ? submit(s, &pipeline, w, w->flags, group_bytes(&w->request))
                    : submit(s, &pipeline, w,
                             w->step == GROUP_STEP_RESUME ? 0 : GROUP_WRITE | GROUP_FREES,
                             slice_of(NULL, 0));

    if (rc != 0)
        return rc;
    group_forwarder_set_age(w->forwarder, w->age_ms);
    w->unlocked = false;
    if (blocks)
        w->block = pipeline.last;
    if (blocks && w->cancelled)
        cancel_block(w);
    return 0;
}

static uint64_t submit_due(struct group_set *s, struct group_forwarder *f)
{
    struct group_blocked_clients *all = &f->blocked;

    ASSERT(all->first_due == NULL || all->first_due->busy);
    if (all->first_due != NULL && s->now_ms < all->due_ms && f->fresh == f->end && !s->stopping)
        return all->due_ms;
    /* Half of the session's window is left to the clients. An answer brings the next turn. */
    for (struct group_blocked_client *w;
         (w = all->first_due) != NULL &&
         f->end - f->floor - f->withdrawn < LIMIT_GROUP_PENDING / 2;) {
        ASSERT(w->used && w->busy);
        if (w->watches && w->ended) {
            all->first_due = w->next;
            free_slot(all, w);
            continue;
        }
        if (submit_next(s, w) != 0)
            return s->now_ms + group_retry_ms(s);
        all->first_due = w->next;
    }
    return GROUP_NEVER;
}

uint64_t group_blocked_client_turn(struct group_set *s, struct group_forwarder *f)
{
    struct group_blocked_clients *all = &f->blocked;

    if (all->retry_ms != 0 && s->now_ms >= all->retry_ms) {
        all->retry_ms = 0;
        for (size_t slot = 0; slot < slot_count(all); slot++)
            end_deferral(s, slot_at(all, slot));
    }
    return group_min(submit_due(s, f), all->retry_ms != 0 ? all->retry_ms : GROUP_NEVER);
}
