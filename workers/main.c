/* A worker: one process per CPU, the only writer of the vnodes assigned to it. This file brings the
 * parts up in order, runs the loop, and takes them down. It also gives each incoming message to its part, and fills
 * struct engine. */
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/rand.h"
#include "conf/cgroup.h"
#include "core/available/handoff/handoff.h"
#include "store/commit/commit_area.h"
#include "store/fs/catalog_file.h"
#include "store/fs/outage.h"
#include "store/fs/reserve.h"
#include "store/fs/touch.h"
#include "workers/acl/acl_store.h"
#include "workers/available/replica/ask.h"
#include "workers/available/replica/coord_host.h"
#include "workers/available/replica/handoff_host.h"
#include "workers/available/replica/repair_host.h"
#include "workers/batch/read_batch.h"
#include "workers/batch/read_share.h"
#include "workers/catalog/catalog_host.h"
#include "workers/connection/connection.h"
#include "workers/linearizable/group/group_host.h"
#include "workers/services/sentinel.h"
#include "workers/table/command.h"
#include "workers/worker.h"
#include "workers/worker_balance.h"

#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define EXIT_START   1
#define RING_LOOK_US 5000u
#define UNHEARD_US   1000000u /* clients may have to wait for the ring */
#define USERS_US     2500000u /* and then for the cluster's users */

static struct worker the_worker;

static _Noreturn void give_up(const char *what, int rc, const char *why)
{
    child_give_up(&the_worker.child, EXIT_START, "%s: %s%s%s", what, err_text(rc),
                  why != NULL && *why ? ": " : "", why != NULL ? why : "");
}

static void recovery_progress(void *arg, const char *what, uint64_t done, uint64_t total)
{
    struct worker *w = arg;

    if (child_orphaned(&w->child))
        exit(0);
    child_status(&w->child, "%s: %llu of %llu", what, (unsigned long long)done,
                 (unsigned long long)total);
}

static uint64_t preload_total(const struct conf *c)
{
    uint64_t most = cgroup_memory_bytes("") / 4;

    return c->storage.preload_total_bytes < most ? c->storage.preload_total_bytes : most;
}

static void fill_store_conf(struct worker *w, struct store_conf *conf)
{
    const struct conf *c = &w->conf;

    *conf = (struct store_conf){
        .data_dir = c->node.data_dir,
        .runtime_dir = c->node.runtime_dir,
        .worker = w->index,
        .q_bits = c->q_bits,
        .durability = (enum store_durability)c->storage.durability,
        .write_buffer_bytes = c->storage.write_buffer_total_bytes / w->workers,
        .preload_bytes = preload_total(c) / w->workers,
        .no_compression = !c->storage.compression,
        .map_bytes = c->storage.map_size_bytes,
        .segment_bytes = c->cluster.db0_mode == CONF_DB0_LINEARIZABLE
                             ? STORE_SEGMENT_MIN
                             : c->storage.segment_size_bytes,
        .lazy_journal = true,
        .flush_age_ms = c->storage.flush_age_ms,
        .workers = w->workers,
        .progress = recovery_progress,
        .progress_arg = w,
    };
}

/* --recover: replay the journals of all workers of the last run, for another number of workers. */
static int recover_and_exit(struct worker *w)
{
    struct store_conf conf;
    uint64_t records = 0;

    fill_store_conf(w, &conf);
    int rc = store_recover_all(&conf, &records);
    if (rc != 0) {
        log_error("cannot replay the journals: %s", err_text(rc));
        return rc == -ERR_VERSION ? CONF_EXIT : EXIT_START;
    }
    log_info("replayed %llu journal records", (unsigned long long)records);
    return 0;
}

/* --check-acl FILE local|exposed, for clockwised -t. Only workers know the commands that rules name. */
static int check_acl_and_exit(const char *file, const char *reach)
{
    char why[ACL_WHY];

    command_setup();
    int rc = acl_store_check(file, strcmp(reach, "local") != 0, why);
    if (rc == 0)
        return 0;
    fprintf(stderr, "%s\n", why);
    return err_is_shortage(rc) ? EXIT_START : CONF_EXIT;
}

