/* The vnodes of a worker. See vnode_host.h. */
#include "workers/available/replica/vnode_host.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/search.h"
#include "core/available/antientropy/remote.h"
#include "store/fs/data_loss.h"
#include "store/store.h"
#include "workers/available/replica/handoff_host.h"
#include "workers/worker.h"

#include <stdlib.h>

enum {
    RETRY_US = 1000000, /* after a vnode could not be opened; doubles */
    RETRY_DOUBLINGS = 4,
    REQUEST_RETRY_US = 100000, /* until then, requests get the error of the last attempt */
};

struct vnode_slot {
    int result; /* the thread's */
    int error;  /* why it could not be loaded, or 0 */
    int logged_error;
    bool exists;    /* with an error: it may have files */
    bool failed;    /* it has an error, and the ring wants it */
    bool requested; /* the thread is to try it, whatever the ring and the error say */
};

static bool is_mine(const struct worker *w, const struct ring_view *v, uint32_t partition)
{
    return ring_worker_of(partition, v->members[v->self].workers) == w->index;
}

/* ---- making ---- */

/* Whichever worker is the last to have made its vnodes notes that all are there. */
static int note_founded(struct worker *w)
{
    for (uint32_t p = 0; p < w->ring_index.partitions; p++)
        if (ring_keeps(&w->ring_index, p, w->vnodes.self) && !store_has_vnode(w->store, p))
            return 0;
    int rc = store_note_founded(w->store);

    return store_founded(w->store) ? 0 : rc; /* two may be the last */
}

/* No ring change gives a single node a vnode that it does not have yet. */
static bool is_alone(const struct worker *w)
{
    const struct ring_walk *walk = &w->ring_index.walk[0];

    return walk->count == 1 && walk->member[0] == w->vnodes.self;
}

/* In the thread. Of the first ring the loop leaves the index alone meanwhile. */
static int make(void *arg)
{
    struct worker *w = arg;
    struct vnode_host *h = &w->vnodes;
    uint32_t absent = 0;

    for (uint32_t i = 0; i < h->count; i++)
        if (h->slots[h->wanted[i]].error == 0 && !store_has_vnode(w->store, h->wanted[i]))
            h->absent[absent++] = h->wanted[i];
    if (absent > 0 && h->first && is_alone(w) && store_founded(w->store)) {
        log_error("%u vnodes are missing from %s/vnodes; creating empty ones", absent,
                  w->conf.node.data_dir);
        data_loss_note(w->conf.node.data_dir, w->conf.node.runtime_dir);
    }
    int rc = absent > 0 ? store_make_vnodes(w->store, h->absent, absent, h->first) : 0;

    if (rc == 0 && h->first && !store_founded(w->store))
        rc = note_founded(w);
    store_set_founding(w->store, false);
    for (uint32_t i = 0; i < h->count; i++)
        h->slots[h->wanted[i]].result = store_vnode_load(w->store, h->wanted[i], true);
    return rc;
}

static void note_result(struct worker *w, uint32_t partition, int rc)
{
    struct vnode_slot *slot = &w->vnodes.slots[partition];

    slot->error = rc;
    slot->exists = rc != 0 && store_has_vnode(w->store, partition);
    slot->requested = false;
}

static void on_made(void *arg, int rc)
{
    struct worker *w = arg;
    struct vnode_host *h = &w->vnodes;

    if (rc != 0)
        log_error("cannot create %u vnodes: %s", h->count, err_text(rc));
    for (uint32_t i = 0; i < h->count; i++)
        note_result(w, h->wanted[i], h->slots[h->wanted[i]].result);
    h->tried_us = clock_mono_us();
    w->on_vnodes_made(w);
}

bool vnode_host_make(struct worker *w, const struct ring_view *v, bool first)
{
    struct vnode_host *h = &w->vnodes;
    bool founded = !first || h->made || store_founded(w->store);

    if (h->maker.busy)
        return true;
    h->count = 0;
    h->first = first;
    h->self = v->self;
    for (uint32_t p = 0; p < w->ring_index.partitions; p++) {
        struct vnode_slot *slot = &h->slots[p];
        bool needed =
            slot->requested || (slot->error == 0 && ring_keeps(&w->ring_index, p, v->self));

        if (is_mine(w, v, p) && needed && !store_vnode_is_loaded(w->store, p))
            h->wanted[h->count++] = p;
    }
    if (h->count == 0 && founded)
        return false;
    store_set_founding(w->store, !founded && v->epoch == 1 && remote_bootstraps_in_sync(v));
    if (aside_run(&h->maker, make, on_made, w) != 0)
        on_made(w, make(w)); /* without a thread the loop waits */
    return true;
}

static bool is_being_made(const struct vnode_host *h, uint32_t partition)
{
    uint32_t count = h->maker.busy ? h->count : 0;
    uint32_t at = LOWER_BOUND(i, 0, count, h->wanted[i] < partition);

    return at < count && h->wanted[at] == partition;
}

/* ---- opening ---- */

/* -ERR_NOTFOUND if it is not loaded. */
static int open_loaded(struct worker *w, uint32_t partition)
{
    uint64_t id;

    if (is_being_made(&w->vnodes, partition) || !store_vnode_is_loaded(w->store, partition))
        return -ERR_NOTFOUND;
    int rc = store_vnode_open(w->store, partition, false, &id);

    /* The census must see the vnode before it takes a write. */
    if (rc == 0 && atomic_load(&w->seg.body->vnodes[partition].state) == WORKER_VNODE_NONE)
        worker_seg_vnode(&w->seg, partition, WORKER_VNODE_OPEN, id, 0, 0);
    return rc;
}

