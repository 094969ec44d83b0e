/* The relay of other data centres' writes. See coord_remote.h. Runs in workers and in the
 * simulator. */
#include "core/available/coord/coord_remote.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "core/available/coord/coord_after.h"
#include "core/available/coord/coord_degraded.h"
#include "core/available/coord/coord_event.h"
#include "core/available/coord/coord_large.h"
#include "core/available/handoff/handoff.h"
#include "core/ring/datacenter.h"

#define RELAY_SHARE 4 /* relayed writes take at most one in so many request slots */

/* Inlined, these would slow the requests of a cluster with one data centre. */
#define OUT_OF_LINE __attribute__((noinline))

static uint64_t hash_remote_members(const struct ring_view *v)
{
    uint64_t hash = v->remote_count > 0 ? v->member_count : 0;

    for (uint16_t i = v->member_count; i < ring_node_count(v); i++)
        hash = hash64_seed(v->members[i].id.b, NODE_ID_BYTES, hash);
    return hash;
}

/* Their senders time out, or hear of the link that has closed. */
static void mute_remote_requesters(struct coord *c)
{
    for (uint32_t slot = 0; slot < c->table.ready && c->table.used > 0; slot++) {
        struct request *r = &c->table.slots[slot];

        if (r->kind == REQUEST_AFTER)
            coord_after_link_down(c, r, RING_NO_OWNER, 0);
        if (r->kind != REQUEST_FREE && r->asker.remote && r->asker.member >= c->local_members)
            r->asker.muted = true;
    }
}

void coord_remote_set_view(struct coord *c)
{
    const struct ring_view *v = c->view;
    uint64_t hash = v != NULL ? hash_remote_members(v) : 0;

    if (hash != c->remote_members_hash && c->remote_members_hash != 0)
        mute_remote_requesters(c);
    c->remote_members_hash = hash;
    c->local_members = v != NULL && v->remote_count > 0 ? v->member_count : LIMIT_MEMBERS;
    c->has_remote_sites = v != NULL && v->remote_datacenters > 0;
    c->refuses_clients = v != NULL && !datacenter_serves(&v->datacenters[0]);
}

OUT_OF_LINE void coord_remote_receive(struct coord *c, uint16_t member, uint16_t worker,
                                      const struct msg *m)
{
    struct asker asker = {.member = member, .worker = worker, .remote = true};

    ASSERT(c->view != NULL && member < ring_node_count(c->view));
    if (m->kind == MSG_MERGE && m->u.MERGE.flags & MERGE_SHIPPED) {
        asker.id = m->u.MERGE.request;
        asker.relay = true;
        coord_serve_merge(c, &asker, &m->u.MERGE);
    } else if (m->kind == MSG_GET) {
        asker.id = m->u.GET.request;
        coord_serve_get(c, &asker, &m->u.GET);
    } else if (m->kind == MSG_GET_DONE) {
        coord_after_fetched(c, &asker, &m->u.GET_DONE);
    } else {
        coord_large_receive(c, &asker, m);
    }
}

int coord_remote_admit(const struct coord *c, const struct place *place)
{
    if (!ring_keeps(c->index, place->partition, c->view->self))
        return -ERR_STALE;
    if (coord_degraded_refuses(c, place))
        return -ERR_UNAVAILABLE;
    bool has_room = c->relays <= c->table.count / RELAY_SHARE &&
                    c->table.first_free != COORD_NOWHERE && !acks_full(&c->acks) &&
                    !acks_full(&c->syncs) && hold_blocks(LIMIT_KEY) <= c->holds.free;

    return has_room ? 0 : -ERR_BUSY;
}

/* A dot by which the relay can tell later that its replica still has the shipped write. */
static struct dot newest_dot(const struct object *o)
{
    struct sibling s, newest = {0};

    for (size_t cursor = 0; object_next(o, &cursor, &s);)
        if (DOT_IS_NEWER(&s, &newest))
            newest = s;
    return newest.dot;
}

OUT_OF_LINE void coord_remote_relay(struct coord *c, const struct asker *asker,
                                    const struct place *place, struct slice key,
                                    const struct merged *merged)
{
    ASSERT(asker->relay);
    c->relays++;
    if (merged->dead || COORD_BUG(RELAY_SKIPS_QUORUM)) {
        coord_remote_relayed(c, asker, 0);
        return;
    }
    coord_count(c, COORD_RELAYED, 1);
    coord_put_replicate(c, asker, place, key, merged->object, newest_dot(&c->theirs));
}

OUT_OF_LINE void coord_remote_relayed(struct coord *c, const struct asker *asker, int status)
{
    struct msg m = {.kind = MSG_MERGED,
                    .u.MERGED = {.request = asker->id, .status = (uint32_t)-status}};

    ASSERT(c->relays > 0);
    c->relays--;
    coord_tell(c, asker, &m);
}
