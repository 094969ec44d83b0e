/* clockwise lock: runs a command while it holds a lock. This file talks to the cluster, and may block.
 * The guard (guard.h) keeps the deadlines.
 *
 *   renewal sent    next renewal                      SIGTERM      SIGKILL   earliest end of the lease
 *   |───────────────|─────────────────────────────────|── grace ───|─ margin ─|
 */
#include "base/clock.h"
#include "base/err.h"
#include "tools/coordination/guard.h"
#include "tools/coordination/session.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <unistd.h>

enum { STATUS_LOST = 123, STATUS_BUSY = 124, STATUS_ERROR = 125 };
enum { OPTION_TTL = SESSION_OPTION_END, OPTION_GRACE, OPTION_WAIT, OPTION_NO_WAIT, OPTION_VALUE };

#define SECOND_US       UINT64_C(1000000)
#define MIN_TTL_US      SECOND_US
#define MAX_TTL_US      (SECOND_US * 3600 * 24 * 30)
#define MAX_INTERVAL_US (5 * SECOND_US)
#define MARGIN_DIVISOR  20   /* the margin allows for unequal clock rates and a late SIGKILL */
#define RENEWALS        4    /* intervals between a renewal and SIGTERM */
#define IDLE_TIMEOUT_MS 3000 /* of a request while no command runs */
#define UNSET           UINT64_MAX

static const char help[] =
    "usage: clockwise [OPTIONS] lock [OPTIONS] NAME -- COMMAND [ARGUMENT]...\n"
    "\n"
    "Wait for the lock NAME, run COMMAND, then release the lock. The lock is held under a lease,\n"
    "which this tool renews. If the renewals fail, COMMAND's process group gets SIGTERM and then\n"
    "SIGKILL before the lease can end. The same happens if this tool is killed, and to processes\n"
    "that are left in the group when COMMAND exits. Signals are forwarded to the group.\n"
    "\n"
    "COMMAND gets the fencing token in CLOCKWISE_LOCK_TOKEN, the lease's ID in "
    "CLOCKWISE_LOCK_LEASE\n"
    "and NAME in CLOCKWISE_LOCK_NAME.\n"
    "\n"
    "  --ttl T           the lease's time, at least 1s (default: 15s)\n"
    "  --grace T         the time from SIGTERM to SIGKILL, at most half of the lease's time\n"
    "                    (default: a quarter of it)\n"
    "  --wait T          give up if the lock is still held after T (default: no limit)\n"
    "  --no-wait         give up at once if the lock is held\n"
    "  --value TEXT      what CW.HOLDER shows (default: HOSTNAME:PID)\n" SESSION_HELP "\n"
    "Exit status: that of COMMAND, or 128 + N after signal N. Otherwise:\n"
    "  123  the lock was lost, and COMMAND was stopped\n"
    "  124  the lock is held by another client\n"
    "  125  cannot connect or log in, or the cluster refused the request\n"
    "  126  COMMAND cannot be run\n"
    "  127  COMMAND was not found\n"
    "  64   wrong usage\n";

static struct lock {
    struct session session;
    const char *name, *value;
    uint64_t ttl_us, grace_us, wait_us;

    struct guard guard;
    uint64_t started_us;
    uint64_t interval_us; /* between renewals */
    uint64_t renewed_us;  /* when the last successful grant or renewal was sent */
    uint64_t due_us;      /* of the next renewal */
    int64_t lease, token; /* 0: none */
    char lease_text[24];
    bool seen_held; /* a node has replied that another client holds the lock */
    bool running;
    int status;    /* not 0: this tool has given up, and exits with this status */
    char why[768]; /* the reason for that, or for the failure of the last renewal */

    /* The connection that waits in the lock's queue. */
    struct pipeline queue;
    bool queued;
    unsigned queue_node;
} the_lock = {.session = {.name = "lock", .database = 1},
              .ttl_us = 15 * SECOND_US,
              .grace_us = UNSET,
              .wait_us = UNSET};

