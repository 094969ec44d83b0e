/* Admin requests to all shards of a database: a split, and the cut of a backup.
 *
 * A request to split only stores the goal in shard 0, whose leader does the work (shard_split.c). It then polls until the goal
 * is gone. */
#include "core/linearizable/shard/shard_split.h"

#include "core/linearizable/data/data_call.h"

#include <stdlib.h>

#define NO_ANSWER                                                                                  \
    "-TRYAGAIN shard 0 does not answer, or this node is stopping. The split goes on by itself: "   \
    "repeat the command to wait for it\r\n"

static const char *const failures[] = {
    [DATA_SPLIT_SUCCEEDED] = "-ERR another command has asked for fewer shards\r\n",
    [DATA_SPLIT_CANCELLED] = "-ERR the split was cancelled\r\n",
    [DATA_SPLIT_NO_SPACE] = "-DISKFULL the split has stopped, because a node is short of disk "
                            "space: free some, and repeat the command\r\n",
    [DATA_SPLIT_NO_MAJORITY] = "-TRYAGAIN the split has stopped, because a shard has no majority "
                               "of its replicas: run clockwise cluster status, and repeat the "
                               "command\r\n",
    [DATA_SPLIT_LEASED_KEYS] = "-ERR the database has keys with a lease, and a sharded one cannot: "
                               "revoke those leases, and repeat the command\r\n",
    [DATA_SPLIT_RESTORING] = "-" DATA_LOADING "\r\n",
    [DATA_SPLIT_UNSETTLED] =
        "-TRYAGAIN the split has stopped, because leaders kept changing, or "
        "clients flushed or wrote faster than it copied: repeat the command\r\n",
    [DATA_SPLIT_NO_ATTEMPTS] = "-ERR too many attempts to shard this database have failed\r\n"};

static_assert(sizeof failures / sizeof *failures == DATA_SPLIT_FAILURES, "each has a text");

enum admin_state { ADMIN_DUE, ADMIN_ANNOUNCING, ADMIN_WAITING, ADMIN_POLLING };

struct shard_admin_request {
    struct shard_admin_request *next;
    struct shard_router *all;
    enum admin_state state;
    enum admin_state after; /* as the last run of its transaction has found */
    uint64_t token, serial;
    uint32_t database;
    enum shard_order order;
    struct data_split_goal goal;
    uint64_t heard_ms;
};

static void end(struct shard_admin_request *a, int status, struct slice reply)
{
    const struct group_set_host *host = &a->all->set->host;
    struct shard_admin_request **link = &a->all->admin_requests;
    uint64_t token = a->token;

    while (*link != a)
        link = &(*link)->next;
    *link = a->next;
    free(a);
    host->reply(host->context, token, status, reply);
}

/* Announcing. */

static void set_goal(struct shard_txn *t, struct data_txn *txn, struct data_split_goal goal)
{
    const struct shard_grant *g = &t->participants->grant;

    if (goal.bits != 0)
        shard_writes_add_settings(
            txn, t->participants,
            &(struct shard_settings){g->config, g->seed, g->shard_bits, g->ordered, goal.bits, 0});
    shard_writes_add_record(txn, t->participants, SHARD_CHANGE_GOAL,
                            VARINT_RECORD_BYTES(data_split_goal, &goal));
}

/* This is decided under the shards' locks, because a worker's view may lack the last split. */
static bool goal_is_ordered(const struct shard_txn *t, const struct shard_admin_request *a)
{
    const struct shard_grant *now = &t->reference->grant;
    const struct data_split_goal *running = &t->participants->grant.goal;

    if (a->order != SHARD_ORDER_UNCHANGED)
        return a->order == SHARD_ORDER_ON && a->goal.bits > 0;
    if (running->bits != 0 && a->goal.bits > now->shard_bits)
        return running->ordered != 0;
    /* After a forced recovery, the shards may have lost a split that the cluster remembers. */
    return now->shard_bits < t->bits ? a->all->set->ordered[a->database] : now->ordered != 0;
}

static void run_announce(struct shard_txn *t, struct data_txn *txn)
{
    struct shard_admin_request *a = t->arg;
    const struct shard_grant *now = &t->reference->grant;
    struct data_split_goal old = t->participants->grant.goal;
    uint64_t bits = group_max(now->shard_bits, t->bits), least_bits = bits;
    enum data_split_failure obstacle = shard_split_obstacle(t);

    ASSERT(t->participants->shard == 0);
    SHARD_FOR_PARTICIPANTS (participant, t)
        least_bits = group_min(least_bits, participant->grant.shard_bits);
    a->after = ADMIN_ANNOUNCING;
    a->goal.ordered = goal_is_ordered(t, a);
    if (bits > a->goal.bits ||
        (now->shard_bits == a->goal.bits && now->ordered != a->goal.ordered)) {
        resp_errorf(&t->reply,
                    "ERR the database has %u shards%s already, and can only get more; nothing was "
                    "changed",
                    1u << bits, now->ordered ? " with ordered pipelines" : "");
        return;
    }
    if (least_bits < a->goal.bits && obstacle != DATA_SPLIT_SUCCEEDED) {
        resp_raw(&t->reply, failures[obstacle], strlen(failures[obstacle]));
        return;
    }
    resp_ok(&t->reply);
    if (now->shard_bits > t->bits) {
        a->after = ADMIN_DUE;
    } else if (least_bits < a->goal.bits) {
        a->after = ADMIN_WAITING;
        if (old.bits != a->goal.bits || old.ordered != a->goal.ordered)
            set_goal(t, txn, a->goal);
    } else if (old.bits != 0 || old.failure > DATA_SPLIT_CANCELLED) {
        set_goal(t, txn, (struct data_split_goal){.failure = DATA_SPLIT_CANCELLED});
    }
}

