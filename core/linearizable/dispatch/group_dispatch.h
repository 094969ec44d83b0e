/* A group set with all layers: backups, shards and reads from followers. This folder passes each of the host's events to the
 * layers that it concerns. The host calls group/group_set.h, shard/shard_client.h and follower/group_reader.h for the rest. */
#ifndef CLOCKWISE_CORE_DISPATCH_GROUP_DISPATCH_H
#define CLOCKWISE_CORE_DISPATCH_GROUP_DISPATCH_H

#include "core/linearizable/group/group_set.h"
#include "core/linearizable/shard/shard_client.h"
#include "core/waits.h"

/* The arguments are copied. now_ms is monotonic. 0 or -ERR_NOMEM. */
int group_dispatch_open(struct group_set **out, const struct group_set_options *options,
                        const struct group_set_host *host, uint64_t now_ms);

/* Free the set. It calls no callback, except to cancel scripts. The host closes the disks itself. */
void group_dispatch_close(struct group_set *s);

/* Do what is due. Returns the monotonic time at which to call it again at the latest, which is not
 * after now_ms if work is left. With nothing to do it costs a few instructions. */
uint64_t group_dispatch_turn(struct group_set *s);
bool group_dispatch_is_due(const struct group_set *s);

/* End a wait; the set keeps no timeout for it. The outcome follows within about twice the timeout of a
 * request. It is the command's reply if the leader has served the waiter first. */
void group_dispatch_cancel(struct group_set *s, struct group_id id, uint64_t waiter);

/* The number of requests without a reply. A waiter does not count. */
uint32_t group_dispatch_pending(const struct group_set *s);

/* Add the requests that wait at this worker, by database. It visits each. Blocked clients do not count. */
void group_dispatch_count_waits(const struct group_set *s, struct waits waits[LIMIT_DATABASES]);

/* Handle what another worker's `send` was given. -ERR_FORMAT: it is garbage; drop the link. */
int group_dispatch_receive(struct group_set *s, uint16_t member, uint16_t worker,
                           struct slice message);

/* The link to a worker has failed, or the worker has ended. A false notice is harmless. */
void group_dispatch_link_down(struct group_set *s, uint16_t member, uint16_t worker);

/* A disk has news, or has finished what a callback waited for. */
void group_dispatch_wake(struct group_set *s, struct group_id group);

/* A host.fetch has ended. */
void group_dispatch_fetched(struct group_set *s, uint64_t token);

/* Any group; one that another worker owns, or that is not announced, is GROUP_ABSENT. */
void group_dispatch_status(struct group_set *s, struct group_id group, struct group_status *out);

#endif
