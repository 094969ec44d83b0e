/* Requests on a keyspace that suspends them in every read, as that of a request across shards can. */
#include "tests/unit/kit/database_kit.h"

#include "workers/linearizable/database/database.h"
#include "workers/script/script_runner.h"

#include <sys/eventfd.h>

static struct script_runner *runner;
static struct data_keyspace keyspace;
static struct buf request, effects;
static struct resp_out reply;
static uint32_t suspensions;
static int wake_fd;

static int get_later(void *context, struct slice key, struct slice *value)
{
    int rc = script_runner_suspend(runner);

    suspensions++;
    return rc == DATA_PAUSED ? groups.keyspace[1].keyspace.get(context, key, value) : rc;
}

static int setup_runner(void **state)
{
    setup_databases(state);
    fake->engine.conf.script_timeout_ms = 600000;
    fake->engine.conf.script_memory = 64 << 20;
    wake_fd = eventfd(0, 0);
    assert_non_null(runner = script_runner_new(&fake->engine, wake_fd));
    keyspace = groups.keyspace[1].keyspace;
    keyspace.get = get_later;
    resp_init(&reply);
    return 0;
}

static int teardown_runner(void **state)
{
    script_runner_free(runner);
    close(wake_fd);
    buf_free(&request);
    buf_free(&effects);
    resp_free(&reply);
    return teardown_databases(state);
}

/* Run a command of up to three words, and cancel it after so many suspensions. */
static int run(uint32_t cancel_after, const char *name, const char *first, const char *second)
{
    const struct slice argv[] = {slice_str(name), slice_str(first),
                                 slice_str(second != NULL ? second : "")};
    uint32_t flags = database_flags(command_find(argv[0]));

    buf_clear(&request);
    resp_clear(&reply);
    suspensions = 0;
    groups.keyspace[1].undoable = true;
    if (flags & GROUP_SCRIPT)
        assert_int_equal(buf_append_string(&request, slice_str("")), 0);
    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, second != NULL ? 3 : 2, argv), 0);
    int rc = script_runner_start(runner, &keyspace, &effects, buf_slice(&request), flags, &reply);

    while (rc == GROUP_SUSPENDED) {
        bool cancel = suspensions >= cancel_after;

        rc = script_runner_resume(runner, cancel);
        assert_false(cancel && rc == GROUP_SUSPENDED);
    }
    memory_settle(&groups.keyspace[1], rc == 0);
    resp_raw(&reply, "", 1);
    return rc;
}

#define REPLY ((const char *)resp_head(&reply).data)

static void commands_and_scripts_go_on_after_each_suspension(void **state)
{
    (void)state;
    assert_int_equal(run(UINT32_MAX, "incr", "k", NULL), 0);
    assert_true(suspensions > 0);
    assert_int_equal(
        run(UINT32_MAX, "eval", "return redis.call('incr', 'k') + redis.call('get', 'k')", "0"), 0);
    assert_string_equal(REPLY, ":4\r\n");
}

static void a_cancelled_request_ends_at_once_wherever_it_waits(void **state)
{
    (void)state;
    assert_int_not_equal(run(0, "incr", "k", NULL), 0);
    for (uint32_t n = 0; n < 12; n++)
        assert_int_not_equal(run(n, "eval", "while true do redis.pcall('incr', 'k') end", "0"), 0);
    assert_int_equal(run(UINT32_MAX, "incr", "k", NULL), 0);
    assert_string_equal(REPLY, ":1\r\n");
}

static void a_script_that_waits_in_every_command_still_has_a_time_limit(void **state)
{
    (void)state;
    fake->engine.conf.script_timeout_ms = 5;
    assert_int_not_equal(run(UINT32_MAX, "eval", "while true do redis.call('get', 'k') end", "0"),
                         0);
    assert_has(REPLY, "script_timeout");
}

#define SHA "e0e1f9fabfc9d4800c877a703b823ac0578ff8db" /* of "return 1" */

/* As release 0.2.0 has stored it. */
static void store_script_in_row(void)
{
    static const char key[] = "\5\0\0\0\0\0\0\0\0" SHA;
    struct slice text = slice_str("return 1");

    assert_int_equal(run(UINT32_MAX, "incr", "k", NULL), 0); /* for the state row */
    assert_int_equal(keyspace.put(keyspace.context, slice_of(key, sizeof key - 1), text), 0);
}

static void a_script_in_a_row_runs_and_enters_the_catalog(void **state)
{
    (void)state;
    run(UINT32_MAX, "evalsha", SHA, "0");
    assert_has(REPLY, "-NOSCRIPT");
    store_script_in_row();
    assert_int_equal(run(UINT32_MAX, "evalsha", SHA, "0"), 0);
    assert_string_equal(REPLY, ":1\r\n");
    assert_non_null(catalog_find_text(fake->engine.scripts.catalog, slice_str("return 1")));
}

static void a_flush_of_the_catalog_hides_the_scripts_in_rows(void **state)
{
    (void)state;
    store_script_in_row();
    catalog_flush(fake->engine.scripts.catalog, 1u << keyspace.database, 1);
    run(UINT32_MAX, "evalsha", SHA, "0");
    assert_has(REPLY, "-NOSCRIPT");
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup_runner, teardown_runner)

int main(void)
{
    const struct CMUnitTest tests[] = {
        T(commands_and_scripts_go_on_after_each_suspension),
        T(a_cancelled_request_ends_at_once_wherever_it_waits),
        T(a_script_that_waits_in_every_command_still_has_a_time_limit),
        T(a_script_in_a_row_runs_and_enters_the_catalog),
        T(a_flush_of_the_catalog_hides_the_scripts_in_rows),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
