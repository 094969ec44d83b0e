/* A worker as a Redis Sentinel: it follows the master of each name, and tells its own subscribers of changes. Every
 * worker does that by itself, so a subscriber hears of a change once. See docs/internals/sentinel.md.
 *
 * A worker sends probes only while it has such a subscriber, and for a while after a client has asked. */
#ifndef CLOCKWISE_WORKERS_SENTINEL_H
#define CLOCKWISE_WORKERS_SENTINEL_H

#include "core/sentinel/sentinel_replicas.h"
#include "ipc/loop.h"
#include "workers/acl/acl.h"
#include "workers/client/engine.h"

struct clients;
struct conn;

/* The master of one database. All zero while it is not followed. */
struct sentinel_master {
    struct sentinel_choice choice;
    uint64_t epoch;          /* the term of the last leader heard of */
    uint64_t unconfirmed_us; /* since when the choice is pending or presumed, or 0 */

    /* What subscribers know. */
    char address[LIMIT_HOST];
    uint16_t port; /* 0: there has been no master yet */
    bool down;
    uint16_t demoted_port; /* at which clients find this node once it is a replica */
    struct sentinel_replicas replicas;
};

struct sentinel {
    struct sentinel_master masters[LIMIT_DATABASES];
    struct loop_timer timer; /* armed while the masters are followed */
    uint64_t asked_us;       /* when a client last asked for a master */
    uint32_t listeners;      /* connections that have subscribed to events */
};

/* Takes `pubsub` over, also on error; NULL is an error. -ERR_NOMEM. */
int sentinel_open(struct clients *c, struct pubsub *pubsub);
void sentinel_close(struct clients *c);

/* Make this the password of sentinel_port, as acl_require() does. -ERR_NOMEM. */
int sentinel_set_password(struct clients *c, const char *password);

/* Choose the master of a name now, and publish a change. choice.master is an index into the present view. */
const struct sentinel_master *sentinel_locate(struct conn *conn, const struct sentinel_name *name);

/* The database whose leader a name follows. */
uint32_t sentinel_database_of(const struct engine *e, const struct sentinel_name *name);

/* sentinel_replicas_promote() for a master that has just been located. */
int sentinel_promote(struct clients *c, uint32_t database);

/* The master that replica_port reports: that of mymaster. It never waits, so it may be a guess. NULL without a ring. */
const struct member *sentinel_reported_master(const struct clients *c);

/* Can this member of the view take clients? */
bool sentinel_is_up(const struct engine *e, uint16_t member);

/* The connection has subscribed to this channel or pattern; the connection is about to be freed. */
void sentinel_subscribed(struct conn *conn, enum pubsub_kind kind, struct slice name);
void sentinel_forget(struct conn *conn);

/* Has the connection subscribed only to Sentinel's events? This worker makes those, so no link or leader can lose them. */
bool sentinel_is_only_source(const struct conn *conn);

/* For a stopping worker: have its subscribers heard who succeeds this node? */
bool sentinel_is_settled(struct clients *c);

#endif
