/* Which key has a lost message concerned? Only the requests of that key may fail for it. */
#include "tests/sim/sim.h"

#include "base/check.h"
#include "base/hash.h"
#include "base/hashmap.h"
#include "core/available/object/object_codec.h"
#include "core/available/object/receipt.h"

#include <stdlib.h>

/* An answer names its request, and not the key. */
struct sent_request {
    struct hashmap_node node; /* the hash of the sender and the request's number */
    unsigned key;
};

/* A process runs one seed. */
static struct hashmap sent_requests;

static unsigned key_named(const struct sim *s, struct slice name)
{
    struct position pos;
    uint64_t id;

    /* Idempotency records, markers and patches belong to their key. */
    if (!receipt_parse_key(name, &pos, &id))
        pos = position_of(name);
    return disk_row_at(s, &pos);
}

/* NO_ROW unless it is a request about one key. */
static unsigned key_of_request(const struct sim *s, const struct msg *m, uint64_t *request)
{
    static struct object o;

    switch (m->kind) {
#define KEYED(name)                                                                                \
    case MSG_##name:                                                                               \
        *request = m->u.name.request;                                                              \
        return key_named(s, m->u.name.key);
        KEYED(PUT)
        KEYED(GET)
        KEYED(GET_AFTER)
        KEYED(READ)
        KEYED(QUERY)
#undef KEYED
    case MSG_MERGE:
        *request = m->u.MERGE.request;
        return object_open(&o, m->u.MERGE.object) == 0 ? key_named(s, o.key) : NO_ROW;
    default:
        return NO_ROW;
    }
}

static uint64_t hash_of(unsigned node, unsigned worker, uint64_t request)
{
    return hash64_seed(&request, sizeof request, node * SIM_WORKERS + worker);
}

void oracle_message_sent(struct sim *s, const struct worker *from, const struct msg *m)
{
    uint64_t request = 0;
    unsigned key = s->net.loss > 0 ? key_of_request(s, m, &request) : NO_ROW;

    if (request == 0)
        return;
    uint64_t hash = hash_of(from->node, from->index, request);
    struct sent_request *sent = hashmap_find(&sent_requests, hash);

    if (sent == NULL) {
        sent = malloc(sizeof *sent);
        ASSERT(sent != NULL);
        hashmap_add(&sent_requests, &sent->node, hash);
    }
    sent->key = key;
}

static unsigned key_of_answer(const struct worker *to, uint64_t request)
{
    const struct sent_request *sent =
        hashmap_find(&sent_requests, hash_of(to->node, to->index, request));

    return sent != NULL ? sent->key : NO_ROW;
}

static unsigned key_of_message(const struct sim *s, const struct worker *to, const struct msg *m)
{
    switch (m->kind) {
#define ANSWER(name)                                                                               \
    case MSG_##name:                                                                               \
        return key_of_answer(to, m->u.name.request);
        ANSWER(PUT_DONE)
        ANSWER(GET_DONE)
        ANSWER(MERGED)
        ANSWER(READ_DONE)
        ANSWER(QUERY_DONE)
        ANSWER(PLACEMENT)
#undef ANSWER
    case MSG_FETCH_PAGES:
        return disk_row_at(s, (const struct position *)m->u.FETCH_PAGES.position.data);
    case MSG_PAGES:
        return disk_row_at(s, (const struct position *)m->u.PAGES.position.data);
    default:
        return key_of_request(s, m, &(uint64_t){0});
    }
}

/* A message that names no key may have concerned any. */
void oracle_message_lost(struct sim *s, const struct worker *to, const struct msg *m)
{
    unsigned key = key_of_message(s, to, m);

    for (unsigned k = 0; k < s->keys; k++)
        if (k == key || key >= s->keys)
            s->net.lost_at[k] = s->now;
}