static uint64_t deadline_us(const struct lock *l)
{
    return l->renewed_us + l->ttl_us - l->ttl_us / MARGIN_DIVISOR;
}

static void leave_queue(struct lock *l)
{
    if (l->queued)
        pipeline_close(&l->queue);
    l->queued = false;
}

static void give_up(struct lock *l, int status, const char *why)
{
    l->status = status;
    snprintf(l->why, sizeof l->why, "%s", why);
    leave_queue(l);
    guard_stop(&l->guard);
}

/* Returns the reply, or NULL after it has dealt with a failure or an error reply. */
static const struct reply *request(struct lock *l, const char *const *words, size_t count)
{
    const struct reply *reply = NULL;
    int rc = session_call(&l->session, words, count, &reply);

    if (rc == 0 && reply->type != REPLY_ERROR)
        return reply;
    snprintf(l->why, sizeof l->why, "%s", l->session.why);
    if (rc == 0 && reply_is_error(reply, "NOLEASE")) {
        l->lease = l->token = 0;
        leave_queue(l);
        if (l->running)
            give_up(l, STATUS_LOST, l->session.why);
    } else if (l->running) {
        /* The lease is good until its deadline, whatever a node replies. */
        if (rc == 0)
            l->due_us = clock_mono_us() + l->interval_us / RENEWALS;
    } else if (rc != -ERR_AGAIN || session_hopeless(&l->session)) {
        give_up(l, STATUS_ERROR, l->session.why);
    }
    return NULL;
}

/* Takes a lease, or renews it. */
static bool renew(struct lock *l)
{
    char ttl[24];
    const char *const grant[] = {"CW.LEASE", "GRANT", ttl};
    const char *const renewal[] = {"CW.LEASE", "RENEW", l->lease_text};
    uint64_t sent_us = clock_mono_us();

    snprintf(ttl, sizeof ttl, "%" PRIu64, (l->ttl_us + 999) / 1000);
    const struct reply *reply = request(l, l->lease == 0 ? grant : renewal, 3);
    if (reply == NULL)
        return false;
    if (reply->type != REPLY_INTEGER || reply->number <= 0) {
        give_up(l, l->running ? STATUS_LOST : STATUS_ERROR, l->session.why);
        return false;
    }
    if (l->lease == 0) {
        l->lease = reply->number;
        snprintf(l->lease_text, sizeof l->lease_text, "%" PRId64, l->lease);
    }
    l->renewed_us = sent_us;
    l->due_us = sent_us + l->interval_us;
    l->why[0] = 0;
    return true;
}

/* A client that knows the token can release the lock, although the lease lives. */
static void check_holder(struct lock *l)
{
    const char *const words[] = {"CW.HOLDER", l->name};
    const struct reply *reply = request(l, words, 2);

    if (reply != NULL && reply_at(reply, 1)->number != l->token)
        give_up(l, STATUS_LOST, "another client has released it");
}

static void join_queue(struct lock *l)
{
    const char *const words[] = {"CW.LOCK", l->name, l->lease_text, "VALUE", l->value, "WAIT", "0"};
    const size_t count = sizeof words / sizeof words[0];

    leave_queue(l);
    if (session_connect(&l->session, &l->queue) != 0)
        return;
    l->queued = true;
    l->queue_node = l->session.node;
    l->queue.client.timeout_ms = UINT32_MAX;
    pipeline_begin(&l->queue, count);
    for (size_t i = 0; i < count; i++)
        pipeline_text(&l->queue, words[i]);
}

/* This follows every renewal, because the reply to the queued request is lost if its connection hangs. */
static void try_lock(struct lock *l)
{
    const char *const words[] = {"CW.LOCK", l->name, l->lease_text, "VALUE", l->value};
    const struct reply *reply = request(l, words, sizeof words / sizeof words[0]);

    if (reply == NULL) {
        l->due_us = 0;
    } else if (reply->type == REPLY_INTEGER) {
        l->token = reply->number;
    } else {
        l->seen_held = true;
        if (l->wait_us > 0 && (!l->queued || l->queue_node != l->session.node))
            join_queue(l);
    }
}

