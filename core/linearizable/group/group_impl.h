/* The inside of a group set, shared by the files of this folder only. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_IMPL_H
#define CLOCKWISE_CORE_GROUP_GROUP_IMPL_H

#include "base/check.h"
#include "base/err.h"
#include "base/resp_reply.h"
#include "core/linearizable/group/group_cold.h"
#include "core/linearizable/group/group_place.h"
#include "core/linearizable/group/group_set.h"
#include "core/linearizable/group/group_tags.h"
#include "core/linearizable/group/group_waiters.h"
#include "core/planted.h"

#define GROUP_NEVER     UINT64_MAX
#define GROUP_BUG(name) COORD_BUG(GROUP_##name)

/* A flag beside enum group_request_flags: a write follows this read on its connection. Its reply is
 * logged, because a second execution would see that write. */
#define GROUP_KEEP 4

/* An empty buffer keeps at most this much memory. */
#define GROUP_BUFFER_KEEP ((size_t)256 << 10)

/* A batch starts no further script, and a turn no further replica, once the clock has advanced this much. */
#define GROUP_TURN_MS 2

/* A sweep follows a write after this time. */
#define GROUP_SWEEP_SOON_MS 100

/* The database's time waits for an agreed time that is behind it by at most this much. Otherwise it steps back. */
#define GROUP_TIME_SLACK_MS 1000

/* No clock reads this or more. Sums and differences of such times fit an int64_t. */
#define GROUP_TIME_LIMIT_MS ((uint64_t)1 << 60)

#define GROUP_SESSION_BUCKETS 128

/* Backups of one database at a time. Another one ends the one that has been idle longest. */
#define GROUP_BACKUPS 4

struct group_peer {
    uint16_t member, worker;
};

/* What pings have measured of another node (group_path.c). A clock's offset is its wall time minus this worker's
 * monotonic time. */
struct group_path {
    struct node_id node;

    /* The shortest round trips of the current period and of the one before. */
    uint32_t shortest_ms, earlier_shortest_ms;
    uint64_t period_started_ms;
    uint64_t sampled_ms; /* 0: never */

    /* The latest answer to a ping. */
    uint64_t asked_ms, answered_ms; /* 0: none has come */
    bool has_clock;                 /* false before PROTOCOL_GROUP_TIME */
    int64_t offset_ms;
};

/* A request with GROUP_BLOCKS is a step(1) and a waiter's number(8, little-endian). BLOCK has the command's
 * request after them. group_wait.c describes the steps. */
enum group_step { GROUP_STEP_BLOCK, GROUP_STEP_RESUME, GROUP_STEP_CANCEL, GROUP_STEP_RELEASE };

#define GROUP_STEP_BYTES 9

/* With GROUP_WATCHES, `since`(8) and `mark`(8) of struct data_wait follow, and every step has the request. */
#define GROUP_WATCH_STEP_BYTES (GROUP_STEP_BYTES + 16)

/* The reply to a watcher that waits: GROUP_OUTCOME_WAITS, the timeout(8), `since`(8) and `mark`(8). */
#define GROUP_WATCHES_BYTES 25

/* The reply to a step is the command's reply, or begins with one of these bytes. */
enum group_outcome {
    GROUP_OUTCOME_WAITS = 1, /* after BLOCK the timeout follows, as for GROUP_WAITS */
    GROUP_OUTCOME_GONE,      /* the waiter and its row are deleted */
    GROUP_OUTCOME_NO_ROOM,   /* it cannot resume yet */
    GROUP_OUTCOME_UNKNOWN,
    GROUP_OUTCOME_LAST = GROUP_OUTCOME_UNKNOWN
};

/* A stream's waiters. */
struct group_waits {
    struct buf slots; /* of struct group_wait pointers */
    struct group_wait *free;
    struct group_wait *first_due, *last_due; /* these need a request, */
    uint64_t due_ms;                         /* at this time at the latest */
    uint32_t count;
    uint64_t
        progress; /* up to this revision, the watchers that wait at the leader have missed nothing */
};

