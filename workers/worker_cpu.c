/* How a worker shares the CPU. It handles all that is ready in each turn, so being woken late costs it
 * little and being woken often costs everybody much: SCHED_BATCH (sched(7)) keeps it from interrupting
 * whoever runs. And when its loop waits for a CPU for a good part of its time, the flush thread is told to
 * compete for one: it could be stopped for long otherwise. A worker that is pinned then looks for another CPU
 * (workers/roam.h). */
#include "base/clock.h"
#include "base/cpus.h"
#include "base/log.h"
#include "store/group/group_store.h"
#include "workers/linearizable/group/group_host.h"

#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define AMPLE_PERCENT 30u        /* of the time, waited for a CPU: it is not short any more */
#define COPY_BYTES    (1u << 20) /* between two looks: the node is copying data */
#define FULL_PERCENT  80u        /* of one CPU, used by all threads together */

/* The supervisor pins a worker before it executes, so the kernel's default already allocates locally. An explicit policy
 * keeps it so while the worker is unpinned, and exempts the worker from the page faults of automatic NUMA balancing. */
static void keep_memory_local(void)
{
    int cpu = cpus_only(), node = cpu < 0 ? -1 : cpus_numa_node("", cpu);

    if (node >= 0 && cpus_prefer_memory(node) != 0)
        log_debug("cannot prefer the memory of NUMA node %d: %s", node, strerror(errno));
}

void worker_cpu_open(struct worker *w)
{
    struct sched_param none = {0};

    keep_memory_local();
    if (sched_setscheduler(0, SCHED_BATCH, &none) != 0)
        log_warn("cannot set the scheduling policy SCHED_BATCH: %s", strerror(errno));
    w->cpu.fd = open("/proc/thread-self/schedstat", O_RDONLY | O_CLOEXEC);
}

/* Nanoseconds that this thread was ready to run and did not (proc(5), schedstat: the second of three
 * numbers). False if the kernel does not count them. */
static bool read_waited(int fd, uint64_t *ns)
{
    char text[80], *end;
    ssize_t n = fd < 0 ? -1 : pread(fd, text, sizeof text - 1, 0);

    if (n <= 0)
        return false;
    text[n] = '\0';
    strtoull(text, &end, 10);
    *ns = strtoull(end, NULL, 10);
    return true;
}

/* Do the loop and the threads that sync and flush linearizable databases fill a CPU together? The loop hardly waits for
 * it then. It waits for a flush that runs only while the loop sleeps. */
static bool crowds_itself(struct worker *w, uint64_t used_percent)
{
    struct group_store_stats stats;
    uint64_t syncs_before = w->cpu.group_syncs;

    group_store_stats(group_host_store(w), &stats);
    w->cpu.group_syncs = stats.syncs;
    return stats.syncs != syncs_before && used_percent >= FULL_PERCENT;
}

/* The threads that write a copy wait for the CPU unnoticed, while the loop has little to do. */
static bool is_copying(struct worker *w)
{
    uint64_t before = w->cpu.copied_bytes;

    w->cpu.copied_bytes = w->board->copies.bytes;
    return w->cpu.copied_bytes >= before + COPY_BYTES;
}

void worker_cpu_turn(struct worker *w)
{
    uint64_t waited_ns, now_us = w->engine.now_us;

    if (!read_waited(w->cpu.fd, &waited_ns))
        return;
    uint64_t waited_us = (waited_ns - w->cpu.waited_ns) / 1000;
    uint64_t past_us = now_us - w->cpu.seen_us, used_us = clock_cpu_us();

    if (w->cpu.seen_us != 0 && past_us != 0) {
        uint64_t percent = waited_us * 100 / past_us;
        uint64_t used_percent = (used_us - w->cpu.used_us) * 100 / past_us;

        counter_set(&w->seg.body->counters, CTR_cpu_used_percent, used_percent);
        counter_set(&w->seg.body->counters, CTR_cpu_wait_percent, percent);
        if (percent >= WORKER_CPU_SHORT_PERCENT || percent < AMPLE_PERCENT)
            store_set_cpu_short(w->store, percent >= WORKER_CPU_SHORT_PERCENT);
        bool copies = is_copying(w);

        if (w->conf.node.cpu_pin)
            roam_look(&w->cpu.roam, getppid(),
                      crowds_itself(w, used_percent) || copies ? 100 : percent, now_us);
        counter_set(&w->seg.body->counters, CTR_cpu_roaming, roam_is_away(&w->cpu.roam));
    }
    w->cpu.seen_us = now_us;
    w->cpu.used_us = used_us;
    w->cpu.waited_ns = waited_ns;
}
