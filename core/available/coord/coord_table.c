/* Slots of requests in flight: a free list whose last freed slot is used first (it is still in the
 * cache), ids that are never used twice, and a binary heap of deadlines. Forwarded requests all wait equally
 * long, so theirs come in order and are kept in a list instead. Runs in workers and in the
 * simulator. */
#include "core/available/coord/coord_impl.h"

#include "base/check.h"
#include "base/prefetch.h"
#include "core/waits.h"

#define SLOT_BITS 16

/* Slots join the free list one by one, so that it is empty only when all are taken. */
static void add_free_slot(struct table *t)
{
    struct request *r = &t->slots[t->ready];

    r->kind = REQUEST_FREE;
    r->is_tracked = false;
    r->id = t->generation << SLOT_BITS | t->ready;
    r->next_free = t->first_free;
    r->heap_at = COORD_NOWHERE;
    t->first_free = t->ready++;
}

void table_init(struct table *t, struct request *slots, uint32_t *heap, uint32_t count,
                uint64_t generation)
{
    *t = (struct table){.slots = slots,
                        .heap = heap,
                        .count = count,
                        .generation = generation,
                        .first_free = COORD_NOWHERE,
                        .line_first = COORD_NOWHERE,
                        .line_last = COORD_NOWHERE};
    ASSERT(count > 0 && count <= 1u << SLOT_BITS);
    add_free_slot(t);
}

static uint32_t slot_of(const struct request *r)
{
    return (uint32_t)(r->id & ((1u << SLOT_BITS) - 1));
}

/* With deep pipelines, a slot leaves the CPU's caches between two uses. This fetches what a forwarded request needs. */
__attribute__((always_inline)) static inline void prefetch_slot(const struct table *t,
                                                                uint32_t slot)
{
    if (slot == COORD_NOWHERE)
        return;
    const struct request *r = &t->slots[slot];

    prefetch_bytes(r, (size_t)3 * PREFETCH_LINE);
    __builtin_prefetch(r->member);
    __builtin_prefetch(r->worker);
    prefetch_bytes(&r->u.forward, (size_t)2 * PREFETCH_LINE);
}

void table_renew_id(struct request *r)
{
    r->id += 1u << SLOT_BITS;
    if (r->id >> SLOT_BITS == 0) /* 0 means "no answer wanted" in messages */
        r->id += 1u << SLOT_BITS;
}

struct request *table_take(struct table *t, enum request_kind kind)
{
    if (t->first_free == COORD_NOWHERE)
        return NULL;
    struct request *r = &t->slots[t->first_free];

    ASSERT(r->kind == REQUEST_FREE && r->heap_at == COORD_NOWHERE);
    t->first_free = r->next_free;
    if (t->first_free == COORD_NOWHERE && t->ready < t->count)
        add_free_slot(t);
    prefetch_slot(t, t->first_free);
    t->used++;
    table_renew_id(r);
    r->kind = (uint8_t)kind;
    r->flags = 0;
    r->is_batch = false;
    r->local_lsn = 0;
    r->due_us = UINT64_MAX;
    r->key = r->context = r->old = hold_nothing();
    return r;
}

struct request *table_find(struct table *t, uint64_t id)
{
    uint32_t slot = (uint32_t)(id & ((1u << SLOT_BITS) - 1));

    if (slot >= t->ready || t->slots[slot].id != id || t->slots[slot].kind == REQUEST_FREE)
        return NULL;
    return &t->slots[slot];
}

static void place_at(struct table *t, uint32_t at, uint32_t slot)
{
    t->heap[at] = slot;
    t->slots[slot].heap_at = at;
}

static void sift_up(struct table *t, uint32_t at)
{
    uint32_t slot = t->heap[at];
    uint64_t due = t->slots[slot].due_us;

    while (at > 0) {
        uint32_t parent = (at - 1) / 2;

        if (t->slots[t->heap[parent]].due_us <= due)
            break;
        place_at(t, at, t->heap[parent]);
        at = parent;
    }
    place_at(t, at, slot);
}

static void sift_down(struct table *t, uint32_t at)
{
    uint32_t slot = t->heap[at];
    uint64_t due = t->slots[slot].due_us;

    for (;;) {
        uint32_t child = 2 * at + 1;

        if (child >= t->heap_count)
            break;
        if (child + 1 < t->heap_count &&
            t->slots[t->heap[child + 1]].due_us < t->slots[t->heap[child]].due_us)
            child++;
        if (due <= t->slots[t->heap[child]].due_us)
            break;
        place_at(t, at, t->heap[child]);
        at = child;
    }
    place_at(t, at, slot);
}

static void leave_line(struct table *t, const struct request *r)
{
    prefetch_slot(t, r->later); /* answers mostly come in order */
    *(r->earlier == COORD_NOWHERE ? &t->line_first : &t->slots[r->earlier].later) = r->later;
    *(r->later == COORD_NOWHERE ? &t->line_last : &t->slots[r->later].earlier) = r->earlier;
}