/* A request without a reply. */
struct group_pending {
    uint64_t token, deadline_ms;
    uint64_t offset;        /* of its item among all bytes that the stream has had */
    uint64_t previous_read; /* of its connection, or 0 */
    uint64_t first_term;    /* in which it was first sent */
    bool answered;          /* by an EARLY message */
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
    struct buf pieces;           /* the start of the reply to request `floor` */

    uint64_t era, term; /* of the latest leader that it has heard of */
    struct node_id leader;
    struct group_peer peer; /* member is RING_NO_OWNER while that leader is not known to serve */
    bool asked;             /* group_set_leader() found none */
    uint64_t probe_due_ms, find_due_ms;

    struct group_waits waits;
    uint64_t woken; /* WOKEN messages of this attempt */
    bool restart;   /* a new attempt must make the leader drop a waiter */
    bool probing;   /* the last probe has no answer yet */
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
    struct group_probes probes;

    struct buf waiters; /* of struct group_waiter pointers, by slot; they end with the attempt */
    uint32_t waiter_count;
    uint64_t woken;                     /* WOKEN messages of this attempt */
    bool watches;                       /* it has had a watcher */
    uint64_t progress, progress_due_ms; /* what it was last told, and when to tell it again */
};

/* Replies that wait for their ticket. Without a session they are messages for subscribers: for each, one
 * item with its kind and subject and one with its body. */
struct group_held {
    struct group_held *next;
    struct group_session *session;
    uint64_t attempt, first, end;
    uint64_t waiter;         /* not 0: the only item is this waiter's outcome */
    uint64_t quiet_revision; /* in the last of a batch: the leader's after that batch */
    bool early;              /* the replies are for an EARLY message */
    /* If the total is not 0, `replies` is no item but a piece of the reply to request `first`. */
    size_t piece_offset, piece_total;
    struct raft_ticket ticket;
    struct buf replies;
};

/* The requests and background steps that become one entry. */
struct group_batch {
    struct group_replica *replica;
    struct group_set *set;
    struct group_lead *lead;
    struct group_rows *rows;
    struct data_keyspace keyspace;
    const struct group_change *start, *after_sweep;
    uint64_t time_ms;
    uint64_t accesses;
    bool overtime; /* the host's executions have used up the turn */
    size_t
        logged; /* an upper bound on the entry's bytes, but for the small rows of the tag table */
    size_t woken_bytes;   /* of the replies for waiters, and of early ones */
    size_t changes_noted; /* bytes of lead->changes that the patterns have been matched with */
    struct group_held *first_held, *last_held;
    int error;

    /* The session and the request that are being executed. */
    struct group_held *answers;
    struct group_tags tags;
    uint64_t number;
    uint8_t flags;
    struct group_cold cold;
    const struct group_change *savepoint;
    size_t messages_before, changes_before;
    uint64_t trial_work; /* not 0: it fails as `too_long` after this much more work */
    bool too_long;
    bool hosted;          /* the host executes it */
    bool suspended;       /* the request goes on in the next turn: in the host, */
    bool ending;          /* or with the rest of its undo, of `unnoted`, or of its reply */
    struct slice unnoted; /* changes in lead->effects that the waiters have not seen */
    size_t piece_total;   /* not 0: its reply has this many bytes, and is handled in pieces */
    bool logs_pieces;

    /* All requests have ended, and the next slice of lead->changes is stored in the next turn. */
    bool storing;
    size_t changes_stored;

    /* All requests have ended, and the next part of the batch is logged in the next turn. */
    bool logging;
    const struct group_change *logged_to;
    bool has_parts; /* its first part is in the log */
};

