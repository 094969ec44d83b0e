/* What a worker does in every turn of its loop and every so often: the clock of the engine, the
 * ring view, deadlines of the coordination, the store's completions, draining. Runs in a worker. */
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "core/available/coord/coord_order.h"
#include "core/available/object/mergeable_paged.h"
#include "store/commit/commit_file.h"
#include "workers/available/replica/coord_host.h"
#include "workers/available/replica/handoff_host.h"
#include "workers/available/replica/repair_host.h"
#include "workers/available/replica/restore_marker.h"
#include "workers/catalog/catalog_host.h"
#include "workers/client/route.h"
#include "workers/connection/connection.h"
#include "workers/linearizable/group/group_host.h"
#include "workers/services/sentinel.h"
#include "workers/worker.h"

#include <inttypes.h>
#include <stdlib.h>

#define SLOW_TURN_US   100000u  /* store housekeeping */
#define SLOWER_TURN_US 900000u  /* looking for restarted writers of segments */
#define IDLE_AFTER_US  3000000u /* without a command or a message */
#define STOOD_STILL_US 300000u  /* between two turns: others may have gone on without this worker */
#define ENDED_US       300000u  /* since a node has ended: by then every other has noticed */
#define SPREAD_US      500000u  /* until twice as many know of a verdict (tests/gossip/README.md) */

static void refresh_clock(struct worker *w)
{
    w->engine.now_us = clock_mono_us();
    uint64_t wall_us = clock_wall_us();

    w->engine.wall_ms = wall_us / 1000;
    coord_order_set_clock(w->coord, w->engine.now_us, wall_us);
}

/* ---- what this node may lack ---- */

/* What others write meanwhile comes later, with hints or when the replicas are compared: each with each other once in an
 * interval. */
static void note_lacking(struct worker *w)
{
    if (w->coord != NULL)
        coord_set_stale_until(w->coord,
                              w->engine.now_us + 2000ull * w->conf.limits.repair_interval_ms);
}

void worker_turn_missed(struct worker *w)
{
    worker_seg_count(&w->seg, CTR_out_of_touch, 1);
    atomic_fetch_add(&w->board->out_of_touch, 1);
    note_lacking(w);
}

/* ---- the ring ---- */

static void tell_change(const struct ring_view *old, const struct ring_view *new)
{
    unsigned members = 0;

    if (ring_compare(old, new) == 0)
        return;
    for (uint16_t i = 0; i < new->member_count; i++)
        members += new->members[i].state != MEMBER_LEFT;
    log_info("ring epoch %llu: %u members, %u partitions, N=%u", (unsigned long long)new->epoch,
             members, 1u << new->q_bits, new->n);
}

/* gossipd tells the others what follows from it: so it has to wait for vnodes that are being made. */
static void follow(struct worker *w)
{
    if (!w->vnodes.maker.busy)
        atomic_store_explicit(&w->seg.body->ring_version, w->view.version, memory_order_release);
}

static void worker_turn_made(struct worker *w)
{
    if (w->view.epoch == 0) {
        w->vnodes.made = true;
        worker_turn_ring(w);
    } else {
        vnode_host_open_all(w);
        vnode_host_make(w, &w->view, false); /* the ring may be yet another */
        follow(w);
    }
}

/* gossipd's view, with the splits that this worker has learnt of earlier. Returns false if it is of no use. */
static bool read_view(struct worker *w, struct ring_view *fresh)
{
    int rc = ring_seg_read(&w->ring, fresh);

    if (rc == 0)
        w->users_copy = fresh->users_copy;
    if (rc != 0 || fresh->epoch == 0) {
        if (rc != 0 && rc != -ERR_NOTFOUND)
            log_warn("cannot read the ring from ring.seg: %s", err_text(rc));
        return false;
    }
    if (fresh->self == RING_NO_OWNER)
        return false; /* it has not been joined yet */
    if ((1u << fresh->q_bits) != w->conf.cluster.partitions) {
        log_error("the ring has %u partitions, but the configuration sets partitions = %u: correct "
                  "the configuration and restart the node",
                  1u << fresh->q_bits, w->conf.cluster.partitions);
        return false;
    }
    memcpy(w->published_shards, fresh->shards, sizeof fresh->shards);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (fresh->groups.founding == w->view.groups.founding)
            ring_shards_merge(&fresh->shards[db], w->view.shards[db]);
    return true;
}

static bool has_newer_view(void *arg)
{
    struct worker *w = arg;

    return ring_seg_changed(&w->ring);
}

