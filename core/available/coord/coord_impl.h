/* The inside of a coordinator, shared by core/available/coord/coord*.c and by nobody else.
 *
 *   coord.c          entry points, routing of requests, messages, time
 *   coord_put.c      writes coordinated here; coord_put_actions.c carries out the actions of put.h
 *   coord_get.c      reads coordinated here: actions of get.h carried out
 *   coord_share.c    plain reads that share a message to a replica
 *   coord_forward.c  requests sent on to another coordinator
 *   coord_rmw.c      writes that depend on the old value, and the read before them
 *   coord_order.c    the order between those writes and plain SETs
 *   coord_batch.c    writes of many keys with one quorum
 *   coord_park.c     writes of other coordinators that have to wait a moment, in their order
 *   coord_cold.c     requests that wait, and what wakes them
 *   coord_change.c   both of them while the ring changes, and what replicas let count
 *   coord_repeat.c   requests that are repeated with a newer ring
 *   coord_replica.c  this worker as a replica: MERGE and READ of others, merging into the own vnode
 *   coord_remote.c   hints for other data centres, and the relay of their writes
 *   coord_after.c    reads that must cover a context
 *   coord_query.c    reads of large collections
 *   coord_large.c    the hooks of core/available/large, and patches in a write's quorum
 *   coord_place.c    preference lists, quorum rules and sending
 *   coord_receipt.c  retried writes whose objects have forgotten them
 *   coord_table.c    slots of requests in flight, and the heap of their deadlines
 *   coord_ack.c      what waits for the disk
 *   coord_hold.c     keys and texts kept for requests in flight
 *   coord_degraded.c how long replicas are waited for
 *   coord_latency.c  how fast replicas answer */
#ifndef CLOCKWISE_CORE_COORD_IMPL_H
#define CLOCKWISE_CORE_COORD_IMPL_H

#include "core/available/coord/coord.h"
#include "core/available/object/object_pack.h"
#include "core/available/quorum/get.h"
#include "core/available/quorum/put.h"
#include "core/planted.h"
#include "core/wait_reason.h"
#include "core/worker_set.h"

#define COORD_MAGIC   0x636f6f72u
#define COORD_NOWHERE UINT32_MAX
#define AGAIN_US      10000u /* between tries of those who could not be reached */
#define COORD_NO_SELF UINT8_MAX
#define COORD_ITSELF  UINT32_MAX /* as a coordinator; others are member * LIMIT_WORKERS + worker */

/* ---- coord_hold.c: bytes that outlive a call, in chains of fixed blocks. */

struct hold {
    uint32_t first; /* block; COORD_NOWHERE if empty */
    uint32_t len;
};

#define HOLD_BLOCK 124

struct hold_block {
    uint32_t next;
    uint8_t bytes[HOLD_BLOCK];
};

struct holds {
    struct hold_block *blocks;
    uint32_t count, free, first_free;
    uint32_t touched; /* so many have ever been used; the memory of the others is left alone */
};

static inline uint32_t hold_blocks(size_t len)
{
    return (uint32_t)((len + HOLD_BLOCK - 1) / HOLD_BLOCK);
}

void hold_init(struct holds *h, struct hold_block *blocks, uint32_t count);
/* There must be hold_blocks(len) free blocks. */
struct hold hold_keep(struct holds *h, struct slice bytes);
void hold_drop_blocks(struct holds *h, struct hold *hold);

static inline void hold_drop(struct holds *h, struct hold *hold)
{
    if (hold->first != COORD_NOWHERE)
        hold_drop_blocks(h, hold);
    hold->len = 0;
}

/* The bytes in one piece: those of the block itself, or copied to the end of `buf`. Valid until the
 * hold is dropped or buf changes. An empty slice if there is no memory to copy to. */
struct slice hold_bytes(const struct holds *h, const struct hold *hold, struct buf *buf);

/* The same, always copied to `room`, which must be large enough. */
struct slice hold_copy(const struct holds *h, const struct hold *hold, void *room, size_t size);

static inline struct hold hold_nothing(void)
{
    return (struct hold){COORD_NOWHERE, 0};
}

/* ---- Who wants the outcome. */

struct asker {
    uint64_t id; /* a client's token, or the number of a message */
    uint16_t member, worker;
    bool remote;           /* a message from (member, worker), not a client of this worker */
    bool before_write : 1; /* a read for the REQUEST_RMW whose id is `id` */
    bool for_update : 1;   /* that write is a PUT_UPDATE */
    bool warns : 1;        /* that write may be the key's first increment (coord_order.h) */
    bool for_after : 1;    /* a read for the REQUEST_AFTER whose id is `id` */
    bool is_alone : 1;     /* a read that has shared a message in vain (coord_share.c) */
    bool is_late : 1;      /* it has waited for the hedge delay there */
    bool relay;            /* another data centre has shipped an object, and wants MERGED */
    bool muted;            /* `member` is no longer its index: it gets no answer */
};

