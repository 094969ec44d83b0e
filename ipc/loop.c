/* The event loop. Runs in every process; knows nothing of what it serves and must not allocate after
 * its start. Timers are an intrusive pairing heap: arming in the order of deadlines, and disarming
 * before the deadline, which is what request timeouts do, are O(1). */
#include "ipc/loop.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"

#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#define LOOP_BATCH 256 /* events taken from the kernel at once */

struct loop {
    int epoll;
    bool stopped;
    bool coarse; /* epoll_pwait2 is unavailable: timeouts are whole milliseconds */
    struct loop_watch *paused;
    struct loop_timer resume;
    uint64_t now_us;
    struct loop_timer *first; /* root of the heap */
    struct loop_task *tasks, **tasks_end;
    struct loop_hook *hooks, **hooks_end;
    int batch_count;
    struct epoll_event batch[LOOP_BATCH]; /* data.ptr NULL: removed while being dispatched */
};

struct loop *loop_new(void)
{
    struct loop *l = calloc(1, sizeof *l);

    if (l == NULL)
        return NULL;
    l->epoll = epoll_create1(EPOLL_CLOEXEC);
    if (l->epoll < 0) {
        free(l);
        return NULL;
    }
    l->tasks_end = &l->tasks;
    l->hooks_end = &l->hooks;
    l->now_us = clock_mono_us();
    return l;
}

void loop_free(struct loop *l)
{
    if (l == NULL)
        return;
    close(l->epoll);
    free(l);
}

uint64_t loop_now_us(const struct loop *l)
{
    return l->now_us;
}

int loop_add(struct loop *l, struct loop_watch *w, int fd, uint32_t events, loop_ready_fn *ready,
             void *arg)
{
    struct epoll_event event;

    ASSERT(w->events == 0 && events != 0 && fd >= 0 && ready != NULL);
    memset(&event, 0, sizeof event);
    event.events = events;
    event.data.ptr = w;
    if (epoll_ctl(l->epoll, EPOLL_CTL_ADD, fd, &event) != 0)
        return errno == ENOSPC ? -ERR_LIMIT : err_from_errno(errno);
    *w = (struct loop_watch){.ready = ready, .arg = arg, .fd = fd, .events = events};
    return 0;
}

void loop_modify(struct loop *l, struct loop_watch *w, uint32_t events)
{
    struct epoll_event event;

    ASSERT(w->events != 0 && events != 0);
    if (w->events == events || w->paused) {
        w->events = events;
        return;
    }
    memset(&event, 0, sizeof event);
    event.events = events;
    event.data.ptr = w;
    int rc = epoll_ctl(l->epoll, EPOLL_CTL_MOD, w->fd, &event);
    ASSERT(rc == 0);
    w->events = events;
}

static void unwatch(struct loop *l, struct loop_watch *w)
{
    int rc = epoll_ctl(l->epoll, EPOLL_CTL_DEL, w->fd, NULL);
    ASSERT(rc == 0);
    if (w->pending != 0) {
        ASSERT(w->pending <= l->batch_count && l->batch[w->pending - 1].data.ptr == w);
        l->batch[w->pending - 1].data.ptr = NULL;
        w->pending = 0;
    }
}

void loop_remove(struct loop *l, struct loop_watch *w)
{
    if (w->paused) {
        struct loop_watch **link = &l->paused;

        while (*link != w)
            link = &(*link)->next_paused;
        *link = w->next_paused;
        w->paused = false;
    } else if (w->events != 0) {
        unwatch(l, w);
    }
    w->events = 0;
}

static void resume_paused(void *arg)
{
    struct loop *l = arg;

    while (l->paused != NULL) {
        struct loop_watch *w = l->paused;
        struct epoll_event event = {.events = w->events, .data.ptr = w};

        if (epoll_ctl(l->epoll, EPOLL_CTL_ADD, w->fd, &event) != 0) {
            loop_arm(l, &l->resume, l->now_us + LOOP_PAUSE_US, resume_paused, l);
            return;
        }
        l->paused = w->next_paused;
        w->paused = false;
    }
}

