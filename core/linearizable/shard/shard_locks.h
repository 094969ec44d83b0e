/* The locks of a shard's leader. They are in memory, and end with the term. For the files of this folder only.
 *
 * An owner locks keys, or the shard as a whole. Its *modes* say which of the two, so that a lock on the whole shard need
 * not look at keys (Gray's intention locks). An owner that has to wait leaves a queued lock request, which keeps younger owners
 * away. It gets the lock only when it asks again.
 *
 * A single-shard request runs at once, so it never holds a lock. While it waits, its owner is only a *place* in the queues. A place
 * keeps younger transactions away, but no other single-shard request. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_LOCKS_H
#define CLOCKWISE_CORE_SHARD_SHARD_LOCKS_H

#include "core/linearizable/shard/shard_impl.h"
#include "core/linearizable/shard/shard_request.h"

/* The numbers are on disk. */
enum shard_mode {
    SHARD_READS_SOME = 1,
    SHARD_WRITES_SOME = 2,
    SHARD_READS_ALL = 4,
    SHARD_WRITES_ALL = 8,
    SHARD_MODES = 15
};

/*   ACTIVE ──PREPARE──► PREPARED ──APPLY, ABORT──────────────────────────────┐
 *     ├──COMMIT──► COMMITTED ──FORGET────────────────────────────────────────┤
 *     └──RELEASE, ABORT, RESOLVE, a wound, COMMIT without a prepared shard───┼──► ENDED
 *   DEFERRED, PARKED, SESSION ──its request ends, or does not ask again──────┤
 *   KEY_RESERVATION ──a wound────────────────────────────────────────────────┘
 *
 *   state            holds locks   can wait   can be wounded   in the shard's rows
 *   a place          no            yes        no               nothing
 *   KEY_RESERVATION  one, shared   no         yes              nothing
 *   ACTIVE           yes           yes        yes              nothing
 *   PREPARED         yes           no         no               its intent and its exclusive locks
 *   COMMITTED        no            no         no               its commit record
 *
 * A transaction begins as ACTIVE. A new leader rebuilds the PREPARED and COMMITTED owners from the rows. */
enum shard_owner_state {
    OWNER_DEFERRED,        /* the place of a request that waits in its worker (group_defer.h) */
    OWNER_PARKED,          /* that of a waiter whose key is ready (group_block.c) */
    OWNER_SESSION,         /* that of a request without a label, which stops its session */
    OWNER_KEY_RESERVATION, /* see shard_locks_reserve_key() */
    OWNER_ACTIVE,          /* a transaction that this shard may still abort */
    OWNER_PREPARED,        /* only its primary shard can decide it */
    OWNER_COMMITTED,       /* this is its primary shard, and others may not have applied it yet */
    OWNER_ENDED            /* it is freed */
};

struct shard_lock_request {
    struct hashmap_node node;
    struct hash128 id;
    struct shard_owner *owner;
    struct shard_lock_request *next; /* of that owner */
    bool exclusive, held;
};

struct shard_owner {
    struct hashmap_node node;
    struct shard_id id;
    enum shard_owner_state state;
    uint64_t age_ms;
    struct shard_lock_request *requests;
    uint8_t held, queued;           /* enum shard_mode */
    struct shard_owner *next_whole; /* among those with a mode for the whole shard */
    bool waits;                     /* it has not been woken since it was last refused */
    struct group_session *session;  /* of OWNER_SESSION */
    uint64_t attempt, number;       /* of OWNER_DEFERRED: its latest request */

    /* A transaction. */
    uint64_t ticket;  /* random; differs if the transaction has lost its locks and begun again */
    uint64_t time_ms; /* 0 until a LOCK has succeeded */
    struct group_peer peer; /* its coordinator; the member is RING_NO_OWNER if that is unknown */
    uint64_t heard_ms;
    uint64_t recovering_since_ms, recover_again_ms; /* 0 while the coordinator is heard */
    uint64_t logged_index; /* while it is recovered: its rows are committed once this entry is */
    bool in_doubt;         /* PREPARED, and its primary shard has not answered for long */
    uint32_t primary, primary_era;
    uint8_t prepared[SHARD_MAP_BYTES]; /* of OWNER_COMMITTED */

    /* For shard_quota.c. */
    uint64_t added_bytes; /* the size of its intent, if that adds data */
    uint64_t freed_bytes; /* by how much its intent will shrink the shard */
    bool had_room;        /* it began before the database became full */
};

struct shard_locks {
    struct group_replica *replica;
    struct hashmap owners, requests;
    struct shard_owner *first_whole;
    uint32_t places, in_doubt;
    uint64_t freed_bytes; /* the sum over the prepared owners */
    uint64_t due_ms;      /* of shard_participant_turn() */
};

#define SHARD_FOR_OWNERS(owner, locks)                                                             \
    for (struct shard_owner *owner = hashmap_next(&(locks)->owners, NULL), *next_;                 \
         (owner) != NULL && (next_ = hashmap_next(&(locks)->owners, &(owner)->node), true);        \
         (owner) = next_)

static inline bool shard_locks_is_place(const struct shard_owner *owner)
{
    return owner->state <= OWNER_SESSION;
}

static inline bool shard_locks_has_places(const struct group_lead *l)
{
    return l->shard->locks != NULL && l->shard->locks->places > 0;
}

/* Both return NULL if there is none, or no memory. */
struct shard_owner *shard_locks_find(const struct group_lead *l, struct shard_id id);
struct shard_owner *shard_locks_add(struct group_replica *r, struct shard_id id,
                                    enum shard_owner_state state, uint64_t age_ms);

/* The order of wound-wait. A `b` of NULL is younger than all. */
bool shard_locks_is_older(const struct shard_owner *a, const struct shard_owner *b);

/* Give an owner what its rows say that it holds. False without memory. */
void shard_locks_restore_modes(struct shard_locks *locks, struct shard_owner *owner, uint8_t modes);
bool shard_locks_restore_key(struct shard_locks *locks, struct shard_owner *owner,
                             struct hash128 id);

/* A blocked client across shards is next in the queue of this key. Keep later waiters and new writes from the key until
 * its transaction comes. -ERR_LOCKED if another has reserved the key, or writes it. */
int shard_locks_reserve_key(struct group_replica *r, struct hash128 id);

/* The only way to change an owner's state. COMMITTED and ENDED release its locks, and wake the owners that are next. */
void shard_locks_enter(struct shard_locks *locks, struct shard_owner *owner,
                       enum shard_owner_state next);
/* Abort an owner that has not prepared, and notify its coordinator. */
void shard_locks_wound(struct shard_locks *locks, struct shard_owner *owner);

/* Have an owner that waits ask again. */
void shard_locks_wake(struct shard_locks *locks, struct shard_owner *owner);

#endif
