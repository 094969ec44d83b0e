/* One connection's reads from replicas in its data centre, and its session guarantees. A reader remembers how far the
 * connection has seen each group's log, and no replica serves it from an earlier state. The rules of group_set.h hold.
 * docs/internals/follower-reads.md gives the reasons.
 *
 * The host keeps two rules. A connection has either requests of this header in flight or those of group_set.h, never both.
 * And the host calls group_reader_observe() for each of the connection's replies that a leader has made. */
#ifndef CLOCKWISE_CORE_FOLLOWER_GROUP_READER_H
#define CLOCKWISE_CORE_FOLLOWER_GROUP_READER_H

#include "core/linearizable/follower/group_token.h"
#include "core/linearizable/group/group_set.h"

struct group_reader;

/* For a connection that began at this time of group_set_clock(). The set must have a view. NULL without memory. */
struct group_reader *group_reader_open(struct group_set *s, uint64_t since_ms);

/* Its requests still get their outcomes. The set may have been closed already. `reader` may be NULL. */
void group_reader_close(struct group_reader *reader);

/* The connection has seen all that this group's leaders have answered to this worker so far. With `all_shards`, the same
 * holds for every shard of the database. A request that was sent before a split needs that, because any may have answered. */
void group_reader_observe(struct group_reader *reader, struct group_id group, bool all_shards);

/* Is a replica in this data centre worth asking? If not, the host sends the read to the leader itself. */
bool group_reader_has_replica(const struct group_reader *reader, struct group_id group);

/* The host has done so. This only reports the event. */
void group_reader_note_passed(const struct group_reader *reader, struct group_id group);

/* Send one read-only command of at most LIMIT_GROUP_READ bytes, whose keys are all in this shard. It must not block or be
 * tracked. The status of its outcome is GROUP_FROM_REPLICA if a replica has served it. Otherwise the reader passes it to the
 * leader. The errors are those of group_set_submit(). */
int group_reader_read(struct group_reader *reader, struct group_id group, uint64_t token,
                      struct slice request);

/* What the connection has seen of a database. It must have no request in flight. 0 or -ERR_NOMEM. */
int group_reader_token(struct group_reader *reader, uint32_t database, struct group_token *out);

/* Why this cluster or database cannot accept a session token, as an error reply. NULL if it may. If the token
 * names more shards than the set knows, the host first sends any request to shard 0, whose answer has the map. */
const char *group_reader_refusal(const struct group_reader *reader, uint32_t database,
                                 const struct group_token *seen);

/* Check a session token that has no refusal against the logs, and make later reads at least as new. The connection must have
 * no other request in flight until the outcome. That has the status GROUP_FROM_REPLICA with OK or an error as its reply, or
 * is -ERR_UNAVAILABLE. Errors: -ERR_BUSY, -ERR_NOMEM. */
int group_reader_after(struct group_reader *reader, const struct group_token *seen, uint64_t token);

#endif
