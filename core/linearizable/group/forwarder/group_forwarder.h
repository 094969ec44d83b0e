/* The client's side of a group: forwarding, and the clients that are blocked. Not for the host. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_FORWARDER_H
#define CLOCKWISE_CORE_GROUP_GROUP_FORWARDER_H

#include "base/check.h"
#include "core/linearizable/group/group_defer.h"
#include "core/linearizable/group/group_impl.h"

/* A session's waiters. */
struct group_blocked_clients {
    struct buf slots; /* of struct group_blocked_client pointers */
    struct group_blocked_client *free;
    struct group_blocked_client *first_due, *last_due; /* these need a request, */
    uint64_t due_ms;                                   /* at this time at the latest */
    uint64_t retry_ms; /* not 0: the deferred ones are due then, even without a WAKE */
    uint32_t count;
    uint64_t
        progress; /* up to this revision, the watchers that wait at the leader have missed nothing */
};

struct group_tracking {
    enum group_track mode;
    bool confirmed;           /* a leader has answered a heartbeat with this mode */
    bool interrupted;         /* changes may have been missed, and the host does not know yet */
    uint64_t first;           /* the first request since the mode was GROUP_TRACK_OFF */
    uint64_t heartbeat;       /* the latest, or 0 if it has ended */
    uint64_t sent_ms, due_ms; /* of that one, and of the next */
    uint64_t deadline_ms;     /* for an answer */
};

/* A request without a reply. */
struct group_pending {
    uint64_t token, deadline_ms;
    uint64_t offset;        /* of its item among all bytes that the session has had */
    uint64_t previous_read; /* of its connection, or 0 */
    uint64_t first_term;    /* in which it was first sent */
    uint64_t age_ms;        /* as in struct group_label */
    uint32_t
        pipeline_id; /* names its connection in a sharded database, or after a deferral; otherwise 0 */
    uint32_t client; /* of its label, while it has no pipeline_id */
    uint16_t behind; /* how far back its connection's previous unanswered request is, or 0 */
    bool answered;   /* by an EARLY message, or it was taken back */
    uint8_t keeps;   /* so many reads that follow it on its connection get GROUP_KEEP in advance */
};

/* It sends this worker's requests for one group to the leader. Its requests form a forwarding session, and are numbered from 1. */
struct group_forwarder {
    struct group_id group;
    bool is_control; /* its requests are steps of transactions across shards */
    uint64_t id, attempt;
    uint64_t floor;     /* the oldest request without a reply */
    uint64_t unsent;    /* the next to send in this attempt */
    uint64_t fresh;     /* the first that was never sent */
    uint64_t repeated;  /* `fresh` at the start of this attempt */
    uint64_t end;       /* the next to be submitted */
    uint64_t withdrawn; /* so many from `floor` on are `answered` */
    struct buf pending; /* of struct group_pending, from `floor` on */
    struct buf items;
    uint64_t items_offset;       /* of the first byte in `items` */
    uint64_t received, reported; /* bytes of answers in this attempt */
    uint64_t throttled_ms;       /* not 0: `reported` stays until this time */
    struct buf pieces;           /* the start of the reply to request `floor` */

    /* Request `floor`, if it leaves in pieces. All zero at the start of an attempt. */
    struct group_sending {
        bool requested, admitted;
        uint64_t sent, received; /* bytes */
    } upload;

    uint64_t
        progress_ms; /* no request times out until a timeout after the leader's last progress */
    uint32_t floor_attempts; /* that have begun since a request has ended */

    uint64_t era, term;         /* of the latest leader that it has heard of */
    struct group_position seen; /* no reply so far depends on a later entry */
    uint64_t seen_ms;           /* of the last reply */
    struct node_id leader;
    struct group_peer peer; /* member is RING_NO_OWNER while that leader is not known to serve */
    bool requested;         /* the next turn looks for the leader, or probes it */
    uint64_t heard_ms;      /* the last answer of `peer` */
    uint64_t probe_due_ms, find_due_ms;

    uint64_t backlog_since_ms; /* from group_set_backlog() */
    uint64_t backlog_due_ms;   /* not 0: the last FORWARD had a backlog, so another is due then */

    /* Deferred requests (group_defer.h). The router keeps the last two. */
    bool has_labels;
    uint32_t awaiting_room;     /* pipelines whose requests go before any new one */
    uint64_t deferred_since_ms; /* like backlog_since_ms */

    struct group_blocked_clients blocked;
    struct group_tracking tracking;
    uint64_t woken; /* WOKEN messages of this attempt */
    bool restart;   /* a new attempt must make the leader drop a waiter */
    bool probing;   /* the last probe has no answer yet */
    bool timed_out; /* the last request that has ended had no answer */
};

static inline bool group_forwarder_has_work(const struct group_forwarder *f)
{
    ASSERT(f->blocked.count > 0 || f->blocked.first_due == NULL);
    return f->floor < f->end || f->requested || f->blocked.count > 0 ||
           f->tracking.mode != GROUP_TRACK_OFF || f->backlog_since_ms != 0 ||
           f->backlog_due_ms != 0;
}

/* group_forwarder.c: the client's side. */
void group_forwarder_init(struct group_set *s, struct group_forwarder *f, struct group_id group);
void group_forwarder_free(struct group_forwarder *f);
/* The cluster has other groups now. */
void group_forwarder_refound(struct group_set *s, struct group_forwarder *f);
void group_forwarder_lose_leader(struct group_set *s, struct group_forwarder *f);
/* Give it a turn at once. */
void group_forwarder_wake(struct group_set *s, const struct group_forwarder *f);
void group_forwarder_on_leader(struct group_set *s, struct group_forwarder *f,
                               struct group_peer from, const struct group_msg_LEADER *m);