bool worker_turn_ring(struct worker *w)
{
    static struct ring_view fresh; /* 90 KiB: not for the stack */

    bool first = w->view.epoch == 0, made = w->vnodes.made;

    if (w->links == NULL || (first && w->vnodes.maker.busy))
        return false;
    if (!((made || ring_seg_changed(&w->ring)) && read_view(w, &fresh))) {
        if (!w->shards_raised)
            return false;
        fresh = w->view;
    }
    if (first) {
        ring_index_build(&fresh, fresh.n, &w->ring_index);
        if (vnode_host_make(w, &fresh, true))
            return false;
        w->vnodes.made = false;
    }
    bool other = ring_compare(&w->view, &fresh) != 0 ||
                 memcmp(w->view.phase, fresh.phase, sizeof fresh.phase) != 0;
    bool new_shards =
        w->shards_raised || memcmp(w->view.shards, fresh.shards, sizeof fresh.shards) != 0;
    bool other_sites =
        w->view.remote_datacenters != fresh.remote_datacenters ||
        memcmp(w->view.datacenters, fresh.datacenters, sizeof fresh.datacenters) != 0;
    bool other_places = memcmp(w->view.placement, fresh.placement, sizeof fresh.placement) != 0;

    for (uint16_t i = 0; i < ring_node_count(&fresh); i++)
        other_places |= w->view.members[i].lost != fresh.members[i].lost;
    if (!first && w->view.members[w->view.self].degraded != DEGRADED_NO)
        note_lacking(w); /* other coordinators have not waited for this node */
    tell_change(&w->view, &fresh);
    listing_prepare_view(w->clients, &fresh);
    link_set_prepare_view(w->links, &fresh);
    w->view = fresh;
    w->shards_raised = false;
    if (other || other_sites)
        ring_index_build(&w->view, w->view.n, &w->ring_index);
    w->engine.view = &w->view;
    w->engine.index = &w->ring_index;
    w->engine.protocol = ring_protocol(&w->view);
    if (other || new_shards || other_sites || other_places)
        worker_files_update(w);
    store_set_protocol(w->store, ring_protocol(&w->view));
    clock_trust(w->view.trusted_ms);
    w->engine.wall_ms = clock_wall_ms(); /* the view may have corrected the clock */
    store_set_disk(w->store, w->view.disk);
    store_keep_expired(w->store, w->view.clock_unconfirmed != 0);
    coord_set_view(w->coord, &w->view, &w->ring_index);
    group_host_view(w);
    pubsub_view(w->engine.pubsub, &w->view);
    link_set_set_view(w->links, &w->view);
    listing_update(w->clients);
    clients_set_gates(w->clients, w->view.gates);
    if (other && (first || !vnode_host_make(w, &w->view, false)))
        vnode_host_open_all(w);
    catalog_host_view(w);
    handoff_host_view(w);
    worker_declared_wake();
    if (first)
        worker_pause_start(w);
    worker_seg_count(&w->seg, CTR_ring_changes, 1);
    follow(w);
    return true;
}

/* ---- store and deadlines ---- */

static void tell_durable(struct worker *w)
{
    w->durable = store_durable(w->store);
    coord_durable(w->coord, w->durable, w->engine.now_us);
    repair_host_durable(w->repair, w->durable);
}

/* Writes with DW wait for syncs, also where others do not. */
static void tell_synced(struct worker *w)
{
    uint64_t lsn = coord_awaits_sync(w->coord);

    if (lsn != 0)
        coord_synced(w->coord, store_sync(w->store, lsn), w->engine.now_us);
}

static void collect_store(struct worker *w)
{
    store_turn(w->store, w->engine.now_us, w->engine.wall_ms);
    tell_durable(w);
}

static void on_store(void *arg, uint32_t events)
{
    (void)events;
    collect_store(arg);
}

static void on_coord_deadline(void *arg)
{
    struct worker *w = arg;

    refresh_clock(w);
    w->coord_deadline_us = coord_tick(w->coord, w->engine.now_us, w->engine.wall_ms);
    if (w->coord_deadline_us != UINT64_MAX)
        loop_arm(w->loop, &w->coord_timer, w->coord_deadline_us, on_coord_deadline, w);
}

static void on_slow_turn(void *arg);

/* Housekeeping follows every other iteration within SLOW_TURN_US, so an idle worker's counters are current. */
static void end_idle(struct worker *w)
{
    if (w->idle.just_began) {
        w->idle.just_began = false;
        return;
    }
    w->idle.until_us = 0;
    loop_arm(w->loop, &w->slow_timer, w->slow_turn_us + SLOW_TURN_US, on_slow_turn, w);
}

