/* Tells history.c which write a coordinator is about to carry out. An object does not say which request made it.
 * watch.c cannot include sim.h, whose names clash with the coordinator's. */
#ifndef CLOCKWISE_TESTS_SIM_MERGEABLE_WATCH_H
#define CLOCKWISE_TESTS_SIM_MERGEABLE_WATCH_H

#include "core/object/object.h"
#include "core/proto/msg.h"
#include "core/ring/position.h"

struct worker;

/* Compute what the worker must reply if it carries the write out now. */
void history_predict(const struct worker *worker, const struct msg_PUT *put);

/* The worker is about to store a join, or else the patch of the write with this dot. */
void history_predict_internal(const struct worker *worker, const struct position *pos,
                              const struct dot *patch);

/* The worker has run a request, which may be a query. */
void query_executed(const struct worker *worker, struct slice request, struct slice reply);

#endif
