/* One worker's share of a batch of reads (read_batch.h). The worker coordinates each read as it would for its own client,
 * and returns the objects in one message. It leaves out what fails or does not fit. Used by workers; one thread. */
#ifndef CLOCKWISE_WORKERS_READ_SHARE_H
#define CLOCKWISE_WORKERS_READ_SHARE_H

#include "core/available/coord/coord.h"

/* The objects of a share may have so many bytes on average. For larger ones, copying outweighs what a batch saves. */
#define READ_SHARE_OBJECT_BYTES 2048

struct clients;

/* Serve a share for a worker of this node, which may be this one. The answer may leave before the call returns. */
void read_share_serve(struct clients *c, uint16_t worker, const struct msg_GET_BATCH *m);

/* The engine's answer to a token that is not in the pending table. It is ignored unless it is a share's. */
void read_share_answer(struct clients *c, uint64_t token, const struct coord_reply *answer);

void read_share_close(struct clients *c);

#endif
