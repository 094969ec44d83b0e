/* Executes the requests of one database that contain EVAL, EVALSHA or SCRIPT, at its leader. A request runs
 * for about a millisecond at a time, so that the worker goes on serving everything else.
 *
 *   request   the length of the rules (varint), the rules, a request of core/data/data_request.h
 *   rules     the caller's ACL rules, separated by spaces; empty if it may do everything */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_RUNNER_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_RUNNER_H

#include "core/data/data_request.h"
#include "workers/client/engine.h"

struct script_runner;

/* The engine is borrowed, for its settings. NULL without memory. */
struct script_runner *script_runner_new(const struct engine *engine);
void script_runner_free(struct script_runner *r);

/* The callbacks `script` and `resume` of struct group_set_host. */
int script_runner_start(struct script_runner *r, const struct data_keyspace *keyspace,
                        struct buf *effects, struct slice request, bool may_write,
                        struct resp_out *reply);
int script_runner_resume(struct script_runner *r, bool cancel);

#endif
