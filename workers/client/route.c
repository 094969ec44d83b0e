/* Routing hints for cluster clients. Runs in workers; only reads the ring view. */
#include "workers/client/route.h"

#include "base/check.h"
#include "base/hash.h"
#include "core/ring/endpoint.h"
#include "workers/client/call.h"

/* The ring view says it seconds later where a node has ended. */
bool route_is_up(const struct engine *e, uint16_t member)
{
    if (member == e->view->self)
        return !e->departed;
    return e->view->members[member].state <= MEMBER_SUSPECT && !e->ended(e->arg, member);
}

static uint32_t partition_of(const struct engine *e, uint16_t slot)
{
    return (uint32_t)slot >> (14 - e->view->q_bits);
}

/* The worker of a member that has the slot there. */
static uint16_t worker_at(const struct engine *e, uint16_t slot, uint16_t member)
{
    return ring_worker_of(partition_of(e, slot), e->view->members[member].workers);
}

/* The first member that is up. A degraded one yields to a later primary. */
static uint16_t first_up(const struct engine *e, const struct ring_walk *walk)
{
    for (unsigned i = 0; i < walk->primaries; i++)
        if (route_is_up(e, walk->member[i]) && !ring_is_degraded(e->view, walk->member[i]))
            return walk->member[i];
    for (unsigned i = 0; i < walk->count; i++)
        if (route_is_up(e, walk->member[i]))
            return walk->member[i];
    return e->view->self;
}

bool route_slot(const struct engine *e, uint16_t slot, uint16_t *member, uint16_t *worker)
{
    if (e->view == NULL || e->index == NULL || e->view->epoch == 0)
        return false;
    *member = first_up(e, &e->index->walk[partition_of(e, slot)]);
    if (*member >= e->view->member_count)
        return false;
    *worker = worker_at(e, slot, *member);
    return true;
}

bool route_is_here(const struct engine *e, uint32_t partition)
{
    uint16_t member, worker;

    return route_slot(e, (uint16_t)(partition << (14 - e->view->q_bits)), &member, &worker) &&
           member == e->view->self && worker == e->worker;
}

static bool can_serve(const struct engine *e, uint16_t member)
{
    return member < e->view->member_count && e->view->members[member].workers > 0 &&
           route_is_up(e, member);
}

/* A replica follows its leader for free. Elsewhere the preferred leader is right unless it is down or degraded, so only then does this
 * worker ask. */
uint16_t route_master_of(const struct engine *e, struct group_id group)
{
    struct group_status replica = {0};
    uint16_t members[LIMIT_REPLICAS];

    e->replica(e->arg, group, &replica);
    uint16_t leader = ring_find(e->view, &replica.leader);

    if (can_serve(e, leader))
        return leader;
    uint32_t count = group_place_leader_first(e->view, e->index, group, members);

    /* Clients stay in their data centre, where any node can forward for them. */
    if (count == 0 || datacenter_is_remote(e->view, members[0]))
        count = group_place_locally(e->view, e->index, group, members);
    else if ((!can_serve(e, members[0]) || e->view->members[members[0]].degraded != DEGRADED_NO) &&
             group_exists(&e->view->groups, group_database(group)) &&
             can_serve(e, leader = group_set_probe_leader(e->group_set, group).member))
        return leader;
    for (uint32_t i = 0; i < count; i++)
        if (can_serve(e, members[i]))
            return members[i];
    /* The map is local, also if the group is in another data centre. */
    count = group_place_locally(e->view, e->index, group, members);
    for (uint32_t i = 0; i < count; i++)
        if (can_serve(e, members[i]))
            return members[i];
    return e->view->self;
}

void route_shard(const struct engine *e, uint32_t shard, uint16_t *member, uint16_t *worker)
{
    struct group_id group = group_of_shard(0, shard);

    *member = route_master_of(e, group);
    *worker = group_worker_of(group, e->view->members[*member].workers);
}

bool route_shard_is_here(const struct engine *e, uint32_t shard)
{
    uint16_t member, worker;

    route_shard(e, shard, &member, &worker);
    return member == e->view->self && worker == e->worker;
}

uint32_t route_shard_candidates(const struct engine *e, uint32_t shard,
                                uint16_t members[LIMIT_REPLICAS])
{
    struct group_id group = group_of_shard(0, shard);
    uint32_t count = group_place_leader_first(e->view, e->index, group, members);

    if (count == 0 || datacenter_is_remote(e->view, members[0]))
        return group_place_locally(e->view, e->index, group, members);
    return count;
}

/* Is this a read that this worker may serve as one of the replicas that clients are told of? */
static bool serves_reads(const struct call *call, uint16_t slot)
{
    const struct engine *e = call->engine;
    const struct ring_walk *walk = &e->index->walk[partition_of(e, slot)];

    if (!e->conf.advertise_replicas || call->command->flags & CMD_WRITE ||
        worker_at(e, slot, e->view->self) != e->worker)
        return false;
    for (unsigned i = 0; i < walk->primaries; i++)
        if (walk->member[i] == e->view->self)
            return true;
    return false;
}

