/* Runs the request of a transaction across shards. A short request runs directly, and runs again if it has missed a
 * row. A script or a long request needs one of the host's few *runners*, where it can be suspended. */
#include "core/linearizable/shard/shard_txn.h"

/* After so many runs that have missed a row, a request gets a runner, where it can wait instead. */
#define DIRECT_MISSES 3

/* A blocking command that proves long has something to return, so its runner needs no `wait`. */
static bool needs_runner(const struct shard_txn *t)
{
    if (t->run != NULL || t->all->set->host.suspend == NULL)
        return false;
    return t->flags & GROUP_SCRIPT || t->miss == SHARD_TOO_LONG ||
           (t->misses >= DIRECT_MISSES && t->wait == NULL);
}

bool shard_runner_acquire(struct shard_txn *t)
{
    struct shard_router *all = t->all;

    ASSERT(t->phase == SHARD_EXECUTING);
    if (t->runner != GROUP_RUNNERS || !needs_runner(t))
        return true;
    for (t->runner = 0; t->runner < GROUP_RUNNERS; t->runner++) {
        if (all->runners[t->runner] == NULL) {
            all->runners[t->runner] = t;
            return true;
        }
    }
    shard_txn_enlist(t, &all->awaiting_runner);
    /* A transaction that waits for a lock must give up its runner, because this one may hold that lock. */
    for (uint32_t i = 0; i < GROUP_RUNNERS; i++)
        if (all->runners[i]->queued_participants > 0)
            shard_txn_make_ready(all->runners[i]);
    return false;
}

void shard_runner_release(struct shard_txn *t)
{
    const struct group_set_host *host = &t->all->set->host;

    if (t->runner == GROUP_RUNNERS)
        return;
    if (t->suspended)
        ASSERT(host->resume(host->context, group_id(GROUP_NUMBERS + t->runner), true) !=
               GROUP_SUSPENDED);
    t->suspended = false;
    t->leader.memory = 0;
    t->all->runners[t->runner] = NULL;
    t->runner = GROUP_RUNNERS;
    if (t->all->awaiting_runner.first != NULL)
        shard_txn_make_ready(t->all->awaiting_runner.first);
}

void shard_txn_wake_runner(struct group_set *s, uint32_t runner)
{
    if (s->shards != NULL && runner < GROUP_RUNNERS && s->shards->runners[runner] != NULL)
        shard_txn_make_ready(s->shards->runners[runner]);
}

static int run_builtin(struct shard_txn *t)
{
    struct data_txn txn;

    data_begin(&txn, &t->keyspace, &t->effects);
    t->run(t, &txn);
    if (t->reply.failed)
        data_txn_fail(&txn, -ERR_NOMEM);
    int rc = data_end(&txn);

    if (rc != 0) {
        resp_clear(&t->reply);
        t->reply.failed = false;
        resp_error(&t->reply, txn.failure);
    }
    return rc;
}

void shard_runner_clear_wait(struct data_wait *wait)
{
    group_block_free_wait(wait);
    *wait = (struct data_wait){.woken = wait->woken, .ready = wait->ready};
}

int shard_runner_run(struct shard_txn *t)
{
    const struct group_set_host *host = &t->all->set->host;
    struct group_id runner = group_id(GROUP_NUMBERS + t->runner);

    if (t->suspended)
        return host->resume(host->context, runner, false);
    shard_view_begin(t);
    if (t->wait != NULL)
        shard_runner_clear_wait(t->wait);
    if (t->runner != GROUP_RUNNERS)
        return host->script(host->context, runner, &t->keyspace, &t->effects,
                            buf_slice(&t->request), t->flags & (GROUP_WRITE | GROUP_SCRIPT),
                            &t->reply);
    if (t->run != NULL)
        return run_builtin(t);
    return data_request_execute_waiting(&t->keyspace, &t->effects, buf_slice(&t->request),
                                        t->flags & GROUP_WRITE, &t->reply, t->wait);
}
