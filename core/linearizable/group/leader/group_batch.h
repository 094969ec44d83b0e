/* A batch: the requests and background steps that a leader executes together. Not for the host.
 * group_batch.c drives it, and alone knows its phase. The other files each do one step. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_BATCH_H
#define CLOCKWISE_CORE_GROUP_GROUP_BATCH_H

#include "core/linearizable/group/leader/group_lead.h"

/* A sweep follows a write after this time. */
#define GROUP_SWEEP_SOON_MS 100

struct group_batch {
    struct group_replica *replica;
    struct group_set *set;
    struct group_lead *lead;
    struct group_rows *rows;
    struct data_keyspace keyspace;
    struct data_shared_state shared;
    const struct group_change *start; /* the savepoint before the batch */
    uint64_t time_ms;
    uint64_t accesses;
    uint64_t written, deleted; /* rows, as in struct group_debt; deletes count no bytes */
    bool
        overtime; /* the turn is used up, the next request is too long, or the leader awaits a fetch */
    size_t
        logged; /* an upper bound on the entry's bytes, but for the small rows of the deduplication table */
    size_t
        carried; /* of those: unlogged replies of earlier batches, which take no room from its requests */
    size_t woken_bytes;   /* of the replies for waiters, and of early ones */
    size_t changes_noted; /* bytes of lead->changes that the patterns have been matched with */
    bool accesses_lost;   /* lead->accesses lacks some */
    struct group_held *first_held, *last_held;
    struct group_held *last_early; /* up to this one, they need nothing of this batch; or NULL */
    uint64_t first_index;          /* after the last entry at its start */
    bool clean;                    /* those were all committed, and its requests have only read */
    bool has_early_tickets;
    bool has_whole_segment; /* lead->changes are one row */
    bool needs_sync;        /* also in an everysec database */
    bool reads_only; /* writes are throttled, so it only speculates on reads, and logs nothing */
    int error;

    /* The session that is being executed. */
    struct group_held *answers;
    struct group_dedup dedup;
    bool has_dedup;     /* it is loaded for the first request that needs it */
    bool has_unhurried; /* a step has had `is_unhurried` */
    bool must_log;      /* lead->run has more than the replies of scripts */

    /* Its current request. */
    uint64_t number;
    uint8_t flags;
    struct group_label label;
    struct group_cold cold;
    struct slice unnoted; /* changes in lead->effects that the waiters have not seen */
    size_t piece_total;   /* not 0: its reply has this many bytes, and is handled in pieces */
    struct group_item earlier_outcome;
    bool
        has_earlier_outcome; /* it is not executed, because an earlier attempt has done that, or may have */
    bool logs_pieces;
    bool consumed; /* it has ended or paused, and so cannot wait in its session for a lock */
    bool locked;   /* it has met a lock or the quota, and waits in its session */

    /* The current transaction. */
    const struct group_change *savepoint;
    struct data_shared_state shared_before;
    size_t messages_before, changes_before, accesses_before;
    struct data_expired expired_before;
    bool in_request;                   /* it executes the current request */
    const struct group_waiter *waiter; /* not NULL: it executes this one's command again */
    bool rewrote;                      /* some rows have outgrown their effects */
    uint64_t trial_work;               /* not 0: it fails as `too_long` after this much more work */
    bool too_long;
    uint32_t stops_left; /* not 0: it fails at this many more results DATA_DELETED */
    /* The gate's notes on the transaction. This folder only clears them. */
    uint8_t step; /* enum shard_op, if the request is a step of a transaction across shards, */
    struct shard_owner *owner; /* and that transaction, unless this shard does not know it */
    bool is_tentative;         /* its answer may show uncommitted rows */
    bool is_unhurried;         /* its entry may wait for a later sync */
};

/* The batch keeps its first error. */
static inline void group_note_error(struct group_batch *b, int rc)
{
    if (b->error == 0)
        b->error = rc;
}

/* Is the group a shard, or is it locked for its first split? The view and the rows can each be the first to show that. */
static inline bool group_batch_is_gated(const struct group_batch *b)
{
    return b->lead->data.guarded || b->shared.state.shard_bits != 0 || b->lead->shards.bits != 0;
}

/* Do the rows have another shard map than after the previous batch? */
static inline bool group_batch_has_new_map(const struct group_batch *b)
{
    return b->shared.phase != DATA_STATE_UNKNOWN &&
           b->shared.state.shard_bits != b->lead->shards.bits;
}

/* group_batch.c: the state machine. A leader has one batch, which it uses again and again. */
/* The bytes of a batch with its private state. All zero is an idle batch. */
size_t group_batch_size(void);
/* An open batch ends without an effect. */
void group_batch_cancel(struct group_batch *b);
/* Start a batch or resume the open one, if that is due. */
void group_batch_turn(struct group_replica *r);
uint64_t group_batch_due_ms(const struct group_replica *r);
/* Does the replica lead, and have a batch that spans turns? That holds savepoints of the rows. */
bool group_batch_is_open(const struct group_replica *r);
bool group_batch_has_room(const struct group_batch *b);
/* Add empty replies to the batch. NULL without memory, which is then the batch's error. */
struct group_held *group_batch_hold(struct group_batch *b, struct group_session *session);
/* The same, but before all that the batch holds after `last_early`. */
struct group_held *group_batch_hold_first(struct group_batch *b, struct group_session *session);

