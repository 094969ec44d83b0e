/* Runs a reload through all processes of the node: see reload.h. Runs in the supervisor. */
#include "supervisor/reload.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/log.h"
#include "ipc/accept.h"
#include "supervisor/node.h"
#include "supervisor/reload_socket.h"
#include "supervisor/report.h"
#include "supervisor/runtime_watch.h"
#include "supervisor/sd_notify.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* Workers tend to fail alike, so only the first failure is logged. `p` is NULL for the supervisor. */
static void fail(struct node *n, const struct process *p, const char *why)
{
    struct reload *r = &n->reload;

    if (r->failed)
        return;
    r->failed = true;
    snprintf(r->error, sizeof r->error, "%s%s%s", p != NULL ? p->name : "", p != NULL ? ": " : "",
             why);
    log_error("%s: %s", p != NULL ? "reloaded only in part" : "not reloaded", r->error);
    report_later(n);
}

static void finish_if_answered(struct node *n)
{
    struct reload *r = &n->reload;

    for (uint32_t i = 0; i < n->process_count; i++)
        if (n->processes[i].reloading)
            return;
    if (!r->running)
        return;
    r->running = false;
    if (!r->failed) {
        r->error[0] = 0;
        log_notice("configuration reloaded, %d changes", r->changes);
        counter_add(segment_counters(&n->seg.segment), CTR_reloads, 1);
    }
    /* A caller that has the result must find it in health and in systemd too. */
    report_now(n);
    if (n->phase == NODE_RUNNING)
        sd_notify_send("READY=1\nSTATUS=%s", n->status);
    while (r->caller_count > 0)
        reload_socket_answer(r->callers[--r->caller_count], r->error);
}

/* A process that is starting answers when its event loop runs, which a journal replay can delay for long.
 * Nobody waits for that answer, but a failure in it counts. */
static void send_request(struct process *p)
{
    const struct channel_msg msg = {.kind = CONTROL_RELOAD, .token = p->node->reload.number};

    if (p->channel < 0 || p->role->once)
        return;
    if (channel_send(p->channel, &msg) == 0)
        p->reloading = p->state == NODE_CHILD_READY;
    else
        fail(p->node, p, "it does not respond");
}

void reload_begin(struct node *n)
{
    struct reload *r = &n->reload;
    char error[CONF_ERROR];

    r->is_deferred = runtime_watch_check(n);
    if (r->is_deferred)
        return;
    if (n->phase == NODE_RUNNING)
        sd_notify_send("RELOADING=1\nMONOTONIC_USEC=%" PRIu64, clock_mono_us());
    r->number++;
    r->running = true;
    r->failed = false;
    r->changes = r->adopt(error);
    if (r->changes < 0)
        fail(n, NULL, error);
    for (uint32_t i = 0; i < n->process_count; i++) {
        n->processes[i].reloading = false;
        if (r->changes >= 0)
            send_request(&n->processes[i]);
    }
    finish_if_answered(n);
}

void reload_answered(struct process *p, const struct channel_msg *answer)
{
    if (answer->token != p->node->reload.number)
        return;
    p->reloading = false;
    if (answer->text[0] != 0)
        fail(p->node, p, answer->text);
    finish_if_answered(p->node);
}

void reload_process_died(struct process *p)
{
    if (!p->reloading)
        return;
    p->reloading = false;
    fail(p->node, p, "it exited before it confirmed the reload");
    finish_if_answered(p->node);
}

static void on_caller(void *arg, uint32_t events)
{
    struct node *n = arg;
    struct reload *r = &n->reload;
    int fd = accept_next(n->loop, &r->listener, NULL);

    (void)events;
    if (fd < 0)
        return;
    if (!reload_socket_may_request(fd)) {
        reload_socket_answer(fd, "permission denied: run this as root or as the node's user");
    } else if (n->phase == NODE_STOPPING && !n->starts_again) {
        reload_socket_answer(fd, "the node is shutting down");
    } else if (r->caller_count == RELOAD_CALLERS) {
        reload_socket_answer(fd, "too many reloads are waiting: try again");
    } else {
        r->callers[r->caller_count++] = fd;
        reload_begin(n);
    }
}

void reload_open(struct node *n, reload_adopt_fn *adopt)
{
    int fd = reload_socket_listen();

    n->reload.adopt = adopt;
    if (fd < 0) {
        log_warn("cannot listen for clockwised --reload: %s. Use SIGHUP instead", strerror(errno));
        return;
    }
    int rc = loop_add(n->loop, &n->reload.listener, fd, EPOLLIN, on_caller, n);
    ASSERT(rc == 0);
}
