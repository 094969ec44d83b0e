/* The inside of this folder, as far as its own files, ../follower/ and ../dispatch/ share it. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_IMPL_H
#define CLOCKWISE_CORE_SHARD_SHARD_IMPL_H

#include "core/linearizable/group/set/group_waits.h"
#include "core/linearizable/shard/shard_client.h"
#include "core/linearizable/shard/shard_lead.h"

/* shard_router.c: the requests that this worker routes and coordinates. */
void shard_close(struct group_set *s);
/* Needs s->shards. Returns when to call it again. */
uint64_t shard_turn(struct group_set *s);
/* The clients' requests that have no reply, and are in no session. */
uint32_t shard_pending(const struct group_set *s);
/* The outcome of a request of a control session. */
void shard_on_reply(struct group_set *s, uint64_t token, int status, struct slice reply);
void shard_on_wake(struct group_set *s, const struct group_msg_WAKE *m);

/* shard_reroute.c: hooks of struct group_router. */
void shard_reroute_on_map_changed(struct group_set *s, uint32_t database, uint8_t old_bits);
void shard_reroute_on_request_ending(struct group_set *s, struct group_forwarder *f,
                                     uint64_t number, int status, struct slice reply);

/* shard_route.c. The first is called before the host gets the outcome of a request of a pipeline. */
void shard_route_on_reply(struct group_set *s, uint32_t pipeline_id);
/* Called before that, if the request has timed out in this group. */
void shard_route_on_timeout(struct group_set *s, struct group_id group, uint32_t pipeline_id);
/* A request that has had no effect in its shard. */
struct shard_returned {
    uint32_t shard;
    uint64_t token;
    struct group_item request;
    uint64_t age_ms; /* as in struct group_label */
    int status;      /* -ERR_REROUTE, -ERR_LOCKED, or 0 if it only follows such a request */
};
/* Route it again, before its connection's later ones. Returns false without memory. */
bool shard_route_take_back(struct group_set *s, uint32_t pipeline_id,
                           const struct shard_returned *r);
/* The lock for which a shard has deferred a pipeline may be free. Any pipeline_id is valid. */
void shard_route_on_unlocked(struct group_set *s, struct group_id group, uint64_t pipeline_id);
/* Count the requests that were taken back, by database. Needs s->shards, as does shard_txn_count_waits(). */
void shard_route_count_waits(const struct group_set *s, struct waits *waits);
/* Is any request of the pipeline in a session? */
bool shard_route_has_sent(const struct group_set *s, uint32_t pipeline_id);
/* Were the pipeline's requests routed by an earlier map? */
bool shard_route_is_outdated(const struct group_set *s, uint32_t pipeline_id);
/* Count a request from before the database had shards in the pipeline of its connection, or in a new one for 0. Returns
 * the pipeline's name, or 0 without memory. */
uint64_t shard_route_adopt(struct group_set *s, uint32_t database, uint32_t pipeline_id,
                           bool counts);
/* The first deferral of a connection to an unsharded database: make a pipeline for its unanswered requests, of which `last`
 * is the latest. Returns the pipeline_id, or 0 without memory. */
uint32_t shard_route_name(struct group_set *s, struct group_id group, uint64_t last,
                          uint32_t count);
/* Would a request that is in this group now be sent elsewhere? */
bool shard_route_has_moved(struct group_set *s, struct group_id group, uint32_t flags,
                           struct slice request);
/* Route a blocking command again that has taken nothing, after the earlier requests of the pipeline with this name.
 * Returns false without memory. */
bool shard_route_move_waiter(struct group_set *s, struct group_id group, uint64_t pipeline_id,
                             uint64_t token, struct group_item request);

/* Do all requests that were routed with this order have their replies? */
bool shard_route_is_idle(const struct group_set *s, const struct group_pipeline *pipeline);

/* shard_follower.c. Ask a group's leader for its commit index and its time, in the control session. The errors are those of
 * group_set_submit(). */
int shard_follower_ping(struct group_set *s, struct group_id group, uint64_t token);
bool shard_follower_parse_ping(struct slice reply, struct group_position *commit,
                               uint64_t *time_ms);
/* Visit the keys that prepared transactions have locked. *some: there is such a transaction. *all: any key may be locked.
 * 0 or the keyspace's error. */
int shard_follower_visit_locks(const struct data_keyspace *keyspace,
                               void (*visit)(void *arg, struct hash128 id), void *arg, bool *some,
                               bool *all);

/* shard_txn.c */
void shard_txn_count_waits(const struct group_set *s, struct waits *waits);
void shard_txn_on_wake(struct group_set *s, const struct group_msg_WAKE *m);
void shard_txn_wake_runner(struct group_set *s, uint32_t runner);

