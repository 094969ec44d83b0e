/* A leader's state during one term: its sessions and the replies that it holds. Not for the host. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_LEAD_H
#define CLOCKWISE_CORE_GROUP_GROUP_LEAD_H

#include "base/hashmap.h"
#include "core/linearizable/group/leader/group_await.h"
#include "core/linearizable/group/leader/group_cold.h"
#include "core/linearizable/group/leader/group_copies.h"
#include "core/linearizable/group/leader/group_dedup.h"
#include "core/linearizable/group/leader/group_depend.h"
#include "core/linearizable/group/leader/group_early.h"
#include "core/linearizable/group/leader/group_leases.h"
#include "core/linearizable/group/leader/group_stall.h"
#include "core/linearizable/group/link/group_link.h"
#include "core/linearizable/waiters/group_waiters.h"

/* Rows that are not applied and take this much memory are those of a large batch. */
#define GROUP_LARGE_ROWS_BYTES ((size_t)16 << 20)

/* Backups of one database at a time. Another one ends the one that has been idle longest. */
#define GROUP_BACKUPS 4

/* A request that arrives in pieces (group_upload.c). All zero if there is none. */
struct group_upload {
    uint64_t number, total, received;
    bool control;
    struct buf item; /* it has its final length from the start */
};

/* What a leader keeps of a forwarding session during its term. */
struct group_session {
    struct hashmap_node node; /* its hash is the low half of `id`, which a fetch's token has */
    struct group_session *next_waiting;
    bool waiting; /* it is in the list of those with requests to execute */
    bool broken;  /* its attempt was refused */
    struct group_peer peer;
    uint64_t id, attempt, used_ms;
    uint64_t floor, repeated, first_term; /* from FORWARD */
    uint64_t released;                    /* the first request whose reply has not been sent */
    uint64_t first, end;                  /* the requests in `items` */
    struct buf items;
    uint64_t produced, received; /* bytes of answers in this attempt */
    uint32_t held;               /* answers that refer to it */
    uint64_t sent;               /* of `produced` */
    uint64_t fetched_ms;         /* when pages for its requests last arrived */
    struct group_held *first_unsent,
        *last_unsent; /* settled, but the forwarder has not taken the pieces before them */
    struct group_upload upload;
    struct group_dedup_cursor cursor;
    struct buf unlogged;    /* a run of this attempt: see group_execute_end_run() */
    uint64_t unlogged_done; /* its last request; not 0 from then on */
    struct group_speculations speculations;
    struct group_held *newest_held;
    struct buf early_runs; /* the requests of this attempt that pass writes (group_early.c) */
    struct group_leases_session leases;

    struct buf waiters; /* of struct group_waiter pointers, by slot; they end with the attempt */
    uint32_t waiter_count;
    uint64_t woken;                     /* WOKEN messages of this attempt */
    bool watches;                       /* it has had a watcher */
    uint64_t progress, progress_due_ms; /* what it was last told, and when to tell it again */

    enum group_track tracking; /* it ends with the attempt */
    uint8_t *filter;           /* of the keys that it has read, while it tracks; NULL: none */
    uint32_t filter_bytes;
    struct group_session *next_tracking;

    /* The gate stops a session with these (group_hooks.h). They end with the attempt. */
    bool locked;    /* its oldest request waits for a lock and cannot be deferred, */
    bool throttled; /* or for a part of maxmemory */
    bool halted;    /* a request was rerouted, so no later one is executed */
    struct shard_session *shard;
    struct group_deferrals deferrals;
    struct group_stall stall;
};

/* Replies that wait for their ticket. Without a session they are messages for subscribers: for each, one
 * item with its kind and subject and one with its
 * data_event_channels() and body. */
struct group_held {
    struct group_held *next, *previous; /* the second only in the leader's queue */
    struct group_held *older, **link; /* among those of its session, and the pointer to it there */
    struct group_session *session;
    uint64_t attempt, first, end;
    uint64_t waiter;         /* not 0: the only item is this waiter's outcome */
    uint64_t quiet_revision; /* in the last of a batch: the leader's after that batch */
    bool early;              /* the replies are for an EARLY message */
    bool ends_attempt;       /* the last of them is a REROUTE */
    bool in_window;          /* as in the EARLY message */
    uint32_t placeholders;   /* among the replies, for those that group_early_admit() has taken */
    /* If the total is not 0, `replies` is no item but a piece of the reply to request `first`. */
    size_t piece_offset, piece_total;
    struct raft_ticket ticket;
    struct raft_ticket early_ticket; /* its term is 0 unless they may pass others (group_early.h) */
    size_t bytes;                    /* its part of the leader's held_bytes */
    struct buf replies;
    struct buf report; /* of the tracked keys that the early replies have read */
};

static inline bool group_held_is_current(const struct group_held *held)
{
    return held->session != NULL && held->attempt == held->session->attempt &&
           !held->session->broken;
}

