/* The inside of a replica, shared by the files of this folder only. */
#ifndef CLOCKWISE_CORE_RAFT_IMPL_H
#define CLOCKWISE_CORE_RAFT_IMPL_H

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "base/token_bucket.h"
#include "core/linearizable/raft/raft.h"
#include "core/planted.h"

#define RAFT_MAGIC     0x52414654u
#define RAFT_NEVER     UINT64_MAX
#define RAFT_BUG(name) COORD_BUG(RAFT_##name)

/* Runs of entries that wait for an acknowledgement, oldest first, with their sizes. */
struct raft_window {
    struct {
        uint64_t last_index, bytes;
    } runs[LIMIT_RAFT_IN_FLIGHT];
    uint32_t first, count;
    uint64_t bytes;
};

/* Times one operation at a time, which ends when a rising number reaches its goal. */
struct raft_stopwatch {
    uint64_t goal; /* 0: none is being timed */
    uint64_t started_ms;
    uint64_t last_ms; /* the duration of the latest one that has ended */
};

/* A snapshot that the leader is sending. Of its pieces, acked <= next <= fresh. */
struct raft_stream {
    uint64_t id;           /* 0: none is open */
    uint64_t probed_id;    /* not 0: the leader awaits an offer, and will then open this stream */
    uint64_t probed_index; /* the applied index at the first probe */
    uint64_t nonce;        /* of that offer */
    bool resumed;          /* it continues the offered rows */
    bool probed;           /* since it last went back */
    struct raft_point start;
    uint64_t acked;   /* the oldest without an answer */
    uint64_t next;    /* to be sent */
    uint64_t fresh;   /* the first that was never sent */
    bool ended;       /* the one before that is the last */
    bool exact;       /* see snapshot_enlarge in struct raft_host */
    uint32_t window;  /* so many may be in flight */
    uint32_t repeats; /* timeouts since the last answer */
    uint64_t due_ms;  /* of the next timeout, or when to open the next stream */
    struct raft_stopwatch ack;
    uint64_t quickest_ms;                /* of its measurements */
    uint64_t ends[RAFT_SNAPSHOT_WINDOW]; /* the snapshot's bytes up to each piece in flight */
};

enum raft_copy_phase { RAFT_COPY_NONE, RAFT_COPY_ROWS, RAFT_COPY_LOG };

/* A member's way to the end of the log, over any number of streams (raft_copy.c). Rates are bytes per second. */
struct raft_copy {
    enum raft_copy_phase phase;
    uint32_t restarts;
    uint64_t bytes; /* of the snapshot that have arrived */
    uint64_t debt;
    uint64_t rate, received; /* the latter since the rate was measured */
    uint64_t advanced_ms, kept_pace_ms;
    uint64_t low_debt_ms;        /* when the debt was last within half of the allowance */
    uint64_t advancing_since_ms; /* without a long pause */
    uint64_t all_received;       /* bytes of snapshots and entries */
};

/* Sums over some time. */
struct raft_span {
    uint64_t ms, starved_ms;   /* see `is_starved` */
    uint64_t logged, received; /* bytes; by the leader and by one member */
};

/* See raft_lag.c. */
struct raft_lag {
    uint64_t base;     /* the member gets a snapshot in place of the entries up to this one */
    uint64_t received; /* bytes since the last measurement */
    uint64_t gained;   /* bytes by which its backlog is below its peak */
    bool is_starved;   /* it has all pieces of its snapshot that the host has supplied */
    bool released;
    uint32_t releases; /* in this term */
    uint64_t released_ms;
    uint64_t retry_percent; /* the release ends if it takes so much of the load */
    struct raft_span recent, trial;
    struct raft_span rows; /* while its latest snapshots were sent */
};

#define RAFT_FLOOR_PERCENT 33 /* of their rate remain to the writers, unless a debt lasts */

struct raft_throttle {
    uint64_t snapshot_bytes, log_room_bytes; /* see raft_copy_set_sizes() */
    uint32_t least_percent;                  /* see raft_copy_set_floor() */
    uint64_t reader_until_ms;                /* see raft_copy_set_reader_behind() */
    uint64_t demand;                         /* the rate of the log without the throttle */
    uint64_t measured_ms;
    uint64_t commit;            /* at that time */
    uint64_t committing_ms;     /* when it last rose, or was at the end of the log */
    uint64_t logged;            /* bytes since then */
    bool engaged;               /* since then */
    struct token_bucket writes; /* at the floor's rate */
};

