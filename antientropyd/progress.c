/* Is this node done with joining or draining? A sweep asks the workers for the state of every vnode, because only they
 * know which vnodes exist and which standing is durable. The result goes to repair.seg, and gossipd announces it. The
 * rules are in core/available/antientropy/remote.h. Runs in antientropyd. */
#include "antientropyd/antientropyd.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"

enum { BATCH = 32 }; /* requests in flight */

static uint8_t state_of(const struct antientropyd *a)
{
    return a->view.datacenters[0].state;
}

static void publish_done(struct antientropyd *a, uint8_t state)
{
    if (a->copied.datacenter_done == state)
        return;
    a->copied.datacenter_done = state;
    repair_seg_publish_copied(&a->repair, &a->copied);
    if (state == DATACENTER_JOINING)
        log_notice("this node has received its data from the other data centres");
    else if (state == DATACENTER_DRAINING)
        log_notice("the other data centres have all data of this node");
}

static void count_vnode(struct antientropyd *a, uint32_t p, const struct repair_STATE_DONE *vnode)
{
    struct progress *g = &a->progress;

    if (!ring_keeps(&a->index, p, a->view.self) &&
        (state_of(a) == DATACENTER_JOINING || vnode->status == ERR_NOTFOUND))
        return;
    g->sweep_all++;
    g->sweep_done += vnode->status == 0 &&
                     remote_is_done(&a->remote, p, vnode->vnode, (enum standing)vnode->standing);
}

static void abandon_sweep(struct antientropyd *a)
{
    local_forget(a->local, &a->progress);
    a->progress.waiting = 0;
}

static void request_batch(struct antientropyd *a);

static void on_state(void *arg, const struct repair *answer)
{
    struct progress *g = arg;
    struct antientropyd *a = g->owner;

    if (answer == NULL || answer->kind != REPAIR_STATE_DONE) {
        abandon_sweep(a);
        return;
    }
    count_vnode(a, g->first + (uint32_t)(answer->u.STATE_DONE.request - g->first_request),
                &answer->u.STATE_DONE);
    if (--g->waiting > 0)
        return;
    g->first += BATCH;
    if (g->first < a->vnodes.partitions) {
        request_batch(a);
        return;
    }
    g->done = g->sweep_done;
    g->all = g->sweep_all;
    publish_done(a, g->done == g->all ? state_of(a) : 0);
}

/* The requests of a batch have consecutive numbers. */
static void request_batch(struct antientropyd *a)
{
    struct progress *g = &a->progress;

    for (uint32_t p = g->first; p < g->first + BATCH && p < a->vnodes.partitions; p++) {
        struct repair m = {.kind = REPAIR_STATE, .u.STATE = {.partition = p}};

        if (local_ask(a->local, p, &m, on_state, g) != 0) {
            abandon_sweep(a);
            return;
        }
        if (g->waiting++ == 0)
            g->first_request = m.u.STATE.request;
    }
}

void progress_view(struct antientropyd *a)
{
    struct progress *g = &a->progress;

    if (g->state == state_of(a) && g->epoch == a->view.epoch &&
        node_id_equal(&g->proposer, &a->view.proposer))
        return;
    abandon_sweep(a);
    *g = (struct progress){
        .owner = a, .state = state_of(a), .epoch = a->view.epoch, .proposer = a->view.proposer};
    publish_done(a, 0);
}

void progress_tick(struct antientropyd *a)
{
    struct progress *g = &a->progress;

    /* A write in flight may still create a fallback's vnode. */
    if ((g->state != DATACENTER_JOINING && g->state != DATACENTER_DRAINING) || g->waiting > 0 ||
        a->view.self == RING_NO_OWNER || clock_wall_ms() <= remote_work_since_ms(&a->remote))
        return;
    g->first = g->sweep_done = g->sweep_all = 0;
    request_batch(a);
}
