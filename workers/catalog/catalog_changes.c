/* The hub's queue of changes to users and libraries. It drafts one at a time, and answers after a sync with the cluster. */
#include "workers/catalog/catalog_host_impl.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/rand.h"
#include "workers/acl/acl_author.h"
#include "workers/acl/acl_edit.h"
#include "workers/catalog/functions_install.h"
#include "workers/client/catalog_wait.h"

#define QUEUE_BYTES (3 * CATALOG_CHANGE_MAX)

/* A change waits for one timeout while no change is decided, and for so many in all. */
#define TIMEOUTS 4

/* A node can be up while its hub hangs. */
static constexpr uint64_t ERA_WAIT_MS = 30000;

/* In place of a worker: the change applies the edits of the node's files. */
#define FILES UINT16_MAX

#define EDIT_WAITS                                                                                 \
    "the edited users and passwords are not in force yet: they take effect once a majority of "    \
    "the voters answers; run clockwise health, and then reload again"

struct change {
    struct change *next;
    uint16_t worker;
    uint64_t id, sent_ms, seed, round;
    int status;
    struct buf reply;    /* of its last draft */
    struct slice author; /* it follows the request */
    size_t len;
    uint8_t request[];
};

static void push(struct change_list *list, struct change *c)
{
    c->next = NULL;
    *(list->last != NULL ? &list->last->next : &list->first) = c;
    list->last = c;
}

/* `before` is NULL for the first one. */
static struct change *take(struct change_list *list, struct change *before)
{
    struct change **at = before != NULL ? &before->next : &list->first, *c = *at;

    *at = c->next;
    if (list->last == c)
        list->last = before;
    return c;
}

static void free_change(struct catalog_hub *hub, struct change *c)
{
    hub->queued_bytes -= sizeof *c + c->len + c->author.len;
    hub->edit_in_flight &= c->worker != FILES;
    buf_free(&c->reply);
    free(c);
}

static int enqueue(struct catalog_hub *hub, uint16_t worker, const struct msg_CATALOG_CHANGE *m)
{
    size_t bytes = sizeof(struct change) + m->change.len + m->author.len;

    if (hub->queued_bytes + bytes > QUEUE_BYTES)
        return -ERR_BUSY;
    struct change *c = malloc(bytes);

    if (c == NULL)
        return -ERR_NOMEM;
    *c = (struct change){.worker = worker,
                         .id = m->request,
                         .sent_ms = m->sent_us / 1000,
                         .seed = rand_id(),
                         .author = {c->request + m->change.len, m->author.len},
                         .len = m->change.len};
    slice_copy(c->request, m->change);
    slice_copy(c->request + c->len, m->author);
    hub->queued_bytes += bytes;
    push(&hub->queue, c);
    return 0;
}

/* A worker that misses the answer reports an unknown outcome. */
static void send_outcome(struct catalog_host *h, uint16_t worker, uint64_t id, int status,
                         struct slice reply)
{
    const struct msg m = {.kind = MSG_CATALOG_CHANGED,
                          .u.CATALOG_CHANGED = {id, (uint32_t)-status, reply}};

    if (worker == HUB)
        catalog_requests_answer(h, &m.u.CATALOG_CHANGED);
    else if (worker != FILES)
        (void)link_set_send(h->w->links, h->w->view.self, worker, &m);
}

static void answer(struct catalog_host *h, struct change *c, int status)
{
    send_outcome(h, c->worker, c->id, status, buf_slice(&c->reply));
    free_change(h->hub, c);
}

void catalog_changes_add(struct catalog_host *h, uint16_t worker,
                         const struct msg_CATALOG_CHANGE *request)
{
    int rc = enqueue(h->hub, worker, request);

    if (rc != 0)
        send_outcome(h, worker, request->request, rc, slice_str(""));
}

/* Drafts. */

static void log_notes(struct slice notes)
{
    for (const uint8_t *end; notes.len > 0 && (end = memchr(notes.data, '\n', notes.len)) != NULL;
         slice_skip(&notes, (size_t)(end + 1 - notes.data)))
        log_notice("%.*s", (int)(end - notes.data), (const char *)notes.data);
}

static struct acl_edit begin_edit(const struct catalog_host *h, struct catalog_draft *d,
                                  uint64_t seed)
{
    worker_acl_turn(h->w);
    return (struct acl_edit){.acl = &h->w->clients->acl,
                             .draft = d,
                             .exposed = conf_needs_password(&h->w->conf),
                             .seed = seed};
}

