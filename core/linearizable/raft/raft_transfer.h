/* A leader proposes nothing during a transfer. With these, its host can log a last entry before the transfer begins. */
#ifndef CLOCKWISE_CORE_RAFT_RAFT_TRANSFER_H
#define CLOCKWISE_CORE_RAFT_RAFT_TRANSFER_H

#include "core/linearizable/raft/raft.h"

/* Does the replica lead, and would the next raft_flush() begin a transfer? */
bool raft_transfer_is_due(const struct raft *r);

/* The leader's transfer, which has been due, begins at this time instead. A later call replaces the time. */
void raft_transfer_postpone(struct raft *r, uint64_t until_ms);

#endif
