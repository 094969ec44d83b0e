/* A transaction across shards at its coordinator, the client's worker. For the files of this folder only.
 * shard_txn.c drives it, and alone changes its phase. shard_step.c exchanges its requests, shard_runner.c runs its
 * commands, shard_view.c is their keyspace, and shard_writes.c makes intents.
 *
 * The coordinator stores nothing, so its crash blocks nobody. The decision is an entry in the log of the *primary
 * shard*, the lowest that the transaction writes. shard_participant.h has the shards' side. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_TXN_H
#define CLOCKWISE_CORE_SHARD_SHARD_TXN_H

#include "core/linearizable/data/data_shard.h"
#include "core/linearizable/shard/shard_intent.h"
#include "core/linearizable/shard/shard_router.h"
#include "core/linearizable/shard/shard_rows.h"

/*   PROBING ──► LOCKING ──► EXECUTING ──► STAGING ──► PREPARING ──► COMMITTING ──► APPLYING        RESOLVING
 *    ▲   │         │            │            │            │              │
 *    └───┴─────────┴────────────┴────────────┴────────────┴──────────────┘
 *              it aborts, and starts again under a new ID
 *
 *   phase       awaits            what is true
 *   PROBING     PING, or memory   It holds no lock.
 *   LOCKING     LOCK              It has not run. Its locks are shared if the request only reads.
 *   EXECUTING   LOCK, FETCH       Its declared keys were granted, and it locks others on first use. Its writes are private.
 *   STAGING     STAGE             Its reply and writes are final. It takes no further lock.
 *   PREPARING   PREPARE, RELEASE  Its shards have the elements of its large values.
 *   COMMITTING  COMMIT            All other shards have prepared or released. Only the primary shard knows the outcome.
 *   APPLYING    APPLY             It has committed.
 *   RESOLVING   RESOLVE           It is prepared in the shard `resolver`, which does not know the outcome.
 *
 * It can end in any phase. One that writes nothing ends in PREPARING. A leader that recovers a transaction for a silent
 * coordinator begins in RESOLVING or APPLYING, and ends in the same phase. */
enum shard_phase {
    SHARD_PROBING,
    SHARD_LOCKING,
    SHARD_EXECUTING,
    SHARD_STAGING,
    SHARD_PREPARING,
    SHARD_COMMITTING,
    SHARD_APPLYING,
    SHARD_RESOLVING
};

/* A key that the transaction locks. It is kept when that starts again. */
struct shard_key {
    struct hashmap_node node;
    struct shard_key *next_wanted; /* in its shard */
    struct data_version version;
    uint32_t shard, len;
    uint8_t name[];
};

/*   IDLE ──► DUE ──► SENT ──any answer but WAIT──► IDLE
 *             ▲       │ WAIT
 *             │       ▼
 *             └──── QUEUED        until a wake-up or the next tick
 *
 * A shard has at most one request of a transaction at a time. A restart leads from any state to IDLE. */
enum shard_participant_state {
    PARTICIPANT_IDLE,
    PARTICIPANT_DUE, /* its request has yet to be submitted */
    PARTICIPANT_SENT,
    PARTICIPANT_QUEUED /* it was told to wait for a lock */
};

/* See shard_stage.h. */
struct shard_staging {
    uint64_t generations; /* the last new one that is large; 0: nothing is left to stage */
    struct buf rest;      /* of the intent */
    size_t slice_bytes;   /* at its start: the payload of the current STAGE */
    uint64_t bytes;       /* of all STAGEs so far */
};

/* What a transaction has in one shard. */
struct shard_participant {
    struct shard_participant *next;
    uint32_t shard;
    enum shard_participant_state state;
    enum shard_op op;
    bool woken;     /* while its request was in flight */
    bool may_hold;  /* the shard may have locks or an intent of the transaction */
    bool is_locked; /* it has a grant */
    bool has_all;
    struct shard_grant grant;
    uint64_t counted_keys; /* with `counts_all`: the shard's part of the state's count */
    struct shard_key *first_wanted, *last_wanted; /* that are not locked yet */
    uint32_t requested_keys;
    bool requested_all;
    size_t answer_bytes; /* reserved for the answer to its request */

    struct {
        struct buf entries;  /* that the listing has not passed yet */
        struct hash128 next; /* the first key after those, */
        bool more;           /* if there is one */
    } listed;

    struct buf intent, records;
    uint64_t new_generations;
    struct shard_staging staging;
};

/* The page of rows that the transaction waits for. Heads come from all shards. */
struct shard_page {
    struct data_row_key from, end; /* the second is as far as all answers so far reach */
    size_t prefix_len;
    uint64_t generation; /* in its shard */
    uint32_t rows, participants;
    bool lists; /* it belongs to the listing, and only `rows` is set */
};

