/* The vote that a replica gave up only because its directory is a copy. If an operator forgot --moved at the first start
 * and gives it later, the replica takes that vote back. This is safe while the replica has stored nothing under its new
 * voter id: to the group, the old voter was down and the new one has failed.
 *
 * former-vote in the replica's directory, little-endian: voter(8) voted_for(8) checksum(8). The checksum also covers the
 * new voter id with its vote and its last index, so the file is void once any of them has changed. All functions block. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_FORMER_VOTE_H
#define CLOCKWISE_STORE_GROUP_DISK_FORMER_VOTE_H

#include "store/group/disk_record.h"

/* Call this before `renewed` is stored. A failure only costs the way back, and is not reported. */
void disk_former_vote_save(const char *dir, const struct raft_vote *former,
                           const struct disk_state *renewed);

/* Put the former vote back into `state`. Returns false, and changes nothing, if there is no valid one. */
bool disk_former_vote_restore(const char *dir, struct disk_state *state);

#endif