/* A client that comes here because another worker has died is not sent back to it. */
static bool answers(const struct engine *e, uint16_t member, uint16_t worker)
{
    return e->answers(e->arg, member, worker);
}

/* Another replica of the slot that answers. */
static bool find_other(const struct engine *e, uint16_t slot, uint16_t *member, uint16_t *worker)
{
    const struct ring_walk *walk = &e->index->walk[partition_of(e, slot)];

    for (unsigned i = 0; i < walk->primaries; i++) {
        *member = walk->member[i];
        *worker = worker_at(e, slot, *member);
        if (*member != e->view->self && route_is_up(e, *member) &&
            !ring_is_degraded(e->view, *member) && answers(e, *member, *worker))
            return true;
    }
    return false;
}

/* Libraries send a single command again that is answered MOVED, but some do not send one of a pipeline. */
static bool is_alone(const struct conn *conn)
{
    return conn->owed == 0 && resp_len(&conn->out) == 0 &&
           conn->unread.len == conn->parser.consumed;
}

/* Many libraries ask for a new map when they are answered MOVED, and at no other time. What they have for a node that
 * is lost comes to nobody who could say so: something else has to be answered MOVED. */
static bool has_news(const struct call *call)
{
    return call->conn->told.losses != call->engine->losses && is_alone(call->conn);
}

/* How many commands of this slot are seen behind the one that runs? Inline ones cannot be looked at, and may all be. */
static uint32_t count_behind(const struct conn *conn, uint16_t slot)
{
    uint32_t count = 0;

    for (size_t at = conn->parser.consumed, len; at < conn->unread.len; at += len) {
        struct slice words[2];

        len = resp_parse_peek(slice_of(conn->unread.data + at, conn->unread.len - at), words);
        if (len == 0)
            return conn->unread.data[at] == '*' ? count : ROUTE_MOVED;
        const struct command *command = command_find(words[0]);

        count += command != NULL && command->first == 1 && position_slot_of_key(words[1]) == slot;
    }
    return count;
}

/* May the first command of a slot in this pipeline be sent on? Then those behind it are due. */
static bool may_begin(struct conn *conn, const struct engine *e, uint16_t slot)
{
    struct route_told *t = &conn->told;

    if (t->count == 0 && (t->epoch != e->view->epoch || t->losses != e->losses))
        *t = (struct route_told){.epoch = e->view->epoch, .losses = e->losses};
    if (t->served || t->moved == ROUTE_MOVED)
        return false;
    uint32_t behind = count_behind(conn, slot);

    t->served = t->moved + 1 + behind > ROUTE_MOVED;
    if (t->served)
        return false;
    t->moved += 1 + behind;
    t->due += behind;
    return true;
}

/* And a further one? */
static bool may_follow(struct route_told *t)
{
    if (t->due > 0)
        t->due--;
    else if (t->moved < ROUTE_MOVED)
        t->moved++;
    else
        return false;
    return true;
}

/* Would the client do better at another worker? Member and worker are those of the map, and may become others. */
static bool is_misled(const struct call *call, uint16_t slot, uint16_t *member, uint16_t *worker)
{
    const struct engine *e = call->engine;
    bool is_here = (*member == e->view->self && *worker == e->worker) || serves_reads(call, slot);

    if (e->leaving && !is_alone(call->conn))
        return false;
    return is_here ? has_news(call) && find_other(e, slot, member, worker)
                   : answers(e, *member, *worker);
}

static uint32_t hash_of_key(const struct call *call)
{
    struct slice key = call->argv[call->command->first];

    return (uint32_t)hash64(key.data, key.len);
}

static bool sends_on(struct call *call, uint16_t slot, uint16_t *member, uint16_t *worker)
{
    struct route_told *t = &call->conn->told;
    bool of_slot = false, of_key = false;

    for (uint8_t i = 0; i < t->count; i++) {
        of_slot |= t->sent_on[i].slot == slot;
        of_key |= t->sent_on[i].slot == slot && t->sent_on[i].hash == hash_of_key(call);
    }
    if (of_slot && !may_follow(t))
        return of_key;
    if (!of_slot &&
        !(is_misled(call, slot, member, worker) && may_begin(call->conn, call->engine, slot)))
        return false;
    ASSERT(t->count < ROUTE_MOVED);
    t->sent_on[t->count].slot = slot;
    t->sent_on[t->count++].hash = hash_of_key(call);
    return true;
}

bool route_moved(struct call *call)
{
    const struct engine *e = call->engine;
    uint16_t member, worker;
    uint16_t slot = position_slot_of_key(call->argv[call->command->first]);

    if (!route_slot(e, slot, &member, &worker) || !sends_on(call, slot, &member, &worker))
        return false;
    call->clients->stats.moved++;
    const struct member *m = &e->view->members[member];
    call_errorf(call, "MOVED %u %s:%u", slot, endpoint_host(m), endpoint_worker_port(m, worker));
    return true;
}