static bool before_sleep(void *arg)
{
    struct worker *w = arg;

    if (w->coord == NULL)
        return false;
    if (w->idle.until_us != 0)
        end_idle(w);
    worker_turn_ring(w);
    uint64_t deadline = coord_tick(w->coord, w->engine.now_us, w->engine.wall_ms);
    if (deadline != w->coord_deadline_us) {
        w->coord_deadline_us = deadline;
        if (deadline == UINT64_MAX)
            loop_disarm(w->loop, &w->coord_timer);
        else
            loop_arm(w->loop, &w->coord_timer, deadline, on_coord_deadline, w);
    }
    handoff_host_turn(w);
    pubsub_turn(w->engine.pubsub, w->engine.now_us, w->engine.conf.timeout_ms * UINT64_C(1000));
    worker_info_publish_keys(w);
    store_kick(w->store); /* the links' hook comes later: nobody hears of a write before this */
    if (store_durable(w->store) != w->durable)
        tell_durable(w);
    tell_synced(w);
    return false;
}

static bool end_turn(void *arg)
{
    struct worker *w = arg;

    if (w->turn_started_us != 0) {
        uint64_t now = clock_mono_us();
        uint64_t busy = now - w->turn_started_us;

        worker_seg_heartbeat(&w->seg, now);
        worker_seg_count(&w->seg, CTR_loop_turns, 1);
        worker_seg_count(&w->seg, CTR_loop_busy, busy);
        worker_seg_latency(&w->seg, WORKER_HIST_LOOP_TURN, busy);
        if (w->clients != NULL) {
            activity_spike(&w->clients->activity, ACTIVITY_EVENT_LOOP, w->engine.wall_ms, busy);
            counter_set(&w->seg.body->counters, CTR_clients_reply_memory, w->clients->output_bytes);
        }
        w->turn_started_us = 0;
    }
    return w->coord != NULL && coord_has_unsent_reads(w->coord);
}

/* Other nodes may have gone on without this worker, or without a local worker that coordinates its requests. */
static void watch_stalls(struct worker *w, uint64_t ran_us)
{
    uint64_t due_us = w->idle.until_us != 0 ? w->idle.until_us - SLOW_TURN_US : ran_us;

    if (w->engine.now_us > due_us + STOOD_STILL_US)
        worker_turn_missed(w);
    uint64_t missed = atomic_load_explicit(&w->board->out_of_touch, memory_order_relaxed);

    if (missed != w->out_of_touch_seen)
        note_lacking(w);
    w->out_of_touch_seen = missed;
}

static void after_sleep(void *arg)
{
    struct worker *w = arg;
    uint64_t before_us = w->engine.now_us;

    refresh_clock(w);
    watch_stalls(w, before_us);
    w->turn_started_us = w->engine.now_us;
    /* What has come since may be from those who count on it that this node knows of the change. */
    worker_turn_ring(w);
    worker_acl_turn(w);
}

static uint64_t known_after_us(const struct worker *w, uint16_t lost)
{
    uint64_t us = 0;

    if (w->view.members[lost].state <= MEMBER_SUSPECT)
        return ENDED_US;
    for (unsigned members = w->view.member_count; members > 0; members /= 2)
        us += SPREAD_US;
    return us;
}

/* Cluster clients are told of a loss when every node would give them the same map: some libraries drop a node that one
 * map leaves out, and if the next one names it again, they wait for it to come back. A busy node may notice late that
 * another has ended: so they are told once more when gossip is sure. */
static void tell_losses(struct worker *w)
{
    uint64_t now = w->engine.now_us;

    for (uint16_t i = 0; i < w->view.member_count; i++) {
        uint64_t *tell_us = &w->tell_us[i];
        bool sure = w->view.members[i].state > MEMBER_SUSPECT;

        if (i == w->view.self ||
            (!sure && !link_set_ended(w->links, i) && !ring_is_degraded(&w->view, i)))
            *tell_us = 0;
        else if (*tell_us == 0 || (sure && !w->tell_sure[i]))
            *tell_us = now + known_after_us(w, i);
        w->tell_sure[i] = sure;
        if (*tell_us == 0 || now < *tell_us)
            continue;
        *tell_us = UINT64_MAX;
        w->engine.losses++;
    }
}

/* Horizons are wall times (core/available/object/horizon.h): by a clock that was wrong for a while, what is new would count as deleted. */
static void watch_clock(struct worker *w)
{
    int64_t by_ms = clock_set_by_ms(&w->clock_seen);

    if (llabs(by_ms) <= HORIZON_SLACK_MS)
        return;
    log_error("the system clock jumped by %" PRId64
              " s: tombstones are kept until anti-entropy has compared all replicas again",
              by_ms / 1000);
    store_forget_horizons(w->store);
}

