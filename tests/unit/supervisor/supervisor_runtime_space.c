/* The size of the runtime directory, and the start-up check of its free space. */
#include "supervisor/runtime_space.h"

#include "base/err.h"
#include "tests/unit/kit/shm_kit.h"

#include <fcntl.h>
#include <sys/statvfs.h>

#define MIB ((uint64_t)1 << 20)

static struct conf conf;
static uint64_t free_bytes;

/* Replaces the C library's function: a test cannot mount a small file system. */
int statvfs(const char *path, struct statvfs *out)
{
    (void)path;
    *out = (struct statvfs){.f_frsize = 1, .f_blocks = 1, .f_bavail = free_bytes};
    return 0;
}

static void the_directory_stays_within_its_budget_with_any_number_of_partitions(void **state)
{
    (void)state;
    conf.cluster.partitions = LIMIT_PARTITIONS;
    for (conf.node.workers = 1; conf.node.workers <= LIMIT_WORKERS; conf.node.workers++)
        assert_true(runtime_space_needed(&conf) <= (conf.node.workers <= 16   ? 48
                                                    : conf.node.workers <= 64 ? 256
                                                                              : 768) *
                                                       MIB);
}

static bool exists(const char *name, int flags)
{
    char path[CONF_PATH + 32];

    snprintf(path, sizeof path, "%s/%s", conf.node.runtime_dir, name);
    int fd = open(path, O_RDWR | flags, 0600);
    return fd >= 0 && close(fd) == 0;
}

static void too_little_room_is_reported_with_the_directory_and_the_sizes(void **state)
{
    char error[CONF_ERROR], want[64];

    (void)state;
    kit_make_dir();
    snprintf(conf.node.runtime_dir, sizeof conf.node.runtime_dir, "%.80s", kit_dir);
    conf.cluster.partitions = 128;
    conf.node.workers = 16;
    uint64_t needed = runtime_space_needed(&conf);
    free_bytes = 5 * MIB;
    assert_int_equal(runtime_space_prepare(&conf, error, sizeof error), -ERR_DISKFULL);
    assert_non_null(strstr(error, kit_dir));
    snprintf(want, sizeof want, "has 5 MiB free, but the node needs %u MiB",
             (unsigned)((needed + MIB - 1) / MIB));
    assert_non_null(strstr(error, want));

    /* What the workers of the last run have left behind is removed. */
    assert_true(exists("mail-0.seg", O_CREAT) && exists("worker-16.seg", O_CREAT) &&
                exists("worker-0.seg", O_CREAT) && exists("ring.seg", O_CREAT));
    free_bytes = needed;
    assert_int_equal(runtime_space_prepare(&conf, error, sizeof error), 0);
    assert_false(exists("mail-0.seg", 0) || exists("worker-16.seg", 0) ||
                 exists("worker-0.seg", 0));
    assert_true(exists("ring.seg", 0));
    kit_remove_dir();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_directory_stays_within_its_budget_with_any_number_of_partitions),
        cmocka_unit_test(too_little_room_is_reported_with_the_directory_and_the_sizes),
    };

    return cmocka_run_group_tests_name("room in the runtime directory", tests, NULL, NULL);
}
