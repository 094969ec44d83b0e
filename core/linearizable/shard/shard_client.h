/* Requests to a database that may have shards. The rules of group/group_set.h hold. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_CLIENT_H
#define CLOCKWISE_CORE_SHARD_SHARD_CLIENT_H

#include "core/linearizable/group/group_set.h"

/* Like group_set_submit(), for a request that names only its database. If that has shards, the set sends the request to the shard of its
 * keys, or coordinates it across shards (docs/internals/shards.md). The replies to a connection's requests for different
 * shards come in any order. A request across shards gets -ERR_AGAIN until the connection has no other, and the
 * connection's next ones get it meanwhile. Before a connection uses group_set_submit() or another database, the host
 * waits for its replies. */
int group_set_route(struct group_set *s, uint32_t database, struct group_pipeline *pipeline,
                    uint64_t token, uint32_t flags, struct slice request);

/* The same if the host knows that all keys of the request are in this shard, and that it is no script. */
int group_set_route_to(struct group_set *s, struct group_id id, struct group_pipeline *pipeline,
                       uint64_t token, uint32_t flags, struct slice request);

/* Is there room for another long request across shards? The set copies each request, also while that waits for memory. So
 * the host should leave long ones in their connections until this is true, which it can become with any reply. */
bool group_set_may_cross(const struct group_set *s, uint32_t database);

/* Have shards returned requests that still wait in this worker, for example for a lock? */
bool group_set_has_deferred(const struct group_set *s);

/* Whether pipelines keep their order across the shards after a split. */
enum shard_order {
    SHARD_ORDER_OFF,
    SHARD_ORDER_ON,
    SHARD_ORDER_UNCHANGED /* as the running split will leave it, or else as it is */
};

/* Split a database into 2^bits shards, or cancel its split if it has that many. The leader of shard 0 does the work, and
 * goes on without this worker. The outcome is that of a write, and comes when the split has ended. Its reply is OK or an
 * error. Repeating it also restores the settings of shards that a forced recovery has emptied.
 * -ERR_NOMEM. */
int group_set_shard(struct group_set *s, uint32_t database, uint8_t bits, enum shard_order order,
                    uint64_t token);

/* Lock all shards of a database, and end the backup with this id in each at that moment (group_backup.c). The outcome is
 * that of a read, and its reply is OK or an error. -ERR_NOMEM. */
int group_set_cut(struct group_set *s, uint32_t database, uint64_t backup, uint64_t token);

#endif
