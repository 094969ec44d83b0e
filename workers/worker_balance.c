/* Which workers of the node should take new connections. Runs in a worker, and only when clients connect or the worker
 * declines them.
 *
 * A connection's system calls cost several times as much as the execution of its commands. So a worker that executes most
 * of the node's commands as a leader leaves the connections to the others. Each worker judges that for itself. If two
 * disagree, connections are spread less evenly for a second. */
#include "workers/worker_balance.h"

#include "base/number.h"
#include "workers/worker.h"

/* With fewer workers, the others would be busier with all connections than the leader is with its share. */
#define LEAST_WORKERS 8

/* A verdict rests on at least so many commands and so much time. */
#define SAMPLE_COMMANDS 10000
#define SAMPLE_US       1000000u

struct sample {
    uint64_t at_us, commands, executed[LIMIT_WORKERS];
    uint16_t busy_leader;
};

/* NULL while that worker is down. */
static const struct counter_block *counters_of(const struct worker *w, uint16_t i)
{
    if (i == w->index)
        return &w->seg.body->counters;
    return !w->sibling_restarts[i] && segment_mapped(&w->sibling[i].segment)
               ? &w->sibling[i].body->counters
               : NULL;
}

static uint64_t count_of(const struct worker *w, uint16_t i, enum counter counter)
{
    const struct counter_block *counters = counters_of(w, i);

    return counters != NULL ? counter_get(counters, counter) : 0;
}

/* A restarted worker counts from zero. */
static uint64_t growth(uint64_t before, uint64_t now)
{
    return now >= before ? now - before : now;
}

static uint16_t find_busy_leader(void *arg)
{
    static struct sample last = {.busy_leader = CLIENTS_NO_WORKER};
    const struct worker *w = arg;

    if (w->workers < LEAST_WORKERS || w->engine.now_us < last.at_us + SAMPLE_US)
        return last.busy_leader;
    struct sample now = {.at_us = w->engine.now_us, .busy_leader = CLIENTS_NO_WORKER};
    uint64_t total = 0;

    for (uint16_t i = 0; i < w->workers; i++) {
        now.commands += count_of(w, i, CTR_commands);
        now.executed[i] = count_of(w, i, CTR_linearizable_requests);
        total += growth(last.executed[i], now.executed[i]);
    }
    /* A leader also executes the commands of other nodes' clients. */
    total = max_u64(total, growth(last.commands, now.commands));
    if (total < SAMPLE_COMMANDS)
        return last.busy_leader;
    for (uint16_t i = 0; i < w->workers; i++)
        if (growth(last.executed[i], now.executed[i]) > total / 3 * 2)
            now.busy_leader = i;
    last = now;
    return now.busy_leader;
}

static void wake_emptiest(void *arg)
{
    struct worker *w = arg;
    uint64_t fewest = UINT64_MAX;
    uint16_t emptiest = w->index, busy_leader = find_busy_leader(w);

    for (uint16_t i = 0; i < w->workers; i++) {
        uint64_t clients = count_of(w, i, CTR_clients_current);

        if (i != w->index && i != busy_leader && counters_of(w, i) != NULL && clients < fewest) {
            fewest = clients;
            emptiest = i;
        }
    }
    if (emptiest != w->index && engine_has_ring(&w->engine))
        (void)link_set_send(w->links, w->view.self, emptiest, &(struct msg){.kind = MSG_PING});
}

void worker_balance_open(struct worker *w)
{
    w->engine.wake_emptiest = wake_emptiest;
    w->engine.find_busy_leader = find_busy_leader;
}