/* A replica's state as the leader of one term. */
struct group_lead {
    uint64_t era, term;
    bool serving;     /* it has announced itself */
    bool era_checked; /* the revisions are of this era */
    bool time_agreed; /* a majority has reported its clocks in this term */
    bool open_parts;  /* the log ends with parts, but not with the last one */
    struct group_session *buckets[GROUP_SESSION_BUCKETS];
    uint32_t sessions;
    struct group_session *first_waiting, *last_waiting;
    struct group_held *first_held, *last_held;
    uint64_t retry_ms;                  /* no batch starts before this time */
    uint64_t sweep_due_ms, sweep_index; /* the next sweep also waits for this entry to be applied */
    uint64_t config_index;
    uint64_t elected_ms;
    uint64_t
        latest_time_ms; /* the database's time is no later than this; GROUP_NEVER if that is unknown */
    struct group_waiters waiters;
    uint64_t waiter_serial;
    uint64_t wake_ms;        /* no waiter is served before this time */
    uint64_t silence_due_ms; /* when to look for silent sessions with waiters */
    struct data_leader data;
    struct buf changes;                      /* of this batch, for the change stream */
    uint64_t noted_revision, quiet_revision; /* see group_watch.c */
    uint64_t progress; /* the quiet_revision whose replies have all been sent */
    bool stream_was_off;
    struct group_backup *backups[GROUP_BACKUPS];
    struct group_cold_sweep cold_sweep;
    uint64_t wary_until_ms; /* a row read has missed recently */
    struct group_batch batch;
    struct buf effects, run, messages, script; /* the batch's scratch, as is the next */
    struct resp_out reply;
};

enum group_life {
    LIFE_UNKNOWN, /* the disk has not been looked for */
    LIFE_ABSENT,
    LIFE_OPENING,
    LIFE_RUNNING,
    LIFE_CLOSING,
    LIFE_BROKEN /* it is opened again at due_ms */
};

/* The parts of a batch that a replica is about to apply. */
struct group_parts {
    uint64_t first, next; /* the search for their end began at `first`, and goes on at `next` */
    uint64_t last;        /* 0 until it has found the end */
    bool aborted;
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
    bool has_time;          /* it has learnt an agreed time, as the leader or from one, */
    int64_t time_offset_ms; /* and this is its offset, as in struct group_path */
    struct group_parts parts;
    struct group_rows rows;  /* empty, or being undone, unless it leads */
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
    uint32_t first_turn; /* the replica with which the next turn begins */
    bool stopping;
    bool early_reads;                       /* all members speak PROTOCOL_EARLY_READS */
    bool reply_pieces;                      /* all members speak PROTOCOL_PIECES */
    bool coordinates;                       /* all members speak PROTOCOL_COORDINATION */
    bool rewinds;                           /* all members speak PROTOCOL_GROUP_TIME */
    struct group_path paths[LIMIT_MEMBERS]; /* by member */
    struct group_stream streams[LIMIT_DATABASES];
    struct group_replica replicas[LIMIT_DATABASES];