/* ---- coord_ack.c: queues in the order of the journal. One for what is to be durable as the host understands it, and
 * one for what is to be synced, which may take longer. */

enum ack_kind {
    ACK_DONE,    /* answered already: its time ran out */
    ACK_WRITE,   /* a write that needs no other replica */
    ACK_REQUEST, /* a request in the table waits for the own copy */
    ACK_MERGE,   /* an object merged for another coordinator */
    ACK_READ     /* what a coordinator shows only if it is here for good; `old` holds the object */
};

struct ack {
    uint64_t lsn;
    uint64_t deadline_us; /* ACK_WRITE */
    struct asker asker;   /* all but ACK_REQUEST */
    uint64_t request;     /* ACK_REQUEST */
    uint64_t digest;      /* ACK_READ */
    struct hold context, old;
    uint32_t flags;  /* enum put_result_flags */
    uint32_t repair; /* ACK_MERGE: its number */
    uint8_t kind;    /* enum ack_kind */
    uint8_t status;  /* ACK_READ: what the replica lacks, as in READ_DONE */
};

struct acks {
    struct ack *ring;
    uint32_t mask;
    uint32_t head, tail; /* of all that were ever pushed; tail - head are waiting */
    uint64_t due_us;     /* no ACK_WRITE has an earlier deadline */
    uint64_t done;       /* LSN: what waited for up to this has been answered */
};

static inline bool acks_full(const struct acks *a)
{
    return a->tail - a->head > a->mask;
}

/* Queue behind what is there: ack->lsn is raised to the last one's if it is lower. */
void ack_push(struct coord *c, struct acks *a, struct ack *ack);
/* The disk has come up to this LSN: act on all that has waited for it. */
void ack_run(struct coord *c, struct acks *a, uint64_t lsn);
/* Answer writes whose time ran out; returns the next such time or UINT64_MAX. */
uint64_t ack_expire(struct coord *c);

/* ---- coord_latency.c */

#define LATENCY_BUCKETS 128

/* Four buckets for every power of two of microseconds; halved now and then, so that it follows. */
struct latency {
    uint32_t bucket[LATENCY_BUCKETS];
    uint32_t total, fresh;
    uint64_t p99_us; /* 0: not enough values yet */
};

void latency_add(struct latency *l, uint64_t us);

/* ---- coord_table.c */

enum request_kind {
    REQUEST_FREE,
    REQUEST_PUT,
    REQUEST_GET,
    REQUEST_PUT_AWAY, /* sent on to another coordinator */
    REQUEST_GET_AWAY,
    REQUEST_RMW,   /* a write that waits for its read */
    REQUEST_AFTER, /* a read that must cover a context */
    REQUEST_QUERY, /* a read of a large collection */
    REQUEST_BATCH, /* the work of coord_batch.h before its quorum, or at a replica */
    REQUEST_SHARE, /* reads that share a message to member[0] */
    REQUEST_COLD   /* waits, and then runs again */
};

/* A write that waits for its read, and what the read has found. */
struct rmw {
    struct msg_PUT kept;
    struct position pos;
    uint64_t confirmed; /* as in the read's request */
    int merge_error;    /* likewise */
    int status;
    uint8_t need, got;
    uint8_t reversions; /* coord_order_reversions() when the read began */
    bool heard_primary;
    bool marked; /* as in struct get */
    bool found;  /* some replica has an object */
};

enum after_site_state { AFTER_SITE_UNASKED, AFTER_SITE_ASKED, AFTER_SITE_DONE };

/* A read that must cover the context in the request's hold of that name. */
struct after {
    uint8_t r, pr;
    bool reading; /* a local read is in flight, and the request is not scheduled */
    bool asked;   /* the first local read did not suffice */
    bool fetched; /* a data centre has answered since the last local read began */
    struct after_site {
        uint8_t state; /* enum after_site_state */
        uint8_t tried; /* of its primaries */
    } sites[LIMIT_DATACENTERS];
};

/* A read of a large collection. It asks its `count` members in turn, beginning with the primary `first`. */
struct query {
    uint32_t asked;
    uint8_t count, primaries, first;
    uint8_t damaged; /* answers that have said so */
};

