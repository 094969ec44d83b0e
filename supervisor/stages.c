/* Start and stop of a node as a whole. Runs in the supervisor; waits only by timers. */
#include "supervisor/stages.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/log.h"
#include "supervisor/node_id.h"
#include "supervisor/process.h"
#include "supervisor/report.h"
#include "supervisor/sd_notify.h"
#include "supervisor/spawn.h"

#include <inttypes.h>
#include <signal.h>

#define LAST_STAGE   3
#define HAND_OVER_US 500000u  /* the front port closes then, even if a worker hangs */
#define INSIST_US    2000000u /* between DRAIN's end and SIGTERM, and from that to SIGKILL */
#define EXIT_US      5000000u /* for killed processes to go, and the supervisor after them */

void stages_start(struct node *n, bool recover)
{
    for (unsigned r = recover ? ROLE_RECOVER : ROLE_RECOVER + 1; r < ROLE_COUNT; r++) {
        const struct role *role = role_at((enum role_number)r);
        uint32_t count = role->per_worker ? n->conf.node.workers : 1;

        if ((role->fds & ROLE_HTTP) && n->listeners.http_addresses == 0)
            continue;
        for (uint32_t i = 0; i < count; i++) {
            ASSERT(n->process_count < NODE_SEG_CHILDREN);
            process_init(&n->processes[n->process_count++], n, role, i);
        }
    }
    if (recover) {
        n->stage = 0;
        log_notice(
            "the number of workers has changed; replaying all journals before the workers start");
        process_start(&n->processes[0]);
    } else {
        n->stage = 1;
        for (uint32_t i = 0; i < n->process_count; i++)
            if (n->processes[i].role->stage == n->stage)
                process_start(&n->processes[i]);
    }
}

/* Workers hear of every worker that comes up; a worker that comes up hears of those that are. */
static void announce(struct process *p)
{
    struct node *n = p->node;
    struct channel_msg up = {
        .kind = CONTROL_WORKER_UP, .index = p->index, .incarnation = p->incarnation};

    for (uint32_t i = 0; i < n->process_count; i++) {
        struct process *other = &n->processes[i];

        if (other == p || other->state != NODE_CHILD_READY)
            continue;
        if (p->role->per_worker)
            process_send(other, &up);
        if (other->role->per_worker) {
            struct channel_msg known = {.kind = CONTROL_WORKER_UP,
                                        .index = other->index,
                                        .incarnation = other->incarnation};

            process_send(p, &known);
        }
    }
}

void stages_process_ready(struct process *p)
{
    announce(p);
    stages_advance(p->node);
}

/* The last stage has had its chance too: the node is up, whole or not. */
static void node_up(struct node *n)
{
    n->phase = NODE_RUNNING;
    report_now(n);
    sd_notify_send("READY=1\nSTATUS=%s", n->status);
    log_notice("node %s is up on %s:%u: %s", n->conf.node.name, n->conf.listen.at[0],
               n->conf.node.port, n->status);
    spawn_release_parent();
    if (n->reload.is_deferred)
        reload_begin(n);
}

/* Open the client ports once every worker can serve, except those that have died. Returns whether they are open. */
static bool admit_clients(struct node *n)
{
    bool any_serves = false;
    char error[CONF_ERROR];

    if (n->listeners.admits_clients)
        return true;
    for (const struct process *p = n->processes; p < n->processes + n->process_count; p++) {
        if (p->role->per_worker && p->state == NODE_CHILD_READY && !p->can_serve)
            return false;
        any_serves |= p->state == NODE_CHILD_READY && p->can_serve;
    }
    if (any_serves && listeners_admit_clients(&n->listeners, error, sizeof error) != 0) {
        log_error("%s", error);
        n->exit_status = 1;
        stages_stop(n);
    }
    return n->listeners.admits_clients;
}

void stages_advance(struct node *n)
{
    while (n->phase == NODE_STARTING && !n->renews_replicas) {
        bool workers_ready = false, admits = n->stage == LAST_STAGE && admit_clients(n);

        for (uint32_t i = 0; i < n->process_count; i++) {
            struct process *p = &n->processes[i];

            if (p->role->stage == n->stage && !p->attempted)
                return;
            workers_ready |= p->role->per_worker && p->state == NODE_CHILD_READY;
        }
        if (n->stage == LAST_STAGE) {
            /* Half a node is worth having, one without any worker is not. */
            if (workers_ready && admits)
                node_up(n);
            return;
        }
        n->stage++;
        for (uint32_t i = 0; i < n->process_count; i++)
            if (n->processes[i].role->stage == n->stage)
                process_start(&n->processes[i]);
    }
}

