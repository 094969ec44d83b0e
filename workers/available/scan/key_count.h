/* The first stage of DBSIZE in the available database: which workers to ask for the key counts of their vnodes, and which counts to
 * believe. The key scan (key_walk.h) sends the requests, and scans the partitions that get no count. Used by workers; no I/O.
 *
 * A partition gets a count only if a read quorum of in-sync primaries has answered. Counts cannot be merged. If they differ, a write may
 * be in flight, so the primaries are asked once more. If they still differ, a small partition is scanned. A large one takes the median,
 * if a quorum has that count, or if writes continue and a quorum is within 1% of it. */
#ifndef CLOCKWISE_WORKERS_KEY_COUNT_H
#define CLOCKWISE_WORKERS_KEY_COUNT_H

#include "workers/client/engine.h"

struct key_count;

/* Do these primaries of a partition, a bit for each, make a read quorum for the keys of every prefix? */
bool key_count_is_quorum(const struct engine *e, uint32_t partition, uint32_t replicas);

/* NULL without memory. The caller frees it with free(). */
struct key_count *key_count_new(uint32_t partitions);

/* Call it before the first round, for each partition that is to be counted. */
void key_count_want(struct key_count *k, uint32_t partition);

/* The next worker to ask in this round, as member * LIMIT_WORKERS + worker. It stays the next one until key_count_note_asked(). */
bool key_count_next(struct key_count *k, const struct engine *e, uint32_t *target);
void key_count_note_asked(struct key_count *k, uint32_t target);

/* Take the answer to engine.count. */
void key_count_add(struct key_count *k, const struct engine *e, uint32_t target,
                   const struct coord_reply *answer);

/* Call it when all requests of a round have ended. Returns whether another round follows. */
bool key_count_end_round(struct key_count *k, const struct engine *e);

/* After the last round. False: the partition must be scanned. */
bool key_count_get(const struct key_count *k, uint32_t partition, uint64_t *keys);

#endif
