/* The event queue, and a network that loses, duplicates, delays and so reorders. */
#include "tests/raft/sim.h"

#include <stdlib.h>

struct slot {
    uint64_t at_ms, order;
    struct event *event;
};

static struct slot *heap;
static size_t count, capacity;
static uint64_t orders;

static bool earlier(const struct slot *a, const struct slot *b)
{
    return a->at_ms != b->at_ms ? a->at_ms < b->at_ms : a->order < b->order;
}

void event_postpone(struct event *e, uint64_t until_ms)
{
    struct slot slot = {until_ms, orders++, e};

    if (count == capacity) {
        capacity = capacity ? 2 * capacity : 256;
        heap = realloc(heap, capacity * sizeof *heap);
        ASSERT(heap != NULL);
    }
    size_t at = count++;

    for (; at > 0 && earlier(&slot, &heap[(at - 1) / 2]); at = (at - 1) / 2)
        heap[at] = heap[(at - 1) / 2];
    heap[at] = slot;
}

static struct event *add(enum event_kind kind, int node, uint64_t delay_ms, size_t bytes)
{
    struct event *e = malloc(sizeof *e + bytes);

    ASSERT(e != NULL);
    *e = (struct event){.kind = kind, .node = node, .life = world.nodes[node].life};
    event_postpone(e, world.now_ms + delay_ms);
    return e;
}

struct event *event_add(enum event_kind kind, int node, uint64_t delay_ms)
{
    return add(kind, node, delay_ms, 0);
}

struct event *event_next(uint64_t deadline_ms)
{
    if (count == 0 || heap[0].at_ms >= deadline_ms) {
        world.now_ms = deadline_ms;
        return NULL;
    }
    struct slot first = heap[0], moved = heap[--count];
    size_t at = 0;

    for (size_t child; (child = 2 * at + 1) < count; at = child) {
        child += child + 1 < count && earlier(&heap[child + 1], &heap[child]);
        if (!earlier(&heap[child], &moved))
            break;
        heap[at] = heap[child];
    }
    heap[at] = moved;
    world.now_ms = first.at_ms;
    return first.event;
}

void event_clear(void)
{
    while (count > 0)
        free(heap[--count].event);
    orders = 0;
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
#include "core/raft/raft_msg.def"
    }
    return len;
}

void net_send(enum event_kind kind, int from, int to, const struct raft_msg *m)
{
    const struct profile *p = &world.profile;
    struct raft_msg copy = m != NULL ? *m : (struct raft_msg){0};

    if (world.cut[from][to] || (world.chaos && chance(p->loss)))
        return;
    for (int copies = 1 + (world.chaos && chance(p->duplicates)); copies > 0; copies--) {
        uint64_t delay_ms = 1;

        if (world.chaos)
            delay_ms += below(chance(p->delays) ? (chance(20) ? 1500 : 60) : p->jitter_ms);
        struct event *e = add(kind, to, delay_ms, move_bytes(&copy, NULL));

        e->from = from;
        e->msg = copy;
        move_bytes(&e->msg, e->bytes);
    }
}