/* What the leader knows about another member. */
struct raft_peer {
    struct raft_member member;
    uint64_t match; /* synced there, and equal to this log */
    uint64_t next;  /* the next entry to send */
    uint64_t round, round_sent, commit_sent;
    uint64_t base_index;
    uint64_t heard_ms, round_trip_ms;
    struct raft_stopwatch ack; /* from sending an entry until it is known to be synced there */
    uint64_t retry_due_ms;
    uint64_t commit_due_ms;         /* not 0: when to send the commit index without entries */
    uint64_t paused_until_ms;       /* its disk is full: no entries before this time */
    uint64_t goal, goal_started_ms; /* a learner's current catch-up round (4.2.1) */
    uint8_t condition;
    bool answered; /* in this term */
    bool probing;  /* where the logs part is unknown: send no entries */
    bool behind;   /* it needs entries that are discarded here */
    bool down;     /* its link is */
    bool replaced; /* its node has another voter id now */
    bool remote;   /* it is in another data centre */
    struct {
        /* Stands in for `match`: the start of its last snapshot, or what the previous leader retained. */
        uint64_t index;
        uint64_t progress; /* its acknowledged pieces or entries, at the last flush */
        uint64_t advancing_until_ms;
    } retention;
    struct raft_window window;
    struct raft_copy copy;
    struct raft_lag lag;
    struct raft_stream stream;
};

/* The leader's state. Zero in every other role. */
struct raft_leader {
    uint64_t first_index; /* of its empty entry */
    uint64_t round, confirmed_round;
    bool round_wanted;
    uint64_t streams;
    struct raft_window backlog;
    struct raft_throttle throttle;
    struct raft_member joiner; /* answered an invitation; voter 0: none did */
    uint64_t successor;        /* the voter id that a transfer aims at, or 0 */
    uint64_t transfer_until_ms, take_over_due_ms;
    uint64_t handover_after_ms, drift_after_ms;
    uint64_t quorum_deferred_ms; /* see raft_defer_quorum_check() */
    bool has_remote_voter;
    uint32_t peer_count;
    struct raft_peer peers[LIMIT_RAFT_MEMBERS - 1];
};

/* What a follower knows about the current term. Zeroed when the term changes. */
struct raft_follower {
    struct raft_member leader; /* voter 0: none is known */
    uint64_t alive_until_ms;   /* pre-votes are refused before this time */
    uint64_t received;         /* the log equals the leader's up to here */
    uint64_t round;
    uint64_t rejected, hint_index, hint_term;
    bool full, answer_due;
    bool may_extend_timer; /* once for each message from the leader */
    uint64_t reported_synced;
    uint8_t reported_condition;
    struct raft_member grant_due; /* the candidate to answer once the vote is synced */
    uint32_t votes; /* for this replica, like `grants`; 0 unless it can still win this term */
    uint64_t stream, next_piece;
    uint64_t nonce; /* of its offer; 0: the stream began without one */
    bool receiving, piece_answer_due, piece_missing;
};

struct raft {
    uint32_t magic;
    struct raft_options options;
    struct raft_host host;
    struct rand rand;
    uint64_t now_ms, wall_ms;
    bool replaying;
    enum raft_end end;
    enum raft_role role;
    struct raft_vote vote;

    struct raft_point base, last;
    uint64_t synced, commit, applied, complete;
    uint64_t exhausted;            /* the commit index at the last raft_applied_all_possible() */
    uint64_t staged_index;         /* the start of a staged snapshot that can be resumed, or 0 */
    bool complete_flushed;         /* as in struct raft_stored */
    uint8_t room;                  /* RAFT_SHORT and RAFT_FULL */
    uint64_t slow_voter;           /* the last one that this replica has released, in any term */
    uint64_t copy_paused_until_ms; /* see raft_copy_pause() */
    bool damaged, unfit;
    uint8_t degraded; /* 0, RAFT_BAD_LINK or RAFT_DEGRADED; more is worse */

    /* From the last leader. 0 after a start, which keeps the whole log. RAFT_NEVER if the leader announces none. */
    struct raft_retention retained;

    /* Writes are numbered from 1. Number 1 stands for all that raft_open() was given. */
    uint64_t writes, marked_writes, synced_writes;
    uint64_t era_write, vote_write, cut_write; /* the newest write of each kind */
    struct raft_stopwatch sync;

    /* A configuration is in force from its append on (4.1). At most one is uncommitted. */
    struct raft_config config, committed_config;
    struct node_id
        wanted[LIMIT_REPLICAS + LIMIT_DATACENTERS]; /* voters, then non-voting replicas */
    uint32_t wanted_count, wanted_learners;
    uint32_t wanted_at_home; /* so many are in the preferred leader's data centre */