    struct buf out;       /* the payload that is being built */
    struct buf to_self;   /* messages for this worker */
    struct buf from_self; /* empty; takes the place of to_self while that is handled */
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

/* Does the leader have a batch that spans turns? It holds savepoints of the rows. */
static inline bool group_batch_open(const struct group_replica *r)
{
    return r->lead != NULL &&
           (r->lead->batch.suspended || r->lead->batch.storing || r->lead->batch.logging);
}

/* The batch keeps its first error. */
static inline void group_note_error(struct group_batch *b, int rc)
{
    if (b->error == 0)
        b->error = rc;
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

/* Answer a PING or TIMED_PING. */
void group_link_on_ping(struct group_set *s, struct group_peer from, const struct group_msg *m);

/* group_path.c: round trips to the other nodes, and their clocks. */
/* Another node has measured this round trip to this one. */
void group_path_add_round_trip(struct group_set *s, uint16_t member, uint64_t round_trip_ms);
/* `m` is NULL for a PONG. */
void group_path_on_pong(struct group_set *s, uint16_t member, const struct group_msg_TIMED_PONG *m);
/* NULL unless the member has answered a ping recently. */
const struct group_path *group_path_answered(const struct group_set *s, uint16_t member);
/* Both are 0 without a recent measurement. */
uint32_t group_path_round_trip_ms(const struct group_set *s, uint16_t member);
uint32_t group_path_farthest_ms(const struct group_set *s);

/* group_time.c: the time that a group's members agree on. */
/* The agreed time at the start of this turn, or 0 if the replica knows none. */
uint64_t group_time_ms(const struct group_replica *r);
/* Take the voters' latest clocks into account, if the replica leads, and call raft_set_clock(). */
void group_time_update(struct group_replica *r);
/* Add a TIME message to the set's `out`, if the replica knows the time. */
void group_time_encode(struct group_replica *r);
void group_time_on_time(struct group_replica *r, const struct group_msg_TIME *m);

/* group_stream.c: the client's side. */
void group_stream_init(struct group_set *s, struct group_stream *st);
void group_stream_free(struct group_stream *st);
/* The cluster has other groups now. */
void group_stream_refound(struct group_stream *st);
void group_stream_lose_leader(struct group_stream *st);
void group_stream_on_leader(struct group_set *s, struct group_peer from,
                            const struct group_msg_LEADER *m);
int group_stream_on_answer(struct group_set *s, const struct group_msg_ANSWER *m);
int group_stream_on_early(struct group_set *s, const struct group_msg_EARLY *m);
int group_stream_on_piece(struct group_set *s, const struct group_msg_PIECE *m);
void group_stream_on_refused(struct group_set *s, const struct group_msg_REFUSED *m);
int group_stream_on_woken(struct group_set *s, const struct group_msg_WOKEN *m);
/* As group_set_submit(), for a request of two parts. */
int group_stream_submit(struct group_set *s, uint32_t database, struct group_order *order,
                        uint64_t token, uint32_t flags, struct slice head, struct slice request);
/* The bytes that the next attempt sends for a request. NULL if the request has ended. */
uint8_t *group_stream_request(struct group_stream *st, uint64_t number);
uint64_t group_stream_turn(struct group_set *s, uint32_t group);

/* group_wait.c: a stream's waiters. */
int group_wait_start(struct group_set *s, uint32_t group, struct group_order *order, uint64_t token,
                     uint32_t flags, struct slice request);
void group_wait_free(struct group_waits *all);
/* A new attempt has begun. */
void group_wait_resume_all(struct group_set *s, struct group_waits *all);
/* `repeated`: an earlier attempt has sent the request too. */
void group_wait_on_answer(struct group_set *s, struct group_stream *st, uint64_t number, int status,
                          struct slice outcome, bool repeated);
void group_wait_on_woken(struct group_set *s, struct group_waits *all, uint64_t number,
                         struct slice outcome);
/* Submit the requests that are due. Returns when to call it again. */
uint64_t group_wait_turn(struct group_set *s, uint32_t group);

/* group_replica.c: a replica's life, and Raft's event loop. */
void group_replica_place(struct group_replica *r, const struct ring_index *index);
void group_replica_free(struct group_replica *r);
void group_replica_damaged(struct group_replica *r);
void group_replica_turn(struct group_replica *r);

/* group_apply.c. Returns true if the next entry waits for the disk or for a commit, which wake the replica. */
bool group_apply_committed(struct group_replica *r);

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
void group_lead_send_woken(struct group_replica *r, const struct group_held *held);
/* For waiter 0 the outcome is a revision: see group_watch_report(). */
void group_lead_send_outcome(struct group_replica *r, struct group_session *session,
                             uint64_t waiter, struct slice outcome);
/* Send a slice of the held replies whose tickets are settled. Returns true if more of them are left. */
bool group_lead_release(struct group_replica *r);
/* Refuse the sessions with waiters that have stopped probing, so that they get no more elements. */
void group_lead_refuse_silent(struct group_replica *r);

/* group_block.c: a leader's waiters. The functions with a batch write lead->reply and lead->effects. */
/* Execute a request with GROUP_BLOCKS. Returns what data_request_execute() would. */
int group_block_execute(struct group_batch *b, struct group_session *session, struct slice request);
enum group_retry {
    GROUP_RETRY_WAITS,
    GROUP_RETRY_QUEUE_WAITS, /* and so would the waiters behind it */
    GROUP_RETRY_SERVED,
    GROUP_RETRY_FAILED, /* the transaction must be undone, and its error is the outcome */
    GROUP_RETRY_ENDED   /* its row is gone, or has an outcome already */
};
/* Execute a waiter's command again. The batch must have no error. */
enum group_retry group_block_retry(struct group_batch *b, const struct group_waiter *waiter,
                                   struct hash128 ready);
int group_block_log(struct group_batch *b, const struct group_waiter *waiter, struct slice reply);
/* The result of an execution that returned `rc`. It frees *wait. */
enum group_retry group_block_end_retry(struct group_batch *b, int rc, struct data_wait *wait);
void group_block_free_wait(struct data_wait *wait);
/* Add a waiter to the index and to its session. NULL without memory. */
struct group_waiter *group_block_enroll(struct group_lead *l, const struct group_waiter *fields,
                                        struct slice ids, struct slice patterns);
/* Remove it again. Returns whether it was there. */
bool group_block_forget_number(struct group_lead *l, struct group_session *session,
                               uint64_t number);
void group_block_drop(struct group_lead *l, struct group_session *session);

/* group_watch.c: a leader's watchers. The first two are like group_block_execute() and group_block_retry(). */
int group_watch_execute(struct group_batch *b, struct group_session *session, struct slice request);
enum group_retry group_watch_retry(struct group_batch *b, struct group_waiter *watcher);
/* Make the watchers ready that the batch's changes so far concern. */
void group_watch_note(struct group_batch *b);
/* The batch has been proposed, and its changes have been noted. */
void group_watch_settle(struct group_batch *b);
/* Now and then, tell a session with watchers the leader's `progress`. */
void group_watch_report(struct group_replica *r, struct group_session *session);

/* group_piece.c: a leader's large replies. */
/* Is lead->reply to be handled in pieces? Then the current request is the last of its batch. */
bool group_piece_start(struct group_batch *b, bool logged);
bool group_piece_left(const struct group_batch *b);
/* Hold the next piece of lead->reply, and log it. */
int group_piece_next(struct group_batch *b);
void group_piece_send(struct group_replica *r, const struct group_held *held);

/* group_sweep.c: a leader's background steps. */
void group_sweep_era(struct group_batch *b);
/* Step the database's time back if it is ahead of the batch's. Returns false while requests must wait for that. */
bool group_sweep_rewind(struct group_batch *b);
/* Delete expired keys and leases, the rows of deleted values, and old changes. Returns the delay until the next sweep. */
uint64_t group_sweep(struct group_batch *b);

/* group_backup.c: backup and restore. */
/* The `run` of a struct data_request_extension. */
bool group_backup_run(void *batch, struct data_txn *txn, uint32_t argc, const struct slice *argv,
                      struct resp_out *reply);
/* A data command puts or deletes a row. */
void group_backup_note(struct group_batch *b, struct slice key, size_t value_len);
void group_backup_end_all(struct group_lead *l);

/* group_execute.c: a leader executes one batch, if one is due. */
void group_execute(struct group_replica *r);
uint64_t group_execute_due_ms(const struct group_replica *r);
/* Cancel a suspended batch, and free the scratch. */
void group_execute_end(struct group_replica *r);
/* For the other files that work on a batch. A `sliced` undo may suspend the batch. */
void group_execute_begin(struct group_batch *b);
void group_execute_undo(struct group_batch *b, bool sliced);
/* Fail the next execution after the work of this many slices. 0 lifts the limit. */
void group_execute_limit(struct group_batch *b, uint32_t slices);
/* Count the transaction toward the entry, even if the disk is nearly full. */
int group_execute_reserve(struct group_batch *b);
bool group_execute_has_room(const struct group_batch *b);
struct group_held *group_execute_hold(struct group_batch *b, struct group_session *session);
/* Store the logged replies that lead->run has collected. */
int group_execute_store_run(struct group_batch *b);
struct slice group_execute_add_reply(struct group_batch *b, struct buf *replies);

#endif
