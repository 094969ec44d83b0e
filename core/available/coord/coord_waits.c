/* Counts a coordinator's waiting requests. See coord_waits.h. */
#include "core/available/coord/coord_waits.h"

#include "core/available/coord/coord_impl.h"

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
