/* The coordinator's side of large collections. See coord_large.h. */
#include "core/available/coord/coord_large.h"

#include "core/available/coord/coord_cold.h"
#include "core/available/coord/coord_event.h"
#include "core/available/coord/coord_query.h"
#include "core/available/coord/coord_remote.h"
#include "core/available/coord/coord_rmw.h"
#include "core/available/coord/coord_update.h"
#include "core/available/object/mergeable_paged.h"
#include "core/available/object/object_patch.h"

/* The hooks. */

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
    bool wakes_sooner = r->due_us < r->deadline_us;

    r->deadline_us = c->now_us + timeout_us - timeout_us / 8;
    if (!wakes_sooner)
        table_schedule(&c->table, r, r->deadline_us);
}

static bool notify(void *arg, uint64_t request, enum large_notice notice)
{
    struct coord *c = arg;
    struct request *r = table_find(&c->table, request);
    uint64_t timeout_us = 1000ull * c->conf.timeout_ms;

    if (r == NULL)
        return false;
    ASSERT(r->kind == REQUEST_COLD || r->kind == REQUEST_RMW);
    if (notice == LARGE_RESUME) {
        (r->kind == REQUEST_RMW ? coord_rmw_continue : coord_cold_continue)(c, r);
        c->object_of = 0;
    } else if (notice == LARGE_ABORTED) {
        table_schedule(&c->table, r, c->now_us);
    } else if (notice == LARGE_PROGRESS) {
        for (; r != NULL; r = coord_cold_next_write(r))
            if (r->deadline_us > c->now_us && r->deadline_us < c->now_us + timeout_us * 3 / 4)
                extend(c, r, timeout_us);
    }
    return true;
}

static enum standing standing(void *arg, uint32_t partition, uint64_t *horizon_ms)
{
    return coord_standing(arg, partition, horizon_ms);
}

static int merge(void *arg, uint32_t partition, const struct position *pos, struct slice object,
                 struct slice *changed)
{
    struct merged merged;
    int rc = coord_merge_in(arg, partition, pos, NULL, object, true, &merged);

    *changed = merged.news ? merged.object : slice_of(NULL, 0);
    return rc == 0 && merged.dead ? 1 : rc;
}

/* No request waits for the other replicas, so hints make sure that they get the write. */
static int keep_hints(void *arg, uint32_t partition, const struct position *pos, size_t bytes,
                      bool shrinks)
{
    struct coord *c = arg;
    const struct ring_walk *walk = &c->index->walk[partition];
    uint64_t lsn;

    for (uint8_t i = 0; i < walk->primaries; i++) {
        if (walk->member[i] == c->view->self)
            continue;
        int rc = c->host.hint_add(c->host.arg, partition, &c->view->members[walk->member[i]].id,
                                  pos, &lsn);

        if (rc != 0 && rc != -ERR_LIMIT && (rc != -ERR_DISKFULL || !shrinks))
            return rc;
    }
    return c->has_remote_sites ? coord_keep_remote_hints(c, partition, pos, bytes, shrinks) : 0;
}

void coord_large_init(struct coord *c, void *memory, uint64_t seed)
{
    struct large_hooks hooks = {c, notify, standing, merge, keep_hints, coord_update_execute};

    c->large = large_init(memory, &c->host, &hooks, seed);
    coord_large_configure(c);
}

void coord_large_configure(struct coord *c)
{
    large_set_env(c->large, &(struct large_env){.view = c->view,
                                                .index = c->index,
                                                .hlc = &c->hlc,
                                                .last_lsn = &c->last_lsn,
                                                .worker = c->worker,
                                                .requests = c->conf.requests,
                                                .timeout_ms = c->conf.timeout_ms,
                                                .leaf_bytes = c->conf.leaf_bytes,
                                                .late_after_ms = c->conf.late_after_ms});
}

struct large *coord_large(const struct coord *c)
{
    return c->large;
}

/* Messages about pages. */

void coord_large_serve(struct coord *c, const struct asker *asker, const struct msg_FETCH_PAGES *m)
{
    struct msg answer = {.kind = MSG_PAGES,
                         .u.PAGES = {.request = m->request, .position = m->position}};
    struct buf pages = {0};
    uint16_t member = asker->muted ? RING_NO_OWNER : asker->member;
    int rc = large_serve(c->large, member, m, &pages, &answer.u.PAGES);
    bool deferred =
        rc == WAIT_DISK &&
        (rc = coord_cold_defer(c, rc, asker, &(struct cold){.kind = COLD_FETCH_PAGES, .fetch = *m},
                               coord_deadline(c, 0))) == 0;

    answer.u.PAGES.status = (uint32_t)-rc;
    if (!deferred && m->request != 0)
        coord_tell(c, asker, &answer);
    buf_free(&pages);
}

