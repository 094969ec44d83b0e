/* The thread that watches antientropyd's event loop. See monitor.h. */
#include "antientropyd/monitor.h"

#include "base/check.h"
#include "base/clock_cpu.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/log.h"
#include "base/paths.h"
#include "ipc/channel.h"
#include "store/lmdb/page_read.h"

#include <poll.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

/* The state D of proc(5). It covers the reads that page_read.h does not see, such as page faults within LMDB. */
static bool is_in_disk_sleep(pid_t thread)
{
    char path[64], text[64] = {0};

    snprintf(path, sizeof path, "/proc/self/task/%d/stat", (int)thread);
    return paths_read_text(AT_FDCWD, path, text, sizeof text) > 0 && strstr(text, ") D ") != NULL;
}

static bool loop_has_run(struct monitor *m)
{
    uint64_t before_ns = m->loop_cpu_ns;

    m->loop_cpu_ns = clock_cpu_of_ns(m->loop_clock);
    return m->loop_cpu_ns == 0 || m->loop_cpu_ns != before_ns;
}

static void report_disk(const struct monitor *m, const struct page_read_health *health)
{
    bool hangs = health->hung > 0 || m->blocked_ticks >= MONITOR_HUNG_TICKS;
    bool failing = hangs || health->failed_lately;
    bool was_failing = counter_get(m->counters, CTR_repair_reads_failing) != 0;

    counter_set(m->counters, CTR_repair_reads_failing, failing);
    counter_set(m->counters, CTR_repair_read_errors, health->failures);
    if (failing && !was_failing)
        log_error("a read from the disk of %s %s; repairs and verification are delayed; check the "
                  "disk and the kernel's log",
                  m->data_dir, hangs ? "hangs" : "has failed");
    else if (was_failing && !failing)
        log_notice("reads from the disk of %s no longer fail or hang", m->data_dir);
}

void monitor_tick(struct monitor *m)
{
    bool stalled = ++m->silent_ticks >= MONITOR_STALL_TICKS;

    /* This comes first, because a starved loop may hold a lock that the rest needs. */
    if (stalled) {
        cpu_set_polite(false);
        cpu_set_idle(m->loop_thread, false);
        m->raised_priority = true;
    }
    struct page_read_health health = page_read_tick(MONITOR_HUNG_TICKS * PAGE_READ_TICK_MS);
    bool waits = stalled && (health.busy || is_in_disk_sleep(m->loop_thread));

    m->blocked_ticks = waits && !loop_has_run(m) ? m->blocked_ticks + 1 : 0;
    if (waits && m->channel >= 0)
        (void)channel_send(m->channel, &(struct channel_msg){.kind = CONTROL_PONG});
    report_disk(m, &health);
}

bool monitor_heartbeat(struct monitor *m)
{
    m->silent_ticks = 0;
    return atomic_exchange(&m->raised_priority, false);
}

static void *run(void *arg)
{
    struct monitor *m = arg;

    while (poll(&(struct pollfd){m->stop_fd, POLLIN, 0}, 1, PAGE_READ_TICK_MS) <= 0)
        monitor_tick(m);
    return NULL;
}

int monitor_start(struct monitor *m)
{
    if ((m->stop_fd = eventfd(0, EFD_CLOEXEC)) < 0)
        return -ERR_NOFILES;
    if (pthread_create(&m->thread, NULL, run, m) == 0)
        return 0;
    close(m->stop_fd);
    return -ERR_NOMEM;
}

void monitor_stop(struct monitor *m)
{
    ASSERT(eventfd_write(m->stop_fd, 1) == 0);
    pthread_join(m->thread, NULL);
    close(m->stop_fd);
}