int group_forwarder_on_answer(struct group_set *s, const struct group_msg_ANSWER *m);
int group_forwarder_on_early(struct group_set *s, const struct group_msg_EARLY *m);
int group_forwarder_on_piece(struct group_set *s, const struct group_msg_PIECE *m);
int group_forwarder_on_uploaded(struct group_set *s, const struct group_msg_UPLOADED *m);
void group_forwarder_on_progress(struct group_set *s, struct group_forwarder *f,
                                 const struct group_msg_PROGRESS *m);
void group_forwarder_on_refused(struct group_set *s, const struct group_msg_REFUSED *m);
int group_forwarder_on_woken(struct group_set *s, const struct group_msg_WOKEN *m);
/* As group_set_submit(), for a request of two parts. */
int group_forwarder_submit(struct group_set *s, struct group_forwarder *f,
                           struct group_pipeline *pipeline, uint64_t token, uint32_t flags,
                           struct slice head, struct slice request);
/* The bytes that the next attempt sends for a request. NULL if the request has ended. */
uint8_t *group_forwarder_request(struct group_forwarder *f, uint64_t number);
uint64_t group_forwarder_turn(struct group_set *s, struct group_forwarder *f);
/* The host's token for any number. GROUP_NO_TOKEN if that request has ended, or has GROUP_BLOCKS. */
uint64_t group_forwarder_token(const struct group_forwarder *f, uint64_t number);
bool group_forwarder_is_answered(const struct group_forwarder *f, uint64_t number);
/* These three take a request from `floor` on. A withdrawn one gets no outcome, and later attempts send garbage in its place. */
struct group_pending *group_forwarder_pending(const struct group_forwarder *f, uint64_t number);
struct group_item group_forwarder_item(const struct group_forwarder *f, uint64_t number);
void group_forwarder_withdraw(struct group_forwarder *f, uint64_t number);
/* The request that was just submitted has been deferred before, unless this is 0. */
void group_forwarder_set_age(struct group_forwarder *f, uint64_t age_ms);
/* Has the leader left a request unanswered for an election timeout? */
bool group_forwarder_is_stalled(const struct group_set *s, const struct group_forwarder *f);
/* Pass an outcome to the host, or from a control session to its transaction. */
void group_forwarder_reply(struct group_set *s, const struct group_forwarder *f, uint64_t token,
                           int status, struct slice reply);

/* group_track_forwarder.c: client tracking. */
/* Call it before a new attempt sends anything. */
void group_track_on_attempt(struct group_forwarder *f);
/* The request below f->floor has ended, and was a heartbeat. */
void group_track_on_heartbeat(struct group_set *s, struct group_forwarder *f, bool answered);
/* 0 or -ERR_FORMAT. */
int group_track_on_report(struct group_set *s, struct group_id group, struct slice report);
/* Returns when to call it again. */
uint64_t group_track_turn(struct group_set *s, struct group_id group);

static inline bool group_outcome_valid(struct group_item reply)
{
    if (reply.tag == 0)
        return reply.bytes.len > 0;
    if (reply.tag == ERR_LOCKED)
        return reply.bytes.len == GROUP_DEFERRAL_BYTES;
    return reply.tag == ERR_UNKNOWN || reply.tag == ERR_DISKFULL || reply.tag == ERR_NOMEM ||
           reply.tag == ERR_COLD || reply.tag == ERR_REROUTE;
}

/* group_blocked_client.c: a session's waiters. */
int group_blocked_client_start(struct group_set *s, struct group_forwarder *f,
                               struct group_pipeline *pipeline, uint64_t token, uint32_t flags,
                               struct slice request);
void group_blocked_client_free(struct group_blocked_clients *all);
void group_blocked_client_cancel(struct group_set *s, struct group_forwarder *f, uint64_t waiter);
/* The name of the pipeline that has its connection's earlier requests. */
void group_blocked_client_set_pipeline(struct group_forwarder *f, uint64_t waiter,
                                       uint64_t pipeline_id);
/* The database has more shards now. Cancel the waiters that belong elsewhere, and route them again. */
void group_blocked_client_move_all(struct group_set *s, struct group_forwarder *f,
                                   bool (*has_moved)(struct group_set *s, struct group_id group,
                                                     uint32_t flags, struct slice request));
/* A new attempt has begun. */
void group_blocked_client_resume_all(struct group_set *s, struct group_blocked_clients *all);
/* `repeated`: an earlier attempt has sent the request too. */
void group_blocked_client_on_answer(struct group_set *s, struct group_forwarder *f, uint64_t number,
                                    int status, struct slice outcome, bool repeated);
/* Returns whether the piece is progress. */
bool group_blocked_client_on_piece(struct group_forwarder *f, const struct group_msg_PIECE *m);
void group_blocked_client_on_woken(struct group_set *s, struct group_forwarder *f, uint64_t number,
                                   struct slice outcome);
/* The lock for which the leader has deferred a step may be free. Any slot is valid. */
void group_blocked_client_on_unlocked(struct group_set *s, struct group_forwarder *f, size_t slot);
/* Submit the requests that are due. Returns when to call it again. */
uint64_t group_blocked_client_turn(struct group_set *s, struct group_forwarder *f);

#endif
