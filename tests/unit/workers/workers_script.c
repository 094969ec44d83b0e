/* Where a script runs, and how often it lets the event loop run. The test plays the loop and decides when a
 * time slice is over, so nothing depends on elapsed time. */
#include "core/limits.h"
#include "workers/script/script_vm.h"

#include <poll.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

#define MIB ((size_t)1 << 20)

static struct script_vm *vm;
static int wake_fd;
static pthread_t loop_thread;

static struct loop {
    uint64_t memory;
    unsigned slice_checks; /* a slice is over after this many checks; 0: never */
    unsigned stop_at;      /* this pause stops the script; 0: none */
    unsigned checks, pauses, calls, calls_elsewhere;
    bool slice_over;
    char reply[128];
} loop;

static const char *call(void *arg, uint32_t argc, const struct slice *argv, struct resp_out *reply)
{
    (void)arg;
    loop.calls++;
    loop.calls_elsewhere += !pthread_equal(pthread_self(), loop_thread);
    if (!slice_equal(argv[0], slice_str("fail")))
        resp_bulk(reply, argv[argc - 1]);
    return NULL;
}

static int allows(void *arg, uint32_t argc, const struct slice *argv)
{
    (void)arg, (void)argc, (void)argv;
    loop.calls_elsewhere += !pthread_equal(pthread_self(), loop_thread);
    return 1;
}

static bool must_pause(void *arg)
{
    (void)arg;
    loop.calls_elsewhere += !pthread_equal(pthread_self(), loop_thread);
    loop.checks++;
    loop.slice_over |= loop.slice_checks != 0 && loop.checks % loop.slice_checks == 0;
    return loop.slice_over;
}

static void await_thread(void)
{
    while (script_vm_is_away(vm))
        if (poll(&(struct pollfd){wake_fd, POLLIN, 0}, 1, -1) > 0)
            eventfd_read(wake_fd, &(eventfd_t){0});
}

static bool pause_script(void *arg)
{
    (void)arg;
    loop.slice_over = false;
    if (++loop.pauses == loop.stop_at)
        return false;
    await_thread();
    return true;
}

/* The arguments are freed before the thread is done, as those of a cancelled request are. */
static enum script_end run_with(const char *text, struct slice argument)
{
    const struct script_env env = {
        NULL, call, allows, must_pause, pause_script, 1, loop.memory, LIMIT_GROUP_REPLY, false};
    char sha[SCRIPT_SHA_TEXT + 1], *body = strdup(text);
    struct resp_out reply;

    script_vm_sha(slice_str(body), NULL, NULL, sha);
    resp_init(&reply);
    loop.checks = loop.pauses = loop.calls = 0;
    enum script_end end = script_vm_run(
        vm, &env,
        &(struct script_run){.name = sha, .body = slice_str(body), .argc = 1, .argv = &argument},
        &reply);
    struct slice head = resp_len(&reply) > 0 ? resp_head(&reply) : slice_str("");

    snprintf(loop.reply, sizeof loop.reply, "%.*s", head.len < 100 ? (int)head.len : 100,
             (const char *)head.data);
    free(body);
    resp_free(&reply);
    await_thread();
    assert_int_equal(loop.calls_elsewhere, 0);
    return end;
}

static enum script_end run(const char *text)
{
    return run_with(text, slice_str(""));
}

static void replies(const char *text, const char *reply)
{
    assert_int_equal(run(text), SCRIPT_REPLIED);
    assert_string_equal(loop.reply, reply);
}

/* Release it with free(). */
static char *repeated(const char *head, const char *piece, size_t count, const char *tail)
{
    char *text = malloc(strlen(head) + count * strlen(piece) + strlen(tail) + 1);
    char *at = stpcpy(text, head);

    while (count-- > 0)
        at = stpcpy(at, piece);
    stpcpy(at, tail);
    return text;
}

