/* cgroup limits, read from files that look like /proc and /sys. */
#include "conf/cgroup.h"

#include <ftw.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include <cmocka.h>

#define TOP "sys/fs/cgroup/"
#define MIB (UINT64_C(1) << 20)

static char root[64];

static int make_root(void **state)
{
    (void)state;
    snprintf(root, sizeof root, "/tmp/clockwise-cgroup-XXXXXX");
    return mkdtemp(root) != NULL ? 0 : -1;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *at)
{
    (void)st;
    (void)type;
    (void)at;
    return remove(path);
}

static int remove_root(void **state)
{
    (void)state;
    return nftw(root, remove_entry, 8, FTW_DEPTH | FTW_PHYS);
}

static void put(const char *name, const char *text)
{
    char path[256];

    snprintf(path, sizeof path, "%s/%s", root, name);
    for (char *slash = path + strlen(root); (slash = strchr(slash + 1, '/')) != NULL;) {
        *slash = 0;
        mkdir(path, 0700);
        *slash = '/';
    }
    FILE *file = fopen(path, "w");
    assert_non_null(file);
    fputs(text, file);
    fclose(file);
}

static void missing_files_and_max_mean_no_limit(void **state)
{
    (void)state;
    assert_int_equal(cgroup_cpu_limit(root), CGROUP_UNLIMITED);
    put("proc/self/cgroup", "2:memory:/\n1:cpu:/\nnonsense\n0::/\n");
    put(TOP "cpu.max", "max 100000\n");
    put(TOP "memory.max", "max\n");
    put(TOP "cpu/cpu.cfs_quota_us", "-1\n");
    put(TOP "cpu/cpu.cfs_period_us", "100000\n");
    put(TOP "memory/memory.limit_in_bytes", "9223372036854771712\n");
    assert_int_equal(cgroup_cpu_limit(root), CGROUP_UNLIMITED);
    assert_int_equal(cgroup_memory_limit(root), CGROUP_UNLIMITED);
    assert_true(cgroup_memory_bytes(root) < CGROUP_UNLIMITED);
}

static void the_tightest_ancestor_decides_in_v2(void **state)
{
    (void)state;
    put("proc/self/cgroup", "0::/a.slice/b:c/d\n");
    put(TOP "a.slice/cpu.max", "125000 50000\n");
    put(TOP "a.slice/b:c/cpu.max", "max 100000\n");
    put(TOP "a.slice/b:c/d/cpu.max", "800000 100000\n");
    put(TOP "other/cpu.max", "100000 100000\n");
    assert_int_equal(cgroup_cpu_limit(root), 3);
    put(TOP "a.slice/b:c/d/cpu.max", "1000 100000\n");
    assert_int_equal(cgroup_cpu_limit(root), 1);
    put(TOP "a.slice/memory.max", "67108864\n");
    put(TOP "a.slice/b:c/d/memory.max", "1073741824\n");
    assert_int_equal(cgroup_memory_limit(root), 64 * MIB);
    put(TOP "a.slice/b:c/memory.high", "33554432\n");
    assert_int_equal(cgroup_memory_bytes(root), 32 * MIB);
}

static void a_v1_container_sees_only_its_own_subtree(void **state)
{
    (void)state;
    put("proc/self/cgroup", "5:cpuset:/x\n4:memory:/docker/1f\n3:cpu,cpuacct:/docker/1f/db\n");
    put("proc/self/mountinfo",
        "30 20 0:30 /docker/1f /cg/cpu,cpuacct ro master:9 - cgroup cgroup rw,cpu,cpuacct\n"
        "31 20 0:31 /docker/1f /cg/memory ro - cgroup cgroup rw,memory\n");
    put("cg/cpu,cpuacct/cpu.cfs_quota_us", "400000\n");
    put("cg/cpu,cpuacct/cpu.cfs_period_us", "100000\n");
    put("cg/memory/memory.limit_in_bytes", "536870912\n");
    assert_int_equal(cgroup_cpu_limit(root), 4);
    assert_int_equal(cgroup_memory_limit(root), 512 * MIB);
    put("cg/cpu,cpuacct/db/cpu.cfs_quota_us", "200000\n");
    put("cg/cpu,cpuacct/db/cpu.cfs_period_us", "100000\n");
    assert_int_equal(cgroup_cpu_limit(root), 2);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, make_root, remove_root)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(missing_files_and_max_mean_no_limit),
        TEST(the_tightest_ancestor_decides_in_v2),
        TEST(a_v1_container_sees_only_its_own_subtree),
    };

    return cmocka_run_group_tests_name("cgroup limits", tests, NULL, NULL);
}
