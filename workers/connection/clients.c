/* The client connections of one worker. Runs in workers; the only file there that accepts clients. */
#include "workers/connection/connection.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/rand.h"
#include "ipc/accept.h"
#include "workers/available/order/database_update.h"
#include "workers/available/order/key_order.h"
#include "workers/available/scan/key_walk.h"
#include "workers/batch/read_share.h"
#include "workers/client/conn.h"
#include "workers/client/spread.h"
#include "workers/commands/cmd.h"
#include "workers/connection/conn_turn.h"
#include "workers/linearizable/database/database.h"
#include "workers/services/monitor.h"
#include "workers/services/rescue.h"
#include "workers/services/sentinel.h"
#include "workers/services/tracking.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#define ACCEPT_BATCH 32      /* connections accepted in one turn */
#define TICK_US      1000000 /* idle connections are looked at so often */
#define TRIM_US      2000000 /* a connection silent for so long gives memory back */
#define TICK_BATCH   1000    /* connections looked at in one tick */

/* A worker with more than its share of the clients accepts only one in BALANCE_US. The others may be busy, or wait for a CPU. If
 * they have not caught up after BALANCE_PATIENCE_US, they may be stuck, and it accepts freely for BALANCE_BACKOFF_US. */
#define BALANCE_US          5000
#define BALANCE_PATIENCE_US 100000
#define BALANCE_BACKOFF_US  900000

/* One allocation. `clients` comes first, so it is freed by its own address. */
struct client_side {
    struct clients clients;
    struct monitor monitor;
    struct tracking tracking;
    struct sentinel sentinel;
    struct key_order order;
};

static void review_balance(struct clients *c);
static void flush_turn(void *arg);
static void retry_due(void *arg);
static void tick_due(void *arg);

static spread_fn *const spread_ops[SPREAD_OP_COUNT] = {
#define X(name) [SPREAD_##name] = spread_##name,
    SPREAD_OPS(X)
#undef X
};

static void begin_turn(struct clients *c)
{
    c->turn_output = c->turn_commands = 0;
    c->turn_over = false;
}

static bool before_sleep(void *arg)
{
    struct clients *c = arg;

    begin_turn(c);
    if (c->balance.armed)
        review_balance(c);
    c->pressure = c->engine->pressure(c->engine->arg);
    c->limits.max_command = c->engine->conf.input_limit != 0 ? (uint32_t)c->engine->conf.input_limit
                                                             : LIMIT_CLIENT_INPUT;
    return false;
}

int clients_open(struct clients **out, struct loop *loop, struct engine *engine)
{
    struct client_side *all = calloc(1, sizeof *all);

    *out = NULL;
    if (all == NULL)
        return -ERR_NOMEM;
    struct clients *c = &all->clients;

    c->monitor = &all->monitor;
    c->tracking = &all->tracking;
    c->sentinel = &all->sentinel;
    c->order = &all->order;
    c->loop = loop;
    c->engine = engine;
    c->hooks = (struct clients_hooks){flush_turn, retry_due, clients_users_changed, spread_ops,
                                      database_update_answer};
    engine->script_info = cmd_info_in_script;
    command_setup();
    c->started_s = clock_wall_us() / 1000000;
    if (acl_open(&c->acl, NULL) != 0) {
        free(c);
        return -ERR_NOMEM;
    }
    if (pending_open(&c->pending, LIMIT_CLIENT_REQUESTS) != 0 ||
        sentinel_open(c, cmd_pubsub_open(c)) != 0 ||
        (engine->pubsub = cmd_pubsub_open(c)) == NULL) {
        sentinel_close(c);
        pending_close(&c->pending);
        acl_close(&c->acl);
        free(c);
        return -ERR_NOMEM;
    }
    c->limits = (struct resp_limits){
        .max_args = LIMIT_ARGS, .max_bulk = LIMIT_VALUE, .max_command = LIMIT_CLIENT_INPUT};
    resp_init(&c->discard);
    buf_init(&c->request, LIMIT_GROUP_LARGE);
    activity_init(&c->activity);
    monitor_open(c->monitor);
    tracking_open(c);
    backlog_open(&c->backlog);
    c->capacity = UINT64_MAX;
    c->hook.before_sleep = before_sleep;
    c->hook.arg = c;
    loop_hook(loop, &c->hook);
    *out = c;
    return 0;
}

