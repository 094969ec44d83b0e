/* Bootstraps the Raft groups of the linearizable databases, all together and only once. Pure.
 *
 * The members are those of the ring that have not left and are not being force-removed. The first of them is
 * the coordinator. It begins an attempt with a random id when all are alive. Each
 * member passes through these stages, and enters one only after all members have reached the one before:
 *
 *   PROMISED   it has no record, and has given up earlier attempts                 in memory
 *   CREATED    its first replicas are on disk                                      in memory
 *   ACCEPTED   it has synced the record, and takes part in no other attempt        on disk
 *   PUBLISHED  its workers get the id, so its replicas may vote                    on disk
 *
 * An attempt belongs to one ring version and one process of the coordinator, and ends with either. Its replicas
 * have never voted, so the next attempt replaces them. An accepted record outlives rings and coordinators:
 * it spreads to every member, and a member that only learns of it creates no replica.
 *
 * A first voter id must never be created again after it may have voted. The id follows from the attempt's id,
 * and a member creates replicas only for a message that echoes its nonce. The nonce is never stored, and
 * changes with each promise. So neither a restored disk nor a delayed message repeats a creation.
 *
 * One plan can remove every member that has the record. These rules keep the new members from bootstrapping again:
 *
 *   1. Members that have left or are being removed still pass on a published record. The coordinator begins
 *      no attempt until each of them has answered or is faulty.
 *   2. The ring names the published record (struct member_founding), and no attempt begins in such a ring.
 *      A member takes the record from the ring if all live members have answered without one.
 *   3. A ring that removes all its owners at once and names no record is marked MEMBER_FOUNDING_UNKNOWN, and no
 *      attempt begins in it either. Only a former member's record or group_bootstrap_force() ends that state.
 *
 * A node that bootstrapped its groups alone drops its record if it is then taken into another ring. If those
 * groups hold keys, it refuses that ring instead. */
#ifndef CLOCKWISE_CORE_MEMBER_GROUP_BOOTSTRAP_H
#define CLOCKWISE_CORE_MEMBER_GROUP_BOOTSTRAP_H

#include "core/member/member.h"

enum group_bootstrap_stage {
    BOOTSTRAP_NONE = 0,
    BOOTSTRAP_PROMISED = 1,
    BOOTSTRAP_CREATED = 2,
    BOOTSTRAP_ACCEPTED = 3,
    BOOTSTRAP_PUBLISHED = 4
};

struct founding_record {
    uint64_t id;    /* not 0 */
    uint64_t epoch; /* of the ring in which the attempt began */
    uint8_t databases;
};

/* What a node keeps on disk. All zero if it has accepted no record. */
struct founding_saved {
    uint8_t stage; /* BOOTSTRAP_ACCEPTED or BOOTSTRAP_PUBLISHED */
    struct founding_record record;
    struct member_version alone; /* this node's ring, until that has had a second member */
};

/* The first voters of each database's first group, as indexes of ring members. Database 0 may have none. */
struct group_bootstrap_voters {
    uint8_t count[LIMIT_DATABASES];
    uint16_t member[LIMIT_DATABASES][LIMIT_REPLICAS];
};

/* Work on the disk. It holds no pointer, so another thread can do it. */
struct group_bootstrap_job {
    enum group_bootstrap_job_kind {
        BOOTSTRAP_CREATE, /* create and sync this node's replicas; -ERR_EXISTS if others hold keys */
        BOOTSTRAP_SAVE,   /* replace the saved state and sync it */
        BOOTSTRAP_DROP    /* delete the saved state; -ERR_EXISTS instead if a replica holds keys */
    } kind;
    struct founding_saved saved; /* of BOOTSTRAP_CREATE: only the record */
    struct node_id self;
    uint8_t voter_count[LIMIT_DATABASES];
    struct node_id voters[LIMIT_DATABASES][LIMIT_REPLICAS];
};

enum group_bootstrap_refusal {
    BOOTSTRAP_OTHER_DATABASES, /* the cluster's record contradicts this node's configuration */
    BOOTSTRAP_OWN_KEYS         /* the groups that this node bootstrapped alone hold keys */
};

