/* Writes that are kept whole. Those from other coordinators that came while this worker could take none
 * (a block of dots was on its way to the disk, say) wait here and are tried again shortly; its own clients'
 * writes are refused instead, and stay with the host. Runs in workers and in the simulator. */
#include "core/coord/coord_impl.h"

#include "base/check.h"
#include "base/err.h"

#define RETRY_US 1000

uint64_t coord_kept_blocks(const struct msg_PUT *put)
{
    return (uint64_t)hold_blocks(put->key.len) + hold_blocks(put->value.len) +
           hold_blocks(put->context.len);
}

void coord_keep_put(struct coord *c, struct request *r, struct kept *kept,
                    const struct msg_PUT *put)
{
    r->key = hold_keep(&c->holds, put->key);
    r->context = hold_keep(&c->holds, put->context);
    r->old = hold_keep(&c->holds, put->value);
    *kept = (struct kept){.expiry = put->expiry,
                          .request_id = put->request_id,
                          .known = put->known,
                          .flags = put->flags,
                          .op = put->op,
                          .w = put->w,
                          .pw = put->pw,
                          .dw = put->dw};
}

/* A copy of what is held, at the end of scratch_b, where there is room. */
static struct slice copy(struct coord *c, const struct hold *hold)
{
    struct slice s = hold_bytes(&c->holds, hold, c->scratch_b);

    if (hold->len == 0 || hold->len > HOLD_BLOCK)
        return s;
    uint8_t *to = buf_reserve(c->scratch_b, s.len);

    ASSERT(to != NULL);
    memcpy(to, s.data, s.len);
    buf_filled(c->scratch_b, s.len);
    return slice_of(to, s.len);
}

bool coord_kept_put(struct coord *c, const struct request *r, const struct kept *kept,
                    struct msg_PUT *out)
{
    buf_clear(c->scratch_b);
    if (buf_reserve(c->scratch_b, (size_t)r->key.len + r->context.len + r->old.len + 1) == NULL)
        return false;
    *out = (struct msg_PUT){.key = copy(c, &r->key),
                            .value = copy(c, &r->old),
                            .context = copy(c, &r->context),
                            .expiry = kept->expiry,
                            .request_id = kept->request_id,
                            .known = kept->known,
                            .flags = kept->flags,
                            .op = kept->op,
                            .w = kept->w,
                            .pw = kept->pw,
                            .dw = kept->dw};
    return true;
}

/* ---- Who waits for whom. */

static uint32_t list_at(const struct position *pos)
{
    return pos->b[POSITION_BYTES - 1] % PARKED_LISTS;
}

static struct parked_list *list_of(struct coord *c, const struct position *pos)
{
    return &c->parked[list_at(pos)];
}

void coord_park_init(struct coord *c)
{
    for (uint32_t i = 0; i < PARKED_LISTS; i++)
        c->parked[i].first = COORD_NOWHERE;
}

bool coord_park_waits(const struct coord *c, const struct position *pos)
{
    return c->parked[list_at(pos)].first != COORD_NOWHERE;
}

static struct request *first_of(const struct coord *c, const struct parked_list *list)
{
    return list->first != COORD_NOWHERE ? &c->table.slots[list->first] : NULL;
}

static void take_out(struct coord *c, struct parked_list *list, const struct request *r)
{
    uint32_t slot = (uint32_t)(r - c->table.slots), before = COORD_NOWHERE, at = list->first;

    for (; at != slot; at = c->table.slots[at].u.parked.next) {
        ASSERT(at != COORD_NOWHERE);
        before = at;
    }
    if (before == COORD_NOWHERE)
        list->first = r->u.parked.next;
    else
        c->table.slots[before].u.parked.next = r->u.parked.next;
    if (list->last == slot)
        list->last = before;
}

/* The first one has gone: the next one's turn has come. */
static void go_on(struct coord *c, const struct parked_list *list)
{
    struct request *r = first_of(c, list);

    if (r != NULL)
        table_schedule(&c->table, r, c->now_us);
}

/* Only the first of a list is tried again; the others wait for it, or for their deadlines. */
static int park(struct coord *c, const struct asker *asker, const struct position *pos,
                const struct msg_PUT *put, uint64_t deadline_us, bool in_front)
{
    struct parked_list *list = list_of(c, pos);
    struct request *r;

    if (coord_kept_blocks(put) > c->holds.free || c->now_us >= deadline_us)
        return -ERR_BUSY;
    r = table_take(&c->table, REQUEST_PARKED);
    if (r == NULL)
        return -ERR_BUSY;
    uint32_t slot = (uint32_t)(r - c->table.slots);

    r->asker = *asker;
    r->pos = *pos;
    r->start_us = c->now_us;
    r->deadline_us = deadline_us;
    coord_keep_put(c, r, &r->u.parked.kept, put);
    r->u.parked.next = in_front ? list->first : COORD_NOWHERE;
    if (list->first == COORD_NOWHERE)
        list->first = list->last = slot;
    else if (in_front)
        list->first = slot;
    else
        list->last = c->table.slots[list->last].u.parked.next = slot;
    table_schedule(&c->table, r, list->first == slot ? c->now_us + RETRY_US : deadline_us);
    return 0;
}

int coord_park_put(struct coord *c, const struct asker *asker, const struct position *pos,
                   const struct msg_PUT *put, uint64_t deadline_us)
{
    return park(c, asker, pos, put, deadline_us, false);
}

void coord_park_forget(struct coord *c, struct request *r)
{
    struct parked_list *list = list_of(c, &r->pos);
    bool first = first_of(c, list) == r;

    take_out(c, list, r);
    coord_release(c, r);
    if (first)
        go_on(c, list);
}

void coord_park_retry(struct coord *c, struct request *r)
{
    struct parked_list *list = list_of(c, &r->pos);
    struct asker asker = r->asker;
    struct position pos = r->pos;
    uint64_t deadline_us = r->deadline_us;
    struct msg_PUT put;
    struct place place;
    bool waits = false;
    int rc = -ERR_BUSY;

    if (c->now_us >= deadline_us || !coord_kept_put(c, r, &r->u.parked.kept, &put)) {
        coord_park_forget(c, r);
        coord_answer_put(c, &asker, &(struct coord_reply){.status = rc});
        return;
    }
    put.timeout_ms = (uint32_t)((deadline_us - c->now_us + 999) / 1000);
    take_out(c, list, r);
    coord_release(c, r);
    if (!coord_place(c, put.key, &place) || !place.mine)
        rc = -ERR_STALE;
    else
        rc = coord_put_here(c, &asker, &place, &put);
    if (rc == -ERR_BUSY)
        waits = park(c, &asker, &pos, &put, deadline_us, true) == 0;
    if (waits)
        return;
    go_on(c, list);
    if (rc != 0)
        coord_answer_put(c, &asker, &(struct coord_reply){.status = rc});
}
