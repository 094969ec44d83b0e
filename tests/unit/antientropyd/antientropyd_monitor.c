/* The monitor of antientropyd's loop. The test is the loop, and runs the monitor's ticks itself. */
#define cpu_set_idle fake_set_idle
#include "antientropyd/monitor.c" /* NOLINT(bugprone-suspicious-include) */

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/mman.h>
#include <sys/socket.h>

#include <cmocka.h>

static struct counter_block counters;
static struct monitor monitor;
static int channel[2];
static pid_t raised_thread;

void fake_set_idle(pid_t thread, bool idle)
{
    assert_false(idle);
    raised_thread = thread;
}

static int set_up(void **state)
{
    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_SEQPACKET, 0, channel), 0);
    monitor = (struct monitor){.loop_thread = cpu_thread(),
                               .loop_clock = CLOCK_THREAD_CPUTIME_ID,
                               .channel = channel[0],
                               .data_dir = "data",
                               .counters = &counters};
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    return close(channel[0]) | close(channel[1]);
}

/* Returns the number of answers to the supervisor. */
static unsigned run_ticks(unsigned count)
{
    unsigned answers = 0;

    while (count-- > 0) {
        monitor_tick(&monitor);
        answers += recv(channel[1], &(char){0}, 1, MSG_DONTWAIT) > 0;
    }
    return answers;
}

static void a_stalled_loop_leaves_the_idle_class_but_must_answer_by_itself(void **state)
{
    (void)state;
    run_ticks(MONITOR_STALL_TICKS - 1);
    assert_false(monitor_heartbeat(&monitor));
    assert_int_equal(raised_thread, 0);
    assert_int_equal(run_ticks(2 * MONITOR_HUNG_TICKS), 0);
    assert_int_equal(raised_thread, monitor.loop_thread);
    assert_true(monitor_heartbeat(&monitor));
    assert_int_equal(counter_get(&counters, CTR_repair_reads_failing), 0);
}

static int read_page(long (*read_byte)(int fd, uint64_t offset))
{
    int fd = memfd_create("page", 0);
    void *map = mmap(NULL, 1, PROT_READ, MAP_SHARED, fd, 0);
    struct page_range page = page_read_range(map, fd, 0, 1);

    page_read_options.read_byte = read_byte;
    int rc = page_read_await(&page);

    munmap(map, 1);
    close(fd);
    return rc;
}

static long hang(int fd, uint64_t offset)
{
    (void)fd, (void)offset;
    assert_int_equal(run_ticks(MONITOR_STALL_TICKS), 1);
    assert_int_equal(counter_get(&counters, CTR_repair_reads_failing), 0);
    assert_int_equal(run_ticks(MONITOR_HUNG_TICKS), MONITOR_HUNG_TICKS);
    assert_int_equal(counter_get(&counters, CTR_repair_reads_failing), 1);
    return 1;
}

static void a_hung_read_is_reported_and_the_supervisor_is_answered(void **state)
{
    (void)state;
    assert_int_equal(read_page(hang), 0);
    assert_int_equal(run_ticks(1), 0);
    assert_int_equal(counter_get(&counters, CTR_repair_reads_failing), 0);
}

static long fail_read(int fd, uint64_t offset)
{
    (void)fd, (void)offset;
    errno = EIO;
    return -1;
}

static void a_failed_read_is_reported(void **state)
{
    (void)state;
    assert_int_equal(read_page(fail_read), -ERR_IO);
    run_ticks(1);
    assert_int_equal(counter_get(&counters, CTR_repair_read_errors), 1);
    assert_int_equal(counter_get(&counters, CTR_repair_reads_failing), 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_stalled_loop_leaves_the_idle_class_but_must_answer_by_itself),
        TEST(a_hung_read_is_reported_and_the_supervisor_is_answered),
        TEST(a_failed_read_is_reported),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