void loop_pause(struct loop *l, struct loop_watch *w)
{
    ASSERT(w->events != 0);
    if (w->paused)
        return;
    unwatch(l, w);
    w->paused = true;
    w->next_paused = l->paused;
    l->paused = w;
    if (!l->resume.armed)
        loop_arm(l, &l->resume, l->now_us + LOOP_PAUSE_US, resume_paused, l);
}

/* Join two heaps whose roots have no siblings; either may be NULL. */
static struct loop_timer *meld(struct loop_timer *a, struct loop_timer *b)
{
    if (a == NULL)
        return b;
    if (b == NULL)
        return a;
    if (b->deadline_us < a->deadline_us) {
        struct loop_timer *swap = a;

        a = b;
        b = swap;
    }
    b->next = a->child;
    b->previous = a;
    if (a->child != NULL)
        a->child->previous = b;
    a->child = b;
    return a;
}

/* Join a list of siblings: in pairs from the left, then the pairs from the right. */
static struct loop_timer *meld_siblings(struct loop_timer *t)
{
    struct loop_timer *pairs = NULL, *root = NULL;

    while (t != NULL) {
        struct loop_timer *a = t, *b = t->next;

        t = b != NULL ? b->next : NULL;
        a->next = a->previous = NULL;
        if (b != NULL)
            b->next = b->previous = NULL;
        a = meld(a, b);
        a->next = pairs;
        pairs = a;
    }
    while (pairs != NULL) {
        struct loop_timer *a = pairs;

        pairs = a->next;
        a->next = NULL;
        root = meld(root, a);
    }
    return root;
}

void loop_disarm(struct loop *l, struct loop_timer *t)
{
    if (!t->armed)
        return;
    struct loop_timer *rest = meld_siblings(t->child);

    if (t == l->first) {
        l->first = rest;
    } else {
        if (t->previous->child == t)
            t->previous->child = t->next;
        else
            t->previous->next = t->next;
        if (t->next != NULL)
            t->next->previous = t->previous;
        l->first = meld(l->first, rest);
    }
    t->child = t->next = t->previous = NULL;
    t->armed = false;
}

void loop_arm(struct loop *l, struct loop_timer *t, uint64_t deadline_us, loop_call_fn *due,
              void *arg)
{
    ASSERT(due != NULL);
    loop_disarm(l, t);
    *t = (struct loop_timer){.due = due, .arg = arg, .deadline_us = deadline_us, .armed = true};
    l->first = meld(l->first, t);
}

void loop_defer(struct loop *l, struct loop_task *t, loop_call_fn *run, void *arg)
{
    if (t->queued)
        return;
    *t = (struct loop_task){.run = run, .arg = arg, .queued = true};
    *l->tasks_end = t;
    l->tasks_end = &t->next;
}

void loop_cancel(struct loop *l, struct loop_task *t)
{
    if (!t->queued)
        return;
    struct loop_task **link = &l->tasks;

    while (*link != t) {
        ASSERT(*link != NULL);
        link = &(*link)->next;
    }
    *link = t->next;
    if (l->tasks_end == &t->next)
        l->tasks_end = link;
    t->queued = false;
    t->next = NULL;
}

void loop_hook(struct loop *l, struct loop_hook *h)
{
    h->next = NULL;
    *l->hooks_end = h;
    l->hooks_end = &h->next;
}

/* epoll_pwait2, called by number because older C libraries have no wrapper for it. */
static int wait_precisely(struct loop *l, uint64_t wait_us)
{
#ifdef SYS_epoll_pwait2
    /* The kernel's timespec has two 64-bit fields on every architecture. */
    int64_t limit[2] = {(int64_t)(wait_us / 1000000u), (int64_t)(wait_us % 1000000u) * 1000};

    return (int)syscall(SYS_epoll_pwait2, (long)l->epoll, l->batch, (long)LOOP_BATCH,
                        wait_us == LOOP_NEVER ? NULL : limit, NULL, 0L);
#else
    (void)l;
    (void)wait_us;
    errno = ENOSYS;
    return -1;
#endif
}

