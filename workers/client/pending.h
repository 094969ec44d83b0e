/* Replies that are owed to clients: answers arrive in any order, replies leave in the order of the
 * commands. Each command whose answer must be waited for has one struct pending in its connection's
 * list; replies that are ready before their turn wait in it. Each request given to the engine has
 * one entry in the table of requests, and its number is the engine's token.
 *
 * Both tables are of fixed size and allocated once. Used by workers; one thread. */
#ifndef CLOCKWISE_WORKERS_PENDING_H
#define CLOCKWISE_WORKERS_PENDING_H

#include "base/prefetch.h"
#include "base/resp_reply.h"
#include "core/available/coord/coord.h"
#include "core/linearizable/group/group_place.h"

#define PENDING_TEXT   64
#define PENDING_NOBODY UINT64_MAX /* the token of a request whose answer nobody waits for */

/* The group of each database has entries of its own, so one without a majority starves no other. So
 * have the blocking commands, which would otherwise keep out the writes that they wait for.
 * The shards of a database share half of its entries. Each has an equal part of the other half to itself. */
#define PENDING_PER_GROUP    1024
#define PENDING_PER_DATABASE 4096
#define PENDING_FOR_GROUPS   (LIMIT_DATABASES * PENDING_PER_DATABASE + LIMIT_GROUP_WAITERS)

struct clients;
struct conn;
struct pending;

/* Turn an answer into (a part of) the reply. Called once for each request of the pending reply;
 * `part` is what was given to pending_request(). */
typedef void pending_answer_fn(struct pending *p, uint32_t part, const struct coord_reply *answer,
                               struct resp_out *out);

/* Write the reply of a command of many keys, after its last answer. */
typedef void pending_finish_fn(struct pending *p, struct resp_out *out);

/* One run of a command's handler (command_clock.h). All zero if it is not timed. */
struct handler_run {
    uint64_t started_ns : 63;
    uint64_t is_sample : 1;
};

struct pending {
    struct pending *next;  /* in the connection's list, or the free list */
    struct conn *conn;     /* NULL once the connection is gone: answers are dropped */
    struct clients *owner; /* not NULL: it never had a connection, and `answer` gets no output */
    pending_answer_fn *answer;
    pending_finish_fn *finish; /* commands of many keys; else NULL */
    uint32_t waiting;          /* answers to come, plus one while requests are being issued */
    uint32_t commands;         /* of the pipeline that this stands for */
    size_t held;               /* bytes of `out` that the connection has counted */
    bool ready;
    bool silent;      /* CLIENT REPLY OFF or SKIP: run, but say nothing */
    bool failed;      /* a key of many failed; `error` says how */
    bool needs_all;   /* if `failed`, the reply is that error and `finish` does not run */
    bool too_large;   /* the reply has outgrown client_output: an error replaces it */
    bool write;       /* the request may change something: how errors are worded */
    bool read;        /* each of its answers may be as large as a value */
    bool blocks;      /* its request has GROUP_BLOCKS */
    bool revoked;     /* that request counts in clients->revocations */
    bool counted;     /* its hits and misses come with its reply (DATA_REQUEST_COUNTS) */
    bool step;        /* one request of a longer command: it is not counted as a command */
    uint8_t database; /* that the connection had selected when the command began */
    /* A request to a linearizable database: as in struct database_target. */
    bool several;
    uint8_t shard_bits; /* of the map by which it was sent */
    struct group_id group;
    /* For the log of slow commands. */
    uint16_t command;        /* index into the command table */
    uint32_t argc, text_len; /* the whole length of the first argument */
    uint64_t started_us;
    struct handler_run run;  /* the latest that was timed */
    uint64_t executed_ns;    /* as far as it has been measured */
    char text[PENDING_TEXT]; /* the beginning of the first argument */
    struct resp_out out;
    int64_t arg[2]; /* the command's own */
    /* Commands of many keys. */
    uint32_t count, issued;
    int64_t sum;
    size_t largest_answer;           /* bytes of the largest object so far */
    size_t early_bytes;              /* of the reply, kept outside `parts` until their turn comes */
    struct resp_out parts;           /* what the answers said, in the order in which they came */
    struct buf index;                /* the command's own state */
    void (*drop)(struct pending *p); /* frees what index refers to; may be NULL */
    struct coord_reply error;        /* last, because few use it */
};

struct pending_request {
    struct pending *pending; /* NULL: free */
    uint32_t part;
    uint32_t generation;
    uint32_t next_free;
};

struct pending_table {
    struct pending *slots;
    struct pending *free_slots;
    uint32_t used_slots, max_slots, taken_slots;
    struct pending_request *requests;
    uint32_t free_request; /* index plus 1, or 0 */
    uint32_t used_requests, max_requests, taken_requests;
    uint32_t shared_requests; /* the limit for all but group requests */
    uint32_t group_requests;  /* of taken_requests, those for linearizable databases */
    uint32_t blocking;        /* of group_requests, those with GROUP_BLOCKS */
    size_t kept_bytes;        /* of memory that free slots hold for the next reply */
};

/* requests: how many may be in flight, besides PENDING_FOR_GROUPS. -ERR_NOMEM. */
int pending_open(struct pending_table *t, uint32_t requests);
void pending_close(struct pending_table *t);

/* Is there room for another reply and another request? Ask before running a command. */
static inline bool pending_room(const struct pending_table *t)
{
    uint32_t requests = t->shared_requests + t->group_requests;

    return t->taken_slots < 2 * requests && t->taken_requests < requests;
}

/* Have the CPU fetch a reply that is used next. It has left the caches while its request was in flight. NULL is fine. */
static inline void pending_prefetch(const struct pending *p)
{
    if (p != NULL)
        prefetch_bytes(p, offsetof(struct pending, error) + PREFETCH_LINE - 1);
}

/* A cleared reply; there must be room. */
struct pending *pending_take(struct pending_table *t);
void pending_release(struct pending_table *t, struct pending *p);

/* Enter a request for a part of p; returns its token. There must be room. */
uint64_t pending_request(struct pending_table *t, struct pending *p, uint32_t part);

/* What was given to pending_request() for a token. False if the token is not in the table. */
bool pending_part(const struct pending_table *t, uint64_t token, uint32_t *part);

/* The reply that a token belongs to. The token must be in the table. */
static inline struct pending *pending_of(const struct pending_table *t, uint64_t token)
{
    return t->requests[(uint32_t)token].pending;
}

/* The request of a token has been answered or refused: free its entry. NULL for a token that is not
 * (any more) in the table. */
struct pending *pending_answered(struct pending_table *t, uint64_t token, uint32_t *part);

#endif