static void read_queue(struct lock *l)
{
    const struct reply *reply = NULL;
    int rc = pipeline_try_read(&l->queue, &reply);

    if (rc == -ERR_AGAIN)
        return;
    if (rc == 0 && reply->type == REPLY_INTEGER) {
        l->token = reply->number;
    } else {
        uint64_t soon_us = clock_mono_us() + l->interval_us / RENEWALS / RENEWALS;

        l->due_us = soon_us < l->due_us ? soon_us : l->due_us;
    }
    leave_queue(l);
}

/* When to stop waiting for the lock. Even --no-wait has to wait for one answer. */
static uint64_t give_up_us(const struct lock *l)
{
    if (l->seen_held)
        return l->wait_us == UNSET ? UNSET : l->started_us + l->wait_us;
    bool longer = l->wait_us != UNSET && l->wait_us > SESSION_START_US;
    return l->started_us + (longer ? l->wait_us : SESSION_START_US);
}

static void acquire(struct lock *l)
{
    if (clock_mono_us() >= l->due_us && renew(l) && l->token == 0)
        try_lock(l);
    if (l->queued)
        read_queue(l);
    if (l->status != 0)
        return;
    uint64_t now_us = clock_mono_us();
    /* With an older renewal, the command would have little time before its SIGTERM. */
    if (l->token != 0 && now_us < l->renewed_us + 2 * l->interval_us) {
        leave_queue(l);
        l->running = true;
        l->session.timeout_ms = (uint32_t)(l->interval_us / 1000);
        guard_run(&l->guard, l->lease, l->token, deadline_us(l));
    } else if (now_us >= give_up_us(l) && l->why[0] != 0) {
        give_up(l, STATUS_ERROR, l->session.why);
    } else if (now_us >= give_up_us(l) && l->token != 0) {
        give_up(l, STATUS_ERROR, "the cluster answers too slowly for this --ttl");
    } else if (now_us >= give_up_us(l)) {
        give_up(l, STATUS_BUSY, "another client holds it");
    }
}

static void hold(struct lock *l)
{
    if (clock_mono_us() >= l->due_us && renew(l)) {
        guard_extend(&l->guard, deadline_us(l));
        check_holder(l);
    }
}

static void wait_for_event(const struct lock *l)
{
    struct pollfd fds[] = {
        {.fd = l->guard.fd, .events = POLLIN},
        {.fd = l->queued ? l->queue.client.wire.fd : -1,
         .events = buf_len(&l->queue.out) > 0 && l->queued ? POLLIN | POLLOUT : POLLIN}};
    uint64_t now_us = clock_mono_us();
    uint64_t until_us = !l->running && give_up_us(l) < l->due_us ? give_up_us(l) : l->due_us;
    int timeout_ms = until_us > now_us ? (int)((until_us - now_us + 999) / 1000)
                                       : (int)session_pause_ms(&l->session);

    poll(fds, 2, l->status != 0 ? -1 : timeout_ms);
}

/* Revoking the lease also releases a lock that was granted while its reply was lost. */
static void release(struct lock *l)
{
    const char *const words[] = {"CW.LEASE", "REVOKE", l->lease_text};
    const struct reply *reply = NULL;

    l->session.failures = 0;
    for (unsigned tries = 0; tries <= l->session.node_count; tries++) {
        if (session_call(&l->session, words, 3, &reply) != 0)
            continue;
        if (reply->type != REPLY_ERROR || reply_is_error(reply, "NOLEASE"))
            return;
    }
    fprintf(stderr, "clockwise: cannot revoke lease %s, which will end by itself: %s\n",
            l->lease_text, l->session.why);
}

