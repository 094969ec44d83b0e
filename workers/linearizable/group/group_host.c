/* The host of a worker's group set. Runs in a worker, and blocks only when it closes.
 *
 * The set runs once in each iteration of the event loop: after all sockets, timers and client commands,
 * and before the links write. So everything that has arrived shares one log entry and one round of
 * messages, and those messages leave before the worker sleeps. */
#include "workers/linearizable/group/group_host.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/rand.h"
#include "core/available/large/large.h"
#include "core/available/update/update.h"
#include "core/linearizable/data/data_txn.h"
#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/linearizable/group/group_era.h"
#include "core/linearizable/group/group_name.h"
#include "ipc/recover_request.h"
#include "store/fs/boot.h"
#include "store/group/group_store.h"
#include "store/lmdb/read_pool.h"
#include "store/lmdb/residency.h"
#include "workers/linearizable/database/database.h"
#include "workers/linearizable/group/group_report.h"
#include "workers/script/script_runner.h"
#include "workers/services/tracking.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

#define HAND_OVER_US    1000000u   /* the other voters may be down, or stopping too */
#define COORDINATOR_MIN (8u << 20) /* so that hundreds of small transactions run at once */
#define BUDGET_MIN      (4u << 20) /* so that one database can fill its window of entries in flight */

/* The scripts of shards run so long at a time, or so many times as long as the rest of the iteration took. */
#define SLICE_US     250
#define SLICE_FACTOR 4

/* The busy script runners of the available database. Long scripts take at most 8 (core/available/large), so that short ones find one. */
#define UPDATE_RUNNERS 12

/* A read that finds the read pool full is repeated after this time. */
#define FULL_POOL_US 5000

/* A leader outlasts its own long request, and its followers' work on the resulting entry. */
#define QUORUM_ELECTIONS 5

#define RANDOM_WORDS 32

/* The pool has as many runners as requests have ever been unfinished at once. Each has two stacks and a thread. */
struct pooled_runner {
    struct pooled_runner *next;
    struct script_runner *runner;
    struct group_id group; /* that uses it, or has used it last */
    uint32_t database;     /* of that request; a request across shards has no real group */
    const struct update_script *update; /* that it runs for the available database, or NULL */
};

struct group_host {
    struct worker *w;
    struct group_set *set;
    struct group_store *store;

    struct loop_hook hook;
    struct loop_timer timer;
    struct loop_watch store_watch, recovery_watch, script_watch;
    int recovery_fd;
    int script_fd;   /* the scripts' threads write it */
    uint64_t due_ms; /* what the timer is armed for */
    bool is_busy;    /* the last turn has left work */
    bool has_turned; /* in after_tasks() */
    uint64_t hand_over_until_us;
    uint64_t yield_us; /* the end of this iteration's time slice for the scripts of shards */

    struct buf unfetched; /* the tokens of the fetches that have found the read pool full */
    struct loop_timer unfetched_timer;

    uint64_t random[RANDOM_WORDS];
    uint32_t random_left;
    struct log_limit garbage_log;
    struct group_report report;
    struct pooled_runner *runners;
};

/* The set's callbacks. */

static void send_message(void *context, uint16_t member, uint16_t worker, struct slice message)
{
    struct worker *w = ((struct group_host *)context)->w;
    const struct msg m = {.kind = MSG_GROUP, .u.GROUP = {.message = message}};

    ASSERT(message.len <= LIMIT_GROUP_MESSAGE);
    if (link_set_send(w->links, member, worker, &m) == 0)
        worker_seg_count(&w->seg, CTR_group_messages_sent, 1);
    else
        worker_seg_count(&w->seg, CTR_group_messages_dropped, 1);
}

static bool is_connected(void *context, uint16_t member, uint16_t worker)
{
    return link_set_connected(((struct group_host *)context)->w->links, member, worker);
}

static size_t backlog(void *context, uint16_t member, uint16_t worker)
{
    return link_set_group_backlog(((struct group_host *)context)->w->links, member, worker);
}

static void reply_to_client(void *context, uint64_t token, int status, struct slice reply)
{
    struct worker *w = ((struct group_host *)context)->w;

    if (status == -ERR_UNKNOWN)
        worker_seg_count(&w->seg, CTR_group_unknown, 1);
    else if (status == -ERR_UNAVAILABLE)
        worker_seg_count(&w->seg, CTR_group_unavailable, 1);
    else if (status < 0)
        worker_seg_count(&w->seg, CTR_group_refused, 1);
    clients_group_reply(w->clients, token, status, reply);
}

