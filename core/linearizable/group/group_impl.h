/* The state that the actors of a group set share. Not for the host. Each sub-folder calls only those before it, and reaches
 * the later ones through struct group_upcalls:
 *
 *   link/        messages, pings, and the clocks that they measure
 *   leader/      sessions, batches and execution
 *   forwarder/   the client's side
 *   replica/     a replica's life and its turn: Raft, the disk, and applying entries
 *   set/         opens the set, follows the ring view, and gives each actor its messages */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_IMPL_H
#define CLOCKWISE_CORE_GROUP_GROUP_IMPL_H

#include "base/buf_pool.h"
#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/group/group_defer.h"
#include "core/linearizable/group/group_failover.h"
#include "core/linearizable/group/group_hooks.h"
#include "core/linearizable/group/group_msg.h"
#include "core/linearizable/group/group_place.h"
#include "core/linearizable/group/group_rows.h"
#include "core/linearizable/group/group_table.h"
#include "core/planted.h"

#define GROUP_BUG(name) COORD_BUG(GROUP_##name)

/* An empty buffer keeps at most this much memory. */
#define GROUP_BUFFER_KEEP ((size_t)256 << 10)

/* A batch starts no further script, and a turn no further replica, once the clock has advanced this much. */
#define GROUP_TURN_MS 2

/* The database's time waits for an agreed time that is behind it by at most this much. Otherwise it steps back. */
#define GROUP_TIME_SLACK_MS 1000

/* No clock reads this or more. Sums and differences of such times fit an int64_t. */
#define GROUP_TIME_LIMIT_MS ((uint64_t)1 << 60)

/* A ping or its answer has one bit for each of this many groups, from the one in its header on. */
#define GROUP_PING_BITS 32

/* A worker that handles a large request may miss its pings for this many times election_ms. */
#define GROUP_PAUSE_ELECTIONS 5

/* What pings have measured of another node (group_path.c). A clock's offset is its wall time minus this worker's
 * monotonic time. */
struct group_path {
    struct node_id node;

    /* The shortest round trips of the current period and of the one before. */
    uint32_t shortest_ms, earlier_shortest_ms;
    uint64_t period_started_ms;
    uint64_t sampled_ms; /* 0: never */

    /* The latest answer to a ping. */
    uint64_t requested_ms, answered_ms; /* 0: none has come */
    bool has_clock;                     /* false before the first answer */
    int64_t offset_ms;

    /* From the latest BUSY message. */
    uint32_t pause_ms;
    uint64_t busy_until_ms;
};

enum group_life {
    LIFE_UNKNOWN, /* the disk has not been looked for */
    LIFE_ABSENT,
    LIFE_OPENING,
    LIFE_RUNNING,
    LIFE_CLOSING,
    LIFE_BROKEN /* it is opened again at its due time */
};

/* The fragments of a batch that a replica is about to apply. */
struct group_fragments {
    uint64_t first, next; /* the search for their end began at `first`, and goes on at `next` */
    uint64_t last;        /* 0 until it has found the end */
    bool aborted;
};

/* A replica's part of its set's budget (group_budget.c). */
struct group_share {
    size_t counted;
    size_t request_bytes; /* a longer request waits for the next batch */
    bool
        queued; /* only the budget keeps its next batch from starting, or its request from resuming */
    bool admitted_large; /* its batch has waited its turn as a large one */
    struct group_replica *next;
};

struct group_replica {
    struct group_set *set;
    struct group_id group;
    uint32_t database;
    enum group_life life, life_after_close;
    uint64_t founding; /* that it was opened with */
    struct node_id
        wanted[LIMIT_REPLICAS + LIMIT_DATACENTERS]; /* voters, then non-voting replicas */
    uint32_t wanted_count, wanted_learners;
    bool wanted_here;
    bool broken;          /* the last attempt to open it has failed */
    uint8_t heartbeats;   /* heartbeats since one last gave it a turn */
    uint8_t eager_rounds; /* see group_link_stir() */

    /* While it runs. */
    const struct group_disk *disk;
    struct raft *raft;
    uint64_t applied;
    bool damaged;
    bool time_agreed;       /* it leads, and a majority has reported its clocks in this term */
    bool has_time;          /* it has learnt an agreed time, as the leader or from one, */
    int64_t time_offset_ms; /* and this is its offset, as in struct group_path */
    struct group_fragments fragments;
    struct group_rows rows;  /* empty, or being undone, unless it leads */
    struct group_lead *lead; /* NULL unless it leads */
    uint64_t elected_ms;     /* while it leads */
    struct group_share share;
    uint64_t requests;                 /* that it has executed */
    struct group_inquiry *inquiry;     /* NULL unless it asks the voters about a power cut */
    struct group_era_check *era_check; /* NULL unless it asks whether a later era exists */

    /* ../follower/ keeps both. */
    struct group_reads *reads; /* NULL while it has no bound and no read */
    uint64_t bound_ms;         /* the database's max-staleness */
};

/* The replies of an ANSWER, EARLY or PIECE in to_self, if they are too long to be copied there. */
struct group_attachment {
    size_t offset; /* of the message */
    struct buf replies;
};

/* All that a sub-folder calls in those after it. None is NULL, and none is called for each request. */
struct group_upcalls {
    /* link/: the set's `out` has this replica's heartbeat for that node, and more messages may follow it. */
    void (*heartbeat)(struct group_replica *r, const struct node_id *to);
    /* link/: the worker has worked for an election timeout without reading a message. */
    void (*long_work)(struct group_set *s);
    /* leader/: a batch has met a damaged row. */
    void (*damaged)(struct group_replica *r);
    /* forwarder/: a leader has told this map. */
    void (*learn_shards)(struct group_set *s, uint32_t database, struct ring_shards shards);
};