struct share {
    enum share_stage { SHARE_OPEN, SHARE_SENT, SHARE_ENDING } stage;
    bool is_late;
    uint32_t count;         /* of the reads that have not ended */
    struct buf asked, kept; /* of each: its part of the message; its requester and its object */
};

#define COORD_SHARES 16 /* open at a time */

enum cold_kind {
    /* Requests: */
    COLD_GET,
    COLD_PUT,
    COLD_PARKED, /* a write that came from another and cannot be taken just now */
    COLD_READ,
    COLD_MERGE,
    COLD_QUERY,
    COLD_FETCH_PAGES,
    /* Answers of other workers: */
    COLD_READ_DONE,
    COLD_GET_DONE,
    COLD_MERGED,
    /* Actions of the request whose id is asker.id: */
    COLD_GET_ACTION,
    COLD_PUT_SEND
};

/* The list in force of another node's ring (coord_repeat.c). */
struct borrowed_walk {
    uint64_t epoch; /* 0: there is none */
    struct node_id proposer;
    uint8_t phase;
    struct ring_walk walk;
};

/* Work that waits. Its byte strings are in the holds of its slot, or in `overflow`. */
struct cold {
    uint8_t kind;         /* enum cold_kind */
    bool ordered;         /* it is in the list of its position */
    struct request *next; /* in that list */
    struct buf overflow;
    union {
        struct {
            struct msg_GET get;
            struct borrowed_walk borrowed; /* of a repeated read */
        };
        struct msg_PUT put;
        struct msg_READ read;
        struct msg_MERGE merge;
        struct msg_QUERY query;
        struct msg_FETCH_PAGES fetch;
        struct msg_READ_DONE read_done;
        struct msg_GET_DONE get_done;
        struct msg_MERGED merged;
        struct get_action action;
        uint8_t target;
    };
};

struct cold_list {
    struct request *first, *last;
};

#define COLD_LISTS 256 /* by the last byte of the position */

/* A request sent on to another coordinator; `member` and `worker` of the request list those who
 * may coordinate it, in order. */
struct forward {
    uint8_t count, at; /* at: whom it was sent to last */
    uint8_t primaries; /* the first so many candidates */
    uint8_t r, pr;     /* of a read, as its client put it */
    uint8_t need;      /* of a read: what r means here */
    bool again;        /* a write: `kept` holds it, so that it can be sent once more */
    bool not_here;     /* a write: this worker has tried, and cannot */
    bool held;         /* a write: not sent yet, because candidate `at` owes a sign of life */
    uint32_t flags;    /* of a read; of a write, those that a further round of candidates adds */
    uint64_t hold_us;  /* a write may be held until then */
    uint64_t hop_us;   /* then it is asked for a sign of life, and a read goes on to the next one */
    struct msg_PUT kept;
};

struct request {
    uint64_t id; /* generation << 16 | slot */
    uint64_t due_us;
    uint32_t heap_at;        /* COORD_NOWHERE: not scheduled; TABLE_IN_LINE: in the table's line */
    uint32_t earlier, later; /* its neighbours in that line */
    uint32_t next_free;
    uint8_t kind;   /* enum request_kind */
    int16_t wait;   /* enum wait_reason of a REQUEST_COLD or REQUEST_RMW */
    uint32_t flags; /* enum put_result_flags */
    uint32_t partition;
    bool synced;           /* a write: replicas are to answer when they have synced it */
    bool is_batch;         /* a write of the rows in u.rows */
    bool is_tracked;       /* by coord_order_track() */
    bool wants_summary;    /* a read with GET_SUMMARY */
    uint16_t cold_actions; /* a read: it ends only after so many COLD_GET_ACTION */
    struct asker asker;
    struct position pos;
    struct dot dot; /* of a write; vnode 0: it was carried out before */
    struct hold key;
    struct hold context; /* a write: for its client; a read that repairs first: what it shows */
    struct hold
        old; /* a write: the object before it, if wanted, or the value if parked; a read: what was found, if the own
                        replica cannot take it in */
    struct hold written; /* REQUEST_PUT only: the object of a large collection, for its patch */
    uint64_t start_us, deadline_us;
    uint64_t epoch;      /* of the ring that the members are from */
    uint32_t list, also; /* prints of the lists that answers are counted in; 0: sloppy, or none */
    uint32_t first,
        also_first;      /* and of the first of them, if the key has fewer replicas; else 0 */
    uint64_t request_id; /* a read: as in GET */
    uint64_t local_lsn;  /* a read: what the own replica holds is durable from there on */
    uint64_t confirmed;  /* a read: the own replica's first digest; 0 once a replica has differed */
    int merge_error;     /* a read: why the own replica could not store what was found, or 0 */
    uint16_t member[LIMIT_WALK];
    uint8_t worker[LIMIT_WALK];
    uint32_t sent_us[LIMIT_WALK]; /* a read: when target was asked, since start_us */
    uint32_t repair[LIMIT_WALK];  /* a read: number of the newest repair of target */
    struct node_id proposer;      /* of the ring of `epoch` */
    uint8_t phase;                /* of the partition in that ring */
    bool was_mergeable;           /* a write: its key, before it */
    struct {
        uint8_t replicas, primaries, synced;
    } asked; /* the client's W, PW and DW, or R and PR; 0: as configured */
    union {
        struct {
            struct put put;
            struct buf rows; /* the object of a MERGE_BATCH */
        };
        struct buf batch; /* holds the struct batch of coord_batch.c */
        struct get get;
        struct forward forward;
        struct rmw rmw;
        struct after after;
        struct query query;
        struct share share;
        struct cold cold;
    } u;
    struct request *next_tracked, **tracked_at; /* in a list of coord.order */
};

