/* Pipelined commands on one mergeable key share their quorums. Used by workers; one thread.
 *
 * The requests that wait for a key (key_order.h) go to its coordinator as one PUT_UPDATE with a DATA_REQUEST_BATCH. Each command
 * has passed its checks by then, and keeps its own pending reply. So ACLs, MONITOR and statistics need no second path.
 *
 * A batch begins with an update and ends with a write. Reads before and after it run concurrently, as usual. The requests
 * stay in their queue until they have a reply, because the coordinator may execute only the first few. If it refuses a batch
 * without effect, each half is tried separately, until the request that caused the refusal runs alone. */
#ifndef CLOCKWISE_WORKERS_UPDATE_BATCH_H
#define CLOCKWISE_WORKERS_UPDATE_BATCH_H

#include "workers/available/order/key_order.h"

/* Each batch rewrites the pages of its members, so the members of a long one share many. */
#define UPDATE_BATCH_REQUESTS LIMIT_PIPELINE
#define UPDATE_BATCH_BYTES    ((size_t)512 << 10)

/* The running command as a data request, if it may follow the key's last waiting request in a batch. Otherwise empty.
 * It is valid until the next call of a function in this header. */
struct slice update_batch_encode(const struct call *call, const struct key_use *use,
                                 const struct pending *p);

/* Send the first requests that wait for a key. They may be answered before the call returns.
 * -ERR_NOTFOUND: the first must run alone. -ERR_BUSY: the engine has no room. */
int update_batch_send(struct clients *c, struct key_use *use);

/* Take the engine's answer to a token that is not in the pending table. False if it is not a batch's. */
bool update_batch_answer(struct clients *c, uint64_t token, const struct coord_reply *answer);

#endif