void clients_close(struct clients *c)
{
    clients_drain(c);
    while (c->active.first != NULL)
        conn_close(c->active.first);
    while (c->idle.first != NULL)
        conn_close(c->idle.first);
    key_order_close(c);
    read_share_close(c);
    sentinel_close(c);
    pubsub_free(c->engine->pubsub);
    c->engine->pubsub = NULL;
    loop_cancel(c->loop, &c->flush);
    loop_disarm(c->loop, &c->retry);
    loop_disarm(c->loop, &c->tick);
    loop_disarm(c->loop, &c->balance);
    loop_disarm(c->loop, &c->backlog.timer);
    loop_disarm(c->loop, &c->pause_timer);
    loop_disarm(c->loop, &c->rescue_timer);
    pending_close(&c->pending);
    group_table_free(&c->groups);
    resp_free(&c->discard);
    buf_free(&c->request);
    buf_free(&c->counter);
    activity_reset_slow(&c->activity);
    monitor_close(c);
    tracking_close(c);
    acl_log_clear(&c->acl_log);
    acl_close(&c->acl);
    free(c);
}

/* --- accepting --- */

static void update_listeners(struct clients *c);

static void set_options(const struct clients *c, int fd)
{
    int one = 1, seconds = (int)c->engine->conf.keepalive_s;

    /* Failure is harmless, and a Unix socket pair has none of these. */
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    if (seconds > 0) {
        setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &one, sizeof one);
        setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &seconds, sizeof seconds);
    }
}

static void list_append(struct conn_list *list, struct conn *conn)
{
    conn->listed = list;
    conn->next = NULL;
    conn->previous = list->last;
    if (list->last != NULL)
        list->last->next = conn;
    else
        list->first = conn;
    list->last = conn;
}

static void list_remove(struct conn *conn)
{
    struct conn_list *list = conn->listed;

    if (conn->previous != NULL)
        conn->previous->next = conn->next;
    else
        list->first = conn->next;
    if (conn->next != NULL)
        conn->next->previous = conn->previous;
    else
        list->last = conn->previous;
    conn->listed = NULL;
}

static uint64_t siblings_clients(struct clients *c)
{
    const struct engine *e = c->engine;

    return e->siblings_clients(e->arg, c->stats.connected);
}

static void turn_away(struct clients *c, int fd)
{
    static const char full[] = "-ERR max number of clients reached\r\n";

    c->stats.rejected++;
    /* The socket is new and empty: this cannot block. Under TLS it would only confuse. */
    if ((c->engine->conf.tls == NULL || conn_is_unix_socket(fd)) &&
        send(fd, full, sizeof full - 1, MSG_NOSIGNAL | MSG_DONTWAIT) < 0)
        log_debug("a rejected client had already disconnected");
    close(fd);
}

/* A client ID is a serial number and the worker. Each start of a node counts from a random number, so that an ID from
 * another node or an earlier start names no connection here. That needs no ring, clock or disk. IDs start below 2^52,
 * because some clients read them as doubles. */
static uint64_t next_serial(struct clients *c)
{
    _Atomic uint64_t *serial = c->engine->client_serial;
    uint64_t unset = 0;

    if (atomic_load(serial) == 0)
        atomic_compare_exchange_strong(serial, &unset,
                                       1 + rand_id() % ((UINT64_C(1) << 52) / LIMIT_WORKERS));
    return atomic_fetch_add(serial, 1);
}

struct conn *clients_adopt(struct clients *c, int fd, enum clients_port port)
{
    if (c->stats.connected + siblings_clients(c) >= c->engine->conf.max_clients) {
        turn_away(c, fd);
        return NULL;
    }
    if (c->stats.connected >= c->capacity) {
        log_limited(&c->capacity_log, LOG_WARN,
                    "rejecting a client: the limit of open files (ulimit -n) leaves this worker "
                    "room for %llu clients",
                    (unsigned long long)c->capacity);
        turn_away(c, fd);
        return NULL;
    }
    set_options(c, fd);
    uint64_t id = next_serial(c) * LIMIT_WORKERS + c->engine->worker;
    struct conn *conn = conn_open(c, fd, port, id);
    if (conn == NULL) {
        c->stats.rejected++;
        return NULL;
    }
    if (!c->tick.armed)
        loop_arm(c->loop, &c->tick, loop_now_us(c->loop) + TICK_US, tick_due, c);
    list_append(&c->active, conn);
    conn->next_bucket = *clients_bucket(c, id);
    *clients_bucket(c, id) = conn;
    c->stats.accepted++;
    c->stats.connected++;
    c->cluster_clients += port == CLIENTS_WORKER;
    if (port == CLIENTS_WORKER)
        listing_note_map(conn);
    siblings_clients(c);
    if (c->stats.connected >= c->capacity)
        update_listeners(c);
    return conn;
}

