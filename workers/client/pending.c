/* Tables of owed replies and of requests in flight. Runs in workers; makes no system call. */
#include "workers/client/pending.h"

#include "base/check.h"
#include "base/err.h"

#include <stdlib.h>

/* A free slot keeps a reply buffer of up to KEEP_ONE bytes, all of them together KEEP_ALL. */
#define KEEP_ONE ((size_t)16 << 10)
#define KEEP_ALL ((size_t)8 << 20)

int pending_open(struct pending_table *t, uint32_t requests)
{
    memset(t, 0, sizeof *t);
    /* Behind each reply that waits there may be one that is ready. */
    t->shared_requests = requests;
    t->max_requests = requests + PENDING_FOR_GROUPS;
    t->max_slots = 2 * t->max_requests;
    t->slots = calloc(t->max_slots, sizeof *t->slots);
    t->requests = calloc(t->max_requests, sizeof *t->requests);
    if (t->slots == NULL || t->requests == NULL) {
        pending_close(t);
        return -ERR_NOMEM;
    }
    return 0;
}

/* What a command of many keys has kept. */
static void forget(struct pending *p)
{
    if (p->drop != NULL)
        p->drop(p);
    p->drop = NULL;
    resp_free(&p->parts);
    buf_free(&p->index);
}

void pending_close(struct pending_table *t)
{
    for (uint32_t i = 0; i < t->used_slots; i++) {
        forget(&t->slots[i]);
        resp_free(&t->slots[i].out);
    }
    free(t->slots);
    free(t->requests);
    memset(t, 0, sizeof *t);
}

struct pending *pending_take(struct pending_table *t)
{
    struct pending *p = t->free_slots;

    if (p != NULL) {
        t->free_slots = p->next;
        t->kept_bytes -= p->out.buf.capacity;
        pending_prefetch(t->free_slots);
    } else {
        ASSERT(t->used_slots < t->max_slots);
        p = &t->slots[t->used_slots++];
    }
    t->taken_slots++;
    p->next = NULL;
    p->conn = NULL;
    p->owner = NULL;
    p->answer = NULL;
    p->finish = NULL;
    p->waiting = 0;
    p->commands = 1;
    p->held = 0;
    p->ready = p->silent = p->failed = p->needs_all = p->too_large = p->write = p->read = p->step =
        false;
    p->blocks = p->revoked = p->counted = p->out.failed = p->parts.failed = false;
    p->arg[0] = p->arg[1] = 0;
    p->count = p->issued = 0;
    p->sum = 0;
    p->largest_answer = p->early_bytes = 0;
    return p;
}

void pending_release(struct pending_table *t, struct pending *p)
{
    ASSERT(t->taken_slots > 0 && p->waiting == 0);
    resp_clear(&p->out);
    if (p->drop != NULL || p->index.data != NULL || resp_has_memory(&p->parts))
        forget(p);
    if (p->out.buf.capacity > KEEP_ONE || t->kept_bytes + p->out.buf.capacity > KEEP_ALL)
        buf_free(&p->out.buf);
    t->kept_bytes += p->out.buf.capacity;
    t->taken_slots--;
    p->next = t->free_slots;
    t->free_slots = p;
}

uint64_t pending_request(struct pending_table *t, struct pending *p, uint32_t part)
{
    uint32_t index;

    if (t->free_request != 0) {
        index = t->free_request - 1;
        t->free_request = t->requests[index].next_free;
        __builtin_prefetch(&t->requests[t->free_request]);
    } else {
        ASSERT(t->used_requests < t->max_requests);
        index = t->used_requests++;
    }
    t->taken_requests++;
    struct pending_request *r = &t->requests[index];
    ASSERT(r->pending == NULL);
    r->pending = p;
    r->part = part;
    p->waiting++;
    return (uint64_t)r->generation << 32 | index;
}

bool pending_part(const struct pending_table *t, uint64_t token, uint32_t *part)
{
    if ((uint32_t)token >= t->used_requests)
        return false;
    const struct pending_request *r = &t->requests[(uint32_t)token];
    if (r->pending == NULL || r->generation != (uint32_t)(token >> 32))
        return false;
    *part = r->part;
    return true;
}

struct pending *pending_answered(struct pending_table *t, uint64_t token, uint32_t *part)
{
    uint32_t index = (uint32_t)token;

    if (!pending_part(t, token, part))
        return NULL;
    struct pending_request *r = &t->requests[index];
    struct pending *p = r->pending;
    r->pending = NULL;
    r->generation++;
    r->next_free = t->free_request;
    t->free_request = index + 1;
    t->taken_requests--;
    ASSERT(p->waiting > 0);
    p->waiting--;
    return p;
}