/* With a report, the edits take effect. */
static void read_files(const struct catalog_host *h, struct acl_edit *e,
                       const struct catalog_files *files, struct acl_report *report)
{
    const struct worker *w = h->w;
    const struct catalog_reader reader = {
        .node = catalog_host_node(h),
        .applies = report != NULL,
        .is_saved = e->is_saved,
        .locked_out = report != NULL && acl_edit_is_locked_out(e->acl),
        .is_alone = engine_has_ring(&w->engine) ? ring_node_count(&w->view) == 1
                                                : w->conf.cluster.seeds.count == 0,
        .seed = e->seed,
        .note = report != NULL ? acl_report_note : NULL,
        .context = report};

    catalog_users_read_files(e->draft, files, &reader);
}

static void draft_files(const struct catalog_host *h, struct catalog_draft *d, uint64_t seed)
{
    struct catalog_hub *hub = h->hub;
    struct acl_edit e = begin_edit(h, d, seed);

    acl_report_clear(&hub->report);
    read_files(h, &e,
               &(struct catalog_files){buf_slice(&hub->requirepass), buf_slice(&hub->users),
                                       hub->has_users},
               &hub->report);
}

/* Does the change give the aclfile these users? */
static bool writes_file(const struct change *c, struct slice *users)
{
    return c->len > 0 && c->request[0] == SUBJECT_USERS &&
           acl_edit_file_users(slice_of(c->request + 1, c->len - 1), users);
}

static void refuse(struct change *c, struct catalog_draft *d, const char *error)
{
    c->status = -ERR_INVAL;
    catalog_draft_fail(d, buf_append(&c->reply, error, strlen(error)));
}

static void draft_users(const struct catalog_host *h, struct change *c, struct catalog_draft *d)
{
    struct acl_edit e = begin_edit(h, d, c->seed);
    struct catalog_files files = {.has_users = true};

    if (!acl_edit_draft(&e, slice_of(c->request + 1, c->len - 1)))
        refuse(c, d, e.error);
    else if (e.count >= 0)
        catalog_draft_fail(d, buf_append_varint(&c->reply, (uint64_t)e.count));
    else if (writes_file(c, &files.users))
        read_files(h, &e, &files, NULL);
}

void catalog_changes_draft(void *host, struct catalog_draft *d)
{
    const struct catalog_host *h = host;
    struct change *c = h->hub->queue.first;
    char error[CALL_ERROR_SIZE];

    c->status = 0;
    buf_clear(&c->reply);
    if (d->error != 0)
        return;
    worker_acl_turn(h->w);
    if (c->worker == FILES)
        draft_files(h, d, c->seed);
    else if (c->len == 0)
        catalog_draft_fail(d, -ERR_FORMAT);
    else if (!acl_author_is_allowed(&h->w->clients->acl, c->author))
        refuse(c, d,
               "NOPERM nothing has changed: an earlier change has withdrawn this user's password "
               "or its right to run the command");
    else if (c->request[0] == SUBJECT_USERS)
        draft_users(h, c, d);
    else if (!functions_install(d, slice_of(c->request + 1, c->len - 1), error))
        refuse(c, d, error);
}

void catalog_changes_done(void *host, int status)
{
    struct catalog_host *h = host;
    struct catalog_hub *hub = h->hub;
    struct change *c = take(&hub->queue, NULL);
    struct slice users;

    hub->requested = false;
    if (c->worker == FILES && status != 0) {
        log_error("cannot apply the edits of this node's files: %s; reload again",
                  err_text(status));
        child_end_reload(&h->w->child, "cannot apply the edited users: see the log");
    }
    if (status != 0 || c->status != 0) {
        answer(h, c, status != 0 ? status : c->status);
        return;
    }
    if (c->worker == FILES)
        log_notes(buf_slice(&hub->report.lines));
    /* A reload since then has read a later file. */
    if (writes_file(c, &users) && c->sent_ms >= hub->read_ms) {
        buf_clear(&hub->users);
        hub->has_users = users.len == 0 || buf_append(&hub->users, users.data, users.len) == 0;
    }
    c->round = catalog_sync_start(h->sync, CATALOG_CLUSTER);
    push(&hub->made, c);
}

/* The turn. */

/* A node whose files are as at its last reading needs no majority to start or to reload. */
static void queue_files(struct catalog_host *h, uint64_t now_ms)
{
    struct catalog_hub *hub = h->hub;

    if (!hub->reading_due || !catalog_order_has_begun(h->catalog) || hub->mode != MODE_ORDERED ||
        hub->edit_in_flight)
        return;
    struct catalog_draft d = catalog_draft_begin(h->catalog, rand_id());

    draft_files(h, &d, 0);
    /* This replica may be stale, so a refusal needs a majority too. */
    bool has_edits = d.error != 0 || hub->report.refusals > 0 || !catalog_draft_is_empty(&d);

    hub->edit_in_flight =
        has_edits &&
        enqueue(hub, FILES, &(struct msg_CATALOG_CHANGE){.sent_us = now_ms * 1000}) == 0;
    hub->reading_due = has_edits && !hub->edit_in_flight;
    catalog_draft_free(&d);
}