static void large_reply_to_client(void *context, uint64_t token, struct buf *reply)
{
    clients_group_large_reply(((struct group_host *)context)->w->clients, token, reply);
}

static int open_replica(void *context, struct group_id group, uint64_t founding, bool create)
{
    struct group_host *h = context;

    group_report_changed(&h->report, group);
    return group_store_open_replica(h->store, group, founding, create);
}

static void close_replica(void *context, struct group_id group, enum group_close how)
{
    struct group_host *h = context;

    group_report_changed(&h->report, group);
    group_store_close_replica(h->store, group, how);
}

static uint64_t random_bits(void *context)
{
    struct group_host *h = context;

    if (h->random_left == 0) {
        rand_bytes(h->random, sizeof h->random);
        h->random_left = RANDOM_WORDS;
    }
    return h->random[--h->random_left];
}

/* The replies that follow, and the commands that they let run, must see the map by which the set routes. So the numbers rise at
 * once. All that follows from them waits for worker_turn_ring(). */
static void raise_view(struct group_host *h, uint32_t database)
{
    h->w->shards_raised |=
        ring_shards_merge(&h->w->view.shards[database], group_set_shards(h->set, database));
}

static void count_follower_read(struct worker *w)
{
    worker_seg_count(&w->seg, CTR_group_follower_reads, 1);
    worker_seg_count(&w->seg, CTR_linearizable_requests, 1);
}

static void note_event(void *context, struct group_id group, enum group_event event)
{
    struct group_host *h = context;

    /* These come with requests, and change no replica's status. */
    if (event == GROUP_EVENT_CROSSES) {
        worker_seg_count(&h->w->seg, CTR_group_cross_shard, 1);
        traffic_cross(&h->w->engine.traffic[group_database(group)]);
    } else if (event == GROUP_EVENT_RESTARTS) {
        worker_seg_count(&h->w->seg, CTR_group_cross_shard_restarts, 1);
    } else if (event == GROUP_EVENT_LOCKED) {
        worker_seg_count(&h->w->seg, CTR_group_lock_waits, 1);
    } else if (event == GROUP_EVENT_REPLICA_READ) {
        count_follower_read(h->w);
    } else if (event == GROUP_EVENT_READ_PASSED) {
        worker_seg_count(&h->w->seg, CTR_group_follower_reads_passed, 1);
    } else if (event == GROUP_EVENT_SPLIT) {
        raise_view(h, group_database(group));
    } else {
        group_report_event(&h->report, group, event);
    }
}

static void count_expired(void *context, uint64_t keys, uint64_t fields)
{
    struct group_host *h = context;

    h->w->expired_keys += keys;
    worker_seg_count(&h->w->seg, CTR_group_expired_fields, fields);
}

static uint64_t now_ms(void *context)
{
    (void)context;
    return clock_mono_us() / 1000;
}

/* While this worker executes, it passes on no request or reply of its clients, and the other shards' workers run dry. */
static bool should_yield(void *context, struct group_id group)
{
    const struct group_host *h = context;

    return h->w->workers > 1 && group_shards(&h->w->view, group_database(group)) > 1 &&
           clock_mono_us() >= h->yield_us;
}

static struct group_load measure_load(void *context)
{
    const struct worker *w = ((struct group_host *)context)->w;
    uint64_t others_us = 0;

    for (uint16_t i = 0; i < w->workers; i++)
        if (i != w->index && segment_mapped(&w->sibling[i].segment))
            others_us += counter_get(&w->sibling[i].body->counters, CTR_loop_busy);
    return (struct group_load){counter_get(&w->seg.body->counters, CTR_loop_busy) / 1000,
                               w->workers > 1 ? others_us / 1000 / (w->workers - 1) : 0};
}

static void flush_local(void *context)
{
    link_set_push_mail(((struct group_host *)context)->w->links);
}

static void flush_messages(void *context)
{
    link_set_write_groups(((struct group_host *)context)->w->links);
}

