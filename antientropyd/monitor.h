/* A thread that watches antientropyd's event loop.
 *
 * No client waits for that loop, so it runs at idle priority and reads the disk directly. Either can stop it for longer than
 * watchdog_timeout, and a restart would only repeat the work. So the thread raises the priority of a loop that has stalled, answers
 * the supervisor while the loop waits for the disk, and reports reads that fail or hang. A loop that spins or deadlocks is still killed. */
#ifndef CLOCKWISE_ANTIENTROPYD_MONITOR_H
#define CLOCKWISE_ANTIENTROPYD_MONITOR_H

#include "shm/counter.h"

#include <pthread.h>
#include <sys/types.h>

/* In ticks of PAGE_READ_TICK_MS, so that a pause of the whole process does not count. */
enum { MONITOR_STALL_TICKS = 5, MONITOR_HUNG_TICKS = 100 };

struct monitor {
    /* The caller sets these, and zeroes the rest. */
    pid_t loop_thread;
    clockid_t loop_clock; /* of its CPU time */
    int channel;          /* to the supervisor, or -1 */
    const char *data_dir;
    struct counter_block *counters;

    _Atomic uint32_t silent_ticks;
    _Atomic bool raised_priority;
    uint32_t blocked_ticks; /* for which the loop has waited for the disk without running */
    uint64_t loop_cpu_ns;
    pthread_t thread;
    int stop_fd;
};

/* Call it before the loop enters the idle class, which the thread would inherit. -ERR_NOMEM, -ERR_NOFILES. */
int monitor_start(struct monitor *m);
void monitor_stop(struct monitor *m);

/* The loop calls this about once a tick. True if the thread has taken it out of the idle class since the last call. */
bool monitor_heartbeat(struct monitor *m);

/* One step of the thread. */
void monitor_tick(struct monitor *m);

#endif