static double cpu_seconds(clockid_t clock)
{
    struct timespec t;

    clock_gettime(clock, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

static long peak_kib(void)
{
    struct rusage usage;

    getrusage(RUSAGE_SELF, &usage);
    return usage.ru_maxrss;
}

static int set_up(void **state)
{
    (void)state;
    loop = (struct loop){.memory = 64 * MIB};
    loop_thread = pthread_self();
    wake_fd = eventfd(0, EFD_NONBLOCK);
    vm = script_vm_new(wake_fd);
    return vm == NULL;
}

static int tear_down(void **state)
{
    (void)state;
    script_vm_free(vm);
    return close(wake_fd);
}

/* This case comes first, because it reads the process's peak memory. The tables would take 400 MiB. */
static void json_that_cannot_fit_is_refused_before_it_is_decoded(void **state)
{
    char *json = repeated("[", "[],", 5 * MIB, "[]]");
    long before = peak_kib();

    (void)state;
    assert_int_equal(run_with("return pcall(cjson.decode, ARGV[1])", slice_str(json)),
                     SCRIPT_NO_MEMORY);
    assert_in_range(peak_kib() - before, 0, 250 << 10);
    free(json);
    replies("return #cjson.decode('[\"' .. ('[],'):rep(2^21) .. '\"]')", ":1\r\n");
}

static void an_ordinary_script_never_leaves_the_loop(void **state)
{
    (void)state;
    loop.slice_checks = 100;
    replies("local t = {} for i = 1, 5000 do t[i] = redis.call('echo', cjson.encode({i})) end "
            "return #t",
            ":5000\r\n");
    assert_in_range(loop.pauses, 50, 5000);
    assert_int_not_equal(eventfd_read(wake_fd, &(eventfd_t){0}), 0);
}

static void the_time_is_checked_more_often_beside_longer_values(void **state)
{
    (void)state;
    run("local a, b = ('x'):rep(10), 'y' for i = 1, 2000 do local _ = a < b end");
    assert_in_range(loop.checks, 1, 200);
    run("local a, b = ('x'):rep(12e4), 'y' for i = 1, 4000 do local _ = a < b end");
    assert_in_range(loop.checks, 2000, 100000);
}

/* No slice ever ends here, so only the size of the work can move it off the loop's thread. */
static void assert_runs_in_background(const char *text)
{
    double loop_s = cpu_seconds(CLOCK_THREAD_CPUTIME_ID);
    double all_s = cpu_seconds(CLOCK_PROCESS_CPUTIME_ID);

    assert_int_equal(run(text), SCRIPT_REPLIED);
    assert_int_not_equal(loop.reply[0], '-');
    loop_s = cpu_seconds(CLOCK_THREAD_CPUTIME_ID) - loop_s;
    all_s = cpu_seconds(CLOCK_PROCESS_CPUTIME_ID) - all_s;
    if (loop_s > all_s / 2)
        fail_msg("the loop did %.0f %% of the work of: %.200s", 100 * loop_s / all_s, text);
}

static void work_on_large_values_runs_in_the_background_also_after_a_command(void **state)
{
    static const char *const scripts[] = {
        "local a = ('\\0'):rep(2^10):rep(2^11) redis.call('ping') for i = 1, 6 do local _ = a < a "
        "end",
        "local a = ('0'):rep(2^10):rep(2^11) redis.call('ping') for i = 1, 30 do local _ = a + 0 "
        "end",
        /* This string takes exactly as much memory as a table of 131,072 elements. */
        "local a = ('\\0'):rep(2^21 - 25) for i = 1, 12 do collectgarbage() end redis.call('ping') "
        "for i = 1, 6 do local _ = a < a end",
        "local t = {} for i = 1, 2e5 do t[i] = i end redis.acl_check_cmd('ping') "
        "for i = 1, 30 do table.remove(t, 1) end",
        "local t = {} for i = 1, 2e4 do t[i] = {} end redis.call('ping') "
        "for i = 1, 200 do collectgarbage() end",
        "local t = {} for i = 1, 1e4 do t[i] = i / 7 end "
        "for i = 1, 15 do redis.call('ping') cjson.encode(t) end",
        "local s = '[' .. ('1.5,'):rep(1e4) .. '1]' "
        "for i = 1, 100 do redis.call('ping') cjson.decode(s) end",
        "local s, t = ('x'):rep(1e5), {} for i = 1, 400 do t[i] = s end return t",
    };

    (void)state;
    for (size_t i = 0; i < sizeof scripts / sizeof *scripts; i++)
        assert_runs_in_background(scripts[i]);
}

static void strings_that_an_earlier_script_has_left_count_too(void **state)
{
    char *large = repeated("", "0", 500000, ""), *medium = repeated("", "0", 120000, "");

    (void)state;
    for (int round = 0; round < 3; round++) {
        run_with("for i = 1, 4000 do local _ = ARGV[1] < 'y' end", slice_str(medium));
        assert_in_range(loop.checks, 2000, 100000);
    }
    for (int round = 0; round < 3; round++) {
        run_with("for i = 1, 4000 do local _ = ARGV[1] < 'y' end", slice_str(large));
        assert_in_range(loop.checks, 0, 200);
    }
    free(large);
    free(medium);
}

static void a_script_returns_to_the_loop_for_each_command(void **state)
{
    (void)state;
    replies("local large, sum = ('x'):rep(2^21), 0 "
            "for i = 1, 100 do sum = sum + redis.call('echo', i) end return sum",
            ":5050\r\n");
    assert_int_equal(loop.calls, 100);
}

static void a_command_for_each_element_of_a_long_table_needs_no_thread(void **state)
{
    (void)state;
    replies("local t = {} for i = 1, 1e5 do t[i] = 'key:' .. i end "
            "for i = 1, #t do redis.call('echo', t[i]) end return 1",
            ":1\r\n");
    assert_in_range(loop.pauses, 0, 10);
}

static void a_script_that_only_computes_leaves_the_loop_after_two_slices(void **state)
{
    (void)state;
    loop.slice_checks = 50;
    replies("local n = 0 for i = 1, 1e6 do n = n + 1 end return n", ":1000000\r\n");
    assert_in_range(loop.pauses, 1, 2);
}

static void a_stopped_script_ends_wherever_it_is_and_runs_no_further_command(void **state)
{
    char *slow_to_compile = repeated("local a return a", " and a", 1000000, "");
    const char *const scripts[] = {
        "while true do end",
        "while true do pcall(redis.call, 'ping') end",
        "local large = ('x'):rep(2^21) while true do pcall(redis.call, 'ping') end",
        "while true do table.insert({}, -2^31, 1) end",
        "local t = {} for i = 30, 0, -1 do t[2^i] = 1 end while true do table.remove(t, 1) end",
        slow_to_compile,
    };

    (void)state;
    for (size_t i = 0; i < sizeof scripts / sizeof *scripts; i++) {
        loop.slice_checks = 200;
        loop.stop_at = 2;
        assert_int_equal(run(scripts[i]), SCRIPT_STOPPED);
        assert_in_range(loop.calls, 0, 400);
        loop.stop_at = 0;
        replies("return 1", ":1\r\n");
    }
    free(slow_to_compile);
}

static void a_command_without_a_reply_stops_the_script(void **state)
{
    (void)state;
    assert_int_equal(run("pcall(redis.call, 'fail') redis.call('ping')"), SCRIPT_STOPPED);
    assert_int_equal(run("local large = ('x'):rep(2^21) redis.call('fail')"), SCRIPT_STOPPED);
    assert_int_equal(loop.calls, 1);
}

static void garbage_does_not_count_against_a_script_with_large_values(void **state)
{
    (void)state;
    loop.memory = 16 * MIB;
    replies("local a = ('x'):rep(2^10):rep(1500) "
            "for i = 1, 50 do local _ = a .. i redis.call('ping') end return 1",
            ":1\r\n");
}

/* The order is that of redis-server 7.0. Lua's own hash skips the digit, and gives another. */
static void keys_that_differ_in_one_byte_have_the_order_of_redis(void **state)
{
    (void)state;
    replies("local t, order = {}, '' for i = 1, 9 do t[('k'):rep(38) .. i .. 'k'] = i end "
            "for _, i in pairs(t) do order = order .. i end return order",
            "$9\r\n549328761\r\n");
}

/* With Lua's own hash, this takes billions of comparisons. The second half makes strings again that the collector may
 * be about to free. */
static void similar_strings_are_found_again_while_the_collector_runs(void **state)
{
    (void)state;
    loop.memory = 64 * MIB;
    replies("local head, tail = ('h'):rep(2000), ('t'):rep(3) local kept, ring = {}, {} "
            "local function job(i, len) return head:sub(1, len) .. 100000 + i .. tail end "
            "for i = 1, 60000 do kept[job(i, 350)] = i end "
            "for i = 1, 60000 do assert(kept[job(i, 350)] == i) end "
            "kept = nil collectgarbage() "
            "for i = 1, 100000 do "
            "  local at, len = i % 97, 20 + i % 97 * 4 "
            "  assert(ring[at] == nil or ring[at] == job(i - 97, len)) "
            "  ring[at] = job(i, len) job(i + 97, len) "
            "end return 1",
            ":1\r\n");
}

#define CASE(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        CASE(json_that_cannot_fit_is_refused_before_it_is_decoded),
        CASE(an_ordinary_script_never_leaves_the_loop),
        CASE(the_time_is_checked_more_often_beside_longer_values),
        CASE(work_on_large_values_runs_in_the_background_also_after_a_command),
        CASE(strings_that_an_earlier_script_has_left_count_too),
        CASE(a_script_returns_to_the_loop_for_each_command),
        CASE(a_command_for_each_element_of_a_long_table_needs_no_thread),
        CASE(a_script_that_only_computes_leaves_the_loop_after_two_slices),
        CASE(a_stopped_script_ends_wherever_it_is_and_runs_no_further_command),
        CASE(a_command_without_a_reply_stops_the_script),
        CASE(garbage_does_not_count_against_a_script_with_large_values),
        CASE(keys_that_differ_in_one_byte_have_the_order_of_redis),
        CASE(similar_strings_are_found_again_while_the_collector_runs),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
