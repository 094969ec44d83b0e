/* Bytes kept for requests in flight, in chains of fixed blocks, so that memory is bounded and never
 * fragments. Runs in workers and in the simulator. */
#include "core/available/coord/coord_impl.h"

#include "base/check.h"

void hold_init(struct holds *h, struct hold_block *blocks, uint32_t count)
{
    h->blocks = blocks;
    h->count = h->free = count;
    h->first_free = COORD_NOWHERE;
    h->touched = 0;
}

/* Those given back first, and then one that has never been used. */
static uint32_t take_block(struct holds *h)
{
    uint32_t at = h->first_free;

    ASSERT(h->free > 0);
    if (at != COORD_NOWHERE)
        h->first_free = h->blocks[at].next;
    else
        at = h->touched++;
    h->free--;
    return at;
}

struct hold hold_keep(struct holds *h, struct slice bytes)
{
    struct hold hold = {COORD_NOWHERE, (uint32_t)bytes.len};
    uint32_t *link = &hold.first;

    if (bytes.len > 0 && bytes.len <= HOLD_BLOCK) {
        hold.first = take_block(h);
        h->blocks[hold.first].next = COORD_NOWHERE;
        memcpy(h->blocks[hold.first].bytes, bytes.data, bytes.len);
        return hold;
    }
    for (size_t done = 0; done < bytes.len;) {
        uint32_t at = take_block(h);
        struct hold_block *b = &h->blocks[at];
        size_t n = bytes.len - done < HOLD_BLOCK ? bytes.len - done : HOLD_BLOCK;

        memcpy(b->bytes, bytes.data + done, n);
        b->next = COORD_NOWHERE;
        *link = at;
        link = &b->next;
        done += n;
    }
    return hold;
}

void hold_drop_blocks(struct holds *h, struct hold *hold)
{
    while (hold->first != COORD_NOWHERE) {
        uint32_t at = hold->first;

        hold->first = h->blocks[at].next;
        h->blocks[at].next = h->first_free;
        h->first_free = at;
        h->free++;
    }
    ASSERT(h->free <= h->count);
}

struct slice hold_copy(const struct holds *h, const struct hold *hold, void *room, size_t size)
{
    size_t done = 0;

    ASSERT(hold->len <= size);
    for (uint32_t at = hold->first; at != COORD_NOWHERE; at = h->blocks[at].next) {
        size_t n = hold->len - done < HOLD_BLOCK ? hold->len - done : HOLD_BLOCK;

        memcpy((uint8_t *)room + done, h->blocks[at].bytes, n);
        done += n;
    }
    return slice_of(room, hold->len);
}

struct slice hold_bytes(const struct holds *h, const struct hold *hold, struct buf *buf)
{
    if (hold->len == 0)
        return slice_of("", 0);
    if (hold->len <= HOLD_BLOCK)
        return slice_of(h->blocks[hold->first].bytes, hold->len);
    uint8_t *to = buf_reserve(buf, hold->len);

    if (to == NULL)
        return slice_of(NULL, 0);
    buf_filled(buf, hold->len);
    return hold_copy(h, hold, to, hold->len);
}
