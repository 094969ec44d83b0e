/* Serves antientropyd. See repair_host.h. Runs in a worker; the rules are in core/available/antientropy/coord_repair.h and
 * in the store. */
#include "workers/available/replica/repair_host.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "core/available/antientropy/coord_repair.h"
#include "core/available/antientropy/exchange.h"
#include "core/available/large/large.h"
#include "ipc/accept.h"
#include "ipc/frame.h"
#include "ipc/msg_codec.h"
#include "ipc/wire.h"
#include "store/append.h"
#include "workers/available/replica/cold_job.h"
#include "workers/available/replica/coord_host.h"
#include "workers/available/replica/handoff_host.h"
#include "workers/available/replica/root_check.h"
#include "workers/available/replica/unhinted.h"
#include "workers/worker.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

enum {
    PORTION = 32 << 10,     /* bytes of objects that are merged in one go */
    CALLERS = 4,            /* connections; one is normal, an old one may linger */
    WAITING = 256,          /* answers of one connection that wait for the disk */
    APPENDS = 128,          /* of one connection at a time */
    OUT_MAX = 8 << 20,      /* bytes of answers beyond which nothing more is taken */
    PRESSURE_US = 10000u,   /* until looking again whether clients are slowed down */
    PRESSURE_PERCENT = 105, /* of the write buffers, from which repair stops; merges fail at 110 */
};

/* An answer that waits: so many bytes of `held`, until lsn is durable. */
struct waiting {
    uint64_t lsn;
    size_t bytes;
};

/* A MERGE under way. It is carried out in portions: clients have their turn between two. */
struct merging {
    struct repair_MERGE rest; /* borrows from what has been received; request 0: none */
    struct buf took, objects; /* of the answer */
    uint64_t lsn;             /* which may be sent when this is durable */
};

/* An APPEND that the store has. */
struct appending {
    struct caller *caller; /* NULL: the place is free */
    uint64_t request;
};

struct caller {
    struct repair_host *host;
    struct wire wire;
    struct loop_watch watch;
    struct loop_timer again;
    struct frame_reader in;
    struct buf held, out;
    struct merging merging;
    bool has_yielded;                /* for PRESSURE_US since its last step */
    bool cold;                       /* its message waits for the disk */
    struct slice unanswered;         /* that message, unless it is a MERGE; it borrows likewise */
    uint32_t done;                   /* see coord_repair() */
    struct buf results;              /* likewise */
    struct waiting waiting[WAITING]; /* a ring */
    uint32_t first, count;
    struct appending appending[APPENDS];
};

struct repair_host {
    struct worker *w;
    int listen_fd;
    struct loop_watch listener;
    struct buf scratch;
    struct cold_job job;
    struct root_check *roots;
    struct caller *callers[CALLERS];
};

static void on_caller(void *arg, uint32_t events);
static void watch(struct caller *c);

static void drop(struct caller *c)
{
    struct repair_host *h = c->host;

    loop_remove(h->w->loop, &c->watch);
    loop_disarm(h->w->loop, &c->again);
    for (int i = 0; i < APPENDS; i++)
        if (c->appending[i].caller != NULL)
            store_append_forget(h->w->store, &c->appending[i]);
    wire_close(&c->wire);
    frame_reader_free(&c->in);
    buf_free(&c->held);
    buf_free(&c->out);
    buf_free(&c->results);
    buf_free(&c->merging.took);
    buf_free(&c->merging.objects);
    for (int i = 0; i < CALLERS; i++)
        if (h->callers[i] == c)
            h->callers[i] = NULL;
    free(c);
}

/* ---- carrying out ---- */

static uint64_t *vnode_field(struct repair *answer)
{
    switch (answer->kind) {
    case REPAIR_LOOKED:
        return &answer->u.LOOKED.vnode;
    case REPAIR_FETCHED:
        return &answer->u.FETCHED.vnode;
    case REPAIR_MERGED:
        return &answer->u.MERGED.vnode;
    default:
        ASSERT(answer->kind == REPAIR_DROPPED);
        return &answer->u.DROPPED.vnode;
    }
}