/* ---- what the rest of the node tells us ---- */

/* Each part is tried. `why` has the last failure. */
static bool on_reload(void *arg, char why[CHILD_WHY])
{
    struct worker *w = arg;
    static struct conf fresh, before;

    before = w->conf;
    if (conf_load(&fresh, w->child.config, why) != 0 ||
        conf_take_reloadable(&w->conf, &fresh, NULL, NULL, why) < 0)
        return false;
    bool good = worker_acl_reload(w, why) == 0;

    good = worker_tls_reload(w, why) == 0 && good;
    link_set_set_secrets(w->links, w->conf.cluster.secret, w->conf.cluster.secret_alternate);
    worker_apply_conf(w);
    worker_config_reloaded(w, &before);
    worker_declared_wake();
    return good;
}

static void on_drain(void *arg)
{
    worker_turn_drain(arg);
}

static void on_worker_up(void *arg, uint32_t index, uint64_t incarnation)
{
    struct worker *w = arg;

    if (index >= w->workers || index == w->index)
        return;
    worker_seg_refresh(&w->sibling[index]); /* what it announces must be heard at once */
    worker_turn_missed(w);                  /* it may coordinate what this one is asked for */
    w->sibling_restarts[index] = false;
    link_set_sibling_up(w->links, (uint16_t)index, incarnation);
}

static void on_worker_down(void *arg, uint32_t index)
{
    struct worker *w = arg;

    if (index >= w->workers || index == w->index)
        return;
    w->sibling_restarts[index] = true;
    link_set_sibling_down(w->links, (uint16_t)index);
    if (index == 0)
        catalog_host_hub_down(w);
}

static const struct child_ops child_ops = {
    .reload = on_reload,
    .drain = on_drain,
    .worker_up = on_worker_up,
    .worker_down = on_worker_down,
};

/* A disk that is being filled has enough to do without a sync for each write that no client waits for. Neither does one
 * wait for a write from another data centre. */
static bool can_wait(struct worker *w, const struct msg_MERGE *m)
{
    enum { FILLING_US = 300000 };

    if (m->flags & (MERGE_SHIPPED | MERGE_RELAYED))
        return true;
    if ((m->flags & MERGE_HANDOFF) != 0)
        w->filled_us = w->engine.now_us;
    return (m->flags & (MERGE_HANDOFF | MERGE_SPARE)) != 0 &&
           w->engine.now_us < w->filled_us + FILLING_US;
}

/* The other worker should not wait for the end of this iteration, if the share is worth a wake-up of its own. */
static void push_large_share(struct worker *w, const struct msg_GET_BATCH *share)
{
    enum { LARGE_SHARE = 32 };

    if (share->count >= LARGE_SHARE)
        link_set_push_mail(w->links);
}

static void on_message(void *arg, uint16_t member, uint16_t worker, const struct msg *m)
{
    struct worker *w = arg;

    if (m->kind == MSG_GET || m->kind == MSG_GET_DONE || m->kind == MSG_PUT ||
        m->kind == MSG_PUT_DONE) {
        coord_receive(w->coord, member, worker, m, w->engine.now_us, w->engine.wall_ms);
    } else if (m->kind == MSG_GET_BATCH && member == w->view.self) {
        read_share_serve(w->clients, worker, &m->u.GET_BATCH);
        push_large_share(w, &m->u.GET_BATCH);
    } else if (m->kind == MSG_GET_BATCH_DONE && member == w->view.self) {
        read_batch_receive(w->clients, &m->u.GET_BATCH_DONE);
    } else if (m->kind == MSG_MERGED && handoff_owns(m->u.MERGED.request)) {
        handoff_host_receive(w, &m->u.MERGED);
    } else if (m->kind == MSG_PUBSUB) {
        worker_pubsub_receive(w, member, worker, &m->u.PUBSUB);
    } else if (!catalog_host_receive(w, member, worker, m) && !ask_receive(w, member, worker, m) &&
               !worker_pause_receive(w, member, worker, m)) {
        store_set_patient(w->store, m->kind == MSG_MERGE && can_wait(w, &m->u.MERGE));
        coord_receive(w->coord, member, worker, m, w->engine.now_us, w->engine.wall_ms);
        store_set_patient(w->store, false);
    }
}

