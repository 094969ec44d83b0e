/* CPUs and interrupts: sched_setaffinity(2), /proc/interrupts, and the msi_irqs of a PCI device in sysfs. */
#include "base/cpus.h"

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <linux/mempolicy.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#define LAYERS     8    /* of volumes above a disk, such as encryption above LVM */
#define MOST       10   /* nearly all: all but one in so many */
#define NUMA_NODES 1024 /* the most that Linux supports */

unsigned cpus_usable(void)
{
    cpu_set_t set;
    int count = sched_getaffinity(0, sizeof set, &set) == 0 ? CPU_COUNT(&set) : 1;

    return count > 1 ? (unsigned)count : 1;
}

int cpus_share(int first, unsigned index)
{
    cpu_set_t set;

    if (sched_getaffinity(0, sizeof set, &set) != 0 || CPU_COUNT(&set) < 1)
        return -1;
    index %= (unsigned)CPU_COUNT(&set);
    if (first >= 0 && first < CPU_SETSIZE && CPU_ISSET(first, &set)) {
        if (index-- == 0)
            return first;
        CPU_CLR(first, &set);
    }
    for (int cpu = 0; cpu < CPU_SETSIZE; cpu++)
        if (CPU_ISSET(cpu, &set) && index-- == 0)
            return cpu;
    return -1;
}

static cpu_set_t set_of(int cpu)
{
    cpu_set_t one;

    CPU_ZERO(&one);
    CPU_SET(cpu, &one);
    return one;
}

int cpus_stay(int cpu)
{
    cpu_set_t one = set_of(cpu);

    return sched_setaffinity(0, sizeof one, &one);
}

int cpus_only(void)
{
    return cpus_usable() == 1 ? cpus_share(-1, 0) : -1;
}

static int set_all_threads(cpu_set_t set)
{
    DIR *threads = opendir("/proc/self/task");
    int rc = 0;

    if (threads == NULL)
        return -1;
    for (const struct dirent *entry; (entry = readdir(threads)) != NULL;) {
        pid_t thread = atoi(entry->d_name);

        if (thread > 0 && sched_setaffinity(thread, sizeof set, &set) != 0 && errno != ESRCH)
            rc = -1;
    }
    closedir(threads);
    return rc;
}

int cpus_all_stay(int cpu)
{
    return set_all_threads(set_of(cpu));
}

/* --- NUMA --- */

int cpus_numa_node(const char *root, int cpu)
{
    char path[PATH_MAX];
    int node = -1;

    snprintf(path, sizeof path, "%s/sys/devices/system/cpu/cpu%d", root, cpu);
    DIR *d = opendir(path);

    if (d == NULL)
        return -1;
    for (const struct dirent *entry; node < 0 && (entry = readdir(d)) != NULL;) {
        const char *number = entry->d_name + strlen("node");

        if (strncmp(entry->d_name, "node", strlen("node")) == 0 && *number >= '0' && *number <= '9')
            node = (int)strtol(number, NULL, 10);
    }
    closedir(d);
    return node;
}

void cpus_keep_near(const char *root, int cpu, cpu_set_t *set)
{
    char path[PATH_MAX];
    cpu_set_t near;

    snprintf(path, sizeof path, "%s/sys/devices/system/node/node%d", root,
             cpus_numa_node(root, cpu));
    DIR *d = opendir(path);

    if (d == NULL)
        return;
    CPU_ZERO(&near);
    for (const struct dirent *entry; (entry = readdir(d)) != NULL;) {
        const char *number = entry->d_name + strlen("cpu");

        if (strncmp(entry->d_name, "cpu", strlen("cpu")) == 0 && *number >= '0' && *number <= '9')
            CPU_SET(strtoul(number, NULL, 10), &near);
    }
    closedir(d);
    CPU_AND(&near, &near, set);
    if (CPU_COUNT(&near) > 1)
        *set = near;
}

int cpus_all_near(pid_t other, int cpu)
{
    cpu_set_t set;

    if (sched_getaffinity(other, sizeof set, &set) != 0)
        return -1;
    cpus_keep_near("", cpu, &set);
    return set_all_threads(set);
}

