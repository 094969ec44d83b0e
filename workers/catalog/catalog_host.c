/* The catalog's glue in a worker: its replica, its peers and its turns. */
#include "workers/catalog/catalog_host_impl.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/linearizable/group/group_place.h"
#include "workers/script/script_check.h"

#define BATCH_BYTES        ((size_t)256 << 10)
#define REVOCATION_POLL_MS 2
#define RELOAD_MOST_MS     30000
#define SILENCE_MS         1000
#define TIMEOUT_MIN_MS     2000

struct waiter {
    uint64_t round, token;
};

static uint32_t timeout_of(const struct worker *w)
{
    return (uint32_t)max_u64(w->conf.cluster.request_timeout_ms, TIMEOUT_MIN_MS);
}

static int send_message(void *context, uint32_t peer, struct slice message)
{
    const struct worker *w = ((struct catalog_host *)context)->w;
    const struct msg m = {.kind = MSG_CATALOG, .u.CATALOG.message = message};

    if (!engine_has_ring(&w->engine))
        return -ERR_UNAVAILABLE;
    bool local = peer < w->workers;
    uint16_t member = local ? w->view.self : (uint16_t)(peer - w->workers);
    uint16_t worker = local ? (uint16_t)peer : HUB;
    int rc = link_set_send(w->links, member, worker, &m);

    /* A worker of this node restarts in a moment, so a sync waits for it. */
    return rc == -ERR_UNAVAILABLE && local ? -ERR_AGAIN : rc;
}

static void answer_waiters(struct catalog_host *h, enum catalog_scope scope)
{
    struct catalog_progress ended = catalog_sync_progress(h->sync, scope);
    struct buf *waiters = &h->waiters[scope];

    while (buf_len(waiters) > 0) {
        struct waiter first;

        memcpy(&first, buf_head(waiters), sizeof first);
        if (first.round > ended.round)
            break;
        buf_consume(waiters, sizeof first);
        clients_reply(h->w->clients, first.token,
                      &(struct coord_reply){.status = ended.durable ? 0 : -ERR_UNKNOWN});
    }
}

/* A node that has never had a ring has nothing to save. */
static bool keeps_file(const struct catalog_host *h)
{
    return engine_has_ring(&h->w->engine) || h->hub->saver.has_file;
}

/* A node that ran alone has been taken into another ring. */
static bool is_foreign(const struct catalog_host *h)
{
    const struct catalog_order *order = catalog_order_of(h->catalog);
    const struct worker *w = h->w;

    return order->lone_founding != 0 && node_id_equal(&order->voters[0].node, &w->node_id) &&
           engine_has_ring(&w->engine) && ring_node_count(&w->view) > 1 &&
           w->view.groups.founding != order->lone_founding;
}

static void set_peers(struct catalog_host *h, bool restart)
{
    const struct worker *w = h->w;
    bool has_ring = engine_has_ring(&w->engine);

    for (uint32_t worker = h->hub != NULL; worker < (h->hub != NULL ? w->workers : 1u); worker++) {
        if (restart)
            catalog_sync_set_peer(h->sync, worker, false);
        catalog_sync_set_peer(h->sync, worker, has_ring);
    }
    for (uint16_t i = 0; h->hub != NULL && i < LIMIT_MEMBERS; i++) {
        const struct member *m = &w->view.members[i];
        uint32_t peer = (uint32_t)w->workers + i;

        if (restart || !node_id_equal(&h->members[i], &m->id))
            catalog_sync_set_peer(h->sync, peer, false);
        h->members[i] = m->id;
        catalog_sync_set_peer(h->sync, peer,
                              has_ring && i < ring_node_count(&w->view) && i != w->view.self &&
                                  catalog_host_is_member(&w->view, i));
    }
}