/* group_schedule.c: the times from which a batch may start, may run writes, and may start for reads alone; or GROUP_NEVER. */
uint64_t group_schedule_start_ms(const struct group_replica *r);
uint64_t group_schedule_writes_ms(const struct group_replica *r);
uint64_t group_schedule_reads_ms(const struct group_replica *r);
bool group_schedule_is_throttled(const struct group_replica *r, struct slice items);
bool group_schedule_may_sweep(const struct group_replica *r);

/* group_txn.c: a transaction within a batch. It is a request, a waiter's retry or a background step. */
/* It lacks `pause`. */
struct data_keyspace group_txn_keyspace(struct group_batch *b);
void group_txn_begin(struct group_batch *b);
/* Only a request's undo may be `sliced`: group_execute_continue() does the rest. */
void group_txn_undo(struct group_batch *b, bool sliced);
/* Call this before the transaction reads rows of trees by their keys (data.h). */
void group_txn_store_shared_rows(struct group_batch *b, struct data_txn *txn);
/* Fail the next execution after the work of this many slices. 0 lifts the limit. */
void group_txn_limit(struct group_batch *b, uint32_t slices);
/* Count work toward that limit. 0 or -ERR_AGAIN. */
int group_txn_work(struct group_batch *b, uint64_t work);
/* Count the transaction and `extra_bytes` toward the entry. A nearly full disk admits only one that `frees`.
 * 0, -ERR_DISKFULL or -ERR_NOMEM. */
int group_txn_reserve(struct group_batch *b, size_t extra_bytes, bool frees);
void group_txn_add_item(struct group_batch *b, struct buf *out, struct group_item item);
/* Keep a message for group_lead_emit(), if anybody wants it. `events` is the database's setting. */
void group_txn_hold_message(const struct group_set *s, struct buf *messages, uint32_t events,
                            uint8_t kind, struct slice subject, struct slice body);
/* Move lead->reply to the end of `replies`, and return it there. */
struct slice group_txn_take_reply(struct group_batch *b, struct buf *replies);

/* group_prefetch.c: have the CPU fetch the rows of the first requests in `items`. Returns the bytes to execute before the
 * next call. */
size_t group_prefetch(struct group_batch *b, struct slice items);

/* group_execute.c: one request. */
/* Look the session's oldest request up in the deduplication table. One with GROUP_WRITE or GROUP_KEEP needs that just before its
 * execution. Returns false if the batch must end first. */
bool group_execute_look_up(struct group_batch *b);
/* Execute or answer the oldest request of the batch's session. Returns false if the host must execute *request. */
bool group_execute(struct group_batch *b, struct group_item *request,
                   enum group_cold_action action);
/* Log and hold the reply of an execution that has returned `rc`. */
void group_execute_end(struct group_batch *b, int rc);
/* The two steps of that, for the gate. The first undoes a failed request, and returns what group_txn_reserve() does. The second
 * takes that result. */
int group_execute_reserve(struct group_batch *b, int rc);
void group_execute_reply(struct group_batch *b, int rc);
/* Undo the request instead. Its worker routes it again, and takes back its connection's later requests. */
void group_execute_reroute(struct group_batch *b);
/* Undo it, and defer it (group_defer.h). Its label has a client. */
void group_execute_defer(struct group_batch *b);
/* Is a part of the request's undo, of its changes for the waiters, or of its reply left for later turns? */
bool group_execute_has_rest(const struct group_batch *b);
/* Do a slice of that. */
void group_execute_continue(struct group_batch *b);
/* Store the logged replies that lead->run has collected. */
int group_execute_store_run(struct group_batch *b);
/* The same after the session's last request of the batch. It may keep the run for a later batch. */
int group_execute_end_run(struct group_batch *b);

/* group_propose.c: a batch's entry in the log, or its fragments. */
struct group_proposal {
    const struct group_change *logged_to;
    bool sliced;               /* each turn logs one fragment */
    bool has_fragments;        /* the first fragment is in the log */
    struct raft_ticket ticket; /* for the replies, once all is logged */
};
/* Put the next rows for lead->changes, of which *stored bytes have theirs. Returns as data_change_store() does. */
int group_propose_store_changes(struct group_batch *b, size_t *stored);
void group_propose_begin(struct group_batch *b, struct group_proposal *p);
/* Log the batch or its next fragment. Returns true if a fragment is left. A failure is the batch's error. */
bool group_propose_next(struct group_batch *b, struct group_proposal *p);

