/* Tells history.c which write a coordinator is about to carry out. An object does not say which request made it.
 * watch.c cannot include sim.h, whose names clash with the coordinator's. */
#ifndef CLOCKWISE_TESTS_SIM_MERGEABLE_WATCH_H
#define CLOCKWISE_TESTS_SIM_MERGEABLE_WATCH_H

#include "core/available/object/mergeable.h"
#include "core/available/object/object.h"
#include "core/proto/msg.h"
#include "core/ring/position.h"

struct worker;

/* Compute what the worker must reply if it carries the write out now. */
void history_predict(const struct worker *worker, const struct msg_PUT *put);

/* A release is a write. Like a purge, it must wait while the final checks compare the replicas. */
bool history_may_release(const struct worker *worker);

/* The worker may begin a join. The job judges expiry by this time, however long it takes. */
void history_note_join_start(const struct worker *worker, const struct position *pos,
                             uint64_t now_ms);

/* The worker is about to store a join, or else the patch of the write with this dot. `chosen` is the new dot, unless
 * the vnode issues it. */
void history_predict_internal(const struct worker *worker, const struct position *pos,
                              const struct dot *patch, struct dot chosen);

/* The write that was last predicted takes the result of a job, which has executed it as this write. */
void history_predict_job(const struct worker *worker, const struct mergeable_write *write);

/* A state has been changed by this write. Its time may be earlier than that of the sibling that stores it. */
void history_note_changes(const struct mergeable_write *write);

/* The worker is about to drop the trees of an expired key. */
void history_check_release(const struct worker *worker, const struct position *pos);

/* The worker has run a request, which may be a query, on this object. */
void query_executed(const struct worker *worker, struct slice object, uint64_t now_ms,
                    struct slice request, struct slice reply);

/* A job has missed a page of this key. */
void query_lacked_page(const struct worker *worker, const struct position *pos);

#endif