static void forget_if_foreign(struct catalog_host *h)
{
    if (!is_foreign(h))
        return;
    catalog_order_forget(h->catalog);
    set_peers(h, true);
    if (h->hub == NULL)
        return;
    log_notice("this node has joined another cluster: it drops its users and function libraries, "
               "and takes those of the cluster");
    catalog_saver_rewrite(&h->hub->saver);
    h->hub->reading_due = true;
    catalog_voters_update(h);
}

/* Paxos may ask for the next change at once. */
static uint64_t run_changes(struct catalog_host *h, uint64_t now_ms)
{
    struct catalog_hub *hub = h->hub;

    /* A node that joins gets the order from its peers. */
    if (hub->mode != MODE_ORDERED && catalog_order_has_begun(h->catalog))
        catalog_voters_update(h);
    catalog_paxos_saved(hub->paxos, hub->saver.saved_vote);
    uint64_t due_ms = catalog_changes_turn(h, now_ms);

    due_ms = min_u64(due_ms, catalog_paxos_turn(hub->paxos, now_ms));
    return catalog_changes_can_request(h) ? now_ms : due_ms;
}

static void run_turn(void *arg)
{
    struct catalog_host *h = arg;
    struct worker *w = h->w;
    uint64_t now_ms = loop_now_us(w->loop) / 1000, due_ms = catalog_requests_turn(h, now_ms);

    forget_if_foreign(h);
    if (h->hub != NULL)
        due_ms = min_u64(due_ms, run_changes(h, now_ms));
    /* A sync stands for users that are in force, also for blocked clients. */
    worker_acl_turn(w);
    catalog_sync_hold(h->sync, clients_revocations_pending(w->clients));
    if (clients_revocations_pending(w->clients))
        due_ms = min_u64(due_ms, now_ms + REVOCATION_POLL_MS);
    if (h->hub != NULL && !keeps_file(h))
        catalog_sync_saved(h->sync, catalog_head(h->catalog));
    /* Syncs then go by the disks of the other nodes. */
    if (engine_has_ring(&w->engine) && w->view.members[w->view.self].degraded == DEGRADED_DISK)
        catalog_sync_save_failed(h->sync);
    due_ms = min_u64(due_ms, catalog_sync_turn(h->sync, now_ms));
    if (h->hub != NULL) {
        due_ms = min_u64(due_ms, catalog_changes_answer(h, now_ms));
        due_ms = min_u64(due_ms, catalog_voters_turn(h, now_ms));
        if (keeps_file(h))
            catalog_saver_turn(&h->hub->saver);
    }
    if (due_ms == CATALOG_NEVER)
        loop_disarm(w->loop, &h->timer);
    else
        loop_arm(w->loop, &h->timer, due_ms * 1000, run_turn, h);
    w->engine.scripts.caught_up = catalog_sync_progress(h->sync, CATALOG_CLUSTER).round > 0;
    answer_waiters(h, CATALOG_NODE);
    answer_waiters(h, CATALOG_CLUSTER);
}

static void schedule_turn(void *arg)
{
    struct catalog_host *h = arg;

    loop_defer(h->w->loop, &h->task, run_turn, h);
}

static int take_message(struct catalog_host *h, uint16_t member, uint16_t worker,
                        const struct msg *m)
{
    struct worker *w = h->w;
    uint64_t now_ms = loop_now_us(w->loop) / 1000;
    bool local = member == w->view.self;
    bool is_hubs = !local && h->hub != NULL && worker == HUB && member < ring_node_count(&w->view);

    if (m->kind == MSG_CATALOG && (is_hubs || (local && (h->hub != NULL || worker == HUB))))
        return catalog_sync_receive(h->sync, local ? worker : (uint32_t)w->workers + member,
                                    m->u.CATALOG.message, now_ms);
    if (m->kind == MSG_CATALOG_VOTE && is_hubs)
        return catalog_paxos_receive(h->hub->paxos, member, m->u.CATALOG_VOTE.message, now_ms);
    if (m->kind == MSG_CATALOG_CHANGE && local && h->hub != NULL)
        catalog_changes_add(h, worker, &m->u.CATALOG_CHANGE);
    else if (m->kind == MSG_CATALOG_CHANGED && local && worker == HUB)
        catalog_requests_answer(h, &m->u.CATALOG_CHANGED);
    return 0;
}