    uint64_t election_due_ms;
    uint64_t abstain_until_ms; /* a former leader leaves the election to its slow successor */
    uint32_t attempts;         /* elections since a leader was last heard */
    uint32_t grants;           /* of pre-votes: a bit for each position in `config` */
    bool requests_due;
    bool held; /* see raft_set_held() */

    struct raft_follower follower;
    struct raft_leader leader;
};

static_assert(LIMIT_RAFT_MEMBERS <= 32, "a member has a bit in `grants`");

static inline void *raft_send_context(const struct raft *r)
{
    return r->options.send_context != NULL ? r->options.send_context : r->host.context;
}

static inline uint64_t raft_datacenter(const struct raft *r, const struct node_id *node)
{
    return r->options.datacenter != NULL ? r->options.datacenter(raft_send_context(r), node) : 0;
}

/* The peer is sent only the entries after this index. A leader that cannot flush or read its rows skips none. */
static inline uint64_t raft_lag_base(const struct raft *r, const struct raft_peer *p)
{
    return p->lag.base > r->base.index && r->room == 0 && !r->damaged ? p->lag.base : r->base.index;
}

/* raft.c */
void raft_check(const struct raft *r);
void raft_address(const struct raft *r, uint64_t to, struct raft_msg *m);
void raft_send(struct raft *r, const struct raft_member *to, struct raft_msg *m);
uint8_t raft_condition(const struct raft *r);
void raft_end(struct raft *r, enum raft_end end);

/* raft_log.c */
uint64_t raft_log_term(const struct raft *r, uint64_t index);
/* The last index up to `index` whose term is at most `term`. Below the base if there is none. */
uint64_t raft_log_search(const struct raft *r, uint64_t index, uint64_t term);
/* Negative, 0 or positive as this log is less, equally or more up to date than one that ends so. */
int raft_log_compare(const struct raft *r, uint64_t last_index, uint64_t last_term);
int raft_log_append(struct raft *r, const struct raft_entry *entry);
int raft_log_append_own(struct raft *r, enum raft_entry_kind kind, struct slice data);
void raft_log_truncate(struct raft *r, uint64_t from);
void raft_log_commit(struct raft *r, uint64_t index);
void raft_log_install(struct raft *r, const struct raft_base *snapshot, uint64_t complete);
void raft_log_save_vote(struct raft *r);
bool raft_log_vote_synced(const struct raft *r);

/* raft_elect.c */
bool raft_elect_is_voter(const struct raft *r);
/* Returns the election timeout. */
uint64_t raft_elect_reset_timer(struct raft *r);
void raft_elect_step_down(struct raft *r);
void raft_elect_enter_term(struct raft *r, uint64_t term);
void raft_elect_leader_lost(struct raft *r);
void raft_elect_take_over(struct raft *r);
void raft_elect_on_vote(struct raft *r, const struct raft_member *from,
                        const struct raft_msg_VOTE *m);
void raft_elect_on_vote_done(struct raft *r, const struct raft_member *from,
                             const struct raft_msg_VOTE_DONE *m);
void raft_elect_flush(struct raft *r);

/* raft_follow.c */
int raft_follow_leader(struct raft *r, const struct raft_member *leader);
int raft_follow_on_heartbeat(struct raft *r, const struct raft_msg_HEARTBEAT *m);
int raft_follow_on_append(struct raft *r, const struct raft_msg_APPEND *m);
void raft_follow_flush(struct raft *r);

/* raft_lead.c */
void raft_lead_start(struct raft *r);
void raft_lead_stop(struct raft *r);
void raft_lead_match_peers(struct raft *r);
void raft_lead_locate_peers(struct raft *r);
/* The position of the peer on this node, or -1. */
int raft_lead_peer_at(const struct raft *r, const struct node_id *node);
struct raft_peer *raft_lead_peer(struct raft *r, const struct raft_member *member);
bool raft_lead_peer_active(const struct raft *r, const struct raft_peer *p);
void raft_lead_advance(struct raft *r);
uint64_t raft_lead_flush(struct raft *r);

/* raft_replicate.c */
void raft_window_add(struct raft_window *w, uint64_t last_index, uint64_t bytes);
void raft_window_release(struct raft_window *w, uint64_t index);
bool raft_replicate_waiting(const struct raft *r, const struct raft_peer *p);
int raft_replicate_on_done(struct raft *r, struct raft_peer *p,
                           const struct raft_msg_APPEND_DONE *m);
uint64_t raft_replicate_flush(struct raft *r, struct raft_peer *p);

