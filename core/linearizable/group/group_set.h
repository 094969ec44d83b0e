/* The linearizable databases as one worker sees them: the replicas that it owns, and the sessions by which
 * it forwards its clients' requests to each group's leader. Workers and the simulator run the same code.
 * It allocates memory, but has no clock, socket or file. One thread uses a set.
 *
 *   client ─► group_set_submit() ─► forwarder ══ FORWARD ══► session ─► batch ─► Raft log
 *          ◄─ host.reply()       ◄─           ◄══ ANSWER ═══         ◄─ after the commit
 *
 * In each iteration of its event loop the host calls group_set_clock(), reports what happened, and then
 * calls group_dispatch_turn(). The functions that concern the upper folders too are in ../dispatch/group_dispatch.h.
 * docs/internals/groups.md follows a request. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_SET_H
#define CLOCKWISE_CORE_GROUP_GROUP_SET_H

#include "base/resp_reply.h"
#include "core/linearizable/group/group_disk.h"
#include "core/linearizable/group/group_place.h"
#include "core/linearizable/group/group_status.h"

struct group_set;

/* A committed entry of a group's log. All zero lies before every entry. */
struct group_position {
    uint64_t era, index;
};

static inline bool group_position_is_before(struct group_position a, struct group_position b)
{
    return a.era != b.era ? a.era < b.era : a.index < b.index;
}

static inline void group_position_raise(struct group_position *at, struct group_position to)
{
    if (group_position_is_before(*at, to))
        *at = to;
}

enum group_event {
    GROUP_EVENT_LEADS,        /* this replica has begun to serve as the leader */
    GROUP_EVENT_STEPS_DOWN,   /* it no longer leads */
    GROUP_EVENT_MEMBERS,      /* as the leader, it has changed the configuration */
    GROUP_EVENT_DAMAGED,      /* its rows are damaged, and it waits for a snapshot */
    GROUP_EVENT_RELOADED,     /* it has installed a snapshot */
    GROUP_EVENT_RELEASED,     /* it is deleted, because no configuration needs it */
    GROUP_EVENT_SUPERSEDED,   /* it is deleted, because a forced recovery began a later era */
    GROUP_EVENT_APPLIED,      /* it has applied entries */
    GROUP_EVENT_RESENT,       /* this worker sends unanswered requests again */
    GROUP_EVENT_REWOUND,      /* as the leader, it steps the database's time back */
    GROUP_EVENT_RETRIED,      /* as the leader, it executes a waiter's command again */
    GROUP_EVENT_CROSSES,      /* of shard 0: this worker coordinates a request across shards */
    GROUP_EVENT_RESTARTS,     /* of shard 0: such a request has lost a lock, and starts again */
    GROUP_EVENT_SPLIT,        /* of shard 0: group_set_shards() is ahead of the view */
    GROUP_EVENT_LOCKED,       /* as the leader, it has a request wait for a lock */
    GROUP_EVENT_REPLICA_READ, /* a replica has served a read of this worker (group_reader.h) */
    GROUP_EVENT_READ_PASSED,  /* none has, so this worker passes the read to the leader */
    GROUP_EVENT_REVIVED       /* it starts a new era, because power cuts have ended the last one */
};

/* The time that event loops have been busy so far. */
struct group_load {
    uint64_t own_ms;
    uint64_t others_ms; /* the mean of the node's other workers; 0 if it has none */
};

/* Arguments are borrowed until a callback returns. Only `reply` may call a function of the set, and only
 * group_set_submit(), group_dispatch_cancel() and group_set_throttle(). */
struct group_set_host {
    void *context; /* the first argument of every callback */

    /* Send at most LIMIT_GROUP_MESSAGE bytes to group_dispatch_receive() of another worker, on any member of the
     * newest view. They may be lost, duplicated or reordered, which costs time.
     * The host drops those for a worker that the view does not show yet. */
    void (*send)(void *context, uint16_t member, uint16_t worker, struct slice message);

    /* The outcome of a request. Each accepted request gets exactly one, from group_dispatch_turn() or
     * group_dispatch_receive(), and those of one connection come in the order of submission.
     *   0                 `reply` is what data_request_execute() produced
     *   -ERR_UNKNOWN      a write without an answer in time: it may have taken effect, or still do so
     *   -ERR_UNAVAILABLE  it had no effect: no leader with a majority answered in time
     *   -ERR_DISKFULL     it had no effect: the leader's disk is full
     *   -ERR_NOMEM        it had no effect: the leader has no memory for it, or this worker has none to queue it for
     *                     another attempt. The latter outcome may pass those of earlier requests
     *   -ERR_REROUTE      it had no effect: it was not routed, and the database has just got more shards
     * The outcome of a request with GROUP_BLOCKS comes in no order, and there are three more statuses:
     *   GROUP_WAITS       not the outcome: it waits; `reply` is its timeout in ms (8 bytes, little-endian)
     *   GROUP_MOVED       not the outcome: a split has moved it, and GROUP_WAITS may come again. `reply` is the struct
     *                     group_pipeline that cancels it from now on. A cancel before this may have been lost
     *   GROUP_CANCELLED   it has stopped waiting, and has taken nothing */
    void (*reply)(void *context, uint64_t token, int status, struct slice reply);

