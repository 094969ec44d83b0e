/* The state of antientropyd, shared by its files. One thread. */
#ifndef CLOCKWISE_ANTIENTROPYD_ANTIENTROPYD_H
#define CLOCKWISE_ANTIENTROPYD_ANTIENTROPYD_H

#include "antientropyd/session.h"
#include "base/hist.h"
#include "base/rand.h"
#include "conf/conf.h"
#include "core/available/antientropy/census.h"
#include "ipc/aside.h"
#include "ipc/child.h"
#include "shm/board.h"
#include "shm/node_seg.h"
#include "shm/pace.h"
#include "shm/repair_seg.h"
#include "shm/ring_seg.h"
#include "shm/worker_seg.h"

/* progress.c */
struct progress {
    struct antientropyd *owner;
    uint8_t
        state; /* of the local data centre, and the version of its ring: the rest is about these */
    uint64_t epoch;
    struct node_id proposer;
    uint32_t done, all;             /* vnodes, by the last complete sweep */
    uint32_t sweep_done, sweep_all; /* ... and by the one in flight */
    uint32_t first, waiting; /* its batch: the first partition, and the unanswered requests */
    uint64_t first_request;
};

/* pages.c, in bytes */
struct page_traffic {
    bool known;
    uint64_t seen;        /* the sum of the workers' counters */
    uint64_t total, rate; /* since this process started, and in the last second */
};

struct antientropyd {
    struct child child;
    struct conf conf;
    struct loop *loop;
    struct repair_seg repair;
    struct counter_block *counters;
    struct ring_seg ring;
    struct ring_view view; /* epoch 0: none yet */
    struct ring_index index;
    struct node_id self;
    struct worker_seg workers[LIMIT_WORKERS];
    struct tls_context *tls; /* NULL: plain */
    struct rand rand;

    struct local *local;
    struct peers *peers;
    struct vnodes vnodes;
    struct session sessions[SESSIONS];
    uint32_t next_number; /* of exchanges begun here */

    struct loop_timer second, round;
    struct loop_task round_task;
    uint32_t round_at; /* partition to look at next */

    /* pace.c */
    struct hist before[LIMIT_WORKERS]; /* of requests, when last looked at */
    struct pace pace;
    struct copy_budget *copies; /* on the board */
    struct pace_sample {
        uint64_t since_us, bytes_before, sync_ms;
        struct hist requests;
    } sample;
    bool may_idle, idle; /* the scheduling class (base/cpu.h): may be, is the lowest */
    int competed;        /* looks since it is not */
    bool cpu_short;      /* workers wait for a CPU */
    bool moving;         /* at leisure, when last looked at */

    struct page_traffic pages_out, pages_in;

    /* hints.c */
    uint64_t hints_delivered; /* by the workers, when last looked at */
    uint64_t hints_since_us, hints_until_us;
    uint32_t hints_members; /* that are there */

    /* datacenters.c */
    struct remote remote;
    uint32_t remote_at;                         /* partition to look at next */
    uint64_t shipped[LIMIT_DATACENTERS];        /* objects, by site, when last looked at */
    uint64_t shipped_bytes;                     /* to all sites, likewise */
    uint64_t shipping_rate;                     /* bytes a second */
    uint64_t gaps_closed_us[LIMIT_DATACENTERS]; /* by site, as last published */
    struct progress progress;

    struct census census;

    /* verify.c */
    struct loop_timer verify;
    uint32_t verify_partition, verify_leaf;
    bool verified_once;
    uint64_t verify_again_us;  /* when to read again what was damaged */
    struct final_check_place { /* see snapshot_is_in_final_check() */
        bool is_running, is_recheck;
        uint32_t partition, leaf;
    } final_check;
    struct saved_place {
        struct aside writer;
        uint64_t unsaved_bytes;      /* read since the last save */
        uint64_t pass;               /* verify_passes at that time */
        uint8_t bytes[8 + PAGE_KEY]; /* partition(4) leaf(4) page; little-endian */
        size_t len;                  /* 0: there is no file */
    } verify_saved;

