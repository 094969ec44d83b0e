/* workers = auto on a host with 96 CPUs. */
#include "supervisor/auto_workers.h"

#include "base/err.h"
#include "conf/cgroup.h"
#include "ipc/msg_codec.h"
#include "store/fs/file.h"
#include "store/fs/ring_file.h"
#include "supervisor/runtime_space.h"

#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <cmocka.h>

enum { CPUS = 96 };

static struct conf conf;
static uint64_t memory_mib, runtime_mib;
static char text[CONF_ERROR];

/* These four replace the functions that describe the host. */

uint64_t cgroup_cpu_limit(const char *root)
{
    (void)root;
    return CGROUP_UNLIMITED;
}

uint64_t cgroup_memory_bytes(const char *root)
{
    (void)root;
    return memory_mib << 20;
}

int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set)
{
    (void)pid;
    memset(set, 0, size);
    memset(set, 0xff, CPUS / 8);
    return 0;
}

int statvfs(const char *path, struct statvfs *out)
{
    if (access(path, F_OK) != 0)
        return -1;
    *out = (struct statvfs){.f_frsize = 1 << 20, .f_blocks = 1, .f_bavail = runtime_mib};
    return 0;
}

static int begin(void **state)
{
    const char *tmp = getenv("TMPDIR");
    char error[CONF_ERROR];

    (void)state;
    memory_mib = runtime_mib = 1 << 20;
    assert_int_equal(conf_load(&conf, NULL, error), 0);
    assert_int_equal(conf.auto_workers, CPUS);
    snprintf(conf.node.data_dir, CONF_PATH, "%s/workers-XXXXXX", tmp != NULL ? tmp : "/tmp");
    return mkdtemp(conf.node.data_dir) == NULL;
}

static int end(void **state)
{
    (void)state;
    return file_remove_dir(conf.node.data_dir);
}

static uint32_t workers(void)
{
    conf.node.workers = LIMIT_WORKERS_OLD;
    conf_use_all_cpus(&conf);
    return conf.node.workers;
}

static void all_cpus_are_used_if_the_ports_leave_room(void **state)
{
    (void)state;
    assert_int_equal(workers(), CPUS);
    conf.cluster.protocol_min = 1;
    assert_int_equal(workers(), CPUS);
    assert_int_equal(conf_protocol(&conf).oldest, PROTOCOL_OLDEST);
    conf.node.http_port = conf.node.worker_port + LIMIT_WORKERS_OLD;
    assert_int_equal(workers(), LIMIT_WORKERS_OLD);
}

static uint32_t fitted(void)
{
    snprintf(conf.node.runtime_dir, CONF_PATH, "%.200s/not/yet", conf.node.data_dir);
    workers();
    assert_int_equal(auto_workers_fit(&conf, text), 0);
    return conf.node.workers;
}

static void the_tightest_bound_of_the_host_applies_and_is_named(void **state)
{
    (void)state;
    assert_int_equal(fitted(), CPUS);
    assert_string_equal(text, "");
    runtime_mib = 64;
    assert_in_range(fitted(), 16, 63);
    assert_true(runtime_space_needed(&conf) <= runtime_mib << 20);
    assert_int_equal(conf.storage.write_buffer_total_bytes, conf.node.workers * CONF_WORKER_BUFFER);
    assert_non_null(strstr(text, "runtime_dir"));
    memory_mib = 512;
    assert_int_equal(fitted(), 4);
    assert_non_null(strstr(text, "uses 4 of 96 CPUs: the host or cgroup has 512 MiB"));
    memory_mib = runtime_mib = 1;
    assert_int_equal(fitted(), 1);
}

static void a_reload_keeps_the_bound(void **state)
{
    static struct conf fresh;

    (void)state;
    fresh = conf;
    runtime_mib = 64;
    fitted();
    auto_workers_keep(&fresh, &conf);
    assert_int_equal(fresh.node.workers, conf.node.workers);
    assert_int_equal(fresh.storage.write_buffer_total_bytes, conf.storage.write_buffer_total_bytes);
}

static void a_number_that_was_set_is_kept_or_refused(void **state)
{
    (void)state;
    conf.auto_workers = 0;
    memory_mib = 1024;
    assert_int_equal(fitted(), LIMIT_WORKERS_OLD);
    memory_mib = 512;
    assert_int_equal(auto_workers_fit(&conf, text), -ERR_NOMEM);
    assert_non_null(strstr(text, "set workers to auto or to at most 32"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(all_cpus_are_used_if_the_ports_leave_room, begin, end),
        cmocka_unit_test_setup_teardown(the_tightest_bound_of_the_host_applies_and_is_named, begin,
                                        end),
        cmocka_unit_test_setup_teardown(a_reload_keeps_the_bound, begin, end),
        cmocka_unit_test_setup_teardown(a_number_that_was_set_is_kept_or_refused, begin, end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