/* Preferred and not bound: when the node is full, remote memory is better than the out-of-memory killer. */
int cpus_prefer_memory(int node)
{
    enum { BITS = CHAR_BIT * sizeof(unsigned long) };
    unsigned long nodes[NUMA_NODES / BITS] = {0};
    int policy;

    if (syscall(SYS_get_mempolicy, &policy, NULL, 0UL, NULL, 0UL) != 0)
        return -1;
    if (policy != MPOL_DEFAULT || node < 0 || node >= NUMA_NODES) {
        errno = policy != MPOL_DEFAULT ? EEXIST : EINVAL;
        return -1;
    }
    nodes[node / BITS] = 1UL << node % BITS;
    /* The kernel reads one bit fewer than it is told. */
    return (int)syscall(SYS_set_mempolicy, MPOL_PREFERRED, nodes, NUMA_NODES + 1UL);
}

/* --- the disk's interrupts --- */

/* The name of an entry of a folder; false: it has none. */
static bool first_entry(const char *folder, char name[NAME_MAX + 1])
{
    DIR *d = opendir(folder);
    struct dirent *entry = NULL;

    while (d != NULL && (entry = readdir(d)) != NULL && entry->d_name[0] == '.')
        ;
    if (entry != NULL)
        snprintf(name, NAME_MAX + 1, "%s", entry->d_name);
    if (d != NULL)
        closedir(d);
    return entry != NULL;
}

/* From a block device down to the disk that is below it, then up to the PCI device that this hangs on: its folder of
 * interrupts. */
static bool find_interrupts(const char *root, dev_t device, char path[PATH_MAX])
{
    char at[PATH_MAX], name[NAME_MAX + 1];

    snprintf(at, sizeof at, "%s/sys/dev/block/%u:%u", root, major(device), minor(device));
    if (realpath(at, path) == NULL)
        return false;
    for (int i = 0; i < LAYERS; i++) {
        if (snprintf(at, sizeof at, "%s/slaves", path) >= (int)sizeof at || !first_entry(at, name))
            break;
        if (snprintf(at, sizeof at, "%s/slaves/%s", path, name) >= (int)sizeof at ||
            realpath(at, path) == NULL)
            return false;
    }
    for (char *end; (end = strrchr(path, '/')) != NULL; *end = 0) {
        if (snprintf(at, sizeof at, "%s/msi_irqs", path) < (int)sizeof at &&
            first_entry(at, name)) {
            memcpy(path, at, sizeof at);
            return true;
        }
        /* A PCI device with an old kind of interrupt. What is above it is a bridge, which has its own. */
        if (snprintf(at, sizeof at, "%s/irq", path) < (int)sizeof at && access(at, F_OK) == 0)
            return false;
    }
    return false;
}

/* Add what each CPU has taken of the interrupts that a folder names. The first line names the CPUs that are there, the
 * others are "NUMBER: COUNT COUNT ... NAME". */
static void count_interrupts(FILE *f, const char *folder, uint64_t taken[CPU_SETSIZE])
{
    char *line = NULL, *at, path[PATH_MAX];
    unsigned cpu[CPU_SETSIZE], cpus = 0;
    size_t room = 0;
    struct stat st;

    if (getline(&line, &room, f) > 0)
        for (at = line; cpus < CPU_SETSIZE && (at = strstr(at, "CPU")) != NULL; cpus++)
            cpu[cpus] = (unsigned)strtoul(at + strlen("CPU"), &at, 10) % CPU_SETSIZE;
    while (getline(&line, &room, f) > 0) {
        unsigned long number = strtoul(line, &at, 10);

        if (at == line || *at++ != ':' ||
            snprintf(path, sizeof path, "%s/%lu", folder, number) >= (int)sizeof path ||
            stat(path, &st) != 0)
            continue;
        for (unsigned i = 0; i < cpus; i++)
            taken[cpu[i]] += strtoull(at, &at, 10);
    }
    free(line);
}

int cpus_of_disk(const char *root, const char *path)
{
    uint64_t taken[CPU_SETSIZE] = {0}, all = 0;
    char folder[PATH_MAX], name[PATH_MAX];
    struct stat st;
    int most = 0;

    if (stat(path, &st) != 0 || !find_interrupts(root, st.st_dev, folder))
        return -1;
    snprintf(name, sizeof name, "%s/proc/interrupts", root);
    FILE *f = fopen(name, "re");
    if (f == NULL)
        return -1;
    count_interrupts(f, folder, taken);
    fclose(f);
    for (int cpu = 0; cpu < CPU_SETSIZE; cpu++) {
        all += taken[cpu];
        if (taken[cpu] > taken[most])
            most = cpu;
    }
    return all > 0 && taken[most] >= all - all / MOST ? most : -1;
}