    /* change.c */
    struct repair_copied copied;
    uint64_t change_since_ms;

    struct {
        uint64_t here, there, dead; /* keys mended that people have not been told of yet */
        uint64_t since_us;
        uint64_t not_whole; /* as told last */
        bool made_whole;    /* since then: it may have taken less than a second */
    } told;

    uint64_t clock_seen;
    uint64_t clocks_us, clocks_ms; /* when a clock was last found to be wrong; by the wall clock */
    uint64_t started_us, touched_us, seen_epoch, seen_ms;
    bool touch_known;
    bool all_in_sync; /* the replicas of this node, as of the last second */
    struct aside toucher;
    uint64_t touch_epoch, touch_ms; /* what it writes */
};

static inline uint64_t antientropyd_sum_workers(const struct antientropyd *a, enum counter counter)
{
    uint64_t sum = 0;

    for (uint32_t i = 0; i < a->conf.node.workers; i++)
        if (segment_mapped(&a->workers[i].segment))
            sum += counter_get(&a->workers[i].body->counters, counter);
    return sum;
}

/* round.c: whom to compare with when. */
void round_view(struct antientropyd *a); /* the view is another */
void round_start(struct antientropyd *a);
bool round_has_vnode(const struct antientropyd *a, uint32_t partition); /* as its worker says */
void round_soon(struct antientropyd *a); /* something has become possible */
/* An exchange of a partition with a peer that was begun here has ended, or (not `asked`) did not come to
 * asking the peer. */
void round_ended(struct antientropyd *a, uint32_t partition, const struct node_id *peer, bool asked,
                 bool agreed, int error);

/* An exchange that a peer has begun has ended in agreement: the next one is in the partition's next turn. */
void round_agreed(struct antientropyd *a, uint32_t partition, const struct node_id *peer);

/* If the vnode has caught up with another data centre, or waits for that, its local peers are due at once. */
void round_pass_on(struct antientropyd *a, uint32_t partition);

/* Does this node still lack what this peer had accepted when its need began? */
bool round_lacks(const struct antientropyd *a, uint32_t partition, const struct node_id *peer);

/* Did the last exchange begun here with this peer come to its end? */
bool round_reaches(const struct antientropyd *a, uint32_t partition, const struct node_id *peer);

/* An exchange with this peer has kept others from the partition: they go first for so long. */
void round_give_way(struct antientropyd *a, uint32_t partition, const struct node_id *peer,
                    uint64_t us);
bool round_gives_way(const struct antientropyd *a, uint32_t partition, const struct node_id *peer);

/* standing.c: what follows from an agreement (core/available/antientropy/exchange.h). */
struct agreement {
    struct node_id peer;
    uint64_t as_of_ms, taken_until_ms, learned_ms;
    bool remote;    /* the peer is in another data centre */
    bool is_intact; /* exchange_peer_is_intact() */
    bool counts;    /* for the watermark: remote_ended() */
};
void standing_agreed(struct antientropyd *a, uint32_t partition,
                     const struct repair_STATE_DONE *vnode, const struct agreement *with);
/* Until when does this node need what other replicas had accepted, to be whole or to go on in a ring change? 0: it
 * lacks nothing. */
uint64_t standing_needs_ms(const struct antientropyd *a, uint32_t partition);
/* A worker has reported the vnode's ID and standing. */
void standing_note(struct antientropyd *a, uint32_t partition, uint64_t vnode, uint8_t standing);
/* A surplus vnode has nothing that the peer asked last lacks. */
void standing_given(struct antientropyd *a, uint32_t partition,
                    const struct repair_STATE_DONE *vnode);
/* Tells the worker if a surplus vnode's handover has covered its note. */
void standing_report_handover(struct antientropyd *a, uint32_t partition,
                              const struct repair_STATE_DONE *vnode);