static uint32_t partition_of(const struct repair *m)
{
    switch (m->kind) {
    case REPAIR_LOOK:
        return m->u.LOOK.partition;
    case REPAIR_FETCH:
        return m->u.FETCH.partition;
    case REPAIR_MERGE:
        return m->u.MERGE.partition;
    default:
        return m->u.DROP.partition;
    }
}

static void tell_state(struct worker *w, const struct repair_STATE *m, struct repair *answer)
{
    struct store_vnode_state s = {0};
    int rc = store_vnode_state(w->store, m->partition, &s);

    if (rc == -ERR_NOTFOUND && w->view.epoch == 0)
        rc = -ERR_UNAVAILABLE; /* it may exist: vnodes are opened with the first ring */
    *answer = (struct repair){.kind = REPAIR_STATE_DONE,
                              .u.STATE_DONE = {.request = m->request,
                                               .status = (uint32_t)-rc,
                                               .vnode = s.id,
                                               .horizon = s.horizon_ms,
                                               .generation = s.generation,
                                               .dirty_since = s.dirty_since_ms,
                                               .flushing = s.flushing,
                                               .last_write = s.last_write_ms,
                                               .standing = s.standing,
                                               .was_in_sync = s.was_in_sync,
                                               .late = s.late_ms,
                                               .root = s.root,
                                               .keys = s.keys,
                                               .tombstones = s.tombstones,
                                               .bytes = s.object_bytes + s.saved_bytes,
                                               .full = !store_has_room(w->store)}};
    if (rc == 0 && m->flush != 0)
        store_flush(w->store, m->partition, m->flush == REPAIR_FLUSH_AWAITED);
    if (rc != 0)
        return;
    answer->u.STATE_DONE.hints = handoff_host_held(w, m->partition);
    answer->u.STATE_DONE.unhinted = handoff_host_unhinted(w)->noted_us[m->partition];
}

/* Where the disk is full, the answer might wait for long, and all others behind it. */
static void add_buffered(struct repair_host *h, uint32_t partition,
                         struct repair_STATE_DONE *answer, uint64_t *lsn)
{
    buf_clear(&h->scratch);
    if (answer->full == 0 && store_buffered(h->w->store, partition, &h->scratch, lsn) == 0)
        answer->buffered = buf_slice(&h->scratch);
}

/* A surplus vnode that nobody has written to since, and that owes nobody anything. */
static int drop_vnode(struct worker *w, const struct repair_DROP_VNODE *m)
{
    struct store_vnode_state s;
    int rc = store_vnode_state(w->store, m->partition, &s);

    if (rc != 0)
        return rc;
    if (s.id != m->vnode || s.generation != m->generation ||
        handoff_host_held(w, m->partition) != 0 ||
        ring_keeps(&w->ring_index, m->partition, w->view.self))
        return -ERR_STALE;
    rc = store_vnode_drop(w->store, m->partition);
    large_drop_vnode(coord_large(w->coord), m->partition);
    if (rc == 0)
        log_info("vnode %u: deleted, because the owners of its partition have all its data",
                 m->partition);
    return rc;
}

/* A horizon survives a power cut, and a write in a journal that is not synced does not. After a long outage or cut,
 * such writes are older than the next horizon, which would then declare them dead on all replicas. */
static bool may_lose_late_writes(const struct worker *w, uint32_t partition)
{
    struct store_vnode_state s;

    return w->conf.storage.durability != CONF_DURABILITY_ALWAYS &&
           store_vnode_state(w->store, partition, &s) == 0 && s.dirty_since_ms != 0 &&
           s.dirty_since_ms <= s.late_ms;
}

static int set_horizon(struct worker *w, const struct repair_SET_HORIZON *m)
{
    if (m->horizon != 0 && may_lose_late_writes(w, m->partition))
        return -ERR_AGAIN;
    int rc = store_set_horizon(w->store, m->partition, m->vnode, m->horizon, m->late);

    if (rc == 0)
        large_note_synced(coord_large(w->coord), m->partition, m->synced);
    return rc;
}

