/* Executes the requests that contain EVAL, EVALSHA or SCRIPT, or that are long, at a leader, one at a time. A coordinator
 * also executes every request across shards here.
 * A request runs for about a millisecond at a time, or on a background thread, so that the worker goes on
 * serving everything else. With GROUP_SCRIPT it has this form:
 *
 *   request   the length of the rules (varint), the rules, a request of core/linearizable/data/data_request.h
 *   rules     the caller's ACL rules, separated by spaces; empty if it may do everything */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_RUNNER_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_RUNNER_H

#include "core/linearizable/data/data_request.h"
#include "workers/client/engine.h"

struct script_runner;
struct update_script;

/* The engine is borrowed, for its settings. So is wake_fd, an eventfd that the runner's thread writes when
 * script_runner_due_ms() may have become 0. NULL without memory or a thread. */
struct script_runner *script_runner_new(const struct engine *engine, int wake_fd);

/* No request may be suspended. Waits until the thread has stopped a cancelled script. */
void script_runner_free(struct script_runner *r);

/* Is no request suspended, and its thread free? It keeps nothing of a database then, and can serve any. */
bool script_runner_is_idle(const struct script_runner *r);

/* Is a script suspended that has computed for many milliseconds? */
bool script_runner_is_long(const struct script_runner *r);

/* The memory that the interpreter wants for the current script of a coordinator, or 0. */
size_t script_runner_bytes(const struct script_runner *r);

/* Fail the suspended script, which ends when it is resumed. False if there is none. */
bool script_runner_kill(struct script_runner *r, bool only_functions);

/* For `control_script` of struct engine. False if no function is suspended, or without memory. */
bool script_runner_describe_function(const struct script_runner *r, struct buf *out);

/* The callbacks `script`, `resume`, `pause`, `suspend` and `resume_ms` of struct group_set_host. The time in
 * `suspend` counts against script_timeout only at a leader, where the whole database waits. */
int script_runner_start(struct script_runner *r, const struct data_keyspace *keyspace,
                        struct buf *effects, struct slice request, uint32_t flags,
                        struct resp_out *reply);
int script_runner_resume(struct script_runner *r, bool cancel);
int script_runner_pause(struct script_runner *r);
int script_runner_suspend(struct script_runner *r);
uint64_t script_runner_due_ms(const struct script_runner *r);

/* Run a script of the available database (core/available/update/update.h) to its end, on the caller's stack. The runner must be idle. */
void script_runner_run_update(struct script_runner *r, struct update_script *script);

/* The callback `execution_ns`, for requests with or without a runner. */
uint64_t script_runner_execution_ns(void);

#endif
