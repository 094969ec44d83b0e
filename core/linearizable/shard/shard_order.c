/* What operators order from all shards of a database: a split, and the cut of a backup.
 *
 * An order to split only stores the goal in shard 0, whose leader does the work (shard_split.c). It then asks until the goal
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

_Static_assert(sizeof failures / sizeof *failures == DATA_SPLIT_FAILURES, "each has a text");

enum order_state { ORDER_DUE, ORDER_ANNOUNCING, ORDER_WAITING, ORDER_ASKING };

struct shard_order {
    struct shard_order *next;
    struct shard_set *all;
    enum order_state state;
    enum order_state after; /* as the last run of its transaction has found */
    uint64_t token, serial;
    uint32_t database;
    struct data_split_goal goal;
    uint64_t heard_ms;
};

static void end(struct shard_order *o, int status, struct slice reply)
{
    const struct group_set_host *host = &o->all->set->host;
    struct shard_order **link = &o->all->orders;
    uint64_t token = o->token;

    while (*link != o)
        link = &(*link)->next;
    *link = o->next;
    free(o);
    host->reply(host->context, token, status, reply);
}

/* Announcing. */

static void set_goal(struct shard_txn *t, struct data_txn *txn, struct data_split_goal goal)
{
    const struct shard_grant *g = &t->parts->grant;

    if (goal.bits != 0)
        shard_writes_add_settings(
            txn, t->parts,
            &(struct shard_settings){g->config, g->seed, g->shard_bits, g->ordered, goal.bits, 0});
    shard_writes_add_record(txn, t->parts, SHARD_CHANGE_GOAL,
                            VARINT_RECORD_BYTES(data_split_goal, &goal));
}

static void run_announce(struct shard_txn *t, struct data_txn *txn)
{
    struct shard_order *o = t->arg;
    const struct shard_grant *now = &t->reference->grant;
    struct data_split_goal old = t->parts->grant.goal;
    uint64_t bits = group_max(now->shard_bits, t->bits), least_bits = bits;
    enum data_split_failure obstacle = shard_split_obstacle(t);

    ASSERT(t->parts->shard == 0);
    SHARD_FOR_PARTS (part, t)
        least_bits = group_min(least_bits, part->grant.shard_bits);
    o->after = ORDER_ANNOUNCING;
    if (bits > o->goal.bits ||
        (now->shard_bits == o->goal.bits && now->ordered != o->goal.ordered)) {
        resp_errorf(&t->reply,
                    "ERR the database has %u shards%s already, and can only get more; nothing was "
                    "changed",
                    1u << bits, now->ordered ? " with ordered pipelines" : "");
        return;
    }
    if (least_bits < o->goal.bits && obstacle != DATA_SPLIT_SUCCEEDED) {
        resp_raw(&t->reply, failures[obstacle], strlen(failures[obstacle]));
        return;
    }
    resp_ok(&t->reply);
    if (now->shard_bits > t->bits) {
        o->after = ORDER_DUE;
    } else if (least_bits < o->goal.bits) {
        o->after = ORDER_WAITING;
        if (old.bits != o->goal.bits || old.ordered != o->goal.ordered)
            set_goal(t, txn, o->goal);
    } else if (old.bits != 0 || old.failure > DATA_SPLIT_CANCELLED) {
        set_goal(t, txn, (struct data_split_goal){.failure = DATA_SPLIT_CANCELLED});
    }
}

static void on_announced(struct shard_txn *t, int status, struct slice reply)
{
    struct shard_order *o = t->arg;

    if (status != 0 || reply.data[0] != '+' || o->after == ORDER_ANNOUNCING) {
        end(o, status, reply);
        return;
    }
    o->state = o->after;
    o->heard_ms = o->all->set->now_ms;
}

static int announce(struct shard_order *o)
{
    struct shard_txn *t =
        shard_txn_new(o->all, o->database, o->all->set->open_bits[o->database], on_announced, o);

    if (t == NULL || shard_txn_start_run(t, SHARD_EXCLUSIVE | SHARD_CREATES, run_announce) != 0)
        return -ERR_NOMEM;
    o->state = ORDER_ANNOUNCING;
    return 0;
}

int group_set_shard(struct group_set *s, uint32_t database, uint8_t bits, bool ordered,
                    uint64_t token)
{
    struct shard_set *all = shard_set_of(s);
    struct shard_order *o = all != NULL ? malloc(sizeof *o) : NULL;

    ASSERT(database < LIMIT_DATABASES && bits <= LIMIT_SHARD_BITS);
    if (o == NULL)
        return -ERR_NOMEM;
    *o = (struct shard_order){.next = all->orders,
                              .all = all,
                              .token = token,
                              .serial = ++all->serial,
                              .database = database,
                              .goal = {.bits = bits, .ordered = ordered && bits > 0}};
    if (announce(o) != 0) {
        free(o);
        return -ERR_NOMEM;
    }
    all->orders = o;
    return 0;
}

/* Waiting. */

static void ask(struct shard_order *o)
{
    struct group_set *s = o->all->set;
    const struct shard_step step = {.op = SHARD_STATUS, .id = {o->all->coordinator, o->serial}};
    uint8_t bytes[SHARD_STEP_MAX];

    if (group_forwarder_submit(s, &s->controls[group_of(o->database).number],
                               &(struct group_order){0},
                               SHARD_ORDER_TOKEN | shard_token(o->serial, 0), 0,
                               shard_encode_step(&step, bytes), slice_of(NULL, 0)) == 0)
        o->state = ORDER_ASKING;
}

void shard_order_on_reply(struct shard_set *all, uint64_t serial, int status, struct slice reply)
{
    struct shard_order *o = all->orders;
    struct shard_status now;

    while (o != NULL && o->serial != serial)
        o = o->next;
    ASSERT(o != NULL && o->state == ORDER_ASKING);
    o->state = ORDER_WAITING;
    if (status != 0 || reply.data[0] != SHARD_DONE)
        return;
    slice_skip(&reply, 1);
    if (!shard_status_unpack(&reply, &now) || now.goal.failure >= DATA_SPLIT_FAILURES)
        return;
    o->heard_ms = all->set->now_ms;
    if (now.goal.bits != 0)
        return;
    bool done = now.shard_bits >= o->goal.bits && now.goal.failure == DATA_SPLIT_SUCCEEDED;

    end(o, 0, slice_str(done ? "+OK\r\n" : failures[now.goal.failure]));
}

void shard_order_tick(struct shard_set *all)
{
    const struct group_set *s = all->set;

    for (struct shard_order *o = all->orders, *next; o != NULL; o = next) {
        next = o->next;
        if (o->state != ORDER_DUE && o->state != ORDER_WAITING)
            continue;
        if (s->stopping ||
            s->now_ms > o->heard_ms + SHARD_PATIENCE_TIMEOUTS * group_timeout_ms(s, o->database))
            end(o, 0, slice_str(NO_ANSWER));
        else if (o->state == ORDER_DUE)
            (void)announce(o);
        else
            ask(o);
    }
}

void shard_order_close(struct shard_set *all)
{
    for (struct shard_order *o; (o = all->orders) != NULL; free(o))
        all->orders = o->next;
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
    struct shard_set *all = shard_set_of(s);
    struct shard_txn *t =
        all != NULL ? shard_txn_new(all, database, s->open_bits[database], on_cut, NULL) : NULL;

    if (t == NULL)
        return -ERR_NOMEM;
    t->token = token;
    t->backup = backup;
    return shard_txn_start_run(t, SHARD_CUTS, run_cut);
}
