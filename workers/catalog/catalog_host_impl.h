/* What the files of catalog_host.h share. A hub numbers its peers: first the workers of its node, then the members of the view. */
#ifndef CLOCKWISE_WORKERS_CATALOG_CATALOG_HOST_IMPL_H
#define CLOCKWISE_WORKERS_CATALOG_CATALOG_HOST_IMPL_H

#include "core/catalog/catalog_paxos.h"
#include "core/catalog/catalog_users.h"
#include "workers/acl/acl_report.h"
#include "workers/catalog/catalog_host.h"
#include "workers/catalog/catalog_saver.h"

#define HUB 0

#define CATALOG_PROBE_MS 100

/* How this node changes users and libraries. */
enum catalog_mode {
    MODE_NO_CLUSTER, /* it or its data centre waits to be joined, so it changes nothing */
    MODE_UNDECIDED,  /* not yet: a member's version or the founding of the groups is unknown */
    MODE_ORDERED     /* by catalog_paxos.h, even if the first change has yet to be decided */
};

/* Does the hub know that it has the cluster's users?
 *
 *   UNCONFIRMED ─► FETCHING ─a majority of the voters has answered a sync─► SPREADING ─a sync with the workers─► CONFIRMED
 *        ▲──────────── from any state, when no majority is in reach */
enum catalog_contact {
    CONTACT_UNCONFIRMED,
    CONTACT_FETCHING,
    CONTACT_SPREADING,
    CONTACT_CONFIRMED
};

struct change;

struct change_list {
    struct change *first, *last;
};

/* Only a hub has these. */
struct catalog_hub {
    struct catalog_saver saver;
    struct catalog_paxos *paxos;
    struct catalog_members members;
    enum catalog_mode mode;

    struct change_list queue; /* the first one may be requested */
    struct change_list made;  /* they wait for their sync */
    size_t queued_bytes;
    bool requested;
    uint64_t progress_stamp, progress_ms; /* of the last change by any hub */

    /* What the node's files said at their last valid reading: see struct catalog_files. */
    struct buf requirepass, users;
    bool has_users;
    uint64_t read_ms;
    uint64_t reload_due_ms;   /* not 0: a reload waits for the edits */
    bool reading_due;         /* the queue has yet to get them */
    bool edit_in_flight;      /* they are in one of the lists */
    uint64_t accepted_digest; /* of the files at the start, or when an edit could last apply */
    struct acl_report report; /* of their last draft */

    enum catalog_contact contact;
    uint64_t contact_round, contact_retry_ms;
    uint64_t ballot_at_start; /* the tie-break of the one that it had accepted */
    bool has_tried;           /* to confirm the users, since its start */
    uint64_t
        era_wait_until_ms; /* not 0: it may have missed a forced recovery, and requests no change */

    struct catalog_status status;
    uint32_t logged_era;
    uint64_t drift_digest,
        drift_due_ms; /* of what the lists in `status` were made from; the earliest next time */
};

struct catalog_host {
    struct worker *w;
    struct catalog *catalog;
    struct catalog_sync *sync;
    struct catalog_hub *hub;
    struct script_checker *checker;
    uint32_t timeout_ms;
    struct node_id members[LIMIT_MEMBERS]; /* who had each index in the last view */
    struct buf waiters[CATALOG_SCOPES]; /* oldest first; the table of pending replies bounds them */
    struct buf requests;                /* for changes; likewise */
    uint64_t last_request;
    struct loop_task task;
    struct loop_timer timer;
};

static inline struct slice catalog_host_node(const struct catalog_host *h)
{
    return slice_of(&h->w->node_id, sizeof h->w->node_id);
}

/* A member that is being force-removed may have the only copy, so it counts while it is up. */
static inline bool catalog_host_is_member(const struct ring_view *v, uint16_t member)
{
    const struct member *m = &v->members[member];

    return m->state == MEMBER_LEFT ? m->lingers
                                   : m->going != MEMBER_GONE || m->state != MEMBER_FAULTY;
}

/* catalog_requests.c: each worker's side of a change. The functions named turn return when they are due again. */

void catalog_requests_send(struct catalog_host *h, uint64_t token, struct slice author,
                           struct slice change);
void catalog_requests_answer(struct catalog_host *h, const struct msg_CATALOG_CHANGED *outcome);
uint64_t catalog_requests_turn(struct catalog_host *h, uint64_t now_ms);

/* catalog_changes.c: the hub's queue of changes. */

void catalog_changes_add(struct catalog_host *h, uint16_t worker,
                         const struct msg_CATALOG_CHANGE *request);
void catalog_changes_draft(void *host, struct catalog_draft *d);
void catalog_changes_done(void *host, int status);
bool catalog_changes_can_request(const struct catalog_host *h);
/* Call it at the start, when the catalog has been read. */
void catalog_changes_await_era(struct catalog_host *h);
uint64_t catalog_changes_turn(struct catalog_host *h, uint64_t now_ms);
uint64_t catalog_changes_answer(struct catalog_host *h, uint64_t now_ms);
void catalog_changes_close(struct catalog_hub *hub);

/* catalog_voters.c: the hub's members, its contact with them, and its status. */

int catalog_voters_open(struct catalog_host *h);
void catalog_voters_update(struct catalog_host *h);
uint64_t catalog_voters_turn(struct catalog_host *h, uint64_t now_ms);

#endif