static int on_group(void *arg, uint16_t member, uint16_t worker, struct slice message)
{
    return group_host_receive(arg, member, worker, message);
}

static void on_link_down(void *arg, uint16_t member, uint16_t worker)
{
    struct worker *w = arg;

    coord_link_down(w->coord, member, worker, w->engine.now_us, w->engine.wall_ms);
    handoff_host_link_down(w, member, worker);
    ask_link_down(w, member, worker);
    group_host_link_down(w, member, worker);
    worker_pubsub_link_down(w, member, worker);
    catalog_host_link_down(w);
}

/* Requests have turned to others already, and take its answers if they come. Handoff waits too: the connection
 * still has its objects. */
static void on_link_silent(void *arg, uint16_t member, uint16_t worker)
{
    struct worker *w = arg;

    ask_link_down(w, member, worker);
    catalog_host_link_down(w);
}

static bool engine_is_relaxed(void *arg, const struct slice *key)
{
    const struct conf *c = &((struct worker *)arg)->conf;

    for (const struct conf_prefix *p = c->prefix; p < c->prefix + c->prefix_count; p++)
        if (key != NULL ? slice_has_prefix(*key, slice_str(p->prefix)) : p->relaxed)
            return p->relaxed;
    return c->cluster.relaxed;
}

static int engine_send_batch(void *arg, uint16_t worker, const struct msg *m)
{
    struct worker *w = arg;

    if (m->kind == MSG_GET_BATCH && !link_set_answers(w->links, w->view.self, worker))
        return -ERR_UNAVAILABLE;
    int rc = link_set_send(w->links, w->view.self, worker, m);

    if (rc == 0 && m->kind == MSG_GET_BATCH) {
        worker_seg_count(&w->seg, CTR_gets_forwarded, m->u.GET_BATCH.count);
        push_large_share(w, &m->u.GET_BATCH);
    }
    return rc;
}

static void prefetch(void *arg, const struct slice *keys, uint32_t count)
{
    const struct worker *w = arg;

    store_prefetch(w->store, keys, count);
}

static void prefetch_at(void *arg, const struct position *positions, uint32_t count)
{
    const struct worker *w = arg;

    store_prefetch_at(w->store, positions, count);
}

static bool engine_answers(void *arg, uint16_t member, uint16_t worker)
{
    const struct worker *w = arg;

    return link_set_answers(w->links, member, worker);
}

static bool engine_ended(void *arg, uint16_t member)
{
    const struct worker *w = arg;

    return link_set_ended(w->links, member);
}

static enum sentinel_reach engine_reach(void *arg, uint16_t member, bool probe)
{
    const struct worker *w = arg;

    if (probe)
        link_set_probe(w->links, member);
    if (link_set_lost(w->links, member) || link_set_ended(w->links, member))
        return SENTINEL_DOWN;
    return link_set_just_heard(w->links, member) ? SENTINEL_ACTIVE : SENTINEL_UP;
}

static void engine_answered(void *arg, bool write, uint64_t us)
{
    struct worker *w = arg;

    worker_seg_latency(&w->seg, write ? WORKER_HIST_PUT : WORKER_HIST_GET, us);
}

static bool engine_pressure(void *arg)
{
    struct worker *w = arg;

    return store_pressure(w->store);
}

/* ---- coming up ---- */

