/* Which slots a worker port covers in KEYS, SCAN, RANDOMKEY, DBSIZE and FLUSHDB of database 0. Used by workers.
 *
 * A cluster client sends these to the masters of its slot map, and joins the replies. The map may be old, and no reply makes
 * every library fetch a new one. So a worker covers each range that the client's map may give to it, and two workers may
 * list the same key. A sum cannot absorb that, so DBSIZE fails instead. See docs/internals/membership.md.
 *
 * A range is a partition of the available database 0, or a shard of a linearizable one.
 *
 * The slot map says nothing about where the other databases are, and they do not count their keys by slot. So the master of one range
 * answers KEYS, SCAN and DBSIZE for all their keys, and the other masters for none. */
#ifndef CLOCKWISE_WORKERS_CLIENT_LISTING_H
#define CLOCKWISE_WORKERS_CLIENT_LISTING_H

#include "core/ring/ring.h"

/* Libraries answer MOVED by asking one other node, which would hide the gap. After CLUSTERDOWN they start again. */
#define LISTING_OLD_MAP                                                                            \
    "CLUSTERDOWN slots have moved away from this worker: fetch the slot map, and count again"

/* The range that stands for all databases but 0. It has slot 0. */
constexpr uint32_t LISTING_OTHER_DATABASES = 0;

struct clients;
struct conn;

/* All zero at first. */
struct listing {
    bool following;  /* it keeps a history from the first cluster client or outage on */
    uint32_t ranges; /* at the last update */
    uint64_t losses; /* how often a range has moved away */
    bool is_master[LIMIT_PARTITIONS];
    /* The last time at which a map may have given the range to this worker. 0: never; UINT64_MAX: still. */
    uint64_t until_us[LIMIT_PARTITIONS];
};

struct listing_client {
    uint64_t losses; /* those that the client knows of */
    bool misrouted;  /* since then, it has sent a key of another master */
};

/* Follow the slot map. Call it periodically, after each new ring view, and before a listing. */
void listing_update(struct clients *c);

/* Call it before `next` replaces the ring view. */
void listing_prepare_view(struct clients *c, const struct ring_view *next);

/* The connection is fetching the slot map, or is a new one to the worker port. */
void listing_note_map(struct conn *conn);

/* The connection has sent a key of this shard of database 0 to the worker port. */
void listing_note_shard(struct conn *conn, uint32_t shard);

/* May the slot map of this client give the range to this worker? False on other ports than the worker port. */
bool listing_covers(const struct conn *conn, uint32_t range);

/* Is this worker the range's master? Has it been since the client connected? */
bool listing_is_master(const struct conn *conn, uint32_t range);
bool listing_was_master(const struct conn *conn, uint32_t range);

/* Call it after counting this worker's keys. False, once for each change: reply LISTING_OLD_MAP instead. */
bool listing_confirm_count(struct conn *conn);

#endif
