/* The operators who shard the database, and each node's gossipd, which spreads the map with delays. */
#include "core/linearizable/group/group_place.h"
#include "core/linearizable/shard/shard_client.h"
#include "tests/group/sharded.h"

#define OPERATORS 2

struct admin {
    struct worker *worker; /* NULL: it has no request */
    uint8_t bits;
    uint64_t next_ms;
};

static struct {
    struct admin operators[OPERATORS];
    uint32_t speed;  /* per cent of the steps in which a node learns something */
    bool done;       /* an operator has been told OK for all shards */
    uint32_t rivals; /* requests that a second operator has left, without faults */
    uint32_t
        fickle; /* per cent of the requests under faults that are for fewer shards, and so may cancel */
    bool present;
    bool is_open[GROUPS];
    const struct node *deaf;
} map;

#define FOR_OPERATORS(o) for (struct admin *o = map.operators; o < map.operators + OPERATORS; o++)

void sharding_start(void)
{
    map.speed = (uint32_t[]){4, 15, 60}[below(3)];
    map.fickle = (uint32_t[]){0, 10, 35}[below(3)];
    world_schedule(EVENT_SHARDING, NULL, below(100), 0);
}

bool sharding_is_open(void)
{
    FOR_NODES (n)
        if (n->shards.bits == world.shard_bits)
            return true;
    return false;
}

static struct ring_shards read_replicas(struct node *n)
{
    struct ring_shards shards = {0};
    struct group_status s;

    FOR_SHARDS (g) {
        worker_status(n, g, &s);
        if (s.era > world.era[g] && map.is_open[g])
            world_fail("creation: an attempt has bootstrapped group %u again, although it was open",
                       g);
        world.era[g] = (uint32_t)max_u64(world.era[g], s.era);
        map.is_open[g] |= s.shards.bits > 0 && s.era == world.era[g];
        if (s.shards.announced_bits > world.shard_bits || s.shards.bits > s.shards.announced_bits)
            world_fail("map: group %u has shards that nobody has asked for", g);
        ring_shards_merge(&shards, s.shards);
    }
    return shards;
}

static void gossip(struct node *n)
{
    const struct node *peer = world_any_worker()->node;
    bool changed = ring_shards_merge(&n->shards, read_replicas(n));

    if (peer->workers[0].set != NULL && !world.cut[peer->number][n->number])
        changed |= ring_shards_merge(&n->shards, peer->shards);
    if (!changed)
        return;
    LOG("node %d knows %u shards, and %u announced ones", n->number, 1u << n->shards.bits,
        1u << n->shards.announced_bits);
    FOR_WORKERS (w, n)
        if (w->set != NULL)
            world_schedule(EVENT_VIEW, w, below(world.chaos && chance(20) ? 500 : 20), 0);
}

void sharding_spread(void)
{
    struct ring_shards all = {0};
    bool changed = false;

    FOR_NODES (n) {
        ring_shards_merge(&all, n->shards);
        ring_shards_merge(&all, read_replicas(n));
    }
    FOR_NODES (n)
        changed |= ring_shards_merge(&n->shards, all);
    if (changed)
        rings_gossip();
}

/* Some ask for fewer shards, and some repeat the request long after it has succeeded. */
static void operate(struct admin *o)
{
    struct worker *w = world_any_worker();

    if (!map.present || o->worker != NULL || world.now_ms < o->next_ms || !worker_runs(w) ||
        (map.done && (!world.chaos || below(300) != 0)))
        return;
    o->bits =
        world.chaos && chance(map.fickle) ? (uint8_t)below(world.shard_bits) : world.shard_bits;
    worker_enter(w);
    if (group_set_shard(w->set, world.group_count, o->bits,
                        world.ordered ? SHARD_ORDER_ON : SHARD_ORDER_OFF,
                        SHARDED_TOKEN | OPERATOR_TOKEN | (uint64_t)(o - map.operators)) == 0) {
        LOG("%d.%u is asked for %u shards", w->node->number, w->index, 1u << o->bits);
        o->worker = w;
    }
    worker_leave(w);
    if (!map.done)
        faults_aim(w);
}

void sharding_step(void)
{
    if (world.fails_over)
        return;
    world_schedule(EVENT_SHARDING, NULL, 1 + below(20), 0);
    FOR_NODES (n) {
        if (n->workers[0].set != NULL && n != map.deaf && chance(map.speed))
            gossip(n);
        else if (!map.done)
            read_replicas(n);
    }
    operate(&map.operators[0]);
    if (chance(4) && (world.chaos || map.rivals > 0)) {
        map.rivals -= !world.chaos;
        operate(&map.operators[1]);
    }
    txn_cache_check();
}

void sharding_reply(uint64_t token, int status, struct slice reply)
{
    struct admin *o = &map.operators[token];

    if (o->worker == NULL)
        world_fail("replies: an operator gets a reply that it does not wait for");
    LOG("the request for %u shards ends: %s", 1u << o->bits,
        status == 0 ? history_printable(reply) : err_name(status));
    if (world.errors_forbidden && (status != 0 || reply.data[0] != '+'))
        world_fail("progress: a split fails without a fault: %s",
                   status == 0 ? history_printable(reply) : err_name(status));
    map.done |= status == 0 && reply.data[0] == '+' && o->bits == world.shard_bits;
    *o = (struct admin){.next_ms = world.now_ms + below(100)};
}

void sharding_disconnect(const struct worker *w)
{
    FOR_OPERATORS (o)
        if (o->worker == w)
            o->worker = NULL;
}

void sharding_deafen(const struct node *n)
{
    map.deaf = n;
}

void sharding_repeat(void)
{
    map.present = true;
    map.done = false;
    map.rivals = below(4);
    FOR_OPERATORS (o)
        o->bits = 0;
}

void sharding_leave(void)
{
    map.present = false;
}

static bool is_done(void)
{
    FOR_OPERATORS (o)
        if (o->worker != NULL)
            return false;
    return map.done;
}

static bool all_know(void)
{
    FOR_NODES (n)
        FOR_WORKERS (w, n)
            if (w->set != NULL && w->ring->view.shards[world.group_count].bits != world.shard_bits)
                return false;
    return true;
}

/* A database whose leaders can be in another data centre has a longer request_timeout. */
static uint64_t database_timeout_ms(void)
{
    uint64_t longest_ms = world.timeout_ms;

    FOR_NODES (n)
        FOR_WORKERS (w, n)
            if (w->set != NULL)
                longest_ms =
                    max_u64(longest_ms, group_place_timeout_ms(&w->ring->view, world.group_count,
                                                               world.timeout_ms));
    return longest_ms;
}

void sharding_finish(void)
{
    /* Clients that flush all the time can keep a copy from ending. */
    if (!world_run_until(is_done, 10 * (uint64_t)ELECTION_MS))
        progress_pause_clients();
    /* An attempt whose initial voter has lost its first write ends only after 15 timeouts. The next one succeeds. */
    world_run_until(is_done, 15 * database_timeout_ms());
    progress_await(is_done, "the database cannot be sharded");
    world.clients_run = true;
    progress_await(all_know, "the map does not reach all workers");
}