static uint16_t busy_leader(const struct clients *c)
{
    return c->engine->find_busy_leader(c->engine->arg);
}

static bool exceeds_share(struct clients *c)
{
    uint32_t acceptors = c->engine->workers - (busy_leader(c) != CLIENTS_NO_WORKER);
    uint64_t share = (c->stats.connected + siblings_clients(c)) / acceptors;

    return c->stats.connected > share + share / 16 + 1;
}

static void balance_due(void *arg)
{
    struct clients *c = arg;
    uint64_t now_us = loop_now_us(c->loop);

    if (now_us >= c->no_balance_until_us)
        c->no_balance_until_us = now_us + BALANCE_PATIENCE_US + BALANCE_BACKOFF_US;
    update_listeners(c);
}

/* A pool connects in one burst, and the worker that happens to run would keep most of its connections for good. */
static void balance(struct clients *c)
{
    uint64_t now_us = loop_now_us(c->loop);

    c->yielding |= busy_leader(c) == c->engine->worker;
    if (!exceeds_share(c)) {
        c->no_balance_until_us = 0;
        return;
    }
    if (now_us < c->no_balance_until_us && now_us + BALANCE_BACKOFF_US >= c->no_balance_until_us)
        return;
    loop_arm(c->loop, &c->balance, now_us + BALANCE_US, balance_due, c);
    c->engine->wake_emptiest(c->engine->arg); /* it may have stopped accepting too, and sleep */
}

static void review_balance(struct clients *c)
{
    if (exceeds_share(c))
        return;
    c->no_balance_until_us = 0;
    loop_disarm(c->loop, &c->balance);
    update_listeners(c);
}

static void accept_ready(void *arg, uint32_t events)
{
    struct clients_listener *l = arg;
    struct clients *c = l->clients;

    (void)events;
    /* On the shared port one at a time, so that the workers get equal shares of a crowd. */
    for (int i = l->port != CLIENTS_WORKER ? ACCEPT_BATCH - 1 : 0; i < ACCEPT_BATCH; i++) {
        int fd = accept_next(c->loop, &l->watch, NULL);

        if (fd < 0)
            return;
        clients_adopt(c, fd, l->port);
    }
    /* The kernel wakes the first idle worker among those that watch a listener. Watching anew puts this one
     * last, or it would get every connection while it has time to sleep. */
    if (l->port != CLIENTS_WORKER && c->engine->workers > 1) {
        loop_remove(c->loop, &l->watch);
        balance(c);
        update_listeners(c);
    }
}

/* The kernel may give most connections of a shared listener to one worker. So a full worker leaves those
 * listeners to the others, and turns clients away there only when all workers are full.
 * A busy leader begins to yield only in balance(). At other times, the kernel may have woken it alone for a connection. */
static void update_listeners(struct clients *c)
{
    bool declines =
        c->stats.connected >= c->capacity || (c->yielding && busy_leader(c) == c->engine->worker);

    c->yielding = declines && c->engine->room_elsewhere(c->engine->arg);
    for (uint32_t i = 0; i < c->listener_count; i++) {
        struct clients_listener *l = &c->listeners[i];

        if (c->draining || ((c->yielding || c->balance.armed) && l->port != CLIENTS_WORKER))
            loop_remove(c->loop, &l->watch);
        else if (l->watch.events == 0) /* after a failure the next tick tries again */
            (void)loop_add(c->loop, &l->watch, l->fd, EPOLLIN | EPOLLEXCLUSIVE, accept_ready, l);
    }
}

static bool has_waiting_client(const struct clients *c)
{
    for (uint32_t i = 0; i < c->listener_count; i++)
        if (poll(&(struct pollfd){.fd = c->listeners[i].fd, .events = POLLIN}, 1, 0) > 0)
            return true;
    return false;
}