static int change_vnode(struct worker *w, const struct repair *m, uint64_t *request)
{
    struct position pos;

    switch (m->kind) {
    case REPAIR_SET_WHOLE:
        *request = m->u.SET_WHOLE.request;
        root_check_poll(w->repair->roots);
        return store_set_standing(w->store, m->u.SET_WHOLE.partition, m->u.SET_WHOLE.vnode,
                                  m->u.SET_WHOLE.surplus != 0 ? STANDING_MISSING : STANDING_WHOLE);
    case REPAIR_SET_HORIZON:
        *request = m->u.SET_HORIZON.request;
        return set_horizon(w, &m->u.SET_HORIZON);
    case REPAIR_VERIFY_BAD:
        *request = m->u.VERIFY_BAD.request;
        if (m->u.VERIFY_BAD.position.len != POSITION_BYTES)
            return -ERR_FORMAT;
        memcpy(pos.b, m->u.VERIFY_BAD.position.data, POSITION_BYTES);
        return store_verify(w->store, m->u.VERIFY_BAD.partition, &pos, m->u.VERIFY_BAD.what);
    case REPAIR_DROP_VNODE:
        *request = m->u.DROP_VNODE.request;
        return drop_vnode(w, &m->u.DROP_VNODE);
    case REPAIR_HANDED_OVER:
        *request = m->u.HANDED_OVER.request;
        if (store_vnode_id(w->store, m->u.HANDED_OVER.partition) == 0)
            return -ERR_NOTFOUND;
        unhinted_note_handover(handoff_host_unhinted(w), m->u.HANDED_OVER.partition,
                               m->u.HANDED_OVER.given);
        return 0;
    default:
        return -ERR_FORMAT;
    }
}

/* Probe the rows of the records after the one that has missed. Each record begins with a position. */
static void probe_records(struct caller *c, uint32_t partition, struct slice records, size_t size)
{
    size_t end = min_u64(records.len / size, c->done + LIMIT_COLD_MISSES);
    struct position pos;

    for (size_t i = c->done + 1; i < end; i++) {
        memcpy(pos.b, records.data + i * size, POSITION_BYTES);
        if (!cold_job_probe(&c->host->job, partition, &pos))
            return;
    }
}

static void probe_objects(struct caller *c, uint32_t partition, struct slice objects)
{
    struct slice object, key;

    for (uint32_t i = 0; i < c->done + LIMIT_COLD_MISSES && object_cut(&objects, &object); i++) {
        if (i <= c->done || object_peek_key(object, &key) != 0)
            continue;
        struct position pos = position_of(key);

        if (!cold_job_probe(&c->host->job, partition, &pos))
            return;
    }
}

static void probe(struct caller *c, const struct repair *m)
{
    if (m->kind == REPAIR_MERGE)
        probe_objects(c, partition_of(m), c->merging.rest.objects);
    else if (m->kind == REPAIR_DROP)
        probe_records(c, partition_of(m), m->u.DROP.drops, REPAIR_DROP_BYTES);
    else
        probe_records(c, partition_of(m),
                      m->kind == REPAIR_LOOK ? m->u.LOOK.positions : m->u.FETCH.positions,
                      POSITION_BYTES);
}

/* A damaged row's removal changes the id; so do others. Who asks must know whose answer it has. 0 or -ERR_COLD. */
static int carry_out(struct caller *c, const struct repair *m, struct repair *answer, uint64_t *lsn)
{
    struct worker *w = c->host->w;
    bool fills = m->kind == REPAIR_MERGE && (m->u.MERGE.flags & REPAIR_FILL) != 0;

    if (fills)
        w->filled_us = w->engine.now_us;
    store_set_patient(w->store, true);
    int rc = coord_repair(w->coord, m, &c->done, &c->results, answer, lsn, w->engine.now_us,
                          w->engine.wall_ms);

    store_set_patient(w->store, false);
    struct store_vnode_state s;

    /* An id that is about to change is no good any more. */
    if (store_vnode_state(w->store, partition_of(m), &s) == 0)
        *vnode_field(answer) = s.id;
    if (rc == -ERR_COLD)
        probe(c, m);
    return rc;
}