/* No callback may call a group_bootstrap_ function that changes the state. Messages go through member_host.send. */
struct group_bootstrap_host {
    void *arg;
    /* Fill in where the current ring wants the groups. `out` is all zero. */
    void (*place)(void *arg, struct group_bootstrap_voters *out);
    /* Start a job, and call group_bootstrap_job_done() later. The job stays valid until then. */
    void (*start_job)(void *arg, const struct group_bootstrap_job *job);
    /* The node must exit. `record` is the cluster's, or the node's own. */
    void (*refuse)(void *arg, enum group_bootstrap_refusal why,
                   const struct founding_record *record);
};

/* What a member has last said. */
struct group_bootstrap_peer {
    uint64_t nonce; /* 0: nothing yet */
    uint64_t id;
    uint8_t stage, databases;
    bool answered; /* in this ring */
};

struct group_bootstrap {
    struct membership *members;
    struct group_bootstrap_host host;
    struct rand rand;
    uint8_t databases; /* as configured */
    uint64_t nonce;
    struct founding_saved saved;

    /* All of this is reset when the ring changes. */
    struct member_version ring;
    struct group_bootstrap_peer peer[LIMIT_MEMBERS]; /* by index in the ring */
    uint8_t attempt_stage;                           /* up to BOOTSTRAP_CREATED */
    struct founding_record attempt;
    bool has_voters; /* every member has promised */
    struct group_bootstrap_voters voters;
    struct node_id rival; /* a member that has published another record; zero if none */

    struct founding_saved learned; /* the best record that another member has reported */
    struct group_bootstrap_job job;
    bool busy;
    int job_error; /* of the last job */
    uint64_t job_at_us, send_at_us;
    uint16_t next_peer;
};

/* `members` is borrowed for good. `saved` is what the last BOOTSTRAP_SAVE stored. The seed must differ in every
 * process. */
void group_bootstrap_init(struct group_bootstrap *f, struct membership *members,
                          const struct group_bootstrap_host *host, uint8_t databases,
                          const struct founding_saved *saved, uint64_t seed);

/* Do what is due, and return when to call again. Also call it after each of the next two functions, and
 * after the membership has changed. */
uint64_t group_bootstrap_step(struct group_bootstrap *f, uint64_t now_us);

/* -ERR_FORMAT for values that no member sends. */
int group_bootstrap_receive(struct group_bootstrap *f, const struct node_id *sender,
                            const struct gossip_FOUNDING *g);

/* A job that failed is repeated after a while. */
void group_bootstrap_job_done(struct group_bootstrap *f, int status, uint64_t now_us);

/* The id for the workers, or 0. */
uint64_t group_bootstrap_id(const struct group_bootstrap *f);

/* Has this node bootstrapped its groups alone, and is now in another ring? Until BOOTSTRAP_DROP has succeeded, the
 * host neither saves nor publishes that ring. So a node that refuses it can still run alone. */
bool group_bootstrap_is_foreign(const struct group_bootstrap *f);

/* May the cluster have had groups, although no live member has their record? */
bool group_bootstrap_is_lost(const struct group_bootstrap *f);

/* Publish a new record in place of a lost one. Its groups have no voters, so each needs a forced recovery.
 * `id` must be odd. */
void group_bootstrap_force(struct group_bootstrap *f, uint64_t id);

/* The id of a first voter. Never 0. */
uint64_t group_bootstrap_voter(uint64_t id, const struct node_id *node, uint32_t db);

enum group_bootstrap_wait {
    BOOTSTRAP_WAITS_NOT = 0,
    BOOTSTRAP_WAITS_DOWN,      /* it is faulty or unknown */
    BOOTSTRAP_WAITS_DATABASES, /* it is configured with another number of databases */
    BOOTSTRAP_WAITS_ANSWER     /* it has not reached the next stage, or it is the coordinator */
};

/* Why does this node wait for the ring member with this index? */
enum group_bootstrap_wait group_bootstrap_waits_for(const struct group_bootstrap *f,
                                                    uint16_t member);

#endif
