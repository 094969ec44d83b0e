/* A listener whose process has no descriptors left. */
#include "ipc/accept.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <sys/resource.h>
#include <sys/un.h>
#include <unistd.h>

#include <cmocka.h>

static struct loop *loop;
static struct loop_watch watch;
static struct rlimit normal;
static int listener, caller, accepted;
static unsigned attempts;

static void on_accept(void *arg, uint32_t events)
{
    (void)arg;
    (void)events;
    attempts++;
    accepted = accept_next(loop, &watch, NULL);
}

/* One connection waits in the backlog, and the process cannot open another descriptor. */
static int setup(void **state)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    socklen_t len = sizeof address;

    (void)state;
    loop = loop_new();
    attempts = 0;
    accepted = -1;
    listener = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0);
    caller = socket(AF_UNIX, SOCK_STREAM, 0);
    /* Without a name, the kernel picks a free abstract one. */
    assert_int_equal(bind(listener, (struct sockaddr *)&address, sizeof(sa_family_t)), 0);
    assert_int_equal(listen(listener, 1), 0);
    assert_int_equal(getsockname(listener, (struct sockaddr *)&address, &len), 0);
    assert_int_equal(connect(caller, (struct sockaddr *)&address, len), 0);
    assert_int_equal(loop_add(loop, &watch, listener, EPOLLIN | EPOLLEXCLUSIVE, on_accept, NULL),
                     0);
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &normal), 0);
    return setrlimit(RLIMIT_NOFILE, &(struct rlimit){0, normal.rlim_max});
}

static int teardown(void **state)
{
    (void)state;
    loop_remove(loop, &watch);
    loop_free(loop);
    close(listener);
    close(caller);
    if (accepted >= 0)
        close(accepted);
    return setrlimit(RLIMIT_NOFILE, &normal);
}

static void the_listener_pauses_and_then_accepts_the_waiting_connection(void **state)
{
    (void)state;
    loop_turn(loop, 0);
    uint64_t start_us = loop_now_us(loop);
    for (int i = 0; i < 1000; i++)
        loop_turn(loop, 0);
    assert_int_equal(accepted, -1);
    assert_in_range(attempts, 1, 2 + (loop_now_us(loop) - start_us) / LOOP_PAUSE_US);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &normal), 0);
    for (int i = 0; i < 100 && accepted < 0; i++)
        loop_turn(loop, LOOP_PAUSE_US);
    assert_true(accepted >= 0);
}

static void a_listener_that_is_removed_while_paused_stays_removed(void **state)
{
    (void)state;
    loop_turn(loop, 0);
    loop_remove(loop, &watch);
    for (int i = 0; i < 2; i++)
        loop_turn(loop, LOOP_PAUSE_US);
    assert_int_equal(attempts, 1);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        T(the_listener_pauses_and_then_accepts_the_waiting_connection),
        T(a_listener_that_is_removed_while_paused_stays_removed),
    };

    return cmocka_run_group_tests_name("accepting without descriptors", tests, NULL, NULL);
}
