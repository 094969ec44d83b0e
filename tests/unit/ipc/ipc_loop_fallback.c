/* The event loop on a system that refuses epoll_pwait2. */
#include "ipc/loop.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <cmocka.h>

static int refusal;
static unsigned refused;

/* Replaces the C library's function, which the loop uses for epoll_pwait2 alone. */
long syscall(long number, ...)
{
    (void)number;
    refused++;
    errno = refusal;
    return -1;
}

static void on_timer(void *arg)
{
    *(bool *)arg = true;
}

static void on_ready(void *arg, uint32_t events)
{
    *(bool *)arg = events == EPOLLIN;
}

static void serve_despite(int error)
{
    struct loop *loop = loop_new();
    struct loop_timer timer = {0};
    struct loop_watch watch = {0};
    bool fired = false, ready = false;
    int fd = eventfd(1, 0);

    refusal = error;
    refused = 0;
    /* One turn is enough only if the 1.5 ms are rounded up. */
    loop_arm(loop, &timer, loop_now_us(loop) + 1500, on_timer, &fired);
    loop_turn(loop, LOOP_NEVER);
    assert_true(fired);
    assert_int_equal(loop_add(loop, &watch, fd, EPOLLIN, on_ready, &ready), 0);
    loop_turn(loop, LOOP_NEVER);
    assert_true(ready);
    assert_true(refused <= 1);
    close(fd);
    loop_free(loop);
}

static void an_old_kernel_is_asked_once(void **state)
{
    (void)state;
    serve_despite(ENOSYS);
}

static void a_seccomp_filter_is_asked_once(void **state)
{
    (void)state;
    serve_despite(EPERM);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_old_kernel_is_asked_once),
        cmocka_unit_test(a_seccomp_filter_is_asked_once),
    };

    return cmocka_run_group_tests_name("the event loop without epoll_pwait2", tests, NULL, NULL);
}