/* To be sent when lsn is durable. */
static int hold(struct caller *c, const struct repair *answer, uint64_t lsn)
{
    size_t before = buf_len(&c->held);
    int rc = frame_append_repair(&c->held, answer);

    if (rc == 0)
        c->waiting[(c->first + c->count++) % WAITING] =
            (struct waiting){lsn, buf_len(&c->held) - before};
    return rc;
}

/* The first objects that are left: PORTION bytes, and what remains of the last one. What is no object ends
 * the portion, and is refused with it. */
static struct slice cut_portion(struct slice *rest)
{
    struct slice all = *rest, object;

    while (all.len - rest->len < PORTION && object_cut(rest, &object))
        continue;
    if (rest->len == all.len)
        *rest = slice_of(NULL, 0);
    return slice_of(all.data, all.len - rest->len);
}

static int merge_portion(struct caller *c)
{
    struct merging *g = &c->merging;
    struct repair part = {.kind = REPAIR_MERGE, .u.MERGE = g->rest}, answer;
    struct repair_MERGED *a = &answer.u.MERGED;
    uint64_t lsn;
    struct slice rest = g->rest.objects;

    part.u.MERGE.objects = cut_portion(&rest);
    if (carry_out(c, &part, &answer, &lsn) == -ERR_COLD)
        return -ERR_COLD;
    g->rest.objects = rest;
    if (lsn > g->lsn)
        g->lsn = lsn;
    if (a->status == 0 && (buf_append(&g->took, a->took.data, a->took.len) != 0 ||
                           buf_append(&g->objects, a->objects.data, a->objects.len) != 0))
        a->status = ERR_NOMEM;
    if (a->status == 0 && g->rest.objects.len > 0)
        return 0;
    if (a->status == 0) {
        a->took = buf_slice(&g->took);
        a->objects = buf_slice(&g->objects);
    }
    g->rest.request = 0;
    return hold(c, &answer, g->lsn);
}

/* The answer passes those that wait for the journal. */
static void on_appended(void *arg, const struct store_appended *r)
{
    struct appending *a = arg;
    struct caller *c = a->caller;
    const struct repair answer = {.kind = REPAIR_APPENDED,
                                  .u.APPENDED = {.request = a->request,
                                                 .status = (uint32_t)-r->error,
                                                 .vnode = r->vnode,
                                                 .left_out = slice_of(r->left_out, r->rows.rows)}};

    a->caller = NULL;
    coord_repair_review_append(c->host->w->coord, r->rows, r->left_out);
    if (frame_append_repair(&c->out, &answer) != 0)
        drop(c);
    else
        watch(c);
}

static int begin_append(struct caller *c, const struct repair_APPEND *m)
{
    struct worker *w = c->host->w;
    struct appending *a = c->appending;

    while (a < c->appending + APPENDS && a->caller != NULL)
        a++;
    int rc = a < c->appending + APPENDS
                 ? store_append(w->store, m->partition, m->batch, m->expected_rows, on_appended, a)
                 : -ERR_BUSY;

    w->filled_us = w->engine.now_us;
    if (rc != 0)
        return hold(
            c,
            &(struct repair){.kind = REPAIR_APPENDED,
                             .u.APPENDED = {.request = m->request, .status = (uint32_t)-rc}},
            0);
    *a = (struct appending){c, m->request};
    return 0;
}

static int answer_one(struct caller *c, struct slice payload)
{
    struct repair_host *h = c->host;
    struct repair m, answer;
    uint64_t lsn = 0, request = 0;
    int rc = msg_codec_decode_repair(payload, &m);

    if (rc != 0)
        return rc;
    switch (m.kind) {
    case REPAIR_MERGE:
        c->merging.rest = m.u.MERGE;
        c->merging.lsn = 0;
        buf_clear(&c->merging.took);
        buf_clear(&c->merging.objects);
        return m.u.MERGE.request == 0 ? -ERR_FORMAT : merge_portion(c);
    case REPAIR_APPEND:
        return begin_append(c, &m.u.APPEND);
    case REPAIR_LOOK:
    case REPAIR_FETCH:
    case REPAIR_DROP:
        rc = carry_out(c, &m, &answer, &lsn);
        break;
    case REPAIR_STATE:
        tell_state(h->w, &m.u.STATE, &answer);
        if (m.u.STATE.buffered != 0)
            add_buffered(h, m.u.STATE.partition, &answer.u.STATE_DONE, &lsn);
        break;
    default:
        rc = change_vnode(h->w, &m, &request);
        if (request == 0)
            return -ERR_FORMAT;
        answer = (struct repair){.kind = REPAIR_DONE,
                                 .u.DONE = {.request = request, .status = (uint32_t)-rc}};
    }
    c->unanswered = payload;
    return rc == -ERR_COLD ? rc : hold(c, &answer, lsn);
}