/* NULL if another group has taken the group's runner, or if it has had none. */
static struct pooled_runner *find_runner(const struct group_host *h, struct group_id group)
{
    struct pooled_runner *p = h->runners;

    while (p != NULL && p->group.number != group.number)
        p = p->next;
    return p;
}

/* For a group whose request is unfinished. */
static struct script_runner *runner_of(const struct group_host *h, struct group_id group)
{
    const struct pooled_runner *p = find_runner(h, group);

    ASSERT(p != NULL);
    return p->runner;
}

/* A group never waits for a thread that still works for another group. NULL without memory. */
static struct pooled_runner *take_runner(struct group_host *h, struct group_id group)
{
    struct pooled_runner *p = h->runners;

    while (p != NULL && !script_runner_is_idle(p->runner))
        p = p->next;
    if (p == NULL) {
        if ((p = calloc(1, sizeof *p)) == NULL ||
            (p->runner = script_runner_new(&h->w->engine, h->script_fd)) == NULL) {
            free(p);
            return NULL;
        }
        p->next = h->runners;
        h->runners = p;
    }
    p->group = group;
    return p;
}

static int start_script(void *context, struct group_id group, const struct data_keyspace *keyspace,
                        struct buf *effects, struct slice request, uint32_t flags,
                        struct resp_out *reply)
{
    struct pooled_runner *p = find_runner(context, group);

    if (p == NULL && (p = take_runner(context, group)) == NULL) {
        resp_error(reply, "OOM the server is out of memory; nothing was changed");
        return -ERR_NOMEM;
    }
    p->database = keyspace->database;
    return script_runner_start(p->runner, keyspace, effects, request, flags, reply);
}

/* An available database 0 has no group, so its number is free to mark these runners. */
static uint32_t count_update_runners(const struct group_host *h)
{
    uint32_t busy = 0;

    for (const struct pooled_runner *p = h->runners; p != NULL; p = p->next)
        busy += p->group.number == group_of(0).number && !script_runner_is_idle(p->runner);
    return busy;
}

bool group_host_run_script(void *worker, struct update_script *script)
{
    struct group_host *h = ((struct worker *)worker)->groups;

    if (count_update_runners(h) >= UPDATE_RUNNERS)
        return false;
    struct pooled_runner *p = take_runner(h, group_of(0));

    if (p == NULL) {
        data_txn_fail(script->txn, -ERR_NOMEM);
        return true;
    }
    p->database = 0;
    p->update = script;
    script_runner_run_update(p->runner, script);
    p->update = NULL;
    return true;
}

/* A short script across shards is suspended too, while it waits for rows, and so may be one of the available database.
 * They are not what SCRIPT KILL means. */
bool group_host_control_script(struct worker *w, uint32_t database,
                               enum engine_script_action action, struct buf *function)
{
    bool stopped = false;

    for (const struct pooled_runner *p = w->groups->runners; p != NULL; p = p->next) {
        if (p->database != database || ((p->group.number >= GROUP_NUMBERS || p->update != NULL) &&
                                        !script_runner_is_long(p->runner)))
            continue;
        if (action == ENGINE_SHOW_FUNCTION && script_runner_describe_function(p->runner, function))
            return true;
        if (action >= ENGINE_SHOW_FUNCTION ||
            !script_runner_kill(p->runner, action == ENGINE_KILL_FUNCTION))
            continue;
        log_warn("database %u: %s KILL has stopped a script", database,
                 action == ENGINE_KILL_FUNCTION ? "FUNCTION" : "SCRIPT");
        stopped = true;
    }
    return stopped;
}

static int resume_script(void *context, struct group_id group, bool cancel)
{
    return script_runner_resume(runner_of(context, group), cancel);
}

static int pause_script(void *context, struct group_id group)
{
    return script_runner_pause(runner_of(context, group));
}

static int suspend_script(void *context, struct group_id group)
{
    return script_runner_suspend(runner_of(context, group));
}

static uint64_t resume_script_ms(void *context, struct group_id group)
{
    return script_runner_due_ms(runner_of(context, group));
}

static size_t script_bytes(void *context, struct group_id group)
{
    return script_runner_bytes(runner_of(context, group));
}

static void defer_reads(void *context, bool first, uint32_t ahead)
{
    (void)context;
    if (first)
        residency_forget_misses();
    residency_defer(ahead);
}