/* Other nodes may have gone on while a link was down. */
static void watch_touch(struct worker *w)
{
    struct link_set_stats s;

    if (w->links == NULL) /* the first turn is before they are opened */
        return;
    link_set_stats(w->links, &s);
    if (s.reconnects != w->connects_seen)
        worker_turn_missed(w);
    w->connects_seen = s.reconnects;
}

/* The supervisor announces restarted workers. Checking one a second covers a lost announcement. */
static void refresh_segments(struct worker *w)
{
    static uint16_t sibling;

    if (ring_seg_refresh(&w->ring) == 1)
        worker_turn_ring(w);
    segment_reattach_if_replaced(&w->node.segment);
    repair_seg_refresh(&w->repairs);
    sibling = (uint16_t)((sibling + 1) % w->workers);
    if (sibling != w->index)
        worker_seg_refresh(&w->sibling[sibling]);
}

/* Has the worker had no command and no message for a while? Then their timeouts and retries are over too. */
static bool is_quiet(struct worker *w)
{
    static const enum counter activity[] = {
        CTR_commands,         CTR_mail_frames_sent,     CTR_mail_frames_received,
        CTR_peer_frames_sent, CTR_peer_frames_received, CTR_ring_changes};
    uint64_t sum = 0;

    for (size_t i = 0; i < sizeof activity / sizeof activity[0]; i++)
        sum += counter_get(&w->seg.body->counters, activity[i]);
    if (sum != w->idle.activity)
        w->idle.active_us = w->engine.now_us;
    w->idle.activity = sum;
    return w->engine.now_us >= w->idle.active_us + IDLE_AFTER_US;
}

/* An idle worker's housekeeping follows the supervisor's ping. */
static uint64_t idle_sleep_us(const struct worker *w)
{
    return worker_seg_ping_s(w->workers) * UINT64_C(1000000) + SLOW_TURN_US;
}

/* May housekeeping pause for so long? Not with an open link: the worker has to notice its own stalls then. */
static bool is_idle(struct worker *w)
{
    if (!is_quiet(w) || w->view.epoch == 0 || w->draining ||
        counter_get(&w->seg.body->counters, CTR_peer_links_up) > 0)
        return false;
    for (uint16_t i = 0; i < w->view.member_count; i++)
        if (w->tell_us[i] != 0 && w->tell_us[i] != UINT64_MAX)
            return false;
    return handoff_host_is_idle(w) && store_is_idle(w->store, idle_sleep_us(w));
}

static void on_slow_turn(void *arg)
{
    static uint64_t refreshed_us;
    struct worker *w = arg;

    refresh_clock(w);
    /* A quiet worker has no request. The one that wakes it would not be a fair sample. */
    if (w->engine.now_us < w->idle.active_us + IDLE_AFTER_US &&
        worker_waits_sample(w, SLOW_TURN_US))
        w->idle.active_us = w->engine.now_us;
    watch_clock(w);
    collect_store(w);
    if (vnode_host_retries(w) && !vnode_host_make(w, &w->view, false))
        vnode_host_open_all(w);
    handoff_host_sweep(w);
    repair_host_tick(w->repair);
    tell_losses(w);
    restore_marker_publish(w);
    if (w->clients != NULL)
        listing_update(w->clients);
    watch_touch(w);
    worker_buffers_turn(w);
    bool reads_disk = worker_cold_tick(w);

    worker_info_publish(w);
    worker_cut_off_turn(w);
    group_host_publish(w);
    worker_cpu_turn(w);
    if (w->engine.now_us - refreshed_us >= SLOWER_TURN_US) {
        refreshed_us = w->engine.now_us;
        refresh_segments(w);
        worker_files_update(w);
        commit_file_expire_index(w->engine.now_us);
    }
    bool idle = is_idle(w) && !reads_disk;
    uint64_t next_us = w->engine.now_us + (idle ? idle_sleep_us(w) : SLOW_TURN_US);

    w->slow_turn_us = w->engine.now_us;
    w->idle.just_began = idle;
    w->idle.until_us = idle ? next_us : 0;
    if (idle)
        atomic_store_explicit(&w->seg.body->idle_until_us, next_us, memory_order_relaxed);
    loop_arm(w->loop, &w->slow_timer, next_us, on_slow_turn, w);
}

