/* Reads a group's replica that no process has open, and changes no file. For tools. All functions block.
 *
 * A replica does not store its commit index. So this applies every complete batch of the log, as a forced recovery would.
 * The rows that the node had not flushed are kept in memory. */
#ifndef CLOCKWISE_STORE_OFFLINE_OFFLINE_REPLICA_H
#define CLOCKWISE_STORE_OFFLINE_OFFLINE_REPLICA_H

#include "core/linearizable/data/data_keyspace.h"
#include "core/linearizable/group/group_place.h"

struct offline_replica;

/* -ERR_NOTFOUND  there is no replica, or it has not received all of its first rows or of a snapshot
 * -ERR_BUSY      a process has it open
 * -ERR_CORRUPT, -ERR_VERSION, and errors of the system */
int offline_replica_open(const char *data_dir, struct group_id group, struct offline_replica **out);

/* The same, but of a damaged replica it opens the whole keys. They are copied into the folder `scratch` until it is closed. */
int offline_replica_salvage(const char *data_dir, struct group_id group, const char *scratch,
                            struct offline_replica **out, bool *damaged);

/* NULL is fine. */
void offline_replica_close(struct offline_replica *r);

/* The rows. Writes to them stay in memory, and the clock stands at the last write. */
struct data_keyspace offline_replica_keyspace(struct offline_replica *r);

#endif
