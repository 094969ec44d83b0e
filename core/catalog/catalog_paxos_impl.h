/* What the files of catalog_paxos.h share. */
#ifndef CLOCKWISE_CORE_CATALOG_CATALOG_PAXOS_IMPL_H
#define CLOCKWISE_CORE_CATALOG_CATALOG_PAXOS_IMPL_H

#include "base/rand.h"
#include "core/catalog/catalog_paxos.h"

enum paxos_kind { PAXOS_PREPARE = 1, PAXOS_ACCEPT = 2, PAXOS_VOTE = 3, PAXOS_RELEASE = 4 };

/* A change follows an ACCEPT, and the VOTE that answers a PREPARE. */
struct paxos_header {
    uint64_t kind;
    uint64_t stamp;               /* of the sender's last change */
    struct catalog_ballot ballot; /* VOTE: the one that the sender has promised */
    uint64_t waited_ms;           /* PREPARE: the age of the request */
    uint64_t voter;               /* VOTE, like the rest */
    struct catalog_ballot accepted;
    uint64_t agreement; /* see catalog_quorum_agreement() */
};

enum paxos_phase { PAXOS_IDLE, PAXOS_PREPARING, PAXOS_ACCEPTING };

enum paxos_quorum { QUORUM_MAJORITY, QUORUM_ALL, QUORUM_ALL_UP };

/* Another hub's latest round, as this one has seen it. */
struct paxos_rival {
    enum {
        RIVAL_NONE,
        RIVAL_AHEAD,   /* this replica must catch up before it can answer */
        RIVAL_CURRENT, /* it is about the next change */
        RIVAL_BEHIND   /* its replica must catch up, and then it starts again */
    } state;
    uint64_t stamp;
    struct catalog_ballot ballot;
    uint64_t heard_ms, since_ms; /* of its last step, and of its request */
};

struct paxos_peer {
    struct paxos_rival rival;
    enum { OWES_NOTHING, OWES_VOTE, OWES_VOTE_AND_CHANGE } debt;

    uint64_t voter; /* from its last VOTE about the next change, or 0 */
    uint64_t agreement;
    bool has_answered; /* in this phase of this hub's round */
};

struct paxos_round {
    enum paxos_phase phase;
    enum paxos_quorum quorum; /* from ACCEPTING on */
    bool for_request;         /* otherwise it is upkeep */
    struct catalog_ballot ballot, found;
    struct buf change; /* PREPARING: the one that was accepted with `found` */
    uint64_t started_ms, resend_ms, interval_ms;
};

struct catalog_paxos {
    struct catalog *catalog;
    struct catalog_paxos_conf conf;
    struct catalog_members members;
    struct rand rand;
    uint64_t now_ms;

    uint64_t stamp;          /* the replica's, when the rest was last reset */
    uint64_t highest_number; /* of any ballot */
    struct paxos_round round;
    uint32_t defeats; /* of its rounds since the last change */
    uint64_t paused_until_ms;

    struct {
        /* OVERTAKEN: it was proposed, and another change has been decided in its place. */
        enum { REQUEST_NONE, REQUEST_WAITING, REQUEST_PROPOSED, REQUEST_OVERTAKEN } state;
        uint64_t since_ms;
        uint64_t id; /* PROPOSED: what the change writes to this node's CATALOG_LAST_CHANGE */
    } request;

    uint64_t upkeep_ms; /* when a round without a request starts; CATALOG_NEVER if none is needed */
    uint32_t forced_era;
    uint64_t forced_until_ms;

    uint64_t saved_serial, voted_ms, save_ms; /* the last two measure the disk */
    struct buf message;
    struct paxos_peer peers[LIMIT_MEMBERS];
};

static inline int catalog_ballot_compare(struct catalog_ballot a, struct catalog_ballot b)
{
    if (a.number != b.number)
        return a.number < b.number ? -1 : 1;
    return (a.tiebreak > b.tiebreak) - (a.tiebreak < b.tiebreak);
}

/* catalog_quorum.c. */

enum paxos_quorum catalog_quorum_needed(const struct catalog_paxos *p);
bool catalog_quorum_has_answered(const struct catalog_paxos *p, enum paxos_quorum quorum);

/* Equal on hubs that know the same members and, before the first era, have the same registers. */
uint64_t catalog_quorum_agreement(const struct catalog_paxos *p);

/* Should an era begin or the voters change, and are enough members up for that? */
bool catalog_quorum_needs_change(const struct catalog_paxos *p);

/* Have all the wanted voters answered that are up? */
bool catalog_quorum_has_heard_wanted(const struct catalog_paxos *p);

/* Give the order the voters that follow from the answers. False if that changes nothing. */
bool catalog_quorum_choose_voters(const struct catalog_paxos *p, bool starts_era,
                                  struct catalog_order *order);

/* Hubs with a lower rank begin their upkeep first. */
uint32_t catalog_quorum_rank(const struct catalog_paxos *p);

#endif