/* The latest KEYS or SCAN of the request. */
struct shard_listing {
    const struct data_call *call; /* valid while it lists */
    struct shard_list_request fields;
    struct buf filter;           /* the strings that follow them */
    uint32_t rows;               /* of the next page */
    const struct shard_row *own; /* the next node of the view */
    struct buf names;            /* that a script has got, and that are not prefetched yet */
    uint32_t prefetch;           /* names in the last batch */
};

/* Why a run of the request has been given up. */
enum shard_miss {
    SHARD_NO_MISS,
    SHARD_MISSED_ROWS,
    SHARD_TOO_LONG,
    SHARD_NOT_YET /* `run` keeps the locks until shard_txn_resume() */
};

typedef void shard_ended_fn(struct shard_txn *t, int status, struct slice reply);

struct shard_txn {
    struct hashmap_node node;
    struct shard_router *all;
    struct shard_id id;
    uint64_t serial; /* of its tokens; that of `id` unless it is recovered */
    uint32_t database, bits;
    enum shard_phase phase;
    uint64_t age_ms, started_ms, alive_ms;
    uint32_t restarts;
    bool has_probed;

    /* It is in at most one list. */
    struct shard_txn_list *list;
    struct shard_txn *previous, *next;

    /* Its client. `ended` is NULL once it has been called, and gets an outcome as host.reply does. */
    shard_ended_fn *ended;
    void *arg;
    uint64_t token; /* for host.track */
    uint32_t flags; /* enum group_request_flags */
    struct buf request;
    void (*run)(struct shard_txn *t,
                struct data_txn *txn); /* instead of a request; it writes `reply` */
    struct data_wait *wait;            /* of a blocking command */
    uint64_t lock_flags;               /* enum shard_step_flags */
    uint64_t backup;                   /* with SHARD_CUTS */

    struct hashmap keys;
    struct shard_participant *participants, **by_shard;
    uint32_t busy_participants, queued_participants;
    struct shard_participant *primary;
    uint32_t resolver; /* the shard for which a leader recovers it */

    /* Its memory. */
    struct shard_reservation reservation;
    size_t least_bytes; /* that it reserves, since it was refused */
    size_t key_bytes;
    bool lacks_room; /* it is `lost` too, and will queue for `least_bytes` */

    /* What the answers so far have brought. */
    bool lost;
    int failure;      /* an outcome's status */
    struct buf error; /* a reply for the client */

    /* Its keyspace, until it starts again. */
    struct shard_rows rows;
    struct hashmap generations;
    const struct shard_participant
        *reference; /* its grant has the seed, the settings and the scripts */
    struct shard_page page;
    struct shard_listing listing;

    /* The current run. */
    struct data_keyspace keyspace;
    struct data_leader leader;
    struct data_settings settings;
    uint64_t time_ms, work;
    uint32_t runner; /* GROUP_RUNNERS: none */
    bool suspended;
    uint32_t misses;
    enum shard_miss miss;
    bool counts_all; /* the state counts the keys of all shards */
    bool adds;
    struct shard_row *cursor;
    struct buf effects, records, messages, scratch;
    struct resp_out reply;
};

#define SHARD_FOR_PARTICIPANTS(participant, t)                                                     \
    for (struct shard_participant *participant = (t)->participants; (participant) != NULL;         \
         (participant) = (participant)->next)

/* In a transaction's keyspace, a generation of a shard is that generation and the shard. New ones are above these. */
#define SHARD_NEW_GENERATIONS ((uint64_t)1 << 62)

struct shard_generation {
    struct hashmap_node node; /* its hash is the generation in the transaction's keyspace */
    uint32_t reads;
    bool dropped; /* no head of its shard refers to it any more */
};

static inline struct slice shard_key_name(const struct shard_key *key)
{
    return slice_of(key->name, key->len);
}

static inline struct group_forwarder *shard_txn_forwarder(const struct shard_txn *t, uint32_t shard)
{
    return &t->all->set->controls[group_of_shard(t->database, shard).number];
}

/* shard_txn.c. NULL without memory. The caller sets the client's fields, and starts it. */
struct shard_txn *shard_txn_new(struct shard_router *all, uint32_t database, uint32_t bits,
                                shard_ended_fn *ended, void *arg);
/* Both return 0, or free the transaction and return -ERR_NOMEM. The second locks all shards. */
int shard_txn_start_request(struct shard_txn *t, uint64_t token, uint32_t flags,
                            struct slice request);
int shard_txn_start_run(struct shard_txn *t, uint64_t lock_flags,
                        void (*run)(struct shard_txn *t, struct data_txn *txn));
void shard_txn_resume(struct shard_txn *t);
/* Has it used keys of several shards, or all keys? */
bool shard_txn_crosses_shards(const struct shard_txn *t);
/* A leader ends a transaction that is prepared, or committed, in its group. False without memory. */
bool shard_txn_resolve(struct group_set *s, struct group_id group, struct shard_id id,
                       uint64_t age_ms, uint32_t primary, uint32_t primary_era);