int worker_turn_start(struct worker *w)
{
    w->engine.has_newer_view = has_newer_view;
    w->on_vnodes_made = worker_turn_made;
    w->on_missed_writes = worker_turn_missed;
    refresh_clock(w);
    int rc = loop_add(w->loop, &w->store_watch, store_event_fd(w->store), EPOLLIN, on_store, w);

    if (rc != 0)
        return rc;
    w->coord_deadline_us = UINT64_MAX;
    w->turn_hook.before_sleep = before_sleep;
    w->turn_hook.awake = after_sleep;
    w->turn_hook.arg = w;
    loop_hook(w->loop, &w->turn_hook);
    on_slow_turn(w);
    return 0;
}

void worker_turn_measure(struct worker *w)
{
    w->end_hook = (struct loop_hook){.before_sleep = end_turn, .arg = w};
    loop_hook(w->loop, &w->end_hook);
}

/* ---- leaving ---- */

#define PARTING_US    500000u /* so long cluster clients are served still, and sent to others */
#define DRAIN_LOOK_US 10000u
#define SIBLINGS_US   100000u  /* siblings, who are leaving as well, may still need this worker */
#define LEAVE_US      2000000u /* so long it waits for others to hear of it; they may be late */

/* Does one of the others still take requests, or wait for a group? It may be late to hear that the node stops. */
static bool siblings_serve(const struct worker *w)
{
    for (uint16_t i = 0; i < w->workers; i++)
        if (i != w->index && !w->sibling_restarts[i] && segment_mapped(&w->sibling[i].segment) &&
            (atomic_load_explicit(&w->sibling[i].body->state, memory_order_relaxed) ==
                 WORKER_SERVING ||
             counter_get(&w->sibling[i].body->counters, CTR_group_pending) > 0))
            return true;
    return false;
}

static void on_drain_look(void *arg)
{
    struct worker *w = arg;
    uint64_t now = loop_now_us(w->loop);
    bool patience = now < w->drain_deadline_us;
    bool wanted =
        now < w->drained_from_us + SIBLINGS_US ||
        (now < w->drained_from_us + LEAVE_US && (!link_set_left(w->links) || siblings_serve(w)));

    bool busy = coord_in_flight(w->coord) > 0 || !clients_drained(w->clients) ||
                !link_set_flushed(w->links) || !group_host_drained(w);

    if (patience && (wanted || busy || !group_set_finish(w->engine.group_set))) {
        loop_arm(w->loop, &w->drain_timer, now + DRAIN_LOOK_US, on_drain_look, w);
        return;
    }
    loop_stop(w->loop);
}

/* What a client has sent when its connection ends is lost, and not every library sends it again.
 * A client that is redirected too early gets this node back in another node's map, and then waits for it (see tell_losses()). */
static void on_parting(void *arg)
{
    struct worker *w = arg;
    uint64_t now = loop_now_us(w->loop), elapsed_us = now - w->parting_from_us;

    w->engine.departed |= w->clients->cluster_clients == 0 || elapsed_us >= w->parting_us ||
                          (elapsed_us >= ENDED_US && link_set_left(w->links));
    if (elapsed_us < 2 * w->parting_us && w->clients->cluster_clients > 0) {
        loop_arm(w->loop, &w->drain_timer, now + DRAIN_LOOK_US, on_parting, w);
        return;
    }
    clients_drain(w->clients);
    w->drained_from_us = now;
    on_drain_look(w);
}

/* Sentinel clients are served until another node is the master. */
static void on_handing_over(void *arg)
{
    struct worker *w = arg;
    uint64_t now = loop_now_us(w->loop);
    bool unfinished = group_host_leads(w) || !sentinel_is_settled(w->clients);

    if (now < w->parting_from_us + w->parting_us && unfinished) {
        loop_arm(w->loop, &w->drain_timer, now + DRAIN_LOOK_US, on_handing_over, w);
        return;
    }
    if (unfinished)
        log_info("stopping before another node has taken over: clients may see a pause, or miss "
                 "+switch-master");
    child_handed_over(&w->child);
    on_parting(w);
}

void worker_turn_drain(struct worker *w)
{
    uint64_t now = loop_now_us(w->loop), patience_us = w->conf.node.drain_timeout_ms * 1000ull;

    if (w->draining)
        return;
    w->draining = w->engine.leaving = true;
    worker_seg_set_state(&w->seg, WORKER_DRAINING);
    link_set_leave(w->links);
    group_host_stop(w);
    w->drain_deadline_us = now + patience_us;
    w->parting_from_us = now;
    w->parting_us = patience_us / 4 < PARTING_US ? patience_us / 4 : PARTING_US;
    on_handing_over(w);
}