/* The timeout is rounded up: waking before the deadline would make the loop spin until then. */
static int wait_coarsely(struct loop *l, uint64_t wait_us)
{
    uint64_t ms = wait_us / 1000u + (wait_us % 1000u != 0);
    int limit = ms < INT_MAX ? (int)ms : INT_MAX;

    return epoll_wait(l->epoll, l->batch, LOOP_BATCH, wait_us == LOOP_NEVER ? -1 : limit);
}

/* Fill the batch, sleeping at most wait_us. */
static void wait_for_events(struct loop *l, uint64_t wait_us)
{
    int n = l->coarse ? wait_coarsely(l, wait_us) : wait_precisely(l, wait_us);

    /* Kernels before 5.11 answer ENOSYS; seccomp profiles that predate the call answer EPERM. */
    if (n < 0 && errno != EINTR && !l->coarse) {
        l->coarse = true;
        n = wait_coarsely(l, wait_us);
    }
    ASSERT(n >= 0 || errno == EINTR);
    l->batch_count = n > 0 ? n : 0;
    for (int i = 0; i < l->batch_count; i++)
        ((struct loop_watch *)l->batch[i].data.ptr)->pending = i + 1;
}

static void dispatch(struct loop *l)
{
    for (int i = 0; i < l->batch_count; i++) {
        struct loop_watch *w = l->batch[i].data.ptr;

        if (w == NULL)
            continue;
        w->pending = 0;
        w->ready(w->arg, l->batch[i].events);
    }
    l->batch_count = 0;
}

/* Only timers due at the one reading of the clock are called, so that a timer that arms itself for
 * "now" cannot keep descriptors from being served. */
static void call_timers(struct loop *l)
{
    if (l->first == NULL)
        return;
    l->now_us = clock_mono_us();
    uint64_t limit = l->now_us;

    for (uint32_t called = 0; called < 65536; called++) {
        struct loop_timer *t = l->first;

        if (t == NULL || t->deadline_us > limit)
            return;
        loop_disarm(l, t);
        t->due(t->arg);
    }
}

static void run_tasks(struct loop *l)
{
    while (l->tasks != NULL) {
        struct loop_task *t = l->tasks;

        l->tasks = t->next;
        if (l->tasks == NULL)
            l->tasks_end = &l->tasks;
        t->queued = false;
        t->next = NULL;
        t->run(t->arg);
    }
}

void loop_turn(struct loop *l, uint64_t wait_us)
{
    for (struct loop_hook *h = l->hooks; h != NULL; h = h->next)
        if (h->before_sleep != NULL && h->before_sleep(h->arg))
            wait_us = 0;
    if (l->tasks != NULL)
        wait_us = 0;
    if (wait_us != 0 && l->first != NULL) {
        uint64_t now = clock_mono_us();
        uint64_t left = l->first->deadline_us > now ? l->first->deadline_us - now : 0;

        wait_us = left < wait_us ? left : wait_us;
    }
    wait_for_events(l, wait_us);
    l->now_us = clock_mono_us();
    for (struct loop_hook *h = l->hooks; h != NULL; h = h->next)
        if (h->awake != NULL)
            h->awake(h->arg);
    dispatch(l);
    call_timers(l);
    run_tasks(l);
    for (struct loop_hook *h = l->hooks; h != NULL; h = h->next)
        if (h->after_tasks != NULL)
            h->after_tasks(h->arg);
    run_tasks(l);
}

void loop_run(struct loop *l)
{
    l->stopped = false;
    while (!l->stopped)
        loop_turn(l, LOOP_NEVER);
}

void loop_stop(struct loop *l)
{
    l->stopped = true;
}
