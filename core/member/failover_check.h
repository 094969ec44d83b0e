/* The check that a restarted data centre makes before it serves: has another one taken its databases over? Pure.
 *
 * A failover fences the old home only once gossip tells it (core/linearizable/group/group_failover.h). A home that has been down
 * as a whole would otherwise elect leaders, grant locks and acknowledge writes until then. So each node that starts asks all
 * members which failovers they know of, and leads no group meanwhile.
 *
 *   EMPTY ───────┐
 *                ├── answered ──► FOLLOWING ── the view has what the answers named ──► SETTLED
 *   ASKING ──────┘
 *
 * An operator leads from any state to SETTLED, and so does a timeout of 0. A node is answered by either of these:
 *
 *   1. One settled node of its own data centre. The data centre was then not down as a whole, or has made its check.
 *      A node that has only just started knows no more than this one.
 *   2. Most nodes of every other data centre. A single one may have been down during the failover.
 *
 * An answer only names the failovers. The shard map and the catalog spread them as always. A database that fails over after
 * the start is released at once: its new history cannot be the superseded one. So is the catalog.
 *
 * The timeout is no answer. It releases only the databases that no silent data centre can have taken over on its own:
 *
 *   3. A database whose voters are all in one data centre waits without a limit while a data centre with its standby is silent.
 *      Below a majority, a node with a replica speaks for its data centre, because a failover there needs that replica.
 *   4. A node vouches for a single database if all its standbys have answered, or if it has committed its failover.
 *      Otherwise a neighbour learns only that the timeout has passed, and applies rule 3 itself. Its view may be newer.
 *
 * The catalog has the voters of the first linearizable database, and is released with it. */
#ifndef CLOCKWISE_CORE_MEMBER_FAILOVER_CHECK_H
#define CLOCKWISE_CORE_MEMBER_FAILOVER_CHECK_H

#include "core/proto/gossip.h"
#include "core/ring/ring.h"

enum failover_check_state {
    FAILOVER_CHECK_EMPTY, /* it started without groups: it holds nothing back, but cannot vouch for others yet */
    FAILOVER_CHECK_ASKING,    /* it holds back all that has not failed over since its start */
    FAILOVER_CHECK_FOLLOWING, /* it holds back only what the answers have named as superseded */
    FAILOVER_CHECK_SETTLED
};

/* How far the histories have come. A catalog era of 0 is unknown. */
struct failover_marks {
    uint8_t failover[LIMIT_DATABASES];
    uint32_t catalog_era;
};

struct failover_check {
    enum failover_check_state state;
    bool timed_out;      /* here or at a neighbour */
    bool is_vouched_for; /* rule 1 */
    bool has_first;
    uint32_t released; /* a bit for each database that no longer waits for answers */
    uint32_t checked;  /* those of them for which this node vouches: rule 4 */
    uint64_t nonce, began_us;
    struct failover_marks first, heard; /* this node's at its start; the highest in any answer */
    uint16_t answer_count;
    struct node_id answered[LIMIT_MEMBERS];
    uint32_t copies[LIMIT_MEMBERS]; /* of each of those nodes */
};

/* What the node knows at the moment of a call. */
struct failover_facts {
    const struct ring_view *view; /* as its workers have it, or are about to */
    uint32_t catalog_era;         /* 0: unknown, or the catalog has no order */
    uint32_t copies; /* a bit for each database of which it has a replica; only for answers */
    uint64_t timeout_us, now_us;
};

/* `state` is ASKING for a node that starts with groups, EMPTY for one without, and SETTLED if the check has been made. */
void failover_check_init(struct failover_check *c, enum failover_check_state state, uint64_t nonce,
                         uint64_t now_us);

/* Advance, and return what the node must hold back. Call it with every new view, after every answer, and for the timeout. */
struct ring_hold failover_check_update(struct failover_check *c, const struct failover_facts *f);

/* An operator has ended the wait. The node serves everything, and vouches for that to its neighbours. */
void failover_check_end(struct failover_check *c);

/* Release these databases and vouch for them, because their histories are known to be the newest. */
void failover_check_vouch(struct failover_check *c, uint32_t databases);

/* Should this member get a query? The host repeats queries at an interval, because datagrams get lost. */
bool failover_check_asks(const struct failover_check *c, const struct ring_view *v,
                         uint16_t member);

/* Returns false if the sender gets no answer. The answer points into `failovers`. */
bool failover_check_answer(const struct failover_check *c, const struct failover_facts *f,
                           const struct node_id *sender, const struct gossip_FAILOVER_QUERY *query,
                           uint8_t failovers[LIMIT_DATABASES], struct gossip_FAILOVER_ANSWER *out);

/* -ERR_FORMAT for values that no member sends. */
int failover_check_receive(struct failover_check *c, const struct ring_view *v,
                           const struct node_id *sender, const struct gossip_FAILOVER_ANSWER *m);

/* A bit for each data centre of the view of which too few nodes have answered. */
uint8_t failover_check_silent(const struct failover_check *c, const struct ring_view *v);

/* A bit for each database that the timeout does not release: rule 3. */
uint32_t failover_check_unlimited(const struct failover_check *c, const struct ring_view *v);

#endif