/* What the background steps owe for the rows that requests have written (group_sweep.c). It is counted like a
 * transaction's work: in bytes, and DATA_ACCESS_WORK more for each row. */
struct group_debt {
    uint64_t work;
    uint64_t largest; /* the share of one batch */
    uint64_t cold;    /* the share that has arisen while the steps waited for the disk */
};

/* In this time, a reader of the change stream gets the last changes, and a forwarder its last replies. */
constexpr uint64_t GROUP_ERASURE_GRACE_MS = 2000;

/* See core/linearizable/copy/group_erasure.h. */
struct group_erasure {
    uint64_t revision; /* 0: none was requested */
    uint64_t due_ms;
    bool is_swept;
};

/* A replica's state as the leader of one term. */
struct group_lead {
    uint64_t era, term;
    bool serving;        /* it has announced itself */
    bool started;        /* a batch has started since the election or the last failed batch */
    bool era_checked;    /* the revisions are of this era */
    bool open_fragments; /* the log ends with fragments, but not with the last one */
    struct hashmap sessions;
    struct group_session *first_waiting, *last_waiting;
    struct group_held *first_held, *last_held;
    /* No early ticket before this reply is settled, until the entry with this index is committed. NULL, 0: there is none. */
    struct group_held *first_unchecked;
    uint64_t recheck_index;
    size_t held_bytes;
    size_t held_outcome_bytes;          /* of the waiters among them */
    uint64_t retry_ms;                  /* no batch starts before this time */
    uint64_t sweep_due_ms, sweep_index; /* the next sweep also waits for this entry to be applied */
    struct group_debt debt;
    struct group_erasure erasure;
    uint64_t throttled_until_ms; /* requests wait for disk space until then; 0: there is no need */
    uint64_t
        sync_due_ms; /* unless it is 0 or `must_sync` is set, the next sync may wait until then */
    bool must_sync;
    bool is_everysec;          /* as of the last batch that has read the state */
    uint64_t copy_due_ms;      /* after a row batch, requests wait for all members' throttles */
    uint64_t disk_batch_bytes; /* group_disk_news.batch_bytes */
    uint64_t snapshot_bytes;   /* known while a member is short of space, and otherwise 0 */
    uint64_t config_index;
    uint64_t
        latest_time_ms; /* the database's time is no later than this; GROUP_NEVER if that is unknown */
    uint64_t progress_ms, position, moved_ms; /* see group_link.c */
    bool wants_to_grow; /* its request has grown large, and waits until it is the set's `grower` */
    bool has_transfers; /* a session may have an upload, or unsent replies */
    uint64_t transfers_due_ms;
    uint64_t stall_check_ms; /* 0: no session waits for the disk */

    struct group_waiters waiters;
    uint64_t waiter_serial;
    struct buf parked;       /* the waiters that have met a lock (group_block.c) */
    bool all_parked;         /* they were too many to list */
    uint64_t wake_ms;        /* no waiter is served before this time */
    uint64_t resume_end_ms;  /* until then a queued RESUME postpones `wake_ms` */
    uint64_t silence_due_ms; /* when to look for silent sessions with waiters */
    struct data_leader data;
    struct group_leases leases;
    struct buf changes;                      /* of this batch, for the change stream */
    uint64_t noted_revision, quiet_revision; /* see group_watch.c */
    uint64_t progress; /* the quiet_revision whose replies have all been sent */
    bool change_stream_was_off;
    struct group_session *first_tracking;
    size_t filter_bytes; /* of all sessions */
    struct buf accesses; /* of this batch, while a session tracks */

    /* The state of the upper folders. */
    struct group_backup *backups[GROUP_BACKUPS];
    struct group_archive *archives;
    struct shard_lead *shard;
    uint32_t row_observers; /* copies in progress, which need observer.row_changed */

    /* Consecutive steps that have given up among deleted rows. A later one counts only if it came no further. */
    uint32_t sweep_retries;
    struct data_row_key sweep_stop; /* where the last of them gave up */

    struct group_meter *utilization; /* NULL until it has measured a turn */
    uint64_t sample_in; /* requests until the next that is sampled for `utilization`; 0: none */
    /* The map in its rows, and the one that it knows to be committed. They are equal once this entry is. */
    struct ring_shards shards, committed_shards;
    uint64_t shards_index;
    struct group_cold_job jobs[GROUP_JOBS];
    uint64_t seeds[GROUP_COLD_SEEDS]; /* 0: none */
    struct group_await await;
    struct group_dedup_plan dedup_plan;        /* for the batch's `dedup` */
    uint64_t wary_until_ms;                    /* a row read has missed recently */
    struct group_batch *batch;                 /* in the same allocation */
    struct buf effects, run, messages, script; /* the batch's scratch, as is the next */
    struct resp_out reply;
    struct group_dependencies dependencies;
    struct group_copies copies;
};

