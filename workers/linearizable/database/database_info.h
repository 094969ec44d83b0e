/* The settings and the size of a linearizable database, for CONFIG GET and INFO. Used by workers.
 *
 * The leader is asked first, because this node's replica lags or does not exist. If no leader answers, that replica's
 * last status is shown, so both commands work during an outage. Shards are asked one by one, without locks. */
#ifndef CLOCKWISE_WORKERS_DATABASE_DATABASE_INFO_H
#define CLOCKWISE_WORKERS_DATABASE_DATABASE_INFO_H

#include "workers/client/call.h"

/* Ask the leader of shard 0, if `asks`. After CALL_AGAIN, the command must return that and call this again. */
enum call_result database_info_fetch(struct call *call, uint32_t database, bool asks);

/* The same for each shard of the connection's database that `asks` selects. conn->steps.status is the first failure. */
typedef bool database_info_filter(const struct call *call, struct group_id group);
enum call_result database_info_fetch_shards(struct call *call, database_info_filter *asks);

/* The same, but it stops waiting for a busy leader after a moment. NULL selects no shard. */
enum call_result database_info_poll(struct call *call, database_info_filter *asks);

/* The sum of what the leaders have answered to this connection, and of this node's replicas of the other shards. `conn`
 * and `local` may be NULL. */
struct database_info database_info_get(const struct engine *e, const struct conn *conn,
                                       const struct worker_info *local, uint32_t database);

/* Read a reply to CW.DATABASE INFO. */
bool database_info_parse(struct slice rest, struct database_info *info);

/* This node's replica of a group. */
struct group_status database_info_replica(const struct engine *e, const struct worker_info *local,
                                          struct group_id group);

#endif