static void open_segments(struct worker *w)
{
    const char *dir = w->conf.node.runtime_dir;
    struct node_view *view = calloc(1, sizeof *view);
    int cpu = sched_getcpu();

    if (view == NULL)
        give_up("cannot start", -ERR_NOMEM, NULL);
    int rc = worker_seg_create(&w->seg, dir, w->index, w->workers, w->conf.cluster.partitions,
                               cpu < 0 ? 0 : (uint32_t)cpu, w->child.incarnation);
    if (rc != 0)
        give_up("cannot create shared memory", rc, w->seg.segment.why);
    rc = board_open(&w->board, dir);
    if (rc != 0)
        give_up("cannot map the file " BOARD_NAME, rc, dir);
    copy_throttle_attach(&w->board->copies);
    rc = node_seg_attach(&w->node, dir);
    if (rc == 0)
        rc = node_seg_read(&w->node, view);
    if (rc != 0)
        give_up("cannot read node.seg", rc, w->node.segment.why);
    w->node_id = view->id;
    w->node_started_ms = view->started_ms;
    w->node_is_new = view->is_new;
    free(view);
    repair_seg_attach(&w->repairs, dir); /* likewise */
    ring_seg_attach(&w->ring, dir);      /* gossipd may come later: looked for once a second */
    /* For the clock alone, by which the store is opened. */
    ring_seg_read(&w->ring, &w->view);
    memset(&w->view, 0, sizeof w->view);
    w->ring.seen = 0;
    clock_set_by_ms(&w->clock_seen); /* a jump counts from here */
    for (uint16_t i = 0; i < w->workers; i++)
        if (i != w->index)
            worker_seg_attach(&w->sibling[i], dir, i);
}

/* For how long was this node out of touch when it started? antientropyd notes when it is not. What came since, this
 * worker's end perhaps, while the others may be down, does not count: a replica that is up holds back their horizons. */
static void look_for_absence(struct worker *w)
{
    /* The clock may have been set back since the node started. */
    uint64_t epoch, ms, now_ms = clock_wall_ms();
    uint64_t since_ms = w->node_started_ms < now_ms ? w->node_started_ms : now_ms;

    if (store_touch_load(w->conf.node.data_dir, &epoch, &ms) != 0 || since_ms < ms ||
        since_ms - ms <= w->conf.limits.hint_age_ms)
        return;
    store_set_away(w->store);
    log_notice("this node was offline for %llu s, longer than hint_age: its replicas are stale and "
               "serve no requests until anti-entropy has repaired them",
               (unsigned long long)((since_ms - ms) / 1000));
}

static struct commit_area *map_commit_area(const struct worker *w)
{
    const char *dir = w->conf.node.runtime_dir;
    void *area;
    int rc = segment_map_common(dir, COMMIT_AREA_NAME, commit_area_bytes(w->workers), &area);

    if (rc != 0)
        give_up("cannot map the file " COMMIT_AREA_NAME, rc, dir);
    return area;
}

static void open_store(struct worker *w)
{
    struct store_conf conf;

    fill_store_conf(w, &conf);
    child_status(&w->child, "opening the store");
    reserve_open(w->conf.node.data_dir, w->workers);
    worker_buffers_open(w);
    conf.write_buffer_bytes = w->buffers.shares[BUFFER_VNODES].limit_bytes;
    conf.commit_area = map_commit_area(w);
    int rc = store_open(&w->store, &conf);
    if (rc == -ERR_VERSION)
        child_give_up(&w->child, CONF_EXIT, "this build cannot read the format of the data in %s",
                      w->conf.node.data_dir);
    if (rc != 0)
        give_up("cannot open the store", rc, w->conf.node.data_dir);
    store_keep_expired(w->store, true); /* until the ring view says that the clock is right */
    w->dead_fd = -1;
    look_for_absence(w);
}

static void open_coord(struct worker *w)
{
    struct coord_conf conf;
    struct coord_host host;

    worker_fill_coord_conf(w, &conf);
    coord_host_fill(w, &host);
    host.run_script = group_host_run_script;
    w->coord_memory = aligned_alloc(64, (coord_size(&conf) + 63) & ~(size_t)63);
    if (w->coord_memory == NULL)
        give_up("cannot start", -ERR_NOMEM, NULL);
    w->coord = coord_init(w->coord_memory, &conf, &host, &w->scratch_a, &w->scratch_b, w->index,
                          rand_id());
}

