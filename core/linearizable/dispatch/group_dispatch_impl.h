/* For the files of this folder only. */
#ifndef CLOCKWISE_CORE_DISPATCH_GROUP_DISPATCH_IMPL_H
#define CLOCKWISE_CORE_DISPATCH_GROUP_DISPATCH_IMPL_H

#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/linearizable/follower/group_read.h"
#include "core/linearizable/shard/shard_impl.h"

/* Handle the messages that this worker has sent to itself. */
void group_dispatch_receive_local(struct group_set *s);

#endif
