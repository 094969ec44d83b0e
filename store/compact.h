/* Which vnode is compacted next. For writeback.c and store.c; runs in the loop. */
#ifndef CLOCKWISE_STORE_COMPACT_H
#define CLOCKWISE_STORE_COMPACT_H

#include "store/compact/compaction_conf.h"

struct store;
struct vnode;

struct compact {
    struct compaction_conf conf;
    bool chosen;
    uint32_t partition; /* of the chosen vnode */
    uint64_t look_us;   /* for the next one */
    uint64_t asked_us;  /* of the last store_compact() */

    /* Of store_erase(). The vnodes are flushed only when the journal has left its old segments. */
    enum { COMPACT_NOT_ERASING, COMPACT_MOVING_JOURNAL, COMPACT_ERASING } erasure;
    uint64_t erasure_look_us, erasure_deadline_us;
};

/* Start the next job if it is due. Call it after flushes have had their chance to start. */
void compact_turn(struct store *s);

/* A vnode has come back from a job with VNODE_COMPACT. No snapshot of it may be in use. */
void compact_collect(struct store *s, struct vnode *v);

#endif
