/* Reads from replicas, inside a group set. For this folder and ../dispatch/.
 *
 *   group_reader.c ══ READ ══► group_read.c: queue ──► group_read_execute.c: the applied rows
 *        │ declined                  │
 *        ▼                           ▼
 *   the leader ◄── ping ── group_fresh.c: how old the rows are at most */
#ifndef CLOCKWISE_CORE_FOLLOWER_GROUP_READ_H
#define CLOCKWISE_CORE_FOLLOWER_GROUP_READ_H

#include "core/linearizable/group/set/group_set_impl.h"
#include "core/waits.h"

/* The `outcome` of READ_ANSWER. It concerns the requests after those that have replies. The numbers are on the wire. */
enum group_read_outcome {
    GROUP_READ_SERVED, /* send them again */
    GROUP_READ_LEADER, /* the next one, or the position, needs the leader */
    GROUP_READ_UNFIT,  /* this replica serves no read now, but another one may */
    GROUP_READ_OFF,    /* the database has no max-staleness */
    GROUP_READ_OUTCOMES
};

/* A replica holds a READ for at most this long. Its sender waits twice as long. */
static inline uint32_t group_read_wait_ms(const struct group_set *s)
{
    return s->options.election_ms / 2;
}

/* A leader's answer to a ping. Every write that was acknowledged before the ping was sent is committed up to `commit`. */
struct group_confirmation {
    struct group_position commit;
    uint64_t time_ms; /* the database's */
};

/* group_fresh.c: what a replica knows of its staleness. All zero at first. */
struct group_fresh {
    /* The latest confirmation that it has applied, and the oldest and the newest that it has yet to apply. */
    struct group_proof {
        struct group_position commit; /* zero: there is none */
        uint64_t requested_ms;
    } applied, waiting[2];
    bool requesting;
    uint64_t requested_ms;  /* of the last ping */
    int64_t time_offset_ms; /* the leader's time is at least the monotonic time plus this */
    bool has_time;
};

/* Ping the leader if that is due. Returns when to call it again. `bound_ms` is 0 if the database has none. */
uint64_t group_fresh_turn(struct group_replica *r, struct group_fresh *f, uint64_t bound_ms);
/* `c` is NULL if the ping has failed. */
void group_fresh_on_ping(const struct group_set *s, struct group_fresh *f, uint64_t requested_ms,
                         const struct group_confirmation *c);
/* Do rows at this position hold every write that was acknowledged more than bound_ms before now_ms? */
bool group_fresh_holds(struct group_fresh *f, struct group_position at, uint64_t bound_ms,
                       uint64_t now_ms);
/* Rows at this position hold every write that was acknowledged before the result. 0: no such time is known. */
uint64_t group_fresh_complete_ms(struct group_fresh *f, struct group_position at);

/* group_uses.c: the keys that a replica has read, until it tells its leader. All zero at first. */
struct group_uses {
    struct data_uses *keys; /* NULL if there are none; the owner frees it at the end */
    uint64_t period_end_ms;
    uint32_t reports; /* in this period */
};

/* Send them if that is due. Otherwise they are due at period_end_ms. */
void group_uses_report(struct group_replica *r, struct group_uses *uses);

/* group_read_execute.c: read-only commands on a replica's applied rows. */

/* The keys that prepared transactions across shards have locked. A bit stands for all keys with such ids. */
#define GROUP_LOCKED_BITS 8192

struct group_locked {
    struct group_position as_of;
    bool some, all;
    uint8_t keys[GROUP_LOCKED_BITS / 8];
};

/* The reads of one turn. Nothing may be applied between its beginning and its end. */
struct group_execution {
    struct group_replica *replica;
    struct data_state state;
    uint64_t time_ms;      /* the caller sets this */
    uint32_t ahead;        /* likewise: pages to read ahead after a miss */
    uint64_t work;         /* of all reads so far */
    struct resp_out reply; /* of the last read */

    /* Private. */
    struct group_locked *locked;
    struct group_rows rows; /* what a read would change */
    struct data_keyspace keyspace;
    struct data_leader leader;
    struct buf effects, changes;
    uint64_t work_limit;
    uint32_t misses;
    size_t state_len;
    uint8_t state_row[DATA_STATE_MAX];
};

/* Read the state row. *locked is a cache that the caller keeps. 0, -ERR_NOTFOUND or another error. In any case the caller
 * calls group_execution_end(). */
int group_execution_begin(struct group_execution *x, struct group_replica *r,
                          struct group_locked *locked, struct group_uses *uses);
/* 0 with x->reply; -ERR_COLD, and the host has noted the pages; -ERR_CORRUPT; or another error if it needs the leader. */
int group_execution_run(struct group_execution *x, struct group_position at, struct slice request);
void group_execution_end(struct group_execution *x);

/* group_reader.c: the leader has answered the ping for a token. `c` is NULL if it has failed. */
void group_readers_on_ping(struct group_set *s, uint64_t serial,
                           const struct group_confirmation *c);

/* The `followers` of a set. All zero at first. */
struct group_followers {
    struct group_readers *readers; /* NULL until a connection reads from replicas */
    size_t read_bytes;             /* of the READs that wait at its replicas */
    /* By group: the replica's bound_ms is as of this entry, and is looked up again after this time. */
    struct group_bound_check {
        uint64_t index, due_ms;
    } checks[GROUP_NUMBERS];
};

static inline struct group_bound_check *group_read_bound_check(const struct group_replica *r)
{
    return &r->set->followers->checks[r->group.number];
}

/* group_read.c: a replica serves reads. */
/* The tokens of its pings in a control session. The rest of one is the time of sending, or a lane's serial. */
#define GROUP_PING_FRESH ((uint64_t)1 << 62)
#define GROUP_PING_CHECK ((uint64_t)1 << 61)
#define GROUP_PING_REST  (GROUP_PING_CHECK - 1)
/* Look up the database's max-staleness, if the rows have changed. Call it once its check is due. */
void group_read_watch_bound(struct group_replica *r);
/* These need r->reads. The first comes after the entries of a turn are applied. */
void group_read_turn(struct group_replica *r);
uint64_t group_read_due_ms(const struct group_replica *r);
void group_read_count_waits(const struct group_replica *r, struct waits *waits);
/* For group_status.complete_ms. */
uint64_t group_read_complete_ms(struct group_replica *r);
/* The replica stops running. `notify`: decline the reads that wait. */
void group_read_close(struct group_replica *r, bool notify);
/* 0 or -ERR_FORMAT. */
int group_read_on_read(struct group_replica *r, struct group_peer from,
                       const struct group_msg_READ *m);
void group_read_on_fetched(struct group_replica *r, uint32_t number);
/* The outcome of a control session's request with one of the tokens above. */
void group_read_on_ping(struct group_set *s, struct group_id group, uint64_t token, int status,
                        struct slice reply);

/* group_uses.c. 0 or -ERR_FORMAT. */
int group_uses_on_used(struct group_replica *r, const struct group_msg_USED *m);

/* group_reader.c: the connections' side of that. All but the last need s->followers->readers. */
uint64_t group_readers_turn(struct group_set *s);
uint32_t group_readers_pending(const struct group_set *s);
void group_readers_link_down(struct group_set *s, struct group_peer peer);
void group_readers_close(struct group_set *s);
/* 0 or -ERR_FORMAT. */
int group_readers_on_answer(struct group_set *s, const struct group_msg_READ_ANSWER *m);

#endif