bool shard_txn_finish(struct group_set *s, struct group_id primary, struct shard_id id,
                      const uint8_t prepared[SHARD_MAP_BYTES]);
void shard_txn_on_reply(struct shard_router *all, uint64_t serial, uint32_t shard, int status,
                        struct slice reply);
void shard_txn_turn(struct shard_router *all);
void shard_txn_tick(struct shard_router *all);
void shard_txn_close(struct shard_router *all);
/* Move it to the end of a list, unless it is in that one. The second schedules its next step. */
void shard_txn_enlist(struct shard_txn *t, struct shard_txn_list *list);
void shard_txn_make_ready(struct shard_txn *t);

/* shard_runner.c. Take a runner if the request needs one. If this returns false, the transaction waits for one. */
bool shard_runner_acquire(struct shard_txn *t);
/* Cancel a suspended run, and give the runner back, if it has one. */
void shard_runner_release(struct shard_txn *t);
/* Start or resume the request. Returns 0, the error that has failed it, or GROUP_SUSPENDED. */
int shard_runner_run(struct shard_txn *t);
/* Forget what the last run of a blocking command wanted to wait for. */
void shard_runner_clear_wait(struct data_wait *wait);

/* shard_step.c. A lack of memory is the transaction's `failure`, and the result is then NULL. */
struct shard_participant *shard_step_participant(struct shard_txn *t, uint32_t shard);
void shard_step_enter(struct shard_txn *t, struct shard_participant *participant,
                      enum shard_participant_state next);
/* Make a request due. */
void shard_step_request(struct shard_txn *t, struct shard_participant *participant,
                        enum shard_op op);
struct shard_key *shard_step_find_key(const struct shard_txn *t, struct slice name);
/* Add a key to those that its shard has yet to lock. The second is for a key that the transaction has already. */
struct shard_participant *shard_step_add_key(struct shard_txn *t, struct slice name);
void shard_step_want(struct shard_txn *t, struct shard_key *key);
/* Add a participant for every shard, and have them locked as a whole. */
void shard_step_want_all(struct shard_txn *t);
/* Add a stored script to the rows, if this worker has fetched it before. */
bool shard_step_recall_script(struct shard_txn *t, struct slice key);
void shard_step_send_due(struct shard_txn *t);
/* Send a request whose answer nobody needs. If it is lost, the shard finds out by itself. */
void shard_step_notify(struct shard_txn *t, uint32_t shard, enum shard_op op);
void shard_step_on_answer(struct shard_txn *t, struct shard_participant *participant, int status,
                          struct slice reply);

/* shard_view.c. Prepare t->keyspace for a run. */
void shard_view_begin(struct shard_txn *t);
/* Suspend the run until the due requests have their answers. After an error the run must fail. */
int shard_view_await(struct shard_txn *t);
/* NULL if the transaction has none for this generation, or with `adds`, no memory. */
struct shard_generation *shard_view_generation(struct shard_txn *t, uint64_t generation, bool adds);

/* shard_listing.c. The first two are `list` and `next_listed` of struct data_remote. */
bool shard_listing_start(const struct data_call *call, struct hash128 from,
                         const struct data_scan_options *options);
bool shard_listing_next(struct data_txn *txn, struct data_listed_key *key);
/* The payloads of a FETCH and of its answer. 0, -ERR_NOMEM, or from the second -ERR_FORMAT. */
int shard_listing_add_request(const struct shard_txn *t,
                              const struct shard_participant *participant, struct buf *payload);
int shard_listing_on_page(struct shard_participant *participant, struct slice page);
/* A script uses an undeclared key. Add some that it has listed, each of which would cost a round trip too. */
void shard_listing_prefetch(struct shard_txn *t);
void shard_listing_free(struct shard_txn *t);

/* shard_memory.c. Reserve what the transaction holds, the answers that it awaits, and `extra_bytes`. If this returns false,
 * the transaction `lacks_room`. */
bool shard_memory_reserve(struct shard_txn *t, size_t extra_bytes);
/* The transaction has executed. Give back what it does not hold any more. */
void shard_memory_settle(struct shard_txn *t);
/* What the answer to the participant's request may take. */
size_t shard_memory_of_answer(const struct shard_txn *t,
                              const struct shard_participant *participant);

/* shard_writes.c: the `end` of struct data_remote. */
void shard_writes_collect(struct data_txn *txn);
/* Add a change to a shard's intent. Without a value it is a delete. */
void shard_writes_add(struct data_txn *txn, struct shard_participant *participant,
                      enum shard_change change, struct slice rest, const struct slice *values,
                      size_t count);
/* A change that has only a value. */
void shard_writes_add_record(struct data_txn *txn, struct shard_participant *participant,
                             enum shard_change change, struct slice record);
void shard_writes_add_settings(struct data_txn *txn, struct shard_participant *participant,
                               const struct shard_settings *settings);

#endif
