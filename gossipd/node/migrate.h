/* Raises a data directory whose protocol is below PROTOCOL_OLDEST. The supervisor runs this as a process of its own,
 * before it writes to the directory:
 *
 *   clockwise-gossipd --migrate CONFIGURATION GOSSIP_SOCKET_FD
 *
 * No data is rewritten, because this build reads every old format. The steps are:
 *
 *   1. Probe the saved members and the seeds. If one runs below PROTOCOL_OLDEST, exit with CONF_EXIT.
 *   2. Write the guards against old builds (store/fs/protocol_file.h).
 *   3. Write DATA_DIR/protocol. That is the commit point: after an earlier crash, the next start repeats all steps.
 *
 * The saved ring keeps its old versions until gossipd has read it through migrate_saved_member(). */
#ifndef CLOCKWISE_GOSSIPD_NODE_MIGRATE_H
#define CLOCKWISE_GOSSIPD_NODE_MIGRATE_H

#include "core/proto/gossip.h"

/* Returns the exit status, after logging the reason if it is not 0. Blocks. */
int migrate_main(const char *config_path, int udp_fd);

/* A member of the saved ring can only return with PROTOCOL_OLDEST or a later version. */
void migrate_saved_member(struct gossip_NEWS *member);

#endif
