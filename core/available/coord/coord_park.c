/* Writes that are kept whole. Those from other coordinators that came while this worker could take none
 * (a block of dots was on its way to the disk, say) wait here and are tried again shortly; its own clients'
 * writes are refused instead, and stay with the host. Runs in workers and in the simulator. */
#include "core/available/coord/coord_cold.h"

uint64_t coord_kept_blocks(const struct msg_PUT *put)
{
    return (uint64_t)hold_blocks(put->key.len) + hold_blocks(put->value.len) +
           hold_blocks(put->context.len);
}

void coord_keep_put(struct coord *c, struct request *r, struct msg_PUT *kept,
                    const struct msg_PUT *put)
{
    r->key = hold_keep(&c->holds, put->key);
    r->context = hold_keep(&c->holds, put->context);
    r->old = hold_keep(&c->holds, put->value);
    *kept = *put;
}

bool coord_kept_put(struct coord *c, const struct request *r, const struct msg_PUT *kept,
                    struct msg_PUT *out)
{
    size_t bytes = (size_t)r->key.len + r->old.len + r->context.len;

    buf_clear(c->scratch_b);
    uint8_t *to = buf_reserve(c->scratch_b, bytes + 1);

    if (to == NULL)
        return false;
    buf_filled(c->scratch_b, bytes);
    *out = *kept;
    out->request = out->epoch = out->position_low = out->position_high = out->timeout_ms = 0;
    out->key = hold_copy(&c->holds, &r->key, to, r->key.len);
    out->value = hold_copy(&c->holds, &r->old, to + r->key.len, r->old.len);
    out->context = hold_copy(&c->holds, &r->context, to + r->key.len + r->old.len, r->context.len);
    return true;
}

/* ---- Who waits for whom. */

bool coord_park_waits(const struct coord *c, const struct position *pos)
{
    return c->cold.parked[pos->b[POSITION_BYTES - 1]].first != NULL;
}

/* Only the first of a list is tried again; the others wait for it, or for their deadlines. */
static int park(struct coord *c, const struct asker *asker, const struct position *pos,
                const struct msg_PUT *put, uint64_t deadline_us, bool in_front)
{
    struct position list = {.b[POSITION_BYTES - 1] = pos->b[POSITION_BYTES - 1]};
    struct request *r;

    if (coord_kept_blocks(put) > c->holds.free || c->now_us >= deadline_us)
        return -ERR_BUSY;
    r = table_take(&c->table, REQUEST_COLD);
    if (r == NULL)
        return -ERR_BUSY;
    r->asker = *asker;
    r->deadline_us = deadline_us;
    r->u.cold = (struct cold){.kind = COLD_PARKED};
    coord_keep_put(c, r, &r->u.cold.put, put);
    coord_cold_wait_in_order(c, r, WAIT_RETRY, &list, in_front);
    return 0;
}

int coord_park_put(struct coord *c, const struct asker *asker, const struct position *pos,
                   const struct msg_PUT *put, uint64_t deadline_us)
{
    return park(c, asker, pos, put, deadline_us, false);
}

/* It gives its slot back first, so that it can run although parked writes fill the table. */
void coord_park_retry(struct coord *c, struct request *r)
{
    struct asker asker = r->asker;
    uint64_t deadline_us = r->deadline_us;
    struct msg_PUT put;
    struct place place;
    bool runs = c->now_us < deadline_us && coord_kept_put(c, r, &r->u.cold.put, &put);
    int rc = runs ? -ERR_STALE : -ERR_BUSY;

    coord_cold_forget(c, r);
    if (runs && coord_place(c, put.key, &place) && place.mine) {
        put.timeout_ms = (uint32_t)((deadline_us - c->now_us + 999) / 1000);
        rc = coord_put_here(c, &asker, &place, &put);
        if (rc == -ERR_BUSY)
            rc = park(c, &asker, &place.pos, &put, deadline_us, true);
    }
    if (rc != 0)
        coord_answer_put(c, &asker, &(struct coord_reply){.status = rc});
}
