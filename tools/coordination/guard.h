/* The guard is the process that runs the command of `clockwise lock` and stops it in time.
 *
 *   clockwise lock ──deadlines, signals──► guard ──signals──► the command's process group
 *
 * The guard never uses the network, and it has a process group of its own. So it keeps the deadline
 * while `clockwise lock` hangs or is suspended, and it stops the command if `clockwise lock` is killed.
 * If the guard is killed, the kernel kills the command and `clockwise lock` kills the rest of its group. */
#ifndef CLOCKWISE_TOOLS_COORDINATION_GUARD_H
#define CLOCKWISE_TOOLS_COORDINATION_GUARD_H

#include <stdint.h>
#include <sys/types.h>

struct guard {
    pid_t pid;
    int fd; /* readable when guard_finished() has news */

    /* Valid once guard_finished() has returned true. */
    int status;   /* the command's exit status, or 128 + the signal that ended it or the wait */
    bool stopped; /* a deadline or guard_stop() has ended the command, or kept it from starting */
    bool killed;  /* the guard itself was killed */

    pid_t group; /* private */
};

/* Forks the guard, which waits for guard_run(). From now on, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1
 * and SIGUSR2 go to the command. Before guard_run(), they make the guard finish. `grace_us` is the
 * time between SIGTERM and SIGKILL. Returns 0, or -ERR_IO with errno set. */
int guard_start(struct guard *g, const char *lock_name, char **command, uint64_t grace_us);

/* Starts the command. Its group gets SIGKILL at `deadline_us` of the monotonic clock, and SIGTERM before. */
void guard_run(struct guard *g, int64_t lease, int64_t token, uint64_t deadline_us);

/* Moves the deadline. This has no effect once the command has got SIGTERM. */
void guard_extend(struct guard *g, uint64_t deadline_us);

/* Stops the command now. */
void guard_stop(struct guard *g);

/* Has the guard exited? Then the command's process group is gone, and signals have their
 * default action again. Does not block. */
bool guard_finished(struct guard *g);

#endif
