/* The state of the gossipd process, shared between its files. One thread. */
#ifndef CLOCKWISE_GOSSIPD_GOSSIPD_H
#define CLOCKWISE_GOSSIPD_GOSSIPD_H

#include "conf/conf.h"
#include "core/member/member_change.h"
#include "gossipd/node/archives.h"
#include "gossipd/node/datacenters.h"
#include "gossipd/node/degraded_host.h"
#include "gossipd/node/failover_host.h"
#include "gossipd/node/gates.h"
#include "gossipd/node/groups.h"
#include "gossipd/node/member_log.h"
#include "gossipd/node/packet.h"
#include "gossipd/node/seeds.h"
#include "gossipd/node/settings.h"
#include "gossipd/node/shards.h"
#include "gossipd/node/start_host.h"
#include "gossipd/node/stream.h"
#include "gossipd/node/upgrade_host.h"
#include "gossipd/node/users_copy.h"
#include "gossipd/node/users_supply.h"
#include "gossipd/node/verdict.h"
#include "ipc/aside.h"
#include "ipc/child.h"
#include "ipc/loop.h"
#include "ipc/msg_codec.h"
#include "shm/gossip_seg.h"
#include "shm/node_seg.h"
#include "shm/repair_seg.h"
#include "shm/ring_seg.h"
#include "shm/worker_seg.h"

struct admin_set;

/* The change of the ring that is under way, as this node sees it. */
struct change_watch {
    struct repair_seg repair;
    struct repair_copied copied; /* as read last */
    struct worker_seg workers[LIMIT_WORKERS];
    uint32_t lost_said;
    struct member_version version; /* what the numbers below are about */
    uint64_t started_us, done_us;  /* mono; when it was first seen, and when `done` last rose */
    uint32_t done;                 /* steps to WHOLE that have been announced */
    uint64_t not_removed;          /* whom auto_remove_after cannot remove, hashed; 0: nobody */
    uint64_t drained_us;           /* since when it has nothing left to give; 0: it has */
    uint64_t held_said_us;         /* when to log next that it waits for its groups; 0: not set */
    uint64_t awaited_us; /* when a change could last have waited for this node; 0: never */
    bool replaced_alive; /* a plan replaces this node while it runs */
    uint64_t look_us;    /* when to look next at what others have done */
    bool waits;          /* until the workers act by that */
    struct loop_timer timer;
};

struct gossipd {
    struct child child;
    struct conf conf;
    struct loop *loop;
    struct packet_box box;
    struct membership members;
    void *member_memory;
    struct member_change *change;
    struct change_watch watch;
    struct datacenter_watch datacenters;
    struct degraded_watch degraded;
    struct admin_set *admin;
    struct verdict_table verdicts;
    struct stream_set *streams;
    struct tls_context *tls; /* of the streams; NULL: plain */
    struct buf out;          /* the datagram being made */

    struct ring_seg ring_seg;
    struct gossip_seg gossip_seg;
    struct counter_block *counters;
    struct ring_view view;          /* as published last */
    struct gossip_view gossip_view; /* likewise */
    bool ring_changed;              /* since it was saved last, or began to be */
    bool save_again;                /* the last time it could not be */
    struct aside saver;
    struct buf saving;     /* what it writes */
    int64_t offset_ms;     /* of the machine's wall clock from the monotonic one */
    int64_t clock_ms;      /* what is followed instead, 0: nothing (clock_follow()) */
    int64_t trusted_ms;    /* the last offset that most members' clocks have confirmed, or 0 */
    bool clock_doubted;    /* when it was last looked at */
    uint8_t replicas_said; /* the configured n, as last compared with the ring's */
    uint64_t balance_said; /* a hash of the last warning about too few partitions */
    /* News ignored, as last logged, and when. */
    struct ignored {
        uint64_t said, said_us;
    } ahead, incompatible;