/* A replica that hears of a write which its coordinator then forgets would be made to drop it, and what
 * it superseded, by the coordinator's next write of that key. */
static bool may_leave(void *arg)
{
    struct worker *w = arg;

    return store_kick(w->store);
}

static void open_links(struct worker *w)
{
    struct link_set_conf conf = {
        .self = w->node_id,
        .worker = w->index,
        .workers = w->workers,
        .incarnation = w->child.incarnation,
        .protocol = conf_protocol(&w->conf),
        .idle_ms = w->conf.limits.peer_idle_ms,
        .listen_fd = child_fd(&w->child, "peer"),
        .runtime_dir = w->conf.node.runtime_dir,
        .wake_fd = w->wake_fd,
        .tls = w->peer_tls,
        .seg = &w->seg,
    };
    struct link_set_events events = {.arg = w,
                                     .on_message = on_message,
                                     .on_group = on_group,
                                     .prefetch = prefetch,
                                     .prefetch_at = prefetch_at,
                                     .on_down = on_link_down,
                                     .on_silent = on_link_silent,
                                     .may_leave = may_leave};

    snprintf(conf.cluster, sizeof conf.cluster, "%s", w->conf.cluster.name);
    snprintf(conf.secret, sizeof conf.secret, "%s", w->conf.cluster.secret);
    snprintf(conf.alternate, sizeof conf.alternate, "%s", w->conf.cluster.secret_alternate);
    for (uint16_t i = 0; i < w->workers; i++) {
        char name[CHILD_FD_NAME];

        snprintf(name, sizeof name, "wake%u", i);
        w->wake_fd[i] = child_fd(&w->child, name);
    }
    int rc = link_set_open(&w->links, &conf, &events, w->loop);
    if (rc != 0)
        give_up("cannot set up the links to other workers", rc, NULL);
}

static int engine_admin(void *arg, uint64_t token, struct slice request)
{
    struct worker *w = arg;

    return admin_ask(w->admin, token, request);
}

static int engine_shut_down(void *arg, int socket)
{
    const struct worker *w = arg;

    return channel_send(w->child.channel,
                        &(struct channel_msg){.kind = CONTROL_SHUTDOWN, .socket = socket});
}

static void on_admin_answer(void *arg, uint64_t token, int rc, struct slice answer)
{
    struct worker *w = arg;
    struct coord_reply reply = {.status = rc, .object = answer};

    clients_reply(w->clients, token, &reply);
}

static uint64_t other_workers_output(void *arg)
{
    const struct worker *w = arg;
    uint64_t bytes = 0;

    for (uint16_t i = 0; i < w->workers; i++)
        if (i != w->index && !w->sibling_restarts[i] && segment_mapped(&w->sibling[i].segment))
            bytes += counter_get(&w->sibling[i].body->counters, CTR_clients_reply_memory);
    return bytes;
}

