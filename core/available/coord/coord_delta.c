/* Deltas in a coordinator's messages. See coord_delta.h. Runs in workers and in the simulator. */
#include "core/available/coord/coord_delta.h"

#include "base/err.h"
#include "core/available/coord/coord_cold.h"

struct delta_cache *coord_delta_cache(struct coord *c)
{
    return &c->deltas;
}

int coord_delta_send(struct coord *c, uint16_t member, uint16_t worker, const struct msg *m,
                     bool whole)
{
    ASSERT(m->kind == MSG_MERGE || m->kind == MSG_READ_DONE);
    struct msg copy = *m;
    struct slice *field = m->kind == MSG_MERGE ? &copy.u.MERGE.object : &copy.u.READ_DONE.object;
    struct slice object = *field;

    if (!whole)
        *field = delta_cache_pack(&c->deltas, member, object);
    /* A delta needs an answer, but a background repair outlives its read. So the answer names the key. */
    if (m->kind == MSG_MERGE && m->u.MERGE.request == 0 && delta_cache_is_delta(*field))
        copy.u.MERGE.request = delta_cache_key_id(&c->deltas, object);
    int rc = c->host.send(c->host.arg, member, worker, &copy);

    if (rc == 0)
        delta_cache_note_sent(&c->deltas, member, object, c->now_us);
    return rc;
}

bool coord_delta_repaired(struct coord *c, uint16_t member, uint16_t worker,
                          const struct msg_MERGED *m)
{
    struct slice object = delta_cache_last_sent(&c->deltas, m->request, member);

    if (object.len > 0 && m->status == -DELTA_LACKS_BASE) {
        struct msg whole = {
            .kind = MSG_MERGE,
            .u.MERGE = {.epoch = c->view->epoch, .flags = MERGE_REPAIR, .object = object}};

        (void)coord_send(c, member, worker, &whole); /* the next read repairs again */
    }
    return object.len > 0;
}

static int unpack_from_vnode(struct coord *c, struct slice key, struct slice *object)
{
    struct slice stored;
    struct place p;

    if (!coord_place(c, key, &p) || !p.mine)
        return DELTA_LACKS_BASE;
    int rc = coord_cold_load(c, p.partition, &p.pos, key, &stored);

    return rc != 0 ? rc : delta_cache_unpack(&c->deltas, *object, stored, object);
}

int coord_delta_receive(struct coord *c, uint16_t member, struct slice *object)
{
    struct slice key;

    if (object_peek_key(*object, &key) != 0)
        return 0; /* the merge refuses it */
    if (delta_cache_is_delta(*object)) {
        int rc = delta_cache_unpack(&c->deltas, *object, slice_of(NULL, 0), object);

        if (rc == DELTA_LACKS_BASE)
            rc = unpack_from_vnode(c, key, object);
        if (rc == 0)
            rc = object_open(&c->theirs, *object);
        if (rc != 0)
            return rc == -ERR_COLD ? rc : DELTA_LACKS_BASE;
    }
    if (delta_cache_takes(&c->deltas, *object))
        delta_cache_note_received(&c->deltas, member, *object, c->now_us);
    return 0;
}