static uint64_t due_ms_of(const struct catalog_host *h, const struct change *c)
{
    return min_u64(max_u64(c->sent_ms, h->hub->progress_ms) + h->timeout_ms,
                   c->sent_ms + (uint64_t)TIMEOUTS * h->timeout_ms);
}

/* An edit of the files has no client, so it waits for as long as it takes. */
static uint64_t expire_changes(struct catalog_host *h, uint64_t now_ms)
{
    struct catalog_hub *hub = h->hub;
    struct change *before = NULL, *c;

    while ((c = before != NULL ? before->next : hub->queue.first) != NULL) {
        if (c->worker == FILES) {
            before = c;
            continue;
        }
        if (now_ms < due_ms_of(h, c))
            return due_ms_of(h, c);
        bool requested = before == NULL && hub->requested;

        hub->requested &= !requested;
        answer(h, take(&hub->queue, before),
               requested ? catalog_paxos_cancel(hub->paxos) : -ERR_UNAVAILABLE);
    }
    return CATALOG_NEVER;
}

void catalog_changes_await_era(struct catalog_host *h)
{
    if (catalog_order_has_begun(h->catalog))
        h->hub->era_wait_until_ms = clock_mono_us() / 1000 + ERA_WAIT_MS;
}

/* Old voters that start together after a forced recovery could decide a change, which the new era would discard. The hub's first
 * sync brings that era from any node that has it. The sync does not wait long for a silent node, but the node may still answer. */
static bool has_heard_all_running(const struct catalog_host *h)
{
    const struct ring_view *v = &h->w->view;

    if (catalog_sync_progress(h->sync, CATALOG_CLUSTER).round == 0)
        return false;
    for (uint16_t i = 0; i < ring_node_count(v); i++)
        if (i != v->self && v->members[i].state == MEMBER_ALIVE &&
            !catalog_sync_has_answered(h->sync, (uint32_t)h->w->workers + i, 1))
            return false;
    return true;
}

/* A data centre that has restarted as a whole first asks whether a failover has moved the voters. */
bool catalog_changes_can_request(const struct catalog_host *h)
{
    return h->hub->queue.first != NULL && !h->hub->requested && h->hub->mode == MODE_ORDERED &&
           !ring_holds_catalog(&h->w->view) && h->hub->era_wait_until_ms == 0;
}

uint64_t catalog_changes_turn(struct catalog_host *h, uint64_t now_ms)
{
    struct catalog_hub *hub = h->hub;
    uint64_t stamp = catalog_order_of(h->catalog)->stamp;

    if (stamp != hub->progress_stamp) {
        hub->progress_stamp = stamp;
        hub->progress_ms = now_ms;
    }
    if (hub->era_wait_until_ms != 0 &&
        (now_ms >= hub->era_wait_until_ms || has_heard_all_running(h)))
        hub->era_wait_until_ms = 0;
    queue_files(h, now_ms);
    uint64_t due_ms = expire_changes(h, now_ms);

    /* The sync ends later in a turn than this check. */
    if (hub->era_wait_until_ms != 0)
        due_ms = min_u64(due_ms, now_ms + CATALOG_PROBE_MS);

    if (catalog_changes_can_request(h)) {
        hub->requested = true;
        catalog_paxos_request(hub->paxos, hub->queue.first->sent_ms);
    }
    return due_ms;
}

static uint64_t answer_reload(struct catalog_host *h, uint64_t now_ms)
{
    struct catalog_hub *hub = h->hub;
    bool waits = hub->reading_due || hub->edit_in_flight;

    if (hub->reload_due_ms == 0 || (waits && now_ms < hub->reload_due_ms))
        return hub->reload_due_ms ?: CATALOG_NEVER;
    hub->reload_due_ms = 0;
    child_end_reload(&h->w->child, waits ? EDIT_WAITS : hub->report.failure);
    return CATALOG_NEVER;
}

/* A majority has the change, whatever the sync has reached. */
uint64_t catalog_changes_answer(struct catalog_host *h, uint64_t now_ms)
{
    bool had_edit = h->hub->edit_in_flight;
    struct catalog_progress ended = catalog_sync_progress(h->sync, CATALOG_CLUSTER);
    struct change_list *made = &h->hub->made;

    while (made->first != NULL && made->first->round <= ended.round)
        answer(h, take(made, NULL), 0);
    /* A later reading may have waited for that edit. */
    return had_edit && !h->hub->edit_in_flight ? now_ms : answer_reload(h, now_ms);
}

void catalog_changes_close(struct catalog_hub *hub)
{
    while (hub->queue.first != NULL)
        free_change(hub, take(&hub->queue, NULL));
    while (hub->made.first != NULL)
        free_change(hub, take(&hub->made, NULL));
    acl_report_clear(&hub->report);
    buf_free(&hub->requirepass);
    buf_free(&hub->users);
}