static void on_announced(struct shard_txn *t, int status, struct slice reply)
{
    struct shard_admin_request *a = t->arg;

    if (status != 0 || reply.data[0] != '+' || a->after == ADMIN_ANNOUNCING) {
        end(a, status, reply);
        return;
    }
    a->state = a->after;
    a->heard_ms = a->all->set->now_ms;
}

static int announce(struct shard_admin_request *a)
{
    struct shard_txn *t =
        shard_txn_new(a->all, a->database, a->all->set->open_bits[a->database], on_announced, a);

    if (t == NULL || shard_txn_start_run(t, SHARD_EXCLUSIVE | SHARD_CREATES, run_announce) != 0)
        return -ERR_NOMEM;
    a->state = ADMIN_ANNOUNCING;
    return 0;
}

int group_set_shard(struct group_set *s, uint32_t database, uint8_t bits, enum shard_order order,
                    uint64_t token)
{
    struct shard_router *all = shard_router_of(s);
    struct shard_admin_request *a = all != NULL ? malloc(sizeof *a) : NULL;

    ASSERT(database < LIMIT_DATABASES && bits <= LIMIT_SHARD_BITS);
    if (a == NULL)
        return -ERR_NOMEM;
    *a = (struct shard_admin_request){.next = all->admin_requests,
                                      .all = all,
                                      .token = token,
                                      .serial = ++all->serial,
                                      .database = database,
                                      .order = order,
                                      .goal = {.bits = bits}};
    if (announce(a) != 0) {
        free(a);
        return -ERR_NOMEM;
    }
    all->admin_requests = a;
    return 0;
}

/* Waiting. */

static void poll_goal(struct shard_admin_request *a)
{
    struct group_set *s = a->all->set;
    const struct shard_step step = {.op = SHARD_STATUS, .id = {a->all->coordinator, a->serial}};
    uint8_t bytes[SHARD_STEP_MAX];

    if (group_forwarder_submit(s, &s->controls[group_of(a->database).number],
                               &(struct group_pipeline){0},
                               SHARD_ADMIN_TOKEN | shard_token(a->serial, 0), 0,
                               shard_encode_step(&step, bytes), slice_of(NULL, 0)) == 0)
        a->state = ADMIN_POLLING;
}

void shard_admin_on_reply(struct shard_router *all, uint64_t serial, int status, struct slice reply)
{
    struct shard_admin_request *a = all->admin_requests;
    struct shard_status now;

    while (a != NULL && a->serial != serial)
        a = a->next;
    ASSERT(a != NULL && a->state == ADMIN_POLLING);
    a->state = ADMIN_WAITING;
    if (status != 0 || reply.data[0] != SHARD_DONE)
        return;
    slice_skip(&reply, 1);
    if (!shard_status_unpack(&reply, &now) || now.goal.failure >= DATA_SPLIT_FAILURES)
        return;
    a->heard_ms = all->set->now_ms;
    if (now.goal.bits != 0)
        return;
    bool done = now.shard_bits >= a->goal.bits && now.goal.failure == DATA_SPLIT_SUCCEEDED;

    end(a, 0, slice_str(done ? "+OK\r\n" : failures[now.goal.failure]));
}

void shard_admin_tick(struct shard_router *all)
{
    const struct group_set *s = all->set;

    for (struct shard_admin_request *a = all->admin_requests, *next; a != NULL; a = next) {
        next = a->next;
        if (a->state != ADMIN_DUE && a->state != ADMIN_WAITING)
            continue;
        if (s->stopping ||
            s->now_ms > a->heard_ms + SHARD_PATIENCE_TIMEOUTS * group_timeout_ms(s, a->database))
            end(a, 0, slice_str(NO_ANSWER));
        else if (a->state == ADMIN_DUE)
            (void)announce(a);
        else
            poll_goal(a);
    }
}

void shard_admin_close(struct shard_router *all)
{
    for (struct shard_admin_request *a; (a = all->admin_requests) != NULL; free(a))
        all->admin_requests = a->next;
}

/* A backup's cut. The shards end the backup when the transaction releases its locks. */

static void run_cut(struct shard_txn *t, struct data_txn *txn)
{
    (void)txn;
    resp_ok(&t->reply);
}

static void on_cut(struct shard_txn *t, int status, struct slice reply)
{
    const struct group_set_host *host = &t->all->set->host;

    host->reply(host->context, t->token, status, reply);
}

int group_set_cut(struct group_set *s, uint32_t database, uint64_t backup, uint64_t token)
{
    struct shard_router *all = shard_router_of(s);
    struct shard_txn *t =
        all != NULL ? shard_txn_new(all, database, s->open_bits[database], on_cut, NULL) : NULL;

    if (t == NULL)
        return -ERR_NOMEM;
    t->token = token;
    t->backup = backup;
    return shard_txn_start_run(t, SHARD_CUTS, run_cut);
}