static void block_reads(void *context)
{
    (void)context;
    residency_block();
}

static void on_fetched(void *arg, uint64_t token)
{
    group_dispatch_fetched(((struct group_host *)arg)->set, token);
}

static void end_unfetched(void *arg)
{
    struct group_host *h = arg;

    for (size_t at = 0; at < buf_len(&h->unfetched); at += sizeof(uint64_t))
        on_fetched(h, load_le64(buf_head(&h->unfetched) + at));
    buf_free(&h->unfetched);
}

static int await_pool(struct group_host *h, uint64_t token)
{
    uint8_t bytes[sizeof token];

    store_le64(bytes, token);
    if (buf_len(&h->unfetched) == 0)
        loop_arm(h->w->loop, &h->unfetched_timer, clock_mono_us() + FULL_POOL_US, end_unfetched, h);
    return buf_append(&h->unfetched, bytes, sizeof bytes) == 0 ? GROUP_POOL_FULL : -ERR_BUSY;
}

static int fetch_pages(void *context, uint64_t token, bool optional)
{
    struct group_host *h = context;
    struct read_pool_stats pool;

    worker_seg_count(&h->w->seg, CTR_cold_requests, 1);
    read_pool_stats(h->w->read_pool, &pool);
    if (optional && pool.pending > LIMIT_COLD_QUEUE / 2)
        return -ERR_BUSY;
    /* No page is missing while the store loads a segment of the change stream from its log. */
    return residency_thread.miss_count > 0 &&
                   read_pool_fetch(h->w->read_pool, on_fetched, h, token) == 0
               ? 0
               : await_pool(h, token);
}

static bool wants_messages(void *context, uint8_t kind)
{
    return pubsub_wants(((struct group_host *)context)->w->engine.pubsub, kind);
}

static void emit_message(void *context, uint32_t database, uint8_t kind, uint8_t channels,
                         struct slice subject, struct slice body)
{
    pubsub_emit(((struct group_host *)context)->w->engine.pubsub, database, kind, channels, subject,
                body);
}

static void track_key(void *context, struct group_id group, enum data_access kind, uint64_t token,
                      struct slice key)
{
    tracking_on_access(((struct group_host *)context)->w->clients, group_database(group), kind,
                       token, key);
}

/* The event loop. */

/* A copy of a single node has a new node ID, so its groups list the original as their only member. A replica that has
 * lost entries has another voter ID too, and waits for the operator, unless durability everysec allows the loss. */
static void recover_copy(struct group_host *h, struct group_id group, bool lost_power)
{
    enum { LAST_ERA_FOR_COPIES = 48 }; /* the others remain for restores and forced recoveries */
    struct group_status s;

    if (ring_node_count(&h->w->view) != 1)
        return;
    group_dispatch_status(h->set, group, &s);
    if (s.member_count != 1 || (s.members[0].voter != s.voter && !lost_power) ||
        node_id_equal(&s.members[0].node, &h->w->node_id))
        return;
    bool steps = s.era >= LAST_ERA_FOR_COPIES &&
                 group_era_may_step(&h->w->view, group, s.member_count, lost_power);
    int rc = group_set_force_recover(h->set, group, s.era + !steps);

    if (rc != 0)
        log_error("%s: the copy cannot start an era: %s", group_name(group).text, err_text(rc));
}

static void on_store(void *arg, uint32_t events)
{
    struct group_host *h = arg;
    struct group_store_event e;

    (void)events;
    while (group_store_next(h->store, &e)) {
        if (e.kind == GROUP_STORE_NEWS) {
            group_dispatch_wake(h->set, e.group);
            group_report_active(&h->report, e.group);
            continue;
        }
        group_report_changed(&h->report, e.group);
        if (e.kind == GROUP_STORE_CLOSED) {
            group_set_closed(h->set, e.group);
            continue;
        }
        if (e.status != 0 && e.status != -ERR_NOTFOUND)
            worker_seg_count(&h->w->seg, CTR_group_open_failures, 1);
        group_set_opened(h->set, e.group, e.status, e.disk);
        recover_copy(h, e.group, e.status == 0 && e.disk->lost_power);
    }
}

