/* Lets a node that has nothing to lose start as a new node. Runs in the supervisor before the node ID is
 * read; blocks. Nodes that hold data are left to gossipd (core/member/member_split.h). */
#ifndef CLOCKWISE_SUPERVISOR_STANDALONE_H
#define CLOCKWISE_SUPERVISOR_STANDALONE_H

#include "conf/conf.h"

/* If the seeds name another node and the data directory holds no data:
 *   - a node that has only ever run alone moves its ID, ring and empty store to DATA_DIR/standalone;
 *   - a node outside any ring whose name has changed drops its ID, because it may be a clone.
 * A node that has never had a key or a peer also starts anew if its db0_mode or databases have changed. It keeps its
 * catalog.
 * Returns 0, also if there is nothing to do, or a file system error with a reason in `error`. */
int standalone_reset(const struct conf *c, char *error, size_t error_size);

/* If the directory is a copy of a node that has never had a peer, and the seeds name no other node, give it a new node ID
 * and an unrelated ring. The workers then start a new era in each group (docs/internals/storage.md). Returns the same. */
int standalone_adopt_copy(const struct conf *c, char *error, size_t error_size);

enum standalone_peers {
    STANDALONE_ALONE,   /* its ring has never had another member, and its seeds name none */
    STANDALONE_JOINING, /* it is in no ring with others yet, and its seeds name another node */
    STANDALONE_MEMBER   /* of a ring with others, or the saved ring cannot be read */
};

enum standalone_peers standalone_peers(const struct conf *c);

/* If the node has peers, give each port that is still 0 the number under which they know it. */
void standalone_restore_ports(struct conf *c);

/* If the node has left its ring and handed off all its data, move its files to DATA_DIR/former. A force-removed node is
 * not reset, because it may have the last copy of a write. Returns the same. */
int standalone_reset_left(const char *data_dir, char *error, size_t error_size);

/* -ERR_CORRUPT if the node runs alone and has lost a part of its catalog. It might then accept an old password, or none. */
int standalone_check_catalog(const struct conf *c, char *error, size_t error_size);

/* -ERR_VERSION if protocol_max is below the version that the data directory has reached. A node that standalone_reset() may
 * reset passes, and gossipd checks it afterwards. */
int standalone_check_protocol(const struct conf *c, char *error, size_t error_size);

#endif
