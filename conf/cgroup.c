/* Finds this process's control groups through /proc/self/cgroup and /proc/self/mountinfo, and reads
 * their limits. A file that is missing or unreadable means "no limit". */
#include "conf/cgroup.h"

#include "base/number.h"
#include "base/text.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define USUAL_MOUNT  "/sys/fs/cgroup"
#define V1_UNLIMITED (1ull << 62) /* v1 has no "max"; it reports a number close to 2^63 */

struct search {
    const char *root;
    const char *controller;
    uint64_t (*limit_of)(const char *dir);
};

static FILE *open_in(const char *dir, const char *name)
{
    char path[PATH_MAX];

    if (snprintf(path, sizeof path, "%s/%s", dir, name) >= (int)sizeof path)
        return NULL;
    return fopen(path, "re");
}

/* The positive number in a column (from 0) of a one-line file. "max" and "-1" are unlimited. */
static uint64_t read_number(const char *dir, const char *name, unsigned column)
{
    FILE *file = open_in(dir, name);
    char line[64];

    if (file == NULL)
        return CGROUP_UNLIMITED;
    const char *at = fgets(line, sizeof line, file);
    fclose(file);
    for (; at != NULL && column > 0; column--)
        at = strchr(at + 1, ' ');
    long long value = at != NULL ? strtoll(at, NULL, 10) : 0;
    return value > 0 && (uint64_t)value < V1_UNLIMITED ? (uint64_t)value : CGROUP_UNLIMITED;
}

static uint64_t whole_cpus(uint64_t quota_us, uint64_t period_us)
{
    if (quota_us == CGROUP_UNLIMITED || period_us == CGROUP_UNLIMITED)
        return CGROUP_UNLIMITED;
    return (quota_us + period_us - 1) / period_us;
}

static uint64_t cpu_limit_of(const char *dir)
{
    return min_u64(whole_cpus(read_number(dir, "cpu.max", 0), read_number(dir, "cpu.max", 1)),
                   whole_cpus(read_number(dir, "cpu.cfs_quota_us", 0),
                              read_number(dir, "cpu.cfs_period_us", 0)));
}

static uint64_t memory_limit_of(const char *dir)
{
    return min_u64(min_u64(read_number(dir, "memory.max", 0), read_number(dir, "memory.high", 0)),
                   read_number(dir, "memory.limit_in_bytes", 0));
}

static bool list_contains(const char *list, const char *word)
{
    return text_list_contains(slice_str(list), ',', slice_str(word));
}

/* The tightest limit from a group up to the top of the mount. */
static uint64_t tightest_above(const struct search *s, const char *mount, const char *group)
{
    size_t top = strlen(s->root) + strlen(mount);
    uint64_t limit = CGROUP_UNLIMITED;
    char dir[PATH_MAX];

    if (snprintf(dir, sizeof dir, "%s%s%s", s->root, mount, group) >= (int)sizeof dir)
        return limit;
    for (;;) {
        char *slash = strrchr(dir + top, '/');

        limit = min_u64(limit, s->limit_of(dir));
        if (slash == NULL)
            return limit;
        *slash = 0;
    }
}

/* A line of mountinfo is "ID PARENT DEVICE SUBTREE MOUNT ... - TYPE SOURCE OPTIONS". A container
 * without a cgroup namespace sees its full group path, but only its own subtree is mounted. */
static uint64_t tightest_in_mount(const struct search *s, const char *line, bool v2,
                                  const char *group)
{
    char subtree[1024], mount[1024], type[16], options[256];
    const char *rest = strstr(line, " - ");

    if (rest == NULL || sscanf(line, "%*s %*s %*s %1023s %1023s", subtree, mount) != 2 ||
        sscanf(rest, " - %15s %*s %255s", type, options) != 2 ||
        strcmp(type, v2 ? "cgroup2" : "cgroup") != 0 ||
        (!v2 && !list_contains(options, s->controller)))
        return CGROUP_UNLIMITED;
    size_t len = strlen(subtree);
    if (strncmp(group, subtree, len) == 0 && (group[len] == '/' || group[len] == 0))
        group += len;
    return tightest_above(s, mount, group);
}

static uint64_t tightest_in_hierarchy(const struct search *s, bool v2, const char *group)
{
    char usual[64], *line = NULL;
    size_t size = 0;

    /* Sandboxes may provide the files at the usual place without listing a mount. */
    snprintf(usual, sizeof usual, USUAL_MOUNT "%s%s", v2 ? "" : "/", v2 ? "" : s->controller);
    uint64_t limit = tightest_above(s, usual, group);
    FILE *mounts = open_in(s->root, "proc/self/mountinfo");
    if (mounts == NULL)
        return limit;
    while (getline(&line, &size, mounts) > 0)
        limit = min_u64(limit, tightest_in_mount(s, line, v2, group));
    free(line);
    fclose(mounts);
    return limit;
}

/* A line of /proc/self/cgroup is "ID:CONTROLLERS:GROUP". The v2 hierarchy lists no controllers. */
static uint64_t tightest(const struct search *s)
{
    FILE *groups = open_in(s->root, "proc/self/cgroup");
    uint64_t limit = CGROUP_UNLIMITED;
    char *line = NULL;
    size_t size = 0;

    if (groups == NULL)
        return limit;
    while (getline(&line, &size, groups) > 0) {
        char *rest = line;

        line[strcspn(line, "\n")] = 0;
        strsep(&rest, ":");
        const char *controllers = strsep(&rest, ":");
        if (rest != NULL && (controllers[0] == 0 || list_contains(controllers, s->controller)))
            limit = min_u64(limit, tightest_in_hierarchy(s, controllers[0] == 0, rest));
    }
    free(line);
    fclose(groups);
    return limit;
}

uint64_t cgroup_cpu_limit(const char *root)
{
    return tightest(&(struct search){root, "cpu", cpu_limit_of});
}

uint64_t cgroup_memory_limit(const char *root)
{
    return tightest(&(struct search){root, "memory", memory_limit_of});
}

uint64_t cgroup_memory_bytes(const char *root)
{
    return min_u64((uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE),
                   cgroup_memory_limit(root));
}
