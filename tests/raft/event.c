/* Events, and a network that loses, duplicates, delays and so reorders. */
#define RANDOM_STREAM RANDOM_NETWORK
#include "tests/raft/sim.h"

#include <stdlib.h>

static struct event *add(enum event_kind kind, int node, uint64_t delay_ms, size_t bytes)
{
    struct event *e = malloc(sizeof *e + bytes);

    ASSERT(e != NULL);
    *e = (struct event){.kind = kind, .node = node, .life = world.nodes[node].life};
    timeline_add(e, world.now_ms + delay_ms);
    return e;
}

struct event *event_add(enum event_kind kind, int node, uint64_t delay_ms)
{
    return add(kind, node, delay_ms, 0);
}

/* Returns the size of the message's BYTES fields. If `to` is not NULL, moves them there. */
static size_t move_bytes(struct raft_msg *m, uint8_t *to)
{
    size_t len = 0;

    switch (m->kind) {
#define MESSAGE(name, number, text)                                                                \
    case number: {                                                                                 \
        __attribute__((unused)) struct raft_msg_##name *body = &m->u.name;
#define BYTES(field)                                                                               \
    if (to != NULL && body->field.len > 0)                                                         \
        body->field.data = memcpy(to + len, body->field.data, body->field.len);                    \
    len += body->field.len;
#define END(name)                                                                                  \
    break;                                                                                         \
    }
#include "core/linearizable/raft/raft_msg.def"
    }
    return len;
}

/* Returns the time until the bytes have crossed the node's slow link. */
static uint64_t queue_on_link(struct node *n, size_t bytes)
{
    if (n->link_busy_ms < world.now_ms)
        n->link_busy_ms = world.now_ms;
    n->link_busy_ms += bytes * 1000 / n->link_rate;
    return n->link_busy_ms - world.now_ms;
}

void net_send(enum event_kind kind, int from, int to, const struct raft_msg *m)
{
    const struct profile *p = &world.profile;
    struct raft_msg copy = m != NULL ? *m : (struct raft_msg){0};

    if (world.cut[from][to] || (world.chaos && chance(p->loss)))
        return;
    for (int copies = 1 + (world.chaos && chance(p->duplicates)); copies > 0; copies--) {
        uint64_t delay_ms = 1 + world.round_trip_ms / 2;

        if (world.chaos)
            delay_ms += below(chance(p->delays) ? (chance(20) ? 1500 : 60) : p->jitter_ms);
        if (kind == EVENT_MESSAGE && world.nodes[to].link_rate > 0)
            delay_ms += queue_on_link(&world.nodes[to], move_bytes(&copy, NULL));
        struct event *e = add(kind, to, delay_ms, move_bytes(&copy, NULL));

        e->from = from;
        e->msg = copy;
        move_bytes(&e->msg, e->bytes);
    }
}
