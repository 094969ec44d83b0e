/* Requests that wait for the disk, at the leader. For the files of this folder only.
 *
 * A request that needs a page that is not in memory is undone. It stays the oldest of its session while the
 * host fetches the page, and is then executed again. So a session's requests still take effect in order.
 *
 * Meanwhile the leader executes the session's later requests speculatively: it runs each and undoes it. That starts
 * their fetches too. If a speculation was a read that missed nothing, and its connection waits for no earlier
 * request, its reply is valid, and leaves in an EARLY message.
 *
 * Reads pass throttled writes in the same way. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_COLD_H
#define CLOCKWISE_CORE_GROUP_GROUP_COLD_H

#include "base/buf.h"
#include "core/linearizable/data/data_row.h"
#include "core/linearizable/group/group_place.h"

struct group_batch;
struct group_session;

/* Read-ahead for a request that misses again and again. It grows while the missed row keys rise. */
struct group_reach {
    uint32_t pages;
    uint32_t progress; /* the highest of its executions */
    struct data_row_key missed;
};

/* The execution in progress. */
struct group_cold {
    bool
        assumes_absent; /* a key that is not in memory is taken for absent, to find further misses */
    bool speculative;
    bool missed_too_often; /* the request should wait on a stack of its own (group_await.h) */
    uint16_t cursor_pages; /* the least read-ahead of a cursor that misses */
    uint16_t cost;         /* of the request's executions so far, in about milliseconds */
    uint32_t misses;       /* not 0: the result is void */
    uint32_t progress;     /* row accesses up to the first miss */
    uint64_t accesses_before;
    uint64_t seed, draws;      /* of a request's random bits */
    struct group_reach *reach; /* NULL: no read-ahead */
};

/* What the leader knows of a session's waiting requests. All zero at first. */
struct group_speculations {
    struct buf all; /* of struct group_speculation, from request `first` on */
    uint64_t attempt, first;
    uint32_t origin;  /* the offset of that request's item */
    uint32_t reading; /* misses that are being fetched */
    uint32_t ready;   /* requests to speculate on again */
    bool fetched;     /* a fetch has ended since group_cold_serve_reads() */
    struct group_reach reach;
};

/* The kinds of background steps. Each waits only for its own pages. */
enum group_job {
    GROUP_JOB_SHARD,
    GROUP_JOB_KEYS,
    GROUP_JOB_FIELDS,
    GROUP_JOB_EVICTION,
    GROUP_JOB_CHANGES,
    GROUP_JOB_GARBAGE,
    GROUP_JOB_LEASES,
    GROUP_JOB_READ_AHEAD, /* of eviction; from here on, they are no part of a sweep */
    GROUP_JOB_STATE,
    GROUP_JOBS
};

/* All zero at first. */
struct group_cold_job {
    uint8_t halvings;   /* of the size of a step */
    uint8_t fetches;    /* since a step has missed nothing */
    uint64_t resume_ms; /* no step starts earlier; the end of its fetch resets it */
    struct group_reach reach;
};

/* A leader keeps the random seeds of so many connections whose requests have missed. */
#define GROUP_COLD_SEEDS 128

/* The reads of struct data_keyspace. */
int group_cold_get(struct group_batch *b, struct slice key, struct slice *value);
int group_cold_get_original(void *batch, struct slice key, struct slice *value);
int group_cold_seek(struct group_batch *b, struct slice key, struct data_row *row);
int group_cold_next(struct group_batch *b, struct data_row *row);
int group_cold_limit_span(struct group_batch *b, struct slice from, struct data_row_key *end,
                          bool is_large);

/* Its random bits. A request that has missed gets the same ones again, so that it chooses the rows that were fetched. */
uint64_t group_cold_random_bits(void *batch);

/* Between two requests: read a row if that needs no disk. */
bool group_cold_peek(struct group_batch *b, struct slice key, struct slice *value);

enum group_cold_action {
    GROUP_COLD_EXECUTE,
    GROUP_COLD_WAIT,    /* its pages are on their way */
    GROUP_COLD_DEFER,   /* likewise, but it must leave its session (group_stall.h) */
    GROUP_COLD_ANSWERED /* in an EARLY message */
};

/* Before the session's oldest request is executed. */
enum group_cold_action group_cold_begin(struct group_batch *b, struct group_session *session,
                                        uint8_t flags);

/* Are the keys that a script names not in memory? It is then not started. */
bool group_cold_script_misses(struct group_batch *b, struct slice request);

/* Before a suspended request is resumed. False if it would now cost too much to repeat. */
bool group_cold_charge_slice(struct group_batch *b, uint64_t elapsed_ms);

/* After the execution. False: the request, whose item has this many bytes, was undone and is the oldest again. */
bool group_cold_end(struct group_batch *b, struct group_session *session, size_t item_bytes);

/* Around the reads for a page of a backup or split, whose cursor reads far ahead. If the second returns false, the request has
 * missed and runs again, so the copy must stay where it was. */
void group_cold_begin_copy(struct group_batch *b);
bool group_cold_end_copy(struct group_batch *b);

/* How many of the session's requests have neither been executed nor answered early. */
uint64_t group_cold_unanswered(const struct group_session *session);

/* Of the session's first items, which have been executed and undone. */
size_t group_cold_speculated_bytes(struct group_session *session);

/* Has the session's oldest request missed a page? If so, does a request of another connection wait only for that one? */
bool group_cold_has_missed(struct group_session *session);
bool group_cold_holds_up_others(const struct group_session *session);

/* Does the oldest request wait in the session for its pages? */
bool group_cold_waits(struct group_session *session);

/* Speculatively execute the requests behind the oldest, if that one waits. */
void group_cold_speculate(struct group_batch *b, struct group_session *session);

/* While writes are throttled: speculate on those of the session's reads that may be answered early. The first says whether that
 * has anything to look at. */
bool group_cold_may_have_reads(struct group_session *session);
void group_cold_serve_reads(struct group_batch *b, struct group_session *session);

/* Does only the end of a fetch, or another request, give the session something to do? */
bool group_cold_is_idle(struct group_session *session);

/* Around a background step. The first returns how many keys or rows the step may take. */
uint32_t group_cold_begin_step(struct group_batch *b, enum group_job job);
void group_cold_end_step(struct group_batch *b, enum group_job job);

/* A token of host.fetch has its group's number from this bit on, below the top bit. */
#define GROUP_FETCH_GROUP_SHIFT 51
/* No leader uses a token with both of these bits. Its low half is the number of a follower's read. */
#define GROUP_FETCH_READ ((uint64_t)1 << 63 | (uint64_t)1 << 50)

static inline struct group_id group_cold_group_of(uint64_t token)
{
    return group_id((uint32_t)((token & INT64_MAX) >> GROUP_FETCH_GROUP_SHIFT));
}

#endif