    struct upgrade_host upgrade;
    struct archives archives;
    struct gates gates;
    struct groups *groups;
    struct shards *shards;
    struct failover_host *failover;
    struct start_host *starts;
    struct seeds *seeds;
    struct settings *settings;
    struct users_supply *users_supply;
    struct users_copy users_copy;
    struct gossip users_request; /* a USERS_REQUEST, if the stream that is being answered has one */
    struct warnings warnings;
    struct member_log member_log;
    struct log_limit denied_limit;
    bool ready; /* the start check has passed */
    /* What the data directory says about earlier runs: split.c. */
    bool was_standalone, lost_ring, stopped_before;

    int udp_fd, notify_fd;
    struct loop_watch udp_watch, notify_watch;
    struct loop_timer step_timer, publish_timer, tick_timer;
    struct loop_task publish_task, log_task;
};

/* Hand the messages of a verified packet to the membership. -ERR_FORMAT if one is malformed. */
int gossipd_take(struct gossipd *g, const struct node_id *sender,
                 const struct member_endpoint *from, struct slice messages);

/* publish.c: queue a publication of ring and gossip views for the end of this turn; ring: also save
 * the members and the ring, and publish a new ring view. */
void gossipd_changed(struct gossipd *g, bool ring);
/* Create the segments with what is known. Exits on failure. */
void gossipd_open_segments(struct gossipd *g);

/* Compare this node's clock with the others', and publish a new view if the result has changed. */
void gossipd_judge_clock(struct gossipd *g);

/* Publish a new ring view at once, of a ring that has been saved. */
void gossipd_publish_ring(struct gossipd *g);
/* Publish g->view as it is, under a new version. */
void gossipd_publish_view(struct gossipd *g);

/* Is there something of the ring, or of how far this node has come in its change, that is not on the disk? Then
 * nobody else may hear of it, and no view is published. */
bool gossipd_is_unsaved(const struct gossipd *g);
/* What gossipd_save() was called for is on the disk; or (not `well`) cannot be: then the node goes on without, for a ring
 * that grows may be what a full disk needs, and it is tried again every second. */
void gossipd_saved(struct gossipd *g, bool well);

/* Map the segments of those workers that are there, in watch.workers. */
void gossipd_map_workers(struct gossipd *g);

/* change.c: go on with a change of the ring, as far as workers and antientropyd have come; again by itself. */
void gossipd_change_step(struct gossipd *g);
/* Does every worker of this node act by the view that was published last? */
bool gossipd_workers_follow(struct gossipd *g);
/* What antientropyd has copied for the document in force, or NULL. */
const struct repair_copied *gossipd_copied(struct gossipd *g);
/* What a node that has left still has to give: hints, and vnodes that not everybody they belong to is
 * known to have. false: not known now. */
struct gossipd_burden {
    uint64_t hints;
    uint32_t vnodes;
};
bool gossipd_still_held(struct gossipd *g, struct gossipd_burden *out);
/* Exit for good: after handing everything off, or because of what "this node" `how`. */
_Noreturn void gossipd_leave(struct gossipd *g);
_Noreturn void gossipd_refuse_id(struct gossipd *g, const char *how);
/* Has this node left the ring in an earlier run? Says so and exits. */
void gossipd_refuse_spent_id(struct gossipd *g);

/* saved.c: members and ring of earlier runs, in DATA_DIR/ring. gossipd_save() has them saved as they are now, by
 * g->saver, and gossipd_saved() called then. The last: wait for that, and save what has changed since; blocks. */
void gossipd_load(struct gossipd *g);
void gossipd_save(struct gossipd *g);
void gossipd_save_last(struct gossipd *g);

/* names.c. An enum member_state. Tables have the label, and JSON keeps SWIM's term. */
const char *admin_state_label(uint8_t state);
/* The same for a member of a view. It also says whether a former member still has data. */
const char *admin_member_label(const struct member *m);

/* The name of a member, or its id if it is not known; returns out. */
const char *admin_name(struct gossipd *g, const struct node_id *id, char *out, size_t size);

#endif
