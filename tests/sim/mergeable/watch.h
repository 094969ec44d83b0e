/* Tells history.c which write a coordinator is about to carry out. An object does not say which request made it.
 * watch.c cannot include sim.h, whose names clash with the coordinator's. */
#ifndef CLOCKWISE_TESTS_SIM_MERGEABLE_WATCH_H
#define CLOCKWISE_TESTS_SIM_MERGEABLE_WATCH_H

#include "core/proto/msg.h"

struct worker;

/* Compute what the worker must reply if it carries the write out now. */
void history_predict(const struct worker *worker, const struct msg_PUT *put);

#endif
