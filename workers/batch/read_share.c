/* A share of a batch of reads, at the worker that owns its keys. See read_share.h. */
#include "workers/batch/read_share.h"

#include "base/check.h"
#include "base/varint.h"
#include "workers/batch/read_batch.h"
#include "workers/client/clients.h"

#include <stdlib.h>

#define SHARES     1024
#define KEEP_BYTES 4096 /* of a free share's buffer */

/* A token's low half is this plus the share's slot, and so lies beyond the pending table. Its high half is the read's
 * index in the batch. */
#define FIRST_TOKEN (1u << 31)

struct read_share {
    struct read_share *next_free;
    uint64_t client, batch;
    uint16_t worker;
    uint32_t awaited; /* answers, plus one while reads are being started */
    size_t room;      /* for further objects; 0 after a failure, which ends the batch anyway */
    struct buf objects;
};

struct read_shares {
    struct read_share *free;
    uint32_t used;  /* slots that have ever been taken */
    uint32_t reads; /* at the engine */
    struct read_share slots[SHARES];
};

/* NULL if there is no room for so many reads. */
static struct read_share *take_share(struct clients *c, uint32_t reads)
{
    if (c->shares == NULL && (c->shares = calloc(1, sizeof *c->shares)) == NULL)
        return NULL;
    struct read_shares *all = c->shares;
    struct read_share *share = all->free;

    if (all->reads + reads > READ_BATCH_IN_FLIGHT)
        return NULL;
    if (share == NULL)
        return all->used < SHARES ? &all->slots[all->used++] : NULL;
    all->free = share->next_free;
    return share;
}

/* If the message is lost, the batch times out. */
static void send_objects(struct clients *c, uint16_t worker, uint64_t client, uint64_t batch,
                         struct slice objects)
{
    const struct engine *e = c->engine;
    struct msg m;

    m.kind = MSG_GET_BATCH_DONE;
    m.u.GET_BATCH_DONE =
        (struct msg_GET_BATCH_DONE){.client = client, .batch = batch, .objects = objects};
    if (worker == e->worker)
        read_batch_receive(c, &m.u.GET_BATCH_DONE);
    else
        (void)e->send_batch(e->arg, worker, &m);
}

static void release(struct clients *c, struct read_share *share)
{
    ASSERT(share->awaited > 0);
    if (--share->awaited > 0)
        return;
    send_objects(c, share->worker, share->client, share->batch, buf_slice(&share->objects));
    buf_clear(&share->objects);
    buf_shrink(&share->objects, KEEP_BYTES);
    share->next_free = c->shares->free;
    c->shares->free = share;
}

void read_share_answer(struct clients *c, uint64_t token, const struct coord_reply *answer)
{
    uint32_t slot = (uint32_t)token - FIRST_TOKEN;

    if (c->shares == NULL || slot >= c->shares->used)
        return;
    struct read_share *share = &c->shares->slots[slot];
    uint8_t *to = answer->status == 0 && answer->object.len < share->room
                      ? buf_reserve(&share->objects, answer->object.len + 2 * (size_t)VARINT_MAX)
                      : NULL;

    if (to != NULL) {
        uint8_t *end = varint_store_string(varint_store(to, token >> 32), answer->object);

        buf_filled(&share->objects, (size_t)(end - to));
        share->room -= answer->object.len;
    } else {
        share->room = 0;
    }
    c->shares->reads--;
    release(c, share);
}

static void start_read(struct clients *c, struct read_share *share, uint16_t index,
                       struct slice key, const struct position *position)
{
    uint64_t token = index % READ_BATCH_KEYS * (UINT64_C(1) << 32) +
                     (FIRST_TOKEN + (uint32_t)(share - c->shares->slots));
    struct msg_GET get = {.key = key, .flags = index / READ_BATCH_KEYS};

    memcpy(&get.position_low, position->b, sizeof get.position_low);
    memcpy(&get.position_high, position->b + sizeof get.position_low, sizeof get.position_high);
    share->awaited++;
    c->shares->reads++;
    int rc = coord_get(c->engine->coord, token, &get, c->engine->now_us, c->engine->wall_ms);

    if (rc != 0)
        read_share_answer(c, token, &(struct coord_reply){.status = rc});
}

/* Take as many keys from `rest` as can be prefetched together. */
static void start_reads(struct clients *c, struct read_share *share, struct slice *rest)
{
    struct position positions[LIMIT_PREFETCH];
    struct slice keys[LIMIT_PREFETCH];
    uint64_t indexes[LIMIT_PREFETCH];
    uint32_t count = 0;

    for (; count < LIMIT_PREFETCH && rest->len > 0; count++) {
        ASSERT(varint_take(rest, &indexes[count]) && varint_take_string(rest, &keys[count]));
        positions[count] = position_of(keys[count]);
    }
    c->engine->prefetch_at(c->engine->arg, positions, count);
    for (uint32_t i = 0; i < count && share->room > 0; i++)
        start_read(c, share, (uint16_t)indexes[i], keys[i], &positions[i]);
}

void read_share_serve(struct clients *c, uint16_t worker, const struct msg_GET_BATCH *m)
{
    struct read_share *share = take_share(c, m->count);

    ASSERT(m->count <= READ_BATCH_KEYS);
    if (share == NULL) {
        send_objects(c, worker, m->client, m->batch, slice_of(NULL, 0));
        return;
    }
    share->client = m->client;
    share->batch = m->batch;
    share->worker = worker;
    share->awaited = 1;
    share->room = (size_t)m->count * READ_SHARE_OBJECT_BYTES;
    for (struct slice rest = m->keys; rest.len > 0 && share->room > 0;)
        start_reads(c, share, &rest);
    release(c, share);
}

void read_share_close(struct clients *c)
{
    for (uint32_t i = 0; c->shares != NULL && i < c->shares->used; i++)
        buf_free(&c->shares->slots[i].objects);
    free(c->shares);
    c->shares = NULL;
}