static_assert(LIMIT_WORKERS - 1 <= UINT8_MAX, "a worker's index fits into request.worker");

#define TABLE_IN_LINE (COORD_NOWHERE - 1)

struct table {
    struct request *slots;
    uint32_t *heap; /* slots by due_us */
    uint32_t count, used, heap_count, first_free;
    uint32_t line_first, line_last; /* more slots by due_us, as a list */
    uint32_t ready;                 /* slots from here on are not initialised, and take no memory */
    uint64_t generation;            /* of a slot's first id */
};

void table_init(struct table *t, struct request *slots, uint32_t *heap, uint32_t count,
                uint64_t generation);
/* A slot with a fresh id, zeroed as far as its header goes, holding nothing; NULL if all are taken. */
struct request *table_take(struct table *t, enum request_kind kind);
void table_give(struct table *t, struct request *r);
/* The request of this id, NULL if it has ended. */
struct request *table_find(struct table *t, uint64_t id);

/* Answers to the old ID no longer find the request. */
void table_renew_id(struct request *r);
/* Due at this time; UINT64_MAX: never. */
void table_schedule(struct table *t, struct request *r, uint64_t due_us);
/* Likewise, and in constant time if it is not due before any other that was scheduled this way. */
void table_schedule_last(struct table *t, struct request *r, uint64_t due_us);
/* The one due first, NULL if none is scheduled. */
struct request *table_first(const struct table *t);

/* ---- The coordinator. */

/* Workers of a member that have been silent and have not been heard of since. Forgotten after a
 * while, so that they are tried again even if nothing is written to them. */
struct suspicion {
    struct worker_set workers;
    uint64_t until_us;
};

/* A worker of a member for which redirected SETs have waited, because it owed a sign of life. */
struct silence {
    uint64_t since_us, last_us; /* when a SET first and last found it so; 0: never */
    uint8_t worker;
};

/* The commands that have come with another worker's read. A later read may take their place, and then they run as a query. */
enum { COORD_TRIES = 512, COORD_TRY_BYTES = 240 };

struct kept_try {
    uint64_t id; /* as in struct asker */
    uint16_t member, worker, len;
    uint8_t commands[COORD_TRY_BYTES];
};

enum { COORD_ORDER_LISTS = 1024, COORD_ORDER_WARNINGS = 4096 };

