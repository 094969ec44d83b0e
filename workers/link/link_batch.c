/* Messages that have arrived together, decoded together: so the keys of all are known before the first is dealt with. */
#include "core/available/object/object.h"
#include "workers/link/link_impl.h"

/* Which key does its receiver look up? */
static bool key_of(const struct msg *m, struct slice *key)
{
    switch (m->kind) {
    case MSG_PUT:
        *key = m->u.PUT.key;
        return true;
    case MSG_GET:
        *key = m->u.GET.key;
        return true;
    case MSG_READ:
        *key = m->u.READ.key;
        return true;
    case MSG_MERGE:
        return object_peek_key(m->u.MERGE.object, key) == 0;
    default:
        return false;
    }
}

int link_batch_read(struct link_batch *b, struct frame_reader *in, uint32_t most)
{
    for (b->count = 0; b->count < most; b->count++) {
        struct msg *m = &b->messages[b->count];
        struct slice payload;
        int rc = frame_reader_next(in, &payload);

        if (rc != 1)
            return rc;
        rc = msg_codec_decode(payload, m);
        if (rc != 0)
            return rc;
    }
    return 1;
}

void link_batch_prefetch(const struct link_batch *b, const struct link_set *s)
{
    struct slice keys[LIMIT_PREFETCH];
    uint32_t count = 0;

    for (uint32_t i = 0; i < b->count; i++)
        count += key_of(&b->messages[i], &keys[count]);
    if (count > 0 && s->events.prefetch != NULL)
        s->events.prefetch(s->events.arg, keys, count);
}