static void open_clients(struct worker *w)
{
    char why[ACL_WHY] = "";

    w->engine.arg = w;
    w->engine.coord = w->coord;
    w->engine.worker = w->index;
    w->engine.counters = &w->seg.body->counters;
    w->engine.replica = worker_info_replica;
    w->engine.send_batch = engine_send_batch;
    w->engine.prefetch_at = prefetch_at;
    w->engine.answers = engine_answers;
    w->engine.ended = engine_ended;
    w->engine.reach = engine_reach;
    w->engine.scan = ask_scan;
    w->engine.count = ask_count;
    w->engine.run = ask_run;
    w->engine.workers = w->workers;
    w->engine.prefetch = prefetch;
    w->engine.pressure = engine_pressure;
    w->engine.answered = engine_answered;
    w->engine.traffic = w->seg.body->traffic;
    w->engine.sum_traffic = worker_info_traffic;
    w->engine.siblings_clients = worker_info_clients;
    w->engine.client_serial = &w->board->client_serial;
    w->engine.slow_serial = &w->board->slow_serial;
    w->engine.first_refusal = worker_info_first_refusal;
    w->engine.show = ask_show;
    w->engine.request_script_control = ask_script_control;
    w->engine.is_relaxed = engine_is_relaxed;
    w->engine.info = worker_info_fill;
    w->engine.publish_clients = worker_info_publish_clients;
    w->engine.readiness = worker_readiness;
    w->engine.admin = engine_admin;
    w->engine.shut_down = engine_shut_down;
    w->engine.config = worker_info_config;
    w->engine.config_set = worker_config_set;
    w->engine.compact = worker_compact;
    w->engine.other_workers_output = other_workers_output;
    w->engine.room_elsewhere = worker_files_room_elsewhere;
    worker_balance_open(w);
    worker_compact_configure(w);
    worker_fill_engine_conf(w);
    int rc = clients_open(&w->clients, w->loop, &w->engine);
    if (rc == 0)
        rc = worker_pause_open(w);
    if (rc == 0)
        rc = sentinel_set_password(w->clients, w->conf.security.sentinel_password);
    if (rc == 0)
        rc = admin_open(&w->admin, w->loop, w->conf.node.runtime_dir, on_admin_answer, w);
    if (rc == 0 && (rc = catalog_host_open(w)) != 0) {
        if (rc == -ERR_VERSION)
            child_give_up(&w->child, CONF_EXIT, CATALOG_FILE_TOO_NEW, w->conf.node.data_dir);
        give_up("cannot load the stored scripts and users", rc, w->conf.node.data_dir);
    }
    int users = rc == 0 ? worker_acl_open(w, why) : 0;
    if (users != 0)
        child_give_up(&w->child, err_is_shortage(users) ? EXIT_START : CONF_EXIT, "%s", why);
    if (rc != 0)
        give_up("cannot serve clients", rc, NULL);
    worker_files_update(w);
}

static void listen_for_clients(struct worker *w)
{
    int rc = 0, local = child_fd(&w->child, "unix");

    static_assert(CLIENTS_LISTENERS >= 4 * CONF_BINDS + 1,
                  "four for each address, and the Unix socket");
    for (unsigned i = 0; rc == 0 && child_fd_at(&w->child, "front", i) >= 0; i++) {
        rc = clients_listen(w->clients, child_fd_at(&w->child, "front", i), CLIENTS_FRONT);
        if (rc == 0)
            rc = clients_listen(w->clients, child_fd_at(&w->child, "client", i), CLIENTS_WORKER);
        if (rc == 0 && child_fd_at(&w->child, "replica", i) >= 0)
            rc = clients_listen(w->clients, child_fd_at(&w->child, "replica", i), CLIENTS_REPLICA);
        if (rc == 0 && child_fd_at(&w->child, "sentinel", i) >= 0)
            rc =
                clients_listen(w->clients, child_fd_at(&w->child, "sentinel", i), CLIENTS_SENTINEL);
    }
    if (rc == 0 && local >= 0)
        rc = clients_listen(w->clients, local, CLIENTS_FRONT);
    if (rc != 0)
        give_up("cannot serve clients", rc, NULL);
    w->listens = true;
}

/* A worker is ready when its loop runs: a node that waits for the other founders must not look like
 * one that hangs. Clients wait until the ring is known, but not for long: then commands on keys are answered with an
 * error that says so. They also wait while the node catches up with the cluster's users. */