/* ---- sending ---- */

/* Move what is durable to what is sent, and send. false: the caller is gone. */
static bool flush(struct caller *c, uint64_t durable)
{
    size_t ready = 0;

    while (c->count > 0 && c->waiting[c->first].lsn <= durable) {
        ready += c->waiting[c->first].bytes;
        c->first = (c->first + 1) % WAITING;
        c->count--;
    }
    if (ready > 0) {
        if (buf_append(&c->out, buf_head(&c->held), ready) != 0)
            return false;
        buf_consume(&c->held, ready);
        buf_shrink(&c->held, 1u << 20);
    }
    if (wire_flush(&c->wire, &c->out, NULL) < 0)
        return false;
    buf_shrink(&c->out, 1u << 20);
    return true;
}

static bool is_full(const struct caller *c)
{
    return c->count == WAITING || buf_len(&c->held) + buf_len(&c->out) > OUT_MAX;
}

static void watch(struct caller *c)
{
    /* While it rests, what waits there would wake it all the time. */
    bool listens = !c->again.armed && !c->cold;
    uint32_t events =
        (listens ? (uint32_t)EPOLLIN : 0) | (buf_len(&c->out) > 0 ? (uint32_t)EPOLLOUT : 0);

    loop_modify(c->host->w->loop, &c->watch, events | EPOLLRDHUP);
}

/* ---- receiving ---- */

static void on_again(void *arg)
{
    on_caller(arg, EPOLLIN);
}

static void resume_callers(void *arg)
{
    struct repair_host *h = arg;

    for (int i = 0; i < CALLERS; i++)
        if (h->callers[i] != NULL && h->callers[i]->cold)
            on_again(h->callers[i]);
}

/* Is a message unfinished? It borrows from what has been received. */
static bool is_busy(const struct caller *c)
{
    return c->cold || c->merging.rest.request != 0;
}

/* Clients go first. But they can keep the buffers full for ever, so repair still takes one step after each wait. */
static bool yields_to_clients(struct caller *c)
{
    const struct store *store = c->host->w->store;
    bool yields = store_pressure(store);
    struct store_stats stats;

    if (yields && c->has_yielded) {
        store_stats(store, &stats);
        yields = stats.buffer_bytes > stats.buffer_limit / 100 * PRESSURE_PERCENT;
    }
    c->has_yielded = yields;
    return yields;
}

/* Take one message, or a portion of one, so that clients have their turn between two; if there may be more,
 * come back after as much time again: a worker that does not sleep keeps others from this CPU, among them
 * those of other nodes that clients wait for. false: the caller is gone. */
static bool take(struct caller *c)
{
    struct worker *w = c->host->w;
    struct slice payload = c->unanswered;
    uint64_t began = clock_mono_us();
    int rc;

    if (is_full(c) || yields_to_clients(c)) {
        loop_arm(w->loop, &c->again, began + PRESSURE_US, on_again, c);
        return true;
    }
    rc = is_busy(c) ? 1 : frame_reader_next(&c->in, &payload);
    if (rc == 1) {
        cold_job_begin(&c->host->job, 0);
        rc = c->merging.rest.request != 0 ? merge_portion(c) : answer_one(c, payload);
        cold_job_end(&c->host->job);
    } else if (rc == 0) {
        return true;
    }
    c->cold = rc == -ERR_COLD;
    if (c->cold)
        return true;
    uint64_t ended = clock_mono_us();

    loop_arm(w->loop, &c->again, ended + (ended - began), on_again, c);
    if (rc < 0)
        log_error("invalid message from antientropyd: %s", err_text(rc));
    return rc >= 0;
}