/* raft_snapshot.c */
void raft_snapshot_close(struct raft *r, struct raft_peer *p);
uint64_t raft_snapshot_flush(struct raft *r, struct raft_peer *p);
int raft_snapshot_on_done(struct raft *r, struct raft_peer *p,
                          const struct raft_msg_SNAPSHOT_DONE *m);
int raft_snapshot_on_offer(struct raft *r, struct raft_peer *p,
                           const struct raft_msg_SNAPSHOT_OFFER *m);

/* raft_stage.c */
void raft_stage_open(struct raft *r);
bool raft_stage_is_needed(const struct raft *r);
int raft_stage_on_probe(struct raft *r, const struct raft_msg_SNAPSHOT_PROBE *m);
int raft_stage_on_piece(struct raft *r, const struct raft_msg_SNAPSHOT *m);
void raft_stage_flush(struct raft *r);

/* raft_copy.c */
void raft_copy_update_phase(const struct raft *r, struct raft_peer *p);
void raft_copy_count_logged(struct raft *r, uint64_t bytes);
void raft_copy_count_received(const struct raft *r, struct raft_peer *p, uint64_t bytes);
void raft_copy_measure_rates(struct raft *r);
/* The debt that throttles nobody. */
uint64_t raft_copy_allowance(const struct raft *r);
bool raft_copy_has_lasting_debt(const struct raft *r, const struct raft_copy *c);
bool raft_copy_throttles(const struct raft *r, const struct raft_peer *p);
uint64_t raft_copy_throttled_rate(const struct raft *r, const struct raft_peer *p);

/* raft_lag.c */
void raft_lag_begin_phase(struct raft_peer *p);
void raft_lag_on_rejection(const struct raft *r, struct raft_peer *p);
void raft_lag_measure(struct raft *r, struct raft_peer *p, uint64_t elapsed_ms);

/* raft_retain.c */
/* On the leader: what all replicas should keep. */
struct raft_retention raft_retain_for_all(const struct raft *r);
void raft_retain_announce(const struct raft *r, struct raft_msg_HEARTBEAT *m);
void raft_retain_on_heartbeat(struct raft *r, const struct raft_msg_HEARTBEAT *m);
/* Until a new peer answers, it is assumed to need all that the previous leader retained. */
void raft_retain_add_peer(const struct raft *r, struct raft_peer *p);
void raft_retain_follow_peer(const struct raft *r, struct raft_peer *p);

/* raft_change.c */
/* As a voter; as that or as a non-voting replica. */
bool raft_change_wanted(const struct raft *r, const struct node_id *node);
bool raft_change_invited(const struct raft *r, const struct node_id *node);
/* Is it a learner that is to stay one? */
bool raft_change_is_non_voting(const struct raft *r, const struct raft_peer *p);
bool raft_change_removes_others_first(const struct raft *r);
bool raft_change_recoverable(const struct raft *r);
void raft_change_on_outsider_heartbeat(struct raft *r, const struct raft_member *leader,
                                       bool invited);
void raft_change_on_identity(struct raft *r, const struct raft_member *from, uint64_t addressed);
void raft_change_on_leave(struct raft *r, const struct raft_member *from);
void raft_change_on_release(struct raft *r, const struct raft_msg_RELEASE *m);
void raft_change_flush(struct raft *r);

/* raft_timing.c */
/* 0 if it is not known. */
uint64_t raft_timing_round_trip_ms(const struct raft *r, const struct node_id *node);
/* The longest round trip to a voter. */
uint64_t raft_timing_farthest_ms(const struct raft *r);
/* election_ms and retry_ms of struct raft_options, for a member at this distance. */
uint64_t raft_timing_election_ms(const struct raft *r, uint64_t round_trip_ms);
uint64_t raft_timing_retry_ms(const struct raft *r, uint64_t round_trip_ms);
/* Was this replica's process not running when the timer expired? */
bool raft_timing_stalled_past(const struct raft *r, uint64_t due_ms);
/* How long a peer that keeps up may need to sync the log as it is now. */
uint64_t raft_timing_catch_up_ms(const struct raft *r, const struct raft_peer *p);
void raft_timing_start(const struct raft *r, struct raft_stopwatch *w, uint64_t goal);
void raft_timing_stop(const struct raft *r, struct raft_stopwatch *w, uint64_t reached);
bool raft_timing_disk_is_slow(const struct raft *r);
/* Returns when to call it again. */
uint64_t raft_timing_probe_disk(struct raft *r);

/* raft_transfer.c */
uint64_t raft_transfer_flush(struct raft *r);

#endif