    /* Open a replica's disk, and call group_set_opened() later. If there is none, `create` asks for an empty
     * one with a new voter id. The set never bootstraps a group: the first members' disks exist before the
     * view has a founding id. After -ERR_NOMEM no call follows, and the set tries again. */
    int (*open)(void *context, struct group_id group, uint64_t founding, bool create);

    /* Close a disk that was opened, and call group_set_closed() later. */
    void (*close)(void *context, struct group_id group, enum group_close how);

    uint64_t (*random_bits)(void *context); /* unpredictable, and different in every process */
    void (*event)(void *context, struct group_id group, enum group_event event);

    /* As a leader, it has deleted so many expired keys and fields. It may be NULL. */
    void (*expired)(void *context, uint64_t keys, uint64_t fields);

    /* Both may be NULL. With them a leader goes on pinging during a long request, which would otherwise
     * depose one leader after another. `flush` writes what `send` has queued. */
    uint64_t (*now_ms)(void *context);
    void (*flush)(void *context);

    /* The rest may be NULL. */

    /* Pass on what `send` has queued for this node's other workers, so that they execute while this one does. */
    void (*flush_local)(void *context);

    uint64_t (*execution_ns)(void); /* as in struct data_keyspace */

    struct group_load (*load)(void *context); /* it may visit all workers */

    /* After a script: should the batch end early, because others wait for this worker? */
    bool (*should_yield)(void *context, struct group_id group);

    /* Like `reply` with status 0, for a reply that has come in pieces. The host may take the buffer's memory. */
    void (*large_reply)(void *context, uint64_t token, struct buf *reply);

    /* Would `send` reach this worker without opening a connection? NULL: always. */
    bool (*connected)(void *context, uint16_t member, uint16_t worker);

    /* The bytes that `send` has queued for this worker. NULL: none. */
    size_t (*backlog)(void *context, uint16_t member, uint16_t worker);

    /* Execute a request as data_request_execute() does, or return GROUP_SUSPENDED. Its database then waits,
     * and each turn calls `resume`, which returns the same values. The arguments stay valid until then. With
     * `cancel` the request must end at once, without using the keyspace again. The set calls this for requests
     * with GROUP_SCRIPT, and for others that prove to be long. Meanwhile `pause` is the keyspace's. */
    int (*script)(void *context, struct group_id group, const struct data_keyspace *keyspace,
                  struct buf *effects, struct slice request, uint32_t flags,
                  struct resp_out *reply);
    int (*resume)(void *context, struct group_id group, bool cancel);
    int (*pause)(void *context, struct group_id group);

    /* Like `pause`, but it always suspends the request. A host with `defer` and `script` needs it. For a request across shards, `group` is
     * GROUP_NUMBERS or higher, and names no group: up to GROUP_RUNNERS such requests are unfinished at a time. */
    int (*suspend)(void *context, struct group_id group);

    /* The monotonic time at which a suspended script needs `resume` at the latest; without this callback, at
     * once. The host calls group_dispatch_wake() if the script can go on earlier. */
    uint64_t (*resume_ms)(void *context, struct group_id group);

    /* The memory that the interpreter of a request across shards may take if the set resumes it. */
    size_t (*script_bytes)(void *context, struct group_id group);

    /* From `defer` until `block`, the disks' row reads return -ERR_COLD instead of waiting, and the host
     * notes the missing pages: with `first`, in place of those noted before. It also notes what is missing
     * among `ahead` further pages. `fetch` starts to read them all, and the host calls group_dispatch_fetched()
     * later; or it returns -ERR_BUSY, which it should do sooner for an `optional` fetch. GROUP_POOL_FULL is like 0, but the
     * host reads nothing, and only calls group_dispatch_fetched() when it is time to try again. */
    void (*defer)(void *context, bool first, uint32_t ahead);
    void (*block)(void *context);
    int (*fetch)(void *context, uint64_t token, bool optional);

    /* Does anybody want messages of this kind (`emit` in struct data_keyspace)? If so, `emit` gets those
     * of committed transactions, on the leader and in their order. It also gets the events that the database's
     * own setting selects, with their data_event_channels(), and GROUP_MESSAGES_LOST. */
    bool (*wants)(void *context, uint8_t kind);
    void (*emit)(void *context, uint32_t database, uint8_t kind, uint8_t channels,
                 struct slice subject, struct slice body);