struct coord {
    uint32_t magic;
    uint16_t worker;
    struct coord_conf conf;
    struct coord_host host;
    const struct ring_view *view;
    const struct ring_index *index;
    bool has_remote_sites;
    bool has_tries;               /* `tries` is initialised */
    bool has_degraded;            /* some member has a cause */
    uint8_t degraded;             /* this node's enum degraded_cause */
    bool refuses_clients;         /* the local data centre does not serve database 0 */
    uint16_t local_members;       /* higher indices are those of other data centres */
    uint32_t relays;              /* shipped objects that have no answer yet */
    uint64_t remote_members_hash; /* of their IDs and indices; 0: there are none */
    uint64_t stale_until_us;      /* see coord_set_stale_until() */
    uint64_t in_touch_ms;         /* it has missed nothing since; 0: to be set at its next use */
    struct buf *scratch_a;        /* objects made here */
    struct buf *scratch_b;        /* held bytes in one piece */
    struct hlc hlc;
    uint64_t now_us, wall_ms;  /* of the call that is being served */
    uint64_t last_lsn;         /* given out last */
    uint32_t last_coordinator; /* see coord_last_coordinator() */
    uint32_t most_siblings;    /* that a write with a context has left */
    uint32_t repairs;          /* numbers given to repairs of which the outcome is wanted */
    struct table table;
    struct {
        bool running;         /* kept work runs again, and needs no second slot if it misses */
        bool impatient;       /* it has waited long enough for jobs of core/available/large */
        int missed;           /* the wait_reason that it has met, or 0 */
        uint32_t ordered;     /* entries of the lists */
        uint32_t receipts;    /* those of them that bring idempotency records */
        uint32_t coordinated; /* COLD_GET and COLD_PUT */
        size_t overflow_bytes;
        struct cold_list lists[COLD_LISTS], parked[COLD_LISTS];
    } cold;
    struct {
        struct request *open[COORD_SHARES];
        uint32_t open_count, reads;
        uint32_t this_turn; /* reads that could have shared since the last coord_tick() */
        bool is_spoken;     /* PROTOCOL_SHARED_READS */
        bool is_busy;       /* the last iteration with such reads had several */
    } shares;
    struct {
        uint64_t clock_offset_us;                 /* the wall clock minus the monotonic one */
        uint32_t redirects;                       /* tracked requests that are redirected SETs */
        struct request *lists[COORD_ORDER_LISTS]; /* all tracked requests, by position */
        uint64_t warned_until_us;                 /* the latest of `warnings` */
        uint64_t warnings
            [COORD_ORDER_WARNINGS]; /* by position: until then, SETs of numbers are redirected */
        uint8_t reversions[COORD_ORDER_LISTS];
    } order;
    size_t batch_bytes; /* that batches take on the heap */
    struct large *large;
    struct acks acks, syncs; /* what waits for the durable LSN, and for the synced one */
    struct holds holds;
    struct latency latency;
    struct suspicion suspicions[LIMIT_MEMBERS];
    struct suspicion lacking[LIMIT_MEMBERS]; /* said that they did not have all yet */
    struct silence silences[LIMIT_MEMBERS];
    uint64_t object_of; /* request whose object is at hand in `object`; 0: none */
    bool object_loaded; /* it belongs to the host and goes with the next store */
    struct slice object;
    struct object mine, theirs, receipt, found;
    struct causal seen, reply;
    char text[LIMIT_CONTEXT_TEXT];
    struct request_heir heir;
    uint32_t forgotten_count;
    struct request_id forgotten[2 * LIMIT_IDS]; /* what the heir has heard of */
    uint8_t unpacked[OBJECT_PACK_ROOM];         /* a row of a batch */
    uint8_t after_key[LIMIT_KEY];               /* from here on, untouched without such reads */
    struct object tried;
    struct kept_try tries[COORD_TRIES];
};

/* First of all in each call from outside. */
void coord_enter(struct coord *c, uint64_t now_us, uint64_t wall_ms);

/* Where a key lives, and what holds for it. */
struct place {
    struct position pos;
    uint32_t partition;
    const struct ring_walk *walk; /* the list in force */
    const struct ring_walk
        *other; /* the list of the other table while the partition moves, or NULL */
    const struct quorum_rule *rule;
    uint64_t epoch;                 /* of the ring that has these lists */
    const struct node_id *proposer; /* likewise */
    uint8_t phase;                  /* enum ring_phase */
    uint8_t n;                      /* primaries: the first n of the walk */
    uint8_t self;                   /* index of this node in the walk, or COORD_NO_SELF */
    bool mine;                      /* on this node the partition belongs to this worker */
};

/* Are the lists another node's, and not those of this worker's view (coord_repeat.c)? */
static inline bool coord_is_borrowed(const struct coord *c, const struct place *place)
{
    return place->proposer != &c->view->proposer;
}

/* Set the list in force, and what follows from it and from place->rule. */
static inline void coord_set_walk(const struct coord *c, struct place *place,
                                  const struct ring_walk *walk)
{
    place->walk = walk;
    place->n = place->rule->n < walk->count ? place->rule->n : walk->count;
    place->self = COORD_NO_SELF;
    for (uint8_t i = 0; i < walk->count; i++)
        if (walk->member[i] == c->view->self)
            place->self = i;
}

/* Replace the lists of this worker's view. Both arguments must outlive the place. `other` may be NULL. */
static inline void coord_borrow(const struct coord *c, struct place *place,
                                const struct borrowed_walk *from, const struct ring_walk *other)
{
    place->epoch = from->epoch;
    place->proposer = &from->proposer;
    place->phase = from->phase;
    place->other = other;
    coord_set_walk(c, place, &from->walk);
}

