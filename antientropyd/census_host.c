/* Connects the census (core/available/antientropy/census.h) to the other nodes and to the workers' segments, and publishes who holds
 * tombstones back. Runs in antientropyd. */
#include "antientropyd/antientropyd.h"

#include "base/clock.h"
#include "base/err.h"

static bool ask(void *arg, uint16_t member, const struct repair *m)
{
    struct antientropyd *a = arg;
    const struct member *to = &a->view.members[member];

    if (ring_protocol(&a->view) < PROTOCOL_CENSUS)
        return false;
    struct peer *p = to->repair_port != 0 ? peers_call(a->peers, to) : NULL;

    if (p != NULL)
        (void)peer_send(p, m); /* after an error, the member counts as silent */
    return true;
}

static bool stores(void *arg, uint32_t partition)
{
    const struct antientropyd *a = arg;
    const struct worker_seg *w =
        &a->workers[ring_worker_of(partition, (uint16_t)a->conf.node.workers)];

    return !segment_mapped(&w->segment) || partition >= w->body->partitions ||
           atomic_load(&w->body->state) == WORKER_STARTING ||
           atomic_load(&w->body->vnodes[partition].state) != WORKER_VNODE_NONE;
}

void census_host_init(struct antientropyd *a)
{
    struct census_host host = {.arg = a, .ask = ask, .stores = stores};

    census_init(&a->census, &host, &a->remote, clock_mono_us());
}

int census_host_receive(struct antientropyd *a, struct peer *p, const struct repair *m)
{
    uint8_t stored[CENSUS_BYTES];

    if (peer_is_ours(p) != (m->kind == REPAIR_CENSUS_DONE))
        return -ERR_FORMAT;
    if (m->kind == REPAIR_CENSUS_DONE)
        return census_receive(&a->census, peer_id(p), &m->u.CENSUS_DONE, datacenters_now());
    for (uint32_t i = 0; i < a->conf.node.workers; i++)
        worker_seg_refresh(&a->workers[i]);
    struct repair answer = census_answer(&a->census, &m->u.CENSUS, clock_mono_us(), stored);

    return peer_send(p, &answer);
}

void census_host_publish(struct antientropyd *a)
{
    static struct repair_holders holders;

    holders.held_ms = census_held_us(&a->census) / 1000;
    holders.count = 0;
    for (uint16_t i = 0; i < ring_node_count(&a->view); i++) {
        enum census_hold hold = census_hold_of(&a->census, i);

        if (hold != CENSUS_HOLD_NONE)
            holders.member[holders.count++] = (struct repair_holder){
                .id = a->view.members[i].id, .is_silent = hold == CENSUS_HOLD_SILENT};
    }
    repair_seg_publish_holders(&a->repair, &holders);
}
