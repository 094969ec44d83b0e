/* Replicates the catalog between workers. Pure.
 *
 * Worker 0 of each node is its *hub*. A hub's peers are the other workers of its node and all other hubs, and only a hub has
 * a disk. Any other worker has its hub as its only peer. Each replica sends its log to each peer, one batch at a time, and
 * what a peer merges enters that peer's log. So a change takes every path that works. Idle replicas send nothing.
 *
 * A *sync* is a barrier. When it ends, each responsive replica in its scope has the changes that this replica had at its
 * start, also on disk. This replica then has the changes that those had. Syncs share *rounds*, one at a time for each scope.
 *
 *   message   a header (CATALOG_HEADER_FIELDS in catalog_sync.c), then a batch (catalog.h) or nothing
 *
 * Messages may be lost, repeated and reordered. */
#ifndef CLOCKWISE_CORE_CATALOG_CATALOG_SYNC_H
#define CLOCKWISE_CORE_CATALOG_CATALOG_SYNC_H

#include "core/catalog/catalog.h"

#define CATALOG_NEVER UINT64_MAX

enum catalog_scope { CATALOG_NODE, CATALOG_CLUSTER, CATALOG_SCOPES };

struct catalog_sync;

struct catalog_sync_conf {
    void *context;

    /* -ERR_UNAVAILABLE: the peer is down, and no sync waits for it. After any error, the message counts as lost. */
    int (*send)(void *context, uint32_t peer, struct slice message);

    bool is_hub;
    uint32_t peers, local_peers; /* the numbers below `local_peers` are workers of this node */
    uint64_t seed;               /* differs with each start */
    size_t batch_bytes;
    uint32_t probe_ms;   /* between two messages to a peer that owes an answer */
    uint32_t silence_ms; /* a hub stops waiting for a peer that has sent nothing for so long */
    uint32_t timeout_ms; /* the same for its disk, and for a worker that waits for its hub */
};

/* The catalog is borrowed. NULL without memory. */
struct catalog_sync *catalog_sync_new(struct catalog *catalog,
                                      const struct catalog_sync_conf *conf);
void catalog_sync_free(struct catalog_sync *s);

/* No peer exists at first. */
void catalog_sync_set_peer(struct catalog_sync *s, uint32_t peer, bool exists);

/* The message may be garbage. 0, -ERR_FORMAT or -ERR_NOMEM. */
int catalog_sync_receive(struct catalog_sync *s, uint32_t peer, struct slice message,
                         uint64_t now_ms);

/* A hub's disk has all that the catalog had when its head was `head`; or a write has failed. */
void catalog_sync_saved(struct catalog_sync *s, uint64_t head);
void catalog_sync_save_failed(struct catalog_sync *s);

/* While this is set, the replica has changes that are not in force yet. It then does not do its part of any sync. */
void catalog_sync_hold(struct catalog_sync *s, bool held);

/* Start a sync. It has ended once catalog_sync_progress() reaches the round that this returns. */
uint64_t catalog_sync_start(struct catalog_sync *s, enum catalog_scope scope);

struct catalog_progress {
    uint64_t round; /* the last one that has ended */
    bool durable;   /* at least one disk has confirmed it */
};

struct catalog_progress catalog_sync_progress(const struct catalog_sync *s,
                                              enum catalog_scope scope);

/* Has this peer done its part of that round with the cluster, or of a later one? */
bool catalog_sync_has_answered(const struct catalog_sync *s, uint32_t peer, uint64_t round);

/* End and start rounds, and send what is due. Call it after any call above, after a change of the catalog, and at the
 * monotonic time that it returns, which may be CATALOG_NEVER. */
uint64_t catalog_sync_turn(struct catalog_sync *s, uint64_t now_ms);

#endif