/* Note which ring a request's members are from. */
static inline void coord_note_ring(struct request *r, const struct place *place)
{
    r->epoch = place->epoch;
    r->proposer = *place->proposer;
    r->phase = place->phase;
}

/* How many replicas to wait for. What a client asks for is taken literally; a configured number adapts
 * to a cluster that is smaller than that. */
static inline uint8_t coord_wanted(uint8_t asked, uint8_t configured, uint8_t n)
{
    return asked != 0 ? asked : configured < n ? configured : n;
}

/* May fallbacks stand in for primaries? */
static inline bool coord_is_sloppy(const struct place *place)
{
    return place->rule->sloppy || COORD_BUG(STRICT_COUNTS_FALLBACKS);
}

/* false: there is no ring yet, or the partition has no owner. */
bool coord_place(const struct coord *c, struct slice key, struct place *out);
/* Fill in all of a place but its position. */
bool coord_locate(const struct coord *c, struct slice key, struct place *out);

/* How far may the own vnode be believed? *horizon_ms tells what is dead, 0: nothing. */
enum standing coord_standing(const struct coord *c, uint32_t partition, uint64_t *horizon_ms);

/* Keep a hint for each other data centre (coord_remote.h), for an object of `bytes` that is about to be stored. After an error it
 * must not be. */
int coord_keep_remote_hints(struct coord *c, uint32_t partition, const struct position *pos,
                            size_t bytes, bool shrinks);

/* The worker of a member that owns a partition there. */
uint16_t coord_worker_at(const struct coord *c, uint16_t member, uint32_t partition);

/* Fill members and workers of a request coordinated here. Returns how many of the walk are in use:
 * all of it, with this node as the last one if it is not in it. *self is this node's index. */
uint8_t coord_targets(const struct coord *c, const struct place *place, struct request *r,
                      uint8_t *self);

/* Index of a member among the first count of a request's, or count. */
uint8_t coord_target_of(const struct request *r, uint8_t count, uint16_t member);

/* Send if the member is believed to be reachable; 0 or a negated error. */
int coord_send(struct coord *c, uint16_t member, uint16_t worker, const struct msg *m);

/* Answer a worker of another member, or a sibling. Whoever asks is there, whatever is believed of it. */
void coord_tell(struct coord *c, const struct asker *asker, const struct msg *m);

/* Drop what the request holds and give its slot back. */
void coord_release(struct coord *c, struct request *r);

/* Bits of the first count targets that are under suspicion, and have not answered a PING since. */
uint32_t coord_suspects(const struct coord *c, const struct request *r, uint8_t count);
/* Likewise: whose worker is being filled? */
uint32_t coord_lacking(const struct coord *c, const struct request *r, uint8_t count);

/* A replica has been silent for too long. */
void coord_blame(struct coord *c, const struct request *r, uint8_t target);

static inline uint64_t coord_deadline(const struct coord *c, uint32_t timeout_ms)
{
    return c->now_us + 1000ull * (timeout_ms != 0 ? timeout_ms : c->conf.timeout_ms);
}

static inline void coord_count(struct coord *c, int event, uint64_t n)
{
    if (c->host.count != NULL)
        c->host.count(c->host.arg, event, n);
}

/* What an outcome looks like before it is sent or told. */
void coord_answer_put(struct coord *c, const struct asker *asker, const struct coord_reply *reply);
void coord_answer_get(struct coord *c, const struct asker *asker, const struct coord_reply *reply);
/* Release the request, and then answer it. */
void coord_end_get(struct coord *c, struct request *r, const struct coord_reply *reply);
/* Likewise for a write whose context and old object are held; drops both. */
void coord_answer_held(struct coord *c, const struct asker *asker, struct coord_reply *reply,
                       struct hold *context, struct hold *old);

/* A GET message of another worker. */
void coord_serve_get(struct coord *c, const struct asker *asker, const struct msg_GET *get);

/* Answers of replicas. */
void coord_take_merged(struct coord *c, const struct asker *from, const struct msg_MERGED *m);
void coord_take_read(struct coord *c, const struct asker *from, const struct msg_READ_DONE *m);

/* coord_degraded.c. The request's members and workers must be set. */

/* After how long one of its primaries is late. */
uint64_t coord_replica_us(const struct coord *c, const struct request *r, uint8_t primaries);
/* How long a request may outlive its answer, to hear from those who are late. */
uint64_t coord_linger(const struct coord *c, uint64_t replica_us);
/* Has this target, a worker of another node, answered its PINGs in time? */
bool coord_is_responsive(const struct coord *c, const struct request *r, uint8_t target);
/* The state of its primaries now. `answered`: the request has its reply. */
struct liveness coord_liveness(const struct coord *c, const struct request *r, uint8_t primaries,
                               bool answered);