#define GROUP_FOR_SESSIONS(l, session)                                                             \
    for (struct group_session *session = hashmap_next(&(l)->sessions, NULL); session != NULL;      \
         session = hashmap_next(&(l)->sessions, &session->node))

/* Start or end r->lead as Raft's role demands. */
void group_lead_follow_role(struct group_replica *r);
/* `notify`: refuse the sessions. */
void group_lead_end(struct group_replica *r, bool notify);
bool group_lead_serves(const struct group_replica *r);
void group_lead_announce(struct group_replica *r);
void group_lead_on_find(struct group_replica *r, struct group_peer from);
int group_lead_on_forward(struct group_replica *r, struct group_peer from,
                          const struct group_msg_FORWARD *m);
/* Refuse the attempts of one worker, or of all if `peer` is NULL. */
void group_lead_refuse(struct group_replica *r, const struct group_peer *peer);
/* NULL unless the replica serves, and this is the session's current attempt. */
struct group_session *group_lead_find_session(struct group_replica *r, uint64_t session_id,
                                              uint64_t attempt);
void group_lead_refuse_session(struct group_replica *r, struct group_session *session, bool gap);
void group_lead_wait(struct group_lead *l, struct group_session *session);
void group_lead_drop_held(struct group_held *held);
void group_lead_drop_unlogged(struct group_set *s, struct group_session *session);
/* Take replies out of the leader's queue, at any place. The second sends and frees them. */
void group_lead_dequeue(struct group_lead *l, struct group_held *held);
void group_lead_deliver(struct group_replica *r, struct group_held *held);
void group_lead_send_woken(struct group_replica *r, const struct group_held *held);
/* For waiter 0 the outcome is a revision: see group_watch_report(). */
void group_lead_send_outcome(struct group_replica *r, struct group_session *session,
                             uint64_t waiter, struct slice outcome);
/* Send a slice of the held replies whose tickets are settled. Returns true if more of them are left. */
bool group_lead_release(struct group_replica *r);
/* Emit and drop held messages until *work reaches a slice. */
void group_lead_emit(const struct group_set *s, uint32_t database, struct buf *messages,
                     size_t *work);
/* Refuse the sessions with waiters that have stopped probing, so that they get no more elements. */
void group_lead_refuse_silent(struct group_replica *r);

/* Let another leader of the worker grow its request, if this one has given its memory back. */
void group_lead_end_growth(struct group_replica *r);

bool group_lead_has_session(const struct group_lead *l, uint64_t session_id);

/* group_track_lead.c. Report the key's next change to a forwarder. False if that does not track. */
bool group_track_add_key(struct group_lead *l, uint64_t session_id, struct slice key);
/* The session may not be tracking. */
void group_track_stop(struct group_lead *l, struct group_session *session);

/* group_upload.c. 0 or -ERR_FORMAT. */
int group_upload_receive(struct group_replica *r, const struct group_msg_UPLOAD *m);
void group_upload_end(struct group_set *s, struct group_session *session);

/* group_utilization.c. The replica leads. The first is called after each of its turns. */
void group_utilization_note_turn(struct group_replica *r, uint64_t began_ms);
void group_utilization_sample(struct group_lead *l, const struct group_item *request);
void group_utilization_status(const struct group_replica *r, struct group_utilization *out);

/* group_cold.c. As group_dispatch_fetched(). */
void group_set_fetched(struct group_set *s, uint64_t token);

/* group_progress.c: a leader shows its forwarders that it works. All but the last need r->lead. */
void group_progress_note(struct group_replica *r);
/* Once per turn, after entries have been applied. `flushed_rows` is 0 unless the leader waits for memory. */
void group_progress_update(struct group_replica *r, uint64_t flushed_rows);
/* `queued`: the forwarder waits for the worker's other leaders, so only the majority counts. */
void group_progress_report(struct group_replica *r, struct group_peer to, bool queued);
/* The worker is in the middle of long work, and reads no messages. */
void group_progress_announce(struct group_set *s);

/* group_budget.c: the memory that a worker's leaders share. */
/* Count the replica's memory as it is now. An open batch stays counted as it was admitted. */
void group_budget_count(struct group_replica *r);
/* Must the leader wait for its own commits or disk? */
bool group_budget_exceeded(const struct group_replica *r);
/* May a leader that has no room for rows still hold the replies of some reads? */
bool group_budget_admits_reads(const struct group_replica *r);
/* May the leader start a batch? If not, it is queued, and is woken in its turn. */
bool group_budget_take(struct group_replica *r);
/* The same for a suspended request that has taken so many bytes. */
bool group_budget_resume(struct group_replica *r, size_t bytes);
bool group_budget_waits(const struct group_replica *r);
/* Can others be waiting for the memory that this leader has? */
bool group_budget_is_holder(const struct group_replica *r);
/* The replica has no batch to start any more. */
void group_budget_leave(struct group_replica *r);

#endif
