/* Decides whether a worker's notice of lost data becomes a record (store/fs/data_loss.h). It does if the ring has only one copy of each
 * key, or if anti-entropy finds no intact replica for a vnode. Otherwise the notice is deleted once all vnodes are in sync.
 * A background thread does all work on the disk. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_NODE_DATA_LOSS_HOST_H
#define CLOCKWISE_GOSSIPD_NODE_DATA_LOSS_HOST_H

#include "gossipd/node/gossipd.h"

/* Read the files, which blocks. It then runs on a timer of its own. */
void data_loss_host_start(struct gossipd *g);
void data_loss_host_close(struct gossipd *g);

/* Has this node lost data that no replica repairs, and that no operator has accepted? */
bool data_loss_host_has_loss(struct gossipd *g);

/* Forget the loss. Returns -ERR_AGAIN until that is on disk. */
int data_loss_host_accept(struct gossipd *g);

#endif
