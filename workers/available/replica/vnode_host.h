/* The vnodes that a worker has: made and opened as the ring wants them. Those on disk are loaded before the event loop runs.
 * Making or loading one later waits for the disk, so a thread does it (ipc/aside.h) and the worker goes on.
 * The vnode of a fallback is made in the same way when the first write for it arrives. Runs in a worker. */
#ifndef CLOCKWISE_WORKERS_VNODE_HOST_H
#define CLOCKWISE_WORKERS_VNODE_HOST_H

#include "core/ring/ring.h"
#include "ipc/aside.h"

#include <stdint.h>

struct worker;

struct vnode_host {
    struct aside maker;
    uint32_t *wanted; /* partitions whose vnodes are being made or loaded, in ascending order */
    uint32_t *absent; /* the thread's: those of them that it has to make */
    uint32_t count;
    bool first; /* the ring is the first that this worker sees */
    bool made;  /* ... and has all vnodes now */
    uint16_t self;
    struct vnode_slot *slots; /* by partition */
    uint64_t tried_us;        /* when the thread last ended */
    /* One that the ring wants could not be opened: */
    uint64_t retry_us; /* when to try again; 0: there is none */
    uint32_t retries;
};

/* Call before the worker looks for a ring. Blocks. -ERR_NOMEM, -ERR_LIMIT. */
int vnode_host_init(struct worker *w);
/* Waits for vnodes that are being made. */
void vnode_host_fini(struct worker *w);

/* Begin to make the vnodes that this view, and w->ring_index of it, want of this worker and that are not there. false:
 * there is nothing to make. Afterwards worker_turn_made() is called. `first`: this is the first ring that the worker sees; it does
 * not act by it yet, so that it has all its vnodes when it does. The vnodes of a ring that is being founded lack
 * nothing, unless its data centre has yet to join. (Nodes that lost their data come back under a new id, and so with a later epoch.) That all of them have been
 * made is noted: a node may be killed before. */
bool vnode_host_make(struct worker *w, const struct ring_view *v, bool first);

/* Open the vnodes that are loaded. */
void vnode_host_open_all(struct worker *w);

/* Does the ring want this vnode of this worker, which has failed to make or open it? */
bool vnode_host_failed(const struct worker *w, uint32_t partition);
/* Publish in the worker's segment whether a vnode that is not open has failed, has files, or does not exist. */
void vnode_host_publish_unopened(struct worker *w, uint32_t partition);
/* Is it time to try the failed ones again? Ever more seldom, and not while the disk is full. */
bool vnode_host_retries(struct worker *w);

/* Open a vnode that is not open; with `create` on, have the thread make it. As store_vnode_open(); -ERR_BUSY
 * while it is being made. One that has failed is not tried before its time, unless it only lacked room. */
int vnode_host_open(struct worker *w, uint32_t partition, bool create);

#endif