static void unschedule(struct table *t, struct request *r)
{
    uint32_t at = r->heap_at;

    if (at == COORD_NOWHERE)
        return;
    r->heap_at = COORD_NOWHERE;
    if (at == TABLE_IN_LINE) {
        leave_line(t, r);
        return;
    }
    if (at == --t->heap_count)
        return;
    place_at(t, at, t->heap[t->heap_count]);
    sift_up(t, at);
    sift_down(t, at);
}

void table_schedule(struct table *t, struct request *r, uint64_t due_us)
{
    uint64_t before = r->due_us;

    if (r->heap_at == TABLE_IN_LINE)
        unschedule(t, r);
    r->due_us = due_us;
    if (due_us == UINT64_MAX) {
        unschedule(t, r);
    } else if (r->heap_at == COORD_NOWHERE) {
        t->heap[t->heap_count] = slot_of(r);
        sift_up(t, t->heap_count++);
    } else if (due_us < before) {
        sift_up(t, r->heap_at);
    } else if (due_us > before) {
        sift_down(t, r->heap_at);
    }
}

void table_schedule_last(struct table *t, struct request *r, uint64_t due_us)
{
    struct request *last = t->line_last != COORD_NOWHERE ? &t->slots[t->line_last] : NULL;

    if (r->heap_at != COORD_NOWHERE || due_us == UINT64_MAX ||
        (last != NULL && due_us < last->due_us)) {
        table_schedule(t, r, due_us);
        return;
    }
    r->due_us = due_us;
    r->heap_at = TABLE_IN_LINE;
    r->earlier = t->line_last;
    r->later = COORD_NOWHERE;
    t->line_last = *(last != NULL ? &last->later : &t->line_first) = slot_of(r);
}

struct request *table_first(const struct table *t)
{
    struct request *of_heap = t->heap_count > 0 ? &t->slots[t->heap[0]] : NULL;
    struct request *of_line = t->line_first != COORD_NOWHERE ? &t->slots[t->line_first] : NULL;

    return of_line == NULL || (of_heap != NULL && of_heap->due_us <= of_line->due_us) ? of_heap
                                                                                      : of_line;
}

void table_give(struct table *t, struct request *r)
{
    ASSERT(r->kind != REQUEST_FREE && t->used > 0);
    unschedule(t, r);
    r->kind = REQUEST_FREE;
    r->next_free = t->first_free;
    t->first_free = slot_of(r);
    t->used--;
}

/* What the requests wait for. */

static enum wait_cause cause_of(const struct request *r)
{
    if (r->wait == WAIT_DISK || (r->wait == WAIT_EARLIER_WRITE && r->u.cold.kind != COLD_PARKED))
        return WAIT_ON_DISK_READ;
    return r->wait == WAIT_PULL ? WAIT_ON_REPLICAS : WAIT_ON_QUEUE;
}

static void count_request(const struct coord *c, const struct request *r, struct waits *waits)
{
    switch ((enum request_kind)r->kind) {
    case REQUEST_PUT:
        waits->on[r->u.put.durable ? WAIT_ON_REPLICAS : WAIT_ON_SYNC] += !r->u.put.answered;
        break;
    case REQUEST_GET: {
        bool syncs = r->u.get.setup.blocking && r->local_lsn > c->acks.done;

        waits->on[syncs ? WAIT_ON_SYNC : WAIT_ON_REPLICAS] += !r->u.get.answered;
        break;
    }
    case REQUEST_PUT_AWAY:
    case REQUEST_GET_AWAY:
        waits->on[WAIT_ON_FORWARDED] +=
            r->u.forward.at >= r->u.forward.count || r->member[r->u.forward.at] != c->view->self;
        break;
    case REQUEST_AFTER:
    case REQUEST_QUERY:
        waits->on[WAIT_ON_REPLICAS]++;
        break;
    case REQUEST_SHARE:
        waits->on[WAIT_ON_REPLICAS] += r->u.share.count;
        break;
    case REQUEST_RMW: /* its read has ended */
    case REQUEST_COLD:
        waits->on[cause_of(r)]++;
        break;
    case REQUEST_BATCH:
        waits->on[WAIT_ON_QUEUE]++;
        break;
    case REQUEST_FREE:
        break;
    }
}

/* A write that needs no other replica has no request in the table. */
static void count_lone_writes(const struct acks *a, struct waits *waits)
{
    for (uint32_t i = a->head; i != a->tail; i++)
        waits->on[WAIT_ON_SYNC] += a->ring[i & a->mask].kind == ACK_WRITE;
}

/* A request that is not scheduled waits for another one, which is. */
void coord_waits_count(const struct coord *c, struct waits *waits)
{
    const struct table *t = &c->table;

    for (uint32_t i = 0; i < t->heap_count; i++)
        count_request(c, &t->slots[t->heap[i]], waits);
    for (uint32_t i = t->line_first; i != COORD_NOWHERE; i = t->slots[i].later)
        count_request(c, &t->slots[i], waits);
    count_lone_writes(&c->acks, waits);
    count_lone_writes(&c->syncs, waits);
}