static void on_recovery(void *arg, uint32_t events)
{
    struct group_host *h = arg;
    struct control_FORCE_RECOVER recovery;

    (void)events;
    if (!recover_request_receive(h->recovery_fd, &recovery))
        return;
    if (recovery.group == RECOVER_CATALOG) {
        h->w->on_catalog_recovery(h->w, recovery.era);
        return;
    }
    struct group_id group = group_id(recovery.group);
    uint32_t era = raft_rank_number(recovery.era);
    struct group_status status;

    group_dispatch_status(h->set, group, &status);
    /* gossipd repeats a request until it sees the result, so one that overtakes its view can be dropped. */
    if (raft_rank(status.shards.failover, status.era) == recovery.era ||
        raft_rank_failover(recovery.era) != h->w->view.shards[group_database(group)].failover)
        return;
    int rc = group_set_force_recover(h->set, group, era);

    if (rc == 0)
        log_warn("%s: force-recover starts era %u from this node's replica; writes that "
                 "only other members had are lost",
                 group_name(group).text, era);
    else
        log_error("%s: force-recover cannot start era %u from this node's replica: %s",
                  group_name(group).text, era, err_text(rc));
    group_report_changed(&h->report, group);
}

static void on_script(void *arg, uint32_t events)
{
    struct group_host *h = arg;
    eventfd_t count;

    (void)events;
    if (eventfd_read(h->script_fd, &count) != 0)
        return;
    for (const struct pooled_runner *p = h->runners; p != NULL; p = p->next) {
        if (p->update == NULL) {
            group_dispatch_wake(h->set, p->group);
            continue;
        }
        struct position pos = position_of(p->update->key);

        large_wake(coord_large(h->w->coord), &pos);
    }
}

/* The timer only ends the sleep. */
static void on_timer(void *arg)
{
    ((struct group_host *)arg)->due_ms = UINT64_MAX;
}

static void wake_at(struct group_host *h, uint64_t due_ms)
{
    if (due_ms >= h->due_ms) /* waking early is cheaper than moving the timer for every request */
        return;
    h->due_ms = due_ms;
    loop_arm(h->w->loop, &h->timer, due_ms * 1000, on_timer, h);
}

static void begin_slice(struct group_host *h)
{
    uint64_t now_us = clock_mono_us(), slice_us = SLICE_FACTOR * (now_us - h->w->engine.now_us);

    h->yield_us = now_us + (slice_us > SLICE_US ? slice_us : SLICE_US);
}

/* Returns true if work remains. */
static bool take_turn(struct group_host *h)
{
    uint64_t now_us = h->w->engine.now_us;

    if (h->w->engine.view == NULL)
        return false;
    /* A timer may have advanced the clock. No reply may seem older than its connection (group_reader_open()). */
    group_set_clock(h->set, now_us / 1000, h->w->engine.wall_ms);
    if (h->w->workers > 1)
        begin_slice(h);
    /* Read before the replies are out: a client may have more commands that wait for them. */
    counter_set(&h->w->seg.body->counters, CTR_group_pending, group_dispatch_pending(h->set));

    uint64_t due_ms = group_dispatch_turn(h->set);

    group_store_submit(h->store);
    if (group_schedule_earliest(&h->report.rows.schedule) == 0)
        group_report_flush(&h->report);
    if (due_ms <= now_us / 1000 || h->w->shards_raised)
        return true;
    wake_at(h, due_ms);
    return false;
}

/* New work gets its turn at once, so that its replies leave without another iteration of the loop. */
static void after_tasks(void *arg)
{
    struct group_host *h = arg;

    h->has_turned = !h->is_busy && group_dispatch_is_due(h->set);
    if (!h->has_turned)
        return;
    store_kick(h->w->store); /* the turn may send the mail of database 0 too */
    h->is_busy = take_turn(h);
}

/* Long work gets one slice in each iteration. */
static bool before_sleep(void *arg)
{
    struct group_host *h = arg;

    if (!h->has_turned || !h->is_busy)
        h->is_busy = take_turn(h);
    return h->is_busy;
}

static void after_sleep(void *arg)
{
    struct group_host *h = arg;

    group_set_clock(h->set, h->w->engine.now_us / 1000, h->w->engine.wall_ms);
}

/* One worker's part of a budget of the node. At most one worker for each group has replicas. */
static uint64_t share_of(const struct worker *w, uint64_t bytes)
{
    uint32_t groups = 0;

    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        groups += group_shards(&w->view, database);
    return bytes / (w->workers < groups ? w->workers : groups);
}

