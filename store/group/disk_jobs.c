/* Background threads in lanes. A thread starts when a job finds none idle, and stays until the end. */
#include "store/group/disk_jobs.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/log.h"

#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/timerfd.h>
#include <unistd.h>

enum { THREADS_MAX = 4, SPAWN_RETRY_US = 100000 };

static const struct {
    const char *name;
    uint32_t threads;
} lane_kinds[DISK_LANES] = {
    {"group-sync", THREADS_MAX}, {"group-load", 1}, {"group-open", 2}, {"group-bulk", 2}};

struct queue {
    struct disk_job *first, *last;
};

struct lane {
    struct disk_jobs *jobs;
    sem_t
        work; /* counts the waiting jobs; a condition variable would take one more system call for each */
    struct queue waiting;
    uint32_t unfinished; /* jobs that wait or run */
    uint32_t thread_count;
    pthread_t threads[THREADS_MAX];
};

struct disk_jobs {
    int poll_fd, event_fd, timer_fd; /* the first watches the other two */
    uint64_t timer_us;
    struct log_limit spawn_errors;
    _Atomic uint64_t steps;
    pthread_mutex_t lock; /* for the queues, `unfinished` and `stopping` */
    bool stopping;
    struct queue finished;
    struct lane lanes[DISK_LANES];
};

static void push(struct queue *q, struct disk_job *job)
{
    ASSERT(job->busy);
    job->next = NULL;
    if (q->first == NULL)
        q->first = job;
    else
        q->last->next = job;
    q->last = job;
}

void disk_jobs_wake(struct disk_jobs *j)
{
    eventfd_write(j->event_fd, 1);
}

/* NULL when the threads must stop. */
static struct disk_job *await_job(struct lane *lane)
{
    struct disk_jobs *j = lane->jobs;

    while (sem_wait(&lane->work) != 0)
        ASSERT(errno == EINTR);
    pthread_mutex_lock(&j->lock);
    struct disk_job *job = j->stopping ? NULL : lane->waiting.first;

    ASSERT(j->stopping || (job != NULL && job->busy && lane->unfinished > 0));
    if (job != NULL)
        lane->waiting.first = job->next;
    pthread_mutex_unlock(&j->lock);
    return job;
}

static void *serve(void *arg)
{
    struct lane *lane = arg;
    struct disk_jobs *j = lane->jobs;

    pthread_setname_np(pthread_self(), lane_kinds[lane - j->lanes].name);
    if (lane == &j->lanes[DISK_LANE_BULK])
        cpu_background();
    else if (lane == &j->lanes[DISK_LANE_SYNC])
        cpu_prompt(true); /* it may share the loop's CPU, and the disk should start at once */
    for (struct disk_job *job; (job = await_job(lane)) != NULL;) {
        job->run(job);
        pthread_mutex_lock(&j->lock);
        lane->unfinished--;
        push(&j->finished, job);
        pthread_mutex_unlock(&j->lock);
        disk_jobs_wake(j);
    }
    return NULL;
}

static void spawn(struct disk_jobs *j, struct lane *lane)
{
    static const int faults[] = {SIGSEGV, SIGBUS, SIGFPE, SIGILL};
    sigset_t blocked, before;

    ASSERT(lane->thread_count < lane_kinds[lane - j->lanes].threads);
    sigfillset(&blocked);
    for (size_t i = 0; i < sizeof faults / sizeof faults[0]; i++)
        sigdelset(&blocked, faults[i]);
    pthread_sigmask(SIG_BLOCK, &blocked, &before);
    int rc = pthread_create(&lane->threads[lane->thread_count], NULL, serve, lane);

    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (rc == 0) {
        lane->thread_count++;
        return;
    }
    log_limited(&j->spawn_errors, LOG_ERROR, "cannot start the thread %s: %s; trying again",
                lane_kinds[lane - j->lanes].name, strerror(rc));
    disk_jobs_timer(j, clock_mono_us() + SPAWN_RETRY_US);
}

void disk_jobs_start(struct disk_jobs *j, enum disk_lane which, struct disk_job *job)
{
    struct lane *lane = &j->lanes[which];

    ASSERT(!job->busy);
    job->busy = true;
    pthread_mutex_lock(&j->lock);
    push(&lane->waiting, job);
    uint32_t unfinished = ++lane->unfinished;

    pthread_mutex_unlock(&j->lock);
    sem_post(&lane->work);
    if (unfinished > lane->thread_count && lane->thread_count < lane_kinds[which].threads)
        spawn(j, lane);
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
    for (struct lane *lane = j->lanes; lane < j->lanes + DISK_LANES; lane++)
        if (lane->thread_count == 0 && lane->waiting.first != NULL)
            spawn(j, lane);
}

void disk_jobs_collect(struct disk_jobs *j, void (*finished)(void *context, struct group_id group),
                       void *context)
{
    eventfd_t count;

    eventfd_read(j->event_fd, &count);
    take_timer(j);
    pthread_mutex_lock(&j->lock);
    struct disk_job *next = j->finished.first;

    j->finished.first = NULL;
    pthread_mutex_unlock(&j->lock);
    while (next != NULL) {
        struct disk_job *job = next;
        struct group_id group = job->group;

        next = job->next;
        ASSERT(job->busy);
        job->busy = false;
        job->done(job);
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
    if (j->poll_fd < 0)
        return false;
    j->event_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
    if (!watch(j, j->event_fd))
        return false;
    j->timer_fd = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);
    return watch(j, j->timer_fd);
}

int disk_jobs_open(struct disk_jobs **out)
{
    struct disk_jobs *j = calloc(1, sizeof *j);

    if (j == NULL)
        return -ERR_NOMEM;
    j->event_fd = j->timer_fd = -1;
    j->timer_us = DISK_NEVER;
    pthread_mutex_init(&j->lock, NULL);
    for (struct lane *lane = j->lanes; lane < j->lanes + DISK_LANES; lane++) {
        lane->jobs = j;
        sem_init(&lane->work, 0, 0);
    }
    if (!open_descriptors(j)) {
        int err = err_from_errno(errno);

        disk_jobs_close(j);
        return err;
    }
    *out = j;
    return 0;
}

void disk_jobs_close(struct disk_jobs *j)
{
    const int fds[] = {j->poll_fd, j->event_fd, j->timer_fd};

    pthread_mutex_lock(&j->lock);
    j->stopping = true;
    pthread_mutex_unlock(&j->lock);
    for (struct lane *lane = j->lanes; lane < j->lanes + DISK_LANES; lane++) {
        for (uint32_t i = 0; i < lane->thread_count; i++)
            sem_post(&lane->work);
        for (uint32_t i = 0; i < lane->thread_count; i++)
            pthread_join(lane->threads[i], NULL);
        ASSERT(lane->unfinished == 0);
        sem_destroy(&lane->work);
    }
    ASSERT(j->finished.first == NULL);
    for (size_t i = 0; i < sizeof fds / sizeof fds[0]; i++)
        if (fds[i] >= 0)
            close(fds[i]);
    pthread_mutex_destroy(&j->lock);
    free(j);
}
