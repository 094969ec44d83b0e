/* Measures the execution time of commands, for the slow log and INFO commandstats. Used by workers.
 *
 * That is the time in a command's handler and in the callbacks that write its reply. If a leader or a coordinator executes the
 * command, its reply brings the time (core/linearizable/data/data_timing.h). No wait counts.
 *
 * Reading the clock twice would add a tenth to a cached GET. So a frequent command on keys is timed only for samples, and its
 * other calls count with the last sample's time. Work that can be long is always timed: large input, large answers, and at a
 * leader, scripts and requests for many rows. */
#ifndef CLOCKWISE_WORKERS_CLIENT_COMMAND_CLOCK_H
#define CLOCKWISE_WORKERS_CLIENT_COMMAND_CLOCK_H

#include "workers/client/call.h"

/* Must this call's handler be timed? Ask once for each run. */
static inline bool command_clock_is_due(const struct call *call)
{
    return call->conn->parser.consumed >= DATA_TIMING_LONG_BYTES ||
           --call->clients->activity.commands[command_line(call->command)].untimed < 0;
}

/* Time `execute`, which runs the call's handler. Calls may nest. */
enum call_result command_clock_run(struct call *call, command_fn *execute);

/* Call p->answer or p->finish, and time it if it may be long. */
void command_clock_answer_long(struct pending *p, uint32_t part, const struct coord_reply *answer,
                               struct resp_out *out);
void command_clock_finish(struct pending *p, struct resp_out *out);

static inline void command_clock_answer(struct pending *p, uint32_t part,
                                        const struct coord_reply *answer, struct resp_out *out)
{
    if (answer->object.len < DATA_TIMING_LONG_BYTES)
        p->answer(p, part, answer, out);
    else
        command_clock_answer_long(p, part, answer, out);
}

static inline bool command_clock_has_measured(const struct pending *p)
{
    return p->run.started_ns != 0 || p->run.is_sample || p->executed_ns != 0;
}

/* The execution time of such a command, which has ended. */
uint64_t command_clock_stop(struct clients *c, const struct pending *p);

#endif