/* group_block.c: a leader's waiters. The functions with a batch write lead->reply and lead->effects. */
/* Execute a request with GROUP_BLOCKS. Returns what data_request_execute() would. */
int group_block_execute(struct group_batch *b, struct group_session *session, struct slice request);
enum group_retry {
    GROUP_RETRY_WAITS,
    GROUP_RETRY_QUEUE_WAITS, /* and so would the waiters behind it */
    GROUP_RETRY_LOCKED,      /* it is executed again when a lock is released */
    GROUP_RETRY_SERVED,
    GROUP_RETRY_FAILED, /* the transaction must be undone, and its error is the outcome */
    GROUP_RETRY_ENDED   /* its row is gone, or has an outcome already */
};
/* Serve the waiters that are ready. What does not fit into this batch is served at the start of the next, before any
 * request. */
void group_block_serve(struct group_batch *b);
/* The result of an execution that returned `rc`. It frees *wait. */
enum group_retry group_block_end_retry(struct group_batch *b, int rc, struct data_wait *wait);
void group_block_free_wait(struct data_wait *wait);
static inline struct group_wait_for group_block_wait_for(const struct data_wait *wait)
{
    return (struct group_wait_for){group_bytes(&wait->keys), group_bytes(&wait->conditions),
                                   group_bytes(&wait->patterns)};
}
/* Add a waiter to the index and to its session. NULL without memory. */
struct group_waiter *group_block_enroll(struct group_lead *l, const struct group_waiter *fields,
                                        const struct group_wait_for *what);
/* NULL unless the session has this waiter. */
struct group_waiter *group_block_find(const struct group_session *session, uint64_t number);
/* Remove it again, if it is there. */
void group_block_forget_number(struct group_lead *l, struct group_session *session,
                               uint64_t number);
/* A lock is released: execute the waiters again that have met one. */
void group_block_wake_parked(struct group_replica *r);
void group_block_forget_parked(struct group_lead *l);
void group_block_drop(struct group_lead *l, struct group_session *session);

/* A background step, like data_reclaim_step(): delete the outcomes of the served waiters whose session has left this leader. A worker
 * that has crashed never releases them. */
bool group_block_drop_outcomes(const struct group_lead *l, struct data_txn *txn, uint32_t most);

/* group_watch.c: a leader's watchers. The first is like group_block_execute(). */
int group_watch_execute(struct group_batch *b, struct group_session *session, struct slice request);
/* Execute a watcher's read again. */
enum group_retry group_watch_retry(struct group_batch *b, struct group_waiter *watcher);
/* Make the watchers ready that the batch's changes so far concern. */
void group_watch_note(struct group_batch *b);
/* The batch has been proposed, and its changes have been noted. */
void group_watch_settle(struct group_batch *b);
/* Now and then, tell a session with watchers the leader's `progress`. */
void group_watch_report(struct group_replica *r, struct group_session *session);

/* group_track_lead.c: client tracking. */
/* Before a request with GROUP_TRACKED. Returns true if it is a heartbeat, whose reply is then in lead->reply. */
bool group_track_begin(struct group_batch *b, struct group_session *session, struct slice request);
/* The `track` of the batch's keyspace. */
void group_track_access(void *batch, enum data_access kind, struct slice key);
/* Hold a report of the batch's accesses for each session that they concern. */
void group_track_report(struct group_batch *b);
/* Move the reads of the current request to the report of its EARLY message. */
void group_track_report_early(struct group_batch *b, struct group_held *early);

/* group_piece.c: a leader's large replies. */
/* Is lead->reply to be handled in pieces? Then the current request is the last of its batch. */
bool group_piece_start(struct group_batch *b, bool logged);
bool group_piece_left(const struct group_batch *b);
/* Hold the next piece of lead->reply, and log it. */
int group_piece_next(struct group_batch *b);
void group_piece_send(struct group_replica *r, struct group_held *held);
/* If lead->reply is too long for a WOKEN message, move it to *replies and return it. Otherwise the result is empty. */
struct slice group_piece_take_outcome(struct group_batch *b, struct buf *replies);
/* Send the next piece of such a reply. Returns whether it was the last. */
bool group_piece_send_outcome(struct group_replica *r, struct group_held *held);

/* group_sweep.c: a leader's background steps. */
void group_sweep_era(struct group_batch *b);
/* Step the database's time back if it is ahead of the batch's. Returns false while requests must wait for that. */
bool group_sweep_rewind(struct group_batch *b);
/* Delete expired keys and leases, the rows of deleted values, and old changes. Returns the delay until the next sweep. */
uint64_t group_sweep(struct group_batch *b);
/* A batch has ended. Have later sweeps delete as much as it has written, if there is that much garbage. */
void group_sweep_charge(struct group_batch *b);
/* The read-ahead of eviction changes no row, so it need not wait for the commit of the last sweep. */
uint64_t group_sweep_read_ahead_due_ms(const struct group_lead *l);
void group_sweep_read_ahead(struct group_batch *b);
/* Have the clients written so much that the sweeps must not pause? */
bool group_sweep_is_urgent(const struct group_batch *b);
/* Must requests wait, because the sweeps have fallen too far behind them? */
bool group_sweep_is_behind(const struct group_replica *r);

#endif
