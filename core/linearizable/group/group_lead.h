/* A leader's state during one term: its sessions and the replies that it holds. For the files of this folder only. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_LEAD_H
#define CLOCKWISE_CORE_GROUP_GROUP_LEAD_H

#include "core/linearizable/group/group_cold.h"
#include "core/linearizable/group/group_impl.h"
#include "core/linearizable/group/group_tags.h"
#include "core/linearizable/group/group_waiters.h"

#define GROUP_SESSION_BUCKETS 128

/* Backups of one database at a time. Another one ends the one that has been idle longest. */
#define GROUP_BACKUPS 4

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
    uint64_t wary_until_ms;                    /* a row read has missed recently */
    struct group_batch *batch;                 /* in the same allocation */
    struct buf effects, run, messages, script; /* the batch's scratch, as is the next */
    struct resp_out reply;
};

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

#endif
