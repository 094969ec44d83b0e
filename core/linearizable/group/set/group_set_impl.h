/* A whole group set with all its actors, for the folders above it. Not for the host. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_SET_IMPL_H
#define CLOCKWISE_CORE_GROUP_GROUP_SET_IMPL_H

#include "core/linearizable/group/forwarder/group_forwarder.h"
#include "core/linearizable/group/leader/group_batch.h"
#include "core/linearizable/group/replica/group_replica.h"

/* The groups' own share of the functions with these names in ../../dispatch/group_dispatch.h. */
int group_set_open(struct group_set **out, const struct group_set_options *options,
                   const struct group_set_host *host, const struct group_hooks *hooks,
                   uint64_t now_ms);
void group_set_close(struct group_set *s);
void group_set_link_down(struct group_set *s, struct group_peer peer);

/* group_receive.c. Handle a message of this founding about a known group. -ERR_FORMAT if it is garbage, or for an upper folder. */
int group_receive_message(struct group_set *s, struct group_peer from, const struct group_msg *m);

/* group_set.c. The running replica of the group with this number, with its clock set, or NULL. */
struct group_replica *group_set_running(struct group_set *s, uint32_t number);

#endif
