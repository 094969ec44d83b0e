/* Detects that a node has started on an old state of its own disk, such as a reverted snapshot. Pure.
 *
 * No file can show that, so the other members are the evidence. A data directory lists its last starts. The newest has a count,
 * which rises while the node writes. Each member stores the newest mark of every other. A node that is shown a mark which
 * its own list lacks has an old disk.
 *
 *   1. A node announces a mark only after it is on disk. So no crash, power cut or full disk raises an alarm.
 *   2. It announces to a member only after that member has shown what it holds. Otherwise it would erase the evidence.
 *
 * Until the disk is confirmed, the node must not use its vnode IDs or its votes:
 *
 *   ASKING ──┬── confirmed ───────────────────────────► CONFIRMED
 *            └── START_DOTS_US ──► DOUBTED ── confirmed ──┘
 *
 * A contradiction leads from any state to LOST. Either of these confirms:
 *
 *   3. One witness: a member that has heard this node announce a mark, has run ever since, and has seen no other run of this node.
 *      A member that only has the mark on its disk may have been down meanwhile, or may have been reverted too.
 *   4. All members. Those of an older protocol hold no marks, so it is enough to hear from one of them.
 *
 * A doubted node announces its marks too, which makes witnesses that prove nothing. So the doubt is stored, and only rule 4
 * ends it in a later run.
 *
 * A doubted node serves database 0, but each vnode takes a new ID before it issues a dot. Its Raft replicas are silent until
 * START_VOTES_US have passed and one member has answered. They cannot wait for all, because a majority must be able to restart. */
#ifndef CLOCKWISE_CORE_MEMBER_START_CHECK_H
#define CLOCKWISE_CORE_MEMBER_START_CHECK_H

#include "core/proto/gossip.h"
#include "core/ring/ring.h"

#define START_MARKS    64
#define START_DOTS_US  250000u
#define START_VOTES_US 1000000u

/* All zero: none. */
struct start_mark {
    uint64_t number; /* the wall clock of the start in ms, but above all earlier numbers */
    uint64_t id;     /* random: the nonce of that run */
    uint64_t count;
};

/* What a node stores. It has no padding, and ends after `peer_count` peers. */
struct start_history {
    uint64_t floor; /* marks up to this number prove nothing */
    uint64_t lost;  /* unless 0, the number of a contradicting mark: the replicas need new IDs */
    uint64_t is_doubted;
    uint32_t mark_count, peer_count;
    struct start_mark marks[START_MARKS]; /* oldest first */
    struct start_peer {
        struct node_id id;
        struct start_mark mark;
    } peers[LIMIT_MEMBERS];
};

enum start_state { START_ASKING, START_DOUBTED, START_CONFIRMED, START_LOST };

struct start_check {
    enum start_state state;
    struct start_history history;
    bool is_dirty;  /* the history has changed since the host last began to save it */
    bool is_urgent; /* the change is more than a count */
    bool has_begun; /* the last of the marks is this start */
    bool inherits_doubt;
    uint64_t nonce, began_us;
    struct start_mark saved; /* of this start */
    /* What this run knows about each of history.peers. */
    struct start_link {
        bool is_checked;         /* it has answered */
        bool is_witness;         /* by its first answer */
        bool has_announced;      /* in `run` */
        bool has_witness;        /* it has also in the run before, so this node is its witness */
        uint8_t unanswered;      /* requests in a row */
        uint64_t run;            /* the nonce of its newest run */
        struct start_mark shown; /* what it holds of this node */
    } links[LIMIT_MEMBERS];
};

/* Another member of any data centre. */
struct start_member {
    struct node_id id;
    bool speaks;   /* both nodes speak PROTOCOL_STARTS */
    bool is_heard; /* it has announced its protocol in this run */
};

struct start_facts {
    const struct start_member *members;
    uint32_t member_count;
    bool is_member; /* this node is in a ring, and knows that it is no clone of a running node */
    uint64_t now_us, wall_ms;
};

/* Call this once all replicas are certain to take new IDs. No earlier mark is a contradiction afterwards. */
void start_history_reset(struct start_history *h, uint64_t wall_ms);

static inline bool start_history_is_reset(const struct start_history *h)
{
    return h->floor != 0 && h->mark_count == 0;
}

/* The caller has filled c->history, and zeroed the rest. `is_confirmed`: the disk holds nothing, or this run has checked it. */
void start_check_init(struct start_check *c, bool is_confirmed, uint64_t nonce, uint64_t now_us);

/* Advance, and return the bits of enum ring_disk. Call it after each message, and for the timeouts. */
uint8_t start_check_update(struct start_check *c, const struct start_facts *f);

/* The node has written something since the last call. */
void start_check_count(struct start_check *c);

/* Copy the history for the host to save. Once that has ended, the host passes the same copy to start_check_saved(). */
void start_check_save(struct start_check *c, struct start_history *out);
void start_check_saved(struct start_check *c, const struct start_history *h, bool is_durable);

/* Fill in a request if this member has not answered, or lacks the saved mark. Returns 0 if there is none, and otherwise
 * the number of requests in a row that it has not answered, including this one. */
unsigned start_check_request(struct start_check *c, const struct node_id *to,
                             struct gossip_STARTS *out);

/* Returns whether `reply` is to be sent. */
bool start_check_receive(struct start_check *c, const struct node_id *sender,
                         const struct gossip_STARTS *m, struct gossip_STARTS *reply);

#endif