/* Have clients stopped writing to a surplus vnode? */
bool standing_is_quiet(const struct antientropyd *a, const struct repair_STATE_DONE *vnode);
/* This node is no member of the ring any more: all that it has is to be given away. */
bool standing_has_left(const struct antientropyd *a);
/* Has any clock been wrong lately? */
bool standing_doubts_clocks(const struct antientropyd *a);
/* An exchange with a member has shown that clocks are not right. */
void standing_clocks(struct antientropyd *a, uint32_t partition, uint64_t vnode,
                     const struct node_id *peer, enum exchange_clocks clocks);
void standing_tick(struct antientropyd *a);
/* Has the vnode (with this state) anything to do with exchanges now? Looks after those that have no
 * other replicas. */
void standing_heard(struct antientropyd *a, uint32_t partition,
                    const struct repair_STATE_DONE *vnode);

/* change.c: how far the replicas that are new in a ring change have come. */
void change_view(struct antientropyd *a);
/* Is this node waiting to be filled, or to become sure, with a partition that moves? Then with what others had accepted
 * until when; else 0. */
uint64_t change_needs_ms(const struct antientropyd *a, uint32_t partition);
void change_agreed(struct antientropyd *a, uint32_t partition);
void change_received(struct antientropyd *a, uint32_t partition, uint64_t keys, uint64_t bytes);

/* datacenters.c: repair with the other data centres. */
struct remote_time datacenters_now(void);
void datacenters_init(struct antientropyd *a);
void datacenters_reload(struct antientropyd *a);
int datacenters_view(struct antientropyd *a); /* -ERR_NOMEM */
void datacenters_begin_due(struct antientropyd *a);
void datacenters_close_gaps(struct antientropyd *a); /* every 100 ms */
void datacenters_tick(struct antientropyd *a);       /* every second */
/* Remote exchanges that this node begins at a time, and the bytes a second that all remote ones may send now. */
uint32_t datacenters_concurrency(const struct antientropyd *a);
uint64_t datacenters_bandwidth(const struct antientropyd *a);

/* progress.c: is this node done with joining or draining? With each view, and every second. */
void progress_view(struct antientropyd *a);
void progress_tick(struct antientropyd *a);

/* census_host.c. Call the first after datacenters_init(), the second for CENSUS and CENSUS_DONE, and the third every second. */
void census_host_init(struct antientropyd *a);
int census_host_receive(struct antientropyd *a, struct peer *p, const struct repair *m);
void census_host_publish(struct antientropyd *a);

/* pace.c: the rate of the node's copies, less while clients have to wait. Every 100 ms. */
void pace_tick(struct antientropyd *a, uint64_t now_us);

/* pages.c: every second; and what the pages leave of repair_bandwidth. */
void pages_tick(struct antientropyd *a);
uint64_t pages_spare_bandwidth(const struct antientropyd *a);

/* hints.c: every second, and with each new view. */
void hints_tick(struct antientropyd *a);
void hints_view(struct antientropyd *a);
/* Are so many hints delivered that whole replicas are to be compared later? */
bool hints_go_first(const struct antientropyd *a);

/* verify.c: read and check every record, slowly. */
void verify_start(struct antientropyd *a);
/* Is it a vnode that must not be read, because an antientropyd has died of that? Its worker is told, reads
 * all of it, and gives it a new id or sets it aside: from then on it may. `id` is the present one. */
bool verify_suspects(struct antientropyd *a, uint32_t partition, uint64_t id);
/* Something is damaged at this position: tell the worker. */
void verify_report(struct antientropyd *a, uint32_t partition, const struct position *pos,
                   enum repair_damage what);

/* A node without peers, whose replicas are all in sync, has nothing that cannot wait for a second. */
static inline bool antientropyd_is_resting(const struct antientropyd *a)
{
    return ring_node_count(&a->view) == 1 && a->all_in_sync;
}

#endif