static uint64_t set_budget(const struct worker *w)
{
    uint64_t budget = share_of(w, w->conf.storage.write_buffer_total_bytes / 8);

    return budget > BUDGET_MIN ? budget : BUDGET_MIN;
}

/* Every worker coordinates its own clients' requests across shards. */
static uint64_t coordinator_budget(const struct worker *w)
{
    uint64_t budget = w->conf.storage.write_buffer_total_bytes / 4 / w->workers;

    return budget > COORDINATOR_MIN ? budget : COORDINATOR_MIN;
}

/* The limits follow those of database 0, so they shrink with them on a small machine. */
static int open_store(struct group_host *h)
{
    const struct conf *c = &h->w->conf;
    char kernel[BOOT_ID], boot[BOOT_ID];

    boot_read_id(kernel);
    boot_add_mount(c->node.data_dir, kernel, boot);
    const struct group_store_conf conf = {
        .data_dir = c->node.data_dir,
        .runtime_dir = c->node.runtime_dir,
        .memory_bytes = h->w->buffers.shares[BUFFER_GROUPS].limit_bytes,
        .no_compression = !c->storage.compression,
        .commit_area = store_commit_area(h->w->store),
        .worker = h->w->index,
        .workers = h->w->workers,
        .boot = boot[0] != 0 ? hash64(boot, strlen(boot)) : 0,
        .flush_age_ms = c->storage.flush_age_ms * 6,
        .segment_bytes = c->storage.segment_size_bytes / 4,
        .keep_log_bytes = c->storage.segment_size_bytes * 16,
    };
    int rc = group_store_open(&h->store, &conf);

    if (rc != 0)
        return rc;
    return loop_add(h->w->loop, &h->store_watch, group_store_event_fd(h->store), EPOLLIN, on_store,
                    h);
}

static int open_set(struct group_host *h)
{
    const struct worker *w = h->w;
    const struct group_set_options options = {
        .worker = w->index,
        .election_ms = w->conf.cluster.election_timeout_ms,
        .grace_ms = w->conf.cluster.election_grace_ms,
        .quorum_ms = QUORUM_ELECTIONS * w->conf.cluster.election_timeout_ms +
                     w->conf.cluster.election_grace_ms,
        .timeout_ms = w->conf.cluster.request_timeout_ms,
        .busy_ms = w->conf.limits.busy_leader_after_ms,
        .throttle_floor = w->conf.storage.throttle_floor,
        .tracks_loss = true,
        .budget_bytes = set_budget(w),
        .coordinator_bytes = coordinator_budget(w),
        .settings = &w->engine.conf.data,
    };
    const struct group_set_host host = {
        .context = h,
        .send = send_message,
        .reply = reply_to_client,
        .large_reply = large_reply_to_client,
        .open = open_replica,
        .close = close_replica,
        .random_bits = random_bits,
        .event = note_event,
        .expired = count_expired,
        .now_ms = now_ms,
        .flush = flush_messages,
        .flush_local = flush_local,
        .execution_ns = script_runner_execution_ns,
        .load = measure_load,
        .should_yield = should_yield,
        .connected = is_connected,
        .backlog = backlog,
        .script = start_script,
        .resume = resume_script,
        .pause = pause_script,
        .suspend = suspend_script,
        .resume_ms = resume_script_ms,
        .script_bytes = script_bytes,
        .defer = defer_reads,
        .block = block_reads,
        .fetch = fetch_pages,
        .wants = wants_messages,
        .emit = emit_message,
        .track = track_key,
    };

    return group_dispatch_open(&h->set, &options, &host, w->engine.now_us / 1000);
}

static int listen_for_recoveries(struct group_host *h)
{
    h->recovery_fd = recover_request_listen(h->w->conf.node.runtime_dir, h->w->index);
    if (h->recovery_fd < 0)
        return h->recovery_fd;
    return loop_add(h->w->loop, &h->recovery_watch, h->recovery_fd, EPOLLIN, on_recovery, h);
}

static int listen_for_scripts(struct group_host *h)
{
    h->script_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
    if (h->script_fd < 0)
        return err_from_errno(errno);
    return loop_add(h->w->loop, &h->script_watch, h->script_fd, EPOLLIN, on_script, h);
}

