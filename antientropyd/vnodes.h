/* What antientropyd keeps of each partition that this node has a vnode of: agreements with other
 * nodes, the open snapshot if there is one, and where its verification stands. Blocks for files when a
 * snapshot is opened. */
#ifndef CLOCKWISE_ANTIENTROPYD_VNODES_H
#define CLOCKWISE_ANTIENTROPYD_VNODES_H

#include "antientropyd/incoming.h"
#include "core/available/antientropy/handover.h"
#include "core/available/object/horizon.h"
#include "core/proto/repair.h"
#include "store/snapshot/snapshot.h"

/* A peer of a partition: when it is compared with next, and what came of it. */
struct vnode_peer {
    struct node_id id;
    uint64_t due_us;   /* monotonic */
    uint32_t failures; /* in a row */
    uint32_t refusals; /* for being busy, since the newest agreement; bounded */
    bool busy;         /* being compared now */
    uint64_t slow_us;  /* it has kept others waiting: not to be compared before then */
};

struct vnode_info {
    struct horizon agreed;
    struct horizon taken;      /* until when what a peer had accepted is here */
    struct snapshot *snapshot; /* NULL: not open */
    uint64_t used_us;          /* when it was used last */
    uint64_t generation;       /* surplus: agreements are about what was there then */
    uint64_t fenced_ms;        /* ring change: when the phase was first seen to be RING_FENCED */
    bool hurried;              /* ring change: it was compared out of turn since it was fenced */
    uint64_t alone_us,
        alone_request;    /* without other replicas: when to look at it, and who asked */
    uint64_t reported_us; /* damage in it was told the worker last */
    uint64_t suspect_id;  /* id of the vnode when it was told so */
    bool suspect;         /* a process has died of reading it: the worker looks first */
    uint8_t standing;     /* as last heard; enum standing */
    uint64_t heard_ms;    /* first heard of: it may lack what was accepted before */
    bool has_intact_peer; /* it has agreed with a replica that has lost nothing */
    uint64_t flush_ms;    /* when its worker was asked last to write it back */
    bool surplus;         /* this node is no replica of it */
    /* What was damaged when it was read last: it is read again. */
    bool damaged;
    uint32_t damaged_leaf;
    uint8_t verify_page[PAGE_KEY]; /* the next collection page to verify */
    struct incoming incoming;
    struct handover handover;
    uint8_t peer_count;
    uint8_t next_peer; /* the first to be considered for the next exchange */
    struct vnode_peer peer[2 * LIMIT_REPLICAS];
};

struct vnodes {
    const char *data_dir; /* borrowed */
    uint8_t q_bits;
    uint32_t partitions, open;
    struct vnode_info *info; /* by partition */
};

/* -ERR_NOMEM. */
int vnodes_init(struct vnodes *v, const char *data_dir, uint8_t q_bits);

/* The vnode has this id now, and has agreed with nobody. */
void vnodes_heard(struct vnode_info *v, uint64_t id);

/* The snapshot of a partition, opened if need be, and again if another vnode has taken its place.
 * Errors as of snapshot_open(). */
int vnodes_snapshot(struct vnodes *v, uint32_t partition, uint64_t now_us, struct snapshot **out);
/* Close those that have not been used for a while, and those whose file was replaced: an open file keeps its disk
 * space. Not while any is in use. */
void vnodes_tidy(struct vnodes *v, uint64_t now_us);
void vnodes_close(struct vnodes *v, uint32_t partition);

#endif