void clients_set_capacity(struct clients *c, uint64_t capacity)
{
    struct conn_list *lists[] = {&c->idle, &c->active};
    uint64_t surplus = c->stats.connected > capacity ? c->stats.connected - capacity : 0;
    uint64_t closed = 0;

    c->capacity = capacity;
    /* The others may be stuck, so a busy leader then takes one more client. */
    c->yielding = c->yielding && !has_waiting_client(c);
    update_listeners(c); /* there is no tick without a connection */
    for (int l = 0; l < 2; l++)
        for (struct conn *conn = lists[l]->first; conn != NULL && closed < surplus;
             conn = conn->next) {
            if (conn->owed > 0 || conn->stall != CONN_RUNS || resp_len(&conn->out) > 0 ||
                buf_len(&conn->in) > 0)
                continue;
            conn_doom(conn);
            closed++;
        }
    if (closed > 0)
        log_limited(
            &c->capacity_log, LOG_WARN,
            "disconnecting %llu idle clients: the store and the links need their descriptors; "
            "raise the limit of open files (ulimit -n)",
            (unsigned long long)closed);
}

int clients_listen(struct clients *c, int fd, enum clients_port port)
{
    if (c->listener_count == CLIENTS_LISTENERS)
        return -ERR_LIMIT;
    struct clients_listener *l = &c->listeners[c->listener_count];
    l->clients = c;
    l->fd = fd;
    l->port = port;
    int rc = loop_add(c->loop, &l->watch, fd, EPOLLIN | EPOLLEXCLUSIVE, accept_ready, l);
    if (rc == 0)
        c->listener_count++;
    return rc;
}

/* --- the end of a turn --- */

/* Those who wait to walk over keys do so, in their order, as far as there is room. */
static void resume_walkers(struct clients *c, struct walkers *w)
{
    struct conn *conn;

    while (!c->turn_over && (conn = w->line.first) != NULL && key_walk_room(c, w)) {
        clients_unstall(conn);
        c->called = conn;
        conn_resume(conn);
        c->called = NULL;
    }
}

/* Resume the connections that wait for one group, until one of them has to wait again. */
static void resume_group(struct clients *c, struct group_id group)
{
    struct clients_group *g = clients_group(c, group);
    struct conn *conn;

    while (!c->turn_over && !clients_group_is_full(c, group) && (conn = g->line.first) != NULL) {
        clients_unstall(conn);
        conn_resume(conn);
        if (conn->stall == CONN_GROUP)
            break;
    }
    if (g->line.first == NULL)
        group_schedule_set(&c->groups.schedule, group, GROUP_NEVER);
}

static void resume_crossing(struct clients *c, uint32_t database)
{
    struct conn_list *line = &c->crossing[database];
    struct conn *conn;

    while (!c->turn_over && (conn = line->first) != NULL &&
           group_set_may_cross(c->engine->group_set, database)) {
        clients_unstall(conn);
        c->called = conn;
        conn_resume(conn);
        c->called = NULL;
    }
    if (line->first == NULL)
        c->crossing_lines &= ~(1u << database);
}

static void resume_line(struct clients *c, struct conn_list *line)
{
    struct conn *conn;

    while (!c->turn_over && (conn = line->first) != NULL) {
        clients_unstall(conn);
        if (!conn_try_again(conn) && conn->stalled != &c->throttled)
            break;
    }
}

/* Give stalled connections another chance, the one that waits longest first, until the engine has
 * enough again. */
static void resume_stalled(struct clients *c)
{
    c->pressure = c->engine->pressure(c->engine->arg);
    /* Walks come first, for they are few: the others could leave them no room for ever. */
    resume_walkers(c, &c->walkers[0]);
    resume_walkers(c, &c->walkers[1]);
    GROUP_FOR_DUE (group, &c->groups.schedule, 0, 0)
        resume_group(c, group);
    for (uint32_t lines = c->crossing_lines; lines != 0; lines &= lines - 1)
        resume_crossing(c, (uint32_t)__builtin_ctz(lines));
    if (!c->pressure)
        resume_line(c, &c->throttled);
    resume_line(c, &c->stalled);
}

/* The memory that replies may take in this worker: its share of total_output, or more while the other
 * workers leave theirs unused. */