int vnode_host_open(struct worker *w, uint32_t partition, bool create)
{
    struct vnode_host *h = &w->vnodes;

    if (partition >= w->conf.cluster.partitions)
        return -ERR_INVAL;
    struct vnode_slot *slot = &h->slots[partition];
    int rc = open_loaded(w, partition);

    if (rc != -ERR_NOTFOUND)
        return rc;
    if (slot->failed && slot->error != -ERR_DISKFULL)
        return slot->error;
    if (!create && !slot->exists)
        return -ERR_NOTFOUND;
    if (slot->error != 0 &&
        (w->engine.now_us < h->tried_us + REQUEST_RETRY_US || !store_has_room(w->store)))
        return slot->error;
    if (w->view.epoch == 0)
        return -ERR_UNAVAILABLE;
    rc = create ? -ERR_BUSY : slot->error;
    slot->requested = true;
    vnode_host_make(w, &w->view, false);
    return rc;
}

/* Open the vnode of a partition if there is reason to. */
static void open_one(struct worker *w, uint32_t partition)
{
    bool keeps = ring_keeps(&w->ring_index, partition, w->view.self);
    struct vnode_slot *slot = &w->vnodes.slots[partition];
    /* A fallback's vnode may hold hints: if it is there, it is needed. */
    int rc = open_loaded(w, partition);
    uint64_t horizon_ms;

    /* One that this node is no replica for any more, or not yet, is not written to with the others. In a data centre
     * that waits to join, a watermark from an earlier life would declare the cluster's data dead. */
    bool lacks_writes = !keeps || w->view.datacenters[0].state == DATACENTER_WAITING;

    if (rc == 0 && lacks_writes &&
        store_standing(w->store, partition, &horizon_ms) == STANDING_WHOLE)
        store_set_standing(w->store, partition, store_vnode_id(w->store, partition),
                           STANDING_MISSING);

    slot->failed = keeps && slot->error != 0;
    if (slot->failed && w->vnodes.retry_us == 0)
        w->vnodes.retry_us = clock_mono_us() + RETRY_US;
    if (slot->error != 0 && slot->error != slot->logged_error)
        log_error("vnode %u cannot be opened: %s; %s", partition, err_text(slot->error),
                  !keeps || w->ring_index.walk[partition].primaries > 1
                      ? "other replicas serve its partition"
                      : "no other node has its keys");
    slot->logged_error = slot->error;
}

void vnode_host_open_all(struct worker *w)
{
    for (uint32_t p = 0; p < w->ring_index.partitions; p++)
        if (is_mine(w, &w->view, p))
            open_one(w, p);
}

/* ---- what could not be opened ---- */

bool vnode_host_failed(const struct worker *w, uint32_t partition)
{
    return w->vnodes.retry_us != 0 && w->vnodes.slots[partition].failed;
}

void vnode_host_publish_unopened(struct worker *w, uint32_t partition)
{
    bool has_files =
        w->vnodes.slots[partition].exists ||
        (!is_being_made(&w->vnodes, partition) && store_vnode_is_loaded(w->store, partition));

    worker_seg_vnode(&w->seg, partition,
                     vnode_host_failed(w, partition) ? WORKER_VNODE_FAILED
                     : has_files                     ? WORKER_VNODE_CLOSED
                                                     : WORKER_VNODE_NONE,
                     0, 0, 0);
}

bool vnode_host_retries(struct worker *w)
{
    struct vnode_host *h = &w->vnodes;

    if (h->retry_us == 0 || w->engine.now_us < h->retry_us || !store_has_room(w->store))
        return false;
    bool any = false;

    for (uint32_t p = 0; p < w->ring_index.partitions; p++) {
        h->slots[p].requested |= h->slots[p].failed;
        any |= h->slots[p].failed;
    }
    if (any) {
        h->retries += h->retries < RETRY_DOUBLINGS;
        h->retry_us = w->engine.now_us + ((uint64_t)RETRY_US << h->retries);
        return true;
    }
    log_notice("all vnodes are open now");
    handoff_host_recount(w);
    h->retry_us = h->retries = 0;
    return false;
}

/* ---- the beginning and the end ---- */

int vnode_host_init(struct worker *w)
{
    struct vnode_host *h = &w->vnodes;
    uint32_t partitions = w->conf.cluster.partitions;

    h->wanted = calloc(partitions, sizeof *h->wanted);
    h->absent = calloc(partitions, sizeof *h->absent);
    h->slots = calloc(partitions, sizeof *h->slots);
    if (h->wanted == NULL || h->absent == NULL || h->slots == NULL)
        return -ERR_NOMEM;
    for (uint32_t p = 0; p < partitions; p++) {
        if (ring_worker_of(p, w->workers) != w->index || store_vnode_is_loaded(w->store, p))
            continue;
        int rc = store_vnode_load(w->store, p, false);

        note_result(w, p, rc == -ERR_NOTFOUND ? 0 : rc);
    }
    for (uint32_t p = 0; p < partitions; p++)
        if (ring_worker_of(p, w->workers) == w->index)
            vnode_host_publish_unopened(w, p);
    return aside_open(&h->maker, w->loop);
}

void vnode_host_fini(struct worker *w)
{
    aside_close(&w->vnodes.maker);
    free(w->vnodes.wanted);
    free(w->vnodes.absent);
    free(w->vnodes.slots);
}
