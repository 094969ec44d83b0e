/* Calls beside the event loop: the loop goes on meanwhile and hears of the end. */
#include "base/err.h"
#include "ipc/aside.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <semaphore.h>

#include <cmocka.h>

struct world {
    struct loop *loop;
    struct aside aside;
    sem_t go;
    int result, got;
    unsigned calls, ended, timers;
    struct loop_timer timer;
};

static int wait_to_go(void *arg)
{
    struct world *w = arg;

    while (sem_wait(&w->go) != 0)
        ;
    w->calls++;
    return w->result;
}

static void on_end(void *arg, int rc)
{
    struct world *w = arg;

    w->got = rc;
    if (++w->ended < 3) { /* the next one may begin here */
        assert_int_equal(aside_run(&w->aside, wait_to_go, on_end, w), 0);
        sem_post(&w->go);
    }
}

static void on_timer(void *arg)
{
    struct world *w = arg;

    if (++w->timers == 10)
        sem_post(&w->go);
    else
        loop_arm(w->loop, &w->timer, loop_now_us(w->loop) + 1, on_timer, w);
}

static void open_world(struct world *w)
{
    *w = (struct world){.loop = loop_new(), .result = -ERR_IO};
    sem_init(&w->go, 0, 0);
    assert_int_equal(aside_open(&w->aside, w->loop), 0);
}

static void close_world(struct world *w)
{
    aside_close(&w->aside);
    aside_close(&w->aside); /* once more does nothing */
    loop_free(w->loop);
    sem_destroy(&w->go);
}

static void the_loop_goes_on_and_hears_of_the_end(void **state)
{
    struct world w;

    (void)state;
    open_world(&w);
    assert_int_equal(aside_run(&w.aside, wait_to_go, on_end, &w), 0);
    assert_int_equal(aside_run(&w.aside, wait_to_go, on_end, &w), -ERR_BUSY);
    on_timer(&w); /* the call ends because the loop turns */
    while (w.ended < 3)
        loop_turn(w.loop, LOOP_NEVER);
    assert_int_equal(w.got, -ERR_IO);
    assert_int_equal(w.calls, 3);
    assert_int_equal(w.timers, 10);
    assert_false(w.aside.busy);
    close_world(&w);
}

static void closing_waits_for_the_call(void **state)
{
    struct world w;

    (void)state;
    open_world(&w);
    assert_int_equal(aside_run(&w.aside, wait_to_go, on_end, &w), 0);
    sem_post(&w.go);
    aside_close(&w.aside);
    assert_int_equal(w.calls, 1);
    assert_int_equal(w.ended, 0);
    close_world(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_loop_goes_on_and_hears_of_the_end),
        cmocka_unit_test(closing_waits_for_the_call),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
