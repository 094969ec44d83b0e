/* The worker's notes of the vnodes that this node does not own, and that may hold writes without hints. The rules are in
 * core/available/antientropy/handover.h. One thread. */
#ifndef CLOCKWISE_WORKERS_UNHINTED_H
#define CLOCKWISE_WORKERS_UNHINTED_H

#include "core/limits.h"

#include <stdint.h>

struct worker;

struct unhinted {
    uint64_t noted_us[LIMIT_PARTITIONS]; /* monotonic; 0: there is no note */
};

/* A write of this partition, or of any, may have no hint now. */
void unhinted_note(struct unhinted *u, uint32_t partition);
void unhinted_note_all(struct unhinted *u);

/* Every primary has what the vnode accepted before this time. */
void unhinted_note_handover(struct unhinted *u, uint32_t partition, uint64_t given_us);

/* Ends the notes of partitions that the node owns or has no vnode of, and counts the others. */
uint32_t unhinted_count(struct unhinted *u, const struct worker *w);

#endif
