/* Defaults under cgroup limits. This file defines the limit functions, so the linker leaves out the
 * real ones, which conf_cgroup_files.c tests. */
#include "conf/conf.h"

#include "base/cpus.h"
#include "conf/cgroup.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#define MIB (UINT64_C(1) << 20)

static uint64_t cpu_limit, memory_limit, host_memory = 8192 * MIB;
static struct conf conf;

uint64_t cgroup_cpu_limit(const char *root)
{
    (void)root;
    return cpu_limit;
}

uint64_t cgroup_memory_limit(const char *root)
{
    (void)root;
    return memory_limit;
}

uint64_t cgroup_memory_bytes(const char *root)
{
    (void)root;
    return memory_limit < host_memory ? memory_limit : host_memory;
}

static void load(uint64_t cpus, uint64_t memory, const char *text)
{
    char path[] = "/tmp/clockwise-conf-XXXXXX", error[CONF_ERROR];
    int fd = mkstemp(path);

    assert_int_equal(write(fd, text, strlen(text)), strlen(text));
    close(fd);
    cpu_limit = cpus;
    memory_limit = memory;
    conf_load(&conf, path, error);
    unlink(path);
    assert_string_equal(error, "");
}

static void workers_follow_the_cpu_quota(void **state)
{
    (void)state;
    load(1, CGROUP_UNLIMITED, "");
    assert_int_equal(conf.node.workers, 1);
    assert_int_equal(conf.node.cpu_pin, cpus_usable() == 1);
    load(cpus_usable() + 1, CGROUP_UNLIMITED, "");
    assert_int_equal(conf.node.workers,
                     cpus_usable() < LIMIT_WORKERS_OLD ? cpus_usable() : LIMIT_WORKERS_OLD);
    assert_true(conf.node.cpu_pin);
}

static void buffers_follow_the_memory_limit(void **state)
{
    /* The limit, then write_buffer_total, segment_size, total_input and total_output, in MiB. */
    static const uint64_t rows[][5] = {
        {64, 16, 4, 32, 32}, {512, 64, 16, 64, 128}, {65536, 256, 64, 256, 512}};

    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        load(CGROUP_UNLIMITED, rows[i][0] * MIB, "");
        assert_int_equal(conf.storage.write_buffer_total_bytes, rows[i][1] * MIB);
        assert_int_equal(conf.storage.segment_size_bytes, rows[i][2] * MIB);
        assert_int_equal(conf.limits.total_input_bytes, rows[i][3] * MIB);
        assert_int_equal(conf.limits.total_output_bytes, rows[i][4] * MIB);
    }
}

static void write_buffers_follow_the_host(void **state)
{
    /* The host's memory and write_buffer_total, in MiB. */
    static const uint64_t rows[][2] = {
        {256, 32}, {1024, 128}, {4096, 256}, {24576, 768}, {1 << 20, 8192}};

    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        host_memory = rows[i][0] * MIB;
        load(CGROUP_UNLIMITED, CGROUP_UNLIMITED, "[node]\nworkers = 16\n");
        assert_int_equal(conf.storage.write_buffer_total_bytes, rows[i][1] * MIB);
    }
    load(CGROUP_UNLIMITED, CGROUP_UNLIMITED, "[storage]\nwrite_buffer_total = 256mb\n");
    assert_int_equal(conf.storage.write_buffer_total_bytes, 256 * MIB);
}

static void a_small_host_has_the_limits_of_a_container(void **state)
{
    static struct conf container;

    (void)state;
    load(CGROUP_UNLIMITED, 512 * MIB, "");
    container = conf;
    host_memory = 512 * MIB;
    load(CGROUP_UNLIMITED, CGROUP_UNLIMITED, "");
    assert_int_equal(conf.limits.script_memory_bytes, 64 * MIB);
    assert_memory_equal(&conf.limits, &container.limits, sizeof conf.limits);
}

static void values_in_the_file_win(void **state)
{
    (void)state;
    load(1, 128 * MIB,
         "[node]\nworkers = 4\ncpu_pin = yes\n[storage]\nsegment_size = "
         "200mb\n[limits]\ntotal_output = 512mb\n");
    assert_int_equal(conf.node.workers, 4);
    assert_true(conf.node.cpu_pin);
    assert_int_equal(conf.limits.total_output_bytes, 512 * MIB);
    assert_int_equal(conf.storage.write_buffer_total_bytes, 200 * MIB); /* holds one segment */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(workers_follow_the_cpu_quota),
        cmocka_unit_test(buffers_follow_the_memory_limit),
        cmocka_unit_test(write_buffers_follow_the_host),
        cmocka_unit_test(a_small_host_has_the_limits_of_a_container),
        cmocka_unit_test(values_in_the_file_win),
    };

    return cmocka_run_group_tests_name("defaults under cgroup limits", tests, NULL, NULL);
}
