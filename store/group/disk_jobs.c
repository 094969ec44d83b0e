/* The lanes of a group store's thread pool, and its timer. See disk_jobs.h. */
#include "store/group/disk_jobs.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/timerfd.h>
#include <unistd.h>

enum { SPAWN_RETRY_US = 100000 };

struct disk_jobs {
    struct thread_pool *pool;
    int poll_fd, timer_fd; /* the first watches the second and the pool */
    uint64_t timer_us;
    _Atomic uint64_t steps;
    struct thread_task *collected;           /* whose done() is yet to be called */
    struct thread_task *refused[DISK_LANES]; /* for lack of a thread; the timer queues them again */
};

static void run(struct thread_task *task)
{
    struct disk_job *job = (struct disk_job *)task;

    ASSERT(job->busy);
    job->run(job);
}

/* A sync may share the loop's CPU, and the disk should start at once. */
static const struct thread_lane lanes[DISK_LANES] = {
    {"group-sync", 4, THREAD_POOL_FOREVER, run, .priority = THREAD_PROMPT},
    {"group-sync", 1, THREAD_POOL_FOREVER, run, .priority = THREAD_PROMPT},
    {"group-load", 1, THREAD_POOL_FOREVER, run, .priority = THREAD_INHERITS},
    {"group-open", 2, THREAD_POOL_FOREVER, run, .priority = THREAD_INHERITS},
    {"group-bulk", 2, THREAD_POOL_FOREVER, run, .priority = THREAD_BACKGROUND}};

void disk_jobs_wake(struct disk_jobs *j)
{
    eventfd_write(thread_pool_fd(j->pool), 1);
}

static bool queue(struct disk_jobs *j, enum disk_lane lane, struct thread_task *task)
{
    if (thread_pool_start(j->pool, lane, task) == 0)
        return true;
    task->next = j->refused[lane];
    j->refused[lane] = task;
    disk_jobs_timer(j, clock_mono_us() + SPAWN_RETRY_US);
    return false;
}

void disk_jobs_start(struct disk_jobs *j, enum disk_lane lane, struct disk_job *job)
{
    ASSERT(!job->busy);
    job->busy = true;
    queue(j, lane, &job->task);
}

_Atomic uint64_t *disk_jobs_steps(struct disk_jobs *j)
{
    return &j->steps;
}

void disk_jobs_timer(struct disk_jobs *j, uint64_t at_us)
{
    if (at_us >= j->timer_us)
        return;
    uint64_t now_us = clock_mono_us(), wait_us = at_us > now_us ? at_us - now_us : 1;
    struct itimerspec when = {
        .it_value = {(time_t)(wait_us / 1000000), (long)(wait_us % 1000000 * 1000)}};
    int rc = timerfd_settime(j->timer_fd, 0, &when, NULL);

    ASSERT(rc == 0);
    j->timer_us = at_us;
}

static void take_timer(struct disk_jobs *j)
{
    uint64_t count;

    if (j->timer_us > clock_mono_us() || read(j->timer_fd, &count, sizeof count) < 0)
        return;
    j->timer_us = DISK_NEVER;
    for (enum disk_lane lane = 0; lane < DISK_LANES; lane++)
        for (struct thread_task *task; (task = j->refused[lane]) != NULL;) {
            j->refused[lane] = task->next;
            if (!queue(j, lane, task))
                break;
        }
}

void disk_jobs_finish(struct disk_jobs *j, struct disk_job *job)
{
    job->task.next = j->collected;
    j->collected = &job->task;
}

void disk_jobs_collect(struct disk_jobs *j, void (*finished)(void *context, struct group_id group),
                       void *context)
{
    take_timer(j);
    for (j->collected = thread_pool_collect(j->pool); j->collected != NULL;) {
        struct disk_job *job = (struct disk_job *)j->collected;
        struct group_id group = job->group;

        j->collected = job->task.next;
        ASSERT(job->busy);
        job->busy = false;
        job->done(job);
        if (group.number != DISK_NO_GROUP)
            finished(context, group);
    }
}

int disk_jobs_fd(const struct disk_jobs *j)
{
    return j->poll_fd;
}

static bool watch(const struct disk_jobs *j, int fd)
{
    struct epoll_event event = {.events = EPOLLIN};

    return fd >= 0 && epoll_ctl(j->poll_fd, EPOLL_CTL_ADD, fd, &event) == 0;
}

static bool open_descriptors(struct disk_jobs *j)
{
    j->poll_fd = epoll_create1(EPOLL_CLOEXEC);
    if (j->poll_fd < 0 || !watch(j, thread_pool_fd(j->pool)))
        return false;
    j->timer_fd = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);
    return watch(j, j->timer_fd);
}

int disk_jobs_open(struct disk_jobs **out)
{
    struct disk_jobs *j = calloc(1, sizeof *j);

    if (j == NULL)
        return -ERR_NOMEM;
    j->poll_fd = j->timer_fd = -1;
    j->timer_us = DISK_NEVER;
    int err = thread_pool_open(lanes, DISK_LANES, &j->pool);

    if (err == 0 && !open_descriptors(j))
        err = err_from_errno(errno);
    if (err != 0) {
        disk_jobs_close(j);
        return err;
    }
    *out = j;
    return 0;
}

void disk_jobs_close(struct disk_jobs *j)
{
    const struct thread_task *busy = j->pool != NULL ? thread_pool_close(j->pool) : NULL;

    ASSERT(busy == NULL);
    for (enum disk_lane lane = 0; lane < DISK_LANES; lane++)
        ASSERT(j->refused[lane] == NULL);
    if (j->poll_fd >= 0)
        close(j->poll_fd);
    if (j->timer_fd >= 0)
        close(j->timer_fd);
    free(j);
}
