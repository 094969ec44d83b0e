/* A stack that the event loop and a background thread hand to each other. `owner` passes the stack, and
 * all memory that its function uses, from the thread to the loop. The semaphore passes them back.
 *
 *   LOOP ── move to the thread ──► THREAD ── pause or return ──► LOOP
 *   LOOP or THREAD ── detach ──► DETACHED ── return ──► LOOP
 *
 * The thread inherits the worker's CPU affinity, so a script takes no time from other workers. */
#include "workers/script/script_task.h"

#include "base/check.h"
#include "base/cpu.h"
#include "base/fiber.h"

#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/eventfd.h>

enum owner { LOOP, THREAD, DETACHED };

struct script_task {
    struct fiber *stack;
    pthread_t thread;
    sem_t handed_over;
    int wake_fd;
    _Atomic enum owner owner;
    atomic_bool closing;

    /* Only the owner uses these. */
    bool finished, on_thread, wants_thread;
};

static void run_on_thread(struct script_task *t)
{
    enum owner expected;

    t->on_thread = true;
    do {
        if (fiber_enter(t->stack)) {
            t->finished = true;
            t->owner = LOOP;
            return;
        }
        expected = THREAD;
    } while (!atomic_compare_exchange_strong(&t->owner, &expected, LOOP));
}

static void *serve(void *arg)
{
    struct script_task *t = arg;

    /* With short time slices, the kernel soon returns a shared CPU to the event loop. */
    cpu_prompt(true);
    while (!t->closing || t->owner != LOOP) {
        if (sem_wait(&t->handed_over) != 0) {
            ASSERT(errno == EINTR);
        } else if (t->owner != LOOP) {
            run_on_thread(t);
            if (eventfd_write(t->wake_fd, 1) != 0)
                check_panic("cannot wake the event loop for a script");
        }
    }
    return NULL;
}

struct script_task *script_task_new(void (*run)(void *arg), void *arg, int wake_fd)
{
    struct script_task *t = calloc(1, sizeof *t);

    if (t == NULL)
        return NULL;
    t->wake_fd = wake_fd;
    t->finished = true;
    t->stack = fiber_new(run, arg);
    sem_init(&t->handed_over, 0, 0);
    if (t->stack != NULL && pthread_create(&t->thread, NULL, serve, t) == 0)
        return t;
    fiber_free(t->stack);
    free(t);
    return NULL;
}

void script_task_free(struct script_task *t)
{
    t->closing = true;
    sem_post(&t->handed_over);
    pthread_join(t->thread, NULL);
    sem_destroy(&t->handed_over);
    fiber_free(t->stack);
    free(t);
}

bool script_task_is_away(const struct script_task *t)
{
    return t->owner != LOOP;
}

bool script_task_is_finished(const struct script_task *t)
{
    ASSERT(t->owner == LOOP);
    return t->finished;
}

void script_task_enter(struct script_task *t)
{
    ASSERT(t->owner == LOOP);
    t->on_thread = t->wants_thread = false;
    t->finished = fiber_enter(t->stack);
    if (t->wants_thread) {
        t->owner = THREAD;
        sem_post(&t->handed_over);
    }
}

void script_task_detach(struct script_task *t)
{
    enum owner was = THREAD;

    if (atomic_compare_exchange_strong(&t->owner, &was, DETACHED))
        return;
    ASSERT(was == LOOP);
    if (!t->finished) {
        t->owner = DETACHED;
        sem_post(&t->handed_over);
    }
}

void script_task_pause(struct script_task *t)
{
    fiber_pause(t->stack);
}

void script_task_move_to_thread(struct script_task *t)
{
    if (t->on_thread)
        return;
    t->wants_thread = true;
    script_task_pause(t);
    ASSERT(t->on_thread);
}

bool script_task_move_to_loop(struct script_task *t)
{
    if (t->on_thread)
        script_task_pause(t);
    return !t->on_thread;
}

bool script_task_on_thread(const struct script_task *t)
{
    return t->on_thread;
}

bool script_task_is_detached(const struct script_task *t)
{
    return t->owner == DETACHED;
}