/* coord_put.c. An error means that this worker could not do it (it is busy, its disk is full or
 * damaged): nothing has happened and nobody was answered. */
int coord_put_here(struct coord *c, const struct asker *asker, const struct place *place,
                   const struct msg_PUT *put);
/* Like coord_put_here(), for a write with PUT_READ_FIRST whose read is done. `confirmed`: a digest that enough replicas
 * hold, or 0. A write that needs no read counts as having heard a primary. It may return a wait_reason. */
int coord_put_after_read(struct coord *c, const struct asker *asker, const struct place *place,
                         const struct msg_PUT *put, uint64_t confirmed, bool heard_primary);
/* Replicate an object that the own vnode holds, as if it had just been written here. There must be room for the request. */
void coord_put_replicate(struct coord *c, const struct asker *asker, const struct place *place,
                         struct slice key, struct slice object, struct dot dot);
/* Apply and store a write that needs no answer, and replicate nothing. After 0, scratch_a has the object. It writes no large
 * collection. It may return a wait_reason. */
int coord_put_locally(struct coord *c, const struct place *place, const struct msg_PUT *put);
/* Begin the quorum of a batch, and take over `rows`. The reply will have `written` as its context. 0 or -ERR_BUSY. */
int coord_put_replicate_batch(struct coord *c, const struct asker *asker, const struct place *place,
                              const struct msg_PUT *put, struct buf *rows, struct slice written,
                              bool is_uncovered);
/* Replace an unanswered write by a new quorum at this place. 0, or -ERR_BUSY: nothing has changed. */
int coord_put_repeat(struct coord *c, struct request *r, const struct place *place,
                     struct slice key);
void coord_put_event(struct coord *c, struct request *r, struct put_event event);
/* Run a COLD_PUT_SEND: the object has been fetched. */
void coord_put_resume_send(struct coord *c, struct request *r, uint8_t target);

void coord_put_keep_hint(struct coord *c, struct request *r, uint8_t primary);

/* coord_batch.c. The first returns 0 or -ERR_BUSY. After an error of the second, the caller answers. */
int coord_batch_put(struct coord *c, const struct asker *asker, const struct place *place,
                    const struct msg_PUT *put);
int coord_batch_merge(struct coord *c, const struct asker *asker, const struct msg_MERGE *m);
/* A REQUEST_BATCH is due. */
void coord_batch_continue(struct coord *c, struct request *r);
void coord_batch_release(struct coord *c, struct request *r);

/* coord_get.c. -ERR_BUSY likewise. */
int coord_get_here(struct coord *c, const struct asker *asker, const struct place *place,
                   const struct msg_GET *get, uint64_t deadline_us);
/* As coord_put_repeat(). */
int coord_get_repeat(struct coord *c, struct request *r, const struct place *place,
                     struct slice key);
void coord_get_event(struct coord *c, struct request *r, struct get_event event);
/* 0, or a wait_reason: the read has not changed. */
int coord_get_object(struct coord *c, struct request *r, uint8_t target, struct slice object);
/* Run a COLD_GET_ACTION, or fail it with a status. Returns 0 when it has ended, or -ERR_COLD. */
int coord_get_resume(struct coord *c, struct request *r, const struct get_action *a, int status);

static inline uint64_t coord_hedge_us(const struct coord *c)
{
    uint64_t least_us = 1000ull * c->conf.hedge_min_ms;

    return c->latency.p99_us > least_us ? c->latency.p99_us : least_us;
}

/* coord_share.c. Take over a read that needs two primaries, of which this is one. `object` is empty, or open in c->mine.
 * false: the read must go alone. */
bool coord_share_read(struct coord *c, const struct asker *asker, const struct place *place,
                      const struct msg_GET *get, struct slice object, uint64_t deadline_us);
/* A REQUEST_SHARE is due. */
void coord_share_continue(struct coord *c, struct request *r);
void coord_share_link_down(struct coord *c, struct request *r, uint16_t member, uint16_t worker);
void coord_share_release(struct coord *c, struct request *r);
void coord_share_serve(struct coord *c, const struct asker *asker, const struct msg_COMPARE *m);
void coord_share_take_answer(struct coord *c, const struct asker *from,
                             const struct msg_COMPARED *m);

/* coord_forward.c. An error likewise. failed: why this worker cannot coordinate it, or 0 if that was
 * not tried; it is the answer if nobody else is there. */
int coord_forward_put(struct coord *c, const struct asker *asker, const struct place *place,
                      const struct msg_PUT *put, int failed);
