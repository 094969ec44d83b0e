/* The CPU and memory limits that control groups put on this process (cgroups(7), v1 and v2). A limit
 * on any ancestor applies too, so each function returns the tightest one. They read a few files of
 * /proc and /sys. `root` is put in front of those paths: "" except in tests. */
#ifndef CLOCKWISE_CONF_CGROUP_H
#define CLOCKWISE_CONF_CGROUP_H

#include <stdint.h>

#define CGROUP_UNLIMITED UINT64_MAX

/* The CPU quota in whole CPUs, rounded up, or CGROUP_UNLIMITED. */
uint64_t cgroup_cpu_limit(const char *root);

/* The memory limit in bytes, or CGROUP_UNLIMITED. The throttling limit memory.high counts as one. */
uint64_t cgroup_memory_limit(const char *root);

/* The memory that this process can use: the machine's, or the limit if that is smaller. */
uint64_t cgroup_memory_bytes(const char *root);

#endif
