/* What a copy must know besides the replies to its reads and writes, before it may end with status 0: that the source had all
 * keys, and that the target has kept them. Without that knowledge, these functions call copy_doubt(). */
#ifndef CLOCKWISE_TOOLS_MOVE_COPY_EVIDENCE_H
#define CLOCKWISE_TOOLS_MOVE_COPY_EVIDENCE_H

#include "tools/move/copy/copy.h"
#include "tools/move/format/source_position.h"

/* Waits until a scan of c->source can find every write that was acknowledged before now. */
void evidence_await_source(struct copy *c);

/* From the reply to CW.REVISION. */
uint16_t evidence_count_shards(const struct reply *reply);

/* Reads the eras of a linearizable database. False if the copy is in doubt or stopped. */
bool evidence_read_eras(struct copy *c, struct server *s, struct position_eras *eras);

/* Stops the copy if the database has been recovered, salvaged or restored since it had these eras. Otherwise it updates them. */
void evidence_require_eras(struct copy *c, struct server *s, struct position_eras *eras);

/* The state of c->target before a copy: of its selected database in Clockwise, and of the whole server in Redis. */
struct evidence {
    struct position_eras eras;
    int64_t evicted; /* -1: the server does not say */
};

struct evidence evidence_before(struct copy *c);

/* Returns false if a Redis does not say whether it has evicted keys. The caller must then look for each key. */
bool evidence_after(struct copy *c, struct evidence *before);

#endif