bool catalog_host_receive(struct worker *w, uint16_t member, uint16_t worker, const struct msg *m)
{
    static struct log_limit failure_log;

    if (m->kind != MSG_CATALOG && m->kind != MSG_CATALOG_VOTE && m->kind != MSG_CATALOG_CHANGE &&
        m->kind != MSG_CATALOG_CHANGED)
        return false;
    int rc = take_message(w->catalog, member, worker, m);

    if (rc != 0)
        log_limited(&failure_log, LOG_WARN,
                    "cannot merge the scripts and users from worker %u of %s: %s", worker,
                    member == w->view.self ? "this node" : w->view.members[member].name,
                    err_text(rc));
    worker_acl_turn(w);
    schedule_turn(w->catalog);
    return true;
}

void catalog_host_link_down(struct worker *w)
{
    if (w->catalog->hub != NULL)
        schedule_turn(w->catalog);
}

void catalog_host_view(struct worker *w)
{
    struct catalog_host *h = w->catalog;

    h->timeout_ms =
        group_place_timeout_ms(&w->view, !w->view.groups.db0_linearizable, timeout_of(w));
    schedule_turn(h);
    forget_if_foreign(h);
    if (h->hub != NULL)
        catalog_voters_update(h);
    set_peers(h, false);
}

static uint64_t files_digest(const struct catalog_hub *hub)
{
    struct slice password = buf_slice(&hub->requirepass), users = buf_slice(&hub->users);

    return hash64_seed(password.data, password.len,
                       users.len > 0 ? hash64(users.data, users.len) : 0);
}

int catalog_host_read_files(struct worker *w, struct slice requirepass, const struct slice *users)
{
    struct catalog_host *h = w->catalog;
    struct catalog_hub *hub = h->hub;
    struct buf password = {0}, copy = {0};

    if (buf_append(&password, requirepass.data, requirepass.len) != 0 ||
        (users != NULL && users->len > 0 && buf_append(&copy, users->data, users->len) != 0)) {
        buf_free(&password);
        return -ERR_NOMEM;
    }
    buf_free(&hub->requirepass);
    hub->requirepass = password;
    if (users != NULL) {
        buf_free(&hub->users);
        hub->users = copy;
        hub->has_users = true;
    }
    if (hub->accepted_digest == 0)
        hub->accepted_digest = files_digest(hub);
    hub->read_ms = loop_now_us(w->loop) / 1000;
    hub->reading_due = true;
    schedule_turn(h);
    return 0;
}

bool catalog_host_defer_reload(struct worker *w)
{
    struct catalog_host *h = w->catalog;

    if (h->hub->mode != MODE_ORDERED || !catalog_order_has_begun(h->catalog))
        return h->hub->accepted_digest == files_digest(h->hub);
    h->hub->accepted_digest = files_digest(h->hub);
    h->hub->reload_due_ms =
        loop_now_us(w->loop) / 1000 + min_u64(2 * (uint64_t)h->timeout_ms, RELOAD_MOST_MS);
    child_defer_reload(&w->child);
    return true;
}

/* See catalog_paxos_force(). */
static void force_recovery(struct worker *w, uint32_t era)
{
    struct catalog_host *h = w->catalog;

    if (h->hub == NULL)
        return;
    catalog_paxos_force(h->hub->paxos, era, loop_now_us(w->loop) / 1000);
    schedule_turn(h);
}

static void engine_change(void *arg, uint64_t token, struct slice author, struct slice request)
{
    struct catalog_host *h = ((struct worker *)arg)->catalog;

    catalog_requests_send(h, token, author, request);
    schedule_turn(h);
}

