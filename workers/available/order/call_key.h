/* How a handler reads and writes a key of the available database 0. Used by workers; nothing blocks. */
#ifndef CLOCKWISE_WORKERS_CALL_KEY_H
#define CLOCKWISE_WORKERS_CALL_KEY_H

#include "workers/client/call.h"

/* Read argument i as a quorum, such as W, of the key in argument 1. The argument before it is the option's name. False: the error
 * is replied, because the key has too few replicas to ever meet that quorum, or because the argument is no positive number. */
[[nodiscard]] bool call_quorum(struct call *call, uint32_t i, uint8_t *quorum);

/* As call_get(), but the result covers a context. */
enum call_result call_get_after(struct call *call, const struct msg_GET *get, struct slice context,
                                pending_answer_fn *answer);

/* Ask the coordinator; `answer` will write the reply. arg is kept for it. */
enum call_result call_get(struct call *call, const struct msg_GET *get, pending_answer_fn *answer,
                          int64_t arg0, int64_t arg1);
enum call_result call_put(struct call *call, const struct msg_PUT *put, pending_answer_fn *answer,
                          int64_t arg0, int64_t arg1);

/* As call_put(), for a PUT_UPDATE. The contents of `index` move to p->index before the answer can come. */
enum call_result call_put_indexed(struct call *call, const struct msg_PUT *put,
                                  pending_answer_fn *answer, int64_t arg0, struct buf *index);

/* A part of a command of many keys: see call_many(). */
enum call_result call_part_get(struct call *call, struct pending *p, const struct msg_GET *get);
enum call_result call_part_put(struct call *call, struct pending *p, const struct msg_PUT *put);

/* The winner of an answered object at the engine's time; false: there is none. -ERR_* through
 * *status if the object is damaged. The value is valid until the next answer, and a mergeable
 * winner has none. */
bool call_winner(struct pending *p, const struct coord_reply *answer, struct sibling *winner,
                 int *status);

/* The same for a key that the client reads: it counts as a hit or a miss. */
bool call_read(struct pending *p, const struct coord_reply *answer, struct sibling *winner,
               int *status);

/* The same with the value of a counter too. For a collection, *status is -ERR_WRONGTYPE. */
bool call_string(struct pending *p, const struct coord_reply *answer, struct sibling *winner,
                 int *status);

/* Copy the string of a mergeable state. It is valid until the next call. Returns 0 or the state's failure. */
struct mergeable;
int call_counter(struct clients *c, struct mergeable *state, struct slice *value);

/* Reply the winner's value, or null. Counts a hit or a miss. */
void call_value(struct pending *p, uint32_t part, const struct coord_reply *answer,
                struct resp_out *out);

#endif