static uint64_t output_allowance(const struct clients *c)
{
    const struct engine *e = c->engine;
    uint64_t share = e->conf.output_total, total = share * e->workers;
    uint64_t others = e->other_workers_output(e->arg);

    return others + share < total ? total - others : share;
}

/* Close those that hold the most until the rest is within the limit. Rare, and each round frees at
 * least the average: so a walk over all is no matter. */
static void enforce_output_total(struct clients *c)
{
    uint64_t most = c->engine->conf.output_total;

    if (most == 0 || c->output_bytes <= most)
        return;
    most = output_allowance(c);
    while (c->output_bytes > most) {
        struct conn_list *lists[] = {&c->idle, &c->active};
        struct conn *largest = NULL;

        for (int l = 0; l < 2; l++)
            for (struct conn *conn = lists[l]->first; conn != NULL; conn = conn->next)
                if (largest == NULL || conn->counted_out > largest->counted_out)
                    largest = conn;
        if (largest == NULL || largest->counted_out == 0)
            return;
        /* One value is delivered under any limit. */
        if (conn_holds_one_value(largest) && c->output_bytes - largest->counted_out <= most)
            return;
        c->stats.slow_readers++;
        log_warn("unread replies exceed limits.total_output: disconnecting client %llu (%s), which "
                 "holds the most (%zu bytes)",
                 (unsigned long long)largest->id, largest->peer, largest->counted_out);
        conn_close(largest);
    }
}

/* The connection that holds the most input read ahead, or NULL. *total is the memory of all of them. */
static struct conn *largest_read_ahead(const struct clients *c, size_t *total)
{
    const struct conn_list *lists[] = {&c->idle, &c->active};
    struct conn *largest = NULL;

    *total = 0;
    for (int l = 0; l < 2; l++)
        for (struct conn *conn = lists[l]->first; conn != NULL; conn = conn->next) {
            if (!conn->holds_read_ahead)
                continue;
            *total += conn->in.capacity;
            if (largest == NULL || conn->in.capacity > largest->in.capacity)
                largest = conn;
        }
    return largest;
}

void clients_limit_read_ahead(struct clients *c)
{
    uint64_t share = c->engine->conf.input_total;
    uint64_t least =
        c->limits.max_command < LIMIT_CLIENT_INPUT ? c->limits.max_command : LIMIT_CLIENT_INPUT;
    uint64_t most = share > least ? share : least;
    struct conn *largest;
    size_t total;

    while (share != 0 && c->input_bytes > most &&
           (largest = largest_read_ahead(c, &total)) != NULL && total > most) {
        log_limited(&c->read_ahead_log, LOG_WARN,
                    "commands pipelined behind blocking commands exceed limits.total_input: "
                    "disconnecting client %llu (%s), which holds the most (%zu bytes)",
                    (unsigned long long)largest->id, largest->peer, buf_len(&largest->in));
        conn_drop_read_ahead(largest);
    }
}

static void flush_turn(void *arg)
{
    struct clients *c = arg;

    conn_run_arrivals(c);
    if (c->answered && clients_any_waits(c))
        resume_stalled(c);
    c->answered = false;
    struct conn *conn = c->dirty, *next;
    c->dirty = NULL;
    for (; conn != NULL; conn = next) {
        next = conn->next_dirty;
        conn->is_dirty = false;
        conn_flush(conn);
    }
    enforce_output_total(c);
    if (c->tracking->client_count > 0)
        tracking_trim(c);
}

static void retry_due(void *arg)
{
    struct clients *c = arg;

    conn_run_arrivals(c);
    /* Whatever the others have done in this turn, those who wait have one of their own. */
    begin_turn(c);
    resume_stalled(c);
    if (clients_any_waits(c))
        loop_arm(c->loop, &c->retry, loop_now_us(c->loop) + CLIENTS_RETRY_US, retry_due, c);
}

void clients_touch(struct clients *c, struct conn *conn)
{
    if (conn->listed == &c->active && c->active.last == conn)
        return;
    list_remove(conn);
    list_append(&c->active, conn);
}

