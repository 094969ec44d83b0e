/* The course of a run with reads from followers: faults under load, healing, perhaps a lost majority, and a drill. */
#include "tests/group/followers/followers.h"

#include <stdio.h>

#define CHAOS_MS       5000
#define DRILL_BOUND_MS 1000
#define TTL_MS         200
#define ATTEMPTS       50

static uint64_t bound_ms;

void follower_run_choose(void)
{
    struct profile *p = &world.profile;

    if (world.shard_bits > 0)
        world.group_count = !world.groups.db0_linearizable;
    else
        world.group_count = 1 + !world.groups.db0_linearizable;
    world.groups.databases = (uint8_t)(follower_database() + 1);
    p->clients = 0;
    p->queues = p->coordination = p->stream_clients = false;
    bound_ms = (uint64_t[]){100, 300, 1000, 20000}[below(4)];
    /* A forced recovery waits until the bound has passed. */
    p->disaster &= bound_ms <= DRILL_BOUND_MS;
    LOG("database %u has a max-staleness of %lu ms", follower_database(), bound_ms);
}

static const struct follower_op *write_somehow(const char *format)
{
    for (int i = 0; i < ATTEMPTS; i++) {
        const struct follower_op *op =
            follower_clients_request(direct_worker(), GROUP_WRITE, format);

        if (op->status == 0 && op->reply.data[0] != '-')
            return op;
        world_run(ELECTION_MS);
    }
    world_fail("progress: %s fails again and again", format);
}

static void set_bound(uint64_t ms)
{
    char text[64];

    snprintf(text, sizeof text, "CW.DATABASE SET max-staleness %lums", ms);
    write_somehow(text);
}

static void heal(void)
{
    progress_heal();
    world.clients_run = false;
    follower_clients_await_idle();
}

static void endure_faults(uint64_t ms)
{
    world.clients_run = true;
    faults_start();
    world_run(ms);
    heal();
}

static void expect(const struct follower_op *op, int status, const char *start, const char *failure)
{
    if (op->status != status || !slice_has_prefix(op->reply, slice_str(start)))
        world_fail("%s: it gets %d %s", failure, op->status, history_printable(op->reply));
}

static void endure_disaster(void)
{
    struct group_id group = follower_clients_group(0);

    write_somehow("SET %sanchor 1");
    struct group_token token = follower_clients_token();

    follower_check_suspend();
    world.clients_run = true;
    disaster_lose_majority(group.number);
    if (world.shard_bits > 0)
        sharding_repeat();
    heal();
    set_bound(bound_ms);
    world_run(bound_ms);
    worker_set_timeouts(LONG_TIMEOUT_MS);
    expect(follower_clients_after(direct_worker(), &token), GROUP_FROM_REPLICA,
           "-BADTOKEN the token is from before", "tokens: one of a lost era is not refused");
    follower_check_forget();
    endure_faults(CHAOS_MS / 3);
}

static void drill_tokens(struct worker *w)
{
    write_somehow("SET %sanchor 1");
    struct group_token token = follower_clients_token();

    expect(follower_clients_after(w, &token), GROUP_FROM_REPLICA, "+OK",
           "tokens: a good one is refused");
    token.seen[group_shard(follower_clients_group(0))].index += 1000;
    expect(follower_clients_after(w, &token), GROUP_FROM_REPLICA,
           "-BADTOKEN the token is from the future", "tokens: one from the future is not refused");
}

/* A replica stays fresh while the database is idle. Once it is cut off, it serves until the bound. */
static void drill_cut(struct worker *w)
{
    world_run(3 * (uint64_t)DRILL_BOUND_MS);
    expect(follower_clients_request(w, 0, "GET %sanchor"), GROUP_FROM_REPLICA, "$1",
           "progress: no replica serves an idle database");
    write_somehow("PSETEX %sbrief 200 1");
    world_run(TTL_MS / 2);
    faults_isolate(w->node, true, true);
    world_run(TTL_MS);
    expect(follower_clients_request(w, 0, "GET %sbrief"), GROUP_FROM_REPLICA, "$-1",
           "expiry: a replica that is cut off does not hide an expired key");
    world_run(DRILL_BOUND_MS);
    const struct follower_op *op = follower_clients_request(w, 0, "GET %sanchor");

    if (op->status >= 0)
        world_fail("bounded staleness: a replica that is cut off serves beyond the bound");
    memset(world.cut, 0, sizeof world.cut);
    progress_await(progress_converged,
                   "the groups have not reached the wanted members after a drill");
}

static void drill_uses(struct worker *w)
{
    write_somehow("CW.DATABASE SET maxmemory-policy allkeys-lru");
    write_somehow("SET %sanchor 1");
    world_run(2 * (uint64_t)DRILL_BOUND_MS);
    expect(follower_clients_request(w, 0, "GET %sanchor"), GROUP_FROM_REPLICA, "$1",
           "progress: no replica serves a cache");
    world_run(ELECTION_MS);
    expect(write_somehow("OBJECT IDLETIME %sanchor"), 0, ":0",
           "recency: a read at a replica does not count as a use");
}

static void drill(void)
{
    const struct wish *wish = &wishes[follower_clients_group(0).number];
    const struct node *n = wish->nodes[below(wish->count)];
    struct worker *w = &world.nodes[n->number].workers[below(n->worker_count)];

    worker_set_timeouts(LONG_TIMEOUT_MS);
    set_bound(DRILL_BOUND_MS);
    drill_tokens(w);
    drill_uses(w);
    if (wish->count > 1)
        drill_cut(w);
    set_bound(0);
    world_run(DRILL_BOUND_MS);
    expect(follower_clients_request(w, 0, "GET %sanchor"), 0, "$1",
           "bounded staleness: without a bound, the leader does not serve a read");
}

void follower_run(void)
{
    world.bootstrapped = true;
    rings_gossip();
    if (world.shard_bits > 0) {
        sharding_start();
        sharding_repeat();
    }
    follower_clients_start();
    world.clients_run = false;
    /* The clients leave the database empty until it has its shards. */
    if (world.shard_bits > 0)
        progress_await(sharding_is_open, "the database cannot be sharded");
    heal();
    follower_check_set_bound(bound_ms);
    set_bound(bound_ms);
    endure_faults(CHAOS_MS);
    /* The rest takes a local network for granted. */
    if (world.dc_count > 0)
        return;
    if (world.profile.disaster)
        endure_disaster();
    drill();
}