static void stop_if_empty(struct node *n)
{
    for (uint32_t i = 0; i < n->process_count; i++)
        if (n->processes[i].pid != 0)
            return;
    loop_stop(n->loop);
}

void stages_worker_died(struct process *p)
{
    struct node *n = p->node;
    struct channel_msg down = {.kind = CONTROL_WORKER_DOWN, .index = p->index};

    for (uint32_t i = 0; i < n->process_count; i++) {
        struct process *other = &n->processes[i];

        if (other != p && other->role->per_worker &&
            (other->state == NODE_CHILD_READY || other->state == NODE_CHILD_STOPPING))
            process_send(other, &down);
    }
}

void stages_process_ended(struct process *p, bool ok)
{
    struct node *n = p->node;
    char error[256];

    if (n->phase == NODE_STOPPING) {
        stop_if_empty(n);
        return;
    }
    /* Workers must not start over journals that hold acknowledged writes which they do not see. */
    if (!ok) {
        log_error("recovery failed, stopping: %s", p->last_exit);
        n->exit_status = 1;
        stages_stop(n);
        return;
    }
    if (node_id_write_workers(n->conf.node.data_dir, n->conf.node.workers, error, sizeof error) !=
        0) {
        log_error("%s", error);
        n->exit_status = 1;
        stages_stop(n);
        return;
    }
    p->attempted = true;
    stages_advance(n);
}

static void insist(void *arg)
{
    struct node *n = arg;
    int signal_number = n->stop_step == 0 ? SIGTERM : SIGKILL;

    n->stop_step++;
    for (uint32_t i = 0; i < n->process_count; i++) {
        struct process *p = &n->processes[i];

        if (p->pid == 0)
            continue;
        log_warn("%s (pid %d) has not stopped, sending signal %d", p->name, (int)p->pid,
                 signal_number);
        process_signal(p, signal_number);
    }
    loop_arm(n->loop, &n->stop_timer, loop_now_us(n->loop) + INSIST_US, insist, n);
}

static void close_front(void *arg)
{
    struct node *n = arg;

    listeners_refuse_front(&n->listeners);
}

void stages_handed_over(struct node *n)
{
    if (n->phase == NODE_STOPPING && ++n->handed_over == n->conf.node.workers)
        close_front(n);
}

static void drain_all(struct node *n)
{
    uint64_t drain_us = (uint64_t)n->conf.node.drain_timeout_ms * 1000u;

    n->phase = NODE_STOPPING;
    for (uint32_t i = 0; i < n->process_count; i++)
        process_drain(&n->processes[i]);
    listeners_refuse_clients(&n->listeners);
    loop_arm(n->loop, &n->front_timer, loop_now_us(n->loop) + HAND_OVER_US, close_front, n);
    loop_arm(n->loop, &n->stop_timer, loop_now_us(n->loop) + drain_us + INSIST_US, insist, n);
    stop_if_empty(n);
}

void stages_stop(struct node *n)
{
    if (n->phase == NODE_STOPPING && !n->starts_again) {
        n->stop_step = 1;
        insist(n);
        return;
    }
    /* drain_timeout may be longer than the unit's TimeoutStopSec. systemd never shortens its timeout. */
    sd_notify_send("STOPPING=1\nSTATUS=stopping\nEXTEND_TIMEOUT_USEC=%" PRIu64,
                   (uint64_t)n->conf.node.drain_timeout_ms * 1000u + INSIST_US + INSIST_US +
                       EXIT_US);
    log_notice("stopping");
    n->starts_again = false;
    if (n->phase != NODE_STOPPING)
        drain_all(n);
}

void stages_restart(struct node *n)
{
    ASSERT(n->phase != NODE_STOPPING);
    n->starts_again = true;
    drain_all(n);
}

void stages_reset(struct node *n)
{
    ASSERT(n->phase == NODE_STOPPING && n->starts_again);
    loop_disarm(n->loop, &n->stop_timer);
    loop_disarm(n->loop, &n->front_timer);
    n->phase = NODE_STARTING;
    n->process_count = n->handed_over = n->stop_step = 0;
    n->starts_again = n->renews_replicas = false;
    n->has_run = true;
}