void clients_forget(struct clients *c, struct conn *conn)
{
    list_remove(conn);
    clients_unstall(conn);
    backlog_remove(conn);
    monitor_leave(c, conn);
    tracking_stop(conn);
    pubsub_leave(conn_broker(conn), &conn->subscriber);
    sentinel_forget(conn);
    if (conn->is_dirty) {
        struct conn **at = &c->dirty;
        while (*at != conn)
            at = &(*at)->next_dirty;
        *at = conn->next_dirty;
    }
    struct conn **at = clients_bucket(c, conn->id);
    while (*at != conn)
        at = &(*at)->next_bucket;
    *at = conn->next_bucket;
    c->stats.connected--;
    c->cluster_clients -= conn->port == CLIENTS_WORKER;
    siblings_clients(c);
    if (c->yielding)
        update_listeners(c);
}

/* --- users --- */

/* While the node may have missed changes, a client may have logged in with a password that was already withdrawn.
 * A client that has removed its own user gets its reply. */
static void follow_user(struct conn *conn)
{
    struct slice name = slice_str(conn->user->name);
    struct acl_user *now = acl_find(conn_users(conn, name), name);

    if (now == conn->user || rescue_keep(conn))
        return;
    bool doubted = now != NULL && conn->clients->engine->scripts.unconfirmed &&
                   conn->authenticated && !acl_user_keeps_logins(conn->user, now);

    if (now != NULL && now->birth == conn->user->birth &&
        (!doubted || conn->scripts.change == CHANGE_IN_FLIGHT)) {
        struct acl_user *before = conn->user;

        conn->user = acl_user_ref(now);
        conn->scripts.login_doubted |= doubted;
        conn->rules_changed = true;
        database_follow_user(conn, before);
        acl_user_unref(before);
        if (cmd_pubsub_is_allowed(conn) && monitor_is_allowed(conn))
            return;
    }
    monitor_leave(conn->clients, conn);
    conn_logout(conn);
    /* An element that the leader has popped already would be lost with the connection. */
    if (database_revoke_wait(conn, BLOCKING_CLOSE) || conn->scripts.change == CHANGE_IN_FLIGHT)
        conn_finish(conn);
    else
        conn_doom(conn);
}

void clients_users_changed(struct clients *c)
{
    for (struct conn *conn = c->active.first; conn != NULL; conn = conn->next)
        follow_user(conn);
    for (struct conn *conn = c->idle.first; conn != NULL; conn = conn->next)
        follow_user(conn);
}

/* --- idle connections --- */

static void tick_due(void *arg)
{
    struct clients *c = arg;
    uint64_t now = c->engine->now_us;
    uint64_t timeout_us = (uint64_t)c->engine->conf.timeout_s * 1000000u;
    struct conn *conn, *next;
    int budget = TICK_BATCH;

    update_listeners(c);
    monitor_tick(c);
    tracking_tick(c);
    if (c->output_bytes > c->engine->conf.output_total)
        clients_finish_turn(c); /* other workers may need what this one has borrowed */
    while ((conn = c->active.first) != NULL && now > conn->active_us + TRIM_US && budget-- > 0) {
        conn_trim(conn);
        list_remove(conn);
        list_append(&c->idle, conn);
    }
    for (conn = c->idle.first; conn != NULL && budget-- > 0; conn = next) {
        next = conn->next;
        /* Those behind it have been silent for less. */
        if (timeout_us == 0 || now <= conn->active_us + timeout_us)
            break;
        if (conn->owed == 0 && conn->stall != CONN_WALK && conn->stall != CONN_GROUP &&
            conn->stall != CONN_BATCH && !conn->monitors && conn->subscriber.total == 0)
            conn_doom(conn);
    }
    if (c->stats.connected > 0)
        loop_arm(c->loop, &c->tick, loop_now_us(c->loop) + TICK_US, tick_due, c);
}

/* --- the end --- */

/* Reads that wait for their batch are still answered, like any that are in flight. */
static void drain(struct conn *conn)
{
    if (conn->stall == CONN_BATCH)
        conn_resume(conn);
    conn_finish(conn);
}

void clients_drain(struct clients *c)
{
    conn_run_arrivals(c);
    c->draining = true;
    pubsub_stop(c->engine->pubsub);
    update_listeners(c);
    for (struct conn *conn = c->active.first; conn != NULL; conn = conn->next)
        drain(conn);
    for (struct conn *conn = c->idle.first; conn != NULL; conn = conn->next)
        drain(conn);
}

bool clients_drained(const struct clients *c)
{
    return c->draining && c->stats.connected == 0 && c->order->bytes == 0;
}