void coord_large_receive(struct coord *c, const struct asker *asker, const struct msg *m)
{
    if (m->kind == MSG_FETCH_PAGES)
        coord_large_serve(c, asker, &m->u.FETCH_PAGES);
    else if (m->kind == MSG_PAGES)
        large_pull_take(c->large, &m->u.PAGES);
}

/* The quorum of a write. */

uint64_t coord_large_extend_quorum(struct coord *c, const struct asker *asker, uint64_t deadline_us)
{
    uint8_t timeouts = (uint8_t)(c->object.len / LIMIT_VALUE);

    if (timeouts > 0 && asker->remote)
        coord_answer_put(c, asker,
                         &(struct coord_reply){.status = LARGE_STILL_WAITS, .need = timeouts});
    return deadline_us + 1000ull * c->conf.timeout_ms * timeouts;
}

/* The primaries that may yet acknowledge are better copies. A retry does not count on them: they have failed once. */
static bool is_needed(const struct request *r, uint8_t target)
{
    struct put p = r->u.put;

    p.setup.awaits_all = false;
    return !p.answered && (p.retried || !put_can_spare(&p, target, 0));
}

/* A primary that lags hands its patch to the next one. Reads cannot see a patch, so only a sloppy quorum may count it. */
static uint8_t recipient_of(const struct put *p, uint8_t target)
{
    const struct put_setup *s = &p->setup;
    uint8_t next = (uint8_t)((target + 1) % s->primaries);

    if (target >= s->primaries)
        return p->holds_for[target];
    if (!s->sloppy || s->pw > (s->self < s->primaries) || s->also_pw > 0 || next == target)
        return PUT_NOBODY;
    /* The coordinator has the write, so it would ignore the patch and be left with the only copy. */
    if (next == s->self && s->primaries == 2 && !COORD_BUG(PATCH_FOR_COORDINATOR))
        return PUT_NOBODY;
    return next == s->self && s->primaries > 2 ? (uint8_t)((next + 1) % s->primaries) : next;
}

static int send_patch(struct coord *c, struct request *r, uint8_t target, uint8_t recipient)
{
    struct object *written = &c->theirs;
    struct buf patch = {0};
    struct sibling s = {0};
    size_t cursor = 0;

    buf_clear(c->scratch_b);
    int rc = object_open(written, hold_bytes(&c->holds, &r->written, c->scratch_b));

    while (rc == 0 && !(s.flags & SIBLING_MERGEABLE && mergeable_is_paged(s.value)))
        rc = object_next(written, &cursor, &s) ? 0 : -ERR_NOTFOUND;
    rc = rc != 0 ? rc : object_patch_encode(written->key, &s, &patch);
    if (rc == MERGEABLE_HAS_NO_PATCH && !COORD_BUG(PULL_NOT_AWAITED))
        put_await_pull(&r->u.put, target);
    struct msg m = {
        .kind = MSG_MERGE,
        .u.MERGE = {.request = r->id,
                    .epoch = r->epoch,
                    .flags = r->synced ? MERGE_SYNCED : 0,
                    .object = buf_slice(&patch),
                    .hint = slice_of(c->view->members[r->member[recipient]].id.b, NODE_ID_BYTES)}};

    rc = rc != 0 ? rc : coord_send(c, r->member[target], r->worker[target], &m);
    coord_count(c, COORD_PATCH_SENT, rc == 0);
    buf_free(&patch);
    return rc;
}

void coord_large_offer_patch(struct coord *c, struct request *r, uint8_t target)
{
    const struct put *p = &r->u.put;
    uint8_t recipient = recipient_of(p, target);

    if (p->state[target] != PUT_TARGET_SENT && p->state[target] != PUT_TARGET_LATE)
        return;
    bool possible = r->written.len > 0 && recipient != PUT_NOBODY, needed = is_needed(r, target);

    r->u.put.patch_withheld |= possible && !needed;
    if (!possible || !needed || COORD_BUG(PATCH_NOT_SENT) ||
        send_patch(c, r, target, recipient) != 0)
        coord_put_event(c, r, (struct put_event){.kind = PUT_ON_FAIL, .target = target});
    else /* the primary still needs the real object if the patch becomes a sibling there */
        coord_put_keep_hint(c, r, target < p->setup.primaries ? target : recipient);
}