static int report(const struct lock *l)
{
    const char *why = l->why[0] != 0 ? l->why : "the lease was not renewed in time";

    if (l->guard.killed)
        why = "the guard process was killed";
    else if (!l->guard.stopped)
        return l->guard.status;
    if (l->running) {
        fprintf(stderr, "clockwise: lost the lock %s and stopped the command: %s\n", l->name, why);
        return STATUS_LOST;
    }
    fprintf(stderr, "clockwise: cannot take the lock %s: %s\n", l->name, why);
    return l->status != 0 ? l->status : STATUS_ERROR;
}

static int run_locked(struct lock *l, char **command)
{
    l->interval_us = (l->ttl_us - l->ttl_us / MARGIN_DIVISOR - l->grace_us) / RENEWALS;
    l->interval_us = l->interval_us < MAX_INTERVAL_US ? l->interval_us : MAX_INTERVAL_US;
    l->session.timeout_ms = IDLE_TIMEOUT_MS;
    l->started_us = clock_mono_us();
    if (guard_start(&l->guard, l->name, command, l->grace_us) != 0) {
        fprintf(stderr, "clockwise: cannot start the guard process: %s\n", strerror(errno));
        return STATUS_ERROR;
    }
    while (!guard_finished(&l->guard)) {
        if (l->status == 0)
            (l->running ? hold : acquire)(l);
        wait_for_event(l);
    }
    leave_queue(l);
    int status = report(l);
    if (l->lease != 0)
        release(l);
    session_close(&l->session);
    return status;
}

static int run(const struct subcommand_call *call)
{
    static char default_value[300];
    struct lock *l = &the_lock;
    char host[256] = "";

    if (call->literal_count == 0 || call->count != call->literal_count + 1)
        return subcommand_usage("lock", "expected NAME -- COMMAND");
    if (l->grace_us == UNSET)
        l->grace_us = l->ttl_us / 4;
    if (l->grace_us > l->ttl_us / 2)
        return subcommand_usage("lock", "--grace may be at most half of --ttl");
    if (session_configure(&l->session, &call->node) != 0)
        return STATUS_USAGE;
    gethostname(host, sizeof host - 1);
    snprintf(default_value, sizeof default_value, "%s:%d", host, (int)getpid());
    l->value = l->value != NULL ? l->value : default_value;
    l->name = call->args[0];
    return run_locked(l, call->args + 1);
}

static int take_option(int val, const char *argument)
{
    struct lock *l = &the_lock;

    switch (val) {
    case OPTION_TTL:
        if (!subcommand_parse_duration(argument, &l->ttl_us) || l->ttl_us < MIN_TTL_US ||
            l->ttl_us > MAX_TTL_US)
            return subcommand_usage("lock", "--ttl needs a duration from 1s to 720h");
        return 0;
    case OPTION_GRACE:
    case OPTION_WAIT:
        if (!subcommand_parse_duration(argument, val == OPTION_WAIT ? &l->wait_us : &l->grace_us))
            return subcommand_usage("lock", "--%s needs a duration such as 500ms, 10s or 2m",
                                    val == OPTION_WAIT ? "wait" : "grace");
        return 0;
    case OPTION_NO_WAIT:
        l->wait_us = 0;
        return 0;
    case OPTION_VALUE:
        l->value = argument;
        return 0;
    default:
        return session_option(&l->session, val, argument);
    }
}

static const struct option options[] = {{"db", required_argument, NULL, SESSION_OPTION_DB},
                                        {"nodes", required_argument, NULL, SESSION_OPTION_NODES},
                                        {"ttl", required_argument, NULL, OPTION_TTL},
                                        {"grace", required_argument, NULL, OPTION_GRACE},
                                        {"wait", required_argument, NULL, OPTION_WAIT},
                                        {"no-wait", no_argument, NULL, OPTION_NO_WAIT},
                                        {"value", required_argument, NULL, OPTION_VALUE},
                                        {0}};

const struct subcommand subcommand_lock = {
    .name = "lock", .help = help, .options = options, .option = take_option, .run = run};
