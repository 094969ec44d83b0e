/* A second stack. ucontext starts it, and jumps switch to it, because swapcontext() makes a system call. */
#undef _FORTIFY_SOURCE /* it forbids a jump to another stack */
#include "base/fiber.h"

#include "base/check.h"
#include "base/err.h"

#include <setjmp.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <ucontext.h>

/* Lua nests at most 200 C calls, each with a buffer of 8 KiB. Only the pages that are used take memory. */
#define STACK_BYTES ((size_t)8 << 20)
#define GUARD_BYTES ((size_t)64 << 10)

/* Defined only under AddressSanitizer or ThreadSanitizer, which must know of every switch. */
/* NOLINTBEGIN(bugprone-reserved-identifier) */
__attribute__((weak)) void __sanitizer_start_switch_fiber(void **fake, const void *bottom,
                                                          size_t size);
__attribute__((weak)) void __sanitizer_finish_switch_fiber(void *fake, const void **bottom,
                                                           size_t *size);
__attribute__((weak)) void *__tsan_get_current_fiber(void);
__attribute__((weak)) void *__tsan_create_fiber(unsigned flags);
__attribute__((weak)) void __tsan_destroy_fiber(void *fiber);
__attribute__((weak)) void __tsan_switch_to_fiber(void *fiber, unsigned flags);
/* NOLINTEND(bugprone-reserved-identifier) */

struct side {
    sigjmp_buf place;
    const ucontext_t *start; /* instead of `place`, until the first switch */
    const void *bottom;
    size_t size;
    void *fake, *fiber;
};

struct fiber {
    void (*run)(void *arg);
    void *arg;
    void *memory;
    bool finished, cancelled;
    struct side outside, inside;
    ucontext_t start;
};

/* makecontext() cannot pass a pointer. */
static thread_local struct fiber *entered;

static void arrive(void *fake, struct side *from)
{
    if (__sanitizer_finish_switch_fiber != NULL)
        __sanitizer_finish_switch_fiber(fake, &from->bottom, &from->size);
}

static void switch_to(struct side *here, struct side *there)
{
    if (sigsetjmp(here->place, 0) != 0) {
        arrive(here->fake, there);
        return;
    }
    const ucontext_t *start = there->start;

    there->start = NULL;
    if (__sanitizer_start_switch_fiber != NULL)
        __sanitizer_start_switch_fiber(&here->fake, there->bottom, there->size);
    if (__tsan_switch_to_fiber != NULL) {
        here->fiber = __tsan_get_current_fiber();
        __tsan_switch_to_fiber(there->fiber, 0);
    }
    if (start == NULL)
        siglongjmp(there->place, 1);
    setcontext(start);
    UNREACHABLE();
}

static void serve(void)
{
    struct fiber *s = entered;

    arrive(NULL, &s->outside);
    for (;;) {
        s->run(s->arg);
        s->finished = true;
        fiber_pause(s);
    }
}

/* The compiler takes getcontext() to return twice, and would distrust the caller's variables. */
__attribute__((noinline)) static int initialize(ucontext_t *context)
{
    return getcontext(context);
}

struct fiber *fiber_new(void (*run)(void *arg), void *arg)
{
    struct fiber *s = calloc(1, sizeof *s);

    if (s == NULL || (s->memory = aligned_alloc(GUARD_BYTES, GUARD_BYTES + STACK_BYTES)) == NULL ||
        initialize(&s->start) != 0 || mprotect(s->memory, GUARD_BYTES, PROT_NONE) != 0) {
        free(s != NULL ? s->memory : NULL);
        free(s);
        return NULL;
    }
    /* The allocator may reuse the pages of a large value, which would stay resident for the life of the stack. */
    (void)madvise(s->memory, GUARD_BYTES + STACK_BYTES, MADV_DONTNEED);
    s->run = run;
    s->arg = arg;
    s->finished = true;
    s->inside.bottom = s->start.uc_stack.ss_sp = (char *)s->memory + GUARD_BYTES;
    s->inside.size = s->start.uc_stack.ss_size = STACK_BYTES;
    makecontext(&s->start, serve, 0);
    s->inside.start = &s->start;
    if (__tsan_create_fiber != NULL)
        s->inside.fiber = __tsan_create_fiber(0);
    return s;
}

void fiber_free(struct fiber *s)
{
    if (s == NULL)
        return;
    ASSERT(s->finished);
    if (__tsan_destroy_fiber != NULL)
        __tsan_destroy_fiber(s->inside.fiber);
    if (mprotect(s->memory, GUARD_BYTES, PROT_READ | PROT_WRITE) == 0)
        free(s->memory);
    free(s);
}

bool fiber_enter(struct fiber *s)
{
    entered = s;
    s->finished = false;
    switch_to(&s->outside, &s->inside);
    return s->finished;
}

void fiber_pause(struct fiber *s)
{
    switch_to(&s->inside, &s->outside);
}

int fiber_yield(struct fiber *s, bool is_due)
{
    if (s != NULL && is_due && !s->cancelled)
        fiber_pause(s);
    return s != NULL && s->cancelled ? -ERR_CLOSED : 0;
}

void fiber_cancel(struct fiber *s)
{
    ASSERT(!s->finished);
    s->cancelled = true;
    fiber_enter(s);
    s->cancelled = false;
    ASSERT(s->finished);
}
