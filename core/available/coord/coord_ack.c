/* What waits for the disk, in the order of the journal. Journal numbers only rise, so the queue is a
 * ring that is filled at one end and answered at the other. Runs in workers and in the simulator. */
#include "core/available/coord/coord_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "core/available/coord/coord_event.h"

void ack_push(struct coord *c, struct acks *a, struct ack *ack)
{
    ASSERT(!acks_full(a));
    if (a->tail != a->head && a->ring[(a->tail - 1) & a->mask].lsn > ack->lsn)
        ack->lsn = a->ring[(a->tail - 1) & a->mask].lsn;
    if (ack->kind == ACK_WRITE && ack->deadline_us < a->due_us)
        a->due_us = ack->deadline_us;
    a->ring[a->tail++ & a->mask] = *ack;
    if (ack->lsn <= a->done)
        ack_run(c, a, a->done);
}

static void serve(struct coord *c, struct ack *ack, bool unsynced)
{
    uint32_t flag = unsynced ? PUT_UNSYNCED : 0;
    struct request *r;

    c->object_of = 0;
    switch ((enum ack_kind)ack->kind) {
    case ACK_DONE:
        break;
    case ACK_WRITE: {
        struct coord_reply reply = {.need = 1, .got = 1, .flags = ack->flags | flag};

        coord_answer_held(c, &ack->asker, &reply, &ack->context, &ack->old);
        break;
    }
    case ACK_REQUEST:
        r = table_find(&c->table, ack->request);
        if (r == NULL)
            break;
        if (r->kind == REQUEST_PUT) {
            r->flags |= flag;
            coord_put_event(c, r, (struct put_event){.kind = PUT_ON_DURABLE});
        } else if (r->kind == REQUEST_GET && r->local_lsn <= c->acks.done) {
            coord_get_event(c, r, (struct get_event){.kind = GET_ON_DURABLE});
        }
        break;
    case ACK_MERGE:
        coord_tell(c, &ack->asker,
                   &(struct msg){.kind = MSG_MERGED,
                                 .u.MERGED = {.request = ack->asker.id,
                                              .repair = ack->repair,
                                              .unsynced = unsynced}});
        break;
    case ACK_READ: {
        struct msg m = {.kind = MSG_READ_DONE,
                        .u.READ_DONE = {.request = ack->asker.id, .digest = ack->digest}};

        buf_clear(c->scratch_b);
        m.u.READ_DONE.status = ack->status;
        m.u.READ_DONE.object = hold_bytes(&c->holds, &ack->old, c->scratch_b);
        coord_tell(c, &ack->asker, &m);
        hold_drop(&c->holds, &ack->old);
        break;
    }
    }
}

void ack_run(struct coord *c, struct acks *a, uint64_t lsn)
{
    if (lsn > a->done)
        a->done = lsn;
    while (a->head != a->tail && a->ring[a->head & a->mask].lsn <= a->done) {
        /* A copy: serving may queue another one in its place. */
        struct ack ack = a->ring[a->head & a->mask];

        a->head++;
        serve(c, &ack, c->conf.acks_early && a == &c->acks);
    }
}

static uint64_t expire(struct coord *c, struct acks *a)
{
    if (a->head == a->tail)
        a->due_us = UINT64_MAX;
    if (c->now_us < a->due_us)
        return a->due_us;
    a->due_us = UINT64_MAX;
    for (uint32_t at = a->head; at != a->tail; at++) {
        struct ack *ack = &a->ring[at & a->mask];

        if (ack->kind != ACK_WRITE)
            continue;
        if (ack->deadline_us > c->now_us) {
            if (ack->deadline_us < a->due_us)
                a->due_us = ack->deadline_us;
            continue;
        }
        struct coord_reply reply = {.status = -ERR_NOQUORUM, .need = 1, .flags = ack->flags};

        coord_count(c, COORD_NOQUORUM, 1);
        coord_count(c, COORD_TIMEOUT, 1);
        ack->kind = ACK_DONE;
        coord_answer_held(c, &ack->asker, &reply, &ack->context, &ack->old);
    }
    return a->due_us;
}

uint64_t ack_expire(struct coord *c)
{
    uint64_t durable_us = expire(c, &c->acks), synced_us = expire(c, &c->syncs);

    return durable_us < synced_us ? durable_us : synced_us;
}