static void on_caller(void *arg, uint32_t events)
{
    struct caller *c = arg;
    bool lives = true;

    if (events & (EPOLLHUP | EPOLLERR | EPOLLRDHUP))
        lives = false;
    /* What has been received is worked off before more is: a merge under way borrows from it. */
    if (lives && (events & EPOLLIN) && !c->again.armed && !is_busy(c))
        lives = frame_reader_recv(&c->in, &c->wire, NULL) >= 0;
    if (lives && !c->again.armed)
        lives = take(c);
    if (lives)
        lives = flush(c, store_durable(c->host->w->store));
    if (!lives) {
        drop(c);
        return;
    }
    if (!is_busy(c))
        frame_reader_shrink(&c->in, EXCHANGE_KEEP);
    watch(c);
}

void repair_host_durable(struct repair_host *h, uint64_t lsn)
{
    if (h == NULL)
        return;
    for (int i = 0; i < CALLERS; i++) {
        struct caller *c = h->callers[i];

        if (c == NULL || c->count == 0 || c->waiting[c->first].lsn > lsn)
            continue;
        if (!flush(c, lsn)) {
            drop(c);
            continue;
        }
        watch(c);
    }
}

void repair_host_tick(struct repair_host *h)
{
    if (h != NULL)
        root_check_poll(h->roots);
}

static void on_accept(void *arg, uint32_t events)
{
    struct repair_host *h = arg;
    int fd = accept_next(h->w->loop, &h->listener, NULL);
    int place = 0;

    (void)events;
    if (fd < 0)
        return;
    while (place < CALLERS && h->callers[place] != NULL)
        place++;
    struct caller *c = place < CALLERS ? calloc(1, sizeof *c) : NULL;
    if (c == NULL) {
        close(fd);
        return;
    }
    c->host = h;
    wire_init(&c->wire, fd);
    frame_reader_init(&c->in, LIMIT_FRAME);
    if (loop_add(h->w->loop, &c->watch, fd, EPOLLIN | EPOLLRDHUP, on_caller, c) != 0) {
        wire_close(&c->wire);
        free(c);
        return;
    }
    h->callers[place] = c;
}

static int listen_at(struct repair_host *h)
{
    struct sockaddr_un a = {.sun_family = AF_UNIX};
    int n = snprintf(a.sun_path, sizeof a.sun_path, "%s/repair-%u.sock",
                     h->w->conf.node.runtime_dir, h->w->index);

    if (n < 0 || (size_t)n >= sizeof a.sun_path)
        return -ERR_LIMIT;
    unlink(a.sun_path); /* left behind by the worker before this one */
    h->listen_fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (h->listen_fd < 0 || bind(h->listen_fd, (struct sockaddr *)&a, sizeof a) != 0 ||
        listen(h->listen_fd, CALLERS) != 0)
        return err_from_errno(errno);
    return loop_add(h->w->loop, &h->listener, h->listen_fd, EPOLLIN, on_accept, h);
}

int repair_host_open(struct repair_host **out, struct worker *w)
{
    struct repair_host *h = calloc(1, sizeof *h);
    int rc;

    if (h == NULL)
        return -ERR_NOMEM;
    h->w = w;
    h->job = (struct cold_job){.worker = w, .resume = resume_callers, .arg = h};
    h->listen_fd = -1;
    h->roots = root_check_new(w);
    rc = h->roots != NULL ? listen_at(h) : -ERR_NOMEM;
    if (rc != 0) {
        repair_host_close(h);
        return rc;
    }
    *out = h;
    return 0;
}

void repair_host_close(struct repair_host *h)
{
    if (h == NULL)
        return;
    for (int i = 0; i < CALLERS; i++)
        if (h->callers[i] != NULL)
            drop(h->callers[i]);
    loop_remove(h->w->loop, &h->listener);
    if (h->listen_fd >= 0)
        close(h->listen_fd);
    root_check_free(h->roots);
    cold_job_close(&h->job);
    buf_free(&h->scratch);
    free(h);
}