    /* Client tracking, for a group whose mode is not GROUP_TRACK_OFF. Committed accesses come in their order, each
     * before the reply to its request. `token` names that request if it is this worker's, or is GROUP_NO_TOKEN.
     * DATA_FLUSHED with GROUP_MISSED_TOKEN says that changes may have been missed. It covers the replies to all requests
     * so far, including those still to come. The callback may call group_set_track(). */
    void (*track)(void *context, struct group_id group, enum data_access kind, uint64_t token,
                  struct slice key);
};

#define GROUP_NO_TOKEN     UINT64_MAX       /* no request of the host may have it */
#define GROUP_MISSED_TOKEN (UINT64_MAX - 1) /* likewise */

#define GROUP_RUNNERS 16

/* A kind for host.emit, without a subject or a body: messages of committed transactions may be lost. */
constexpr uint8_t GROUP_MESSAGES_LOST = DATA_SPUBLISH + 1;

#define GROUP_SUSPENDED    1
#define GROUP_WAITS        2
#define GROUP_CANCELLED    3
#define GROUP_FROM_REPLICA 4 /* like 0, but no leader has made the reply (group_reader.h) */
#define GROUP_MOVED        5
#define GROUP_POOL_FULL    6

struct group_set_options {
    uint16_t worker;      /* this worker's index */
    uint32_t election_ms; /* see struct raft_options; a leader pings four times as often */
    uint32_t grace_ms;    /* see struct raft_options */
    uint32_t quorum_ms;   /* see struct raft_options */
    uint32_t timeout_ms;  /* of a request; it starts again whenever the leader makes progress. See
                           * also group_place_timeout_ms() */
    uint32_t
        busy_ms; /* see struct group_utilization; 0: leaders do not measure their utilization */
    uint32_t throttle_floor; /* see raft_copy_set_floor() */
    bool tracks_loss;        /* replicas away from home find out their group_status.complete_ms */

    /* 0 selects the default. Small values let a test reach the bounds. */
    uint32_t
        sessions; /* rows of the deduplication table: LIMIT_GROUP_STREAMS. Equal on all nodes */
    uint32_t batch_bytes;     /* of one message or entry, unless a single request needs more */
    uint32_t slice_bytes;     /* of changes that a replica logs, applies or undoes in one turn */
    size_t budget_bytes;      /* for the unapplied rows and held replies of all its leaders */
    size_t coordinator_bytes; /* for the requests across shards that it coordinates */

    uint32_t
        large_bytes; /* a longer request travels in pieces, and so many bytes of pieces are in flight */

    const struct data_settings *settings; /* borrowed, and may change between turns; may be NULL */
};

void group_set_clock(struct group_set *s, uint64_t now_ms, uint64_t wall_ms);
void group_set_timeout(struct group_set *s, uint32_t timeout_ms);
void group_set_throttle_floor(struct group_set *s, uint32_t percent);
void group_set_budget(struct group_set *s, size_t budget_bytes);

/* Both are borrowed until the next call. view->self is a member. Nothing is opened or sent while
 * view->groups.founding is 0; requests wait until their timeout. */
void group_set_view(struct group_set *s, const struct ring_view *view,
                    const struct ring_index *index);

/* Requests. */

enum group_request_flags {
    GROUP_WRITE = 1,  /* it may change keys, so it must be executed at most once */
    GROUP_FREES = 2,  /* with GROUP_WRITE: it only deletes */
    GROUP_SCRIPT = 8, /* the host executes it */
    GROUP_BLOCKS =
        16, /* with GROUP_WRITE: one command of LIMIT_GROUP_BLOCKING bytes that may wait */
    /* With GROUP_BLOCKS, instead of GROUP_WRITE: a read that may wait. After group_dispatch_cancel() it has a reply too. */
    GROUP_WATCHES = 32,
    /* Without GROUP_BLOCKS: host.track gets the keys that it reads, and their later changes. It needs
     * a mode other than GROUP_TRACK_OFF. */
    GROUP_TRACKED = 32,
    GROUP_HAS_MISSED = 256 /* only for host.script: an earlier execution has missed a page */
};

/* What the set remembers of one connection. All zero at first. The set keeps no pointer to it. */
struct group_pipeline {
    uint64_t first_read, last_read, last;
    struct group_id group;
    uint64_t
        waiter; /* after a request with GROUP_BLOCKS: with `group`, for group_dispatch_cancel() */
    uint64_t pipeline_id; /* names its unanswered requests to a sharded database */
};

