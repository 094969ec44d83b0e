/* What a group's requests wait for (core/waits.h). These functions add to *waits, and change nothing else. Not for the host. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_WAITS_H
#define CLOCKWISE_CORE_GROUP_GROUP_WAITS_H

#include "core/linearizable/group/forwarder/group_forwarder.h"
#include "core/linearizable/group/leader/group_lead.h"
#include "core/waits.h"

void group_waits_count_leader(const struct group_replica *r, struct waits *waits);
void group_waits_count_forwarder(const struct group_set *s, const struct group_forwarder *f,
                                 struct waits *waits);

/* One request that waits for the forwarder's leader. Returns false if that is on this node, and so counts the request itself. */
bool group_waits_count_sent(const struct group_set *s, const struct group_forwarder *f,
                            struct waits *waits);

#endif
