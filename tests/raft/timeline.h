/* The event queue of the Raft and group simulators. Events of equal times keep their order. */
#ifndef CLOCKWISE_TESTS_RAFT_TIMELINE_H
#define CLOCKWISE_TESTS_RAFT_TIMELINE_H

#include <stdint.h>

/* The event comes from malloc(). */
void timeline_add(void *event, uint64_t at_ms);

/* Remove the next event before the deadline, and set *now_ms to its time. Without one, return NULL and
 * set *now_ms to the deadline. */
void *timeline_next(uint64_t deadline_ms, uint64_t *now_ms);

/* Free all events. */
void timeline_clear(void);

#endif
