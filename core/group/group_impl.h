/* The inside of a group set, shared by the files of this folder only. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_IMPL_H
#define CLOCKWISE_CORE_GROUP_GROUP_IMPL_H

#include "base/check.h"
#include "base/err.h"
#include "base/resp_reply.h"
#include "core/group/group_place.h"
#include "core/group/group_set.h"
#include "core/group/group_tags.h"
#include "core/planted.h"

#define GROUP_NEVER     UINT64_MAX
#define GROUP_BUG(name) COORD_BUG(GROUP_##name)

/* A flag beside enum group_request_flags: a write follows this read on its connection. Its reply is
 * logged, because a second execution would see that write. */
#define GROUP_KEEP 4

/* An empty buffer keeps at most this much memory. */
#define GROUP_BUFFER_KEEP ((size_t)256 << 10)

#define GROUP_SESSION_BUCKETS 128

struct group_peer {
    uint16_t member, worker;
};

/* A request without a reply. */
struct group_pending {
    uint64_t token, deadline_ms;
    uint64_t offset;        /* of its item among all bytes that the stream has had */
    uint64_t previous_read; /* of its connection, or 0 */
    uint64_t first_term;    /* in which it was first sent */
};

/* This worker's requests for one group. They are numbered from 1. */
struct group_stream {
    uint64_t id, attempt;
    uint64_t floor;                /* the oldest request without a reply */
    uint64_t unsent;               /* the next to send in this attempt */
    uint64_t fresh;                /* the first that was never sent */
    uint64_t repeated;             /* `fresh` at the start of this attempt */
    uint64_t end;                  /* the next to be submitted */
    struct group_pending *pending; /* LIMIT_GROUP_PENDING of them, by number; NULL until used */
    struct buf items;
    uint64_t items_offset;       /* of the first byte in `items` */
    uint64_t received, reported; /* bytes of answers in this attempt */

    uint64_t era, term; /* of the latest leader that it has heard of */
    struct node_id leader;
    struct group_peer peer; /* member is RING_NO_OWNER while that leader is not known to serve */
    bool asked;             /* group_set_leader() found none */
    uint64_t probe_due_ms, find_due_ms;
};

/* What a leader keeps of a stream during its term. */
struct group_session {
    struct group_session *next_in_bucket, *next_waiting;
    bool waiting; /* it is in the list of those with requests to execute */
    bool broken;  /* its attempt was refused */
    struct group_peer peer;
    uint64_t stream, attempt, used_ms;
    uint64_t floor, repeated, first_term; /* from FORWARD */
    uint64_t released;                    /* the first request whose reply has not been sent */
    uint64_t first, end;                  /* the requests in `items` */
    struct buf items;
    uint64_t produced, received; /* bytes of answers in this attempt */
    uint32_t held;               /* answers that refer to it */
    struct group_tags_cursor cursor;
};

/* Replies that wait for their ticket. */
struct group_held {
    struct group_held *next;
    struct group_session *session;
    uint64_t attempt, first, end;
    struct raft_ticket ticket;
    struct buf replies;
};

/* A replica's state as the leader of one term. */
struct group_lead {
    uint64_t era, term;
    bool serving;     /* it has announced itself */
    bool era_checked; /* the revisions are of this era */
    struct group_session *buckets[GROUP_SESSION_BUCKETS];
    uint32_t sessions;
    struct group_session *first_waiting, *last_waiting;
    struct group_held *first_held, *last_held;
    uint64_t retry_ms;                  /* no batch starts before this time */
    uint64_t sweep_due_ms, sweep_index; /* the next sweep also waits for this entry to be applied */
    uint64_t config_index;
};

enum group_life {
    LIFE_UNKNOWN, /* the disk has not been looked for */
    LIFE_ABSENT,
    LIFE_OPENING,
    LIFE_RUNNING,
    LIFE_CLOSING,
    LIFE_BROKEN /* it is opened again at due_ms */
};

struct group_replica {
    struct group_set *set;
    uint32_t group;
    enum group_life life, life_after_close;
    uint64_t founding; /* that it was opened with */
    uint64_t due_ms;   /* 0: at once */
    struct node_id wanted[LIMIT_REPLICAS];
    uint32_t wanted_count;
    bool wanted_here;
    bool broken; /* the last attempt to open it has failed */