int group_host_open(struct worker *w)
{
    struct group_host *h = calloc(1, sizeof *h);

    if (h == NULL)
        return -ERR_NOMEM;
    w->groups = h;
    h->w = w;
    h->recovery_fd = h->script_fd = -1;
    h->due_ms = UINT64_MAX;
    int rc = open_store(h);

    if (rc == 0)
        rc = open_set(h);
    if (rc == 0)
        rc = listen_for_recoveries(h);
    if (rc == 0)
        rc = listen_for_scripts(h);
    if (rc != 0) {
        group_host_close(w);
        return rc;
    }
    h->report.set = h->set;
    h->report.store = h->store;
    h->report.worker = w;
    h->hook = (struct loop_hook){
        .before_sleep = before_sleep, .awake = after_sleep, .after_tasks = after_tasks, .arg = h};
    loop_hook(w->loop, &h->hook);
    after_sleep(h);
    w->engine.group_set = h->set;
    return 0;
}

void group_host_close(struct worker *w)
{
    struct group_host *h = w->groups;

    loop_disarm(w->loop, &h->timer);
    loop_disarm(w->loop, &h->unfetched_timer);
    buf_free(&h->unfetched);
    loop_remove(w->loop, &h->store_watch);
    loop_remove(w->loop, &h->recovery_watch);
    loop_remove(w->loop, &h->script_watch);
    if (h->recovery_fd >= 0)
        close(h->recovery_fd);
    if (h->set != NULL)
        group_dispatch_close(h->set);
    for (struct pooled_runner *p; (p = h->runners) != NULL; free(p)) {
        h->runners = p->next;
        script_runner_free(p->runner);
    }
    group_table_free(&h->report.rows);
    if (h->script_fd >= 0)
        close(h->script_fd);
    group_store_close(h->store);
    free(h);
    w->groups = NULL;
}

struct group_store *group_host_store(const struct worker *w)
{
    return w->groups->store;
}

void group_host_view(struct worker *w)
{
    struct group_host *h = w->groups;

    group_host_publish(w);
    group_report_view(&h->report);
    group_store_set_shards(h->store, w->view.shards);
    group_store_set_protocol(h->store, ring_protocol(&w->view));
    group_set_budget(h->set, set_budget(w));
    group_set_view(h->set, &w->view, &w->ring_index);
}

void group_host_publish(struct worker *w)
{
    if (w->groups == NULL)
        return;
    group_store_set_vnodes_full(w->groups->store, !store_has_room(w->store));
    group_report_tick(&w->groups->report);
}

void group_host_reload(struct worker *w)
{
    group_set_timeout(w->groups->set, w->conf.cluster.request_timeout_ms);
    group_set_throttle_floor(w->groups->set, w->conf.storage.throttle_floor);
}

int group_host_receive(struct worker *w, uint16_t member, uint16_t worker, struct slice message)
{
    int rc = group_dispatch_receive(w->groups->set, member, worker, message);

    if (rc == -ERR_FORMAT)
        log_limited(&w->groups->garbage_log, LOG_WARN,
                    "worker %u of %s sent a malformed message for a linearizable database", worker,
                    w->view.members[member].name);
    return rc;
}

void group_host_link_down(struct worker *w, uint16_t member, uint16_t worker)
{
    if (member < ring_node_count(&w->view))
        group_dispatch_link_down(w->groups->set, member, worker);
}

void group_host_stop(struct worker *w)
{
    w->groups->hand_over_until_us = loop_now_us(w->loop) + HAND_OVER_US;
    group_set_stopping(w->groups->set, true);
}

bool group_host_leads(const struct worker *w)
{
    return group_set_leads_others(w->groups->set);
}

bool group_host_is_electing(const struct worker *w)
{
    struct group_status s;

    GROUP_FOR_ANNOUNCED (group, &w->view) {
        group_dispatch_status(w->groups->set, group, &s);
        if (s.state == GROUP_OPENING || (s.member_count > 0 && !s.serving))
            return true;
    }
    return false;
}

bool group_host_drained(const struct worker *w)
{
    const struct group_host *h = w->groups;

    return group_dispatch_pending(h->set) == 0 &&
           (loop_now_us(w->loop) >= h->hand_over_until_us || !group_set_leads_others(h->set));
}
