/* What several replicas tell of one stretch of a partition, put together: each key once, in the order of
 * positions, and who has told it. Each list is complete up to where it ended, so that together they are as
 * far as the one that ended first. Used by workers; pure but for the memory that it keeps. */
#ifndef CLOCKWISE_WORKERS_KEY_MERGE_H
#define CLOCKWISE_WORKERS_KEY_MERGE_H

#include "base/buf.h"
#include "core/limits.h"
#include "core/ring/position.h"

/* Zeroed, it is ready for key_merge_begin(). */
struct key_merge {
    uint32_t heard;      /* bit i: the i-th replica has told its keys */
    uint32_t rows;       /* records that a replica has looked at, at most */
    bool ended;          /* nothing is left behind this stretch */
    struct position end; /* if not: go on from here */
    struct key_list {
        struct buf keys;
        struct slice first, rest; /* not taken yet; first.data is NULL if there is none */
    } list[LIMIT_REPLICAS];
};

/* Forget what was told; memory is kept for the next stretch. */
void key_merge_begin(struct key_merge *m);
void key_merge_free(struct key_merge *m);

/* The keys of this replica (packed.h; copied), and the position to go on from (16 bytes), empty if nothing is
 * left. Call it for all before the first is taken. -ERR_NOMEM. */
int key_merge_add(struct key_merge *m, uint32_t replica, struct slice keys, struct slice next);

/* Take the next key, which stays valid until key_merge_begin(); *who: bit i: the i-th replica has it. False
 * at the end of the stretch. */
bool key_merge_take(struct key_merge *m, struct slice *key, uint32_t *who);

#endif
