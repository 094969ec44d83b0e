/* Routing hints for cluster clients. Runs in workers; only reads the ring view. */
#include "workers/route.h"

#include "workers/call.h"

/* The ring view says it seconds later where a node has ended. */
static bool is_up(const struct engine *e, uint16_t member)
{
    if (member == e->view->self)
        return !e->leaving;
    return e->view->members[member].state <= MEMBER_SUSPECT &&
           (e->ended == NULL || !e->ended(e->arg, member));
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

bool route_slot(const struct engine *e, uint16_t slot, uint16_t *member, uint16_t *worker)
{
    if (e->view == NULL || e->index == NULL || e->view->epoch == 0)
        return false;
    const struct ring_walk *walk = &e->index->walk[partition_of(e, slot)];

    *member = e->view->self;
    for (unsigned i = 0; i < walk->count; i++) {
        if (is_up(e, walk->member[i])) {
            *member = walk->member[i];
            break;
        }
    }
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

void route_note(struct engine *e)
{
    for (uint32_t p = 0; e->index != NULL && p < e->index->partitions; p++)
        if (route_is_here(e, p))
            e->routed_us[p] = e->now_us;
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
    return e->answers == NULL || e->answers(e->arg, member, worker);
}

/* Another replica of the slot that answers. */
static bool find_other(const struct engine *e, uint16_t slot, uint16_t *member, uint16_t *worker)
{
    const struct ring_walk *walk = &e->index->walk[partition_of(e, slot)];

    for (unsigned i = 0; i < walk->primaries; i++) {
        *member = walk->member[i];
        *worker = worker_at(e, slot, *member);
        if (*member != e->view->self && is_up(e, *member) && answers(e, *member, *worker))
            return true;
    }
    return false;
}

/* Libraries send a single command again that is answered MOVED, but some do not send one of a pipeline. */
static bool is_alone(const struct conn *conn)
{
    return conn->owed == 0 && buf_len(&conn->out.buf) == 0 &&
           conn->unread.len == conn->parser.consumed;
}

/* Many libraries ask for a new map when they are answered MOVED, and at no other time. What they have for a node that
 * is lost comes to nobody who could say so: something else has to be answered MOVED. */
static bool has_news(const struct call *call)
{
    return call->conn->told.losses != call->engine->losses && is_alone(call->conn);
}

/* What has arrived behind the command that runs. */
struct behind {
    uint32_t keyed, alike; /* commands with a key, and those of them that are of its slot */
    bool unknown;          /* more follows, of which that cannot be said */
};

static struct behind look_behind(const struct conn *conn, uint16_t slot)
{
    struct behind b = {0};

    for (size_t at = conn->parser.consumed, len; at < conn->unread.len && !b.unknown; at += len) {
        struct slice words[2];

        len = resp_parse_peek(slice_of(conn->unread.data + at, conn->unread.len - at), words);
        const struct command *command = len > 0 ? command_find(words[0]) : NULL;

        b.unknown = len == 0 || (command != NULL && command_is_container(command));
        if (command == NULL || command->first != 1)
            continue;
        b.keyed++;
        b.alike += position_slot_of_key(words[1]) == slot;
    }
    return b;
}

/* If so, those of its slot behind it are due. */
static bool may_tell(struct conn *conn, const struct engine *e, uint16_t slot)
{
    struct route_told *t = &conn->told;

    if (t->epoch != e->view->epoch || t->losses != e->losses)
        t->moved = t->due;
    t->epoch = e->view->epoch;
    t->losses = e->losses;
    if (t->moved == ROUTE_MOVED)
        return false;
    struct behind b = look_behind(conn, slot);

    if (t->moved + 1 + b.alike > ROUTE_MOVED) {
        t->moved =
            ROUTE_MOVED; /* or the last of them would be: some libraries repeat no part of a pipeline */
        return false;
    }
    if (b.unknown) {
        t->unjudged = b.keyed;
        return false;
    }
    t->moved += 1 + b.alike;
    for (uint32_t i = 0; i < b.alike; i++)
        t->due_slots[t->due++] = slot;
    return true;
}

static bool take_due(struct route_told *t, uint16_t slot)
{
    for (uint8_t i = 0; i < t->due; i++)
        if (t->due_slots[i] == slot) {
            t->due_slots[i] = t->due_slots[--t->due];
            return true;
        }
    return false;
}

/* Is the client to be sent on? Member and worker are those of the map, and may become others. */
static bool is_to_tell(struct call *call, uint16_t slot, uint16_t *member, uint16_t *worker)
{
    const struct engine *e = call->engine;
    struct conn *conn = call->conn;
    bool unjudged = conn->told.unjudged > 0;

    conn->told.unjudged -= unjudged;
    if (take_due(&conn->told, slot))
        return true;
    bool is_here = (*member == e->view->self && *worker == e->worker) || serves_reads(call, slot);

    if (is_here ? !has_news(call) || !find_other(e, slot, member, worker)
                : !answers(e, *member, *worker))
        return false;
    return !unjudged && (!e->leaving || is_alone(conn)) && may_tell(conn, e, slot);
}

bool route_moved(struct call *call)
{
    const struct engine *e = call->engine;
    uint16_t member, worker;
    uint16_t slot = position_slot_of_key(call->argv[call->command->first]);

    if (!route_slot(e, slot, &member, &worker) || !is_to_tell(call, slot, &member, &worker))
        return false;
    call->clients->stats.moved++;
    const struct member *m = &e->view->members[member];
    call_errorf(call, "MOVED %u %s:%u", slot, m->address, m->worker_port + worker);
    return true;
}