#define GROUP_LATE_SYNCS 32

struct group_set {
    struct group_set_options options;
    struct group_set_host host;
    struct group_hooks hooks;
    const struct ring_view *view;
    uint64_t founding;
    uint64_t now_ms, wall_ms;
    uint64_t due_ms; /* 0: at once */
    uint64_t ping_due_ms, pings;
    uint32_t first_turn; /* the replica with which the next turn begins */
    bool stopping;
    uint32_t cut_off;                       /* bit d: group_place_is_cut_off() */
    struct group_path paths[LIMIT_MEMBERS]; /* by member */

    /* By group. They are in the set's allocation, and only those of known groups are ever touched. */
    uint8_t known_bits[LIMIT_DATABASES]; /* the most announced_bits of any view */
    struct group_forwarder *forwarders;
    struct group_forwarder *controls; /* for the steps of transactions across shards */
    struct group_replica *replicas;
    struct group_schedule turns;      /* when each replica needs its next turn */
    struct group_schedule forwarding; /* likewise its forwarders */
    struct group_schedule
        pinging;          /* 0: the replica has led or stood for election in its last turn */
    uint32_t pending;     /* requests without a reply */
    size_t pending_bytes; /* of those */

    struct {
        size_t used;
        struct group_replica *first; /* of the leaders that wait for it */
        uint64_t progress_ms;        /* of those that they wait for */
    } budget;

    /* Large requests. */
    uint64_t busy_until_ms;   /* pings come with a BUSY message until then */
    uint64_t announced_ms;    /* of the last group_progress_announce() */
    size_t unlogged_bytes;    /* of the sessions of all its leaders */
    uint64_t upload_bytes[2]; /* admitted, and not executed yet; [1] of control sessions */
    struct group_id late_syncs[GROUP_LATE_SYNCS]; /* leaders whose entries join the next sync */
    uint32_t late_sync_count;
    struct group_replica *grower; /* the one leader whose request may take much memory, or NULL */

    /* The shard map, by database. */
    uint8_t open_bits[LIMIT_DATABASES]; /* the most that a view or a leader has told, */
    bool ordered[LIMIT_DATABASES];      /* and what came with them */
    uint8_t failover[LIMIT_DATABASES];  /* the IDs in the view */

    uint16_t ended_eras[LIMIT_DATABASES]; /* see group_set_ended_eras() */

    /* The state of the upper folders. */
    struct shard_router *shards; /* NULL until a sharded database is used */
    struct group_followers *followers;

    struct group_upcalls up;

    struct buf out;         /* the payload that is being built */
    struct buf labels;      /* of the FORWARD that is being built */
    struct buf to_self;     /* messages for this worker */
    struct buf attachments; /* struct group_attachment, in the order of their messages */
    struct buf from_self;   /* empty; takes the place of to_self while that is handled */
};

static inline bool group_is_known(const struct group_set *s, struct group_id group)
{
    return group_shard(group) >> s->known_bits[group_database(group)] == 0;
}

#define GROUP_FOR_KNOWN(g, s)                                                                      \
    for (struct group_id g = {0}; (g).number < (s)->turns.leaves; (g).number++)                    \
        if (group_is_known(s, g))

static inline uint64_t group_min(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static inline uint64_t group_max(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static inline struct slice group_bytes(const struct buf *b)
{
    return buf_len(b) > 0 ? slice_of(buf_head(b), buf_len(b)) : slice_of(NULL, 0);
}

static inline void group_buffer_reset(struct buf *b)
{
    buf_clear(b);
    buf_pool_shrink(b, GROUP_BUFFER_KEEP);
}

static inline struct slice *group_replies_of(struct group_msg *m)
{
    if (m->kind == GROUP_MSG_EARLY)
        return &m->u.EARLY.replies;
    ASSERT(m->kind == GROUP_MSG_ANSWER || m->kind == GROUP_MSG_PIECE);
    return m->kind == GROUP_MSG_ANSWER ? &m->u.ANSWER.replies : &m->u.PIECE.bytes;
}

static inline bool group_peer_equal(struct group_peer a, struct group_peer b)
{
    return a.member == b.member && a.worker == b.worker;
}

/* s->now_ms stands still during a turn. This advances, if the host has a clock. */
static inline uint64_t group_clock_ms(const struct group_set *s)
{
    return s->host.now_ms != NULL ? s->host.now_ms(s->host.context) : s->now_ms;
}

/* The wait before a question is asked again. */
static inline uint32_t group_retry_ms(const struct group_set *s)
{
    return s->options.election_ms / 4;
}

/* Of a request to this database. */
static inline uint64_t group_timeout_ms(const struct group_set *s, uint32_t database)
{
    return GROUP_BUG(DC_SHORT_TIMEOUT)
               ? s->options.timeout_ms
               : group_place_timeout_ms(s->view, database, s->options.timeout_ms);
}

/* Tracked keys are trusted for this long after a heartbeat was sent. */
static inline uint64_t group_track_timeout_ms(const struct group_set *s)
{
    return group_max(s->options.timeout_ms,
                     GROUP_PAUSE_ELECTIONS * (uint64_t)s->options.election_ms);
}

/* How long a worker that handles a large request may be silent. */
static inline uint32_t group_pause_ms(const struct group_set *s)
{
    return GROUP_PAUSE_ELECTIONS * s->options.election_ms;
}

static inline void group_replica_set_due(struct group_replica *r, uint64_t due_ms)
{
    group_schedule_set(&r->set->turns, r->group, due_ms);
}

static inline void group_replica_touch(struct group_replica *r)
{
    group_replica_set_due(r, 0);
    r->set->due_ms = 0;
}

#endif