static void on_ring_look(void *arg)
{
    struct worker *w = arg;

    if (w->view.epoch == 0) {
        ring_seg_refresh(&w->ring);
        worker_turn_ring(w);
    }
    uint64_t now_us = loop_now_us(w->loop);

    if (w->listen_us == 0 && (w->view.epoch != 0 || now_us > w->started_us + UNHEARD_US))
        w->listen_us = now_us + USERS_US;
    worker_acl_turn(w);
    bool is_late = now_us > w->listen_us;

    /* A single node would hold the clients that it admits before its databases have a leader. */
    if (!w->listens && w->listen_us != 0 && (worker_acl_is_settled(w) || is_late) &&
        child_await_ports(&w->child, is_late || !w->engine.opening || !group_host_is_electing(w)))
        listen_for_clients(w);
    if (w->view.epoch == 0 || !w->listens) {
        loop_arm(w->loop, &w->ring_timer, now_us + RING_LOOK_US, on_ring_look, w);
        return;
    }
    w->serving_us = clock_mono_us();
    worker_info_publish(w); /* before gossipd sees the state */
    worker_seg_set_state(&w->seg, WORKER_SERVING);
    child_status(&w->child, "serving");
}

int main(int argc, char **argv)
{
    struct worker *w = &the_worker;
    char error[CONF_ERROR];

    if (argc == 4 && strcmp(argv[1], "--check-acl") == 0)
        return check_acl_and_exit(argv[2], argv[3]);
    child_start(&w->child, "worker", true, argc, argv);
    if (conf_load(&w->conf, w->child.config, error) != 0)
        give_up("cannot load the configuration", -ERR_INVAL, error);
    log_setup(w->child.process_name, (enum log_level)conf_log_level(&w->conf));
    w->index = (uint16_t)w->child.index;
    w->workers = (uint16_t)w->conf.node.workers;
    w->started_us = clock_mono_us();
    outage_watch(w->conf.node.data_dir);
    if (outage_is_in_progress())
        give_up("cannot start while all reads from the disk fail", -ERR_IO, w->conf.node.data_dir);
    if (w->child.recover)
        return recover_and_exit(w);
    if (w->index >= w->workers)
        give_up("cannot start", -ERR_INVAL, "--index must be less than the number of workers");

    int tls = worker_tls_open(w, error);
    if (tls != 0)
        child_give_up(&w->child, err_is_shortage(tls) ? EXIT_START : CONF_EXIT, "%s", error);
    w->loop = loop_new();
    if (w->loop == NULL)
        give_up("cannot start", -ERR_NOMEM, NULL);
    worker_cpu_open(w);
    open_segments(w);
    open_store(w);
    open_coord(w);
    int rc = worker_cold_open(w);
    if (rc == 0)
        rc = handoff_host_open(w);
    if (rc == 0)
        rc = ask_open(w);
    if (rc != 0)
        give_up("cannot start", rc, NULL);
    rc = worker_turn_start(w); /* before the links: its hook fills what theirs sends */
    if (rc != 0)
        give_up("cannot start", rc, NULL);
    rc = vnode_host_init(w);
    if (rc != 0)
        give_up("cannot start", rc, NULL);
    rc = group_host_open(w);
    if (rc != 0)
        give_up("cannot set up the linearizable databases", rc, NULL);
    open_links(w);
    rc = repair_host_open(&w->repair, w);
    if (rc != 0)
        give_up("cannot create the socket for antientropyd", rc, w->conf.node.runtime_dir);
    open_clients(w);
    worker_pubsub_open(w);
    if ((rc = worker_declared_open(w)) != 0)
        give_up("cannot start", rc, NULL);
    worker_turn_measure(w);
    child_attach(&w->child, w->loop, &child_ops, w);
    child_status(&w->child, "waiting for the ring");
    worker_readiness_await(w);
    on_ring_look(w);
    worker_turn_missed(w);
    child_ready(&w->child);
    worker_cold_run_loop(w);

    worker_declared_close();
    worker_compact_close();
    worker_acl_close(w);
    repair_host_close(w->repair);
    ask_close(w);
    worker_pause_close(w);
    admin_close(w->admin);
    clients_close(w->clients);
    link_set_close(w->links);
    worker_cold_close(w);
    coord_close(w->coord); /* stops the scripts of database 0 */
    group_host_close(w);
    catalog_host_close(w);
    vnode_host_fini(w);
    store_close(w->store);
    copy_throttle_attach(NULL);
    board_close(w->board);
    worker_seg_close(&w->seg);
    log_info("stopped");
    return 0;
}