int coord_forward_get(struct coord *c, const struct asker *asker, const struct place *place,
                      const struct msg_GET *get);
int coord_forward_get_after(struct coord *c, const struct asker *asker, const struct place *place,
                            const struct msg_GET *get, struct slice context);
/* Who would get a write that is forwarded now, as coord_next_coordinator() names it. */
uint32_t coord_forward_target(const struct coord *c, const struct place *place);
void coord_forward_done(struct coord *c, struct request *r, const struct msg *m);
/* The one it was sent to will not answer (or has not for too long). */
void coord_forward_lost(struct coord *c, struct request *r, bool timeout);
uint64_t coord_forward_due(const struct request *r);

/* coord_repeat.c. The next attempt of a request. Its place may point to its lists. */
struct repetition {
    struct place place;
    struct slice key;
    struct borrowed_walk borrowed;
    struct ring_walk other;
};

/* Plan it with the lists of `m`, or of the view if that is NULL. False if the request has its reply, or the lists are invalid or
 * no newer. */
bool coord_repeat_plan(struct coord *c, const struct request *r, const struct msg_PLACEMENT *m,
                       struct repetition *next);

/* coord_park.c. Writes of one key are carried out in the order in which they came: one that comes while another
 * is parked has to be parked, too. */
bool coord_park_waits(const struct coord *c, const struct position *pos);
/* -ERR_BUSY: there is no room to park. */
int coord_park_put(struct coord *c, const struct asker *asker, const struct position *pos,
                   const struct msg_PUT *put, uint64_t deadline_us);
/* Its time has come: for another try, or to give up. */
void coord_park_retry(struct coord *c, struct request *r);
/* Blocks of c->holds that a write takes. */
uint64_t coord_kept_blocks(const struct msg_PUT *put);
/* Have the request hold a write, for which there are blocks. */
void coord_keep_put(struct coord *c, struct request *r, struct msg_PUT *kept,
                    const struct msg_PUT *put);
/* The write again, in scratch_b; request, epoch, timeout and position are left 0. false: no memory. */
bool coord_kept_put(struct coord *c, const struct request *r, const struct msg_PUT *kept,
                    struct msg_PUT *out);

/* coord_replica.c */

struct merged {
    struct slice object; /* what the own replica should hold now; valid until the next load, store
                            or merge; empty with `dead` */
    bool news;           /* it differed from what it held before */
    bool dead;           /* it was deleted and purged here; nothing is stored */
    uint64_t lsn;        /* it is durable from there on */
    uint64_t digest;     /* of what came */
    bool all_purged;     /* only the context of what came was merged */
};
/* Merge an encoded object that came from elsewhere into the own vnode; c->theirs is its decoded view
 * and c->mine is taken. With `repair` (whatever is no client's write) the horizon
 * judges it first, which takes scratch_b. expected: the key it must have, or NULL. -ERR_CORRUPT or
 * -ERR_INVAL: it is not usable; any other error: it could not be stored, and out->object is still
 * the merged object (empty only with -ERR_LIMIT or -ERR_NOMEM). A wait_reason: repeat it later.
 * LARGE_LACKS_PAGES: see large_pull(). */
int coord_merge_in(struct coord *c, uint32_t partition, const struct position *pos,
                   const struct slice *expected, struct slice incoming, bool repair,
                   struct merged *out);
/* Likewise, but with `own` instead of what the vnode holds, and without storing anything. */
int coord_merge_with(struct coord *c, struct slice own, const struct slice *expected,
                     struct slice incoming, struct merged *out);
/* The steps of a MERGE around the merge itself. The third queues the answer, and after an error the fourth gives it. */
int coord_admit_merge(struct coord *c, const struct asker *asker, const struct place *place,
                      const struct msg_MERGE *m);
int coord_keep_hint(struct coord *c, uint32_t partition, const struct position *pos,
                    struct slice target);
int coord_confirm_merge(struct coord *c, const struct asker *asker, const struct place *place,
                        const struct msg_MERGE *m, bool is_news);
void coord_answer_merge(struct coord *c, const struct asker *asker, uint32_t repair, int status);
void coord_serve_merge(struct coord *c, const struct asker *asker, const struct msg_MERGE *m);
/* What this replica answers to a READ of the key at `pos`. An error means that it does not count. */
int coord_read_own(struct coord *c, const struct asker *asker, const struct position *pos,
                   const struct msg_READ *m, struct msg_READ_DONE *out);
void coord_serve_read(struct coord *c, const struct asker *asker, const struct msg_READ *m);

#endif