    /* While it runs. */
    const struct group_disk *disk;
    struct raft *raft;
    uint64_t applied;
    bool damaged;
    struct group_rows rows;  /* empty unless it leads */
    struct group_lead *lead; /* NULL unless it leads */
};

struct group_set {
    struct group_set_options options;
    struct group_set_host host;
    const struct ring_view *view;
    uint64_t founding;
    uint64_t now_ms, wall_ms;
    uint64_t due_ms; /* 0: at once */
    uint64_t ping_due_ms, pings;
    bool stopping;
    struct group_stream streams[LIMIT_DATABASES];
    struct group_replica replicas[LIMIT_DATABASES];

    struct buf out;          /* the payload that is being built */
    struct buf to_self;      /* messages for this worker */
    struct buf from_self;    /* empty; takes the place of to_self while that is handled */
    struct buf effects, run; /* scratch of group_execute.c, as is the next */
    struct resp_out reply;
};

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
    buf_shrink(b, GROUP_BUFFER_KEEP);
}

static inline bool group_peer_equal(struct group_peer a, struct group_peer b)
{
    return a.member == b.member && a.worker == b.worker;
}

/* The wait before a question is asked again. */
static inline uint32_t group_retry_ms(const struct group_set *s)
{
    return s->options.election_ms / 4;
}

static inline void group_replica_touch(struct group_replica *r)
{
    r->due_ms = r->set->due_ms = 0;
}

/* group_link.c: addresses, sending and pings. */
bool group_link_present(const struct group_set *s, uint16_t member);
/* The worker of a member that owns a group's replica. */
struct group_peer group_link_owner(const struct group_set *s, uint16_t member, uint32_t group);
/* Fills in the header of *m. */
void group_link_send(struct group_set *s, struct group_peer to, uint32_t group,
                     struct group_msg *m);
void group_link_send_raft(void *replica, const struct node_id *to, const struct raft_msg *m);
/* Returns when to call it again. */
uint64_t group_link_ping(struct group_set *s);
/* Ping in the middle of long work, if that is due by the host's clock. */
void group_link_keep_alive(struct group_set *s);

/* group_stream.c: the client's side. */
void group_stream_init(struct group_set *s, struct group_stream *st);
void group_stream_free(struct group_stream *st);
/* The cluster has other groups now. */
void group_stream_refound(struct group_stream *st);
void group_stream_lose_leader(struct group_stream *st);
void group_stream_on_leader(struct group_set *s, struct group_peer from,
                            const struct group_msg_LEADER *m);
int group_stream_on_answer(struct group_set *s, const struct group_msg_ANSWER *m);
void group_stream_on_refused(struct group_set *s, const struct group_msg_REFUSED *m);
uint64_t group_stream_turn(struct group_set *s, uint32_t group);

/* group_replica.c: a replica's life, and Raft's event loop. */
void group_replica_place(struct group_replica *r, const struct ring_index *index);
void group_replica_free(struct group_replica *r);
void group_replica_damaged(struct group_replica *r);
void group_replica_turn(struct group_replica *r);

/* group_lead.c: a leader's sessions and held replies. */
/* Start or end r->lead as Raft's role demands. */
void group_lead_follow_role(struct group_replica *r);
/* `tell`: refuse the sessions. */
void group_lead_end(struct group_replica *r, bool tell);
bool group_lead_serves(const struct group_replica *r);
void group_lead_announce(struct group_replica *r);
void group_lead_on_find(struct group_replica *r, struct group_peer from);
int group_lead_on_forward(struct group_replica *r, struct group_peer from,
                          const struct group_msg_FORWARD *m);
/* Refuse the attempts of one worker, or of all if `peer` is NULL. */
void group_lead_refuse(struct group_replica *r, const struct group_peer *peer);
void group_lead_wait(struct group_lead *l, struct group_session *session);
void group_lead_drop_held(struct group_held *held);
void group_lead_release(struct group_replica *r);

/* group_execute.c: a leader executes one batch, if one is due. */
void group_execute(struct group_replica *r);
uint64_t group_execute_due_ms(const struct group_replica *r);

#endif