/* shard_wait.c. The number of a waiter across shards has this bit. */
#define SHARD_WAITER ((uint64_t)1 << 63)
void shard_wait_cancel(struct group_set *s, uint64_t waiter);
/* The database has more shards now. */
void shard_wait_move_all(struct group_set *s, uint32_t database);

/* shard_bootstrap.c */
void shard_bootstrap_on_request(struct group_replica *r, struct group_peer from,
                                const struct group_msg_BOOTSTRAP *m);
void shard_bootstrap_on_reply(struct group_set *s, struct group_peer from,
                              const struct group_msg_BOOTSTRAPPED *m);

/* shard_split.c. The replica leads shard 0. */
void shard_split_status(const struct group_replica *r, struct group_split_status *out);

/* shard_inquiry.c. The first is called when the map has changed. */
void shard_inquiry_wake(struct group_set *s);
/* A part of a background step. Returns whether that may delete foreign keys. */
bool shard_inquiry_sweep(struct group_batch *b, const struct data_txn *txn);
/* Has this leader kept its foreign keys for long, because some replica lacks the split? */
bool shard_inquiry_postpones_trim(const struct group_replica *r);

/* shard_report.c. The replica is of shard 0, and its rows are usable. */
void shard_report_status(const struct group_replica *r, struct group_recovery_status *out);

/* shard_quota.c: a leader's part of maxmemory. The first three are needed only while this is true. */
static inline bool shard_quota_applies(const struct group_batch *b)
{
    return b->lead->shard->quota != NULL ||
           (b->shared.state.config.maxmemory != 0 && b->shared.state.shard_bits != 0);
}
/* May the session's oldest request run? If not, the session is woken later. */
bool shard_quota_admit(struct group_batch *b, struct group_session *session,
                       struct group_item request);
/* The current request has succeeded. False if it has added too much: it must be undone, and wait likewise. */
bool shard_quota_confirm(struct group_batch *b);
void shard_quota_end_batch(struct group_batch *b);
/* Needs lead->shard->quota. Returns when to call it again. */
uint64_t shard_quota_turn(struct group_replica *r);
void shard_quota_on_evict(struct group_replica *r, const struct group_msg_EVICT *m);
/* 0 or -ERR_FORMAT, as is the next. */
int shard_quota_on_quota(struct group_replica *r, struct group_peer from,
                         const struct group_msg_QUOTA *m);

/* shard_ledger.c */
int shard_ledger_on_usage(struct group_set *s, struct group_peer from,
                          const struct group_msg_USAGE *m);

/* shard_source.c. The first needs lead->shard->source. */
void shard_source_note(struct group_batch *b, struct slice key, size_t value_len);
void shard_source_end(struct group_lead *l);
/* A part of a background step. Returns true while a split needs regular sweeps. */
bool shard_source_sweep(struct group_batch *b, struct data_txn *txn);

/* shard_locks.c: a leader's locks. The first two are the callbacks of a batch's keyspace. */
int shard_locks_request(void *batch, enum data_lock_request what, struct hash128 id);
bool shard_locks_is_locked(void *batch, struct hash128 id);
/* The session's oldest request has ended, or will not be executed. */
void shard_locks_end_wait(struct group_lead *l, struct group_session *session);
/* The current request or waiter needs its place in the queues no longer, if it has one. */
void shard_locks_leave(struct group_batch *b);
uint32_t shard_locks_in_doubt(const struct group_lead *l);
/* The connections whose requests it has deferred, and has not woken yet. */
uint32_t shard_locks_deferred(const struct group_lead *l);
/* Forget all locks. The next batch rebuilds those of intents. */
void shard_locks_close(struct group_lead *l);

/* shard_participant.c: a leader executes the steps of transactions across shards. */
void shard_participant_recover(struct group_batch *b);
void shard_participant_execute(void *batch, struct data_txn *txn, struct slice body,
                               struct resp_out *reply);
/* The current request has returned `rc`. Returns true if it is such a step. Needs lead->shard->locks, as do the next three. */
bool shard_participant_settle(struct group_batch *b, int rc);
/* A step that has an `owner` stays in the batch, or is undone. */
void shard_participant_end(struct group_batch *b, bool stays);
/* Between batches: look after the transactions whose coordinators are silent. */
void shard_participant_turn(struct group_replica *r);
uint64_t shard_participant_due_ms(const struct group_replica *r);
void shard_participant_on_alive(struct group_replica *r, struct group_peer from,
                                const struct group_msg_ALIVE *m);
void shard_participant_link_down(struct group_replica *r, struct group_peer peer);

#endif
