/* CPUs and interrupts: sched_setaffinity(2), /proc/interrupts, and the msi_irqs of a PCI device in sysfs. */
#include "base/cpus.h"

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <sched.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#define LAYERS 8  /* of volumes above a disk, such as encryption above LVM */
#define MOST   10 /* nearly all: all but one in so many */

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

int cpus_all_like(pid_t other)
{
    cpu_set_t set;

    return sched_getaffinity(other, sizeof set, &set) == 0 ? set_all_threads(set) : -1;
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