static void engine_sync(void *arg, enum catalog_scope scope, uint64_t token)
{
    struct catalog_host *h = ((struct worker *)arg)->catalog;
    const struct waiter waiter = {catalog_sync_start(h->sync, scope), token};

    schedule_turn(h);
    if (buf_append(&h->waiters[scope], &waiter, sizeof waiter) != 0)
        clients_reply(h->w->clients, token, &(struct coord_reply){.status = -ERR_NOMEM});
}

static int open_hub(struct catalog_host *h)
{
    if ((h->hub = calloc(1, sizeof *h->hub)) == NULL)
        return -ERR_NOMEM;
    h->hub->saver = (struct catalog_saver){.dir = h->w->conf.node.data_dir,
                                           .loop = h->w->loop,
                                           .catalog = h->catalog,
                                           .sync = h->sync,
                                           .wake = schedule_turn,
                                           .arg = h};
    int rc = catalog_saver_open(&h->hub->saver);

    return rc != 0 ? rc : catalog_voters_open(h);
}

int catalog_host_open(struct worker *w)
{
    struct catalog_host *h = w->catalog = calloc(1, sizeof *h);
    bool is_hub = w->index == HUB;

    if (h == NULL)
        return -ERR_NOMEM;
    const struct catalog_sync_conf conf = {.context = h,
                                           .send = send_message,
                                           .is_hub = is_hub,
                                           .peers =
                                               is_hub ? (uint32_t)w->workers + LIMIT_MEMBERS : 1,
                                           .local_peers = is_hub ? w->workers : 1,
                                           .seed = rand_id(),
                                           .batch_bytes = BATCH_BYTES,
                                           .probe_ms = CATALOG_PROBE_MS,
                                           .silence_ms = SILENCE_MS,
                                           .timeout_ms = timeout_of(w)};

    h->w = w;
    w->on_catalog_recovery = force_recovery;
    h->timeout_ms = conf.timeout_ms;
    h->last_request = rand_id(); /* the hub may still answer this worker's predecessor */
    if ((h->catalog = catalog_new(rand_id(), schedule_turn, h)) == NULL ||
        (h->sync = catalog_sync_new(h->catalog, &conf)) == NULL ||
        (h->checker = script_check_open(w->clients)) == NULL)
        return -ERR_NOMEM;
    w->engine.scripts = (struct engine_scripts){
        .catalog = h->catalog, .checker = h->checker, .sync = engine_sync, .change = engine_change};
    if (is_hub)
        return open_hub(h);
    /* A worker must know the stored users before its first client, and its hub may be down. The hub reports any damage. */
    int rc = catalog_file_load(w->conf.node.data_dir, h->catalog, &(uint64_t){0});

    return rc == -ERR_VERSION || (err_is_shortage(rc) && rc != -ERR_DISKFULL) ? rc : 0;
}

void catalog_host_erase(struct worker *w)
{
    struct catalog_host *h = w->catalog;

    if (!h->hub->saver.has_file || catalog_head(h->catalog) == 0)
        return;
    catalog_saver_rewrite(&h->hub->saver);
    schedule_turn(h);
}

bool catalog_host_is_erasing(const struct worker *w)
{
    const struct catalog_host *h = w->catalog;

    return catalog_head(h->catalog) > 0 && catalog_saver_is_rewriting(&h->hub->saver);
}

void catalog_host_close(struct worker *w)
{
    struct catalog_host *h = w->catalog;

    if (h->hub != NULL) {
        catalog_saver_close(&h->hub->saver);
        catalog_changes_close(h->hub);
        catalog_paxos_free(h->hub->paxos);
        free(h->hub);
    }
    buf_free(&h->requests);
    script_check_close(h->checker);
    loop_cancel(w->loop, &h->task);
    loop_disarm(w->loop, &h->timer);
    buf_free(&h->waiters[CATALOG_NODE]);
    buf_free(&h->waiters[CATALOG_CLUSTER]);
    catalog_sync_free(h->sync);
    catalog_free(h->catalog);
    free(h);
}