/* Send a request (core/linearizable/data/data_request.h) of at most LIMIT_GROUP_LARGE bytes, which are copied.
 * Requests for one group take effect in the order of submission, but a read may pass those of other connections.
 * Before a connection changes its group, the host waits for its replies. After an error no reply will come:
 *   -ERR_AGAIN  submit it again after this connection's earlier requests have their replies
 *   -ERR_BUSY   too many requests wait: submit it again after any reply
 *   -ERR_NOMEM */
int group_set_submit(struct group_set *s, struct group_id id, struct group_pipeline *pipeline,
                     uint64_t token, uint32_t flags, struct slice request);

/* The map by which the set routes. Leaders tell it of a split, so it can be ahead of the view. The host should then raise
 * its view to this. */
struct ring_shards group_set_shards(const struct group_set *s, uint32_t database);

/* The host has requests for this database that it cannot submit yet, the oldest since this monotonic time; 0: none. They
 * may renew leases, so the leader ends none that was valid then. The host reports a backlog within GROUP_BACKLOG_MS. */
void group_set_backlog(struct group_set *s, uint32_t database, uint64_t since_ms);

#define GROUP_BACKLOG_MS 10

/* Which changes host.track gets. It may get others too. The numbers are on the wire. */
enum group_track {
    GROUP_TRACK_OFF,
    GROUP_TRACK_READS, /* those of keys that a request with GROUP_TRACKED has read */
    GROUP_TRACK_ALL    /* all that follow the next request with GROUP_TRACKED */
};

/* Unless the mode is GROUP_TRACK_OFF, the set asks the leader once per election_ms whether it still reports. If that
 * is not confirmed for timeout_ms, or five times election_ms if that is longer, host.track gets DATA_FLUSHED. */
void group_set_track(struct group_set *s, struct group_id id, enum group_track mode);

/* Has a leader confirmed the current mode? From then on, host.track gets each change, or learns that it has missed some. */
bool group_set_track_confirmed(const struct group_set *s, struct group_id id);

/* Call this before the host copies or parses many megabytes. The followers of this worker's groups then wait longer
 * for its pings. */
void group_set_expect_pause(struct group_set *s);

/* When the latest such period ends, also one that the set has begun itself. 0 before the first. */
uint64_t group_set_busy_until_ms(const struct group_set *s);

/* A client reads this group's replies more slowly than they arrive. The forwarder withholds its acknowledgements for a
 * quarter of the timeout, so the leader sends only one more window meanwhile. */
void group_set_throttle(struct group_set *s, struct group_id id);

/* The leader that this worker last heard of, or RING_NO_OWNER. If it knows none, it asks. */
uint16_t group_set_leader(struct group_set *s, struct group_id id);

/* Changes whenever this worker learns that an era of one of the database's groups has ended. Writes that were acknowledged
 * before may be lost then. */
uint16_t group_set_ended_eras(const struct group_set *s, uint32_t database);

/* Would a request only time out, because its leader is beyond a known cut between data centres? The host should refuse
 * it then. This keeps the set looking for the leader, so the answer changes as soon as one is in reach. */
bool group_set_is_cut_off(struct group_set *s, struct group_id id);

struct group_leader {
    uint16_t member; /* as group_set_leader() returns it */
    bool active;     /* it has answered as the leader within election_ms */
    uint64_t term;
};

/* The same, but it also probes a known leader, at the rate of a forwarder that waits. A caller that repeats this learns of
 * every change, although this worker sends no request. */
struct group_leader group_set_probe_leader(struct group_set *s, struct group_id id);

/* The disks. */

/* The result of host.open: 0 and a disk that is valid until host.close; -ERR_NOTFOUND if there is none and
 * `create` was not set; or another error, after which the set tries again every second. */
void group_set_opened(struct group_set *s, struct group_id group, int status,
                      const struct group_disk *disk);
void group_set_closed(struct group_set *s, struct group_id group);

/* Operation. */

/* Set before a planned stop: this worker hands over the groups that it leads. The set also does that
 * while view->clock_ms says that this node's clock is wrong. */
void group_set_stopping(struct group_set *s, bool stopping);

/* Does it lead a group that has another voter? A stopping worker waits a moment for false. */
bool group_set_leads_others(const struct group_set *s);

/* The worker is about to exit, so the groups that it still leads start no further batch. Returns true once they have sent the replies
 * to all that they have executed. */
bool group_set_finish(struct group_set *s);

/* raft_force_recover() on this worker's replica, with the failover ID of its view. -ERR_NOTFOUND if it has none that is open.
 * -ERR_INVAL also if the number is above DATA_ERAS. */
int group_set_force_recover(struct group_set *s, struct group_id group, uint32_t era_number);

/* raft_copy_status() of this worker's replica. False if it has none. */
bool group_set_copy_status(struct group_set *s, struct group_id group, const struct node_id *node,
                           struct raft_copy_status *out);

#endif
